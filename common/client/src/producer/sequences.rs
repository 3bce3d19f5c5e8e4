//! The sequence numbers of one partition's batches, and their order over retries. Pure.
//!
//! A batch gets the next sequence number when it is sent. After a failure the partition *recovers*:
//! nothing is sent until all batches in flight have completed; then the failed batches are sent
//! again one at a time, in order, each with its original sequence. So the broker recognizes a batch
//! that it appended although the response was lost, even if it has acknowledged later ones.
//!
//! After a batch was refused permanently, the following ones move up to its sequence: the broker
//! cannot have appended them, since their sequences did not follow. This argument fails in two
//! cases:
//!
//! - A broker that does not know the producer accepts any sequence. So the first batch is sent
//!   alone until it is acknowledged.
//! - A batch that was given up may be in the log. Then the ones after it keep their sequences, and
//!   new batches need another producer id.

use ottla_protocol::record_batch::increment_sequence;

/// How to handle a sequence error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SequenceError {
    /// An earlier batch is missing; retry after it was sent.
    Retry,
    /// Broker and producer disagree on what was acknowledged.
    Disagreement,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Sequences {
    /// The sequence of the next batch.
    next: i32,
    /// The sequence after the last acknowledged batch.
    acknowledged: i32,
    /// Whether any batch was acknowledged, so that the broker knows the producer.
    is_known: bool,
    in_flight: usize,
    recovering: bool,
    /// Whether a batch was given up that may be in the log.
    unresolved: bool,
}

impl Sequences {
    pub(crate) fn may_send(&self) -> bool {
        self.in_flight == 0 || (self.is_known && !self.recovering)
    }

    pub(crate) fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// Whether a batch has failed since the last recovery.
    pub(crate) fn is_recovering(&self) -> bool {
        self.recovering
    }

    /// Records that a batch is sent for the first time. Returns its base sequence.
    pub(crate) fn sent(&mut self, records_count: i32) -> i32 {
        let base_sequence = if self.recovering { self.acknowledged } else { self.next };
        self.send(base_sequence, records_count)
    }

    /// Records that a failed batch is sent again, after all earlier ones have completed.
    /// `base_sequence` is its previous sequence, if that was under the same producer id. Returns
    /// the new one.
    pub(crate) fn sent_again(&mut self, base_sequence: Option<i32>, records_count: i32) -> i32 {
        // The batch keeps its sequence if it may be in the log: a later batch was acknowledged, or
        // an earlier one is unresolved. Otherwise it follows the last acknowledged batch, which
        // closes the gap that a refused batch left.
        let keeps = |own: &i32| self.unresolved || precedes(*own, self.acknowledged);
        let base_sequence = base_sequence.filter(keeps).unwrap_or(self.acknowledged);
        self.send(base_sequence, records_count)
    }

    fn send(&mut self, base_sequence: i32, records_count: i32) -> i32 {
        self.next = increment_sequence(base_sequence, records_count);
        self.in_flight += 1;
        base_sequence
    }

    /// Records an acknowledgement. `more_failed`: whether other batches wait for a retry.
    pub(crate) fn acknowledged(
        &mut self,
        base_sequence: i32,
        records_count: i32,
        more_failed: bool,
    ) {
        self.in_flight = self.in_flight.saturating_sub(1);
        self.is_known = true;
        let end = increment_sequence(base_sequence, records_count);
        if precedes(self.acknowledged, end) {
            self.acknowledged = end;
        }
        if !more_failed && self.in_flight == 0 {
            self.next = self.acknowledged;
            self.recovering = false;
        }
    }

    /// Records a failure, transient or permanent.
    pub(crate) fn failed(&mut self) {
        self.in_flight = self.in_flight.saturating_sub(1);
        self.recovering = true;
    }

    /// Ends the recovery if no batch is in flight, after the last failed batch was given up.
    pub(crate) fn recovered_if_idle(&mut self) {
        if self.in_flight == 0 {
            self.next = self.acknowledged;
            self.recovering = false;
        }
    }

    /// Records that a batch was given up that may be in the log: no new batch can follow it under
    /// this producer id.
    pub(crate) fn mark_unresolved(&mut self) {
        self.unresolved = true;
    }

    pub(crate) fn is_unresolved(&self) -> bool {
        self.unresolved
    }

    /// Handles an out-of-order error for a batch. `earlier_failed`: whether an earlier batch waits
    /// for a retry.
    pub(crate) fn out_of_order(&self, base_sequence: i32, earlier_failed: bool) -> SequenceError {
        let moves_up = !self.unresolved && precedes(self.acknowledged, base_sequence);
        if earlier_failed || moves_up { SequenceError::Retry } else { SequenceError::Disagreement }
    }

    /// Restarts at 0 for another producer id.
    pub(crate) fn reset(&mut self) {
        *self = Self { in_flight: self.in_flight, recovering: self.recovering, ..Self::default() };
    }
}

/// Compares sequence numbers, which wrap: the shorter distance decides.
fn precedes(sequence: i32, other: i32) -> bool {
    let distance = increment_sequence(other, sequence.wrapping_neg());
    distance != 0 && distance <= i32::MAX / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A producer that the broker knows: a batch of 3 records was acknowledged.
    fn known() -> Sequences {
        let mut sequences = Sequences::default();
        assert_eq!(sequences.sent(3), 0);
        sequences.acknowledged(0, 3, false);
        sequences
    }

    #[test]
    fn sequences_follow_one_another() {
        let mut sequences = known();
        assert_eq!([sequences.sent(3), sequences.sent(2), sequences.sent(1)], [3, 6, 8]);
        sequences.acknowledged(3, 3, false);
        assert_eq!(sequences.sent(1), 9);
        assert!(sequences.may_send());
    }

    #[test]
    fn the_first_batch_is_sent_alone_until_it_is_acknowledged() {
        let mut sequences = Sequences::default();
        assert_eq!(sequences.sent(3), 0);
        assert!(!sequences.may_send());
        sequences.failed();
        assert_eq!(sequences.sent_again(Some(0), 3), 0);
        assert!(!sequences.may_send());
        sequences.acknowledged(0, 3, false);
        assert_eq!(sequences.sent(1), 3);
        assert!(sequences.may_send());
        sequences.reset();
        assert!(!sequences.may_send(), "the brokers do not know the new id");
    }

    #[test]
    fn a_failed_batch_is_retried_first_and_with_its_sequence() {
        let mut sequences = known();
        assert_eq!([sequences.sent(3), sequences.sent(2)], [3, 6]);
        sequences.failed();
        assert!(!sequences.may_send(), "the second is in flight");
        assert_eq!(sequences.out_of_order(6, true), SequenceError::Retry);
        sequences.failed();
        assert!(sequences.may_send());
        assert_eq!(sequences.sent_again(Some(3), 3), 3);
        assert!(!sequences.may_send(), "one at a time");
        sequences.acknowledged(3, 3, true);
        assert_eq!(sequences.sent_again(Some(6), 2), 6);
        sequences.acknowledged(6, 2, false);
        assert!(!sequences.is_recovering());
        assert_eq!([sequences.sent(1), sequences.sent(1)], [8, 9]);
    }

    #[test]
    fn a_batch_keeps_its_sequence_when_later_ones_were_acknowledged_before_it() {
        let mut sequences = known();
        assert_eq!([sequences.sent(3), sequences.sent(2), sequences.sent(1)], [3, 6, 8]);
        sequences.failed();
        sequences.acknowledged(6, 2, true);
        sequences.failed();
        assert_eq!(sequences.sent_again(Some(3), 3), 3);
        sequences.acknowledged(3, 3, true);
        assert_eq!(sequences.sent_again(Some(8), 1), 8);
        sequences.acknowledged(8, 1, false);
        assert_eq!(sequences.sent(1), 9);
    }

    #[test]
    fn the_next_batch_takes_the_sequence_of_a_permanently_refused_one() {
        let mut sequences = known();
        assert_eq!([sequences.sent(3), sequences.sent(2)], [3, 6]);
        sequences.failed();
        assert_eq!(sequences.out_of_order(6, false), SequenceError::Retry);
        sequences.failed();
        assert_eq!(sequences.sent_again(Some(6), 2), 3);
        sequences.acknowledged(3, 2, false);
        assert_eq!(sequences.sent(1), 5);
    }

    #[test]
    fn batches_after_one_in_doubt_keep_their_sequences() {
        let mut sequences = known();
        assert_eq!([sequences.sent(3), sequences.sent(2)], [3, 6]);
        sequences.failed();
        sequences.mark_unresolved();
        sequences.failed();
        assert_eq!(sequences.sent_again(Some(6), 2), 6);
        // So the broker has neither the previous batch nor this one.
        assert_eq!(sequences.out_of_order(6, false), SequenceError::Disagreement);
        sequences.failed();
        sequences.reset();
        assert!(!sequences.is_unresolved());
    }

    #[test]
    fn a_broker_that_lost_acknowledged_batches_is_detected() {
        let mut sequences = known();
        assert_eq!(sequences.sent(1), 3);
        assert_eq!(sequences.out_of_order(3, false), SequenceError::Disagreement);
        sequences.failed();
        sequences.reset();
        assert_eq!(sequences.sent_again(None, 1), 0);
    }

    #[test]
    fn sequences_wrap() {
        let end = i32::MAX;
        let mut sequences =
            Sequences { next: end, acknowledged: end, is_known: true, ..Sequences::default() };
        assert_eq!([sequences.sent(2), sequences.sent(1)], [end, 1]);
        sequences.failed();
        sequences.acknowledged(1, 1, true);
        assert_eq!(sequences.sent_again(Some(end), 2), end);
        sequences.acknowledged(end, 2, false);
        assert_eq!(sequences.sent(1), 2);
    }
}
