//! Turns in transactions, and the markers that end them.

use ottla_common::verification::VerificationGuard;
use ottla_storage::log::producers::verification::FirstWrite;

use super::*;
use crate::replication::partition::TransactionMarker;

const PRODUCER: Producer = Producer { id: 7, epoch: 3 };

fn marker(is_committed: bool) -> TransactionMarker {
    TransactionMarker {
        producer_id: PRODUCER.id,
        producer_epoch: PRODUCER.epoch,
        is_committed,
        coordinator_epoch: 0,
        transaction_version: 1,
    }
}

impl World {
    async fn leading(folder: tempfile::TempDir) -> Self {
        let mut world = Self::in_folder(folder);
        world.lead(BROKER, 0);
        world.until(None).await;
        world
    }

    /// Adds one to a key's count in the producer's transaction, without verification.
    async fn add_in_transaction(&self, key: &'static str) -> Result<(), ErrorCode> {
        let written = self.runtime.write(0, |_, turn| {
            turn.in_transaction(PRODUCER);
            turn.record(counted(key));
        });
        written?.wait().await
    }

    async fn add_verified(
        &self,
        key: &'static str,
        guard: Option<VerificationGuard>,
    ) -> Result<(), ErrorCode> {
        let written = self.runtime.write(0, |_, turn| {
            turn.verified_by(guard);
            turn.in_transaction(PRODUCER);
            turn.record(counted(key));
        });
        written?.wait().await
    }

    async fn end_transaction(&self, marker: TransactionMarker) -> Result<(), ErrorCode> {
        self.runtime.append_marker(0, marker)?.wait().await
    }

    /// The first offset of the producer's open transaction in the log; -1 if there is none.
    fn open_since(&self) -> i64 {
        let partition = self.replicas.partition(CONSUMER_OFFSETS, 0).unwrap();
        let producers = partition.log().active_producers();
        let known = producers.iter().find(|producer| producer.producer_id == PRODUCER.id);
        known.unwrap().current_txn_start_offset
    }
}

#[test]
fn a_turn_belongs_to_no_transaction_unless_the_machine_says_so() {
    let new_turn = || Turn::<(), ()>::new(Now::default(), Arc::default(), Ids::Counted(1));
    let mut turn = new_turn();
    turn.verified_by(None);
    assert_eq!((turn.transaction(), turn.leader_epoch()), (None, -1));
    turn.in_transaction(PRODUCER);
    assert_eq!(turn.transaction().map(|transaction| transaction.producer), Some(PRODUCER));
    assert_eq!(new_turn().with_leader_epoch(4).leader_epoch(), 4);
}

#[tokio::test]
async fn a_turn_knows_the_leader_epoch_of_its_shard() {
    let mut world = World::in_folder(ottla_testing::folder());
    world.lead(BROKER, 5);
    world.until(None).await;
    let seen = world.runtime.write(0, |_, turn| turn.leader_epoch());
    assert_eq!(seen.unwrap().wait().await, Ok(5));
    world.stop().await;
}

#[tokio::test]
async fn records_of_a_transaction_take_effect_with_its_commit() {
    let world = World::leading(ottla_testing::folder()).await;
    world.add("a").await.unwrap();
    world.add_in_transaction("a").await.unwrap();
    world.add_in_transaction("b").await.unwrap();
    assert_eq!((world.count("a").await, world.count("b").await), (1, 0));
    assert_eq!(world.open_since(), 1);
    world.end_transaction(marker(true)).await.unwrap();
    assert_eq!((world.count("a").await, world.count("b").await), (2, 1));
    assert_eq!(world.open_since(), -1);
    let world = World::leading(world.stop().await).await;
    assert_eq!((world.count("a").await, world.count("b").await), (2, 1));
    world.stop().await;
}

#[tokio::test]
async fn records_of_an_aborted_transaction_never_take_effect() {
    let world = World::leading(ottla_testing::folder()).await;
    world.add_in_transaction("a").await.unwrap();
    world.end_transaction(marker(false)).await.unwrap();
    world.add_in_transaction("b").await.unwrap();
    world.end_transaction(marker(true)).await.unwrap();
    assert_eq!((world.count("a").await, world.count("b").await), (0, 1));
    let world = World::leading(world.stop().await).await;
    assert_eq!((world.count("a").await, world.count("b").await), (0, 1));
    world.stop().await;
}

#[tokio::test]
async fn a_transaction_that_was_open_at_a_restart_can_still_be_committed() {
    let world = World::leading(ottla_testing::folder()).await;
    world.add_in_transaction("a").await.unwrap();
    let world = World::leading(world.stop().await).await;
    assert_eq!(world.count("a").await, 0);
    world.end_transaction(marker(true)).await.unwrap();
    assert_eq!(world.count("a").await, 1);
    world.stop().await;
}

#[tokio::test]
async fn a_refused_marker_changes_nothing() {
    let mut world = World::in_folder(ottla_testing::folder());
    let refused = world.end_transaction(marker(true)).await;
    assert_eq!(refused, Err(ErrorCode::NotCoordinator), "there is no topic yet");
    world.lead(BROKER, 0);
    world.until(None).await;
    world.add_in_transaction("a").await.unwrap();
    let fenced = TransactionMarker { producer_epoch: PRODUCER.epoch - 1, ..marker(true) };
    assert_eq!(world.end_transaction(fenced).await, Err(ErrorCode::InvalidProducerEpoch));
    assert_eq!((world.count("a").await, world.open_since()), (0, 0));
    world.stop().await;
}

#[tokio::test]
async fn the_first_write_of_a_transaction_needs_its_guard() {
    let world = World::leading(ottla_testing::folder()).await;
    assert_eq!(world.add_verified("a", None).await, Err(ErrorCode::InvalidTxnState));
    let first = world.runtime.verify_first_write(0, PRODUCER, false);
    let Ok(FirstWrite::Verify(guard)) = first else { panic!("no guard: {first:?}") };
    world.add_verified("a", Some(guard)).await.unwrap();
    // The transaction is open now, which is proof enough.
    assert_eq!(world.runtime.verify_first_write(0, PRODUCER, false), Ok(FirstWrite::Open));
    world.add_verified("a", None).await.unwrap();
    world.end_transaction(marker(true)).await.unwrap();
    assert_eq!(world.count("a").await, 2);
    // A write that was held back until the transaction had ended.
    assert_eq!(world.add_verified("a", Some(guard)).await, Err(ErrorCode::InvalidTxnState));
    assert_eq!(world.count("a").await, 2);
    world.stop().await;
}

#[tokio::test]
async fn a_replaced_producer_cannot_begin_a_transaction() {
    let world = World::leading(ottla_testing::folder()).await;
    world.add_in_transaction("a").await.unwrap();
    let replaced = Producer { epoch: PRODUCER.epoch - 1, ..PRODUCER };
    let refused = world.runtime.verify_first_write(0, replaced, false);
    assert_eq!(refused, Err(ErrorCode::InvalidProducerEpoch));
    world.stop().await;
}

#[tokio::test]
async fn reads_see_open_transactions_at_the_end_of_the_log() {
    let mut world = World::in_folder(ottla_testing::folder());
    world.lead_with(&[BROKER, BrokerId(2)], BROKER, 0);
    // The other replica never fetches, so nothing is committed.
    while world.runtime.partitions().is_empty() || world.runtime.read(0, |_| ()).is_err() {
        tokio::task::yield_now().await;
    }
    let written = world.runtime.write(0, |_, turn| {
        turn.in_transaction(PRODUCER);
        turn.record(counted("a"));
    });
    assert!(written.unwrap().ready().is_err(), "the record is not committed");
    let seen = world.runtime.read(0, |counts| counts.pending.contains_key(&PRODUCER.id));
    let waiting = seen.unwrap().ready().expect_err("follows from an uncommitted record");
    assert!(waiting.skip_commit());
    world.stop().await;
}
