//! Decides how a transaction ended that was open where a gap begins. Pure.
//!
//! The transaction index says which transactions were aborted. That one is not in it proves a
//! commit only if the index is known to be whole, and the transaction is known to have ended.

use ottla_common::cluster_tree::{InterruptedTransaction, TransactionOutcome};

use crate::formats::unresolved_losses::GapEvidence;

/// What the log has of the producer behind the gap, up to its next marker.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sequel {
    pub marker: Option<NextMarker>,
    /// The first records of a newer epoch, which belong to another transaction.
    pub newer_epoch_at: Option<i64>,
    pub has_other_gap: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct NextMarker {
    pub offset: i64,
    pub is_abort: bool,
}

/// `None` if the evidence does not say.
pub(super) fn outcome_of(
    transaction: &InterruptedTransaction,
    sequel: Sequel,
    evidence: &GapEvidence,
) -> Option<TransactionOutcome> {
    let InterruptedTransaction { producer_id, gap, offsets, .. } = transaction;
    // Its first offset may be that of an earlier transaction, whose marker is lost too.
    let last_offset = offsets.end - 1;
    let mut aborted = evidence.aborted.iter();
    if let Some((_, span)) = aborted.find(|(id, it)| id == producer_id && it.contains(&last_offset))
    {
        let is_confirmed = span.end < evidence.aborted_known_until
            || sequel.marker.is_some_and(|next| next.is_abort && next.offset == span.end);
        return match gap.contains(&span.end) {
            true => Some(TransactionOutcome::Aborted),
            false => is_confirmed.then_some(TransactionOutcome::Continued),
        };
    }
    let snapshot = evidence.snapshot.as_ref().filter(|snapshot| snapshot.offset >= gap.end);
    let mut open = snapshot.iter().flat_map(|snapshot| &snapshot.open);
    if open.any(|(id, first_offset)| id == producer_id && *first_offset <= last_offset) {
        return Some(TransactionOutcome::Continued);
    }
    let ends = [
        sequel.marker.map(|next| next.offset + 1),
        sequel.newer_epoch_at,
        snapshot.map(|snapshot| snapshot.offset),
    ];
    if ends.into_iter().flatten().min()? > evidence.aborted_known_until {
        return None;
    }
    // It may have continued up to that commit, and the gap may have no room for another marker.
    let shares_commit = sequel.marker.is_some_and(|next| !next.is_abort) && !sequel.has_other_gap;
    Some(if shares_commit { TransactionOutcome::Continued } else { TransactionOutcome::Committed })
}

#[cfg(test)]
mod tests {
    use TransactionOutcome::{Aborted, Committed, Continued};

    use super::*;
    use crate::formats::unresolved_losses::OpenTransactions;

    #[test]
    fn an_outcome_needs_evidence() {
        let transaction = InterruptedTransaction {
            producer_id: 7,
            producer_epoch: 0,
            coordinator_epoch: 0,
            timestamp: 0,
            offsets: 5..10,
            gap: 10..12,
            outcome: None,
        };
        let next = |is_abort| Sequel {
            marker: Some(NextMarker { offset: 20, is_abort }),
            ..Sequel::default()
        };
        let (nothing, abort, commit) = (Sequel::default(), next(true), next(false));
        let newer = Sequel { newer_epoch_at: Some(12), ..nothing };
        let far_commit = Sequel { has_other_gap: true, ..commit };
        let index = |aborted: &[(i64, std::ops::Range<i64>)], aborted_known_until| GapEvidence {
            aborted: aborted.to_vec(),
            aborted_known_until,
            ..GapEvidence::default()
        };
        let snapshot = |open: &[(i64, i64)], known_until| GapEvidence {
            snapshot: Some(OpenTransactions { offset: 30, open: open.to_vec() }),
            ..index(&[], known_until)
        };
        let cases = [
            ("aborted in the gap", commit, index(&[(7, 5..11)], 0), Some(Aborted)),
            ("aborted by the next marker", abort, index(&[(7, 5..20)], 0), Some(Continued)),
            ("an entry that nothing confirms", commit, index(&[(7, 5..15)], 0), None),
            ("aborted in another gap", far_commit, index(&[(7, 5..15)], 30), Some(Continued)),
            ("another producer's abort", abort, index(&[(8, 5..11)], 30), Some(Committed)),
            ("the next one is aborted", abort, index(&[(7, 11..20)], 30), Some(Committed)),
            ("the index may lack entries", abort, index(&[], 20), None),
            ("so it may before a commit", commit, index(&[], 0), None),
            ("the next marker commits", commit, index(&[], 30), Some(Continued)),
            ("a gap may have an abort", far_commit, index(&[], 30), Some(Committed)),
            ("a newer epoch follows", newer, index(&[], 12), Some(Committed)),
            ("it may still be open", nothing, index(&[], 30), None),
            ("it is still open", nothing, snapshot(&[(7, 5)], 0), Some(Continued)),
            ("the next one is open", nothing, snapshot(&[(7, 11)], 30), Some(Committed)),
            ("it has ended somehow", nothing, snapshot(&[], 0), None),
        ];
        for (case, sequel, evidence, expected) in cases {
            assert_eq!(outcome_of(&transaction, sequel, &evidence), expected, "{case}");
        }
    }
}
