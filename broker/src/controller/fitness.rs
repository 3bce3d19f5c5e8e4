//! Compares replicas as leaders, by what their brokers report. Pure.
//!
//! A leader hands over only to a replica that is clearly better: what has *failed* counts against
//! the leader, while what is merely *suspect* already counts against the candidate. Brokers notice
//! a common problem at slightly different times, but all suspect it before the first one reports a
//! failure. So no leader moves if every replica has the problem.
//!
//! A replica that takes over never yields back while the reports stay the same. Its disk is fit,
//! and unless the leader's disk was the reason, it is no worse in its links and its log.

use ottla_common::cluster_tree::{Condition, DiskCondition, Impairments, LogHistory};
use ottla_common::types::{BrokerEpoch, BrokerId, TopicId};
use ottla_metadata::image::MetadataImage;

/// The registration of a live broker, and what it reports about its replica of a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Presence {
    /// The zxid that created the registration, so it can be compared with the zxids of writes.
    pub broker_epoch: BrokerEpoch,
    /// Whether it is in controlled shutdown.
    pub is_leaving: bool,
    /// It lacks the keys of an OAuth provider, and turns clients away.
    pub awaits_keys: bool,
    /// It lacks a listener or the bucket, unlike most other brokers.
    pub lacks_service: bool,
    pub disk: DiskCondition,
    pub impairments: Impairments,
    /// It has reported its log, and has kept running since it was last in sync. After a restart
    /// the log may be an older copy, which a clean stop since then does not rule out.
    pub vouches_for_log: bool,
}

impl Presence {
    /// `None` if the broker is gone.
    pub fn of(image: &MetadataImage, id: BrokerId, topic: TopicId, partition: i32) -> Option<Self> {
        let broker = image.brokers.get(&id)?;
        Some(Self {
            broker_epoch: broker.broker_epoch,
            is_leaving: broker.shutting_down,
            awaits_keys: broker.awaits_keys,
            lacks_service: image.lacks_service(id),
            disk: image.disk_of(id, topic, partition),
            impairments: image.impairments_of(id, topic, partition),
            vouches_for_log: image
                .reported_log(id, topic, partition)
                .is_some_and(|log| log.history == LogHistory::Running && log.lost_from.is_none()),
        })
    }
}

/// Why a leader hands over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandoverReason {
    Disk,
    Unreadable,
    Unreachable,
    Clock,
}

/// What counts against a replica, the most serious first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Drawbacks {
    is_unreadable: bool,
    /// How many of the other replicas cannot reach this one.
    unreached_by: usize,
    /// Those, and the ones that this one cannot reach. This never makes a leader hand over: a
    /// broker that does not answer and reports nothing may be dead.
    cut_off_from: usize,
    has_wrong_clock: bool,
}

impl Drawbacks {
    /// Leaves the clock out, since a leader with a wrong one still stores and serves records.
    fn serves_as_well_as(self, other: Self) -> bool {
        self.is_unreadable <= other.is_unreadable
            && self.unreached_by <= other.unreached_by
            && self.cut_off_from <= other.cut_off_from
    }
}

/// How well a replica would lead.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fitness {
    disk: DiskCondition,
    awaits_keys: bool,
    lacks_service: bool,
    failed: Drawbacks,
    /// Includes what has failed.
    suspect: Drawbacks,
}

impl Fitness {
    pub(super) fn of(
        broker: BrokerId,
        replicas: &[BrokerId],
        presence: impl Fn(BrokerId) -> Option<Presence>,
    ) -> Self {
        let own = presence(broker).unwrap_or_default();
        let drawbacks = |least: Condition| {
            let mut found = Drawbacks {
                is_unreadable: own.impairments.is_unreadable,
                has_wrong_clock: own.impairments.clock >= least,
                ..Drawbacks::default()
            };
            for id in replicas.iter().copied().filter(|id| *id != broker) {
                let Some(other) = presence(id).filter(|other| !other.is_leaving) else { continue };
                let inbound = other.impairments.link_to(broker);
                let outbound = own.impairments.link_to(id);
                found.unreached_by += usize::from(inbound >= least);
                found.cut_off_from += usize::from(inbound.max(outbound) >= least);
            }
            found
        };
        Self {
            disk: own.disk,
            awaits_keys: own.awaits_keys,
            lacks_service: own.lacks_service,
            failed: drawbacks(Condition::Failed),
            suspect: drawbacks(Condition::Suspect),
        }
    }

    /// Orders the candidates of an election, the best first.
    pub(super) fn rank(self) -> impl Ord {
        (self.disk.is_unfit(), self.lacks_service, self.awaits_keys, self.suspect)
    }

    /// Why this leader hands over to the candidate, if it does.
    pub(super) fn yields_to(self, candidate: Self) -> Option<HandoverReason> {
        if self.disk.yields_to(candidate.disk) {
            return Some(HandoverReason::Disk);
        }
        let (own, other) = (self.failed, candidate.suspect);
        let turns_clients_away = (candidate.awaits_keys && !self.awaits_keys)
            || (candidate.lacks_service && !self.lacks_service);
        if candidate.disk.is_unfit() || turns_clients_away || !other.serves_as_well_as(own) {
            None
        } else if own.is_unreadable && !other.is_unreadable {
            Some(HandoverReason::Unreadable)
        } else if own.unreached_by > other.unreached_by {
            Some(HandoverReason::Unreachable)
        } else {
            (own.has_wrong_clock && !other.has_wrong_clock).then_some(HandoverReason::Clock)
        }
    }

    /// Whether this replica may lead only because it is the preferred one.
    pub(super) fn may_replace(self, leader: Self) -> bool {
        !self.disk.is_unfit()
            && !self.awaits_keys
            && self.lacks_service <= leader.lacks_service
            && self.suspect.serves_as_well_as(leader.failed)
            && self.suspect.has_wrong_clock <= leader.failed.has_wrong_clock
    }
}
