//! Limits the memory of all requests in flight. Memory is reserved as bytes arrive, never for a
//! size that a client merely announces, so a client can only hold memory that it has sent data for.

use std::sync::Arc;
use std::task::{Context, Poll};

use ottla_common::process::machine_memory::machine_memory;
use ottla_metadata::limits;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::PollSemaphore;

/// The bytes per semaphore permit.
const UNIT_SIZE: usize = 1024;

/// The shared budget. Clones refer to the same one.
#[derive(Clone, Debug)]
pub(crate) struct MemoryBudget {
    units: Arc<Semaphore>,
    #[cfg(test)]
    size: usize,
}

impl MemoryBudget {
    /// A budget of `size` bytes, but at least 1 KiB.
    pub(crate) fn new(size: usize) -> Self {
        let units = (size / UNIT_SIZE).clamp(1, Semaphore::MAX_PERMITS);
        Self {
            units: Arc::new(Semaphore::new(units)),
            #[cfg(test)]
            size: units * UNIT_SIZE,
        }
    }

    /// A share of this machine's memory.
    pub(crate) fn of_this_machine() -> Self {
        Self::new(machine_memory().map_or(limits::REQUEST_MEMORY_MIN, |total| {
            let share = usize::try_from(total / limits::REQUEST_MEMORY_DIVISOR);
            share.unwrap_or(usize::MAX).max(limits::REQUEST_MEMORY_MIN)
        }))
    }

    #[cfg(test)]
    pub(crate) fn available(&self) -> usize {
        self.units.available_permits() * UNIT_SIZE
    }

    /// The total size in bytes.
    #[cfg(test)]
    pub(crate) fn size(&self) -> usize {
        self.size
    }

    pub(crate) fn account(&self) -> MemoryAccount {
        MemoryAccount { units: PollSemaphore::new(Arc::clone(&self.units)) }
    }
}

/// One connection's access to the budget. It can wait for one reservation at a time.
#[derive(Debug)]
pub(crate) struct MemoryAccount {
    units: PollSemaphore,
}

impl MemoryAccount {
    /// Grows a reservation to at least `size` bytes, or registers the task to be woken when memory
    /// is available.
    pub(crate) fn poll_grow(
        &mut self,
        context: &mut Context<'_>,
        reservation: &mut Reservation,
        size: usize,
    ) -> Poll<()> {
        let Some(missing) = size.div_ceil(UNIT_SIZE).checked_sub(reservation.units()) else {
            return Poll::Ready(());
        };
        let Ok(missing) = u32::try_from(missing) else { return Poll::Pending };
        if missing == 0 {
            return Poll::Ready(());
        }
        match self.units.poll_acquire_many(context, missing) {
            Poll::Pending => Poll::Pending,
            // The semaphore is never closed.
            Poll::Ready(None) => Poll::Ready(()),
            Poll::Ready(Some(permit)) => {
                reservation.add(permit);
                Poll::Ready(())
            }
        }
    }
}

/// Memory taken from the budget; returned on drop.
#[derive(Debug, Default)]
pub(crate) struct Reservation {
    permit: Option<OwnedSemaphorePermit>,
}

impl Reservation {
    fn units(&self) -> usize {
        self.permit.as_ref().map_or(0, OwnedSemaphorePermit::num_permits)
    }

    #[cfg(test)]
    pub(crate) fn size(&self) -> usize {
        self.units() * UNIT_SIZE
    }

    fn add(&mut self, more: OwnedSemaphorePermit) {
        match &mut self.permit {
            Some(permit) => permit.merge(more),
            None => self.permit = Some(more),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use std::future::poll_fn;

    #[tokio::test]
    async fn a_reservation_grows_waits_and_is_given_back() {
        let budget = MemoryBudget::new(64 * 1024);
        let (mut first, mut second) = (budget.account(), budget.account());
        let (mut held, mut wanted) = (Reservation::default(), Reservation::default());

        poll_fn(|context| first.poll_grow(context, &mut held, 10)).await;
        assert_eq!(held.size(), 1024);
        poll_fn(|context| first.poll_grow(context, &mut held, 60 * 1024)).await;
        assert_eq!((held.size(), budget.available()), (60 * 1024, 4 * 1024));

        let waits = poll_fn(|context| {
            Poll::Ready(second.poll_grow(context, &mut wanted, 8 * 1024).is_pending())
        });
        assert!(waits.await);
        drop(held);
        poll_fn(|context| second.poll_grow(context, &mut wanted, 8 * 1024)).await;
        assert_eq!(wanted.size(), 8 * 1024);
        drop(wanted);
        assert_eq!(budget.available(), budget.size());
    }

    #[test]
    fn the_machine_has_memory() {
        assert!(MemoryBudget::of_this_machine().size() >= limits::REQUEST_MEMORY_MIN);
    }
}
