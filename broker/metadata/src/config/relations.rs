//! Constraints between broker configs. They are checked at startup, when a client changes a config
//! at run time, and when a broker applies such a change. The valid values of each single key are in
//! the tables of [`super::keys`].
//!
//! These are the constraints that Apache Kafka 4.4 checks at startup; `tests/compat/config_ranges`
//! compares them with a real one.

use super::BrokerLayers;
use super::keys::{self, Value};

/// Pairs of keys where the first value must not exceed the second.
const ORDERED: [(&str, &str); 29] = [
    ("replica.fetch.wait.max.ms", "replica.lag.time.max.ms"),
    ("replica.fetch.wait.max.ms", "replica.socket.timeout.ms"),
    ("group.consumer.min.assignment.interval.ms", "group.consumer.max.assignment.interval.ms"),
    ("group.consumer.min.assignment.interval.ms", "group.consumer.assignment.interval.ms"),
    ("group.consumer.assignment.interval.ms", "group.consumer.max.assignment.interval.ms"),
    ("group.consumer.min.heartbeat.interval.ms", "group.consumer.max.heartbeat.interval.ms"),
    ("group.consumer.min.heartbeat.interval.ms", "group.consumer.heartbeat.interval.ms"),
    ("group.consumer.heartbeat.interval.ms", "group.consumer.max.heartbeat.interval.ms"),
    ("group.consumer.min.session.timeout.ms", "group.consumer.max.session.timeout.ms"),
    ("group.consumer.min.session.timeout.ms", "group.consumer.session.timeout.ms"),
    ("group.consumer.session.timeout.ms", "group.consumer.max.session.timeout.ms"),
    ("group.share.min.heartbeat.interval.ms", "group.share.heartbeat.interval.ms"),
    ("group.share.heartbeat.interval.ms", "group.share.max.heartbeat.interval.ms"),
    ("group.share.min.session.timeout.ms", "group.share.session.timeout.ms"),
    ("group.share.session.timeout.ms", "group.share.max.session.timeout.ms"),
    ("group.share.min.assignment.interval.ms", "group.share.max.assignment.interval.ms"),
    ("group.share.assignment.interval.ms", "group.share.max.assignment.interval.ms"),
    ("group.share.min.record.lock.duration.ms", "group.share.record.lock.duration.ms"),
    ("group.share.record.lock.duration.ms", "group.share.max.record.lock.duration.ms"),
    ("group.share.max.size", "group.share.max.share.sessions"),
    ("group.streams.min.heartbeat.interval.ms", "group.streams.heartbeat.interval.ms"),
    ("group.streams.heartbeat.interval.ms", "group.streams.max.heartbeat.interval.ms"),
    ("group.streams.min.session.timeout.ms", "group.streams.session.timeout.ms"),
    ("group.streams.session.timeout.ms", "group.streams.max.session.timeout.ms"),
    ("group.streams.min.assignment.interval.ms", "group.streams.max.assignment.interval.ms"),
    ("group.streams.assignment.interval.ms", "group.streams.max.assignment.interval.ms"),
    ("group.streams.num.standby.replicas", "group.streams.max.standby.replicas"),
    ("group.streams.num.warmup.replicas", "group.streams.max.warmup.replicas"),
    ("group.streams.min.task.offset.interval.ms", "group.streams.task.offset.interval.ms"),
];

/// Each cleaner thread needs more memory than this, in bytes.
const CLEANER_MEMORY_MIN: i64 = 1024 * 1024;

/// A constraint that does not hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Violation {
    /// Changing either of them may fix it.
    pub keys: [&'static str; 2],
    /// The keys with their values, and the constraint.
    pub message: String,
}

/// Returns the constraints that do not hold.
pub(crate) fn violations(layers: &BrokerLayers<'_>) -> Vec<Violation> {
    let mut found: Vec<Violation> =
        ORDERED.iter().filter_map(|(lower, upper)| ordered(layers, lower, upper)).collect();
    found.extend(cleaner_memory(layers));
    found.extend(queued_bytes(layers));
    found.extend(connections_per_ip(layers));
    found.extend(authentication_delay(layers));
    found
}

pub(super) fn number(layers: &BrokerLayers<'_>, name: &str) -> Option<i64> {
    match layers.value(keys::broker_key(name)?)? {
        Value::Integer(number) => Some(number),
        _ => None,
    }
}

fn ordered(
    layers: &BrokerLayers<'_>,
    lower: &'static str,
    upper: &'static str,
) -> Option<Violation> {
    let (low, high) = (number(layers, lower)?, number(layers, upper)?);
    (low > high).then(|| Violation {
        keys: [lower, upper],
        message: format!("{lower}={low} must be less than or equal to {upper}={high}"),
    })
}

fn cleaner_memory(layers: &BrokerLayers<'_>) -> Option<Violation> {
    let keys = ["log.cleaner.dedupe.buffer.size", "log.cleaner.threads"];
    let [memory, threads] = keys;
    let (bytes, count) = (number(layers, memory)?, number(layers, threads)?);
    (bytes / count.max(1) <= CLEANER_MEMORY_MIN).then(|| Violation {
        keys,
        message: format!(
            "{memory}={bytes} must be more than {CLEANER_MEMORY_MIN} for each of \
             {threads}={count}"
        ),
    })
}

/// A request that is larger than the memory for all queued requests could never be read.
fn queued_bytes(layers: &BrokerLayers<'_>) -> Option<Violation> {
    let keys = ["queued.max.request.bytes", "socket.request.max.bytes"];
    let [queued, largest] = keys;
    let (bytes, most) = (number(layers, queued)?, number(layers, largest)?);
    (bytes > 0 && bytes < most).then(|| Violation {
        keys,
        message: format!("{queued}={bytes} must be -1 (the default) or at least {largest}={most}"),
    })
}

/// A limit of 0 without overrides would refuse all connections.
fn connections_per_ip(layers: &BrokerLayers<'_>) -> Option<Violation> {
    let keys = ["max.connections.per.ip", "max.connections.per.ip.overrides"];
    let [per_ip, overrides] = keys;
    let listed = layers.value(keys::broker_key(overrides)?);
    let has_overrides = listed.is_some_and(|value| !value.to_text().is_empty());
    (number(layers, per_ip)? == 0 && !has_overrides).then(|| Violation {
        keys,
        message: format!("{per_ip}=0 must be at least 1 unless {overrides} is set"),
    })
}

/// The response to a failed authentication must be sent before the connection is closed as idle.
fn authentication_delay(layers: &BrokerLayers<'_>) -> Option<Violation> {
    let keys = ["connection.failed.authentication.delay.ms", "connections.max.idle.ms"];
    let [delay, idle] = keys;
    let (delay_ms, idle_ms) = (number(layers, delay)?, number(layers, idle)?);
    (idle_ms >= 0 && delay_ms >= idle_ms).then(|| Violation {
        keys,
        message: format!("{idle}={idle_ms} must be -1 (no limit) or more than {delay}={delay_ms}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::BrokerConfig;

    /// Written by `tests/compat/config_ranges/run.sh`.
    const KAFKA: &str = include_str!("../../../../tests/compat/config_ranges/kafka-4.4.0.tsv");

    /// Keys whose valid values differ from Kafka's, with the reason.
    const DIFFERENT: [(&str, &str); 5] = [
        ("broker.id", "the answers are of a node with the id 1"),
        ("node.id", "the answers are of a KRaft controller that is voter 1"),
        ("default.replication.factor", "Kafka starts with 0, and then creates no topic"),
        ("max.connections", "Kafka starts with 0, which it refuses at run time"),
        ("max.connection.creation.rate", "Kafka starts with 0, which it refuses at run time"),
    ];

    #[test]
    fn a_broker_starts_with_the_numbers_that_kafka_starts_with() {
        let starts = |name: &str, value: &str| {
            let needed = [("node.id", "1"), ("log.dirs", "/x"), (name, value)];
            BrokerConfig::from_properties(needed).map(|_| ()).map_err(|error| error.to_string())
        };
        let mut compared = 0;
        for line in KAFKA.lines() {
            let [name, good, bad] = *line.split('\t').collect::<Vec<_>>() else {
                panic!("{line:?} does not have three columns");
            };
            if DIFFERENT.iter().any(|(key, _)| *key == name) {
                continue;
            }
            for value in good.split_whitespace() {
                assert_eq!(starts(name, value), Ok(()), "{name}={value}");
            }
            for value in bad.split_whitespace() {
                let error = starts(name, value).expect_err(&format!("{name}={value}"));
                assert!(error.contains(name) && error.contains(value), "{name}={value}: {error}");
                compared += 1;
            }
        }
        assert!(compared > 300, "{compared}");
    }

    #[test]
    fn relations_name_both_keys_and_both_values() {
        let check = |settings: &[(&str, &str)]| {
            let file = settings.iter().map(|(key, value)| ((*key).into(), (*value).into()));
            let (file, none) = (file.collect(), crate::config::Overrides::new());
            violations(&BrokerLayers { own: &none, all: &none, file: &file })
        };
        assert_eq!(check(&[]), []);
        let found = check(&[("replica.fetch.wait.max.ms", "31000")]);
        assert_eq!(found.len(), 2);
        assert_eq!(
            found[0].message,
            "replica.fetch.wait.max.ms=31000 must be less than or equal to \
             replica.lag.time.max.ms=30000"
        );
        let exceptions = ("max.connections.per.ip.overrides", "127.0.0.1:5");
        assert_eq!(check(&[("max.connections.per.ip", "0")]).len(), 1);
        assert_eq!(check(&[("max.connections.per.ip", "0"), exceptions]), []);
    }
}
