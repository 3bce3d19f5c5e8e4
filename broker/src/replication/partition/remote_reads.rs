//! Reads and lookups of records that are only in the bucket. A fetch never waits here: it gets no
//! records and is woken when they are in the cache, so its other partitions are not held up.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use ottla_bucket::archiver::Committed;
use ottla_bucket::error::BucketError;
use ottla_bucket::format::manifest::Manifest;
use ottla_bucket::format::piece::Chunk;
use ottla_bucket::reader::RemoteRead;
use ottla_protocol::error_code::ErrorCode;
use ottla_storage::formats::leader_epochs::EpochEnd;

use super::{
    Isolation, Partition, PartitionRead, ReadPurpose, ReadRefused, ReadRequest, Reader,
    TimestampedOffset,
};
use crate::replication::outcome::MAX_TIMESTAMP;
use crate::replication::remote::Remote;

/// The offsets of one partition for which fetches are woken. Others wait until their time is up.
const AWAITED_MAX: usize = 64;

fn remote_read(request: ReadRequest, consumes: bool) -> RemoteRead {
    let ReadRequest { offset, end_offset, max_bytes, min_one_batch, .. } = request;
    RemoteRead { offset, end_offset, max_bytes, min_one_batch, consumes }
}

impl Partition {
    fn remote(&self) -> Result<&Arc<Remote>, BucketError> {
        let reason = "this broker has no bucket: set bucket.url";
        self.tier.remote.get().ok_or_else(|| BucketError::Refused(reason.to_owned()))
    }

    fn remote_failed(&self, error: &BucketError) -> ErrorCode {
        let remote = self.tier.remote.get();
        remote.map_or(ErrorCode::KafkaStorageError, |it| it.failed(&self.topic_partition, error))
    }

    /// The manifest that the pointer names, as this broker finds it in the bucket.
    pub(crate) async fn manifest(&self) -> Result<Arc<Manifest>, BucketError> {
        let unknown = || BucketError::Unavailable("its pointer is missing or unreadable".into());
        let name = self.pointer().and_then(|it| it.manifest.clone()).ok_or_else(unknown)?;
        let known = self.tier.manifest.lock().clone();
        if let Some(known) = known.filter(|known| known.name == name) {
            return Ok(known.manifest);
        }
        let manifest = self.remote()?.reader.manifest(self.key(), &name).await?;
        self.note_manifest(&Committed { name, manifest: manifest.clone() });
        Ok(manifest)
    }

    pub(crate) async fn read_remote(&self, read: RemoteRead) -> Result<Chunk, BucketError> {
        let (remote, manifest) = (self.remote()?, self.manifest().await?);
        let mut chunk = remote.reader.read(&manifest, read).await?;
        if chunk.batches.is_empty() {
            // Compaction has left nothing up to the manifest's end, but the log may have more.
            chunk.next_offset =
                chunk.next_offset.min(self.log().local_start_offset().max(read.offset));
        }
        Ok(chunk)
    }

    /// Completes `read` for an offset before the local start.
    pub(super) fn fill_remote(
        self: &Arc<Self>,
        mut read: PartitionRead,
        request: ReadRequest,
    ) -> Result<RemoteOutcome, ReadRefused> {
        let is_fetch = matches!(request.purpose, ReadPurpose::Fetch(_));
        if is_fetch && request.reader == Reader::Follower {
            return Err(ErrorCode::OffsetMovedToTieredStorage.into());
        }
        if matches!(request.purpose, ReadPurpose::Headers) {
            return Err(ErrorCode::OffsetNotAvailable.into());
        }
        let is_read_committed = request.reader == Reader::Consumer(Isolation::ReadCommitted);
        (read.records, read.next_offset) = (Default::default(), request.offset);
        read.aborted = is_read_committed.then(Vec::new);
        if request.max_bytes == 0 && !request.min_one_batch {
            return Ok(RemoteOutcome::Read(read));
        }
        let remote = self.remote().map_err(|error| self.remote_failed(&error))?;
        let Some(chunk) = remote.poll(Box::pin(self.read_remote(remote_read(request, true))))
        else {
            if !is_fetch {
                return Ok(RemoteOutcome::NotCached);
            }
            self.wake_when_cached(remote, request);
            return Ok(RemoteOutcome::Read(read));
        };
        let chunk = chunk.map_err(|error| self.remote_failed(&error))?;
        if chunk.batches.is_empty() && chunk.next_offset > request.offset {
            return Ok(RemoteOutcome::ContinuesAt(chunk.next_offset));
        }
        (read.records, read.next_offset) = (chunk.batches.into(), chunk.next_offset);
        read.aborted = is_read_committed.then_some(chunk.aborted);
        Ok(RemoteOutcome::Read(read))
    }

    fn wake_when_cached(self: &Arc<Self>, remote: &Remote, request: ReadRequest) {
        let mut awaited = self.tier.awaited.lock();
        if awaited.len() < AWAITED_MAX && awaited.insert(request.offset) {
            let partition = self.clone();
            remote.spawn(async move {
                // The fetch finds a failure in the cache too.
                let _ = partition.load_remote(request).await;
                partition.tier.awaited.lock().remove(&request.offset);
                partition.waiters.look_again();
            });
        }
    }

    pub(super) fn is_remote(&self, offset: i64) -> bool {
        offset < self.log().local_start_offset() && self.has_remote_part()
    }

    /// Waits until the cache has the answer to a read.
    pub(super) async fn load_remote(&self, request: ReadRequest) -> Result<(), ErrorCode> {
        let timeout = self.remote().map_err(|error| self.remote_failed(&error))?.timeout();
        let loading = self.read_remote(remote_read(request, false));
        match tokio::time::timeout(timeout, loading).await {
            // Retention has moved the start, which the read will see.
            Ok(Ok(_) | Err(BucketError::Outdated)) => Ok(()),
            Ok(Err(error)) => Err(self.remote_failed(&error)),
            Err(_) => Err(self.remote_failed(&BucketError::Unavailable("no answer".to_owned()))),
        }
    }

    /// [`Partition::load_remote`] on the calling thread. A download outlasts `patience`.
    pub(super) fn load_remote_blocking(
        self: &Arc<Self>,
        request: ReadRequest,
        patience: Duration,
    ) -> Result<(), ErrorCode> {
        let (remote, partition) =
            (self.remote().map_err(|it| self.remote_failed(&it))?, self.clone());
        let loaded = remote.wait(Box::pin(async move {
            Ok(tokio::time::timeout(patience, partition.load_remote(request)).await.ok())
        }));
        loaded.and_then(Result::ok).flatten().unwrap_or(Err(ErrorCode::KafkaStorageError))
    }

    /// The offsets that are only in the bucket.
    fn remote_offsets(&self) -> Range<i64> {
        self.log_start_offset()..self.log().local_start_offset()
    }

    /// Looks for a time, or for the largest timestamp, in the bucket.
    async fn find_remote(
        &self,
        timestamp: i64,
        offsets: Range<i64>,
    ) -> Result<Option<TimestampedOffset>, BucketError> {
        let manifest = self.manifest().await?;
        if manifest.end_offset < offsets.end {
            return Err(BucketError::Outdated);
        }
        let timestamp = match timestamp {
            MAX_TIMESTAMP => {
                let largest = self.remote()?.reader.largest_time(&manifest, offsets.clone());
                largest.await?.unwrap_or(i64::MAX)
            }
            timestamp => timestamp,
        };
        let found = self.remote()?.reader.find_time(&manifest, offsets, timestamp).await?;
        Ok(found.map(|found| TimestampedOffset {
            offset: found.offset,
            timestamp: found.timestamp,
            leader_epoch: found.leader_epoch,
        }))
    }

    /// Loads what [`Partition::list_offset`] needs for this timestamp, so that the lookups of many
    /// partitions can wait side by side.
    pub(crate) async fn prepare_lookup(&self, timestamp: i64) -> Result<(), ErrorCode> {
        let timeout = self.remote().map_err(|error| self.remote_failed(&error))?.timeout();
        let search = self.find_remote(timestamp, self.remote_offsets());
        let found = tokio::time::timeout(timeout, search).await;
        let found = found.map_err(|_| ErrorCode::RequestTimedOut)?;
        found.map(drop).map_err(|error| self.remote_failed(&error))
    }

    fn find_local(&self, timestamp: i64) -> Result<Option<TimestampedOffset>, ErrorCode> {
        let found = self.with_log(|log| match timestamp {
            MAX_TIMESTAMP => log.offset_of_max_timestamp(),
            timestamp => log.offset_for_timestamp(timestamp),
        });
        found.map_err(|error| {
            let partition = &self.topic_partition;
            tracing::error!(%partition, %error, "cannot search by timestamp");
            ErrorCode::KafkaStorageError
        })
    }

    /// Looks for a time, or for the largest timestamp, in the log and then in the bucket. In this
    /// order, an eviction in between hides nothing. Waits on the calling thread.
    pub(super) fn search_time(
        self: &Arc<Self>,
        timestamp: i64,
    ) -> Result<Option<TimestampedOffset>, ErrorCode> {
        let (local, offsets) = loop {
            let searched_from = self.log().local_start_offset();
            let (local, offsets) = (self.find_local(timestamp)?, self.remote_offsets());
            // Otherwise records were downloaded meanwhile, and neither search would cover them.
            if offsets.end >= searched_from {
                break (local, offsets);
            }
        };
        if !self.has_remote_part_before(&self.log(), offsets.end) {
            return Ok(local);
        }
        let (remote, partition) =
            (self.remote().map_err(|it| self.remote_failed(&it))?, self.clone());
        let found =
            remote.wait(Box::pin(async move { partition.find_remote(timestamp, offsets).await }));
        let found =
            found.ok_or(ErrorCode::RequestTimedOut)?.map_err(|it| self.remote_failed(&it))?;
        let is_first = |found: &TimestampedOffset| {
            timestamp != MAX_TIMESTAMP || local.is_none_or(|it| found.timestamp >= it.timestamp)
        };
        Ok(found.filter(is_first).or(local))
    }

    /// The leader epoch of an offset, also of an evicted one if a manifest is at hand.
    pub(crate) fn epoch_at(&self, offset: i64) -> Option<i32> {
        let of_pointer = || {
            let pointer = self.pointer()?;
            let known = [
                (pointer.start_offset, pointer.start_epoch),
                (pointer.end_offset - 1, pointer.last_epoch),
            ];
            known.into_iter().find(|(at, _)| *at == offset).map(|(_, epoch)| epoch)
        };
        let of_manifest = || self.tier.manifest.lock().as_ref()?.manifest.epoch_at(offset);
        self.log().leader_epoch_for_offset(offset).or_else(of_pointer).or_else(of_manifest)
    }

    /// Where an epoch ends that has left the log, if a manifest is at hand. Without one, the log
    /// answers with its start, which no consumer takes for a truncation.
    pub(super) fn end_of_evicted_epoch(&self, leader_epoch: i32) -> Option<EpochEnd> {
        let known = self.tier.manifest.lock().clone()?;
        let (epoch, end_offset) =
            known.manifest.end_of_epoch(leader_epoch).filter(|_| leader_epoch >= 0)?;
        self.remote_offsets().contains(&end_offset).then_some(EpochEnd { epoch, end_offset })
    }

    /// Estimates the bytes from `offset` to the local start.
    pub(super) fn remote_bytes_from(&self, offset: i64) -> u64 {
        let Some(pointer) = self.pointer().filter(|it| it.has_records()) else { return 0 };
        let offsets = self.remote_offsets();
        let count = u128::try_from(offsets.end - offset.max(offsets.start)).unwrap_or(0);
        let all = u128::from(pointer.end_offset.abs_diff(pointer.start_offset));
        u64::try_from(u128::from(pointer.bytes) * count.min(all) / all).unwrap_or(u64::MAX)
    }
}

pub(super) enum RemoteOutcome {
    Read(PartitionRead),
    /// The reader is no fetch, and has to wait.
    NotCached,
    /// Compaction has left no records before this offset.
    ContinuesAt(i64),
}
