//! Cuts the power before every call that changes the disk, while logs are journaled, synced,
//! truncated and deleted, laps are retired, and the journal is replayed. Each time, a copy of what
//! might be left is recovered: it has all flushed batches, and none that were truncated.

use super::journal::{Journaled, config};
use super::volatile_disk::VolatileDisk;
use super::*;
use crate::journal::format::{CommitBuffer, EntryPlace, LapId};
use crate::log_manager::LogManager;

const PARTITIONS: i32 = 5;

/// What a recovered log has to be.
#[derive(Clone, Debug, Default)]
struct Expected {
    /// It begins with these.
    flushed: Vec<Bytes>,
    /// It is a prefix of these; unknown from a truncation until the next flush.
    written: Option<Vec<Bytes>>,
}

#[derive(Debug)]
struct PowerCuts {
    dir: PathBuf,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    disk: VolatileDisk,
    random: fastrand::Rng,
    expected: Vec<Expected>,
    /// One in this many recoveries is itself cut at every call; 0 for none.
    nesting: u32,
    /// How often the power is cut before each call.
    repeats: u32,
    is_armed: bool,
    cuts: usize,
}

impl FaultHook for PowerCuts {
    fn before(&self, operation: FileOperation, path: &Path, _length: usize) -> Verdict {
        use FileOperation::{List, Open, Read, ReconcileCache};
        let mut state = self.state.lock();
        if state.is_armed && !matches!(operation, Open | Read | List | ReconcileCache) {
            for _ in 0..state.repeats {
                state.cut(&self.dir, &format!("{operation:?} of {}", path.display()));
            }
        }
        state.disk.note(operation, path);
        Verdict::Proceed
    }
}

impl PowerCuts {
    /// Everything in `dir` counts as synced.
    fn new(dir: &Path, seed: u64, expected: Vec<Expected>, nesting: u32) -> Arc<Self> {
        let mut disk = VolatileDisk::default();
        disk.note(FileOperation::SyncVolume, dir);
        let random = fastrand::Rng::with_seed(seed);
        let state = State { disk, random, expected, nesting, repeats: 1, is_armed: true, cuts: 0 };
        Arc::new(Self { dir: dir.to_owned(), state: Mutex::new(state) })
    }

    fn expect(&self, partition: i32, change: impl FnOnce(&mut Expected)) {
        change(&mut self.state.lock().expected[partition as usize]);
    }
}

impl State {
    fn cut(&mut self, dir: &Path, step: &str) {
        let copy = folder();
        self.disk.cut_power(dir, copy.path(), &mut self.random);
        self.cuts += 1;
        let is_nested = self.nesting > 0 && self.random.u32(0..self.nesting) == 0;
        let file_system = match is_nested {
            true => {
                let seed = self.random.u64(..);
                FileSystem::with_hook(PowerCuts::new(copy.path(), seed, self.expected.clone(), 0))
            }
            false => FileSystem::real(),
        };
        let manager = LogManager::open(config(copy.path(), file_system), NOW_MS).unwrap();
        assert!(manager.has_online_dir() && manager.damaged().is_empty(), "before {step}");
        for (partition, expected) in (0..).zip(&self.expected) {
            let log = manager.log(&TopicPartition::new("t", partition));
            let found = log.as_deref().map(batches_of).unwrap_or_default();
            assert!(found.starts_with(&expected.flushed), "t-{partition} lost some before {step}");
            let is_written = expected.written.as_ref().is_none_or(|all| all.starts_with(&found));
            assert!(is_written, "t-{partition} has batches that it should not have before {step}");
            // Intact batches behind a hole leave a doubt, which is an empty range.
            let missing = log.map(|log| log.damage().missing_offsets()).unwrap_or_default();
            assert!(missing.iter().all(|it| it.first == it.next), "{missing:?} before {step}");
        }
    }
}

fn batches_of(log: &Log) -> Vec<Bytes> {
    read_all(log, log.local_start_offset()).into_iter().map(|batch| batch.bytes).collect()
}

struct Run {
    broker: Journaled,
    cuts: Arc<PowerCuts>,
    random: fastrand::Rng,
    /// Makes each batch differ from all others.
    timestamp: i64,
}

impl Run {
    fn step(&mut self) {
        let partition = self.random.i32(0..PARTITIONS);
        let log = self.broker.log(partition);
        match self.random.u32(0..100) {
            0..78 => self.append_and_commit(),
            78..83 => self.broker.maintain(),
            83..86 => self.broker.grow(),
            86..91 => {
                let kept = self.random.usize(0..=log.log_end_offset() as usize);
                self.cuts.expect(partition, |it| {
                    it.flushed.truncate(kept);
                    it.written = None;
                });
                log.truncate_to(kept as i64).unwrap();
            }
            91..94 => {
                self.cuts.expect(partition, |it| *it = Expected::default());
                self.broker.manager.delete(log.topic_partition()).unwrap();
                self.broker.create(partition);
            }
            94..97 => self.broker.manager.checkpoint(),
            _ => self.append(partition, 10_000),
        }
    }

    /// Each batch has one record, so offsets count batches.
    fn append(&mut self, partition: i32, value_bytes: usize) {
        self.timestamp += 1;
        let log = self.broker.log(partition);
        let written = self.cuts.state.lock().expected[partition as usize].written.take();
        append(&log, records(BatchOptions::default(), 1, self.timestamp, value_bytes)).unwrap();
        let written = written.map(|_| batches_of(&log));
        self.cuts.expect(partition, |it| it.written = written);
    }

    fn append_and_commit(&mut self) {
        let mut partitions: Vec<i32> = (0..PARTITIONS).collect();
        self.random.shuffle(&mut partitions);
        partitions.truncate(self.random.usize(1..=partitions.len()));
        for &partition in &partitions {
            let value_bytes = self.random.usize(1..900);
            self.append(partition, value_bytes);
        }
        self.commit(&partitions);
    }

    fn commit(&self, partitions: &[i32]) {
        self.broker.commit(partitions);
        for &partition in partitions {
            let all = batches_of(&self.broker.log(partition));
            self.cuts.expect(partition, |it| {
                *it = Expected { flushed: all.clone(), written: Some(all) }
            });
        }
    }

    /// The power is cut from here on. The journal has no files yet.
    fn start(dir: &Path, seed: u64) -> Self {
        let cuts = PowerCuts::new(dir, seed, vec![Expected::default(); PARTITIONS as usize], 100);
        cuts.state.lock().is_armed = false;
        // Small, so that files grow to their limit and shrink again within a run.
        let file_system = FileSystem::with_hook(cuts.clone());
        let broker = Journaled::with_journal_of(80 * 1024, dir, file_system);
        (0..PARTITIONS).for_each(|partition| broker.create(partition));
        let stale_journal = commits_for(&broker.log(0));
        let mut state = cuts.state.lock();
        (state.disk.stale_journal, state.is_armed) = (stale_journal, true);
        drop(state);
        Self { broker, cuts, random: fastrand::Rng::with_seed(seed), timestamp: NOW_MS }
    }

    /// Returns the number of cuts.
    fn end(self, dir: &Path) -> usize {
        self.broker.manager.close(1);
        let mut state = self.cuts.state.lock();
        state.cut(dir, "the end");
        state.cuts
    }
}

/// An intact commit of another lap, with a batch for the start of this log that it never gets.
fn commits_for(log: &Log) -> Vec<u8> {
    let (batch, topic_id) = (plain(1, 0), log.topic_id().unwrap());
    let place =
        EntryPlace { folder_name: "t-0", topic_id, base_offset: 0, position: 0, end_offset: 1 };
    let fill = |room: &mut [u8]| {
        room.copy_from_slice(&batch);
        Ok(())
    };
    let mut commit = CommitBuffer::default();
    assert!(commit.add(&place, batch.len(), fill).unwrap());
    commit.seal(LapId { number: 1, salt: 0x0123_4567_89ab_cdef }).to_vec()
}

#[test]
fn flushed_records_survive_a_power_cut_at_every_step() {
    for seed in ottla_testing::seeds(1, 1) {
        let dir = folder();
        let mut run = Run::start(dir.path(), seed);
        run.broker.maintain();
        (0..ottla_testing::short_or_full(12, 60)).for_each(|_| run.step());
        println!("{} power cuts", run.end(dir.path()));
    }
}

#[test]
fn stale_blocks_of_a_file_that_is_created_or_grows_are_never_replayed() {
    for seed in ottla_testing::seeds(1, 1) {
        let dir = folder();
        let mut run = Run::start(dir.path(), seed);
        run.cuts.expect(0, |it| it.written = Some(Vec::new()));
        run.cuts.state.lock().repeats = 3;
        run.broker.maintain();
        for _ in 0..9 {
            run.append(1, 100);
            run.commit(&[1]);
        }
        run.broker.grow();
        let size = |name| dir.path().join(name).metadata().unwrap().len();
        assert!(size("journal.a") > 16 * 1024 && size("journal.b") > 16 * 1024);
        run.end(dir.path());
    }
}

#[test]
fn a_roll_that_only_the_journal_knows_survives_a_power_cut_at_every_step() {
    for seed in ottla_testing::seeds(1, 1) {
        let dir = folder();
        let mut run = Run::start(dir.path(), seed);
        run.broker.maintain();
        // The first roll follows a flush, and the second one shares its flush with the batch
        // before.
        for batches in [1, 1, 1, 1, 1, 2, 1] {
            (0..batches).for_each(|_| run.append(0, 3_500));
            run.commit(&[0]);
        }
        let log = run.broker.log(0);
        assert_eq!((log.segments().load().len(), log.offsets().synced), (3, 0));
        run.broker.manager.checkpoint();
        run.end(dir.path());
    }
}
