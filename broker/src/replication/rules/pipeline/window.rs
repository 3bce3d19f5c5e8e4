//! How many fetches of a connection a leader holds, and when it may answer the oldest with records.

use std::collections::VecDeque;
use std::time::Duration;

use super::{DEPTH_MAX, DISTANT_FROM_MS, LARGE_RESPONSE_BYTES, adapted};

/// One response can travel while the follower flushes the one before.
const DEPTH_MIN: usize = 2;

/// The records on their way are limited to those of this many full responses.
const FULL_RESPONSES_MAX: usize = 2;

/// They are also limited to this, or to what passes in two round trips and [`QUEUE_MS`]. More would
/// only queue up before the records of other partitions, and age the leader's proof that it leads.
const LIMIT_MIN_BYTES: usize = 2 * 1024 * 1024;
const QUEUE_MS: u64 = 20;

/// Small responses are spread over the round trip. Otherwise they would use all credits at its
/// start, and later records would wait for its end. Each also costs the follower a sync.
const RESPONSES_PER_ROUND_TRIP: u64 = 10;

/// After a quiet time, this many more responses need no interval.
const BURST: u64 = 2;

/// Timers cannot keep a shorter interval.
const INTERVAL_MIN_MICROS: u64 = 1_000;

/// Limits the effect of a wrong estimate of the round trip.
const INTERVAL_MAX_MICROS: u64 = 25_000;

/// The round trip is the shortest in this period and the one before, so it follows a new route.
const PERIOD_MS: u64 = 10_000;

#[derive(Debug, Default)]
pub struct Window {
    is_pipelined: bool,
    held: usize,
    /// This many of the held fetches precede one that must not wait.
    released: usize,
    answered: u64,
    /// The time and the bytes of records of each response that the follower has not confirmed.
    unconfirmed: VecDeque<(u64, usize)>,
    /// The limit's bytes above [`LIMIT_MIN_BYTES`].
    growth: usize,
    opens_at_micros: u64,
    /// The shortest round trips of the current and the previous period.
    shortest_ms: [Option<u64>; 2],
    period: u64,
}

/// A fetch, as far as the window is concerned.
#[derive(Clone, Copy, Debug)]
pub struct Arrival {
    /// The follower's earlier fetches without a response; `None` if it does not know the pipeline.
    pub unanswered: Option<usize>,
    pub may_wait: bool,
}

impl Window {
    pub fn arrive(&mut self, fetch: Arrival, now_ms: u64) {
        self.is_pipelined = fetch.unanswered.is_some();
        let on_their_way = fetch.unanswered.unwrap_or(0).saturating_sub(self.held);
        let confirmed = self.unconfirmed.len().saturating_sub(on_their_way);
        let allowed = Duration::from_millis(2 * self.round_trip_ms() + QUEUE_MS);
        let is_busy = self.is_busy();
        for (sent_at_ms, bytes) in self.unconfirmed.drain(..confirmed).filter(|_| is_busy) {
            let took = Duration::from_millis(now_ms.saturating_sub(sent_at_ms));
            self.growth = adapted(self.growth, bytes, took, allowed);
        }
        if !fetch.may_wait {
            self.released = self.held;
        }
        self.held += 1;
    }

    fn unconfirmed_bytes(&self) -> usize {
        self.unconfirmed.iter().map(|(_, bytes)| bytes).sum()
    }

    /// Whether so much of the limit is in use that it may be what sets the pace.
    fn is_busy(&self) -> bool {
        self.unconfirmed_bytes() >= (LIMIT_MIN_BYTES + self.growth) / 4
    }

    /// A fetch that is about to [`Self::arrive`] returns the time of a response.
    pub fn note_echo(&mut self, answered_at_ms: u64, now_ms: u64) {
        // A queue of its own making must not count as distance, or the limit would follow it up.
        let may_rise = self.growth == 0 || !self.is_busy();
        if may_rise && std::mem::replace(&mut self.period, now_ms / PERIOD_MS) != self.period {
            self.shortest_ms = [None, self.shortest_ms[0]];
        }
        let took_ms = now_ms.saturating_sub(answered_at_ms);
        self.shortest_ms[0] = Some(self.shortest_ms[0].map_or(took_ms, |ms| ms.min(took_ms)));
    }

    /// 0 until it is known.
    pub fn round_trip_ms(&self) -> u64 {
        self.shortest_ms.into_iter().flatten().min().unwrap_or(0)
    }

    /// How many fetches the follower should keep here; `None` if it does not know the pipeline.
    pub fn depth(&self) -> Option<usize> {
        let for_distance = usize::try_from(self.round_trip_ms()).unwrap_or(DEPTH_MAX);
        self.is_pipelined.then(|| for_distance.saturating_add(DEPTH_MIN).min(DEPTH_MAX))
    }

    /// Whether the oldest fetch has to be answered now, without another read.
    pub fn has_surplus(&self) -> bool {
        self.released > 0 || self.held > self.depth().unwrap_or(1)
    }

    /// The number of the next response.
    pub fn next_response(&self) -> u64 {
        self.answered
    }

    /// The oldest fetch reads nothing before this time.
    pub fn opens_at_ms(&self) -> u64 {
        self.opens_at_micros / 1000
    }

    /// The bytes of records that the next response may have, if the follower allows `max_bytes` in
    /// one. Its first batch may be larger. `None` while too much is on its way.
    pub fn room(&self, max_bytes: usize) -> Option<usize> {
        if !self.is_pipelined {
            return Some(max_bytes);
        }
        let unconfirmed = self.unconfirmed_bytes();
        let limit = max_bytes.saturating_mul(FULL_RESPONSES_MAX).min(LIMIT_MIN_BYTES + self.growth);
        let left = limit.saturating_sub(unconfirmed);
        (left > 0 || unconfirmed == 0).then_some(left.min(max_bytes))
    }

    /// The oldest fetch has its response.
    pub fn answer(&mut self, record_bytes: usize, now_ms: u64) {
        let interval = self.round_trip_ms().saturating_mul(1000) / RESPONSES_PER_ROUND_TRIP;
        let is_spaced = self.is_pipelined
            && self.round_trip_ms() >= DISTANT_FROM_MS
            && record_bytes < LARGE_RESPONSE_BYTES
            && !self.has_surplus();
        if is_spaced {
            let interval = interval.clamp(INTERVAL_MIN_MICROS, INTERVAL_MAX_MICROS);
            let earliest = (now_ms * 1000).saturating_sub(BURST * interval);
            self.opens_at_micros = self.opens_at_micros.max(earliest) + interval;
        }
        self.held = self.held.saturating_sub(1);
        self.released = self.released.saturating_sub(1);
        self.answered += 1;
        self.unconfirmed.push_back((now_ms, record_bytes));
    }
}

#[cfg(test)]
mod tests;
