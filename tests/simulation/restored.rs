//! The last phase of some runs: restores a majority of the voters from older copies of their disks.
//! The other voters must not drop entries that they know to be committed
//! ([`kept_commits`](crate::invariants::kept_commits)).
//!
//! The ensemble may have two histories from here on, so the other invariants are no longer checked.

use ottla_common::coordination::protocol::{Acl, CreateMode, Op};
use ottla_coordinator::consensus::raft::Entry;
use ottla_coordinator::tree::{Action, Command};

use crate::invariants::{Check, kept_commits};
use crate::member::Member;
use crate::trace;
use crate::world::{Event, World};

/// A node created after the copies were made.
const KEPT: &str = "/kept";

/// Time for members to learn what is committed, in microseconds.
const CATCH_UP_US: u64 = 2_000_000;

/// The number of writes after the restore, and the time between them in microseconds.
const WRITES: u64 = 30;
const WRITE_US: u64 = 400_000;

/// After the restore, members start at random times within this many microseconds.
const STARTS_US: u64 = 4_000_000;

/// In half of the runs the members that were not restored start this much later, in microseconds:
/// late enough for the others to elect a leader without them.
const LATER_US: u64 = STARTS_US + 2_000_000;

/// Restores more than half of the voters and checks the logs of the others.
///
/// # Errors
/// If a member drops an entry that it knew to be committed.
pub(crate) fn check(world: &mut World) -> Check {
    let membership = world.oracle.membership.clone();
    let mut voters: Vec<u64> = membership.voters().map(|id| id.0).collect();
    if !world.plan.restores || voters.len() < 3 {
        return Ok(());
    }
    world.random.shuffle(&mut voters);
    let kept = voters.split_off(voters.len() / 2 + 1);
    if voters.iter().any(|id| !world.copies.contains_key(id)) {
        return Ok(());
    }
    write(world, KEPT.to_owned());
    run_for(world, CATCH_UP_US)?;
    let entries = kept.iter().map(|id| kept_entry(world.member(*id)));
    let Some(entries) = entries.collect::<Option<Vec<_>>>() else { return Ok(()) };
    world.is_judged = false;
    restore(world, &voters);
    for number in 0..WRITES {
        run_for(world, WRITE_US)?;
        write(world, format!("/other-{number}"));
    }
    run_for(world, CATCH_UP_US)?;
    for (id, entry) in kept.into_iter().zip(entries) {
        let member = world.member(id);
        // A snapshot may have replaced the entry.
        let has_it = member.logged().contains(&entry) || kept_index(member).is_some();
        kept_commits::check(id, has_it)?;
    }
    Ok(())
}

/// The index of the entry that created [`KEPT`], if the member has applied it.
fn kept_index(member: &Member) -> Option<u64> {
    let process = member.process.as_ref()?;
    let zxid = process.live.view().tree().node(KEPT)?.stat().czxid;
    Some(zxid.0.unsigned_abs())
}

/// That entry, if it is still in the member's log.
fn kept_entry(member: &Member) -> Option<Entry> {
    let index = kept_index(member)?;
    member.logged().into_iter().find(|entry| entry.index == index)
}

fn run_for(world: &mut World, for_us: u64) -> Check {
    let until_us = world.now_us + for_us;
    world.run_until(until_us)
}

/// Restarts all members, some of them from older copies of their disks.
fn restore(world: &mut World, restored: &[u64]) {
    trace!(world, "the members {restored:?} are restored from older copies");
    let later_us = if world.random.bool() { LATER_US } else { 0 };
    for id in 1..=world.members.len() as u64 {
        if world.member(id).process.is_none() {
            continue;
        }
        world.member(id).die(false);
        world.schedule(0, Event::Resume(id));
        let mut in_us = world.random.u64(1_000..STARTS_US);
        match world.copies.remove(&id).filter(|_| restored.contains(&id)) {
            Some(copy) => world.member(id).disk.restore(&copy),
            None => in_us += later_us,
        }
        world.schedule(in_us, Event::Start(id));
    }
}

/// Has the leader create a node, without waiting for the result.
fn write(world: &mut World, path: String) {
    let Some(leader) = world.leader() else { return };
    let Some(process) = &mut world.member(leader).process else { return };
    let (mode, acl) = (CreateMode::Persistent, Acl::open());
    let op = Op::Create { path, data: Vec::new(), mode, acl };
    let ensemble = process.ensemble.clone();
    process.tasks.spawn(async move {
        let _ = ensemble.propose(Command::by_ensemble(Action::Write(op))).await;
    });
}
