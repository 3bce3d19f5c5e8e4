//! The clients with telemetry subscriptions and the latest metrics of each. Pure: times are
//! parameters, in milliseconds of a monotonic clock.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;

use ottla_common::types::Uuid;
use ottla_metadata::limits::{
    TELEMETRY_CLIENTS_MAX, TELEMETRY_SERIES_MAX, TELEMETRY_SERIES_PER_CLIENT_MAX,
};
use ottla_protocol::compression::Compression;
use ottla_protocol::error_code::ErrorCode;

use super::Push;
use super::otlp::{MetricKind, Point};
use super::subscriptions::{RequestedMetrics, Subscriptions};

/// Clients expire after this time without a request, or after three push intervals if that is
/// longer.
const SILENCE_MS_MIN: u64 = 60_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientMetadata {
    /// `client.id`.
    pub client_id: String,
    pub software_name: String,
    pub software_version: String,
    pub address: SocketAddr,
}

/// The subscription of one client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientSubscription {
    /// Every push has to name this ID.
    pub subscription_id: i32,
    pub wanted: RequestedMetrics,
}

/// A metric's name and its labels.
type SeriesName = (String, Vec<(String, String)>);

#[derive(Clone, Copy, Debug)]
struct StoredValue {
    kind: MetricKind,
    value: f64,
    /// The client pushes deltas, and `value` is their total.
    is_summed_up: bool,
}

#[derive(Debug)]
pub(crate) struct TelemetryClient {
    id: Uuid,
    metadata: ClientMetadata,
    /// The version of the subscriptions that `subscription` was computed from.
    version: u64,
    subscription: ClientSubscription,
    /// The client has announced its last push. Later ones are rejected.
    terminating: bool,
    /// The last GetTelemetrySubscriptions that was not too soon.
    last_get_ms: Option<u64>,
    last_push_ms: Option<u64>,
    /// Of the last push. Some errors let the client ask for its subscription again at once.
    last_error: ErrorCode,
    /// The last request of any kind, for expiry.
    seen_ms: u64,
    series: BTreeMap<SeriesName, StoredValue>,
}

/// The value of one series.
#[derive(Clone, Debug)]
pub struct ClientValue {
    /// The client's index in [`TelemetryFigures::clients`].
    pub client: usize,
    pub labels: Vec<(String, String)>,
    pub value: f64,
}

/// A snapshot of all clients' metrics, for monitoring.
#[derive(Clone, Debug, Default)]
pub struct TelemetryFigures {
    pub clients: Vec<(Uuid, ClientMetadata)>,
    /// The type and the values of each metric.
    pub series: BTreeMap<String, (MetricKind, Vec<ClientValue>)>,
    /// Series that were dropped at the limits, since the start.
    pub left_out: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Clients {
    clients: HashMap<Uuid, TelemetryClient>,
    /// Of all clients together; at most `TELEMETRY_SERIES_MAX`.
    series_count: usize,
    left_out: u64,
}

impl ClientMetadata {
    fn attribute<'a>(&'a self, name: &str, id: Uuid) -> Option<Cow<'a, str>> {
        Some(match name {
            "client_id" => Cow::from(&self.client_id),
            "client_instance_id" => id.to_string().into(),
            "client_software_name" => Cow::from(&self.software_name),
            "client_software_version" => Cow::from(&self.software_version),
            "client_source_address" => self.address.ip().to_canonical().to_string().into(),
            "client_source_port" => self.address.port().to_string().into(),
            _ => return None,
        })
    }
}

impl Clients {
    /// Returns a client, creating it if it is unknown. Updates its subscription if the configs
    /// changed.
    pub(crate) fn client(
        &mut self,
        id: Uuid,
        metadata: ClientMetadata,
        subscriptions: &Subscriptions,
        now_ms: u64,
    ) -> &mut TelemetryClient {
        self.forget_silent(now_ms);
        if !self.clients.contains_key(&id) && self.clients.len() >= TELEMETRY_CLIENTS_MAX {
            let oldest = self.clients.values().min_by_key(|client| (client.seen_ms, client.id.0));
            if let Some(id) = oldest.map(|client| client.id) {
                self.forget(id);
            }
        }
        let version = subscriptions.version();
        let fresh = |series| {
            let wanted = subscriptions.wanted(&|name| metadata.attribute(name, id));
            let subscription_id = subscription_id(&wanted, id);
            TelemetryClient {
                id,
                metadata: metadata.clone(),
                version,
                subscription: ClientSubscription { subscription_id, wanted },
                terminating: false,
                last_get_ms: None,
                last_push_ms: None,
                last_error: ErrorCode::None,
                seen_ms: now_ms,
                series,
            }
        };
        let client = self.clients.entry(id).or_insert_with(|| fresh(BTreeMap::new()));
        if client.version != version {
            *client = fresh(std::mem::take(&mut client.series));
        }
        client.seen_ms = now_ms;
        client
    }

    pub(crate) fn forget_silent(&mut self, now_ms: u64) {
        let silent = self.clients.values().filter(|client| {
            let interval_ms = u64::try_from(client.subscription.wanted.interval_ms).unwrap_or(0);
            now_ms.saturating_sub(client.seen_ms) > SILENCE_MS_MIN.max(interval_ms * 3)
        });
        let silent: Vec<Uuid> = silent.map(|client| client.id).collect();
        silent.into_iter().for_each(|id| self.forget(id));
    }

    fn forget(&mut self, id: Uuid) {
        if let Some(client) = self.clients.remove(&id) {
            self.series_count -= client.series.len();
        }
    }

    /// Replaces a client's stored metrics. Adds deltas to the stored totals.
    pub(crate) fn store(&mut self, id: Uuid, points: Vec<Point>) {
        let Some(client) = self.clients.get_mut(&id) else { return };
        let before = std::mem::take(&mut client.series);
        let others = self.series_count - before.len();
        let room = (TELEMETRY_SERIES_MAX - others).min(TELEMETRY_SERIES_PER_CLIENT_MAX);
        let mut series = BTreeMap::new();
        // Totals survive a push that has no delta for them.
        let summed_up = before.iter().filter(|(_, held)| held.is_summed_up);
        series.extend(summed_up.map(|(name, held)| (name.clone(), *held)));
        for point in points {
            let Point { name, labels, kind, value, is_delta } = point;
            let name = (name, labels);
            let held = before.get(&name).filter(|_| is_delta).map_or(0.0, |held| held.value);
            if series.len() >= room && !series.contains_key(&name) {
                self.left_out += 1;
                continue;
            }
            series.insert(name, StoredValue { kind, value: value + held, is_summed_up: is_delta });
        }
        self.series_count = others + series.len();
        client.series = series;
        client.last_error = ErrorCode::None;
    }

    /// Remembers why a push failed.
    pub(crate) fn note_error(&mut self, id: Uuid, error: ErrorCode) {
        if let Some(client) = self.clients.get_mut(&id) {
            client.last_error = error;
        }
    }

    /// All clients and their series, ordered by ID.
    pub(crate) fn figures(&self) -> TelemetryFigures {
        let mut clients: Vec<&TelemetryClient> = self.clients.values().collect();
        clients.sort_unstable_by_key(|client| client.id.0);
        let mut figures = TelemetryFigures { left_out: self.left_out, ..Default::default() };
        for (index, client) in clients.into_iter().enumerate() {
            figures.clients.push((client.id, client.metadata.clone()));
            for ((name, labels), held) in &client.series {
                let family = figures.series.entry(name.clone());
                let (kind, values) = family.or_insert_with(|| (held.kind, Vec::new()));
                // Two clients may use one name for different types.
                if *kind == held.kind {
                    let (labels, value) = (labels.clone(), held.value);
                    values.push(ClientValue { client: index, labels, value });
                }
            }
        }
        figures
    }
}

impl TelemetryClient {
    /// Returns the client's subscription unless it asks too soon. After some errors it may ask
    /// again immediately.
    ///
    /// # Errors
    /// THROTTLING_QUOTA_EXCEEDED.
    pub(crate) fn take_get(&mut self, now_ms: u64) -> Result<ClientSubscription, ErrorCode> {
        let last_ms = self.last_get_ms.max(self.last_push_ms);
        if self.is_interval_over(last_ms, now_ms) {
            self.last_get_ms = Some(now_ms);
        } else if !matches!(
            self.last_error,
            ErrorCode::UnknownSubscriptionId | ErrorCode::UnsupportedCompressionType
        ) {
            return Err(ErrorCode::ThrottlingQuotaExceeded);
        }
        self.last_error = ErrorCode::None;
        Ok(self.subscription.clone())
    }

    /// Checks and records a push.
    ///
    /// # Errors
    /// Why the push is rejected.
    pub(crate) fn take_push(
        &mut self,
        push: &Push,
        size_max: usize,
        now_ms: u64,
    ) -> Result<(), ErrorCode> {
        let checked = self.check_push(push, size_max, now_ms);
        self.terminating |= push.terminating;
        self.last_error = checked.err().unwrap_or(ErrorCode::None);
        checked
    }

    fn check_push(&mut self, push: &Push, size_max: usize, now_ms: u64) -> Result<(), ErrorCode> {
        if self.terminating {
            return Err(ErrorCode::InvalidRequest);
        }
        // The first push after GetTelemetrySubscriptions may come at any time.
        let is_due = self.last_get_ms > self.last_push_ms
            || self.is_interval_over(self.last_push_ms, now_ms);
        if is_due {
            self.last_push_ms = Some(now_ms);
        } else if !push.terminating {
            return Err(ErrorCode::ThrottlingQuotaExceeded);
        }
        if push.subscription_id != self.subscription.subscription_id {
            return Err(ErrorCode::UnknownSubscriptionId);
        }
        if Compression::from_id(i16::from(push.compression_type)).is_err() {
            return Err(ErrorCode::UnsupportedCompressionType);
        }
        if push.metrics.len() > size_max {
            return Err(ErrorCode::TelemetryTooLarge);
        }
        Ok(())
    }

    fn is_interval_over(&self, last_ms: Option<u64>, now_ms: u64) -> bool {
        let interval_ms = u64::try_from(self.subscription.wanted.interval_ms).unwrap_or(0);
        last_ms.is_none_or(|last_ms| now_ms.saturating_sub(last_ms) >= interval_ms)
    }
}

/// A hash of the requested metrics and the client's ID, so that a changed subscription gets a new
/// ID.
fn subscription_id(wanted: &RequestedMetrics, id: Uuid) -> i32 {
    let interval = wanted.interval_ms.to_be_bytes();
    let names = wanted.metrics.iter().flat_map(|name| name.bytes().chain([0]));
    // FNV-1a.
    let hash =
        id.0.into_iter()
            .chain(interval)
            .chain(names)
            .fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    hash.cast_signed()
}
