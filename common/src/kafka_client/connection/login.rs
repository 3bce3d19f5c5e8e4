//! Logs a connection in with SASL, and again before its session ends (KIP-368).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::sasl_authenticate::{
    SaslAuthenticateRequest, SaslAuthenticateResponse,
};
use ottla_protocol::messages::sasl_handshake::SaslHandshakeRequest;
use ottla_protocol::request::ApiRequest;
use tokio::sync::{Mutex, MutexGuard, Semaphore};
use tokio::time::Instant;

use super::super::bearer::BearerSource;
use super::super::sasl::{SaslLogin, SaslMechanism};
use super::super::token_endpoint::TokenError;
use super::super::transport::Shared;
use super::{ClientError, Inner};
use crate::kerberos::KerberosClient;
use crate::net::host_of;
use crate::scram::client::ScramClient;
use crate::scram::{ScramMechanism, random_nonce};

/// The part of a session's lifetime after which the next request first logs in again.
const RENEWAL_PERCENT: u64 = 80;

/// Brokers refuse to re-authenticate a connection more often.
const RENEWAL_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// A session that has a lifetime.
pub(super) struct Session {
    login: SaslLogin,
    /// When to log in again. Held while a request is queued, because no request may come between
    /// the messages of a login.
    renew_at: Mutex<Option<Instant>>,
}

/// Closes the connection if a re-authentication fails or is cancelled halfway: the broker would
/// serve nothing on it. Set to `None` on success.
struct Unfinished<'a>(Option<&'a Shared>);

impl Drop for Unfinished<'_> {
    fn drop(&mut self) {
        if let Some(shared) = self.0 {
            shared.fail("the re-authentication did not finish");
        }
    }
}

impl Inner {
    /// The first login.
    pub(super) async fn open_session(&mut self, login: &SaslLogin) -> Result<(), ClientError> {
        let renew_at = self.log_in(login).await?;
        self.session =
            renew_at.map(|at| Session { login: login.clone(), renew_at: Mutex::new(Some(at)) });
        Ok(())
    }

    /// Logs in again if that is due. Queue the next request before dropping the result.
    pub(super) async fn live_session(
        &self,
    ) -> Result<Option<MutexGuard<'_, Option<Instant>>>, ClientError> {
        let Some(session) = &self.session else { return Ok(None) };
        let mut renew_at = session.renew_at.lock().await;
        if renew_at.is_some_and(|at| at <= Instant::now()) {
            let mut unfinished = Unfinished(Some(&self.shared));
            let next = self.log_in(&session.login).await?;
            *renew_at = next.map(|at| at.max(Instant::now() + RENEWAL_INTERVAL_MIN));
            unfinished.0 = None;
        }
        Ok(Some(renew_at))
    }

    /// Returns when to log in again, if the session has a lifetime. Boxed, so that the futures of
    /// all requests stay small, and their types within the compiler's limit of nesting.
    fn log_in<'a>(
        &'a self,
        login: &'a SaslLogin,
    ) -> BoxFuture<'a, Result<Option<Instant>, ClientError>> {
        Box::pin(self.exchange(login))
    }

    async fn exchange(&self, login: &SaslLogin) -> Result<Option<Instant>, ClientError> {
        self.handshake(login).await?;
        let began = Instant::now();
        let last = match &login.mechanism {
            SaslMechanism::Plain => {
                let message = format!("\0{}\0{}", login.user, login.password.expose());
                self.authenticate(login, message).await?
            }
            SaslMechanism::Scram(scram) | SaslMechanism::Token(scram) => {
                self.scram(login, *scram).await?
            }
            SaslMechanism::Gssapi(client) => Box::pin(self.kerberos(login, client)).await?,
            // Boxed, since the state of an HTTP request is large.
            SaslMechanism::OauthBearer(source) => Box::pin(self.bearer(login, source)).await?,
        };
        let lifetime_ms = u64::try_from(last.session_lifetime_ms).ok().filter(|ms| *ms > 0);
        let usable = lifetime_ms.map(|ms| Duration::from_millis(ms / 100 * RENEWAL_PERCENT));
        Ok(usable.and_then(|usable| began.checked_add(usable)))
    }

    async fn handshake(&self, login: &SaslLogin) -> Result<(), ClientError> {
        let request = SaslHandshakeRequest { mechanism: login.mechanism.name().into() };
        let response = self.call(&request).await?;
        let code = ErrorCode::from_code(response.error_code);
        let offered: Vec<&str> = response.mechanisms.iter().map(|name| name.as_str()).collect();
        let advice = match code {
            ErrorCode::UnsupportedSaslMechanism => {
                Some(format!("set sasl.mechanism to one of {}", offered.join(", ").escape_debug()))
            }
            ErrorCode::IllegalSaslState if offered.is_empty() => {
                Some("the listener has no SASL; use security.protocol=PLAINTEXT or SSL".to_owned())
            }
            _ => None,
        };
        ClientError::check(|| self.subject(login), code, advice)
    }

    async fn scram(
        &self,
        login: &SaslLogin,
        mechanism: ScramMechanism,
    ) -> Result<SaslAuthenticateResponse, ClientError> {
        let failed = |error: &dyn std::fmt::Display| self.failure(login, error.to_string());
        let is_token = matches!(login.mechanism, SaslMechanism::Token(_));
        let nonce = random_nonce().map_err(|error| failed(&error))?;
        let client = ScramClient::new(mechanism, &login.user, is_token, nonce);
        let challenge = self.authenticate(login, client.first_message()).await?;
        let proof = client.prove(login.password.expose(), &challenge.auth_bytes);
        let proof = proof.map_err(|error| failed(&error))?;
        let last = self.authenticate(login, proof.message.clone()).await?;
        proof.verify(&last.auth_bytes).map_err(|error| failed(&error))?;
        Ok(last)
    }

    async fn bearer(
        &self,
        login: &SaslLogin,
        source: &BearerSource,
    ) -> Result<SaslAuthenticateResponse, ClientError> {
        let token = source.token(&login.user, &login.password).await;
        let token = token.map_err(|error| match error {
            TokenError::Unavailable(reason) => ClientError::NoToken { reason },
            TokenError::Refused(reason) => self.failure(login, reason),
        })?;
        let response = self.authenticate(login, source.message(&token)).await?;
        if response.auth_bytes.is_empty() {
            return Ok(response);
        }
        let reason = source.note_refusal(&token).await;
        // The refusal comes as a challenge, which the client has to acknowledge (RFC 7628).
        let _ = self.authenticate(login, "\x01".to_owned()).await;
        Err(self.failure(login, reason))
    }

    async fn kerberos(
        &self,
        login: &SaslLogin,
        client: &KerberosClient,
    ) -> Result<SaslAuthenticateResponse, ClientError> {
        let address = self.shared.address.clone();
        let begun = client.begin(host_of(&address)).await;
        let (mut handshake, mut message) = begun.map_err(|error| match error.is_transient {
            true => ClientError::Connect { address, reason: error.reason },
            false => self.failure(login, error.reason),
        })?;
        loop {
            let response = self.authenticate(login, message).await?;
            match handshake.answer(&response.auth_bytes).map_err(|it| self.failure(login, it))? {
                Some(next) => message = next,
                None => return Ok(response),
            }
        }
    }

    fn failure(&self, login: &SaslLogin, reason: String) -> ClientError {
        let (subject, code) = (self.subject(login), ErrorCode::SaslAuthenticationFailed);
        ClientError::Refused { subject, code, message: Some(reason) }
    }

    async fn authenticate(
        &self,
        login: &SaslLogin,
        message: impl Into<Bytes>,
    ) -> Result<SaslAuthenticateResponse, ClientError> {
        let auth_bytes = message.into();
        let request = SaslAuthenticateRequest { auth_bytes, ..SaslAuthenticateRequest::default() };
        let response = self.call(&request).await?;
        let code = ErrorCode::from_code(response.error_code);
        ClientError::check(|| self.subject(login), code, response.error_message.as_deref())?;
        Ok(response)
    }

    async fn call<R: ApiRequest>(&self, request: &R) -> Result<R::Response, ClientError> {
        let version = self.versions.best::<R>(i16::MAX);
        let version = version.ok_or_else(|| self.unsupported::<R>(&self.versions))?;
        // Bypasses the limit of requests in flight: the requests that wait for this login may hold
        // all of the connection's permits.
        let place = Arc::new(Semaphore::new(1)).try_acquire_owned();
        let place = place.map_err(|_| self.shared.disconnected(R::KEY.name(), None))?;
        self.enqueue(version, request, place)?.await
    }

    fn subject(&self, login: &SaslLogin) -> String {
        let SaslLogin { mechanism, user, .. } = login;
        let user = if user.is_empty() { String::new() } else { format!(" as {user:?}") };
        format!("cannot authenticate to {}{user} with {}", self.shared.address, mechanism.name())
    }
}
