//! Keeps tombstones and transaction markers until every replica has compacted past them. A replica
//! that missed one would keep a deleted or aborted record, and show it when it leads.
//!
//! Followers report how far their logs are compacted, and the leader answers with the minimum over
//! all assigned replicas. Both travel with the fetches of new records, and in rounds where
//! tombstones must expire without any. Nothing is stored: after a start or a change of roles,
//! everything stays until all replicas have reported again.

use super::following::FollowError;
use super::{Partition, Role};

impl Partition {
    /// Tells the log what is known of the other replicas, after the role, the assignment or the log
    /// itself has changed.
    pub(super) fn hold_tombstones(&self, role: &Role) {
        self.log().local().set_cleaned_elsewhere(match role {
            Role::Leader { leadership, .. } => leadership.lock().cleaned_elsewhere(),
            Role::Follower { .. } => 0,
        });
    }

    /// Takes `UnifiedLog::cleaned_everywhere` from the leader. Fails if the role has changed.
    pub(crate) fn note_cleaned_everywhere(
        &self,
        leader_epoch: i32,
        offset: i64,
    ) -> Result<(), FollowError> {
        if offset <= 0 {
            return Ok(());
        }
        self.following(leader_epoch, || {
            self.log().local().set_cleaned_elsewhere(offset);
            Ok(())
        })
    }
}
