//! Spaces transfers so that they keep the rate that the operator has set.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

#[derive(Debug, Default)]
pub(super) struct Pace {
    /// 0 for no limit.
    bytes_per_second: AtomicU64,
    free_at: Mutex<Option<Instant>>,
}

impl Pace {
    /// The turns at the old rate lapse: one that was far too low would hold up transfers for days.
    pub(super) fn set(&self, bytes_per_second: u64) {
        let mut free_at = self.free_at.lock();
        if self.bytes_per_second.swap(bytes_per_second, Ordering::Relaxed) != bytes_per_second {
            *free_at = None;
        }
    }

    /// The rate, and when a transfer may begin; `None` if it may at once.
    fn take_turn(&self, bytes: u64) -> Option<(u64, Instant)> {
        let (mut free_at, now) = (self.free_at.lock(), Instant::now());
        let rate = self.bytes_per_second.load(Ordering::Relaxed);
        let micros = bytes.saturating_mul(1_000_000).checked_div(rate)?;
        let turn = free_at.filter(|at| *at > now);
        *free_at = Some(turn.unwrap_or(now) + Duration::from_micros(micros));
        Some((rate, turn?))
    }

    /// Bytes a second; `None` without a limit.
    pub(super) fn rate(&self) -> Option<u64> {
        Some(self.bytes_per_second.load(Ordering::Relaxed)).filter(|rate| *rate > 0)
    }

    pub(super) async fn wait(&self, bytes: u64) {
        while let Some((rate, turn)) = self.take_turn(bytes) {
            while self.bytes_per_second.load(Ordering::Relaxed) == rate {
                if Instant::now() >= turn {
                    return;
                }
                tokio::time::sleep_until(turn.min(Instant::now() + Duration::from_secs(1))).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_transfer_waits_for_its_turn_until_the_rate_is_corrected() {
        let (pace, minute) = (Pace::default(), Duration::from_secs(60));
        pace.set(1);
        pace.wait(1 << 20).await;
        let mut waiting = std::pin::pin!(pace.wait(1 << 20));
        assert!(tokio::time::timeout(minute, waiting.as_mut()).await.is_err());
        pace.set(1 << 20);
        assert!(tokio::time::timeout(minute, waiting).await.is_ok());
    }
}
