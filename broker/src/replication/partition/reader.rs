//! The one way to read a partition's records: for Fetch, share groups, searches, lag, the schema
//! registry and the loaders of internal topics.
//!
//! A read that waited for the disk on an async worker would hold up all connections of that worker.
//! So [`Partition::read`] tries the page cache first, and only after a miss moves to a blocking
//! thread. Callers that are on such a thread or hold a lock use one of its two halves.
//!
//! Records before the log's start may be in the bucket; its cache then takes the page cache's part.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_common::tasks;
use ottla_metadata::limits::BUCKET_WAIT_IN_SLOT;
use ottla_protocol::error_code::ErrorCode;
use ottla_storage::disk::page_cache::cached_only;
use ottla_storage::error::StorageError;
use ottla_storage::log::Log;
use ottla_storage::log::reader::LogReadError;

use super::{Isolation, Partition, PartitionRead, ReadPurpose, ReadRefused, ReadRequest, Reader};
use crate::error::storage_error_code;
use crate::replication::rules::divergence::{LogEnd, divergence};
use crate::replication::rules::witnesses::start_for_followers;
use crate::replication::unified_log::remote_part::RemoteOutcome;

/// A download may leave the cache before it is read, and a manifest may be replaced.
const DOWNLOADS_PER_READ_MAX: usize = 4;

impl Partition {
    /// Ready at once if the page cache has the records. Otherwise the first poll starts nothing and
    /// holds nothing, so a caller may poll once, and drop the future or put it aside.
    pub async fn read(
        self: &Arc<Self>,
        request: ReadRequest,
    ) -> Result<PartitionRead, ReadRefused> {
        if let Some(read) = self.read_cached(request)? {
            return Ok(read);
        }
        tokio::task::yield_now().await;
        if self.log().is_remote(request.offset) {
            self.remote_part().load_remote(request).await?;
            if let Some(read) = self.read_cached(request)? {
                return Ok(read);
            }
        }
        let slots = self.log().local().dir().read_slots();
        // The thread holds the slot, since it keeps waiting if the client disconnects.
        let slot = slots.acquire_owned().await;
        let partition = Arc::clone(self);
        let reading = tasks::spawn_blocking(move || {
            let began = Instant::now();
            (partition.read_in_slot(request, began), began.elapsed(), slot)
        });
        let (read, took, _slot) = reading.await.map_err(|_| ErrorCode::KafkaStorageError)?;
        let read = read?;
        // A follower's connection also carries new records, so its session has a pace of its own.
        if request.reader != Reader::Follower && matches!(request.purpose, ReadPurpose::Fetch(_)) {
            let pause = self.log().pause_after_read(&read, took);
            if !pause.is_zero() {
                // With the slot, or the next reader would take the disk in its place.
                tokio::time::sleep(pause).await;
            }
        }
        Ok(read)
    }

    /// Returns `None` rather than wait for the disk.
    pub(crate) fn read_cached(
        self: &Arc<Self>,
        request: ReadRequest,
    ) -> Result<Option<PartitionRead>, ReadRefused> {
        self.log().with_log(|log| cached_only(|| self.read_from(log, request)))
    }

    /// Waits for the disk and the bucket on the calling thread.
    pub(crate) fn read_blocking(
        self: &Arc<Self>,
        request: ReadRequest,
    ) -> Result<PartitionRead, ReadRefused> {
        self.read_waiting(request, &|| Duration::MAX)
    }

    /// [`Partition::read_blocking`] for a caller that has held a slot `since` then. Readers of
    /// other partitions need that slot, so a bucket that does not answer soon is an error.
    pub(crate) fn read_in_slot(
        self: &Arc<Self>,
        request: ReadRequest,
        since: Instant,
    ) -> Result<PartitionRead, ReadRefused> {
        self.read_waiting(request, &|| BUCKET_WAIT_IN_SLOT.saturating_sub(since.elapsed()))
    }

    fn read_waiting(
        self: &Arc<Self>,
        request: ReadRequest,
        patience: &dyn Fn() -> Duration,
    ) -> Result<PartitionRead, ReadRefused> {
        for _ in 0..=DOWNLOADS_PER_READ_MAX {
            match self.log().with_log(|log| self.read_from(log, request))? {
                Some(read) => return Ok(read),
                None if self.log().is_remote(request.offset) => {
                    self.remote_part().load_remote_blocking(request, patience())?;
                }
                None => {}
            }
        }
        Err(ErrorCode::KafkaStorageError.into())
    }

    /// `None` if the read has missed the page cache and must not wait.
    fn read_from(
        self: &Arc<Self>,
        log: &Log,
        request: ReadRequest,
    ) -> Result<Option<PartitionRead>, ReadRefused> {
        let ReadRequest { offset, reader, purpose, .. } = request;
        if let ReadPurpose::Fetch(fetcher) = purpose {
            let epoch = fetcher.current_leader_epoch;
            match reader {
                Reader::Consumer(_) => self.check_serves(epoch, fetcher.follower_allowed)?,
                Reader::Follower => self.check_leads(epoch)?,
            }
        }
        // Both are read once, so that the records end where the response says. In this order: the
        // last stable offset must not be above the high watermark.
        let last_stable_offset = log.last_stable_offset();
        let high_watermark = self.high_watermark();
        let upper_bound = match reader {
            Reader::Consumer(Isolation::ReadUncommitted) => high_watermark,
            Reader::Consumer(Isolation::ReadCommitted) => last_stable_offset,
            Reader::Follower => log.log_end_offset(),
        };
        let log_start_offset = match (reader, self.log().log_start_offset()) {
            (Reader::Follower, start @ 1..) => {
                start_for_followers(start, &log.damage().missing_offsets())
            }
            (_, start) => start,
        };
        let mut read = PartitionRead {
            high_watermark,
            last_stable_offset,
            log_start_offset,
            next_offset: offset,
            ..PartitionRead::default()
        };
        if let ReadPurpose::Fetch(fetcher) = purpose {
            let end = LogEnd { offset, epoch: fetcher.last_fetched_epoch };
            let is_copy = self.is_copy();
            if reader != Reader::Follower && is_copy && self.replica.is_ahead_of_copy(end) {
                return Ok(Some(read));
            }
            if reader == Reader::Follower && self.log().is_before_local(end) {
                return Err(ErrorCode::OffsetMovedToTieredStorage.into());
            }
            read.diverging_epoch = divergence(end, |_| self.replica.end_for_follower(end, is_copy));
            if read.diverging_epoch.is_some() {
                return Ok(Some(read));
            }
        }
        let filled = self.log().fill(&mut read, log, request, upper_bound);
        // The reader is at the end of the committed records, but more have been appended.
        if matches!((&filled, purpose), (Ok(()), ReadPurpose::Fetch(_)))
            && read.records.is_empty()
            && offset < log.log_end_offset()
        {
            self.flush_for_commit();
        }
        // Afterwards: a read that meets an eviction finds the records behind the evicted ones.
        let local_start = log.local_start_offset();
        let log_start_offset = self.log().start_with(log, local_start).unwrap_or(0);
        let code = ErrorCode::OffsetOutOfRange;
        let out_of_range = ReadRefused { code, high_watermark, log_start_offset };
        if (log_start_offset..local_start).contains(&offset) {
            return match self.remote_part().fill_remote(read, request)? {
                RemoteOutcome::Read(read) => Ok(Some(read)),
                RemoteOutcome::NotCached => Ok(None),
                RemoteOutcome::ContinuesAt(offset) => {
                    self.read_from(log, ReadRequest { offset, ..request })
                }
            };
        }
        match filled {
            Ok(()) if offset < log_start_offset => Err(out_of_range),
            Ok(()) => Ok(Some(read)),
            // The records have just come back from the bucket.
            Err(LogReadError::OffsetOutOfRange { log_start_offset: before, .. })
                if (log_start_offset..before).contains(&offset) =>
            {
                self.read_from(log, request)
            }
            Err(LogReadError::OffsetOutOfRange { .. }) => Err(out_of_range),
            Err(LogReadError::Storage(error)) if error.would_block() => {
                self.log().note_cache_miss(offset);
                Ok(None)
            }
            // The reply has other records already. The client will ask for this partition again.
            Err(LogReadError::Storage(error))
                if error.is_too_many_open() && !request.min_one_batch =>
            {
                Ok(Some(read))
            }
            // Clients retry a storage error, but report CORRUPT_MESSAGE to the application. The
            // repair logs the damage.
            Err(LogReadError::Storage(
                StorageError::Corrupt { .. } | StorageError::Unreadable(_),
            )) => {
                let is_client =
                    reader != Reader::Follower && matches!(purpose, ReadPurpose::Fetch(_));
                let is_final = is_client && log.damage().is_beyond_repair(offset);
                Err(if is_final { ErrorCode::CorruptMessage } else { ErrorCode::KafkaStorageError }
                    .into())
            }
            Err(LogReadError::Storage(error)) => {
                if !log.is_closed() {
                    let partition = self.topic_partition();
                    tracing::error!(%partition, %error, "cannot read the log");
                }
                Err(storage_error_code(&error).into())
            }
        }
    }
}
