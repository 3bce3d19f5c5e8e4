//! Changes of a partition's role, and the changes of its log that must not overlap with one.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ottla_bucket::recovery::refill::Refill;
use ottla_common::clock::wall_time_ms;
use ottla_common::types::{BrokerEpoch, BrokerId};
use ottla_metadata::image::PartitionImage;
use ottla_metadata::limits::MOVED_SIZE_AT_ONCE;
use ottla_storage::error::{AppendError, StorageError};
use ottla_storage::log::Keep;
use ottla_storage::log_manager::movements::CopyError;
use parking_lot::RecursiveRwLockWriteGuard;

use super::Partition;
use super::leading::Leading;
use super::mirroring::Intake;
use super::role::{FollowerState, Role};
use crate::replication::rules::leadership::succession::Successor;
use crate::replication::rules::role::{NextRole, next_role};
use crate::replication::unified_log::stalls::hangs;

/// Readers of the role wait behind a change of it, so the change waits only this long at a time.
const ROLE_WAIT: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveStep {
    /// Copied this many bytes; more remain.
    Copied(usize),
    /// The replica is in its new directory.
    Done,
    /// There is nothing to move, or the move was cancelled.
    CalledOff,
}

impl Partition {
    /// Takes the role that the image assigns, for this broker's registration `broker_epoch` (`None`
    /// if it is not registered). Ignores images that are older than the partition's state. An ISR
    /// change within the same leader epoch keeps the leadership.
    pub(crate) fn take_role(
        &self,
        state: &PartitionImage,
        broker_epoch: Option<BrokerEpoch>,
        intake: Intake,
    ) -> Result<(), StorageError> {
        let replica = &self.replica;
        let mut role = self.lock_role(state)?;
        // It belongs to the topic, so it holds even if the partition's state is outdated.
        role.set_intake(intake);
        replica.forget_lost_end(state);
        let mut next = next_role(role.current(), state, replica.shared.broker_id, broker_epoch);
        if next == NextRole::Unchanged {
            return Ok(());
        }
        assert!(state.leader_epoch >= role.leader_epoch(), "the leader epoch goes back");
        replica.committed.unclean_epoch.store(state.unclean_epoch.unwrap_or(-1), Ordering::Relaxed);
        let begins = matches!((next, &*role), (NextRole::Lead { .. }, Role::Follower(_)));
        if replica.waits_for_backup(state, begins) {
            next = NextRole::Follow { leader: None };
        }
        if matches!(next, NextRole::Follow { .. }) {
            replica.drop_outdated_copy(state)?;
        }
        match (next, &mut *role) {
            (NextRole::Follow { leader }, _) => self.follow(role, state, leader)?,
            (NextRole::Lead { since_epoch, broker_epoch }, _) => {
                let leader = replica.begin_to_lead(state, broker_epoch, since_epoch, intake)?;
                *role = Role::Leader(leader);
                self.announce_leadership(role, &[]);
            }
            (NextRole::KeepLeading { broker_epoch }, Role::Leader(leader)) => {
                leader.broker_epoch = broker_epoch;
                let taken_out = leader.leadership.lock().update(state);
                self.announce_leadership(role, &taken_out);
            }
            _ => unreachable!("only a leader keeps leading"),
        }
        Ok(())
    }

    fn follow(
        &self,
        mut role: RecursiveRwLockWriteGuard<'_, Role>,
        state: &PartitionImage,
        leader: Option<BrokerId>,
    ) -> Result<(), StorageError> {
        let intake = role.intake();
        let was_leader = role.as_leader().is_some();
        if intake == Intake::Copies && state.leader_epoch > role.leader_epoch() {
            self.replica.forget_unused_epoch()?;
        }
        if was_leader {
            let high_watermark = self.log().local().high_watermark();
            self.handover().note_resignation(role.leader_epoch(), high_watermark);
        }
        *role = Role::Follower(FollowerState { leader_epoch: state.leader_epoch, leader, intake });
        self.hold_tombstones(&role);
        drop(role);
        if was_leader {
            self.watchers().leadership_ended();
            // The next leader's commits may wait for a flush that this one has deferred.
            self.replica.flush_tail();
        } else {
            self.watchers().waiters().look_again();
        }
        Ok(())
    }

    /// Unlocks a new or changed leadership. `taken_out` are the followers that another writer has
    /// removed from the ISR: they must report their positions again to rejoin.
    fn announce_leadership(
        &self,
        role: RecursiveRwLockWriteGuard<'_, Role>,
        taken_out: &[BrokerId],
    ) {
        self.hold_tombstones(&role);
        drop(role);
        self.watchers().ask_again(taken_out);
        // A new ISR may advance the high watermark, or end the wait of a request.
        self.in_sync_changed();
        self.watchers().waiters().look_again();
        // With disk durability, records from before can be committed only once they are flushed. An
        // empty log needs no flush before its first record. A new topic may have thousands of them.
        if self.log().log_end_offset() > 0 {
            self.log().request_flush();
        }
    }

    /// Tells the log how far the other replicas are compacted, after the role, the assignment or
    /// the log itself has changed. Later tombstones and transaction markers stay: a replica that
    /// missed one would keep a deleted or aborted record, and show it when it leads.
    ///
    /// Followers report how far they are compacted, and the leader answers with the minimum over
    /// all assigned replicas; `share_compaction` sends both for idle partitions. The minimum is not
    /// stored, so in a new role everything stays until all have reported again.
    fn hold_tombstones(&self, role: &Role) {
        self.log().local().set_cleaned_elsewhere(match role {
            Role::Leader(leader) => leader.leadership.lock().cleaned_elsewhere(),
            Role::Follower(_) => 0,
        });
    }

    /// Locks the role for a change to `state`. Fails if that would wait for an append that hangs
    /// on a stalled disk. The partition then keeps its role, as if the image were late, but a
    /// replaced leader stops serving.
    fn lock_role(
        &self,
        state: &PartitionImage,
    ) -> Result<RecursiveRwLockWriteGuard<'_, Role>, StorageError> {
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

    /// Ends this leadership because a replica reported a later leader epoch. Waiting clients get an
    /// error, so that they look up the new leader.
    pub fn step_aside(&self, replica: BrokerId, successor: Successor) {
        self.end_leadership(self.leading(), replica, successor);
    }

    /// Like [`Self::step_aside`], but does nothing during a change of role.
    pub(in crate::replication) fn try_step_aside(&self, successor: Successor) {
        self.end_leadership(self.try_leading(), self.replica.shared.broker_id, successor);
    }

    fn end_leadership(
        &self,
        leading: Option<Leading<'_>>,
        replica: BrokerId,
        successor: Successor,
    ) {
        if leading.is_some_and(|leading| leading.leadership().step_aside(replica, successor)) {
            let (partition, leader_epoch) = (self.topic_partition(), successor.leader_epoch);
            tracing::debug!(%partition, leader_epoch, "another leader was elected");
            self.watchers().leadership_ended();
        }
    }

    /// Takes the partition out of service and fails all waiting requests. Waits for an append that
    /// hangs, but does not make readers of the role wait for it too.
    pub(crate) fn retire(&self) {
        let mut role = loop {
            let wait = if self.log().is_stalled() { Duration::ZERO } else { ROLE_WAIT };
            if let Some(role) = self.role.try_write_for(wait) {
                break role;
            }
            std::thread::sleep(ROLE_WAIT);
        };
        *role = Role::without_leader(role.leader_epoch(), role.intake());
        drop(role);
        self.watchers().leadership_ended();
    }

    /// Copies the next piece of the log to its new directory. When little is left, blocks appends,
    /// copies the rest and switches to the new log. Blocks on the disk. Fails if a disk fails or
    /// the log cannot be read.
    pub(crate) fn continue_move(self: &Arc<Self>) -> Result<MoveStep, CopyError> {
        let name = self.topic_partition();
        // The future log, as Kafka calls it, is the copy in the new directory.
        let Some(future) = self.replica.shared.logs.future(name) else {
            return Ok(MoveStep::CalledOff);
        };
        let copied =
            future.catch_up_with(&self.log().local(), MOVED_SIZE_AT_ONCE, wall_time_ms())?;
        if copied > 0 {
            return Ok(MoveStep::Copied(copied));
        }
        // Leaves little to flush while appends are blocked.
        future.flush()?;
        self.log().local().retire_journal_entries()?;
        // Blocks appends, which hold this lock for reading.
        let role = self.role.write();
        let old = self.log().local();
        let left = old.bytes_between(future.log_end_offset(), old.log_end_offset());
        if left > MOVED_SIZE_AT_ONCE as u64 {
            return Ok(MoveStep::Copied(0));
        }
        while future.catch_up_with(&old, MOVED_SIZE_AT_ONCE, wall_time_ms())? > 0 {}
        let replaced = self.log().switch_to_future(|log| self.listen_to(log));
        let is_another = !Arc::ptr_eq(&self.log().local(), &old);
        if is_another {
            self.hold_tombstones(&role);
        }
        drop(role);
        if let Err(error) = replaced {
            if is_another {
                self.watchers().disk_failed();
            }
            return Err(error.into());
        }
        // Wakes the requests that wait for a flush of the old log.
        self.flushed();
        Ok(MoveStep::Done)
    }

    /// The log's start must be on disk, in the inventory too. Waits for the disk.
    pub(crate) fn mark_whole(&self) -> Result<(), StorageError> {
        // Neither a new leadership nor a follower's start marks the log meanwhile.
        let _role = self.role.write();
        if self.log().tier().has_become_whole() {
            self.log().local().set_evicted(false)
        } else {
            Ok(())
        }
    }

    /// Replaces the log's end, if the replica still waits in `leader_epoch`. Waits for the disk.
    pub(crate) fn refill(&self, leader_epoch: i32, refill: Refill) -> Result<(), AppendError> {
        let _role = self.role.read();
        if self.handover().awaited_epoch() != Some(leader_epoch) {
            return Ok(());
        }
        let log = self.log().local();
        if !log.damage().missing_offsets().is_empty() {
            log.damage().refetch_missing()?;
        }
        if (log.local_start_offset()..=log.log_end_offset()).contains(&refill.from) {
            log.truncate_to(refill.from)?;
        } else {
            log.truncate_fully_and_start_at(refill.from)?;
        }
        for batches in refill.batches {
            log.append_as_follower(batches, wall_time_ms(), Keep::Never)?;
        }
        log.set_high_watermark(log.flush()?);
        Ok(())
    }
}
