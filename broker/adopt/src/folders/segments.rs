//! Reads the entries of a segment file: batches, and messages of the formats before them. Unlike
//! storage's recovery it never writes, so it can run beside Kafka.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use ottla_protocol::record_batch::MAGIC;
use ottla_protocol::records::entry_format;

/// Up to and including the format.
const HEAD_BYTES: usize = 17;
const INDEX_ENTRY_BYTES: u64 = 8;

/// The base offsets and paths of the segments among the `names` in a folder, in order.
pub(crate) fn segment_files(folder: &Path, names: &[String]) -> Vec<(i64, PathBuf)> {
    let segment =
        |name: &String| Some((name.strip_suffix(".log")?.parse().ok()?, folder.join(name)));
    names.iter().filter_map(segment).collect()
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry {
    position: u64,
    size: usize,
    pub is_old: bool,
}

impl Entry {
    pub(crate) fn end(&self) -> u64 {
        self.position + self.size as u64
    }
}

pub(crate) struct SegmentFile {
    pub path: PathBuf,
    pub file: File,
    pub length: u64,
}

impl SegmentFile {
    pub(crate) fn open(path: &Path) -> anyhow::Result<Self> {
        let file = File::open(path).with_context(|| format!("cannot open {}", path.display()))?;
        Ok(Self { path: path.to_owned(), length: file.metadata()?.len(), file })
    }

    /// `None` at the end, and where no whole entry begins.
    pub(crate) fn entry_at(&self, position: u64) -> anyhow::Result<Option<Entry>> {
        if position.saturating_add(HEAD_BYTES as u64) > self.length {
            return Ok(None);
        }
        let head = self.bytes(position, HEAD_BYTES)?;
        let known = entry_format(&head).filter(|(magic, _)| (0..=MAGIC).contains(magic));
        let entry = known.map(|(magic, size)| Entry { position, size, is_old: magic < MAGIC });
        Ok(entry.filter(|entry| entry.end() <= self.length))
    }

    /// Visits the whole entries from `position` on, and returns where they end.
    pub(crate) fn scan(
        &self,
        mut position: u64,
        mut visit: impl FnMut(Entry) -> anyhow::Result<()>,
    ) -> anyhow::Result<u64> {
        while let Some(entry) = self.entry_at(position)? {
            visit(entry).with_context(|| format!("{} at byte {position}", self.path.display()))?;
            position = entry.end();
        }
        Ok(position)
    }

    /// Fails if the entries, which end at `end`, do not fill the file.
    pub(crate) fn check_end(&self, end: u64) -> anyhow::Result<()> {
        ensure!(end == self.length, "{} is damaged at byte {end}", self.path.display());
        Ok(())
    }

    pub(crate) fn read(&self, entry: Entry) -> anyhow::Result<Bytes> {
        self.bytes(entry.position, entry.size)
    }

    /// The position in the last entry of the offset index; 0 if there is none to rely on.
    pub(crate) fn last_indexed(&self) -> u64 {
        let read = || {
            let index = File::open(self.path.with_extension("index")).ok()?;
            let last = index.metadata().ok()?.len().checked_sub(INDEX_ENTRY_BYTES)?;
            let mut position = [0; 4];
            index.read_exact_at(&mut position, last + 4).ok()?;
            Some(u64::from(u32::from_be_bytes(position)))
        };
        read().filter(|position| *position < self.length).unwrap_or(0)
    }

    fn bytes(&self, position: u64, size: usize) -> anyhow::Result<Bytes> {
        let mut bytes = vec![0; size];
        let read = self.file.read_exact_at(&mut bytes, position);
        read.with_context(|| format!("cannot read {}", self.path.display()))?;
        Ok(bytes.into())
    }
}
