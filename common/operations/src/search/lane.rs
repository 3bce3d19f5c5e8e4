//! The state of a search in one partition: what is left, and the hits that wait for their turn.
//!
//! A fetch reads only forwards. For newest first, a lane searches a **window** before the end of
//! what is left, and releases its hits in reverse when the window is done. Windows grow while they
//! are quick.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::time::Duration;

use ottla_common::kafka_client::ClientError;
use ottla_protocol::records::Record;
use ottla_search::fetch_fields::Searched;
use tokio::time::Instant;

use super::locate::Located;
use super::{MissCause, Missed, Order};

/// About a page of records.
const FIRST_WINDOW_MAX: usize = 200;

const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// After failing for this long, a partition is reported, and the others do not wait for it.
const REPORTED_AFTER: Duration = Duration::from_secs(2);
/// More than an election takes.
const GIVEN_UP_AFTER: Duration = Duration::from_secs(15);

/// How many hits a lane holds. It may always hold one.
#[derive(Clone, Copy, Debug)]
pub(super) struct Capacity {
    pub bytes: usize,
    pub hits: usize,
}

#[derive(Debug)]
struct Window {
    /// Moves up when older hits are dropped for lack of room. A later window finds them again.
    start: i64,
    /// Where the next fetch begins.
    position: i64,
    /// About the timestamp at `start`, or -1.
    timestamp: i64,
    fetches: u32,
    has_dropped: bool,
}

#[derive(Debug)]
struct Failing {
    error: ClientError,
    first: Instant,
    last: Instant,
}

#[derive(Debug)]
pub(super) struct Lane {
    pub partition: i32,
    order: Order,
    pub capacity: Capacity,
    /// The offsets that are still to be searched, with those of the window.
    left: Range<i64>,
    /// The last known end of the partition; `None` until `left` is cut to what exists.
    end: Option<i64>,
    has_lost_place: bool,
    searched: u64,
    /// Oldest first. While there is a window they are its hits, and not released yet.
    hits: VecDeque<Record>,
    held_bytes: usize,
    /// The offsets of those hits that lack their content.
    stubs: BTreeSet<i64>,
    window: Option<Window>,
    window_length: i64,
    /// Hits that are still to be found probably come after this timestamp, in the search's order.
    frontier: i64,
    failing: Option<Failing>,
    /// The last round in which it made progress.
    pub served_round: u64,
}

impl Lane {
    pub(super) fn new(partition: i32, left: Range<i64>, order: Order, capacity: Capacity) -> Self {
        Self {
            partition,
            order,
            capacity,
            left,
            end: None,
            has_lost_place: false,
            searched: 0,
            hits: VecDeque::new(),
            held_bytes: 0,
            stubs: BTreeSet::new(),
            window: None,
            window_length: i64::try_from(capacity.hits.min(FIRST_WINDOW_MAX)).unwrap_or(1),
            frontier: if order == Order::NewestFirst { i64::MAX } else { i64::MIN },
            failing: None,
            served_round: 0,
        }
    }

    pub(super) fn is_located(&self) -> bool {
        self.end.is_some()
    }

    /// The offsets that are left, and that a search from the oldest on cannot read.
    pub(super) fn missed(&self, located: &Located) -> Option<Missed> {
        let (cause, offsets) = match self.has_lost_place {
            true => (MissCause::Deleted, self.left.start..located.offsets.start),
            false => (MissCause::OpenTransaction, located.end..located.high_watermark),
        };
        let end = offsets.end.min(self.left.end).min(located.offsets.end);
        let offsets = offsets.start.max(self.left.start)..end;
        let is_missed = self.order == Order::OldestFirst && !offsets.is_empty();
        is_missed.then_some(Missed { partition: self.partition, offsets, cause })
    }

    /// Whether the search ends before offsets that it was asked for, and may miss late records.
    pub(super) fn ends_early(&self, located: &Located) -> bool {
        let skipped_from = located.offsets.end.max(located.offsets.start).max(self.left.start);
        skipped_from < self.left.end.min(located.end)
    }

    /// Cuts what is left to `offsets`. The partition ends at `end`.
    pub(super) fn locate(&mut self, offsets: Range<i64>, end: i64) {
        self.left = self.left.start.max(offsets.start)..self.left.end.min(offsets.end);
        match self.order {
            Order::Live => self.left.start = self.left.start.min(end),
            Order::NewestFirst | Order::OldestFirst => self.left.end = self.left.end.min(end),
        }
        self.end = Some(end);
        if self.left.is_empty() {
            self.failing = None;
        }
    }

    /// Its offsets are out of range: records were deleted, or the log was truncated.
    pub(super) fn lose_place(&mut self) {
        (self.end, self.has_lost_place) = (None, true);
        if self.window.take().is_some() {
            self.hits.clear();
            self.stubs.clear();
            self.held_bytes = 0;
        }
    }

    pub(super) fn is_searching(&self) -> bool {
        !self.left.is_empty() && (self.order == Order::Live || self.lost_to().is_none())
    }

    /// Whether the next round may ask for it.
    pub(super) fn is_due(&self) -> bool {
        let has_rested = self.failing.as_ref().is_none_or(|it| it.last.elapsed() >= RETRY_PAUSE);
        self.is_searching() && self.next_timestamp().is_none() && has_rested
    }

    pub(super) fn is_caught_up(&self) -> bool {
        self.end.is_some_and(|end| self.left.start >= end)
    }

    /// Whether a hit with this timestamp has to wait until more of this partition is searched.
    pub(super) fn may_precede(&self, timestamp: i64) -> bool {
        let is_behind = match self.order {
            Order::NewestFirst => self.frontier > timestamp,
            Order::OldestFirst | Order::Live => self.frontier < timestamp,
        };
        let is_awaited = self.is_searching() && self.failed_for(REPORTED_AFTER).is_none();
        is_behind && is_awaited && self.next_timestamp().is_none() && !self.is_caught_up()
    }

    /// The offsets to search next.
    pub(super) fn wanted(&mut self) -> Range<i64> {
        if self.order != Order::NewestFirst {
            return self.left.clone();
        }
        let start = self.left.end.saturating_sub(self.window_length).max(self.left.start);
        let new = Window { start, position: start, timestamp: -1, fetches: 0, has_dropped: false };
        self.window.get_or_insert(new).position..self.left.end
    }

    /// Takes hits in the order of their offsets. Returns false if it has no room for another.
    pub(super) fn add_hit(&mut self, record: Record) -> bool {
        self.held_bytes += size_of_record(&record);
        self.hits.push_back(record);
        let Capacity { bytes, hits } = self.capacity;
        let Some(window) = &mut self.window else {
            return self.held_bytes < bytes && self.hits.len() < hits;
        };
        while (self.held_bytes > bytes && self.hits.len() > 1 || self.hits.len() > hits)
            && let Some(oldest) = self.hits.pop_front()
        {
            self.held_bytes -= size_of_record(&oldest);
            self.stubs.remove(&oldest.offset);
            (window.start, window.timestamp) = (oldest.offset + 1, oldest.timestamp);
            window.has_dropped = true;
        }
        true
    }

    /// [`Lane::add_hit`] for a hit that is too large to be kept until its turn.
    pub(super) fn add_stub(&mut self, offset: i64, timestamp: i64) -> bool {
        self.stubs.insert(offset);
        self.add_hit(Record { offset, timestamp, key: None, value: None, headers: Vec::new() })
    }

    /// Whether the hit that was taken at this offset lacks its content.
    pub(super) fn forget_stub(&mut self, offset: i64) -> bool {
        self.stubs.remove(&offset)
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    /// All hits before `searched.next_offset` were added. The partition ends at `end`.
    pub(super) fn advance(&mut self, searched: Searched, end: i64) {
        (self.end, self.failing) = (Some(end), None);
        let Some(window) = &mut self.window else {
            if searched.next_offset > self.left.start {
                self.searched += length(&(self.left.start..searched.next_offset));
                self.left.start = searched.next_offset;
                self.frontier = self.frontier.max(searched.last_timestamp);
            }
            return;
        };
        if searched.next_offset <= window.position {
            return;
        }
        if window.fetches == 0 && !window.has_dropped {
            window.timestamp = searched.first_timestamp;
        }
        (window.position, window.fetches) = (searched.next_offset, window.fetches + 1);
        if window.position < self.left.end {
            return;
        }
        let done = self.left.end - window.start;
        self.window_length = match window.fetches {
            _ if window.has_dropped => done,
            1 if self.hits.len() < FIRST_WINDOW_MAX / 8 => done.saturating_mul(8),
            1 => done.saturating_mul(2),
            2..=4 => done,
            _ => done / 2,
        };
        self.window_length = self.window_length.max(1);
        if window.timestamp >= 0 {
            self.frontier = window.timestamp;
        }
        self.searched += length(&(window.start..self.left.end));
        self.left.end = window.start;
        self.window = None;
    }

    fn next_hit(&self) -> Option<&Record> {
        match self.order {
            Order::NewestFirst => self.hits.back().filter(|_| self.window.is_none()),
            Order::OldestFirst | Order::Live => self.hits.front(),
        }
    }

    pub(super) fn next_timestamp(&self) -> Option<i64> {
        self.next_hit().map(|hit| hit.timestamp)
    }

    pub(super) fn take_hit(&mut self) -> Option<Record> {
        self.next_hit()?;
        let is_backwards = self.order == Order::NewestFirst;
        let hit = if is_backwards { self.hits.pop_back() } else { self.hits.pop_front() }?;
        self.held_bytes -= size_of_record(&hit);
        Some(hit)
    }

    /// The offset for a cursor; `None` if nothing is left.
    pub(super) fn resumption(&self) -> Option<i64> {
        let (hit, is_left) = (self.next_hit().map(|hit| hit.offset), !self.left.is_empty());
        match self.order {
            Order::NewestFirst => hit.map(|hit| hit + 1).or(is_left.then_some(self.left.end)),
            Order::OldestFirst | Order::Live => hit.or(is_left.then_some(self.left.start.max(0))),
        }
    }

    pub(super) fn offsets_searched(&self) -> u64 {
        self.searched + self.window.as_ref().map_or(0, |it| length(&(it.start..it.position)))
    }

    pub(super) fn offsets_total(&self) -> u64 {
        self.searched + self.end.map_or(0, |end| length(&(self.left.start..self.left.end.min(end))))
    }

    /// Returns true when the failure should be reported.
    pub(super) fn fail(&mut self, error: ClientError) -> bool {
        let (was_reported, now) = (self.failed_for(REPORTED_AFTER).is_some(), Instant::now());
        let first = self.failing.as_ref().map_or(now, |failing| failing.first);
        self.failing = Some(Failing { error, first, last: now });
        !was_reported && self.failed_for(REPORTED_AFTER).is_some()
    }

    pub(super) fn is_failing(&self) -> bool {
        self.failing.is_some()
    }

    /// The error, if it has lasted too long to wait for its end.
    pub(super) fn lost_to(&self) -> Option<&ClientError> {
        self.failed_for(GIVEN_UP_AFTER)
    }

    fn failed_for(&self, time: Duration) -> Option<&ClientError> {
        self.failing.as_ref().filter(|it| it.last - it.first >= time).map(|it| &it.error)
    }
}

fn length(offsets: &Range<i64>) -> u64 {
    u64::try_from(offsets.end.saturating_sub(offsets.start)).unwrap_or(0)
}

fn size_of_record(record: &Record) -> usize {
    let headers = record.headers.iter().flat_map(|it| [Some(&it.key), it.value.as_ref()]);
    let parts = [record.key.as_ref(), record.value.as_ref()].into_iter().chain(headers);
    parts.map(|bytes| size_of::<Record>() / 2 + bytes.map_or(0, |bytes| bytes.len())).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Searches a partition in which every third offset is a hit, with a broker that gets `step`
    /// offsets far in a fetch. Takes `count` hits, and returns them with the rest's offset.
    fn search(lane: &mut Lane, step: i64, count: usize) -> (Vec<i64>, Option<i64>) {
        let mut found = Vec::new();
        lane.locate(10..i64::MAX, 1000);
        while found.len() < count {
            if let Some(hit) = lane.take_hit() {
                found.push(hit.offset);
            } else if lane.is_due() {
                let wanted = lane.wanted();
                let end = wanted.end.min(wanted.start + step);
                let full = (wanted.start..end).filter(|offset| offset % 3 == 0).find(|&offset| {
                    let (key, value, headers) = (None, None, Vec::new());
                    !lane.add_hit(Record { offset, timestamp: offset, key, value, headers })
                });
                let next_offset = full.map_or(end, |offset| offset + 1);
                lane.advance(Searched { next_offset, ..Searched::default() }, 1000);
                assert!(lane.hits.len() <= lane.capacity.hits);
            } else {
                break;
            }
        }
        (found, lane.resumption())
    }

    #[test]
    fn every_hit_comes_once_and_in_order_however_little_room_there_is() {
        for (bytes, hits, step) in
            [(1, 1, 7), (1000, 500, 1000), (usize::MAX, 5, 1), (1 << 20, 900, 90)]
        {
            for order in [Order::OldestFirst, Order::NewestFirst] {
                let mut expected: Vec<i64> = (12..1000).step_by(3).collect();
                let lane = |left| Lane::new(0, left, order, Capacity { bytes, hits });
                let (first, Some(rest)) = search(&mut lane(0..i64::MAX), step, 50) else {
                    panic!("nothing is left after a page");
                };
                let mut second = match order {
                    Order::NewestFirst => {
                        expected.reverse();
                        lane(0..rest)
                    }
                    _ => lane(rest..i64::MAX),
                };
                let (others, rest) = search(&mut second, step, usize::MAX);
                assert_eq!(([first, others].concat(), rest), (expected, None));
                assert_eq!(second.offsets_searched(), second.offsets_total());
            }
        }
    }

    #[test]
    fn offsets_behind_a_transaction_and_deleted_ones_are_missed() {
        let mut lane = Lane::new(0, 0..90, Order::OldestFirst, Capacity { bytes: 1, hits: 1 });
        let missed = |lane: &Lane, offsets| {
            let missed = lane.missed(&Located { offsets, end: 50, high_watermark: 100 });
            missed.map(|missed| (missed.cause, missed.offsets))
        };
        assert_eq!(missed(&lane, 10..40), None);
        assert_eq!(missed(&lane, 10..i64::MAX), Some((MissCause::OpenTransaction, 50..90)));
        lane.locate(10..i64::MAX, 50);
        lane.lose_place();
        assert_eq!(missed(&lane, 30..i64::MAX), Some((MissCause::Deleted, 10..30)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_partition_that_fails_is_reported_once_and_then_left_out() {
        let mut lane = Lane::new(0, 0..9, Order::OldestFirst, Capacity { bytes: 1, hits: 1 });
        let mut states = Vec::new();
        for pause in [Duration::ZERO, REPORTED_AFTER, GIVEN_UP_AFTER] {
            tokio::time::advance(pause).await;
            states.push([lane.fail(ClientError::Closed), lane.may_precede(5), lane.is_searching()]);
        }
        assert_eq!(states, [[false, true, true], [true, false, true], [false, false, false]]);
        assert_eq!(lane.resumption(), Some(0));
    }
}
