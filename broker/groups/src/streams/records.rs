//! The records of streams groups in `__consumer_offsets`: how decisions build them, and how a group
//! replays them. The formats are Kafka's.

use std::sync::Arc;

use ottla_protocol::messages::records::streams_group_current_member_assignment::{
    StreamsGroupCurrentMemberAssignmentKey as ProgressKey,
    StreamsGroupCurrentMemberAssignmentValue as ProgressValue,
};
use ottla_protocol::messages::records::streams_group_member_metadata::{
    StreamsGroupMemberMetadataKey as MemberKey, StreamsGroupMemberMetadataValue as MemberValue,
};
use ottla_protocol::messages::records::streams_group_metadata::{
    LastAssignmentConfig, StreamsGroupMetadataKey as GroupKey,
    StreamsGroupMetadataValue as GroupValue,
};
use ottla_protocol::messages::records::streams_group_target_assignment_member::{
    StreamsGroupTargetAssignmentMemberKey as TargetKey,
    StreamsGroupTargetAssignmentMemberValue as TargetValue, TaskIds,
};
use ottla_protocol::messages::records::streams_group_target_assignment_metadata::{
    StreamsGroupTargetAssignmentMetadataKey as AssignmentKey,
    StreamsGroupTargetAssignmentMetadataValue as AssignmentValue,
};
use ottla_protocol::messages::records::streams_group_topology::{
    StreamsGroupTopologyKey as TopologyKey, StreamsGroupTopologyValue as TopologyValue,
};
use ottla_protocol::wire::KafkaString;

use super::member::{StreamsMember, StreamsMetadata, progress_from_record, progress_to_record};
use super::tasks::{TaskRole, Tasks, in_role};
use super::topology::Topology;
use super::{AssignmentConfigs, StreamsGroup, endpoints};
use crate::membership::progress::{Progress, add_partitions};
use crate::membership::roster::GroupMember;
use crate::record_set::{record_builder, record_set};

record_set!(StreamsGroupRecord {
    /// The group's epoch, and what it was raised for.
    Group(GroupKey, GroupValue),
    /// What a member says about itself.
    Member(MemberKey, MemberValue),
    /// The epoch of the target assignment.
    Assignment(AssignmentKey, AssignmentValue),
    /// A member's target assignment.
    Target(TargetKey, TargetValue),
    /// A member's epoch and the tasks that it holds.
    Progress(ProgressKey, ProgressValue),
    Topology(TopologyKey, TopologyValue),
});

record_builder!(pub(super) StreamsRecords, StreamsGroupRecord);

impl StreamsRecords {
    pub(super) fn member(&mut self, member: &StreamsMember) {
        let key = MemberKey { group_id: self.group_id.clone(), member_id: member.id.clone() };
        self.records.push(StreamsGroupRecord::Member(key, Some(member.metadata.to_record())));
    }

    pub(super) fn progress(&mut self, member: &StreamsMember) {
        let key = ProgressKey { group_id: self.group_id.clone(), member_id: member.id.clone() };
        let value = progress_to_record(&member.progress);
        self.records.push(StreamsGroupRecord::Progress(key, Some(value)));
    }

    pub(super) fn target(&mut self, member_id: &KafkaString, target: &Tasks) {
        let list = |role| {
            let ids = in_role(target, role).map(|(id, partitions)| TaskIds {
                subtopology_id: id.clone(),
                partitions: partitions.iter().copied().collect(),
                unknown_tagged_fields: Vec::new(),
            });
            ids.collect()
        };
        let value = TargetValue {
            active_tasks: list(TaskRole::Active),
            standby_tasks: list(TaskRole::Standby),
            warmup_tasks: list(TaskRole::Warmup),
            unknown_tagged_fields: Vec::new(),
        };
        let key = TargetKey { group_id: self.group_id.clone(), member_id: member_id.clone() };
        self.records.push(StreamsGroupRecord::Target(key, Some(value)));
    }

    pub(super) fn topology(&mut self, topology: &Topology) {
        let key = TopologyKey { group_id: self.group_id.clone() };
        self.records.push(StreamsGroupRecord::Topology(key, Some(topology.to_record())));
    }

    pub(super) fn epoch(
        &mut self,
        epoch: i32,
        metadata_hash: i64,
        validated_topology_epoch: i32,
        configs: &AssignmentConfigs,
    ) {
        let configs = configs.iter().map(|(key, value)| LastAssignmentConfig {
            key: key.into(),
            value: value.into(),
            unknown_tagged_fields: Vec::new(),
        });
        let value = GroupValue {
            epoch,
            metadata_hash,
            validated_topology_epoch,
            last_assignment_configs: Some(configs.collect()),
            ..GroupValue::default()
        };
        let key = GroupKey { group_id: self.group_id.clone() };
        self.records.push(StreamsGroupRecord::Group(key, Some(value)));
    }

    /// Removes a group without members, in the order that Kafka expects.
    pub(super) fn remove_group(&mut self) {
        let id = || self.group_id.clone();
        let tombstones = [
            StreamsGroupRecord::Assignment(AssignmentKey { group_id: id() }, None),
            StreamsGroupRecord::Group(GroupKey { group_id: id() }, None),
            StreamsGroupRecord::Topology(TopologyKey { group_id: id() }, None),
        ];
        self.records.extend(tombstones);
    }
}

impl StreamsGroup {
    /// Applies a record of this group with its timestamp.
    pub(crate) fn replay(&mut self, record: &StreamsGroupRecord, timestamp_ms: i64) {
        if self.members.is_empty() && matches!(record, StreamsGroupRecord::Member(_, Some(_))) {
            self.first_joined_ms = timestamp_ms;
        }
        match record {
            StreamsGroupRecord::Member(key, Some(value)) => {
                self.change(&key.member_id, |it| it.metadata = StreamsMetadata::from_record(value));
            }
            StreamsGroupRecord::Member(key, None) => {
                self.take(&key.member_id);
                self.reported.remove(&key.member_id);
                if self.members.is_empty() {
                    self.shutdown_requested_by = None;
                }
            }
            StreamsGroupRecord::Progress(key, Some(value)) => {
                self.change(&key.member_id, |it| it.progress = progress_from_record(value));
            }
            StreamsGroupRecord::Progress(key, None) => {
                // The tombstone of its metadata removes the member itself.
                if self.members.contains_key(&key.member_id) {
                    self.change(&key.member_id, |it| it.progress = Progress::default());
                }
            }
            StreamsGroupRecord::Target(key, value) => {
                self.members.set_target(&key.member_id, value.as_ref().map(target_from_record));
            }
            StreamsGroupRecord::Group(_, Some(value)) => {
                (self.epochs.group, self.epochs.since_ms) = (value.epoch, timestamp_ms);
                self.epochs.metadata_hash = value.metadata_hash;
                self.validated_topology_epoch = value.validated_topology_epoch;
                let configs = value.last_assignment_configs.iter().flatten();
                self.assignment_configs.clear();
                self.assignment_configs
                    .extend(configs.map(|it| (it.key.to_string(), it.value.to_string())));
            }
            StreamsGroupRecord::Assignment(_, Some(value)) => {
                self.epochs.assignment = value.assignment_epoch;
                self.epochs.assigned_at_ms = value.assignment_timestamp;
            }
            StreamsGroupRecord::Topology(_, value) => {
                self.topology = value.as_ref().map(|value| Arc::new(Topology::from_record(value)));
                self.layout = None;
            }
            // The shard removes the group when it replays these.
            StreamsGroupRecord::Group(_, None) | StreamsGroupRecord::Assignment(_, None) => {}
        }
    }

    /// Changes a member, or creates it, and updates the indexes.
    fn change(&mut self, id: &KafkaString, change: impl FnOnce(&mut StreamsMember)) {
        let mut member = self.take(id).unwrap_or_else(|| StreamsMember::new(id.detached()));
        change(&mut member);
        self.holders.add(&member);
        self.endpoints_digest = self.endpoints_digest.wrapping_add(endpoints::digest(&member));
        self.members.insert(member);
    }

    fn take(&mut self, id: &KafkaString) -> Option<StreamsMember> {
        let member = self.members.take(id)?;
        self.holders.remove(&member);
        self.endpoints_digest = self.endpoints_digest.wrapping_sub(endpoints::digest(&member));
        Some(member)
    }
}

fn target_from_record(value: &TargetValue) -> Tasks {
    let mut target = Tasks::new();
    for (role, list) in [
        (TaskRole::Active, &value.active_tasks),
        (TaskRole::Standby, &value.standby_tasks),
        (TaskRole::Warmup, &value.warmup_tasks),
    ] {
        for ids in list {
            add_partitions(&mut target, (role, ids.subtopology_id.detached()), &ids.partitions);
        }
    }
    target
}
