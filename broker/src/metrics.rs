//! The broker's counters. `monitoring` exports them under their public names.

mod traffic;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use dashmap::DashMap;
use ottla_common::metrics::Histogram;
use ottla_common::shutdown::Shutdown;
use ottla_common::tls::ServedCertificates;
use ottla_metadata::limits::METRICS_IDLE_PERIOD;
use ottla_protocol::traffic::{Traffic, TrafficReport};
use ottla_protocol::{ApiKey, ErrorCode};

use crate::history::History;
use traffic::TrafficTable;

/// Every API key is below this.
const API_KEYS_MAX: usize = 128;

#[derive(Debug)]
pub struct Metrics {
    /// Bytes of appended batches from producers.
    pub produced_bytes: Counter,
    /// Records of appended batches from producers.
    pub produced_records: Counter,
    /// Bytes of batches sent to consumers.
    pub consumed_bytes: Counter,
    /// Bytes of batches sent to followers.
    pub replicated_bytes: Counter,
    /// Requests whose clients were throttled by quotas.
    pub throttled_requests: Counter,
    /// The sum of their throttle times.
    pub throttled_ms: Counter,
    /// Connections closed because their addresses exceeded a quota.
    pub throttled_connections: Counter,
    /// Requests for a producer ID beyond a client's allowance.
    pub refused_producer_ids: Counter,
    /// Additions to the schema registry beyond a principal's allowance.
    pub refused_schemas: Counter,
    /// Operations on resources that the authorizer has denied.
    pub authorization_denials: Counter,
    /// Failed SASL logins, TLS handshakes and inter-broker handshakes.
    pub failed_logins: Counter,
    /// The successful ones, without TLS handshakes that name no client.
    pub logins: Counter,
    /// Connections closed because their client has not logged in again in time.
    pub expired_logins: Counter,
    /// Batches that failed schema validation, whether they were refused or only logged.
    pub failed_schema_validations: Counter,
    pub scrubbed_bytes: Counter,
    pub repaired_ranges: Counter,
    /// Replicas removed from the ISRs of local leaders because they lagged.
    pub isr_shrinks: Counter,
    /// Replicas added to the ISRs of local leaders.
    pub isr_expands: Counter,
    /// Leaders elected by this broker, as controller or for an ElectLeaders request.
    pub leader_elections: Counter,
    /// The unclean elections among them: committed records may be lost.
    pub unclean_leader_elections: Counter,
    /// Transaction markers that wait because their partitions have no leader.
    pub markers_without_leader: Gauge,
    /// Written transaction markers that the transaction's coordinator has not stored yet.
    pub unreported_markers: Gauge,
    pub certificates: ServedCertificates,
    pub topics: TrafficTable,
    /// By client ID.
    pub clients: TrafficTable,
    pub(crate) history: History,
    pub started_at: Instant,
    /// Indexed by API key.
    requests: Vec<Histogram>,
    /// Counts by API and error code.
    errors: DashMap<(ApiKey, i16), u64>,
}

/// How often the responses of an API contained an error code.
#[derive(Debug)]
pub struct ErrorCount {
    pub api: ApiKey,
    pub error: ErrorCode,
    pub count: u64,
}

#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    pub fn add(&self, count: u64) {
        self.0.fetch_add(count, Ordering::Relaxed);
    }

    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A value that also goes down.
#[derive(Debug, Default)]
pub struct Gauge(AtomicU64);

impl Gauge {
    pub fn set(&self, value: u64) {
        self.0.store(value, Ordering::Relaxed);
    }

    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

impl Default for Metrics {
    fn default() -> Self {
        let mut requests = Vec::new();
        requests.resize_with(API_KEYS_MAX, Histogram::default);
        Self {
            produced_bytes: Counter::default(),
            produced_records: Counter::default(),
            consumed_bytes: Counter::default(),
            replicated_bytes: Counter::default(),
            throttled_requests: Counter::default(),
            throttled_ms: Counter::default(),
            throttled_connections: Counter::default(),
            refused_producer_ids: Counter::default(),
            refused_schemas: Counter::default(),
            authorization_denials: Counter::default(),
            failed_logins: Counter::default(),
            logins: Counter::default(),
            expired_logins: Counter::default(),
            failed_schema_validations: Counter::default(),
            scrubbed_bytes: Counter::default(),
            repaired_ranges: Counter::default(),
            isr_shrinks: Counter::default(),
            isr_expands: Counter::default(),
            leader_elections: Counter::default(),
            unclean_leader_elections: Counter::default(),
            markers_without_leader: Gauge::default(),
            unreported_markers: Gauge::default(),
            certificates: ServedCertificates::default(),
            topics: TrafficTable::default(),
            clients: TrafficTable::default(),
            history: History::default(),
            started_at: Instant::now(),
            requests,
            errors: DashMap::new(),
        }
    }
}

impl Metrics {
    /// Counts what a producer appended to a partition, or what a consumer got from it.
    pub(crate) fn count_traffic(&self, topic: &str, client_id: Option<&str>, traffic: Traffic) {
        self.produced_bytes.add(traffic.produced_bytes);
        self.produced_records.add(traffic.produced_records);
        self.consumed_bytes.add(traffic.consumed_bytes);
        self.topics.add(topic, traffic);
        self.clients.add(client_id.unwrap_or_default(), traffic);
    }

    /// Removes the counters of topics and clients that are gone, until the broker stops.
    pub(crate) async fn forget_idle_names(self: Arc<Self>, shutdown: Shutdown) {
        while tokio::time::timeout(METRICS_IDLE_PERIOD, shutdown.stopped()).await.is_err() {
            self.topics.forget_idle();
            self.clients.forget_idle();
        }
    }

    pub fn traffic(&self) -> TrafficReport {
        let total = Traffic {
            produced_bytes: self.produced_bytes.get(),
            produced_records: self.produced_records.get(),
            consumed_bytes: self.consumed_bytes.get(),
        };
        TrafficReport { total, topics: self.topics.all(), clients: self.clients.all() }
    }

    /// Counts the error codes of a response.
    pub(crate) fn count_errors(&self, api: ApiKey, codes: &[i16]) {
        // One map access for each run of equal codes: a response may have thousands.
        for run in codes.chunk_by(i16::eq) {
            *self.errors.entry((api, run[0])).or_default() += run.len() as u64;
        }
    }

    pub fn errors(&self) -> Vec<ErrorCount> {
        let counts = self.errors.iter().map(|entry| {
            let ((api, code), count) = entry.pair();
            ErrorCount { api: *api, error: ErrorCode::from_code(*code), count: *count }
        });
        counts.collect()
    }

    /// The latency of an API's requests, from reading the request to the finished response.
    pub fn requests(&self, key: ApiKey) -> Option<&Histogram> {
        usize::try_from(key.code()).ok().and_then(|key| self.requests.get(key))
    }
}
