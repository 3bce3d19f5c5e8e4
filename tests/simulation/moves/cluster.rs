//! A model of brokers, disks and replicas. It copies bytes and keeps ISRs, and has no records.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, ensure};
use fastrand::Rng;
use ottla_broker::controller::reassignment::{finished, reassigned_state, reassigned_to, target};
use ottla_common::cluster_tree::{PartitionAssignment, PartitionKey};
use ottla_common::placement::lacked_services;
use ottla_common::types::{BrokerEpoch, BrokerId, TopicPartition, Uuid};
use ottla_metadata::image::PartitionImage;
use ottla_moves::survey::{
    Availability, Disk, MeasuredLog, MoveLimits, Survey, SurveyedBroker, SurveyedPartition,
};

const MB: i64 = 1_000_000;

/// From this usage on, a disk deletes the older records of topics with a floor.
pub(crate) const SHORT_PERCENT: i64 = 85;

const LISTENER: &str = "the listener of the clients";

/// What a replica fetches in a step.
const STEP_BYTES: i64 = 250 * MB;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Size {
    Small,
    Large,
}

#[derive(Clone, Default)]
pub(crate) struct Volume {
    pub total_bytes: i64,
    /// What files other than logs take.
    pub foreign_bytes: i64,
    /// Whether those have changed while copies were arriving, and so may have made it short.
    pub is_disturbed: bool,
}

#[derive(Clone)]
pub(crate) struct Broker {
    pub rack: Option<String>,
    pub is_up: bool,
    pub is_cordoned: bool,
    pub has_listener: bool,
    /// Rises with each restart that the controller does not see as an absence.
    pub epoch: i64,
    pub volumes: Vec<Volume>,
}

impl Broker {
    fn services(&self) -> BTreeSet<String> {
        BTreeSet::from_iter(self.has_listener.then(|| LISTENER.to_owned()))
    }
}

pub(crate) struct Partition {
    pub name: TopicPartition,
    pub state: PartitionImage,
    pub bytes: i64,
    /// The first of them, which the bucket has. Disks evict them when they need the space.
    pub uploaded_bytes: i64,
    /// `retention.min.ms`. Half of its records are older.
    pub has_floor: bool,
    /// One for each replica.
    pub logs: Vec<MeasuredLog>,
}

impl Partition {
    /// The space that a complete replica keeps from others.
    pub(crate) fn lasting_bytes(&self) -> i64 {
        self.bytes - self.uploaded_bytes
    }

    fn assign(&mut self, placed: PartitionAssignment) -> anyhow::Result<()> {
        let state = reassigned_state(&self.state, &placed, 0, 0, |_| true);
        if let Some(state) = state.ok().context("no replica in sync is left")? {
            (self.state.leader, self.state.isr) = (state.leader, state.isr);
        }
        let PartitionAssignment { replicas, adding, removing } = placed;
        self.logs.retain(|log| replicas.contains(&log.broker));
        self.state = PartitionImage { replicas, adding, removing, ..self.state.clone() };
        Ok(())
    }

    pub(crate) fn reassign(&mut self, replicas: &[BrokerId]) -> anyhow::Result<()> {
        let (name, isr) = (self.name.clone(), self.state.isr.clone());
        let distinct = BTreeSet::from_iter(replicas).len();
        ensure!(distinct == target(&self.state).len(), "{name} is to have {replicas:?}");
        self.assign(reassigned_to(&self.state, replicas))?;
        ensure!(self.state.isr == isr, "a round takes a replica in sync from {name}");
        Ok(())
    }

    fn step(&mut self, is_up: &dyn Fn(BrokerId) -> bool) -> anyhow::Result<()> {
        self.elect(is_up);
        if let Some(placed) = finished(&self.state) {
            let copies = self.state.isr.iter().filter(|id| !self.state.adding.contains(id)).count();
            self.assign(placed)?;
            ensure!(self.state.isr.len() >= copies, "{} loses a copy by a move", self.name);
        }
        let PartitionImage { leader, isr, .. } = &mut self.state;
        for log in self.logs.iter_mut().filter(|log| leader.is_some() && is_up(log.broker)) {
            log.bytes = self.bytes.min(log.bytes + STEP_BYTES);
            log.evictable_bytes = log.bytes.min(self.uploaded_bytes);
            if log.bytes == self.bytes && !isr.contains(&log.broker) {
                isr.push(log.broker);
            }
        }
        Ok(())
    }

    fn elect(&mut self, is_up: &dyn Fn(BrokerId) -> bool) {
        let PartitionImage { leader, isr, .. } = &mut self.state;
        *leader = leader.iter().chain(&*isr).copied().find(|id| is_up(*id));
        if leader.is_some() {
            isr.retain(|id| is_up(*id));
        }
    }

    fn surveyed(&self, key: PartitionKey, is_up: &dyn Fn(BrokerId) -> bool) -> SurveyedPartition {
        let PartitionImage { replicas, adding, removing, leader, isr, .. } = self.state.clone();

        SurveyedPartition {
            key,
            name: self.name.clone(),
            replicas: target(&self.state),
            adding,
            removing,
            leader,
            is_writable: true,
            needs_election: leader.is_some_and(|id| id != replicas[0])
                && isr.contains(&replicas[0]),
            bytes: leader.map(|_| self.bytes),
            logs: self.logs.iter().filter(|log| is_up(log.broker)).copied().collect(),
            complete: isr,
        }
    }
}

pub(crate) struct Cluster {
    /// The index is the ID.
    pub brokers: Vec<Broker>,
    pub partitions: BTreeMap<PartitionKey, Partition>,
    /// `cluster.moves.disk.max.percent`.
    disk_max_percent: i64,
}

/// The space that a log keeps from others now.
pub(crate) fn lasting(_: &Partition, log: &MeasuredLog) -> i64 {
    log.bytes - log.evictable_bytes
}

pub(crate) fn index(id: BrokerId) -> usize {
    id.0.unsigned_abs() as usize
}

impl Cluster {
    /// Disks are of unequal size, and 20 to 75 % full. Half of the clusters have topics with a
    /// floor, and a broker in a quarter of them lacks a listener.
    pub(crate) fn random(rng: &mut Rng, size: Size) -> Self {
        let (brokers, topics, per_topic) = match size {
            Size::Small => (rng.i32(4..=12), rng.u128(1..=8), rng.i32(1..=25)),
            Size::Large => (100, 1000, 100),
        };
        let racks = [0, 2, 3, 3, 4][rng.usize(..5)];
        let broker = |id: i32| Broker {
            rack: id.checked_rem(racks).map(|rack| format!("rack-{rack}")),
            is_up: true,
            is_cordoned: false,
            has_listener: true,
            epoch: 0,
            volumes: vec![Volume::default(); [1, 1, 3][rng.usize(..3)]],
        };
        let mut cluster = Self {
            brokers: (0..brokers).map(broker).collect(),
            partitions: BTreeMap::new(),
            disk_max_percent: [80, 80, 90][rng.usize(..3)],
        };
        cluster.brokers[0].has_listener = rng.u8(..4) > 0;
        let has_floors = rng.bool();
        for topic in 0..topics {
            // A broker takes two large replicas at a time, so many would need thousands of steps.
            let sizes = if size == Size::Small || topic % 50 == 0 { 4 } else { 2 };
            let bytes = [0, MB, 30 * MB, 500 * MB][rng.usize(..sizes)];
            let factor = [1, 2, 3, 3, 3][rng.usize(..5)];
            let is_tiered = rng.u8(..4) == 0;
            let has_floor = has_floors && !is_tiered && rng.bool();
            for number in 0..per_topic {
                let first = rng.i32(0..brokers);
                let replicas =
                    Vec::from_iter((first..first + factor).map(|id| BrokerId(id % brokers)));
                let bytes = rng.i64(bytes / 2..=bytes * 2);
                let uploaded_bytes = if is_tiered { bytes / 100 * rng.i64(50..100) } else { 0 };
                let log = |&broker: &BrokerId| {
                    let disk = rng.usize(..cluster.brokers[index(broker)].volumes.len());
                    MeasuredLog { broker, disk, bytes, evictable_bytes: uploaded_bytes, files: 8 }
                };
                let logs = replicas.iter().map(log).collect();
                let (leader, isr) = (Some(replicas[0]), replicas.clone());
                let state = PartitionImage { replicas, leader, isr, ..PartitionImage::default() };
                let name = TopicPartition::new(format!("topic-{topic}"), number);
                let key = PartitionKey(Uuid(topic.to_be_bytes()), number);
                cluster
                    .partitions
                    .insert(key, Partition { name, state, bytes, uploaded_bytes, has_floor, logs });
            }
        }
        let used = cluster.log_bytes(lasting);
        let volumes = cluster.brokers.iter_mut().flat_map(|broker| &mut broker.volumes);
        for (volume, used) in volumes.zip(used.concat()) {
            volume.total_bytes = (used + 100 * MB) / rng.i64(20..=75) * 100;
        }
        cluster
    }

    /// How far a move may fill a disk.
    pub(crate) fn limit_percent(&self, has_floor: bool) -> i64 {
        if has_floor { 80 } else { self.disk_max_percent }
    }

    /// As far as the running brokers know.
    pub(crate) fn has_floor(&self) -> bool {
        let with_floor = self.partitions.values().filter(|held| held.has_floor);
        with_floor.flat_map(|held| &held.logs).any(|log| self.brokers[index(log.broker)].is_up)
    }

    /// The running brokers that lack the listener, unlike most others.
    pub(crate) fn lacked_services(&self) -> BTreeMap<BrokerId, String> {
        let stopped = self.brokers.iter().filter(|broker| !broker.is_up).count();
        let running = (0..).map(BrokerId).zip(&self.brokers).filter(|(_, broker)| broker.is_up);
        lacked_services(&running.map(|(id, broker)| (id, broker.services())).collect(), stopped)
    }

    /// By broker and disk.
    pub(crate) fn log_bytes(&self, size: fn(&Partition, &MeasuredLog) -> i64) -> Vec<Vec<i64>> {
        let zeros = self.brokers.iter().map(|broker| vec![0; broker.volumes.len()]);
        let mut sums: Vec<Vec<i64>> = zeros.collect();
        for partition in self.partitions.values() {
            for log in &partition.logs {
                sums[index(log.broker)][log.disk] += size(partition, log);
            }
        }
        sums
    }

    /// Elects leaders, completes reassignments, and lets replicas fetch.
    pub(crate) fn step(&mut self) -> anyhow::Result<()> {
        let is_up = |id| self.brokers[index(id)].is_up;
        self.partitions.values_mut().try_for_each(|partition| partition.step(&is_up))
    }

    /// A broker without a rack counts as one.
    pub(crate) fn count_racks(&self, ids: &[BrokerId]) -> usize {
        let rack = |id: &BrokerId| self.brokers[index(*id)].rack.as_ref().ok_or(*id);
        ids.iter().map(rack).collect::<BTreeSet<_>>().len()
    }

    /// By broker and disk: what a short disk would delete early.
    pub(crate) fn expendable_bytes(&self) -> Vec<Vec<i64>> {
        self.log_bytes(|held, log| if held.has_floor { log.bytes / 2 } else { 0 })
    }

    pub(crate) fn survey(&self) -> Survey {
        let (used, expendable) = (self.log_bytes(lasting), self.expendable_bytes());
        let (floors, lacked) =
            (self.log_bytes(|held, _| held.has_floor.into()), self.lacked_services());
        let brokers = (0..).map(BrokerId).zip(&self.brokers).map(|(id, broker)| {
            let disks = broker.volumes.iter().enumerate().filter(|_| broker.is_up);
            let disks = disks.map(|(number, volume)| {
                let log_bytes = used[index(id)][number];
                Disk {
                    log_dir: number.to_string(),
                    total_bytes: volume.total_bytes,
                    free_bytes: (volume.total_bytes - volume.foreign_bytes - log_bytes).max(0),
                    inodes_used_percent: 0,
                    bytes_per_inode: 0,
                    log_bytes,
                    expendable_bytes: expendable[index(id)][number],
                    has_floor: floors[index(id)][number] > 0,
                    is_cordoned: broker.is_cordoned,
                }
            });
            let surveyed = SurveyedBroker {
                rack: broker.rack.clone(),
                availability: if broker.is_up { Availability::Up } else { Availability::Down },
                is_cordoned: broker.is_cordoned,
                disks: disks.collect(),
                epoch: broker.is_up.then_some(BrokerEpoch(broker.epoch)),
                services: broker.services(),
                lacked_service: lacked.get(&id).cloned(),
                crash_loop: None,
            };
            (id, surveyed)
        });
        let is_up = |id| self.brokers[index(id)].is_up;
        let partitions = self.partitions.iter().map(|(key, held)| held.surveyed(*key, &is_up));
        let limits =
            MoveLimits { bytes_per_second: 50_000_000, disk_max_percent: self.disk_max_percent };
        Survey::new(brokers.collect(), partitions.collect(), limits)
    }
}
