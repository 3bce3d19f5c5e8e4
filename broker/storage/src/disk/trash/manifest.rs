//! The file `manifest` of a trash entry with whole logs: what the directory's checkpoint files said
//! of them, and how large they were.
//!
//! The first line is the version, 0. Each log has a line `topic partition start high_watermark
//! recovery_point end bytes is_whole`. The first of them ends with a checksum of the file without
//! that word, which earlier versions neither write nor read.

use std::fmt::Write as _;

use ottla_common::types::TopicPartition;
use ottla_protocol::crc32c;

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
    let word = format!(" {}", checksum_of(text.as_bytes()));
    if let Some((position, _)) = text.match_indices('\n').nth(1) {
        text.insert_str(position, &word);
    }
    text
}

fn checksum_of(bytes: &[u8]) -> String {
    format!("{:08x}", crc32c::checksum(bytes))
}

fn has_wrong_checksum(text: &str) -> bool {
    let stored = text.lines().nth(1).and_then(|line| line.split(' ').nth(8));
    stored.is_some_and(|stored| {
        stored != checksum_of(text.replacen(&format!(" {stored}\n"), "\n", 1).as_bytes())
    })
}

/// `None` if the file is damaged.
pub(super) fn decode(content: &[u8]) -> Option<Vec<TrashedLog>> {
    let mut lines = std::str::from_utf8(content).ok().filter(|it| !has_wrong_checksum(it))?.lines();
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_manifest_is_not_believed_and_one_without_a_checksum_is() {
        let earlier = "0\nt 0 1 2 3 4 5 true\nt 1 6 7 8 9 10 false\n";
        let logs = decode(earlier.as_bytes()).unwrap();
        let intact = encode(&logs).into_bytes();
        assert_eq!(decode(&intact).unwrap(), logs);
        for bit in 0..8 * intact.len() {
            let mut flipped = intact.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(decode(&flipped).is_none_or(|found| found == logs), "bit {bit}");
        }
    }
}
