//! Partition logs on disk, in Apache Kafka's file formats. Nothing here reads the wall clock: times
//! are parameters. Nothing is async either, but for the task in [`flush::commit_driver`]; callers
//! that must not block use a thread that may.
//!
//! # Files
//!
//! In a **log directory** (an entry of `log.dirs`):
//!
//! | file | content | see |
//! |---|---|---|
//! | `.lock` | locked while a broker uses the directory | [`log_dirs`], [`lock_files`] |
//! | `meta.properties` | the owner: cluster, broker, directory ID | [`meta_properties`] |
//! | `.kafka_cleanshutdown` | exists after a clean stop; the broker epoch | [`log_dirs`] |
//! | `recovery-point-offset-checkpoint` | where recovery starts reading | [`dir_checkpoints`] |
//! | `replication-offset-checkpoint` | high watermarks | [`dir_checkpoints`] |
//! | `log-start-offset-checkpoint` | log starts inside a segment | [`dir_checkpoints`] |
//! | `cleaner-offset-checkpoint` | how far logs are compacted | [`dir_checkpoints`] |
//! | `scrub-offset-checkpoint` | where the scrub continues | [`scrub`] |
//! | `segment-inventory` | all logs' files at the last checkpoint or compaction | `inventory` |
//! | `directory-generation` | tells the directory from an older copy | [`generation`] |
//! | `journal.a`, `journal.b` | recent batches of all logs; none after a clean stop | `journal` |
//! | `journal.pending` | batches of logs that a replay could not write to | `journal` |
//! | `journal.damaged`, `journal.kept` | a damaged journal file, for operators | `journal` |
//! | `adopted-from-kafka` | left by `ottla adopt`: Kafka's logs may be opened | `ownership` |
//! | `coordinator-members` | the ensemble's addresses, if they have changed | `ownership` |
//! | `space-reserve` | holds disk space for when the disk is full | [`disk::reserve`] |
//! | `trash-0.ottla-delete/` | discarded logs and parts of logs, for a while | [`disk::trash`] |
//! | `<topic>-<partition>/` | a log | |
//! | `<topic>-<partition>.<id>-delete/` | a deleted log, perhaps still read | [`log_manager`] |
//! | `<topic>-<partition>.<id>-stray/` | set aside by another program, kept | [`log_manager`] |
//! | `<topic>-<partition>.<id>-future/` | a copy that is to replace a log | [`log_manager`] |
//!
//! Only the folder of a log has a name that ends in `-<number>`, so no topic collides with a file.
//!
//! In a **log's folder**, where `N` is the base offset of a segment in 20 digits:
//!
//! | file | content | see |
//! |---|---|---|
//! | `N.log` | record batches (format 2), one after another, without gaps | [`segment`] |
//! | `N.index` | offset → position, about every `index.interval.bytes` | [`offset_index`] |
//! | `N.timeindex` | timestamp → offset, as often; the last entry is the largest | [`time_index`] |
//! | `N.txnindex` | aborted transactions; missing if there are none | [`aborted_index`] |
//! | `N.keyindex` | where a key may be; a cache for searches, often missing | `key_index` |
//! | `N.snapshot` | the producers as of offset N | [`producers`] |
//! | `N.start` | the records before N were removed on purpose | `start_mark` |
//! | `leader-epoch-checkpoint` | where each leader epoch begins | [`leader_epochs`] |
//! | `latest-leader-epoch` | the newest of them, before its checkpoint | `epoch_note` |
//! | `partition.metadata` | the topic ID | [`checkpoints`] |
//! | `missing-offsets` | records that the log has lost, or may have | [`checkpoints`] |
//! | `damaged-offsets` | those of them that await a repair | [`log::damage`] |
//! | `unresolved-losses` | what is left to do about lost records | `unresolved_losses` |
//! | `evicted` | earlier records are in the bucket, not deleted | [`log::tier`] |
//! | `*.deleted`, `*.cleaned`, `*.swap`, `*.tmp` | temporary; see | [`temporary_files`] |
//!
//! Kafka reads all of this but the journal, and we read what Kafka left, after a clean stop or a
//! crash. Only after a power cut does Kafka miss something: the records that are in the journal
//! alone.
//!
//! # What is on disk when
//!
//! An append writes batches to the page cache. Their order is final then, and they can be read. A
//! **flush** ([`log_sync`], requested through the [`flusher`]) copies them into the directory's
//! journal, together with those of other logs, or else syncs the segment files, and the folder if
//! it has new names. Everything below `flushed_offset` survives a power cut.
//!
//! Indexes, snapshots and epochs only repeat what the batches say. `Log::prepare_checkpoint`
//! syncs them, after which the **recovery point** may be checkpointed; what lies before it is not
//! read again after a crash. Behind it, [`recovery`] reads the batches, checks their CRCs, cuts the
//! log where they stop being valid, and rebuilds the side files. It also reads each segment whose
//! files differ from the inventory.
//!
//! A failed sync takes the directory offline until the broker restarts, since it is unknown
//! what it left on disk. A full disk does not: the append is refused and undone, and a warning is
//! logged ([`disk_space`]).
//!
//! Invalid or missing bytes before the recovery point are damage, not an incomplete write, and so
//! are changed bytes that intact batches follow. Such a log keeps everything that is intact and
//! never assigns an offset twice: an empty batch takes the place of missing records, and
//! `missing-offsets` names them until they were fetched from another replica.
//!
//! While a log is open, [`scrub`] and failed or verified reads find damage, and [`repair`] replaces
//! it by another replica's batches. Where none has them, it puts back the lost transaction markers.
//!
//! Whatever makes records disappear goes through [`disk::discard`].
//!
//! # Modules
//!
//! From the bottom up: `disk` (the only access to the disk, and the one place that discards
//! records), `formats`, `segment`, `journal`, `dir` (a log directory), `log` (one partition; it
//! lists its parts), `recovery`, `cleaner`, `scrub`, `repair`, `flush`, `log_manager`.
#![deny(clippy::indexing_slicing, clippy::cast_possible_truncation, clippy::cast_sign_loss)]

pub mod cleaner;
pub mod dir;
pub mod disk;
pub mod error;
pub mod flush;
pub mod formats;
mod journal;
mod limits;
pub mod log;
pub mod log_config;
pub mod log_manager;
mod log_manager_config;
pub mod offsets;
mod recovery;
pub mod repair;
pub mod scrub;
pub mod segment;
pub mod trusted_clock;

#[cfg(test)]
mod tests;
