//! The membership of share groups (KIP-932). Their members share partitions, so an assignment
//! counts at once and nothing is revoked; [`membership`](crate::membership) explains the epochs.
//!
//! Which records are delivered is up to the partitions' leaders, and is stored in
//! `__share_group_state`. The group only knows which partitions have *state* there, and assigns no
//! others. To create or delete state, a decision hands its caller a [`StateChange`] to carry out.
//!
//! [`StateChange`]: state::StateChange

mod assignor;
pub mod heartbeat;
pub mod member;
pub mod records;
pub mod state;
mod state_partitions;

use std::collections::BTreeMap;

use ottla_metadata::config::broker::ShareGroupsConfig;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::messages::share_group_describe::response;
use ottla_protocol::wire::KafkaString;

use crate::decision::{GroupContext, GroupDecision};
use crate::membership::epochs::{GroupEpochs, GroupState};
use crate::membership::roster::Roster;
use crate::membership::timers::{MemberTimer, cancel_all};
use member::ShareMember;
use records::{ShareGroupRecord, ShareRecords};
use state::Attempt;
use state_partitions::StatePartitions;

/// What share groups may look at. The settings are those of the group.
pub type ShareContext<'a> = GroupContext<'a, ShareGroupsConfig>;

/// What share groups decide.
pub type ShareDecision<R = ()> = GroupDecision<R, ShareGroupRecord, MemberTimer>;

#[derive(Clone, Debug)]
pub struct ShareGroup {
    id: KafkaString,
    epochs: GroupEpochs,
    members: Roster<ShareMember>,
    /// How many members subscribe to each topic. Never contains 0.
    subscribers: BTreeMap<KafkaString, usize>,
    partitions: StatePartitions,
    /// The change of state that is under way. Not stored in the log.
    attempt: Option<Attempt>,
}

impl ShareGroup {
    /// A group without members and state.
    pub fn new(id: &KafkaString) -> Self {
        Self {
            id: id.detached(),
            epochs: GroupEpochs::default(),
            members: Roster::default(),
            subscribers: BTreeMap::new(),
            partitions: StatePartitions::default(),
            attempt: None,
        }
    }

    pub fn epochs(&self) -> &GroupEpochs {
        &self.epochs
    }

    pub fn roster(&self) -> &Roster<ShareMember> {
        &self.members
    }

    pub fn state(&self) -> GroupState {
        if self.members.is_empty() { GroupState::Empty } else { GroupState::Stable }
    }

    pub(crate) fn is_subscribed(&self, topic: &str) -> bool {
        self.subscribers.contains_key(topic)
    }

    /// Starts the members' timers after a new leader has replayed the log.
    pub(crate) fn loaded(&mut self, context: &ShareContext<'_>) -> ShareDecision {
        self.await_deletions_of_last_leader(context);
        let timeout_ms = context.settings.membership.session_timeout_ms;
        ShareDecision::new((), Vec::new(), self.members.timers_after_load(timeout_ms, context))
    }

    pub(crate) fn remove_member(&self, member_id: &KafkaString) -> ShareDecision {
        let mut builder = ShareRecords::new(&self.id);
        builder.remove_member(member_id);
        builder.epoch(self.epochs.next(), self.epochs.metadata_hash);
        if self.members.len() == 1 {
            // A timestamp of 0: the next member need not wait for the assignment interval.
            builder.assignment_epoch(self.epochs.next(), 0);
        }
        ShareDecision::new((), builder.records, cancel_all(member_id))
    }

    /// Removes a group without members and state.
    pub(crate) fn remove_group(&self) -> ShareDecision {
        let mut builder = ShareRecords::new(&self.id);
        builder.remove_group();
        ShareDecision::new((), builder.records, Vec::new())
    }

    /// Describes the group for ShareGroupDescribe. Leaves out deleted topics.
    pub(crate) fn describe(&self, image: &MetadataImage) -> response::DescribedGroup {
        let assignment = |member: &ShareMember| {
            let topics = member.progress.assigned.iter().filter_map(|(topic_id, partitions)| {
                Some(response::TopicPartitions {
                    topic_id: *topic_id,
                    topic_name: (&*image.topic_by_id(*topic_id)?.name).into(),
                    partitions: partitions.keys().copied().collect(),
                    unknown_tagged_fields: Vec::new(),
                })
            });
            response::Assignment { topic_partitions: topics.collect(), ..Default::default() }
        };
        let members = self.members.values().map(|member| response::Member {
            member_id: member.id.clone(),
            rack_id: member.metadata.rack_id.clone(),
            member_epoch: member.progress.epoch,
            client_id: member.metadata.client_id.clone(),
            client_host: member.metadata.client_host.clone(),
            subscribed_topic_names: member.metadata.topic_names.iter().cloned().collect(),
            assignment: assignment(member),
            unknown_tagged_fields: Vec::new(),
        });
        response::DescribedGroup {
            group_id: self.id.clone(),
            group_state: self.state().name().into(),
            group_epoch: self.epochs.group,
            assignment_epoch: self.epochs.assignment,
            assignor_name: assignor::NAME.into(),
            members: members.collect(),
            ..response::DescribedGroup::default()
        }
    }
}
