//! WriteTxnMarkers (key 27), versions 1 and 2.
//!
//! Behaviour:
//! - Ends transactions in partitions that this broker leads: appends a commit or abort marker to
//!   each when the request is dispatched. The reply waits until all markers are committed.
//! - Transaction coordinators send this. So does `kafka-transactions abort`, for a transaction that
//!   no coordinator knows.
//! - Refuses the marker of an older producer epoch (INVALID_PRODUCER_EPOCH) or of an older
//!   coordinator (TRANSACTION_COORDINATOR_FENCED). A coordinator gives up on these two errors, and
//!   retries a marker that failed for another reason.
//! - A marker for `__consumer_offsets` also ends the transaction in the group coordinator.
//! - Tagged fields of Ottla tie a marker to a topic ID and to an open transaction: [`MarkerGuard`].
//!
//! Version notes: 1 flexible; 2 `transaction.version` of the transaction (KIP-1228).

use std::iter::repeat;
use std::sync::Arc;

use ottla_common::types::TopicPartition;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::write_txn_markers::request::WritableTxnMarker;
use ottla_protocol::messages::write_txn_markers::response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use ottla_protocol::messages::write_txn_markers::{
    WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};

use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use super::shared::dedup::keep_first_partitions;
use crate::network::{Close, Reply};
use crate::replication::partition::TransactionMarker;
use crate::transactions::marker_sender::{MarkerGuard, UncommittedMarker, append_markers};

pub(crate) fn handle(
    context: Context,
    mut request: WriteTxnMarkersRequest,
) -> Result<Reply, Close> {
    for marker in &mut request.markers {
        keep_first_partitions(&mut marker.topics, |topic| {
            (topic.name.clone(), &mut topic.partition_indexes)
        });
    }
    // Either right is enough, so a denial of the first is not audited.
    let may_write = context.is_authorized_unaudited(Operation::Alter, Resource::Cluster)
        || context.is_authorized(Operation::ClusterAction, Resource::Cluster);
    if !may_write {
        let refused = |marker| result(marker, repeat(ErrorCode::ClusterAuthorizationFailed));
        return context.reply(respond(request.markers.iter().map(refused).collect()));
    }
    let appended: Vec<_> = request.markers.iter().map(|marker| append(&context, marker)).collect();
    let answer = context.answer();
    Ok(Reply::Later(Box::pin(async move {
        let mut results = Vec::with_capacity(appended.len());
        for (marker, appended) in request.markers.iter().zip(appended) {
            results.push(result(marker, appended.committed().await));
        }
        answer.encode(respond(results))
    })))
}

fn append(context: &Context, marker: &WritableTxnMarker) -> UncommittedMarker {
    let mut partitions = Vec::new();
    for topic in &marker.topics {
        let name = Arc::<str>::from(&topic.name);
        let named = topic.partition_indexes.iter();
        let guard = MarkerGuard::of_request(marker, topic);
        partitions.extend(named.map(|index| (TopicPartition::new(name.clone(), *index), guard)));
    }
    let marker = TransactionMarker {
        producer_id: marker.producer_id,
        producer_epoch: marker.producer_epoch,
        is_committed: marker.transaction_result,
        coordinator_epoch: marker.coordinator_epoch,
        transaction_version: i16::from(marker.transaction_version),
    };
    append_markers(&context.parts.transaction_markers, marker, &partitions)
}

/// `codes` are in the order of the marker's partitions.
fn result(
    marker: &WritableTxnMarker,
    codes: impl IntoIterator<Item = ErrorCode>,
) -> WritableTxnMarkerResult {
    let mut codes = codes.into_iter();
    let topics = marker.topics.iter().map(|topic| WritableTxnMarkerTopicResult {
        name: topic.name.clone(),
        partitions: topic
            .partition_indexes
            .iter()
            .zip(&mut codes)
            .map(|(index, code)| WritableTxnMarkerPartitionResult {
                partition_index: *index,
                error_code: code.code(),
                ..WritableTxnMarkerPartitionResult::default()
            })
            .collect(),
        ..WritableTxnMarkerTopicResult::default()
    });
    WritableTxnMarkerResult {
        producer_id: marker.producer_id,
        topics: topics.collect(),
        ..WritableTxnMarkerResult::default()
    }
}

fn respond(markers: Vec<WritableTxnMarkerResult>) -> WriteTxnMarkersResponse {
    WriteTxnMarkersResponse { markers, ..WriteTxnMarkersResponse::default() }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::messages::write_txn_markers::request::WritableTxnMarkerTopic;

    use super::*;

    #[test]
    fn each_partition_gets_its_own_code() {
        let topic = |name: &str, partition_indexes: &[i32]| WritableTxnMarkerTopic {
            name: name.into(),
            partition_indexes: partition_indexes.to_vec(),
            ..WritableTxnMarkerTopic::default()
        };
        let marker = WritableTxnMarker {
            producer_id: 7,
            topics: vec![topic("b", &[2, 0]), topic("none", &[]), topic("a", &[1])],
            ..WritableTxnMarker::default()
        };
        let codes = [ErrorCode::None, ErrorCode::NotLeaderOrFollower, ErrorCode::NotEnoughReplicas];
        let result = result(&marker, codes);
        assert_eq!(result.producer_id, 7);
        let listed = result.topics.iter().flat_map(|topic| {
            let name = topic.name.as_str();
            topic
                .partitions
                .iter()
                .map(move |found| (name, found.partition_index, found.error_code))
        });
        assert_eq!(listed.collect::<Vec<_>>(), [("b", 2, 0), ("b", 0, 6), ("a", 1, 19)]);
    }
}
