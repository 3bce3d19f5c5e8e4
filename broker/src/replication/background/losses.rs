//! Keeps the logs' losses in step with the znodes that remember them. A leader records what it has
//! lost, since its log counts. Every replica shares the transactions that a gap has interrupted,
//! and learns their outcomes.

mod znodes;

use std::sync::Arc;
use std::time::Duration;

use ottla_common::clock::wall_time_ms;
use ottla_common::cluster_tree::{LostRecords, PartitionLosses};
use ottla_common::shutdown::Shutdown;
use ottla_common::types::BrokerId;
use ottla_common::{panics, tasks};
use ottla_metadata::image::MetadataImage;
use ottla_metadata::watcher::ImageHandle;
use ottla_storage::error::StorageError;
use ottla_storage::log::Log;
use ottla_storage::log::damage::LogLosses;
use tracing::{debug, error};

use crate::replication::partition::Partition;
use crate::replication::replica_manager::ReplicaManager;
pub(crate) use znodes::{LossError, LossZnodes};

const LOOK_INTERVAL: Duration = Duration::from_millis(500);
const LOOK_PAUSE_MIN: Duration = Duration::from_millis(50);

/// What the tree has of a partition's losses, with what this replica has yet to add.
pub(crate) fn losses_of(image: &MetadataImage, partition: &Partition) -> PartitionLosses {
    let key = (partition.topic_id(), partition.topic_partition().partition);
    let mut losses =
        image.losses.get(&key).map(|it| PartitionLosses::clone(it)).unwrap_or_default();
    add_own(&mut losses, partition);
    losses
}

fn add_own(losses: &mut PartitionLosses, partition: &Partition) {
    let log = partition.log().local();
    let unresolved = log.damage().unresolved();
    let start = partition.log().log_start_offset();
    let transactions = unresolved.transactions();
    transactions.iter().filter(|it| it.gap.start > start).for_each(|it| losses.add_transaction(it));
    // The offsets may turn out to be markers, which come back.
    let missing = if unresolved.can_be_resolved() { Vec::new() } else { unresolved.lost_offsets() };
    let lost_end = unresolved.lost_end();
    let has_nothing = missing.is_empty() && lost_end.is_none() && *losses == Default::default();
    if has_nothing || !partition.is_leader() {
        return;
    }
    let is_in_bucket = |next| next <= log.local_start_offset() && partition.log().has_remote_part();
    let gaps = missing.into_iter().filter(|gap| gap.first < gap.next && gap.next >= start);
    let gaps = gaps.filter(|gap| !is_in_bucket(gap.next)).map(|gap| (gap.first, Some(gap.next)));
    for (first_offset, next_offset) in lost_end.map(|end| (end, None)).into_iter().chain(gaps) {
        let (noticed_at_ms, is_acknowledged) = (wall_time_ms(), false);
        losses.add_records(LostRecords {
            first_offset,
            next_offset,
            noticed_at_ms,
            is_acknowledged,
        });
    }
    losses.transactions.retain(|it| it.outcome.is_some() || !unresolved.is_supplied(it));
    losses.forget_before(start);
}

pub(crate) struct LossKeeper {
    pub broker_id: BrokerId,
    pub znodes: LossZnodes,
    pub image: ImageHandle,
    pub replicas: Arc<ReplicaManager>,
}

impl LossKeeper {
    pub(crate) async fn run(self, shutdown: Shutdown) {
        let looks = async {
            let mut images = self.image.changed();
            loop {
                if let Err(error) = self.look().await {
                    debug!(%error, "cannot record lost records yet");
                }
                tokio::time::sleep(LOOK_PAUSE_MIN).await;
                // A new leader reports at once, before its partition can move on.
                let _ = tokio::time::timeout(LOOK_INTERVAL, images.changed()).await;
            }
        };
        shutdown.run_until_stopped(looks).await;
    }

    /// A partition that fails holds up no other.
    async fn look(&self) -> Result<(), LossError> {
        let mut result = self.forget_deleted_topics().await;
        for partition in self.replicas.all() {
            let log = partition.log().local();
            let key = (partition.topic_id(), partition.topic_partition().partition);
            let is_concerned =
                log.damage().has_losses() || self.image.load().losses.contains_key(&key);
            // The role of a replica on a disk that hangs may stay locked.
            if is_concerned && log.dir().is_responsive() {
                result = result.and(self.exchange(&partition, log).await);
            }
        }
        result
    }

    async fn exchange(&self, partition: &Partition, log: Arc<Log>) -> Result<(), LossError> {
        let (image, name) = (self.image.load(), partition.topic_partition());
        let known = image.losses.get(&(partition.topic_id(), name.partition));
        let known = known.cloned().unwrap_or_default();
        if log.damage().unresolved().has_news(&known.transactions) {
            let known = Arc::clone(&known);
            on_disk(&log, move |losses| losses.learn(&known.transactions)).await;
        }
        let wanted = losses_of(&image, partition);
        if wanted != *known {
            let add = |losses: &mut _| {
                add_own(losses, partition);
                Ok(())
            };
            self.znodes.change(partition.topic_id(), name.partition, add).await?;
            for lost in wanted.unacknowledged().filter(|lost| !known.records.contains(lost)) {
                error!("{name} {}", lost.sentence());
            }
            return Ok(());
        }
        let Some(end) = log.damage().unresolved().lost_end() else { return Ok(()) };
        let is_reported = |lost: &LostRecords| (lost.first_offset, lost.next_offset) == (end, None);
        if known.unacknowledged().any(is_reported) {
            on_disk(&log, |losses| losses.forget_lost_end()).await;
        }
        Ok(())
    }

    /// The controller does this, unless the topics may only be missing from the tree.
    async fn forget_deleted_topics(&self) -> Result<(), LossError> {
        let image = self.image.load();
        if image.losses.is_empty()
            || image.controller != Some(self.broker_id)
            || image.flaws.sentences().len() > 0
            || !image.missing_topics().is_empty()
        {
            return Ok(());
        }
        for &(topic_id, partition) in image.losses.keys() {
            if image.topic_by_id(topic_id).is_none() && !image.trash.contains_key(&topic_id) {
                let forget = |losses: &mut PartitionLosses| {
                    *losses = PartitionLosses::default();
                    Ok(())
                };
                self.znodes.change(topic_id, partition, forget).await?;
            }
        }
        Ok(())
    }
}

/// The next look repeats a change that fails.
async fn on_disk(
    log: &Arc<Log>,
    change: impl FnOnce(LogLosses<'_>) -> Result<(), StorageError> + Send + 'static,
) {
    let changed = Arc::clone(log);
    let changing = tasks::spawn_blocking(move || change(changed.damage().unresolved()));
    if let Some(Err(error)) = panics::propagate(changing.await) {
        debug!(partition = %log.topic_partition(), %error, "cannot note a loss in the log yet");
    }
}
