//! Disks that have failed, hang, are full, or will be soon.

use ottla_common::quantities::count_text;
use ottla_diagnostics::report::{DirReport, IncidentKind};
use ottla_protocol::ErrorCode;

use super::{FACTS_MAX, holds};
use crate::why::answer::{Cause, Finding};
use crate::why::evidence::Evidence;
use crate::why::words::{self, capital, command, count, duration, size, times};

/// A disk that is full sooner than this deserves an answer now.
const SOON_MS: u64 = 60 * 60_000;

/// A disk with less room than both of these is nearly full, however slowly it fills.
const LITTLE_BYTES: u64 = 1 << 30;
const LITTLE_PERCENT: u64 = 2;

/// Early deletion keeps 15 % of a disk free. With less than this, it evidently does not keep up.
const RELIEVED_PERCENT: u64 = 10;

const FREE_SPACE: &str = "Make room: lower the retention of the largest topics (of tiered ones \
                          only local.retention.*) or their retention.min.ms, purge deleted topics, \
                          move partitions away, or enlarge the disk. If a topic has \
                          retention.groups, let those groups catch up instead: a lower \
                          retention.bytes deletes their unread records.";

const FREE_INODES: &str = "Remove files that other programs have left there, lower the retention \
                           of topics with many small segments, or move partitions away. A higher \
                           segment.bytes or segment.ms makes fewer files.";

fn lacks_inodes(dir: &DirReport, percent: u64) -> bool {
    let inodes = dir.free_inodes.zip(dir.total_inodes);
    inodes.is_some_and(|(free, total)| free.saturating_mul(100) < total.saturating_mul(percent))
}

pub(super) fn dirs(evidence: &Evidence) -> impl Iterator<Item = (i32, &DirReport)> {
    let brokers = evidence.brokers.iter().filter(|(id, _)| evidence.depends_on(**id));
    brokers.flat_map(|(id, broker)| broker.dirs.iter().map(|dir| (*id, dir)))
}

pub(super) fn failed(evidence: &Evidence) -> Option<Finding> {
    // A broker's other directories keep working.
    let suffers = |id: i32| {
        let lacks =
            |in_sync: &[i32], leader: Option<i32>| !in_sync.contains(&id) || leader.is_none();
        let mut hosted = evidence.partitions.iter().filter(|it| it.replicas.contains(&id));
        evidence.subject == super::Subject::Cluster
            || hosted.any(|it| lacks(&it.in_sync, it.leader))
    };
    let (id, dir) = dirs(evidence).find(|(id, dir)| {
        dir.is_full || dir.usable_bytes == Some(0) || dir.offline_reason.is_some() && suffers(*id)
    })?;
    let path = &dir.path;
    let (sentence, next_step) = match &dir.offline_reason {
        Some(reason) => (
            format!("Log directory {path} of broker {id} is offline: {reason}."),
            "Repair or replace the disk, then restart the broker.",
        ),
        None if lacks_inodes(dir, 1) => (
            format!(
                "The disk of log directory {path} of broker {id} is out of inodes, so writes fail."
            ),
            FREE_INODES,
        ),
        None => (
            format!("The disk of log directory {path} of broker {id} is full, so writes fail."),
            FREE_SPACE,
        ),
    };
    let mut finding = describe(evidence, id, dir, sentence);
    let refused = evidence.incidents.iter().filter(|incident| {
        incident.kind == IncidentKind::WriteRefused
            && incident.what == ErrorCode::KafkaStorageError.name()
    });
    for incident in refused.take(FACTS_MAX) {
        let (client, often) = (words::client(&incident.client), times(incident.count));
        let topic = incident.topic.as_deref().unwrap_or("a topic");
        let text = capital(&format!("{client} could not write to {topic} ({often})."));
        finding.evidence.push(evidence.fact(incident.last_ago_ms, text));
    }
    Some(finding.advise(next_step, command("cluster log-dirs", &[])))
}

pub(super) fn hung(evidence: &Evidence) -> Option<Finding> {
    let mut stalled = dirs(evidence).filter_map(|(id, dir)| Some((id, dir, dir.stalled_ms?)));
    let (id, dir, stalled_ms) = stalled.next()?;
    let sentence = format!(
        "The disk of log directory {} of broker {id} hangs, so it stores no records.",
        dir.path
    );
    let mut finding = Finding::of(Cause::DiskHung, sentence);
    let text = format!("Broker {id} began a call to the disk that has not returned.");
    finding.evidence.push(evidence.fact(stalled_ms, text));
    for (id, dir, _) in stalled.take(FACTS_MAX) {
        finding.now(format!("The disk of log directory {} of broker {id} hangs too.", dir.path));
    }
    let next_step = "Check the device, its file system and the kernel's log on that machine. The \
                     broker takes its partitions back when the disk works again.";
    Some(finding.advise(next_step, command("cluster status", &[])))
}

pub(super) fn filling(evidence: &Evidence) -> Option<Finding> {
    dirs(evidence).filter(|(_, dir)| !dir.is_full).find_map(|(id, dir)| {
        if lacks_inodes(dir, RELIEVED_PERCENT) {
            let sentence = format!(
                "The disk of log directory {} of broker {id} has few inodes left.",
                dir.path
            );
            let finding = describe(evidence, id, dir, sentence);
            return Some(finding.advise(FREE_INODES, command("cluster log-dirs", &[])));
        }
        let (usable, total) = dir.usable_bytes.filter(|bytes| *bytes > 0).zip(dir.total_bytes)?;
        let usable = usable.saturating_add(dir.reclaimable_bytes);
        let (mut room, mut growth) = (usable, dir.growth_bytes_per_second);
        if dir.expendable_bytes > 0 && usable >= total / 100 * RELIEVED_PERCENT {
            // Topics with a floor make room for their own records. Others can still fill the disk.
            room = room.saturating_add(dir.expendable_bytes);
            growth = growth.saturating_sub(dir.floor_growth_bytes_per_second);
        }
        let growth = u64::try_from(growth).ok();
        let growth = growth.filter(|_| dir.growth_span_ms >= evidence.patience_ms);
        let left_ms = growth.and_then(|rate| room.saturating_mul(1000).checked_div(rate));
        let state = match left_ms.filter(|left_ms| *left_ms < SOON_MS) {
            Some(left_ms) => format!("will be full in about {}", duration(left_ms)),
            None if usable < LITTLE_BYTES.min(total / 100 * LITTLE_PERCENT) => {
                "is nearly full".to_owned()
            }
            None => return None,
        };
        let sentence = format!("The disk of log directory {} of broker {id} {state}.", dir.path);
        let finding = describe(evidence, id, dir, sentence);
        Some(finding.advise(FREE_SPACE, command("cluster log-dirs", &[])))
    })
}

fn describe(evidence: &Evidence, id: i32, dir: &DirReport, sentence: String) -> Finding {
    let mut finding = Finding::of(Cause::DiskFull, sentence);
    if let Some((usable, total)) = dir.usable_bytes.zip(dir.total_bytes) {
        finding.now(format!("{} of {} are free.", size(usable), size(total)));
    }
    if let Some((free, total)) = dir.free_inodes.zip(dir.total_inodes)
        && lacks_inodes(dir, RELIEVED_PERCENT)
    {
        finding.now(format!("{} of {} inodes are free.", count_text(free), count_text(total)));
    }
    if dir.reclaimable_bytes > 0 {
        finding.now(format!("{} more can be freed without a loss.", size(dir.reclaimable_bytes)));
    }
    if dir.trash_bytes > 0 {
        finding.now(format!("The trash holds {}.", size(dir.trash_bytes)));
    }
    if dir.expendable_bytes > 0 {
        let expendable = size(dir.expendable_bytes);
        finding.now(format!("{expendable} are older than retention.min.ms, and may go early."));
    }
    let is_here = |topic: &str| {
        let mut all = evidence.partitions.iter();
        dir.growing.iter().any(|(name, _)| name == topic)
            || all.any(|partition| partition.topic == topic && partition.replicas.contains(&id))
    };
    for hold in evidence.holds.iter().filter(|hold| is_here(&hold.topic)).take(FACTS_MAX) {
        finding.now(holds::sentence(hold));
    }
    for (topic, rate) in &dir.growing {
        let (rate, span) = (size(rate.unsigned_abs()), duration(dir.growth_span_ms));
        finding.now(format!("Topic {topic} has grown by {rate}/s in the last {span}."));
    }
    add_warnings(evidence, &|broker| broker == id, &mut finding);
    finding
}

/// Adds what these brokers warn of, such as a compaction that has stalled.
pub(super) fn add_warnings(evidence: &Evidence, chosen: &dyn Fn(i32) -> bool, to: &mut Finding) {
    let mut warnings = Vec::new();
    for (id, broker) in evidence.brokers.iter().filter(|(id, _)| chosen(**id)) {
        let own = broker.history.iter().flat_map(|history| &history.warnings);
        warnings.extend(own.map(|warning| format!("Broker {id} warns: {warning}")));
    }
    let more = warnings.len().saturating_sub(FACTS_MAX);
    warnings.into_iter().take(FACTS_MAX).for_each(|warning| to.now(warning));
    if more > 0 {
        to.now(format!("The brokers' /health pages list {}.", count(more, "more warning")));
    }
}
