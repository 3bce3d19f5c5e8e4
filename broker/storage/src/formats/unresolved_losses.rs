//! `unresolved-losses`, in a log's folder: what is left to do about records that the log has lost.
//! Most logs have no such file. It is a line of JSON, and a line with the CRC-32C of that.

use std::ops::Range;
use std::path::Path;

use ottla_common::cluster_tree::InterruptedTransaction;
use serde::{Deserialize, Serialize};

use super::checkpoints::{Content, OffsetRange, checksum_of, read};
use crate::disk::files::FileSystem;
use crate::error::StorageError;

pub(crate) const UNRESOLVED_LOSSES_FILE: &str = "unresolved-losses";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct UnresolvedLosses {
    /// The log may have lost acknowledged records from here on, and has not reported that yet.
    pub lost_end: Option<i64>,
    /// The gaps in which nobody has looked for lost markers yet.
    pub unexamined: Vec<GapEvidence>,
    /// The transactions that wait for their outcomes, or for their markers to be written.
    pub pending: Vec<InterruptedTransaction>,
    /// Those that the log has as they ended, or that continue.
    pub settled: Vec<InterruptedTransaction>,
    /// The first offset of the gap whose markers are being written. Indexes and snapshots may not
    /// know of them yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rewritten_gap: Option<i64>,
    /// The transactions that were open at the lost end have their gap.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_reserved_markers: bool,
}

/// What a log's other files said about a gap before recovery rebuilt them without its batches.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct GapEvidence {
    pub offsets: Range<i64>,
    /// The gap was one batch, of another size than a marker.
    pub has_no_marker: bool,
    /// The aborted transactions that reach into a gap: each producer, with the offsets from the
    /// first record to the marker.
    pub aborted: Vec<(i64, Range<i64>)>,
    /// No other transaction that was open at the gap was aborted before this offset.
    pub aborted_known_until: i64,
    pub snapshot: Option<OpenTransactions>,
}

/// From a producer snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OpenTransactions {
    pub offset: i64,
    /// Each producer, with the first offset of its transaction.
    pub open: Vec<(i64, i64)>,
}

impl GapEvidence {
    pub(crate) fn overlaps(&self, range: OffsetRange) -> bool {
        self.offsets.start < range.next && range.first < self.offsets.end
    }
}

impl UnresolvedLosses {
    /// Has a gap examined, without evidence unless there is some.
    pub(crate) fn note_gap(&mut self, gap: OffsetRange) {
        let covers =
            |known: &GapEvidence| known.offsets.start <= gap.first && gap.next <= known.offsets.end;
        if gap.first < gap.next && !self.unexamined.iter().any(covers) {
            let offsets = gap.first..gap.next;
            self.unexamined.push(GapEvidence { offsets, ..GapEvidence::default() });
        }
    }

    pub(crate) fn note_lost_end(&mut self, end: i64) {
        self.lost_end = Some(self.lost_end.map_or(end, |known| known.min(end)));
        self.has_reserved_markers = false;
    }

    /// The log has been cut at `end`, and may get the gaps behind that back without their markers.
    pub(crate) fn reopen_behind(&mut self, end: i64) {
        self.pending.extend(self.settled.extract_if(.., |settled| settled.gap.end > end));
    }

    pub(crate) fn read(
        file_system: &FileSystem,
        folder: &Path,
    ) -> Result<Content<Self>, StorageError> {
        read(file_system, &folder.join(UNRESOLVED_LOSSES_FILE), |content| {
            let text = std::str::from_utf8(content).map_err(|_| "it is not text")?;
            let (json, checksum) = text.split_once('\n').ok_or("it has no checksum")?;
            if checksum.trim_end() != checksum_of(json.as_bytes()) {
                return Err("its checksum is wrong".to_owned());
            }
            serde_json::from_str(json).map_err(|error| error.to_string())
        })
    }

    /// Replaces the file, or removes it if there is nothing. This is on disk when the call returns.
    pub(crate) fn write(
        &self,
        file_system: &FileSystem,
        folder: &Path,
    ) -> Result<(), StorageError> {
        let path = folder.join(UNRESOLVED_LOSSES_FILE);
        let write = || {
            if *self == Self::default() {
                return file_system.remove(&path).and_then(|()| file_system.sync_folder(folder));
            }
            let json = serde_json::to_string(self)?;
            let text = format!("{json}\n{}\n", checksum_of(json.as_bytes()));
            file_system.write_atomically(&path, text.as_bytes())
        };
        write().map_err(StorageError::io("write", &path))
    }
}
