//! Lists and changes roles: Ottla's addition to DescribeCluster.
//!
//! The rights are those for ACLs: Describe on the cluster to list, and Alter to change. A change is
//! answered when all live brokers enforce it. SECURITY_DISABLED without an authorizer.

use ottla_common::role_requests::{RoleListing, RoleRequest};
use ottla_metadata::limits::ROLE_SIZE_MAX;
use ottla_protocol::ErrorCode;
use ottla_protocol::additions::{ROLES_TAG, data_of, json_field};
use ottla_protocol::messages::describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};
use serde_json::json;

use crate::admin::AdminError;
use crate::handlers::Served;
use crate::handlers::shared::acls::authorize;
use crate::handlers::shared::authorization::{Operation, Resource};
use crate::handlers::shared::context::Context;

pub(super) fn handle(context: Context, request: &DescribeClusterRequest) -> Served {
    let data = data_of(&request.unknown_tagged_fields, ROLES_TAG).cloned().unwrap_or_default();
    Served::Later(Box::pin(async move {
        let mut response = DescribeClusterResponse::default();
        match serve(&context, &data).await {
            Ok(listing) => response.unknown_tagged_fields.push(json_field(ROLES_TAG, &listing)),
            Err(AdminError { code, message }) => {
                (response.error_code, response.error_message) = (code.code(), Some(message.into()));
            }
        }
        context.reply(response)
    }))
}

async fn serve(context: &Context, data: &[u8]) -> Result<RoleListing, AdminError> {
    // Before parsing, which takes several times the memory of the text.
    let request = (data.len() <= 2 * ROLE_SIZE_MAX).then(|| serde_json::from_slice(data).ok());
    let request: RoleRequest = request.flatten().ok_or_else(|| {
        let text = "The request about roles is too large, or unknown to this broker.";
        AdminError::new(ErrorCode::InvalidRequest, text)
    })?;
    let RoleRequest::Change { name, change, validate_only } = request else {
        authorize(context, Operation::Describe)?;
        return Ok(context.image.role_listing());
    };
    authorize(context, Operation::Alter)?;
    let parts = &context.parts;
    parts.admin.change_role(&name, &change, validate_only).await?;
    if !validate_only {
        let details = || json!({"role": name, "change": change});
        context.audit(Operation::Alter, Resource::Cluster, details);
        parts.peers.catch_up_with(&parts.image.load()).await;
    }
    Ok(RoleListing::default())
}
