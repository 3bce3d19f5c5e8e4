//! Changes of the role on a disk that hangs. An append holds the role's lock, and on a frozen file
//! system it does not return.

use std::time::Duration;

use ottla_metadata::image::PartitionImage;
use ottla_storage::error::StorageError;
use parking_lot::RwLockWriteGuard;

use super::{Partition, Role};
use crate::replication::leadership::succession::Successor;
use crate::replication::unified_log::stalls::hangs;

/// Readers of the role wait behind a change of it, so the change waits only this long at a time.
const ROLE_WAIT: Duration = Duration::from_millis(50);

impl Partition {
    /// Locks the role for a change to `state`. Fails if that would wait for a stalled disk. The
    /// partition then keeps its role, as if the image were late, but a replaced leader stops
    /// serving.
    pub(super) fn lock_role(
        &self,
        state: &PartitionImage,
    ) -> Result<RwLockWriteGuard<'_, Role>, StorageError> {
        while !self.log().is_stalled() {
            if let Some(role) = self.role.try_write_for(ROLE_WAIT) {
                return Ok(role);
            }
            if self.log().local().dir().health().is_late() {
                std::thread::sleep(ROLE_WAIT);
            }
        }
        // Only a new leader epoch needs the log.
        if self.leader_epoch() == state.leader_epoch
            && let Some(role) = self.role.try_write_for(ROLE_WAIT)
        {
            return Ok(role);
        }
        let successor = Successor { leader_epoch: state.leader_epoch, leader: state.leader };
        self.step_aside(self.replica.shared.broker_id, successor);
        Err(hangs(&self.log().local()))
    }
}
