//! A partition in one leader epoch, as the archiver sees it.

use std::sync::Arc;

use ottla_bucket::archiver::LedLog;
use ottla_bucket::error::BucketError;
use ottla_bucket::format::manifest::Manifest;
use ottla_bucket::format::piece::{Chunk, EpochStart};
use ottla_bucket::rules::{self, LocalLog};
use ottla_bucket::store::Call;
use ottla_common::cluster_tree::RemoteLog;
use ottla_common::tasks;
use ottla_protocol::error_code::ErrorCode;
use ottla_retention::choice::RetentionLimits;
use ottla_retention::limits::RISK_PERCENT;

use super::pointers::Pointers;
use crate::replication::partition::{Isolation, Partition, ReadRequest, Reader};
use crate::replication::unified_log::retention::RemoteRisk;

pub(super) struct Led<'a> {
    pub partition: &'a Arc<Partition>,
    pub leader_epoch: i32,
    pub pointers: &'a Pointers,
    /// Of both tiers together.
    pub retention: RetentionLimits,
    /// Whether its committed records may be read after the leadership has ended.
    pub may_resign: bool,
}

impl Led<'_> {
    /// How far retention is from the manifest's records.
    pub(super) fn risk(&self, manifest: &Manifest, now_ms: i64) -> RemoteRisk {
        let local_bytes = self.bytes_from(manifest.end_offset);
        let start = |limits| rules::retained_from(manifest, local_bytes, limits, now_ms);
        let soon = self.retention.percent(RISK_PERCENT);
        RemoteRisk {
            before: start(soon.without_groups()),
            named_before: start(soon.size_only()),
            concerns_groups_before: start(self.retention.concerning_groups()),
        }
    }

    /// Only an unclean election cuts committed records from a follower's log.
    fn is_valid(&self) -> bool {
        self.partition.leadership() == Some(self.leader_epoch)
            || (self.may_resign && self.partition.local_log().unclean_epoch <= self.leader_epoch)
    }
}

impl LedLog for Led<'_> {
    fn state(&self) -> Option<LocalLog> {
        let state = self.partition.local_log();
        self.is_valid().then_some(state)
    }

    fn epochs(&self) -> Vec<EpochStart> {
        self.partition.log().tier().leader_epochs()
    }

    fn pointer(&self) -> Option<Arc<RemoteLog>> {
        let key = self.partition.log().key();
        self.pointers.image.load().remote.log(key.topic_id, key.partition).cloned()
    }

    fn bytes_from(&self, offset: i64) -> u64 {
        let offsets = self.partition.log().figures().offsets;
        let offset = offset.max(offsets.start);
        match self.retention.max_bytes {
            // Retention must not count a whole segment of which the bucket has a part.
            Some(_) => {
                tasks::block_in_place(|| self.partition.log().tier().local_bytes_from(offset))
            }
            None => self.partition.log().bytes_between(offset, offsets.end),
        }
    }

    fn retained_from(&self) -> i64 {
        tasks::block_in_place(|| self.partition.log().tier().start_within(self.retention))
    }

    fn read(&self, offset: i64, end_offset: i64, max_bytes: usize) -> Call<'_, Chunk> {
        Box::pin(async move {
            let request =
                ReadRequest::new(Reader::Consumer(Isolation::ReadCommitted), offset, max_bytes);
            let read = self.partition.read(ReadRequest { end_offset, ..request }).await;
            if !self.is_valid() {
                return Err(BucketError::Outdated);
            }
            let read = read.map_err(|refused| match refused.code {
                ErrorCode::OffsetOutOfRange => BucketError::Outdated,
                code => BucketError::Unavailable(format!("cannot read the log: {code:?}")),
            })?;
            let (batches, next_offset) = (read.bytes(), read.next_offset);
            Ok(Chunk { batches, next_offset, aborted: read.aborted.unwrap_or_default() })
        })
    }

    fn commit(&self, known: Option<Arc<RemoteLog>>, next: RemoteLog) -> Call<'_, ()> {
        Box::pin(async move {
            let next = |now: Option<&Arc<RemoteLog>>| (now == known.as_ref()).then(|| next.clone());
            self.pointers.write(self.partition, self.leader_epoch, &next).await
        })
    }

    fn confirm(&self) -> Call<'_, ()> {
        Box::pin(self.pointers.confirm(self.partition, self.leader_epoch))
    }
}
