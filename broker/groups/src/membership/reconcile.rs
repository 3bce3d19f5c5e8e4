//! Moves a member from the partitions that it owns to its target: it first revokes what it must not
//! keep, then gets what no other member holds. This is the reconciliation of KIP-848, which the
//! group coordinator runs on a member's heartbeat.

use super::progress::{MemberState, OwnedPartitions, Partitions, Progress};

pub(crate) struct Goal<'a, K> {
    /// The epoch of the target assignment.
    pub epoch: i32,
    /// The member's target, without topics that it no longer subscribes to.
    pub target: &'a Partitions<K>,
    /// The partitions that the member reports as owned, if it reports them.
    pub owned: Option<&'a Partitions<K>>,
}

/// Returns the progress after the next step towards the goal. `is_free` returns whether the member
/// may get a partition now.
pub(crate) fn reconcile<K: Ord + Clone>(
    member: &Progress<K>,
    goal: &Goal<'_, K>,
    is_free: impl Fn(&K, i32) -> bool,
) -> Progress<K> {
    match member.state {
        MemberState::Stable if member.epoch == goal.epoch && member.has_exactly(goal.target) => {
            member.clone()
        }
        MemberState::UnrevokedPartitions if may_own(goal.owned, &member.revoking) => member.clone(),
        // The member has revoked everything it had to, which completes one epoch.
        MemberState::UnrevokedPartitions => {
            step(member, member.epoch.saturating_add(1).min(goal.epoch), goal, is_free)
        }
        MemberState::Stable | MemberState::UnreleasedPartitions => {
            step(member, member.epoch, goal, is_free)
        }
    }
}

/// The next step of a member that has nothing left to revoke from the last one. It is in `epoch` if
/// it has to revoke more, and otherwise reaches the goal's epoch.
fn step<K: Ord + Clone>(
    member: &Progress<K>,
    epoch: i32,
    goal: &Goal<'_, K>,
    is_free: impl Fn(&K, i32) -> bool,
) -> Progress<K> {
    let is_wanted = |key: &K, partition: &i32| {
        goal.target.get(key).is_some_and(|wanted| wanted.contains(partition))
    };
    let (mut assigned, mut revoking) = (OwnedPartitions::new(), OwnedPartitions::new());
    for (key, partitions) in &member.assigned {
        for (partition, since) in partitions {
            let side = if is_wanted(key, partition) { &mut assigned } else { &mut revoking };
            side.entry(key.clone()).or_default().insert(*partition, *since);
        }
    }
    let previous_epoch = member.epoch;
    if !revoking.is_empty() && may_own(goal.owned, &revoking) {
        let state = MemberState::UnrevokedPartitions;
        return Progress { epoch, previous_epoch, state, assigned, revoking };
    }
    let mut state = MemberState::Stable;
    for (key, wanted) in goal.target {
        for partition in wanted.iter().filter(|partition| !member.is_assigned(key, **partition)) {
            if is_free(key, *partition) {
                // Offset commits for this partition with an older epoch are refused.
                assigned.entry(key.clone()).or_default().insert(*partition, goal.epoch);
            } else {
                state = MemberState::UnreleasedPartitions;
            }
        }
    }
    let revoking = OwnedPartitions::new();
    Progress { epoch: goal.epoch, previous_epoch, state, assigned, revoking }
}

/// Whether a member may still own one of these partitions, by its own report. Without a report it
/// may.
fn may_own<K: Ord>(owned: Option<&Partitions<K>>, partitions: &OwnedPartitions<K>) -> bool {
    let Some(owned) = owned else { return !partitions.is_empty() };
    owned.iter().any(|(key, owned)| {
        partitions.get(key).is_some_and(|all| owned.iter().any(|p| all.contains_key(p)))
    })
}
