//! HTTP requests to OAuth providers, to schema registries and to object stores. The caller limits
//! the duration, or the time without [`Activity`].

mod activity;

use std::error::Error;
use std::os::fd::AsFd as _;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::{HeaderMap, Method, Request, StatusCode, Uri, header};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tokio_util::task::AbortOnDropHandle;

pub use self::activity::Activity;
use self::activity::WatchedStream;
use crate::net;
use crate::platform::platform;
use crate::tls::{Connector, ConnectorOptions, HandshakeError, Stream};

/// The limit on the responses of OAuth providers.
const BODY_SIZE_MAX: usize = 1 << 20;

/// Web firewalls refuse requests without one.
const USER_AGENT: &str = concat!("ottla/", env!("CARGO_PKG_VERSION"));

/// Kubernetes serves its keys only as the second type, that of RFC 7517.
const DOCUMENT_TYPES: &str = "application/json, application/jwk-set+json, */*;q=0.1";

/// As many as Java follows.
const REDIRECTS_MAX: usize = 20;

/// With megabytes in the kernel's queue, a slow upload would seem to stand still.
const UNSENT_BYTES_MAX: u32 = 256 << 10;

pub type FetchError = Box<dyn Error + Send + Sync>;

/// Keeps its last connection for the next request. Follows no redirects.
#[derive(Debug)]
pub struct HttpClient {
    tls: ConnectorOptions,
    body_size_max: usize,
    idle: Mutex<Option<Link>>,
    activity: Activity,
}

#[derive(Clone, Debug)]
pub struct HttpAnswer {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Bytes,
}

#[derive(Debug, PartialEq, Eq)]
struct Destination {
    host: String,
    port: u16,
    has_tls: bool,
}

/// An open connection.
#[derive(Debug)]
struct Link {
    to: Destination,
    sender: SendRequest<Full<Bytes>>,
    /// Does the I/O. Its errors reach the sender too.
    _driver: AbortOnDropHandle<()>,
}

impl HttpClient {
    pub fn new(tls: ConnectorOptions, body_size_max: usize) -> Self {
        Self { tls, body_size_max, idle: Mutex::default(), activity: Activity::default() }
    }

    pub fn activity(&self) -> &Activity {
        &self.activity
    }

    /// Returns the response whatever its status. Accepts JSON unless `headers` say otherwise.
    pub async fn send(
        &self,
        method: Method,
        url: &str,
        headers: &[(&str, &str)],
        body: Bytes,
    ) -> Result<HttpAnswer, FetchError> {
        let url: Uri = url.parse()?;
        let (authority, has_tls) = match (url.authority(), url.scheme_str()) {
            (Some(authority), Some(scheme @ ("http" | "https"))) => (authority, scheme == "https"),
            _ => return Err("the URL does not start with https:// or http://".into()),
        };
        let host = authority.host().trim_matches(['[', ']']).to_owned();
        let port = authority.port_u16().unwrap_or(if has_tls { 443 } else { 80 });
        let to = Destination { host, port, has_tls };
        let request = || {
            let mut request = Request::builder()
                .method(method.clone())
                .uri(url.path_and_query().map_or("/", |path| path.as_str()))
                .header(header::HOST, authority.as_str().rsplit('@').next().unwrap_or_default());
            for (usual, value) in [("accept", "application/json"), ("user-agent", USER_AGENT)] {
                if !headers.iter().any(|(name, _)| name.eq_ignore_ascii_case(usual)) {
                    request = request.header(usual, value);
                }
            }
            for (name, value) in headers {
                request = request.header(*name, *value);
            }
            request.body(Full::new(body.clone()))
        };
        let idle = self.idle.lock().take().filter(|link| link.to == to);
        if let Some(mut link) = idle
            && link.sender.ready().await.is_ok()
        {
            match self.exchange(link, request()?).await {
                // The server may have closed the idle connection just now.
                Err(_) if method == Method::GET => {}
                answered => return answered,
            }
        }
        let link = self.connect(to).await?;
        self.exchange(link, request()?).await
    }

    async fn connect(&self, to: Destination) -> Result<Link, FetchError> {
        let connector = to.has_tls.then(|| Connector::new(&self.tls)).transpose()?;
        let socket = net::resolve(&net::host_port(&to.host, to.port)).await?.connect().await?;
        platform().limit_unsent(socket.as_fd(), UNSENT_BYTES_MAX);
        let stream = match connector {
            Some(connector) => connector.connect(&to.host, socket).await?,
            None => Stream::Plain(socket),
        };
        let stream = WatchedStream { stream, activity: self.activity.clone() };
        let (sender, connection) = handshake(TokioIo::new(stream)).await?;
        let driver = tokio::spawn(async move { drop(connection.await) });
        Ok(Link { to, sender, _driver: AbortOnDropHandle::new(driver) })
    }

    async fn exchange(
        &self,
        mut link: Link,
        request: Request<Full<Bytes>>,
    ) -> Result<HttpAnswer, FetchError> {
        let (head, body) = match link.sender.send_request(request).await {
            Err(error) if error.is_parse() && !link.to.has_tls => {
                return Err("the answer is not HTTP; if the server uses TLS, write https://".into());
            }
            answer => answer?.into_parts(),
        };
        let body = Limited::new(body, self.body_size_max).collect().await?.to_bytes();
        *self.idle.lock() = Some(link);
        Ok(HttpAnswer { status: head.status, headers: head.headers, body })
    }
}

/// Encodes a segment of a path, or a value of a query.
pub fn encode_segment(text: &str) -> String {
    const RESERVED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, RESERVED).to_string()
}

/// The value of an `Authorization` header.
pub fn basic_authorization(user: &str, password: &str) -> String {
    format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}")))
}

/// Fetches JSON, and returns the response whatever its status. Follows redirects, but none from
/// `https:` to `http:`. Only the server in `url` gets `authorization`.
pub(crate) async fn get(
    url: &str,
    mut authorization: Option<&str>,
    tls: &ConnectorOptions,
) -> Result<HttpAnswer, FetchError> {
    let mut url: Uri = url.parse()?;
    for _ in 0..=REDIRECTS_MAX {
        let mut headers = vec![("accept", DOCUMENT_TYPES)];
        headers.extend(authorization.map(|value| ("authorization", value)));
        let client = HttpClient::new(tls.clone(), BODY_SIZE_MAX);
        let answer = client.send(Method::GET, &url.to_string(), &headers, Bytes::new()).await?;
        let location = answer.headers.get(header::LOCATION);
        let Some(location) = location.filter(|_| answer.status.is_redirection()) else {
            return Ok(answer);
        };
        let next = redirected(&url, location.to_str()?)?;
        if next.scheme() != url.scheme() || next.authority() != url.authority() {
            authorization = None;
        }
        url = next;
    }
    Err(format!("more than {REDIRECTS_MAX} redirects").into())
}

/// Posts a form, and returns the response whatever its status. Follows no redirect, which would
/// take the credentials in `authorization` elsewhere.
pub(crate) async fn post_form(
    url: &str,
    authorization: &str,
    form: String,
    tls: &ConnectorOptions,
) -> Result<HttpAnswer, FetchError> {
    let headers =
        [("authorization", authorization), ("content-type", "application/x-www-form-urlencoded")];
    HttpClient::new(tls.clone(), BODY_SIZE_MAX).send(Method::POST, url, &headers, form.into()).await
}

/// Adds the next step if the server's certificate is not trusted. A provider's CA has a setting of
/// its own, `ca_key`, which people would not guess from "the trust store".
pub fn with_ca_advice(error: FetchError, ca_key: &str) -> FetchError {
    if error.downcast_ref().is_some_and(HandshakeError::is_unknown_authority) {
        return format!("{error}; name the provider's CA in {ca_key}").into();
    }
    error
}

/// Whether a request can be sent to this URL.
pub fn is_http_url(url: &str) -> bool {
    url.parse::<Uri>().is_ok_and(|url| matches!(url.scheme_str(), Some("http" | "https")))
}

/// The path in a `file:` URL.
pub fn file_path(url: &str) -> Option<&str> {
    url.strip_prefix("file:").map(|path| path.strip_prefix("//").unwrap_or(path))
}

/// A URL for messages: without the user, the password and the query, which may be secret.
pub fn shown_url(url: &str) -> String {
    let Some((scheme, rest)) = url.split_once("://") else { return url.to_owned() };
    // The last `@`, since a password may contain any character by mistake.
    let rest = match rest.rsplit_once('@').filter(|_| scheme != "file") {
        // The `@` may as well be in the query.
        Some((before, _)) if before.contains(['?', '#']) => "…",
        Some((_, after)) => after,
        None => rest,
    };
    format!("{scheme}://{}", rest.split(['?', '#']).next().unwrap_or_default())
}

/// Resolves the `Location` of a redirect.
fn redirected(from: &Uri, location: &str) -> Result<Uri, FetchError> {
    let scheme = from.scheme_str().unwrap_or_default();
    let authority = from.authority().map_or("", |authority| authority.as_str());
    let folder = from.path().rsplit_once('/').map_or("", |(folder, _)| folder);
    let has_scheme = location.split(['/', '?']).next().is_some_and(|first| first.contains(':'));
    let to: Uri = match location.as_bytes() {
        _ if has_scheme => location.to_owned(),
        [b'/', b'/', ..] => format!("{scheme}:{location}"),
        [b'/', ..] => format!("{scheme}://{authority}{location}"),
        [b'?', ..] => format!("{scheme}://{authority}{}{location}", from.path()),
        _ => format!("{scheme}://{authority}{folder}/{location}"),
    }
    .parse()?;
    if scheme == "https" && to.scheme_str() != Some("https") {
        let to = shown_url(&to.to_string());
        return Err(format!("the server redirects to {to}, which has no TLS").into());
    }
    Ok(to)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redirect_may_be_relative_and_must_keep_tls() {
        let from: Uri = "https://a.example/realm/keys".parse().unwrap();
        let to = |location| redirected(&from, location).map(|url| url.to_string()).ok();
        for (location, url) in [
            ("https://b.example:8443/k", "https://b.example:8443/k"),
            ("//b.example/k", "https://b.example/k"),
            ("/k?from=http://a", "https://a.example/k?from=http://a"),
            ("certs", "https://a.example/realm/certs"),
            ("?v=2", "https://a.example/realm/keys?v=2"),
        ] {
            assert_eq!(to(location).as_deref(), Some(url));
        }
        assert_eq!([to("http://a.example/k"), to("file:/k")], [None, None]);
    }

    #[test]
    fn a_shown_url_has_no_password_and_no_query() {
        assert_eq!(shown_url("https://u:hu/sh@a.example:1/k?key=hush"), "https://a.example:1/k");
        assert_eq!(shown_url("https://a.example/k?user=a@b.example&key=hush"), "https://…");
        assert_eq!(shown_url("file:///a@b/keys"), "file:///a@b/keys");
    }
}
