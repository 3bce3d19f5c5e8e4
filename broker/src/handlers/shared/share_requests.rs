//! What ShareFetch and ShareAcknowledge have in common: the checks of group, member and partition,
//! and acknowledgements.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use ottla_common::types::BrokerId;
use ottla_metadata::config::broker::ShareDeliveryConfig;
use ottla_metadata::features::SHARE_VERSION;
use ottla_protocol::ErrorCode;
use ottla_protocol::wire::KafkaString;
use ottla_share::partition::Acknowledgement;
use ottla_share::refusal::Refusal;
use ottla_share::sessions::Member;
use ottla_share::state::PartitionId;

use super::authorization::{Operation, Resource};
use super::context::Context;
use crate::replication::partition::Partition;
use crate::share::leader::{NOT_ACQUIRED, PendingWrite};

/// In UTF-16 units, as in Kafka: the length of a UUID.
const MEMBER_ID_LENGTH_MAX: usize = 36;

/// The acknowledged batches of a request. A partition that is named twice has those of both.
pub(crate) type AcknowledgedBatches<'a> =
    BTreeMap<PartitionId, Vec<(RangeInclusive<i64>, &'a [i8])>>;

/// Collects a request's [`AcknowledgedBatches`]. A macro, since the two APIs have types of their
/// own with the same fields.
macro_rules! acknowledged_batches {
    ($request:expr) => {{
        let mut batches = $crate::handlers::shared::share_requests::AcknowledgedBatches::new();
        for topic in &$request.topics {
            for asked in &topic.partitions {
                let id = PartitionId { topic_id: topic.topic_id, partition: asked.partition_index };
                let ranges = asked.acknowledgement_batches.iter().map(|batch| {
                    (batch.first_offset..=batch.last_offset, &*batch.acknowledge_types)
                });
                batches.entry(id).or_default().extend(ranges);
            }
        }
        batches
    }};
}
pub(crate) use acknowledged_batches;

/// Acknowledgements that were applied or refused.
pub(crate) struct Acknowledged(Vec<(PartitionId, Result<Option<PendingWrite>, Refusal>)>);

impl Acknowledged {
    /// Returns the results once the accepted acknowledgements are durable.
    pub(crate) async fn durable(self) -> Vec<(PartitionId, Result<(), Refusal>)> {
        let mut results = Vec::with_capacity(self.0.len());
        for (id, applied) in self.0 {
            let result = match applied {
                Ok(Some(write)) => write.wait().await,
                applied => applied.map(drop),
            };
            results.push((id, result));
        }
        results
    }
}

pub(super) fn denied(resource: Resource<'_>) -> Refusal {
    let (code, message) = resource.denial();
    Refusal::new(code, message)
}

impl Context {
    /// The member that a request is from, if it may consume for the group.
    pub(crate) fn share_member(
        &self,
        group_id: Option<&KafkaString>,
        member_id: Option<&KafkaString>,
    ) -> Result<Member, Refusal> {
        if self.image.features.level(SHARE_VERSION) < 1 {
            let message = "Share groups are off: the feature share.version is 0.";
            return Err(Refusal::new(ErrorCode::UnsupportedVersion, message));
        }
        let invalid = |message| Refusal::new(ErrorCode::InvalidRequest, message);
        let group_id = group_id.filter(|id| !id.is_empty());
        let group_id = group_id.ok_or(invalid("The group ID must not be empty."))?;
        if !self.is_authorized(Operation::Read, Resource::Group(group_id)) {
            return Err(denied(Resource::Group(group_id)));
        }
        let lengths = 1..=MEMBER_ID_LENGTH_MAX;
        let member_id = member_id.filter(|id| lengths.contains(&id.encode_utf16().count()));
        let member_id = member_id.ok_or(invalid("The member ID must have 1 to 36 characters."))?;
        Ok(Member { group_id: group_id.into(), member_id: member_id.into() })
    }

    /// A partition of this broker that the client may read.
    pub(crate) fn share_source(&self, id: PartitionId) -> Result<Arc<Partition>, Refusal> {
        let name = &self.image.topic_by_id(id.topic_id).ok_or(ErrorCode::UnknownTopicId)?.name;
        if !self.is_authorized(Operation::Read, Resource::Topic(name)) {
            return Err(denied(Resource::Topic(name)));
        }
        let partition = self.parts.replicas.partition(name, id.partition)?;
        if partition.topic_id() != id.topic_id {
            return Err(ErrorCode::InconsistentTopicId.into());
        }
        Ok(partition)
    }

    /// Applies acknowledgements: for each partition all of them or none.
    pub(crate) fn acknowledge(
        &self,
        member: &Member,
        batches: AcknowledgedBatches<'_>,
        may_renew: bool,
    ) -> Acknowledged {
        let apply = |id, batches: Vec<_>| {
            let partition = self.share_source(id)?;
            if batches.is_empty() {
                return Ok(None);
            }
            let acknowledgements = Acknowledgement::parse(batches.into_iter(), may_renew)?;
            match self.parts.share.find(&member.group_id, id) {
                Some(leader) => leader.acknowledge(&member.member_id, &acknowledgements),
                None if partition.is_leader() => Err(NOT_ACQUIRED),
                None => Err(ErrorCode::NotLeaderOrFollower.into()),
            }
        };
        Acknowledged(batches.into_iter().map(|(id, batches)| (id, apply(id, batches))).collect())
    }

    pub(crate) fn lock_timeout_ms(&self, member: &Member) -> i32 {
        let config = ShareDeliveryConfig::of(&self.image, &self.parts.config, &member.group_id);
        config.record_lock_duration_ms
    }
}

/// The leaders that a response names to a client that has asked the wrong broker (KIP-951).
#[derive(Default)]
pub(crate) struct LeaderHints(BTreeSet<BrokerId>);

impl LeaderHints {
    /// The leader and its epoch for a partition with these errors; -1 if they are not known.
    pub(crate) fn hint(
        &mut self,
        context: &Context,
        id: PartitionId,
        error_codes: &[i16],
    ) -> Option<(i32, i32)> {
        if !error_codes.contains(&ErrorCode::NotLeaderOrFollower.code()) {
            return None;
        }
        let topic = context.image.topic_by_id(id.topic_id);
        let leader = topic.and_then(|topic| context.leader_of(&topic.name, id.partition));
        self.0.extend(leader.map(|(broker, _)| broker));
        Some(leader.map_or((-1, -1), |(broker, leader_epoch)| (broker.0, leader_epoch)))
    }

    pub(crate) fn leaders(self) -> impl Iterator<Item = i32> {
        self.0.into_iter().map(|broker| broker.0)
    }
}
