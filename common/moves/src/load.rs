//! What the brokers will hold once all replicas have caught up, and so which disks have room.

use std::collections::BTreeMap;

use ottla_common::cluster_tree::ReplicaMove;
use ottla_common::quantities::{size_text, some_of};
use ottla_common::types::BrokerId;

use crate::limits::{NAMED_MAX, OVERRUN_PERCENT, REPLICA_OVERHEAD_BYTES};
use crate::survey::{Disk, Survey, SurveyedBroker, SurveyedPartition};

/// Replicas that leave a disk count until they are gone, so moves fit in any order.
#[derive(Clone, Debug)]
pub(crate) struct BrokerLoad<'a> {
    id: BrokerId,
    pub broker: &'a SurveyedBroker,
    /// Whether a move to it is stalled.
    pub has_stall: bool,
    pub replicas: usize,
    /// The bytes that have yet to arrive, by disk.
    incoming: Vec<i64>,
    max_percent: i64,
}

impl BrokerLoad<'_> {
    /// The index and the room of each disk that is not cordoned.
    pub(crate) fn rooms(&self) -> impl Iterator<Item = (usize, i64)> {
        let disks = self.broker.disks.iter().zip(&self.incoming).enumerate();
        let open = disks.filter(|(_, (disk, _))| !disk.is_cordoned);
        open.map(|(index, (disk, incoming))| (index, disk.room(*incoming, self.max_percent)))
    }

    fn roomiest(&self) -> Option<(usize, i64)> {
        self.rooms().max_by_key(|(_, room)| *room)
    }

    /// The disk for a new replica and the space that it needs there, if it fits. A broker continues
    /// a log that it still has.
    pub(crate) fn place_for(&self, partition: &SurveyedPartition) -> Option<(usize, i64)> {
        let (index, room) = match partition.copy_on(self.id) {
            Some(copy) => self.rooms().find(|(index, _)| *index == copy.disk)?,
            None => self.roomiest()?,
        };
        let needed = partition.missing_on(self.id) + REPLICA_OVERHEAD_BYTES;
        (needed <= room || partition.complete.contains(&self.id)).then_some((index, needed))
    }

    fn disk_at(&self, log_dir: &str) -> Option<usize> {
        self.broker.disks.iter().position(|disk| disk.log_dir == log_dir)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Loads<'a> {
    pub brokers: BTreeMap<BrokerId, BrokerLoad<'a>>,
    max_percent: i64,
}

impl<'a> Loads<'a> {
    pub(crate) fn new(survey: &'a Survey, moves: &[ReplicaMove]) -> Self {
        let max_percent = survey.limits.disk_max_percent;
        let brokers = survey.brokers.iter().map(|(id, broker)| {
            let incoming = vec![0; broker.disks.len()];
            (
                *id,
                BrokerLoad {
                    id: *id,
                    broker,
                    has_stall: false,
                    replicas: 0,
                    incoming,
                    max_percent,
                },
            )
        });
        let mut brokers: BTreeMap<_, _> = brokers.collect();
        let chosen: BTreeMap<_, _> =
            moves.iter().map(|moved| ((moved.partition, moved.to), moved)).collect();
        for partition in &survey.partitions {
            for &id in &partition.replicas {
                let Some(load) = brokers.get_mut(&id) else { continue };
                load.replicas += 1;
                if partition.complete.contains(&id) {
                    continue;
                }
                let (copy, moved) = (partition.copy_on(id), chosen.get(&(partition.key, id)));
                let bytes = partition.bytes.or(moved.map(|moved| moved.bytes)).unwrap_or(0);
                let disk = (copy.map(|copy| copy.disk))
                    .or_else(|| load.disk_at(&moved?.log_dir))
                    .or_else(|| load.roomiest().map(|(index, _)| index));
                if let Some(incoming) = disk.and_then(|disk| load.incoming.get_mut(disk)) {
                    *incoming += (bytes - copy.map_or(0, |copy| copy.bytes)).max(0);
                }
            }
        }
        Self { brokers, max_percent }
    }

    /// Adds a new replica to a broker, if it fits.
    pub(crate) fn reserve(
        &mut self,
        broker: BrokerId,
        partition: &SurveyedPartition,
    ) -> Option<&'a Disk> {
        let load = self.brokers.get_mut(&broker)?;
        let (index, needed) = load.place_for(partition)?;
        load.replicas += 1;
        *load.incoming.get_mut(index)? += needed;
        load.broker.disks.get(index)
    }

    /// Takes a move off its disk if that would end clearly above the limit. Returns whether it did.
    pub(crate) fn shed(&mut self, moved: &ReplicaMove, partition: &SurveyedPartition) -> bool {
        let Some(load) = self.brokers.get_mut(&moved.to) else { return false };
        let copy = partition.copy_on(moved.to);
        let index = copy.map(|copy| copy.disk).or_else(|| load.disk_at(&moved.log_dir));
        let mut disks = load.broker.disks.iter().zip(&mut load.incoming);
        let Some((disk, incoming)) = index.and_then(|index| disks.nth(index)) else { return false };
        let is_overrun = disk.room(*incoming, self.max_percent + OVERRUN_PERCENT) < 0;
        if is_overrun {
            *incoming -= partition.missing_on(moved.to);
        }
        is_overrun
    }

    /// The limit, and how full the disks of these brokers are.
    pub(crate) fn figures(&self, brokers: &[BrokerId]) -> String {
        let mut texts = Vec::new();
        for (id, load) in self.brokers.iter().filter(|(id, _)| brokers.contains(id)) {
            for (index, room) in load.rooms() {
                let Some(disk) = load.broker.disks.get(index) else { continue };
                let used = (disk.total_bytes - disk.free_bytes) as f64;
                let has_several = load.broker.disks.len() > 1;
                let dir = if has_several { format!("{} of ", disk.log_dir) } else { String::new() };
                texts.push(format!(
                    "{dir}broker {id} has room for {} ({:.0} % of {} used)",
                    size_text(room.max(0) as f64),
                    100.0 * used / disk.total_bytes.max(1) as f64,
                    size_text(disk.total_bytes as f64),
                ));
            }
        }
        let (limit, disks) = (self.max_percent, some_of(&texts, NAMED_MAX));
        format!("Moves fill a disk to at most {limit} % (cluster.moves.disk.max.percent): {disks}")
    }
}
