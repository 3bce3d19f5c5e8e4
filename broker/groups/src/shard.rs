//! The state machine over one partition of `__consumer_offsets`: all groups of the partition,
//! whatever their kind, and their committed offsets. Handlers call its public methods with a turn;
//! each finds the group and carries out its decision.
//!
//! A `Turn` supplies the time and the metadata image, and collects records, timers and answers;
//! `carry_out` adds a group's decision to it. After the call, the runtime (`internal_topics`)
//! appends the records and applies them with `replay`. A *ticket* identifies a request that may be
//! answered in a later turn.

mod consumers;
mod decisions;
mod expiry;
mod group;
mod history;
mod member_timers;
mod migration;
mod offset_requests;
mod progress;
mod reads;
mod share;
mod streams;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_diagnostics::report::GroupChange;
use ottla_metadata::dynamic_config::DynamicConfig;
use ottla_metadata::image::{MetadataImage, Overrides};
use ottla_metadata::limits::GROUPS_PER_SHARD_MAX;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::heartbeat::HeartbeatRequest;
use ottla_protocol::messages::leave_group::request::MemberIdentity;
use ottla_protocol::messages::leave_group::response::MemberResponse;
use ottla_protocol::messages::sync_group::SyncGroupRequest;

use self::decisions::{carry_out, write};
use self::history::{NotedMember, ShardHistory};
use super::classic::{
    ClassicContext, ClassicGroup, ClassicGroupRecord, ClassicTimer, JoinRequest, State, join_error,
    leave_response, sync_error,
};
use super::consumer::{ConsumerGroupSettings, ConsumerTimer};
use super::decision::GroupResponse;
use super::offsets::{GroupOffsets, OffsetKey};
use super::records::GroupRecord;
use super::settings::GroupSettings;
use crate::membership::timers::MemberTimer;
use ottla_machine::{LogPosition, Producer, Record, StateMachine, Ticket, TopicChanges, Turn};

pub use super::offsets::CommittedOffset as StoredOffset;
pub use group::Group;
pub use offset_requests::{Commit, OffsetToCommit};
pub use progress::GroupPartition;
pub use reads::{DescribedGroup, DescribedMember, FetchedOffset, ListedGroup};

/// A turn of the shard.
pub type GroupTurn = Turn<GroupTimer, GroupResponse>;

/// The timers of a shard. Those of a group carry its id, so that they are unique.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GroupTimer {
    Classic(Arc<str>, ClassicTimer),
    Consumer(Arc<str>, ConsumerTimer),
    /// Of a share or streams group.
    Member(Arc<str>, MemberTimer),
    /// Looks for expired offsets.
    Expiry,
    /// Looks for offsets of deleted topics.
    DeletedTopics,
}

pub struct GroupShard {
    settings: Arc<GroupSettings>,
    consumer_settings: Arc<ConsumerGroupSettings>,
    /// `None` in tests, in which share and streams groups have Kafka's defaults.
    dynamic: Option<DynamicConfig>,
    groups: BTreeMap<Arc<str>, Group>,
    offsets: GroupOffsets,
    /// The whole log has been replayed.
    is_loaded: bool,
    history: ShardHistory,
}

impl GroupShard {
    /// A shard without groups.
    pub fn new(settings: Arc<GroupSettings>) -> Self {
        Self {
            settings,
            consumer_settings: Arc::default(),
            dynamic: None,
            groups: BTreeMap::new(),
            offsets: GroupOffsets::default(),
            is_loaded: false,
            history: ShardHistory::default(),
        }
    }

    #[must_use]
    pub fn with_consumer_settings(self, consumer_settings: Arc<ConsumerGroupSettings>) -> Self {
        Self { consumer_settings, ..self }
    }

    #[must_use]
    pub fn with_dynamic_config(self, dynamic: DynamicConfig) -> Self {
        Self { dynamic: Some(dynamic), ..self }
    }

    pub fn group(&self, id: &str) -> Option<&Group> {
        self.groups.get(id)
    }

    /// Handles a JoinGroup, and answers it by its ticket.
    pub fn join(&mut self, join: &JoinRequest, turn: &mut GroupTurn) {
        let request = &join.request;
        let refuse = |error, turn: &mut GroupTurn| {
            let response = join_error(&request.member_id, error);
            turn.answer(join.ticket, GroupResponse::Join(response));
        };
        let timeouts = self.settings.min_session_timeout_ms..=self.settings.max_session_timeout_ms;
        let group_id = request.group_id.as_str();
        if group_id.is_empty() {
            return refuse(ErrorCode::InvalidGroupId, turn);
        }
        if !timeouts.contains(&request.session_timeout_ms) {
            return refuse(ErrorCode::InvalidSessionTimeout, turn);
        }
        match self.groups.get(group_id) {
            Some(Group::Classic(_)) => {}
            Some(Group::Consumer(group)) if !group.is_empty() => {
                return self.join_consumers(join, turn);
            }
            Some(group @ (Group::Consumer(_) | Group::Streams(_))) if group.is_empty() => {
                // A classic group replaces the empty one.
                group.remove(group_id, turn);
                self.create_classic(group_id, turn.now().wall_time_ms);
            }
            Some(_) => return refuse(ErrorCode::InconsistentGroupProtocol, turn),
            None if !join.is_new() => return refuse(ErrorCode::UnknownMemberId, turn),
            None if self.groups.len() >= GROUPS_PER_SHARD_MAX => {
                return refuse(ErrorCode::GroupMaxSizeReached, turn);
            }
            None => {
                self.create_classic(group_id, turn.now().wall_time_ms);
                // As in Kafka, so that readers of `__consumer_offsets` learn of the group.
                write(
                    &ClassicGroupRecord::of_new_group(group_id, turn.now().wall_time_ms).into(),
                    turn,
                );
            }
        }
        let image = turn.image().clone();
        let context = ClassicContext { now: turn.now(), image: &image, settings: &self.settings };
        if let Some(Group::Classic(group)) = self.groups.get_mut(group_id) {
            let (size, state) = (group.size(), group.state());
            let decision = group.join(join, &context, turn.ids());
            let has_joined = group.size() > size;
            if has_joined || state == State::Stable && group.state() != state {
                let change = if has_joined { GroupChange::Joined } else { GroupChange::Rejoined };
                let (client, reason) = (&join.client, request.reason.as_deref());
                let member =
                    NotedMember::new(&client.id, &client.host, request.rebalance_timeout_ms);
                self.history.note(group_id, change, member, reason, context.now.wall_time_ms);
            }
            carry_out(group_id, decision, turn);
        }
    }

    /// Handles a SyncGroup, and answers it by its ticket.
    pub fn sync(&mut self, request: &SyncGroupRequest, ticket: Ticket, turn: &mut GroupTurn) {
        let refuse = |error, turn: &mut GroupTurn| {
            turn.answer(ticket, GroupResponse::Sync(sync_error(error)));
        };
        let group_id = request.group_id.as_str();
        if group_id.is_empty() {
            return refuse(ErrorCode::InvalidGroupId, turn);
        }
        let image = turn.image().clone();
        let context = ClassicContext { now: turn.now(), image: &image, settings: &self.settings };
        match self.groups.get_mut(group_id) {
            Some(Group::Classic(group)) => {
                carry_out(group_id, group.sync(request, ticket, &context), turn);
            }
            Some(Group::Consumer(_)) => self.sync_consumers(request, ticket, turn),
            _ => refuse(ErrorCode::UnknownMemberId, turn),
        }
    }

    /// Handles a Heartbeat.
    ///
    /// # Errors
    /// The error for the member: REBALANCE_IN_PROGRESS if it has to join again.
    pub fn heartbeat(
        &mut self,
        request: &HeartbeatRequest,
        turn: &mut GroupTurn,
    ) -> Result<(), ErrorCode> {
        let group_id = request.group_id.as_str();
        if group_id.is_empty() {
            return Err(ErrorCode::InvalidGroupId);
        }
        let image = turn.image().clone();
        let context = ClassicContext { now: turn.now(), image: &image, settings: &self.settings };
        match self.groups.get(group_id) {
            Some(Group::Classic(group)) => {
                carry_out(group_id, group.heartbeat(request, &context), turn)
            }
            Some(Group::Consumer(_)) => self.heartbeat_consumers(request, turn),
            _ => Err(ErrorCode::UnknownMemberId),
        }
    }

    /// Handles a LeaveGroup. Returns a result for each member.
    ///
    /// # Errors
    /// INVALID_GROUP_ID.
    pub fn leave(
        &mut self,
        group_id: &str,
        members: &[MemberIdentity],
        turn: &mut GroupTurn,
    ) -> Result<Vec<MemberResponse>, ErrorCode> {
        if group_id.is_empty() {
            return Err(ErrorCode::InvalidGroupId);
        }
        let image = turn.image().clone();
        let context = ClassicContext { now: turn.now(), image: &image, settings: &self.settings };
        let unknown = Some(ErrorCode::UnknownMemberId);
        let leaving: Vec<_> =
            members.iter().map(|member| self.noted_member(group_id, &member.member_id)).collect();
        let results = match self.groups.get_mut(group_id) {
            Some(Group::Classic(group)) => {
                carry_out(group_id, group.leave(members, &context), turn)
            }
            Some(Group::Consumer(_)) => self.leave_consumers(group_id, members, turn),
            _ => members.iter().map(|member| leave_response(member, unknown)).collect(),
        };
        for ((identity, member), result) in members.iter().zip(leaving).zip(&results) {
            if let Some(member) = member.filter(|_| result.error_code == 0) {
                let (reason, now_ms) = (identity.reason.as_deref(), turn.now().wall_time_ms);
                self.history.note(group_id, GroupChange::Left, member, reason, now_ms);
            }
        }
        Ok(results)
    }

    /// A group's own configs.
    fn overrides(&self, id: &str, image: &MetadataImage) -> Arc<Overrides> {
        match &self.dynamic {
            Some(dynamic) => dynamic.at(image).group_overrides(image, id),
            None => image.group_overrides(id),
        }
    }

    fn create_classic(&mut self, id: &str, now_ms: i64) {
        let id: Arc<str> = id.into();
        self.groups.insert(id.clone(), Group::Classic(ClassicGroup::new(id, now_ms)));
    }

    /// Creates the empty group of offsets that were committed without members.
    fn ensure_group(&mut self, id: &str, now_ms: i64) {
        if !self.groups.contains_key(id) {
            self.create_classic(id, now_ms);
        }
    }

    fn replay_classic(&mut self, record: &ClassicGroupRecord) {
        let id = record.key.group.as_str();
        let Some(value) = &record.value else {
            // The group may have become a consumer group, which this tombstone does not concern.
            if matches!(self.groups.get(id), Some(Group::Classic(_))) {
                self.groups.remove(id);
            }
            return;
        };
        match self.groups.get_mut(id) {
            // A live group has state that no record holds, such as waiting requests, so it is
            // updated in place. During a load, each record replaces the group.
            Some(Group::Classic(group)) if self.is_loaded => group.replay(value),
            _ => {
                let id: Arc<str> = id.into();
                let group = ClassicGroup::from_record(id.clone(), value);
                self.groups.insert(id, Group::Classic(group));
            }
        }
    }

    fn classic_loaded(&mut self, turn: &mut GroupTurn) {
        let image = turn.image().clone();
        let context = ClassicContext { now: turn.now(), image: &image, settings: &self.settings };
        for (id, group) in &mut self.groups {
            if let Group::Classic(group) = group {
                carry_out(id, group.loaded(&context), turn);
            }
        }
    }

    fn classic_due(&mut self, id: &str, timer: &ClassicTimer, turn: &mut GroupTurn) {
        let image = turn.image().clone();
        let context = ClassicContext { now: turn.now(), image: &image, settings: &self.settings };
        if let Some(Group::Classic(group)) = self.groups.get_mut(id) {
            let (change, at_risk): (_, Vec<_>) = match timer {
                ClassicTimer::Session(member_id) => {
                    (GroupChange::SessionExpired, group.member(member_id).into_iter().collect())
                }
                _ => (GroupChange::MissedRebalance, group.members().collect()),
            };
            let at_risk = at_risk.iter().map(|it| (it.id.clone(), NotedMember::of_classic(it)));
            let at_risk: Vec<_> = at_risk.collect();
            carry_out(id, group.due(timer, &context), turn);
            for (_, member) in at_risk.into_iter().filter(|(id, _)| group.member(id).is_none()) {
                self.history.note(id, change, member, None, context.now.wall_time_ms);
            }
        }
    }
}

impl StateMachine for GroupShard {
    type Timer = GroupTimer;
    type Response = GroupResponse;

    fn replay(&mut self, record: &Record, position: LogPosition) {
        let offset = position.offset;
        match GroupRecord::decode(record) {
            Ok(GroupRecord::Offset(key, value)) => {
                if value.is_some() {
                    self.ensure_group(&key.group, position.timestamp_ms);
                }
                if let Some(value) = &value
                    && self.is_loaded
                    && position.transaction.is_none()
                {
                    self.history.note_commit(
                        OffsetKey::of(&key),
                        value.offset,
                        position.timestamp_ms,
                    );
                }
                self.offsets.replay(&key, value.as_ref(), position);
            }
            Ok(GroupRecord::Classic(record)) => self.replay_classic(&record),
            Ok(GroupRecord::Consumer(record)) => {
                self.replay_consumers(&record, position.timestamp_ms);
            }
            Ok(GroupRecord::Share(record)) => self.replay_share(&record, position.timestamp_ms),
            Ok(GroupRecord::Streams(record)) => self.replay_streams(&record, position.timestamp_ms),
            Ok(GroupRecord::Other { kind }) => {
                tracing::debug!(kind, offset, "skipped a record of an unknown type");
            }
            Err(error) => {
                tracing::error!(%error, offset, "skipped the record of a group: cannot decode it");
            }
        }
    }

    fn replay_end_of_transaction(&mut self, producer: Producer, is_committed: bool) {
        self.offsets.end_transaction(producer, is_committed, |key, committed| {
            if self.is_loaded {
                self.history.note_commit(key, committed.offset, committed.committed_at_ms);
            }
        });
    }

    fn loaded(&mut self, turn: &mut GroupTurn) {
        self.is_loaded = true;
        self.offsets.loaded();
        let groups: Vec<Arc<str>> = self.offsets.groups().cloned().collect();
        for id in groups {
            // The group's own record may have been deleted when the group expired.
            self.ensure_group(&id, turn.now().wall_time_ms);
        }
        self.classic_loaded(turn);
        self.consumers_loaded(turn);
        self.start_member_timers(turn);
        let check_interval_ms = self.settings.offsets_retention_check_interval_ms;
        turn.set_timer_in(GroupTimer::Expiry, check_interval_ms);
        // The shard was not notified of topics that were deleted while it loaded.
        turn.set_timer_in(GroupTimer::DeletedTopics, 0);
    }

    fn due(&mut self, timer: GroupTimer, turn: &mut GroupTurn) {
        match &timer {
            GroupTimer::Classic(id, timer) => self.classic_due(id, timer, turn),
            GroupTimer::Consumer(id, timer) => self.consumer_due(id, timer, turn),
            GroupTimer::Member(id, timer) => self.member_due(id, timer, turn),
            GroupTimer::Expiry => self.expire_offsets(turn),
            GroupTimer::DeletedTopics => self.delete_offsets_of_deleted_topics(turn),
        }
    }

    fn topics_changed(&mut self, changes: &TopicChanges, turn: &mut GroupTurn) {
        if !changes.deleted.is_empty() {
            self.delete_offsets_of_deleted_topics(turn);
        }
        for group in self.groups.values_mut() {
            if let Group::Consumer(group) = group {
                let deleted = changes.deleted.iter().map(|(name, _)| &**name);
                group.topics_changed(changes.changed.iter().map(|name| &**name).chain(deleted));
            }
        }
    }
}
