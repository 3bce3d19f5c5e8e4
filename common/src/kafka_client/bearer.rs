//! Where a client gets its tokens for OAUTHBEARER: from a file, from an OAuth provider with its
//! client ID and secret (RFC 6749, section 4.4), from a person's single sign-on, or by signing them
//! for Amazon MSK.

use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::iam::IamSigner;
use super::sasl::{SaslLogin, SaslMechanism};
use crate::clock::wall_time_ms;
use crate::config::Secret;
use crate::http_client::{self, FetchError};
use crate::oidc::{self, SignOn};
use crate::text::percent_encoded;
use crate::tls::ConnectorOptions;

/// librdkafka's key for the CA of the provider's certificate.
pub(super) const CA_KEY: &str = "https.ca.location";

/// All connections of a client share one, and so its token.
#[derive(Debug)]
pub struct BearerSource {
    origin: TokenOrigin,
    /// The provider's last token, and until when it is used for logins.
    cached: Mutex<Option<(Secret, Instant)>>,
}

#[derive(Debug, PartialEq, Eq)]
enum TokenOrigin {
    Endpoint(Box<TokenEndpoint>),
    Iam(IamSigner),
    Person(Arc<SignOn>),
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct TokenEndpoint {
    /// `https:`, `http:` or `file:`.
    pub url: String,
    pub scope: Option<String>,
    /// `key=value` pairs for the broker (KIP-342).
    pub extensions: Vec<String>,
    pub tls: ConnectorOptions,
}

impl PartialEq for BearerSource {
    fn eq(&self, other: &Self) -> bool {
        self.origin == other.origin
    }
}

impl Eq for BearerSource {}

impl SaslLogin {
    /// A login with a person's own tokens. `user` names the person in messages only.
    pub fn of_person(sign_on: Arc<SignOn>, user: String) -> Self {
        let source =
            BearerSource { origin: TokenOrigin::Person(sign_on), cached: Mutex::default() };
        let mechanism = SaslMechanism::OauthBearer(Arc::new(source));
        Self { mechanism, user, password: Secret::default() }
    }

    /// `None` unless the login comes from [`SaslLogin::of_person`].
    pub fn sign_on(&self) -> Option<&Arc<SignOn>> {
        let SaslMechanism::OauthBearer(source) = &self.mechanism else { return None };
        let TokenOrigin::Person(sign_on) = &source.origin else { return None };
        Some(sign_on)
    }
}

impl BearerSource {
    pub(super) fn new(endpoint: TokenEndpoint) -> Self {
        Self { origin: TokenOrigin::Endpoint(Box::new(endpoint)), cached: Mutex::default() }
    }

    pub(super) fn signing(signer: IamSigner) -> Self {
        Self { origin: TokenOrigin::Iam(signer), cached: Mutex::default() }
    }

    /// The client's first message (RFC 7628).
    pub(super) async fn message(&self, id: &str, secret: &Secret) -> Result<String, String> {
        let (url, extensions) = match &self.origin {
            TokenOrigin::Endpoint(endpoint) => (&*endpoint.url, endpoint.extensions.as_slice()),
            TokenOrigin::Iam(_) | TokenOrigin::Person(_) => ("", [].as_slice()),
        };
        let (token, url) = (self.token(id, secret).await, http_client::shown_url(url));
        let token = token.map_err(|error| format!("cannot get a token from {url}: {error}"))?;
        Ok(first_message(&token, extensions))
    }

    /// Makes the next login ask the provider again, after a broker has refused the token.
    pub(super) async fn forget(&self) {
        *self.cached.lock().await = None;
    }

    /// The current token. `id` and `secret` are the user and the password of the login.
    pub async fn token(&self, id: &str, secret: &Secret) -> Result<Secret, FetchError> {
        let endpoint = match &self.origin {
            TokenOrigin::Endpoint(endpoint) => endpoint,
            TokenOrigin::Iam(signer) => return Ok(signer.token(id, secret, wall_time_ms() / 1000)),
            TokenOrigin::Person(sign_on) => return Ok(sign_on.access_token().await?),
        };
        // Read for each login, since the file is replaced before the token expires.
        if let Some(path) = http_client::file_path(&endpoint.url) {
            return checked(&crate::text::decode(tokio::fs::read(path).await?));
        }
        let mut cached = self.cached.lock().await;
        if let Some((token, _)) = cached.as_ref().filter(|(_, until)| Instant::now() < *until) {
            return Ok(token.clone());
        }
        let asked_at = Instant::now();
        let answer = endpoint.request(id, secret).await?;
        let token = answer.get("access_token").and_then(Value::as_str);
        let token = checked(token.ok_or("the answer has no access_token")?)?;
        // A connection logs in again after 80% of what is left of its token's life. It must get a
        // new token then.
        let lifetime_s = answer.get("expires_in").and_then(Value::as_u64).unwrap_or(0);
        let until = asked_at.checked_add(Duration::from_secs(lifetime_s / 2));
        *cached = until.map(|until| (token.clone(), until));
        Ok(token)
    }
}

impl TokenEndpoint {
    async fn request(&self, id: &str, secret: &Secret) -> Result<Value, FetchError> {
        let Self { url, scope, tls, .. } = self;
        // Kafka's clients and librdkafka do not form-encode these two either.
        let basic = http_client::basic_authorization(id, secret.expose());
        let scope = scope.as_ref().map(|scope| format!("&scope={}", percent_encoded(scope)));
        let form = format!("grant_type=client_credentials{}", scope.unwrap_or_default());
        let response = http_client::post_form(url, &basic, form, tls).await;
        let response = response.map_err(|error| http_client::with_ca_advice(error, CA_KEY))?;
        let answer: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        if response.status.is_success() {
            return Ok(answer);
        }
        let code = oidc::error_code(&answer).map(|code| format!(" ({code})")).unwrap_or_default();
        Err(format!("the server answers {}{code}", response.status).into())
    }
}

pub(super) fn first_message(token: &Secret, extensions: &[String]) -> String {
    let extensions: String = extensions.iter().flat_map(|pair| [pair.as_str(), "\x01"]).collect();
    format!("n,,\x01auth=Bearer {}\x01{extensions}\x01", token.expose())
}

fn checked(text: &str) -> Result<Secret, FetchError> {
    let token = text.trim();
    if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err("expected one token, without white space in it".into());
    }
    Ok(Secret::new(token.to_owned()))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    /// Answers one request, and returns it.
    async fn answer(listener: &TcpListener, status: &str, body: &str) -> String {
        let (mut socket, _) = listener.accept().await.unwrap();
        let mut request = Vec::new();
        while !request.ends_with(b"scope=a%20b") {
            assert!(socket.read_buf(&mut request).await.unwrap() > 0);
        }
        let response = format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        socket.write_all(response.as_bytes()).await.unwrap();
        String::from_utf8(request).unwrap()
    }

    #[tokio::test]
    async fn a_token_is_requested_with_the_clients_credentials_and_then_reused() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let source = BearerSource::new(TokenEndpoint {
            url: format!("http://{}/token", listener.local_addr().unwrap()),
            scope: Some("a b".to_owned()),
            extensions: vec!["x=y".to_owned()],
            tls: ConnectorOptions::default(),
        });
        let secret = Secret::new("hush".to_owned());
        let refusal = answer(&listener, "401 Unauthorized", r#"{"error":"invalid_client"}"#);
        let (refused, _) = tokio::join!(source.message("app", &secret), refusal);
        assert!(refused.unwrap_err().contains("invalid_client"));
        let grant = answer(&listener, "200 OK", r#"{"access_token":"t.u.v","expires_in":3600}"#);
        let (message, request) = tokio::join!(source.message("app", &secret), grant);
        assert!(request.starts_with("POST /token ") && request.contains("Basic YXBwOmh1c2g="));
        assert_eq!(message.as_deref(), Ok("n,,\x01auth=Bearer t.u.v\x01x=y\x01\x01"));
        drop(listener);
        assert_eq!(source.message("app", &secret).await, message);
    }
}
