//! The server's side of a login. Only its first step blocks: [`KerberosAcceptor::accept`] reads the
//! keytab again for each ticket, so new keys need no restart. A server never asks a KDC.

use std::fmt;
use std::sync::{Arc, OnceLock};

use ottla_gssapi::{Accepted, Context, Credential, ErrorKind, Name, Settings};

use super::calls::Calls;
use super::first_token::{authenticator_of, without_key_version};
use super::keytab_names::spelling_in;
use super::login_module::{ServiceKey, checked_keytab};
use super::replays::{SeenAuthenticators, Sighting};
use super::rules::{KerberosName, NameRules};
use super::{NO_SECURITY_LAYER, TICKET_SIZE_MAX};
use crate::clock::wall_time_ms;
use crate::text::printable;

/// Tickets that one acceptor verifies at the same time, so that logins cannot take all processors.
const CALLS_MAX: usize = 2;

/// The characters of the library's message that are kept. It may quote the client.
const DETAIL_CHARS_MAX: usize = 400;

/// How the principal of every anonymous ticket begins (RFC 8062).
const ANONYMOUS: &str = "WELLKNOWN/ANONYMOUS@";

/// Why a login failed. Neither text contains a key or a ticket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KerberosRefusal {
    /// For the client.
    pub cause: &'static str,
    /// For the operator: the cause, with names, files and advice.
    pub details: String,
}

impl KerberosRefusal {
    fn new(cause: &'static str, details: impl fmt::Display) -> Self {
        Self { cause, details: format!("{cause}: {details}") }
    }

    fn of_server(details: impl fmt::Display) -> Self {
        Self::new("the server cannot verify Kerberos tickets", details)
    }
}

pub struct KerberosAcceptor {
    key: ServiceKey,
    rules: NameRules,
    seen: Arc<SeenAuthenticators>,
    /// Read once.
    settings: OnceLock<Settings>,
    calls: Calls,
}

impl fmt::Debug for KerberosAcceptor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KerberosAcceptor").field("key", &self.key).finish_non_exhaustive()
    }
}

impl KerberosAcceptor {
    /// Loads nothing yet.
    pub fn new(key: ServiceKey, rules: NameRules, seen: Arc<SeenAuthenticators>) -> Arc<Self> {
        Arc::new(Self { key, rules, seen, settings: OnceLock::new(), calls: Calls::new(CALLS_MAX) })
    }

    /// Fails unless the library loads, the realm is known, and the keytab has the principal's key.
    pub async fn check(self: &Arc<Self>) -> Result<(), String> {
        let own = Arc::clone(self);
        let check = move || -> Result<(), String> {
            default_realm(own.settings()?, &own.key.principal)?;
            own.credential().map(drop)
        };
        self.calls.run(check).await?
    }

    /// Verifies a client's first token. Returns the rest of the exchange, and its first challenge.
    pub async fn accept(
        self: &Arc<Self>,
        token: &[u8],
    ) -> Result<(ServerHandshake, Vec<u8>), KerberosRefusal> {
        if token.len() > TICKET_SIZE_MAX {
            let details = format!("{} bytes, of at most {TICKET_SIZE_MAX}", token.len());
            return Err(KerberosRefusal::new("the Kerberos ticket is too large", details));
        }
        let Some(authenticator) = authenticator_of(token) else {
            let details = format!("{} bytes; the client needs the mechanism GSSAPI", token.len());
            return Err(KerberosRefusal::new("the message is not a Kerberos ticket", details));
        };
        let (own, token, authenticator) = (self.clone(), token.to_vec(), authenticator.to_vec());
        let verified = self.calls.run(move || own.verify(&token, &authenticator)).await;
        verified.map_err(KerberosRefusal::of_server)?
    }

    fn settings(&self) -> Result<&Settings, String> {
        if let Some(settings) = self.settings.get() {
            return Ok(settings);
        }
        let settings = Settings::read().map_err(|error| error.to_string())?;
        Ok(self.settings.get_or_init(|| settings))
    }

    fn credential(&self) -> Result<Credential, String> {
        let ServiceKey { principal, keytab } = &self.key;
        let checked = checked_keytab(keytab)?;
        // A service without a host stands for each of its hosts in the keytab.
        let name = match principal.strip_suffix("/*") {
            Some(service) => Name::service_anywhere(service),
            None => Name::principal(principal),
        };
        let acquire = |name: Name| Credential::of_server(&name, &checked);
        let respelled = || Name::principal(&self.spelling_in_keytab()?).and_then(acquire).ok();
        name.and_then(acquire).or_else(|error| respelled().ok_or(error)).map_err(|error| {
            // The library reads `krb5.conf` for each call, and it may have been damaged since.
            if let Err(cause) = Settings::read() {
                return cause.to_string();
            }
            format!(
                "the keytab {keytab} has no key for {principal} ({error}); \"klist -k \
                 {keytab}\" lists its principals"
            )
        })
    }

    fn spelling_in_keytab(&self) -> Option<String> {
        let ServiceKey { principal, keytab } = &self.key;
        let keytab = std::fs::read(keytab).ok()?;
        if principal.contains('@') {
            return spelling_in(&keytab, principal);
        }
        let realm = self.settings().ok()?.default_realm.as_ref()?;
        spelling_in(&keytab, &format!("{principal}@{realm}"))
    }

    fn verify(
        &self,
        token: &[u8],
        authenticator: &[u8],
    ) -> Result<(ServerHandshake, Vec<u8>), KerberosRefusal> {
        let settings = self.settings().map_err(KerberosRefusal::of_server)?;
        let credential = self.credential().map_err(KerberosRefusal::of_server)?;
        let Accepted { mut context, client, reply } =
            accept_ticket(&credential, token).map_err(|error| self.explain(&error))?;
        let refuse = |cause, details: &str| {
            Err(KerberosRefusal::new(cause, format_args!("{client:?}: {details}")))
        };
        let realm = default_realm(settings, &self.key.principal);
        let realm = realm.map_err(KerberosRefusal::of_server)?;
        let short_name = match KerberosName::parse(&client) {
            _ if client.starts_with(ANONYMOUS) => Err("the ticket is anonymous".to_owned()),
            Some(name) => self.rules.short_name(name, realm),
            None => Err("it has more than two parts, or special characters".to_owned()),
        };
        let short_name = match short_name {
            Ok(name) => name,
            Err(reason) => return refuse("the Kerberos principal has no user name", &reason),
        };
        // Only now, so that principals who cannot log in cannot take the room of those who can.
        // An authenticator from a clock that is ahead stays valid for twice the tolerance.
        let period_ms = i64::try_from(settings.clock_skew_max.as_millis() * 2).unwrap_or(i64::MAX);
        match self.seen.note(authenticator, wall_time_ms(), period_ms) {
            Sighting::First => {}
            Sighting::Replay => {
                return refuse("the Kerberos authentication is a replay", "it was accepted before");
            }
            Sighting::NoRoom => {
                let details = "there is no room to remember more, so replays could not be detected";
                return refuse("too many Kerberos authentications in the last minutes", details);
            }
        }
        let offer = context.wrap(&NO_SECURITY_LAYER).map_err(KerberosRefusal::of_server)?;
        let (challenge, offer) =
            if reply.is_empty() { (offer, None) } else { (reply, Some(offer)) };
        Ok((ServerHandshake { context, offer, principal: client, short_name }, challenge))
    }

    fn explain(&self, error: &ottla_gssapi::Error) -> KerberosRefusal {
        let detail: String = printable(&error.to_string()).chars().take(DETAIL_CHARS_MAX).collect();
        let ServiceKey { principal, keytab } = &self.key;
        match error.kind {
            ErrorKind::ClockSkew => KerberosRefusal::new(
                "the clocks of client, server and KDC differ too much for Kerberos",
                format_args!("{detail}; synchronize them (by default, 5 minutes are allowed)"),
            ),
            ErrorKind::Expired => KerberosRefusal::new(
                "the Kerberos ticket has expired",
                format_args!("{detail}; if it is new, this server's clock is ahead"),
            ),
            ErrorKind::WrongKey => KerberosRefusal::new(
                "the Kerberos ticket does not fit the server's keytab",
                format_args!(
                    "{detail}; clients must ask for {principal}, and {keytab} must have its \
                     current key (compare \"klist -k\" with \"kvno\")"
                ),
            ),
            _ => KerberosRefusal::new("the Kerberos ticket is not valid", detail),
        }
    }
}

/// Like Java, tries the newest key if that of the ticket's version does not fit. Keytabs for Active
/// Directory are often made from the password, with a guessed version.
fn accept_ticket(credential: &Credential, token: &[u8]) -> Result<Accepted, ottla_gssapi::Error> {
    let error = match Context::accept(credential, token) {
        Err(error) if error.kind == ErrorKind::WrongKey => error,
        decided => return decided,
    };
    let Some(token) = without_key_version(token) else { return Err(error) };
    // The first error names the ticket's version.
    Context::accept(credential, &token)
        .map_err(|second| if second.kind == ErrorKind::WrongKey { error } else { second })
}

/// The realm that the rule `DEFAULT` serves. Without one in `krb5.conf`, it is the server's own.
fn default_realm<'a>(settings: &'a Settings, principal: &'a str) -> Result<&'a str, String> {
    let own = principal.rsplit_once('@').map(|(_, realm)| realm);
    settings.default_realm.as_deref().or(own).ok_or_else(|| {
        format!(
            "{principal} has no realm, and krb5.conf ($KRB5_CONFIG, or /etc/krb5.conf) is missing, \
             is unreadable, or has no default_realm"
        )
    })
}

/// A login whose ticket is verified. It counts only after [`ServerStep::Done`].
#[derive(Debug)]
pub struct ServerHandshake {
    context: Context,
    /// The signed offer of security layers, until it is sent.
    offer: Option<Vec<u8>>,
    principal: String,
    short_name: String,
}

#[derive(Debug, PartialEq, Eq)]
pub enum ServerStep {
    Challenge(Vec<u8>),
    Done,
}

impl ServerHandshake {
    /// The client's principal in the ticket.
    pub fn principal(&self) -> &str {
        &self.principal
    }

    /// What the rules make of the principal.
    pub fn short_name(&self) -> &str {
        &self.short_name
    }

    /// Takes the client's next message. Does not block.
    pub fn step(&mut self, message: &[u8]) -> Result<ServerStep, KerberosRefusal> {
        let checked = match self.offer.take() {
            Some(offer) if message.is_empty() => Ok(ServerStep::Challenge(offer)),
            Some(_) => Err("the answer to the server's proof is not empty".to_owned()),
            None => self.check_choice(message).map(|()| ServerStep::Done),
        };
        checked.map_err(|reason| {
            let details = format!("{:?}: {reason}", self.principal);
            KerberosRefusal::new("the client's last GSSAPI message is not acceptable", details)
        })
    }

    fn check_choice(&mut self, message: &[u8]) -> Result<(), String> {
        let choice = self.context.unwrap(message).map_err(|error| error.to_string())?;
        // The three bytes are a buffer size, which means nothing without a layer. The authorization
        // ID after them is not read, as in Kafka and ZooKeeper: the user comes from the ticket, and
        // Windows writes any of the account's names there, in its own code page.
        let [1, _, _, _, ..] = choice.as_slice() else {
            return Err("it asks for a security layer; use TLS instead".to_owned());
        };
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_realm_is_that_of_the_file_or_else_the_servers() {
        let mut settings = Settings { default_realm: None, clock_skew_max: Default::default() };
        assert_eq!(default_realm(&settings, "kafka/h@OWN"), Ok("OWN"));
        assert!(default_realm(&settings, "kafka/*").unwrap_err().contains("default_realm"));
        settings.default_realm = Some("FILE".to_owned());
        assert_eq!(default_realm(&settings, "kafka/h@OWN"), Ok("FILE"));
        assert_eq!(default_realm(&settings, "kafka/*"), Ok("FILE"));
    }

    #[tokio::test]
    async fn other_bytes_never_reach_the_library() {
        let key = ServiceKey { principal: "kafka/h@R".into(), keytab: "missing".into() };
        let rules = NameRules::of_kafka("DEFAULT").unwrap();
        let acceptor = KerberosAcceptor::new(key, rules, Arc::default());
        let refusal = acceptor.accept(b"\0alice\0hush").await.unwrap_err();
        assert_eq!(refusal.cause, "the message is not a Kerberos ticket");
        assert!(!refusal.details.contains("hush") && acceptor.settings.get().is_none());
    }
}
