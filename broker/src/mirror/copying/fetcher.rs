//! Fetches partitions from one broker of the source, over one connection and fetch session, as a
//! consumer at `read_uncommitted` does.
//!
//! Before a partition is fetched from a new leader on either side, OffsetForLeaderEpoch must show
//! that the source's log continues the copy (KIP-320). The fetches name the epoch in which it did.

mod copy;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ottla_client::cluster::{
    EARLIEST_TIMESTAMP, Isolation, LATEST_TIMESTAMP, ListedOffset, OffsetAnswer, OffsetQuery,
    ends_of_epochs, list_offsets_at,
};
use ottla_client::consumer::{FetchPosition, FetchSession, LAST_VERSION_BY_NAME};
use ottla_common::kafka_client::{ClientError, Connection};
use ottla_common::mirror::comparison::Aspect;
use ottla_common::tasks;
use ottla_common::types::{BrokerId, TopicId, TopicPartition};
use ottla_metadata::limits::MIRROR_FETCH_SIZE_MAX;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::fetch::{FetchRequest, FetchResponse};
use ottla_storage::formats::leader_epochs::EpochEnd;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep};

use super::findings::Found;
use crate::mirror::link::Link;
use crate::mirror::source::Source;
use crate::replication::throttle::Throttle;
pub(super) use copy::Assigned;
use copy::{CopyFailure, PartitionCopy};

/// The first version of Fetch with topic IDs.
const FIRST_VERSION_BY_ID: i16 = 13;

/// How long the source may take to look up offsets.
const LIST_TIMEOUT_MS: u64 = 10_000;

/// How long the source may hold a fetch. A new partition waits as long.
const WAIT_MS: i32 = 250;

/// The same while a partition is left out for a moment.
const SHORT_WAIT: Duration = Duration::from_millis(20);

const RECONNECT_PAUSE: Duration = Duration::from_millis(200);

#[derive(Clone)]
pub(super) struct Assignment {
    pub source: Arc<Source>,
    pub partitions: BTreeMap<TopicPartition, Assigned>,
}

impl Assignment {
    pub(super) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.source, &other.source) && self.partitions == other.partitions
    }
}

pub(super) struct Fetcher {
    pub link: Arc<Link>,
    pub broker: BrokerId,
    /// Its name in [`Link::report`].
    pub duty: String,
    pub findings: mpsc::UnboundedSender<Found>,
    pub rate: Arc<AtomicU64>,
    pub throttle: Arc<Throttle>,
}

type Copies = BTreeMap<TopicPartition, PartitionCopy>;

impl Fetcher {
    pub(super) async fn run(self, mut assignments: watch::Receiver<Assignment>) {
        let mut copies = Copies::new();
        let mut source = update(&mut copies, &mut assignments);
        while assignments.has_changed().is_ok() {
            let Err(error) = self.serve(&mut source, &mut copies, &mut assignments).await else {
                continue;
            };
            let problem =
                format!("cannot fetch from broker {} of the source: {error}", self.broker);
            self.link.report(&self.duty, [Aspect::Records.pending(problem)]);
            self.link.leaders_changed.notify_one();
            // The broker may come back with a shorter log before the metadata shows a new epoch.
            copies.values_mut().for_each(PartitionCopy::invalidate_position);
            sleep(RECONNECT_PAUSE).await;
            source = update(&mut copies, &mut assignments);
        }
        self.link.report(&self.duty, []);
    }

    /// Fetches over one connection, until it fails or the source or the fetcher is replaced.
    async fn serve(
        &self,
        source: &mut Arc<Source>,
        copies: &mut Copies,
        assignments: &mut watch::Receiver<Assignment>,
    ) -> Result<(), ClientError> {
        let connection = source.cluster.own_connection(self.broker).await?;
        let mut session = FetchSession::default();
        loop {
            let wait = self.throttle.count(0);
            if !wait.is_zero() {
                sleep(wait).await;
            }
            let Ok(has_changed) = assignments.has_changed() else { return Ok(()) };
            if has_changed {
                let before = std::mem::replace(source, update(copies, assignments));
                if !Arc::ptr_eq(&before, source) {
                    return Ok(());
                }
            }
            if !wait.is_zero() {
                continue;
            }
            self.check(&connection, copies).await?;
            let response = self.fetch(&connection, &mut session, copies).await?;
            // The next assignment may be a moment away, and a pause holds from its answer on.
            if self.link.value().is_none_or(|link| link.is_paused) {
                session = FetchSession::default();
                sleep(RECONNECT_PAUSE).await;
                continue;
            }
            if let Some((response, fetched)) = response {
                let out_of_range = self.take(response, &fetched, copies);
                self.locate(&connection, out_of_range, copies).await?;
            }
            self.link.report(&self.duty, copies.values().filter_map(PartitionCopy::problem));
        }
    }

    /// Finds out whether the source continues the logs that have no position yet.
    async fn check(&self, connection: &Connection, copies: &mut Copies) -> Result<(), ClientError> {
        let (now, mut asked) = (Instant::now(), BTreeMap::new());
        for (name, copy) in copies.iter_mut() {
            asked.extend(copy.epoch_query(now).map(|query| (name.clone(), query)));
        }
        if asked.is_empty() {
            return Ok(());
        }
        let mut answers = ends_of_epochs(connection, &asked).await?;
        for (name, query) in asked {
            let answer = answers.remove(&name).unwrap_or(Err(ErrorCode::UnknownTopicOrPartition));
            let end =
                answer.map(|end| EpochEnd { epoch: end.leader_epoch, end_offset: end.end_offset });
            self.step(copies, &name, |copy| copy.check(query.epoch, end?));
        }
        Ok(())
    }

    /// Returns the response with the partitions that were in the session.
    async fn fetch(
        &self,
        connection: &Connection,
        session: &mut FetchSession,
        copies: &Copies,
    ) -> Result<Option<(FetchResponse, Vec<TopicPartition>)>, ClientError> {
        let now = Instant::now();
        let ready =
            copies.iter().filter_map(|(name, copy)| Some((name.clone(), copy.position(now)?)));
        let wanted: BTreeMap<TopicPartition, FetchPosition> = ready.collect();
        if wanted.is_empty() {
            sleep(SHORT_WAIT).await;
            return Ok(None);
        }
        let has_ids = wanted.values().all(|position| !position.topic_id.is_zero());
        let version = connection.version_of::<FetchRequest>(if has_ids {
            FIRST_VERSION_BY_ID
        } else {
            LAST_VERSION_BY_NAME
        })?;
        let fetched: Vec<TopicPartition> = wanted.keys().cloned().collect();
        // A throttled link fetches a little often, not much rarely.
        let share = i32::try_from(self.rate.load(Ordering::Relaxed) / 4).unwrap_or(i32::MAX);
        let short_ms = i32::try_from(SHORT_WAIT.as_millis()).unwrap_or(WAIT_MS);
        let request = FetchRequest {
            max_wait_ms: if fetched.len() < copies.len() { short_ms } else { WAIT_MS },
            min_bytes: 1,
            max_bytes: share.clamp(1, MIRROR_FETCH_SIZE_MAX),
            ..session.request(wanted, version)
        };
        let response = connection.dispatch(version, &request).await?.await?;
        if response.error_code != 0 {
            *session = FetchSession::default();
            sleep(SHORT_WAIT).await;
            return Ok(None);
        }
        session.answered(response.session_id);
        // A source that throttles answers at once, without having looked at the partitions.
        if response.throttle_time_ms > 0 && response.responses.is_empty() {
            sleep(Duration::from_millis(
                response.throttle_time_ms.unsigned_abs().min(30_000).into(),
            ))
            .await;
            return Ok(None);
        }
        Ok(Some((response, fetched)))
    }

    /// Appends what the source has sent. Returns the partitions whose offsets it does not have,
    /// with their epochs there.
    fn take(
        &self,
        response: FetchResponse,
        fetched: &[TopicPartition],
        copies: &mut Copies,
    ) -> BTreeMap<TopicPartition, i32> {
        let names: HashMap<TopicId, Arc<str>> = copies
            .iter()
            .map(|(name, copy)| (copy.assigned.source_id, Arc::clone(&name.topic)))
            .collect();
        let own = self.link.local.image.load().mirrors.producer_id_range;
        let mut out_of_range = BTreeMap::new();
        for answer in response.responses {
            let topic = if answer.topic_id.is_zero() {
                Some(answer.topic.as_str().into())
            } else {
                names.get(&answer.topic_id).cloned()
            };
            let Some(topic) = topic else { continue };
            for data in answer.partitions {
                let name = TopicPartition::new(Arc::clone(&topic), data.partition_index);
                self.step(copies, &name, |copy| {
                    if data.error_code == ErrorCode::OffsetOutOfRange.code() {
                        out_of_range.insert(name.clone(), copy.assigned.source_epoch);
                        return Ok(());
                    }
                    let (bytes, records) = copy.append(data, own, &self.link.local)?;
                    self.link.copied_bytes.add(bytes);
                    self.link.copied_records.add(records);
                    self.throttle.count(bytes);
                    Ok(())
                });
            }
        }
        let now = Instant::now();
        let answered = fetched.iter().filter(|name| !out_of_range.contains_key(*name));
        let trimmed: Vec<_> =
            answered.filter_map(|name| copies.get_mut(name)?.answered(now)).collect();
        if !trimmed.is_empty() {
            // All starts are moved first, so that one write for each disk stores them. The source
            // repeats a start that could not be taken.
            tasks::block_in_place(|| {
                let moved =
                    trimmed.iter().filter(|(copy, at)| copy.delete_records_before(*at).is_ok());
                for (partition, _) in moved.collect::<Vec<_>>() {
                    let _ = partition.log().write_start();
                }
            });
        }
        out_of_range
    }

    /// Asks where the source's partitions begin and end, for copies that end outside of that.
    async fn locate(
        &self,
        connection: &Connection,
        partitions: BTreeMap<TopicPartition, i32>,
        copies: &mut Copies,
    ) -> Result<(), ClientError> {
        if partitions.is_empty() {
            return Ok(());
        }
        let starts = list_offsets(connection, &partitions, EARLIEST_TIMESTAMP).await?;
        let ends = list_offsets(connection, &partitions, LATEST_TIMESTAMP).await?;
        for ((name, start), (_, end)) in starts.into_iter().zip(ends) {
            self.step(copies, &name, |copy| copy.out_of_range(offset(start)?, offset(end)?));
        }
        Ok(())
    }

    /// Runs a step of one copy, and deals with its failure.
    fn step(
        &self,
        copies: &mut Copies,
        name: &TopicPartition,
        step: impl FnOnce(&mut PartitionCopy) -> Result<(), CopyFailure>,
    ) {
        let Some(copy) = copies.get_mut(name) else { return };
        let Err(failure) = step(copy) else { return };
        match &failure {
            CopyFailure::Found(finding) => {
                let Assigned { partition, leader_epoch, .. } = &copy.assigned;
                let (name, id) = (name.clone(), partition.topic_id());
                let found = Found { name, id, leader_epoch: *leader_epoch, finding: *finding };
                // Fails only while the link stops.
                let _ = self.findings.send(found);
            }
            CopyFailure::Source(_) | CopyFailure::Wait => self.link.leaders_changed.notify_one(),
            CopyFailure::Local(_) => {}
        }
        copy.back_off(failure);
    }
}

/// Asks in the epochs that the fetches have named. A later leader may have a shorter log, which
/// would look like a truncation.
async fn list_offsets(
    connection: &Connection,
    epochs: &BTreeMap<TopicPartition, i32>,
    timestamp: i64,
) -> Result<Vec<OffsetAnswer>, ClientError> {
    let query = |(partition, current_leader_epoch)| OffsetQuery {
        partition,
        current_leader_epoch,
        timestamp,
    };
    let queries: Vec<_> = epochs.clone().into_iter().map(query).collect();
    list_offsets_at(connection, &queries, Isolation::ReadUncommitted, LIST_TIMEOUT_MS).await
}

fn offset(listed: Result<ListedOffset, ClientError>) -> Result<i64, ErrorCode> {
    let listed = listed.map_err(|error| error.code().unwrap_or(ErrorCode::UnknownServerError))?;
    listed.offset.ok_or(ErrorCode::OffsetNotAvailable)
}

/// Takes the newest assignment. A copy keeps its position if nothing about it has changed.
fn update(copies: &mut Copies, assignments: &mut watch::Receiver<Assignment>) -> Arc<Source> {
    let Assignment { source, partitions } = assignments.borrow_and_update().clone();
    copies.retain(|name, copy| partitions.get(name) == Some(&copy.assigned));
    for (name, assigned) in partitions {
        copies.entry(name).or_insert_with(|| PartitionCopy::new(assigned));
    }
    source
}
