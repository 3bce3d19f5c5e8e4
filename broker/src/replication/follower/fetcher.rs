//! A fetcher replicates partitions of one leader over one connection.
//!
//! It runs the follower's side of the [pipeline](crate::replication::rules::pipeline). If this
//! broker has something to report (more is on disk, or it follows another partition), it sends the
//! next request immediately, so commits wait neither for a timer nor for a response.
//!
//! The last fetch for a partition tells the old leader that another one was elected. The old leader
//! may be cut off from the coordinators and not know.

use std::collections::{BTreeMap, VecDeque};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use ottla_common::clock::monotonic_ms;
use ottla_common::kafka_client::{ClientError, Connection, Pending};
use ottla_common::log_throttle::LogThrottle;
use ottla_common::shutdown::Shutdown;
use ottla_common::types::{BrokerEpoch, BrokerId};
use ottla_common::{panics, tasks};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::fetch::request::ReplicaState;
use ottla_protocol::messages::fetch::response::PartitionData;
use ottla_protocol::messages::fetch::{FetchRequest, FetchResponse};
use ottla_protocol::wire::Records;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tracing::{debug, error, info, warn};

use super::apply::{Problem, take_data, take_start};
use super::assignments::{Assignments, Recipient, Wanted};
use crate::peers::{PeerError, Peers};
use crate::replication::fetch_fields::{
    add_fetch_count, answered_at, continuation, fetch_count, move_gain, set_last_answer,
};
use crate::replication::fetch_sessions::{INITIAL_EPOCH, NO_SESSION};
use crate::replication::follower_session::Key;
use crate::replication::partition::{FollowError, Partition};
use crate::replication::rules::leadership::succession::Successor;
use crate::replication::rules::pipeline::credits::{Credits, Taken};
use crate::replication::rules::pipeline::stream::Verdict;
use crate::replication::throttle::{CopiedRecords, Throttles};

/// The pause before reconnecting to a leader.
const RECONNECT_PAUSE: Duration = Duration::from_millis(50);

/// How often a fetcher warns of partitions that it cannot store. Each is retried every second.
const WARNED_EVERY: Duration = Duration::from_secs(30);

/// The `replica.fetch.*` settings.
#[derive(Clone, Debug)]
pub struct FetchRules {
    pub min_bytes: i32,
    /// `replica.fetch.max.bytes`, a limit for each partition.
    pub partition_max_bytes: i32,
    pub response_max_bytes: i32,
    pub wait_max_ms: i32,
    pub backoff: Duration,
}

/// State shared by all fetchers of a broker.
pub struct Fetching {
    pub peers: Peers,
    pub rules: FetchRules,
    /// The bandwidth limits of reassignments.
    pub throttles: Arc<Throttles>,
    /// This broker's current broker epoch; `None` while it is not registered.
    pub broker_epoch: watch::Receiver<Option<BrokerEpoch>>,
}

pub(crate) struct Fetcher {
    leader: BrokerId,
    fetching: Arc<Fetching>,
    assignments: Mutex<Assignments>,
    /// Wakes the task when `assignments` may have something to tell the leader.
    news: Notify,
    /// The partitions whose new log start offsets are not on disk yet, and a signal for them.
    trimmed: Mutex<BTreeMap<Key, Trimmed>>,
    has_trimmed: Notify,
    warnings: LogThrottle,
}

struct Trimmed {
    partition: Arc<Partition>,
    leader_epoch: i32,
    log_start_offset: i64,
}

#[derive(Debug, thiserror::Error)]
enum FetchError {
    #[error(transparent)]
    Peer(#[from] PeerError),
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("the leader refuses to be fetched from: {0:?}")]
    Refused(ErrorCode),
    #[error("this broker has registered again")]
    BrokerEpoch,
}

/// A fetch session on one connection.
struct Session {
    connection: Connection,
    broker_epoch: BrokerEpoch,
    /// The fetch session's ID, `NO_SESSION` until the leader assigns one, and its next epoch.
    id: i32,
    epoch: i32,
    /// When the leader sent the last response that was processed, by the leader's clock. The next
    /// request returns it, which proves to the leader that this broker still followed then. A
    /// leader that cannot renew its session with the coordinators needs this proof to keep serving
    /// clients (see `leadership::succession`).
    answered_at_ms: Option<u64>,
    /// Pending requests, each with its number on this connection.
    in_flight: VecDeque<(u64, Pending<FetchRequest>)>,
    next_number: u64,
    /// A flush is known by the last partition of its response, and the log end there.
    credits: Credits<(Arc<Partition>, i64)>,
}

impl Fetcher {
    pub(crate) fn new(leader: BrokerId, fetching: Arc<Fetching>) -> Arc<Self> {
        Arc::new(Self {
            leader,
            fetching,
            assignments: Mutex::default(),
            news: Notify::new(),
            trimmed: Mutex::default(),
            has_trimmed: Notify::new(),
            warnings: LogThrottle::new(WARNED_EVERY),
        })
    }

    pub(crate) fn follow(self: &Arc<Self>, partition: &Arc<Partition>, leader_epoch: i32) {
        let key = key_of(partition);
        if !self.assignments.lock().follow(key, partition, leader_epoch) {
            return;
        }
        // The leader may need this replica's flushed offset to commit, so each flush is reported.
        let (fetcher, flushed) = (Arc::downgrade(self), key);
        partition.watchers().on_flushed(Some(Arc::new(move || {
            if let Some(fetcher) = fetcher.upgrade() {
                fetcher.assignments.lock().touch(flushed);
                fetcher.news.notify_one();
            }
        })));
        self.news.notify_one();
    }

    pub(crate) fn leave(&self, partition: &Partition) {
        // Read before locking `assignments`, to avoid a deadlock: `elected` locks the partition's
        // role, and a flush may hold that lock while its callback waits for `assignments`.
        let elected = partition.elected();
        if self.assignments.lock().leave(key_of(partition), elected) {
            self.news.notify_one();
        }
    }

    /// Fetches until shutdown.
    pub(crate) async fn run(self: Arc<Self>, shutdown: Shutdown) {
        tokio::select! {
            () = self.fetch_until(shutdown) => {}
            () = self.keep_writing_starts() => {}
        }
    }

    async fn fetch_until(&self, shutdown: Shutdown) {
        loop {
            if shutdown.run_until_stopped(self.has_work()).await.is_none() {
                return;
            }
            let Some(ended) = shutdown.run_until_stopped(self.fetch()).await else { return };
            let Err(error) = ended else { continue };
            match &error {
                FetchError::Refused(_)
                | FetchError::Client(ClientError::Wire { .. })
                | FetchError::Peer(PeerError::Handshake(_) | PeerError::Refused { .. }) => {
                    warn!(leader = %self.leader, %error, "cannot follow");
                }
                // Expected until the controller has elected another leader.
                FetchError::Peer(_) | FetchError::Client(_) | FetchError::BrokerEpoch => {
                    debug!(leader = %self.leader, %error, "cannot follow");
                }
            }
            if shutdown.run_until_stopped(tokio::time::sleep(RECONNECT_PAUSE)).await.is_none() {
                return;
            }
        }
    }

    async fn has_work(&self) {
        while self.assignments.lock().is_empty() {
            self.news.notified().await;
        }
    }

    /// Fetches over one connection, until no partition is followed any more.
    async fn fetch(&self) -> Result<(), FetchError> {
        let mut epochs = self.fetching.broker_epoch.clone();
        let registered = epochs.wait_for(Option::is_some).await;
        let broker_epoch = registered.ok().and_then(|epoch| *epoch);
        let broker_epoch = broker_epoch.ok_or(FetchError::BrokerEpoch)?;
        let connection = self.fetching.peers.connect(self.leader).await?;
        info!(leader = %self.leader, "following");
        self.assignments.lock().begin_session();
        let mut session = Session {
            connection,
            broker_epoch,
            id: NO_SESSION,
            epoch: INITIAL_EPOCH,
            answered_at_ms: None,
            in_flight: VecDeque::new(),
            next_number: 0,
            credits: Credits::default(),
        };
        let mut registered_again = pin!(epochs.wait_for(|now| *now != Some(broker_epoch)));
        // One timer for all waits: a new one wakes another worker, and a postponed one does not.
        let mut timer = pin!(tokio::time::sleep(Duration::ZERO));
        loop {
            let is_flushed =
                |(partition, end): &(Arc<Partition>, i64)| !partition.replica().awaits_flush(*end);
            session.credits.release(monotonic_ms(), is_flushed);
            while let Some((wanted, asks_for_something)) = self.next_request(&session) {
                self.send(&mut session, wanted, asks_for_something).await?;
            }
            if session.in_flight.is_empty() && self.assignments.lock().is_empty() {
                return Ok(());
            }
            let retry_at = self.assignments.lock().next_retry();
            let release_at = session.credits.next_release_ms().map(|at_ms| {
                Instant::now() + Duration::from_millis(at_ms.saturating_sub(monotonic_ms()))
            });
            let wakes_at = retry_at.into_iter().chain(release_at).min();
            if let Some(at) = wakes_at {
                timer.as_mut().reset(at);
            }
            let has_room = session.credits.has_room();
            let answered = tokio::select! {
                biased;
                _ = &mut registered_again => return Err(FetchError::BrokerEpoch),
                answer = session.answer() => Some(answer?),
                () = self.news.notified(), if has_room => None,
                () = &mut timer, if has_room && wakes_at.is_some() => None,
            };
            if let Some((number, response)) = answered {
                self.fetching.peers.note_answer(self.leader);
                self.take(&mut session, number, response)?;
            }
        }
    }

    /// The partitions of the next request, if there is news or a credit to return, and whether the
    /// leader's session has any partitions after it.
    fn next_request(&self, session: &Session) -> Option<(Wanted, bool)> {
        if !session.credits.has_room() {
            return None;
        }
        let now = Instant::now();
        let mut assignments = self.assignments.lock();
        let Fetching { throttles, peers, .. } = &*self.fetching;
        assignments.extend_pauses(now, |replica| throttles.follower.wait(replica, peers.own_id()));
        let is_due = session.credits.is_due() && assignments.asks_for_something();
        (is_due || assignments.has_news(now)).then(|| {
            let max_bytes = self.fetching.rules.partition_max_bytes;
            let wanted = assignments.take_news(max_bytes, session.next_number, now);
            (wanted, assignments.asks_for_something())
        })
    }

    async fn send(
        &self,
        session: &mut Session,
        wanted: Wanted,
        may_wait: bool,
    ) -> Result<(), FetchError> {
        let rules = &self.fetching.rules;
        let mut request = FetchRequest {
            replica_state: ReplicaState {
                replica_id: self.fetching.peers.own_id().0,
                replica_epoch: session.broker_epoch.0,
                ..ReplicaState::default()
            },
            max_wait_ms: if may_wait { rules.wait_max_ms } else { 0 },
            min_bytes: rules.min_bytes,
            max_bytes: rules.response_max_bytes,
            session_id: session.id,
            session_epoch: session.epoch,
            topics: wanted.topics,
            forgotten_topics_data: wanted.forgotten,
            ..FetchRequest::default()
        };
        set_last_answer(&mut request, session.answered_at_ms);
        add_fetch_count(&mut request.unknown_tagged_fields, session.credits.send());
        session.epoch = session.epoch.checked_add(1).unwrap_or(1);
        let pending = session.connection.dispatch(i16::MAX, &request).await?;
        session.in_flight.push_back((session.next_number, pending));
        session.next_number += 1;
        Ok(())
    }

    /// Processes the leader's response to the request with this `number`.
    fn take(
        &self,
        session: &mut Session,
        number: u64,
        response: FetchResponse,
    ) -> Result<(), FetchError> {
        match ErrorCode::from_code(response.error_code) {
            ErrorCode::None => {}
            // A session belongs to its connection, so errors of the session need a new one too.
            error => return Err(FetchError::Refused(error)),
        }
        session.answered_at_ms = session.answered_at_ms.max(answered_at(&response));
        session.id = response.session_id;
        let depth = fetch_count(&response.unknown_tagged_fields);
        let mut taken = Taken { depth, record_bytes: 0, flush: None };
        for topic in response.responses {
            for data in topic.partitions {
                let bytes = data.records.as_ref().map_or(0, Records::len);
                taken.record_bytes += bytes;
                let key = (topic.topic_id, data.partition_index);
                let Some(recipient) = self.assignments.lock().recipient(key) else { continue };
                let named = continuation(&data.unknown_tagged_fields);
                let log = recipient.partition.log();
                match recipient.intake.judge(number, named, log.log_end_offset()) {
                    Verdict::Continues => self.take_partition(&recipient, data),
                    Verdict::Broken => self.fail(&recipient, &Problem::BrokenStream),
                    Verdict::Outdated => {}
                }
                if bytes > 0 {
                    taken.flush = Some((Arc::clone(&recipient.partition), log.log_end_offset()));
                }
            }
        }
        session.credits.take(taken, monotonic_ms());
        Ok(())
    }

    /// Runs beside the fetches, which must not wait for a sync.
    async fn keep_writing_starts(self: &Arc<Self>) {
        loop {
            self.has_trimmed.notified().await;
            let fetcher = Arc::clone(self);
            panics::propagate(tasks::spawn_blocking(move || fetcher.write_starts()).await);
            self.news.notify_one();
        }
    }

    /// Brings new log start offsets to disk, so that the next request can report them.
    fn write_starts(&self) {
        let trimmed = std::mem::take(&mut *self.trimmed.lock());
        for (key, Trimmed { partition, leader_epoch, log_start_offset }) in trimmed {
            let backoff = self.fetching.rules.backoff;
            match take_start(&partition, leader_epoch, log_start_offset) {
                Ok(()) | Err(FollowError::NotFollowing(_)) => self.assignments.lock().touch(key),
                Err(_) => self.assignments.lock().failed(key, backoff, Instant::now()),
            }
        }
    }

    fn take_partition(&self, recipient: &Recipient, data: PartitionData) {
        let Recipient { ref partition, leader_epoch, .. } = *recipient;
        let key = key_of(partition);
        if data.diverging_epoch.epoch >= 0 && !recipient.intake.may_truncate() {
            return self.assignments.lock().restart(key);
        }
        // Anything but an append may need a sync, which would hold up all partitions.
        let only_appends = data.error_code == 0 && data.diverging_epoch.epoch < 0;
        if partition.log().is_stalled()
            && !(only_appends && partition.replica().follows_in_memory())
        {
            return self.assignments.lock().failed(
                key,
                self.fetching.rules.backoff,
                Instant::now(),
            );
        }
        let size = data.records.as_ref().map_or(0, |records| records.len() as u64);
        let PartitionData { high_watermark, log_start_offset, .. } = data;
        let throttled = &partition.replica().throttles().as_follower;
        let gain = move_gain(&data.unknown_tagged_fields);
        let taken = take_data(recipient, data);
        if only_appends && partition.log().lacks_start(log_start_offset) {
            let trimmed =
                Trimmed { partition: Arc::clone(partition), leader_epoch, log_start_offset };
            self.trimmed.lock().insert(key, trimmed);
            self.has_trimmed.notify_one();
        }
        if let Err(problem) = taken {
            return self.fail(recipient, &problem);
        }
        let mut assignments = self.assignments.lock();
        assignments.succeeded(key);
        if !only_appends {
            assignments.restart(key);
        }
        if !throttled.is_any() {
            return;
        }
        let (bandwidth, own_id) = (&self.fetching.throttles.follower, self.fetching.peers.own_id());
        let has_more = partition.log().log_end_offset() < high_watermark;
        bandwidth.charge_received(throttled, CopiedRecords { bytes: size, has_more }, gain);
        if has_more || (gain.is_some() && throttled.has_backlog()) {
            assignments.pause(key, bandwidth.wait(throttled, own_id), Instant::now());
        }
    }

    fn fail(&self, recipient: &Recipient, problem: &Problem) {
        let Recipient { ref partition, leader_epoch, .. } = *recipient;
        let key = key_of(partition);
        let name = partition.topic_partition();
        let mut assignments = self.assignments.lock();
        if problem.may_be_damage() {
            assignments.report_damage(key);
        }
        match problem {
            Problem::BrokenStream => {
                info!(
                    partition = %name, leader = %self.leader,
                    log_end_offset = partition.log().log_end_offset(),
                    "a response does not continue the log: fetching again from its end"
                );
            }
            Problem::Leader(error) => {
                debug!(partition = %name, leader = %self.leader, ?error, "cannot be fetched now");
            }
            Problem::Here(FollowError::NotFollowing(_)) => {}
            Problem::Here(FollowError::LacksCommitted { offset, high_watermark }) => {
                error!(
                    partition = %name, leader = %self.leader, offset, high_watermark,
                    "the leader lacks committed records: not following it, to keep them. To serve \
                     this copy, stop the leader; if no other leader is elected, run \"ottla \
                     topics elect --unclean {}:{}\". To give the records up, set \
                     unclean.leader.election.enable=true for the topic",
                    name.topic, name.partition
                );
                let leader = Some(self.leader);
                assignments.leave(key, Successor { leader_epoch, leader });
                return;
            }
            Problem::Here(error) => {
                if let Some(failures) = self.warnings.count() {
                    let leader = self.leader;
                    warn!(partition = %name, %leader, failures, %error, "cannot be followed");
                }
            }
        }
        assignments.failed(key, self.fetching.rules.backoff, Instant::now());
    }
}

impl Session {
    /// Waits for the response to the oldest request in flight.
    async fn answer(&mut self) -> Result<(u64, FetchResponse), ClientError> {
        match self.in_flight.front_mut() {
            Some((number, pending)) => {
                let (number, answer) = (*number, pending.await);
                self.in_flight.pop_front();
                answer.map(|response| (number, response))
            }
            None => std::future::pending().await,
        }
    }
}

fn key_of(partition: &Partition) -> Key {
    (partition.topic_id(), partition.topic_partition().partition)
}
