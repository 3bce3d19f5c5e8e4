//! What the threads of a member say to each other: events for the driver, and jobs for the threads
//! that write the log, apply entries, and read and receive snapshots. The *driver* runs the raft
//! node: in one *round* it handles all queued events and hands out the jobs that result.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use ottla_common::types::MemberId;
use tokio::sync::OwnedSemaphorePermit;

use super::mailbox::Mailbox;
use super::messages::PeerMessage;
use super::node::{Input, Persist};
use super::raft::{ChunkReceived, ChunkWanted, Entry, SnapshotMeta};
use crate::storage::commit_mark::CommitMark;
use crate::tree::StateMachine;

/// An event for the driver.
#[derive(Debug)]
pub(crate) enum Event {
    Input(Input),
    /// A message from another member. The permit accounts for its memory until it is handled.
    Peer(MemberId, PeerMessage, Option<OwnedSemaphorePermit>),
    /// Requests of this member's clients wait in the proposal queue. Every round collects them.
    RequestsQueued,
    /// Time has passed: timeouts and heartbeats may be due.
    Tick,
    /// The log or the state machine has failed, and the member must stop.
    Failed(Arc<str>),
    Stop,
}

/// Up to this many bytes of a message or of entries count as short work, which may run inline.
pub(crate) const INLINE_SIZE_MAX: usize = 16 * 1024;

/// How much of an event's work its sender is ready to do itself.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Inline {
    /// The driver's round, which waits for nothing.
    Driver,
    /// Also applying what the round has committed, which waits for the lock of the state.
    DriverAndApply,
}

/// Handles the driver's queued events on the caller's thread, or has them handled on another.
pub(crate) trait RunInline: Send + Sync {
    fn run_inline(&self, inline: Inline);
}

/// The driver's mailbox, for senders that may run the driver themselves. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct EventQueue {
    pub(crate) mailbox: Mailbox<Event>,
    /// Not set in the simulator. Weak, since the driver owns some of the senders.
    runner: Arc<OnceLock<Weak<dyn RunInline>>>,
}

impl EventQueue {
    pub(crate) fn set_runner(&self, runner: Weak<dyn RunInline>) {
        let _ = self.runner.set(runner);
    }

    /// Queues an event, and handles it here if that is quick.
    pub(crate) fn send_inline(&self, event: Event, inline: Inline) {
        self.mailbox.send_deferred(event);
        match self.runner.get().and_then(Weak::upgrade) {
            Some(runner) => runner.run_inline(inline),
            None => self.mailbox.wake(),
        }
    }
}

/// A job for the log thread. Jobs run in order.
#[derive(Debug)]
pub(crate) enum LogJob {
    Persist(Persist),
    /// No kept snapshot needs the log before this index.
    Forget(u64),
    /// A received snapshot is complete: it replaces the log, and this state replaces the applied
    /// state.
    Install(SnapshotMeta, Box<StateMachine>),
    Stop,
}

/// A job for the apply thread. Jobs run in order.
#[derive(Debug)]
pub(crate) enum ApplyJob {
    Entries(Vec<Entry>),
    /// This member is the leader of `term`, and everything committed before is applied by now.
    Lead {
        term: u64,
    },
    /// Replace the state with that of a received snapshot.
    Install(SnapshotMeta, Box<StateMachine>),
    /// Another member needs a newer snapshot than there is, or an operator has requested one.
    TakeSnapshot,
    Stop,
}

/// A job for the thread of the snapshot files. Jobs run in order.
#[derive(Debug)]
pub(crate) enum SnapshotJob {
    /// A member needs a snapshot at `index_min` or later.
    Wanted {
        to: MemberId,
        index_min: u64,
    },
    /// Read a chunk to send.
    Read(ChunkWanted),
    /// Store a received chunk.
    Received(ChunkReceived),
    /// This member has taken a snapshot.
    Taken(SnapshotMeta),
    /// This member could not take a snapshot.
    Failed,
    /// Persist that the log is committed up to here.
    Committed(CommitMark),
    Stop,
}

/// The queue of the apply thread. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct ApplyQueue {
    jobs: Mailbox<ApplyJob>,
    /// The size of the entries that wait to be applied, in bytes. Above a limit the driver accepts
    /// no more entries, so that a slow state machine cannot fill the memory.
    backlog: Arc<AtomicUsize>,
}

impl ApplyQueue {
    pub(crate) fn send(&self, job: ApplyJob) {
        self.send_deferred(job);
        self.wake();
    }

    /// Queues a job without waking the thread.
    pub(crate) fn send_deferred(&self, job: ApplyJob) {
        if let ApplyJob::Entries(entries) = &job {
            self.backlog.fetch_add(entries_size(entries), Ordering::AcqRel);
        }
        self.jobs.send_deferred(job);
    }

    /// Wakes the thread if a job is queued.
    pub(crate) fn wake(&self) {
        self.jobs.wake();
    }

    /// For taking jobs. Entries that are sent this way would not count in the backlog.
    pub(crate) fn mailbox(&self) -> &Mailbox<ApplyJob> {
        &self.jobs
    }

    /// Subtracts applied entries of this size from the backlog. Returns the backlog before that,
    /// which tells whether the driver has stopped accepting entries and must be woken.
    pub(crate) fn applied(&self, size: usize) -> usize {
        self.backlog.fetch_sub(size, Ordering::AcqRel)
    }

    /// The size of the entries that wait to be applied, in bytes.
    pub(crate) fn backlog(&self) -> usize {
        self.backlog.load(Ordering::Acquire)
    }
}

/// The approximate memory that entries take, in bytes.
pub(crate) fn entries_size(entries: &[Entry]) -> usize {
    const ENTRY_OVERHEAD: usize = 64;
    entries.iter().map(|entry| ENTRY_OVERHEAD + entry.payload.len()).sum()
}
