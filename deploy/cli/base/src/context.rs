//! The global flags, the connection to the cluster, and the runtime of each command. The profile is
//! the file of client properties that applies without --command-config.

use std::future::Future;
use std::path::PathBuf;
use std::pin::{Pin, pin};
use std::sync::Arc;

use clap::Args;
use ottla_client::admin::Admin;
use ottla_client::cluster::{Cluster, ClusterOptions};
use ottla_common::kafka_client::ClientError;

use crate::output::{Output, refuse};
use crate::properties::Properties;

#[derive(Args, Debug)]
#[command(next_help_heading = "Global options")]
pub struct GlobalArguments {
    /// Brokers to connect to first: HOST:PORT,HOST:PORT…
    /// [default: $OTTLA_BOOTSTRAP_SERVER, or 127.0.0.1:9092]
    #[arg(short, long, global = true, value_name = "ADDRESSES")]
    bootstrap_server: Option<String>,
    /// Coordinator members to connect to: HOST:PORT,HOST:PORT…
    /// [default: $OTTLA_COORDINATORS, or 127.0.0.1:2181]
    // Clap must not read the variable: it would pass it to the flag of this name that `ottla dev`
    // has, which is a number.
    #[arg(short, long, global = true, value_name = "ADDRESSES")]
    coordinators: Option<String>,
    /// Client properties, Java's or librdkafka's: TLS, login, bootstrap.servers,
    /// coordinator.connect [default: $OTTLA_COMMAND_CONFIG, or ~/.config/ottla/client.properties if
    /// it exists]
    #[arg(long, global = true, value_name = "FILE")]
    command_config: Option<PathBuf>,
    /// Print JSON, one object per line
    #[arg(long, global = true)]
    json: bool,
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
        refuse("--command-config", self.command_config.is_some(), "this command is not a client")
    }

    pub fn output(&self) -> Output {
        Output { json: self.json }
    }
}

#[derive(Clone, Debug)]
pub struct Context {
    pub bootstrap_servers: Vec<String>,
    pub coordinators: Vec<String>,
    pub output: Output,
    /// From --command-config or the profile; empty without either.
    pub properties: Arc<Properties>,
    /// The file of `properties`, if the command line does not name it.
    profile: Option<PathBuf>,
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
    /// Reads the client properties. Addresses come from the first of: their flag, the file of
    /// --command-config, their environment variable, the profile.
    pub fn new(arguments: &GlobalArguments) -> anyhow::Result<Self> {
        let profile = if arguments.command_config.is_some() { None } else { profile() };
        let file = arguments.command_config.as_deref().or(profile.as_deref());
        let properties = Properties::new(file, [])?;
        let chosen = |flag: &Option<String>, key: &str, variable: &str, port| {
            let (in_file, in_variable) = (properties.get(key), std::env::var(variable).ok());
            let found = match profile {
                Some(_) => in_variable.or(in_file),
                None => in_file.or(in_variable),
            };
            addresses(flag.clone().or(found).as_deref().unwrap_or("127.0.0.1"), port)
        };
        let GlobalArguments { bootstrap_server, coordinators, .. } = arguments;
        let bootstrap_servers =
            chosen(bootstrap_server, "bootstrap.servers", "OTTLA_BOOTSTRAP_SERVER", 9092);
        let coordinators = chosen(coordinators, "coordinator.connect", "OTTLA_COORDINATORS", 2181);
        let (output, properties) = (arguments.output(), Arc::new(properties));
        Ok(Self { bootstrap_servers, coordinators, output, properties, profile })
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

    async fn connect(&self, defaults: ClusterOptions) -> anyhow::Result<Cluster> {
        let connected = async {
            let options = self.properties.cluster_options(defaults)?;
            // The list names keys that count as used besides those of the client: none here.
            self.properties.warn_of_unused(&[]);
            connect(&self.bootstrap_servers, options).await
        };
        // A profile is easy to forget.
        connected.await.map_err(|error| match &self.profile {
            Some(profile) => error.context(format!("with the profile {}", profile.display())),
            None => error,
        })
    }
}

/// The file of client properties that applies without --command-config. An empty
/// OTTLA_COMMAND_CONFIG turns it off.
fn profile() -> Option<PathBuf> {
    let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty());
    if std::env::var_os("OTTLA_COMMAND_CONFIG").is_some() {
        return variable("OTTLA_COMMAND_CONFIG").map(PathBuf::from);
    }
    let in_home = || Some(PathBuf::from(variable("HOME")?).join(".config"));
    let folder = variable("XDG_CONFIG_HOME").map(PathBuf::from).or_else(in_home)?;
    Some(folder.join("ottla/client.properties")).filter(|file| file.exists())
}

/// How commands connect to a cluster.
pub(crate) fn cluster_options() -> ClusterOptions {
    let mut options = ClusterOptions::default();
    options.client.client_id = "ottla-cli".to_owned();
    options
}

/// Connects to the cluster that these brokers belong to.
pub async fn connect(
    bootstrap_servers: &[String],
    options: ClusterOptions,
) -> anyhow::Result<Cluster> {
    if let Some(exposure) = options.client.security.exposure(bootstrap_servers) {
        eprintln!("Warning: {exposure}");
    }
    let has_login = options.client.security.sasl.is_some();
    Cluster::connect(bootstrap_servers, options).await.map_err(|error| match error {
        ClientError::NoBootstrapServer { reason } => anyhow::anyhow!(
            "{reason} (--bootstrap-server names other addresses, \"ottla dev\" starts a cluster)"
        ),
        // A listener with SASL answers ApiVersions, and closes the connection at the next request.
        error @ ClientError::Disconnected { api: "Metadata", .. } if !has_login => anyhow::anyhow!(
            "{error} (if the listener requires a login, --command-config names a file with \
             security.protocol=SASL_SSL or SASL_PLAINTEXT, a user and a password)"
        ),
        error => error.into(),
    })
}

/// Splits a list of addresses, and adds the default port where it is missing.
pub fn addresses(list: &str, port: u16) -> Vec<String> {
    let parts = list.split(',').map(str::trim).filter(|part| !part.is_empty());
    parts
        .map(|part| {
            let has_port = part
                .rsplit_once(':')
                .is_some_and(|(host, port)| port.parse::<u16>().is_ok() && !host.ends_with(':'));
            if has_port { part.to_owned() } else { format!("{part}:{port}") }
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_get_the_default_port() {
        let got = addresses("one, two:1,[::1],[::1]:2,", 9092);
        assert_eq!(got, ["one:9092", "two:1", "[::1]:9092", "[::1]:2"]);
    }
}
