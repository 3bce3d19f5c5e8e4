//! Transactions that stay open, and so hide later records from `read_committed` consumers.

use crate::why::answer::{Cause, Finding, Subject};
use crate::why::evidence::{Evidence, PartitionEvidence, names};
use crate::why::words::{command, count, duration};

pub(super) fn open(evidence: &Evidence) -> Option<Finding> {
    let limit_ms = (evidence.patience_ms / 2).max(1);
    let mut held =
        evidence.select(&|it| evidence.unstable_ms(it) >= limit_ms && is_waited_for(evidence, it));
    held.sort_by_key(|it| std::cmp::Reverse((it.transaction.is_some(), evidence.unstable_ms(it))));
    let Some(first) = held.first() else { return pending_offsets(evidence, limit_ms) };
    let (stable, age_ms) = (first.last_stable?, evidence.unstable_ms(first));
    let transaction = first.transaction.as_ref();
    let id = transaction.and_then(|transaction| transaction.id.as_deref());
    let name = match (id, transaction) {
        (Some(id), _) => format!("Transaction {id}"),
        (None, Some(open)) => format!("A transaction of producer {}", open.producer_id),
        (None, None) => "A transaction".to_owned(),
    };
    let sentence = format!(
        "{name} has been open for {}, and read_committed consumers cannot get past offset {stable} \
         of {}.",
        duration(age_ms),
        first.name()
    );
    let mut finding = Finding::of(Cause::OpenTransaction, sentence);
    finding.record = first.record(stable);
    finding.evidence.push(evidence.fact(age_ms, "The transaction was open.".to_owned()));
    let hidden = count(first.end()?.saturating_sub(stable), "offset");
    finding.now(format!("The last stable offset is {hidden} below the high watermark."));
    if held.len() > 1 {
        finding.now(format!("Open transactions hold back {}.", names(&held)));
    }
    let timeout_ms = transaction.and_then(|transaction| transaction.timeout_ms);
    Some(match id.zip(timeout_ms) {
        Some((id, timeout_ms)) => {
            finding.now(format!("Its coordinator aborts it after {}.", duration(timeout_ms)));
            let next_step = "Look at its producer. If that is gone, end the transaction with \
                             \"ottla transactions abort\".";
            finding.advise(next_step, command("transactions describe {}", &[id]))
        }
        None => {
            let next_step = "If no coordinator knows it, it hangs: end it with \"ottla \
                             transactions abort --partition\".";
            finding.advise(next_step, command("transactions find-hanging {}", &[&first.topic]))
        }
    })
}

/// Whether the subject has read everything before the transaction, and nothing of it.
fn is_waited_for(evidence: &Evidence, partition: &PartitionEvidence) -> bool {
    let Some(stable) = partition.last_stable else { return false };
    match &evidence.subject {
        Subject::Topic(_) | Subject::Cluster => true,
        Subject::Client(_) => {
            partition.readers().any(|flow| flow.is_read_committed && flow.offset == stable)
        }
        Subject::Group(_) => {
            let own = partition.readers().filter(|flow| evidence.is_member(&flow.client));
            match own.min_by_key(|flow| flow.last_ago_ms) {
                Some(flow) => flow.is_read_committed && flow.offset == stable,
                // A marker may lie between the group's last record and the transaction.
                None => partition.committed().is_some_and(|at| at == stable || at == stable - 1),
            }
        }
    }
}

/// A member that starts does not get offsets that an open transaction may change.
fn pending_offsets(evidence: &Evidence, limit_ms: u64) -> Option<Finding> {
    let pending = evidence.select(&|partition| partition.pending_ms >= Some(limit_ms));
    let age_ms = pending.iter().filter_map(|partition| partition.pending_ms).max()?;
    let sentence = format!(
        "The offsets of {} for {} have been in an open transaction for {}, so members that start \
         get UNSTABLE_OFFSET_COMMIT and wait.",
        evidence.subject,
        names(&pending),
        duration(age_ms)
    );
    let mut finding = Finding::of(Cause::OpenTransaction, sentence);
    finding.evidence.push(evidence.fact(age_ms, "A producer sent the offsets.".to_owned()));
    let next_step = "Find the transaction. If its producer is gone, end it with \"ottla \
                     transactions abort\".";
    Some(finding.advise(
        next_step,
        command("transactions list --open-for {}", &[&format!("{}s", limit_ms / 1000)]),
    ))
}
