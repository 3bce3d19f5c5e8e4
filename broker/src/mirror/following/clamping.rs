//! Sets offsets back that lie beyond the records which a copy shares with its source. A group would
//! otherwise skip the records that get those offsets next.

use std::collections::BTreeMap;

use ottla_client::admin::CommittedOffset;
use ottla_common::cluster_tree::MirroredTopic;
use ottla_common::mirror::MirrorState;
use ottla_common::mirror::status::ClampedOffset;
use ottla_common::types::TopicPartition;
use ottla_groups::shard::{GroupShard, StoredOffset};
use ottla_protocol::ErrorCode;

use super::offsets::consumers::{commit, origin, stored};
use super::offsets::shares;
use crate::mirror::link::{Link, LocalBroker};
use crate::mirror::ownership::Owner;
use crate::mirror::ownership::offsets::Origin;
use crate::mirror::source::groups::SourceGroups;

/// By topic and partition number: where copying has ended, and the leader epoch before that.
pub(in crate::mirror) type CopyEnds = BTreeMap<String, Vec<(i64, i32)>>;

/// With their topics.
type Clamped = Vec<(String, ClampedOffset)>;

/// For a group's offset in a mirrored topic: the highest that it may be, and its leader epoch then.
type Limit<'a> =
    &'a (dyn Fn(&str, &TopicPartition, &MirroredTopic, &StoredOffset) -> Option<(i64, i32)> + Sync);

/// Clamps the groups of one shard in sealed topics.
pub(in crate::mirror) async fn to_ends(
    local: &LocalBroker,
    shard: i32,
    ends: &CopyEnds,
) -> Result<Clamped, ErrorCode> {
    let end_of = |name: &TopicPartition, mirror: &MirroredTopic| {
        let ends = ends.get(&*name.topic).filter(|_| mirror.state == MirrorState::Sealed)?;
        ends.get(usize::try_from(name.partition).ok()?).copied()
    };
    let mut clamped = Clamped::new();
    let idle_shares = |shard: &GroupShard| {
        let groups = shard.list().into_iter().filter(|it| it.kind == "share" && it.size == 0);
        groups.map(|group| group.id.to_string()).collect::<Vec<_>>()
    };
    for group in local.groups.read(shard, idle_shares)?.wait().await? {
        let (image, mut offsets, mut found) = (local.image.load(), Vec::new(), Clamped::new());
        for (name, summary) in shares::summaries(local, shard, &group).await? {
            let end = image.mirrors.topic(&name.topic).and_then(|mirror| end_of(&name, mirror));
            let (from, partition) = (summary.start_offset, name.partition);
            if let (Some((to, _)), Some(topic)) = (end, image.topic(&name.topic))
                && from > to
            {
                offsets.push((topic.id, partition, to));
                let offset = ClampedOffset { group: group.clone(), partition, from, to };
                found.push((name.topic.to_string(), offset));
            }
        }
        match shares::set_offsets(local, shard, &group, offsets, &|| true).await {
            Ok(()) => clamped.append(&mut found),
            Err(ErrorCode::NonEmptyGroup) => {}
            Err(code) => return Err(code),
        }
    }
    clamped.extend(consumers(local, shard, &|_, name, mirror, _| end_of(name, mirror)).await?);
    Ok(clamped)
}

/// Clamps the offsets from before a reversal to what it has cut off, unless the source has an
/// offset to replace them. What fails is repeated in the next round.
pub(super) async fn to_cuts(link: &Link, shards: &[i32], at_source: &SourceGroups) {
    let image = link.local.image.load();
    if image.mirrors.topics_of(&link.name).all(|(_, mirror)| mirror.cuts.is_empty()) {
        return;
    }
    let limit =
        |group: &str, name: &TopicPartition, mirror: &MirroredTopic, held: &StoredOffset| {
            // A log is cut in steps, until it agrees with the source.
            let is_due = *mirror.link == *link.name
                && mirror.state.is_copying()
                && !mirror.may_cut.contains(&name.partition)
                && origin(held, mirror) == Origin::Earlier
                && !at_source.get(group).is_some_and(|it| it.offsets.contains_key(name));
            Some((mirror.cuts.get(&name.partition).filter(|_| is_due)?.first_offset, -1))
        };
    for shard in shards {
        let _ = consumers(&link.local, *shard, &limit).await;
    }
}

async fn consumers(
    local: &LocalBroker,
    shard: i32,
    limit: Limit<'_>,
) -> Result<Clamped, ErrorCode> {
    let written = local.groups.write(shard, |shard, turn| {
        let (image, mut clamped) = (local.image.load(), Clamped::new());
        for (group, name, from) in shard.committed_offsets(&image) {
            let Some(mirror) = image.mirrors.topic(&name.topic) else { continue };
            let Some(held) = stored(shard, &image, &group, &name) else { continue };
            let limit = limit(&group, &name, mirror, &held).filter(|(end, _)| from > *end);
            let Some((to, leader_epoch)) = limit else { continue };
            let (topic, partition) = (name.topic.to_string(), name.partition);
            let metadata = held.metadata.to_string();
            let offset = CommittedOffset { offset: to, leader_epoch: Some(leader_epoch), metadata };
            // Refused if the group has members. They find the end by its leader epoch.
            if commit(&group, &[(name, offset)], Owner::Here, shard, turn).is_ok() {
                clamped
                    .push((topic, ClampedOffset { group: group.to_string(), partition, from, to }));
            }
        }
        clamped
    });
    written?.wait().await
}
