//! The members of a group with their targets. Only the replay of records changes them.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::ops::Deref;

use ottla_protocol::wire::KafkaString;

use super::epochs::{GroupEpochs, GroupState};
use super::progress::{Partitions, Progress};

/// A member of a group whose assignment the broker makes.
pub trait GroupMember: Clone {
    /// What its partitions are numbered under.
    type Key: Ord + Clone + Debug;

    /// The kind of its group, in messages.
    const KIND: &'static str;

    /// A member of which only the id is known.
    fn new(id: KafkaString) -> Self;

    /// The same member under another id.
    #[must_use]
    fn renamed(&self, id: KafkaString) -> Self;

    fn id(&self) -> &KafkaString;

    /// Stays the same when the client of a static member restarts.
    fn instance_id(&self) -> Option<&KafkaString> {
        None
    }

    /// Whether a new client may take over its instance id even though it has not left.
    fn yields_instance_id(&self) -> bool {
        false
    }

    /// Its `client.id` and its address.
    fn client(&self) -> (&str, &str);

    /// How long it may take to revoke partitions.
    fn rebalance_timeout_ms(&self) -> i32 {
        0
    }

    fn progress(&self) -> &Progress<Self::Key>;

    fn progress_mut(&mut self) -> &mut Progress<Self::Key>;
}

/// Reads like a map of the members by their ids.
#[derive(Clone, Debug, PartialEq)]
pub struct Roster<M: GroupMember> {
    members: BTreeMap<KafkaString, M>,
    /// Member ids by instance id.
    static_members: BTreeMap<KafkaString, KafkaString>,
    /// The target assignment, by member id. After compaction, the log may have a target before its
    /// member.
    targets: BTreeMap<KafkaString, Partitions<M::Key>>,
}

impl<M: GroupMember> Default for Roster<M> {
    fn default() -> Self {
        Self { members: BTreeMap::new(), static_members: BTreeMap::new(), targets: BTreeMap::new() }
    }
}

impl<M: GroupMember> Deref for Roster<M> {
    type Target = BTreeMap<KafkaString, M>;

    fn deref(&self) -> &Self::Target {
        &self.members
    }
}

impl<M: GroupMember> Roster<M> {
    /// What the last run of the assignor gave a member.
    pub fn target(&self, member_id: &str) -> Option<&Partitions<M::Key>> {
        self.targets.get(member_id)
    }

    /// The static member that has an instance id.
    pub(crate) fn holder_of(&self, instance_id: &str) -> Option<&M> {
        self.members.get(self.static_members.get(instance_id)?)
    }

    pub(crate) fn state(&self, epochs: &GroupEpochs) -> GroupState {
        let is_reconciled = |member: &M| member.progress().is_reconciled_to(epochs.assignment);
        if self.members.is_empty() {
            GroupState::Empty
        } else if epochs.group > epochs.assignment {
            GroupState::Assigning
        } else if self.members.values().all(is_reconciled) {
            GroupState::Stable
        } else {
            GroupState::Reconciling
        }
    }

    /// The members as they will be with `member` changed or added, and without the one with the id
    /// `gone`. They are in the order of their ids, except that a new one is last.
    pub(crate) fn with<'a>(
        &'a self,
        member: Option<&'a M>,
        gone: Option<&'a KafkaString>,
    ) -> impl Iterator<Item = &'a M> {
        let changed = move |stored: &'a M| match member {
            Some(member) if member.id() == stored.id() => member,
            _ => stored,
        };
        let new = member.filter(|member| !self.members.contains_key(member.id()));
        let stored = self.members.values().filter(move |stored| Some(stored.id()) != gone);
        stored.map(changed).chain(new)
    }

    /// For the parts of a member that no record holds. Its ids must stay.
    pub(crate) fn unrecorded(&mut self, id: &str) -> Option<&mut M> {
        self.members.get_mut(id)
    }

    pub(crate) fn set_target(&mut self, id: &KafkaString, target: Option<Partitions<M::Key>>) {
        match target {
            Some(target) => self.targets.insert(id.detached(), target),
            None => self.targets.remove(id),
        };
    }

    pub(crate) fn insert(&mut self, member: M) {
        if let Some(instance_id) = member.instance_id() {
            self.static_members.insert(instance_id.clone(), member.id().clone());
        }
        self.members.insert(member.id().clone(), member);
    }

    /// Removes a member, and its instance id unless another member has taken that over.
    pub(crate) fn take(&mut self, id: &KafkaString) -> Option<M> {
        let member = self.members.remove(id)?;
        if let Some(instance_id) = member.instance_id()
            && self.static_members.get(instance_id) == Some(id)
        {
            self.static_members.remove(instance_id);
        }
        Some(member)
    }
}
