//! `ottla cluster pause` and `resume`, and how other commands show the state of healing.

use ottla_client::admin::Admin;
use ottla_client::units;
use ottla_common::healing::HealingMode;
use ottla_common::quantities::duration_text;
use ottla_moves::requests::{HealingReport, MoveReply, MoveRequest, Proposal};
use ottla_operations::healing::{TURN_ON, details, summary};
use ottla_operations::moves::ask;
use serde_json::{Value, json};

use super::moves::{goal_name, until_reverted};
use crate::output::{Output, printable};

/// Parses `--for`.
pub(super) fn pause_ms(text: &str) -> Result<u64, String> {
    let for_ms = units::duration_ms(text)?;
    if for_ms < 1000 || !text.contains(char::is_alphabetic) {
        return Err("expected at least a second, with a unit: 30min, 2h".to_owned());
    }
    Ok(for_ms)
}

pub(super) async fn pause(output: Output, admin: &Admin, for_ms: u64) -> anyhow::Result<()> {
    let mut reply = ask(admin, MoveRequest::Pause { for_ms }).await?;
    if reply.plans.iter().any(|report| report.plan.goal.is_healing() && report.moving > 0) {
        reply = until_reverted(admin).await?;
    }
    let time = duration_text(for_ms);
    let message = format_args!("Paused healing for {time}; \"ottla cluster resume\" ends that");
    output.done(json!({ "paused_for_ms": for_ms }), message)?;
    if reply.healing.mode != HealingMode::On {
        eprintln!("Note: healing moves nothing anyway without cluster.healing=on");
    }
    for report in reply.plans.iter().filter(|report| report.plan.is_running()) {
        let goal = report.plan.goal;
        eprintln!("Warning: {goal} continues; \"ottla cluster moves --cancel\" stops it");
    }
    Ok(())
}

pub(super) async fn resume(output: Output, admin: &Admin) -> anyhow::Result<()> {
    let was_paused = ask(admin, MoveRequest::Status).await?.healing.pause_left_ms.is_some();
    ask(admin, MoveRequest::Resume).await?;
    let result = json!({ "paused_for_ms": null });
    match was_paused {
        true => output.done(result, "Healing is not paused any more"),
        false => output.unchanged(result, "Nothing was changed: healing is not paused"),
    }
}

/// Prints nothing with `--json`.
pub(super) fn print(output: Output, reply: &MoveReply) -> anyhow::Result<()> {
    if output.json {
        return Ok(());
    }
    output.line(format_args!("healing: {}", summary(reply)))?;
    for detail in details(&reply.healing) {
        output.line(format_args!("  {}", printable(&detail)))?;
    }
    let mut proposals = reply.healing.due_proposals();
    if reply.healing.mode == HealingMode::Plan && proposals.any(|proposal| proposal.can_start) {
        output.line(format_args!("  \"ottla {TURN_ON}\" starts these moves"))?;
    }
    Ok(())
}

pub(super) fn to_json(report: &HealingReport) -> Value {
    let proposal_json = |proposal: &Proposal| {
        json!({
            "goal": goal_name(proposal.goal),
            "broker": proposal.goal.broker(),
            "can_start": proposal.can_start,
            "total": proposal.progress.left,
            "unmeasured_partitions": proposal.progress.unmeasured,
            "obstacles": proposal.progress.obstacles,
        })
    };
    let check = report.check.as_ref();
    json!({
        "mode": report.mode,
        "paused_for_ms": report.pause_left_ms,
        "checked": check.is_some(),
        "failure": report.failure,
        "suspension": check.map(|check| &check.suspension),
        "proposals": check.map(|check| Vec::from_iter(check.proposals.iter().map(proposal_json))),
        "notes": check.map(|check| &check.notes),
    })
}
