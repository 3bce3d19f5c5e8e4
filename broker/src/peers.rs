//! The one way to call another broker: a pool with one connection for each broker and [`Purpose`].
//!
//! `dialler` opens and authenticates the connections, and `catch_up` waits until the other brokers
//! know a change of the metadata. `ping` finds out which of them can be reached.

mod catch_up;
mod dialler;
mod ping;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use ottla_common::kafka_client::{ClientError, Connection};
use ottla_common::types::{BrokerEpoch, BrokerId};
use ottla_metadata::watcher::{ImageHandle, Newest};
use ottla_protocol::request::ApiRequest;
use parking_lot::Mutex;
use tokio::time::Instant;

pub(crate) use catch_up::zxid;
pub(crate) use dialler::{Dialler, PeerError};
pub(crate) use ping::ping_field;

/// For how long requests to a broker fail after a failed connect. Those that waited for the connect
/// would otherwise try again one after the other, each for the whole timeout.
const RECONNECT_PAUSE: Duration = Duration::from_millis(50);

/// What a connection is for. Purposes share no connections, because a broker answers the requests
/// of a connection in order: a verification must not wait for the commit of a marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Purpose {
    /// Changes of the metadata: catching up with them, and restoring topics.
    Admin,
    DeadLetters,
    Fetcher,
    Handlers,
    Holds,
    Lag,
    Markers,
    Mirrors,
    Mover,
    Pings,
    Relief,
    Repairs,
    Schemas,
    SchemasCatchUp,
    ShareState,
    Transfers,
    Verifier,
}

impl Purpose {
    /// The end of the client ID, which the other broker's logs show.
    fn name(self) -> &'static str {
        match self {
            Self::Admin => "admin",
            Self::DeadLetters => "dead-letters",
            Self::Fetcher => "fetcher",
            Self::Handlers => "handlers",
            Self::Holds => "holds",
            Self::Lag => "lag",
            Self::Markers => "markers",
            Self::Mirrors => "mirrors",
            Self::Mover => "mover",
            Self::Pings => "pings",
            Self::Relief => "relief",
            Self::Repairs => "repairs",
            Self::Schemas | Self::SchemasCatchUp => "schemas",
            Self::ShareState => "share-state",
            Self::Transfers => "transfers",
            Self::Verifier => "verifier",
        }
    }
}

/// A handle to the pool that uses the connections of one purpose.
#[derive(Clone)]
pub struct Peers {
    pool: Arc<Pool>,
    purpose: Purpose,
}

struct Pool {
    dialler: Dialler,
    image: ImageHandle<Newest>,
    slots: Mutex<HashMap<(Purpose, BrokerId), Slot>>,
    answered: Mutex<BTreeSet<BrokerId>>,
}

#[derive(Default)]
struct Slot {
    /// The async lock is held during a connect, so that concurrent requests share the connection.
    last_connect: Arc<tokio::sync::Mutex<Option<LastConnect>>>,
    /// Until when catching up skips the broker.
    skipped_until: Option<Instant>,
}

enum LastConnect {
    Connected(Connection),
    Failed { at: Instant, reason: String },
}

/// A connection for one request.
struct Opened {
    connection: Connection,
    /// Whether it was open before this request.
    is_reused: bool,
}

impl Peers {
    /// Creates the pool, and returns the handle for [`Purpose::Admin`].
    pub fn new(dialler: Dialler, image: ImageHandle<Newest>) -> Self {
        let pool =
            Arc::new(Pool { dialler, image, slots: Mutex::default(), answered: Mutex::default() });
        Self { pool, purpose: Purpose::Admin }
    }

    pub fn for_purpose(&self, purpose: Purpose) -> Self {
        Self { pool: Arc::clone(&self.pool), purpose }
    }

    /// The broker that sends the requests.
    pub fn own_id(&self) -> BrokerId {
        self.pool.dialler.broker_id
    }

    /// Opens a connection that the pool does not keep, for a caller that has state on it or would
    /// hold up others.
    ///
    /// It closes when the broker registers again. A process that has vanished with its network
    /// closes nothing, and requests to it would wait for their timeout.
    pub async fn connect(&self, broker: BrokerId) -> Result<Connection, PeerError> {
        loop {
            let image = self.pool.image.load();
            let epoch = image.brokers.get(&broker).map(|found| found.broker_epoch);
            let mut replaced = Box::pin(registered_again(self.pool.image.clone(), broker, epoch));
            let connecting = self.pool.dialler.connect(&image, broker, self.purpose.name());
            let connection = tokio::select! {
                biased;
                connected = connecting => connected?,
                _ = &mut replaced => continue,
            };
            connection.close_on(replaced);
            return Ok(connection);
        }
    }

    /// Sends a request and waits for the response. The other broker may execute the request twice:
    /// if a reused connection closes, the request is sent again over a new one.
    ///
    /// # Errors
    /// If the broker cannot be reached or does not answer. It may have executed the request.
    pub async fn send<R: ApiRequest>(
        &self,
        broker: BrokerId,
        request: &R,
    ) -> Result<R::Response, PeerError> {
        let Opened { connection, is_reused } = self.open(broker).await?;
        match connection.send(request).await {
            // The broker may have restarted, or have closed an idle connection.
            Err(ClientError::Disconnected { .. }) if is_reused => {
                let Opened { connection, .. } = self.open(broker).await?;
                Ok(connection.send(request).await?)
            }
            answered => Ok(answered?),
        }
    }

    fn with_slot<T>(&self, broker: BrokerId, act: impl FnOnce(&mut Slot) -> T) -> T {
        act(self.pool.slots.lock().entry((self.purpose, broker)).or_default())
    }

    async fn open(&self, broker: BrokerId) -> Result<Opened, PeerError> {
        let last_connect = self.with_slot(broker, |slot| Arc::clone(&slot.last_connect));
        let mut last = last_connect.lock().await;
        match &*last {
            Some(LastConnect::Connected(connection)) if !connection.is_closed() => {
                return Ok(Opened { connection: connection.clone(), is_reused: true });
            }
            Some(LastConnect::Failed { at, reason }) if at.elapsed() < RECONNECT_PAUSE => {
                let (address, reason) = (broker.to_string(), reason.clone());
                return Err(ClientError::Connect { address, reason }.into());
            }
            _ => {}
        }
        let connected = self.connect(broker).await;
        *last = Some(match &connected {
            Ok(connection) => LastConnect::Connected(connection.clone()),
            Err(error) => LastConnect::Failed { at: Instant::now(), reason: error.to_string() },
        });
        connected.map(|connection| Opened { connection, is_reused: false })
    }
}

/// Completes when `broker` has another epoch than this. A broker that only loses its registration
/// may go on serving.
async fn registered_again(
    image: ImageHandle<Newest>,
    broker: BrokerId,
    epoch: Option<BrokerEpoch>,
) -> String {
    let is_new = |_: &_| {
        image.load().brokers.get(&broker).is_some_and(|found| Some(found.broker_epoch) != epoch)
    };
    if image.changed().wait_for(is_new).await.is_err() {
        std::future::pending::<()>().await;
    }
    format!("broker {broker} has registered again")
}

#[cfg(test)]
mod tests {
    use ottla_common::kafka_client::ClientOptions;
    use ottla_protocol::messages::describe_cluster::DescribeClusterRequest;

    use super::*;
    use ottla_metadata::watcher::image_channel;

    #[tokio::test(start_paused = true)]
    async fn requests_that_waited_for_a_failed_connect_fail_with_it() {
        let (_publisher, image) = image_channel();
        let dialler = Dialler {
            broker_id: BrokerId(1),
            listener: "PLAINTEXT".to_owned(),
            options: ClientOptions::default(),
        };
        let peers = Peers::new(dialler, image);
        let request = DescribeClusterRequest::default();
        let first = peers.send(BrokerId(2), &request).await;
        assert!(matches!(first, Err(PeerError::NotThere(BrokerId(2)))), "the image is empty");
        let second = peers.send(BrokerId(2), &request).await;
        let is_shared = matches!(second, Err(PeerError::Client(ClientError::Connect { .. })));
        assert!(is_shared, "no connect of its own");
        let other = peers.send(BrokerId(3), &request).await;
        assert!(matches!(other, Err(PeerError::NotThere(BrokerId(3)))));
        let apart = peers.for_purpose(Purpose::Markers).send(BrokerId(2), &request).await;
        assert!(matches!(apart, Err(PeerError::NotThere(_))), "another purpose connects by itself");
        tokio::time::advance(RECONNECT_PAUSE).await;
        let later = peers.send(BrokerId(2), &request).await;
        assert!(matches!(later, Err(PeerError::NotThere(BrokerId(2)))));
    }
}
