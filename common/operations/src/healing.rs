//! The state of healing in words, for the command line, `why` and the console.

use ottla_common::healing::HealingMode;
use ottla_common::quantities::{count_of, duration_text, size_text};
use ottla_moves::requests::{HealingReport, MoveReply, Proposal};

/// The command that turns healing on, without `ottla`.
pub const TURN_ON: &str = "configs set broker default cluster.healing=on";

/// Such as `on, nothing to do`.
pub fn summary(reply: &MoveReply) -> String {
    let HealingReport { mode, pause_left_ms, check, .. } = &reply.healing;
    let mode = match mode {
        HealingMode::On => "on",
        HealingMode::Plan => "plan only",
        HealingMode::Off => return "off".to_owned(),
    };
    let mut plans = reply.plans.iter().map(|report| &report.plan);
    let has_plan = plans.any(|plan| plan.is_running() && plan.goal.is_healing());
    match (pause_left_ms, check) {
        (Some(left_ms), _) => format!("{mode}, paused for another {}", duration_text(*left_ms)),
        (None, None) => format!("{mode}, not checked yet"),
        (None, Some(check)) if check.suspension.is_some() => format!("{mode}, suspended"),
        _ if has_plan || !details(&reply.healing).is_empty() => mode.to_owned(),
        _ => format!("{mode}, nothing to do"),
    }
}

/// What healing waits for, would do or cannot do, each as a clause. Its plans are not among them.
pub fn details(report: &HealingReport) -> Vec<String> {
    let Some(check) = &report.check else { return Vec::from_iter(report.failure.clone()) };
    let suspension = check.suspension.iter().map(|reason| format!("no moves start while {reason}"));
    let proposals = check.proposals.iter().flat_map(proposal_texts);
    suspension.chain(proposals).chain(check.notes.iter().cloned()).collect()
}

fn proposal_texts(proposal: &Proposal) -> Vec<String> {
    let Proposal { goal, can_start, progress } = proposal;
    let obstacles = progress.obstacles.iter();
    if !can_start {
        return obstacles.map(|obstacle| format!("{goal} cannot begin: {obstacle}")).collect();
    }
    let least = if progress.unmeasured > 0 { "at least " } else { "" };
    let (replicas, size) =
        (count_of(progress.left.partitions, "replica"), size_text(progress.left.bytes as f64));
    let mut texts = vec![format!("{goal} would move {replicas} ({least}{size})")];
    texts.extend(obstacles.map(|obstacle| format!("a part of {goal} would wait: {obstacle}")));
    texts
}
