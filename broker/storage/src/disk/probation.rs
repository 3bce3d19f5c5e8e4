//! For how long something that has failed, such as a disk, must work before it is trusted again.
//! This keeps leaders from moving back and forth. Pure.

/// A probation lasts one timeout, and twice as long after each relapse, up to this many.
const TIMEOUTS_MAX: u64 = 16;

/// Relapses are forgotten after this many timeouts without a failure.
const MEMORY_TIMEOUTS: u64 = 100;

#[derive(Clone, Copy, Debug, Default)]
pub struct Probation {
    working_ms: u64,
    needed_ms: u64,
}

impl Probation {
    /// True from a failure until the thing has worked for long enough.
    pub fn is_running(&self) -> bool {
        self.working_ms < self.needed_ms
    }

    /// `timeout_ms` is the time after which the caller detects a failure.
    pub fn observe(&mut self, is_failing: bool, elapsed_ms: u64, timeout_ms: u64) {
        let was_trusted = !self.is_running();
        self.working_ms = if is_failing { 0 } else { self.working_ms + elapsed_ms };
        if is_failing && was_trusted {
            let longest_ms = timeout_ms.saturating_mul(TIMEOUTS_MAX);
            self.needed_ms = self.needed_ms.saturating_mul(2).clamp(timeout_ms, longest_ms);
        } else if self.working_ms / MEMORY_TIMEOUTS >= timeout_ms {
            self.needed_ms = 0;
        }
    }
}
