//! A phase of the start: follows the cluster's metadata, and builds the parts that read it.

use std::sync::Arc;
use std::time::Duration;

use ottla_bucket::bucket::Bucket;
use ottla_common::cluster_tree::Endpoint;
use ottla_common::coordination::client::Client;
use ottla_common::problems::Problems;
use ottla_common::shutdown::Shutdown;
use ottla_common::types::BrokerEpoch;
use ottla_metadata::config::broker::{BrokerConfig, ThrottleRates};
use ottla_metadata::dynamic_config::DynamicConfig;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::registration_lease::RegistrationLease;
use ottla_metadata::watcher::{
    ApplyImage, ImageHandle, Newest, Publishers, TreeCallbacks, follow, image_channel,
};
use ottla_storage::log_manager::LogManager;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::live::{ListenerLimits, LiveConfig};
use super::waiting::CoordinatorWait;
use crate::admin::ClusterAdmin;
use crate::controller::producer_ids::ProducerIds;
use crate::controller::repair::TreeRepair;
use crate::error::Error;
use crate::handlers::shared::context::{Parts, Services};
use crate::lag::LagSources;
use crate::mirror::{LocalBroker, Mirrors};
use crate::mover::Mover;
use crate::peers::{Dialler, Peers, Purpose};
use crate::quotas::Quotas;
use crate::replication::background::losses::LossZnodes;
use crate::replication::follower::fetcher::{FetchRules, Fetching};
use crate::replication::follower::fetcher_pool::FetcherPool;
use crate::replication::log_dir_moves::RateSource;
use crate::replication::replica_manager::applier::ImageApplier;
use crate::replication::replica_manager::{ReplicaManager, ReplicaManagerParts};
use crate::replication::rules::pipeline::DEPTH_MAX;
use crate::replication::throttle::Throttles;
use crate::schemas::http::RegistryParts;
use crate::schemas::{Schemas, SchemasParts};
use crate::security::audit;
use crate::share::{Shares, SharesParts};
use crate::tiering::Tiering;
use crate::transactions::marker_sender::MarkerSender;
use crate::transactions::verification::Verifier;
use crate::transfers::Transfers;
use crate::{groups, sampling, transactions};

/// What the earlier phases have made.
pub(crate) struct Foundation<'a> {
    pub config: &'a Arc<BrokerConfig>,
    pub client: &'a Client,
    pub endpoints: Vec<Endpoint>,
    pub logs: Arc<LogManager>,
    pub dialler: Dialler,
    pub lease: RegistrationLease,
    pub problems: Problems,
    pub bucket: Option<Arc<Bucket>>,
}

pub(crate) struct Built {
    pub parts: Arc<Parts>,
    pub limits: ListenerLimits,
    /// For tasks that must not wait for the disks, such as the controller.
    pub newest: ImageHandle<Newest>,
}

pub(crate) async fn build(
    foundation: Foundation<'_>,
    background: &Shutdown,
) -> Result<Built, Error> {
    let Foundation { config, client, endpoints, logs, dialler, lease, problems, bucket } =
        foundation;
    let dynamic = DynamicConfig::new(config.clone());
    let (newest_publisher, newest) = image_channel();
    let (applied_publisher, image) = image_channel();
    let throttles = throttles(&dynamic, &image, &newest);
    let peers = Peers::new(dialler, newest.clone());
    let fetching = fetching(config, &peers, lease.broker_epoch(), throttles.clone());
    let fetchers = usize::try_from(config.replication.num_replica_fetchers).unwrap_or(1);
    let replicas = ReplicaManager::new(ReplicaManagerParts {
        broker_id: config.broker_id,
        logs,
        image: image.clone(),
        fetchers: Some(FetcherPool::new(fetching, fetchers, background.clone())),
        move_rate: rate_source(&dynamic, &image, |rates| rates.move_rate),
        throttles,
    });
    let tiering = Tiering::new(bucket, client, &dynamic, &image, &replicas, &problems);
    let quotas = Arc::new(Quotas::new(&config.quotas));
    let live =
        LiveConfig::new(dynamic.clone(), replicas.clone(), quotas.clone(), background.clone());
    let limits = live.listeners();
    let apply = image_callback(live, &replicas, &dynamic, lease);
    // Writes back what the tree lacks if the coordinator is restored from an older copy.
    let tree_repair = TreeRepair::new(client.clone(), config.broker_id, problems.clone());
    let pending_repair = tree_repair.pending.clone();
    let callbacks = TreeCallbacks { apply, repair: tree_repair.into_callback() };
    let publishers = Publishers { newest: newest_publisher, applied: applied_publisher };
    background.spawn(follow(client.clone(), publishers, callbacks, background.clone()));
    until_first_image(config, &CoordinatorWait { client, shutdown: background }, &image).await?;
    let groups = groups::start(&dynamic, image.clone(), replicas.clone(), background);
    let settings = &config.transactions;
    let transactions = transactions::start(settings, image.clone(), replicas.clone(), background);
    let verifying = peers.for_purpose(Purpose::Verifier);
    let verifier = Verifier::new(image.clone(), transactions.clone(), verifying, settings);
    let clock = replicas.logs().clock().clone();
    let transfers = Transfers::new(peers.for_purpose(Purpose::Transfers), &replicas, &image);
    let admin = ClusterAdmin::new(client.clone(), image.clone(), dynamic.clone(), clock, transfers);
    let admin = Arc::new(admin);
    let share = SharesParts {
        dynamic: dynamic.clone(),
        image: image.clone(),
        replicas: replicas.clone(),
        admin: admin.clone(),
        peers: peers.clone(),
        problems: problems.clone(),
    };
    let share = Shares::start(share, background);
    let schemas = Schemas::new(SchemasParts {
        topic: config.registry.topic.clone(),
        image: image.clone(),
        replicas: replicas.clone(),
        admin: admin.clone(),
        groups: groups.clone(),
        peers: peers.clone(),
    });
    let local = LocalBroker {
        broker_id: config.broker_id,
        client: client.clone(),
        image: image.clone(),
        dynamic: dynamic.clone(),
        replicas: replicas.clone(),
        admin: admin.clone(),
        groups: groups.clone(),
        share_state: share.state.clone(),
        has_authorizer: config.authorization.is_enabled,
    };
    let mirrors = Mirrors::start(local, peers.for_purpose(Purpose::Mirrors), background);
    let services = Services {
        endpoints,
        mover: Mover::new(client, &newest, &dynamic, &admin, &peers),
        admin,
        losses: LossZnodes { client: client.clone(), image: image.clone() },
        producer_ids: Arc::new(ProducerIds::new(client.clone(), config.broker_id, image.clone())),
        groups,
        transactions,
        verifier,
        share,
        schemas,
        mirrors,
        tiering,
        audit: audit::start(config, background.panics())?,
        quotas,
        unread: limits.unread.clone(),
        descriptors: limits.descriptors.clone(),
        problems,
        pending_repair,
        peers,
        background: background.clone(),
    };
    let parts = Arc::new(Parts::new(dynamic, image, replicas, services));
    start_tasks(&parts, background);
    Ok(Built { parts, limits, newest })
}

/// Runs for each image before handlers see it. `live` applies dynamic broker configs and quotas.
/// The applier creates and deletes logs, and makes replicas lead or follow.
fn image_callback(
    live: LiveConfig,
    replicas: &Arc<ReplicaManager>,
    dynamic: &DynamicConfig,
    lease: RegistrationLease,
) -> ApplyImage {
    let dynamic = dynamic.clone();
    // Nothing waits for this lock: the watcher applies one image at a time.
    let applier = Mutex::new(ImageApplier::new(
        replicas.clone(),
        Arc::new(move |image, topic| dynamic.topic(image, topic)),
        Arc::new(move |broker_epoch| lease.is_valid(broker_epoch)),
    ));
    Arc::new(move |image, delta| {
        live.apply(image, delta);
        applier.lock().apply(image, delta);
    })
}

/// The tasks that need the assembled parts.
fn start_tasks(parts: &Parts, background: &Shutdown) {
    let logs = parts.replicas.logs().clone();
    background.spawn(parts.searches.clone().index_keys(logs, background.clone()));
    background.spawn(marker_sender(parts).run(background.clone()));
    let sources = LagSources {
        image: parts.image.clone(),
        groups: parts.groups.clone(),
        share_state: parts.share.state.clone(),
        peers: parts.peers.for_purpose(Purpose::Lag),
    };
    background.spawn(parts.lag.clone().run(sources, background.clone()));
    parts.retention.start(&parts.peers, background);
    let (metrics, replicas) = (parts.metrics.clone(), parts.replicas.clone());
    background.spawn(sampling::run(metrics, replicas, parts.image.clone(), background.clone()));
}

async fn until_first_image(
    config: &BrokerConfig,
    coordinator: &CoordinatorWait<'_>,
    image: &ImageHandle,
) -> Result<(), Error> {
    let timeout = Duration::from_millis(u64::from(config.coordinator.connection_timeout_ms));
    let is_shown = |image: &MetadataImage| image.cluster_id.is_some();
    let wait = async || image.wait_until(timeout, is_shown).await;
    coordinator.until_shown("the cluster's metadata", wait).await.map(drop)
}

pub(crate) fn for_registry(parts: &Parts) -> RegistryParts {
    RegistryParts {
        config: parts.config.clone(),
        image: parts.image.clone(),
        schemas: parts.schemas.clone(),
        logins: parts.logins.clone(),
        authorizer: parts.authorizer.clone(),
        audit: parts.audit.clone(),
        metrics: parts.metrics.clone(),
        problems: parts.problems.clone(),
        descriptors: parts.descriptors.clone(),
    }
}

fn marker_sender(parts: &Parts) -> MarkerSender {
    MarkerSender {
        broker_id: parts.broker_id,
        image: parts.image.clone(),
        transactions: parts.transactions.clone(),
        groups: parts.groups.clone(),
        replicas: parts.replicas.clone(),
        producer_ids: parts.producer_ids.clone(),
        peers: parts.peers.for_purpose(Purpose::Markers),
        metrics: parts.metrics.clone(),
    }
}

fn fetching(
    config: &BrokerConfig,
    peers: &Peers,
    broker_epoch: watch::Receiver<Option<BrokerEpoch>>,
    throttles: Arc<Throttles>,
) -> Fetching {
    let (peers, rules) = (peers.for_purpose(Purpose::Fetcher), fetch_rules(config));
    Fetching { peers, rules, throttles, broker_epoch }
}

pub(super) fn fetch_rules(config: &BrokerConfig) -> FetchRules {
    let rules = &config.replication;
    // On a quiet connection, a fetch is answered only after the waits of all earlier ones.
    let wait_limit_ms = rules.replica_socket_timeout_ms as usize / (2 * DEPTH_MAX);
    let wait_limit_ms = i32::try_from(wait_limit_ms).unwrap_or(i32::MAX);
    // With a size or a wait of 0 the leader would hold no fetch, and the pipeline would spin.
    FetchRules {
        min_bytes: rules.replica_fetch_min_bytes.max(1),
        partition_max_bytes: rules.replica_fetch_max_bytes,
        response_max_bytes: rules.replica_fetch_response_max_bytes.max(1),
        wait_max_ms: rules.replica_fetch_wait_max_ms.min(wait_limit_ms).max(1),
        backoff: Duration::from_millis(u64::from(rules.replica_fetch_backoff_ms)),
    }
}

fn throttles(
    dynamic: &DynamicConfig,
    image: &ImageHandle,
    newest: &ImageHandle<Newest>,
) -> Arc<Throttles> {
    let rate = |pick: fn(ThrottleRates) -> u64| rate_source(dynamic, image, pick);
    let (configured, newest) = (rate(|rates| rates.planned_rate), newest.clone());
    // A new replica begins to fetch before the image with its plan is published.
    let planned: RateSource = Arc::new(move || {
        let of_plans =
            newest.load().move_plans.as_ref().and_then(|held| held.value.bytes_per_second());
        of_plans.unwrap_or_else(|| configured())
    });
    Throttles::new(rate(|rates| rates.leader_rate), rate(|rates| rates.follower_rate), &planned)
}

/// Reads one of the rates from the current image whenever it is called.
fn rate_source(
    dynamic: &DynamicConfig,
    image: &ImageHandle,
    pick: fn(ThrottleRates) -> u64,
) -> RateSource {
    let (dynamic, image) = (dynamic.clone(), image.clone());
    Arc::new(move || pick(dynamic.at(&image.load()).config.throttles))
}
