//! Whether a leader still leads while its session with the coordinators cannot be renewed.
//! This module does no I/O and reads no clock: the caller passes the time.
//!
//! The *record* is the partition's state in the coordinator's tree.
//!
//! While the session is certainly alive, no other leader can have been elected without this
//! broker's knowledge. After that, the followers provide the proof: the leader serves requests as
//! long as every replica that could replace it keeps fetching from it in its leader epoch.
//!
//! # Possible successors
//!
//! The controller elects from the ISR and the eligible replicas (ELR) in the partition's record.
//! Only the leader adds members to the record; all other writers either remove members or raise the
//! leader epoch. So the next leader is among the members of the record that this leader knows and
//! of its own pending change ([`Leadership::successors`]). This holds during reassignments too,
//! since a new replica has to join the ISR first. With `unclean.leader.election.enable`, every
//! replica could lead.
//!
//! # Committed records are safe (`acks=all`)
//!
//! A broker learns of a new leader epoch from its image of the tree before it leads in it. Its
//! images never go back, not even across restarts: it opens a session first, and its first image is
//! newer than that session. So once the next leader has begun, it reports no more positions in the
//! old leader epoch. The high watermark waits for the positions of all possible successors, and
//! therefore never passes the offset from which the next leader continues. This needs no clock.
//!
//! # Reads, `acks=0` and `acks=1`
//!
//! The leader answers these alone, so it has to know that it leads *now*, which needs a clock. The
//! arrival time of a fetch proves nothing, because the fetch may have waited in a socket while the
//! leader was suspended. Therefore each response carries the leader's time, and the next fetch
//! returns it: the follower was still following when that response was sent. If the latest time
//! that a possible successor has returned is more than [`SILENCE_MAX_MS`] ago, it may be leading by
//! now, and the leader is in doubt ([`LeadershipStatus::Doubtful`]). Followers that are suspended,
//! dead or cut off cause doubt as well. Quiet partitions do not, because fetches are held for at
//! most [`FETCH_WAIT_MAX_MS`].
//!
//! A follower that becomes the leader, or follows another one, names the new leader epoch in its
//! last fetch. The old leader then steps aside immediately ([`Leadership::step_aside`]) and
//! redirects its clients.
//!
//! # Limits
//!
//! - If that last fetch is lost too, a replaced leader serves for up to [`SILENCE_MAX_MS`] more.
//!   Reads may be stale, and records written with `acks=0` or `acks=1` are lost.
//! - A leader without any other possible successor continues without proof. Deleting its topic,
//!   forcing an unclean election, or enabling unclean elections in that time affects records that
//!   it is still acknowledging.
//! - The ISR cannot change without the coordinators. If a follower fails in that time, records with
//!   `acks=all` wait for it.

use ottla_common::types::BrokerId;

use super::{Change, Ends, Leadership};
use crate::replication::rules::settings::PartitionSettings;

/// The maximum age of the last proof that a possible successor still follows.
pub const SILENCE_MAX_MS: u64 = 1_000;

/// How long a follower's fetch may be held: half of [`SILENCE_MAX_MS`], so that the next fetch
/// arrives in time.
pub(crate) const FETCH_WAIT_MAX_MS: u64 = SILENCE_MAX_MS / 2;

/// How long a leader in doubt accepts records with `acks=all`. They are safe but, if the leader is
/// cut off from all brokers, its clients should look for the new leader instead of waiting.
const DOUBT_MAX_MS: u64 = 5_000;

/// How certain a leader is of its leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeadershipStatus {
    /// No other broker leads.
    Certain,
    /// Another broker may lead. Records with `acks=all` are still safe: they are committed only if
    /// no other broker leads.
    Doubtful,
    /// Another broker leads, or the doubt has lasted so long that clients should look for another
    /// leader.
    Replaced,
}

/// The election that ended a leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Successor {
    pub leader_epoch: i32,
    /// The new leader, if one was elected.
    pub leader: Option<BrokerId>,
}

impl Leadership {
    /// The replicas that could be elected in this leader's place; `None` if unknown, because
    /// another writer has changed the record.
    pub(crate) fn successors(&self, settings: PartitionSettings) -> Option<Vec<BrokerId>> {
        let pending = match &self.change {
            Change::None => None,
            Change::UnderWay(proposal) => Some(&proposal.state),
            Change::Overtaken => return None,
        };
        let unclean = settings.unclean_allowed.then_some(&self.replicas);
        let pending = pending.into_iter().flat_map(|state| state.isr.iter().chain(&state.elr));
        let record = self.record.isr.iter().chain(&self.record.elr);
        let all = record.chain(pending).chain(unclean.into_iter().flatten());
        let mut successors: Vec<BrokerId> =
            all.copied().filter(|id| *id != self.broker_id).collect();
        successors.sort_unstable();
        successors.dedup();
        Some(successors)
    }

    /// Determines how certain the leadership is when the session may have expired. `followed_at_ms`
    /// returns the last time, by this leader's clock, at which a replica certainly followed in this
    /// leader epoch.
    pub fn status(
        &mut self,
        now_ms: u64,
        settings: PartitionSettings,
        followed_at_ms: impl Fn(BrokerId) -> Option<u64>,
    ) -> LeadershipStatus {
        if self.successor.is_some() {
            return LeadershipStatus::Replaced;
        }
        let follows = |id: &BrokerId| {
            followed_at_ms(*id).is_some_and(|at_ms| now_ms.saturating_sub(at_ms) <= SILENCE_MAX_MS)
        };
        if self.successors(settings).is_some_and(|successors| successors.iter().all(follows)) {
            self.end_doubt();
            return LeadershipStatus::Certain;
        }
        let since_ms = *self.doubtful_since_ms.get_or_insert(now_ms);
        let is_brief = now_ms.saturating_sub(since_ms) <= DOUBT_MAX_MS;
        if is_brief { LeadershipStatus::Doubtful } else { LeadershipStatus::Replaced }
    }

    /// Notes that the leadership is certain, so that the next doubt is timed from its own start.
    pub(crate) fn end_doubt(&mut self) {
        self.doubtful_since_ms = None;
    }

    /// Advances the high watermark when the session may have expired. Returns it if it changed.
    pub fn advance_unconfirmed(&mut self, own: Ends, settings: PartitionSettings) -> Option<i64> {
        let successors = self.successors(settings)?;
        self.advance_over(own, settings, &successors)
    }

    /// Ends this leadership because a replica has reported a later leader epoch. Returns whether
    /// that is news.
    pub fn step_aside(&mut self, replica: BrokerId, successor: Successor) -> bool {
        let known = self.successor.map_or(self.leader_epoch, |known| known.leader_epoch);
        let is_news = successor.leader_epoch > known && self.replicas.contains(&replica);
        if is_news {
            self.successor = Some(successor);
        }
        is_news
    }

    /// The latest election that replicas have reported, if it ended this leadership.
    pub fn successor(&self) -> Option<Successor> {
        self.successor
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Beginning, FollowerFetch, IsrRound};
    use super::*;
    use crate::replication::rules::settings::Durability;
    use ottla_common::types::BrokerEpoch;
    use ottla_metadata::image::PartitionImage;

    const SETTINGS: PartitionSettings =
        PartitionSettings { min_insync: 1, durability: Durability::Disk, unclean_allowed: false };
    const UNCLEAN: PartitionSettings = PartitionSettings { unclean_allowed: true, ..SETTINGS };

    fn ids(numbers: &[i32]) -> Vec<BrokerId> {
        numbers.iter().copied().map(BrokerId).collect()
    }

    /// Broker 1 leads in epoch 5, with this ISR and ELR.
    fn led_by_one(isr: &[i32], elr: &[i32]) -> Leadership {
        let beginning =
            Beginning { broker_id: BrokerId(1), epoch_start_offset: 0, high_watermark: 0 };
        let (replicas, isr, elr) = (ids(&[1, 2, 3]), ids(isr), ids(elr));
        let leader = Some(BrokerId(1));
        let state =
            PartitionImage { replicas, isr, elr, leader, leader_epoch: 5, ..Default::default() };
        Leadership::begin(beginning, &state)
    }

    /// The status at 10,000 ms, if 2 and 3 last proved at these times that they follow.
    fn status(leadership: &mut Leadership, at_ms: [u64; 2]) -> LeadershipStatus {
        let followed_at_ms = |id: BrokerId| Some(if id.0 == 2 { at_ms[0] } else { at_ms[1] });
        leadership.status(10_000, SETTINGS, followed_at_ms)
    }

    #[test]
    fn it_leads_while_everybody_follows_who_could_lead() {
        let mut leadership = led_by_one(&[1, 2, 3], &[]);
        assert_eq!(status(&mut leadership, [9_000, 9_900]), LeadershipStatus::Certain);
        assert_eq!(status(&mut leadership, [8_999, 9_900]), LeadershipStatus::Doubtful);
        let in_sync_with_two = status(&mut led_by_one(&[1, 2], &[]), [9_500, 0]);
        assert_eq!(in_sync_with_two, LeadershipStatus::Certain, "3 cannot be elected");
        let eligible = status(&mut led_by_one(&[1, 2], &[3]), [9_500, 0]);
        assert_eq!(eligible, LeadershipStatus::Doubtful, "3 can");
    }

    #[test]
    fn the_only_one_who_can_lead_needs_no_proof_unless_unclean_elections_are_allowed() {
        let mut leadership = led_by_one(&[1], &[]);
        assert_eq!(leadership.status(10_000, SETTINGS, |_| None), LeadershipStatus::Certain);
        assert_eq!(leadership.status(10_000, UNCLEAN, |_| None), LeadershipStatus::Doubtful);
        let own = Ends { log_end_offset: 7, flushed_offset: 7 };
        assert_eq!(leadership.advance_unconfirmed(own, UNCLEAN), None);
        assert_eq!(leadership.advance_unconfirmed(own, SETTINGS), Some(7));
    }

    #[test]
    fn who_joins_by_a_change_under_way_could_lead() {
        let mut leadership = led_by_one(&[1, 2], &[]);
        let ends = Ends { log_end_offset: 0, flushed_offset: 0 };
        let fetch = FollowerFetch {
            broker_id: BrokerId(3),
            broker_epoch: BrokerEpoch(7),
            log_start_offset: 0,
            ends,
            now_ms: 0,
        };
        leadership.fetched(fetch, 0, Durability::Disk).unwrap();
        assert_eq!(leadership.successors(SETTINGS), Some(ids(&[2])));
        let round = IsrRound {
            now_ms: 0,
            lag_time_max_ms: 1_000,
            is_welcome: &|_, _| true,
            keeps_eligible: true,
        };
        let proposal = leadership.propose(&round, ends, SETTINGS).unwrap();
        assert_eq!(leadership.successors(SETTINGS), Some(ids(&[2, 3])));
        leadership.resolve(&proposal, super::super::Outcome::Overtaken);
        assert_eq!(leadership.successors(SETTINGS), None);
        assert_eq!(status(&mut leadership, [10_000; 2]), LeadershipStatus::Doubtful);
    }

    #[test]
    fn a_long_doubt_sends_clients_elsewhere() {
        let mut leadership = led_by_one(&[1, 2], &[]);
        let mut at = |now_ms| leadership.status(now_ms, SETTINGS, |_| None);
        assert_eq!([at(0), at(5_000)], [LeadershipStatus::Doubtful; 2]);
        assert_eq!(at(5_001), LeadershipStatus::Replaced);
        assert_eq!(leadership.status(5_002, SETTINGS, |_| Some(5_000)), LeadershipStatus::Certain);
        assert_eq!(leadership.status(9_000, SETTINGS, |_| None), LeadershipStatus::Doubtful);
    }

    #[test]
    fn a_leader_steps_aside_for_a_later_epoch_that_a_replica_names() {
        let mut leadership = led_by_one(&[1], &[]);
        let elected = |leader_epoch| Successor { leader_epoch, leader: Some(BrokerId(2)) };
        assert!(!leadership.step_aside(BrokerId(9), elected(6)), "it is no replica");
        assert!(!leadership.step_aside(BrokerId(2), elected(5)), "it is this leadership");
        assert!(leadership.step_aside(BrokerId(2), elected(7)));
        assert!(!leadership.step_aside(BrokerId(3), elected(6)), "older news");
        assert_eq!(leadership.successor(), Some(elected(7)));
        assert_eq!(leadership.status(0, SETTINGS, |_| Some(0)), LeadershipStatus::Replaced);
        let own = Ends { log_end_offset: 7, flushed_offset: 7 };
        assert_eq!(leadership.advance(own, SETTINGS), None);
    }
}
