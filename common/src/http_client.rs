//! Single HTTP requests to an OAuth provider: brokers fetch its keys, and clients their tokens. The
//! caller limits the duration.

use std::error::Error;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::http::request::Builder;
use hyper::{Request, Response, StatusCode, Uri, header};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;

use crate::tls::{Connector, ConnectorOptions, Stream};

const BODY_SIZE_MAX: usize = 1 << 20;

/// As many as Java follows.
const REDIRECTS_MAX: usize = 20;

pub type FetchError = Box<dyn Error + Send + Sync>;

/// Fetches JSON. Follows redirects, but none from `https:` to `http:`.
pub async fn get(url: &str, tls: &ConnectorOptions) -> Result<Bytes, FetchError> {
    let mut url: Uri = url.parse()?;
    for _ in 0..=REDIRECTS_MAX {
        let response = exchange(&url, Request::builder(), Bytes::new(), tls).await?;
        match (response.status(), response.headers().get(header::LOCATION)) {
            (StatusCode::OK, _) => return Ok(response.into_body()),
            (status, Some(location)) if status.is_redirection() => {
                url = redirected(&url, location.to_str()?)?;
            }
            (status, _) => return Err(format!("the server answers {status}").into()),
        }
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
) -> Result<Response<Bytes>, FetchError> {
    let request = Request::builder()
        .method("POST")
        .header(header::AUTHORIZATION, authorization)
        .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
    exchange(&url.parse()?, request, form.into(), tls).await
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

async fn exchange(
    url: &Uri,
    request: Builder,
    body: Bytes,
    tls: &ConnectorOptions,
) -> Result<Response<Bytes>, FetchError> {
    let (authority, has_tls) = match (url.authority(), url.scheme_str()) {
        (Some(authority), Some(scheme @ ("http" | "https"))) => (authority, scheme == "https"),
        _ => return Err("the URL does not start with https:// or http://".into()),
    };
    let host = authority.host().trim_matches(['[', ']']);
    let port = authority.port_u16().unwrap_or(if has_tls { 443 } else { 80 });
    let connector = has_tls.then(|| Connector::new(tls)).transpose()?;
    let socket = TcpStream::connect((host, port)).await?;
    let stream = match connector {
        Some(connector) => connector.connect(host, socket).await?,
        None => Stream::Plain(socket),
    };
    let request = request
        .uri(url.path_and_query().map_or("/", |path| path.as_str()))
        .header(header::HOST, authority.as_str().rsplit('@').next().unwrap_or_default())
        .header(header::ACCEPT, "application/json")
        .body(Full::new(body))?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let exchange = async move {
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = Limited::new(body, BODY_SIZE_MAX).collect().await?.to_bytes();
        Ok::<_, FetchError>(Response::from_parts(head, body))
    };
    // The connection does the I/O. Its errors reach the exchange too.
    let driving = async {
        let _ = connection.await;
        std::future::pending().await
    };
    tokio::select! {
        response = exchange => response,
        never = driving => never,
    }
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
