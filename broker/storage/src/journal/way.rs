//! Chooses the way of large flushes: the journal, which writes their bytes twice, or a sync of each
//! log's own file, which takes more operations. The way that flushes more bytes a second is used,
//! and the other one gets a **trial** now and then. Nothing here does I/O or reads a clock.
//!
//! One choice holds for a whole directory. Flushes grow while they wait, so a boundary that moved
//! between their sizes would split equal logs into two groups, and keep them there.

use std::time::{Duration, Instant};

use tracing::debug;

/// A way is faster if its rate is higher by this factor. The journal wins a tie: it has the lower
/// latency.
const CLEAR_GAIN: f64 = 1.1;

/// Flushes may have grown since own syncs lost, which the journal's rate does not show.
const OWN_SYNC_TRIAL_INTERVAL: Duration = Duration::from_secs(30);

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
        let interval = match self.way {
            FlushWay::Journal => OWN_SYNC_TRIAL_INTERVAL,
            FlushWay::OwnSync => JOURNAL_TRIAL_INTERVAL,
        };
        let is_due = self.last_trial.is_none_or(|last| now >= last + interval);
        if is_due || self.other_rate > rate * CLEAR_GAIN {
            self.is_on_trial = true;
            self.change_way(rate);
        }
    }

    fn end_trial(&mut self, rate: f64, now: Instant) {
        let has_won = match self.way {
            FlushWay::Journal => rate * CLEAR_GAIN >= self.other_rate,
            FlushWay::OwnSync => rate > self.other_rate * CLEAR_GAIN,
        };
        debug!(way = ?self.way, rate, other_rate = self.other_rate, has_won, "ended a trial");
        self.last_trial = Some(now);
        self.is_on_trial = false;
        if !has_won {
            self.change_way(rate);
        }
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

    #[test]
    fn the_journal_wins_a_tie() {
        let (mut choice, began) = (WayChoice::default(), Instant::now());
        let mut way_after_trial = |rates: [f64; 2], now| {
            for rate in rates {
                choice.note_rate(rate, now);
            }
            choice.way()
        };
        assert_eq!(way_after_trial([100.0, 105.0], began), FlushWay::Journal);
        assert_eq!(way_after_trial([60.0, 105.0], began), FlushWay::OwnSync);
        let later = began + JOURNAL_TRIAL_INTERVAL;
        assert_eq!(way_after_trial([105.0, 100.0], later), FlushWay::Journal);
    }
}
