//! The state of a cluster as far as moves depend on it: its metadata, and what the brokers have
//! measured on their disks.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ottla_common::cluster_tree::PartitionKey;
use ottla_common::types::{BrokerId, TopicId, TopicPartition};

use crate::limits::NEGLIGIBLE_SHARE;

/// Whether a broker can create replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Availability {
    Up,
    /// It is registered, but has not described its disks.
    Silent,
    DirectoryOffline,
    /// Or shutting down.
    #[default]
    Down,
}

#[derive(Clone, Debug, Default)]
pub struct SurveyedBroker {
    /// A broker without a rack counts as a rack by itself.
    pub rack: Option<String>,
    pub availability: Availability,
    pub is_cordoned: bool,
    pub disks: Vec<Disk>,
}

impl SurveyedBroker {
    pub(crate) fn takes_replicas(&self) -> bool {
        self.availability == Availability::Up && !self.is_cordoned
    }

    /// Whether it would take replicas on a disk whose size is unknown.
    pub(crate) fn has_unknown_room(&self) -> bool {
        !self.is_cordoned && self.unmeasured_disks().any(|disk| !disk.is_cordoned)
    }

    /// Those that are stalled, for example. An offline one shows in the availability instead.
    pub(crate) fn unmeasured_disks(&self) -> impl Iterator<Item = &Disk> {
        self.disks
            .iter()
            .filter(|disk| self.availability == Availability::Up && !disk.is_measured())
    }
}

/// The volume of a log directory.
#[derive(Clone, Debug, Default)]
pub struct Disk {
    pub log_dir: String,
    pub total_bytes: i64,
    /// Includes the spare copies in the trash, which the broker deletes when it needs the space.
    pub free_bytes: i64,
    /// The size of the replicas on it.
    pub log_bytes: i64,
    /// The part of them that `retention.min.ms` lets go early. It counts as room, since such topics
    /// keep any disk above the limit.
    pub expendable_bytes: i64,
    pub is_cordoned: bool,
}

impl Disk {
    /// A disk of unknown size has no room, and is not above any limit.
    pub(crate) fn is_measured(&self) -> bool {
        self.total_bytes > 0
    }

    /// How many more bytes fit below the ceiling once `incoming` have arrived; negative above it.
    pub(crate) fn room(&self, incoming: i64, ceiling: Ceiling) -> i64 {
        let room = self.free_bytes + self.expendable_bytes
            - self.total_bytes / 100 * (100 - ceiling.percent);
        let negligible = self.total_bytes / NEGLIGIBLE_SHARE - self.log_bytes;
        let negligible = negligible.min(self.free_bytes / 2);
        let is_exempt = ceiling.admits_negligible && negligible >= incoming;
        (if is_exempt { room.max(negligible) } else { room }) - incoming
    }

    pub(crate) fn free_percent(&self) -> i64 {
        self.free_bytes / (self.total_bytes / 100).max(1)
    }
}

/// How far a move may fill a disk.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ceiling {
    pub percent: i64,
    /// Whether logs may take a negligible share of a disk that is fuller.
    pub admits_negligible: bool,
}

impl Ceiling {
    pub(crate) fn strict(percent: i64) -> Self {
        Self { percent, admits_negligible: false }
    }
}

#[derive(Clone, Debug)]
pub struct SurveyedPartition {
    pub key: PartitionKey,
    pub name: TopicPartition,
    /// After the reassignment in progress, if there is one. The preferred leader comes first.
    pub replicas: Vec<BrokerId>,
    pub adding: Vec<BrokerId>,
    pub removing: Vec<BrokerId>,
    /// The replicas with all committed records: the ISR and the eligible leader replicas.
    pub complete: Vec<BrokerId>,
    pub leader: Option<BrokerId>,
    /// False while its topic's znodes are unreadable or contradict each other.
    pub is_writable: bool,
    /// Whether the preferred leader does not lead, and could.
    pub needs_election: bool,
    /// The largest of the complete replicas; `None` if none was measured.
    pub bytes: Option<i64>,
    /// As far as they were measured. Includes those of former replicas.
    pub logs: Vec<MeasuredLog>,
}

#[derive(Clone, Copy, Debug)]
pub struct MeasuredLog {
    pub broker: BrokerId,
    /// An index into the broker's disks.
    pub disk: usize,
    pub bytes: i64,
}

impl SurveyedPartition {
    pub(crate) fn is_reassigning(&self) -> bool {
        !self.adding.is_empty() || !self.removing.is_empty()
    }

    /// The log of a replica that is behind, or of a former one.
    pub(crate) fn copy_on(&self, broker: BrokerId) -> Option<&MeasuredLog> {
        self.logs.iter().find(|log| log.broker == broker && !self.complete.contains(&broker))
    }

    /// The bytes that a replica has yet to fetch, as far as that is known.
    pub(crate) fn missing_on(&self, broker: BrokerId) -> i64 {
        let bytes = self.bytes.filter(|_| !self.complete.contains(&broker)).unwrap_or(0);
        (bytes - self.copy_on(broker).map_or(0, |copy| copy.bytes)).max(0)
    }
}

/// `cluster.moves.*`.
#[derive(Clone, Copy, Debug)]
pub struct MoveLimits {
    pub bytes_per_second: u64,
    pub disk_max_percent: i64,
}

impl MoveLimits {
    pub(crate) fn ceiling(self) -> Ceiling {
        Ceiling { percent: self.disk_max_percent, admits_negligible: true }
    }

    /// The disk limit less a margin. Margins shrink with a limit under 20 %.
    pub(crate) fn percent_below(self, margin: i64) -> i64 {
        self.disk_max_percent - margin * self.disk_max_percent.min(20) / 20
    }
}

#[derive(Clone, Debug)]
pub struct Survey {
    /// Includes those that are down.
    pub(crate) brokers: BTreeMap<BrokerId, SurveyedBroker>,
    pub(crate) partitions: Vec<SurveyedPartition>,
    pub(crate) limits: MoveLimits,
    /// The brokers that run or have replicas.
    pub(crate) members: BTreeSet<BrokerId>,
    /// Where each topic is in `partitions`.
    topics: BTreeMap<TopicId, Range<usize>>,
}

impl Survey {
    /// The partitions of each topic must follow each other, in the order of their numbers.
    pub fn new(
        brokers: BTreeMap<BrokerId, SurveyedBroker>,
        partitions: Vec<SurveyedPartition>,
        limits: MoveLimits,
    ) -> Self {
        let mut topics = BTreeMap::new();
        let running =
            brokers.iter().filter(|(_, broker)| broker.availability != Availability::Down);
        let mut members: BTreeSet<_> = running.map(|(id, _)| *id).collect();
        for (index, partition) in partitions.iter().enumerate() {
            topics.entry(partition.key.0).or_insert(index..index).end = index + 1;
            members.extend(partition.replicas.iter().chain(&partition.removing));
        }
        Self { brokers, partitions, limits, members, topics }
    }

    pub fn partition(&self, key: PartitionKey) -> Option<&SurveyedPartition> {
        self.topic(key.0).get(usize::try_from(key.1).ok()?)
    }

    pub(crate) fn topic(&self, id: TopicId) -> &[SurveyedPartition] {
        let range = self.topics.get(&id).cloned().unwrap_or_default();
        self.partitions.get(range).unwrap_or_default()
    }

    pub(crate) fn topics(&self) -> impl Iterator<Item = &[SurveyedPartition]> {
        self.topics.values().filter_map(|range| self.partitions.get(range.clone()))
    }

    /// A broker that the survey lacks is down.
    pub(crate) fn broker(&self, id: BrokerId) -> &SurveyedBroker {
        static UNKNOWN: SurveyedBroker = SurveyedBroker {
            rack: None,
            availability: Availability::Down,
            is_cordoned: false,
            disks: Vec::new(),
        };
        self.brokers.get(&id).unwrap_or(&UNKNOWN)
    }

    pub(crate) fn rack(&self, id: BrokerId) -> Option<&str> {
        self.broker(id).rack.as_deref()
    }

    /// By how many racks a move spreads a partition further: 0 or 1. `None` if it would cost a
    /// rack, or if `to` has a replica already.
    pub(crate) fn racks_gained(
        &self,
        partition: &SurveyedPartition,
        from: BrokerId,
        to: BrokerId,
    ) -> Option<u8> {
        if partition.replicas.contains(&to) {
            return None;
        }
        let shares_rack = |id| {
            let mut others = partition.replicas.iter().filter(|other| **other != from);
            self.rack(id).is_some_and(|rack| others.any(|other| self.rack(*other) == Some(rack)))
        };
        u8::from(shares_rack(from)).checked_sub(u8::from(shares_rack(to)))
    }
}
