//! Moves replicas to other brokers and log directories: starts, follows and cancels a
//! [`Plan`].

pub mod log_dirs;
mod plan;
pub mod throttles;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use ottla_common::kafka_client::ClientError;
use ottla_common::types::{BrokerId, TopicPartition};

use self::log_dirs::DirectoryMove;
use super::topics::{Topic, describe, described};
use ottla_client::admin::{Admin, OngoingReassignment};

pub use plan::{Placed, Plan, PlanError, Replica};

/// The time between two checks of progress.
pub const PROGRESS_PAUSE: Duration = Duration::from_millis(500);

/// How long a broker may take to apply the moves of thousands of partitions.
const METADATA_LAG_MAX: Duration = Duration::from_secs(15);

/// The progress of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Progress {
    Moving,
    Done,
    /// No reassignment is in progress, and these are the replicas; none if the topic was deleted.
    Elsewhere(Vec<BrokerId>),
}

/// The partitions of a plan, by progress.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Moved, or deleted.
    pub done: usize,
    pub moving: usize,
    /// Not moving, but on other brokers or in other log directories than planned.
    pub elsewhere: usize,
}

impl Counts {
    /// The replicas may come from a broker whose metadata lags behind the list of reassignments, so
    /// a plan that seems to have ended elsewhere is read again for a while.
    pub async fn read(admin: &Admin, plan: &Plan) -> Result<Self, ClientError> {
        let deadline = Instant::now() + METADATA_LAG_MAX;
        loop {
            let counts = Self::read_once(admin, plan).await?;
            if counts.moving > 0 || counts.elsewhere == 0 || Instant::now() >= deadline {
                return Ok(counts);
            }
            tokio::time::sleep(PROGRESS_PAUSE).await;
        }
    }

    async fn read_once(admin: &Admin, plan: &Plan) -> Result<Self, ClientError> {
        let partitions = progress(admin, plan).await?;
        Ok(Self::new(&partitions, &log_dirs::progress(admin, &plan.wanted_dirs()).await?))
    }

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

/// Whether any reassignment is in progress in the cluster.
pub async fn is_moving(admin: &Admin) -> Result<bool, ClientError> {
    Ok(!moving(admin).await?.is_empty())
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
}
