//! Leader election over an ephemeral node. Brokers use it to elect the one that repairs the
//! metadata after the coordinator's tree was restored from an older copy.

use super::client::{Client, CoordinationClientError};
use super::protocol::{CoordinationError, CreateMode, Op, Stat};
use super::subscription::{Subscription, SubscriptionEvent};
use crate::types::Zxid;

/// An election over a path: the client that creates the ephemeral node leads until the node is
/// deleted.
#[derive(Clone, Debug)]
pub struct LeaderElection {
    client: Client,
    path: String,
}

/// A won election.
#[derive(Clone, Debug)]
pub struct Leadership {
    client: Client,
    /// The node's czxid, which distinguishes this leadership from all others. Writes that include
    /// [`Leadership::guard`] fail once it is over.
    pub czxid: Zxid,
    path: String,
}

impl LeaderElection {
    /// The parent of `path` must exist.
    pub fn new(client: &Client, path: &str) -> Self {
        Self { client: client.clone(), path: path.to_owned() }
    }

    /// Waits until this client is the leader. `data` becomes the node's data.
    pub async fn campaign(&self, data: Vec<u8>) -> Result<Leadership, CoordinationClientError> {
        let mut changes = Subscription::open(&self.client, &self.path);
        loop {
            match self.client.create(&self.path, data.clone(), CreateMode::Ephemeral).await {
                Ok((_, stat)) => return Ok(self.won(stat)),
                Err(CoordinationClientError::Refused(CoordinationError::NodeExists { .. })) => {
                    if let Some(leadership) = self.already_won().await? {
                        return Ok(leadership);
                    }
                }
                // The node may have been created. Then the next attempt finds that it owns it.
                Err(CoordinationClientError::Unknown) => continue,
                Err(error) => return Err(error),
            }
            self.wait_until_free(&mut changes).await?;
        }
    }

    /// Whether this session owns the node, as after a create whose response was lost.
    async fn already_won(&self) -> Result<Option<Leadership>, CoordinationClientError> {
        let found = self.client.exists(&self.path).await?;
        let own = found.filter(|stat| Some(stat.ephemeral_owner) == self.client.session_id());
        Ok(own.map(|stat| self.won(stat)))
    }

    fn won(&self, stat: Stat) -> Leadership {
        Leadership { client: self.client.clone(), czxid: stat.czxid, path: self.path.clone() }
    }

    async fn wait_until_free(
        &self,
        changes: &mut Subscription,
    ) -> Result<(), CoordinationClientError> {
        while self.client.exists(&self.path).await?.is_some() {
            match changes.next().await {
                Some(SubscriptionEvent::Snapshot { .. } | SubscriptionEvent::Changes { .. }) => {}
                None => return Err(CoordinationClientError::Closed),
            }
        }
        Ok(())
    }
}

impl Leadership {
    /// An operation that makes a multi fail once this leadership is over.
    pub fn guard(&self) -> Op {
        Op::Check { path: self.path.clone(), version: None, czxid: Some(self.czxid) }
    }

    /// Gives up the leadership.
    pub async fn resign(self) -> Result<(), CoordinationClientError> {
        let delete = Op::Delete { path: self.path.clone(), version: None };
        self.client.multi(vec![self.guard(), delete]).await.map(drop)
    }
}
