//! Groups that have lost their position in a log, or are about to.

use ottla_diagnostics::limits::HISTORY_MS;
use ottla_diagnostics::losses::LossWarning;
use ottla_diagnostics::report::{GroupChange, IncidentKind};

use super::{FACTS_MAX, RECURRING_MS};
use crate::why::answer::{Cause, Finding, Subject};
use crate::why::evidence::{Evidence, PartitionEvidence, names};
use crate::why::words::{self, capital, command, count, duration};

const CHOOSE: &str = "Decide where it should continue: auto.offset.reset chooses otherwise. If \
                      records were lost to retention, raise it. In a topic with \
                      retention.min.ms, a short disk may be the cause.";
const CHOOSE_IN_QUEUE: &str = "If records were lost to retention, raise it. If the group's offset \
                               is beyond the end, reset it.";
const RAISE_SIZE_LIMIT: &str = "Add consumers, or raise retention.bytes if the disks have room: it \
                                also deletes what a group in retention.groups has not read.";

fn offsets_of_group(evidence: &Evidence) -> Option<String> {
    command("groups offsets {}", &[evidence.group_name()?])
}

pub(super) fn lost(evidence: &Evidence) -> Option<Finding> {
    let finding = outside(evidence).or_else(|| jumped(evidence)).or_else(|| removed(evidence))?;
    let next_step = if evidence.group.queue.is_some() { CHOOSE_IN_QUEUE } else { CHOOSE };
    Some(finding.advise(next_step, offsets_of_group(evidence)))
}

/// Committed offsets that are not in the log.
fn outside(evidence: &Evidence) -> Option<Finding> {
    let deleted = |it: &PartitionEvidence| {
        // One offset may be the marker after the group's last record.
        let gap = it.start?.saturating_sub(it.committed()?);
        (gap > 1).then_some(gap)
    };
    let is_beyond = |it: &PartitionEvidence| it.end().is_some() && it.committed() > it.end();
    let outside = evidence.select(&|it| deleted(it).is_some() || is_beyond(it));
    let (first, subject) = (*outside.first()?, &evidence.subject);
    let sentence = match deleted(first) {
        Some(_) => {
            let gone = count(outside.iter().filter_map(|it| deleted(it)).sum::<i64>(), "offset");
            let mut losses = evidence.group.losses.groups.iter();
            let is_undecided = losses.any(|loss| !loss.undecided.is_empty());
            let were = if is_undecided { "may have been" } else { "were" };
            format!(
                "Records of {} {were} deleted before {subject} read them ({gone}).",
                names(&outside)
            )
        }
        None => format!(
            "The offset of {subject} is beyond the end of {}: the log was truncated or replaced, \
             or the offset is from another cluster.",
            first.name()
        ),
    };
    let mut finding = Finding::of(Cause::PositionLost, sentence);
    for partition in outside.iter().take(FACTS_MAX) {
        let known = partition.committed().zip(partition.start).zip(partition.end());
        let Some(((committed, start), end)) = known else { continue };
        let name = partition.name();
        finding.now(format!("The offset in {name} is {committed}; the log has {start} to {end}."));
    }
    Some(finding)
}

/// Consumers that received OFFSET_OUT_OF_RANGE, and have continued elsewhere.
fn jumped(evidence: &Evidence) -> Option<Finding> {
    let incidents = evidence.incidents.iter().filter(|it| {
        let is_read = || evidence.partitions.iter().any(|of| it.topic.as_ref() == Some(&of.topic));
        let concerns = || match &evidence.subject {
            Subject::Group(_) => evidence.is_member(&it.client) && is_read(),
            Subject::Client(name) => it.client.is(name),
            Subject::Topic(_) | Subject::Cluster => false,
        };
        it.kind == IncidentKind::OutOfRange && it.last_ago_ms <= RECURRING_MS && concerns()
    });
    let (mut partitions, mut facts) = (Vec::new(), Vec::new());
    for incident in incidents.take(FACTS_MAX) {
        let Some(topic) = &incident.topic else { continue };
        let (name, client) =
            (format!("{topic}-{}", incident.what), words::client(&incident.client));
        let text = format!("In {name}, {client} {}.", incident.message);
        facts.push(evidence.fact(incident.last_ago_ms, text));
        if !partitions.contains(&name) {
            partitions.push(name);
        }
    }
    let sentence = capital(&format!(
        "{} lost its position in {}, so it may have skipped or repeated records.",
        evidence.subject,
        words::list(&partitions)
    ));
    (!facts.is_empty())
        .then(|| Finding { evidence: facts, ..Finding::of(Cause::PositionLost, sentence) })
}

/// Offsets that the broker has removed, of a group that has none left.
fn removed(evidence: &Evidence) -> Option<Finding> {
    if evidence.partitions.iter().any(|partition| partition.committed().is_some()) {
        return None;
    }
    let mut events = evidence.group.history.events.iter().rev();
    let (ago_ms, reason) = events.find_map(|event| match event.change {
        _ if event.ago_ms > HISTORY_MS => None,
        GroupChange::OffsetsExpired => Some((event.ago_ms, "after offsets.retention.minutes")),
        GroupChange::TopicDeleted => Some((event.ago_ms, "with their topic")),
        _ => None,
    })?;
    let sentence = format!("The offsets of {} were deleted {reason}.", evidence.subject);
    let mut finding = Finding::of(Cause::PositionLost, sentence);
    finding.evidence.push(evidence.fact(ago_ms, "The broker deleted them.".to_owned()));
    Some(finding)
}

/// Retention is about to overtake the group.
pub(super) fn at_risk(evidence: &Evidence) -> Option<Finding> {
    evidence.overdue().into_iter().find_map(|partition| {
        let (start, position) = (partition.start?, evidence.position(partition)?);
        let age_ms = partition.sample.as_ref().and_then(|sample| sample.age_ms).unwrap_or(0);
        let (margin, length) =
            (position.saturating_sub(start), partition.end()?.saturating_sub(start));
        let fact = match partition.retention_ms.filter(|_| !partition.waits_for_group) {
            _ if margin < 0 => return None,
            Some(retention_ms) if age_ms >= retention_ms / 5 * 4 => format!(
                "Its next record is {} old, and retention.ms is {}.",
                duration(age_ms),
                duration(retention_ms)
            ),
            _ if partition.has_size_limit && start > 0 && margin < length / 10 => format!(
                "It is {} from the start of a log that retention.bytes limits.",
                count(margin, "offset")
            ),
            _ => return None,
        };
        let (name, subject) = (partition.name(), &evidence.subject);
        let sentence =
            format!("Retention will soon delete records of {name} that {subject} has not read.");
        let mut finding = Finding::of(Cause::PositionLost, sentence);
        finding.now(fact);
        let next_step = if partition.waits_for_group {
            RAISE_SIZE_LIMIT
        } else {
            "Raise the topic's retention until the group has caught up."
        };
        Some(
            finding
                .advise(next_step, command("configs describe topic {} --all", &[&partition.topic])),
        )
    })
}

/// A recent loss or a risk that the group's coordinator has found.
pub(super) fn reported(evidence: &Evidence) -> Option<Finding> {
    let warning = evidence.group.losses.warnings().into_iter().find(LossWarning::is_current)?;
    let waits = |topic: &str| {
        evidence
            .partitions
            .iter()
            .any(|partition| partition.waits_for_group && partition.topic == topic)
    };
    let next_step = match &warning {
        LossWarning::Lost { expired: 0, trimmed: 1.., .. } => {
            "Find out who trims the topic: DeleteRecords does not wait for retention.groups."
        }
        LossWarning::Lost { topic, .. } | LossWarning::AtRisk { topic, .. } if waits(topic) => {
            RAISE_SIZE_LIMIT
        }
        _ => "Add consumers, or raise the topic's retention if the disks have room.",
    };
    let finding = Finding::of(Cause::PositionLost, capital(&format!("{warning}.")));
    Some(finding.advise(next_step, command("lag {}", &[evidence.group_name()?])))
}
