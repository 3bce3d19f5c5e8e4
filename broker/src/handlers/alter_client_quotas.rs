//! AlterClientQuotas (key 49), versions 0 to 1 (KIP-546).
//!
//! Behaviour:
//! - Sets and removes quotas of users, client IDs, client IDs of users, and addresses. Applies all
//!   changes of an entity or none. They are in force on this broker when it replies, and on the
//!   other brokers as soon as they learn of them.
//! - INVALID_REQUEST for an invalid or duplicate entity, for a key that is duplicate or does not
//!   exist for the entity, and for a value that is not positive, or not an integer where the key
//!   requires one.
//!
//! Version notes: 1 flexible.
//!
//! Missing: host names as addresses, and the name `<default>`, are INVALID_REQUEST.

use ottla_common::cluster_tree::QuotaEntity;
use ottla_metadata::config::quotas::{QuotaOp, entity};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::alter_client_quotas::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, request, response,
};
use serde_json::json;

use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use super::shared::dedup::keep_first;
use crate::admin::AdminError;

pub(crate) async fn handle(
    context: Context,
    request: AlterClientQuotasRequest,
) -> AlterClientQuotasResponse {
    let entities: Vec<_> = request.entries.iter().map(entity_of).collect();
    let mut entries: Vec<response::EntryData> = Vec::with_capacity(request.entries.len());
    // Every entry of a duplicate entity is refused, the first one too.
    let duplicates = keep_first(&mut entities.iter().flatten().collect(), |entity| *entity);
    for (asked, entity) in request.entries.iter().zip(&entities) {
        let altered = match entity {
            _ if !context.is_authorized(Operation::AlterConfigs, Resource::Cluster) => {
                let code = ErrorCode::ClusterAuthorizationFailed;
                Err(AdminError::new(code, "Cluster authorization failed."))
            }
            Err(text) => Err(AdminError::new(ErrorCode::InvalidRequest, text)),
            Ok(entity) if duplicates.contains(entity) => {
                Err(AdminError::new(ErrorCode::InvalidRequest, "Ignoring duplicate entity"))
            }
            Ok(entity) => {
                let ops: Vec<QuotaOp> = asked.ops.iter().map(op_of).collect();
                let altered = context.parts.admin.alter_quotas(entity, &ops, request.validate_only);
                let altered = altered.await;
                if altered.is_ok() && !request.validate_only {
                    let details = || json!({"entity": entity.path(), "quotas": ops});
                    context.audit(Operation::AlterConfigs, Resource::Cluster, details);
                }
                altered
            }
        };
        entries.push(entry(asked, altered));
    }
    AlterClientQuotasResponse { entries, ..AlterClientQuotasResponse::default() }
}

fn entity_of(asked: &request::EntryData) -> Result<QuotaEntity, String> {
    let parts = asked.entity.iter();
    let parts: Vec<_> =
        parts.map(|part| (part.entity_type.as_str(), part.entity_name.as_deref())).collect();
    entity(&parts)
}

/// A key with its new value; `None` removes the quota.
fn op_of(op: &request::OpData) -> QuotaOp {
    (op.key.to_string(), (!op.remove).then_some(op.value))
}

fn entry(asked: &request::EntryData, altered: Result<(), AdminError>) -> response::EntryData {
    let (code, message) = match altered {
        Ok(()) => (ErrorCode::None, None),
        Err(AdminError { code, message }) => (code, Some(message.into())),
    };
    let entity = asked.entity.iter().map(|part| response::EntityData {
        entity_type: part.entity_type.clone(),
        entity_name: part.entity_name.clone(),
        ..response::EntityData::default()
    });
    response::EntryData {
        error_code: code.code(),
        error_message: message,
        entity: entity.collect(),
        ..response::EntryData::default()
    }
}
