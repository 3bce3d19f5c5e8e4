//! The flags that nearly all tools have.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use ottla_client::cluster::{Cluster, ClusterOptions};

use crate::context;
use crate::output::misuse;
use crate::properties::Properties;

#[derive(Args, Debug)]
pub struct CommonArguments {
    /// The servers to connect to: HOST1:PORT1,HOST2:PORT2.
    #[arg(long)]
    pub bootstrap_server: Option<String>,
    /// A property file for the client.
    #[arg(long, aliases = ["consumer.config", "producer.config", "admin.config"])]
    pub command_config: Option<PathBuf>,
}

impl CommonArguments {
    /// Connects to the cluster with the properties of --command-config.
    pub async fn cluster(&self) -> anyhow::Result<Cluster> {
        self.connect(&Properties::new(self.command_config.as_deref(), [])?, &[]).await
    }

    /// Connects to the cluster with these properties. `used` names the ones that the caller reads
    /// itself; a warning names those that nothing reads.
    pub async fn connect(&self, properties: &Properties, used: &[&str]) -> anyhow::Result<Cluster> {
        self.connect_with(properties, used, context::cluster_options()).await
    }

    /// Like [`connect`](Self::connect), but lets the brokers create missing topics, as Kafka's
    /// producers do.
    pub(crate) async fn connect_producer(
        &self,
        properties: &Properties,
        used: &[&str],
    ) -> anyhow::Result<Cluster> {
        let options =
            ClusterOptions { allow_auto_topic_creation: true, ..context::cluster_options() };
        self.connect_with(properties, used, options).await
    }

    async fn connect_with(
        &self,
        properties: &Properties,
        used: &[&str],
        defaults: ClusterOptions,
    ) -> anyhow::Result<Cluster> {
        let listed = properties.get("bootstrap.servers");
        let Some(servers) = self.bootstrap_server.clone().or(listed) else {
            return Err(misuse("--bootstrap-server must be specified"));
        };
        let place =
            properties.place("bootstrap.servers").filter(|_| self.bootstrap_server.is_none());
        let place = place.as_deref().unwrap_or("--bootstrap-server");
        let servers = context::checked_addresses(&servers, 9092, place)?;
        let options = properties.cluster_options(defaults)?;
        properties.warn_of_unused(used);
        // Scripts start Kafka's tools together with the broker, and rely on their retries.
        let timeout = Duration::from_millis(options.api_timeout_ms);
        context::connect_within(&servers, options, timeout).await
    }
}
