//! Makes the configs of a container that stands in for Kafka: the defaults of Kafka's images, the
//! listeners that are open to the network, and the built-in coordinator.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use ottla_common::config::{Settings, Source};
use ottla_common::container::{ServerKind, data_dirs};
use ottla_common::net::is_loopback_host;
use ottla_common::protected_mode;
use ottla_common::security_protocol::SecurityProtocol;
use ottla_common::tls::ClientAuth;
use ottla_coordinator::server::Config as CoordinatorConfig;
use ottla_metadata::config::broker::{BrokerConfig, Environment, Variables};
use ottla_metadata::config::listeners::protocol_of;

use super::{is_yes, own_settings};

/// Where Apache's and Bitnami's images look for a file of the user's. Variables override it.
const MOUNTED_FILES: [&str; 2] =
    ["/mnt/shared/config/server.properties", "/bitnami/kafka/config/server.properties"];

/// The built-in coordinator's folder. It is in a log directory, which is what compose files put on
/// a volume: logs are of no use without their metadata.
const COORDINATOR_FOLDER: &str = "coordinator";

/// The ID of a broker that has none in its settings, and is the only one of its cluster.
pub(super) const DEFAULT_ID: &str = "1";

const ID_KEYS: [&str; 2] = ["node.id", "broker.id"];

const LOG_DIR_KEYS: [&str; 2] = ["log.dirs", "log.dir"];

const VOTERS: &str = "controller.quorum.voters";

const SEPARATE_COORDINATORS: &str = "run this image with ZOO_MY_ID=1 as a service of its own, such \
    as \"coordinator\", and give each broker KAFKA_ZOOKEEPER_CONNECT=coordinator:2181";

pub(super) struct Servers {
    pub broker: BrokerConfig,
    /// `None` if the settings name coordinators.
    pub coordinator: Option<CoordinatorConfig>,
    /// `reserved.broker.max.id`, if the broker has no ID in its settings and may not be the only
    /// one of its cluster.
    pub generates_id_above: Option<i32>,
    /// The path at the end of `zookeeper.connect`, or `/`.
    pub zookeeper_path: String,
    /// The key that has set the log directories, and its variable or file.
    pub log_dirs_setting: String,
}

/// `default_id` applies if the settings have no ID.
pub(super) fn servers(environment: &Environment, default_id: &str) -> anyhow::Result<Servers> {
    let mut variables = Variables::read(environment);
    if let Some(file) = MOUNTED_FILES.map(Path::new).into_iter().find(|file| file.exists()) {
        variables.settings.add_file(file)?;
    }
    variables.override_by(&own_settings(environment, "OTTLA_BROKER_")?);
    let settings = &mut variables.settings;
    let mut of_coordinator = own_settings(environment, "OTTLA_COORDINATOR_")?;
    let is_built_in = has_built_in_coordinator(settings)?;
    let generates_id_above = if is_built_in { None } else { take_id_generation(settings)? };
    let connect = settings.text("zookeeper.connect", "");
    let path = connect.split_once('/').unwrap_or_default().1;
    let zookeeper_path = format!("/{}", path.trim().trim_end_matches('/'));
    let has_id = ID_KEYS.iter().any(|key| settings.get(key).is_some());
    ensure!(
        has_id || !is_built_in || settings.list(VOTERS, "").len() <= 1,
        "{VOTERS} names several controllers, so set KAFKA_NODE_ID to this one's ID"
    );
    set_default(settings, &ID_KEYS, default_id);
    let given =
        LOG_DIR_KEYS.iter().find_map(|key| Some(format!("{key} ({})", settings.get(key)?.place)));
    let log_dirs_setting = given.unwrap_or_else(|| "KAFKA_LOG_DIRS".to_owned());
    add_defaults(settings, environment, is_built_in);
    if is_built_in {
        add_ensemble(&mut of_coordinator, settings)?;
        let address = of_coordinator.text("listen", "127.0.0.1:2181");
        let address = match address.rsplit_once(':') {
            Some(("" | "0.0.0.0" | "[::]", port)) => format!("127.0.0.1:{port}"),
            _ => address,
        };
        set_default(settings, &["coordinator.connect"], &address);
    }
    let declared = declared_as_plaintext(&variables.config()?, &variables.settings, environment);
    if !declared.is_empty() {
        set_default(&mut variables.settings, &[protected_mode::KEY], &declared.join(","));
    }
    let mut broker = variables.config()?;
    let closed = closed_listeners(&broker);
    broker.warnings.extend(closed);
    if !is_built_in {
        let unused = of_coordinator.iter().map(|(_, setting)| {
            format!("{} has no effect: this container runs no coordinator", setting.place)
        });
        broker.warnings.extend(unused);
        return Ok(Servers {
            broker,
            coordinator: None,
            generates_id_above,
            zookeeper_path,
            log_dirs_setting,
        });
    }
    if of_coordinator.get("data.dir").is_none() {
        set_default(&mut of_coordinator, &["data.dir"], &coordinator_dir(&broker)?);
    }
    let coordinator = Some(CoordinatorConfig::from_settings(&of_coordinator)?);
    Ok(Servers { broker, coordinator, generates_id_above, zookeeper_path, log_dirs_setting })
}

/// If the settings have no ID, or Kafka's -1, removes the keys for generating one, which a broker
/// does not read, and returns the highest ID that is not generated.
fn take_id_generation(settings: &mut Settings) -> anyhow::Result<Option<i32>> {
    settings.retain(|key, setting| !ID_KEYS.contains(&key) || setting.value != "-1");
    if ID_KEYS.iter().any(|key| settings.get(key).is_some()) {
        return Ok(None);
    }
    let (enable, reserved) = ("broker.id.generation.enable", "reserved.broker.max.id");
    ensure!(settings.boolean(enable, true)?, "{enable} is false, so set KAFKA_BROKER_ID");
    let reserved_max = settings.number(reserved, 1_000, 0..=i32::MAX / 2)?;
    settings.retain(|key, _| key != enable && key != reserved);
    Ok(Some(reserved_max))
}

/// Sets the first of `keys`, unless any of them is set.
fn set_default(settings: &mut Settings, keys: &[&str], value: &str) {
    if keys.iter().all(|key| settings.get(key).is_none()) {
        let place = "the image's default".to_owned();
        settings.set(keys[0].to_owned(), value.to_owned(), Source::File, place);
    }
}

fn add_defaults(settings: &mut Settings, environment: &Environment, is_built_in: bool) {
    let is_bitnami = environment.keys().any(|name| name.starts_with("KAFKA_CFG_"));
    let mut dirs = data_dirs::BROKER_DIRS;
    if is_bitnami {
        dirs.sort_by_key(|dir| !dir.starts_with("/bitnami/"));
    }
    let chosen = dirs[data_dirs::choose(ServerKind::Broker, &dirs.map(PathBuf::from))];
    set_default(settings, &LOG_DIR_KEYS, chosen);
    if is_built_in && !is_bitnami {
        let older = ["advertised.host.name", "advertised.port", "host.name", "port"];
        let keys = [&["advertised.listeners", "listeners"][..], &older].concat();
        set_default(settings, &keys, "PLAINTEXT://localhost:9092");
    }
}

/// Fails for the nodes of a cluster with separate KRaft controllers: a broker would wait for ever.
fn has_built_in_coordinator(settings: &Settings) -> anyhow::Result<bool> {
    let roles = settings.list("process.roles", "broker,controller");
    let has = |role: &str| roles.is_empty() || roles.iter().any(|other| other == role);
    let place = settings.get("process.roles").map_or("", |setting| setting.place.as_str());
    ensure!(
        has("broker") || !has("controller"),
        "{place}: Ottla has coordinators in place of separate KRaft controllers; \
         {SEPARATE_COORDINATORS}"
    );
    if ["coordinator.connect", "zookeeper.connect"].iter().any(|key| settings.get(key).is_some()) {
        return Ok(false);
    }
    ensure!(
        has("controller"),
        "{place}: a broker without the role controller needs coordinators; {SEPARATE_COORDINATORS}"
    );
    Ok(true)
}

/// Makes the built-in coordinators of several KRaft voters the members of one ensemble. Left alone,
/// each container would be a cluster of its own. Their peer ports leave the loopback interface, so
/// this needs a key.
fn add_ensemble(of_coordinator: &mut Settings, of_broker: &mut Settings) -> anyhow::Result<()> {
    let voters = of_broker.list(VOTERS, "");
    let Some(place) = of_broker.get(VOTERS).filter(|_| voters.len() > 1).map(|it| it.place.clone())
    else {
        let key = "controller.quorum.bootstrap.servers";
        ensure!(
            !voters.is_empty() || of_broker.list(key, "").len() <= 1,
            "{key} names several controllers, but not their IDs; set \
             KAFKA_CONTROLLER_QUORUM_VOTERS to ID@HOST:PORT of each"
        );
        return Ok(());
    };
    ensure!(
        !of_coordinator.text("peer.key", "").is_empty(),
        "{place} names {} controllers. The built-in coordinators connect to each other only with a \
         shared secret: give each of these containers the same OTTLA_COORDINATOR_PEER_KEY, such \
         as the output of \"openssl rand -base64 24\"",
        voters.len()
    );
    let id = of_broker.text("node.id", &of_broker.text("broker.id", ""));
    let own = voters.iter().find_map(|voter| voter.strip_prefix(&format!("{id}@")));
    let own = own.and_then(|address| address.rsplit_once(':'));
    let (_, port) = own.with_context(|| format!("{place}: expected {id}@HOST:PORT among them"))?;
    let members = voters.join(",").replace('@', "=");
    for (key, value) in [("id", id), ("members", members), ("peer.listen", format!(":{port}"))] {
        of_coordinator.set(key.to_owned(), value, Source::File, place.clone());
    }
    // It has an effect here, so the broker must not warn that it has none.
    of_broker.retain(|key, _| key != VOTERS);
    Ok(())
}

/// The PLAINTEXT listeners that Kafka's variables ask for. In Kafka's images they serve anyone.
fn declared_as_plaintext(
    config: &BrokerConfig,
    settings: &Settings,
    environment: &Environment,
) -> Vec<String> {
    let is_declared = match settings.get("listeners") {
        Some(listeners) => {
            listeners.place.starts_with("$KAFKA_") && listeners.place.ends_with("_LISTENERS")
        }
        // Bitnami's name for the default listener.
        None => environment.get("ALLOW_PLAINTEXT_LISTENER").is_some_and(|value| is_yes(value)),
    };
    let listeners = config.listeners.iter().filter(|_| is_declared);
    let plain = listeners.filter(|end| protocol_of(end) == SecurityProtocol::Plaintext);
    plain.map(|end| end.listener.clone()).collect()
}

/// A warning for each listener at which protected mode will refuse the host and other containers.
fn closed_listeners(config: &BrokerConfig) -> Vec<String> {
    let open = config.access.insecure_listeners.as_deref().unwrap_or_default();
    let mut warnings = Vec::new();
    for end in &config.listeners {
        let name = &end.listener;
        let client_auth = config.tls.get(name).map(|tls| tls.acceptor.client_auth);
        let has_login = protocol_of(end).has_sasl() || client_auth == Some(ClientAuth::Need);
        let is_open = open.iter().any(|other| other.eq_ignore_ascii_case(name));
        if !has_login && !is_open && !is_loopback_host(&end.host) {
            warnings.push(format!(
                "listener {name} has no authentication, so it serves only this container. To serve \
                 the host and other containers, add {name} to OTTLA_BROKER_INSECURE_LISTENERS"
            ));
        }
    }
    warnings
}

fn coordinator_dir(config: &BrokerConfig) -> anyhow::Result<String> {
    let mut folders = config.log_dirs.iter().map(|dir| dir.join(COORDINATOR_FOLDER));
    let existing = folders.clone().find(|folder| folder.exists());
    // Checked before anything is written: Kafka does not start with a strange folder in its data.
    let used = config.log_dirs.iter().find(|dir| dir.join("meta.properties").exists());
    if let (None, Some(used)) = (&existing, used) {
        bail!(
            "{} holds the data of Apache Kafka, or of a broker with coordinators elsewhere, and \
             was left unchanged; give this container an empty volume, or name its coordinators in \
             KAFKA_ZOOKEEPER_CONNECT",
            used.display()
        );
    }
    let folder = existing.or_else(|| folders.next()).context("there is no log directory")?;
    Ok(folder.display().to_string())
}

#[cfg(test)]
mod tests {
    use super::super::environment_of;
    use super::*;

    fn with(variables: &str) -> Result<Servers, String> {
        let dir = tempfile::tempdir().unwrap();
        let all = format!("KAFKA_LOG_DIRS={}\n{variables}", dir.path().display());
        servers(&environment_of(&all), DEFAULT_ID).map_err(|error| error.to_string())
    }

    #[test]
    fn only_listeners_that_kafkas_variables_declare_as_plaintext_are_opened() {
        let advertised = "KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://kafka:9092";
        let with_sasl = "KAFKA_LISTENERS=IN://:1,OUT://:2\nKAFKA_INTER_BROKER_LISTENER_NAME=IN\n\
            KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=IN:PLAINTEXT,OUT:SASL_PLAINTEXT\n\
            KAFKA_SASL_ENABLED_MECHANISMS=SCRAM-SHA-512";
        for (variables, open) in [
            ("", ""),
            ("KAFKA_PORT=9092", ""),
            ("ALLOW_PLAINTEXT_LISTENER=no", ""),
            ("ALLOW_PLAINTEXT_LISTENER=yes", "PLAINTEXT"),
            (advertised, "PLAINTEXT"),
            (with_sasl, "IN"),
            (&format!("{advertised}\nOTTLA_BROKER_INSECURE_LISTENERS="), ""),
            (&format!("{advertised}\nOTTLA_BROKER_LISTENERS=PLAINTEXT://:1"), ""),
        ] {
            let Servers { broker, coordinator, .. } = with(variables).unwrap();
            assert_eq!(broker.access.insecure_listeners.unwrap_or_default().concat(), open);
            let is_warned = broker.warnings.concat().contains("serves only this container");
            assert_eq!(is_warned, open.is_empty(), "{variables}");
            assert_eq!(coordinator.unwrap().listen, "127.0.0.1:2181");
        }
    }

    #[test]
    fn nodes_that_would_hang_or_form_clusters_of_their_own_are_refused() {
        for (variables, advice) in [
            ("KAFKA_PROCESS_ROLES=controller", "ZOO_MY_ID"),
            ("KAFKA_PROCESS_ROLES=broker", "KAFKA_ZOOKEEPER_CONNECT"),
            ("KAFKA_CONTROLLER_QUORUM_VOTERS=1@a:1,2@b:1", "set KAFKA_NODE_ID"),
            (
                "KAFKA_CONTROLLER_QUORUM_VOTERS=1@a:1,2@b:1\nKAFKA_NODE_ID=1",
                "OTTLA_COORDINATOR_PEER_KEY",
            ),
            ("KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS=a:1,b:1", "ID@HOST:PORT"),
            ("KAFKA_NUM_PARTITIONS=many", "$KAFKA_NUM_PARTITIONS"),
        ] {
            let error = with(variables).err().unwrap();
            assert!(error.contains(advice), "{variables}: {error}");
        }
        let separate = with("KAFKA_PROCESS_ROLES=broker\nKAFKA_ZOOKEEPER_CONNECT=zoo:2181");
        assert!(separate.unwrap().coordinator.is_none());
    }

    #[test]
    fn an_id_is_generated_only_for_a_broker_that_lacks_one_and_may_have_peers() {
        let above = |variables: &str| {
            let servers = with(&format!("KAFKA_ZOOKEEPER_CONNECT=zoo:2181\n{variables}"));
            servers.map(|servers| servers.generates_id_above)
        };
        assert_eq!(above(""), Ok(Some(1_000)));
        assert_eq!(above("KAFKA_BROKER_ID=-1\nKAFKA_RESERVED_BROKER_MAX_ID=5"), Ok(Some(5)));
        assert_eq!(above("KAFKA_BROKER_ID=1"), Ok(None));
        assert!(above("KAFKA_BROKER_ID_GENERATION_ENABLE=false").is_err());
        assert_eq!(with("").unwrap().generates_id_above, None);
    }

    #[test]
    fn a_volume_of_another_cluster_is_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("meta.properties"), "").unwrap();
        let variables = format!("KAFKA_LOG_DIRS={}", dir.path().display());
        assert!(with(&variables).err().unwrap().contains("left unchanged"));
        std::fs::create_dir(dir.path().join(COORDINATOR_FOLDER)).unwrap();
        assert!(with(&variables).is_ok());
    }
}
