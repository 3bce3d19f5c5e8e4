//! Client quotas (KIP-13, KIP-55, KIP-124, KIP-257, KIP-599, KIP-612): measures what each client
//! has used recently, and computes for how long to throttle it.
//!
//! - [`limits`]: the configured quotas, and which of them applies to a client
//! - [`rate`]: the measured usage
//! - [`sensors`]: a bounded table of measurements per client
//!
//! These are pure; [`Quotas`] combines them behind short locks. The handler of a request records
//! its usage, tells the client the throttle time and stops reading from it for that long (KIP-219).
//! Only two quotas reject instead: that for creating and deleting partitions, and that for new
//! connections. So does the limit on new [`producer_ids`], which is always on.

#![deny(clippy::indexing_slicing, clippy::cast_possible_truncation, clippy::cast_sign_loss)]

pub(crate) mod limits;
mod producer_ids;
pub(crate) mod rate;
pub(crate) mod sensors;

use std::net::IpAddr;

use arc_swap::ArcSwap;
use ottla_metadata::config::broker::QuotasConfig;
use ottla_metadata::config::quotas::QuotaKey;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::limits::{QUOTA_SENSOR_IDLE_MS, QUOTA_SENSORS_MAX};
use parking_lot::Mutex;

use limits::{ClientLimits, QuotaScope};
use producer_ids::ProducerIdQuota;
use rate::{SampledRate, TokenBucket, Windows};
use sensors::Sensors;

/// A client as quotas see it; the client ID may be empty.
#[derive(Clone, Copy, Debug)]
pub struct QuotaClient<'a> {
    pub user: &'a str,
    pub client_id: &'a str,
}

/// A kind of usage that is measured as a rate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Usage {
    /// Produced bytes.
    Produce,
    /// Fetched bytes.
    Fetch,
    /// The time that requests take, in percent of a second.
    Request,
}

impl Usage {
    fn key(self) -> QuotaKey {
        match self {
            Self::Produce => QuotaKey::ProducerByteRate,
            Self::Fetch => QuotaKey::ConsumerByteRate,
            Self::Request => QuotaKey::RequestPercentage,
        }
    }
}

type Rates<K> = Mutex<Sensors<K, SampledRate>>;

#[derive(Debug)]
pub struct Quotas {
    limits: ArcSwap<ClientLimits>,
    windows: Windows,
    /// For `mutations`: partitions created and deleted. The other tables use `windows`.
    controller_windows: Windows,
    produced: Rates<QuotaScope>,
    fetched: Rates<QuotaScope>,
    requests: Rates<QuotaScope>,
    mutations: Mutex<Sensors<QuotaScope, TokenBucket>>,
    connections: Rates<IpAddr>,
    pub(crate) producer_ids: ProducerIdQuota,
}

fn sensors<K: Eq + std::hash::Hash, T: Default>() -> Mutex<Sensors<K, T>> {
    Mutex::new(Sensors::new(QUOTA_SENSORS_MAX, QUOTA_SENSOR_IDLE_MS))
}

impl Quotas {
    pub fn new(config: &QuotasConfig) -> Self {
        let windows = |count, size_s| Windows { count, size_ms: u64::from(size_s) * 1000 };
        Self {
            limits: ArcSwap::default(),
            windows: windows(config.window_count, config.window_size_s),
            controller_windows: windows(
                config.controller_window_count,
                config.controller_window_size_s,
            ),
            produced: sensors(),
            fetched: sensors(),
            requests: sensors(),
            mutations: sensors(),
            connections: sensors(),
            producer_ids: ProducerIdQuota::new(config.producer_ids_per_hour_max),
        }
    }

    /// Applies the quotas in a snapshot of the cluster's metadata. Usage from before counts towards
    /// the new quotas, too.
    pub fn apply(&self, image: &MetadataImage) {
        let configs = image.quota_overrides().map(|(entity, overrides)| (entity, &**overrides));
        self.set(ClientLimits::new(configs));
    }

    fn set(&self, limits: ClientLimits) {
        self.limits.store(limits.into());
    }

    /// Whether any quota of this kind is set.
    pub fn is_used(&self, key: QuotaKey) -> bool {
        self.limits.load().is_used(key)
    }

    /// Whether any quota is set, apart from connection rates.
    pub(crate) fn holds_clients(&self) -> bool {
        let limits = self.limits.load();
        let of_clients = |key: &QuotaKey| *key != QuotaKey::ConnectionCreationRate;
        QuotaKey::ALL.into_iter().filter(of_clients).any(|key| limits.is_used(key))
    }

    fn rates(&self, usage: Usage) -> &Rates<QuotaScope> {
        match usage {
            Usage::Produce => &self.produced,
            Usage::Fetch => &self.fetched,
            Usage::Request => &self.requests,
        }
    }

    /// Records usage. Returns the throttle time in milliseconds; 0 if the client is within its
    /// quota.
    pub fn record(&self, usage: Usage, client: QuotaClient<'_>, value: f64, now_ms: u64) -> u64 {
        let Some((share, limit)) = self.limits.load().find(usage.key(), client) else { return 0 };
        let mut rates = self.rates(usage).lock();
        let rate = rates.get(share, now_ms);
        rate.record(self.windows, value, now_ms);
        let throttle_ms = rate.throttle_ms(self.windows, limit, now_ms);
        match usage {
            Usage::Produce | Usage::Fetch => throttle_ms,
            // A single slow request must not throttle a client for long (KIP-124).
            Usage::Request => throttle_ms.min(self.windows.size_ms),
        }
    }

    /// The quota that applies to a client, and who shares it: `1024 for user alice`.
    pub(crate) fn describe(&self, key: QuotaKey, client: QuotaClient<'_>) -> Option<String> {
        let (QuotaScope { user, client_id }, limit) = self.limits.load().find(key, client)?;
        let names =
            [user.map(|it| format!("user {it}")), client_id.map(|it| format!("client {it}"))];
        Some(format!("{limit} for {}", names.into_iter().flatten().collect::<Vec<_>>().join(", ")))
    }

    /// Whether no recorded usage of this kind counts any more.
    pub(crate) fn is_at_rest(&self, usage: Usage, client: QuotaClient<'_>, now_ms: u64) -> bool {
        let Some((share, _)) = self.limits.load().find(usage.key(), client) else { return true };
        self.rates(usage).lock().get(share, now_ms).is_at_rest(self.windows, now_ms)
    }

    /// Reverts recorded usage: the client did not receive the data after all.
    pub(crate) fn take_back(&self, usage: Usage, client: QuotaClient<'_>, value: f64, now_ms: u64) {
        if let Some((share, _)) = self.limits.load().find(usage.key(), client) {
            self.rates(usage).lock().get(share, now_ms).record(self.windows, -value, now_ms);
        }
    }

    /// The most that a client can fetch at once without being throttled in any case; `None` if it
    /// has no quota.
    pub(crate) fn fetch_bytes_max(&self, client: QuotaClient<'_>) -> Option<f64> {
        let (_, limit) = self.limits.load().find(QuotaKey::ConsumerByteRate, client)?;
        Some(self.windows.capacity(limit))
    }

    /// Whether a client has a quota for creating and deleting partitions.
    pub(crate) fn limits_mutations(&self, client: QuotaClient<'_>) -> bool {
        self.limits.load().find(QuotaKey::ControllerMutationRate, client).is_some()
    }

    /// Records partitions that a client wants to create or delete.
    ///
    /// # Errors
    /// The throttle time in milliseconds if the client has exhausted its quota. Then nothing is
    /// recorded.
    pub fn mutate(&self, client: QuotaClient<'_>, partitions: f64, now_ms: u64) -> Result<(), u64> {
        let key = QuotaKey::ControllerMutationRate;
        let Some((share, limit)) = self.limits.load().find(key, client) else { return Ok(()) };
        let mut mutations = self.mutations.lock();
        let bucket = mutations.get(share, now_ms);
        match bucket.throttle_ms(self.controller_windows, limit, now_ms) {
            0 => {
                bucket.take(self.controller_windows, limit, partitions, now_ms);
                Ok(())
            }
            throttle_ms => Err(throttle_ms),
        }
    }

    /// Records partitions for a client whose protocol version does not allow rejecting the request.
    /// Returns the throttle time in milliseconds.
    pub(crate) fn mutate_anyway(
        &self,
        client: QuotaClient<'_>,
        partitions: f64,
        now_ms: u64,
    ) -> u64 {
        let key = QuotaKey::ControllerMutationRate;
        let Some((share, limit)) = self.limits.load().find(key, client) else { return 0 };
        let mut mutations = self.mutations.lock();
        let bucket = mutations.get(share, now_ms);
        bucket.take(self.controller_windows, limit, partitions, now_ms);
        bucket.throttle_ms(self.controller_windows, limit, now_ms)
    }

    /// Records a connection from an address.
    ///
    /// # Errors
    /// The milliseconds to wait before closing the connection, if the address exceeds its quota.
    /// Then the connection is not recorded: otherwise a client that keeps retrying would never get
    /// in.
    pub fn connect(&self, ip: IpAddr, now_ms: u64) -> Result<(), u64> {
        let limits = self.limits.load();
        let Some(limit) = limits.connections_of(ip) else { return Ok(()) };
        let mut connections = self.connections.lock();
        let rate = connections.get(ip.to_canonical(), now_ms);
        rate.record(self.windows, 1.0, now_ms);
        match rate.throttle_ms(self.windows, limit, now_ms) {
            0 => Ok(()),
            throttle_ms => {
                rate.record(self.windows, -1.0, now_ms);
                Err(throttle_ms.min(self.windows.size_ms))
            }
        }
    }
}

#[cfg(test)]
mod tests;
