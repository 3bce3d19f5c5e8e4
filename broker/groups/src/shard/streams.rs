//! Streams groups (KIP-1071) in a shard: their heartbeats, settings and records.

use ottla_metadata::config::broker::StreamsGroupsConfig;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::limits::GROUPS_PER_SHARD_MAX;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::streams_group_describe::response::DescribedGroup;

use super::decisions::carry_out;
use super::group::not_found;
use super::history::NotedMember;
use super::{Group, GroupShard, GroupTurn};
use crate::decision::GroupError;
use crate::membership::progress::is_leaving;
use crate::membership::sender::unknown_member;
use crate::streams::heartbeat::{StreamsHeartbeat, StreamsReply};
use crate::streams::records::StreamsGroupRecord;
use crate::streams::validation::validate;
use crate::streams::{StreamsContext, StreamsGroup};

impl GroupShard {
    /// Handles a StreamsGroupHeartbeat whose topology has valid topic names.
    ///
    /// # Errors
    /// The error for the member.
    pub fn streams_heartbeat(
        &mut self,
        heartbeat: StreamsHeartbeat<'_>,
        turn: &mut GroupTurn,
    ) -> Result<StreamsReply, GroupError> {
        let StreamsHeartbeat { request, client, .. } = heartbeat;
        validate(request)?;
        let (id, epoch) = (request.group_id.as_str(), request.member_epoch);
        let image = turn.image().clone();
        let settings = self.streams_settings(id, &image);
        let context = StreamsContext { now: turn.now(), image: &image, settings: &settings };
        let joining = || NotedMember::new(&client.id, &client.host, request.rebalance_timeout_ms);
        let noted = self.change_by_heartbeat(id, &request.member_id, epoch, joining);
        let is_full = self.groups.len() >= GROUPS_PER_SHARD_MAX;
        let decision = match self.groups.get_mut(id) {
            Some(Group::Streams(group)) if is_leaving(epoch) => group.leave(request)?,
            Some(Group::Streams(group)) => group.heartbeat(heartbeat, &context)?,
            None if epoch == 0 && is_full => return Err(ErrorCode::GroupMaxSizeReached.into()),
            // The group has expired between two heartbeats. Kafka answers GROUP_ID_NOT_FOUND, which
            // ends the application; after UNKNOWN_MEMBER_ID it joins again.
            None if epoch > 0 => return Err(unknown_member(id, &request.member_id)),
            found if epoch == 0 && found.as_deref().is_none_or(is_replaceable) => {
                let mut group = StreamsGroup::new(&request.group_id);
                let decision = group.heartbeat(heartbeat, &context)?;
                if let Some(classic) = found {
                    classic.remove(id, turn);
                }
                // It is stored before its records are, for what the member has reported.
                self.groups.insert(id.into(), Group::Streams(group));
                decision
            }
            found => return Err(not_found(id, "streams", found.as_deref())),
        };
        self.note_change(id, noted, turn);
        Ok(carry_out(id, decision, turn))
    }

    /// Describes a group for StreamsGroupDescribe.
    ///
    /// # Errors
    /// GROUP_ID_NOT_FOUND if there is no such streams group.
    pub fn describe_streams(
        &self,
        group_id: &str,
        image: &MetadataImage,
    ) -> Result<DescribedGroup, GroupError> {
        match self.groups.get(group_id) {
            Some(Group::Streams(group)) => Ok(group.describe(image)),
            found => Err(not_found(group_id, "streams", found)),
        }
    }

    /// The settings of one group: its own configs first, then the broker's.
    pub(super) fn streams_settings(&self, id: &str, image: &MetadataImage) -> StreamsGroupsConfig {
        let overrides = self.overrides(id, image);
        match &self.dynamic {
            Some(dynamic) => dynamic.at(image).config.groups.streams.with(&overrides),
            None => StreamsGroupsConfig::default().with(&overrides),
        }
    }

    /// Applies a record with this timestamp.
    pub(super) fn replay_streams(&mut self, record: &StreamsGroupRecord, timestamp_ms: i64) {
        let id = record.group_id();
        match self.groups.get_mut(id.as_str()) {
            Some(Group::Streams(_)) if matches!(record, StreamsGroupRecord::Group(_, None)) => {
                self.groups.remove(id.as_str());
            }
            Some(Group::Streams(group)) => group.replay(record, timestamp_ms),
            // A tombstone of a group that has been removed.
            _ if record.is_tombstone() => {}
            _ => {
                let mut group = StreamsGroup::new(id);
                group.replay(record, timestamp_ms);
                self.groups.insert(id.into(), Group::Streams(group));
            }
        }
    }
}

/// An application changes to this protocol after all its instances have stopped, and keeps its
/// offsets.
fn is_replaceable(group: &Group) -> bool {
    matches!(group, Group::Classic(classic) if classic.is_empty())
}
