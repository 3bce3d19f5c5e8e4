//! A member of a share group (KIP-932): acquires records, and accepts, releases or rejects each.
//!
//! A background task keeps the membership. Records are not prefetched, and the leaders are asked in
//! turn: a record that is acquired and never processed uses up one of its few deliveries. Locks are
//! not renewed.

mod acquired;
mod member;
mod session;

use std::collections::{BTreeMap, BTreeSet};

use ottla_common::kafka_client::ClientError;
use ottla_common::tasks;
use ottla_common::types::{BrokerId, TopicId};
use ottla_protocol::error_code::ErrorCode;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Duration, Instant, sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::cluster::{Backoff, Cluster};

pub use acquired::{Acknowledgement, Acquired, AcquiredRecord};
use member::{Assignment, ShareMember};
use session::Session;

/// How long the fetches from all leaders together wait for records.
const WAIT_MS: u16 = 500;
/// How long a storage error is remembered: a broker returns no error while it retries a download.
const UNREADABLE_FOR: Duration = Duration::from_secs(5);

/// The requests of share groups name topics by id.
type PartitionId = (TopicId, i32);

/// Dropping it releases its records and leaves the group in the background.
pub struct ShareConsumer {
    cluster: Cluster,
    group: String,
    topics: Vec<String>,
    member_id: String,
    assignment: watch::Receiver<Assignment>,
    sessions: BTreeMap<BrokerId, Session>,
    /// The broker of the last fetch.
    last_leader: Option<BrokerId>,
    /// How many brokers lead the assigned partitions.
    leaders: usize,
    /// The fetches since one returned records, or since `leaders` changed.
    empty_fetches: usize,
    /// Whether the next poll begins with a pause and new metadata.
    is_stale: bool,
    /// The last storage error, and when it came.
    unreadable: Option<(ClientError, Instant)>,
    backoff: Backoff,
    heartbeats: JoinHandle<Result<(), ClientError>>,
    stop_on_drop: DropGuard,
}

impl ShareConsumer {
    /// Joins the group in the background. If the group refuses, [`ShareConsumer::poll`] fails.
    pub fn join(cluster: Cluster, group: &str, topics: Vec<String>) -> Result<Self, ClientError> {
        let member = ShareMember::new(cluster.clone(), group, topics.clone())?;
        let member_id = member.id().to_owned();
        let (assigned, assignment) = watch::channel(Ok(BTreeSet::new()));
        let stop = CancellationToken::new();
        Ok(Self {
            backoff: cluster.backoff(),
            cluster,
            group: group.to_owned(),
            topics,
            member_id,
            assignment,
            sessions: BTreeMap::new(),
            last_leader: None,
            leaders: 0,
            empty_fetches: 0,
            is_stale: false,
            unreadable: None,
            heartbeats: tasks::spawn(member.run(assigned, stop.clone())),
            stop_on_drop: stop.drop_guard(),
        })
    }

    /// Whether the group has assigned any partitions to this member.
    pub fn is_assigned(&self) -> bool {
        self.assignment.borrow().as_ref().is_ok_and(|partitions| !partitions.is_empty())
    }

    /// Whether each leader has had no records, also after waiting for them. One empty poll says
    /// little: it asks one leader, which may still be loading the group's state.
    pub fn is_drained(&self) -> bool {
        self.leaders > 0 && self.empty_fetches >= 2 * self.leaders
    }

    /// The error of a broker that cannot read the next records, from its disk or its bucket. The
    /// consumer keeps trying, so [`ShareConsumer::poll`] does not tell that from a lack of records.
    pub fn unreadable(&self) -> Option<&ClientError> {
        let (error, at) = self.unreadable.as_ref()?;
        (at.elapsed() < UNREADABLE_FOR).then_some(error)
    }

    /// Acquires up to `records_max` records from the next leader; more from Kafka 4.1, which hands
    /// out whole batches. Returns `None` if that leader has none, or after a transient error.
    ///
    /// Acknowledge the records before the next poll. Cancelling a poll releases what it acquires.
    pub async fn poll(&mut self, records_max: i32) -> Result<Option<Acquired>, ClientError> {
        match self.fetch(records_max).await {
            Err(error) if error.is_retriable() => {
                tracing::debug!(%error, "cannot fetch for the share group");
                self.is_stale = true;
                Ok(None)
            }
            result => result,
        }
    }

    async fn fetch(&mut self, records_max: i32) -> Result<Option<Acquired>, ClientError> {
        if std::mem::take(&mut self.is_stale) {
            sleep(self.backoff.next(fastrand::f64())).await;
            let topics: Vec<&str> = self.topics.iter().map(String::as_str).collect();
            self.cluster.refresh_anywhere(&topics).await?;
        } else {
            self.backoff.reset();
        }
        let mut led = self.by_leader()?;
        self.sessions.retain(|leader, _| led.contains_key(leader));
        let leaders = led.len();
        if std::mem::replace(&mut self.leaders, leaders) != leaders {
            self.empty_fetches = 0;
        }
        let next = led.keys().copied().find(|leader| Some(*leader) > self.last_leader);
        let next = next.and_then(|leader| led.remove_entry(&leader));
        let Some((leader, partitions)) = next.or_else(|| led.pop_first()) else {
            if !self.is_stale {
                let wait = Duration::from_millis(WAIT_MS.into());
                let _ = timeout(wait, self.assignment.changed()).await;
            }
            return Ok(None);
        };
        self.last_leader = Some(leader);
        // An idle leader must not hold up the records of the others.
        let wait_ms = match self.empty_fetches < leaders {
            true => 0,
            false => i32::from(WAIT_MS) / i32::try_from(leaders).unwrap_or(i32::MAX),
        };
        self.empty_fetches = self.empty_fetches.saturating_add(1);
        // The session is put back only after a response, so one with an unknown epoch is dropped.
        let mut session = match self.sessions.remove(&leader) {
            Some(session) => session,
            None => Session::connect(&self.cluster, leader, &self.group, &self.member_id).await?,
        };
        let response = session.fetch(partitions, records_max, wait_ms).await?;
        self.sessions.insert(leader, session);
        let (acquired, failure) = Acquired::of(leader, response, &self.cluster.metadata())?;
        self.is_stale |= failure.is_some();
        if let Some(error) = &failure
            && matches!(
                error.code(),
                Some(ErrorCode::KafkaStorageError | ErrorCode::CorruptMessage)
            )
        {
            self.unreadable = Some((error.clone(), Instant::now()));
        }
        if !acquired.is_empty() {
            self.empty_fetches = 0;
            self.backoff.reset();
            return Ok(Some(acquired));
        }
        // A lasting error comes again, so it need not cost the records of other partitions.
        failure.map_or(Ok(None), Err)
    }

    /// The assigned partitions that have a leader.
    fn by_leader(&mut self) -> Result<BTreeMap<BrokerId, BTreeSet<PartitionId>>, ClientError> {
        let assigned = self.assignment.borrow_and_update().clone()?;
        let metadata = self.cluster.metadata();
        let mut led: BTreeMap<BrokerId, BTreeSet<PartitionId>> = BTreeMap::new();
        for (topic_id, partition) in assigned {
            match metadata.topic_by_id(topic_id).and_then(|topic| topic.leader(partition).ok()) {
                Some(leader) => {
                    led.entry(leader).or_default().insert((topic_id, partition));
                }
                None => self.is_stale = true,
            }
        }
        Ok(led)
    }

    /// Acknowledges the records of the last poll, in the order of [`Acquired::records`]. Those
    /// beyond the end of `decisions` are released. After an error, such as an expired lock or a new
    /// leader, the records may be delivered again; the consumer stays usable.
    pub async fn acknowledge(
        &mut self,
        acquired: &Acquired,
        decisions: &[Acknowledgement],
    ) -> Result<(), ClientError> {
        let mut session = self.sessions.remove(&acquired.leader()).ok_or(ClientError::Closed)?;
        let result = session.acknowledge(acquired.acknowledgements(decisions)).await?;
        self.sessions.insert(acquired.leader(), session);
        result
    }

    /// Releases the records that are not acknowledged, and leaves the group.
    pub async fn close(self) -> Result<(), ClientError> {
        for session in self.sessions.into_values() {
            // The end of its connection has the same effect.
            if let Err(error) = session.close().await {
                tracing::debug!(%error, "cannot close a share session");
            }
        }
        drop(self.stop_on_drop);
        self.heartbeats.await.unwrap_or(Err(ClientError::Closed))
    }
}
