//! The errors of the schema registry's client.

use ottla_common::kafka_client::ClientError;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RegistryError {
    #[error("invalid URL of a schema registry {0:?}: expected http://HOST:PORT or https://…")]
    InvalidUrl(String),
    #[error("cannot reach the schema registry at {url}: {reason}")]
    Unreachable { url: String, reason: String },
    /// `code` is the registry's `error_code`, or else the status.
    #[error("{message}{}", advice(*.status))]
    Refused { status: u16, code: i64, message: String },
    #[error("{url} does not answer like a schema registry: {reason}")]
    Unexpected { url: String, reason: String },
    /// A schema cannot be parsed, or does not have what was asked for.
    #[error("{0}")]
    Schema(String),
    #[error("not looked up, because too many other look-ups have failed")]
    NotLookedUp,
    #[error("cannot find the cluster's schema registry: {0}")]
    Cluster(ClientError),
}

impl RegistryError {
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Refused { status: 404, .. })
    }

    pub fn is_denied(&self) -> bool {
        matches!(self, Self::Refused { status: 401 | 403, .. })
    }
}

fn advice(status: u16) -> &'static str {
    match status {
        401 => {
            " (authenticate to the registry with basic.auth.user.info=USER:PASSWORD in the \
             properties, or with your broker credentials by setting \
             basic.auth.credentials.source=SASL_INHERIT)"
        }
        _ => "",
    }
}
