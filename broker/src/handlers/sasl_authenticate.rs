//! SaslAuthenticate (key 36), versions 0 to 2.
//!
//! Behaviour:
//! - Carries the messages with which two brokers authenticate each other, see
//!   [`inter_broker`](crate::security::inter_broker). A wrong proof is SASL_AUTHENTICATION_FAILED,
//!   and the handshake has to start again.
//! - The logins of clients on SASL listeners are served by [`login`](super::login).
//! - Without a preceding SaslHandshake: ILLEGAL_SASL_STATE.
//!
//! Version notes: 1 session lifetime (a broker's has none); 2 flexible.

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::sasl_authenticate::{
    SaslAuthenticateRequest, SaslAuthenticateResponse,
};
use tracing::warn;

use super::shared::context::Context;
use crate::network::PeerHandshake;
use crate::security::inter_broker::{HandshakeError, MECHANISM, Nonce, PendingHandshake, Secret};
use crate::security::mechanism::LoginFailure;
use crate::security::sessions::LoginAttempt;

pub(crate) fn handle(
    context: &Context,
    request: SaslAuthenticateRequest,
) -> SaslAuthenticateResponse {
    match step(context, &request.auth_bytes) {
        Ok(auth_bytes) => SaslAuthenticateResponse {
            auth_bytes: auth_bytes.into(),
            ..SaslAuthenticateResponse::default()
        },
        Err((error, message)) => SaslAuthenticateResponse {
            error_code: error.code(),
            error_message: Some(message.into()),
            ..SaslAuthenticateResponse::default()
        },
    }
}

fn step(context: &Context, auth_bytes: &[u8]) -> Result<Vec<u8>, (ErrorCode, String)> {
    let (logins, client_id) = (&context.parts.logins, context.header.client_id.as_deref());
    let attempt =
        LoginAttempt { connection: &context.connection, client_id, mechanism: Some(MECHANISM) };
    let failed = |error: HandshakeError| {
        logins.report_failure(attempt, &LoginFailure::open(&error.to_string()));
        let peer = context.connection.peer;
        if let Some(failures) = logins.failed_proofs.count(peer.ip()) {
            warn!(%peer, %error, failures, "a peer failed to authenticate as a broker");
        }
        (ErrorCode::SaslAuthenticationFailed, error.to_string())
    };
    let (secret, own) = (Secret::of(&context.image), context.parts.broker_id);
    let mut handshake = context.connection.handshake.lock();
    match std::mem::take(&mut *handshake) {
        PeerHandshake::None => {
            let message = "SaslHandshake has to come first".to_owned();
            Err((ErrorCode::IllegalSaslState, message))
        }
        PeerHandshake::Announced => {
            let mut nonce = Nonce::default();
            getrandom::fill(&mut nonce)
                .map_err(|error| (ErrorCode::UnknownServerError, error.to_string()))?;
            let (challenge, PendingHandshake { peer, transcript }) =
                secret.and_then(|it| it.challenge(auth_bytes, own, nonce)).map_err(failed)?;
            *handshake = PeerHandshake::Challenged { peer, transcript };
            Ok(challenge)
        }
        PeerHandshake::Challenged { peer, transcript } => {
            let waiting = PendingHandshake { peer, transcript };
            let secret = secret.map_err(failed)?;
            let peer = secret.accept(&waiting, auth_bytes).map_err(failed)?;
            // A connection authenticated as one broker cannot become another.
            let _ = context.connection.peer_broker.set(peer);
            logins.watch_broker(&context.connection, secret.0.clone());
            logins.report_login(attempt, &format!("Broker:{peer}"));
            Ok(Vec::new())
        }
    }
}
