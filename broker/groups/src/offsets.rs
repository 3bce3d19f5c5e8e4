//! The offsets of all groups of a shard: committed ones, and those of open transactions.
//!
//! A shard is the state of one partition of `__consumer_offsets`. It changes these offsets only by
//! replaying that partition's records and transaction markers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_common::types::TopicId;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::additions::COPIED_TAG;
use ottla_protocol::messages::records::offset_commit::{OffsetCommitKey, OffsetCommitValue};
use ottla_retention::position::FirstCommit;

use ottla_machine::{LogPosition, Producer};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedOffset {
    /// The next offset to consume.
    pub offset: i64,
    /// The leader epoch of the last consumed record; -1 if the client did not send it.
    pub leader_epoch: i32,
    /// Any text that the client has sent with the offset.
    pub metadata: Arc<str>,
    /// Wall time.
    pub committed_at_ms: i64,
    /// The expiry time, if an old client has set one.
    pub expires_at_ms: Option<i64>,
    /// Zero if it is unknown.
    pub topic_id: TopicId,
    /// Whether a mirror has copied it. `None` if its topic was no mirror at the commit, or if its
    /// record cannot tell.
    pub is_copied: Option<bool>,
    /// Not stored, and used only to find losses.
    pub(crate) first: FirstCommit,
    /// The offset of its record in `__consumer_offsets`. Decides which of two commits is later.
    record_offset: i64,
}

impl CommittedOffset {
    fn new(value: &OffsetCommitValue, record_offset: i64) -> Self {
        let mark = value.unknown_tagged_fields.iter().find(|field| field.tag == COPIED_TAG);
        Self {
            offset: value.offset,
            leader_epoch: value.leader_epoch,
            metadata: value.metadata.as_str().into(),
            committed_at_ms: value.commit_timestamp,
            expires_at_ms: Some(value.expire_timestamp).filter(|at_ms| *at_ms != -1),
            topic_id: value.topic_id,
            is_copied: mark.map(|mark| mark.data.first() == Some(&1)),
            first: FirstCommit {
                offset: value.offset,
                at_ms: value.commit_timestamp,
                is_loaded: false,
            },
            record_offset,
        }
    }

    /// Whether the offset belongs to an earlier topic of the same name.
    pub(crate) fn is_of_another(&self, topic_id: TopicId) -> bool {
        !self.topic_id.is_zero() && self.topic_id != topic_id
    }

    /// Whether the offset belongs to a deleted topic: one in the trash, or one whose name was taken
    /// before the shard has removed the offset.
    pub fn is_hidden(&self, topic: &str, image: &MetadataImage) -> bool {
        match image.topic(topic) {
            // The ID of a topic that counts as missing may be mistyped.
            Some(present) => self.is_of_another(present.id) && !image.is_topic_missing(topic),
            None => image.trash.contains_key(&self.topic_id),
        }
    }
}

/// Topic → partition → value.
type ByTopic<V> = BTreeMap<Arc<str>, BTreeMap<i32, V>>;

/// Group → topic → partition → value. Has no empty maps.
type ByGroup<V> = BTreeMap<Arc<str>, ByTopic<V>>;

/// The offsets of one group: topic → partition → offset.
pub(crate) type OffsetsByTopic = ByTopic<CommittedOffset>;

#[derive(Debug, Default)]
pub(crate) struct GroupOffsets {
    committed: ByGroup<CommittedOffset>,
    /// Offsets in open transactions, by producer id. The epoch does not count: the marker that ends
    /// the transaction may have a later one.
    pending: BTreeMap<i64, ByGroup<CommittedOffset>>,
    /// The producers in `pending` for each partition, so that a lookup does not go through all open
    /// transactions.
    producers: ByGroup<BTreeSet<i64>>,
}

/// A partition whose offset a group commits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OffsetKey<'a> {
    pub group: &'a str,
    pub topic: &'a str,
    pub partition: i32,
}

impl<'a> OffsetKey<'a> {
    pub(crate) fn of(key: &'a OffsetCommitKey) -> Self {
        Self { group: &key.group, topic: &key.topic, partition: key.partition }
    }
}

impl GroupOffsets {
    /// Applies a record. Without a value it deletes the offset.
    pub(crate) fn replay(
        &mut self,
        key: &OffsetCommitKey,
        value: Option<&OffsetCommitValue>,
        position: LogPosition,
    ) {
        let at = OffsetKey::of(key);
        let Some(value) = value else { return self.delete(at) };
        let offset = CommittedOffset::new(value, position.offset);
        let Some(producer) = position.transaction else {
            return self.commit(at, offset);
        };
        insert(self.pending.entry(producer.id).or_default(), at, offset);
        let mut producers = remove(&mut self.producers, at).unwrap_or_default();
        producers.insert(producer.id);
        insert(&mut self.producers, at, producers);
    }

    fn commit(&mut self, at: OffsetKey<'_>, mut offset: CommittedOffset) {
        if let Some(known) = find(&self.committed, at)
            && (0..=offset.offset).contains(&known.offset)
            && known.topic_id == offset.topic_id
        {
            offset.first = known.first;
        }
        insert(&mut self.committed, at, offset);
    }

    /// Call it when the whole log has been replayed.
    pub(crate) fn loaded(&mut self) {
        let topics = self.committed.values_mut().flat_map(BTreeMap::values_mut);
        for committed in topics.flat_map(BTreeMap::values_mut) {
            let (offset, at_ms) = (committed.offset, committed.committed_at_ms);
            committed.first = FirstCommit { offset, at_ms, is_loaded: true };
        }
    }

    /// Deletes an offset, and those in open transactions, whose end must not restore it.
    fn delete(&mut self, at: OffsetKey<'_>) {
        remove(&mut self.committed, at);
        for producer_id in remove(&mut self.producers, at).unwrap_or_default() {
            let Some(groups) = self.pending.get_mut(&producer_id) else { continue };
            remove(groups, at);
            if groups.is_empty() {
                self.pending.remove(&producer_id);
            }
        }
    }

    /// Applies the commit or abort of a transaction. `note` gets each offset that takes effect.
    pub(crate) fn end_transaction(
        &mut self,
        producer: Producer,
        is_committed: bool,
        mut note: impl FnMut(OffsetKey<'_>, &CommittedOffset),
    ) {
        for (group, topics) in self.pending.remove(&producer.id).unwrap_or_default() {
            for (topic, partitions) in topics {
                for (partition, offset) in partitions {
                    let at = OffsetKey { group: &group, topic: &topic, partition };
                    let mut others = remove(&mut self.producers, at).unwrap_or_default();
                    others.remove(&producer.id);
                    if !others.is_empty() {
                        insert(&mut self.producers, at, others);
                    }
                    // The later record in the log wins, whichever transaction ends first.
                    let known_at = find(&self.committed, at).map(|known| known.record_offset);
                    if is_committed && known_at < Some(offset.record_offset) {
                        note(at, &offset);
                        self.commit(at, offset);
                    }
                }
            }
        }
    }

    /// The committed offset.
    pub(crate) fn get(&self, group: &str, topic: &str, partition: i32) -> Option<&CommittedOffset> {
        find(&self.committed, OffsetKey { group, topic, partition })
    }

    /// The committed offset and those in open transactions.
    pub(crate) fn get_all(
        &self,
        group: &str,
        topic: &str,
        partition: i32,
    ) -> Vec<&CommittedOffset> {
        let at = OffsetKey { group, topic, partition };
        let producers = find(&self.producers, at).into_iter().flatten();
        let pending = producers.filter_map(|producer_id| find(self.pending.get(producer_id)?, at));
        find(&self.committed, at).into_iter().chain(pending).collect()
    }

    /// The committed offsets of a group.
    pub(crate) fn of_group(&self, group: &str) -> Option<&OffsetsByTopic> {
        self.committed.get(group)
    }

    /// All groups with offsets, committed or in open transactions.
    pub(crate) fn groups(&self) -> impl Iterator<Item = &Arc<str>> {
        let is_new = move |group: &&Arc<str>| !self.committed.contains_key(*group);
        let pending = self.producers.keys().filter(is_new);
        self.committed.keys().chain(pending)
    }

    /// Whether an open transaction has an offset of this partition.
    pub(crate) fn is_pending(&self, group: &str, topic: &str, partition: i32) -> bool {
        find(&self.producers, OffsetKey { group, topic, partition }).is_some()
    }

    /// Whether an open transaction has an offset of this group.
    pub(crate) fn has_open_transaction(&self, group: &str) -> bool {
        self.producers.contains_key(group)
    }

    /// All partitions with an offset of this group, committed or in an open transaction, in order.
    pub(crate) fn partitions(&self, group: &str) -> Vec<(Arc<str>, i32)> {
        let committed = partitions_of(self.committed.get(group));
        let mut partitions: Vec<_> =
            committed.chain(partitions_of(self.producers.get(group))).collect();
        partitions.sort_unstable();
        partitions.dedup();
        partitions
    }
}

fn partitions_of<V>(topics: Option<&ByTopic<V>>) -> impl Iterator<Item = (Arc<str>, i32)> {
    let topics = topics.into_iter().flatten();
    topics.flat_map(|(topic, partitions)| partitions.keys().map(move |p| (topic.clone(), *p)))
}

fn find<'a, V>(groups: &'a ByGroup<V>, at: OffsetKey<'_>) -> Option<&'a V> {
    groups.get(at.group)?.get(at.topic)?.get(&at.partition)
}

fn insert<V>(groups: &mut ByGroup<V>, at: OffsetKey<'_>, value: V) {
    let topics = match groups.get_mut(at.group) {
        Some(topics) => topics,
        None => groups.entry(at.group.into()).or_default(),
    };
    let partitions = match topics.get_mut(at.topic) {
        Some(partitions) => partitions,
        None => topics.entry(at.topic.into()).or_default(),
    };
    partitions.insert(at.partition, value);
}

fn remove<V>(groups: &mut ByGroup<V>, at: OffsetKey<'_>) -> Option<V> {
    let topics = groups.get_mut(at.group)?;
    let partitions = topics.get_mut(at.topic)?;
    let removed = partitions.remove(&at.partition);
    if partitions.is_empty() {
        topics.remove(at.topic);
    }
    if topics.is_empty() {
        groups.remove(at.group);
    }
    removed
}

#[cfg(test)]
mod tests {
    use ottla_protocol::wire::UnknownTaggedField;

    use super::*;
    use crate::records::GroupRecord;

    fn position(offset: i64, producer: Option<i64>) -> LogPosition {
        let transaction = producer.map(|id| Producer { id, epoch: 0 });
        LogPosition { offset, timestamp_ms: 0, transaction }
    }

    fn key(partition: i32) -> OffsetCommitKey {
        OffsetCommitKey { group: "g".into(), topic: "t".into(), partition }
    }

    fn value(offset: i64) -> OffsetCommitValue {
        OffsetCommitValue { offset, ..OffsetCommitValue::default() }
    }

    fn offset(offsets: &GroupOffsets, partition: i32) -> Option<i64> {
        offsets.get("g", "t", partition).map(|offset| offset.offset)
    }

    #[test]
    fn the_stored_mark_of_a_mirror_is_read() {
        let is_copied = |data: Option<&'static [u8]>| {
            let mark = data.map(|data| UnknownTaggedField { tag: COPIED_TAG, data: data.into() });
            let value =
                OffsetCommitValue { unknown_tagged_fields: Vec::from_iter(mark), ..value(5) };
            CommittedOffset::new(&value, 0).is_copied
        };
        assert_eq!(is_copied(Some(&[1])), Some(true));
        assert_eq!((is_copied(Some(&[0])), is_copied(None)), (Some(false), None));
    }

    #[test]
    fn a_released_copy_of_an_offset_is_read_and_written_alike() {
        let key = OffsetCommitKey { group: "g".into(), topic: "t".into(), partition: 2 };
        let mut stored = GroupRecord::Offset(key, None).encode().unwrap();
        stored.value = Some(include_bytes!("../../../tests/released/copied-offset")[..].into());
        let record = GroupRecord::decode(&stored).unwrap();
        assert_eq!(record.encode().unwrap().value, stored.value);
        let GroupRecord::Offset(_, Some(value)) = record else { panic!("not an offset") };
        let offset = CommittedOffset::new(&value, 0);
        assert_eq!((offset.offset, offset.is_copied), (7, Some(true)));
    }

    #[test]
    fn an_offset_in_a_transaction_takes_effect_with_its_commit() {
        let mut offsets = GroupOffsets::default();
        offsets.replay(&key(0), Some(&value(5)), position(0, None));
        offsets.replay(&key(0), Some(&value(7)), position(1, Some(9)));
        assert_eq!(offset(&offsets, 0), Some(5));
        assert!(offsets.is_pending("g", "t", 0) && offsets.has_open_transaction("g"));
        offsets.end_transaction(Producer { id: 9, epoch: 0 }, true, |_, _| {});
        assert_eq!(offset(&offsets, 0), Some(7));
        assert!(!offsets.has_open_transaction("g"));
    }

    #[test]
    fn a_transaction_does_not_overwrite_a_later_commit() {
        let mut offsets = GroupOffsets::default();
        offsets.replay(&key(0), Some(&value(7)), position(1, Some(9)));
        offsets.replay(&key(0), Some(&value(8)), position(2, None));
        offsets.end_transaction(Producer { id: 9, epoch: 0 }, true, |_, _| {});
        assert_eq!(offset(&offsets, 0), Some(8));
        offsets.replay(&key(0), Some(&value(9)), position(3, Some(9)));
        offsets.end_transaction(Producer { id: 9, epoch: 0 }, false, |_, _| {});
        assert_eq!(offset(&offsets, 0), Some(8));
    }

    #[test]
    fn the_marker_may_have_a_later_epoch_than_the_offsets() {
        let mut offsets = GroupOffsets::default();
        offsets.replay(&key(0), Some(&value(7)), position(0, Some(9)));
        offsets.end_transaction(Producer { id: 9, epoch: 1 }, true, |_, _| {});
        assert_eq!(offset(&offsets, 0), Some(7));
    }

    #[test]
    fn transactions_of_several_producers_do_not_affect_each_other() {
        let mut offsets = GroupOffsets::default();
        offsets.replay(&key(0), Some(&value(7)), position(0, Some(8)));
        offsets.replay(&key(0), Some(&value(8)), position(1, Some(9)));
        assert_eq!(offsets.get_all("g", "t", 0).len(), 2);
        offsets.end_transaction(Producer { id: 9, epoch: 0 }, true, |_, _| {});
        assert!(offsets.is_pending("g", "t", 0), "producer 8 has not finished");
        // The record of the first transaction is the older one, although it ends later.
        offsets.end_transaction(Producer { id: 8, epoch: 0 }, true, |_, _| {});
        assert_eq!(offset(&offsets, 0), Some(8));
        assert!(!offsets.is_pending("g", "t", 0) && !offsets.has_open_transaction("g"));
    }

    #[test]
    fn the_last_offset_of_a_transaction_counts() {
        let mut offsets = GroupOffsets::default();
        offsets.replay(&key(0), Some(&value(7)), position(0, Some(9)));
        offsets.replay(&key(0), Some(&value(5)), position(1, Some(9)));
        offsets.end_transaction(Producer { id: 9, epoch: 0 }, true, |_, _| {});
        assert_eq!(offset(&offsets, 0), Some(5));
    }

    #[test]
    fn a_deleted_offset_does_not_come_back_with_a_commit() {
        let mut offsets = GroupOffsets::default();
        offsets.replay(&key(0), Some(&value(5)), position(0, None));
        offsets.replay(&key(0), Some(&value(7)), position(1, Some(9)));
        offsets.replay(&key(1), Some(&value(8)), position(2, Some(9)));
        offsets.replay(&key(0), None, position(3, None));
        assert!(!offsets.is_pending("g", "t", 0) && offsets.is_pending("g", "t", 1));
        offsets.end_transaction(Producer { id: 9, epoch: 0 }, true, |_, _| {});
        assert_eq!((offset(&offsets, 0), offset(&offsets, 1)), (None, Some(8)));
    }

    #[test]
    fn groups_with_committed_and_pending_offsets_are_listed_once() {
        let mut offsets = GroupOffsets::default();
        offsets.replay(&key(0), Some(&value(5)), position(0, None));
        offsets.replay(&key(0), Some(&value(7)), position(1, Some(9)));
        let other = OffsetCommitKey { group: "h".into(), ..key(0) };
        offsets.replay(&other, Some(&value(7)), position(2, Some(9)));
        let groups: Vec<&str> = offsets.groups().map(|group| &**group).collect();
        assert_eq!(groups, ["g", "h"]);
    }

    #[test]
    fn deleting_the_last_offset_removes_the_group() {
        let mut offsets = GroupOffsets::default();
        offsets.replay(&key(0), Some(&value(5)), position(0, None));
        offsets.replay(&key(1), Some(&value(6)), position(1, Some(9)));
        assert_eq!(offsets.partitions("g"), [("t".into(), 0), ("t".into(), 1)]);
        offsets.replay(&key(0), None, position(2, None));
        offsets.replay(&key(1), None, position(3, None));
        assert!(offsets.partitions("g").is_empty() && offsets.groups().next().is_none());
        assert!(!offsets.has_open_transaction("g"));
    }
}
