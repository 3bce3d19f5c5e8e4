//! The messages to a coordinator, when it is asked again, and the errors for clients.

use ottla_protocol::messages::add_partitions_to_txn::response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};

use super::*;

fn partitions(named: &[(&str, i32)]) -> Vec<TopicPartition> {
    named.iter().map(|(topic, partition)| TopicPartition::new(*topic, *partition)).collect()
}

fn request(partitions: &[TopicPartition], adds: bool) -> VerificationRequest<'_> {
    let producer = Producer { id: 1000, epoch: 3 };
    VerificationRequest { transactional_id: "payments", producer, partitions, adds }
}

fn response(id: &str, topics: &[(&str, &[(i32, i16)])]) -> AddPartitionsToTxnResponse {
    let result = |(partition_index, code): &(i32, i16)| AddPartitionsToTxnPartitionResult {
        partition_index: *partition_index,
        partition_error_code: *code,
        ..AddPartitionsToTxnPartitionResult::default()
    };
    let topics = topics.iter().map(|(name, results)| AddPartitionsToTxnTopicResult {
        name: (*name).into(),
        results_by_partition: results.iter().map(result).collect(),
        ..AddPartitionsToTxnTopicResult::default()
    });
    let transaction = AddPartitionsToTxnResult {
        transactional_id: id.into(),
        topic_results: topics.collect(),
        ..AddPartitionsToTxnResult::default()
    };
    AddPartitionsToTxnResponse {
        results_by_transaction: vec![transaction],
        ..AddPartitionsToTxnResponse::default()
    }
}

#[test]
fn a_question_only_asks_or_also_adds() {
    let partitions = partitions(&[("b", 2), ("a", 0), ("b", 1)]);
    for adds in [false, true] {
        let message = message(&request(&partitions, adds));
        let [transaction] = message.transactions.as_slice() else { panic!("{message:?}") };
        assert_eq!(transaction.verify_only, !adds);
        assert_eq!(transaction.transactional_id, "payments");
        assert_eq!((transaction.producer_id, transaction.producer_epoch), (1000, 3));
        let topics = transaction.topics.iter().map(|t| (t.name.as_str(), t.partitions.clone()));
        assert_eq!(topics.collect::<Vec<_>>(), [("b", vec![2, 1]), ("a", vec![0])]);
    }
}

#[test]
fn each_partition_gets_its_own_result() {
    let partitions = partitions(&[("b", 2), ("a", 0), ("b", 1)]);
    let response = response("payments", &[("a", &[(0, 120)]), ("b", &[(1, 0)])]);
    let expected =
        [ErrorCode::UnknownServerError, ErrorCode::TransactionAbortable, ErrorCode::None];
    assert_eq!(results(&request(&partitions, false), &response), Ok(expected.to_vec()));
}

#[test]
fn an_error_of_the_whole_response_is_that_of_all_partitions() {
    let partitions = partitions(&[("a", 0)]);
    let request = request(&partitions, true);
    let answered = response("payments", &[("a", &[(0, 0)])]);
    let refused = AddPartitionsToTxnResponse { error_code: 31, ..answered };
    assert_eq!(results(&request, &refused), Err(ErrorCode::ClusterAuthorizationFailed));
    let other = response("orders", &[("a", &[(0, 0)])]);
    assert_eq!(results(&request, &other), Err(ErrorCode::UnknownServerError));
}

#[test]
fn only_an_early_start_of_the_next_transaction_is_asked_again() {
    let (interval, time_max) = (Duration::from_millis(20), Duration::from_millis(100));
    let retries = Retries { interval, time_max };
    let early = [ErrorCode::ConcurrentTransactions];
    for (elapsed_ms, delay_ms) in [(0, 1), (4, 1), (40, 10), (80, 20), (99, 20)] {
        let delay = retries.delay(true, &early, Duration::from_millis(elapsed_ms));
        assert_eq!(delay, Some(Duration::from_millis(delay_ms)), "after {elapsed_ms} ms");
    }
    assert_eq!(retries.delay(true, &early, time_max), None);
    assert_eq!(retries.delay(false, &early, Duration::ZERO), None, "nothing was to be added");
    for code in [ErrorCode::None, ErrorCode::NotCoordinator, ErrorCode::ProducerFenced] {
        assert_eq!(retries.delay(true, &[code], Duration::ZERO), None, "{code}");
    }
}

/// Checks rows of the coordinator's error, the version of the client's request and its error.
fn check(translate: fn(ErrorCode, i16) -> ErrorCode, rows: &[(i16, i16, i16)]) {
    for (code, version, expected) in rows {
        let translated = translate(ErrorCode::from_code(*code), *version);
        assert_eq!(translated.code(), *expected, "error {code} in version {version}");
    }
}

#[test]
fn producers_repeat_a_request_that_the_coordinator_could_not_answer() {
    check(produce_error, &[(13, 9, 19), (14, 9, 19), (15, 9, 19), (16, 9, 19), (55, 12, 19)]);
    check(produce_error, &[(13, 12, 19), (14, 12, 19), (15, 12, 19), (16, 12, 19)]);
}

#[test]
fn newer_producers_learn_that_the_last_transaction_still_ends() {
    check(produce_error, &[(51, 11, 19), (51, 12, 51), (51, 13, 51)]);
}

#[test]
fn older_clients_do_not_know_transaction_abortable() {
    check(produce_error, &[(120, 10, 48), (120, 11, 120), (120, 12, 120)]);
    check(offset_commit_error, &[(120, 3, 48), (120, 4, 120), (120, 5, 120)]);
}

#[test]
fn a_fenced_producer_gets_the_error_of_a_partition() {
    check(produce_error, &[(90, 9, 47), (90, 12, 47)]);
    check(offset_commit_error, &[(90, 3, 47), (90, 5, 47)]);
}

#[test]
fn offset_commits_get_the_errors_of_a_coordinator() {
    check(offset_commit_error, &[(13, 3, 14), (13, 5, 14)]);
    check(offset_commit_error, &[(14, 5, 14), (15, 5, 15), (16, 5, 16), (51, 3, 51), (51, 5, 51)]);
}

#[test]
fn all_other_results_stay() {
    for code in [0, 3, 29, 47, 48, 49, 53] {
        check(produce_error, &[(code, 9, code), (code, 13, code)]);
        check(offset_commit_error, &[(code, 3, code), (code, 6, code)]);
    }
}
