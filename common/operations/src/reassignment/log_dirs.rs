//! Moves of replicas between the log directories of a broker, as a reassignment names them.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use ottla_common::kafka_client::ClientError;
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_protocol::error_code::ErrorCode;

use super::plan::Replica;
use ottla_client::admin::Admin;

/// The time between two attempts to move replicas that do not exist yet.
const PAUSE: Duration = Duration::from_millis(500);

/// How long to wait for new replicas before they can be moved to their log directories.
pub const TIMEOUT: Duration = Duration::from_secs(10);

/// Starts the moves. Returns those whose replica does not exist yet: its broker will create it in
/// that directory.
async fn begin(
    admin: &Admin,
    wanted: &BTreeMap<Replica, String>,
) -> Result<BTreeMap<Replica, String>, ClientError> {
    let mut by_broker: BTreeMap<BrokerId, Vec<(TopicPartition, String)>> = BTreeMap::new();
    for (Replica { partition: (topic, partition), broker }, dir) in wanted {
        let name = TopicPartition::new(topic.as_str(), *partition);
        by_broker.entry(*broker).or_default().push((name, dir.clone()));
    }
    let mut later = BTreeMap::new();
    for (broker, moves) in by_broker {
        for (name, result) in admin.alter_replica_log_dirs(broker, &moves).await? {
            match result {
                Ok(()) => {}
                Err(error) if error.code() == Some(ErrorCode::ReplicaNotAvailable) => {
                    let partition = (name.topic.to_string(), name.partition);
                    let replica = Replica { partition, broker };
                    let dir = wanted.get(&replica).cloned().unwrap_or_default();
                    later.insert(replica, dir);
                }
                Err(error) => return Err(error),
            }
        }
    }
    Ok(later)
}

/// Starts the moves, and tries again while replicas do not exist yet. Returns those that were
/// started in time.
pub async fn begin_all(
    admin: &Admin,
    wanted: &BTreeMap<Replica, String>,
    timeout: Duration,
) -> Result<Vec<Replica>, ClientError> {
    let deadline = tokio::time::Instant::now() + timeout;
    let mut left = wanted.clone();
    while !left.is_empty() {
        left = begin(admin, &left).await?;
        if left.is_empty() || tokio::time::Instant::now() + PAUSE > deadline {
            break;
        }
        tokio::time::sleep(PAUSE).await;
    }
    Ok(wanted.keys().filter(|replica| !left.contains_key(replica)).cloned().collect())
}

/// The progress of the moves.
pub async fn progress(
    admin: &Admin,
    wanted: &BTreeMap<Replica, String>,
) -> Result<Vec<DirectoryMove>, ClientError> {
    let mut places: BTreeMap<Replica, Place> = BTreeMap::new();
    let mut brokers: Vec<BrokerId> = wanted.keys().map(|replica| replica.broker).collect();
    brokers.sort_unstable();
    brokers.dedup();
    for broker in brokers {
        for dir in admin.describe_log_dirs(broker, None).await? {
            for topic in &dir.topics {
                for found in &topic.partitions {
                    let partition = (topic.name.to_string(), found.partition_index);
                    let place = places.entry(Replica { partition, broker }).or_default();
                    let path = Some(dir.log_dir.to_string());
                    if found.is_future_key { place.future = path } else { place.current = path }
                }
            }
        }
    }
    let moves = wanted.iter().map(|(replica, dir)| DirectoryMove {
        replica: replica.clone(),
        dir: dir.clone(),
        place: places.remove(replica),
    });
    Ok(moves.collect())
}

/// The log directories of a replica.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Place {
    current: Option<String>,
    future: Option<String>,
}

/// The move of one replica to a log directory, displayed in the words of Kafka's tool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectoryMove {
    pub replica: Replica,
    /// The target.
    pub dir: String,
    /// `None` if no online directory holds the replica.
    place: Option<Place>,
}

impl DirectoryMove {
    #[cfg(test)]
    pub fn new(replica: Replica, dir: &str, current: &str, future: Option<&str>) -> Self {
        let (current, future) = (Some(current.to_owned()), future.map(str::to_owned));
        Self { replica, dir: dir.to_owned(), place: Some(Place { current, future }) }
    }

    pub fn is_moving(&self) -> bool {
        let future = self.place.as_ref().and_then(|place| place.future.as_ref());
        future == Some(&self.dir)
    }

    pub fn is_done(&self) -> bool {
        let Some(Place { current, future }) = &self.place else { return false };
        future.is_none() && current.as_ref() == Some(&self.dir)
    }
}

impl fmt::Display for DirectoryMove {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { replica, dir, place } = self;
        let Replica { partition: (topic, partition), broker } = replica;
        let name = format!("Partition {topic}-{partition}");
        let Some(Place { current, future }) = place else {
            return write!(
                f,
                "{name} is not found in any live log dir on broker {broker}. There is likely an \
                 offline log directory on the broker."
            );
        };
        match (current, future) {
            (_, Some(_)) if self.is_moving() => {
                write!(f, "Reassignment of replica {replica} is still in progress.")
            }
            (_, Some(future)) => write!(
                f,
                "{name} on broker {broker} is being moved to log dir {future} instead of {dir}."
            ),
            (Some(_), None) if self.is_done() => {
                write!(f, "Reassignment of replica {replica} completed successfully.")
            }
            (Some(current), None) => write!(
                f,
                "{name} on broker {broker} is not being moved from log dir {current} to {dir}."
            ),
            (None, None) => {
                write!(f, "{name} cannot be found in any live log directory on broker {broker}.")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_printed_as_by_kafkas_tool() {
        let replica = Replica { partition: ("t".to_owned(), 0), broker: BrokerId(1) };
        let at = |current: &str, future: &str| Place {
            current: (!current.is_empty()).then(|| current.to_owned()),
            future: (!future.is_empty()).then(|| future.to_owned()),
        };
        let text = |place| {
            DirectoryMove { replica: replica.clone(), dir: "/b".to_owned(), place }.to_string()
        };
        for (place, words) in [
            (at("/a", "/b"), "Reassignment of replica t-0-1 is still in progress."),
            (at("/b", ""), "Reassignment of replica t-0-1 completed successfully."),
            (at("/a", ""), "Partition t-0 on broker 1 is not being moved from log dir /a to /b."),
            (
                at("/a", "/c"),
                "Partition t-0 on broker 1 is being moved to log dir /c instead of /b.",
            ),
        ] {
            assert_eq!(text(Some(place)), words);
        }
        assert!(text(None).contains("offline log directory"));
    }
}
