//! The checks that the four APIs of delegation tokens share.

use std::sync::Arc;

use ottla_common::cluster_tree::DelegationToken;
use ottla_common::principal::Principal;
use ottla_protocol::ErrorCode;
use serde_json::json;

use super::authorization::{Operation, Resource};
use super::context::Context;
use crate::security::delegation::TokenKey;

/// The key of the tokens, if this client may make requests about them. It must have logged in, and
/// not with a token: otherwise a token could be used to outlive itself.
pub(crate) fn admit(context: &Context) -> Result<TokenKey, ErrorCode> {
    let identity = context.connection.identity();
    if identity.is_token || identity.principal.is_anonymous() {
        return Err(ErrorCode::DelegationTokenRequestNotAllowed);
    }
    TokenKey::of(&context.parts.config.sasl.tokens).ok_or(ErrorCode::DelegationTokenAuthDisabled)
}

/// The token with this HMAC, if the client is its owner, requester or renewer, or else
/// `is_administrator`.
pub(crate) fn managed(
    context: &Context,
    hmac: &[u8],
    is_administrator: bool,
) -> Result<Arc<DelegationToken>, ErrorCode> {
    let token = admit(context)?.find(&context.image, hmac);
    let token = token.ok_or(ErrorCode::DelegationTokenNotFound)?;
    if !is_administrator && !token.is_managed_by(&context.connection.identity().principal) {
        return Err(ErrorCode::DelegationTokenOwnerMismatch);
    }
    Ok(token)
}

/// Lets a valid token expire after a period, at most at its maximum. Returns the time.
pub(crate) async fn expire_after(
    context: &Context,
    token: &DelegationToken,
    now_ms: i64,
    period_ms: i64,
) -> Result<i64, ErrorCode> {
    if token.has_expired(now_ms) {
        return Err(ErrorCode::DelegationTokenExpired);
    }
    let at_ms = now_ms.saturating_add(period_ms).min(token.max_at_ms);
    let written = context.parts.admin.set_token_expiry(&token.id, Some(at_ms)).await;
    written.map_err(|error| error.code)?;
    audit(context, Operation::Alter, token, Some(at_ms));
    Ok(at_ms)
}

pub(crate) fn audit(
    context: &Context,
    operation: Operation,
    token: &DelegationToken,
    expires_at_ms: Option<i64>,
) {
    let details = || json!({"owner": token.owner.to_string(), "expires_at_ms": expires_at_ms});
    context.audit(operation, Resource::DelegationToken(&token.id), details);
}

/// The period that a client asks for, within the configured limit. 0 or less asks for the limit.
pub(crate) fn limited(asked_ms: i64, limit_ms: i64) -> i64 {
    if asked_ms > 0 { asked_ms.min(limit_ms) } else { limit_ms }
}

/// The requester of a token for a response. Empty before version 3, which has no field for it.
pub(crate) fn shown_requester(context: &Context, requester: &Principal) -> Principal {
    match context.version() {
        3.. => requester.clone(),
        _ => Principal { kind: String::new(), name: String::new() },
    }
}
