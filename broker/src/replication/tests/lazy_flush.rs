//! A leader with distant followers defers its flushes, and none of them gets lost.

use super::*;
use crate::replication::partition::{ACKS_ALL, AppendRequest};
use crate::replication::rules::leadership::{IsrRound, Outcome};

/// Far beyond the flush time of any disk.
const DISTANT_MS: u64 = 10_000_000;

fn write(partition: &Partition) {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(1, None, Some(b"v"), &[]).unwrap();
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

async fn until(condition: impl Fn() -> bool) {
    let deadline = soon();
    while !condition() {
        assert!(Instant::now() < deadline, "timed out");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

/// A leader whose last record, which ends at the returned offset, waits for a deferred flush.
async fn deferring(folder: &tempfile::TempDir) -> (Arc<Partition>, i64) {
    let config = LogManagerConfig::new(vec![folder.path().to_owned()], BROKER);
    let logs = LogManager::open(LogManagerConfig { journal_bytes_max: 4 << 20, ..config }, 0);
    let partition = partition_in(logs.unwrap(), Arc::new(|_| true));
    partition.apply(&led_for_two(), Some(BrokerEpoch(0))).unwrap();
    partition.configure(PartitionSettings { min_insync: 2, ..settings(Durability::Disk) });
    let log = partition.log().local();
    // The journal measures the disk when flushes first need it.
    while log.flush_time().is_none() || log.log_end_offset() < 2 {
        write(&partition);
        until(|| log.offsets().flushed == log.log_end_offset()).await;
    }
    report(&partition, 1);
    write(&partition);
    assert!(partition.leading().unwrap().defers_flush());
    let end = log.log_end_offset();
    (partition, end)
}

#[tokio::test]
async fn the_follower_s_report_brings_the_flush_and_the_commit_waits_for_it() {
    let folder = ottla_testing::folder();
    let (partition, end) = deferring(&folder).await;
    report(&partition, end);
    assert_eq!(partition.committed(end, 0, soon()).await, Ok(()));
    assert_eq!(partition.log().ends().flushed_offset, end);
}

#[tokio::test]
async fn a_leader_flushes_when_its_isr_shrinks_even_if_it_cannot_commit() {
    let folder = ottla_testing::folder();
    let (partition, end) = deferring(&folder).await;
    let round = IsrRound {
        now_ms: 1_000,
        lag_time_max_ms: 1,
        is_welcome: &|_, _| true,
        keeps_eligible: true,
    };
    let proposal = partition.propose_isr(&round).unwrap();
    assert_eq!(proposal.leaving, [BrokerId(2)]);
    partition.resolve_isr(&proposal, Outcome::Written);
    until(|| partition.log().ends().flushed_offset == end).await;
    assert_eq!(partition.high_watermark(), 1);
}

#[tokio::test]
async fn a_leader_flushes_when_it_is_deposed() {
    let folder = ottla_testing::folder();
    let (partition, end) = deferring(&folder).await;
    partition.apply(&led_elsewhere(1, None), Some(BrokerEpoch(0))).unwrap();
    until(|| partition.log().ends().flushed_offset == end).await;
}
