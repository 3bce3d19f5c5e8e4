//! Broker configs that Kafka does not have, and those that it accepts only at run time.

use super::Valid::*;
use super::config_keys;

config_keys! {
    /// Configs that Kafka does not have.
    pub(crate) const OWN: Ottla;

    String "acks.all.durability" = "disk", OneOf(&["disk", "page-cache"]), ClusterWide, Works:
        "When acks=all is answered: disk, on every in-sync replica, or page-cache, as Kafka does.";
    String "cluster.healing" = "plan", OneOfIgnoreCase(&["on", "plan", "off"]), ClusterWide, Works:
        "Replace dead brokers, fill new ones, relieve disks and use all racks; plan only reports.";
    Long "cluster.healing.fill.delay.ms" = "600000", AtLeast(1), ClusterWide, Works:
        "Healing fills a broker that has had under half of its share of replicas for this long.";
    Long "cluster.healing.replace.delay.ms" = "1800000", AtLeast(1), ClusterWide, Works:
        "Healing replaces the replicas of a broker that has been down for this long.";
    Long "cluster.moves.bytes.per.second" = "50000000", AtLeast(1), ClusterWide, Works:
        "The most that each broker sends, and fetches, to drain, balance or heal brokers.";
    Int "cluster.moves.disk.max.percent" = "80", Between(1, 95), ClusterWide, Works:
        "No planned move fills a disk beyond this, and healing relieves a disk above it.";
    List "coordinator.connect" = "127.0.0.1:2181", NonEmpty, ReadOnly, Works:
        "Addresses of the coordinators, host:port each.";
    Int "coordinator.connection.timeout.ms" = "5000", AtLeast(1), ReadOnly, Works:
        "Time that a connection to a coordinator may take.";
    Int "coordinator.session.timeout.ms" = "6000", AtLeast(500), ReadOnly, Works:
        "A broker that its coordinators do not hear of for this long is gone.";
    String "http.listen" = null, Any, ReadOnly, Works:
        "Address, host:port, where monitoring asks /metrics, /health and /ready. Off if not set.";
    Long "log.dir.stall.timeout.ms" = "6000", AtLeast(240), ReadOnly, Works:
        "A disk that does not answer for this long loses its leaders to replicas on healthy disks.";
    Long "log.journal.bytes" = "1073741824", AtLeast(0), ReadOnly, Works:
        "Most disk space for the journal of each log directory, at least 2 MiB; 0 for none.";
    List "log.retention.groups" = "", GroupIds, ClusterWide, Works:
        "Default of retention.groups, except for internal topics. Needs log.retention.bytes.";
    Long "log.retention.min.ms" = "-1", AtLeast(-1), ClusterWide, Works:
        "Default of retention.min.ms, except for topics that are internal, tiered or only \
         compacted, or that set retention.ms=-1.";
    Long "log.scrub.interval.ms" = "604800000", AtLeast(0), ClusterWide, Works:
        "Time in which a broker checks all its logs for damage once; 0 for no periodic scrub.";
    Long "log.scrub.io.max.bytes.per.second" = "33554432", AtLeast(1048576), ClusterWide, Works:
        "The most that scrubs read from each log directory.";
    Long "log.trash.retention.ms" = "86400000", AtLeast(0), ClusterWide, Works:
        "How long deleted topics and other discarded records stay in the trash; 0 for no trash.";
    Boolean "log.verify.cold.reads" = "true", Any, ClusterWide, Works:
        "Verify the checksums of records that may come from the disk rather than from memory.";
    Int "metrics.series.max" = "10000", AtLeast(1), ClusterWide, Works:
        "Most partitions, and most offsets of groups, with series of their own on each broker.";
}

config_keys! {
    /// Limits that keep one user from taking the brokers' memory.
    pub(crate) const USER_LIMITS: OttlaOptional;

    Int "producer.ids.per.hour.max" = "100000", AtLeast(1), ReadOnly, Works:
        "New producer IDs per hour on each broker, for each user or unauthenticated address.";
    Long "schema.registry.user.bytes.max" = "134217728", AtLeast(1), ReadOnly, Works:
        "Registry memory that one authenticated user may fill with schemas, configs and modes.";
}

config_keys! {
    /// Security configs that Kafka does not have.
    pub(crate) const OWN_SECURITY: OttlaOptional;

    Password "coordinator.password" = null, Any, ReadOnly, Works:
        "Password of coordinator.user.";
    Boolean "coordinator.set.acl" = "true", Any, ReadOnly, Works:
        "Whether a broker with a password or certificate protects the znodes with ACLs.";
    String "coordinator.ssl.crl" = null, Any, ReadOnly, Works:
        "File with revocation lists for the coordinators' certificates.";
    Boolean "coordinator.ssl.enable" = "false", Any, ReadOnly, Works:
        "Whether connections to the coordinators use TLS.";
    Password "coordinator.ssl.key.password" = null, Any, ReadOnly, Works:
        "Password of the key, if it is not that of its store.";
    String "coordinator.ssl.keystore.location" = null, Any, ReadOnly, Works:
        "File with the key and certificate that this broker shows the coordinators.";
    Password "coordinator.ssl.keystore.password" = null, Any, ReadOnly, Works:
        "Password of that file.";
    String "coordinator.ssl.keystore.type" = null, Any, ReadOnly, Works:
        "PEM, PKCS12 or JKS; by default the content decides.";
    String "coordinator.ssl.truststore.location" = null, Any, ReadOnly, Works:
        "File with the authorities of the coordinators' certificates; by default the system's.";
    Password "coordinator.ssl.truststore.password" = null, Any, ReadOnly, Works:
        "Password of that file.";
    String "coordinator.ssl.truststore.type" = null, Any, ReadOnly, Works:
        "PEM, PKCS12 or JKS; by default the content decides.";
    String "coordinator.user" = null, Any, ReadOnly, Works:
        "User name with which brokers authenticate to the coordinators; the same on all brokers.";
    Password "http.auth.token" = null, Any, ReadOnly, Works:
        "Bearer token or basic password for /metrics and the details of /health and /ready.";
    Password "http.ssl.key.password" = null, Any, ReadOnly, Works:
        "Password of the key, if it is not that of its store.";
    String "http.ssl.keystore.location" = null, Any, ReadOnly, Works:
        "File with a key and a certificate; with it, http.listen speaks only HTTPS.";
    Password "http.ssl.keystore.password" = null, Any, ReadOnly, Works:
        "Password of that file.";
    List "insecure.listeners" = null, Any, ReadOnly, Works:
        "Listeners that serve other hosts without authentication: their names, HTTP or REGISTRY.";
    List "mirror.kerberos.keytabs" = "", Any, ReadOnly, Works:
        "Keytabs on this broker that any mirror may use to authenticate to its source.";
    List "sasl.kerberos.shared.users" = "", Any, ReadOnly, Works:
        "Users of SCRAM or PLAIN to which Kerberos principals may map; * for all.";
    Password "sasl.scram.initial.users" = null, Any, ReadOnly, Works:
        "Users made at startup while none exist, each as SCRAM-SHA-512=[name=N,password=P].";
    String "ssl.crl" = null, Any, ReadOnly, Works:
        "File with revocation lists of the trust store's authorities; reloaded when it changes.";
}

config_keys! {
    /// Configs that can only be set at run time; DescribeConfigs includes them only if they are
    /// set.
    pub(crate) const RUN_TIME: RunTime;

    Long "follower.replication.throttled.rate" = "9223372036854775807", AtLeast(0),
        ClusterWide, Works:
        "Most bytes per second that the throttled followers on a broker fetch.";
    Long "leader.replication.throttled.rate" = "9223372036854775807", AtLeast(0),
        ClusterWide, Works:
        "Most bytes per second that the throttled leaders on a broker send.";
    Long "replica.alter.log.dirs.io.max.bytes.per.second" = "9223372036854775807", AtLeast(0),
        ClusterWide, Works:
        "Most bytes per second that moves between log directories copy.";
}
