//! Counts what the members of a group subscribe to, so that a decision about one member need not
//! look at all of them.

use std::collections::BTreeMap;

use ottla_protocol::wire::KafkaString;

use super::member::ConsumerMember;
use crate::assignors::Assignor;

/// Never contains a count of 0.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct SubscriptionCounts {
    /// Members that subscribe to a topic by name.
    pub names: BTreeMap<KafkaString, usize>,
    /// Members that subscribe with a regular expression.
    pub regexes: BTreeMap<KafkaString, usize>,
    /// Members that ask for an assignor.
    pub assignors: BTreeMap<Assignor, usize>,
}

impl SubscriptionCounts {
    pub(crate) fn add(&mut self, member: &ConsumerMember) {
        for name in &member.topic_names {
            add(&mut self.names, name);
        }
        if !member.topic_regex.is_empty() {
            add(&mut self.regexes, &member.topic_regex);
        }
        if let Some(assignor) = requested_assignor(member) {
            add(&mut self.assignors, &assignor);
        }
    }

    pub(crate) fn remove(&mut self, member: &ConsumerMember) {
        for name in &member.topic_names {
            remove(&mut self.names, name);
        }
        remove(&mut self.regexes, &member.topic_regex);
        if let Some(assignor) = requested_assignor(member) {
            remove(&mut self.assignors, &assignor);
        }
    }
}

/// The assignor that a member asks for, if the broker knows it.
pub(crate) fn requested_assignor(member: &ConsumerMember) -> Option<Assignor> {
    Assignor::from_name(member.assignor.as_deref()?)
}

fn add<K: Ord + Clone>(counts: &mut BTreeMap<K, usize>, key: &K) {
    match counts.get_mut(key) {
        Some(count) => *count += 1,
        None => {
            counts.insert(key.clone(), 1);
        }
    }
}

fn remove<K: Ord>(counts: &mut BTreeMap<K, usize>, key: &K) {
    if let Some(count) = counts.get_mut(key) {
        *count -= 1;
        if *count == 0 {
            counts.remove(key);
        }
    }
}
