//! Serves the schema registry over HTTP at `schema.registry.listen`: authenticates a request, and
//! has `schemas` answer it with that principal's rights.

mod access;
mod login;
mod parts;

use std::sync::Arc;

use futures_util::future::BoxFuture;
use ottla_common::http::{
    self, Handler, Hosts, HttpRequest, HttpResponse, ServerOptions, StatusCode,
};
use ottla_common::net::{self, ConnectionLimits, LimitKeys, Listener, ListeningSockets};
use ottla_common::protected_mode::{GuardedListener, PeerGuard, ProtectedMode, REGISTRY};
use ottla_common::shutdown::Shutdown;
use ottla_common::tasks;
use ottla_common::tls::{Acceptor, ClientAuth};
use ottla_metadata::config::BrokerConfig;
use ottla_metadata::limits::REGISTRY_CONNECTIONS_MAX;
use ottla_registry::ApiError;
use ottla_registry::limits::BODY_BYTES_MAX;

use crate::error::Error;
use crate::schemas::RegistryRequest;
use access::Authorized;
use login::HttpLogins;
pub(crate) use parts::RegistryParts;

const CONTENT_TYPE: &str = "application/vnd.schemaregistry.v1+json";

/// The registry's port. Its connections wait until [`RegistryPort::serve`].
pub(crate) struct RegistryPort {
    sockets: ListeningSockets,
    tls: Option<Acceptor>,
    guard: PeerGuard,
}

impl RegistryPort {
    /// `None` if this broker does not serve the registry.
    pub(crate) async fn bind(config: &BrokerConfig) -> Result<Option<Self>, Error> {
        let Some(listen) = &config.registry.listen else { return Ok(None) };
        let tls = config.tls.get(&config.registry.secured_as);
        let tls = tls.map(|tls| Acceptor::new(&tls.acceptor)).transpose();
        let tls = tls.map_err(|error| Error::Config(format!("TLS of the registry: {error}")))?;
        let sockets = net::bind(listen).await.map_err(Error::RegistryListen)?;
        Ok(Some(Self { sockets, tls, guard: PeerGuard::default() }))
    }

    /// Applies protected mode. No earlier build had this port, so its data does not open it.
    pub(crate) fn guard(&mut self, config: &BrokerConfig, mode: &ProtectedMode) {
        let registry = &config.registry;
        let client_auth = config.tls.get(&registry.secured_as).map(|tls| tls.acceptor.client_auth);
        let has_login = registry.protocol.has_sasl() || client_auth == Some(ClientAuth::Need);
        let listener = GuardedListener { name: REGISTRY, sockets: &mut self.sockets, has_login };
        self.guard = mode.guard_without_inheritance(&listener);
        let is_exposed = self.tls.is_none() && !self.sockets.is_loopback();
        if has_login && is_exposed {
            tracing::warn!(
                "the schema registry takes passwords and tokens from other machines without TLS, \
                 so anyone on the network can read them. Use SASL_SSL"
            );
        }
    }

    /// Serves until `serving` stops. Returns the URL at which this machine reaches the registry.
    pub(crate) fn serve(self, parts: RegistryParts, serving: &Shutdown) -> String {
        let parts = Arc::new(parts);
        let Self { sockets, tls, guard } = self;
        if let Some(acceptor) = &tls {
            parts.metrics.certificates.watch(REGISTRY, acceptor, &parts.problems, serving);
        }
        let _ = parts.schemas.address.set(sockets.address());
        let limits = ConnectionLimits {
            connections_max: REGISTRY_CONNECTIONS_MAX,
            connections_per_ip_max: REGISTRY_CONNECTIONS_MAX / 2,
            loopback_reserve: 16,
        };
        let options = ServerOptions {
            tls,
            guard: guard.clone(),
            hosts: Hosts::named(&host_names(&parts.config)),
            body_size_max: BODY_BYTES_MAX,
            ..ServerOptions::default()
        };
        let api = RegistryApi { parts: parts.clone(), logins: HttpLogins::new(guard) };
        let listener = Listener::new(sockets, limits, LimitKeys::NONE);
        let listener = listener.within(parts.descriptors.clients.clone());
        serving.spawn(http::serve(listener, Arc::new(api), options, serving.clone()));
        parts.schemas.url(&parts.config, "localhost").unwrap_or_default()
    }
}

/// The names under which clients know this broker.
fn host_names(config: &BrokerConfig) -> Vec<String> {
    let registry = &config.registry;
    let machine = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let listeners = config.listeners.iter().chain(&config.advertised_listeners);
    let of_url = registry.advertised_url.as_ref().and_then(|url| url.split('/').nth(2));
    let names = listeners.map(|end| end.host.as_str()).chain(registry.listen.as_deref());
    let names = names.chain(of_url).chain([machine.as_str()]).filter(|name| !name.is_empty());
    names.map(str::to_owned).chain(registry.hosts.iter().cloned()).collect()
}

struct RegistryApi {
    parts: Arc<RegistryParts>,
    logins: HttpLogins,
}

impl Handler for RegistryApi {
    fn handle(self: Arc<Self>, request: HttpRequest) -> BoxFuture<'static, HttpResponse> {
        Box::pin(async move {
            match self.answer(request).await {
                Ok(body) if body.is_empty() => HttpResponse::text(StatusCode::NO_CONTENT, body),
                Ok(body) => HttpResponse::new(StatusCode::OK, CONTENT_TYPE, body),
                Err(error) => refusal(&error),
            }
        })
    }

    fn refuse(&self, status: StatusCode, reason: &str) -> HttpResponse {
        let is_unknown_host = status == StatusCode::FORBIDDEN && reason.contains("host names");
        let advice = if is_unknown_host { ": add it to schema.registry.hosts" } else { "" };
        refusal(&ApiError::new(status.as_u16().into(), format!("{reason}{advice}")))
    }
}

impl RegistryApi {
    async fn answer(&self, request: HttpRequest) -> Result<String, ApiError> {
        let (principal, groups) = self.logins.principal(&self.parts, &request).await?;
        let body_bytes = request.body.len();
        let request = Authorized::new(self.parts.clone(), principal, groups, request);
        let mut known = None;
        request.with_call(&mut |call| known = self.parts.schemas.answer_at_once(call, &request));
        if let Some(body) = known {
            return Ok(body);
        }
        // In a task, so that a change is carried through and audited even if the client leaves.
        let (schemas, request) = (self.parts.schemas.clone(), Arc::new(request));
        let permit = schemas.admit(body_bytes)?;
        let answering = tasks::spawn(async move {
            let decision = schemas.answer(request.clone()).await?;
            request.audit(&decision);
            drop(permit);
            Ok(decision.body)
        });
        answering.await.unwrap_or_else(|error| Err(ApiError::new(500, error.to_string())))
    }
}

fn refusal(error: &ApiError) -> HttpResponse {
    let status = StatusCode::from_u16(error.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let response = HttpResponse::new(status, CONTENT_TYPE, error.body());
    match status {
        StatusCode::UNAUTHORIZED => {
            response.with_header("www-authenticate", "Basic realm=\"ottla\"")
        }
        _ => response,
    }
}
