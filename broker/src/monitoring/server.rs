//! Starts the HTTP server of a broker. It has a thread of its own, since a disk that hangs may hold
//! all workers that serve requests.

use std::net::SocketAddr;
use std::sync::Arc;

use ottla_common::http::monitoring::{HttpAccess, serve};
use ottla_common::net::{self, ConnectionLimits, LimitKeys, Listener};
use ottla_common::protected_mode::HTTP;
use ottla_common::shutdown::Shutdown;
use ottla_metadata::config::broker::BrokerConfig;
use tokio::runtime::{Builder, Runtime};

use super::BrokerPages;
use crate::error::Error;

/// Stops without waiting for threads that a disk holds, also within another runtime.
struct MonitoringRuntime(Option<Runtime>);

impl Drop for MonitoringRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// Serves metrics and health checks if `http.listen` is set.
pub(crate) async fn start(
    config: &BrokerConfig,
    pages: Arc<BrokerPages>,
    background: &Shutdown,
) -> Result<Option<SocketAddr>, Error> {
    background.spawn(pages.parts.metrics.clone().forget_idle_names(background.clone()));
    let Some(address) = &config.http_listen else { return Ok(None) };
    let mut bound = net::bind(address).await.map_err(|error| {
        let text = format!("http.listen: cannot {error}");
        Error::Listen(std::io::Error::new(error.kind(), text))
    })?;
    let connections_max = pages.parts.descriptors.monitoring_max;
    let limits = ConnectionLimits { connections_max, ..ConnectionLimits::NONE };
    let (address, token) = (bound.address(), config.access.http_token.clone());
    let access = HttpAccess::new(token, &mut bound, &pages.protected_mode);
    let access = access.with_tls(config.access.http_key_store.clone());
    let access = access.map_err(|error| Error::Config(format!("TLS of http.listen: {error}")))?;
    if let Some(acceptor) = access.acceptor() {
        pages.parts.metrics.certificates.watch(HTTP, acceptor, &pages.parts.problems, background);
    }
    let mut builder = Builder::new_multi_thread();
    let runtime = builder.worker_threads(1).thread_name("monitoring").enable_all().build();
    let runtime = runtime.map_err(Error::Listen)?;
    let (handle, runtime) = (runtime.handle().clone(), MonitoringRuntime(Some(runtime)));
    let serving = {
        let _entered = handle.enter();
        let bound = bound.into_current_runtime().map_err(Error::Listen)?;
        let listener = Listener::new(bound, limits, LimitKeys::NONE);
        background.spawn(serve(listener, pages, access, background.clone()))
    };
    background.spawn(async move {
        // A panic has been logged.
        let _ = serving.await;
        drop(runtime);
    });
    Ok(Some(address))
}
