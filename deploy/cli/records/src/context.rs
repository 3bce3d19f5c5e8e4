//! The global flags, the connection to the cluster, and the runtime of each command.

mod one_cluster;

use std::future::Future;
use std::path::PathBuf;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Args;
use ottla_client::admin::Admin;
use ottla_client::cluster::{Cluster, ClusterOptions};
use ottla_common::backoff::Backoff;
use ottla_common::kafka_client::ClientError;
use ottla_operations::why::CLI_CLIENT_ID;
use ottla_protocol::frame::FrameError;

use crate::output::{Output, misuse, refuse, warn_of};
use crate::profiles;
use crate::properties::{Properties, prepare_sign_on};
use crate::waiting::{announce, announced, watch};
use one_cluster::{Listed, Pair, Side};

#[derive(Args, Debug)]
#[command(next_help_heading = "Global options")]
pub struct GlobalArguments {
    /// Coordinators or brokers to ask first: HOST:PORT,HOST:PORT…
    /// [default: $OTTLA_BOOTSTRAP_SERVER, or 127.0.0.1:9092]
    #[arg(short, long, global = true, value_name = "ADDRESSES")]
    pub bootstrap_server: Option<String>,
    /// Coordinator members to connect to: HOST:PORT,HOST:PORT…
    /// [default: $OTTLA_COORDINATORS, or 127.0.0.1:2181]
    // Clap must not read the variable: it would pass it to the flag of this name that `ottla dev`
    // has, which is a number.
    #[arg(short, long, global = true, value_name = "ADDRESSES", value_parser = coordinator_list)]
    pub coordinators: Option<String>,
    /// Client properties, Java's or librdkafka's: TLS, credentials, bootstrap.servers,
    /// coordinator.connect [default: $OTTLA_COMMAND_CONFIG, or the current profile]
    #[arg(long, global = true, value_name = "FILE")]
    pub command_config: Option<PathBuf>,
    /// Take the client properties from this profile; see "ottla profiles" [default: $OTTLA_PROFILE]
    #[arg(long, global = true, value_name = "NAME", conflicts_with = "command_config")]
    pub profile: Option<String>,
    /// Print JSON, one object per line
    #[arg(long, global = true)]
    json: bool,
}

/// Other tools have `-c` for a config.
fn coordinator_list(text: &str) -> Result<String, String> {
    match text.contains('=') {
        true => Err("expected HOST:PORT; -c is --coordinators here, not --config".to_owned()),
        false => Ok(text.to_owned()),
    }
}

impl GlobalArguments {
    /// Fails if a global flag was given that has no effect on a broker.
    pub fn check_for_broker(&self) -> anyhow::Result<()> {
        let advice = "a broker finds its cluster through the coordinators (--coordinators)";
        refuse("--bootstrap-server", self.bootstrap_server.is_some(), advice)?;
        self.check_without_client()?;
        refuse("--json", self.json, "a server writes a log")
    }

    /// Fails if a global flag was given that has no effect on a coordinator member.
    pub fn check_for_coordinator(&self) -> anyhow::Result<()> {
        let advice = "--members names the members of the ensemble";
        refuse("--coordinators", self.coordinators.is_some(), advice)?;
        refuse("--bootstrap-server", self.bootstrap_server.is_some(), advice)?;
        self.check_without_client()?;
        refuse("--json", self.json, "set log.format=json in the file of --config")
    }

    /// Fails if --command-config was given to a command that is no client of a cluster.
    pub fn check_without_client(&self) -> anyhow::Result<()> {
        let advice = "this command is not a client";
        refuse("--command-config", self.command_config.is_some(), advice)?;
        refuse("--profile", self.profile.is_some(), advice)?;
        warn_of("--bootstrap-server", self.bootstrap_server.is_some(), advice);
        Ok(())
    }

    /// Warns of the flags for a cluster on a command that only works with files.
    pub fn local_output(&self) -> Output {
        for (flag, is_given) in [
            ("--bootstrap-server", self.bootstrap_server.is_some()),
            ("--coordinators", self.coordinators.is_some()),
            ("--command-config", self.command_config.is_some()),
            ("--profile", self.profile.is_some()),
        ] {
            warn_of(flag, is_given, "this command is not a client");
        }
        self.output()
    }

    fn cluster_flags(&self) -> String {
        let flags = [
            ("-b", self.bootstrap_server.clone()),
            ("-c", self.coordinators.clone().filter(|_| self.bootstrap_server.is_none())),
            ("--command-config", self.command_config.as_ref().map(|it| it.display().to_string())),
            ("--profile", self.profile.clone()),
        ];
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-:/@,".contains(c);
        let quoted = |value: String| match value.chars().all(is_plain) {
            true => value,
            false => format!("'{}'", value.replace('\'', r"'\''")),
        };
        let given = flags.into_iter().filter_map(|(flag, value)| Some((flag, quoted(value?))));
        given.flat_map(|(flag, value)| [format!(" {flag} "), value]).collect()
    }

    pub fn output(&self) -> Output {
        Output { json: self.json }
    }
}

#[derive(Clone, Debug)]
pub struct Context {
    /// Empty if the chosen file names only coordinators, and they cannot be asked for brokers.
    pub bootstrap_servers: Vec<String>,
    /// Empty if the chosen file names only brokers.
    pub coordinators: Vec<String>,
    pub output: Output,
    /// From --command-config or the profile; empty without either.
    pub properties: Arc<Properties>,
    /// The flags that have chosen the cluster, each after a space and quoted for a shell.
    pub cluster_flags: String,
    /// The file of `properties`, if the command line does not name it.
    profile: Option<PathBuf>,
    /// Where the addresses come from.
    origin: Pair,
    pub(crate) sources: AddressSources,
}

/// Which sources name brokers or coordinators.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AddressSources {
    pub has_flags: bool,
    pub has_variables: bool,
    pub has_file: bool,
    /// Whether the file was asked for, and so comes before the variables.
    pub is_file_named: bool,
}

/// Runs a command on its own runtime.
///
/// # Errors
/// Returns the command's errors. Fails if the system refuses threads.
pub fn block_on(command: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
    block_on_pinned(pin!(command))
}

/// Not generic, so that the runtime's loop is compiled once instead of for each command.
fn block_on_pinned(
    command: Pin<&mut dyn Future<Output = anyhow::Result<()>>>,
) -> anyhow::Result<()> {
    tokio::runtime::Builder::new_multi_thread().enable_all().build()?.block_on(command)
}

impl Context {
    /// Reads the client properties, and chooses the addresses as `Pair::choose` describes.
    pub fn new(arguments: &GlobalArguments) -> anyhow::Result<Self> {
        let GlobalArguments { bootstrap_server, coordinators, command_config, .. } = arguments;
        let name = arguments.profile.clone().or_else(profiles::in_environment);
        let profile = match (command_config, &name) {
            (Some(_), _) => None,
            (None, Some(name)) => profiles::named(name)?,
            (None, None) => profiles::usual()?,
        };
        let properties = Properties::new(command_config.as_deref().or(profile.as_deref()), [])?;
        let is_named = command_config.is_some() || name.is_some();
        let in_file =
            |key: &str| Some(Listed { list: properties.get(key)?, place: properties.place(key)? });
        let variable = |name: &str| {
            let list = std::env::var(name).ok().filter(|list| !list.is_empty())?;
            Some(Listed { list, place: format!("${name}") })
        };
        let flag = |list: &Option<String>, name: &str| {
            list.clone().map(|list| Listed { list, place: name.to_owned() })
        };
        let flags = Pair::new(
            flag(bootstrap_server, "--bootstrap-server"),
            flag(coordinators, "--coordinators"),
        );
        let variables =
            Pair::new(variable("OTTLA_BOOTSTRAP_SERVER"), variable("OTTLA_COORDINATORS"));
        let file = Pair::new(in_file("bootstrap.servers"), in_file("coordinator.connect"));
        // A profile for another cluster must not lead elsewhere by a misspelt key.
        let is_for_cluster = |file: &&PathBuf| !file.ends_with("client.properties");
        let is_usual = name.is_none() && std::env::var_os("OTTLA_COMMAND_CONFIG").is_none();
        if let Some(path) = profile.as_ref().filter(is_for_cluster)
            && (flags.is_empty() && file.is_empty())
            && (name.is_some() || is_usual && variables.is_empty())
        {
            properties.warn_of_unused(&[]);
            return Err(misuse(format!("{} has no line bootstrap.servers=…", path.display())));
        }
        let sources = AddressSources {
            has_flags: !flags.is_empty(),
            has_variables: !variables.is_empty(),
            has_file: !file.is_empty(),
            is_file_named: is_named,
        };
        let mut origin = Pair::choose(flags, variables, file, is_named);
        if asks_members(coordinators.is_some(), &properties) {
            origin.ask_members_for_brokers();
        }
        Ok(Self {
            bootstrap_servers: origin.addresses(Side::Brokers)?,
            coordinators: origin.addresses(Side::Coordinators)?,
            output: arguments.output(),
            properties: Arc::new(properties),
            cluster_flags: arguments.cluster_flags(),
            profile,
            origin,
            sources,
        })
    }

    /// The same context with other coordinator members.
    pub fn with_coordinators(&self, coordinators: Vec<String>) -> Self {
        Self { coordinators, ..self.clone() }
    }

    /// Connects to the cluster.
    pub async fn cluster(&self) -> anyhow::Result<Cluster> {
        self.connect(cluster_options()).await
    }

    /// Connects to the cluster as an administrator.
    pub async fn admin(&self) -> anyhow::Result<Admin> {
        Ok(Admin::new(self.cluster().await?))
    }

    /// Connects as a producer. Lets the brokers create missing topics.
    pub(crate) async fn cluster_for_producer(&self) -> anyhow::Result<Cluster> {
        self.connect(ClusterOptions { allow_auto_topic_creation: true, ..cluster_options() }).await
    }

    /// Brokers keep serving without their coordinators.
    fn with_other_way_in(&self, error: anyhow::Error) -> anyhow::Error {
        if !error.is::<Unreachable>() || self.bootstrap_servers != self.coordinators {
            return error;
        }
        anyhow::anyhow!(
            "cannot reach the coordinators at {} (the brokers may still run: name one with \
             --bootstrap-server HOST:PORT; \"ottla coordinator status\" shows why each fails)",
            self.coordinators.join(",")
        )
    }

    async fn connect(&self, defaults: ClusterOptions) -> anyhow::Result<Cluster> {
        let connected = async {
            self.require_brokers()?;
            let options = self.properties.cluster_options(defaults)?;
            // The list names keys that count as used besides those of the client: none here.
            self.properties.warn_of_unused(&[]);
            let cluster = connect(&self.bootstrap_servers, options).await;
            let cluster = cluster.map_err(|error| self.with_other_way_in(error))?;
            self.check_brokers(&cluster).await?;
            anyhow::Ok(cluster)
        };
        // A profile is easy to forget.
        connected.await.map_err(|error| match &self.profile {
            Some(profile) => error.context(format!("with the profile {}", profile.display())),
            None => error,
        })
    }
}

/// No bootstrap server takes a connection, for this reason.
#[derive(Debug, thiserror::Error)]
#[error(
    "{0} (--bootstrap-server names other brokers or coordinators, \"ottla dev\" starts a cluster)"
)]
struct Unreachable(String);

/// Whether a client that knows no broker can get the brokers from coordinators. With TLS or a
/// login, that needs a coordinator's port that has TLS exactly if the brokers do.
fn asks_members(has_flag: bool, properties: &Properties) -> bool {
    let protocol = properties.text("security.protocol", "PLAINTEXT").trim().to_ascii_uppercase();
    let members_have_tls =
        properties.text("coordinator.ssl.enable", "").trim().eq_ignore_ascii_case("true");
    let is_named = has_flag || properties.get("coordinator.connect").is_some();
    is_named && (protocol == "PLAINTEXT" || protocol.ends_with("SSL") == members_have_tls)
}

/// How commands connect to a cluster.
pub(crate) fn cluster_options() -> ClusterOptions {
    let mut options = ClusterOptions::default();
    options.client.client_id = CLI_CLIENT_ID.to_owned();
    options
}

/// Connects to the cluster that these brokers belong to.
pub async fn connect(
    bootstrap_servers: &[String],
    options: ClusterOptions,
) -> anyhow::Result<Cluster> {
    connect_within(bootstrap_servers, options, Duration::ZERO).await
}

/// Like [`connect`], but tries again for `timeout` while no broker can be reached.
pub(crate) async fn connect_within(
    bootstrap_servers: &[String],
    options: ClusterOptions,
    timeout: Duration,
) -> anyhow::Result<Cluster> {
    if let Some(exposure) = options.client.security.exposure(bootstrap_servers) {
        eprintln!("Warning: {exposure}");
    }
    let prepared = prepare_sign_on(&options.client.security);
    announced(|| "the identity provider".to_owned(), prepared).await?;
    let has_login = options.client.security.sasl.is_some();
    let subject = || format!("an answer from {}", bootstrap_servers.join(","));
    let started = Instant::now();
    let mut backoff = Backoff::new(options.retry_backoff_ms, options.retry_backoff_max_ms);
    let mut connected =
        announced(subject, Cluster::connect(bootstrap_servers, options.clone())).await;
    if let Err(ClientError::NoBootstrapServer { reason }) = &connected
        && started.elapsed() < timeout
    {
        announce(&format!("a broker, for up to {timeout:?}: {reason}"));
    }
    while matches!(connected, Err(ClientError::NoBootstrapServer { .. }))
        && let Some(left) = timeout.checked_sub(started.elapsed())
    {
        tokio::time::sleep(backoff.next_without_jitter().min(left)).await;
        connected = Cluster::connect(bootstrap_servers, options.clone()).await;
    }
    connected.inspect(|cluster| watch(cluster.clone())).map_err(|error| match error {
        ClientError::NoBootstrapServer { reason }
            if reason.ends_with(&FrameError::OtherProtocol("HTTP").to_string()) =>
        {
            anyhow::anyhow!("{reason} (--bootstrap-server takes a port of the brokers' listeners)")
        }
        ClientError::NoBootstrapServer { reason } if reason.contains("the ApiVersions request") => {
            anyhow::anyhow!(
                "{reason} (the servers' logs say why; a coordinator closes a connection that no \
                 broker takes, as while none is running)"
            )
        }
        ClientError::NoBootstrapServer { reason } => Unreachable(reason).into(),
        // A listener with SASL answers ApiVersions, and closes the connection at the next request.
        error @ ClientError::Disconnected { api: "Metadata", .. } if !has_login => anyhow::anyhow!(
            "{error} (if the listener requires authentication, --command-config names a file with \
             security.protocol=SASL_SSL or SASL_PLAINTEXT, a user and a password; a coordinator \
             also closes the connection if no broker runs)"
        ),
        error @ ClientError::Tls { .. } => {
            anyhow::anyhow!("{error} (--command-config names a file with such settings)")
        }
        error => error.into(),
    })
}

/// [`addresses`] of a list that a user has written at `place`.
pub fn checked_addresses(list: &str, port: u16, place: &str) -> anyhow::Result<Vec<String>> {
    let found = addresses(list, port);
    let is_foreign = |c: char| c.is_whitespace() || "\"'#;=".contains(c);
    if found.is_empty() || found.iter().any(|address| address.contains(is_foreign)) {
        return Err(misuse(format!(
            "{place}: expected HOST:PORT,HOST:PORT… without quotes or a comment, not {list:?}"
        )));
    }
    Ok(found)
}

/// Splits a list of addresses, leaves out protocols such as `PLAINTEXT://`, and adds the default
/// port where it is missing.
pub fn addresses(list: &str, port: u16) -> Vec<String> {
    let parts = list.split(',').map(str::trim).filter(|part| !part.is_empty());
    parts
        .map(|part| {
            let part = part.split_once("://").map_or(part, |(_, address)| address);
            let has_port = part
                .rsplit_once(':')
                .is_some_and(|(host, port)| port.parse::<u16>().is_ok() && !host.ends_with(':'));
            // Java takes an address without a host for this machine.
            let host = if has_port && part.rfind(':') == Some(0) { "localhost" } else { "" };
            if has_port { format!("{host}{part}") } else { format!("{part}:{port}") }
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_with_tls_asks_only_coordinators_with_tls() {
        let mut texts = vec!["coordinator.connect=one".to_owned()];
        assert!(asks_members(false, &Properties::new(None, &texts).unwrap()));
        texts.push("security.protocol=SASL_SSL".to_owned());
        assert!(!asks_members(true, &Properties::new(None, &texts).unwrap()));
        texts.push("coordinator.ssl.enable=true".to_owned());
        assert!(asks_members(false, &Properties::new(None, &texts).unwrap()));
    }

    #[test]
    fn addresses_get_the_default_port() {
        let got = addresses("one, PLAINTEXT://two:1,[::1],[::1]:2,:3,", 9092);
        assert_eq!(got, ["one:9092", "two:1", "[::1]:9092", "[::1]:2", "localhost:3"]);
    }
}
