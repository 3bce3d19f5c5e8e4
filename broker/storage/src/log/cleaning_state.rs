//! Whether the log cleaner may work on a log. The cleaner's threads, retention and moves between
//! log directories agree on it here.

use parking_lot::Mutex;

#[derive(Debug, Default)]
pub(crate) struct CleaningState {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    in_progress: bool,
    is_interrupted: bool,
    is_moving: bool,
    is_being_repaired: bool,
    /// A pass is due however little of the log is dirty.
    is_requested: bool,
    uncleanable: Option<String>,
    /// Why the last pass failed. It is tried again.
    last_error: Option<String>,
    /// Monotonic time.
    paused_until_ms: u64,
    tombstones: KeptTombstones,
}

/// The tombstones and markers that a pass has left, with wall times. Only a pass finds them, so the
/// default says that one is due.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct KeptTombstones {
    pub first_expiry_ms: i64,
    /// The first that has expired, and waits for other replicas.
    pub first_held_offset: i64,
    /// Tombstones that expire one after the other must not cost a pass each.
    pub next_pass_ms: i64,
}

impl KeptTombstones {
    pub(crate) const NONE: Self =
        Self { first_expiry_ms: i64::MAX, first_held_offset: i64::MAX, next_pass_ms: 0 };
}

/// See [`CleaningState::exclude_for_repair`].
pub(crate) struct RepairGuard<'a>(&'a CleaningState);

impl Drop for RepairGuard<'_> {
    fn drop(&mut self) {
        self.0.state.lock().is_being_repaired = false;
    }
}

impl CleaningState {
    /// A repair uses the same temporary files as a pass. `None` while one is running.
    pub(crate) fn exclude_for_repair(&self) -> Option<RepairGuard<'_>> {
        let mut state = self.state.lock();
        state.is_being_repaired = !state.in_progress;
        state.is_being_repaired.then(|| RepairGuard(self))
    }

    pub(crate) fn is_being_repaired(&self) -> bool {
        self.state.lock().is_being_repaired
    }

    pub(crate) fn request_pass(&self) {
        self.state.lock().is_requested = true;
    }

    pub(crate) fn is_requested(&self) -> bool {
        self.state.lock().is_requested
    }

    /// Whether a pass, one compaction of the log, may begin.
    pub(crate) fn is_available(&self, monotonic_ms: u64) -> bool {
        let state = self.state.lock();
        let is_excluded = state.uncleanable.is_some() || monotonic_ms < state.paused_until_ms;
        !(state.in_progress || state.is_moving || is_excluded)
    }

    /// Checks nothing. The cleaner holds its `queue` lock from `is_available` to this call, so
    /// that two of its threads cannot pick the same log.
    pub(crate) fn begin(&self) {
        self.state.lock().in_progress = true;
    }

    /// Ends a pass. After a failure, other logs get their turn until `paused_until_ms`.
    pub(crate) fn end(&self, paused_until_ms: Option<u64>) {
        let mut state = self.state.lock();
        (state.in_progress, state.is_interrupted) = (false, false);
        state.is_requested &= paused_until_ms.is_some();
        state.paused_until_ms = paused_until_ms.unwrap_or(state.paused_until_ms);
    }

    /// When a pass can remove tombstones or markers.
    pub(crate) fn tombstones_due_ms(&self, cleaned_elsewhere: i64) -> i64 {
        let kept = self.state.lock().tombstones;
        let is_released = kept.first_held_offset < cleaned_elsewhere;
        kept.next_pass_ms.max(if is_released { 0 } else { kept.first_expiry_ms })
    }

    pub(crate) fn set_tombstones(&self, kept: KeptTombstones) {
        self.state.lock().tombstones = kept;
    }

    /// Whether a pass is running. Retention deletes no segments during a pass.
    pub(crate) fn is_in_progress(&self) -> bool {
        self.state.lock().in_progress
    }

    /// Asks a running pass to end, because a short disk waits for retention.
    pub(crate) fn interrupt(&self) {
        let mut state = self.state.lock();
        state.is_interrupted = state.in_progress;
    }

    pub(crate) fn is_interrupted(&self) -> bool {
        self.state.lock().is_interrupted
    }

    /// Whether the log is being copied to another directory. Compaction could then remove a
    /// tombstone that the copy does not have yet, and the copy would keep the deleted record.
    pub(crate) fn is_moving(&self) -> bool {
        self.state.lock().is_moving
    }

    pub(crate) fn set_moving(&self, is_moving: bool) {
        self.state.lock().is_moving = is_moving;
    }

    /// Excludes the log from compaction until it is repaired or the broker restarts.
    pub(crate) fn set_uncleanable(&self, reason: String) {
        self.state.lock().uncleanable = Some(reason);
    }

    pub(crate) fn note_repair(&self) {
        self.state.lock().uncleanable = None;
    }

    pub(crate) fn set_last_error(&self, error: Option<String>) {
        self.state.lock().last_error = error;
    }

    /// Why compaction makes no progress, if it has failed.
    pub(crate) fn failure(&self) -> Option<String> {
        let state = self.state.lock();
        state.uncleanable.clone().or_else(|| state.last_error.clone())
    }

    #[cfg(test)]
    pub(crate) fn is_uncleanable(&self) -> bool {
        self.state.lock().uncleanable.is_some()
    }
}
