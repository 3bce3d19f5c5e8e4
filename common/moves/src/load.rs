//! What the brokers will hold once all replicas have caught up, and so which disks have room.

use std::collections::{BTreeMap, BTreeSet};

use ottla_common::cluster_tree::ReplicaMove;
use ottla_common::quantities::{size_text, some_of};
use ottla_common::types::BrokerId;

use crate::limits::{NAMED_MAX, OVERRUN_PERCENT, REPLICA_OVERHEAD_BYTES};
use crate::survey::{Availability, Ceiling, Disk, Survey, SurveyedBroker, SurveyedPartition};

/// Replicas that leave a disk count until they are gone, so moves fit in any order.
#[derive(Clone, Debug)]
pub(crate) struct BrokerLoad<'a> {
    id: BrokerId,
    pub broker: &'a SurveyedBroker,
    /// Whether a move to it is stalled.
    pub has_stall: bool,
    pub replicas: usize,
    /// How many of these are preferred leaders.
    pub leaders: usize,
    /// By disk.
    incoming: Vec<Incoming>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Incoming {
    /// What has yet to arrive.
    bytes: i64,
    /// The part of it that moves bring, and that the bucket has.
    evictable_bytes: i64,
}

impl Incoming {
    fn counted(self, ceiling: Ceiling) -> i64 {
        self.bytes - if ceiling.follows_evictions { self.evictable_bytes } else { 0 }
    }
}

/// Where a new replica fits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Place {
    /// An index into the broker's disks.
    disk: usize,
    needed: i64,
    pub room: i64,
}

impl BrokerLoad<'_> {
    /// The index and the room of each disk that is not cordoned.
    pub(crate) fn rooms(&self, ceiling: Ceiling) -> impl Iterator<Item = (usize, i64)> {
        let disks = self.broker.disks.iter().zip(&self.incoming).enumerate();
        let open = disks.filter(|(_, (disk, _))| !disk.is_cordoned);
        open.map(move |(index, (disk, incoming))| {
            (index, disk.room(incoming.counted(ceiling), ceiling))
        })
    }

    fn roomiest(&self, ceiling: Ceiling) -> Option<(usize, i64)> {
        self.rooms(ceiling).max_by_key(|(_, room)| *room)
    }

    /// A broker continues a log that it still has.
    pub(crate) fn place_for(
        &self,
        partition: &SurveyedPartition,
        ceiling: Ceiling,
    ) -> Option<Place> {
        let (disk, room) = match partition.copy_on(self.id) {
            Some(copy) => self.rooms(ceiling).find(|(index, _)| *index == copy.disk)?,
            None => self.roomiest(ceiling)?,
        };
        let needed = partition.room_needed_on(self.id, self.broker.disks.get(disk)?)
            + REPLICA_OVERHEAD_BYTES;
        (needed <= room || partition.complete.contains(&self.id)).then_some(Place {
            disk,
            needed,
            room,
        })
    }

    fn disk_of(&self, moved: &ReplicaMove, partition: &SurveyedPartition) -> Option<usize> {
        partition.copy_on(self.id).map(|copy| copy.disk).or_else(|| self.disk_at(&moved.log_dir))
    }

    fn disk_at(&self, log_dir: &str) -> Option<usize> {
        self.broker.disks.iter().position(|disk| disk.log_dir == log_dir)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Loads<'a> {
    pub brokers: BTreeMap<BrokerId, BrokerLoad<'a>>,
    ceiling: Ceiling,
    is_limit_lowered: bool,
}

impl<'a> Loads<'a> {
    pub(crate) fn new(survey: &'a Survey, moves: &[ReplicaMove]) -> Self {
        let ceiling = survey.ceiling();
        let brokers = survey.brokers.iter().map(|(&id, broker)| {
            let incoming = vec![Incoming::default(); broker.disks.len()];
            (id, BrokerLoad { id, broker, has_stall: false, replicas: 0, leaders: 0, incoming })
        });
        let mut brokers: BTreeMap<_, _> = brokers.collect();
        let chosen: BTreeMap<_, _> =
            moves.iter().map(|moved| ((moved.partition, moved.to), moved)).collect();
        for partition in &survey.partitions {
            for &id in &partition.replicas {
                let Some(load) = brokers.get_mut(&id) else { continue };
                load.replicas += 1;
                load.leaders += usize::from(partition.replicas.first() == Some(&id));
                if partition.complete.contains(&id) {
                    continue;
                }
                let (copy, moved) = (partition.copy_on(id), chosen.get(&(partition.key, id)));
                let unmeasured = moved.filter(|_| partition.bytes.is_none());
                let unmeasured =
                    unmeasured.map_or(0, |moved| moved.bytes - copy.map_or(0, |it| it.bytes));
                let disk = (copy.map(|copy| copy.disk))
                    .or_else(|| load.disk_at(&moved?.log_dir))
                    .or_else(|| load.roomiest(ceiling).map(|(index, _)| index));
                let mut disks = load.broker.disks.iter().zip(&mut load.incoming);
                if let Some((disk, incoming)) = disk.and_then(|index| disks.nth(index)) {
                    incoming.bytes += partition.room_needed_on(id, disk).max(unmeasured);
                    if moved.is_some() {
                        incoming.evictable_bytes += partition.missing_evictable_on(id);
                    }
                }
            }
        }
        Self { brokers, ceiling, is_limit_lowered: survey.is_limit_lowered }
    }

    /// The brokers that take replicas, in the order of their IDs.
    pub(crate) fn open_brokers(&self, drained: &BTreeSet<BrokerId>) -> Vec<BrokerId> {
        let open = self.brokers.values().filter(|load| load.broker.takes_replicas());
        open.map(|load| load.id).filter(|id| !drained.contains(id)).collect()
    }

    /// Whether an empty replica would fit.
    pub(crate) fn has_room(&self, broker: BrokerId, ceiling: Ceiling) -> bool {
        let roomiest = self.brokers.get(&broker).and_then(|load| load.roomiest(ceiling));
        roomiest.is_some_and(|(_, room)| room >= REPLICA_OVERHEAD_BYTES)
    }

    /// Adds a new replica to a broker, if it fits.
    pub(crate) fn reserve(
        &mut self,
        broker: BrokerId,
        partition: &SurveyedPartition,
        ceiling: Ceiling,
    ) -> Option<&'a Disk> {
        let load = self.brokers.get_mut(&broker)?;
        let place = load.place_for(partition, ceiling)?;
        load.replicas += 1;
        let incoming = load.incoming.get_mut(place.disk)?;
        incoming.bytes += place.needed;
        // Nothing should wait for a move that may never start.
        if partition.is_writable && !partition.is_reassigning() {
            incoming.evictable_bytes += partition.missing_evictable_on(broker);
        }
        load.broker.disks.get(place.disk)
    }

    /// Takes a replica that is to leave out of its broker's count. Its space stays in use.
    pub(crate) fn release(&mut self, broker: BrokerId) {
        self.brokers
            .entry(broker)
            .and_modify(|load| load.replicas = load.replicas.saturating_sub(1));
    }

    pub(crate) fn pass_leadership(&mut self, from: BrokerId, to: BrokerId) {
        self.brokers.entry(from).and_modify(|load| load.leaders = load.leaders.saturating_sub(1));
        self.brokers.entry(to).and_modify(|load| load.leaders += 1);
    }

    /// Whether the new broker of a move is up, and the new disk is not stalled.
    pub(crate) fn can_receive(&self, moved: &ReplicaMove, partition: &SurveyedPartition) -> bool {
        self.brokers.get(&moved.to).is_some_and(|load| {
            let disk =
                load.disk_of(moved, partition).and_then(|index| load.broker.disks.get(index));
            load.broker.availability == Availability::Up && disk.is_none_or(Disk::is_measured)
        })
    }

    /// Takes a move off its disk if that would end clearly above the limit. Returns whether it did.
    pub(crate) fn shed(&mut self, moved: &ReplicaMove, partition: &SurveyedPartition) -> bool {
        let Some(load) = self.brokers.get_mut(&moved.to) else { return false };
        let index = load.disk_of(moved, partition);
        let mut disks = load.broker.disks.iter().zip(&mut load.incoming);
        let Some((disk, incoming)) = index.and_then(|index| disks.nth(index)) else { return false };
        let ceiling = Ceiling { percent: self.ceiling.percent + OVERRUN_PERCENT, ..self.ceiling };
        let is_overrun = disk.is_measured() && disk.room(incoming.bytes, ceiling) < 0;
        if is_overrun {
            incoming.bytes -= partition.room_needed_on(moved.to, disk);
            incoming.evictable_bytes -= partition.missing_evictable_on(moved.to);
        }
        is_overrun
    }

    /// The limit, and how full the disks of these brokers are.
    pub(crate) fn figures(&self, brokers: &[BrokerId]) -> String {
        let mut texts = Vec::new();
        for (id, load) in self.brokers.iter().filter(|(id, _)| brokers.contains(id)) {
            for (index, room) in load.rooms(self.ceiling) {
                let Some(disk) = load.broker.disks.get(index) else { continue };
                let used = (disk.total_bytes - disk.free_bytes) as f64;
                let has_several = load.broker.disks.len() > 1;
                let dir = if has_several { format!("{} of ", disk.log_dir) } else { String::new() };
                if !disk.is_measured() {
                    texts.push(format!("{dir}broker {id} does not report its free space"));
                    continue;
                }
                let usage = if disk.lacks_inodes() {
                    format!("{} % of its inodes used", disk.inodes_used_percent)
                } else {
                    let total = disk.total_bytes as f64;
                    format!("{:.0} % of {} used", 100.0 * used / total, size_text(total))
                };
                let history = match disk.expendable_bytes {
                    0 => String::new(),
                    bytes => format!(
                        "; {} are older than retention.min.ms, but moves delete no records",
                        size_text(bytes as f64)
                    ),
                };
                let room = size_text(room.max(0) as f64);
                texts.push(format!("{dir}broker {id} has room for {room} ({usage}{history})"));
            }
        }
        let (limit, disks) = (self.ceiling.percent, some_of(&texts, NAMED_MAX));
        let cause = if self.is_limit_lowered {
            "since a topic has retention.min.ms"
        } else {
            "cluster.moves.disk.max.percent"
        };
        format!("Moves fill a disk to at most {limit} % ({cause}): {disks}")
    }
}
