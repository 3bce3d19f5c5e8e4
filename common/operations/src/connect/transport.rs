//! Carries requests to the workers of one Connect cluster. A change is sent again only if it is
//! certain that it was not made.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use ottla_client::cluster::Backoff;
use ottla_common::http::Method;
use ottla_common::http_client::{HttpAnswer, HttpClient};
use ottla_common::text::{printable, with_causes};
use ottla_common::tls::ConnectorOptions;
use serde_json::Value;
use tokio::time::{sleep, timeout};

use super::ConnectError;
use super::secrets::{Secrets, cut};
use crate::registry::{Login, Server, server};

/// Room for thousands of connectors with their configs and stack traces.
const BODY_SIZE_MAX: usize = 32 << 20;
const READ_TIMEOUT: Duration = Duration::from_secs(15);
/// A worker gives up after 90 seconds, and says why.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(100);
/// While the workers rebalance. The pauses add up to about ten seconds.
const RETRIES: usize = 12;
const MESSAGE_CHARACTERS_MAX: usize = 1_500;
/// At the end of a URL, it makes a worker refuse what only another one can do.
pub(super) const NOT_FORWARDED: &str = "forward=false";

#[derive(Debug)]
pub(super) struct Transport {
    http: HttpClient,
    /// Never empty.
    workers: Vec<Server>,
    /// The worker that has answered last.
    current: AtomicUsize,
}

struct NoAnswer {
    reason: String,
    may_have_arrived: bool,
}

/// Refuses a port that is no number: it is the start of a password with a comma.
fn worker(url: &str, login: &Login) -> Option<Server> {
    let worker = server(url.trim(), login).ok()?;
    let authority = worker.url.split('/').nth(2)?;
    let port = authority.rsplit(']').next()?.split_once(':').map_or("80", |(_, port)| port);
    port.parse::<u16>().is_ok().then_some(worker)
}

impl Transport {
    pub(super) fn new(
        urls: &str,
        login: &Login,
        tls: ConnectorOptions,
    ) -> Result<Self, ConnectError> {
        let workers: Option<_> = urls.split(',').map(|url| worker(url, login)).collect();
        Ok(Self {
            http: HttpClient::new(tls, BODY_SIZE_MAX),
            workers: workers.ok_or(ConnectError::InvalidUrl)?,
            current: AtomicUsize::new(0),
        })
    }

    pub(super) fn url(&self) -> &str {
        self.workers.get(self.current.load(Ordering::Relaxed)).map_or("", |worker| &worker.url)
    }

    /// Returns a successful response. Tries each worker that cannot be reached once. `secrets` are
    /// those that an error may repeat.
    pub(super) async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<Value>,
        secrets: &Secrets,
    ) -> Result<HttpAnswer, ConnectError> {
        let body = body.map(|body| Bytes::from(body.to_string())).unwrap_or_default();
        let (mut backoff, mut retries) = (Backoff::new(100, 1000), 0);
        let mut silent: Vec<(String, String)> = Vec::new();
        let mut index = self.current.load(Ordering::Relaxed);
        while let Some(worker) = self.workers.get(index) {
            let url = worker.url.clone();
            match self.exchange(worker, &method, path, &body).await {
                Ok(answer) if is_rebalancing(&answer) && path.ends_with(NOT_FORWARDED) => {
                    return Err(ConnectError::NameNotForwardable);
                }
                Ok(answer) if is_rebalancing(&answer) && retries < RETRIES => {
                    retries += 1;
                    sleep(backoff.next(fastrand::f64())).await;
                }
                Ok(answer) => {
                    self.current.store(index, Ordering::Relaxed);
                    return match answer.status.is_success() {
                        true => Ok(answer),
                        false if method != Method::GET && has_given_up(&answer) => {
                            let reason = refusal(&answer, worker, path, secrets).to_string();
                            Err(ConnectError::OutcomeUnknown { url, reason })
                        }
                        false => Err(refusal(&answer, worker, path, secrets)),
                    };
                }
                Err(NoAnswer { reason, may_have_arrived: true }) if method != Method::GET => {
                    return Err(ConnectError::OutcomeUnknown { url, reason });
                }
                Err(NoAnswer { reason, .. }) => {
                    silent.push((url, reason));
                    if silent.len() == self.workers.len() {
                        break;
                    }
                    index = (index + 1) % self.workers.len();
                }
            }
        }
        silent.sort();
        let each: Vec<_> = silent.iter().map(|(url, reason)| format!("{url}: {reason}")).collect();
        Err(ConnectError::Unreachable(each.join("; nor at ")))
    }

    async fn exchange(
        &self,
        worker: &Server,
        method: &Method,
        path: &str,
        body: &Bytes,
    ) -> Result<HttpAnswer, NoAnswer> {
        let authorization = worker.login.authorization().await;
        let authorization =
            authorization.map_err(|reason| NoAnswer { reason, may_have_arrived: false })?;
        let mut headers = vec![("content-type", "application/json")];
        headers.extend(authorization.as_deref().map(|value| ("authorization", value)));
        let url = format!("{}{path}", worker.url);
        let limit = if method == Method::GET { READ_TIMEOUT } else { CHANGE_TIMEOUT };
        match timeout(limit, self.http.send(method.clone(), &url, &headers, body.clone())).await {
            Ok(Ok(answer)) => Ok(answer),
            // Only connecting fails with a bare I/O error.
            Ok(Err(error)) => Err(NoAnswer {
                may_have_arrived: !error.is::<std::io::Error>(),
                reason: with_causes(&*error),
            }),
            Err(_) => Err(NoAnswer {
                reason: format!("no answer within {} s", limit.as_secs()),
                may_have_arrived: true,
            }),
        }
    }
}

/// `None` if the error is not Connect's own, but that of its web server or of a proxy.
fn message(answer: &HttpAnswer) -> Option<String> {
    let error: Value = serde_json::from_slice(&answer.body).ok()?;
    error.get("error_code")?;
    Some(error.get("message")?.as_str()?.to_owned())
}

fn is_rebalancing(answer: &HttpAnswer) -> bool {
    answer.status.as_u16() == 409 && message(answer).is_some_and(|it| !it.ends_with("exists"))
}

/// Whether a worker or a proxy has only stopped waiting. The change may still be made later.
fn has_given_up(answer: &HttpAnswer) -> bool {
    let words = [
        "Request timed out",
        "Request interrupted",
        "trying to forward",
        "Failed to write",
        "to Kafka",
        "from Kafka",
    ];
    match answer.status.as_u16() {
        500 => message(answer).is_some_and(|text| words.into_iter().any(|it| text.contains(it))),
        status => status == 502 || status == 504,
    }
}

fn refusal(answer: &HttpAnswer, worker: &Server, path: &str, secrets: &Secrets) -> ConnectError {
    let (status, url) = (answer.status.as_u16(), worker.url.clone());
    let shown = |message: &str| {
        let message = secrets.scrub(message);
        let lines = message.lines().filter(|line| !line.starts_with("You can also find"));
        let line = lines.collect::<Vec<_>>().join("; ").replace(":; ", ": ");
        printable(&cut(&line, MESSAGE_CHARACTERS_MAX)).into_owned()
    };
    let is_ambiguous = ["%25", "%2F", "%5C"].into_iter().any(|it| path.contains(it));
    let message = match (status, message(answer)) {
        (401, _) if matches!(worker.login, Login::None) => {
            return ConnectError::LoginMissing { url };
        }
        (401, _) => return ConnectError::LoginRefused { url },
        (_, Some(message)) => shown(&message),
        (400, None) if is_ambiguous => return ConnectError::NameNotAddressable,
        (_, None) => {
            // Such as "Invalid SNI", when the worker's certificate lacks the host of the URL.
            let reason = serde_json::from_slice(&answer.body).unwrap_or(Value::Null);
            let reason = reason.get("message").and_then(Value::as_str);
            let reason = reason.map(|it| format!(": {}", shown(it))).unwrap_or_default();
            format!("{url} answers {}{reason}", answer.status)
        }
    };
    ConnectError::Refused { status, message }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_part_of_a_password_is_taken_for_an_address() {
        let new = |urls| Transport::new(urls, &Login::None, ConnectorOptions::default());
        assert_eq!(new("me:hush@one:8083/, https://[::1]/base").unwrap().url(), "http://one:8083");
        for urls in ["", "http://me:hu,sh@one:8083", "ftp://one", "http://one:8083,"] {
            assert_eq!(new(urls).unwrap_err(), ConnectError::InvalidUrl, "{urls}");
        }
    }
}
