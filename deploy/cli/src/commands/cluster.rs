//! `ottla cluster`: the brokers and their state, disks and APIs.

mod balance;
mod drain;
mod healing;
mod health;
mod losses;
mod moves;
mod status;

use clap::Subcommand;
use ottla_client::admin::Admin;
use ottla_common::net::host_port;
use ottla_common::quantities::size_text;
use ottla_common::types::BrokerId;
use ottla_protocol::messages::ApiKey;
use serde_json::{Value, json};

use crate::context::Context;
use crate::output::{Output, printable};

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Print the cluster ID, the controller and the brokers.
    Describe,
    /// Print the load of each broker, and under-replicated and offline partitions.
    Status,
    /// Check that all brokers answer and all replicas are in sync; exit with 1 if not.
    Health(health::HealthArguments),
    /// List the records that no replica has any more, or acknowledge their loss.
    Losses(losses::LossesArguments),
    /// Even out replicas, leaders and bytes over the brokers, with the fewest moves.
    Balance(balance::BalanceArguments),
    /// Move all replicas to other brokers, and place no new ones on this broker.
    Drain {
        /// The broker's ID.
        broker: i32,
        /// Return as soon as the drain has started. The controller continues it.
        #[arg(long)]
        no_wait: bool,
        /// Limit the bytes per second that each broker sends, and fetches, for the moves, in place
        /// of cluster.moves.bytes.per.second.
        #[arg(long, value_name = "RATE", value_parser = moves::rate)]
        throttle: Option<u64>,
    },
    /// Cancel a broker's drain, and allow new replicas on it again.
    Undrain {
        /// The broker's ID.
        broker: i32,
    },
    /// Drain a broker and, once it is stopped, remove it from the cluster.
    Remove {
        /// The broker's ID.
        broker: i32,
    },
    /// Show the progress of drains, balancing and healing, or cancel them.
    Moves(moves::MovesArguments),
    /// Pause healing for maintenance: no replica moves without a command.
    Pause {
        /// How long, from now on; at most 7 days.
        #[arg(long = "for", value_name = "DURATION", default_value = "1h")]
        #[arg(value_parser = healing::pause_ms)]
        for_ms: u64,
    },
    /// End a pause of healing.
    Resume,
    /// Print the size of each replica on disk.
    LogDirs {
        /// Only these topics; all by default.
        topics: Vec<String>,
    },
    /// Print the API versions that the brokers support.
    Apis,
}

/// Runs `ottla cluster`.
pub(crate) async fn run(context: &Context, command: ClusterCommand) -> anyhow::Result<()> {
    let admin = || context.admin();
    match command {
        ClusterCommand::Status => status::print(context.output, &admin().await?).await,
        ClusterCommand::Health(arguments) => health::run(context, &arguments).await,
        ClusterCommand::Losses(arguments) => {
            losses::run(context.output, &admin().await?, &arguments).await
        }
        ClusterCommand::Balance(arguments) => balance::run(context, &arguments).await,
        ClusterCommand::Drain { broker, no_wait, throttle } => {
            drain::drain(context, BrokerId(broker), throttle, !no_wait).await
        }
        ClusterCommand::Undrain { broker } => drain::undrain(context, BrokerId(broker)).await,
        ClusterCommand::Remove { broker } => drain::remove(context, BrokerId(broker)).await,
        ClusterCommand::Moves(arguments) => {
            moves::run(context.output, &admin().await?, &arguments).await
        }
        ClusterCommand::Pause { for_ms } => {
            healing::pause(context.output, &admin().await?, for_ms).await
        }
        ClusterCommand::Resume => healing::resume(context.output, &admin().await?).await,
        ClusterCommand::Describe => describe(context.output, &admin().await?).await,
        ClusterCommand::LogDirs { topics } => {
            log_dirs(context.output, &admin().await?, &topics).await
        }
        ClusterCommand::Apis => apis(context.output, &admin().await?).await,
    }
}

async fn describe(output: Output, admin: &Admin) -> anyhow::Result<()> {
    let cluster = admin.describe_cluster(false).await?;
    if output.json {
        let brokers = cluster.brokers.iter().map(|broker| {
            json!({
                "id": broker.broker_id,
                "host": broker.host.as_str(),
                "port": broker.port,
                "rack": broker.rack.as_deref(),
                "fenced": broker.is_fenced,
            })
        });
        return output.value(&json!({
            "cluster_id": cluster.cluster_id.as_str(),
            "controller": cluster.controller_id,
            "brokers": brokers.collect::<Vec<_>>(),
        }));
    }
    output.line(format_args!("cluster {}", cluster.cluster_id))?;
    output.rows(
        ["broker", "address", "rack", "role"],
        cluster.brokers.iter().map(|broker| {
            let role = if broker.broker_id == cluster.controller_id { "controller" } else { "-" };
            [
                broker.broker_id.into(),
                host_port(&broker.host, broker.port).into(),
                broker.rack.as_deref().into(),
                role.into(),
            ]
        }),
    )
}

async fn log_dirs(output: Output, admin: &Admin, topics: &[String]) -> anyhow::Result<()> {
    let names: Vec<&str> = topics.iter().map(String::as_str).collect();
    let wanted = (!names.is_empty()).then_some(names.as_slice());
    let mut rows: Vec<[Value; 5]> = Vec::new();
    let described = admin.cluster().ask_all(|broker| admin.describe_log_dirs(broker, wanted));
    for (broker, dirs) in described.await? {
        for dir in dirs {
            for topic in &dir.topics {
                for partition in &topic.partitions {
                    let size = partition.partition_size;
                    let size =
                        if output.json { size.into() } else { size_text(size as f64).into() };
                    rows.push([
                        broker.0.into(),
                        dir.log_dir.as_str().into(),
                        topic.name.as_str().into(),
                        partition.partition_index.into(),
                        size,
                    ]);
                }
            }
        }
    }
    for topic in topics.iter().filter(|topic| rows.iter().all(|[_, _, name, ..]| name != *topic)) {
        eprintln!("Warning: no running broker has a replica of {}", printable(topic));
    }
    rows.sort_by_key(|[broker, dir, topic, partition, _]| {
        (broker.as_i64(), dir.to_string(), topic.to_string(), partition.as_i64())
    });
    output.rows(["broker", "directory", "topic", "partition", "size"], rows)
}

async fn apis(output: Output, admin: &Admin) -> anyhow::Result<()> {
    let connection = admin.cluster().any_connection().await?;
    let versions = connection.versions();
    output.rows(
        ["key", "api", "lowest", "highest"],
        ApiKey::ALL.iter().filter_map(|key| {
            let (lowest, highest) = versions.offered(*key)?;
            Some([key.code().into(), key.name().into(), lowest.into(), highest.into()])
        }),
    )
}
