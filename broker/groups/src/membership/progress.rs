//! How far a member is on its way to its target: its epochs, and the partitions that it holds.

use std::collections::{BTreeMap, BTreeSet};

/// The epoch of a static member that has left and will return before its session timeout.
pub(crate) const LEAVE_GROUP_STATIC_MEMBER_EPOCH: i32 = -2;

/// The epoch in the heartbeat of a member that leaves permanently.
pub(crate) const LEAVE_GROUP_MEMBER_EPOCH: i32 = -1;

/// Whether a heartbeat with this epoch means that the member leaves.
pub fn is_leaving(member_epoch: i32) -> bool {
    member_epoch == LEAVE_GROUP_MEMBER_EPOCH || member_epoch == LEAVE_GROUP_STATIC_MEMBER_EPOCH
}

/// Partitions by key. Never contains a key without partitions.
pub type Partitions<K> = BTreeMap<K, BTreeSet<i32>>;

/// Partitions by key, each with the epoch in which it was assigned. An offset commit with an older
/// epoch is refused for that partition.
pub type OwnedPartitions<K> = BTreeMap<K, BTreeMap<i32, i32>>;

/// The numbers are those in the records of consumer and share groups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MemberState {
    /// It owns the target of its epoch.
    #[default]
    Stable = 0,
    /// It has to revoke partitions first.
    UnrevokedPartitions = 1,
    /// It waits for partitions that other members have not released yet.
    UnreleasedPartitions = 2,
}

impl MemberState {
    /// The state in a record. An unknown one becomes `UnreleasedPartitions`, which makes the next
    /// heartbeat compute the state again.
    pub(crate) fn from_number(number: i8) -> Self {
        match number {
            0 => Self::Stable,
            1 => Self::UnrevokedPartitions,
            _ => Self::UnreleasedPartitions,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Progress<K> {
    /// 0 at first; -2 while a static member is away.
    pub epoch: i32,
    /// The epoch that the member may still send if it has missed the last response.
    pub previous_epoch: i32,
    pub state: MemberState,
    pub assigned: OwnedPartitions<K>,
    /// Partitions that the member must revoke.
    pub revoking: OwnedPartitions<K>,
}

impl<K> Default for Progress<K> {
    fn default() -> Self {
        let (assigned, revoking) = (OwnedPartitions::new(), OwnedPartitions::new());
        Self { epoch: 0, previous_epoch: 0, state: MemberState::Stable, assigned, revoking }
    }
}

impl<K: Ord + Clone> Progress<K> {
    /// Whether the member owns its part of the target assignment of this epoch.
    pub(crate) fn is_reconciled_to(&self, epoch: i32) -> bool {
        self.state == MemberState::Stable && self.epoch == epoch
    }

    pub fn is_revoking(&self) -> bool {
        self.state == MemberState::UnrevokedPartitions
    }

    pub fn held(&self) -> impl Iterator<Item = (&K, i32)> {
        let all = self.assigned.iter().chain(&self.revoking);
        all.flat_map(|(key, partitions)| partitions.keys().map(move |number| (key, *number)))
    }

    /// The epoch in which a partition was assigned, if the member holds it.
    pub(crate) fn held_since(&self, key: &K, partition: i32) -> Option<i32> {
        let mut owned = [&self.assigned, &self.revoking].into_iter();
        owned.find_map(|owned| owned.get(key)?.get(&partition)).copied()
    }

    pub(crate) fn is_assigned(&self, key: &K, partition: i32) -> bool {
        self.assigned.get(key).is_some_and(|all| all.contains_key(&partition))
    }

    /// The assigned partitions, without epochs.
    pub fn assignment(&self) -> Partitions<K> {
        let plain =
            |(key, all): (&K, &BTreeMap<i32, i32>)| (key.clone(), all.keys().copied().collect());
        self.assigned.iter().map(plain).collect()
    }

    /// Whether exactly these partitions are assigned.
    pub(crate) fn has_exactly(&self, partitions: &Partitions<K>) -> bool {
        self.assigned.len() == partitions.len()
            && self.assigned.iter().zip(partitions).all(|((key, has), (wanted_key, wanted))| {
                key == wanted_key && has.keys().eq(wanted.iter())
            })
    }

    /// The progress of a static member that has left: it keeps its partitions for its return.
    pub(crate) fn paused(&self) -> Self {
        let mut assigned = self.assigned.clone();
        // The member returns with epoch 0, and may commit only partitions assigned at or before the
        // epoch that it sends.
        for since in assigned.values_mut().flat_map(|partitions| partitions.values_mut()) {
            *since = 0;
        }
        let (epoch, previous_epoch) = (LEAVE_GROUP_STATIC_MEMBER_EPOCH, self.previous_epoch);
        Self { epoch, previous_epoch, assigned, ..Self::default() }
    }
}

/// Adds the partitions of a list, as requests and records have them.
pub(crate) fn add_partitions<K: Ord>(all: &mut Partitions<K>, key: K, partitions: &[i32]) {
    if !partitions.is_empty() {
        all.entry(key).or_default().extend(partitions);
    }
}

/// Adds the partitions of a record. Old records lack assignment epochs. The member's epoch replaces
/// them: it is their upper bound.
pub(crate) fn add_owned<K: Ord>(
    owned: &mut OwnedPartitions<K>,
    key: K,
    partitions: &[i32],
    epochs: Option<&[i32]>,
    member_epoch: i32,
) {
    let epochs = epochs.unwrap_or_default().iter().copied().chain(std::iter::repeat(member_epoch));
    if !partitions.is_empty() {
        owned.entry(key).or_default().extend(partitions.iter().copied().zip(epochs));
    }
}
