//! Roles. Only Ottla's brokers have them: others cause `UNSUPPORTED_VERSION`.

use ottla_common::kafka_client::ClientError;
use ottla_common::role_requests::{RoleChange, RoleListing, RoleRequest};
use ottla_protocol::additions::{ROLES_TAG, json_field, json_of};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::describe_cluster::DescribeClusterRequest;

use super::{Admin, check};

impl Admin {
    pub async fn list_roles(&self) -> Result<RoleListing, ClientError> {
        self.send_about_roles("listing roles", &RoleRequest::List).await
    }

    /// Returns when all live brokers enforce the change.
    pub async fn change_role(
        &self,
        name: &str,
        change: RoleChange,
        validate_only: bool,
    ) -> Result<(), ClientError> {
        let request = RoleRequest::Change { name: name.to_owned(), change, validate_only };
        self.send_about_roles(&format!("role {name:?}"), &request).await.map(drop)
    }

    async fn send_about_roles(
        &self,
        subject: &str,
        request: &RoleRequest,
    ) -> Result<RoleListing, ClientError> {
        let unknown = || ClientError::Refused {
            subject: subject.to_owned(),
            code: ErrorCode::UnsupportedVersion,
            message: Some("the broker knows no roles; it is too old, or not Ottla".to_owned()),
        };
        let unknown_tagged_fields = vec![json_field(ROLES_TAG, request)];
        let carrier = DescribeClusterRequest { unknown_tagged_fields, ..Default::default() };
        let response = match self.cluster.send_to_any(&carrier).await {
            Err(ClientError::UnsupportedVersion { .. }) => return Err(unknown()),
            response => response?,
        };
        check(subject, response.error_code, response.error_message.as_ref())?;
        json_of(&response.unknown_tagged_fields, ROLES_TAG).ok_or_else(unknown)
    }
}
