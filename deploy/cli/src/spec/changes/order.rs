//! The order of the changes of ACLs and roles. Pure.
//!
//! They take several requests. So that nobody holds a right in between that neither the old nor the
//! new state gives them, denials begin early and end late, and a role's new Allows wait until its
//! old members have left, as its new members wait until its old Allows are gone. All ACLs are added
//! before any is removed, since a resource without ACLs may be open to everyone. The right to
//! change ACLs comes first and goes last: it may be the one with which we work.

use std::collections::{BTreeMap, BTreeSet};

use ottla_common::acl::{AclBinding, AclOperation, Permission, ResourceType};
use ottla_common::role_requests::RoleChange;

use super::{Action, Change};
use crate::spec::{Mistake, Spec};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    /// Topics, configs, quotas and new roles.
    Others,
    /// Only while the cluster has no ACL, since its first may shut us out.
    JoinAdministeringRole,
    LeavePromotedRole,
    /// Also the right to change ACLs.
    AddDenial,
    JoinDenyingRole,
    JoinRole,
    AddAllow,
    LeaveRole,
    AddAllowOfShrunkRole,
    RemoveAllow,
    JoinRoleWithFewerAllows,
    LeaveDenyingRole,
    RemoveDenial,
    DeleteRole,
    RemoveAdministration,
    JoinDemotedRole,
    LeaveAdministeringRole,
    DeleteAdministeringRole,
}

/// What a role has, and what happens to it.
#[derive(Clone, Copy, Default)]
struct RoleFacts {
    /// Before or after the changes.
    denies: bool,
    administered: bool,
    will_administer: bool,
    gains_allows: bool,
    loses_allows: bool,
    loses_members: bool,
}

pub(super) fn sort(changes: &mut [Change], cluster: &Spec) {
    let roles = facts(changes, cluster);
    let of = |name: Option<&str>| name.and_then(|it| roles.get(it)).copied().unwrap_or_default();
    let mut stored = cluster.acls.iter().flat_map(|acls| acls.keys());
    let may_be_open = !stored.any(|acl| acl.pattern.resource_type == ResourceType::Cluster);
    changes.sort_by_cached_key(|change| match &change.action {
        Action::AddAcl(acl) => stage_of_addition(acl, of(role_of(acl))),
        Action::RemoveAcl(acl) if is_denial(acl) => Stage::RemoveDenial,
        Action::RemoveAcl(acl) if administers(acl) => Stage::RemoveAdministration,
        Action::RemoveAcl(_) => Stage::RemoveAllow,
        Action::ChangeRole { name, change } => stage_of_role(change, of(Some(name)), may_be_open),
        _ => Stage::Others,
    });
}

/// The changes for which no order is safe: a role's denial of Alter on the cluster would reach
/// members that it reaches neither before nor afterwards, and we may be one of them.
pub(super) fn mistakes(changes: &[Change]) -> Vec<Mistake> {
    let mistakes = changes.iter().filter_map(|change| {
        let (acl, is_added) = match &change.action {
            Action::AddAcl(acl) => (acl, true),
            Action::RemoveAcl(acl) => (acl, false),
            _ => return None,
        };
        let role = role_of(acl).filter(|_| is_denial(acl) && is_about_administration(acl))?;
        let conflicting = changes.iter().find(|other| match &other.action {
            Action::ChangeRole { name, change: RoleChange::Remove(_) } => is_added && name == role,
            Action::ChangeRole { name, change: RoleChange::Add(_) } => !is_added && name == role,
            _ => false,
        })?;
        let first = if is_added { "remove the members" } else { "remove the ACL" };
        let cause = format!(
            "the members of {role} change together with this, which could shut you out; {first} \
             in a run of its own first: {acl}"
        );
        Some(Mistake::new(conflicting.line, cause))
    });
    mistakes.collect()
}

fn facts(changes: &[Change], cluster: &Spec) -> BTreeMap<String, RoleFacts> {
    let mut roles: BTreeMap<String, RoleFacts> = BTreeMap::new();
    let (mut added, mut removed) = (BTreeSet::new(), BTreeSet::new());
    for change in changes {
        match &change.action {
            Action::AddAcl(acl) => _ = added.insert(acl),
            Action::RemoveAcl(acl) => _ = removed.insert(acl),
            Action::ChangeRole { name, change: RoleChange::Remove(_) } => {
                roles.entry(name.clone()).or_default().loses_members = true;
            }
            _ => {}
        }
    }
    let stored = cluster.acls.iter().flat_map(|acls| acls.keys());
    for acl in stored.chain(added.iter().copied()) {
        let Some(name) = role_of(acl) else { continue };
        let role = roles.entry(name.to_owned()).or_default();
        let (is_new, is_removed) = (added.contains(acl), removed.contains(acl));
        role.denies |= is_denial(acl);
        role.administered |= administers(acl) && !is_new;
        role.will_administer |= administers(acl) && !is_removed;
        role.gains_allows |= !is_denial(acl) && is_new;
        role.loses_allows |= !is_denial(acl) && is_removed;
    }
    roles
}

fn stage_of_addition(acl: &AclBinding, role: RoleFacts) -> Stage {
    if is_denial(acl) || administers(acl) {
        Stage::AddDenial
    } else if role.loses_members && !role.administered {
        Stage::AddAllowOfShrunkRole
    } else {
        Stage::AddAllow
    }
}

fn stage_of_role(change: &RoleChange, role: RoleFacts, may_be_open: bool) -> Stage {
    match change {
        RoleChange::Create { .. } => Stage::Others,
        RoleChange::Add(_) | RoleChange::Replace(_) => match role {
            RoleFacts { will_administer: true, .. } if may_be_open => Stage::JoinAdministeringRole,
            RoleFacts { administered: true, will_administer: false, .. } => Stage::JoinDemotedRole,
            RoleFacts { denies: true, .. } => Stage::JoinDenyingRole,
            RoleFacts { loses_allows: true, .. } => Stage::JoinRoleWithFewerAllows,
            _ => Stage::JoinRole,
        },
        RoleChange::Remove(_) if role.administered => Stage::LeaveAdministeringRole,
        RoleChange::Remove(_) if role.will_administer => Stage::LeavePromotedRole,
        RoleChange::Remove(_) if role.denies && !role.gains_allows => Stage::LeaveDenyingRole,
        RoleChange::Remove(_) => Stage::LeaveRole,
        RoleChange::Delete if role.administered => Stage::DeleteAdministeringRole,
        RoleChange::Delete => Stage::DeleteRole,
    }
}

fn role_of(acl: &AclBinding) -> Option<&str> {
    acl.entry.principal.strip_prefix("Role:")
}

fn is_denial(acl: &AclBinding) -> bool {
    acl.entry.permission == Permission::Deny
}

fn administers(acl: &AclBinding) -> bool {
    !is_denial(acl) && is_about_administration(acl)
}

fn is_about_administration(acl: &AclBinding) -> bool {
    acl.pattern.resource_type == ResourceType::Cluster
        && matches!(acl.entry.operation, AclOperation::Alter | AclOperation::All)
}
