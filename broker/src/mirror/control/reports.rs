//! One broker's view of its links: the partitions and groups that it leads. The status, a
//! promotion and the metrics are made of these.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_common::mirror::status::{DirectProducer, MirrorPartitionStatus, MirroredGroup};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::mirror::Mirrors;
use crate::mirror::link::{Led, Link, LocalBroker};
use crate::mirror::progress::Progress;

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct LinkReport {
    pub name: String,
    /// Whether the link is not paused, and has topics that are not open.
    pub is_copying: bool,
    pub source_silence_ms: u64,
    pub offsets_age_ms: Option<u64>,
    pub stopped_partitions: usize,
    pub copied_bytes: u64,
    pub copied_records: u64,
    pub forwarded_records: u64,
    pub topics: BTreeMap<String, TopicReport>,
    pub groups: Vec<MirroredGroup>,
    pub problems: Vec<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct TopicReport {
    pub partitions: Vec<PartitionReport>,
    /// As in `Progress::rates`.
    pub rates: [f64; 3],
    /// One entry for each partition that a producer writes to.
    pub direct_producers: Vec<DirectProducer>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct PartitionReport {
    pub status: MirrorPartitionStatus,
    pub log_end_offset: i64,
    pub has_open_transaction: bool,
    /// Whether the source is known to continue the log.
    pub agrees: bool,
}

/// A leader's answer when a topic is sealed.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SealedPartition {
    pub topic: String,
    pub status: MirrorPartitionStatus,
    /// The leader epoch of the last copied record.
    pub last_epoch: i32,
    /// Whether the log is committed, with the markers.
    pub is_committed: bool,
    /// The transactional producers before the markers; none in a topic that was drained.
    pub producers: Vec<Transactor>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Transactor {
    pub id: i64,
    pub epoch: i16,
    pub last_timestamp: i64,
    /// The first offset of its open transaction.
    pub open_at: Option<i64>,
}

impl Transactor {
    /// Whether this partition has the end of a transaction that is `open` in another. Before
    /// `transaction.version` 2 all transactions of a producer have one epoch, and only the
    /// timestamps tell.
    pub(super) fn has_ended(&self, open: &Self) -> bool {
        let is_later = self.open_at.is_none() && self.last_timestamp >= open.last_timestamp;
        self.id == open.id && (self.epoch > open.epoch || self.epoch == open.epoch && is_later)
    }
}

fn age_ms(at: Instant) -> u64 {
    u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX)
}

impl Mirrors {
    /// For one link, or for all.
    pub(crate) fn reports(self: &Arc<Self>, name: Option<&str>) -> Vec<LinkReport> {
        let links = self.links().into_iter();
        links
            .filter(|link| name.is_none_or(|name| *link.name == *name))
            .map(|link| report(&link))
            .collect()
    }
}

fn report(link: &Link) -> LinkReport {
    let (image, round) = (link.local.image.load(), link.groups.last());
    let source = link.source().ok();
    let answered_at =
        source.as_ref().map(|source| source.cluster.refreshed_at().unwrap_or(source.made_at));
    let mut report = LinkReport {
        name: link.name.to_string(),
        is_copying: link.value().is_some_and(|value| !value.is_paused)
            && image.mirrors.topics_of(&link.name).any(|(_, mirror)| !mirror.state.is_open()),
        source_silence_ms: age_ms(answered_at.unwrap_or(link.started_at)),
        offsets_age_ms: round.complete_at.map(age_ms),
        copied_bytes: link.copied_bytes.get(),
        copied_records: link.copied_records.get(),
        forwarded_records: link.forwarded_records.get(),
        groups: round.groups(),
        problems: link.problems(),
        ..LinkReport::default()
    };
    for led in link.local.led(&image, &link.name) {
        let (name, progress) = (led.partition.topic_partition(), link.progress(&led.partition));
        report.stopped_partitions += usize::from(led.mirror.stop_of(name.partition).is_some());
        // Any broker answers for the metadata. A lag of 0 means nothing while a leader is silent.
        let at_source = source.as_ref().and_then(|source| source.topic(&name.topic));
        if led.mirror.state.is_copying()
            && led.mirror.stop_of(name.partition).is_none()
            && at_source.is_some_and(|topic| !topic.replaces(led.mirror.source_topic_id))
        {
            let silence_ms = u64::try_from(progress.silence().as_millis()).unwrap_or(u64::MAX);
            report.source_silence_ms = report.source_silence_ms.max(silence_ms);
        }
        let topic = report.topics.entry(name.topic.to_string()).or_default();
        topic.rates.iter_mut().zip(progress.rates()).for_each(|(sum, rate)| *sum += rate);
        topic.direct_producers.extend(progress.direct_producers());
        let status = partition_status(&link.local, &led, Some(&progress));
        topic.partitions.push(PartitionReport {
            // Read after the high watermark, so neither is missed while it moves.
            has_open_transaction: led.partition.last_stable_offset() < status.end_offset,
            log_end_offset: led.partition.log_end_offset(),
            agrees: progress.agrees(led.leader_epoch),
            status,
        });
    }
    report
}

pub(super) fn partition_status(
    local: &LocalBroker,
    led: &Led,
    progress: Option<&Progress>,
) -> MirrorPartitionStatus {
    let (Led { partition, mirror, .. }, source) = (led, progress.and_then(Progress::source));
    let number = partition.topic_partition().partition;
    let opened_at = usize::try_from(number).ok().and_then(|at| mirror.end_offsets.get(at).copied());
    MirrorPartitionStatus {
        partition: number,
        leader: Some(local.broker_id),
        start_offset: partition.log_start_offset(),
        end_offset: opened_at.unwrap_or_else(|| partition.high_watermark()),
        source_start_offset: source.and_then(|source| source.start),
        source_end_offset: source.map(|source| source.end),
        source_age_ms: source.map(|source| age_ms(source.seen_at)),
        cut: mirror.cuts.get(&number).copied(),
    }
}
