//! KRaft's metadata on disk: the newest snapshot in `__cluster_metadata-0`, then the log behind it.
//! Both are record batches. `replay` decodes their records, and `snapshot` writes them.

mod replay;
pub(crate) mod snapshot;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use ottla_protocol::record_batch::RecordBatch;
use ottla_protocol::records::RecordLimits;
use ottla_protocol::wire::Reader;
use serde::{Deserialize, Serialize};

use crate::cluster::Cluster;
use crate::folders::names;
use crate::folders::segments::{SegmentFile, segment_files};
use replay::Replay;

/// The level of `metadata.version` that Kafka 3.3 introduced. Earlier ones were previews.
const METADATA_VERSION_MIN: i16 = 4;

/// The types of control records.
mod control {
    pub(super) const SNAPSHOT_HEADER: i16 = 3;
    pub(super) const SNAPSHOT_FOOTER: i16 = 4;
    pub(super) const KRAFT_VERSION: i16 = 5;
    pub(super) const VOTERS: i16 = 6;
}

/// The types of metadata records that are both read and written.
mod kind {
    pub(super) const REGISTER_BROKER: u32 = 0;
    pub(super) const TOPIC: u32 = 2;
    pub(super) const PARTITION: u32 = 3;
    pub(super) const CONFIG: u32 = 4;
    pub(super) const TOKEN: u32 = 10;
    pub(super) const SCRAM: u32 = 11;
    pub(super) const FEATURE: u32 = 12;
    pub(super) const QUOTA: u32 = 14;
    pub(super) const PRODUCER_IDS: u32 = 15;
    pub(super) const ACL: u32 = 18;
}

/// Precedes the type and the version of each metadata record.
const FRAME_VERSION: u32 = 1;

/// The resource types of config records.
const CONFIG_KINDS: [(i8, ottla_common::cluster_tree::ConfigKind); 4] = {
    use ottla_common::cluster_tree::ConfigKind::{Brokers, ClientMetrics, Groups, Topics};
    [(2, Topics), (4, Brokers), (16, ClientMetrics), (32, Groups)]
};

/// Where a copy of the metadata log ends. The greatest among a majority of the voters has all
/// committed records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct RaftPosition {
    pub epoch: i32,
    pub end_offset: i64,
}

/// What only KRaft needs of its metadata. It is kept for the way back.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Quorum {
    pub position: RaftPosition,
    /// All of Kafka's feature levels.
    pub features: BTreeMap<String, i16>,
    /// Of a dynamic quorum (KIP-853): the last values of the control records, by type.
    pub control: BTreeMap<i16, Vec<u8>>,
}

impl Quorum {
    /// `None` for a static quorum, whose voters are in the nodes' configs.
    pub(crate) fn voters(&self) -> anyhow::Result<Option<BTreeSet<i32>>> {
        let Some(value) = self.control.get(&control::VOTERS) else { return Ok(None) };
        let mut reader = Reader::new(Bytes::copy_from_slice(value));
        ensure!(reader.i16()? == 0, "the record of the voters has an unknown version");
        let mut voters = BTreeSet::new();
        for _ in 1..reader.varint()? {
            voters.insert(reader.i32()?);
            let _directory = reader.uuid()?;
            for _ in 1..reader.varint()? {
                let _endpoint = (reader.string(true)?, reader.string(true)?, reader.u16()?);
                reader.unknown_tagged_fields()?;
            }
            let _versions = (reader.i16()?, reader.i16()?, reader.unknown_tagged_fields()?);
            reader.unknown_tagged_fields()?;
        }
        Ok(Some(voters))
    }
}

/// Reads one node's copy of the metadata. Kafka may be running.
pub(crate) fn read(folder: &Path) -> anyhow::Result<(Cluster, Quorum)> {
    let mut copy = MetadataCopy::default();
    let read = copy.read(folder);
    read.with_context(|| format!("cannot read KRaft's metadata in {}", folder.display()))?;
    let MetadataCopy { replay, mut quorum, .. } = copy;
    let cluster = replay.finish()?;
    quorum.features = cluster.features.clone();
    let level = quorum.features.get("metadata.version").copied().unwrap_or(0);
    // A node that has never joined its quorum has nothing.
    ensure!(
        level >= METADATA_VERSION_MIN || quorum.position == RaftPosition::default(),
        "metadata.version is {level} in {}; upgrade it to that of Kafka 3.3 or later first",
        folder.display()
    );
    Ok((cluster, quorum))
}

#[derive(Default)]
struct MetadataCopy {
    replay: Replay,
    quorum: Quorum,
    has_footer: bool,
}

impl MetadataCopy {
    fn read(&mut self, folder: &Path) -> anyhow::Result<()> {
        let names = names(folder)?;
        let snapshots = names.iter().filter_map(|name| Some((snapshot::position_of(name)?, name)));
        if let Some((position, name)) = snapshots.max() {
            let file = SegmentFile::open(&folder.join(name))?;
            file.scan(0, |entry| {
                let batch = RecordBatch::parse_one(file.read(entry)?)?;
                // The snapshot at offset 0 holds what this node was formatted with. Only the first
                // leader's came into force, and the log has that.
                let is_proposal = position.end_offset == 0 && !batch.header.is_control();
                if is_proposal { Ok(()) } else { self.apply(&batch, 0) }
            })?;
            ensure!(self.has_footer, "the snapshot {name} is incomplete");
            self.quorum.position = position;
        }
        let segments = segment_files(folder, &names);
        for (index, (_, path)) in segments.iter().enumerate() {
            let next_base = segments.get(index + 1).map(|(base, _)| *base);
            if next_base.is_some_and(|base| base <= self.quorum.position.end_offset) {
                continue;
            }
            let file = SegmentFile::open(path)?;
            let end =
                file.scan(0, |entry| self.append(&RecordBatch::parse_one(file.read(entry)?)?))?;
            // The last segment may end in a write that is under way, and so not committed.
            if next_base.is_some() {
                file.check_end(end)?;
            }
        }
        Ok(())
    }

    fn append(&mut self, batch: &RecordBatch) -> anyhow::Result<()> {
        let (header, from) = (batch.header, self.quorum.position.end_offset);
        if header.next_offset() <= from {
            return Ok(());
        }
        ensure!(header.base_offset <= from, "the records from offset {from} on are missing");
        self.apply(batch, from)?;
        self.quorum.position =
            RaftPosition { epoch: header.partition_leader_epoch, end_offset: header.next_offset() };
        Ok(())
    }

    fn apply(&mut self, batch: &RecordBatch, from_offset: i64) -> anyhow::Result<()> {
        batch.validate()?;
        for record in batch.records(RecordLimits::default()) {
            let record = record?;
            let value = record.value.unwrap_or_default();
            if record.offset < from_offset {
                continue;
            } else if !batch.header.is_control() {
                self.replay.push(value)?;
                continue;
            }
            let mut key = Reader::new(record.key.unwrap_or_default());
            match (key.i16()?, key.i16()?) {
                (_, control::SNAPSHOT_FOOTER) => self.has_footer = true,
                (_, kind @ (control::KRAFT_VERSION | control::VOTERS)) => {
                    self.quorum.control.insert(kind, value.to_vec());
                }
                _ => {}
            }
        }
        Ok(())
    }
}
