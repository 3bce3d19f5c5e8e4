//! The changes of a log's segments for tiered storage; see [`crate::log::tier`].

use std::ops::Range;

use ottla_retention::choice::RetentionLimits;

use super::LogWriter;
use crate::disk::discard::Reason;
use crate::error::StorageError;
use crate::formats::leader_epochs::LeaderEpochs;
use crate::log::producers::{Producers, snapshot};
use crate::log_config::LogConfig;

impl LogWriter {
    pub(crate) fn start_within(&self, limits: RetentionLimits, now_ms: i64) -> i64 {
        self.start_without(self.deletable(limits, now_ms).len())
    }

    /// Where the log would start without its `count` oldest segments.
    pub(crate) fn start_without(&self, count: usize) -> i64 {
        let offsets = self.offsets.get();
        let kept = self.segments.list().load().get(count).map(|segment| segment.base_offset());
        kept.unwrap_or(offsets.end).max(offsets.start)
    }

    /// How many of the oldest segments are beyond the limits and end at `until` or before it.
    pub(crate) fn evictable(&self, limits: RetentionLimits, until: i64, now_ms: i64) -> usize {
        let segments = self.segments.list().load_full();
        let ends = segments.iter().skip(1).map(|next| next.base_offset());
        let ends = ends.chain([self.offsets.get().end]).take(self.deletable(limits, now_ms).len());
        ends.take_while(|end| *end <= until).count()
    }

    pub(crate) fn evict(
        &mut self,
        limits: RetentionLimits,
        remote_end_offset: i64,
        config: &LogConfig,
        now_ms: i64,
    ) -> Result<usize, StorageError> {
        let until = remote_end_offset.min(self.offsets.get().synced);
        let count = self.evictable(limits, until, now_ms);
        self.delete_oldest(vec![Reason::Evicted { remote_end_offset }; count], config, now_ms)
    }

    /// Makes the complete `.cleaned` segment `base` the first one.
    pub(crate) fn prepend(
        &mut self,
        base: i64,
        offsets: Range<i64>,
        earlier_epochs: &LeaderEpochs,
        producers: &Producers,
        now_ms: i64,
    ) -> Result<bool, StorageError> {
        let first = self.segments.list().load().first().map(|segment| segment.base_offset());
        if self.offsets.get().start != offsets.end || first != Some(offsets.end) {
            return Ok(false);
        }
        self.write_start(offsets.end)?;
        let folder = self.folder.clone();
        let (file_system, path) = (folder.file_system(), folder.path());
        self.producers.snapshots().write(base, producers)?;
        let place = || {
            let snapshot = snapshot::snapshot_file(path, base);
            let synced = file_system.open(&snapshot).and_then(|file| file.sync_data());
            synced.map_err(StorageError::io("flush", &snapshot))?;
            let segment = self.place_cleaned(base..offsets.end, now_ms)?;
            self.start_mark.write(base).map(|()| segment)
        };
        // Only recovery can sort out what a failure has left.
        let segment = place().inspect_err(|error| folder.dir().fail(error))?;
        self.segments.prepend(segment);
        let later = self.epochs.epochs();
        let all = earlier_epochs.entries().iter().chain(later.entries()).copied();
        self.epochs.replace(LeaderEpochs::from_entries(all));
        self.offsets.lower_start(offsets.start);
        self.write_start(offsets.start).map(|()| true)
    }
}
