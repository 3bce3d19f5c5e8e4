//! Limits the memory of responses that clients have requested but not read, over all connections.
//!
//! Kafka reads a connection's next request only when the last response is written, so each
//! connection holds one response. This broker pipelines requests, but only while their responses
//! are small, so a connection holds one large response as well. [`MemoryLeft`] says what changes
//! when all connections together hold a lot.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ottla_common::log_throttle::LogThrottle;
use ottla_common::process::held_memory::{HeldMemory, MemoryTotal};
use ottla_common::process::machine_memory::machine_memory;
use ottla_metadata::limits;

use super::{Close, ConnectionInfo};

/// How often clients that do not read are logged.
const LOGGED_EVERY: Duration = Duration::from_secs(10);

/// How much memory is left for responses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum MemoryLeft {
    /// Less than half is used: only the limits per connection apply.
    Plenty,
    /// Half is used: a connection with a large unread response starts no other request, as in
    /// Kafka, and is closed after [`limits::SCARCE_STALL_TIMEOUT`].
    Scarce,
    /// All is used: no client request is started, and clients that do not read are disconnected
    /// after [`limits::EXHAUSTED_STALL_TIMEOUT`].
    Exhausted,
}

/// The shared accounting. Clones refer to the same one.
#[derive(Clone, Debug)]
pub struct UnreadReplies(Arc<Accounting>);

#[derive(Debug)]
struct Accounting {
    size_max: usize,
    total: MemoryTotal,
    closed: AtomicU64,
    closings: LogThrottle,
}

impl UnreadReplies {
    /// Limits all connections together to `size_max` bytes.
    pub(crate) fn new(size_max: usize) -> Self {
        let closings = LogThrottle::new(LOGGED_EVERY);
        Self(Arc::new(Accounting {
            size_max,
            total: MemoryTotal::default(),
            closed: AtomicU64::new(0),
            closings,
        }))
    }

    /// Limits them to a share of this machine's memory.
    pub(crate) fn of_this_machine() -> Self {
        let share = machine_memory().unwrap_or(0) / limits::UNREAD_MEMORY_DIVISOR;
        Self::new(usize::try_from(share).unwrap_or(usize::MAX).max(limits::UNREAD_MEMORY_MIN))
    }

    /// Bytes in use.
    pub(crate) fn size(&self) -> usize {
        self.0.total.size()
    }

    /// Connections closed because their clients did not read.
    pub(crate) fn closed(&self) -> u64 {
        self.0.closed.load(Ordering::Relaxed)
    }

    pub(crate) fn supply(&self) -> MemoryLeft {
        match self.size() {
            size if size < self.0.size_max / 2 => MemoryLeft::Plenty,
            size if size < self.0.size_max => MemoryLeft::Scarce,
            _ => MemoryLeft::Exhausted,
        }
    }

    /// How many bytes of records a handler may read into a response now; `None` if it must wait.
    /// It counts them in a [`UnreadReplies::part`] until its connection has the response.
    pub fn records_allowance(&self) -> Option<usize> {
        let share = self.0.size_max / 100 * limits::RECORDS_MEMORY_PERCENT;
        let left = share.checked_sub(self.size()).filter(|left| *left > 0)?;
        Some(left.div_ceil(limits::RECORDS_ALLOWANCE_DIVISOR))
    }

    /// The part of one connection or handler.
    pub fn part(&self) -> HeldMemory {
        self.0.total.part()
    }

    /// Logs a connection that was closed because its client did not read, at most once per
    /// interval.
    pub(crate) fn log_closed(&self, info: &ConnectionInfo, close: &Close) {
        self.0.closed.fetch_add(1, Ordering::Relaxed);
        let (peer, listener) = (info.peer, &info.listener);
        match self.0.closings.count() {
            Some(closed) => {
                let unread_bytes = self.size();
                let text = format_args!("connection closed: {close}");
                tracing::warn!(%peer, %listener, closed, unread_bytes, "{text}");
            }
            None => tracing::debug!(%peer, %listener, "connection closed: {close}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_scarce_when_half_of_it_is_taken_and_exhausted_when_all_is() {
        let replies = UnreadReplies::new(100 << 10);
        let (mut one, mut other) = (replies.part(), replies.part());
        one.set(48 << 10);
        assert_eq!(replies.supply(), MemoryLeft::Plenty);
        other.set(4 << 10);
        assert_eq!((replies.supply(), replies.size()), (MemoryLeft::Scarce, 52 << 10));
        other.set(52 << 10);
        assert_eq!(replies.supply(), MemoryLeft::Exhausted);
        drop(other);
        assert_eq!(replies.supply(), MemoryLeft::Plenty);
    }

    #[test]
    fn a_crowd_of_members_gets_smaller_responses_and_leaves_room_for_others() {
        let replies = UnreadReplies::new(32 << 20);
        let mut members = Vec::new();
        while let Some(allowance) = replies.records_allowance() {
            let mut member = replies.part();
            // A response has at least one batch.
            member.set(allowance.max(16 << 10));
            members.push(member);
        }
        assert!(members.len() > 20, "{}", members.len());
        assert_eq!(replies.supply(), MemoryLeft::Scarce);
    }
}
