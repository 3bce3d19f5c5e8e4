//! Which cluster owns what a link carries. Only what the source owns follows the source. Pure.
//!
//! | thing | passes to this cluster | back to the source | stored in |
//! |---|---|---|---|
//! | topic | when it is sealed | when a new topic of its name is copied | [`OwnedTopics`] |
//! | ACLs of a pattern of topics | with the first topic that it covers | with the last | the same |
//! | other ACLs, quotas | with the link's first topic | with the last | the same |
//! | offset of a group | see [`offsets`] | | its record |
//! | config of a copy | when it is set here | when it is deleted here | the topic's znode |
//!
//! A reversal is a new link, whose source owns everything; see [`acls::returned`].

pub(super) mod acls;
pub(super) mod offsets;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Bound;

use ottla_common::acl::{PatternType, ResourcePattern, ResourceType, WILDCARD};
use ottla_common::cluster_tree::OwnedTopics;
use ottla_common::mirror::MirrorState;
use ottla_common::types::TopicId;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    Source,
    Here,
}

/// Topics with their IDs at the source.
pub(super) type SourceIds = BTreeMap<String, TopicId>;

#[derive(Clone, Debug, Default)]
pub(super) struct Owners {
    stored: OwnedTopics,
    /// The topics that the source owns, and that have a copy here.
    copied: SourceIds,
}

impl Owners {
    pub(super) fn new(stored: OwnedTopics) -> Self {
        Self { stored, copied: SourceIds::new() }
    }

    pub(super) fn stored(&self) -> &OwnedTopics {
        &self.stored
    }

    /// Takes the state of one of the link's topics. An outdated state changes no owner: a topic
    /// that was sealed never copies again.
    pub(super) fn observe(&mut self, topic: &str, source_id: TopicId, state: MirrorState) {
        if !state.is_copying() {
            self.stored.topics.insert(topic.to_owned(), source_id);
        } else if self.of_topic(topic, source_id) == Owner::Source {
            self.stored.topics.remove(topic);
            self.copied.insert(topic.to_owned(), source_id);
        }
    }

    /// The owner of the source's topic with this ID.
    pub(super) fn of_topic(&self, topic: &str, source_id: TopicId) -> Owner {
        // A source may get IDs with an upgrade, and is then no other topic for it.
        let is_same = |id: &TopicId| *id == source_id || id.is_zero() || source_id.is_zero();
        if self.stored.topics.get(topic).is_some_and(is_same) { Owner::Here } else { Owner::Source }
    }

    /// The owner of the quotas, and of the ACLs that are not about topics. Any application that has
    /// moved may depend on them.
    pub(super) fn of_common_rights(&self) -> Owner {
        if self.stored.topics.is_empty() { Owner::Source } else { Owner::Here }
    }

    pub(super) fn of_acls(&self, pattern: &ResourcePattern) -> Owner {
        if concerns(pattern, &self.stored.topics) { Owner::Here } else { Owner::Source }
    }

    /// Whether an application that has yet to move may depend on these ACLs.
    pub(super) fn compares_acls(&self, pattern: &ResourcePattern) -> bool {
        self.of_acls(pattern) == Owner::Source || concerns(pattern, &self.copied)
    }

    /// Whether topics have passed to this cluster, and none is left to.
    pub(super) fn has_all_moved(&self) -> bool {
        self.copied.is_empty() && !self.stored.topics.is_empty()
    }
}

/// Whether the users of one of these topics may need the ACLs of a pattern.
fn concerns(pattern: &ResourcePattern, topics: &SourceIds) -> bool {
    let is_wildcard = pattern.pattern_type == PatternType::Literal && pattern.name == WILDCARD;
    if pattern.resource_type != ResourceType::Topic || is_wildcard {
        return !topics.is_empty();
    }
    // If a name or a prefix covers any, it covers the first that does not sort before it.
    let from_name = (Bound::Included(pattern.name.as_str()), Bound::Unbounded);
    topics.range::<str, _>(from_name).next().is_some_and(|(topic, _)| pattern.covers(topic))
}
