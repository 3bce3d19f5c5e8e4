//! Share groups (KIP-932) in a shard: their heartbeats, the changes of their state that operators
//! ask for, their settings and records.

use ottla_common::types::TopicId;
use ottla_metadata::config::broker::ShareGroupsConfig;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::limits::GROUPS_PER_SHARD_MAX;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::share_group_describe::response::DescribedGroup;
use ottla_protocol::messages::share_group_heartbeat::ShareGroupHeartbeatRequest;

use super::decisions::carry_out;
use super::group::not_found;
use super::history::NotedMember;
use super::{Group, GroupShard, GroupTurn};
use crate::decision::{GroupClient, GroupError};
use crate::share::heartbeat::{ShareReply, validate};
use crate::share::records::ShareGroupRecord;
use crate::share::state::{StartOffset, StateChange};
use crate::share::{ShareContext, ShareDecision, ShareGroup};

type Decided<R> = Result<ShareDecision<R>, GroupError>;

impl GroupShard {
    /// Handles a ShareGroupHeartbeat with a valid member id.
    ///
    /// # Errors
    /// The error for the member.
    pub fn share_heartbeat(
        &mut self,
        request: &ShareGroupHeartbeatRequest,
        client: &GroupClient,
        turn: &mut GroupTurn,
    ) -> Result<ShareReply, GroupError> {
        validate(request)?;
        let (id, epoch) = (request.group_id.as_str(), request.member_epoch);
        let joining = || NotedMember::new(&client.id, &client.host, 0);
        let noted = self.change_by_heartbeat(id, &request.member_id, epoch, joining);
        if epoch == 0 {
            self.ensure_share_group(id)?;
        }
        let reply = self.ask_share_group(id, turn, |it, at| it.heartbeat(request, client, at))?;
        self.note_change(id, noted, turn);
        Ok(reply)
    }

    /// Begins to set start offsets of partitions that exist. Creates the group if there is none.
    ///
    /// # Errors
    /// GROUP_ID_NOT_FOUND, NON_EMPTY_GROUP, or one on which the client tries again.
    pub fn alter_share_offsets(
        &mut self,
        group_id: &str,
        offsets: Vec<StartOffset>,
        turn: &mut GroupTurn,
    ) -> Result<StateChange, GroupError> {
        self.ensure_share_group(group_id)?;
        self.ask_share_group(group_id, turn, |group, at| Ok(group.alter_offsets(offsets, at)?))
    }

    /// Begins to delete a group's state of the topics that `is_doomed` selects.
    ///
    /// # Errors
    /// As for [`Self::alter_share_offsets`].
    pub fn delete_share_state(
        &mut self,
        group_id: &str,
        is_doomed: impl Fn(&TopicId) -> bool,
        turn: &mut GroupTurn,
    ) -> Result<StateChange, GroupError> {
        self.ask_share_group(group_id, turn, |group, context| {
            let topics: Vec<TopicId> = group.topics_with_state().filter(is_doomed).collect();
            Ok(group.delete_state(&topics, context)?)
        })
    }

    /// Records the outcome of a change: one result for each of its partitions.
    ///
    /// # Errors
    /// The group no longer waits for this change, so it may be without effect.
    pub fn share_state_changed(
        &mut self,
        group_id: &str,
        change: &StateChange,
        results: &[Result<(), ErrorCode>],
        turn: &mut GroupTurn,
    ) -> Result<(), GroupError> {
        self.ask_share_group(group_id, turn, |group, _| Ok(group.state_changed(change, results)?))
    }

    /// # Errors
    /// GROUP_ID_NOT_FOUND if there is no such share group.
    pub fn share_group(&self, group_id: &str) -> Result<&ShareGroup, GroupError> {
        match self.groups.get(group_id) {
            Some(Group::Share(group)) => Ok(group),
            found => Err(not_found(group_id, "share", found)),
        }
    }

    /// Describes a group for ShareGroupDescribe.
    ///
    /// # Errors
    /// As for [`Self::share_group`].
    pub fn describe_share(
        &self,
        group_id: &str,
        image: &MetadataImage,
    ) -> Result<DescribedGroup, GroupError> {
        Ok(self.share_group(group_id)?.describe(image))
    }

    /// A new group is stored before its records are, since it has to remember the change that its
    /// first decision begins.
    fn ensure_share_group(&mut self, id: &str) -> Result<(), ErrorCode> {
        if !self.groups.contains_key(id) {
            if self.groups.len() >= GROUPS_PER_SHARD_MAX {
                return Err(ErrorCode::GroupMaxSizeReached);
            }
            self.groups.insert(id.into(), Group::Share(ShareGroup::new(&id.into())));
        }
        Ok(())
    }

    /// Lets a share group decide, and carries out its decision.
    fn ask_share_group<R>(
        &mut self,
        id: &str,
        turn: &mut GroupTurn,
        decide: impl FnOnce(&mut ShareGroup, &ShareContext<'_>) -> Decided<R>,
    ) -> Result<R, GroupError> {
        let image = turn.image().clone();
        let settings = self.share_settings(id, &image);
        let context = ShareContext { now: turn.now(), image: &image, settings: &settings };
        match self.groups.get_mut(id) {
            Some(Group::Share(group)) => Ok(carry_out(id, decide(group, &context)?, turn)),
            found => Err(not_found(id, "share", found.as_deref())),
        }
    }

    /// The settings of one group: its own configs first, then the broker's.
    pub(super) fn share_settings(&self, id: &str, image: &MetadataImage) -> ShareGroupsConfig {
        let overrides = self.overrides(id, image);
        match &self.dynamic {
            Some(dynamic) => dynamic.at(image).config.groups.share.with(&overrides),
            None => ShareGroupsConfig::default().with(&overrides),
        }
    }

    /// Applies a record with this timestamp.
    pub(super) fn replay_share(&mut self, record: &ShareGroupRecord, timestamp_ms: i64) {
        let id = record.group_id();
        match self.groups.get_mut(id.as_str()) {
            Some(Group::Share(_)) if matches!(record, ShareGroupRecord::Group(_, None)) => {
                self.groups.remove(id.as_str());
            }
            Some(Group::Share(group)) => group.replay(record, timestamp_ms),
            // A tombstone of a group that has been removed.
            _ if record.is_tombstone() => {}
            _ => {
                let mut group = ShareGroup::new(id);
                group.replay(record, timestamp_ms);
                self.groups.insert(id.into(), Group::Share(group));
            }
        }
    }
}
