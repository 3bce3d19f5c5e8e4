//! Prepares a replica's log for a new role. All of it runs while the role is locked for writing.

use std::sync::atomic::{AtomicI64, Ordering};

use ottla_bucket::rules;
use ottla_common::types::BrokerEpoch;
use ottla_common::verification::Verification;
use ottla_metadata::image::PartitionImage;
use ottla_protocol::records::{BatchOptions, EndTransactionMarker};
use ottla_storage::error::{AppendError, StorageError};
use ottla_storage::log::tier::ProducerSeed;
use ottla_storage::log::{AppendOrigin, Keep, LeaderAppend};
use ottla_storage::repair::reserve_markers;
use parking_lot::Mutex;
use tracing::{info, warn};

use super::mirroring::{Cut, Intake, PlannedCut};
use super::replica::Replica;
use super::role::LeaderState;
use crate::replication::rules::leadership::{Beginning, Leadership};

impl Replica {
    pub(super) fn begin_to_lead(
        &self,
        state: &PartitionImage,
        broker_epoch: BrokerEpoch,
        since_epoch: i32,
        intake: Intake,
    ) -> Result<LeaderState, StorageError> {
        let copies = intake == Intake::Copies;
        self.is_current_copy.store(true, Ordering::Relaxed);
        if copies {
            self.begin_to_copy(state, since_epoch)?;
            self.yield_to_bucket(state.leader_epoch)?;
        } else {
            self.take_planned_cut();
            self.yield_to_bucket(state.leader_epoch)?;
            self.log.local().assign_leader_epoch(state.leader_epoch)?;
            self.log.local().damage().unresolved().forget_outside()?;
            self.end_uploaded_transactions(state.leader_epoch)?;
            reserve_markers(&self.log.local(), self.clock().time_ms())?;
        }
        assert!(since_epoch <= state.leader_epoch, "a leadership begins in a later epoch");
        let offsets = self.log.local().offsets();
        let beginning = Beginning {
            broker_id: self.shared.broker_id,
            epoch_start_offset: offsets.end,
            high_watermark: offsets.high_watermark,
        };
        let leadership = Box::new(Mutex::new(Leadership::begin(beginning, state)));
        Ok(LeaderState {
            since_epoch,
            leader_epoch: state.leader_epoch,
            broker_epoch,
            leadership,
            acknowledged_end: AtomicI64::new(offsets.end),
            intake,
            copies,
        })
    }

    /// As a leadership begins: starts the log over at the bucket's end if the bucket wins.
    fn yield_to_bucket(&self, leader_epoch: i32) -> Result<(), StorageError> {
        let log = self.log.local();
        let state = self.log.tier().state(leader_epoch, self.unclean_epoch());
        let pointer = self.log.pointer().filter(|_| self.remote_part.attached().is_some());
        let Some(pointer) = pointer.filter(|_| state.cut.is_none()) else { return Ok(()) };
        let replaces_all =
            log.damage().has_lost_all() && pointer.has_records() && pointer.end_offset >= state.end;
        if !replaces_all && !rules::bucket_wins(&pointer, &state, &self.log.tier().leader_epochs())
        {
            return Ok(());
        }
        let (partition, offset) = (self.log.topic_partition(), pointer.end_offset);
        if state.start < state.end {
            warn!(%partition, offset, "the log lacks records of the bucket: continuing there");
        } else {
            info!(%partition, offset, "continuing behind the records in the bucket");
        }
        let mut producers = ProducerSeed::default();
        for open in &pointer.unended {
            producers.add_open(open.producer_id, open.producer_epoch, open.first_offset);
        }
        self.log.note_leader_start(0);
        log.continue_at(offset, pointer.last_epoch, producers)
    }

    /// As a leadership begins: ends the transactions whose markers were lost with other replicas.
    /// Their coordinators have finished with them.
    fn end_uploaded_transactions(&self, leader_epoch: i32) -> Result<(), StorageError> {
        let Some(pointer) = self.log.pointer().filter(|pointer| !pointer.unended.is_empty()) else {
            return Ok(());
        };
        let (log, now_ms) = (self.log.local(), self.clock().time_ms());
        for open in log.active_producers() {
            let is_uploaded = (0..pointer.end_offset).contains(&open.current_txn_start_offset);
            let decided =
                pointer.unended.iter().find(|unended| unended.producer_id == open.producer_id);
            let Some(decided) = decided.filter(|_| is_uploaded) else { continue };
            let (producer_id, producer_epoch) = (open.producer_id, open.producer_epoch);
            let options = BatchOptions { producer_id, producer_epoch, ..BatchOptions::default() };
            let coordinator_epoch = open.coordinator_epoch.max(0);
            let marker = EndTransactionMarker { commit: !decided.is_aborted, coordinator_epoch };
            let origin = AppendOrigin::Marker { transaction_version: 0 };
            let verification = Verification::NotNeeded;
            let append = LeaderAppend {
                leader_epoch,
                origin,
                now_ms,
                verification,
                may_reuse_sequence: false,
                keep: Keep::Never,
            };
            let Ok(batch) = marker.batch(options, now_ms) else { continue };
            match log.append_as_leader(batch, append) {
                Ok(_) => {}
                Err(AppendError::Storage(error)) => return Err(error),
                Err(error) => warn!(producer_id, %error, "cannot end a transaction of the bucket"),
            }
        }
        Ok(())
    }

    /// A follower in sync has all committed records, whatever its start has found.
    pub(super) fn forget_lost_end(&self, state: &PartitionImage) {
        let (id, log) = (self.shared.broker_id, self.log.local());
        let losses = log.damage().unresolved();
        if state.leader.is_some_and(|leader| leader != id)
            && state.isr.contains(&id)
            && losses.lost_end().is_some()
            && let Err(error) = losses.forget_lost_end()
        {
            warn!(partition = %log.topic_partition(), %error, "cannot note that the log is whole");
        }
    }

    fn take_planned_cut(&self) -> Option<PlannedCut> {
        self.mirroring.planned.lock().take()
    }

    /// Prepares the log for a leadership that copies.
    fn begin_to_copy(&self, state: &PartitionImage, since_epoch: i32) -> Result<(), StorageError> {
        let planned = self.take_planned_cut();
        if since_epoch == state.leader_epoch {
            self.note_source_end(i64::MAX);
        }
        let log = self.log.local();
        let due = planned.filter(|planned| {
            since_epoch <= planned.leader_epoch && state.unclean_epoch > Some(planned.leader_epoch)
        });
        match due.map(|planned| planned.cut) {
            Some(Cut::From(offset)) => {
                self.log.note_cut(state.leader_epoch, offset);
                log.truncate_to(offset)
            }
            Some(Cut::StartOver(offset)) => {
                self.log.note_cut(state.leader_epoch, 0);
                log.truncate_fully_and_start_at(offset)
            }
            None => self.forget_unused_epoch(),
        }
    }

    /// Drops an epoch that this replica has led, without a write, before its topic became a mirror.
    /// The source does not know it.
    pub(super) fn forget_unused_epoch(&self) -> Result<(), StorageError> {
        self.log.local().truncate_to(self.log.log_end_offset())
    }

    /// Whether this is a compacted log that may be left from an earlier assignment to this broker.
    /// The other replicas kept no tombstones for it meanwhile, and nothing says for how long.
    pub(crate) fn may_be_outdated_copy(&self, state: &PartitionImage) -> bool {
        let (id, log) = (self.shared.broker_id, self.log.local());
        let is_new =
            state.adding.contains(&id) && !state.isr.contains(&id) && !state.elr.contains(&id);
        // Flawed metadata turns both policies off.
        let may_be_compacted = log.config().cleanup_compact || !log.config().cleanup_delete;
        is_new
            && may_be_compacted
            && log.size_bytes() > 0
            && !self.is_current_copy.load(Ordering::Relaxed)
    }

    /// Empties such a log before it follows a leader.
    pub(super) fn drop_outdated_copy(&self, state: &PartitionImage) -> Result<(), StorageError> {
        let (id, log) = (self.shared.broker_id, self.log.local());
        // Until there is a leader, this log may turn out to be the most complete one.
        if state.adding.contains(&id) && state.leader.is_none_or(|leader| leader == id) {
            return Ok(());
        }
        if self.may_be_outdated_copy(state) {
            info!(
                partition = %self.log.topic_partition(),
                "this broker's earlier copy may hold deleted keys: copying the partition from its \
                 leader"
            );
            log.truncate_fully_and_start_at(log.offsets().start)?;
        }
        self.is_current_copy.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Whether a replica has to wait before it takes this state. `begins` says that it would begin
    /// to lead.
    pub(super) fn waits_for_backup(&self, state: &PartitionImage, begins: bool) -> bool {
        let Some(remote) = self.remote_part.attached().filter(|_| begins) else {
            self.handover.cancel_wait();
            return false;
        };
        let waits = self.handover.decide_wait(state.leader_epoch, self.is_newly_unclean());
        if waits {
            remote.awaited.notify_one();
        }
        waits
    }
}
