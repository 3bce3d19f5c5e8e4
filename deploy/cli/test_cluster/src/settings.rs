//! The configs of a test cluster's brokers. No variable of the environment is read: those of the
//! application under test are not meant for its broker.

use std::path::Path;

use anyhow::Context as _;
use ottla_cli_records::output::misuse;
use ottla_common::config::{Settings, Source};
use ottla_metadata::config::broker::BrokerConfig;

/// Names these settings in errors.
const ORIGIN: &str = "ottla dev --test";

/// What a test would otherwise wait for.
const SHORT_TIMERS: &[(&str, &str)] = &[
    ("group.initial.rebalance.delay.ms", "0"),
    ("group.consumer.assignment.interval.ms", "0"),
    ("group.consumer.heartbeat.interval.ms", "100"),
    ("group.consumer.min.heartbeat.interval.ms", "100"),
    ("group.share.assignment.interval.ms", "0"),
    ("group.share.heartbeat.interval.ms", "100"),
    ("group.share.min.heartbeat.interval.ms", "100"),
    ("group.streams.initial.rebalance.delay.ms", "0"),
    ("group.streams.assignment.interval.ms", "0"),
    ("group.streams.heartbeat.interval.ms", "100"),
    ("group.streams.min.heartbeat.interval.ms", "100"),
    ("log.cleaner.backoff.ms", "100"),
    ("log.retention.check.interval.ms", "100"),
    ("replica.fetch.backoff.ms", "100"),
    ("transaction.abort.timed.out.transaction.cleanup.interval.ms", "100"),
    ("offsets.topic.num.partitions", "3"),
    ("transaction.state.log.num.partitions", "3"),
    ("share.coordinator.state.topic.num.partitions", "3"),
];

/// With these, a broker could use lasting data, join another cluster, or be reachable from outside.
const FIXED_KEYS: &[&str] = &[
    "advertised.host.name",
    "advertised.listeners",
    "advertised.port",
    "broker.id",
    "bucket.url",
    "coordinator.connect",
    "host.name",
    "http.listen",
    "listeners",
    "log.dir",
    "log.dirs",
    "metadata.log.dir",
    "node.id",
    "port",
    "schema.registry.listen",
    "zookeeper.connect",
];

/// What distinguishes one broker from the others.
pub(crate) struct BrokerPlace<'a> {
    pub id: i32,
    pub dir: &'a Path,
    pub coordinator: &'a str,
    pub port: u16,
    pub http_port: u16,
    pub registry_port: Option<u16>,
}

/// Refuses each `--config` that would make the cluster more than a throwaway one.
pub(crate) fn check_overrides(overrides: &[String]) -> anyhow::Result<()> {
    let mut keys = overrides.iter().filter_map(|text| Some(text.split_once('=')?.0.trim()));
    match keys.find(|key| FIXED_KEYS.iter().any(|fixed| fixed.eq_ignore_ascii_case(key))) {
        Some(key) => Err(misuse(format!(
            "--test does not take --config {key}: a test cluster chooses its own directories, \
             addresses and broker IDs"
        ))),
        None => Ok(()),
    }
}

pub(crate) fn broker_config(
    place: &BrokerPlace<'_>,
    brokers: u16,
    overrides: &[String],
) -> anyhow::Result<BrokerConfig> {
    let dir = place.dir.to_str().filter(|dir| !dir.contains(','));
    let dir = dir.with_context(|| {
        format!("{} is not UTF-8, or has a comma (TMPDIR names another)", place.dir.display())
    })?;
    let own = [
        ("node.id", place.id.to_string()),
        ("log.dirs", dir.to_owned()),
        ("listeners", format!("PLAINTEXT://127.0.0.1:{}", place.port)),
        ("coordinator.connect", place.coordinator.to_owned()),
        ("http.listen", format!("127.0.0.1:{}", place.http_port)),
        // Test data often has old timestamps. `log.retention.ms` and `.minutes` rank higher.
        ("log.retention.hours", "-1".to_owned()),
        // So that a topic outlives any one broker.
        ("default.replication.factor", brokers.min(3).to_string()),
    ];
    let registry = place.registry_port.map(|port| format!("127.0.0.1:{port}"));
    let registry = registry.map(|address| ("schema.registry.listen", address));
    let timers = SHORT_TIMERS.iter().map(|(key, value)| (*key, (*value).to_owned()));
    let mut settings = Settings::new();
    for (key, value) in own.into_iter().chain(registry).chain(timers) {
        // As if from a file, so that --config can override them.
        settings.set(key.to_owned(), value, Source::File, ORIGIN.to_owned());
    }
    for property in overrides {
        settings.add_flag("--config", property)?;
    }
    let config = BrokerConfig::from_settings(&settings)?;
    // In case a config gains another spelling than those in `FIXED_KEYS`.
    let is_contained = config.log_dirs == [place.dir]
        && config.coordinator.addresses.join(",") == place.coordinator
        && config.bucket.url.is_none();
    anyhow::ensure!(is_contained, "--config must not lead a test cluster to other data");
    Ok(config)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(overrides: &[&str]) -> anyhow::Result<BrokerConfig> {
        let place = BrokerPlace {
            id: 2,
            dir: Path::new("/data"),
            coordinator: "127.0.0.1:1,127.0.0.1:2",
            port: 3,
            http_port: 4,
            registry_port: None,
        };
        broker_config(
            &place,
            3,
            &overrides.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>(),
        )
    }

    #[test]
    fn the_short_timers_draw_no_warning_and_can_be_overridden() {
        assert_eq!(config(&[]).unwrap().warnings, Vec::<String>::new());
        let slow = config(&["log.retention.check.interval.ms=7000"]).unwrap();
        assert_eq!(slow.logs.log_retention_check_interval_ms, 7000);
    }

    #[test]
    fn no_override_leads_to_other_data() {
        for text in ["log.dirs=kept", " Log.Dirs =kept", "coordinator.connect=a:1", "bucket.url=b"]
        {
            let refused = check_overrides(&[text.to_owned()]).unwrap_err().to_string();
            assert!(refused.starts_with("--test does not take --config"), "{refused}");
            assert!(config(&[text]).is_err() || text.contains("Log.Dirs"), "{text}");
        }
        check_overrides(&["num.partitions=2".to_owned()]).unwrap();
    }
}
