//! Scenarios of share groups (`share_groups/`) and streams groups (`streams_groups/`), on one shard
//! without log, network or clock. A trace has the responses, and what is written for the group as a
//! whole. `share.rs` and `streams.rs` list the commands of their kinds; these are for both:
//!
//! ```text
//! topic NAME PARTITIONS         creates a topic, or adds partitions
//! drop-topic NAME
//! config KEY VALUE              a config of the group
//! commit TOPIC-PARTITION ... [id=ID epoch=N]
//! join-classic                  a JoinGroup of a new member
//! delete                        DeleteGroups, without the state of a share group
//! pass MS                       time passes, and due timers fire
//! fail | recover                appends fail from now on | succeed again
//! restart                       a new shard replays the compacted log
//! state
//! ```
//!
//! The group is `g`.

#[path = "share_and_streams/adoption.rs"]
mod adoption;
#[path = "share_and_streams/share.rs"]
mod share;
#[path = "share_and_streams/share_random.rs"]
mod share_random;
#[path = "share_and_streams/streams.rs"]
mod streams;
#[path = "share_and_streams/streams_random.rs"]
mod streams_random;

use std::collections::{BTreeMap, HashMap};
use std::fmt::Write as _;
use std::sync::Arc;

use ottla_broker::internal_topics::timers::Timers;
use ottla_common::cluster_tree::ConfigKind;
use ottla_common::types::{TopicId, Uuid, Zxid};
use ottla_groups::classic::JoinRequest;
use ottla_groups::decision::{GroupClient, GroupError, GroupResponse};
use ottla_groups::records::GroupRecord;
use ottla_groups::shard::{Commit, GroupShard, GroupTimer, GroupTurn, OffsetToCommit};
use ottla_groups::share::records::ShareGroupRecord;
use ottla_groups::streams::records::StreamsGroupRecord;
use ottla_machine::{
    Effects, Ids, LogPosition, Now, Record, StateMachine, Ticket, TimerChange, TopicChanges,
};
use ottla_metadata::image::{Guarded, MetadataImage, PartitionImage, TopicImage};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::join_group::JoinGroupRequest;
use ottla_tests::datadriven::Step;

/// Wall time at the start, so that it differs from the monotonic clock.
const WALL_START_MS: i64 = 1_000_000;

struct World {
    shard: GroupShard,
    image: MetadataImage,
    timers: Timers<GroupTimer>,
    log: Vec<(Record, LogPosition)>,
    now_ms: u64,
    /// The names of all topics so far; each has its number as its id.
    topics: BTreeMap<TopicId, String>,
    appends_fail: bool,
    trace: String,
}

impl World {
    fn new() -> Self {
        let mut world = Self {
            shard: GroupShard::new(Arc::default()),
            image: MetadataImage::default(),
            timers: Timers::default(),
            log: Vec::new(),
            now_ms: 0,
            topics: BTreeMap::new(),
            appends_fail: false,
            trace: String::new(),
        };
        world.restart();
        world
    }

    fn say(&mut self, text: &str) {
        let _ = writeln!(self.trace, "{text}");
    }

    fn say_error(&mut self, who: &str, error: &GroupError) {
        let message = error.message.as_deref().unwrap_or_default();
        self.say(format!("{who}: {} {message}", error.code).trim_end());
    }

    /// Compacts the log, and lets a new shard replay it.
    fn restart(&mut self) {
        let last: HashMap<_, _> =
            self.log.iter().map(|(record, at)| (record.key.clone(), at.offset)).collect();
        self.log.retain(|(record, at)| last[&record.key] == at.offset);
        (self.shard, self.timers) = (GroupShard::new(Arc::default()), Timers::default());
        for (record, position) in &self.log {
            self.shard.replay(record, *position);
        }
        self.turn(|shard, turn| shard.loaded(turn)).unwrap();
    }

    /// Runs a turn like the runtime: decide, append, replay.
    fn turn<T>(
        &mut self,
        decide: impl FnOnce(&mut GroupShard, &mut GroupTurn) -> T,
    ) -> Result<T, GroupError> {
        let timestamp_ms = WALL_START_MS + i64::try_from(self.now_ms).unwrap();
        let now =
            Now { monotonic_ms: self.now_ms, wall_time_ms: timestamp_ms, is_clock_trusted: true };
        let mut turn = GroupTurn::new(now, Arc::new(self.image.clone()), Ids::Counted(1));
        let reply = decide(&mut self.shard, &mut turn);
        let Effects { records, answers, timers } = turn.into_effects();
        let fails = self.appends_fail && !records.is_empty();
        self.timers.carry_out(timers, !fails);
        if fails {
            return Err(ErrorCode::CoordinatorNotAvailable.into());
        }
        for record in records {
            if let Some(text) = record_text(&record) {
                self.say(&format!("writes {text}"));
            }
            let offset = self.log.last().map_or(0, |(_, at)| at.offset + 1);
            let position = LogPosition { offset, timestamp_ms, transaction: None };
            self.shard.replay(&record, position);
            self.log.push((record, position));
        }
        for (_, answer) in answers {
            if let GroupResponse::Join(joined) = answer {
                self.say(&ErrorCode::from_code(joined.error_code).to_string());
            }
        }
        Ok(reply)
    }

    /// A turn whose decision may be a refusal.
    fn ask<T>(
        &mut self,
        decide: impl FnOnce(&mut GroupShard, &mut GroupTurn) -> Result<T, GroupError>,
    ) -> Result<T, GroupError> {
        self.turn(decide)?
    }

    fn pass(&mut self, ms: u64) {
        let end_ms = self.now_ms + ms;
        while let Some(deadline_ms) = self.timers.next_deadline().filter(|at| *at <= end_ms) {
            self.now_ms = self.now_ms.max(deadline_ms);
            let timer = self.timers.take_due(self.now_ms).unwrap();
            if self.turn(|shard, turn| shard.due(timer.clone(), turn)).is_err() {
                self.timers.change(TimerChange::Set(timer, self.now_ms + 500));
            }
        }
        self.now_ms = end_ms;
    }

    fn set_topic(&mut self, name: &str, partitions: usize) {
        let new = Uuid([u8::try_from(self.topics.len() + 1).unwrap(); 16]);
        let id = self.image.topic(name).map_or(new, |topic| topic.id);
        let partitions = vec![PartitionImage::default(); partitions];
        let topic =
            TopicImage { name: name.into(), id, partitions, node_version: 0, czxid: Zxid(1) };
        self.image.topics.insert(name.into(), Arc::new(topic));
        self.image.topic_names.insert(id, name.into());
        self.topics.insert(id, name.to_owned());
    }

    fn drop_topic(&mut self, name: &str) {
        let Some(topic) = self.image.topics.remove(name) else { return };
        self.image.topic_names.remove(&topic.id);
        self.image.deleted_topics.insert(topic.id, Guarded::default());
        let changes = TopicChanges { changed: Vec::new(), deleted: vec![(name.into(), topic.id)] };
        let _ = self.turn(|shard, turn| shard.topics_changed(&changes, turn));
    }

    fn configure(&mut self, key: &str, value: &str) {
        let mut configs = (*self.image.group_overrides("g")).clone();
        configs.insert(key.to_owned(), value.to_owned());
        let configs = Guarded { value: Arc::new(configs), node_version: 0 };
        self.image.other_configs.insert((ConfigKind::Groups, "g".to_owned()), configs);
    }

    fn commit(&mut self, step: &Step) {
        let offsets = step.words[1..].iter().filter(|word| !word.contains('=')).map(|word| {
            let (topic, partition) = word.rsplit_once('-').unwrap();
            let (topic_id, partition) = (Uuid::ZERO, partition.parse().unwrap());
            OffsetToCommit { topic, topic_id, partition, offset: 1, leader_epoch: -1, metadata: "" }
        });
        let commit = Commit {
            group_id: "g",
            generation: step.value("epoch").map_or(-1, |epoch| epoch.parse().unwrap()),
            member_id: step.value("id").unwrap_or_default(),
            instance_id: None,
            api_version: 9,
            retention_ms: -1,
            offsets: &Vec::from_iter(offsets),
        };
        let committed = self.turn(|shard, turn| shard.commit(&commit, turn)).unwrap();
        self.say(&format!("{committed:?}"));
    }

    fn join_classic(&mut self) {
        let request = JoinGroupRequest {
            group_id: "g".into(),
            session_timeout_ms: 10_000,
            protocol_type: "consumer".into(),
            protocols: vec![Default::default()],
            ..JoinGroupRequest::default()
        };
        let client = GroupClient::new("classic", "/here");
        let join = JoinRequest { request, version: 9, client, ticket: Ticket(0) };
        self.turn(|shard, turn| shard.join(&join, turn)).unwrap();
    }

    /// Runs a command that is the same for both kinds.
    fn run(&mut self, step: &Step) {
        let words: Vec<&str> = step.words.iter().map(String::as_str).collect();
        match words[..] {
            ["topic", name, partitions] => self.set_topic(name, partitions.parse().unwrap()),
            ["drop-topic", name] => self.drop_topic(name),
            ["config", key, value] => self.configure(key, value),
            ["commit", ..] => self.commit(step),
            ["join-classic"] => self.join_classic(),
            ["delete"] => {
                let deleted = self.turn(|shard, turn| shard.delete_group("g", turn)).unwrap();
                self.say(&format!("{deleted:?}"));
            }
            ["pass", ms] => self.pass(ms.parse().unwrap()),
            ["fail"] => self.appends_fail = true,
            ["recover"] => self.appends_fail = false,
            ["restart"] => self.restart(),
            ["state"] => {
                let text = self.shard.group("g").map_or("no group".to_owned(), |group| {
                    format!("{} group, {}, size {}", group.kind(), group.state_name(), group.size())
                });
                self.say(&text);
            }
            _ => panic!("unknown command: {words:?}"),
        }
    }
}

/// `0,1,2`.
fn numbers<'a>(all: impl IntoIterator<Item = &'a i32>) -> String {
    all.into_iter().map(i32::to_string).collect::<Vec<_>>().join(",")
}

/// `None` for the records of members, which show in their responses.
fn record_text(record: &Record) -> Option<String> {
    use {ShareGroupRecord as Share, StreamsGroupRecord as Streams};
    let decoded = GroupRecord::decode(record).unwrap();
    assert_eq!(&decoded.encode().unwrap(), record);
    Some(match decoded {
        GroupRecord::Share(Share::Group(_, Some(it))) => format!("group epoch {}", it.epoch),
        GroupRecord::Streams(Streams::Group(_, Some(it))) => format!("group epoch {}", it.epoch),
        GroupRecord::Share(Share::Assignment(_, Some(it))) => {
            format!("assignment epoch {}", it.assignment_epoch)
        }
        GroupRecord::Streams(Streams::Assignment(_, Some(it))) => {
            format!("assignment epoch {}", it.assignment_epoch)
        }
        GroupRecord::Share(Share::Member(key, None)) => format!("that {} is gone", key.member_id),
        GroupRecord::Streams(Streams::Member(key, None)) => {
            format!("that {} is gone", key.member_id)
        }
        GroupRecord::Share(Share::Group(_, None))
        | GroupRecord::Streams(Streams::Group(_, None)) => "that the group is gone".to_owned(),
        GroupRecord::Streams(Streams::Topology(_, Some(_))) => "the topology".to_owned(),
        GroupRecord::Share(Share::State(_, Some(state))) => {
            let lists = [&state.initializing_topics, &state.initialized_topics].map(|topics| {
                let each = topics
                    .iter()
                    .map(|it| format!("{}:{}", it.topic_name, numbers(&it.partitions)));
                each.collect::<Vec<_>>().join(" ")
            });
            let deleting = Vec::from_iter(state.deleting_topics.iter().map(|it| &*it.topic_name));
            let ([initializing, initialized], deleting) = (lists, deleting.join(" "));
            format!(
                "initializing [{initializing}] initialized [{initialized}] deleting [{deleting}]"
            )
        }
        _ => return None,
    })
}
