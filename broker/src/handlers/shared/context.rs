//! The context of a request: the parts of the broker, the connection, the header, and a single
//! metadata image, so that no response mixes two states of the cluster.
//!
//! The image is loaded when the request arrives.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use ottla_common::audit::AuditLog;
use ottla_common::clock::Clock;
use ottla_common::cluster_tree::Endpoint;
use ottla_common::problems::Problems;
use ottla_common::shutdown::Shutdown;
use ottla_common::types::BrokerId;
use ottla_metadata::config::BrokerConfig;
use ottla_metadata::dynamic_config::DynamicConfig;
use ottla_metadata::image::{BrokerImage, MetadataImage, PartitionImage};
use ottla_metadata::watcher::ImageHandle;
use ottla_protocol::frame::EncodedFrame;
use ottla_protocol::request::RequestHeader;
use ottla_protocol::response::{ApiResponse, encode_with_errors};
use tokio::task::JoinHandle;

use super::charging::QuotaUsage;
use super::forced::Forced;
use super::streams_topics::StreamsTopics;
use crate::admin::{AdminError, ClusterAdmin};
use crate::controller::internal_topics::InternalTopic;
use crate::controller::producer_ids::ProducerIds;
use crate::controller::repair::PendingRepair;
use crate::groups::Groups;
use crate::handlers::produce::TakenBack;
use crate::lag::LagWatch;
use crate::metrics::Metrics;
use crate::mirror::Mirrors;
use crate::mover::Mover;
use crate::network::descriptors::Descriptors;
use crate::network::unread_replies::UnreadReplies;
use crate::network::{Close, ConnectionInfo, Reply};
use crate::peers::Peers;
use crate::quotas::Quotas;
use crate::replication::background::impairment_watch::OwnImpairments;
use crate::replication::background::losses::LossZnodes;
use crate::replication::background::scrub::RequestedScrubs;
use crate::replication::fetch_sessions::{FetchSessions, SessionLimits};
use crate::replication::replica_manager::ReplicaManager;
use crate::retention::RetentionWatch;
use crate::retention::offsets::GroupOffsets;
use crate::schemas::Schemas;
use crate::search::Searches;
use crate::security::authenticator::Authenticator;
use crate::security::authorizer::Authorizer;
use crate::security::sessions::Logins;
use crate::share::Shares;
use crate::telemetry::ClientTelemetry;
use crate::tiering::Tiering;
use crate::transactions::Transactions;
use crate::transactions::marker_sender::LocalMarkers;
use crate::transactions::verification::Verifier;

/// How long a reply waits for the creation of an internal topic.
const CREATION_TIMEOUT: Duration = Duration::from_secs(3);

/// The parts of a broker that handlers use.
pub struct Parts {
    /// The configs with which the broker was started.
    pub config: Arc<BrokerConfig>,
    pub dynamic: DynamicConfig,
    pub broker_id: BrokerId,
    /// This broker's own, which it has also while it is not registered.
    pub(crate) endpoints: Vec<Endpoint>,
    pub image: ImageHandle,
    pub replicas: Arc<ReplicaManager>,
    pub admin: Arc<ClusterAdmin>,
    pub(crate) losses: LossZnodes,
    pub producer_ids: Arc<ProducerIds>,
    /// The fetch sessions of consumers; followers have their own.
    pub fetch_sessions: FetchSessions,
    pub searches: Arc<Searches>,
    pub groups: Groups,
    pub transactions: Transactions,
    /// Verifies the transactions of producers with their coordinators.
    pub verifier: Arc<Verifier>,
    pub(crate) taken_back: TakenBack,
    /// What WriteTxnMarkers writes to.
    pub transaction_markers: LocalMarkers,
    pub share: Arc<Shares>,
    pub schemas: Arc<Schemas>,
    pub mirrors: Arc<Mirrors>,
    pub(crate) mover: Arc<Mover>,
    /// Held during a broker's DescribeLogDirs, so that a disk that hangs takes one thread however
    /// often the controller asks.
    pub(crate) measuring_disks: tokio::sync::Mutex<()>,
    pub(crate) tiering: Arc<Tiering>,
    pub logins: Arc<Logins>,
    pub metrics: Arc<Metrics>,
    /// What `/health` lists as warnings.
    pub problems: Problems,
    pub(crate) pending_repair: PendingRepair,
    pub(crate) impairments: Arc<ArcSwap<OwnImpairments>>,
    pub(crate) lag: Arc<LagWatch>,
    pub(crate) retention: Arc<RetentionWatch>,
    pub(crate) scrubs: Arc<RequestedScrubs>,
    pub telemetry: ClientTelemetry,
    pub quotas: Arc<Quotas>,
    /// The memory of responses, for handlers that read records into theirs.
    pub unread: UnreadReplies,
    pub(crate) descriptors: Descriptors,
    /// `None` if every client may do everything.
    pub authorizer: Option<Arc<Authorizer>>,
    pub audit: Option<AuditLog>,
    pub(crate) streams_topics: StreamsTopics,
    /// For changes of the metadata. Other requests need a purpose of their own.
    pub(crate) peers: Peers,
    background: Shutdown,
}

/// The parts that communicate with other processes, or that are in use before the others exist.
pub struct Services {
    pub endpoints: Vec<Endpoint>,
    pub admin: Arc<ClusterAdmin>,
    pub(crate) losses: LossZnodes,
    pub producer_ids: Arc<ProducerIds>,
    pub groups: Groups,
    pub transactions: Transactions,
    pub verifier: Arc<Verifier>,
    pub share: Arc<Shares>,
    pub schemas: Arc<Schemas>,
    pub mirrors: Arc<Mirrors>,
    pub(crate) mover: Arc<Mover>,
    pub(crate) tiering: Arc<Tiering>,
    pub audit: Option<AuditLog>,
    pub quotas: Arc<Quotas>,
    pub unread: UnreadReplies,
    pub(crate) descriptors: Descriptors,
    pub problems: Problems,
    pub(crate) pending_repair: PendingRepair,
    pub peers: Peers,
    pub background: Shutdown,
}

impl Parts {
    /// Runs work that outlives its request. The result is `None` if the broker stops first.
    pub(crate) fn in_background<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<Option<T>> {
        let shutdown = self.background.clone();
        self.background.spawn_isolated(async move { shutdown.run_until_stopped(work).await })
    }

    pub fn new(
        dynamic: DynamicConfig,
        image: ImageHandle,
        replicas: Arc<ReplicaManager>,
        services: Services,
    ) -> Self {
        let config = dynamic.started_with().clone();
        let Services { admin, producer_ids, groups, transactions, verifier, audit, .. } = services;
        let transaction_markers =
            LocalMarkers { groups: groups.clone(), replicas: replicas.clone() };
        let slots = config.network.max_incremental_fetch_session_cache_slots;
        let limits = SessionLimits {
            sessions_max: usize::try_from(slots).unwrap_or(usize::MAX),
            ..SessionLimits::default()
        };
        let telemetry_size_max = config.network.telemetry_max_bytes;
        let telemetry_size_max = usize::try_from(telemetry_size_max).unwrap_or(usize::MAX);
        // The same in every image, also after the secret was replaced.
        let salt_key =
            image.load().inter_broker_secret.as_ref().map(|secret| secret.salt_key().to_vec());
        let authenticator = Authenticator::new(&config.sasl, salt_key.unwrap_or_default());
        let offsets = GroupOffsets::new(
            image.clone(),
            replicas.clone(),
            groups.clone(),
            services.share.state.clone(),
        );
        let metrics = Arc::new(Metrics::default());
        let logins = Logins::new(authenticator, config.broker_id, metrics.clone(), audit.clone());
        Self {
            broker_id: config.broker_id,
            endpoints: services.endpoints,
            logins: Arc::new(logins),
            lag: Arc::new(LagWatch::new(replicas.clone())),
            retention: Arc::new(RetentionWatch::new(replicas.clone(), offsets)),
            quotas: services.quotas,
            unread: services.unread,
            descriptors: services.descriptors,
            authorizer: Authorizer::new(&config.authorization).map(Arc::new),
            audit,
            config,
            dynamic,
            image,
            replicas,
            admin,
            producer_ids,
            fetch_sessions: FetchSessions::new(limits),
            searches: Arc::default(),
            impairments: Arc::default(),
            scrubs: Arc::default(),
            losses: services.losses,
            taken_back: TakenBack::default(),
            groups,
            transactions,
            verifier,
            transaction_markers,
            share: services.share,
            schemas: services.schemas,
            mirrors: services.mirrors,
            mover: services.mover,
            measuring_disks: tokio::sync::Mutex::default(),
            tiering: services.tiering,
            metrics,
            problems: services.problems,
            pending_repair: services.pending_repair,
            telemetry: ClientTelemetry::new(Clock::system(), telemetry_size_max),
            streams_topics: StreamsTopics::default(),
            peers: services.peers,
            background: services.background,
        }
    }
}

#[derive(Clone)]
pub struct Context {
    pub parts: Arc<Parts>,
    pub connection: Arc<ConnectionInfo>,
    pub header: RequestHeader,
    /// The metadata image at the time when the request arrived.
    pub image: Arc<MetadataImage>,
    /// The request's use of the client's quotas, if any apply.
    pub charge: Option<Arc<QuotaUsage>>,
    /// Only an interceptor sets it.
    pub(in crate::handlers) forced: Option<Arc<Forced>>,
}

impl Context {
    pub fn version(&self) -> i16 {
        self.header.api_version
    }

    /// Returns what is needed to encode the response after the context is gone.
    pub fn answer(&self) -> Answer {
        Answer {
            version: self.header.api_version,
            correlation_id: self.header.correlation_id,
            charge: self.charge.clone(),
            metrics: Arc::clone(&self.parts.metrics),
        }
    }

    /// Replies immediately.
    pub fn reply<R: ApiResponse>(&self, response: R) -> Result<Reply, Close> {
        self.answer().encode(response).map(Reply::Now)
    }

    /// For requests that ask where partitions are. The answer must not wait for a stalled disk.
    pub(crate) fn for_routing(self) -> Self {
        Self { image: self.parts.image.load_for_routing(), ..self }
    }

    /// Creates an internal topic unless it exists. Returns the context with the current image,
    /// which may lack the topic if the creation failed or takes long.
    pub(crate) async fn with_internal_topic(self, topic: InternalTopic) -> Self {
        let ensuring = self.parts.admin.ensure_internal_topic(topic);
        if let Ok(Err(error)) = tokio::time::timeout(CREATION_TIMEOUT, ensuring).await {
            tracing::warn!(topic = topic.name(), %error, "cannot create an internal topic");
        }
        Self { image: self.parts.image.load(), ..self }
    }

    /// Whether this client has a quota for creating and deleting partitions.
    pub(crate) fn limits_mutations(&self) -> bool {
        self.charge.as_ref().is_some_and(|charge| charge.limits_mutations())
    }

    /// Charges partitions that are about to be created or deleted (KIP-599). If the client has
    /// exceeded its quota, returns THROTTLING_QUOTA_EXCEEDED, or only throttles clients below
    /// version `strict_from`, which do not know that error.
    pub(crate) fn charge_mutation(
        &self,
        partitions: usize,
        strict_from: i16,
    ) -> Result<(), AdminError> {
        match &self.charge {
            Some(charge) => charge.mutate(partitions, self.version() >= strict_from),
            None => Ok(()),
        }
    }

    /// A broker's endpoint for the listener to which this client is connected.
    pub fn endpoint<'a>(&self, broker: &'a BrokerImage) -> Option<&'a Endpoint> {
        broker.endpoint(&self.connection.listener)
    }

    /// The controller to name to this client; -1 if there is none. If the controller lacks the
    /// client's listener, another broker stands in: all serve administrative requests.
    pub(crate) fn controller_id(&self) -> i32 {
        let Some(controller) = self.image.controller else { return -1 };
        let mut ids = std::iter::once(controller).chain(self.image.brokers.keys().copied());
        ids.find(|id| self.reachable_broker(*id).is_some()).map_or(-1, |id| id.0)
    }

    /// A live broker with an endpoint for this client's listener.
    pub(crate) fn reachable_broker(&self, id: BrokerId) -> Option<(&BrokerImage, &Endpoint)> {
        let broker = self.image.brokers.get(&id)?;
        Some((broker, self.endpoint(broker)?))
    }

    /// A partition's leader and leader epoch, for clients that asked the wrong broker (KIP-951).
    pub(crate) fn leader_of(&self, topic: &str, partition: i32) -> Option<(BrokerId, i32)> {
        let image = self.image.topic(topic)?.partition(partition)?;
        let (leader, leader_epoch) = self.elected(topic, partition, image);
        Some((leader?, leader_epoch))
    }

    /// A partition's leader, if any, and leader epoch. Followers may report that this broker was
    /// replaced before the image shows it.
    pub fn elected(
        &self,
        topic: &str,
        partition: i32,
        image: &PartitionImage,
    ) -> (Option<BrokerId>, i32) {
        let successor = match image.leader {
            Some(leader) if leader == self.parts.broker_id => {
                self.parts.replicas.successor(topic, partition)
            }
            _ => None,
        };
        match successor.filter(|successor| successor.leader_epoch > image.leader_epoch) {
            Some(successor) => (successor.leader, successor.leader_epoch),
            None => (image.leader, image.leader_epoch),
        }
    }
}

/// Everything that is needed to encode a response.
#[derive(Clone)]
pub struct Answer {
    pub version: i16,
    pub correlation_id: i32,
    pub charge: Option<Arc<QuotaUsage>>,
    pub metrics: Arc<Metrics>,
}

impl Answer {
    /// Encodes the response with its throttle time. From now on, no request is read from the
    /// connection for that long.
    pub fn encode<R: ApiResponse>(&self, mut response: R) -> Result<EncodedFrame, Close> {
        let throttle_ms = self.charge.as_ref().map_or(0, |charge| charge.settle());
        if let Some(field) = response.throttle_time_ms_mut().filter(|_| throttle_ms > 0) {
            *field = throttle_ms;
        }
        let (frame, errors) = encode_with_errors(self.version, self.correlation_id, &response)?;
        self.metrics.count_errors(R::KEY, &errors);
        Ok(frame)
    }
}
