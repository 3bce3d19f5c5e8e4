//! `ottla topics reassign`: moves replicas to other brokers. `kafka-reassign-partitions` shares
//! this code and the format of the JSON file.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use ottla_broker::controller::placement::{PlacementRequest, ReplicaCandidate, place};
use ottla_client::admin::{Admin, OngoingReassignment};
use ottla_common::kafka_client::ClientError;
use ottla_common::types::{BrokerId, TopicPartition};

use super::log_dirs::{self, DirectoryMove};
use super::plan::{Placed, Plan, Replica};
use super::{Topic, describe, described, throttles};
use crate::output::{Output, count_of, misuse, printable};

/// The time between two checks of progress.
pub const PROGRESS_PAUSE: Duration = Duration::from_millis(500);

/// How long to wait for new replicas before they can be moved to their log directories.
pub const LOG_DIRS_TIMEOUT: Duration = Duration::from_secs(10);

/// The progress of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Progress {
    Moving,
    Done,
    /// No reassignment is in progress, and these are the replicas; none if the topic was deleted.
    Elsewhere(Vec<BrokerId>),
}

/// Flags of `ottla topics reassign`.
#[derive(Args, Debug)]
pub struct ReassignArguments {
    /// Propose an assignment of these topics to the brokers of --brokers, and print it in the
    /// format of FILE.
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
    throttle: Option<u64>,
    /// With --verify, --cancel or --wait: keep the limit of --throttle.
    #[arg(long)]
    preserve_throttles: bool,
}

/// Runs `ottla topics reassign`.
pub async fn run(
    output: Output,
    admin: &Admin,
    arguments: &ReassignArguments,
) -> anyhow::Result<()> {
    if let Some(file) = &arguments.execute {
        return execute(output, admin, arguments, &Plan::read(file)?).await;
    }
    if let Some(file) = &arguments.verify {
        let plan = Plan::read(file)?;
        print_progress(output, admin, &plan).await?;
        return clear_throttles(output, admin, arguments, &plan).await;
    }
    if let Some(file) = &arguments.cancel {
        let plan = Plan::read(file)?;
        let cancelled = cancel(admin, &plan).await?;
        output.done(format_args!("Cancelled {}", count_of(cancelled.len(), "reassignment")))?;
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
    if let Some(bytes_per_second) = arguments.throttle {
        throttles::set(admin, plan, &present, bytes_per_second).await?;
    }
    start(admin, plan).await?;
    let mut moves = plan.wanted_dirs()?;
    for begun in log_dirs::begin_all(admin, &moves, LOG_DIRS_TIMEOUT).await? {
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
    wait(output, admin, plan).await?;
    clear_throttles(output, admin, arguments, plan).await
}

/// Removes the throttles once no reassignment is in progress, unless the flags say to keep them.
async fn clear_throttles(
    output: Output,
    admin: &Admin,
    arguments: &ReassignArguments,
    plan: &Plan,
) -> anyhow::Result<()> {
    if arguments.preserve_throttles || is_moving(admin).await? {
        return Ok(());
    }
    let brokers = throttles::clear(admin, plan).await?;
    output.done(format_args!("Removed replication throttles from brokers {}", list(&brokers)))
}

/// Whether any reassignment is in progress in the cluster. A broker has one throttle for all of
/// them, so it must stay until the last one ends.
pub async fn is_moving(admin: &Admin) -> Result<bool, ClientError> {
    Ok(!moving(admin).await?.is_empty())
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
                Progress::Elsewhere(replicas) => format!("not moving, on {}", list(&replicas)),
            };
            [name.topic.to_string().into(), name.partition.into(), text.into()]
        }),
    )?;
    let moves = log_dirs::progress(admin, &plan.wanted_dirs()?).await?;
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

/// Broker IDs, separated by commas.
pub fn list(brokers: &[BrokerId]) -> String {
    brokers.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

/// Waits until a reassignment is complete, and prints its progress.
async fn wait(output: Output, admin: &Admin, plan: &Plan) -> anyhow::Result<()> {
    let dirs = plan.wanted_dirs()?;
    let mut printed = None;
    loop {
        let partitions = progress(admin, plan).await?;
        let Counts { done, moving, elsewhere } =
            Counts::new(&partitions, &log_dirs::progress(admin, &dirs).await?);
        if printed != Some(done) {
            output.done(format_args!("Moved {done} of {} partitions", partitions.len()))?;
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

/// The partitions of a plan, by progress.
#[derive(Debug, Default, PartialEq, Eq)]
struct Counts {
    /// Moved, or deleted.
    done: usize,
    moving: usize,
    /// Not moving, but on other brokers or in other log directories than planned.
    elsewhere: usize,
}

impl Counts {
    fn new(partitions: &[(TopicPartition, Progress)], dirs: &[DirectoryMove]) -> Self {
        // Partitions with replicas outside of their log directory, and whether one is moving there.
        let mut astray: BTreeMap<TopicPartition, bool> = BTreeMap::new();
        for each in dirs.iter().filter(|each| !each.is_done()) {
            let (topic, partition) = &each.replica.partition;
            let name = TopicPartition::new(topic.as_str(), *partition);
            *astray.entry(name).or_default() |= each.is_moving();
        }
        let mut counts = Self::default();
        for (name, progress) in partitions {
            let count = match (progress, astray.get(name)) {
                (Progress::Elsewhere(replicas), _) if replicas.is_empty() => &mut counts.done,
                (Progress::Done, None) => &mut counts.done,
                (Progress::Moving, _) | (Progress::Done, Some(true)) => &mut counts.moving,
                (Progress::Elsewhere(_), _) | (Progress::Done, Some(false)) => {
                    &mut counts.elsewhere
                }
            };
            *count += 1;
        }
        counts
    }
}

/// The present assignment of the partitions in a plan.
pub async fn present(admin: &Admin, plan: &Plan) -> Result<Plan, ClientError> {
    let wanted: BTreeSet<TopicPartition> = plan.partitions.iter().map(Placed::name).collect();
    let mut partitions = all_of(admin, &plan.topics()).await?;
    partitions.retain(|placed| wanted.contains(&placed.name()));
    Ok(Plan::new(partitions))
}

/// The present assignment of all partitions of these topics; of all topics, if none are named.
pub async fn all_of(admin: &Admin, topics: &[String]) -> Result<Vec<Placed>, ClientError> {
    Ok(placed(&describe(admin, topics).await?))
}

fn placed(topics: &[Topic]) -> Vec<Placed> {
    let of = |topic| move |partition| Placed::of(topic, partition);
    topics.iter().flat_map(|topic| topic.partitions.iter().map(of(topic))).collect()
}

/// Spreads the replicas of topics over these brokers, and over their racks if `by_rack`.
pub async fn propose(
    admin: &Admin,
    topics: &[String],
    brokers: &[i32],
    by_rack: bool,
) -> anyhow::Result<Plan> {
    let known = admin.describe_cluster(false).await?.brokers;
    let mut candidates = Vec::new();
    // A broker that is named twice must not count twice towards the replication factor.
    for id in brokers.iter().collect::<BTreeSet<_>>() {
        let found = known.iter().find(|broker| broker.broker_id == *id);
        let broker = found.with_context(|| format!("broker {id} is not running"))?;
        let rack = broker.rack.as_ref().filter(|_| by_rack).map(|rack| rack.to_string());
        candidates.push(ReplicaCandidate { broker_id: BrokerId(*id), rack });
    }
    let mut partitions = Vec::new();
    for topic in describe(admin, topics).await? {
        let name = topic.name.as_deref().unwrap_or_default();
        let replication_factor =
            topic.partitions.first().map_or(1, |first| first.replica_nodes.len());
        let demand = PlacementRequest {
            first_partition: 0,
            partitions: topic.partitions.len(),
            replication_factor,
            start: fastrand::usize(..1 << 16),
        };
        let placed = place(&candidates, demand).with_context(|| {
            format!(
                "topic {name} has replication factor {replication_factor}: name as many brokers"
            )
        })?;
        for (number, replicas) in (0_i32..).zip(placed) {
            partitions.push(Placed::new(&TopicPartition::new(name, number), &replicas));
        }
    }
    Ok(Plan::new(partitions))
}

/// Starts a reassignment.
pub async fn start(admin: &Admin, plan: &Plan) -> Result<(), ClientError> {
    let moves = plan.partitions.iter().map(|placed| (placed.name(), Some(placed.brokers())));
    let moves: BTreeMap<_, _> = moves.collect();
    let results = admin.alter_partition_reassignments(&moves).await?;
    results.into_iter().try_for_each(|(_, result)| result)
}

/// Cancels a reassignment. Returns the partitions that were moving.
pub async fn cancel(admin: &Admin, plan: &Plan) -> Result<Vec<TopicPartition>, ClientError> {
    let moving = moving(admin).await?;
    let names = plan.partitions.iter().map(Placed::name);
    let active: Vec<TopicPartition> = names.filter(|name| moving.contains_key(name)).collect();
    let moves = active.iter().map(|name| (name.clone(), None)).collect();
    let results = admin.alter_partition_reassignments(&moves).await?;
    results.into_iter().try_for_each(|(_, result)| result)?;
    Ok(active)
}

async fn moving(
    admin: &Admin,
) -> Result<BTreeMap<TopicPartition, OngoingReassignment>, ClientError> {
    let moving = admin.list_partition_reassignments().await?;
    Ok(moving.into_iter().map(|each| (each.partition.clone(), each)).collect())
}

/// The progress of each partition in a plan. Topics may have been deleted since.
pub async fn progress(
    admin: &Admin,
    plan: &Plan,
) -> Result<Vec<(TopicPartition, Progress)>, ClientError> {
    // Reassignments first: one that completes between the two responses shows as done.
    let moving = moving(admin).await?;
    let (topics, _) = described(admin, &plan.topics()).await?;
    let present = placed(&topics).into_iter().map(|placed| (placed.name(), placed.brokers()));
    let present: BTreeMap<_, _> = present.collect();
    let partitions = plan.partitions.iter().map(|placed| {
        let name = placed.name();
        let progress = match present.get(&name) {
            _ if moving.contains_key(&name) => Progress::Moving,
            Some(replicas) if *replicas == placed.brokers() => Progress::Done,
            other => Progress::Elsewhere(other.cloned().unwrap_or_default()),
        };
        (name, progress)
    });
    Ok(partitions.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_has_moved_when_its_replicas_are_in_their_directories() {
        let name = |partition| TopicPartition::new("t", partition);
        let at = |partition, future: Option<&str>| {
            let replica = Replica { partition: ("t".to_owned(), partition), broker: BrokerId(1) };
            DirectoryMove::new(replica, "/b", "/a", future)
        };
        let done = |partition| (name(partition), Progress::Done);
        let partitions = [done(0), done(1), done(2), (name(3), Progress::Moving)];
        let dirs = [at(1, Some("/b")), at(2, None)];
        let counts = Counts::new(&partitions, &dirs);
        assert_eq!(counts, Counts { done: 1, moving: 2, elsewhere: 1 });
        let deleted = (name(2), Progress::Elsewhere(Vec::new()));
        let stays = (name(1), Progress::Elsewhere(vec![BrokerId(2)]));
        let counts = Counts::new(&[deleted, stays], &dirs);
        assert_eq!(counts, Counts { done: 1, moving: 0, elsewhere: 1 }, "one is deleted");
    }

    #[test]
    fn a_plan_is_written_as_kafka_writes_it_and_read_with_less() {
        let name = TopicPartition::new("orders", 0);
        let plan = Plan::new(vec![Placed::new(&name, &[BrokerId(1), BrokerId(2)])]);
        let text = "{\"version\":1,\"partitions\":[{\"topic\":\"orders\",\"partition\":0,\
                    \"replicas\":[1,2],\"log_dirs\":[\"any\",\"any\"]}]}";
        assert_eq!(plan.json().unwrap(), text);
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text.replace(",\"log_dirs\":[\"any\",\"any\"]", "")).unwrap();
        let read = Plan::read(file.path()).unwrap();
        assert_eq!(read.partitions[0].name(), name);
        std::fs::write(file.path(), text.replace("\"version\":1,", "")).unwrap();
        assert_eq!(Plan::read(file.path()).unwrap(), plan);
    }

    #[test]
    fn a_file_with_a_mistake_is_refused_with_its_name_and_the_cause() {
        let one = r#"{"topic":"t","partition":0,"replicas":[1,2]}"#;
        let file = |version: i32, partitions: &str| {
            format!(r#"{{"version":{version},"partitions":[{partitions}]}}"#)
        };
        for (text, cause) in [
            (file(2, one), "version 2 is not supported"),
            (file(1, ""), "the list of partitions is empty"),
            (file(1, &one.replace("\"t\"", "\" t\"")), "\" t\" is not a valid topic name"),
            (file(1, &one.replace("[1,2]", "[]")), "partition t-0 has no replicas"),
            (file(1, &one.replace("[1,2]", "[1,1]")), "partition t-0 lists a broker twice"),
            (file(1, &format!("{one},\n{one}")), "partition t-0 is listed twice at line 2"),
            (file(1, &one.replace("}", r#","log_dirs":["any"]}"#)), "log dirs list differ"),
            (file(1, &one.replace("}", r#","log_dir":["any"]}"#)), "unknown field `log_dir`"),
            (file(1, &one.replace("0,", "\n\"0\",")), "line 2"),
        ] {
            let path = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(path.path(), &text).unwrap();
            let error = format!("{:#}", Plan::read(path.path()).unwrap_err());
            let name = path.path().display().to_string();
            assert!(error.starts_with(&name) && error.contains(cause), "{text}: {error}");
        }
    }
}
