//! What rules and chaos need to know of a request: its client, topics and groups.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_broker::handlers::interception::ClientRequest;
use ottla_broker::handlers::shared::context::Parts;
use ottla_broker::replication::fetch_sessions::TopicKey;
use ottla_common::types::{BrokerId, TopicId, TopicPartition};
use ottla_metadata::image::MetadataImage;
use ottla_protocol::ApiKey;
use ottla_protocol::messages::{
    add_offsets_to_txn::AddOffsetsToTxnRequest, add_partitions_to_txn::AddPartitionsToTxnRequest,
    consumer_group_heartbeat::ConsumerGroupHeartbeatRequest, create_topics::CreateTopicsRequest,
    fetch::FetchRequest, find_coordinator::FindCoordinatorRequest, heartbeat::HeartbeatRequest,
    join_group::JoinGroupRequest, leave_group::LeaveGroupRequest, list_offsets::ListOffsetsRequest,
    metadata::MetadataRequest, offset_commit::OffsetCommitRequest,
    offset_fetch::OffsetFetchRequest, produce::ProduceRequest,
    share_acknowledge::ShareAcknowledgeRequest, share_fetch::ShareFetchRequest,
    share_group_heartbeat::ShareGroupHeartbeatRequest,
    streams_group_heartbeat::StreamsGroupHeartbeatRequest, sync_group::SyncGroupRequest,
    txn_offset_commit::TxnOffsetCommitRequest,
};
use ottla_protocol::record_batch::BatchHeader;
use ottla_protocol::request::ApiRequest;
use ottla_protocol::wire::Records;

/// The APIs whose [`RequestFacts::topics`] are filled.
pub(super) const APIS_WITH_TOPICS: [ApiKey; 8] = [
    ApiKey::Produce,
    ApiKey::Fetch,
    ApiKey::ListOffsets,
    ApiKey::Metadata,
    ApiKey::OffsetCommit,
    ApiKey::TxnOffsetCommit,
    ApiKey::CreateTopics,
    ApiKey::AddPartitionsToTxn,
];

/// The APIs whose [`RequestFacts::groups`] are filled.
pub(super) const APIS_WITH_GROUPS: [ApiKey; 14] = [
    ApiKey::OffsetCommit,
    ApiKey::TxnOffsetCommit,
    ApiKey::OffsetFetch,
    ApiKey::FindCoordinator,
    ApiKey::JoinGroup,
    ApiKey::SyncGroup,
    ApiKey::Heartbeat,
    ApiKey::LeaveGroup,
    ApiKey::ConsumerGroupHeartbeat,
    ApiKey::AddOffsetsToTxn,
    ApiKey::ShareGroupHeartbeat,
    ApiKey::ShareFetch,
    ApiKey::ShareAcknowledge,
    ApiKey::StreamsGroupHeartbeat,
];

/// What a Produce request is safe from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum WriteKind {
    /// `acks=0`.
    Unacknowledged,
    /// `acks=1`.
    Unreplicated,
    /// `acks=all` without idempotence.
    Replicated,
    Idempotent,
}

#[derive(Clone, Debug)]
pub(crate) struct RequestFacts {
    pub api: ApiKey,
    pub broker: BrokerId,
    pub client_id: String,
    pub topics: Vec<Arc<str>>,
    pub groups: Vec<String>,
    /// Of Produce and Fetch, the partitions that this broker leads.
    pub led: Vec<TopicPartition>,
    pub write: Option<WriteKind>,
    /// Whether a Fetch finds records at once.
    pub finds_records: bool,
    /// The member that commits offsets.
    pub member: Option<String>,
    pub joins_group: bool,
}

impl RequestFacts {
    pub(super) fn new(api: ApiKey, broker: BrokerId, client_id: &str) -> Self {
        Self {
            api,
            broker,
            client_id: client_id.to_owned(),
            topics: Vec::new(),
            groups: Vec::new(),
            led: Vec::new(),
            write: None,
            finds_records: false,
            member: None,
            joins_group: false,
        }
    }

    /// A malformed request has neither topics nor groups; its handler refuses it.
    pub(super) fn of(request: &ClientRequest<'_>) -> Self {
        let (header, parts) = (&request.header, request.parts());
        let client_id = header.client_id.as_deref().unwrap_or_default();
        let mut facts = Self::new(header.api_key, parts.broker_id, client_id);
        facts.read_topics(request, &parts.image.load());
        facts.read_groups(request);
        facts
    }

    fn read_topics(&mut self, request: &ClientRequest<'_>, image: &MetadataImage) -> Option<()> {
        let named = |name: &str, id| name_of(image, name, id);
        self.topics = match self.api {
            ApiKey::Produce => self.read_write(request.parts(), image, &decode(request)?),
            ApiKey::Fetch => self.read_fetch(request.parts(), image, &decode(request)?),
            ApiKey::ListOffsets => {
                let topics = decode::<ListOffsetsRequest>(request)?.topics;
                topics.iter().map(|topic| topic.name.as_str().into()).collect()
            }
            ApiKey::Metadata => {
                let topics = decode::<MetadataRequest>(request)?.topics?;
                let topics = topics.iter();
                topics
                    .filter_map(|topic| named(topic.name.as_deref().unwrap_or(""), topic.topic_id))
                    .collect()
            }
            ApiKey::OffsetCommit => {
                let commit = decode::<OffsetCommitRequest>(request)?;
                self.note_commit(&commit.group_id, &commit.member_id);
                commit
                    .topics
                    .iter()
                    .filter_map(|topic| named(&topic.name, topic.topic_id))
                    .collect()
            }
            ApiKey::TxnOffsetCommit => {
                let commit = decode::<TxnOffsetCommitRequest>(request)?;
                self.note_commit(&commit.group_id, &commit.member_id);
                commit
                    .topics
                    .iter()
                    .filter_map(|topic| named(&topic.name, topic.topic_id))
                    .collect()
            }
            ApiKey::CreateTopics => {
                let topics = decode::<CreateTopicsRequest>(request)?.topics;
                topics.iter().map(|topic| topic.name.as_str().into()).collect()
            }
            ApiKey::AddPartitionsToTxn => {
                let topics = decode::<AddPartitionsToTxnRequest>(request)?.v3_and_below_topics;
                topics.iter().map(|topic| topic.name.as_str().into()).collect()
            }
            _ => return None,
        };
        Some(())
    }

    fn read_groups(&mut self, request: &ClientRequest<'_>) -> Option<()> {
        let groups = match self.api {
            ApiKey::OffsetFetch => {
                let fetch = decode::<OffsetFetchRequest>(request)?;
                fetch
                    .groups
                    .into_iter()
                    .map(|group| group.group_id)
                    .chain([fetch.group_id])
                    .collect()
            }
            ApiKey::FindCoordinator => {
                let find =
                    decode::<FindCoordinatorRequest>(request).filter(|find| find.key_type == 0)?;
                find.coordinator_keys.into_iter().chain([find.key]).collect()
            }
            ApiKey::JoinGroup => {
                let join = decode::<JoinGroupRequest>(request)?;
                self.joins_group = join.member_id.is_empty();
                vec![join.group_id]
            }
            ApiKey::ConsumerGroupHeartbeat => {
                let heartbeat = decode::<ConsumerGroupHeartbeatRequest>(request)?;
                self.joins_group = heartbeat.member_epoch == 0;
                vec![heartbeat.group_id]
            }
            ApiKey::SyncGroup => vec![decode::<SyncGroupRequest>(request)?.group_id],
            ApiKey::Heartbeat => vec![decode::<HeartbeatRequest>(request)?.group_id],
            ApiKey::LeaveGroup => vec![decode::<LeaveGroupRequest>(request)?.group_id],
            ApiKey::AddOffsetsToTxn => vec![decode::<AddOffsetsToTxnRequest>(request)?.group_id],
            ApiKey::ShareGroupHeartbeat => {
                vec![decode::<ShareGroupHeartbeatRequest>(request)?.group_id]
            }
            ApiKey::ShareFetch => vec![decode::<ShareFetchRequest>(request)?.group_id?],
            ApiKey::ShareAcknowledge => vec![decode::<ShareAcknowledgeRequest>(request)?.group_id?],
            ApiKey::StreamsGroupHeartbeat => {
                vec![decode::<StreamsGroupHeartbeatRequest>(request)?.group_id]
            }
            _ => return None,
        };
        // The fields of other versions are empty.
        self.groups = groups.iter().filter(|id| !id.is_empty()).map(ToString::to_string).collect();
        Some(())
    }

    /// Returns the topics.
    fn read_write(
        &mut self,
        parts: &Parts,
        image: &MetadataImage,
        produce: &ProduceRequest,
    ) -> Vec<Arc<str>> {
        let (mut partitions, mut is_idempotent) = (Vec::new(), false);
        for topic in &produce.topic_data {
            let Some(name) = name_of(image, &topic.name, topic.topic_id) else { continue };
            for data in &topic.partition_data {
                partitions.push(TopicPartition::new(name.clone(), data.index));
                is_idempotent |= matches!(&data.records, Some(Records::Bytes(batch))
                    if BatchHeader::parse(batch).is_ok_and(|header| header.has_producer_id()));
            }
        }
        self.write = Some(match produce.acks {
            _ if is_idempotent => WriteKind::Idempotent,
            0 => WriteKind::Unacknowledged,
            1 => WriteKind::Unreplicated,
            _ => WriteKind::Replicated,
        });
        self.note_partitions(parts, partitions)
    }

    /// Returns the topics.
    fn read_fetch(
        &mut self,
        parts: &Parts,
        image: &MetadataImage,
        fetch: &FetchRequest,
    ) -> Vec<Arc<str>> {
        let offsets = fetch_offsets(parts, image, fetch);
        self.finds_records = offsets.iter().any(|(name, offset)| {
            let partition = parts.replicas.partition(&name.topic, name.partition);
            partition.is_ok_and(|partition| partition.log().last_stable_offset() > *offset)
        });
        self.note_partitions(parts, offsets.into_keys().collect())
    }

    /// Returns the topics.
    fn note_partitions(&mut self, parts: &Parts, mut all: Vec<TopicPartition>) -> Vec<Arc<str>> {
        all.sort();
        all.dedup();
        let mut topics: Vec<_> = all.iter().map(|name| name.topic.clone()).collect();
        topics.dedup();
        let is_led = |name: &TopicPartition| {
            parts
                .replicas
                .partition(&name.topic, name.partition)
                .is_ok_and(|replica| replica.is_leader())
        };
        self.led = all.into_iter().filter(is_led).collect();
        topics
    }

    fn note_commit(&mut self, group: &str, member: &str) {
        self.groups = vec![group.to_owned()];
        self.member = (!member.is_empty()).then(|| member.to_owned());
    }
}

fn decode<R: ApiRequest>(request: &ClientRequest<'_>) -> Option<R> {
    R::decode(&mut request.body.clone(), request.header.api_version).ok()
}

/// Newer versions give a topic's ID in place of its name.
fn name_of(image: &MetadataImage, name: &str, id: TopicId) -> Option<Arc<str>> {
    if name.is_empty() { Some(image.topic_by_id(id)?.name.clone()) } else { Some(name.into()) }
}

/// The offset of each partition. An incremental fetch names only what has changed in its session.
fn fetch_offsets(
    parts: &Parts,
    image: &MetadataImage,
    fetch: &FetchRequest,
) -> BTreeMap<TopicPartition, i64> {
    let mut offsets = BTreeMap::new();
    if fetch.session_epoch > 0 {
        for wanted in parts.fetch_sessions.partitions_of(fetch.session_id) {
            let name = match wanted.key.0 {
                TopicKey::Name(name) => Some(name),
                TopicKey::Id(id) => name_of(image, "", id),
            };
            let name = name.map(|name| TopicPartition::new(name, wanted.key.1));
            offsets.extend(name.map(|name| (name, wanted.fetch_offset)));
        }
    }
    for topic in &fetch.forgotten_topics_data {
        let Some(name) = name_of(image, &topic.topic, topic.topic_id) else { continue };
        for number in &topic.partitions {
            offsets.remove(&TopicPartition::new(name.clone(), *number));
        }
    }
    for topic in &fetch.topics {
        let Some(name) = name_of(image, &topic.topic, topic.topic_id) else { continue };
        for wanted in &topic.partitions {
            offsets
                .insert(TopicPartition::new(name.clone(), wanted.partition), wanted.fetch_offset);
        }
    }
    offsets
}
