//! A coordinator and several brokers in the test's process, on free ports, each with its own
//! folder.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use ottla_broker::broker::{Broker, RunningBroker};
use ottla_broker::serve::until_stopped;
use ottla_common::shutdown::Shutdown;
use ottla_common::types::BrokerId;
use ottla_coordinator::server::{Config, Server};
use ottla_metadata::config::BrokerConfig;
use ottla_storage::disk::files::FileSystem;
use tempfile::TempDir;

use crate::raw::RawClient;

/// The timeout for starting and stopping.
const TIMEOUT: Duration = Duration::from_secs(20);

/// A running cluster.
pub struct Brokers {
    /// The coordinator's address.
    pub coordinator: SocketAddr,
    running: BTreeMap<i32, RunningBroker>,
    /// Each broker keeps its port when it restarts.
    ports: BTreeMap<i32, u16>,
    /// The test's properties for every broker. They override those that `start_broker` sets.
    properties: Vec<(String, String)>,
    log_dirs: usize,
    /// Stops only the coordinator; each broker has its own.
    shutdown: Shutdown,
    dir: TempDir,
}

impl Brokers {
    /// Starts brokers 1 to `count`, in the racks `rack-1` and so on, with additional properties.
    /// Returns once every broker knows all others.
    pub async fn start(count: i32, properties: &[(&str, &str)]) -> anyhow::Result<Self> {
        Self::start_with_log_dirs(count, 1, properties).await
    }

    /// Like [`Brokers::start`], with this number of log directories per broker.
    pub async fn start_with_log_dirs(
        count: i32,
        log_dirs: usize,
        properties: &[(&str, &str)],
    ) -> anyhow::Result<Self> {
        let dir = ottla_testing::folder();
        let shutdown = Shutdown::new();
        let config = Config {
            listen: ottla_testing::free_address(),
            ..Config::new(dir.path().join("coordinator"))
        };
        let coordinator = Server::start(config, shutdown.clone()).await?.client_address;
        let owned = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
        let properties = properties.iter().map(owned).collect();
        let (running, ports) = (BTreeMap::new(), BTreeMap::new());
        let mut brokers = Self { coordinator, running, ports, properties, log_dirs, shutdown, dir };
        for id in 1..=count {
            brokers.start_broker(id).await?;
        }
        for broker in brokers.running.values() {
            let know_each_other = broker.parts().image.wait_until(TIMEOUT, |image| {
                (1..=count).all(|id| image.brokers.contains_key(&BrokerId(id)))
            });
            know_each_other.await.context("a broker does not know all others after 20 s")?;
        }
        Ok(brokers)
    }

    /// Starts a broker with its earlier data, if any, and on its earlier port, where clients expect
    /// it after a restart.
    pub async fn start_broker(&mut self, id: i32) -> anyhow::Result<()> {
        self.start_broker_on(id, FileSystem::real()).await
    }

    /// Like [`Brokers::start_broker`], on disks that the test controls.
    pub async fn start_broker_on(&mut self, id: i32, disks: FileSystem) -> anyhow::Result<()> {
        let port = *self.ports.entry(id).or_insert_with(ottla_testing::free_port);
        let listeners = format!("PLAINTEXT://127.0.0.1:{port}");
        let (id_text, coordinators) = (id.to_string(), self.coordinator.to_string());
        let rack = format!("rack-{id}");
        let folders = (0..self.log_dirs).map(|number| self.folder(id).join(number.to_string()));
        let folders = folders.map(|folder| folder.display().to_string()).collect::<Vec<_>>();
        let folders = folders.join(",");
        let needed = [
            ("node.id", id_text.as_str()),
            ("broker.rack", rack.as_str()),
            ("log.dirs", folders.as_str()),
            ("listeners", listeners.as_str()),
            ("coordinator.connect", coordinators.as_str()),
        ];
        let own = self.properties.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        let config = BrokerConfig::from_properties(needed.into_iter().chain(own))?;
        let broker = Broker::start_on(config, disks, None, Shutdown::new()).await?;
        self.running.insert(id, broker);
        Ok(())
    }

    /// Changes a property for the brokers that start from now on; `None` removes it.
    pub fn set_property(&mut self, key: &str, value: Option<&str>) {
        self.properties.retain(|(known, _)| known != key);
        self.properties.extend(value.map(|value| (key.to_owned(), value.to_owned())));
    }

    /// Stops a broker cleanly. Fails if one of its tasks has panicked.
    pub async fn stop_broker(&mut self, id: i32) -> anyhow::Result<()> {
        let broker = self.running.remove(&id).with_context(|| format!("broker {id} is down"))?;
        until_stopped(vec![broker], Box::pin(async { Ok(()) })).await
    }

    /// Stops the coordinator. The brokers continue.
    pub async fn stop_coordinator(&self) {
        self.shutdown.finish(TIMEOUT).await;
    }

    /// Stops the coordinator, calls `meanwhile` with its folder, and starts it on the same port.
    pub async fn restart_coordinator(
        &mut self,
        meanwhile: impl FnOnce(&Path) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let shutdown = std::mem::replace(&mut self.shutdown, Shutdown::new());
        anyhow::ensure!(shutdown.finish(TIMEOUT).await, "the coordinator does not stop in 20 s");
        let folder = self.dir.path().join("coordinator");
        meanwhile(&folder)?;
        let config = Config { listen: self.coordinator.to_string(), ..Config::new(folder) };
        Server::start(config, self.shutdown.clone()).await?;
        Ok(())
    }

    /// A broker's folder. Its log directories are `0`, `1` and so on in it.
    pub fn folder(&self, id: i32) -> PathBuf {
        self.dir.path().join(format!("broker-{id}"))
    }

    /// The IDs of all running brokers.
    pub fn ids(&self) -> impl Iterator<Item = i32> {
        self.running.keys().copied()
    }

    /// A running broker.
    pub fn broker(&self, id: i32) -> &RunningBroker {
        &self.running[&id]
    }

    /// The bootstrap servers for clients.
    pub fn bootstrap(&self) -> String {
        let addresses = self.running.values().flat_map(|broker| broker.addresses.values());
        addresses.map(ToString::to_string).collect::<Vec<_>>().join(",")
    }

    pub async fn client(&self, id: i32) -> anyhow::Result<RawClient> {
        let address = self.broker(id).addresses.values().next().copied();
        RawClient::connect(address.context("the broker has no listener")?).await
    }

    pub async fn stop(mut self) {
        for id in self.ids().collect::<Vec<_>>() {
            let stopped = self.stop_broker(id).await;
            assert!(stopped.is_ok(), "broker {id}: {stopped:?}");
        }
        self.shutdown.finish(TIMEOUT).await;
    }
}
