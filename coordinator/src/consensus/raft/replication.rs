//! Replicates and commits entries. A leader sends entries without waiting for responses or for its
//! own disk. Entries are committed when a majority holds them durably, and an entry of the leader's
//! own term is among them.

use bytes::Bytes;
use ottla_common::types::MemberId;

use super::log::LogPosition;
use super::membership::membership_of;
use super::progress::{Probed, Progress, ProgressState};
use super::{Entry, EntryId, EntryKind, MessageKind, NUMBER_MAX, Raft, quorum};

/// For how many election timeouts the log is kept for a silent follower, which may only be
/// restarting.
const KEPT_FOR_TIMEOUTS: u64 = 30;

impl Raft {
    /// On the leader: appends an entry of its term. Timestamps never decrease.
    pub(super) fn append_own(&mut self, kind: EntryKind, payload: Bytes, time_ms: i64) -> u64 {
        let index = self.log.last_index() + 1;
        let time_ms = self.log.last_time_ms().map_or(time_ms, |last_ms| last_ms.max(time_ms));
        self.log.push(Entry { index, term: self.hard.term, time_ms, kind, payload });
        if let Some(leading) = &mut self.leading {
            leading.timed_entry.get_or_insert((index, self.now_ms));
        }
        index
    }

    /// On the leader: sends entries and commit indexes to all members that can receive them.
    pub(super) fn send_appends(&mut self) {
        let header = self.header();
        let Self { leading: Some(leading), log, out, config, now_ms, .. } = self else { return };
        let (last_index, commit_index) = (log.last_index(), log.commit());
        for (id, progress) in &mut leading.progress {
            while progress.may_send(last_index, config.appends_in_flight_max) {
                let prev_index = progress.next - 1;
                let Some(prev_term) = log.term(prev_index) else {
                    progress.state = ProgressState::SnapshotWanted { asked_ms: *now_ms };
                    out.snapshots_wanted.push(*id);
                    break;
                };
                let entries = log.slice(progress.next, config.append_size_max);
                progress.sent(entries.len() as u64, commit_index, *now_ms);
                let kind = MessageKind::Append {
                    prev_index,
                    prev_term,
                    prev_leadership: log.entry_id(prev_index).map_or(0, |prev| prev.leadership),
                    commit_index,
                    entries,
                };
                out.messages.push(header.message(*id, kind));
            }
            if progress.wants_commit(commit_index) {
                progress.commit_sent = commit_index;
                out.messages.push(header.message(*id, MessageKind::Committed { commit_index }));
            }
        }
    }

    /// Returns the lowest index after which a recently heard follower still needs entries from
    /// memory. `None` if there is no such follower, or if the entries it needs are gone already.
    pub(super) fn wanted_behind(&self) -> Option<u64> {
        let timeout_ms = KEPT_FOR_TIMEOUTS * self.config.election_timeout_ms;
        let base_index = self.log.base_index();
        let progress = self.leading.iter().flat_map(|leading| leading.progress.values());
        let heard = progress.filter(|progress| progress.is_alive(self.now_ms, timeout_ms));
        let wanted = heard.map(|progress| match &progress.state {
            // It will not receive a snapshot older than this.
            ProgressState::SnapshotWanted { .. } => base_index,
            ProgressState::Snapshot { meta, .. } => meta.index,
            ProgressState::Probe { .. } | ProgressState::Replicate { .. } => progress.matched,
        });
        wanted.filter(|index| *index >= base_index).min()
    }

    /// Tells the leader that the log does not match at `prev_index`, and where to try again.
    pub(super) fn refuse_append(&mut self, to: MemberId, prev_index: u64, hint: LogPosition) {
        let LogPosition { index: hint_index, term: hint_term } = hint;
        let kind =
            MessageKind::AppendRefused { prev_index, hint_index, hint_term, committed: None };
        self.send(to, kind);
    }

    /// On a follower: handles entries from the leader.
    pub(super) fn append(&mut self, from: MemberId, prev: EntryId, entries: Vec<Entry>) {
        let EntryId { index: prev_index, term: prev_term, .. } = prev;
        if self.is_installing() || !is_sound(prev, self.hard.term, &entries) {
            return;
        }
        let is_other = self.log.contradicts(prev);
        if is_other && prev_index <= self.log.commit() {
            // The leader contradicts a committed entry: this member stops (`fork.rs`).
            return self.refuse_fork(from, prev_index);
        }
        if is_other || prev_index > self.log.last_index() {
            let from_index = prev_index.min(self.log.last_index());
            // A conflict within one term means that the term had two leaders, after a restore. None
            // of its entries can match then.
            let is_same_term = self.log.term(prev_index) == Some(prev_term);
            let term = if is_same_term { prev_term.saturating_sub(1) } else { prev_term };
            let hint = self.log.newest_not_above(from_index, term);
            return self.refuse_append(from, prev_index, hint);
        }
        let end = prev_index + entries.len() as u64;
        let first_new = entries.iter().find(|entry| !self.log.holds(entry));
        if let Some(first_new) = first_new.map(|entry| entry.index) {
            if first_new <= self.log.commit() {
                return self.refuse_fork(from, first_new);
            }
            self.replace_from(first_new, entries);
        }
        self.verified = self.verified.max(end);
        let kind = MessageKind::Appended { match_index: self.verified };
        self.send_after_persist(from, kind);
    }

    /// Replaces the log from index `first` on.
    fn replace_from(&mut self, first: u64, entries: Vec<Entry>) {
        if first <= self.log.last_index() {
            self.log.truncate(first);
            self.persistence.truncate(first);
            self.memberships.truncate(first);
        }
        for entry in entries.into_iter().filter(|entry| entry.index >= first) {
            if entry.kind == EntryKind::Membership
                && let Some(membership) = membership_of(&entry)
            {
                self.memberships.push(entry.index, membership);
            }
            self.log.push(entry);
        }
    }

    /// On a follower: advances the commit index, but only as far as its log is known to match the
    /// leader's.
    pub(super) fn follow_commit(&mut self, commit_index: u64) {
        self.announced_commit = self.announced_commit.max(commit_index);
        self.log.commit_to(commit_index.min(self.verified));
    }

    /// On the leader: a follower's log matches up to `match_index`.
    pub(super) fn appended(&mut self, from: MemberId, match_index: u64) {
        let last_index = self.log.last_index();
        let Some(progress) = self.progress_of(from) else { return };
        if match_index > last_index {
            return;
        }
        let news = progress.matches(match_index);
        // Ends a snapshot transfer that this acknowledgement makes unnecessary.
        self.snapshot_overtaken(from);
        if news {
            self.advance_commit();
        }
    }

    /// On the leader: a follower's log does not match at `prev_index`.
    pub(super) fn append_refused(&mut self, from: MemberId, prev_index: u64, hint: LogPosition) {
        let Self { leading: Some(leading), log, .. } = self else { return };
        let Some(progress) = leading.progress.get_mut(&from) else { return };
        // Whether the refusal answers what is being sent now, and is not a late one.
        let current = match &progress.state {
            ProgressState::Probe { .. } => prev_index == progress.next - 1,
            ProgressState::Replicate { .. } => prev_index > progress.matched,
            _ => false,
        };
        // Whether the follower denies entries that it has acknowledged.
        let is_known = prev_index == progress.matched && hint.index < progress.matched;
        if current && is_known && progress.refuses_what_it_had() {
            tracing::warn!(
                member_id = %from,
                acknowledged = progress.matched,
                last_index = hint.index,
                "a member has lost records that it had acknowledged, and receives them again"
            );
            return progress.lost_all_behind(hint.index);
        }
        if current && prev_index > 0 {
            let equal = log.newest_not_above(hint.index.min(prev_index - 1), hint.term).index;
            // The follower's log may end at an entry that is no longer in memory. Then it needs a
            // snapshot.
            let equal = if hint.index < log.base_index() { hint.index } else { equal };
            progress.refused_at(equal.min(prev_index - 1) + 1);
        }
    }

    pub(super) fn progress_of(&mut self, id: MemberId) -> Option<&mut Progress> {
        self.leading.as_mut().and_then(|leading| leading.progress.get_mut(&id))
    }

    /// On the leader: commits what a majority holds durably.
    pub(super) fn advance_commit(&mut self) {
        let Some(leading) = &self.leading else { return };
        let own_id = self.config.member_id;
        let own = self.log.durable();
        let index = quorum::reached(self.membership(), |id| {
            let matched = leading.progress.get(&id).map_or(0, |progress| progress.matched);
            if id == own_id { own } else { matched }
        });
        // Entries of earlier terms are never committed by counting replicas (Raft, 5.4.2).
        if self.log.term(index) != Some(self.hard.term) {
            return;
        }
        let Some(before) = self.log.commit_to(index) else { return };
        if let Some(leading) = &mut self.leading
            && let Some((_, since_ms)) = leading.timed_entry.take_if(|(timed, _)| *timed <= index)
        {
            self.commit_time.observe(self.now_ms - since_ms, self.now_ms);
        }
        let membership_index = self.memberships.newest().0;
        if membership_index > before && membership_index <= self.log.commit() {
            self.membership_committed();
        }
    }

    /// The connection to a member is lost, and with it all messages in flight.
    pub(crate) fn peer_unreachable(&mut self, peer: MemberId) {
        let now_ms = self.now_ms;
        if self.election_timer.awaited == Some(peer) {
            // That is no pause, so it is not worth waiting for.
            self.election_timer.campaigns_from_ms = 0;
        }
        if let Some(progress) = self.progress_of(peer) {
            match &mut progress.state {
                ProgressState::Replicate { .. } => {
                    progress.probe(0);
                    // Sends nothing until the member answers a heartbeat.
                    let end = progress.next - 1;
                    let sent = Some(Probed { sent_ms: now_ms, end });
                    progress.state = ProgressState::Probe { sent };
                }
                // The chunk in flight is sent again when the member answers.
                ProgressState::Snapshot { active_ms, .. } => *active_ms = 0,
                _ => {}
            }
        }
    }
}

/// Whether received entries can come from a leader of this term: consecutive indexes, terms that
/// never decrease, and valid memberships.
fn is_sound(prev: EntryId, term: u64, entries: &[Entry]) -> bool {
    if prev.index >= NUMBER_MAX {
        return false;
    }
    let mut before = prev.term;
    let follow = (prev.index + 1..).zip(entries).all(|(index, entry)| {
        let rising = entry.term >= before && entry.index == index;
        before = entry.term;
        let sound = entry.kind != EntryKind::Membership || membership_of(entry).is_some();
        rising && sound
    });
    follow && before <= term
}
