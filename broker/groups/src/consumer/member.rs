//! A member of a consumer group: its subscription, its epoch and the partitions that it owns.
//!
//! It is stored as two records: its metadata (client and subscription), and its progress (epochs,
//! state and partitions). Its target is its part of the group's target assignment.

use std::collections::{BTreeMap, BTreeSet};

use ottla_common::types::TopicId;
use ottla_protocol::messages::records::consumer_group_current_member_assignment::{
    ConsumerGroupCurrentMemberAssignmentValue, TopicPartitions,
};
use ottla_protocol::messages::records::consumer_group_member_metadata::{
    ClassicMemberMetadata, ConsumerGroupMemberMetadataValue,
};
use ottla_protocol::wire::KafkaString;

use crate::assignors::Assignment;

/// The epoch of a static member that has left and will return before its session timeout.
pub(crate) const LEAVE_GROUP_STATIC_MEMBER_EPOCH: i32 = -2;

/// The epoch in the heartbeat of a member that leaves permanently.
pub(crate) const LEAVE_GROUP_MEMBER_EPOCH: i32 = -1;

/// Partitions by topic, each with the epoch in which it was assigned. An offset commit with an
/// older epoch is refused for that partition.
pub type OwnedPartitions = BTreeMap<TopicId, BTreeMap<i32, i32>>;

/// How far a member is on its way to its target. The numbers are those of the record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MemberState {
    /// It owns the target of its epoch.
    #[default]
    Stable = 0,
    /// It has to revoke partitions first.
    UnrevokedPartitions = 1,
    /// It waits for partitions that other members have not released yet.
    UnreleasedPartitions = 2,
}

impl MemberState {
    /// The state in a record. An unknown one becomes `UnreleasedPartitions`, which makes the next
    /// heartbeat compute the state again.
    pub(crate) fn from_number(number: i8) -> Self {
        match number {
            0 => Self::Stable,
            1 => Self::UnrevokedPartitions,
            _ => Self::UnreleasedPartitions,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct ConsumerMember {
    pub id: KafkaString,
    /// Stays the same when the client of a static member restarts.
    pub instance_id: Option<KafkaString>,
    pub rack_id: Option<KafkaString>,
    pub client_id: KafkaString,
    /// Its address, as Java prints it: `/127.0.0.1`.
    pub client_host: KafkaString,
    pub topic_names: BTreeSet<KafkaString>,
    /// A regular expression for more topics; empty if there is none.
    pub topic_regex: KafkaString,
    /// The matches of `topic_regex` that ACLs do not let it describe, as of its last heartbeat. Not
    /// recorded: each heartbeat finds them again before it hands out an assignment.
    pub hidden_topics: BTreeSet<KafkaString>,
    /// How long it may take to revoke partitions.
    pub rebalance_timeout_ms: i32,
    /// The assignor that it asks for.
    pub assignor: Option<KafkaString>,
    /// The content of its JoinGroup, if it uses the classic protocol.
    pub classic: Option<ClassicMemberMetadata>,

    /// 0 at first; [`LEAVE_GROUP_STATIC_MEMBER_EPOCH`] while a static member is away.
    pub epoch: i32,
    /// The epoch that it may still send if it has missed the last response.
    pub previous_epoch: i32,
    pub state: MemberState,
    pub assigned: OwnedPartitions,
    /// Partitions that the member must revoke.
    pub revoking: OwnedPartitions,
}

impl ConsumerMember {
    /// Whether it owns its part of the target assignment of this epoch.
    pub(crate) fn is_reconciled_to(&self, epoch: i32) -> bool {
        self.state == MemberState::Stable && self.epoch == epoch
    }

    /// All partitions that no other member may get.
    pub fn held(&self) -> impl Iterator<Item = (TopicId, i32)> {
        let all = self.assigned.iter().chain(&self.revoking);
        all.flat_map(|(topic, partitions)| partitions.keys().map(|p| (*topic, *p)))
    }

    /// The partitions that it owns, without epochs.
    pub fn assignment(&self) -> Assignment {
        let plain =
            |(topic, all): (&TopicId, &BTreeMap<i32, i32>)| (*topic, all.keys().copied().collect());
        self.assigned.iter().map(plain).collect()
    }

    pub(crate) fn has_same_metadata(&self, other: &Self) -> bool {
        self.instance_id == other.instance_id
            && self.rack_id == other.rack_id
            && (&self.client_id, &self.client_host) == (&other.client_id, &other.client_host)
            && self.topic_names == other.topic_names
            && self.topic_regex == other.topic_regex
            && self.rebalance_timeout_ms == other.rebalance_timeout_ms
            && self.assignor == other.assignor
            && self.classic == other.classic
    }

    pub(crate) fn has_same_progress(&self, other: &Self) -> bool {
        (self.epoch, self.previous_epoch, self.state)
            == (other.epoch, other.previous_epoch, other.state)
            && (&self.assigned, &self.revoking) == (&other.assigned, &other.revoking)
    }

    pub(crate) fn metadata_value(&self) -> ConsumerGroupMemberMetadataValue {
        ConsumerGroupMemberMetadataValue {
            instance_id: self.instance_id.clone(),
            rack_id: self.rack_id.clone(),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            subscribed_topic_names: self.topic_names.iter().cloned().collect(),
            subscribed_topic_regex: Some(self.topic_regex.clone()),
            rebalance_timeout_ms: self.rebalance_timeout_ms,
            server_assignor: self.assignor.clone(),
            classic_member_metadata: self.classic.clone(),
            unknown_tagged_fields: Vec::new(),
        }
    }

    /// Applies its metadata record. `detached` copies a string out of the record's buffer.
    pub(crate) fn set_metadata(&mut self, value: &ConsumerGroupMemberMetadataValue) {
        let detached = |text: &Option<KafkaString>| text.as_ref().map(KafkaString::detached);
        self.instance_id = detached(&value.instance_id);
        self.rack_id = detached(&value.rack_id);
        self.client_id = value.client_id.detached();
        self.client_host = value.client_host.detached();
        let names = value.subscribed_topic_names.iter().map(KafkaString::detached);
        self.topic_names = names.collect();
        self.topic_regex = detached(&value.subscribed_topic_regex).unwrap_or_default();
        self.rebalance_timeout_ms = value.rebalance_timeout_ms;
        self.assignor = detached(&value.server_assignor);
        self.classic.clone_from(&value.classic_member_metadata);
    }

    pub(crate) fn progress_value(&self) -> ConsumerGroupCurrentMemberAssignmentValue {
        ConsumerGroupCurrentMemberAssignmentValue {
            member_epoch: self.epoch,
            previous_member_epoch: self.previous_epoch,
            state: self.state as i8,
            assigned_partitions: to_record(&self.assigned),
            partitions_pending_revocation: to_record(&self.revoking),
            unknown_tagged_fields: Vec::new(),
        }
    }

    pub fn set_progress(&mut self, value: &ConsumerGroupCurrentMemberAssignmentValue) {
        self.epoch = value.member_epoch;
        self.previous_epoch = value.previous_member_epoch;
        self.state = MemberState::from_number(value.state);
        self.assigned = from_record(&value.assigned_partitions, value.member_epoch);
        self.revoking = from_record(&value.partitions_pending_revocation, value.member_epoch);
    }

    /// Applies the tombstone of its progress.
    pub(crate) fn forget_progress(&mut self) {
        (self.epoch, self.previous_epoch, self.state) = (0, 0, MemberState::Stable);
        self.assigned.clear();
        self.revoking.clear();
    }
}

fn to_record(owned: &OwnedPartitions) -> Vec<TopicPartitions> {
    let topic = |(topic_id, partitions): (&TopicId, &BTreeMap<i32, i32>)| TopicPartitions {
        topic_id: *topic_id,
        partitions: partitions.keys().copied().collect(),
        assignment_epochs: Some(partitions.values().copied().collect()),
        unknown_tagged_fields: Vec::new(),
    };
    owned.iter().map(topic).collect()
}

/// Old records lack assignment epochs. The member's epoch replaces them: it is their upper bound.
fn from_record(topics: &[TopicPartitions], member_epoch: i32) -> OwnedPartitions {
    let mut owned = OwnedPartitions::new();
    for topic in topics.iter().filter(|topic| !topic.partitions.is_empty()) {
        let epochs = topic.assignment_epochs.as_deref().unwrap_or_default();
        let epochs = epochs.iter().copied().chain(std::iter::repeat(member_epoch));
        let partitions = topic.partitions.iter().copied().zip(epochs);
        owned.entry(topic.topic_id).or_default().extend(partitions);
    }
    owned
}
