//! The order of the changes of ACLs and roles. Pure.
//!
//! They take several requests. So that nobody holds a right in between that neither the old nor the
//! new state gives them, denials begin first and end last. The exception is the right to change
//! ACLs: it is taken away at the very end, since it may be the one with which we work.

use std::collections::BTreeSet;

use ottla_common::acl::{AclBinding, AclOperation, Permission, ResourceType};
use ottla_common::role_requests::RoleChange;

use super::{Action, Change};
use crate::spec::Spec;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    /// Topics, configs, quotas and new roles.
    Others,
    AddDenial,
    /// What a role loses, if new members would get its old Allows, or old members its new ones.
    ShrinkEarly,
    JoinDenyingRole,
    JoinRole,
    AddAllow,
    RemoveAllow,
    LeaveRole,
    LeaveDenyingRole,
    RemoveDenial,
    RemoveAdministration,
    LeaveAdministeringRole,
    DeleteRole,
}

/// Sets of roles, by name.
#[derive(Default)]
struct Roles {
    /// Before or after the changes.
    denying: BTreeSet<String>,
    /// Before the changes.
    administering: BTreeSet<String>,
    gaining_members: BTreeSet<String>,
    gaining_allows: BTreeSet<String>,
}

pub(super) fn sort(changes: &mut [Change], cluster: &Spec) {
    let mut roles = Roles::default();
    for acl in cluster.acls.iter().flat_map(|acls| acls.keys()) {
        roles.denying.extend(role_of(acl).filter(|_| is_denial(acl)));
        roles.administering.extend(role_of(acl).filter(|_| administers(acl)));
    }
    for change in changes.iter() {
        match &change.action {
            Action::AddAcl(acl) if is_denial(acl) => roles.denying.extend(role_of(acl)),
            Action::AddAcl(acl) => roles.gaining_allows.extend(role_of(acl)),
            Action::ChangeRole { name, change: RoleChange::Add(_) | RoleChange::Replace(_) } => {
                roles.gaining_members.insert(name.clone());
            }
            _ => {}
        }
    }
    changes.sort_by_cached_key(|change| roles.stage(&change.action));
}

impl Roles {
    fn stage(&self, action: &Action) -> Stage {
        let gains_members = |acl| role_of(acl).is_some_and(|it| self.gaining_members.contains(&it));
        match action {
            Action::AddAcl(acl) if is_denial(acl) => Stage::AddDenial,
            Action::AddAcl(_) => Stage::AddAllow,
            Action::RemoveAcl(acl) if is_denial(acl) => Stage::RemoveDenial,
            Action::RemoveAcl(acl) if administers(acl) => Stage::RemoveAdministration,
            Action::RemoveAcl(acl) if gains_members(acl) => Stage::ShrinkEarly,
            Action::RemoveAcl(_) => Stage::RemoveAllow,
            Action::ChangeRole { name, change } => self.stage_of_role(name, change),
            _ => Stage::Others,
        }
    }

    fn stage_of_role(&self, name: &str, change: &RoleChange) -> Stage {
        let is_denying = self.denying.contains(name);
        match change {
            RoleChange::Create { .. } => Stage::Others,
            RoleChange::Add(_) | RoleChange::Replace(_) if is_denying => Stage::JoinDenyingRole,
            RoleChange::Add(_) | RoleChange::Replace(_) => Stage::JoinRole,
            RoleChange::Delete => Stage::DeleteRole,
            _ if self.administering.contains(name) => Stage::LeaveAdministeringRole,
            _ if self.gaining_allows.contains(name) => Stage::ShrinkEarly,
            _ if is_denying => Stage::LeaveDenyingRole,
            _ => Stage::LeaveRole,
        }
    }
}

fn role_of(acl: &AclBinding) -> Option<String> {
    acl.entry.principal.strip_prefix("Role:").map(str::to_owned)
}

fn is_denial(acl: &AclBinding) -> bool {
    acl.entry.permission == Permission::Deny
}

fn administers(acl: &AclBinding) -> bool {
    !is_denial(acl)
        && acl.pattern.resource_type == ResourceType::Cluster
        && matches!(acl.entry.operation, AclOperation::Alter | AclOperation::All)
}
