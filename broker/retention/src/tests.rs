//! A partition with two named groups, through seeded commits, resets, elections, lost coordinators,
//! jumps of the wall clock, trims and short disks.

use fastrand::Rng;

use crate::choice::{self, Cause, LogBounds, RetentionLimits, Span, Unwanted};
use crate::disk::DiskUsage;
use crate::holds::{Answer, Asked, Holds};
use crate::limits::ANSWER_LIFETIME_MS;
use crate::position::{FirstCommit, Members, Observation, Position, Progress};
use crate::start_history::StartHistory;

/// The offsets of a segment. Groups stand at even offsets, since a single lost one may be a marker.
const SEGMENT: i64 = 10;
const FLOOR_MS: i64 = 3_000;

struct Group {
    progress: Progress,
    /// Its offsets before resets, each with the time until which a replica may still rely on it.
    replaced: Vec<(i64, u64)>,
    is_reachable: bool,
    position: Position,
    has_unreported_loss: bool,
}

struct World {
    rng: Rng,
    now_ms: u64,
    wall_ms: i64,
    start: i64,
    /// The wall time of each segment, from offset 0 on.
    written_ms: Vec<i64>,
    names: [String; 2],
    groups: [Group; 2],
    /// The leader is the first. A follower keeps what it knew as a leader.
    replicas: [(Holds, StartHistory); 3],
    causes: Vec<Cause>,
}

impl World {
    fn new(seed: u64) -> Self {
        let first = FirstCommit { offset: 0, at_ms: 0, is_loaded: false };
        let group = || Group {
            progress: Progress { offset: 0, finished: 0, first, members: Members::None },
            replaced: Vec::new(),
            is_reachable: true,
            position: Position::default(),
            has_unreported_loss: false,
        };
        Self {
            rng: Rng::with_seed(seed),
            now_ms: 1,
            wall_ms: 0,
            start: 0,
            written_ms: Vec::new(),
            names: ["billing".to_owned(), "audit".to_owned()],
            groups: [group(), group()],
            replicas: Default::default(),
            causes: Vec::new(),
        }
    }

    fn end(&self) -> i64 {
        i64::try_from(self.written_ms.len()).unwrap() * SEGMENT
    }

    fn step(&mut self) {
        let passed_ms = self.rng.u16(..1000);
        self.now_ms += u64::from(passed_ms);
        self.wall_ms += i64::from(passed_ms);
        let offset = self.rng.i64(self.start..=self.end()) / 2 * 2;
        let group = &mut self.groups[self.rng.usize(..2)];
        match self.rng.u8(..40) {
            0..10 => self.written_ms.push(self.wall_ms),
            10..18 if group.is_reachable && !group.has_unreported_loss => {
                if offset < group.progress.offset {
                    group.replaced.push((group.progress.offset, self.now_ms + ANSWER_LIFETIME_MS));
                    group.progress.first =
                        FirstCommit { offset, at_ms: self.wall_ms, is_loaded: false };
                }
                group.progress.offset = offset;
            }
            18..20 => {
                group.is_reachable = !group.is_reachable;
                (group.position, group.progress.first.is_loaded) = (Position::default(), true);
            }
            20 => self.replicas.rotate_left(1),
            21 => self.wall_ms += self.rng.i64(-60_000..60_000),
            22 if self.rng.u8(..4) == 0 => {
                self.replicas[0].1.note_trim(self.start..offset);
                self.move_start(offset);
            }
            23..29 => self.ask(),
            29..35 => self.apply_retention(offset),
            _ => self.observe(),
        }
    }

    fn ask(&mut self) {
        for (name, group) in self.names.iter().zip(&self.groups) {
            let offset = Answer::Offset(group.progress.offset);
            let answer = if group.is_reachable { offset } else { Answer::Unavailable };
            self.replicas[0].0.note(name, answer, Asked::at(self.now_ms));
        }
    }

    fn apply_retention(&mut self, unwanted_before: i64) {
        let disk = DiskUsage { broker: 1, total_bytes: 100, free_bytes: self.rng.u64(..30) };
        let limits = RetentionLimits {
            max_age_ms: Some(20_000),
            max_bytes: Some(20),
            is_local: false,
            needed_from: self.replicas[0].0.needed_from(&self.names, self.now_ms),
            min_age_ms: Some(FLOOR_MS),
            unwanted: Some(Unwanted { before: unwanted_before, disk }),
        };
        let spans = (1..).zip(&self.written_ms).map(|(number, written_ms)| Span {
            end_offset: number * SEGMENT,
            bytes: 1,
            age_ms: self.wall_ms - written_ms,
        });
        let spans: Vec<_> = spans.filter(|span| span.end_offset > self.start).collect();
        let bytes = spans.len() as u64;
        let log = LogBounds { start: self.start, high_watermark: self.end(), bytes };
        for (span, cause) in choice::deletable(spans.into_iter(), log, limits) {
            if self.end() - span.end_offset < 20 * SEGMENT {
                assert!(span.age_ms > FLOOR_MS, "{span:?} {cause:?}");
                for group in &self.groups {
                    let recent = group.replaced.iter().filter(|(_, until)| self.now_ms < *until);
                    let read = recent.map(|(at, _)| *at).fold(group.progress.offset, i64::max);
                    assert!(span.end_offset <= read, "{span:?} {cause:?} passes {read}");
                }
            }
            self.causes.push(cause);
            self.move_start(span.end_offset);
        }
    }

    fn move_start(&mut self, offset: i64) {
        for group in &mut self.groups {
            group.has_unreported_loss |= offset > group.progress.offset.max(self.start);
        }
        self.start = offset;
        for (index, (_, history)) in self.replicas.iter_mut().enumerate() {
            history.note_start(offset, index == 0, self.now_ms);
        }
    }

    fn observe(&mut self) {
        let end = self.end();
        for group in self.groups.iter_mut().filter(|group| group.is_reachable) {
            let lowest = group.position.lowest_offset(&group.progress);
            let found = group.position.observe(&Observation {
                share_group: None,
                is_named: true,
                progress: group.progress,
                commits: &[],
                stands_since_loss: false,
                log: &self.replicas[0].1.report(lowest, end, self.now_ms).unwrap(),
                count: None,
                monotonic_ms: self.now_ms,
                wall_time_ms: self.wall_ms,
            });
            if found.reported + found.trimmed > 0 {
                assert!(group.progress.offset < self.start, "nothing was lost");
                group.has_unreported_loss = false;
            }
            assert!(!group.has_unreported_loss || group.position.is_undecided());
        }
    }
}

#[test]
fn only_size_and_trims_pass_a_named_group_and_each_loss_is_reported() {
    let mut causes = Vec::new();
    for seed in 0..200 {
        println!("seed {seed}");
        let mut world = World::new(seed);
        world.move_start(0);
        world.observe();
        (0..1000).for_each(|_| world.step());
        world.groups.iter_mut().for_each(|group| group.is_reachable = true);
        for _ in 0..2 {
            world.now_ms += 100_000;
            world.observe();
        }
        assert!(world.groups.iter().all(|group| !group.has_unreported_loss));
        let end = world.end();
        world.groups.iter_mut().for_each(|group| group.progress.offset = end);
        world.wall_ms += 100_000_000;
        world.ask();
        world.apply_retention(0);
        assert_eq!(world.start, end, "what all have read goes");
        causes.append(&mut world.causes);
    }
    assert!(causes.iter().any(|cause| matches!(cause, Cause::Size { .. })));
    assert!(causes.iter().any(|cause| matches!(cause, Cause::ShortDisk { .. })));
}
