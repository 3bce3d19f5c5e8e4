//! `kafka-topics`: creates, lists, describes, alters and deletes topics. Flags and output follow
//! Kafka's tool, so that existing scripts keep working.

use std::collections::BTreeMap;

use anyhow::bail;
use clap::Parser;
use ottla_client::admin::{
    Admin, ConfigEntry, ConfigResource, ConfigSource, NewTopic, OngoingReassignment,
};
use ottla_common::kafka_client::ClientError;
use ottla_common::types::{BrokerId, TopicPartition, Uuid};
use ottla_operations::configs::{self, value_text};
use ottla_operations::topics::{self, Partition, Topic, leader};
use ottla_protocol::error_code::ErrorCode;

use super::client_options::CommonArguments;
use super::{AlreadyPrinted, TopicPattern, check_options, message_of, print};
use crate::config_warnings;
use crate::key_values::config_pairs;
use crate::output::{id_list, misuse, refuse};

const COLLISION_WARNING: &str = "WARNING: Due to limitations in metric names, topics with a period \
     ('.') or underscore ('_') could collide. To avoid issues it is best to use either, but not \
     both.";

/// This tool helps to create, delete, describe, or change a topic.
#[derive(Debug, Parser)]
#[command(name = "kafka-topics", version)]
pub(crate) struct Topics {
    #[command(flatten)]
    common: CommonArguments,
    /// Create a new topic.
    #[arg(long)]
    create: bool,
    /// List all available topics.
    #[arg(long)]
    list: bool,
    /// List details for the given topics.
    #[arg(long)]
    describe: bool,
    /// Alter the number of partitions and replica assignment.
    #[arg(long)]
    alter: bool,
    /// Delete a topic.
    #[arg(long)]
    delete: bool,
    /// The topic: a regular expression, except with --create.
    #[arg(long)]
    topic: Option<String>,
    /// The ID of the topic to describe, in place of --topic.
    #[arg(long, allow_hyphen_values = true)]
    topic_id: Option<String>,
    /// The number of partitions for the topic being created or altered.
    #[arg(long)]
    partitions: Option<i32>,
    /// The replication factor for each partition in the topic being created.
    #[arg(long)]
    replication_factor: Option<i16>,
    /// Partition-to-broker assignments: 1:2,2:3 (brokers of partition 0, then of partition 1).
    #[arg(long)]
    replica_assignment: Option<String>,
    /// A topic configuration override for the topic being created: name=value.
    #[arg(long)]
    config: Vec<String>,
    /// The action will only execute if the topic exists.
    #[arg(long)]
    if_exists: bool,
    /// The action will only execute if the topic does not already exist.
    #[arg(long)]
    if_not_exists: bool,
    /// Exclude internal topics when running list or describe.
    #[arg(long)]
    exclude_internal: bool,
    /// Only show topics that have overridden configs.
    #[arg(long)]
    topics_with_overrides: bool,
    /// Only show under replicated partitions.
    #[arg(long)]
    under_replicated_partitions: bool,
    /// Only show partitions whose leader is not available.
    #[arg(long)]
    unavailable_partitions: bool,
    /// Only show partitions whose ISR count is less than the configured minimum.
    #[arg(long)]
    under_min_isr_partitions: bool,
    /// Only show partitions whose ISR count is equal to the configured minimum.
    #[arg(long)]
    at_min_isr_partitions: bool,
    /// Refused: responses of any size are read.
    #[arg(long, hide = true)]
    partition_size_limit_per_response: Option<i32>,
}

/// Checks the combination of options. `run` relies on exactly one action: with none, it would
/// delete topics.
fn check(arguments: &Topics) -> anyhow::Result<()> {
    let Topics { create, list, describe, alter, delete, .. } = arguments;
    let actions = [
        ("create", create),
        ("list", list),
        ("describe", describe),
        ("alter", alter),
        ("delete", delete),
    ];
    let chosen: Vec<&str> =
        actions.iter().filter(|(_, is_given)| **is_given).map(|(name, _)| *name).collect();
    let [action] = chosen.as_slice() else {
        let actions = "--list, --describe, --create, --alter or --delete";
        return Err(misuse(format!("Command must include exactly one action: {actions}")));
    };
    if arguments.topic.is_none() && (*create || *alter || *delete) {
        return Err(misuse("Missing required argument \"[topic]\""));
    }
    let has_assignment = arguments.replica_assignment.is_some();
    let describe = &["describe"][..];
    check_options(
        action,
        &[
            ("config", !arguments.config.is_empty(), &["create"]),
            ("partitions", arguments.partitions.is_some(), &["create", "alter"]),
            ("replication-factor", arguments.replication_factor.is_some(), &["create"]),
            ("replica-assignment", has_assignment, &["create", "alter"]),
            ("topic-id", arguments.topic_id.is_some(), describe),
            ("if-exists", arguments.if_exists, &["alter", "delete", "describe"]),
            ("if-not-exists", arguments.if_not_exists, &["create"]),
            ("exclude-internal", arguments.exclude_internal, &["list", "describe"]),
            ("topics-with-overrides", arguments.topics_with_overrides, describe),
            ("under-replicated-partitions", arguments.under_replicated_partitions, describe),
            ("unavailable-partitions", arguments.unavailable_partitions, describe),
            ("under-min-isr-partitions", arguments.under_min_isr_partitions, describe),
            ("at-min-isr-partitions", arguments.at_min_isr_partitions, describe),
        ],
    )?;
    let advice = "responses of any size are read; leave it out";
    let limit = arguments.partition_size_limit_per_response;
    refuse("--partition-size-limit-per-response", limit.is_some(), advice)?;
    let filters = arguments.under_replicated_partitions
        || arguments.unavailable_partitions
        || arguments.under_min_isr_partitions
        || arguments.at_min_isr_partitions;
    let advice = "it lists topics, and the other filters list partitions";
    refuse("--topics-with-overrides", arguments.topics_with_overrides && filters, advice)?;
    // The assignment says how many partitions and replicas there are.
    let counts = arguments.partitions.is_some() || arguments.replication_factor.is_some();
    if *create && has_assignment && counts {
        return Err(misuse(
            "Option \"[replica-assignment]\" can't be used with option \"[partitions]\" or \
             \"[replication-factor]\"",
        ));
    }
    Ok(())
}

pub(crate) async fn run(arguments: &Topics) -> anyhow::Result<()> {
    let Topics { create, list, describe, alter, .. } = arguments;
    check(arguments)?;
    let admin = Admin::new(arguments.common.cluster().await?);
    let done = if *create {
        create_topic(arguments, &admin).await
    } else if *list {
        list_topics(arguments, &admin).await
    } else if *describe {
        describe_topics(arguments, &admin).await
    } else if *alter {
        alter_topics(arguments, &admin).await
    } else {
        delete_topics(arguments, &admin).await
    };
    let Err(error) = done else { return Ok(()) };
    let message = match error.downcast_ref::<ClientError>() {
        Some(error) => message_of(error),
        None => error.to_string(),
    };
    print(format_args!("Error while executing topic command : {message}"))?;
    Err(AlreadyPrinted.into())
}

/// `1:2,3:4`: the brokers of each partition.
fn assignments(text: &str) -> anyhow::Result<Vec<Vec<BrokerId>>> {
    let brokers = |part: &str| -> anyhow::Result<Vec<BrokerId>> {
        let ids = part.split(':').map(|id| id.trim().parse().map(BrokerId));
        ids.collect::<Result<_, std::num::ParseIntError>>()
            .map_err(|_| misuse(format!("{part:?} is not a list of broker IDs such as 1:2")))
    };
    text.split(',').map(brokers).collect()
}

async fn create_topic(arguments: &Topics, admin: &Admin) -> anyhow::Result<()> {
    let name = arguments.topic.clone().unwrap_or_default();
    if name.contains(['.', '_']) {
        print(COLLISION_WARNING)?;
    }
    let assigned = arguments.replica_assignment.as_deref().map(assignments).transpose()?;
    // In CreateTopics, -1 means the broker's default, or that the assignment decides.
    let partitions = arguments.partitions.unwrap_or(-1);
    let topic = NewTopic {
        assignments: (0..).zip(assigned.unwrap_or_default()).collect(),
        configs: config_pairs("--config", &arguments.config)?.into_iter().collect(),
        ..NewTopic::new(&name, partitions, arguments.replication_factor.unwrap_or(-1))
    };
    match admin.create_topic(&topic).await {
        Err(error)
            if arguments.if_not_exists && error.code() == Some(ErrorCode::TopicAlreadyExists) =>
        {
            Ok(())
        }
        Err(error) => Err(error.into()),
        Ok(created) => {
            let configs = Vec::from_iter(topic.configs);
            if created.is_described() {
                config_warnings::after_creation(admin, &name, &configs).await;
            } else if !configs.is_empty() {
                config_warnings::unchecked(&name);
            }
            print(format_args!("Created topic {name}."))
        }
    }
}

/// The names of the selected topics.
async fn chosen(arguments: &Topics, admin: &Admin) -> anyhow::Result<Vec<String>> {
    let pattern = arguments.topic.as_deref().map(TopicPattern::new).transpose()?;
    let topics = admin.list_topics().await?;
    let names: Vec<String> = topics
        .iter()
        .filter(|topic| !(arguments.exclude_internal && topic.is_internal))
        .filter(|topic| pattern.as_ref().is_none_or(|pattern| pattern.matches(&topic.name)))
        .map(|topic| topic.name.to_string())
        .collect();
    Ok(names)
}

/// Like [`chosen`], but fails if `--topic` matches nothing, unless `--if-exists` is set.
async fn existing(arguments: &Topics, admin: &Admin) -> anyhow::Result<Vec<String>> {
    let names = chosen(arguments, admin).await?;
    match &arguments.topic {
        Some(topic) if names.is_empty() && !arguments.if_exists => {
            bail!("Topic '{topic}' does not exist as expected")
        }
        _ => Ok(names),
    }
}

async fn with_id(arguments: &Topics, admin: &Admin, id: &str) -> anyhow::Result<Vec<String>> {
    if arguments.topic.is_some() {
        print(
            "Only topic id will be used when both --topic and --topic-id are specified and topicId \
             is not Uuid.ZERO_UUID",
        )?;
    }
    let topics = admin.list_topics().await?;
    let listed = topics.iter().filter(|topic| !(arguments.exclude_internal && topic.is_internal));
    let found = listed.filter(|topic| topic.id.to_string() == id).map(|it| it.name.to_string());
    let names: Vec<String> = found.collect();
    if names.is_empty() && !arguments.if_exists {
        bail!("TopicId '{id}' does not exist as expected");
    }
    Ok(names)
}

async fn list_topics(arguments: &Topics, admin: &Admin) -> anyhow::Result<()> {
    chosen(arguments, admin).await?.iter().try_for_each(print)
}

async fn alter_topics(arguments: &Topics, admin: &Admin) -> anyhow::Result<()> {
    let Some(partitions) = arguments.partitions else {
        return Err(misuse("Missing required argument \"[partitions]\""));
    };
    for name in existing(arguments, admin).await? {
        let assigned = arguments.replica_assignment.as_deref().map(assignments).transpose()?;
        let current = admin.cluster().topic(&name).await?.partitions.len();
        // The flag lists all partitions; CreatePartitions takes only the new ones.
        let added = assigned.map(|all| all.into_iter().skip(current).collect());
        topics::add_partitions(admin, &name, partitions, added).await?;
    }
    Ok(())
}

async fn delete_topics(arguments: &Topics, admin: &Admin) -> anyhow::Result<()> {
    let names = existing(arguments, admin).await?;
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    crate::commands::topics::deletion::check_internal(admin, &names, false).await?;
    for (_, deleted) in admin.delete_topics(&names).await? {
        deleted?;
    }
    Ok(())
}

async fn describe_topics(arguments: &Topics, admin: &Admin) -> anyhow::Result<()> {
    let names = match arguments.topic_id.as_ref().filter(|id| **id != Uuid::default().to_string()) {
        Some(id) => with_id(arguments, admin, id).await?,
        None => existing(arguments, admin).await?,
    };
    if names.is_empty() {
        return Ok(());
    }
    let moving = match admin.list_partition_reassignments().await {
        // Without permission to list reassignments, describe the rest.
        Err(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => Vec::new(),
        moving => moving?,
    };
    let moving = moving.into_iter().map(|each| (each.partition.clone(), each)).collect();
    for topic in &topics::describe(admin, &names).await? {
        let resource = ConfigResource::topic(topic.name.as_deref().unwrap_or_default());
        let configs = configs::describe(admin, resource).await?;
        describe_topic(arguments, topic, &configs, &moving)?;
    }
    Ok(())
}

/// A partition, with its reassignment if one is in progress.
struct Described<'a> {
    name: TopicPartition,
    partition: &'a Partition,
    moving: Option<&'a OngoingReassignment>,
}

impl<'a> Described<'a> {
    fn new(
        topic: &str,
        partition: &'a Partition,
        moving: &'a BTreeMap<TopicPartition, OngoingReassignment>,
    ) -> Self {
        let name = TopicPartition::new(topic, partition.partition_index);
        let moving = moving.get(&name);
        Self { name, partition, moving }
    }

    /// The number of replicas without those that a reassignment is adding. `moving` was listed
    /// before the partition was described, so it counts only if a broker that it adds or removes is
    /// among the replicas.
    fn replication_factor(&self) -> usize {
        let replicas = &self.partition.replica_nodes;
        let is_replica = |broker: &BrokerId| replicas.contains(&broker.0);
        match self.moving {
            Some(moving) if moving.adding.iter().chain(&moving.removing).any(is_replica) => {
                moving.replicas.len().saturating_sub(moving.adding.len())
            }
            _ => replicas.len(),
        }
    }
}

fn describe_topic(
    arguments: &Topics,
    topic: &Topic,
    configs: &[ConfigEntry],
    moving: &BTreeMap<TopicPartition, OngoingReassignment>,
) -> anyhow::Result<()> {
    let filtered = arguments.under_replicated_partitions
        || arguments.unavailable_partitions
        || arguments.under_min_isr_partitions
        || arguments.at_min_isr_partitions;
    let name = topic.name.as_deref().unwrap_or_default();
    let set: Vec<String> = configs
        .iter()
        .filter(|entry| entry.source != ConfigSource::Default)
        .map(|entry| format!("{}={}", entry.name, value_text(entry)))
        .collect();
    let described = topic.partitions.iter().map(|each| Described::new(name, each, moving));
    let partitions: Vec<Described<'_>> = described.collect();
    let hidden = filtered || (arguments.topics_with_overrides && set.is_empty());
    if !hidden {
        print(format_args!(
            "Topic: {name}\tTopicId: {}\tPartitionCount: {}\tReplicationFactor: {}\tConfigs: {}",
            topic.topic_id,
            topic.partitions.len(),
            partitions.first().map_or(0, Described::replication_factor),
            set.join(",")
        ))?;
    }
    if arguments.topics_with_overrides {
        return Ok(());
    }
    let minimum = configs.iter().find(|entry| entry.name == "min.insync.replicas");
    let minimum = minimum.and_then(|entry| value_text(entry).parse().ok()).unwrap_or(1);
    let shown = partitions.iter().filter(|each| !filtered || shows(arguments, each, minimum));
    shown.map(partition_line).try_for_each(print)
}

/// Whether a partition passes one of the filter flags. `minimum` is `min.insync.replicas`.
fn shows(arguments: &Topics, described: &Described<'_>, minimum: usize) -> bool {
    let in_sync = described.partition.isr_nodes.len();
    let is_offline = leader(described.partition).is_none();
    (arguments.under_replicated_partitions && in_sync < described.replication_factor())
        || (arguments.unavailable_partitions && is_offline)
        || (arguments.under_min_isr_partitions && (is_offline || in_sync < minimum))
        || (arguments.at_min_isr_partitions && in_sync == minimum)
}

fn partition_line(described: &Described<'_>) -> String {
    let Described { name, partition, moving } = described;
    let ids = |ids: &[i32]| ids.iter().map(i32::to_string).collect::<Vec<_>>().join(",");
    let optional = |list: &Option<Vec<i32>>| list.as_deref().map_or("N/A".to_owned(), ids);
    let leader = leader(partition).map_or("none".to_owned(), |leader| leader.to_string());
    let moving = moving.map_or_else(String::new, |moving| {
        let (adding, removing) = (id_list(&moving.adding), id_list(&moving.removing));
        format!("\tAdding Replicas: {adding}\tRemoving Replicas: {removing}")
    });
    format!(
        "\tTopic: {}\tPartition: {}\tLeader: {leader}\tReplicas: {}\tIsr: {}{moving}\tElr: {}\t\
         LastKnownElr: {}",
        name.topic,
        name.partition,
        ids(&partition.replica_nodes),
        ids(&partition.isr_nodes),
        optional(&partition.eligible_leader_replicas),
        optional(&partition.last_known_elr),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_is_described_as_kafka_describes_it() {
        let partition = Partition {
            partition_index: 2,
            leader_id: -1,
            leader_epoch: 4,
            replica_nodes: vec![1, 2],
            isr_nodes: vec![1],
            eligible_leader_replicas: Some(vec![2]),
            last_known_elr: None,
            ..Partition::default()
        };
        assert_eq!(
            partition_line(&Described::new("t", &partition, &BTreeMap::new())),
            "\tTopic: t\tPartition: 2\tLeader: none\tReplicas: 1,2\tIsr: 1\tElr: 2\t\
             LastKnownElr: N/A"
        );
    }

    fn arguments(flag: &str) -> Topics {
        Topics::parse_from(["kafka-topics", "--bootstrap-server", "here:1", "--describe", flag])
    }

    #[test]
    fn a_partition_that_moves_lacks_no_replica() {
        let partition = Partition {
            leader_id: 1,
            replica_nodes: vec![3, 1],
            isr_nodes: vec![1],
            eligible_leader_replicas: Some(Vec::new()),
            ..Partition::default()
        };
        let name = TopicPartition::new("t", 0);
        let moving = OngoingReassignment {
            partition: name.clone(),
            replicas: vec![BrokerId(3), BrokerId(1)],
            adding: vec![BrokerId(3)],
            removing: vec![BrokerId(1)],
        };
        let moving = BTreeMap::from([(name, moving)]);
        let described = Described::new("t", &partition, &moving);
        assert_eq!(described.replication_factor(), 1);
        assert!(!shows(&arguments("--under-replicated-partitions"), &described, 1));
        let line = partition_line(&described);
        assert!(
            line.ends_with(
                "\tIsr: 1\tAdding Replicas: 3\tRemoving Replicas: 1\tElr: \tLastKnownElr: N/A"
            ),
            "{line}"
        );
        let ended = Partition { replica_nodes: vec![4, 5], ..partition };
        assert_eq!(Described::new("t", &ended, &moving).replication_factor(), 2, "it has ended");
    }

    #[test]
    fn a_partition_without_a_leader_is_below_its_minimum() {
        let partition = Partition { leader_id: -1, isr_nodes: vec![1, 2], ..Partition::default() };
        let none = BTreeMap::new();
        let described = Described::new("t", &partition, &none);
        assert!(shows(&arguments("--under-min-isr-partitions"), &described, 1));
    }

    #[test]
    fn options_that_do_not_go_with_the_action_are_refused() {
        let check = |flags: &str| {
            let line = format!("kafka-topics --topic t {flags}");
            check(&Topics::try_parse_from(line.split_whitespace()).unwrap())
        };
        for flags in [
            "--create --partitions 3 --replication-factor 1 --config a=b --if-not-exists",
            "--alter --partitions 3 --replica-assignment 1,2,3 --if-exists",
            "--describe --under-replicated-partitions --exclude-internal",
        ] {
            assert!(check(flags).is_ok(), "{flags}");
        }
        for flags in [
            "--describe --partitions 3",
            "--delete --config a=b",
            "--describe --topics-with-overrides --unavailable-partitions",
            "--alter --partitions 3 --replication-factor 2",
            "--list --unavailable-partitions",
            "--create --replica-assignment 1:2 --partitions 3",
            "--describe --partition-size-limit-per-response 5",
        ] {
            assert!(check(flags).is_err(), "{flags}");
        }
        let error = check("--describe --partitions 3").unwrap_err().to_string();
        assert_eq!(error, "Option \"[partitions]\" can't be used with option \"[describe]\"");
    }

    #[test]
    fn topics_are_chosen_by_pattern_and_brokers_by_assignment() {
        let pattern = TopicPattern::new("orders.*, users").unwrap();
        let chosen = ["orders-eu", "users", "users2"].map(|topic| pattern.matches(topic));
        assert_eq!(chosen, [true, true, false]);
        assert_eq!(
            assignments("1:2,3").unwrap(),
            [vec![BrokerId(1), BrokerId(2)], vec![BrokerId(3)]]
        );
        assert!(assignments("1:x").is_err());
    }
}
