//! Sends the requests of transactions to other brokers, over one reused connection for each.
//!
//! The marker sender (WriteTxnMarkers) and the verifier (AddPartitionsToTxn, KIP-890) each have
//! their own `BrokerPeers`, because a broker answers the requests of a connection in order: a
//! verification must not wait for the commit of another transaction's markers.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_common::kafka_client::{ClientError, Connection};
use ottla_common::types::BrokerId;
use ottla_metadata::watcher::ImageHandle;
use ottla_protocol::request::ApiRequest;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::replication::peer::{Dialler, PeerError};

/// For how long requests to a broker fail after a failed connect. Those that waited for the connect
/// would otherwise try again one after the other, each for the whole timeout.
const RECONNECT_PAUSE: Duration = Duration::from_millis(50);

pub struct BrokerPeers {
    dialler: Dialler,
    image: ImageHandle,
    peers: Mutex<HashMap<BrokerId, Arc<KeptConnection>>>,
}

/// The async lock is held during a connect, so that concurrent requests share the connection.
type KeptConnection = tokio::sync::Mutex<Option<LastConnect>>;

enum LastConnect {
    Connected(Connection),
    Failed { at: Instant, reason: String },
}

/// A connection for one request.
struct Opened {
    connection: Connection,
    /// Whether it was open before this request.
    is_kept: bool,
}

impl BrokerPeers {
    pub fn new(dialler: Dialler, image: ImageHandle) -> Arc<Self> {
        Arc::new(Self { dialler, image, peers: Mutex::default() })
    }

    /// The broker that sends the requests.
    pub fn own_id(&self) -> BrokerId {
        self.dialler.broker_id
    }

    /// Sends a request and waits for the response. The other broker may execute the request twice:
    /// if a kept connection closes, the request is sent again over a new one.
    ///
    /// # Errors
    /// If the broker cannot be reached or does not answer. It may have executed the request.
    pub async fn send<R: ApiRequest>(
        &self,
        broker: BrokerId,
        request: &R,
    ) -> Result<R::Response, PeerError> {
        let Opened { connection, is_kept } = self.open(broker).await?;
        match connection.send(request).await {
            // The broker may have restarted, or have closed an idle connection.
            Err(ClientError::Disconnected { .. }) if is_kept => {
                let Opened { connection, .. } = self.open(broker).await?;
                Ok(connection.send(request).await?)
            }
            answered => Ok(answered?),
        }
    }

    async fn open(&self, broker: BrokerId) -> Result<Opened, PeerError> {
        let peer = self.peers.lock().entry(broker).or_default().clone();
        let mut last = peer.lock().await;
        match &*last {
            Some(LastConnect::Connected(connection)) if !connection.is_closed() => {
                return Ok(Opened { connection: connection.clone(), is_kept: true });
            }
            Some(LastConnect::Failed { at, reason }) if at.elapsed() < RECONNECT_PAUSE => {
                let (address, reason) = (broker.to_string(), reason.clone());
                return Err(ClientError::Connect { address, reason }.into());
            }
            _ => {}
        }
        let image = self.image.load();
        match self.dialler.connect(&image, broker).await {
            Ok(connection) => {
                *last = Some(LastConnect::Connected(connection.clone()));
                Ok(Opened { connection, is_kept: false })
            }
            Err(error) => {
                let (at, reason) = (Instant::now(), error.to_string());
                *last = Some(LastConnect::Failed { at, reason });
                Err(error)
            }
        }
    }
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
        let peers = BrokerPeers::new(dialler, image);
        let request = DescribeClusterRequest::default();
        let first = peers.send(BrokerId(2), &request).await;
        assert!(matches!(first, Err(PeerError::NotThere(BrokerId(2)))), "the image is empty");
        let second = peers.send(BrokerId(2), &request).await;
        let is_shared = matches!(second, Err(PeerError::Client(ClientError::Connect { .. })));
        assert!(is_shared, "no connect of its own");
        let other = peers.send(BrokerId(3), &request).await;
        assert!(matches!(other, Err(PeerError::NotThere(BrokerId(3)))));
        tokio::time::advance(RECONNECT_PAUSE).await;
        let later = peers.send(BrokerId(2), &request).await;
        assert!(matches!(later, Err(PeerError::NotThere(BrokerId(2)))));
    }
}
