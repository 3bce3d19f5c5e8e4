//! The leader's view of one other member, which decides what to send to it.

use std::collections::VecDeque;

use crate::storage::hard_state::Standing;
use crate::storage::membership::SnapshotMeta;

/// After this many consecutive refusals of entries that it had acknowledged, a member is considered
/// to have lost them. Delayed responses look the same, but do not repeat as often. A wrong guess
/// only costs a snapshot.
const REFUSALS_MIN: u32 = 5;

/// The replication progress of a member.
#[derive(Debug)]
pub(crate) struct Progress {
    /// The member's log matches the leader's up to here, and is durable.
    pub matched: u64,
    /// The index of the next entry to send.
    pub next: u64,
    pub state: ProgressState,
    /// The highest commit index that was sent, unless the message got lost.
    pub commit_sent: u64,
    /// The newest round of heartbeats that the member has answered.
    pub acked_round: u64,
    /// When the newest answered heartbeat was sent, on the leader's clock.
    pub acked_ms: Option<u64>,
    /// When the leader started to track this member.
    pub since_ms: u64,
    /// The last index that was sent before the newest heartbeat.
    pub sent_at_heartbeat: u64,
    /// The value of `matched` at the newest heartbeat.
    pub matched_at_heartbeat: u64,
    /// Whether the member may vote, as last reported.
    pub standing: Option<Standing>,
    /// How often the member has refused entries that it had acknowledged, since it last accepted
    /// any.
    pub refusals: u32,
    /// The member was removed, and only receives the entries that tell it so.
    pub leaving: bool,
}

/// A message that probes where the logs diverge.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Probed {
    pub sent_ms: u64,
    /// The index of its last entry, or of the entry before it if it is empty. An acknowledgement of
    /// less belongs to an earlier message, and does not show that this one has arrived.
    pub end: u64,
}

/// How entries are sent to a member.
#[derive(Debug)]
pub(crate) enum ProgressState {
    /// It is unknown where the logs diverge: one message at a time.
    Probe {
        /// The message in flight. No other is sent until it is answered or considered lost.
        sent: Option<Probed>,
    },
    /// Entries are pipelined.
    Replicate {
        /// The last index of each unanswered message, ascending.
        in_flight: VecDeque<u64>,
    },
    /// The member lacks entries that are no longer in memory, and a snapshot was requested for it.
    SnapshotWanted {
        /// When the snapshot was last requested.
        asked_ms: u64,
    },
    /// The member is receiving a snapshot.
    Snapshot {
        meta: SnapshotMeta,
        /// The size of the file, in bytes.
        size: u64,
        /// The offset of the next chunk.
        offset: u64,
        /// When a chunk was last requested, sent or acknowledged.
        active_ms: u64,
    },
}

impl Progress {
    /// The state of a member about which nothing is known yet.
    pub(crate) fn new(next: u64, now_ms: u64) -> Self {
        Self {
            matched: 0,
            next,
            state: ProgressState::Probe { sent: None },
            commit_sent: 0,
            acked_round: 0,
            acked_ms: None,
            since_ms: now_ms,
            sent_at_heartbeat: 0,
            matched_at_heartbeat: 0,
            standing: None,
            refusals: 0,
            leaving: false,
        }
    }

    /// Whether a message with entries, or a probe, may be sent now.
    pub(crate) fn may_send(&self, last_index: u64, in_flight_max: usize) -> bool {
        match &self.state {
            ProgressState::Probe { sent } => sent.is_none(),
            ProgressState::Replicate { in_flight } => {
                self.next <= last_index && in_flight.len() < in_flight_max
            }
            ProgressState::SnapshotWanted { .. } | ProgressState::Snapshot { .. } => false,
        }
    }

    /// Whether the member needs a message for the new commit index, because no entries will carry
    /// it.
    pub(crate) fn wants_commit(&self, commit: u64) -> bool {
        matches!(self.state, ProgressState::Replicate { .. }) && self.commit_sent < commit
    }

    /// Records a message with `count` entries from `next` on.
    pub(crate) fn sent(&mut self, count: u64, commit: u64, now_ms: u64) {
        self.commit_sent = commit;
        match &mut self.state {
            ProgressState::Probe { sent } => {
                *sent = Some(Probed { sent_ms: now_ms, end: self.next - 1 + count });
            }
            ProgressState::Replicate { in_flight } if count > 0 => {
                self.next += count;
                in_flight.push_back(self.next - 1);
            }
            _ => {}
        }
    }

    /// The logs match up to `index`. Returns whether that is new.
    pub(crate) fn matches(&mut self, index: u64) -> bool {
        let news = index > self.matched;
        self.matched = self.matched.max(index);
        self.refusals = 0;
        match &mut self.state {
            ProgressState::Probe { sent } => {
                self.next = self.next.max(self.matched + 1);
                if sent.is_some_and(|sent| sent.end <= index) {
                    self.state = ProgressState::Replicate { in_flight: VecDeque::new() };
                    self.next = self.matched + 1;
                } else if news {
                    *sent = None;
                }
            }
            ProgressState::Replicate { in_flight } => {
                in_flight.retain(|last| *last > index);
                self.next = self.next.max(index + 1);
            }
            ProgressState::SnapshotWanted { .. } | ProgressState::Snapshot { .. } => {}
        }
        news
    }

    /// Starts to probe where the logs diverge, beginning at `next`, but never before `matched + 1`.
    /// Also forgets the commit index that was sent, since that message may be lost.
    pub(crate) fn probe(&mut self, next: u64) {
        self.state = ProgressState::Probe { sent: None };
        self.next = next.max(self.matched + 1);
        self.commit_sent = 0;
    }

    /// The logs diverge before the entries that were sent; they may match up to the entry before
    /// `next`. If that was probed already, the next probe waits for a heartbeat. Otherwise a member
    /// that has lost its log and refuses what it once had would cause an endless exchange.
    pub(crate) fn refused_at(&mut self, next: u64) {
        let is_probed = matches!(self.state, ProgressState::Probe { sent: Some(_) });
        if is_probed && next.max(self.matched + 1) == self.next {
            return;
        }
        self.probe(next);
    }

    /// The member refused to continue from entries that it had acknowledged. Returns whether this
    /// has happened often enough to conclude that it has lost them.
    pub(crate) fn refuses_what_it_had(&mut self) -> bool {
        self.refusals += 1;
        self.refusals >= REFUSALS_MIN
    }

    /// The member has lost all entries after `index`.
    pub(crate) fn lost_all_behind(&mut self, index: u64) {
        self.matched = self.matched.min(index);
        self.refusals = 0;
        self.probe(index.saturating_add(1));
    }

    /// Whether it answered a heartbeat that was sent less than `timeout_ms` ago.
    pub(crate) fn is_alive(&self, now_ms: u64, timeout_ms: u64) -> bool {
        self.acked_ms.is_some_and(|acked_ms| now_ms < acked_ms.saturating_add(timeout_ms))
    }

    /// The name of the state for operators.
    pub(crate) fn state_name(&self) -> &'static str {
        match self.state {
            ProgressState::Probe { .. } => "probe",
            ProgressState::Replicate { .. } => "replicate",
            ProgressState::SnapshotWanted { .. } | ProgressState::Snapshot { .. } => "snapshot",
        }
    }
}
