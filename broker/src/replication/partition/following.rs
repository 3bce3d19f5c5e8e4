//! What a partition does as follower: append the records that its leader sends, and truncate those
//! that the leader does not have.
//!
//! A follower truncates its log only in response to a leader of its current leader epoch, and only
//! back to the point from which the two logs differ (KIP-101, KIP-279, KIP-595), never simply to
//! its high watermark. It does not truncate below its high watermark either: a leader without
//! committed records has lost them in an accident, and is not followed until an operator decides
//! which copy counts.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use ottla_common::clock::wall_time_ms;
use ottla_protocol::record_batch::{batches, last_gap_end};
use ottla_storage::error::{AppendError, StorageError};
use ottla_storage::formats::leader_epochs::EpochEnd;
use ottla_storage::log::Keep;
use ottla_storage::log::tier::ProducerSeed;
use parking_lot::{MappedRecursiveRwLockReadGuard, RecursiveRwLockReadGuard};

use super::replica::Replica;
use super::role::{FollowerState, Role};
use crate::replication::fetch_fields::LocalStart;
use crate::replication::rules::divergence::cut_offset;

#[derive(Debug, thiserror::Error)]
pub enum FollowError {
    /// The role changed after the request was sent.
    #[error("this broker does not follow in leader epoch {0} any more")]
    NotFollowing(i32),
    /// The leader lacks records that this replica knows to be committed.
    #[error(
        "the leader's log parts from this one at offset {offset}, and records up to offset \
         {high_watermark} are known to be committed"
    )]
    LacksCommitted {
        /// The offset to which this log would have to be truncated.
        offset: i64,
        high_watermark: i64,
    },
    #[error("the leader has left records to the bucket, which this broker lacks (bucket.url)")]
    NoBucket,
    #[error(transparent)]
    Append(#[from] AppendError),
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// One partition's data from a leader's response.
#[derive(Clone, Debug)]
pub(crate) struct Fetched {
    /// Whole batches; the first ones may be in the log already.
    pub records: Bytes,
    pub high_watermark: i64,
    pub log_start_offset: i64,
}

/// Keeps a partition in the follower's role, in one leader epoch.
pub(crate) struct Following<'a> {
    state: MappedRecursiveRwLockReadGuard<'a, FollowerState>,
    replica: &'a Replica,
}

impl<'a> Following<'a> {
    pub(super) fn of(
        role: RecursiveRwLockReadGuard<'a, Role>,
        replica: &'a Replica,
        leader_epoch: i32,
    ) -> Option<Self> {
        let state = RecursiveRwLockReadGuard::try_map(role, Role::as_follower).ok()?;
        (state.leader_epoch == leader_epoch).then_some(Self { state, replica })
    }

    /// Appends the records that the leader sent, and updates the high watermark and log start.
    /// Requests a flush with disk durability. Fails if the records do not continue the log, or if
    /// the disk fails.
    pub(crate) fn append_fetched(self, fetched: Fetched) -> Result<(), FollowError> {
        let Fetched { records, high_watermark, log_start_offset } = fetched;
        // The offsets count even if this fails: on a full disk, only the new start makes room.
        let appended = self.append_new(records);
        let known = self.replica.log.local().high_watermark();
        let high_watermark = self.replica.log.local().set_high_watermark(high_watermark);
        if high_watermark > known {
            self.replica.watchers.waiters().advanced(high_watermark);
        }
        // A log start beyond this replica's high watermark is ignored; a later response repeats
        // it. The fetcher brings the starts of all its partitions to disk together.
        self.replica.log.note_leader_start(log_start_offset);
        // This may wait for a sync, so with page-cache durability it is left to `move_start`.
        if self.replica.needs_disk() {
            self.replica.log.local().move_start(log_start_offset)?;
        }
        Ok(appended?)
    }

    fn append_new(&self, records: Bytes) -> Result<(), AppendError> {
        let records =
            new_records(records, self.replica.log.log_end_offset(), self.state.leader_epoch)?;
        if !records.is_empty() {
            let log = self.replica.log.local();
            // The leader's cleaner has been there.
            let gap_end = || last_gap_end(records.clone(), log.log_end_offset());
            let gap_end = log.config().cleanup_compact.then(gap_end).flatten();
            let keep = if self.replica.needs_disk() { Keep::UntilFlushed } else { Keep::Never };
            let info = self
                .replica
                .log
                .append_watched(|log| log.append_as_follower(records, wall_time_ms(), keep));
            if let Some(offset) = gap_end {
                log.note_expired(offset);
            }
            let info = info?;
            if self.replica.needs_disk() || info.flush_due {
                self.replica.log.request_flush();
            }
        }
        Ok(())
    }

    /// Takes the leader's log start offset. May wait for a sync.
    pub(crate) fn move_start(self, offset: i64) -> Result<(), StorageError> {
        self.replica.log.local().move_start(offset).map(drop)
    }

    /// Takes `UnifiedLog::cleaned_everywhere` from the leader.
    pub(crate) fn note_cleaned_everywhere(self, offset: i64) {
        self.replica.log.local().set_cleaned_elsewhere(offset);
    }

    /// Truncates the records that the leader does not have. Fails if committed records would be
    /// lost, or if the disk fails.
    pub(crate) fn truncate_diverging(self, diverging: EpochEnd) -> Result<(), FollowError> {
        let known = |epoch| self.replica.log.local().end_offset_for_leader_epoch(epoch);
        cut_offset(diverging, known).map_or(Ok(()), |offset| self.truncate_to(offset))
    }

    /// [`Self::truncate_diverging`] for a known offset.
    pub(crate) fn truncate_to(self, offset: i64) -> Result<(), FollowError> {
        self.check_cut(offset)?;
        Ok(self.replica.log.local().truncate_to(offset)?)
    }

    /// Empties the log and restarts it at the leader's log start offset, because the leader no
    /// longer has the records after this log's end.
    pub(crate) fn start_over_at(self, offset: i64) -> Result<(), FollowError> {
        Ok(self.replica.log.local().truncate_fully_and_start_at(offset)?)
    }

    /// Leaves the records before the leader's local start to the bucket.
    pub(crate) fn start_at_local(self, start: &LocalStart) -> Result<(), FollowError> {
        if self.replica.remote_part.attached().is_none_or(|remote| remote.is_wrong()) {
            return Err(FollowError::NoBucket);
        }
        let log = self.replica.log.local();
        let is_known = log.latest_leader_epoch().is_none_or(|last| last >= start.leader_epoch);
        // The answer to an earlier request.
        if log.log_end_offset() >= start.offset && is_known {
            return Ok(());
        }
        self.check_cut(start.offset)?;
        self.replica.log.note_leader_start(0);
        let producers = ProducerSeed::decode(&start.producers).unwrap_or_default();
        Ok(log.continue_at(start.offset, -1, producers)?)
    }

    /// Refuses to truncate committed records, unless an unclean election has given them up since,
    /// or the topic's config permits the loss.
    fn check_cut(&self, offset: i64) -> Result<(), FollowError> {
        let high_watermark = self.replica.log.local().high_watermark();
        if offset >= high_watermark || self.replica.committed.may_be_lost.load(Ordering::Relaxed) {
            return Ok(());
        }
        let newest =
            self.replica.log.local().leader_epoch_for_offset(high_watermark - 1).unwrap_or(-1);
        if self.replica.unclean_epoch() > newest {
            return Ok(());
        }
        self.replica.committed.refused_epoch.store(self.state.leader_epoch, Ordering::Relaxed);
        Err(FollowError::LacksCommitted { offset, high_watermark })
    }
}

/// Skips the batches that are in the log already. These are whole batches, since a follower's log
/// ends at a batch boundary.
///
/// Also drops batches of later leader epochs. A leader of this epoch has none, but it may have been
/// deposed while it was answering, and then have changed the file from which the rest of the
/// response is read (KAFKA-18723).
fn new_records(
    records: Bytes,
    log_end_offset: i64,
    leader_epoch: i32,
) -> Result<Bytes, AppendError> {
    let mut known_size = 0;
    let mut size = 0;
    for batch in batches(records.clone()) {
        let batch = batch.map_err(|error| AppendError::CorruptMessage(error.to_string()))?;
        if batch.header.partition_leader_epoch > leader_epoch {
            break;
        }
        size += batch.bytes.len();
        if batch.header.next_offset() <= log_end_offset {
            known_size = size;
        }
    }
    Ok(records.slice(known_size..size))
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, mpsc};
    use std::time::Duration;

    use ottla_protocol::records::{BatchBuilder, BatchOptions};

    use super::*;
    use crate::replication::tests::followed;
    use ottla_metadata::image::PartitionImage;

    /// One record, as written by a leader of this epoch.
    fn batch(offset: i64, leader_epoch: i32) -> Vec<u8> {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.append(1, None, Some(b"v"), &[]).unwrap();
        let mut bytes = builder.build().unwrap().to_vec();
        bytes[..8].copy_from_slice(&offset.to_be_bytes());
        bytes[12..16].copy_from_slice(&leader_epoch.to_be_bytes());
        bytes
    }

    #[test]
    fn known_batches_and_those_of_later_leaders_are_left_out() {
        let sent: Vec<u8> = [batch(3, 1), batch(4, 1), batch(5, 2), batch(6, 3)].concat();
        let taken = |end, epoch| new_records(sent.clone().into(), end, epoch).unwrap().to_vec();
        assert_eq!(taken(3, 3), sent);
        assert_eq!(taken(4, 2), [batch(4, 1), batch(5, 2)].concat());
        assert_eq!(taken(5, 1), [0; 0]);
        assert_eq!(taken(7, 3), [0; 0]);
    }

    #[test]
    fn a_flush_ends_while_its_thread_has_the_role_locked_and_another_waits_to_change_it() {
        let (ended, has_ended) = mpsc::channel();
        std::thread::spawn(move || {
            let folder = ottla_testing::folder();
            let partition = followed(&folder);
            let role = partition.role.read();
            let other = Arc::clone(&partition);
            let state = PartitionImage { leader_epoch: 1, ..PartitionImage::default() };
            let changing = std::thread::spawn(move || other.apply(&state, None).unwrap());
            while partition.role.try_read().is_some() {
                std::thread::yield_now();
            }
            partition.flushed();
            drop(role);
            changing.join().unwrap();
            ended.send(partition.leader_epoch()).unwrap();
        });
        assert_eq!(has_ended.recv_timeout(Duration::from_secs(60)), Ok(1));
    }
}
