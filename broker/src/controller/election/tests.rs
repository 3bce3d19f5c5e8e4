//! Properties of the election rules. Scenarios with expected traces are in
//! `tests/scenarios/election`.

use super::*;
use std::collections::BTreeMap;

use ottla_common::cluster_tree::Impairments;
use ottla_common::types::{BrokerEpoch, Zxid};
use proptest::prelude::*;

const RULES: ElectionRules =
    ElectionRules { keeps_eligible: true, min_insync_replicas: 2, unclean_allowed: false };

fn ids(numbers: &[i32]) -> Vec<BrokerId> {
    numbers.iter().copied().map(BrokerId).collect()
}

fn apply(partition: &mut PartitionImage, decision: &ElectionDecision, zxid: i64) {
    let PartitionState { leader, leader_epoch, isr, elr, .. } = decision.state.clone();
    partition.state_version += 1;
    partition.state_mzxid = Zxid(zxid);
    (partition.leader, partition.leader_epoch) = (leader, leader_epoch);
    (partition.isr, partition.elr) = (isr, elr);
}

/// Partitions with replicas among 1 to 5, of which some are in sync, some eligible, and one or none
/// leads.
fn partitions() -> impl Strategy<Value = PartitionImage> {
    let replicas = proptest::sample::subsequence(vec![1, 2, 3, 4, 5], 1..=5).prop_shuffle();
    let roles = proptest::collection::vec(0..3u8, 5);
    (replicas, roles, 0..6usize).prop_map(|(replicas, roles, leader)| {
        let with = |role: u8| {
            let zipped = replicas.iter().zip(&roles).filter(move |(_, each)| **each == role);
            zipped.map(|(id, _)| BrokerId(*id)).collect::<Vec<_>>()
        };
        PartitionImage {
            replicas: ids(&replicas),
            leader: with(0).get(leader).copied(),
            isr: with(0),
            elr: with(1),
            leader_epoch: 7,
            state_mzxid: Zxid(100),
            ..PartitionImage::default()
        }
    })
}

/// Brokers registered before or after the state was written, some of them shutting down.
fn brokers() -> impl Strategy<Value = BTreeMap<BrokerId, Presence>> {
    let presence = (any::<bool>(), any::<bool>()).prop_map(|(is_new, is_leaving)| Presence {
        broker_epoch: BrokerEpoch(if is_new { 200 } else { 50 }),
        is_leaving,
        ..Presence::default()
    });
    proptest::collection::btree_map((1..6).prop_map(BrokerId), presence, 0..=5)
}

/// Brokers 1 to 5, with anything that they can report.
fn impaired_brokers() -> impl Strategy<Value = Vec<Presence>> {
    use Condition::{Failed, Suspect, Working};
    use DiskCondition::{Full, Healthy, Recovering, Slow, Stalled};
    use proptest::{bool::weighted, collection, sample::select};

    let condition = || select(&[Working, Suspect, Failed, Failed][..]);
    let links = collection::btree_map((1..6).prop_map(BrokerId), condition(), 0..4);
    let disk = select(&[Healthy, Healthy, Healthy, Slow, Recovering, Stalled, Full][..]);
    let reported = (disk, weighted(0.1), condition(), links, weighted(0.2));
    let presence = reported.prop_map(|(disk, awaits_keys, clock, links, is_unreadable)| {
        let impairments = Impairments { clock, links, is_unreadable };
        Presence { disk, awaits_keys, impairments, vouches_for_log: true, ..Presence::default() }
    });
    collection::vec(presence, 5)
}

proptest! {
    #[test]
    fn no_replica_hands_over_twice_under_the_same_reports(
        partition in partitions(), brokers in impaired_brokers(),
    ) {
        let mut partition = partition;
        let presence = |BrokerId(id)| {
            let mut presence = brokers.get(usize::try_from(id - 1).ok()?)?.clone();
            presence.impairments.links.remove(&BrokerId(id));
            Some(presence)
        };
        let mut former = Vec::new();
        for _ in 0..20 {
            let election = PartitionElection::new(&partition, 3, presence);
            let decision = election.decide(RULES);
            prop_assert!(!election.is_settled() || decision.is_none());
            let Some(decision) = decision.or_else(|| election.prefer()) else { return Ok(()) };
            let had_all = |b: &BrokerId| partition.isr.contains(b) || partition.elr.contains(b);
            prop_assert!(decision.state.isr.iter().chain(&decision.state.elr).all(had_all));
            if matches!(decision.kind, ElectionKind::Handover(_)) {
                prop_assert!(!former.contains(&partition.leader));
                former.push(partition.leader);
            }
            apply(&mut partition, &decision, 300);
        }
        prop_assert!(false, "the decisions do not end");
    }

    #[test]
    fn a_clean_election_keeps_committed_records(
        partition in partitions(), brokers in brokers(), unclean_allowed in any::<bool>(),
    ) {
        let rules = ElectionRules { unclean_allowed, ..RULES };
        let presence = |broker| brokers.get(&broker).cloned();
        let Some(decision) = PartitionElection::new(&partition, 3, presence).decide(rules) else {
            return Ok(());
        };
        let ElectionDecision { state, kind } = &decision;
        let had_all = |b: &BrokerId| partition.isr.contains(b) || partition.elr.contains(b);
        if *kind == ElectionKind::Unclean {
            prop_assert!(unclean_allowed && !partition.isr.iter().chain(&partition.elr)
                .any(|b| presence(*b).is_some_and(|p| !p.is_leaving)));
        } else {
            // Only replicas with all committed records are in sync or eligible.
            prop_assert!(state.isr.iter().chain(&state.elr).all(had_all));
        }
        prop_assert!(state.isr.is_empty() == partition.isr.is_empty()
            || partition.isr.is_empty() && state.leader.is_some(), "an empty ISR by a shrink");
        prop_assert!(state.leader.is_none_or(|leader| state.isr.contains(&leader)));
        prop_assert!(state.isr.iter().all(|b| partition.replicas.contains(b)));
        prop_assert!(state.elr.iter().all(|b| !state.isr.contains(b)));
        let rise = i32::from(*kind != ElectionKind::Isr);
        prop_assert_eq!(state.leader_epoch, partition.leader_epoch + rise);
        if state.leader != partition.leader {
            prop_assert_ne!(*kind, ElectionKind::Isr);
        }
    }

    #[test]
    fn without_the_feature_no_replica_becomes_eligible(
        partition in partitions(), brokers in brokers(),
    ) {
        let rules = ElectionRules { keeps_eligible: false, ..RULES };
        let presence = |broker| brokers.get(&broker).cloned();
        let decision = PartitionElection::new(&partition, 3, presence).decide(rules);
        if let Some(ElectionDecision { state, .. }) = decision {
            // A partition without a leader keeps those that it had.
            let is_kept = state.leader.is_none() && state.elr == partition.elr;
            prop_assert!(state.elr.is_empty() || is_kept);
        }
    }

    #[test]
    fn a_decision_needs_no_second_one(
        partition in partitions(), brokers in brokers(), unclean_allowed in any::<bool>(),
        keeps_eligible in any::<bool>(),
    ) {
        let rules = ElectionRules { unclean_allowed, keeps_eligible, ..RULES };
        let mut partition = partition;
        let presence = |broker| brokers.get(&broker).cloned();
        let election = PartitionElection::new(&partition, 3, presence);
        let decision = election.decide(rules);
        prop_assert!(!election.is_settled() || decision.is_none());
        let Some(decision) = decision else { return Ok(()) };
        apply(&mut partition, &decision, 300);
        prop_assert_eq!(PartitionElection::new(&partition, 3, presence).decide(rules), None);
    }

    #[test]
    fn a_live_replica_with_all_committed_records_leads(
        partition in partitions(), brokers in brokers(),
    ) {
        let presence = |broker| brokers.get(&broker).cloned();
        let stays = |b: &BrokerId| presence(*b).is_some_and(|p| !p.is_leaving);
        let could = partition.isr.iter().chain(&partition.elr).any(stays);
        let mut after = partition.clone();
        if let Some(decision) = PartitionElection::new(&partition, 3, presence).decide(RULES) {
            apply(&mut after, &decision, 300);
        }
        prop_assert!(!could || after.leader.is_some_and(|leader| presence(leader).is_some()));
    }

    #[test]
    fn the_preferred_leader_leads_again_without_loss(
        partition in partitions(), brokers in brokers(),
    ) {
        let presence = |broker| brokers.get(&broker).cloned();
        let Some(decision) = PartitionElection::new(&partition, 3, presence).prefer() else {
            return Ok(());
        };
        prop_assert_eq!(decision.state.leader, partition.replicas.first().copied());
        prop_assert_eq!(&decision.state.isr, &partition.isr);
        prop_assert_eq!(decision.state.leader_epoch, partition.leader_epoch + 1);
    }
}

#[test]
fn a_broker_that_awaits_keys_leads_only_if_no_other_can() {
    let partition = PartitionImage {
        replicas: ids(&[1, 2, 3]),
        isr: ids(&[1, 2, 3]),
        leader: Some(BrokerId(2)),
        state_mzxid: Zxid(100),
        ..PartitionImage::default()
    };
    let election = |live: &'static [i32], awaiting: i32| {
        PartitionElection::new(&partition, 1, move |BrokerId(id)| {
            live.contains(&id).then_some(Presence {
                broker_epoch: BrokerEpoch(50),
                awaits_keys: id == awaiting,
                ..Presence::default()
            })
        })
    };
    assert!(election(&[1, 2, 3], 1).prefer().is_none());
    assert!(election(&[1, 2, 3], 3).prefer().is_some());
    assert_eq!(election(&[1, 3], 1).decide(RULES).unwrap().state.leader, Some(BrokerId(3)));
    assert_eq!(election(&[1], 1).decide(RULES).unwrap().state.leader, Some(BrokerId(1)));
}
