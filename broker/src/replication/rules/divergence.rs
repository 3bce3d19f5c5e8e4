//! Finds where two logs of a partition diverge, using only leader epochs (KIP-101, KIP-279,
//! KIP-595).
//!
//! All records of a leader epoch come from one leader, so two logs with records of the same epoch
//! at the same offset are equal up to that offset. A follower reports its log end offset and the
//! epoch of its last record. From its own epochs, the leader determines whether the follower's log
//! is a prefix of its own and, if not, the end of the largest epoch that both may share.

use ottla_storage::formats::leader_epochs::EpochEnd;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogEnd {
    pub offset: i64,
    /// The leader epoch of the last record; negative if the log is empty, or its last record was
    /// written before there were leader epochs.
    pub epoch: i32,
}

/// Whether a log with this end is a prefix of one that ends at `log_end_offset`. For the latter
/// log, `end_of` returns the largest epoch that is not above the given one, and its end offset;
/// `None` for an epoch after its latest one.
pub fn is_prefix(
    end: LogEnd,
    log_end_offset: i64,
    end_of: impl FnOnce(i32) -> Option<EpochEnd>,
) -> bool {
    if end.offset > log_end_offset {
        return false;
    }
    // Without an epoch, the log is empty or was written before there were leader epochs.
    if end.epoch < 0 {
        return true;
    }
    end_of(end.epoch).is_some_and(|own| own.epoch == end.epoch && own.end_offset >= end.offset)
}

/// What the leader returns to a follower whose log diverges; `None` if it does not diverge.
pub fn divergence(end: LogEnd, end_of: impl FnOnce(i32) -> Option<EpochEnd>) -> Option<EpochEnd> {
    if end.epoch < 0 {
        return None;
    }
    end_of(end.epoch).filter(|own| own.epoch < end.epoch || own.end_offset < end.offset)
}

/// The offset to which a follower truncates its log after the leader's answer. If the follower has
/// the leader's epoch, this is the smaller of the epoch's two ends. Otherwise it is the end of the
/// follower's largest earlier epoch, and the next fetch asks the leader again from there. `None` if
/// the follower has only earlier epochs: the answer was to a log that was truncated since.
pub fn cut_offset(
    diverging: EpochEnd,
    end_of: impl FnOnce(i32) -> Option<EpochEnd>,
) -> Option<i64> {
    let EpochEnd { epoch, end_offset } = end_of(diverging.epoch)?;
    Some(if epoch == diverging.epoch { end_offset.min(diverging.end_offset) } else { end_offset })
}

/// `end_of` for the leader of a mirror, from its log's latest epoch and end offset.
///
/// A mirror's log has the source's epochs and not the one in which it is led, so a follower may
/// have a later epoch than its leader: one that an earlier leader had copied and not committed. The
/// leader's own end is then all that the two can share.
pub fn mirrored_end_of(
    epoch: i32,
    latest: Option<i32>,
    log_end_offset: i64,
    end_of: impl FnOnce(i32) -> Option<EpochEnd>,
) -> Option<EpochEnd> {
    match latest {
        Some(latest) if epoch <= latest => end_of(epoch),
        _ => Some(EpochEnd { epoch: latest.unwrap_or(epoch), end_offset: log_end_offset }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A log with epoch 2 at offsets 0 to 9 and epoch 5 at offsets 10 to 19.
    fn end_of(epoch: i32) -> Option<EpochEnd> {
        match epoch {
            ..0 | 6.. => None,
            0 | 1 => Some(EpochEnd { epoch, end_offset: 0 }),
            2..5 => Some(EpochEnd { epoch: 2, end_offset: 10 }),
            5 => Some(EpochEnd { epoch: 5, end_offset: 20 }),
        }
    }

    #[test]
    fn a_log_that_continues_another_contains_it() {
        let holds = |offset, epoch| is_prefix(LogEnd { offset, epoch }, 20, end_of);
        assert!(holds(0, -1), "nothing is a beginning of everything");
        assert!(holds(7, 2) && holds(10, 2) && holds(15, 5) && holds(20, 5));
        assert!(!holds(11, 2), "it has more of epoch 2");
        assert!(!holds(12, 3), "this log has no records of epoch 3");
        assert!(!holds(21, 5) && !holds(21, -1), "it is longer");
        assert!(!holds(20, 6), "its last epoch is newer");
    }

    #[test]
    fn a_leader_names_the_end_of_the_last_epoch_that_both_may_have() {
        let diverging = |offset, epoch| {
            divergence(LogEnd { offset, epoch }, end_of).map(|at| (at.epoch, at.end_offset))
        };
        assert_eq!(diverging(15, 5), None);
        assert_eq!(diverging(11, 2), Some((2, 10)));
        assert_eq!(diverging(12, 3), Some((2, 10)));
        assert_eq!(diverging(23, 5), Some((5, 20)));
    }

    #[test]
    fn a_mirror_cuts_back_a_follower_that_has_a_later_epoch() {
        let end = LogEnd { offset: 23, epoch: 8 };
        let diverging = divergence(end, |epoch| mirrored_end_of(epoch, Some(5), 20, end_of));
        assert_eq!(diverging, Some(EpochEnd { epoch: 5, end_offset: 20 }));
        let of_empty = divergence(end, |epoch| mirrored_end_of(epoch, None, 0, end_of));
        assert_eq!(of_empty, Some(EpochEnd { epoch: 8, end_offset: 0 }));
    }

    #[test]
    fn a_follower_keeps_what_both_have() {
        let cut = |epoch, end_offset| cut_offset(EpochEnd { epoch, end_offset }, end_of);
        assert_eq!(cut(5, 14), Some(14), "the leader's epoch 5 ended sooner");
        assert_eq!(cut(2, 30), Some(10), "ours ended sooner");
        assert_eq!(cut(4, 30), Some(10), "epoch 4 is unknown here: back to the end of 2");
        assert_eq!(cut(6, 30), None);
    }
}
