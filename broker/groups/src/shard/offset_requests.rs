//! OffsetCommit, TxnOffsetCommit, OffsetDelete and DeleteGroups.
//!
//! Handlers call these methods of the shard, the state of one partition of `__consumer_offsets`.
//! They add records to the turn (the current call); offsets change when those are replayed.

use bytes::Bytes;
use ottla_common::types::TopicId;
use ottla_metadata::features::GROUP_VERSION;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::limits::GROUPS_PER_SHARD_MAX;
use ottla_protocol::additions::COPIED_TAG;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::records::offset_commit::{OffsetCommitKey, OffsetCommitValue};
use ottla_protocol::wire::UnknownTaggedField;

use super::decisions::{carry_out, write};
use super::{Group, GroupShard, GroupTurn};
use crate::classic::{ClassicContext, ClassicGroup, State};
use crate::consumer::ConsumerGroup;
use crate::membership::commits::{Committer, MEMBER_EPOCH_VERSION};
use crate::records::GroupRecord;
use ottla_machine::Producer;

/// The first version of OffsetCommit whose clients know GROUP_ID_NOT_FOUND.
const GROUP_NOT_FOUND_FROM: i16 = 9;

/// An OffsetCommit or TxnOffsetCommit, without the offsets that the handler has refused.
#[derive(Clone, Copy, Debug)]
pub struct Commit<'a> {
    pub group_id: &'a str,
    /// The member's generation or epoch; -1 if the client is not a member.
    pub generation: i32,
    /// Empty if the client is not a member.
    pub member_id: &'a str,
    pub instance_id: Option<&'a str>,
    pub api_version: i16,
    /// How long to keep the offsets; -1 for the broker's retention.
    pub retention_ms: i64,
    pub offsets: &'a [OffsetToCommit<'a>],
}

impl Commit<'_> {
    /// Whether the client says nothing about a member.
    fn is_anonymous(&self) -> bool {
        self.generation < 0 && self.member_id.is_empty() && self.instance_id.is_none()
    }

    fn committer(&self, kind: CommitKind) -> Committer<'_> {
        Committer {
            member_id: self.member_id,
            member_epoch: self.generation,
            api_version: match kind {
                CommitKind::OffsetCommit => self.api_version,
                // Each version of TxnOffsetCommit with members can tell their epochs.
                CommitKind::TxnOffsetCommit => MEMBER_EPOCH_VERSION,
            },
        }
    }
}

/// The request that commits offsets. Each has its own rules for who may.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CommitKind {
    OffsetCommit,
    TxnOffsetCommit,
}

#[derive(Clone, Copy, Debug)]
pub struct OffsetToCommit<'a> {
    pub topic: &'a str,
    /// Zero if it is unknown.
    pub topic_id: TopicId,
    pub partition: i32,
    pub offset: i64,
    /// The leader epoch of the last consumed record, or -1.
    pub leader_epoch: i32,
    /// Any text, which the client gets back with the offset.
    pub metadata: &'a str,
}

impl GroupShard {
    /// Commits offsets. Returns a result for each.
    ///
    /// # Errors
    /// The error for all offsets, if the client may not commit now.
    pub fn commit(
        &mut self,
        commit: &Commit<'_>,
        turn: &mut GroupTurn,
    ) -> Result<Vec<ErrorCode>, ErrorCode> {
        let image = turn.image().clone();
        let checked = self.check_commit(commit, CommitKind::OffsetCommit, &image)?;
        let context = ClassicContext { now: turn.now(), image: &image, settings: &self.settings };
        // A commit counts as a heartbeat.
        if let Some(Group::Classic(group)) = self.groups.get(commit.group_id)
            && matches!(group.state(), State::Stable | State::PreparingRebalance)
        {
            carry_out(commit.group_id, group.extend_session(commit.member_id, &context), turn);
        }
        Ok(self.write_offsets(commit, checked.as_deref(), false, turn))
    }

    /// Commits offsets that a mirror has read at its source, and marks them as copied.
    ///
    /// # Errors
    /// As for [`Self::commit`].
    pub fn commit_copies(
        &mut self,
        commit: &Commit<'_>,
        turn: &mut GroupTurn,
    ) -> Result<Vec<ErrorCode>, ErrorCode> {
        let image = turn.image().clone();
        let checked = self.check_commit(commit, CommitKind::OffsetCommit, &image)?;
        Ok(self.write_offsets(commit, checked.as_deref(), true, turn))
    }

    /// Commits offsets as part of the producer's open transaction: they take effect when that is
    /// committed. Returns a result for each.
    ///
    /// # Errors
    /// The error for all offsets, if the client may not commit now: GROUP_ID_NOT_FOUND and
    /// STALE_MEMBER_EPOCH even if the version of the request does not have them.
    pub fn commit_in_transaction(
        &mut self,
        commit: &Commit<'_>,
        producer: Producer,
        turn: &mut GroupTurn,
    ) -> Result<Vec<ErrorCode>, ErrorCode> {
        let image = turn.image().clone();
        let checked = self.check_commit(commit, CommitKind::TxnOffsetCommit, &image)?;
        turn.in_transaction(producer);
        Ok(self.write_offsets(commit, checked.as_deref(), false, turn))
    }

    /// Writes the offsets that passed the checks. Returns a result for each.
    fn write_offsets(
        &self,
        commit: &Commit<'_>,
        checked: Option<&[Result<(), ErrorCode>]>,
        are_copies: bool,
        turn: &mut GroupTurn,
    ) -> Vec<ErrorCode> {
        let now_ms = turn.now().wall_time_ms;
        let expire_timestamp = match commit.retention_ms {
            -1 => -1,
            retention_ms => now_ms.saturating_add(retention_ms),
        };
        let metadata_size_max = self.settings.offset_metadata_max_bytes;
        // A cluster that was adopted at level 0 may return to a Kafka that cannot read topic IDs.
        let has_topic_ids = turn.image().features.level(GROUP_VERSION) > 0;
        let results = (0..).zip(commit.offsets).map(|(number, offset)| {
            if let Some(Err(error)) = checked.and_then(|checked| checked.get(number)) {
                return *error;
            }
            // As in Kafka, the limit counts UTF-16 units, although its name says bytes.
            if offset.metadata.encode_utf16().count() > metadata_size_max {
                return ErrorCode::OffsetMetadataTooLarge;
            }
            let key = offset_key(commit.group_id, offset.topic, offset.partition);
            // Versions without tagged fields leave it out.
            let mark = turn.image().mirrors.topic(offset.topic).map(|_| UnknownTaggedField {
                tag: COPIED_TAG,
                data: Bytes::from_static(if are_copies { &[1] } else { &[0] }),
            });
            let value = OffsetCommitValue {
                offset: offset.offset,
                leader_epoch: offset.leader_epoch,
                metadata: offset.metadata.into(),
                commit_timestamp: now_ms,
                expire_timestamp,
                topic_id: if has_topic_ids { offset.topic_id } else { TopicId::ZERO },
                unknown_tagged_fields: Vec::from_iter(mark),
            };
            write(&GroupRecord::Offset(key, Some(value)), turn);
            ErrorCode::None
        });
        results.collect()
    }

    /// Checks whether the client may commit. Returns a result for each offset if they can differ.
    fn check_commit(
        &self,
        commit: &Commit<'_>,
        kind: CommitKind,
        image: &MetadataImage,
    ) -> Result<Option<Vec<Result<(), ErrorCode>>>, ErrorCode> {
        let is_transactional = kind == CommitKind::TxnOffsetCommit;
        let knows_missing_groups = is_transactional || commit.api_version >= GROUP_NOT_FOUND_FROM;
        match self.groups.get(commit.group_id) {
            Some(Group::Share(_)) => Err(ErrorCode::GroupIdNotFound),
            // A producer need not say for which member it commits. Fencing its transactional id
            // keeps former members out then.
            Some(_) if is_transactional && commit.is_anonymous() => Ok(None),
            Some(Group::Classic(group)) => check_classic_commit(group, commit, kind).map(|()| None),
            Some(Group::Consumer(group)) => {
                check_consumer_commit(group, commit, kind, image).map(Some)
            }
            Some(Group::Streams(group)) => {
                let partitions = commit.offsets.iter().map(|it| (it.topic, it.partition));
                group.check_commit(&commit.committer(kind), partitions).map(Some)
            }
            // Clients that are not members may commit offsets of a group that does not exist.
            None if commit.generation >= 0 && knows_missing_groups => {
                Err(ErrorCode::GroupIdNotFound)
            }
            None if commit.generation >= 0 => Err(ErrorCode::IllegalGeneration),
            None if self.groups.len() >= GROUPS_PER_SHARD_MAX => {
                Err(ErrorCode::GroupMaxSizeReached)
            }
            None => Ok(None),
        }
    }

    /// Deletes offsets of a group. Returns a result for each partition.
    ///
    /// # Errors
    /// GROUP_ID_NOT_FOUND; NON_EMPTY_GROUP if the members are not consumers, so that the broker
    /// cannot know which topics they use.
    pub fn delete_offsets(
        &mut self,
        group_id: &str,
        partitions: &[(&str, i32)],
        turn: &mut GroupTurn,
    ) -> Result<Vec<ErrorCode>, ErrorCode> {
        let group = self.groups.get(group_id).filter(|group| !matches!(group, Group::Share(_)));
        let group = group.ok_or(ErrorCode::GroupIdNotFound)?;
        if let Group::Classic(group) = group
            && !group.is_empty()
            && !group.is_of_consumers()
        {
            return Err(ErrorCode::NonEmptyGroup);
        }
        let results = partitions.iter().map(|(topic, partition)| {
            if group.is_subscribed(topic) {
                return ErrorCode::GroupSubscribedToTopic;
            }
            let is_held = self.offsets.get(group_id, topic, *partition).is_some()
                || self.offsets.is_pending(group_id, topic, *partition);
            if is_held {
                write(&offset_tombstone(group_id, topic, *partition), turn);
            }
            ErrorCode::None
        });
        Ok(results.collect())
    }

    /// Deletes a group without members, and its offsets.
    ///
    /// # Errors
    /// GROUP_ID_NOT_FOUND, or NON_EMPTY_GROUP. The state of a share group has to be deleted first;
    /// if some is left, the error is one on which the client tries again.
    pub fn delete_group(&mut self, group_id: &str, turn: &mut GroupTurn) -> Result<(), ErrorCode> {
        let group = self.groups.get(group_id).ok_or(ErrorCode::GroupIdNotFound)?;
        if !group.is_empty() {
            return Err(ErrorCode::NonEmptyGroup);
        }
        if matches!(group, Group::Share(group) if group.topics_with_state().next().is_some()) {
            return Err(ErrorCode::CoordinatorLoadInProgress);
        }
        for (topic, partition) in self.offsets.partitions(group_id) {
            write(&offset_tombstone(group_id, &topic, partition), turn);
        }
        group.remove(group_id, turn);
        Ok(())
    }
}

/// Checks a commit to a consumer group. Returns a result for each offset.
///
/// # Errors
/// The error for all offsets.
fn check_consumer_commit(
    group: &ConsumerGroup,
    commit: &Commit<'_>,
    kind: CommitKind,
    image: &MetadataImage,
) -> Result<Vec<Result<(), ErrorCode>>, ErrorCode> {
    let committable = group.check_commit(&commit.committer(kind))?;
    let check = commit.offsets.iter().map(|offset| {
        let id = if offset.topic_id.is_zero() {
            image.topic(offset.topic).map_or(offset.topic_id, |topic| topic.id)
        } else {
            offset.topic_id
        };
        committable.check(Some(&id), offset.partition)
    });
    Ok(check.collect())
}

/// Checks who may commit offsets of a classic group, by Kafka's rules.
fn check_classic_commit(
    group: &ClassicGroup,
    commit: &Commit<'_>,
    kind: CommitKind,
) -> Result<(), ErrorCode> {
    if commit.generation < 0 && group.is_empty() {
        // An admin tool, or a consumer that assigns its partitions itself.
        return Ok(());
    }
    if commit.is_anonymous() {
        return Err(ErrorCode::UnknownMemberId);
    }
    group.check_member(commit.member_id, commit.instance_id)?;
    if commit.generation != group.generation() {
        return Err(ErrorCode::IllegalGeneration);
    }
    match group.state() {
        // A producer may finish its transaction during a rebalance.
        State::CompletingRebalance if kind == CommitKind::OffsetCommit => {
            Err(ErrorCode::RebalanceInProgress)
        }
        _ => Ok(()),
    }
}

fn offset_key(group: &str, topic: &str, partition: i32) -> OffsetCommitKey {
    OffsetCommitKey { group: group.into(), topic: topic.into(), partition }
}

pub(super) fn offset_tombstone(group: &str, topic: &str, partition: i32) -> GroupRecord {
    GroupRecord::Offset(offset_key(group, topic, partition), None)
}
