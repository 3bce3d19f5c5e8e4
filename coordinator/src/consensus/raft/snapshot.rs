//! Sends snapshots to members that need entries which are no longer in memory. Snapshots are sent
//! in chunks, one at a time. The follower names the next offset, so that an interrupted transfer
//! resumes where it stopped.

use bytes::Bytes;
use ottla_common::types::MemberId;

use super::membership::is_sound;
use super::progress::ProgressState;
use super::{ChunkReceived, ChunkWanted, MessageKind, NUMBER_MAX, Raft, SnapshotMeta};

/// A snapshot that is being received.
#[derive(Debug)]
pub(crate) struct Receiving {
    from: MemberId,
    index: u64,
    term: u64,
    size: u64,
    /// How many bytes have been received.
    received: u64,
}

impl Receiving {
    fn is_whole(&self) -> bool {
        self.received == self.size
    }
}

impl Raft {
    /// The lowest index that a snapshot for another member may have: entries after it are still in
    /// memory.
    pub(crate) fn snapshot_index_min(&self) -> u64 {
        self.log.base_index()
    }

    /// Starts to send a snapshot to a member. `size` is the size of its file in bytes.
    pub fn snapshot_to_send(&mut self, to: MemberId, meta: SnapshotMeta, size: u64) {
        let (active_ms, min) = (self.now_ms, self.log.base_index());
        let Some(progress) = self.progress_of(to) else { return };
        let wanted = matches!(progress.state, ProgressState::SnapshotWanted { .. });
        if wanted && meta.index >= min && meta.index > progress.matched && size > 0 {
            progress.state = ProgressState::Snapshot { meta, size, offset: 0, active_ms };
            self.want_chunk(to);
        }
    }

    /// No snapshot exists, or it cannot be read. It is requested again later.
    pub fn snapshot_unavailable(&mut self, to: MemberId) {
        let asked_ms = self.now_ms;
        if let Some(progress) = self.progress_of(to)
            && matches!(progress.state, ProgressState::Snapshot { .. })
        {
            progress.state = ProgressState::SnapshotWanted { asked_ms };
        }
    }

    fn want_chunk(&mut self, to: MemberId) {
        let (length_max, now_ms) = (self.config.snapshot_chunk_size, self.now_ms);
        let Self { leading: Some(leading), out, .. } = self else { return };
        let Some(progress) = leading.progress.get_mut(&to) else { return };
        let ProgressState::Snapshot { meta, size, offset, active_ms } = &mut progress.state else {
            return;
        };
        *active_ms = now_ms;
        let rest = usize::try_from(size.saturating_sub(*offset)).unwrap_or(usize::MAX);
        let length = rest.min(length_max.max(1));
        let wanted = ChunkWanted { to, index: meta.index, offset: *offset, length };
        out.chunks_wanted.retain(|other| other.to != to);
        out.chunks_wanted.push(wanted);
    }

    /// Sends a chunk that the core has requested.
    pub fn send_chunk(&mut self, to: MemberId, index: u64, offset: u64, bytes: Bytes) {
        let header = self.header();
        let Self { leading: Some(leading), out, .. } = self else { return };
        let Some(progress) = leading.progress.get_mut(&to) else { return };
        if let ProgressState::Snapshot { meta, size, offset: next, .. } = &progress.state
            && (meta.index, *next) == (index, offset)
            && !bytes.is_empty()
        {
            let (meta, size) = (meta.clone(), *size);
            let kind = MessageKind::SnapshotChunk { meta, size, offset, bytes };
            out.messages.push(header.message(to, kind));
        }
    }

    /// On the leader: a follower has received a snapshot up to the offset `next`, or could not use
    /// it.
    pub(super) fn chunk_acked(&mut self, from: MemberId, acked: u64, next: u64, failed: bool) {
        let now_ms = self.now_ms;
        let Some(progress) = self.progress_of(from) else { return };
        let ProgressState::Snapshot { meta, size, offset, active_ms } = &mut progress.state else {
            return;
        };
        if meta.index != acked || next > *size {
            return;
        }
        if failed {
            progress.state = ProgressState::SnapshotWanted { asked_ms: now_ms };
            return;
        }
        if next == *offset {
            // The chunk is in flight, or will be resent after a timeout. Resending it for every
            // acknowledgement would create an endless exchange, and each duplicated message would
            // double it.
            return;
        }
        (*offset, *active_ms) = (next, now_ms);
        if next < *size {
            self.want_chunk(from);
        }
    }

    /// On the leader: stops sending a snapshot that the follower no longer needs.
    pub(super) fn snapshot_overtaken(&mut self, id: MemberId) {
        let base_index = self.log.base_index();
        let Some(progress) = self.progress_of(id) else { return };
        let overtaken = match &progress.state {
            ProgressState::SnapshotWanted { .. } => progress.matched >= base_index,
            ProgressState::Snapshot { meta, .. } => progress.matched >= meta.index,
            _ => false,
        };
        if overtaken {
            // Leaves the snapshot state, and probes right after `matched`.
            progress.probe(0);
            progress.matches(progress.matched);
        }
    }

    /// On the leader: repeats requests and chunks that were not answered in time.
    pub(super) fn tick_snapshots(&mut self) {
        let (now_ms, timeout_ms) = (self.now_ms, self.config.election_timeout_ms);
        let Self { leading: Some(leading), out, config, .. } = self else { return };
        let mut again = Vec::new();
        for (id, progress) in &mut leading.progress {
            let alive = progress.is_alive(now_ms, timeout_ms);
            match &mut progress.state {
                ProgressState::SnapshotWanted { asked_ms } if now_ms >= *asked_ms + timeout_ms => {
                    *asked_ms = now_ms;
                    out.snapshots_wanted.push(*id);
                }
                ProgressState::Snapshot { size, offset, active_ms, .. }
                    if alive && now_ms >= *active_ms + timeout_ms =>
                {
                    if offset == size {
                        // The follower is loading the snapshot, or has forgotten it. Its response
                        // to the last chunk will tell.
                        *offset = size.saturating_sub(config.snapshot_chunk_size.max(1) as u64);
                    }
                    again.push(*id);
                }
                _ => {}
            }
        }
        for id in again {
            self.want_chunk(id);
        }
    }

    /// Whether a complete snapshot is being loaded. It will replace the log.
    pub(super) fn is_installing(&self) -> bool {
        self.receiving.as_ref().is_some_and(Receiving::is_whole)
    }

    /// On a follower: handles a chunk of a snapshot.
    pub(super) fn chunk_arrived(
        &mut self,
        from: MemberId,
        meta: SnapshotMeta,
        size: u64,
        offset: u64,
        bytes: Bytes,
    ) {
        let end = offset.saturating_add(bytes.len() as u64);
        let sound = meta.index < NUMBER_MAX && meta.term <= self.hard.term;
        if bytes.is_empty() || end > size || !sound || !is_sound(&meta.membership) {
            return;
        }
        if self.is_installing() {
            return self.acknowledge_chunk(from, meta.index);
        }
        // A snapshot that contradicts a committed entry stops this member (`fork.rs`).
        if let Some(at) = self.fork_of(&meta) {
            return self.refuse_fork(from, at);
        }
        // The log already reaches the snapshot: acknowledges that instead of receiving it.
        if self.has_entry_of(&meta) {
            self.verified = self.verified.max(meta.index);
            self.follow_commit(meta.index);
            let kind = MessageKind::Appended { match_index: self.verified };
            return self.send_after_persist(from, kind);
        }
        let key = (from, meta.index, meta.term, size);
        let same = |one: &&Receiving| (one.from, one.index, one.term, one.size) == key;
        let expected = self.receiving.as_ref().filter(same).map_or(0, |one| one.received);
        if offset == expected {
            let (index, term) = (meta.index, meta.term);
            self.receiving = Some(Receiving { from, index, term, size, received: end });
            let last = end == size;
            let chunk = ChunkReceived { from, meta: meta.clone(), offset, bytes, last, size };
            self.out.chunks_received.push(chunk);
        } else if expected == 0 {
            self.receiving = None;
        }
        self.acknowledge_chunk(from, meta.index);
    }

    fn has_entry_of(&self, meta: &SnapshotMeta) -> bool {
        meta.index <= self.log.commit() || self.log.term(meta.index) == Some(meta.term)
    }

    fn acknowledge_chunk(&mut self, to: MemberId, index: u64) {
        let receiving = self.receiving.as_ref().filter(|one| one.index == index);
        let offset = receiving.map_or(0, |one| one.received);
        self.send(to, MessageKind::SnapshotAck { index, offset, failed: false });
    }

    /// The received snapshot is durable and loaded, and the log now begins after it.
    pub fn snapshot_installed(&mut self, meta: SnapshotMeta, now_ms: u64) {
        self.advance_clock(now_ms);
        self.receiving = None;
        if meta.index <= self.log.commit() {
            return;
        }
        let before = self.log.commit();
        self.log.reset(&meta);
        // Writes still in flight belong to the replaced log, and must not count as durable entries.
        self.persistence.truncate(0);
        self.hard.cluster_id = self.hard.cluster_id.or(meta.membership.cluster_id);
        self.memberships.truncate(before + 1);
        self.memberships.push(meta.index, meta.membership);
        self.memberships.forget_before(meta.index);
        self.verified = meta.index;
        if let Some(leader_id) = self.leader_id {
            self.send(leader_id, MessageKind::Appended { match_index: meta.index });
        }
    }

    /// The received snapshot cannot be used.
    pub(crate) fn snapshot_failed(&mut self, index: u64) {
        if let Some(receiving) = self.receiving.take_if(|one| one.index == index) {
            let kind = MessageKind::SnapshotAck { index, offset: 0, failed: true };
            self.send(receiving.from, kind);
        }
    }
}
