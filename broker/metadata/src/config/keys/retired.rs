//! Keys that Kafka 4.4 does not know but `server.properties` files still contain: those of older
//! Kafka versions, and those of plug-ins, which Kafka passes on without checking them.

use super::effect;

/// How a retired key is treated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Retired {
    /// Its value is used for these keys, unless they are set.
    TakenAs(&'static [&'static str]),
    /// It is the host or port of a single PLAINTEXT endpoint for this key.
    PartOf(&'static str),
    /// It has no effect, for this reason.
    Ignored(&'static str),
}

use Retired::{Ignored, PartOf, TakenAs};

/// Retired keys by name.
pub(crate) const NAMES: [(&str, Retired); 32] = [
    ("advertised.host.name", PartOf("advertised.listeners")),
    ("advertised.port", PartOf("advertised.listeners")),
    ("auto.include.jmx.reporter", Ignored(effect::METRICS.reason())),
    ("broker.id.generation.enable", Ignored("every broker needs a node.id of its own")),
    ("control.plane.listener.name", Ignored("every listener serves all requests")),
    ("controlled.shutdown.max.retries", Ignored(HAND_OVER)),
    ("controlled.shutdown.retry.backoff.ms", Ignored(HAND_OVER)),
    ("delegation.token.master.key", Ignored("its name is now delegation.token.secret.key")),
    (
        "eligible.leader.replicas.enable",
        Ignored("the cluster's feature eligible.leader.replicas.version decides"),
    ),
    ("group.coordinator.new.enable", Ignored("there is only one group coordinator")),
    ("group.share.max.groups", Ignored("share groups count towards the limit of all groups")),
    ("host.name", PartOf("listeners")),
    ("inter.broker.protocol.version", Ignored("brokers negotiate versions themselves")),
    (
        "leader.imbalance.per.broker.percentage",
        Ignored("preferred leaders are restored at any imbalance"),
    ),
    ("log.message.downconversion.enable", Ignored(ONE_FORMAT)),
    ("log.message.format.version", Ignored(ONE_FORMAT)),
    (
        "log.message.timestamp.difference.max.ms",
        TakenAs(&["log.message.timestamp.before.max.ms", "log.message.timestamp.after.max.ms"]),
    ),
    (
        "offsets.commit.required.acks",
        Ignored("offsets are committed when all in-sync replicas have them"),
    ),
    ("port", PartOf("listeners")),
    ("quota.consumer.default", Ignored(DEFAULT_QUOTAS)),
    ("quota.producer.default", Ignored(DEFAULT_QUOTAS)),
    ("reserved.broker.max.id", Ignored("every broker needs a node.id of its own")),
    ("unstable.metadata.versions.enable", Ignored(effect::RELEASED_ONLY.reason())),
    ("zookeeper.clientCnxnSocket", Ignored(COORDINATOR_KEYS)),
    ("zookeeper.connect", TakenAs(&["coordinator.connect"])),
    ("zookeeper.connection.timeout.ms", TakenAs(&["coordinator.connection.timeout.ms"])),
    ("zookeeper.max.in.flight.requests", Ignored(COORDINATOR_KEYS)),
    ("zookeeper.metadata.migration.enable", Ignored(effect::KRAFT.reason())),
    ("zookeeper.session.timeout.ms", TakenAs(&["coordinator.session.timeout.ms"])),
    (
        "zookeeper.set.acl",
        Ignored("brokers with a coordinator.user protect their znodes, see coordinator.set.acl"),
    ),
    ("zookeeper.sync.time.ms", Ignored(COORDINATOR_KEYS)),
    ("replica.lag.max.messages", Ignored("replica.lag.time.max.ms alone decides who is in sync")),
];

/// Retired keys by prefix.
pub(crate) const PREFIXES: [(&str, Retired); 14] = [
    ("client.quota.callback.", Ignored(effect::JAVA.reason())),
    ("config.providers.", Ignored(effect::PROVIDERS.reason())),
    ("confluent.", Ignored(CONFLUENT)),
    ("cruise.control.", Ignored("Ottla loads no Java classes, Cruise Control's reporter included")),
    ("kafka.csv.metrics.", Ignored(effect::JAVA.reason())),
    ("kafka.metrics.", Ignored(effect::JAVA.reason())),
    ("kafka.rest.", Ignored(CONFLUENT)),
    ("ldap.", Ignored(CONFLUENT)),
    ("metrics.context.", Ignored(effect::METRICS.reason())),
    ("metrics.jmx.", Ignored(effect::METRICS.reason())),
    ("password.encoder.", Ignored("dynamic configs are stored without encryption")),
    ("rlmm.config.", Ignored(effect::TIERED.reason())),
    ("rsm.config.", Ignored(effect::TIERED.reason())),
    ("zookeeper.ssl.", Ignored("coordinator.ssl.enable and coordinator.ssl.* set up TLS")),
];

const HAND_OVER: &str = "controlled shutdown is tried once, with a fixed timeout";
const ONE_FORMAT: &str = "records have one format, Kafka's version 2";
const DEFAULT_QUOTAS: &str = "default quotas belong to the cluster; set them with \
     `ottla quotas set --client-id-default producer_byte_rate=BYTES` or consumer_byte_rate";
const COORDINATOR_KEYS: &str = "brokers use their own protocol to talk to the coordinators";
const CONFLUENT: &str = "only Confluent's server reads it";

pub(crate) fn find(name: &str) -> Option<Retired> {
    let exact = NAMES.iter().find(|(known, _)| *known == name);
    let by_prefix = || PREFIXES.iter().find(|(prefix, _)| name.starts_with(prefix));
    exact.or_else(by_prefix).map(|(_, retired)| *retired)
}
