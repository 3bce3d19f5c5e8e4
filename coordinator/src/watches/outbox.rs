//! The queue of data to be sent on one connection: replies, watch events and subscription frames,
//! in first-in first-out order. So a watch event arrives before any reply that shows the change.
//!
//! The reply to a write is queued a moment after the write was applied, when later changes may
//! already have been applied too. Their events are held back until that reply is queued, because
//! ZooKeeper guarantees its clients that they see everything in zxid order.
//!
//! Queuing never blocks, so it is possible while holding the state's lock. Callers that can wait
//! call [`Outbox::room`] first. Watch events cannot wait: if there are too many, the connection is
//! closed.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Waker};

use ottla_common::coordination::protocol::{
    Acl, CoordinationError, MemberStatus, OpResult, Stat, WatchEvent,
};
use ottla_common::process::held_memory::HeldMemory;
use ottla_common::types::Zxid;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::outbox_memory::OutboxMemory;
use crate::limits::{OUTBOX_SIZE_MAX, WATCH_BACKLOG_MAX, WATCH_EVENTS_QUEUED_MAX};
use crate::tree::{Change, Identity, Node};

/// Something to send. Nodes are shared, and copied only when a front end encodes them.
#[derive(Clone, Debug)]
pub enum Outgoing {
    /// The response to a request.
    Reply {
        /// The xid of the request.
        xid: u64,
        /// The zxid of the write, or of the state that a read saw.
        zxid: Zxid,
        result: Result<Answer, CoordinationError>,
    },
    Watch(WatchEvent),
    /// A page of a subscription's snapshot.
    Snapshot {
        /// The xid of the subscription's request.
        subscription: u64,
        /// The zxid of the state that the snapshot shows.
        zxid: Zxid,
        nodes: Vec<(String, Arc<Node>)>,
        /// Whether this is the last page.
        last: bool,
    },
    /// Changes with the same zxid, for a subscription.
    Changes {
        /// The xid of the subscription's request.
        subscription: u64,
        zxid: Zxid,
        /// All changes of that zxid, or some of them.
        changes: Vec<Change>,
        /// Whether these are the last ones of that zxid.
        last: bool,
    },
}

/// The result of a successful request.
#[derive(Clone, Debug)]
pub enum Answer {
    /// Success without a result.
    Done,
    /// The result of a write.
    Written(OpResult),
    /// The results of a multi.
    Multi(Vec<OpResult>),
    /// A node whose data was requested.
    Data(Arc<Node>),
    /// The stat of a node, if it exists.
    Exists(Option<Stat>),
    /// A node whose children were requested.
    Children(Arc<Node>),
    /// An access list, as far as the session may see it.
    Acl(Vec<Acl>, Stat),
    /// The paths of ephemeral nodes.
    Ephemerals(Vec<String>),
    /// A number of nodes.
    Count(u64),
    /// The identities that a connection has authenticated.
    Identities(Arc<[Identity]>),
    /// A SASL token.
    Token(Vec<u8>),
    /// The results of several reads.
    Many(Vec<Result<Answer, CoordinationError>>),
    Status(Box<MemberStatus>),
    /// The readings of clients' clocks.
    Clocks(Vec<i64>),
    /// A subscription was accepted.
    Subscribed {
        /// Whether it resumes at the requested zxid.
        resumed: bool,
    },
}

/// The queue of one connection. Clones share it.
#[derive(Clone, Debug)]
pub struct Outbox(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    queue: Mutex<Queue>,
    memory: OutboxMemory,
    /// Notified when something was queued, or the connection must close.
    filled: Notify,
    /// Notified when something was taken, or the connection must close.
    drained: Notify,
}

#[derive(Debug, Default)]
struct Queue {
    waiting: VecDeque<Outgoing>,
    /// The approximate size of `waiting`, in bytes.
    size: usize,
    /// Bytes that were taken from the queue, but not accepted by the client yet.
    sending: usize,
    /// Accounts for `size` and `sending` in the memory of all outboxes.
    held: HeldMemory,
    /// The number of watch events in `waiting` and `held_back`.
    watch_events: usize,
    /// The number of this connection's writes whose replies are not queued yet.
    writes: usize,
    /// Watch events that arrived during such a write. Their changes may be later than the write.
    held_back: VecDeque<Outgoing>,
    /// The task that waits for the oldest write. Woken when an event is held back, so that it calls
    /// `look_at_held`.
    holder: Option<Waker>,
    closed: Option<Closed>,
}

impl Queue {
    /// Accepts nothing more, and drops held-back events, since their changes may be later than the
    /// session's end.
    fn close(&mut self, closed: Closed) {
        self.closed.get_or_insert(closed);
        self.watch_events -= self.held_back.len();
        self.held_back.clear();
    }

    /// Appends something to the queue and counts its size.
    fn add(&mut self, outgoing: Outgoing) {
        self.size += size_of(&outgoing);
        self.held.set(self.size + self.sending);
        self.waiting.push_back(outgoing);
    }

    /// Releases the held-back events of changes up to the zxid `last`.
    fn release(&mut self, last: Zxid) {
        let later = |one: &Outgoing| matches!(one, Outgoing::Watch(event) if event.zxid > last);
        while self.held_back.front().is_some_and(|event| !later(event)) {
            self.held_back.pop_front().into_iter().for_each(|event| self.add(event));
        }
    }
}

/// Why a connection is closed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Closed {
    /// The client asked for it, or is gone.
    Quietly,
    /// The client receives this error.
    Because(CoordinationError),
}

impl Outbox {
    /// Creates an empty queue whose size counts towards `memory`.
    pub fn new(memory: &OutboxMemory) -> Self {
        let queue = Mutex::new(Queue { held: memory.part(), ..Queue::default() });
        let (filled, drained) = (Notify::new(), Notify::new());
        Self(Arc::new(Shared { queue, memory: memory.clone(), filled, drained }))
    }

    /// The memory that all outboxes share.
    pub fn memory(&self) -> &OutboxMemory {
        &self.0.memory
    }

    /// Sets how many bytes were taken from the queue, but not accepted by the client yet.
    pub(crate) fn set_sending(&self, size: usize) {
        let mut queue = self.0.queue.lock();
        queue.sending = size;
        let held = queue.size + size;
        queue.held.set(held);
        drop(queue);
        if size == 0 {
            self.0.drained.notify_waiters();
        }
    }

    /// Queues something. Drops it if the connection is closing.
    pub fn put(&self, outgoing: Outgoing) {
        let mut queue = self.0.queue.lock();
        if queue.closed.is_some() {
            return;
        }
        if let Outgoing::Watch(_) = outgoing {
            let is_behind = queue.size > WATCH_BACKLOG_MAX && self.0.memory.is_exhausted();
            if queue.watch_events == WATCH_EVENTS_QUEUED_MAX || is_behind {
                let limit = match is_behind {
                    true => format!("{WATCH_BACKLOG_MAX} bytes that wait to be read"),
                    false => format!("{WATCH_EVENTS_QUEUED_MAX} watch events that wait to be read"),
                };
                drop(queue);
                return self.close(Closed::Because(CoordinationError::LimitReached { limit }));
            }
            queue.watch_events += 1;
            if queue.writes > 0 {
                queue.held_back.push_back(outgoing);
                let holder = queue.holder.take();
                drop(queue);
                return holder.into_iter().for_each(Waker::wake);
            }
        }
        queue.add(outgoing);
        drop(queue);
        self.0.filled.notify_one();
    }

    /// Announces a write of this connection. Must be called before it is proposed, and be followed
    /// by [`Outbox::put_written`].
    pub(crate) fn expect_written(&self) {
        self.0.queue.lock().writes += 1;
    }

    /// Queues the reply to a write: after the events of all changes up to that write, and before
    /// those of later changes. With `closed`, it is the last thing that the client receives.
    pub(crate) fn put_written(&self, reply: Outgoing, closed: Option<Closed>) {
        let mut queue = self.0.queue.lock();
        queue.writes = queue.writes.saturating_sub(1);
        if let Outgoing::Reply { zxid, .. } = reply
            && queue.closed.is_none()
        {
            queue.release(zxid);
            queue.add(reply);
        }
        match closed {
            Some(closed) => queue.close(closed),
            None if queue.writes == 0 => queue.release(Zxid(i64::MAX)),
            None => {}
        }
        let is_closed = queue.closed.is_some();
        drop(queue);
        self.0.filled.notify_one();
        if is_closed {
            self.0.drained.notify_waiters();
        }
    }

    /// Releases the held-back events if the connection's oldest pending write is not applied yet:
    /// then they all belong to earlier changes. The task that waits for the write's outcome must
    /// call this, and again whenever it is woken.
    pub(crate) fn look_at_held(&self, context: &Context<'_>, is_applied: impl FnOnce() -> bool) {
        let mut queue = self.0.queue.lock();
        if !queue.held_back.is_empty() && !is_applied() {
            queue.release(Zxid(i64::MAX));
            self.0.filled.notify_one();
        }
        if !queue.holder.as_ref().is_some_and(|holder| holder.will_wake(context.waker())) {
            queue.holder = Some(context.waker().clone());
        }
    }

    /// Closes the connection once everything queued is sent. Only the first reason counts.
    pub fn close(&self, closed: Closed) {
        self.0.queue.lock().close(closed);
        self.0.filled.notify_one();
        self.0.drained.notify_waiters();
    }

    /// Whether so much is queued that the client must read first.
    pub fn is_full(&self) -> bool {
        self.0.is_full(&self.0.queue.lock())
    }

    /// Waits until there is room in the queue. Returns false if the connection is closing.
    pub async fn room(&self) -> bool {
        loop {
            let drained = self.0.drained.notified();
            {
                let queue = self.0.queue.lock();
                if queue.closed.is_some() {
                    return false;
                }
                if !self.0.is_full(&queue) {
                    return true;
                }
            }
            drained.await;
        }
    }

    /// Waits for something to send and takes about `size` bytes of it. Returns `None` when the
    /// connection is closing and everything was taken. Only for the one task that sends.
    pub async fn take(&self, size: usize) -> Option<Vec<Outgoing>> {
        loop {
            {
                let mut queue = self.0.queue.lock();
                let mut taken = Vec::new();
                queue.take(size, &mut taken);
                if !taken.is_empty() {
                    drop(queue);
                    self.0.drained.notify_waiters();
                    return Some(taken);
                }
                if queue.closed.is_some() {
                    return None;
                }
            }
            self.0.filled.notified().await;
        }
    }

    /// Takes about `size` bytes without waiting, and appends them to `taken`. Returns whether more
    /// may follow.
    pub(crate) fn take_now(&self, size: usize, taken: &mut Vec<Outgoing>) -> bool {
        let mut queue = self.0.queue.lock();
        queue.take(size, taken);
        let lives = queue.closed.is_none() || !queue.waiting.is_empty();
        drop(queue);
        if !taken.is_empty() {
            self.0.drained.notify_waiters();
        }
        lives
    }

    /// Releases the queue's buffer if the queue is empty.
    pub fn rest(&self) {
        let mut queue = self.0.queue.lock();
        if queue.waiting.is_empty() {
            queue.waiting = VecDeque::new();
        }
    }

    /// Waits until something is queued or the connection is closing. Only for the one task that
    /// sends.
    pub(crate) async fn until_filled(&self) {
        loop {
            {
                let queue = self.0.queue.lock();
                if !queue.waiting.is_empty() || queue.closed.is_some() {
                    return;
                }
            }
            self.0.filled.notified().await;
        }
    }

    /// The reason why the connection is closing, if it is.
    pub fn closed(&self) -> Option<Closed> {
        self.0.queue.lock().closed.clone()
    }

    /// Waits until the connection is closing.
    pub async fn until_closed(&self) {
        loop {
            let drained = self.0.drained.notified();
            if self.0.queue.lock().closed.is_some() {
                return;
            }
            drained.await;
        }
    }
}

impl Shared {
    /// While the memory of all outboxes is exhausted, any that holds some of it counts as full.
    fn is_full(&self, queue: &Queue) -> bool {
        queue.size >= OUTBOX_SIZE_MAX || (queue.held.size() > 0 && self.memory.is_exhausted())
    }
}

impl Queue {
    fn take(&mut self, size: usize, taken: &mut Vec<Outgoing>) {
        let mut taken_size = 0;
        while taken_size < size {
            let Some(outgoing) = self.waiting.pop_front() else { break };
            taken_size += size_of(&outgoing);
            if let Outgoing::Watch(_) = outgoing {
                self.watch_events -= 1;
            }
            taken.push(outgoing);
        }
        self.size -= taken_size;
        self.held.set(self.size + self.sending);
    }
}

/// The approximate size in bytes, on the wire and in memory.
fn size_of(outgoing: &Outgoing) -> usize {
    HEAD_SIZE
        + match outgoing {
            Outgoing::Reply { result: Ok(answer), .. } => size_of_answer(answer),
            Outgoing::Reply { result: Err(_), .. } => 0,
            Outgoing::Watch(event) => event.path.len(),
            Outgoing::Snapshot { nodes, .. } => {
                nodes.iter().map(|(path, node)| HEAD_SIZE + path.len() + node.data().len()).sum()
            }
            Outgoing::Changes { changes, .. } => changes.iter().map(Change::size).sum(),
        }
}

/// The overhead of each item, in bytes.
const HEAD_SIZE: usize = 128;

fn size_of_answer(answer: &Answer) -> usize {
    match answer {
        Answer::Data(node) => node.data().len(),
        Answer::Children(node) => node.children.len() * 32,
        Answer::Multi(results) => results.len() * HEAD_SIZE,
        Answer::Ephemerals(paths) => paths.iter().map(|path| path.len() + 8).sum(),
        Answer::Many(answers) => {
            answers.iter().flatten().map(|answer| HEAD_SIZE + size_of_answer(answer)).sum()
        }
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use ottla_common::coordination::protocol::WatchEventKind;

    use super::*;

    fn outbox() -> Outbox {
        Outbox::new(&OutboxMemory::new(usize::MAX))
    }

    fn event() -> Outgoing {
        let (kind, path) = (WatchEventKind::NodeCreated, "/a".to_owned());
        Outgoing::Watch(WatchEvent { kind, path, zxid: Zxid(1) })
    }

    fn reply(xid: u64, size: usize) -> Outgoing {
        let answer = Answer::Ephemerals(vec!["x".repeat(size)]);
        Outgoing::Reply { xid, zxid: Zxid(1), result: Ok(answer) }
    }

    #[test]
    fn what_went_in_first_comes_out_first_and_the_end_comes_last() {
        let outbox = outbox();
        assert!(outbox.take(1).now_or_never().is_none());
        outbox.put(reply(1, 0));
        outbox.put(event());
        outbox.put(reply(2, 0));
        outbox.close(Closed::Quietly);
        outbox.put(reply(3, 0));
        let taken = outbox.take(usize::MAX).now_or_never().unwrap().unwrap();
        assert!(matches!(
            taken[..],
            [Outgoing::Reply { xid: 1, .. }, Outgoing::Watch(_), Outgoing::Reply { xid: 2, .. }]
        ));
        assert!(outbox.take(1).now_or_never().unwrap().is_none());
    }

    #[test]
    fn an_event_does_not_wait_for_a_write_that_is_not_applied() {
        let outbox = outbox();
        outbox.expect_written();
        outbox.put(event());
        let context = Context::from_waker(Waker::noop());
        outbox.look_at_held(&context, || true);
        assert!(outbox.take(1).now_or_never().is_none(), "its change may be a later one");
        outbox.look_at_held(&context, || false);
        assert!(matches!(
            outbox.take(1).now_or_never().unwrap().unwrap()[..],
            [Outgoing::Watch(_)]
        ));
    }

    #[test]
    fn there_is_room_again_when_enough_was_taken() {
        let outbox = outbox();
        assert_eq!(outbox.room().now_or_never(), Some(true));
        for xid in 0..3 {
            outbox.put(reply(xid, OUTBOX_SIZE_MAX / 2));
        }
        assert!(outbox.is_full() && outbox.room().now_or_never().is_none());
        outbox.take(1).now_or_never().unwrap().unwrap();
        outbox.take(1).now_or_never().unwrap().unwrap();
        assert_eq!(outbox.room().now_or_never(), Some(true));
        outbox.close(Closed::Quietly);
        assert_eq!(outbox.room().now_or_never(), Some(false));
    }

    #[test]
    fn a_client_that_does_not_read_its_events_is_cut_off() {
        let outbox = outbox();
        for _ in 0..WATCH_EVENTS_QUEUED_MAX {
            outbox.put(event());
        }
        assert_eq!(outbox.closed(), None);
        outbox.put(event());
        let closed = outbox.closed();
        assert!(matches!(closed, Some(Closed::Because(CoordinationError::LimitReached { .. }))));
    }

    #[test]
    fn when_memory_is_used_up_a_connection_has_one_answer_at_a_time() {
        let memory = OutboxMemory::new(1024 * 1024);
        let (idle, busy) = (Outbox::new(&memory), Outbox::new(&memory));
        busy.put(reply(1, 500_000));
        assert!(!busy.is_full(), "there is memory for more");
        busy.put(reply(2, 600_000));
        assert!(busy.is_full() && memory.is_exhausted());
        assert_eq!(idle.room().now_or_never(), Some(true), "who has read everything may ask");
        busy.take(usize::MAX).now_or_never().unwrap().unwrap();
        busy.set_sending(1_100_000);
        assert!(busy.is_full(), "it was taken out, but the client has not accepted it");
        busy.set_sending(0);
        assert!(!busy.is_full() && !memory.is_exhausted());
        busy.put(reply(3, 2_000_000));
        drop(busy);
        assert!(!memory.is_exhausted(), "who is gone holds nothing");
    }

    #[test]
    fn a_client_that_lets_events_pile_up_is_cut_off_when_memory_is_used_up() {
        let memory = OutboxMemory::new(4 * WATCH_BACKLOG_MAX);
        let (slow, other) = (Outbox::new(&memory), Outbox::new(&memory));
        slow.put(reply(1, 2 * WATCH_BACKLOG_MAX));
        slow.put(event());
        assert_eq!(slow.closed(), None);
        other.put(reply(1, 2 * WATCH_BACKLOG_MAX));
        slow.put(event());
        assert!(matches!(slow.closed(), Some(Closed::Because(_))));
    }
}
