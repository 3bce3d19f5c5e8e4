//! Guards the connections of SASL listeners. Until a client has logged in, and again when its
//! session has ended, its requests come here instead of to their handlers.
//!
//! The rules are those of [`LoginSession`]. This file connects them to the wire and the clock, and
//! closes the connections of users that were deleted and of tokens that expired.

use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ottla_common::clock::{monotonic_ms, wall_time_ms};
use ottla_common::log_throttle::KeyedLogThrottle;
use ottla_metadata::watcher::ImageHandle;
use ottla_protocol::frame::EncodedFrame;
use ottla_protocol::messages::sasl_authenticate::{
    SaslAuthenticateRequest, SaslAuthenticateResponse,
};
use ottla_protocol::messages::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};
use ottla_protocol::wire::Reader;
use ottla_protocol::{ApiKey, Decode, ErrorCode};
use parking_lot::Mutex;
use tracing::debug;

use super::context::Context;
use crate::handlers::{api_versions, find, sasl_authenticate, sasl_handshake};
use crate::network::login_gate::Framing;
use crate::network::{Close, ConnectionInfo, Identity, Reply};
use crate::security::authenticator::{Authenticator, SaslListener};
use crate::security::inter_broker;
use crate::security::login::{Answered, HandshakeRefusal, LoginSession, Moment};
use crate::security::mechanism::{LoginFailure, LoginSource, shown};

const FAILED_PROOF_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The logins of all SASL listeners.
pub struct Logins {
    pub authenticator: Authenticator,
    /// The connections that `review` checks.
    connections: Mutex<Vec<Weak<ConnectionInfo>>>,
    /// Failed inter-broker handshakes. Without SASL, one connection can repeat them without end.
    pub(crate) failed_proofs: KeyedLogThrottle<IpAddr>,
}

impl Logins {
    pub fn new(authenticator: Authenticator) -> Self {
        let failed_proofs = KeyedLogThrottle::new(FAILED_PROOF_LOG_INTERVAL);
        Self { authenticator, connections: Mutex::default(), failed_proofs }
    }

    /// Prepares a new connection of a SASL listener.
    pub(crate) fn open(&self, connection: &Arc<ConnectionInfo>) {
        let Some(listener) = self.authenticator.listener(&connection.listener) else { return };
        let size_max = listener.config.receive_size_max;
        connection.login.set_framing(Framing::BeforeLogin { size_max });
        let session = Mutex::new(LoginSession::new(monotonic_ms()));
        let _ = connection.login.session.set(Box::new(session));
        self.connections.lock().push(Arc::downgrade(connection));
    }

    /// Closes the connections whose credential is gone, or that take too long to log in.
    pub fn review(&self, image: &ImageHandle) {
        // Taken out, so that new connections need not wait for the review.
        let mut connections = std::mem::take(&mut *self.connections.lock());
        let now = now();
        connections.retain(|connection| {
            let Some(connection) = connection.upgrade() else { return false };
            // The image is loaded under the lock, so that it is no older than that of the login.
            let ended = session(&connection).and_then(|it| it.lock().review(&image.load(), now));
            ended.map(|reason| connection.login.end(reason)).is_none()
        });
        self.connections.lock().append(&mut connections);
        self.authenticator.accounts.prune(&image.load());
    }
}

fn session(connection: &ConnectionInfo) -> Option<&Mutex<LoginSession>> {
    connection.login.session.get()?.downcast_ref()
}

fn now() -> Moment {
    Moment { monotonic_ms: monotonic_ms(), wall_ms: wall_time_ms() }
}

/// Whether a request on a SASL listener goes to its handler. If not, it goes to [`serve`].
pub(crate) fn admits(connection: &ConnectionInfo, key: ApiKey) -> bool {
    !matches!(key, ApiKey::SaslHandshake | ApiKey::SaslAuthenticate)
        && session(connection).is_some_and(|session| session.lock().is_open(monotonic_ms))
}

enum Outcome {
    Reply(Reply),
    /// Sends the reply after a delay, then closes the connection.
    Failed {
        reply: Reply,
        reason: String,
    },
}

/// Serves a request that `admits` has held back: a step of the login, or a refusal.
pub(crate) async fn serve(context: Context, body: Reader) -> Result<Reply, Close> {
    let connection = &context.connection;
    let listener = context.parts.logins.authenticator.listener(&connection.listener);
    let (Some(listener), Some(session)) = (listener, session(connection)) else {
        return Err(Close::Refused("the listener has no SASL mechanisms".to_owned()));
    };
    let outcome = {
        let mut session = session.lock();
        let outcome = Turn { context: &context, listener, session: &mut session }.take(body);
        if !matches!(outcome, Ok(Outcome::Reply(_))) {
            session.end();
        }
        outcome?
    };
    match outcome {
        Outcome::Reply(reply) => Ok(reply),
        Outcome::Failed { reply, reason } => {
            // Slows down guessing. Only this connection's task waits.
            tokio::time::sleep(Duration::from_millis(listener.config.failure_delay_ms)).await;
            connection.login.end(format!("login failed: {reason}"));
            Ok(reply)
        }
    }
}

/// One request's turn in a login.
struct Turn<'a> {
    context: &'a Context,
    listener: &'a SaslListener,
    session: &'a mut LoginSession,
}

impl Turn<'_> {
    fn take(mut self, mut body: Reader) -> Result<Outcome, Close> {
        let context = self.context;
        let (key, version) = (context.header.api_key, context.version());
        // After SaslHandshake version 0, the mechanism's messages come without Kafka headers.
        if let Framing::BareTokens { .. } = context.connection.login.framing() {
            return Ok(match self.step(&body.into_rest()) {
                Ok(answered) => Outcome::Reply(Reply::Now(EncodedFrame::bare(&answered.reply)?)),
                Err(failure) => Outcome::Failed { reply: Reply::None, reason: failure.logged },
            });
        }
        let is_supported = find(key, version).is_some();
        match key {
            ApiKey::ApiVersions if self.session.ask_versions(is_supported) => {
                let reply = if is_supported {
                    context
                        .reply(api_versions::handle(context, Decode::decode(&mut body, version)?))
                } else {
                    api_versions::refuse_version(&context.header)
                };
                reply.map(Outcome::Reply)
            }
            _ if !is_supported => Err(Close::UnsupportedVersion { key: key.code(), version }),
            ApiKey::SaslHandshake => self.handshake(Decode::decode(&mut body, version)?),
            ApiKey::SaslAuthenticate => self.authenticate(Decode::decode(&mut body, version)?),
            _ if self.session.is_ready() => Err(Close::Refused(format!(
                "the session of {} ended without a re-authentication",
                shown(&context.connection.identity().principal.name)
            ))),
            _ => Err(Close::Refused(format!(
                "{} request without a login: the client needs security.protocol={}",
                key.name(),
                context.connection.protocol
            ))),
        }
    }

    fn handshake(self, request: SaslHandshakeRequest) -> Result<Outcome, Close> {
        let Self { context, listener, session } = self;
        let (name, is_bare) = (request.mechanism.as_str(), context.version() == 0);
        if name == inter_broker::MECHANISM && !is_bare && session.begin_broker() {
            return context.reply(sasl_handshake::handle(context, request)).map(Outcome::Reply);
        }
        let reply = |error: ErrorCode| {
            context.reply(SaslHandshakeResponse {
                error_code: error.code(),
                mechanisms: listener.mechanism_names().map(Into::into).collect(),
            })
        };
        Ok(match session.begin(listener, name, is_bare, monotonic_ms()) {
            Ok(()) => {
                if is_bare {
                    let size_max = listener.config.receive_size_max;
                    context.connection.login.set_framing(Framing::BareTokens { size_max });
                }
                Outcome::Reply(reply(ErrorCode::None)?)
            }
            Err(HandshakeRefusal::NotNow) => Outcome::Reply(reply(ErrorCode::IllegalSaslState)?),
            Err(HandshakeRefusal::Mechanism(reason)) => {
                Outcome::Failed { reply: reply(ErrorCode::UnsupportedSaslMechanism)?, reason }
            }
            Err(HandshakeRefusal::OutOfOrder) => Outcome::Failed {
                reply: reply(ErrorCode::IllegalSaslState)?,
                reason: "SaslHandshake in the middle of a login".to_owned(),
            },
        })
    }

    fn authenticate(mut self, request: SaslAuthenticateRequest) -> Result<Outcome, Close> {
        let context = self.context;
        if self.session.is_proving_broker() {
            return self.prove_broker(request);
        }
        let refusal = |error: ErrorCode, message: &str| {
            context.reply(SaslAuthenticateResponse {
                error_code: error.code(),
                error_message: Some(message.into()),
                ..SaslAuthenticateResponse::default()
            })
        };
        if self.session.is_open(monotonic_ms) {
            let reply = refusal(ErrorCode::IllegalSaslState, "The client has already logged in.");
            return reply.map(Outcome::Reply);
        }
        let error = match self.session.is_exchanging() {
            true => ErrorCode::SaslAuthenticationFailed,
            false => ErrorCode::IllegalSaslState,
        };
        Ok(match self.step(&request.auth_bytes) {
            Ok(answered) => Outcome::Reply(context.reply(SaslAuthenticateResponse {
                auth_bytes: answered.reply.into(),
                session_lifetime_ms: i64::try_from(answered.lifetime_ms).unwrap_or(i64::MAX),
                ..SaslAuthenticateResponse::default()
            })?),
            Err(LoginFailure { told, logged }) => {
                Outcome::Failed { reply: refusal(error, &told)?, reason: logged }
            }
        })
    }

    /// One step of the handshake with which another broker authenticates instead of logging in.
    fn prove_broker(self, request: SaslAuthenticateRequest) -> Result<Outcome, Close> {
        let context = self.context;
        let response = sasl_authenticate::handle(context, request);
        if response.error_code != ErrorCode::None.code() {
            let reason = "the peer did not prove to be a broker".to_owned();
            return Ok(Outcome::Failed { reply: context.reply(response)?, reason });
        }
        if context.connection.peer_broker.get().is_some() {
            self.session.accept_broker();
            context.connection.login.set_framing(Framing::Requests);
        }
        context.reply(response).map(Outcome::Reply)
    }

    /// Passes a message to the SASL mechanism. If it completes the login, sets the connection's
    /// identity and lifts the size limit for frames before a login.
    fn step(&mut self, message: &[u8]) -> Result<Answered, LoginFailure> {
        let Context { connection, image, .. } = self.context;
        let answered = self.session.step(self.listener, image, message, now())?;
        if let Some(login) = &answered.login {
            let is_token = matches!(login.source, LoginSource::Token(_));
            if !connection.set_identity(Identity { principal: login.principal.clone(), is_token }) {
                return Err(LoginFailure::open("the connection already has another principal"));
            }
            connection.login.set_framing(Framing::Requests);
            debug!(peer = %connection.peer, user = ?login.principal.name, is_token, "logged in");
        }
        Ok(answered)
    }
}
