//! A client that is pinned to one cluster ID, for work that runs unattended for months, such as a
//! mirror. A cluster that was built again at the same addresses must neither receive its writes nor
//! supply offsets. The client waits for the right one, where others fail.
//!
//! Such a client asks the same broker until that fails or the caller calls
//! [`Cluster::ask_elsewhere`], so that its view does not alternate between those of two brokers.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use arc_swap::ArcSwap;
use ottla_common::kafka_client::{ClientError, Connection};
use ottla_protocol::messages::metadata::MetadataResponse;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::identity::{ClusterIdentity, as_outage, without_metadata};
use super::refused_logins::RefusedLogins;
use super::{BrokerNode, Cluster, ClusterMetadata, ClusterOptions};

#[derive(Default)]
pub(super) struct Pinned {
    /// Selects the broker for the requests that any broker could answer.
    preferred: AtomicUsize,
    /// Locked while a response is merged. The requests run concurrently, since a slow listing of
    /// all topics must not delay the search for a leader.
    refreshed_at: Mutex<Option<Instant>>,
    pub refused_logins: RefusedLogins,
}

impl Cluster {
    /// A client of the cluster with this ID, or with `None` of the first that answers. It connects
    /// on demand, and knows no brokers before the first [`Cluster::refresh`].
    pub fn pinned(bootstrap: Vec<String>, options: ClusterOptions, id: Option<String>) -> Self {
        Self::new(bootstrap, options, id, Some(Pinned::default()))
    }

    /// When a pinned client last accepted metadata.
    pub fn refreshed_at(&self) -> Option<Instant> {
        *self.inner.pinned.as_ref()?.refreshed_at.lock()
    }

    /// Moves all lanes of a pinned client to the next broker, in case this one's metadata is stale.
    pub fn ask_elsewhere(&self) {
        self.inner.pinned.iter().for_each(Pinned::rotate);
    }

    /// Tries the known brokers and the bootstrap servers once each, from the preferred one on.
    pub(super) async fn preferred_connection(
        &self,
        pinned: &Pinned,
    ) -> Result<Connection, ClientError> {
        let mut addresses: Vec<_> =
            self.metadata().brokers.values().map(BrokerNode::address).collect();
        for address in &self.inner.bootstrap {
            if !addresses.contains(address) {
                addresses.push(address.clone());
            }
        }
        let first = pinned.preferred.load(Ordering::Relaxed) % addresses.len().max(1);
        addresses.rotate_left(first);
        let mut failure = ClientError::NoBootstrapServer { reason: "none is set".to_owned() };
        for address in addresses {
            match self.shared_connection(&address, None).await {
                Ok(connection) => return Ok(connection),
                Err(error) => failure = error,
            }
            pinned.rotate();
        }
        Err(failure)
    }
}

impl Pinned {
    fn rotate(&self) {
        self.preferred.fetch_add(1, Ordering::Relaxed);
    }

    /// Fails, and moves on to the next broker, unless the response describes the right cluster.
    pub(super) fn check(
        &self,
        identity: &ClusterIdentity,
        address: &str,
        response: &MetadataResponse,
    ) -> Result<(), ClientError> {
        // A broker that is still starting lists no brokers, and would report all topics as missing.
        let found = response.cluster_id.as_deref();
        let checked = match found.filter(|id| !id.is_empty() && !response.brokers.is_empty()) {
            None => Err(without_metadata(address)),
            found => identity.check(address, found).map_err(as_outage),
        };
        checked.inspect_err(|_| self.rotate())
    }

    /// Merges a response into `cache`, and returns the result.
    pub(super) fn merge(
        &self,
        cache: &ArcSwap<ClusterMetadata>,
        response: &MetadataResponse,
        all_topics: bool,
    ) -> Arc<ClusterMetadata> {
        let mut refreshed_at = self.refreshed_at.lock();
        let metadata = Arc::new(cache.load().updated(response, all_topics).without_failed_topics());
        cache.store(Arc::clone(&metadata));
        *refreshed_at = Some(Instant::now());
        metadata
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::ErrorCode;
    use ottla_protocol::messages::metadata::response::MetadataResponseTopic;

    use super::*;

    fn response(cluster_id: &str, code: ErrorCode) -> MetadataResponse {
        let topic = MetadataResponseTopic {
            name: Some("t".into()),
            error_code: code.code(),
            ..Default::default()
        };
        MetadataResponse {
            cluster_id: Some(cluster_id.into()),
            brokers: vec![Default::default()],
            topics: vec![topic],
            ..Default::default()
        }
    }

    #[test]
    fn only_the_first_cluster_that_answers_is_believed() {
        let (pinned, identity) = (Pinned::default(), ClusterIdentity::default());
        let check = |id| pinned.check(&identity, "a:1", &response(id, ErrorCode::None));
        assert!(check("").unwrap_err().to_string().contains("no metadata yet"));
        check("first").unwrap();
        let other = check("second").unwrap_err();
        assert!(
            other.is_retriable() && other.to_string().contains("belongs to cluster \"second\"")
        );
        assert_eq!(identity.id().unwrap(), "first");
        assert_eq!(pinned.preferred.load(Ordering::Relaxed), 2, "each refusal moves on");
    }

    #[test]
    fn a_topic_with_an_error_leaves_nothing_in_the_cache() {
        let (pinned, cache) = (Pinned::default(), ArcSwap::default());
        let merge = |code| pinned.merge(&cache, &response("id", code), false);
        assert!(merge(ErrorCode::None).topic("t").is_some());
        let metadata = merge(ErrorCode::TopicAuthorizationFailed);
        assert_eq!((metadata.topic("t"), metadata.topic_error("t")), (None, None));
    }
}
