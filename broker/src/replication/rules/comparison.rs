//! Decides with which replicas a scrub compares its own, and what their hashes mean.

use ottla_common::types::BrokerId;
use ottla_metadata::image::PartitionImage;
use ottla_storage::scrub::comparison::Agreement;

/// The other replicas in sync, beginning with the next one. If each replica equals its first, all
/// are equal. A replica that is out of sync has none: it may be about to truncate.
pub fn counterparts(state: &PartitionImage, own_id: BrokerId) -> Vec<BrokerId> {
    let mut in_sync = state.replicas.clone();
    in_sync.retain(|id| state.isr.contains(id));
    let Some(place) = in_sync.iter().position(|id| *id == own_id) else { return Vec::new() };
    in_sync.rotate_left(place);
    in_sync.split_off(1)
}

/// A replica is outvoted only by at least two others that all agree. `others` may end at the
/// first hash that equals `own`.
pub fn verdict(own: u64, others: &[(BrokerId, u64)]) -> Agreement {
    match others {
        [] => Agreement::Unknown,
        _ if others.iter().any(|(_, hash)| *hash == own) => Agreement::Equal,
        [(_, first), rest @ ..] if !rest.is_empty() && rest.iter().all(|(_, it)| it == first) => {
            Agreement::Outvoted
        }
        [(broker, _), ..] => Agreement::Differs(*broker),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_replica_in_sync_begins_with_the_next_one() {
        let ids = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect::<Vec<_>>();
        let (replicas, isr) = (ids(&[3, 1, 4, 2]), ids(&[1, 2, 3]));
        let state = PartitionImage { replicas, isr, ..PartitionImage::default() };
        let found = [1, 2, 3, 4].map(|id| counterparts(&state, BrokerId(id)));
        assert_eq!(found, [ids(&[2, 3]), ids(&[3, 1]), ids(&[1, 2]), ids(&[])]);
    }

    #[test]
    fn one_other_replica_outvotes_nobody() {
        let (second, third) = (BrokerId(2), BrokerId(3));
        assert_eq!(verdict(7, &[]), Agreement::Unknown);
        assert_eq!(verdict(7, &[(second, 7)]), Agreement::Equal);
        assert_eq!(verdict(7, &[(second, 8), (third, 7)]), Agreement::Equal);
        assert_eq!(verdict(7, &[(second, 8)]), Agreement::Differs(second));
        assert_eq!(verdict(7, &[(second, 8), (third, 9)]), Agreement::Differs(second));
        assert_eq!(verdict(7, &[(second, 8), (third, 8)]), Agreement::Outvoted);
    }
}
