//! Writes roles to the tree. A role is one node, which is changed by compare-and-set.
//!
//! Creating or deleting a role would switch the ACLs that name it on or off. The former needs the
//! sender's consent, and the latter is refused.

use std::collections::BTreeSet;

use ottla_common::acl::{AclBinding, AclFilter, Role};
use ottla_common::cluster_tree::StoredRole;
use ottla_common::principal::Principal;
use ottla_common::quantities::count_of;
use ottla_common::role_requests::RoleChange;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::limits::{ACL_FIELD_SIZE_MAX, ROLE_SIZE_MAX, ROLES_MAX};
use ottla_protocol::error_code::ErrorCode;
use tracing::info;

use super::credentials::Edit;
use super::{AdminError, ClusterAdmin};

impl ClusterAdmin {
    /// Changes a role, and waits until the image shows that.
    pub async fn change_role(
        &self,
        name: &str,
        change: &RoleChange,
        validate_only: bool,
    ) -> Result<(), AdminError> {
        if let Some(flaw) = Principal::role(name).acl_flaw() {
            return Err(invalid(&flaw));
        }
        let edit = |data: Option<&[u8]>, may_be_done: bool| -> Result<Edit, AdminError> {
            let stored = data.map(|data| StoredRole::decode(data).unwrap_or(Role::unreadable()));
            let changed = changed(name, stored, change, may_be_done)?;
            check_cluster(&self.image.load(), name, change)?;
            let Some(role) = changed else {
                return Ok(if validate_only { Edit::Keep } else { Edit::Delete });
            };
            let value = StoredRole::encode(&role);
            if value.len() > ROLE_SIZE_MAX.max(data.map_or(0, <[u8]>::len)) {
                let text = format!("A role may take at most {ROLE_SIZE_MAX} bytes. Use groups.");
                return Err(AdminError::new(ErrorCode::PolicyViolation, text));
            }
            Ok(if validate_only { Edit::Keep } else { Edit::Put(value) })
        };
        if !validate_only && matches!(change, RoleChange::Create { .. }) {
            self.client.ensure(StoredRole::PARENT).await?;
        }
        self.edit(&StoredRole::path(name), &edit).await?;
        if !validate_only {
            info!(role = name, "changed a role");
        }
        Ok(())
    }

    /// Takes the rights of its roles from a user that is deleted. See [`Role::deleted_users`].
    pub(super) async fn retire_from_roles(&self, user: &str) -> Result<(), AdminError> {
        let edit = |data: Option<&[u8]>, _: bool| -> Result<Edit, AdminError> {
            let Some(Ok(mut role)) = data.map(StoredRole::decode) else { return Ok(Edit::Keep) };
            role.deleted_users.extend(role.users.take(user));
            Ok(Edit::Put(StoredRole::encode(&role)))
        };
        let image = self.image.load();
        let roles = image.acls.roles().filter(|(_, role)| role.users.contains(user));
        let names: Vec<String> = roles.map(|(name, _)| name.clone()).collect();
        for name in names {
            self.edit(&StoredRole::path(&name), &edit).await?;
            info!(?user, role = name, "revoked a role's permissions from a deleted user");
        }
        Ok(())
    }
}

/// The role after the change; `None` if it is deleted. `may_be_done` if `stored` may show the
/// change already.
fn changed(
    name: &str,
    stored: Option<Role>,
    change: &RoleChange,
    may_be_done: bool,
) -> Result<Option<Role>, AdminError> {
    let role = match (change, stored) {
        (RoleChange::Create { members, .. }, stored) => {
            let role = with_members(Role::default(), members)?;
            if stored.is_some_and(|stored| !may_be_done || stored != role) {
                let text = format!("The role {name} exists already.");
                return Err(AdminError::new(ErrorCode::DuplicateResource, text));
            }
            role
        }
        (RoleChange::Delete, stored) if stored.is_some() || may_be_done => return Ok(None),
        (RoleChange::Delete, _) | (_, None) => {
            let text = format!("The role {name} does not exist.");
            return Err(AdminError::new(ErrorCode::ResourceNotFound, text));
        }
        (RoleChange::Replace(members), Some(old)) => {
            with_members(Role { deleted_users: old.deleted_users, ..Role::default() }, members)?
        }
        (_, Some(role)) if role.is_unreadable => {
            let advice = "name them all with \"ottla roles set\"";
            return Err(invalid(&format!("the members of {name} cannot be read; {advice}")));
        }
        (RoleChange::Add(members), Some(role)) => with_members(role, members)?,
        (RoleChange::Remove(members), Some(mut role)) => {
            for text in BTreeSet::from_iter(members) {
                let was_member = text.parse().is_ok_and(|member| role.remove(&member));
                if !was_member && !may_be_done {
                    let text = format!("{text:?} is not a member of {name}.");
                    return Err(AdminError::new(ErrorCode::ResourceNotFound, text));
                }
            }
            role
        }
    };
    Ok(Some(role))
}

fn with_members(mut role: Role, members: &[String]) -> Result<Role, AdminError> {
    for text in members {
        if text.len() > ACL_FIELD_SIZE_MAX {
            return Err(invalid(&format!("a member may have at most {ACL_FIELD_SIZE_MAX} bytes")));
        }
        let member = text.parse::<Principal>().map_err(|error| invalid(&error.to_string()))?;
        if let Some(flaw) = member.member_flaw() {
            return Err(invalid(&flaw));
        }
        role.add(member);
    }
    Ok(role)
}

/// Checks a change against the brokers, the ACLs and the other roles.
fn check_cluster(image: &MetadataImage, name: &str, change: &RoleChange) -> Result<(), AdminError> {
    let refuse = |text: String| Err(AdminError::new(ErrorCode::PolicyViolation, text));
    let is_removal = matches!(change, RoleChange::Remove(_) | RoleChange::Delete);
    if let Some(cause) = image.membership_support.older_broker().filter(|_| !is_removal) {
        let text = format!("Roles cannot be used yet: {cause}.");
        return Err(AdminError::new(ErrorCode::UnsupportedVersion, text));
    }
    let is_new = matches!(change, RoleChange::Create { .. });
    if is_new && image.role_node_versions.len() >= ROLES_MAX {
        return refuse(format!("A cluster may have at most {ROLES_MAX} roles."));
    }
    let advice = match change {
        RoleChange::Create { with_acls: false, .. } => "Add --with-acls to put them into effect",
        RoleChange::Delete => "Remove them first",
        _ => return Ok(()),
    };
    let filter = AclFilter { principal: Some(format!("Role:{name}")), ..AclFilter::default() };
    let mut acls = image.acls.matching(&filter);
    let Some((pattern, entry)) = acls.next() else { return Ok(()) };
    let first = AclBinding { pattern: pattern.clone(), entry: entry.clone() };
    refuse(format!(
        "Role:{name} is named in {}, such as: {first}. \"ottla acls list Role:{name}\" shows all. \
         {advice}.",
        count_of(acls.count() + 1, "stored ACL")
    ))
}

fn invalid(cause: &str) -> AdminError {
    AdminError::new(ErrorCode::InvalidRequest, format!("Invalid change of a role: {cause}."))
}
