//! Writes to the tree what a leader has found out about its copies.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_common::mirror::comparison::Aspect;
use ottla_common::mirror::{CutRecords, StopReason};
use ottla_common::types::{TopicId, TopicPartition};
use tracing::warn;

use crate::mirror::link::Link;
use crate::mirror::source::Source;
use crate::mirror::tree::TopicEdit;

#[derive(Clone, Copy, Debug)]
pub(super) enum Finding {
    /// The partition needs this leader epoch.
    LowEpoch(i32),
    Stop(StopReason),
    /// The leader has planned to drop these records, and needs an unclean election for it.
    Cut(CutRecords),
    /// The source continues the log of every in-sync replica, so no more may be cut.
    Agrees,
    /// The source continues a copy that is empty at offset 0.
    BeganEmpty,
}

/// A finding counts only in the leadership that has made it.
#[derive(Clone, Debug)]
pub(super) struct Found {
    pub name: TopicPartition,
    pub id: TopicId,
    pub leader_epoch: i32,
    pub finding: Finding,
}

/// Drops the findings that a new topic of the same name may have caused. Only Fetch names topics by
/// ID, so a replaced topic can look like a truncated one.
pub(super) async fn confirm(link: &Link, source: &Source, found: &mut Vec<Found>) {
    let needs_confirmation =
        |found: &Found| matches!(found.finding, Finding::Stop(_) | Finding::Cut(_));
    let unconfirmed = found.iter().filter(|found| needs_confirmation(found));
    let names = unconfirmed.map(|found| Arc::clone(&found.name.topic));
    let names: Vec<Arc<str>> = names.collect::<BTreeSet<_>>().into_iter().collect();
    if names.is_empty() {
        return;
    }
    let at_source = source.refresh(&names).await.unwrap_or_default();
    let image = link.local.image.load();
    found.retain(|found| {
        let both = at_source.get(&found.name.topic).zip(image.mirrors.topic(&found.name.topic));
        !needs_confirmation(found)
            || both.is_some_and(|(there, here)| !there.replaces(here.source_topic_id))
    });
}

/// What cannot be written is found again.
pub(super) async fn record(link: &Link, found: Vec<Found>) {
    let mut by_topic: BTreeMap<Arc<str>, BTreeMap<i32, Found>> = BTreeMap::new();
    for found in found {
        let (mirror, partition) = (&link.name, &found.name);
        match found.finding {
            Finding::Stop(reason) => warn!(%mirror, %partition, "copying stops: {reason}"),
            Finding::Cut(CutRecords { first_offset, end_offset }) => warn!(
                %mirror, %partition, first_offset, end_offset,
                "moving records that the source does not have to the trash"
            ),
            Finding::LowEpoch(_) | Finding::Agrees | Finding::BeganEmpty => {}
        }
        let of_topic = by_topic.entry(Arc::clone(&partition.topic)).or_default();
        of_topic.insert(partition.partition, found);
    }
    let names: Vec<Arc<str>> = by_topic.keys().cloned().collect();
    let edit = |edit: &mut TopicEdit<'_>| {
        for found in by_topic.get(&edit.topic.name).into_iter().flat_map(BTreeMap::values) {
            apply(edit, &link.name, found);
        }
    };
    let written = link.local.edit_topics(&names, &edit).await;
    let problem = written.err().map(|error| format!("cannot update mirrored topics: {error}"));
    link.report("tree", problem.map(|text| Aspect::Records.pending(text)));
}

fn apply(edit: &mut TopicEdit<'_>, link: &str, found: &Found) {
    let number = found.name.partition;
    let leader_epoch = edit.topic.partition(number).map(|state| state.leader_epoch);
    let is_current = edit.topic.id == found.id && leader_epoch == Some(found.leader_epoch);
    let Some(mirror) = edit.of(link).filter(|mirror| is_current && mirror.state.is_copying())
    else {
        return;
    };
    match found.finding {
        Finding::LowEpoch(epoch) => edit.raise(number, epoch, false),
        Finding::Stop(StopReason::Recreated) => mirror.stop = Some(StopReason::Recreated),
        Finding::Stop(StopReason::Outdated) => {
            mirror.stop = mirror.stop.or(Some(StopReason::Outdated));
        }
        Finding::Stop(reason) => {
            mirror.stopped.insert(number, reason);
            mirror.may_cut.remove(&number);
        }
        Finding::Cut(mut cut) if mirror.may_cut.contains(&number) => {
            // A log that diverges over several epochs is cut in steps.
            if let Some(before) =
                mirror.cuts.get(&number).filter(|before| before.first_offset == cut.end_offset)
            {
                cut.end_offset = before.end_offset;
            }
            mirror.cuts.insert(number, cut);
            edit.raise(number, found.leader_epoch.saturating_add(1), true);
        }
        Finding::Cut(_) => {}
        Finding::BeganEmpty => {
            mirror.began_empty.insert(number);
        }
        Finding::Agrees => {
            mirror.may_cut.remove(&number);
        }
    }
}
