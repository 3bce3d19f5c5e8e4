//! One broker's part of the comparison of a link with its source. The duties report what they find
//! while they copy. This adds the records, and what a duty has not compared lately.

use std::time::Duration;

use ottla_common::cluster_tree::{MirrorLink, MirroredTopic};
use ottla_common::mirror::comparison::{Aspect, Mismatch};
use ottla_common::mirror::status::MirrorPartitionStatus;
use ottla_common::quantities::count_of;
use ottla_metadata::image::MetadataImage;
use tokio::time::Instant;

use super::reports::{LinkReport, TopicReport};
use crate::mirror::copying::bounds;
use crate::mirror::following;
use crate::mirror::link::{Link, bounded};

/// An older end of a source's partition says nothing about the lag now.
pub(super) const SOURCE_AGE_MAX_MS: u64 = 20_000;

/// The same for topics, configs, rights and groups, of which a source may have many.
const COMPARED_AGE_MAX: Duration = Duration::from_secs(60);

/// Returns when this broker has looked at the source once more.
pub(super) async fn refresh(link: &Link) {
    if link.local.is_controller() {
        following::next_pass(link).await;
    }
    tokio::join!(link.groups.next(), bounds::look(link, Duration::ZERO));
}

/// `report` has all else by now.
pub(super) fn mismatches(link: &Link, image: &MetadataImage, report: &LinkReport) -> Vec<Mismatch> {
    let Some(value) = image.mirrors.link(&link.name) else { return Vec::new() };
    let is_recent = |at: Option<Instant>| at.is_some_and(|at| at.elapsed() < COMPARED_AGE_MAX);
    let (pass, mut all) = (*link.pass.borrow(), Vec::new());
    if report.is_controller {
        all.extend(stored(image, &link.name, value));
        if !(pass.is_complete && is_recent(pass.started_at)) {
            all.push(
                Aspect::Link
                    .pending("topics, configs and permissions have not been compared lately"),
            );
        }
    }
    let round = link.groups.last();
    if report.is_copying
        && !value.settings.groups.include.is_empty()
        && !round.shards.is_empty()
        && round.failure.is_none()
        && !is_recent(round.complete_at)
    {
        all.push(Aspect::Groups.pending("the offsets of groups have not been compared lately"));
    }
    let mut records = Vec::new();
    for (name, topic) in &report.topics {
        if let Some(mirror) = image.mirrors.topic(name) {
            records.extend(of_records(name, mirror, topic).into_iter().map(|it| it.of(name)));
        }
    }
    all.extend(bounded(records));
    all
}

/// What the tree says.
pub(super) fn stored(image: &MetadataImage, name: &str, link: &MirrorLink) -> Vec<Mismatch> {
    let mut all = Vec::new();
    for (topic, mirror) in image.mirrors.topics_of(name).filter(|(_, it)| it.state.is_copying()) {
        let whole = mirror.stop.map(|reason| (topic.to_string(), reason));
        let single = mirror.stopped.iter().map(|(number, it)| (format!("{topic}-{number}"), *it));
        for (what, reason) in whole.into_iter().chain(single) {
            let text = format!("copying of {what} has stopped: {reason}");
            all.push(Aspect::Records.different(text).of(topic));
        }
        if mirror.risked_at_ms.is_some() {
            let text = format!(
                "{topic} was resumed although it was outdated, so it may have keys that the source \
                 has deleted: \"ottla mirror verify\" finds them"
            );
            all.push(Aspect::Records.unknown(text).of(topic));
        }
    }
    let has_topics =
        |is_open: bool| image.mirrors.topics_of(name).any(|(_, it)| it.state.is_open() == is_open);
    if link.is_paused && (has_topics(false) || !has_topics(true)) {
        all.insert(0, Aspect::Link.unknown("the mirror is paused, and compares only the ends"));
    }
    bounded(all)
}

/// Of the partitions of a topic that this broker leads.
fn of_records(name: &str, mirror: &MirroredTopic, report: &TopicReport) -> Vec<Mismatch> {
    let mut all = Vec::new();
    // The sum, and the partitions that have a part of it.
    let sum = |count: fn(&MirrorPartitionStatus) -> u64| {
        let found = report.partitions.iter().map(|it| &it.status).filter(|it| count(it) > 0);
        let total = found.clone().map(count).fold(0, u64::saturating_add);
        let first = found.clone().next()?.partition;
        Some(match found.count() - 1 {
            0 => (total, format!("{name}-{first}")),
            more => (total, format!("{name}-{first} and {}", count_of(more, "other partition"))),
        })
    };
    if let Some((lag, place)) = sum(|it| it.lag().unwrap_or(0)) {
        let offsets = count_of(lag, "offset");
        if mirror.state.is_open() {
            let text = format!("the source has {offsets} in {place} that the open topic lacks");
            all.push(Aspect::Records.different(text));
        } else if lag as f64 > report.rates[2].round() {
            let text = format!("the copy of {place} is {offsets} behind");
            all.push(Aspect::Records.different(text).passing());
        }
    }
    if let Some((deleted, place)) = sum(|it| it.deleted_offsets) {
        let offsets = count_of(deleted, "offset");
        let mut mismatch = Aspect::Records.different(format!(
            "the copy of {place} has deleted {offsets} that the source still has, by its retention \
             or on request"
        ));
        mismatch.is_passing = report.partitions.iter().any(|it| it.may_have_expired);
        all.push(mismatch);
    }
    let unseen = report.partitions.iter().filter(|it| it.is_compared).map(|it| &it.status);
    let mut unseen = unseen.filter(|it| it.source_age_ms.is_none_or(|ms| ms >= SOURCE_AGE_MAX_MS));
    if let Some(MirrorPartitionStatus { partition, .. }) = unseen.next() {
        let text = format!("it is not known where {name}-{partition} ends at the source");
        all.push(Aspect::Records.pending(text));
    }
    all
}

#[cfg(test)]
mod tests {
    use ottla_common::mirror::MirrorState;
    use ottla_common::mirror::comparison::MirrorVerdict::{self, Different, Unknown};

    use super::super::reports::PartitionReport;
    use super::*;

    fn verdicts(state: MirrorState, status: MirrorPartitionStatus) -> Vec<(MirrorVerdict, bool)> {
        let partitions = vec![PartitionReport { status, is_compared: true, ..Default::default() }];
        let report = TopicReport { partitions, rates: [0.0, 0.0, 2.0], ..Default::default() };
        let found = of_records("orders", &MirroredTopic { state, ..Default::default() }, &report);
        found.iter().map(|it| (it.verdict, it.is_passing)).collect()
    }

    #[test]
    fn starts_and_ends_are_compared_and_an_old_end_is_unknown() {
        let ending = |end| MirrorPartitionStatus {
            end_offset: 10,
            source_end_offset: Some(end),
            source_age_ms: Some(0),
            ..MirrorPartitionStatus::default()
        };
        let copying = |status| verdicts(MirrorState::Mirroring, status);
        assert_eq!(copying(ending(12)), []);
        assert_eq!(copying(ending(13)), [(Different, true)]);
        assert_eq!(verdicts(MirrorState::Promoted, ending(11)), [(Different, false)]);
        let trimmed = MirrorPartitionStatus { deleted_offsets: 4, ..ending(10) };
        assert_eq!(copying(trimmed), [(Different, false)]);
        let old = MirrorPartitionStatus { source_age_ms: Some(SOURCE_AGE_MAX_MS), ..ending(10) };
        assert_eq!(copying(old), [(Unknown, true)]);
    }
}
