//! Exponential backoff with jitter, so that many clients do not retry simultaneously.

use std::time::Duration;

/// The fraction by which a pause may be shorter or longer. It applies after the cap, so a pause can
/// exceed `max`.
const JITTER: f64 = 0.2;

#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    initial: Duration,
    /// The next pause without its jitter.
    next: Duration,
    max: Duration,
}

impl Backoff {
    pub fn new(initial_ms: u64, max_ms: u64) -> Self {
        // A pause of 0 would stay 0 when it is doubled, and the client would retry in a busy loop.
        let initial = Duration::from_millis(initial_ms.max(1));
        let max = Duration::from_millis(max_ms).max(initial);
        Self { initial, next: initial, max }
    }

    /// Returns how long to wait before the next attempt, and doubles the pause after that. `random`
    /// is in 0..1 and determines the jitter.
    pub fn next(&mut self, random: f64) -> Duration {
        self.next_without_jitter().mul_f64(1.0 - JITTER + 2.0 * JITTER * random.clamp(0.0, 1.0))
    }

    /// For callers that do not compete with others.
    pub fn next_without_jitter(&mut self) -> Duration {
        let pause = self.next;
        self.next = (self.next * 2).min(self.max);
        pause
    }

    /// Starts again with the initial pause. Call it after a success.
    pub fn reset(&mut self) {
        self.next = self.initial;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_maximum() {
        let mut backoff = Backoff::new(100, 350);
        let mut next = |random| backoff.next(random).as_millis();
        assert_eq!([next(0.5), next(0.5), next(0.5), next(0.5)], [100, 200, 350, 350]);
        assert_eq!([next(0.0), next(1.0)], [280, 420]);
        backoff.reset();
        assert_eq!(backoff.next(0.5).as_millis(), 100);
    }
}
