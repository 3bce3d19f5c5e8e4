//! ExpireDelegationToken (key 40), versions 1 to 2 (KIP-48).
//!
//! Behaviour:
//! - Lets a token expire after the period in the request, at most at the token's maximum. A
//!   negative period deletes it now. The connections of an expired token are closed.
//! - The errors are those of RenewDelegationToken. Unlike in Kafka, a client whom the authorizer
//!   allows to Alter the cluster can expire every token.
//!
//! Version notes: 2 flexible.
//!
//! Missing: nothing.

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::expire_delegation_token::{
    ExpireDelegationTokenRequest, ExpireDelegationTokenResponse,
};

use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use super::shared::delegation_tokens::{audit, expire_after, managed};

pub(crate) async fn handle(
    context: Context,
    request: ExpireDelegationTokenRequest,
) -> ExpireDelegationTokenResponse {
    let expired = expire(&context, &request).await;
    ExpireDelegationTokenResponse {
        error_code: expired.err().unwrap_or(ErrorCode::None).code(),
        expiry_timestamp_ms: expired.unwrap_or(-1),
        ..ExpireDelegationTokenResponse::default()
    }
}

async fn expire(
    context: &Context,
    request: &ExpireDelegationTokenRequest,
) -> Result<i64, ErrorCode> {
    let is_administrator = context.parts.authorizer.is_some()
        && context.is_authorized_unaudited(Operation::Alter, Resource::Cluster);
    let (token, now_ms) =
        (managed(context, &request.hmac, is_administrator)?, context.parts.admin.time_ms());
    if request.expiry_time_period_ms >= 0 {
        return expire_after(context, &token, now_ms, request.expiry_time_period_ms).await;
    }
    context.parts.admin.set_token_expiry(&token.id, None).await.map_err(|error| error.code)?;
    audit(context, Operation::Delete, &token, None);
    Ok(now_ms)
}
