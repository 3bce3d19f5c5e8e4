//! Scenarios of one consumer group (KIP-848): its members' heartbeats, and the time between them.
//! The trace has the response to each heartbeat with the records and timers that it causes.
//!
//! ```text
//! topic NAME partitions=N       creates a topic, or adds partitions
//! drop NAME                     deletes a topic
//! config heartbeat=MS session=MS interval=MS assignors=A,B size=N
//! join MEMBER [topics=A,B] [regex=R] [instance=I] [rack=R] [assignor=A] [rebalance=MS]
//! beat MEMBER [epoch=N] [owns=PARTITIONS|all|nothing] [instance=I] [options of `join`]
//!                               the epoch is that of the last response by default
//! leave MEMBER [instance=I]     epoch -1
//! pause MEMBER instance=I       epoch -2
//! time MS                       time passes, and due timers fire
//! commit MEMBER epoch=N PARTITIONS [version=V]
//! fetch MEMBER epoch=N          checks whether it may fetch offsets
//! restart                       replaces the group by one that replays its records
//! describe
//! delete                        removes the group
//! ```
//!
//! Partitions are written as `foo:0,1;bar:2`. With `owns=all`, a member reports the assignment of
//! its last response.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::Path;
use std::sync::Arc;

use ottla_common::types::{TopicId, Zxid};
use ottla_groups::assignors::{Assignment, Assignor};
use ottla_groups::consumer::heartbeat::HeartbeatResult;
use ottla_groups::consumer::member::ConsumerMember;
use ottla_groups::consumer::records::ConsumerGroupRecord;
use ottla_groups::consumer::requests::validate;
use ottla_groups::consumer::{
    ConsumerContext, ConsumerDecision, ConsumerGroup, ConsumerGroupSettings, ConsumerTimer,
};
use ottla_groups::decision::{GroupClient, GroupError};
use ottla_groups::membership::commits::Committer;
use ottla_groups::membership::progress::{Progress, is_leaving};
use ottla_machine::{Now, TimerChange};
use ottla_metadata::image::{MetadataImage, PartitionImage, TopicImage};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::consumer_group_describe::response;
use ottla_protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest as Request;
use ottla_protocol::messages::consumer_group_heartbeat::request::TopicPartitions;
use ottla_protocol::wire::KafkaString;
use ottla_tests::datadriven::{self, Step};

const START_MS: u64 = 100_000;

struct World {
    group: ConsumerGroup,
    /// The broker's view of the cluster's metadata, of which only the topics matter here.
    image: MetadataImage,
    now: Now,
    settings: ConsumerGroupSettings,
    /// The epoch and the assignment in each member's last response.
    responses: BTreeMap<String, (i32, Assignment)>,
    log: Vec<ConsumerGroupRecord>,
    timers: BTreeMap<ConsumerTimer, u64>,
    trace: String,
}

impl World {
    fn new() -> Self {
        Self {
            group: ConsumerGroup::new(&"g".into()),
            image: MetadataImage::default(),
            now: Now {
                monotonic_ms: START_MS,
                wall_time_ms: START_MS as i64,
                is_clock_trusted: true,
            },
            settings: ConsumerGroupSettings::default(),
            responses: BTreeMap::new(),
            log: Vec::new(),
            timers: BTreeMap::new(),
            trace: String::new(),
        }
    }

    fn run(&mut self, step: &Step) -> String {
        let words: Vec<&str> = step.words.iter().map(String::as_str).collect();
        match words[..] {
            ["topic", name, ..] => self.set_topic(name, number(step, "partitions").unwrap()),
            ["drop", name] => self.drop_topic(name),
            ["config", ..] => self.configure(step),
            ["join", member, ..] => self.beat(member, 0, step),
            ["beat", member, ..] => {
                let last = self.responses.get(member).map_or(0, |(epoch, _)| *epoch);
                let epoch = step.value("epoch").map_or(last, |epoch| epoch.parse().unwrap());
                self.beat(member, epoch, step);
            }
            ["leave", member, ..] => self.beat(member, -1, step),
            ["pause", member, ..] => self.beat(member, -2, step),
            ["time", ms] => self.pass(ms.parse().unwrap()),
            ["commit", member, _, partitions, ..] => self.commit(member, partitions, step),
            ["fetch", member, ..] => {
                let epoch = step.value("epoch").unwrap().parse().unwrap();
                let member = Some(member).filter(|member| *member != "nobody");
                self.say(match self.group.check_fetch(member, epoch) {
                    Ok(()) => "may fetch".to_owned(),
                    Err(error) => error.to_string(),
                });
            }
            ["restart"] => self.restart(),
            ["describe"] => self.describe(),
            ["delete"] => {
                let decision = self.group.remove_group();
                self.apply(decision);
            }
            _ => panic!("what is {words:?}?"),
        }
        std::mem::take(&mut self.trace)
    }

    fn say(&mut self, text: impl AsRef<str>) {
        writeln!(self.trace, "{}", text.as_ref()).unwrap();
    }

    fn set_topic(&mut self, name: &str, partitions: u64) {
        self.image.zxid.0 += 1;
        let known = self.image.topic(name).map(|topic| topic.id);
        let id = known.unwrap_or_else(|| {
            let mut id = TopicId::ZERO;
            id.0[..name.len()].copy_from_slice(name.as_bytes());
            // A topic that is created again gets another ID.
            id.0[15] = self.image.zxid.0 as u8;
            id
        });
        let name: Arc<str> = name.into();
        let partitions = vec![PartitionImage::default(); partitions as usize];
        let topic =
            TopicImage { name: name.clone(), id, partitions, node_version: 0, czxid: Zxid(1) };
        self.image.topics.insert(name.clone(), Arc::new(topic));
        self.image.topic_names.insert(id, name.clone());
        self.group.topics_changed([&*name]);
    }

    fn drop_topic(&mut self, name: &str) {
        self.image.zxid.0 += 1;
        // `topic_names` keeps the name, so that the trace can show it.
        self.image.topics.remove(name).expect("no such topic");
        self.group.topics_changed([name]);
    }

    fn configure(&mut self, step: &Step) {
        let settings = &mut self.settings;
        let set = |name: &str, place: &mut i32| {
            *place = number(step, name).map_or(*place, |value| value as i32);
        };
        set("heartbeat", &mut settings.heartbeat_interval_ms);
        set("session", &mut settings.session_timeout_ms);
        set("interval", &mut settings.assignment_interval_ms);
        if let Some(size) = number(step, "size") {
            settings.size_max = size as usize;
        }
        if let Some(names) = step.value("assignors") {
            settings.assignors = names.split(',').filter_map(Assignor::from_name).collect();
        }
    }

    fn request(&self, member: &str, epoch: i32, step: &Step) -> Request {
        let mut owned = match step.value("owns") {
            None => None,
            Some("all") => self.responses.get(member).map(|(_, assignment)| assignment.clone()),
            Some("nothing") => Some(Assignment::new()),
            Some(partitions) => Some(self.partitions(partitions)),
        };
        if epoch == 0 {
            owned = Some(owned.unwrap_or_default());
        }
        let topics = |owned: Assignment| {
            let topic = |(topic_id, all): (TopicId, BTreeSet<i32>)| {
                let partitions = all.into_iter().collect();
                TopicPartitions { topic_id, partitions, ..TopicPartitions::default() }
            };
            owned.into_iter().map(topic).collect()
        };
        let names = |names: &str| {
            names.split(',').filter(|name| !name.is_empty()).map(Into::into).collect()
        };
        let rebalance = step.value("rebalance").map(|ms| ms.parse().unwrap());
        Request {
            group_id: "g".into(),
            member_id: member.into(),
            member_epoch: epoch,
            instance_id: step.value("instance").map(Into::into),
            rack_id: step.value("rack").map(Into::into),
            rebalance_timeout_ms: rebalance.unwrap_or(if epoch == 0 { 60_000 } else { -1 }),
            subscribed_topic_names: step.value("topics").map(names),
            subscribed_topic_regex: step.value("regex").map(Into::into),
            server_assignor: step.value("assignor").map(Into::into),
            topic_partitions: owned.map(topics),
            ..Request::default()
        }
    }

    fn beat(&mut self, member: &str, epoch: i32, step: &Step) {
        let request = self.request(member, epoch, step);
        match self.decide(&request) {
            Err(GroupError { code, message }) => {
                self.say(format!("{code}: {}", message.unwrap_or_default()));
            }
            Ok(decision) => {
                // Lets the next heartbeat skip the check of the topics, unless the group epoch
                // changes.
                self.group.topics_checked(&decision);
                let HeartbeatResult { member_epoch, assignment, .. } = decision.response.clone();
                let last = self.responses.entry(member.to_owned()).or_default();
                last.0 = member_epoch;
                let mut text = format!("epoch {member_epoch}");
                if let Some(assignment) = assignment {
                    last.1 = assignment.clone();
                    write!(text, ", is to own {}", self.show(&assignment)).unwrap();
                }
                self.say(text);
                self.apply(decision);
            }
        }
    }

    fn decide(&self, request: &Request) -> Result<ConsumerDecision<HeartbeatResult>, GroupError> {
        validate(request, 1, &self.settings)?;
        let context =
            ConsumerContext { now: self.now, image: &self.image, settings: &self.settings };
        if is_leaving(request.member_epoch) {
            return self.group.leave(request, &context);
        }
        self.group.heartbeat(request, &GroupClient::new("client", "/h"), &context)
    }

    /// Does the broker's part of a decision: logs and replays its records, and changes the timers.
    fn apply<R>(&mut self, decision: ConsumerDecision<R>) {
        for record in decision.records {
            let text = self.show_record(&record);
            self.say(format!("  {text}"));
            // Every record decodes to what was encoded.
            let bytes = record.encode().unwrap();
            assert_eq!(ConsumerGroupRecord::decode(&bytes).unwrap().as_ref(), Some(&record));
            self.group.replay(&record);
            self.log.push(record);
        }
        for timer in decision.timers {
            match timer {
                TimerChange::Set(timer, at_ms) => {
                    // Every heartbeat sets a session timer, which would only be noise.
                    if let ConsumerTimer::Rebalance(id) = &timer {
                        let ms = at_ms - self.now.monotonic_ms;
                        self.say(format!("  {id} has {ms} ms to give up partitions"));
                    }
                    self.timers.insert(timer, at_ms);
                }
                TimerChange::Cancel(timer) => {
                    self.timers.remove(&timer);
                }
            }
        }
    }

    fn pass(&mut self, ms: u64) {
        let end_ms = self.now.monotonic_ms + ms;
        loop {
            let next = self.timers.iter().min_by_key(|(timer, at_ms)| (**at_ms, (*timer).clone()));
            let next = next.map(|(timer, at_ms)| (timer.clone(), *at_ms));
            let Some((timer, at_ms)) = next.filter(|(_, at_ms)| *at_ms <= end_ms) else { break };
            self.timers.remove(&timer);
            self.set_time(at_ms);
            let what = match &timer {
                ConsumerTimer::Session(id) => format!("{id} was silent for too long"),
                ConsumerTimer::Rebalance(id) => format!("{id} did not give up partitions in time"),
                ConsumerTimer::Join(id) => format!("{id} did not join again in time"),
                ConsumerTimer::Sync(id) => format!("{id} did not ask for its assignment in time"),
            };
            self.say(format!("after {} ms: {what}", at_ms - (end_ms - ms)));
            let context =
                ConsumerContext { now: self.now, image: &self.image, settings: &self.settings };
            let gone = self.group.expired_member(&timer);
            if let Some(decision) = gone.and_then(|id| self.group.remove(id, &context)) {
                self.apply(decision);
            }
        }
        self.set_time(end_ms);
    }

    fn set_time(&mut self, ms: u64) {
        self.now = Now { monotonic_ms: ms, wall_time_ms: ms as i64, is_clock_trusted: true };
    }

    fn commit(&mut self, member: &str, partitions: &str, step: &Step) {
        let committer = Committer {
            member_id: if member == "nobody" { "" } else { member },
            member_epoch: step.value("epoch").unwrap().parse().unwrap(),
            api_version: step.value("version").map_or(9, |version| version.parse().unwrap()),
        };
        let partitions = self.partitions(partitions);
        let committable = match self.group.check_commit(&committer) {
            Ok(committable) => committable,
            Err(error) => return self.say(error.to_string()),
        };
        let mut lines = Vec::new();
        for (topic, all) in &partitions {
            for partition in all {
                let result = committable.check(Some(topic), *partition);
                let code = result.err().unwrap_or(ErrorCode::None);
                lines.push(format!("{}-{partition}: {code}", self.name(*topic)));
            }
        }
        self.say(lines.join("\n"));
    }

    fn restart(&mut self) {
        let mut group = ConsumerGroup::new(&"g".into());
        for record in &self.log {
            group.replay(record);
        }
        let context =
            ConsumerContext { now: self.now, image: &self.image, settings: &self.settings };
        let loaded = group.loaded(&context);
        // Resets the state that is not recorded, so that the groups can be compared.
        let _ = self.group.loaded(&context);
        assert_eq!(group, self.group, "the records do not describe the group");
        self.group = group;
        self.timers.clear();
        self.apply(loaded);
    }

    fn describe(&mut self) {
        let group = self.group.describe(&self.settings, &self.image);
        let (state, assignor) = (group.group_state.as_str(), group.assignor_name.as_str());
        let (epoch, assigned) = (group.group_epoch, group.assignment_epoch);
        self.say(format!("{state}, epoch {epoch}, assigned for {assigned} by {assignor}"));
        let show = |assignment: &response::Assignment| {
            let mut all = Assignment::new();
            for topic in &assignment.topic_partitions {
                all.insert(topic.topic_id, topic.partitions.iter().copied().collect());
            }
            self.show(&all)
        };
        let lines = group.members.iter().map(|member| {
            let (owns, target) = (show(&member.assignment), show(&member.target_assignment));
            let target =
                if target == owns { "".to_owned() } else { format!(", is to own {target}") };
            format!("{} in epoch {} owns {owns}{target}", member.member_id, member.member_epoch)
        });
        let lines: Vec<String> = lines.collect();
        if !lines.is_empty() {
            self.say(lines.join("\n"));
        }
    }

    /// Partitions of the form `foo:0,1;bar:2`.
    fn partitions(&self, text: &str) -> Assignment {
        let topic = |text: &str| {
            let (name, partitions) = text.split_once(':').unwrap();
            let id = self.image.topic_names.iter().find(|(_, known)| &***known == name);
            let partitions = partitions.split(',').map(|partition| partition.parse().unwrap());
            (*id.expect("no such topic").0, partitions.collect())
        };
        text.split(';').map(topic).collect()
    }

    fn name(&self, topic: TopicId) -> &str {
        self.image.topic_names.get(&topic).map_or("?", |name| name)
    }

    fn show(&self, assignment: &Assignment) -> String {
        let topic = |(id, partitions): (&TopicId, &BTreeSet<i32>)| {
            let partitions: Vec<String> = partitions.iter().map(ToString::to_string).collect();
            format!("{}:{}", self.name(*id), partitions.join(","))
        };
        let topics: Vec<String> = assignment.iter().map(topic).collect();
        if topics.is_empty() { "nothing".to_owned() } else { topics.join(";") }
    }

    fn show_record(&self, record: &ConsumerGroupRecord) -> String {
        match record {
            ConsumerGroupRecord::Member(key, None) => format!("{} is no member", key.member_id),
            ConsumerGroupRecord::Member(key, Some(value)) => {
                let mut text = format!("{} subscribes to", key.member_id);
                for name in &value.subscribed_topic_names {
                    write!(text, " {name}").unwrap();
                }
                let said = [
                    ("regex", &value.subscribed_topic_regex),
                    ("instance", &value.instance_id),
                    ("rack", &value.rack_id),
                    ("assignor", &value.server_assignor),
                ];
                for (name, value) in said {
                    if let Some(value) = value.as_ref().filter(|value| !value.is_empty()) {
                        write!(text, " {name}={value}").unwrap();
                    }
                }
                text
            }
            ConsumerGroupRecord::Group(_, None) => "the group is gone".to_owned(),
            ConsumerGroupRecord::Group(_, Some(value)) => format!("group epoch {}", value.epoch),
            ConsumerGroupRecord::Partitions(_) => "no metadata of topics".to_owned(),
            ConsumerGroupRecord::Regex(key, None) => {
                format!("{} is not used", key.regular_expression)
            }
            ConsumerGroupRecord::Regex(key, Some(value)) => {
                format!("{} stands for {}", key.regular_expression, join(&value.topics))
            }
            ConsumerGroupRecord::Target(key, None) => format!("{} has no target", key.member_id),
            ConsumerGroupRecord::Target(key, Some(value)) => {
                let topics = value.topic_partitions.iter();
                let target = topics.map(|t| (t.topic_id, t.partitions.iter().copied().collect()));
                let target = self.show(&target.collect());
                format!("{} is to own {target}", key.member_id)
            }
            ConsumerGroupRecord::Assignment(_, None) => "no assignment".to_owned(),
            ConsumerGroupRecord::Assignment(_, Some(value)) => {
                format!("assigned for epoch {}", value.assignment_epoch)
            }
            ConsumerGroupRecord::Progress(key, None) => format!("{} owns nothing", key.member_id),
            ConsumerGroupRecord::Progress(key, Some(value)) => {
                let mut member = ConsumerMember::default();
                member.set_progress(value);
                let owns = self.show(&member.assignment());
                let (state, epoch) = (member.progress.state, member.progress.epoch);
                let previous = member.progress.previous_epoch;
                let id = &key.member_id;
                let gone = Progress { assigned: member.progress.revoking, ..Progress::default() };
                let mut text = format!("{id} in epoch {epoch} after {previous} owns {owns}");
                if !gone.assigned.is_empty() {
                    write!(text, " and gives up {}", self.show(&gone.assignment())).unwrap();
                }
                format!("{text}: {state:?}")
            }
        }
    }
}

fn join(names: &[KafkaString]) -> String {
    names.iter().map(|name| name.as_str()).collect::<Vec<_>>().join(" ")
}

fn number(step: &Step, name: &str) -> Option<u64> {
    step.value(name).map(|value| value.parse().unwrap())
}

#[test]
fn consumer_groups() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios/groups/consumer");
    datadriven::run_files(&folder, World::new, World::run);
}
