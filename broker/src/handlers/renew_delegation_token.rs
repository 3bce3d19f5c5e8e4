//! RenewDelegationToken (key 39), versions 1 to 2 (KIP-48).
//!
//! Behaviour:
//! - Lets a token expire after the period in the request, which `delegation.token.expiry.time.ms`
//!   and the token's maximum limit.
//! - DELEGATION_TOKEN_NOT_FOUND, DELEGATION_TOKEN_EXPIRED, and DELEGATION_TOKEN_OWNER_MISMATCH for
//!   anyone but the owner, the requester and the renewers.
//!
//! Version notes: 2 flexible.
//!
//! Missing: nothing.

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::renew_delegation_token::{
    RenewDelegationTokenRequest, RenewDelegationTokenResponse,
};

use super::shared::context::Context;
use super::shared::delegation_tokens::{expire_after, limited, managed};

pub(crate) async fn handle(
    context: Context,
    request: RenewDelegationTokenRequest,
) -> RenewDelegationTokenResponse {
    let renewed = renew(&context, &request).await;
    RenewDelegationTokenResponse {
        error_code: renewed.err().unwrap_or(ErrorCode::None).code(),
        expiry_timestamp_ms: renewed.unwrap_or(-1),
        ..RenewDelegationTokenResponse::default()
    }
}

async fn renew(context: &Context, request: &RenewDelegationTokenRequest) -> Result<i64, ErrorCode> {
    let token = managed(context, &request.hmac, false)?;
    let period_ms =
        limited(request.renew_period_ms, context.parts.config.sasl.tokens.expiry_time_ms);
    expire_after(context, &token, context.parts.admin.time_ms(), period_ms).await
}
