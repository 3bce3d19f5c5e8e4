//! How long syncs have taken lately. The timers of elections follow it: an election takes four
//! syncs in a row, two for the candidate's vote and two for a voter's.

/// How long a measurement counts, in milliseconds. An idle member makes no new ones.
const MEMORY_MS: u64 = 120_000;

/// After this time without a write, a leader tries whether slow disks still are, in milliseconds.
const RETRY_MS: u64 = 5_000;

/// The longest sync that timers follow, in milliseconds. It bounds the wait for a dead leader.
pub(super) const SYNC_MAX_MS: u64 = 6_000;

/// What an election costs, and so how much longer a silent member is worth waiting for.
pub(super) const ELECTION_SYNCS: u64 = 4;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SyncTime {
    last_ms: u64,
    /// The shorter of the last two: a single long sync says nothing about the next.
    usual_ms: u64,
    measured_at_ms: u64,
}

impl SyncTime {
    pub(super) fn observe(&mut self, took_ms: u64, now_ms: u64) {
        let last_ms = took_ms.min(SYNC_MAX_MS);
        *self = Self { last_ms, usual_ms: last_ms.min(self.last_ms), measured_at_ms: now_ms };
    }

    pub(super) fn is_due(&self, now_ms: u64) -> bool {
        now_ms >= self.measured_at_ms + RETRY_MS
    }

    /// 0 if it is unknown.
    pub(super) fn ms(&self, now_ms: u64) -> u64 {
        if now_ms < self.measured_at_ms + MEMORY_MS { self.usual_ms } else { 0 }
    }
}
