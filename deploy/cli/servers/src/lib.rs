//! The servers of `ottla dev`: coordinators and brokers in one process.
//!
//! Async functions are compiled in the crate that awaits them. This crate is optimized, and [`run`]
//! is neither async nor generic, so that no code of the servers is compiled with the command line.

pub mod container;
mod dev_bucket;

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use ottla_broker::broker::{Broker, RunningBroker};
use ottla_broker::error::Error as BrokerError;
use ottla_broker::serve::{block_on, until_stopped};
use ottla_cli_records::output::misuse;
use ottla_common::config::{Settings, Source};
use ottla_common::container::health::HealthSocket;
use ottla_common::container::{ServerKind, data_dirs};
use ottla_common::logging;
use ottla_common::logging::LogFormat;
use ottla_common::net::{SERVERS_PORTS, free_ports};
use ottla_common::process::freed_memory;
use ottla_common::process::optimization::warn_if_unoptimized;
use ottla_common::shutdown::{Shutdown, signalled};
use ottla_common::types::MemberId;
use ottla_coordinator::config::members::ConfiguredMember;
use ottla_coordinator::server::{
    Config as CoordinatorConfig, Error as ServerError, RunningServer, Server,
};
use ottla_metadata::config::broker::{BrokerConfig, Variables, environment};

/// How long the coordinator members may take to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// Where clients expect a schema registry.
pub const REGISTRY_PORT: u16 = 8081;

/// Names the settings of this command in errors.
const ORIGIN: &str = "ottla dev";

/// The flags of `ottla dev`, which describes them.
pub struct DevOptions {
    pub dir: PathBuf,
    pub port: u16,
    pub coordinator_port: u16,
    pub http_port: u16,
    pub registry: DevRegistry,
    pub coordinators: u16,
    pub brokers: u16,
    pub config: Vec<String>,
    pub security: Option<SecurityProperties>,
    pub bucket: Option<String>,
    /// Whether to restore the bucket's cluster into a new data folder.
    pub restores: bool,
}

/// Where the first broker serves the schema registry. The others choose free ports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DevRegistry {
    Off,
    /// [`REGISTRY_PORT`], or a free port if that is taken.
    Usual,
    /// 0 chooses a free port.
    Port(u16),
}

/// The texts of the properties that turn on TLS, logins and ACLs.
pub struct SecurityProperties {
    pub coordinator: String,
    pub broker: String,
}

/// Where the running servers listen.
#[derive(Default)]
pub struct DevAddresses {
    /// All members, separated by commas.
    pub coordinator: String,
    /// The URL of the first member's metrics.
    pub metrics: Option<String>,
    pub brokers: BTreeMap<i32, String>,
    /// The brokers' `SASL_SSL` listeners.
    pub secure_brokers: Vec<String>,
    pub broker_metrics: Vec<String>,
    /// The URL of the first broker's schema registry.
    pub registry: Option<String>,
    pub restored: Option<ottla_bucket::restore::cluster::RestoreReport>,
}

/// Called once, when all servers have started.
pub type OnReady<'a> = &'a dyn Fn(DevAddresses) -> anyhow::Result<()>;

/// Runs the cluster until SIGINT or SIGTERM, or until a server fails.
pub fn run(options: &DevOptions, on_ready: OnReady<'_>) -> anyhow::Result<()> {
    freed_memory::keep_returning();
    logging::start(LogFormat::Text, "warn")?;
    warn_if_unoptimized();
    data_dirs::log(ServerKind::Broker, &[std::path::absolute(&options.dir)?]);
    block_on(Box::pin(serve(options, on_ready)))
}

async fn serve(options: &DevOptions, on_ready: OnReady<'_>) -> anyhow::Result<()> {
    let health = HealthSocket::open(ServerKind::Broker);
    let coordinator_shutdown = Shutdown::new();
    let coordinators = start_coordinators(options, &coordinator_shutdown).await?;
    let addresses = coordinators
        .iter()
        .map(|member| member.secure_address.unwrap_or(member.client_address).to_string());
    let coordinator_address = addresses.collect::<Vec<_>>().join(",");
    let http_address = coordinators.first().and_then(|member| member.http_address);
    let mut brokers = Vec::new();
    let first = broker_config(options, 1, &coordinator_address, None)?;
    let restored = dev_bucket::prepare(options, &first).await?;
    let needed =
        restored.iter().flat_map(|it| &it.brokers).filter_map(|id| u16::try_from(*id).ok());
    for id in 1..=needed.fold(broker_count(options), u16::max) {
        brokers.push(start_broker(options, id, &coordinator_address).await?);
    }
    let signalled = signalled();
    if let Some(broker) = brokers.first() {
        broker.report_health(&health);
    }
    let secure = brokers.iter().filter_map(|broker| broker.addresses.get("SASL_SSL"));
    on_ready(DevAddresses {
        coordinator: coordinator_address,
        metrics: http_address.map(|address| format!("http://{address}/metrics")),
        brokers: brokers.iter().flat_map(addresses_of).collect(),
        secure_brokers: secure.map(ToString::to_string).collect(),
        broker_metrics: brokers.iter().filter_map(metrics_of).collect(),
        registry: brokers.first().and_then(|broker| broker.registry_url.clone()),
        restored,
    })?;
    let stopped = async {
        tokio::select! {
            signal = signalled => Ok(signal?),
            // Before `finish` below, only a failed member gives this signal.
            () = coordinator_shutdown.stopped() => {
                anyhow::bail!("the coordinator has failed; see the log above")
            }
        }
    };
    // Brokers first: to hand over their leaderships, they need the coordinators.
    let outcome = until_stopped(brokers, Box::pin(stopped)).await;
    coordinator_shutdown.finish(STOP_TIMEOUT).await;
    outcome?;
    Ok(coordinator_shutdown.panics().check()?)
}

async fn start_broker(
    options: &DevOptions,
    id: u16,
    coordinator_address: &str,
) -> anyhow::Result<RunningBroker> {
    let mut registry_port = match options.registry {
        DevRegistry::Off => None,
        DevRegistry::Usual if id == 1 => Some(REGISTRY_PORT),
        DevRegistry::Port(port) if id == 1 => Some(port),
        _ => Some(0),
    };
    loop {
        let config = broker_config(options, id, coordinator_address, registry_port)?;
        // A broker binds its ports before it does anything else.
        let error = match Broker::start(config, Shutdown::new()).await {
            Ok(broker) => return Ok(broker),
            Err(error) => error,
        };
        let is_of_registry = matches!(error, BrokerError::RegistryListen(_));
        if !is_of_registry || options.registry != DevRegistry::Usual || registry_port == Some(0) {
            let flag = if is_of_registry { "--registry-port" } else { "--port" };
            return Err(startup_error(&format!("broker {id}"), flag, error));
        }
        registry_port = Some(0);
    }
}

/// The message for a server that does not start. Names `port_flag` if the server's port is taken.
pub fn startup_error(
    server: &str,
    port_flag: &str,
    error: impl Into<anyhow::Error>,
) -> anyhow::Error {
    let error = error.into();
    let causes = error.chain().filter_map(|cause| cause.downcast_ref::<std::io::Error>());
    // `chain` skips this I/O error, because `ServerError::Io` is transparent.
    let skipped = match error.downcast_ref::<ServerError>() {
        Some(ServerError::Io(skipped)) => Some(skipped),
        _ => None,
    };
    let advice = match causes.chain(skipped).any(|cause| cause.kind() == ErrorKind::AddrInUse) {
        true => format!(" (is another cluster running? {port_flag} chooses another port)"),
        false => String::new(),
    };
    // The outermost message of the servers' errors contains all causes.
    anyhow::anyhow!("cannot start {server}: {error}{advice}")
}

/// The number of brokers to start: never fewer than the data folder has, because each may hold
/// replicas that the others lack.
fn broker_count(options: &DevOptions) -> u16 {
    let known = highest_number(&options.dir, "broker-");
    if known > options.brokers {
        eprintln!("Starting {known} brokers, as many as {} has", options.dir.display());
    }
    known.max(options.brokers)
}

/// The number of coordinator members to start. An existing ensemble keeps its size: a flag cannot
/// change its membership.
fn coordinator_count(options: &DevOptions) -> u16 {
    let wanted = options.coordinators;
    let known = match highest_number(&options.dir, "coordinator-") {
        // A single member has no number.
        0 if options.dir.join("coordinator").exists() => 1,
        known => known,
    };
    if known == 0 || known == wanted {
        return wanted;
    }
    eprintln!("Starting {known} coordinator members, as many as {} has", options.dir.display());
    known
}

/// The highest number after `prefix` in the names of the folders in `dir`; 0 if there is none.
fn highest_number(dir: &Path, prefix: &str) -> u16 {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    let numbers = names.filter_map(|name| name.strip_prefix(prefix)?.parse().ok());
    numbers.max().unwrap_or(0)
}

/// The addresses at which the coordinator members reach each other. Their ports are chosen once and
/// kept in a file, because the ensemble remembers them. They lie outside of the range for outgoing
/// connections, so that they stay free while the cluster is down.
fn peer_addresses(dir: &Path, count: u16) -> anyhow::Result<Vec<String>> {
    let file = dir.join("coordinator-peers");
    let known = std::fs::read_to_string(&file).unwrap_or_default();
    let mut addresses: Vec<String> = known.lines().map(str::to_owned).collect();
    let missing = count.saturating_sub(u16::try_from(addresses.len()).unwrap_or(u16::MAX));
    if missing > 0 {
        let first = free_ports(missing, fastrand::u16(SERVERS_PORTS))?;
        addresses.extend((first..first + missing).map(|port| format!("127.0.0.1:{port}")));
    }
    std::fs::create_dir_all(dir)?;
    std::fs::write(&file, addresses.join("\n"))?;
    addresses.truncate(count.into());
    Ok(addresses)
}

pub async fn start_coordinators(
    options: &DevOptions,
    coordinator_shutdown: &Shutdown,
) -> anyhow::Result<Vec<RunningServer>> {
    let count = coordinator_count(options);
    let mut members = BTreeMap::new();
    if count > 1 {
        for (id, peer_address) in (1..).zip(peer_addresses(&options.dir, count)?) {
            let member = ConfiguredMember { peer_address, ..ConfiguredMember::default() };
            members.insert(MemberId(id), member);
        }
    }
    let mut running = Vec::new();
    for id in 1..=count {
        let config = coordinator_config(options, id, &members)?;
        let server = Server::start(config, coordinator_shutdown.clone()).await;
        let server = server.map_err(|error| {
            startup_error(&format!("coordinator member {id}"), "--coordinator-port", error)
        });
        running.push(server?);
    }
    Ok(running)
}

/// `members` is empty if there is only one member, which needs no peer address.
fn coordinator_config(
    options: &DevOptions,
    id: u16,
    members: &BTreeMap<MemberId, ConfiguredMember>,
) -> anyhow::Result<CoordinatorConfig> {
    let port = port_of("coordinator member", id, "--coordinator-port", options.coordinator_port)?;
    let is_single = members.is_empty();
    let name = if is_single { "coordinator".to_owned() } else { format!("coordinator-{id}") };
    let (dir, address) = (options.dir.join(name), format!("127.0.0.1:{port}"));
    let mut config = match &options.security {
        Some(security) => {
            let mut settings = Settings::new();
            settings.add_properties(ORIGIN, &security.coordinator)?;
            for (key, value) in [("data.dir", path_text(&dir)?), ("tls.listen", address)] {
                settings.set(key.to_owned(), value, Source::File, ORIGIN.to_owned());
            }
            CoordinatorConfig::from_settings(&settings)?
        }
        None => CoordinatorConfig { listen: address, ..CoordinatorConfig::new(dir) },
    };
    config.member_id = MemberId(u64::from(id));
    if id == 1 {
        config.http_listen = Some(format!("127.0.0.1:{}", options.http_port));
    }
    if let Some(own) = members.get(&config.member_id) {
        config.ensemble.peer_listen = own.peer_address.clone();
    }
    config.ensemble.members = members.clone();
    Ok(config)
}

/// The port of server `id`, counted from 1, if the first server has the port `first`. 0 lets the
/// system choose.
pub fn port_of(server: &str, id: u16, flag: &str, first: u16) -> anyhow::Result<u16> {
    if first == 0 {
        return Ok(0);
    }
    let port = first.checked_add(id - 1);
    port.ok_or_else(|| misuse(format!("{flag} {first} leaves no port for {server} {id}")))
}

fn broker_config(
    options: &DevOptions,
    id: u16,
    coordinator_address: &str,
    registry_port: Option<u16>,
) -> anyhow::Result<BrokerConfig> {
    let port = port_of("broker", id, "--port", options.port)?;
    let mut settings = Settings::new();
    let dir = options.dir.join(format!("broker-{id}"));
    if let Some(security) = &options.security {
        settings.add_properties(ORIGIN, &security.broker)?;
    }
    let protocol = if options.security.is_some() { "SASL_SSL" } else { "PLAINTEXT" };
    let defaults = [
        ("node.id", id.to_string()),
        ("log.dirs", path_text(&dir)?),
        ("listeners", format!("{protocol}://127.0.0.1:{port}")),
        ("coordinator.connect", coordinator_address.to_owned()),
        ("http.listen", "127.0.0.1:0".to_owned()),
    ];
    let registry =
        registry_port.map(|port| ("schema.registry.listen", format!("127.0.0.1:{port}")));
    // Kafka's 30 seconds would be long for somebody who watches.
    let interval = ("remote.log.manager.task.interval.ms", "1000".to_owned());
    let bucket = options.bucket.clone().map(|url| [("bucket.url", url), interval]);
    for (key, value) in defaults.into_iter().chain(registry).chain(bucket.into_iter().flatten()) {
        // As if from a file, so that --config can override them.
        settings.set(key.to_owned(), value, Source::File, ORIGIN.to_owned());
    }
    for property in &options.config {
        settings.add_flag("--config", property)?;
    }
    // Variables rank lowest here: those meant for another broker must not lead to its data.
    let (mut variables, mut ours) = (Variables::read(&environment()), Settings::new());
    ours.add_environment("OTTLA_BROKER_", std::env::vars_os())?;
    variables.override_by(&ours);
    Ok(variables.below(&settings)?)
}

fn path_text(path: &Path) -> anyhow::Result<String> {
    let text = path.to_str().with_context(|| format!("{} is not UTF-8", path.display()))?;
    Ok(text.to_owned())
}

fn addresses_of(broker: &RunningBroker) -> Vec<(i32, String)> {
    let id = broker.broker_id.0;
    broker.addresses.values().map(|address| (id, address.to_string())).collect()
}

fn metrics_of(broker: &RunningBroker) -> Option<String> {
    Some(format!("http://{}/metrics", broker.http_address?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_with_three_brokers_starts_three() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["broker-1", "broker-3", "broker-x", "coordinator"] {
            std::fs::create_dir(dir.path().join(name)).unwrap();
        }
        assert_eq!(highest_number(dir.path(), "broker-"), 3);
        assert_eq!(highest_number(dir.path(), "coordinator-"), 0);
    }

    #[test]
    fn only_a_taken_port_gets_advice_about_ports() {
        let text = |kind, words: &str| {
            let error = BrokerError::Listen(std::io::Error::new(kind, words));
            startup_error("broker 1", "--port", error).to_string()
        };
        let taken = text(ErrorKind::AddrInUse, "cannot listen on 127.0.0.1:9092: taken");
        assert!(taken.starts_with("cannot start broker 1: cannot listen on 127.0.0.1:9092"));
        assert!(taken.contains("--port chooses another port"));
        assert!(!text(ErrorKind::PermissionDenied, "no").contains("--port"));
        let taken = ServerError::Io(ErrorKind::AddrInUse.into());
        let taken = startup_error("coordinator member 1", "--coordinator-port", taken).to_string();
        assert!(taken.contains("--coordinator-port chooses another port"), "{taken}");
    }

    #[test]
    fn members_keep_the_ports_at_which_they_know_each_other() {
        let dir = tempfile::tempdir().unwrap();
        let three = peer_addresses(dir.path(), 3).unwrap();
        let ports = three.iter().map(|address| address.strip_prefix("127.0.0.1:").unwrap());
        let ports: Vec<u16> = ports.map(|port| port.parse().unwrap()).collect();
        assert!(ports.iter().all(|port| SERVERS_PORTS.contains(port)), "{ports:?}");
        let five = peer_addresses(dir.path(), 5).unwrap();
        assert_eq!((five.len(), &five[..3]), (5, &three[..]));
        assert_eq!(peer_addresses(dir.path(), 3).unwrap(), three);
    }
}
