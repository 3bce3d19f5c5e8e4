//! The status of links: the tree's facts, merged with the reports of all brokers.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_common::cluster_tree::{MirrorLink, MirroredTopic};
use ottla_common::mirror::comparison::{Aspect, Mismatch};
use ottla_common::mirror::requests::MirrorReply;
use ottla_common::mirror::status::{
    DirectProducer, LinkStatus, MirrorPartitionStatus, MirrorTopicStatus, StoppedPartition,
};
use ottla_metadata::image::{MetadataImage, TopicImage};

use super::comparison::{self, SOURCE_AGE_MAX_MS};
use super::peers::Ask;
use super::reports::{LinkReport, TopicReport};
use super::{check_brokers, link_in};
use crate::admin::AdminError;
use crate::mirror::Mirrors;
use crate::mirror::link::bounded;

impl Mirrors {
    pub(super) fn list(&self) -> MirrorReply {
        let image = self.local.image.load();
        let links = image.mirrors.links.iter();
        MirrorReply {
            links: links.map(|(name, link)| listed(&image, name, &link.value)).collect(),
            producer_id_range: image.mirrors.producer_id_range.map(|range| range.first),
            ..MirrorReply::default()
        }
    }

    pub(super) async fn describe(
        self: &Arc<Self>,
        name: Option<String>,
        with_partitions: bool,
        is_fresh: bool,
    ) -> Result<MirrorReply, AdminError> {
        if let Some(name) = &name {
            link_in(&self.local.image.load(), name)?;
        }
        if self.local.image.load().mirrors.links.is_empty() {
            return Ok(self.list());
        }
        let replies = self.ask_all(Ask::Report { link: name.clone(), is_fresh }).await;
        let (mut reply, image) = (self.list(), self.local.image.load());
        reply.links.retain(|link| name.as_ref().is_none_or(|name| *name == link.name));
        for link in &mut reply.links {
            let reports = replies.values().flatten().flat_map(|reply| &reply.links);
            let reports: Vec<&LinkReport> =
                reports.filter(|report| report.name == link.name).collect();
            merge(link, &reports);
            let mut all = self.left_out(link, &reports);
            for why in replies.values().filter_map(|reply| reply.as_ref().err()) {
                link.problems.push(format!("no report from {why}"));
                all.push(Aspect::Link.pending(format!("no report from {why}")));
            }
            if let Some(value) = image.mirrors.link(&link.name) {
                all.extend(comparison::stored(&image, &link.name, value));
            }
            all.extend(reports.iter().flat_map(|it| it.mismatches.iter().flatten().cloned()));
            all.sort();
            all.dedup();
            link.mismatches = Some(all);
            if !with_partitions {
                link.topics.iter_mut().for_each(|topic| topic.partitions.clear());
            }
        }
        Ok(reply)
    }

    /// What no broker has compared.
    fn left_out(&self, link: &LinkStatus, reports: &[&LinkReport]) -> Vec<Mismatch> {
        let mut all = Vec::new();
        let older = reports.iter().filter(|report| report.mismatches.is_none());
        if older.clone().next().is_some() {
            let text = "a broker runs a version that does not compare the clusters";
            all.push(Aspect::Link.unknown(text));
            all.extend(
                older.flat_map(|it| &it.problems).map(|it| Aspect::Link.unknown(it.as_str())),
            );
        } else {
            if !reports.iter().any(|report| report.is_controller) {
                all.push(
                    Aspect::Link.pending("no controller compares topics, configs and permissions"),
                );
            }
            let count = self.local.groups.partition_count().unwrap_or(1);
            let is_covered = |shard| reports.iter().any(|report| report.shards.contains(&shard));
            let is_copying = reports.iter().any(|report| report.is_copying);
            if is_copying && !link.settings.groups.include.is_empty() && !(0..count).all(is_covered)
            {
                all.push(Aspect::Groups.pending("some groups have no coordinator in this cluster"));
            }
        }
        for MirrorTopicStatus { name, partitions, .. } in &link.topics {
            if let Some(lost) = partitions.iter().find(|it| it.leader.is_none()) {
                let text = format!("{name}-{} has no leader in this cluster", lost.partition);
                all.push(Aspect::Records.pending(text).of(name));
            }
        }
        bounded(all)
    }
}

fn listed(image: &MetadataImage, name: &str, link: &MirrorLink) -> LinkStatus {
    let topics = image.mirrors.topics_of(name);
    let topics = topics.filter_map(|(name, mirror)| Some(listed_topic(image.topic(name)?, mirror)));
    let mut settings = link.settings.clone();
    settings.properties = settings.properties.redacted();
    LinkStatus {
        name: name.to_owned(),
        settings,
        source_cluster_id: link.source_cluster_id.clone(),
        is_paused: link.is_paused,
        topics: topics.collect(),
        problems: Vec::from_iter(check_brokers(image).err().map(|error| error.message)),
        ..LinkStatus::default()
    }
}

fn listed_topic(topic: &TopicImage, mirror: &MirroredTopic) -> MirrorTopicStatus {
    let whole = mirror.stop.map(|reason| StoppedPartition { partition: None, reason });
    let single = mirror.stopped.iter();
    let single = single
        .map(|(number, reason)| StoppedPartition { partition: Some(*number), reason: *reason });
    MirrorTopicStatus {
        name: topic.name.to_string(),
        id: topic.id,
        state: mirror.state,
        own_epoch: mirror.own_epoch,
        is_copied_back: mirror.is_copied_back,
        partition_count: topic.partitions.len(),
        unknown_partitions: topic.partitions.len(),
        stopped: whole.into_iter().chain(single).collect(),
        ..MirrorTopicStatus::default()
    }
}

fn merge(link: &mut LinkStatus, reports: &[&LinkReport]) {
    for report in reports {
        link.source_silence_ms = link.source_silence_ms.max(report.source_silence_ms);
        link.offsets_age_ms = link.offsets_age_ms.max(report.offsets_age_ms);
        link.groups.extend(report.groups.iter().cloned());
        link.problems.extend(report.problems.iter().cloned());
    }
    link.groups.sort_by(|one, other| one.name.cmp(&other.name));
    link.groups.dedup_by(|one, other| one.name == other.name);
    link.problems.sort();
    link.problems.dedup();
    for topic in &mut link.topics {
        let parts: Vec<_> =
            reports.iter().filter_map(|report| report.topics.get(&topic.name)).collect();
        merge_topic(topic, &parts);
    }
}

fn merge_topic(topic: &mut MirrorTopicStatus, reports: &[&TopicReport]) {
    let reported = reports.iter().flat_map(|report| &report.partitions);
    let mut known: BTreeMap<i32, _> =
        reported.map(|report| (report.status.partition, report.status.clone())).collect();
    for partition in (0_i32..).take(topic.partition_count) {
        let status = known.remove(&partition);
        let status = status.unwrap_or(MirrorPartitionStatus { partition, ..Default::default() });
        if let (Some(lag), Some(end)) = (status.lag(), status.source_end_offset) {
            let start = status.source_start_offset.unwrap_or(status.start_offset);
            let is_current =
                topic.state.is_open() || status.source_age_ms < Some(SOURCE_AGE_MAX_MS);
            topic.unknown_partitions -= usize::from(is_current);
            topic.lag = topic.lag.saturating_add(lag);
            let records = u64::try_from(end.saturating_sub(start)).unwrap_or(0);
            topic.source_records = topic.source_records.saturating_add(records);
        }
        topic.deleted_offsets = topic.deleted_offsets.saturating_add(status.deleted_offsets);
        topic.partitions.push(status);
    }
    [topic.bytes_per_second, topic.records_per_second, topic.source_records_per_second] = [0, 1, 2]
        .map(|at| reports.iter().map(|report| report.rates[at]).sum::<f64>().round() as u64);
    let mut producers: BTreeMap<i64, DirectProducer> = BTreeMap::new();
    for seen in reports.iter().flat_map(|report| &report.direct_producers) {
        let all = producers
            .entry(seen.producer_id)
            .or_insert(DirectProducer { records: 0, ..seen.clone() });
        all.records += seen.records;
        all.idle_ms = all.idle_ms.min(seen.idle_ms);
        all.last_timestamp_ms = all.last_timestamp_ms.max(seen.last_timestamp_ms);
    }
    topic.direct_producers = producers.into_values().collect();
}
