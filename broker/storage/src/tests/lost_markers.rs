//! A log without other replicas loses transaction markers: no record ever gets the wrong outcome.

use std::collections::{BTreeMap, BTreeSet};

use ottla_common::cluster_tree::TransactionOutcome;
use ottla_common::platform::is_portable;
use ottla_common::types::{BrokerId, Uuid};

use super::compaction::{end_transaction, producer, put};
use super::damage::missing;
use super::*;
use crate::formats::checkpoints::Content;
use crate::formats::unresolved_losses::{UNRESOLVED_LOSSES_FILE, UnresolvedLosses};
use crate::log_manager::{LogManager, LogManagerConfig};
use crate::repair::{reserve_markers, resolve_transactions};

struct Site {
    dir: tempfile::TempDir,
    /// For each record's offset, that of its marker and whether it commits.
    endings: BTreeMap<i64, (i64, bool)>,
}

/// A producer and what it does: writes a record, or commits, or aborts.
type Step = (i64, Option<bool>);

impl Site {
    fn new(steps: &[Step], is_clean: bool) -> Self {
        let mut site = Self { dir: folder(), endings: BTreeMap::new() };
        let (manager, log) = site.open();
        manager.advance_generations(&Default::default());
        let mut producers = BTreeMap::<i64, (i32, Vec<i64>)>::new();
        for (offset, &(id, ending)) in (0..).zip(steps) {
            let (sequence, open) = producers.entry(id).or_default();
            if let Some(commit) = ending {
                end_transaction(&log, id, commit);
                site.endings.extend(open.drain(..).map(|record| (record, (offset, commit))));
            } else {
                let options = BatchOptions { transactional: true, ..producer(id, *sequence) };
                open.push(put(&log, options, &[("k", Some("v"))]));
                *sequence += 1;
            }
            if offset as usize == steps.len() / 2 {
                log.set_high_watermark(log.flush().unwrap());
                manager.checkpoint();
            }
        }
        put(&log, BatchOptions::default(), &[("the", Some("end"))]);
        log.set_high_watermark(log.flush().unwrap());
        if is_clean {
            manager.close(5);
        }
        site
    }

    fn open(&self) -> (Arc<LogManager>, Arc<Log>) {
        let config = LogManagerConfig::new(vec![self.dir.path().to_owned()], BrokerId(1));
        let manager = LogManager::open(config, NOW_MS).unwrap();
        let config = Arc::new(LogConfig { segment_bytes: 400, ..LogConfig::default() });
        let log =
            manager.get_or_create(&TopicPartition::new("t", 0), Uuid([7; 16]), config, NOW_MS);
        let log = log.unwrap();
        log.set_high_watermark(log.log_end_offset());
        (manager, log)
    }

    fn files(&self, suffix: &str) -> Vec<PathBuf> {
        let folder = self.dir.path().join("t-0");
        let names = files(&folder).into_iter().filter(|(name, _)| name.ends_with(suffix));
        names.map(|(name, _)| folder.join(name)).collect()
    }

    /// Damages the timestamp of a batch.
    fn flip(&self, offset: i64) {
        for path in self.files(".log") {
            let (mut bytes, mut position) = (std::fs::read(&path).unwrap(), 0);
            for batch in batches(bytes.clone().into()).flatten() {
                if batch.header.base_offset == offset {
                    bytes[position + 34] ^= 1;
                    return std::fs::write(path, bytes).unwrap();
                }
                position += batch.bytes.len();
            }
        }
    }

    fn remove_inventory(&self) {
        std::fs::remove_file(self.dir.path().join("segment-inventory")).unwrap();
    }

    /// Reads as a `read_committed` consumer does, and compares. Returns where it has to wait.
    fn check(&self, log: &Log, case: &str) -> i64 {
        let upper_bound = log.last_stable_offset();
        let mut offset = log.local_start_offset();
        while offset < upper_bound {
            let request = LogReadRequest { offset, max_bytes: 1, min_one_batch: true, upper_bound };
            let Ok(found) = log.read_committed(request) else { break };
            let bytes = read_region(found.read.region.as_ref().unwrap()).unwrap();
            let header = batches(bytes).next().unwrap().unwrap().header;
            if header.producer_id >= 0 && !header.is_control() {
                let mut aborted = found.aborted.iter();
                let is_aborted = aborted.any(|aborted| aborted.producer_id == header.producer_id);
                assert_eq!(!is_aborted, self.endings[&offset].1, "{case}, offset {offset}");
            }
            offset = found.read.next_offset;
        }
        offset
    }

    /// Answers as an operator does who knows the truth. Returns how often that was needed.
    fn decide(&self, log: &Log) -> usize {
        let mut undecided = log.damage().unresolved().undecided();
        for transaction in &mut undecided {
            let (marker, commit) = self.endings[&(transaction.offsets.end - 1)];
            transaction.outcome = Some(match (transaction.gap.contains(&marker), commit) {
                (true, true) => TransactionOutcome::Committed,
                (true, false) => TransactionOutcome::Aborted,
                (false, _) => TransactionOutcome::Continued,
            });
        }
        log.damage().unresolved().learn(&undecided).unwrap();
        resolve(log);
        undecided.len()
    }
}

fn resolve(log: &Log) {
    log.damage().skip_lost_start(NOW_MS).unwrap();
    resolve_transactions(log, &|_| true, NOW_MS).unwrap();
}

/// The second transaction, whose marker is at offset 3, ends unlike its neighbours.
fn three_transactions(commit: bool) -> Vec<Step> {
    [!commit, commit, !commit].into_iter().flat_map(|it| [(1, None), (1, Some(it))]).collect()
}

#[test]
fn the_transaction_index_says_how_a_transaction_ended() {
    for commit in [true, false] {
        let site = Site::new(&three_transactions(commit), true);
        site.flip(3);
        for start in 0..2 {
            let (manager, log) = site.open();
            resolve(&log);
            assert_eq!((site.check(&log, "whole index"), missing(&log)), (7, vec![]));
            assert_eq!(offsets_of(&log), (0..7).collect::<Vec<_>>());
            manager.close(6 + start);
        }
    }
}

#[test]
fn the_end_of_a_placeholder_stays_known_when_a_marker_takes_its_place() {
    let site = Site::new(&[(1, None), (1, None), (1, None), (1, Some(false))], true);
    (1..4).for_each(|offset| site.flip(offset));
    let (_manager, log) = site.open();
    resolve(&log);
    let ends = |offset| log.placeholder_ends_after(offset).collect::<Vec<_>>();
    assert_eq!([1, 2, 3, 4].map(ends), [vec![], vec![3, 4], vec![4], vec![]]);
}

#[test]
fn without_evidence_consumers_wait_for_a_decision_through_restarts() {
    for commit in [true, false] {
        let site = Site::new(&three_transactions(commit), true);
        site.flip(3);
        site.files(".txnindex").iter().for_each(|path| std::fs::remove_file(path).unwrap());
        site.remove_inventory();
        for is_clean in [false, true, false] {
            let (manager, log) = site.open();
            resolve(&log);
            assert_eq!(site.check(&log, "undecided"), 2);
            if is_clean {
                manager.close(6);
            }
        }
        assert_eq!(site.decide(&site.open().1), 1);
        assert_eq!(site.check(&site.open().1, "decided"), 7);
    }
}

#[test]
fn a_damaged_last_marker_is_no_incomplete_write() {
    for is_cut in [false, true] {
        let fixture = Fixture::new(LogConfig::default());
        let log = fixture.open();
        put(&log, BatchOptions { transactional: true, ..producer(1, 0) }, &[("k", Some("v"))]);
        end_transaction(&log, 1, !is_cut);
        log.dir().unlock();
        drop(log);
        let path = fixture.path("00000000000000000000.log");
        let mut bytes = std::fs::read(&path).unwrap();
        let position = bytes.len() - 44;
        bytes[position] ^= 1;
        std::fs::write(path, if is_cut { &bytes[..position] } else { &bytes }).unwrap();
        let log = fixture.try_open(OpenOptions { is_same_boot: true, ..crashed(0) }).unwrap();
        assert_eq!(log.damage().unresolved().lost_end(), Some(1));
        for _ in 0..2 {
            reserve_markers(&log, NOW_MS).unwrap();
            resolve(&log);
            assert_eq!((log.log_end_offset(), log.damage().unresolved().undecided().len()), (2, 1));
        }
    }
}

#[test]
fn a_replica_that_fetches_its_gap_again_still_takes_the_decision() {
    let site = Site::new(&three_transactions(false), true);
    site.flip(3);
    site.files(".txnindex").iter().for_each(|path| std::fs::remove_file(path).unwrap());
    let (_manager, log) = site.open();
    resolve(&log);
    let copied =
        read_all(&log, 3).into_iter().map(|batch| batch.bytes).collect::<Vec<_>>().concat();
    // The second time, the leader has not written the marker yet.
    for (stable_end, decisions) in [(2, 1), (7, 0)] {
        log.truncate_to(3).unwrap();
        resolve(&log);
        log.append_as_follower(copied.clone().into(), NOW_MS, Keep::UntilFlushed).unwrap();
        log.set_high_watermark(7);
        assert_eq!(site.check(&log, "fetched"), 2);
        resolve(&log);
        assert_eq!((site.check(&log, "resolved"), site.decide(&log)), (stable_end, decisions));
        assert_eq!(site.check(&log, "decided"), 7);
    }
}

#[test]
fn the_offset_that_a_marker_takes_still_counts_as_lost() {
    let steps = [(1, None), (1, Some(false)), (2, None), (2, None), (2, Some(true))];
    let site = Site::new(&steps, true);
    [2, 1].into_iter().for_each(|offset| site.flip(offset));
    let (_manager, log) = site.open();
    resolve(&log);
    let lost = log.damage().unresolved().lost_offsets();
    assert_eq!((missing(&log), lost[0].first..lost[0].next), (vec![(1, 2)], 1..3));
}

fn random_steps(random: &mut fastrand::Rng) -> Vec<Step> {
    let (mut steps, mut open) = (Vec::new(), BTreeSet::new());
    for _ in 0..36 {
        let id = random.i64(1..=3);
        let ends = random.bool() && open.remove(&id);
        open.extend((!ends).then_some(id));
        steps.push((id, ends.then(|| random.bool())));
    }
    steps.extend(open.into_iter().map(|id| (id, Some(random.bool()))));
    steps
}

#[test]
fn random_losses_give_no_record_the_wrong_outcome() {
    let mut decisions = 0;
    for seed in 0..150 {
        let (mut random, case) = (fastrand::Rng::with_seed(seed), format!("seed {seed}"));
        let steps = random_steps(&mut random);
        let site = Site::new(&steps, random.bool());
        for _ in 0..random.usize(1..=3) {
            let (logs, indexes) = (site.files(".log"), site.files(".txnindex"));
            match random.u8(..6) {
                0 => std::fs::remove_file(&logs[random.usize(..logs.len() - 2)]).unwrap(),
                1 => random.choice(indexes).into_iter().for_each(|it| _ = std::fs::remove_file(it)),
                _ => site.flip(random.i64(..).rem_euclid(steps.len() as i64)),
            }
        }
        if random.u8(..4) == 0 {
            site.remove_inventory();
        }
        if random.bool() {
            site.check(&site.open().1, &case);
        }
        let (manager, log) = site.open();
        resolve(&log);
        site.check(&log, &case);
        decisions += site.decide(&log);
        let end = log.log_end_offset();
        if end <= steps.len() as i64 {
            // Without a boot ID, a damaged marker's own zeros may pass for those of a power cut.
            assert!(is_portable() && missing(&log).contains(&(end, end)), "{case}");
            site.check(&log, &case);
            continue;
        }
        let left = log.damage().unresolved().get();
        assert_eq!(site.check(&log, &case), log.log_end_offset(), "{case}: {left:?}");
        drop((manager, log));
        let log = site.open().1;
        resolve(&log);
        assert_eq!(site.check(&log, &case), log.log_end_offset(), "{case}, after a crash");
    }
    assert!(decisions > 0);
}

#[test]
fn the_file_of_version_1_is_read() {
    let (dir, file_system) = (folder(), FileSystem::real());
    let released = include_bytes!("../../../../tests/released/unresolved-losses");
    let path = dir.path().join(UNRESOLVED_LOSSES_FILE);
    std::fs::write(&path, released).unwrap();
    let Ok(Content::Found(losses)) = UnresolvedLosses::read(&file_system, dir.path()) else {
        panic!("it is unreadable")
    };
    losses.write(&file_system, dir.path()).unwrap();
    assert_eq!((losses.lost_end, &std::fs::read(path).unwrap()[..]), (Some(90), &released[..]));
}
