//! How a coordinator hands a Kafka client's connection over to a broker. It dials the listener that
//! the client would have dialled, and introduces the client. After that the connection carries the
//! client's own bytes, login included.
//!
//! ```text
//! coordinator   PREAMBLE; then TLS begins, if the listener has it
//! coordinator   nonce (32 bytes)
//! broker        nonce (32 bytes), proof (32 bytes)
//! coordinator   size (u32, big-endian), `Introduction` in MessagePack, proof (32 bytes)
//! broker        `Admission` (1 byte)
//! ```
//!
//! A proof is an HMAC-SHA256 with the inter-broker secret, which the coordinator has in its tree.
//! It covers a label for the side, the broker's ID, the listener's name, both nonces and, from the
//! coordinator, the introduction. With TLS it also covers a value that only the two ends of this
//! session share (RFC 9266). So neither side checks a certificate of the other, and nobody between
//! them can read a client's password.

use std::io;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::cluster_tree::InterBrokerSecret;
use crate::mac::{hmac_sha256, secrets_equal};
use crate::tls::{self, Acceptor, Stream};
use crate::types::BrokerId;

/// Begins neither a Kafka request, whose size would be negative, nor a TLS record.
pub const FIRST_BYTE: u8 = 0xf0;

/// The last byte is the version.
const PREAMBLE: [u8; 5] = [FIRST_BYTE, b'O', b'T', b'L', 1];

/// rustls accepts certificate chains of up to 64 KiB.
const INTRODUCTION_SIZE_MAX: u32 = 68 * 1024;

const BROKER: &[u8] = b"ottla handover broker";
const COORDINATOR: &[u8] = b"ottla handover coordinator";

/// What a coordinator knows about a client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Introduction {
    pub address: SocketAddr,
    /// Whether the client runs on the coordinator's machine.
    pub is_local: bool,
    /// Whether the coordinator serves nobody without a login. The broker must then admit the client
    /// only with one: a firewall may be all that protects its listener.
    pub needs_login: bool,
    /// In DER, the client's own first. The client has proved that it has the key; whether the chain
    /// counts is for the broker to decide.
    pub certificates: Vec<ByteBuf>,
}

/// A broker's answer to an introduction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    Admitted = 0,
    /// The client's certificate is missing or not accepted.
    Refused = 1,
    /// The listener does not serve this address or is full, or it has no login although the client
    /// needs one. Another broker may take the client.
    Declined = 2,
}

#[derive(Debug, thiserror::Error)]
pub enum HandoverError {
    #[error("{0}")]
    Io(io::Error),
    #[error("the peer closed the connection")]
    Closed,
    #[error("malformed message in the handover of a client")]
    Malformed,
    #[error("the peer is another server than expected, or does not know this cluster's secret")]
    WrongProof,
}

impl From<io::Error> for HandoverError {
    fn from(error: io::Error) -> Self {
        use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
        match error.kind() {
            BrokenPipe | ConnectionReset | UnexpectedEof => Self::Closed,
            _ => Self::Io(error),
        }
    }
}

/// The listener that takes the client. Both sides must mean the same.
#[derive(Clone, Copy, Debug)]
pub struct Destination<'a> {
    pub secret: &'a InterBrokerSecret,
    pub broker_id: BrokerId,
    pub listener: &'a str,
}

/// A connection between a coordinator and a broker, before it carries a client's bytes.
#[derive(Debug)]
pub struct Handover {
    stream: Stream,
    /// Derived from the secret and from all that identifies this connection.
    key: [u8; 32],
}

impl Handover {
    /// The coordinator's first step. Ends when the broker has proved who it is. `tls_host` is the
    /// name that was dialled, if the listener has TLS. The caller limits the duration of all steps.
    pub async fn offer(
        mut socket: TcpStream,
        tls_host: Option<&str>,
        to: Destination<'_>,
    ) -> Result<Self, HandoverError> {
        socket.write_all(&PREAMBLE).await?;
        let stream = match tls_host {
            None => Stream::Plain(socket),
            Some(host) => tls::connect_to_anyone(host, socket).await.map_err(io::Error::from)?,
        };
        let (mut handover, own) = (Self { stream, key: [0; 32] }, nonce()?);
        handover.send(&own).await?;
        let other = handover.receive().await?;
        handover.derive_key(to, &own, &other)?;
        handover.check_proof(BROKER, &[]).await?;
        Ok(handover)
    }

    /// The coordinator's second step.
    pub async fn introduce(
        mut self,
        client: &Introduction,
    ) -> Result<(Admission, Stream), HandoverError> {
        let body = rmp_serde::to_vec_named(client).map_err(|_| HandoverError::Malformed)?;
        let size = u32::try_from(body.len()).map_err(|_| HandoverError::Malformed)?;
        let proof = self.proof(COORDINATOR, &body);
        self.send(&[size.to_be_bytes().as_slice(), &body, &proof].concat()).await?;
        let code = self.stream.read_u8().await?;
        let all = [Admission::Admitted, Admission::Refused, Admission::Declined];
        let admission = all.into_iter().find(|admission| *admission as u8 == code);
        Ok((admission.ok_or(HandoverError::Malformed)?, self.stream))
    }

    /// The broker's first step, for a connection that begins with [`FIRST_BYTE`]. Ends when a
    /// coordinator has proved who it is, and has introduced its client.
    pub async fn accept(
        mut socket: TcpStream,
        acceptor: Option<&Acceptor>,
        own: Destination<'_>,
    ) -> Result<(Self, Introduction), HandoverError> {
        let mut preamble = [0; PREAMBLE.len()];
        socket.read_exact(&mut preamble).await?;
        if preamble != PREAMBLE {
            return Err(HandoverError::Malformed);
        }
        let stream = match acceptor {
            None => Stream::Plain(socket),
            Some(acceptor) => acceptor.accept_anyone(socket).await.map_err(io::Error::from)?,
        };
        let (mut handover, own_nonce) = (Self { stream, key: [0; 32] }, nonce()?);
        let other = handover.receive().await?;
        handover.derive_key(own, &other, &own_nonce)?;
        let proof = handover.proof(BROKER, &[]);
        handover.send(&[own_nonce, proof].concat()).await?;
        let size = handover.stream.read_u32().await?;
        if size > INTRODUCTION_SIZE_MAX {
            return Err(HandoverError::Malformed);
        }
        let mut body = Vec::new();
        (&mut handover.stream).take(size.into()).read_to_end(&mut body).await?;
        handover.check_proof(COORDINATOR, &body).await?;
        let client = rmp_serde::from_slice(&body).map_err(|_| HandoverError::Malformed)?;
        Ok((handover, client))
    }

    /// The broker's second step.
    pub async fn answer(mut self, admission: Admission) -> Result<Stream, HandoverError> {
        self.send(&[admission as u8]).await?;
        Ok(self.stream)
    }

    pub fn socket(&self) -> &TcpStream {
        self.stream.socket()
    }

    fn derive_key(
        &mut self,
        destination: Destination<'_>,
        coordinators_nonce: &[u8; 32],
        brokers_nonce: &[u8; 32],
    ) -> io::Result<()> {
        let Destination { secret, broker_id, listener } = destination;
        let (binding, id) = (self.stream.channel_binding()?, broker_id.0.to_be_bytes());
        // Only the last part varies in size.
        let parts: [&[u8]; 6] =
            [&PREAMBLE, coordinators_nonce, brokers_nonce, &binding, &id, listener.as_bytes()];
        self.key = hmac_sha256(secret.key(), &parts);
        Ok(())
    }

    fn proof(&self, side: &[u8], message: &[u8]) -> [u8; 32] {
        hmac_sha256(&self.key, &[side, message])
    }

    async fn check_proof(&mut self, side: &[u8], message: &[u8]) -> Result<(), HandoverError> {
        let received = self.receive().await?;
        let is_right = secrets_equal(&self.proof(side, message), &received);
        is_right.then_some(()).ok_or(HandoverError::WrongProof)
    }

    async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes).await?;
        self.stream.flush().await
    }

    async fn receive(&mut self) -> io::Result<[u8; 32]> {
        let mut bytes = [0; 32];
        self.stream.read_exact(&mut bytes).await?;
        Ok(bytes)
    }
}

fn nonce() -> io::Result<[u8; 32]> {
    let mut nonce = [0; 32];
    getrandom::fill(&mut nonce)?;
    Ok(nonce)
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;
    use crate::tls::{AcceptorOptions, Store};

    async fn sockets() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let dialled = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        (dialled, listener.accept().await.unwrap().0)
    }

    fn destination(secret: &InterBrokerSecret) -> Destination<'_> {
        Destination { secret, broker_id: BrokerId(1), listener: "A" }
    }

    fn client() -> Introduction {
        let (address, certificates) = ("192.0.2.1:7".parse().unwrap(), vec![vec![1, 2].into()]);
        Introduction { address, is_local: false, needs_login: true, certificates }
    }

    fn acceptor() -> Acceptor {
        let file = concat!(env!("CARGO_MANIFEST_DIR"), "/src/tls/fixtures/server.pem");
        Acceptor::new(&AcceptorOptions::new(Store::file(file))).unwrap()
    }

    #[tokio::test]
    async fn the_broker_learns_the_client_and_the_coordinator_the_answer() {
        let secret = InterBrokerSecret::new([7; 32]);
        for acceptor in [None, Some(acceptor())] {
            let ((dialled, accepted), to) = (sockets().await, destination(&secret));
            let coordinator = async {
                let offered = Handover::offer(dialled, acceptor.as_ref().map(|_| "h"), to).await;
                offered.unwrap().introduce(&client()).await.unwrap().0
            };
            let broker = async {
                let (handover, introduced) =
                    Handover::accept(accepted, acceptor.as_ref(), to).await.unwrap();
                (introduced, handover.answer(Admission::Declined).await.unwrap())
            };
            let (admission, (introduced, _stream)) = tokio::join!(coordinator, broker);
            assert_eq!((admission, introduced), (Admission::Declined, client()));
        }
    }

    #[tokio::test]
    async fn another_secret_broker_or_listener_gets_no_client() {
        let [secret, other] = [[7; 32], [8; 32]].map(InterBrokerSecret::new);
        let to = destination(&secret);
        let (broker_id, listener) = (BrokerId(2), "B");
        for own in
            [destination(&other), Destination { broker_id, ..to }, Destination { listener, ..to }]
        {
            let (dialled, accepted) = sockets().await;
            let (offered, _) = tokio::join!(
                Handover::offer(dialled, None, to),
                Handover::accept(accepted, None, own)
            );
            assert!(matches!(offered, Err(HandoverError::WrongProof)));
        }
    }

    #[tokio::test]
    async fn an_introduction_without_the_secret_is_refused() {
        let secret = InterBrokerSecret::new([7; 32]);
        let ((dialled, accepted), to) = (sockets().await, destination(&secret));
        let stranger = async {
            let offered = Handover::offer(dialled, None, to).await.unwrap();
            Handover { key: [0; 32], ..offered }.introduce(&client()).await
        };
        let (_, accepted) = tokio::join!(stranger, Handover::accept(accepted, None, to));
        assert!(matches!(accepted, Err(HandoverError::WrongProof)));
    }

    #[tokio::test]
    async fn a_proxy_that_decrypts_the_connection_is_noticed() {
        let (secret, acceptor) = (InterBrokerSecret::new([7; 32]), acceptor());
        let ((dialled, mut front), (mut back, accepted)) = (sockets().await, sockets().await);
        let proxy = async {
            front.read_exact(&mut [0; PREAMBLE.len()]).await.unwrap();
            back.write_all(&PREAMBLE).await.unwrap();
            let mut front = acceptor.accept(front).await.unwrap();
            let mut back = tls::connect_to_anyone("h", back).await.unwrap();
            let _ = tokio::io::copy_bidirectional(&mut front, &mut back).await;
        };
        let to = destination(&secret);
        let (offering, accepting) = (
            Handover::offer(dialled, Some("h"), to),
            Handover::accept(accepted, Some(&acceptor), to),
        );
        let (offered, ..) = tokio::join!(offering, accepting, proxy);
        assert!(matches!(offered, Err(HandoverError::WrongProof)));
    }
}
