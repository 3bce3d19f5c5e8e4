//! `ottla topics describe`: configs, replicas, offsets and sizes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use ottla_client::admin::{Admin, ConfigEntry, ConfigResource, ConfigSource};
use ottla_client::cluster::{EARLIEST_TIMESTAMP, Isolation, LATEST_TIMESTAMP};
use ottla_common::quantities::{duration_text, size_text};
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_operations::bucket::BucketStatus;
use ottla_operations::lag::Offsets;
use ottla_operations::retained::{self, RetainedAges};
use ottla_operations::topics::{Partition, Topic, describe, leader};
use ottla_operations::{configs, mirror, record_offsets};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::output::{Color, Output, paint, printable};
use crate::partitions::warn_of_failures;

/// How long the leaders may take. The description matters most while one of them hangs.
const LEADER_TIMEOUT: Duration = Duration::from_millis(1_200);

/// What the leaders report of their logs.
#[derive(Default)]
struct Logs {
    starts: Offsets,
    ends: Offsets,
    sizes: BTreeMap<TopicPartition, i64>,
}

/// Without `with_logs`, leaders are asked only about topics with a floor.
pub(crate) async fn run(
    output: Output,
    admin: &Admin,
    names: &[String],
    with_logs: bool,
) -> anyhow::Result<()> {
    let topics = describe(admin, names).await?;
    let logs = if with_logs { Logs::read(admin, &topics).await } else { Logs::default() };
    // A user who may not describe the cluster sees no mirrors.
    let links = match with_logs {
        true => mirror::links(admin, LEADER_TIMEOUT).await.unwrap_or_default(),
        false => Vec::new(),
    };
    let mut bucket: Option<BucketStatus> = None;
    let (all_configs, ages) = configs_and_ages(admin, &topics).await;
    for (number, (topic, configs)) in topics.iter().zip(all_configs).enumerate() {
        let name = topic.name.as_deref().unwrap_or_default();
        let configs = configs?;
        let floor_ms = retained::floor_ms(&configs);
        let set = configs.iter().filter(|entry| entry.source != ConfigSource::Default);
        let set: Vec<(&str, &str)> =
            set.map(|entry| (entry.name.as_str(), configs::value_text(entry))).collect();
        let mirrored = mirror::find_topic(&links, name);
        let is_tiered = with_logs && set.contains(&("remote.storage.enable", "true"));
        if is_tiered && bucket.is_none() {
            bucket = Some(BucketStatus::read(admin.cluster(), LEADER_TIMEOUT).await);
        }
        let remote = bucket.as_ref().and_then(|it| it.remote_bytes(name, topic.partitions.len()));
        if output.json {
            let configs: serde_json::Map<String, Value> =
                set.iter().map(|(key, value)| ((*key).to_owned(), (*value).into())).collect();
            let partitions = topic.partitions.iter().map(|partition| {
                let mut object = partition_json(partition);
                if with_logs {
                    logs.add_to(&mut object, &TopicPartition::new(name, partition.partition_index));
                }
                object
            });
            let mut object = json!({
                "topic": name,
                "id": topic.topic_id.to_string(),
                "configs": configs,
                "partitions": partitions.collect::<Vec<_>>(),
            });
            if let Some((link, topic)) = mirrored {
                object["mirror"] = json!({
                    "name": link.name,
                    "state": mirror::Progress::of_topic(link, topic).phase,
                    "lag": topic.lag,
                    "stopped": topic.stopped,
                });
            }
            if is_tiered {
                object["bucket_bytes"] = json!(remote);
            }
            if floor_ms.is_some() {
                object["retained_ms"] = json!(ages.get(name).copied().flatten());
            }
            output.value(&object)?;
            continue;
        }
        let gap = if number == 0 { "" } else { "\n" };
        output.line(format_args!("{gap}{} ({})", paint(Color::Bold, name), topic.topic_id))?;
        if let Some((link, topic)) = mirrored {
            output.line(printable(&mirror::topic_sentence(link, topic)))?;
            for sentence in mirror::stop_sentences(topic) {
                output.line(paint(Color::Red, sentence))?;
            }
        }
        if is_tiered {
            let size = remote.map_or("unknown".to_owned(), |bytes| size_text(bytes as f64));
            output.line(format_args!("In the bucket: {size}. SIZE is what is on the disks."))?;
        }
        if let Some(floor_ms) = floor_ms {
            output.line(retained_line(&ages, name, floor_ms))?;
        }
        for (key, value) in set {
            output.line(printable(&format!("{key} = {value}")))?;
        }
        output.rows(
            [
                "partition",
                "leader",
                "epoch",
                "replicas",
                "isr",
                "elr",
                "offline",
                "start",
                "end",
                "size",
            ],
            topic.partitions.iter().map(|partition| logs.row(name, partition)),
        )?;
    }
    Ok(())
}

/// The configs of each topic up to the first failure, and the ages of those with a floor. The ages
/// are read together, so that a silent leader costs one timeout.
async fn configs_and_ages(
    admin: &Admin,
    topics: &[Topic],
) -> (Vec<anyhow::Result<Vec<ConfigEntry>>>, RetainedAges) {
    let mut all = Vec::new();
    let mut with_floor = Vec::new();
    for topic in topics {
        let name = topic.name.as_deref().unwrap_or_default();
        match configs::describe(admin, ConfigResource::topic(name)).await {
            Ok(configs) => {
                if retained::floor_ms(&configs).is_some() {
                    let numbers = topic.partitions.iter().map(|each| each.partition_index);
                    with_floor.extend(numbers.map(|number| TopicPartition::new(name, number)));
                }
                all.push(Ok(configs));
            }
            Err(error) => {
                all.push(Err(anyhow::Error::from(error)));
                break;
            }
        }
    }
    (all, retained::read(admin.cluster(), &with_floor, LEADER_TIMEOUT).await)
}

fn retained_line(ages: &RetainedAges, topic: &str, floor_ms: u64) -> String {
    let kept = match ages.get(topic) {
        Some(Some(age_ms)) => format!("the last {}", duration_text(*age_ms)),
        Some(None) => "no records with a timestamp".to_owned(),
        None => "unknown".to_owned(),
    };
    format!("Retained: {kept}. The floor (retention.min.ms) is {}.", duration_text(floor_ms))
}

impl Logs {
    async fn read(admin: &Admin, topics: &[Topic]) -> Self {
        let mut leaders = BTreeMap::new();
        for topic in topics {
            for partition in &topic.partitions {
                let name = topic.name.as_deref().unwrap_or_default();
                let name = TopicPartition::new(name, partition.partition_index);
                leaders.insert(name, leader(partition));
            }
        }
        let names: Vec<TopicPartition> = leaders.keys().cloned().collect();
        let list = |timestamp| {
            let isolation = Isolation::ReadUncommitted;
            record_offsets::list(admin.cluster(), &names, timestamp, isolation, LEADER_TIMEOUT)
        };
        let (starts, ends, sizes) =
            tokio::join!(list(EARLIEST_TIMESTAMP), list(LATEST_TIMESTAMP), sizes(admin, &leaders));
        warn_of_failures("the list of offsets", &ends.failures);
        Self { starts: starts.offsets, ends: ends.offsets, sizes }
    }

    fn row(&self, topic: &str, partition: &Partition) -> [Value; 10] {
        let name = TopicPartition::new(topic, partition.partition_index);
        [
            partition.partition_index.into(),
            leader(partition).into(),
            partition.leader_epoch.into(),
            partition.replica_nodes.clone().into(),
            partition.isr_nodes.clone().into(),
            partition.eligible_leader_replicas.clone().unwrap_or_default().into(),
            partition.offline_replicas.clone().into(),
            self.starts.get(&name).copied().into(),
            self.ends.get(&name).map_or("unknown".into(), |end| (*end).into()),
            self.sizes.get(&name).map(|size| size_text(*size as f64)).into(),
        ]
    }

    fn add_to(&self, object: &mut Value, name: &TopicPartition) {
        object["start_offset"] = json!(self.starts.get(name));
        object["end_offset"] = json!(self.ends.get(name));
        object["size_bytes"] = json!(self.sizes.get(name));
    }
}

fn partition_json(partition: &Partition) -> Value {
    json!({
        "partition": partition.partition_index,
        "leader": leader(partition),
        "leader_epoch": partition.leader_epoch,
        "replicas": partition.replica_nodes,
        "isr": partition.isr_nodes,
        "elr": partition.eligible_leader_replicas,
        "offline": partition.offline_replicas,
    })
}

/// The size of each leader's log. A user who may not describe the cluster gets none.
async fn sizes(
    admin: &Admin,
    leaders: &BTreeMap<TopicPartition, Option<i32>>,
) -> BTreeMap<TopicPartition, i64> {
    let brokers: BTreeSet<i32> = leaders.values().flatten().copied().collect();
    // All topics: to name some, the client would have to look up each.
    let dirs_of = |id: &i32| timeout(LEADER_TIMEOUT, admin.describe_log_dirs(BrokerId(*id), None));
    let answers = join_all(brokers.iter().map(dirs_of)).await;
    let mut sizes = BTreeMap::new();
    for (broker, dirs) in brokers.into_iter().zip(answers) {
        for topic in dirs.into_iter().flatten().flatten().flat_map(|dir| dir.topics) {
            for log in topic.partitions.iter().filter(|log| !log.is_future_key) {
                let name = TopicPartition::new(topic.name.as_str(), log.partition_index);
                if leaders.get(&name) == Some(&Some(broker)) {
                    sizes.insert(name, log.partition_size);
                }
            }
        }
    }
    sizes
}
