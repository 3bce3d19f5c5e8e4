//! The two threads that keep a [journal](crate::journal) ready for commits: one retires full laps,
//! and one writes the files in advance. Commits call them, so an idle broker's journal does
//! nothing.

use std::sync::Arc;
use std::time::Instant;

use parking_lot::{Condvar, Mutex};

use crate::dir::log_dirs::LogDir;
use crate::journal::CommitOutcome;
use crate::journal::policy::pause_after_growth;

#[derive(Default)]
struct Calls {
    for_maintenance: bool,
    for_growth: bool,
    is_stopping: bool,
}

pub(crate) struct JournalUpkeep {
    dir: Arc<LogDir>,
    calls: Mutex<Calls>,
    changed: Condvar,
}

impl JournalUpkeep {
    pub(super) fn new(dir: Arc<LogDir>) -> Self {
        Self { dir, calls: Mutex::default(), changed: Condvar::new() }
    }

    pub(super) fn note_commit(&self, outcome: &CommitOutcome) {
        let mut calls = self.calls.lock();
        let is_news = (outcome.needs_maintenance && !calls.for_maintenance)
            || (outcome.needs_growth && !calls.for_growth);
        if is_news {
            calls.for_maintenance |= outcome.needs_maintenance;
            calls.for_growth |= outcome.needs_growth;
            self.changed.notify_all();
        }
    }

    /// Waits for a call and takes it. Returns `false` if the thread has to end.
    fn wait_for(&self, call: fn(&mut Calls) -> &mut bool) -> bool {
        let mut calls = self.calls.lock();
        self.changed.wait_while(&mut calls, |calls| !*call(calls) && !calls.is_stopping);
        *call(&mut calls) = false;
        !calls.is_stopping && self.dir.check_online().is_ok()
    }

    /// The thread that retires laps and creates the files.
    pub(super) fn run_maintenance(&self) {
        while self.wait_for(|calls| &mut calls.for_maintenance) {
            if let Err(error) = self.dir.journal().maintain() {
                self.dir.fail(&error);
            }
        }
    }

    /// The thread that lets the files grow, in steps that leave most of the disk's time to commits.
    pub(super) fn run_growth(&self) {
        while self.wait_for(|calls| &mut calls.for_growth) {
            let began = Instant::now();
            self.dir.journal().grow();
            let pause = pause_after_growth(began.elapsed());
            self.changed.wait_while_for(&mut self.calls.lock(), |calls| !calls.is_stopping, pause);
        }
    }

    pub(super) fn stop(&self) {
        self.calls.lock().is_stopping = true;
        self.changed.notify_all();
    }
}
