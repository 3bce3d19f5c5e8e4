//! Finds the broker that coordinates a member's group, and notices when another one has taken over.

use std::time::Duration;

use ottla_client::admin::Admin;
use ottla_client::cluster::{Cluster, CoordinatorKind};
use ottla_common::kafka_client::{ClientError, ClientOptions, Connection};
use ottla_common::types::BrokerId;
use ottla_protocol::error_code::ErrorCode;

/// JoinGroup is answered when all members have joined, which may take the rebalance timeout.
const REQUEST_TIMEOUT_MS: u64 = 330_000;

/// How often a request that gets no answer makes the member ask for its coordinator.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct GroupCoordinator {
    cluster: Cluster,
    group: String,
    broker: BrokerId,
}

impl GroupCoordinator {
    /// Tries for the API's timeout.
    pub(super) async fn connect(
        cluster: &Cluster,
        group: &str,
    ) -> Result<(Self, Connection), ClientError> {
        let admin = Admin::new(cluster.clone());
        let client = cluster.options().client.clone();
        let options = ClientOptions { request_timeout_ms: REQUEST_TIMEOUT_MS, ..client };
        cluster
            .retry(async || {
                let broker = admin.group_coordinator(group).await?;
                let address = cluster.metadata().brokers.get(&broker).map(|node| node.address());
                let address = address.ok_or(ClientError::UnknownBroker { broker: broker.0 })?;
                let found = Self { cluster: cluster.clone(), group: group.to_owned(), broker };
                let connecting = cluster.own_connection_to(&address, &options);
                let connection = found.watching(connecting).await?;
                Ok((found, connection))
            })
            .await
    }

    /// Fails if the group moves before the answer: a frozen broker closes no connection.
    pub(super) async fn watching<T>(
        &self,
        request: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        let moved = async {
            loop {
                tokio::time::sleep(CHECK_INTERVAL).await;
                let found = self.cluster.find_coordinator(CoordinatorKind::Group, &self.group);
                if found.await.is_ok_and(|broker| broker != self.broker) {
                    let (subject, code) =
                        (format!("group {}", self.group), ErrorCode::NotCoordinator);
                    return Err(ClientError::Refused { subject, code, message: None });
                }
            }
        };
        tokio::select! {
            biased;
            answer = request => answer,
            moved = moved => moved,
        }
    }
}
