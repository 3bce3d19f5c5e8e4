//! Lets a replica join the ISR although it is farther away than the members.
//!
//! A replica joins once it has reached the high watermark. Under a steady load, one whose reports
//! take a little longer than the members' never would. So if it keeps up with the leader, the high
//! watermark waits for it briefly, as it will once the replica is a member.

use ottla_common::types::BrokerId;

use super::{Ends, Follower, IsrRound, Leadership};

/// A replica keeps up if it has everything that the leader had this long ago.
const LAG_MAX_MS: u64 = 250;

/// How long the high watermark waits for a replica outside the ISR.
pub(crate) const AWAITED_MAX_MS: u64 = LAG_MAX_MS + 50;

/// Waits for one replica begin at least this far apart, so those that fail delay few commits.
pub(super) const AWAITED_EVERY_MS: u64 = 3_000;

/// How far a replica may be behind the leader when it joins an ISR that cannot commit.
const TAKEOVER_LAG_MAX_MS: u64 = 1_000;

impl Follower {
    fn is_worth_a_wait(&self, now_ms: u64) -> bool {
        let keeps_up = self.caught_up_at_ms.is_some_and(|at_ms| now_ms <= at_ms + LAG_MAX_MS);
        keeps_up && !self.has_left && self.next_wait_ms <= now_ms
    }
}

impl Leadership {
    /// Whether a replica has to copy more than the high watermark asks for. While that stands
    /// still, any number of records with `acks=1` may lie beyond it, and once the replica has
    /// joined, a reassignment or a rolling restart may make it the leader.
    pub(super) fn lacks_uncommitted(&self, id: BrokerId, own: Ends, now_ms: u64) -> bool {
        let keeps_up = |known: &Follower| {
            known.ends.log_end_offset >= own.log_end_offset
                || known.caught_up_at_ms.is_some_and(|at_ms| now_ms <= at_ms + TAKEOVER_LAG_MAX_MS)
        };
        self.high_watermark() < self.uncommitted_until
            && !self.followers.get(&id).is_some_and(keeps_up)
    }

    /// Whether the next [`Leadership::propose`] may begin to wait for this replica.
    pub(crate) fn should_await(&self, broker_id: BrokerId, now_ms: u64) -> bool {
        let is_ready = |known: &Follower| known.is_worth_a_wait(now_ms);
        !self.record.isr.contains(&broker_id)
            && self.followers.get(&broker_id).is_some_and(is_ready)
    }

    /// The replicas that the high watermark waits for so that they can join.
    pub(crate) fn awaited(&self) -> impl Iterator<Item = &BrokerId> {
        let followers = self.followers.iter();
        followers.filter(|(_, known)| known.awaited_until_ms.is_some()).map(|(id, _)| id)
    }

    /// Call it regularly while a replica is awaited.
    pub(crate) fn end_overdue_waits(&mut self, now_ms: u64) {
        for follower in self.followers.values_mut() {
            follower.awaited_until_ms.take_if(|until_ms| *until_ms <= now_ms);
        }
    }

    pub(super) fn update_awaited(&mut self, round: &IsrRound<'_>) {
        let now_ms = round.now_ms;
        for (id, follower) in &mut self.followers {
            let may_join = !self.record.isr.contains(id)
                && !follower.has_left
                && (round.is_welcome)(*id, follower.broker_epoch);
            if !may_join {
                follower.awaited_until_ms = None;
            } else if follower.is_worth_a_wait(now_ms) {
                follower.awaited_until_ms = Some(now_ms + AWAITED_MAX_MS);
                follower.next_wait_ms = now_ms + AWAITED_EVERY_MS;
            }
        }
    }
}
