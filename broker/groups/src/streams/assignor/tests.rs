//! The sticky assignor on random groups, and on the cases that it exists for.

use super::*;

struct Group {
    members: Vec<(StreamsMetadata, Tasks, TaskOffsets)>,
    /// The ids, task counts and statefulness of the subtopologies.
    parts: Vec<(KafkaString, i32, bool)>,
    settings: StreamsGroupsConfig,
}

impl Group {
    fn new(parts: &[(i32, bool)], standbys: usize) -> Self {
        let parts = parts.iter().enumerate().map(|(id, it)| (id.to_string().into(), it.0, it.1));
        let settings = StreamsGroupsConfig { num_standby_replicas: standbys, ..Default::default() };
        Self { members: Vec::new(), parts: parts.collect(), settings }
    }

    fn join(&mut self, process: usize) {
        let process_id = process.to_string().into();
        let metadata = StreamsMetadata { process_id, ..StreamsMetadata::default() };
        self.members.push((metadata, Tasks::new(), TaskOffsets::new()));
    }

    fn assign(&mut self) {
        let members = self.members.iter().map(|(metadata, previous, offsets)| Candidate {
            metadata,
            previous: Some(previous),
            offsets: Some(offsets),
        });
        let groups = self.parts.iter().map(|(subtopology_id, count, is_stateful)| TaskGroup {
            subtopology_id,
            count: *count,
            is_stateful: *is_stateful,
        });
        let targets = assign(&Vec::from_iter(members), &Vec::from_iter(groups), &self.settings);
        self.members.iter_mut().zip(targets).for_each(|(member, target)| member.1 = target);
    }

    /// The tasks of each member in a role.
    fn tasks(&self, role: TaskRole) -> Vec<Vec<(KafkaString, i32)>> {
        let of = |tasks: &Tasks| {
            in_role(tasks, role)
                .flat_map(|(id, all)| all.iter().map(|p| (id.clone(), *p)))
                .collect()
        };
        self.members.iter().map(|member| of(&member.1)).collect()
    }

    fn check(&self) {
        let (active, standby) = (self.tasks(TaskRole::Active), self.tasks(TaskRole::Standby));
        let loads = || active.iter().map(Vec::len);
        assert!(loads().max().unwrap() - loads().min().unwrap() <= 1, "{active:?}");
        let process = |member: usize| &self.members[member].0.process_id;
        let processes = BTreeSet::from_iter((0..self.members.len()).map(process)).len();
        for (id, count, is_stateful) in &self.parts {
            for task in (0..*count).map(|partition| (id.clone(), partition)) {
                let holders = |lists: &[Vec<(KafkaString, i32)>]| -> Vec<usize> {
                    (0..lists.len()).filter(|member| lists[*member].contains(&task)).collect()
                };
                let (owners, copies) = (holders(&active), holders(&standby));
                let wanted = self.settings.num_standby_replicas.min(processes - 1);
                assert_eq!((owners.len(), copies.len()), (1, wanted * usize::from(*is_stateful)));
                let places = BTreeSet::from_iter(owners.iter().chain(&copies).map(|m| process(*m)));
                assert_eq!(places.len(), 1 + copies.len(), "{task:?} is twice in a process");
            }
        }
    }
}

#[test]
fn random_groups_are_balanced_and_sticky() {
    for seed in 0..200 {
        println!("seed {seed}");
        let mut random = fastrand::Rng::with_seed(seed);
        let parts: Vec<_> =
            (0..random.u8(1..4)).map(|_| (random.i32(1..9), random.bool())).collect();
        let mut group = Group::new(&parts, random.usize(0..3));
        for _ in 0..12 {
            let is_leave = group.members.len() > 1 && random.u8(..3) == 0;
            match is_leave {
                true => drop(group.members.remove(random.usize(..group.members.len()))),
                false => group.join(random.usize(..4)),
            }
            let before = group.tasks(TaskRole::Active);
            group.assign();
            group.check();
            // A member either gains or loses active tasks, and after a leave it loses none.
            for (old, new) in before.iter().zip(group.tasks(TaskRole::Active)) {
                let kept = old.iter().filter(|task| new.contains(task)).count();
                assert_eq!(kept, if is_leave { old.len() } else { old.len().min(new.len()) });
            }
        }
    }
}

#[test]
fn the_tasks_of_a_lost_member_go_to_their_standbys() {
    let mut group = Group::new(&[(3, true)], 1);
    (0..3).for_each(|process| group.join(process));
    group.assign();
    let lost = group.tasks(TaskRole::Active).remove(0);
    group.members.remove(0);
    let heir = group.tasks(TaskRole::Standby).iter().position(|it| it.contains(&lost[0])).unwrap();
    group.assign();
    assert!(group.tasks(TaskRole::Active)[heir].contains(&lost[0]));
}

#[test]
fn after_a_restart_tasks_go_where_their_state_is_furthest() {
    let mut group = Group::new(&[(2, true)], 0);
    (0..2).for_each(|process| group.join(process));
    group.members[0].2.extend([(("0".into(), 0), 5), (("0".into(), 1), 90)]);
    group.members[1].2.extend([(("0".into(), 0), 80)]);
    group.assign();
    assert_eq!(group.tasks(TaskRole::Active), [[("0".into(), 1)], [("0".into(), 0)]]);
}

#[test]
fn standbys_avoid_the_zone_of_their_active_task() {
    let mut group = Group::new(&[(8, true)], 1);
    for (process, zone) in ["a", "a", "b", "b"].into_iter().enumerate() {
        group.join(process);
        group.members[process].0.tags.insert("zone".into(), zone.into());
    }
    group.assign();
    group.settings.rack_aware_assignment_tags = vec!["zone".to_owned()];
    group.assign();
    let (active, standby) = (group.tasks(TaskRole::Active), group.tasks(TaskRole::Standby));
    let zone = |lists: &[Vec<(KafkaString, i32)>]| BTreeSet::from_iter(lists.concat());
    assert_eq!(zone(&active[..2]), zone(&standby[2..]));
    assert_eq!(zone(&active[2..]), zone(&standby[..2]));
}
