//! The damage that readers have met in a log. The next start checks these segments.

use std::path::PathBuf;

use super::Log;
use super::segments::segments_from;

impl Log {
    pub fn damaged_file(&self) -> Option<PathBuf> {
        let segments = self.segments().load();
        let damaged = segments.iter().find(|segment| segment.is_damaged())?;
        Some(damaged.file().path().to_owned())
    }

    /// For a reader that has found the batch at this offset invalid.
    pub fn note_damage_at(&self, offset: i64) {
        if let Some(segment) = segments_from(&self.segments().load(), offset).first() {
            segment.note_damage(segment.version());
        }
    }
}
