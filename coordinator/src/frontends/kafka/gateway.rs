//! Finds a broker for a Kafka client, and hands the client's connection over to it.
//!
//! A broker can be dead or frozen while it is still registered. So the brokers are tried in random
//! order, and the next one is dialled as soon as one fails or hesitates. The client is introduced
//! only to a broker that has answered.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use ottla_common::cluster_tree::{BrokerRegistration, Endpoint, InterBrokerSecret};
use ottla_common::handover::{Admission, Destination, Handover, Introduction};
use ottla_common::log_throttle::LogThrottle;
use ottla_common::net::{ConnectionLimits, ConnectionPermit, LimitKeys, SharedLimits, host_port};
use ottla_common::security_protocol::SecurityProtocol;
use ottla_common::tls::Stream;
use ottla_common::types::{BrokerId, Zxid};
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::limits::{HANDOVER_BROKERS_MAX, HANDOVER_HESITATION_MS, HANDOVER_TIMEOUT_MS};
use crate::tree::Tree;

const FAILURES_LOGGED_EVERY: Duration = Duration::from_secs(10);

const NOT_NAMED: &str = "it is on another machine and has no login, and the brokers have listeners \
    with different security; list those for clients in kafka.listener.name";

/// The way from a member's client ports to the brokers.
#[derive(Debug)]
pub(crate) struct Gateway {
    /// One for each connection that is handed over.
    places: Arc<Semaphore>,
    places_max: usize,
    /// The same connections, by the address of the client.
    addresses: SharedLimits,
    failures: LogThrottle,
}

/// A listener of a broker that takes clients from coordinators.
#[derive(Clone, Debug)]
pub(super) struct Route {
    pub broker_id: BrokerId,
    /// The zxid of the broker's registration.
    pub broker_epoch: Zxid,
    is_stopping: bool,
    may_be_internal: bool,
    endpoint: Endpoint,
    protocol: SecurityProtocol,
}

/// The listeners that may suit a client: at most one of each kind for each broker.
#[derive(Debug, Default)]
pub(super) struct Routes {
    pub with_sasl: Vec<Route>,
    pub without_sasl: Vec<Route>,
}

/// A connection to a broker that has admitted the client.
#[derive(Debug)]
pub(super) struct Upstream {
    pub stream: Stream,
    pub route: Route,
    pub place: (OwnedSemaphorePermit, ConnectionPermit),
}

#[derive(Debug)]
pub(super) enum NoUpstream {
    /// A broker does not accept the client's certificate, and has logged why.
    Refused,
    /// No broker takes the client, or there is no room.
    Unavailable,
}

impl Routes {
    /// `names` is `kafka.listener.name`. A client uses TLS with the brokers if it does so here.
    pub(super) fn of(tree: &Tree, names: &[String], has_tls: bool) -> Self {
        let mut routes = Self::default();
        let parent = tree.node(BrokerRegistration::PARENT);
        for (name, node) in parent.into_iter().flat_map(|parent| parent.children.iter()) {
            let (Ok(id), Ok(broker)) = (name.parse(), BrokerRegistration::decode(node.data()))
            else {
                continue;
            };
            let protocols = SecurityProtocol::ALL.into_iter();
            for protocol in protocols.filter(|it| broker.takes_handovers && it.has_tls() == has_tls)
            {
                let list = match protocol.has_sasl() {
                    true => &mut routes.with_sasl,
                    false => &mut routes.without_sasl,
                };
                list.extend(choose(&broker.endpoints, names, protocol).map(|endpoint| Route {
                    broker_id: BrokerId(id),
                    broker_epoch: node.czxid,
                    is_stopping: broker.shutting_down,
                    may_be_internal: may_be_internal(&broker.endpoints, names, protocol),
                    endpoint: endpoint.clone(),
                    protocol,
                }));
            }
        }
        routes
    }
}

/// Among the listeners with this protocol: the first of `names`. Without names, the one that is
/// named after the protocol, or else the first.
fn choose<'a>(
    endpoints: &'a [Endpoint],
    names: &[String],
    protocol: SecurityProtocol,
) -> Option<&'a Endpoint> {
    let fitting = || endpoints.iter().filter(|it| it.security_protocol == protocol.name());
    let named = |name: &str| fitting().find(|it| it.listener.eq_ignore_ascii_case(name));
    match names {
        [] => named(protocol.name()).or_else(|| fitting().next()),
        _ => names.iter().find_map(|name| named(name)),
    }
}

/// Whether a firewall may be all that keeps clients from the listener with this protocol. Many
/// clusters have one without a login for their own use, on which `User:ANONYMOUS` is a superuser.
fn may_be_internal(endpoints: &[Endpoint], names: &[String], protocol: SecurityProtocol) -> bool {
    let has_others = endpoints.iter().any(|it| it.security_protocol != protocol.name());
    has_others && names.is_empty() && !protocol.has_sasl()
}

impl Gateway {
    /// Holds at most `places_max` connections at a time, and `per_address_max` of one address.
    pub(crate) fn new(places_max: usize, per_address_max: usize) -> Self {
        let failures = LogThrottle::new(FAILURES_LOGGED_EVERY);
        let key = "connections.per.ip.max (in zoo.cfg: maxClientCnxns); Kafka's clients get half";
        let addresses = SharedLimits::new(
            ConnectionLimits { connections_per_ip_max: per_address_max, ..ConnectionLimits::NONE },
            LimitKeys { connections_per_ip_max: key, ..LimitKeys::NONE },
        );
        Self { places: Arc::new(Semaphore::new(places_max)), places_max, addresses, failures }
    }

    /// Whether idle connections should make room.
    pub(super) fn is_crowded(&self) -> bool {
        self.places.available_permits() <= self.places_max / 4
    }

    pub(super) async fn hand_over(
        &self,
        client: &Introduction,
        mut routes: Vec<Route>,
        secret: &InterBrokerSecret,
        connect_timeout_ms: u64,
    ) -> Result<Upstream, NoUpstream> {
        let is_guarded = !client.is_local && routes.iter().any(|route| route.may_be_internal);
        if is_guarded && client.certificates.is_empty() {
            return Err(self.unavailable(client, NOT_NAMED));
        }
        // Only the broker knows whether the certificate is a login.
        let guarded =
            Introduction { needs_login: client.needs_login || is_guarded, ..client.clone() };
        let client = &guarded;
        let of_address = self.addresses.place_for(client.address).ok_or(NoUpstream::Unavailable)?;
        let Ok(place) = Arc::clone(&self.places).try_acquire_owned() else {
            let reason = format!(
                "{} are connected through this member; raise connections.max or ulimit -Hn",
                self.places_max
            );
            return Err(self.unavailable(client, &reason));
        };
        fastrand::shuffle(&mut routes);
        routes.sort_by_key(|route| route.is_stopping);
        routes.truncate(HANDOVER_BROKERS_MAX);
        let (mut waiting, mut dialling) = (routes.iter(), FuturesUnordered::new());
        let mut failures = Vec::new();
        loop {
            dialling.extend(waiting.next().map(|route| dial(route, secret, connect_timeout_ms)));
            let hesitation = Duration::from_millis(HANDOVER_HESITATION_MS);
            let (route, dialled) = match tokio::time::timeout(hesitation, dialling.next()).await {
                Ok(Some(dialled)) => dialled,
                Ok(None) => return Err(self.unavailable(client, &failures.join("; "))),
                Err(_) => continue,
            };
            let answer = match dialled {
                Ok(handover) => within(HANDOVER_TIMEOUT_MS, handover.introduce(client)).await,
                Err(reason) => Err(reason),
            };
            let reason = match answer {
                Ok((Admission::Admitted, stream)) => {
                    return Ok(Upstream {
                        stream,
                        route: route.clone(),
                        place: (place, of_address),
                    });
                }
                Ok((Admission::Refused, _)) => return Err(NoUpstream::Refused),
                Ok((Admission::Declined, _)) => "declined; its log says why".to_owned(),
                Err(reason) => reason,
            };
            let Endpoint { listener, host, port, .. } = &route.endpoint;
            let (id, address) = (route.broker_id, host_port(host, port));
            failures.push(format!("broker {id} at {listener}://{address}: {reason}"));
        }
    }

    fn unavailable(&self, client: &Introduction, reason: &str) -> NoUpstream {
        if let Some(failures) = self.failures.count() {
            let peer = client.address;
            tracing::warn!(%peer, failures, "no broker takes a Kafka client: {reason}");
        }
        NoUpstream::Unavailable
    }
}

async fn dial<'a>(
    route: &'a Route,
    secret: &InterBrokerSecret,
    connect_timeout_ms: u64,
) -> (&'a Route, Result<Handover, String>) {
    let Endpoint { listener, host, port, .. } = &route.endpoint;
    let socket = match within(connect_timeout_ms, TcpStream::connect((host.as_str(), *port))).await
    {
        Ok(socket) => socket,
        Err(reason) => return (route, Err(reason)),
    };
    let _ = socket.set_nodelay(true);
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
    use tokio::net::TcpListener;

    use super::*;

    fn endpoint(protocol: &str, port: u16) -> Endpoint {
        let (listener, host) = (protocol.to_owned(), "127.0.0.1".to_owned());
        Endpoint { listener, host, port, security_protocol: protocol.to_owned() }
    }

    #[test]
    fn a_listener_without_a_login_beside_another_kind_is_internal_unless_it_is_named() {
        let endpoints = [endpoint("PLAINTEXT", 1), endpoint("SASL_SSL", 2)];
        let (plain, names) = (SecurityProtocol::Plaintext, ["PLAINTEXT".to_owned()]);
        assert!(may_be_internal(&endpoints, &[], plain));
        assert!(!may_be_internal(&endpoints, &names, plain));
        assert!(!may_be_internal(&endpoints[..1], &[], plain));
        assert!(!may_be_internal(&endpoints, &[], SecurityProtocol::SaslSsl));
    }

    #[tokio::test]
    async fn an_internal_listener_takes_a_client_of_another_machine_only_with_a_login() {
        let (gateway, secret) = (Gateway::new(1, 1), InterBrokerSecret::new([7; 32]));
        // The last is whether the broker must ask for a login, if it is dialled.
        for (is_local, certificates, expected) in
            [(false, 0, None), (false, 1, Some(true)), (true, 0, Some(false))]
        {
            let broker = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let route = Route {
                broker_id: BrokerId(1),
                broker_epoch: Zxid::default(),
                is_stopping: false,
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
                _ = gateway.hand_over(&client, vec![route], &secret, HANDOVER_TIMEOUT_MS) => None,
                seen = introduced => Some(seen.needs_login),
            };
            assert_eq!(needs_login, expected);
        }
    }
}
