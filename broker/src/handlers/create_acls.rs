//! CreateAcls (key 30), versions 1 to 3.
//!
//! Behaviour:
//! - Validates each ACL independently. One that exists already succeeds. The ACLs of one resource
//!   pattern take effect together.
//! - INVALID_REQUEST for a Deny that can never apply, which Kafka stores: its author would rely on
//!   it. Such an Allow is stored, with a warning in the log. The same holds for a role that does
//!   not exist, and for a group while a broker reads no groups.
//! - UNSUPPORTED_VERSION for a group or a role while a broker of an older release runs.
//! - Replies when all live brokers enforce the ACLs.
//! - POLICY_VIOLATION for a request with too many ACLs, and for a pattern whose ACLs outgrow a
//!   znode. SECURITY_DISABLED without an authorizer.
//!
//! Version notes: 1 pattern types (KIP-290); 2 flexible; 3 the resource type USER (KIP-373).
//!
//! Missing: nothing.

use std::collections::BTreeMap;

use ottla_common::acl::{
    AclBinding, AclEntry, HostPattern, PatternType, Permission, ResourcePattern, ResourceType,
};
use ottla_metadata::features::MetadataKind;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::limits::{ACL_CHANGES_MAX, ACL_FIELD_SIZE_MAX};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::create_acls::request::AclCreation;
use ottla_protocol::messages::create_acls::response::AclCreationResult;
use ottla_protocol::messages::create_acls::{CreateAclsRequest, CreateAclsResponse};

use super::shared::acls::{audit, authorize, decoded};
use super::shared::authorization::Operation;
use super::shared::context::Context;
use crate::admin::AdminError;
use crate::admin::acls::AclChange;

pub(crate) async fn handle(context: Context, request: CreateAclsRequest) -> CreateAclsResponse {
    let results = match create(&context, &request.creations).await {
        Ok(results) => results,
        Err(error) => vec![result(Some(&error)); request.creations.len()],
    };
    CreateAclsResponse { results, ..CreateAclsResponse::default() }
}

async fn create(
    context: &Context,
    creations: &[AclCreation],
) -> Result<Vec<AclCreationResult>, AdminError> {
    authorize(context, Operation::Alter)?;
    if creations.len() > ACL_CHANGES_MAX {
        let text = format!("A request may create at most {ACL_CHANGES_MAX} ACLs.");
        return Err(AdminError::new(ErrorCode::PolicyViolation, text));
    }
    let ranges = context.image.features.allows(MetadataKind::AclsForAddressRanges);
    let checked = |asked: &AclCreation| match &ranges {
        Err(text) if asked.host.contains('/') => {
            Err(AdminError::new(ErrorCode::UnsupportedVersion, text.clone()))
        }
        _ => binding(asked, &context.image),
    };
    let acls: Vec<_> = creations.iter().map(checked).collect();
    let mut by_pattern: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for acl in acls.iter().flatten() {
        by_pattern.entry(acl.pattern.clone()).or_default().push(acl.entry.clone());
    }
    let changes = by_pattern.into_iter().map(|(pattern, new)| (pattern, AclChange::Add(new)));
    let changes: Vec<_> = changes.collect();
    let mut failed = BTreeMap::new();
    for ((pattern, _), added) in changes.iter().zip(context.parts.admin.change_acls(&changes).await)
    {
        match added {
            Ok(added) => audit(context, pattern, &added),
            Err(error) => drop(failed.insert(pattern, error)),
        }
    }
    let errors = acls.iter().map(|acl| acl.as_ref().map_or_else(Some, |a| failed.get(&a.pattern)));
    Ok(errors.map(result).collect())
}

fn binding(asked: &AclCreation, image: &MetadataImage) -> Result<AclBinding, AdminError> {
    let invalid = |text| AdminError::new(ErrorCode::InvalidRequest, text);
    let texts = [&asked.resource_name, &asked.principal, &asked.host];
    if texts.iter().any(|text| text.len() > ACL_FIELD_SIZE_MAX) {
        return Err(invalid(format!(
            "Resource name, principal and host may have at most {ACL_FIELD_SIZE_MAX} bytes each."
        )));
    }
    let pattern = ResourcePattern {
        resource_type: decoded("resource type", asked.resource_type, ResourceType::from_code)?,
        pattern_type: decoded("pattern type", asked.resource_pattern_type, PatternType::from_code)?,
        name: asked.resource_name.to_string(),
    };
    let entry = AclEntry {
        principal: asked.principal.to_string(),
        host: HostPattern::new(asked.host.as_str()),
        operation: decoded("operation", asked.operation, Operation::from_code)?,
        permission: decoded("permission type", asked.permission_type, Permission::from_code)?,
    };
    let acl = AclBinding { pattern, entry };
    acl.validate().map_err(invalid)?;
    match (acl.flaw(), acl.entry.permission) {
        (Some(flaw), Permission::Deny) => {
            return Err(invalid(format!("This Deny would never apply: {flaw}.")));
        }
        (Some(flaw), Permission::Allow) => tracing::warn!(%acl, "an ACL will never apply: {flaw}"),
        (None, _) => check_enforced(&acl, image)?,
    }
    Ok(acl)
}

/// Checks that every broker would apply an ACL for a group or a role.
fn check_enforced(acl: &AclBinding, image: &MetadataImage) -> Result<(), AdminError> {
    let Some(obstacle) = image.acl_obstacle(&acl.entry.principal) else { return Ok(()) };
    match (image.membership_support.older_broker(), acl.entry.permission) {
        (Some(cause), _) => {
            let text = format!("This ACL cannot be used yet: {cause}.");
            Err(AdminError::new(ErrorCode::UnsupportedVersion, text))
        }
        (None, Permission::Deny) => {
            let text = format!("This Deny would not apply: {obstacle}.");
            Err(AdminError::new(ErrorCode::InvalidRequest, text))
        }
        (None, Permission::Allow) => {
            tracing::warn!(%acl, "an ACL does not apply yet: {obstacle}");
            Ok(())
        }
    }
}

fn result(error: Option<&AdminError>) -> AclCreationResult {
    AclCreationResult {
        error_code: error.map_or(ErrorCode::None, |error| error.code).code(),
        error_message: error.map(|error| error.message.as_str().into()),
        ..AclCreationResult::default()
    }
}
