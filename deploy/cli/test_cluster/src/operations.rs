//! What a test asks of its cluster, done with Ottla's own Kafka client. The control port calls
//! these, and so do faults that evict a member or move a leader.

pub(crate) mod groups;
pub(crate) mod leaders;
pub(crate) mod records;
pub(crate) mod topics;
pub(crate) mod waiting;

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_client::admin::Admin;
use ottla_client::cluster::{Cluster, ClusterOptions};
use ottla_common::kafka_client::{ClientError, ClientOptions};
use ottla_common::types::TopicPartition;
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use crate::brokers::Brokers;

/// No fault applies to it.
pub(crate) const CONTROL_CLIENT_ID: &str = "ottla-test-control";

/// The limit of one request with its retries. It outlasts an election.
const API_TIMEOUT_MS: u64 = 10_000;

/// Clones share everything.
#[derive(Clone)]
pub(crate) struct Operations {
    pub brokers: Brokers,
    /// Connected when it is first needed.
    admin: Arc<OnceCell<Admin>>,
    /// The partitions that each client ID has fetched since it last joined a group.
    fetched: Arc<Mutex<BTreeSet<(String, TopicPartition)>>>,
}

impl Operations {
    pub(crate) fn new(brokers: Brokers) -> Self {
        Self { brokers, admin: Arc::default(), fetched: Arc::default() }
    }

    async fn admin(&self) -> Result<&Admin, ClientError> {
        let connect = || async {
            let bootstrap: Vec<_> = self.brokers.all().map(|it| it.address.clone()).collect();
            let options = ClusterOptions {
                client: ClientOptions::named(CONTROL_CLIENT_ID),
                retry_backoff_ms: 5,
                retry_backoff_max_ms: 100,
                api_timeout_ms: API_TIMEOUT_MS,
                allow_auto_topic_creation: false,
            };
            Cluster::connect(&bootstrap, options).await.map(Admin::new)
        };
        self.admin.get_or_try_init(connect).await
    }

    pub(crate) fn note_fetch(&self, client_id: &str, partitions: &[TopicPartition]) {
        let fetched = partitions.iter().map(|name| (client_id.to_owned(), name.clone()));
        self.fetched.lock().extend(fetched);
    }

    pub(crate) fn note_join(&self, client_id: &str) {
        self.fetched.lock().retain(|(fetcher, _)| fetcher != client_id);
    }

    fn has_fetched(&self, client_id: &str, partition: &TopicPartition) -> bool {
        self.fetched.lock().contains(&(client_id.to_owned(), partition.clone()))
    }
}
