//! Finds the partitions that need a new state because brokers came or went, and the reassignments
//! that are complete. Pure.
//!
//! The controller checks all partitions when it is elected and when brokers or cluster-wide default
//! configs have changed. Otherwise it checks only topics that changed since the last image, and
//! partitions whose last write lost a race.
//!
//! An image is a snapshot of the cluster's metadata in the coordinator's znodes.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_common::cluster_tree::PartitionState;
use ottla_common::types::{BrokerId, TopicId};
use ottla_metadata::config::BrokerConfig;
use ottla_metadata::dynamic_config::topic_config;
use ottla_metadata::image::{MetadataImage, Overrides, TopicChange, TopicImage};

use super::election::{ElectionDecision, ElectionKind, ElectionRules, PartitionElection};
use super::fitness::Presence;
use super::reassignment::{assignment_op, finished, reassigned_state, state_op};
use super::writes::{TreeChange, broker_epoch_check, topic_check};

pub type PartitionName = (Arc<str>, i32);

/// A state to write for a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Election {
    pub topic: Arc<str>,
    pub partition: i32,
    /// The expected version of the state's node.
    pub state_version: i32,
    pub state: PartitionState,
    pub kind: ElectionKind,
}

impl Election {
    pub(super) fn name(&self) -> PartitionName {
        (self.topic.clone(), self.partition)
    }
}

pub(super) struct Completions {
    /// One for each topic.
    pub changes: Vec<TreeChange>,
    /// For the reassignments that remove a leader. They are completed once it has handed over.
    pub transfers: Vec<Election>,
}

pub struct PartitionScan<'a> {
    pub image: &'a MetadataImage,
    /// The last image that the controller processed; `None` if it was just elected.
    pub previous: Option<&'a MetadataImage>,
    /// Partitions to check in any case.
    pub retry: &'a BTreeSet<PartitionName>,
    pub rules: &'a dyn Fn(&str) -> ElectionRules,
    pub controller_epoch: i32,
}

impl PartitionScan<'_> {
    pub fn elections(&self) -> Vec<Election> {
        let mut elections = Vec::new();
        for topic in self.topics() {
            // Computing a topic's configs is costly, and most topics need no election.
            let rules = OnceCell::new();
            let rules = || *rules.get_or_init(|| (self.rules)(&topic.name));
            for number in (0_i32..).take(topic.partitions.len()) {
                elections.extend(self.election(topic, number, rules));
            }
        }
        elections
    }

    /// Elections that restore preferred leaders.
    pub fn preferred(&self) -> Vec<Election> {
        let topics = self.image.topics.values();
        let numbered = topics.flat_map(|t| (0_i32..).take(t.partitions.len()).map(move |n| (t, n)));
        numbered.filter_map(|(topic, number)| self.preferred_of(topic, number)).collect()
    }

    pub(super) fn preferred_of(&self, topic: &TopicImage, number: i32) -> Option<Election> {
        let presence = self.presence(topic.id, number);
        let election =
            PartitionElection::new(topic.partition(number)?, self.controller_epoch, presence);
        Some(election_of(topic, number, election.prefer()?))
    }

    pub(super) fn is_settled(&self, topic: &str, number: i32) -> Option<bool> {
        let topic = self.image.topic(topic)?;
        let presence = self.presence(topic.id, number);
        let partition = topic.partition(number)?;
        Some(PartitionElection::new(partition, self.controller_epoch, presence).is_settled())
    }

    /// What ends the finished reassignments. Skips topics in `elections`, whose state is about to
    /// change; they are checked again afterwards.
    pub(super) fn completions(&self, elections: &[Election]) -> Completions {
        let waiting: BTreeSet<&str> = elections.iter().map(|each| &*each.topic).collect();
        let topics = self.topics().into_iter().filter(|topic| !waiting.contains(&*topic.name));
        let mut transfers = Vec::new();
        let changes = topics.filter_map(|topic| self.completion(topic, &mut transfers)).collect();
        Completions { changes, transfers }
    }

    fn completion(&self, topic: &TopicImage, transfers: &mut Vec<Election>) -> Option<TreeChange> {
        let mut placed = Vec::new();
        let mut states = Vec::new();
        let mut leaders = BTreeSet::new();
        for (number, partition) in (0_i32..).zip(&topic.partitions) {
            let Some(assignment) = finished(partition) else { continue };
            // A damaged replica is in sync too, and may need the one that goes for its repair.
            let is_damaged =
                |id: &BrokerId| self.image.impairments_of(*id, topic.id, number).is_unreadable;
            let is_whole = |id: &BrokerId| {
                partition.isr.contains(id) && self.image.brokers.contains_key(id) && !is_damaged(id)
            };
            if assignment.replicas.iter().any(is_damaged)
                && !assignment.replicas.iter().any(is_whole)
                && partition.removing.iter().any(is_whole)
            {
                continue;
            }
            // Its new replicas may be in sync without its uncommitted records.
            let removes_older_leader = partition.leader.is_some_and(|id| {
                partition.removing.contains(&id) && self.image.brokers_ignoring_moves.contains(&id)
            });
            if removes_older_leader
                && !assignment.replicas.iter().all(|id| partition.isr.contains(id))
            {
                continue;
            }
            // The election that is about to compare the logs needs them all.
            let is_added_live = partition.adding.iter().any(|id| self.image.is_electable(*id));
            if partition.leader.is_none() && is_added_live {
                continue;
            }
            let presence = self.presence(topic.id, number);
            let election = PartitionElection::new(partition, self.controller_epoch, presence);
            if let Some(decision) = election.pass_to(&assignment.replicas) {
                transfers.push(election_of(topic, number, decision));
                continue;
            }
            let eligible_below = (self.rules)(&topic.name).eligible_below();
            let can_lead = |broker| self.image.is_electable(broker);
            let Ok(state) = reassigned_state(
                partition,
                &assignment,
                eligible_below,
                self.controller_epoch,
                can_lead,
            ) else {
                continue;
            };
            // The replicas that would be left are shutting down, or are failing.
            if partition.leader.is_some()
                && state.as_ref().is_some_and(|new| new.leader != partition.leader)
            {
                continue;
            }
            leaders.extend(state.as_ref().and_then(|state| state.leader));
            states.extend(state.map(|state| state_op(topic, number, &state)));
            placed.push((number, assignment));
        }
        let write = (!placed.is_empty()).then(|| assignment_op(topic, &placed))?;
        // The new leader epoch is valid only for the broker epoch that the image shows.
        let epoch_checks =
            leaders.into_iter().flat_map(|leader| broker_epoch_check(self.image, Some(leader)));
        Some(TreeChange {
            topic: topic.name.clone(),
            partitions: placed.into_iter().map(|(number, _)| number).collect(),
            ops: epoch_checks.chain([topic_check(topic), write]).chain(states).collect(),
        })
    }

    /// The topics to check.
    fn topics(&self) -> Vec<&Arc<TopicImage>> {
        let Some(seen) = self.previous.filter(|seen| !rules_for_all_changed(seen, self.image))
        else {
            return self.image.topics.values().collect();
        };
        let topics = self.image.topic_changes(seen).map(|change| match change {
            TopicChange::Created(topic)
            | TopicChange::Changed { now: topic, .. }
            | TopicChange::Deleted(topic) => &topic.name,
        });
        let configs = self.image.topic_config_changes(seen);
        let again = self.retry.iter().map(|(topic, _)| topic);
        let names: BTreeSet<&Arc<str>> = topics.chain(configs).chain(again).collect();
        names.into_iter().filter_map(|name| self.image.topic(name)).collect()
    }

    fn election(
        &self,
        topic: &TopicImage,
        number: i32,
        rules: impl Fn() -> ElectionRules,
    ) -> Option<Election> {
        let partition = topic.partition(number)?;
        let presence = self.presence(topic.id, number);
        let election = PartitionElection::new(partition, self.controller_epoch, presence);
        if election.is_settled() {
            return None;
        }
        Some(election_of(topic, number, election.decide(rules())?))
    }

    fn presence(&self, topic: TopicId, number: i32) -> impl Fn(BrokerId) -> Option<Presence> {
        move |broker| Presence::of(self.image, broker, topic, number)
    }
}

fn election_of(topic: &TopicImage, number: i32, decision: ElectionDecision) -> Election {
    Election {
        topic: topic.name.clone(),
        partition: number,
        state_version: topic.partition(number).map_or(0, |partition| partition.state_version),
        state: decision.state,
        kind: decision.kind,
    }
}

/// Whether something changed that can affect every partition.
fn rules_for_all_changed(seen: &MetadataImage, image: &MetadataImage) -> bool {
    seen.brokers != image.brokers
        || seen.features != image.features
        || seen.log_reports != image.log_reports
        || seen.flaws.sentences().len() != image.flaws.sentences().len()
        || seen.default_broker_overrides() != image.default_broker_overrides()
}

/// The effective election configs of a topic.
pub(crate) fn rules_of(config: &BrokerConfig, image: &MetadataImage, topic: &str) -> ElectionRules {
    let all = image.default_broker_overrides();
    // Without this broker's own dynamic configs: they must not decide for the whole cluster.
    let own = Overrides::new();
    let config = topic_config(image, topic, config.broker_id, &config.layers(&own, &all));
    ElectionRules {
        min_insync_replicas: usize::try_from(config.min_insync_replicas).unwrap_or(1),
        // The configs that forbid it may be the ones that are lost.
        unclean_allowed: config.unclean_leader_election_enable && !image.flaws.affect(topic),
        keeps_eligible: image.features.has_eligible_replicas(),
    }
}

#[cfg(test)]
mod tests;
