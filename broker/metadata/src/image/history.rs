//! Detects that the tree went back to an older state.
//!
//! The watcher checks each new snapshot of the coordinator's tree against the last metadata image.
//! It does not apply one that contradicts it, so the broker keeps what it knew, and the tree can be
//! repaired from that (`controller::repair` in `ottla-broker`).

use std::sync::Arc;

use ottla_common::types::{ZXID_STEP, Zxid};

use super::{MetadataImage, TopicImage};

impl MetadataImage {
    /// Whether this snapshot cannot follow `earlier`, because the tree was restored from an older
    /// copy in between. Zxids alone do not tell: those of the lost history are used again.
    pub(crate) fn contradicts(&self, earlier: &Self) -> bool {
        // `repairs` counts the repairs of a restored tree. If it has changed, other brokers have
        // noticed a restore that this one missed, or the tree is from before the last repair.
        if self.zxid < earlier.zxid || self.history.value.repairs != earlier.history.value.repairs {
            return true;
        }
        // An ensemble that is rebuilt from a backup or from one surviving member adds this step to
        // its zxid, and may lack any change. Half of it suffices, since that copy may be behind.
        if self.zxid.0.abs_diff(earlier.zxid.0) > ZXID_STEP / 2 {
            return true;
        }
        let is_rewritten = |topic: &Arc<TopicImage>| {
            let Some(known) = earlier.topic_by_id(topic.id) else { return false };
            let mut states = topic.partitions.iter().zip(&known.partitions);
            states.any(|(now, known)| {
                // `earlier` contains every write up to its zxid. A state that could not be decoded
                // has no zxid.
                let (written_at, known_at) = (now.state_mzxid, known.state_mzxid);
                written_at <= earlier.zxid && written_at != known_at && written_at != Zxid(0)
            })
        };
        self.topics.values().any(is_rewritten)
    }
}

#[cfg(test)]
mod tests {
    use ottla_common::types::Uuid;

    use super::*;
    use crate::image::PartitionImage;

    /// An image of one topic, whose partition state was last written at `written_at`.
    fn image(zxid: i64, written_at: i64) -> MetadataImage {
        let partition = PartitionImage { state_mzxid: Zxid(written_at), ..Default::default() };
        let (name, id): (Arc<str>, _) = ("orders".into(), Uuid([1; 16]));
        let topic = TopicImage {
            name: name.clone(),
            id,
            partitions: vec![partition],
            node_version: 0,
            czxid: Zxid(7),
        };
        let mut image = MetadataImage { zxid: Zxid(zxid), ..MetadataImage::default() };
        image.topic_names.insert(id, name.clone());
        image.topics.insert(name, Arc::new(topic));
        image
    }

    #[test]
    fn a_restored_tree_is_detected_by_its_zxid_or_its_old_partition_states() {
        let earlier = image(20, 20);
        assert!(!image(40, 20).contradicts(&earlier), "nothing has changed");
        assert!(!image(40, 30).contradicts(&earlier), "it was written since");
        assert!(image(40, 10).contradicts(&earlier), "what was written at 20 is gone");
        assert!(image(19, 10).contradicts(&image(20, 10)), "it is older");
        let mut repaired = image(40, 20);
        repaired.history.value.repairs = 1;
        assert!(repaired.contradicts(&earlier), "other brokers have repaired it");
        let new_ensemble = 15 + i64::try_from(ZXID_STEP).unwrap();
        assert!(image(new_ensemble, 20).contradicts(&earlier), "all after 15 may be gone");
    }
}
