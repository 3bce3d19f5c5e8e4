//! A snapshot of a subtree, followed by every change of it, without gaps. Brokers receive the
//! cluster's metadata this way.
//!
//! The stream survives reconnects: it continues after the last zxid that it returned or, if the
//! member's history does not reach back that far, with a new snapshot that replaces everything.
//!
//! Zxids alone do not prove that the stream continues: after the tree was restored from an older
//! copy, they are assigned a second time. So before a subscription continues from a zxid, it checks
//! that a node written at that zxid is still the same. If not, for whatever reason, it starts with
//! a new snapshot.

use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::error::Elapsed;

use super::client::Client;
use super::protocol::{Change, ChangeKind, ServerFrame, SnapshotNode};
use crate::types::Zxid;

/// The pause between attempts to open a subscription.
const REOPEN_PAUSE: Duration = Duration::from_millis(50);

#[derive(Clone, Debug, PartialEq)]
pub enum SubscriptionEvent {
    /// All current nodes: they replace everything received before.
    Snapshot {
        zxid: Zxid,
        /// Sorted by path.
        nodes: Vec<SnapshotNode>,
    },
    /// All changes of one zxid.
    Changes {
        zxid: Zxid,
        /// In the order in which they were made.
        changes: Vec<Change>,
    },
}

/// The stream of a subtree's changes.
#[derive(Debug)]
pub struct Subscription {
    client: Client,
    prefix: String,
    /// Where to continue after a reconnect; `None` asks for a snapshot.
    from: Option<ResumePoint>,
    /// How often the client had found the tree restored from an older copy when the frames were
    /// last opened. If that has happened again, `from` belongs to a lost history.
    rewinds: u64,
    /// `None` while the subscription is not open on any connection.
    frames: Option<mpsc::Receiver<ServerFrame>>,
    /// With `changes`, the parts of an event whose last frame has not arrived yet.
    nodes: Vec<SnapshotNode>,
    changes: Vec<Change>,
}

/// The last event of a subscription, and a node that it wrote.
#[derive(Clone, Debug)]
struct ResumePoint {
    zxid: Zxid,
    path: String,
    mtime_ms: i64,
}

impl ResumePoint {
    /// `None` if the changes contain no written data that could be verified later.
    fn of(zxid: Zxid, changes: &[Change]) -> Option<Self> {
        let is_written = |change: &&Change| {
            matches!(change.kind, ChangeKind::Created | ChangeKind::DataSet)
                && change.stat.mzxid == zxid
        };
        let change = changes.iter().rfind(is_written)?;
        Some(Self { zxid, path: change.path.clone(), mtime_ms: change.stat.mtime_ms })
    }

    /// Whether the tree still contains the change. `false` if that cannot be determined.
    async fn is_unchanged(&self, client: &Client) -> bool {
        let found = client.exists(&self.path).await.ok().flatten();
        found.is_some_and(|stat| stat.mzxid == self.zxid && stat.mtime_ms == self.mtime_ms)
    }
}

impl Subscription {
    /// Subscribes to `prefix` and everything below it; `/` is the whole tree.
    pub fn open(client: &Client, prefix: &str) -> Self {
        Self {
            client: client.clone(),
            prefix: prefix.to_owned(),
            from: None,
            rewinds: client.rewinds(),
            frames: None,
            nodes: Vec::new(),
            changes: Vec::new(),
        }
    }

    /// The next event; `None` when the client is closed. Cancel safe.
    pub async fn next(&mut self) -> Option<SubscriptionEvent> {
        loop {
            let Some(frames) = &mut self.frames else {
                // A partial snapshot from the old connection is useless on the new one.
                self.nodes.clear();
                self.changes.clear();
                let rewinds = self.client.rewinds();
                if std::mem::replace(&mut self.rewinds, rewinds) != rewinds {
                    self.from = None;
                }
                let from_zxid = self.from.as_ref().map(|point| point.zxid);
                let opened = self.client.open_frames(self.prefix.clone(), from_zxid).await;
                // Checked after the frames were opened: if the connection has changed since, the
                // frames have ended.
                if let Some(point) = &self.from
                    && !point.is_unchanged(&self.client).await
                {
                    self.from = None;
                    continue;
                }
                match opened {
                    Some(frames) => self.frames = Some(frames),
                    None if self.client.is_closed() => return None,
                    // The connection broke in the meantime, or the member refused.
                    None => tokio::time::sleep(REOPEN_PAUSE).await,
                }
                continue;
            };
            let Some(frame) = frames.recv().await else {
                self.frames = None;
                continue;
            };
            if let Some(event) = self.take(frame) {
                return Some(event);
            }
        }
    }

    /// Like [`Self::next`], but fails after a `timeout` in which no snapshot has grown.
    pub async fn next_unless_stalled(
        &mut self,
        timeout: Duration,
    ) -> Result<Option<SubscriptionEvent>, Elapsed> {
        loop {
            let received = self.nodes.len();
            let event = tokio::time::timeout(timeout, self.next()).await;
            if event.is_ok() || self.nodes.len() <= received {
                return event;
            }
        }
    }

    /// Returns an event if the frame completes it.
    fn take(&mut self, frame: ServerFrame) -> Option<SubscriptionEvent> {
        match frame {
            ServerFrame::Snapshot { zxid, nodes, last, .. } => {
                self.nodes.extend(nodes);
                last.then(|| {
                    self.from = None;
                    SubscriptionEvent::Snapshot { zxid, nodes: std::mem::take(&mut self.nodes) }
                })
            }
            ServerFrame::Changes { zxid, changes, last, .. } => {
                self.changes.extend(changes);
                last.then(|| {
                    let changes = std::mem::take(&mut self.changes);
                    self.from = ResumePoint::of(zxid, &changes);
                    SubscriptionEvent::Changes { zxid, changes }
                })
            }
            ServerFrame::Reply { .. } | ServerFrame::Watch(_) | ServerFrame::Closed { .. } => None,
        }
    }
}
