//! Takes over the connections of clients that have dialled a coordinator, by the protocol of
//! [`ottla_common::handover`]. Such a client must pass the same checks as one that dials the
//! listener itself, with its own address and certificate.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use ottla_common::cluster_tree::InterBrokerSecret;
use ottla_common::handover::{self, Destination, Handover, Introduction};
use ottla_common::net::ListeningSockets;
use ottla_common::security_protocol::SecurityProtocol;
use ottla_common::types::BrokerId;
use parking_lot::Mutex;
use tokio::net::TcpStream;

use super::transport::ListenerTls;
use super::{Close, ConnectionInfo};

/// How long a new connection may be silent before it counts as a client's own. A coordinator
/// writes as soon as it is connected.
const FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(2);

/// The number of coordinators' addresses that a listener remembers.
const COORDINATORS_MAX: usize = 64;

/// Returns the current inter-broker secret.
pub(crate) type SecretSource = Arc<dyn Fn() -> Option<InterBrokerSecret> + Send + Sync>;

/// What one listener needs to take clients from coordinators.
pub(crate) struct Handovers {
    broker_id: BrokerId,
    secret: SecretSource,
    /// Whether the listener is bound to a loopback address, which no other machine can dial.
    is_on_loopback: bool,
    /// The addresses from which coordinators have proved who they are.
    coordinators: Mutex<BTreeSet<IpAddr>>,
}

/// A client that a coordinator has introduced, and that waits for the broker's answer.
pub(super) struct IntroducedClient {
    pub handover: Handover,
    /// The address with which the client would have arrived without the coordinator.
    pub address: SocketAddr,
    introduction: Introduction,
}

/// Whether a coordinator has opened this connection. Takes nothing from the socket.
pub(super) async fn is_handover(socket: &TcpStream, idle_timeout: Duration) -> bool {
    let (mut first, timeout) = ([0], FIRST_BYTE_TIMEOUT.min(idle_timeout));
    let peeked = tokio::time::timeout(timeout, socket.peek(&mut first)).await;
    matches!(peeked, Ok(Ok(1))) && first == [handover::FIRST_BYTE]
}

impl Handovers {
    pub(crate) fn new(broker_id: BrokerId, bound: &ListeningSockets, secret: SecretSource) -> Self {
        let is_on_loopback = bound.is_loopback();
        Self { broker_id, secret, is_on_loopback, coordinators: Mutex::default() }
    }

    pub(super) fn has_coordinator_at(&self, address: IpAddr) -> bool {
        self.coordinators.lock().contains(&address)
    }

    /// Authenticates the coordinator. `info` describes its connection.
    pub(super) async fn accept(
        &self,
        socket: TcpStream,
        info: &ConnectionInfo,
        tls: Option<&ListenerTls>,
    ) -> Result<IntroducedClient, Close> {
        let refused =
            |why: &str| Close::Refused(format!("cannot take a coordinator's client: {why}"));
        let secret = (self.secret)().ok_or_else(|| refused("there is no inter-broker secret"))?;
        let own =
            Destination { secret: &secret, broker_id: self.broker_id, listener: &info.listener };
        let accepted = Handover::accept(socket, tls.map(|tls| &tls.acceptor), own).await;
        let (handover, introduction) = accepted.map_err(|error| match error {
            // A coordinator dials several brokers if the first is slow, and keeps one.
            handover::HandoverError::Closed => Close::ByClient,
            error => refused(&error.to_string()),
        })?;
        let mut coordinators = self.coordinators.lock();
        if coordinators.len() >= COORDINATORS_MAX {
            coordinators.clear();
        }
        coordinators.insert(info.peer.ip());
        let address = address_of(&introduction, info.peer.ip());
        Ok(IntroducedClient { handover, address, introduction })
    }

    /// Whether a client at this address could dial the listener itself.
    pub(super) fn is_reachable_from(&self, client: SocketAddr) -> bool {
        !self.is_on_loopback || client.ip().is_loopback()
    }
}

impl IntroducedClient {
    /// Does what the listener's TLS handshake would have done. `info` describes the client.
    pub(super) fn authenticate(
        &self,
        info: &ConnectionInfo,
        tls: Option<&ListenerTls>,
    ) -> Result<(), Close> {
        let mut subject = None;
        if let Some(tls) = tls {
            let judged = tls.acceptor.judge(&self.introduction.certificates);
            subject = judged.map_err(|refusal| Close::Tls(refusal.to_string()))?;
            tls.identify(info, subject.as_deref())?;
        }
        if self.introduction.needs_login && !has_login(info.protocol, subject.as_deref()) {
            let reason = "the coordinator requires authentication, and this listener does not";
            return Err(Close::Refused(reason.to_owned()));
        }
        Ok(())
    }
}

fn has_login(protocol: SecurityProtocol, subject: Option<&str>) -> bool {
    protocol.has_sasl() || subject.is_some()
}

/// A client on the coordinator's machine has that machine's address. In particular, loopback there
/// is not loopback here, unless both are the same machine.
fn address_of(client: &Introduction, coordinator: IpAddr) -> SocketAddr {
    let own = client.address.ip().to_canonical();
    let keeps_own = if own.is_loopback() { coordinator.is_loopback() } else { !client.is_local };
    SocketAddr::new(if keeps_own { own } else { coordinator }, client.address.port())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_has_the_address_with_which_it_would_have_dialled_itself() {
        for (client, is_local, coordinator, expected) in [
            ("192.0.2.9", false, "192.0.2.1", "192.0.2.9"),
            ("192.0.2.9", false, "127.0.0.1", "192.0.2.9"),
            ("127.0.0.1", true, "192.0.2.1", "192.0.2.1"),
            ("127.0.0.2", true, "127.0.0.1", "127.0.0.2"),
            ("192.0.2.1", true, "127.0.0.1", "127.0.0.1"),
        ] {
            let address = SocketAddr::new(client.parse().unwrap(), 7);
            let client =
                Introduction { address, is_local, needs_login: false, certificates: Vec::new() };
            let seen = address_of(&client, coordinator.parse().unwrap());
            assert_eq!(seen.to_string(), format!("{expected}:7"));
        }
    }
}
