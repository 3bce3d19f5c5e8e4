//! How Kafka's variables combine with a broker's own settings.

use super::*;
use crate::config::MechanismKind;

const OWN: &str = "node.id=7\nlog.dirs=/own\n";

/// `variables` has `NAME=VALUE` on each line; `own` is the text of a file.
fn config(variables: &str, own: &str) -> Result<BrokerConfig, String> {
    let pairs = variables.lines().map(|line| line.split_once('=').unwrap());
    let environment = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let mut settings = Settings::new();
    settings.add_properties("file", own).unwrap();
    Variables::read(&environment).below(&settings).map_err(|error| error.to_string())
}

fn plain_users(config: &BrokerConfig, listener: &str) -> Vec<String> {
    let kind = &config.sasl.listeners[listener].mechanisms[0].kind;
    let MechanismKind::Plain(users) = kind else { panic!("{kind:?}") };
    users.iter().map(|(name, password)| format!("{name}:{}", password.expose())).collect()
}

#[test]
fn the_variables_of_all_images_are_read_and_bitnamis_win() {
    let variables = "KAFKA_BROKER_ID=3\nKAFKA_LOG_DIRS=/data\nKAFKA_ZOOKEEPER_CONNECT=zoo\n\
        KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://kafka:29092\nKAFKA_NUM_PARTITIONS=2\n\
        KAFKA_CFG_NUM_PARTITIONS=5";
    let config = config(variables, "").unwrap();
    assert_eq!((config.broker_id.0, config.topics.num_partitions), (3, 5));
    assert_eq!(config.coordinator.addresses, ["zoo:2181"]);
    assert_eq!((config.listeners[0].host.as_str(), config.listeners[0].port), ("", 29092));
    assert_eq!(config.access.insecure_listeners, None, "only the image opens listeners");
    assert!(config.warnings.concat().contains("($KAFKA_NUM_PARTITIONS) has no effect"));
}

#[test]
fn own_settings_win_under_any_name_and_each_loser_is_named() {
    let variables = "KAFKA_BROKER_ID=1\nKAFKA_LOG_DIR=/theirs\nKAFKA_LOG_RETENTION_MS=5\n\
        KAFKA_ZOOKEEPER_CONNECT=zoo\nKAFKA_ADVERTISED_LISTENERS=PLAINTEXT://kafka:9092\n\
        KAFKA_INTER_BROKER_LISTENER_NAME=INSIDE";
    let own = format!("{OWN}port=1\nlog.retention.hours=1\ncoordinator.connect=own:1");
    let (with, without) = (config(variables, &own).unwrap(), config("", &own).unwrap());
    assert_eq!(with.properties, without.properties);
    let warnings = with.warnings.concat();
    for (name, _) in variables.lines().filter_map(|line| line.split_once('=')) {
        assert!(warnings.contains(&format!("(${name})")), "{name} in {warnings}");
    }
}

#[test]
fn variables_that_are_no_keys_are_named_without_their_values() {
    let variables = "KAFKA_HEAP_OPTS=-Xmx1g\nKAFKA_API_SECRET=hush\nCLUSTER_ID=x\n\
        KAFKA_NUM_PARTITIONS=\nKAFKA_OPTS=-Djava.security.auth.login.config=/missing";
    let links = "KAFKA_PORT=tcp://192.0.2.1:9092\nKAFKA_SERVICE_HOST=192.0.2.1";
    let config = config(&format!("{variables}\n{links}"), OWN).unwrap();
    let warnings = config.warnings.concat();
    for (name, _) in variables.lines().filter_map(|line| line.split_once('=')) {
        assert!(warnings.contains(name), "{name} in {warnings}");
    }
    assert!(!warnings.contains("hush") && !warnings.contains("KAFKA_PORT"), "{warnings}");
}

#[test]
fn a_wrong_variable_stops_only_a_broker_that_depends_on_variables() {
    let wrong = "KAFKA_REQUEST_TIMEOUT_MS=30s";
    assert!(config(wrong, OWN).unwrap().warnings.concat().contains("$KAFKA_REQUEST_TIMEOUT_MS"));
    let error = config(&format!("{wrong}\nKAFKA_NODE_ID=1"), "").unwrap_err();
    for part in ["$KAFKA_REQUEST_TIMEOUT_MS: ", "by $KAFKA_LOG_DIRS", "from $KAFKA_NODE_ID"] {
        assert!(error.contains(part), "{part} in {error}");
    }
}

#[test]
fn a_wrong_variable_does_not_switch_the_authorizer_off() {
    let variables = "KAFKA_NUM_PARTITIONS=many\n\
        KAFKA_AUTHORIZER_CLASS_NAME=kafka.security.authorizer.AclAuthorizer";
    assert!(config(variables, OWN).unwrap_err().contains("$KAFKA_NUM_PARTITIONS"));
}

#[test]
fn an_overridden_advertised_address_does_not_move_the_listener() {
    let own = format!("{OWN}advertised.listeners=PLAINTEXT://own:9092");
    let read = config("KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://kafka:29092", &own).unwrap();
    assert_eq!(read.listeners[0].port, 9092);
}

#[test]
fn a_comment_after_a_value_draws_a_warning() {
    let warnings = config("", "node.id=1\nlog.dirs=data # fast disk").unwrap().warnings;
    assert!(warnings[0].starts_with("file line 2: the text from # on"), "{warnings:?}");
}

#[test]
fn plain_takes_its_users_from_the_jaas_file() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let options = format!("KAFKA_OPTS=-Dx=y -Djava.security.auth.login.config={:?}", file.path());
    let own = format!(
        "{OWN}listeners=PLAINTEXT://:1,A://:2,B://:3\nsasl.enabled.mechanisms=PLAIN\n\
         listener.security.protocol.map=A:SASL_PLAINTEXT,B:SASL_PLAINTEXT"
    );
    let module = ottla_common::jaas::PLAIN_MODULE;
    let text = format!(
        "Client {{ {module} required user_client=\"1\"; }};\n\
         KafkaServer {{ Other required user_other=\"2\"; {module} required user_a=\"}}\\\"\"; }};\n\
         b.KafkaServer {{ {module} required user_b=\"3\"; }};"
    );
    std::fs::write(&file, text).unwrap();
    let read = config(&options, &own).unwrap();
    assert_eq!([plain_users(&read, "A"), plain_users(&read, "B")], [["a:}\""], ["b:3"]]);
    std::fs::write(&file, "KafkaClient { hush; };").unwrap();
    let error = config(&options, &own).unwrap_err();
    assert!(error.ends_with("in $KAFKA_OPTS): there is no section KafkaServer"), "{error}");
}

#[test]
fn bitnamis_users_can_log_in_by_plain_and_scram() {
    let own = format!("{OWN}listeners=PLAINTEXT://:1,SASL_PLAINTEXT://:2");
    let read = config("KAFKA_CLIENT_USERS=a,b\nKAFKA_CLIENT_PASSWORDS=1,2", &own).unwrap();
    assert_eq!(plain_users(&read, "SASL_PLAINTEXT"), ["a:1", "b:2"]);
    assert_eq!(read.sasl.initial_users.len(), 4);
    assert!(config("KAFKA_CLIENT_USERS=a", &own).unwrap_err().contains("one password for each"));
}
