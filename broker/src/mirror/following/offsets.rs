//! Copies the committed offsets of the groups that this broker coordinates, and keeps a group from
//! having members in both clusters.
//!
//! Offsets are stored as the source has them, even beyond the end of a lagging copy; a failover
//! clamps them. A group that has members here is never changed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_client::admin::CommittedOffset;
use ottla_common::cluster_tree::MirroredTopic;
use ottla_common::mirror::MirrorState;
use ottla_common::mirror::status::{ClampedOffset, MirroredGroup};
use ottla_common::types::TopicPartition;
use ottla_groups::shard::{Commit, FetchedOffset, GroupShard, GroupTurn, OffsetToCommit};
use ottla_metadata::image::MetadataImage;
use ottla_protocol::ErrorCode;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::groups::partition_of;
use crate::internal_topics::partition_for;
use crate::mirror::error::OffsetsError;
use crate::mirror::group_rounds::{Followed, Round};
use crate::mirror::link::{Link, LocalBroker};
use crate::mirror::source::Source;
use crate::mirror::source::groups::{SourceGroup, SourceGroups};

/// With the time that a round takes, offsets are less than a second old.
const ROUND_INTERVAL: Duration = Duration::from_millis(400);
const ROUND_PAUSE: Duration = Duration::from_millis(20);

/// How long one broker of the source may hold up the groups of the others.
const BROKER_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a group's first member waits for the next round.
const JOIN_TIMEOUT: Duration = Duration::from_secs(2);

pub(in crate::mirror) async fn run(link: Arc<Link>) {
    loop {
        let started_at = Instant::now();
        let round = round(&link, link.groups.last(), started_at).await;
        link.report(
            "offsets",
            round.failure.iter().map(|why| format!("cannot copy offsets: {why}")),
        );
        link.report("share groups", round.share_groups.iter().map(|name| not_copied(name)));
        link.groups.last.send_replace(round);
        sleep(ROUND_PAUSE).await;
        let _ = timeout_at(started_at + ROUND_INTERVAL, link.groups.wanted.notified()).await;
    }
}

fn not_copied(share_group: &str) -> String {
    format!(
        "share group {share_group:?} is not copied, and may skip its unfinished records here: set \
         its offsets with \"ottla groups reset --share\", or exclude it from the mirror"
    )
}

async fn round(link: &Link, before: Round, started_at: Instant) -> Round {
    let (local, image) = (&link.local, link.local.image.load());
    let mut round = Round {
        started_at: Some(started_at),
        shards: local.groups.partitions(),
        ..Round::default()
    };
    let mut topics = image.mirrors.topics_of(&link.name);
    let has_topics = topics.any(|(_, mirror)| mirror.state != MirrorState::FailedOver);
    let value =
        link.value().filter(|value| !value.is_paused && !value.settings.groups.include.is_empty());
    let Some(value) = value.filter(|_| has_topics) else { return round };
    let Some(count) = local.groups.partition_count() else {
        return Round { complete_at: Some(link.started_at), ..round };
    };
    if round.shards.is_empty() {
        return round;
    }
    let ([_, selection], shards) = (link.selections(&value), round.shards.clone());
    let is_wanted =
        |name: &str| shards.contains(&partition_for(name, count)) && selection.has(name);
    let (at_source, mut failure) = match link.source() {
        Ok(source) => {
            let (mut groups, failure) = read(&source, &is_wanted).await;
            // The controller stops a recreated topic within a poll. After a gap in the rounds it
            // may not have seen the source yet.
            let is_interrupted = before.failure.is_some()
                || before.complete_at.is_none_or(|at| at.elapsed() >= ROUND_INTERVAL * 3);
            let replaced =
                if is_interrupted { drop_replaced(link, &source, &mut groups).await } else { None };
            (groups, failure.or(replaced))
        }
        Err(error) => (SourceGroups::new(), Some(error.into())),
    };
    let (mut followed, mut commits) = (BTreeMap::new(), Vec::new());
    for (name, group) in at_source {
        if group.is_share_group {
            let exists = |shard: &GroupShard| shard.share_group(&name).is_ok();
            let found = local.groups.read(partition_for(&name, count), exists);
            if !found.is_ok_and(|reply| reply.skip_commit()) {
                round.share_groups.insert(name);
            }
            continue;
        }
        let last = before.groups.get(&name);
        let written = local.groups.write(partition_for(&name, count), |shard, turn| {
            // Under the shard's lock, so that nothing is copied after a failover has clamped.
            let image = local.image.load();
            GroupCopy { link: &link.name, image: &image, name: &name, last }
                .write(group, shard, turn)
        });
        commits.push((name, written));
    }
    for (name, written) in commits {
        match async { written?.wait().await? }.await {
            Ok(group) if group.offsets.is_empty() => {}
            Ok(group) => drop(followed.insert(name, Arc::new(group))),
            Err(code) => failure = Some(OffsetsError::NotStored { group: name, code }),
        }
    }
    if failure.is_some() {
        // What is not known now may still be true.
        round.share_groups.extend(before.share_groups.into_iter().filter(|name| is_wanted(name)));
        for (name, group) in before.groups.iter().filter(|(name, _)| is_wanted(name)) {
            followed.entry(name.clone()).or_insert_with(|| Arc::clone(group));
        }
    }
    round.complete_at = if failure.is_none() {
        Some(started_at)
    } else {
        before.complete_at.or(Some(link.started_at))
    };
    Round { failure, groups: Arc::new(followed), ..round }
}

/// Consumers may still be finishing at the source after a promotion.
fn is_followed(mirror: &MirroredTopic) -> bool {
    mirror.state.is_copying() || mirror.state == MirrorState::Promoted
}

/// The groups of the brokers that answer, and why another has not.
async fn read(
    source: &Source,
    is_wanted: &(dyn Fn(&str) -> bool + Sync),
) -> (SourceGroups, Option<OffsetsError>) {
    let brokers: Vec<_> = source.cluster.metadata().brokers.keys().copied().collect();
    let asked = brokers.into_iter().map(|broker| async move {
        let read = timeout(BROKER_TIMEOUT, source.groups_of(broker, is_wanted)).await;
        read.map_err(|_| OffsetsError::TimedOut(broker))?.map_err(OffsetsError::Client)
    });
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

struct GroupCopy<'a> {
    link: &'a str,
    image: &'a MetadataImage,
    name: &'a str,
    last: Option<&'a Arc<Followed>>,
}

impl GroupCopy<'_> {
    fn write(
        &self,
        group: SourceGroup,
        shard: &mut GroupShard,
        turn: &mut GroupTurn,
    ) -> Result<Followed, ErrorCode> {
        let has_members_here = shard.group(self.name).is_some_and(|group| !group.is_empty());
        let all = group.offsets.into_iter();
        let mut offsets: BTreeMap<_, _> =
            all.filter_map(|(name, offset)| self.storable(name, offset)).collect();
        let mut due = Vec::new();
        for (name, offset) in offsets.iter().filter(|_| !has_members_here) {
            let held = shard.fetch_offset(self.name, &name.topic, name.partition, false);
            if self.replaces(name, offset, held, group.has_members) {
                due.push((name, offset));
            }
        }
        commit(self.name, &due, self.image, shard, turn)?;
        // Kept while a topic is sealed, to tell what the source has changed once it is promoted.
        for (name, offset) in self.last.into_iter().flat_map(|last| &last.offsets) {
            let mirror = self.image.mirrors.topic(&name.topic);
            if mirror.is_some_and(|mirror| mirror.state == MirrorState::Sealed) {
                offsets.insert(name.clone(), offset.clone());
            }
        }
        let has_members_at_source = group.has_members;
        let status =
            MirroredGroup { name: self.name.to_owned(), has_members_at_source, has_members_here };
        Ok(Followed { status, offsets })
    }

    fn storable(
        &self,
        name: TopicPartition,
        mut offset: CommittedOffset,
    ) -> Option<(TopicPartition, CommittedOffset)> {
        let mirror = self.image.mirrors.topic(&name.topic)?;
        let state = self.image.topic(&name.topic)?.partition(name.partition)?;
        if mirror.state.is_open() {
            let end = *mirror.end_offsets.get(usize::try_from(name.partition).ok()?)?;
            if offset.offset > end {
                (offset.offset, offset.leader_epoch) = (end, None);
            }
        }
        // Consumers ignore a leader whose epoch is below that of their offset. It is raised soon.
        let is_storable = mirror.link == self.link
            && is_followed(mirror)
            && mirror.stop_of(name.partition).is_none()
            && offset.leader_epoch.unwrap_or(-1) <= state.leader_epoch;
        is_storable.then_some((name, offset))
    }

    /// Whether the source's offset is newer than the one here, which members of this cluster may
    /// have committed.
    fn replaces(
        &self,
        name: &TopicPartition,
        offset: &CommittedOffset,
        held: FetchedOffset,
        has_members: bool,
    ) -> bool {
        let (FetchedOffset::Committed(held), Some(mirror)) =
            (held, self.image.mirrors.topic(&name.topic))
        else {
            return true;
        };
        if held.is_hidden(&name.topic, self.image) {
            return true;
        }
        if held.offset == offset.offset && *held.metadata == *offset.metadata {
            return false;
        }
        match self.last.and_then(|last| last.offsets.get(name)) {
            Some(last) if last == offset => false,
            // A lower offset here may be a reset, unless the group is seen to move at the source.
            last if mirror.state.is_open() => {
                offset.offset > held.offset && (last.is_some() || has_members)
            }
            Some(_) => true,
            None => {
                offset.offset > held.offset || has_members || held.committed_at_ms < mirror.since_ms
            }
        }
    }
}

fn commit(
    group_id: &str,
    offsets: &[(&TopicPartition, &CommittedOffset)],
    image: &MetadataImage,
    shard: &mut GroupShard,
    turn: &mut GroupTurn,
) -> Result<(), ErrorCode> {
    if offsets.is_empty() {
        return Ok(());
    }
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
    shard.commit(&commit, turn)?.into_iter().find(|code| !code.is_none()).map_or(Ok(()), Err)
}

/// Whether a member may join. The first one waits for the source's latest offsets, and is refused
/// while the group reads topics of the link there.
pub(in crate::mirror) async fn admits(link: &Link, group: &str) -> bool {
    let groups = &link.local.groups;
    let is_selected = link.value().is_some_and(|value| link.selections(&value)[1].has(group));
    let is_empty = |shard: &GroupShard| shard.group(group).is_none_or(|group| group.is_empty());
    let is_first = partition_of(groups, group).and_then(|shard| groups.read(shard, is_empty));
    if !is_selected || !is_first.is_ok_and(|reply| reply.skip_commit()) {
        return true;
    }
    let round = timeout(JOIN_TIMEOUT, link.groups.next()).await.ok();
    let is_certain = round.as_ref().is_some_and(|round| round.failure.is_none());
    let (round, image) = (round.unwrap_or_else(|| link.groups.last()), link.local.image.load());
    let followed = round.groups.get(group);
    let Some(followed) = followed.filter(|group| group.status.has_members_at_source) else {
        return true;
    };
    // The source of a promoted topic may be gone for good.
    let holds =
        |mirror: &Arc<MirroredTopic>| !mirror.state.is_open() || is_certain && is_followed(mirror);
    !followed.offsets.keys().any(|name| image.mirrors.topic(&name.topic).is_some_and(holds))
}

/// By topic and partition number: where copying has ended, and the leader epoch before that.
pub(in crate::mirror) type CopyEnds = BTreeMap<String, Vec<(i64, i32)>>;

/// Sets the offsets of one shard that lie beyond `ends` back to them. Returns them with their
/// topics.
pub(in crate::mirror) async fn clamp(
    local: &LocalBroker,
    number: i32,
    ends: &CopyEnds,
) -> Result<Vec<(String, ClampedOffset)>, ErrorCode> {
    let written = local.groups.write(number, |shard, turn| {
        let (image, mut clamped) = (local.image.load(), Vec::new());
        for (group, name, from) in shard.committed_offsets(&image) {
            let (topic, partition) = (&*name.topic, name.partition);
            let end = ends.get(topic).and_then(|ends| ends.get(usize::try_from(partition).ok()?));
            let is_sealed =
                image.mirrors.topic(topic).map(|mirror| mirror.state) == Some(MirrorState::Sealed);
            let Some(&(to, leader_epoch)) = end.filter(|(end, _)| is_sealed && from > *end) else {
                continue;
            };
            let FetchedOffset::Committed(held) =
                shard.fetch_offset(&group, topic, partition, false)
            else {
                continue;
            };
            let metadata = held.metadata.to_string();
            let offset = CommittedOffset { offset: to, leader_epoch: Some(leader_epoch), metadata };
            // Refused if the group has members. They find the end by its leader epoch.
            if commit(&group, &[(&name, &offset)], &image, shard, turn).is_ok() {
                let group = group.to_string();
                clamped.push((topic.to_owned(), ClampedOffset { group, partition, from, to }));
            }
        }
        clamped
    });
    written?.wait().await
}
