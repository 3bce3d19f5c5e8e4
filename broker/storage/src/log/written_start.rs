//! How much of a log's start is on disk. The start moves in memory first; one write of the
//! directory's checkpoint file then serves all logs whose start has moved. Until that write, nobody
//! may be told that the records are deleted.

use parking_lot::Mutex;

use crate::dir::dir_checkpoints::CheckpointFiles;

#[derive(Debug, Default)]
pub(crate) struct WrittenStart(Mutex<LastMove>);

#[derive(Clone, Copy, Debug, Default)]
struct LastMove {
    /// The start that is on disk until the change `ticket` is.
    before: i64,
    ticket: u64,
}

impl WrittenStart {
    /// The start on disk. `start` must have been read before this call.
    pub(crate) fn get(&self, start: i64, checkpoints: &CheckpointFiles) -> i64 {
        let LastMove { before, ticket } = *self.0.lock();
        if checkpoints.has_written(ticket) { start } else { before.min(start) }
    }

    /// Runs `change`, which moves the start away from `start` and returns its ticket. The caller
    /// holds the writer's lock.
    pub(crate) fn moving(
        &self,
        start: i64,
        checkpoints: &CheckpointFiles,
        change: impl FnOnce() -> u64,
    ) {
        let before = self.get(start, checkpoints);
        *self.0.lock() = LastMove { before, ticket: u64::MAX };
        let ticket = change();
        self.0.lock().ticket = ticket;
    }
}
