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
use ottla_common::types::BrokerId;
use ottla_protocol::record_batch::{batches, last_gap_end};
use ottla_storage::error::{AppendError, StorageError};
use ottla_storage::formats::leader_epochs::EpochEnd;
use ottla_storage::log::tier::ProducerSeed;

use super::{Partition, Role};
use crate::replication::divergence::cut_offset;
use crate::replication::fetch_fields::LocalStart;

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
    /// The leader epoch of the request.
    pub leader_epoch: i32,
    /// Whole batches; the first ones may be in the log already.
    pub records: Bytes,
    pub high_watermark: i64,
    pub log_start_offset: i64,
}

impl Partition {
    /// The leader that this broker follows, and its leader epoch. `None` if this broker leads, if
    /// there is no leader, or if the leader lacks committed records.
    pub fn follows(&self) -> Option<(BrokerId, i32)> {
        match &*self.role.read() {
            Role::Follower { leader_epoch, leader, .. } => {
                let leader = leader.filter(|_| !self.replica.refuses(*leader_epoch));
                Some((leader?, *leader_epoch))
            }
            Role::Leader { .. } => None,
        }
    }

    /// Whether this replica refuses to follow its leader, because the leader lacks committed
    /// records.
    pub fn keeps_committed(&self) -> bool {
        match &*self.role.read() {
            Role::Follower { leader_epoch, leader: Some(_), .. } => {
                self.replica.refuses(*leader_epoch)
            }
            Role::Follower { .. } | Role::Leader { .. } => false,
        }
    }

    /// Refuses to truncate committed records, unless an unclean election has given them up since,
    /// or the topic's config permits the loss.
    pub(super) fn check_cut(&self, offset: i64, leader_epoch: i32) -> Result<(), FollowError> {
        let high_watermark = self.log().local().high_watermark();
        if offset >= high_watermark || self.replica.committed.may_be_lost.load(Ordering::Relaxed) {
            return Ok(());
        }
        let newest = self.log().local().leader_epoch_for_offset(high_watermark - 1).unwrap_or(-1);
        if self.replica.unclean_epoch() > newest {
            return Ok(());
        }
        self.replica.committed.refused_epoch.store(leader_epoch, Ordering::Relaxed);
        Err(FollowError::LacksCommitted { offset, high_watermark })
    }

    /// Runs `act` if this broker follows in `leader_epoch`. The role cannot change meanwhile.
    pub(super) fn following<T>(
        &self,
        leader_epoch: i32,
        act: impl FnOnce() -> Result<T, FollowError>,
    ) -> Result<T, FollowError> {
        let role = self.role.read();
        match &*role {
            Role::Follower { leader_epoch: known, .. } if *known == leader_epoch => act(),
            _ => Err(FollowError::NotFollowing(leader_epoch)),
        }
    }

    /// Appends the records that the leader sent, and updates the high watermark and log start.
    /// Requests a flush with disk durability. Fails if the role has changed, the records do not
    /// continue the log, or the disk fails.
    pub(crate) fn append_fetched(&self, fetched: Fetched) -> Result<(), FollowError> {
        let Fetched { leader_epoch, records, high_watermark, log_start_offset } = fetched;
        self.following(leader_epoch, || {
            // The offsets count even if this fails: on a full disk, only the new start makes room.
            let appended = self.append_new(records, leader_epoch);
            let known = self.log().local().high_watermark();
            let high_watermark = self.log().local().set_high_watermark(high_watermark);
            if high_watermark > known {
                self.watchers().waiters().advanced(high_watermark);
            }
            // A log start beyond this replica's high watermark is ignored; a later response repeats
            // it. The fetcher brings the starts of all its partitions to disk together.
            self.log().note_leader_start(log_start_offset);
            // This may wait for a sync, so with page-cache durability it is left to `take_start`.
            if self.replica.needs_disk() {
                self.log().local().move_start(log_start_offset)?;
            }
            Ok(appended?)
        })
    }

    /// Brings the leader's log start offset to disk. Waits for syncs.
    pub(crate) fn take_start(&self, leader_epoch: i32, offset: i64) -> Result<(), FollowError> {
        if offset > self.log().local().offsets().synced {
            // Before the role is locked.
            self.log().local().flush()?;
        }
        self.following(leader_epoch, || Ok(self.log().local().move_start(offset).map(drop)?))?;
        Ok(self.log().local().write_start()?)
    }

    fn append_new(&self, records: Bytes, leader_epoch: i32) -> Result<(), AppendError> {
        let records = new_records(records, self.log().log_end_offset(), leader_epoch)?;
        if !records.is_empty() {
            let log = self.log().local();
            // The leader's cleaner has been there.
            let gap_end = || last_gap_end(records.clone(), log.log_end_offset());
            let gap_end = log.config().cleanup_compact.then(gap_end).flatten();
            let info =
                self.log().append_watched(|log| log.append_as_follower(records, wall_time_ms()));
            if let Some(offset) = gap_end {
                log.note_expired(offset);
            }
            let info = info?;
            if self.replica.needs_disk() || info.flush_due {
                self.log().request_flush();
            }
        }
        Ok(())
    }

    /// Truncates the records that the leader does not have. Fails if the role has changed, if
    /// committed records would be lost, or if the disk fails.
    pub(crate) fn truncate_diverging(
        &self,
        leader_epoch: i32,
        diverging: EpochEnd,
    ) -> Result<(), FollowError> {
        self.following(leader_epoch, || {
            let known = |epoch| self.log().local().end_offset_for_leader_epoch(epoch);
            match cut_offset(diverging, known) {
                Some(offset) => {
                    self.check_cut(offset, leader_epoch)?;
                    Ok(self.log().local().truncate_to(offset)?)
                }
                None => Ok(()),
            }
        })
    }

    /// Empties the log and restarts it at the leader's log start offset, because the leader no
    /// longer has the records after this log's end.
    pub(crate) fn start_over_at(&self, leader_epoch: i32, offset: i64) -> Result<(), FollowError> {
        self.following(leader_epoch, || {
            Ok(self.log().local().truncate_fully_and_start_at(offset)?)
        })
    }

    /// As a follower: leaves the records before the leader's local start to the bucket.
    pub(crate) fn start_at_local(
        &self,
        leader_epoch: i32,
        start: &LocalStart,
    ) -> Result<(), FollowError> {
        if self.remote_part().attached().is_none_or(|remote| remote.is_wrong()) {
            return Err(FollowError::NoBucket);
        }
        self.following(leader_epoch, || {
            let log = self.log().local();
            let is_known = log.latest_leader_epoch().is_none_or(|last| last >= start.leader_epoch);
            // The answer to an earlier request.
            if log.log_end_offset() >= start.offset && is_known {
                return Ok(());
            }
            self.check_cut(start.offset, leader_epoch)?;
            self.log().note_leader_start(0);
            let producers = ProducerSeed::decode(&start.producers).unwrap_or_default();
            Ok(log.continue_at(start.offset, -1, producers)?)
        })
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
    let (mut known_size, mut size) = (0, 0);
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
