//! Limits the memory of all requests in flight.
//!
//! A request takes all of its memory at once, and holds none while it waits, so requests cannot
//! block one another. [`frame_reader`](super::frame_reader) decides when to ask, and gives up on a
//! client that does not fill what it has taken.
//!
//! Requests of about the same size wait in order. The sizes share the memory evenly (fair
//! queueing): a crowd of huge requests does not stop small ones, nor the reverse.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use ottla_common::process::machine_memory::machine_memory;
use ottla_metadata::limits;
use parking_lot::Mutex;

/// The shared budget. Clones refer to the same one.
#[derive(Clone, Debug)]
pub(crate) struct MemoryBudget(Arc<Mutex<Pool>>);

#[derive(Debug)]
struct Pool {
    size: usize,
    used: usize,
    waiting: BTreeMap<Ticket, (usize, Waker)>,
    /// The turn of the last request that was served from the queue.
    turn: u64,
    /// The turn of the last request that has queued, by the binary logarithm of its size.
    last_turns: BTreeMap<u32, u64>,
    tickets: u64,
}

/// A place in the queue. Its memory is granted once it has left [`Pool::waiting`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Ticket {
    /// How many bytes each size will have received when this request is served.
    turn: u64,
    number: u64,
}

impl Pool {
    /// A request that is larger than the whole budget is served alone.
    fn fits(&self, size: usize) -> bool {
        self.used == 0 || self.used.saturating_add(size) <= self.size
    }

    fn enqueue(&mut self, size: usize, waker: Waker) -> Ticket {
        let last = self.last_turns.entry(size.max(1).ilog2()).or_default();
        *last = self.turn.max(*last).saturating_add(size as u64);
        self.tickets += 1;
        let ticket = Ticket { turn: *last, number: self.tickets };
        self.waiting.insert(ticket, (size, waker));
        ticket
    }

    /// Grants memory to the front of the queue.
    fn serve(&mut self) {
        while self.waiting.first_key_value().is_some_and(|(_, (size, _))| self.fits(*size))
            && let Some((ticket, (size, waker))) = self.waiting.pop_first()
        {
            self.used += size;
            self.turn = self.turn.max(ticket.turn);
            waker.wake();
        }
        if self.waiting.is_empty() {
            // Requests that left the queue unserved must not delay later ones.
            self.last_turns.clear();
        }
    }
}

impl MemoryBudget {
    pub(crate) fn new(size: usize) -> Self {
        Self(Arc::new(Mutex::new(Pool {
            size,
            used: 0,
            waiting: BTreeMap::new(),
            turn: 0,
            last_turns: BTreeMap::new(),
            tickets: 0,
        })))
    }

    /// A share of this machine's memory.
    pub(crate) fn of_this_machine() -> Self {
        Self::new(machine_memory().map_or(limits::REQUEST_MEMORY_MIN, |total| {
            let share = usize::try_from(total / limits::REQUEST_MEMORY_DIVISOR);
            share.unwrap_or(usize::MAX).max(limits::REQUEST_MEMORY_MIN)
        }))
    }

    /// Bytes that requests hold.
    pub(crate) fn used(&self) -> usize {
        self.0.lock().used
    }

    /// How many requests wait for memory.
    pub(crate) fn waiting(&self) -> usize {
        self.0.lock().waiting.len()
    }

    #[cfg(test)]
    pub(crate) fn available(&self) -> usize {
        self.size().saturating_sub(self.used())
    }

    /// The total size in bytes.
    #[cfg(test)]
    pub(crate) fn size(&self) -> usize {
        self.0.lock().size
    }

    pub(crate) fn account(&self) -> MemoryAccount {
        MemoryAccount { budget: self.clone(), queued: None, may_overdraw: false }
    }
}

/// One connection's access to the budget. It can wait for one reservation at a time.
#[derive(Debug)]
pub(crate) struct MemoryAccount {
    budget: MemoryBudget,
    /// The place and the size of the request that waits.
    queued: Option<(Ticket, usize)>,
    may_overdraw: bool,
}

impl MemoryAccount {
    /// Takes `size` bytes, or registers the task to be woken when it has them. The size must stay
    /// the same until this is ready or [`MemoryAccount::leave_queue`] is called.
    pub(crate) fn poll_reserve(
        &mut self,
        context: &mut Context<'_>,
        size: usize,
    ) -> Poll<Reservation> {
        let mut pool = self.budget.0.lock();
        if self.queued.is_none() {
            if self.may_overdraw || pool.waiting.is_empty() && pool.fits(size) {
                pool.used += size;
            } else {
                self.queued = Some((pool.enqueue(size, context.waker().clone()), size));
                pool.serve();
            }
        }
        if let Some((_, waker)) = self.queued.and_then(|(ticket, _)| pool.waiting.get_mut(&ticket))
        {
            waker.clone_from(context.waker());
            return Poll::Pending;
        }
        let size = self.queued.take().map_or(size, |(_, granted)| granted);
        Poll::Ready(Reservation { budget: Some(self.budget.clone()), size })
    }

    /// From now on requests are counted, but never wait.
    pub(crate) fn allow_overdraft(&mut self) {
        self.may_overdraw = true;
    }

    pub(crate) fn is_queued(&self) -> bool {
        self.queued.is_some()
    }

    /// Whether any request waits for memory.
    pub(crate) fn is_contended(&self) -> bool {
        self.budget.waiting() > 0
    }

    /// Stops waiting, and returns the memory if it has been granted meanwhile.
    pub(crate) fn leave_queue(&mut self) {
        let Some((ticket, size)) = self.queued.take() else { return };
        let mut pool = self.budget.0.lock();
        if pool.waiting.remove(&ticket).is_none() {
            pool.used -= size;
        }
        pool.serve();
    }
}

impl Drop for MemoryAccount {
    fn drop(&mut self) {
        self.leave_queue();
    }
}

/// Memory taken from the budget; returned on drop.
#[derive(Debug, Default)]
pub(crate) struct Reservation {
    budget: Option<MemoryBudget>,
    size: usize,
}

impl Reservation {
    pub(crate) fn size(&self) -> usize {
        self.size
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if let Some(budget) = &self.budget {
            let mut pool = budget.0.lock();
            pool.used -= self.size;
            pool.serve();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reserve(account: &mut MemoryAccount, size: usize) -> Option<Reservation> {
        match account.poll_reserve(&mut Context::from_waker(Waker::noop()), size) {
            Poll::Ready(reservation) => Some(reservation),
            Poll::Pending => None,
        }
    }

    #[test]
    fn a_request_holds_nothing_while_it_waits() {
        let budget = MemoryBudget::new(64);
        let (mut first, mut second) = (budget.account(), budget.account());
        let held = reserve(&mut first, 60).unwrap();
        assert!(reserve(&mut second, 8).is_none());
        assert_eq!((budget.used(), budget.waiting()), (60, 1));
        drop(held);
        assert_eq!(reserve(&mut second, 8).unwrap().size(), 8);
        assert_eq!((budget.used(), budget.waiting()), (0, 0));
    }

    #[test]
    fn a_connection_that_ends_frees_its_place_and_what_it_was_granted() {
        let budget = MemoryBudget::new(64);
        let held = reserve(&mut budget.account(), 64).unwrap();
        let mut accounts = [budget.account(), budget.account()];
        assert!(accounts.iter_mut().all(|account| reserve(account, 40).is_none()));
        drop(held);
        assert_eq!((budget.used(), budget.waiting()), (40, 1));
        drop(accounts);
        assert_eq!((budget.used(), budget.waiting()), (0, 0));
    }

    #[test]
    fn small_requests_pass_a_crowd_of_huge_ones_but_do_not_starve_it() {
        let budget = MemoryBudget::new(100);
        let mut small = budget.account();
        let mut held = reserve(&mut small, 10).unwrap();
        let mut crowd: Vec<_> = (0..50).map(|_| budget.account()).collect();
        assert!(crowd.iter_mut().all(|account| reserve(account, 100).is_none()));
        let mut passed = 0;
        // A small request is in flight at all times.
        while let Some(next) = reserve(&mut small, 10) {
            (held, passed) = (next, passed + 1);
            assert!(passed < 10);
        }
        drop(held);
        assert_eq!(passed, 9);
        drop(reserve(&mut crowd[0], 100).unwrap());
        assert!(reserve(&mut small, 10).is_some(), "it waits for one of them, not for all");
    }

    #[test]
    fn a_broker_does_not_wait_behind_clients() {
        let budget = MemoryBudget::new(64);
        let _held = reserve(&mut budget.account(), 64).unwrap();
        let mut follower = budget.account();
        follower.allow_overdraft();
        let _fetch = reserve(&mut follower, 8).unwrap();
        assert_eq!(budget.used(), 72);
    }

    #[test]
    fn the_machine_has_memory() {
        assert!(MemoryBudget::of_this_machine().size() >= limits::REQUEST_MEMORY_MIN);
    }
}
