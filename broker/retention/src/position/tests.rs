//! A partition, its leader and one group, through the rounds of a coordinator.

use super::*;
use crate::limits::LEADER_MEMORY_MS;
use crate::start_history::StartHistory;

const ROUND_MS: u64 = 10_000;
const NOTHING: NewLoss = NewLoss { expired: 0, reported: 0, trimmed: 0 };

struct World {
    now_ms: u64,
    start: i64,
    end: i64,
    at_risk_before: i64,
    at_risk_before_ms: Option<i64>,
    /// The leader counts no records that are in the bucket.
    is_evicted: bool,
    history: StartHistory,
    share_group: Option<&'static str>,
    is_named: bool,
    progress: Progress,
    committed_at_ms: i64,
    /// Offsets with their times.
    commits: Vec<(i64, u64)>,
    count: Option<RecordCount>,
    position: Position,
    /// In another partition of the topic.
    other: Position,
}

impl World {
    /// The group is at offset 10 of 1,000, and no round has seen it.
    fn new(members: Members) -> Self {
        let mut history = StartHistory::default();
        history.note_start(0, true, 0);
        let first = FirstCommit { offset: 10, at_ms: 0, is_loaded: false };
        Self {
            now_ms: 0,
            start: 0,
            end: 1000,
            at_risk_before: 0,
            at_risk_before_ms: None,
            is_evicted: false,
            history,
            share_group: None,
            is_named: false,
            progress: Progress { offset: 10, finished: 0, first, members },
            committed_at_ms: 0,
            commits: Vec::new(),
            count: None,
            position: Position::default(),
            other: Position::default(),
        }
    }

    fn observed(members: Members) -> Self {
        let mut world = Self::new(members);
        assert_eq!(world.round(), NOTHING);
        world
    }

    fn round(&mut self) -> NewLoss {
        self.now_ms += ROUND_MS;
        self.history.note_start(self.start, true, self.now_ms);
        let lowest = self.position.lowest_offset(&self.progress);
        let log = self.history.report(lowest, self.end, self.now_ms).unwrap();
        let Self { at_risk_before, at_risk_before_ms, .. } = *self;
        let from = self.progress.offset.max(self.start);
        let plain = RecordCount {
            from,
            until: from,
            first_record: from,
            first_timestamp_ms: Some(0),
            ..RecordCount::default()
        };
        let stands_since_loss = stands_since_loss([&self.position, &self.other].into_iter());
        let is_needed = self.position.may_have_jumped(&self.progress, &log);
        let past =
            |&(offset, at_ms): &(i64, u64)| PastCommit { offset, ago_ms: self.now_ms - at_ms };
        let commits: Vec<_> = self.commits.iter().filter(|_| is_needed).map(past).collect();
        self.position.observe(&Observation {
            commits: &commits,
            stands_since_loss,
            share_group: self.share_group,
            is_named: self.is_named,
            progress: self.progress,
            log: &LogReport { at_risk_before, at_risk_before_ms, ..log },
            count: self.count.take().or(Some(plain)).filter(|_| !self.is_evicted),
            monotonic_ms: self.now_ms,
            wall_time_ms: i64::try_from(self.now_ms).unwrap(),
        })
    }

    fn delete_before(&mut self, offset: i64) {
        (self.start, self.now_ms) = (offset, self.now_ms + 1);
        self.history.note_start(offset, true, self.now_ms);
    }

    fn miss(&mut self, offset: i64) {
        self.now_ms += 100;
        self.history.note_miss(Miss::of_fetch(offset, self.start), self.now_ms);
    }

    fn commit(&mut self, offset: i64) {
        self.now_ms += 1;
        let at_ms = i64::try_from(self.now_ms).unwrap();
        if offset < self.progress.offset {
            self.progress.first = FirstCommit { offset, at_ms, is_loaded: false };
            self.commits.clear();
        }
        self.commits.push((offset, self.now_ms));
        (self.progress.offset, self.committed_at_ms) = (offset, at_ms);
    }

    fn change_coordinator(&mut self) {
        let (offset, at_ms) = (self.progress.offset, self.committed_at_ms);
        self.progress.first = FirstCommit { offset, at_ms, is_loaded: true };
        self.position = Position::default();
    }
}

fn reported(count: i64) -> NewLoss {
    NewLoss { expired: count, reported: count, trimmed: 0 }
}

#[test]
fn a_stopped_group_is_warned_then_reported_once_and_again_when_it_returns() {
    let mut world = World::observed(Members::None);
    world.at_risk_before = 1000;
    assert_eq!((world.round(), world.position.is_at_risk()), (NOTHING, true));
    world.delete_before(400);
    assert_eq!((world.round(), world.position.lag()), (reported(390), 600));
    world.delete_before(900);
    // Another reader's fetch does not make the group active.
    world.miss(10);
    assert_eq!(world.round(), NewLoss { expired: 500, ..NOTHING });
    world.now_ms += LOSS_MEMORY_MS;
    assert_eq!(world.round(), NOTHING);
    assert_eq!((world.position.reported_at_ms(), world.position.is_at_risk()), (None, false));
    world.miss(10);
    world.commit(1000);
    assert_eq!(world.round(), NewLoss { reported: 500, ..NOTHING });
    assert_eq!(world.position.loss().expired, 890);
    world.now_ms += LOSS_MEMORY_MS;
    assert_eq!((world.round(), world.position.loss()), (NOTHING, Loss::default()));
}

#[test]
fn a_consumer_that_jumps_between_two_rounds_is_reported() {
    for mut world in [World::observed(Members::Subscribed), World::new(Members::None)] {
        world.delete_before(400);
        world.miss(50);
        world.commit(1000);
        assert_eq!((world.round(), world.round()), (reported(350), NOTHING));
    }
}

#[test]
fn a_member_that_is_stuck_is_reported_even_if_the_log_is_empty() {
    let mut world = World::observed(Members::Subscribed);
    world.delete_before(1000);
    assert_eq!(world.round(), NOTHING, "it may be about to commit");
    world.now_ms += COMMIT_DELAY_MS;
    assert_eq!(world.round(), reported(990));
}

#[test]
fn members_that_keep_up_raise_nothing_although_they_commit_after_the_deletion() {
    let mut world = World::observed(Members::Subscribed);
    for _ in 0..20 {
        world.commit(world.end);
        world.end += 100;
        world.delete_before(world.end - 50);
        world.at_risk_before = world.end - 10;
        world.miss(0);
        assert_eq!((world.round(), world.position.is_at_risk()), (NOTHING, false));
    }
}

#[test]
fn slow_members_are_at_risk_until_they_are_past_the_old_records() {
    let mut world = World::observed(Members::Subscribed);
    world.at_risk_before = 200;
    for offset in 11..19 {
        assert!(!world.position.is_at_risk());
        world.commit(offset);
        world.round();
    }
    assert!(world.position.is_at_risk());
    world.commit(200);
    assert_eq!((world.round(), world.position.is_at_risk()), (NOTHING, false));
}

#[test]
fn trims_and_topics_that_the_group_has_left_are_counted_and_not_reported() {
    let mut world = World::observed(Members::None);
    world.history.note_trim(0..100);
    world.delete_before(100);
    assert_eq!(world.round(), NewLoss { trimmed: 90, ..NOTHING });
    world.delete_before(300);
    assert_eq!(world.round(), reported(200));
    assert_eq!(world.position.loss(), Loss { expired: 200, trimmed: 90 });

    let mut world = World::observed(Members::Elsewhere);
    world.delete_before(100);
    assert_eq!(world.round(), NewLoss { expired: 90, ..NOTHING });
}

#[test]
fn markers_and_compacted_records_are_neither_lag_nor_loss() {
    let mut world = World::observed(Members::None);
    let (until, end) = (1000, Some(1000));
    world.count = Some(RecordCount {
        from: 10,
        until,
        first_record: 999,
        first_timestamp_ms: None,
        records: 1,
        end,
    });
    assert_eq!((world.round(), world.position.lag()), (NOTHING, 1));
    world.delete_before(999);
    assert_eq!(world.round(), NOTHING);
    world.delete_before(1000);
    assert_eq!(world.round(), reported(1));
}

#[test]
fn a_commit_before_the_start_is_no_loss() {
    for is_observed in [false, true] {
        let mut world = World::new(Members::None);
        world.commit(1000);
        world.delete_before(500);
        assert!(!is_observed || world.round() == NOTHING);
        world.commit(0);
        assert_eq!(world.round(), NOTHING);
        world.miss(0);
        world.commit(1000);
        assert_eq!((world.round(), world.position.loss()), (NOTHING, Loss::default()));
    }
}

#[test]
fn a_new_coordinator_reports_a_recent_loss_and_only_shows_an_old_one() {
    let mut world = World::observed(Members::None);
    world.delete_before(400);
    world.change_coordinator();
    assert_eq!(world.round(), reported(390));
    world.now_ms += LEADER_MEMORY_MS;
    world.delete_before(500);
    world.change_coordinator();
    assert_eq!((world.round().reported, world.position.loss().expired), (0, 490));
    assert!(!stands_since_loss([&world.position].into_iter()), "the gap may be an old trim");
}

#[test]
fn a_share_group_loses_only_what_it_had_not_finished() {
    for mut world in [World::observed(Members::Subscribed), World::new(Members::Subscribed)] {
        world.share_group = Some("workers");
        world.delete_before(400);
        world.miss(20);
        for (group, count) in [("others", 9), ("workers", 3)] {
            let miss = Miss { group: Some(group.to_owned()), count, ..Miss::of_fetch(10, 400) };
            world.history.note_miss(miss, world.now_ms);
        }
        world.commit(400);
        world.progress.first = FirstCommit { offset: 400, at_ms: 0, is_loaded: true };
        assert_eq!((world.round(), world.round()), (reported(3), NOTHING));
    }
}

#[test]
fn an_abandoned_group_is_not_reported_for_each_partition() {
    let mut first = World::observed(Members::None);
    first.delete_before(400);
    assert_eq!(first.round(), reported(390));
    let mut world = World { other: first.position, ..World::observed(Members::None) };
    world.at_risk_before = 1000;
    assert_eq!((world.round(), world.position.is_at_risk()), (NOTHING, false));
    world.delete_before(100);
    assert_eq!(world.round(), NewLoss { expired: 90, ..NOTHING });
    world.progress.members = Members::Subscribed;
    assert_eq!(world.round(), NewLoss { reported: 90, ..NOTHING });
}

#[test]
fn a_stopped_group_is_at_risk_while_the_segment_of_its_old_records_is_still_written() {
    let mut world = World::observed(Members::None);
    world.at_risk_before_ms = Some(1);
    assert_eq!((world.round(), world.position.is_at_risk()), (NOTHING, false));
    world.now_ms += COMMIT_DELAY_MS;
    assert_eq!((world.round(), world.position.is_at_risk()), (NOTHING, true));
}

#[test]
fn a_last_offset_that_no_round_has_seen_is_taken_for_a_marker() {
    let mut world = World::observed(Members::None);
    world.delete_before(1000);
    world.commit(999);
    assert_eq!(world.round(), NOTHING);

    let mut world =
        World { is_evicted: true, end: 11, at_risk_before: 11, ..World::new(Members::None) };
    assert_eq!((world.round(), world.position.is_at_risk()), (NOTHING, false));
    world.delete_before(11);
    assert_eq!(world.round(), NOTHING);
}

#[test]
fn offsets_that_a_mirror_copies_may_trail_the_start() {
    let mut world = World::observed(Members::AtSource);
    world.commit(100);
    world.delete_before(400);
    assert_eq!((world.round(), world.position.loss()), (NOTHING, Loss::default()));
    world.now_ms += LEADER_MEMORY_MS;
    world.change_coordinator();
    assert_eq!((world.round(), world.position.loss()), (NOTHING, Loss::default()));
}

#[test]
fn what_a_group_has_read_while_its_leader_gave_no_answer_is_no_loss() {
    let mut world = World::new(Members::Subscribed);
    world.change_coordinator();
    world.commit(900);
    (world.start, world.history) = (500, StartHistory::default());
    assert_eq!((world.round(), world.position.loss()), (NOTHING, Loss::default()));
}

#[test]
fn a_group_is_not_charged_with_the_miss_of_another_reader() {
    let mut fast = World::observed(Members::Subscribed);
    fast.commit(1000);
    fast.delete_before(400);
    fast.miss(10);
    assert_eq!(fast.round(), NOTHING);

    let mut prefetching = World::observed(Members::Subscribed);
    prefetching.delete_before(400);
    prefetching.miss(50);
    assert_eq!((prefetching.round(), prefetching.position.is_undecided()), (NOTHING, true));
    prefetching.commit(200);
    prefetching.commit(500);
    assert_eq!((prefetching.round(), prefetching.position.is_undecided()), (NOTHING, false));
}

#[test]
fn a_consumer_without_membership_gets_time_to_commit_once_it_is_seen_to_advance() {
    let mut world = World::observed(Members::None);
    world.commit(20);
    world.round();
    world.commit(30);
    world.delete_before(400);
    assert_eq!(world.round(), NOTHING);
    world.now_ms += COMMIT_DELAY_MS;
    assert_eq!(world.round(), reported(370));
}

#[test]
fn a_trim_does_not_hide_what_retention_has_deleted_before_it() {
    let mut world = World::observed(Members::None);
    world.delete_before(300);
    world.history.note_trim(300..320);
    world.delete_before(320);
    assert_eq!(world.round(), NewLoss { trimmed: 20, ..reported(290) });
}

#[test]
fn a_miss_outlives_its_leader_while_the_consumer_empties_its_buffer() {
    let mut world = World::observed(Members::Subscribed);
    world.delete_before(700);
    world.miss(200);
    assert_eq!(world.round(), NOTHING);
    world.history = StartHistory::default();
    world.commit(200);
    assert_eq!(world.round(), NOTHING);
    world.commit(710);
    assert_eq!((world.round(), world.round()), (reported(500), NOTHING));
}

#[test]
fn each_offset_that_a_consumer_misses_is_counted_once() {
    for seed in 0..500 {
        let mut random = fastrand::Rng::with_seed(seed);
        let members = if random.bool() { Members::None } else { Members::Subscribed };
        let mut world = World::observed(members);
        let (mut missed, mut counted, mut reported) = (0, 0, 0);
        // It ends with a fetch and a round. Offsets are even, since one may pass for a marker.
        for action in Vec::from_iter((0..200).map(|_| random.u8(..5)).chain([3, 4])) {
            let offset = world.progress.offset;
            match action {
                0 => world.end += 2 * random.i64(0..50),
                1 => world.delete_before(random.i64(world.start..=world.end) / 2 * 2),
                2 | 3 if offset < world.start => {
                    missed += world.start - offset;
                    world.miss(offset);
                    world.commit(if random.bool() { world.start } else { world.end });
                }
                2 | 3 => world.commit(random.i64(offset..=world.end) / 2 * 2),
                _ => {
                    let found = world.round();
                    counted += found.expired;
                    reported += found.reported;
                }
            }
        }
        assert_eq!((counted, reported), (missed, missed), "seed {seed}");
    }
}

#[test]
fn a_named_group_is_not_at_risk_by_age_and_each_of_its_losses_is_reported() {
    let mut world = World { is_named: true, ..World::observed(Members::None) };
    (world.at_risk_before, world.at_risk_before_ms) = (500, Some(1));
    for _ in 0..10 {
        assert_eq!(world.round(), NOTHING);
        assert!(!world.position.is_at_risk());
    }
    for start in [110, 210] {
        world.history.note_trim(world.start..start);
        world.delete_before(start);
        assert_eq!(world.round(), NewLoss { trimmed: 100, ..NOTHING });
        assert_eq!(world.position.reported_at_ms(), Some(world.now_ms));
    }
    for start in [310, 410] {
        world.delete_before(start);
        assert_eq!(world.round(), NewLoss { expired: 100, reported: 100, trimmed: 0 });
    }
}

#[test]
fn a_miss_outlasts_a_leader_that_deletes_later_and_counts_only_if_it_does() {
    for (start, lost) in [(500, 400), (0, 0)] {
        let mut world = World::observed(Members::Subscribed);
        world.delete_before(500);
        world.miss(100);
        assert_eq!(world.round(), NOTHING);
        (world.history, world.start) = (StartHistory::default(), 0);
        assert_eq!(world.round(), NOTHING);
        world.delete_before(start);
        world.commit(600);
        assert_eq!(world.round().reported, lost);
    }
}
