//! A Kafka client that sends exactly one request at a time, in any version, without negotiation or
//! retries.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, bail};
use bytes::Bytes;
use ottla_protocol::request::{ApiRequest, encode_request};
use ottla_protocol::response::decode_response;
use ottla_protocol::wire::KafkaString;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The timeout for a response.
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub struct RawClient {
    socket: TcpStream,
    correlation_id: i32,
    client_id: KafkaString,
}

impl RawClient {
    pub async fn connect(address: SocketAddr) -> anyhow::Result<Self> {
        Self::on(TcpStream::connect(address).await?)
    }

    pub fn on(socket: TcpStream) -> anyhow::Result<Self> {
        socket.set_nodelay(true)?;
        Ok(Self { socket, correlation_id: 0, client_id: "raw".into() })
    }

    /// Sets the client ID for all later requests.
    pub fn named(self, client_id: &str) -> Self {
        Self { client_id: client_id.into(), ..self }
    }

    /// Sends a request without waiting for its response. Returns its correlation ID.
    pub async fn send<R: ApiRequest>(&mut self, version: i16, request: &R) -> anyhow::Result<i32> {
        self.correlation_id += 1;
        let client_id = Some(&self.client_id);
        let frame = encode_request(version, self.correlation_id, client_id, request)?;
        self.socket.write_all(&frame.to_bytes()?).await?;
        Ok(self.correlation_id)
    }

    pub async fn send_bytes(&mut self, bytes: &[u8]) -> anyhow::Result<()> {
        Ok(self.socket.write_all(bytes).await?)
    }

    /// The next response without its size, or `None` if the broker closed the connection.
    pub async fn receive_bytes(&mut self) -> anyhow::Result<Option<Bytes>> {
        let read = tokio::time::timeout(TIMEOUT, self.socket.read_u32()).await;
        let Ok(size) = read.context("no response after 30 s")? else { return Ok(None) };
        let mut bytes = vec![0; usize::try_from(size)?];
        self.socket.read_exact(&mut bytes).await?;
        Ok(Some(bytes.into()))
    }

    /// The next response, which must belong to the request `correlation_id` of type `R`.
    pub async fn receive<R: ApiRequest>(
        &mut self,
        version: i16,
        correlation_id: i32,
    ) -> anyhow::Result<R::Response> {
        let Some(bytes) = self.receive_bytes().await? else {
            bail!("the broker closed the connection")
        };
        let (found, response) = decode_response::<R::Response>(bytes, version)?;
        if found != correlation_id {
            bail!("got the response to request {found} instead of {correlation_id}")
        }
        Ok(response)
    }

    pub async fn call<R: ApiRequest>(
        &mut self,
        version: i16,
        request: &R,
    ) -> anyhow::Result<R::Response> {
        let correlation_id = self.send(version, request).await?;
        self.receive::<R>(version, correlation_id).await
    }
}
