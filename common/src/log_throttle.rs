//! Limits log messages about events that can happen thousands of times a second.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The number of keys that a [`KeyedLogThrottle`] counts separately, which bounds its memory.
const KEYS_MAX: usize = 256;

/// Lets the first message through immediately, then at most one per interval. Each message carries
/// the number of events since the last one.
#[derive(Debug)]
pub struct LogThrottle {
    interval: Duration,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    logged_at: Option<Instant>,
    events: u64,
}

impl LogThrottle {
    pub fn new(interval: Duration) -> Self {
        Self { interval, state: Mutex::default() }
    }

    /// Counts an event. Returns the number of events since the last message, this one included, if
    /// a message is due.
    pub fn count(&self) -> Option<u64> {
        self.count_at(Instant::now())
    }

    fn count_at(&self, now: Instant) -> Option<u64> {
        self.state.lock().count(now, self.interval)
    }
}

impl State {
    fn is_due(&self, now: Instant, interval: Duration) -> bool {
        self.logged_at.is_none_or(|at| now.saturating_duration_since(at) >= interval)
    }

    fn count(&mut self, now: Instant, interval: Duration) -> Option<u64> {
        self.events += 1;
        if !self.is_due(now, interval) {
            return None;
        }
        self.logged_at = Some(now);
        Some(std::mem::take(&mut self.events))
    }
}

/// A [`LogThrottle`] for each key, such as a peer's address, so that one noisy peer does not hide
/// the others. Keys beyond [`KEYS_MAX`] share one.
#[derive(Debug)]
pub struct KeyedLogThrottle<K> {
    states: Mutex<HashMap<K, State>>,
    others: LogThrottle,
}

impl<K: Eq + Hash> KeyedLogThrottle<K> {
    pub fn new(interval: Duration) -> Self {
        Self { states: Mutex::default(), others: LogThrottle::new(interval) }
    }

    /// See [`LogThrottle::count`].
    pub fn count(&self, key: K) -> Option<u64> {
        self.count_at(key, Instant::now())
    }

    fn count_at(&self, key: K, now: Instant) -> Option<u64> {
        let (mut states, interval) = (self.states.lock(), self.others.interval);
        if states.len() >= KEYS_MAX && !states.contains_key(&key) {
            // A key whose interval has passed would log its next event anyway, so only its count is
            // lost.
            states.retain(|_, state| !state.is_due(now, interval));
            if states.len() >= KEYS_MAX {
                return self.others.count_at(now);
            }
        }
        states.entry(key).or_default().count(now, interval)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_event_is_logged_immediately_and_later_ones_are_combined() {
        let throttle = LogThrottle::new(Duration::from_secs(10));
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        assert_eq!(throttle.count_at(start), Some(1));
        for second in 1..10 {
            assert_eq!(throttle.count_at(after(second)), None);
        }
        assert_eq!(throttle.count_at(after(10)), Some(10));
        assert_eq!(throttle.count_at(after(11)), None);
        assert_eq!(throttle.count_at(after(60)), Some(2));
    }

    #[test]
    fn one_key_does_not_hide_another() {
        let (throttle, start) = (KeyedLogThrottle::new(Duration::from_secs(60)), Instant::now());
        let count = |key, seconds| throttle.count_at(key, start + Duration::from_secs(seconds));
        assert_eq!([count("a", 0), count("a", 1), count("b", 1)], [Some(1), None, Some(1)]);
        assert_eq!([count("a", 59), count("a", 60), count("a", 61)], [None, Some(3), None]);
    }

    #[test]
    fn keys_are_bounded_and_old_ones_make_room() {
        let interval = Duration::from_secs(60);
        let (throttle, start) = (KeyedLogThrottle::new(interval), Instant::now());
        for (keys, now) in [(0..1_000, start), (1_000..2_000, start + interval)] {
            assert_eq!(keys.filter_map(|key| throttle.count_at(key, now)).count(), KEYS_MAX + 1);
        }
    }
}
