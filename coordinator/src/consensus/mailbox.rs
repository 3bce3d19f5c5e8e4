//! The work queue of a thread. Sending never blocks, so that threads that feed each other cannot
//! deadlock. The queue itself is unbounded; the senders bound the work in flight (see `limits`).

use std::fmt;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

// `tests/mailbox.rs` compiles this file with the locks of loom.
use super::locks::{Condvar, Mutex, MutexGuard};

/// A queue for which one thread, its reader, waits. Clones share it.
pub(crate) struct Mailbox<T>(Arc<Shared<T>>);

struct Shared<T> {
    state: Mutex<State<T>>,
    arrived: Condvar,
}

struct State<T> {
    items: Vec<T>,
    /// Whether the reader waits and nobody has woken it yet: only then is waking it worth a system
    /// call.
    is_reader_asleep: bool,
}

impl<T> fmt::Debug for Mailbox<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mailbox").field("items", &self.state().items.len()).finish()
    }
}

impl<T> Clone for Mailbox<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> Default for Mailbox<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> Mailbox<T> {
    pub(crate) fn new() -> Self {
        let state = State { items: Vec::new(), is_reader_asleep: false };
        Self(Arc::new(Shared { state: Mutex::new(state), arrived: Condvar::new() }))
    }

    /// Queues an item and wakes the reader.
    pub(crate) fn send(&self, item: T) {
        self.send_deferred(item);
        self.wake();
    }

    /// Queues an item without waking the reader. It is handled in the same batch as the next item
    /// that is sent, after [`Mailbox::wake`], or when the reader would wait next.
    pub(crate) fn send_deferred(&self, item: T) {
        self.state().items.push(item);
    }

    /// Wakes the reader if an item is queued.
    pub(crate) fn wake(&self) {
        let mut state = self.state();
        let wakes = !state.items.is_empty() && std::mem::take(&mut state.is_reader_asleep);
        // The reader needs the lock as soon as it wakes.
        drop(state);
        if wakes {
            self.0.arrived.notify_one();
        }
    }

    /// Waits for at least one item.
    pub(crate) fn wait(&self) {
        let mut state = self.state();
        while state.items.is_empty() {
            state.is_reader_asleep = true;
            state = self.0.arrived.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
        state.is_reader_asleep = false;
    }

    /// Like [`Mailbox::wait`], but for at most `timeout`. Can return without an item before that.
    pub(crate) fn wait_at_most(&self, timeout: Duration) {
        let mut state = self.state();
        if state.items.is_empty() {
            state.is_reader_asleep = true;
            let waited = self.0.arrived.wait_timeout(state, timeout);
            (state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        }
        state.is_reader_asleep = false;
    }

    /// Waits for at least one item and takes all.
    pub(crate) fn take(&self) -> Vec<T> {
        self.wait();
        self.take_now()
    }

    /// Takes all queued items without waiting.
    pub(crate) fn take_now(&self) -> Vec<T> {
        std::mem::take(&mut self.state().items)
    }

    /// Takes all queued items if there are some and `wanted` agrees, which must not use the
    /// mailbox.
    pub(crate) fn take_if(&self, wanted: impl FnOnce(&[T]) -> bool) -> Option<Vec<T>> {
        let items = &mut self.state().items;
        (!items.is_empty() && wanted(items)).then(|| std::mem::take(items))
    }

    fn state(&self) -> MutexGuard<'_, State<T>> {
        // A panic cannot leave the state half changed.
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
