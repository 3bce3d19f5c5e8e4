//! Finds the brokers that coordinate groups and transactions, and the cluster's finalized features.

use ottla_common::kafka_client::{ClientError, Connection};
use ottla_common::types::BrokerId;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::api_versions::ApiVersionsRequest;
use ottla_protocol::messages::find_coordinator::FindCoordinatorRequest;

use super::Cluster;

/// What a coordinator is responsible for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CoordinatorKind {
    Group,
    Transaction,
}

impl CoordinatorKind {
    fn wire(self) -> i8 {
        match self {
            Self::Group => 0,
            Self::Transaction => 1,
        }
    }
}

impl std::fmt::Display for CoordinatorKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Group => "group",
            Self::Transaction => "transactional ID",
        })
    }
}

impl Cluster {
    /// Asks any broker for the coordinator of a group or a transactional id, without retries. Fails
    /// with a transient error while no broker can be one.
    pub async fn find_coordinator(
        &self,
        kind: CoordinatorKind,
        key: &str,
    ) -> Result<BrokerId, ClientError> {
        let connection = self.any_connection().await?;
        let is_batched = connection.version_of::<FindCoordinatorRequest>(i16::MAX)? >= 4;
        let mut request =
            FindCoordinatorRequest { key_type: kind.wire(), ..FindCoordinatorRequest::default() };
        if is_batched {
            request.coordinator_keys = vec![key.into()];
        } else {
            request.key = key.into();
        }
        let mut response = self.send_hedged(connection, &request).await?;
        let (node_id, code, message) = match response.coordinators.pop() {
            Some(found) => (found.node_id, found.error_code, found.error_message),
            None => (response.node_id, response.error_code, response.error_message),
        };
        let subject = || format!("coordinator of {kind} {key}");
        ClientError::check(subject, ErrorCode::from_code(code), message.as_deref())?;
        Ok(BrokerId(node_id))
    }

    /// The finalized level of a feature (KIP-584) according to this broker; 0 if there is none.
    pub async fn finalized_feature(
        &self,
        connection: &Connection,
        name: &str,
    ) -> Result<i16, ClientError> {
        let client = &self.options().client;
        let request = ApiVersionsRequest {
            client_software_name: client.software_name.as_str().into(),
            client_software_version: client.software_version.as_str().into(),
            ..ApiVersionsRequest::default()
        };
        let response = connection.send(&request).await?;
        let subject = || format!("ApiVersions of {}", connection.address());
        ClientError::check(subject, ErrorCode::from_code(response.error_code), None::<&str>)?;
        let mut features = response.finalized_features.iter();
        let found = features.find(|feature| feature.name.as_str() == name);
        Ok(found.map_or(0, |feature| feature.max_version_level))
    }
}
