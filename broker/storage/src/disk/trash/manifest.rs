//! The file `manifest` of a trash entry with whole logs: what the directory's checkpoint files said
//! of them, and how large they were.
//!
//! The first line is the version, 0. Each log has a line `topic partition start high_watermark
//! recovery_point end bytes is_whole`.

use std::fmt::Write as _;

use ottla_common::types::TopicPartition;

pub(super) const MANIFEST_FILE: &str = "manifest";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrashedLog {
    pub name: TopicPartition,
    pub start_offset: i64,
    pub high_watermark: i64,
    pub recovery_point: i64,
    pub end_offset: i64,
    /// Of its batches.
    pub bytes: u64,
    /// It has lost no records.
    pub is_whole: bool,
}

pub(super) fn encode(logs: &[TrashedLog]) -> String {
    let mut text = "0\n".to_owned();
    for log in logs {
        let TrashedLog { start_offset, high_watermark, recovery_point, end_offset, .. } = log;
        let TrashedLog { name: TopicPartition { topic, partition }, bytes, is_whole, .. } = log;
        let _ = writeln!(
            text,
            "{topic} {partition} {start_offset} {high_watermark} {recovery_point} {end_offset} \
             {bytes} {is_whole}"
        );
    }
    text
}

/// `None` if the file is damaged.
pub(super) fn decode(content: &[u8]) -> Option<Vec<TrashedLog>> {
    let mut lines = std::str::from_utf8(content).ok()?.lines();
    lines.next().filter(|version| *version == "0")?;
    let log = |line: &str| {
        let mut words = line.split(' ');
        Some(TrashedLog {
            name: TopicPartition::new(words.next()?, words.next()?.parse().ok()?),
            start_offset: words.next()?.parse().ok()?,
            high_watermark: words.next()?.parse().ok()?,
            recovery_point: words.next()?.parse().ok()?,
            end_offset: words.next()?.parse().ok()?,
            bytes: words.next()?.parse().ok()?,
            is_whole: words.next()?.parse().ok()?,
        })
    };
    lines.map(log).collect()
}
