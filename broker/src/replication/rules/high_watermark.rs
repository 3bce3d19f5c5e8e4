//! Computes the high watermark of a partition on its leader. Pure.
//!
//! A leader's offsets are always in this order:
//!
//! `log start ≤ last stable ≤ high watermark ≤ log end`
//!
//! The high watermark is the smallest end offset that the in-sync replicas have reported: the end
//! of what is *on disk* or, with `acks.all.durability=page-cache`, of what is written. It never
//! moves back during a leadership, and does not advance while fewer than `min.insync.replicas`
//! replicas are in sync (the strict rule of KIP-966).

#[derive(Debug)]
pub(crate) struct HighWatermark {
    offset: i64,
}

/// What the high watermark is computed from.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReplicaEnds {
    /// The leader's own flushed or written end, depending on the partition's durability.
    pub leader_end_offset: i64,
    /// The smallest end of the other in-sync replicas and of those that a pending ISR change would
    /// add. `None` if the leader is alone; negative if one of them has not fetched yet.
    pub slowest_follower_end_offset: Option<i64>,
    /// The size of the ISR, including the leader. With a pending change, the smaller of both sizes.
    pub in_sync_count: usize,
    /// `min.insync.replicas`, limited to the replication factor.
    pub min_insync: usize,
}

impl HighWatermark {
    pub(crate) fn new(offset: i64) -> Self {
        Self { offset }
    }

    /// The first offset that is not committed.
    pub(crate) fn offset(&self) -> i64 {
        self.offset
    }

    /// Advances as far as the replicas' ends allow. Returns the new offset if it changed.
    pub(crate) fn advance(&mut self, ends: ReplicaEnds) -> Option<i64> {
        if ends.in_sync_count < ends.min_insync {
            return None;
        }
        let follower_end = ends.slowest_follower_end_offset.unwrap_or(i64::MAX);
        let end = ends.leader_end_offset.min(follower_end);
        (end > self.offset).then(|| {
            self.offset = end;
            end
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ends(leader_end_offset: i64, followers: &[i64], min_insync: usize) -> ReplicaEnds {
        ReplicaEnds {
            leader_end_offset,
            slowest_follower_end_offset: followers.iter().copied().min(),
            in_sync_count: followers.len() + 1,
            min_insync,
        }
    }

    #[test]
    fn alone_it_follows_the_leaders_end() {
        let mut hw = HighWatermark::new(5);
        assert_eq!(hw.advance(ends(9, &[], 1)), Some(9));
        assert_eq!(hw.advance(ends(9, &[], 1)), None);
    }

    #[test]
    fn the_slowest_in_sync_replica_decides() {
        let mut hw = HighWatermark::new(0);
        assert_eq!(hw.advance(ends(9, &[7, 4], 1)), Some(4));
        assert_eq!(hw.advance(ends(9, &[7, -1], 1)), None, "one has not fetched yet");
    }

    #[test]
    fn it_never_moves_back() {
        let mut hw = HighWatermark::new(8);
        assert_eq!(hw.advance(ends(9, &[3], 1)), None);
        assert_eq!(hw.offset(), 8);
    }

    #[test]
    fn too_few_in_sync_replicas_commit_nothing() {
        let mut hw = HighWatermark::new(0);
        assert_eq!(hw.advance(ends(9, &[], 2)), None);
        assert_eq!(hw.advance(ends(9, &[9], 2)), Some(9));
    }
}
