//! Lowers the positions of groups that are beyond the restored ends of their partitions. Brokers
//! back up independently, so a commit may have reached the bucket while its records have not. Such
//! a group would skip the new records that take these offsets.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use ottla_common::clock::wall_time_ms;
use ottla_common::types::{CONSUMER_OFFSETS, SHARE_GROUP_STATE};
use ottla_protocol::aborted::AbortedFilter;
use ottla_protocol::messages::records::offset_commit::OffsetCommitKey;
use ottla_protocol::record_batch::batches;
use ottla_protocol::records::{BatchBuilder, BatchOptions, Record, RecordLimits};
use ottla_protocol::wire::{Decode, Reader};
use ottla_share::coordinator::StateRewind;

use super::cluster::{Planned, RestoreReport};
use crate::bucket::{Bucket, each};
use crate::error::BucketError;
use crate::format::manifest::Manifest;
use crate::format::piece::{Chunk, PieceBuilder};
use crate::names::PartitionKey;
use crate::reader::{RemoteRead, RemoteReader};
use crate::recovery::Assembled;
use crate::store::Call;

const CACHE_BYTES: u64 = 256 << 20;

/// A description for the report, a key and a value.
type Correction = (String, Bytes, Option<Bytes>);

/// The last part of a partition that cannot be read: the offset behind it, and the cause.
type Hole = Option<(i64, BucketError)>;

/// The records to append to partitions of the internal topics. One with a hole is made to start
/// behind that, since its groups could never be loaded.
pub(super) async fn corrections(
    bucket: &Arc<Bucket>,
    partitions: &mut [Planned],
    report: &mut RestoreReport,
) -> Result<HashMap<PartitionKey, PieceBuilder>, BucketError> {
    let scanned = scan_all(bucket, partitions).await;
    let mut pieces = HashMap::new();
    for (planned, scanned) in partitions.iter_mut().filter(|it| has_positions(it)).zip(scanned) {
        if !planned.found.lost.is_empty() {
            let partition = planned.found.manifest.partition;
            let name = format!("{}-{partition}", planned.topic);
            report.damage.insert(0, format!("the positions of groups in {name} lack commits"));
        }
        let ((found, hole), manifest) = (scanned?, &mut planned.found.manifest);
        if let Some((offset, error)) = hole {
            report.damage.push(format!(
                "the positions of groups in {}-{} before offset {offset} are lost: {error}",
                planned.topic, manifest.partition
            ));
            manifest.advance_start(offset);
        }
        let mut piece = PieceBuilder::new(manifest.end_offset);
        for (what, key, value) in found {
            let options = BatchOptions {
                base_offset: piece.end_offset(),
                partition_leader_epoch: manifest.epochs.last().map_or(-1, |last| last.epoch),
                ..BatchOptions::default()
            };
            let mut batch = BatchBuilder::new(options);
            let added = batch.append(wall_time_ms(), Some(&key[..]), value.as_deref(), &[]);
            let batches = added.and_then(|_| batch.build());
            let batches = batches.map_err(|error| BucketError::Refused(error.to_string()))?;
            piece.add(Chunk { batches, ..Chunk::default() }, i64::MAX)?;
            report.lowered_positions.push(what);
        }
        pieces.insert(manifest.key(), piece);
    }
    Ok(pieces)
}

fn has_positions(planned: &Planned) -> bool {
    !planned.is_deleted && [CONSUMER_OFFSETS, SHARE_GROUP_STATE].contains(&planned.topic.as_str())
}

async fn scan_all(
    bucket: &Arc<Bucket>,
    partitions: &[Planned],
) -> Vec<Result<(Vec<Correction>, Hole), BucketError>> {
    let reader = RemoteReader::new(bucket.clone(), CACHE_BYTES);
    let live: HashSet<&str> =
        partitions.iter().filter(|it| !it.is_deleted).map(|it| it.topic.as_str()).collect();
    let (mut by_name, mut by_key) = (HashMap::new(), HashMap::new());
    for Planned { topic, is_deleted, found: Assembled { manifest, .. }, .. } in partitions {
        by_key.insert(manifest.key(), manifest.end_offset);
        // A topic in the trash comes back with its groups' positions.
        if !is_deleted || !live.contains(topic.as_str()) {
            let end = by_name.entry((topic.as_str(), manifest.partition)).or_insert(i64::MAX);
            *end = manifest.end_offset.min(*end);
        }
    }
    let mut jobs: Vec<Call<'_, (Vec<Correction>, Hole)>> = Vec::new();
    for Planned { topic, found, .. } in partitions.iter().filter(|it| has_positions(it)) {
        match topic.as_str() {
            CONSUMER_OFFSETS => {
                jobs.push(Box::pin(of_consumers(&reader, &found.manifest, &by_name)))
            }
            _ => jobs.push(Box::pin(of_shares(&reader, &found.manifest, &by_key))),
        }
    }
    each(jobs).await
}

/// Calls `take` with the key and value of each record that is not aborted.
async fn scan(
    reader: &RemoteReader,
    manifest: &Manifest,
    take: &mut (dyn FnMut(Bytes, Option<Bytes>) + Send),
) -> Result<Hole, BucketError> {
    let damaged = |error| BucketError::damaged(&manifest.key().prefix(), error);
    let (mut offset, mut hole) = (manifest.start_offset, None);
    while offset < manifest.end_offset {
        let chunk = match reader.read(manifest, RemoteRead::at(offset)).await {
            Err(error) if error.is_loss() => {
                let extent = manifest.extents_from(offset).first();
                offset = extent.map_or(manifest.end_offset, |extent| extent.end_offset);
                hole = Some((offset, error));
                continue;
            }
            chunk => chunk?,
        };
        let mut aborted = AbortedFilter::new(chunk.aborted);
        for batch in batches(chunk.batches) {
            let batch = batch.map_err(damaged)?;
            if aborted.hides(&batch.header) {
                continue;
            }
            for record in batch.records(RecordLimits::default()) {
                let Record { key, value, .. } = record.map_err(damaged)?;
                // Copies, so that what is kept does not hold its block.
                let copy = |bytes: Bytes| Bytes::copy_from_slice(&bytes);
                take(key.map(copy).unwrap_or_default(), value.map(copy));
            }
        }
        offset = chunk.next_offset;
    }
    Ok(hole)
}

async fn of_consumers(
    reader: &RemoteReader,
    manifest: &Manifest,
    ends: &HashMap<(&str, i32), i64>,
) -> Result<(Vec<Correction>, Hole), BucketError> {
    let mut beyond = BTreeMap::new();
    let mut take = |key: Bytes, value: Option<Bytes>| {
        let mut fields = Reader::new(key.clone());
        if !matches!(fields.i16(), Ok(0 | OffsetCommitKey::TYPE)) {
            return;
        }
        let Ok(commit) = OffsetCommitKey::decode(&mut fields, 0) else { return };
        let (group, topic) = (commit.group.as_str(), commit.topic.as_str());
        let place = format!("group {group:?} in {topic}-{}", commit.partition);
        // A partition that the backup lacks may be added again, and starts empty.
        let end = ends.get(&(topic, commit.partition)).copied();
        let end = end.or_else(|| ends.contains_key(&(topic, 0)).then_some(0));
        match value.zip(end).and_then(|(value, end)| Some((lowered(&value, end)?, end))) {
            Some(((from, value), end)) => {
                let what = format!("{place}: from {from} to {end}");
                beyond.insert(place, (what, key, Some(value)))
            }
            None => beyond.remove(&place),
        };
    };
    let hole = scan(reader, manifest, &mut take).await?;
    Ok((beyond.into_values().collect(), hole))
}

/// The offset in a commit that is beyond `end`, and the commit with `end` in its place. All
/// versions begin with their number and the offset; from 3 on, the leader epoch follows.
fn lowered(value: &[u8], end: i64) -> Option<(i64, Bytes)> {
    let version = i16::from_be_bytes(value.get(..2)?.try_into().ok()?);
    let offset = i64::from_be_bytes(value.get(2..10)?.try_into().ok()?);
    if offset <= end {
        return None;
    }
    let mut value = value.to_vec();
    value.get_mut(2..10)?.copy_from_slice(&end.to_be_bytes());
    if version >= 3 {
        value.get_mut(10..14)?.copy_from_slice(&(-1_i32).to_be_bytes());
    }
    Some((offset, value.into()))
}

async fn of_shares(
    reader: &RemoteReader,
    manifest: &Manifest,
    ends: &HashMap<PartitionKey, i64>,
) -> Result<(Vec<Correction>, Hole), BucketError> {
    let mut states = StateRewind::default();
    let hole = scan(reader, manifest, &mut |key, value| states.replay(key, value)).await?;
    let end_of = |id: ottla_share::state::PartitionId| {
        let end = |partition| ends.get(&PartitionKey { topic_id: id.topic_id, partition }).copied();
        end(id.partition).or_else(|| end(0).map(|_| 0))
    };
    let found = states.corrections(&end_of, wall_time_ms()).into_iter();
    let describe = |of| format!("share group {of:?}: back to its first unfinished record");
    Ok((found.map(|(of, key, value)| (describe(of.to_string()), key, value)).collect(), hole))
}
