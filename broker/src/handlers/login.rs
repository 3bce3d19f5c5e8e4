//! Guards the connections of SASL listeners. Until a client has logged in, and again when its
//! session has ended, its requests come here instead of to their handlers.
//!
//! The rules are those of [`LoginSession`]. This file connects them to the wire and the clock.

use std::time::Duration;

use ottla_common::clock::monotonic_ms;
use ottla_common::kerberos;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::frame::EncodedFrame;
use ottla_protocol::messages::api_versions::ApiVersionsResponse;
use ottla_protocol::messages::sasl_authenticate::{
    SaslAuthenticateRequest, SaslAuthenticateResponse,
};
use ottla_protocol::messages::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};
use ottla_protocol::wire::Reader;
use ottla_protocol::{ApiKey, Decode, ErrorCode};
use tracing::debug;

use super::shared::context::Context;
use super::{api_versions, find, sasl_authenticate, sasl_handshake};
use crate::network::login_gate::Framing;
use crate::network::{Close, ConnectionInfo, Identity, Reply};
use crate::security::authenticator::SaslListener;
use crate::security::inter_broker;
use crate::security::login::{Answered, HandshakeRefusal, LoginSession, Moment};
use crate::security::mechanism::{LoginFailure, LoginSource, shown};
use crate::security::oauthbearer::BearerMessage;
use crate::security::sessions::{LoginAttempt, Logins, SharedSession};

/// Whether a request on a SASL listener goes to its handler. If not, it goes to [`serve`].
///
/// Fails if the image no longer has the login's credential, so that no request is served after the
/// deletion of its user has been answered.
pub(super) fn admits(
    logins: &Logins,
    connection: &ConnectionInfo,
    session: Option<&SharedSession>,
    image: &MetadataImage,
    key: ApiKey,
) -> Result<bool, Close> {
    let Some(session) = session else { return Ok(false) };
    let mut session = session.lock();
    if session.is_behind(image)
        && let Some(listener) = logins.authenticator.listener(&connection.listener)
        && let Some(reason) = session.review(listener, image, Moment::now())
    {
        return Err(Close::Refused(reason));
    }
    let is_login = matches!(key, ApiKey::SaslHandshake | ApiKey::SaslAuthenticate);
    Ok(!is_login && session.is_open(monotonic_ms))
}

enum Outcome {
    Reply(Reply),
    /// Sends the reply after a delay, then closes the connection.
    Failed {
        reply: Reply,
        failure: LoginFailure,
    },
}

/// Serves a request that `admits` has held back: a step of the login, or a refusal.
pub(super) async fn serve(
    context: Context,
    session: Option<&SharedSession>,
    body: Reader,
) -> Result<Reply, Close> {
    let connection = &context.connection;
    let listener = context.parts.logins.authenticator.listener(&connection.listener);
    let (Some(listener), Some(session)) = (listener, session) else {
        return Err(Close::Refused("the listener has no SASL mechanisms".to_owned()));
    };
    if let Framing::BareTokens { .. } = connection.login.framing() {
        begin_without_handshake(&context, listener, &mut session.lock())?;
    }
    let body = prepare_first_message(&context, listener, session, body).await?;
    let outcome = {
        let mut session = session.lock();
        let outcome = Turn { context: &context, listener, session: &mut session }.take(body);
        if let Ok(Outcome::Failed { failure, .. }) = &outcome {
            report_failure(&context, &mut session, failure);
        }
        if !matches!(outcome, Ok(Outcome::Reply(_))) {
            session.end();
        }
        outcome?
    };
    match outcome {
        Outcome::Reply(reply) => Ok(reply),
        Outcome::Failed { reply, failure } => {
            // Slows down guessing. Only this connection's task waits.
            tokio::time::sleep(Duration::from_millis(listener.config.failure_delay_ms)).await;
            connection.login.end(format!("login failed: {}", failure.logged));
            Ok(reply)
        }
    }
}

/// Kafka before 4.0 takes a Kerberos ticket without a SaslHandshake, and sarama has relied on that.
fn begin_without_handshake(
    context: &Context,
    listener: &SaslListener,
    session: &mut LoginSession,
) -> Result<(), Close> {
    if !session.is_greeting() {
        return Ok(());
    }
    session.begin(listener, kerberos::MECHANISM, true, monotonic_ms()).map_err(|_| {
        let reason =
            "the client sends a Kerberos ticket, but GSSAPI is not in sasl.enabled.mechanisms";
        report_failure(context, session, &LoginFailure::open(reason));
        Close::Refused(reason.to_owned())
    })
}

/// Does what takes time: verifies a Kerberos ticket, or looks for the key of an OAuth token.
/// Returns the body.
async fn prepare_first_message(
    context: &Context,
    listener: &SaslListener,
    session: &SharedSession,
    body: Reader,
) -> Result<Reader, Close> {
    let mechanism = session.lock().opening_mechanism();
    let Some(mechanism @ (kerberos::MECHANISM | "OAUTHBEARER")) = mechanism else {
        return Ok(body);
    };
    let (key, version, body) = (context.header.api_key, context.version(), body.into_rest());
    let message = match context.connection.login.framing() {
        Framing::BareTokens { .. } => body.clone(),
        _ if key == ApiKey::SaslAuthenticate && find(key, version).is_some() => {
            SaslAuthenticateRequest::decode(&mut Reader::new(body.clone()), version)?.auth_bytes
        }
        _ => return Ok(Reader::new(body)),
    };
    // Boxed, so that the futures of all requests stay small.
    if let Some(acceptor) = listener.kerberos.as_ref().filter(|_| mechanism == kerberos::MECHANISM)
    {
        let ticket = Box::pin(acceptor.accept(&message)).await;
        session.lock().set_ticket(ticket);
    } else if let Ok(BearerMessage { token, .. }) = BearerMessage::parse(&message) {
        Box::pin(listener.await_signing_key(token)).await;
    }
    Ok(Reader::new(body))
}

fn attempt<'a>(context: &'a Context, session: &LoginSession) -> LoginAttempt<'a> {
    let (client_id, mechanism) = (context.header.client_id.as_deref(), session.mechanism_name());
    LoginAttempt { connection: &context.connection, client_id, mechanism }
}

fn report_failure(context: &Context, session: &mut LoginSession, failure: &LoginFailure) {
    if session.note_failure() {
        context.parts.logins.report_failure(attempt(context, session), failure);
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
            let is_kerberos = self.session.mechanism_name() == Some(kerberos::MECHANISM);
            return Ok(match self.step(&body.into_rest()) {
                // GSSAPI ends with the client's message. Other mechanisms end with the server's,
                // even if that is empty.
                Ok(Answered { login: Some(_), .. }) if is_kerberos => Outcome::Reply(Reply::None),
                Ok(answered) => Outcome::Reply(Reply::Now(EncodedFrame::bare(&answered.reply)?)),
                Err(failure) => Outcome::Failed { reply: Reply::None, failure },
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
            _ if self.session.is_ready() => {
                context.parts.metrics.expired_logins.add(1);
                Err(Close::Refused(format!(
                    "the session of {} ended without a re-authentication",
                    shown(&context.connection.identity().principal.name)
                )))
            }
            ApiKey::ApiVersions => {
                let error_code = ErrorCode::IllegalSaslState.code();
                Ok(Outcome::Failed {
                    reply: context
                        .reply(ApiVersionsResponse { error_code, ..Default::default() })?,
                    failure: LoginFailure::open("ApiVersions request during authentication"),
                })
            }
            _ => Err(Close::Refused(format!(
                "{} request without authentication: the client needs security.protocol={}",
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
                // KafkaJS takes any failure after the handshake as final, and names no software.
                let is_unnamed = context.connection.client_software.get().is_none();
                if name == "OAUTHBEARER"
                    && is_unnamed
                    && let Some(failure) = listener.key_outage()
                {
                    return Ok(Outcome::Failed { reply: Reply::None, failure });
                }
                if is_bare {
                    let size_max = listener.config.receive_size_max;
                    context.connection.login.set_framing(Framing::BareTokens { size_max });
                }
                Outcome::Reply(reply(ErrorCode::None)?)
            }
            Err(HandshakeRefusal::NotNow) => Outcome::Reply(reply(ErrorCode::IllegalSaslState)?),
            Err(HandshakeRefusal::Mechanism(reason)) => Outcome::Failed {
                reply: reply(ErrorCode::UnsupportedSaslMechanism)?,
                failure: LoginFailure::open(&reason),
            },
            Err(HandshakeRefusal::OutOfOrder) => Outcome::Failed {
                reply: reply(ErrorCode::IllegalSaslState)?,
                failure: LoginFailure::open("SaslHandshake during authentication"),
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
            let reply =
                refusal(ErrorCode::IllegalSaslState, "The client has already authenticated.");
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
            Err(failure) => {
                // Clients take the usual code as final, and connect again after this one.
                let error = if failure.is_transient { ErrorCode::NetworkException } else { error };
                Outcome::Failed { reply: refusal(error, &failure.told)?, failure }
            }
        })
    }

    /// One step of the handshake with which another broker authenticates instead of logging in.
    fn prove_broker(self, request: SaslAuthenticateRequest) -> Result<Outcome, Close> {
        let context = self.context;
        let response = sasl_authenticate::handle(context, request);
        if response.error_code != ErrorCode::None.code() {
            // The handler has reported it.
            self.session.note_failure();
            let failure = LoginFailure::open("the peer did not prove to be a broker");
            return Ok(Outcome::Failed { reply: context.reply(response)?, failure });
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
        let answered = self.session.step(self.listener, image, message, Moment::now())?;
        if let Some(failure) = &answered.rejection {
            report_failure(self.context, self.session, failure);
        }
        if let Some(login) = &answered.login {
            let is_token = matches!(login.source, LoginSource::Token(_));
            if !connection.set_identity(Identity { principal: login.principal.clone(), is_token }) {
                return Err(LoginFailure::open("the connection already has another principal"));
            }
            connection.groups.store(login.groups.clone());
            connection.login.set_framing(Framing::Requests);
            let user = &login.principal.name;
            debug!(peer = %connection.peer, ?user, is_token, "client authenticated");
            let logins = &self.context.parts.logins;
            logins.report_login(attempt(self.context, self.session), &login.principal);
        }
        Ok(answered)
    }
}
