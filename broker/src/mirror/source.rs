//! A client of a source cluster: its connections, and the leaders of its partitions.
//!
//! A broker answers the requests of a connection in order, so each kind of work has its own
//! [`Lane`]. Errors are sentences for the status of the link.

pub(super) mod groups;
pub(super) mod login;
pub(super) mod offsets;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use ottla_common::kafka_client::{ClientError, ClientOptions, Connection};
use ottla_common::types::{TopicId, is_internal_name};
use ottla_protocol::messages::metadata::request::MetadataRequestTopic;
use ottla_protocol::messages::metadata::response::MetadataResponseTopic;
use ottla_protocol::messages::metadata::{MetadataRequest, MetadataResponse};
use ottla_protocol::{ApiRequest, ErrorCode};
use parking_lot::Mutex;
use tokio::time::Instant;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Lane {
    /// Metadata and offsets of partitions.
    Leaders,
    Groups,
    /// Configs, ACLs and quotas.
    Admin,
    Forwarding(u16),
}

#[derive(Debug)]
pub(super) struct SourceTopic {
    /// Zero before Kafka 2.8.
    pub id: TopicId,
    pub replication_factor: usize,
    /// By partition number.
    pub partitions: Vec<SourceLeader>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SourceLeader {
    /// Negative if there is none.
    pub broker: i32,
    pub epoch: i32,
}

impl SourceTopic {
    pub(super) fn leader(&self, partition: i32) -> Option<SourceLeader> {
        self.partitions.get(usize::try_from(partition).ok()?).copied()
    }

    /// Whether this is a later topic than the one that had `id`.
    pub(super) fn replaces(&self, id: TopicId) -> bool {
        !id.is_zero() && !self.id.is_zero() && self.id != id
    }
}

#[derive(Default)]
struct Known {
    cluster_id: Option<String>,
    /// Addresses by broker ID.
    brokers: BTreeMap<i32, String>,
    topics: BTreeMap<Arc<str>, Arc<SourceTopic>>,
    answered_at: Option<Instant>,
}

/// The lock is held during a connect, so that concurrent requests share the connection.
type Slot = tokio::sync::Mutex<Option<Connection>>;

pub(super) struct Source {
    pub made_at: Instant,
    bootstrap: Vec<String>,
    options: ClientOptions,
    known: Mutex<Known>,
    slots: Mutex<HashMap<(String, Lane), Arc<Slot>>>,
    /// Selects the broker that gets the requests that any could answer.
    preferred: AtomicUsize,
}

impl Source {
    /// With a `cluster_id`, the metadata of any other cluster is refused.
    pub(super) fn new(
        bootstrap: Vec<String>,
        options: ClientOptions,
        cluster_id: Option<String>,
    ) -> Self {
        let known = Mutex::new(Known { cluster_id, ..Known::default() });
        Self {
            made_at: Instant::now(),
            bootstrap,
            options,
            known,
            slots: Mutex::default(),
            preferred: AtomicUsize::new(0),
        }
    }

    pub(super) fn cluster_id(&self) -> Option<String> {
        self.known.lock().cluster_id.clone()
    }

    pub(super) fn brokers(&self) -> Vec<i32> {
        self.known.lock().brokers.keys().copied().collect()
    }

    pub(super) fn topic(&self, name: &str) -> Option<Arc<SourceTopic>> {
        self.known.lock().topics.get(name).cloned()
    }

    pub(super) fn answered_at(&self) -> Option<Instant> {
        self.known.lock().answered_at
    }

    pub(super) fn address(&self, broker: i32) -> Result<String, ClientError> {
        let address = self.known.lock().brokers.get(&broker).cloned();
        address.ok_or(ClientError::UnknownBroker { broker })
    }

    /// A connection that nothing else uses. A cluster that was built again at the same addresses
    /// must neither receive forwarded writes nor supply offsets, so each connection is checked.
    pub(super) async fn connect(&self, address: &str) -> Result<Connection, ClientError> {
        let connection = Connection::connect(address, &self.options).await?;
        let Some(expected) = self.cluster_id() else { return Ok(connection) };
        let request = MetadataRequest { topics: Some(Vec::new()), ..MetadataRequest::default() };
        let response = connection.send(&request).await?;
        let reason = match response.cluster_id.as_deref().unwrap_or_default() {
            found if found == expected => return Ok(connection),
            "" => "it has no metadata yet".to_owned(),
            found => format!("it belongs to cluster {found:?}, not to {expected:?}"),
        };
        Err(ClientError::Connect { address: address.to_owned(), reason })
    }

    pub(super) async fn to(&self, broker: i32, lane: Lane) -> Result<Connection, ClientError> {
        self.shared(self.address(broker)?, lane).await
    }

    async fn shared(&self, address: String, lane: Lane) -> Result<Connection, ClientError> {
        let slot = Arc::clone(self.slots.lock().entry((address.clone(), lane)).or_default());
        let mut slot = slot.lock().await;
        if let Some(connection) = slot.as_ref().filter(|connection| !connection.is_closed()) {
            return Ok(connection.clone());
        }
        Ok(slot.insert(self.connect(&address).await?).clone())
    }

    /// Has another broker answer from now on, in case this one's metadata is stale.
    pub(super) fn ask_elsewhere(&self) {
        self.preferred.fetch_add(1, Ordering::Relaxed);
    }

    /// A connection to any broker, or else to a bootstrap server.
    pub(super) async fn any(&self, lane: Lane) -> Result<Connection, ClientError> {
        let mut addresses: Vec<String> = self.known.lock().brokers.values().cloned().collect();
        let others: Vec<String> =
            self.bootstrap.iter().filter(|it| !addresses.contains(it)).cloned().collect();
        addresses.extend(others);
        let first = self.preferred.load(Ordering::Relaxed) % addresses.len().max(1);
        addresses.rotate_left(first);
        let mut failure = ClientError::NoBootstrapServer { reason: "none is set".to_owned() };
        for address in addresses {
            match self.shared(address, lane).await {
                Ok(connection) => return Ok(connection),
                Err(error) => failure = error,
            }
            self.ask_elsewhere();
        }
        Err(failure)
    }

    pub(super) async fn ask<R: ApiRequest + Sync>(
        &self,
        lane: Lane,
        request: &R,
    ) -> Result<R::Response, String> {
        let answered = async { self.any(lane).await?.send(request).await }.await;
        answered.map_err(|error| format!("cannot reach the source: {error}"))
    }

    /// Fetches the brokers, and these topics or with `None` all. Returns the topics that exist.
    pub(super) async fn refresh(
        &self,
        names: Option<&[Arc<str>]>,
    ) -> Result<BTreeMap<Arc<str>, Arc<SourceTopic>>, String> {
        let asked = |name: &Arc<str>| MetadataRequestTopic {
            name: Some((&**name).into()),
            ..MetadataRequestTopic::default()
        };
        let request = MetadataRequest {
            topics: names.map(|names| names.iter().map(asked).collect()),
            allow_auto_topic_creation: false,
            ..MetadataRequest::default()
        };
        let lane = if names.is_some() { Lane::Leaders } else { Lane::Admin };
        let response = self.ask(lane, &request).await?;
        let taken = self.known.lock().take(&response);
        taken.inspect_err(|_| self.ask_elsewhere())
    }
}

impl Known {
    fn take(
        &mut self,
        response: &MetadataResponse,
    ) -> Result<BTreeMap<Arc<str>, Arc<SourceTopic>>, String> {
        let found = response.cluster_id.as_deref().unwrap_or_default();
        if found.is_empty() || response.brokers.is_empty() {
            return Err("the source has no metadata yet".to_owned());
        }
        let expected = self.cluster_id.get_or_insert_with(|| found.to_owned());
        if expected != found {
            return Err(format!(
                "the source's address now belongs to cluster {found:?}, not to {expected:?}"
            ));
        }
        self.answered_at = Some(Instant::now());
        let brokers = response.brokers.iter().map(|broker| {
            let (host, port) = (broker.host.as_str(), broker.port);
            let is_v6 = host.contains(':');
            (
                broker.node_id,
                if is_v6 { format!("[{host}]:{port}") } else { format!("{host}:{port}") },
            )
        });
        self.brokers = brokers.collect();
        let mut topics = BTreeMap::new();
        for answer in &response.topics {
            let Some(name) = answer.name.as_deref() else { continue };
            let is_there = ErrorCode::from_code(answer.error_code).is_none()
                && !answer.partitions.is_empty()
                && !answer.is_internal
                && !is_internal_name(name);
            let before = self.topics.remove(name);
            if is_there {
                let topic = Arc::new(topic_of(answer, before.as_deref()));
                self.topics.insert(name.into(), Arc::clone(&topic));
                topics.insert(name.into(), topic);
            }
        }
        Ok(topics)
    }
}

/// Keeps a leader of `before` if a broker with older metadata has answered.
fn topic_of(answer: &MetadataResponseTopic, before: Option<&SourceTopic>) -> SourceTopic {
    let before = before.filter(|before| before.id == answer.topic_id && !before.id.is_zero());
    let mut partitions = vec![SourceLeader { broker: -1, epoch: -1 }; answer.partitions.len()];
    for partition in &answer.partitions {
        let number = partition.partition_index;
        let new = SourceLeader { broker: partition.leader_id, epoch: partition.leader_epoch };
        let old = before.and_then(|before| before.leader(number));
        if let Some(place) = usize::try_from(number).ok().and_then(|at| partitions.get_mut(at)) {
            *place = old.filter(|old| old.epoch > new.epoch).unwrap_or(new);
        }
    }
    // A reassignment adds replicas for a while.
    let factor = answer.partitions.iter().map(|partition| partition.replica_nodes.len()).min();
    SourceTopic { id: answer.topic_id, replication_factor: factor.unwrap_or(1), partitions }
}
