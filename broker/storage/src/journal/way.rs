//! Chooses the way of large flushes: the journal, which writes their bytes twice, or a sync of each
//! log's own file, which takes more operations. The way that flushes more bytes a second is used,
//! and the other one gets a **trial** now and then. Nothing here does I/O or reads a clock.
//!
//! One choice holds for a whole directory. Flushes grow while they wait, so a boundary that moved
//! between their sizes would split equal logs into two groups, and keep them there.

use std::time::{Duration, Instant};

use tracing::debug;

/// Own syncs have to be faster by this factor, since the journal has the lower latency.
const CLEAR_GAIN: f64 = 1.1;

/// The journal's rate shows neither that flushes have grown nor that producers fall behind, and
/// only then can own syncs win. The interval doubles with each trial that they lose.
const OWN_SYNC_TRIAL_INTERVAL_MIN: Duration = Duration::from_secs(2);
const OWN_SYNC_TRIAL_INTERVAL_MAX: Duration = Duration::from_secs(30);

/// The journal may have lost because it was disturbed. Its trial halves the bandwidth, so it is
/// rare.
const JOURNAL_TRIAL_INTERVAL: Duration = Duration::from_secs(120);

/// The way that a flush takes to the disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum FlushWay {
    #[default]
    Journal,
    OwnSync,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct WayChoice {
    way: FlushWay,
    is_on_trial: bool,
    /// In bytes a second, when the other way was last used.
    other_rate: f64,
    last_trial: Option<Instant>,
    /// From the last trial to the next one.
    interval: Duration,
}

impl WayChoice {
    pub(super) fn way(&self) -> FlushWay {
        self.way
    }

    /// The current way has sustained `rate` bytes a second.
    pub(super) fn note_rate(&mut self, rate: f64, now: Instant) {
        if self.is_on_trial {
            return self.end_trial(rate, now);
        }
        let is_due = self.last_trial.is_none_or(|last| now >= last + self.interval);
        if is_due || self.other_rate > rate * CLEAR_GAIN {
            self.is_on_trial = true;
            self.change_way(rate);
        }
    }

    fn end_trial(&mut self, rate: f64, now: Instant) {
        let has_won = match self.way {
            FlushWay::Journal => rate >= self.other_rate,
            FlushWay::OwnSync => rate > self.other_rate * CLEAR_GAIN,
        };
        debug!(way = ?self.way, rate, other_rate = self.other_rate, has_won, "ended a trial");
        self.last_trial = Some(now);
        self.is_on_trial = false;
        if !has_won {
            self.change_way(rate);
        }
        self.interval = match self.way {
            FlushWay::OwnSync => JOURNAL_TRIAL_INTERVAL,
            FlushWay::Journal if has_won => OWN_SYNC_TRIAL_INTERVAL_MIN,
            FlushWay::Journal => {
                (self.interval * 2).clamp(OWN_SYNC_TRIAL_INTERVAL_MIN, OWN_SYNC_TRIAL_INTERVAL_MAX)
            }
        };
    }

    fn change_way(&mut self, rate: f64) {
        self.other_rate = rate;
        self.way = match self.way {
            FlushWay::Journal => FlushWay::OwnSync,
            FlushWay::OwnSync => FlushWay::Journal,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Notes the rates, each at its second, and returns the way after the last one.
    fn way_after(rates: &[(u64, f64)]) -> FlushWay {
        let (mut choice, began) = (WayChoice::default(), Instant::now());
        for (second, rate) in rates {
            choice.note_rate(*rate, began + Duration::from_secs(*second));
        }
        choice.way()
    }

    const OWN_SYNCS_WIN: &[(u64, f64)] = &[(0, 60.0), (0, 110.0)];

    #[test]
    fn the_journal_wins_a_tie() {
        assert_eq!(way_after(&[(0, 100.0), (0, 105.0)]), FlushWay::Journal);
        assert_eq!(way_after(OWN_SYNCS_WIN), FlushWay::OwnSync);
        let rates = [OWN_SYNCS_WIN, &[(120, 40.0), (120, 40.0)]].concat();
        assert_eq!(way_after(&rates), FlushWay::Journal);
    }

    #[test]
    fn a_steady_load_just_above_the_journals_limit_does_not_stay_in_the_journal() {
        let too_slow = [(120, 66.0), (120, 62.0)];
        assert_eq!(way_after(&[OWN_SYNCS_WIN, &too_slow].concat()), FlushWay::OwnSync);
        let helped_by_a_burst = [(120, 66.0), (120, 67.0), (122, 62.0), (122, 80.0)];
        assert_eq!(way_after(&[OWN_SYNCS_WIN, &helped_by_a_burst].concat()), FlushWay::OwnSync);
    }

    #[test]
    fn own_syncs_that_keep_losing_are_tried_less_and_less_often() {
        let (mut choice, began) = (WayChoice::default(), Instant::now());
        let mut trials = Vec::new();
        for second in 0..100 {
            let now = began + Duration::from_secs(second);
            choice.note_rate(100.0, now);
            if choice.way() == FlushWay::OwnSync {
                trials.push(second);
                choice.note_rate(50.0, now);
            }
        }
        assert_eq!(trials, [0, 2, 6, 14, 30, 60, 90]);
    }
}
