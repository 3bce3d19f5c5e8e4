//! Reads and lookups of records that are only in the bucket. A fetch never waits here: it gets no
//! records and is woken when they are in the cache, so its other partitions are not held up.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ottla_bucket::archiver::Committed;
use ottla_bucket::error::BucketError;
use ottla_bucket::format::manifest::Manifest;
use ottla_bucket::format::piece::Chunk;
use ottla_bucket::reader::RemoteRead;
use ottla_protocol::error_code::ErrorCode;
use ottla_storage::formats::leader_epochs::EpochEnd;
use parking_lot::Mutex;

use super::UnifiedLog;
use super::remote::Remote;
use crate::replication::outcome::{
    Isolation, LATEST_TIERED, MAX_TIMESTAMP, PartitionRead, ReadPurpose, ReadRefused, ReadRequest,
    Reader, TimestampedOffset,
};
use crate::replication::waiting::Waiters;

/// The offsets of one partition for which fetches are woken. Others wait until their time is up.
const AWAITED_MAX: usize = 64;

pub(crate) struct RemotePart {
    log: Arc<UnifiedLog>,
    remote: OnceLock<Arc<Remote>>,
    /// The last manifest that was needed.
    manifest: Mutex<Option<Committed>>,
    /// The offsets that waiting fetches are woken for.
    awaited: Mutex<BTreeSet<i64>>,
    waiters: Arc<Waiters>,
}

pub(crate) enum RemoteOutcome {
    Read(PartitionRead),
    /// The reader is no fetch, and has to wait.
    NotCached,
    /// Compaction has left no records before this offset.
    ContinuesAt(i64),
}

impl RemotePart {
    pub(in crate::replication) fn new(log: Arc<UnifiedLog>, waiters: Arc<Waiters>) -> Self {
        Self {
            log,
            remote: OnceLock::new(),
            manifest: Mutex::default(),
            awaited: Mutex::default(),
            waiters,
        }
    }

    /// `None` if this broker has no bucket.
    pub(in crate::replication) fn attached(&self) -> Option<&Arc<Remote>> {
        self.remote.get()
    }

    pub(in crate::replication) fn attach_remote(&self, remote: &Arc<Remote>) {
        self.remote.get_or_init(|| remote.clone());
    }

    fn remote(&self) -> Result<&Arc<Remote>, BucketError> {
        let reason = "this broker has no bucket: set bucket.url";
        self.remote.get().ok_or_else(|| BucketError::Refused(reason.to_owned()))
    }

    fn remote_failed(&self, error: &BucketError) -> ErrorCode {
        let remote = self.remote.get();
        remote.map_or(ErrorCode::KafkaStorageError, |remote| {
            remote.failed(self.log.topic_partition(), error)
        })
    }

    pub(crate) fn note_manifest(&self, committed: &Committed) {
        *self.manifest.lock() = Some(committed.clone());
    }

    /// Where the last manifest starts that this replica has seen; 0 without one.
    pub(crate) fn manifest_start(&self) -> i64 {
        self.manifest.lock().as_ref().map_or(0, |known| known.manifest.start_offset)
    }

    /// The manifest that the pointer names, as this broker finds it in the bucket.
    pub(crate) async fn manifest(&self) -> Result<Arc<Manifest>, BucketError> {
        let unknown = || BucketError::Unavailable("its pointer is missing or unreadable".into());
        let name =
            self.log.pointer().and_then(|pointer| pointer.manifest.clone()).ok_or_else(unknown)?;
        let known = self.manifest.lock().clone();
        if let Some(known) = known.filter(|known| known.name == name) {
            return Ok(known.manifest);
        }
        let manifest = self.remote()?.reader.manifest(self.log.key(), &name).await?;
        self.note_manifest(&Committed { name, manifest: manifest.clone() });
        Ok(manifest)
    }

    pub(crate) async fn read_remote(&self, read: RemoteRead) -> Result<Chunk, BucketError> {
        let (remote, manifest) = (self.remote()?, self.manifest().await?);
        let mut chunk = remote.reader.read(&manifest, read).await?;
        if chunk.batches.is_empty() {
            // Compaction has left nothing up to the manifest's end, but the log may have more.
            chunk.next_offset =
                chunk.next_offset.min(self.log.local().local_start_offset().max(read.offset));
        }
        Ok(chunk)
    }

    /// Completes `read` for an offset before the local start.
    pub(in crate::replication) fn fill_remote(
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
        let mut awaited = self.awaited.lock();
        if awaited.len() < AWAITED_MAX && awaited.insert(request.offset) {
            let part = self.clone();
            remote.spawn(async move {
                // The fetch finds a failure in the cache too.
                let _ = part.load_remote(request).await;
                part.awaited.lock().remove(&request.offset);
                part.waiters.look_again();
            });
        }
    }

    /// Waits until the cache has the answer to a read.
    pub(in crate::replication) async fn load_remote(
        &self,
        request: ReadRequest,
    ) -> Result<(), ErrorCode> {
        let timeout = self.remote().map_err(|error| self.remote_failed(&error))?.timeout();
        let loading = self.read_remote(remote_read(request, false));
        match tokio::time::timeout(timeout, loading).await {
            // Retention has moved the start, which the read will see.
            Ok(Ok(_) | Err(BucketError::Outdated)) => Ok(()),
            Ok(Err(error)) => Err(self.remote_failed(&error)),
            Err(_) => Err(self.remote_failed(&BucketError::Unavailable("no answer".to_owned()))),
        }
    }

    /// [`Self::load_remote`] on the calling thread. A download outlasts `patience`.
    pub(in crate::replication) fn load_remote_blocking(
        self: &Arc<Self>,
        request: ReadRequest,
        patience: Duration,
    ) -> Result<(), ErrorCode> {
        let remote = self.remote().map_err(|error| self.remote_failed(&error))?;
        let part = self.clone();
        let loaded = remote.wait(Box::pin(async move {
            Ok(tokio::time::timeout(patience, part.load_remote(request)).await.ok())
        }));
        loaded.and_then(Result::ok).flatten().unwrap_or(Err(ErrorCode::KafkaStorageError))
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

    /// Loads what [`Self::search_time`] needs for this timestamp, so that the lookups of many
    /// partitions can wait side by side.
    pub(crate) async fn prepare_lookup(&self, timestamp: i64) -> Result<(), ErrorCode> {
        let timeout = self.remote().map_err(|error| self.remote_failed(&error))?.timeout();
        let search = self.find_remote(timestamp, self.log.remote_offsets());
        let found = tokio::time::timeout(timeout, search).await;
        let found = found.map_err(|_| ErrorCode::RequestTimedOut)?;
        found.map(drop).map_err(|error| self.remote_failed(&error))
    }

    /// Looks for a time, or for the largest timestamp, in the log and then in the bucket. In this
    /// order, an eviction in between hides nothing. Waits on the calling thread.
    pub(in crate::replication) fn search_time(
        self: &Arc<Self>,
        timestamp: i64,
    ) -> Result<Option<TimestampedOffset>, ErrorCode> {
        let (local, offsets) = loop {
            let searched_from = self.log.local().local_start_offset();
            let (local, offsets) = (self.log.find_local(timestamp)?, self.log.remote_offsets());
            // Otherwise records were downloaded meanwhile, and neither search would cover them.
            if offsets.end >= searched_from {
                break (local, offsets);
            }
        };
        if !self.log.has_remote_part_before(&self.log.local(), offsets.end) {
            return Ok(local);
        }
        let remote = self.remote().map_err(|error| self.remote_failed(&error))?;
        let part = self.clone();
        let found =
            remote.wait(Box::pin(async move { part.find_remote(timestamp, offsets).await }));
        let found =
            found.ok_or(ErrorCode::RequestTimedOut)?.map_err(|error| self.remote_failed(&error))?;
        let is_first = |found: &TimestampedOffset| {
            timestamp != MAX_TIMESTAMP
                || local.is_none_or(|local| found.timestamp >= local.timestamp)
        };
        Ok(found.filter(is_first).or(local))
    }

    /// The last offset that is uploaded (-5), or the first that is not (-6), of a tiered topic.
    pub(in crate::replication) fn tiered_offset(&self, timestamp: i64) -> Option<i64> {
        let start = self.log.known_start().filter(|_| self.log.tiering().is_enabled)?;
        let end = self.log.pointer().map_or(start, |pointer| pointer.end_offset.max(start));
        match timestamp {
            LATEST_TIERED => (end > start).then_some(end - 1),
            _ => Some(end),
        }
    }

    /// The leader epoch of an offset, also of an evicted one if a manifest is at hand.
    pub(crate) fn epoch_at(&self, offset: i64) -> Option<i32> {
        let of_pointer = || {
            let pointer = self.log.pointer()?;
            let known = [
                (pointer.start_offset, pointer.start_epoch),
                (pointer.end_offset - 1, pointer.last_epoch),
            ];
            known.into_iter().find(|(at, _)| *at == offset).map(|(_, epoch)| epoch)
        };
        let of_manifest = || self.manifest.lock().as_ref()?.manifest.epoch_at(offset);
        self.log.local().leader_epoch_for_offset(offset).or_else(of_pointer).or_else(of_manifest)
    }

    /// Where an epoch ends that has left the log, if a manifest is at hand. Without one, the log
    /// answers with its start, which no consumer takes for a truncation.
    pub(in crate::replication) fn end_of_evicted_epoch(
        &self,
        leader_epoch: i32,
    ) -> Option<EpochEnd> {
        let known = self.manifest.lock().clone()?;
        let (epoch, end_offset) =
            known.manifest.end_of_epoch(leader_epoch).filter(|_| leader_epoch >= 0)?;
        self.log.remote_offsets().contains(&end_offset).then_some(EpochEnd { epoch, end_offset })
    }
}

fn remote_read(request: ReadRequest, consumes: bool) -> RemoteRead {
    let ReadRequest { offset, end_offset, max_bytes, min_one_batch, .. } = request;
    RemoteRead { offset, end_offset, max_bytes, min_one_batch, consumes }
}
