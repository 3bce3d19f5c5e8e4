//! The typed broker configs, and how they are read at startup and after changes at run time.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use ottla_common::cluster_tree::Endpoint;
use ottla_common::config::{ConfigError, Settings, Source, providers};
use ottla_common::healing::{HealingConfig, HealingMode};
use ottla_common::types::BrokerId;

use super::cordon::{CORDON_KEY, Cordon};
use super::keys::{self, Value};
use super::listeners::{self, OwnListenerLimits};
use super::typed_values::TypedValues;
use super::{BrokerLayers, Overrides};

mod access;
mod authorization;
mod bucket;
mod check;
mod groups;
mod kerberos;
mod logins;
mod membership;
mod nearest;
mod no_effect;
mod oauth;
mod older_keys;
mod overrides;
mod registry;
mod sasl;
mod share;
mod tls;
mod transactions;
mod variables;

pub use access::AccessConfig;
pub use authorization::AuthorizationConfig;
pub use bucket::{BucketConfig, CredentialSource, S3Config, ServerSideEncryption};
pub use groups::{ConsumerGroupsConfig, GroupsConfig, StreamsGroupsConfig};
pub use kerberos::KerberosConfig;
pub use membership::MembershipConfig;
pub use oauth::OauthConfig;
pub use registry::RegistryConfig;
pub use sasl::{
    InitialCredential, InitialUser, MechanismKind, SaslConfig, SaslListenerConfig, TokenConfig,
};
pub use share::{ShareConfig, ShareCoordinatorConfig, ShareDeliveryConfig, ShareGroupsConfig};
pub use tls::TlsConfig;
pub use transactions::{TransactionTopicConfig, TransactionsConfig};
pub use variables::{Environment, Variables, environment};

use check::Endpoints;
pub(super) use check::parse_ip_overrides;
use no_effect::NoEffect;
pub(crate) use overrides::UsableOverrides;

/// The only supported `replica.selector.class` besides the default, which selects the leader.
/// Consumers read from a follower in their own rack.
pub const RACK_AWARE_SELECTOR: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";

/// The configs with which the broker was started. For values that can change at run time, use
/// [`DynamicConfig`](crate::dynamic_config::DynamicConfig).
#[derive(Clone, PartialEq)]
pub struct BrokerConfig {
    /// Everything that was set, as text: the [`BrokerLayers::file`] layer.
    pub properties: Overrides,
    /// Messages for the operator about settings without effect, and about older keys.
    pub warnings: Vec<String>,
    /// `node.id` or `broker.id`.
    pub broker_id: BrokerId,
    pub rack: Option<String>,
    /// An empty host means all interfaces, port 0 any free port.
    pub listeners: Vec<Endpoint>,
    /// Empty if not set; see [`BrokerConfig::advertised_endpoints`].
    pub advertised_listeners: Vec<Endpoint>,
    /// `inter.broker.listener.name`, or the first listener of `security.inter.broker.protocol`.
    pub inter_broker_listener: String,
    /// By the names of the listeners that use TLS.
    pub tls: BTreeMap<String, TlsConfig>,
    pub sasl: SaslConfig,
    /// `log.dirs`, or else `log.dir`, as absolute paths.
    pub log_dirs: Vec<PathBuf>,
    /// `cordoned.log.dirs`.
    pub cordon: Cordon,
    pub http_listen: Option<String>,
    pub metrics_series_max: u32,
    pub registry: RegistryConfig,
    pub bucket: BucketConfig,
    pub coordinator: CoordinatorConfig,
    pub access: AccessConfig,
    pub network: NetworkConfig,
    pub replication: ReplicationConfig,
    pub throttles: ThrottleRates,
    pub cluster_moves_disk_max_percent: u64,
    pub healing: HealingConfig,
    /// Background work on all logs. The configs of single logs are in [`super::TopicConfig`].
    pub logs: LogsConfig,
    pub topics: TopicsConfig,
    pub groups: GroupsConfig,
    pub share: ShareConfig,
    pub transactions: TransactionsConfig,
    pub transaction_topic: TransactionTopicConfig,
    pub quotas: QuotasConfig,
    pub authorization: AuthorizationConfig,
}

/// Leaves out the values of `properties`, among which are passwords and keys.
impl fmt::Debug for BrokerConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BrokerConfig")
            .field("broker_id", &self.broker_id)
            .field("listeners", &self.listeners)
            .field("properties", &self.properties.keys())
            .finish_non_exhaustive()
    }
}

/// The time windows in which quota usage is measured, and the limit on new producers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuotasConfig {
    /// `quota.window.num`.
    pub window_count: u32,
    /// `quota.window.size.seconds`.
    pub window_size_s: u32,
    /// `controller.quota.window.num`.
    pub controller_window_count: u32,
    /// `controller.quota.window.size.seconds`.
    pub controller_window_size_s: u32,
    /// `producer.ids.per.hour.max`.
    pub producer_ids_per_hour_max: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CoordinatorConfig {
    /// `coordinator.connect`: a list of `host:port`.
    pub addresses: Vec<String>,
    pub session_timeout_ms: u32,
    /// At most the session timeout.
    pub connection_timeout_ms: u32,
}

/// Limits of connections and requests. Fields are named like their keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NetworkConfig {
    pub socket_request_max_bytes: u32,
    /// `None` for the system's default, which also applies if the key is not set.
    pub socket_send_buffer_bytes: Option<u32>,
    /// `None` for the system's default, which also applies if the key is not set.
    pub socket_receive_buffer_bytes: Option<u32>,
    pub socket_listen_backlog_size: u32,
    /// `None` for no limit.
    pub connections_max_idle_ms: Option<u64>,
    pub max_connections: u32,
    pub max_connections_per_ip: u32,
    /// Host or address → limit.
    pub max_connections_per_ip_overrides: BTreeMap<String, u32>,
    /// Per second.
    pub max_connection_creation_rate: u32,
    /// The limits with the prefix `listener.name.<listener>.`, by lower-case listener name.
    pub listener_limits: BTreeMap<String, OwnListenerLimits>,
    pub queued_max_requests: u32,
    /// `None` if there is no separate limit.
    pub queued_max_request_bytes: Option<u64>,
    /// Applies to connections from this broker to others. `None` for 0, which would leave no time
    /// at all.
    pub socket_connection_setup_timeout_ms: Option<u64>,
    /// The maximum size of a fetch response.
    pub fetch_max_bytes: u32,
    pub max_incremental_fetch_session_cache_slots: u32,
    pub max_request_partition_size_limit: u32,
    /// The maximum size of a client's metrics push, before decompression.
    pub telemetry_max_bytes: u32,
}

/// Fields are named like their keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicationConfig {
    /// For each leader.
    pub num_replica_fetchers: u32,
    pub replica_fetch_backoff_ms: u32,
    /// For each partition.
    pub replica_fetch_max_bytes: i32,
    pub replica_fetch_min_bytes: i32,
    /// For a whole response.
    pub replica_fetch_response_max_bytes: i32,
    pub replica_fetch_wait_max_ms: i32,
    pub replica_lag_time_max_ms: u64,
    pub log_dir_stall_timeout_ms: u64,
    pub replica_socket_timeout_ms: u32,
    pub replica_selector_class: Option<String>,
    pub auto_leader_rebalance_enable: bool,
    pub leader_imbalance_check_interval_seconds: u64,
    pub controlled_shutdown_enable: bool,
}

/// How fast replicas are copied, in bytes per second.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ThrottleRates {
    /// `cluster.moves.bytes.per.second`.
    pub planned_rate: u64,
    /// `leader.replication.throttled.rate`.
    pub leader_rate: u64,
    /// `follower.replication.throttled.rate`.
    pub follower_rate: u64,
    /// `replica.alter.log.dirs.io.max.bytes.per.second`.
    pub move_rate: u64,
}

/// Fields are named like their keys.
#[derive(Clone, Debug, PartialEq)]
pub struct LogsConfig {
    pub log_journal_bytes: u64,
    /// 0 for no periodic scrub.
    pub log_scrub_interval_ms: u64,
    pub log_scrub_io_max_bytes_per_second: u64,
    pub log_verify_cold_reads: bool,
    /// 0 for no trash.
    pub log_trash_retention_ms: i64,
    pub log_retention_check_interval_ms: u64,
    /// The interval for recovery points.
    pub log_flush_offset_checkpoint_interval_ms: u64,
    pub num_recovery_threads_per_data_dir: u32,
    pub log_cleaner_enable: bool,
    pub log_cleaner_threads: u32,
    /// For all threads together.
    pub log_cleaner_dedupe_buffer_size: u64,
    pub log_cleaner_io_buffer_load_factor: f64,
    /// For all threads together.
    pub log_cleaner_io_max_bytes_per_second: f64,
    pub log_cleaner_backoff_ms: u64,
    pub producer_id_expiration_ms: i64,
    pub producer_id_expiration_check_interval_ms: u64,
}

/// How topics are created and deleted. Fields are named like their keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicsConfig {
    pub auto_create_topics_enable: bool,
    pub delete_topic_enable: bool,
    pub num_partitions: i32,
    pub default_replication_factor: i16,
}

impl BrokerConfig {
    /// Reads and checks the settings with which a broker is started. The error names all mistakes
    /// and their places (file and line, variable or flag), so that they can be fixed together.
    pub fn from_settings(settings: &Settings) -> Result<Self, ConfigError> {
        let mut warnings = settings.comment_warnings();
        let mut settings = settings.clone();
        providers::fill_in(&mut settings)?;
        // A flag overrides a file even if they use different names for one setting.
        nearest::keep_nearest(&mut settings);
        let mut no_effect = NoEffect::default();
        warnings.extend(older_keys::translate(&mut settings, &mut no_effect));
        let mut errors = check::check_settings(&settings);
        let mut properties: Overrides =
            settings.iter().map(|(key, setting)| (key.to_owned(), setting.value.clone())).collect();
        // Both are names of the same setting, and tools may read either (KIP-631).
        for (one, other) in [("node.id", "broker.id"), ("broker.id", "node.id")] {
            if let (Some(id), false) =
                (properties.get(one).cloned(), properties.contains_key(other))
            {
                properties.insert(other.to_owned(), id);
            }
        }
        let none = Overrides::new();
        let layers = BrokerLayers { own: &none, all: &none, file: &properties };
        let (config, problems) = Self::read(&layers);
        let wrong: Vec<String> =
            errors.iter().filter_map(|error| error.place()).map(str::to_owned).collect();
        // Invalid values may also appear as missing ones here, so skip places with a known error.
        let problems = problems.into_iter().map(|problem| problem.at(&settings));
        errors.extend(problems.filter(|error| !wrong.iter().any(|p| error.place() == Some(p))));
        errors.extend(check::check_relations(&settings, &layers, &errors));
        ConfigError::all(errors)?;
        no_effect.add_all(&settings, &config);
        warnings.extend(no_effect.into_warnings());
        warnings.extend(config.authorization.warnings());
        Ok(Self { warnings, ..config })
    }

    /// Reads and checks plain keys and values. For tests, and for brokers embedded in other
    /// processes.
    pub fn from_properties<'a>(
        properties: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<Self, ConfigError> {
        let mut settings = Settings::new();
        for (key, value) in properties {
            settings.set(key.to_owned(), value.to_owned(), Source::Flag, key.to_owned());
        }
        Self::from_settings(&settings)
    }

    /// Combines the broker's own settings with the dynamic configs for this broker (`own`) and for
    /// all brokers (`all`).
    pub fn layers<'a>(&'a self, own: &'a Overrides, all: &'a Overrides) -> BrokerLayers<'a> {
        BrokerLayers { own, all, file: &self.properties }
    }

    /// The endpoints that clients and other brokers connect to. `bound_ports` has the actual port
    /// of each listener; `host_name` replaces hosts that mean all interfaces.
    pub fn advertised_endpoints(
        &self,
        bound_ports: &BTreeMap<String, u16>,
        host_name: &str,
    ) -> Vec<Endpoint> {
        let advertised = match self.advertised_listeners.as_slice() {
            [] => &self.listeners,
            advertised => advertised,
        };
        let resolve = |end: &Endpoint| {
            let mut end = end.clone();
            if listeners::is_any_host(&end.host) {
                host_name.clone_into(&mut end.host);
            }
            if end.port == 0 {
                end.port = bound_ports.get(&end.listener).copied().unwrap_or(0);
            }
            end
        };
        advertised.iter().map(resolve).collect()
    }

    /// Whether `after` sets a SASL config that the running listeners would not take up.
    pub(super) fn changes_sasl(before: &BrokerLayers<'_>, after: &BrokerLayers<'_>) -> bool {
        let (config, _) = Self::read(before);
        let listeners = config.registry.with(&config.listeners);
        before.iter().zip(after.iter()).any(|((_, old), (_, new))| {
            let mut changed = new.iter().filter(|(name, value)| old.get(*name) != Some(value));
            changed.any(|(name, _)| sasl::applies(name, &listeners))
        })
    }

    /// A key with a listener's prefix that `after` sets in vain, and the reason.
    pub(super) fn misplaced_key<'a>(
        before: &BrokerLayers<'_>,
        after: &BrokerLayers<'a>,
    ) -> Option<(&'a str, String)> {
        let (config, _) = Self::read(before);
        [(before.own, after.own), (before.all, after.all)].into_iter().find_map(|(old, new)| {
            let mut changed = new.iter().filter(|(name, value)| old.get(*name) != Some(value));
            changed.find_map(|(name, _)| Some((&**name, no_effect::misplaced(name, &config)?)))
        })
    }

    /// Whether two sets of configs differ in what they say about the TLS of a listener.
    pub(super) fn differ_in_tls(one: &BrokerLayers<'_>, other: &BrokerLayers<'_>) -> bool {
        Self::read(one).0.tls != Self::read(other).0.tls
    }

    /// The effective values and all problems with them. If there are any problems, the config must
    /// not be used.
    fn read(layers: &BrokerLayers<'_>) -> (Self, Vec<Problem>) {
        let read = Read { layers, problems: RefCell::default() };
        let Endpoints { listeners, advertised } = read.checked(check::endpoints(&read));
        let inter_broker_listener = read.checked(check::inter_broker_listener(&read, &listeners));
        let registry = RegistryConfig::read(&read, &listeners);
        let secured = registry.with(&listeners);
        let config = Self {
            properties: layers.file.clone(),
            warnings: Vec::new(),
            broker_id: BrokerId(read.checked(check::broker_id(&read))),
            rack: read.optional("broker.rack"),
            sasl: SaslConfig::read(&read, &secured),
            tls: tls::read(&read, &secured, &inter_broker_listener),
            inter_broker_listener,
            listeners,
            advertised_listeners: advertised,
            http_listen: read.optional("http.listen"),
            metrics_series_max: read.u32("metrics.series.max"),
            registry,
            bucket: BucketConfig::read(&read),
            log_dirs: read.checked(check::log_dirs(&read)),
            cordon: Cordon::resolved(read.list(CORDON_KEY)),
            coordinator: read.coordinator(),
            access: AccessConfig::read(&read),
            network: read.network(),
            replication: read.replication(),
            healing: read.healing(),
            cluster_moves_disk_max_percent: read.u64("cluster.moves.disk.max.percent"),
            throttles: ThrottleRates {
                planned_rate: read.u64("cluster.moves.bytes.per.second"),
                leader_rate: read.u64("leader.replication.throttled.rate"),
                follower_rate: read.u64("follower.replication.throttled.rate"),
                move_rate: read.u64("replica.alter.log.dirs.io.max.bytes.per.second"),
            },
            logs: read.logs(),
            authorization: AuthorizationConfig::read(&read),
            groups: GroupsConfig::read(&read),
            share: ShareConfig::read(&read),
            transactions: TransactionsConfig::read(&read),
            transaction_topic: TransactionTopicConfig::read(&read),
            topics: TopicsConfig {
                auto_create_topics_enable: read.boolean("auto.create.topics.enable"),
                delete_topic_enable: read.boolean("delete.topic.enable"),
                num_partitions: read.i32("num.partitions"),
                default_replication_factor: read.checked(check::replication_factor(&read)),
            },
            quotas: QuotasConfig {
                window_count: read.u32("quota.window.num"),
                window_size_s: read.u32("quota.window.size.seconds"),
                controller_window_count: read.u32("controller.quota.window.num"),
                controller_window_size_s: read.u32("controller.quota.window.size.seconds"),
                producer_ids_per_hour_max: read.u32("producer.ids.per.hour.max"),
            },
        };
        (config, read.problems.into_inner())
    }
}

/// An invalid value and its key.
#[derive(Debug, PartialEq, Eq)]
struct Problem {
    key: &'static str,
    reason: String,
}

impl Problem {
    fn new(key: &'static str, reason: impl Into<String>) -> Self {
        Self { key, reason: reason.into() }
    }

    /// Adds the place where the key is set, or the key's name if it is not set.
    fn at(self, settings: &Settings) -> ConfigError {
        match settings.get(self.key) {
            Some(setting) => ConfigError::Malformed {
                place: setting.place.clone(),
                reason: format!("{}: {}", self.key, self.reason),
            },
            None => ConfigError::Malformed { place: self.key.to_owned(), reason: self.reason },
        }
    }
}

/// Reads values by key. A wrong key or type is a bug in this file, which the tests would find, so
/// the methods panic.
struct Read<'a> {
    layers: &'a BrokerLayers<'a>,
    /// The problems found so far.
    problems: RefCell<Vec<Problem>>,
}

impl TypedValues for Read<'_> {
    fn value(&self, name: &str) -> Option<Value> {
        let Some(key) = keys::broker_key(name) else {
            unreachable!("{name} is not a broker config")
        };
        self.layers.value(key)
    }
}

impl Read<'_> {
    /// Reads a part of the configs of a broker on which nothing is set.
    fn defaults<T>(part: impl FnOnce(&Read<'_>) -> T) -> T {
        let none = Overrides::new();
        let layers = BrokerLayers { own: &none, all: &none, file: &none };
        part(&Read { layers: &layers, problems: RefCell::default() })
    }

    /// Records a problem and continues with an empty value, so that all problems are found
    /// together.
    fn checked<T: Default>(&self, result: Result<T, Problem>) -> T {
        result.unwrap_or_else(|problem| {
            self.problems.borrow_mut().push(problem);
            T::default()
        })
    }

    /// Clamps negative values to 0.
    fn u64(&self, name: &str) -> u64 {
        u64::try_from(self.i64(name)).unwrap_or(0)
    }

    fn u32(&self, name: &str) -> u32 {
        u32::try_from(self.u64(name)).unwrap_or(u32::MAX)
    }

    fn text(&self, name: &str) -> String {
        self.optional(name).unwrap_or_default()
    }

    /// An empty text counts as missing.
    fn optional(&self, name: &str) -> Option<String> {
        let text = self.value(name).map(|value| value.to_text());
        text.filter(|text| !text.is_empty())
    }

    fn list(&self, name: &str) -> Vec<String> {
        match self.value(name) {
            Some(Value::List(list)) => list.into_iter().filter(|item| !item.is_empty()).collect(),
            None => Vec::new(),
            other => unreachable!("{name} is {other:?}"),
        }
    }

    fn coordinator(&self) -> CoordinatorConfig {
        let session_timeout_ms = self.u32("coordinator.session.timeout.ms");
        CoordinatorConfig {
            addresses: self.checked(check::coordinators(self)),
            session_timeout_ms,
            // An attempt that outlasts the session would leave no time for another coordinator.
            connection_timeout_ms: self
                .u32("coordinator.connection.timeout.ms")
                .min(session_timeout_ms),
        }
    }

    fn network(&self) -> NetworkConfig {
        let buffer = |name: &str| match self.layers.set_value(keys::broker_key(name)?) {
            Some(Value::Integer(size)) => u32::try_from(size).ok().filter(|size| *size > 0),
            _ => None,
        };
        NetworkConfig {
            socket_request_max_bytes: self.u32("socket.request.max.bytes"),
            socket_send_buffer_bytes: buffer("socket.send.buffer.bytes"),
            socket_receive_buffer_bytes: buffer("socket.receive.buffer.bytes"),
            socket_listen_backlog_size: self.u32("socket.listen.backlog.size"),
            connections_max_idle_ms: u64::try_from(self.i64("connections.max.idle.ms")).ok(),
            max_connections: self.u32("max.connections"),
            max_connections_per_ip: self.u32("max.connections.per.ip"),
            max_connections_per_ip_overrides: self.checked(check::ip_overrides(self)),
            max_connection_creation_rate: self.u32("max.connection.creation.rate"),
            listener_limits: listeners::own_limits(self.layers),
            queued_max_requests: self.u32("queued.max.requests"),
            queued_max_request_bytes: Some(self.u64("queued.max.request.bytes")).filter(|n| *n > 0),
            socket_connection_setup_timeout_ms: Some(
                self.u64("socket.connection.setup.timeout.ms"),
            )
            .filter(|ms| *ms > 0),
            fetch_max_bytes: self.u32("fetch.max.bytes"),
            max_incremental_fetch_session_cache_slots: self
                .u32("max.incremental.fetch.session.cache.slots"),
            max_request_partition_size_limit: self.u32("max.request.partition.size.limit"),
            telemetry_max_bytes: self.u32("telemetry.max.bytes"),
        }
    }

    fn healing(&self) -> HealingConfig {
        HealingConfig {
            mode: match self.text("cluster.healing").to_ascii_lowercase().as_str() {
                "on" => HealingMode::On,
                "off" => HealingMode::Off,
                _ => HealingMode::Plan,
            },
            replace_delay_ms: self.u64("cluster.healing.replace.delay.ms"),
            fill_delay_ms: self.u64("cluster.healing.fill.delay.ms"),
        }
    }

    fn replication(&self) -> ReplicationConfig {
        ReplicationConfig {
            num_replica_fetchers: self.u32("num.replica.fetchers"),
            replica_fetch_backoff_ms: self.u32("replica.fetch.backoff.ms"),
            replica_fetch_max_bytes: self.i32("replica.fetch.max.bytes"),
            replica_fetch_min_bytes: self.i32("replica.fetch.min.bytes"),
            replica_fetch_response_max_bytes: self.i32("replica.fetch.response.max.bytes"),
            replica_fetch_wait_max_ms: self.i32("replica.fetch.wait.max.ms"),
            replica_lag_time_max_ms: self.u64("replica.lag.time.max.ms"),
            log_dir_stall_timeout_ms: self.u64("log.dir.stall.timeout.ms"),
            replica_socket_timeout_ms: self.u32("replica.socket.timeout.ms"),
            replica_selector_class: self.optional("replica.selector.class"),
            auto_leader_rebalance_enable: self.boolean("auto.leader.rebalance.enable"),
            leader_imbalance_check_interval_seconds: self
                .u64("leader.imbalance.check.interval.seconds"),
            controlled_shutdown_enable: self.boolean("controlled.shutdown.enable"),
        }
    }

    fn logs(&self) -> LogsConfig {
        LogsConfig {
            log_journal_bytes: self.u64("log.journal.bytes"),
            log_scrub_interval_ms: self.u64("log.scrub.interval.ms"),
            log_scrub_io_max_bytes_per_second: self.u64("log.scrub.io.max.bytes.per.second"),
            log_verify_cold_reads: self.boolean("log.verify.cold.reads"),
            log_trash_retention_ms: self.i64("log.trash.retention.ms"),
            log_retention_check_interval_ms: self.u64("log.retention.check.interval.ms"),
            log_flush_offset_checkpoint_interval_ms: self
                .u64("log.flush.offset.checkpoint.interval.ms"),
            num_recovery_threads_per_data_dir: self.u32("num.recovery.threads.per.data.dir"),
            log_cleaner_enable: self.boolean("log.cleaner.enable"),
            log_cleaner_threads: self.u32("log.cleaner.threads"),
            log_cleaner_dedupe_buffer_size: self.u64("log.cleaner.dedupe.buffer.size"),
            log_cleaner_io_buffer_load_factor: self.double("log.cleaner.io.buffer.load.factor"),
            log_cleaner_io_max_bytes_per_second: self.double("log.cleaner.io.max.bytes.per.second"),
            log_cleaner_backoff_ms: self.u64("log.cleaner.backoff.ms"),
            producer_id_expiration_ms: self.i64("producer.id.expiration.ms"),
            producer_id_expiration_check_interval_ms: self
                .u64("producer.id.expiration.check.interval.ms"),
        }
    }
}

#[cfg(test)]
mod tests;
