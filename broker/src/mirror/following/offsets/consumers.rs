//! Stores the committed offsets of groups. The record of each says whether it is a copy.

use ottla_client::admin::CommittedOffset;
use ottla_common::cluster_tree::MirroredTopic;
use ottla_common::types::TopicPartition;
use ottla_groups::shard::{
    Commit, FetchedOffset, GroupShard, GroupTurn, OffsetToCommit, StoredOffset,
};
use ottla_metadata::image::MetadataImage;
use ottla_protocol::ErrorCode;

use super::copy::GroupCopy;
use crate::mirror::group_rounds::Followed;
use crate::mirror::ownership::Owner;
use crate::mirror::ownership::offsets::{Held, OffsetAction, OffsetFacts, Origin, decide};

/// `gone` are the partitions in which the source has confirmed that the group has no offset.
pub(super) async fn store(
    copy: &GroupCopy<'_>,
    gone: &[TopicPartition],
) -> Result<Followed, ErrorCode> {
    let local = &copy.link.local;
    // Under the shard's lock, so that nothing is copied after a failover has clamped.
    let written = local
        .groups
        .write(copy.shard, |shard, turn| write(copy, gone, &local.image.load(), shard, turn));
    written?.wait().await?
}

fn write(
    copy: &GroupCopy<'_>,
    gone: &[TopicPartition],
    image: &MetadataImage,
    shard: &mut GroupShard,
    turn: &mut GroupTurn,
) -> Result<Followed, ErrorCode> {
    let has_members = shard.group(copy.name).is_some_and(|group| !group.is_empty());
    let held = |name: &TopicPartition, mirror: &MirroredTopic, metadata: &str| {
        let stored = stored(shard, image, copy.name, name)?;
        let held = Held { offset: stored.offset, origin: origin(&stored, mirror) };
        Some((held, *stored.metadata != *metadata))
    };
    let (followed, due) = copy.compare(image, has_members, &held);
    let is_removed = |name: &&TopicPartition| {
        image.mirrors.topic(&name.topic).is_some_and(|mirror| {
            let held = held(name, mirror, "").map(|(held, _)| held);
            let is_topic_open = !mirror.state.is_copying();
            let facts = OffsetFacts { held, is_topic_open, ..OffsetFacts::default() };
            !has_members && decide(facts) == OffsetAction::Remove
        })
    };
    let removed = gone.iter().filter(is_removed).map(|name| (&*name.topic, name.partition));
    let removed: Vec<(&str, i32)> = removed.collect();
    if !removed.is_empty() {
        shard.delete_offsets(copy.name, &removed, turn)?;
    }
    commit(copy.name, &due, Owner::Source, shard, turn)?;
    Ok(followed)
}

/// A group's offset, unless it belongs to a deleted topic.
pub(in crate::mirror) fn stored(
    shard: &GroupShard,
    image: &MetadataImage,
    group: &str,
    name: &TopicPartition,
) -> Option<StoredOffset> {
    match shard.fetch_offset(group, &name.topic, name.partition, false) {
        FetchedOffset::Committed(held) if !held.is_hidden(&name.topic, image) => Some(held),
        _ => None,
    }
}

pub(in crate::mirror) fn origin(stored: &StoredOffset, mirror: &MirroredTopic) -> Origin {
    match stored.is_copied {
        Some(true) => Origin::Copied,
        _ if stored.committed_at_ms < mirror.since_ms => Origin::Earlier,
        Some(false) => Origin::Own,
        None => Origin::Unmarked,
    }
}

/// Fails if the group has members.
pub(in crate::mirror) fn commit(
    group_id: &str,
    offsets: &[(TopicPartition, CommittedOffset)],
    owner: Owner,
    shard: &mut GroupShard,
    turn: &mut GroupTurn,
) -> Result<(), ErrorCode> {
    if offsets.is_empty() {
        return Ok(());
    }
    let image = turn.image().clone();
    let offsets = offsets.iter().map(|(name, offset)| OffsetToCommit {
        topic: &name.topic,
        topic_id: image.topic(&name.topic).map(|topic| topic.id).unwrap_or_default(),
        partition: name.partition,
        offset: offset.offset,
        leader_epoch: offset.leader_epoch.unwrap_or(-1),
        metadata: &offset.metadata,
    });
    let commit = Commit {
        group_id,
        generation: -1,
        member_id: "",
        instance_id: None,
        api_version: i16::MAX,
        retention_ms: -1,
        offsets: &offsets.collect::<Vec<_>>(),
    };
    let codes = match owner {
        Owner::Source => shard.commit_copies(&commit, turn)?,
        Owner::Here => shard.commit(&commit, turn)?,
    };
    codes.into_iter().find(|code| !code.is_none()).map_or(Ok(()), Err)
}
