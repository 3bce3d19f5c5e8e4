//! The timers of elections under slow disks.

use bytes::Bytes;
use ottla_common::types::MemberId;

use super::{TICK_MS, World};

impl World {
    /// Lets time pass without faults. Disks finish their writes every `sync_ms`.
    fn run_for(&mut self, duration_ms: u64, sync_ms: u64) {
        for _ in 0..duration_ms / TICK_MS {
            self.tick();
            for id in (1..=self.voters).map(MemberId) {
                while self.now_ms.is_multiple_of(sync_ms) && !self.nodes[&id].writes.is_empty() {
                    self.persist(id);
                }
            }
            while !self.network.is_empty() {
                self.deliver();
            }
        }
    }

    /// Three members whose last syncs took seconds, and their leader.
    fn after_slow_syncs() -> (Self, MemberId) {
        let mut world = Self { loss: false, ..Self::new(3, 1) };
        world.run_for(5_000, TICK_MS);
        let leader = *world.leaders.values().next_back().unwrap();
        for _ in 0..3 {
            world.nodes.get_mut(&leader).unwrap().raft.propose(vec![Bytes::new()], 0).unwrap();
            world.run_for(3_000, 3_000);
        }
        (world, leader)
    }

    fn cut_off(&mut self, id: MemberId) {
        self.cut = self.nodes.keys().flat_map(|other| [(id, *other), (*other, id)]).collect();
    }
}

#[test]
fn a_leader_with_slow_disks_knows_that_it_is_cut_off_before_it_steps_down() {
    let (mut world, leader) = World::after_slow_syncs();
    world.cut_off(leader);
    world.run_for(1_000, 3_000);
    assert!(world.nodes[&leader].raft.is_cut_off(0));
}

#[test]
fn a_leader_is_outrun_by_a_majority_or_by_one_member_if_its_disk_hangs() {
    let (mut world, leader) = World::after_slow_syncs();
    world.run_for(6_000, TICK_MS);
    world.nodes.get_mut(&leader).unwrap().raft.propose(vec![Bytes::new()], 0).unwrap();
    world.run_for(TICK_MS, u64::MAX);
    let outrun = |world: &World| {
        let raft = &world.nodes[&leader].raft;
        [5_000, 60_000].map(|waited_ms| raft.is_outrun(raft.log.last_index(), waited_ms))
    };
    assert_eq!(outrun(&world), [false, false]);
    let followers = (1..=3).map(MemberId).filter(|id| *id != leader);
    for (follower, is_majority) in followers.zip([false, true]) {
        while !world.nodes[&follower].writes.is_empty() {
            world.persist(follower);
        }
        world.run_for(TICK_MS, u64::MAX);
        assert_eq!(outrun(&world), [is_majority, true]);
    }
}

#[test]
fn elections_are_quick_again_when_idle_disks_have_recovered() {
    let (mut world, leader) = World::after_slow_syncs();
    world.run_for(6_000, TICK_MS);
    world.cut_off(leader);
    world.run_for(3_000, TICK_MS);
    assert_ne!(world.leaders.values().next_back(), Some(&leader));
}

#[test]
fn syncs_that_end_together_do_not_split_the_vote() {
    let mut world = World { loss: false, ..World::new(3, 1) };
    world.run_for(5_000, TICK_MS);
    let (term, leader) = world.leaders.pop_last().unwrap();
    world.nodes.get_mut(&leader).unwrap().raft.propose(vec![Bytes::new()], 0).unwrap();
    world.run_for(100, 5_000);
    world.nodes.get_mut(&leader).unwrap().raft.become_follower(term);
    world.run_for(30_000, 5_000);
    assert_eq!(world.leaders.keys().next_back(), Some(&(term + 1)));
}

#[test]
fn a_leader_with_the_only_fast_disk_learns_to_outlast_pauses() {
    commits_despite_pauses(1_500, 1_400);
    commits_despite_pauses(2_900, 5_000);
}

/// The followers' writes take 3 s. All members pause for `pause_ms` after each `run_ms`.
fn commits_despite_pauses(run_ms: u64, pause_ms: u64) {
    let mut world = World { loss: false, ..World::new(3, 1) };
    world.run_for(5_000, TICK_MS);
    let (fast, decided) = (*world.leaders.values().next_back().unwrap(), world.decided.len());
    world.nodes.get_mut(&fast).unwrap().raft.propose(vec![Bytes::new()], 0).unwrap();
    let mut busy_ms = [0; 3];
    for tick in 1..180_000 / TICK_MS {
        if tick % (run_ms / TICK_MS) == 1 {
            world.now_ms += pause_ms;
            busy_ms = busy_ms.map(|busy_ms| busy_ms + pause_ms);
        }
        world.tick();
        for (id, busy_ms) in (1..).map(MemberId).zip(&mut busy_ms) {
            *busy_ms = if world.nodes[&id].writes.is_empty() { 0 } else { *busy_ms + TICK_MS };
            if id == fast || *busy_ms >= 3_000 {
                *busy_ms = 0;
                while !world.nodes[&id].writes.is_empty() {
                    world.persist(id);
                }
            }
        }
        while !world.network.is_empty() {
            world.deliver();
        }
    }
    assert!(world.decided.len() > decided, "nothing is committed by {:?}", world.leaders);
}
