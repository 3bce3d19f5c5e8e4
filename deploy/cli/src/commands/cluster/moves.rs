//! `ottla cluster moves`, and how `drain` and `balance` wait for the controller's plans.

use std::time::Duration;

use anyhow::bail;
use clap::Args;
use ottla_cli_records::waiting::{announced, outlasting};
use ottla_client::admin::Admin;
use ottla_client::units;
use ottla_common::clock::wall_time_ms;
use ottla_common::cluster_tree::{Goal, PlanState};
use ottla_common::quantities::{count_of, duration_text, size_text};
use ottla_moves::requests::{MoveReply, MoveRequest, PlanReport};
use ottla_operations::moves::{ask, progress_text};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::healing;
use crate::output::{Output, printable};

/// The time between two checks of progress.
const POLL_PAUSE: Duration = Duration::from_millis(250);

/// How long a cancellation waits for the unfinished moves to be reverted.
const REVERT_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Args, Debug)]
pub(crate) struct MovesArguments {
    /// Cancel them all. Replicas that have moved stay where they are. If healing has a plan,
    /// it pauses for an hour.
    #[arg(long)]
    cancel: bool,
}

/// Parses `--throttle`.
pub(super) fn rate(text: &str) -> Result<u64, String> {
    match units::size_bytes(text)? {
        0 => Err("at this rate the moves would never end".to_owned()),
        rate => Ok(rate),
    }
}

pub(crate) async fn run(
    output: Output,
    admin: &Admin,
    arguments: &MovesArguments,
) -> anyhow::Result<()> {
    let before = ask(admin, MoveRequest::Status).await?;
    let running = before.plans.iter().map(|report| &report.plan).filter(|plan| plan.is_running());
    if running.clone().next().is_none() {
        output.notice("No drain or balancing is in progress")?;
    }
    if !arguments.cancel {
        print(output, &before, &|_| true)?;
        return healing::print(output, &before);
    }
    ask(admin, MoveRequest::Cancel { goal: None }).await?;
    let after = until_reverted(admin).await?;
    print(output, &after, &|report| running.clone().any(|plan| plan.goal == report.plan.goal))?;
    healing::print(output, &after)?;
    for plan in running.filter(|plan| plan.has_cordon) {
        if let Goal::Drain(id) = plan.goal {
            output.remark(format_args!(
                "Broker {id} gets no new replicas until \"ottla cluster undrain {id}\""
            ))?;
        }
    }
    Ok(())
}

/// Prints a line for each chosen plan, and one for each of its obstacles.
pub(super) fn print(
    output: Output,
    reply: &MoveReply,
    is_chosen: &dyn Fn(&PlanReport) -> bool,
) -> anyhow::Result<()> {
    for report in reply.plans.iter().filter(|report| is_chosen(report)) {
        if output.json {
            output.value(&plan_json(reply, report))?;
            continue;
        }
        let (progress, rate) = (progress_text(report), size_text(reply.bytes_per_second as f64));
        let state = match &report.plan.state {
            PlanState::Running => format!("{progress}, at most {rate}/s for each broker"),
            PlanState::Done => format!("complete, {progress}"),
            PlanState::Cancelled(reason) => format!("cancelled, because {}", printable(reason)),
        };
        let age_ms = wall_time_ms().saturating_sub(report.plan.started_at_ms).max(0);
        let state = format!("{state} (began {} ago)", duration_text(age_ms.unsigned_abs()));
        output.line(format_args!("{}: {state}", report.plan.goal.title()))?;
        if report.moving > 0 && !report.plan.is_running() {
            let moves = count_of(report.moving, "move");
            output.line(format_args!("  {moves} not reverted yet; that needs a leader"))?;
        }
        for obstacle in report.obstacles() {
            output.line(format_args!("  waiting: {}", printable(obstacle)))?;
        }
    }
    Ok(())
}

/// For JSON.
pub(super) fn goal_name(goal: Goal) -> &'static str {
    match goal {
        Goal::Drain(_) => "drain",
        Goal::Balance => "balance",
        Goal::Replace(_) => "replace",
        Goal::Relieve(_) => "relieve",
        Goal::Fill(_) => "fill",
        Goal::Spread => "spread",
    }
}

pub(super) fn plan_json(reply: &MoveReply, report: &PlanReport) -> Value {
    let PlanReport { plan, moving, progress, .. } = report;
    let (state, reason) = match &plan.state {
        PlanState::Running => ("running", None),
        PlanState::Done => ("complete", None),
        PlanState::Cancelled(reason) => ("cancelled", Some(reason)),
    };
    json!({
        "goal": goal_name(plan.goal),
        "broker": plan.goal.broker(),
        "state": state,
        "reason": reason,
        "started_at_ms": plan.started_at_ms,
        "bytes_per_second": plan.is_running().then_some(reply.bytes_per_second),
        "total": plan.total,
        "left": progress.as_ref().map(|progress| progress.left),
        "unmeasured_partitions": progress.as_ref().map(|progress| progress.unmeasured),
        "moving": moving,
        "obstacles": report.obstacles(),
    })
}

/// Follows one plan, through changes of the controller.
pub(super) struct PlanWatch<'a> {
    admin: &'a Admin,
    goal: Goal,
    /// The last obstacles, without their figures, which keep changing.
    announced: Vec<String>,
}

impl<'a> PlanWatch<'a> {
    pub(super) fn new(admin: &'a Admin, goal: Goal) -> Self {
        Self { admin, goal, announced: Vec::new() }
    }

    /// The plan after a pause: running, or complete. Fails if it was cancelled.
    pub(super) async fn next(&self) -> anyhow::Result<PlanReport> {
        let Self { admin, goal, .. } = *self;
        sleep(POLL_PAUSE).await;
        let reply = outlasting(async || Ok(ask(admin, MoveRequest::Status).await?)).await?;
        let Some(report) = reply.plan(goal) else {
            bail!("the controller no longer knows of {goal}; run the command again")
        };
        if let PlanState::Cancelled(reason) = &report.plan.state {
            bail!("{goal} was cancelled, because {reason}");
        }
        Ok(report.clone())
    }

    /// The lines to print about obstacles, if they have changed.
    pub(super) fn news(&mut self, report: &PlanReport) -> Vec<String> {
        let gist = |text: &String| text.replace(|letter: char| letter.is_ascii_digit(), "");
        let known =
            std::mem::replace(&mut self.announced, report.obstacles().iter().map(gist).collect());
        let new = report.obstacles().iter().filter(|obstacle| !known.contains(&gist(obstacle)));
        new.map(|obstacle| format!("Waiting: {}", printable(obstacle))).collect()
    }
}

/// Waits until the cancelled plans have no moves in progress.
pub(super) async fn until_reverted(admin: &Admin) -> anyhow::Result<MoveReply> {
    let deadline = Instant::now() + REVERT_TIMEOUT;
    let waiting = async {
        loop {
            let reply = ask(admin, MoveRequest::Status).await?;
            let ended = reply.plans.iter().filter(|report| !report.plan.is_running());
            let moving: usize = ended.map(|report| report.moving).sum();
            if moving > 0 && Instant::now() < deadline {
                sleep(POLL_PAUSE).await;
                continue;
            }
            if moving > 0 {
                eprintln!(
                    "Warning: {} not reverted yet; that needs a leader",
                    count_of(moving, "move")
                );
            }
            return Ok(reply);
        }
    };
    announced(|| "the unfinished moves to be reverted".to_owned(), waiting).await
}
