//! Logs with transactions that are open, that end, and whose end is taken back; and a comparison
//! with a model that works everything out from the list of batches.

use ottla_protocol::records::EndTransactionMarker;

use super::*;
use crate::error::ProducerError;
use crate::log::AbortedTransaction;
use crate::log::producers::verification::{FirstWrite, PlannedWrite};

/// The end of a producer's transaction.
#[derive(Clone, Copy)]
pub(super) struct Ending {
    pub producer_id: i64,
    /// Of the marker.
    pub producer_epoch: i16,
    pub transaction_version: i16,
    pub commit: bool,
}

pub(super) fn end(log: &Log, ending: Ending) -> Result<AppendInfo, AppendError> {
    let Ending { producer_id, producer_epoch, transaction_version, commit } = ending;
    let marker = EndTransactionMarker { commit, coordinator_epoch: 0 };
    let options = BatchOptions { producer_id, producer_epoch, ..BatchOptions::default() };
    let append = append_of(0, AppendOrigin::Marker { transaction_version });
    log.append_as_leader(marker.batch(options, NOW_MS).unwrap(), append)
}

fn transactional(producer_id: i64, producer_epoch: i16, base_sequence: i32) -> BatchOptions {
    BatchOptions {
        producer_id,
        producer_epoch,
        base_sequence,
        transactional: true,
        ..BatchOptions::default()
    }
}

/// Asks as a leader does before it appends a client's batch. The coordinator agrees.
fn verify(log: &Log, options: BatchOptions) -> Result<FirstWrite, AppendError> {
    log.first_write(&PlannedWrite {
        producer_id: options.producer_id,
        producer_epoch: options.producer_epoch,
        base_sequence: Some(options.base_sequence),
        supports_epoch_bump: options.producer_id % 2 == 1,
        now_ms: NOW_MS,
    })
}

fn append_verified(
    log: &Log,
    records: Bytes,
    answer: FirstWrite,
) -> Result<AppendInfo, AppendError> {
    let guard = match answer {
        FirstWrite::Open => None,
        FirstWrite::Verify(guard) => Some(guard),
    };
    let verification = Verification::Needed(guard);
    let append = LeaderAppend { verification, ..append_of(0, AppendOrigin::Client) };
    log.append_as_leader(records, append)
}

#[test]
fn a_write_that_was_held_back_past_the_abort_opens_nothing() {
    let fixture = Fixture::new(LogConfig::default());
    let log = fixture.open();
    let options = transactional(4, 0, 0);
    let answer = verify(&log, options).unwrap();
    let abort = Ending { producer_id: 4, producer_epoch: 0, transaction_version: 0, commit: false };
    end(&log, abort).unwrap();
    let late = append_verified(&log, records(options, 1, NOW_MS, 10), answer);
    assert!(matches!(
        late,
        Err(AppendError::Producer(ProducerError::NotInTransaction { producer_id: 4, .. }))
    ));
    log.set_high_watermark(1);
    assert_eq!((log.open_transactions(), log.last_stable_offset()), (0, 1));
}

#[test]
fn a_transaction_from_before_a_replaced_topic_is_verified_once_more() {
    let fixture = Fixture::new(LogConfig::default());
    let log = fixture.open();
    append(&log, records(transactional(4, 0, 0), 1, NOW_MS, 10)).unwrap();
    let next = transactional(4, 0, 1);
    assert_eq!(verify(&log, next).unwrap(), FirstWrite::Open);
    let restored = LogConfig { sequence_gaps_before_epoch: Some(1), ..LogConfig::default() };
    log.set_config(restored.into());
    log.assign_leader_epoch(1).unwrap();
    assert_ne!(verify(&log, next).unwrap(), FirstWrite::Open);
    log.append_as_leader(records(next, 1, NOW_MS, 10), append_of(1, AppendOrigin::Client)).unwrap();
    assert_eq!(verify(&log, transactional(4, 0, 2)).unwrap(), FirstWrite::Open);
}

#[test]
fn a_marker_that_is_repeated_does_not_end_the_next_transaction() {
    let fixture = Fixture::new(LogConfig::default());
    let log = fixture.open();
    append(&log, records(transactional(5, 0, 0), 1, NOW_MS, 10)).unwrap();
    let commit = Ending { producer_id: 5, producer_epoch: 1, transaction_version: 2, commit: true };
    assert_eq!(end(&log, commit).unwrap().first_offset, 1);
    assert_eq!(end(&log, commit).unwrap().first_offset, 2, "the coordinator waits for it");
    append(&log, records(transactional(5, 1, 0), 1, NOW_MS, 10)).unwrap();
    assert!(matches!(
        end(&log, commit),
        Err(AppendError::Producer(ProducerError::OutdatedMarker { .. }))
    ));
    assert_eq!((log.open_transactions(), log.log_end_offset()), (1, 4));
}

#[test]
fn an_ended_transaction_holds_readers_back_until_its_marker_is_committed() {
    for was_clean in [true, false] {
        let fixture = Fixture::new(LogConfig::default());
        let log = fixture.open();
        append(&log, plain(1, NOW_MS)).unwrap();
        append(&log, records(transactional(4, 0, 0), 2, NOW_MS, 10)).unwrap();
        let commit =
            Ending { producer_id: 4, producer_epoch: 0, transaction_version: 0, commit: true };
        end(&log, commit).unwrap();
        append(&log, plain(1, NOW_MS)).unwrap();
        log.set_high_watermark(3);
        assert_eq!(log.last_stable_offset(), 1);
        if was_clean {
            log.close().unwrap();
        }
        drop(log);
        let options = OpenOptions { was_clean, high_watermark: 3, ..crashed(0) };
        let log = fixture.try_open(options).unwrap();
        assert_eq!((log.high_watermark(), log.last_stable_offset()), (3, 1), "after a restart");
        log.truncate_to(4).unwrap();
        assert_eq!(log.last_stable_offset(), 1, "the marker is still there");
        log.set_high_watermark(4);
        assert_eq!(log.last_stable_offset(), 4);
    }
}

#[test]
fn an_abort_whose_index_entry_finds_no_room_counts_and_is_written_later() {
    for was_clean in [true, false] {
        let (fixture, faults) = Fixture::with_faults(LogConfig::default());
        let log = fixture.open();
        append(&log, records(transactional(4, 0, 0), 2, NOW_MS, 10)).unwrap();
        faults.fail(FileOperation::Write, ".txnindex", io::ErrorKind::StorageFull);
        let abort =
            Ending { producer_id: 4, producer_epoch: 0, transaction_version: 0, commit: false };
        end(&log, abort).unwrap();
        assert_eq!(log.aborted_transactions(0, 3).unwrap().len(), 1);
        if was_clean {
            log.close().unwrap();
        }
        drop(log);
        let log = fixture.try_open(OpenOptions { was_clean, ..crashed(0) }).unwrap();
        assert_eq!(log.aborted_transactions(0, 3).unwrap().len(), 1, "clean: {was_clean}");
    }
}

#[test]
fn a_transaction_stays_open_when_its_first_records_are_deleted() {
    let fixture = Fixture::new(LogConfig::default());
    let log = fixture.open();
    append(&log, records(transactional(4, 0, 0), 3, NOW_MS, 10)).unwrap();
    append(&log, plain(1, NOW_MS)).unwrap();
    log.set_high_watermark(4);
    assert_eq!(log.last_stable_offset(), 0);
    assert_eq!(log.advance_log_start_offset(2).unwrap(), Some(2));
    assert_eq!((log.last_stable_offset(), log.open_transactions()), (2, 1));
    drop(log);
    let options = OpenOptions { log_start_offset: 2, high_watermark: 4, ..crashed(0) };
    let log = fixture.try_open(options).unwrap();
    assert_eq!((log.last_stable_offset(), log.open_transactions()), (2, 1));
    let abort = Ending { producer_id: 4, producer_epoch: 0, transaction_version: 1, commit: false };
    end(&log, abort).unwrap();
    log.set_high_watermark(5);
    assert_eq!(log.last_stable_offset(), 5);
    let expected = [AbortedTransaction { producer_id: 4, first_offset: 0 }];
    assert_eq!(log.aborted_transactions(2, 5).unwrap(), expected);
}

#[test]
fn a_marker_is_never_too_large() {
    let fixture = Fixture::new(LogConfig { max_message_bytes: 20, ..LogConfig::default() });
    let log = fixture.open();
    let refused = append(&log, records(transactional(4, 0, 0), 1, NOW_MS, 10));
    assert!(matches!(refused, Err(AppendError::MessageTooLarge { .. })));
    let abort = Ending { producer_id: 4, producer_epoch: 0, transaction_version: 0, commit: false };
    assert_eq!(end(&log, abort).unwrap().first_offset, 0);
}

#[test]
fn committed_reads_name_the_aborted_transactions_of_their_own_records() {
    let fixture = Fixture::new(LogConfig::default());
    let log = fixture.open();
    for producer_epoch in [0, 1] {
        append(&log, records(transactional(5, producer_epoch, 0), 2, NOW_MS, 10)).unwrap();
        let producer_epoch = producer_epoch + 1;
        let abort =
            Ending { producer_id: 5, producer_epoch, transaction_version: 2, commit: false };
        end(&log, abort).unwrap();
    }
    let request = LogReadRequest { offset: 0, max_bytes: 1, min_one_batch: true, upper_bound: 6 };
    let aborted = |first_offset| AbortedTransaction { producer_id: 5, first_offset };
    let found = log.read_committed(request).unwrap();
    assert_eq!((found.read.next_offset, found.aborted), (2, vec![aborted(0)]));
    let whole = LogReadRequest { max_bytes: 10_000, ..request };
    assert_eq!(log.read_committed(whole).unwrap().aborted, [aborted(0), aborted(3)]);
    let later = LogReadRequest { offset: 3, ..whole };
    assert_eq!(log.read_committed(later).unwrap().aborted, [aborted(3)]);
    let nothing = LogReadRequest { upper_bound: 0, ..whole };
    assert_eq!(log.read_committed(nothing).unwrap().aborted, []);
}

#[derive(Clone, Copy, Debug)]
enum Content {
    Plain,
    Transactional { producer_id: i64, producer_epoch: i16, next_sequence: i32 },
    Marker { producer_id: i64, producer_epoch: i16, commit: bool },
}

/// A batch of the log.
#[derive(Clone, Copy, Debug)]
struct Entry {
    first: i64,
    next: i64,
    content: Content,
}

#[derive(Clone, Copy, Debug)]
struct Transaction {
    producer_id: i64,
    first: i64,
    /// The offset of the marker, and whether it commits.
    end: Option<(i64, bool)>,
}

#[derive(Default)]
struct Model {
    entries: Vec<Entry>,
    start: i64,
    high_watermark: i64,
}

impl Model {
    fn end(&self) -> i64 {
        self.entries.last().map_or(0, |entry| entry.next)
    }

    fn push(&mut self, info: &AppendInfo, content: Content) {
        assert_eq!(info.first_offset, self.end());
        self.entries.push(Entry { first: info.first_offset, next: info.last_offset + 1, content });
    }

    fn transactions(&self) -> Vec<Transaction> {
        let mut found: Vec<Transaction> = Vec::new();
        let open_of = |found: &[Transaction], id| {
            found.iter().position(|known| known.producer_id == id && known.end.is_none())
        };
        for entry in &self.entries {
            match entry.content {
                Content::Plain => {}
                Content::Transactional { producer_id, .. } => {
                    if open_of(&found, producer_id).is_none() {
                        found.push(Transaction { producer_id, first: entry.first, end: None });
                    }
                }
                Content::Marker { producer_id, commit, .. } => {
                    if let Some(place) = open_of(&found, producer_id) {
                        found[place].end = Some((entry.first, commit));
                    }
                }
            }
        }
        found
    }

    fn is_open(&self, producer_id: i64) -> bool {
        let transactions = self.transactions();
        transactions.iter().any(|known| known.producer_id == producer_id && known.end.is_none())
    }

    fn last_stable_offset(&self) -> i64 {
        let is_unstable = |known: &&Transaction| {
            known.end.is_none_or(|(marker, _)| marker >= self.high_watermark)
        };
        let transactions = self.transactions();
        let first = transactions.iter().filter(is_unstable).map(|known| known.first).min();
        self.high_watermark.min(first.unwrap_or(i64::MAX)).max(self.start)
    }

    fn aborted(&self, from: i64, to: i64) -> Vec<AbortedTransaction> {
        let transactions = self.transactions().into_iter();
        let aborted = transactions.filter(|known| {
            known.first < to && known.end.is_some_and(|(marker, commit)| !commit && marker >= from)
        });
        let mut aborted: Vec<_> = aborted
            .map(|known| AbortedTransaction {
                producer_id: known.producer_id,
                first_offset: known.first,
            })
            .collect();
        aborted.sort_by_key(|known| known.first_offset);
        aborted
    }

    /// What the producer sends next.
    fn next_batch(&self, producer_id: i64) -> BatchOptions {
        let mut next = transactional(producer_id, 0, 0);
        for entry in &self.entries {
            match entry.content {
                Content::Transactional { producer_id: id, producer_epoch, next_sequence }
                    if id == producer_id =>
                {
                    next = transactional(producer_id, producer_epoch, next_sequence);
                }
                Content::Marker { producer_id: id, producer_epoch, .. }
                    if id == producer_id && producer_epoch > next.producer_epoch =>
                {
                    next = transactional(producer_id, producer_epoch, 0);
                }
                _ => {}
            }
        }
        next
    }

    /// Where a batch begins or ends, from `first` on.
    fn boundary(&self, first: i64, random: &mut fastrand::Rng) -> i64 {
        let ends = self.entries.iter().map(|entry| entry.next).filter(|next| *next >= first);
        let ends: Vec<i64> = std::iter::once(first).chain(ends).collect();
        ends[random.usize(..ends.len())]
    }
}

fn write(log: &Log, model: &mut Model, random: &mut fastrand::Rng) {
    let (producer_id, count) = (random.i64(0..4), random.i32(1..5));
    let options = model.next_batch(producer_id);
    let answer = verify(log, options).unwrap();
    assert_eq!(answer == FirstWrite::Open, model.is_open(producer_id));
    let bytes = records(options, i64::from(count), NOW_MS, random.usize(0..100));
    let info = append_verified(log, bytes.clone(), answer).unwrap();
    let (producer_epoch, next_sequence) = (options.producer_epoch, options.base_sequence + count);
    model.push(&info, Content::Transactional { producer_id, producer_epoch, next_sequence });
    assert!(append_verified(log, bytes, answer).unwrap().duplicate, "a retry");
}

/// Ends a transaction, or repeats the marker of one that has ended. Producers with an odd ID have
/// an epoch for each transaction.
fn write_marker(log: &Log, model: &mut Model, random: &mut fastrand::Rng) {
    let (producer_id, commit) = (random.i64(0..4), random.bool());
    let epoch = model.next_batch(producer_id).producer_epoch;
    let transaction_version = if producer_id % 2 == 1 { 2 } else { random.i16(0..2) };
    let is_new_epoch = transaction_version == 2 && model.is_open(producer_id);
    let ending =
        |producer_epoch| Ending { producer_id, producer_epoch, transaction_version, commit };
    if is_new_epoch {
        assert!(end(log, ending(epoch)).is_err(), "the marker of an earlier transaction");
    }
    let producer_epoch = epoch + i16::from(is_new_epoch);
    let info = end(log, ending(producer_epoch)).unwrap();
    model.push(&info, Content::Marker { producer_id, producer_epoch, commit });
}

fn check(log: &Log, model: &Model, random: &mut fastrand::Rng) {
    assert_eq!((log.local_start_offset(), log.log_end_offset()), (model.start, model.end()));
    assert_eq!(log.high_watermark(), model.high_watermark);
    assert_eq!(log.last_stable_offset(), model.last_stable_offset());
    let transactions = model.transactions();
    let open = transactions.iter().filter(|known| known.end.is_none()).count();
    assert_eq!(log.open_transactions(), open);
    for _ in 0..5 {
        let from = random.i64(model.start..=model.end());
        let to = random.i64(from..=model.end());
        let found = log.aborted_transactions(from, to).unwrap();
        assert_eq!(found, model.aborted(from, to), "{from}..{to}");
    }
}

fn run(seed: u64) {
    let mut random = fastrand::Rng::with_seed(seed);
    let config = LogConfig {
        segment_bytes: random.u32(800..4000),
        index_interval_bytes: random.u32(0..1000),
        ..LogConfig::default()
    };
    let fixture = Fixture::new(config);
    let mut log = fixture.open();
    let (mut model, mut recovery_point) = (Model::default(), 0);
    for _ in 0..150 {
        match random.u32(0..100) {
            0..40 => write(&log, &mut model, &mut random),
            40..45 => model.push(&append(&log, plain(2, NOW_MS)).unwrap(), Content::Plain),
            45..65 => write_marker(&log, &mut model, &mut random),
            65..75 => {
                model.high_watermark = model.boundary(model.high_watermark, &mut random);
                log.set_high_watermark(model.high_watermark);
            }
            75..80 => {
                log.flush().unwrap();
                recovery_point = log.prepare_checkpoint().unwrap();
            }
            80..88 => {
                let offset = model.boundary(model.high_watermark, &mut random);
                log.truncate_to(offset).unwrap();
                model.entries.retain(|entry| entry.next <= offset);
                recovery_point = recovery_point.min(offset);
            }
            88..91 => {
                let offset = model.boundary(model.start, &mut random).min(model.high_watermark);
                assert_eq!(log.advance_log_start_offset(offset).unwrap(), Some(offset));
                model.start = offset;
            }
            number => {
                let options = OpenOptions {
                    was_clean: number % 2 == 0,
                    recovery_point,
                    known_end: recovery_point,
                    is_same_boot: random.bool(),
                    log_start_offset: model.start,
                    high_watermark: model.high_watermark,
                    ..crashed(0)
                };
                if options.was_clean {
                    recovery_point = log.close().unwrap();
                }
                drop(log);
                log = fixture.try_open(options).unwrap();
            }
        }
        check(&log, &model, &mut random);
    }
}

#[test]
fn transactions_are_what_the_batches_say() {
    for seed in ottla_testing::seeds(5, 30) {
        run(seed);
    }
}
