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
use crate::membership::progress::{MemberState, OwnedPartitions, Progress, add_owned};
use crate::membership::roster::GroupMember;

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
    pub progress: Progress<TopicId>,
}

impl GroupMember for ConsumerMember {
    type Key = TopicId;

    const KIND: &'static str = "consumer";

    fn new(id: KafkaString) -> Self {
        Self { id, rebalance_timeout_ms: -1, ..Self::default() }
    }

    fn renamed(&self, id: KafkaString) -> Self {
        Self { id, ..self.clone() }
    }

    fn id(&self) -> &KafkaString {
        &self.id
    }

    fn instance_id(&self) -> Option<&KafkaString> {
        self.instance_id.as_ref()
    }

    /// Static members of the classic protocol do not say that they leave.
    fn yields_instance_id(&self) -> bool {
        self.classic.is_some()
    }

    fn client(&self) -> (&str, &str) {
        (&self.client_id, &self.client_host)
    }

    fn rebalance_timeout_ms(&self) -> i32 {
        self.rebalance_timeout_ms
    }

    fn progress(&self) -> &Progress<TopicId> {
        &self.progress
    }

    fn progress_mut(&mut self) -> &mut Progress<TopicId> {
        &mut self.progress
    }
}

impl ConsumerMember {
    /// All partitions that no other member may get.
    pub fn held(&self) -> impl Iterator<Item = (TopicId, i32)> {
        self.progress.held().map(|(topic, partition)| (*topic, partition))
    }

    /// The partitions that it owns, without epochs.
    pub fn assignment(&self) -> Assignment {
        self.progress.assignment()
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
            member_epoch: self.progress.epoch,
            previous_member_epoch: self.progress.previous_epoch,
            state: self.progress.state as i8,
            assigned_partitions: to_record(&self.progress.assigned),
            partitions_pending_revocation: to_record(&self.progress.revoking),
            unknown_tagged_fields: Vec::new(),
        }
    }

    pub fn set_progress(&mut self, value: &ConsumerGroupCurrentMemberAssignmentValue) {
        self.progress.epoch = value.member_epoch;
        self.progress.previous_epoch = value.previous_member_epoch;
        self.progress.state = MemberState::from_number(value.state);
        self.progress.assigned = from_record(&value.assigned_partitions, value.member_epoch);
        self.progress.revoking =
            from_record(&value.partitions_pending_revocation, value.member_epoch);
    }
}

fn to_record(owned: &OwnedPartitions<TopicId>) -> Vec<TopicPartitions> {
    let topic = |(topic_id, partitions): (&TopicId, &BTreeMap<i32, i32>)| TopicPartitions {
        topic_id: *topic_id,
        partitions: partitions.keys().copied().collect(),
        assignment_epochs: Some(partitions.values().copied().collect()),
        unknown_tagged_fields: Vec::new(),
    };
    owned.iter().map(topic).collect()
}

fn from_record(topics: &[TopicPartitions], member_epoch: i32) -> OwnedPartitions<TopicId> {
    let mut owned = OwnedPartitions::new();
    for topic in topics {
        let epochs = topic.assignment_epochs.as_deref();
        add_owned(&mut owned, topic.topic_id, &topic.partitions, epochs, member_epoch);
    }
    owned
}
