//! Compaction, as Kafka's log cleaner does it: the newest record of each key stays. If that is a
//! tombstone, it is removed later too.
//!
//! A **pass** over a log reads the dirty part, which was not compacted yet, and records the newest
//! offset of each key ([`key_map`]). Then it rewrites all segments up to there, several small ones
//! into one, without older records and without batches of aborted transactions ([`filter`],
//! [`transactions`]). Offsets do not change. The active segment and everything above the last
//! stable offset stay as they are ([`selection`]). `cleaner-offset-checkpoint` says how far a log
//! is compacted. A **round** has one pass over each log that is due ([`worker`]).
//!
//! **Tombstones and markers** stay for `delete.retention.ms` after the first pass that found
//! nothing before them to delete, so that readers who began earlier see them. Their batch's header
//! says when they may go, in place of the base timestamp (KIP-534). They also stay until every
//! replica has compacted past them ([`cleaned_elsewhere`](crate::offsets::LogOffsets)): a replica
//! that never saw a tombstone would keep the deleted record, and pass it on as a leader.
//!
//! **Empty batches** stay:
//! - if they are the last of a producer that the log remembers: recovery reads its sequence number
//!   from them;
//! - where a leader epoch begins: new replicas learn the epoch from them, and a later start would
//!   hide where another replica's log diverges;
//! - at the end of each new segment: recovery expects a segment to end where the next one begins.
//!
//! **Crashes.** New segments are written to `.cleaned` files, synced, and replace the old ones by
//! renaming ([`writer`](crate::log::writer)). Everything that is rewritten lies before the recovery
//! point. After an interrupted pass, the next one starts over, and no harm is done.
//!
//! **Memory** is at most `log.cleaner.dedupe.buffer.size`, no more than a log's records need, and
//! held during passes only. **Disk**: all threads together keep to
//! `log.cleaner.io.max.bytes.per.second` ([`pace`]).
//!
//! A log that moves to another directory is not compacted until the move is complete.
//!
//! **Retention** of a log waits for a pass, and follows it at once. Otherwise a long pass would
//! always find segments gone, and never come to its end.
//!
//! After a pass fails, for instance because the disk is full, the log pauses for as long as the
//! pass took, so that others get their turn. A log with an unreadable batch is skipped until the
//! broker restarts, which is logged once.

pub(crate) mod batch_writer;
pub(crate) mod filter;
pub(crate) mod key_map;
pub mod pace;
pub(crate) mod pass;
pub(crate) mod progress;
pub(crate) mod selection;
pub(crate) mod transactions;
pub(crate) mod worker;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CleanerConfig {
    /// `log.cleaner.threads`; with 0, nothing is compacted.
    pub threads: usize,
    /// `log.cleaner.dedupe.buffer.size`, for all threads together.
    pub memory_bytes: usize,
    /// `log.cleaner.io.buffer.load.factor` in percent: how full the memory may get.
    pub load_percent: usize,
    /// `log.cleaner.io.max.bytes.per.second`, for all threads together; `None` for no limit.
    pub bytes_per_second_max: Option<u64>,
    /// `log.cleaner.backoff.ms`: how long a thread sleeps when there is nothing to do.
    pub backoff_ms: u64,
}

impl Default for CleanerConfig {
    /// Kafka's defaults, but no threads.
    fn default() -> Self {
        Self {
            threads: 0,
            memory_bytes: 128 << 20,
            load_percent: 90,
            bytes_per_second_max: None,
            backoff_ms: 15_000,
        }
    }
}
