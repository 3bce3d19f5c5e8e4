//! One fetch that does not wait for records, for operations that look at a few batches.

use ottla_common::kafka_client::ClientError;
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::fetch::FetchRequest;
use ottla_protocol::messages::fetch::response::PartitionData;
use ottla_protocol::wire::Records;

use super::fetched::{FetchedPartition, visible};
use super::session::{FetchPosition, LAST_VERSION_BY_NAME, fetch_topics};
use crate::cluster::{Cluster, Isolation};

const RESPONSE_BYTES_MAX: i32 = 16 << 20;

/// Fetches up to `partition_bytes` from each position, sorted by partition, and returns a result
/// for each that is in the response.
pub async fn single_fetch(
    cluster: &Cluster,
    leader: BrokerId,
    positions: &[(TopicPartition, i64)],
    isolation: Isolation,
    partition_bytes: i32,
) -> Result<Vec<Result<FetchedPartition, ClientError>>, ClientError> {
    let mut results = Vec::new();
    for (name, data) in raw_fetch(cluster, leader, positions, isolation, partition_bytes).await? {
        let at = positions.binary_search_by(|(asked, _)| asked.cmp(&name));
        if let Some((_, position)) = at.ok().and_then(|at| positions.get(at)) {
            results.push(fetched(name, *position, data, false));
        }
    }
    Ok(results)
}

/// Like [`single_fetch`], but returns the partitions as the broker has sent them.
pub async fn raw_fetch(
    cluster: &Cluster,
    leader: BrokerId,
    positions: &[(TopicPartition, i64)],
    isolation: Isolation,
    partition_bytes: i32,
) -> Result<Vec<(TopicPartition, PartitionData)>, ClientError> {
    let at = |offset| FetchPosition::by_name(offset, partition_bytes);
    let topics = fetch_topics(positions.iter().map(|(name, offset)| (name, at(*offset))));
    let request = FetchRequest {
        max_bytes: RESPONSE_BYTES_MAX,
        isolation_level: isolation.wire(),
        topics,
        ..FetchRequest::default()
    };
    let connection = cluster.connection(leader).await?;
    let response = connection.dispatch(LAST_VERSION_BY_NAME, &request).await?.await?;
    let code = ErrorCode::from_code(response.error_code);
    ClientError::check(|| format!("Fetch from broker {leader}"), code, None::<&str>)?;
    let mut results = Vec::new();
    for topic in response.responses {
        for data in topic.partitions {
            results.push((TopicPartition::new(topic.topic.as_str(), data.partition_index), data));
        }
    }
    Ok(results)
}

/// Splits a partition's records into batches, and drops those that a consumer must not see.
pub(super) fn fetched(
    partition: TopicPartition,
    position: i64,
    data: PartitionData,
    check_crcs: bool,
) -> Result<FetchedPartition, ClientError> {
    let code = ErrorCode::from_code(data.error_code);
    ClientError::check(|| format!("Fetch of {partition}"), code, None::<&str>)?;
    let records = match data.records {
        Some(Records::Bytes(records)) => records,
        _ => bytes::Bytes::new(),
    };
    let aborted = data.aborted_transactions.unwrap_or_default();
    let aborted: Vec<_> = aborted.iter().map(|it| (it.producer_id, it.first_offset)).collect();
    let seen = visible(records, position, &aborted, check_crcs).map_err(|error| {
        ClientError::invalid_batch(&partition.topic, partition.partition, &error)
    })?;
    Ok(FetchedPartition {
        partition,
        start_offset: position,
        next_offset: seen.next_offset,
        high_watermark: data.high_watermark,
        last_stable_offset: data.last_stable_offset,
        log_start_offset: data.log_start_offset,
        batches: seen.batches,
    })
}
