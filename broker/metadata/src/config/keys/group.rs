//! The configs of single groups. Most of them override the broker config with the prefix `group.`.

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
    Boolean "errors.deadletterqueue.copy.record.enable" = "false", Any, ClusterWide, Works:
        "Whether a dead letter has the key and value of its record, and not only its position.";
    String "errors.deadletterqueue.topic.name" = "", DeadLetterTopic, ClusterWide, Works:
        "Topic for the records that a share group rejects or cannot deliver; empty for none.";
    Int "share.assignment.interval.ms" = "1000", AtLeast(0), ClusterWide, Works:
        "Shortest time between two assignments of the share group.";
    String "share.auto.offset.reset" = "latest", OffsetReset, ClusterWide, Works:
        "Where a share group starts in a new topic: latest, earliest, or like by_duration:PT1H.";
    Int "share.delivery.count.limit" = "5", AtLeast(2), ClusterWide, Works:
        "Deliveries of a record before it counts as undeliverable.";
    Int "share.heartbeat.interval.ms" = "5000", AtLeast(1), ClusterWide, Works:
        "Heartbeat interval that the share group's members are given.";
    String "share.isolation.level" = "read_uncommitted",
        OneOf(&["read_committed", "read_uncommitted"]), ClusterWide, Works:
        "With read_committed, records of open and aborted transactions are not delivered.";
    Int "share.partition.max.record.locks" = "2000", AtLeast(100), ClusterWide, Works:
        "Most records of a partition that are in flight at a time.";
    Int "share.record.lock.duration.ms" = "30000", AtLeast(1000), ClusterWide, Works:
        "Time for which a record is locked for the member that acquired it.";
    Boolean "share.renew.acknowledge.enable" = "true", Any, ClusterWide, Works:
        "Whether members may renew the locks of their records.";
    Int "share.session.timeout.ms" = "45000", AtLeast(1), ClusterWide, Works:
        "A member of the share group that is silent for this long is removed.";
    Int "streams.assignment.interval.ms" = "1000", AtLeast(0), ClusterWide, Works:
        "Shortest time between two assignments of the streams group.";
    String "streams.assignor.name" = "sticky", OneOf(&["sticky"]), ClusterWide, Works:
        "The assignor of the streams group; sticky is the only one.";
    Int "streams.heartbeat.interval.ms" = "5000", AtLeast(1), ClusterWide, Works:
        "Heartbeat interval that the streams group's members are given.";
    Int "streams.initial.rebalance.delay.ms" = "3000", AtLeast(0), ClusterWide, Works:
        "Time the empty streams group waits for more members before its first assignment.";
    Int "streams.num.standby.replicas" = "0", AtLeast(0), ClusterWide, Works:
        "Standby replicas of each stateful task.";
    List "streams.rack.aware.assignment.tags" = "", Any, ClusterWide, Works:
        "Client tags over whose values the replicas of a task are spread.";
    Int "streams.session.timeout.ms" = "45000", AtLeast(1), ClusterWide, Works:
        "A member of the streams group that is silent for this long is removed.";
}

config_keys! {
    /// Kafka's group configs that DescribeConfigs includes only if they are set.
    pub(crate) const GROUP_INTERNAL: KafkaInternal;

    Long "streams.acceptable.recovery.lag" = "10000", AtLeast(0), ClusterWide, Works:
        "Lag up to which the members count a task's state as caught up.";
    Int "streams.task.offset.interval.ms" = "60000", AtLeast(1), ClusterWide, Works:
        "Interval at which the members report their task offsets.";
}

config_keys! {
    /// Group configs that Kafka does not have.
    pub(crate) const GROUP_OWN: Ottla;

    String "share.delay.header" = "", SizeAtMost(255), ClusterWide, Works:
        "Record header with the time before which the record is not delivered; empty for none.";
    String "share.delivery.order" = "none", OneOfIgnoreCase(&["none", "key"]), ClusterWide, Works:
        "With key, the records of one key are delivered one at a time and in order.";
    Int "share.redelivery.backoff.max.ms" = "900000", Between(0, 86_400_000), ClusterWide, Works:
        "Longest wait before a record is delivered again.";
    Int "share.redelivery.backoff.ms" = "0", Between(0, 86_400_000), ClusterWide, Works:
        "Wait before the second delivery of a record; it doubles with each further delivery.";
}
