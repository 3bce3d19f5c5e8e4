//! Turns a client's JSON Web Token into a login. [`ottla_common::jwt`] verifies it. Pure.

pub(crate) use ottla_common::jwt::JwtError;
use ottla_common::jwt::{self, ExpectedClaims, VerifiedToken, text};
use ottla_common::principal::Principal;
use ottla_metadata::config::OauthConfig;

use super::mechanism::{Login, LoginSource};

/// The keys with which a provider signs.
#[derive(Debug, Default)]
pub(crate) struct KeySet(jwt::KeySet);

impl KeySet {
    pub(crate) fn parse(json: &[u8]) -> Result<Self, String> {
        jwt::KeySet::parse(json).map(Self)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn has(&self, fingerprint: &[u8; 32]) -> bool {
        self.0.has(fingerprint)
    }

    pub(super) fn lacks_key_of(&self, token: &str) -> bool {
        self.0.lacks_key_of(token)
    }

    /// `now_ms` is wall time.
    pub(crate) fn verify(
        &self,
        token: &str,
        config: &OauthConfig,
        now_ms: i64,
    ) -> Result<Login, JwtError> {
        let expected = ExpectedClaims {
            issuer: config.issuer.as_deref(),
            audiences: &config.audiences,
            clock_skew_ms: config.clock_skew_ms,
        };
        login(&self.0.verify(token, expected, now_ms)?, config)
    }
}

fn login(token: &VerifiedToken, config: &OauthConfig) -> Result<Login, JwtError> {
    let claims = &token.claims;
    let subject = text(claims, &config.subject_claim).filter(|name| !name.trim().is_empty());
    Ok(Login {
        principal: Principal::user(subject.ok_or(JwtError::Claim("of the subject"))?),
        source: LoginSource::SigningKey(token.fingerprint),
        groups: Default::default(),
        expires_at_ms: Some(token.expires_at_ms),
    })
}

#[cfg(test)]
mod tests;
