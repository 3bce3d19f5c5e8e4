//! Tests of the pace of a backlog, on a model of a link.

use ottla_common::types::Uuid;

use super::*;

const MS: Duration = Duration::from_millis(1);
const OLD: Key = (Uuid([1; 16]), 0);
const NEW: Key = (Uuid([1; 16]), 1);
const FETCH_BYTES: i32 = 1 << 20;
const BACKLOG: i64 = 1 << 40;

/// Each record has one byte.
struct Leader {
    pace: CatchUpPace,
    now: Instant,
    fetch_offset: i64,
    high_watermark: i64,
}

impl Leader {
    fn new() -> Self {
        let pace = CatchUpPace::default();
        Self { pace, now: Instant::now(), fetch_offset: 0, high_watermark: BACKLOG }
    }

    fn send_new(&mut self) {
        self.pace.note_sent(NEW, SentRecords::default(), self.now);
    }

    /// Returns the bytes.
    fn send_old(&mut self, disk_pause: Duration) -> u64 {
        let Self { fetch_offset, high_watermark, .. } = *self;
        self.fetch_offset += i64::from(self.pace.read_bytes_max(OLD).min(FETCH_BYTES));
        let next_offset = self.fetch_offset;
        let bytes = usize::try_from(next_offset - fetch_offset).unwrap();
        let sent = SentRecords { fetch_offset, next_offset, high_watermark, bytes, disk_pause };
        self.pace.note_sent(OLD, sent, self.now);
        bytes as u64
    }

    fn may_send(&mut self) -> bool {
        self.pace.pass_time(self.now);
        (self.pace.waiting.is_empty() && !self.pace.defer(OLD)) || self.pace.next().is_some()
    }

    /// Sends a piece that is never reported. Returns the wait before the next, and lets it pass.
    fn step(&mut self, disk_pause: Duration) -> Duration {
        self.send_old(disk_pause);
        let began = self.now;
        while !self.may_send() {
            assert!(!self.pace.defer(NEW));
            self.now = self.pace.resumes_at().unwrap();
        }
        self.now - began
    }
}

#[test]
fn a_backlog_waits_only_for_new_records_or_after_it_has_held_up_flushes() {
    let mut leader = Leader::new();
    assert_eq!(leader.step(Duration::ZERO), Duration::ZERO);
    assert_eq!(leader.step(7 * MS), 7 * MS);
    assert_eq!(leader.step(Duration::from_secs(60)), PAUSE_MAX);
    assert_eq!(leader.step(Duration::ZERO), Duration::ZERO);
    leader.send_new();
    assert_eq!(leader.step(Duration::ZERO), PIECE_AGE_MAX);
    leader.now += SHARED_FOR;
    assert!((0..20).all(|_| leader.step(Duration::ZERO).is_zero()));
}

#[test]
fn a_step_during_a_pause_neither_shortens_nor_prolongs_it() {
    for disk_pause in [MS, 200 * MS] {
        let mut leader = Leader::new();
        leader.pace.paused_until = Some(leader.now + 100 * MS);
        assert_eq!(leader.step(disk_pause), 100 * MS);
    }
}

#[test]
fn beside_a_writer_a_backlog_fills_the_link_and_keeps_its_queue_short() {
    for (megabytes, round_trip_ms) in [(25, 1), (25, 20), (125, 2), (125, 20), (50, 80)] {
        let mut leader = Leader::new();
        let round_trip = round_trip_ms * MS;
        let mut free_at = leader.now;
        let mut reports = VecDeque::new();
        for _ in 0..20_000 {
            leader.now += MS;
            leader.send_new();
            let arrived = reports.partition_point(|(at, _)| *at <= leader.now);
            for (_, offset) in reports.drain(..arrived) {
                leader.pace.note_stored(OLD, offset, round_trip, leader.now);
            }
            while leader.may_send() {
                let transfer = Duration::from_micros(leader.send_old(Duration::ZERO) / megabytes);
                free_at = free_at.max(leader.now) + transfer;
                reports.push_back((free_at + round_trip, leader.fetch_offset));
            }
        }
        let percent = leader.fetch_offset.unsigned_abs() / (200_000 * megabytes);
        let queue = free_at - leader.now;
        // On a slow link, even the quickest piece has waited behind the smallest budget.
        let queue_max = round_trip + Duration::from_micros(2 * BUDGET_MIN as u64 / megabytes);
        assert!(percent >= 90 && queue <= queue_max, "{round_trip:?}: {percent} %, {queue:?}");
    }
}

#[test]
fn a_replica_gains_on_producers_that_are_half_as_fast_as_it_can_be() {
    let mut leader = Leader::new();
    let began = leader.now;
    for _ in 0..1000 {
        leader.send_new();
        leader.step(30 * MS);
        leader.now += 10 * MS;
        let elapsed_ms = i64::try_from((leader.now - began).as_millis()).unwrap();
        leader.high_watermark = BACKLOG + i64::from(FETCH_BYTES) / 20 * elapsed_ms;
    }
    let gain = BACKLOG - (leader.high_watermark - leader.fetch_offset);
    assert!(gain > 440 * i64::from(FETCH_BYTES), "{gain}");
}

#[test]
fn a_partition_waits_no_more_once_it_is_hurried_or_it_has_left() {
    let hurry: fn(&mut CatchUpPace, Key) = |pace, key| assert!(!pace.hurry(key));
    for end in [hurry, CatchUpPace::forget] {
        let mut leader = Leader::new();
        assert_eq!(leader.step(MS), MS);
        end(&mut leader.pace, OLD);
        assert!(!leader.pace.defer(OLD));
    }
}
