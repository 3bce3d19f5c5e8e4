//! Share groups that have members and are behind all the same. The position of such a group is its
//! first unfinished record, which can stand still while the records behind it are delivered.

use std::collections::BTreeSet;

use super::progress::behind;
use crate::why::answer::{Cause, Finding};
use crate::why::evidence::{Evidence, PartitionEvidence, QueueEvidence, names};
use crate::why::words::{capital, command, count, duration};

pub(super) fn problem(evidence: &Evidence) -> Option<Finding> {
    let queue = evidence.group.queue.as_ref()?;
    let mut overdue = evidence.overdue();
    overdue.retain(|partition| !may_be_delayed(queue, partition));
    if let Some(still) = overdue.iter().find(|partition| !evidence.is_moving(partition)) {
        return unfinished(evidence, queue, still);
    }
    overdue.first()?;
    let sentence = capital(&format!(
        "{} is too slow: it finishes records of {}, but they wait for longer than {}.",
        evidence.subject,
        names(&overdue),
        duration(evidence.patience_ms)
    ));
    let mut finding = Finding::of(Cause::TooSlow, sentence);
    finding.evidence.extend(behind(evidence));
    finding.now(format!("It has {}.", count(evidence.group.members.len(), "member")));
    let next_step = match queue.is_ordered_by_key {
        true => "Add members. That does not help with one busy key, whose records come one by one.",
        false => "Add members: a share group can use more of them than there are partitions.",
    };
    Some(finding.advise(next_step, command("groups offsets {}", &[evidence.group_name()?])))
}

/// Whether the first unfinished record may have a time that could not be read.
fn may_be_delayed(queue: &QueueEvidence, partition: &PartitionEvidence) -> bool {
    queue.delay_header.is_some() && partition.sample.is_none()
}

fn unfinished(
    evidence: &Evidence,
    queue: &QueueEvidence,
    partition: &PartitionEvidence,
) -> Option<Finding> {
    let (offset, name) = (evidence.position(partition)?, partition.name());
    let sentence = capital(&format!(
        "{} does not finish offset {offset} of {name}, which has waited for at least {}.",
        evidence.subject,
        duration(evidence.waited_ms(partition))
    ));
    let mut finding = Finding::of(Cause::UnfinishedRecord, sentence);
    finding.record = partition.record(offset);
    let (lag, span) = (evidence.lag(partition), partition.end()?.saturating_sub(offset));
    finding.now(format!("It has not finished {lag} of the {} from there.", count(span, "offset")));
    if let Some(still_ms) = partition.still_ms().filter(|ms| *ms < evidence.patience_ms) {
        finding.now(format!(
            "It was watched for {}. If its members need longer for their records, they may only \
             be slow: ask again with a longer --watch.",
            duration(still_ms)
        ));
    }
    if let Some(window) = queue.window.filter(|window| span > *window) {
        finding.now(format!(
            "Delivery stops {} after it (share.partition.max.record.locks).",
            count(window, "offset")
        ));
    }
    if queue.is_ordered_by_key {
        finding.now("Later records of its key wait for it (share.delivery.order).".to_owned());
    }
    if let Some(backoff_ms) = queue.backoff_ms {
        finding.now(format!(
            "After a failed delivery it waits for {} or longer (share.redelivery.backoff.ms).",
            duration(backoff_ms)
        ));
    }
    let next_step = "Look at the record and at the members' logs: they do not poll, keep the \
                     record locked, or keep releasing it. Rejecting it lets the group continue.";
    let (number, offset) = (partition.partition.to_string(), offset.to_string());
    let pattern = "consume {} --partition {} --offset {} --max-records 1";
    Some(finding.advise(next_step, command(pattern, &[&partition.topic, &number, &offset])))
}

/// Why the group cannot be called healthy, and the finding without its sentence.
pub(super) fn doubt(evidence: &Evidence) -> Option<(String, Finding)> {
    evidence.group.queue.as_ref()?;
    let is_undated = |it: &PartitionEvidence| {
        evidence.lag(it) > 0
            && it.sample.is_none()
            && evidence.position(it).is_some_and(|at| !it.remembers(at))
    };
    // What is overdue here has a delay header that was not read.
    let overdue = evidence.overdue();
    let unknown = if overdue.is_empty() { evidence.select(&is_undated) } else { overdue };
    let has_samples = evidence.partitions.iter().any(|it| it.sample.is_some());
    if !unknown.is_empty() && !has_samples {
        let reason = format!("it is unknown since when its records in {} are due", names(&unknown));
        let next_step = "Ask as a user who may read the topic.";
        return Some((reason, Finding::default().advise(next_step, None)));
    }
    if evidence.partitions.iter().all(|it| it.committed().is_none()) {
        let next_step = "Check that its members poll, and that the topics they subscribe to exist.";
        let members = command("groups members {}", &[evidence.group_name()?]);
        let reason = "it has not fetched from any partition yet".to_owned();
        return Some((reason, Finding::default().advise(next_step, members)));
    }
    None
}

/// The verdict on a healthy group whose lag includes records that are not due yet.
pub(super) fn delayed(evidence: &Evidence) -> Option<Finding> {
    let header = evidence.group.queue.as_ref()?.delay_header.as_ref()?;
    let due_in_ms = |it: &PartitionEvidence| {
        let due_ms = it.sample.as_ref()?.due_at_ms?;
        u64::try_from(due_ms.saturating_sub(evidence.now_ms)).ok()
    };
    let waiting = evidence.select(&|it| due_in_ms(it).is_some());
    let soonest_ms = waiting.iter().filter_map(|it| due_in_ms(it)).min()?;
    let mut finding = Finding::plain(format!(
        "Nothing is wrong with {}: its first unfinished records in {} wait for the time in their \
         header {header}.",
        evidence.subject,
        names(&waiting)
    ));
    finding.now(format!("The earliest of them is due in {}.", duration(soonest_ms)));
    let lag: i64 = evidence.partitions.iter().map(|it| evidence.lag(it)).sum();
    finding.now(format!(
        "Its lag of {} includes those that wait. The times of later records were not checked.",
        count(lag, "record")
    ));
    Some(finding)
}

/// Adds what brokers report about a share group, such as invalid delays and lost dead letters.
pub(super) fn add_warnings(evidence: &Evidence, to: &mut Finding) {
    let Some(group) = evidence.group_name() else { return };
    let start = format!("share group {group:?} ");
    let reports = evidence.brokers.values().filter_map(|broker| broker.history.as_ref());
    let warnings = reports.flat_map(|history| &history.warnings);
    let own: BTreeSet<&String> = warnings.filter(|warning| warning.starts_with(&start)).collect();
    own.into_iter().for_each(|warning| to.now(format!("A broker warns: {warning}")));
}

/// A dead-letter topic that cannot be written. The brokers' warning alone is no problem: it stays
/// after a repair, until the next dead letter.
pub(super) fn dead_letters(evidence: &Evidence) -> Option<Finding> {
    let setting = evidence.ineffective.iter().find(|setting| setting.drops_dead_letters)?;
    let sentence = capital(&format!(
        "{} drops the records that it rejects or cannot deliver: {}.",
        evidence.subject, setting.sentence
    ));
    let next_step = "Correct the topic or the group's config. The source topic still has the \
                     dropped records, until retention deletes them.";
    let line = command("configs describe group {}", &[evidence.group_name()?]);
    Some(Finding::of(Cause::DeadLetters, sentence).advise(next_step, line))
}
