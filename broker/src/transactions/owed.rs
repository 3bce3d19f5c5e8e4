//! The markers that a transactional id owes to logs which could not take them: their topic was in
//! the trash, or missing from the metadata. Pure.
//!
//! The transaction completes without them, so that its producer can go on. They are stored with the
//! transactional id until they are written or their log is gone for good. A transaction knows its
//! topics only by name, so every topic that has had the name since it began is owed the marker.
//! A leader writes an owed marker only if it ends a transaction.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::{BufMut as _, Bytes};
use ottla_common::types::{TopicId, TopicPartition};
use ottla_metadata::image::MetadataImage;
use ottla_protocol::wire::{Reader, WireError};

/// How far the clock that dates a deletion may be behind the one that dates a transaction.
const CLOCK_TOLERANCE_MS: i64 = 5 * 60 * 1000;

/// How long a marker waits for a topic of which the metadata has no trace. The brokers that keep
/// its logs may be down.
const UNKNOWN_TOPIC_WAIT_MS: i64 = 7 * 24 * 60 * 60 * 1000;

/// The most bytes of owed markers in the record of a transactional id, which must fit into a batch.
/// That is room for thousands of topics.
const ENCODED_SIZE_MAX: usize = 512 * 1024;

const FORMAT_VERSION: i8 = 0;

/// The encoded size of a marker without its topic's name and its partitions.
const MARKER_SIZE: usize = 51;

/// Which topic of a name is owed a marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Creditor {
    /// This one, which was in the trash.
    Trashed(TopicId),
    /// Whichever has the name.
    Named,
}

/// Ordered by topic, and then as the markers have to be written.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct OwedMarker {
    pub topic: Arc<str>,
    /// The offset of the record that decided the outcome.
    pub prepared_offset: i64,
    pub creditor: Creditor,
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub is_committed: bool,
    pub transaction_version: i16,
    /// When the transaction began, in milliseconds since 1970.
    pub started_at_ms: i64,
}

impl OwedMarker {
    /// The ID of the topic that can take the marker now.
    pub(crate) fn due_at(&self, partition: i32, image: &MetadataImage) -> Option<TopicId> {
        let id = served_id(&self.topic, partition, image)?;
        [Creditor::Named, Creditor::Trashed(id)].contains(&self.creditor).then_some(id)
    }

    /// Who still lacks the marker of a partition after an attempt. `written_to` has taken it.
    pub(crate) fn creditors(
        &self,
        partition: i32,
        written_to: Option<TopicId>,
        image: &MetadataImage,
    ) -> Vec<Creditor> {
        let since_ms = self.started_at_ms.saturating_sub(CLOCK_TOLERANCE_MS);
        let mut trashed = image.trashed_as(&self.topic);
        trashed.retain(|(id, topic)| Some(*id) != written_to && topic.deleted_at_ms >= since_ms);
        let mut creditors: Vec<_> = trashed.iter().map(|(id, _)| Creditor::Trashed(*id)).collect();
        let is_deleted = || {
            let has_tombstone =
                image.deleted_topics.values().any(|it| it.value.name == *self.topic);
            (has_tombstone || !trashed.is_empty()) && !image.is_topic_missing(&self.topic)
        };
        let is_named = match served_id(&self.topic, partition, image) {
            Some(id) => Some(id) != written_to,
            None => written_to.is_none() && (image.topic(&self.topic).is_some() || !is_deleted()),
        };
        creditors.extend(is_named.then_some(Creditor::Named));
        creditors
    }

    /// Whether the log is gone for good. `now_ms` is `None` while the clock is not trusted.
    fn has_lapsed(&self, partition: i32, image: &MetadataImage, now_ms: Option<i64>) -> bool {
        if self.due_at(partition, image).is_some()
            || image.is_topic_missing(&self.topic)
            || image.flaws.affect(&self.topic)
        {
            return false;
        }
        match self.creditor {
            Creditor::Trashed(id) => !image.trash.contains_key(&id),
            Creditor::Named => {
                let age_ms = now_ms.map_or(0, |now_ms| now_ms.saturating_sub(self.started_at_ms));
                age_ms > UNKNOWN_TOPIC_WAIT_MS && image.trashed_as(&self.topic).is_empty()
            }
        }
    }
}

fn served_id(topic: &str, partition: i32, image: &MetadataImage) -> Option<TopicId> {
    image.topic(topic).filter(|found| found.partition(partition).is_some()).map(|found| found.id)
}

/// All that one transactional id owes: markers with their partitions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct OwedMarkers(BTreeMap<OwedMarker, BTreeSet<i32>>);

impl OwedMarkers {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&OwedMarker, &BTreeSet<i32>)> {
        self.0.iter()
    }

    /// Whether a partition is served and still lacks a marker. No other transaction may write to it
    /// or end in it before.
    pub(crate) fn holds_up(&self, name: &TopicPartition, image: &MetadataImage) -> bool {
        let own = self.of_partition(&name.topic, name.partition);
        own.into_iter().any(|marker| marker.due_at(name.partition, image).is_some())
    }

    fn of_partition(&self, topic: &str, partition: i32) -> Vec<&OwedMarker> {
        let all = self.0.iter();
        let own = all.filter(|(marker, all)| *marker.topic == *topic && all.contains(&partition));
        own.map(|(marker, _)| marker).collect()
    }

    /// Whether a log in the trash is owed a marker already. No later transaction can have reached
    /// it then.
    pub(crate) fn covers(&self, marker: &OwedMarker, partition: i32) -> bool {
        let own = self.of_partition(&marker.topic, partition);
        marker.creditor != Creditor::Named && own.iter().any(|it| it.creditor == marker.creditor)
    }

    /// Returns false if there is no room.
    pub(crate) fn add(&mut self, marker: OwedMarker, partition: i32) -> bool {
        let sizes = self.0.iter().map(|(it, all)| MARKER_SIZE + it.topic.len() + 4 * all.len());
        let has_room = sizes.sum::<usize>() < ENCODED_SIZE_MAX;
        if has_room {
            self.0.entry(marker).or_default().insert(partition);
        }
        has_room
    }

    pub(crate) fn remove(&mut self, marker: &OwedMarker, partition: i32) {
        let Some(partitions) = self.0.get_mut(marker) else { return };
        partitions.remove(&partition);
        if partitions.is_empty() {
            self.0.remove(marker);
        }
    }

    /// Drops the markers whose logs are gone for good.
    pub(crate) fn drop_lapsed(&mut self, image: &MetadataImage, now_ms: Option<i64>) {
        self.0.retain(|marker, partitions| {
            partitions.retain(|partition| !marker.has_lapsed(*partition, image, now_ms));
            !partitions.is_empty()
        });
    }

    /// The format's version, then each marker. A zero topic ID stands for [`Creditor::Named`].
    pub(crate) fn encode(&self) -> Bytes {
        let mut bytes = Vec::new();
        bytes.put_i8(FORMAT_VERSION);
        for (marker, partitions) in &self.0 {
            // Topic names have at most 249 bytes.
            bytes.put_i16(i16::try_from(marker.topic.len()).unwrap_or(i16::MAX));
            bytes.put_slice(marker.topic.as_bytes());
            bytes.put_i64(marker.prepared_offset);
            bytes.put_slice(&match marker.creditor {
                Creditor::Trashed(id) => id.0,
                Creditor::Named => [0; 16],
            });
            bytes.put_i64(marker.producer_id);
            bytes.put_i16(marker.producer_epoch);
            bytes.put_u8(marker.is_committed.into());
            bytes.put_i16(marker.transaction_version);
            bytes.put_i64(marker.started_at_ms);
            bytes.put_i32(i32::try_from(partitions.len()).unwrap_or(i32::MAX));
            partitions.iter().for_each(|partition| bytes.put_i32(*partition));
        }
        bytes.into()
    }

    /// # Errors
    /// Damaged bytes, or a later version.
    pub(crate) fn decode(bytes: Bytes) -> Result<Self, WireError> {
        let mut reader = Reader::new(bytes);
        let version = reader.i8()?;
        if version != FORMAT_VERSION {
            return Err(WireError::UnsupportedVersion("owed markers", version.into()));
        }
        let mut owed = Self::default();
        while reader.remaining() > 0 {
            let marker = OwedMarker {
                topic: (&reader.string(false)?).into(),
                prepared_offset: reader.i64()?,
                creditor: match reader.uuid()? {
                    id if id.is_zero() => Creditor::Named,
                    id => Creditor::Trashed(id),
                },
                producer_id: reader.i64()?,
                producer_epoch: reader.i16()?,
                is_committed: reader.bool()?,
                transaction_version: reader.i16()?,
                started_at_ms: reader.i64()?,
            };
            owed.0.insert(marker, reader.values::<i32>(false)?.into_iter().collect());
        }
        Ok(owed)
    }
}

#[cfg(test)]
mod tests {
    use ottla_common::types::Uuid;

    use super::*;

    #[test]
    fn released_markers_are_read_and_written_alike() {
        let stored = Bytes::from_static(include_bytes!("../../../tests/released/owed-markers"));
        let owed = OwedMarkers::decode(stored.clone()).unwrap();
        let found = owed.iter().map(|(it, all)| (it.creditor, it.is_committed, all.len()));
        let expected = [(Creditor::Trashed(Uuid([7; 16])), true, 2), (Creditor::Named, false, 1)];
        assert_eq!(found.collect::<Vec<_>>(), expected);
        assert_eq!(owed.encode(), stored);
    }
}
