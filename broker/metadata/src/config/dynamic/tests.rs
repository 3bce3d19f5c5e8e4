//! Tests of config changes at run time, accepted and refused.

use super::super::BrokerConfig;
use super::*;

fn set(name: &str, value: &str) -> Alteration {
    Alteration { name: name.to_owned(), op: AlterOp::Set, value: Some(value.to_owned()) }
}

fn with(op: AlterOp, name: &str, value: &str) -> Alteration {
    Alteration { op, ..set(name, value) }
}

fn topic(current: &[(&str, &str)], changes: &[Alteration]) -> Result<String, Refusal> {
    let none = Overrides::new();
    let layers = BrokerLayers { own: &none, all: &none, file: &none };
    let current = current.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
    let next = alter_topic(&current.collect(), changes, &layers)?;
    let shown: Vec<String> = next.iter().map(|(key, value)| format!("{key}={value}")).collect();
    Ok(shown.join(" "))
}

#[test]
fn operations_change_what_they_name() {
    let start = [("cleanup.policy", "compact"), ("retention.ms", "5")];
    for (change, expected) in [
        (set("retention.ms", "7"), "cleanup.policy=compact retention.ms=7"),
        (with(AlterOp::Delete, "retention.ms", ""), "cleanup.policy=compact"),
        (with(AlterOp::Delete, "segment.ms", ""), "cleanup.policy=compact retention.ms=5"),
        (
            with(AlterOp::Append, "cleanup.policy", "delete,compact"),
            "cleanup.policy=compact,delete retention.ms=5",
        ),
        (with(AlterOp::Subtract, "cleanup.policy", "compact"), "cleanup.policy= retention.ms=5"),
    ] {
        assert_eq!(
            topic(&start, std::slice::from_ref(&change)).as_deref(),
            Ok(expected),
            "{change:?}"
        );
    }
}

#[test]
fn appending_to_what_is_not_set_begins_with_the_default() {
    let append = with(AlterOp::Append, "cleanup.policy", "compact");
    assert_eq!(topic(&[], &[append]).as_deref(), Ok("cleanup.policy=delete,compact"));
}

#[test]
fn a_list_does_not_grow_beyond_what_can_be_told() {
    let name = "leader.replication.throttled.replicas";
    let full = vec!["1:1"; 8191].join(",");
    let append = |item| topic(&[(name, &full)], &[with(AlterOp::Append, name, item)]);
    assert_eq!(append("2:1").map(|shown| shown.len()), Ok(name.len() + 1 + 32_767));
    let message = "The configuration value cannot be added because it exceeds the maximum value \
                   size of 32767 bytes.";
    assert_eq!(append("10:1"), Err(Refusal::InvalidConfig(message.to_owned())));
}

/// The messages and error codes were observed on a real Kafka 4.4.
#[test]
fn topics_refuse_as_kafka_does() {
    let config = |message: &str| Err(Refusal::InvalidConfig(message.to_owned()));
    let request = |message: &str| Err(Refusal::InvalidRequest(message.to_owned()));
    assert_eq!(
        topic(&[], &[set("nosuch.key", "1")]),
        config("Unknown topic config name: nosuch.key")
    );
    assert_eq!(
        topic(&[], &[Alteration { value: None, ..set("retention.ms", "") }]),
        request("Null value not supported for : retention.ms")
    );
    assert_eq!(
        topic(&[], &[set("retention.ms", "1"), set("retention.ms", "2")]),
        request("Error due to duplicate config keys")
    );
    assert_eq!(
        topic(&[], &[with(AlterOp::Append, "retention.ms", "5")]),
        config("Can't APPEND to key retention.ms because its type is not LIST.")
    );
    assert_eq!(
        topic(&[], &[set("max.compaction.lag.ms", "5"), set("min.compaction.lag.ms", "10")]),
        config(
            "conflict topic config setting min.compaction.lag.ms (10) > max.compaction.lag.ms (5)"
        )
    );
    assert!(topic(&[], &[set("remote.storage.enable", "true")]).is_err());
    assert!(topic(&[], &[set("cleanup.policy", "")]).is_ok());
}

#[test]
fn brokers_refuse_as_kafka_does() {
    let try_one = |scope, name: &str, value: &str| {
        let none = Overrides::new();
        let layers = BrokerLayers { own: &none, all: &none, file: &none };
        let changed = alter_broker(scope, &none, &[set(name, value)], &layers);
        changed.map_err(|refusal| refusal.message().to_owned())
    };
    for (scope, name, value, message) in [
        (BrokerScope::One, "num.partitions", "3", "Cannot update these configs dynamically: [num"),
        (BrokerScope::One, "log.retention.hours", "3", "Cannot update these configs dynamically"),
        (
            BrokerScope::One,
            "log.retention.ms",
            "abc",
            "Invalid value abc for configuration log.retention.ms: Not a number of type LONG",
        ),
        (
            BrokerScope::All,
            "log.retention.ms",
            "0",
            "Invalid value 0 for configuration log.retention.ms: Value must be at least 1, or -1 f",
        ),
        (
            BrokerScope::One,
            "log.roll.ms",
            "0",
            "Invalid value 0 for configuration log.roll.ms: Value must be at least 1",
        ),
        (BrokerScope::One, "log.cleaner.threads", "0", "Invalid value 0 for configuration log.cl"),
        (BrokerScope::All, "max.connections", "0", "Invalid value 0 for configuration max.conn"),
        (
            BrokerScope::All,
            "listeners",
            "PLAINTEXT://:1",
            "Cannot update these configs at default cluster level, broker id must be specified: [l",
        ),
        (BrokerScope::All, "ssl.keystore.location", "/x", "These security configs can be"),
        (BrokerScope::One, "ssl.keystore.location", "/x", "These security configs can be"),
        (BrokerScope::One, "max.connections.per.ip.overrides", "1.2.3.4:x", "\"1.2.3.4:x\" is not"),
        (BrokerScope::One, "nosuch.key", "1", "Unknown broker config name: nosuch.key"),
        (BrokerScope::All, "listener.name.a.ssl.keystore.location", "/x", "Cannot update these"),
        // Kafka can change these while it runs; this broker cannot.
        (BrokerScope::One, "listeners", "PLAINTEXT://:1", "Cannot update these configs dynamic"),
        (BrokerScope::One, "principal.builder.class", "a.B", "Cannot update these configs dynam"),
        (BrokerScope::All, "metric.reporters", "a.B", "Cannot update these configs dynamically"),
    ] {
        let error = try_one(scope, name, value).unwrap_err();
        assert!(error.starts_with(message), "{name}: {error}");
    }
    for (scope, name, value) in [
        (BrokerScope::All, "log.retention.ms", "3600000"),
        (BrokerScope::One, "log.retention.ms", "-7"),
        (BrokerScope::One, "listener.name.a.ssl.keystore.location", "/x"),
        (BrokerScope::One, "cordoned.log.dirs", "*"),
        (BrokerScope::All, "num.io.threads", "9"),
        (BrokerScope::One, "leader.replication.throttled.rate", "1000"),
        (BrokerScope::All, "acks.all.durability", "page-cache"),
    ] {
        assert!(try_one(scope, name, value).is_ok(), "{name}");
    }
}

#[test]
fn replacing_keeps_nothing() {
    let none = Overrides::new();
    let layers = BrokerLayers { own: &none, all: &none, file: &none };
    let entry = |name: &str, value: Option<&str>| (name.to_owned(), value.map(str::to_owned));
    let next = replace_topic(&[entry("retention.ms", Some("1"))], &layers).unwrap();
    assert_eq!(next.len(), 1);
    assert!(replace_topic(&[entry("retention.ms", None)], &layers).is_err());
    let next = replace_broker(BrokerScope::All, &[entry("log.retention.ms", Some("1"))]);
    assert_eq!(next.unwrap().len(), 1);
}

fn overrides(entries: &[(&str, &str)]) -> Overrides {
    entries.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

/// The messages about threads are those of a real Kafka 4.4, without the exception text that it
/// adds.
#[test]
fn a_running_broker_refuses_what_it_cannot_take_over() {
    let properties = [("node.id", "1"), ("log.dirs", "/x"), ("num.io.threads", "8")];
    let config = BrokerConfig::from_properties(properties).unwrap();
    let none = Overrides::new();
    for (before, after, message) in [
        (
            ("num.replica.fetchers", "1"),
            ("num.replica.fetchers", "3"),
            "Dynamic thread count update validation failed for num.replica.fetchers=3, value \
             should not be greater than double the current value 1",
        ),
        (
            ("num.io.threads", "8"),
            ("num.io.threads", "3"),
            "Dynamic thread count update validation failed for num.io.threads=3, value should be \
             at least half the current value 8",
        ),
        (
            ("log.cleaner.threads", "1"),
            ("log.cleaner.threads", "5"),
            "Log cleaner threads cannot be increased to more than double the current value 1",
        ),
        (
            ("log.cleaner.threads", "1"),
            ("log.cleaner.dedupe.buffer.size", "100"),
            "log.cleaner.dedupe.buffer.size=100 must be more than 1048576 for each of \
             log.cleaner.threads=1",
        ),
        (
            ("max.connections.per.ip", "5"),
            ("max.connections.per.ip", "0"),
            "max.connections.per.ip=0 must be at least 1 unless max.connections.per.ip.overrides \
             is set",
        ),
        (
            ("group.consumer.assignment.interval.ms", "5"),
            ("group.consumer.assignment.interval.ms", "99999"),
            "group.consumer.assignment.interval.ms=99999 must be less than or equal to \
             group.consumer.max.assignment.interval.ms=15000",
        ),
    ] {
        let (before, after) = (overrides(&[before]), overrides(&[after]));
        let expected = Err(Refusal::InvalidRequest(message.to_owned()));
        let own =
            check_reconfiguration(config.layers(&before, &none), config.layers(&after, &none));
        assert_eq!(own, expected);
        let all =
            check_reconfiguration(config.layers(&none, &before), config.layers(&none, &after));
        assert_eq!(all, expected);
    }
    // A change for all brokers does not affect a broker that has its own value.
    let own = overrides(&[("num.replica.fetchers", "2")]);
    let all = overrides(&[("num.replica.fetchers", "7")]);
    let checked = check_reconfiguration(config.layers(&own, &none), config.layers(&own, &all));
    assert_eq!(checked, Ok(()));
    let zero = overrides(&[
        ("max.connections.per.ip", "0"),
        ("max.connections.per.ip.overrides", "127.0.0.1:5"),
    ]);
    let checked = check_reconfiguration(config.layers(&none, &none), config.layers(&none, &zero));
    assert_eq!(checked, Ok(()));
}

#[test]
fn a_broker_refuses_a_config_in_a_place_where_it_has_no_effect() {
    let config = BrokerConfig::from_properties([("node.id", "1"), ("log.dirs", "/x")]).unwrap();
    let none = Overrides::new();
    let check = |before: &Overrides, after: &Overrides| {
        check_reconfiguration(config.layers(before, &none), config.layers(after, &none))
    };
    for (name, value, reason) in [
        ("listener.name.plaintext.max.connections.per.ip", "2", "holds for all listeners alike"),
        ("listener.name.plaintext.plain.max.connections", "2", "brokers read it only as"),
        ("listener.name.other.max.connections", "2", "there is no listener OTHER"),
        ("unclean.leader.election.enable", "true", "no effect on a single broker"),
    ] {
        let set = overrides(&[(name, value)]);
        let refusal = check(&none, &set).unwrap_err();
        assert!(refusal.message().contains(reason), "{refusal:?}");
        // One that is stored already keeps nobody from other changes, and can be deleted.
        assert_eq!((check(&set, &set), check(&set, &none)), (Ok(()), Ok(())));
    }
    let limit = overrides(&[("listener.name.plaintext.max.connections", "2")]);
    assert_eq!(check(&none, &limit), Ok(()));
}
