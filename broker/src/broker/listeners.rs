//! The broker's listeners: bound at the beginning of its start, served at the end.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ottla_common::clock::monotonic_ms;
use ottla_common::net::{BACKLOG_MIN, SocketOptions};
use ottla_common::security_protocol::SecurityProtocol;
use ottla_common::shutdown::Shutdown;
use tokio::net::TcpListener;

use super::live::ListenerLimits;
use crate::config::broker::BrokerConfig;
use crate::config::listeners::protocol_of;
use crate::error::Error;
use crate::handlers::Handlers;
use crate::handlers::context::Parts;
use crate::network::connection::ConnectionRules;
use crate::network::listener::{Gate, ListenerConfig, serve};
use crate::network::memory::MemoryBudget;

pub struct Bound {
    pub name: String,
    protocol: SecurityProtocol,
    listener: TcpListener,
    pub address: SocketAddr,
}

pub async fn bind(config: &BrokerConfig) -> Result<Vec<Bound>, Error> {
    let mut bound = Vec::new();
    let options = SocketOptions {
        backlog: config.network.socket_listen_backlog_size.max(BACKLOG_MIN),
        send_buffer_size: config.network.socket_send_buffer_bytes,
        receive_buffer_size: config.network.socket_receive_buffer_bytes,
    };
    for endpoint in &config.listeners {
        let host = if endpoint.host.is_empty() { "0.0.0.0" } else { endpoint.host.as_str() };
        let listener = options.listen(host, endpoint.port).await.map_err(|error| {
            let text = format!("cannot listen on {host}:{}: {error}", endpoint.port);
            Error::Listen(std::io::Error::new(error.kind(), text))
        })?;
        let address = listener.local_addr().map_err(Error::Listen)?;
        let (name, protocol) = (endpoint.listener.clone(), protocol_of(endpoint));
        bound.push(Bound { name, protocol, listener, address });
    }
    Ok(bound)
}

pub fn serve_all(
    listeners: Vec<Bound>,
    limits: ListenerLimits,
    config: &BrokerConfig,
    parts: &Arc<Parts>,
    serving: &Shutdown,
) {
    let budget = match config.network.queued_max_request_bytes {
        Some(size) => MemoryBudget::new(usize::try_from(size).unwrap_or(usize::MAX)),
        None => MemoryBudget::of_this_machine(),
    };
    let handlers = Arc::new(Handlers::new(parts.clone()));
    for bound in listeners {
        let own = limits.each.get(&bound.name.to_ascii_lowercase()).cloned().unwrap_or_default();
        let listener = ListenerConfig {
            protocol: bound.protocol,
            rules: connection_rules(config),
            connections: limits.connections.clone(),
            own_connections: own.connections,
            creation_rate: own.creation_rate,
            gate: gate(parts),
            ..ListenerConfig::new(&bound.name, budget.clone(), limits.unread.clone())
        };
        serving.spawn(serve(listener, bound.listener, handlers.clone(), serving.clone()));
    }
}

/// Applies the connection quotas of addresses.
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
