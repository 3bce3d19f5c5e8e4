//! Chooses the leader of a partition that has none by comparing its replicas' logs. Pure.
//!
//! The ISR and the ELR name the *members*: the replicas that had all committed records when the
//! state was written. A member that has restarted since may have lost some without knowing it, and
//! the state itself may be an old one. So every replica reports where its log ends, and:
//!
//! 1. Among the members without a known loss, the most complete log wins. Another replica wins only
//!    if its log continues that one. A leader epoch that only one batch has may be damaged, so it
//!    does not outweigh a member that has other records there.
//! 2. If all members have known losses, a replica wins that has everything that they should have,
//!    unless another replica has a later epoch among those records. A damaged member leads only if
//!    no other replica has any of what it lost. Another damaged log counts up to its first loss.
//! 3. If a log is newer than the tree, the members mean nothing and the most complete log wins. If
//!    that has losses and only one batch of its last epoch, the epoch may be damaged too. It then
//!    leads only if no other replica has any of what it lost.
//! 4. The election waits for replicas that have not reported, the longer the less the winner can be
//!    trusted; in cases 2 and 3 without a limit.
//! 5. If no replica wins, an unclean election takes the damaged member, or else the longest log. Of
//!    equally long damaged logs, it takes the one whose first loss is latest.

use std::cmp::Reverse;

use ottla_common::cluster_tree::{LogHistory, ReportedLog};
use ottla_common::types::BrokerId;

use crate::image::{MetadataImage, PartitionImage, TopicImage};

/// Session timeouts to wait after a crash while only one replica has reported. Long enough for
/// machines that lost their power together to come back, and paid only if one does not.
const SESSIONS_AFTER_CRASH: u32 = 5;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogComparison {
    /// The new ISR, its leader first. Empty if none of the replicas that have reported may lead.
    pub winners: Vec<BrokerId>,
    /// The replicas that have reported and must not stay eligible.
    pub unfit: Vec<BrokerId>,
    /// The replicas whose reports could change the outcome.
    pub awaited: Vec<BrokerId>,
    /// How many session timeouts to wait for them; `None` for no limit.
    pub sessions: Option<u32>,
    /// Who leads after an unclean election, if there are no winners. `None` while a live member has
    /// yet to report, since that may have all records.
    pub last_resort: Option<BrokerId>,
}

type Entry = (BrokerId, ReportedLog);

/// `None` if there is nothing to compare, or a live replica is of a version that does not report.
pub fn compare_logs(
    image: &MetadataImage,
    topic: &TopicImage,
    number: i32,
) -> Option<LogComparison> {
    let partition = topic.partition(number).filter(|partition| partition.replicas.len() > 1)?;
    let is_live = |broker: BrokerId| image.is_electable(broker);
    let is_silent = |broker: &BrokerId| !image.log_reports.reporters.contains(broker);
    if partition.replicas.iter().any(|broker| is_live(*broker) && is_silent(broker)) {
        return None;
    }
    let report = |broker: &BrokerId| {
        let log = image.reported_log(*broker, topic.id, number)?;
        (is_live(*broker) && log.leader_epoch == partition.leader_epoch).then_some((*broker, log))
    };
    let mut reports: Vec<Entry> = partition.replicas.iter().filter_map(report).collect();
    // A replica that cannot serve well leads only if no other is as complete.
    reports.sort_by_key(|(broker, _)| {
        (
            image.impairments_of(*broker, topic.id, number).is_unreadable,
            image.disk_of(*broker, topic.id, number).is_unfit(),
            image.lacks_service(*broker),
            image.brokers.get(broker).is_some_and(|broker| broker.awaits_keys),
        )
    });
    Some(compare(partition, &reports, is_live))
}

/// `reports` are in the order of preference.
fn compare(
    partition: &PartitionImage,
    reports: &[Entry],
    is_live: impl Fn(BrokerId) -> bool,
) -> LogComparison {
    let is_member = |id: BrokerId| partition.isr.contains(&id) || partition.elr.contains(&id);
    let is_whole = |entry: &Entry| entry.1.lost_from.is_none();
    let is_tree_old = reports.iter().any(|(_, log)| log.history == LogHistory::AheadOfTree);
    let mut awaited = partition.replicas.clone();
    awaited.retain(|broker| reports.iter().all(|(id, _)| id != broker));
    let mut sessions = None;
    let is_eligible = |entry: &Entry| is_member(entry.0) && is_whole(entry);
    let is_disputed = |entry: &Entry| {
        reports.iter().any(|other| is_eligible(other) && disputes(&other.1, &entry.1))
    };
    let winner = if is_tree_old {
        best(reports, |_| true).and_then(|newest| {
            let is_doubtful = !is_whole(&newest) && newest.1.is_epoch_unconfirmed;
            if is_doubtful { substitute(newest, reports) } else { Some(newest) }
        })
    } else if let Some(member) = best(reports, |entry| is_eligible(entry) && !is_disputed(entry)) {
        sessions = Some(1);
        match member.1.history {
            LogHistory::Running => awaited.retain(|id| is_member(*id) && is_live(*id)),
            LogHistory::Recovered if reports.iter().filter(|entry| is_whole(entry)).count() < 2 => {
                sessions = Some(SESSIONS_AFTER_CRASH);
            }
            _ => {}
        }
        // A running member has lost nothing: what others have beyond it was never committed.
        let is_better = |other: &Entry| {
            member.1.history != LogHistory::Running
                && is_whole(other)
                && continues(&other.1, &member.1)
        };
        best(reports, is_better).or(Some(member))
    } else {
        best(reports, |entry| is_member(entry.0)).and_then(|damaged| substitute(damaged, reports))
    };
    let Some((leader, log)) = winner else {
        let counts = |id: BrokerId| !is_tree_old && is_member(id);
        let mut reports = reports.to_vec();
        reports.sort_by_key(|(_, log)| Reverse(log.lost_from));
        let last_resort = (best(&reports, |entry| counts(entry.0)).or_else(|| longest(&reports)))
            .filter(|_| !awaited.iter().any(|id| counts(*id) && is_live(*id)))
            .map(|entry| entry.0);
        return LogComparison { awaited, sessions, last_resort, ..LogComparison::default() };
    };
    let is_in_sync = |entry: &&Entry| {
        let has_kept_up =
            entry.1.history == LogHistory::Running && partition.isr.contains(&entry.0);
        let has_all = entry.1.end == log.end || (has_kept_up && !is_tree_old);
        entry.0 != leader && is_member(entry.0) && is_whole(entry) && has_all
    };
    let others = reports.iter().filter(is_in_sync).map(|entry| entry.0);
    let winners: Vec<BrokerId> = std::iter::once(leader).chain(others).collect();
    let unfit = match is_tree_old {
        true => partition.replicas.clone(),
        false => reports.iter().filter(|entry| !is_whole(entry)).map(|entry| entry.0).collect(),
    };
    LogComparison { winners, unfit, awaited, sessions, last_resort: None }
}

/// The most complete log, whatever it has lost, unless a whole one disputes its last epoch.
fn longest(reports: &[Entry]) -> Option<Entry> {
    let whole = || reports.iter().filter(|(_, log)| log.lost_from.is_none());
    best(reports, |(_, log)| !whole().any(|(_, other)| disputes(other, log)))
}

/// The most complete log that satisfies `condition`; of equal ones, an undamaged one, and then the
/// first.
fn best(reports: &[Entry], condition: impl Fn(&Entry) -> bool) -> Option<Entry> {
    let candidates = reports.iter().copied().filter(|entry| condition(entry));
    candidates.min_by_key(|(_, log)| (Reverse(log.end), log.lost_from.is_some()))
}

/// Whether `longer` has all records of `shorter`, and more. A later epoch that begins within
/// `shorter` contradicts it instead, and may never have been committed.
fn continues(longer: &ReportedLog, shorter: &ReportedLog) -> bool {
    longer.end > shorter.end
        && (longer.end.epoch == shorter.end.epoch || longer.epoch_start >= shorter.end.offset)
}

/// Whether `other` has an earlier epoch where `log` has an unconfirmed one.
fn disputes(other: &ReportedLog, log: &ReportedLog) -> bool {
    log.is_epoch_unconfirmed
        && other.end.epoch < log.end.epoch
        && other.end.offset > log.epoch_start
}

/// Rule 2. `None` if each choice would lose records that another replica has.
fn substitute(damaged: Entry, reports: &[Entry]) -> Option<Entry> {
    let (id, ReportedLog { end, lost_from, .. }) = damaged;
    // The damaged log may have lost its later epochs too. Then only other replicas show that a
    // long log of an earlier epoch has other records.
    let is_superseded = |log: &ReportedLog| {
        let mut later = reports.iter().filter(|(_, other)| other.end.epoch > log.end.epoch);
        later.any(|(_, other)| other.epoch_start < end.offset)
    };
    let has_all = |(_, log): &Entry| {
        log.lost_from.is_none()
            && log.end.epoch >= end.epoch
            && log.end.offset >= end.offset
            && !is_superseded(log)
    };
    let has_some = |(other, log): &Entry| {
        *other != id && Some(log.lost_from.unwrap_or(log.end.offset)) > lost_from
    };
    best(reports, has_all).or_else(|| (!reports.iter().any(has_some)).then_some(damaged))
}

#[cfg(test)]
mod tests;
