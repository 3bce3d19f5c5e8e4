//! A *tail*: the newest records of all partitions that one broker leads, in one object, so that a
//! backup every few seconds costs one request. A directory comes first, then the pieces. Only a
//! recovery turns them into extents.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_common::types::TopicId;
use serde::{Deserialize, Serialize};

use super::piece::PieceSummary;
use crate::names::{PartitionKey, TailName};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TailEntry {
    pub topic_id: TopicId,
    pub partition: i32,
    /// The writer's leader epoch, and the last one that began with an unclean election, or -1.
    pub leader_epoch: i32,
    pub unclean_epoch: i32,
    pub log_start_offset: i64,
    /// From the end of the directory.
    pub position: u64,
    /// Empty if the entry only tells of a start that the manifest lacks.
    pub piece: PieceSummary,
}

impl TailEntry {
    pub fn key(&self) -> PartitionKey {
        PartitionKey { topic_id: self.topic_id, partition: self.partition }
    }
}

/// A partition with committed records that the bucket lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Behind {
    pub topic_id: TopicId,
    pub partition: i32,
    pub high_watermark: i64,
    /// The bucket has all that was committed then; `None` if the leader knows no such time.
    pub complete_at_ms: Option<i64>,
}

/// A partition's number, its leader epoch, and the offset up to which the bucket has it (0 if it
/// has no records there). Without names, since each round lists all partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackedUp(pub i32, pub i32, pub i64);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TailDirectory {
    pub incarnation: u32,
    /// The time until the broker's next tail.
    pub interval_ms: u64,
    /// In the last tail of a round: the bucket has all that the `led` partitions had committed
    /// then, but for those that are `behind`.
    pub complete_at_ms: Option<i64>,
    #[serde(default)]
    pub led: BTreeMap<TopicId, Vec<BackedUp>>,
    pub behind: Vec<Behind>,
    /// In the last tail of a round: those of the broker's file that decide about data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub settings: Option<BTreeMap<String, String>>,
    pub entries: Vec<TailEntry>,
}

#[derive(Debug, Default)]
pub struct TailBuilder {
    pub directory: TailDirectory,
    pieces: Vec<Bytes>,
    bytes: u64,
}

impl TailBuilder {
    pub fn add(&mut self, entry: TailEntry, piece: Bytes) {
        self.directory.entries.push(TailEntry { position: self.bytes, ..entry });
        self.bytes += piece.len() as u64;
        self.pieces.push(piece);
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The object's key and content.
    pub fn finish(self, broker_id: i32, written_at_ms: i64, nonce: u64) -> (String, Bytes) {
        let directory = super::wrap(&self.directory);
        let name = TailName { written_at_ms, broker_id, directory_bytes: directory.len() as u64 };
        (name.key(nonce), super::join(directory, self.pieces))
    }
}
