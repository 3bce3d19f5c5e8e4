//! How a leader knows that it still leads: from its session, or without one from its followers'
//! fetches. The rule is the product's ([`Leadership::status`]); this file collects its inputs.

use super::*;

/// The product's timeouts are made for seconds. Here everything happens five times as fast.
const PACE: u64 = 5;

impl ReplicationWorld {
    /// Whether a broker's session is certainly alive. For a leader it must be the session in which
    /// it was elected.
    pub(super) fn has_session(&self, at: usize) -> bool {
        let broker = &self.brokers[at];
        let is_elected_in_it = match &broker.role {
            Role::Leader { broker_epoch, .. } => broker.broker_epoch == Some(*broker_epoch),
            Role::Follower { .. } => true,
        };
        is_elected_in_it && broker.lease_until > self.now
    }

    /// Whether a broker may act as the leader, as far as it knows.
    pub(super) fn leadership_status(&mut self, at: usize) -> LeadershipStatus {
        let has_session = self.has_session(at);
        let one_is_enough = self.has_bug(ReplicationBug::OneProofIsEnough);
        if self.has_bug(ReplicationBug::NoProof)
            && matches!(self.brokers[at].role, Role::Leader { .. })
        {
            return LeadershipStatus::Certain;
        }
        let (now, settings) = (self.now, self.settings);
        let broker = &mut self.brokers[at];
        let Role::Leader { leadership, .. } = &mut broker.role else {
            return LeadershipStatus::Replaced;
        };
        // A successor is a later leader epoch that a follower has reported.
        if leadership.successor().is_none() && has_session {
            return LeadershipStatus::Certain;
        }
        let epoch = leadership.leader_epoch();
        let proofs = broker.proofs.iter().filter(|(_, (fetched_in, _))| *fetched_in == epoch);
        let proofs: BTreeMap<BrokerId, u64> =
            proofs.map(|(id, (_, at))| (*id, at * PACE)).collect();
        let followed_at_ms = |id| match one_is_enough {
            true => proofs.values().max().copied(),
            false => proofs.get(&id).copied(),
        };
        leadership.status(now * PACE, settings, followed_at_ms)
    }

    /// Records a fetch: the follower was still following when the leader sent the response before
    /// it.
    pub(super) fn note_proof(
        &mut self,
        at: usize,
        follower: BrokerId,
        epoch: i32,
        had_answer_of: Option<u64>,
    ) {
        let arrives = self.has_bug(ReplicationBug::ArrivalIsProof).then_some(self.now);
        let Some(followed_at) = arrives.or(had_answer_of) else { return };
        let proof = self.brokers[at].proofs.entry(follower).or_insert((epoch, followed_at));
        *proof = (epoch, proof.1.max(followed_at));
    }

    /// A follower that sees a new leader epoch tells its old leader that it leaves.
    pub(super) fn leave(&mut self, at: usize, state: &PartitionImage) {
        let from = self.brokers[at].id;
        let Role::Follower { epoch, leader: Some(old) } = self.brokers[at].role else { return };
        let is_silent = self.rng.u8(..) < self.rates.silent_leaves;
        let is_connected = self.now >= self.faults_until || !is_silent;
        if state.leader_epoch > epoch && is_connected {
            let leader_epoch = state.leader_epoch;
            let successor = Successor { leader_epoch, leader: state.leader };
            self.send(from.0, old.0, Event::Left { from, to: old, successor });
        }
    }

    /// The old leader learns that a follower has left.
    pub(super) fn left(&mut self, from: BrokerId, to: BrokerId, successor: Successor) {
        let Some(broker) = self.brokers.iter_mut().find(|broker| broker.id == to) else { return };
        if let Role::Leader { leadership, .. } = &mut broker.role
            && broker.runs
            && leadership.step_aside(from, successor)
        {
            self.trace(|| format!("{to} hears from {from} of epoch {}", successor.leader_epoch));
        }
    }

    /// The starts of later leader epochs, in order.
    fn later(&self, epoch: i32) -> impl Iterator<Item = (&i32, &EpochStart)> {
        self.leaders.range(epoch + 1..)
    }

    /// A leader in `LeadershipStatus::Certain` serves readers and accepts records. Without a
    /// session it may do so for at most `SILENCE_MAX_MS` after the next leader has started.
    pub(super) fn check_leadership_status(&mut self, at: usize) -> Result<(), BrokenInvariant> {
        if self.leadership_status(at) != LeadershipStatus::Certain || self.has_session(at) {
            return Ok(());
        }
        let (id, now) = (self.brokers[at].id, self.now);
        let Role::Leader { leadership, .. } = &self.brokers[at].role else { return Ok(()) };
        let epoch = leadership.leader_epoch();
        let is_late = |start: &EpochStart| start.at + SILENCE_MAX_MS / PACE < now;
        if let Some((later, start)) = self.later(epoch).find(|(_, start)| is_late(start)) {
            let what = format!("{id} serves in epoch {epoch} long after epoch {later}: {start:?}");
            return Err(BrokenInvariant { invariant: "a replaced leader stops in time", what });
        }
        Ok(())
    }

    /// Only one leader commits at an offset: an earlier leader commits nothing from the start
    /// offset of a later one on. A mirror that was cut starts lower on purpose.
    pub(super) fn check_commit(
        &self,
        at: usize,
        epoch: i32,
        offset: i64,
    ) -> Result<(), BrokenInvariant> {
        let id = self.brokers[at].id;
        match self.later(epoch).find(|(_, start)| start.from < offset && !self.has_given_up()) {
            None => Ok(()),
            Some((later, start)) => {
                let what = format!(
                    "{id} commits up to {offset} in epoch {epoch}, though epoch {later} has \
                     started: {start:?}"
                );
                Err(BrokenInvariant { invariant: "one leader commits per offset", what })
            }
        }
    }
}
