//! Keeps tombstones and transaction markers until every replica has compacted past them. A replica
//! that missed one would keep a deleted or aborted record, and show it when it leads.
//!
//! Followers report how far their logs are compacted, and the leader answers with the minimum over
//! all assigned replicas. Both travel with the fetches of new records, and in rounds where
//! tombstones must expire without any. Nothing is stored: after a start or a change of roles,
//! everything stays until all replicas have reported again.

use ottla_common::clock::wall_time_ms;
use ottla_metadata::image::PartitionImage;
use ottla_storage::error::StorageError;
use ottla_storage::log::tier::TombstoneHold;
use tracing::warn;

use super::{FollowError, Partition, Role};
use crate::replication::follower_session::FollowerUpdate;

impl Partition {
    /// Tells the log what is known of the other replicas, after the role, the assignment or the log
    /// itself has changed.
    pub(super) fn hold_tombstones(&self, role: &Role) {
        self.log().set_cleaned_elsewhere(match role {
            Role::Leader { leadership, .. } => leadership.lock().cleaned_elsewhere(),
            Role::Follower { .. } => 0,
        });
    }

    /// How far all replicas are compacted, as far as this one knows.
    pub(crate) fn cleaned_everywhere(&self) -> i64 {
        let offsets = self.log().offsets();
        offsets.cleaned.min(offsets.cleaned_elsewhere)
    }

    /// Lets the other replicas know how far logs are compacted, if that must not wait for a write.
    pub(crate) fn share_compaction(&self) {
        if self.log().config().max_compaction_lag_ms < i64::MAX {
            self.signal_fetcher();
            self.tell_followers(FollowerUpdate::MoreCommitted);
        }
    }

    pub(crate) fn hold_tombstones_for_upload(&self) -> TombstoneHold {
        self.log().hold_tombstones()
    }

    /// Takes [`Partition::cleaned_everywhere`] from the leader. Fails if the role has changed.
    pub(crate) fn note_cleaned_everywhere(
        &self,
        leader_epoch: i32,
        offset: i64,
    ) -> Result<(), FollowError> {
        if offset <= 0 {
            return Ok(());
        }
        self.following(leader_epoch, || {
            self.log().set_cleaned_elsewhere(offset);
            Ok(())
        })
    }

    /// Empties a log that is left from an earlier assignment to this broker. The other replicas did
    /// not wait for it while it was not assigned.
    pub(super) fn drop_outdated_copy(&self, state: &PartitionImage) -> Result<(), StorageError> {
        let (id, log) = (self.shared.broker_id, self.log());
        let is_new = state.adding.contains(&id)
            && !state.isr.contains(&id)
            && !state.elr.contains(&id)
            && state.leader.is_some_and(|leader| leader != id);
        if !is_new || !log.may_lack_tombstones(wall_time_ms()) {
            return Ok(());
        }
        warn!(
            partition = %self.topic_partition,
            "this broker's old copy is older than delete.retention.ms and may hold deleted keys: \
             copying the partition from its leader"
        );
        log.truncate_fully_and_start_at(log.offsets().start)
    }
}
