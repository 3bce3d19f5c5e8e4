//! DescribeLogDirs (key 35), versions 1 to 5.
//!
//! Behaviour:
//! - Returns each log directory of this broker with the requested partitions in it (all if null),
//!   their sizes in bytes, and the total and usable size of its volume. A failed directory is
//!   KAFKA_STORAGE_ERROR.
//! - Future replicas are copies made by AlterReplicaLogDirs; their lag is the part of the replica
//!   that is not copied yet.
//!
//! Version notes: 2 flexible; 3 an error for the whole response; 4 volumes (KIP-827); 5 whether a
//! directory takes no new replicas.
//!
//! Missing: nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ottla_common::tasks;
use ottla_protocol::ErrorCode;
use ottla_protocol::additions::{
    EXPENDABLE_BYTES_TAG, FLOOR_TAG, INODE_COUNT_TAG, INODES_TAG, RECLAIMABLE_BYTES_TAG,
    tagged_field,
};
use ottla_protocol::messages::describe_log_dirs::request::DescribableLogDirTopic;
use ottla_protocol::messages::describe_log_dirs::response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use ottla_protocol::messages::describe_log_dirs::{
    DescribeLogDirsRequest, DescribeLogDirsResponse,
};
use ottla_protocol::wire::UnknownTaggedField;
use ottla_storage::dir::log_dirs::LogDir;
use ottla_storage::disk::usage::VolumeUsage;
use ottla_storage::log::Log;

use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use crate::retention::space::{DirSpace, FILES_PER_LOG, FILES_PER_SEGMENT};

/// How long the controller's request waits for logs that are being discarded. It would take their
/// bytes for other files, and move further replicas off a full disk.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(1);

/// How long it waits for an earlier request, which may hang on a disk.
const TURN_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) async fn handle(
    context: Context,
    request: DescribeLogDirsRequest,
) -> DescribeLogDirsResponse {
    if !context.is_authorized(Operation::Describe, Resource::Cluster) {
        return DescribeLogDirsResponse {
            error_code: ErrorCode::ClusterAuthorizationFailed.code(),
            ..DescribeLogDirsResponse::default()
        };
    }
    if context.connection.peer_broker.get().is_none() {
        return tasks::block_in_place(|| describe_all(&context, &request));
    }
    match tokio::time::timeout(TURN_TIMEOUT, context.parts.measuring_disks.lock()).await {
        Ok(_turn) => tasks::block_in_place(|| describe_all(&context, &request)),
        Err(_) => DescribeLogDirsResponse {
            error_code: ErrorCode::RequestTimedOut.code(),
            ..DescribeLogDirsResponse::default()
        },
    }
}

/// Waits for the disks.
fn describe_all(context: &Context, request: &DescribeLogDirsRequest) -> DescribeLogDirsResponse {
    let asked = request.topics.as_deref().map(asked_partitions);
    let is_asked = |log: &&Arc<Log>| {
        let partition = log.topic_partition();
        asked.as_ref().is_none_or(|asked| asked.contains(&(&partition.topic, partition.partition)))
    };
    let manager = context.parts.replicas.logs();
    // In this order, a copy that replaces its log between the two calls is reported as still
    // moving. Otherwise the replica would seem to stay in its old directory.
    let futures = manager.futures();
    let is_for_broker = context.connection.peer_broker.get().is_some();
    let logs =
        if is_for_broker { manager.logs_between_discards(DISCARD_TIMEOUT) } else { manager.logs() };
    let results = manager.dirs().iter().map(|dir| {
        let is_here = |log: &&Arc<Log>| log.dir().path() == dir.path() && is_asked(log);
        let current = logs.iter().filter(is_here).map(|log| {
            let unknown_tagged_fields =
                if is_for_broker { log_fields(context, log) } else { Vec::new() };
            (log, DescribeLogDirsPartition { unknown_tagged_fields, ..describe_log(log) })
        });
        let futures = futures.iter().filter(is_here).map(|log| {
            let of = manager.any_log(log.topic_partition());
            (log, describe_future(log, of.as_deref()))
        });
        if !is_for_broker {
            return describe(dir, || dir.volume_usage_unless_stalled(), current.chain(futures));
        }
        let space =
            dir.offline_reason().is_none().then(|| context.parts.retention.space(dir)).flatten();
        let volume = || space.map(|space| space.volume);
        let unknown_tagged_fields = space.map(space_fields).unwrap_or_default();
        DescribeLogDirsResult {
            unknown_tagged_fields,
            ..describe(dir, volume, current.chain(futures))
        }
    });
    let effective = context.parts.dynamic.at(&context.image);
    let missing = manager.missing_dirs().iter().map(|(path, _)| DescribeLogDirsResult {
        log_dir: path.to_string_lossy().into_owned().into(),
        error_code: ErrorCode::KafkaStorageError.code(),
        is_cordoned: effective.config.cordon.covers(path),
        ..DescribeLogDirsResult::default()
    });
    let results = results.chain(missing).collect();
    DescribeLogDirsResponse { results, ..DescribeLogDirsResponse::default() }
}

fn space_fields(space: DirSpace) -> Vec<UnknownTaggedField> {
    let mut fields = vec![
        field(RECLAIMABLE_BYTES_TAG, space.reclaimable_bytes),
        field(EXPENDABLE_BYTES_TAG, space.expendable_bytes),
    ];
    fields.extend(space.has_floor.then(|| tagged_field(FLOOR_TAG, &[])));
    if let Some(inodes) = space.volume.inodes {
        fields.extend([
            field(INODES_TAG, inodes.used_percent()),
            field(INODE_COUNT_TAG, inodes.total),
        ]);
    }
    fields
}

fn log_fields(context: &Context, log: &Log) -> Vec<UnknownTaggedField> {
    let name = log.topic_partition();
    let partition = context.parts.replicas.partition(&name.topic, name.partition).ok();
    let evictable = partition.map_or(0, |it| it.log().retention().evictable_bytes());
    let evictable = (evictable > 0).then(|| field(RECLAIMABLE_BYTES_TAG, evictable));
    let files = FILES_PER_LOG + log.segment_count() as u64 * FILES_PER_SEGMENT;
    evictable.into_iter().chain([field(INODE_COUNT_TAG, files)]).collect()
}

fn field(tag: u32, number: u64) -> UnknownTaggedField {
    tagged_field(tag, &number.to_be_bytes())
}

fn asked_partitions(topics: &[DescribableLogDirTopic]) -> BTreeSet<(&str, i32)> {
    let partitions = topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| (topic.topic.as_str(), *partition))
    });
    partitions.collect()
}

fn describe_log(log: &Log) -> DescribeLogDirsPartition {
    DescribeLogDirsPartition {
        partition_index: log.topic_partition().partition,
        partition_size: i64::try_from(log.size_bytes()).unwrap_or(i64::MAX),
        offset_lag: (log.high_watermark() - log.log_end_offset()).max(0),
        ..DescribeLogDirsPartition::default()
    }
}

fn describe_future(future: &Log, of: Option<&Log>) -> DescribeLogDirsPartition {
    let end_offset = of.map_or(future.log_end_offset(), Log::log_end_offset);
    DescribeLogDirsPartition {
        offset_lag: (end_offset - future.log_end_offset()).max(0),
        is_future_key: true,
        ..describe_log(future)
    }
}

fn describe<'a>(
    dir: &LogDir,
    volume: impl FnOnce() -> Option<VolumeUsage>,
    logs: impl Iterator<Item = (&'a Arc<Log>, DescribeLogDirsPartition)>,
) -> DescribeLogDirsResult {
    let result = DescribeLogDirsResult {
        log_dir: dir.path().to_string_lossy().into_owned().into(),
        is_cordoned: dir.is_cordoned(),
        ..DescribeLogDirsResult::default()
    };
    if dir.offline_reason().is_some() {
        let error_code = ErrorCode::KafkaStorageError.code();
        return DescribeLogDirsResult { error_code, ..result };
    }
    let mut topics: BTreeMap<&str, Vec<DescribeLogDirsPartition>> = BTreeMap::new();
    for (log, described) in logs {
        topics.entry(&log.topic_partition().topic).or_default().push(described);
    }
    let volume = volume();
    let size = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
    let topics = topics.into_iter().map(|(name, mut partitions)| {
        partitions.sort_by_key(|partition| partition.partition_index);
        DescribeLogDirsTopic { name: name.into(), partitions, ..DescribeLogDirsTopic::default() }
    });
    DescribeLogDirsResult {
        topics: topics.collect(),
        total_bytes: volume.map_or(-1, |volume| size(volume.total_bytes)),
        usable_bytes: volume.map_or(-1, |volume| size(volume.free_bytes)),
        ..result
    }
}
