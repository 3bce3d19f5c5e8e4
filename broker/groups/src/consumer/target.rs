//! The target assignment of a consumer group: which topics count, which assignor is used, and its
//! result.
//!
//! The *target* is what the assignor wants a member to own; heartbeats move the member towards it.
//! An `Overlay` is the group with the change of one member that is not recorded yet. A member's
//! `hidden_topics` match its regular expression, but ACLs do not let it describe them.

use std::collections::{BTreeMap, BTreeSet};

use ottla_common::types::TopicId;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::wire::KafkaString;

use super::ConsumerGroup;
use super::member::ConsumerMember;
use super::overlay::Overlay;
use super::subscription::ResolvedRegex;
use crate::assignors::{Assignment, Assignor, PartitionCounts, Subscriber};
use crate::membership::epochs::existing;

/// Regular expressions with the topics that they match.
pub(crate) type Regexes = BTreeMap<KafkaString, ResolvedRegex>;

/// The names of all topics that a member subscribes to.
pub(crate) fn names_of<'a>(
    member: &'a ConsumerMember,
    regexes: &'a Regexes,
) -> impl Iterator<Item = &'a KafkaString> + use<'a> {
    let resolved = regexes.get(&member.topic_regex);
    let matched = resolved.into_iter().flat_map(|resolved| &resolved.topics);
    member.topic_names.iter().chain(matched.filter(|name| !member.hidden_topics.contains(*name)))
}

/// The part of a target whose topics the member still subscribes to.
pub(crate) fn subscribed_part(
    target: &Assignment,
    member: &ConsumerMember,
    regexes: &Regexes,
    image: &MetadataImage,
) -> Assignment {
    let resolved = regexes.get(&member.topic_regex);
    let is_subscribed = |id: &TopicId| {
        image.topic_by_id(*id).filter(|topic| topic.id == *id).is_some_and(|topic| {
            member.topic_names.contains(&*topic.name)
                || (resolved.is_some_and(|resolved| resolved.topics.contains(&*topic.name))
                    && !member.hidden_topics.contains(&*topic.name))
        })
    };
    let part = target.iter().filter(|(topic, _)| is_subscribed(topic));
    part.map(|(topic, partitions)| (*topic, partitions.clone())).collect()
}

/// The names of all topics that any member subscribes to.
pub(crate) fn all_names<'a>(
    overlay: &Overlay<'a>,
    regexes: &'a Regexes,
) -> BTreeSet<&'a KafkaString> {
    let matched = overlay.topic_regexes().into_iter().filter_map(|regex| regexes.get(regex));
    let mut names = overlay.topic_names();
    names.extend(matched.flat_map(|resolved| &resolved.topics));
    names
}

/// The assignor that most members ask for; the first of the offered ones if no member asks for any.
pub(crate) fn preferred_assignor(overlay: &Overlay<'_>, offered: &[Assignor]) -> Assignor {
    let first = offered.first().copied().unwrap_or(Assignor::Uniform);
    let votes = overlay.votes();
    let most = votes.values().copied().max();
    let winner = offered.iter().copied().find(|a| most.is_some() && votes.get(a).copied() == most);
    winner.unwrap_or(first)
}

/// Makes a target for each member, in the order of the members.
pub(crate) fn assign(
    overlay: &Overlay<'_>,
    regexes: &Regexes,
    assignor: Assignor,
    image: &MetadataImage,
) -> Vec<(KafkaString, Assignment)> {
    let nothing = Assignment::new();
    let members: Vec<&ConsumerMember> = overlay.members().collect();
    let mut topics = PartitionCounts::new();
    let mut wanted: Vec<BTreeSet<TopicId>> = Vec::with_capacity(members.len());
    for member in &members {
        let existing = existing(names_of(member, regexes), image);
        wanted.push(existing.iter().map(|(id, _)| *id).collect());
        topics.extend(existing);
    }
    let subscribers: Vec<Subscriber<'_>> = members
        .iter()
        .zip(&wanted)
        .map(|(member, topics)| Subscriber {
            member_id: &member.id,
            instance_id: member.instance_id.as_deref(),
            topics,
            assigned: overlay.target(&member.id).unwrap_or(&nothing),
        })
        .collect();
    let result = assignor.assign(&subscribers, &topics);
    members.iter().map(|member| member.id.clone()).zip(result).collect()
}

impl ConsumerGroup {
    /// The last target of a member.
    pub fn target(&self, member_id: &str) -> Option<&Assignment> {
        self.members.target(member_id)
    }
}
