//! Shared parts of the ACL handlers: who may use them, and ACLs and filters in wire codes.

use ottla_common::acl::{
    ANY_CODE, AclEntry, AclFilter, PatternFilter, Permission, ResourcePattern, ResourceType,
};
use ottla_protocol::ErrorCode;
use serde_json::{Value, json};

use super::authorization::{Operation, Resource};
use super::context::Context;
use crate::admin::AdminError;

/// Checks that there is an authorizer, and that the client has a right on the cluster.
pub(crate) fn authorize(context: &Context, operation: Operation) -> Result<(), AdminError> {
    if context.parts.authorizer.is_none() {
        return Err(AdminError::new(ErrorCode::SecurityDisabled, "No Authorizer is configured."));
    }
    if !context.is_authorized(operation, Resource::Cluster) {
        let (code, message) = Resource::Cluster.denial();
        return Err(AdminError::new(code, message));
    }
    Ok(())
}

/// The value of a code, or INVALID_REQUEST.
pub fn decoded<T>(what: &str, code: i8, decode: fn(i8) -> Option<T>) -> Result<T, AdminError> {
    let text = || format!("Invalid {what}: code {code} is unknown or not allowed here.");
    decode(code).ok_or_else(|| AdminError::new(ErrorCode::InvalidRequest, text()))
}

/// The fields that the filters of DescribeAcls and DeleteAcls have in common.
pub(crate) struct WireFilter<'a> {
    pub resource_type: i8,
    pub name: Option<&'a str>,
    pub pattern_type: i8,
    pub principal: Option<&'a str>,
    pub host: Option<&'a str>,
    pub operation: i8,
    pub permission: i8,
}

impl WireFilter<'_> {
    pub(crate) fn decode(&self) -> Result<AclFilter, AdminError> {
        Ok(AclFilter {
            resource_type: or_any("resource type", self.resource_type, ResourceType::from_code)?,
            name: self.name.map(str::to_owned),
            pattern_type: decoded("pattern type", self.pattern_type, PatternFilter::from_code)?,
            principal: self.principal.map(str::to_owned),
            host: self.host.map(str::to_owned),
            operation: or_any("operation", self.operation, Operation::from_code)?,
            permission: or_any("permission type", self.permission, Permission::from_code)?,
        })
    }
}

fn or_any<T>(what: &str, code: i8, decode: fn(i8) -> Option<T>) -> Result<Option<T>, AdminError> {
    (code != ANY_CODE).then(|| decoded(what, code, decode)).transpose()
}

/// Audits ACLs that were created or deleted, one line each.
pub fn audit(context: &Context, pattern: &ResourcePattern, changed: &[AclEntry]) {
    for entry in changed {
        context.audit(Operation::Alter, Resource::Cluster, || details(pattern, entry));
    }
}

fn details(pattern: &ResourcePattern, entry: &AclEntry) -> Value {
    json!({
        "resource_type": pattern.resource_type.name(),
        "pattern_type": pattern.pattern_type.name(),
        "resource": pattern.name,
        "principal": entry.principal,
        "host": entry.host.as_str(),
        "operation": entry.operation.name(),
        "permission": entry.permission.name(),
    })
}
