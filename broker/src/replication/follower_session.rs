//! The leader's state for one follower connection: the partitions that the follower fetches, its
//! positions, and which partitions have something to send. The counterpart of
//! [`assignments`](super::follower::assignments).
//!
//! A follower may fetch thousands of partitions, thousands of times a second, while only a few have
//! new records. So a fetch does not visit all of them. Partitions notify the sessions that watch
//! them of new records ([`FollowerSession::mark`], which ends the wait of a fetch) and of a new
//! high watermark ([`FollowerSession::mark_committed`], which ends it only if the follower may
//! have consumers).
//!
//! The session holds the leader's side of the [pipeline](super::rules::pipeline). Fetches apply
//! their positions when they arrive, but only the oldest reads.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use ottla_common::clock::monotonic_ms;
use ottla_common::types::BrokerId;
use ottla_protocol::error_code::ErrorCode;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

pub(crate) use super::catch_up::Key;
use super::catch_up::{CatchUpPace, SentRecords};
use super::fetch_sessions::{FINAL_EPOCH, INITIAL_EPOCH};
use super::partition::Partition;
use super::rules::divergence::LogEnd;
use super::rules::pipeline::stream::{Cursor, Sent, Stream};
use super::rules::pipeline::window::{Arrival, Window};

/// How often the ends of unreported records are repeated. If the last records of a stream were
/// lost, nothing else would show it.
const PROBE_INTERVAL_MS: u64 = 1_000;

/// A partition's state in a follower's fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    /// The follower's current leader epoch.
    pub current_leader_epoch: i32,
    pub fetch_offset: i64,
    /// The leader epoch of its last record; -1 if its log is empty.
    pub last_fetched_epoch: i32,
    /// The maximum size of this partition's records in one response.
    pub max_bytes: i32,
    /// The end that counts for a commit, with the topic's durability.
    pub stored_offset: i64,
    pub stream: Option<Stream>,
}

impl Position {
    fn end(self) -> LogEnd {
        LogEnd { offset: self.fetch_offset, epoch: self.last_fetched_epoch }
    }
}

/// A partition in a follower's fetch; an error if it is not on this broker.
pub(crate) type Listed = (Key, Position, Result<Arc<Partition>, ErrorCode>);

/// A partition with news other than records.
pub(crate) struct Committed {
    pub key: Key,
    pub position: Position,
    pub partition: Arc<Partition>,
    pub high_watermark: i64,
}

/// What the oldest fetch may do now.
pub(crate) struct Turn {
    /// It has to be answered without another read.
    pub is_surplus: bool,
    /// See [`Window::opens_at_ms`].
    pub opens_at_ms: u64,
    /// See [`Window::room`].
    pub room: Option<usize>,
    /// The follower's consumers may wait for a new high watermark.
    pub has_awaited_commit: bool,
}

/// What to notify followers of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FollowerUpdate {
    /// More records to send, or an error.
    MoreToSend,
    /// The high watermark advanced.
    MoreCommitted,
    /// Commits wait for a replica that catches up: it is about to join, or too few are in sync.
    ProducersWait,
}

/// The fetch session of one follower connection.
pub(crate) struct FollowerSession {
    id: i32,
    follower: BrokerId,
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Default)]
struct State {
    /// The session epoch that the next fetch must carry.
    epoch: i32,
    entries: BTreeMap<Key, Entry>,
    /// Partitions that may have something to send, in the order in which they became due.
    due: VecDeque<Key>,
    /// Partitions whose high watermark or other offsets may have changed since they were last sent.
    committed: BTreeSet<Key>,
    /// Whether consumers are sent to followers.
    has_readers: bool,
    has_awaited_commit: bool,
    window: Window,
    next_probe_ms: u64,
    /// When this broker sent the last response that the follower had received before its latest
    /// fetch, by this broker's clock.
    answered_at_ms: Option<u64>,
    /// Partitions that are due again after the next fetch or response.
    postponed: Vec<Key>,
    /// This many at the front of `due` were put back. One of them may need the head of a response.
    put_back: usize,
    catch_up: CatchUpPace,
}

struct Entry {
    position: Position,
    partition: Result<Arc<Partition>, ErrorCode>,
    /// Whether the key is in `State::due`, or waits in `State::postponed` or `State::catch_up`.
    is_due: bool,
    cursor: Cursor,
}

impl Entry {
    /// The follower's position once it has the records that are on their way.
    fn next_position(&self) -> Position {
        let LogEnd { offset, epoch } = self.cursor.end();
        Position { fetch_offset: offset, last_fetched_epoch: epoch, ..self.position }
    }
}

impl State {
    fn make_due(&mut self, key: Key) {
        if let Some(entry) = self.entries.get_mut(&key)
            && !std::mem::replace(&mut entry.is_due, true)
        {
            self.due.push_back(key);
        }
    }

    fn resume_postponed(&mut self) {
        self.due.extend(self.postponed.drain(..));
        self.catch_up.give_turn();
    }

    fn pop_due(&mut self) -> Option<Key> {
        self.catch_up.pass_time(Instant::now());
        if self.put_back == 0
            && let Some(key) = self.catch_up.take_turn()
        {
            return Some(key);
        }
        while let Some(key) = self.due.pop_front() {
            self.put_back = self.put_back.saturating_sub(1);
            let response = self.window.next_response();
            if self.entries.get(&key).is_some_and(|entry| entry.cursor.waits(response)) {
                self.postponed.push(key);
            } else if !self.catch_up.defer(key) {
                return Some(key);
            }
        }
        self.catch_up.next()
    }
}

impl FollowerSession {
    pub(crate) fn new(follower: BrokerId, id: i32) -> Arc<Self> {
        let (state, changed) = Default::default();
        Arc::new(Self { id, follower, state, changed })
    }

    pub(crate) fn follower(&self) -> BrokerId {
        self.follower
    }

    pub(crate) fn id(&self) -> i32 {
        self.id
    }

    /// 0 until it is known.
    pub(crate) fn round_trip_ms(&self) -> u64 {
        self.state.lock().window.round_trip_ms()
    }

    /// Applies the partitions of a fetch. Returns the epoch that the next one must carry, or
    /// INVALID_FETCH_SESSION_EPOCH if this is not the next fetch of the session.
    pub(crate) fn begin(
        self: &Arc<Self>,
        epoch: i32,
        listed: Vec<Listed>,
        forgotten: &[Key],
    ) -> Result<i32, ErrorCode> {
        let watched: Vec<(Key, Arc<Partition>)> =
            listed.iter().filter_map(|(key, _, found)| Some((*key, found.clone().ok()?))).collect();
        let mut state = self.state.lock();
        match epoch {
            INITIAL_EPOCH | FINAL_EPOCH => *state = State::default(),
            epoch if epoch == state.epoch => {}
            _ => return Err(ErrorCode::InvalidFetchSessionEpoch),
        }
        state.epoch = state.epoch.checked_add(1).unwrap_or(1);
        let epoch = state.epoch;
        state.resume_postponed();
        let mut left = Vec::new();
        for key in forgotten {
            left.extend(state.entries.remove(key).map(|entry| (*key, entry)));
            state.catch_up.forget(*key);
        }
        let now = Instant::now();
        let round_trip = Duration::from_millis(state.window.round_trip_ms());
        for (key, position, partition) in listed {
            state.catch_up.note_stored(key, position.stored_offset, round_trip, now);
            let known = state.entries.get(&key);
            // Kept, so that a key that is in `due` already is not queued twice.
            let is_due = known.is_some_and(|entry| entry.is_due);
            let mut cursor = known
                .filter(|entry| {
                    entry.position.current_leader_epoch == position.current_leader_epoch
                })
                .map_or(Cursor::new(position.stream, position.end()), |entry| entry.cursor);
            cursor.report(position.stream, position.end());
            state.entries.insert(key, Entry { position, partition, is_due, cursor });
            state.make_due(key);
        }
        drop(state);
        for (key, entry) in left {
            if let Ok(partition) = entry.partition {
                partition.watchers().unwatch(self, key);
            }
        }
        for (key, partition) in watched {
            partition.watchers().watch_as_leader(self, key);
        }
        Ok(epoch)
    }

    /// Holds a fetch that has begun, until [`Self::answer`].
    pub(crate) fn hold(&self, fetch: Arrival, has_readers: bool) {
        let mut state = self.state.lock();
        state.window.arrive(fetch, monotonic_ms());
        state.has_readers = has_readers;
        drop(state);
        self.changed.notify_one();
    }

    /// `max_bytes` is the follower's limit for a response.
    pub(crate) fn turn(&self, max_bytes: usize) -> Turn {
        let state = self.state.lock();
        Turn {
            is_surplus: state.window.has_surplus(),
            opens_at_ms: state.window.opens_at_ms(),
            room: state.window.room(max_bytes),
            has_awaited_commit: state.has_awaited_commit,
        }
    }

    /// Ends the oldest fetch. Returns the depth for its response.
    pub(crate) fn answer(&self, record_bytes: usize, now_ms: u64) -> Option<usize> {
        let state = &mut *self.state.lock();
        state.window.answer(record_bytes, now_ms);
        if now_ms >= state.next_probe_ms {
            state.next_probe_ms = now_ms + PROBE_INTERVAL_MS;
            let ahead = state.entries.iter().filter(|(_, entry)| entry.cursor.is_ahead());
            state.committed.extend(ahead.map(|(key, _)| *key));
        }
        state.resume_postponed();
        state.window.depth()
    }

    /// Records the send time of the last response that the follower received, which it echoes in
    /// its fetch.
    pub(crate) fn had_answer_of(&self, answered_at_ms: u64, now_ms: u64) {
        let mut state = self.state.lock();
        state.window.note_echo(answered_at_ms, now_ms);
        state.answered_at_ms = state.answered_at_ms.max(Some(answered_at_ms));
    }

    /// The last time at which the follower certainly followed a partition in this leader epoch;
    /// `None` if unknown. A leader whose coordinator session may have expired uses this as evidence
    /// that it still leads.
    pub(crate) fn followed_at_ms(&self, key: Key, leader_epoch: i32) -> Option<u64> {
        let state = self.state.lock();
        let entry = state.entries.get(&key).filter(|entry| entry.partition.is_ok())?;
        let is_same = entry.position.current_leader_epoch == leader_epoch;
        state.answered_at_ms.filter(|_| is_same)
    }

    /// Marks a partition that may have something to send.
    pub(crate) fn mark(&self, key: Key) {
        self.state.lock().make_due(key);
        self.changed.notify_one();
    }

    /// Sends the follower an error for a partition, so that it reports its position again.
    pub(crate) fn ask_again(&self, key: Key) {
        let mut state = self.state.lock();
        if let Some(entry) = state.entries.get_mut(&key) {
            entry.partition = Err(ErrorCode::ReplicaNotAvailable);
            state.make_due(key);
        }
        drop(state);
        self.changed.notify_one();
    }

    /// Marks a partition whose high watermark advanced.
    pub(crate) fn mark_committed(&self, key: Key) {
        let mut state = self.state.lock();
        state.committed.insert(key);
        if state.has_readers && !std::mem::replace(&mut state.has_awaited_commit, true) {
            drop(state);
            self.changed.notify_one();
        }
    }

    /// A partition that was due had no records. The next response has its offsets.
    pub(crate) fn note_empty(&self, key: Key) {
        self.state.lock().committed.insert(key);
    }

    /// Takes the next partition that may have something to send, with the position to read from.
    /// That is an error if the leader needs a position which the follower would not report again by
    /// itself.
    pub(crate) fn next_due(&self) -> Option<Listed> {
        let ((key, position, found), reported) = self.take_due()?;
        if found.as_ref().is_ok_and(|partition| partition.lacks_position(self.follower, reported)) {
            return Some((key, position, Err(ErrorCode::ReplicaNotAvailable)));
        }
        Some((key, position, found))
    }

    fn take_due(&self) -> Option<(Listed, LogEnd)> {
        let state = &mut *self.state.lock();
        loop {
            let key = state.pop_due()?;
            // Skips partitions that were forgotten meanwhile.
            if let Some(entry) = state.entries.get_mut(&key) {
                entry.is_due = false;
                state.committed.remove(&key);
                let mut position = entry.next_position();
                position.max_bytes = position.max_bytes.min(state.catch_up.read_bytes_max(key));
                return Some(((key, position, entry.partition.clone()), entry.position.end()));
            }
        }
    }

    /// Returns a partition that has had its share of the response, and has more.
    pub(crate) fn postpone(&self, key: Key) {
        let mut state = self.state.lock();
        if let Some(entry) = state.entries.get_mut(&key)
            && !std::mem::replace(&mut entry.is_due, true)
        {
            state.postponed.push(key);
        }
    }

    /// Returns a partition that did not fit into the response. It will be the first one next time.
    pub(crate) fn put_back(&self, key: Key) {
        let mut state = self.state.lock();
        if let Some(entry) = state.entries.get_mut(&key)
            && !std::mem::replace(&mut entry.is_due, true)
        {
            state.due.push_front(key);
            state.put_back += 1;
            // A large batch is only sent at the head of a response.
            state.catch_up.hurry(key);
        }
    }

    /// The next response has records of a partition.
    pub(crate) fn note_sent(&self, key: Key, stream: Option<Stream>, sent: SentRecords) {
        let state = &mut *self.state.lock();
        let Some(entry) = state.entries.get_mut(&key) else { return };
        entry.cursor.advance(Sent {
            stream,
            from: sent.fetch_offset,
            to: sent.next_offset,
            is_backlog: sent.is_backlog(),
            response: state.window.next_response(),
        });
        state.catch_up.note_sent(key, sent, Instant::now());
    }

    /// The partition's next read does not wait for a pause, or for other backlogs.
    pub(crate) fn hurry(&self, key: Key) {
        let mut state = self.state.lock();
        if state.catch_up.hurry(key) {
            state.due.push_back(key);
            drop(state);
            self.changed.notify_one();
        }
    }

    /// When partitions that wait in a pause can be sent.
    pub(crate) fn resumes_at(&self) -> Option<Instant> {
        self.state.lock().catch_up.resumes_at()
    }

    /// Takes the partitions with new offsets for the follower. Skips those where the follower may
    /// still have to truncate its log.
    pub(crate) fn take_committed(&self) -> Vec<Committed> {
        let mut state = self.state.lock();
        state.has_awaited_commit = false;
        let keys = std::mem::take(&mut state.committed);
        let entry = |key: Key| {
            let entry = state.entries.get(&key)?;
            Some((key, entry.next_position(), entry.partition.clone().ok()?))
        };
        let entries: Vec<_> = keys.into_iter().filter_map(entry).collect();
        // A partition's role is locked before a session, never after it.
        drop(state);
        let checked = entries.into_iter().filter_map(|(key, position, partition)| {
            let epoch = position.current_leader_epoch;
            let high_watermark = partition.leading()?.high_watermark_for(epoch, position.end())?;
            Some(Committed { key, position, partition, high_watermark })
        });
        checked.collect()
    }

    /// Waits until there may be something to send, or another fetch has arrived.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }
}

#[cfg(test)]
mod tests;
