//! The differences in roles, and the mistakes between roles and ACLs. Pure.

use std::collections::BTreeSet;

use ottla_common::acl::{AclBinding, Role};
use ottla_common::principal::Principal;
use ottla_common::role_requests::RoleChange;

use super::{Action, Change, Changes, Setting};
use crate::spec::{Line, Located, Mistake, Spec};

impl Changes {
    pub(super) fn add_to_roles(&mut self, file: &Spec, cluster: &Spec) {
        for (name, Located { value: wanted, line }) in file.roles.iter().flatten() {
            if cluster.acls.is_none() {
                let cause = "roles need authorizer.class.name in the brokers";
                return self.mistakes.push(Mistake::new(*line, cause));
            }
            let has = cluster.role(name);
            if let Some(user) =
                has.and_then(|has| has.deleted_users.intersection(&wanted.users).next())
            {
                let cause = format!(
                    "the user {user:?} was deleted while it was a member of {name}; take it out \
                     of the file, or give the role to the new user of that name with \
                     \"ottla roles add\""
                );
                self.mistakes.push(Mistake::new(*line, cause));
            }
            let members = missing(wanted, has.unwrap_or(&Role::default()));
            let change = match has {
                None => {
                    let with_acls = self.names_stored_acls(name, *line, file, cluster);
                    // The cluster's check would only report the same mistake again.
                    if !with_acls {
                        continue;
                    }
                    RoleChange::Create { members, with_acls }
                }
                Some(has) if has.is_unreadable => RoleChange::Replace(members),
                Some(_) if members.is_empty() => continue,
                Some(_) => RoleChange::Add(members),
            };
            self.push_role(name, change, *line);
        }
    }

    /// Whether the file has all stored ACLs that a new role would put into effect.
    fn names_stored_acls(&mut self, name: &str, line: Line, file: &Spec, cluster: &Spec) -> bool {
        let principal = Principal::role(name).to_string();
        let is_wanted = |acl| file.acls.as_ref().is_some_and(|acls| acls.contains_key(acl));
        let mut stored = cluster.acls.iter().flat_map(|acls| acls.keys());
        let Some(acl) = stored.find(|acl| acl.entry.principal == principal && !is_wanted(*acl))
        else {
            return true;
        };
        let cause = format!(
            "the new role {name} would put a stored ACL into effect; add it to the file, or remove \
             it with \"ottla acls remove\": {acl}"
        );
        self.mistakes.push(Mistake::new(line, cause));
        false
    }

    /// Follows the changes of ACLs.
    pub(super) fn remove_from_roles(&mut self, file: &Spec, cluster: &Spec) {
        let Some(wanted) = &file.roles else { return };
        for (name, Located { value: has, .. }) in cluster.roles.iter().flatten() {
            match wanted.get(name) {
                Some(Located { value: wanted, line }) => {
                    let members = missing(has, wanted);
                    if !members.is_empty() && self.may_remove() {
                        self.push_role(name, RoleChange::Remove(members), *line);
                    }
                }
                // An export cannot contain it, so its absence does not ask for a removal.
                None if has.is_unreadable => {}
                None if !self.may_remove() => {}
                None => match self.remaining_acl(name, file, cluster) {
                    Some(mistake) => self.mistakes.push(mistake),
                    None => self.push_role(name, RoleChange::Delete, 0),
                },
            }
        }
    }

    /// The mistake of deleting a role that an ACL still names after all changes.
    fn remaining_acl(&self, name: &str, file: &Spec, cluster: &Spec) -> Option<Mistake> {
        let principal = Principal::role(name).to_string();
        let is_removed = |acl: &AclBinding| {
            self.list.iter().any(|it| matches!(&it.action, Action::RemoveAcl(gone) if gone == acl))
        };
        let mut acls = file.acls.iter().chain(&cluster.acls).flatten();
        let (acl, line) =
            acls.find(|(acl, _)| acl.entry.principal == principal && !is_removed(acl))?;
        Some(Mistake::new(
            *line,
            format!("the file lacks the role {name}, which this needs: {acl}"),
        ))
    }

    fn push_role(&mut self, name: &str, change: RoleChange, line: Line) {
        let setting = |old, new| Setting { key: "member".to_owned(), old, new, line };
        let settings = match &change {
            RoleChange::Create { members, .. }
            | RoleChange::Add(members)
            | RoleChange::Replace(members) => {
                members.iter().map(|member| setting(None, Some(member.clone()))).collect()
            }
            RoleChange::Remove(members) => {
                members.iter().map(|member| setting(Some(member.clone()), None)).collect()
            }
            RoleChange::Delete => Vec::new(),
        };
        let action = Action::ChangeRole { name: name.to_owned(), change };
        self.list.push(Change { action, settings, line });
    }
}

/// The members of `role` that `other` lacks.
fn missing(role: &Role, other: &Role) -> Vec<String> {
    let others: BTreeSet<Principal> = other.members().collect();
    role.members().filter(|member| !others.contains(member)).map(|it| it.to_string()).collect()
}
