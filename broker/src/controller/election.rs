//! Leader election: decides a partition's leader and ISR when brokers come and go. Pure: takes the
//! partition's state and the registered brokers, returns the new state.
//!
//! The rules:
//! 1. A broker leaves the ISR if it is gone, is shutting down, or registered after the state was
//!    written (it restarted, perhaps too quickly to be noticed). It rejoins through its leader once
//!    it has caught up. The last member stays until another replica is elected. Members that leave
//!    while the ISR falls below `min.insync.replicas` become eligible leader replicas (ELR,
//!    KIP-966; see [`eligible_after`]).
//! 2. As long as the leader stays, its leader epoch stays, whatever happens to the ISR.
//! 3. If the leader is gone or has restarted, the first live ISR member in replica order leads; if
//!    there is none, the first live eligible replica; if there is none and unclean election is
//!    allowed, any live replica (records may be lost), with replicas that a reassignment is adding
//!    last. Otherwise the partition has no leader and keeps its ISR, so that a member can lead
//!    later.
//! 4. A leader that is shutting down hands over to another ISR member; if there is none, it leads
//!    until it is gone.
//! 5. A registration does not prove that a broker runs: its session outlives it. So members that
//!    leave become eligible also if the rest is not a majority of the replicas. They stay so until
//!    the leader, which commits nothing meanwhile, shows that it runs by clearing the ELR.
//! 6. A leader hands over to an ISR member that is clearly fitter: see [`fitness`](super::fitness).
//!    If it has too few members to commit, it also hands over to a fitter eligible replica that
//!    cannot reach it. Among the candidates of any election, the fitter ones come first.
//! 7. A follower whose disk hangs or is full, or that cannot reach its leader, leaves the ISR if
//!    enough members remain.
//!
//! With `eligible.leader.replicas.version` 0, no replica becomes eligible.
//!
//! Unless rule 3 finds an ISR member that has been running, the controller compares the replicas'
//! logs before it writes the decision (`recoveries`). Rule 6 does not compare, since the leader
//! that is to hand over would win. Instead an eligible replica has to vouch for its log.

use ottla_common::cluster_tree::{Condition, DiskCondition, PartitionState};
use ottla_common::types::BrokerId;
use ottla_metadata::eligible::{InSyncAndEligible, eligible_after};
use ottla_metadata::image::PartitionImage;

use super::fitness::{Fitness, HandoverReason, Presence};

/// The topic configs and features that elections depend on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ElectionRules {
    /// `min.insync.replicas`, as configured.
    pub min_insync_replicas: usize,
    pub unclean_allowed: bool,
    /// Whether the cluster keeps eligible leader replicas.
    pub keeps_eligible: bool,
}

impl ElectionRules {
    /// Members that leave an ISR of fewer than this many become eligible.
    pub(crate) fn eligible_below(self) -> usize {
        if self.keeps_eligible { self.min_insync_replicas } else { 0 }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ElectionKind {
    /// Only the ISR or the eligible replicas change.
    Isr,
    /// An ISR member is elected.
    Clean,
    /// A fitter replica takes over from a leader that still runs.
    Handover(HandoverReason),
    /// An eligible leader replica is elected: it is outside the ISR but has all committed records.
    Eligible,
    /// The replica with the most complete log is elected, after the logs were compared.
    MostComplete,
    /// A replica is elected that may lack committed records.
    Unclean,
    /// The partition loses its leader.
    Nobody,
    /// The preferred leader is elected again.
    Preferred,
    /// The leader hands over, so that a reassignment can remove its replica.
    Reassigned,
}

impl ElectionKind {
    /// Whether nothing has failed, so that the election can wait for the new leader to catch up.
    pub(super) fn is_planned(self) -> bool {
        matches!(self, Self::Preferred | Self::Reassigned)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ElectionDecision {
    pub state: PartitionState,
    pub kind: ElectionKind,
}

/// A partition and the brokers that may lead it.
pub struct PartitionElection<'a, P> {
    partition: &'a PartitionImage,
    /// Looks up a broker's registration; `None` if it is gone.
    presence: P,
    controller_epoch: i32,
}

impl<'a, P: Fn(BrokerId) -> Option<Presence>> PartitionElection<'a, P> {
    /// `controller_epoch` goes into the new state.
    pub fn new(partition: &'a PartitionImage, controller_epoch: i32, presence: P) -> Self {
        Self { partition, presence, controller_epoch }
    }

    /// Whether no change is needed, whatever the topic's configs say. Cheap: most partitions stop
    /// here.
    pub fn is_settled(&self) -> bool {
        let PartitionImage { replicas, leader, isr, elr, .. } = self.partition;
        let member = |broker: &BrokerId| {
            self.stays_in_sync(*broker)
                && self.is_replica(*broker)
                && !self.disk(*broker).is_failing()
        };
        let mut live = replicas.iter().filter_map(|broker| (self.presence)(*broker));
        elr.is_empty()
            && leader.is_some_and(|l| isr.contains(&l))
            && isr.iter().all(member)
            && !live.any(|presence| presence.impairments.has_failure())
    }

    /// Applies the rules. Returns the new state, or `None` if nothing needs to change.
    pub fn decide(&self, rules: ElectionRules) -> Option<ElectionDecision> {
        match self.partition.leader.filter(|leader| self.is_valid_leader(*leader)) {
            Some(leader) => self.keep_or_hand_over(leader, rules),
            None => self.elect(rules),
        }
    }

    /// The state with the preferred leader elected, or `None` if it leads already or cannot lead.
    /// To a leader that lacks a service, any replica is preferred that lacks none.
    pub fn prefer(&self) -> Option<ElectionDecision> {
        // Without a leader, the logs may have to be compared first.
        let leader = self.partition.leader?;
        let can_lead = |id: &BrokerId| {
            *id != leader
                && self.is_available(*id)
                && self.partition.isr.contains(id)
                && self.fitness(*id).may_replace(self.fitness(leader))
        };
        let lacks_service = |id| (self.presence)(id).is_some_and(|presence| presence.lacks_service);
        let mut replicas = self.partition.replicas.iter().copied();
        let preferred = if lacks_service(leader) {
            replicas.find(|id| can_lead(id) && !lacks_service(*id))?
        } else {
            replicas.next().filter(can_lead)?
        };
        let isr = self.partition.isr.clone();
        Some(self.decision(
            ElectionKind::Preferred,
            Some(preferred),
            isr,
            self.partition.elr.clone(),
        ))
    }

    /// The state in which one of these replicas takes over, such as those that a reassignment
    /// keeps. `None` if none can, or if it would hand back at once.
    pub(crate) fn pass_to(&self, kept: &[BrokerId]) -> Option<ElectionDecision> {
        let PartitionImage { leader, isr, elr, .. } = self.partition;
        let leader = leader.filter(|leader| !kept.contains(leader))?;
        let next = self
            .first_replica(|b| kept.contains(&b) && isr.contains(&b) && self.stays_in_sync(b))
            .filter(|next| self.fitness(*next).yields_to(self.fitness(leader)).is_none())?;
        Some(self.decision(ElectionKind::Reassigned, Some(next), isr.clone(), elr.clone()))
    }

    fn keep_or_hand_over(
        &self,
        leader: BrokerId,
        rules: ElectionRules,
    ) -> Option<ElectionDecision> {
        let isr = &self.partition.isr;
        let in_sync = self.members(|b| self.stays_in_sync(b));
        if !self.is_available(leader)
            && let Some(next) = self.first_replica(|b| in_sync.contains(&b))
        {
            let elr = self.eligible(&in_sync, rules);
            return Some(self.decision(ElectionKind::Clean, Some(next), in_sync, elr));
        }
        if let Some(decision) = self.hand_over(leader, in_sync, rules) {
            return Some(decision);
        }
        let kept = self.members(|b| b == leader || self.stays_in_sync(b));
        let kept = self.without_failing(kept, leader, rules);
        let elr = self.eligible(&kept, rules);
        if kept == *isr && is_same_set(&elr, &self.partition.elr) {
            return None;
        }
        Some(self.decision(ElectionKind::Isr, Some(leader), kept, elr))
    }

    /// Rule 6.
    fn hand_over(
        &self,
        leader: BrokerId,
        in_sync: Vec<BrokerId>,
        rules: ElectionRules,
    ) -> Option<ElectionDecision> {
        let own = self.fitness(leader);
        let reason = |candidate| own.yields_to(self.fitness(candidate));
        let is_locked_out = |broker| {
            in_sync.len() < self.needed(rules)
                && self.partition.elr.contains(&broker)
                && self.is_available(broker)
                && (self.presence)(broker).is_some_and(|presence| presence.vouches_for_log)
                && self.link(broker, leader) == Condition::Failed
        };
        let member = self.first_replica(|b| in_sync.contains(&b) && reason(b).is_some());
        let eligible = || self.first_replica(|b| is_locked_out(b) && reason(b).is_some());
        let next = member.or_else(eligible)?;
        let isr = member.map_or(vec![next], |next| self.without_failing(in_sync, next, rules));
        let elr = self.eligible(&isr, rules);
        Some(self.decision(ElectionKind::Handover(reason(next)?), Some(next), isr, elr))
    }

    /// `isr` without the followers that hold up the leader, if enough members remain (rule 7).
    fn without_failing(
        &self,
        isr: Vec<BrokerId>,
        leader: BrokerId,
        rules: ElectionRules,
    ) -> Vec<BrokerId> {
        let mut rest = isr.clone();
        rest.retain(|broker| !self.disk(*broker).yields_to(self.disk(leader)));
        // A leader that no majority reaches may be dead, and its followers are then needed.
        let reaching = isr.iter().filter(|id| self.link(**id, leader) == Condition::Working);
        if reaching.count() > isr.len() / 2 {
            rest.retain(|broker| self.link(*broker, leader) != Condition::Failed);
        }
        if rest.len() >= self.needed(rules) { rest } else { isr }
    }

    /// The smallest ISR that commits.
    fn needed(&self, rules: ElectionRules) -> usize {
        rules.min_insync_replicas.min(self.partition.replicas.len())
    }

    fn elect(&self, rules: ElectionRules) -> Option<ElectionDecision> {
        let mut members = self.members(|b| self.stays_in_sync(b));
        // If all live members have restarted, they are still the ones with all committed records.
        if members.is_empty() {
            members = self.members(|b| self.is_available(b));
        }
        if let Some(leader) = self.first_replica(|b| members.contains(&b)) {
            let elr = self.eligible(&members, rules);
            return Some(self.decision(ElectionKind::Clean, Some(leader), members, elr));
        }
        let elr = &self.partition.elr;
        if let Some(leader) = self.first_replica(|b| elr.contains(&b) && self.is_available(b)) {
            let elr = self.eligible(&[leader], rules);
            return Some(self.decision(ElectionKind::Eligible, Some(leader), vec![leader], elr));
        }
        if rules.unclean_allowed
            && let Some(leader) = self.unclean_leader()
        {
            return Some(self.decision(
                ElectionKind::Unclean,
                Some(leader),
                vec![leader],
                Vec::new(),
            ));
        }
        // Nothing to write if the partition already has no leader.
        self.partition.leader?;
        Some(self.decision(ElectionKind::Nobody, None, self.partition.isr.clone(), elr.clone()))
    }

    fn decision(
        &self,
        kind: ElectionKind,
        leader: Option<BrokerId>,
        isr: Vec<BrokerId>,
        elr: Vec<BrokerId>,
    ) -> ElectionDecision {
        let leader_epoch = self.partition.leader_epoch + i32::from(kind != ElectionKind::Isr);
        let unclean_epoch = match kind {
            ElectionKind::Unclean => Some(leader_epoch),
            _ => self.partition.unclean_epoch,
        };
        let controller_epoch = self.controller_epoch;
        let state =
            PartitionState { leader, leader_epoch, isr, controller_epoch, elr, unclean_epoch };
        ElectionDecision { state, kind }
    }

    /// The eligible leader replicas after the ISR changes to `isr` (rules 1 and 5).
    fn eligible(&self, isr: &[BrokerId], rules: ElectionRules) -> Vec<BrokerId> {
        if !rules.keeps_eligible {
            return Vec::new();
        }
        let PartitionImage { replicas, isr: old_isr, elr, .. } = self.partition;
        let old = InSyncAndEligible { isr: old_isr, elr };
        let majority = replicas.len() / 2 + 1;
        eligible_after(old, isr, rules.min_insync_replicas.max(majority), replicas)
    }

    /// The leader of an unclean election: a live replica from before the current reassignment, or
    /// else one that the reassignment adds and that may have no records yet.
    fn unclean_leader(&self) -> Option<BrokerId> {
        let is_added = |broker| self.partition.adding.contains(&broker);
        let existing = self.first_replica(|b| self.is_available(b) && !is_added(b));
        existing.or_else(|| self.first_replica(|b| self.is_available(b)))
    }

    /// The ISR members that are replicas and satisfy `condition`, in the order of the ISR.
    fn members(&self, condition: impl Fn(BrokerId) -> bool) -> Vec<BrokerId> {
        let isr = self.partition.isr.iter().copied();
        isr.filter(|broker| self.is_replica(*broker) && condition(*broker)).collect()
    }

    /// The fittest, and of those the first in replica order.
    fn first_replica(&self, condition: impl Fn(BrokerId) -> bool) -> Option<BrokerId> {
        let candidates = self.partition.replicas.iter().copied().filter(|id| condition(*id));
        candidates.min_by_key(|broker| self.fitness(*broker).rank())
    }

    fn fitness(&self, broker: BrokerId) -> Fitness {
        Fitness::of(broker, &self.partition.replicas, &self.presence)
    }

    fn link(&self, from: BrokerId, to: BrokerId) -> Condition {
        (self.presence)(from).map(|presence| presence.impairments.link_to(to)).unwrap_or_default()
    }

    fn disk(&self, broker: BrokerId) -> DiskCondition {
        (self.presence)(broker).map(|presence| presence.disk).unwrap_or_default()
    }

    fn is_replica(&self, broker: BrokerId) -> bool {
        self.partition.replicas.contains(&broker)
    }

    /// Whether the broker is live and not shutting down.
    fn is_available(&self, broker: BrokerId) -> bool {
        (self.presence)(broker).is_some_and(|presence| !presence.is_leaving)
    }

    /// Whether the broker stays in the ISR (rule 1).
    fn stays_in_sync(&self, broker: BrokerId) -> bool {
        self.is_available(broker) && self.is_same_run(broker)
    }

    /// Whether the broker is live and has not restarted since the state was written.
    fn is_same_run(&self, broker: BrokerId) -> bool {
        let written_at = self.partition.state_mzxid;
        (self.presence)(broker).is_some_and(|presence| presence.broker_epoch.began_by(written_at))
    }

    /// Whether the leader has not restarted and is in the ISR. It may be shutting down.
    fn is_valid_leader(&self, leader: BrokerId) -> bool {
        let is_member = self.is_replica(leader) && self.partition.isr.contains(&leader);
        is_member && self.is_same_run(leader)
    }
}

fn is_same_set(a: &[BrokerId], b: &[BrokerId]) -> bool {
    a.len() == b.len() && a.iter().all(|broker| b.contains(broker))
}

#[cfg(test)]
mod tests;
