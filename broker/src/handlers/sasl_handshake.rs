//! SaslHandshake (key 17), versions 0 to 1.
//!
//! Behaviour:
//! - Brokers announce the mechanism with which they authenticate each other.
//! - On a listener without SASL, any other mechanism is ILLEGAL_SASL_STATE, as in Kafka. On SASL
//!   listeners, [`login`](super::login) serves the other mechanisms.
//!
//! Version notes: 1 the messages of the mechanism are SaslAuthenticate requests.

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};

use super::shared::context::Context;
use crate::network::PeerHandshake;
use crate::security::inter_broker::MECHANISM;

pub(crate) fn handle(context: &Context, request: SaslHandshakeRequest) -> SaslHandshakeResponse {
    let is_known = request.mechanism.as_str() == MECHANISM && context.version() >= 1;
    let is_first = context.connection.peer_broker.get().is_none();
    let error = if is_known && is_first {
        *context.connection.handshake.lock() = PeerHandshake::Announced;
        ErrorCode::None
    } else {
        ErrorCode::IllegalSaslState
    };
    SaslHandshakeResponse { error_code: error.code(), ..SaslHandshakeResponse::default() }
}
