//! The ranges in which another replica differs, with valid checksums on both sides. Only a
//! comparison finds them, so a file remembers them until the replicas agree or compaction
//! has changed them.

use std::fmt;
use std::ops::Range;
use std::path::Path;

use ottla_common::types::BrokerId;

use crate::disk::files::FileSystem;
use crate::error::StorageError;
use crate::formats::checkpoints::{
    Content, DIFFERING_OFFSETS_FILE, OffsetRange, read_ranges, write_ranges,
};
use crate::log::Log;
use crate::log::writer::LogWriter;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    pub offsets: Range<i64>,
    /// Not known after a restart.
    pub broker: Option<BrokerId>,
    /// The records count as damaged too.
    pub is_outvoted: bool,
}

impl Difference {
    pub(crate) fn overlaps(&self, offsets: &Range<i64>) -> bool {
        self.offsets.start < offsets.end && offsets.start < self.offsets.end
    }

    /// A damaged file stands for all `offsets` of its log.
    pub(crate) fn read_all(
        file_system: &FileSystem,
        folder: &Path,
        offsets: Range<i64>,
    ) -> Result<Vec<Self>, StorageError> {
        let ranges = match read_ranges(file_system, folder, DIFFERING_OFFSETS_FILE)? {
            Content::Missing => Vec::new(),
            Content::Found(ranges) => ranges.iter().map(|it| it.first..it.next).collect(),
            Content::Damaged(_) => vec![offsets],
        };
        Ok(ranges
            .into_iter()
            .map(|offsets| Self { offsets, broker: None, is_outvoted: false })
            .collect())
    }
}

/// Follows the partition's name.
impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (first, last) = (self.offsets.start, self.offsets.end - 1);
        let other = match self.broker {
            Some(broker) => format!("its replica on broker {broker}"),
            None => "another replica".to_owned(),
        };
        write!(
            f,
            "differs from {other} within offsets {first} to {last}, and no majority says which \
             is right"
        )
    }
}

#[derive(Clone, Copy)]
pub struct LogDifferences<'a> {
    pub(super) log: &'a Log,
}

impl LogDifferences<'_> {
    /// In order.
    pub fn all(&self) -> Vec<Difference> {
        let mut all = self.log.damage.differences.lock().clone();
        all.retain(|found| {
            found.overlaps(&(self.log.local_start_offset()..self.log.log_end_offset()))
        });
        all
    }

    /// The first that no majority decides.
    pub fn undecided(&self) -> Option<Difference> {
        self.all().into_iter().find(|found| !found.is_outvoted)
    }

    /// Takes the result of a comparison of these offsets.
    pub(crate) fn replace(
        &self,
        _locked: &LogWriter,
        compared: &Range<i64>,
        mut found: Vec<Difference>,
    ) -> Result<(), StorageError> {
        for known in self.all() {
            let Range { start, end } = known.offsets;
            let rest = [start..end.min(compared.start), start.max(compared.end)..end].into_iter();
            let rest = rest.filter(|offsets| !offsets.is_empty());
            found.extend(rest.map(|offsets| Difference { offsets, ..known.clone() }));
        }
        found.sort_by_key(|it| (it.offsets.start, it.offsets.end));
        found.dedup_by(|one, other| one.offsets == other.offsets);
        if found == *self.log.damage.differences.lock() {
            return Ok(());
        }
        let range = |it: &Difference| OffsetRange { first: it.offsets.start, next: it.offsets.end };
        let ranges: Vec<_> = found.iter().map(range).collect();
        // Health has to show them even if the disk is full.
        *self.log.damage.differences.lock() = found;
        write_ranges(
            self.log.folder.file_system(),
            self.log.folder(),
            DIFFERING_OFFSETS_FILE,
            &ranges,
        )
    }
}
