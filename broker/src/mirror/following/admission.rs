//! Keeps a group from having members in both clusters, and hands its offsets to this one with its
//! first member.

use std::time::Duration;

use ottla_client::admin::CommittedOffset;
use ottla_common::cluster_tree::MirroredTopic;
use ottla_common::mirror::MirrorState;
use ottla_common::types::TopicPartition;
use ottla_groups::shard::{GroupShard, GroupTurn};
use tokio::time::timeout;

use super::offsets::consumers::{commit, stored};
use crate::groups::partition_of;
use crate::mirror::link::Link;
use crate::mirror::ownership::Owner;
use crate::mirror::source::groups::BROKER_TIMEOUT;

/// How long a group's first member waits for the next round, if the last can stand in for it.
const JOIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Whether a member may join. The first one waits for the source's latest offsets, and is refused
/// while the group may read topics of the link there.
pub(in crate::mirror) async fn admits(link: &Link, group: &str) -> bool {
    let groups = &link.local.groups;
    let is_selected = link.value().is_some_and(|value| link.selections(&value)[1].has(group));
    let Ok(shard) = partition_of(groups, group) else { return true };
    let is_empty = |shard: &GroupShard| shard.group(group).is_none_or(|group| group.is_empty());
    if !is_selected || !groups.read(shard, is_empty).is_ok_and(|reply| reply.skip_commit()) {
        return true;
    }
    if is_at_source(link, group, shard).await {
        return false;
    }
    // The member's own records follow in the same log, and fail if these do.
    let _ = groups.write(shard, |shard, turn| hand_over(link, group, shard, turn));
    true
}

async fn is_at_source(link: &Link, group: &str, shard: i32) -> bool {
    let (_joining, last) = (link.groups.join(group), link.groups.last());
    let is_known = last.covers(shard);
    let patience = if is_known { JOIN_TIMEOUT } else { JOIN_TIMEOUT + BROKER_TIMEOUT };
    let round = timeout(patience, link.groups.next()).await.ok();
    let is_late = round.is_none() && link.value().is_some_and(|value| !value.is_paused);
    let is_certain = round.as_ref().is_some_and(|round| round.failure.is_none());
    let (round, image) = (round.unwrap_or_else(|| link.groups.last()), link.local.image.load());
    // The first round over many groups can outlast the wait, and may yet find members.
    if is_late && !round.covers(shard) {
        return image.mirrors.topics_of(&link.name).any(|(_, mirror)| !mirror.state.is_open());
    }
    let Some(followed) = round.groups.get(group).filter(|it| it.status.has_members_at_source)
    else {
        return false;
    };
    // The source of a promoted topic may be gone for good.
    let holds = |mirror: &MirroredTopic| {
        !mirror.state.is_open()
            || is_certain && mirror.state == MirrorState::Promoted && !mirror.is_copied_back
    };
    let mut topics = image.mirrors.topics_of(&link.name);
    topics.any(|(name, mirror)| {
        (followed.may_read_any || followed.topics.contains(name)) && holds(mirror)
    })
}

/// Commits the copied offsets as the group's own. Members that find no new records may never do so,
/// and the source could still delete the offsets or set them back.
fn hand_over(link: &Link, group: &str, shard: &mut GroupShard, turn: &mut GroupTurn) {
    let image = link.local.image.load();
    let copied = shard.partitions_with_offsets(group).into_iter().filter_map(|(topic, number)| {
        image.mirrors.topic(&topic).filter(|mirror| *mirror.link == *link.name)?;
        let name = TopicPartition::new(topic, number);
        let held = stored(shard, &image, group, &name).filter(|it| it.is_copied == Some(true))?;
        let (leader_epoch, metadata) = (Some(held.leader_epoch), held.metadata.to_string());
        Some((name, CommittedOffset { offset: held.offset, leader_epoch, metadata }))
    });
    let copied: Vec<_> = copied.collect();
    // Refused only if another member has come first, for which this was done.
    let _ = commit(group, &copied, Owner::Here, shard, turn);
}
