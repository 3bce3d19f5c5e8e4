//! The client's view of a cluster: bootstrap servers, cached metadata, one connection per broker,
//! leaders, and retries. Producers, consumers and admin clients share it.
//!
//! After a transient error (an unreachable broker, a leader that moved) a request is retried with
//! new metadata and exponential backoff, until `api_timeout_ms` has passed.

mod coordinators;
mod departures;
mod identity;
mod metadata;
mod offsets;
mod pinned;
mod refused_logins;
mod retries;
mod waits;

use std::collections::HashMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use ottla_common::kafka_client::{ClientError, ClientOptions, Connection};
use ottla_common::net;
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::metadata::MetadataRequest;
use ottla_protocol::messages::metadata::request::MetadataRequestTopic;
use ottla_protocol::request::ApiRequest;
use parking_lot::Mutex;
use tokio::time::timeout;

pub use coordinators::CoordinatorKind;
use identity::{ClusterIdentity, as_outage};
pub use metadata::{BrokerNode, ClusterMetadata, PartitionMetadata, TopicMetadata};
pub use offsets::{
    EARLIEST_TIMESTAMP, EpochQuery, Isolation, LATEST_TIMESTAMP, ListedOffset, OffsetAnswer,
    OffsetQuery, ends_of_epochs, list_offsets_at,
};
pub use ottla_common::backoff::Backoff;
use pinned::Pinned;
use retries::Retries;
use waits::{Waiting, Waits};

/// How long to wait for a server before trying the next one in parallel.
const STAGGER: Duration = Duration::from_millis(500);

/// A broker that leaves a request unanswered for this long may be frozen, so others are preferred.
const STALLED_AFTER: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterOptions {
    pub client: ClientOptions,
    /// The first pause before a retry, in milliseconds; it doubles each time.
    pub retry_backoff_ms: u64,
    /// The longest pause, in milliseconds.
    pub retry_backoff_max_ms: u64,
    /// The timeout of an operation with all its retries, in milliseconds. 0 allows no retry.
    pub api_timeout_ms: u64,
    /// Whether a metadata request may create the topic, if the brokers have auto-creation enabled.
    pub allow_auto_topic_creation: bool,
}

impl Default for ClusterOptions {
    fn default() -> Self {
        Self {
            client: ClientOptions::default(),
            retry_backoff_ms: 100,
            retry_backoff_max_ms: 1_000,
            api_timeout_ms: 60_000,
            allow_auto_topic_creation: false,
        }
    }
}

/// A cluster. Clones share connections and metadata.
#[derive(Clone)]
pub struct Cluster {
    inner: Arc<Inner>,
    /// The connections of this lane, by address.
    slots: Arc<Mutex<HashMap<String, Arc<Slot>>>>,
}

/// Locked while it connects, so that callers share the result.
type Slot = tokio::sync::Mutex<Option<Connection>>;

struct Inner {
    bootstrap: Vec<String>,
    options: ClusterOptions,
    metadata: ArcSwap<ClusterMetadata>,
    identity: ClusterIdentity,
    pinned: Option<Pinned>,
    /// Serializes metadata requests, so that concurrent updates of `metadata` do not overwrite each
    /// other. Each caller still sends its own request.
    refreshing: tokio::sync::Mutex<()>,
    waits: Waits,
}

impl std::fmt::Debug for Cluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Cluster").field(&self.inner.bootstrap).finish()
    }
}

impl Cluster {
    /// Fetches the list of brokers from the bootstrap servers (`host:port`). Fails with
    /// `NoBootstrapServer` if none responds.
    pub async fn connect(
        bootstrap: &[impl AsRef<str>],
        options: ClusterOptions,
    ) -> Result<Self, ClientError> {
        let bootstrap = bootstrap.iter().map(|address| address.as_ref().to_owned()).collect();
        let cluster = Self::new(bootstrap, options, None, None);
        cluster.refresh(&[]).await?;
        Ok(cluster)
    }

    fn new(
        bootstrap: Vec<String>,
        options: ClusterOptions,
        id: Option<String>,
        pinned: Option<Pinned>,
    ) -> Self {
        let inner = Inner {
            bootstrap,
            options,
            metadata: ArcSwap::default(),
            identity: ClusterIdentity::new(id),
            pinned,
            refreshing: tokio::sync::Mutex::default(),
            waits: Waits::default(),
        };
        Self { inner: Arc::new(inner), slots: Arc::default() }
    }

    /// A client with the same metadata and connections of its own. A broker answers the requests of
    /// a connection in order, so slow requests need another lane than urgent ones.
    pub fn new_lane(&self) -> Self {
        Self { inner: Arc::clone(&self.inner), slots: Arc::default() }
    }

    /// A client of the same cluster that shares nothing with this one.
    pub async fn connect_again(&self) -> Result<Self, ClientError> {
        let Inner { bootstrap, options, identity, .. } = &*self.inner;
        let cluster = Self::new(bootstrap.clone(), options.clone(), identity.id().cloned(), None);
        cluster.refresh(&[]).await?;
        Ok(cluster)
    }

    pub fn options(&self) -> &ClusterOptions {
        &self.inner.options
    }

    pub fn metadata(&self) -> Arc<ClusterMetadata> {
        self.inner.metadata.load_full()
    }

    /// Waits for the lookups of the brokers' names, for a caller that will ask each broker once and
    /// would otherwise take slow lookups for brokers that do not answer.
    pub async fn await_lookups(&self) {
        let addresses: Vec<_> = self.metadata().brokers.values().map(BrokerNode::address).collect();
        net::await_lookups(&addresses).await;
    }

    /// What an operation has been waiting for since `age` or longer, with the cause if it is known.
    pub fn waits_for(&self, age: Duration) -> Option<String> {
        self.inner.waits.older_than(age)
    }

    /// Shows in [`Cluster::waits_for`] until the result is dropped.
    pub(crate) fn waiting(&self, subject: impl Into<String>) -> Waiting<'_> {
        self.inner.waits.begin(subject.into())
    }

    /// Fetches the brokers and these topics; others stay cached. Fails if no broker responds;
    /// errors of single topics are in the metadata.
    pub async fn refresh(&self, topics: &[&str]) -> Result<Arc<ClusterMetadata>, ClientError> {
        self.ask(self.any_connection(), Some(named(topics))).await
    }

    /// Like [`Cluster::refresh`], but from a random broker. For callers that cannot reach a leader:
    /// a broker that is partitioned from the rest of the cluster would return the old leader again
    /// and again.
    pub async fn refresh_anywhere(
        &self,
        topics: &[&str],
    ) -> Result<Arc<ClusterMetadata>, ClientError> {
        let connection = async {
            let brokers: Vec<BrokerId> = self.metadata().brokers.keys().copied().collect();
            let chosen = fastrand::choice(brokers);
            if let Some(broker) = chosen
                && let Ok(Ok(connection)) = timeout(STAGGER, self.known_connection(broker)).await
            {
                return Ok(connection);
            }
            self.any_connection().await
        };
        self.ask(connection, Some(named(topics))).await
    }

    /// Fetches the brokers and all topics.
    pub async fn refresh_all(&self) -> Result<Arc<ClusterMetadata>, ClientError> {
        self.ask(self.any_connection(), None).await
    }

    /// The live brokers, for a call that asks each of them. Fails if there is none, as a
    /// coordinator may report: an empty result would say that nothing exists.
    pub async fn all_brokers(&self) -> Result<Vec<BrokerId>, ClientError> {
        let brokers: Vec<_> = self.refresh_all().await?.brokers.keys().copied().collect();
        let code = if brokers.is_empty() { ErrorCode::BrokerNotAvailable } else { ErrorCode::None };
        ClientError::check(|| "the cluster".to_owned(), code, Some("no broker is running"))?;
        Ok(brokers)
    }

    /// Requests metadata for `topics`, or for all if `None`, and merges it into the cache.
    async fn ask(
        &self,
        connection: impl Future<Output = Result<Connection, ClientError>>,
        topics: Option<Vec<MetadataRequestTopic>>,
    ) -> Result<Arc<ClusterMetadata>, ClientError> {
        let all_topics = topics.is_none();
        let request = MetadataRequest {
            topics,
            allow_auto_topic_creation: self.inner.options.allow_auto_topic_creation,
            ..MetadataRequest::default()
        };
        if let Some(pinned) = &self.inner.pinned {
            let connection = connection.await?;
            let response = connection.send(&request).await?;
            let Inner { identity, metadata, .. } = &*self.inner;
            pinned.check(identity, connection.address(), &response)?;
            return Ok(pinned.merge(metadata, &response, all_topics));
        }
        let _one_at_a_time = self.inner.refreshing.lock().await;
        let _waiting = self.waiting("a connection to any broker");
        let connection = connection.await?;
        let address = connection.address().to_owned();
        let _waiting = self.waiting(format!("metadata from {address}"));
        let response = self.send_hedged(connection, &request).await?;
        let error = ErrorCode::from_code(response.error_code);
        ClientError::check(|| "Metadata".to_owned(), error, None::<&str>)?;
        self.inner.identity.check(&address, response.cluster_id.as_deref())?;
        let metadata = Arc::new(self.metadata().updated(&response, all_topics));
        self.inner.metadata.store(Arc::clone(&metadata));
        Ok(metadata)
    }

    async fn send_hedged<R: ApiRequest + Sync>(
        &self,
        first: Connection,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        self.hedged(first, |to| async move { to.send(request).await }).boxed().await
    }

    /// Asks another broker too while `first` does not answer, and returns the earlier answer. For
    /// requests that every broker answers at once, and that are safe to repeat.
    async fn hedged<T, A: Future<Output = Result<T, ClientError>>>(
        &self,
        first: Connection,
        ask: impl Fn(Connection) -> A,
    ) -> Result<T, ClientError> {
        let address = first.address().to_owned();
        let second = async {
            loop {
                tokio::time::sleep(STALLED_AFTER).await;
                if let Ok(other) = self.any_connection().await
                    && other.address() != address
                    && let Ok(answer) = ask(other).await
                {
                    return Ok(answer);
                }
            }
        };
        tokio::select! {
            biased;
            answer = ask(first) => answer,
            answer = second => answer,
        }
    }

    /// Returns a topic, from the cache if possible. Fails with `UnknownTopic` or the error that the
    /// cluster returned for it.
    pub async fn topic(&self, name: &str) -> Result<Arc<TopicMetadata>, ClientError> {
        if let Some(topic) = self.metadata().topic(name) {
            return Ok(Arc::clone(topic));
        }
        let auto_create = self.inner.options.allow_auto_topic_creation;
        self.retry(|| async {
            let metadata = self.refresh(&[name]).await?;
            if let Some(topic) = metadata.topic(name) {
                return Ok(Arc::clone(topic));
            }
            let code = metadata.topic_error(name).unwrap_or(ErrorCode::UnknownTopicOrPartition);
            if code == ErrorCode::UnknownTopicOrPartition && !auto_create {
                return Err(ClientError::UnknownTopic { topic: name.to_owned() });
            }
            let message = (code == ErrorCode::UnknownTopicOrPartition)
                .then(|| "it does not exist, and the brokers have not created it".to_owned());
            Err(ClientError::Refused { subject: format!("topic {name:?}"), code, message })
        })
        .await
    }

    /// Returns the leader of a partition, from the cache if possible. Fails with `UnknownTopic`,
    /// `UnknownPartition` or `NoLeader`; the last may be transient.
    pub async fn leader(&self, topic: &str, partition: i32) -> Result<BrokerId, ClientError> {
        if let Ok(leader) = self.topic(topic).await?.leader(partition) {
            return Ok(leader);
        }
        let metadata = self.refresh(&[topic]).await?;
        match metadata.topic(topic) {
            Some(topic) => topic.leader(partition),
            None => Err(ClientError::UnknownTopic { topic: topic.to_owned() }),
        }
    }

    /// Returns the connection to a broker, and reconnects if it has closed.
    pub async fn connection(&self, broker: BrokerId) -> Result<Connection, ClientError> {
        self.unless_moved(broker, self.known_connection(broker).await).await
    }

    /// Likewise, without a refresh, for callers that may be part of one.
    async fn known_connection(&self, broker: BrokerId) -> Result<Connection, ClientError> {
        self.shared_connection(&self.address(broker)?, Some(broker)).await
    }

    /// Another cluster at a broker's address is final only if the broker still advertises it.
    async fn unless_moved(
        &self,
        broker: BrokerId,
        connected: Result<Connection, ClientError>,
    ) -> Result<Connection, ClientError> {
        let Err(ClientError::OtherCluster { address, .. }) = &connected else { return connected };
        self.refresh(&[]).boxed().await?;
        if self.address(broker)? == *address { connected } else { connected.map_err(as_outage) }
    }

    /// Opens a connection that nothing else uses, for requests that the broker may hold.
    pub async fn own_connection(&self, broker: BrokerId) -> Result<Connection, ClientError> {
        self.unless_moved(broker, self.open(&self.address(broker)?).await).await
    }

    /// Likewise, to the address of one of the brokers and with other options.
    pub async fn own_connection_to(
        &self,
        address: &str,
        options: &ClientOptions,
    ) -> Result<Connection, ClientError> {
        let connection = Connection::connect(address, options).await?;
        self.inner.identity.verify(&connection).await?;
        Ok(connection)
    }

    fn address(&self, broker: BrokerId) -> Result<String, ClientError> {
        let address = self.inner.metadata.load().brokers.get(&broker).map(BrokerNode::address);
        address.ok_or(ClientError::UnknownBroker { broker: broker.0 })
    }

    async fn shared_connection(
        &self,
        address: &str,
        broker: Option<BrokerId>,
    ) -> Result<Connection, ClientError> {
        let slot = Arc::clone(self.slots.lock().entry(address.to_owned()).or_default());
        let mut slot = slot.lock().await;
        if let Some(connection) = slot.as_ref().filter(|connection| !connection.is_closed()) {
            return Ok(connection.clone());
        }
        let _waiting =
            broker.map(|id| self.waiting(format!("a connection to broker {id} at {address}")));
        Ok(slot.insert(self.open(address).await?).clone())
    }

    async fn open(&self, address: &str) -> Result<Connection, ClientError> {
        let options = &self.inner.options.client;
        let Some(pinned) = &self.inner.pinned else {
            return self.own_connection_to(address, options).await;
        };
        let connect = Connection::connect_once(address, options);
        let connection = pinned.refused_logins.attempt(address, connect).await?;
        self.inner.identity.verify(&connection).await.map_err(as_outage)?;
        Ok(connection)
    }

    /// Returns a connection to any broker: an open one that is not stalled, else the first that
    /// succeeds among the known brokers, then the bootstrap servers. Starts the next attempt when
    /// the previous one fails or is slow. Fails with `NoBootstrapServer` if none succeeds, unless
    /// retrying cannot help: an invalid address, a refused login, a TLS failure on first contact,
    /// or another cluster at the bootstrap servers.
    pub async fn any_connection(&self) -> Result<Connection, ClientError> {
        if let Some(pinned) = &self.inner.pinned {
            return self.preferred_connection(pinned).await;
        }
        let (metadata, mut stalled) = (self.metadata(), HashMap::new());
        for broker in metadata.brokers.values() {
            let slot = self.slots.lock().get(&broker.address()).map(Arc::clone);
            if let Some(slot) = slot
                && let Ok(slot) = slot.try_lock()
                && let Some(connection) = &*slot
                && !connection.is_closed()
            {
                if connection.waited() < STALLED_AFTER {
                    return Ok(connection.clone());
                }
                stalled.insert(broker.address(), connection.clone());
            }
        }
        let others = metadata.brokers.iter().filter(|(_, it)| !stalled.contains_key(&it.address()));
        let others: Vec<BrokerId> = others.map(|(broker, _)| *broker).collect();
        let known = others.into_iter().map(|broker| self.known_connection(broker).boxed());
        let slow = stalled.into_values().map(|connection| async { Ok(connection) }.boxed());
        let bootstrap = self.inner.bootstrap.iter().map(|address| self.open(address).boxed());
        let attempts: Vec<_> = known.chain(slow).chain(bootstrap).collect();
        let mut attempts = attempts.into_iter();
        let mut under_way = FuturesUnordered::new();
        let (mut failures, mut tls_failure, mut stranger) = (Vec::new(), None, None);
        // A server that hangs must not block the attempts to reach the others.
        loop {
            let more = attempts.next();
            let is_last = more.is_none();
            under_way.extend(more);
            let ended = async {
                let ended = under_way.next();
                if is_last { Some(ended.await) } else { timeout(STAGGER, ended).await.ok() }
            };
            // `None`: the attempts are slow, so start another. `Some(None)`: none is running.
            match ended.await {
                Some(Some(Ok(connection))) => return Ok(connection),
                Some(Some(Err(error @ ClientError::InvalidAddress { .. }))) => return Err(error),
                Some(Some(Err(error @ ClientError::Refused { .. }))) if !error.is_retriable() => {
                    return Err(error);
                }
                // No other broker would get a token either.
                Some(Some(Err(error @ ClientError::NoToken { .. }))) => return Err(error),
                // Only this server's certificate may be wrong.
                Some(Some(Err(error @ ClientError::Tls { .. }))) => tls_failure = Some(error),
                Some(Some(Err(error))) if self.is_replaced(&error) => stranger = Some(error),
                Some(Some(Err(error))) => failures.push(error),
                Some(None) if is_last => break,
                Some(None) | None => {}
            }
        }
        // A TLS failure is final only on first contact. Later, another broker may come back.
        let tls_failure = tls_failure.filter(|_| metadata.brokers.is_empty());
        Err(stranger.or(tls_failure).unwrap_or_else(|| ClientError::of_attempts(&failures)))
    }

    /// Whether `error` says that a bootstrap server now belongs to another cluster.
    fn is_replaced(&self, error: &ClientError) -> bool {
        let ClientError::OtherCluster { address, .. } = error else { return false };
        self.inner.bootstrap.contains(address)
    }

    /// Returns the connection to the controller, or to any broker if the controller is unknown or
    /// slow: brokers forward such requests.
    pub(crate) async fn controller_connection(&self) -> Result<Connection, ClientError> {
        if let Some(controller) = self.metadata().controller
            && let Ok(Ok(connection)) = timeout(STAGGER, self.known_connection(controller)).await
        {
            return Ok(connection);
        }
        self.any_connection().await
    }

    /// Sends a request to any broker, with retries. Error codes in the response are not errors of
    /// this method.
    pub async fn send_to_any<R: ApiRequest + Sync>(
        &self,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        self.retry(|| async { self.any_connection().await?.send(request).await }).await
    }

    /// Sends a request to the controller, with retries. The controller is also the first broker to
    /// see the changes that it made.
    pub(crate) async fn send_to_controller<R: ApiRequest + Sync>(
        &self,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        self.retry(|| async { self.controller_connection().await?.send(request).await }).await
    }

    /// Sends a request to one broker, with retries for as long as the cluster lists it.
    pub async fn send_to<R: ApiRequest + Sync>(
        &self,
        broker: BrokerId,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        let sending = self.retry(|| async { self.connection(broker).await?.send(request).await });
        self.while_running(broker, sending).await
    }

    /// Repeats `attempt` until it succeeds, fails with an error that is not retriable, or
    /// `api_timeout_ms` has passed; then returns the last error. Before each retry it pauses and
    /// refreshes the list of brokers.
    pub fn retry<T, F, A>(&self, attempt: F) -> impl Future<Output = Result<T, ClientError>>
    where
        F: FnMut() -> A,
        A: Future<Output = Result<T, ClientError>>,
    {
        self.retry_refreshing(&[], attempt)
    }

    /// `retry` for attempts that go to leaders of `topics`, which may have changed.
    pub async fn retry_refreshing<T, F, A>(
        &self,
        topics: &[&str],
        mut attempt: F,
    ) -> Result<T, ClientError>
    where
        F: FnMut() -> A,
        A: Future<Output = Result<T, ClientError>>,
    {
        let mut retries = Retries::new(self, topics);
        loop {
            let error = match attempt().await {
                Err(error) if error.is_retriable() => error,
                result => return result,
            };
            retries.prepare_next(error).await?;
        }
    }

    pub fn backoff(&self) -> Backoff {
        let ClusterOptions { retry_backoff_ms, retry_backoff_max_ms, .. } = self.inner.options;
        Backoff::new(retry_backoff_ms, retry_backoff_max_ms)
    }
}

/// Groups neighbours of the same topic, as requests nest their partitions.
pub fn by_topic<'a, T>(
    items: impl IntoIterator<Item = (&'a TopicPartition, T)>,
) -> impl Iterator<Item = (&'a str, Vec<T>)> {
    let mut topics: Vec<(&str, Vec<T>)> = Vec::new();
    for (name, item) in items {
        match topics.last_mut().filter(|(topic, _)| **topic == *name.topic) {
            Some((_, items)) => items.push(item),
            None => topics.push((&name.topic, vec![item])),
        }
    }
    topics.into_iter()
}

fn named(topics: &[&str]) -> Vec<MetadataRequestTopic> {
    let named = topics.iter().map(|&topic| MetadataRequestTopic {
        name: Some(topic.into()),
        ..MetadataRequestTopic::default()
    });
    named.collect()
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;
    use ottla_fake_cluster::FakeCluster;

    #[tokio::test]
    async fn another_broker_answers_in_place_of_one_that_is_frozen() {
        let (fake, other) = (FakeCluster::start(1, 1).await, FakeCluster::start(1, 1).await);
        let cluster = Cluster::connect(&[fake.address()], ClusterOptions::default()).await.unwrap();
        let frozen = cluster.open(&other.address()).await.unwrap();
        let ask = |connection: Connection| {
            let is_frozen = connection.address() == other.address();
            async move { if is_frozen { std::future::pending().await } else { Ok(connection) } }
        };
        assert_eq!(cluster.hedged(frozen, ask).await.unwrap().address(), fake.address());
    }

    #[tokio::test]
    async fn a_bootstrap_server_that_hangs_does_not_block_the_others() {
        // It accepts connections but never responds.
        let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let fake = FakeCluster::start(1, 1).await;
        let bootstrap = [silent.local_addr().unwrap().to_string(), fake.address()];
        let client = ClientOptions { connect_timeout_ms: 600_000, ..ClientOptions::default() };
        let options = ClusterOptions { client, ..ClusterOptions::default() };
        let connecting = Cluster::connect(&bootstrap, options);
        let reached = timeout(Duration::from_secs(60), connecting).await;
        assert!(reached.expect("the second server is tried while the first one hangs").is_ok());
    }
}
