//! Starts the HTTP server of a broker.

use std::net::SocketAddr;
use std::sync::Arc;

use ottla_common::http::monitoring::HttpAccess;
use ottla_common::net::{ConnectionLimits, LimitKeys, Listener};
use ottla_common::protected_mode::HTTP;
use ottla_common::shutdown::Shutdown;
use ottla_metadata::config::broker::BrokerConfig;
use tokio::net::TcpListener;

use super::BrokerPages;
use crate::error::Error;

/// Serves metrics and health checks if `http.listen` is set.
pub(crate) async fn start(
    config: &BrokerConfig,
    pages: BrokerPages,
    background: &Shutdown,
) -> Result<Option<SocketAddr>, Error> {
    background.spawn(pages.parts.metrics.clone().forget_idle_names(background.clone()));
    let Some(address) = &config.http_listen else { return Ok(None) };
    let bound = TcpListener::bind(address).await.map_err(|error| {
        let text = format!("cannot listen on {address} for monitoring: {error}");
        Error::Listen(std::io::Error::new(error.kind(), text))
    })?;
    let connections_max = pages.parts.descriptors.monitoring_max;
    let limits = ConnectionLimits { connections_max, ..ConnectionLimits::NONE };
    let listener = Listener::new(bound, limits, LimitKeys::NONE);
    let address = listener.local_addr().map_err(Error::Listen)?;
    let access = HttpAccess::new(config.access.http_token.clone(), address, &pages.protected_mode);
    let access = access.with_tls(config.access.http_key_store.clone());
    let access = access.map_err(|error| Error::Config(format!("TLS of http.listen: {error}")))?;
    if let Some(acceptor) = access.acceptor() {
        pages.parts.metrics.certificates.watch(HTTP, acceptor, &pages.parts.problems, background);
    }
    background.spawn(ottla_common::http::monitoring::serve(
        listener,
        Arc::new(pages),
        access,
        background.clone(),
    ));
    Ok(Some(address))
}
