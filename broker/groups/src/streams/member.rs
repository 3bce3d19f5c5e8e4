//! A member of a streams group: one thread of a Kafka Streams application.

use std::collections::BTreeMap;

use ottla_protocol::messages::records::streams_group_current_member_assignment::{
    StreamsGroupCurrentMemberAssignmentValue as ProgressValue, TaskIds,
};
use ottla_protocol::messages::records::streams_group_member_metadata::{
    Endpoint, KeyValue, StreamsGroupMemberMetadataValue as MemberValue,
};
use ottla_protocol::messages::streams_group_heartbeat::StreamsGroupHeartbeatRequest;
use ottla_protocol::wire::KafkaString;

use super::tasks::{TaskKey, TaskRole, in_role};
use crate::decision::GroupClient;
use crate::membership::progress::{MemberState, OwnedPartitions, Progress, add_owned};
use crate::membership::roster::GroupMember;
use crate::membership::sender::update;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamsMember {
    pub id: KafkaString,
    pub metadata: StreamsMetadata,
    pub progress: Progress<TaskKey>,
}

/// What a member says about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamsMetadata {
    pub instance_id: Option<KafkaString>,
    pub rack_id: Option<KafkaString>,
    pub client_id: KafkaString,
    /// Its address, as Java prints it: `/127.0.0.1`.
    pub client_host: KafkaString,
    pub rebalance_timeout_ms: i32,
    pub topology_epoch: i32,
    /// The members of one process share a state directory, in which each task has a lock.
    pub process_id: KafkaString,
    /// The host and port of its `application.server`.
    pub endpoint: Option<(KafkaString, u16)>,
    pub tags: BTreeMap<KafkaString, KafkaString>,
}

impl GroupMember for StreamsMember {
    type Key = TaskKey;

    const KIND: &'static str = "streams";

    fn new(id: KafkaString) -> Self {
        let metadata = StreamsMetadata { topology_epoch: -1, ..StreamsMetadata::default() };
        Self { id, metadata, progress: Progress::default() }
    }

    fn renamed(&self, id: KafkaString) -> Self {
        Self { id, ..self.clone() }
    }

    fn id(&self) -> &KafkaString {
        &self.id
    }

    fn instance_id(&self) -> Option<&KafkaString> {
        self.metadata.instance_id.as_ref()
    }

    fn client(&self) -> (&str, &str) {
        (&self.metadata.client_id, &self.metadata.client_host)
    }

    fn rebalance_timeout_ms(&self) -> i32 {
        self.metadata.rebalance_timeout_ms
    }

    fn progress(&self) -> &Progress<TaskKey> {
        &self.progress
    }

    fn progress_mut(&mut self) -> &mut Progress<TaskKey> {
        &mut self.progress
    }
}

impl StreamsMetadata {
    /// With the fields of a request. Those that it omits stay, except that a member that joins
    /// without an endpoint has none (KAFKA-20169).
    pub(super) fn with(
        &self,
        request: &StreamsGroupHeartbeatRequest,
        client: &GroupClient,
    ) -> Self {
        let mut next = self.clone();
        update(&mut next.instance_id, request.instance_id.as_ref());
        update(&mut next.rack_id, request.rack_id.as_ref());
        if *next.client_id != *client.id || *next.client_host != *client.host {
            (next.client_id, next.client_host) = ((&client.id).into(), (&client.host).into());
        }
        if request.rebalance_timeout_ms != -1 {
            next.rebalance_timeout_ms = request.rebalance_timeout_ms;
        }
        if let Some(topology) = &request.topology {
            next.topology_epoch = topology.epoch;
        }
        if let Some(process_id) = &request.process_id {
            next.process_id = process_id.detached();
        }
        if request.user_endpoint.is_some() || request.member_epoch == 0 {
            next.endpoint = request.user_endpoint.as_ref().map(|it| (it.host.detached(), it.port));
        }
        if let Some(tags) = &request.client_tags {
            next.tags.clear();
            next.tags.extend(tags.iter().map(|tag| (tag.key.detached(), tag.value.detached())));
        }
        next
    }

    /// Whether the assignor would see no difference. A static member that restarts with the same
    /// state causes no rebalance.
    pub(super) fn is_placed_like(&self, other: &Self) -> bool {
        (&self.rack_id, &self.process_id, &self.tags, self.topology_epoch)
            == (&other.rack_id, &other.process_id, &other.tags, other.topology_epoch)
    }

    pub(super) fn to_record(&self) -> MemberValue {
        let tags = self.tags.iter().map(|(key, value)| KeyValue {
            key: key.clone(),
            value: value.clone(),
            ..KeyValue::default()
        });
        let endpoint = self.endpoint.clone();
        MemberValue {
            instance_id: self.instance_id.clone(),
            rack_id: self.rack_id.clone(),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            rebalance_timeout_ms: self.rebalance_timeout_ms,
            topology_epoch: self.topology_epoch,
            process_id: self.process_id.clone(),
            user_endpoint: endpoint.map(|(host, port)| Endpoint {
                host,
                port,
                ..Default::default()
            }),
            client_tags: tags.collect(),
            unknown_tagged_fields: Vec::new(),
        }
    }

    /// Shares the memory of the record.
    pub(super) fn from_record(value: &MemberValue) -> Self {
        let mut tags = BTreeMap::new();
        tags.extend(value.client_tags.iter().map(|tag| (tag.key.clone(), tag.value.clone())));
        Self {
            instance_id: value.instance_id.clone(),
            rack_id: value.rack_id.clone(),
            client_id: value.client_id.clone(),
            client_host: value.client_host.clone(),
            rebalance_timeout_ms: value.rebalance_timeout_ms,
            topology_epoch: value.topology_epoch,
            process_id: value.process_id.clone(),
            endpoint: value.user_endpoint.as_ref().map(|it| (it.host.clone(), it.port)),
            tags,
        }
    }
}

/// The records of streams groups number the states from 1.
const FIRST_STATE: i8 = 1;

/// Only active tasks are stored with their epochs.
pub(super) fn progress_to_record(progress: &Progress<TaskKey>) -> ProgressValue {
    let list = |tasks: &OwnedPartitions<TaskKey>, role: TaskRole| {
        let ids = in_role(tasks, role).map(|(id, partitions)| TaskIds {
            subtopology_id: id.clone(),
            partitions: partitions.keys().copied().collect(),
            assignment_epochs: (role == TaskRole::Active)
                .then(|| partitions.values().copied().collect()),
            unknown_tagged_fields: Vec::new(),
        });
        ids.collect()
    };
    ProgressValue {
        member_epoch: progress.epoch,
        previous_member_epoch: progress.previous_epoch,
        state: progress.state as i8 + FIRST_STATE,
        active_tasks: list(&progress.assigned, TaskRole::Active),
        standby_tasks: list(&progress.assigned, TaskRole::Standby),
        warmup_tasks: list(&progress.assigned, TaskRole::Warmup),
        active_tasks_pending_revocation: list(&progress.revoking, TaskRole::Active),
        standby_tasks_pending_revocation: list(&progress.revoking, TaskRole::Standby),
        warmup_tasks_pending_revocation: list(&progress.revoking, TaskRole::Warmup),
        unknown_tagged_fields: Vec::new(),
    }
}

pub(super) fn progress_from_record(value: &ProgressValue) -> Progress<TaskKey> {
    let tasks = |lists: [&Vec<TaskIds>; 3]| {
        let mut owned = OwnedPartitions::new();
        let roles = [TaskRole::Active, TaskRole::Standby, TaskRole::Warmup];
        for (role, list) in roles.into_iter().zip(lists) {
            for ids in list {
                let (key, epochs) = ((role, ids.subtopology_id.detached()), &ids.assignment_epochs);
                add_owned(&mut owned, key, &ids.partitions, epochs.as_deref(), value.member_epoch);
            }
        }
        owned
    };
    Progress {
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        state: MemberState::from_number(value.state.saturating_sub(FIRST_STATE)),
        assigned: tasks([&value.active_tasks, &value.standby_tasks, &value.warmup_tasks]),
        revoking: tasks([
            &value.active_tasks_pending_revocation,
            &value.standby_tasks_pending_revocation,
            &value.warmup_tasks_pending_revocation,
        ]),
    }
}
