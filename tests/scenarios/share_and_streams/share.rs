//! The commands of scenarios of share groups.
//!
//! ```text
//! join NAME TOPIC,...           a heartbeat with epoch 0
//! beat NAME [epoch=N] [topics=TOPIC,...]   by default with the epoch of its last response
//! leave NAME
//! alter TOPIC-PARTITION=OFFSET ...
//! delete-state [TOPIC ...]      of these topics, or of all
//! finish [fail=INDEX]           the oldest change is answered; one partition may fail
//! ```

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;

use ottla_groups::assignors::Assignment;
use ottla_groups::decision::{GroupClient, GroupError};
use ottla_groups::share::state::{StateChange, StateWork};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::share_group_heartbeat::ShareGroupHeartbeatRequest;
use ottla_tests::datadriven::{self, Step};

use super::{World, numbers};

pub(super) struct ShareWorld {
    pub world: World,
    /// The epoch and the assignment in each member's last response.
    pub members: BTreeMap<String, (i32, Assignment)>,
    /// The changes that the share coordinators have not answered yet.
    pub changes: VecDeque<StateChange>,
}

impl ShareWorld {
    pub(super) fn new() -> Self {
        Self { world: World::new(), members: BTreeMap::new(), changes: VecDeque::new() }
    }

    pub(super) fn run(&mut self, step: &Step) -> String {
        let words: Vec<&str> = step.words.iter().map(String::as_str).collect();
        match words[..] {
            ["join", name, topics] => self.beat(name, 0, Some(topics)),
            ["beat", name, ..] => {
                let last = || self.members[name].0;
                let epoch = step.value("epoch").map_or_else(last, |it| it.parse().unwrap());
                self.beat(name, epoch, step.value("topics"));
            }
            ["leave", name] => self.beat(name, -1, None),
            ["alter", ..] => {
                let offsets = words[1..].iter().map(|word| {
                    let (partition, offset) = word.split_once('=').unwrap();
                    let (topic, partition) = partition.split_once('-').unwrap();
                    let id = self.world.image.topic(topic).unwrap().id;
                    (id, partition.parse().unwrap(), offset.parse().unwrap())
                });
                let offsets = offsets.collect();
                let begun = self.world.ask(|it, turn| it.alter_share_offsets("g", offsets, turn));
                self.begin(begun);
            }
            ["delete-state", ..] => {
                let names = self.world.topics.clone();
                let is_doomed = |id: &_| words.len() == 1 || words.contains(&names[id].as_str());
                let begun = self.world.ask(|it, turn| it.delete_share_state("g", is_doomed, turn));
                self.begin(begun);
            }
            ["finish", ..] => {
                let change = self.changes.pop_front().unwrap();
                let mut results = vec![Ok(()); size(&change)];
                if let Some(index) = step.value("fail") {
                    results[index.parse::<usize>().unwrap()] =
                        Err(ErrorCode::CoordinatorNotAvailable);
                }
                self.finish(&change, &results);
            }
            _ => self.world.run(step),
        }
        std::mem::take(&mut self.world.trace)
    }

    pub(super) fn finish(&mut self, change: &StateChange, results: &[Result<(), ErrorCode>]) {
        let ended = self.world.ask(|it, turn| it.share_state_changed("g", change, results, turn));
        if let Err(error) = ended {
            self.world.say_error("refused", &error);
        }
    }

    fn begin(&mut self, begun: Result<StateChange, GroupError>) {
        let change = match begun {
            Ok(change) => change,
            Err(error) => return self.world.say_error("refused", &error),
        };
        let names = &self.world.topics;
        let (verb, partitions): (_, Vec<String>) = match &change.work {
            StateWork::Initialize(all) => {
                let each =
                    all.iter().map(|(id, at, offset)| format!("{}-{at}={offset}", names[id]));
                ("initialize", each.collect())
            }
            StateWork::Delete(all) => {
                ("delete", all.iter().map(|(id, at)| format!("{}-{at}", names[id])).collect())
            }
        };
        let text = format!("asks to {verb} [{}] in epoch {}", partitions.join(" "), change.epoch);
        self.world.say(&text);
        self.changes.push_back(change);
    }

    fn beat(&mut self, name: &str, member_epoch: i32, topics: Option<&str>) {
        let request = ShareGroupHeartbeatRequest {
            group_id: "g".into(),
            member_id: name.into(),
            member_epoch,
            subscribed_topic_names: topics.map(|all| all.split(',').map(Into::into).collect()),
            ..ShareGroupHeartbeatRequest::default()
        };
        let client = GroupClient::new(name, "/here");
        let reply = match self.world.ask(|it, turn| it.share_heartbeat(&request, &client, turn)) {
            Ok(reply) => reply,
            Err(error) => return self.world.say_error(name, &error),
        };
        let (response, known) = (reply.response, self.members.entry(name.to_owned()).or_default());
        known.0 = response.member_epoch;
        let mut text = format!("{name}: epoch {}", response.member_epoch);
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.into_iter();
            known.1 = topics.map(|it| (it.topic_id, it.partitions.into_iter().collect())).collect();
            let each = known
                .1
                .iter()
                .map(|(id, all)| format!("{}:{}", self.world.topics[id], numbers(all)));
            text += &format!(", has [{}]", each.collect::<Vec<_>>().join(" "));
        }
        if (1..5000).contains(&response.heartbeat_interval_ms) {
            text += ", asks again soon";
        }
        self.world.say(&text);
        if let Some(change) = reply.change {
            self.begin(Ok(change));
        }
    }
}

fn size(change: &StateChange) -> usize {
    match &change.work {
        StateWork::Initialize(all) => all.len(),
        StateWork::Delete(all) => all.len(),
    }
}

#[test]
fn share_groups() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios/share_groups");
    datadriven::run_files(&folder, ShareWorld::new, ShareWorld::run);
}
