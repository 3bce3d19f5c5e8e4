//! The configs of the schema registry, and those with which topics use it.

use super::Valid::*;
use super::config_keys;

const PROTOCOLS: &[&str] = &["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"];

/// Confluent's classes, with and without their package.
const STRATEGIES: &[&str] = &[
    "io.confluent.kafka.serializers.subject.TopicNameStrategy",
    "io.confluent.kafka.serializers.subject.RecordNameStrategy",
    "io.confluent.kafka.serializers.subject.TopicRecordNameStrategy",
    "TopicNameStrategy",
    "RecordNameStrategy",
    "TopicRecordNameStrategy",
];

config_keys! {
    pub(crate) const REGISTRY: OttlaOptional;

    String "schema.registry.advertised.url" = null, Any, ReadOnly, Works:
        "URL at which tools find this broker's registry; by default from its advertised host.";
    List "schema.registry.hosts" = null, Any, ReadOnly, Works:
        "Further host names under which the registry may be addressed; * for any.";
    String "schema.registry.listen" = null, Any, ReadOnly, Works:
        "Address, host:port, where this broker serves the schema registry. Off if not set.";
    String "schema.registry.security.protocol" = null, OneOfIgnoreCase(PROTOCOLS), ReadOnly, Works:
        "Security protocol of the registry's listener, REGISTRY; by default the first listener's.";
    String "schema.registry.topic" = "_schemas", Any, ReadOnly, Works:
        "Topic that holds the schemas, the same on all brokers.";
    Short "schema.registry.topic.replication.factor" = "3", AtLeast(1), ReadOnly, Works:
        "Replicas of that topic, as far as there are brokers.";
}

config_keys! {
    pub(crate) const TOPIC_VALIDATION: OttlaOptional;

    Boolean "confluent.key.schema.validation" = "false", Any, ClusterWide, Works:
        "Whether keys must name a schema that is registered under their subject.";
    String "confluent.key.subject.name.strategy" = "TopicNameStrategy", OneOf(STRATEGIES),
        ClusterWide, Works:
        "Subject of keys: TopicNameStrategy, RecordNameStrategy or TopicRecordNameStrategy.";
    Boolean "confluent.value.schema.validation" = "false", Any, ClusterWide, Works:
        "Whether values must name a schema that is registered under their subject.";
    String "confluent.value.subject.name.strategy" = "TopicNameStrategy", OneOf(STRATEGIES),
        ClusterWide, Works:
        "Subject of values: TopicNameStrategy, RecordNameStrategy or TopicRecordNameStrategy.";
    String "schema.validation.level" = "id", OneOf(&["id", "payload"]), ClusterWide, Works:
        "What schema validation checks: the ID, or the payload too.";
    Boolean "schema.validation.warn.only" = "false", Any, ClusterWide, Works:
        "Whether records that fail schema validation are accepted, and only logged and counted.";
}
