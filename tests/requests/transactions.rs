//! Transactions, request by request, as older clients send them and as those from
//! `transaction.version` 2 on do.

use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::add_partitions_to_txn::request::AddPartitionsToTxnTopic;
use ottla_protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
};
use ottla_protocol::messages::describe_producers::DescribeProducersRequest;
use ottla_protocol::messages::describe_producers::request::TopicRequest;
use ottla_protocol::messages::describe_transactions::{
    DescribeTransactionsRequest, DescribeTransactionsResponse,
};
use ottla_protocol::messages::end_txn::{EndTxnRequest, EndTxnResponse};
use ottla_protocol::messages::fetch::response::PartitionData;
use ottla_protocol::messages::find_coordinator::FindCoordinatorRequest;
use ottla_protocol::messages::init_producer_id::InitProducerIdRequest;
use ottla_protocol::messages::list_transactions::ListTransactionsRequest;
use ottla_protocol::messages::produce::{ProduceRequest, ProduceResponse};
use ottla_protocol::messages::txn_offset_commit::request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use ottla_protocol::messages::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};
use ottla_protocol::messages::write_txn_markers::WriteTxnMarkersRequest;
use ottla_protocol::messages::write_txn_markers::request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use ottla_protocol::records::BatchOptions;
use ottla_protocol::request::ApiRequest;
use ottla_tests::node::Node;
use ottla_tests::raw::RawClient;

use crate::helpers::{batch, create, fetch, only_partition, produce};

const TIMEOUT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(10);

/// Repeats a request while the coordinator is not ready or the last transaction is ending.
async fn ask<R: ApiRequest>(
    client: &mut RawClient,
    version: i16,
    request: &R,
    code: impl Fn(&R::Response) -> i16,
) -> R::Response {
    let asking = async {
        loop {
            let response = client.call(version, request).await.unwrap();
            match ErrorCode::from_code(code(&response)) {
                ErrorCode::CoordinatorLoadInProgress
                | ErrorCode::CoordinatorNotAvailable
                | ErrorCode::NotCoordinator
                | ErrorCode::ConcurrentTransactions => tokio::time::sleep(PAUSE).await,
                _ => return response,
            }
        }
    };
    tokio::time::timeout(TIMEOUT, asking).await.unwrap()
}

/// A producer with the transactional ID `x`.
struct TransactionalProducer {
    client: RawClient,
    id: i64,
    epoch: i16,
}

impl TransactionalProducer {
    async fn start(node: &Node) -> Self {
        let mut client = node.client().await.unwrap();
        let find = FindCoordinatorRequest {
            key_type: 1,
            coordinator_keys: vec!["x".into()],
            ..FindCoordinatorRequest::default()
        };
        ask(&mut client, 4, &find, |response| response.coordinators[0].error_code).await;
        let init = InitProducerIdRequest {
            transactional_id: Some("x".into()),
            transaction_timeout_ms: 60_000,
            ..InitProducerIdRequest::default()
        };
        let given = ask(&mut client, 5, &init, |response| response.error_code).await;
        assert_eq!(given.error_code, 0);
        Self { client, id: given.producer_id, epoch: given.producer_epoch }
    }

    /// Adds partition 0 of a topic to the transaction, as older clients do.
    async fn add_partition(&mut self, topic: &str) -> ErrorCode {
        let topic = AddPartitionsToTxnTopic {
            name: topic.into(),
            partitions: vec![0],
            ..AddPartitionsToTxnTopic::default()
        };
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: "x".into(),
            v3_and_below_producer_id: self.id,
            v3_and_below_producer_epoch: self.epoch,
            v3_and_below_topics: vec![topic],
            ..AddPartitionsToTxnRequest::default()
        };
        let code = |response: &AddPartitionsToTxnResponse| {
            let topic = &response.results_by_topic_v3_and_below[0];
            topic.results_by_partition[0].partition_error_code
        };
        ErrorCode::from_code(code(&ask(&mut self.client, 3, &request, code).await))
    }

    fn records(&self, value: &str, base_sequence: i32) -> Bytes {
        let options = BatchOptions {
            transactional: true,
            producer_id: self.id,
            producer_epoch: self.epoch,
            base_sequence,
            ..BatchOptions::default()
        };
        batch(&[value], options)
    }

    async fn produce(&mut self, version: i16, value: &str, base_sequence: i32) -> ErrorCode {
        let records = self.records(value, base_sequence);
        let request = ProduceRequest {
            transactional_id: Some("x".into()),
            ..produce(-1, vec![("t", 0, records)])
        };
        let code = |response: &ProduceResponse| only_partition(response).error_code;
        ErrorCode::from_code(code(&ask(&mut self.client, version, &request, code).await))
    }

    async fn end(&mut self, version: i16, committed: bool) -> EndTxnResponse {
        let request = EndTxnRequest {
            transactional_id: "x".into(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            committed,
            ..EndTxnRequest::default()
        };
        ask(&mut self.client, version, &request, |response| response.error_code).await
    }

    /// Reads committed records of `t` from an offset on. A response ends with a segment, and the
    /// timestamps of these records are so old that the first marker begins another one.
    async fn read_committed(&mut self, offset: i64) -> PartitionData {
        let mut request = fetch(&[("t", 0, offset)]);
        (request.isolation_level, request.max_wait_ms, request.min_bytes) = (1, 0, 0);
        let mut response = self.client.call(12, &request).await.unwrap();
        response.responses.remove(0).partitions.remove(0)
    }

    /// Waits until the last stable offset is `offset`.
    async fn stable_until(&mut self, offset: i64) -> PartitionData {
        let reading = async {
            loop {
                let data = self.read_committed(0).await;
                if data.last_stable_offset == offset {
                    return data;
                }
                tokio::time::sleep(PAUSE).await;
            }
        };
        tokio::time::timeout(TIMEOUT, reading).await.unwrap()
    }
}

/// The producer and the first offset of each aborted transaction.
fn aborted(data: &PartitionData) -> Vec<(i64, i64)> {
    let listed = data.aborted_transactions.iter().flatten();
    listed.map(|found| (found.producer_id, found.first_offset)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn older_clients_add_partitions_themselves() {
    let node = Node::start(&[]).await.unwrap();
    create(&mut node.client().await.unwrap(), "t", 1).await;
    let mut producer = TransactionalProducer::start(&node).await;
    let unknown = producer.produce(11, "a", 0).await;
    assert_eq!(unknown, ErrorCode::TransactionAbortable, "the partition was not added");

    assert_eq!(producer.add_partition("t").await, ErrorCode::None);
    assert_eq!(producer.produce(11, "a", 0).await, ErrorCode::None);
    let open = producer.read_committed(0).await;
    assert_eq!((open.high_watermark, open.last_stable_offset), (1, 0));
    assert_eq!(producer.end(4, true).await.error_code, 0);
    assert_eq!(producer.end(4, true).await.error_code, 0, "a repeated request succeeds");
    assert!(aborted(&producer.stable_until(2).await).is_empty());

    assert_eq!(producer.add_partition("t").await, ErrorCode::None);
    assert_eq!(producer.produce(11, "b", 1).await, ErrorCode::None);
    assert_eq!(producer.end(4, false).await.error_code, 0);
    let id = producer.id;
    producer.stable_until(4).await;
    assert_eq!(aborted(&producer.read_committed(2).await), [(id, 2)]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn numbers_of_an_ended_transaction_are_refused_until_the_client_sends_them_again() {
    let node = Node::start(&[]).await.unwrap();
    create(&mut node.client().await.unwrap(), "t", 1).await;
    let mut producer = TransactionalProducer::start(&node).await;
    assert_eq!(producer.add_partition("t").await, ErrorCode::None);
    assert_eq!(producer.produce(11, "aborted", 0).await, ErrorCode::None);
    assert_eq!(producer.end(4, false).await.error_code, 0);

    // librdkafka has several batches in flight, and waits for one that gets another error.
    assert_eq!(producer.add_partition("t").await, ErrorCode::None);
    for sequence in 0..3 {
        assert_eq!(producer.produce(11, "refused", sequence).await, ErrorCode::UnknownProducerId);
    }
    assert_eq!(producer.end(4, false).await.error_code, 0);

    // KafkaJS keeps its epoch, and takes the numbers back. Its connection may have been closed.
    producer.client = node.client().await.unwrap();
    assert_eq!(producer.add_partition("t").await, ErrorCode::None);
    let earlier = std::mem::replace(&mut producer.client, node.client().await.unwrap());
    assert_eq!(producer.produce(11, "refused", 0).await, ErrorCode::UnknownProducerId, "a copy");
    producer.client = earlier;
    assert_eq!(producer.produce(11, "late", 0).await, ErrorCode::UnknownProducerId);
    producer.client = node.client().await.unwrap();
    assert_eq!(producer.produce(11, "stored", 0).await, ErrorCode::None);
    assert_eq!(producer.produce(11, "stored", 0).await, ErrorCode::None, "a retry");

    // It also takes back those of a partition that has stored its part of a failed request.
    let parts = vec![("t", 0, producer.records("stored", 1)), ("t", 0, bytes::Bytes::new())];
    let request = ProduceRequest { transactional_id: Some("x".into()), ..produce(-1, parts) };
    producer.client.call(11, &request).await.unwrap();
    assert_eq!(producer.end(4, false).await.error_code, 0);
    assert_eq!(producer.add_partition("t").await, ErrorCode::None);
    assert_eq!(producer.produce(11, "stored", 1).await, ErrorCode::None);
    assert_eq!(producer.end(4, true).await.error_code, 0);
    // Four records and four markers.
    producer.stable_until(8).await;
    assert_eq!(producer.add_partition("t").await, ErrorCode::None);
    assert_eq!(producer.produce(11, "stored", 1).await, ErrorCode::UnknownProducerId, "a copy");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn newer_clients_have_an_epoch_for_each_transaction() {
    let node = Node::start(&[]).await.unwrap();
    create(&mut node.client().await.unwrap(), "t", 1).await;
    let mut producer = TransactionalProducer::start(&node).await;
    assert_eq!(producer.produce(12, "a", 0).await, ErrorCode::None);
    let ended = producer.end(5, true).await;
    assert_eq!((ended.error_code, ended.producer_id), (0, producer.id));
    assert_eq!(ended.producer_epoch, producer.epoch + 1);
    producer.stable_until(2).await;
    let late = producer.produce(12, "late", 1).await;
    assert_eq!(late, ErrorCode::InvalidProducerEpoch, "it belongs to the last transaction");

    producer.epoch = ended.producer_epoch;
    assert_eq!(producer.produce(12, "b", 0).await, ErrorCode::None);
    assert_eq!(producer.end(5, false).await.error_code, 0);
    let id = producer.id;
    producer.stable_until(4).await;
    assert_eq!(aborted(&producer.read_committed(2).await), [(id, 2)]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_producer_fences_the_last_one_and_tools_see_both_states() {
    let node = Node::start(&[]).await.unwrap();
    create(&mut node.client().await.unwrap(), "t", 1).await;
    let mut first = TransactionalProducer::start(&node).await;
    assert_eq!(first.produce(12, "a", 0).await, ErrorCode::None);
    let topic =
        TopicRequest { name: "t".into(), partition_indexes: vec![0], ..TopicRequest::default() };
    let request =
        DescribeProducersRequest { topics: vec![topic], ..DescribeProducersRequest::default() };
    let producers = first.client.call(0, &request).await.unwrap();
    let open = &producers.topics[0].partitions[0].active_producers[0];
    assert_eq!((open.producer_id, open.current_txn_start_offset), (first.id, 0));
    assert_eq!(described(&mut first.client, "x").await, (0, "Ongoing".to_owned(), 1));

    let mut second = TransactionalProducer::start(&node).await;
    assert_eq!(second.id, first.id);
    assert!(second.epoch > first.epoch);
    assert_eq!(first.end(5, true).await.error_code, ErrorCode::ProducerFenced.code());
    assert_eq!(first.end(1, true).await.error_code, ErrorCode::InvalidProducerEpoch.code());
    assert_eq!(aborted(&second.stable_until(2).await), [(first.id, 0)]);
    assert_eq!(described(&mut second.client, "x").await, (0, "Empty".to_owned(), 0));
    let unknown = ErrorCode::TransactionalIdNotFound.code();
    assert_eq!(described(&mut second.client, "y").await.0, unknown);
    let list = ListTransactionsRequest {
        state_filters: vec!["Empty".into(), "Asleep".into()],
        transactional_id_pattern: Some("[xyz]".into()),
        ..ListTransactionsRequest::default()
    };
    let listed = ask(&mut second.client, 2, &list, |response| response.error_code).await;
    assert_eq!(listed.unknown_state_filters, ["Asleep"]);
    let ids: Vec<&str> =
        listed.transaction_states.iter().map(|found| found.transactional_id.as_str()).collect();
    assert_eq!(ids, ["x"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_without_a_transactional_id_or_a_producer_are_refused() {
    let node = Node::start(&[]).await.unwrap();
    create(&mut node.client().await.unwrap(), "t", 1).await;
    let mut producer = TransactionalProducer::start(&node).await;
    for internal in ["__consumer_offsets", "__transaction_state"] {
        let refused = producer.add_partition(internal).await;
        assert_eq!(refused, ErrorCode::TopicAuthorizationFailed, "{internal}");
    }
    assert_eq!(described(&mut producer.client, "x").await, (0, "Empty".to_owned(), 0));
    let invalid = ErrorCode::InvalidRequest.code();
    assert_eq!(described(&mut producer.client, "").await.0, invalid);

    let find = FindCoordinatorRequest { coordinator_keys: vec!["g".into()], ..Default::default() };
    ask(&mut producer.client, 4, &find, |response| response.coordinators[0].error_code).await;
    let topic = TxnOffsetCommitRequestTopic {
        name: "t".into(),
        partitions: vec![TxnOffsetCommitRequestPartition::default()],
        ..TxnOffsetCommitRequestTopic::default()
    };
    let commit = TxnOffsetCommitRequest {
        group_id: "g".into(),
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        topics: vec![topic],
        ..TxnOffsetCommitRequest::default()
    };
    for version in [4, 5] {
        let code = |response: &TxnOffsetCommitResponse| response.topics[0].partitions[0].error_code;
        let refused = ask(&mut producer.client, version, &commit, code).await;
        assert_eq!(code(&refused), invalid, "version {version}");
    }

    let topic = WritableTxnMarkerTopic {
        name: "t".into(),
        partition_indexes: vec![0],
        ..WritableTxnMarkerTopic::default()
    };
    let marker =
        WritableTxnMarker { producer_id: -1, topics: vec![topic], ..WritableTxnMarker::default() };
    let request = WriteTxnMarkersRequest { markers: vec![marker], ..Default::default() };
    let written = producer.client.call(1, &request).await.unwrap();
    assert_eq!(written.markers[0].topics[0].partitions[0].error_code, invalid);
    assert_eq!(producer.read_committed(0).await.high_watermark, 0);
    node.stop().await;
}

/// The error code, the state and the number of topics of a transactional ID.
async fn described(client: &mut RawClient, id: &str) -> (i16, String, usize) {
    let request = DescribeTransactionsRequest {
        transactional_ids: vec![id.into()],
        ..DescribeTransactionsRequest::default()
    };
    let code = |response: &DescribeTransactionsResponse| response.transaction_states[0].error_code;
    let response = ask(client, 0, &request, code).await;
    let state = &response.transaction_states[0];
    (state.error_code, state.transaction_state.to_string(), state.topics.len())
}

#[tokio::test(flavor = "multi_thread")]
async fn only_new_transactional_ids_count_towards_the_allowance_of_producer_ids() {
    let node = Node::start(&[("producer.ids.per.hour.max", "2")]).await.unwrap();
    let mut client = TransactionalProducer::start(&node).await.client;
    for (id, transaction_timeout_ms, expected) in [
        ("y", i32::MAX, ErrorCode::InvalidTransactionTimeout),
        ("y", 60_000, ErrorCode::None),
        ("z", 60_000, ErrorCode::ThrottlingQuotaExceeded),
        ("x", 60_000, ErrorCode::None),
    ] {
        let init = InitProducerIdRequest {
            transactional_id: Some(id.into()),
            transaction_timeout_ms,
            ..InitProducerIdRequest::default()
        };
        let response = ask(&mut client, 5, &init, |response| response.error_code).await;
        assert_eq!(ErrorCode::from_code(response.error_code), expected, "{id}");
    }
    node.stop().await;
}
