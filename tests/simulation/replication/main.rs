//! `cargo dev sim --replication`: runs seeds in the simulator of a replicated partition, with
//! `--mirrors` of one that copies another cluster's, or with `--transactions` in the simulator of
//! transactions, and reports violated invariants.

mod transactions;
mod world;

use std::fmt::Debug;
use std::process::ExitCode;
use std::time::Instant;

use clap::Parser;

use transactions::TransactionWorld;
use world::{BrokenInvariant, MirrorWorld, ReplicationWorld};

/// A world in which a seed decides everything.
trait Simulation: Sized {
    /// Deliberate bugs, switched on one at a time. The simulator must find each of them, otherwise
    /// its silence about the real code proves nothing.
    type Bug: Copy + Debug + 'static;

    /// Each with its label.
    const BUGS: &'static [(&'static str, Self::Bug)];

    fn new(seed: u64, bug: Option<Self::Bug>) -> Self;

    /// Runs to the end.
    ///
    /// # Errors
    /// The first violated invariant.
    fn run(&mut self) -> Result<(), BrokenInvariant>;

    /// What happened, as far as it is kept.
    fn trace_lines(&self) -> &[String];

    fn event_count(&self) -> u64;
}

/// Deliberate bugs in replication. Most are bugs that similar systems have had. S1 to S22 are
/// labels for the table of results; bugs without a number are labelled `own`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicationBug {
    /// S1: a leader without followers commits alone despite `min.insync.replicas` (Kafka 0.8).
    IgnoreMinIsr,
    /// S2: a follower truncates its log to its own high watermark, which may lag (KIP-101).
    TruncateToHighWatermark,
    /// S3: a follower truncates only once per epoch, to the leader's end offset, which is not
    /// enough after fast leader changes (KIP-279).
    TruncateOnce,
    /// S4: a leader counts fetches of other leader epochs (KIP-320).
    CountOlderEpoch,
    /// S5: the high watermark ignores replicas that are about to join the ISR, while the outcome of
    /// that change is unknown.
    CommittedIsrOnly,
    /// S6: an ISR change with a lost reply is taken for a failed one (KAFKA-2729).
    LostReplyIsFailure,
    /// S8: the controller misses that a leader restarted, since the broker is back before the
    /// controller looks (KAFKA-1120).
    MissedBounce,
    /// S10: a replica joins the ISR although its broker restarted with an empty disk in between
    /// (KIP-903).
    NoBrokerEpochCheck,
    /// S11: a leader counts its own log before it is on disk, even as the last in-sync replica
    /// (KIP-966).
    LeaderCountsUnflushed,
    /// S12: no replica waits for its disk, and all lose power at the same time.
    NobodyFlushes,
    /// S17: a leader that is cut off from the coordinator serves clients without proof that it
    /// still leads. Its followers provide that proof: see the broker's `succession.rs`.
    NoProof,
    /// The arrival time of a fetch counts as proof that the leader still led, though the fetch may
    /// have waited in a socket while the leader was suspended.
    ArrivalIsProof,
    /// One follower is enough to prove that there is no other leader, though another follower may
    /// be the new leader.
    OneProofIsEnough,
    /// S22: recovery keeps the torn tail of a log after a power cut, without checking its CRC.
    KeepTornTail,
    /// An ISR change that lost a race is taken for one that was never written.
    OvertakenIsRefused,
    /// A follower counts as behind since its last report, however long the partition was idle.
    IdleTimeIsLag,
    /// The controller takes a registration for proof that a broker runs, and keeps no replica
    /// eligible beside it.
    RegistrationIsProof,
    /// The controller elects without a look at the brokers' disks.
    IgnoreDisks,
    /// Brokers report a disk only when it is stalled, so the first to do so seems to be the only
    /// one.
    NoSlowReports,
    /// A follower appends a response without checking that it continues its log.
    NoContinuityCheck,
    /// The controller elects without a look at the brokers' impairments.
    IgnoreImpairments,
    /// Brokers report a link only when it has failed.
    NoSuspectLinks,
    /// A replica supplies what it has at the damaged offsets, whatever its history.
    NoSharedRecordCheck,
    /// A repair writes its copies although the log was truncated since it asked for them.
    RepairAfterTruncation,
    /// A follower truncates its log at the damage, to fetch the rest again.
    CutAtDamage,
    /// A placeholder is given up although a replica has not answered.
    GiveUpOnUnavailable,
    /// A follower appends records without checking their CRC.
    AppendDamaged,
    /// Neither side of a repair checks the CRC of the copies.
    CopyUnverified,
    /// A leader reads past damage that it knows of.
    SendKnownDamage,
    /// A placeholder that hides where a leader epoch begins awaits its repair like any other.
    HiddenEpoch,
    /// A truncation inside a damaged range cuts all of it.
    WidenedCut,
    /// A range of which others have only a part is given up as a whole.
    GiveUpWholeRange,
    /// A replica cuts its log to fetch missing records, although it is in sync or eligible.
    CutAsMember,
    /// A log whose first records are gone starts behind them, as after retention.
    LostPrefixIsRetention,
    /// A range that is gone from the middle of a log counts as compacted.
    LostRangeIsCompaction,
    /// A start drops everything behind a range that is gone.
    LogEndsAtGap,
    /// The leader epoch of one batch proves that the tree is older than the log.
    LoneEpochIsBelieved,
    /// The leader epoch of the last batch is not compared with the log's note.
    EpochNoteIsIgnored,
}

impl ReplicationBug {
    /// Each with its label.
    const ALL: [(&str, Self); 38] = [
        ("S1", Self::IgnoreMinIsr),
        ("S2", Self::TruncateToHighWatermark),
        ("S3", Self::TruncateOnce),
        ("S4", Self::CountOlderEpoch),
        ("S5", Self::CommittedIsrOnly),
        ("S6", Self::LostReplyIsFailure),
        ("S8", Self::MissedBounce),
        ("S10", Self::NoBrokerEpochCheck),
        ("S11", Self::LeaderCountsUnflushed),
        ("S12", Self::NobodyFlushes),
        ("S17", Self::NoProof),
        ("own", Self::ArrivalIsProof),
        ("own", Self::OneProofIsEnough),
        ("S22", Self::KeepTornTail),
        ("own", Self::OvertakenIsRefused),
        ("own", Self::IdleTimeIsLag),
        ("own", Self::RegistrationIsProof),
        ("own", Self::IgnoreDisks),
        ("own", Self::NoSlowReports),
        ("own", Self::NoContinuityCheck),
        ("own", Self::IgnoreImpairments),
        ("own", Self::NoSuspectLinks),
        ("own", Self::NoSharedRecordCheck),
        ("own", Self::RepairAfterTruncation),
        ("own", Self::CutAtDamage),
        ("own", Self::GiveUpOnUnavailable),
        ("own", Self::AppendDamaged),
        ("own", Self::CopyUnverified),
        ("own", Self::SendKnownDamage),
        ("own", Self::HiddenEpoch),
        ("own", Self::WidenedCut),
        ("own", Self::GiveUpWholeRange),
        ("own", Self::CutAsMember),
        ("own", Self::LostPrefixIsRetention),
        ("own", Self::LostRangeIsCompaction),
        ("own", Self::LogEndsAtGap),
        ("own", Self::LoneEpochIsBelieved),
        ("own", Self::EpochNoteIsIgnored),
    ];

    fn needs_accidents(self) -> bool {
        matches!(
            self,
            Self::LostPrefixIsRetention
                | Self::LostRangeIsCompaction
                | Self::LogEndsAtGap
                | Self::LoneEpochIsBelieved
                | Self::EpochNoteIsIgnored
        )
    }

    fn needs_damage(self) -> bool {
        matches!(
            self,
            Self::NoSharedRecordCheck
                | Self::RepairAfterTruncation
                | Self::CutAtDamage
                | Self::GiveUpOnUnavailable
                | Self::AppendDamaged
                | Self::CopyUnverified
                | Self::SendKnownDamage
                | Self::HiddenEpoch
                | Self::WidenedCut
                | Self::GiveUpWholeRange
                | Self::CutAsMember
        )
    }
}

/// Run a replicated partition in one thread, with every event decided by a seed
#[derive(Parser)]
#[command(name = "cargo dev sim --replication")]
struct Arguments {
    /// Run transactions over several partitions instead
    #[arg(long)]
    transactions: bool,
    /// Make the partition a mirror of another cluster
    #[arg(long, conflicts_with = "transactions")]
    mirrors: bool,
    /// Number of seeds to run; with --seeded-bugs, the most that are tried for each bug
    #[arg(long, default_value_t = 1_000, default_value_if("seeded_bugs", "true", "20000"))]
    seeds: u64,
    /// Run only this seed and print what happens in it
    #[arg(long)]
    seed: Option<u64>,
    /// First seed
    #[arg(long, default_value_t = 1)]
    first: u64,
    /// Switch on one deliberate bug after the other and report which invariant finds it
    #[arg(long, conflicts_with_all = ["seed", "first"])]
    seeded_bugs: bool,
    /// Print at most this many of the last events of a failed seed
    #[arg(long, default_value_t = 60)]
    lines: usize,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let is_well = match arguments.transactions {
        true => simulate::<TransactionWorld>(&arguments),
        false if arguments.mirrors => simulate::<MirrorWorld>(&arguments),
        false => simulate::<ReplicationWorld>(&arguments),
    };
    if is_well { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Does what the arguments ask for. Returns whether everything is as it should be.
fn simulate<S: Simulation>(arguments: &Arguments) -> bool {
    if arguments.seeded_bugs {
        search_bugs::<S>(arguments.seeds)
    } else if let Some(seed) = arguments.seed {
        replay::<S>(seed, arguments.lines)
    } else {
        run_many::<S>(arguments)
    }
}

fn run_many<S: Simulation>(arguments: &Arguments) -> bool {
    let began = Instant::now();
    let (mut failures, mut seeds, mut events) = (Vec::new(), 0_u32, 0);
    for seed in arguments.first..arguments.first + arguments.seeds {
        let mut world = S::new(seed, None);
        if let Err(violation) = world.run() {
            println!("seed {seed}: {}: {}", violation.invariant, violation.what);
            failures.push(seed);
        }
        seeds += 1;
        events += world.event_count();
        // More failures usually repeat the same bug.
        if failures.len() >= 5 {
            break;
        }
    }
    if let Some(first) = failures.first() {
        replay::<S>(*first, arguments.lines);
    }
    let took = began.elapsed().as_secs_f64();
    println!(
        "{seeds} seeds from {} in {took:.0} s ({:.1} per second): {} failed; {events} events",
        arguments.first,
        f64::from(seeds) / took.max(0.001),
        failures.len(),
    );
    failures.is_empty()
}

/// Runs one seed and prints the last `lines` of its trace. Returns whether all invariants held.
fn replay<S: Simulation>(seed: u64, lines: usize) -> bool {
    let mut world = S::new(seed, None);
    let outcome = world.run();
    let trace = world.trace_lines();
    trace.iter().skip(trace.len().saturating_sub(lines)).for_each(|line| println!("{line}"));
    match &outcome {
        Ok(()) => println!("seed {seed}: no violation"),
        Err(violation) => println!("seed {seed}: {}: {}", violation.invariant, violation.what),
    }
    outcome.is_ok()
}

fn search_bugs<S: Simulation>(seeds: u64) -> bool {
    let began = Instant::now();
    let mut found = 0;
    println!("{:<4} {:<26} {:<34} {:>6} {:>8}", "", "bug", "found by", "seed", "seconds");
    for (number, bug) in S::BUGS {
        let started = Instant::now();
        let mut by = None;
        let mut seed = 0;
        while by.is_none() && seed < seeds {
            seed += 1;
            by = S::new(seed, Some(*bug)).run().err();
        }
        let (name, seconds) = (format!("{bug:?}"), started.elapsed().as_secs_f64());
        let invariant = by.as_ref().map_or("not found", |violation| violation.invariant);
        println!("{number:<4} {name:<26} {invariant:<34} {seed:>6} {seconds:>8.1}");
        found += usize::from(by.is_some());
    }
    let (count, seconds) = (S::BUGS.len(), began.elapsed().as_secs());
    println!("{found} of {count} seeded bugs found in {seconds} s");
    found == count
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run_random_seeds<S: Simulation>() {
        for seed in ottla_testing::seeds(6, 40) {
            assert_eq!(S::new(seed, None).run(), Ok(()), "seed {seed}");
        }
    }

    #[test]
    fn random_seeds_violate_no_invariant() {
        run_random_seeds::<ReplicationWorld>();
    }

    #[test]
    fn a_leader_that_is_cut_off_may_stay_if_every_replica_has_lost_records() {
        assert_eq!(ReplicationWorld::new(330_949_581, None).run(), Ok(()));
    }

    #[test]
    fn a_diverged_log_does_not_replace_a_member_that_has_lost_its_epochs() {
        assert_eq!(ReplicationWorld::new(443_318_391, None).run(), Ok(()));
    }

    #[test]
    fn random_mirrors_violate_no_invariant() {
        run_random_seeds::<MirrorWorld>();
    }

    #[test]
    fn random_transactions_violate_no_invariant() {
        run_random_seeds::<TransactionWorld>();
    }
}
