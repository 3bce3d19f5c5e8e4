//! The login of one connection to a SASL listener, as a state machine.
//!
//! ```text
//! Greeting --SaslHandshake--> Exchanging --SaslAuthenticate--> Ready
//!                                  ^--------SaslHandshake--------'
//! ```
//!
//! Before the handshake a client may ask for ApiVersions, once. A session with a lifetime serves
//! requests only until it ends, and is extended by a new login with the same mechanism and
//! principal (KIP-368). Every failure except `HandshakeRefusal::NotNow` is final: the state is then
//! `Ended`. Another broker may reach `Ready` through `ProvingBroker` instead of `Exchanging`.

use ottla_common::clock::{monotonic_ms, wall_time_ms};
use ottla_common::types::Zxid;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::limits;

use super::authenticator::{Exchange, SaslListener};
use super::gssapi::Ticket;
use super::mechanism::{Login, LoginFailure, LoginSource, Step, shown};

/// The shortest time between two re-authentications.
const REAUTHENTICATION_INTERVAL_MS: u64 = 1000;

/// The moment of an event.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Moment {
    pub monotonic_ms: u64,
    /// Credentials expire in wall time.
    pub wall_ms: i64,
}

impl Moment {
    pub(crate) fn now() -> Self {
        Self { monotonic_ms: monotonic_ms(), wall_ms: wall_time_ms() }
    }
}

#[derive(Debug)]
pub(crate) struct LoginSession {
    state: State,
    /// The last login. It stays during a re-authentication. `None` before the first login, and
    /// after the inter-broker handshake.
    granted: Option<Granted>,
    connected_at_ms: u64,
    reauthenticated_at_ms: Option<u64>,
    /// The name of the mechanism of the last SaslHandshake that was accepted.
    mechanism_name: Option<&'static str>,
    /// The image of the last `review`.
    reviewed_at: Option<Zxid>,
    has_failed: bool,
}

#[derive(Debug)]
enum State {
    Greeting {
        has_versions: bool,
    },
    Exchanging {
        mechanism: usize,
        exchange: Box<Exchange>,
    },
    /// Another broker is in the [`inter_broker`](super::inter_broker) handshake.
    ProvingBroker,
    Ready,
    Ended,
}

#[derive(Debug)]
struct Granted {
    /// The index among the listener's mechanisms.
    mechanism: usize,
    login: Login,
    ends_at_ms: Option<u64>,
}

/// Why a SaslHandshake is refused.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum HandshakeRefusal {
    /// No re-authentication is possible now. The session continues.
    NotNow,
    /// The mechanism is not offered, or differs from the last login's. The connection closes.
    Mechanism(String),
    /// An exchange is in progress, or the session has ended. The connection closes.
    OutOfOrder,
}

/// The answer to a message of the mechanism.
#[derive(Debug)]
pub(crate) struct Answered {
    pub reply: Vec<u8>,
    /// Set when the login is complete.
    pub login: Option<Login>,
    /// Set if the login has failed. The client may leave without waiting for that news.
    pub rejection: Option<LoginFailure>,
    /// 0 if the session does not end.
    pub lifetime_ms: u64,
}

impl LoginSession {
    pub(crate) fn new(now_ms: u64) -> Self {
        Self {
            state: State::Greeting { has_versions: false },
            granted: None,
            connected_at_ms: now_ms,
            reauthenticated_at_ms: None,
            mechanism_name: None,
            reviewed_at: None,
            has_failed: false,
        }
    }

    pub(crate) fn mechanism_name(&self) -> Option<&'static str> {
        self.mechanism_name
    }

    /// Whether `review` has yet to see this image.
    pub(crate) fn is_behind(&self, image: &MetadataImage) -> bool {
        self.reviewed_at != Some(image.zxid)
    }

    /// Notes that the login has failed. Returns true the first time, so that it counts once.
    pub(crate) fn note_failure(&mut self) -> bool {
        !std::mem::replace(&mut self.has_failed, true)
    }

    /// Whether ordinary requests are served. Reads the clock only if the session has a lifetime.
    pub(crate) fn is_open(&self, now_ms: impl FnOnce() -> u64) -> bool {
        let ends_at_ms = self.granted.as_ref().and_then(|granted| granted.ends_at_ms);
        self.is_ready() && ends_at_ms.is_none_or(|end_ms| now_ms() < end_ms)
    }

    /// Whether the last login is complete, even if its lifetime is over.
    pub(crate) fn is_ready(&self) -> bool {
        matches!(self.state, State::Ready)
    }

    pub(crate) fn is_greeting(&self) -> bool {
        matches!(self.state, State::Greeting { .. })
    }

    pub(crate) fn is_exchanging(&self) -> bool {
        matches!(self.state, State::Exchanging { .. })
    }

    pub(crate) fn is_proving_broker(&self) -> bool {
        matches!(self.state, State::ProvingBroker)
    }

    pub(crate) fn end(&mut self) {
        self.state = State::Ended;
    }

    /// Whether ApiVersions may be answered before the login. A request in an unsupported version
    /// does not count, since the client has to ask again.
    pub(crate) fn ask_versions(&mut self, is_supported: bool) -> bool {
        let State::Greeting { has_versions: has_versions @ false } = &mut self.state else {
            return false;
        };
        *has_versions = is_supported;
        true
    }

    /// Starts the inter-broker handshake, which is possible only instead of a first login.
    pub(crate) fn begin_broker(&mut self) -> bool {
        let is_first = self.is_greeting();
        if is_first {
            self.state = State::ProvingBroker;
        }
        is_first
    }

    /// The peer has proved to be a broker. Its session does not end.
    pub(crate) fn accept_broker(&mut self) {
        if self.is_proving_broker() {
            self.state = State::Ready;
        }
    }

    /// Starts a login. `is_bare` if its messages come without request headers, as they do after
    /// SaslHandshake version 0.
    pub(crate) fn begin(
        &mut self,
        listener: &SaslListener,
        name: &str,
        is_bare: bool,
        now_ms: u64,
    ) -> Result<(), HandshakeRefusal> {
        let mut mechanism = listener.mechanism_names().position(|own| own == name);
        match (&self.state, &self.granted) {
            (State::Greeting { .. }, _) => {}
            (State::Ready, Some(granted)) if granted.ends_at_ms.is_some() && !is_bare => {
                let is_recent = |at_ms| now_ms < at_ms + REAUTHENTICATION_INTERVAL_MS;
                if self.reauthenticated_at_ms.is_some_and(is_recent) {
                    return Err(HandshakeRefusal::NotNow);
                }
                mechanism = mechanism.filter(|index| *index == granted.mechanism);
                self.reauthenticated_at_ms = Some(now_ms);
            }
            (State::Ready, _) => return Err(HandshakeRefusal::NotNow),
            _ => {
                self.end();
                return Err(HandshakeRefusal::OutOfOrder);
            }
        }
        let Some(mechanism) = mechanism else {
            self.end();
            return Err(HandshakeRefusal::Mechanism(match self.granted {
                Some(_) => format!("re-authentication with another mechanism, {}", shown(name)),
                None => format!("the mechanism {} is not in sasl.enabled.mechanisms", shown(name)),
            }));
        };
        self.mechanism_name = listener.mechanism_names().nth(mechanism);
        self.state = State::Exchanging { mechanism, exchange: Box::new(Exchange::Opening) };
        Ok(())
    }

    /// The mechanism, if the client's next message is its first. What that message needs from
    /// elsewhere, the caller awaits without the session's lock, before `step`.
    pub(crate) fn opening_mechanism(&self) -> Option<&'static str> {
        let State::Exchanging { exchange, .. } = &self.state else { return None };
        self.mechanism_name.filter(|_| matches!(**exchange, Exchange::Opening))
    }

    /// The verdict on a first message that is a Kerberos ticket.
    pub(crate) fn set_ticket(&mut self, ticket: Ticket) {
        if let State::Exchanging { exchange, .. } = &mut self.state {
            **exchange = Exchange::Verified(ticket);
        }
    }

    /// Passes a message of the client to the mechanism.
    pub(crate) fn step(
        &mut self,
        listener: &SaslListener,
        image: &MetadataImage,
        message: &[u8],
        now: Moment,
    ) -> Result<Answered, LoginFailure> {
        // Every error below leaves the state at `Ended`.
        let State::Exchanging { mechanism, mut exchange } =
            std::mem::replace(&mut self.state, State::Ended)
        else {
            return Err(LoginFailure::open("SaslHandshake has to come first"));
        };
        let step = listener.step(mechanism, &mut exchange, message, image, now.wall_ms)?;
        let proceed = |reply, rejection| {
            self.state = State::Exchanging { mechanism, exchange };
            Ok(Answered { reply, login: None, rejection, lifetime_ms: 0 })
        };
        let (reply, login) = match step {
            Step::Done { reply, login } => (reply, login),
            Step::Challenge(reply) => return proceed(reply, None),
            Step::Rejected { reply, failure } => return proceed(reply, Some(failure)),
        };
        if let Some(cause) = withdrawal(&login, listener, image, now.wall_ms) {
            return Err(LoginFailure::credentials(&login.principal.name, cause));
        }
        let is_token = |login: &Login| matches!(login.source, LoginSource::Token(_));
        if let Some(Granted { login: before, .. }) = &self.granted
            && (before.principal != login.principal || is_token(before) != is_token(&login))
        {
            return Err(LoginFailure::open("re-authentication cannot change the principal"));
        }
        let rest_ms = login.expires_at_ms.map(|at_ms| at_ms.saturating_sub(now.wall_ms));
        // At least 1, since a lifetime of 0 tells the client that the session never ends.
        let rest_ms = rest_ms.map(|ms| ms.max(1).unsigned_abs());
        let lifetime_ms = rest_ms.into_iter().chain(listener.lifetime_max_ms(mechanism)).min();
        let ends_at_ms = lifetime_ms.map(|ms| now.monotonic_ms.saturating_add(ms));
        self.granted = Some(Granted { mechanism, login: login.clone(), ends_at_ms });
        self.state = State::Ready;
        let lifetime_ms = lifetime_ms.unwrap_or(0);
        Ok(Answered { reply, login: Some(login), rejection: None, lifetime_ms })
    }

    /// Ends the session if its credential is gone or its first login takes too long, and returns
    /// the reason. A re-authentication has no time limit: it may wait behind a long request.
    pub(crate) fn review(
        &mut self,
        listener: &SaslListener,
        image: &MetadataImage,
        now: Moment,
    ) -> Option<String> {
        self.reviewed_at = Some(image.zxid);
        let waited_ms = u128::from(now.monotonic_ms.saturating_sub(self.connected_at_ms));
        let reason = match (&self.state, &self.granted) {
            (State::Ended, _) | (State::Ready, None) => return None,
            (_, Some(Granted { login, .. })) => {
                let cause = withdrawal(login, listener, image, now.wall_ms)?;
                format!("user {}: {cause}", shown(&login.principal.name))
            }
            (_, None) if waited_ms < limits::LOGIN_TIMEOUT.as_millis() => return None,
            (_, None) => format!("not authenticated within {} s", limits::LOGIN_TIMEOUT.as_secs()),
        };
        self.end();
        Some(reason)
    }
}

/// Why the credential behind a login no longer counts. A new password ends no session, so that
/// passwords can be rotated without errors.
fn withdrawal(
    login: &Login,
    listener: &SaslListener,
    image: &MetadataImage,
    wall_ms: i64,
) -> Option<&'static str> {
    match &login.source {
        LoginSource::Fixed => None,
        LoginSource::Scram(mechanism, id) => {
            let current = image.scram_credential_id(&login.principal.name, *mechanism);
            (current != Some(id.as_str())).then_some("the SCRAM credential was deleted")
        }
        LoginSource::SigningKey(fingerprint) => {
            let is_withdrawn = !listener.has_signing_key(fingerprint);
            is_withdrawn.then_some("the OAuth provider has withdrawn the token's key")
        }
        LoginSource::Token(id) => {
            let token = image.delegation_tokens.get(id);
            let is_valid = token.is_some_and(|token| !token.value.has_expired(wall_ms));
            (!is_valid).then_some("the delegation token has expired")
        }
    }
}

#[cfg(test)]
mod tests;
