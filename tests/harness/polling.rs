//! Waits for a condition by looking again and again. A test that runs out of time fails with what
//! it saw last.

use std::fmt::Debug;
use std::time::Duration;

#[derive(Clone, Copy, Debug)]
pub struct Polling {
    pause: Duration,
    timeout: Duration,
}

impl Polling {
    pub const fn every_ms(pause_ms: u64, timeout: Duration) -> Self {
        Self { pause: Duration::from_millis(pause_ms), timeout }
    }

    /// Repeats `look` until it succeeds. Its error is what it has seen instead.
    ///
    /// # Panics
    /// After the timeout, also in a look that hangs.
    pub async fn until<T, Seen: Debug>(
        self,
        what: &str,
        mut look: impl AsyncFnMut() -> Result<T, Seen>,
    ) -> T {
        let mut last = None;
        let looking = async {
            loop {
                match look().await {
                    Ok(found) => return found,
                    Err(seen) => last = Some(seen),
                }
                tokio::time::sleep(self.pause).await;
            }
        };
        match (tokio::time::timeout(self.timeout, looking).await, last) {
            (Ok(found), _) => found,
            (Err(_), Some(seen)) => panic!("timed out waiting until {what}; last seen: {seen:#?}"),
            (Err(_), None) => panic!("timed out waiting until {what}: the first look hangs"),
        }
    }

    /// [`Self::until`] for a condition that has no value to show.
    pub async fn until_true(self, what: &str, mut holds: impl AsyncFnMut() -> bool) {
        self.until(what, async || holds().await.then_some(()).ok_or(false)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BRIEFLY: Polling = Polling::every_ms(10, Duration::from_millis(25));

    #[tokio::test(start_paused = true)]
    async fn the_first_success_is_returned() {
        let mut looks = [Err("early"), Ok(1), Ok(2)].into_iter();
        assert_eq!(BRIEFLY.until("it is there", async || looks.next().unwrap()).await, 1);
    }

    #[tokio::test(start_paused = true)]
    #[should_panic(expected = "timed out waiting until it is there; last seen: 3")]
    async fn a_failure_shows_the_last_value() {
        let mut counts = 1..;
        BRIEFLY.until("it is there", async || Err::<(), _>(counts.next().unwrap())).await;
    }

    #[tokio::test(start_paused = true)]
    #[should_panic(expected = "the first look hangs")]
    async fn a_look_that_hangs_fails_too() {
        BRIEFLY.until_true("it is there", std::future::pending).await;
    }
}
