//! The lock around a partition's role. A waiting change keeps new readers out, so that a stream of
//! appends cannot delay it. Only `read_recursive` bypasses the change, because its caller may
//! hold a read lock already and would deadlock.

use std::time::{Duration, Instant};

use parking_lot::{RecursiveRwLock, RecursiveRwLockReadGuard, RecursiveRwLockWriteGuard, RwLock};

pub(super) struct RoleLock<T> {
    /// Held while `role` is being locked, which by itself prefers readers.
    entry: RwLock<()>,
    role: RecursiveRwLock<T>,
}

impl<T> RoleLock<T> {
    pub(super) fn new(role: T) -> Self {
        Self { entry: RwLock::new(()), role: RecursiveRwLock::new(role) }
    }

    pub(super) fn read(&self) -> RecursiveRwLockReadGuard<'_, T> {
        let _entry = self.entry.read();
        self.role.read()
    }

    /// `None` while a change runs or waits.
    pub(super) fn try_read(&self) -> Option<RecursiveRwLockReadGuard<'_, T>> {
        let _entry = self.entry.try_read()?;
        self.role.try_read()
    }

    pub(super) fn read_recursive(&self) -> RecursiveRwLockReadGuard<'_, T> {
        self.role.read()
    }

    pub(super) fn write(&self) -> RecursiveRwLockWriteGuard<'_, T> {
        let _entry = self.entry.write();
        self.role.write()
    }

    pub(super) fn try_write_for(&self, wait: Duration) -> Option<RecursiveRwLockWriteGuard<'_, T>> {
        let deadline = Instant::now() + wait;
        let _entry = self.entry.try_write_until(deadline)?;
        self.role.try_write_until(deadline)
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    #[test]
    fn a_waiting_change_keeps_out_all_but_recursive_readers() {
        let lock = RoleLock::new(1);
        thread::scope(|scope| {
            let _reader = lock.read();
            scope.spawn(|| *lock.write() = 2);
            while lock.try_read().is_some() {
                thread::yield_now();
            }
            assert_eq!(*lock.read_recursive(), 1);
        });
        assert_eq!(*lock.read(), 2);
    }

    #[test]
    fn a_change_that_gives_up_admits_readers_again() {
        let lock = RoleLock::new(1);
        let _reader = lock.read();
        assert!(lock.try_write_for(Duration::from_millis(1)).is_none());
        assert!(lock.try_read().is_some());
    }
}
