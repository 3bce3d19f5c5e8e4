//! The files of a member. Everything here is synchronous: callers use threads that may block on the
//! disk.
//!
//! ```text
//! <dir>/
//!   lock                              held (flock) while a process uses the folder
//!   hard_state                        term, vote, and whether the member may vote at all
//!   committed                         the persisted commit index
//!   log/
//!     00000000000000000001.log        a segment; the name is the index of its first record
//!     00000000000000048213.log
//!     extent                          how far the log is known to reach
//!   snapshots/
//!     00000000000000048000.snapshot   the state after the record with that index
//! ```
//!
//! **Segments.** A header of 32 bytes (magic `OTTLALOG`, format, a random salt, the first index,
//! CRC-32C), then records, each aligned to 8 bytes. A record is a header of 40 bytes (CRC-32C,
//! length, index, term, the leader's wall clock, the first index of the batch in seven bytes, and
//! the kind of entry in the last byte), the payload (by its kind: a `Command` or a `Membership` in
//! MessagePack, or a new leader's random number) and zeros up to the next multiple of 8. All
//! numbers are little-endian. A record's CRC starts from the salt of its segment. Space is reserved
//! in steps of 1 MiB, so a segment ends in zeros. The index is the zxid.
//!
//! **Writing.** All waiting proposals form one batch, with one write and one `fdatasync`. Only then
//! are they acknowledged. A new segment is written to a temporary file, flushed and renamed; then
//! the folder is flushed and `extent` replaced, before the first record is written to it. The
//! previous segment was flushed before that. If a write or a flush fails, the member stops: a
//! second attempt that succeeds would prove nothing.
//!
//! **Starting.** The member loads the newest intact snapshot and then all records after it; those
//! up to the one in `committed` are applied while they are read. The end of the newest segment may
//! be torn, because the process died between write and flush. In that case nothing after the first
//! invalid record was ever acknowledged, and the log is truncated there. But if an intact record
//! follows *whose batch began later*, the invalid record had been flushed before that batch was
//! written. Then acknowledged data is damaged, and the member refuses to start, naming the file and
//! the position. It also refuses if a segment is missing, if the log ends before the index that
//! `extent` or a snapshot requires, or if the log does not reach back to an intact snapshot. It
//! never starts empty in a folder that was used. Damage to only the last batch after an unclean
//! stop looks like a torn end: a single member cannot distinguish the two.
//!
//! **Snapshots.** A background thread writes a clone of the state to a temporary file, flushes and
//! renames it, and flushes the folder. The file has a header (magic `OTTLASNP`, format, index,
//! term, CRC-32C), records (length, CRC-32C chained over all previous records, payload) and an end
//! mark with the number of records. The first record is the membership, the others are the state.
//! The newest three snapshots are kept, and the log from the oldest of them on: each of them
//! restores the whole state together with the log.
//!
//! **Truncating.** A follower truncates entries that a new leader does not have, but never those up
//! to the one in `committed`. First `extent` is replaced; then segments are removed durably, newest
//! first; and the space after the cut is zeroed before anything is written there. A snapshot
//! received from another member is written to a temporary file, flushed, verified to its end and
//! renamed to `<index>.received`. From then on it replaces the log and all older snapshots; a start
//! that finds such a file completes that.
//!
//! **File access** always goes through [`files::Files`] and a [`file_system::FileSystem`]: the
//! operating system's, or the simulator's, which loses unflushed data at a crash.

#![deny(clippy::indexing_slicing, clippy::cast_possible_truncation, clippy::cast_sign_loss)]

pub(crate) mod commit_mark;
mod error;
pub mod file_system;
pub mod files;
pub mod hard_state;
pub(crate) mod leader_history;
pub(crate) mod membership;
pub mod snapshot;
pub(crate) mod snapshot_transfer;
pub mod wal;
pub mod wal_reader;
pub mod wal_record;

pub use error::StorageError;
