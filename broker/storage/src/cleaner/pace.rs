//! A rate limit in bytes per second. Pure: it says how long to wait. Compaction, replication
//! throttles and moves between log directories use it.

/// The caller uses bytes first and waits afterwards. Idle time earns no credit for a later burst.
#[derive(Clone, Copy, Debug)]
pub struct Allowance {
    bytes_per_second: u64,
    /// Everything used so far is paid for at this time.
    paid_until_micros: u64,
}

impl Allowance {
    pub fn new(bytes_per_second: u64) -> Self {
        Self { bytes_per_second: bytes_per_second.max(1), paid_until_micros: 0 }
    }

    /// Counts bytes that were used. Returns how many microseconds to wait.
    pub fn spend(&mut self, bytes: u64, now_micros: u64) -> u64 {
        let cost = u128::from(bytes) * 1_000_000 / u128::from(self.bytes_per_second);
        let cost = u64::try_from(cost).unwrap_or(u64::MAX);
        self.paid_until_micros = self.paid_until_micros.max(now_micros).saturating_add(cost);
        self.paid_until_micros.saturating_sub(now_micros)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_paid_for_with_time() {
        let mut allowance = Allowance::new(1000);
        assert_eq!(allowance.spend(500, 7_000_000), 500_000);
        assert_eq!(allowance.spend(100, 7_000_000), 600_000);
        assert_eq!(allowance.spend(0, 7_600_000), 0);
        assert_eq!(allowance.spend(100, 90_000_000), 100_000, "nothing is saved up");
        assert_eq!(Allowance::new(0).spend(1, 0), 1_000_000);
    }
}
