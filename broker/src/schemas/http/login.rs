//! Finds the principal of an HTTP request, with the mechanisms of the listener whose security the
//! registry has: Basic for the users of SCRAM and PLAIN, Bearer for OAUTHBEARER, and without SASL a
//! client's certificate.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use ottla_common::acl::LoginGroups;
use ottla_common::clock::wall_time_ms;
use ottla_common::config::Secret;
use ottla_common::http::{Credentials, HttpRequest};
use ottla_common::mac::hmac_sha256;
use ottla_common::principal::Principal;
use ottla_common::protected_mode::{PeerGuard, REGISTRY};
use ottla_common::tasks;
use ottla_registry::ApiError;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::parts::RegistryParts;
use crate::network::ConnectionInfo;
use crate::security::mechanism::LoginFailure;
use crate::security::sessions::LoginAttempt;

/// Verified passwords that are cached. A check takes milliseconds, and every request carries the
/// password.
const VERIFIED_MAX: usize = 4096;

/// Passwords that are checked at the same time, so that guessing cannot take all processors.
const CHECKS_MAX: usize = 2;

pub(super) struct HttpLogins {
    guard: PeerGuard,
    /// Hashes of a user, a password, and the user's credentials at the time. A change of the
    /// credentials makes an entry useless at once.
    verified: Mutex<HashSet<[u8; 32]>>,
    checks: Arc<Semaphore>,
}

fn unauthorized(message: &str) -> ApiError {
    ApiError::new(40101, message)
}

impl HttpLogins {
    pub(super) fn new(guard: PeerGuard) -> Self {
        Self { guard, verified: Mutex::default(), checks: Arc::new(Semaphore::new(CHECKS_MAX)) }
    }

    /// With its groups.
    pub(super) async fn principal(
        &self,
        parts: &Arc<RegistryParts>,
        request: &HttpRequest,
    ) -> Result<(Principal, Arc<LoginGroups>), ApiError> {
        let secured_as = &parts.config.registry.secured_as;
        let Some(listener) = parts.logins.authenticator.listener(secured_as) else {
            return Ok((self.without_sasl(parts, request)?, Arc::default()));
        };
        let (mechanism, result) = match request.credentials() {
            Some(Credentials::Basic { user, password }) => {
                let verified = self.verify(parts, request, user, password).await;
                ("Basic", verified.map(|principal| (principal, Arc::default())))
            }
            Some(Credentials::Bearer(token)) => {
                listener.await_signing_key(token.expose()).await;
                let login = listener.verify_token(token.expose(), wall_time_ms());
                ("Bearer", login.map(|login| (login.principal, login.groups)))
            }
            None => {
                return Err(unauthorized("Authenticate with a user and a password, or a token."));
            }
        };
        let failure = match result {
            Ok(found) => return Ok(found),
            Err(failure) => failure,
        };
        let connection = &connection_of(parts, request);
        let (client_id, mechanism) = (request.header("user-agent"), Some(mechanism));
        parts.logins.report_failure(LoginAttempt { connection, client_id, mechanism }, &failure);
        // Slows down guessing.
        tokio::time::sleep(Duration::from_millis(listener.config.failure_delay_ms)).await;
        if failure.is_transient {
            return Err(ApiError::new(503, &failure.told));
        }
        Err(unauthorized(&failure.told))
    }

    fn without_sasl(
        &self,
        parts: &RegistryParts,
        request: &HttpRequest,
    ) -> Result<Principal, ApiError> {
        if !request.is_admitted {
            self.guard.log_refusal(request.peer);
            let text = "The registry has no authentication, so it serves only its own machine. Set \
                        up authentication, or add REGISTRY to insecure.listeners.";
            return Err(ApiError::new(40301, text));
        }
        let tls = parts.config.tls.get(&parts.config.registry.secured_as);
        let Some((tls, subject)) = tls.zip(request.peer_subject.as_ref()) else {
            return Ok(Principal::anonymous());
        };
        let name = tls.principal_mapping.apply(subject);
        let unmapped =
            || unauthorized("No rule in ssl.principal.mapping.rules fits the certificate.");
        name.map(|name| Principal::user(&name)).ok_or_else(unmapped)
    }

    async fn verify(
        &self,
        parts: &Arc<RegistryParts>,
        request: &HttpRequest,
        user: String,
        password: Secret,
    ) -> Result<Principal, LoginFailure> {
        let image = parts.image.load();
        let known = format!("{:?}", (&user, password.expose(), image.user(&user)));
        let key = image.inter_broker_secret.as_ref().map_or(&[][..], |secret| secret.salt_key());
        let hash = hmac_sha256(key, &[b"registry login", known.as_bytes()]);
        let principal = Principal::user(&user);
        if self.verified.lock().contains(&hash) {
            return Ok(principal);
        }
        // The thread holds the permit, since it keeps running if the client disconnects.
        let (permit, own) = (self.checks.clone().acquire_owned().await, parts.clone());
        let checking = tasks::spawn_blocking(move || {
            let _permit = permit;
            let listener = own.logins.authenticator.listener(&own.config.registry.secured_as);
            listener.map(|listener| listener.verify_password(&user, password.expose(), &image))
        });
        checking.await.ok().flatten().unwrap_or_else(|| Err(LoginFailure::open("no check ran")))?;
        let connection = &connection_of(parts, request);
        let (client_id, mechanism) = (request.header("user-agent"), Some("Basic"));
        parts.logins.report_login(LoginAttempt { connection, client_id, mechanism }, &principal);
        let mut verified = self.verified.lock();
        if verified.len() >= VERIFIED_MAX {
            verified.clear();
        }
        verified.insert(hash);
        Ok(principal)
    }
}

fn connection_of(parts: &RegistryParts, request: &HttpRequest) -> ConnectionInfo {
    ConnectionInfo::new(0, request.peer, REGISTRY.into(), parts.config.registry.protocol)
}
