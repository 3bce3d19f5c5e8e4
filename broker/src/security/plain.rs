//! The PLAIN mechanism (RFC 4616): one message, `authzid NUL user NUL password`. The users are
//! those of the listener's JAAS text. Pure.

use std::collections::BTreeMap;

use ottla_common::config::Secret;
use ottla_common::mac::secrets_equal;
use ottla_common::principal::Principal;

use super::mechanism::{Login, LoginFailure, LoginSource};

pub(crate) fn verify(
    users: &BTreeMap<String, Secret>,
    message: &[u8],
) -> Result<Login, LoginFailure> {
    let parts: Vec<&str> = str::from_utf8(message).unwrap_or_default().splitn(4, '\0').collect();
    let [authzid, user, password] = parts[..] else {
        return Err(LoginFailure::open("a PLAIN message has three parts, separated by NUL"));
    };
    if user.is_empty() || password.is_empty() {
        return Err(LoginFailure::open("the user name or the password is empty"));
    }
    if !authzid.is_empty() && authzid != user {
        return Err(LoginFailure::other_authzid());
    }
    let expected = users.get(user);
    // Compares for unknown users too, so that the time does not tell them apart.
    let is_equal =
        secrets_equal(password.as_bytes(), expected.map_or("", Secret::expose).as_bytes());
    match expected {
        Some(_) if is_equal => Ok(Login {
            principal: Principal::user(user),
            source: LoginSource::Fixed,
            expires_at_ms: None,
            groups: Default::default(),
        }),
        Some(_) => Err(LoginFailure::credentials(user, "wrong password")),
        None => Err(LoginFailure::credentials(user, "not in the listener's sasl.jaas.config")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn login(message: &str) -> Result<String, LoginFailure> {
        let users = BTreeMap::from([("alice".to_owned(), Secret::new("hush".to_owned()))]);
        verify(&users, message.as_bytes()).map(|login| login.principal.to_string())
    }

    #[test]
    fn only_the_right_password_in_three_parts_logs_in() {
        assert_eq!(login("\0alice\0hush").unwrap(), "User:alice");
        for wrong in ["", "alice\0hush", "\0alice\0hush\0", "\0alice\0hus", "\0bob\0", "\0\0hush"] {
            assert!(login(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn cve_2017_12610_authzid_must_equal_the_user() {
        assert_eq!(login("alice\0alice\0hush").unwrap(), "User:alice");
        assert_eq!(login("admin\0alice\0hush"), Err(LoginFailure::other_authzid()));
    }

    #[test]
    fn cve_2026_33558_a_failure_shows_no_password_and_not_who_exists() {
        let (known, unknown) = (login("\0alice\0hush!"), login("\0bob\n\0hush!"));
        let (known, unknown) = (known.unwrap_err(), unknown.unwrap_err());
        assert_eq!(known.told, unknown.told);
        assert!(!format!("{known:?}{unknown:?}").contains("hush"));
        assert!(unknown.logged.starts_with(r#"user "bob\n""#), "{}", unknown.logged);
    }
}
