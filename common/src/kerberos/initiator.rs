//! The client's side of a login. The library gets and renews the tickets; nothing runs `kinit`.

use std::sync::LazyLock;
use std::time::Duration;

use ottla_gssapi::{Context, Credential, ErrorKind, Initiation, Name, Settings};
use tokio::sync::OwnedMutexGuard;
use tokio::time::timeout;

use super::NO_SECURITY_LAYER;
use super::calls::Calls;
use super::keytab_cache::{KeytabCache, REFUSAL_PAUSE};
use super::login_module::{checked_keytab, is_on, keytab_of, keytab_path, option};
use crate::jaas::LoginModule;
use crate::text::printable;

/// The calls of all clients in a process. Each may wait for a silent KDC for half a minute.
static CALLS: LazyLock<Calls> = LazyLock::new(|| Calls::new(8));

/// Shorter than the timeouts for connecting, so that the error names the KDC. A ticket that comes
/// later is cached for the next attempt.
const TICKET_TIMEOUT: Duration = Duration::from_secs(4);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KerberosClient {
    /// The first part of the servers' principals.
    pub service: String,
    /// By default that of the cache, or the first in the keytab.
    pub principal: Option<String>,
    pub source: TicketSource,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TicketSource {
    /// The path of a keytab. Its tickets stay in this process's memory.
    Keytab(String),
    /// A cache that `kinit` has filled; `None` is the user's default.
    Cache(Option<String>),
}

impl TicketSource {
    pub fn keytab(path: &str) -> Self {
        Self::Keytab(keytab_path(path.trim()).to_owned())
    }
}

/// Why a client has no ticket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TicketError {
    pub reason: String,
    /// Whether no KDC has answered.
    pub is_transient: bool,
}

impl TicketError {
    fn lasting(reason: String) -> Self {
        Self { reason, is_transient: false }
    }

    fn transient(reason: String) -> Self {
        Self { reason, is_transient: true }
    }
}

impl KerberosClient {
    /// The client of a `Krb5LoginModule`. With both a keytab and a cache, it uses the keytab.
    pub fn of_module(module: &LoginModule, service: String) -> Result<Self, String> {
        let source = match keytab_of(module)? {
            Some(keytab) => TicketSource::Keytab(keytab),
            None if is_on(module, "useTicketCache") => {
                TicketSource::Cache(option(module, "ticketCache"))
            }
            None => {
                return Err("needs useKeyTab=true and keyTab, or useTicketCache=true".to_owned());
            }
        };
        Ok(Self { service, principal: option(module, "principal"), source })
    }

    /// Gets a ticket for the service on `host`. Returns the exchange, and its first message.
    pub async fn begin(&self, host: &str) -> Result<(ClientHandshake, Vec<u8>), TicketError> {
        let (own, host) = (self.clone(), host.to_owned());
        let getting = async {
            // Before the turn among the calls, so that a silent KDC holds up only its own clients.
            let cache = match &self.source {
                TicketSource::Keytab(path) => {
                    Some(KeytabCache::lock(path, self.principal.as_deref()).await)
                }
                TicketSource::Cache(_) => None,
            };
            CALLS.run(move || own.get_ticket(&host, cache)).await
        };
        let begun = timeout(TICKET_TIMEOUT, getting).await;
        let silence = "no Kerberos ticket came in time; check the KDCs in krb5.conf, and DNS";
        begun.unwrap_or_else(|_| Err(silence.to_owned())).map_err(TicketError::transient)?
    }

    fn get_ticket(
        &self,
        host: &str,
        own_cache: Option<OwnedMutexGuard<KeytabCache>>,
    ) -> Result<(ClientHandshake, Vec<u8>), TicketError> {
        // Other calls would report a missing library or a broken krb5.conf as a missing ticket.
        Settings::read().map_err(|error| TicketError::lasting(error.to_string()))?;
        let begin = |keytab: Option<&str>, cache: Option<&str>| {
            let name = self.principal.as_deref().map(Name::principal).transpose()?;
            let own = Credential::of_client(name.as_ref(), keytab, cache)?;
            Initiation::begin(own, Name::service(&self.service, host)?)
        };
        let begun = match (&self.source, own_cache) {
            (TicketSource::Keytab(path), Some(mut cache)) => {
                let keytab = checked_keytab(path).map_err(TicketError::lasting)?;
                cache.attempt(path, |cache| begin(Some(&keytab), Some(cache)))
            }
            (TicketSource::Cache(cache), _) => begin(None, cache.as_deref()),
            (TicketSource::Keytab(_), None) => unreachable!("a keytab has a cache"),
        };
        let (initiation, token) = begun.map_err(|error| self.explain(&error, host))?;
        Ok((ClientHandshake(State::Unproved(initiation)), token))
    }

    fn explain(&self, error: &ottla_gssapi::Error, host: &str) -> TicketError {
        let service = &self.service;
        let advice = match (error.kind, &self.source) {
            (ErrorKind::KdcUnreachable, _) => "check the KDCs in krb5.conf".to_owned(),
            (ErrorKind::ClockSkew, _) => "synchronize this machine's clock with the KDC's".into(),
            (ErrorKind::UnknownService, _) => {
                "the service name and the host must be those in the server's principal".to_owned()
            }
            (ErrorKind::RefusedKey, TicketSource::Keytab(path)) => format!(
                "the keytab {path} must have the principal's current key (\"klist -k\"); until it \
                 changes, the KDC is asked once in {} minutes",
                REFUSAL_PAUSE.as_secs() / 60
            ),
            (_, TicketSource::Keytab(path)) => {
                format!("the keytab {path} must have the principal's current key (\"klist -k\")")
            }
            (_, TicketSource::Cache(_)) => "run kinit, or name a keytab".to_owned(),
        };
        let reason = format!("no Kerberos ticket for {service}/{host}: {error}; {advice}");
        let is_transient = error.kind == ErrorKind::KdcUnreachable;
        TicketError { reason: printable(&reason).into_owned(), is_transient }
    }
}

/// The exchange after the client's first message.
pub struct ClientHandshake(State);

enum State {
    Unproved(Initiation),
    Proved(Context),
    Ended,
}

impl ClientHandshake {
    /// The answer to the server's next challenge; `None` once the last one is given. Does not
    /// block.
    pub fn answer(&mut self, challenge: &[u8]) -> Result<Option<Vec<u8>>, String> {
        let unproved = |error| format!("the server has not proved its identity: {error}");
        match std::mem::replace(&mut self.0, State::Ended) {
            State::Unproved(initiation) => {
                self.0 = State::Proved(initiation.finish(challenge).map_err(unproved)?);
                Ok(Some(Vec::new()))
            }
            State::Proved(mut context) => {
                let offer = context.unwrap(challenge).map_err(unproved)?;
                if !matches!(offer.as_slice(), [layers, _, _, _] if layers & 1 == 1) {
                    return Err("the server demands a SASL security layer".to_owned());
                }
                context.wrap(&NO_SECURITY_LAYER).map(Some).map_err(|error| error.to_string())
            }
            State::Ended => Ok(None),
        }
    }
}
