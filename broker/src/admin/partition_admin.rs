//! ElectLeaders and AlterPartitionReassignments.
//!
//! The broker that receives a request writes to the tree itself; nothing is forwarded to the
//! controller. Each write is guarded by the version of the node that it replaces, so it is based on
//! the newest state or fails, and by the broker epochs of this broker and of the leader that it
//! names. A check of `/controller_epoch` would add nothing: it keeps a deposed controller from
//! acting on an old image, and no write here can be based on an old state.
//!
//! The tree is the coordinator's znode tree; the image is this broker's snapshot of it, which may
//! lag.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_common::cluster_tree::{PartitionAssignment, PartitionState};
use ottla_common::types::BrokerId;
use ottla_metadata::image::{MetadataImage, PartitionImage, TopicImage};
use ottla_metadata::most_complete::compare_logs;
use ottla_protocol::error_code::ErrorCode;
use tracing::{info, warn};

use super::{AdminError, ClusterAdmin};
use crate::controller::election::{
    ElectionDecision, ElectionKind, ElectionRules, PartitionElection,
};
use crate::controller::fitness::Presence;
use crate::controller::leaders::rules_of;
use crate::controller::planned::{PlannedChange, PlannedOutcome, PlannedWriter};
use crate::controller::reassignment::{
    NoneInSync, assignment_op, cancelled, is_reassigning, reassigned_state, reassigned_to,
    state_op, target,
};
use crate::controller::recoveries::after_comparison;
use crate::controller::writes::{TreeChange, broker_epoch_check, topic_check};
use crate::transfers::Transfer;

/// Attempts per request; each lost race costs one.
const ATTEMPTS: usize = 10;

/// How long to wait for the image to show the change that won the race.
const RACE_PAUSE: Duration = Duration::from_millis(500);

/// How many partition states a request compares with the image before it decides. Each costs a
/// round trip to the coordinator, and a sample is enough: one event changes many partitions.
const CHECKED_STATES_MAX: usize = 16;

/// Kafka's `ElectionType`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ElectionType {
    /// The first replica, if it is in sync.
    Preferred,
    /// Any live replica, if the partition has no leader: records may be lost.
    Unclean,
}

/// A value per partition, by topic and partition number.
pub(crate) type PerPartition<T> = BTreeMap<Arc<str>, BTreeMap<i32, T>>;

pub(crate) type Outcomes = PerPartition<Result<(), AdminError>>;

/// The target replicas, or `None` to cancel the reassignment.
pub(crate) type Move = Option<Vec<BrokerId>>;

impl ClusterAdmin {
    pub async fn elect_leaders(&self, wanted: ElectionType, asked: PerPartition<()>) -> Outcomes {
        let decide = |image: &MetadataImage, topic: &str, partitions: &BTreeMap<i32, ()>| {
            let mut decided = Decided::default();
            for number in partitions.keys() {
                match self.election(image, topic, *number, wanted) {
                    Ok(change) => decided.changes.push(change),
                    Err(error) => decided.refused.push((*number, error)),
                }
            }
            decided
        };
        self.decide_and_write(asked, ErrorCode::PreferredLeaderNotAvailable, decide).await
    }

    /// Starts or cancels reassignments. `may_resize` allows a change of the replication factor.
    pub async fn reassign(&self, moves: PerPartition<Move>, may_resize: bool) -> Outcomes {
        let decide = |image: &MetadataImage, topic: &str, moves: &BTreeMap<i32, Move>| {
            self.reassignment(image, topic, moves, may_resize)
        };
        self.decide_and_write(moves, ErrorCode::RequestTimedOut, decide).await
    }

    fn election(
        &self,
        image: &MetadataImage,
        name: &str,
        number: i32,
        wanted: ElectionType,
    ) -> Result<PlannedChange, AdminError> {
        let refused = |code| AdminError::new(code, String::new());
        // Kafka words these differently for elections and for reassignments.
        let (topic, partition) = find(image, name, number).map_err(|error| {
            let text = match image.topic(name) {
                Some(_) => format!("No such partition as {name}-{number}"),
                None => format!("No such topic as {name}"),
            };
            AdminError::new(error.code, text)
        })?;
        let presence = |id: BrokerId| Presence::of(image, id, topic.id, number);
        let election = PartitionElection::new(partition, image.controller_epoch.value, presence);
        let decision = match wanted {
            ElectionType::Preferred if partition.leader == partition.replicas.first().copied() => {
                election.prefer().ok_or(ErrorCode::ElectionNotNeeded)
            }
            ElectionType::Preferred => {
                election.prefer().ok_or(ErrorCode::PreferredLeaderNotAvailable)
            }
            ElectionType::Unclean if partition.leader.is_some() => {
                return Err(refused(ErrorCode::ElectionNotNeeded));
            }
            ElectionType::Unclean => {
                let rules =
                    ElectionRules { unclean_allowed: true, ..rules_of(&self.config, image, name) };
                // This ends the wait for the other logs; the best of those that are back leads.
                let compared = compare_logs(image, topic, number);
                let choose = |decided| match compared {
                    Some(comparison) => after_comparison(decided, partition, comparison, rules),
                    None => decided,
                };
                election.decide(rules).map(choose).ok_or(ErrorCode::EligibleLeadersNotAvailable)
            }
        };
        let ElectionDecision { state, kind } = decision.map_err(refused)?;
        if kind == ElectionKind::Unclean {
            warn!(topic = name, partition = number, "unclean election: records may be lost");
        }
        let mut ops = vec![topic_check(topic)];
        ops.extend(broker_epoch_check(image, state.leader));
        ops.push(state_op(topic, number, &state));
        let change = TreeChange { topic: topic.name.clone(), partitions: vec![number], ops };
        let transfers = Vec::from_iter(Transfer::of(topic, number, state.leader));
        Ok(PlannedChange { change, transfers })
    }

    /// Combines the accepted reassignments of a topic and the resulting partition states into one
    /// change.
    fn reassignment(
        &self,
        image: &MetadataImage,
        name: &str,
        moves: &BTreeMap<i32, Move>,
        may_resize: bool,
    ) -> Decided {
        let mut decided = Decided::default();
        let mut placed = Vec::new();
        let (mut checks, mut states) = (Vec::new(), Vec::new());
        for (number, wanted) in moves {
            match self.placed(image, name, *number, wanted, may_resize) {
                Err(error) => decided.refused.push((*number, error)),
                Ok((assignment, state)) => {
                    placed.push((*number, assignment));
                    checks.extend(broker_epoch_check(image, state.as_ref().and_then(|s| s.leader)));
                    states.extend(state.map(|state| (*number, state)));
                }
            }
        }
        let Some(topic) = image.topic(name).filter(|_| !placed.is_empty()) else { return decided };
        checks.push(topic_check(topic));
        checks.push(assignment_op(topic, &placed));
        checks.extend(states.iter().map(|(number, state)| state_op(topic, *number, state)));
        let partitions = placed.iter().map(|(number, _)| *number).collect();
        let change = TreeChange { topic: topic.name.clone(), partitions, ops: checks };
        let transfers =
            states.iter().filter_map(|(number, state)| Transfer::of(topic, *number, state.leader));
        decided.changes.push(PlannedChange { change, transfers: transfers.collect() });
        decided
    }

    /// A partition's new assignment, and its new state if that removes a replica.
    fn placed(
        &self,
        image: &MetadataImage,
        name: &str,
        number: i32,
        wanted: &Move,
        may_resize: bool,
    ) -> Result<(PartitionAssignment, Option<PartitionState>), AdminError> {
        let (_, partition) = find(image, name, number)?;
        let placed = match wanted {
            Some(replicas) => {
                check_target(image, partition, replicas, may_resize)?;
                reassigned_to(partition, replicas)
            }
            None if is_reassigning(partition) => cancelled(partition),
            None => {
                let text = "No partition reassignment is in progress.";
                return Err(AdminError::new(ErrorCode::NoReassignmentInProgress, text));
            }
        };
        let rules = rules_of(&self.config, image, name);
        let (eligible_below, epoch) = (rules.eligible_below(), image.controller_epoch.value);
        let state = reassigned_state(partition, &placed, eligible_below, epoch, |broker| {
            image.is_electable(broker)
        });
        let state = state.map_err(|NoneInSync| {
            let text = format!(
                "Unable to revert partition assignment for {name}:{number} because it would \
                 require an unclean leader election."
            );
            AdminError::new(ErrorCode::InvalidReplicaAssignment, text)
        })?;
        Ok((placed, state))
    }

    /// Waits until the image has the newest states of the first partitions of a request. A write
    /// based on a stale state fails and is retried, but a refusal would be final.
    async fn catch_up_with<T>(&self, asked: &PerPartition<T>) {
        let paths = asked.iter().flat_map(|(topic, partitions)| {
            partitions.keys().map(move |number| PartitionState::path(topic, *number))
        });
        // Without a coordinator the write fails too, and reports that for each partition.
        let _ = self.catch_up_with_nodes(paths.take(CHECKED_STATES_MAX).collect()).await;
    }

    /// Decides and writes topic by topic; repeats on a newer image for partitions that lost a race.
    /// `lagging_code` is the error for a change whose new leader is too far behind.
    async fn decide_and_write<T: Clone>(
        &self,
        mut asked: PerPartition<T>,
        lagging_code: ErrorCode,
        decide: impl Fn(&MetadataImage, &str, &BTreeMap<i32, T>) -> Decided,
    ) -> Outcomes {
        self.catch_up_with(&asked).await;
        let mut outcomes = Outcomes::new();
        for _ in 0..ATTEMPTS {
            // Subscribe before loading, so that the wait below misses no newer image.
            let mut news = self.image.changed();
            let image = self.image.load();
            let mut changes = Vec::new();
            for (topic, partitions) in &asked {
                let decided = decide(&image, topic, partitions);
                let outcome = outcomes.entry(topic.clone()).or_default();
                outcome.extend(decided.refused.into_iter().map(|(p, error)| (p, Err(error))));
                changes.extend(decided.changes);
            }
            let names = |change: &TreeChange| (change.topic.clone(), change.partitions.clone());
            let tried: Vec<_> = changes.iter().map(|planned| names(&planned.change)).collect();
            let PlannedOutcome { written, postponed } =
                match self.write_as_registered(&image, changes).await {
                    Ok(outcome) => outcome,
                    Err(error) => {
                        fill(&mut outcomes, tried, &Err(error));
                        return outcomes;
                    }
                };
            fill(&mut outcomes, tried, &Ok(()));
            let text = "The next leader has yet to copy records that were written with acks=1. \
                        Try again.";
            let error = AdminError::new(lagging_code, text);
            fill(&mut outcomes, postponed.iter().map(names), &Err(error));
            let lost = written.lost;
            if lost.is_empty() {
                return outcomes;
            }
            let is_lost = |topic: &Arc<str>, number: i32| {
                lost.iter().any(|c| c.topic == *topic && c.partitions.contains(&number))
            };
            asked.retain(|topic, partitions| {
                partitions.retain(|number, _| is_lost(topic, *number));
                !partitions.is_empty()
            });
            let _ = tokio::time::timeout(RACE_PAUSE, news.changed()).await;
        }
        let text = "Other writers kept changing these partitions. Try again.";
        let error = AdminError::new(ErrorCode::RequestTimedOut, text);
        let left = asked.into_iter().map(|(topic, numbers)| (topic, numbers.into_keys().collect()));
        fill(&mut outcomes, left, &Err(error));
        outcomes
    }

    /// Writes the changes if this broker is still registered at the same epoch.
    async fn write_as_registered(
        &self,
        image: &MetadataImage,
        changes: Vec<PlannedChange>,
    ) -> Result<PlannedOutcome, AdminError> {
        if changes.is_empty() {
            return Ok(PlannedOutcome::default());
        }
        let own =
            broker_epoch_check(image, Some(self.config.broker_id)).pop().ok_or_else(|| {
                let text = "This broker is not registered with the coordinator.";
                AdminError::new(ErrorCode::RequestTimedOut, text)
            })?;
        let count = changes.len();
        let Self { client, transfers, .. } = self;
        let writer = PlannedWriter { client, transfers, guard: &own, zxid: image.zxid };
        let outcome = writer.write(changes).await?;
        let changes = count - outcome.written.lost.len() - outcome.postponed.len();
        info!(changes, "changed partitions on request");
        self.shown_at(outcome.written.zxid).await;
        Ok(outcome)
    }
}

/// The decision on one topic's partitions.
#[derive(Default)]
struct Decided {
    changes: Vec<PlannedChange>,
    refused: Vec<(i32, AdminError)>,
}

fn fill(
    outcomes: &mut Outcomes,
    of: impl IntoIterator<Item = (Arc<str>, Vec<i32>)>,
    with: &Result<(), AdminError>,
) {
    for (topic, numbers) in of {
        let outcome = outcomes.entry(topic).or_default();
        outcome.extend(numbers.into_iter().map(|number| (number, with.clone())));
    }
}

fn find<'a>(
    image: &'a MetadataImage,
    name: &str,
    number: i32,
) -> Result<(&'a Arc<TopicImage>, &'a PartitionImage), AdminError> {
    let unknown = |text| AdminError::new(ErrorCode::UnknownTopicOrPartition, text);
    let topic = image.topic(name);
    let topic = topic.ok_or_else(|| unknown(format!("Unable to find a topic named {name}.")))?;
    let partition = topic.partition(number);
    let text = || unknown(format!("Unable to find partition {name}:{number}."));
    Ok((topic, partition.ok_or_else(text)?))
}

fn check_target(
    image: &MetadataImage,
    partition: &PartitionImage,
    replicas: &[BrokerId],
    may_resize: bool,
) -> Result<(), AdminError> {
    let invalid = |text: String| {
        let text = format!("The manual partition assignment includes {text}");
        Err(AdminError::new(ErrorCode::InvalidReplicaAssignment, text))
    };
    if replicas.is_empty() {
        return invalid("an empty replica list.".to_owned());
    }
    let are_all_cordoned = replicas.iter().all(|broker| image.is_cordoned(*broker));
    for (place, broker) in replicas.iter().enumerate() {
        if replicas.iter().take(place).any(|earlier| earlier == broker) {
            return invalid(format!("the broker {broker} more than once."));
        }
        // A replica may stay on a broker that is down.
        if !image.brokers.contains_key(broker) && !partition.replicas.contains(broker) {
            return invalid(format!("broker {broker}, but no such broker is registered."));
        }
        let lacks_directory = image.brokers.get(broker).is_some_and(|it| it.log_dirs.is_incomplete);
        if lacks_directory && !partition.replicas.contains(broker) {
            return invalid(format!("broker {broker}, but a log directory of it is missing."));
        }
        // A replica may stay on a cordoned broker, so that two can be drained at once.
        if image.is_cordoned(*broker) && (are_all_cordoned || !partition.replicas.contains(broker))
        {
            return invalid(format!("broker {broker}, but all its log directories are cordoned."));
        }
    }
    let present = target(partition).len();
    if !may_resize && replicas.len() != present {
        let wanted = replicas.len();
        let text = format!("The replication factor is changed from {present} to {wanted}");
        return Err(AdminError::new(ErrorCode::InvalidReplicationFactor, text));
    }
    Ok(())
}
