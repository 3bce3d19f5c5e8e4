//! What the share partitions of a broker count. `monitoring` exports it.

use ottla_share::partition::Counts;

use crate::metrics::Counter;

/// In records, except for `state_writes`. See [`Counts`].
#[derive(Debug, Default)]
pub(crate) struct ShareCounters {
    pub delivered: Counter,
    pub redelivered: Counter,
    pub accepted: Counter,
    pub released: Counter,
    pub rejected: Counter,
    pub renewed: Counter,
    pub expired: Counter,
    pub exhausted: Counter,
    pub overtaken: Counter,
    pub invalid_times: Counter,
    pub dead_letters: Counter,
    pub failed_dead_letters: Counter,
    pub state_writes: Counter,
}

impl ShareCounters {
    pub(super) fn add(&self, counts: Counts) {
        let pairs = [
            (&self.delivered, counts.delivered),
            (&self.redelivered, counts.redelivered),
            (&self.accepted, counts.accepted),
            (&self.released, counts.released),
            (&self.rejected, counts.rejected),
            (&self.renewed, counts.renewed),
            (&self.expired, counts.expired),
            (&self.exhausted, counts.exhausted),
            (&self.overtaken, counts.overtaken),
            (&self.invalid_times, counts.invalid_times),
        ];
        for (counter, count) in pairs.into_iter().filter(|(_, count)| *count > 0) {
            counter.add(count.unsigned_abs());
        }
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ShareGauges {
    pub sessions: usize,
    pub partitions: usize,
    pub acquired: i64,
    pub waiting: i64,
}
