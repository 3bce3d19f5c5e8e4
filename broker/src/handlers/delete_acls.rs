//! DeleteAcls (key 31), versions 1 to 3.
//!
//! Behaviour:
//! - Deletes the ACLs that each filter selects, and returns them. An ACL that several filters
//!   select is returned for each.
//! - Replies when no live broker enforces the ACLs any more.
//! - INVALID_REQUEST for a filter with an unknown code, and for one with which the request would
//!   select too many ACLs; it deletes nothing. SECURITY_DISABLED without an authorizer.
//!
//! Version notes: 1 pattern types (KIP-290); 2 flexible; 3 the resource type USER (KIP-373).
//!
//! Missing: nothing.

use std::collections::{BTreeMap, BTreeSet};

use ottla_common::acl::{AclEntry, AclFilter, ResourcePattern};
use ottla_metadata::limits::ACL_CHANGES_MAX;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::delete_acls::request::DeleteAclsFilter;
use ottla_protocol::messages::delete_acls::response::{
    DeleteAclsFilterResult, DeleteAclsMatchingAcl,
};
use ottla_protocol::messages::delete_acls::{DeleteAclsRequest, DeleteAclsResponse};

use super::shared::acls::{WireFilter, audit, authorize};
use super::shared::authorization::Operation;
use super::shared::context::Context;
use crate::admin::AdminError;
use crate::admin::acls::{AclChange, ChangedAcls};

pub(crate) async fn handle(context: Context, request: DeleteAclsRequest) -> DeleteAclsResponse {
    let filter_results = match delete(&context, &request.filters).await {
        Ok(results) => results,
        Err(error) => vec![refusal(&error); request.filters.len()],
    };
    DeleteAclsResponse { filter_results, ..DeleteAclsResponse::default() }
}

/// A filter with the patterns of the ACLs that it selects in this broker's image.
struct Selection<'a> {
    filter: &'a AclFilter,
    patterns: BTreeSet<&'a ResourcePattern>,
}

async fn delete(
    context: &Context,
    filters: &[DeleteAclsFilter],
) -> Result<Vec<DeleteAclsFilterResult>, AdminError> {
    authorize(context, Operation::Alter)?;
    if filters.len() > ACL_CHANGES_MAX {
        return Err(too_many());
    }
    let filters: Vec<_> = filters.iter().map(filter_of).collect();
    // The limit is shared by all filters. Taking one more than is left detects an excess.
    let mut left = ACL_CHANGES_MAX;
    let selections = filters.iter().map(|filter| {
        let filter = filter.as_ref().map_err(Clone::clone)?;
        let found: Vec<_> = context.image.acls.matching(filter).take(left + 1).collect();
        left = left.checked_sub(found.len()).ok_or_else(too_many)?;
        Ok(Selection { filter, patterns: found.into_iter().map(|(pattern, _)| pattern).collect() })
    });
    let selections: Vec<Result<_, AdminError>> = selections.collect();
    let mut by_pattern: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for selection in selections.iter().flatten() {
        for pattern in &selection.patterns {
            by_pattern.entry((*pattern).clone()).or_default().push(selection.filter);
        }
    }
    let changes = by_pattern.into_iter().map(|(pattern, by)| (pattern, AclChange::Remove(by)));
    let changes: Vec<_> = changes.collect();
    let removed = context.parts.admin.change_acls(&changes).await;
    let removed: BTreeMap<_, _> = changes.iter().map(|(pattern, _)| pattern).zip(removed).collect();
    for (pattern, entries) in &removed {
        audit(context, pattern, entries.as_deref().unwrap_or_default());
    }
    let results = selections.iter().map(|selection| match selection {
        Ok(selection) => result(selection, &removed),
        Err(error) => refusal(error),
    });
    Ok(results.collect())
}

fn filter_of(asked: &DeleteAclsFilter) -> Result<AclFilter, AdminError> {
    let filter = WireFilter {
        resource_type: asked.resource_type_filter,
        name: asked.resource_name_filter.as_deref(),
        pattern_type: asked.pattern_type_filter,
        principal: asked.principal_filter.as_deref(),
        host: asked.host_filter.as_deref(),
        operation: asked.operation,
        permission: asked.permission_type,
    };
    filter.decode()
}

fn too_many() -> AdminError {
    let text = format!("A request may delete at most {ACL_CHANGES_MAX} ACLs: narrow the filters.");
    AdminError::new(ErrorCode::InvalidRequest, text)
}

fn result(
    selection: &Selection<'_>,
    removed: &BTreeMap<&ResourcePattern, ChangedAcls>,
) -> DeleteAclsFilterResult {
    let mut matching_acls = Vec::new();
    for (pattern, entries) in selection.patterns.iter().filter_map(|p| removed.get_key_value(p)) {
        let entries = match entries {
            Ok(entries) => entries.iter().filter(|entry| selection.filter.matches_entry(entry)),
            Err(error) => return refusal(error),
        };
        matching_acls.extend(entries.map(|entry| matching(pattern, entry)));
    }
    DeleteAclsFilterResult { matching_acls, error_message: None, ..Default::default() }
}

fn matching(pattern: &ResourcePattern, entry: &AclEntry) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl {
        error_message: None,
        resource_type: pattern.resource_type.code(),
        resource_name: pattern.name.as_str().into(),
        pattern_type: pattern.pattern_type.code(),
        principal: entry.principal.as_str().into(),
        host: entry.host.as_str().into(),
        operation: entry.operation.code(),
        permission_type: entry.permission.code(),
        ..DeleteAclsMatchingAcl::default()
    }
}

fn refusal(error: &AdminError) -> DeleteAclsFilterResult {
    DeleteAclsFilterResult {
        error_code: error.code.code(),
        error_message: Some(error.message.as_str().into()),
        ..DeleteAclsFilterResult::default()
    }
}
