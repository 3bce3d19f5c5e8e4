//! Counts the memory that all connections of a server hold together. Brokers and coordinator
//! members use it for the replies and events that their clients have not read yet.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Connections report their memory in multiples of this, so that small messages, which are most of
/// them, do not touch the shared counter.
pub const UNIT_SIZE: usize = 4 * 1024;

/// The sum over all connections, in bytes. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct MemoryTotal(Arc<AtomicUsize>);

impl MemoryTotal {
    pub fn size(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// Adds a connection, which holds nothing yet.
    pub fn part(&self) -> HeldMemory {
        HeldMemory { total: self.clone(), size: 0 }
    }
}

/// The memory of one connection; subtracted from the total when dropped.
#[derive(Debug, Default)]
pub struct HeldMemory {
    total: MemoryTotal,
    size: usize,
}

impl HeldMemory {
    /// Reports that the connection now holds `size` bytes.
    pub fn set(&mut self, size: usize) {
        let size = size / UNIT_SIZE * UNIT_SIZE;
        if size > self.size {
            self.total.0.fetch_add(size - self.size, Ordering::Relaxed);
        } else if size < self.size {
            self.total.0.fetch_sub(self.size - size, Ordering::Relaxed);
        }
        self.size = size;
    }

    /// The bytes last reported, rounded down to a multiple of [`UNIT_SIZE`].
    pub fn size(&self) -> usize {
        self.size
    }

    pub fn total(&self) -> &MemoryTotal {
        &self.total
    }
}

impl Drop for HeldMemory {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_of_all_connections_is_summed_and_released() {
        let total = MemoryTotal::default();
        let (mut one, mut other) = (total.part(), total.part());
        one.set(UNIT_SIZE - 1);
        assert_eq!((one.size(), total.size()), (0, 0));
        one.set(49 * UNIT_SIZE);
        other.set(UNIT_SIZE + 1);
        assert_eq!(total.size(), 50 * UNIT_SIZE);
        one.set(10);
        assert_eq!(total.size(), UNIT_SIZE);
        drop(other);
        assert_eq!(total.size(), 0);
    }
}
