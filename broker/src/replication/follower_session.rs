//! The leader's state for one follower connection: the partitions that the follower fetches, its
//! positions, and which partitions have something to send. The counterpart of
//! [`assignments`](super::follower::assignments).
//!
//! A follower may fetch thousands of partitions, thousands of times a second, while only a few have
//! new records. So no operation here visits all of them. Partitions notify the sessions that watch
//! them of new records ([`FollowerSession::mark`], which ends the wait of a fetch) and of a new
//! high watermark ([`FollowerSession::mark_committed`], which does not: the follower receives it
//! with the next response).
//!
//! A fetch that arrives while another one is waiting ends that wait: the follower's new positions
//! are more urgent than the response. So a fetch may also cross the previous response on the way.
//! Records of that response are not sent again; their partition waits for one more fetch.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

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
}

impl Position {
    fn end(self) -> LogEnd {
        LogEnd { offset: self.fetch_offset, epoch: self.last_fetched_epoch }
    }
}

/// A partition in a follower's fetch; an error if it is not on this broker.
pub(crate) type Listed = (Key, Position, Result<Arc<Partition>, ErrorCode>);

/// What to notify followers of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FollowerUpdate {
    /// More records to send, or an error.
    MoreToSend,
    /// The high watermark advanced.
    MoreCommitted,
    /// Too few replicas are in sync to commit, so producers wait for those that catch up.
    CannotCommit,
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
    /// The session epoch that the next fetch must carry. It also identifies the latest fetch.
    epoch: i32,
    entries: BTreeMap<Key, Entry>,
    /// Partitions that may have something to send, in the order in which they became due.
    due: VecDeque<Key>,
    /// Partitions whose high watermark advanced since it was last sent.
    committed: BTreeSet<Key>,
    /// When this broker sent the last response that the follower had received before its latest
    /// fetch, by this broker's clock.
    answered_at_ms: Option<u64>,
    /// Partitions that are due, but whose records were on their way when the latest fetch was sent.
    crossed: Vec<Key>,
    /// This many at the front of `due` were put back. One of them may need the head of a response.
    put_back: usize,
    catch_up: CatchUpPace,
}

struct Entry {
    position: Position,
    partition: Result<Arc<Partition>, ErrorCode>,
    /// Whether the key is in `State::due`, or waits in `State::crossed` or `State::catch_up`.
    is_due: bool,
    /// The epoch of the last fetch that got records, and the position that they were for.
    last_sent: Option<(i32, Position)>,
}

impl State {
    fn make_due(&mut self, key: Key) {
        if let Some(entry) = self.entries.get_mut(&key)
            && !std::mem::replace(&mut entry.is_due, true)
        {
            self.due.push_back(key);
        }
    }

    fn pop_due(&mut self) -> Option<Key> {
        if self.put_back == 0
            && let Some(key) = self.catch_up.resume_if_due(Instant::now())
        {
            return Some(key);
        }
        while let Some(key) = self.due.pop_front() {
            self.put_back = self.put_back.saturating_sub(1);
            let is_crossed =
                |entry: &Entry| entry.last_sent == Some((self.epoch - 1, entry.position));
            if self.entries.get(&key).is_some_and(is_crossed) {
                self.crossed.push(key);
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

    /// Begins a fetch: applies its partitions to the session and returns the session's new epoch,
    /// for [`Self::is_overtaken`]. Returns INVALID_FETCH_SESSION_EPOCH if it is not the next fetch
    /// of this session.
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
        let State { due, crossed, .. } = &mut *state;
        due.extend(crossed.drain(..));
        let mut left = Vec::new();
        for key in forgotten {
            left.extend(state.entries.remove(key).map(|entry| (*key, entry)));
            state.catch_up.forget(*key);
        }
        let now = Instant::now();
        for (key, position, partition) in listed {
            state.catch_up.note_position(key, position.fetch_offset, now);
            let known = state.entries.get(&key);
            // Kept, so that a key that is in `due` already is not queued twice.
            let is_due = known.is_some_and(|entry| entry.is_due);
            let last_sent = known.and_then(|entry| entry.last_sent);
            state.entries.insert(key, Entry { position, partition, is_due, last_sent });
            state.make_due(key);
        }
        state.catch_up.note_fetch(now);
        drop(state);
        for (key, entry) in left {
            if let Ok(partition) = entry.partition {
                partition.watchers().unwatch(self, key);
            }
        }
        for (key, partition) in watched {
            partition.watchers().watch_as_leader(self, key);
        }
        // Ends the wait of the previous fetch, which is overtaken now.
        self.changed.notify_one();
        Ok(epoch)
    }

    /// Records the send time of the last response that the follower received, which it echoes in
    /// its fetch.
    pub(crate) fn had_answer_of(&self, answered_at_ms: u64, now_ms: u64) {
        let mut state = self.state.lock();
        let round_trip = Duration::from_millis(now_ms.saturating_sub(answered_at_ms));
        state.catch_up.note_round_trip(round_trip);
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

    /// Whether a later fetch has arrived since the one with this epoch.
    pub(crate) fn is_overtaken(&self, epoch: i32) -> bool {
        self.state.lock().epoch != epoch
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
        if state.entries.contains_key(&key) {
            state.committed.insert(key);
        }
    }

    /// Takes the next partition that may have something to send. That is an error if the leader
    /// needs a position which the follower would not report again by itself.
    pub(crate) fn next_due(&self) -> Option<Listed> {
        let (key, position, found) = self.take_due()?;
        let found = found.and_then(|it| match it.lacks_position(self.follower, position.end()) {
            true => Err(ErrorCode::ReplicaNotAvailable),
            false => Ok(it),
        });
        Some((key, position, found))
    }

    fn take_due(&self) -> Option<Listed> {
        let mut state = self.state.lock();
        loop {
            let key = state.pop_due()?;
            // Skips partitions that were forgotten meanwhile.
            if let Some(entry) = state.entries.get_mut(&key) {
                entry.is_due = false;
                state.committed.remove(&key);
                let entry = state.entries.get(&key)?;
                return Some((key, entry.position, entry.partition.clone()));
            }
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

    /// The response to the fetch with this epoch has records for a position.
    pub(crate) fn note_in_flight(&self, key: Key, position: Position, epoch: i32) {
        if let Some(entry) = self.state.lock().entries.get_mut(&key) {
            entry.last_sent = Some((epoch, position));
        }
    }

    /// See [`CatchUpPace::note_sent`].
    pub(crate) fn note_sent(&self, key: Key, sent: SentRecords, disk_pause: Duration) {
        self.state.lock().catch_up.note_sent(key, sent, disk_pause);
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

    /// Takes the partitions with a new high watermark for the follower. Skips those where the
    /// follower still has to truncate its log: it would consider its diverging records committed.
    pub(crate) fn take_committed(&self) -> Vec<(Key, Arc<Partition>)> {
        let mut state = self.state.lock();
        let keys = std::mem::take(&mut state.committed);
        let entry = |key: Key| {
            let Entry { position, partition, .. } = state.entries.get(&key)?;
            Some((key, position.end(), partition.clone().ok()?))
        };
        let entries: Vec<_> = keys.into_iter().filter_map(entry).collect();
        // A partition's role is locked before a session, never after it.
        drop(state);
        entries
            .into_iter()
            .filter(|(_, end, partition)| partition.replica().has_prefix(*end, partition.is_copy()))
            .map(|(key, _, partition)| (key, partition))
            .collect()
    }

    /// Waits until there may be something to send, or another fetch has arrived.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_common::types::Uuid;

    fn key(partition: i32) -> Key {
        (Uuid([1; 16]), partition)
    }

    fn listed(partition: i32, fetch_offset: i64) -> Listed {
        let position = Position {
            current_leader_epoch: 1,
            fetch_offset,
            last_fetched_epoch: 0,
            max_bytes: 100,
        };
        (key(partition), position, Err(ErrorCode::NotLeaderOrFollower))
    }

    fn due(session: &FollowerSession) -> Vec<(i32, i64)> {
        let next = || session.next_due().map(|(key, at, _)| (key.1, at.fetch_offset));
        std::iter::from_fn(next).collect()
    }

    #[test]
    fn what_is_listed_is_due_once_until_it_is_marked_or_listed_again() {
        let session = FollowerSession::new(BrokerId(2), 7);
        assert_eq!(session.begin(0, vec![listed(0, 5), listed(1, 6)], &[]), Ok(1));
        assert_eq!(due(&session), [(0, 5), (1, 6)]);
        session.mark(key(1));
        session.mark(key(1));
        session.mark(key(9));
        assert_eq!(due(&session), [(1, 6)]);
        assert_eq!(session.begin(1, vec![listed(0, 8)], &[key(1)]), Ok(2));
        session.mark(key(1));
        assert_eq!(due(&session), [(0, 8)]);
    }

    #[test]
    fn who_has_to_say_again_where_it_is_is_told_of_an_error() {
        let session = FollowerSession::new(BrokerId(2), 7);
        session.begin(0, vec![listed(0, 5)], &[]).unwrap();
        assert_eq!(due(&session), [(0, 5)]);
        session.ask_again(key(0));
        session.ask_again(key(9));
        let (_, _, found) = session.next_due().unwrap();
        assert_eq!(found.err(), Some(ErrorCode::ReplicaNotAvailable));
        assert!(session.next_due().is_none());
    }

    #[test]
    fn what_had_no_room_comes_first_the_next_time() {
        let session = FollowerSession::new(BrokerId(2), 7);
        session.begin(0, vec![listed(0, 0), listed(1, 0), listed(2, 0)], &[]).unwrap();
        let first = session.next_due().unwrap();
        let second = session.next_due().unwrap();
        session.put_back(second.0);
        session.mark(first.0);
        assert_eq!(due(&session), [(1, 0), (2, 0), (0, 0)]);
    }

    #[test]
    fn records_on_their_way_are_not_sent_again_until_the_follower_must_have_seen_them() {
        let session = FollowerSession::new(BrokerId(2), 7);
        let send = |epoch| {
            let (key, position, _) = session.next_due().unwrap();
            session.note_in_flight(key, position, epoch);
            position.fetch_offset
        };
        assert_eq!(send(session.begin(0, vec![listed(0, 5)], &[]).unwrap()), 5);
        session.mark(key(0));
        session.begin(1, vec![listed(0, 5), listed(1, 6)], &[]).unwrap();
        assert_eq!(due(&session), [(1, 6)]);
        assert_eq!(send(session.begin(2, Vec::new(), &[]).unwrap()), 5, "it has dropped them");
        assert_eq!(send(session.begin(3, vec![listed(0, 9)], &[]).unwrap()), 9);
    }

    #[tokio::test(start_paused = true)]
    async fn after_a_pause_one_backlog_comes_first_and_the_others_after_new_records() {
        let session = FollowerSession::new(BrokerId(2), 7);
        session.begin(0, vec![listed(0, 0), listed(2, 0)], &[]).unwrap();
        assert_eq!(due(&session), [(0, 0), (2, 0)]);
        let read_began = Instant::now();
        let sent = SentRecords { fetch_offset: 0, next_offset: 5, high_watermark: 90, read_began };
        session.note_sent(key(0), sent, Duration::from_millis(10));
        session.note_sent(key(2), sent, Duration::ZERO);
        session.begin(1, vec![listed(0, 5), listed(2, 5), listed(1, 6)], &[]).unwrap();
        assert_eq!(due(&session), [(1, 6)]);
        tokio::time::sleep_until(session.resumes_at().unwrap()).await;
        [0, 1].into_iter().for_each(|partition| session.mark(key(partition)));
        assert_eq!(session.next_due().unwrap().0, key(0));
        assert_eq!(session.resumes_at(), None, "a fetch that ends here must not wake at once");
        assert_eq!(due(&session), [(1, 6), (2, 5)]);
    }

    /// Partitions 0 and 1 have backlogs that can wait, and 2 and 3 new records. All are due.
    fn with_backlogs() -> Arc<FollowerSession> {
        let session = FollowerSession::new(BrokerId(2), 7);
        session.begin(0, (0..4).map(|partition| listed(partition, 0)).collect(), &[]).unwrap();
        let read_began = Instant::now();
        let sent = SentRecords { fetch_offset: 0, next_offset: 5, high_watermark: 90, read_began };
        (0..2).for_each(|partition| session.note_sent(key(partition), sent, Duration::ZERO));
        session
    }

    #[test]
    fn backlogs_get_their_turns_while_other_records_fill_every_response() {
        let session = with_backlogs();
        assert_eq!(session.next_due().unwrap().0, key(2));
        for backlog in 0..2 {
            session.begin(backlog + 1, Vec::new(), &[]).unwrap();
            assert_eq!(session.next_due().unwrap().0, key(backlog));
        }
    }

    #[test]
    fn a_backlog_does_not_take_the_head_of_a_response_from_what_had_no_room() {
        let session = with_backlogs();
        let [throttled, large] = [(); 2].map(|()| session.next_due().unwrap().0);
        [large, throttled].into_iter().for_each(|key| session.put_back(key));
        session.begin(1, vec![listed(0, 5)], &[]).unwrap();
        assert_eq!(due(&session), [(2, 0), (3, 0), (0, 5), (1, 0)]);
    }

    #[test]
    fn a_fetch_is_overtaken_by_the_next_and_by_none_else() {
        let session = FollowerSession::new(BrokerId(2), 7);
        let first = session.begin(0, Vec::new(), &[]).unwrap();
        assert!(!session.is_overtaken(first));
        assert_eq!(session.begin(5, Vec::new(), &[]), Err(ErrorCode::InvalidFetchSessionEpoch));
        assert!(!session.is_overtaken(first));
        session.begin(1, Vec::new(), &[]).unwrap();
        assert!(session.is_overtaken(first));
    }
}
