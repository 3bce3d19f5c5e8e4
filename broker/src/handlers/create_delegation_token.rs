//! CreateDelegationToken (key 38), versions 1 to 3 (KIP-48).
//!
//! Behaviour:
//! - Creates a token with which clients log in as its owner. All live brokers accept it when this
//!   one replies. It carries no groups, and records whether its owner can have any.
//! - DELEGATION_TOKEN_REQUEST_NOT_ALLOWED for anonymous clients and those that logged in with a
//!   token, DELEGATION_TOKEN_AUTH_DISABLED without `delegation.token.secret.key`,
//!   INVALID_PRINCIPAL_TYPE for an owner or renewer that is no `User`, INVALID_REQUEST for a token
//!   whose principals take more than 16 KiB, POLICY_VIOLATION for a requester with 1,000 tokens.
//!
//! Version notes: 2 flexible; 3 another owner (KIP-373), which needs CreateTokens on that user.
//!
//! Missing: nothing.

use ottla_common::acl::LoginGroups;
use ottla_common::cluster_tree::DelegationToken;
use ottla_common::principal::{Principal, USER};
use ottla_common::scram::ScramMechanism;
use ottla_common::types::Uuid;
use ottla_metadata::features::MetadataKind;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::create_delegation_token::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse,
};

use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use super::shared::delegation_tokens::{admit, audit, limited, shown_requester};

/// Every user may create tokens, and every broker keeps them all in memory.
const TOKEN_SIZE_MAX: usize = 16 * 1024;
const TOKENS_PER_REQUESTER_MAX: usize = 1_000;

pub(crate) async fn handle(
    context: Context,
    request: CreateDelegationTokenRequest,
) -> CreateDelegationTokenResponse {
    let requester = &context.connection.identity().principal;
    let owner = match request.owner_principal_name.as_deref() {
        None | Some("") => requester.clone(),
        Some(name) => {
            let kind = request.owner_principal_type.as_deref().unwrap_or(USER);
            Principal { kind: kind.to_owned(), name: name.to_owned() }
        }
    };
    let shown = shown_requester(&context, requester);
    let response = CreateDelegationTokenResponse {
        principal_type: owner.kind.as_str().into(),
        principal_name: owner.name.as_str().into(),
        token_requester_principal_type: shown.kind.into(),
        token_requester_principal_name: shown.name.into(),
        issue_timestamp_ms: -1,
        expiry_timestamp_ms: -1,
        max_timestamp_ms: -1,
        ..CreateDelegationTokenResponse::default()
    };
    match create(&context, owner, &request).await {
        Ok((token, hmac)) => CreateDelegationTokenResponse {
            issue_timestamp_ms: token.issued_at_ms,
            expiry_timestamp_ms: token.expires_at_ms,
            max_timestamp_ms: token.max_at_ms,
            token_id: token.id.into(),
            hmac: hmac.into(),
            ..response
        },
        Err(error) => CreateDelegationTokenResponse { error_code: error.code(), ..response },
    }
}

/// Returns the token and its HMAC.
async fn create(
    context: &Context,
    owner: Principal,
    request: &CreateDelegationTokenRequest,
) -> Result<(DelegationToken, Vec<u8>), ErrorCode> {
    let key = admit(context)?;
    if context.image.features.allows(MetadataKind::DelegationTokens).is_err() {
        return Err(ErrorCode::UnsupportedVersion);
    }
    let requester = context.connection.identity().principal.clone();
    if owner != requester
        && !context.is_authorized(Operation::CreateTokens, Resource::User(&owner.to_string()))
    {
        return Err(ErrorCode::DelegationTokenAuthorizationFailed);
    }
    let renewers = &request.renewers;
    if owner.kind != USER || renewers.iter().any(|one| one.principal_type.as_str() != USER) {
        return Err(ErrorCode::InvalidPrincipalType);
    }
    let (config, now_ms) = (&context.parts.config.sasl.tokens, context.parts.admin.time_ms());
    let max_at_ms = now_ms.saturating_add(limited(request.max_lifetime_ms, config.lifetime_max_ms));
    let token = DelegationToken {
        id: Uuid::random().map_err(|_| ErrorCode::UnknownServerError)?.to_string(),
        has_no_groups: owner == requester
            && *context.connection.groups.load_full() == LoginGroups::None,
        owner,
        requester,
        renewers: renewers.iter().map(|one| Principal::user(one.principal_name.as_str())).collect(),
        issued_at_ms: now_ms,
        expires_at_ms: now_ms.saturating_add(config.expiry_time_ms).min(max_at_ms),
        max_at_ms,
    };
    if token.encode().len() > TOKEN_SIZE_MAX {
        return Err(ErrorCode::InvalidRequest);
    }
    let tokens = context.image.delegation_tokens.values().map(|token| &token.value);
    let held =
        tokens.filter(|other| other.requester == token.requester && !other.has_expired(now_ms));
    if held.count() >= TOKENS_PER_REQUESTER_MAX {
        return Err(ErrorCode::PolicyViolation);
    }
    context.parts.admin.create_token(&token).await.map_err(|error| error.code)?;
    // A deletion of the user that came first could not take this token along.
    if has_lost_credential(context, &token.requester.name) {
        context.parts.admin.set_token_expiry(&token.id, None).await.map_err(|error| error.code)?;
        return Err(ErrorCode::DelegationTokenRequestNotAllowed);
    }
    audit(context, Operation::Create, &token, Some(token.expires_at_ms));
    let hmac = key.hmac(&token.id);
    Ok((token, hmac))
}

/// Whether a SCRAM credential of the user was deleted since the request arrived.
fn has_lost_credential(context: &Context, user: &str) -> bool {
    let image = context.parts.image.load();
    ScramMechanism::ALL.into_iter().any(|mechanism| {
        let before = context.image.scram_credential_id(user, mechanism);
        before.is_some() && before != image.scram_credential_id(user, mechanism)
    })
}
