//! `ottla roles`: lists, creates and deletes roles, and changes their members.

use clap::{Args, Subcommand};
use ottla_client::admin::Admin;
use ottla_common::acl::AclFilter;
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
    let count = |members: &[Principal]| count_of(members.len(), "member");
    let (name, change, done) = match &command {
        RolesCommand::List => return list(context, &admin).await,
        RolesCommand::Create { name, members, with_acls } => {
            let change = RoleChange::Create { members: texts(members), with_acls: *with_acls };
            (name, change, format!("Created role {name} ({})", count(members)))
        }
        RolesCommand::Add(MemberArguments { name, members }) => {
            let done = format!("Added {} to role {name}", count(members));
            (name, RoleChange::Add(texts(members)), done)
        }
        RolesCommand::Remove(MemberArguments { name, members }) => {
            let done = format!("Removed {} from role {name}", count(members));
            (name, RoleChange::Remove(texts(members)), done)
        }
        RolesCommand::Set(MemberArguments { name, members }) => {
            let done = format!("Role {name} has {}", count(members));
            (name, RoleChange::Replace(texts(members)), done)
        }
        RolesCommand::Delete { name } => (name, RoleChange::Delete, format!("Deleted role {name}")),
    };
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
    context.output.done(done)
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
