//! Access control lists (KIP-140).

use ottla_common::acl::{
    ANY_CODE, AclBinding, AclEntry, AclFilter, AclOperation, HostPattern, PatternType, Permission,
    ResourcePattern, ResourceType,
};
use ottla_common::kafka_client::ClientError;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::create_acls::CreateAclsRequest;
use ottla_protocol::messages::create_acls::request::AclCreation;
use ottla_protocol::messages::delete_acls::DeleteAclsRequest;
use ottla_protocol::messages::delete_acls::request::DeleteAclsFilter;
use ottla_protocol::messages::describe_acls::DescribeAclsRequest;

use super::{Admin, check};

impl Admin {
    /// Returns the ACLs that a filter selects, sorted by resource.
    pub async fn describe_acls(&self, filter: &AclFilter) -> Result<Vec<AclBinding>, ClientError> {
        let acls = self.describe_each_acl(filter).await?;
        let mut acls = acls.into_iter().collect::<Result<Vec<_>, _>>()?;
        acls.sort();
        Ok(acls)
    }

    /// The same in the broker's order, with an error for each ACL whose resource type or operation
    /// this client does not know.
    pub async fn describe_each_acl(
        &self,
        filter: &AclFilter,
    ) -> Result<Vec<Result<AclBinding, ClientError>>, ClientError> {
        let wire = wire_filter(filter);
        let request = DescribeAclsRequest {
            resource_type_filter: wire.resource_type_filter,
            resource_name_filter: wire.resource_name_filter,
            pattern_type_filter: wire.pattern_type_filter,
            principal_filter: wire.principal_filter,
            host_filter: wire.host_filter,
            operation: wire.operation,
            permission_type: wire.permission_type,
            ..Default::default()
        };
        let response = self.cluster.send_to_any(&request).await?;
        check("listing ACLs", response.error_code, response.error_message.as_ref())?;
        let mut acls = Vec::new();
        for found in &response.resources {
            let pattern = pattern(found.resource_type, found.pattern_type, &found.resource_name);
            acls.extend(found.acls.iter().map(|acl| {
                let entry = entry(&acl.principal, &acl.host, acl.operation, acl.permission_type);
                Ok(AclBinding { pattern: pattern.clone()?, entry: entry? })
            }));
        }
        Ok(acls)
    }

    /// Creates ACLs; those that exist are no error. Returns the first failure, in which case others
    /// may have been created.
    pub async fn create_acls(&self, acls: &[AclBinding]) -> Result<(), ClientError> {
        let creations = acls.iter().map(|AclBinding { pattern, entry }| AclCreation {
            resource_type: pattern.resource_type.code(),
            resource_name: pattern.name.as_str().into(),
            resource_pattern_type: pattern.pattern_type.code(),
            principal: entry.principal.as_str().into(),
            host: entry.host.as_str().into(),
            operation: entry.operation.code(),
            permission_type: entry.permission.code(),
            ..Default::default()
        });
        let request = CreateAclsRequest { creations: creations.collect(), ..Default::default() };
        let response = self.cluster.send_to_any(&request).await?;
        let mut results = response.results.iter();
        results.try_for_each(|one| check("adding ACLs", one.error_code, one.error_message.as_ref()))
    }

    /// Deletes the ACLs that any of the filters selects, and returns them, sorted by resource.
    pub async fn delete_acls(&self, filters: &[AclFilter]) -> Result<Vec<AclBinding>, ClientError> {
        let filters = filters.iter().map(wire_filter).collect();
        let request = DeleteAclsRequest { filters, ..Default::default() };
        let response = self.cluster.send_to_any(&request).await?;
        let mut deleted = Vec::new();
        for result in &response.filter_results {
            check("removing ACLs", result.error_code, result.error_message.as_ref())?;
            for acl in &result.matching_acls {
                check("removing ACLs", acl.error_code, acl.error_message.as_ref())?;
                deleted.push(AclBinding {
                    pattern: pattern(acl.resource_type, acl.pattern_type, &acl.resource_name)?,
                    entry: entry(&acl.principal, &acl.host, acl.operation, acl.permission_type)?,
                });
            }
        }
        deleted.sort();
        deleted.dedup();
        Ok(deleted)
    }
}

/// Also used for DescribeAcls, whose request has the same filter fields.
fn wire_filter(filter: &AclFilter) -> DeleteAclsFilter {
    DeleteAclsFilter {
        resource_type_filter: filter.resource_type.map_or(ANY_CODE, ResourceType::code),
        resource_name_filter: filter.name.as_deref().map(Into::into),
        pattern_type_filter: filter.pattern_type.code(),
        principal_filter: filter.principal.as_deref().map(Into::into),
        host_filter: filter.host.as_deref().map(Into::into),
        operation: filter.operation.map_or(ANY_CODE, AclOperation::code),
        permission_type: filter.permission.map_or(ANY_CODE, Permission::code),
        ..Default::default()
    }
}

fn pattern(resource: i8, pattern: i8, name: &str) -> Result<ResourcePattern, ClientError> {
    Ok(ResourcePattern {
        resource_type: known("resource type", resource, ResourceType::from_code)?,
        pattern_type: known("pattern type", pattern, PatternType::from_code)?,
        name: name.to_owned(),
    })
}

fn entry(
    principal: &str,
    host: &str,
    operation: i8,
    permission: i8,
) -> Result<AclEntry, ClientError> {
    Ok(AclEntry {
        principal: principal.to_owned(),
        host: HostPattern::new(host),
        operation: known("operation", operation, AclOperation::from_code)?,
        permission: known("permission", permission, Permission::from_code)?,
    })
}

/// An unknown code is an error: a list that leaves out an ACL would mislead.
fn known<T>(what: &str, code: i8, from_code: fn(i8) -> Option<T>) -> Result<T, ClientError> {
    from_code(code).ok_or_else(|| ClientError::Refused {
        subject: "reading ACLs".to_owned(),
        code: ErrorCode::UnsupportedVersion,
        message: Some(format!("this client does not know the {what} {code}; use a newer one")),
    })
}
