//! A view of a group with a pending change of its members: decisions need to see the group as it
//! will be once their records are replayed.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::wire::KafkaString;

use super::ConsumerGroup;
use super::member::ConsumerMember;
use super::subscription_counts::requested_assignor;
use crate::assignors::{Assignment, Assignor};

/// A group with one member changed, added, replaced or removed.
#[derive(Clone, Copy)]
pub(crate) struct Overlay<'a> {
    /// The group before the change.
    pub group: &'a ConsumerGroup,
    /// The changed or new member.
    pub member: Option<&'a ConsumerMember>,
    /// The removed member. If there is a new one, it inherits the target.
    pub gone: Option<&'a KafkaString>,
}

impl<'a> Overlay<'a> {
    /// The members in the order of their ids, except that a new one is last.
    pub(crate) fn members(self) -> impl Iterator<Item = &'a ConsumerMember> {
        self.group.members.with(self.member, self.gone)
    }

    pub(crate) fn is_empty(self) -> bool {
        self.members().next().is_none()
    }

    /// The changed and removed members in their old state, which `group.counts` still includes.
    fn outdated(self) -> Vec<&'a ConsumerMember> {
        let changed = self.member.map(|member| &member.id).filter(|id| Some(*id) != self.gone);
        let ids = self.gone.into_iter().chain(changed);
        ids.filter_map(|id| self.group.members.get(id)).collect()
    }

    /// The topics that members subscribe to by name.
    pub(crate) fn topic_names(self) -> BTreeSet<&'a KafkaString> {
        let names = |member: &'a ConsumerMember| &member.topic_names;
        let outdated = self.outdated();
        let is_left = |(name, count): &(&KafkaString, &usize)| {
            **count > outdated.iter().filter(|member| names(member).contains(*name)).count()
        };
        let stored = self.group.counts.names.iter().filter(is_left).map(|(name, _)| name);
        stored.chain(self.member.into_iter().flat_map(names)).collect()
    }

    pub(crate) fn topic_regexes(self) -> BTreeSet<&'a KafkaString> {
        let outdated = self.outdated();
        let is_left = |(regex, count): &(&KafkaString, &usize)| {
            **count > outdated.iter().filter(|member| member.topic_regex == **regex).count()
        };
        let stored = self.group.counts.regexes.iter().filter(is_left).map(|(regex, _)| regex);
        let own = self.member.map(|member| &member.topic_regex).filter(|regex| !regex.is_empty());
        stored.chain(own).collect()
    }

    /// How many members ask for each assignor.
    pub(crate) fn votes(self) -> BTreeMap<Assignor, usize> {
        let mut votes = self.group.counts.assignors.clone();
        for assignor in self.outdated().into_iter().filter_map(requested_assignor) {
            votes.entry(assignor).and_modify(|count| *count -= 1);
        }
        if let Some(assignor) = self.member.and_then(requested_assignor) {
            *votes.entry(assignor).or_default() += 1;
        }
        votes.retain(|_, count| *count > 0);
        votes
    }

    /// The last target assignment of a member.
    pub(crate) fn target(self, member_id: &KafkaString) -> Option<&'a Assignment> {
        let stored = self.group.members.target(member_id);
        let is_heir = self.member.is_some_and(|member| member.id == *member_id);
        stored
            .or_else(|| self.gone.filter(|_| is_heir).and_then(|id| self.group.members.target(id)))
    }
}
