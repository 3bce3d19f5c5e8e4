//! Finds the problems for the overview. Pure.
//!
//! A snapshot gives suspects. Some are problems for certain, such as a broker that is down. For the
//! others `why` decides, and for all it names the cause.

use std::time::Duration;

use ottla_common::mirror::comparison::MirrorVerdict;
use ottla_common::mirror::status::LinkStatus;
use ottla_operations::connect::Connector;
use ottla_operations::losses::LossWarning;
use ottla_operations::mirror::{LinkComparison, Phase, Progress};
use ottla_operations::why::{Answer, Subject, Verdict};

use crate::connect::{ConnectView, ConnectorRow};
use crate::failure::FailureKind;
use crate::links;
use crate::snapshot::{GroupRow, Snapshot, TopicRow};
use crate::text::{count, count_of, duration};

pub(crate) const DISK_NEARLY_FULL: f64 = 0.9;
/// Longer than the five seconds between the commits of most consumers.
const SUSPECT_AFTER_MS: i64 = 6_000;
/// Longer than the half minute between the commits of Kafka Streams.
const CERTAIN_AFTER_MS: i64 = 60_000;
/// With more topics in trouble the overview speaks of the cluster.
const TOPICS_NAMED_MAX: usize = 3;
const NEW_LOSSES_MAX: usize = 3;
const CONNECTORS_NAMED_MAX: usize = 3;
/// Longer than a new connector waits for a worker, or one that is moved to another.
const WITHOUT_WORKER_MAX: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub(crate) struct Problem {
    pub subject: Subject,
    /// Whether records cannot be written or read.
    pub is_outage: bool,
    pub title: String,
    pub sentence: String,
    /// The page that says more, where `why` does not.
    pub page: Option<String>,
    is_certain: bool,
}

fn certain(subject: Subject, is_outage: bool, title: &str, sentence: String) -> Problem {
    Problem { subject, is_outage, title: title.to_owned(), sentence, page: None, is_certain: true }
}

/// The worst first.
pub(crate) fn suspects(snapshot: &Snapshot) -> Vec<Problem> {
    let mut found = Vec::new();
    let mut of_cluster = |is_outage, title, sentence| {
        found.push(certain(Subject::Cluster, is_outage, title, sentence));
    };
    if let Some(age) = snapshot.metadata_age {
        let age = duration(age.as_millis() as i64);
        let sentence = format!("A broker has had no metadata from them for {age}; see its log.");
        of_cluster(true, "Coordinators lost", sentence);
    }
    for broker in &snapshot.brokers {
        let id = broker.id;
        if broker.address.is_none() {
            let replicas = count_of(broker.replicas, "replica");
            of_cluster(true, "Broker down", format!("Broker {id} is down, with {replicas}."));
        }
        for disk in &broker.disks {
            let (path, used) = (&disk.path, disk.used_share().unwrap_or(0.0));
            if disk.is_offline {
                of_cluster(true, "Disk offline", format!("{path} of broker {id} is offline."));
            } else if used >= DISK_NEARLY_FULL {
                let sentence = format!("{path} of broker {id} is {:.0} % full.", used * 100.0);
                of_cluster(false, "Disk nearly full", sentence);
            }
        }
    }
    if let Some(problem) = snapshot.bucket.problems.first() {
        of_cluster(false, "Bucket", crate::text::sentence(problem));
    }
    found.extend(of_partitions(snapshot, true));
    found.extend(of_partitions(snapshot, false));
    found.extend(snapshot.mirrors.iter().filter_map(of_mirror));
    found.extend(snapshot.connect.iter().flat_map(of_connect));
    // A few new losses come before the groups' other problems. The rest stays for a day.
    let warnings = snapshot.losses.warnings();
    let is_new = |warning: &&LossWarning| {
        warning.is_current() && matches!(warning, LossWarning::Lost { .. })
    };
    let (new, rest) =
        warnings.split_at(warnings.iter().take(NEW_LOSSES_MAX).take_while(is_new).count());
    found.extend(new.iter().map(of_retention));
    let mut groups: Vec<(i64, Problem)> = Vec::new();
    for group in &snapshot.groups {
        groups.extend(of_group(group, snapshot).map(|found| (-group.lag.unwrap_or(0), found)));
    }
    groups.sort_by_key(|(order, _)| *order);
    found.extend(groups.into_iter().map(|(_, problem)| problem));
    found.extend(rest.iter().map(of_retention));
    found
}

fn of_partitions(snapshot: &Snapshot, is_outage: bool) -> Vec<Problem> {
    let (title, state) = match is_outage {
        true => ("No leader", "without a leader"),
        false => ("Under-replicated", "with replicas out of sync"),
    };
    let affected = |it: &TopicRow| if is_outage { it.offline } else { it.under_replicated };
    let topics: Vec<&TopicRow> = snapshot.topics.iter().filter(|it| affected(it) > 0).collect();
    if topics.len() > TOPICS_NAMED_MAX {
        let partitions = count_of(topics.iter().map(|it| affected(it)).sum::<usize>(), "partition");
        // The overview's totals leave internal topics out.
        let internal = match topics.iter().filter(|topic| topic.is_internal()).count() {
            0 => String::new(),
            internal => format!(" ({internal} of them internal)"),
        };
        let topics = count_of(topics.len(), "topic");
        let sentence = format!("{topics}{internal} have {partitions} {state}.");
        return vec![certain(Subject::Cluster, is_outage, title, sentence)];
    }
    let of_topic = |topic: &TopicRow| {
        let (name, partitions) = (topic.name(), count_of(affected(topic), "partition"));
        let sentence = format!("Topic {name} has {partitions} {state}.");
        certain(Subject::Topic(name.to_owned()), is_outage, title, sentence)
    };
    topics.into_iter().map(of_topic).collect()
}

fn of_mirror(link: &LinkStatus) -> Option<Problem> {
    let mismatches = LinkComparison::of(link).mismatches;
    let differs =
        mismatches.iter().any(|it| !it.is_passing && it.verdict == MirrorVerdict::Different);
    let (title, state) = match Progress::of_link(link).phase {
        Phase::Stopped => ("Mirror stopped", "has stopped copying partitions"),
        Phase::Unreachable => ("Mirror cut off", "gets no answer from its source"),
        _ if differs => ("Mirror differs", "does not equal its source"),
        _ => return None,
    };
    Some(certain(Subject::Cluster, false, title, format!("Mirror {} {state}.", link.name)))
}

fn of_connect(view: &ConnectView) -> Vec<Problem> {
    let problem = |title: &str, sentence: String, page: String| Problem {
        page: Some(page),
        ..certain(Subject::Cluster, false, title, sentence)
    };
    let all = "/connectors".to_owned();
    let rows = match &**view {
        Ok(rows) => rows,
        Err(failure) if failure.kind == FailureKind::Denied => return Vec::new(),
        Err(failure) => return vec![problem("Connect unavailable", failure.message.clone(), all)],
    };
    let mut found = Vec::new();
    let idle: Vec<&ConnectorRow> =
        rows.iter().filter(|row| row.without_worker >= WITHOUT_WORKER_MAX).collect();
    if let Some(ConnectorRow { connector, .. }) = idle.first() {
        let (subject, page) = match idle.len() {
            1 => (format!("Connector {} waits", connector.name), links::connector(&connector.name)),
            count => (format!("{} wait", count_of(count, "connector")), all.clone()),
        };
        found.push(problem("No worker", format!("{subject} for a worker of Connect."), page));
    }
    let connectors = rows.iter().map(|row| &row.connector);
    let failed: Vec<&Connector> = connectors.filter(|it| it.first_failure().is_some()).collect();
    if failed.len() > CONNECTORS_NAMED_MAX {
        let connectors = count_of(failed.len(), "connector");
        let sentence = format!("{connectors} have failed, or have failed tasks.");
        found.push(problem("Connectors failed", sentence, all));
        return found;
    }
    let of_connector = |connector: &Connector| {
        let (name, tasks) = (&connector.name, count_of(connector.failed_tasks(), "failed task"));
        let (title, state) = match connector.run.has_failed() {
            true => ("Connector failed", "failed"),
            false => ("Task failed", tasks.as_str()),
        };
        let error = connector.error().unwrap_or_default();
        let sentence = format!("Connector {name} has {state}. {error}");
        problem(title, sentence.trim_end().to_owned(), links::connector(name))
    };
    found.extend(failed.into_iter().map(of_connector));
    found
}

fn of_retention(warning: &LossWarning) -> Problem {
    let sentence = crate::text::sentence(&warning.to_string());
    let (group, title) = match warning {
        LossWarning::Lost { group, .. } => (group, "Records lost"),
        LossWarning::AtRisk { group, .. } => (group, "Records at risk"),
        // The group may not exist, and then has no page.
        LossWarning::Held(hold) => {
            let subject = Subject::Topic(hold.topic.clone());
            let problem = certain(subject, false, "Retention held back", sentence);
            return Problem { page: Some(links::topic(&hold.topic)), ..problem };
        }
    };
    let problem = certain(Subject::Group(group.clone()), false, title, sentence);
    Problem { page: Some(links::group(group)), ..problem }
}

fn of_group(group: &GroupRow, snapshot: &Snapshot) -> Option<Problem> {
    let (id, now_ms) = (&group.id, snapshot.at_ms);
    let suspect = |since_ms: i64, title: &str, sentence: &dyn Fn(String) -> String| {
        let age_ms = now_ms - since_ms;
        (age_ms >= SUSPECT_AFTER_MS).then(|| Problem {
            is_certain: age_ms >= CERTAIN_AFTER_MS,
            ..certain(Subject::Group(id.to_string()), false, title, sentence(duration(age_ms)))
        })
    };
    if group.is_rebalancing() {
        let sentence = |age| format!("Group {id} has been rebalancing for {age}.");
        return suspect(group.state_since_ms, "Rebalancing", &sentence);
    }
    if group.is_not_ready() {
        let sentence = |age| format!("Group {id} has had no tasks for {age}.");
        return suspect(group.state_since_ms, "Not ready", &sentence);
    }
    let lag = group.lag.filter(|lag| *lag > 0)?;
    let oldest = group.positions.iter().min_by_key(|at| at.moved_at_ms)?;
    if group.members == Some(0) {
        // A group that was abandoned together with its topics harms nobody.
        group.behind_ms?;
        let sentence = |_| format!("Group {id} has no members, and lags by {}.", count(lag));
        return suspect(oldest.moved_at_ms, "No active consumers", &sentence);
    }
    let stuck = |age| format!("Group {id} has not advanced in {} for {age}.", oldest.partition);
    let found = suspect(oldest.moved_at_ms, "Stuck", &stuck).or_else(|| {
        group.behind_ms.filter(|behind_ms| *behind_ms >= 2 * SUSPECT_AFTER_MS)?;
        let sentence = |age| format!("The lag of group {id} has grown to {} in {age}.", count(lag));
        suspect(group.rising_since_ms, "Falling behind", &sentence)
    })?;
    // The records of a share group may be waiting for their time, which only `why` can tell.
    Some(Problem { is_certain: found.is_certain && !group.is_share_group(), ..found })
}

/// The problems among the suspects, given what `why` has answered about some of them.
pub(crate) fn judge(suspects: Vec<Problem>, answers: &[Answer]) -> Vec<Problem> {
    let mut problems = Vec::new();
    for mut suspect in suspects {
        let answer = answers.iter().find(|answer| answer.subject == suspect.subject);
        let answer = answer.filter(|_| suspect.page.is_none());
        match answer.map(|answer| (answer.verdict, &answer.finding)) {
            Some((Verdict::NothingWrong, _)) => continue,
            Some((Verdict::Problem, finding)) => {
                suspect.sentence.clone_from(&finding.sentence);
                if let Some(cause) = finding.cause {
                    cause.title().clone_into(&mut suspect.title);
                }
            }
            _ if !suspect.is_certain => continue,
            _ => {}
        }
        problems.push(suspect);
    }
    problems
}

#[cfg(test)]
mod tests {
    use ottla_common::types::TopicPartition;

    use super::*;
    use crate::snapshot::{BrokerRow, LogRange, Position};

    fn waiting_for(age_ms: i64, members: usize) -> Snapshot {
        let position = Position {
            partition: TopicPartition::new("orders", 3),
            committed: 5,
            log: LogRange::default(),
            lag: Some(9),
            moved_at_ms: 0,
        };
        let group = GroupRow {
            id: "billing".into(),
            members: Some(members),
            lag: Some(9),
            positions: vec![position],
            ..GroupRow::default()
        };
        Snapshot { at_ms: age_ms, groups: vec![group], ..Snapshot::default() }
    }

    fn sentences(snapshot: &Snapshot) -> Vec<String> {
        judge(suspects(snapshot), &[]).into_iter().map(|problem| problem.sentence).collect()
    }

    #[test]
    fn without_an_answer_a_group_is_stuck_only_after_a_minute() {
        assert!(suspects(&waiting_for(5_000, 1)).is_empty());
        assert_eq!(suspects(&waiting_for(30_000, 1)).len(), 1);
        assert!(sentences(&waiting_for(30_000, 1)).is_empty());
        let expected = ["Group billing has not advanced in orders-3 for 2 min."];
        assert_eq!(sentences(&waiting_for(120_000, 1)), expected);
    }

    #[test]
    fn a_share_group_that_stands_still_is_only_a_suspect() {
        let mut snapshot = waiting_for(120_000, 1);
        snapshot.groups[0].kind = "share".to_owned();
        assert_eq!(suspects(&snapshot).len(), 1);
        assert!(sentences(&snapshot).is_empty());
    }

    #[test]
    fn an_abandoned_group_of_an_idle_topic_is_no_problem() {
        let mut snapshot = waiting_for(120_000, 0);
        assert!(sentences(&snapshot).is_empty());
        snapshot.groups[0].behind_ms = Some(1);
        snapshot.brokers.push(BrokerRow { id: 2, replicas: 1, ..BrokerRow::default() });
        let expected =
            ["Broker 2 is down, with 1 replica.", "Group billing has no members, and lags by 9."];
        assert_eq!(sentences(&snapshot), expected);
    }
}
