//! Whether a cluster is healthy, so that one broker may be stopped.
//!
//! It asks every broker. One broker's metadata is not enough: for a moment it still shows a broker
//! that has just died, or replicas as in sync that no longer are.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_common::kafka_client::ClientError;
use ottla_common::quantities::duration_text;
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_diagnostics::report::{
    BacklogReport, CoordinatorReport, DirReport, Fault, FaultKind, HistoryQuery, HistoryReport,
    clock_difference,
};
use ottla_diagnostics::scrub::DamageReport;
use ottla_diagnostics::wire;
use ottla_protocol::messages::metadata::{MetadataRequest, MetadataResponse};
use ottla_protocol::metadata_age;
use tokio::time::{Instant, timeout};

use super::bucket::BucketStatus;
use super::history;
use super::losses::{Freshness, LossWarning, Losses};
use super::status::users_first;
use ottla_client::admin::{Admin, OngoingReassignment};

/// How long a broker may take to answer.
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// For how long brokers are asked again about groups that they could not check.
const LOADING_TIME: Duration = Duration::from_secs(1);

/// In the order in which an operator should look at them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HealthProblem {
    Unreachable(String),
    TooFewBrokers { running: usize, expected: usize },
    Down(BrokerId),
    Silent { broker: BrokerId, reason: String },
    CutOff(BrokerId),
    DiskHung { broker: BrokerId, path: String },
    DiskFull { broker: BrokerId, path: String },
    DiskOffline { broker: BrokerId, path: String },
    Unusable { broker: BrokerId, partition: TopicPartition },
    Damaged { broker: BrokerId, damage: DamageReport },
    BucketUnreadable { broker: BrokerId, reason: String },
    BrokenLink { from: BrokerId, to: BrokerId, reason: String },
    WrongClock { broker: BrokerId, ahead_ms: i64 },
    NoOauthKeys(BrokerId),
    NoController,
    Fault(Fault),
    Offline(TopicPartition),
    UnderReplicated { partition: TopicPartition, missing: Vec<BrokerId> },
    Backlog(BacklogReport),
    CoordinatorDown { id: u64, address: String },
    CoordinatorStalled { id: u64, address: String },
    CoordinatorMissing { id: u64, address: String },
    CoordinatorsUnknown,
    Retention(LossWarning),
    LossesUnknown,
    Bucket(String),
    Misplacement(String),
}

impl HealthProblem {
    /// A name for scripts.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Unreachable(_) => "unreachable",
            Self::TooFewBrokers { .. } => "too_few_brokers",
            Self::Down(_) => "broker_down",
            Self::Silent { .. } => "broker_silent",
            Self::CutOff(_) => "broker_without_coordinator",
            Self::DiskHung { .. } => "disk_hung",
            Self::DiskFull { .. } => "disk_full",
            Self::DiskOffline { .. } => "disk_offline",
            Self::Unusable { .. } | Self::Damaged { .. } => "replica_unusable",
            Self::BucketUnreadable { .. } => "bucket_unreadable",
            Self::BrokenLink { .. } => "broken_link",
            Self::WrongClock { .. } => "wrong_clock",
            Self::NoOauthKeys(_) => "no_oauth_keys",
            Self::NoController => "no_controller",
            Self::Fault(fault) => match fault.kind {
                FaultKind::MetadataDamaged => "metadata_damaged",
                FaultKind::TransactionUndecided => "transaction_undecided",
                FaultKind::ReplicasDiffer => "replicas_differ",
                FaultKind::BucketDamaged => "bucket_damaged",
                FaultKind::RecordsLost => "records_lost",
                FaultKind::Unknown => "other",
            },
            Self::Offline(_) => "offline",
            Self::UnderReplicated { .. } => "under_replicated",
            Self::Backlog(_) => "backlog",
            Self::CoordinatorDown { .. } => "coordinator_down",
            Self::CoordinatorStalled { .. } => "coordinator_stalled",
            Self::CoordinatorMissing { .. } => "coordinator_missing",
            Self::CoordinatorsUnknown => "coordinators_unknown",
            Self::Retention(LossWarning::Lost { .. }) => "group_lost_records",
            Self::Retention(LossWarning::AtRisk { .. }) => "group_at_risk",
            Self::Retention(LossWarning::Held(_)) => "retention_held",
            Self::LossesUnknown => "losses_unknown",
            Self::Bucket(_) => "bucket",
            Self::Misplacement(_) => "placement",
        }
    }
}

impl fmt::Display for HealthProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreachable(reason) => f.write_str(reason),
            Self::TooFewBrokers { running, expected } => {
                write!(f, "{running} of {expected} brokers are running")
            }
            Self::Down(broker) => write!(f, "broker {broker} is down"),
            Self::Silent { broker, reason } => {
                write!(f, "broker {broker} does not answer: {reason}")
            }
            Self::CutOff(broker) => write!(
                f,
                "broker {broker} cannot reach the coordinators, or they lack its metadata; its \
                 log says which"
            ),
            Self::DiskHung { broker, path } => {
                write!(f, "the disk of {path} on broker {broker} hangs")
            }
            Self::DiskFull { broker, path } => {
                write!(f, "the disk of {path} on broker {broker} is full")
            }
            Self::DiskOffline { broker, path } => {
                write!(f, "the log directory {path} on broker {broker} is offline")
            }
            Self::Unusable { broker, partition } => {
                write!(f, "broker {broker} cannot read {partition}; its /health says why")
            }
            Self::Damaged { broker, damage } => f.write_str(&damage.sentence(broker.0)),
            Self::BucketUnreadable { broker, reason } => {
                write!(f, "broker {broker} cannot read {reason}")
            }
            Self::BrokenLink { from, to, reason } => {
                write!(f, "broker {from} cannot reach broker {to}: {reason}")
            }
            Self::WrongClock { broker, ahead_ms } => {
                write!(f, "the clock of broker {broker} is {}", clock_difference(*ahead_ms))
            }
            Self::NoOauthKeys(broker) => {
                write!(f, "broker {broker} lacks the OAuth provider's keys, so it accepts no token")
            }
            Self::NoController => f.write_str("there is no controller"),
            Self::Fault(fault) => f.write_str(&fault.text),
            Self::Offline(partition) => write!(f, "{partition} has no leader"),
            Self::UnderReplicated { partition, missing } => {
                let missing: Vec<String> = missing.iter().map(ToString::to_string).collect();
                write!(f, "{partition} is not in sync on broker {}", missing.join(", "))
            }
            Self::Backlog(BacklogReport { topic, partition, broker, lag_ms }) => write!(
                f,
                "{topic}-{partition} is {} behind on broker {broker}, which lacks records that \
                 were written with acks=1",
                duration_text(*lag_ms)
            ),
            Self::CoordinatorDown { id, address } => {
                write!(f, "coordinator {id} at {address} is down or out of reach")
            }
            Self::CoordinatorStalled { id, address } => {
                write!(f, "coordinator {id} at {address} does not keep up")
            }
            Self::CoordinatorMissing { id, address } => {
                write!(f, "coordinator {id} at {address} runs, but is missing from its ensemble")
            }
            Self::CoordinatorsUnknown => f.write_str(
                "no broker says whether all coordinators work (that takes a running broker, and \
                 Describe on the cluster)",
            ),
            Self::Retention(warning) => warning.fmt(f),
            Self::Bucket(sentence) | Self::Misplacement(sentence) => f.write_str(sentence),
            Self::LossesUnknown => f.write_str(
                "some groups were not checked for lost records: a broker is silent, starting or \
                 of an older release",
            ),
        }
    }
}

#[derive(Debug, Default)]
pub struct HealthReport {
    pub brokers: usize,
    pub partitions: usize,
    /// Empty if the cluster is healthy. Users' topics come before internal ones.
    pub problems: Vec<HealthProblem>,
    /// What is no reason not to stop a broker: a rolling restart may be what changes the listeners.
    pub warnings: Vec<HealthProblem>,
}

/// What one broker knows.
struct View {
    metadata: MetadataResponse,
    is_cut_off: bool,
    /// Without what the broker does not say, or not to this client.
    history: HistoryReport,
}

impl View {
    /// What the broker says about itself.
    fn problems(&self, broker: BrokerId) -> Vec<HealthProblem> {
        let history = &self.history;
        let disks = history.dirs.iter().filter_map(|dir| disk_problem(broker, dir));
        let mut problems: Vec<HealthProblem> = disks.collect();
        for (topic, number) in &history.unusable {
            let partition = TopicPartition::new(topic.as_str(), *number);
            let is_meant =
                |damage: &DamageReport| damage.topic == *topic && damage.partition == *number;
            if !history.damage.iter().any(is_meant) {
                problems.push(HealthProblem::Unusable { broker, partition });
            }
        }
        let damage = history.damage.iter().cloned();
        problems.extend(damage.map(|damage| HealthProblem::Damaged { broker, damage }));
        let unreadable = history.unreadable_bucket.clone();
        problems
            .extend(unreadable.map(|reason| HealthProblem::BucketUnreadable { broker, reason }));
        problems.extend(self.is_cut_off.then_some(HealthProblem::CutOff(broker)));
        problems.extend(history.unreachable.iter().map(|link| HealthProblem::BrokenLink {
            from: broker,
            to: BrokerId(link.broker),
            reason: link.reason.clone(),
        }));
        if let Some(ahead_ms) = history.clock_ahead_ms {
            problems.push(HealthProblem::WrongClock { broker, ahead_ms });
        }
        problems.extend(history.lacks_oauth_keys.then_some(HealthProblem::NoOauthKeys(broker)));
        problems.extend(history.backlogs.iter().cloned().map(HealthProblem::Backlog));
        problems
    }
}

impl HealthReport {
    pub fn unreachable(reason: String) -> Self {
        Self { problems: vec![HealthProblem::Unreachable(reason)], ..Self::default() }
    }

    /// A broker without replicas is missed only if there are fewer than `expected`.
    pub async fn read(admin: &Admin, expected: usize) -> Self {
        let known = match timeout(ANSWER_TIMEOUT, admin.cluster().refresh_anywhere(&[])).await {
            Ok(Ok(known)) => known,
            Ok(Err(error)) => return Self::unreachable(error.to_string()),
            Err(_) => return Self::unreachable("a broker does not answer".to_owned()),
        };
        let ask = |&broker: &BrokerId| async move {
            let asking = admin.cluster().while_running(broker, view_of(admin, broker));
            let answer = match timeout(ANSWER_TIMEOUT, asking).await {
                Ok(view) => view.map_err(|error| error.to_string()),
                Err(_) => Err(format!("timed out after {} s", ANSWER_TIMEOUT.as_secs())),
            };
            (broker, answer)
        };
        let views = join_all(known.brokers.keys().map(ask)).await;
        let report = Self::new(&views, &[], expected);
        let is_behind = |problem: &_| matches!(problem, HealthProblem::UnderReplicated { .. });
        if !report.problems.iter().any(is_behind) {
            return report;
        }
        match timeout(ANSWER_TIMEOUT, admin.list_partition_reassignments()).await {
            Ok(Ok(moving)) => Self::new(&views, &moving, expected),
            _ => report,
        }
    }

    /// A problem in any view counts. Replicas that a reassignment is adding need not be in sync.
    fn new(
        views: &[(BrokerId, Result<View, String>)],
        moving: &[OngoingReassignment],
        expected: usize,
    ) -> Self {
        let mut findings = Findings {
            adding: moving.iter().map(|each| (&each.partition, &each.adding[..])).collect(),
            ..Findings::default()
        };
        let (mut of_brokers, mut partitions) = (Vec::new(), 0);
        let mut faults = BTreeSet::new();
        for (broker, view) in views {
            match view {
                Ok(view) => {
                    of_brokers.extend(view.problems(*broker));
                    faults.extend(&view.history.faults);
                    partitions = partitions.max(findings.add(&view.metadata));
                }
                Err(reason) => {
                    let reason = reason.clone();
                    of_brokers.push(HealthProblem::Silent { broker: *broker, reason });
                }
            }
        }
        let running = views.len();
        let mut problems = Vec::new();
        if running < expected.max(1) {
            problems.push(HealthProblem::TooFewBrokers { running, expected: expected.max(1) });
        }
        problems.extend(findings.down.iter().copied().map(HealthProblem::Down));
        problems.extend(of_brokers);
        problems.extend(findings.lacks_controller.then_some(HealthProblem::NoController));
        problems.extend(faults.into_iter().cloned().map(HealthProblem::Fault));
        problems.extend(findings.of_partitions());
        let answered = views.iter().filter_map(|(_, view)| view.as_ref().ok());
        let misplacements = answered.flat_map(|view| view.history.misplacements.iter().cloned());
        let warnings = misplacements.map(HealthProblem::Misplacement).collect();
        Self { brokers: running, partitions, problems, warnings }
    }
}

/// What is wrong with the members of the ensemble. The brokers work while a majority does.
pub async fn coordinator_problems(admin: &Admin) -> Vec<HealthProblem> {
    let problem = |CoordinatorReport { id, address, failure, is_missing }| match failure {
        Some(_) => HealthProblem::CoordinatorDown { id, address },
        None if is_missing => HealthProblem::CoordinatorMissing { id, address },
        None => HealthProblem::CoordinatorStalled { id, address },
    };
    match history::troubled_coordinators(admin.cluster()).await {
        Some(troubled) => troubled.into_iter().map(problem).collect(),
        None => vec![HealthProblem::CoordinatorsUnknown],
    }
}

/// The groups that retention has passed, is about to pass, or waits for. They are no reason not to
/// stop a broker.
pub async fn group_warnings(admin: &Admin) -> Vec<HealthProblem> {
    let began = Instant::now();
    let mut losses = Losses::read(admin, &[], Freshness::New).await;
    // A broker that has just taken over groups is still loading them.
    while losses.is_partial() && began.elapsed() < LOADING_TIME {
        losses = Losses::read(admin, &[], Freshness::New).await;
    }
    let unknown = losses.is_partial().then_some(HealthProblem::LossesUnknown);
    unknown.into_iter().chain(losses.warnings().into_iter().map(HealthProblem::Retention)).collect()
}

/// Failing uploads, backups and single reads. They are no reason not to stop a broker.
pub async fn bucket_warnings(admin: &Admin) -> Vec<HealthProblem> {
    let status = BucketStatus::read(admin.cluster(), ANSWER_TIMEOUT).await;
    status.problems.into_iter().map(HealthProblem::Bucket).collect()
}

async fn view_of(admin: &Admin, broker: BrokerId) -> Result<View, ClientError> {
    let connection = admin.cluster().connection(broker).await?;
    let query = HistoryQuery { awaits_backlogs: true, ..HistoryQuery::default() };
    let cluster = connection.send(&wire::request(&query)).await?;
    // Second, since a follower may leave its ISR while the broker waits for it.
    let all = MetadataRequest { topics: None, ..MetadataRequest::default() };
    let metadata = connection.send(&all).await?;
    let history = wire::report(&cluster).unwrap_or_default();
    Ok(View { metadata, is_cut_off: metadata_age::get(&cluster).is_some(), history })
}

fn disk_problem(broker: BrokerId, dir: &DirReport) -> Option<HealthProblem> {
    let path = dir.path.clone();
    match dir.stalled_ms {
        _ if dir.offline_reason.is_some() => Some(HealthProblem::DiskOffline { broker, path }),
        Some(_) => Some(HealthProblem::DiskHung { broker, path }),
        None => dir.is_full.then_some(HealthProblem::DiskFull { broker, path }),
    }
}

/// The problems in all views together.
#[derive(Default)]
struct Findings<'a> {
    adding: BTreeMap<&'a TopicPartition, &'a [BrokerId]>,
    down: BTreeSet<BrokerId>,
    lacks_controller: bool,
    troubled: BTreeMap<TopicPartition, HealthProblem>,
}

impl Findings<'_> {
    /// Returns the number of partitions.
    fn add(&mut self, metadata: &MetadataResponse) -> usize {
        let running: Vec<i32> = metadata.brokers.iter().map(|broker| broker.node_id).collect();
        self.lacks_controller |= metadata.controller_id < 0;
        for topic in &metadata.topics {
            for each in &topic.partitions {
                let outside = |of: &[i32]| -> Vec<BrokerId> {
                    let replicas = each.replica_nodes.iter().filter(|id| !of.contains(id));
                    replicas.copied().map(BrokerId).collect()
                };
                self.down.extend(outside(&running));
                let name = topic.name.as_deref().unwrap_or_default();
                let partition = TopicPartition::new(name, each.partition_index);
                let adding = self.adding.get(&partition).copied().unwrap_or_default();
                let mut missing = outside(&each.isr_nodes);
                missing.retain(|broker| !adding.contains(broker));
                if each.leader_id < 0 {
                    self.troubled.insert(partition.clone(), HealthProblem::Offline(partition));
                } else if !missing.is_empty() {
                    let entry = self.troubled.entry(partition.clone());
                    entry.or_insert(HealthProblem::UnderReplicated { partition, missing });
                }
            }
        }
        metadata.topics.iter().map(|topic| topic.partitions.len()).sum()
    }

    fn of_partitions(self) -> Vec<HealthProblem> {
        let troubled: Vec<_> = self.troubled.into_iter().collect();
        let sorted = users_first(&troubled, |(name, _)| &name.topic);
        sorted.into_iter().map(|(_, problem)| problem.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::messages::metadata::response::{
        MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
    };

    use super::*;

    /// Each topic has one partition on brokers 1 and 2, led by the first of its in-sync replicas.
    fn view(brokers: &[i32], topics: &[(&str, &[i32])]) -> Result<View, String> {
        let broker = |&node_id: &i32| MetadataResponseBroker { node_id, ..Default::default() };
        let topic = |(name, isr): &(&str, &[i32])| MetadataResponseTopic {
            name: Some((*name).into()),
            partitions: vec![MetadataResponsePartition {
                leader_id: isr.first().copied().unwrap_or(-1),
                replica_nodes: vec![1, 2],
                isr_nodes: isr.to_vec(),
                ..Default::default()
            }],
            ..Default::default()
        };
        let metadata = MetadataResponse {
            brokers: brokers.iter().map(broker).collect(),
            controller_id: 1,
            topics: topics.iter().map(topic).collect(),
            ..Default::default()
        };
        Ok(View { metadata, is_cut_off: false, history: HistoryReport::default() })
    }

    fn problems(views: Vec<Result<View, String>>, moving: &[OngoingReassignment]) -> Vec<String> {
        let views: Vec<_> = (1..).map(BrokerId).zip(views).collect();
        HealthReport::new(&views, moving, 0).problems.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn one_broker_with_outdated_metadata_does_not_make_a_cluster_healthy() {
        let whole = || view(&[1, 2], &[("t", &[1, 2])]);
        assert!(problems(vec![whole(), whole()], &[]).is_empty());
        let died = vec![whole(), Err("refused".to_owned())];
        assert_eq!(problems(died, &[]), ["broker 2 does not answer: refused"]);
        let restarted = vec![whole(), view(&[1, 2], &[("t", &[1])])];
        assert_eq!(problems(restarted, &[]), ["t-0 is not in sync on broker 2"]);
    }

    #[test]
    fn users_topics_come_before_internal_ones() {
        let views = vec![view(&[1], &[("__consumer_offsets", &[]), ("orders", &[1])])];
        let expected = [
            "broker 2 is down",
            "orders-0 is not in sync on broker 2",
            "__consumer_offsets-0 has no leader",
        ];
        assert_eq!(problems(views, &[]), expected);
    }

    #[test]
    fn a_replica_that_is_being_added_need_not_be_in_sync() {
        let moving = OngoingReassignment {
            partition: TopicPartition::new("t", 0),
            replicas: vec![BrokerId(1), BrokerId(2)],
            adding: vec![BrokerId(2)],
            removing: Vec::new(),
        };
        assert!(problems(vec![view(&[1, 2], &[("t", &[1])])], &[moving]).is_empty());
    }
}
