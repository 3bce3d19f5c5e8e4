//! How much a short disk asks to have deleted early, and of which logs. Times are monotonic.

use std::cmp::Reverse;

use crate::choice::Span;
use crate::disk::DiskUsage;
use crate::limits::{FREEING_MS, RECLAIMING_MS, URGENT_PERCENT, WRITABLE_PERCENT};

/// A disk, and what takes its space.
#[derive(Clone, Copy, Debug)]
pub struct Survey {
    pub disk: DiskUsage,
    /// Of all logs in the directory.
    pub log_bytes: u64,
    pub trash_bytes: u64,
    /// Of the segments that the bucket has, and of the copies that the controller takes back from a
    /// short disk. They go without a loss.
    pub reclaimable_bytes: u64,
    /// Of the other segments of tiered logs, which have to be uploaded first.
    pub tiered_bytes: u64,
    /// Of the segments that may go early.
    pub expendable_bytes: u64,
    /// Whether the figures stand for inodes. A few percent of those can be all that the logs have.
    pub counts_inodes: bool,
}

impl Survey {
    /// A log that moves to the trash frees nothing, so both count together.
    fn own_bytes(&self) -> u64 {
        self.log_bytes + self.trash_bytes
    }

    /// What the logs and the trash do not account for. Negative on a file system that compresses.
    pub fn other_bytes(&self) -> i128 {
        i128::from(self.disk.used_bytes()) - i128::from(self.own_bytes())
    }
}

/// A shortage that deleting all expendable segments would not end. Another program may have caused
/// it, so the logs only keep their size.
#[derive(Clone, Copy, Debug)]
struct Lasting {
    log_bytes: u64,
    /// What they give up so that the disk takes writes at all.
    yielded_bytes: u64,
}

/// A rise of [`Survey::other_bytes`] after a deletion is space that the file system has yet to
/// free. It must not cost further records.
#[derive(Clone, Copy, Debug)]
struct Freeing {
    until_ms: u64,
    other_bytes: i128,
    /// At the last survey.
    own_bytes: u64,
    unfreed_bytes: u64,
}

/// What one disk remembers from survey to survey.
#[derive(Debug, Default)]
pub struct Relief {
    freeing: Option<Freeing>,
    lasting: Option<Lasting>,
    /// Since when it is too full to take writes for long.
    critical_since_ms: Option<u64>,
}

impl Relief {
    pub fn note_room(&mut self) {
        (self.lasting, self.critical_since_ms) = (None, None);
    }

    /// Whether all that may go would not end the shortage.
    pub fn is_insufficient(&self) -> bool {
        self.lasting.is_some()
    }

    /// The disk as it will be when the file system has freed what was deleted.
    pub fn expected(&mut self, survey: &Survey, now_ms: u64) -> DiskUsage {
        self.freeing.take_if(|freeing| now_ms >= freeing.until_ms);
        let Some(freeing) = &mut self.freeing else { return survey.disk };
        freeing.unfreed_bytes += freeing.own_bytes.saturating_sub(survey.own_bytes());
        freeing.own_bytes = survey.own_bytes();
        let rise = u64::try_from(survey.other_bytes() - freeing.other_bytes).unwrap_or(0);
        // Once the space has shown, a later rise has another cause.
        freeing.unfreed_bytes = freeing.unfreed_bytes.min(rise);
        survey.disk.after_freeing(freeing.unfreed_bytes)
    }

    pub fn bytes_to_delete(&mut self, survey: &Survey, now_ms: u64) -> u64 {
        let (mut disk, log_bytes) = (self.expected(survey, now_ms), survey.log_bytes);
        let is_all_freed = disk.free_bytes - survey.disk.free_bytes <= disk.total_bytes / 100;
        let used_percent = disk.used_percent();
        if used_percent < URGENT_PERCENT {
            disk = disk.after_freeing(survey.tiered_bytes);
        }
        let critical_since_ms =
            (used_percent >= WRITABLE_PERCENT).then(|| self.critical_since_ms.unwrap_or(now_ms));
        if critical_since_ms.is_none_or(|since_ms| now_ms < since_ms + RECLAIMING_MS) {
            disk = disk.after_freeing(survey.reclaimable_bytes);
        }
        let bytes = if disk.after_freeing(survey.expendable_bytes).is_short() {
            let lasting = self.lasting.get_or_insert(Lasting { log_bytes, yielded_bytes: 0 });
            let lacking = if survey.counts_inodes { 0 } else { disk.bytes_above(WRITABLE_PERCENT) };
            if lacking > 0 && lasting.yielded_bytes == 0 {
                // What the logs have lost for other reasons has not made room.
                lasting.log_bytes = lasting.log_bytes.min(log_bytes);
            }
            lasting.yielded_bytes = lasting.yielded_bytes.max(lacking);
            (log_bytes + lasting.yielded_bytes).saturating_sub(lasting.log_bytes)
        } else {
            self.note_room();
            if disk.is_short() { disk.excess_bytes() } else { 0 }
        };
        self.critical_since_ms = critical_since_ms;
        if bytes > 0 && is_all_freed {
            self.freeing = Some(Freeing {
                until_ms: now_ms + FREEING_MS,
                other_bytes: survey.other_bytes(),
                own_bytes: survey.own_bytes(),
                unfreed_bytes: 0,
            });
        }
        bytes
    }
}

/// The segments of one log that may go early, beginning with its oldest.
#[derive(Clone, Debug)]
pub struct Candidates {
    pub spans: Vec<Span>,
    /// Its leader has not deleted what it was asked to.
    pub is_overdue: bool,
}

/// For each log, the offset before which it is to be deleted, so that the oldest `bytes` go.
/// Overdue logs are asked again, but the others free enough without them.
pub fn oldest_first(logs: &[Candidates], bytes: u64) -> Vec<Option<i64>> {
    let mut all = Vec::new();
    for (index, log) in logs.iter().enumerate() {
        // A segment goes only after those before it, whatever its timestamps.
        let mut age_ms = i64::MAX;
        for span in &log.spans {
            age_ms = age_ms.min(span.age_ms);
            all.push((Reverse(age_ms), span.end_offset, index, span.bytes, log.is_overdue));
        }
    }
    all.sort_unstable();
    let (mut ends, mut asked, mut expected) = (vec![None; logs.len()], 0, 0);
    for (_, end_offset, index, span_bytes, is_overdue) in all {
        let freed = if is_overdue { asked } else { expected };
        if let Some(end) = ends.get_mut(index).filter(|_| freed < bytes) {
            *end = Some(end_offset);
            asked += span_bytes;
            expected += if is_overdue { 0 } else { span_bytes };
        }
    }
    ends
}

#[cfg(test)]
mod tests {
    use super::*;

    /// On a disk of 100 bytes.
    fn survey(used: u64, log_bytes: u64, expendable_bytes: u64) -> Survey {
        let disk = DiskUsage { broker: 1, total_bytes: 100, free_bytes: 100 - used };
        Survey {
            disk,
            log_bytes,
            trash_bytes: 0,
            reclaimable_bytes: 0,
            tiered_bytes: 0,
            expendable_bytes,
            counts_inodes: false,
        }
    }

    #[test]
    fn a_short_disk_deletes_once_although_its_space_is_freed_late() {
        let mut relief = Relief::default();
        assert_eq!(relief.bytes_to_delete(&survey(84, 80, 50), 0), 0);
        assert_eq!(relief.bytes_to_delete(&survey(86, 82, 50), 0), 6);
        assert_eq!(relief.bytes_to_delete(&survey(86, 76, 44), FREEING_MS - 1), 0);
        assert_eq!(relief.bytes_to_delete(&survey(86, 76, 44), FREEING_MS), 6);
    }

    #[test]
    fn only_what_was_deleted_counts_as_about_to_be_freed() {
        let mut relief = Relief::default();
        assert_eq!(relief.bytes_to_delete(&survey(91, 82, 50), 0), 11);
        assert_eq!(relief.bytes_to_delete(&survey(91, 71, 39), 30_000), 0);
        assert_eq!(relief.bytes_to_delete(&survey(98, 71, 39), 30_000), 7);
    }

    #[test]
    fn space_that_has_been_freed_is_not_expected_again() {
        let mut relief = Relief::default();
        assert_eq!(relief.bytes_to_delete(&survey(99, 90, 50), 0), 19);
        assert_eq!(relief.bytes_to_delete(&survey(80, 71, 31), 200), 0);
        assert_eq!(relief.bytes_to_delete(&survey(86, 71, 31), 400), 6);
    }

    #[test]
    fn an_emptied_trash_is_waited_for() {
        let mut relief = Relief::default();
        assert_eq!(relief.bytes_to_delete(&Survey { trash_bytes: 10, ..survey(86, 76, 50) }, 0), 6);
        assert_eq!(relief.bytes_to_delete(&survey(86, 76, 50), 200), 0);
    }

    #[test]
    fn a_deleted_topic_frees_its_space_only_once() {
        let mut relief = Relief::default();
        assert_eq!(relief.bytes_to_delete(&survey(86, 86, 50), 0), 6);
        let trashed = Survey { trash_bytes: 13, ..survey(86, 73, 50) };
        assert_eq!(relief.bytes_to_delete(&trashed, 5_000), 6, "which the trash gives");
        assert_eq!(relief.bytes_to_delete(&survey(73, 73, 50), 5_200), 0);
        assert_eq!(relief.bytes_to_delete(&survey(86, 86, 63), 10_000), 6);
    }

    #[test]
    fn a_full_disk_yields_although_a_topic_was_deleted_during_the_shortage() {
        let mut relief = Relief::default();
        assert_eq!(relief.bytes_to_delete(&survey(94, 20, 8), 0), 0);
        assert_eq!(relief.bytes_to_delete(&survey(100, 14, 8), 0), 5);
    }

    #[test]
    fn eviction_comes_first_until_it_is_urgent() {
        let bytes = |used| {
            let survey = Survey { tiered_bytes: 20, ..survey(used, 80, 50) };
            Relief::default().bytes_to_delete(&survey, 0)
        };
        assert_eq!([bytes(89), bytes(90)], [0, 10]);
    }

    #[test]
    fn what_goes_without_a_loss_comes_first_unless_a_nearly_full_disk_waits_for_long() {
        let bytes = |used| {
            let survey = Survey { reclaimable_bytes: 20, ..survey(used, 80, 50) };
            let mut relief = Relief::default();
            [0, RECLAIMING_MS - 1, RECLAIMING_MS].map(|now| relief.bytes_to_delete(&survey, now))
        };
        assert_eq!([bytes(94), bytes(95)], [[0, 0, 0], [0, 0, 15]]);
    }

    #[test]
    fn another_programs_inodes_cost_no_records() {
        let survey = Survey { counts_inodes: true, ..survey(97, 1, 1) };
        assert_eq!(Relief::default().bytes_to_delete(&survey, 0), 0);
    }

    #[test]
    fn another_program_that_fills_the_disk_does_not_get_all_old_records() {
        let mut relief = Relief::default();
        assert_eq!(relief.bytes_to_delete(&survey(94, 20, 8), 0), 0);
        assert!(relief.is_insufficient());
        assert_eq!(relief.bytes_to_delete(&survey(95, 21, 8), 0), 1, "as much as was written");
        assert_eq!(relief.bytes_to_delete(&survey(100, 20, 8), FREEING_MS), 5, "to take writes");
        assert_eq!(relief.bytes_to_delete(&survey(100, 15, 3), 2 * FREEING_MS), 0);
    }

    #[test]
    fn the_oldest_segments_go_and_a_silent_leader_holds_up_no_other_log() {
        let log = |ages: [i64; 3], is_overdue| {
            let span = |(end_offset, age_ms)| Span { end_offset, bytes: 10, age_ms };
            Candidates { spans: (1..).zip(ages).map(span).collect(), is_overdue }
        };
        let logs = |is_overdue| [log([90, 80, 70], is_overdue), log([85, 10, 99], false)];
        assert_eq!(oldest_first(&logs(false), 0), [None, None]);
        assert_eq!(oldest_first(&logs(false), 21), [Some(2), Some(1)]);
        assert_eq!(oldest_first(&logs(true), 20), [Some(1), Some(2)]);
    }
}
