//! Changes the znode of a partition's losses, for its replicas and for operators.

use std::time::Duration;

use ottla_common::cluster_tree::{InvalidValue, PartitionLosses};
use ottla_common::coordination::client::{Client, CoordinationClientError};
use ottla_common::coordination::protocol::{CoordinationError, CreateMode};
use ottla_common::types::{TopicId, Zxid};
use ottla_metadata::watcher::ImageHandle;

const IMAGE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
pub(crate) enum LossError {
    #[error(transparent)]
    Coordination(#[from] CoordinationClientError),
    #[error("{0} is unreadable: {1}")]
    Unreadable(String, InvalidValue),
    #[error("{0}")]
    Refused(&'static str),
}

#[derive(Clone)]
pub(crate) struct LossZnodes {
    pub client: Client,
    pub image: ImageHandle,
}

impl LossZnodes {
    /// Calls `change` again if another writer was faster, and waits until the image has the result.
    /// A znode without losses is removed.
    pub(crate) async fn change(
        &self,
        topic_id: TopicId,
        partition: i32,
        change: impl Fn(&mut PartitionLosses) -> Result<(), &'static str>,
    ) -> Result<(), LossError> {
        use CoordinationError::{BadVersion, NoNode, NodeExists};
        let (client, path) = (&self.client, PartitionLosses::path(topic_id, partition));
        loop {
            let found = client.get(&path).await?;
            let known = found.as_ref().map(|(data, _)| PartitionLosses::decode(data)).transpose();
            let known = known.map_err(|error| LossError::Unreadable(path.clone(), error))?;
            let known = known.unwrap_or_default();
            let mut changed = known.clone();
            change(&mut changed).map_err(LossError::Refused)?;
            let written = match found.map(|(_, stat)| stat) {
                stat if changed == known => Ok(stat.map_or(Zxid(0), |stat| stat.mzxid)),
                Some(stat) if changed == PartitionLosses::default() => {
                    client.delete(&path, Some(stat.version)).await.map(|_| stat.mzxid)
                }
                Some(stat) => {
                    client.set(&path, changed.encode(), Some(stat.version)).await.map(|it| it.mzxid)
                }
                None => {
                    client.ensure(PartitionLosses::PARENT).await?;
                    let created = client.create(&path, changed.encode(), CreateMode::Persistent);
                    created.await.map(|(_, stat)| stat.mzxid)
                }
            };
            match written {
                Ok(zxid) => {
                    self.image.reached(zxid, IMAGE_TIMEOUT).await;
                    return Ok(());
                }
                Err(error) => match error.refusal() {
                    Some(BadVersion { .. } | NoNode { .. } | NodeExists { .. }) => {}
                    _ => return Err(error.into()),
                },
            }
        }
    }
}
