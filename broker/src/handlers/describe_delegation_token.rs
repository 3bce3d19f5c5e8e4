//! DescribeDelegationToken (key 41), versions 1 to 3 (KIP-48).
//!
//! Behaviour:
//! - Lists tokens with their HMACs: those that the client owns, requested or may renew, and those
//!   for which it has Describe on the token or DescribeTokens on the owner.
//! - With a list of principals, only tokens of which one of them is the owner, the requester or a
//!   renewer; an empty list finds none.
//!
//! Version notes: 2 flexible; 3 the requester.
//!
//! Missing: nothing.

use std::collections::BTreeSet;

use ottla_common::cluster_tree::DelegationToken;
use ottla_common::principal::Principal;
use ottla_protocol::messages::describe_delegation_token::response::{
    DescribedDelegationToken, DescribedDelegationTokenRenewer,
};
use ottla_protocol::messages::describe_delegation_token::{
    DescribeDelegationTokenRequest, DescribeDelegationTokenResponse,
};

use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use super::shared::delegation_tokens::{admit, shown_requester};
use crate::security::delegation::TokenKey;

pub(crate) fn handle(
    context: &Context,
    request: DescribeDelegationTokenRequest,
) -> DescribeDelegationTokenResponse {
    let key = match admit(context) {
        Ok(key) => key,
        Err(error) => {
            return DescribeDelegationTokenResponse {
                error_code: error.code(),
                ..Default::default()
            };
        }
    };
    let named: Option<BTreeSet<(&str, &str)>> = request.owners.as_ref().map(|owners| {
        owners
            .iter()
            .map(|one| (one.principal_type.as_str(), one.principal_name.as_str()))
            .collect()
    });
    let is_asked = |token: &DelegationToken| {
        let mut managers = [&token.owner, &token.requester].into_iter().chain(&token.renewers);
        named
            .as_ref()
            .is_none_or(|named| managers.any(|one| named.contains(&(&*one.kind, &*one.name))))
    };
    let tokens = context.image.delegation_tokens.values().map(|token| &*token.value);
    let tokens = tokens.filter(|token| is_asked(token) && is_visible(context, token));
    let tokens = tokens.map(|token| described(context, token, &key)).collect();
    DescribeDelegationTokenResponse { tokens, ..DescribeDelegationTokenResponse::default() }
}

fn is_visible(context: &Context, token: &DelegationToken) -> bool {
    token.is_managed_by(&context.connection.identity().principal)
        || context
            .is_authorized_unaudited(Operation::Describe, Resource::DelegationToken(&token.id))
        || context.is_authorized_unaudited(
            Operation::DescribeTokens,
            Resource::User(&token.owner.to_string()),
        )
}

fn described(
    context: &Context,
    token: &DelegationToken,
    key: &TokenKey,
) -> DescribedDelegationToken {
    let requester = shown_requester(context, &token.requester);
    let renewer = |renewer: &Principal| DescribedDelegationTokenRenewer {
        principal_type: renewer.kind.as_str().into(),
        principal_name: renewer.name.as_str().into(),
        ..DescribedDelegationTokenRenewer::default()
    };
    DescribedDelegationToken {
        principal_type: token.owner.kind.as_str().into(),
        principal_name: token.owner.name.as_str().into(),
        token_requester_principal_type: requester.kind.into(),
        token_requester_principal_name: requester.name.into(),
        issue_timestamp: token.issued_at_ms,
        expiry_timestamp: token.expires_at_ms,
        max_timestamp: token.max_at_ms,
        token_id: token.id.as_str().into(),
        hmac: key.hmac(&token.id).into(),
        renewers: token.renewers.iter().map(renewer).collect(),
        ..DescribedDelegationToken::default()
    }
}
