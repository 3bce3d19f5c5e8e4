//! The JSON file of a reassignment: the brokers and log directories of each partition's replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use ottla_common::topic_name::is_valid_name;
use ottla_common::types::{BrokerId, TopicPartition};
use serde::{Deserialize, Serialize};

use crate::topics::{Partition, Topic};

/// The only version of the file, and the default, as for Kafka's tool.
const FILE_VERSION: i32 = 1;

fn file_version() -> i32 {
    FILE_VERSION
}

/// An assignment of replicas, present or proposed: the file that Kafka's tool reads and writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    #[serde(default = "file_version")]
    version: i32,
    pub partitions: Vec<Placed>,
}

#[derive(Debug, thiserror::Error)]
pub enum PlanError {
    /// The text is not JSON, or not of the form of a plan.
    #[error(transparent)]
    Syntax(serde_json::Error),
    /// No cluster could carry the plan out.
    #[error("{0}")]
    Invalid(String),
}

/// The replicas of one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Placed {
    pub topic: String,
    pub partition: i32,
    /// The preferred leader first.
    pub replicas: Vec<i32>,
    /// The log directory of each replica, or `any`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub log_dirs: Vec<String>,
}

impl Placed {
    pub fn new(partition: &TopicPartition, replicas: &[BrokerId]) -> Self {
        Self {
            topic: partition.topic.to_string(),
            partition: partition.partition,
            replicas: replicas.iter().map(|broker| broker.0).collect(),
            log_dirs: vec!["any".to_owned(); replicas.len()],
        }
    }

    /// The present replicas of a partition.
    pub fn of(topic: &Topic, partition: &Partition) -> Self {
        let name = topic.name.as_deref().unwrap_or_default();
        let replicas: Vec<_> = partition.replica_nodes.iter().copied().map(BrokerId).collect();
        Self::new(&TopicPartition::new(name, partition.partition_index), &replicas)
    }

    pub fn name(&self) -> TopicPartition {
        TopicPartition::new(self.topic.as_str(), self.partition)
    }

    pub fn brokers(&self) -> Vec<BrokerId> {
        self.replicas.iter().copied().map(BrokerId).collect()
    }

    /// Adds the partition to `seen`, which holds those that came before it in the file.
    fn check(&self, seen: &mut BTreeSet<TopicPartition>) -> Result<(), String> {
        if !is_valid_name(&self.topic) {
            return Err(format!("{:?} is not a valid topic name", self.topic));
        }
        let name = self.name();
        let brokers: BTreeSet<&i32> = self.replicas.iter().collect();
        if brokers.is_empty() {
            return Err(format!("partition {name} has no replicas"));
        }
        if brokers.len() != self.replicas.len() {
            return Err(format!("partition {name} lists a broker twice"));
        }
        if !seen.insert(name.clone()) {
            return Err(format!("partition {name} is listed twice"));
        }
        Ok(())
    }
}

/// The line of a partition's key `topic`, which each has exactly once.
fn line_of_partition(text: &str, index: usize) -> Option<usize> {
    let is_key = |(at, key): &(usize, &str)| text[at + key.len()..].trim_start().starts_with(':');
    let (at, _) = text.match_indices("\"topic\"").filter(is_key).nth(index)?;
    Some(text[..at].matches('\n').count() + 1)
}

impl Plan {
    pub fn new(partitions: Vec<Placed>) -> Self {
        Self { version: FILE_VERSION, partitions }
    }

    /// Parses and checks the text of a file.
    pub fn parse(text: &str) -> Result<Self, PlanError> {
        let plan: Self = serde_json::from_str(text).map_err(PlanError::Syntax)?;
        plan.check().map_err(PlanError::Invalid)?;
        let mut seen = BTreeSet::new();
        for (index, placed) in plan.partitions.iter().enumerate() {
            placed.check(&mut seen).map_err(|reason| {
                let line = line_of_partition(text, index).map(|line| format!(" at line {line}"));
                PlanError::Invalid(reason + &line.unwrap_or_default())
            })?;
        }
        Ok(plan)
    }

    fn check(&self) -> Result<(), String> {
        if self.version != FILE_VERSION {
            return Err(format!("version {} is not supported, only {FILE_VERSION}", self.version));
        }
        if self.partitions.is_empty() {
            return Err("the list of partitions is empty".to_owned());
        }
        for placed in &self.partitions {
            if !placed.log_dirs.is_empty() && placed.log_dirs.len() != placed.replicas.len() {
                return Err(format!(
                    "Size of replicas list and size of log dirs list differ for partition {}",
                    placed.name()
                ));
            }
        }
        Ok(())
    }

    /// The replicas for which the plan names a log directory.
    pub fn wanted_dirs(&self) -> BTreeMap<Replica, String> {
        let mut wanted = BTreeMap::new();
        for placed in &self.partitions {
            for (broker, dir) in placed.replicas.iter().zip(&placed.log_dirs) {
                if dir != "any" {
                    let partition = (placed.topic.clone(), placed.partition);
                    wanted.insert(Replica { partition, broker: BrokerId(*broker) }, dir.clone());
                }
            }
        }
        wanted
    }

    pub fn json(&self) -> serde_json::Result<String> {
        serde_json::to_string(self)
    }

    pub fn topics(&self) -> Vec<String> {
        let names: BTreeSet<&str> = self.partitions.iter().map(|p| p.topic.as_str()).collect();
        names.into_iter().map(str::to_owned).collect()
    }
}

/// The replica of a partition on one broker.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Replica {
    pub partition: (String, i32),
    pub broker: BrokerId,
}

impl fmt::Display for Replica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (topic, partition) = &self.partition;
        write!(f, "{topic}-{partition}-{}", self.broker)
    }
}
