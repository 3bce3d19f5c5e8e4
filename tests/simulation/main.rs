//! `cargo dev sim`: runs seeds in the coordinator simulator and reports violated invariants.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Parser;
use ottla_simulation::bug_search;
use ottla_simulation::bugs::Bug;
use ottla_simulation::plan::Size;
use ottla_simulation::run::{self, Search, Summary};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Run whole coordinator ensembles in one thread, with every event decided by a seed
#[derive(Parser)]
#[command(name = "cargo dev sim")]
struct Arguments {
    /// Number of seeds to run; with --seeded-bugs, the most that are tried for each bug
    #[arg(long, default_value_t = 1_000, default_value_if("seeded_bugs", "true", "20000"))]
    seeds: u64,
    /// Run only this seed and print what happens in it
    #[arg(long)]
    seed: Option<u64>,
    /// First seed
    #[arg(long, default_value_t = 1)]
    first: u64,
    /// Ignore --seeds and start new seeds for this many minutes
    #[arg(long)]
    minutes: Option<u64>,
    /// Seeds to run in parallel [default: the number of cores]
    #[arg(long)]
    jobs: Option<usize>,
    /// Print at most this many of the last events of a failed seed
    #[arg(long, default_value_t = 60)]
    lines: usize,
    /// Print the messages between members too
    #[arg(long)]
    messages: bool,
    /// Run short simulations, as the test suite does
    #[arg(long)]
    small: bool,
    /// Switch on one deliberate bug after the other and report which invariant finds it (only in
    /// builds with the feature seeded-bugs, which `cargo dev sim` selects by itself)
    #[arg(long, conflicts_with_all = ["seed", "first", "minutes", "small"])]
    seeded_bugs: bool,
    /// With --seeded-bugs: only the bugs whose names contain this text
    #[arg(long, default_value = "")]
    bug: String,
}

impl Arguments {
    fn jobs(&self) -> usize {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        self.jobs.unwrap_or(cores)
    }

    fn size(&self) -> Size {
        if self.small { Size::Small } else { Size::Full }
    }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    // A panic is reported as a violation, with its seed.
    std::panic::set_hook(Box::new(|_| {}));
    let is_well = if arguments.seeded_bugs {
        search_bugs(&arguments)
    } else if let Some(seed) = arguments.seed {
        replay(seed, &arguments)
    } else {
        run_many(&arguments)
    };
    if is_well { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn run_many(arguments: &Arguments) -> bool {
    let minutes = arguments.minutes.map(|minutes| Duration::from_secs(60 * minutes));
    let count = if minutes.is_some() { u64::MAX / 2 } else { arguments.seeds };
    let search = Search {
        first: arguments.first,
        count,
        jobs: arguments.jobs(),
        size: arguments.size(),
        until: minutes.map(|minutes| Instant::now() + minutes),
        failures_max: 5,
        bug: None,
    };
    let summary = run::search(
        search,
        |done, took| eprintln!("{done} seeds, {:.1} per second", rate(done, took)),
        |failure| {
            let violation = &failure.violation;
            println!("seed {}: {}: {}", failure.seed, violation.invariant, violation.what);
        },
    );
    if let Some(first) = summary.failures.first() {
        replay(first.seed, arguments);
    }
    let (seed, took) = summary.slowest;
    println!("slowest seed: {seed} ({} ms)", took.as_millis());
    println!("{}", summary_line(&summary, arguments.first));
    summary.failures.is_empty()
}

fn rate(count: u64, took: Duration) -> f64 {
    u32::try_from(count).map_or(f64::MAX, f64::from) / took.as_secs_f64().max(0.001)
}

fn summary_line(summary: &Summary, first: u64) -> String {
    let done = summary.passed + summary.failures.len() as u64;
    let (seconds, figures) = (summary.took.as_secs(), summary.figures);
    format!(
        "{done} seeds from {first} in {seconds} s ({:.1} per second): {} failed; {} events, {} \
         entries committed in {} terms, {} requests answered",
        rate(done, summary.took),
        summary.failures.len(),
        figures.events,
        figures.committed,
        figures.terms,
        figures.answered,
    )
}

/// Runs a seed with its trace switched on and prints it. Returns whether every invariant held.
fn replay(seed: u64, arguments: &Arguments) -> bool {
    let (trace, violation) =
        run::trace(seed, arguments.size(), arguments.lines, arguments.messages);
    trace.iter().for_each(|line| println!("{line}"));
    let Some(violation) = violation else {
        println!("seed {seed}: no violation");
        return true;
    };
    println!("seed {seed}: {}: {}", violation.invariant, violation.what);
    let small = if arguments.small { " --small" } else { "" };
    println!("run it again: cargo dev sim --seed {seed}{small}");
    false
}

/// Searches for each deliberate bug and prints which invariant found it. Returns whether all were
/// found.
fn search_bugs(arguments: &Arguments) -> bool {
    if !cfg!(feature = "seeded-bugs") {
        eprintln!("this build lacks one of the deliberate bugs: run `cargo dev sim --seeded-bugs`");
        return false;
    }
    let started = Instant::now();
    let (mut found, mut count) = (0, 0);
    println!("{:<26} {:<22} {:>6} {:>7} {:>8}", "bug", "found by", "seed", "seeds", "seconds");
    for bug in Bug::ALL.into_iter().filter(|one| one.name().contains(&arguments.bug)) {
        let result = bug_search::search_for(bug, arguments.jobs(), arguments.seeds);
        let failure = result.failure.as_ref();
        let by = failure.map_or("not found", |failure| failure.violation.invariant);
        let seed = failure.map_or(String::new(), |failure| failure.seed.to_string());
        let (name, seeds, seconds) = (bug.name(), result.seeds, result.took.as_secs_f64());
        println!("{name:<26} {by:<22} {seed:>6} {seeds:>7} {seconds:>8.1}");
        found += u32::from(failure.is_some());
        count += 1;
    }
    println!("{found} of {count} seeded bugs found in {} s", started.elapsed().as_secs());
    found == count
}
