//! A group of the classic protocol: its members join, one of them assigns the partitions, and the
//! others get their assignments through the broker.
//!
//! ```text
//!            first JoinGroup             all have joined, or time is up
//!   Empty ─────────────────► Preparing ─────────────────────────────► Completing
//!     ▲                     Rebalance  ◄───────────────────────────── Rebalance
//!     │ nobody has joined    │  ▲        a member joins, leaves or       │
//!     └──────────────────────┘  │        does not sync in time           │ the leader's SyncGroup,
//!                               └──────────────── Stable ◄──────────────┘ once it is written
//! ```
//!
//! The group's record holds the members and assignments of a generation. It is written when the
//! leader has sent the assignments, when a static member returns under another id, and when the
//! last member has left. No record says who is joining: after a change of leadership the members
//! get errors, and join again.
//!
//! The shard, the group coordinator's state machine for one partition of `__consumer_offsets`,
//! calls the public methods. Each returns a [`ClassicDecision`]: the records, responses and timer
//! changes for the shard to carry out. A JoinGroup or SyncGroup that waits for its response is
//! called parked.

mod decision;
mod heartbeat;
mod join;
mod leave;
mod member;
mod rebalance;
mod record;
mod static_members;
mod sync;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::join_group::JoinGroupResponse;

use super::consumer_protocol::CONSUMER_PROTOCOL;
use decision::DecisionBuilder;
use ottla_machine::TimerChange;
use rebalance::InitialDelay;

pub use decision::{ClassicContext, ClassicDecision, ClassicTimer, join_error, sync_error};
pub use join::JoinRequest;
pub use leave::leave_response;
pub use member::{ClassicMember, MemberId};
pub use record::ClassicGroupRecord;

/// The first version of JoinGroup whose clients join a second time with the id that they were given
/// (KIP-394).
pub(crate) const MEMBER_ID_REQUIRED_FROM: i16 = 4;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum State {
    /// The group has no members, but it may have offsets.
    #[default]
    Empty,
    /// The group waits for its members to send JoinGroup.
    PreparingRebalance,
    /// All members have joined and wait for the leader's assignments.
    CompletingRebalance,
    /// All members have their assignments.
    Stable,
}

impl State {
    /// The name that Kafka's responses use.
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance => "PreparingRebalance",
            Self::CompletingRebalance => "CompletingRebalance",
            Self::Stable => "Stable",
        }
    }
}

#[derive(Clone, Debug)]
pub struct ClassicGroup {
    id: Arc<str>,
    state: State,
    /// Wall time of the last change of state; `None` if a record of an old format lacked it.
    state_since_ms: Option<i64>,
    protocol_type: Option<String>,
    protocol: Option<String>,
    generation: i32,
    leader: Option<MemberId>,
    members: BTreeMap<MemberId, ClassicMember>,
    /// Static members by instance id.
    static_members: BTreeMap<Arc<str>, MemberId>,
    /// Ids that were given to clients which have not joined with them yet.
    pending_joins: BTreeSet<MemberId>,
    /// Members of this generation that have not sent SyncGroup.
    pending_syncs: BTreeSet<MemberId>,
    /// How many members support each protocol.
    protocol_counts: BTreeMap<String, usize>,
    /// How many members have a parked JoinGroup.
    joining_count: usize,
    /// `Some` while the first rebalance of an empty group waits for more members.
    initial_delay: Option<InitialDelay>,
    /// The topics that members consume; `None` if the broker cannot read their subscriptions.
    subscribed_topics: Option<BTreeSet<String>>,
}

impl ClassicGroup {
    /// A group without members.
    pub fn new(id: Arc<str>, now_ms: i64) -> Self {
        Self {
            id,
            state: State::Empty,
            state_since_ms: Some(now_ms),
            protocol_type: None,
            protocol: None,
            generation: 0,
            leader: None,
            members: BTreeMap::new(),
            static_members: BTreeMap::new(),
            pending_joins: BTreeSet::new(),
            pending_syncs: BTreeSet::new(),
            protocol_counts: BTreeMap::new(),
            joining_count: 0,
            initial_delay: None,
            subscribed_topics: Some(BTreeSet::new()),
        }
    }

    pub fn id(&self) -> &Arc<str> {
        &self.id
    }

    pub fn state(&self) -> State {
        self.state
    }

    /// Wall time of the last change of state.
    pub(crate) fn state_since_ms(&self) -> Option<i64> {
        self.state_since_ms
    }

    /// For example `consumer` or `connect`; `None` for a group that only has offsets.
    pub fn protocol_type(&self) -> Option<&str> {
        self.protocol_type.as_deref()
    }

    /// The protocol that the members have agreed on: for consumers, the name of an assignor.
    pub fn protocol(&self) -> Option<&str> {
        self.protocol.as_deref()
    }

    /// Incremented by each rebalance.
    pub fn generation(&self) -> i32 {
        self.generation
    }

    pub fn members(&self) -> impl Iterator<Item = &ClassicMember> {
        self.members.values()
    }

    pub(crate) fn member(&self, id: &str) -> Option<&ClassicMember> {
        self.members.get(id)
    }

    pub fn size(&self) -> usize {
        self.members.len()
    }

    pub fn is_empty(&self) -> bool {
        self.state == State::Empty
    }

    /// Whether clients may still join with ids that they were given.
    pub(crate) fn has_pending_joins(&self) -> bool {
        !self.pending_joins.is_empty()
    }

    pub(crate) fn is_of_consumers(&self) -> bool {
        self.protocol_type.as_deref() == Some(CONSUMER_PROTOCOL)
    }

    /// Whether the broker can read which topics the members consume.
    pub(crate) fn knows_topics(&self) -> bool {
        self.subscribed_topics.is_some()
    }

    /// Whether members consume a topic. True if consumers might, but the broker cannot read it.
    pub(crate) fn is_subscribed(&self, topic: &str) -> bool {
        match &self.subscribed_topics {
            Some(topics) => topics.contains(topic),
            None => self.is_of_consumers(),
        }
    }

    /// Checks that a request comes from a current member.
    ///
    /// # Errors
    /// UNKNOWN_MEMBER_ID; FENCED_INSTANCE_ID if another client has taken over the instance id.
    pub(crate) fn check_member(
        &self,
        id: &str,
        instance_id: Option<&str>,
    ) -> Result<(), ErrorCode> {
        if let Some(instance_id) = instance_id {
            match self.static_members.get(instance_id) {
                None => return Err(ErrorCode::UnknownMemberId),
                Some(known) if &**known != id => return Err(ErrorCode::FencedInstanceId),
                Some(_) => {}
            }
        }
        let is_member = self.members.contains_key(id);
        if is_member { Ok(()) } else { Err(ErrorCode::UnknownMemberId) }
    }

    /// Starts the timers of a group that was loaded: heartbeats are due from all members. A record
    /// without a leader was written in the middle of a rebalance, which starts again.
    pub fn loaded(&mut self, context: &ClassicContext<'_>) -> ClassicDecision {
        let mut decision = DecisionBuilder::new(context);
        for member in self.members.values() {
            expect_heartbeat(member, &mut decision);
        }
        let was_complete = self.members.is_empty() || self.leader.is_some();
        if !was_complete || self.members.len() > context.settings.max_size {
            self.prepare_rebalance(&mut decision);
        }
        decision.finish(())
    }

    /// Handles a timer that is due.
    pub fn due(&mut self, timer: &ClassicTimer, context: &ClassicContext<'_>) -> ClassicDecision {
        let mut decision = DecisionBuilder::new(context);
        match timer {
            ClassicTimer::Session(member_id) => self.session_timeout(member_id, &mut decision),
            ClassicTimer::Join => self.join_timeout(&mut decision),
            ClassicTimer::Sync => self.sync_timeout(&mut decision),
            ClassicTimer::WriteEmpty => self.write_empty(&mut decision),
            ClassicTimer::Rebalance => self.rebalance_after_downgrade(&mut decision),
        }
        decision.finish(())
    }

    /// Hands the members over to a consumer group: cancels all timers, and answers parked requests
    /// so that their clients join there.
    pub fn upgrade(&mut self, context: &ClassicContext<'_>) -> ClassicDecision {
        let mut decision = DecisionBuilder::new(context);
        self.timers().for_each(|timer| decision.cancel_timer(timer));
        let ids: Vec<MemberId> = self.members.keys().cloned().collect();
        for id in ids {
            let Some(mut member) = self.members.remove(&id) else { continue };
            let rejoin = join_error(&id, ErrorCode::RebalanceInProgress);
            self.answer_join(&mut member, rejoin, &mut decision);
            member.fail_sync(ErrorCode::RebalanceInProgress, &mut decision);
            self.members.insert(id, member);
        }
        decision.finish(())
    }

    /// Removes a group without members: writes its tombstone and cancels its timers.
    pub fn remove_group(&self) -> ClassicDecision {
        let timers = self.timers().map(TimerChange::Cancel).collect();
        ClassicDecision::new((), vec![ClassicGroupRecord::new(&self.id, None)], timers)
    }

    /// All timers that may be set.
    fn timers(&self) -> impl Iterator<Item = ClassicTimer> {
        let ids = self.members.keys().chain(&self.pending_joins);
        let sessions = ids.map(|id| ClassicTimer::Session(id.clone()));
        sessions.chain([ClassicTimer::Join, ClassicTimer::Sync, ClassicTimer::WriteEmpty])
    }

    fn transition(&mut self, state: State, decision: &DecisionBuilder<'_>) {
        self.state = state;
        self.state_since_ms = Some(decision.now().wall_time_ms);
    }

    fn add_member(&mut self, member: ClassicMember) {
        self.count_protocols(&member);
        if let Some(instance_id) = &member.instance_id {
            self.static_members.insert(instance_id.clone(), member.id.clone());
        }
        self.leader.get_or_insert_with(|| member.id.clone());
        self.joining_count += usize::from(member.is_joining());
        self.pending_joins.remove(&member.id);
        self.members.insert(member.id.clone(), member);
    }

    /// Removes a member, or a member id that was assigned but has not joined yet. Its parked
    /// requests are answered with UNKNOWN_MEMBER_ID.
    fn remove_member(&mut self, id: &str, decision: &mut DecisionBuilder<'_>) {
        self.pending_joins.remove(id);
        self.pending_syncs.remove(id);
        if let Some((id, mut member)) = self.members.remove_entry(id) {
            let unknown = join_error(&id, ErrorCode::UnknownMemberId);
            self.answer_join(&mut member, unknown, decision);
            member.fail_sync(ErrorCode::UnknownMemberId, decision);
            self.uncount_protocols(&member);
            if let Some(instance_id) = &member.instance_id
                && self.static_members.get(instance_id) == Some(&id)
            {
                self.static_members.remove(instance_id);
            }
            if self.leader.as_ref() == Some(&id) {
                self.leader = self.members.keys().next().cloned();
            }
        }
        decision.cancel_timer(ClassicTimer::Session(id.into()));
    }

    fn count_protocols(&mut self, member: &ClassicMember) {
        for name in member.protocol_names() {
            *self.protocol_counts.entry(name.to_owned()).or_default() += 1;
        }
    }

    fn uncount_protocols(&mut self, member: &ClassicMember) {
        for name in member.protocol_names() {
            if let Some(count) = self.protocol_counts.get_mut(name) {
                *count -= 1;
            }
        }
        self.protocol_counts.retain(|_, count| *count > 0);
    }

    /// Answers a member's JoinGroup, if one is parked.
    fn answer_join(
        &mut self,
        member: &mut ClassicMember,
        response: JoinGroupResponse,
        decision: &mut DecisionBuilder<'_>,
    ) {
        if let Some(ticket) = member.joining.take() {
            self.joining_count -= 1;
            decision.answer_join(ticket, response);
        }
    }
}

/// Starts a member's session timeout again.
fn expect_heartbeat(member: &ClassicMember, decision: &mut DecisionBuilder<'_>) {
    let timeout_ms = u64::try_from(member.session_timeout_ms).unwrap_or(0);
    decision.set_timer(ClassicTimer::Session(member.id.clone()), timeout_ms);
}
