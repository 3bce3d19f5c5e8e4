//! Brings appended batches to disk, through the journal or by syncing the logs themselves.

pub mod commit_driver;
pub(crate) mod flusher;
pub(crate) mod journal_committer;
mod journal_upkeep;
