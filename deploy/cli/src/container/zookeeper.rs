//! Runs a coordinator member with the variables of ZooKeeper's images: `ZOO_*` of the official one
//! and of Bitnami's, and `ZOOKEEPER_*` of Confluent's. They become the system properties of
//! `ottla coordinator serve --zoo-cfg`.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, bail};
use clap::Parser;
use ottla_common::config::{Settings, is_service_link};
use ottla_common::container::ServerKind;
use ottla_common::container::data_dirs::{self, COORDINATOR_DIRS, ZooKeeperDirs};
use ottla_common::text::java_options;
use ottla_coordinator::serve::{self, Serve};
use ottla_coordinator::zoo_cfg;
use ottla_metadata::config::broker::Environment;

use super::{exchange, is_yes, own_settings};
use crate::context::block_on;
use crate::output::Output;

/// Variables that are one key of a `zoo.cfg`, without their prefix.
const KEYS: [(&str, &str); 20] = [
    ("4LW_COMMANDS_WHITELIST", "4lw.commands.whitelist"),
    ("ADMINSERVER_ENABLED", "admin.enableServer"),
    ("ADMIN_ENABLE_SERVER", "admin.enableServer"),
    ("AUTOPURGE_PURGEINTERVAL", "autopurge.purgeInterval"),
    ("AUTOPURGE_SNAPRETAINCOUNT", "autopurge.snapRetainCount"),
    ("CLIENT_PORT", "clientPort"),
    ("CLIENT_PORT_ADDRESS", "clientPortAddress"),
    ("DATA_DIR", "dataDir"),
    ("DATA_LOG_DIR", "dataLogDir"),
    ("INIT_LIMIT", "initLimit"),
    ("MAX_CLIENT_CNXNS", "maxClientCnxns"),
    ("MAX_SESSION_TIMEOUT", "maxSessionTimeout"),
    ("MIN_SESSION_TIMEOUT", "minSessionTimeout"),
    ("PORT", "clientPort"),
    ("PORT_NUMBER", "clientPort"),
    ("QUORUM_LISTEN_ON_ALL_IPS", "quorumListenOnAllIPs"),
    ("RECONFIG_ENABLED", "reconfigEnabled"),
    ("STANDALONE_ENABLED", "standaloneEnabled"),
    ("SYNC_LIMIT", "syncLimit"),
    ("TICK_TIME", "tickTime"),
];

/// The variables with Java's options, among which are ZooKeeper's system properties.
const JAVA_OPTIONS: [&str; 3] = ["JVMFLAGS", "SERVER_JVMFLAGS", "KAFKA_OPTS"];

/// A setting whose name contains one of these may ask for security, so it is never ignored.
const SECURITY_WORDS: [&str; 5] = ["AUTH", "SASL", "SECURE", "SSL", "TLS"];

/// The settings of a `zoo.cfg`.
type ZooSettings = BTreeMap<String, String>;

#[derive(Parser)]
struct MemberFlags {
    #[command(flatten)]
    serve: Serve,
}

/// Whether the variables are ZooKeeper's, and not a broker's that merely mention one.
pub(super) fn is_meant(environment: &Environment) -> bool {
    let others = ["ALLOW_ANONYMOUS_LOGIN", "ZOOKEEPER_CLIENT_PORT", "ZOOKEEPER_SECURE_CLIENT_PORT"];
    let of_brokers = ["_LISTENERS", "_PROCESS_ROLES", "_CONNECT"];
    let is_zookeepers = |name: &str| name.starts_with("ZOO_") || others.contains(&name);
    let is_brokers = |name: &str| {
        (name.starts_with("KAFKA_") || name.starts_with("OTTLA_BROKER_"))
            && of_brokers.iter().any(|end| name.ends_with(end))
    };
    let mut variables = environment.iter().filter(|(name, value)| !is_service_link(name, value));
    variables.any(|(name, _)| is_zookeepers(name)) && !environment.keys().any(|it| is_brokers(it))
}

pub(super) fn run(environment: &Environment) -> anyhow::Result<()> {
    let Member { file, id, data_dir, properties, unused, .. } = Member::read(environment)?;
    if !unused.is_empty() {
        let reason = file.as_ref().map_or("Ottla has no such setting".to_owned(), |file| {
            format!("the settings come from {file}")
        });
        eprintln!("warning: ignoring {}: {reason}", unused.join(", "));
    }
    // As in ZooKeeper's image, the file of an earlier start wins. A full disk leaves an empty one.
    let id_file = Path::new(&data_dir).join("myid");
    if !id_file.metadata().is_ok_and(|file| file.len() > 0) {
        data_dirs::refuse_unwritable(Path::new(&data_dir))?;
        let written =
            std::fs::create_dir_all(&data_dir).and_then(|()| std::fs::write(&id_file, id));
        written.with_context(|| format!("cannot write {}", id_file.display()))?;
    }
    let flags = ["ottla", "--zoo-cfg", file.as_deref().unwrap_or("/dev/null")].map(str::to_owned);
    serve::run(&MemberFlags::try_parse_from(flags.into_iter().chain(properties))?.serve)
}

/// `zkServer.sh status`: succeeds if this container's member serves clients.
pub(super) fn status(environment: &Environment) -> anyhow::Result<()> {
    let address = Member::read(environment)?.client_address;
    let address = address.context("the member has no clientPort, and TLS is not asked")?;
    block_on(async {
        let response = exchange(&address, "srvr").await?;
        match response.lines().find(|line| line.starts_with("Mode: ")) {
            Some(mode) => Output { json: false }.line(mode),
            None => bail!("the member at {address} answers {:?}", response.trim()),
        }
    })
}

/// What the variables say.
struct Member {
    /// A mounted `zoo.cfg`, which takes the place of the variables.
    file: Option<String>,
    id: String,
    data_dir: String,
    /// Where this container reaches the port for clients without TLS, if there is one.
    client_address: Option<String>,
    /// `-Dname=value` each; later ones win.
    properties: Vec<String>,
    /// The variables without effect.
    unused: Vec<String>,
}

impl Member {
    fn read(environment: &Environment) -> anyhow::Result<Self> {
        let text = |name: &str| environment.get(name).map(|value| value.trim());
        let file = format!("{}/zoo.cfg", text("ZOO_CONF_DIR").unwrap_or("/conf"));
        let file = Path::new(&file).exists().then_some(file);
        let (mut id, mut given, mut unused) = ("1", ZooSettings::new(), Vec::new());
        for (name, value) in environment {
            let rest = name.strip_prefix("ZOO_").or_else(|| name.strip_prefix("ZOOKEEPER_"));
            let value = value.trim();
            match rest.filter(|_| !value.is_empty() && !is_service_link(name, value)) {
                None | Some("CONF_DIR") => {}
                Some("MY_ID" | "SERVER_ID") => id = value,
                Some(rest) if file.is_none() && add(&mut given, name, rest, value)? => {}
                Some(rest) => {
                    refuse_security(name, rest, value)?;
                    unused.push(format!("${name}"));
                }
            }
        }
        if id.parse::<u64>().is_err() {
            bail!("expected a number in $ZOO_MY_ID or its like, not {id:?}");
        }
        // ZooKeeper ignores unknown keys, and public compose files have some.
        given.retain(|key, _| {
            let upper = key.to_ascii_uppercase();
            let stays =
                zoo_cfg::is_known(key) || SECURITY_WORDS.iter().any(|it| upper.contains(it));
            unused.extend((!stays).then(|| key.clone()));
            stays
        });
        let mut all = given.clone();
        if let Some(file) = &file {
            let mut settings = Settings::new();
            settings.add_file(Path::new(file))?;
            all.extend(settings.iter().map(|(key, it)| (key.to_owned(), it.value.clone())));
        }
        given.extend(defaults(&all, id, environment));
        let data_dir = all.get("dataDir").or(given.get("dataDir")).cloned().unwrap_or_default();
        let mut properties: Vec<String> =
            given.iter().map(|(key, value)| format!("-Dzookeeper.{key}={value}")).collect();
        let options = JAVA_OPTIONS.into_iter().filter_map(text).flat_map(java_options);
        properties.extend(options.filter(|word| word.starts_with("-D")));
        let own = own_settings(environment, "OTTLA_COORDINATOR_")?;
        properties.extend(own.iter().map(|(key, it)| format!("-Dottla.{key}={}", it.value)));
        all.extend(given);
        all.extend(own.get("listen").map(|it| ("ottla.listen".to_owned(), it.value.clone())));
        let client_address = client_address(&all, id);
        Ok(Self { file, id: id.to_owned(), data_dir, client_address, properties, unused })
    }
}

fn client_address(all: &ZooSettings, id: &str) -> Option<String> {
    let key = format!("server.{id}");
    // The member itself reports a file that it cannot read.
    let mut dynamic = Settings::new();
    let _ = all.get("dynamicConfigFile").map(|file| dynamic.add_file(Path::new(file)));
    let line = dynamic.get(&key).map(|line| &line.value).or(all.get(&key));
    let in_line = line.and_then(|line| line.split_once(';')).map(|(_, client)| client);
    let text = |key: &str| all.get(key).map(String::as_str);
    let client = text("ottla.listen").or(in_line).or(text("clientPort"))?;
    let (host, port) =
        client.rsplit_once(':').unwrap_or((text("clientPortAddress").unwrap_or_default(), client));
    let host = if ["", "0.0.0.0", "::", "[::]"].contains(&host) { "localhost" } else { host };
    Some(format!("{host}:{port}"))
}

/// Adds the settings of the variable `name`, which is `rest` without its prefix. Returns whether it
/// is known.
fn add(given: &mut ZooSettings, name: &str, rest: &str, value: &str) -> anyhow::Result<bool> {
    if let Some((_, key)) = KEYS.iter().find(|(known, _)| *known == rest) {
        given.insert((*key).to_owned(), value.to_owned());
    } else if rest == "CFG_EXTRA" || (rest == "SERVERS" && value.contains('=')) {
        for entry in value.split_whitespace() {
            let pair = entry.split_once('=');
            let (key, value) = pair.with_context(|| format!("${name}: expected KEY=VALUE each"))?;
            given.insert(key.trim_start_matches("zookeeper.").to_owned(), value.to_owned());
        }
    } else if rest == "SERVERS" {
        // Confluent's and Bitnami's lists count from 1. The latter may end an entry with `::ID`.
        let entries = value.split([',', ';', ' ']).filter(|entry| !entry.is_empty());
        for (number, entry) in (1_u64..).zip(entries) {
            let number = number.to_string();
            let (line, id) = entry.rsplit_once("::").unwrap_or((entry, &number));
            given.insert(format!("server.{id}"), line.to_owned());
        }
    } else {
        return Ok(false);
    }
    Ok(true)
}

/// Fails for a variable without effect that asks for security, which the member would lack.
fn refuse_security(name: &str, rest: &str, value: &str) -> anyhow::Result<()> {
    let is_off = ["no", "false", "0"].contains(&value.to_ascii_lowercase().as_str());
    // Beside a mounted file, the keys in this one are not read either.
    let asked = if rest == "CFG_EXTRA" { value.to_ascii_uppercase() } else { rest.to_owned() };
    if !is_off && SECURITY_WORDS.iter().any(|word| asked.contains(word)) {
        bail!(
            "${name} is not read, and the coordinator would lack the security that it asks for; \
             remove it, and put the keys for that into your mounted zoo.cfg, or without one into \
             ZOO_CFG_EXTRA"
        );
    }
    Ok(())
}

/// All data of a member is in its `dataLogDir`, which may thus be either directory of any image.
fn choose_dirs<'a>(given: &'a ZooSettings, environment: &Environment) -> ZooKeeperDirs<'a> {
    let [official, confluent, bitnami, _] = COORDINATOR_DIRS;
    let mut own = if environment.contains_key("ZOOKEEPER_CLIENT_PORT") {
        confluent
    } else if environment.contains_key("ALLOW_ANONYMOUS_LOGIN") {
        bitnami
    } else {
        official
    };
    let mut others = &COORDINATOR_DIRS[..];
    if let Some(data_dir) = given.get("dataDir") {
        (own.data_dir, others) = (data_dir, &[]);
    }
    let pairs = [own].into_iter().chain(others.iter().copied());
    let choices: Vec<_> = pairs
        .flat_map(|pair| [pair, ZooKeeperDirs { data_log_dir: pair.data_dir, ..pair }])
        .collect();
    let dirs: Vec<_> =
        choices.iter().map(|pair| Path::new(pair.data_log_dir).join("ottla")).collect();
    choices[data_dirs::choose(ServerKind::Coordinator, &dirs)]
}

/// What the images do where nothing is `given`: they serve anyone, on all addresses.
fn defaults(given: &ZooSettings, id: &str, environment: &Environment) -> ZooSettings {
    let is_set = |name: &str| environment.contains_key(name);
    let ZooKeeperDirs { data_dir, data_log_dir } = choose_dirs(given, environment);
    let own_line = given.get(&format!("server.{id}"));
    let own_client = own_line.and_then(|line| line.split_once(';')).map(|(_, client)| client);
    let is_dynamic = given.contains_key("dynamicConfigFile");
    let has_port = own_client.is_some() || is_dynamic || given.contains_key("secureClientPort");
    let is_open = environment.get("ALLOW_ANONYMOUS_LOGIN").is_none_or(|value| is_yes(value));
    let defaults = [
        ("clientPort", "2181", !has_port),
        ("clientPortAddress", "0.0.0.0", !own_client.is_some_and(|client| client.contains(':'))),
        ("secureClientPortAddress", "0.0.0.0", given.contains_key("secureClientPort")),
        ("dataDir", data_dir, true),
        ("dataLogDir", data_log_dir, !given.contains_key("dataDir") || is_set("ZOO_DATA_DIR")),
        ("tickTime", "2000", true),
        ("ottla.insecure.listeners", if is_open { "CLIENT,PEER" } else { "" }, true),
    ];
    let defaults = defaults.into_iter().filter(|(key, _, fits)| *fits && !given.contains_key(*key));
    defaults.map(|(key, value, _)| (key.to_owned(), value.to_owned())).collect()
}

#[cfg(test)]
mod tests {
    use super::super::environment_of;
    use super::*;

    fn read(variables: &str) -> anyhow::Result<Member> {
        Member::read(&environment_of(&format!("ZOO_CONF_DIR=/dev/null\n{variables}")))
    }

    #[test]
    fn a_broker_that_mentions_zookeeper_stays_a_broker() {
        for (variables, expected) in [
            ("ZOO_MY_ID=1", true),
            ("ZOOKEEPER_CLIENT_PORT=2181\nKAFKA_OPTS=-Dx=y", true),
            ("ZOO_MY_ID=1\nKAFKA_ZOOKEEPER_CONNECT=zoo:2181", false),
            ("ZOO_SERVICE_HOST=192.0.2.1\nZOO_PORT=tcp://192.0.2.1:2181", false),
            ("", false),
        ] {
            assert_eq!(is_meant(&environment_of(variables)), expected, "{variables}");
        }
    }

    #[test]
    fn the_servers_of_all_images_are_read() {
        for servers in [
            "ZOO_SERVERS=server.1=a:1:2 server.2=b:1:2",
            "ZOOKEEPER_SERVERS=a:1:2;b:1:2",
            "ZOO_SERVERS=b:1:2::2,a:1:2::1",
        ] {
            let properties = read(servers).unwrap().properties;
            assert!(properties.contains(&"-Dzookeeper.server.2=b:1:2".to_owned()), "{servers}");
        }
    }

    #[test]
    fn a_refusal_of_anonymous_clients_opens_no_listener() {
        let opens = |variables| read(variables).unwrap().properties.concat().contains("CLIENT");
        assert!(opens("ALLOW_ANONYMOUS_LOGIN=yes") && !opens("ALLOW_ANONYMOUS_LOGIN=no"));
    }

    #[test]
    fn an_address_for_clients_is_kept() {
        let properties = read("ZOO_SERVERS=server.1=a:1:2;127.0.0.1:3").unwrap().properties;
        assert!(!properties.concat().contains("clientPort"), "{properties:?}");
    }

    #[test]
    fn the_status_is_asked_where_the_member_listens() {
        for (variables, expected) in [
            ("", Some("localhost:2181")),
            ("ZOO_PORT_NUMBER=2182", Some("localhost:2182")),
            ("ZOO_SERVERS=server.1=a:1:2;3", Some("localhost:3")),
            ("ZOO_SERVERS=server.1=a:1:2;a:3", Some("a:3")),
            ("OTTLA_COORDINATOR_LISTEN=0.0.0.0:4", Some("localhost:4")),
            ("ZOO_CFG_EXTRA=secureClientPort=5", None),
        ] {
            assert_eq!(read(variables).unwrap().client_address.as_deref(), expected, "{variables}");
        }
    }

    #[test]
    fn unknown_keys_are_left_out_unless_they_may_ask_for_security() {
        let member = read("ZOO_CFG_EXTRA=peerPort=2888 sslQourum=true").unwrap();
        assert_eq!(member.unused, ["peerPort"]);
        assert!(member.properties.concat().contains("sslQourum"));
    }

    #[test]
    fn unknown_variables_are_named_and_those_of_security_refused() {
        let member = read("ZOO_LOG4J_PROP=INFO\nZOO_ENABLE_AUTH=no").unwrap();
        assert_eq!(member.unused, ["$ZOO_ENABLE_AUTH", "$ZOO_LOG4J_PROP"]);
        assert!(read("ZOO_ENABLE_AUTH=yes").is_err());
        let conf = tempfile::tempdir().unwrap();
        std::fs::write(conf.path().join("zoo.cfg"), "").unwrap();
        let beside_a_file = format!("ZOO_CONF_DIR={}\nZOO_ENABLE_AUTH=", conf.path().display());
        assert!(read(&format!("{beside_a_file}no")).is_ok());
        assert!(read(&format!("{beside_a_file}yes")).is_err());
        let extra = "no\nZOO_CFG_EXTRA=sessionRequireClientSASLAuth=true";
        assert!(read(&format!("{beside_a_file}{extra}")).is_err());
    }
}
