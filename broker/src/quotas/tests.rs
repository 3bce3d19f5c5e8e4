//! Scenarios of clients that exceed their quotas.

use std::fmt::Write as _;

use ottla_common::cluster_tree::QuotaEntity;
use ottla_metadata::config::Overrides;

use super::*;

const CONFIG: QuotasConfig = QuotasConfig {
    window_count: 11,
    window_size_s: 1,
    controller_window_count: 11,
    controller_window_size_s: 1,
    producer_ids_per_hour_max: 100,
};

fn held_to(quotas: &Quotas, text: &str) {
    let configs: Vec<(QuotaEntity, Overrides)> = text
        .split(',')
        .filter(|text| !text.trim().is_empty())
        .map(|text| {
            let words: Vec<&str> = text.split_whitespace().collect();
            let name = Some(words[1].to_owned());
            let entity = match words[0] {
                "user" => QuotaEntity::User(name),
                "client" => QuotaEntity::Client(name),
                _ => QuotaEntity::Ip(name),
            };
            (entity, Overrides::from([(words[2].to_owned(), words[3].to_owned())]))
        })
        .collect();
    let configs = configs.iter().map(|(entity, overrides)| (entity.clone(), overrides));
    quotas.set(ClientLimits::new(configs));
}

/// Runs a script. Each line begins with a time in milliseconds; the answer to a client's action is
/// its throttle time.
fn play(script: &str) -> String {
    let quotas = Quotas::new(&CONFIG);
    let mut output = String::new();
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (at, rest) = line.split_once(' ').unwrap();
        let at: u64 = at.parse().unwrap();
        if let Some(limits) = rest.strip_prefix("limits") {
            held_to(&quotas, limits);
            continue;
        }
        let words: Vec<&str> = rest.split_whitespace().collect();
        let client = || {
            let (user, client_id) = words[1].split_once('/').unwrap();
            QuotaClient { user, client_id }
        };
        let value = || words[2].parse::<f64>().unwrap();
        let answer = match words[0] {
            "produce" => quotas.record(Usage::Produce, client(), value(), at).to_string(),
            "fetch" => quotas.record(Usage::Fetch, client(), value(), at).to_string(),
            "run" => quotas.record(Usage::Request, client(), value(), at).to_string(),
            "back" => {
                quotas.take_back(Usage::Fetch, client(), value(), at);
                "back".to_owned()
            }
            "mutate" => format!("{:?}", quotas.mutate(client(), value(), at)),
            "anyway" => quotas.mutate_anyway(client(), value(), at).to_string(),
            "connect" => format!("{:?}", quotas.connect(words[1].parse().unwrap(), at)),
            other => panic!("what is {other}?"),
        };
        let _ = writeln!(output, "{line}: {answer}");
    }
    output
}

fn check(story: &str) {
    let lines = story.lines().map(str::trim).filter(|line| !line.is_empty());
    let story: String = lines.map(|line| format!("{line}\n")).collect();
    let without_answer =
        |line: &str| line.rsplit_once(": ").map_or(line, |(line, _)| line).to_owned();
    let script: Vec<String> = story.lines().map(without_answer).collect();
    let limits = |line: &&str| !line.contains(" limits");
    let expected: Vec<&str> = story.lines().filter(limits).collect();
    assert_eq!(play(&script.join("\n")).lines().collect::<Vec<_>>(), expected);
}

#[test]
fn a_client_above_its_byte_rate_is_throttled() {
    check(
        "0 limits client c producer_byte_rate 100
        0 produce u/c 1000: 0
        0 produce u/d 1000000: 0
        0 fetch u/c 1000000: 0
        10 produce u/c 500: 4990
        5010 produce v/c 0: 4990
        11000 produce u/c 100: 0
        11000 limits
        11000 produce u/c 1000000: 0",
    );
}

#[test]
fn a_new_limit_counts_what_was_used_before() {
    check(
        "0 limits user u consumer_byte_rate 100
        0 fetch u/a 600: 0
        0 fetch u/b 400: 0
        1 limits user u consumer_byte_rate 50
        1 fetch u/c 0: 9999
        2 back u/c 500: back
        2 fetch u/c 0: 0",
    );
}

#[test]
fn a_slow_request_throttles_for_at_most_one_window() {
    check(
        "0 limits user u request_percentage 10
        0 run u/a 90: 0
        0 run u/a 50: 1000
        0 run u/a 5000: 1000",
    );
}

#[test]
fn partition_changes_are_rejected_while_the_client_is_in_debt() {
    check(
        "0 limits user u controller_mutation_rate 1
        0 mutate u/c 13: Ok(())
        0 mutate u/c 1: Err(2000)
        1500 mutate u/c 1: Err(500)
        2000 mutate u/c 1: Ok(())
        2000 mutate u/c 1: Err(1000)
        2000 anyway u/c 3: 4000
        2000 mutate v/c 1000: Ok(())",
    );
}

#[test]
fn connections_beyond_the_rate_do_not_count() {
    let mut story = String::from("0 limits ip 10.0.0.1 connection_creation_rate 2\n");
    for _ in 0..20 {
        story.push_str("0 connect 10.0.0.1: Ok(())\n");
    }
    story.push_str(
        "0 connect 10.0.0.1: Err(500)
        0 connect 10.0.0.1: Err(500)
        0 connect 10.0.0.2: Ok(())
        10400 connect 10.0.0.1: Err(100)
        10500 connect 10.0.0.1: Ok(())",
    );
    check(&story);
}

#[test]
fn the_configs_size_the_windows() {
    let settings = [
        ("node.id", "1"),
        ("log.dirs", "/data"),
        ("quota.window.size.seconds", "7"),
        ("controller.quota.window.size.seconds", "8"),
    ];
    let config = ottla_metadata::config::BrokerConfig::from_properties(settings).unwrap();
    let quotas = Quotas::new(&config.quotas);
    assert_eq!((quotas.windows.size_ms, quotas.controller_windows.size_ms), (7000, 8000));
}
