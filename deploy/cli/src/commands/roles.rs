//! `ottla roles`: lists, creates and deletes roles, and changes their members.

use std::collections::BTreeSet;

use clap::{Args, Subcommand};
use ottla_client::admin::Admin;
use ottla_common::acl::{AclFilter, Role};
use ottla_common::principal::Principal;
use ottla_common::quantities::count_of;
use ottla_common::role_requests::RoleChange;
use ottla_operations::acls::{lookalike, obstacle, parse_member, parse_role};
use serde_json::{Value, json};

use super::acls::namesake_warning;
use crate::context::Context;

#[derive(Debug, Subcommand)]
pub(crate) enum RolesCommand {
    /// List roles and their members. "ottla acls list Role:NAME" shows a role's permissions.
    List,
    /// Create a role.
    Create {
        /// The role's name.
        #[arg(value_parser = parse_role)]
        name: String,
        /// Users and groups: alice, User:alice or Group:ops.
        #[arg(value_parser = parse_member)]
        members: Vec<Principal>,
        /// Put the stored ACLs that already name the role into effect.
        #[arg(long)]
        with_acls: bool,
    },
    /// Add members to a role.
    Add(MemberArguments),
    /// Remove members from a role. Its denials end for them too.
    Remove(MemberArguments),
    /// Replace all members of a role.
    Set(MemberArguments),
    /// Delete a role that no ACL names.
    Delete {
        /// The role's name.
        #[arg(value_parser = parse_role)]
        name: String,
    },
}

#[derive(Args, Debug)]
pub(crate) struct MemberArguments {
    /// The role's name.
    #[arg(value_parser = parse_role)]
    name: String,
    /// Users and groups: alice, User:alice or Group:ops.
    #[arg(value_parser = parse_member, required = true)]
    members: Vec<Principal>,
}

/// Runs `ottla roles`.
pub(crate) async fn run(context: &Context, command: RolesCommand) -> anyhow::Result<()> {
    let admin = context.admin().await?;
    let texts = |members: &[Principal]| members.iter().map(ToString::to_string).collect();
    let (name, change) = match &command {
        RolesCommand::List => return list(context, &admin).await,
        RolesCommand::Create { name, members, with_acls } => {
            (name, RoleChange::Create { members: texts(members), with_acls: *with_acls })
        }
        RolesCommand::Add(it) => (&it.name, RoleChange::Add(texts(&it.members))),
        RolesCommand::Remove(it) => (&it.name, RoleChange::Remove(texts(&it.members))),
        RolesCommand::Set(it) => (&it.name, RoleChange::Replace(texts(&it.members))),
        RolesCommand::Delete { name } => (name, RoleChange::Delete),
    };
    let before = admin.list_roles().await.ok().and_then(|mut listing| listing.roles.remove(name));
    let (is_changed, message) = outcome(name, &change, before.as_deref());
    for warning in change.new_members().iter().filter_map(|member| lookalike(member)) {
        eprintln!("Warning: {warning}");
    }
    if let Some(group) = change.new_members().iter().find(|member| member.starts_with("Group:"))
        && let Ok(Some(cause)) = obstacle(&admin, group).await
    {
        eprintln!("Warning: groups do not count as members yet: {cause}");
    }
    admin.change_role(name, change, false).await?;
    let of_namesake =
        AclFilter { principal: Some(format!("User:Role:{name}")), ..AclFilter::default() };
    if matches!(command, RolesCommand::Create { .. })
        && admin.describe_acls(&of_namesake).await.is_ok_and(|acls| !acls.is_empty())
    {
        eprintln!("Warning: {}", namesake_warning(name));
    }
    context.output.outcome(is_changed, json!({ "role": name }), message)
}

/// Whether a change that succeeds changes a role that was `before`, and the sentence for it.
fn outcome(name: &str, change: &RoleChange, before: Option<&Role>) -> (Option<bool>, String) {
    let count = |members: usize| count_of(members, "member");
    let distinct = |members: &[String]| BTreeSet::from_iter(members.iter().cloned());
    let had = before.map(|role| BTreeSet::from_iter(role.members().map(|it| it.to_string())));
    let unchanged = format!("Nothing was changed: role {name} has these members already");
    match change {
        RoleChange::Create { members, .. } => {
            (Some(true), format!("Created role {name} ({})", count(distinct(members).len())))
        }
        RoleChange::Add(members) => {
            match distinct(members).difference(&had.clone().unwrap_or_default()).count() {
                0 => (Some(false), unchanged),
                new => (had.map(|_| true), format!("Added {} to role {name}", count(new))),
            }
        }
        RoleChange::Remove(members) => {
            (Some(true), format!("Removed {} from role {name}", count(distinct(members).len())))
        }
        RoleChange::Replace(members) => {
            let is_plain =
                before.is_some_and(|it| it.deleted_users.is_empty() && !it.is_unreadable);
            if is_plain && had == Some(distinct(members)) {
                return (Some(false), unchanged);
            }
            (had.map(|_| true), format!("Role {name} has {}", count(distinct(members).len())))
        }
        RoleChange::Delete => (Some(true), format!("Deleted role {name}")),
    }
}

async fn list(context: &Context, admin: &Admin) -> anyhow::Result<()> {
    let listing = admin.list_roles().await?;
    if let Some(cause) = listing.support.older_broker() {
        eprintln!("Warning: {cause}");
    }
    let rows = listing.roles.iter().map(|(name, role)| {
        if role.is_unreadable {
            eprintln!(
                "Warning: the members of {name:?} cannot be read, so its denials apply to everyone \
                 and its permissions to nobody; name them with \"ottla roles set\""
            );
            return [json!(name), Value::Null, Value::Null, Value::Null];
        }
        [json!(name), json!(role.users), json!(role.groups), json!(role.deleted_users)]
    });
    context.output.rows(["role", "users", "groups", "deleted_users"], rows.collect::<Vec<_>>())
}
