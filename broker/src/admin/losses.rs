//! Changes the znode of a partition's losses, for its replicas and for operators.

use ottla_common::cluster_tree::PartitionLosses;
use ottla_common::coordination::protocol::{CoordinationError, CreateMode};
use ottla_common::types::TopicId;
use ottla_protocol::ErrorCode;

use super::{AdminError, ClusterAdmin};

impl ClusterAdmin {
    /// Calls `change` again if another writer was faster. A node without losses is removed.
    pub(crate) async fn change_losses(
        &self,
        topic_id: TopicId,
        partition: i32,
        change: impl Fn(&mut PartitionLosses) -> Result<(), AdminError>,
    ) -> Result<(), AdminError> {
        use CoordinationError::{BadVersion, NoNode, NodeExists};
        let (client, path) = (&self.client, PartitionLosses::path(topic_id, partition));
        let failed = |error| AdminError::from_client(&error);
        loop {
            let found = client.get(&path).await.map_err(failed)?;
            let known = found.as_ref().map(|(data, _)| PartitionLosses::decode(data)).transpose();
            let known = known.map(Option::unwrap_or_default).map_err(|error| {
                AdminError::new(
                    ErrorCode::UnknownServerError,
                    format!("{path} is unreadable: {error}"),
                )
            })?;
            let mut changed = known.clone();
            change(&mut changed)?;
            let written = match found.map(|(_, stat)| stat) {
                stat if changed == known => {
                    self.shown_as_found(stat.as_ref()).await;
                    return Ok(());
                }
                Some(stat) if changed == PartitionLosses::default() => {
                    client.delete(&path, Some(stat.version)).await.map(|_| stat.mzxid)
                }
                Some(stat) => {
                    client.set(&path, changed.encode(), Some(stat.version)).await.map(|it| it.mzxid)
                }
                None => {
                    client.ensure(PartitionLosses::PARENT).await.map_err(failed)?;
                    let created = client.create(&path, changed.encode(), CreateMode::Persistent);
                    created.await.map(|(_, stat)| stat.mzxid)
                }
            };
            match written {
                Ok(zxid) => {
                    self.shown_at(zxid).await;
                    return Ok(());
                }
                Err(error) => match error.refusal() {
                    Some(BadVersion { .. } | NoNode { .. } | NodeExists { .. }) => {}
                    _ => return Err(failed(error)),
                },
            }
        }
    }
}
