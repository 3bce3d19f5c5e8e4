//! A streams group as StreamsGroupDescribe shows it.

use ottla_metadata::image::MetadataImage;
use ottla_protocol::messages::records::streams_group_topology::TopicInfo;
use ottla_protocol::messages::streams_group_describe::response;
use ottla_protocol::wire::KafkaString;

use super::layout::Layout;
use super::member::StreamsMember;
use super::tasks::{TaskOffsets, TaskRole, Tasks, in_role};
use super::topology::Topology;
use super::{StreamsGroup, assignor};

impl StreamsGroup {
    pub(crate) fn describe(&self, image: &MetadataImage) -> response::DescribedGroup {
        response::DescribedGroup {
            group_id: self.id.clone(),
            group_state: self.state().name().into(),
            group_epoch: self.epochs.group,
            assignment_epoch: self.epochs.assignment,
            topology: self.topology.as_deref().map(|topology| described(topology, image)),
            members: self.members.values().map(|member| self.described_member(member)).collect(),
            assignor_name: Some(assignor::NAME.into()),
            ..response::DescribedGroup::default()
        }
    }

    fn described_member(&self, member: &StreamsMember) -> response::Member {
        let (metadata, reported) = (member.metadata.clone(), self.reported.get(&member.id));
        let target = self.members.target(&member.id);
        let endpoint = metadata.endpoint.map(|(host, port)| response::Endpoint {
            host,
            port,
            unknown_tagged_fields: Vec::new(),
        });
        response::Member {
            member_id: member.id.clone(),
            member_epoch: member.progress.epoch,
            instance_id: metadata.instance_id,
            rack_id: metadata.rack_id,
            client_id: metadata.client_id,
            client_host: metadata.client_host,
            topology_epoch: metadata.topology_epoch,
            process_id: metadata.process_id,
            user_endpoint: endpoint,
            client_tags: metadata.tags.iter().map(|(key, value)| key_value(key, value)).collect(),
            task_offsets: reported.map(|it| offsets(&it.offsets)).unwrap_or_default(),
            task_end_offsets: reported.map(|it| offsets(&it.end_offsets)).unwrap_or_default(),
            assignment: assignment(&member.progress.assignment()),
            target_assignment: target.map(assignment).unwrap_or_default(),
            ..response::Member::default()
        }
    }
}

/// With the partition counts of the internal topics once they all exist.
fn described(topology: &Topology, image: &MetadataImage) -> response::Topology {
    let layout = Layout::of(topology, image);
    let topic = |topic: &TopicInfo| {
        let count = layout.counts.get(&topic.name).filter(|_| layout.is_ready());
        let configs = topic.topic_configs.iter().map(|it| key_value(&it.key, &it.value));
        response::TopicInfo {
            name: topic.name.clone(),
            partitions: count.copied().unwrap_or(topic.partitions),
            replication_factor: topic.replication_factor,
            topic_configs: configs.collect(),
            unknown_tagged_fields: Vec::new(),
        }
    };
    let parts = topology.subtopologies().map(|part| response::Subtopology {
        subtopology_id: part.subtopology_id.clone(),
        source_topics: part.source_topics.clone(),
        repartition_sink_topics: part.repartition_sink_topics.clone(),
        state_changelog_topics: part.state_changelog_topics.iter().map(topic).collect(),
        repartition_source_topics: part.repartition_source_topics.iter().map(topic).collect(),
        unknown_tagged_fields: Vec::new(),
    });
    let subtopologies = Some(parts.collect());
    response::Topology { epoch: topology.epoch(), subtopologies, unknown_tagged_fields: Vec::new() }
}

fn key_value(key: &KafkaString, value: &KafkaString) -> response::KeyValue {
    response::KeyValue { key: key.clone(), value: value.clone(), unknown_tagged_fields: Vec::new() }
}

fn offsets(offsets: &TaskOffsets) -> Vec<response::TaskOffset> {
    let listed = offsets.iter().map(|((subtopology_id, partition), offset)| response::TaskOffset {
        subtopology_id: subtopology_id.clone(),
        partition: *partition,
        offset: *offset,
        unknown_tagged_fields: Vec::new(),
    });
    listed.collect()
}

fn assignment(tasks: &Tasks) -> response::Assignment {
    let list = |role| {
        let ids = in_role(tasks, role).map(|(id, partitions)| response::TaskIds {
            subtopology_id: id.clone(),
            partitions: partitions.iter().copied().collect(),
            unknown_tagged_fields: Vec::new(),
        });
        ids.collect()
    };
    response::Assignment {
        active_tasks: list(TaskRole::Active),
        standby_tasks: list(TaskRole::Standby),
        warmup_tasks: list(TaskRole::Warmup),
        unknown_tagged_fields: Vec::new(),
    }
}
