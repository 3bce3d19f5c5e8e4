//! Markers for topics that are in the trash, replaced or missing.

use ottla_common::cluster_tree::{
    PartitionAssignment, RestoredTopic, TopicAssignment, TrashedTopic,
};
use ottla_common::coordination::protocol::{SnapshotNode, Stat};
use ottla_common::types::{TopicId, Uuid, Zxid};
use ottla_machine::TopicChanges;

use super::*;

const OLD: TopicId = Uuid([1; 16]);
const NEW: TopicId = Uuid([2; 16]);

impl World {
    /// Which topic has the name `t`, and which ones in the trash had it.
    fn set_topics(&mut self, served: Option<TopicId>, trashed: &[TopicId]) {
        let mut nodes = Vec::new();
        if let Some(topic_id) = served {
            let partitions = vec![PartitionAssignment::default(); 2];
            let restored = RestoredTopic { leader_epoch: 9, ..RestoredTopic::default() };
            nodes.push((RestoredTopic::path("t"), restored.encode()));
            let assignment = TopicAssignment { topic_id, partitions };
            nodes.push((TopicAssignment::path("t"), assignment.encode()));
        }
        let deleted_at_ms = self.wall_time_ms();
        let record = TrashedTopic { name: "t".into(), deleted_at_ms, ..TrashedTopic::default() };
        nodes.extend(trashed.iter().map(|id| (TrashedTopic::path(*id), record.encode())));
        let nodes = nodes.into_iter().map(|(path, data)| node(path, data));
        let (image, ..) = MetadataImage::from_snapshot(Zxid(1), &nodes.collect::<Vec<_>>());
        self.image = Arc::new(MetadataImage { features: self.image.features.clone(), ..image });
        self.turn(|shard, turn| shard.topics_changed(&TopicChanges::default(), turn)).unwrap();
    }

    /// Plays the marker sender until there is no work. Returns the topic and the outcome of each
    /// marker that it has written.
    fn send_markers(&mut self) -> Vec<(TopicId, bool)> {
        let mut written = Vec::new();
        loop {
            self.ask_for_work();
            self.pass(0);
            let work = std::mem::take(&mut self.work);
            let jobs: Vec<_> = work.into_iter().flat_map(|work| work.markers).collect();
            if jobs.is_empty() {
                return written;
            }
            for job in jobs {
                let id = job.scope.topic_ids.get("t");
                written.extend(id.map(|id| (*id, job.marker.is_committed)));
                self.report(&job, &job.partitions, id.is_some());
            }
        }
    }

    fn owes(&self) -> bool {
        !self.shard.transactions["id"].owed.is_empty()
    }
}

fn node(path: String, data: Vec<u8>) -> SnapshotNode {
    SnapshotNode { path, data, stat: Stat::default() }
}

/// A transaction that has written to partition 0 of the old topic.
fn begun() -> (World, Producer) {
    let mut world = World::new(2);
    world.set_topics(Some(OLD), &[]);
    let producer = world.init("id", None).unwrap();
    world.add("id", producer, &[0]).unwrap();
    (world, producer)
}

#[test]
fn an_outcome_waits_for_a_topic_in_the_trash_across_coordinators_and_blocks_nothing_else() {
    let (mut world, producer) = begun();
    world.set_topics(None, &[OLD]);
    world.end("id", producer, COMMIT).unwrap();
    assert_eq!(world.send_markers(), []);
    assert_eq!(world.state("id"), Some(TransactionState::CompleteCommit));
    let next = world.init("id", None).unwrap();
    world.pass(8 * DAY_MS);
    world.load();
    assert_eq!(world.send_markers(), []);

    world.set_topics(Some(OLD), &[]);
    assert_eq!(world.add("id", next, &[0]), Err(ErrorCode::ConcurrentTransactions));
    world.add("id", next, &[1]).unwrap();
    assert_eq!(world.send_markers(), [(OLD, true)]);
    assert!(!world.owes());
    world.add("id", next, &[0]).unwrap();
}

#[test]
fn an_outcome_waits_for_a_topic_whose_znodes_are_missing() {
    let (mut world, producer) = begun();
    world.set_topics(None, &[]);
    world.end("id", producer, ABORT).unwrap();
    assert_eq!(world.send_markers(), []);
    world.load();
    world.pass(DAY_MS);
    world.set_topics(Some(OLD), &[]);
    assert_eq!(world.send_markers(), [(OLD, false)]);
    assert!(!world.owes());
}

#[test]
fn nothing_is_owed_to_a_log_that_is_gone_for_good() {
    for (trashed, wait_ms) in [(&[OLD][..], 0), (&[], 8 * DAY_MS)] {
        let (mut world, producer) = begun();
        world.set_topics(None, trashed);
        world.end("id", producer, COMMIT).unwrap();
        world.send_markers();
        assert!(world.owes());
        world.set_topics(None, &[]);
        world.pass(wait_ms);
        assert!(world.shard.transactions.values().all(|known| known.owed.is_empty()));
    }
}

#[test]
fn a_restored_topic_gets_its_own_outcome_before_that_of_a_later_transaction() {
    let (mut world, producer) = begun();
    world.set_topics(Some(NEW), &[OLD]);
    let producer = world.end("id", producer, ABORT).unwrap();
    assert_eq!(world.send_markers(), [(NEW, false)]);
    world.add("id", producer, &[0]).unwrap();
    world.end("id", producer, COMMIT).unwrap();
    world.load();
    world.set_topics(Some(OLD), &[NEW]);
    assert_eq!(world.send_markers(), [(OLD, false), (OLD, true)]);
    world.set_topics(Some(NEW), &[OLD]);
    assert_eq!(world.send_markers(), [(NEW, true)]);
}

#[test]
fn a_partition_that_was_added_before_a_restore_is_not_verified_until_it_has_its_marker() {
    let (mut world, producer) = begun();
    world.set_topics(Some(NEW), &[OLD]);
    let producer = world.end("id", producer, ABORT).unwrap();
    world.send_markers();
    world.add("id", producer, &[0]).unwrap();
    world.set_topics(Some(OLD), &[NEW]);
    let change = TransactionalProducer { transactional_id: "id", producer };
    let verify =
        |world: &World| world.shard.verify_partitions(&change, &[partition(0)], &world.image);
    assert_eq!(verify(&world), Err(ErrorCode::ConcurrentTransactions));
    assert_eq!(world.send_markers(), [(OLD, false)]);
    assert_eq!(verify(&world), Ok(vec![ErrorCode::None]));
}

#[test]
fn a_late_marker_whose_answer_was_lost_is_handed_out_again() {
    let (mut world, producer) = begun();
    world.set_topics(None, &[OLD]);
    world.end("id", producer, COMMIT).unwrap();
    world.send_markers();
    world.set_topics(Some(OLD), &[]);
    world.pass(0);
    assert_eq!(world.only_job().scope.late.unwrap().began_before_epoch, 9);
    world.shard.return_marker_work();
    assert_eq!(world.send_markers(), [(OLD, true)]);
}
