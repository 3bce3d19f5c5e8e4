//! Selects the replica from which a consumer should read (KIP-392): one in its own rack. Pure.

use ottla_common::types::BrokerId;
use ottla_metadata::image::MetadataImage;

use super::leadership::InSyncFollower;

/// The follower that a consumer in `rack` should read from: the one in that rack with the highest
/// log end offset, if it has `offset`. `None` if the leader is in the same rack, or no follower
/// qualifies.
pub(crate) fn preferred(
    image: &MetadataImage,
    leader: BrokerId,
    in_sync: &[InSyncFollower],
    rack: &str,
    offset: i64,
) -> Option<BrokerId> {
    let is_in_rack = |id: &BrokerId| {
        let broker =
            image.brokers.get(id).filter(|broker| !broker.shutting_down && !broker.awaits_keys);
        broker.and_then(|broker| broker.rack.as_deref()) == Some(rack) && !image.lacks_service(*id)
    };
    if is_in_rack(&leader) {
        return None;
    }
    let near =
        in_sync.iter().filter(|follower| follower.end_offset >= offset && is_in_rack(&follower.id));
    // Ties go to the smallest broker ID, so that all brokers choose the same replica.
    Some(near.max_by_key(|follower| (follower.end_offset, std::cmp::Reverse(follower.id)))?.id)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use ottla_common::types::BrokerEpoch;
    use ottla_metadata::image::BrokerImage;

    /// Broker 1 leads and is in rack a; 2 and 3 are in b, 4 in c.
    fn image() -> MetadataImage {
        let mut image = MetadataImage::default();
        for (id, rack) in [(1, "a"), (2, "b"), (3, "b"), (4, "c")] {
            let id = BrokerId(id);
            let broker = BrokerImage {
                id,
                broker_epoch: BrokerEpoch(1),
                listeners: Vec::new(),
                rack: Some(rack.to_owned()),
                shutting_down: false,
                awaits_keys: false,
                open_listeners: Vec::new(),
                log_dirs: Default::default(),
            };
            image.brokers.insert(id, Arc::new(broker));
        }
        image
    }

    fn asked(rack: &str, offset: i64) -> Option<i32> {
        let in_sync = [(BrokerId(2), 10), (BrokerId(3), 12), (BrokerId(4), 5)]
            .map(|(id, end_offset)| InSyncFollower { id, end_offset });
        preferred(&image(), BrokerId(1), &in_sync, rack, offset).map(|id| id.0)
    }

    #[test]
    fn the_one_in_the_rack_that_has_most() {
        assert_eq!(asked("b", 0), Some(3));
        assert_eq!(asked("c", 5), Some(4));
    }

    #[test]
    fn nobody_if_the_leader_is_near_or_no_follower_has_the_offset() {
        assert_eq!(asked("a", 0), None);
        assert_eq!(asked("c", 6), None);
        assert_eq!(asked("d", 0), None);
    }
}
