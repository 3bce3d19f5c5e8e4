//! The end of a run: the faults stop, the ensemble must recover within a bound, and its final state
//! must agree with the responses to clients.

use ottla_common::types::SessionId;

use crate::clients::Stage;
use crate::invariants::{Check, linearizability, session_life, violation};
use crate::trace;
use crate::world::World;

/// Time between two checks for recovery, in microseconds.
const CHECK_INTERVAL_US: u64 = 50_000;

/// Waits for recovery and checks the final state.
///
/// # Errors
/// If the ensemble does not recover in time, or an invariant does not hold.
pub(crate) fn check(world: &mut World) -> Check {
    recover(world)?;
    judge(world)
}

/// Ends the faults and waits for recovery.
pub(crate) fn recover(world: &mut World) -> Check {
    world.end_faults();
    let until_us = world.now_us + world.plan.recovery_timeout_us;
    loop {
        for client in &mut world.clients {
            if client.stage == Stage::Working {
                client.stage = Stage::Finishing(0);
            }
        }
        let now_us = world.now_us;
        world.run_until(now_us + CHECK_INTERVAL_US)?;
        let Some(missing) = what_is_missing(world) else { break };
        if world.now_us >= until_us {
            for member in &world.members {
                let status = member.process.as_ref().map(|process| process.node().status());
                trace!(world, "member {}: {status:#?}", member.id);
            }
            return Err(violation("liveness", missing));
        }
    }
    Ok(())
}

/// The first reason why the ensemble has not recovered yet.
fn what_is_missing(world: &World) -> Option<String> {
    let Some(leader) = world.leader() else { return Some("no member leads".to_owned()) };
    for client in &world.clients {
        if !matches!(client.stage, Stage::Finished | Stage::Gone) {
            return Some(client.situation());
        }
    }
    for (session, lives) in &world.oracle.expected_alive {
        if !lives && !world.oracle.sessions.has_ended(SessionId(*session)) {
            return Some(format!("session {session} does not expire"));
        }
    }
    let committed = world.oracle.committed.last();
    let membership = &world.oracle.membership;
    for member in &world.members {
        let is_member = membership.members.keys().any(|id| id.0 == member.id);
        let applied = member.process.as_ref().map(|process| process.live.zxid().0.unsigned_abs());
        if is_member && applied != Some(committed) {
            let id = member.id;
            return Some(format!(
                "member {id} has applied {applied:?} of {committed}; member {leader} leads"
            ));
        }
        let is_rejoining =
            membership.members.iter().any(|(id, one)| id.0 == member.id && one.rejoining);
        if is_rejoining {
            return Some(format!("member {} has not regained its vote", member.id));
        }
    }
    None
}

fn judge(world: &mut World) -> Check {
    for member in &world.members {
        let Some(process) = &member.process else { continue };
        let machine = process.live.machine();
        let is_newest = machine.zxid() == world.oracle.reference.zxid();
        session_life::no_orphans(member.id, &machine)?;
        if is_newest {
            world.oracle.record_final_nodes(member.id, &machine);
        }
    }
    world.oracle.record_expected_sessions();
    linearizability::check(&world.oracle.history)
}
