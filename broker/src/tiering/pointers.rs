//! Writes the pointer of a partition that this broker leads. Like an ISR change, the write checks
//! the topic and the version of the partition's state, so a former leader's fails.

use std::sync::Arc;
use std::time::Duration;

use ottla_bucket::error::BucketError;
use ottla_common::cluster_tree::{PartitionState, RemoteLog};
use ottla_common::coordination::client::Client;
use ottla_common::coordination::protocol::Op;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::watcher::ImageHandle;

use crate::controller::writes::{create_node, is_lost_race, topic_check};
use crate::replication::partition::Partition;

const ATTEMPTS_MAX: usize = 8;
/// How long an attempt waits for the image to show the last one, or what it has lost against.
const IMAGE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub(super) struct Pointers {
    pub client: Client,
    pub image: ImageHandle,
}

type Next<'a> = &'a (dyn Fn(Option<&Arc<RemoteLog>>) -> Option<RemoteLog> + Sync);

/// The checks that fail once the leadership has ended.
fn fence(image: &MetadataImage, of: &Partition, epoch: i32) -> Result<Vec<Op>, BucketError> {
    let key = of.log().key();
    let topic = image.topic_by_id(key.topic_id).ok_or(BucketError::Outdated)?;
    let state = topic.partition(key.partition).filter(|it| it.leader_epoch == epoch);
    let is_elected = of.leadership().or_else(|| of.handover().awaited_epoch()) == Some(epoch);
    let state = state.filter(|_| is_elected).ok_or(BucketError::Outdated)?;
    let path = PartitionState::path(&topic.name, key.partition);
    let version = Some(state.state_version);
    Ok(vec![topic_check(topic), Op::Check { path, version, czxid: None }])
}

impl Pointers {
    pub(super) async fn confirm(&self, of: &Partition, epoch: i32) -> Result<(), BucketError> {
        let checks = fence(&self.image.load(), of, epoch)?;
        match self.client.multi(checks).await {
            Ok(_) => Ok(()),
            Err(error) if is_lost_race(&error) => Err(BucketError::Outdated),
            Err(error) => Err(error.into()),
        }
    }

    /// Replaces the pointer by what `next` makes of it; `None` gives up. Returns once the partition
    /// has the new one. So a lost answer is read back, from the image.
    pub(super) async fn write(
        &self,
        partition: &Partition,
        leader_epoch: i32,
        next: Next<'_>,
    ) -> Result<(), BucketError> {
        let (key, mut written) = (partition.log().key(), None);
        for _ in 0..ATTEMPTS_MAX {
            let image = self.image.load();
            let node = image.remote.logs.get(&(key.topic_id, key.partition));
            let known = node.and_then(|node| node.value.as_ref());
            if written.is_some() && known.map(|known| &**known) == written.as_ref() {
                return Ok(());
            }
            let mut ops = fence(&image, partition, leader_epoch)?;
            let pointer = next(known).ok_or(BucketError::Outdated)?;
            let (path, data) = (RemoteLog::path(key.topic_id, key.partition), pointer.encode());
            ops.push(match node {
                Some(node) => Op::SetData { path, data, version: Some(node.node_version) },
                None => create_node(path, data),
            });
            written = Some(pointer);
            let is_written = match self.client.multi(ops).await {
                Ok(_) => true,
                Err(error) if is_lost_race(&error) => false,
                Err(error) => return Err(error.into()),
            };
            if !is_written && image.remote.logs.is_empty() {
                self.client.ensure(RemoteLog::PARENT).await?;
            }
            self.image
                .wait_until(IMAGE_TIMEOUT, |now| match is_written {
                    true => now.remote.logs.get(&(key.topic_id, key.partition)) != node,
                    false => now.zxid != image.zxid,
                })
                .await;
        }
        Err(BucketError::Unavailable("the coordinators do not take the partition's pointer".into()))
    }

    /// Deletes the records before `offset` in both tiers. The next manifest follows.
    pub(super) async fn move_start(&self, of: &Partition, offset: i64) -> Result<(), BucketError> {
        let is_inside = (of.log().log_start_offset() + 1..=of.high_watermark()).contains(&offset);
        // Behind a hole, the log's start does not tell a deletion from a loss.
        let has_hole = of.log().tier().first_lost_offset(0).is_some()
            && self.image.load().remote.owner.is_some();
        let needs_pointer = is_inside && (of.log().starts_in_bucket() || has_hole);
        let Some(leader_epoch) = of.leadership().filter(|_| needs_pointer) else {
            return Ok(());
        };
        let (key, start_epoch) = (of.log().key(), of.remote_part().epoch_at(offset).unwrap_or(-1));
        let moved = |known: Option<&Arc<RemoteLog>>| {
            let empty = || RemoteLog::empty(key.topic_id, key.partition);
            let known = known.map_or_else(empty, |known| RemoteLog::clone(known));
            Some(match known.start_offset < offset {
                true => RemoteLog { start_offset: offset, start_epoch, ..known },
                false => known,
            })
        };
        self.write(of, leader_epoch, &moved).await
    }
}
