//! The memory for data that waits to be sent on all of a member's connections.
//!
//! Each connection may queue up to [`OUTBOX_SIZE_MAX`](crate::limits::OUTBOX_SIZE_MAX). When all
//! connections together exceed the limit, each may have only one response at a time, and clients
//! that do not read are disconnected.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ottla_common::log_throttle::LogThrottle;
use ottla_common::process::held_memory::{HeldMemory, MemoryTotal};
use ottla_common::process::machine_memory::machine_memory;

use crate::limits::{OUTBOXES_MEMORY_DIVISOR, OUTBOXES_MEMORY_MIN};

/// The shortest interval between log messages about clients that do not read.
const LOGGED_EVERY: Duration = Duration::from_secs(10);

/// The memory of all outboxes. Clones share it.
#[derive(Clone, Debug)]
pub struct OutboxMemory {
    total: MemoryTotal,
    size_max: usize,
    disconnects: Arc<LogThrottle>,
}

impl OutboxMemory {
    /// `size_max` limits the total of all outboxes, in bytes.
    pub fn new(size_max: usize) -> Self {
        let disconnects = Arc::new(LogThrottle::new(LOGGED_EVERY));
        Self { total: MemoryTotal::default(), size_max, disconnects }
    }

    /// Sets the limit to a share of the machine's memory.
    pub(crate) fn of_this_machine() -> Self {
        let share = machine_memory().unwrap_or(0) / OUTBOXES_MEMORY_DIVISOR;
        Self::new(usize::try_from(share).unwrap_or(usize::MAX).max(OUTBOXES_MEMORY_MIN))
    }

    /// Whether the limit is reached.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.total.size() >= self.size_max
    }

    /// Creates the account of one outbox.
    pub(super) fn part(&self) -> HeldMemory {
        self.total.part()
    }

    /// Logs that a client was disconnected because it did not read, unless another one was logged
    /// recently.
    pub(crate) fn log_disconnect(&self, peer: SocketAddr) {
        if let Some(disconnected) = self.disconnects.count() {
            let unread_bytes = self.total.size();
            tracing::warn!(
                %peer, disconnected, unread_bytes,
                "connection closed: the client does not read, and answers take too much memory"
            );
        }
    }
}
