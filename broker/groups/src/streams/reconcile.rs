//! What the reconciliation of tasks adds to that of partitions: a task is active on one member at
//! most, is held by one member of a process at most, and changes its role within a member without
//! being closed.

use std::collections::HashMap;

use ottla_protocol::wire::KafkaString;

use super::member::StreamsMember;
use super::tasks::{TaskKey, TaskRole, Tasks, in_role};
use crate::membership::progress::Progress;
use crate::membership::reconcile::{Goal, reconcile};

#[derive(Clone, Debug)]
struct Holder {
    role: TaskRole,
    member_id: KafkaString,
    process_id: KafkaString,
}

/// The members that hold each task, by subtopology and partition.
#[derive(Clone, Debug, Default)]
pub(super) struct Holders(HashMap<(KafkaString, i32), Vec<Holder>>);

impl Holders {
    pub(super) fn add(&mut self, member: &StreamsMember) {
        for ((role, subtopology), partition) in member.progress.held() {
            let (member_id, process_id) = (member.id.clone(), member.metadata.process_id.clone());
            let holders = self.0.entry((subtopology.clone(), partition)).or_default();
            holders.push(Holder { role: *role, member_id, process_id });
        }
    }

    pub(super) fn remove(&mut self, member: &StreamsMember) {
        for ((_, subtopology), partition) in member.progress.held() {
            let task = (subtopology.clone(), partition);
            let Some(holders) = self.0.get_mut(&task) else { continue };
            holders.retain(|holder| holder.member_id != member.id);
            if holders.is_empty() {
                self.0.remove(&task);
            }
        }
    }

    /// The progress of a member after its next step. `held_as` is the id under which it holds its
    /// tasks so far, which differs from its own if it replaces a static member.
    pub(super) fn advance(
        &self,
        member: &StreamsMember,
        held_as: &KafkaString,
        goal: &Goal<'_, TaskKey>,
    ) -> Progress<TaskKey> {
        let is_free = |(role, subtopology): &TaskKey, partition: i32| {
            let holders = self.0.get(&(subtopology.clone(), partition)).into_iter().flatten();
            holders.filter(|holder| holder.member_id != *held_as).all(|holder| {
                holder.process_id != member.metadata.process_id
                    && (*role, holder.role) != (TaskRole::Active, TaskRole::Active)
            })
        };
        let target = with_waiting_standbys(&member.progress, goal.target);
        let mut next = reconcile(&member.progress, &Goal { target: &target, ..*goal }, is_free);
        if next != member.progress {
            change_roles(&mut next, goal.target);
        }
        next
    }
}

/// The target, and the member's standby tasks that are to become active. It keeps them up to date
/// until their active members have released them.
fn with_waiting_standbys(progress: &Progress<TaskKey>, target: &Tasks) -> Tasks {
    let mut kept = target.clone();
    for (key, partitions) in progress.assigned.iter().filter(|(key, _)| key.0 != TaskRole::Active) {
        let Some(active) = target.get(&(TaskRole::Active, key.1.clone())) else { continue };
        for partition in partitions.keys().filter(|partition| active.contains(*partition)) {
            kept.entry(key.clone()).or_default().insert(*partition);
        }
    }
    kept
}

/// Drops the standby tasks that have become active, and makes standby tasks of the active ones that
/// are revoked for that purpose. A client that sees both changes in one response keeps the state
/// open, even that of stores in memory.
fn change_roles(next: &mut Progress<TaskKey>, target: &Tasks) {
    let assigned = &mut next.assigned;
    let promoted: Vec<_> =
        in_role(assigned, TaskRole::Active).map(|(id, all)| (id.clone(), all.clone())).collect();
    for (subtopology, active) in promoted {
        for role in [TaskRole::Standby, TaskRole::Warmup] {
            if let Some(replicas) = assigned.get_mut(&(role, subtopology.clone())) {
                replicas.retain(|partition, _| !active.contains_key(partition));
            }
        }
    }
    assigned.retain(|_, partitions| !partitions.is_empty());
    for (subtopology, revoked) in in_role(&next.revoking, TaskRole::Active) {
        let key = (TaskRole::Standby, subtopology.clone());
        let Some(wanted) = target.get(&key) else { continue };
        for partition in revoked.keys().filter(|partition| wanted.contains(*partition)) {
            assigned.entry(key.clone()).or_default().insert(*partition, next.epoch);
        }
    }
}
