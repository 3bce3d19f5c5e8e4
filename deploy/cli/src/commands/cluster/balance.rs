//! `ottla cluster balance`: prints the plan that evens out the brokers, and carries it out.

use std::io::IsTerminal;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use ottla_client::admin::Admin;
use ottla_client::units;
use ottla_common::quantities::{count_of, size_text};
use ottla_operations::balance::{Balance, BrokerShare, Share, Transfer, elect_preferred};
use ottla_operations::reassignment::{self, PROGRESS_PAUSE, Plan, throttles};
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep};

use crate::context::Context;
use crate::output::{Interrupted, Output};

/// The time between two lines of progress, where no bar can be drawn.
const LINE_PAUSE: Duration = Duration::from_secs(5);

#[derive(Args, Debug)]
pub(crate) struct BalanceArguments {
    /// Make the moves and wait for them, instead of only printing the plan. Ctrl-C cancels those
    /// that are not complete.
    #[arg(long)]
    execute: bool,
    /// With --execute: limit the bytes per second that each broker sends, and fetches, for the
    /// moves, such as 50MB.
    #[arg(long, value_name = "RATE", requires = "execute", value_parser = rate)]
    throttle: Option<u64>,
    /// Write the moves to a file for "ottla topics reassign".
    #[arg(long, value_name = "FILE")]
    save: Option<PathBuf>,
}

fn rate(text: &str) -> Result<u64, String> {
    match units::size_bytes(text)? {
        0 => Err("at this rate the moves would never end".to_owned()),
        rate => Ok(rate),
    }
}

pub(crate) async fn run(context: &Context, arguments: &BalanceArguments) -> anyhow::Result<()> {
    let (output, admin) = (context.output, context.admin().await?);
    let balance = Balance::read(&admin).await?;
    let Balance { plan, elections, .. } = &balance;
    if let Some(file) = &arguments.save {
        let written = std::fs::write(file, plan.json()? + "\n");
        written.with_context(|| format!("cannot write {}", file.display()))?;
    }
    print(output, &balance)?;
    if plan.partitions.is_empty() && elections.is_empty() {
        return output.done("The cluster is balanced: nothing to move");
    }
    output.done(format_args!(
        "Plan: move {} ({}), change {}",
        count_of(balance.moves, "replica"),
        size_text(balance.moved_bytes as f64),
        count_of(elections.len(), "leader"),
    ))?;
    if !arguments.execute {
        return output.done("Nothing was changed; --execute carries the plan out");
    }
    if !plan.partitions.is_empty() {
        reassign(output, &admin, plan, arguments.throttle).await?;
    }
    output.done("Electing the preferred leaders")?;
    elect_preferred(&admin).await?;
    output.done("Balanced the cluster")
}

fn print(output: Output, balance: &Balance) -> anyhow::Result<()> {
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
            "leader_changes": balance.elections.len(),
            "plan": balance.plan,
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

/// Makes the moves. It leaves no throttle behind, unless something still moves.
async fn reassign(
    output: Output,
    admin: &Admin,
    plan: &Plan,
    throttle: Option<u64>,
) -> anyhow::Result<()> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let present = reassignment::present(admin, plan).await?;
    let moves = async {
        if let Some(bytes_per_second) = throttle {
            throttles::set(admin, plan, &present, bytes_per_second).await?;
        }
        reassignment::start(admin, plan).await?;
        follow(output, admin, plan, &present).await
    };
    let ended = tokio::select! {
        ended = moves => ended,
        _ = interrupt.recv() => Err(Interrupted.into()),
    };
    let clean_up = async {
        if ended.as_ref().is_err_and(anyhow::Error::is::<Interrupted>) {
            let cancelled = reassignment::cancel(admin, plan).await?;
            eprintln!("Cancelled the moves of {}", count_of(cancelled.len(), "partition"));
        }
        if throttle.is_some() && throttles::clear_if_idle(admin, plan).await?.is_none() {
            eprintln!(
                "Warning: the throttle stays, since partitions are still moving; \"ottla topics \
                 reassign --verify\" removes it"
            );
        }
        anyhow::Ok(())
    };
    tokio::select! {
        cleaned = clean_up => cleaned?,
        _ = interrupt.recv() => return Err(Interrupted.into()),
    }
    ended
}

/// Waits for a plan that has started, and shows its bytes and the time left. `present` is the
/// assignment from before.
async fn follow(output: Output, admin: &Admin, plan: &Plan, present: &Plan) -> anyhow::Result<()> {
    let mut transfer = Transfer::new(admin, plan, present).await;
    let has_bar = !output.json && std::io::stderr().is_terminal();
    let bar =
        if has_bar { ProgressBar::new(transfer.total_bytes()) } else { ProgressBar::hidden() };
    bar.set_style(ProgressStyle::with_template("{bar:20} {msg}")?);
    let (began, mut printed) = (Instant::now(), None::<Instant>);
    loop {
        let (counts, copied) = transfer.read(admin).await?;
        let text = format!(
            "{} of {}, {} of {}{}",
            size_text(copied as f64),
            size_text(transfer.total_bytes() as f64),
            counts.done,
            count_of(plan.partitions.len(), "partition"),
            time_left(began.elapsed(), copied, transfer.total_bytes()).unwrap_or_default(),
        );
        if counts.moving == 0 {
            bar.finish_and_clear();
            let others = count_of(counts.elsewhere, "partition");
            anyhow::ensure!(counts.elsewhere == 0, "another reassignment has moved {others}");
            return output.done(format_args!("Moved {text}"));
        }
        if !has_bar && printed.is_none_or(|at| at.elapsed() >= LINE_PAUSE) {
            eprintln!("Moving: {text}");
            printed = Some(Instant::now());
        }
        bar.set_position(copied);
        bar.set_message(text);
        sleep(PROGRESS_PAUSE).await;
    }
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
