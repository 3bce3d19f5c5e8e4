//! Idempotent producers that retry a batch.

use bytes::Bytes;
use ottla_common::types::BrokerEpoch;

use super::*;
use crate::replication::outcome::{AppendRequest, Appended};
use crate::replication::partition::ACKS_ALL;

const OTHER: BrokerId = BrokerId(2);

fn batch(base_sequence: i32) -> Bytes {
    let (producer_id, producer_epoch) = (9, 0);
    let options =
        BatchOptions { producer_id, producer_epoch, base_sequence, ..BatchOptions::default() };
    let mut builder = BatchBuilder::new(options);
    builder.append(1, None, Some(b"v"), &[]).unwrap();
    builder.build().unwrap()
}

fn produce(partition: &Partition, base_sequence: i32) -> Appended {
    let verification = Verification::NotNeeded;
    let request = AppendRequest {
        records: batch(base_sequence),
        acks: ACKS_ALL,
        verification,
        may_reuse_sequence: false,
    };
    partition.append(request).unwrap()
}

fn both_in_sync() -> PartitionImage {
    let both = vec![BROKER, OTHER];
    PartitionImage { replicas: both.clone(), isr: both, ..led_here() }
}

#[test]
fn a_new_leader_recognises_a_retried_batch_that_it_replicated_as_a_follower() {
    let folder = ottla_testing::folder();
    let partition = followed(&folder);
    partition
        .apply(&PartitionImage { leader: Some(OTHER), ..both_in_sync() }, Some(BrokerEpoch(0)))
        .unwrap();
    let fetched = Fetched { records: batch(0), high_watermark: 0, log_start_offset: 0 };
    partition.following(0).unwrap().append_fetched(fetched).unwrap();
    // The old leader died before it acknowledged the batch.
    partition
        .apply(&PartitionImage { leader_epoch: 1, ..both_in_sync() }, Some(BrokerEpoch(0)))
        .unwrap();
    let retried = produce(&partition, 0);
    assert_eq!((retried.base_offset, partition.log().log_end_offset()), (0, 1));
    assert_eq!((produce(&partition, 1).base_offset, partition.log().log_end_offset()), (1, 2));
}

#[tokio::test]
async fn a_retry_after_a_timeout_with_a_paused_follower_is_appended_once() {
    let folder = ottla_testing::folder();
    let partition = followed(&folder);
    partition.apply(&both_in_sync(), Some(BrokerEpoch(0))).unwrap();
    let first = produce(&partition, 0);
    let timed_out =
        partition.committed(first.last_offset + 1, first.leader_epoch, Instant::now()).await;
    assert_eq!(timed_out, Err(ErrorCode::RequestTimedOut));

    let retried = produce(&partition, 0);
    let (end_offset, leader_epoch) = (retried.last_offset + 1, retried.leader_epoch);
    assert_eq!((retried.base_offset, partition.log().log_end_offset()), (0, 1));
    // The retry, too, is acknowledged only when the follower has the batch.
    let timed_out = partition.committed(end_offset, leader_epoch, Instant::now()).await;
    assert_eq!(timed_out, Err(ErrorCode::RequestTimedOut));
    let goes_on = async {
        partition.log().local().flush().unwrap();
        let position = FollowerPosition {
            cleaned_offset: 0,
            round_trip_ms: 0,
            follower: (OTHER, BrokerEpoch(1)),
            current_leader_epoch: 0,
            last_fetched_epoch: 0,
            log_start_offset: 0,
            ends: Ends { log_end_offset: 1, flushed_offset: 1 },
            now_ms: 0,
        };
        partition.follower_fetched(position).unwrap();
    };
    let committed = partition.committed(end_offset, leader_epoch, soon());
    let (committed, ()) = tokio::join!(committed, goes_on);
    assert_eq!((committed, partition.log().log_end_offset()), (Ok(()), 1));
}

#[test]
fn a_follower_that_cannot_append_still_deletes_what_its_leader_has_deleted() {
    let folder = ottla_testing::folder();
    let partition = followed(&folder);
    partition
        .apply(&PartitionImage { leader: Some(OTHER), ..both_in_sync() }, Some(BrokerEpoch(0)))
        .unwrap();
    let fetched =
        |records, offset| Fetched { records, high_watermark: offset, log_start_offset: offset };
    partition.following(0).unwrap().append_fetched(fetched(batch(0), 0)).unwrap();
    let mut refused = batch(1).to_vec();
    refused[7] = 1;
    *refused.last_mut().unwrap() ^= 1;
    assert!(partition.following(0).unwrap().append_fetched(fetched(refused.into(), 1)).is_err());
    assert_eq!((partition.log().log_start_offset(), partition.log().log_end_offset()), (1, 1));
}
