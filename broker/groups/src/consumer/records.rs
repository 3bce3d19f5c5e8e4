//! The records of consumer groups in `__consumer_offsets`: their formats, how decisions build them,
//! and how a group replays them.
//!
//! A decision is a group's reaction to a request or timer. The shard, the group coordinator's state
//! machine for one partition of `__consumer_offsets`, appends its records and has the group replay
//! them.

use ottla_protocol::messages::records::consumer_group_current_member_assignment::{
    ConsumerGroupCurrentMemberAssignmentKey as ProgressKey,
    ConsumerGroupCurrentMemberAssignmentValue as ProgressValue,
};
use ottla_protocol::messages::records::consumer_group_member_metadata::{
    ConsumerGroupMemberMetadataKey as MemberKey, ConsumerGroupMemberMetadataValue as MemberValue,
};
use ottla_protocol::messages::records::consumer_group_metadata::{
    ConsumerGroupMetadataKey as GroupKey, ConsumerGroupMetadataValue as GroupValue,
};
use ottla_protocol::messages::records::consumer_group_partition_metadata as partition_metadata;
use ottla_protocol::messages::records::consumer_group_regular_expression::{
    ConsumerGroupRegularExpressionKey as RegexKey,
    ConsumerGroupRegularExpressionValue as RegexValue,
};
use ottla_protocol::messages::records::consumer_group_target_assignment_member::{
    ConsumerGroupTargetAssignmentMemberKey as TargetKey,
    ConsumerGroupTargetAssignmentMemberValue as TargetValue, TopicPartition,
};
use ottla_protocol::messages::records::consumer_group_target_assignment_metadata::{
    ConsumerGroupTargetAssignmentMetadataKey as AssignmentKey,
    ConsumerGroupTargetAssignmentMetadataValue as AssignmentValue,
};
use ottla_protocol::wire::KafkaString;
use partition_metadata::ConsumerGroupPartitionMetadataKey as PartitionsKey;

use super::ConsumerGroup;
use super::member::ConsumerMember;
use super::subscription::ResolvedRegex;
use crate::assignors::Assignment;
use crate::membership::progress::{Progress, add_partitions};
use crate::record_set::{record_builder, record_set};

record_set!(
    #[expect(clippy::large_enum_variant, reason = "lives for one request, in short lists")]
    ConsumerGroupRecord {
        /// A member's subscription and client.
        Member(MemberKey, MemberValue),
        /// The group's epoch.
        Group(GroupKey, GroupValue),
        /// A regular expression with the topics that it matches.
        Regex(RegexKey, RegexValue),
        /// A member's target assignment.
        Target(TargetKey, TargetValue),
        /// The epoch of the target assignment.
        Assignment(AssignmentKey, AssignmentValue),
        /// A member's epoch and the partitions that it owns.
        Progress(ProgressKey, ProgressValue),
    }
    ignored {
        /// Partition metadata, which Kafka wrote before 4.1.
        Partitions(PartitionsKey),
    }
);

record_builder!(pub(crate) RecordBuilder, ConsumerGroupRecord);

impl RecordBuilder {
    pub(crate) fn member(&mut self, member: &ConsumerMember) {
        let key = MemberKey { group_id: self.group_id.clone(), member_id: member.id.clone() };
        self.records.push(ConsumerGroupRecord::Member(key, Some(member.metadata_value())));
    }

    pub(crate) fn progress(&mut self, member: &ConsumerMember) {
        let key = ProgressKey { group_id: self.group_id.clone(), member_id: member.id.clone() };
        self.records.push(ConsumerGroupRecord::Progress(key, Some(member.progress_value())));
    }

    pub(crate) fn target(&mut self, member_id: &KafkaString, target: &Assignment) {
        let key = TargetKey { group_id: self.group_id.clone(), member_id: member_id.clone() };
        let topics = target.iter().map(|(topic_id, partitions)| TopicPartition {
            topic_id: *topic_id,
            partitions: partitions.iter().copied().collect(),
            unknown_tagged_fields: Vec::new(),
        });
        let value = TargetValue { topic_partitions: topics.collect(), ..TargetValue::default() };
        self.records.push(ConsumerGroupRecord::Target(key, Some(value)));
    }

    pub(crate) fn epoch(&mut self, epoch: i32, metadata_hash: i64) {
        let value = GroupValue { epoch, metadata_hash, ..GroupValue::default() };
        let key = GroupKey { group_id: self.group_id.clone() };
        self.records.push(ConsumerGroupRecord::Group(key, Some(value)));
    }

    /// The topics that a regular expression matches; `None` if no member uses it any more.
    pub(crate) fn regex(&mut self, regex: &KafkaString, resolved: Option<&ResolvedRegex>) {
        let group_id = self.group_id.clone();
        let key = RegexKey { group_id, regular_expression: regex.clone() };
        let value = resolved.map(|resolved| RegexValue {
            topics: resolved.topics.iter().cloned().collect(),
            version: resolved.version,
            timestamp: resolved.timestamp_ms,
            unknown_tagged_fields: Vec::new(),
        });
        self.records.push(ConsumerGroupRecord::Regex(key, value));
    }

    /// Removes a group without members.
    pub(crate) fn remove_group(&mut self) {
        let key = AssignmentKey { group_id: self.group_id.clone() };
        self.records.push(ConsumerGroupRecord::Assignment(key, None));
        let key = GroupKey { group_id: self.group_id.clone() };
        self.records.push(ConsumerGroupRecord::Group(key, None));
    }
}

impl ConsumerGroup {
    /// Applies a record of this group with its timestamp.
    pub(crate) fn replay_written(&mut self, record: &ConsumerGroupRecord, timestamp_ms: i64) {
        self.replay(record);
        if let ConsumerGroupRecord::Group(_, Some(_)) = record {
            self.epochs.since_ms = timestamp_ms;
        }
    }

    /// Applies a record of this group.
    pub fn replay(&mut self, record: &ConsumerGroupRecord) {
        match record {
            ConsumerGroupRecord::Member(key, Some(value)) => {
                if let Some(member) = self.members.get(&key.member_id) {
                    self.counts.remove(member);
                }
                self.change(&key.member_id, |member| member.set_metadata(value));
                if let Some(member) = self.members.get(&key.member_id) {
                    self.counts.add(member);
                }
            }
            ConsumerGroupRecord::Member(key, None) => self.forget(&key.member_id),
            ConsumerGroupRecord::Progress(key, Some(value)) => {
                self.change(&key.member_id, |member| member.set_progress(value));
            }
            ConsumerGroupRecord::Progress(key, None) => {
                // The tombstone of its metadata removes the member itself.
                if self.members.contains_key(&key.member_id) {
                    self.change(&key.member_id, |member| member.progress = Progress::default());
                }
            }
            ConsumerGroupRecord::Group(_, Some(value)) => {
                self.epochs.group = value.epoch;
                self.epochs.metadata_hash = value.metadata_hash;
                self.has_stale_topics = false;
            }
            ConsumerGroupRecord::Assignment(_, Some(value)) => {
                self.epochs.assignment = value.assignment_epoch;
                self.epochs.assigned_at_ms = value.assignment_timestamp;
            }
            ConsumerGroupRecord::Target(key, Some(value)) => {
                let mut target = Assignment::new();
                for topic in &value.topic_partitions {
                    add_partitions(&mut target, topic.topic_id, &topic.partitions);
                }
                self.members.set_target(&key.member_id, Some(target));
            }
            ConsumerGroupRecord::Target(key, None) => {
                self.members.set_target(&key.member_id, None);
            }
            ConsumerGroupRecord::Regex(key, Some(value)) => {
                let resolved = ResolvedRegex {
                    topics: value.topics.iter().map(KafkaString::detached).collect(),
                    version: value.version,
                    timestamp_ms: value.timestamp,
                };
                self.regexes.insert(key.regular_expression.detached(), resolved);
            }
            ConsumerGroupRecord::Regex(key, None) => {
                self.regexes.remove(&key.regular_expression);
            }
            // The shard removes the group when it replays these.
            ConsumerGroupRecord::Group(_, None)
            | ConsumerGroupRecord::Assignment(_, None)
            | ConsumerGroupRecord::Partitions(_) => {}
        }
    }

    /// Changes a member, or creates it, and updates the indexes.
    fn change(&mut self, id: &KafkaString, change: impl FnOnce(&mut ConsumerMember)) {
        let known = self.take(id);
        let new = || ConsumerMember { id: id.detached(), ..ConsumerMember::default() };
        let mut member = known.unwrap_or_else(new);
        change(&mut member);
        for partition in member.held() {
            self.holders.insert(partition, member.id.clone());
        }
        self.members.insert(member);
    }

    fn forget(&mut self, id: &KafkaString) {
        if let Some(member) = self.take(id) {
            self.counts.remove(&member);
        }
        self.rejoin_requested.remove(id);
    }

    /// Removes a member from the map and the indexes, except for entries that another member has
    /// taken over.
    fn take(&mut self, id: &KafkaString) -> Option<ConsumerMember> {
        let member = self.members.take(id)?;
        for partition in member.held() {
            if self.holders.get(&partition) == Some(id) {
                self.holders.remove(&partition);
            }
        }
        Some(member)
    }
}
