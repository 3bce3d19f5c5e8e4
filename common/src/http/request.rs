//! A request as handlers get it: read to its end, with its path and query decoded.

use std::net::SocketAddr;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use hyper::header::COOKIE;
use hyper::{HeaderMap, Method};
use percent_encoding::percent_decode_str;

use crate::config::Secret;

#[derive(Clone)]
pub struct HttpRequest {
    pub method: Method,
    /// The path and the query as they were sent.
    pub target: String,
    /// The path, split and then decoded, so that a segment may contain `/`. Without empty ones.
    pub segments: Vec<String>,
    pub query: Parameters,
    pub headers: HeaderMap,
    pub body: Bytes,
    /// The socket's address. Headers such as `X-Forwarded-For` prove nothing.
    pub peer: SocketAddr,
    pub is_tls: bool,
    /// The subject of the peer's verified certificate, if it has presented one.
    pub peer_subject: Option<String>,
    /// Whether protected mode lets the peer in without a login. The handler enforces it.
    pub is_admitted: bool,
}

/// The content of an `Authorization` header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Credentials {
    Basic { user: String, password: Secret },
    Bearer(Secret),
}

/// The pairs of a query or of a form, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Parameters(Vec<(String, String)>);

impl HttpRequest {
    /// A request from this machine, without headers and body. `None` if the path is not UTF-8.
    pub fn new(method: Method, target: &str) -> Option<Self> {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let mut segments = Vec::new();
        for segment in path.split('/').filter(|segment| !segment.is_empty()) {
            segments.push(percent_decode_str(segment).decode_utf8().ok()?.into_owned());
        }
        Some(Self {
            method,
            target: target.to_owned(),
            segments,
            query: Parameters::parse(query.as_bytes()),
            headers: HeaderMap::new(),
            body: Bytes::new(),
            peer: SocketAddr::from(([127, 0, 0, 1], 0)),
            is_tls: false,
            peer_subject: None,
            is_admitted: true,
        })
    }

    /// The segments, to match on.
    pub fn path(&self) -> Vec<&str> {
        self.segments.iter().map(String::as_str).collect()
    }

    /// The first header of this name, if it is ASCII.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    pub fn cookie(&self, name: &str) -> Option<&str> {
        // Split as bytes: other programs on this host may have set cookies that are not ASCII.
        let lines = self.headers.get_all(COOKIE).into_iter();
        let cookies = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
        let mut pairs = cookies.filter_map(|pair| str::from_utf8(pair).ok()?.split_once('='));
        pairs.find(|(key, _)| key.trim() == name).map(|(_, value)| value.trim())
    }

    /// The body as `application/x-www-form-urlencoded`.
    pub fn form(&self) -> Parameters {
        Parameters::parse(&self.body)
    }

    /// `None` also if the header is malformed or has another scheme.
    pub fn credentials(&self) -> Option<Credentials> {
        let (scheme, value) = self.header("authorization")?.split_once(' ')?;
        let secret = |text: &str| Secret::new(text.to_owned());
        match scheme.to_ascii_lowercase().as_str() {
            "bearer" => Some(Credentials::Bearer(secret(value.trim()))),
            "basic" => {
                let pair = BASE64_STANDARD.decode(value.trim()).ok()?;
                let pair = String::from_utf8_lossy(&pair);
                let (user, password) = pair.split_once(':')?;
                Some(Credentials::Basic { user: user.to_owned(), password: secret(password) })
            }
            _ => None,
        }
    }
}

impl Parameters {
    pub fn parse(encoded: &[u8]) -> Self {
        Self(form_urlencoded::parse(encoded).into_owned().collect())
    }

    /// The first value of a key.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.0.iter().find(|(own, _)| own == key).map(|(_, value)| value.as_str())
    }

    pub fn all(&self, key: &str) -> Vec<&str> {
        self.0.iter().filter(|(own, _)| own == key).map(|(_, value)| value.as_str()).collect()
    }

    /// Whether the value is `true`, in any case.
    pub fn flag(&self, key: &str) -> bool {
        self.get(key).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    pub fn pairs(&self) -> &[(String, String)] {
        &self.0
    }
}
