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
        let lacking = self.record.isr.iter().filter(|id| !self.is_copied_by(**id, offset));
        let lag = |id: &BrokerId| {
            Some((*id, now_ms.saturating_sub(self.followers.get(id)?.behind_since_ms?)))
        };
        lacking.filter_map(lag).collect()
    }
}
