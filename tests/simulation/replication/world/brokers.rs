//! The simulated brokers: start, lead, append, flush and commit. The event loop in
//! `world.rs` calls these methods.
//!
//! `at` is the index of a broker, and -1 in `send` is the coordinator. An image is a broker's copy
//! of the coordinator's tree, which may lag. A broker epoch is the zxid of the broker's
//! registration.

use super::*;

impl ReplicationWorld {
    pub(super) fn start(&mut self, at: usize) {
        if self.brokers[at].runs || self.brokers[at].is_gone {
            return;
        }
        if !self.tree.has_majority {
            // A broker opens its session before anything else.
            self.after(TICK, Event::Start(at));
            return;
        }
        let id = self.brokers[at].id;
        let is_known = self.tree.registrations.contains_key(&id);
        if is_known && self.rng.bool() {
            // The broker knows that its previous process is dead and removes that registration.
            self.trace(|| format!("{id} removes the registration of its previous process"));
            self.end_registration(id);
        }
        let broker = &mut self.brokers[at];
        let may_resign = broker.has_lost_disk || self.accidents.is_some();
        if may_resign && self.tree.registrations.contains_key(&broker.id) {
            // The broker waits until its old session has ended before it leaves its ISRs.
            self.after(TICK, Event::Start(at));
            self.expire();
            return;
        }
        self.flip_epoch(at);
        self.recover_damage(at);
        let broker = &mut self.brokers[at];
        broker.runs = true;
        broker.process += 1;
        broker.paused_until = 0;
        broker.log.rebuild();
        broker.role = Role::Follower { epoch: -1, leader: None };
        broker.image = Arc::default();
        (broker.broker_epoch, broker.lease_until) = (None, 0);
        broker.waiting.clear();
        (broker.link, broker.flushing, broker.proposing) = (None, false, false);
        broker.disk.restart();
        broker.links = LinkJudges::new(id, self.link_timeout);
        broker.sessions.clear();
        broker.proofs.clear();
        broker.controls = None;
        broker.is_leaving_elr = false;
        broker.repair = None;
        broker.copier = Copier::default();
        // A broker sees the tree before it registers.
        broker.born_at = Some(self.tree.zxid);
        let (id, process) = (broker.id, broker.process);
        if std::mem::take(&mut broker.has_lost_disk) {
            self.resign(id);
        }
        self.trace(|| format!("{id} starts"));
        if self.accidents.is_some() {
            self.audit_log(at);
        }
        self.after(1, Event::Tick { at, process });
    }

    /// Removes a broker that lacks records from the ISR and the ELR (eligible leader replicas).
    /// Also ends the leadership of this broker, or of one whose session has ended.
    pub(super) fn resign(&mut self, id: BrokerId) {
        let mut state = self.tree.state.clone();
        state.isr.retain(|member| *member != id);
        state.elr.retain(|member| *member != id);
        let elected_at = self.tree.mzxid;
        let leads = |leader: &BrokerId| {
            *leader != id
                && self
                    .tree
                    .registrations
                    .get(leader)
                    .is_some_and(|(broker_epoch, _)| broker_epoch.began_by(Zxid(elected_at)))
        };
        if state.leader.is_some_and(|leader| !leads(&leader)) {
            (state.leader, state.leader_epoch) = (None, state.leader_epoch + 1);
        }
        if state != self.tree.state {
            self.write_state(state);
        }
    }

    pub(super) fn tick(&mut self, at: usize, process: u64) -> Result<(), BrokenInvariant> {
        if !self.brokers[at].runs || self.brokers[at].process != process {
            return Ok(());
        }
        let (id, sent) = (self.brokers[at].id, self.now);
        self.send(id.0, -1, Event::Heartbeat { from: at, process, sent });
        self.fetch(at);
        self.produce(at);
        self.copy(at);
        self.answer_all(at);
        self.check_leadership_status(at)?;
        // A broker checks its ISRs in rounds, so a follower's report often comes first.
        if !self.is_calm || self.rng.u8(..4) == 0 {
            self.propose(at)?;
        }
        self.control(at);
        self.flush(at);
        self.watch_disk(at)?;
        self.rot_and_scrub(at);
        if self.damage_rates.is_some() || self.accidents.is_some() {
            if self.rng.u8(..) < 10 {
                let log = &mut self.brokers[at].log;
                log.recovery_point = log.flushed;
            }
            self.continue_repair(at);
        }
        self.leave_elr(at);
        if self.accidents.is_some() {
            self.report_log(at);
        }
        self.watch_links(at);
        if self.rng.u8(..) < 20 {
            let log = &mut self.brokers[at].log;
            log.checkpoint = log.high_watermark;
        }
        self.after(TICK, Event::Tick { at, process });
        Ok(())
    }

    /// A broker gets a newer image, and leads or follows as the partition's state in it says.
    pub(super) fn apply(
        &mut self,
        at: usize,
        image: Arc<MetadataImage>,
    ) -> Result<(), BrokenInvariant> {
        let mut partition = image.topic("t").and_then(|topic| topic.partition(0).cloned());
        if self.accidents.is_some() {
            // A state that is older than the log is ignored: the start has raised its epoch.
            partition.take_if(|state| state.leader_epoch < self.brokers[at].log.last_epoch());
        }
        let is_stalled = self.brokers[at].disk.is_stalled();
        if let Some(state) = partition.as_mut().filter(|_| !is_stalled) {
            // A follower tells its old leader if the leader epoch has changed.
            self.leave(at, state);
            if self.refetch_missing(at, state) {
                state.leader = None;
            }
        }
        let truncates = self.has_bug(ReplicationBug::TruncateToHighWatermark);
        let mirror_bug = self.mirror_bug();
        let broker = &mut self.brokers[at];
        broker.image = image;
        let born_at = *broker.born_at.get_or_insert(broker.image.zxid.0);
        // The broker epoch of this process. An older registration belongs to the previous one.
        let own = broker.image.brokers.get(&broker.id).map(|own| own.broker_epoch);
        let own =
            own.filter(|own| own.0 > born_at || self.bug == Some(ReplicationBug::MissedBounce));
        // An image from before its election as the controller does not end that role.
        let has_ended = |(_, since): &mut (i32, i64)| {
            broker.image.zxid.0 >= *since && broker.image.controller != Some(broker.id)
        };
        broker.controls.take_if(has_ended);
        let Some(state) = partition else { return Ok(()) };
        if is_stalled {
            // It keeps its role until its disk answers, but a replaced leader serves no more.
            if let Role::Leader { leadership, .. } = &mut broker.role {
                let successor =
                    Successor { leader_epoch: state.leader_epoch, leader: state.leader };
                leadership.step_aside(broker.id, successor);
            }
            return Ok(());
        }
        let current = match &broker.role {
            Role::Leader { since, broker_epoch, leadership } => CurrentRole::Leader {
                leader_epoch: leadership.leader_epoch(),
                since_epoch: *since,
                broker_epoch: *broker_epoch,
            },
            Role::Follower { epoch, .. } => CurrentRole::Follower { leader_epoch: *epoch },
        };
        let mut next = next_role(current, &state, broker.id, own);
        let is_fenced = state.leader == Some(broker.id) && matches!(next, NextRole::Follow { .. });
        if is_fenced && self.bug == Some(ReplicationBug::MissedBounce) {
            let since_epoch = match current {
                CurrentRole::Leader { since_epoch, .. } => since_epoch,
                CurrentRole::Follower { .. } => state.leader_epoch,
            };
            next = NextRole::Lead { since_epoch, broker_epoch: own.unwrap_or(BrokerEpoch::NONE) };
        }
        match next {
            NextRole::Unchanged => return Ok(()),
            NextRole::Follow { leader } => {
                let was_other = current.leader_epoch() != state.leader_epoch;
                broker.waiting.clear();
                broker.follow_as_mirror(was_other);
                broker.role = Role::Follower { epoch: state.leader_epoch, leader };
                if was_other && let Some(link) = &mut broker.link {
                    link.intake.close();
                }
                if truncates && was_other {
                    let high_watermark = broker.log.high_watermark as i64;
                    broker.log.truncate(high_watermark);
                }
                return Ok(());
            }
            NextRole::KeepLeading { broker_epoch: confirmed } => {
                let Role::Leader { leadership, broker_epoch, .. } = &mut broker.role else {
                    unreachable!("only a leader keeps leading")
                };
                *broker_epoch = confirmed;
                leadership.update(&state);
            }
            NextRole::Lead { since_epoch: since, broker_epoch } => {
                broker.begin_epoch(&state, since, mirror_bug);
                let end = broker.log.end();
                broker.waiting.retain(|(awaited, ..)| *awaited <= end);
                let beginning = Beginning {
                    broker_id: broker.id,
                    epoch_start_offset: end,
                    high_watermark: broker.log.high_watermark as i64,
                };
                let leadership = Box::new(Leadership::begin(beginning, &state));
                broker.role = Role::Leader { since, broker_epoch, leadership };
                let (id, epoch) = (broker.id, state.leader_epoch);
                self.trace(|| format!("{id} leads in epoch {epoch} from {end}"));
                let start = EpochStart { leader: id, at: self.now, from: end };
                let before = self.leaders.insert(epoch, start);
                if before.is_some_and(|before| before.leader != id) {
                    let what = format!("epoch {epoch} has two leaders: {before:?} and {id}");
                    return Err(BrokenInvariant { invariant: "one leader per epoch", what });
                }
            }
        }
        self.advance(at)
    }

    /// A leader appends a few records with `acks=all`. Writes stop before the run ends, so that the
    /// logs can become equal.
    pub(super) fn produce(&mut self, at: usize) {
        let min_insync = self.min_insync();
        let status = self.leadership_status(at);
        let Role::Leader { leadership, .. } = &self.brokers[at].role else { return };
        if status == LeadershipStatus::Replaced
            || self.brokers[at].is_copy()
            || leadership.in_sync_count() < min_insync
            || self.now > self.writes_until
            || (self.is_calm && self.now / BURST % 2 == 1)
        {
            return;
        }
        let epoch = leadership.leader_epoch();
        for _ in 0..self.rng.u8(0..3) {
            self.next_value += 1;
            let value = self.next_value;
            self.note_own_write(value);
            let broker = &mut self.brokers[at];
            broker.log.append(Record { epoch, value });
            let end = broker.log.end();
            broker.waiting.push((end, epoch, value));
        }
    }

    pub(super) fn flush(&mut self, at: usize) {
        let broker = &mut self.brokers[at];
        if broker.flushing || broker.log.flushed >= broker.log.records.len() {
            return;
        }
        broker.flushing = true;
        let (end, cuts, process) = (broker.log.records.len(), broker.log.cuts, broker.process);
        let delay =
            broker.disk.delay(self.now) + self.rng.u64(1..if self.is_calm { 40 } else { 60 });
        self.after(delay, Event::Flushed { at, process, end, cuts });
    }

    pub(super) fn flushed(
        &mut self,
        at: usize,
        process: u64,
        end: usize,
        cuts: u64,
    ) -> Result<(), BrokenInvariant> {
        let broker = &mut self.brokers[at];
        if broker.process != process || !broker.runs {
            return Ok(());
        }
        broker.flushing = false;
        broker.disk.end_flush();
        if broker.log.cuts == cuts {
            broker.log.flushed = broker.log.flushed.max(end);
        }
        self.fetch(at);
        self.advance(at)
    }

    pub(super) fn min_insync(&self) -> usize {
        if self.has_bug(ReplicationBug::IgnoreMinIsr) { 1 } else { self.settings.min_insync }
    }

    /// The offsets that a replica reports.
    pub(super) fn counted(&self, log: &Log) -> Ends {
        let mut ends = log.ends();
        if self.has_bug(ReplicationBug::NobodyFlushes) {
            ends.flushed_offset = ends.log_end_offset;
        }
        ends
    }

    /// Advances a leader's high watermark if it can, and acknowledges the records below it.
    pub(super) fn advance(&mut self, at: usize) -> Result<(), BrokenInvariant> {
        let has_session = self.has_session(at);
        let mut own = self.counted(&self.brokers[at].log);
        if self.has_bug(ReplicationBug::LeaderCountsUnflushed) {
            own.flushed_offset = own.log_end_offset;
        }
        let settings = PartitionSettings { min_insync: self.min_insync(), ..self.settings };
        let broker = &mut self.brokers[at];
        let Role::Leader { since, leadership, .. } = &mut broker.role else { return Ok(()) };
        let since = *since;
        let advanced = match has_session {
            true => leadership.advance(own, settings),
            false => leadership.advance_unconfirmed(own, settings),
        };
        let Some(offset) = advanced else { return Ok(()) };
        let (isr, epoch) = (leadership.isr().len(), leadership.leader_epoch());
        self.check_commit(at, epoch, offset)?;
        self.commit(at, usize::try_from(offset).unwrap_or(0))?;
        let broker = &mut self.brokers[at];
        let (done, waiting): (Vec<_>, Vec<_>) =
            broker.waiting.drain(..).partition(|(end, ..)| *end <= offset);
        broker.waiting = waiting;
        let id = broker.id;
        for (end, epoch, value) in done.into_iter().filter(|(_, epoch, _)| *epoch >= since) {
            if isr < self.settings.min_insync {
                let what =
                    format!("{id} acknowledged {value} with an ISR of {isr} (epoch {epoch})");
                return Err(BrokenInvariant { invariant: "min.insync.replicas", what });
            }
            self.acknowledged.insert(end - 1, value);
        }
        Ok(())
    }
}
