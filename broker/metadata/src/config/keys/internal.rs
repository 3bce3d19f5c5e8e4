//! Kafka's broker configs that DescribeConfigs includes only if they are set.

use super::Valid::*;
use super::config_keys;

config_keys! {
    pub(crate) const INTERNAL: KafkaInternal;

    Long "controller.performance.always.log.threshold.ms" = "2000", AtLeast(0), ReadOnly, KRAFT:
        "KRaft controller events that take longer than this are logged.";
    Long "controller.performance.sample.period.ms" = "60000", AtLeast(100), ReadOnly, KRAFT:
        "Time between two reports of the slowest KRaft controller events.";
    Boolean "group.consumer.assignor.offload.enable" = "true", Any, ClusterWide, ASSIGNED_IN_PLACE:
        "Whether consumer group assignments are computed on a background thread.";
    Int "group.consumer.regex.refresh.interval.ms" = "600000", AtLeast(10_000), ReadOnly, AT_ONCE:
        "Time after which subscriptions by pattern are matched again.";
    Boolean "group.share.assignor.offload.enable" = "true", Any, ClusterWide, ASSIGNED_IN_PLACE:
        "Whether share group assignments are computed on a background thread.";
    String "group.share.dlq.manager.class.name" =
        "org.apache.kafka.server.share.dlq.DefaultShareGroupDLQManager", Any,
        ReadOnly, JAVA:
        "Java class that writes to dead-letter topics; Ottla loads no Java classes.";
    Int "group.share.initialize.retry.interval.ms" = "30000", AtLeast(1), ReadOnly, Works:
        "Wait before the state of a share group's partitions is initialised again.";
    String "group.share.persister.class.name" =
        "org.apache.kafka.server.share.persister.DefaultStatePersister", Any,
        ReadOnly, JAVA:
        "Java class that keeps share group state; Ottla loads no Java classes.";
    Long "group.streams.acceptable.recovery.lag" = "10000", AtLeast(0), ReadOnly, Works:
        "Lag up to which a standby task counts as caught up.";
    Boolean "group.streams.assignor.offload.enable" = "true", Any, ClusterWide, ASSIGNED_IN_PLACE:
        "Whether streams group assignments are computed on a background thread.";
    Int "group.streams.max.warmup.replicas" = "20", AtLeast(0), ReadOnly, WARM_UP:
        "Largest number of warm-up replicas that a streams group may be given.";
    Int "group.streams.min.task.offset.interval.ms" = "15000", AtLeast(1), ReadOnly, Works:
        "Smallest interval of task offset reports that a streams group may be given.";
    Int "group.streams.num.warmup.replicas" = "2", AtLeast(0), ReadOnly, WARM_UP:
        "Warm-up replicas that a streams group may have in addition.";
    Int "group.streams.task.offset.interval.ms" = "60000", AtLeast(1), ReadOnly, Works:
        "Interval at which members of streams groups report their task offsets.";
    Long "internal.metadata.delete.delay.millis" = "60000", Any, ReadOnly, KRAFT:
        "Time after which old KRaft metadata segments are deleted; for tests.";
    Int "internal.metadata.log.segment.bytes" = null, Any, ReadOnly, KRAFT:
        "Size of KRaft metadata segments; for tests.";
    Int "internal.metadata.max.batch.size.in.bytes" = "8388608", Any, ReadOnly, KRAFT:
        "Largest batch in the KRaft metadata log; for tests.";
    Long "log.initial.task.delay.ms" = "30000", AtLeast(0), ReadOnly, AT_ONCE:
        "Time after start before retention, flushing and checkpoints begin.";
    Int "producer.id.expiration.check.interval.ms" = "600000", AtLeast(1), ReadOnly, Works:
        "How often the broker checks for expired producer IDs.";
    Long "remote.log.index.file.cache.ttl.ms" = "900000", AtLeast(-1), ReadOnly, TIERED:
        "Time for which unused indexes of tiered storage stay in the cache.";
    Long "remote.log.manager.task.retry.backoff.max.ms" = "30000", AtLeast(1), ReadOnly, TIERED:
        "Longest wait before a tiered storage task is tried again.";
    Long "remote.log.manager.task.retry.backoff.ms" = "500", AtLeast(1), ReadOnly, TIERED:
        "First wait before a tiered storage task is tried again.";
    Double "remote.log.manager.task.retry.jitter" = "0.2", Fraction(0.5), ReadOnly, TIERED:
        "Random share of the wait before a tiered storage task is tried again.";
    Long "server.max.startup.time.ms" = "9223372036854775807", AtLeast(0),
        ReadOnly, COORDINATOR_WAIT:
        "Time after which a start that has not finished is given up.";
    Int "share.coordinator.cold.partition.snapshot.interval.ms" = "300000", AtLeast(1),
        ReadOnly, Works:
        "Time after which share state that did not change is written again.";
    Int "share.coordinator.state.topic.prune.interval.ms" = "300000", AtLeast(1),
        ReadOnly, Works:
        "Time between two prunings of the share state topic.";
    Long "unclean.leader.election.interval.ms" = "300000", AtLeast(1), ReadOnly, AT_ONCE:
        "How often the broker checks for partitions that need an unclean election.";
    Boolean "unstable.api.versions.enable" = "false", Any, ReadOnly, RELEASED_ONLY:
        "Whether API versions are offered that are still being worked on.";
    Boolean "unstable.feature.versions.enable" = "false", Any, ReadOnly, RELEASED_ONLY:
        "Whether feature versions are offered that are still being worked on.";
}
