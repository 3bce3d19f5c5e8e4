//! Server-side assignors: they decide which member of a consumer group owns which partition
//! (KIP-848).
//!
//! Assignors are pure functions of the members, their subscriptions, their last assignment and the
//! partition counts. The order of the input does not change the result.
//!
//! Like Kafka's since 3.8, they ignore racks (KAFKA-16694).

#![deny(clippy::indexing_slicing, clippy::cast_possible_truncation, clippy::cast_sign_loss)]

pub(crate) mod range;
pub(crate) mod uniform;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use ottla_common::types::TopicId;

/// Partitions by topic. Never contains a topic without partitions.
pub type Assignment = BTreeMap<TopicId, BTreeSet<i32>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Assignor {
    /// As evenly as possible, with as few moves as that allows.
    Uniform,
    /// One range of each topic for each member, in the order of the members. Equal partition
    /// numbers of equally large topics go to the same member.
    Range,
}

impl Assignor {
    pub fn from_name(name: &str) -> Option<Self> {
        match name {
            "uniform" => Some(Self::Uniform),
            "range" => Some(Self::Range),
            _ => None,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    /// Assigns all partitions of all subscribed topics. The result is in the order of the members.
    pub fn assign(self, members: &[Subscriber<'_>], topics: &PartitionCounts) -> Vec<Assignment> {
        match self {
            Self::Uniform => uniform::assign(members, topics),
            Self::Range => range::assign(members, topics),
        }
    }
}

/// The partition count of each topic.
pub type PartitionCounts = BTreeMap<TopicId, i32>;

/// A member as the input of an assignor.
#[derive(Clone, Debug)]
pub struct Subscriber<'a> {
    pub member_id: &'a str,
    pub instance_id: Option<&'a str>,
    /// May contain topics that do not exist.
    pub topics: &'a BTreeSet<TopicId>,
    /// What the last run of an assignor gave it, whether or not it owns that yet.
    pub assigned: &'a Assignment,
}

/// Shares a number of places evenly: each member gets `base`, and some get one more.
pub(crate) struct Quota {
    base: usize,
    /// How many more members may get one more.
    extras: usize,
}

impl Quota {
    pub(crate) fn new(places: usize, members: usize) -> Self {
        Self { base: places / members.max(1), extras: places % members.max(1) }
    }

    /// Whether a member with `count` places must get more.
    pub(crate) fn is_short(&self, count: usize) -> bool {
        count < self.base
    }

    /// Whether a member with `count` places may get another.
    pub(crate) fn has_room(&self, count: usize) -> bool {
        count < self.base || (count == self.base && self.extras > 0)
    }

    /// Notes that a member with `count` places gets another.
    pub(crate) fn take(&mut self, count: usize) {
        if count == self.base {
            self.extras = self.extras.saturating_sub(1);
        }
    }
}
