//! Client telemetry (KIP-714): which metrics clients have to push, and what they pushed. Used by
//! GetTelemetrySubscriptions, PushTelemetry and monitoring.
//!
//! [`subscriptions`] are what administrators ask for, [`otlp`] decodes pushed metrics, [`clients`]
//! keeps the clients and their latest metrics; all of these are pure. [`ClientTelemetry`] combines
//! them. Clients are not trusted: their metrics are bounded in size before and after decompression
//! and in the number of series and labels, and expire.
//!
//! The subscriptions are configs in the metadata image.

#![deny(clippy::indexing_slicing, clippy::cast_possible_truncation, clippy::cast_sign_loss)]

pub(crate) mod clients;
pub(crate) mod otlp;
pub(crate) mod subscriptions;

use bytes::Bytes;
use ottla_common::clock::Clock;
use ottla_common::types::Uuid;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::limits::{TELEMETRY_DECOMPRESSED_SIZE_MAX, TELEMETRY_SERIES_PER_CLIENT_MAX};
use ottla_protocol::compression::{Compression, CompressionError};
use ottla_protocol::error_code::ErrorCode;
use parking_lot::Mutex;

use clients::{ClientMetadata, ClientSubscription, Clients, TelemetryFigures};
use subscriptions::Subscriptions;

/// The accepted codecs in order of preference: zstd, lz4, gzip, snappy.
pub(crate) const ACCEPTED_COMPRESSION_TYPES: [i8; 4] = [4, 3, 1, 2];

/// A PushTelemetry request.
#[derive(Clone, Debug)]
pub struct Push {
    pub client_instance_id: Uuid,
    /// The subscription that the client answers.
    pub subscription_id: i32,
    /// Whether this is the client's last push.
    pub terminating: bool,
    /// The codec's number.
    pub compression_type: i8,
    pub metrics: Bytes,
}

#[derive(Debug)]
pub struct ClientTelemetry {
    clock: Clock,
    size_max: usize,
    state: Mutex<TelemetryState>,
}

#[derive(Debug, Default)]
struct TelemetryState {
    subscriptions: Subscriptions,
    clients: Clients,
}

impl ClientTelemetry {
    /// `size_max` is `telemetry.max.bytes`.
    pub fn new(clock: Clock, size_max: usize) -> Self {
        Self { clock, size_max, state: Mutex::default() }
    }

    /// `telemetry.max.bytes`.
    pub fn size_max(&self) -> usize {
        self.size_max
    }

    /// Returns a client's instance ID, generated if it has none, and its subscription.
    ///
    /// # Errors
    /// THROTTLING_QUOTA_EXCEEDED if the client asks too soon.
    pub fn subscribe(
        &self,
        client_instance_id: Uuid,
        metadata: ClientMetadata,
        image: &MetadataImage,
    ) -> Result<(Uuid, ClientSubscription), ErrorCode> {
        let id = match client_instance_id.is_zero() {
            true => Uuid::random().map_err(|_| ErrorCode::UnknownServerError)?,
            false => client_instance_id,
        };
        let mut state = self.state.lock();
        let TelemetryState { subscriptions, clients } = &mut *state;
        subscriptions.refresh(image);
        let now_ms = self.clock.monotonic_ms();
        let client = clients.client(id, metadata, subscriptions, now_ms);
        client.take_get(now_ms).map(|subscription| (id, subscription))
    }

    /// Stores pushed metrics.
    ///
    /// # Errors
    /// INVALID_REQUEST, THROTTLING_QUOTA_EXCEEDED, UNKNOWN_SUBSCRIPTION_ID,
    /// UNSUPPORTED_COMPRESSION_TYPE, TELEMETRY_TOO_LARGE or INVALID_RECORD, as defined by KIP-714.
    pub fn push(
        &self,
        push: &Push,
        metadata: ClientMetadata,
        image: &MetadataImage,
    ) -> Result<(), ErrorCode> {
        let id = push.client_instance_id;
        if is_reserved(id) {
            return Err(ErrorCode::InvalidRequest);
        }
        {
            let mut state = self.state.lock();
            let TelemetryState { subscriptions, clients } = &mut *state;
            subscriptions.refresh(image);
            let now_ms = self.clock.monotonic_ms();
            let client = clients.client(id, metadata, subscriptions, now_ms);
            client.take_push(push, self.size_max, now_ms)?;
        }
        if push.metrics.is_empty() {
            return Ok(());
        }
        // Decode without the lock, since it takes a while.
        let read = read(push);
        let mut state = self.state.lock();
        match read {
            Ok(points) => {
                state.clients.store(id, points);
                Ok(())
            }
            Err(error) => {
                state.clients.note_error(id, error);
                Err(error)
            }
        }
    }

    /// A snapshot for monitoring.
    pub fn figures(&self) -> TelemetryFigures {
        let mut state = self.state.lock();
        state.clients.forget_silent(self.clock.monotonic_ms());
        state.clients.figures()
    }
}

/// IDs that no client may use: Kafka reserves the UUIDs 0 and 1.
fn is_reserved(id: Uuid) -> bool {
    let mut one = [0; 16];
    if let Some(last) = one.last_mut() {
        *last = 1;
    }
    id.is_zero() || id == Uuid(one)
}

fn read(push: &Push) -> Result<Vec<otlp::Point>, ErrorCode> {
    let codec = Compression::from_id(i16::from(push.compression_type))
        .map_err(|_| ErrorCode::UnsupportedCompressionType)?;
    let plain = codec.decompress(&push.metrics, TELEMETRY_DECOMPRESSED_SIZE_MAX);
    let plain = plain.map_err(|error| match error {
        CompressionError::TooLarge { .. } => ErrorCode::TelemetryTooLarge,
        _ => ErrorCode::InvalidRecord,
    })?;
    otlp::read(&plain, TELEMETRY_SERIES_PER_CLIENT_MAX).map_err(|_| ErrorCode::InvalidRecord)
}

#[cfg(test)]
mod tests;
