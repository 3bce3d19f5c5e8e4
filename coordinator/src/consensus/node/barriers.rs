//! Read barriers: reads that must see everything any member has acknowledged before them.
//!
//! At most one request to the leader is in flight. Its response serves all reads that began before
//! it was sent; later ones wait for the next request.

/// The reads that wait to learn how far this member must apply.
#[derive(Debug)]
pub(crate) struct Barriers {
    retry_ms: u64,
    request_timeout_ms: u64,
    /// The reads for the next request.
    waiting: Vec<Waiting>,
    under_way: Option<UnderWay>,
    next_number: u64,
    done: Vec<(u64, Option<u64>)>,
}

#[derive(Clone, Copy, Debug)]
struct Waiting {
    id: u64,
    since_ms: u64,
}

#[derive(Debug)]
struct UnderWay {
    number: u64,
    sent_ms: u64,
    waiting: Vec<Waiting>,
}

impl Barriers {
    /// Numbers the requests from `first_number`, which is random, so that a response to an earlier
    /// process of this member matches none.
    pub(crate) fn new(first_number: u64, retry_ms: u64, request_timeout_ms: u64) -> Self {
        Self {
            retry_ms,
            request_timeout_ms,
            waiting: Vec::new(),
            under_way: None,
            next_number: first_number,
            done: Vec::new(),
        }
    }

    pub(crate) fn add(&mut self, ids: Vec<u64>, now_ms: u64) {
        self.waiting.extend(ids.into_iter().map(|id| Waiting { id, since_ms: now_ms }));
    }

    /// Returns the number of the next request to send to the leader, if one is due. The leader must
    /// be known.
    pub(crate) fn take_request(&mut self, now_ms: u64) -> Option<u64> {
        if let Some(under_way) = &self.under_way {
            if now_ms < under_way.sent_ms + self.retry_ms {
                return None;
            }
            self.recall();
        }
        if self.waiting.is_empty() {
            return None;
        }
        let (number, waiting) = (self.next_number, std::mem::take(&mut self.waiting));
        self.next_number += 1;
        self.under_way = Some(UnderWay { number, sent_ms: now_ms, waiting });
        Some(number)
    }

    /// Abandons the request in flight, because it may be lost, or was sent to a former leader. Its
    /// reads go with the next one.
    pub(crate) fn recall(&mut self) {
        if let Some(under_way) = self.under_way.take() {
            self.waiting.splice(0..0, under_way.waiting);
        }
    }

    /// Handles the leader's response.
    pub(crate) fn answered(&mut self, number: u64, index: u64) {
        if let Some(under_way) = self.under_way.take_if(|under_way| under_way.number == number) {
            let waiting = under_way.waiting.iter();
            self.done.extend(waiting.map(|waiting| (waiting.id, Some(index))));
        }
    }

    pub(crate) fn is_under_way(&self, number: u64) -> bool {
        self.under_way.as_ref().is_some_and(|under_way| under_way.number == number)
    }

    /// Fails the reads that have waited too long.
    pub(crate) fn expire(&mut self, now_ms: u64) {
        let is_late = |waiting: &Waiting| now_ms >= waiting.since_ms + self.request_timeout_ms;
        let under_way = self.under_way.as_mut().map(|under_way| &mut under_way.waiting);
        for waiting in under_way.into_iter().chain([&mut self.waiting]) {
            let late = waiting.extract_if(.., |waiting| is_late(waiting));
            self.done.extend(late.map(|waiting| (waiting.id, None)));
        }
    }

    /// Takes the finished reads, each with the index to apply up to; `None` if no leader responded
    /// in time.
    pub(crate) fn take_done(&mut self) -> Vec<(u64, Option<u64>)> {
        std::mem::take(&mut self.done)
    }
}
