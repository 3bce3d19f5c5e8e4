//! The coordinator's options. Only `data.dir` has no default. A configuration file sets options by
//! the names in this table.
//!
//! | name | default | meaning |
//! |---|---|---|
//! | `id` | 1 | member ID, unique in the ensemble |
//! | `data.dir` | | folder for the log and the snapshots |
//! | `listen` | `127.0.0.1:2181` | client address; port 0 takes a free one |
//! | `members` | | the ensemble: `1=host:port,2=host:port`; see [`members`] |
//! | `peer.listen` | own address in `members` | where the other members connect |
//! | `peer.key` | | shared secret with which members authenticate to each other |
//! | `peer.key.length.min` | 16 | a member with an empty data folder refuses a shorter key |
//! | `peer.auth` | `key` | `none` trusts every connection to the peer port |
//! | `peer.tls` | false | whether members connect to each other with mutual TLS; see [`members`] |
//! | `election.timeout.ms` | 300 | minimum time without a leader before an election starts |
//! | `heartbeat.interval.ms` | 50 | interval between the leader's heartbeats |
//! | `leader.patience.ms` | 5000 | how long a request waits while there is no leader |
//! | `session.timeout.min.ms` | 1000 | minimum session timeout |
//! | `session.timeout.max.ms` | 120000 | maximum session timeout |
//! | `disconnect.grace.ms` | 500 | how long a native client's session survives a disconnect |
//! | `expiry.tick.ms` | 50 | granularity of session expiry |
//! | `idle.check.interval.ms` | 60000 | how often empty containers and expired nodes are deleted |
//! | `idle.removals.per.minute.max` | 10000 | maximum number of such deletions per minute |
//! | `container.unused.max.ms` | 0 | when a container that never had a child is deleted; 0: never |
//! | `connections.max` | 10000 | maximum number of connections |
//! | `connections.per.ip.max` | 5000 | maximum number of connections from one address |
//! | `log.format`, `log.filter` | `text`, `info` | format and filter of the process's log |
//! | `super.digest` | | `user:hash` of the superuser, as in `digest` ACLs |
//! | `kafka.bootstrap.enable` | true | whether Kafka clients may use the client ports |
//! | `kafka.listener.name` | | the brokers' listeners that Kafka clients get; see `kafka` |
//! | `kafka.tls.client.auth` | `same` | `broker` exempts Kafka clients from `tls.client.auth` |
//! | `http.listen` | | address of `/metrics`, `/health` and `/ready`; off if not set |
//! | `http.tls.key.store`, `.password`, `.type` | | with it, that address speaks only HTTPS |
//! | `config.providers` | | fill in variables in values; `serve` applies them |
//!
//! [`access`] has the options for logins, [`zookeeper`] those for TLS, [`kerberos`] its own.

pub(crate) mod access;
pub mod identity;
mod jaas;
pub mod kerberos;
pub mod members;
pub(crate) mod mistakes;
pub mod zookeeper;

use std::path::PathBuf;

use ottla_common::config::{ConfigError, Settings, providers};
use ottla_common::tls::Store;
use ottla_common::types::MemberId;

use self::access::AccessOptions;
use self::members::EnsembleConfig;
use self::mistakes::Mistakes;
use self::zookeeper::{TlsOptions, ZooKeeperOptions};

pub const KEYS: [&str; 23] = [
    "id",
    "data.dir",
    "listen",
    "session.timeout.min.ms",
    "session.timeout.max.ms",
    "disconnect.grace.ms",
    "expiry.tick.ms",
    "idle.check.interval.ms",
    "idle.removals.per.minute.max",
    "container.unused.max.ms",
    "connections.max",
    "connections.per.ip.max",
    "log.format",
    "log.filter",
    "super.digest",
    "kafka.bootstrap.enable",
    "kafka.listener.name",
    "kafka.tls.client.auth",
    "http.listen",
    "http.tls.key.store",
    "http.tls.key.store.password",
    "http.tls.key.store.type",
    providers::KEY,
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    pub member_id: MemberId,
    pub data_dir: PathBuf,
    pub listen: String,
    pub session_timeout_min_ms: u32,
    pub session_timeout_max_ms: u32,
    pub disconnect_grace_ms: u32,
    pub expiry_tick_ms: u64,
    pub idle_check_interval_ms: u64,
    pub idle_removals_per_minute_max: u32,
    pub container_unused_max_ms: u64,
    pub connections_max: usize,
    pub connections_per_ip_max: usize,
    pub super_digest: Option<String>,
    /// `members`, `peer.*` and the election timeouts.
    pub ensemble: EnsembleConfig,
    pub zookeeper: ZooKeeperOptions,
    /// `tls.*`; `None` without a TLS port.
    pub tls: Option<TlsOptions>,
    pub serves_kafka: bool,
    /// Names, separated by commas.
    pub kafka_listener_name: Option<String>,
    /// `kafka.tls.client.auth=broker`.
    pub brokers_judge_certificates: bool,
    pub http_listen: Option<String>,
    pub http_key_store: Option<Store>,
    pub access: AccessOptions,
}

impl Config {
    /// All defaults, with the given data folder.
    pub fn new(data_dir: impl Into<PathBuf>) -> Self {
        Self {
            member_id: MemberId(1),
            data_dir: data_dir.into(),
            listen: "127.0.0.1:2181".to_owned(),
            session_timeout_min_ms: 1_000,
            session_timeout_max_ms: 120_000,
            disconnect_grace_ms: 500,
            expiry_tick_ms: 50,
            idle_check_interval_ms: 60_000,
            idle_removals_per_minute_max: 10_000,
            container_unused_max_ms: 0,
            connections_max: 10_000,
            connections_per_ip_max: 5_000,
            super_digest: None,
            ensemble: EnsembleConfig::default(),
            zookeeper: ZooKeeperOptions::default(),
            tls: None,
            serves_kafka: true,
            kafka_listener_name: None,
            brokers_judge_certificates: false,
            http_listen: None,
            http_key_store: None,
            access: AccessOptions::default(),
        }
    }

    /// Parses settings. Unknown names are errors. Reports all errors together.
    pub fn from_settings(settings: &Settings) -> Result<Self, ConfigError> {
        refuse_a_brokers_file(settings)?;
        let mut mistakes = Mistakes::default();
        mistakes.or_default(settings.check_keys(|key| keys().any(|known| known == key), keys()));
        let defaults = Self::new(mistakes.or_default(settings.required("data.dir")));
        let member_id = settings.number("id", defaults.member_id.0, members::MEMBER_IDS);
        let member_id = MemberId(mistakes.or(member_id, defaults.member_id.0));
        let (min_ms, max_ms) = (defaults.session_timeout_min_ms, defaults.session_timeout_max_ms);
        let session_timeout_min_ms =
            mistakes.or(settings.number("session.timeout.min.ms", min_ms, 100..=3_600_000), min_ms);
        let mut number = |key: &str, default: u64, bounds| {
            let number = settings.number(key, default, bounds);
            mistakes.or(number, default)
        };
        let expiry_tick_ms = number("expiry.tick.ms", defaults.expiry_tick_ms, 1..=10_000);
        let idle_check_interval_ms =
            number("idle.check.interval.ms", defaults.idle_check_interval_ms, 10..=86_400_000);
        let container_unused_max_ms =
            number("container.unused.max.ms", defaults.container_unused_max_ms, 0..=u64::MAX);
        let mut connections = |key: &str, default: usize| {
            mistakes.or(settings.number(key, default, 1..=1_000_000), default)
        };
        let connections_max = connections("connections.max", defaults.connections_max);
        let connections_per_ip_max =
            connections("connections.per.ip.max", defaults.connections_per_ip_max);
        if settings.iter().any(|(key, _)| key.starts_with("http.tls.")) {
            mistakes.or_default(settings.required("http.tls.key.store"));
        }
        let text = |key: &str| settings.get(key).map(|setting| setting.value.clone());
        let config = Self {
            member_id,
            listen: settings.text("listen", &defaults.listen),
            session_timeout_min_ms,
            session_timeout_max_ms: {
                let default = max_ms.max(session_timeout_min_ms);
                let bounds = session_timeout_min_ms..=86_400_000;
                mistakes.or(settings.number("session.timeout.max.ms", default, bounds), default)
            },
            disconnect_grace_ms: {
                let default = defaults.disconnect_grace_ms;
                let grace_ms = settings.number("disconnect.grace.ms", default, 0..=86_400_000);
                mistakes.or(grace_ms, default)
            },
            expiry_tick_ms,
            idle_check_interval_ms,
            idle_removals_per_minute_max: {
                let default = defaults.idle_removals_per_minute_max;
                let key = "idle.removals.per.minute.max";
                mistakes.or(settings.number(key, default, 1..=u32::MAX), default)
            },
            container_unused_max_ms,
            connections_max,
            connections_per_ip_max,
            super_digest: text("super.digest"),
            ensemble: mistakes.or_default(EnsembleConfig::from_settings(settings, member_id)),
            zookeeper: mistakes.or_default(ZooKeeperOptions::from_settings(settings)),
            tls: mistakes.or_default(TlsOptions::from_settings(settings)),
            serves_kafka: mistakes.or(settings.boolean("kafka.bootstrap.enable", true), true),
            kafka_listener_name: text("kafka.listener.name"),
            brokers_judge_certificates: mistakes.or_default(brokers_judge_certificates(settings)),
            http_listen: text("http.listen"),
            http_key_store: zookeeper::store(settings, "http.tls.key.store"),
            access: mistakes.or_default(AccessOptions::from_settings(settings)),
            data_dir: defaults.data_dir,
        };
        mistakes.check()?;
        Ok(config)
    }
}

fn keys() -> impl Iterator<Item = &'static str> {
    KEYS.into_iter()
        .chain(members::KEYS)
        .chain(zookeeper::KEYS)
        .chain(access::KEYS)
        .chain(kerberos::KEYS)
}

fn refuse_a_brokers_file(settings: &Settings) -> Result<(), ConfigError> {
    if let Some(setting) = settings.get("log.dirs")
        && ["listeners", "node.id", "broker.id"].iter().any(|key| settings.get(key).is_some())
    {
        let reason = "this is a broker's file, for \"ottla broker\"".to_owned();
        return Err(ConfigError::Malformed { place: setting.place.clone(), reason });
    }
    Ok(())
}

fn brokers_judge_certificates(settings: &Settings) -> Result<bool, ConfigError> {
    settings.read("kafka.tls.client.auth", false, |text| match text.to_ascii_lowercase().as_str() {
        "same" => Ok(false),
        "broker" if settings.get("tls.listen").is_some() => Ok(true),
        "broker" => Err("expected same, since there is no tls.listen".to_owned()),
        _ => Err("expected same or broker".to_owned()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_sets_options_and_an_unknown_name_is_an_error() {
        let mut settings = Settings::new();
        settings.add_properties("c", "id=3\ndata.dir=/d\ndisconnect.grace.ms=0\n").unwrap();
        let config = Config::from_settings(&settings).unwrap();
        assert_eq!((config.member_id, config.disconnect_grace_ms), (MemberId(3), 0));
        assert_eq!(config.listen, "127.0.0.1:2181");
        settings.add_properties("c", "lissten=1.2.3.4:1").unwrap();
        let error = Config::from_settings(&settings).unwrap_err().to_string();
        assert!(error.contains("lissten") && error.contains("\"listen\""), "{error}");
    }

    #[test]
    fn all_mistakes_are_reported_together_each_with_its_line() {
        let mut settings = Settings::new();
        let text = "id=-1\nlisten=1.2.3.4:1\nlissten=x\nconnections.max=many\nmembers=1\n\
            zookeeper.read.only=perhaps\npeer.auth=nobody\ntls.listen=:1\ntls.client.auth=x";
        settings.add_properties("c", text).unwrap();
        let error = Config::from_settings(&settings).unwrap_err().to_string();
        for part in [
            "c line 1: id",
            "c line 3: unknown key \"lissten\"",
            "c line 4: connections.max",
            "c line 5: members",
            "c line 6: zookeeper.read.only",
            "c line 7: peer.auth",
            "c line 9: tls.client.auth",
            "tls.key.store must be set",
            "data.dir must be set",
        ] {
            assert!(error.contains(part), "{part} is missing in {error}");
        }
    }

    #[test]
    fn cve_2026_24308_passwords_are_not_printed() {
        let mut settings = Settings::new();
        let text = "data.dir=/d\npeer.key=hush\nhttp.auth.token=hush\ntls.listen=:1\n\
                    peer.tls=true\n\
            tls.key.store=k\ntls.key.store.password=hush\ntls.trust.store=t\n\
            tls.trust.store.password=hush\nauth.digests=a:hushhushhushhushhushhushhus=";
        settings.add_properties("c", text).unwrap();
        let config = Config::from_settings(&settings).unwrap();
        assert!(!format!("{config:?}").contains("hush"), "{config:?}");
    }

    #[test]
    fn the_peer_port_has_the_revocation_lists_of_the_tls_port_or_its_own() {
        for (more, of_peers) in [("", "all"), ("peer.tls.crl=own", "own")] {
            let mut settings = Settings::new();
            let text = "data.dir=/d\ntls.listen=:1\ntls.key.store=k\ntls.trust.store=t\n\
                tls.crl=all\npeer.tls=true\n";
            settings.add_properties("c", &format!("{text}{more}")).unwrap();
            let config = Config::from_settings(&settings).unwrap();
            let of_clients = config.tls.unwrap().trust_store.unwrap().revocation_lists;
            assert_eq!(of_clients, Some("all".into()));
            let peers = config.ensemble.peer_stores.unwrap().trust_store;
            assert_eq!(peers.revocation_lists, Some(of_peers.into()));
        }
    }

    #[test]
    fn the_data_folder_must_be_set() {
        assert!(Config::from_settings(&Settings::new()).is_err());
    }
}
