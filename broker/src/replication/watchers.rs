//! Everything that waits for news of one replica: clients' requests, the followers' sessions while
//! it leads, and its fetcher while it follows.

use std::sync::{Arc, Weak};

use ottla_common::types::BrokerId;
use ottla_protocol::error_code::ErrorCode;
use parking_lot::Mutex;

use super::follower_session::{FollowerSession, FollowerUpdate, Key};
use super::waiting::Waiters;

/// Called when more of a follower's log is on disk, so that the fetcher reports it to the leader.
pub(super) type FlushSignal = Arc<dyn Fn() + Send + Sync>;

#[derive(Default)]
pub(super) struct Watchers {
    waiters: Arc<Waiters>,
    sessions: Mutex<Vec<(Weak<FollowerSession>, Key)>>,
    flush_signal: Mutex<Option<FlushSignal>>,
}

impl Watchers {
    pub(super) fn waiters(&self) -> &Arc<Waiters> {
        &self.waiters
    }

    /// Announces a leader's new high watermark. Call it without the role's lock, so that waking
    /// delays no append, fetch or change of the role.
    pub(super) fn committed(&self, high_watermark: i64) {
        self.waiters.advanced(high_watermark);
        self.tell_followers(FollowerUpdate::MoreCommitted);
    }

    /// Ends the waiting produces and fetches, of followers too, with an error.
    pub(super) fn leadership_ended(&self) {
        self.waiters.fail(ErrorCode::NotLeaderOrFollower);
        self.tell_followers(FollowerUpdate::MoreToSend);
    }

    /// Marks the partition in a follower's session when there is more to send, until the session
    /// ends.
    pub(super) fn watch_as_leader(&self, session: &Arc<FollowerSession>, key: Key) {
        let mut watching = self.sessions.lock();
        let is_known = watching
            .iter()
            .any(|(known, at)| *at == key && std::ptr::eq(known.as_ptr(), Arc::as_ptr(session)));
        if !is_known {
            watching.retain(|(known, _)| known.strong_count() > 0);
            watching.push((Arc::downgrade(session), key));
        }
    }

    pub(super) fn unwatch(&self, session: &Arc<FollowerSession>, key: Key) {
        let is_same =
            |known: &Weak<FollowerSession>| std::ptr::eq(known.as_ptr(), Arc::as_ptr(session));
        self.sessions.lock().retain(|(known, at)| !(*at == key && is_same(known)));
    }

    /// Marks this partition in the followers' fetch sessions.
    pub(super) fn tell_followers(&self, news: FollowerUpdate) {
        for (session, key) in self.sessions.lock().iter() {
            match (session.upgrade(), news) {
                (Some(session), FollowerUpdate::MoreToSend) => session.mark(*key),
                (Some(session), FollowerUpdate::MoreCommitted) => session.mark_committed(*key),
                (Some(session), FollowerUpdate::ProducersWait) => session.hurry(*key),
                (None, _) => {}
            }
        }
    }

    /// Makes the given followers report their positions again; normally they send only changes.
    pub(super) fn ask_again(&self, followers: &[BrokerId]) {
        if followers.is_empty() {
            return;
        }
        for (session, key) in self.sessions.lock().iter() {
            if let Some(session) = session.upgrade().filter(|s| followers.contains(&s.follower())) {
                session.ask_again(*key);
            }
        }
    }

    /// The last time, by this broker's monotonic clock, at which a replica certainly followed in a
    /// leader epoch.
    pub(super) fn followed_at_ms(&self, replica: BrokerId, leader_epoch: i32) -> Option<u64> {
        let watching = self.sessions.lock();
        let sessions = watching.iter().filter_map(|(session, key)| {
            let session = session.upgrade().filter(|session| session.follower() == replica)?;
            session.followed_at_ms(*key, leader_epoch)
        });
        sessions.max()
    }

    /// Sets a callback for whenever more of the log is on disk; `None` removes it.
    pub(super) fn on_flushed(&self, signal: Option<FlushSignal>) {
        *self.flush_signal.lock() = signal;
    }

    /// Makes a follower report its position, if that has changed.
    pub(super) fn signal_fetcher(&self) {
        let signal = self.flush_signal.lock().clone();
        if let Some(signal) = signal {
            signal();
        }
    }

    /// Fails all waiting requests, because the partition's disk has failed.
    pub(super) fn disk_failed(&self) {
        self.waiters.fail(ErrorCode::KafkaStorageError);
    }
}
