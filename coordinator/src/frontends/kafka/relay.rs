//! Carries the bytes of a connection that is handed over, in both directions, unchanged.

use std::io;
use std::time::Duration;

use bytes::BytesMut;
use ottla_common::cluster_tree::BrokerRegistration;
use ottla_common::tls::Stream;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, timeout};

use super::activity::Activity;
use super::gateway::Upstream;
use super::routes::Route;
use crate::limits::{KAFKA_CROWDED_IDLE_MS, KAFKA_STALL_MS, RELAY_BUFFER_SIZE, RELAY_CHECK_MS};
use crate::watches::LiveState;

const STALL: Duration = Duration::from_millis(KAFKA_STALL_MS);

/// Runs until the broker closes the connection, as it does after the client. `read` is what the
/// client has already sent. After an error the caller resets the client's connection.
pub(super) async fn relay(
    client: &mut Stream,
    read: BytesMut,
    upstream: Upstream,
    is_crowded: impl Fn() -> bool,
    live: &LiveState,
) -> io::Result<()> {
    let Upstream { stream, route } = upstream;
    let (from_broker, to_broker) = tokio::io::split(stream);
    let (from_client, mut to_client) = tokio::io::split(client);
    let activity = Mutex::new(Activity::new(Instant::now()));
    tokio::select! {
        Err(error) = pass_requests(read, from_client, to_broker, &activity) => Err(error),
        ended = pass_responses(from_broker, &mut to_client, &activity) => ended,
        ended = watch(&route, &activity, is_crowded, live) => ended,
    }?;
    // Sends TLS's `close_notify`; without it, OpenSSL reports an error.
    timeout(STALL, to_client.shutdown()).await?
}

/// Begins with `buffer`. Has no timeout, since a broker does not read from a throttled client.
async fn pass_requests(
    mut buffer: BytesMut,
    mut client: impl AsyncRead + Unpin,
    mut broker: impl AsyncWrite + Unpin,
    activity: &Mutex<Activity>,
) -> io::Result<()> {
    loop {
        activity.lock().client_sent(&buffer);
        write(&mut broker, &buffer).await?;
        let has_more = match refill(&mut buffer, &mut client).await {
            // TLS without `close_notify`. The frames' sizes show whether anything is missing.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => false,
            read => read?,
        };
        if !has_more {
            return broker.shutdown().await;
        }
    }
}

async fn pass_responses(
    mut broker: impl AsyncRead + Unpin,
    mut client: impl AsyncWrite + Unpin,
    activity: &Mutex<Activity>,
) -> io::Result<()> {
    let mut buffer = BytesMut::new();
    while refill(&mut buffer, &mut broker).await? {
        activity.lock().broker_sent(&buffer, Instant::now());
        timeout(STALL, write(&mut client, &buffer)).await??;
    }
    Ok(())
}

/// False at the end of the stream.
async fn refill(buffer: &mut BytesMut, from: &mut (impl AsyncRead + Unpin)) -> io::Result<bool> {
    buffer.clear();
    buffer.reserve(RELAY_BUFFER_SIZE);
    Ok(from.read_buf(buffer).await? > 0)
}

async fn write(to: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    to.write_all(bytes).await?;
    to.flush().await
}

/// Ends when the connection has to. A frozen broker closes nothing, but loses its registration.
/// Some clients keep their bootstrap connection for good, so idle ones yield to new ones.
async fn watch(
    route: &Route,
    activity: &Mutex<Activity>,
    is_crowded: impl Fn() -> bool,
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
        let is_idle = activity.lock().idle_since().is_some_and(|at| at.elapsed() >= idle_max);
        if is_idle && is_crowded() {
            return Ok(());
        }
    }
}
