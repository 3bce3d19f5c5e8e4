//! Rewrites a segment with messages of format 0 or 1 as batches with the same offsets. Every Kafka
//! since 0.11 reads the result, so the way back stays open.

use std::fs::{self, File};
use std::io::{BufWriter, Write as _};
use std::path::Path;

use anyhow::{Context as _, ensure};
use ottla_protocol::record_batch::RecordBatch;
use ottla_protocol::records::{RecordLimits, upgrade_entries};

use super::segments::SegmentFile;
use super::{remove, sync};

/// An index holds positions in 31 bits.
const SEGMENT_BYTES_MAX: u64 = i32::MAX as u64;

/// After a crash the segment is the old one or the new one. Its indexes may be missing; both Kafka
/// and Ottla rebuild them.
pub(crate) fn convert(path: &Path) -> anyhow::Result<()> {
    let aside = path.with_extension("log.tmp");
    let folder = path.parent().context("a segment has no directory")?;
    let replace = || {
        write_converted(&SegmentFile::open(path)?, &aside)?;
        remove(&path.with_extension("index"))?;
        remove(&path.with_extension("timeindex"))?;
        sync(folder)?;
        fs::rename(&aside, path)?;
        sync(folder)
    };
    let replaced = replace().inspect_err(|_| _ = fs::remove_file(&aside));
    replaced.with_context(|| format!("cannot convert {}", path.display()))
}

fn write_converted(old: &SegmentFile, aside: &Path) -> anyhow::Result<()> {
    let (limits, metadata) = (RecordLimits::default(), old.file.metadata()?);
    let mut writer = BufWriter::new(File::create(aside)?);
    let (mut next_offset, mut size) = (0, 0);
    let end = old.scan(0, |entry| {
        let batch = RecordBatch::parse_one(upgrade_entries(&old.read(entry)?, limits)?)?;
        batch.validate()?;
        ensure!(batch.header.base_offset >= next_offset, "its offsets go back");
        next_offset = batch.header.next_offset();
        size += batch.bytes.len() as u64;
        ensure!(
            size <= SEGMENT_BYTES_MAX,
            "the segment would grow beyond 2 GiB; mirror this topic"
        );
        Ok(writer.write_all(&batch.bytes)?)
    })?;
    old.check_end(end)?;
    let file = writer.into_inner()?;
    // Messages of format 0 have no timestamps, so retention goes by the file's.
    file.set_modified(metadata.modified()?)?;
    file.set_permissions(metadata.permissions())?;
    Ok(file.sync_all()?)
}
