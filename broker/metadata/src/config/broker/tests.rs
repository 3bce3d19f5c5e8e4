//! Tests of reading a broker's settings.

mod effects;
mod named_in_tests;
mod older_files;

use super::*;

fn start(text: &str) -> Result<BrokerConfig, String> {
    let mut settings = Settings::new();
    settings.add_properties("server.properties", text).unwrap();
    BrokerConfig::from_settings(&settings).map_err(|error| error.to_string())
}

#[test]
fn a_plain_broker() {
    let config = start("node.id=3\nlog.dirs=/a, /b\n").unwrap();
    assert_eq!(config.broker_id, BrokerId(3));
    assert_eq!(config.log_dirs, [PathBuf::from("/a"), PathBuf::from("/b")]);
    assert_eq!(config.inter_broker_listener, "PLAINTEXT");
    assert_eq!(config.coordinator.addresses, ["127.0.0.1:2181"]);
    assert_eq!(config.network.socket_request_max_bytes, 100 << 20);
    assert_eq!(config.network.connections_max_idle_ms, Some(600_000));
    assert_eq!(config.network.queued_max_request_bytes, None);
    assert_eq!(config.topics.num_partitions, 1);
    assert_eq!(config.logs.producer_id_expiration_ms, 86_400_000);
    assert_eq!(config.properties.get("broker.id").map(String::as_str), Some("3"));
    assert!(config.warnings.is_empty());
}

#[test]
fn ports_are_filled_in_and_hosts_too() {
    let config = start("node.id=1\nlog.dirs=/a\nlisteners=PLAINTEXT://:0").unwrap();
    let bound = BTreeMap::from([("PLAINTEXT".to_owned(), 4711)]);
    let ends = config.advertised_endpoints(&bound, "here");
    assert_eq!((ends[0].host.as_str(), ends[0].port), ("here", 4711));

    let config = start(
        "node.id=1\nlog.dirs=/a\nlisteners=PLAINTEXT://0.0.0.0:9092\n\
         advertised.listeners=PLAINTEXT://b1.example:19092",
    );
    let ends = config.unwrap().advertised_endpoints(&bound, "here");
    assert_eq!((ends[0].host.as_str(), ends[0].port), ("b1.example", 19092));
}

#[test]
fn a_file_of_krafts_is_read_with_warnings() {
    let config = start(
        "process.roles=broker,controller\nnode.id=1\ncontroller.quorum.voters=1@localhost:9093\n\
         listeners=PLAINTEXT://:9092,CONTROLLER://:9093\ncontroller.listener.names=CONTROLLER\n\
         listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT\n\
         log.dirs=/a\nnum.network.threads=3\n",
    );
    let config = config.unwrap();
    assert_eq!(config.listeners.len(), 1);
    assert_eq!(config.listeners[0].port, 9092);
    let [warning] = config.warnings.as_slice() else { panic!("{:?}", config.warnings) };
    let expected =
        "controller.quorum.voters (server.properties line 3) has no effect: Ottla has no";
    assert!(warning.starts_with(expected), "{warning}");
}

#[test]
fn there_is_one_warning_for_each_reason_with_all_its_keys_in_the_order_of_the_file() {
    let warnings =
        |text: &str| start(&format!("node.id=1\nlog.dirs=/a\n{text}\n")).unwrap().warnings;
    let found = warnings(
        "num.network.threads=4\nssl.key.password=hush\nnum.io.threads=9\n\
         listener.name.plaintext.ssl.key.password=hush\nbackground.threads=10",
    );
    assert_eq!(
        found,
        [
            "num.network.threads (server.properties line 3), num.io.threads (line 5) have no \
             effect: the broker sizes its thread pools itself",
            "ssl.key.password (server.properties line 4) has no effect: no listener uses TLS",
            "listener.name.plaintext.ssl.key.password (server.properties line 6) has no effect: \
             the listener PLAINTEXT does not use TLS",
        ]
    );
    let defaults = "authorizer.class.name=\nclient.quota.callback.class=\nnum.io.threads= 8";
    assert_eq!(warnings(defaults), [""; 0]);
}

#[test]
fn what_is_set_for_a_listener_that_is_not_there_is_warned_of() {
    let warnings = |key: &str| {
        start(&format!("node.id=1\nlog.dirs=/a\nlistener.name.{key}=5\n")).unwrap().warnings
    };
    assert_eq!(warnings("plaintext.max.connections"), [""; 0]);
    assert!(warnings("plain.max.connections")[0].ends_with("there is no listener PLAIN"));
    assert!(warnings("plaintext.num.partitions")[0].ends_with("holds for all listeners alike"));
}

#[test]
fn the_nearer_source_wins_whatever_the_spelling() {
    let mut settings = Settings::new();
    let file = "broker.id=4\nlog.dirs=/file\nlog.retention.ms=5\nlisteners=PLAINTEXT://:9092\n\
                coordinator.connect=file:1";
    settings.add_properties("server.properties", file).unwrap();
    let variables = [("X_LOG_DIR", "/near"), ("X_NODE_ID", "7"), ("X_PORT", "9095")];
    let variables = variables.map(|(name, value)| (name.into(), value.into()));
    settings.add_environment("X_", variables).unwrap();
    settings.add_flag("--override", "log.retention.hours=168").unwrap();
    settings.add_flag("--override", "zookeeper.connect=near:2").unwrap();
    let config = BrokerConfig::from_settings(&settings).unwrap();
    let none = Overrides::new();
    let topic = crate::config::TopicConfig::effective(&none, &config.layers(&none, &none));
    assert_eq!(topic.retention_ms, 168 * 3_600_000);
    assert_eq!(config.log_dirs, [PathBuf::from("/near")]);
    assert_eq!((config.broker_id, config.listeners[0].port), (BrokerId(7), 9095));
    assert_eq!(config.coordinator.addresses, ["near:2"]);
}

#[test]
fn mistakes_are_named_with_their_place() {
    for (line, expected) in [
        ("log.retention.sm=1", "line 3: unknown key \"log.retention.sm\"; did you mean"),
        ("zookeeper.conect=a:2181", "\"zookeeper.conect\"; did you mean \"zookeeper.connect\"?"),
        (
            "num.partitions=0",
            "line 3: Invalid value 0 for configuration num.partitions: Value must",
        ),
        ("process.roles=controller", "line 3: process.roles: this file is for a KRaft controller"),
        ("authorizer.class.name=A", "line 3: authorizer.class.name: Ottla loads no Java classes"),
        ("super.users=admin", "line 3: super.users: \"admin\" is not a principal"),
        ("create.topic.policy.class.name=A", "clients could do what the policy forbids"),
        ("listeners=SSL://:1", "TLS needs a key and a certificate"),
        ("group.consumer.assignors=x", "line 3: group.consumer.assignors: there is no assignor"),
        ("broker.id=2", "line 3: broker.id: is not the same as node.id, 1"),
        ("listeners=X://:1", "line 3: listeners: listener.security.protocol.map does not say"),
        (
            "advertised.listeners=SSL://a:1",
            "line 3: advertised.listeners: there is no listener SSL",
        ),
        ("advertised.listeners=PLAINTEXT://0.0.0.0:1", "clients cannot connect to 0.0.0.0"),
        ("inter.broker.listener.name=SSL", "line 3: inter.broker.listener.name: there is no"),
        ("security.inter.broker.protocol=SSL", "no listener speaks SSL"),
        ("default.replication.factor=0", "must be from 1 to 32767, not 0"),
        (
            "queued.max.request.bytes=5",
            "line 3: queued.max.request.bytes=5 must be -1 (the default) or at least \
             socket.request.max.bytes=104857600",
        ),
        (
            "replica.lag.time.max.ms=100",
            "line 3: replica.fetch.wait.max.ms=500 must be less than or equal to replica.lag.time",
        ),
        (
            "log.retention.hours=0",
            "line 3: Invalid value 0 for configuration log.retention.hours: Value must be at least",
        ),
        ("log.dirs=\"/a,/b\"", "line 3: log.dirs: \"\\\"/a\" would be a directory with quotes"),
        ("coordinator.connect=\"a:1,b:2\"", "\"\\\"a:1\" is not host:port"),
        ("coordinator.connect=somewhere", "\"somewhere\" is not host:port"),
        ("max.connections.per.ip.overrides=1.2.3.4", "\"1.2.3.4\" is not host:count"),
    ] {
        let error = start(&format!("node.id=1\nlog.dirs=/a\n{line}\n")).unwrap_err();
        assert!(error.contains(expected), "{line}: {error}");
    }
    assert!(start("log.dirs=/a").unwrap_err().contains("node.id: must be set"));
    assert!(!start("broker.id=\"3\"\nlog.dirs=/a").unwrap_err().contains("must be set"));
    assert!(start("node.id=1").unwrap_err().contains("log.dirs: must be set"));
}

#[test]
fn all_mistakes_of_a_file_are_named_at_once() {
    let error = start("node.id=1\nlog.dirs=/a\nlog.retention.ms=0\nlog.roll.ms=0\n").unwrap_err();
    for expected in [
        "2 mistakes in the configuration:\n  server.properties line 3: Invalid value 0 for conf",
        "\n  server.properties line 4: Invalid value 0 for configuration log.roll.ms: Value must",
    ] {
        assert!(error.contains(expected), "{error}");
    }
}

/// Unknown keys, invalid values, contradictions and missing settings: after fixing everything in
/// the message, the operator can start the broker.
#[test]
fn mistakes_of_every_kind_are_named_at_once_and_each_once() {
    let error = start(
        "nod.id=1\nreplica.lag.time.max.ms=soon\nreplica.fetch.wait.max.ms=40000\n\
         advertised.listeners=PLAINTEXT://0.0.0.0:1\nauthorizer.class.name=a.B\n\
         coordinator.connect=here\nlog.cleaner.threads=200\n",
    );
    let error = error.unwrap_err();
    let lines: Vec<&str> = error.lines().map(str::trim).collect();
    for (line, expected) in lines.iter().zip([
        "9 mistakes in the configuration:",
        "server.properties line 1: unknown key \"nod.id\"; did you mean \"node.id\"?",
        "server.properties line 2: Invalid value soon for configuration replica.lag.time.max.ms",
        "server.properties line 3: replica.fetch.wait.max.ms=40000 must be less than or equal to \
         replica.socket.timeout.ms=30000",
        "server.properties line 4: advertised.listeners: clients cannot connect to 0.0.0.0",
        "server.properties line 5: authorizer.class.name: ",
        "server.properties line 6: coordinator.connect: \"here\" is not host:port",
        "server.properties line 7: log.cleaner.dedupe.buffer.size=134217728 must be more than",
        "node.id: must be set",
        "log.dirs: must be set",
    ]) {
        assert!(line.starts_with(expected), "{line:?} is not {expected:?}");
    }
    assert_eq!(lines.len(), 10, "{error}");
}

/// Values in the tree may have been written by hand, without any checks.
#[test]
fn a_dangerous_value_in_the_tree_is_passed_over() {
    let config = start("node.id=1\nlog.dirs=/a\nlog.retention.hours=2\n").unwrap();
    let none = Overrides::new();
    for bad in ["log.retention.ms", "log.roll.ms"] {
        let all = Overrides::from([(bad.to_owned(), "0".to_owned())]);
        let topic = crate::config::TopicConfig::effective(&none, &config.layers(&none, &all));
        assert_eq!((topic.retention_ms, topic.segment_ms), (7_200_000, 604_800_000));
    }
}

#[test]
fn settings_at_run_time_count_where_they_may() {
    let config = start("node.id=1\nlog.dirs=/a\nnum.partitions=2\n").unwrap();
    let set = |key: &str, value: &str| Overrides::from([(key.to_owned(), value.to_owned())]);
    let none = Overrides::new();
    let with = config.with_overrides(&none, &set("max.connections", "7"));
    assert_eq!(with.network.max_connections, 7);
    let with = config.with_overrides(&set("max.connections", "8"), &set("max.connections", "7"));
    assert_eq!(with.network.max_connections, 8);
    let with = config.with_overrides(&set("num.partitions", "9"), &none);
    assert_eq!(with.topics.num_partitions, 2);
}

/// Lines like `#key=value` must show the default, except for keys without one.
#[test]
fn the_file_that_we_ship_starts_and_shows_the_defaults() {
    let text = include_str!("../../../../../deploy/config/broker.properties");
    assert!(start(text).unwrap().warnings.is_empty());
    let mut shown = 0;
    for (key, value) in text.lines().filter_map(|line| line.strip_prefix('#')?.split_once('=')) {
        let Some(key) = keys::broker_key(key) else {
            assert!(key.contains(' '), "{key}");
            continue;
        };
        shown += 1;
        if let Some(default) = key.default {
            assert_eq!(value, default, "{}", key.name);
        }
    }
    assert!(shown > 25);
}
