//! The leader's side of the pipeline. [`Window`] and [`Cursor`] are the product's.

use ottla_broker::replication::rules::pipeline::stream::{Continuation, Cursor, Sent};
use ottla_broker::replication::rules::pipeline::window::{Arrival, Window};
use ottla_broker::replication::rules::witnesses::start_for_followers;

use super::fetching::{Answer, Part, Position, Report};
use super::*;

/// `replica.fetch.wait.max.ms`.
const WAIT: u64 = 50;

/// The limit of a response, of which this partition can use [`BATCH`].
const RESPONSE: usize = 2 * BATCH;

/// The leader's state for the connection of a follower.
#[derive(Default)]
pub(super) struct Session {
    link: u64,
    window: Window,
    next_request: u64,
    /// When the oldest fetch has waited enough.
    deadline: u64,
    /// When the last response arrives.
    arrives_at: u64,
    entry: Option<Entry>,
    /// A part that a fault may deliver later.
    stray: Option<Part>,
}

#[derive(Clone, Copy)]
struct Entry {
    position: Position,
    cursor: Cursor,
    reported_at: u64,
    /// The position has reached a leader of its epoch.
    is_valid: bool,
}

impl Position {
    fn end(&self) -> LogEnd {
        LogEnd { offset: self.ends.log_end_offset, epoch: self.last_epoch }
    }
}

impl ReplicationWorld {
    /// Broker `to` handles a follower's fetch.
    pub(super) fn serve(
        &mut self,
        from: usize,
        to: BrokerId,
        request: FetchRequest,
    ) -> Result<(), BrokenInvariant> {
        let Some(at) = self.brokers.iter().position(|broker| broker.id == to && broker.runs) else {
            return Ok(());
        };
        let sessions = &mut self.brokers[at].sessions;
        if request.number == 0 && sessions.get(&from).is_none_or(|old| old.link < request.link) {
            sessions.insert(from, Session { link: request.link, ..Session::default() });
        }
        let next = sessions.get(&from).map(|session| (session.link, session.next_request));
        if next != Some((request.link, request.number)) {
            // The connection has lost a request, and will time out.
            return Ok(());
        }
        let Some(mut session) = sessions.remove(&from) else { return Ok(()) };
        let follower = self.brokers[from].id;
        match request.report {
            Report::Unchanged => {}
            Report::Forgotten => session.entry = None,
            Report::At(position) => {
                let known = session.entry.filter(|known| known.position.epoch == position.epoch);
                let since = known.filter(|_| self.has_bug(ReplicationBug::IdleTimeIsLag));
                let fetch = FollowerFetch {
                    broker_id: follower,
                    broker_epoch: request.broker_epoch,
                    log_start_offset: 0,
                    ends: position.ends,
                    now_ms: since.map_or(self.now, |known| known.reported_at),
                };
                let is_valid = self.count_position(at, fetch, position);
                if is_valid && position.has_met_damage {
                    let offset = position.ends.log_end_offset as usize;
                    self.brokers[at].log.verify(offset..offset + BATCH);
                }
                let new = Cursor::new(position.stream, position.end());
                let mut cursor = known.map_or(new, |known| known.cursor);
                cursor.report(position.stream, position.end());
                session.entry = Some(Entry { position, cursor, reported_at: self.now, is_valid });
            }
        }
        if let Some(entry) = session.entry {
            // Without a session, fetches are the leader's only evidence that it still leads.
            self.note_proof(at, follower, entry.position.epoch, request.had_answer_of);
        }
        if let Some(sent) = request.had_answer_of {
            session.window.note_echo(sent, self.now);
        }
        session.next_request += 1;
        session.window.arrive(Arrival { unanswered: request.unanswered, may_wait: true }, self.now);
        self.advance(at)?;
        self.answer(at, from, &mut session);
        self.brokers[at].sessions.insert(from, session);
        Ok(())
    }

    /// Returns false if the follower has to report its position again.
    fn count_position(&mut self, at: usize, fetch: FollowerFetch, position: Position) -> bool {
        let any_epoch = self.has_bug(ReplicationBug::CountOlderEpoch);
        let is_prefix = self.has_prefix(at, position.end());
        let Broker { role: Role::Leader { leadership, .. }, log, .. } = &mut self.brokers[at]
        else {
            return false;
        };
        let is_same =
            leadership.leader_epoch() == position.epoch && leadership.successor().is_none();
        // The follower's offsets count only if its log is a prefix of the leader's.
        let counts = (is_same && is_prefix) || any_epoch;
        (!counts || leadership.fetched(fetch, log.end(), self.settings.durability).is_ok())
            && is_same
    }

    fn has_prefix(&self, at: usize, end: LogEnd) -> bool {
        let broker = &self.brokers[at];
        is_prefix(end, broker.log.end(), |epoch| broker.end_for_follower(epoch, self.mirror_bug()))
    }

    /// Answers the held fetches of all followers, as far as they are due.
    pub(super) fn answer_all(&mut self, at: usize) {
        let mut sessions = std::mem::take(&mut self.brokers[at].sessions);
        for (from, session) in &mut sessions {
            self.answer(at, *from, session);
        }
        self.brokers[at].sessions = sessions;
    }

    fn answer(&mut self, at: usize, from: usize, session: &mut Session) {
        let follower = self.brokers[from].id;
        while session.window.next_response() < session.next_request {
            let window = &mut session.window;
            let number = window.next_response();
            let may_read = !window.has_surplus() && window.opens_at_ms() <= self.now;
            let room = window.room(RESPONSE).filter(|_| may_read);
            let entry = session.entry.as_mut();
            let part =
                entry.zip(room).map(|(entry, room)| self.read(at, follower, entry, room, number));
            let bytes = part.as_ref().map_or(0, |(_, answer)| answer.bytes());
            let is_urgent = bytes > 0 || !matches!(part, None | Some((_, Answer::Records { .. })));
            if !is_urgent && !window.has_surplus() && self.now < session.deadline {
                return;
            }
            window.answer(bytes, self.now);
            let depth = window.depth();
            session.deadline = self.now + WAIT;
            let parts = self.garble(part, &mut session.stray);
            let response =
                FetchResponse { link: session.link, number, sent: self.now, depth, parts };
            let event = Event::Fetched { to: from, response };
            self.send_in_order(self.brokers[at].id, follower, &mut session.arrives_at, event);
        }
    }

    fn read(
        &self,
        at: usize,
        follower: BrokerId,
        entry: &mut Entry,
        room: usize,
        response: u64,
    ) -> Part {
        let broker = &self.brokers[at];
        let end = entry.cursor.end();
        let (from, stream) = (end.offset, entry.position.stream);
        let named = |to| stream.map(|stream| Continuation { stream: stream.id, from, to });
        if !self.serves(at, follower, entry) {
            return (named(from), Answer::Error);
        }
        let end_of = |epoch| broker.end_for_follower(epoch, self.mirror_bug());
        if let Some(diverging) = divergence(end, end_of) {
            return (named(from), Answer::Diverging(diverging));
        }
        let room = if entry.cursor.waits(response) { 0 } else { room };
        let first = usize::try_from(from).unwrap_or(0);
        if first < broker.log.start {
            return (named(from), Answer::OutOfRange { start: broker.log.start });
        }
        let readable = self.readable_from(at, first);
        if readable == 0 {
            return (named(from), Answer::Error);
        }
        let batches = broker.log.read(first, BATCH.min(room).min(readable));
        let to = from + len(&batches.records);
        if to > from {
            let is_backlog = to < broker.log.high_watermark as i64;
            entry.cursor.advance(Sent { stream, from, to, is_backlog, response });
        }
        let Log { start, high_watermark, ref missing, .. } = broker.log;
        let start = start_for_followers(start as i64, missing) as usize;
        (named(to), Answer::Records { from, batches, high_watermark, start })
    }

    /// Whether the broker leads in the entry's epoch, and does not need its position again.
    fn serves(&self, at: usize, follower: BrokerId, entry: &Entry) -> bool {
        let Broker { role: Role::Leader { leadership, .. }, log, .. } = &self.brokers[at] else {
            return false;
        };
        let reported = entry.position.end();
        let lacks_position = reported.offset == log.end()
            && !leadership.has_position(follower, reported.offset)
            && self.has_prefix(at, reported);
        entry.is_valid
            && leadership.leader_epoch() == entry.position.epoch
            && leadership.successor().is_none()
            && !lacks_position
    }

    /// Loses, repeats or reorders the parts of streams. TCP does none of this, but a broker's own
    /// faults could.
    fn garble(&mut self, part: Option<Part>, stray: &mut Option<Part>) -> Vec<Part> {
        let is_hit = part.as_ref().is_some_and(|(named, _)| named.is_some())
            && self.now < self.faults_until
            && self.rng.u8(..) < self.rates.garbled_parts;
        if !is_hit {
            return part.into_iter().collect();
        }
        let earlier = std::mem::replace(stray, part.clone());
        let parts = match self.rng.u8(..4) {
            0 => [part.clone(), part],
            1 => [part, earlier],
            2 => [earlier, None],
            _ => [None, None],
        };
        parts.into_iter().flatten().collect()
    }
}
