//! Why a login or a refresh has failed.

use super::answer::ProviderError;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OidcError {
    /// Nothing was decided, and a later attempt may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// The provider's decision.
    #[error("the identity provider refuses ({0}){advice}", advice = advice(.0))]
    Refused(ProviderError),
    /// An answer breaks the protocol, or the settings do not fit the provider.
    #[error("{0}")]
    Invalid(String),
    /// There are no tokens, or none that can be refreshed.
    #[error("{0}")]
    LoggedOut(String),
}

impl OidcError {
    /// The provider's error code, if it has refused.
    pub fn code(&self) -> Option<&'static str> {
        let Self::Refused(error) = self else { return None };
        Some(error.code)
    }
}

fn advice(error: &ProviderError) -> &'static str {
    match error.code {
        "invalid_client" => "; check oidc.client.id and oidc.client.secret",
        "unauthorized_client" | "unsupported_grant_type" => {
            "; check the client's secret, and that the provider allows it this flow"
        }
        "invalid_scope" | "invalid_resource" => "; check oidc.scope",
        "invalid_grant" => "; the session has expired or was revoked",
        _ => "",
    }
}
