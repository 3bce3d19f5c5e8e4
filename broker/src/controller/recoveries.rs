//! Holds back elections in which the ISR alone does not show who has all records, until the
//! replicas' logs have been compared (see [`ottla_metadata::most_complete`]).
//!
//! An ordinary failover is not among them: an in-sync replica that has been running takes over at
//! once. In every other case the partition is first written without a leader. That freezes its
//! logs, and has their brokers report where they end.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_common::cluster_tree::PartitionState;
use ottla_metadata::eligible::{InSyncAndEligible, eligible_after};
use ottla_metadata::image::{MetadataImage, PartitionImage};
use ottla_metadata::most_complete::{LogComparison, compare_logs};
use tokio::time::Instant;
use tracing::warn;

use super::election::{ElectionDecision, ElectionKind, ElectionRules};
use super::leaders::{Election, PartitionName};

#[derive(Debug)]
pub struct Recoveries {
    session_timeout: Duration,
    /// The elections that wait for a limited time, and since when.
    waiting: BTreeMap<PartitionName, Instant>,
}

impl Recoveries {
    pub fn new(session_timeout: Duration) -> Self {
        Self { session_timeout, waiting: BTreeMap::new() }
    }

    /// The partitions that the next round must decide again, even if nothing has changed.
    pub(super) fn waiting(&self) -> BTreeSet<PartitionName> {
        self.waiting.keys().cloned().collect()
    }

    /// Takes the elections of one round, and returns those to write instead.
    pub fn review(
        &mut self,
        image: &MetadataImage,
        elections: Vec<Election>,
        rules: impl Fn(&str) -> ElectionRules,
        now: Instant,
    ) -> Vec<Election> {
        let earlier = std::mem::take(&mut self.waiting);
        // Computing a topic's configs is costly.
        let mut known_rules = BTreeMap::new();
        let review = |election: Election| {
            let topic = image.topic(&election.topic)?;
            let partition = topic.partition(election.partition)?;
            let is_state_flawed = image.flaws.affect(&topic.name)
                && (partition.state_mzxid.0 == 0
                    || names_only_strangers(partition)
                    || image.flaws.concern(&PartitionState::path(&topic.name, election.partition)));
            if is_state_flawed {
                // The write would fail, or replace a state that an operator has to mend.
                return None;
            }
            if !is_in_doubt(image, partition, &election) {
                return Some(election);
            }
            let Some(comparison) = compare_logs(image, topic, election.partition) else {
                return Some(election);
            };
            if partition.leader.is_some() {
                return Some(without_leader(election, partition));
            }
            let rules =
                *known_rules.entry(topic.name.clone()).or_insert_with(|| rules(&topic.name));
            let waits = match election.kind {
                ElectionKind::Unclean => {
                    comparison.awaited.iter().any(|id| image.is_electable(*id))
                }
                _ => comparison.winners.is_empty() || !comparison.awaited.is_empty(),
            };
            if waits {
                // Who allows unclean elections prefers any leader to a long wait.
                let sessions = if rules.unclean_allowed { 1 } else { comparison.sessions? };
                let name = (election.topic.clone(), election.partition);
                let since = earlier.get(&name).copied().unwrap_or(now);
                if now - since < self.session_timeout * sessions {
                    self.waiting.insert(name, since);
                    return None;
                }
                warn!(
                    topic = %election.topic, partition = election.partition,
                    awaited = ?comparison.awaited, "electing a leader whose log may be incomplete"
                );
            }
            let decided = ElectionDecision { state: election.state, kind: election.kind };
            let ElectionDecision { state, kind } =
                after_comparison(decided, partition, comparison, rules);
            Some(Election { state, kind, ..election })
        };
        elections.into_iter().filter_map(review).collect()
    }
}

/// Whether the ISR and the ELR have members, none of which is a replica.
fn names_only_strangers(partition: &PartitionImage) -> bool {
    let mut members = partition.isr.iter().chain(&partition.elr).peekable();
    members.peek().is_some() && members.all(|member| !partition.replicas.contains(member))
}

/// Whether the election gives the partition to a replica that was not in sync until just now.
fn is_in_doubt(image: &MetadataImage, partition: &PartitionImage, election: &Election) -> bool {
    let elected = election.state.leader.and_then(|leader| image.brokers.get(&leader));
    let has_restarted =
        elected.is_some_and(|broker| !broker.broker_epoch.began_by(partition.state_mzxid));
    match election.kind {
        ElectionKind::Clean => partition.leader.is_none() || has_restarted,
        ElectionKind::Eligible | ElectionKind::Unclean => true,
        _ => false,
    }
}

fn without_leader(election: Election, partition: &PartitionImage) -> Election {
    let (isr, elr) = (partition.isr.clone(), partition.elr.clone());
    let unclean_epoch = partition.unclean_epoch;
    let state = PartitionState { leader: None, isr, elr, unclean_epoch, ..election.state };
    Election { state, kind: ElectionKind::Nobody, ..election }
}

/// `decided`, with the leader and the ISR that the comparison has found.
pub(crate) fn after_comparison(
    decided: ElectionDecision,
    partition: &PartitionImage,
    comparison: LogComparison,
    rules: ElectionRules,
) -> ElectionDecision {
    let LogComparison { winners: isr, unfit, last_resort, .. } = comparison;
    let ElectionDecision { mut state, mut kind } = decided;
    if let Some(leader) = isr.first().copied() {
        let old = InSyncAndEligible { isr: &partition.isr, elr: &partition.elr };
        state.elr = eligible_after(old, &isr, rules.eligible_below(), &partition.replicas);
        state.elr.retain(|broker| !unfit.contains(broker));
        (state.leader, state.isr) = (Some(leader), isr);
        if kind != ElectionKind::Unclean {
            kind = ElectionKind::MostComplete;
        }
    } else if let Some(leader) = last_resort {
        (state.leader, state.isr, state.elr) = (Some(leader), vec![leader], Vec::new());
        (state.unclean_epoch, kind) = (Some(state.leader_epoch), ElectionKind::Unclean);
    }
    ElectionDecision { state, kind }
}
