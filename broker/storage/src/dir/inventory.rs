//! `segment-inventory`: what each log of a directory consisted of at the last checkpoint or round
//! of compaction. The next start compares the files with it, and so finds removed segments and
//! changed indexes without reading the logs. The files alone do not tell: compaction leaves gaps
//! too, and a segment without aborted transactions has no `.txnindex`.
//!
//! The file is text: a line with the version and, after a clean stop, the broker epoch; a line for
//! each log, and one each for its producer snapshots and its aborted transactions if it has any;
//! and the CRC-32C of all that.
//! `.kafka_cleanshutdown` names the same epoch unless another program has used the directory since.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use ottla_common::types::{TopicId, TopicPartition};
use ottla_protocol::crc32c;
use parking_lot::Mutex;
use tracing::warn;

use crate::disk::files::FileSystem;
use crate::error::StorageError;
use crate::formats::leader_epochs::LeaderEpochs;

pub(crate) const INVENTORY_FILE: &str = "segment-inventory";
/// Earlier versions list the segments in these.
pub(crate) const EARLIER_FILES: [&str; 2] = ["segments-at-shutdown", "segments-to-check"];

/// Stands in the place of the topic ID, so that earlier versions skip the line.
const SNAPSHOTS_WORD: &str = "snapshots";
/// Likewise. Alone in the second line, it says that logs without such a line have aborted nothing.
const ABORTED_WORD: &str = "aborted";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KnownSegment {
    pub base_offset: i64,
    /// Where the next segment begins, or the log ends.
    pub end_offset: i64,
    /// Bytes of batches.
    pub size: u64,
    /// `None` while the segment is written to.
    pub fingerprint: Option<u32>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct KnownLog {
    /// Zero if the log has none.
    pub topic_id: TopicId,
    pub log_start_offset: i64,
    pub recovery_point: i64,
    /// See [`KnownLog::checksum_of`].
    pub epochs_checksum: u32,
    /// In order.
    pub segments: Vec<KnownSegment>,
    /// The CRCs of the producer snapshots, by offset. A snapshot does not say whose it is.
    pub snapshots: BTreeMap<i64, u32>,
    /// For each segment that has aborted transactions before the recovery point, their checksum.
    /// `None` in the inventory of an earlier version.
    pub aborted: Option<BTreeMap<i64, u32>>,
}

impl KnownLog {
    /// A checksum of the leader epochs between the log's start and its recovery point.
    pub(crate) fn checksum_of(&self, mut epochs: LeaderEpochs) -> u32 {
        epochs.truncate_from_start(self.log_start_offset);
        epochs.truncate_from_end(self.recovery_point);
        epochs.entries().iter().fold(0, |crc, entry| {
            let crc = crc32c::append(crc, &entry.leader_epoch.to_be_bytes());
            crc32c::append(crc, &entry.start_offset.to_be_bytes())
        })
    }
}

type KnownLogs = BTreeMap<TopicPartition, KnownLog>;

#[derive(Debug, Default)]
struct State {
    /// During the start, all logs of the file; afterwards, those that could not be opened.
    logs: KnownLogs,
    /// The file was intact, and the logs are being opened.
    is_checking: bool,
    /// A clean stop wrote the file, and no program has run since.
    is_exact: bool,
    /// Of the content that was written last.
    written_crc: Option<u32>,
}

#[derive(Debug)]
pub(crate) struct Inventory {
    file_system: FileSystem,
    dir: PathBuf,
    state: Mutex<State>,
}

impl Inventory {
    pub(crate) fn new(file_system: FileSystem, dir: &Path) -> Self {
        Self { file_system, dir: dir.to_owned(), state: Mutex::default() }
    }

    /// `shutdown_epoch` is the broker epoch of a clean stop. Returns the one in the file.
    pub(crate) fn load(&self, shutdown_epoch: Option<i64>) -> Result<Option<i64>, StorageError> {
        let path = self.dir.join(INVENTORY_FILE);
        let content = self.file_system.read(&path).map_err(StorageError::io("read", &path))?;
        let Some(content) = content else { return Ok(None) };
        let Some((broker_epoch, logs)) = parse(&content) else {
            warn!(file = %path.display(), "ignoring a damaged inventory; it is written again");
            return Ok(None);
        };
        // An unregistered broker always stops with epoch -1, which identifies nothing.
        let is_exact = broker_epoch >= 0 && shutdown_epoch == Some(broker_epoch);
        *self.state.lock() = State { logs, is_checking: true, is_exact, written_crc: None };
        Ok(Some(broker_epoch))
    }

    /// What to compare a log with; `None` if its files can only be checked for plausibility.
    pub(crate) fn known(&self, topic_partition: &TopicPartition) -> Option<KnownLog> {
        let state = self.state.lock();
        let known = state.logs.get(topic_partition).cloned().filter(|_| state.is_checking);
        // After a crash, a log that is not listed is a new one: none of its files are known.
        known.or_else(|| (state.is_checking && !state.is_exact).then(KnownLog::default))
    }

    /// Whether the logs cannot have changed since the file was written.
    pub(crate) fn is_exact(&self) -> bool {
        self.state.lock().is_exact
    }

    /// To be called once the start has opened all logs that it can. A log that is opened later,
    /// after a move or for a new topic, is not the one that the file describes.
    pub(crate) fn end_check(
        &self,
        is_unopened: impl Fn(&TopicPartition) -> bool,
    ) -> Result<(), StorageError> {
        let mut state = self.state.lock();
        state.logs.retain(|name, _| is_unopened(name));
        (state.is_checking, state.is_exact) = (false, false);
        EARLIER_FILES.iter().map(|name| self.dir.join(name)).try_for_each(|path| {
            self.file_system.remove(&path).map_err(StorageError::io("remove", &path))
        })
    }

    /// Replaces the file if it differs. `broker_epoch` is -1 unless all logs are closed.
    pub(crate) fn write<'a>(
        &self,
        broker_epoch: i64,
        logs: impl Iterator<Item = (&'a TopicPartition, KnownLog)>,
    ) -> Result<(), StorageError> {
        let mut state = self.state.lock();
        let mut text = format!("0 {broker_epoch}\n{ABORTED_WORD}\n");
        // Of two lines for one log, the later one counts.
        state.logs.iter().for_each(|(name, log)| write_line(&mut text, name, log));
        logs.for_each(|(name, log)| write_line(&mut text, name, &log));
        let crc = crc32c::checksum(text.as_bytes());
        if state.written_crc == Some(crc) {
            return Ok(());
        }
        let _ = writeln!(text, "{crc:08x}");
        let path = self.dir.join(INVENTORY_FILE);
        state.written_crc = None;
        let written = self.file_system.write_atomically(&path, text.as_bytes());
        written.map_err(StorageError::io("write", &path))?;
        state.written_crc = Some(crc);
        Ok(())
    }
}

fn write_line(text: &mut String, name: &TopicPartition, log: &KnownLog) {
    let TopicPartition { topic, partition } = name;
    let KnownLog {
        topic_id,
        log_start_offset,
        recovery_point,
        epochs_checksum,
        segments,
        snapshots,
        aborted,
    } = log;
    let _ = write!(text, "{topic} {partition} {topic_id} ");
    let _ = write!(text, "{log_start_offset} {recovery_point} {epochs_checksum:x}");
    for KnownSegment { base_offset, end_offset, size, fingerprint } in segments {
        let _ = write!(text, " {base_offset}:{end_offset}:{size}");
        if let Some(fingerprint) = fingerprint {
            let _ = write!(text, ":{fingerprint:x}");
        }
    }
    text.push('\n');
    // No segment has this checksum, so a log whose aborted transactions are unknown stays so.
    let unknown = || segments.iter().map(|segment| (segment.base_offset, 0)).collect();
    let aborted = aborted.clone().unwrap_or_else(unknown);
    for (word, checksums) in [(SNAPSHOTS_WORD, snapshots), (ABORTED_WORD, &aborted)] {
        if !checksums.is_empty() {
            let _ = write!(text, "{topic} {partition} {word}");
            for (offset, crc) in checksums {
                let _ = write!(text, " {offset}:{crc:x}");
            }
            text.push('\n');
        }
    }
}

/// The broker epoch and the logs; `None` if the file is damaged.
fn parse(content: &[u8]) -> Option<(i64, KnownLogs)> {
    let text = std::str::from_utf8(content).ok()?;
    let (text, crc) = text.split_at_checked(text.trim_end().rfind('\n')? + 1)?;
    if u32::from_str_radix(crc.trim_end(), 16).ok()? != crc32c::checksum(text.as_bytes()) {
        return None;
    }
    let mut lines = text.lines();
    let broker_epoch = lines.next()?.strip_prefix("0 ")?.parse().ok()?;
    let lists_aborted = lines.clone().next() == Some(ABORTED_WORD);
    let mut logs = KnownLogs::new();
    // A folder with a blank in its name is no topic's, and is left out.
    for line in lines {
        if let Some((name, log)) = parse_line(line) {
            logs.insert(name, KnownLog { aborted: lists_aborted.then(BTreeMap::new), ..log });
        } else if let Some((name, word, checksums)) = parse_checksums(line)
            && let Some(log) = logs.get_mut(&name)
        {
            match word {
                SNAPSHOTS_WORD => log.snapshots = checksums,
                ABORTED_WORD => log.aborted = Some(checksums),
                _ => {}
            }
        }
    }
    Some((broker_epoch, logs))
}

fn parse_checksums(line: &str) -> Option<(TopicPartition, &str, BTreeMap<i64, u32>)> {
    let mut words = line.split(' ');
    let (topic, partition, kind) = (words.next()?, words.next()?, words.next()?);
    let checksum = |word: &str| {
        let (offset, crc) = word.split_once(':')?;
        Some((offset.parse().ok()?, u32::from_str_radix(crc, 16).ok()?))
    };
    Some((
        TopicPartition::new(topic, partition.parse().ok()?),
        kind,
        words.map(checksum).collect::<Option<_>>()?,
    ))
}

fn parse_line(line: &str) -> Option<(TopicPartition, KnownLog)> {
    let mut words = line.split(' ');
    let name = TopicPartition::new(words.next()?, words.next()?.parse().ok()?);
    let segment = |word: &str| {
        let mut fields = word.split(':');
        Some(KnownSegment {
            base_offset: fields.next()?.parse().ok()?,
            end_offset: fields.next()?.parse().ok()?,
            size: fields.next()?.parse().ok()?,
            fingerprint: fields.next().and_then(|field| u32::from_str_radix(field, 16).ok()),
        })
    };
    let log = KnownLog {
        topic_id: words.next()?.parse().ok()?,
        log_start_offset: words.next()?.parse().ok()?,
        recovery_point: words.next()?.parse().ok()?,
        epochs_checksum: u32::from_str_radix(words.next()?, 16).ok()?,
        segments: words.map(segment).collect::<Option<_>>()?,
        snapshots: BTreeMap::new(),
        aborted: None,
    };
    Some((name, log))
}
