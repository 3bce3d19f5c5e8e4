//! Builds all parts of a broker, starts them, and stops them in reverse order. Called by `serve`
//! and by tests.
//!
//! The order of the start: bind the listeners (so that a port in use is an immediate error),
//! connect to the coordinator, make sure that no other process has this broker's ID, agree on the
//! cluster ID, open and recover the logs, follow the tree, register, campaign for the controller,
//! and only then accept clients. A client that can connect finds a broker that knows the cluster.
//!
//! The coordinator is the ensemble that takes ZooKeeper's place, and the tree is its znodes. An
//! image is a snapshot of the tree at one zxid; to follow the tree is to build a new image after
//! each change.

mod listeners;
mod live;
mod logins;
mod waiting;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use futures_util::future::{BoxFuture, LocalBoxFuture};
use ottla_common::clock::{Clock, wall_time_ms};
use ottla_common::cluster_tree::{
    BrokerRegistration, ClusterId, InterBrokerSecret, PARENT_PATHS, access,
};
use ottla_common::coordination::client::{Client, ClientConfig, CoordinationClientError};
use ottla_common::coordination::login::CoordinatorLogin;
use ottla_common::coordination::protocol::{CoordinationError, CreateMode};
use ottla_common::http::HttpAccess;
use ottla_common::net::{ConnectionLimits, LimitKeys, Listener};
use ottla_common::protected_mode::ProtectedMode;
use ottla_common::shutdown::Shutdown;
use ottla_common::tasks;
use ottla_common::types::{BrokerId, Uuid};
use ottla_metadata::config::broker::BrokerConfig;
use ottla_metadata::config::keys;
use ottla_metadata::config::keys::Value;
use ottla_metadata::config::topic::{AcksAllDurability, TopicConfig};
use ottla_metadata::contact;
use ottla_metadata::features;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::limits::{CLOCK_COMPARISON_INTERVAL, HTTP_CONNECTIONS_MAX};
use ottla_metadata::previous_registration::{IdHolder, PreviousRegistration};
use ottla_metadata::registration::Registrar;
use ottla_metadata::registration_lease::RegistrationLease;
use ottla_metadata::watcher::{ImageHandle, Publishers, TreeCallbacks, follow, image_channel};
use ottla_storage::dir::lock_files;
use ottla_storage::error::StorageError;
use ottla_storage::log_manager::{LogManager, LogManagerConfig};
use ottla_storage::trusted_clock::TrustedClock;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;
use tracing::{debug, info, warn};

use crate::controller::admin::ClusterAdmin;
use crate::controller::campaign::Campaign;
use crate::controller::producer_ids::ProducerIds;
use crate::controller::repair::TreeRepair;
use crate::error::Error;
use crate::groups;
use crate::handlers::shared::context::{Parts, Services};
use crate::monitoring::BrokerPages;
use crate::quotas::Quotas;
use crate::replication::commit_driver;
use crate::replication::directories::DirectoryRecord;
use crate::replication::fetcher::{FetchRules, Fetching};
use crate::replication::fetcher_pool::FetcherPool;
use crate::replication::isr_changes::IsrKeeper;
use crate::replication::log_dir_moves::RateSource;
use crate::replication::peer::Dialler;
use crate::replication::peer_images::PeerImages;
use crate::replication::replica_manager::{ReplicaManager, ReplicaManagerParts, TopicConfigSource};
use crate::replication::resignation::{KeptLogs, Resignation};
use crate::replication::throttle::Throttles;
use crate::security::audit::AuditLog;
use crate::security::inter_broker::{SECRET_SIZE, Secret};
use crate::transactions;
use crate::transactions::marker_sender::MarkerSender;
use crate::transactions::peers::BrokerPeers;
use crate::transactions::verification::Verifier;
use listeners::{bind, dialler, serve_all};
use live::{ListenerLimits, LiveConfig, cleaner_config};
use waiting::CoordinatorWait;

/// How long connections and background tasks may take to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// How long the controller may take to move leaders away from a stopping broker.
const CONTROLLED_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a stopping broker waits for the coordinator to record its last generation.
const RECORD_TIMEOUT: Duration = Duration::from_secs(1);

const HOUSEKEEPING_INTERVAL: Duration = Duration::from_secs(1);

/// Flush threads per log directory: several, so that a slow partition does not hold up the others,
/// but few, since one disk serves them all.
const FLUSH_THREADS_PER_DIR: usize = 4;

#[derive(Debug)]
pub struct Broker;

pub struct RunningBroker {
    pub broker_id: BrokerId,
    /// By listener name.
    pub addresses: BTreeMap<String, SocketAddr>,
    /// The address of `http.listen`, if set.
    pub http_address: Option<SocketAddr>,
    parts: Arc<Parts>,
    client: Client,
    /// Keeps a counter (generation) for each log directory, in the directory and in the tree. A
    /// directory that is behind the tree at startup was replaced by an older copy.
    directories: DirectoryRecord,
    broker_epoch: watch::Receiver<Option<i64>>,
    /// Stops listeners and connections. Fires before `background`, whose tasks requests need.
    serving: Shutdown,
    background: Shutdown,
}

impl Broker {
    /// Starts a broker. Returns once it serves clients. It stops when `shutdown` fires or
    /// [`RunningBroker::stop`] is called.
    // The body of an `async fn` is compiled in each crate that awaits it, with that crate's
    // optimization level. Boxed and not inlined, the broker is compiled only here.
    #[inline(never)]
    pub fn start(
        config: BrokerConfig,
        shutdown: Shutdown,
    ) -> LocalBoxFuture<'static, Result<RunningBroker, Error>> {
        Box::pin(Self::try_start(config, shutdown))
    }

    async fn try_start(config: BrokerConfig, shutdown: Shutdown) -> Result<RunningBroker, Error> {
        for warning in &config.warnings {
            warn!("{warning}");
        }
        let background = shutdown.child();
        let started = Self::start_with(Arc::new(config), &shutdown, background.clone()).await;
        if started.is_err() {
            // Stop what was started before the failure.
            background.stop();
        }
        started
    }

    async fn start_with(
        config: Arc<BrokerConfig>,
        shutdown: &Shutdown,
        background: Shutdown,
    ) -> Result<RunningBroker, Error> {
        let mut listeners = bind(&config).await?;
        let client = client(&config)?;
        let coordinator = CoordinatorWait { client: &client, shutdown };
        coordinator.until_answered(async || client.connected().await).await?;
        refuse_taken_id(&config, &coordinator).await?;
        let cluster_id =
            coordinator.until_answered(async || agree_on_cluster(&client).await).await?;
        let secret = coordinator.until_answered(async || agree_on_secret(&client).await).await?;
        let dialler = dialler(&config, &listeners, secret)?;
        // The logs are opened before the first image exists, so read the dynamic configs directly.
        let stored =
            coordinator.until_answered(async || live::stored(&config, &client).await).await?;
        // Before `open_logs`, while a new log directory can still be told from an existing one.
        let protected_mode = listeners::guard(&config, &mut listeners);
        let logs = open_logs(&stored, cluster_id).await?;
        let previous = previous_registration(&config, &client);
        // We now hold the locks of the log directories, so an earlier process that used them is
        // dead. Delete its registration instead of waiting for its session to expire.
        let other = coordinator.until_answered(async || previous.end().await).await?;
        other.map_or(Ok(()), |holder| Err(id_in_use(&holder)))?;
        // Before `build_parts`, which creates an empty log for each replica that has none.
        let kept = KeptLogs::of(&logs);
        commit_driver::start(&logs, &background);
        let (registered, lease) = RegistrationLease::new(&client);
        let broker_epoch = lease.broker_epoch();
        let Built { parts, limits, seen } =
            build_parts(&config, &client, logs, dialler, lease, &background).await?;
        logins::start(&parts, &background).await?;
        let addresses: BTreeMap<String, SocketAddr> =
            listeners.iter().map(|bound| (bound.name.clone(), bound.address)).collect();
        // Leave the ISRs of logs that lost records before registering, or this broker could be
        // elected and the other replicas would truncate to its logs.
        let resignation = Resignation { client: client.clone(), broker_id: config.broker_id };
        let image = parts.image.load();
        let topic_config = topic_config_source(config.clone());
        let is_acked_from_memory = |topic: &str| {
            topic_config(&image, topic).acks_all_durability == AcksAllDurability::PageCache
        };
        let leave = async || resignation.leave_lost(&kept, &image, is_acked_from_memory).await;
        coordinator.until_answered(leave).await?;
        let directories = DirectoryRecord {
            client: client.clone(),
            broker_id: config.broker_id,
            logs: parts.replicas.logs().clone(),
        };
        coordinator.until_answered(async || directories.advance().await).await?;
        background.spawn(directories.clone().run(background.clone()));
        let pages = BrokerPages {
            parts: parts.clone(),
            broker_epoch: broker_epoch.clone(),
            connections: limits.connections.clone(),
            unread: limits.unread.clone(),
            protected_mode: protected_mode.clone(),
            has_joined: AtomicBool::default(),
        };
        let http_address = monitor(&config, pages, &background).await?;
        let registrar = registrar(&config, previous, &seen, &addresses, &protected_mode);
        background.spawn(registrar.run(registered, background.clone()));
        let isr_keeper = IsrKeeper {
            client: client.clone(),
            broker_id: config.broker_id,
            broker_epoch: broker_epoch.clone(),
            image: parts.image.clone(),
            replicas: parts.replicas.clone(),
            lag_time_max_ms: config.replication.replica_lag_time_max_ms,
            metrics: parts.metrics.clone(),
        };
        background.spawn(isr_keeper.run(background.clone()));
        let campaign = Campaign {
            client: client.clone(),
            image: seen.clone(),
            config: config.clone(),
            metrics: parts.metrics.clone(),
        };
        background.spawn(campaign.run(background.clone()));
        // Only logs when contact with the coordinator is lost or regained.
        background.spawn(contact::watch(client.clone(), background.clone()));
        let producer_ids = parts.producer_ids.clone();
        background.spawn(async move { producer_ids.prepare().await });
        background.spawn(confirm_deletions(parts.clone(), background.clone()));
        background.spawn(keep_house(parts.clone(), background.clone()));
        background.spawn(parts.metrics.clone().forget_idle_names(background.clone()));
        let clock = Arc::clone(parts.replicas.logs().clock());
        background.spawn(compare_clocks(client.clone(), clock, background.clone()));
        until_ready(&config, &coordinator, &parts.image, &broker_epoch).await?;
        let serving = shutdown.child();
        serve_all(listeners, limits, &config, &parts, &serving);
        info!(broker_id = %config.broker_id, ?addresses, "broker started");
        let broker_id = config.broker_id;
        Ok(RunningBroker {
            broker_id,
            addresses,
            http_address,
            parts,
            client,
            directories,
            broker_epoch,
            serving,
            background,
        })
    }
}

impl RunningBroker {
    /// For tools and tests in the same process.
    pub fn parts(&self) -> &Arc<Parts> {
        &self.parts
    }

    /// Waits until no log directory is online. Such a broker cannot serve anything, but would still
    /// get new partitions.
    pub async fn lost_its_disks(&self) {
        self.parts.replicas.every_dir_failed().await;
    }

    /// Moves leaders to other brokers, stops serving, leaves the cluster, flushes the logs and
    /// marks them as cleanly closed.
    // Boxed for the same reason as `Broker::start`.
    #[inline(never)]
    pub fn stop(self) -> BoxFuture<'static, ()> {
        Box::pin(self.stop_parts())
    }

    async fn stop_parts(self) {
        if self.parts.config.replication.controlled_shutdown_enable {
            self.parts.admin.controlled_shutdown(CONTROLLED_SHUTDOWN_TIMEOUT).await;
        }
        if !self.serving.finish(STOP_TIMEOUT).await {
            warn!("connections did not close within {STOP_TIMEOUT:?}");
        }
        if !self.background.finish(STOP_TIMEOUT).await {
            warn!("background tasks did not stop within {STOP_TIMEOUT:?}");
        }
        let broker_epoch = self.broker_epoch.borrow().unwrap_or(-1);
        // From here on, a copy of the log directories that was made while the broker ran is
        // outdated. The broker can also stop without a coordinator.
        let noted = tokio::time::timeout(RECORD_TIMEOUT, self.directories.advance()).await;
        if !matches!(noted, Ok(Ok(()))) {
            warn!("cannot record the clean stop with the coordinator");
        }
        // Leave the cluster before the disk gets busy, since this broker does nothing for it any
        // more.
        self.client.close().await;
        let replicas = self.parts.replicas.clone();
        let close = move || {
            replicas.stop_moves();
            replicas.logs().close(broker_epoch);
        };
        if tasks::spawn_blocking(close).await.is_err() {
            warn!("closing the logs failed");
        }
        info!(broker_id = %self.broker_id, "broker stopped");
    }
}

/// Serves metrics and health checks if `http.listen` is set.
async fn monitor(
    config: &BrokerConfig,
    pages: BrokerPages,
    background: &Shutdown,
) -> Result<Option<SocketAddr>, Error> {
    let Some(address) = &config.http_listen else { return Ok(None) };
    let bound = TcpListener::bind(address).await.map_err(|error| {
        let text = format!("cannot listen on {address} for monitoring: {error}");
        Error::Listen(std::io::Error::new(error.kind(), text))
    })?;
    let limits = ConnectionLimits {
        connections_max: HTTP_CONNECTIONS_MAX,
        connections_per_ip_max: HTTP_CONNECTIONS_MAX,
        loopback_reserve: 0,
    };
    let listener = Listener::new(bound, limits, LimitKeys::NONE);
    let address = listener.local_addr().map_err(Error::Listen)?;
    let access = HttpAccess::new(config.access.http_token.clone(), address, &pages.protected_mode);
    background.spawn(ottla_common::http::serve(
        listener,
        Arc::new(pages),
        access,
        background.clone(),
    ));
    Ok(Some(address))
}

fn client(config: &BrokerConfig) -> Result<Client, Error> {
    let get = |key: &str| Some(config.access.coordinator_login.get(key)?.expose().to_owned());
    let login = CoordinatorLogin::from_properties(&get).map_err(Error::Config)?;
    let sets_acls = login.has_identity() && config.access.coordinator_set_acl;
    let addresses = config.coordinator.addresses.clone();
    let name = format!("broker {}", config.broker_id);
    Ok(Client::start(ClientConfig {
        login,
        node_acl: sets_acls.then_some(access::node_acl),
        session_timeout_ms: config.coordinator.session_timeout_ms,
        ..ClientConfig::new(addresses, &name)
    }))
}

fn previous_registration(config: &BrokerConfig, client: &Client) -> PreviousRegistration {
    PreviousRegistration {
        client: client.clone(),
        broker_id: config.broker_id,
        lock_files: lock_files::names(&config.log_dirs),
    }
}

/// Fails if another process is registered under this broker's ID and its session does not expire.
/// Runs before the logs are opened, because recovering a copy of a live broker's folder may take
/// long.
async fn refuse_taken_id(
    config: &BrokerConfig,
    coordinator: &CoordinatorWait<'_>,
) -> Result<(), Error> {
    // The session of a dead process expires after its timeout. Another half covers a coordinator
    // that is slow to notice.
    let timeout = Duration::from_millis(u64::from(config.coordinator.session_timeout_ms) * 3 / 2);
    let previous = previous_registration(config, coordinator.client);
    let wait = async || previous.wait_for_others(timeout).await;
    let other = coordinator.until_answered(wait).await?;
    other.map_or(Ok(()), |holder| Err(id_in_use(&holder)))
}

fn id_in_use(holder: &IdHolder) -> Error {
    Error::IdInUse(format!(
        "{holder}, which is alive. Stop that process, or give this broker another node.id and \
         empty log directories. If this is a copy of that broker's folder, do not start it"
    ))
}

/// Sets the ACLs of the cluster's znodes, and creates the parent nodes and the cluster ID unless
/// another broker has.
async fn agree_on_cluster(client: &Client) -> Result<Uuid, CoordinationClientError> {
    access::protect(client).await?;
    for path in PARENT_PATHS {
        client.ensure(path).await?;
    }
    let proposed = Uuid::random().map_err(|error| CoordinationError::BadArguments {
        reason: format!("cannot generate a cluster ID: {error}"),
    })?;
    loop {
        if let Some((data, _)) = client.get(ClusterId::PATH).await? {
            let held = ClusterId::decode(&data).ok().and_then(|cluster| cluster.id.parse().ok());
            return held.ok_or_else(|| {
                let reason = format!("{} does not hold a valid cluster ID", ClusterId::PATH);
                CoordinationError::BadArguments { reason }.into()
            });
        }
        let value = ClusterId::new(proposed.to_string()).encode();
        match client.create(ClusterId::PATH, value, CreateMode::Persistent).await {
            Ok(_) | Err(CoordinationClientError::Unknown) => {}
            Err(CoordinationClientError::Refused(CoordinationError::NodeExists { .. })) => {}
            Err(error) => return Err(error),
        }
    }
}

/// Returns the secret that the brokers authenticate each other with, creating it if it does not
/// exist.
async fn agree_on_secret(client: &Client) -> Result<Secret, CoordinationClientError> {
    let unusable =
        |reason: String| CoordinationClientError::from(CoordinationError::BadArguments { reason });
    let mut proposed = [0; SECRET_SIZE];
    getrandom::fill(&mut proposed)
        .map_err(|error| unusable(format!("cannot generate a secret: {error}")))?;
    let path = InterBrokerSecret::PATH;
    loop {
        if let Some((data, _)) = client.get(path).await? {
            let held = InterBrokerSecret::decode(&data).and_then(|secret| secret.bytes());
            let held = held.map_err(|error| unusable(format!("{path}: {error}")))?;
            return Ok(Secret::new(held));
        }
        let value = InterBrokerSecret::new(proposed).encode();
        match client.create(path, value, CreateMode::Persistent).await {
            Ok(_) | Err(CoordinationClientError::Unknown) => {}
            Err(CoordinationClientError::Refused(CoordinationError::NodeExists { .. })) => {}
            Err(error) => return Err(error),
        }
    }
}

async fn open_logs(config: &BrokerConfig, cluster_id: Uuid) -> Result<Arc<LogManager>, Error> {
    let recovery_threads = usize::try_from(config.logs.num_recovery_threads_per_data_dir);
    let interval = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX);
    let producer_check_ms = config.logs.producer_id_expiration_check_interval_ms;
    let manager = LogManagerConfig {
        cluster_id: Some(cluster_id),
        recovery_threads_per_dir: recovery_threads.unwrap_or(1).max(1),
        flush_threads_per_dir: FLUSH_THREADS_PER_DIR,
        journal_bytes_max: config.logs.log_journal_bytes,
        producer_id_expiration_ms: config.logs.producer_id_expiration_ms,
        producer_id_expiration_check_interval_ms: interval(producer_check_ms),
        retention_check_interval_ms: interval(config.logs.log_retention_check_interval_ms),
        cleaner: cleaner_config(&config.logs),
        clock: Arc::new(TrustedClock::awaiting_comparison(Clock::system())),
        ..LogManagerConfig::new(config.log_dirs.clone(), config.broker_id)
    };
    let opened = tasks::spawn_blocking(move || LogManager::open(manager, wall_time_ms()));
    let opened =
        opened.await.map_err(|error| Error::Config(format!("cannot open the logs: {error}")))?;
    let logs = opened?;
    if !logs.has_online_dir() {
        return Err(StorageError::NoDirectory { what: "any log".to_owned() }.into());
    }
    Ok(logs)
}

/// The configs that limit how fast replicas are copied, between directories and between brokers.
const MOVE_RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";
const LEADER_RATE: &str = "leader.replication.throttled.rate";
const FOLLOWER_RATE: &str = "follower.replication.throttled.rate";

struct Built {
    parts: Arc<Parts>,
    limits: ListenerLimits,
    /// The newest state of the tree, whether or not this broker has applied it.
    /// For the controller and the registrar; everything else reads `parts.image`, which shows a
    /// change only after the replicas have applied it.
    seen: ImageHandle,
}

/// Follows the tree and builds everything that reads it.
async fn build_parts(
    config: &Arc<BrokerConfig>,
    client: &Client,
    logs: Arc<LogManager>,
    dialler: Dialler,
    lease: RegistrationLease,
    background: &Shutdown,
) -> Result<Built, Error> {
    // Two pairs of publisher and reader; `Built::seen` explains the difference.
    let ((at_once, seen), (applied, image)) = (image_channel(), image_channel());
    let rate = |name| rate_source(config.clone(), image.clone(), name);
    let throttles = Throttles::new(rate(LEADER_RATE), rate(FOLLOWER_RATE));
    let fetching = fetching(config, &image, &dialler, lease.broker_epoch(), throttles.clone());
    let fetchers = usize::try_from(config.replication.num_replica_fetchers).unwrap_or(1);
    let replicas = ReplicaManager::new(ReplicaManagerParts {
        broker_id: config.broker_id,
        logs,
        image: image.clone(),
        topic_config: topic_config_source(config.clone()),
        lease: Arc::new(move |broker_epoch| lease.is_valid(broker_epoch)),
        fetchers: Some(FetcherPool::new(fetching, fetchers, background.clone())),
        move_rate: rate(MOVE_RATE),
        throttles,
    });
    let quotas = Arc::new(Quotas::new(&config.quotas));
    let live =
        LiveConfig::new(config.clone(), replicas.clone(), quotas.clone(), background.clone());
    let (limits, held) = (live.listeners(), replicas.clone());
    // Runs for each image before handlers see it. `live` applies dynamic broker configs and quotas.
    // `held`, the replica manager, creates and deletes logs and makes replicas lead or follow.
    let apply = Arc::new(move |image: &_, delta: &_| {
        live.apply(image, delta);
        held.apply(image, delta);
    });
    // Writes back what the tree lacks if the coordinator is restored from an older copy.
    let tree_repair = TreeRepair {
        client: client.clone(),
        broker_id: config.broker_id,
        secret: dialler.secret.in_tree(),
    };
    let callbacks = TreeCallbacks { apply, repair: tree_repair.into_callback() };
    let publishers = Publishers { known: at_once, applied };
    background.spawn(follow(client.clone(), publishers, callbacks, background.clone()));
    let timeout = Duration::from_millis(u64::from(config.coordinator.connection_timeout_ms));
    let is_shown = |image: &MetadataImage| image.cluster_id.is_some();
    let wait = async || image.wait_until(timeout, is_shown).await;
    let coordinator = CoordinatorWait { client, shutdown: background };
    coordinator.until_shown("the cluster's metadata", wait).await?;
    let groups = groups::start(config.broker_id, &config.groups, image.clone(), replicas.clone());
    background.spawn(groups.clone().run(background.clone()));
    let settings = &config.transactions;
    let transactions = transactions::start(settings, image.clone(), replicas.clone());
    background.spawn(transactions.clone().run(background.clone()));
    let peers = BrokerPeers::new(dialler.for_purpose("verifier"), image.clone());
    let verifier = Verifier::new(image.clone(), transactions.clone(), peers, settings);
    let parts = Parts::new(
        config.clone(),
        image.clone(),
        replicas,
        Services {
            admin: Arc::new(ClusterAdmin::new(client.clone(), image.clone(), config.clone())),
            producer_ids: Arc::new(ProducerIds::new(client.clone(), config.broker_id, image)),
            groups,
            transactions,
            verifier,
            peer_images: PeerImages::new(dialler.for_purpose("admin")),
            secret: dialler.secret.clone(),
        },
    );
    let audit = AuditLog::start(config, &parts.metrics)?;
    let parts = Arc::new(Parts { quotas, audit, ..parts });
    background.spawn(marker_sender(&parts, &dialler).run(background.clone()));
    Ok(Built { parts, limits, seen })
}

fn marker_sender(parts: &Parts, dialler: &Dialler) -> MarkerSender {
    let dialler = dialler.for_purpose("markers");
    MarkerSender {
        broker_id: parts.broker_id,
        image: parts.image.clone(),
        transactions: parts.transactions.clone(),
        groups: parts.groups.clone(),
        replicas: parts.replicas.clone(),
        producer_ids: parts.producer_ids.clone(),
        peers: BrokerPeers::new(dialler, parts.image.clone()),
        metrics: parts.metrics.clone(),
    }
}

fn fetching(
    config: &BrokerConfig,
    image: &ImageHandle,
    dialler: &Dialler,
    broker_epoch: watch::Receiver<Option<i64>>,
    throttles: Arc<Throttles>,
) -> Fetching {
    let rules = &config.replication;
    Fetching {
        dialler: dialler.for_purpose("fetcher"),
        rules: FetchRules {
            min_bytes: rules.replica_fetch_min_bytes,
            partition_max_bytes: rules.replica_fetch_max_bytes,
            response_max_bytes: rules.replica_fetch_response_max_bytes,
            wait_max_ms: rules.replica_fetch_wait_max_ms,
            backoff: Duration::from_millis(u64::from(rules.replica_fetch_backoff_ms)),
        },
        image: image.clone(),
        throttles,
        broker_epoch,
    }
}

fn topic_config_source(config: Arc<BrokerConfig>) -> TopicConfigSource {
    Arc::new(move |image, topic| {
        let own = image.broker_overrides(config.broker_id);
        let all = image.default_broker_overrides();
        TopicConfig::effective(&image.topic_overrides(topic), &config.layers(&own, &all))
    })
}

/// Reads a rate config of this broker, in bytes per second, whenever it is called.
fn rate_source(config: Arc<BrokerConfig>, image: ImageHandle, name: &'static str) -> RateSource {
    Arc::new(move || {
        let image = image.load();
        let own = image.broker_overrides(config.broker_id);
        let all = image.default_broker_overrides();
        let key = keys::broker_key(name);
        match key.and_then(|key| config.layers(&own, &all).value(key)) {
            Some(Value::Integer(rate)) => u64::try_from(rate).unwrap_or(0),
            _ => u64::MAX,
        }
    })
}

fn registrar(
    config: &BrokerConfig,
    previous: PreviousRegistration,
    image: &ImageHandle,
    addresses: &BTreeMap<String, SocketAddr>,
    protected_mode: &ProtectedMode,
) -> Registrar {
    let ports = addresses.iter().map(|(name, address)| (name.clone(), address.port())).collect();
    let host_name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    Registrar {
        registration: BrokerRegistration {
            lock_files: previous.lock_files.clone(),
            endpoints: config.advertised_endpoints(&ports, &host_name),
            rack: config.rack.clone(),
            features: features::supported(),
            open_listeners: protected_mode.open_listeners(),
            registered_at_ms: wall_time_ms(),
            ..BrokerRegistration::default()
        },
        previous,
        image: image.clone(),
    }
}

/// Waits until the cluster's metadata shows this broker and a controller, which has elected
/// leaders.
async fn until_ready(
    config: &BrokerConfig,
    coordinator: &CoordinatorWait<'_>,
    image: &ImageHandle,
    broker_epoch: &watch::Receiver<Option<i64>>,
) -> Result<(), Error> {
    let timeout = Duration::from_millis(u64::from(config.coordinator.session_timeout_ms) * 3);
    let ready = async || {
        let mut own_epoch = broker_epoch.clone();
        let registered = own_epoch.wait_for(Option::is_some).await.ok().and_then(|epoch| *epoch)?;
        let is_shown = |image: &MetadataImage| {
            let own = image.brokers.get(&config.broker_id);
            own.is_some_and(|own| own.broker_epoch >= registered) && image.controller.is_some()
        };
        image.wait_until(timeout, is_shown).await
    };
    let wait = async || match tokio::time::timeout(timeout, ready()).await.ok().flatten() {
        Some(_) => Some(true),
        // A reachable coordinator would have accepted the registration.
        // Without a session, `None` keeps waiting; with one, `false` fails the start.
        None => coordinator.client.session_id().map(|_| false),
    };
    if !coordinator.until_shown("this broker's registration", wait).await? {
        // Another process may have registered after the first check.
        refuse_taken_id(config, coordinator).await?;
        return Err(Error::Coordinator(
            "it did not show this broker's registration and a controller in time. Check the \
             coordinator's log"
                .to_owned(),
        ));
    }
    // The partitions that this broker led before its restart need a new election first. Clients
    // that connect earlier would find no leader.
    let is_settled = |image: &MetadataImage| !leads_from_before_restart(image, config.broker_id);
    if image.wait_until(timeout, is_settled).await.is_none() {
        warn!("the controller has not elected leaders for all partitions of this broker yet");
    }
    Ok(())
}

/// Whether this broker is still the leader of a partition by an election from before it registered.
fn leads_from_before_restart(image: &MetadataImage, broker_id: BrokerId) -> bool {
    let Some(own) = image.brokers.get(&broker_id) else { return false };
    let mut partitions = image.topics.values().flat_map(|topic| &topic.partitions);
    partitions.any(|p| p.leader == Some(broker_id) && p.state_mzxid.0 < own.broker_epoch)
}

/// Removes this broker from the tombstones of deleted topics whose logs it has deleted. A tombstone
/// is a znode that lists the brokers that have yet to delete them. Failures are retried with the
/// next image.
async fn confirm_deletions(parts: Arc<Parts>, shutdown: Shutdown) {
    let mut changed = parts.image.changed();
    let mut seen = Arc::new(MetadataImage::default());
    let mut due = BTreeSet::new();
    loop {
        let image = parts.image.load();
        due.extend(parts.replicas.new_deletions(&image, &seen));
        seen = image;
        for id in std::mem::take(&mut due) {
            if let Err(error) = parts.admin.confirm_dropped(id, parts.broker_id).await {
                warn!(topic_id = %id, %error, "cannot confirm that a topic's logs are deleted");
                due.insert(id);
            }
        }
        tokio::select! {
            () = shutdown.stopped() => return,
            more = changed.changed() => if more.is_err() { return },
        }
    }
}

/// Compares this machine's clock with those of the coordinators and other brokers. Data is deleted
/// by age only while it agrees with most of them.
async fn compare_clocks(client: Client, clock: Arc<TrustedClock>, shutdown: Shutdown) {
    let mut rounds = tokio::time::interval(CLOCK_COMPARISON_INTERVAL);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = shutdown.stopped() => return,
            _ = rounds.tick() => {}
        }
        match client.compare_clocks(wall_time_ms()).await {
            Ok(others) => clock.compare(&others),
            Err(error) => {
                debug!(%error, "cannot compare this machine's clock with the coordinators'")
            }
        }
    }
}

/// Applies retention, removes deleted files and writes checkpoints.
async fn keep_house(parts: Arc<Parts>, shutdown: Shutdown) {
    let checkpoint_interval =
        Duration::from_millis(parts.config.logs.log_flush_offset_checkpoint_interval_ms);
    let mut rounds = tokio::time::interval(HOUSEKEEPING_INTERVAL);
    let mut checkpointed_at = tokio::time::Instant::now();
    loop {
        tokio::select! {
            () = shutdown.stopped() => return,
            _ = rounds.tick() => {}
        }
        let replicas = parts.replicas.clone();
        let is_checkpoint_due = checkpointed_at.elapsed() >= checkpoint_interval;
        if is_checkpoint_due {
            checkpointed_at = tokio::time::Instant::now();
        }
        let round = tasks::spawn_blocking(move || {
            // Only leaders apply retention; followers delete what their leader has deleted.
            replicas.all().iter().for_each(|partition| partition.take_retention_role());
            replicas.logs().housekeeping(wall_time_ms());
            // Flushes records that no client waits for, so that the high watermark can pass them.
            replicas.all().iter().for_each(|partition| partition.flush_tail());
            if is_checkpoint_due {
                replicas.logs().checkpoint();
            }
        });
        if let Err(error) = round.await {
            warn!(%error, "log housekeeping failed");
        }
    }
}
