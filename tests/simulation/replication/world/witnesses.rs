//! What a replica does about missing records and doubtful leader epochs, at its start and after an
//! election. [`is_false_epoch`], [`refetch`] and [`must_leave_elr`] are the product's; the steps
//! around them follow its `resignation` and `log_audit`.

use std::borrow::Cow;

use ottla_broker::replication::rules::refetch::{Refetch, ReplicaLosses, must_leave_elr, refetch};
use ottla_broker::replication::rules::witnesses::{is_false_epoch, is_spare_copy};

use super::*;

/// How far a leader epoch is raised above the highest one in a log.
const EPOCH_LEAP: i32 = 1000;

impl ReplicationWorld {
    /// Compares a log with the tree, before its broker registers.
    pub(super) fn audit_log(&mut self, at: usize) {
        let image = self.image();
        let Some(state) = image.topic("t").and_then(|topic| topic.partition(0)) else { return };
        let Broker { id, ref mut log, ref mut history, .. } = self.brokers[at];
        *history = LogHistory::Recovered;
        let is_lone = matches!(log.records[..], [.., before, last] if before.epoch != last.epoch);
        log.is_epoch_unconfirmed = is_lone;
        let is_false = is_lone
            && (is_false_epoch(log.last_epoch(), state, false) || is_spare_copy(id, state, false))
            && self.bug != Some(ReplicationBug::LoneEpochIsBelieved);
        let first_missing = log.missing.first().map(|range| range.first);
        if let Some(offset) = first_missing.or(is_false.then(|| log.end() - 1))
            && self.leave_unless_last(id)
        {
            self.cut_to_refetch(at, offset);
        }
        let used = self.brokers[at].log.last_epoch();
        if used > self.tree.state.leader_epoch {
            self.brokers[at].history = LogHistory::AheadOfTree;
            self.trace(|| format!("{id} raises the leader epoch above {used}"));
            let leader_epoch = used + EPOCH_LEAP;
            self.write_state(PartitionState {
                leader: None,
                leader_epoch,
                ..self.tree.state.clone()
            });
        }
    }

    pub(super) fn has_other_member(&self, id: BrokerId) -> bool {
        let PartitionState { isr, elr, .. } = &self.tree.state;
        isr.iter().chain(elr).any(|member| *member != id)
    }

    /// Leaves the ISR and the ELR if they have another member. Returns whether they have.
    fn leave_unless_last(&mut self, id: BrokerId) -> bool {
        let has_other = self.has_other_member(id);
        if has_other {
            self.resign(id);
        }
        has_other
    }

    /// Cuts a log that lacks records, if the product's rule says so for this state. Returns
    /// whether the replica has to leave the ELR before it follows a leader.
    pub(super) fn refetch_missing(&mut self, at: usize, state: &PartitionImage) -> bool {
        let Broker { id, ref log, ref role, .. } = self.brokers[at];
        let mut judged = Cow::Borrowed(state);
        if self.has_bug(ReplicationBug::CutAsMember) {
            judged.to_mut().isr.clear();
            judged.to_mut().elr.clear();
        }
        let (leader_epoch, has_leader) = match role {
            Role::Leader { leadership, .. } => (leadership.leader_epoch(), true),
            Role::Follower { epoch, leader } => (*epoch, leader.is_some()),
        };
        let replica = ReplicaLosses {
            broker_id: id,
            leader_epoch,
            has_leader,
            missing: &log.missing,
            log_end_offset: log.end(),
            is_compacted: false,
        };
        let must_leave = must_leave_elr(&replica, &judged);
        match refetch(&replica, &judged) {
            Refetch::Nothing => {}
            Refetch::FromFirstLoss => self.cut_to_refetch(at, log.missing[0].first),
            Refetch::Everything => self.cut_to_refetch(at, 0),
        }
        self.brokers[at].is_leaving_elr = must_leave;
        must_leave
    }

    /// One attempt of a replica to leave the ELR, if it has to.
    pub(super) fn leave_elr(&mut self, at: usize) {
        let Broker { id, is_leaving_elr, .. } = self.brokers[at];
        if is_leaving_elr && !self.is_cut(id.0, -1) && self.leave_unless_last(id) {
            self.brokers[at].is_leaving_elr = false;
            self.trace(|| format!("{id} leaves the ELR"));
        }
    }

    fn cut_to_refetch(&mut self, at: usize, offset: i64) {
        if let Some(offset) = self.cut_with_damage(at, offset) {
            let Broker { id, ref mut log, .. } = self.brokers[at];
            log.truncate(offset);
            self.trace(|| format!("{id} cuts its log at {offset}, to fetch the rest again"));
        }
    }
}
