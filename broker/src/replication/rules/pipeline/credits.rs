//! When a follower sends its next fetch.
//!
//! Each response uses up a credit. The follower returns it when the records are on disk, so that
//! one request both reports the flush and asks for more. News never waits for a credit: the leader
//! answers a surplus fetch with an empty response, which is not replaced.

use std::collections::VecDeque;

use super::{DEPTH_MAX, LARGE_RESPONSE_BYTES};

/// Room for the credits and for the reports of a round trip. A connection allows more.
const UNANSWERED_MAX: usize = 3 * DEPTH_MAX;

/// Without a pipeline: the fetch that the leader holds, and one that ends its wait.
const UNPIPELINED_MAX: usize = 2;

/// How long a credit waits for a flush. A slow disk must not stop the transfer, nor the fetches
/// that prove to the leader that it still leads.
const WITHHELD_MAX_MS: u64 = 5;

/// The fetches of one connection. `Flush` identifies records that are on their way to the disk.
#[derive(Debug)]
pub struct Credits<Flush> {
    leader: Leader,
    unanswered: usize,
    /// Each with the time at which it is returned at the latest.
    withheld: VecDeque<(u64, Flush)>,
    /// The leader may wait to hear that records have arrived.
    owes_receipt: bool,
}

#[derive(Clone, Copy, Debug)]
enum Leader {
    /// Further fetches need the session ID of the first response.
    Unheard,
    Unpipelined,
    Holds(usize),
}

/// A response that the follower has applied.
pub struct Taken<Flush> {
    /// How many fetches the leader holds; `None` if it does not know the pipeline.
    pub depth: Option<usize>,
    pub record_bytes: usize,
    /// The flush that the leader waits for, if any.
    pub flush: Option<Flush>,
}

impl<Flush> Default for Credits<Flush> {
    fn default() -> Self {
        let withheld = VecDeque::new();
        Self { leader: Leader::Unheard, unanswered: 0, withheld, owes_receipt: false }
    }
}

impl<Flush> Credits<Flush> {
    /// Whether news can be sent now.
    pub fn has_room(&self) -> bool {
        self.unanswered
            < match self.leader {
                Leader::Unheard => 1,
                Leader::Unpipelined => UNPIPELINED_MAX,
                Leader::Holds(_) => UNANSWERED_MAX,
            }
    }

    /// Whether a fetch is due although there is no news.
    pub fn is_due(&self) -> bool {
        let depth = match self.leader {
            Leader::Unheard | Leader::Unpipelined => 1,
            Leader::Holds(depth) => depth,
        };
        self.owes_receipt || self.unanswered + self.withheld.len() < depth
    }

    /// Counts a fetch. Returns how many earlier ones are unanswered, which it tells the leader.
    pub fn send(&mut self) -> usize {
        self.owes_receipt = false;
        self.unanswered += 1;
        self.unanswered - 1
    }

    pub fn take(&mut self, response: Taken<Flush>, now_ms: u64) {
        let Taken { depth, record_bytes, flush } = response;
        let holds = |depth: usize| Leader::Holds(depth.clamp(1, DEPTH_MAX));
        self.leader = depth.map_or(Leader::Unpipelined, holds);
        self.unanswered = self.unanswered.saturating_sub(1);
        match flush.filter(|_| depth.is_some() && record_bytes < LARGE_RESPONSE_BYTES) {
            Some(flush) => self.withheld.push_back((now_ms + WITHHELD_MAX_MS, flush)),
            None => self.owes_receipt |= record_bytes > 0,
        }
    }

    /// Frees the credits whose flushes have ended, or have taken too long.
    pub fn release(&mut self, now_ms: u64, has_ended: impl Fn(&Flush) -> bool) {
        let before = self.withheld.len();
        self.withheld.retain(|(until_ms, flush)| now_ms < *until_ms && !has_ended(flush));
        self.owes_receipt |= self.withheld.len() < before;
    }

    /// When [`Self::release`] frees a credit at the latest.
    pub fn next_release_ms(&self) -> Option<u64> {
        self.withheld.front().map(|(until_ms, _)| *until_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn send_due(credits: &mut Credits<u8>) -> usize {
        std::iter::from_fn(|| (credits.has_room() && credits.is_due()).then(|| credits.send()))
            .count()
    }

    fn filled(depth: Option<usize>) -> Credits<u8> {
        let mut credits = Credits::default();
        assert_eq!(send_due(&mut credits), 1);
        assert!(!credits.has_room());
        credits.take(Taken { depth, record_bytes: 0, flush: None }, 0);
        assert_eq!(send_due(&mut credits), depth.unwrap_or(1));
        credits
    }

    #[test]
    fn a_credit_returns_with_its_flush_or_after_a_short_wait() {
        let mut credits = filled(Some(4));
        for flush in 0..3 {
            credits.take(Taken { depth: Some(4), record_bytes: 9, flush: Some(flush) }, 100);
        }
        assert_eq!(send_due(&mut credits), 0);
        credits.release(100, |flush| *flush < 2);
        assert_eq!(send_due(&mut credits), 2);
        credits.release(credits.next_release_ms().unwrap(), |_| false);
        assert_eq!((send_due(&mut credits), credits.next_release_ms()), (1, None));
    }

    #[test]
    fn news_needs_no_credit_and_its_empty_response_is_not_replaced() {
        for (depth, most) in [(Some(4), UNANSWERED_MAX), (None, UNPIPELINED_MAX)] {
            let mut credits = filled(depth);
            let sent = std::iter::from_fn(|| credits.has_room().then(|| credits.send()));
            assert_eq!(sent.last(), Some(most - 1));
            credits.take(Taken { depth, record_bytes: 0, flush: None }, 0);
            assert_eq!(send_due(&mut credits), 0);
        }
    }

    #[test]
    fn large_responses_and_those_of_an_older_leader_do_not_wait_for_the_disk() {
        for (depth, record_bytes) in [(Some(4), LARGE_RESPONSE_BYTES), (None, 9)] {
            let mut credits = filled(depth);
            credits.send();
            credits.take(Taken { depth, record_bytes, flush: Some(0) }, 0);
            assert_eq!(send_due(&mut credits), 1);
        }
    }
}
