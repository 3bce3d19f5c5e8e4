//! Charges requests to client quotas and throttles the clients (KIP-219). The response is sent
//! immediately and contains the throttle time; for that long, the broker reads nothing more from
//! the connection, whether or not the client waits by itself.
//!
//! Authenticated brokers have no quotas.
//!
//! The dispatcher creates a `QuotaUsage` for each request. Encoding the response calls `settle`;
//! the dispatcher then calls `finish`.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use ottla_common::clock::monotonic_ms;
use ottla_diagnostics::incidents::Incident;
use ottla_diagnostics::report::IncidentKind;
use ottla_metadata::config::quotas::QuotaKey;
use ottla_protocol::ErrorCode;
use parking_lot::Mutex;

use crate::admin::AdminError;
use crate::metrics::Metrics;
use crate::network::ConnectionInfo;
use crate::network::reply::BoxFuture;
use crate::quotas::{QuotaClient, Quotas, Usage};

/// One nanosecond as a percentage of a second.
const PERCENT_OF_A_NANOSECOND: f64 = 100.0 / 1e9;

/// The quota usage of one request.
pub struct QuotaUsage {
    quotas: Arc<Quotas>,
    metrics: Arc<Metrics>,
    connection: Arc<ConnectionInfo>,
    client_id: String,
    /// The client's throttle time so far, in milliseconds.
    throttle_ms: AtomicU64,
    /// Whether the response has been encoded.
    is_settled: AtomicBool,
    time: Mutex<Time>,
}

/// The thread time that the request has used.
#[derive(Debug, Default)]
struct Time {
    /// The time of earlier stretches of work.
    spent: Duration,
    /// The start of the current stretch of work.
    working_since: Option<Instant>,
    /// The part that was charged already.
    charged: Duration,
}

impl Time {
    fn so_far(&self) -> Duration {
        self.spent + self.working_since.map_or(Duration::ZERO, |since| since.elapsed())
    }
}

impl QuotaUsage {
    /// Starts to charge a client's request. Returns `None` if no client quotas are set, or the
    /// client is a broker.
    pub fn of(
        quotas: &Arc<Quotas>,
        metrics: &Arc<Metrics>,
        connection: &Arc<ConnectionInfo>,
        client_id: Option<&str>,
    ) -> Option<Arc<Self>> {
        if !quotas.holds_clients() || connection.peer_broker.get().is_some() {
            return None;
        }
        Some(Arc::new(Self {
            quotas: Arc::clone(quotas),
            metrics: Arc::clone(metrics),
            connection: Arc::clone(connection),
            client_id: client_id.unwrap_or_default().to_owned(),
            throttle_ms: AtomicU64::new(0),
            is_settled: AtomicBool::new(false),
            time: Mutex::default(),
        }))
    }

    fn client(&self) -> QuotaClient<'_> {
        QuotaClient { user: &self.connection.identity().principal.name, client_id: &self.client_id }
    }

    /// Runs a part of the request's work and adds its duration to the client's thread time.
    pub fn work<T>(&self, work: impl FnOnce() -> T) -> T {
        self.time.lock().working_since = Some(Instant::now());
        let done = work();
        let mut time = self.time.lock();
        time.spent = time.so_far();
        time.working_since = None;
        done
    }

    /// Charges the bytes of a produce request.
    pub fn produced(&self, bytes: u64) {
        let (quotas, now_ms) = (&self.quotas, monotonic_ms());
        let throttle_ms = quotas.record(Usage::Produce, self.client(), bytes as f64, now_ms);
        self.throttle(QuotaKey::ProducerByteRate, throttle_ms);
    }

    /// Charges fetched bytes. Returns whether they may be sent; if not, they are not charged, and
    /// the client is throttled. A batch that exceeds the whole quota is sent to a client that has
    /// fetched nothing recently, and the client is throttled afterwards. In Kafka, such a client
    /// would never make progress.
    pub fn fetched(&self, bytes: u64) -> bool {
        let (quotas, client, now_ms) = (&self.quotas, self.client(), monotonic_ms());
        // Before `record`, which ends the rest.
        let is_at_rest = quotas.is_at_rest(Usage::Fetch, client, now_ms);
        let throttle_ms = quotas.record(Usage::Fetch, client, bytes as f64, now_ms);
        self.throttle(QuotaKey::ConsumerByteRate, throttle_ms);
        let is_sent = throttle_ms == 0 || is_at_rest;
        if !is_sent {
            quotas.take_back(Usage::Fetch, client, bytes as f64, now_ms);
        }
        is_sent
    }

    /// Charges the bytes that a search has scanned, and the time of its thread.
    pub(crate) fn searched(&self, bytes: u64, time: Duration) {
        self.time.lock().spent += time;
        self.delivered(bytes);
    }

    /// Charges bytes that count as fetched whatever the quota allows.
    pub(crate) fn delivered(&self, bytes: u64) {
        let (quotas, now_ms) = (&self.quotas, monotonic_ms());
        let throttle_ms = quotas.record(Usage::Fetch, self.client(), bytes as f64, now_ms);
        self.throttle(QuotaKey::ConsumerByteRate, throttle_ms);
    }

    /// The maximum number of bytes that a fetch may return.
    pub(crate) fn fetch_bytes_max(&self) -> Option<u64> {
        let most = self.quotas.fetch_bytes_max(self.client())?;
        // The cast saturates: values outside the range become the nearest limit.
        #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
        Some(most as u64)
    }

    /// Charges the thread time so far. Returns the throttle time for the response, in milliseconds.
    pub fn settle(&self) -> i32 {
        if !self.is_settled.swap(true, Ordering::Relaxed) {
            let throttle_ms = self.charge_time();
            self.throttle(QuotaKey::RequestPercentage, throttle_ms);
            let throttle_ms = self.throttle_ms.load(Ordering::Relaxed);
            if throttle_ms > 0 {
                // The throttle time starts with the response, as the client expects.
                self.connection.mute(Duration::from_millis(throttle_ms));
                self.metrics.throttled_requests.add(1);
                self.metrics.throttled_ms.add(throttle_ms);
            }
        }
        i32::try_from(self.throttle_ms.load(Ordering::Relaxed)).unwrap_or(i32::MAX)
    }

    /// Charges the time spent on the response. The response's throttle time does not include it.
    pub fn finish(&self) {
        self.charge_time();
    }

    /// Charges the thread time since the last call. Returns the throttle time in milliseconds.
    fn charge_time(&self) -> u64 {
        if !self.quotas.is_used(QuotaKey::RequestPercentage) {
            return 0;
        }
        let mut time = self.time.lock();
        let so_far = time.so_far();
        let new = so_far.saturating_sub(time.charged);
        time.charged = so_far;
        let percent = new.as_nanos() as f64 * PERCENT_OF_A_NANOSECOND;
        self.quotas.record(Usage::Request, self.client(), percent, monotonic_ms())
    }

    /// Delays the client's next request.
    fn throttle(&self, key: QuotaKey, throttle_ms: u64) {
        if throttle_ms > 0 {
            let client = &self.connection.visitor(Some(&self.client_id)).name;
            self.metrics.history.note(Incident {
                message: &self.quotas.describe(key, self.client()).unwrap_or_default(),
                delay_ms: throttle_ms,
                ..Incident::new(IncidentKind::Throttled, client, key.name())
            });
            self.throttle_ms.fetch_max(throttle_ms, Ordering::Relaxed);
            self.connection.mute(Duration::from_millis(throttle_ms));
        }
    }

    pub(crate) fn limits_mutations(&self) -> bool {
        self.quotas.limits_mutations(self.client())
    }

    /// Charges partitions that are created or deleted (KIP-599). A client over its quota is
    /// throttled; with `is_strict`, the change is refused too.
    pub(crate) fn mutate(&self, partitions: usize, is_strict: bool) -> Result<(), AdminError> {
        let (quotas, now_ms) = (&self.quotas, monotonic_ms());
        if !is_strict {
            let throttle_ms = quotas.mutate_anyway(self.client(), partitions as f64, now_ms);
            self.throttle(QuotaKey::ControllerMutationRate, throttle_ms);
            return Ok(());
        }
        quotas.mutate(self.client(), partitions as f64, now_ms).map_err(|throttle_ms| {
            self.throttle(QuotaKey::ControllerMutationRate, throttle_ms);
            let text = "The throttling quota has been exceeded.";
            AdminError::new(ErrorCode::ThrottlingQuotaExceeded, text)
        })
    }
}

/// Awaits a future and charges the time of its polls to the request.
pub(crate) async fn working<T>(mut future: BoxFuture<T>, charge: Option<&QuotaUsage>) -> T {
    let Some(charge) = charge else { return future.await };
    poll_fn(|context| charge.work(|| future.as_mut().poll(context))).await
}
