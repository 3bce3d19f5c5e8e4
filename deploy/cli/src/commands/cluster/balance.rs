//! `ottla cluster balance`: prints the plan that evens out the brokers, and carries it out.

use std::io::IsTerminal;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use ottla_client::admin::Admin;
use ottla_common::cluster_tree::Goal;
use ottla_common::quantities::{count_of, size_text};
use ottla_common::types::TopicPartition;
use ottla_moves::requests::{BalanceSummary, BrokerShare, MoveRequest, NewReplicas, Share};
use ottla_operations::moves::{self, progress_text};
use ottla_operations::reassignment::{PROGRESS_PAUSE, Placed, Plan};
use ottla_operations::{status, topics};
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;

use super::moves::{PlanWatch, rate, until_reverted};
use crate::context::Context;
use crate::output::{Interrupted, Output, printable};

/// The time between two lines of progress, where no bar can be drawn.
const LINE_PAUSE: Duration = Duration::from_secs(5);

#[derive(Args, Debug)]
pub(crate) struct BalanceArguments {
    /// Make the moves and wait for them, instead of only printing the plan. Ctrl-C cancels those
    /// that are not complete.
    #[arg(long)]
    execute: bool,
    /// With --execute: limit the bytes per second that each broker sends, and fetches, for the
    /// moves, in place of cluster.moves.bytes.per.second.
    #[arg(long, value_name = "RATE", requires = "execute", value_parser = rate)]
    throttle: Option<u64>,
    /// Write the moves to a file for "ottla topics reassign".
    #[arg(long, value_name = "FILE")]
    save: Option<PathBuf>,
}

pub(crate) async fn run(context: &Context, arguments: &BalanceArguments) -> anyhow::Result<()> {
    let (output, admin) = (context.output, context.admin().await?);
    if !arguments.execute {
        let summary = moves::ask(&admin, MoveRequest::PlanBalance).await?.balance;
        let summary = summary.context("the controller has returned no plan")?;
        show(output, arguments, &summary)?;
        if !summary.is_empty() {
            output.notice("Nothing was changed; --execute carries the plan out")?;
        }
        return Ok(());
    }
    // A file that cannot be written must fail the command before anything moves.
    if let Some(file) = &arguments.save {
        let opened = std::fs::File::options().create(true).append(true).open(file);
        opened.with_context(|| format!("cannot write {}", file.display()))?;
    }
    let mut interrupt = signal(SignalKind::interrupt())?;
    tokio::select! {
        ended = execute(output, &admin, arguments) => return ended,
        _ = interrupt.recv() => {}
    }
    let cancel = async {
        let before = moves::ask(&admin, MoveRequest::Status).await?;
        moves::ask(&admin, MoveRequest::Cancel { goal: Some(Goal::Balance) }).await?;
        until_reverted(&admin).await?;
        let running = before.plan(Goal::Balance).filter(|report| report.plan.is_running());
        let left = running.map_or(0, |report| report.left().partitions);
        eprintln!("Cancelled the moves of {}", count_of(left, "partition"));
        anyhow::Ok(())
    };
    tokio::select! {
        cancelled = cancel => cancelled?,
        _ = interrupt.recv() => {}
    }
    Err(Interrupted.into())
}

async fn execute(
    output: Output,
    admin: &Admin,
    arguments: &BalanceArguments,
) -> anyhow::Result<()> {
    let request = MoveRequest::Balance { bytes_per_second: arguments.throttle };
    let summary = moves::ask(admin, request).await?.balance;
    match &summary {
        Some(summary) => show(output, arguments, summary)?,
        None if arguments.save.is_some() => {
            anyhow::bail!("a balancing is in progress, so there is no new plan to save")
        }
        None => eprintln!("A balancing is in progress; waiting for it"),
    }
    if summary.as_ref().is_some_and(BalanceSummary::is_empty) {
        return Ok(());
    }
    follow(output, admin).await?;
    let Some(summary) = summary else {
        return output.done(json!({ "state": "complete" }), "The balancing is complete");
    };
    let brokers = scope(&summary);
    output.remark(if summary.leaves_uneven_bytes {
        format!("Balanced {brokers} in part; run this again to even out the bytes")
    } else if summary.lack_of_room.is_some() {
        format!("Balanced {brokers} as far as its disks allow")
    } else {
        format!("Balanced {brokers}")
    })
}

/// What a plan is about.
fn scope(summary: &BalanceSummary) -> &'static str {
    if summary.cordoned.is_empty() { "the cluster" } else { "the rest of the cluster" }
}

/// Saves and prints a plan.
fn show(
    output: Output,
    arguments: &BalanceArguments,
    summary: &BalanceSummary,
) -> anyhow::Result<()> {
    let placed = |NewReplicas { topic, partition, replicas }: &NewReplicas| {
        Placed::new(&TopicPartition::new(topic.as_str(), *partition), replicas)
    };
    let plan = Plan::new(summary.partitions.iter().map(placed).collect());
    if let Some(file) = &arguments.save {
        let written = std::fs::write(file, plan.json()? + "\n");
        written.with_context(|| format!("cannot write {}", file.display()))?;
    }
    print(output, summary, &plan)?;
    if let Some(figures) = &summary.lack_of_room {
        eprintln!("Warning: some brokers lack the room for their share. {}", printable(figures));
    }
    if summary.leaves_uneven_bytes {
        eprintln!("Warning: this plan leaves the bytes uneven; the next one continues with them");
    }
    for id in &summary.cordoned {
        eprintln!(
            "Warning: broker {id} is drained or cordoned, and gets no replicas; \"ottla cluster \
             undrain {id}\" lets it take its share"
        );
    }
    let brokers = scope(summary).replacen("the", "The", 1);
    match (summary.is_empty(), &summary.lack_of_room) {
        (true, None) => output.remark(format_args!("{brokers} is balanced: nothing to move")),
        (true, Some(_)) => output
            .remark(format_args!("{brokers} is as balanced as its disks allow: nothing to move")),
        (false, _) => output.remark(format_args!(
            "Plan: move {} ({}), change {}",
            count_of(summary.moves, "replica"),
            size_text(summary.moved_bytes as f64),
            count_of(summary.leader_changes, "leader"),
        )),
    }
}

fn print(output: Output, balance: &BalanceSummary, plan: &Plan) -> anyhow::Result<()> {
    if output.json {
        let share = |share: &Share| {
            let Share { replicas, leaders, bytes } = share;
            json!({ "replicas": replicas, "leaders": leaders, "bytes": bytes })
        };
        let brokers = balance.brokers.iter().map(|(id, BrokerShare { rack, before, after })| {
            json!({ "broker": id, "rack": rack, "before": share(before), "after": share(after) })
        });
        return output.value(&json!({
            "brokers": brokers.collect::<Vec<_>>(),
            "moves": balance.moves,
            "moved_bytes": balance.moved_bytes,
            "leader_changes": balance.leader_changes,
            "leaves_uneven_bytes": balance.leaves_uneven_bytes,
            "lack_of_room": balance.lack_of_room,
            "cordoned_brokers": balance.cordoned,
            "plan": plan,
        }));
    }
    let rows = balance.brokers.iter().map(|(id, BrokerShare { rack, before, after })| {
        let change = |text: fn(&Share) -> String| -> Value {
            let (before, after) = (text(before), text(after));
            if before == after { before } else { format!("{before} -> {after}") }.into()
        };
        [
            (*id).into(),
            rack.clone().into(),
            change(|share| share.replicas.to_string()),
            change(|share| share.leaders.to_string()),
            change(|share| size_text(share.bytes as f64)),
        ]
    });
    output.rows(["broker", "rack", "replicas", "leaders", "size"], rows)
}

/// Waits for the plan, and shows its bytes and the time left.
async fn follow(output: Output, admin: &Admin) -> anyhow::Result<()> {
    let has_bar = !output.json && std::io::stderr().is_terminal();
    let bar = if has_bar { ProgressBar::new(0) } else { ProgressBar::hidden() };
    bar.set_style(ProgressStyle::with_template("{bar:20} {msg}")?);
    let mut watch = PlanWatch::new(admin, Goal::Balance);
    let (mut first, mut printed) = (None, None::<Instant>);
    let mut report = watch.next().await?;
    while report.plan.is_running() && report.left().partitions > 0 {
        if let Some(done) = moves::done(&report) {
            let (total, copied) =
                (report.plan.total.bytes.unsigned_abs(), done.bytes.unsigned_abs());
            // The plan may be older than this command.
            let (began, before) = *first.get_or_insert((Instant::now(), copied));
            let [since, rest] = [copied, total].map(|bytes| bytes.saturating_sub(before));
            let text = progress_text(&report)
                + &time_left(began.elapsed(), since, rest).unwrap_or_default();
            if !has_bar && printed.is_none_or(|at| at.elapsed() >= LINE_PAUSE) {
                eprintln!("Moving: {text}");
                printed = Some(Instant::now());
            }
            bar.set_length(total);
            bar.set_position(copied);
            bar.set_message(text);
        }
        watch.news(&report).iter().for_each(|line| bar.suspend(|| eprintln!("{line}")));
        report = watch.next().await?;
    }
    bar.finish_and_clear();
    if report.plan.total.partitions > 0 {
        output.remark(format_args!("Moved {}", progress_text(&report)))?;
    }
    output.remark("Electing the preferred leaders")?;
    while report.plan.is_running() {
        report = watch.next().await?;
    }
    let (_, health) = status::survey(&topics::describe(admin, &[]).await?);
    if health.not_preferred > 0 {
        let partitions = count_of(health.not_preferred, "partition");
        eprintln!("Warning: the preferred leader cannot lead {partitions} yet");
    }
    Ok(())
}

/// `, about 3 min left`, at the average rate so far.
fn time_left(elapsed: Duration, copied: u64, total: u64) -> Option<String> {
    if copied == 0 || copied >= total || elapsed < PROGRESS_PAUSE {
        return None;
    }
    let seconds = elapsed.as_secs_f64() * (total - copied) as f64 / copied as f64;
    let (amount, unit) = match seconds {
        ..120.0 => (seconds, "s"),
        ..7200.0 => (seconds / 60.0, "min"),
        _ => (seconds / 3600.0, "h"),
    };
    Some(format!(", about {} {unit} left", amount.ceil()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_left_follows_from_the_rate_so_far() {
        let left = |copied| time_left(Duration::from_secs(60), copied, 1000);
        assert_eq!(left(750).unwrap(), ", about 20 s left");
        assert_eq!(left(100).unwrap(), ", about 9 min left");
        assert_eq!((left(0), left(1000)), (None, None));
    }
}
