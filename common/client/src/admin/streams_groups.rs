//! Streams groups (KIP-1071): their topologies and tasks. Their offsets are ordinary committed
//! offsets.

use ottla_common::kafka_client::{ClientError, Connection};
use ottla_common::types::TopicPartition;
use ottla_protocol::messages::streams_group_describe::StreamsGroupDescribeRequest;
use ottla_protocol::messages::streams_group_describe::response as described;
use ottla_protocol::wire::KafkaString;

use super::group_description::{
    GroupDescription, GroupMember, MemberTasks, StreamsMember, Subtopology, TaskIds, Topology,
    not_found,
};
use super::{Admin, check};

impl Admin {
    /// Describes a streams group. Fails if it does not exist or is of another kind.
    pub async fn describe_streams_group(
        &self,
        group: &str,
    ) -> Result<GroupDescription, ClientError> {
        let described = self.with_coordinator(group, |connection, coordinator| async move {
            let described = describe(&connection, group).await?;
            Ok(GroupDescription { id: group.to_owned(), coordinator, ..described })
        });
        self.with_existing_partitions(described.await?).await
    }

    /// Removes the partitions that tasks would read but their topics do not have.
    pub(super) async fn with_existing_partitions(
        &self,
        mut group: GroupDescription,
    ) -> Result<GroupDescription, ClientError> {
        let mut topics: Vec<&str> = Vec::new();
        for part in group.topology.iter().flat_map(|topology| &topology.subtopologies) {
            if part.inputs().count() > 1 {
                topics.extend(part.inputs().map(String::as_str));
            }
        }
        if topics.is_empty() {
            return Ok(group);
        }
        let metadata = self.cluster.refresh(&topics).await?;
        let exists = |name: &TopicPartition| {
            !topics.contains(&&*name.topic)
                || metadata
                    .topic(&name.topic)
                    .is_some_and(|topic| topic.partition(name.partition).is_ok())
        };
        for member in &mut group.members {
            member.assignment.retain(exists);
            member.target.retain(exists);
        }
        Ok(group)
    }
}

/// Leaves the id and the coordinator to the caller.
pub(super) async fn describe(
    connection: &Connection,
    group: &str,
) -> Result<GroupDescription, ClientError> {
    let request =
        StreamsGroupDescribeRequest { group_ids: vec![group.into()], ..Default::default() };
    let mut response = connection.send(&request).await?;
    let found = response.groups.pop().ok_or_else(|| not_found(group))?;
    check(&format!("group {group}"), found.error_code, found.error_message.as_ref())?;
    let topology = found.topology.as_ref().map(topology_of).unwrap_or_default();
    let members = found.members.iter().map(|member| member_of(member, &topology)).collect();
    Ok(GroupDescription {
        kind: "streams",
        state: found.group_state.to_string(),
        assignor: found.assignor_name.map(String::from).unwrap_or_default(),
        epoch: Some(found.group_epoch),
        assignment_epoch: Some(found.assignment_epoch),
        members,
        topology: Some(topology),
        ..GroupDescription::default()
    })
}

fn topology_of(topology: &described::Topology) -> Topology {
    let names = |topics: &[described::TopicInfo]| -> Vec<String> {
        topics.iter().map(|topic| topic.name.to_string()).collect()
    };
    let parts = topology.subtopologies.iter().flatten().map(|part| Subtopology {
        id: part.subtopology_id.to_string(),
        source_topics: part.source_topics.iter().map(KafkaString::to_string).collect(),
        repartition_topics: names(&part.repartition_source_topics),
        changelog_topics: names(&part.state_changelog_topics),
    });
    Topology { epoch: topology.epoch, subtopologies: parts.collect() }
}

fn tasks_of(assignment: &described::Assignment) -> MemberTasks {
    let ids = |tasks: &[described::TaskIds]| -> Vec<TaskIds> {
        let each = tasks.iter().map(|ids| TaskIds {
            subtopology: ids.subtopology_id.to_string(),
            partitions: ids.partitions.clone(),
        });
        each.collect()
    };
    MemberTasks {
        active: ids(&assignment.active_tasks),
        standby: ids(&assignment.standby_tasks),
        warmup: ids(&assignment.warmup_tasks),
    }
}

fn member_of(member: &described::Member, topology: &Topology) -> GroupMember {
    let (tasks, target) = (tasks_of(&member.assignment), tasks_of(&member.target_assignment));
    GroupMember {
        id: member.member_id.to_string(),
        instance_id: member.instance_id.as_ref().map(KafkaString::to_string),
        client_id: member.client_id.to_string(),
        host: member.client_host.to_string(),
        assignment: topology.partitions(&tasks.active),
        target: topology.partitions(&target.active),
        epoch: Some(member.member_epoch),
        is_upgraded: None,
        streams: Some(StreamsMember {
            process_id: member.process_id.to_string(),
            is_classic: member.is_classic,
            tasks,
            target,
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_reads_its_partition_of_each_input() {
        let part = Subtopology {
            id: "1".to_owned(),
            source_topics: vec!["table".to_owned()],
            repartition_topics: vec!["app-repartition".to_owned()],
            changelog_topics: vec!["table".to_owned(), "app-changelog".to_owned()],
        };
        let topology = Topology { epoch: 0, subtopologies: vec![part] };
        let tasks = [TaskIds { subtopology: "1".to_owned(), partitions: vec![2] }];
        let read = [TopicPartition::new("table", 2), TopicPartition::new("app-repartition", 2)];
        assert_eq!(topology.partitions(&tasks), read);
        assert_eq!(TaskIds::names(&tasks), ["1_2"]);
        let internal = Vec::from_iter(topology.internal_topics());
        assert_eq!(internal, ["app-changelog", "app-repartition"]);
    }
}
