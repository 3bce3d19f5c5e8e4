//! Offsets in transactions: who may commit them, when they take effect, and what they keep alive.
//! There is no log: the records of a turn are replayed as if they had been appended.

use ottla_common::cluster_tree::TopicAssignment;
use ottla_common::coordination::protocol::{Change, ChangeKind, Stat};
use ottla_common::types::{TopicPartition, Uuid, Zxid};
use ottla_metadata::image::{MetadataImage, PartitionImage, TopicImage};
use ottla_protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use ottla_protocol::messages::join_group::JoinGroupRequest;
use ottla_protocol::messages::join_group::request::JoinGroupRequestProtocol;
use ottla_protocol::messages::records::group_metadata::{GroupMetadataValue, MemberMetadata};

use super::*;
use crate::decision::GroupClient;
use ottla_machine::{Ids, Now, TimerChange};

const PRODUCER: Producer = Producer { id: 7, epoch: 3 };

/// `offsets.retention.minutes`, in milliseconds.
const RETENTION_MS: i64 = 60_000;

/// What a commit says about the group's member.
#[derive(Clone, Copy)]
struct Sender {
    generation: i32,
    member_id: &'static str,
    instance_id: Option<&'static str>,
}

const NOBODY: Sender = Sender { generation: -1, member_id: "", instance_id: None };

fn member(member_id: &'static str, generation: i32) -> Sender {
    Sender { generation, member_id, instance_id: None }
}

enum Entry {
    Record(Record, LogPosition),
    Marker { is_committed: bool },
}

struct World {
    shard: GroupShard,
    image: MetadataImage,
    now_ms: i64,
    log: Vec<Entry>,
    /// Those of the last turn.
    timers: Vec<TimerChange<GroupTimer>>,
}

impl World {
    /// Topics `t` and `u`, with a partition each, and no groups.
    fn new() -> Self {
        let (image, log, timers) = (MetadataImage::default(), Vec::new(), Vec::new());
        let mut world = Self { shard: new_shard(), image, now_ms: 1_000_000, log, timers };
        world.create_topic("t", Uuid([1; 16]));
        world.create_topic("u", Uuid([2; 16]));
        world.turn(|shard, turn| shard.loaded(turn));
        world
    }

    /// With the classic group `g` in generation 4: its only member is `m`, with instance id `i`.
    fn with_classic_group() -> Self {
        let mut world = Self::new();
        let member = MemberMetadata {
            member_id: "m".into(),
            group_instance_id: Some("i".into()),
            session_timeout: 10_000,
            ..MemberMetadata::default()
        };
        let value = GroupMetadataValue {
            protocol_type: "consumer".into(),
            generation: 4,
            protocol: Some("range".into()),
            leader: Some("m".into()),
            members: vec![member],
            ..GroupMetadataValue::default()
        };
        let record = ClassicGroupRecord::new("g", Some(value)).encode().unwrap();
        world.turn(|_, turn| turn.record(record));
        world
    }

    fn create_topic(&mut self, name: &str, id: Uuid) {
        let name: Arc<str> = name.into();
        let topic = TopicImage {
            name: name.clone(),
            id,
            partitions: vec![PartitionImage::default()],
            node_version: 0,
            czxid: Zxid(1),
        };
        self.image.topics.insert(name.clone(), Arc::new(topic));
        self.image.topic_names.insert(id, name);
    }

    fn turn<T>(&mut self, decide: impl FnOnce(&mut GroupShard, &mut GroupTurn) -> T) -> T {
        let now = Now {
            monotonic_ms: u64::try_from(self.now_ms).unwrap(),
            wall_time_ms: self.now_ms,
            is_clock_trusted: true,
        };
        let mut turn = GroupTurn::new(now, Arc::new(self.image.clone()), Ids::Counted(1));
        let reply = decide(&mut self.shard, &mut turn);
        let transaction = turn.transaction().map(|transaction| transaction.producer);
        let effects = turn.into_effects();
        for record in effects.records {
            let offset = i64::try_from(self.log.len()).unwrap();
            let position = LogPosition { offset, timestamp_ms: self.now_ms, transaction };
            self.shard.replay(&record, position);
            self.log.push(Entry::Record(record, position));
        }
        self.timers = effects.timers;
        reply
    }

    /// Commits an offset of partition 0 of a topic, outside of a transaction.
    fn commit(&mut self, sender: Sender, topic: &str, offset: i64) -> ErrorCode {
        let offsets = [self.offset(topic, offset)];
        let commit = commit_of(sender, 9, &offsets);
        result_of(self.turn(|shard, turn| shard.commit(&commit, turn)))
    }

    fn commit_in_transaction(&mut self, sender: Sender, topic: &str, offset: i64) -> ErrorCode {
        let offsets = [self.offset(topic, offset)];
        let commit = commit_of(sender, 5, &offsets);
        result_of(self.turn(|shard, turn| shard.commit_in_transaction(&commit, PRODUCER, turn)))
    }

    fn offset<'a>(&self, topic: &'a str, offset: i64) -> OffsetToCommit<'a> {
        let topic_id = self.image.topic(topic).unwrap().id;
        OffsetToCommit { topic, topic_id, partition: 0, offset, leader_epoch: -1, metadata: "" }
    }

    fn end_transaction(&mut self, is_committed: bool) {
        self.shard.replay_end_of_transaction(PRODUCER, is_committed);
        self.log.push(Entry::Marker { is_committed });
    }

    /// The group's offset of partition 0 of a topic.
    fn fetch(&self, topic: &str, require_stable: bool) -> Result<Option<i64>, ErrorCode> {
        match self.shard.fetch_offset("g", topic, 0, require_stable) {
            FetchedOffset::Committed(committed) => Ok(Some(committed.offset)),
            FetchedOffset::Missing => Ok(None),
            FetchedOffset::Unstable => Err(ErrorCode::UnstableOffsetCommit),
        }
    }

    /// Lets the retention time pass and looks for expired offsets.
    fn expire(&mut self) {
        self.now_ms += RETENTION_MS;
        self.turn(|shard, turn| shard.due(GroupTimer::Expiry, turn));
    }

    fn restart(&mut self) {
        self.shard = new_shard();
        for entry in &self.log {
            match entry {
                Entry::Record(record, position) => self.shard.replay(record, *position),
                Entry::Marker { is_committed } => {
                    self.shard.replay_end_of_transaction(PRODUCER, *is_committed);
                }
            }
        }
        self.turn(|shard, turn| shard.loaded(turn));
    }

    /// Sends a heartbeat of member `m` of the consumer protocol. Returns its new epoch.
    fn consume(&mut self, member_epoch: i32, topics: &[&str]) -> i32 {
        let is_joining = member_epoch == 0;
        let request = ConsumerGroupHeartbeatRequest {
            group_id: "g".into(),
            member_id: "m".into(),
            member_epoch,
            rebalance_timeout_ms: if is_joining { 60_000 } else { -1 },
            subscribed_topic_names: Some(topics.iter().map(|topic| (*topic).into()).collect()),
            topic_partitions: is_joining.then(Vec::new),
            ..ConsumerGroupHeartbeatRequest::default()
        };
        let client = GroupClient::new("c", "/here");
        let result = self.turn(|shard, turn| shard.consumer_heartbeat(&request, 1, &client, turn));
        result.unwrap().member_epoch
    }
}

fn new_shard() -> GroupShard {
    let settings = GroupSettings { offsets_retention_ms: RETENTION_MS, ..GroupSettings::default() };
    GroupShard::new(Arc::new(settings))
}

fn commit_of<'a>(
    sender: Sender,
    api_version: i16,
    offsets: &'a [OffsetToCommit<'a>],
) -> Commit<'a> {
    let Sender { generation, member_id, instance_id } = sender;
    let (group_id, retention_ms) = ("g", -1);
    Commit { group_id, generation, member_id, instance_id, api_version, retention_ms, offsets }
}

/// The result of a commit with one offset.
fn result_of(committed: Result<Vec<ErrorCode>, ErrorCode>) -> ErrorCode {
    match committed {
        Ok(results) => results[0],
        Err(error) => error,
    }
}

#[test]
fn a_producer_need_not_name_a_member() {
    let mut classic = World::with_classic_group();
    assert_eq!(classic.commit(NOBODY, "t", 1), ErrorCode::UnknownMemberId);
    assert_eq!(classic.commit_in_transaction(NOBODY, "t", 1), ErrorCode::None);
    let mut consumer = World::new();
    consumer.consume(0, &["t"]);
    assert_eq!(consumer.commit(NOBODY, "t", 1), ErrorCode::UnknownMemberId);
    assert_eq!(consumer.commit_in_transaction(NOBODY, "t", 1), ErrorCode::None);
}

#[test]
fn a_member_of_a_classic_group_must_be_current() {
    let mut world = World::with_classic_group();
    assert_eq!(world.commit_in_transaction(member("m", 4), "t", 1), ErrorCode::None);
    let refused = [
        (member("m", 3), ErrorCode::IllegalGeneration),
        (member("m", -1), ErrorCode::IllegalGeneration),
        (member("other", 4), ErrorCode::UnknownMemberId),
        (Sender { instance_id: Some("i"), ..member("other", 4) }, ErrorCode::FencedInstanceId),
        (Sender { instance_id: Some("j"), ..NOBODY }, ErrorCode::UnknownMemberId),
    ];
    for (sender, expected) in refused {
        assert_eq!(world.commit_in_transaction(sender, "t", 2), expected);
    }
    world.end_transaction(true);
    assert_eq!(world.fetch("t", true), Ok(Some(1)));
}

#[test]
fn a_transaction_may_commit_offsets_during_a_rebalance() {
    let mut world = World::with_classic_group();
    let protocol =
        JoinGroupRequestProtocol { name: "range".into(), ..JoinGroupRequestProtocol::default() };
    let request = JoinGroupRequest {
        group_id: "g".into(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 10_000,
        member_id: "m".into(),
        group_instance_id: Some("i".into()),
        protocol_type: "consumer".into(),
        protocols: vec![protocol],
        ..JoinGroupRequest::default()
    };
    let client = GroupClient::new("c", "/here");
    let join = JoinRequest { request, version: 9, client, ticket: Ticket(1) };
    world.turn(|shard, turn| shard.join(&join, turn));
    assert_eq!(world.commit(member("m", 5), "t", 1), ErrorCode::RebalanceInProgress);
    assert_eq!(world.commit_in_transaction(member("m", 5), "t", 1), ErrorCode::None);
    assert_eq!(world.commit_in_transaction(member("m", 4), "t", 1), ErrorCode::IllegalGeneration);
}

#[test]
fn a_member_of_a_consumer_group_may_commit_what_it_had_in_its_epoch() {
    let mut world = World::new();
    let first = world.consume(0, &["t"]);
    world.now_ms += 10_000;
    let second = world.consume(first, &["t", "u"]);
    assert!(second > first);
    for topic in ["t", "u"] {
        assert_eq!(world.commit_in_transaction(member("m", second), topic, 1), ErrorCode::None);
    }
    assert_eq!(world.commit_in_transaction(member("m", first), "t", 1), ErrorCode::None);
    let refused = [
        (member("m", first), ErrorCode::StaleMemberEpoch),
        (member("m", second + 1), ErrorCode::StaleMemberEpoch),
        (member("other", second), ErrorCode::UnknownMemberId),
    ];
    for (sender, expected) in refused {
        assert_eq!(world.commit_in_transaction(sender, "u", 1), expected);
    }
}

#[test]
fn a_missing_group_is_created_for_clients_without_members_only() {
    let mut world = World::new();
    let refused = world.commit_in_transaction(member("m", 1), "t", 1);
    assert_eq!(refused, ErrorCode::GroupIdNotFound);
    assert!(world.shard.group("g").is_none());
    assert_eq!(world.commit_in_transaction(NOBODY, "t", 1), ErrorCode::None);
    assert!(matches!(world.shard.group("g"), Some(Group::Classic(group)) if group.is_empty()));
}

#[test]
fn metadata_that_is_too_long_is_refused() {
    let mut world = World::new();
    let metadata = "x".repeat(4097);
    let offsets = [OffsetToCommit { metadata: &metadata, ..world.offset("t", 1) }];
    let commit = commit_of(NOBODY, 5, &offsets);
    let result = world.turn(|shard, turn| shard.commit_in_transaction(&commit, PRODUCER, turn));
    assert_eq!(result, Ok(vec![ErrorCode::OffsetMetadataTooLarge]));
    assert!(world.log.is_empty());
}

#[test]
fn an_offset_is_unstable_until_its_transaction_has_ended() {
    let mut world = World::new();
    world.commit(NOBODY, "t", 5);
    world.commit_in_transaction(NOBODY, "t", 7);
    assert_eq!(world.fetch("t", true), Err(ErrorCode::UnstableOffsetCommit));
    assert_eq!(world.fetch("t", false), Ok(Some(5)));
    assert_eq!(world.fetch("u", true), Ok(None), "another partition");
    world.end_transaction(false);
    assert_eq!(world.fetch("t", true), Ok(Some(5)));
    world.commit_in_transaction(NOBODY, "t", 8);
    world.end_transaction(true);
    assert_eq!(world.fetch("t", true), Ok(Some(8)));
}

#[test]
fn open_transactions_survive_a_restart() {
    let mut world = World::new();
    world.commit_in_transaction(NOBODY, "t", 7);
    world.restart();
    assert_eq!(world.fetch("t", true), Err(ErrorCode::UnstableOffsetCommit));
    world.end_transaction(true);
    assert_eq!(world.fetch("t", true), Ok(Some(7)));
}

#[test]
fn the_later_record_wins_after_a_restart_too() {
    let mut world = World::new();
    world.commit_in_transaction(NOBODY, "t", 7);
    world.commit(NOBODY, "t", 8);
    world.commit(NOBODY, "u", 8);
    world.commit_in_transaction(NOBODY, "u", 7);
    world.end_transaction(true);
    let expected = (Ok(Some(8)), Ok(Some(7)));
    assert_eq!((world.fetch("t", true), world.fetch("u", true)), expected);
    world.restart();
    assert_eq!((world.fetch("t", true), world.fetch("u", true)), expected);
}

#[test]
fn offsets_outlast_a_wrong_znode_of_their_topic() {
    let mut world = World::new();
    world.commit(NOBODY, "t", 5);
    let sound = world.image.clone();
    let (path, data) = (TopicAssignment::path("t"), b"oops".to_vec());
    let garbage = Change { kind: ChangeKind::DataSet, path, data, stat: Stat::default() };
    world.image = sound.next(Zxid(2), &[garbage]).0;
    world.expire();
    world.image = sound.clone();
    let mistyped = Arc::make_mut(world.image.topics.get_mut("t").unwrap());
    (mistyped.id, mistyped.node_version) = (Uuid([99; 16]), 1);
    world.turn(|shard, turn| shard.due(GroupTimer::DeletedTopics, turn));
    world.image = sound;
    assert_eq!(world.fetch("t", false), Ok(Some(5)));
    world.expire();
    assert_eq!(world.fetch("t", false), Ok(None));
}

#[test]
fn open_transactions_keep_groups_and_offsets_from_expiring() {
    let mut world = World::new();
    world.commit(NOBODY, "t", 5);
    world.commit_in_transaction(NOBODY, "t", 7);
    world.expire();
    assert_eq!(world.fetch("t", false), Ok(Some(5)));
    world.end_transaction(false);
    world.expire();
    assert_eq!(world.fetch("t", false), Ok(None));
    assert!(world.shard.group("g").is_none());
    // A group that has only offsets of a transaction.
    world.commit_in_transaction(NOBODY, "t", 9);
    world.expire();
    assert!(world.shard.group("g").is_some());
    world.end_transaction(true);
    assert_eq!(world.fetch("t", true), Ok(Some(9)));
}

#[test]
fn deleted_groups_and_offsets_do_not_come_back_with_a_commit() {
    let mut world = World::new();
    world.commit_in_transaction(NOBODY, "t", 7);
    world.turn(|shard, turn| shard.delete_group("g", turn)).unwrap();
    world.commit_in_transaction(NOBODY, "u", 7);
    let deleted = world.turn(|shard, turn| shard.delete_offsets("g", &[("u", 0)], turn));
    assert_eq!(deleted, Ok(vec![ErrorCode::None]));
    world.end_transaction(true);
    assert_eq!((world.fetch("t", true), world.fetch("u", true)), (Ok(None), Ok(None)));
}

#[test]
fn the_offset_of_a_deleted_topic_waits_for_a_transaction_with_the_new_one() {
    for is_committed in [true, false] {
        let mut world = World::new();
        world.commit(NOBODY, "t", 5);
        let old_id = world.image.topic("t").unwrap().id;
        world.create_topic("t", Uuid([9; 16]));
        world.commit_in_transaction(NOBODY, "t", 1);
        let changes =
            TopicChanges { changed: vec!["t".into()], deleted: vec![("t".into(), old_id)] };
        world.turn(|shard, turn| shard.topics_changed(&changes, turn));
        let again_at_ms = u64::try_from(world.now_ms).unwrap() + 10_000;
        assert_eq!(world.timers, [TimerChange::Set(GroupTimer::DeletedTopics, again_at_ms)]);
        world.end_transaction(is_committed);
        world.turn(|shard, turn| shard.due(GroupTimer::DeletedTopics, turn));
        assert_eq!(world.fetch("t", true), Ok(is_committed.then_some(1)));
    }
}

#[test]
fn committed_offsets_are_listed_once() {
    let mut world = World::new();
    world.commit(NOBODY, "t", 5);
    world.commit_in_transaction(NOBODY, "t", 7);
    let listed = world.shard.committed_offsets(&world.image);
    assert_eq!(listed.iter().map(|(_, _, offset)| *offset).collect::<Vec<_>>(), [5]);
}

#[test]
fn past_commits_lack_aborted_offsets_and_those_before_a_reset() {
    let mut world = World::new();
    for (offset, is_committed) in [(50, true), (10, true), (11, false), (300, true)] {
        world.now_ms += 2_000;
        world.commit_in_transaction(NOBODY, "t", offset);
        world.end_transaction(is_committed);
    }
    let past = world.shard.past_commits("g", &TopicPartition::new("t", 0), world.now_ms).unwrap();
    assert_eq!(
        Vec::from_iter(past.iter().map(|at| (at.offset, at.ago_ms))),
        [(10, 4_000), (300, 0)]
    );
}
