//! Stores the start offsets of share groups.
//!
//! The state of a share partition has the epoch of the last leader that has served it. So it shows
//! whether the group has fetched in this cluster, which then owns it.

use std::collections::BTreeMap;

use ottla_common::cluster_tree::MirroredTopic;
use ottla_common::mirror::comparison::Aspect;
use ottla_common::types::{TopicId, TopicPartition};
use ottla_groups::shard::GroupShard;
use ottla_groups::share::state::StartOffset;
use ottla_metadata::features::SHARE_VERSION;
use ottla_protocol::ErrorCode;

use super::copy::GroupCopy;
use crate::mirror::group_rounds::Followed;
use crate::mirror::link::LocalBroker;
use crate::mirror::ownership::offsets::{Held, Origin};
use crate::share::state_client::StateSummary;

pub(in crate::mirror) type Summaries = BTreeMap<TopicPartition, StateSummary>;

pub(super) async fn store(copy: &GroupCopy<'_>) -> Result<Followed, ErrorCode> {
    let (local, group) = (&*copy.link.local, copy.name);
    let has_members = |shard: &GroupShard| shard.group(group).is_some_and(|it| !it.is_empty());
    let has_members = local.groups.read(copy.shard, has_members)?.wait().await?;
    let summaries = match has_members {
        true => Summaries::new(),
        false => summaries(local, copy.shard, group).await?,
    };
    let image = local.image.load();
    let (mut followed, due) = copy.compare(&image, has_members, &|name, mirror, _| {
        let summary = summaries.get(name)?;
        let origin = origin(summary, mirror, copy.last_offset(name));
        Some((Held { offset: summary.start_offset, origin }, false))
    });
    if !due.is_empty() && image.features.level(SHARE_VERSION) < 1 {
        let text = format!("share group {group:?} is not copied: {SHARE_VERSION} is 0 here");
        followed.mismatch = Some(Aspect::Groups.different(text).of(group));
        return Ok(followed);
    }
    let offsets = due.iter().filter_map(|(name, offset)| {
        Some((image.topic(&name.topic)?.id, name.partition, offset.offset))
    });
    let offsets: Vec<StartOffset> = offsets.collect();
    // Under the shard's lock, so that nothing is copied after a failover has clamped.
    let is_current = || {
        let now = local.image.load();
        due.iter().all(|(name, _)| {
            let states = [&image, &now].map(|it| it.mirrors.topic(&name.topic).map(|it| it.state));
            states[0] == states[1]
        })
    };
    match set_offsets(local, copy.shard, group, offsets, &is_current).await {
        // A member has joined meanwhile.
        Ok(()) | Err(ErrorCode::NonEmptyGroup) => Ok(followed),
        Err(code) => Err(code),
    }
}

/// `last` is the source's offset in the last round.
fn origin(summary: &StateSummary, mirror: &MirroredTopic, last: Option<i64>) -> Origin {
    let has_fetched = summary.leader_epoch >= mirror.reversed_in.unwrap_or(1);
    let was_reset = last.is_some_and(|last| last != summary.start_offset);
    if has_fetched || was_reset { Origin::Own } else { Origin::Copied }
}

/// The state of a group in the mirrored topics in which it has any.
pub(in crate::mirror) async fn summaries(
    local: &LocalBroker,
    shard: i32,
    group: &str,
) -> Result<Summaries, ErrorCode> {
    let initialized = |shard: &GroupShard| {
        shard.share_group(group).map(|it| it.initialized().clone()).unwrap_or_default()
    };
    let initialized = local.groups.read(shard, initialized)?.wait().await?;
    let image = local.image.load();
    let (mut asked, mut names): (Vec<(TopicId, i32)>, Vec<TopicPartition>) = Default::default();
    for (id, numbers) in initialized {
        let topic = image.topic_by_id(id).filter(|it| image.mirrors.topic(&it.name).is_some());
        let Some(topic) = topic else { continue };
        for number in numbers {
            asked.push((id, number));
            names.push(TopicPartition::new(topic.name.clone(), number));
        }
    }
    let found = local.share_state.summarize(group, &asked).await;
    names.into_iter().zip(found).map(|(name, summary)| Ok((name, summary?))).collect()
}

/// Sets start offsets as an operator's reset does, if `is_current` holds when the group decides.
pub(in crate::mirror) async fn set_offsets(
    local: &LocalBroker,
    shard: i32,
    group: &str,
    offsets: Vec<StartOffset>,
    is_current: &(dyn Fn() -> bool + Sync),
) -> Result<(), ErrorCode> {
    if offsets.is_empty() {
        return Ok(());
    }
    let begun = local.groups.write(shard, |it, turn| match is_current() {
        true => it.alter_share_offsets(group, offsets.clone(), turn).map_err(|error| error.code),
        false => Err(ErrorCode::CoordinatorLoadInProgress),
    });
    let change = begun?.wait().await??;
    let results = local.share_state.initialize(group, change.epoch, &offsets).await;
    let recorded = local
        .groups
        .write(shard, |it, turn| it.share_state_changed(group, &change, &results, turn));
    recorded?.wait().await?.map_err(|error| error.code)?;
    results.into_iter().collect()
}
