//! Sends the requests of `object_store`, to the store and to the source of credentials. Each is
//! sent once, and what is worth another attempt fails with a [`Setback`].

use std::error::Error;
use std::time::Duration;

use http_body_util::BodyExt as _;
use object_store::ClientOptions;
use object_store::client::{
    HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use ottla_common::http_client::{HttpAnswer, HttpClient};
use ottla_common::tls::ConnectorOptions;
use parking_lot::Mutex;
use url::Url;

use super::listing::check_page;
use super::xml::{element, one_line};
use crate::error::BucketError;
use crate::limits::REQUESTS_IN_FLIGHT_MAX;

/// Above the largest object.
const BODY_BYTES_MAX: usize = 1 << 30;
/// A request fails if no byte moves for so long.
const SILENCE_MAX: Duration = Duration::from_secs(10);
const LISTING_SILENCE_MAX: Duration = Duration::from_secs(60);
/// So much of an upload may wait in the buffers of proxies, where its progress cannot be seen.
const BUFFERED_BYTES_MAX: u64 = 4 << 20;
/// The rate at which those buffers are given time to drain.
const DRAIN_BYTES_PER_SECOND: u64 = 64 << 10;

#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Setback(pub BucketError);

/// The first error of type `T` among `error` and its sources.
pub(super) fn cause_of<'a, T: Error + 'static>(error: &'a (dyn Error + 'static)) -> Option<&'a T> {
    std::iter::successors(Some(error), |error| (*error).source())
        .find_map(|error| error.downcast_ref())
}

/// Describes an answer that asks for another attempt.
fn pushback(server: &str, answer: &HttpAnswer) -> Option<BucketError> {
    let status = Some(answer.status).filter(|status| !status.is_success())?.as_u16();
    let body = String::from_utf8_lossy(&answer.body);
    let code = element(&body, "Code").unwrap_or_default();
    let message = element(&body, "Message").unwrap_or_default();
    let cause = one_line(&format!("{server} answers {status} {code} {message}"));
    // S3, STS and KMS send some of these codes with the status 400 or 409.
    if status == 429 || code == "SlowDown" || code.contains("Throttl") {
        return Some(BucketError::Throttled(cause));
    }
    let passes = ["IDPCommunicationError", "OperationAborted", "RequestTimeout"].contains(&code)
        || matches!(status, 408 | 500 | 502..=504 | 508..);
    passes.then_some(BucketError::Transient(cause))
}

#[derive(Debug)]
pub(super) struct Connector(pub ConnectorOptions);

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<object_store::client::HttpClient> {
        let pool = Pool {
            tls: self.0.clone(),
            idle: Mutex::default(),
            listing_silence: Mutex::new(SILENCE_MAX),
        };
        Ok(object_store::client::HttpClient::new(pool))
    }
}

/// Each client keeps one connection.
#[derive(Debug)]
struct Pool {
    tls: ConnectorOptions,
    idle: Mutex<Vec<HttpClient>>,
    /// Doubles with each listing that stalls: a page may have to skip many delete markers.
    listing_silence: Mutex<Duration>,
}

#[async_trait::async_trait]
impl HttpService for Pool {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        let headers = head.headers.iter().filter(|(name, _)| *name != hyper::header::HOST);
        let mut headers: Vec<(&str, &str)> =
            headers.map(|(name, value)| (name.as_str(), value.to_str().unwrap_or(""))).collect();
        // Each service's own format: Ceph and STS would send JSON in place of XML if asked to.
        headers.push(("accept", "*/*"));
        let server = head.uri.authority().map_or("", |authority| authority.as_str());
        let repeat = |cause| HttpError::new(HttpErrorKind::Request, Setback(cause));
        let setback = |what: String| repeat(BucketError::Transient(format!("{server} {what}")));

        // The signature covers the host in this form: in small letters, without a default port.
        let url = Url::parse(&head.uri.to_string());
        // This may be a source of credentials, whose URL holds secrets.
        let host = head.uri.host().unwrap_or_default();
        let invalid = |error| BucketError::Unavailable(format!("invalid URL for {host}: {error}"));
        let url = url.map_err(|error| repeat(invalid(error)))?;

        let idle = self.idle.lock().pop();
        let client = idle.unwrap_or_else(|| HttpClient::new(self.tls.clone(), BODY_BYTES_MAX));
        let buffered = BUFFERED_BYTES_MAX.min(body.len() as u64);
        let is_listing = head.uri.query().is_some_and(|query| query.contains("list-type="));
        let silence = if is_listing { *self.listing_silence.lock() } else { SILENCE_MAX };
        let silence = silence + Duration::from_secs(buffered / DRAIN_BYTES_PER_SECOND);
        let sending = client.send(head.method.clone(), url.as_str(), &headers, body);
        let Some(answer) = client.activity().unless_stalled(silence, sending).await else {
            if is_listing {
                *self.listing_silence.lock() = LISTING_SILENCE_MAX.min(silence * 2);
            }
            // A firewall that has forgotten this connection has forgotten the other idle ones too.
            self.idle.lock().clear();
            return Err(setback(format!("did not answer in {} s", silence.as_secs())));
        };
        let answer = answer.map_err(|error| setback(format!("cannot be reached: {error}")))?;
        let mut idle = self.idle.lock();
        if idle.len() < REQUESTS_IN_FLIGHT_MAX {
            idle.push(client);
        }
        if let Some(cause) = pushback(server, &answer) {
            return Err(repeat(cause));
        }
        if is_listing && answer.status.is_success() {
            check_page(server, &String::from_utf8_lossy(&answer.body)).map_err(repeat)?;
        }
        let mut response = HttpResponse::new(answer.body.into());
        (*response.status_mut(), *response.headers_mut()) = (answer.status, answer.headers);
        Ok(response)
    }
}
