//! Checks the effects in the key tables: a key that works changes a typed config, and one without
//! effect does not.

use std::path::Path;

use super::*;
use crate::config::TopicConfig;
use crate::config::keys::{ConfigKey, ConfigType, Effect, Valid};

/// Keys that are read by name, outside [`BrokerConfig`] and [`TopicConfig`], with the file that
/// reads them.
const READ_BY_NAME: [(&str, &str); 12] = [
    ("confluent.key.schema.validation", "config/schema_validation.rs"),
    ("confluent.key.subject.name.strategy", "config/schema_validation.rs"),
    ("confluent.value.schema.validation", "config/schema_validation.rs"),
    ("confluent.value.subject.name.strategy", "config/schema_validation.rs"),
    ("consumer.assignment.interval.ms", "../../groups/src/consumer.rs"),
    ("consumer.heartbeat.interval.ms", "../../groups/src/consumer.rs"),
    ("consumer.session.timeout.ms", "../../groups/src/consumer.rs"),
    ("follower.replication.throttled.replicas", "../../src/replication/throttle.rs"),
    ("leader.replication.throttled.replicas", "../../src/replication/throttle.rs"),
    ("process.roles", "config/broker/check.rs"),
    ("schema.validation.level", "config/schema_validation.rs"),
    ("schema.validation.warn.only", "config/schema_validation.rs"),
];

/// Sample values for keys whose type and valid values do not provide any.
const SAMPLES: &[(&str, &str)] = &[
    ("advertised.listeners", "PLAINTEXT://a:1"),
    ("authorizer.class.name", "kafka.security.authorizer.AclAuthorizer"),
    ("controller.listener.names", "OTHER"),
    ("coordinator.connect", "a:1"),
    ("group.consumer.assignors", "range"),
    ("inter.broker.listener.name", "OTHER"),
    ("listener.security.protocol.map", "OTHER:SSL"),
    ("listeners", "PLAINTEXT://:1"),
    ("max.connections.per.ip.overrides", "127.0.0.1:5"),
    ("offsets.topic.compression.codec", "2"),
    ("security.inter.broker.protocol", "SSL"),
    ("super.users", "User:admin"),
    ("log.dir", "/elsewhere"),
];

/// Valid values other than the default.
fn samples(key: &ConfigKey) -> Vec<String> {
    if let Some((_, sample)) = SAMPLES.iter().find(|(name, _)| *name == key.name) {
        return vec![(*sample).to_owned()];
    }
    let words: &[&str] = match key.valid {
        Valid::OneOf(words) | Valid::OneOfIgnoreCase(words) | Valid::ListOf(words) => words,
        _ => &["true", "false", "0.25", "text"],
    };
    let default = key.default.and_then(|text| text.parse::<i64>().ok()).unwrap_or_default();
    let near = [default.saturating_sub(1), default.saturating_add(1), 7, 2_000_000];
    let all = words.iter().map(|word| (*word).to_owned()).chain(near.map(|n| n.to_string()));
    let is_other = |text: &String| match key.default.map(|default| key.parse(default)) {
        Some(default) => key.parse(text) != default,
        None => true,
    };
    all.filter(|text| key.parse(text).is_ok() && is_other(text)).collect()
}

/// All typed configs.
fn read(file: &Overrides, topic: &Overrides) -> (BrokerConfig, TopicConfig) {
    let none = Overrides::new();
    let layers = BrokerLayers { own: &none, all: &none, file };
    let (config, _) = BrokerConfig::read(&layers);
    let config = BrokerConfig { properties: Overrides::new(), ..config };
    (config, TopicConfig::effective(topic, &layers))
}

fn file_for(key: &ConfigKey) -> Overrides {
    let mut file = Overrides::from(
        [
            ("listener.security.protocol.map", "OTHER:PLAINTEXT"),
            ("listeners", "PLAINTEXT://:9092,OTHER://:9093"),
            ("log.dirs", "/data"),
            ("node.id", "1"),
        ]
        .map(|(key, value)| (key.to_owned(), value.to_owned())),
    );
    if key.name == "sasl.scram.initial.users" {
        file.insert(key.name.to_owned(), "SCRAM-SHA-256=[name=a,password=b]".to_owned());
    }
    if key.name.starts_with("http.ssl.") {
        file.insert("http.ssl.keystore.location".to_owned(), "/key".to_owned());
    }
    if key.name.starts_with("ssl.") {
        let tls = [
            ("listener.security.protocol.map", "OTHER:SSL"),
            ("ssl.keystore.location", "/key"),
            ("ssl.truststore.location", "/trust"),
        ];
        file.extend(tls.map(|(key, value)| (key.to_owned(), value.to_owned())));
    }
    // Remove the name with higher precedence, which would hide the other.
    match key.name {
        "log.dir" => file.remove("log.dirs"),
        "broker.id" => file.remove("node.id"),
        _ => None,
    };
    file
}

fn is_bound_of_group_config(key: &ConfigKey) -> bool {
    let bounds = |group: &ConfigKey| ["min", "max"].map(|it| keys::group_bound(group.name, it));
    keys::group_keys().flat_map(bounds).flatten().any(|bound| bound.name == key.name)
}

#[test]
fn samples_are_found_for_every_key() {
    for key in keys::broker_keys().chain(keys::topic_keys()) {
        let is_fixed = key.kind == ConfigType::List && key.valid == Valid::ThrottledReplicas;
        assert!(is_fixed || !samples(key).is_empty(), "{}", key.name);
    }
}

#[test]
fn a_broker_config_changes_what_is_read_if_and_only_if_it_works() {
    let none = Overrides::new();
    let mut wrong = Vec::new();
    for key in keys::broker_keys() {
        let file = file_for(key);
        let before = read(&file, &none);
        let changes = samples(key).into_iter().any(|value| {
            let mut file = file.clone();
            file.insert(key.name.to_owned(), value);
            read(&file, &none) != before
        });
        let is_read = changes
            || READ_BY_NAME.iter().any(|(name, _)| *name == key.name)
            || is_bound_of_group_config(key)
            || key.name == providers::KEY
            || sasl::SASL_LISTENER_KEYS.contains(&key.name);
        if is_read != (key.effect == Effect::Works) {
            wrong.push(format!("{}: {:?}, but read: {is_read}", key.name, key.effect));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn a_topic_config_changes_what_is_read_if_and_only_if_it_works() {
    let file = Overrides::new();
    let before = read(&file, &file);
    for key in keys::topic_keys() {
        let changes = samples(key).into_iter().any(|value| {
            let topic = Overrides::from([(key.name.to_owned(), value)]);
            read(&file, &topic) != before
        });
        let is_read = changes || READ_BY_NAME.iter().any(|(name, _)| *name == key.name);
        assert_eq!(is_read, key.effect == Effect::Works, "{}", key.name);
    }
}

#[test]
fn keys_that_are_read_by_name_are_named_where_they_are_read() {
    for (key, file) in READ_BY_NAME {
        let text = std::fs::read_to_string(sources().join(file)).unwrap();
        assert!(text.contains(&format!("\"{key}\"")), "{file} does not name {key}");
    }
}

/// A field that is read from a key but never used would make the key seem to work.
#[test]
fn every_typed_config_is_used() {
    // The crates of the broker are in its folder.
    let product = product_code(&sources().join("../.."));
    let mut count = 0;
    let parts = std::fs::read_dir(sources().join("config/broker")).unwrap();
    let parts = parts.map(|entry| entry.unwrap().path()).filter(|path| path.is_file());
    for file in parts.chain(["config/broker.rs", "config/topic.rs"].map(|top| sources().join(top)))
    {
        let (text, file) = (std::fs::read_to_string(&file).unwrap(), file.display());
        for line in text.lines() {
            let Some(field) = line.strip_prefix("    pub ").and_then(|rest| rest.split_once(": "))
            else {
                continue;
            };
            let name = field.0;
            if name.contains(' ') {
                continue;
            }
            let is_used =
                |at: usize| !product[at..].starts_with(|c: char| c.is_alphanumeric() || c == '_');
            let dotted = format!(".{name}");
            let mut uses = product.match_indices(&dotted).map(|(at, _)| at + dotted.len());
            assert!(uses.any(is_used), "{file}: nothing reads {name}");
            count += 1;
        }
    }
    assert!(count > 100, "{count}");
}

fn sources() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/src"))
}

/// The code of the broker without its tests.
fn product_code(folder: &Path) -> String {
    let mut code = String::new();
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_stem().unwrap().to_str().unwrap();
        if name.contains("tests") {
            continue;
        }
        if path.is_dir() {
            code.push_str(&product_code(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = std::fs::read_to_string(&path).unwrap();
            let product = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
            // Long call chains are broken before the dot; join them again.
            code.extend(product.lines().map(str::trim_start));
            code.push('\n');
        }
    }
    code
}
