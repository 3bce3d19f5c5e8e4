//! Verifies the first write of a transaction to a log (KIP-890). The partition's leader asks the
//! transaction coordinator whether the transaction is ongoing, without the log's lock, and then
//! appends. A guard proves that the transaction did not end in between: its marker removes the
//! guard, so that the late batch is refused and cannot open a transaction that nobody ends.

use std::collections::BTreeMap;

use ottla_common::verification::{Verification, VerificationGuard};
use ottla_protocol::record_batch::BatchHeader;

use super::entry::is_before;
use super::marker::EPOCH_BUMPS_FROM;
use crate::error::ProducerError;

/// A log has at most this many guards, of about 60 bytes each. Only requests that wait for the
/// coordinator need one, so only a client that invents producer IDs reaches the limit.
const GUARDS_MAX: usize = 10_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FirstWrite {
    /// The transaction is open here, in the same producer epoch: nothing to verify.
    Open,
    /// Ask the transaction coordinator, then append with this guard.
    Verify(VerificationGuard),
}

/// A transactional write that a producer asks for.
#[derive(Clone, Copy, Debug)]
pub struct PlannedWrite {
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// `None` for committed offsets, which have no sequence numbers.
    pub base_sequence: Option<i32>,
    /// The request's version gives each transaction its own producer epoch (transaction version 2).
    pub supports_epoch_bump: bool,
    /// Milliseconds since 1970.
    pub now_ms: i64,
}

#[derive(Clone, Copy, Debug)]
struct Pending {
    guard: VerificationGuard,
    /// The lowest base sequence of the requests that share the guard. That batch may fail and be
    /// sent again, and later ones must not overtake it.
    lowest_sequence: Option<i32>,
    supports_epoch_bump: bool,
    last_asked_ms: i64,
}

/// The guards of a log, by producer ID and epoch. They exist only while this broker leads: a new
/// leader verifies again.
#[derive(Debug, Default)]
pub(crate) struct PendingVerifications {
    pending: BTreeMap<(i64, i16), Pending>,
    /// The last one in which this broker has led.
    leader_epoch: Option<i32>,
}

impl PendingVerifications {
    /// Returns the producer's guard. Concurrent requests of one transaction share it.
    pub(crate) fn begin(&mut self, write: &PlannedWrite) -> VerificationGuard {
        let key = (write.producer_id, write.producer_epoch);
        if self.pending.len() >= GUARDS_MAX && !self.pending.contains_key(&key) {
            self.remove_oldest();
        }
        let pending = self.pending.entry(key).or_insert_with(|| Pending {
            guard: VerificationGuard::random(),
            lowest_sequence: write.base_sequence,
            supports_epoch_bump: write.supports_epoch_bump,
            last_asked_ms: write.now_ms,
        });
        pending.last_asked_ms = write.now_ms;
        if let (Some(lowest), Some(sequence)) = (pending.lowest_sequence, write.base_sequence)
            && is_before(sequence, lowest)
        {
            pending.lowest_sequence = Some(sequence);
        }
        pending.guard
    }

    fn remove_oldest(&mut self) {
        let oldest = self.pending.iter().min_by_key(|(_, pending)| pending.last_asked_ms);
        if let Some((&key, _)) = oldest {
            self.pending.remove(&key);
        }
    }

    fn find(&self, header: &BatchHeader) -> Option<&Pending> {
        self.pending.get(&(header.producer_id, header.producer_epoch))
    }

    /// Whether a batch that would open a transaction was verified.
    pub(crate) fn check(
        &self,
        header: &BatchHeader,
        verification: Verification,
    ) -> Result<(), ProducerError> {
        let Verification::Needed(guard) = verification else { return Ok(()) };
        let known = self.find(header).map(|pending| pending.guard);
        if guard.is_some() && guard == known {
            return Ok(());
        }
        let (producer_id, producer_epoch) = (header.producer_id, header.producer_epoch);
        Err(ProducerError::NotInTransaction { producer_id, producer_epoch })
    }

    /// Whether the first batch of a transaction has a sequence number that it may begin with.
    /// `is_known`: the log remembers the producer.
    pub(crate) fn check_sequence(
        &self,
        header: &BatchHeader,
        is_known: bool,
    ) -> Result<(), ProducerError> {
        let Some(pending) = self.find(header) else { return Ok(()) };
        let (producer_id, base_sequence) = (header.producer_id, header.base_sequence);
        let out_of_order = |expected| {
            Err(ProducerError::OutOfOrderSequence { producer_id, base_sequence, expected })
        };
        // With an epoch for each transaction, each begins at 0.
        if pending.supports_epoch_bump && !is_known && base_sequence != 0 {
            return out_of_order(0);
        }
        match pending.lowest_sequence {
            Some(lowest) if is_before(lowest, base_sequence) => out_of_order(lowest),
            _ => Ok(()),
        }
    }

    /// The producer's transaction is open now, and needs no guard.
    pub(crate) fn opened(&mut self, producer_id: i64, producer_epoch: i16) {
        self.remove_until(producer_id, producer_epoch);
    }

    /// A marker has ended the producer's transaction.
    pub(crate) fn ended(&mut self, producer_id: i64, marker_epoch: i16, transaction_version: i16) {
        // From transaction version 2 on, a marker has the epoch of the next transaction, whose
        // guard must stay: the producer learns that epoch before the markers are written.
        let is_next = transaction_version >= EPOCH_BUMPS_FROM;
        let last = if is_next { marker_epoch.saturating_sub(1) } else { marker_epoch };
        self.remove_until(producer_id, last);
    }

    fn remove_until(&mut self, producer_id: i64, last_epoch: i16) {
        let epochs = (producer_id, i16::MIN)..=(producer_id, last_epoch);
        while let Some((&key, _)) = self.pending.range(epochs.clone()).next() {
            self.pending.remove(&key);
        }
    }

    /// Removes the guards of producers that have not asked for this long.
    pub(crate) fn expire(&mut self, now_ms: i64, expiration_ms: i64) {
        self.pending
            .retain(|_, pending| now_ms.saturating_sub(pending.last_asked_ms) < expiration_ms);
    }

    /// Another leader may have ended transactions that were verified here. There was none if this
    /// broker has led the epoch before, as at the end of a reassignment.
    pub(crate) fn begin_leadership(&mut self, leader_epoch: i32) {
        if self.leader_epoch.replace(leader_epoch) != leader_epoch.checked_sub(1) {
            self.clear();
        }
    }

    pub(crate) fn clear(&mut self) {
        self.pending.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::super::marker::Marker;
    use super::super::state::{AppendChecks, ProducerBatch, ProducerState};
    use super::*;

    const ABORT: Marker = Marker { aborted: true, coordinator_epoch: 0 };

    /// The header of a transactional batch with one record of producer 7.
    fn batch(producer_epoch: i16, base_sequence: i32) -> BatchHeader {
        BatchHeader {
            attributes: 0x10,
            records_count: 1,
            producer_id: 7,
            producer_epoch,
            base_sequence,
            ..BatchHeader::default()
        }
    }

    fn ask(
        state: &mut ProducerState,
        header: &BatchHeader,
        supports_epoch_bump: bool,
    ) -> FirstWrite {
        let planned = PlannedWrite {
            producer_id: header.producer_id,
            producer_epoch: header.producer_epoch,
            base_sequence: Some(header.base_sequence),
            supports_epoch_bump,
            now_ms: 0,
        };
        state.first_write(&planned).unwrap()
    }

    /// The proof that the answer to [`ask`] stands for, once the coordinator has confirmed it.
    fn proof(answer: FirstWrite) -> Verification {
        match answer {
            FirstWrite::Open => Verification::Needed(None),
            FirstWrite::Verify(guard) => Verification::Needed(Some(guard)),
        }
    }

    fn append(
        state: &mut ProducerState,
        header: &BatchHeader,
        verification: Verification,
    ) -> Result<(), ProducerError> {
        let batch = ProducerBatch { header, marker: None, transaction_version: 0 };
        let checks = AppendChecks { sequence: true, verification, ..AppendChecks::default() };
        state.check([batch].into_iter(), checks)?;
        state.append(batch);
        Ok(())
    }

    fn abort(state: &mut ProducerState, producer_epoch: i16, transaction_version: i16) {
        let header = BatchHeader { attributes: 0x30, ..batch(producer_epoch, -1) };
        let marker = ProducerBatch { header: &header, marker: Some(&ABORT), transaction_version };
        state.check([marker].into_iter(), AppendChecks::default()).unwrap();
        state.append(marker);
    }

    #[test]
    fn the_first_write_needs_a_guard_and_later_ones_the_open_transaction() {
        let mut state = ProducerState::default();
        let first = batch(0, 0);
        let unverified = append(&mut state, &first, Verification::Needed(None));
        assert!(matches!(unverified, Err(ProducerError::NotInTransaction { .. })));
        let answer = ask(&mut state, &first, false);
        assert_eq!(ask(&mut state, &batch(0, 1), false), answer, "requests share the guard");
        assert!(matches!(answer, FirstWrite::Verify(_)));
        append(&mut state, &first, proof(answer)).unwrap();
        append(&mut state, &batch(0, 1), proof(answer)).unwrap();
        assert_eq!(ask(&mut state, &batch(0, 2), false), FirstWrite::Open);
        append(&mut state, &batch(0, 2), Verification::Needed(None)).unwrap();
    }

    #[test]
    fn a_batch_that_was_verified_before_the_abort_is_refused_after_it() {
        for (transaction_version, marker_epoch) in [(0, 0), (1, 0), (1, 1), (2, 1)] {
            let mut state = ProducerState::default();
            let answer = ask(&mut state, &batch(0, 0), transaction_version == 2);
            abort(&mut state, marker_epoch, transaction_version);
            let late = append(&mut state, &batch(0, 0), proof(answer)).unwrap_err();
            match marker_epoch {
                0 => assert!(matches!(late, ProducerError::NotInTransaction { .. })),
                _ => assert!(matches!(late, ProducerError::InvalidProducerEpoch { .. })),
            }
        }
    }

    #[test]
    fn a_marker_of_version_2_leaves_the_guard_of_the_next_transaction() {
        let mut state = ProducerState::default();
        let answer = ask(&mut state, &batch(0, 0), true);
        append(&mut state, &batch(0, 0), proof(answer)).unwrap();
        let next = ask(&mut state, &batch(1, 0), true);
        assert_ne!(next, answer);
        let early = append(&mut state, &batch(1, 0), proof(next));
        assert!(matches!(early, Err(ProducerError::InvalidTransactionState { .. })));
        abort(&mut state, 1, 2);
        append(&mut state, &batch(1, 0), proof(next)).unwrap();
    }

    #[test]
    fn a_fenced_producer_learns_that_first() {
        let mut state = ProducerState::default();
        abort(&mut state, 5, 0);
        let fenced = append(&mut state, &batch(4, 0), Verification::Needed(None));
        assert!(matches!(fenced, Err(ProducerError::InvalidProducerEpoch { .. })));
        let planned = PlannedWrite {
            producer_id: 7,
            producer_epoch: 4,
            base_sequence: None,
            supports_epoch_bump: false,
            now_ms: 0,
        };
        let fenced = state.first_write(&planned);
        assert!(matches!(fenced, Err(ProducerError::InvalidProducerEpoch { .. })));
    }

    #[test]
    fn a_batch_does_not_overtake_an_earlier_one_that_failed() {
        let mut state = ProducerState::default();
        let guard = proof(ask(&mut state, &batch(0, 40), false));
        ask(&mut state, &batch(0, 41), false);
        assert!(matches!(
            append(&mut state, &batch(0, 41), guard),
            Err(ProducerError::OutOfOrderSequence { expected: 40, .. })
        ));
        append(&mut state, &batch(0, 40), guard).unwrap();
        append(&mut state, &batch(0, 41), guard).unwrap();
    }

    #[test]
    fn with_an_epoch_for_each_transaction_an_unknown_producer_begins_at_zero() {
        for (supports_epoch_bump, is_taken) in [(false, true), (true, false)] {
            let mut state = ProducerState::default();
            let guard = proof(ask(&mut state, &batch(0, 3), supports_epoch_bump));
            assert_eq!(append(&mut state, &batch(0, 3), guard).is_ok(), is_taken);
        }
    }

    #[test]
    fn guards_end_with_their_time_and_with_the_leadership() {
        let mut state = ProducerState::default();
        let answer = ask(&mut state, &batch(0, 0), false);
        state.expire(99, 100);
        assert_eq!(ask(&mut state, &batch(0, 0), false), answer);
        state.expire(100, 100);
        let second = ask(&mut state, &batch(0, 0), false);
        assert_ne!(second, answer);
        state.begin_leadership(5);
        let late = append(&mut state, &batch(0, 0), proof(second));
        assert!(matches!(late, Err(ProducerError::NotInTransaction { .. })));
    }

    #[test]
    fn made_up_producers_take_the_place_of_the_oldest_guard_only() {
        let mut verifications = PendingVerifications::default();
        let mut begin = |producer_id: i64| {
            verifications.begin(&PlannedWrite {
                producer_id,
                producer_epoch: 0,
                base_sequence: Some(0),
                supports_epoch_bump: true,
                now_ms: producer_id,
            })
        };
        let guards: Vec<_> = (0..=GUARDS_MAX as i64).map(&mut begin).collect();
        assert_eq!(begin(1), guards[1]);
        assert_ne!(begin(0), guards[0]);
    }

    #[test]
    fn the_batches_of_one_write_share_its_guard() {
        let mut state = ProducerState::default();
        let guard = proof(ask(&mut state, &batch(0, 0), false));
        let headers = [batch(0, -1), BatchHeader { base_offset: 1, ..batch(0, -1) }];
        let batches = headers.iter();
        let batches =
            batches.map(|header| ProducerBatch { header, marker: None, transaction_version: 0 });
        let checks = |verification| AppendChecks { verification, ..AppendChecks::default() };
        assert_eq!(state.check(batches.clone(), checks(guard)), Ok(None));
        let unverified = state.check(batches, checks(Verification::Needed(None)));
        assert!(matches!(unverified, Err(ProducerError::NotInTransaction { .. })));
    }
}
