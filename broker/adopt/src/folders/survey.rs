//! Finds where each log of a directory starts and ends. An adoption reads only the first entry of
//! each segment and the tail of the last, so that its time does not depend on the logs' size.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use ottla_common::types::TopicId;
use ottla_protocol::record_batch::RecordBatch;
use ottla_protocol::records::{RecordLimits, upgrade_entries};
use serde::{Deserialize, Serialize};

use super::segments::{Entry, SegmentFile, segment_files};
use super::{in_parallel, names, read_text};
use crate::findings::Findings;

pub(crate) const METADATA_FOLDER: &str = "__cluster_metadata-0";

/// Kafka's cache for tiered storage.
const INDEX_CACHE_FOLDER: &str = "remote-log-index-cache";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Scan {
    /// Reads the head of every entry.
    pub is_thorough: bool,
    /// Otherwise Kafka may be writing, and the ends of logs mean nothing.
    pub is_stopped: bool,
}

/// The last batch of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastBatch {
    pub last_offset: i64,
    pub leader_epoch: i32,
    pub crc: u32,
    pub size: usize,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LogSurvey {
    pub topic_id: Option<TopicId>,
    pub start: i64,
    pub end: i64,
    pub last: Option<LastBatch>,
    /// The highest leader epoch that the log's files name.
    pub leader_epoch: i32,
}

/// The logs of one broker.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    /// By the name of the folder.
    pub logs: BTreeMap<String, LogSurvey>,
    pub bytes: u64,
    /// The segments with messages of format 0 or 1.
    pub old_segments: Vec<PathBuf>,
}

/// Whether this is the name of a partition's folder.
pub(crate) fn is_log(name: &str) -> bool {
    let number = name.rsplit_once('-').map(|(_, number)| number.parse::<u32>());
    matches!(number, Some(Ok(_))) && name != METADATA_FOLDER
}

/// The names of a directory's logs. Other folders that a broker would stumble over are problems.
pub(crate) fn log_names(dir: &Path, findings: &mut Findings) -> Vec<String> {
    let mut folders = findings.ok(names(dir)).unwrap_or_default();
    folders.retain(|name| dir.join(name).is_dir());
    let is_known = |name: &str| {
        ["-delete", "-stray"].iter().any(|suffix| name.ends_with(suffix))
            || [METADATA_FOLDER, INDEX_CACHE_FOLDER, "lost+found"].contains(&name)
    };
    let (logs, others): (Vec<_>, Vec<_>) = folders.into_iter().partition(|name| is_log(name));
    for name in others.iter().filter(|name| !is_known(name)) {
        let path = dir.join(name).display().to_string();
        findings.problem(match name.ends_with("-future") {
            true => format!("a log is moving between directories ({path}); let that finish"),
            false => format!("{path} is not a log; move it out of the log directory"),
        });
    }
    logs
}

impl Survey {
    pub(crate) fn of(dirs: &[PathBuf], scan: Scan, findings: &mut Findings) -> Self {
        let mut all = Self::default();
        for dir in dirs {
            let starts = findings.ok(log_starts(dir)).unwrap_or_default();
            let read = |name: &String| Self::of_log(&dir.join(name), name, starts.get(name), scan);
            for found in in_parallel(&log_names(dir, findings), read) {
                let Some(found) = findings.ok(found) else { continue };
                all.bytes += found.bytes;
                all.old_segments.extend(found.old_segments);
                for (name, log) in found.logs {
                    if all.logs.insert(name.clone(), log).is_some() {
                        findings.problem(format!("{name} is in two log directories of a broker"));
                    }
                }
            }
        }
        all.old_segments.sort();
        all
    }

    fn of_log(folder: &Path, name: &str, start: Option<&i64>, scan: Scan) -> anyhow::Result<Self> {
        let (mut found, mut log) = (Self::default(), LogSurvey::default());
        let files = match names(folder) {
            Err(_) if !scan.is_stopped && !folder.exists() => return Ok(found),
            names => segment_files(folder, &names?),
        };
        for (_, path) in files.iter().rev() {
            let segment = match SegmentFile::open(path) {
                // Retention or compaction has removed it.
                Err(_) if !scan.is_stopped && !path.exists() => continue,
                segment => segment?,
            };
            found.bytes += segment.length;
            let mut is_old = segment.entry_at(0)?.is_some_and(|entry| entry.is_old);
            if scan.is_thorough {
                segment.scan(0, |entry| {
                    is_old |= entry.is_old;
                    Ok(())
                })?;
            }
            if scan.is_stopped && log.last.is_none() {
                log.last = last_batch(&segment, &mut is_old)?;
            }
            found.old_segments.extend(is_old.then(|| path.clone()));
        }
        let base = |file: Option<&(i64, PathBuf)>| file.map_or(0, |(base, _)| *base);
        log.start = base(files.first()).max(start.copied().unwrap_or(0));
        let after_last = log.last.map_or(0, |last| last.last_offset.saturating_add(1));
        log.end = after_last.max(base(files.last())).max(log.start);
        log.topic_id = topic_id(folder)?;
        log.leader_epoch = last_epoch(folder)?.max(log.last.map_or(-1, |last| last.leader_epoch));
        found.logs.insert(name.to_owned(), log);
        Ok(found)
    }
}

/// As it is after a conversion. Sets `is_old` if the tail has old messages.
fn last_batch(segment: &SegmentFile, is_old: &mut bool) -> anyhow::Result<Option<LastBatch>> {
    let mut last = None;
    let mut visit = |entry: Entry| {
        *is_old |= entry.is_old;
        last = Some(entry);
        Ok(())
    };
    if segment.scan(segment.last_indexed(), &mut visit)? != segment.length {
        // The index may be what is wrong.
        segment.check_end(segment.scan(0, &mut visit)?)?;
    }
    let Some(last) = last else { return Ok(None) };
    let read = || -> anyhow::Result<RecordBatch> {
        let bytes = upgrade_entries(&segment.read(last)?, RecordLimits::default())?;
        let batch = RecordBatch::parse_one(bytes)?;
        batch.validate()?;
        Ok(batch)
    };
    let header = read().with_context(|| format!("the end of {}", segment.path.display()))?.header;
    Ok(Some(LastBatch {
        last_offset: header.last_offset(),
        leader_epoch: header.partition_leader_epoch,
        crc: header.crc,
        size: header.size_bytes(),
    }))
}

/// The starts of logs that were trimmed inside a segment.
fn log_starts(dir: &Path) -> anyhow::Result<BTreeMap<String, i64>> {
    let path = dir.join("log-start-offset-checkpoint");
    let text = read_text(&path)?.unwrap_or_default();
    let parse = |line: &str| {
        let [topic, partition, offset] = line.split_whitespace().collect::<Vec<_>>()[..] else {
            return None;
        };
        Some((format!("{topic}-{partition}"), offset.parse().ok()?))
    };
    let starts: Option<_> = text.lines().skip(2).map(parse).collect();
    starts.with_context(|| format!("{} is damaged", path.display()))
}

fn topic_id(folder: &Path) -> anyhow::Result<Option<TopicId>> {
    let path = folder.join("partition.metadata");
    let Some(text) = read_text(&path)?.filter(|text| !text.is_empty()) else { return Ok(None) };
    let id = text.lines().find_map(|line| line.strip_prefix("topic_id:")?.trim().parse().ok());
    id.map(Some).with_context(|| format!("{} names no topic ID", path.display()))
}

fn last_epoch(folder: &Path) -> anyhow::Result<i32> {
    let text = read_text(&folder.join("leader-epoch-checkpoint"))?.unwrap_or_default();
    let epochs = text.lines().filter_map(|line| line.split_once(' ')?.0.parse().ok());
    Ok(epochs.max().unwrap_or(-1))
}
