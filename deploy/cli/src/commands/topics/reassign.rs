//! `ottla topics reassign`: moves replicas to other brokers, with the JSON file of
//! `kafka-reassign-partitions`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Args;
use ottla_cli_records::waiting::announced;
use ottla_client::admin::Admin;
use ottla_common::quantities::count_of;
use ottla_operations::balance::propose;
use ottla_operations::reassignment::{
    Counts, PROGRESS_PAUSE, Placed, Plan, Progress, Replica, cancel, is_moving, log_dirs, present,
    progress, start, throttles,
};
use serde_json::json;

use crate::files;
use crate::output::{Output, id_list, misuse, printable};

/// Flags of `ottla topics reassign`.
#[derive(Args, Debug)]
pub(crate) struct ReassignArguments {
    /// Spread these topics evenly over the brokers of --brokers with the fewest moves, and print
    /// the assignment in the format of FILE.
    #[arg(long, group = "action", num_args = 1.., value_name = "TOPIC")]
    generate: Vec<String>,
    /// Start the reassignment in FILE, and print the current one, for a rollback.
    #[arg(long, group = "action", value_name = "FILE")]
    execute: Option<PathBuf>,
    /// Print the progress of a reassignment.
    #[arg(long, group = "action", value_name = "FILE")]
    verify: Option<PathBuf>,
    /// Cancel a reassignment.
    #[arg(long, group = "action", value_name = "FILE")]
    cancel: Option<PathBuf>,
    /// The brokers for --generate.
    #[arg(long, value_delimiter = ',', value_name = "IDS", requires = "generate")]
    brokers: Vec<i32>,
    /// With --execute: print the progress and wait until the reassignment is complete.
    #[arg(long, requires = "execute")]
    wait: bool,
    /// With --execute: start although another reassignment is in progress. It replaces those of the
    /// same partitions.
    #[arg(long, requires = "execute")]
    additional: bool,
    /// With --execute: limit the bytes per second that each broker sends, and fetches, for the
    /// reassignment. --wait, --cancel, and --verify after completion remove the limit.
    #[arg(long, value_name = "BYTES_PER_SECOND", requires = "execute")]
    #[arg(value_parser = ottla_client::units::size_bytes)]
    throttle: Option<u64>,
    /// With --verify, --cancel or --wait: keep the limit of --throttle.
    #[arg(long)]
    preserve_throttles: bool,
}

/// Runs `ottla topics reassign`.
pub(crate) async fn run(
    output: Output,
    admin: &Admin,
    arguments: &ReassignArguments,
) -> anyhow::Result<()> {
    let clears = arguments.wait || arguments.verify.is_some() || arguments.cancel.is_some();
    let advice = "only --wait, --verify and --cancel remove throttles";
    crate::output::warn_of("--preserve-throttles", arguments.preserve_throttles && !clears, advice);
    if let Some(file) = &arguments.execute {
        return execute(output, admin, arguments, &files::plan(file)?).await;
    }
    if let Some(file) = &arguments.verify {
        let plan = files::plan(file)?;
        print_progress(output, admin, &plan).await?;
        return clear_throttles(output, admin, arguments, &plan).await;
    }
    if let Some(file) = &arguments.cancel {
        let plan = files::plan(file)?;
        let cancelled = cancel(admin, &plan).await?;
        let message = match cancelled.len() {
            0 => "No partition of the file is being moved; nothing was cancelled".to_owned(),
            count => format!("Cancelled {}", count_of(count, "reassignment")),
        };
        let result = json!({ "cancelled": cancelled.len() });
        // Throttles are removed without a look at them.
        let is_known = !cancelled.is_empty() || arguments.preserve_throttles;
        output.outcome(is_known.then_some(!cancelled.is_empty()), result, message)?;
        return clear_throttles(output, admin, arguments, &plan).await;
    }
    if arguments.generate.is_empty() || arguments.brokers.is_empty() {
        let actions =
            "--generate TOPIC… --brokers IDS, --execute FILE, --verify FILE or --cancel FILE";
        return Err(misuse(format!("expected {actions}")));
    }
    let proposed = propose(admin, &arguments.generate, &arguments.brokers, true).await?;
    output.line(proposed.json()?)
}

async fn execute(
    output: Output,
    admin: &Admin,
    arguments: &ReassignArguments,
    plan: &Plan,
) -> anyhow::Result<()> {
    if !arguments.additional && is_moving(admin).await? {
        anyhow::bail!(
            "another reassignment is in progress (\"ottla cluster status --json\" names its \
             partitions); --additional starts this one too"
        );
    }
    // Printed before anything changes: it is the plan for a rollback.
    let present = present(admin, plan).await?;
    output.line(present.json()?)?;
    let has = BTreeMap::from_iter(present.partitions.iter().map(|it| (it.name(), &it.replicas)));
    let is_placed = |wanted: &Placed| has.get(&wanted.name()) == Some(&&wanted.replicas);
    // With --additional, the replicas of now may be those of another reassignment.
    if !arguments.additional
        && plan.partitions.iter().all(is_placed)
        && plan.wanted_dirs().is_empty()
    {
        eprintln!("Note: the partitions have these replicas already, so nothing moves");
    }
    if let Some(bytes_per_second) = arguments.throttle {
        throttles::set(admin, plan, &present, bytes_per_second).await?;
    }
    if let Err(error) = start(admin, plan).await {
        if arguments.throttle.is_some() && !error.is_ambiguous() {
            clear_throttles(output, admin, arguments, plan).await?;
        }
        return Err(error.into());
    }
    let mut moves = plan.wanted_dirs();
    for begun in log_dirs::begin_all(admin, &moves, log_dirs::TIMEOUT).await? {
        moves.remove(&begun);
    }
    // No error: a broker remembers the directory, and creates the replica there.
    for replica in moves.keys() {
        eprintln!(
            "Warning: {} does not exist yet; --verify shows whether it reaches its log directory",
            printable(&replica.to_string())
        );
    }
    if !arguments.wait {
        return Ok(());
    }
    announced(|| "the reassignment to end".to_owned(), wait(output, admin, plan)).await?;
    clear_throttles(output, admin, arguments, plan).await
}

/// Removes the throttles once nothing moves, unless the flags say to keep them.
async fn clear_throttles(
    output: Output,
    admin: &Admin,
    arguments: &ReassignArguments,
    plan: &Plan,
) -> anyhow::Result<()> {
    if arguments.preserve_throttles {
        return Ok(());
    }
    let Some(brokers) = throttles::clear_if_idle(admin, plan).await? else { return Ok(()) };
    output.remark(format_args!(
        "Brokers {} have no replication throttle of their own",
        id_list(&brokers)
    ))
}

async fn print_progress(output: Output, admin: &Admin, plan: &Plan) -> anyhow::Result<()> {
    output.rows(
        ["topic", "partition", "progress"],
        progress(admin, plan).await?.into_iter().map(|(name, progress)| {
            let text = match progress {
                Progress::Moving => "moving".to_owned(),
                Progress::Done => "done".to_owned(),
                // JSON keeps the wording of earlier releases, which scripts may match.
                Progress::Elsewhere(replicas) if replicas.is_empty() => {
                    if output.json { "deleted" } else { "topic does not exist" }.to_owned()
                }
                Progress::Elsewhere(replicas) => format!("not moving, on {}", id_list(&replicas)),
            };
            [name.topic.to_string().into(), name.partition.into(), text.into()]
        }),
    )?;
    let moves = log_dirs::progress(admin, &plan.wanted_dirs()).await?;
    if !output.json {
        return moves.iter().try_for_each(|moved| output.line(moved));
    }
    output.rows(
        ["topic", "partition", "broker", "log dir", "progress"],
        moves.into_iter().map(|moved| {
            let text = match (moved.is_done(), moved.is_moving()) {
                (true, _) => "done".to_owned(),
                (_, true) => "moving".to_owned(),
                _ => moved.to_string(),
            };
            let Replica { partition: (topic, partition), broker } = moved.replica;
            [topic.into(), partition.into(), broker.0.into(), moved.dir.into(), text.into()]
        }),
    )
}

/// Waits until a reassignment is complete, and prints its progress.
async fn wait(output: Output, admin: &Admin, plan: &Plan) -> anyhow::Result<()> {
    let mut printed = None;
    loop {
        let Counts { done, moving, elsewhere } = Counts::read(admin, plan).await?;
        if printed != Some(done) {
            output.remark(format_args!("Moved {done} of {} partitions", plan.partitions.len()))?;
            printed = Some(done);
        }
        if moving == 0 {
            anyhow::ensure!(
                elsewhere == 0,
                "another reassignment moved {elsewhere} of the partitions"
            );
            return Ok(());
        }
        tokio::time::sleep(PROGRESS_PAUSE).await;
    }
}
