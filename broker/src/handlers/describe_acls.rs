//! DescribeAcls (key 29), versions 1 to 3.
//!
//! Behaviour:
//! - Returns the ACLs that the filter selects, grouped by resource pattern. The pattern type MATCH
//!   selects all patterns that cover a name.
//! - SECURITY_DISABLED without an authorizer.
//!
//! Version notes: 1 pattern types (KIP-290); 2 flexible; 3 the resource type USER (KIP-373).
//!
//! Missing: nothing.

use ottla_common::acl::AclFilter;
use ottla_protocol::messages::describe_acls::response::{AclDescription, DescribeAclsResource};
use ottla_protocol::messages::describe_acls::{DescribeAclsRequest, DescribeAclsResponse};

use super::shared::acls::{WireFilter, authorize};
use super::shared::authorization::Operation;
use super::shared::context::Context;

pub(crate) fn handle(context: &Context, request: DescribeAclsRequest) -> DescribeAclsResponse {
    let filter = WireFilter {
        resource_type: request.resource_type_filter,
        name: request.resource_name_filter.as_deref(),
        pattern_type: request.pattern_type_filter,
        principal: request.principal_filter.as_deref(),
        host: request.host_filter.as_deref(),
        operation: request.operation,
        permission: request.permission_type,
    };
    match authorize(context, Operation::Describe).and_then(|()| filter.decode()) {
        Ok(filter) => DescribeAclsResponse {
            resources: resources(context, &filter),
            ..DescribeAclsResponse::default()
        },
        Err(error) => DescribeAclsResponse {
            error_code: error.code.code(),
            error_message: Some(error.message.into()),
            ..DescribeAclsResponse::default()
        },
    }
}

fn resources(context: &Context, filter: &AclFilter) -> Vec<DescribeAclsResource> {
    let found: Vec<_> = context.image.acls.matching(filter).collect();
    // The ACLs of one pattern are adjacent.
    let resources = found.chunk_by(|a, b| a.0 == b.0).filter_map(|of_pattern| {
        let (pattern, _) = of_pattern.first()?;
        let acls = of_pattern.iter().map(|(_, entry)| AclDescription {
            principal: entry.principal.as_str().into(),
            host: entry.host.as_str().into(),
            operation: entry.operation.code(),
            permission_type: entry.permission.code(),
            ..AclDescription::default()
        });
        Some(DescribeAclsResource {
            resource_type: pattern.resource_type.code(),
            resource_name: pattern.name.as_str().into(),
            pattern_type: pattern.pattern_type.code(),
            acls: acls.collect(),
            ..DescribeAclsResource::default()
        })
    });
    resources.collect()
}
