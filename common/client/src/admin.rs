//! Administration of a cluster, like Kafka's admin client: one method per request, with retries
//! after transient errors. Requests about several items return one result per item.
//!
//! Unless stated otherwise, methods fail if no broker responds or if the cluster refuses the whole
//! request.

mod acls;
mod configs;
mod connect_groups;
mod group_coordinator;
mod group_description;
mod groups;
mod mirrors;
mod partitions;
mod quotas;
mod replicas;
mod roles;
mod share_groups;
mod streams_groups;
mod tokens;
mod topics;
mod transactions;
mod trash;
mod users;

use std::sync::Arc;

use ottla_common::kafka_client::ClientError;
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};
use ottla_protocol::messages::unregister_broker::UnregisterBrokerRequest;
use ottla_protocol::wire::KafkaString;

use crate::cluster::Cluster;

pub use configs::{
    ConfigChange, ConfigDetails, ConfigEntry, ConfigOperation, ConfigResource, ConfigResourceType,
    ConfigSource,
};
pub use connect_groups::{ConnectJob, ConnectWorker};
pub use group_coordinator::{
    CommittedOffset, FetchedOffsets, GroupCoordinator, GroupSummary, ListedGroup, ShareOffset,
};
pub use group_description::{
    GroupDescription, GroupMember, MemberTasks, StreamsMember, Subtopology, TaskIds, Topology,
};
pub use quotas::{ClientQuotaEntity, ClientQuotas, QuotaMatch, QuotaPart};
pub use replicas::{ElectionType, OngoingReassignment};
pub use tokens::{DelegationToken, NewToken};
pub use topics::{CreatedTopic, NewPartitions, NewTopic};
pub use transactions::{
    HangingTransaction, ListedTransaction, OpenTransaction, TransactionDescription,
    TransactionFilter,
};
pub use users::{NewCredential, UserCredentials};

/// One result per item, in the order of the broker's response.
pub type Results<K, T> = Vec<(K, Result<T, ClientError>)>;

/// An admin client.
#[derive(Clone, Debug)]
pub struct Admin {
    cluster: Cluster,
}

impl Admin {
    pub fn new(cluster: Cluster) -> Self {
        Self { cluster }
    }

    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// The time limit for a broker to apply a change, in milliseconds: less than our timeout for
    /// its response.
    fn timeout_ms(&self) -> i32 {
        let timeout_ms = self.cluster.options().client.request_timeout_ms;
        i32::try_from(timeout_ms - timeout_ms / 10).unwrap_or(i32::MAX)
    }

    /// The current brokers, controller and cluster id.
    pub async fn describe_cluster(
        &self,
        include_fenced_brokers: bool,
    ) -> Result<DescribeClusterResponse, ClientError> {
        let request = DescribeClusterRequest { include_fenced_brokers, ..Default::default() };
        let response = self
            .cluster
            .retry(|| async {
                let connection = self.cluster.any_connection().await?;
                let mut request = request.clone();
                // Only versions from 2 on can include fenced brokers.
                if connection.version_of::<DescribeClusterRequest>(i16::MAX)? < 2 {
                    request.include_fenced_brokers = false;
                }
                connection.send(&request).await
            })
            .await?;
        check("DescribeCluster", response.error_code, response.error_message.as_ref())?;
        Ok(response)
    }

    /// Removes a permanently lost broker from the cluster. The cluster refuses this if the broker
    /// is alive or unknown, or if partitions still depend on its data.
    pub async fn unregister_broker(&self, broker: BrokerId) -> Result<(), ClientError> {
        let request = UnregisterBrokerRequest { broker_id: broker.0, ..Default::default() };
        let response = self.cluster.send_to_controller(&request).await?;
        let subject = format!("unregistering broker {broker}");
        check(&subject, response.error_code, response.error_message.as_ref())
    }
}

/// Turns an error code of a response into an error about `subject`.
fn check(subject: &str, code: i16, message: Option<&KafkaString>) -> Result<(), ClientError> {
    let message = message.map(|message| message.as_str());
    ClientError::check(|| subject.to_owned(), ErrorCode::from_code(code), message)
}

/// The error for an item that a response should have contained.
fn missing(subject: &str) -> ClientError {
    let message = Some("missing in the broker's response".to_owned());
    ClientError::Refused { subject: subject.into(), code: ErrorCode::UnknownServerError, message }
}

/// The partitions of one topic of a response, which share its name.
fn partitions_of(topic: &str, numbers: &[i32]) -> Vec<TopicPartition> {
    let name: Arc<str> = topic.into();
    numbers.iter().map(|number| TopicPartition::new(Arc::clone(&name), *number)).collect()
}
