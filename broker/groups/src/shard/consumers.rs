//! Consumer groups (KIP-848) in a shard: their heartbeats, settings, timers and records.
//!
//! The shard is the state of one partition of `__consumer_offsets`. `carry_out` adds a group's
//! decision to the turn (the current call of the shard), whose records are then appended and
//! replayed.

use std::sync::Arc;

use ottla_diagnostics::report::GroupChange;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::messages::consumer_group_describe::response::DescribedGroup;
use ottla_protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use ottla_protocol::wire::KafkaString;

use super::decisions::carry_out;
use super::group::not_found;
use super::history::NotedMember;
use super::{Group, GroupShard, GroupTurn};
use crate::consumer::heartbeat::HeartbeatResult;
use crate::consumer::records::ConsumerGroupRecord;
use crate::consumer::requests::validate;
use crate::consumer::{ConsumerContext, ConsumerGroup, ConsumerGroupSettings, ConsumerTimer};
use crate::decision::{GroupClient, GroupError};
use crate::membership::progress::{LEAVE_GROUP_MEMBER_EPOCH, is_leaving};

impl GroupShard {
    /// Handles a ConsumerGroupHeartbeat.
    ///
    /// # Errors
    /// The error for the member.
    pub fn consumer_heartbeat(
        &mut self,
        request: &ConsumerGroupHeartbeatRequest,
        api_version: i16,
        client: &GroupClient,
        turn: &mut GroupTurn,
    ) -> Result<HeartbeatResult, GroupError> {
        let ConsumerGroupHeartbeatRequest { group_id, member_id, member_epoch, .. } = request;
        let joining = || NotedMember::new(&client.id, &client.host, request.rebalance_timeout_ms);
        let noted = self.change_by_heartbeat(group_id, member_id, *member_epoch, joining);
        let result = self.decide_heartbeat(request, api_version, client, turn)?;
        self.note_change(group_id, noted, turn);
        Ok(result)
    }

    fn decide_heartbeat(
        &mut self,
        request: &ConsumerGroupHeartbeatRequest,
        api_version: i16,
        client: &GroupClient,
        turn: &mut GroupTurn,
    ) -> Result<HeartbeatResult, GroupError> {
        let image = turn.image().clone();
        let settings = self.consumer_settings(&request.group_id, &image);
        validate(request, api_version, &settings)?;
        let context = ConsumerContext { now: turn.now(), image: &image, settings: &settings };
        if is_leaving(request.member_epoch) {
            let group = self.consumer_group(&request.group_id)?;
            let decision = group.leave(request, &context)?;
            // If only classic members remain, `remove_members` may downgrade the group. Its records
            // replace those of `decision`.
            let leaving = [decision.response.member_id.clone()];
            if request.member_epoch == LEAVE_GROUP_MEMBER_EPOCH
                && group.is_classic_without(&leaving)
            {
                self.remove_members(&request.group_id, &leaving, turn);
                return Ok(decision.response);
            }
            return Ok(carry_out(&request.group_id, decision, turn));
        }
        // Only in version 0 may a member join without an id; the broker then generates one.
        let with_id;
        let request = if request.member_id.is_empty() {
            let member_id = turn.ids().next_id().to_string().as_str().into();
            with_id = ConsumerGroupHeartbeatRequest { member_id, ..request.clone() };
            &with_id
        } else {
            request
        };
        let Some(Group::Consumer(group)) = self.groups.get_mut(request.group_id.as_str()) else {
            return self.create_consumer_group(request, client, &context, turn);
        };
        let mut decision = group.heartbeat(request, client, &context)?;
        // Unrecorded state: the topics that ACLs hide from this member, and whether the next
        // heartbeat has to check the subscribed topics for changes again.
        group.hide_topics(&request.member_id, std::mem::take(&mut decision.response.hidden_topics));
        group.topics_checked(&decision);
        Ok(carry_out(&request.group_id, decision, turn))
    }

    /// Describes a group for ConsumerGroupDescribe.
    ///
    /// # Errors
    /// GROUP_ID_NOT_FOUND if there is no such consumer group.
    pub fn describe_consumers(
        &self,
        group_id: &KafkaString,
        image: &MetadataImage,
    ) -> Result<DescribedGroup, GroupError> {
        let group = self.consumer_group(group_id)?;
        let settings = self.consumer_settings(group_id, image);
        Ok(group.describe(&settings, image))
    }

    fn consumer_group(&self, group_id: &KafkaString) -> Result<&ConsumerGroup, GroupError> {
        match self.groups.get(group_id.as_str()) {
            Some(Group::Consumer(group)) => Ok(group),
            found => Err(not_found(group_id, "consumer", found)),
        }
    }

    /// The settings of one group: its own configs first, then the broker's.
    pub(super) fn consumer_settings(
        &self,
        group_id: &str,
        image: &MetadataImage,
    ) -> ConsumerGroupSettings {
        let mut settings = (*self.consumer_settings).clone();
        // The only one of these broker configs that can change at run time.
        if let Some(dynamic) = &self.dynamic {
            settings.assignment_interval_ms =
                dynamic.at(image).config.groups.consumer.assignment_interval_ms;
        }
        settings.apply(&self.overrides(group_id, image));
        settings
    }

    /// Applies a record with this timestamp.
    pub(super) fn replay_consumers(&mut self, record: &ConsumerGroupRecord, timestamp_ms: i64) {
        let id = record.group_id();
        if let ConsumerGroupRecord::Group(_, None) = record {
            if matches!(self.groups.get(id.as_str()), Some(Group::Consumer(_))) {
                self.groups.remove(id.as_str());
            }
            return;
        }
        match self.groups.get_mut(id.as_str()) {
            Some(Group::Consumer(group)) => group.replay_written(record, timestamp_ms),
            // A tombstone of a group that has been removed.
            _ if record.is_tombstone() => {}
            _ => {
                let mut group = ConsumerGroup::new(id);
                group.replay_written(record, timestamp_ms);
                self.groups.insert(id.as_str().into(), Group::Consumer(group));
            }
        }
    }

    /// Sets the members' timers after a load.
    pub(super) fn consumers_loaded(&mut self, turn: &mut GroupTurn) {
        let image = turn.image().clone();
        let ids: Vec<Arc<str>> = self.groups.keys().cloned().collect();
        for id in ids {
            let settings = self.consumer_settings(&id, &image);
            if let Some(Group::Consumer(group)) = self.groups.get_mut(&id) {
                let now = turn.now();
                let context = ConsumerContext { now, image: &image, settings: &settings };
                carry_out(&id, group.loaded(&context), turn);
            }
        }
    }

    /// Removes the member whose timer is due, if the timer still applies.
    pub(super) fn consumer_due(&mut self, id: &str, timer: &ConsumerTimer, turn: &mut GroupTurn) {
        let Some(Group::Consumer(group)) = self.groups.get(id) else { return };
        if let Some(member) = group.expired_member(timer) {
            tracing::info!(group = id, ?timer, "removing a member of a consumer group: timed out");
            let change = match timer {
                ConsumerTimer::Session(_) => GroupChange::SessionExpired,
                _ => GroupChange::MissedRebalance,
            };
            let noted = self.noted_member(id, member).unwrap_or_default();
            self.history.note(id, change, noted, None, turn.now().wall_time_ms);
            let expired = [member.clone()];
            self.remove_members(id, &expired, turn);
        }
    }
}
