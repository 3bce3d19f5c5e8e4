//! A leader with distant followers defers its flushes, and none of them gets lost.

use ottla_metadata::limits::DEFERRED_SIZE_MAX;
use ottla_testing::until;

use super::*;
use crate::replication::partition::{ACKS_ALL, AppendRequest};
use crate::replication::rules::leadership::{IsrRound, Outcome};
use crate::replication::waiting::FetchWaiter;

/// Far beyond the flush time of any disk.
const DISTANT_MS: u64 = 10_000_000;

fn write(partition: &Partition, value_bytes: usize) {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(1, None, Some(&vec![0; value_bytes]), &[]).unwrap();
    let (records, verification) = (builder.build().unwrap(), Verification::NotNeeded);
    let request =
        AppendRequest { records, acks: ACKS_ALL, verification, may_reuse_sequence: false };
    partition.append(request).unwrap();
}

fn report(partition: &Partition, offset: i64) {
    let position = FollowerPosition {
        follower: (BrokerId(2), BrokerEpoch(1)),
        current_leader_epoch: 0,
        last_fetched_epoch: 0,
        log_start_offset: 0,
        ends: Ends { log_end_offset: offset, flushed_offset: offset },
        cleaned_offset: 0,
        round_trip_ms: DISTANT_MS,
        now_ms: 0,
    };
    partition.follower_fetched(position).unwrap();
}

fn flushed(partition: &Partition) -> i64 {
    partition.log().ends().flushed_offset
}

/// A leader with two records on disk, one of them committed, and a third whose flush is deferred.
fn deferring(folder: &tempfile::TempDir) -> Arc<Partition> {
    let config = LogManagerConfig::new(vec![folder.path().to_owned()], BROKER);
    let logs =
        LogManager::open(LogManagerConfig { flush_threads_per_dir: 1, ..config }, 0).unwrap();
    let partition = partition_in(logs.clone(), Arc::new(|_| true));
    partition.apply(&led_for_two(), Some(BrokerEpoch(0))).unwrap();
    partition.configure(PartitionSettings { min_insync: 2, ..settings(Durability::Disk) });
    let (name, id) = (TopicPartition::new("other", 0), TopicId::random().unwrap());
    let other = logs.get_or_create(&name, id, Arc::default(), 0).unwrap();
    // The one thread flushes in order. Twice, since a log that it is flushing may queue again.
    let flush_requested = || {
        for _ in 0..2 {
            append_one(&other);
            logs.flusher().request(&other);
            until(|| other.offsets().flushed == other.log_end_offset());
        }
    };
    (0..2).for_each(|_| write(&partition, 1));
    flush_requested();
    report(&partition, 1);
    write(&partition, 1);
    // Nor does a consumer that waits for it bring the flush.
    partition.watch(&mut FetchWaiter::new());
    flush_requested();
    assert_eq!((partition.high_watermark(), flushed(&partition)), (1, 2));
    partition
}

#[tokio::test]
async fn the_follower_s_report_brings_the_flush_and_the_commit_waits_for_it() {
    let folder = ottla_testing::folder();
    let partition = deferring(&folder);
    report(&partition, 3);
    assert_eq!(partition.committed(3, 0, soon()).await, Ok(()));
    assert_eq!(flushed(&partition), 3);
}

#[test]
fn a_large_flush_is_not_deferred() {
    let folder = ottla_testing::folder();
    let partition = deferring(&folder);
    write(&partition, DEFERRED_SIZE_MAX);
    until(|| flushed(&partition) == 4);
}

#[test]
fn a_leader_flushes_when_its_isr_shrinks_even_if_it_cannot_commit() {
    let folder = ottla_testing::folder();
    let partition = deferring(&folder);
    let round = IsrRound {
        now_ms: 1_000,
        lag_time_max_ms: 1,
        is_welcome: &|_, _| true,
        keeps_eligible: true,
    };
    let proposal = partition.propose_isr(&round).unwrap();
    assert_eq!(proposal.leaving, [BrokerId(2)]);
    partition.resolve_isr(&proposal, Outcome::Written);
    until(|| flushed(&partition) == 3);
    assert_eq!(partition.high_watermark(), 1);
}

#[test]
fn a_leader_flushes_when_it_is_deposed() {
    let folder = ottla_testing::folder();
    let partition = deferring(&folder);
    partition.apply(&led_elsewhere(1, None), Some(BrokerEpoch(0))).unwrap();
    until(|| flushed(&partition) == 3);
}
