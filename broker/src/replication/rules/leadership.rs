//! A leader's view of its followers: computes the high watermark, and decides which replicas join
//! or leave the ISR. Pure.
//!
//! The partition's state in the coordinator's tree is called the *record* here. This broker's image
//! may lag behind it. These are the rules and the invariants that they maintain:
//!
//! - **The record in the tree decides.** Every ISR change is a compare-and-set of the record's
//!   version. Until its outcome is known, the high watermark counts the members of both the record
//!   and the change (the *maximal* ISR), so that it is correct whichever is in force. It does not
//!   advance while the record is known to differ from the one that this leader has seen.
//! - **Strict `min.insync.replicas`** (KIP-966). The high watermark does not advance while either
//!   of the two has fewer members.
//! - **End offsets are valid in one leader epoch only.** A new leader knows no follower's end
//!   offset, and fetches with another leader epoch, or from a diverging log, never get here
//!   (KIP-320).
//! - **A replica joins** only when its end offset has reached the high watermark *and* the start of
//!   the leader epoch, and only if its broker still has the broker epoch with which it fetched
//!   (KIP-903). [`joining`] lets a distant replica get there.
//! - **Eligible replicas have all committed records** (KIP-966). While the record lists eligible
//!   replicas outside the ISR, the high watermark does not advance, however many replicas are in
//!   sync: the record has to be changed first.
//! - **A replica leaves** when it has not caught up with the leader's end for
//!   `replica.lag.time.max.ms`. A follower reports only changes, so the time for which a partition
//!   was idle does not count.
//!
//! A follower's end offset is what it has on disk or, with page-cache durability, what it has
//! written; see [`Ends`].
//!
//! [`succession`] explains how a leader knows that it still leads while the coordinators cannot be
//! reached.

mod backlog;
pub(crate) mod joining;
mod lazy_flush;
pub mod succession;

use std::collections::BTreeMap;

use ottla_common::cluster_tree::PartitionState;
use ottla_common::types::{BrokerEpoch, BrokerId};
use ottla_metadata::eligible::{InSyncAndEligible, eligible_after};
use ottla_metadata::image::PartitionImage;

use super::high_watermark::{HighWatermark, ReplicaEnds};
use super::settings::{Durability, PartitionSettings};
use succession::Successor;

/// The end of a replica's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ends {
    pub log_end_offset: i64,
    /// Everything before this offset is on disk.
    pub flushed_offset: i64,
}

impl Ends {
    /// For a follower that has not fetched yet.
    const UNKNOWN: Self = Self { log_end_offset: -1, flushed_offset: -1 };

    /// The end offset that counts with this durability.
    pub fn of(&self, durability: Durability) -> i64 {
        match durability {
            Durability::Disk => self.flushed_offset.min(self.log_end_offset),
            Durability::PageCache => self.log_end_offset,
        }
    }
}

/// The position of a follower in one fetch.
#[derive(Clone, Copy, Debug)]
pub struct FollowerFetch {
    pub broker_id: BrokerId,
    pub broker_epoch: BrokerEpoch,
    pub log_start_offset: i64,
    pub ends: Ends,
    /// By the monotonic clock.
    pub now_ms: u64,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct InSyncFollower {
    pub id: BrokerId,
    pub end_offset: i64,
}

/// Why a fetch position does not count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchRefused {
    NotAReplica,
    /// The broker has fetched with a later broker epoch already.
    StaleBrokerEpoch,
}

#[derive(Clone, Copy, Debug)]
struct Follower {
    broker_epoch: BrokerEpoch,
    log_start_offset: i64,
    ends: Ends,
    /// Since when the follower has been behind the leader's end; `None` if it has caught up.
    behind_since_ms: Option<u64>,
    /// The time of an earlier fetch, and the leader's end offset then. It stays until the follower
    /// reaches that offset, which may take several fetches if its disk is busy.
    target: Option<(u64, i64)>,
    /// The time of the last target that the follower has reached.
    caught_up_at_ms: Option<u64>,
    /// See [`joining`].
    awaited_until_ms: Option<u64>,
    next_wait_ms: u64,
    /// How far the follower's log is compacted.
    cleaned_offset: i64,
    round_trip_ms: u64,
    /// The follower was to leave the ISR and has not fetched since. Its earlier position does not
    /// let it join again.
    has_left: bool,
}

impl Follower {
    const UNHEARD: Self = Self {
        broker_epoch: BrokerEpoch::NONE,
        log_start_offset: -1,
        ends: Ends::UNKNOWN,
        behind_since_ms: None,
        target: None,
        caught_up_at_ms: None,
        awaited_until_ms: None,
        next_wait_ms: 0,
        cleaned_offset: 0,
        round_trip_ms: 0,
        has_left: false,
    };
}

/// The last known record.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Record {
    isr: Vec<BrokerId>,
    /// Eligible leader replicas: outside the ISR, but with all committed records.
    elr: Vec<BrokerId>,
    controller_epoch: i32,
    unclean_epoch: Option<i32>,
    /// The version of the node, for the compare-and-set.
    version: i32,
}

impl Record {
    fn of(state: &PartitionImage) -> Self {
        Self {
            isr: state.isr.clone(),
            elr: state.elr.clone(),
            controller_epoch: state.controller_epoch,
            unclean_epoch: state.unclean_epoch,
            version: state.state_version,
        }
    }
}

/// The inputs of one check of the ISR.
pub struct IsrRound<'a> {
    /// By the monotonic clock.
    pub now_ms: u64,
    /// `replica.lag.time.max.ms`.
    pub lag_time_max_ms: u64,
    /// Whether a broker is registered with this broker epoch, stays, and reports no failure.
    pub is_welcome: &'a dyn Fn(BrokerId, BrokerEpoch) -> bool,
    /// Whether the cluster keeps eligible leader replicas.
    pub keeps_eligible: bool,
}

/// A change to write to the record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposal {
    /// The new record.
    pub state: PartitionState,
    /// The version that the record must still have.
    pub version: i32,
    /// The joining brokers and their broker epochs.
    pub joining: Vec<(BrokerId, BrokerEpoch)>,
    pub leaving: Vec<BrokerId>,
}

/// The outcome of a proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The record was changed.
    Written,
    /// Another writer has changed the record; the image will show it.
    Overtaken,
    /// Nothing was written, for example because a joining broker is gone. A new proposal may
    /// succeed.
    Refused,
}

#[derive(Clone, Debug)]
enum Change {
    None,
    UnderWay(Proposal),
    /// The record has a version that this leader has not seen.
    Overtaken,
}

/// One leadership of a partition, from its election until the next leader epoch.
#[derive(Debug)]
pub struct Leadership {
    broker_id: BrokerId,
    leader_epoch: i32,
    epoch_start_offset: i64,
    replicas: Vec<BrokerId>,
    /// The log's end when the ISR was last found unable to commit.
    uncommitted_until: i64,
    record: Record,
    change: Change,
    followers: BTreeMap<BrokerId, Follower>,
    watermark: HighWatermark,
    /// The election that ended this leadership, until the image shows it.
    successor: Option<Successor>,
    /// Since when followers have not proven that no other broker leads.
    doubtful_since_ms: Option<u64>,
    /// See [`lazy_flush`].
    is_flush_deferred: bool,
}

/// The state of the leader's log when the leadership begins.
#[derive(Clone, Copy, Debug)]
pub struct Beginning {
    pub broker_id: BrokerId,
    /// The offset of the first record of this leader epoch.
    pub epoch_start_offset: i64,
    /// The high watermark that this replica knew as a follower.
    pub high_watermark: i64,
}

impl Leadership {
    pub fn begin(beginning: Beginning, state: &PartitionImage) -> Self {
        assert!(beginning.high_watermark <= beginning.epoch_start_offset, "{beginning:?}");
        Self {
            broker_id: beginning.broker_id,
            leader_epoch: state.leader_epoch,
            epoch_start_offset: beginning.epoch_start_offset,
            replicas: state.replicas.clone(),
            uncommitted_until: 0,
            record: Record::of(state),
            change: Change::None,
            followers: BTreeMap::new(),
            watermark: HighWatermark::new(beginning.high_watermark),
            successor: None,
            doubtful_since_ms: None,
            is_flush_deferred: false,
        }
    }

    pub fn leader_epoch(&self) -> i32 {
        self.leader_epoch
    }

    pub fn epoch_start_offset(&self) -> i64 {
        self.epoch_start_offset
    }

    /// The first offset that is not committed.
    pub fn high_watermark(&self) -> i64 {
        self.watermark.offset()
    }

    /// The members of the recorded ISR.
    pub fn isr(&self) -> &[BrokerId] {
        &self.record.isr
    }

    pub(crate) fn in_sync_followers(&self) -> Vec<InSyncFollower> {
        let known = self.record.isr.iter().filter_map(|id| Some((*id, self.followers.get(id)?)));
        known
            .map(|(id, follower)| InSyncFollower { id, end_offset: follower.ends.log_end_offset })
            .collect()
    }

    /// The in-sync followers that have not stored everything before this offset.
    pub(crate) fn followers_short_of(&self, offset: i64, durability: Durability) -> Vec<BrokerId> {
        let known = self.record.isr.iter().filter_map(|id| Some((*id, self.followers.get(id)?)));
        known.filter(|(_, it)| it.ends.of(durability) < offset).map(|(id, _)| id).collect()
    }

    /// The lowest log start offset of the followers that are in sync or about to join; -1 if one of
    /// them has not fetched yet, `None` if there are no such followers.
    pub(crate) fn lowest_follower_start(&self) -> Option<i64> {
        let joining = match &self.change {
            Change::UnderWay(proposal) => proposal.state.isr.as_slice(),
            Change::None | Change::Overtaken => &[],
        };
        let others = self.record.isr.iter().chain(joining).filter(|id| **id != self.broker_id);
        let start = |id| self.followers.get(id).map_or(-1, |follower| follower.log_start_offset);
        others.map(start).min()
    }

    /// The minimum number of in-sync replicas, whatever the outcome of a pending change.
    pub fn in_sync_count(&self) -> usize {
        match &self.change {
            Change::UnderWay(proposal) => self.record.isr.len().min(proposal.state.isr.len()),
            Change::None | Change::Overtaken => self.record.isr.len(),
        }
    }

    /// Applies a later image of the same leadership. If the image is older than this leader's own
    /// last write, only its replicas are applied. Returns the followers that another writer has
    /// removed from the ISR although their positions were known. Those positions no longer count,
    /// so the followers have to report them again.
    pub fn update(&mut self, state: &PartitionImage) -> Vec<BrokerId> {
        let mut taken_out = Vec::new();
        self.replicas.clone_from(&state.replicas);
        self.followers.retain(|broker, _| state.replicas.contains(broker));
        if state.state_version > self.record.version {
            let own = match &self.change {
                Change::UnderWay(proposal) => proposal.leaving.as_slice(),
                Change::None | Change::Overtaken => &[],
            };
            let stays = |id: &BrokerId| state.isr.contains(id) || own.contains(id);
            for id in self.record.isr.iter().filter(|id| !stays(id)) {
                let follower = self.followers.entry(*id).or_insert(Follower::UNHEARD);
                follower.has_left = true;
                taken_out.extend(follower.target.map(|_| *id));
            }
            self.record = Record::of(state);
            // A pending change either is what the image shows, or can no longer succeed.
            self.change = Change::None;
        }
        taken_out
    }

    /// Records a follower's fetch position. Returns whether its log start offset changed.
    pub fn fetched(
        &mut self,
        fetch: FollowerFetch,
        leader_end_offset: i64,
        durability: Durability,
    ) -> Result<bool, FetchRefused> {
        let FollowerFetch { broker_id, broker_epoch, log_start_offset, ends, now_ms } = fetch;
        if broker_id == self.broker_id || !self.replicas.contains(&broker_id) {
            return Err(FetchRefused::NotAReplica);
        }
        let follower = self.followers.entry(broker_id).or_insert(Follower::UNHEARD);
        if broker_epoch < follower.broker_epoch {
            return Err(FetchRefused::StaleBrokerEpoch);
        }
        if broker_epoch > follower.broker_epoch {
            // Having caught up just before a restart says nothing about the backlog since.
            follower.target = None;
        }
        follower.broker_epoch = broker_epoch;
        let start_before = std::mem::replace(&mut follower.log_start_offset, log_start_offset);
        follower.ends = ends;
        follower.has_left = false;
        let end = ends.of(durability);
        // A follower that had caught up has been behind since an append, at the latest since now.
        let mut since_ms = follower.behind_since_ms.unwrap_or(now_ms);
        if follower.target.is_none_or(|(_, end_then)| end >= end_then.min(leader_end_offset)) {
            // It has everything that the leader had at that time.
            follower.caught_up_at_ms = follower.target.map(|(at_ms, _)| at_ms);
            since_ms = since_ms.max(follower.caught_up_at_ms.unwrap_or(0));
            follower.target = Some((now_ms, leader_end_offset));
        }
        follower.behind_since_ms = (end < leader_end_offset).then_some(since_ms);
        Ok(log_start_offset != start_before)
    }

    /// Records how far a follower's log is compacted. Returns whether that has changed.
    pub(crate) fn note_cleaned(&mut self, broker_id: BrokerId, cleaned_offset: i64) -> bool {
        self.followers.get_mut(&broker_id).is_some_and(|follower| {
            std::mem::replace(&mut follower.cleaned_offset, cleaned_offset) != cleaned_offset
        })
    }

    /// How far all other replicas are compacted, in sync or not; 0 until each has reported it.
    pub(crate) fn cleaned_elsewhere(&self) -> i64 {
        let others = self.replicas.iter().filter(|id| **id != self.broker_id);
        let cleaned = |id| self.followers.get(id).map_or(0, |follower| follower.cleaned_offset);
        others.map(cleaned).min().unwrap_or(i64::MAX)
    }

    /// Whether records can currently be committed.
    pub fn commits(&self, settings: PartitionSettings) -> bool {
        self.record.elr.is_empty() && self.in_sync_count() >= settings.min_insync
    }

    /// Advances the high watermark as far as the in-sync replicas allow. Returns it if it changed.
    pub fn advance(&mut self, own: Ends, settings: PartitionSettings) -> Option<i64> {
        // The ISR is unknown. The change may have been written before another writer changed the
        // record, and a replica that joined with it may be the new leader.
        if matches!(self.change, Change::Overtaken) {
            return None;
        }
        let counted: Vec<BrokerId> = self.counted().collect();
        self.advance_over(own, settings, &counted)
    }

    /// The replicas that commits wait for. Some may occur twice.
    pub(crate) fn counted(&self) -> impl Iterator<Item = BrokerId> {
        let pending = match &self.change {
            Change::UnderWay(proposal) => proposal.state.isr.as_slice(),
            Change::None | Change::Overtaken => &[],
        };
        self.record.isr.iter().chain(pending).chain(self.awaited()).copied()
    }

    /// Advances the high watermark as far as the `counted` replicas allow.
    fn advance_over(
        &mut self,
        own: Ends,
        settings: PartitionSettings,
        counted: &[BrokerId],
    ) -> Option<i64> {
        let is_member = self.record.isr.contains(&self.broker_id);
        if !is_member || !self.record.elr.is_empty() || self.successor.is_some() {
            return None;
        }
        let others = counted.iter().filter(|id| **id != self.broker_id);
        let end = |id: &BrokerId| {
            let known = self.followers.get(id).map_or(Ends::UNKNOWN, |follower| follower.ends);
            known.of(settings.durability)
        };
        let slowest_follower = others.map(end).min();
        let ends = ReplicaEnds {
            leader_end_offset: own.of(settings.durability),
            slowest_follower_end_offset: slowest_follower,
            in_sync_count: self.in_sync_count(),
            min_insync: settings.min_insync,
        };
        self.watermark.advance(ends)
    }

    /// Whether a follower has reported this log end, and was not removed from the ISR since.
    pub fn has_position(&self, broker_id: BrokerId, log_end_offset: i64) -> bool {
        let counts = |it: &Follower| !it.has_left && it.ends.log_end_offset == log_end_offset;
        self.followers.get(&broker_id).is_some_and(counts)
    }

    /// Whether a replica that has just fetched is ready to join the ISR.
    pub(crate) fn should_join(&self, broker_id: BrokerId, durability: Durability) -> bool {
        let Some(follower) = self.followers.get(&broker_id) else { return false };
        let end = follower.ends.of(durability);
        matches!(self.change, Change::None)
            && !self.record.isr.contains(&broker_id)
            && !follower.has_left
            && end >= self.high_watermark()
            && end >= self.epoch_start_offset
    }

    /// Returns the ISR change that is due, if any and if none is pending, and marks it as pending:
    /// lagging replicas leave, and replicas that have caught up join.
    pub fn propose(
        &mut self,
        round: &IsrRound<'_>,
        own: Ends,
        settings: PartitionSettings,
    ) -> Option<Proposal> {
        self.end_overdue_waits(round.now_ms);
        if !matches!(self.change, Change::None) || !self.record.isr.contains(&self.broker_id) {
            return None;
        }
        self.update_awaited(round);
        if !self.commits(settings) {
            self.uncommitted_until = own.log_end_offset;
        }
        let leaving = self.lagging(round, own, settings.durability);
        let caught_up = |id: &BrokerId| {
            self.should_join(*id, settings.durability)
                && !self.lacks_uncommitted(*id, own, round.now_ms)
        };
        let known = self.replicas.iter().copied().filter(caught_up);
        let registrations =
            known.filter_map(|id| Some((id, self.followers.get(&id)?.broker_epoch)));
        let is_welcome = |(id, epoch): &(BrokerId, BrokerEpoch)| (round.is_welcome)(*id, *epoch);
        let joining: Vec<_> = registrations.filter(is_welcome).collect();
        let stays = self.record.isr.iter().copied().filter(|id| !leaving.contains(id));
        let isr: Vec<BrokerId> = stays.chain(joining.iter().map(|(id, _)| *id)).collect();
        assert!(isr.contains(&self.broker_id), "a leader stays in its ISR");
        assert!(joining.iter().all(|(id, _)| !leaving.contains(id)), "a replica joins and leaves");
        let elr = eligible_after(
            InSyncAndEligible { isr: &self.record.isr, elr: &self.record.elr },
            &isr,
            if round.keeps_eligible { settings.min_insync } else { 0 },
            &self.replicas,
        );
        if leaving.is_empty() && joining.is_empty() && elr == self.record.elr {
            return None;
        }
        let state = PartitionState {
            leader: Some(self.broker_id),
            leader_epoch: self.leader_epoch,
            isr,
            controller_epoch: self.record.controller_epoch,
            elr,
            unclean_epoch: self.record.unclean_epoch,
        };
        for (id, _) in &joining {
            // It may join while still behind the leader's end. Its lag as a member starts from
            // zero.
            if let Some(follower) = self.followers.get_mut(id) {
                follower.behind_since_ms = None;
                follower.awaited_until_ms = None;
            }
        }
        for id in &leaving {
            self.followers.entry(*id).or_insert(Follower::UNHEARD).has_left = true;
        }
        let proposal = Proposal { state, version: self.record.version, joining, leaving };
        self.change = Change::UnderWay(proposal.clone());
        Some(proposal)
    }

    /// The in-sync followers that have been behind the leader's end for too long. A lag that is
    /// first seen now starts now.
    fn lagging(
        &mut self,
        round: &IsrRound<'_>,
        own: Ends,
        durability: Durability,
    ) -> Vec<BrokerId> {
        let mut lagging = Vec::new();
        for id in self.record.isr.iter().filter(|id| **id != self.broker_id) {
            let follower = self.followers.entry(*id).or_insert(Follower::UNHEARD);
            if follower.ends.of(durability) >= own.log_end_offset {
                continue;
            }
            let since_ms = *follower.behind_since_ms.get_or_insert(round.now_ms);
            if round.now_ms.saturating_sub(since_ms) > round.lag_time_max_ms {
                lagging.push(*id);
            }
        }
        lagging
    }

    /// Applies the outcome of a proposal.
    pub fn resolve(&mut self, proposal: &Proposal, outcome: Outcome) {
        let is_under_way = matches!(&self.change, Change::UnderWay(own) if own == proposal);
        if !is_under_way || self.record.version != proposal.version {
            return;
        }
        self.change = match outcome {
            Outcome::Written => {
                self.record.isr.clone_from(&proposal.state.isr);
                self.record.elr.clone_from(&proposal.state.elr);
                self.record.version += 1;
                Change::None
            }
            Outcome::Overtaken => Change::Overtaken,
            // The next round proposes again; the joining broker may have a new broker epoch by
            // then.
            Outcome::Refused => Change::None,
        };
    }
}

#[cfg(test)]
mod tests;
