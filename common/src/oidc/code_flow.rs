//! The authorization code flow (OpenID Connect Core, section 3.1), with PKCE (RFC 7636) and the
//! check of the issuer in its response (RFC 9207).

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::digest::{SHA256, digest};

use super::answer::ProviderError;
use super::error::OidcError;
use super::provider::{IdentityProvider, unavailable, with_query};
use super::tokens::{PersonTokens, invalid};
use crate::config::Secret;
use crate::mac::secrets_equal;

/// One attempt to log in. The caller ties it to a browser, and redeems it once.
#[derive(Clone, Debug)]
pub struct CodeRequest {
    pub redirect_uri: String,
    pub state: String,
    pub nonce: String,
    /// At least 43 characters of base64url.
    pub verifier: Secret,
}

impl CodeRequest {
    /// Whether these parameters of a redirect answer this request.
    pub fn is_answered_by(&self, response: &[(String, String)]) -> bool {
        let state = single(response, "state").ok().flatten();
        state.is_some_and(|state| secrets_equal(state.as_bytes(), self.state.as_bytes()))
    }
}

impl IdentityProvider {
    /// Where the browser goes to log in.
    pub async fn authorization_url(&self, request: &CodeRequest) -> Result<String, OidcError> {
        let discovered = self.discover().await?;
        if discovered.lacks_s256 {
            return Err(invalid("does not offer PKCE with S256"));
        }
        let challenge = challenge(&request.verifier);
        let mut query = vec![
            ("response_type", "code"),
            ("client_id", &self.config.client_id),
            ("redirect_uri", &request.redirect_uri),
        ];
        query.extend(self.config.purpose());
        query.extend([
            ("state", request.state.as_str()),
            ("nonce", &request.nonce),
            ("code_challenge", &challenge),
            ("code_challenge_method", "S256"),
        ]);
        Ok(with_query(&discovered.authorization_url, &query))
    }

    /// Checks the parameters with which the browser has come back, and exchanges their code.
    pub async fn redeem(
        &self,
        request: &CodeRequest,
        response: &[(String, String)],
    ) -> Result<PersonTokens, OidcError> {
        if !request.is_answered_by(response) {
            return Err(wrong_response("has the state of another sign-in"));
        }
        // Also before an error is believed: it may come from another provider.
        match single(response, "iss")? {
            Some(issuer) if issuer != self.issuer() => {
                return Err(wrong_response("names another issuer than oidc.issuer"));
            }
            None if self.discover().await?.names_issuer => {
                return Err(wrong_response("names no issuer"));
            }
            _ => {}
        }
        if let Some(code) = single(response, "error")? {
            let description = single(response, "error_description")?.unwrap_or_default();
            // A visitor can write this text, so hiding the client's secret in it would confirm
            // guesses. The endpoint that sends it never gets that secret.
            let error = ProviderError::new(code, description, &[]);
            if error.is_outage() {
                return Err(unavailable(self.issuer(), &error.to_string()));
            }
            return Err(OidcError::Refused(error));
        }
        let form = [
            ("grant_type", "authorization_code"),
            ("code", single(response, "code")?.ok_or_else(|| wrong_response("has no code"))?),
            ("redirect_uri", &request.redirect_uri),
            ("code_verifier", request.verifier.expose()),
        ];
        self.first_tokens(&form, Some(&request.nonce)).await
    }
}

pub(super) fn challenge(verifier: &Secret) -> String {
    URL_SAFE_NO_PAD.encode(digest(&SHA256, verifier.expose().as_bytes()))
}

/// RFC 6749, section 3.1: no parameter may come twice.
fn single<'a>(response: &'a [(String, String)], name: &str) -> Result<Option<&'a str>, OidcError> {
    let mut values = response.iter().filter(|(key, _)| key == name).map(|(_, value)| &**value);
    match (values.next(), values.next()) {
        (value, None) => Ok(value),
        _ => Err(wrong_response(&format!("repeats the parameter {name}"))),
    }
}

fn wrong_response(fault: &str) -> OidcError {
    OidcError::Invalid(format!("the response to the sign-in {fault}"))
}
