//! Why a login or a refresh has failed.
//!
//! A provider may repeat a request in its error, with the code, the token or the client's secret.
//! So no text of such an answer is kept, except an error code that is listed here.

use serde_json::Value;

/// The codes of RFC 6749, 7009, 8628 and 8707, and of OpenID Connect Core.
const CODES: [&str; 18] = [
    "access_denied",
    "account_selection_required",
    "authorization_pending",
    "consent_required",
    "expired_token",
    "interaction_required",
    "invalid_client",
    "invalid_grant",
    "invalid_request",
    "invalid_scope",
    "invalid_target",
    "login_required",
    "server_error",
    "slow_down",
    "temporarily_unavailable",
    "unauthorized_client",
    "unsupported_grant_type",
    "unsupported_response_type",
];

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OidcError {
    /// Nothing was decided, and a later attempt may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// The provider's decision, with its error code.
    #[error("the identity provider refuses ({0}){advice}", advice = advice(.0))]
    Refused(&'static str),
    /// An answer breaks the protocol, or the settings do not fit the provider.
    #[error("{0}")]
    Invalid(String),
    /// There are no tokens, or none that can be refreshed.
    #[error("{0}")]
    LoggedOut(String),
}

impl OidcError {
    /// The error for the code in a provider's answer.
    pub(super) fn of_code(code: &str) -> Self {
        match known(code) {
            code @ ("server_error" | "temporarily_unavailable") => {
                Self::Unavailable(format!("the identity provider is out of order ({code})"))
            }
            code => Self::Refused(code),
        }
    }
}

/// The code in the JSON of an error, in a form that is safe to show.
pub(crate) fn error_code(answer: &Value) -> Option<&'static str> {
    answer.get("error")?.as_str().map(known)
}

fn known(code: &str) -> &'static str {
    CODES.into_iter().find(|known| *known == code).unwrap_or("an error code of its own")
}

fn advice(code: &str) -> &'static str {
    match code {
        "invalid_client" => "; check oidc.client.id and oidc.client.secret",
        "unauthorized_client" | "unsupported_grant_type" => {
            "; check the client's secret, and that the provider allows it this flow"
        }
        "invalid_scope" => "; check oidc.scope",
        "invalid_grant" => "; the login has expired or was withdrawn",
        _ => "",
    }
}
