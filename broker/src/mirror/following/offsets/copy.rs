//! Compares one group with the source, whatever its kind.

use ottla_client::admin::CommittedOffset;
use ottla_common::cluster_tree::MirroredTopic;
use ottla_common::mirror::MirrorState;
use ottla_common::mirror::comparison::{Aspect, Mismatch};
use ottla_common::mirror::status::MirroredGroup;
use ottla_common::types::TopicPartition;
use ottla_metadata::image::MetadataImage;

use crate::mirror::group_rounds::Followed;
use crate::mirror::link::Link;
use crate::mirror::ownership::offsets::{Held, OffsetAction, OffsetFacts, decide};
use crate::mirror::source::groups::SourceGroup;

pub(super) struct GroupCopy<'a> {
    pub link: &'a Link,
    /// The group's partition of `__consumer_offsets`.
    pub shard: i32,
    pub name: &'a str,
    pub group: &'a SourceGroup,
    pub last: Option<&'a Followed>,
}

/// Looks up the offset in this cluster, and whether its text is another than this one.
type HeldOffsets<'a> = &'a dyn Fn(&TopicPartition, &MirroredTopic, &str) -> Option<(Held, bool)>;

impl GroupCopy<'_> {
    pub(super) fn last_offset(&self, name: &TopicPartition) -> Option<i64> {
        self.last?.offsets.get(name).copied()
    }

    /// The partition's topic, if its offsets follow the source's. Those of a promoted one do, since
    /// consumers may still be finishing at the source.
    fn followed_topic<'a>(
        &self,
        image: &'a MetadataImage,
        name: &TopicPartition,
    ) -> Option<&'a MirroredTopic> {
        let mirror =
            image.mirrors.topic(&name.topic).filter(|mirror| *mirror.link == *self.link.name)?;
        (!mirror.is_copied_back && mirror.state != MirrorState::FailedOver).then_some(mirror)
    }

    /// Reports an offset that is missing here, unless its partition is no longer copied.
    fn not_copied(&self, name: &TopicPartition, mirror: &MirroredTopic) -> Option<Mismatch> {
        let is_copied = mirror.state.is_copying() && mirror.stop_of(name.partition).is_none();
        is_copied.then(|| {
            let text = format!("the offset of group {:?} in {name} is not copied yet", self.name);
            Aspect::Groups.pending(text)
        })
    }

    /// Returns the group's state once the offsets beside it are stored.
    pub(super) fn compare(
        &self,
        image: &MetadataImage,
        has_members_here: bool,
        held: HeldOffsets<'_>,
    ) -> (Followed, Vec<(TopicPartition, CommittedOffset)>) {
        let group = self.name;
        let with_topic = |name| Some((name, self.followed_topic(image, name)?));
        let unstable: Vec<_> = self.group.unstable.iter().filter_map(with_topic).collect();
        // A group with an open transaction has not left the source.
        let has_members_at_source = self.group.has_members || !unstable.is_empty();
        // The last member may commit the group's first offset and leave between two rounds.
        let has_read = has_members_at_source || self.last.is_some_and(|it| it.may_have_committed);
        let mut followed = Followed {
            status: MirroredGroup {
                name: group.to_owned(),
                has_members_at_source,
                has_members_here,
            },
            topics: unstable.iter().map(|(name, _)| name.topic.clone()).collect(),
            may_read_any: self.group.has_members
                && self.group.offsets.is_empty()
                && self.group.unstable.is_empty(),
            may_have_committed: has_members_at_source,
            mismatch: self.group.unread.clone(),
            ..Followed::default()
        };
        if let Some(last) = self.last.filter(|_| self.group.unread.is_some()) {
            // What is not known now may still be true.
            (followed.topics, followed.offsets) = (last.topics.clone(), last.offsets.clone());
            followed.may_have_committed = has_read;
        } else if let Some(last) = self.last.filter(|_| has_members_at_source) {
            // An offset that is hidden for a moment must not pass for a new commit afterwards.
            followed.offsets = last.offsets.clone();
        }
        let mut due = Vec::new();
        let mut found = unstable
            .into_iter()
            .filter(|(name, mirror)| !has_members_here && held(name, mirror, "").is_none())
            .find_map(|(name, mirror)| self.not_copied(name, mirror));
        for (name, offset) in &self.group.offsets {
            let Some(mirror) = self.followed_topic(image, name) else { continue };
            followed.topics.insert(name.topic.clone());
            let last = self.last_offset(name);
            let Some(offset) = storable(image, mirror, name, offset) else {
                followed.offsets.extend(last.map(|last| (name.clone(), last)));
                followed.may_have_committed |= has_read && mirror.stop_of(name.partition).is_none();
                found = found.or_else(|| self.not_copied(name, mirror));
                continue;
            };
            followed.offsets.insert(name.clone(), offset.offset);
            if has_members_here {
                continue;
            }
            let held = held(name, mirror, &offset.metadata);
            let facts = OffsetFacts {
                at_source: Some(offset.offset),
                last,
                has_members_at_source: has_read,
                held: held.map(|(held, _)| held),
                has_other_metadata: held.is_some_and(|(_, is_other)| is_other),
                is_topic_open: mirror.state.is_open(),
            };
            match decide(facts) {
                OffsetAction::Take => due.push((name.clone(), offset)),
                OffsetAction::Report => {
                    let here = facts.held.map_or("none".to_owned(), |held| held.offset.to_string());
                    found = Some(Aspect::Groups.different(format!(
                        "group {group:?} has offset {} in {name} at the source, and {here} here, \
                         where it has moved: if that is no reset or deletion, set it with \"ottla \
                         groups reset\"",
                        offset.offset
                    )));
                }
                OffsetAction::Keep | OffsetAction::Remove => {}
            }
        }
        if has_members_here && has_members_at_source && followed.uses_link() {
            let text = format!(
                "group {group:?} has members in both clusters: stop those of one, or exclude it \
                 from the mirror if they are different applications"
            );
            found = Some(Aspect::Groups.different(text));
        }
        followed.mismatch = followed.mismatch.take().or(found.map(|it| it.of(group)));
        (followed, due)
    }
}

/// The source's offset as it can be stored now.
fn storable(
    image: &MetadataImage,
    mirror: &MirroredTopic,
    name: &TopicPartition,
    offset: &CommittedOffset,
) -> Option<CommittedOffset> {
    let (state, mut offset) =
        (image.topic(&name.topic)?.partition(name.partition)?, offset.clone());
    if mirror.state.is_open() {
        let end = *mirror.end_offsets.get(usize::try_from(name.partition).ok()?)?;
        if offset.offset > end {
            (offset.offset, offset.leader_epoch) = (end, None);
        }
    }
    // Consumers ignore a leader whose epoch is below that of their offset. It is raised soon.
    let is_storable = mirror.state != MirrorState::Sealed
        && mirror.stop_of(name.partition).is_none()
        && offset.leader_epoch.unwrap_or(-1) <= state.leader_epoch;
    is_storable.then_some(offset)
}
