//! A replica asks the others for its damaged records, one after the other, and writes the answer.
//! [`WantedRecords`], [`sources`] and [`awaited_source`] are the product's.

use std::ops::Range;

use ottla_broker::replication::rules::repair::{Refusal, WantedRecords, awaited_source, sources};

use super::*;

#[derive(Clone, Debug)]
pub(super) struct CopyRequest {
    id: u64,
    records: WantedRecords,
}

/// A refusal comes with the offset from which the replica may have the records.
type Copied = Result<Batches, (Refusal, usize)>;

#[derive(Clone, Debug)]
pub(super) enum RepairEvent {
    Request { from: usize, request: CopyRequest },
    Reply { id: u64, copied: Copied },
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
    /// The lowest offset that those name.
    lost_until: usize,
    /// `None` for a record that no replica has.
    copied: Vec<Option<Record>>,
}

impl Log {
    fn request(&self, offsets: Range<usize>) -> CopyRequest {
        let wanted = offsets.start as i64..offsets.end as i64;
        CopyRequest { id: 0, records: WantedRecords::of(wanted, self.epochs.entries()) }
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
                self.take_reply(at, id, Err((Refusal::Unavailable, usize::MAX)));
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
            request: broker.log.request(offsets.clone()),
            offsets,
            damage,
            cuts: broker.log.cuts,
            image: Arc::clone(&broker.image),
            asked: None,
            refusals: Vec::new(),
            lost_until: usize::MAX,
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
    fn give_up_if_lost(&mut self, at: usize, state: &PartitionImage, mut repair: Repair) {
        if self.has_bug(ReplicationBug::GiveUpOnUnavailable) {
            repair.refusals.retain(|(_, refusal)| *refusal != Refusal::Unavailable);
        }
        let awaited = awaited_source(state, &repair.refusals, self.settings.unclean_allowed);
        if awaited.is_none() && repair.damage != Damage::Known {
            let end = if self.has_bug(ReplicationBug::GiveUpWholeRange) {
                repair.offsets.end
            } else {
                repair.lost_until.min(repair.request.records.first_offsets.end as usize)
            };
            repair.copied.resize(end - repair.offsets.start, None);
            self.ask_for_rest(at, repair);
        }
    }

    /// The first of the wanted records, as far as they are intact.
    fn copy_for_repair(&mut self, at: usize, request: &CopyRequest) -> Copied {
        let trusts_offsets = self.has_bug(ReplicationBug::NoSharedRecordCheck);
        let verifies = !self.has_bug(ReplicationBug::CopyUnverified);
        let Broker { log, disk, image, .. } = &mut self.brokers[at];
        if disk.is_stalled() || image.topics.is_empty() {
            return Err((Refusal::Unavailable, usize::MAX));
        }
        let mut shared = request.records.shared_with(log.end(), log.epochs.entries());
        if trusts_offsets && request.records.first_offsets.end <= log.end() {
            shared = Some(request.records.first_offsets.clone());
        }
        let shared = shared.ok_or((Refusal::Absent, usize::MAX))?;
        let (start, end) = (shared.start as usize, shared.end as usize);
        if verifies {
            log.verify(start..end);
        }
        let stop = log.damage.range(start..end).find(|(_, damage)| **damage != Damage::Silent);
        let count = stop.map_or(end, |(offset, _)| *offset) - start;
        let intact = (start..end).find(|offset| !log.damage.contains_key(offset)).unwrap_or(end);
        if count == 0 { Err((Refusal::Damaged, intact)) } else { Ok(log.read(start, count)) }
    }

    fn take_reply(&mut self, at: usize, id: u64, copied: Copied) {
        let is_awaited = |repair: &mut Repair| repair.request.id == id && repair.asked.is_some();
        let Some(mut repair) = self.brokers[at].repair.take_if(is_awaited) else { return };
        let source = repair.asked.take().map(|(source, _)| source);
        let batches = match copied {
            Ok(batches) => batches,
            Err((refusal, end)) => {
                repair.lost_until = repair.lost_until.min(end);
                repair.refusals.extend(source.map(|source| (source, refusal)));
                return self.ask_next_source(at, repair);
            }
        };
        self.check_accepted(at, &batches);
        repair.copied.extend(batches.records.into_iter().map(Some));
        self.ask_for_rest(at, repair);
    }

    fn ask_for_rest(&mut self, at: usize, mut repair: Repair) {
        let (broker, id) = (&mut self.brokers[at], repair.request.id);
        let rest = repair.offsets.start + repair.copied.len()..repair.offsets.end;
        // A placeholder is replaced as a whole.
        if repair.damage != Damage::Known && !rest.is_empty() {
            repair.request = broker.log.request(rest);
            repair.lost_until = usize::MAX;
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
        self.trace(|| format!("{id} repairs {offsets:?} with {:?}", repair.copied));
        for (offset, copy) in offsets.zip(repair.copied) {
            if let Some(copy) = copy {
                self.check_history(at, offset, &[copy]);
                self.brokers[at].log.damage.remove(&offset);
            } else {
                self.check_dropped(at, offset..offset + 1);
                self.brokers[at].log.give_up(offset);
            }
        }
    }
}
