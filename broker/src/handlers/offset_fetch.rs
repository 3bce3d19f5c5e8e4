//! OffsetFetch (key 9), versions 1 to 10.
//!
//! Behaviour:
//! - Returns the committed offsets of groups; without topics, all of them. A partition without an
//!   offset has offset -1 and no error, except for some groups in `retention.groups`
//!   (`named_groups`).
//! - With `require_stable`, an offset that an open transaction may change is
//!   UNSTABLE_OFFSET_COMMIT, also if the transaction's offset is not committed by the replicas yet.
//! - A member of a consumer group must send its current epoch: STALE_MEMBER_EPOCH otherwise.
//! - Ignores duplicate groups, and duplicate partitions of a group.
//! - The reply waits until the returned offsets are committed by the in-sync replicas of the
//!   group's partition.
//!
//! Version notes: 2 null topics mean all, an error for the whole group; 5 leader epochs; 6
//! flexible; 7 stable offsets (KIP-447); 8 several groups (KIP-709); 9 members of the new protocol;
//! 10 topics by ID (KIP-848).
//!
//! Missing: nothing.

mod named_groups;

use std::sync::Arc;

use ottla_common::types::TopicId;
use ottla_groups::shard::{FetchedOffset, GroupShard};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::offset_fetch::request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use ottla_protocol::messages::offset_fetch::response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use ottla_protocol::messages::offset_fetch::{OffsetFetchRequest, OffsetFetchResponse};

use self::named_groups::Unread;
use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use super::shared::dedup::{keep_first, keep_first_partitions};
use super::shared::groups::{Pending, wait_for_all};
use crate::network::{Close, Reply};

/// The first version with an error for the whole group, in the format for a single group.
const GROUP_ERRORS_FROM: i16 = 2;
/// The first version that can request several groups.
const BATCHES_FROM: i16 = 8;
/// The first version that identifies topics by ID.
const TOPIC_IDS_FROM: i16 = 10;

pub(crate) fn handle(context: Context, request: OffsetFetchRequest) -> Result<Reply, Close> {
    let version = context.version();
    let require_stable = request.require_stable;
    let mut groups =
        if version >= BATCHES_FROM { request.groups } else { vec![one_group(request)] };
    keep_first(&mut groups, |group| group.group_id.clone());
    for topics in groups.iter_mut().filter_map(|group| group.topics.as_mut()) {
        keep_first_partitions(topics, |topic| {
            ((topic.name.clone(), topic.topic_id), &mut topic.partition_indexes)
        });
    }
    let mut unread = Vec::new();
    let looking = groups.into_iter().map(|group| {
        let pending = look(&context, &group, require_stable, &mut unread);
        (group, pending)
    });
    let looking: Vec<_> = looking.collect();
    let answer = context.answer();
    let context = (!unread.is_empty()).then_some(context);
    Ok(Reply::Later(Box::pin(async move {
        let seen = wait_for_all(looking).await;
        let groups = seen.into_iter().map(|(group, result)| match result.and_then(|seen| seen) {
            Ok(topics) => OffsetFetchResponseGroup {
                group_id: group.group_id,
                topics,
                ..OffsetFetchResponseGroup::default()
            },
            Err(error) => refused(group, error, version),
        });
        let mut groups: Vec<OffsetFetchResponseGroup> = groups.collect();
        if let Some(context) = context {
            named_groups::fill(&context, &unread, &mut groups).await;
        }
        answer.encode(match version {
            BATCHES_FROM.. => OffsetFetchResponse { groups, ..OffsetFetchResponse::default() },
            _ => groups.into_iter().next().map(flat).unwrap_or_default(),
        })
    })))
}

/// Converts a request in the format for a single group.
fn one_group(request: OffsetFetchRequest) -> OffsetFetchRequestGroup {
    let topics = request.topics.map(|topics| {
        let topics = topics.into_iter().map(|topic| OffsetFetchRequestTopics {
            name: topic.name,
            partition_indexes: topic.partition_indexes,
            ..OffsetFetchRequestTopics::default()
        });
        topics.collect()
    });
    let group_id = request.group_id;
    OffsetFetchRequestGroup { group_id, topics, ..OffsetFetchRequestGroup::default() }
}

/// Reads a group's offsets, for topics that the client may see. The inner error is a failed check
/// of the member, which waits for the replicas like any other result.
fn look(
    context: &Context,
    group: &OffsetFetchRequestGroup,
    require_stable: bool,
    unread: &mut Vec<Unread>,
) -> Pending<Result<Vec<OffsetFetchResponseTopics>, ErrorCode>> {
    if !context.is_authorized(Operation::Describe, Resource::Group(&group.group_id)) {
        return Err(ErrorCode::GroupAuthorizationFailed);
    }
    context.read_group(&group.group_id, |shard| {
        shard.check_fetch(&group.group_id, group.member_id.as_deref(), group.member_epoch)?;
        let seen = Seen { context, shard, group_id: &group.group_id, require_stable };
        Ok(match &group.topics {
            Some(topics) => {
                let mut found: Vec<_> = topics.iter().map(|it| seen.asked_topic(it)).collect();
                unread.extend(found.iter().filter_map(|topic| {
                    let name = seen.name_of(&topic.name, topic.topic_id)?;
                    Unread::of(context, shard, &group.group_id, name, topic)
                }));
                // As in Kafka, those that are refused as a whole come last.
                found.sort_by_key(is_refused);
                found
            }
            None => seen.all_topics(),
        })
    })
}

fn is_refused(topic: &OffsetFetchResponseTopics) -> bool {
    let refusals = [ErrorCode::UnknownTopicId, ErrorCode::TopicAuthorizationFailed];
    topic
        .partitions
        .first()
        .is_some_and(|it| refusals.contains(&ErrorCode::from_code(it.error_code)))
}

/// One group's offsets as this client may see them. `shard` is the state of the group's partition
/// of `__consumer_offsets`.
struct Seen<'a> {
    context: &'a Context,
    shard: &'a GroupShard,
    group_id: &'a str,
    require_stable: bool,
}

impl Seen<'_> {
    fn name_of<'a>(&'a self, name: &'a str, topic_id: TopicId) -> Option<&'a str> {
        if self.context.version() >= TOPIC_IDS_FROM {
            self.context.image.topic_by_id(topic_id).map(|topic| &*topic.name)
        } else {
            Some(name)
        }
    }

    fn asked_topic(&self, asked: &OffsetFetchRequestTopics) -> OffsetFetchResponseTopics {
        let name = self.name_of(&asked.name, asked.topic_id);
        let error = match name {
            None => Some(ErrorCode::UnknownTopicId),
            Some(name) if !self.may_see(name) => Some(ErrorCode::TopicAuthorizationFailed),
            Some(_) => None,
        };
        let numbers = asked.partition_indexes.iter();
        let partitions = numbers.map(|number| match (error, name) {
            (Some(error), _) => no_offset(*number, error),
            (None, name) => {
                let partition = self.partition(name.unwrap_or_default(), *number);
                partition.unwrap_or_else(|| no_offset(*number, ErrorCode::None))
            }
        });
        OffsetFetchResponseTopics {
            name: asked.name.clone(),
            topic_id: asked.topic_id,
            partitions: partitions.collect(),
            ..OffsetFetchResponseTopics::default()
        }
    }

    /// Relies on the shard to list the partitions sorted by topic. Omits topics that the client may
    /// not see, without auditing the denial: the client did not name them.
    fn all_topics(&self) -> Vec<OffsetFetchResponseTopics> {
        let mut topics: Vec<(Arc<str>, OffsetFetchResponseTopics)> = Vec::new();
        for (name, number) in self.shard.partitions_with_offsets(self.group_id) {
            if !self.context.is_authorized_unaudited(Operation::Describe, Resource::Topic(&name)) {
                continue;
            }
            let Some(partition) = self.partition(&name, number) else { continue };
            match topics.last_mut() {
                Some((last, topic)) if *last == name => topic.partitions.push(partition),
                _ => {
                    let topic_id = self.context.image.topic(&name).map(|topic| topic.id);
                    let topic = OffsetFetchResponseTopics {
                        name: (&*name).into(),
                        topic_id: topic_id.unwrap_or_default(),
                        partitions: vec![partition],
                        ..OffsetFetchResponseTopics::default()
                    };
                    topics.push((name, topic));
                }
            }
        }
        // Deleted topics have no ID by which to name them.
        let by_id = self.context.version() >= TOPIC_IDS_FROM;
        let shown = topics.into_iter().map(|(_, topic)| topic);
        shown.filter(|topic| !by_id || !topic.topic_id.is_zero()).collect()
    }

    fn may_see(&self, topic: &str) -> bool {
        self.context.is_authorized(Operation::Describe, Resource::Topic(topic))
    }

    /// `None` if the partition has no offset.
    fn partition(&self, topic: &str, number: i32) -> Option<OffsetFetchResponsePartitions> {
        let image = &self.context.image;
        match self.shard.fetch_offset(self.group_id, topic, number, self.require_stable) {
            FetchedOffset::Missing => None,
            FetchedOffset::Unstable => Some(no_offset(number, ErrorCode::UnstableOffsetCommit)),
            FetchedOffset::Committed(committed) if committed.is_hidden(topic, image) => None,
            FetchedOffset::Committed(committed) => Some(OffsetFetchResponsePartitions {
                partition_index: number,
                committed_offset: committed.offset,
                committed_leader_epoch: committed.leader_epoch,
                metadata: Some((&*committed.metadata).into()),
                ..OffsetFetchResponsePartitions::default()
            }),
        }
    }
}

fn no_offset(partition_index: i32, error: ErrorCode) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions {
        partition_index,
        committed_offset: -1,
        committed_leader_epoch: -1,
        metadata: Some("".into()),
        error_code: error.code(),
        ..OffsetFetchResponsePartitions::default()
    }
}

/// The response for a group whose offsets cannot be returned. Versions without an error for the
/// group repeat it for each partition.
///
/// Java consumers before 3.9 fail on COORDINATOR_NOT_AVAILABLE, which is the error when a commit
/// takes too long. As in Kafka, they get NOT_COORDINATOR instead, and look for the coordinator
/// again.
fn refused(
    group: OffsetFetchRequestGroup,
    error: ErrorCode,
    version: i16,
) -> OffsetFetchResponseGroup {
    let error = match error {
        ErrorCode::CoordinatorNotAvailable => ErrorCode::NotCoordinator,
        error => error,
    };
    let is_old = version < GROUP_ERRORS_FROM;
    let topics = group.topics.into_iter().flatten().filter(|_| is_old).map(|topic| {
        let numbers = topic.partition_indexes.iter();
        OffsetFetchResponseTopics {
            name: topic.name,
            partitions: numbers.map(|number| no_offset(*number, error)).collect(),
            ..OffsetFetchResponseTopics::default()
        }
    });
    OffsetFetchResponseGroup {
        group_id: group.group_id,
        topics: topics.collect(),
        error_code: error.code(),
        ..OffsetFetchResponseGroup::default()
    }
}

/// Converts a response to the format for a single group.
fn flat(group: OffsetFetchResponseGroup) -> OffsetFetchResponse {
    let topics = group.topics.into_iter().map(|topic| {
        let partitions =
            topic.partitions.into_iter().map(|partition| OffsetFetchResponsePartition {
                partition_index: partition.partition_index,
                committed_offset: partition.committed_offset,
                committed_leader_epoch: partition.committed_leader_epoch,
                metadata: partition.metadata,
                error_code: partition.error_code,
                ..OffsetFetchResponsePartition::default()
            });
        OffsetFetchResponseTopic {
            name: topic.name,
            partitions: partitions.collect(),
            ..OffsetFetchResponseTopic::default()
        }
    });
    OffsetFetchResponse {
        topics: topics.collect(),
        error_code: group.error_code,
        ..OffsetFetchResponse::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_that_takes_too_long_does_not_end_old_consumers() {
        for version in 1..=10 {
            let topic = OffsetFetchRequestTopics {
                partition_indexes: vec![0],
                ..OffsetFetchRequestTopics::default()
            };
            let group = OffsetFetchRequestGroup {
                topics: Some(vec![topic]),
                ..OffsetFetchRequestGroup::default()
            };
            let group = refused(group, ErrorCode::CoordinatorNotAvailable, version);
            let partitions = group.topics.iter().flat_map(|topic| &topic.partitions);
            let mut errors = partitions.map(|partition| partition.error_code);
            assert_eq!(group.error_code, ErrorCode::NotCoordinator.code());
            assert!(errors.all(|code| code == ErrorCode::NotCoordinator.code()));
        }
    }
}
