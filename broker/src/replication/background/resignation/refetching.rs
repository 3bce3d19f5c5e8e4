//! Cuts the logs that a start has found incomplete or doubtful, once this broker has left their
//! ISRs, so that the records are fetched again. A gap that can be filled in place needs no cut.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_common::cluster_tree::PartitionState;
use ottla_common::coordination::client::CoordinationClientError;
use ottla_common::panics;
use ottla_common::types::{BrokerId, TopicPartition, Uuid, Zxid};
use ottla_metadata::image::MetadataImage;
use ottla_storage::formats::leader_epochs::EpochEntry;
use ottla_storage::log::Log;
use tracing::{error, warn};

use super::{KeptLogs, LastMember, Resignation};
use crate::peers::Peers;
use crate::replication::background::epochs_request::EpochsRequest;
use crate::replication::rules::ownership::{Ownership, ownership};
use crate::replication::rules::repair::{epochs_in_gap, sources};
use crate::replication::rules::witnesses::{is_false_epoch, is_spare_copy};

/// Learns the leader epochs of gaps from other replicas, so that the gaps are repaired like damaged
/// batches, and the records behind them stay.
pub(super) async fn await_gaps(kept: &KeptLogs, image: &MetadataImage, peers: &Peers) {
    let (mut unreachable, mut learned) = (BTreeSet::new(), Vec::new());
    for (name, found) in kept.logs.iter().filter(|(_, found)| found.is_incomplete) {
        let topic = image.topic(&name.topic).filter(|topic| Some(topic.id) == found.topic_id);
        let Some((topic, state)) = topic.and_then(|it| Some((it, it.partition(name.partition)?)))
        else {
            continue;
        };
        let (topic_id, partition) = (topic.id, name.partition);
        let request = EpochsRequest { topic: name.topic.to_string(), topic_id, partition };
        let mut gaps = found.log.damage().gaps_without_epochs();
        for id in sources(state, peers.own_id()) {
            if gaps.is_empty() || unreachable.contains(&id) {
                continue;
            }
            let Ok(reply) = request.send(peers, id).await else {
                unreachable.insert(id);
                continue;
            };
            // From the last to the first: a gap may end where the next one begins.
            while let Some((reply, &gap)) = reply.as_ref().zip(gaps.last()) {
                let offsets = gap.first.max(found.log.local_start_offset())..gap.next;
                let (own, other) = (found.log.leader_epochs(), reply.epochs());
                let epochs = epochs_in_gap(&offsets, &own, &other, reply.log_end_offset);
                let Some(epochs) = epochs.filter(|_| gap.next < found.log.log_end_offset()) else {
                    break;
                };
                found.log.damage().fill_epochs(gap, &epochs);
                learned.extend(gaps.pop().map(|gap| (found.log.clone(), gap)));
            }
        }
    }
    if learned.is_empty() {
        return;
    }
    let manager = kept.manager.clone();
    let note = move || {
        // The next start has to find these epochs before it finds that the gaps are awaited.
        manager.write_checkpoints();
        for (log, gap) in learned {
            if let Err(error) = log.damage().await_gap(gap) {
                error!(partition = %log.topic_partition(), %error, "cannot await a repair");
            }
        }
    };
    panics::propagate(tokio::task::spawn_blocking(note).await);
}

impl Resignation {
    /// Truncates logs with missing records, if another replica has them, so that they are fetched
    /// again. Empties compacted ones: the others may have dropped the tombstones of their keys.
    pub(super) async fn refetch_missing(
        &self,
        kept: &KeptLogs,
        image: &MetadataImage,
    ) -> Result<(), CoordinationClientError> {
        for (name, kept) in kept.logs.iter().filter(|(_, kept)| kept.is_incomplete) {
            let log = kept.log.clone();
            let owner = image.topic(&name.topic).map(|topic| topic.id);
            if owner.is_none() || log.topic_id() != owner || log.is_closed() {
                continue;
            }
            let members = self.members(name).await?;
            let is_only_copy = members.is_empty() && !kept.has_lost_all;
            if is_only_copy || members.contains(&self.broker_id) {
                for range in
                    log.damage().missing_offsets().iter().filter(|range| range.first < range.next)
                {
                    error!(
                        partition = %name, first = range.first, last = range.next - 1,
                        "records are missing and no other replica in sync has them: everything \
                         else is served. To get them back, stop this broker and put a whole copy \
                         of the partition's directory in its place"
                    );
                }
                continue;
            }
            let has_gaps = log.damage().missing_offsets().iter().any(|it| it.first < it.next);
            let may_hold_deleted = has_gaps && log.config().cleanup_compact && !members.is_empty();
            let refetch = tokio::task::spawn_blocking(move || {
                log.damage().refetch_missing()?;
                if may_hold_deleted {
                    log.damage().refetch_from(log.offsets().start)
                } else {
                    Ok(())
                }
            });
            let refetch = refetch.await;
            if let Some(Err(error)) = panics::propagate(refetch) {
                error!(partition = %name, %error, "the log lacks records and could not be cut");
            }
        }
        Ok(())
    }

    /// Likewise empties the compacted logs in outdated directories.
    pub(super) async fn refetch_outdated(
        &self,
        kept: &KeptLogs,
        outdated: &BTreeSet<Uuid>,
        image: &MetadataImage,
    ) -> Result<(), CoordinationClientError> {
        for (name, found) in kept.logs.iter().filter(|(name, _)| kept.is_in(name, outdated)) {
            let log = found.log.clone();
            let owner = ownership(image, self.broker_id, name, found.topic_id);
            if owner != Ownership::Assigned || log.is_closed() || !log.config().cleanup_compact {
                continue;
            }
            let members = self.members(name).await?;
            if members.is_empty() || members.contains(&self.broker_id) {
                continue;
            }
            warn!(partition = %name, "this copy may hold deleted keys: fetching all of it again");
            let empty = move || log.damage().refetch_from(log.offsets().start);
            if let Some(Err(error)) = panics::propagate(tokio::task::spawn_blocking(empty).await) {
                error!(partition = %name, %error, "cannot empty an outdated log");
            }
        }
        Ok(())
    }

    /// Leaves the ISRs of logs whose last batch may have a false leader epoch, and cuts that batch.
    /// Returns those logs.
    pub(super) async fn refetch_false_epochs(
        &self,
        kept: &KeptLogs,
        image: &MetadataImage,
        is_tree_old: bool,
    ) -> Result<Vec<Arc<Log>>, CoordinationClientError> {
        let mut disbelieved = Vec::new();
        for (name, found) in &kept.logs {
            let Some(EpochEntry { leader_epoch, start_offset }) = found.unconfirmed_epoch else {
                continue;
            };
            let state = image.topic(&name.topic).and_then(|topic| topic.partition(name.partition));
            // A state that is missing from the tree has no epoch to compare with.
            let state = state.filter(|state| state.state_mzxid != Zxid(0));
            let owner = ownership(image, self.broker_id, name, found.topic_id);
            // Only an unclean election puts another batch in the place of a committed one.
            let may_diverge = start_offset >= found.log.high_watermark();
            let is_dropped = |state| {
                is_false_epoch(leader_epoch, state, is_tree_old)
                    || may_diverge && is_spare_copy(self.broker_id, state, is_tree_old)
            };
            if !state.is_some_and(is_dropped) || owner != Ownership::Assigned {
                continue;
            }
            self.leave_one(name.clone(), LastMember::GivesWay).await?;
            if self.members(name).await?.contains(&self.broker_id) {
                continue;
            }
            warn!(
                partition = %name, leader_epoch, offset = start_offset,
                "nothing confirms the leader epoch of the last batch: fetching it again"
            );
            let log = found.log.clone();
            // An earlier cut may have taken the batch.
            let cut = move || log.damage().refetch_from(start_offset.min(log.log_end_offset()));
            if let Some(Err(error)) = panics::propagate(tokio::task::spawn_blocking(cut).await) {
                error!(partition = %name, %error, "cannot cut a damaged batch");
            }
            disbelieved.push(found.log.clone());
        }
        Ok(disbelieved)
    }

    /// The ISR and the ELR as the tree has them now.
    async fn members(
        &self,
        name: &TopicPartition,
    ) -> Result<Vec<BrokerId>, CoordinationClientError> {
        let state = self.client.get(&PartitionState::path(&name.topic, name.partition)).await?;
        let state = state.and_then(|(data, _)| PartitionState::decode(&data).ok());
        Ok(state.map(|state| [state.isr, state.elr].concat()).unwrap_or_default())
    }
}
