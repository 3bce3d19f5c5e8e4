//! Turns a client's JSON Web Token into a login. [`ottla_common::jwt`] verifies it. Pure.

use std::sync::Arc;

use ottla_common::acl::LoginGroups;
use ottla_common::jwt::{ExpectedClaims, JwtError, KeySet};
use ottla_common::principal::Principal;
use ottla_metadata::config::OauthConfig;
use serde_json::Value;

use super::group_claims;
use super::mechanism::{Login, LoginSource, shown};

#[derive(Debug)]
pub(super) struct TokenRefusal {
    pub error: JwtError,
    /// For the operator.
    pub reason: String,
}

/// `now_ms` is wall time.
pub(super) fn login(
    keys: &KeySet,
    token: &str,
    config: &OauthConfig,
    now_ms: i64,
) -> Result<Login, TokenRefusal> {
    let expected = ExpectedClaims {
        issuer: config.issuer.as_deref(),
        audiences: &config.audiences,
        clock_skew_ms: config.clock_skew_ms,
    };
    let verified = keys
        .verify(token, expected, now_ms)
        .map_err(|error| TokenRefusal { error, reason: error.explained(token, expected) })?;
    let refusal = |claim, reason| TokenRefusal { error: JwtError::Claim(claim), reason };
    let user = user_name(&verified.claims, config).map_err(|reason| refusal("sub", reason))?;
    let groups = group_claims::read(&verified.claims, &config.group_claims, config.requires_groups)
        .map_err(|cause| refusal("groups", format!("user {}: {cause}", shown(&user))))?;
    Ok(Login {
        principal: Principal::user(&user),
        source: LoginSource::SigningKey(verified.fingerprint),
        groups: Arc::new(LoginGroups::Claimed(groups)),
        expires_at_ms: Some(verified.expires_at_ms),
    })
}

fn user_name(claims: &Value, config: &OauthConfig) -> Result<String, String> {
    let OauthConfig { subject_claim, fallback_claim, .. } = config;
    let prefix = &config.fallback_prefix;
    if let Some(name) = name_in(claims, subject_claim)? {
        if !prefix.is_empty() && name.starts_with(prefix) {
            let (name, key) = (shown(name), OauthConfig::FALLBACK_PREFIX_KEY);
            return Err(format!("the name {name} in the claim {subject_claim} begins with {key}"));
        }
        return Ok(name.to_owned());
    }
    let missing =
        format!("the token has no claim {subject_claim} (sasl.oauthbearer.sub.claim.name)");
    let key = OauthConfig::FALLBACK_CLAIM_KEY;
    let Some(fallback) = fallback_claim else {
        return Err(format!("{missing}; if it is a service's, see {key}"));
    };
    let name = name_in(claims, fallback)?;
    let name = name.ok_or_else(|| format!("{missing}, and no claim {fallback} ({key})"))?;
    Ok(format!("{prefix}{name}"))
}

/// `None` only if the claim is missing, so that a person with an empty name is not taken for a
/// service.
fn name_in<'a>(claims: &'a Value, claim: &str) -> Result<Option<&'a str>, String> {
    match claims.get(claim) {
        None | Some(Value::Null) => Ok(None),
        Some(Value::String(name)) if !name.trim().is_empty() => Ok(Some(name)),
        Some(_) => Err(format!("the token's claim {claim} is not a name")),
    }
}

/// A warning if people's tokens usually have the fallback claim too.
pub(crate) fn fallback_warning(config: &OauthConfig) -> Option<String> {
    let fallback = config.fallback_claim.as_deref()?;
    let subject = &config.subject_claim;
    ["appid", "azp", "cid", "client_id", "oid", "sub"].contains(&fallback).then(|| {
        format!(
            "people's tokens may have the claim {fallback} too ({}): a person who gets a token \
             without {subject} authenticates under another name, which no Deny for the person \
             reaches",
            OauthConfig::FALLBACK_CLAIM_KEY
        )
    })
}

#[cfg(test)]
mod tests;
