//! Connections to other brokers, authenticated on both sides with the cluster's secret.

use ottla_common::kafka_client::{ClientError, ClientOptions, Connection};
use ottla_common::net::host_port;
use ottla_common::types::BrokerId;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::sasl_authenticate::{
    SaslAuthenticateRequest, SaslAuthenticateResponse,
};
use ottla_protocol::messages::sasl_handshake::SaslHandshakeRequest;

use crate::security::inter_broker::{HandshakeError, MECHANISM, Nonce, Secret, hello};

#[derive(Debug, thiserror::Error)]
pub enum PeerError {
    /// It is not registered, or has no endpoint for the inter-broker listener.
    #[error("broker {0} is not registered")]
    NotThere(BrokerId),
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("handshake with another broker: {0}")]
    Handshake(#[from] HandshakeError),
    #[error("another broker refuses the handshake: {code:?} {message}")]
    Refused {
        code: ErrorCode,
        /// Empty if the other broker sent none.
        message: String,
    },
    #[error("cannot get random bytes from the system: {0}")]
    Randomness(#[from] getrandom::Error),
}

/// Opens connections to other brokers.
#[derive(Debug)]
pub struct Dialler {
    pub broker_id: BrokerId,
    /// The name of the inter-broker listener.
    pub listener: String,
    pub options: ClientOptions,
}

impl Dialler {
    /// Connects to a broker and authenticates both sides.
    pub(super) async fn connect(
        &self,
        image: &MetadataImage,
        peer: BrokerId,
        purpose: &str,
    ) -> Result<Connection, PeerError> {
        let registered = image.brokers.get(&peer);
        let endpoint = registered.and_then(|broker| broker.endpoint(&self.listener));
        let endpoint = endpoint.ok_or(PeerError::NotThere(peer))?;
        let client_id = format!("broker-{}-{purpose}", self.broker_id);
        let options = ClientOptions { client_id, ..self.options.clone() };
        let connection =
            Connection::connect(&host_port(&endpoint.host, endpoint.port), &options).await?;
        self.prove(&connection, peer, Secret::of(image)?).await?;
        Ok(connection)
    }

    async fn prove(
        &self,
        connection: &Connection,
        peer: BrokerId,
        secret: Secret<'_>,
    ) -> Result<(), PeerError> {
        let mechanism = SaslHandshakeRequest { mechanism: MECHANISM.into() };
        let response = connection.send(&mechanism).await?;
        accepted(response.error_code, None)?;
        let mut nonce = Nonce::default();
        getrandom::fill(&mut nonce)?;
        let hello = hello(self.broker_id, peer, nonce);
        let challenge = authenticate(connection, hello.clone()).await?;
        let answer = secret.answer(&hello, &challenge.auth_bytes)?;
        authenticate(connection, answer).await.map(drop)
    }
}

async fn authenticate(
    connection: &Connection,
    auth_bytes: Vec<u8>,
) -> Result<SaslAuthenticateResponse, PeerError> {
    let request = SaslAuthenticateRequest {
        auth_bytes: auth_bytes.into(),
        ..SaslAuthenticateRequest::default()
    };
    let response = connection.send(&request).await?;
    let message = response.error_message.as_ref().map(ToString::to_string);
    accepted(response.error_code, message)?;
    Ok(response)
}

fn accepted(error_code: i16, message: Option<String>) -> Result<(), PeerError> {
    match ErrorCode::from_code(error_code) {
        ErrorCode::None => Ok(()),
        code => Err(PeerError::Refused { code, message: message.unwrap_or_default() }),
    }
}
