//! When a leader with distant followers flushes its own log.
//!
//! A commit waits for the followers' round trip anyway, so one flush can serve all appends of that
//! time. The leader defers a flush as long as it has records on disk that are not committed, and
//! requests it when the high watermark reaches their end. A lone write is thus flushed at once, and
//! no write waits longer than one more flush. The high watermark never passes the leader's flushed
//! offset, so nothing is acknowledged earlier.

use std::time::Duration;

use ottla_common::types::BrokerId;

use super::{Ends, Leadership};
use crate::replication::rules::pipeline::DISTANT_FROM_MS;

/// The flush that a write may wait for must be small beside the round trip.
const FLUSHES_PER_ROUND_TRIP_MIN: u32 = 10;

impl Leadership {
    pub(crate) fn note_round_trip(&mut self, broker_id: BrokerId, round_trip_ms: u64) {
        if let Some(follower) = self.followers.get_mut(&broker_id) {
            follower.round_trip_ms = round_trip_ms;
        }
    }

    /// A client waits for the commit of appended records. Returns whether their flush waits for
    /// [`Leadership::take_due_flush`]. `flush_time` is the usual one on the leader's disk.
    pub(crate) fn defer_flush(&mut self, own: Ends, flush_time: impl FnOnce() -> Duration) -> bool {
        let in_sync = self.record.isr.iter().filter_map(|id| self.followers.get(id));
        let round_trip_ms = in_sync.map(|follower| follower.round_trip_ms).max().unwrap_or(0);
        let longest_flush = Duration::from_millis(round_trip_ms) / FLUSHES_PER_ROUND_TRIP_MIN;
        self.is_flush_deferred = self.high_watermark() < own.flushed_offset
            && round_trip_ms >= DISTANT_FROM_MS
            && flush_time() <= longest_flush;
        self.is_flush_deferred
    }

    /// To be called after the high watermark has advanced. Returns whether it now waits for the
    /// deferred flush, which the caller must then request.
    pub(crate) fn take_due_flush(&mut self, own: Ends) -> bool {
        self.high_watermark() >= own.flushed_offset && std::mem::take(&mut self.is_flush_deferred)
    }
}
