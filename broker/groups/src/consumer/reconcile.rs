//! Moves a member from the partitions that it owns to its target: it first revokes what it must not
//! keep, then gets what no other member holds. This is the reconciliation of KIP-848, which the
//! group coordinator runs on a member's heartbeat.

use std::collections::BTreeMap;

use ottla_common::types::TopicId;

use super::member::{ConsumerMember, MemberState, OwnedPartitions};
use crate::assignors::Assignment;

pub(crate) struct Goal<'a> {
    /// The epoch of the target assignment.
    pub epoch: i32,
    /// The member's target, without topics that it no longer subscribes to.
    pub target: &'a Assignment,
    /// The partitions that the member reports as owned, if it reports them.
    pub owned: Option<&'a Assignment>,
}

/// Returns the member after its next step towards its goal. `is_free` returns whether no member
/// holds a partition.
pub(crate) fn reconcile(
    member: &ConsumerMember,
    goal: &Goal<'_>,
    is_free: impl Fn(TopicId, i32) -> bool,
) -> ConsumerMember {
    match member.state {
        MemberState::Stable if member.epoch == goal.epoch && has_exactly(member, goal.target) => {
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
fn step(
    member: &ConsumerMember,
    epoch: i32,
    goal: &Goal<'_>,
    is_free: impl Fn(TopicId, i32) -> bool,
) -> ConsumerMember {
    let is_wanted = |topic: &TopicId, partition: &i32| {
        goal.target.get(topic).is_some_and(|wanted| wanted.contains(partition))
    };
    let (mut assigned, mut revoking) = (OwnedPartitions::new(), OwnedPartitions::new());
    for (topic, partitions) in &member.assigned {
        for (partition, since) in partitions {
            let side = if is_wanted(topic, partition) { &mut assigned } else { &mut revoking };
            side.entry(*topic).or_default().insert(*partition, *since);
        }
    }
    let next = ConsumerMember { previous_epoch: member.epoch, ..member.clone() };
    if !revoking.is_empty() && may_own(goal.owned, &revoking) {
        let state = MemberState::UnrevokedPartitions;
        return ConsumerMember { epoch, state, assigned, revoking, ..next };
    }
    let mut state = MemberState::Stable;
    for (topic, wanted) in goal.target {
        let has: Option<&BTreeMap<i32, i32>> = member.assigned.get(topic);
        for partition in wanted.iter().filter(|p| !has.is_some_and(|has| has.contains_key(p))) {
            if is_free(*topic, *partition) {
                // Offset commits for this partition with an older epoch are refused.
                assigned.entry(*topic).or_default().insert(*partition, goal.epoch);
            } else {
                state = MemberState::UnreleasedPartitions;
            }
        }
    }
    ConsumerMember { epoch: goal.epoch, state, assigned, revoking: OwnedPartitions::new(), ..next }
}

/// Whether a member may still own one of these partitions, by its own report. Without a report it
/// may.
fn may_own(owned: Option<&Assignment>, partitions: &OwnedPartitions) -> bool {
    let Some(owned) = owned else { return !partitions.is_empty() };
    owned.iter().any(|(topic, owned)| {
        partitions.get(topic).is_some_and(|all| owned.iter().any(|p| all.contains_key(p)))
    })
}

fn has_exactly(member: &ConsumerMember, target: &Assignment) -> bool {
    member.assigned.len() == target.len()
        && member.assigned.iter().zip(target).all(|((topic, has), (wanted_topic, wanted))| {
            topic == wanted_topic && has.keys().eq(wanted.iter())
        })
}
