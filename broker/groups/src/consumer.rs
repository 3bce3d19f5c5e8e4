//! Consumer groups (KIP-848, `group.protocol=consumer`). [`membership`](crate::membership) explains
//! their epochs, and how members move towards their targets.
//!
//! A member gets a partition only if no other member holds it. A member that does not revoke in
//! time, or sends no heartbeats, is removed.
//!
//! [`ConsumerGroup::heartbeat`] and the other requests read the group and return a
//! [`ConsumerDecision`]; only [`ConsumerGroup::replay`] of the decision's records changes the
//! group. A new group is `ConsumerGroup::new`, and exists once its first record is written.
//!
//! Differences from Kafka: assignments are made and regular expressions resolved within the
//! request, not in the background; a regular expression is resolved against all topics, and those
//! that a member may not describe are then hidden from that member.

pub(crate) mod classic_members;
pub mod heartbeat;
pub mod leave;
pub mod member;
pub(crate) mod migration;
pub(crate) mod overlay;
pub mod records;
pub mod requests;
pub(crate) mod subscription;
pub(crate) mod subscription_counts;
pub(crate) mod target;

#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, HashMap};

use ottla_common::types::TopicId;
use ottla_metadata::config::broker::ConsumerGroupsConfig;
use ottla_metadata::image::Overrides;
use ottla_metadata::limits::MEMBERS_PER_GROUP_MAX;
use ottla_protocol::wire::KafkaString;

use super::assignors::Assignor;
use super::decision::{GroupContext, GroupDecision};
use crate::membership::epochs::{GroupEpochs, GroupState};
use crate::membership::roster::Roster;
use member::ConsumerMember;
use ottla_machine::TimerChange;
use records::ConsumerGroupRecord;
use subscription_counts::SubscriptionCounts;
use target::Regexes;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerGroupSettings {
    /// `group.consumer.assignors`; the first one is the default.
    pub assignors: Vec<Assignor>,
    /// `group.consumer.heartbeat.interval.ms`.
    pub heartbeat_interval_ms: i32,
    /// `group.consumer.session.timeout.ms`.
    pub session_timeout_ms: i32,
    /// `group.consumer.assignment.interval.ms`.
    pub assignment_interval_ms: i32,
    /// `group.consumer.max.size`, and never more than [`MEMBERS_PER_GROUP_MAX`].
    pub size_max: usize,
    /// Whether the members of a classic group may change to the consumer protocol one by one.
    pub may_upgrade: bool,
    /// Whether a group becomes a classic one when its last member of the consumer protocol leaves.
    pub may_downgrade: bool,
}

impl Default for ConsumerGroupSettings {
    /// Kafka's defaults.
    fn default() -> Self {
        Self {
            assignors: vec![Assignor::Uniform, Assignor::Range],
            heartbeat_interval_ms: 5_000,
            session_timeout_ms: 45_000,
            assignment_interval_ms: 1_000,
            size_max: MEMBERS_PER_GROUP_MAX,
            may_upgrade: true,
            may_downgrade: true,
        }
    }
}

impl ConsumerGroupSettings {
    pub fn new(config: &ConsumerGroupsConfig) -> Self {
        let assignors = config.assignors.iter().filter_map(|name| Assignor::from_name(name));
        Self {
            assignors: assignors.collect(),
            heartbeat_interval_ms: config.heartbeat_interval_ms,
            session_timeout_ms: config.session_timeout_ms,
            assignment_interval_ms: config.assignment_interval_ms,
            size_max: usize::try_from(config.max_size)
                .unwrap_or(usize::MAX)
                .min(MEMBERS_PER_GROUP_MAX),
            may_upgrade: config.may_upgrade,
            may_downgrade: config.may_downgrade,
        }
    }

    /// Applies the configs of one group. Ignores invalid values.
    pub fn apply(&mut self, overrides: &Overrides) {
        let settings = [
            ("consumer.heartbeat.interval.ms", &mut self.heartbeat_interval_ms),
            ("consumer.session.timeout.ms", &mut self.session_timeout_ms),
            ("consumer.assignment.interval.ms", &mut self.assignment_interval_ms),
        ];
        for (key, setting) in settings {
            let value = overrides.get(key).and_then(|value| value.trim().parse().ok());
            *setting = value.filter(|value| *value >= 0).unwrap_or(*setting);
        }
    }
}

/// What consumer groups may look at. The settings are those of the group.
pub type ConsumerContext<'a> = GroupContext<'a, ConsumerGroupSettings>;

/// What consumer groups decide.
pub type ConsumerDecision<R = ()> = GroupDecision<R, ConsumerGroupRecord, ConsumerTimer>;

/// The timers of one consumer group. When one is due, its member is removed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConsumerTimer {
    /// The member has sent no heartbeat for its session timeout.
    Session(KafkaString),
    /// The member has not revoked partitions within its rebalance timeout.
    Rebalance(KafkaString),
    /// The member, of the classic protocol, has not joined again in time.
    Join(KafkaString),
    /// The member, of the classic protocol, has not sent SyncGroup in time.
    Sync(KafkaString),
}

#[derive(Clone, Debug, PartialEq)]
pub struct ConsumerGroup {
    id: KafkaString,
    epochs: GroupEpochs,
    members: Roster<ConsumerMember>,
    /// How many of `members` ask for each topic name, regular expression and assignor.
    counts: SubscriptionCounts,
    /// The topics that each subscribed regular expression matches.
    regexes: Regexes,
    /// The member that holds each partition.
    holders: HashMap<(TopicId, i32), KafkaString>,
    /// Topics may have changed since the metadata hash was computed. Not stored in the log.
    has_stale_topics: bool,
    /// Members of the classic protocol that were asked to join again. Not stored in the log.
    rejoin_requested: BTreeSet<KafkaString>,
}

impl ConsumerGroup {
    /// A group without members.
    pub fn new(id: &KafkaString) -> Self {
        Self {
            id: id.detached(),
            epochs: GroupEpochs::default(),
            members: Roster::default(),
            counts: SubscriptionCounts::default(),
            regexes: Regexes::new(),
            holders: HashMap::new(),
            has_stale_topics: true,
            rejoin_requested: BTreeSet::new(),
        }
    }

    pub fn id(&self) -> &KafkaString {
        &self.id
    }

    pub fn epoch(&self) -> i32 {
        self.epochs.group
    }

    pub(crate) fn epochs(&self) -> &GroupEpochs {
        &self.epochs
    }

    pub(crate) fn roster(&self) -> &Roster<ConsumerMember> {
        &self.members
    }

    pub fn members(&self) -> impl Iterator<Item = &ConsumerMember> {
        self.members.values()
    }

    pub fn member(&self, id: &str) -> Option<&ConsumerMember> {
        self.members.get(id)
    }

    pub fn state(&self) -> GroupState {
        self.members.state(&self.epochs)
    }

    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Whether any member subscribes to a topic.
    pub(crate) fn is_subscribed(&self, topic: &str) -> bool {
        let mut regexes = self.counts.regexes.keys().filter_map(|regex| self.regexes.get(regex));
        self.counts.names.contains_key(topic)
            || regexes.any(|resolved| resolved.topics.contains(topic))
    }

    #[cfg(test)]
    pub(crate) fn subscribed_topics(&self) -> BTreeSet<&KafkaString> {
        let overlay = overlay::Overlay { group: self, member: None, gone: None };
        target::all_names(&overlay, &self.regexes)
    }

    /// Notes that topics have changed. If the change may concern the group, the next heartbeat
    /// checks its topics.
    pub fn topics_changed<'a>(&mut self, names: impl IntoIterator<Item = &'a str>) {
        let has_regexes = !self.regexes.is_empty();
        let counts = &self.counts;
        self.has_stale_topics |=
            names.into_iter().any(|name| has_regexes || counts.names.contains_key(name));
    }

    /// Notes that a heartbeat has checked the group's topics. Unless its decision has a new epoch,
    /// nothing relevant has changed, and the next heartbeat need not check again. With a new
    /// epoch, only the replay of its record clears the flag, so a failed append repeats the check.
    pub fn topics_checked<R>(&mut self, decision: &ConsumerDecision<R>) {
        let is_epoch =
            |record: &ConsumerGroupRecord| matches!(record, ConsumerGroupRecord::Group(_, Some(_)));
        self.has_stale_topics &= decision.records.iter().any(is_epoch);
    }

    /// Notes which topics a member may not see, for the assignments that heartbeats of others make.
    /// A member that is only joining is noted with its next heartbeat.
    pub(crate) fn hide_topics(&mut self, member_id: &str, topics: BTreeSet<KafkaString>) {
        if let Some(member) = self.members.unrecorded(member_id) {
            member.hidden_topics = topics;
        }
    }

    /// Notes that a member of the classic protocol has joined again.
    pub(crate) fn rejoined(&mut self, member_id: &str) {
        self.rejoin_requested.remove(member_id);
    }

    /// Starts the members' timers after a new leader has replayed the log. Sets full session
    /// timeouts, since the last heartbeats are unknown.
    pub fn loaded(&mut self, context: &ConsumerContext<'_>) -> ConsumerDecision {
        self.has_stale_topics = true;
        self.rejoin_requested.clear();
        let mut timers = Vec::new();
        for member in self.members.values() {
            let session = ConsumerTimer::Session(member.id.clone());
            let classic = member.classic.as_ref().map(|classic| classic.session_timeout_ms);
            let timeout_ms = classic.unwrap_or(context.settings.session_timeout_ms);
            timers.push(TimerChange::Set(session, context.deadline(timeout_ms)));
            // A classic member that has to revoke gets a `Join` timer with its next heartbeat.
            if classic.is_none() && member.progress.is_revoking() {
                let rebalance = ConsumerTimer::Rebalance(member.id.clone());
                let deadline_ms = context.deadline(member.rebalance_timeout_ms);
                timers.push(TimerChange::Set(rebalance, deadline_ms));
            }
        }
        ConsumerDecision::new((), Vec::new(), timers)
    }
}

/// All timers that may be set for a member.
fn member_timers(id: &KafkaString) -> [ConsumerTimer; 4] {
    [
        ConsumerTimer::Session(id.clone()),
        ConsumerTimer::Rebalance(id.clone()),
        ConsumerTimer::Join(id.clone()),
        ConsumerTimer::Sync(id.clone()),
    ]
}
