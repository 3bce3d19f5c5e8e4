//! Carries the bytes of a connection that is handed over, in both directions, without reading them.

use std::io;
use std::time::Duration;

use bytes::BytesMut;
use ottla_common::cluster_tree::BrokerRegistration;
use ottla_common::tls::Stream;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, timeout};

use super::gateway::{Gateway, Route, Upstream};
use crate::limits::{KAFKA_CROWDED_IDLE_MS, KAFKA_STALL_MS, RELAY_BUFFER_SIZE, RELAY_CHECK_MS};
use crate::watches::LiveState;

const STALL: Duration = Duration::from_millis(KAFKA_STALL_MS);

/// Since when the broker has had the last word; `None` while the client waits for an answer.
type IdleSince = Mutex<Option<Instant>>;

/// Runs until either side leaves. `read` is what the client has already sent. After an error the
/// caller resets the client's connection.
pub(super) async fn relay(
    client: &mut Stream,
    read: BytesMut,
    upstream: Upstream,
    gateway: &Gateway,
    live: &LiveState,
) -> io::Result<()> {
    let Upstream { stream, route, place: _place } = upstream;
    let (from_broker, to_broker) = tokio::io::split(stream);
    let (from_client, mut to_client) = tokio::io::split(client);
    let idle_since = IdleSince::default();
    let (asked, answered) =
        (|| *idle_since.lock() = None, || *idle_since.lock() = Some(Instant::now()));
    tokio::select! {
        ended = pump(read, from_client, to_broker, asked) => ended,
        ended = pump(BytesMut::new(), from_broker, &mut to_client, answered) => ended,
        ended = watch(&route, &idle_since, gateway, live) => ended,
    }?;
    // Sends TLS's `close_notify`; without it, OpenSSL reports an error.
    timeout(STALL, to_client.shutdown()).await?
}

/// Copies one direction, beginning with `buffer`, until its end.
async fn pump(
    mut buffer: BytesMut,
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    on_bytes: impl Fn(),
) -> io::Result<()> {
    loop {
        let writing = async {
            to.write_all(&buffer).await?;
            to.flush().await
        };
        timeout(STALL, writing).await??;
        buffer.clear();
        buffer.reserve(RELAY_BUFFER_SIZE);
        if from.read_buf(&mut buffer).await? == 0 {
            return Ok(());
        }
        on_bytes();
    }
}

/// Ends when the connection has to. A frozen broker closes nothing, but loses its registration.
/// Some clients keep their bootstrap connection for good, so idle ones yield to new ones.
async fn watch(
    route: &Route,
    idle_since: &IdleSince,
    gateway: &Gateway,
    live: &LiveState,
) -> io::Result<()> {
    let path = BrokerRegistration::path(route.broker_id);
    let idle_max = Duration::from_millis(KAFKA_CROWDED_IDLE_MS);
    loop {
        tokio::time::sleep(Duration::from_millis(RELAY_CHECK_MS)).await;
        let epoch = live.machine().tree().node(&path).map(|node| node.czxid);
        if epoch != Some(route.broker_epoch) {
            return Err(io::Error::other(format!("broker {} has left", route.broker_id)));
        }
        let is_idle = idle_since.lock().is_some_and(|since| since.elapsed() >= idle_max);
        if is_idle && gateway.is_crowded() {
            return Ok(());
        }
    }
}
