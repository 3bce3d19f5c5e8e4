//! Paces the backlog that a leader sends to a follower, so that producers do not wait behind it.
//! Each [`follower_session`](super::follower_session) has one pace. It does no I/O and reads no
//! clock.
//!
//! A partition is *behind* if the follower's last read ended before the high watermark. Such a
//! replica is not in sync. While the connection also carries new records, the backlog on its way
//! is limited to a *budget*. That grows while the follower stores each piece about as quickly as
//! the quickest, and shrinks when pieces queue up, on the link or before the follower's disk. So
//! the link stays full, and the queue short. If a read has held up flushes on the leader's disk,
//! the backlog also pauses in proportion.
//!
//! A partition waits for either only while it is copied much faster than it grows, and can commit
//! without this replica. So pacing neither keeps it from catching up nor prolongs an outage.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use ottla_common::types::TopicId;
use ottla_storage::disk::client_delay::GAIN_MIN;
use tokio::time::Instant;

use super::rules::pipeline::adapted;

pub(crate) type Key = (TopicId, i32);

/// Errors and changes of leaders wait for the end of a pause, too.
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// The lower limit lets a backlog advance when other work causes the queue. The upper one leaves
/// credits for new records.
const BUDGET_MIN: usize = 512 * 1024;
const BUDGET_MAX: usize = 8 * 1024 * 1024;

/// Several pieces keep the link busy while the first is confirmed.
const PIECES_PER_BUDGET: usize = 4;

/// A piece counts for at most this long: the follower may have dropped it.
const PIECE_AGE_MAX: Duration = Duration::from_secs(1);

/// For how long after new records more of them are expected.
const SHARED_FOR: Duration = Duration::from_secs(10);

/// One partition's records in a response.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SentRecords {
    pub fetch_offset: i64,
    pub next_offset: i64,
    pub high_watermark: i64,
    pub bytes: usize,
    /// What the leader's disk asks for after this read.
    pub disk_pause: Duration,
}

#[derive(Debug)]
struct Behind {
    /// The first read that ended before the high watermark.
    first: SentRecords,
    can_wait: bool,
}

/// Backlog that the follower has not stored yet.
#[derive(Debug)]
struct Piece {
    key: Key,
    next_offset: i64,
    bytes: usize,
    sent_at: Instant,
}

#[derive(Debug, Default)]
pub(crate) struct CatchUpPace {
    behind: BTreeMap<Key, Behind>,
    /// Partitions that are due, and take their turn after all others.
    waiting: VecDeque<Key>,
    /// The first of them may go before the others.
    has_turn: bool,
    pieces: VecDeque<Piece>,
    /// The budget's bytes above [`BUDGET_MIN`].
    growth: usize,
    /// The shortest time in which a piece was stored.
    quickest: Option<Duration>,
    /// Set while the connection carries records that producers may wait for.
    shared_until: Option<Instant>,
    paused_until: Option<Instant>,
}

impl SentRecords {
    pub(crate) fn is_backlog(&self) -> bool {
        self.next_offset < self.high_watermark
    }
}

impl CatchUpPace {
    pub(crate) fn note_sent(&mut self, key: Key, sent: SentRecords, now: Instant) {
        if !sent.is_backlog() {
            if sent.fetch_offset >= sent.high_watermark {
                self.shared_until = Some(now + SHARED_FOR);
            }
            self.behind.remove(&key);
            return;
        }
        if self.behind.is_empty() && self.pieces.is_empty() {
            (self.growth, self.quickest) = (0, None);
        }
        let behind = self.behind.entry(key).or_insert(Behind { first: sent, can_wait: false });
        let copied = sent.next_offset.saturating_sub(behind.first.fetch_offset);
        let grown = sent.high_watermark.saturating_sub(behind.first.high_watermark);
        behind.can_wait = copied / i64::from(GAIN_MIN) >= grown;
        let SentRecords { next_offset, bytes, disk_pause, .. } = sent;
        // Otherwise the partitions that cannot wait would leave no budget to the others.
        if behind.can_wait {
            self.pieces.push_back(Piece { key, next_offset, bytes, sent_at: now });
        }
        if !disk_pause.is_zero() {
            // Partitions that cannot wait read during a pause. They must not prolong it for ever.
            self.paused_until.get_or_insert(now + disk_pause.min(PAUSE_MAX));
        }
    }

    /// The follower has stored a partition's records before this offset.
    pub(crate) fn note_stored(
        &mut self,
        key: Key,
        offset: i64,
        round_trip: Duration,
        now: Instant,
    ) {
        let Self { pieces, growth, quickest, .. } = self;
        pieces.retain(|piece| {
            if piece.key != key || piece.next_offset > offset {
                return true;
            }
            let took = now.saturating_duration_since(piece.sent_at);
            let least = *quickest.insert(quickest.map_or(took, |least| least.min(took)));
            // Half a round trip in the link's queue, and the wait for the flush before its own.
            let allowed = least * 2 - round_trip.min(least) / 2;
            *growth = adapted(*growth, piece.bytes, took, allowed).min(BUDGET_MAX - BUDGET_MIN);
            false
        });
    }

    /// Ends what has lasted long enough.
    pub(crate) fn pass_time(&mut self, now: Instant) {
        self.shared_until.take_if(|until| *until <= now);
        self.has_turn |= self.paused_until.take_if(|until| *until <= now).is_some();
        let old = self.pieces.partition_point(|piece| piece.sent_at + PIECE_AGE_MAX <= now);
        let bytes = self.pieces.drain(..old).map(|piece| piece.bytes).sum();
        self.growth = self.growth.saturating_sub(bytes);
    }

    /// `None` while nothing else needs the connection.
    fn budget(&self) -> Option<usize> {
        self.shared_until.map(|_| BUDGET_MIN + self.growth)
    }

    fn is_budget_spent(&self) -> bool {
        let spent = || self.pieces.iter().map(|piece| piece.bytes).sum::<usize>();
        self.budget().is_some_and(|budget| spent() >= budget)
    }

    fn can_wait(&self, key: Key) -> bool {
        self.behind.get(&key).is_some_and(|behind| behind.can_wait)
    }

    /// The limit for the next read of a partition.
    pub(crate) fn read_bytes_max(&self, key: Key) -> i32 {
        let budget = self.budget().filter(|_| self.can_wait(key));
        budget.and_then(|bytes| i32::try_from(bytes / PIECES_PER_BUDGET).ok()).unwrap_or(i32::MAX)
    }

    /// The partition has left the session.
    pub(crate) fn forget(&mut self, key: Key) {
        self.behind.remove(&key);
        self.pieces.retain(|piece| piece.key != key);
    }

    /// The partition's next read does not wait. Returns whether it was waiting: then the caller has
    /// it back from [`Self::defer`].
    pub(crate) fn hurry(&mut self, key: Key) -> bool {
        let behind = self.behind.get_mut(&key);
        behind.is_some_and(|behind| std::mem::take(&mut behind.can_wait))
            && (self.waiting.iter().position(|waiting| *waiting == key))
                .is_some_and(|at| self.waiting.remove(at).is_some())
    }

    /// Each response has a place for a waiting partition, since the others could fill them all.
    pub(crate) fn give_turn(&mut self) {
        self.has_turn = true;
    }

    /// Returns the partition that has waited longest, if it goes before all others now.
    pub(crate) fn take_turn(&mut self) -> Option<Key> {
        if std::mem::take(&mut self.has_turn) { self.next() } else { None }
    }

    /// Takes a partition that is due, if it can wait. [`Self::next`] returns it later.
    pub(crate) fn defer(&mut self, key: Key) -> bool {
        let can_wait = self.can_wait(key);
        if can_wait {
            self.waiting.push_back(key);
        }
        can_wait
    }

    pub(crate) fn next(&mut self) -> Option<Key> {
        if self.resumes_at().is_some() { None } else { self.waiting.pop_front() }
    }

    /// Until when partitions wait, unless the follower stores a piece before.
    pub(crate) fn resumes_at(&self) -> Option<Instant> {
        self.waiting.front()?;
        let oldest = self.pieces.front().filter(|_| self.is_budget_spent());
        self.paused_until.max(oldest.map(|piece| piece.sent_at + PIECE_AGE_MAX))
    }
}

#[cfg(test)]
mod tests;
