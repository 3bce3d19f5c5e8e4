//! What a test asks of its cluster, done with Ottla's own Kafka client. The control port calls
//! these, and so do faults that evict a member or move a leader.

pub(crate) mod groups;
pub(crate) mod leaders;
pub(crate) mod readers;
pub(crate) mod records;
pub(crate) mod topics;
pub(crate) mod waiting;

use std::sync::Arc;

use ottla_client::admin::Admin;
use ottla_client::cluster::{Cluster, ClusterOptions};
use ottla_common::kafka_client::{ClientError, ClientOptions};
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use crate::brokers::Brokers;
use readers::Readers;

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
    pub readers: Arc<Mutex<Readers>>,
}

impl Operations {
    pub(crate) fn new(brokers: Brokers) -> Self {
        Self { brokers, admin: Arc::default(), readers: Arc::default() }
    }

    async fn admin(&self) -> Result<&Admin, ClientError> {
        if self.brokers.serving().is_empty() {
            let reason = "the test has stopped all brokers".to_owned();
            return Err(ClientError::NoBootstrapServer { reason });
        }
        let connect = || async {
            let bootstrap: Vec<_> =
                self.brokers.all().map(|broker| broker.address.clone()).collect();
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
}
