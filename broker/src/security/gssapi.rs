//! The mechanism GSSAPI: makes a broker's user of a login that `ottla_common::kerberos` verifies.

use ottla_common::audit::shortened;
use ottla_common::kerberos::{KerberosRefusal, ServerHandshake};
use ottla_common::principal::Principal;
use ottla_common::scram::ScramMechanism;
use ottla_metadata::config::{KerberosConfig, MechanismKind, SaslConfig};
use ottla_metadata::image::MetadataImage;

use super::mechanism::{Login, LoginFailure, LoginSource, shown};

/// The verdict on a client's first message: the rest of the exchange and its first challenge.
pub(crate) type Ticket = Result<(ServerHandshake, Vec<u8>), KerberosRefusal>;

pub(super) fn failure(refusal: KerberosRefusal) -> LoginFailure {
    LoginFailure { logged: refusal.details, ..LoginFailure::open(refusal.cause) }
}

/// The users of PLAIN, on any listener.
pub(super) fn plain_users(config: &SaslConfig) -> Vec<String> {
    let mut names = Vec::new();
    for mechanism in config.listeners.values().flat_map(|listener| &listener.mechanisms) {
        if let MechanismKind::Plain(users) = &mechanism.kind {
            names.extend(users.keys().cloned());
        }
    }
    names
}

/// The login of a finished exchange. It outlives the ticket, as in Kafka.
pub(super) fn login(
    handshake: &ServerHandshake,
    config: &KerberosConfig,
    plain_users: &[String],
    image: &MetadataImage,
) -> Result<Login, LoginFailure> {
    let name = handshake.short_name();
    let has_scram = [ScramMechanism::Sha256, ScramMechanism::Sha512]
        .into_iter()
        .any(|mechanism| image.scram_credential_id(name, mechanism).is_some());
    let has_password = has_scram || plain_users.iter().any(|user| user == name);
    if let Some(reason) = conflict(name, has_password, &config.shared_users) {
        let principal = shown(handshake.principal());
        return Err(LoginFailure {
            logged: format!("the principal {principal} maps to {}, {reason}", shown(name)),
            user: Some(shortened(name).to_owned()),
            ..LoginFailure::open("the Kerberos principal maps to a user name that is taken")
        });
    }
    Ok(Login {
        principal: Principal::user(name),
        source: LoginSource::Fixed,
        groups: Default::default(),
        expires_at_ms: None,
    })
}

/// Why no ticket gives this user. Other people name a realm's principals than the cluster's users,
/// so the realm's `admin` need not be the cluster's.
fn conflict(name: &str, has_password: bool, shared_users: &[String]) -> Option<&'static str> {
    if Principal::user(name).is_anonymous() {
        return Some("the user of unauthenticated clients");
    }
    let is_shared = shared_users.iter().any(|user| user == name || user == "*");
    (has_password && !is_shared).then_some(
        "a user of SCRAM or PLAIN; if both are the same person or service, add the name to \
         sasl.kerberos.shared.users",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ticket_gives_the_name_of_another_login_only_if_that_is_configured() {
        let (listed, all) = (["app".to_owned()], ["*".to_owned()]);
        assert!(conflict("admin", false, &[]).is_none());
        assert!(conflict("admin", true, &listed).is_some());
        assert!(conflict("app", true, &listed).is_none() && conflict("app", true, &all).is_none());
        assert!(conflict("ANONYMOUS", false, &all).is_some());
    }
}
