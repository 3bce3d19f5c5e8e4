//! How a client secures its connections, from the properties that Kafka's clients use.

use ottla_protocol::frame::FrameError;
use tokio::net::TcpStream;

use super::error::ClientError;
use super::sasl::{SaslLogin, SaslMechanism};
use crate::config::{ConfigError, Settings};
use crate::net::{host_of, is_loopback_host};
use crate::security_protocol::SecurityProtocol;
use crate::tls::properties::SslProperties;
use crate::tls::{Connector, HandshakeError, Stream, TlsError};

const PROTOCOL: &str = "security.protocol";

/// The default is plaintext.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientSecurity {
    pub tls: Option<Connector>,
    pub sasl: Option<SaslLogin>,
}

impl ClientSecurity {
    /// Reads `security.protocol` and the `ssl.*` and `sasl.*` keys of Java's clients and of
    /// librdkafka, and the stores that they name. Other keys are left to the caller.
    pub fn from_properties(properties: &Settings) -> Result<Self, ConfigError> {
        let protocol = properties.read(PROTOCOL, SecurityProtocol::Plaintext, |protocol| {
            let parsed = protocol.trim().to_ascii_uppercase().parse();
            parsed.map_err(|_| "expected PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL".to_owned())
        })?;
        Ok(Self {
            tls: protocol.has_tls().then(|| connector(properties)).transpose()?,
            sasl: protocol
                .has_sasl()
                .then(|| SaslLogin::from_properties(properties))
                .transpose()?,
        })
    }

    /// A warning for the user, if logins to these brokers (`host:port`) send a password or a token
    /// unencrypted to another machine.
    pub fn exposure(&self, addresses: &[String]) -> Option<String> {
        let mechanism = &self.sasl.as_ref().filter(|_| self.tls.is_none())?.mechanism;
        let secret = match mechanism {
            SaslMechanism::Plain => "password",
            SaslMechanism::OauthBearer(_) => "token",
            SaslMechanism::Scram(_) | SaslMechanism::Token(_) | SaslMechanism::Gssapi(_) => {
                return None;
            }
        };
        let address = addresses.iter().find(|address| !is_loopback_host(host_of(address)))?;
        Some(format!(
            "{} sends the {secret} to {address} unencrypted; use security.protocol=SASL_SSL",
            mechanism.name()
        ))
    }

    /// Performs the TLS handshake with the broker at `address` (`host:port`), if TLS is in use.
    pub(super) async fn secure(
        &self,
        address: &str,
        socket: TcpStream,
    ) -> Result<Stream, ClientError> {
        const HINT: &str = "if its listener has no TLS, use security.protocol=PLAINTEXT or \
            SASL_PLAINTEXT";
        let Some(connector) = &self.tls else { return Ok(Stream::Plain(socket)) };
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        connector.connect(host, socket).await.map_err(|error| {
            let (address, reason) = (address.to_owned(), error.to_string());
            match error {
                HandshakeError::Refused(_) => ClientError::Tls { address, reason },
                HandshakeError::Plaintext => {
                    ClientError::Tls { address, reason: format!("{reason}; {HINT}") }
                }
                // A broker that is stopping does the same, so this one may be retried.
                HandshakeError::Closed => {
                    ClientError::Connect { address, reason: format!("{reason} ({HINT})") }
                }
                HandshakeError::Io(_) => ClientError::Connect { address, reason },
            }
        })
    }
}

fn connector(properties: &Settings) -> Result<Connector, ConfigError> {
    let value = |key: &str| properties.get(key).map(|setting| setting.value.clone());
    let options = SslProperties(&value).connector_options();
    options.and_then(|options| Connector::new(&options)).map_err(|error| {
        let setting = match &error {
            TlsError::Setting { key, .. } => properties.get(key),
            _ => None,
        };
        let place = setting.map_or("TLS settings", |setting| &setting.place).to_owned();
        ConfigError::Malformed { place, reason: error.to_string() }
    })
}

/// Recognizes the failures of TLS that show only at the first request: a listener that expects TLS
/// answers with an alert, and TLS 1.3 refuses a client's certificate after the client's handshake.
pub(super) fn explain_tls_failure(error: ClientError) -> ClientError {
    let ClientError::Disconnected { address, reason, .. } = &error else { return error };
    let reason = if reason.contains(&FrameError::OtherProtocol("TLS").to_string()) {
        "its listener expects TLS; use security.protocol=SSL or SASL_SSL".to_owned()
    } else if let Some((_, alert)) = reason.split_once("received fatal alert: ") {
        format!(
            "it refused this client's TLS handshake ({alert}); set ssl.keystore.location to a \
             certificate that it trusts"
        )
    } else {
        return error;
    };
    ClientError::Tls { address: address.clone(), reason }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_without_tls_to_another_machine_draws_a_warning() {
        let exposure = |mechanism: &str, address: &str| {
            let mut properties = Settings::new();
            let text = format!(
                "{PROTOCOL}=SASL_PLAINTEXT\nsasl.mechanism={mechanism}\nsasl.username=u\n\
                 sasl.password=p"
            );
            properties.add_properties("client.properties", &text).unwrap();
            ClientSecurity::from_properties(&properties).unwrap().exposure(&[address.to_owned()])
        };
        assert!(exposure("PLAIN", "kafka.example:9092").unwrap().contains("SASL_SSL"));
        assert_eq!(exposure("SCRAM-SHA-512", "kafka.example:9092"), None);
        for local in ["localhost:1", "127.0.0.2:1", "[::1]:1"] {
            assert_eq!(exposure("PLAIN", local), None);
        }
    }
}
