//! The records of share groups in `__consumer_offsets`: how decisions build them, and how a group
//! replays them. The formats are Kafka's.

use ottla_protocol::messages::records::share_group_current_member_assignment::{
    ShareGroupCurrentMemberAssignmentKey as ProgressKey,
    ShareGroupCurrentMemberAssignmentValue as ProgressValue, TopicPartitions,
};
use ottla_protocol::messages::records::share_group_member_metadata::{
    ShareGroupMemberMetadataKey as MemberKey, ShareGroupMemberMetadataValue as MemberValue,
};
use ottla_protocol::messages::records::share_group_metadata::{
    ShareGroupMetadataKey as GroupKey, ShareGroupMetadataValue as GroupValue,
};
use ottla_protocol::messages::records::share_group_state_partition_metadata::{
    ShareGroupStatePartitionMetadataKey as StateKey,
    ShareGroupStatePartitionMetadataValue as StateValue,
};
use ottla_protocol::messages::records::share_group_target_assignment_member::{
    ShareGroupTargetAssignmentMemberKey as TargetKey,
    ShareGroupTargetAssignmentMemberValue as TargetValue, TopicPartition,
};
use ottla_protocol::messages::records::share_group_target_assignment_metadata::{
    ShareGroupTargetAssignmentMetadataKey as AssignmentKey,
    ShareGroupTargetAssignmentMetadataValue as AssignmentValue,
};
use ottla_protocol::wire::KafkaString;

use super::ShareGroup;
use super::member::{ShareMember, ShareMetadata};
use super::state_partitions::StatePartitions;
use crate::assignors::Assignment;
use crate::membership::progress::{Progress, add_owned, add_partitions};
use crate::membership::roster::GroupMember;
use crate::record_set::{record_builder, record_set};

record_set!(ShareGroupRecord {
    /// A member's subscription and client.
    Member(MemberKey, MemberValue),
    /// The group's epoch.
    Group(GroupKey, GroupValue),
    /// The epoch of the target assignment.
    Assignment(AssignmentKey, AssignmentValue),
    /// A member's target assignment.
    Target(TargetKey, TargetValue),
    /// A member's epoch and partitions.
    Progress(ProgressKey, ProgressValue),
    /// The partitions that have state in `__share_group_state`.
    State(StateKey, StateValue),
});

record_builder!(pub(super) ShareRecords, ShareGroupRecord);

impl ShareRecords {
    pub(super) fn member(&mut self, member: &ShareMember) {
        let ShareMetadata { rack_id, client_id, client_host, topic_names } =
            member.metadata.clone();
        let value = MemberValue {
            rack_id,
            client_id,
            client_host,
            subscribed_topic_names: topic_names.into_iter().collect(),
            unknown_tagged_fields: Vec::new(),
        };
        let key = MemberKey { group_id: self.group_id.clone(), member_id: member.id.clone() };
        self.records.push(ShareGroupRecord::Member(key, Some(value)));
    }

    pub(super) fn progress(&mut self, member: &ShareMember) {
        let progress = &member.progress;
        let topics = progress.assigned.iter().map(|(topic_id, partitions)| TopicPartitions {
            topic_id: *topic_id,
            partitions: partitions.keys().copied().collect(),
            unknown_tagged_fields: Vec::new(),
        });
        let value = ProgressValue {
            member_epoch: progress.epoch,
            previous_member_epoch: progress.previous_epoch,
            state: progress.state as i8,
            assigned_partitions: topics.collect(),
            unknown_tagged_fields: Vec::new(),
        };
        let key = ProgressKey { group_id: self.group_id.clone(), member_id: member.id.clone() };
        self.records.push(ShareGroupRecord::Progress(key, Some(value)));
    }

    pub(super) fn target(&mut self, member_id: &KafkaString, target: &Assignment) {
        let topics = target.iter().map(|(topic_id, partitions)| TopicPartition {
            topic_id: *topic_id,
            partitions: partitions.iter().copied().collect(),
            unknown_tagged_fields: Vec::new(),
        });
        let value = TargetValue { topic_partitions: topics.collect(), ..TargetValue::default() };
        let key = TargetKey { group_id: self.group_id.clone(), member_id: member_id.clone() };
        self.records.push(ShareGroupRecord::Target(key, Some(value)));
    }

    pub(super) fn epoch(&mut self, epoch: i32, metadata_hash: i64) {
        let value = GroupValue { epoch, metadata_hash, ..GroupValue::default() };
        let key = GroupKey { group_id: self.group_id.clone() };
        self.records.push(ShareGroupRecord::Group(key, Some(value)));
    }

    pub(super) fn state(&mut self, partitions: &StatePartitions) {
        let key = StateKey { group_id: self.group_id.clone() };
        self.records.push(ShareGroupRecord::State(key, Some(partitions.to_record())));
    }

    /// Removes a group without members, in the order that Kafka expects.
    pub(super) fn remove_group(&mut self) {
        let id = || self.group_id.clone();
        let tombstones = [
            ShareGroupRecord::Assignment(AssignmentKey { group_id: id() }, None),
            ShareGroupRecord::State(StateKey { group_id: id() }, None),
            ShareGroupRecord::Group(GroupKey { group_id: id() }, None),
        ];
        self.records.extend(tombstones);
    }
}

impl ShareGroup {
    /// Applies a record of this group with its timestamp.
    pub(crate) fn replay(&mut self, record: &ShareGroupRecord, timestamp_ms: i64) {
        match record {
            ShareGroupRecord::Member(key, Some(value)) => {
                let metadata = ShareMetadata {
                    rack_id: value.rack_id.clone(),
                    client_id: value.client_id.clone(),
                    client_host: value.client_host.clone(),
                    topic_names: value.subscribed_topic_names.iter().cloned().collect(),
                };
                self.change(&key.member_id, |member| member.metadata = metadata);
            }
            ShareGroupRecord::Member(key, None) => {
                self.take(&key.member_id);
            }
            ShareGroupRecord::Progress(key, Some(value)) => {
                let (epoch, previous_epoch) = (value.member_epoch, value.previous_member_epoch);
                let mut progress = Progress { epoch, previous_epoch, ..Progress::default() };
                for TopicPartitions { topic_id, partitions, .. } in &value.assigned_partitions {
                    add_owned(&mut progress.assigned, *topic_id, partitions, None, epoch);
                }
                self.change(&key.member_id, |member| member.progress = progress);
            }
            ShareGroupRecord::Progress(key, None) => {
                // The tombstone of its metadata removes the member itself.
                if self.members.contains_key(&key.member_id) {
                    self.change(&key.member_id, |member| member.progress = Progress::default());
                }
            }
            ShareGroupRecord::Target(key, value) => {
                let target = value.as_ref().map(|value| {
                    let mut target = Assignment::new();
                    for topic in &value.topic_partitions {
                        add_partitions(&mut target, topic.topic_id, &topic.partitions);
                    }
                    target
                });
                self.members.set_target(&key.member_id, target);
            }
            ShareGroupRecord::Group(_, Some(value)) => {
                (self.epochs.group, self.epochs.since_ms) = (value.epoch, timestamp_ms);
                self.epochs.metadata_hash = value.metadata_hash;
            }
            ShareGroupRecord::Assignment(_, Some(value)) => {
                self.epochs.assignment = value.assignment_epoch;
                self.epochs.assigned_at_ms = value.assignment_timestamp;
            }
            ShareGroupRecord::State(_, value) => {
                self.partitions =
                    value.as_ref().map(StatePartitions::from_record).unwrap_or_default();
            }
            // The shard removes the group when it replays these.
            ShareGroupRecord::Group(_, None) | ShareGroupRecord::Assignment(_, None) => {}
        }
    }

    /// Changes a member, or creates it, and counts its subscriptions.
    fn change(&mut self, id: &KafkaString, change: impl FnOnce(&mut ShareMember)) {
        let mut member = self.take(id).unwrap_or_else(|| ShareMember::new(id.detached()));
        change(&mut member);
        for name in &member.metadata.topic_names {
            *self.subscribers.entry(name.clone()).or_default() += 1;
        }
        self.members.insert(member);
    }

    fn take(&mut self, id: &KafkaString) -> Option<ShareMember> {
        let member = self.members.take(id)?;
        for name in &member.metadata.topic_names {
            match self.subscribers.get_mut(name) {
                Some(count) if *count > 1 => *count -= 1,
                _ => {
                    self.subscribers.remove(name);
                }
            }
        }
        Some(member)
    }
}
