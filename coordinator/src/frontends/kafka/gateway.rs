//! Bounds the connections of Kafka clients, and hands each over to a broker.
//!
//! A broker can be dead or frozen while it is still registered. So the brokers are tried in random
//! order, and the next one is dialled as soon as one fails or hesitates. The client is introduced
//! only to a broker that has answered.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use ottla_common::cluster_tree::{Endpoint, InterBrokerSecret};
use ottla_common::handover::{Admission, Destination, Handover, Introduction};
use ottla_common::log_throttle::LogThrottle;
use ottla_common::net::{
    ConnectionLimits, ConnectionPermit, LimitKeys, SharedLimits, host_port, resolve,
};
use ottla_common::tls::Stream;

use super::routes::Route;
use crate::limits::{HANDOVER_BROKERS_MAX, HANDOVER_HESITATION_MS, HANDOVER_TIMEOUT_MS};

const FAILURES_LOGGED_EVERY: Duration = Duration::from_secs(10);

const NOT_NAMED: &str = "it is on another machine and has no authentication, and the brokers have \
    listeners with different security; list those for clients in kafka.listener.name";

/// The way from a member's client ports to the brokers.
#[derive(Debug)]
pub(crate) struct Gateway {
    /// One for each connection of a Kafka client, whether or not a broker has taken it yet.
    places: SharedLimits,
    limits: ConnectionLimits,
    failures: LogThrottle,
}

/// A connection to a broker that has admitted the client.
#[derive(Debug)]
pub(super) struct Upstream {
    pub stream: Stream,
    pub route: Route,
}

#[derive(Debug)]
pub(super) enum NoUpstream {
    /// A broker does not accept the client's certificate, and has logged why.
    Refused,
    /// A broker has applied a rule or limit to the client, and no other has taken it.
    Declined(String),
    /// No broker has judged the client, for this reason.
    Unavailable(String),
}

impl Gateway {
    /// Holds at most `connections_max` at a time, and `connections_per_ip_max` of one address.
    pub(crate) fn new(connections_max: usize, connections_per_ip_max: usize) -> Self {
        let limits =
            ConnectionLimits { connections_max, connections_per_ip_max, ..ConnectionLimits::NONE };
        let keys = LimitKeys {
            connections_max: "connections.max or ulimit -Hn; Kafka's clients get a quarter",
            connections_per_ip_max: "connections.per.ip.max (in zoo.cfg: maxClientCnxns); Kafka's \
                clients get half, and one address at most half of all their places",
            ..LimitKeys::NONE
        };
        let failures = LogThrottle::new(FAILURES_LOGGED_EVERY);
        Self { places: SharedLimits::new(limits, keys), limits, failures }
    }

    /// `None` if there is no room for this client; that is logged.
    pub(super) fn place_for(&self, client: SocketAddr) -> Option<ConnectionPermit> {
        self.places.place_for(client)
    }

    /// Whether idle connections of this address should make room.
    pub(super) fn is_crowded_for(&self, address: IpAddr) -> bool {
        let is_nearly_full = |open: usize, limit: usize| open >= limit - limit / 4;
        is_nearly_full(self.places.counts().open, self.limits.connections_max)
            || is_nearly_full(self.places.open_from(address), self.limits.connections_per_ip_max)
    }

    pub(super) fn log_failure(&self, peer: SocketAddr, reason: &str) {
        if let Some(failures) = self.failures.count() {
            tracing::warn!(%peer, failures, "no broker takes a Kafka client: {reason}");
        }
    }
}

pub(super) async fn hand_over(
    client: &Introduction,
    mut routes: Vec<Route>,
    secret: &InterBrokerSecret,
    connect_timeout_ms: u64,
) -> Result<Upstream, NoUpstream> {
    let is_guarded = !client.is_local && routes.iter().any(|route| route.may_be_internal);
    if is_guarded && client.certificates.is_empty() {
        return Err(NoUpstream::Unavailable(NOT_NAMED.to_owned()));
    }
    // Only the broker knows whether the certificate is a login.
    let guarded = Introduction { needs_login: client.needs_login || is_guarded, ..client.clone() };
    let client = &guarded;
    fastrand::shuffle(&mut routes);
    routes.sort_by_key(|route| route.is_last_resort);
    routes.truncate(HANDOVER_BROKERS_MAX);
    let (mut waiting, mut dialling) = (routes.iter(), FuturesUnordered::new());
    let (mut failures, mut is_declined) = (Vec::new(), false);
    loop {
        dialling.extend(waiting.next().map(|route| dial(route, secret, connect_timeout_ms)));
        let hesitation = Duration::from_millis(HANDOVER_HESITATION_MS);
        let (route, dialled) = match tokio::time::timeout(hesitation, dialling.next()).await {
            Ok(Some(dialled)) => dialled,
            Ok(None) if is_declined => return Err(NoUpstream::Declined(failures.join("; "))),
            Ok(None) => return Err(NoUpstream::Unavailable(failures.join("; "))),
            Err(_) => continue,
        };
        let answer = match dialled {
            Ok(handover) => within(HANDOVER_TIMEOUT_MS, handover.introduce(client)).await,
            Err(reason) => Err(reason),
        };
        let reason = match answer {
            Ok((Admission::Admitted, stream)) => {
                return Ok(Upstream { stream, route: route.clone() });
            }
            Ok((Admission::Refused, _)) => return Err(NoUpstream::Refused),
            Ok((Admission::Declined, _)) => {
                is_declined = true;
                "declined; its log says why".to_owned()
            }
            Err(reason) => reason,
        };
        let Endpoint { listener, host, port, .. } = &route.endpoint;
        let (id, address) = (route.broker_id, host_port(host, port));
        failures.push(format!("broker {id} at {listener}://{address}: {reason}"));
    }
}

async fn dial<'a>(
    route: &'a Route,
    secret: &InterBrokerSecret,
    connect_timeout_ms: u64,
) -> (&'a Route, Result<Handover, String>) {
    let Endpoint { listener, host, port, .. } = &route.endpoint;
    // The client does not wait for a slow lookup. Its next attempt finds the result.
    let connecting = async { resolve(&host_port(host, port)).await?.connect().await };
    let socket = match within(connect_timeout_ms, connecting).await {
        Ok(socket) => socket,
        Err(reason) => return (route, Err(reason)),
    };
    let to = Destination { secret, broker_id: route.broker_id, listener };
    let tls_host = route.protocol.has_tls().then_some(host.as_str());
    (route, within(HANDOVER_TIMEOUT_MS, Handover::offer(socket, tls_host, to)).await)
}

async fn within<T, E: ToString>(
    timeout_ms: u64,
    step: impl Future<Output = Result<T, E>>,
) -> Result<T, String> {
    match tokio::time::timeout(Duration::from_millis(timeout_ms), step).await {
        Ok(done) => done.map_err(|error| error.to_string()),
        Err(_) => Err(format!("no answer within {timeout_ms} ms")),
    }
}

#[cfg(test)]
mod tests {
    use ottla_common::security_protocol::SecurityProtocol;
    use ottla_common::types::{BrokerId, Zxid};
    use tokio::net::TcpListener;

    use super::super::routes::tests::endpoint;
    use super::*;

    #[tokio::test]
    async fn an_internal_listener_takes_a_client_of_another_machine_only_with_a_login() {
        let secret = InterBrokerSecret::new([7; 32]);
        // The last is whether the broker must ask for a login, if it is dialled.
        for (is_local, certificates, expected) in
            [(false, 0, None), (false, 1, Some(true)), (true, 0, Some(false))]
        {
            let broker = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let route = Route {
                broker_id: BrokerId(1),
                broker_epoch: Zxid::default(),
                is_last_resort: false,
                may_be_internal: true,
                endpoint: endpoint("PLAINTEXT", broker.local_addr().unwrap().port()),
                protocol: SecurityProtocol::Plaintext,
            };
            let client = Introduction {
                address: "192.0.2.1:7".parse().unwrap(),
                is_local,
                needs_login: false,
                certificates: vec![vec![1_u8].into(); certificates],
            };
            let introduced = async {
                let own =
                    Destination { secret: &secret, broker_id: BrokerId(1), listener: "PLAINTEXT" };
                let socket = broker.accept().await.unwrap().0;
                Handover::accept(socket, None, own).await.unwrap().1
            };
            let needs_login = tokio::select! {
                _ = hand_over(&client, vec![route], &secret, HANDOVER_TIMEOUT_MS) => None,
                seen = introduced => Some(seen.needs_login),
            };
            assert_eq!(needs_login, expected);
        }
    }
}
