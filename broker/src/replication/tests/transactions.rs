//! First writes and markers of transactions in one partition.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_common::types::{BrokerEpoch, BrokerId};
use ottla_common::verification::Verification;
use ottla_metadata::image::PartitionImage;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::record_batch::BatchHeader;
use ottla_protocol::records::{BatchBuilder, BatchOptions};
use tokio::time::Instant;

use super::{followed, led_for_two};
use crate::replication::outcome::{Isolation, ReadRequest, Reader};
use crate::replication::partition::{
    ACKS_ALL, AppendRequest, Appended, FirstWrite, Partition, TransactionMarker,
};

const READ_COMMITTED: ReadRequest =
    ReadRequest::new(Reader::Consumer(Isolation::ReadCommitted), 0, 10_000);

/// The only replica leads.
fn lead(partition: &Arc<Partition>, leader_epoch: i32) {
    let only = vec![BrokerId(1)];
    let state = PartitionImage { replicas: only.clone(), isr: only, leader_epoch, ..led_for_two() };
    partition.apply(&state, Some(BrokerEpoch(0))).unwrap();
}

/// One record of producer 7 in epoch 0.
fn batch(base_sequence: i32) -> Bytes {
    let options = BatchOptions {
        producer_id: 7,
        producer_epoch: 0,
        base_sequence,
        transactional: true,
        ..BatchOptions::default()
    };
    let mut builder = BatchBuilder::new(options);
    builder.append(1, None, Some(b"v"), &[]).unwrap();
    builder.build().unwrap()
}

fn ask(partition: &Partition, records: &Bytes) -> Result<FirstWrite, ErrorCode> {
    let header = BatchHeader::parse(records).unwrap();
    partition.first_write(&header, true).map_err(|refused| refused.code)
}

fn append(
    partition: &Partition,
    records: Bytes,
    guard: Option<FirstWrite>,
) -> Result<Appended, ErrorCode> {
    let guard = match guard {
        Some(FirstWrite::Verify(guard)) => Some(guard),
        Some(FirstWrite::Open) | None => None,
    };
    let verification = Verification::Needed(guard);
    let request =
        AppendRequest { records, acks: ACKS_ALL, verification, may_reuse_sequence: false };
    partition.append(request).map_err(|refused| refused.code)
}

#[test]
fn a_leader_verifies_again_if_another_may_have_led_meanwhile() {
    let folder = ottla_testing::folder();
    let partition = followed(&folder);
    assert_eq!(ask(&partition, &batch(0)), Err(ErrorCode::NotLeaderOrFollower));
    lead(&partition, 0);
    assert_eq!(append(&partition, batch(0), None), Err(ErrorCode::InvalidTxnState));
    let answer = ask(&partition, &batch(0)).unwrap();
    lead(&partition, 2);
    assert_eq!(append(&partition, batch(0), Some(answer)), Err(ErrorCode::InvalidTxnState));
    let answer = ask(&partition, &batch(0)).unwrap();
    // The end of a reassignment raises the epoch of a leader that stays.
    lead(&partition, 3);
    append(&partition, batch(0), Some(answer)).unwrap();
    assert_eq!(ask(&partition, &batch(1)), Ok(FirstWrite::Open));
    assert_eq!(partition.first_write_of(7, 0, true), Ok(FirstWrite::Open));
    append(&partition, batch(1), None).unwrap();
    let figures = |now_ms| partition.log().local().producer_figures(now_ms, 1000);
    assert_eq!((figures(0).open_transactions, figures(0).producers), (1, 1));
    assert!(figures(1002).has_late_transaction && !figures(1001).has_late_transaction);
}

#[tokio::test]
async fn readers_of_committed_data_wait_for_the_marker_and_learn_what_was_aborted() {
    let folder = ottla_testing::folder();
    let partition = followed(&folder);
    lead(&partition, 3);
    let committed = async |appended: Appended| {
        let (end_offset, deadline) =
            (appended.last_offset + 1, Instant::now() + Duration::from_secs(60));
        partition.committed(end_offset, appended.leader_epoch, deadline).await.unwrap();
    };
    let answer = ask(&partition, &batch(0)).unwrap();
    committed(append(&partition, batch(0), Some(answer)).unwrap()).await;
    let read = partition.read_blocking(READ_COMMITTED).unwrap();
    assert_eq!((read.high_watermark, read.last_stable_offset), (1, 0));
    assert_eq!(read.aborted, Some(Vec::new()));

    let abort = TransactionMarker {
        producer_id: 7,
        producer_epoch: 1,
        is_committed: false,
        coordinator_epoch: 5,
        transaction_version: 2,
    };
    let refused = partition.append_marker(abort, Some(2)).unwrap_err();
    assert_eq!(refused.code, ErrorCode::NotLeaderOrFollower);
    let outdated = TransactionMarker { producer_epoch: 0, ..abort };
    let refused = partition.append_marker(outdated, None).unwrap_err();
    assert_eq!(refused.code, ErrorCode::InvalidProducerEpoch);
    committed(partition.append_marker(abort, Some(3)).unwrap()).await;
    let read = partition.read_blocking(READ_COMMITTED).unwrap();
    assert_eq!((read.high_watermark, read.last_stable_offset), (2, 2));
    assert_eq!(read.aborted, Some(vec![(7, 0)]));

    let deposed = TransactionMarker { coordinator_epoch: 4, ..abort };
    let refused = partition.append_marker(deposed, None).unwrap_err();
    assert_eq!(refused.code, ErrorCode::TransactionCoordinatorFenced);
}
