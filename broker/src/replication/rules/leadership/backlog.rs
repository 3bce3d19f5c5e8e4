//! Which followers lack records that the leader has acknowledged by itself, with `acks=1`. Being in
//! sync says only that a follower has the committed ones.

use ottla_common::types::BrokerId;

use super::Leadership;

impl Leadership {
    /// Whether an in-sync follower would lead with all records before this offset.
    pub(crate) fn is_copied_by(&self, id: BrokerId, offset: i64) -> bool {
        self.high_watermark() >= offset
            || self.followers.get(&id).is_some_and(|known| known.ends.log_end_offset >= offset)
    }

    /// The in-sync followers that lack records before this offset, and for how long each has been
    /// behind.
    pub(crate) fn backlogs(&self, offset: i64, now_ms: u64) -> Vec<(BrokerId, u64)> {
        let followers = self.record.isr.iter().filter(|id| **id != self.broker_id);
        let lacking = followers.filter(|id| !self.is_copied_by(**id, offset));
        let lag = |id: &BrokerId| {
            let since_ms = self.followers.get(id).and_then(|known| known.behind_since_ms);
            (*id, since_ms.map_or(0, |since_ms| now_ms.saturating_sub(since_ms)))
        };
        lacking.map(lag).collect()
    }
}
