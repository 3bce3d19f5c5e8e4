//! One partition in a fetcher: its position, and what follows from each answer of the source.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_client::cluster::EpochQuery;
use ottla_client::consumer::FetchPosition;
use ottla_common::clock::wall_time_ms;
use ottla_common::cluster_tree::ProducerIdRange;
use ottla_common::mirror::comparison::{Aspect, Mismatch};
use ottla_common::mirror::{CutRecords, StopReason};
use ottla_common::tasks;
use ottla_common::types::TopicId;
use ottla_metadata::limits::{MIRROR_PARTITION_FETCH_SIZE_MAX, MIRROR_UNCOMMITTED_SIZE_MAX};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::fetch::response::PartitionData;
use ottla_protocol::wire::Records;
use ottla_storage::error::AppendError;
use ottla_storage::formats::leader_epochs::EpochEnd;
use tokio::time::Instant;
use tracing::info;

use crate::mirror::copying::batches::prepare;
use crate::mirror::copying::findings::Finding;
use crate::mirror::link::LocalBroker;
use crate::mirror::progress::Progress;
use crate::mirror::rules;
use crate::replication::partition::Partition;
use crate::replication::partition::copying::CopyError;
use crate::replication::partition::mirroring::Cut;
use crate::replication::rules::divergence::LogEnd;

/// The pause after a failure. It doubles with each further one.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Elections cause a few failures in a row. From this many on, they are a problem.
const REPORTED_FROM: u32 = 4;

/// A damaged batch is fetched this often before the partition stops.
const INVALID_ATTEMPTS: u32 = 3;

#[derive(Clone)]
pub(in crate::mirror::copying) struct Assigned {
    pub partition: Arc<Partition>,
    pub progress: Arc<Progress>,
    pub leader_epoch: i32,
    pub source_epoch: i32,
    pub source_id: TopicId,
    pub may_cut: bool,
    pub began_empty: bool,
    pub follows_start: bool,
}

impl PartialEq for Assigned {
    fn eq(&self, other: &Self) -> bool {
        let values = |copy: &Self| {
            let flags = (copy.may_cut, copy.began_empty, copy.follows_start);
            (copy.leader_epoch, copy.source_epoch, copy.source_id, flags)
        };
        Arc::ptr_eq(&self.partition, &other.partition)
            && Arc::ptr_eq(&self.progress, &other.progress)
            && values(self) == values(other)
    }
}

/// Why a partition is not fetched for a moment.
pub(super) enum CopyFailure {
    Source(ErrorCode),
    Local(String),
    /// For newer metadata of either cluster.
    Wait,
    Found(Finding),
}

impl From<ErrorCode> for CopyFailure {
    fn from(code: ErrorCode) -> Self {
        Self::Source(code)
    }
}

impl From<CopyError> for CopyFailure {
    fn from(error: CopyError) -> Self {
        match error {
            CopyError::Outdated => Self::Wait,
            error => Self::Local(error.to_string()),
        }
    }
}

pub(super) struct PartitionCopy {
    pub assigned: Assigned,
    /// The log's end, once the source is known to continue from there.
    offset: Option<i64>,
    /// The log's end when the source was asked about it.
    asked_at: i64,
    /// Whether the followers may be too far behind for more records.
    has_appended: bool,
    failures: u32,
    retry_at: Option<Instant>,
    problem: Option<String>,
}

impl PartitionCopy {
    pub(super) fn new(assigned: Assigned) -> Self {
        Self {
            assigned,
            offset: None,
            asked_at: 0,
            has_appended: true,
            failures: 0,
            retry_at: None,
            problem: None,
        }
    }

    /// Has the source confirm the log's end again before the next fetch.
    pub(super) fn invalidate_position(&mut self) {
        self.offset = None;
        self.assigned.progress.forget_agreement();
    }

    pub(super) fn problem(&self) -> Option<Mismatch> {
        let topic = &self.assigned.partition.topic_partition().topic;
        Some(Aspect::Records.pending(self.problem.clone()?).of(topic))
    }

    pub(super) fn back_off(&mut self, failure: CopyFailure) {
        self.invalidate_position();
        let pause = PAUSE_MIN.saturating_mul(1 << self.failures.min(8)).min(PAUSE_MAX);
        let pause = if matches!(failure, CopyFailure::Found(_)) { PAUSE_MAX } else { pause };
        self.retry_at = Some(Instant::now() + pause);
        self.failures = self.failures.saturating_add(1);
        let cause = match failure {
            CopyFailure::Source(ErrorCode::TopicAuthorizationFailed) => {
                "the mirror's user needs Read on the topic at the source".to_owned()
            }
            CopyFailure::Source(code) => format!("the source answers {code}"),
            CopyFailure::Local(cause) => cause,
            CopyFailure::Wait | CopyFailure::Found(_) => return,
        };
        let name = self.assigned.partition.topic_partition();
        self.problem =
            (self.failures >= REPORTED_FROM).then(|| format!("cannot copy {name}: {cause}"));
    }

    fn end(&self) -> LogEnd {
        let log = self.assigned.partition.log().figures();
        LogEnd { offset: log.offsets.end, epoch: log.latest_leader_epoch.unwrap_or(-1) }
    }

    /// Asks where the log's last epoch ends at the source, unless the position is known. A log
    /// without epochs has nothing that the source could contradict.
    pub(super) fn epoch_query(&mut self, now: Instant) -> Option<EpochQuery> {
        if self.offset.is_some() || self.retry_at.is_some_and(|at| at > now) {
            return None;
        }
        let end = self.end();
        self.asked_at = end.offset;
        self.offset = (end.epoch < 0).then_some(end.offset);
        let current_leader_epoch = self.assigned.source_epoch;
        (end.epoch >= 0).then_some(EpochQuery { current_leader_epoch, epoch: end.epoch })
    }

    /// Takes the source's answer to [`PartitionCopy::epoch_query`].
    pub(super) fn check(&mut self, epoch: i32, answer: EpochEnd) -> Result<(), CopyFailure> {
        let Assigned { partition, source_epoch, source_id, .. } = &self.assigned;
        let end = LogEnd { offset: self.asked_at, epoch };
        // The source's leader has confirmed an epoch that is older than the copy's records. With
        // the same topic ID it is a deposed leader. Without IDs nothing else shows a new topic.
        if (0..epoch).contains(source_epoch) {
            if source_id.is_zero() {
                return Err(CopyFailure::Found(Finding::Stop(StopReason::Recreated)));
            }
            return Err(CopyFailure::Local(format!(
                "the source's leader epoch {source_epoch} is below that of copied records"
            )));
        }
        match rules::diverges_at(end, answer, |epoch| partition.log().end_of_epoch(epoch)) {
            Some(offset) => Err(self.contradicted(end.offset, Cut::From(offset))),
            None => {
                self.offset = Some(end.offset);
                Ok(())
            }
        }
    }

    /// Stops the partition, or cuts its log if an operator has allowed that.
    fn contradicted(&self, end_offset: i64, cut: Cut) -> CopyFailure {
        let Assigned { partition, leader_epoch, may_cut, .. } = &self.assigned;
        let (reason, first_offset) = match cut {
            Cut::From(offset) => (StopReason::Truncated { offset }, offset),
            Cut::StartOver(source_start_offset) => {
                (StopReason::Gap { source_start_offset }, partition.log().log_start_offset())
            }
        };
        if !may_cut {
            return CopyFailure::Found(Finding::Stop(reason));
        }
        match partition.copying(*leader_epoch, end_offset).map(|copying| copying.plan_cut(cut)) {
            Ok(()) => CopyFailure::Found(Finding::Cut(CutRecords { first_offset, end_offset })),
            Err(error) => error.into(),
        }
    }

    /// Where to fetch from; `None` if the partition has to wait.
    pub(super) fn position(&self, now: Instant) -> Option<FetchPosition> {
        let Assigned { partition, source_epoch, source_id, .. } = &self.assigned;
        let offset = self.offset.filter(|_| self.retry_at.is_none_or(|at| at <= now))?;
        let is_far_ahead = self.has_appended
            && partition.log().bytes_between(partition.high_watermark(), offset)
                > MIRROR_UNCOMMITTED_SIZE_MAX;
        let position = FetchPosition {
            topic_id: *source_id,
            leader_epoch: *source_epoch,
            offset,
            max_bytes: MIRROR_PARTITION_FETCH_SIZE_MAX,
        };
        (!is_far_ahead).then_some(position)
    }

    /// Appends the records of a response. Returns the number of bytes and of records.
    pub(super) fn append(
        &mut self,
        data: PartitionData,
        own: Option<ProducerIdRange>,
        local: &LocalBroker,
    ) -> Result<(u64, u64), CopyFailure> {
        let Assigned { partition, progress, leader_epoch, .. } = &self.assigned;
        let Some(offset) = self.offset else { return Ok((0, 0)) };
        if data.error_code != 0 {
            return Err(ErrorCode::from_code(data.error_code).into());
        }
        progress.saw(Some(data.log_start_offset).filter(|start| *start >= 0), data.high_watermark);
        partition.replica().note_source_end(data.high_watermark);
        let records = match data.records {
            Some(Records::Bytes(bytes)) => bytes,
            _ => Bytes::new(),
        };
        if let Some(first) = partition.log().start_of_leaders_gap(&records) {
            return Err(self.contradicted(offset, Cut::From(first)));
        }
        let invalid = |cause: String| {
            if self.failures + 1 < INVALID_ATTEMPTS {
                return CopyFailure::Local(cause);
            }
            CopyFailure::Found(Finding::Stop(StopReason::InvalidBatch { offset }))
        };
        let new = prepare(records, LogEnd { offset, ..self.end() }, *leader_epoch);
        let new = new.map_err(|error| invalid(error.to_string()))?;
        if partition.log().log_start_offset() >= offset {
            progress.start_over(wall_time_ms());
        } else if new.have_gaps(offset) && self.is_outdated(local) {
            return Err(CopyFailure::Found(Finding::Stop(StopReason::Outdated)));
        }
        let size = new.records.len() as u64;
        if size > 0 {
            let end = match partition.append_copied(*leader_epoch, offset, new.records) {
                Err(CopyError::Append(error)) if !matches!(error, AppendError::Storage(_)) => {
                    return Err(invalid(error.to_string()));
                }
                appended => appended?,
            };
            progress.copied(&new.headers, own);
            (self.offset, self.has_appended) = (Some(end), true);
        }
        if let Some(epoch) = new.later_epoch {
            if epoch > rules::SOURCE_EPOCH_MAX {
                return Err(CopyFailure::Local(format!(
                    "a batch of the source has the leader epoch {epoch}, and the limit is {}",
                    rules::SOURCE_EPOCH_MAX
                )));
            }
            progress.need_epoch(epoch);
            return Err(CopyFailure::Wait);
        }
        let counts = new.headers.iter().filter(|header| !header.is_control());
        Ok((size, counts.map(|header| u64::try_from(header.records_count).unwrap_or(0)).sum()))
    }

    /// Whether the source may have removed tombstones and markers that it got after the copy took
    /// their records. It keeps those for `delete.retention.ms`.
    fn is_outdated(&self, local: &LocalBroker) -> bool {
        let Assigned { partition, progress, .. } = &self.assigned;
        let (image, topic) = (local.image.load(), &partition.topic_partition().topic);
        let config = local.dynamic.topic(&image, topic);
        let Some(mirror) = image.mirrors.topic(topic).filter(|_| config.cleanup_compact) else {
            return false;
        };
        let covered_at_ms = progress.covered_at_ms(|| {
            let newest_ms = tasks::block_in_place(|| partition.log().largest_timestamp());
            newest_ms.unwrap_or(0).min(wall_time_ms()).max(mirror.since_ms)
        });
        // An operator accepts the risk for all that the source has at that moment.
        mirror.risked_at_ms.is_none_or(|at_ms| at_ms <= covered_at_ms)
            && wall_time_ms().saturating_sub(covered_at_ms) > config.delete_retention_ms
    }

    /// Called after each response while the partition is in the session. Returns the log start
    /// that it should have now.
    pub(super) fn answered(&mut self, now: Instant) -> Option<(Arc<Partition>, i64)> {
        let Assigned { partition, progress, leader_epoch, follows_start, .. } = &self.assigned;
        let offset = self.offset?;
        progress.confirm(*leader_epoch, now);
        progress.reached(offset, wall_time_ms());
        (self.failures, self.retry_at, self.problem) = (0, None, None);
        if self.has_appended {
            self.has_appended = partition.high_watermark() < offset;
        }
        let start = progress.source()?.start.filter(|_| *follows_start)?;
        let is_due =
            start > partition.log().log_start_offset() && start <= partition.high_watermark();
        is_due.then(|| (Arc::clone(partition), start))
    }

    /// Takes the source's offsets after it has found the copy's end outside of them.
    pub(super) fn out_of_range(&mut self, start: i64, end: i64) -> Result<(), CopyFailure> {
        let Assigned { partition, progress, leader_epoch, .. } = &self.assigned;
        let Some(offset) = self.offset else { return Ok(()) };
        progress.saw(Some(start), end);
        if offset > end {
            return Err(self.contradicted(offset, Cut::From(end)));
        }
        if offset >= start {
            return Err(CopyFailure::Source(ErrorCode::OffsetOutOfRange));
        }
        if offset > 0 || self.assigned.began_empty || progress.has_followed() {
            return Err(self.contradicted(offset, Cut::StartOver(start)));
        }
        // A new copy begins where the source does.
        tasks::block_in_place(|| partition.skip_to(*leader_epoch, offset, start))?;
        info!(partition = %partition.topic_partition(), start, "copying from the source's start");
        self.offset = Some(start);
        Ok(())
    }
}
