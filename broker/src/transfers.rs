//! Leadership transfers: changes of a leader that no failure forces, and that therefore must lose
//! nothing, not even with `acks=1`.
//!
//! The broker that is about to write such a change first asks the [`leader`] to pause, and tells it
//! afterwards to resume. These requests carry no metadata: the leader learns the outcome from the
//! tree, like every other broker. A leader that does not answer, or is of an earlier version, is
//! replaced without a pause.

mod leader;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use ottla_common::kafka_client::Connection;
use ottla_common::types::{BrokerId, Zxid};
use ottla_metadata::image::TopicImage;
use ottla_metadata::watcher::ImageHandle;
use ottla_protocol::additions::{TRANSFER_TAG, json_field, json_of};
use ottla_protocol::messages::describe_cluster::DescribeClusterRequest;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};
use tracing::warn;

use self::leader::PausingLeader;
use crate::peers::Peers;
use crate::replication::partition::pause::WritePause;
use crate::replication::replica_manager::ReplicaManager;

/// Longer than all waits of a leader for one request together.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(7);

/// A follower that lags this far may not catch up within a shutdown.
pub(crate) const BACKLOG_MS: u64 = 3_000;

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Transfer {
    pub topic: String,
    pub partition: i32,
    pub from: BrokerId,
    pub to: BrokerId,
}

impl Transfer {
    /// `None` unless `next` takes the place of a leader.
    pub(crate) fn of(topic: &TopicImage, partition: i32, next: Option<BrokerId>) -> Option<Self> {
        let from = topic.partition(partition)?.leader?;
        let to = next.filter(|next| *next != from)?;
        Some(Self { topic: topic.name.to_string(), partition, from, to })
    }
}

/// Each waits until the leader has applied the metadata up to `zxid`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum TransferRequest {
    Pause { zxid: i64, transfers: Vec<Transfer> },
    Resume { zxid: i64, pause_id: u64 },
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct TransferReply {
    pause_id: u64,
    /// The transfers whose successors have not caught up in time. They are not paused.
    lagging: Vec<Transfer>,
}

/// The default pauses nothing, for a controller that runs without a broker.
#[derive(Clone, Default)]
pub struct Transfers(Option<(Peers, Arc<PausingLeader>)>);

impl std::fmt::Debug for Transfers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Transfers")
    }
}

/// A leader that has paused. Unless it is resumed, it does so by itself after some seconds.
pub(crate) struct PausedLeader {
    line: Line,
    reply: TransferReply,
}

/// The writes resume when this is dropped.
pub(crate) struct ShutdownPause {
    /// The transfers whose successors have all acknowledged records.
    pub complete: HashSet<Transfer>,
    _pauses: Vec<WritePause>,
}

enum Line {
    Local(Arc<PausingLeader>),
    /// Of its own, since a broker answers the requests of a connection in order.
    Remote(Connection),
}

impl Transfers {
    pub(crate) fn new(peers: Peers, replicas: &Arc<ReplicaManager>, image: &ImageHandle) -> Self {
        Self(Some((peers, Arc::new(PausingLeader::new(replicas.clone(), image.clone())))))
    }

    /// Has a leader pause, and waits until the successors have caught up. `zxid` is that of the
    /// image from which the transfers follow. `None` if the leader does not pause.
    pub(crate) async fn pause(
        &self,
        leader: BrokerId,
        zxid: Zxid,
        transfers: Vec<Transfer>,
    ) -> Option<PausedLeader> {
        let (peers, own) = self.0.as_ref()?;
        let pausing = async {
            let line = if leader == peers.own_id() {
                Line::Local(own.clone())
            } else {
                Line::Remote(peers.connect(leader).await.ok()?)
            };
            let reply = line.ask(TransferRequest::Pause { zxid: zxid.0, transfers }).await?;
            Some(PausedLeader { line, reply })
        };
        let paused = timeout(ANSWER_TIMEOUT, pausing).await.ok().flatten();
        if paused.is_none() {
            warn!(
                %leader,
                "replacing a leader that does not answer or is of an earlier version: its last \
                 acks=1 records may be lost"
            );
        }
        paused
    }

    /// Begins this broker's shutdown: no replica joins its leaders' ISRs any more, and the image
    /// shows those that were joining. A later one could be elected without a pause.
    pub(crate) async fn freeze_successors(&self) {
        if let Some((_, own)) = &self.0 {
            own.freeze_successors().await;
        }
    }

    /// For this broker's shutdown, which a successor can delay but not prevent. A partition has a
    /// transfer for each follower that may be elected.
    pub(crate) async fn pause_for_shutdown(
        &self,
        transfers: Vec<Transfer>,
        began: Instant,
    ) -> ShutdownPause {
        let Some((_, own)) = &self.0 else {
            return ShutdownPause {
                complete: transfers.into_iter().collect(),
                _pauses: Vec::new(),
            };
        };
        own.pause_for_shutdown(transfers, began).await
    }

    /// Answers another broker.
    pub(crate) async fn serve(&self, request: TransferRequest) -> Option<TransferReply> {
        Some(self.0.as_ref()?.1.serve(request).await)
    }
}

impl PausedLeader {
    pub(crate) fn is_lagging(&self, transfer: &Transfer) -> bool {
        self.reply.lagging.contains(transfer)
    }

    /// `zxid` is that of the last write, if there was one.
    pub(crate) async fn resume(self, zxid: Zxid) {
        let request = TransferRequest::Resume { zxid: zxid.0, pause_id: self.reply.pause_id };
        let _ = timeout(ANSWER_TIMEOUT, self.line.ask(request)).await;
    }
}

impl Line {
    async fn ask(&self, request: TransferRequest) -> Option<TransferReply> {
        let connection = match self {
            Self::Local(own) => return Some(own.serve(request).await),
            Self::Remote(connection) => connection,
        };
        let unknown_tagged_fields = vec![json_field(TRANSFER_TAG, &request)];
        let request = DescribeClusterRequest { unknown_tagged_fields, ..Default::default() };
        json_of(&connection.send(&request).await.ok()?.unknown_tagged_fields, TRANSFER_TAG)?
    }
}
