//! The assignor `sticky`: spreads tasks evenly, and keeps them where their state is.
//!
//! An active task stays with its member while that has room; else it goes to a member that has a
//! copy of its state; else to the least loaded process. Standby tasks follow the same order, and
//! never go to a process that has the task already. With `streams.rack.aware.assignment.tags`, a
//! standby task goes where it shares the fewest tag values with the task's other copies.

#![expect(clippy::indexing_slicing, reason = "members and processes are numbered here")]

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use ottla_metadata::config::broker::StreamsGroupsConfig;
use ottla_protocol::wire::KafkaString;

use super::member::StreamsMetadata;
use super::tasks::{TaskOffsets, TaskRole, Tasks, in_role};
use crate::assignors::Quota;

pub(super) const NAME: &str = "sticky";

/// Makes the load of a process, its tasks per member, a whole number.
const LOAD_SCALE: usize = 1 << 10;

/// A member as the input of the assignor.
pub(super) struct Candidate<'a> {
    pub metadata: &'a StreamsMetadata,
    /// Its last target.
    pub previous: Option<&'a Tasks>,
    /// The state on its disk.
    pub offsets: Option<&'a TaskOffsets>,
}

/// The tasks of a subtopology.
pub(super) struct TaskGroup<'a> {
    pub subtopology_id: &'a KafkaString,
    pub count: i32,
    pub is_stateful: bool,
}

struct Task<'a> {
    group: &'a TaskGroup<'a>,
    partition: i32,
    /// The member on which it was active.
    owner: Option<usize>,
    /// Other members with its state, and how far that is. A standby counts as up to date.
    copies: Vec<(usize, i64)>,
    /// The members that have got it so far, the active one first.
    placed: Vec<usize>,
}

/// Returns the targets in the order of the members.
pub(super) fn assign(
    members: &[Candidate<'_>],
    groups: &[TaskGroup<'_>],
    settings: &StreamsGroupsConfig,
) -> Vec<Tasks> {
    let mut tasks = tasks_of(members, groups);
    let mut loads = Loads::new(members);
    place_active(&mut tasks, &mut loads);
    let standbys = settings.num_standby_replicas.min(loads.processes.len().saturating_sub(1));
    place_standby(&mut tasks, &mut loads, standbys, &settings.rack_aware_assignment_tags);
    let mut targets = vec![Tasks::new(); members.len()];
    for task in &tasks {
        for (copy, member) in task.placed.iter().enumerate() {
            let role = if copy == 0 { TaskRole::Active } else { TaskRole::Standby };
            let key = (role, task.group.subtopology_id.clone());
            targets[*member].entry(key).or_default().insert(task.partition);
        }
    }
    targets
}

fn tasks_of<'a>(members: &[Candidate<'_>], groups: &'a [TaskGroup<'a>]) -> Vec<Task<'a>> {
    let (mut tasks, mut numbers) = (Vec::new(), HashMap::new());
    for group in groups {
        for partition in 0..group.count {
            numbers.insert((group.subtopology_id.as_str(), partition), tasks.len());
            let (copies, placed) = (Vec::new(), Vec::new());
            tasks.push(Task { group, partition, owner: None, copies, placed });
        }
    }
    for (member, candidate) in members.iter().enumerate() {
        for ((role, id), partitions) in candidate.previous.into_iter().flatten() {
            for number in partitions.iter().filter_map(|it| numbers.get(&(id.as_str(), *it))) {
                match role {
                    TaskRole::Active => tasks[*number].owner = Some(member),
                    _ => tasks[*number].copies.push((member, i64::MAX)),
                }
            }
        }
        // After a restart, this is all that shows where the state is (KAFKA-20719).
        for ((id, partition), offset) in candidate.offsets.into_iter().flatten() {
            if let Some(number) = numbers.get(&(id.as_str(), *partition)) {
                tasks[*number].copies.push((member, *offset));
            }
        }
    }
    tasks
}

fn place_active(tasks: &mut [Task<'_>], loads: &mut Loads<'_>) {
    let mut quota = Quota::new(tasks.len(), loads.members.len());
    let had = |member: usize| {
        let previous = loads.members[member].previous.into_iter();
        previous.flat_map(|it| in_role(it, TaskRole::Active)).map(|(_, all)| all.len()).sum()
    };
    let is_short: Vec<bool> = (0..loads.members.len()).map(|it| quota.is_short(had(it))).collect();
    // A member with too many tasks keeps the first ones in this order: some of each subtopology,
    // and not those whose state is on a member that needs tasks.
    let mut order: Vec<usize> = (0..tasks.len()).collect();
    order.sort_by_cached_key(|number| {
        let task = &tasks[*number];
        (task.copies.iter().any(|(member, _)| is_short[*member]), task.partition)
    });
    for number in order {
        let task = &mut tasks[number];
        if let Some(owner) = task.owner.filter(|owner| quota.has_room(loads.counts[*owner])) {
            loads.place(task, owner, &mut quota);
        }
    }
    for task in tasks.iter_mut().filter(|task| task.placed.is_empty()) {
        let copies = task.copies.iter().copied();
        let with_room = copies.filter(|(member, _)| quota.has_room(loads.counts[*member]));
        if let Some(member) = loads.best_copy(with_room) {
            loads.place(task, member, &mut quota);
        }
    }
    // A process without room never gets any again, so it is set aside until the end.
    let mut full = Vec::new();
    for task in tasks.iter_mut().filter(|task| task.placed.is_empty()) {
        while let Some((_, process)) = loads.by_load.first().copied() {
            let member = loads.least_loaded_in(process);
            if quota.has_room(loads.counts[member]) {
                loads.place(task, member, &mut quota);
                break;
            }
            full.extend(loads.by_load.pop_first());
        }
    }
    loads.by_load.extend(full);
}

fn place_standby(tasks: &mut [Task<'_>], loads: &mut Loads<'_>, standbys: usize, tags: &[String]) {
    let stateful = tasks.iter().filter(|task| task.group.is_stateful).count();
    let mut quota = Quota::new(tasks.len() + stateful * standbys, loads.members.len());
    for active in loads.counts.iter().copied() {
        (0..active).for_each(|count| quota.take(count));
    }
    for task in tasks.iter_mut().filter(|task| task.group.is_stateful) {
        while task.placed.len() <= standbys {
            let Some((fewest, _)) = loads.best_process(task, tags) else { break };
            // All candidates count, not only the least loaded one (KAFKA-20899).
            let owner = task.owner.map(|owner| (owner, i64::MAX));
            let fitting = task.copies.iter().copied().chain(owner).filter(|(member, _)| {
                quota.has_room(loads.counts[*member])
                    && loads.overlap(task, *member, tags).is_some_and(|shared| shared <= fewest)
            });
            let Some(member) = loads.best_copy(fitting) else { break };
            loads.place(task, member, &mut quota);
        }
    }
    for task in tasks.iter_mut().filter(|task| task.group.is_stateful) {
        while task.placed.len() <= standbys {
            let Some((_, member)) = loads.best_process(task, tags) else { break };
            loads.place(task, member, &mut quota);
        }
    }
}

#[derive(Default)]
struct Process {
    tasks: usize,
    /// Its members, each after its number of tasks.
    members: BTreeSet<(usize, usize)>,
}

impl Process {
    fn load(&self) -> usize {
        self.tasks * LOAD_SCALE / self.members.len().max(1)
    }
}

/// How many tasks the members and processes have got so far.
struct Loads<'a> {
    members: &'a [Candidate<'a>],
    counts: Vec<usize>,
    process_of: Vec<usize>,
    processes: Vec<Process>,
    /// The processes, each after its load.
    by_load: BTreeSet<(usize, usize)>,
}

impl<'a> Loads<'a> {
    fn new(members: &'a [Candidate<'a>]) -> Self {
        let (mut numbers, mut process_of) = (BTreeMap::new(), Vec::new());
        let mut processes: Vec<Process> = Vec::new();
        for (member, candidate) in members.iter().enumerate() {
            let process = *numbers.entry(&candidate.metadata.process_id).or_insert(processes.len());
            processes.resize_with(numbers.len(), Process::default);
            processes[process].members.insert((0, member));
            process_of.push(process);
        }
        let mut by_load = BTreeSet::new();
        by_load.extend((0..processes.len()).map(|process| (0, process)));
        Self { members, counts: vec![0; members.len()], process_of, processes, by_load }
    }

    fn place(&mut self, task: &mut Task<'_>, member: usize, quota: &mut Quota) {
        let (number, count) = (self.process_of[member], self.counts[member]);
        let process = &mut self.processes[number];
        self.by_load.remove(&(process.load(), number));
        process.members.remove(&(count, member));
        process.members.insert((count + 1, member));
        process.tasks += 1;
        self.by_load.insert((process.load(), number));
        self.counts[member] += 1;
        quota.take(count);
        task.placed.push(member);
    }

    fn least_loaded_in(&self, process: usize) -> usize {
        self.processes[process].members.first().map_or(0, |(_, member)| *member)
    }

    /// The member whose state is furthest, and of those the least loaded.
    fn best_copy(&self, copies: impl Iterator<Item = (usize, i64)>) -> Option<usize> {
        let ranked = copies.map(|(member, offset)| {
            let load = self.processes[self.process_of[member]].load();
            (Reverse(offset), load, self.counts[member], member)
        });
        ranked.min().map(|(.., member)| member)
    }

    /// How many tag values a member shares with the copies of a task. `None` if its process has the
    /// task already.
    fn overlap(&self, task: &Task<'_>, member: usize, tags: &[String]) -> Option<usize> {
        let value = |member: usize, tag: &str| self.members[member].metadata.tags.get(tag);
        let mut shared = 0;
        for other in task.placed.iter().copied() {
            if self.process_of[other] == self.process_of[member] {
                return None;
            }
            shared += tags.iter().filter(|tag| value(member, tag) == value(other, tag)).count();
        }
        Some(shared)
    }

    /// The smallest overlap that another copy of a task can have, and the least loaded member of
    /// the least loaded process that has it.
    fn best_process(&self, task: &Task<'_>, tags: &[String]) -> Option<(usize, usize)> {
        let mut best: Option<(usize, usize)> = None;
        for member in self.by_load.iter().map(|(_, process)| self.least_loaded_in(*process)) {
            match self.overlap(task, member, tags) {
                Some(0) => return Some((0, member)),
                Some(shared) if best.is_none_or(|(fewest, _)| shared < fewest) => {
                    best = Some((shared, member));
                }
                _ => {}
            }
        }
        best
    }
}

#[cfg(test)]
mod tests;
