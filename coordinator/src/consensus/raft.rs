//! The Raft algorithm without disk, network, clock or threads: a state machine that messages, time
//! and proposals advance, and whose output says what to do next. The same calls with the same seed
//! always produce the same output.
//!
//! **Beyond the paper.** A member that knows no leader sends *greetings* to ask the others for
//! their state and the membership. A member is *blank* if it has no term and no log. Its
//! [`Standing`] says whether it may vote: one that has lost its disk must not. From the responses,
//! a member with an empty folder learns whether the ensemble is new or it has lost its data, and a
//! member that was away learns who the members are now.
//!
//! **Duties of the caller.** It calls [`Raft::tick`] about every 20 ms and [`Raft::step`] for each
//! message. After one or several of these calls, it calls [`Raft::ready`] until that returns
//! `None`. For each [`Ready`]:
//!
//! 1. Send `messages` immediately, in order per peer. Messages may get lost.
//! 2. Make `hard_state` and `entries` durable. If the first entry's index is within the log on
//!    disk, truncate the log before it. Meanwhile the caller may fetch and process the next
//!    `Ready`; one flush may cover several, in their order.
//! 3. When that and everything before it is durable (immediately, if no write is in flight), send
//!    `messages_after_persist` and call [`Raft::persisted`] with the number. A number covers all
//!    lower ones. A `Ready` without `hard_state` and `entries` needs no call.
//! 4. Apply `committed` in order, and call [`Raft::applied`] from time to time. These entries are
//!    committed, and durable on this member. They include entries of the kinds `Blank` and
//!    `Membership`.
//! 5. Answer each of `reads` when the index that it names is applied.
//! 6. For each of `snapshots_wanted`, call [`Raft::snapshot_to_send`] with a snapshot at
//!    [`Raft::snapshot_index_min`] or later, taking a new one if necessary, or call
//!    [`Raft::snapshot_unavailable`]. For each of `chunks_wanted`, read the chunk and call
//!    [`Raft::send_chunk`], or `snapshot_unavailable` if it cannot be read.
//! 7. Store `chunks_received`. After the last one, and after all earlier writes are durable, make
//!    the snapshot durable, load it, replace the log with an empty one that begins after the
//!    snapshot, and call [`Raft::snapshot_installed`]; or call [`Raft::snapshot_failed`].
//! 8. Publish `role`. Proposals that are not applied when the leader changes may still be applied
//!    later, or never.
//! 9. Call [`Raft::compact`] when a snapshot of this member is durable, [`Raft::peer_unreachable`]
//!    when a connection is lost, and [`Raft::disk_stalled`] when a flush takes much longer
//!    than those of the others.
//! 10. Take `now_ms` from a monotonic clock that keeps running while the process is suspended. Pass
//!     the time of the call to [`Raft::holds_lease`] and [`Raft::request_read`].
//! 11. At a `fork`, stop for good and leave the disk unchanged.
//! 12. Accept connections from any authenticated peer of the same ensemble, even if this member
//!     does not know it yet. The core ignores unknown members itself, but for a missing leader.
//!
//! | file | subject |
//! |---|---|
//! | `election.rs` | pre-vote, votes and election timeouts |
//! | `fork.rs` | diverging histories, after members were restored from older copies |
//! | `formation.rs` | members with empty folders: a new ensemble, or lost data |
//! | `replication.rs` | replicating and committing entries |
//! | `progress.rs`, `log.rs`, `quorum.rs` | the leader's view of a follower; the log; majorities |
//! | `persistence.rs`, `sync_time.rs` | writes in flight to the disk; how long they take |
//! | `heartbeat.rs` | heartbeats, the leader's lease, the quorum check |
//! | `read_index.rs` | linearizable reads |
//! | `transfer.rs` | leadership transfer |
//! | `membership.rs`, `readmission.rs` | membership changes; members that had lost their data |
//! | `snapshot.rs` | snapshots for members that lag too far behind |

mod api;
mod election;
mod fork;
mod formation;
mod heartbeat;
mod log;
mod membership;
pub(crate) mod message;
mod persistence;
mod progress;
mod quorum;
mod read_index;
mod readmission;
mod replication;
pub mod seeded_bugs;
mod snapshot;
mod sync_time;
#[cfg(test)]
mod tests;
mod transfer;

use std::collections::BTreeMap;

pub use api::*;
use bytes::Bytes;
pub use message::{Message, MessageKind};
use ottla_common::types::{MemberId, Uuid};

use self::election::{ElectionTimer, PreVote, Votes};
use self::fork::StartupCheck;
use self::formation::Formation;
use self::heartbeat::HeartbeatStamp;
use self::log::{Log, LogPosition};
use self::membership::Memberships;
use self::persistence::Persistence;
use self::progress::Progress;
use self::read_index::PendingReads;
use self::snapshot::Receiving;
use self::sync_time::SyncTime;
use self::transfer::Transfer;
pub use crate::storage::hard_state::{HardState, Standing};
pub use crate::storage::leader_history::EntryId;
pub use crate::storage::membership::{Member, MemberRole, Membership, SnapshotMeta};
pub use crate::storage::wal_record::{Entry, EntryKind};

/// The upper limit for terms and indexes in received messages. It leaves room to increment them
/// without overflow.
const NUMBER_MAX: u64 = 1 << 62;

/// One member's raft state. See the module documentation.
#[derive(Debug)]
pub struct Raft {
    config: RaftConfig,
    hard: HardState,
    leader_id: Option<MemberId>,
    /// Present while this member asks for pre-votes.
    pre_vote: Option<PreVote>,
    /// Present while this member may still be elected in this term. It outlasts the election
    /// timeout, because a voter with a slow disk answers late.
    candidacy: Option<Votes>,
    /// Present while this member is the leader.
    leading: Option<Leading>,
    election_timer: ElectionTimer,
    formation: Formation,
    startup: StartupCheck,
    log: Log,
    memberships: Memberships,
    persistence: Persistence,
    sync_time: SyncTime,
    /// Measured at its election and while it leads, and kept for its next term. It follows the
    /// others' disks too.
    commit_time: SyncTime,
    /// The log matches that of this term's leader up to this index.
    verified: u64,
    /// The highest commit index that a leader has announced. It may be beyond this member's log.
    announced_commit: u64,
    /// The snapshot that is being received or installed.
    receiving: Option<Receiving>,
    /// The latest time that the caller passed.
    now_ms: u64,
    random: fastrand::Rng,
    /// Whether the disk was reported as stalled, and no flush has finished since.
    disk_is_stalled: bool,
    /// The output that has accumulated for the next `ready`.
    out: Ready,
    reported_role: Option<RoleChange>,
}

/// The state that only a leader has.
#[derive(Debug)]
struct Leading {
    /// All other members, including those that are leaving.
    progress: BTreeMap<MemberId, Progress>,
    /// The first index of this leader's term. Once that entry is committed, this member knows the
    /// full commit index.
    first_index: u64,
    /// The term of the entry before it.
    previous_term: u64,
    elected_ms: u64,
    /// The entry whose commit is being timed, and when it was appended.
    timed_entry: Option<(u64, u64)>,
    /// The number of the newest round of heartbeats.
    round: u64,
    /// Whether to send a round of heartbeats immediately.
    round_wanted: bool,
    heartbeat_due_ms: u64,
    /// Only responses to this round or later count for the lease.
    lease_from_round: u64,
    reads: PendingReads,
    transfer: Option<Transfer>,
}

/// The fields that all messages sent now have in common.
#[derive(Clone, Copy, Debug)]
struct Header {
    from: MemberId,
    term: u64,
    cluster_id: Option<Uuid>,
}

impl Header {
    fn message(self, to: MemberId, kind: MessageKind) -> Message {
        let Self { from, term, cluster_id } = self;
        Message { from, to, term, cluster_id, kind }
    }
}

fn is_from_leader(kind: &MessageKind) -> bool {
    matches!(
        kind,
        MessageKind::Append { .. }
            | MessageKind::Heartbeat { .. }
            | MessageKind::Committed { .. }
            | MessageKind::SnapshotChunk { .. }
    )
}

impl Raft {
    /// Restores a member from the content of its disk.
    pub fn new(config: RaftConfig, restored: Restored, now_ms: u64) -> Self {
        let Restored { hard_state, snapshot, membership, entries, committed } = restored;
        let used = hard_state.term > 0 || snapshot.is_some() || !entries.is_empty();
        let base_index = snapshot.as_ref().map_or(0, |meta| meta.index);
        let memberships = Memberships::new(base_index, membership, &entries);
        let log = Log::new(snapshot.as_ref(), entries, committed);
        let (seed, startup) = (config.seed, StartupCheck::new(now_ms + config.all_asked_ms));
        let mut raft = Self {
            config,
            hard: hard_state,
            leader_id: None,
            pre_vote: None,
            candidacy: None,
            leading: None,
            election_timer: ElectionTimer::default(),
            formation: Formation::new(now_ms),
            startup,
            verified: log.commit(),
            log,
            memberships,
            persistence: Persistence::new(hard_state),
            sync_time: SyncTime::default(),
            commit_time: SyncTime::default(),
            receiving: None,
            now_ms,
            random: fastrand::Rng::with_seed(seed),
            disk_is_stalled: false,
            announced_commit: 0,
            out: Ready::default(),
            reported_role: None,
        };
        raft.take_standing(used);
        raft.init_election_timer();
        raft
    }

    /// Advances the time. Call it about every 20 ms.
    pub fn tick(&mut self, now_ms: u64) {
        self.advance_clock(now_ms);
        self.tick_formation();
        if self.leading.is_some() {
            self.tick_leader();
        } else {
            self.tick_election();
        }
        // The followers may need less of the log than when entries were last applied.
        self.applied(self.log.applied());
    }

    fn advance_clock(&mut self, now_ms: u64) {
        self.now_ms = self.now_ms.max(now_ms);
    }

    /// Handles a message from another member.
    pub fn step(&mut self, message: Message, now_ms: u64) {
        self.advance_clock(now_ms);
        let from = message.from;
        if from == self.config.member_id || message.to != self.config.member_id {
            return;
        }
        let foreign =
            message.cluster_id.zip(self.hard.cluster_id).is_some_and(|(one, other)| one != other);
        if foreign || message.term >= NUMBER_MAX {
            return;
        }
        // Members that the others do not know yet also send greetings, to learn who the members
        // are.
        if let MessageKind::Greeting { standing, blank } = message.kind {
            return self.greeted(from, standing, blank);
        }
        if !self.knows(from) && !self.is_unknown_leader(&message) {
            return;
        }
        match message.kind {
            MessageKind::GreetingResponse { standing, blank, members } => {
                self.greeting_answered(from, standing, blank, &members);
            }
            MessageKind::PreVote { campaign_term, last_index, last_term } => {
                let last = LogPosition { index: last_index, term: last_term };
                self.asked_for_pre_vote(from, campaign_term, last);
            }
            MessageKind::Vote { last_index, last_term, transfer_round } => {
                let last = LogPosition { index: last_index, term: last_term };
                self.asked_for_vote(from, message.term, last, transfer_round);
            }
            kind => self.step_in_term(from, message.term, kind),
        }
    }

    /// Handles messages that prove that their term has begun.
    fn step_in_term(&mut self, from: MemberId, term: u64, kind: MessageKind) {
        let from_leader = is_from_leader(&kind);
        // Members that have not reached this term yet may grant a pre-vote, so their responses
        // count.
        let is_behind = term < self.hard.term;
        if is_behind && !matches!(kind, MessageKind::PreVoteResponse { .. }) {
            if from_leader {
                // A response with the newer term, so that the sender steps down.
                self.refuse_append(from, 0, LogPosition { index: 0, term: 0 });
            }
            return;
        }
        if term > self.hard.term {
            self.become_follower(term);
        }
        if from_leader {
            if !self.follow(from) {
                return;
            }
            return self.step_from_leader(from, kind);
        }
        match kind {
            MessageKind::PreVoteResponse { campaign_term, granted, committed } => {
                self.pre_vote_answered(from, campaign_term, granted, committed);
            }
            MessageKind::VoteResponse { granted } => self.vote_answered(from, granted),
            MessageKind::TimeoutNow { round } => self.handle_timeout_now(from, round),
            kind => self.step_from_follower(from, kind),
        }
    }

    fn step_from_leader(&mut self, from: MemberId, kind: MessageKind) {
        match kind {
            MessageKind::Append {
                prev_index: index,
                prev_term: term,
                prev_leadership: leadership,
                commit_index,
                entries,
            } => {
                self.append(from, EntryId { index, term, leadership }, entries);
                self.follow_commit(commit_index);
            }
            MessageKind::Heartbeat { commit_index, round, sent_ms, last_index } => {
                self.heartbeat(from, HeartbeatStamp { round, sent_ms }, last_index);
                self.follow_commit(commit_index);
            }
            MessageKind::Committed { commit_index } => self.follow_commit(commit_index),
            MessageKind::SnapshotChunk { meta, size, offset, bytes } => {
                self.chunk_arrived(from, meta, size, offset, bytes);
            }
            _ => {}
        }
    }

    fn step_from_follower(&mut self, from: MemberId, kind: MessageKind) {
        match kind {
            MessageKind::Appended { match_index } => self.appended(from, match_index),
            MessageKind::AppendRefused { committed: Some(committed), .. } => {
                self.fork_reported(from, committed);
            }
            MessageKind::AppendRefused { prev_index, hint_index, hint_term, committed: None } => {
                let hint = LogPosition { index: hint_index, term: hint_term };
                self.append_refused(from, prev_index, hint);
            }
            MessageKind::HeartbeatResponse {
                round,
                sent_ms,
                match_index,
                verified_index,
                standing,
            } => {
                let stamp = HeartbeatStamp { round, sent_ms };
                self.heartbeat_answered(from, stamp, match_index, verified_index, standing);
            }
            MessageKind::SnapshotAck { index, offset, failed } => {
                self.chunk_acked(from, index, offset, failed);
            }
            _ => {}
        }
    }

    /// Whether to accept messages from a member: it belongs to a membership in the log, is leaving,
    /// or was named by a member.
    fn knows(&self, id: MemberId) -> bool {
        let progress =
            self.leading.as_ref().is_some_and(|leading| leading.progress.contains_key(&id));
        progress || self.memberships.hold(id) || self.formation.was_introduced(id)
    }

    /// Whether a message comes from a leader of this ensemble, and this member has no other. If all
    /// members that it knows were replaced while it was away, nobody can name that leader. But the
    /// old copies of removed members have the ensemble's ID too.
    fn is_unknown_leader(&self, message: &Message) -> bool {
        let is_of_ours = message.cluster_id.is_some() && message.cluster_id == self.hard.cluster_id;
        let is_free = self.leader_id == Some(message.from) || !self.is_bound();
        is_of_ours && is_free && is_from_leader(&message.kind) && message.term >= self.hard.term
    }

    fn header(&self) -> Header {
        let HardState { term, cluster_id, .. } = self.hard;
        Header { from: self.config.member_id, term, cluster_id }
    }

    fn send(&mut self, to: MemberId, kind: MessageKind) {
        let message = self.header().message(to, kind);
        self.out.messages.push(message);
    }

    fn send_after_persist(&mut self, to: MemberId, kind: MessageKind) {
        let message = self.header().message(to, kind);
        self.out.messages_after_persist.push(message);
    }

    fn not_leader(&self) -> NotLeader {
        let leader_id = self.leader_id.filter(|leader_id| *leader_id != self.config.member_id);
        NotLeader { leader_id }
    }

    /// Steps down from any role. In a new term, also clears the vote.
    fn become_follower(&mut self, term: u64) {
        if term > self.hard.term {
            (self.hard.term, self.hard.vote) = (term, None);
            self.election_timer.heard_round = 0;
        }
        self.end_campaign();
        self.leader_id = None;
        // Only committed entries are sure to match the next leader's.
        self.verified = self.log.commit();
        if let Some(leading) = self.leading.take() {
            self.out.reads.extend(leading.reads.give_up());
            self.reset_election_timer();
        }
    }

    /// Follows `from` as the leader of this term, and restarts the election timeout. Returns false
    /// if this member is itself the leader.
    fn follow(&mut self, from: MemberId) -> bool {
        if self.leading.is_some() {
            return false;
        }
        self.end_campaign();
        if self.leader_id != Some(from) {
            self.leader_id = Some(from);
            self.verified = self.log.commit();
            self.election_timer.heard_round = 0;
        }
        self.leader_heard();
        // With a leader found, pre-votes need only a majority (`fork.rs`), and a member with an
        // empty folder knows that the ensemble is not new (`formation.rs`).
        self.startup.end();
        self.resolve_standing(from);
        true
    }

    /// Proposes commands and returns the index of the first one. During a leadership transfer this
    /// fails without naming a leader: retry when one is known.
    pub fn propose(&mut self, payloads: Vec<Bytes>, time_ms: i64) -> Result<u64, NotLeader> {
        if self.leading.as_ref().is_none_or(|leading| leading.transfer.is_some()) {
            return Err(self.not_leader());
        }
        let first_index = self.log.last_index() + 1;
        for payload in payloads {
            self.append_own(EntryKind::Command, payload, time_ms);
        }
        Ok(first_index)
    }

    /// Returns the next output. Call it until it returns `None`.
    pub fn ready(&mut self, now_ms: u64) -> Option<Ready> {
        self.advance_clock(now_ms);
        self.proceed_as_leader();
        let committed = self.log.take_committed();
        for entry in committed.iter().filter(|entry| entry.kind == EntryKind::Membership) {
            // Adopts the ensemble's ID. This and `regain_standing` can change the hard state, so
            // they precede `hand_out`.
            self.membership_is_certain(entry.index);
        }
        self.regain_standing();
        let entries = self.log.take_unpersisted();
        let hard_state = self.persistence.hand_out(self.hard);
        let role = self.role_to_report();
        let mut ready =
            Ready { committed, entries, hard_state, role, ..std::mem::take(&mut self.out) };
        let persists = ready.hard_state.is_some() || !ready.entries.is_empty();
        if !persists && self.persistence.is_idle() {
            ready.messages.append(&mut ready.messages_after_persist);
        }
        if ready == Ready::default() {
            return None;
        }
        ready.number =
            self.persistence.number(persists.then(|| self.log.last_index()), self.now_ms);
        Some(ready)
    }

    fn role_to_report(&mut self) -> Option<RoleChange> {
        let term = self.hard.term;
        let role = match &self.leading {
            Some(_) => RoleChange::Leader { term },
            None => RoleChange::Follower { term, leader_id: self.leader_id },
        };
        // A new term without a known leader is not worth reporting.
        let unknown = |role| matches!(role, RoleChange::Follower { leader_id: None, .. });
        if self.reported_role == Some(role)
            || (self.reported_role.is_some_and(unknown) && unknown(role))
        {
            return None;
        }
        self.reported_role = Some(role);
        Some(role)
    }

    /// All entries up to `index` are applied.
    pub fn applied(&mut self, index: u64) {
        let wanted_from = self.wanted_behind().unwrap_or(u64::MAX);
        self.log.applied_to(index, self.config.kept_entries_size_max, wanted_from);
    }

    /// A snapshot of this member is durable: forgets the memberships before it. Entries are freed
    /// by `applied`, not here.
    pub fn compact(&mut self, meta: &SnapshotMeta) {
        self.memberships.forget_before(meta.index);
    }

    /// The newest membership in the log, committed or not.
    pub fn membership(&self) -> &Membership {
        self.memberships.newest().1
    }

    /// The membership at an index, which must not be before the newest snapshot.
    pub fn membership_at(&self, index: u64) -> &Membership {
        self.memberships.at(index)
    }

    /// The newest entry that is committed and durable.
    pub fn settled(&self) -> Option<EntryId> {
        self.log.entry_id(self.log.settled())
    }

    /// The highest index that this member knows to be committed, whether it has the entry or not.
    pub(crate) fn ensemble_commit_index(&self) -> u64 {
        self.announced_commit.max(self.log.commit())
    }

    /// On the leader: the last term before its own in which anything can have been committed.
    pub(crate) fn previous_term(&self) -> Option<u64> {
        self.leading.as_ref().map(|leading| leading.previous_term)
    }

    pub fn status(&self) -> RaftStatus {
        let role = match (&self.leading, &self.pre_vote, &self.candidacy) {
            (Some(_), ..) => Role::Leader,
            (None, Some(_), _) => Role::PreCandidate,
            (None, None, Some(_)) => Role::Candidate,
            (None, None, None) => Role::Follower,
        };
        let progress = self.leading.iter().flat_map(|leading| &leading.progress);
        let progress = progress.map(|(id, progress)| ProgressStatus {
            member_id: *id,
            match_index: progress.matched,
            next_index: progress.next,
            state: progress.state_name(),
            acked_ms: progress.acked_ms,
            is_alive: progress.is_alive(self.now_ms, self.config.election_timeout_ms),
            silent_ms: self.now_ms.saturating_sub(progress.acked_ms.unwrap_or(progress.since_ms)),
        });
        RaftStatus {
            role,
            hard_state: self.hard,
            leader_id: self.leader_id,
            commit_index: self.log.commit(),
            applied_index: self.log.applied(),
            durable_index: self.log.durable(),
            last_index: self.log.last_index(),
            last_term: self.log.last_term(),
            membership: self.membership().clone(),
            progress: progress.collect(),
        }
    }
}
