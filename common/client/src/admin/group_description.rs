//! The description of a group, in one form for all kinds. Each kind has its own request for it.

use std::collections::BTreeSet;

use ottla_common::kafka_client::ClientError;
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_protocol::error_code::ErrorCode;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupDescription {
    pub id: String,
    /// `classic`, `consumer`, `share` or `streams`.
    pub kind: &'static str,
    /// The broker's name of the state, such as `Stable`.
    pub state: String,
    pub assignor: String,
    pub coordinator: BrokerId,
    /// The group epoch; a classic group has none.
    pub epoch: Option<i32>,
    /// The epoch of the target assignment; a classic group has none.
    pub assignment_epoch: Option<i32>,
    pub members: Vec<GroupMember>,
    /// Of a streams group.
    pub topology: Option<Topology>,
}

impl GroupDescription {
    pub fn is_share_group(&self) -> bool {
        self.kind == "share"
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupMember {
    pub id: String,
    /// `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    pub client_id: String,
    pub host: String,
    /// In a streams group, the partitions of its active tasks. In a share group, other members may
    /// have them too.
    pub assignment: Vec<TopicPartition>,
    /// The assignment that the member is moving to (consumer and streams groups).
    pub target: Vec<TopicPartition>,
    /// The member epoch; a classic group has none.
    pub epoch: Option<i32>,
    /// Whether the member itself uses the consumer protocol, in a group of that protocol. `None` if
    /// the broker does not report it.
    pub is_upgraded: Option<bool>,
    pub streams: Option<StreamsMember>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topology {
    pub epoch: i32,
    /// Kafka reports none while the group is not ready.
    pub subtopologies: Vec<Subtopology>,
}

/// A part of a topology, with one task for each partition of its inputs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subtopology {
    pub id: String,
    pub source_topics: Vec<String>,
    /// The repartition topics that it reads.
    pub repartition_topics: Vec<String>,
    pub changelog_topics: Vec<String>,
}

/// What only a member of a streams group has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamsMember {
    /// The same for all threads of an instance of the application.
    pub process_id: String,
    pub is_classic: bool,
    pub tasks: MemberTasks,
    /// The tasks that the member is moving to.
    pub target: MemberTasks,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberTasks {
    pub active: Vec<TaskIds>,
    pub standby: Vec<TaskIds>,
    pub warmup: Vec<TaskIds>,
}

/// Tasks of one subtopology.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TaskIds {
    pub subtopology: String,
    pub partitions: Vec<i32>,
}

impl TaskIds {
    /// As Kafka Streams names tasks in its log: `0_3`.
    pub fn names(tasks: &[Self]) -> Vec<String> {
        let mut names = Vec::new();
        for ids in tasks {
            names.extend(
                ids.partitions.iter().map(|number| format!("{}_{number}", ids.subtopology)),
            );
        }
        names
    }
}

impl Subtopology {
    /// The topics that its tasks read.
    pub fn inputs(&self) -> impl Iterator<Item = &String> {
        self.source_topics.iter().chain(&self.repartition_topics)
    }
}

impl Topology {
    pub fn source_topics(&self) -> BTreeSet<String> {
        self.subtopologies.iter().flat_map(|part| part.source_topics.clone()).collect()
    }

    /// The repartition and changelog topics, without source topics that serve as changelogs.
    pub fn internal_topics(&self) -> BTreeSet<String> {
        let mut topics = BTreeSet::new();
        for part in &self.subtopologies {
            topics.extend(part.repartition_topics.iter().chain(&part.changelog_topics).cloned());
        }
        &topics - &self.source_topics()
    }

    /// The partitions that these tasks read. If the inputs of a subtopology differ in their
    /// partition counts, some of them do not exist.
    pub(super) fn partitions(&self, tasks: &[TaskIds]) -> Vec<TopicPartition> {
        let mut partitions = Vec::new();
        for ids in tasks {
            let part = self.subtopologies.iter().find(|part| part.id == ids.subtopology);
            for topic in part.into_iter().flat_map(Subtopology::inputs) {
                let numbers = ids.partitions.iter();
                partitions
                    .extend(numbers.map(|number| TopicPartition::new(topic.as_str(), *number)));
            }
        }
        partitions
    }
}

pub(super) fn not_found(group: &str) -> ClientError {
    let subject = format!("group {group}");
    ClientError::Refused { subject, code: ErrorCode::GroupIdNotFound, message: None }
}

/// Whether a request for one kind of group failed because the broker has no such group of that
/// kind, or does not offer the kind.
pub(super) fn is_of_other_kind(error: &ClientError) -> bool {
    matches!(error, ClientError::UnsupportedVersion { .. })
        || matches!(error.code(), Some(ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion))
}
