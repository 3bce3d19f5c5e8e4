//! The progress of a long read, on the last line of a terminal.

use ottla_common::quantities::count_text;
use ottla_operations::search::Progress;

#[derive(Default)]
pub(super) struct StatusLine {
    is_shown: bool,
}

impl StatusLine {
    pub(super) fn show(&mut self, progress: &Progress, verb: &str) {
        self.clear();
        eprint!("{}", text(progress, verb));
        self.is_shown = true;
    }

    pub(super) fn clear(&mut self) {
        if std::mem::take(&mut self.is_shown) {
            eprint!("\r\x1b[K");
        }
    }
}

impl Drop for StatusLine {
    fn drop(&mut self) {
        self.clear();
    }
}

pub(super) fn text(progress: &Progress, verb: &str) -> String {
    let [done, all] = [progress.offsets_searched, progress.offsets_total].map(count_text);
    format!("{done} of {all} offsets {verb}")
}
