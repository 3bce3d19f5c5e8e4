//! Partitions without a leader or with too few replicas in sync, and replicas that are slow.

use std::collections::HashMap;

use ottla_diagnostics::report::{ClusterChange, ClusterEvent, IncidentKind};
use ottla_diagnostics::series::Growth;
use ottla_protocol::ErrorCode;

use super::{FACTS_MAX, OFTEN, RECENT_MS, RECURRING_MS, disks};
use crate::why::answer::{Cause, Finding};
use crate::why::evidence::{BrokerEvidence, Evidence, PartitionEvidence, names};
use crate::why::words::{self, brokers, capital, command, count, duration, times};

/// The average sync of a slow disk. Healthy ones take a hundredth of it.
const SLOW_SYNC_MS: f64 = 1000.0;

/// How many partitions a finding describes.
const PARTITIONS_MAX: usize = 3;

const CHECK_BROKER: &str = "Check the disk, the load and the network of that broker, and move \
                            partitions away from it if it stays slow.";

fn is_below_minimum(partition: &PartitionEvidence) -> bool {
    partition.min_in_sync.is_some_and(|min| partition.in_sync.len() < min)
}

/// The brokers of these partitions that are not running.
fn down(evidence: &Evidence, partitions: &[&PartitionEvidence]) -> Vec<i32> {
    let replicas = partitions.iter().flat_map(|partition| &partition.replicas);
    let mut down: Vec<i32> =
        replicas.filter(|id| !evidence.brokers.contains_key(id)).copied().collect();
    down.sort_unstable();
    down.dedup();
    down
}

fn are_down(ids: &[i32]) -> String {
    format!("{} {} down", brokers(ids), if ids.len() == 1 { "is" } else { "are" })
}

pub(super) fn unavailable(evidence: &Evidence) -> Option<Finding> {
    let leaderless = evidence.select(&|partition| partition.leader.is_none());
    let (partitions, state) = match leaderless.is_empty() {
        false => (leaderless, "There is no leader for"),
        true => (evidence.select(&is_below_minimum), "Too few replicas are in sync to commit to"),
    };
    let first = *partitions.first()?;
    let down = down(evidence, &partitions);
    let because = if down.is_empty() { String::new() } else { format!(": {}", are_down(&down)) };
    let sentence = format!("{state} {}{because}.", names(&partitions));
    let mut finding = describe(evidence, Cause::Unavailable, &partitions, sentence);
    let refused = evidence.incidents.iter().filter(|incident| {
        incident.kind == IncidentKind::WriteRefused
            && incident.what == ErrorCode::NotEnoughReplicas.name()
            && partitions.iter().any(|it| incident.topic.as_ref() == Some(&it.topic))
    });
    for incident in refused.take(FACTS_MAX) {
        let (client, often) = (words::client(&incident.client), times(incident.count));
        let text = capital(&format!("{client} was refused with {} ({often}).", incident.what));
        finding.evidence.push(evidence.fact(incident.last_ago_ms, text));
    }
    let next_step = match down.is_empty() {
        false => format!("Start {} again.", brokers(&down)),
        true => "Look at the logs of the brokers whose replicas are not in sync.".to_owned(),
    };
    Some(finding.advise(&next_step, command("topics describe {}", &[&first.topic])))
}

/// Replicas that hold back commits now.
pub(super) fn slow(evidence: &Evidence) -> Option<Finding> {
    let held_ms = |partition: &PartitionEvidence| {
        partition.reports.get(&partition.leader?)?.uncommitted.map(|tail| tail.ago_ms)
    };
    let held = evidence.select(&|partition| {
        held_ms(partition) >= Some(evidence.short_patience_ms())
            && !is_below_minimum(partition)
            && !holders(partition).is_empty()
    });
    if let Some(longest_ms) = held.iter().filter_map(|partition| held_ms(partition)).max() {
        let ids: Vec<i32> = held.iter().flat_map(|partition| holders(partition)).collect();
        let sentence = format!(
            "New records of {} have waited {} for {} to store them, so nobody can read them.",
            names(&held),
            duration(longest_ms),
            brokers(&ids)
        );
        let mut finding = describe(evidence, Cause::SlowReplica, &held, sentence);
        let text = "The leader had the records that are still not committed.".to_owned();
        finding.evidence.push(evidence.fact(longest_ms, text));
        add_sync_times(evidence, &ids, &mut finding);
        return Some(finding.advise(CHECK_BROKER, command("cluster status", &[])));
    }
    // The average hides a disk that has just become slow, and one of several.
    let lately = disks::dirs(evidence).find_map(|(id, dir)| Some((id, dir, dir.slow_sync_ms?)));
    let on_average = evidence.brokers.iter().find_map(|(id, broker)| {
        let sync_ms = sync_ms(broker).filter(|ms| *ms >= SLOW_SYNC_MS && evidence.depends_on(*id));
        Some((*id, sync_ms?))
    });
    let (id, sync_ms) = lately.map(|(id, _, sync_ms)| (id, sync_ms as f64)).or(on_average)?;
    let sentence = format!(
        "The disks of broker {id} take {:.1} s for an fsync, and every commit waits for one.",
        sync_ms / 1000.0
    );
    let mut finding = Finding::of(Cause::SlowReplica, sentence);
    if let Some((_, dir, _)) = lately {
        finding.now(format!("All recent fsyncs of log directory {} were that slow.", dir.path));
    }
    add_sync_times(evidence, &Vec::from_iter(evidence.brokers.keys().copied()), &mut finding);
    Some(finding.advise(CHECK_BROKER, command("cluster log-dirs", &[])))
}

/// The in-sync replicas that have not stored the leader's uncommitted records.
fn holders(partition: &PartitionEvidence) -> Vec<i32> {
    let leader = partition.leader.and_then(|leader| partition.reports.get(&leader));
    leader.map(|report| report.awaited.clone()).unwrap_or_default()
}

/// The average of the last minute.
fn sync_ms(broker: &BrokerEvidence) -> Option<f64> {
    let history = broker.history.as_ref()?;
    let syncs = Growth::of(&history.syncs, RECENT_MS).amount;
    (syncs >= OFTEN as f64).then(|| Growth::of(&history.sync_ms, RECENT_MS).amount / syncs)
}

fn add_sync_times(evidence: &Evidence, ids: &[i32], finding: &mut Finding) {
    let chosen = evidence.brokers.iter().filter(|(id, _)| ids.contains(id));
    let mut times: Vec<_> = chosen.filter_map(|(id, it)| Some((id, sync_ms(it)?))).collect();
    times.sort_by(|one, other| other.1.total_cmp(&one.1));
    for (id, sync_ms) in times.into_iter().take(FACTS_MAX) {
        finding.now(format!("Recent fsyncs of broker {id} took {sync_ms:.0} ms on average."));
    }
}

/// What does not hold up a group yet, but is one failure away from it.
pub(super) fn degraded(evidence: &Evidence) -> Option<Finding> {
    let mut isolated = evidence.brokers.iter().filter_map(|(id, it)| Some((id, it.isolated_ms?)));
    if let Some((id, since_ms)) = isolated.next() {
        let ids: Vec<i32> = isolated.map(|(id, _)| *id).chain([*id]).collect();
        let sentence = format!(
            "The coordinators are out of reach of {}, or lack this cluster's metadata, so no \
             leader can be elected and no topic changed.",
            brokers(&ids)
        );
        let mut finding = Finding::of(Cause::Unavailable, sentence);
        finding
            .evidence
            .push(evidence.fact(since_ms, format!("Broker {id} last heard from them.")));
        let next_step = "Bring a majority of the coordinators back, or repair the network to them. \
                         If they serve, the broker's log names the cause.";
        return Some(finding.advise(next_step, command("coordinator status", &[])));
    }
    if evidence.group_name().is_some() {
        return None;
    }
    let short = evidence.select(&|it| {
        it.leader.is_some() && !is_below_minimum(it) && it.in_sync.len() < it.replicas.len()
    });
    let status = command("cluster status", &[]);
    let down = down(evidence, &short);
    if !down.is_empty() {
        let hit: Vec<_> =
            short.into_iter().filter(|it| it.replicas.iter().any(|id| down.contains(id))).collect();
        let sentence = capital(&format!(
            "{}, which leaves {} short of replicas.",
            are_down(&down),
            names(&hit)
        ));
        let alternative = super::moves::instead_of_starting(evidence, &down);
        let next_step = format!("Start {} again, or {alternative}.", brokers(&down));
        return Some(
            describe(evidence, Cause::Unavailable, &hit, sentence).advise(&next_step, status),
        );
    }
    let behind: Vec<_> = short.into_iter().filter(|partition| !partition.is_reassigned).collect();
    let (ids, partitions, what) = match behind.is_empty() {
        false => {
            let out = |it: &&PartitionEvidence| {
                Vec::from_iter(it.replicas.iter().filter(|id| !it.in_sync.contains(id)).copied())
            };
            (behind.iter().flat_map(out).collect(), behind, "are behind their leaders")
        }
        true => {
            let (id, partition) = flapping(evidence)?;
            (vec![id], vec![partition], "keep falling out of sync")
        }
    };
    let sentence = format!("The replicas of {} on {} {what}.", names(&partitions), brokers(&ids));
    let mut finding = describe(evidence, Cause::SlowReplica, &partitions, sentence);
    add_sync_times(evidence, &ids, &mut finding);
    let next_step =
        format!("After a restart, wait for them to catch up. Otherwise: {CHECK_BROKER}");
    Some(finding.advise(&next_step, status))
}

/// A follower counts as in sync long after it has fallen behind.
pub(super) fn backlogged(evidence: &Evidence) -> Option<Finding> {
    let histories = evidence.brokers.values().filter_map(|broker| broker.history.as_ref());
    let backlogs = histories.flat_map(|history| &history.backlogs).filter_map(|backlog| {
        let is_meant = |it: &&PartitionEvidence| {
            it.partition == backlog.partition && it.topic == backlog.topic
        };
        Some((backlog, evidence.partitions.iter().find(is_meant)?))
    });
    let (backlog, partition) =
        backlogs.max_by_key(|(it, _)| it.lag_ms).filter(|_| evidence.group_name().is_none())?;
    let sentence = format!(
        "The replica of {} on broker {} is {} behind, and lacks records that were written with \
         acks=1. Moves and planned elections that would make it the leader wait for it.",
        names(&[partition]),
        backlog.broker,
        duration(backlog.lag_ms)
    );
    let mut finding = Finding::of(Cause::SlowReplica, sentence);
    add_sync_times(evidence, &[backlog.broker], &mut finding);
    Some(finding.advise(CHECK_BROKER, command("cluster health", &[])))
}

/// A replica that has often left the ISR lately, while its broker kept running.
fn flapping(evidence: &Evidence) -> Option<(i32, &PartitionEvidence)> {
    let recent = || evidence.events.iter().filter(|event| event.ago_ms <= RECURRING_MS);
    let restarted: Vec<i32> =
        recent().filter(|it| it.topic.is_empty()).map(|it| it.broker).collect();
    let mut counts: HashMap<(i32, &str, i32), u64> = HashMap::new();
    let mut left = recent().filter(|it| it.change == ClusterChange::LeftIsr);
    left.find_map(|event| {
        let count = counts.entry((event.broker, &event.topic, event.partition)).or_default();
        *count += 1;
        if *count != OFTEN || restarted.contains(&event.broker) {
            return None;
        }
        Some((event.broker, evidence.partitions.iter().find(|it| is_about(event, it))?))
    })
}

fn is_about(event: &ClusterEvent, partition: &PartitionEvidence) -> bool {
    event.partition == partition.partition && event.topic == partition.topic
}

/// A finding with the state of the first partitions, and what has happened to them.
fn describe(
    evidence: &Evidence,
    cause: Cause,
    partitions: &[&PartitionEvidence],
    sentence: String,
) -> Finding {
    let mut finding = Finding::of(cause, sentence);
    let shown = partitions.get(..PARTITIONS_MAX).unwrap_or(partitions);
    let has_left = |id: i32| {
        let mut own = evidence.events.iter().filter(|it| it.broker == id && it.topic.is_empty());
        own.any(|event| event.change != ClusterChange::BrokerJoined)
    };
    let concerns = |event: &&ClusterEvent| match event.topic.is_empty() {
        // The start of the cluster explains nothing.
        true if !has_left(event.broker) => false,
        true => {
            let is_of_now =
                event.ago_ms <= RECURRING_MS || !evidence.brokers.contains_key(&event.broker);
            is_of_now && shown.iter().any(|partition| partition.replicas.contains(&event.broker))
        }
        false => shown.iter().any(|partition| is_about(event, partition)),
    };
    for event in evidence.events.iter().rev().filter(concerns).take(FACTS_MAX) {
        let (id, name) = (event.broker, format!("{}-{}", event.topic, event.partition));
        let text = match event.change {
            ClusterChange::BrokerStopped => format!("Broker {id} was shut down."),
            ClusterChange::BrokerLost => format!("Broker {id} left the cluster."),
            ClusterChange::BrokerJoined => format!("Broker {id} joined the cluster."),
            ClusterChange::LeftIsr => format!("Broker {id} fell out of sync in {name}."),
            ClusterChange::LostLeader => format!("Broker {id} stopped leading {name}."),
            ClusterChange::UncleanElection => {
                format!("Broker {id} became the leader of {name} without all its records.")
            }
            ClusterChange::Unknown => continue,
        };
        finding.evidence.push(evidence.fact(event.ago_ms, text));
    }
    for partition in shown {
        let (name, replicas) = (partition.name(), count(partition.replicas.len(), "replica"));
        let running = partition.in_sync.iter().filter(|id| evidence.brokers.contains_key(id));
        let needed = partition.min_in_sync.map(|min| format!("; min.insync.replicas is {min}"));
        let (in_sync, needed) = (running.count(), needed.unwrap_or_default());
        finding.now(format!("Partition {name} has {in_sync} of {replicas} in sync{needed}."));
    }
    finding
}
