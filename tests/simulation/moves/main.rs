//! The simulator of moving replicas. The real planner and the real rules of reassignments run
//! against a modelled [`cluster`], in which brokers die, disks fill and controllers change. A seed
//! decides everything; [`run`] has the events and the checks.

mod cluster;
mod run;

use std::time::Duration;

use anyhow::Context as _;
use clap::Parser;

use self::cluster::Size;
use self::run::{Run, Totals};

/// Simulate drains, balancing and healing under faults.
#[derive(Parser)]
struct Arguments {
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    first: u64,
    /// How many seeds to run.
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    /// Use 100 brokers and 100,000 partitions, instead of up to 12 and 200.
    #[arg(long)]
    large: bool,
    /// Turn healing on.
    #[arg(long)]
    healing: bool,
}

fn main() -> anyhow::Result<()> {
    let Arguments { first, seeds, large, healing } = Arguments::parse();
    let size = if large { Size::Large } else { Size::Small };
    let mut totals = Totals::default();
    for seed in first..first + seeds {
        let run = Run::new(seed, size, &mut totals);
        let played = if healing { run.play_healing() } else { run.play() };
        played.with_context(|| format!("seed {seed}"))?;
    }
    let Totals { plans, refusals, started, reverted, rounds, requests } = totals;
    println!(
        "{seeds} seeds: {plans} plans, {refusals} refused, {started} moves, {reverted} reverted"
    );
    print_times("rounds", rounds);
    print_times("requests", requests);
    Ok(())
}

fn print_times(what: &str, mut times: Vec<Duration>) {
    times.sort_unstable();
    if let (Some(median), Some(longest)) = (times.get(times.len() / 2), times.last()) {
        println!("{} {what}: median {median:.1?}, longest {longest:.1?}", times.len());
    }
}

// The single seeds in these tests have failed before.
#[test]
fn moves_end_within_their_limits_and_cost_no_copy() -> anyhow::Result<()> {
    let mut totals = Totals::default();
    for seed in ottla_testing::seeds(60, 2000).chain([
        469,
        152_146_660,
        152_151_903,
        152_160_270,
        152_203_244,
        478_089_340,
    ]) {
        Run::new(seed, Size::Small, &mut totals).play().with_context(|| format!("seed {seed}"))?;
    }
    Ok(())
}

#[test]
fn healing_ends_and_moves_nothing_while_nothing_is_wrong() -> anyhow::Result<()> {
    let mut totals = Totals::default();
    for seed in ottla_testing::seeds(20, 1000).chain([32, 760_905_109, 167_464_071, 661_127_011]) {
        let run = Run::new(seed, Size::Small, &mut totals);
        run.play_healing().with_context(|| format!("seed {seed}"))?;
    }
    Ok(())
}
