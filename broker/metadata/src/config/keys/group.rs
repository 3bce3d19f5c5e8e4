//! The configs of single groups (KIP-848).

use super::Valid::*;
use super::config_keys;

config_keys! {
    pub(crate) const GROUP: Kafka;

    Int "consumer.assignment.interval.ms" = "1000", AtLeast(0), ClusterWide, Works:
        "Shortest time between two assignments of the group.";
    Int "consumer.heartbeat.interval.ms" = "5000", AtLeast(1), ClusterWide, Works:
        "Heartbeat interval that the group's members are given.";
    Int "consumer.session.timeout.ms" = "45000", AtLeast(1), ClusterWide, Works:
        "A member of the group that is silent for this long is removed.";
}
