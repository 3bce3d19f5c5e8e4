//! `cub`, with which containers of Confluent's images wait for the services that they need.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use clap::Parser;
use ottla_cli_records::properties::Properties;
use ottla_client::cluster::{Cluster, ClusterOptions};
use ottla_common::cluster_tree::BrokerRegistration;
use ottla_common::coordination::client::{Client, ClientConfig};
use ottla_common::net::host_port;

use super::exchange;
use crate::context::{addresses, block_on, checked_addresses};

pub(crate) const PROGRAM: &str = "cub";

const PAUSE: Duration = Duration::from_millis(250);

/// Wait until a service is ready. Exits with 1 if it is not within the time.
#[derive(Debug, Parser)]
#[command(name = PROGRAM, version)]
enum Cub {
    /// Wait until the cluster has this many brokers.
    #[command(name = "kafka-ready")]
    Kafka {
        expected_brokers: usize,
        timeout_s: u32,
        /// The brokers to ask.
        #[arg(short, long = "bootstrap_broker_list")]
        brokers: Option<String>,
        /// Ask these coordinators instead.
        #[arg(short, long = "zookeeper_connect", conflicts_with_all = ["brokers", "config"])]
        zookeeper: Option<String>,
        /// Client properties, for TLS and authentication.
        #[arg(short, long)]
        config: Option<PathBuf>,
        /// Overrides security.protocol of the properties.
        #[arg(short, long = "security-protocol", conflicts_with = "zookeeper")]
        security: Option<String>,
    },
    /// Wait until the coordinators grant a session.
    #[command(name = "zk-ready")]
    Coordinators { connect_string: String, timeout_s: u32 },
    /// Wait until a schema registry answers, by plain HTTP.
    #[command(name = "sr-ready")]
    Registry { host: String, port: u16, timeout_s: u32 },
}

pub(crate) fn run(line: &[OsString]) -> anyhow::Result<()> {
    let command = Cub::parse_from(line);
    block_on(async {
        match command {
            Cub::Kafka { expected_brokers, timeout_s, zookeeper: Some(members), .. } => {
                let client = coordinators(&members);
                let count = async || {
                    let registered = client.children(BrokerRegistration::PARENT).await?;
                    enough(registered.len(), expected_brokers)
                };
                until_ready(&members, timeout_s, count).await
            }
            Cub::Kafka { expected_brokers, timeout_s, brokers, config, security, .. } => {
                let protocol = security.map(|name| format!("security.protocol={name}"));
                let properties = Properties::new(config.as_deref(), &protocol)?;
                let list = brokers.or_else(|| properties.get("bootstrap.servers"));
                let list = list.context("name the brokers with -b HOST:PORT")?;
                let servers = checked_addresses(&list, 9092, "-b")?;
                let options = properties.cluster_options(ClusterOptions::default())?;
                let count = async || {
                    let cluster = Cluster::connect(&servers, options.clone()).await?;
                    enough(cluster.metadata().brokers.len(), expected_brokers)
                };
                until_ready(&list, timeout_s, count).await
            }
            Cub::Coordinators { connect_string, timeout_s } => {
                let client = coordinators(&connect_string);
                until_ready(&connect_string, timeout_s, async || Ok(client.sync().await?)).await
            }
            Cub::Registry { host, port, timeout_s } => {
                let address = host_port(&host, port);
                until_ready(&address, timeout_s, async || ask_registry(&address).await).await
            }
        }
    })
}

fn coordinators(connect_string: &str) -> Client {
    let members = connect_string.split('/').next().unwrap_or_default();
    Client::start(ClientConfig::new(addresses(members, 2181), PROGRAM))
}

fn enough(found: usize, expected: usize) -> anyhow::Result<()> {
    ensure!(found >= expected, "the cluster has {found} of {expected} brokers");
    Ok(())
}

async fn ask_registry(address: &str) -> anyhow::Result<()> {
    let request = format!("GET /config HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    let response = exchange(address, &request).await?;
    let status = response.lines().next().unwrap_or_default();
    ensure!(response.contains("compatibilityLevel"), "it answers {status:?}");
    Ok(())
}

async fn until_ready(
    subject: &str,
    timeout_s: u32,
    check: impl AsyncFn() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let mut reason = "no answer".to_owned();
    let attempts = async {
        while let Err(error) = check().await {
            reason = format!("{error:#}");
            tokio::time::sleep(PAUSE).await;
        }
    };
    if tokio::time::timeout(Duration::from_secs(timeout_s.into()), attempts).await.is_err() {
        bail!("{subject} is not ready after {timeout_s} s: {reason}");
    }
    Ok(())
}
