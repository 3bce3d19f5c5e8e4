//! Why TLS cannot be set up, and why a handshake failed.

use std::io::{self, ErrorKind};

use tokio_rustls::rustls::{self, AlertDescription, CertificateError, InvalidMessage};

use super::store_source::Store;

/// Why TLS cannot be set up. No message contains a password.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// Keys or certificates cannot be used.
    #[error("{place}: {reason}")]
    Store {
        /// The file, or the setting that holds the text.
        place: String,
        reason: String,
    },
    /// A setting is invalid or missing.
    #[error("{key}: {reason}")]
    Setting { key: &'static str, reason: String },
    #[error("set up TLS: {0}")]
    Tls(#[from] rustls::Error),
}

impl TlsError {
    pub(super) fn store(store: &Store, reason: impl ToString) -> Self {
        Self::Store { place: store.source.to_string(), reason: reason.to_string() }
    }

    pub fn setting(key: &'static str, reason: impl ToString) -> Self {
        Self::Setting { key, reason: reason.to_string() }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    #[error("the peer does not speak TLS")]
    Plaintext,
    /// What health checks do, and servers without TLS.
    #[error("the peer closed the connection during the TLS handshake")]
    Closed,
    /// One side does not accept the other. Trying again does not help.
    #[error("TLS handshake failed: {0}")]
    Refused(String),
    #[error("TLS handshake failed: {0}")]
    Io(io::Error),
}

impl From<io::Error> for HandshakeError {
    fn from(error: io::Error) -> Self {
        match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
            Some(rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType)) => {
                Self::Plaintext
            }
            Some(refusal) => Self::Refused(explain(refusal)),
            None => match error.kind() {
                ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => {
                    Self::Closed
                }
                _ => Self::Io(error),
            },
        }
    }
}

impl From<HandshakeError> for io::Error {
    fn from(error: HandshakeError) -> Self {
        Self::other(error)
    }
}

/// Puts the common failures into words that suggest a next step.
pub(super) fn explain(error: &rustls::Error) -> String {
    use AlertDescription::{BadCertificate, CertificateUnknown, UnknownCA};
    match error {
        rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer) => {
            "no authority in the trust store has signed the peer's certificate".to_owned()
        }
        rustls::Error::NoCertificatesPresented => {
            "a client certificate is required, and the peer presented none".to_owned()
        }
        rustls::Error::AlertReceived(alert @ (UnknownCA | BadCertificate | CertificateUnknown)) => {
            format!("the peer does not accept our certificate ({alert:?}); check its trust store")
        }
        // May quote names from the peer's certificate.
        other => other.to_string().replace(char::is_control, "?"),
    }
}
