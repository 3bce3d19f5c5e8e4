//! The broker's counters. `monitoring` exports them under their public names.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use ottla_common::kafka::ApiKey;
use ottla_common::metrics::Histogram;
use ottla_common::tls::Acceptor;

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
    /// Replicas removed from the ISRs of local leaders because they lagged.
    pub isr_shrinks: Counter,
    /// Replicas added to the ISRs of local leaders.
    pub isr_expands: Counter,
    /// Leaders elected by this broker as controller.
    pub leader_elections: Counter,
    /// The unclean elections among them: committed records may be lost.
    pub unclean_leader_elections: Counter,
    /// Transaction markers that wait because their partitions have no leader.
    pub markers_without_leader: Gauge,
    /// Written transaction markers that the transaction's coordinator has not stored yet.
    pub unreported_markers: Gauge,
    /// Those of the listeners with TLS, for the expiry of their certificates.
    pub acceptors: OnceLock<Vec<Acceptor>>,
    requests: Vec<Histogram>,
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
            isr_shrinks: Counter::default(),
            isr_expands: Counter::default(),
            leader_elections: Counter::default(),
            unclean_leader_elections: Counter::default(),
            markers_without_leader: Gauge::default(),
            unreported_markers: Gauge::default(),
            acceptors: OnceLock::new(),
            requests,
        }
    }
}

impl Metrics {
    /// The latency of an API's requests, from reading the request to the finished response.
    pub fn requests(&self, key: ApiKey) -> Option<&Histogram> {
        usize::try_from(key.code()).ok().and_then(|key| self.requests.get(key))
    }
}
