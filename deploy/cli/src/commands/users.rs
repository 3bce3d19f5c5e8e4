//! `ottla users`: lists, sets and deletes the users that log in with SCRAM.

use anyhow::Context as _;
use clap::{Args, Subcommand};
use ottla_common::principal::Principal;
use ottla_common::scram::{ITERATIONS_DEFAULT, ScramMechanism};
use ottla_operations::users::{parse_iterations, set_password};
use serde_json::json;

use crate::context::Context;
use crate::secrets;

#[derive(Debug, Subcommand)]
pub(crate) enum UsersCommand {
    /// List users and their mechanisms.
    List,
    /// Create a user, or change a password. Asks for the password unless a flag supplies it.
    Set(SetArguments),
    /// Delete a user with its connections and delegation tokens. It loses the permissions of its
    /// roles; its ACLs and quotas stay.
    Delete {
        /// The user's name.
        #[arg(value_parser = user_name)]
        name: String,
    },
}

#[derive(Args, Debug)]
pub(crate) struct SetArguments {
    /// The user's name.
    #[arg(value_parser = user_name)]
    name: String,
    /// Generate a password and print it.
    #[arg(long, conflicts_with = "password_stdin")]
    generate: bool,
    /// Read the password from the first line of standard input.
    #[arg(long)]
    password_stdin: bool,
    /// The iterations of the password's hash, from 4096 to 16384.
    #[arg(long, default_value_t = ITERATIONS_DEFAULT, value_parser = parse_iterations)]
    iterations: u32,
}

/// Takes `User:alice` too, which would otherwise become the principal `User:User:alice`.
pub(super) fn user_name(text: &str) -> Result<String, String> {
    Principal::parse_user(text).map(|principal| principal.name)
}

/// Runs `ottla users`.
pub(crate) async fn run(context: &Context, command: UsersCommand) -> anyhow::Result<()> {
    let output = context.output;
    match command {
        UsersCommand::List => {
            let users = context.admin().await?.describe_users(None).await?;
            let rows = users.into_iter().map(|(name, credentials)| {
                let mechanisms = credentials.keys().map(|mechanism| mechanism.name());
                [name.into(), mechanisms.collect(), credentials.into_values().collect()]
            });
            output.rows(["user", "mechanisms", "iterations"], rows)
        }
        UsersCommand::Set(arguments) => set(context, &arguments).await,
        UsersCommand::Delete { name } => {
            let admin = context.admin().await?;
            let Some(credentials) = admin.describe_users(Some(&name)).await?.remove(&name) else {
                anyhow::bail!("user {name:?} does not exist (\"ottla users list\" shows who does)");
            };
            for mechanism in credentials.into_keys() {
                admin.delete_credential(&name, mechanism).await?;
            }
            // The user is gone even if the roles cannot be listed, as without an authorizer.
            let roles = admin.list_roles().await.unwrap_or_default().roles;
            for (role, _) in roles.iter().filter(|(_, role)| role.deleted_users.contains(&name)) {
                eprintln!(
                    "Note: a new user of this name has only the denials of the role {role:?}, \
                     until \"ottla roles add\" or \"ottla roles remove\" names it"
                );
            }
            output
                .done(json!({ "user": name }), format_args!("Deleted user {}", name.escape_debug()))
        }
    }
}

/// Sets all mechanisms, so that an old password does not stay valid with one of them.
async fn set(context: &Context, arguments: &SetArguments) -> anyhow::Result<()> {
    let SetArguments { name, generate, password_stdin, iterations } = arguments;
    let admin = context.admin().await?;
    let password = match (generate, password_stdin) {
        (true, _) => secrets::generate()?,
        (_, true) => secrets::from_stdin()?,
        _ => secrets::ask_twice(&format!("Password for {}", name.escape_debug()))?,
    };
    for mechanism in ScramMechanism::ALL {
        set_password(&admin, name, mechanism, &password, *iterations).await.with_context(|| {
            format!("cannot set the password for {mechanism}; an old one may still be valid")
        })?;
    }
    let (output, shown) = (context.output, name.escape_debug());
    match (generate, output.json) {
        (true, true) => output.value(&json!({ "user": name, "password": password.expose() })),
        (true, false) => output.line(format_args!("Password of {shown}: {}", password.expose())),
        (false, _) => {
            output.done(json!({ "user": name }), format_args!("Set the password of {shown}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_is_named_with_or_without_its_type() {
        for text in ["alice", "User:alice"] {
            assert_eq!(user_name(text).unwrap(), "alice");
        }
        assert_eq!(user_name("team:bob").unwrap(), "team:bob");
        assert!(user_name("User:").is_err() && parse_iterations("100").is_err());
    }
}
