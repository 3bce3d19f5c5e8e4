//! A cluster of one node: a coordinator and a broker in the test's process, on free ports and in a
//! temporary folder.

use std::net::SocketAddr;
use std::time::Duration;

use ottla_broker::broker::{Broker, RunningBroker};
use ottla_common::shutdown::Shutdown;
use ottla_coordinator::server::{Config, Server};
use ottla_metadata::config::BrokerConfig;
use tempfile::TempDir;

use crate::raw::RawClient;

/// The timeout for stopping.
const TIMEOUT: Duration = Duration::from_secs(20);

pub struct Node {
    /// The broker's address.
    pub address: SocketAddr,
    /// The coordinator's address.
    pub coordinator: SocketAddr,
    broker: RunningBroker,
    shutdown: Shutdown,
    dir: TempDir,
}

impl Node {
    /// Starts a new node. `properties` are added to the broker's own.
    pub async fn start(properties: &[(&str, &str)]) -> anyhow::Result<Self> {
        Self::start_in(ottla_testing::folder(), properties).await
    }

    async fn start_in(dir: TempDir, properties: &[(&str, &str)]) -> anyhow::Result<Self> {
        let shutdown = Shutdown::new();
        let config = Config {
            listen: "127.0.0.1:0".to_owned(),
            ..Config::new(dir.path().join("coordinator"))
        };
        let coordinator = Server::start(config, shutdown.clone()).await?;
        let (log_dir, coordinators) =
            (dir.path().join("data").display().to_string(), coordinator.client_address.to_string());
        let needed = [
            ("node.id", "1"),
            ("log.dirs", log_dir.as_str()),
            ("listeners", "PLAINTEXT://127.0.0.1:0"),
            ("coordinator.connect", coordinators.as_str()),
        ];
        let all = needed.into_iter().chain(properties.iter().copied());
        let config = BrokerConfig::from_properties(all)?;
        let broker = Broker::start(config, shutdown.clone()).await?;
        let address = broker.addresses.values().next().copied();
        let address = address.ok_or_else(|| anyhow::anyhow!("the broker has no listener"))?;
        let coordinator = coordinator.client_address;
        Ok(Self { address, coordinator, broker, shutdown, dir })
    }

    /// The broker's address for metrics and health checks, if `http.listen` is set.
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.broker.http_address
    }

    pub async fn client(&self) -> anyhow::Result<RawClient> {
        RawClient::connect(self.address).await
    }

    /// Stops the node cleanly and starts it again with the same data, on new ports and without the
    /// `properties` of `start`.
    pub async fn restart(self) -> anyhow::Result<Self> {
        let Self { broker, shutdown, dir, .. } = self;
        broker.stop().await;
        shutdown.finish(TIMEOUT).await;
        Self::start_in(dir, &[]).await
    }

    pub async fn stop(self) {
        self.broker.stop().await;
        self.shutdown.finish(TIMEOUT).await;
        assert!(self.shutdown.panics().check().is_ok(), "a task has panicked");
    }
}
