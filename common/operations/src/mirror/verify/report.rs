//! The result of a comparison: what was equal, what differs, and what was not compared.

use std::fmt;

use ottla_protocol::record_batch::BatchHeader;
use serde::Serialize;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Side {
    Source,
    Copy,
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Self::Source { "the source" } else { "the copy" })
    }
}

/// The first difference in a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, thiserror::Error)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Difference {
    #[error("{side} lacks the record at offset {offset}")]
    Missing { side: Side, offset: i64 },
    #[error("the records at offset {offset} differ")]
    OtherRecord { offset: i64 },
    #[error("the batches at offset {offset} have the same records in different bytes")]
    OtherBytes { offset: i64 },
    #[error("the batch at offset {offset} of {side} is damaged: {reason}")]
    Damaged { side: Side, offset: i64, reason: String },
    #[error("the source ends at offset {source_end}, and the copy at {copy_end}")]
    SourceIsShorter { source_end: i64, copy_end: i64 },
    #[error("copying has ended at offset {from}, and the source continues to {source_end}")]
    NeverCopied { from: i64, source_end: i64 },
    #[error("the topic of the source has another ID: it was deleted and created again")]
    OtherTopic,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Tally {
    /// Without transaction markers.
    pub equal_records: u64,
    /// Those with the same bytes and a right checksum.
    pub equal_batches: u64,
    pub equal_bytes: u64,
    /// Not compared: records that only one side has, in a compacted topic.
    pub compacted_records: u64,
    /// Not compared: offsets that one side has deleted.
    pub deleted_offsets: u64,
    /// Those of them that the source still has.
    pub deleted_only_in_copy: u64,
    /// Not compared: offsets of the source that the mirror had not copied yet.
    pub uncopied_offsets: u64,
}

impl Tally {
    pub(super) fn count_equal(&mut self, header: &BatchHeader, records: u64) {
        if !header.is_control() {
            self.equal_records += records;
        }
    }

    pub fn add(&mut self, other: &Self) {
        self.equal_records += other.equal_records;
        self.equal_batches += other.equal_batches;
        self.equal_bytes += other.equal_bytes;
        self.compacted_records += other.compacted_records;
        self.deleted_offsets += other.deleted_offsets;
        self.deleted_only_in_copy += other.deleted_only_in_copy;
        self.uncopied_offsets += other.uncopied_offsets;
    }
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct VerifiedPartition {
    pub topic: String,
    pub partition: i32,
    #[serde(flatten)]
    pub tally: Tally,
    /// The offsets after it were not compared.
    pub difference: Option<Difference>,
    /// Why the comparison could not be completed.
    pub failure: Option<String>,
}
