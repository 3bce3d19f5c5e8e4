//! The coordinator's tree and its writers: leaders change the ISR, the controller elects leaders.
//!
//! `at` is the index of a broker, and -1 in `send` and `is_cut` is the coordinator. An image is a
//! broker's copy of the tree, which may lag. A broker epoch is the zxid of the broker's
//! registration.

use super::*;

impl ReplicationWorld {
    /// A leader sends the ISR change that is due, if any, to the coordinator. One is in flight at a
    /// time.
    pub(super) fn propose(&mut self, at: usize) -> Result<(), BrokenInvariant> {
        if !self.has_session(at) || self.brokers[at].proposing {
            return Ok(());
        }
        let own = self.counted(&self.brokers[at].log);
        let settings = PartitionSettings { min_insync: self.min_insync(), ..self.settings };
        let now = self.now;
        let has_bug = self.has_bug(ReplicationBug::NoBrokerEpochCheck);
        let broker = &mut self.brokers[at];
        let (image, Some(broker_epoch)) = (Arc::clone(&broker.image), broker.broker_epoch) else {
            return Ok(());
        };
        let Role::Leader { leadership, .. } = &mut broker.role else { return Ok(()) };
        let (own_id, is_needed) = (broker.id, leadership.isr().len() < settings.min_insync);
        let is_welcome = |id: BrokerId, epoch: BrokerEpoch| {
            let known = image.brokers.get(&id).is_some_and(|other| other.broker_epoch == epoch);
            (known || has_bug) && image.may_join(id, own_id, Uuid([1; 16]), 0, is_needed)
        };
        let round = IsrRound {
            now_ms: now,
            lag_time_max_ms: self.lag_time_max,
            is_welcome: &is_welcome,
            keeps_eligible: true,
        };
        let Some(proposal) = leadership.propose(&round, own, settings) else {
            return Ok(());
        };
        broker.proposing = true;
        let (id, process) = (broker.id, broker.process);
        self.check_proposal(&proposal)?;
        if self.has_bug(ReplicationBug::CommittedIsrOnly)
            && let Role::Leader { leadership, .. } = &mut self.brokers[at].role
        {
            leadership.resolve(&proposal, Outcome::Refused);
        }
        let isr: Vec<i32> = proposal.state.isr.iter().map(|member| member.0).collect();
        self.trace(|| format!("{id} proposes the ISR {isr:?}"));
        let is_heard = self.rng.u8(..) >= self.rates.lost_replies;
        let (heard, proposal) = (is_heard, Box::new(proposal));
        let event =
            Event::Propose { from: at, process, broker_epoch, proposal: proposal.clone(), heard };
        let joins = proposal.joining.first().map(|(joining, _)| *joining);
        if !self.send(id.0, -1, event) {
            self.after(RETRY, Event::ReadBack { to: at, process, proposal });
        }
        // A joining replica that loses its disk now is the worst case.
        if let Some(at) = self.brokers.iter().position(|broker| Some(broker.id) == joins)
            && self.now < self.faults_until
            && self.rng.u8(..) < self.rates.wiped_joiners
        {
            self.wipe(at);
        }
        Ok(())
    }

    /// The coordinator handles an ISR change: a write that is conditional on the state's version.
    pub(super) fn write_isr(
        &mut self,
        from: usize,
        process: u64,
        broker_epoch: BrokerEpoch,
        proposal: Box<Proposal>,
        heard: bool,
    ) {
        let id = self.brokers[from].id;
        let is_registered = |id: &BrokerId, broker_epoch: BrokerEpoch| {
            self.tree.registrations.get(id).is_some_and(|(known, _)| *known == broker_epoch)
        };
        let joins = |(id, broker_epoch): &(BrokerId, BrokerEpoch)| {
            is_registered(id, *broker_epoch) || self.bug == Some(ReplicationBug::NoBrokerEpochCheck)
        };
        if !self.tree.has_majority {
            self.after(RETRY, Event::ReadBack { to: from, process, proposal });
            return;
        }
        let is_heard = heard || self.now > self.faults_until;
        // The sessions of the leader and of all joining replicas must still be the same.
        let is_guarded = is_registered(&id, broker_epoch) && proposal.joining.iter().all(joins);
        if !is_heard {
            // The coordinator whose reply is lost does not report the change either.
            self.delay_metadata(from);
        }
        let outcome = if !is_guarded {
            Outcome::Refused
        } else if self.tree.version != proposal.version {
            Outcome::Overtaken
        } else {
            self.write_state(proposal.state.clone());
            Outcome::Written
        };
        let event = Event::Proposed { to: from, process, proposal: proposal.clone(), outcome };
        if !is_heard || !self.send(-1, id.0, event) {
            let delay = if self.has_bug(ReplicationBug::LostReplyIsFailure) { 1 } else { RETRY };
            self.after(delay, Event::ReadBack { to: from, process, proposal });
        }
    }

    /// A leader learns the outcome of its ISR change, which may let its high watermark advance.
    pub(super) fn resolve(
        &mut self,
        at: usize,
        process: u64,
        proposal: &Proposal,
        outcome: Outcome,
    ) -> Result<(), BrokenInvariant> {
        let has_bug = self.has_bug(ReplicationBug::OvertakenIsRefused);
        let broker = &mut self.brokers[at];
        if broker.process != process || !broker.runs {
            return Ok(());
        }
        broker.proposing = false;
        let outcome = match outcome {
            Outcome::Overtaken if has_bug => Outcome::Refused,
            outcome => outcome,
        };
        if let Role::Leader { leadership, .. } = &mut broker.role
            && leadership.leader_epoch() == proposal.state.leader_epoch
        {
            leadership.resolve(proposal, outcome);
        }
        self.advance(at)
    }

    /// The reply was lost: the tree shows whether the change was written.
    pub(super) fn read_back(
        &mut self,
        at: usize,
        process: u64,
        proposal: Box<Proposal>,
    ) -> Result<(), BrokenInvariant> {
        if self.has_bug(ReplicationBug::LostReplyIsFailure) {
            return self.resolve(at, process, &proposal, Outcome::Refused);
        }
        let id = self.brokers[at].id.0;
        if self.is_cut(id, -1) || self.is_cut(-1, id) {
            self.after(RETRY, Event::ReadBack { to: at, process, proposal });
            return Ok(());
        }
        let outcome = if self.tree.version == proposal.version {
            Outcome::Refused
        } else if self.tree.version == proposal.version + 1 && self.tree.state == proposal.state {
            Outcome::Written
        } else {
            Outcome::Overtaken
        };
        self.resolve(at, process, &proposal, outcome)
    }

    /// A broker becomes the controller if there is none. The controller sends the election that its
    /// image calls for.
    pub(super) fn control(&mut self, at: usize) {
        let broker = &self.brokers[at];
        let id = broker.id;
        if broker.broker_epoch.is_none() || !broker.image.brokers.contains_key(&id) {
            return;
        }
        if self.is_cut(id.0, -1) {
            return;
        }
        let Some((epoch, _)) = broker.controls else {
            let seems_free = broker.image.controller.is_none();
            let is_registered = self.tree.registrations.contains_key(&id);
            if seems_free && is_registered && self.tree.controller.is_none() {
                self.tree.controller = Some(id);
                self.tree.controller_epoch += 1;
                self.changed();
                self.brokers[at].recoveries = Recoveries::new(Duration::from_millis(SESSION));
                self.brokers[at].controls = Some((self.tree.controller_epoch, self.tree.zxid));
            }
            return;
        };
        let mut image = (*broker.image).clone();
        if self.has_bug(ReplicationBug::MissedBounce)
            && let Some(topic) = image.topics.get_mut("t")
        {
            // No registration is newer than such a state, so no broker seems to have restarted.
            Arc::make_mut(topic).partitions[0].state_mzxid = Zxid(i64::MAX);
        }
        if self.has_bug(ReplicationBug::IgnoreDisks) {
            image.log_reports.disks.clear();
        }
        if self.has_bug(ReplicationBug::IgnoreImpairments) {
            image.log_reports.impairments.clear();
        }
        let rules = |_: &str| ElectionRules {
            keeps_eligible: true,
            min_insync_replicas: self.settings.min_insync,
            unclean_allowed: false,
        };
        let scan = PartitionScan {
            image: &image,
            previous: None,
            retry: &BTreeSet::new(),
            rules: &rules,
            controller_epoch: epoch,
        };
        let mut elections = scan.elections();
        if elections.is_empty() && self.now < self.faults_until && self.rng.u8(..) < 40 {
            elections = scan.preferred();
        }
        let now = self.origin + Duration::from_millis(self.now);
        let elections = self.brokers[at].recoveries.review(&image, elections, rules, now);
        let Some(election) = elections.into_iter().next() else { return };
        let broker_epoch =
            |leader: BrokerId| Some((leader, image.brokers.get(&leader)?.broker_epoch));
        let leader_broker_epoch = election.state.leader.and_then(broker_epoch);
        let version = election.state_version;
        let mut state = election.state;
        if self.has_bug(ReplicationBug::RegistrationIsProof)
            && state.leader.is_some()
            && state.isr.len() >= self.settings.min_insync
        {
            state.elr.clear();
        }
        let event = Event::Elect { epoch, state, version, leader_broker_epoch };
        self.send(id.0, -1, event);
    }

    /// The coordinator handles an election by the controller of controller epoch `epoch`.
    pub(super) fn elect(
        &mut self,
        epoch: i32,
        state: PartitionState,
        version: i32,
        leader_broker_epoch: Option<(BrokerId, BrokerEpoch)>,
    ) {
        let is_fresh = leader_broker_epoch.is_none_or(|(id, broker_epoch)| {
            self.tree.registrations.get(&id).is_some_and(|(known, _)| *known == broker_epoch)
        });
        let is_in_office = epoch == self.tree.controller_epoch && self.tree.has_majority;
        // The broker may die, or lose the controllership, while its write is in flight.
        if is_fresh && is_in_office && version == self.tree.version {
            self.check_election(&state);
            let (leader, number) = (state.leader, state.leader_epoch);
            let members = [state.isr.clone(), state.elr.clone()];
            self.trace(|| format!("{leader:?} is elected for epoch {number}: {members:?}"));
            self.write_state(state);
        }
    }

    /// Renews a broker's session, or registers the broker. The reply extends its lease: the time
    /// until which it may rely on the session.
    pub(super) fn heartbeat(&mut self, from: usize, process: u64, sent: u64) {
        if self.brokers[from].process != process || !self.tree.has_majority {
            return;
        }
        let id = self.brokers[from].id;
        self.expire();
        let now = self.now;
        if let Some((_, heard)) = self.tree.registrations.get_mut(&id) {
            // A new process waits until the session of the previous one has ended.
            if self.tree.processes.get(&id) != Some(&process) {
                return;
            }
            *heard = now;
        } else {
            self.tree.zxid += 1;
            let broker_epoch = BrokerEpoch(self.tree.zxid);
            self.tree.registrations.insert(id, (broker_epoch, now));
            self.tree.processes.insert(id, process);
            self.trace(|| format!("{id} is registered with epoch {broker_epoch}"));
            self.changed();
        }
        let broker_epoch = self.tree.registrations[&id].0;
        let event = Event::Leased { to: from, process, broker_epoch, sent };
        self.send(-1, id.0, event);
        // A broker that missed an image gets it with its next heartbeat.
        let image = self.image();
        if self.brokers[from].image.zxid < image.zxid {
            self.show(from, image);
        }
    }

    pub(super) fn expire(&mut self) {
        let now = self.now;
        let over: Vec<BrokerId> = self
            .tree
            .registrations
            .iter()
            .filter(|(_, (_, heard))| heard + SESSION < now)
            .map(|(id, _)| *id)
            .collect();
        for id in over {
            self.trace(|| format!("the session of {id} has expired"));
            self.end_registration(id);
        }
    }

    /// Removes a registration, and with it the controllership.
    pub(super) fn end_registration(&mut self, id: BrokerId) {
        self.tree.registrations.remove(&id);
        self.tree.processes.remove(&id);
        self.tree.disks.remove(&id);
        self.tree.impairments.remove(&id);
        if self.tree.controller == Some(id) {
            self.tree.controller = None;
        }
        self.tree.zxid += 1;
        self.changed();
    }

    pub(super) fn write_state(&mut self, state: PartitionState) {
        self.check_state(&state);
        self.tree.zxid += 1;
        self.tree.mzxid = self.tree.zxid;
        self.tree.version += 1;
        self.tree.state = state;
        self.changed();
    }

    pub(super) fn image(&self) -> Arc<MetadataImage> {
        let mut image = MetadataImage { zxid: Zxid(self.tree.zxid), ..MetadataImage::default() };
        image.controller = self.tree.controller;
        image.log_reports.disks.clone_from(&self.tree.disks);
        image.log_reports.impairments.clone_from(&self.tree.impairments);
        for (id, (broker_epoch, _)) in &self.tree.registrations {
            let broker = BrokerImage {
                id: *id,
                broker_epoch: *broker_epoch,
                listeners: Vec::new(),
                rack: None,
                shutting_down: false,
                awaits_keys: false,
                open_listeners: Vec::new(),
                log_dirs: Default::default(),
            };
            image.brokers.insert(*id, Arc::new(broker));
        }
        let state = &self.tree.state;
        let partition = PartitionImage {
            replicas: self.brokers.iter().map(|broker| broker.id).collect(),
            leader: state.leader,
            leader_epoch: state.leader_epoch,
            isr: state.isr.clone(),
            elr: state.elr.clone(),
            unclean_epoch: state.unclean_epoch,
            controller_epoch: state.controller_epoch,
            state_version: self.tree.version,
            state_mzxid: Zxid(self.tree.mzxid),
            ..PartitionImage::default()
        };
        self.show_mirror(&mut image);
        self.show_logs(&mut image);
        let name: Arc<str> = "t".into();
        let topic = TopicImage {
            name: name.clone(),
            id: Uuid([1; 16]),
            partitions: vec![partition],
            node_version: 0,
            czxid: Zxid(1),
        };
        image.topics.insert(name, Arc::new(topic));
        Arc::new(image)
    }

    /// Sends the new image to every broker, each after a delay and in order.
    pub(super) fn changed(&mut self) {
        self.tree.zxid += 1;
        let image = self.image();
        for at in 0..self.brokers.len() {
            self.show(at, image.clone());
        }
    }

    /// Sends an image to one broker, behind those that are on their way.
    pub(super) fn show(&mut self, at: usize, image: Arc<MetadataImage>) {
        let (id, process) = (self.brokers[at].id.0, self.brokers[at].process);
        if !self.brokers[at].runs || self.is_cut(-1, id) {
            return;
        }
        let late = match self.now < self.faults_until {
            true => self.rng.u64(1..60),
            false => 2,
        };
        let due = (self.now + late).max(self.brokers[at].images_until);
        self.brokers[at].images_until = due;
        self.after(due - self.now, Event::Image { to: at, process, image });
    }
}
