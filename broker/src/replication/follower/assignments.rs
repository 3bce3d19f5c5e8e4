//! The partitions that one fetcher follows, and what its next request has to say about them. No
//! I/O.
//!
//! The leader's fetch session remembers the position of each partition, so a request contains only
//! partitions whose log end, flushed offset or leader epoch has changed. Changed partitions are
//! kept in a set, and paused ones in another, ordered by the end of their pause. The cost of a
//! request therefore depends on what has changed, not on how many partitions are followed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::messages::fetch::request::{FetchPartition, FetchTopic, ForgottenTopic};
use tokio::time::Instant;

use crate::replication::fetch_fields::{
    add_cleaned_offset, add_damage, add_stream, forget, set_flushed_offset,
};
use crate::replication::follower_session::Key;
use crate::replication::partition::Partition;
use crate::replication::partition::replica::FollowPosition;
use crate::replication::rules::leadership::succession::Successor;
use crate::replication::rules::pipeline::stream::{Intake, Stream};
use crate::replication::throttle::Throttled;

/// The first pause after an error; it doubles up to `replica.fetch.backoff.ms`. Short, because the
/// most common error is that a new leader does not know of its election yet.
const FIRST_PAUSE: Duration = Duration::from_millis(10);

/// What the leader learns about a partition.
#[derive(Clone, Copy)]
struct FetchState {
    leader_epoch: i32,
    position: FollowPosition,
    is_throttled: bool,
}

struct Followed {
    partition: Arc<Partition>,
    leader_epoch: i32,
    /// Last sent in this session.
    sent: Option<FetchState>,
    intake: Intake,
    /// The number of consecutive errors.
    failures: u32,
    /// The end of the log when the leader's next records last seemed damaged.
    damaged_offset: Option<i64>,
    /// The end of the current pause, if any.
    retry_at: Option<Instant>,
}

#[derive(Default)]
pub(crate) struct Assignments {
    followed: BTreeMap<Key, Followed>,
    /// Partitions that may have changes to report.
    changed: BTreeSet<Key>,
    /// Partitions whose changes are not worth a request before their flush.
    unflushed: BTreeSet<Key>,
    /// Paused partitions, by the end of their pause.
    paused: BTreeSet<(Instant, Key)>,
    /// Partitions whose next fetch waits for their throttle.
    throttled: BTreeSet<Key>,
    /// The number of partitions in the leader's session.
    sent_count: usize,
    /// Partitions to remove from the leader's session, each with the later leader epoch for which
    /// this fetcher left it, if any.
    forgotten: BTreeMap<Key, Option<Successor>>,
}

pub(crate) struct Recipient {
    pub partition: Arc<Partition>,
    pub leader_epoch: i32,
    pub intake: Intake,
    /// The leader was asked to verify the records from this offset on.
    pub damaged_offset: Option<i64>,
}

/// The partitions of one fetch request.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Wanted {
    pub topics: Vec<FetchTopic>,
    pub forgotten: Vec<ForgottenTopic>,
}

impl Assignments {
    pub(crate) fn is_empty(&self) -> bool {
        self.followed.is_empty()
    }

    /// Starts to follow a partition in this leader epoch. Returns whether anything changed.
    pub(crate) fn follow(
        &mut self,
        key: Key,
        partition: &Arc<Partition>,
        leader_epoch: i32,
    ) -> bool {
        let known = self.followed.get(&key);
        let is_known = known.is_some_and(|known| {
            known.leader_epoch == leader_epoch && Arc::ptr_eq(&known.partition, partition)
        });
        if is_known {
            return false;
        }
        self.end_pause(key);
        self.throttled.remove(&key);
        // Kept, because the leader's session still contains the partition.
        let sent = self.followed.remove(&key).and_then(|known| known.sent);
        // A small partition arrives in its first response, so that has to wait too.
        if sent.is_none() && partition.replica().throttles().as_follower.has_backlog() {
            self.throttled.insert(key);
        }
        let followed = Followed {
            partition: Arc::clone(partition),
            leader_epoch,
            sent,
            intake: Intake::default(),
            failures: 0,
            damaged_offset: None,
            retry_at: None,
        };
        self.followed.insert(key, followed);
        self.forgotten.remove(&key);
        self.changed.insert(key);
        true
    }

    /// Stops following a partition. `elected` is the latest election that this broker knows. If it
    /// is newer than the followed epoch, the next request reports it, so that the old leader stops
    /// serving. Returns whether the partition was followed.
    pub(crate) fn leave(&mut self, key: Key, elected: Successor) -> bool {
        self.end_pause(key);
        self.throttled.remove(&key);
        self.changed.remove(&key);
        self.remove_from_session(key);
        let Some(left) = self.followed.remove(&key) else { return false };
        if elected.leader_epoch > left.leader_epoch {
            self.forgotten.insert(key, Some(elected));
        }
        // Removes the flush callback that the fetcher has set.
        left.partition.watchers().on_flushed(None);
        true
    }

    /// What the answer for a partition is applied to; `None` if it is not followed.
    pub(crate) fn recipient(&self, key: Key) -> Option<Recipient> {
        let Followed { partition, leader_epoch, intake, damaged_offset, .. } =
            self.followed.get(&key)?;
        let partition = Arc::clone(partition);
        Some(Recipient {
            partition,
            leader_epoch: *leader_epoch,
            intake: *intake,
            damaged_offset: *damaged_offset,
        })
    }

    /// Whether the leader's session contains any partitions.
    pub(crate) fn asks_for_something(&self) -> bool {
        self.sent_count > 0
    }

    /// Marks a partition as possibly changed.
    pub(crate) fn touch(&mut self, key: Key) {
        if self.followed.get(&key).is_some_and(|followed| followed.retry_at.is_none()) {
            self.changed.insert(key);
        }
    }

    /// Stops fetching a partition until the given time.
    fn pause_until(&mut self, key: Key, at: Instant) {
        self.end_pause(key);
        if let Some(followed) = self.followed.get_mut(&key) {
            followed.retry_at = Some(at);
            self.paused.insert((at, key));
            self.unflushed.remove(&key);
            self.changed.remove(&key);
        }
    }

    fn end_pause(&mut self, key: Key) {
        let ended = self.followed.get_mut(&key).and_then(|followed| followed.retry_at.take());
        if let Some(at) = ended {
            self.paused.remove(&(at, key));
        }
    }

    /// Resumes the partitions whose pauses are over.
    fn end_pauses(&mut self, now: Instant) {
        while let Some((at, key)) = self.paused.first().copied().filter(|(at, _)| *at <= now) {
            self.paused.remove(&(at, key));
            if let Some(followed) = self.followed.get_mut(&key) {
                followed.retry_at = None;
            }
            self.changed.insert(key);
        }
    }

    /// Removes a partition from the leader's session, so that the leader does not send it
    /// meanwhile.
    fn remove_from_session(&mut self, key: Key) {
        let sent = self.followed.get_mut(&key).and_then(|followed| followed.sent.take());
        if sent.is_some() {
            self.sent_count -= 1;
            self.forgotten.insert(key, None);
        }
    }

    /// Starts a new session, in which the leader knows no partitions. The next request names all
    /// that are not paused.
    pub(crate) fn begin_session(&mut self) {
        self.forgotten.clear();
        let is_asked = |followed: &Followed| followed.retry_at.is_none();
        let asked = self.followed.iter().filter(|(_, followed)| is_asked(followed));
        self.changed = asked.map(|(key, _)| *key).collect();
        for followed in self.followed.values_mut() {
            followed.sent = None;
            followed.intake.close();
        }
        self.sent_count = 0;
    }

    /// Called when the leader's answer for a partition was applied.
    pub(crate) fn succeeded(&mut self, key: Key) {
        self.end_pause(key);
        self.throttled.remove(&key);
        if let Some(followed) = self.followed.get_mut(&key) {
            followed.failures = 0;
            if followed.is_streaming() && followed.partition.replica().awaits_flush(i64::MAX) {
                self.unflushed.insert(key);
            } else {
                self.changed.insert(key);
            }
        }
    }

    /// Begins a new stream, because the log has changed otherwise than by an append.
    pub(crate) fn restart(&mut self, key: Key) {
        if let Some(followed) = self.followed.get_mut(&key) {
            followed.intake.close();
        }
        self.touch(key);
    }

    /// Pauses a partition whose answer could not be applied, with exponential backoff.
    pub(crate) fn failed(&mut self, key: Key, pause_max: Duration, now: Instant) {
        let Some(followed) = self.followed.get_mut(&key) else { return };
        let factor = 1_u32 << followed.failures.min(16);
        followed.failures += 1;
        followed.intake.close();
        self.pause_until(key, now + FIRST_PAUSE.saturating_mul(factor).min(pause_max));
        self.remove_from_session(key);
    }

    /// Has the leader verify the records that follow the log's end.
    pub(crate) fn report_damage(&mut self, key: Key) {
        if let Some(followed) = self.followed.get_mut(&key) {
            followed.damaged_offset = Some(followed.partition.log().log_end_offset());
        }
    }

    /// Pauses a partition because of its throttle.
    pub(crate) fn pause(&mut self, key: Key, pause: Duration, now: Instant) {
        if !pause.is_zero() && self.followed.contains_key(&key) {
            self.pause_until(key, now + pause);
            self.throttled.insert(key);
            self.remove_from_session(key);
        }
    }

    /// Pauses the throttled partitions that are due again, if others have used up the bandwidth.
    pub(crate) fn extend_pauses(&mut self, now: Instant, wait: impl Fn(&Throttled) -> Duration) {
        let due = self.throttled.iter().filter_map(|key| {
            let followed = self.followed.get(key)?;
            let is_due = followed.retry_at.is_none_or(|at| at <= now);
            is_due.then(|| (*key, wait(&followed.partition.replica().throttles().as_follower)))
        });
        for (key, wait) in due.filter(|(_, wait)| !wait.is_zero()).collect::<Vec<_>>() {
            self.pause_until(key, now + wait);
        }
    }

    pub(crate) fn next_retry(&self) -> Option<Instant> {
        self.paused.first().map(|(at, _)| *at)
    }

    /// Whether there are changes to send to the leader now.
    pub(crate) fn has_news(&mut self, now: Instant) -> bool {
        self.end_pauses(now);
        if !self.forgotten.is_empty() {
            return true;
        }
        // Entries without a change are dropped, so that each is checked only once.
        while let Some(key) = self.changed.first() {
            if self.followed.get(key).is_some_and(|followed| followed.is_news(&followed.state())) {
                return true;
            }
            self.changed.pop_first();
        }
        false
    }

    /// Returns the changes for the next request and records them as sent.
    pub(crate) fn take_news(
        &mut self,
        partition_max_bytes: i32,
        request_number: u64,
        now: Instant,
    ) -> Wanted {
        self.end_pauses(now);
        let mut wanted = Wanted::default();
        self.changed.append(&mut self.unflushed);
        for key in std::mem::take(&mut self.changed) {
            let Some(followed) = self.followed.get_mut(&key) else { continue };
            let state = followed.state();
            if !followed.is_news(&state) {
                continue;
            }
            if !followed.is_streaming() {
                followed.intake.close();
            }
            let id = followed.intake.open(request_number);
            followed.intake.note_report();
            self.sent_count += usize::from(followed.sent.is_none());
            followed.sent = Some(state);
            self.throttled.remove(&key);
            self.forgotten.remove(&key);
            let mut partition = state.fetch_partition(key.1, partition_max_bytes);
            add_stream(&mut partition, Stream { id, is_throttled: state.is_throttled });
            if followed.damaged_offset == Some(partition.fetch_offset) {
                add_damage(&mut partition);
            }
            match wanted.topics.last_mut().filter(|topic| topic.topic_id == key.0) {
                Some(topic) => topic.partitions.push(partition),
                None => wanted.topics.push(FetchTopic {
                    topic_id: key.0,
                    partitions: vec![partition],
                    ..FetchTopic::default()
                }),
            }
        }
        for ((topic_id, partition), successor) in std::mem::take(&mut self.forgotten) {
            if wanted.forgotten.last().is_none_or(|topic| topic.topic_id != topic_id) {
                wanted.forgotten.push(ForgottenTopic { topic_id, ..ForgottenTopic::default() });
            }
            if let Some(topic) = wanted.forgotten.last_mut() {
                forget(topic, partition, successor);
            }
        }
        wanted
    }
}

impl Followed {
    fn state(&self) -> FetchState {
        let position = self.partition.replica().follow_position();
        let is_throttled = self.partition.replica().throttles().as_follower.is_any();
        FetchState { leader_epoch: self.leader_epoch, position, is_throttled }
    }

    /// Whether the leader knows the stream whose responses are accepted.
    fn is_streaming(&self) -> bool {
        self.sent.is_some() && self.intake.is_open()
    }

    fn is_news(&self, state: &FetchState) -> bool {
        !self.intake.is_open() || self.sent.is_none_or(|sent| state.is_news_after(&sent))
    }
}

impl FetchState {
    /// Whether the leader needs this change. A new high watermark alone can wait for the next
    /// change.
    fn is_news_after(&self, sent: &Self) -> bool {
        let bare = |state: &Self| FollowPosition { high_watermark: 0, ..state.position };
        self.leader_epoch != sent.leader_epoch || bare(self) != bare(sent)
    }

    fn fetch_partition(&self, partition: i32, partition_max_bytes: i32) -> FetchPartition {
        let position = &self.position;
        let mut wanted = FetchPartition {
            partition,
            current_leader_epoch: self.leader_epoch,
            fetch_offset: position.ends.log_end_offset,
            last_fetched_epoch: position.last_fetched_epoch,
            log_start_offset: position.log_start_offset,
            partition_max_bytes,
            high_watermark: position.high_watermark,
            ..FetchPartition::default()
        };
        set_flushed_offset(&mut wanted, position.ends.flushed_offset);
        add_cleaned_offset(&mut wanted.unknown_tagged_fields, position.cleaned_offset);
        wanted
    }
}
