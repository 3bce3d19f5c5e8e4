//! One broker's view of its links: the partitions and groups that it leads. The status, a
//! promotion and the metrics are made of these.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_common::mirror::comparison::Mismatch;
use ottla_common::mirror::status::{DirectProducer, MirrorPartitionStatus, MirroredGroup};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::comparison;
use crate::mirror::Mirrors;
use crate::mirror::link::{Led, Link, LocalBroker};
use crate::mirror::progress::Progress;

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct LinkReport {
    pub name: String,
    /// Whether the link is not paused, and has topics that are not open.
    pub is_copying: bool,
    /// Whether this broker, as the controller, polls the source for a link without topics, such as
    /// one whose only topic is about to be copied again.
    pub awaits_topics: bool,
    pub source_silence_ms: u64,
    pub offsets_age_ms: Option<u64>,
    pub stopped_partitions: usize,
    pub copied_bytes: u64,
    pub copied_records: u64,
    pub forwarded_records: u64,
    pub topics: BTreeMap<String, TopicReport>,
    pub groups: Vec<MirroredGroup>,
    pub problems: Vec<String>,
    /// With the problems. `None` from a broker of a version that does not compare.
    pub mismatches: Option<Vec<Mismatch>>,
    /// Whether it compares topics, configs and rights.
    pub is_controller: bool,
    /// The partitions of `__consumer_offsets` whose groups it compares.
    pub shards: Vec<i32>,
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
    /// False if the source has no partition that this one has to equal.
    pub is_compared: bool,
    /// Whether the source has yet to say if the deleted offsets have expired.
    pub may_have_expired: bool,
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
    let (source, mut problems) = (link.source().ok(), link.problems());
    let answered_at =
        source.as_ref().map(|source| source.cluster.refreshed_at().unwrap_or(source.made_at));
    let mut report = LinkReport {
        name: link.name.to_string(),
        is_copying: link.value().is_some_and(|value| !value.is_paused)
            && image.mirrors.topics_of(&link.name).any(|(_, mirror)| !mirror.state.is_open()),
        awaits_topics: link.local.is_controller()
            && link.value().is_some_and(|value| !value.is_paused)
            && image.mirrors.topics_of(&link.name).next().is_none(),
        source_silence_ms: age_ms(answered_at.unwrap_or(link.started_at)),
        offsets_age_ms: round.complete_at.map(age_ms),
        copied_bytes: link.copied_bytes.get(),
        copied_records: link.copied_records.get(),
        forwarded_records: link.forwarded_records.get(),
        groups: round.groups(),
        problems: problems.iter().map(|problem| problem.reason.clone()).collect(),
        is_controller: link.local.is_controller(),
        shards: round.shards.clone(),
        ..LinkReport::default()
    };
    for led in link.local.led(&image, &link.name) {
        let (name, progress) = (led.partition.topic_partition(), link.progress(&led.partition));
        report.stopped_partitions += usize::from(led.mirror.stop_of(name.partition).is_some());
        // Any broker answers for the metadata. A lag of 0 means nothing while a leader is silent.
        let at_source = source.as_ref().and_then(|source| source.topic(&name.topic));
        let at_source = at_source.filter(|topic| !topic.replaces(led.mirror.source_topic_id));
        let is_fetched =
            led.mirror.state.is_copying() && led.mirror.stop_of(name.partition).is_none();
        if is_fetched && at_source.is_some() {
            let silence_ms = u64::try_from(progress.silence().as_millis()).unwrap_or(u64::MAX);
            report.source_silence_ms = report.source_silence_ms.max(silence_ms);
        }
        let topic = report.topics.entry(name.topic.to_string()).or_default();
        topic.rates.iter_mut().zip(progress.rates()).for_each(|(sum, rate)| *sum += rate);
        topic.direct_producers.extend(progress.direct_producers());
        let status = partition_status(&link.local, &led, Some(&progress));
        topic.partitions.push(PartitionReport {
            // Read after the high watermark, so neither is missed while it moves.
            has_open_transaction: led.partition.log().last_stable_offset() < status.end_offset,
            log_end_offset: led.partition.log().log_end_offset(),
            agrees: progress.agrees(led.leader_epoch),
            is_compared: is_fetched
                || !led.mirror.is_copied_back
                    && at_source.is_some_and(|topic| topic.partition(name.partition).is_ok()),
            may_have_expired: status.deleted_offsets > 0
                && progress.expiry().is_none_or(|expiry| expiry.start != status.start_offset),
            status,
        });
    }
    problems.extend(comparison::mismatches(link, &image, &report));
    report.mismatches = Some(problems);
    report
}

pub(super) fn partition_status(
    local: &LocalBroker,
    led: &Led,
    progress: Option<&Progress>,
) -> MirrorPartitionStatus {
    let Led { partition, mirror, .. } = led;
    let source = progress.and_then(Progress::source).filter(|_| !mirror.is_copied_back);
    let (number, start_offset) =
        (partition.topic_partition().partition, partition.log().log_start_offset());
    // An empty copy has not caught up before it would notice a gap.
    let is_unguarded = mirror.state.is_copying()
        && partition.log().log_end_offset() == 0
        && !mirror.began_empty.contains(&number);
    let source = source.filter(|source| !is_unguarded || source.end > 0);
    let opened_at = usize::try_from(number).ok().and_then(|at| mirror.end_offsets.get(at).copied());
    let copy = progress.filter(|_| !mirror.state.is_open());
    MirrorPartitionStatus {
        partition: number,
        leader: Some(local.broker_id),
        start_offset,
        // Nothing was copied into a partition that was added to an open topic.
        end_offset: match mirror.state.is_open() {
            true => opened_at.unwrap_or(0),
            false => partition.high_watermark(),
        },
        deleted_offsets: copy.map_or(0, |progress| progress.deleted_offsets(start_offset)),
        source_start_offset: source.and_then(|source| source.start),
        source_end_offset: source.map(|source| source.end),
        source_age_ms: source.map(|source| age_ms(source.seen_at)),
        cut: mirror.cuts.get(&number).copied(),
    }
}
