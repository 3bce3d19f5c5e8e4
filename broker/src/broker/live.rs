//! Applies changes of dynamic broker configs (KIP-226) to the running broker: connection limits,
//! the log cleaner, fetchers, cordons, the expiry of producer IDs and client quotas.
//! The replicas' `ImageApplier` handles topic configs.
//!
//! Changes are applied before the metadata image that contains them is published to handlers. So
//! once this broker has answered an AlterConfigs request, the new config is in effect.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::sync::Arc;

use ottla_common::cluster_tree::{ConfigKind, ConfigOverrides, DEFAULT_ENTITY, Endpoint};
use ottla_common::coordination::client::{Client, CoordinationClientError};
use ottla_common::net::{ConnectionLimits, LimitKeys, SharedLimits};
use ottla_common::process::open_files::files_allowed;
use ottla_common::quantities::some_of;
use ottla_common::shutdown::Shutdown;
use ottla_metadata::config::Overrides;
use ottla_metadata::config::broker::{BrokerConfig, LogsConfig, NetworkConfig};
use ottla_metadata::dynamic_config::DynamicConfig;
use ottla_metadata::features::MetadataKind;
use ottla_metadata::image::{Delta, MetadataImage};
use ottla_metadata::limits::{CONNECTIONS_LOOPBACK_RESERVE, LIMITED_HOSTS_MAX};
use ottla_storage::cleaner::CleanerConfig;
use parking_lot::Mutex;
use tracing::warn;

use crate::admin::deletion::trash_retention_ms;
use crate::network::accept_rate::CreationRate;
use crate::network::descriptors::Descriptors;
use crate::network::memory::MemoryBudget;
use crate::network::unread_replies::UnreadReplies;
use crate::quotas::Quotas;
use crate::replication::replica_manager::ReplicaManager;

/// Kafka's default for `max.connection.creation.rate`, which means no limit.
const UNLIMITED: u32 = i32::MAX as u32;

/// The config keys to name when a connection is rejected.
const LIMIT_KEYS: LimitKeys = LimitKeys {
    connections_max: "max.connections",
    connections_per_ip_max: "max.connections.per.ip",
    overrides: "max.connections.per.ip.overrides",
};

/// The same for the limits of one listener.
const OWN_LIMIT_KEYS: LimitKeys =
    LimitKeys { connections_max: "listener.name.*.max.connections", ..LimitKeys::NONE };

/// The limits that all listeners share, and those of each.
#[derive(Clone, Debug)]
pub(crate) struct ListenerLimits {
    pub connections: SharedLimits,
    /// Takes the place of `connections` for the inter-broker listener, if there are others, so that
    /// their clients cannot keep brokers out. It has the same limits.
    pub between_brokers: SharedLimits,
    /// By listener name in lower case.
    pub each: Arc<BTreeMap<String, OwnLimits>>,
    /// Limits the memory of responses that clients have not read yet.
    pub unread: UnreadReplies,
    /// Limits the memory of requests in flight.
    pub requests: MemoryBudget,
    pub descriptors: Descriptors,
}

impl ListenerLimits {
    /// Every limit that can refuse a connection.
    pub(super) fn connection_limits(&self) -> Vec<SharedLimits> {
        let own = self.each.values().map(|own| &own.connections);
        let shared = [&self.connections, &self.between_brokers, &self.descriptors.clients];
        shared.into_iter().chain(own).cloned().collect()
    }

    /// What counts connections against `max.connections`. Each connection is in one of them.
    pub(super) fn broker_wide(&self) -> [SharedLimits; 2] {
        [self.connections.clone(), self.between_brokers.clone()]
    }

    /// Applies the connection limits and creation rates of single listeners. The broker-wide
    /// creation rate caps each listener separately, not their sum.
    fn limit_each(&self, network: &NetworkConfig) {
        for (name, limits) in &*self.each {
            let own = network.listener_limits.get(name).copied().unwrap_or_default();
            let rate = own.max_connection_creation_rate.unwrap_or(UNLIMITED);
            let rate = NonZeroU32::new(rate.min(network.max_connection_creation_rate));
            limits.creation_rate.set(rate.filter(|rate| rate.get() < UNLIMITED));
            let connections_max = own.max_connections.map_or(usize::MAX, limit);
            let own = ConnectionLimits { connections_max, ..ConnectionLimits::NONE };
            limits.connections.set(own, BTreeMap::new());
        }
    }
}

/// The limits of one listener. Clones share their state, so a change reaches the running listener.
#[derive(Clone, Debug)]
pub(crate) struct OwnLimits {
    pub connections: SharedLimits,
    pub creation_rate: CreationRate,
}

impl Default for OwnLimits {
    fn default() -> Self {
        let connections = SharedLimits::new(ConnectionLimits::NONE, OWN_LIMIT_KEYS);
        Self { connections, creation_rate: CreationRate::default() }
    }
}

pub(crate) struct LiveConfig {
    dynamic: DynamicConfig,
    replicas: Arc<ReplicaManager>,
    quotas: Arc<Quotas>,
    listeners: ListenerLimits,
    /// The network config that was applied last. A DNS lookup that finishes late compares with it,
    /// so that it does not overwrite newer limits.
    network: Arc<Mutex<Option<NetworkConfig>>>,
    cordon_problem: Mutex<Option<String>>,
    runtime: tokio::runtime::Handle,
    background: Shutdown,
}

impl LiveConfig {
    /// Must be called within a Tokio runtime.
    pub(crate) fn new(
        dynamic: DynamicConfig,
        replicas: Arc<ReplicaManager>,
        quotas: Arc<Quotas>,
        background: Shutdown,
    ) -> Self {
        let started_with = dynamic.started_with();
        let limits = connection_limits(&started_with.network);
        let listeners = ListenerLimits {
            connections: SharedLimits::new(limits, LIMIT_KEYS),
            between_brokers: SharedLimits::new(limits, LIMIT_KEYS),
            each: Arc::new(started_with.listeners.iter().map(own_limits).collect()),
            unread: UnreadReplies::of_this_machine(),
            requests: match started_with.network.queued_max_request_bytes {
                Some(size) => MemoryBudget::new(usize::try_from(size).unwrap_or(usize::MAX)),
                None => MemoryBudget::of_this_machine(),
            },
            descriptors: Descriptors::new(files_allowed()),
        };
        listeners.limit_each(&started_with.network);
        let runtime = tokio::runtime::Handle::current();
        let (network, cordon_problem) = (Arc::default(), Mutex::default());
        Self { dynamic, replicas, quotas, listeners, network, cordon_problem, runtime, background }
    }

    pub(crate) fn listeners(&self) -> ListenerLimits {
        self.listeners.clone()
    }

    /// Applies what has changed. May block.
    pub(crate) fn apply(&self, image: &MetadataImage, delta: &Delta) {
        if delta.quotas {
            self.quotas.apply(image);
        }
        let effective = self.dynamic.at(image);
        let config = &effective.config;
        self.cordon(config, image);
        self.replicas.logs().set_verify_cold_reads(config.logs.log_verify_cold_reads);
        if !delta.broker_configs {
            return;
        }
        if let Some(problem) = effective.problem() {
            warn!("{problem}");
        }
        let capped = effective.capped_groups(image);
        if !capped.is_empty() {
            let groups = some_of(&capped, 3);
            warn!(?groups, "group configs beyond this broker's group.* bounds are held to them");
        }
        if config.tls != self.dynamic.started_with().tls {
            warn!("ssl.* configs that were set at run time have no effect; move them to the file");
        }
        self.limit_connections(&config.network);
        let logs = self.replicas.logs();
        logs.set_cleaner_config(cleaner_config(&config.logs));
        logs.set_trash_retention_ms(trash_retention_ms(&config.logs, image));
        logs.set_producer_id_expiration_ms(config.logs.producer_id_expiration_ms);
        let fetchers = usize::try_from(config.replication.num_replica_fetchers).unwrap_or(1);
        self.replicas.set_fetchers_per_leader(fetchers);
    }

    /// Marks the cordoned log directories, and warns once of each cordon that has no effect.
    fn cordon(&self, config: &BrokerConfig, image: &MetadataImage) {
        let allowed = image.features.allows(MetadataKind::Cordons);
        for dir in self.replicas.logs().dirs() {
            dir.set_cordoned(allowed.is_ok() && config.cordon.covers(dir.path()));
        }
        let checked = allowed.and_then(|()| config.cordon.check(&config.log_dirs));
        let problem = checked.err().filter(|_| !config.cordon.0.is_empty());
        let mut last = self.cordon_problem.lock();
        if let Some(problem) = problem.as_ref().filter(|_| problem != *last) {
            warn!("a cordon has no effect: {problem}");
        }
        *last = problem;
    }

    fn limit_connections(&self, network: &NetworkConfig) {
        self.listeners.limit_each(network);
        let mut held = self.network.lock();
        if held.as_ref() == Some(network) {
            return;
        }
        *held = Some(network.clone());
        let limits = connection_limits(network);
        let known = known_addresses(&network.max_connections_per_ip_overrides);
        let is_complete = known.len() == network.max_connections_per_ip_overrides.len();
        let connections = self.listeners.broker_wide();
        let set = move |overrides: &BTreeMap<IpAddr, usize>| {
            connections.iter().for_each(|shared| shared.set(limits, overrides.clone()));
        };
        set(&known);
        if is_complete {
            return;
        }
        // Names are resolved in the background: a slow DNS server must not delay the image.
        let (network, held) = (network.clone(), Arc::clone(&self.network));
        let shutdown = self.background.clone();
        let look_up = async move {
            let resolving = look_up(&network.max_connections_per_ip_overrides);
            let Some(found) = shutdown.run_until_stopped(resolving).await else { return };
            let held = held.lock();
            if held.as_ref() == Some(&network) {
                set(&found);
            }
        };
        self.runtime.spawn(look_up);
    }
}

fn own_limits(endpoint: &Endpoint) -> (String, OwnLimits) {
    (endpoint.listener.to_ascii_lowercase(), OwnLimits::default())
}

fn limit(configured: u32) -> usize {
    usize::try_from(configured).unwrap_or(usize::MAX)
}

/// The overrides that name an IP address, and so need no DNS lookup.
fn known_addresses(overrides: &BTreeMap<String, u32>) -> BTreeMap<IpAddr, usize> {
    let known = overrides.iter().filter_map(|(host, most)| Some((host.parse().ok()?, *most)));
    known.map(|(ip, most)| (ip, limit(most))).collect()
}

async fn look_up(overrides: &BTreeMap<String, u32>) -> BTreeMap<IpAddr, usize> {
    let mut found = known_addresses(overrides);
    let names = overrides.iter().filter(|(host, _)| host.parse::<IpAddr>().is_err());
    for (host, most) in names.take(LIMITED_HOSTS_MAX) {
        match ottla_common::net::look_up(host, 0).await {
            Ok(addresses) => {
                found.extend(addresses.iter().map(|address| (address.ip(), limit(*most))));
            }
            Err(error) => warn!(host, %error, "cannot resolve host: its connection limit is off"),
        }
    }
    found
}

fn connection_limits(network: &NetworkConfig) -> ConnectionLimits {
    ConnectionLimits {
        connections_max: limit(network.max_connections),
        connections_per_ip_max: limit(network.max_connections_per_ip),
        loopback_reserve: CONNECTIONS_LOOPBACK_RESERVE,
    }
}

pub(crate) fn cleaner_config(logs: &LogsConfig) -> CleanerConfig {
    let threads = usize::try_from(logs.log_cleaner_threads).unwrap_or(1);
    // The conversion saturates.
    let rate = logs.log_cleaner_io_max_bytes_per_second as u64;
    CleanerConfig {
        threads: if logs.log_cleaner_enable { threads } else { 0 },
        memory_bytes: usize::try_from(logs.log_cleaner_dedupe_buffer_size).unwrap_or(usize::MAX),
        load_percent: (logs.log_cleaner_io_buffer_load_factor * 100.0) as usize,
        bytes_per_second_max: (rate < u64::MAX).then_some(rate),
        backoff_ms: logs.log_cleaner_backoff_ms,
    }
}

/// Reads the dynamic configs from the coordinator, because the broker opens its logs before it has
/// a metadata image.
///
/// # Errors
/// If the coordinator does not answer.
pub(crate) async fn stored(
    config: &BrokerConfig,
    client: &Client,
) -> Result<BrokerConfig, CoordinationClientError> {
    let mut layers = [Overrides::new(), Overrides::new()];
    let names = [config.broker_id.to_string(), DEFAULT_ENTITY.to_owned()];
    for (layer, name) in layers.iter_mut().zip(&names) {
        let path = ConfigOverrides::path(ConfigKind::Brokers, name);
        let Some((data, _)) = client.get(&path).await? else { continue };
        match ConfigOverrides::decode(&data) {
            Ok(overrides) => *layer = overrides.config,
            Err(error) => warn!(path, %error, "ignoring unreadable broker configs"),
        }
    }
    let [own, all] = layers;
    Ok(config.with_overrides(&own, &all))
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_metadata::config::describe::describe_broker;

    #[test]
    fn connection_limits_match_the_described_configs() {
        for (key, value) in [
            ("max.connections", "20000"),
            ("max.connections", "2147483647"),
            ("max.connections.per.ip", "12000"),
            ("max.connections.per.ip", "3"),
            ("broker.rack", "a"),
        ] {
            let settings = [("node.id", "1"), ("log.dirs", "unused"), (key, value)];
            let config = BrokerConfig::from_properties(settings).unwrap();
            let none = Overrides::new();
            let shown = describe_broker(&config.layers(&none, &none));
            let shown = |name: &str| -> usize {
                let entry = shown.iter().find(|entry| entry.name == name).unwrap();
                entry.value.as_ref().unwrap().parse().unwrap()
            };
            let limits = connection_limits(&config.network);
            assert_eq!(limits.connections_max, shown("max.connections"), "{key}={value}");
            assert_eq!(limits.connections_per_ip_max, shown("max.connections.per.ip"));
        }
    }
}
