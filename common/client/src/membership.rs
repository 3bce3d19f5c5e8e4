//! A member of a consumer group: joins, sends heartbeats, commits offsets and leaves. Supports the
//! classic protocol (JoinGroup, SyncGroup, Heartbeat) and the consumer protocol
//! (ConsumerGroupHeartbeat, KIP-848).
//!
//! It has neither a task nor a timer: the caller sends a heartbeat when one is due and acts on the
//! result. So ten thousand members cost no more than their connections. A broker answers the
//! requests of a connection in order and may delay a JoinGroup for the duration of a rebalance, so
//! members of the classic protocol must not share a connection.

mod assignors;
mod classic;
mod group_metadata;
mod reconciled;

use std::collections::BTreeMap;
use std::str::FromStr;

use ottla_common::kafka_client::{ClientError, Connection};
use ottla_common::types::TopicPartition;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::offset_commit::OffsetCommitRequest;
use ottla_protocol::messages::offset_commit::request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::messages::offset_fetch::OffsetFetchRequest;
use ottla_protocol::messages::offset_fetch::request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use ottla_protocol::wire::KafkaString;

use crate::cluster::{Cluster, by_topic};

pub use assignors::Assignor;
pub use group_metadata::ConsumerGroupMetadata;

/// The last version of OffsetFetch and OffsetCommit with topic names.
pub(crate) const TOPIC_NAMES_UNTIL: i16 = 9;

/// The rebalance protocol of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupProtocol {
    /// A member computes the assignment, and all members stop reading during a rebalance.
    Classic,
    /// The broker computes the assignment, and only reassigned partitions stop (KIP-848).
    Consumer,
}

impl FromStr for GroupProtocol {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "classic" => Ok(Self::Classic),
            "consumer" => Ok(Self::Consumer),
            _ => Err("expected classic or consumer".to_owned()),
        }
    }
}

impl std::fmt::Display for GroupProtocol {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Classic => "classic",
            Self::Consumer => "consumer",
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MembershipOptions {
    pub group: String,
    pub topics: Vec<String>,
    pub protocol: GroupProtocol,
    /// Those that it offers in the classic protocol, the preferred one first.
    pub assignors: Vec<Assignor>,
    /// `group.instance.id` of a static member (KIP-345).
    pub instance_id: Option<String>,
    /// In the classic protocol, the group removes a member after this time without a heartbeat.
    pub session_timeout_ms: i32,
    /// The time that the member may take to revoke its partitions, in milliseconds.
    pub rebalance_timeout_ms: i32,
}

impl MembershipOptions {
    /// Uses the default timeouts of Kafka's consumer.
    pub fn new(group: &str, topics: Vec<String>, protocol: GroupProtocol) -> Self {
        Self {
            group: group.to_owned(),
            topics,
            protocol,
            assignors: vec![Assignor::Range],
            instance_id: None,
            session_timeout_ms: 45_000,
            rebalance_timeout_ms: 300_000,
        }
    }
}

/// What the caller must do after a heartbeat. A later one includes the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HeartbeatResult {
    /// Nothing: the assignment is unchanged.
    Steady,
    /// [`Membership::assignment`] has changed. Stop reading the partitions that it no longer
    /// contains, then send the next heartbeat immediately to confirm that.
    Changed,
    /// The group rebalances or has removed the member: stop reading all partitions and join again.
    Rejoin,
}

#[derive(Debug)]
pub struct Membership {
    cluster: Cluster,
    connection: Connection,
    options: MembershipOptions,
    /// Empty before the first join in the classic protocol.
    id: KafkaString,
    /// The generation (classic protocol) or the member epoch (consumer protocol).
    epoch: i32,
    assignment: Vec<TopicPartition>,
    /// Whether the next heartbeat must report the owned partitions (consumer protocol).
    tells_owned: bool,
    /// Whether a response with an assignment may have been lost (consumer protocol).
    may_have_missed: bool,
    /// As the leader of a classic group: the partitions that it has found in the topics which only
    /// other members read. Nobody else notices when they grow.
    others_topics: BTreeMap<String, i32>,
    heartbeat_interval_ms: u64,
}

impl Membership {
    /// A member that has not joined yet. `connection` leads to the group coordinator; `cluster`
    /// provides the metadata of topics.
    pub fn new(cluster: Cluster, connection: Connection, options: MembershipOptions) -> Self {
        Self {
            cluster,
            connection,
            options,
            id: KafkaString::new(),
            epoch: -1,
            assignment: Vec::new(),
            tells_owned: false,
            may_have_missed: false,
            others_topics: BTreeMap::new(),
            heartbeat_interval_ms: 3_000,
        }
    }

    pub fn assignment(&self) -> &[TopicPartition] {
        &self.assignment
    }

    /// The generation or the member epoch; -1 outside of a group.
    pub fn epoch(&self) -> i32 {
        self.epoch
    }

    /// The member id; empty before the first join. The group assigns it in the classic protocol;
    /// the member generates it in the consumer protocol.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Identifies the member to a producer that commits its offsets in a transaction.
    pub fn group_metadata(&self) -> ConsumerGroupMetadata {
        ConsumerGroupMetadata {
            group: self.options.group.clone(),
            generation: self.epoch,
            member_id: self.id.to_string(),
            instance_id: self.options.instance_id.clone(),
        }
    }

    /// The interval between heartbeats in milliseconds: set by the broker in the consumer protocol,
    /// Kafka's default in the classic one.
    pub fn heartbeat_interval_ms(&self) -> u64 {
        self.heartbeat_interval_ms
    }

    /// Changes the subscription. It takes effect with the next join.
    pub fn subscribe(&mut self, topics: Vec<String>) {
        self.options.topics = topics;
    }

    /// Replaces the connection, after the last one failed or the group coordinator moved.
    pub fn reconnect(&mut self, connection: Connection) {
        (self.connection, self.may_have_missed) = (connection, true);
    }

    /// Joins the group. In the classic protocol this waits until all members have joined and the
    /// leader has computed the assignment; in the consumer protocol partitions may also arrive with
    /// later heartbeats.
    pub async fn join(&mut self) -> Result<(), ClientError> {
        self.assignment.clear();
        match self.options.protocol {
            GroupProtocol::Classic => self.join_classic().await,
            GroupProtocol::Consumer => self.join_consumer().await,
        }
    }

    /// Sends a heartbeat. Errors that a rejoin resolves are returned as
    /// [`HeartbeatResult::Rejoin`].
    pub async fn heartbeat(&mut self) -> Result<HeartbeatResult, ClientError> {
        match self.options.protocol {
            GroupProtocol::Classic => self.heartbeat_classic().await,
            GroupProtocol::Consumer => self.heartbeat_consumer(true).await,
        }
    }

    /// A heartbeat of a member that is too busy to act on the result: it confirms no assignment, so
    /// the group gives none of its partitions away.
    pub async fn keep_alive(&mut self) -> Result<HeartbeatResult, ClientError> {
        match self.options.protocol {
            _ if self.epoch < 0 => Ok(HeartbeatResult::Rejoin),
            GroupProtocol::Classic => self.heartbeat_classic().await,
            GroupProtocol::Consumer => self.heartbeat_consumer(false).await,
        }
    }

    /// Leaves the group, so that its partitions are reassigned immediately.
    pub async fn leave(&mut self) -> Result<(), ClientError> {
        self.assignment.clear();
        if self.epoch < 0 {
            return Ok(());
        }
        match self.options.protocol {
            GroupProtocol::Classic => self.leave_classic().await?,
            GroupProtocol::Consumer => self.leave_consumer().await?,
        }
        self.epoch = -1;
        Ok(())
    }

    /// Commits offsets: for each partition that of the next record to read.
    pub async fn commit(&self, offsets: &BTreeMap<TopicPartition, i64>) -> Result<(), ClientError> {
        let request = OffsetCommitRequest {
            group_id: self.group(),
            generation_id_or_member_epoch: self.epoch,
            member_id: self.id.clone(),
            group_instance_id: self.instance_id(),
            topics: commit_topics(offsets),
            ..OffsetCommitRequest::default()
        };
        let answer = self.connection.dispatch(TOPIC_NAMES_UNTIL, &request).await?.await?;
        let answers = answer.topics.iter().flat_map(|topic| &topic.partitions);
        let mut codes = answers.map(|partition| ErrorCode::from_code(partition.error_code));
        let refused = codes.find(|code| !code.is_none()).unwrap_or(ErrorCode::None);
        self.check("OffsetCommit", refused, None)
    }

    /// The committed offsets of the assigned partitions. Omits partitions that have none.
    pub async fn committed(&self) -> Result<BTreeMap<TopicPartition, i64>, ClientError> {
        let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
        for name in &self.assignment {
            topics.entry(&name.topic).or_default().push(name.partition);
        }
        let topics = topics.into_iter().map(|(name, partition_indexes)| OffsetFetchRequestTopics {
            name: name.into(),
            partition_indexes,
            ..OffsetFetchRequestTopics::default()
        });
        let group = OffsetFetchRequestGroup {
            group_id: self.group(),
            topics: Some(topics.collect()),
            ..OffsetFetchRequestGroup::default()
        };
        let request = OffsetFetchRequest { groups: vec![group], ..OffsetFetchRequest::default() };
        let answer = self.connection.dispatch(TOPIC_NAMES_UNTIL, &request).await?.await?;
        let mut offsets = BTreeMap::new();
        for group in answer.groups {
            self.check("OffsetFetch", ErrorCode::from_code(group.error_code), None)?;
            for topic in group.topics {
                for at in topic.partitions {
                    self.check("OffsetFetch", ErrorCode::from_code(at.error_code), None)?;
                    let name = TopicPartition::new(topic.name.as_str(), at.partition_index);
                    if at.committed_offset >= 0 {
                        offsets.insert(name, at.committed_offset);
                    }
                }
            }
        }
        Ok(offsets)
    }

    fn group(&self) -> KafkaString {
        self.options.group.as_str().into()
    }

    fn instance_id(&self) -> Option<KafkaString> {
        self.options.instance_id.as_deref().map(KafkaString::from)
    }

    fn check(
        &self,
        api: &str,
        code: ErrorCode,
        message: Option<&KafkaString>,
    ) -> Result<(), ClientError> {
        let subject = || format!("{api} of group {}", self.options.group);
        ClientError::check(subject, code, message.map(|text| text.as_str()))
    }

    /// The group does not know the member any more, so it must join as a new one.
    fn forgotten(&mut self) -> HeartbeatResult {
        self.epoch = -1;
        self.assignment.clear();
        HeartbeatResult::Rejoin
    }
}

pub(crate) fn commit_topics(
    offsets: &BTreeMap<TopicPartition, i64>,
) -> Vec<OffsetCommitRequestTopic> {
    let topics = by_topic(offsets.iter().map(|(name, offset)| {
        let partition = OffsetCommitRequestPartition {
            partition_index: name.partition,
            committed_offset: *offset,
            committed_metadata: Some(KafkaString::new()),
            ..Default::default()
        };
        (name, partition)
    }));
    let topic = |(name, partitions): (&str, _)| OffsetCommitRequestTopic {
        name: name.into(),
        partitions,
        ..Default::default()
    };
    topics.map(topic).collect()
}
