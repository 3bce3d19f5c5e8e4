//! The state of a cluster as far as moves depend on it: its metadata, and what the brokers have
//! measured on their disks.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ottla_common::cluster_tree::PartitionKey;
use ottla_common::types::{BrokerEpoch, BrokerId, TopicId, TopicPartition};

use crate::limits::{FLOOR_PERCENT_MAX, NEGLIGIBLE_SHARE};

/// Whether a broker can create replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Availability {
    Up,
    /// It is registered, but has not described its disks.
    Silent,
    DirectoryOffline,
    /// Or shutting down, or in a crash loop that has lasted for the delay of a replacement.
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
    /// Of its registration, if it has one.
    pub epoch: Option<BrokerEpoch>,
    /// What it offers to clients, such as its listeners, in words that can follow "lacks".
    pub services: BTreeSet<String>,
    /// One that most other brokers offer.
    pub lacked_service: Option<String>,
    /// Set by [`CrashLoops`](crate::healing::CrashLoops).
    pub crash_loop: Option<CrashLoop>,
}

#[derive(Clone, Copy, Debug)]
pub struct CrashLoop {
    pub starts: u32,
    /// Until the broker is replaced.
    pub left_ms: u64,
}

impl SurveyedBroker {
    pub(crate) fn takes_replicas(&self) -> bool {
        self.availability == Availability::Up && !self.is_cordoned && self.lacked_service.is_none()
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
    /// Includes what the broker frees without a loss when it needs the space: spare copies in the
    /// trash, and segments that the bucket has.
    pub free_bytes: i64,
    /// 0 on a file system without a limit.
    pub inodes_used_percent: i64,
    /// Its size divided by its number of inodes; likewise.
    pub bytes_per_inode: i64,
    /// The size of the replicas on it, without the segments that the bucket has.
    pub log_bytes: i64,
    /// The part of them that is older than `retention.min.ms`. That is no room, since it would cost
    /// history, but a disk that stays above the limit with them needs no attention.
    pub expendable_bytes: i64,
    /// Whether it has a topic with `retention.min.ms`.
    pub has_floor: bool,
    pub is_cordoned: bool,
}

impl Disk {
    /// A disk of unknown size has no room, and is not above any limit.
    pub(crate) fn is_measured(&self) -> bool {
        self.total_bytes > 0
    }

    /// How many more bytes fit below the ceiling once `incoming` have arrived; negative above it.
    pub(crate) fn room(&self, incoming: i64, ceiling: Ceiling) -> i64 {
        let room = self.usable_bytes() - self.total_bytes / 100 * (100 - ceiling.percent);
        let negligible = self.total_bytes / NEGLIGIBLE_SHARE - self.log_bytes;
        let negligible = negligible.min(self.usable_bytes() / 2);
        let is_exempt = ceiling.admits_negligible && negligible >= incoming;
        (if is_exempt { room.max(negligible) } else { room }) - incoming
    }

    pub(crate) fn free_percent(&self) -> i64 {
        self.usable_bytes() / (self.total_bytes / 100).max(1)
    }

    /// Whether it is above the ceiling also without the records that may go early.
    pub(crate) fn needs_attention(&self, ceiling: Ceiling) -> bool {
        self.room(0, ceiling) + self.expendable_bytes < 0
    }

    /// Whether the inodes are scarcer than the bytes. The disk then counts as that full.
    pub(crate) fn lacks_inodes(&self) -> bool {
        self.usable_bytes() < self.free_bytes
    }

    /// The room that goes with a log's removal.
    pub(crate) fn freed_by(&self, log: &MeasuredLog) -> i64 {
        if self.lacks_inodes() { log.files * self.bytes_per_inode } else { log.lasting_bytes() }
    }

    fn usable_bytes(&self) -> i64 {
        let by_inodes = self.total_bytes - self.total_bytes / 100 * self.inodes_used_percent;
        self.free_bytes.min(by_inodes)
    }
}

/// How far a move may fill a disk.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ceiling {
    pub percent: i64,
    /// Whether logs may take a negligible share of a disk that is fuller.
    pub admits_negligible: bool,
    /// Whether the replicas that move there have first evicted what the bucket has.
    pub follows_evictions: bool,
}

impl Ceiling {
    pub(crate) fn strict(percent: i64) -> Self {
        Self { percent, admits_negligible: false, follows_evictions: false }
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
    /// The part of them that the bucket has, and that the broker evicts when it needs the space.
    pub evictable_bytes: i64,
    /// An estimate of its inodes.
    pub files: i64,
}

impl MeasuredLog {
    /// The space that it keeps from others.
    pub(crate) fn lasting_bytes(self) -> i64 {
        self.bytes - self.evictable_bytes
    }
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

    /// The room that they take on a disk, in bytes or inodes. That includes the segments that the
    /// bucket has: a replica copies them too, and may evict them later, or fail to.
    pub(crate) fn room_needed_on(&self, broker: BrokerId, disk: &Disk) -> i64 {
        let copied = self.copy_on(broker).map_or(0, |copy| copy.files);
        let complete = self.logs.iter().filter(|log| self.complete.contains(&log.broker));
        let files =
            complete.map(|log| log.files).max().filter(|_| !self.complete.contains(&broker));
        self.missing_on(broker).max((files.unwrap_or(0) - copied) * disk.bytes_per_inode)
    }

    /// The part of the missing bytes that a new replica can evict once it is complete.
    pub(crate) fn missing_evictable_on(&self, broker: BrokerId) -> i64 {
        let complete = self.logs.iter().filter(|log| self.complete.contains(&log.broker));
        let all = complete.map(|log| log.evictable_bytes).min().unwrap_or(0);
        let copied = self.copy_on(broker).map_or(0, |copy| copy.evictable_bytes);
        (all - copied).clamp(0, self.missing_on(broker))
    }
}

/// `cluster.moves.*`.
#[derive(Clone, Copy, Debug)]
pub struct MoveLimits {
    pub bytes_per_second: u64,
    pub disk_max_percent: i64,
}

impl MoveLimits {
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
    /// With the disk limit that applies.
    pub(crate) limits: MoveLimits,
    /// Whether `retention.min.ms` has lowered that limit.
    pub(crate) is_limit_lowered: bool,
    /// Whether some topic has `retention.min.ms`. Its replicas may come to any disk.
    has_floor: bool,
    /// Whether all running brokers offer the same services.
    has_equal_services: bool,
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
        mut limits: MoveLimits,
    ) -> Self {
        let mut topics = BTreeMap::new();
        let running =
            brokers.iter().filter(|(_, broker)| broker.availability != Availability::Down);
        let mut members: BTreeSet<_> = running.map(|(id, _)| *id).collect();
        for (index, partition) in partitions.iter().enumerate() {
            topics.entry(partition.key.0).or_insert(index..index).end = index + 1;
            members.extend(partition.replicas.iter().chain(&partition.removing));
        }
        let has_floor =
            brokers.values().flat_map(|broker| &broker.disks).any(|disk| disk.has_floor);
        let is_limit_lowered = has_floor && limits.disk_max_percent > FLOOR_PERCENT_MAX;
        if is_limit_lowered {
            limits.disk_max_percent = FLOOR_PERCENT_MAX;
        }
        let registered = brokers.values().filter(|broker| broker.epoch.is_some());
        let has_equal_services = BTreeSet::from_iter(registered.map(|it| &it.services)).len() <= 1;
        Self {
            brokers,
            partitions,
            limits,
            is_limit_lowered,
            has_floor,
            has_equal_services,
            members,
            topics,
        }
    }

    pub(crate) fn ceiling(&self) -> Ceiling {
        self.ceiling_at(self.limits.disk_max_percent)
    }

    /// On a disk that is short, even a negligible replica would have records deleted early.
    pub(crate) fn ceiling_at(&self, percent: i64) -> Ceiling {
        Ceiling { admits_negligible: !self.has_floor, ..Ceiling::strict(percent) }
    }

    /// What keeps a broker from serving a partition's clients: a service that most brokers have, or
    /// most of the partition's running replicas.
    pub(crate) fn lacked_by(&self, id: BrokerId, partition: &SurveyedPartition) -> Option<&str> {
        let own = self.broker(id);
        if self.has_equal_services || own.lacked_service.is_some() {
            return own.lacked_service.as_deref();
        }
        let replicas = partition.replicas.iter().map(|id| self.broker(*id));
        let running: Vec<_> = replicas.filter(|broker| broker.epoch.is_some()).collect();
        let is_common = |service: &&String| {
            2 * running.iter().filter(|it| it.services.contains(*service)).count() > running.len()
        };
        let mut lacked = running.iter().flat_map(|it| it.services.difference(&own.services));
        lacked.find(is_common).map(String::as_str)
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
            epoch: None,
            services: BTreeSet::new(),
            lacked_service: None,
            crash_loop: None,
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
