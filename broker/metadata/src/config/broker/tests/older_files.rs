//! Brokers start with the files of older Kafka versions, of KRaft and of plug-ins.

use super::*;

/// A shortened version of the ZooKeeper-based files that are still in use.
const ZOOKEEPER_ERA: &str = "\
broker.id=3
port=9093
host.name=10.0.0.3
advertised.host.name=kafka3.example
log.dirs=/data
inter.broker.protocol.version=2.4-IV1
log.message.format.version=2.4-IV1
log.message.timestamp.difference.max.ms=1000
quota.producer.default=10485760
zookeeper.connect=zk1:2181, zk2,[::1]/kafka
zookeeper.session.timeout.ms=18000
zookeeper.ssl.client.enable=true
confluent.balancer.enable=true
cruise.control.metrics.reporter.bootstrap.servers=localhost:9092
kafka.csv.metrics.dir=/metrics
super.users=User:admin
";

#[test]
fn a_file_from_the_days_of_zookeeper_starts_a_broker() {
    let config = start(ZOOKEEPER_ERA).unwrap();
    assert_eq!(config.coordinator.addresses, ["zk1:2181", "zk2:2181", "[::1]:2181"]);
    assert_eq!(config.coordinator.session_timeout_ms, 18_000);
    let listener = &config.listeners[0];
    assert_eq!((listener.host.as_str(), listener.port), ("10.0.0.3", 9093));
    let advertised = &config.advertised_listeners[0];
    assert_eq!((advertised.host.as_str(), advertised.port), ("kafka3.example", 9093));
    let none = Overrides::new();
    let topic = crate::config::TopicConfig::effective(&none, &config.layers(&none, &none));
    let allowed = (topic.message_timestamp_before_max_ms, topic.message_timestamp_after_max_ms);
    assert_eq!(allowed, (1000, 1000));
}

/// Each key appears in exactly one warning, which says how it is treated.
#[test]
fn every_older_key_is_warned_of_with_its_line() {
    let warnings = start(ZOOKEEPER_ERA).unwrap().warnings;
    let ours = ["broker.id", "log.dirs", "super.users"];
    for (number, line) in (1..).zip(ZOOKEEPER_ERA.lines()) {
        let key = line.split('=').next().unwrap();
        let about = warnings.iter().filter(|warning| {
            let places = [format!("line {number})"), format!("server.properties line {number})")];
            places.iter().any(|place| warning.contains(&format!("{key} ({place}")))
        });
        // The path in zookeeper.connect has a separate warning.
        let expected = match key {
            "zookeeper.connect" => 2,
            _ if ours.contains(&key) => 0,
            _ => 1,
        };
        assert_eq!(about.count(), expected, "{key}: {warnings:#?}");
    }
    assert!(warnings[0].contains("as listeners=PLAINTEXT://10.0.0.3:9093"), "{}", warnings[0]);
    assert!(warnings[1].contains("the path /kafka is left out"), "{}", warnings[1]);
}

#[test]
fn todays_keys_win_over_older_ones_of_the_same_file() {
    let config = start(
        "node.id=1\nlog.dirs=/a\nport=1\nlisteners=PLAINTEXT://:9092\n\
         zookeeper.connect=old:1\ncoordinator.connect=new:2\n",
    );
    let config = config.unwrap();
    assert_eq!((config.listeners[0].port, &*config.coordinator.addresses[0]), (9092, "new:2"));
    assert!(
        config.warnings[0]
            .ends_with("port (server.properties line 3) has no effect: listeners is set")
    );
    assert!(config.warnings[1].ends_with("has no effect: coordinator.connect is set"));
}

#[test]
fn a_bad_value_of_an_older_key_is_named_with_its_line() {
    let needed = "node.id=1\nlog.dirs=/a\n";
    for (line, expected) in [
        ("zookeeper.session.timeout.ms=soon", "line 3: Invalid value soon for configuration coord"),
        ("port=many", "line 3: listeners: \"PLAINTEXT://:many\" is not of the form"),
        ("zookeeper.connect=/kafka", "line 3: "),
    ] {
        let error = start(&format!("{needed}{line}\n")).unwrap_err();
        assert!(error.contains(expected), "{line}: {error}");
    }
}

/// KRaft controllers use that port; the broker must not listen there.
#[test]
fn the_controllers_listener_of_a_kraft_file_is_left_out() {
    let config = start(
        "process.roles=broker,controller\nnode.id=1\nlog.dirs=/a\n\
         controller.quorum.voters=1@localhost:9093\n\
         listeners=PLAINTEXT://:9092,CONTROLLER://:9093\ninter.broker.listener.name=PLAINTEXT\n\
         advertised.listeners=PLAINTEXT://a:9092,CONTROLLER://a:9093\n\
         controller.listener.names=CONTROLLER\n\
         listener.security.protocol.map=CONTROLLER:SSL,PLAINTEXT:PLAINTEXT\n",
    );
    let config = config.unwrap();
    let names = |ends: &[Endpoint]| ends.iter().map(|end| end.port).collect::<Vec<_>>();
    assert_eq!(
        (names(&config.listeners), names(&config.advertised_listeners)),
        (vec![9092], vec![9092])
    );
}
