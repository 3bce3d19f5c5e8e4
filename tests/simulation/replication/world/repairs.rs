//! A replica asks the others for its damaged records, one after the other, and writes the answer.
//! [`SharedRecord`], [`sources`] and [`awaited_source`] are the product's.

use std::ops::Range;

use ottla_broker::replication::rules::repair::{Refusal, SharedRecord, awaited_source, sources};

use super::*;

#[derive(Clone, Debug)]
pub(super) struct CopyRequest {
    id: u64,
    offsets: Range<usize>,
    pub(super) shared: SharedRecord,
}

#[derive(Clone, Debug)]
pub(super) enum RepairEvent {
    Request { from: usize, request: CopyRequest },
    Reply { id: u64, copied: Result<Batches, Refusal> },
    Write { id: u64 },
}

/// An attempt at one damaged range. It ends with its process.
pub(super) struct Repair {
    offsets: Range<usize>,
    damage: Damage,
    /// [`Log::cuts`] when it began.
    cuts: u64,
    image: Arc<MetadataImage>,
    request: CopyRequest,
    /// The source whose reply is awaited, and until when.
    asked: Option<(BrokerId, u64)>,
    refusals: Vec<(BrokerId, Refusal)>,
    copied: Vec<Record>,
}

impl Log {
    fn epoch_at(&self, offset: i64) -> Option<i32> {
        let mut entries = self.epochs.entries().iter();
        entries.rfind(|entry| entry.start_offset <= offset).map(|entry| entry.leader_epoch)
    }

    pub(super) fn request(&self, offsets: Range<usize>, damage: Damage) -> CopyRequest {
        let wanted = offsets.start as i64..offsets.end as i64;
        let epoch_at = |offset| self.epoch_at(offset);
        let shared = SharedRecord::of(&wanted, damage != Damage::Known, self.end(), epoch_at);
        CopyRequest { id: 0, offsets, shared }
    }
}

impl ReplicationWorld {
    /// Begins a repair, or stops waiting for a reply that is overdue.
    pub(super) fn continue_repair(&mut self, at: usize) {
        let cuts_log = self.has_bug(ReplicationBug::CutAtDamage);
        let broker = &mut self.brokers[at];
        if let Some(repair) = &broker.repair {
            if repair.asked.is_some_and(|(_, until)| until <= self.now) {
                let id = repair.request.id;
                self.take_reply(at, id, Err(Refusal::Unavailable));
            }
            return;
        }
        let mut ranges = broker.log.damaged_ranges();
        ranges.retain(|(_, damage)| damage.stops_readers() && !broker.disk.is_stalled());
        let Some((offsets, damage)) = self.rng.choice(ranges) else { return };
        if cuts_log && matches!(broker.role, Role::Follower { .. }) {
            broker.log.truncate(offsets.start as i64);
            broker.link = None;
            return;
        }
        let repair = Repair {
            request: broker.log.request(offsets.clone(), damage),
            offsets,
            damage,
            cuts: broker.log.cuts,
            image: Arc::clone(&broker.image),
            asked: None,
            refusals: Vec::new(),
            copied: Vec::new(),
        };
        self.ask_next_source(at, repair);
    }

    pub(super) fn handle_repair(&mut self, at: usize, event: RepairEvent) {
        if !self.brokers[at].runs {
            return;
        }
        match event {
            RepairEvent::Request { from, request } => {
                let copied = self.copy_for_repair(at, &request);
                self.send_repair(at, from, RepairEvent::Reply { id: request.id, copied });
            }
            RepairEvent::Reply { id, copied } => self.take_reply(at, id, copied),
            RepairEvent::Write { id } => self.write_copies(at, id),
        }
    }

    fn send_repair(&mut self, from: usize, to: usize, event: RepairEvent) {
        self.send(self.brokers[from].id.0, self.brokers[to].id.0, Event::Repair { to, event });
    }

    fn ask_next_source(&mut self, at: usize, mut repair: Repair) {
        let image = Arc::clone(&repair.image);
        let Some(state) = image.topic("t").and_then(|topic| topic.partition(0)) else { return };
        let source = sources(state, self.brokers[at].id).get(repair.refusals.len()).copied();
        let Some(to) = self.brokers.iter().position(|broker| Some(broker.id) == source) else {
            return self.give_up_if_lost(at, state, repair);
        };
        self.sequence += 1;
        repair.request.id = self.sequence;
        repair.asked = Some((self.brokers[to].id, self.now + RETRY));
        let request = repair.request.clone();
        self.send_repair(at, to, RepairEvent::Request { from: at, request });
        self.brokers[at].repair = Some(repair);
    }

    /// Only a placeholder is given up. Other damage stays, and keeps stopping readers.
    fn give_up_if_lost(&mut self, at: usize, state: &PartitionImage, repair: Repair) {
        let Repair { offsets, damage, cuts, request, mut refusals, .. } = repair;
        if self.has_bug(ReplicationBug::GiveUpOnUnavailable) {
            refusals.retain(|(_, refusal)| *refusal != Refusal::Unavailable);
        }
        let Broker { id, ref mut log, .. } = self.brokers[at];
        let awaited = awaited_source(state, &refusals, self.settings.unclean_allowed);
        if awaited.is_none() && damage != Damage::Known && log.cuts == cuts {
            log.mark(offsets.clone(), Damage::Missing);
            self.trace(|| format!("{id} gives up {offsets:?}: {refusals:?}"));
            self.check_dropped(at, offsets.clone());
            if self.violation.is_some() {
                self.explain_refusals(at, offsets, request.shared);
            }
        }
    }

    /// The first of the wanted records, as far as they are intact.
    fn copy_for_repair(&mut self, at: usize, request: &CopyRequest) -> Result<Batches, Refusal> {
        let trusts_offsets = self.has_bug(ReplicationBug::NoSharedRecordCheck);
        let verifies = !self.has_bug(ReplicationBug::CopyUnverified);
        let Broker { log, disk, image, .. } = &mut self.brokers[at];
        if disk.is_stalled() || image.topics.is_empty() {
            return Err(Refusal::Unavailable);
        }
        let Range { start, end } = request.offsets;
        let is_shared = request.shared.is_in(log.end(), |offset| log.epoch_at(offset));
        if !(is_shared || trusts_offsets) || end > log.records.len() {
            return Err(Refusal::Absent);
        }
        if verifies {
            log.verify(start..end);
        }
        let stop = log.damage.range(start..end).find(|(_, damage)| **damage != Damage::Silent);
        let count = stop.map_or(end, |(offset, _)| *offset) - start;
        if count == 0 { Err(Refusal::Damaged) } else { Ok(log.read(start, count)) }
    }

    fn take_reply(&mut self, at: usize, id: u64, copied: Result<Batches, Refusal>) {
        let is_awaited = |repair: &mut Repair| repair.request.id == id && repair.asked.is_some();
        let Some(mut repair) = self.brokers[at].repair.take_if(is_awaited) else { return };
        let source = repair.asked.take().map(|(source, _)| source);
        let batches = match copied {
            Ok(batches) => batches,
            Err(refusal) => {
                repair.refusals.extend(source.map(|source| (source, refusal)));
                return self.ask_next_source(at, repair);
            }
        };
        self.check_accepted(at, &batches);
        repair.copied.extend(batches.records);
        let broker = &mut self.brokers[at];
        let rest = repair.offsets.start + repair.copied.len()..repair.offsets.end;
        // A placeholder is replaced as a whole.
        if repair.damage != Damage::Known && !rest.is_empty() {
            repair.request = broker.log.request(rest, repair.damage);
            repair.image = Arc::clone(&broker.image);
            repair.refusals.clear();
            return self.ask_next_source(at, repair);
        }
        broker.repair = Some(repair);
        let is_slow = self.now < self.faults_until && self.rng.bool();
        let delay = broker.disk.delay(self.now) + self.rng.u64(1..if is_slow { 400 } else { 5 });
        self.after(delay, Event::Repair { to: at, event: RepairEvent::Write { id } });
    }

    fn write_copies(&mut self, at: usize, request_id: u64) {
        let ignores_cuts = self.has_bug(ReplicationBug::RepairAfterTruncation);
        let Broker { id, ref log, ref mut repair, .. } = self.brokers[at];
        let Some(repair) = repair.take_if(|repair| repair.request.id == request_id) else { return };
        let offsets = repair.offsets.start..repair.offsets.start + repair.copied.len();
        if (log.cuts != repair.cuts && !ignores_cuts) || offsets.end > log.records.len() {
            return self.trace(|| format!("{id} drops its copy of {offsets:?}"));
        }
        self.trace(|| format!("{id} repairs {offsets:?}"));
        self.check_history(at, offsets.start, &repair.copied);
        let log = &mut self.brokers[at].log;
        log.damage.retain(|offset, _| !offsets.contains(offset));
        if log.records[offsets.clone()] != repair.copied {
            // The copies show where an epoch begins. A leader's own may have no record yet.
            log.records[offsets].copy_from_slice(&repair.copied);
            let latest = log.epochs.latest();
            log.rebuild_epochs();
            if let Some(latest) = latest {
                log.epochs.assign(latest.leader_epoch, latest.start_offset);
            }
        }
    }
}
