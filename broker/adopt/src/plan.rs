//! Decides each partition's first ISR and leader epoch from Kafka's metadata and the brokers' logs.
//! Pure.
//!
//! The members of Kafka's ISR and ELR have all committed records, but brokers that were stopped
//! earlier lack the last writes with `acks=1`. So the ISR consists of the replicas that are equal
//! to the most complete member. Whichever of them starts first can lead, and nothing is cut off.

use std::collections::BTreeMap;

use ottla_common::types::{BrokerId, TopicId, Uuid};

use crate::cluster::{Cluster, Partition};
use crate::comparison::AdoptedLog;
use crate::findings::Findings;
use crate::folders::survey::LogSurvey;

/// The logs of the brokers that take part, by the names of their folders.
pub(crate) type BrokerLogs = BTreeMap<BrokerId, BTreeMap<String, LogSurvey>>;

type Replica<'a> = (BrokerId, &'a LogSurvey);

/// With `is_unclean`, any replica may lead a partition whose members have no log.
pub(crate) fn plan(
    cluster: &mut Cluster,
    logs: &BrokerLogs,
    is_unclean: bool,
    findings: &mut Findings,
) -> anyhow::Result<Vec<AdoptedLog>> {
    let (mut adopted, mut doubtful, mut diverging) = (Vec::new(), Vec::new(), Vec::new());
    for (name, topic) in &mut cluster.topics {
        let new_id = if topic.id.is_zero() { Uuid::random()? } else { topic.id };
        for (number, partition) in &mut topic.partitions {
            let folder = format!("{name}-{number}");
            let replicas = replicas_of(partition, &folder, topic.id, logs);
            let epochs = replicas.iter().map(|(_, log)| log.leader_epoch);
            partition.leader_epoch =
                epochs.fold(partition.leader_epoch, i32::max).saturating_add(1);
            let members = replicas.iter().filter(|(broker, _)| partition.is_member(*broker));
            let mut best = most_complete(&members.copied().collect::<Vec<_>>(), &replicas);
            if best.is_none() {
                doubtful.push(folder.clone());
                partition.unclean_epoch = Some(partition.leader_epoch);
                best = most_complete(&replicas, &replicas);
            }
            let equal: Vec<Replica<'_>> = replicas
                .iter()
                .filter(|it| best.is_some_and(|best| is_equal(it, &best, partition)))
                .copied()
                .collect();
            let behind = replicas.iter().filter(|it| !equal.contains(it));
            let unsure = behind.filter(|it| best.is_some_and(|to| may_diverge(it, &to, partition)));
            diverging.extend(unsure.map(|(broker, _)| format!("{folder} on broker {}", broker.0)));
            partition.elr.clear();
            partition.isr = match best {
                Some(_) => equal.iter().map(|(broker, _)| *broker).collect(),
                None => partition.replicas.clone(),
            };
            let Some((_, log)) = best else { continue };
            // A replica that catches up may lead later, and keeps its start if that is higher.
            let lowest = equal.iter().map(|(_, log)| log.start).min().unwrap_or(log.start);
            let starts = replicas.iter().map(|(_, log)| log.start);
            let starts: Vec<i64> = starts.filter(|it| (lowest..=log.end).contains(it)).collect();
            let last = log.last.filter(|last| starts.iter().all(|it| *it <= last.last_offset));
            adopted.push(AdoptedLog {
                topic: name.clone(),
                topic_id: Some(new_id),
                partition: *number,
                starts,
                end: log.end,
                last,
                requested_start: 0,
            });
        }
        topic.id = new_id;
    }
    findings.problem_of(
        "these replicas are out of sync and end in messages from before Kafka 0.11, which do not \
         show where they diverge",
        &diverging,
        "Run --back, let Kafka bring them in sync and stop the producers before the brokers; or \
         move these directories away",
    );
    let what = "no replica that was in sync has a log of these partitions";
    match is_unclean {
        true => findings.warning_of(what, &doubtful, "Their last records may be lost"),
        false => findings.problem_of(
            what,
            &doubtful,
            "Adopt the broker that has them, or accept a loss of records with --unclean",
        ),
    }
    Ok(adopted)
}

/// Leaves out the logs of an earlier topic of the same name.
fn replicas_of<'a>(
    partition: &Partition,
    folder: &str,
    topic_id: TopicId,
    logs: &'a BrokerLogs,
) -> Vec<Replica<'a>> {
    let log_of = |broker: &BrokerId| Some((*broker, logs.get(broker)?.get(folder)?));
    let found = partition.replicas.iter().filter_map(log_of);
    found.filter(|(_, log)| log.topic_id.is_none_or(|id| id == topic_id)).collect()
}

fn last_epoch(log: &LogSurvey) -> Option<i32> {
    log.last.map(|last| last.leader_epoch)
}

/// The best of `trusted`, or one of `all` that continues it.
fn most_complete<'a>(trusted: &[Replica<'a>], all: &[Replica<'a>]) -> Option<Replica<'a>> {
    let best = *trusted.iter().max_by_key(|(_, log)| (last_epoch(log), log.end))?;
    // Retention may have emptied the longest log.
    let emptied = trusted.iter().filter(|(_, log)| log.last.is_none());
    // Records of one epoch come from one leader. Old formats have none.
    let epoch = last_epoch(best.1).filter(|epoch| *epoch >= 0);
    let continued = all.iter().filter(|(_, log)| epoch.is_some() && last_epoch(log) == epoch);
    let longer = emptied.chain(continued).filter(|(_, log)| log.end > best.1.end);
    Some(longer.max_by_key(|(_, log)| log.end).copied().unwrap_or(best))
}

/// Without a leader epoch, a follower cannot find the records that a former leader wrote and nobody
/// copied. It would keep them in the place of its leader's.
fn may_diverge(replica: &Replica<'_>, best: &Replica<'_>, partition: &Partition) -> bool {
    let is_prefix = partition.is_member(replica.0) && replica.1.end <= best.1.end;
    let is_same = (replica.1.end, replica.1.last) == (best.1.end, best.1.last);
    last_epoch(replica.1).is_some_and(|epoch| epoch < 0) && !is_prefix && !is_same
}

fn is_equal(replica: &Replica<'_>, best: &Replica<'_>, partition: &Partition) -> bool {
    let (log, wanted) = (replica.1, best.1);
    let has_same_end = match log.last.zip(wanted.last) {
        Some((one, other)) => one == other,
        // Nothing to compare, unless neither has ever had a record.
        None => partition.is_member(replica.0) || log.end == 0,
    };
    // Records that were deleted on request must not return with a replica that missed it.
    let is_trusted = partition.is_member(replica.0) || log.start == wanted.start;
    replica.0 == best.0 || (log.end == wanted.end && has_same_end && is_trusted)
}
