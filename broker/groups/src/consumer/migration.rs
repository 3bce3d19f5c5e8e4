//! Converts a classic group with its members to a consumer group, and back (KIP-848, "migration").

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::messages::records::consumer_group_member_metadata::{
    ClassicMemberMetadata, ClassicProtocol,
};
use ottla_protocol::messages::records::group_metadata::{GroupMetadataValue, MemberMetadata};
use ottla_protocol::wire::{KafkaString, WireError};

use super::member::ConsumerMember;
use super::records::{ConsumerGroupRecord, RecordBuilder};
use super::{ConsumerDecision, ConsumerGroup, ConsumerGroupSettings, member_timers};
use crate::assignors::Assignment;
use crate::classic::{ClassicGroup, ClassicGroupRecord, ClassicMember};
use crate::consumer_protocol::{
    CONSUMER_PROTOCOL, has_user_data, read_assignment, read_subscription, write_assignment,
};
use crate::membership::progress::{OwnedPartitions, Progress};
use ottla_machine::TimerChange;

/// librdkafka's assignor of this name puts data into the assignments, but works without it.
const COOPERATIVE_STICKY: &str = "cooperative-sticky";

/// Why a classic group with members may not become a consumer group, in Kafka's words.
pub(crate) fn obstacle(
    group: &ClassicGroup,
    settings: &ConsumerGroupSettings,
) -> Option<&'static str> {
    if !settings.may_upgrade {
        Some("online upgrade is disabled.")
    } else if !group.is_of_consumers() {
        Some("the group does not use the consumer embedded protocol.")
    } else if group.size() > settings.size_max {
        Some("the group size exceeds the consumer group maximum size.")
    } else if group.protocol() != Some(COOPERATIVE_STICKY)
        && group.members().any(|member| has_user_data(&member.assignment))
    {
        // The broker's assignments would lack that data.
        Some(
            "an unsupported custom assignor is in use. Please refer to the documentation or switch \
             to a default assignor before re-attempting the upgrade.",
        )
    } else {
        None
    }
}

/// The records of a consumer group that takes over the members and assignments of a classic one.
/// Its epoch is the classic group's generation.
///
/// # Errors
/// The broker cannot read a member's subscription or assignment.
pub(crate) fn upgrade(
    group: &ClassicGroup,
    image: &MetadataImage,
) -> Result<Vec<ConsumerGroupRecord>, WireError> {
    let members = group.members().map(|member| upgraded(member, group, image));
    let members: Vec<_> = members.collect::<Result<_, _>>()?;
    let mut builder = RecordBuilder::new(&(&**group.id()).into());
    members.iter().for_each(|member| builder.member(member));
    // A metadata hash of 0 matches no existing topics, so the next check of the topics starts a new
    // epoch.
    builder.epoch(group.generation(), 0);
    members.iter().for_each(|member| builder.target(&member.id, &member.assignment()));
    builder.assignment_epoch(group.generation(), 0);
    members.iter().for_each(|member| builder.progress(member));
    Ok(builder.records)
}

fn upgraded(
    member: &ClassicMember,
    group: &ClassicGroup,
    image: &MetadataImage,
) -> Result<ConsumerMember, WireError> {
    let first = member.protocols.first().map(|(name, _)| name.as_str());
    let protocol = group.protocol().or(first).unwrap_or_default();
    let (_, subscription) = read_subscription(&member.metadata(protocol))?;
    let epoch = group.generation();
    let mut assigned = OwnedPartitions::new();
    for (topic, partitions) in read_assignment(&member.assignment, image)? {
        assigned.insert(topic, partitions.into_iter().map(|p| (p, epoch)).collect());
    }
    let protocols = member.protocols.iter().map(|(name, metadata)| ClassicProtocol {
        name: name.as_str().into(),
        metadata: metadata.clone(),
        ..ClassicProtocol::default()
    });
    let classic = ClassicMemberMetadata {
        session_timeout_ms: member.session_timeout_ms,
        supported_protocols: protocols.collect(),
        ..ClassicMemberMetadata::default()
    };
    Ok(ConsumerMember {
        id: (&*member.id).into(),
        instance_id: member.instance_id.as_deref().map(Into::into),
        rack_id: subscription.rack_id.as_ref().map(KafkaString::detached),
        client_id: member.client.id.as_str().into(),
        client_host: member.client.host.as_str().into(),
        topic_names: subscription.topics.iter().map(KafkaString::detached).collect(),
        rebalance_timeout_ms: member.rebalance_timeout_ms,
        classic: Some(classic),
        progress: Progress { epoch, previous_epoch: epoch, assigned, ..Progress::default() },
        ..ConsumerMember::default()
    })
}

/// The change of a consumer group to a classic one.
pub struct Downgrade {
    /// Removes the consumer group.
    pub consumer_group: ConsumerDecision,
    /// Creates the classic group.
    pub classic_group: ClassicGroupRecord,
}

impl ConsumerGroup {
    /// Converts the group to a classic one, without the members that are leaving. All others must
    /// use the classic protocol.
    ///
    /// # Errors
    /// A text that is too long.
    pub fn downgrade(
        &self,
        leaving: &[KafkaString],
        now_ms: i64,
        image: &MetadataImage,
    ) -> Result<Downgrade, WireError> {
        let mut builder = RecordBuilder::new(&self.id);
        for member in self.members.values() {
            builder.remove_member(&member.id);
        }
        self.regexes.keys().for_each(|regex| builder.regex(regex, None));
        builder.remove_group();
        let rest: Vec<&ConsumerMember> =
            self.members.values().filter(|member| !leaving.contains(&member.id)).collect();
        let protocol = elect_protocol(&rest);
        let members = rest.iter().map(|member| self.downgraded(member, &protocol, image));
        let members: Vec<_> = members.collect::<Result<_, _>>()?;
        let value = GroupMetadataValue {
            protocol_type: CONSUMER_PROTOCOL.into(),
            generation: self.epochs.group,
            // Without a leader, the next broker that loads the group starts a rebalance, too: the
            // partitions of the leaving members have to be assigned again.
            leader: None,
            protocol: Some(protocol),
            current_state_timestamp: now_ms,
            members,
            ..GroupMetadataValue::default()
        };
        let timers = self.members.keys().flat_map(member_timers).map(TimerChange::Cancel);
        Ok(Downgrade {
            consumer_group: ConsumerDecision::new((), builder.records, timers.collect()),
            classic_group: ClassicGroupRecord::new(&self.id, Some(value)),
        })
    }

    fn downgraded(
        &self,
        member: &ConsumerMember,
        protocol: &str,
        image: &MetadataImage,
    ) -> Result<MemberMetadata, WireError> {
        let subscription = metadata(member, protocol);
        let version = read_subscription(&subscription).map_or(0, |(version, _)| version);
        let nothing = Assignment::new();
        let target = self.members.target(&member.id).unwrap_or(&nothing);
        Ok(MemberMetadata {
            member_id: member.id.clone(),
            group_instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            rebalance_timeout: member.rebalance_timeout_ms,
            session_timeout: member.classic.as_ref().map_or(0, |c| c.session_timeout_ms),
            subscription,
            assignment: write_assignment(target, version, image)?,
            ..MemberMetadata::default()
        })
    }
}

fn protocols(member: &ConsumerMember) -> &[ClassicProtocol] {
    member.classic.as_ref().map(|c| c.supported_protocols.as_slice()).unwrap_or_default()
}

fn metadata(member: &ConsumerMember, protocol: &str) -> Bytes {
    let found = protocols(member).iter().find(|known| known.name == *protocol);
    found.map(|known| known.metadata.clone()).unwrap_or_default()
}

/// The protocol that most members prefer, of those that all support, as in a classic group.
fn elect_protocol(members: &[&ConsumerMember]) -> KafkaString {
    let supports = |member: &ConsumerMember, name: &KafkaString| {
        protocols(member).iter().any(|known| known.name == *name)
    };
    let is_candidate = |name: &KafkaString| members.iter().all(|member| supports(member, name));
    let mut votes: BTreeMap<&KafkaString, usize> = BTreeMap::new();
    for member in members {
        let mut names = protocols(member).iter().map(|known| &known.name);
        if let Some(best) = names.find(|name| is_candidate(name)) {
            *votes.entry(best).or_default() += 1;
        }
    }
    // Breaks ties by name, so that the result is always the same.
    let best = votes.into_iter().rev().max_by_key(|(_, votes)| *votes);
    best.map(|(name, _)| name.clone()).unwrap_or_default()
}
