//! `ottla cluster status`: the load of each broker and the health of the partitions. `ottla top`
//! shares `survey`.

use std::collections::BTreeMap;

use anyhow::Context;
use ottla_client::admin::{Admin, ConfigResource};
use ottla_common::types::BrokerId;
use ottla_protocol::{metadata_age, open_listeners};
use serde_json::{Value, json};

use crate::commands::configs;
use crate::commands::topics::{self, Partition, Topic, leader};
use crate::output::{Output, size_text};

/// How many under-replicated and offline partitions are named one by one.
const NAMED_MAX: usize = 20;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BrokerLoad {
    leaders: usize,
    replicas: usize,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Health {
    pub partitions: usize,
    pub under_replicated: Vec<String>,
    pub offline: Vec<String>,
    /// The number of partitions that have a leader other than their first replica.
    not_preferred: usize,
}

pub async fn print(output: Output, admin: &Admin) -> anyhow::Result<()> {
    let cluster = admin.describe_cluster(true).await?;
    let described = topics::describe(admin, &[]).await?;
    let moving = admin.list_partition_reassignments().await?;
    // Present only if the answering broker has lost the coordinators.
    let metadata_age = metadata_age::get(&cluster);
    let (loads, health) = survey(&described);
    let mut rows: Vec<[Value; 8]> = Vec::new();
    for broker in &cluster.brokers {
        let id = BrokerId(broker.broker_id);
        let load = loads.get(&id.0).copied().unwrap_or_default();
        let role = if id.0 == cluster.controller_id { "controller" } else { "-" };
        let is_cordoned = is_cordoned(admin, id).await;
        let is_cordoned = is_cordoned.inspect_err(|error| eprintln!("Warning: {error:#}"));
        let state = state(is_cordoned.unwrap_or(false), load);
        rows.push([
            id.0.into(),
            format!("{}:{}", broker.host, broker.port).into(),
            broker.rack.as_deref().into(),
            role.into(),
            state.into(),
            load.leaders.into(),
            load.replicas.into(),
            disk(output, admin, id).await,
        ]);
    }
    // A broker that has replicas but is not in the response is down.
    for (id, load) in &loads {
        if cluster.brokers.iter().all(|broker| broker.broker_id != *id) {
            let unknown = Value::Null;
            let (leaders, replicas) = (load.leaders.into(), load.replicas.into());
            let state = "down".into();
            let none = unknown.clone();
            let role = "-".into();
            rows.push([(*id).into(), none.clone(), none, role, state, leaders, replicas, unknown]);
        }
    }
    // The listeners that accept anyone without a login.
    let open = cluster.brokers.iter().map(|broker| (broker.broker_id, open_listeners::get(broker)));
    let open: BTreeMap<i32, Vec<String>> = open.filter(|(_, names)| !names.is_empty()).collect();
    let head = ["broker", "address", "rack", "role", "state", "leaders", "replicas", "disk"];
    if output.json {
        let names = |row: [Value; 8]| {
            let pairs = head.iter().map(|name| (*name).to_owned()).zip(row);
            Value::Object(pairs.collect())
        };
        return output.value(&json!({
            "cluster_id": cluster.cluster_id.as_str(),
            "metadata_age_seconds": metadata_age.map(|age| age.as_secs()),
            "brokers": rows.into_iter().map(names).collect::<Vec<_>>(),
            "open_listeners": open,
            "topics": described.len(),
            "partitions": health.partitions,
            "under_replicated": health.under_replicated,
            "offline": health.offline,
            "not_preferred": health.not_preferred,
            "moving": moving.iter().map(|each| each.partition.to_string()).collect::<Vec<_>>(),
        }));
    }
    output.line(format_args!("cluster {}", cluster.cluster_id))?;
    if let Some(age) = metadata_age {
        output.line(format_args!(
            "This state is {} s old: the broker cannot reach the coordinators. Check that a \
             majority of them is running (\"ottla coordinator status\").",
            age.as_secs()
        ))?;
    }
    output.rows(head, rows)?;
    output.line(format_args!(
        "{} topics, {} partitions: {} under-replicated, {} offline, {} moving, {} without their \
         preferred leader",
        described.len(),
        health.partitions,
        health.under_replicated.len(),
        health.offline.len(),
        moving.len(),
        health.not_preferred
    ))?;
    for (what, names) in
        [("offline", &health.offline), ("under-replicated", &health.under_replicated)]
    {
        for name in names.iter().take(NAMED_MAX) {
            output.line(format_args!("{what}: {name}"))?;
        }
    }
    for (id, names) in open {
        let names = names.join(", ");
        let names = names.escape_debug();
        output
            .line(format_args!("open to anyone, without a login: broker {id}, listener {names}"))?;
    }
    Ok(())
}

fn state(is_cordoned: bool, load: BrokerLoad) -> &'static str {
    match (is_cordoned, load.replicas) {
        (false, _) => "up",
        (true, 0) => "drained",
        (true, _) => "draining",
    }
}

/// Whether the broker takes no new replicas because `cordoned.log.dirs` is `*` (KIP-1066).
pub async fn is_cordoned(admin: &Admin, broker: BrokerId) -> anyhow::Result<bool> {
    let entries = configs::describe(admin, ConfigResource::broker(broker)).await;
    let entries = entries.with_context(|| format!("cannot tell if broker {broker} is drained"))?;
    Ok(entries.iter().any(|entry| {
        let dirs = entry.value.as_deref().unwrap_or_default();
        entry.name == super::CORDON && dirs.split(',').any(|dir| dir.trim() == "*")
    }))
}

/// The size of all logs of a broker; null if it does not answer.
async fn disk(output: Output, admin: &Admin, broker: BrokerId) -> Value {
    let Ok(dirs) = admin.describe_log_dirs(broker, None).await else { return Value::Null };
    let topics = dirs.iter().flat_map(|dir| &dir.topics);
    let sizes =
        topics.flat_map(|topic| &topic.partitions).map(|partition| partition.partition_size);
    let size: i64 = sizes.sum();
    if output.json { size.into() } else { size_text(size as f64).into() }
}

pub fn survey(topics: &[Topic]) -> (BTreeMap<i32, BrokerLoad>, Health) {
    let mut loads: BTreeMap<i32, BrokerLoad> = BTreeMap::new();
    let mut health = Health::default();
    for topic in topics {
        for partition in &topic.partitions {
            for broker in &partition.replica_nodes {
                loads.entry(*broker).or_default().replicas += 1;
            }
            if let Some(leader) = leader(partition) {
                loads.entry(leader).or_default().leaders += 1;
            }
            health.add(topic.name.as_deref().unwrap_or_default(), partition);
        }
    }
    (loads, health)
}

impl Health {
    fn add(&mut self, topic: &str, partition: &Partition) {
        let name = format!("{topic}-{}", partition.partition_index);
        self.partitions += 1;
        let leader = leader(partition);
        if leader.is_none() {
            self.offline.push(name.clone());
        } else if leader != partition.replica_nodes.first().copied() {
            self.not_preferred += 1;
        }
        if partition.isr_nodes.len() < partition.replica_nodes.len() {
            self.under_replicated.push(name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partition(partition_index: i32, leader_id: i32, isr: &[i32]) -> Partition {
        Partition {
            partition_index,
            leader_id,
            replica_nodes: vec![1, 2],
            isr_nodes: isr.to_vec(),
            ..Partition::default()
        }
    }

    #[test]
    fn a_cordoned_broker_without_replicas_is_drained() {
        let with = |replicas| BrokerLoad { leaders: 0, replicas };
        let states = [(false, 0), (true, 2), (true, 0)].map(|(is, has)| state(is, with(has)));
        assert_eq!(states, ["up", "draining", "drained"]);
    }

    #[test]
    fn partitions_in_trouble_are_counted() {
        let partitions =
            vec![partition(0, 1, &[1, 2]), partition(1, 2, &[2]), partition(2, -1, &[1])];
        let topic = Topic { name: Some("t".into()), partitions, ..Topic::default() };
        let (loads, health) = survey(&[topic]);
        assert_eq!(loads[&1], BrokerLoad { leaders: 1, replicas: 3 });
        assert_eq!(loads[&2], BrokerLoad { leaders: 1, replicas: 3 });
        assert_eq!((health.partitions, health.not_preferred), (3, 1));
        assert_eq!(health.under_replicated, ["t-1", "t-2"]);
        assert_eq!(health.offline, ["t-2"]);
    }
}
