//! The commands of scenarios of streams groups.
//!
//! ```text
//! topology [epoch=N]            what members send from now on, with a line for each subtopology:
//!   [reads=TOPIC,...] [repartitioned=TOPIC[:PARTITIONS],...] [writes=TOPIC,...] [stores=TOPIC,...]
//!   [joins=all]                 all that it reads is one copartition group
//! join NAME [process=P] [instance=I] [endpoint=PORT] [tag=KEY:VALUE] [state=TASK,...]
//! beat NAME [epoch=N] [owns=TASK,...] [shutdown=true]
//! leave NAME | pause NAME       epoch -1 | -2
//! create                        creates the internal topics that the last response has asked for
//! ```
//!
//! Subtopologies are numbered from 0, and `1_2` is partition 2 of subtopology 1. By default a
//! member is alone in its process, and a heartbeat has the epoch and tasks of its last response.

use std::collections::BTreeMap;
use std::path::Path;

use ottla_groups::decision::{GroupClient, GroupError};
use ottla_groups::streams::heartbeat::{StreamsHeartbeat, StreamsReply};
use ottla_groups::streams::validation::validate_names;
use ottla_protocol::messages::records::streams_group_topology::TopicInfo as MissingTopic;
use ottla_protocol::messages::streams_group_heartbeat::request::{
    CopartitionGroup, Endpoint, KeyValue, Subtopology, TaskIds, TaskOffset, TopicInfo, Topology,
};
use ottla_protocol::messages::streams_group_heartbeat::{
    StreamsGroupHeartbeatRequest as Request, StreamsGroupHeartbeatResponse as Response, response,
};
use ottla_protocol::wire::KafkaString;
use ottla_tests::datadriven::{self, Step, value_in, words};

use super::{World, numbers};

/// A subtopology and a partition.
pub(super) type Task = (KafkaString, i32);

/// What a client knows from its responses.
#[derive(Clone, Debug, Default)]
pub(super) struct Client {
    pub instance_id: Option<KafkaString>,
    pub epoch: i32,
    pub endpoint_epoch: i32,
    pub active: Vec<Task>,
    pub standby: Vec<Task>,
}

impl Client {
    pub(super) fn request(&self, name: &str) -> Request {
        let ids = |tasks: &[Task]| {
            let each = tasks.iter().map(|(id, partition)| TaskIds {
                subtopology_id: id.clone(),
                partitions: vec![*partition],
                ..TaskIds::default()
            });
            Some(each.collect())
        };
        Request {
            group_id: "g".into(),
            member_id: name.into(),
            member_epoch: self.epoch,
            instance_id: self.instance_id.clone(),
            endpoint_information_epoch: self.endpoint_epoch,
            active_tasks: ids(&self.active),
            standby_tasks: ids(&self.standby),
            warmup_tasks: Some(Vec::new()),
            ..Request::default()
        }
    }

    pub(super) fn take(&mut self, response: &Response) {
        (self.epoch, self.endpoint_epoch) =
            (response.member_epoch, response.endpoint_information_epoch);
        let tasks = |ids: &[response::TaskIds]| {
            let each = |it: &response::TaskIds| {
                Vec::from_iter(it.partitions.iter().map(|at| (it.subtopology_id.clone(), *at)))
            };
            ids.iter().flat_map(each).collect()
        };
        if let (Some(active), Some(standby)) = (&response.active_tasks, &response.standby_tasks) {
            (self.active, self.standby) = (tasks(active), tasks(standby));
        }
    }
}

pub(super) struct StreamsWorld {
    pub world: World,
    pub topology: Topology,
    clients: BTreeMap<String, Client>,
    missing: Vec<MissingTopic>,
}

fn list(text: Option<&str>) -> impl Iterator<Item = &str> {
    text.unwrap_or_default().split(',').filter(|item| !item.is_empty())
}

fn parse_tasks(text: Option<&str>) -> Vec<Task> {
    let parts = list(text).map(|task| task.split_once('_').unwrap());
    parts.map(|(id, partition)| (id.into(), partition.parse().unwrap())).collect()
}

pub(super) fn subtopology(number: usize, line: &str) -> Subtopology {
    let words = words(line);
    let names = |key| Vec::from_iter(list(value_in(&words, key)).map(KafkaString::from));
    let topics = |key| {
        let parts = list(value_in(&words, key)).map(|it| it.split_once(':').unwrap_or((it, "0")));
        Vec::from_iter(parts.map(|(name, partitions)| TopicInfo {
            name: name.into(),
            partitions: partitions.parse().unwrap(),
            ..TopicInfo::default()
        }))
    };
    let joined = value_in(&words, "joins").map(|_| CopartitionGroup {
        source_topics: (0..).take(names("reads").len()).collect(),
        repartition_source_topics: (0..).take(topics("repartitioned").len()).collect(),
        ..CopartitionGroup::default()
    });
    Subtopology {
        subtopology_id: number.to_string().into(),
        source_topics: names("reads"),
        repartition_source_topics: topics("repartitioned"),
        repartition_sink_topics: names("writes"),
        state_changelog_topics: topics("stores"),
        copartition_groups: Vec::from_iter(joined),
        ..Subtopology::default()
    }
}

impl StreamsWorld {
    pub(super) fn new() -> Self {
        let (topology, clients, missing) = Default::default();
        Self { world: World::new(), topology, clients, missing }
    }

    fn run(&mut self, step: &Step) -> String {
        let words: Vec<&str> = step.words.iter().map(String::as_str).collect();
        match words[..] {
            ["topology", ..] => {
                let parts = step.input().iter().enumerate().map(|(at, line)| subtopology(at, line));
                self.topology.subtopologies = parts.collect();
                self.topology.epoch = step.value("epoch").map_or(0, |it| it.parse().unwrap());
            }
            ["join", name, ..] => self.join(name, step),
            [verb @ ("beat" | "leave" | "pause"), name, ..] => {
                let mut client = self.clients.get(name).cloned().unwrap_or_default();
                let epoch = step.value("epoch").map_or(client.epoch, |it| it.parse().unwrap());
                client.epoch = match verb {
                    "leave" => -1,
                    "pause" => -2,
                    _ => epoch,
                };
                if let Some(owned) = step.value("owns") {
                    client.active = parse_tasks(Some(owned));
                }
                let shutdown_application = step.value("shutdown").is_some();
                self.tell(name, &Request { shutdown_application, ..client.request(name) });
            }
            ["create"] => {
                for topic in self.create_missing() {
                    self.world.say(&format!("{} has {} partitions", topic.name, topic.partitions));
                }
            }
            _ => self.world.run(step),
        }
        std::mem::take(&mut self.world.trace)
    }

    pub(super) fn create_missing(&mut self) -> Vec<MissingTopic> {
        for topic in &self.missing {
            self.world.set_topic(&topic.name, usize::try_from(topic.partitions).unwrap());
        }
        std::mem::take(&mut self.missing)
    }

    pub(super) fn joining(&self, client: &Client, name: &str, process: &str) -> Request {
        Request {
            topology: Some(self.topology.clone()),
            rebalance_timeout_ms: 20_000,
            process_id: Some(process.into()),
            ..client.request(name)
        }
    }

    fn join(&mut self, name: &str, step: &Step) {
        let client =
            Client { instance_id: step.value("instance").map(Into::into), ..Client::default() };
        let mut request = self.joining(&client, name, step.value("process").unwrap_or(name));
        request.user_endpoint = step.value("endpoint").map(|port| Endpoint {
            host: "host".into(),
            port: port.parse().unwrap(),
            ..Endpoint::default()
        });
        request.client_tags =
            step.value("tag").and_then(|it| it.split_once(':')).map(|(key, value)| {
                vec![KeyValue { key: key.into(), value: value.into(), ..KeyValue::default() }]
            });
        let offsets =
            parse_tasks(step.value("state")).into_iter().map(|(subtopology_id, partition)| {
                TaskOffset { subtopology_id, partition, offset: 100, ..TaskOffset::default() }
            });
        request.task_offsets = Some(offsets.collect());
        self.clients.insert(name.to_owned(), client);
        self.tell(name, &request);
    }

    pub(super) fn send(&mut self, request: &Request) -> Result<Response, GroupError> {
        request.topology.as_ref().map_or(Ok(()), validate_names)?;
        let client = GroupClient::new("client", "/here");
        let heartbeat = StreamsHeartbeat { request, api_version: 1, client: &client };
        let StreamsReply { response, missing_topics } =
            self.world.ask(|shard, turn| shard.streams_heartbeat(heartbeat, turn))?;
        self.missing = missing_topics;
        Ok(response)
    }

    /// Sends a request, and prints its response.
    fn tell(&mut self, name: &str, request: &Request) {
        let response = match self.send(request) {
            Ok(response) => response,
            Err(error) => return self.world.say_error(name, &error),
        };
        let client = self.clients.entry(name.to_owned()).or_default();
        client.take(&response);
        let mut text = format!("{name}: epoch {}", response.member_epoch);
        if response.active_tasks.is_some() {
            let [active, standby] = [&client.active, &client.standby].map(|tasks| {
                Vec::from_iter(tasks.iter().map(|(id, at)| format!("{id}_{at}"))).join(" ")
            });
            text += &format!(", active [{active}], standby [{standby}]");
        }
        self.world.say(&text);
        for status in response.status.iter().flatten() {
            self.world.say(&format!("  status {}: {}", status.status_code, status.status_detail));
        }
        for entry in response.partitions_by_user_endpoint.iter().flatten() {
            let [active, standby] =
                [&entry.active_partitions, &entry.standby_partitions].map(|all| {
                    let each =
                        all.iter().map(|it| format!("{}:{}", it.topic, numbers(&it.partitions)));
                    Vec::from_iter(each).join(" ")
                });
            let port = entry.user_endpoint.port;
            self.world.say(&format!("  port {port} serves [{active}], standby [{standby}]"));
        }
    }
}

#[test]
fn streams_groups() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios/streams_groups");
    datadriven::run_files(&folder, StreamsWorld::new, StreamsWorld::run);
}
