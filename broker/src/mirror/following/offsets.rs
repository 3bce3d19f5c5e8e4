//! Copies the offsets of the groups that this broker coordinates, in rounds: those of [`consumers`]
//! and of [`shares`], and the source's [`deletions`]. [`copy`] has what they share.
//!
//! Offsets are stored as the source has them, even beyond the end of a lagging copy; a failover
//! clamps them. A group that has members here is never changed.

pub(super) mod consumers;
mod copy;
mod deletions;
pub(super) mod shares;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_common::mirror::MirrorState;
use ottla_common::mirror::comparison::Aspect;
use ottla_protocol::ErrorCode;
use tokio::time::{Instant, sleep, timeout_at};

use super::clamping;
use crate::internal_topics::partition_for;
use crate::mirror::error::OffsetsError;
use crate::mirror::group_rounds::{Followed, Round};
use crate::mirror::link::Link;
use crate::mirror::source::Source;
use crate::mirror::source::groups::SourceGroups;
use copy::GroupCopy;

/// With the time that a round takes, offsets are less than a second old.
const ROUND_INTERVAL: Duration = Duration::from_millis(400);
const ROUND_PAUSE: Duration = Duration::from_millis(20);

type GroupFilter<'a> = &'a (dyn Fn(&str) -> bool + Sync);

pub(in crate::mirror) async fn run(link: Arc<Link>) {
    loop {
        let started_at = Instant::now();
        let round = round(&link, link.groups.last(), started_at).await;
        let failure = round.failure.as_ref().map(|why| format!("cannot copy offsets: {why}"));
        link.report("offsets", failure.map(|text| Aspect::Groups.pending(text)));
        link.report("groups", round.groups.values().filter_map(|group| group.mismatch.clone()));
        link.groups.last.send_replace(round);
        sleep(ROUND_PAUSE).await;
        let _ = timeout_at(started_at + ROUND_INTERVAL, link.groups.wanted.notified()).await;
    }
}

async fn round(link: &Link, before: Round, started_at: Instant) -> Round {
    let (local, image, joining) = (&link.local, link.local.image.load(), link.groups.joining());
    let mut round = Round {
        started_at: Some(started_at),
        shards: local.groups.partitions(),
        ..Round::default()
    };
    let has_topics =
        image.mirrors.topics_of(&link.name).any(|(_, it)| it.state != MirrorState::FailedOver);
    let value = link.value().filter(|value| {
        has_topics
            && !value.settings.groups.include.is_empty()
            && !(value.is_paused && joining.is_empty())
    });
    let Some(value) = value else { return round };
    let Some(count) = local.groups.partition_count() else {
        return Round { complete_at: Some(link.started_at), ..round };
    };
    if round.shards.is_empty() {
        return round;
    }
    let ([_, selection], shards) = (link.selections(&value), round.shards.clone());
    let is_wanted = |name: &str| {
        shards.contains(&partition_for(name, count))
            && selection.has(name)
            && (!value.is_paused || joining.contains(name))
    };
    let (mut at_source, mut gone) = (SourceGroups::new(), deletions::Gone::new());
    let mut failure;
    match link.source() {
        Ok(source) => {
            (at_source, failure) = read(&source, &is_wanted).await;
            // The controller stops a recreated topic within a poll. After a gap in the rounds it
            // may not have seen the source yet.
            let is_interrupted = before.failure.is_some()
                || before.complete_at.is_none_or(|at| at.elapsed() >= ROUND_INTERVAL * 3);
            if is_interrupted {
                failure = failure.or(drop_replaced(link, &source, &mut at_source).await);
            }
            if failure.is_none() && !value.settings.is_standby {
                match deletions::find(link, &source, &is_wanted, &mut at_source).await {
                    Ok(found) => gone = found,
                    Err(error) => failure = Some(error),
                }
            }
        }
        Err(error) => failure = Some(error.into()),
    }
    let copies = at_source.iter().map(|(name, group)| GroupCopy {
        link,
        shard: partition_for(name, count),
        name,
        group,
        last: before.groups.get(name).map(|last| &**last),
    });
    let copies: Vec<_> = copies.collect();
    let (results, mut followed) = (store(copies, &gone).await, BTreeMap::new());
    for (name, stored) in at_source.keys().zip(results) {
        match stored {
            Ok(group)
                if !group.uses_link() && !group.may_have_committed && group.mismatch.is_none() => {}
            Ok(group) => drop(followed.insert(name.clone(), Arc::new(group))),
            Err(code) => failure = Some(OffsetsError::NotStored { group: name.clone(), code }),
        }
    }
    if failure.is_some() {
        // What is not known now may still be true.
        for (name, group) in before.groups.iter().filter(|(name, _)| is_wanted(name)) {
            let now = followed.entry(name.clone()).or_insert_with(|| Arc::clone(group));
            if group.uses_link() && !now.uses_link() && now.mismatch.is_none() {
                *now = Arc::clone(group);
            }
        }
    } else if !value.is_paused {
        clamping::to_cuts(link, &shards, &at_source).await;
    }
    round.complete_at = match (value.is_paused, &failure) {
        (true, _) => None,
        (false, None) => Some(started_at),
        (false, Some(_)) => before.complete_at.or(Some(link.started_at)),
    };
    Round { failure, groups: Arc::new(followed), ..round }
}

/// The results are in the order of `copies`. All are appended before the first is committed.
async fn store(
    copies: Vec<GroupCopy<'_>>,
    gone: &deletions::Gone,
) -> Vec<Result<Followed, ErrorCode>> {
    let mut writes = Vec::new();
    for copy in &copies {
        writes.push(async move {
            let gone = gone.get(copy.name).map(Vec::as_slice).unwrap_or_default();
            match copy.group.is_share_group {
                true => shares::store(copy).await,
                false => consumers::store(copy, gone).await,
            }
        });
    }
    join_all(writes).await
}

/// The groups of the brokers that answer, and why another has not.
async fn read(source: &Source, is_wanted: GroupFilter<'_>) -> (SourceGroups, Option<OffsetsError>) {
    let brokers: Vec<_> = source.cluster.metadata().brokers.keys().copied().collect();
    let asked = brokers.into_iter().map(|broker| source.groups_of(broker, is_wanted));
    let answers = join_all(asked.collect::<Vec<_>>()).await;
    let mut failure = answers.is_empty().then_some(OffsetsError::NoBrokers);
    let mut all = SourceGroups::new();
    for answer in answers {
        match answer {
            Ok(groups) => all.extend(groups),
            Err(problem) => failure = Some(problem),
        }
    }
    (all, failure)
}

/// Removes the offsets in topics that the source has created again, unless the controller has
/// stopped them already. Offsets name their topics without IDs. Returns why some were removed.
async fn drop_replaced(
    link: &Link,
    source: &Source,
    groups: &mut SourceGroups,
) -> Option<OffsetsError> {
    let image = link.local.image.load();
    let source_id = |name: &str| {
        let mirror = image.mirrors.topic(name).filter(|mirror| *mirror.link == *link.name)?;
        (mirror.state == MirrorState::Mirroring && mirror.stop.is_none())
            .then_some(mirror.source_topic_id)
    };
    let names = groups.values().flat_map(|group| group.offsets.keys());
    let names: BTreeSet<Arc<str>> = names.map(|name| Arc::clone(&name.topic)).collect();
    let mut names = Vec::from_iter(names.into_iter().filter(|name| source_id(name).is_some()));
    if names.is_empty() {
        return None;
    }
    let at_source = match source.refresh(&names).await {
        Ok(at_source) => at_source,
        Err(problem) => {
            groups.clear();
            return Some(problem.into());
        }
    };
    names.retain(|name| {
        at_source.get(name).zip(source_id(name)).is_some_and(|(topic, id)| topic.replaces(id))
    });
    for group in groups.values_mut() {
        group.offsets.retain(|name, _| !names.contains(&name.topic));
    }
    names.first().map(|name| OffsetsError::TopicRecreated(Arc::clone(name)))
}
