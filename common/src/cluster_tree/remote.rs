//! What the tree knows of the cluster's bucket: which one it is, and which manifest in it counts
//! for each partition.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::crc32c;
use serde::{Deserialize, Serialize};

use super::mirrors::{decode_versioned, encode_versioned};
use super::{InvalidValue, codec, invalid_content};
use crate::types::{TopicId, Uuid};

/// Names an object that the bucket must have. A broker that does not find it has another bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketOwner {
    /// Rises with each restore. Brokers of an earlier one leave the bucket alone.
    pub incarnation: u32,
    pub id: Uuid,
    /// A restore has begun to write the tree. No broker may start.
    #[serde(default)]
    pub is_restoring: bool,
}

impl BucketOwner {
    pub const PATH: &str = "/cluster/bucket";

    codec!(encode_versioned, decode_versioned);
}

/// What the files of a lost cluster's brokers said about keeping records. A restore writes it, and
/// the new brokers delete nothing that those settings would keep. It is removed when their own
/// files agree, or by `ottla bucket confirm-settings`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredSettings {
    pub files: BTreeSet<LostFile>,
    /// The brokers that have found their files to agree.
    #[serde(default)]
    pub settled: BTreeSet<i32>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LostFile {
    pub broker_id: i32,
    /// With the defaults. `None` if the backup lacks them.
    pub settings: Option<BTreeMap<String, String>>,
}

impl RestoredSettings {
    pub const PATH: &str = "/cluster/restored_settings";

    codec!(encode_versioned, decode_versioned);

    /// The files that bind a broker: its predecessor's, or all if it has none.
    pub fn files_for(&self, broker_id: i32) -> impl Iterator<Item = &LostFile> {
        let is_new = self.files.iter().all(|file| file.broker_id != broker_id);
        let is_bound = !self.settled.contains(&broker_id);
        self.files.iter().filter(move |file| is_bound && (is_new || file.broker_id == broker_id))
    }

    pub fn is_settled(&self) -> bool {
        self.files.iter().all(|file| self.settled.contains(&file.broker_id))
    }
}

/// A transaction that has records in the bucket, but not its marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnendedTransaction {
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub first_offset: i64,
    /// Only decided transactions are uploaded, so the outcome is known.
    pub is_aborted: bool,
}

/// The *pointer*: the part of a partition that is in the bucket. Its leader writes it, in one multi
/// with a check of the partition's state. It outlives the topic until the objects are deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoteLog {
    pub topic_id: TopicId,
    pub partition: i32,
    /// The manifest's name; `None` before the first upload to this bucket.
    pub manifest: Option<String>,
    /// The leader epoch in which the manifest was written.
    pub leader_epoch: i32,
    /// The log start offset. DeleteRecords may have moved it beyond the manifest's.
    pub start_offset: i64,
    /// The leader epoch of that offset; -1 if unknown.
    pub start_epoch: i32,
    pub end_offset: i64,
    /// The leader epoch of the last record; -1 if there is none.
    pub last_epoch: i32,
    pub bytes: u64,
    /// Replicas may evict what the bucket has, so their logs' starts say nothing about deletions.
    pub is_tiered: bool,
    /// Some records are in tails of an earlier incarnation, which must stay.
    pub uses_tails: bool,
    pub unended: Vec<UnendedTransaction>,
}

/// Records are deleted on the word of a pointer, so one that was edited must not be readable.
#[derive(Serialize, Deserialize)]
struct Checked {
    crc: u32,
    log: RemoteLog,
}

impl RemoteLog {
    pub const PARENT: &str = "/remote_logs";

    pub fn path(topic_id: TopicId, partition: i32) -> String {
        format!("{}/{topic_id}.{partition}", Self::PARENT)
    }

    /// An empty node: the topic was purged, and its objects are to be deleted.
    pub fn purge_path(topic_id: TopicId) -> String {
        format!("{}/{topic_id}.purged", Self::PARENT)
    }

    /// The pointer of a partition that has nothing in the bucket.
    pub fn empty(topic_id: TopicId, partition: i32) -> Self {
        let (leader_epoch, start_epoch, last_epoch) = (-1, -1, -1);
        Self { topic_id, partition, leader_epoch, start_epoch, last_epoch, ..Self::default() }
    }

    /// The pointer for another, empty bucket. See [`RemoteLog::is_given_up`].
    pub fn without_manifest(&self, is_given_up: bool) -> Self {
        let Self { topic_id, partition, start_offset, start_epoch, is_tiered, .. } = *self;
        let leader_epoch = if is_given_up { self.leader_epoch.max(0) } else { -1 };
        let empty = Self::empty(topic_id, partition);
        Self { leader_epoch, start_offset, start_epoch, is_tiered, ..empty }
    }

    /// Whether the bucket was replaced, and the operator has given up what only the lost one had.
    pub fn is_given_up(&self) -> bool {
        self.manifest.is_none() && self.leader_epoch >= 0
    }

    pub fn has_records(&self) -> bool {
        self.start_offset < self.end_offset
    }

    fn checksum(&self) -> u32 {
        crc32c::checksum(&super::encode(self))
    }

    pub fn encode(&self) -> Vec<u8> {
        encode_versioned(&Checked { crc: self.checksum(), log: self.clone() })
    }

    /// Fails for the pointer of another partition too.
    pub fn decode(topic_id: TopicId, partition: i32, data: &[u8]) -> Result<Self, InvalidValue> {
        let Checked { crc, log } = decode_versioned(data)?;
        if crc != log.checksum() {
            return invalid_content("its checksum is wrong");
        }
        if (log.topic_id, log.partition) != (topic_id, partition) {
            return invalid_content("it describes another partition");
        }
        Ok(log)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edited_or_misplaced_pointer_is_unreadable() {
        let id = Uuid([7; 16]);
        let pointer = RemoteLog { end_offset: 1234, ..RemoteLog::empty(id, 3) };
        let text = String::from_utf8(pointer.encode()).unwrap();
        assert_eq!(RemoteLog::decode(id, 3, text.as_bytes()).unwrap(), pointer);
        assert!(RemoteLog::decode(id, 4, text.as_bytes()).is_err());
        assert!(RemoteLog::decode(id, 3, text.replace("1234", "9234").as_bytes()).is_err());
    }
}
