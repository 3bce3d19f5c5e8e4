//! The broker's listeners: bound at the beginning of its start, served at the end.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use ottla_common::clock::monotonic_ms;
use ottla_common::cluster_tree::Endpoint;
use ottla_common::kafka_client::ClientOptions;
use ottla_common::net::{
    BACKLOG_MIN, ListeningSockets, SocketOptions, host_port, is_loopback_host,
};
use ottla_common::protected_mode::{self, GuardedListener, PeerGuard, ProtectedMode};
use ottla_common::security_protocol::SecurityProtocol;
use ottla_common::shutdown::Shutdown;
use ottla_common::tls::{Acceptor, ClientAuth, TlsError};
use ottla_metadata::config::broker::{BrokerConfig, TlsConfig};
use ottla_metadata::config::listeners::protocol_of;
use ottla_storage::formats::meta_properties;

use super::live::ListenerLimits;
use crate::error::Error;
use crate::handlers::Handlers;
use crate::handlers::interception::Interceptor;
use crate::handlers::shared::context::Parts;
use crate::network::connection::ConnectionRules;
use crate::network::handovers::{Handovers, SecretSource};
use crate::network::listener::{Gate, ListenerConfig, serve};
use crate::network::transport::ListenerTls;
use crate::peers::Dialler;

/// A listener whose socket is bound, but whose connections are not accepted until [`serve_all`].
pub(crate) struct Bound {
    pub name: String,
    protocol: SecurityProtocol,
    tls: Option<Arc<ListenerTls>>,
    /// Decides which peers are served: all, until `guard` has run.
    guard: PeerGuard,
    pub sockets: ListeningSockets,
}

pub(crate) async fn bind(config: &BrokerConfig) -> Result<Vec<Bound>, Error> {
    let mut bound = Vec::new();
    for endpoint in &config.listeners {
        let tls = config.tls.get(&endpoint.listener);
        let tls = tls.map(|tls| load_tls(&endpoint.listener, tls)).transpose()?;
        let host = if endpoint.host.is_empty() { "0.0.0.0" } else { endpoint.host.as_str() };
        let sockets = listen(config, host, endpoint.port).await.map_err(|error| {
            let text = format!("cannot listen on {}: {error}", host_port(host, endpoint.port));
            Error::Listen(io::Error::new(error.kind(), text))
        })?;
        warn_of_unreachable(config, endpoint, &sockets);
        let (name, protocol) = (endpoint.listener.clone(), protocol_of(endpoint));
        bound.push(Bound { name, protocol, tls, sockets, guard: PeerGuard::default() });
    }
    Ok(bound)
}

async fn listen(config: &BrokerConfig, host: &str, port: u16) -> io::Result<ListeningSockets> {
    let options = socket_options(config);
    let sharers = config.listeners.iter().filter(|endpoint| endpoint.port == port).count();
    match host.parse::<IpAddr>() {
        // Two listeners may share a port, one for each family (KIP-797).
        Ok(ip) if sharers > 1 && port != 0 => options.listen_at(&[SocketAddr::new(ip, port)]),
        _ => options.listen(host, port).await,
    }
}

/// A name that resolves to loopback has its own warning, wherever it is bound.
fn warn_of_unreachable(config: &BrokerConfig, endpoint: &Endpoint, sockets: &ListeningSockets) {
    let name = &endpoint.listener;
    let advertised = config.advertised_listeners.iter().find(|other| other.listener == *name);
    if let Some(Endpoint { host, port, .. }) = advertised
        && is_loopback_host(&endpoint.host)
        && !is_loopback_host(host)
    {
        tracing::warn!(
            "other machines cannot reach listener {name}: it is advertised as {}, but listens only \
             on {}. Unless a proxy on this machine forwards to it, correct listeners",
            host_port(host, port),
            sockets.address()
        );
    }
}

/// Applies protected mode: a listener without a login serves only its own machine, unless
/// `insecure.listeners` names it. Brokers with data from a build without that mode stay open, so
/// this must run before the logs are opened, while new log directories are still recognizable.
pub(crate) fn guard(config: &BrokerConfig, listeners: &mut [Bound]) -> Arc<ProtectedMode> {
    let insecure = &config.access.insecure_listeners;
    for name in insecure.iter().flatten() {
        let others = [protected_mode::HTTP, protected_mode::REGISTRY];
        let mut known = listeners.iter().map(|bound| &*bound.name).chain(others);
        if !known.any(|known| known.eq_ignore_ascii_case(name)) {
            tracing::warn!("insecure.listeners names {name:?}, which is not one of the listeners");
        }
    }
    let mode = ProtectedMode::new(insecure.clone(), &config.log_dirs, meta_properties::FILE);
    for bound in listeners {
        let client_auth = config.tls.get(&bound.name).map(|tls| tls.acceptor.client_auth);
        let has_login = bound.protocol.has_sasl() || client_auth == Some(ClientAuth::Need);
        let (name, sockets) = (bound.name.as_str(), &mut bound.sockets);
        bound.guard = mode.guard(GuardedListener { name, sockets, has_login });
    }
    Arc::new(mode)
}

pub(super) fn load_tls(listener: &str, config: &TlsConfig) -> Result<Arc<ListenerTls>, Error> {
    let acceptor = Acceptor::new(&config.acceptor).map_err(|error| tls_error(listener, &error))?;
    Ok(Arc::new(ListenerTls { acceptor, principal_mapping: config.principal_mapping.clone() }))
}

pub(super) fn tls_error(listener: &str, error: &TlsError) -> Error {
    Error::Config(format!("TLS of the listener {listener}: {error}"))
}

/// Builds the connector to other brokers, with the key and trust stores of the inter-broker
/// listener if that uses TLS.
pub(crate) fn dialler(config: &BrokerConfig, bound: &[Bound]) -> Result<Dialler, Error> {
    let rules = &config.replication;
    let defaults = ClientOptions::default();
    let connect_timeout_ms = config.network.socket_connection_setup_timeout_ms;
    let mut options = ClientOptions {
        connect_timeout_ms: connect_timeout_ms.unwrap_or(defaults.connect_timeout_ms),
        request_timeout_ms: u64::from(rules.replica_socket_timeout_ms),
        // A follower has to copy every batch that its leader has accepted, under any limits.
        response_bytes_max: usize::MAX,
        ..defaults
    };
    let listener = config.inter_broker_listener.clone();
    let own = bound.iter().find(|bound| bound.name == listener).and_then(|own| own.tls.as_ref());
    if let Some((own, tls)) = own.zip(config.tls.get(&listener)) {
        let connector = own.acceptor.connector(tls.checks_names);
        options.security.tls = Some(connector.map_err(|error| tls_error(&listener, &error))?);
    }
    Ok(Dialler { broker_id: config.broker_id, listener, options })
}

/// Spawns the accept loop of each listener, to run until `serving` stops. The listeners share one
/// memory budget for requests and one for unread responses.
pub(crate) fn serve_all(
    listeners: Vec<Bound>,
    limits: ListenerLimits,
    config: &BrokerConfig,
    parts: &Arc<Parts>,
    interceptor: Option<Arc<dyn Interceptor>>,
    serving: &Shutdown,
) {
    let handlers = Arc::new(Handlers::new(parts.clone(), interceptor));
    let has_several = listeners.len() > 1;
    for bound in listeners {
        let is_apart = has_several && bound.name == config.inter_broker_listener;
        let connections = if is_apart { &limits.between_brokers } else { &limits.connections };
        if let Some(tls) = &bound.tls {
            parts.metrics.certificates.watch(&bound.name, &tls.acceptor, &parts.problems, serving);
        }
        let own = limits.each.get(&bound.name.to_ascii_lowercase()).cloned().unwrap_or_default();
        let listener = ListenerConfig {
            protocol: bound.protocol,
            tls: bound.tls,
            rules: connection_rules(config),
            connections: connections.clone(),
            own_connections: own.connections,
            descriptors: limits.descriptors.clone(),
            creation_rate: own.creation_rate,
            guard: bound.guard,
            gate: gate(parts),
            handovers: Some(Arc::new(Handovers::new(
                config.broker_id,
                &bound.sockets,
                secret(parts),
            ))),
            ..ListenerConfig::new(&bound.name, limits.requests.clone(), limits.unread.clone())
        };
        serving.spawn(serve(listener, bound.sockets, handlers.clone(), serving.clone()));
    }
}

fn secret(parts: &Arc<Parts>) -> SecretSource {
    let parts = parts.clone();
    Arc::new(move || parts.image.load().inter_broker_secret.clone())
}

/// Applies the `connection_creation_rate` quota of each IP address. Its error is the throttle time.
fn gate(parts: &Arc<Parts>) -> Gate {
    let parts = parts.clone();
    Arc::new(move |ip| {
        parts.quotas.connect(ip, monotonic_ms()).map_err(|throttle_ms| {
            parts.metrics.throttled_connections.add(1);
            Duration::from_millis(throttle_ms)
        })
    })
}

fn connection_rules(config: &BrokerConfig) -> ConnectionRules {
    let defaults = ConnectionRules::default();
    let size_max = usize::try_from(config.network.socket_request_max_bytes);
    ConnectionRules {
        frame_size_max: size_max.unwrap_or(defaults.frame_size_max),
        idle_timeout: match config.network.connections_max_idle_ms {
            Some(ms) => Duration::from_millis(ms),
            None => Duration::MAX,
        },
        ..defaults
    }
}

pub(super) fn socket_options(config: &BrokerConfig) -> SocketOptions {
    SocketOptions {
        backlog: config.network.socket_listen_backlog_size.max(BACKLOG_MIN),
        send_buffer_size: config.network.socket_send_buffer_bytes,
        receive_buffer_size: config.network.socket_receive_buffer_bytes,
    }
}
