//! Replacements for three of Kafka's tools that describe brokers: `kafka-cluster`,
//! `kafka-log-dirs` and `kafka-broker-api-versions`.
//!
//! Flags and output follow Kafka's, odd wording included, so that existing scripts work. After
//! printing an error in Kafka's words, a tool returns `AlreadyPrinted`, which makes the program
//! exit with a failure and no further message.

use clap::{Parser, Subcommand};
use ottla_client::admin::Admin;
use ottla_protocol::messages::ApiKey;
use serde::Serialize;

use super::client_options::CommonArguments;
use super::{AlreadyPrinted, print};
use crate::output::misuse;

/// This tool helps to look at a cluster.
#[derive(Debug, Parser)]
#[command(name = "kafka-cluster", version)]
pub(crate) struct Cluster {
    #[command(subcommand)]
    command: ClusterCommand,
}

#[derive(Debug, Subcommand)]
enum ClusterCommand {
    /// Get information about the ID of a cluster.
    ClusterId {
        #[command(flatten)]
        common: CommonArguments,
    },
    /// List endpoints by broker.
    ListEndpoints {
        #[command(flatten)]
        common: CommonArguments,
        /// Also list the brokers that are down.
        #[arg(long)]
        include_fenced_brokers: bool,
    },
    /// Get the API versions that the brokers support.
    ApiVersions(BrokerApiVersions),
}

/// This tool helps to query log directory usage on the specified brokers.
#[derive(Debug, Parser)]
#[command(name = "kafka-log-dirs", version)]
pub(crate) struct LogDirs {
    #[command(flatten)]
    common: CommonArguments,
    /// Describe the log directories on the specified brokers.
    #[arg(long)]
    describe: bool,
    /// The topics to be queried: topic1,topic2.
    #[arg(long, value_delimiter = ',')]
    topic_list: Vec<String>,
    /// The brokers to be queried: 0,1,2.
    #[arg(long, value_delimiter = ',')]
    broker_list: Vec<i32>,
}

/// This tool helps to retrieve broker version information.
#[derive(Debug, Parser)]
#[command(name = "kafka-broker-api-versions", version)]
pub(crate) struct BrokerApiVersions {
    #[command(flatten)]
    common: CommonArguments,
}

/// Runs `kafka-cluster`.
pub(crate) async fn cluster(arguments: &Cluster) -> anyhow::Result<()> {
    match &arguments.command {
        ClusterCommand::ApiVersions(arguments) => broker_api_versions(arguments).await,
        ClusterCommand::ClusterId { common } => {
            let described = Admin::new(common.cluster().await?).describe_cluster(false).await?;
            print(format_args!("Cluster ID: {}", described.cluster_id))
        }
        ClusterCommand::ListEndpoints { common, include_fenced_brokers } => {
            let admin = Admin::new(common.cluster().await?);
            let described = admin.describe_cluster(*include_fenced_brokers).await?;
            let width =
                described.brokers.iter().map(|broker| broker.host.len()).max().unwrap_or(0).max(8);
            print(format_args!(
                "{:<10} {:<width$}  {:<10} {:<10} {:<10} {:<15}",
                "ID", "HOST", "PORT", "RACK", "STATE", "ENDPOINT_TYPE"
            ))?;
            for broker in &described.brokers {
                let state = if broker.is_fenced { "fenced" } else { "unfenced" };
                let rack = broker.rack.as_deref().unwrap_or("null");
                let (id, host, port) = (broker.broker_id, broker.host.as_str(), broker.port);
                print(format_args!(
                    "{id:<10} {host:<width$}  {port:<10} {rack:<10} {state:<10} {:<15}",
                    "broker"
                ))?;
            }
            Ok(())
        }
    }
}

#[derive(Serialize)]
struct DirsJson {
    brokers: Vec<BrokerJson>,
    version: i32,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct BrokerJson {
    broker: i32,
    log_dirs: Vec<DirJson>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct DirJson {
    partitions: Vec<PartitionJson>,
    error: Option<String>,
    log_dir: String,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct PartitionJson {
    partition: String,
    size: i64,
    offset_lag: i64,
    is_future: bool,
}

/// Runs `kafka-log-dirs`.
pub(crate) async fn log_dirs(arguments: &LogDirs) -> anyhow::Result<()> {
    if !arguments.describe {
        return Err(misuse("Missing required argument \"[describe]\""));
    }
    let admin = Admin::new(arguments.common.cluster().await?);
    admin.cluster().all_brokers().await?;
    let metadata = admin.cluster().metadata();
    let asked = &arguments.broker_list;
    let joined = |ids: Vec<i32>| ids.iter().map(i32::to_string).collect::<Vec<_>>().join(",");
    let missing: Vec<i32> = asked
        .iter()
        .copied()
        .filter(|asked| !metadata.brokers.keys().any(|broker| broker.0 == *asked))
        .collect();
    if !missing.is_empty() {
        eprintln!(
            "ERROR: The given brokers do not exist from --broker-list: {}. Current existent \
             brokers: {}",
            joined(missing),
            joined(metadata.brokers.keys().map(|broker| broker.0).collect())
        );
        return Err(AlreadyPrinted.into());
    }
    let brokers: Vec<_> = metadata
        .brokers
        .keys()
        .filter(|broker| asked.is_empty() || asked.contains(&broker.0))
        .collect();
    print("Querying brokers for log directories information")?;
    let names: Vec<&str> = arguments.topic_list.iter().map(String::as_str).collect();
    let wanted = (!names.is_empty()).then_some(names.as_slice());
    let mut json = DirsJson { brokers: Vec::new(), version: 1 };
    for broker in &brokers {
        let dirs = admin.describe_log_dirs(**broker, wanted).await?;
        let log_dirs = dirs.iter().map(|dir| DirJson {
            partitions: dir
                .topics
                .iter()
                .flat_map(|topic| topic.partitions.iter().map(move |each| (topic, each)))
                .map(|(topic, each)| PartitionJson {
                    partition: format!("{}-{}", topic.name, each.partition_index),
                    size: each.partition_size,
                    offset_lag: each.offset_lag,
                    is_future: each.is_future_key,
                })
                .collect(),
            error: (dir.error_code != 0).then(|| dir.error_code.to_string()),
            log_dir: dir.log_dir.to_string(),
        });
        json.brokers.push(BrokerJson { broker: broker.0, log_dirs: log_dirs.collect() });
    }
    let ids: Vec<String> = brokers.iter().map(ToString::to_string).collect();
    print(format_args!("Received log directory information from brokers {}", ids.join(",")))?;
    print(serde_json::to_string(&json)?)
}

/// Runs `kafka-broker-api-versions`.
pub(crate) async fn broker_api_versions(arguments: &BrokerApiVersions) -> anyhow::Result<()> {
    let cluster = arguments.common.cluster().await?;
    let metadata = cluster.refresh_all().await?;
    for (id, node) in &metadata.brokers {
        let connection = cluster.connection(*id).await?;
        let versions = connection.versions();
        let lines: Vec<String> = ApiKey::ALL
            .iter()
            .map(|key| {
                let name = format!("\t{}({})", key.name(), key.code());
                match versions.offered(*key) {
                    None => format!("{name}: UNSUPPORTED"),
                    Some((low, high)) => {
                        let range =
                            if low == high { low.to_string() } else { format!("{low} to {high}") };
                        let usable = high.min(key.max_version());
                        format!("{name}: {range} [usable: {usable}]")
                    }
                }
            })
            .collect();
        let rack = node.rack.as_deref().unwrap_or("null");
        // Metadata lists no fenced brokers.
        print(format_args!(
            "{} (id: {id} rack: {rack} isFenced: false) -> (\n{}\n)",
            node.address(),
            lines.join(",\n")
        ))?;
    }
    Ok(())
}
