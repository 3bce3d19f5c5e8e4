//! A part of some runs, after the ensemble has recovered from the faults: disks are slow, or
//! members pause again and again, and that lasts. Meanwhile a write must commit, a silent session
//! must end, and a session whose client is heard from must not.

use std::cell::Cell;
use std::rc::Rc;

use ottla_common::types::SessionId;
use ottla_coordinator::tree::{Action, Command, Effect};

use crate::invariants::{Check, violation};
use crate::trace;
use crate::world::World;

/// One suitable seed in this many has this part. It simulates much more time than the rest.
const SEEDS: u64 = 2;

/// With smaller messages, so few entries fit between two slow syncs that the clients' reconnections
/// alone fill the log.
const APPEND_SIZE_MIN: usize = 1 << 20;

const STEP_US: u64 = 100_000;
const SESSION_TIMEOUT_MS: u32 = 6_000;

/// How long a write, and then the end of a session, may take: this much, and some of the slowest
/// syncs. An election takes four in a row and a commit up to three, and either may be repeated.
const PATIENCE_US: u64 = 40_000_000;
const PATIENCE_SYNCS: u64 = 20;

/// What lasts.
struct Trouble {
    /// The members that pause. They include the leader if `hits_leader`.
    pausing: Vec<u64>,
    hits_leader: bool,
    next_pause_us: u64,
    patience_us: u64,
    /// The session whose client is heard from.
    living: Option<SessionId>,
}

pub(crate) fn check(world: &mut World) -> Check {
    let plan = &world.plan;
    let is_suitable = plan.bug.is_none() && plan.append_size_max >= APPEND_SIZE_MIN;
    if !is_suitable || !plan.seed.is_multiple_of(SEEDS) {
        return Ok(());
    }
    let mut trouble = Trouble::calm();
    trouble.living = Some(trouble.open_session(world)?);
    trouble.begin(world);
    let silent = trouble.open_session(world)?;
    let has_ended = |world: &World| world.oracle.sessions.has_ended(silent);
    trouble.until(world, "a silent session does not end", |world| has_ended(world))?;
    trouble.open_session(world)?;
    if trouble.living.is_some_and(|living| world.oracle.sessions.has_ended(living)) {
        return Err(violation("session_life", "a session ended although its client was heard"));
    }
    crate::convergence::recover(world)
}

/// One, some or all members.
fn some_members(world: &mut World) -> Vec<u64> {
    let mut ids: Vec<u64> = world.oracle.membership.members.keys().map(|id| id.0).collect();
    world.random.shuffle(&mut ids);
    let count = [1, world.random.usize(1..=ids.len()), ids.len()][world.random.usize(..3)];
    ids.truncate(count);
    ids
}

impl Trouble {
    fn calm() -> Self {
        let (pausing, patience_us) = (Vec::new(), PATIENCE_US);
        Self { pausing, hits_leader: false, next_pause_us: 0, patience_us, living: None }
    }

    fn begin(&mut self, world: &mut World) {
        let kind = world.random.u8(..4);
        if kind != 0 {
            let slowest_us = [500_000, 1_500_000, 5_000_000][world.random.usize(..3)];
            let is_even = world.random.bool();
            for id in some_members(world) {
                let sync_us = if is_even { slowest_us } else { world.random.u64(..=slowest_us) };
                trace!(world, "the syncs of member {id} take {} ms", sync_us / 1_000);
                world.member(id).sync_us = sync_us;
            }
            self.patience_us += PATIENCE_SYNCS * slowest_us;
        }
        match kind {
            0 | 1 if world.random.bool() => self.hits_leader = true,
            0 | 1 => self.pausing = some_members(world),
            2 => {
                if let Some(leader) = world.leader() {
                    let in_us = world.random.u64(20_000..5_000_000);
                    world.die(leader, true, in_us);
                }
            }
            _ => {}
        }
    }

    /// Opens a session, which is a write, through one member after the other until it succeeds.
    fn open_session(
        &mut self,
        world: &mut World,
    ) -> Result<SessionId, crate::invariants::Violation> {
        let opened = Rc::new(Cell::new(None));
        self.until(world, "no write commits", |world| {
            // The task that waits for the outcome holds a clone.
            if Rc::strong_count(&opened) == 1 && opened.get().is_none() {
                propose_session(world, Rc::clone(&opened));
            }
            opened.get().is_some()
        })?;
        opened.get().ok_or_else(|| violation("liveness", "no session was opened"))
    }

    fn until(
        &mut self,
        world: &mut World,
        failure: &str,
        mut is_done: impl FnMut(&mut World) -> bool,
    ) -> Check {
        let until_us = world.now_us + self.patience_us;
        while !is_done(world) {
            if world.now_us > until_us {
                let (leader, terms) = (world.leader(), world.oracle.elections.newest_term());
                let what = format!("{failure}; {leader:?} leads, the last led term is {terms}");
                return Err(violation("slowness", what));
            }
            self.step(world)?;
        }
        Ok(())
    }

    fn step(&mut self, world: &mut World) -> Check {
        if world.now_us >= self.next_pause_us {
            let for_us = world.random.u64(300_000..1_500_000);
            self.next_pause_us = world.now_us + for_us + world.random.u64(1_500_000..3_000_000);
            let leader = world.leader().filter(|_| self.hits_leader);
            self.pausing.iter().chain(&leader).for_each(|id| world.pause(*id, for_us));
        }
        let processes = world.members.iter().filter_map(|member| member.process.as_ref());
        if let Some(living) = self.living {
            processes.for_each(|process| process.ensemble.touch(living));
        }
        world.run_until(world.now_us + STEP_US)
    }
}

fn propose_session(world: &mut World, opened: Rc<Cell<Option<SessionId>>>) {
    let id = some_members(world)[0];
    let Some(process) = &mut world.member(id).process else { return };
    let ensemble = process.ensemble.clone();
    process.tasks.spawn(async move {
        let (password, session_timeout_ms) = (vec![0; 16], SESSION_TIMEOUT_MS);
        let command = Command::by_ensemble(Action::CreateSession { password, session_timeout_ms });
        if let Ok(applied) = ensemble.propose(command).await
            && let Ok(Effect::SessionGranted { session_id, .. }) = applied.outcome
        {
            opened.set(Some(session_id));
        }
    });
}
