//! Every key that the manual calls effective needs a test that notices when it is ignored. That a
//! test names the key is the part of this which a program can check.

use std::collections::BTreeSet;
use std::path::Path;

use crate::config::keys::{self, Effect};

/// Keys without such a test, and why.
const UNTESTED: [(&str, &str); 4] = [
    ("add.partitions.to.txn.retry.backoff.max.ms", "only paces retries"),
    ("add.partitions.to.txn.retry.backoff.ms", "only paces retries"),
    ("queued.max.requests", "only delays requests"),
    ("sasl.oauthbearer.jwks.endpoint.retry.backoff.ms", "only paces retries"),
];

/// Tests in these places name keys only to parse, describe or translate them.
const PARSING_ONLY: [&str; 5] = [
    "broker/adopt",
    "broker/metadata/src/config",
    "tests/compat/config_ranges",
    "tests/compat/describe_configs",
    "tests/compat/kafka_own",
];

/// Except for these, whose keys have their effect there: they refuse a start or a change.
const REFUSING: [&str; 3] =
    ["config/broker/sasl.rs", "config/broker/tls.rs", "config/group_bounds.rs"];

/// Collects the words of all tests below a path of the repository.
fn collect(top: &Path, path: &str, words: &mut BTreeSet<String>) {
    if let Ok(entries) = std::fs::read_dir(top.join(path)) {
        for name in entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()) {
            if !["target", "node_modules", "released"].contains(&name.as_str()) {
                collect(top, &format!("{path}/{name}"), words);
            }
        }
        return;
    }
    let is_parsing = PARSING_ONLY.iter().any(|place| path.starts_with(place));
    let is_prose = [".md", ".tsv"].iter().any(|ending| path.ends_with(ending));
    if is_prose || is_parsing && !REFUSING.iter().any(|file| path.ends_with(file)) {
        return;
    }
    let text = std::fs::read_to_string(top.join(path)).unwrap_or_default();
    let tests = match text.split_once("#[cfg(test)]\nmod tests {") {
        _ if path.contains("tests") => &text,
        Some((_, tests)) => tests,
        None => "",
    };
    let code = tests.lines().filter(|line| !line.trim_start().starts_with("//"));
    let is_break = |c: char| !c.is_ascii_alphanumeric() && c != '.';
    let code = code.collect::<Vec<_>>().join(" ").replace("\\n", " ");
    for word in code.split(is_break) {
        let of_listener = word.strip_prefix("listener.name.").and_then(|rest| rest.split_once('.'));
        words.insert(of_listener.map_or(word, |(_, key)| key).to_owned());
    }
}

#[test]
fn every_key_that_works_is_named_by_a_test() {
    let top = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."));
    let mut words = BTreeSet::new();
    for folder in ["broker", "common", "deploy", "tests"] {
        collect(top, folder, &mut words);
    }
    let all = keys::broker_keys().chain(keys::topic_keys()).chain(keys::group_keys());
    let working = all.filter(|key| key.effect == Effect::Works).map(|key| key.name);
    let unnamed: BTreeSet<&str> = working.filter(|name| !words.contains(*name)).collect();
    let excused: BTreeSet<&str> = UNTESTED.iter().map(|(name, _)| *name).collect();
    let wrong: Vec<_> = unnamed.symmetric_difference(&excused).collect();
    assert!(wrong.is_empty(), "these lack a test, or are in UNTESTED and have one: {wrong:#?}");
}
