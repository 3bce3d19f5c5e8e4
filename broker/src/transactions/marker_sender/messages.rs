//! Builds WriteTxnMarkers requests from deliveries, and reads the responses. Pure.
//!
//! A **delivery** is one transaction's marker for some of its partitions. The marker sender sends a
//! batch of them to the broker that leads these partitions.
//!
//! Two tagged fields are ours, and other versions skip them: the ID of a topic, and in a marker the
//! leader epoch of [`MarkerGuard::began_before_epoch`].

use std::collections::BTreeMap;

use ottla_common::types::{TopicId, TopicPartition, Uuid};
use ottla_protocol::additions::{LATE_TAG, TOPIC_ID_TAG, array_of, tagged_field};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::write_txn_markers::request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use ottla_protocol::messages::write_txn_markers::response::WritableTxnMarkerResult;
use ottla_protocol::messages::write_txn_markers::{
    WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};

use super::queues::Delivery;

/// The conditions under which a leader writes a marker to a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct MarkerGuard {
    /// Any other topic of the name refuses it.
    pub topic_id: Option<TopicId>,
    /// It is left out unless it ends a transaction that began before this leader epoch.
    pub began_before_epoch: Option<i32>,
}

impl MarkerGuard {
    pub(crate) fn of_delivery(delivery: &Delivery, topic: &str) -> Self {
        Self {
            topic_id: delivery.scope.topic_ids.get(topic).copied(),
            began_before_epoch: delivery.scope.late.map(|late| late.began_before_epoch),
        }
    }

    pub(crate) fn of_request(marker: &WritableTxnMarker, topic: &WritableTxnMarkerTopic) -> Self {
        Self {
            topic_id: array_of(&topic.unknown_tagged_fields, TOPIC_ID_TAG).map(Uuid),
            began_before_epoch: array_of(&marker.unknown_tagged_fields, LATE_TAG)
                .map(i32::from_be_bytes),
        }
    }
}

pub(crate) fn request(batch: &[Delivery]) -> WriteTxnMarkersRequest {
    let markers = batch.iter().map(|delivery| WritableTxnMarker {
        producer_id: delivery.marker.producer_id,
        producer_epoch: delivery.marker.producer_epoch,
        transaction_result: delivery.marker.is_committed,
        topics: topics(delivery),
        coordinator_epoch: delivery.marker.coordinator_epoch,
        transaction_version: i8::try_from(delivery.marker.transaction_version).unwrap_or(i8::MAX),
        unknown_tagged_fields: delivery
            .scope
            .late
            .iter()
            .map(|late| tagged_field(LATE_TAG, &late.began_before_epoch.to_be_bytes()))
            .collect(),
    });
    WriteTxnMarkersRequest { markers: markers.collect(), ..WriteTxnMarkersRequest::default() }
}

fn topics(delivery: &Delivery) -> Vec<WritableTxnMarkerTopic> {
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for partition in &delivery.partitions {
        topics.entry(&partition.topic).or_default().push(partition.partition);
    }
    let topics = topics.into_iter().map(|(name, partition_indexes)| WritableTxnMarkerTopic {
        name: name.into(),
        partition_indexes,
        unknown_tagged_fields: delivery
            .scope
            .topic_ids
            .get(name)
            .iter()
            .map(|id| tagged_field(TOPIC_ID_TAG, &id.0))
            .collect(),
    });
    topics.collect()
}

/// One error code for each partition of each delivery.
pub(crate) fn results(
    batch: &[Delivery],
    response: &WriteTxnMarkersResponse,
) -> Vec<Vec<ErrorCode>> {
    // A producer may have two deliveries in one batch, if some of its partitions came later.
    // If one of them has failed in a partition, both count as failed.
    let mut codes = BTreeMap::new();
    for WritableTxnMarkerResult { producer_id, topics, .. } in &response.markers {
        for topic in topics {
            for partition in &topic.partitions {
                let key = (*producer_id, topic.name.as_str(), partition.partition_index);
                let known = codes.entry(key).or_insert(ErrorCode::None);
                if *known == ErrorCode::None {
                    *known = ErrorCode::from_code(partition.error_code);
                }
            }
        }
    }
    let results = batch.iter().map(|delivery| {
        let code = |partition: &TopicPartition| {
            let key = (delivery.marker.producer_id, &*partition.topic, partition.partition);
            codes.get(&key).copied().unwrap_or(ErrorCode::UnknownServerError)
        };
        delivery.partitions.iter().map(code).collect()
    });
    results.collect()
}

/// The same error for each partition of each delivery.
pub(crate) fn failures(batch: &[Delivery], code: ErrorCode) -> Vec<Vec<ErrorCode>> {
    batch.iter().map(|delivery| vec![code; delivery.partitions.len()]).collect()
}

#[cfg(test)]
mod tests {
    use ottla_protocol::messages::write_txn_markers::response::{
        WritableTxnMarkerPartitionResult, WritableTxnMarkerTopicResult,
    };

    use super::*;
    use crate::replication::partition::TransactionMarker;
    use crate::transactions::MarkerJobId;

    fn delivery(producer_id: i64, partitions: &[(&str, i32)]) -> Delivery {
        let partitions =
            partitions.iter().map(|(topic, index)| TopicPartition::new(*topic, *index));
        Delivery {
            state_partition: 7,
            job_id: MarkerJobId { coordinator_epoch: 5, prepared_offset: 40 },
            transactional_id: "payments".into(),
            marker: TransactionMarker {
                producer_id,
                producer_epoch: 3,
                is_committed: true,
                coordinator_epoch: 5,
                transaction_version: 2,
            },
            partitions: partitions.collect(),
            scope: std::sync::Arc::default(),
            is_written: false,
            attempts: 0,
        }
    }

    fn result(producer_id: i64, topics: &[(&str, &[(i32, i16)])]) -> WritableTxnMarkerResult {
        let partition = |(partition_index, error_code): &(i32, i16)| {
            let (partition_index, error_code) = (*partition_index, *error_code);
            let rest = WritableTxnMarkerPartitionResult::default();
            WritableTxnMarkerPartitionResult { partition_index, error_code, ..rest }
        };
        let topics = topics.iter().map(|(name, codes)| WritableTxnMarkerTopicResult {
            name: (*name).into(),
            partitions: codes.iter().map(partition).collect(),
            ..WritableTxnMarkerTopicResult::default()
        });
        let topics = topics.collect();
        WritableTxnMarkerResult { producer_id, topics, ..WritableTxnMarkerResult::default() }
    }

    #[test]
    fn a_request_has_one_marker_for_each_delivery() {
        let request = request(&[delivery(1, &[("b", 2), ("a", 0), ("b", 1)]), delivery(2, &[])]);
        let [first, second] = request.markers.as_slice() else { panic!("{request:?}") };
        assert_eq!(
            (first.producer_id, first.producer_epoch, first.transaction_result),
            (1, 3, true)
        );
        assert_eq!((first.coordinator_epoch, first.transaction_version), (5, 2));
        let topics = first.topics.iter().map(|t| (t.name.as_str(), t.partition_indexes.clone()));
        assert_eq!(topics.collect::<Vec<_>>(), [("a", vec![0]), ("b", vec![2, 1])]);
        assert_eq!((second.producer_id, second.topics.len()), (2, 0));
    }

    #[test]
    fn each_partition_gets_its_own_result_in_any_order_of_the_response() {
        let batch = [delivery(1, &[("b", 2), ("a", 0)]), delivery(2, &[("a", 0)])];
        let markers =
            vec![result(2, &[("a", &[(0, 47)])]), result(1, &[("a", &[(0, 6)]), ("b", &[(2, 0)])])];
        let response = WriteTxnMarkersResponse { markers, ..WriteTxnMarkersResponse::default() };
        let (none, moved) = (ErrorCode::None, ErrorCode::NotLeaderOrFollower);
        let expected = [vec![none, moved], vec![ErrorCode::InvalidProducerEpoch]];
        assert_eq!(results(&batch, &response), expected);
    }

    #[test]
    fn a_partition_without_a_result_has_failed() {
        let batch = [delivery(1, &[("a", 0), ("a", 1)])];
        let markers = vec![result(1, &[("a", &[(1, 0)])])];
        let response = WriteTxnMarkersResponse { markers, ..WriteTxnMarkersResponse::default() };
        let expected = [vec![ErrorCode::UnknownServerError, ErrorCode::None]];
        assert_eq!(results(&batch, &response), expected);
        let lost = failures(&batch, ErrorCode::NetworkException);
        assert_eq!(lost, [vec![ErrorCode::NetworkException; 2]]);
    }
}
