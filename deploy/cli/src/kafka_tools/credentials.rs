//! `kafka-configs` for the SCRAM credentials of users.

use ottla_client::admin::{Admin, ConfigChange};
use ottla_common::config::Secret;
use ottla_common::scram::{ITERATIONS, ScramMechanism};
use ottla_operations::users;

use super::print;
use crate::output::{misuse, printable};

/// Whether a change is about a credential rather than a quota.
pub(crate) fn is_credential(change: &ConfigChange) -> bool {
    ScramMechanism::from_name(&change.name).is_some()
}

/// Applies changes of credentials, after all of them have been checked. A change without a
/// value deletes the credential.
pub(crate) async fn alter(
    admin: &Admin,
    user: &str,
    changes: &[ConfigChange],
) -> anyhow::Result<()> {
    let mut parsed = Vec::new();
    for change in changes {
        let Some(mechanism) = ScramMechanism::from_name(&change.name) else {
            return Err(misuse(
                "Cannot alter both quota and SCRAM credential configs simultaneously for 'users' \
                 using --bootstrap-server.",
            ));
        };
        parsed.push((mechanism, change.value.as_deref().map(parse).transpose()?));
    }
    for (mechanism, credential) in parsed {
        match credential {
            Some((password, iterations)) => {
                users::set_password(admin, user, mechanism, &password, iterations).await?;
            }
            None => admin.delete_credential(user, mechanism).await?,
        }
    }
    print(format_args!("Completed updating config for user {}.", printable(user)))
}

/// Parses `[iterations=N,]password=TEXT`. Errors do not repeat the text, which holds a password.
fn parse(text: &str) -> anyhow::Result<(Secret, u32)> {
    let split = text.strip_prefix("iterations=").and_then(|rest| rest.split_once(','));
    // The minimum applies if `iterations` is -1 or omitted.
    let (iterations, rest) = match split {
        Some(("-1", rest)) => (*ITERATIONS.start(), rest),
        Some((number, rest)) => (users::parse_iterations(number).map_err(misuse)?, rest),
        None => (*ITERATIONS.start(), text),
    };
    match rest.strip_prefix("password=") {
        Some(password) if !password.is_empty() => {
            Ok((Secret::new(password.to_owned()), iterations))
        }
        _ => Err(misuse("Invalid credential property: expected [iterations=N,password=TEXT]")),
    }
}

/// Prints the credentials of one user, or of all.
pub(crate) async fn describe(admin: &Admin, user: Option<&str>) -> anyhow::Result<()> {
    admin.describe_users(user).await?.iter().try_for_each(|(user, credentials)| {
        let credentials = credentials
            .iter()
            .map(|(mechanism, iterations)| format!("{}=iterations={iterations}", mechanism.name()));
        print(format_args!(
            "SCRAM credential configs for user-principal '{}' are {}",
            printable(user),
            credentials.collect::<Vec<_>>().join(", ")
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_may_contain_commas_and_is_never_repeated() {
        let secret = |text: &str| Secret::new(text.to_owned());
        assert_eq!(parse("iterations=8192,password=a,b=c").unwrap(), (secret("a,b=c"), 8192));
        assert_eq!(parse("password=p").unwrap(), (secret("p"), 4096));
        for wrong in ["pasword=hunter2", "iterations=1,password=hunter2", "password="] {
            assert!(!parse(wrong).unwrap_err().to_string().contains("hunter2"));
        }
    }
}
