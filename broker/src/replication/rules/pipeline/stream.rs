//! The records of one partition in the pipeline.
//!
//! A *stream* begins at a position that the follower reports, and the leader checks that position
//! against its own leader epochs. From there the leader's [`Cursor`] runs ahead of the reports.
//! Compacted logs have gaps, so records cannot show that others are missing before them. The
//! follower's [`Intake`] therefore accepts a response only if it continues exactly at the log's
//! end. After anything but such an append, the follower begins a new stream, and drops what is
//! still on its way in the old one.

use crate::replication::rules::divergence::LogEnd;

/// In each partition of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stream {
    /// The number of the request with which it began.
    pub id: u64,
    /// The follower throttles a backlog, so it asks for each part.
    pub is_throttled: bool,
}

/// In each partition of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Continuation {
    pub stream: u64,
    /// Where the follower's log must end before these records.
    pub from: i64,
    /// Where it must end after them.
    pub to: i64,
}

/// Records that the leader has put into a response.
#[derive(Clone, Copy, Debug)]
pub struct Sent {
    /// The stream and offset for which they were read.
    pub stream: Option<Stream>,
    pub from: i64,
    pub to: i64,
    /// Whether they end before the high watermark.
    pub is_backlog: bool,
    /// The number of the response.
    pub response: u64,
}

/// Where the leader continues.
#[derive(Clone, Copy, Debug)]
pub struct Cursor {
    /// `None` if the follower does not know the pipeline.
    stream: Option<Stream>,
    reported: LogEnd,
    /// The last records, until the follower reports them.
    sent: Option<Sent>,
}

impl Cursor {
    pub fn new(stream: Option<Stream>, reported: LogEnd) -> Self {
        Self { stream, reported, sent: None }
    }

    /// Applies a later position of the same leader epoch.
    pub fn report(&mut self, stream: Option<Stream>, reported: LogEnd) {
        let is_on_its_way = |sent: &Sent| match stream {
            Some(_) => (self.reported.offset..sent.to).contains(&reported.offset),
            None => reported == self.reported,
        };
        let sent = self.sent.filter(|sent| self.is_in(stream) && is_on_its_way(sent));
        *self = Self { stream, reported, sent };
    }

    fn is_in(&self, stream: Option<Stream>) -> bool {
        self.stream.map(|own| own.id) == stream.map(|other| other.id)
    }

    /// Where the next read begins. After the leader's own records, there is no epoch to check.
    pub fn end(&self) -> LogEnd {
        let sent = self.stream.and(self.sent);
        sent.map_or(self.reported, |sent| LogEnd { offset: sent.to, epoch: -1 })
    }

    /// Whether the stream has records that the follower has not reported.
    pub(crate) fn is_ahead(&self) -> bool {
        self.stream.is_some() && self.sent.is_some()
    }

    /// Whether this response must have no records of the partition.
    pub fn waits(&self, response: u64) -> bool {
        self.sent.is_some_and(|sent| match self.stream {
            Some(stream) => stream.is_throttled && sent.is_backlog,
            // The fetch has crossed the previous response, and would get the same records again.
            None => sent.response + 1 == response,
        })
    }

    /// Has no effect if a report has moved the cursor during the read.
    pub fn advance(&mut self, sent: Sent) {
        if self.is_in(sent.stream) && self.end().offset == sent.from {
            self.sent = Some(sent);
        }
    }
}

/// Which responses a follower accepts.
#[derive(Clone, Copy, Debug, Default)]
pub struct Intake {
    stream: Option<u64>,
    /// How many positions were reported in it.
    reports: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Continues,
    /// It belongs to a stream that has ended.
    Outdated,
    /// It does not begin at the log's end. The stream has to end.
    Broken,
}

impl Intake {
    /// Returns the stream's ID, for the request with this number. Begins one if there is none.
    pub fn open(&mut self, request: u64) -> u64 {
        *self.stream.get_or_insert(request)
    }

    pub fn is_open(&self) -> bool {
        self.stream.is_some()
    }

    pub fn close(&mut self) {
        *self = Self::default();
    }

    pub fn note_report(&mut self) {
        self.reports += 1;
    }

    /// Whether to obey an answer that the logs diverge. If not, a new stream has to ask again.
    ///
    /// The leader of a mirror may copy the same records from the source just after that answer. It
    /// then counts a later report, and commits what the follower would cut.
    pub fn may_truncate(&self) -> bool {
        self.reports <= 1
    }

    /// Judges the response to the request with this number. A leader that does not know the
    /// pipeline names no continuation: it reads from a position that was reported.
    pub fn judge(&self, request: u64, named: Option<Continuation>, log_end_offset: i64) -> Verdict {
        let Some(stream) = self.stream else { return Verdict::Outdated };
        match named {
            None if request < stream => Verdict::Outdated,
            Some(named) if named.stream != stream => Verdict::Outdated,
            Some(named) if named.from != log_end_offset => Verdict::Broken,
            _ => Verdict::Continues,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: Option<Stream> = Some(Stream { id: 1, is_throttled: false });
    const SECOND: Option<Stream> = Some(Stream { id: 2, is_throttled: false });

    fn at(offset: i64) -> LogEnd {
        LogEnd { offset, epoch: 3 }
    }

    /// Offsets 10 to 19 are on their way in response 7.
    fn ahead(stream: Option<Stream>, is_backlog: bool) -> Cursor {
        let mut cursor = Cursor::new(stream, at(10));
        cursor.advance(Sent { stream, from: 10, to: 20, is_backlog, response: 7 });
        cursor
    }

    #[test]
    fn the_leader_stays_ahead_only_of_reports_that_its_stream_explains() {
        let after = |stream, offset| {
            let mut cursor = ahead(FIRST, false);
            cursor.report(stream, at(offset));
            cursor.end()
        };
        assert_eq!([10, 15].map(|offset| after(FIRST, offset).offset), [20, 20]);
        assert_eq!([9, 20, 25].map(|offset| after(FIRST, offset)), [9, 20, 25].map(at));
        assert_eq!(after(SECOND, 10), at(10));
    }

    #[test]
    fn a_read_that_outlasts_its_stream_does_not_move_the_next() {
        let mut cursor = Cursor::new(FIRST, at(10));
        cursor.report(SECOND, at(10));
        cursor.advance(Sent { stream: FIRST, from: 10, to: 20, is_backlog: false, response: 0 });
        assert_eq!(cursor.end(), at(10));
    }

    #[test]
    fn a_throttled_backlog_waits_for_each_report() {
        let throttled = Some(Stream { id: 1, is_throttled: true });
        assert!(!ahead(FIRST, true).waits(8) && !ahead(throttled, false).waits(8));
        let mut cursor = ahead(throttled, true);
        assert!(cursor.waits(8) && cursor.waits(99));
        cursor.report(throttled, at(20));
        assert!(!cursor.waits(8));
    }

    #[test]
    fn an_older_follower_gets_records_only_from_its_reported_position() {
        let cursor = ahead(None, false);
        assert_eq!((cursor.end(), cursor.waits(8), cursor.waits(9)), (at(10), true, false));
    }

    #[test]
    fn a_follower_cuts_nothing_that_a_later_report_may_have_committed() {
        let mut intake = Intake::default();
        for request in [1, 3] {
            intake.open(request);
            intake.note_report();
            assert!(intake.may_truncate());
            intake.note_report();
            assert!(!intake.may_truncate());
            intake.close();
        }
    }

    #[test]
    fn lost_repeated_and_outdated_responses_are_not_appended() {
        let mut intake = Intake::default();
        assert_eq!((intake.open(5), intake.open(6)), (5, 5));
        let judge = |stream, from| intake.judge(2, Some(Continuation { stream, from, to: 99 }), 10);
        assert_eq!(judge(5, 10), Verdict::Continues, "an earlier fetch may carry a new stream");
        assert_eq!([judge(5, 11), judge(5, 9)], [Verdict::Broken; 2]);
        assert_eq!([judge(4, 10), intake.judge(4, None, 10)], [Verdict::Outdated; 2]);
        assert_eq!(intake.judge(5, None, 10), Verdict::Continues);
        intake.close();
        assert_eq!(intake.judge(5, None, 10), Verdict::Outdated);
    }
}
