//! Injects the faults of a run: crashes, power cuts, lost and stalled disks, cut links.

use super::*;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Crash,
    PowerCut,
    PowerCutOfAll,
    DiskLoss,
    Suspension,
    CutLink,
    Partition,
    PartialPartition,
    LostMajority,
    StaleMetadata,
    StalledDisk,
    ResetPipelines,
}

const FAULTS: [Fault; 12] = [
    Fault::Crash,
    Fault::PowerCut,
    Fault::PowerCutOfAll,
    Fault::DiskLoss,
    Fault::Suspension,
    Fault::CutLink,
    Fault::Partition,
    Fault::PartialPartition,
    Fault::LostMajority,
    Fault::StaleMetadata,
    Fault::StalledDisk,
    Fault::ResetPipelines,
];

/// The faults of a run and their rates. Each seed omits many kinds of faults, since some bugs show
/// only after several faults in a row that any other fault would interrupt. Rates are in 256ths.
pub(super) struct FaultRates {
    /// Faults are drawn from this list, which may contain some several times.
    faults: Vec<Fault>,
    /// The longest time between two faults, in milliseconds.
    longest_calm: u64,
    /// How often cut links stay cut when the next fault is due.
    lasting_cuts: u8,
    /// How often a fault is aimed at the leader.
    hits_on_leader: u8,
    pub(super) lost_messages: u8,
    pub(super) late_messages: u8,
    /// Responses whose part for the partition is lost, repeated or late.
    pub(super) garbled_parts: u8,
    /// Lost replies to ISR changes that were written.
    pub(super) lost_replies: u8,
    /// Followers that cannot tell their old leader that they leave it.
    pub(super) silent_leaves: u8,
    /// Replicas that lose their disk just before they join the ISR.
    pub(super) wiped_joiners: u8,
}

impl FaultRates {
    pub(super) fn silence(&mut self) {
        (self.lost_messages, self.late_messages, self.lost_replies) = (0, 0, 0);
        (self.silent_leaves, self.wiped_joiners, self.garbled_parts) = (0, 0, 0);
    }

    pub(super) fn draw(rng: &mut fastrand::Rng) -> Self {
        let mut faults = Vec::new();
        for fault in FAULTS {
            let weight = [0, 0, 1, 3][rng.usize(..4)];
            faults.extend(std::iter::repeat_n(fault, weight));
        }
        if faults.is_empty() {
            faults.extend(FAULTS);
        }
        let longest_calm = [200, 600, 1_500][rng.usize(..3)];
        let mut one_of = |rates: [u8; 3]| rates[rng.usize(..3)];
        Self {
            faults,
            longest_calm,
            lasting_cuts: one_of([128, 192, 240]),
            hits_on_leader: one_of([0, 60, 180]),
            lost_messages: one_of([0, 8, 30]),
            late_messages: one_of([5, 20, 80]),
            garbled_parts: one_of([0, 5, 40]),
            lost_replies: one_of([0, 60, 160]),
            silent_leaves: one_of([30, 160, 255]),
            wiped_joiners: one_of([0, 10, 100]),
        }
    }
}

impl ReplicationWorld {
    pub(super) fn inject_fault(&mut self) {
        if self.now >= self.faults_until {
            self.cut.clear();
            self.regain_majority();
            for at in 0..self.brokers.len() {
                self.brokers[at].paused_until = 0;
                self.after(1, Event::Start(at));
            }
            return;
        }
        let next = self.rng.u64(20..self.rates.longest_calm);
        self.after(next, Event::Fault);
        if self.rng.u8(..) >= self.rates.lasting_cuts {
            self.cut.clear();
            return;
        }
        let leader =
            self.brokers.iter().position(|broker| Some(broker.id) == self.tree.state.leader);
        let at = leader
            .filter(|_| self.rng.u8(..) < self.rates.hits_on_leader)
            .unwrap_or_else(|| self.rng.usize(..self.brokers.len()));
        let fault = self.rates.faults[self.rng.usize(..self.rates.faults.len())];
        match fault {
            Fault::Crash => self.crash(at, false),
            Fault::PowerCut => self.crash(at, true),
            Fault::PowerCutOfAll => (0..self.brokers.len()).for_each(|at| self.crash(at, true)),
            Fault::DiskLoss => self.wipe(at),
            Fault::Suspension => self.suspend(at),
            Fault::CutLink => self.cut_link(at),
            Fault::Partition => self.split(at),
            Fault::PartialPartition => self.isolate(at),
            Fault::LostMajority => self.lose_majority(),
            Fault::StaleMetadata => self.delay_metadata(at),
            Fault::ResetPipelines => self.reset_pipelines(),
            Fault::StalledDisk => {
                let until = self.now + self.rng.u64(100..5 * STALL);
                self.stall_disk(at, until.min(self.faults_until));
            }
        }
    }

    /// Each follower loses its connection, or takes the partition out of it for a while.
    fn reset_pipelines(&mut self) {
        for broker in &mut self.brokers {
            match &mut broker.link {
                Some(link) if self.rng.bool() => link.pause(self.now + self.rng.u64(..5 * TICK)),
                link => *link = None,
            }
        }
        self.trace(|| "the pipelines are reset".to_owned());
    }

    /// Suspends a broker. Messages wait in its sockets. The coordinators may have closed their
    /// connection by the time it continues, so that they tell it nothing.
    fn suspend(&mut self, at: usize) {
        let id = self.brokers[at].id.0;
        let until = self.now + self.rng.u64(50..1_500);
        self.brokers[at].paused_until = until;
        self.trace(|| format!("{id} is suspended until {until}"));
        if self.rng.bool() {
            self.cut.extend([(id, -1), (-1, id)]);
            self.trace(|| format!("{id} is cut off from the coordinators"));
        }
    }

    /// Delays the metadata of a broker, and perhaps of others, for a while: the coordinator that
    /// they watch lags, though it answers their requests.
    pub(super) fn delay_metadata(&mut self, at: usize) {
        let until = self.now + self.rng.u64(100..1_000);
        let mut late = Vec::new();
        for (other, broker) in self.brokers.iter_mut().enumerate() {
            if other == at || self.rng.u8(..4) == 0 {
                broker.images_until = broker.images_until.max(until);
                late.push(broker.id.0);
            }
        }
        self.trace(|| format!("{late:?} see no new metadata until {until}"));
    }

    fn cut_link(&mut self, at: usize) {
        let id = self.brokers[at].id.0;
        let others: Vec<i32> = self.brokers.iter().map(|broker| broker.id.0).collect();
        let others: Vec<i32> = others.into_iter().filter(|other| *other != id).collect();
        let other = self.rng.choice(others).filter(|_| self.rng.u8(..4) > 0).unwrap_or(-1);
        self.cut.insert((id, other));
        if self.rng.bool() {
            self.cut.insert((other, id));
        }
        self.trace(|| format!("the link between {id} and {other} is cut"));
    }

    /// Splits the network in two. The coordinators stay with one side.
    fn split(&mut self, at: usize) {
        let first = self.brokers[at].id.0;
        let ids = self.brokers.iter().map(|broker| broker.id.0);
        let (alone, mut others): (Vec<i32>, Vec<i32>) =
            ids.partition(|id| *id == first || self.rng.bool());
        others.push(-1);
        for (one, other) in alone.iter().flat_map(|one| others.iter().map(move |o| (*one, *o))) {
            self.cut.extend([(one, other), (other, one)]);
        }
        self.trace(|| format!("{alone:?} are cut off from {others:?}"));
    }

    /// Stops too many coordinators for a majority, for a while.
    fn lose_majority(&mut self) {
        if !std::mem::replace(&mut self.tree.has_majority, false) {
            return;
        }
        self.trace(|| "the coordinators have no majority".to_owned());
        let duration = self.rng.u64(100..2_000);
        self.after(duration, Event::MajorityIsBack);
    }

    pub(super) fn regain_majority(&mut self) {
        if std::mem::replace(&mut self.tree.has_majority, true) {
            return;
        }
        let now = self.now;
        self.trace(|| "the coordinators have a majority again".to_owned());
        // The new leader of the coordinators restarts every session timeout.
        self.tree.registrations.values_mut().for_each(|(_, heard)| *heard = now);
    }

    pub(super) fn crash(&mut self, at: usize, loses_power: bool) {
        let keeps = self.has_bug(ReplicationBug::KeepTornTail);
        let garbage = self.rng.u64(1 << 40..1 << 50);
        let broker = &mut self.brokers[at];
        if !broker.runs {
            return;
        }
        broker.runs = false;
        broker.process += 1;
        if loses_power {
            let torn = (broker.log.flushed < broker.log.records.len() && keeps)
                .then(|| broker.log.records[broker.log.flushed].epoch);
            broker.log.lose_tail();
            if let Some(epoch) = torn {
                broker.log.append(Record { epoch, value: garbage });
            }
        }
        let id = broker.id;
        self.trace(|| format!("{id} dies{}", if loses_power { " in a power cut" } else { "" }));
        self.lose_records(at);
        // A supervisor often restarts it immediately.
        let delay = if self.rng.bool() { self.rng.u64(5..40) } else { self.rng.u64(40..800) };
        self.after(delay, Event::Start(at));
    }

    /// Wipes a broker's disk, unless another wiped broker has not recovered or too few in-sync
    /// replicas would be left.
    pub(super) fn wipe(&mut self, at: usize) {
        if self.accidents.is_some() {
            // With an accident elsewhere, a majority could lose records.
            return self.crash(at, true);
        }
        let id = self.brokers[at].id;
        let isr = &self.tree.state.isr;
        let whole = isr.iter().filter(|member| **member != id).count();
        if whole < self.settings.min_insync || self.brokers.iter().any(|b| b.has_lost_disk) {
            return;
        }
        self.crash(at, true);
        let broker = &mut self.brokers[at];
        if !broker.runs && broker.log.end() > 0 {
            broker.log = Log::default();
            broker.has_lost_disk = true;
            self.trace(|| format!("{id} loses its disk"));
        }
    }
}
