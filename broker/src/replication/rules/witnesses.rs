//! Decides what the other replicas learn from files that may be damaged. Pure; the broker and the
//! simulator both call it.

use ottla_common::types::BrokerId;
use ottla_metadata::image::PartitionImage;
use ottla_storage::formats::checkpoints::OffsetRange;
use ottla_storage::log::damage::start_before_losses;

/// Whether a start drops its log's last batch, of which nothing else confirms the leader epoch. No
/// CRC covers that epoch. One above the partition's would otherwise prove that the tree is older
/// than the log, and let this log win the election against the ISR.
///
/// The replica leaves the ISR and the ELR first. Their last member keeps the batch.
pub fn is_false_epoch(unconfirmed_epoch: i32, state: &PartitionImage, is_tree_old: bool) -> bool {
    unconfirmed_epoch > state.leader_epoch && !is_tree_old && state.replicas.len() > 1
}

/// Whether a start may drop such a batch whatever its epoch is, because nothing relies on this
/// copy. A false epoch could hide that the leader has another batch there.
pub fn is_spare_copy(broker_id: BrokerId, state: &PartitionImage, is_tree_old: bool) -> bool {
    let is_member = state.isr.contains(&broker_id) || state.elr.contains(&broker_id);
    state.leader.is_some() && !is_member && !is_tree_old
}

/// The log start offset that a leader sends to its followers, which delete everything before it.
/// Records that the leader has lost right before its start were not deleted.
pub fn start_for_followers(log_start_offset: i64, missing: &[OffsetRange]) -> i64 {
    start_before_losses(log_start_offset, missing)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_batch_does_not_prove_that_the_tree_is_old() {
        let state = |replicas: i32| PartitionImage {
            leader_epoch: 4,
            replicas: (1..=replicas).map(BrokerId).collect(),
            ..PartitionImage::default()
        };
        assert!(is_false_epoch(260, &state(3), false));
        assert!(!is_false_epoch(4, &state(3), false), "a leader may have had this epoch");
        assert!(!is_false_epoch(260, &state(3), true), "the directory's generation agrees");
        assert!(!is_false_epoch(260, &state(1), false), "no other replica has the batch");
    }

    #[test]
    fn a_copy_is_spare_while_others_lead_and_are_eligible() {
        let [leader, eligible, behind] = [1, 2, 3].map(BrokerId);
        let (isr, elr) = (vec![leader], vec![eligible]);
        let state = PartitionImage { leader: Some(leader), isr, elr, ..PartitionImage::default() };
        let spare = [leader, eligible, behind].map(|id| is_spare_copy(id, &state, false));
        assert_eq!(spare, [false, false, true]);
        assert!(!is_spare_copy(behind, &state, true));
        assert!(!is_spare_copy(behind, &PartitionImage { leader: None, ..state }, false));
    }

    #[test]
    fn followers_keep_what_their_leader_has_lost() {
        let lost = |first, next| OffsetRange { first, next };
        assert_eq!(start_for_followers(30, &[]), 30);
        assert_eq!(start_for_followers(30, &[lost(5, 10), lost(10, 30), lost(40, 50)]), 5);
        assert_eq!(start_for_followers(31, &[lost(10, 30)]), 31, "retention has passed them");
    }
}
