//! SaslAuthenticate (key 36), versions 0 to 2.
//!
//! Behaviour:
//! - Carries the messages with which two brokers authenticate each other, see
//!   [`inter_broker`](crate::security::inter_broker). A wrong proof is SASL_AUTHENTICATION_FAILED,
//!   and the handshake has to start again.
//! - The logins of clients on SASL listeners are served by [`login`](super::shared::login).
//! - Without a preceding SaslHandshake: ILLEGAL_SASL_STATE.
//!
//! Version notes: 1 session lifetime (a broker's has none); 2 flexible.
//!
//! Missing: GSSAPI.

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::sasl_authenticate::{
    SaslAuthenticateRequest, SaslAuthenticateResponse,
};
use tracing::warn;

use super::shared::context::Context;
use crate::network::PeerHandshake;
use crate::security::inter_broker::{HandshakeError, Nonce, PendingHandshake};

pub fn handle(context: &Context, request: SaslAuthenticateRequest) -> SaslAuthenticateResponse {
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
    let failed = |error: HandshakeError| {
        let peer = context.connection.peer;
        if let Some(failures) = context.parts.logins.failed_proofs.count(peer.ip()) {
            warn!(%peer, %error, failures, "somebody failed to prove to be a broker");
        }
        (ErrorCode::SaslAuthenticationFailed, error.to_string())
    };
    let (secret, own) = (&context.parts.secret, context.parts.broker_id);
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
                secret.challenge(auth_bytes, own, nonce).map_err(failed)?;
            *handshake = PeerHandshake::Challenged { peer, transcript };
            Ok(challenge)
        }
        PeerHandshake::Challenged { peer, transcript } => {
            let waiting = PendingHandshake { peer, transcript };
            let peer = secret.accept(&waiting, auth_bytes).map_err(failed)?;
            // A connection authenticated as one broker cannot become another.
            let _ = context.connection.peer_broker.set(peer);
            Ok(Vec::new())
        }
    }
}
