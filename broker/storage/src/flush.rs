//! Brings appended batches to disk, through the journal or by syncing the logs themselves.

pub mod flusher;
pub mod journal_committer;
