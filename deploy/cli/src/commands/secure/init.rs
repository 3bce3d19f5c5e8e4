//! `ottla secure init`: writes all files that the servers and the administrator of a secure cluster
//! need.

use std::path::{Path, PathBuf};

use anyhow::ensure;
use clap::Args;
use ottla_common::quantities::count_of;
use serde_json::json;

use super::CommonFlags;
use super::authority::Holder;
use super::folder::{
    BROKER_FILE, CA_CERTIFICATE, CA_KEY, CLIENT_PROPERTIES, KCAT_PROPERTIES, SECRETS_EXTENSION,
    SERVER_KEY_STORE, SecureFolder, create, create_public,
};
use super::host::Host;
use super::separate::{Separated, separate, variable_path};
use super::texts::{ADMIN, Addresses, ClusterSecrets, path_value, shell_word};
use crate::files;
use crate::output::{Output, misuse};

const COORDINATOR_FILE: &str = "coordinator.properties";

#[derive(Args, Debug)]
pub(crate) struct InitArguments {
    #[command(flatten)]
    common: CommonFlags,
    /// The servers, by the names or IP addresses that clients use. Each runs a broker.
    #[arg(long, required = true, value_delimiter = ',', value_name = "HOST,…")]
    hosts: Vec<Host>,
    /// How many of the hosts, from the first on, also run a coordinator member
    /// [default: 3, or 1 with fewer than three hosts]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u8).range(1..=7))]
    members: Option<u8>,
    /// Run the coordinator members on these servers instead.
    #[arg(long, value_delimiter = ',', value_name = "HOST,…", conflicts_with = "members")]
    coordinator_hosts: Vec<Host>,
    /// The absolute path to which you will copy a server's directory on that server
    /// [default: DIR/servers/HOST]
    #[arg(long, value_name = "DIR")]
    install_dir: Option<PathBuf>,
    /// The absolute path of the data on each server [default: "data" in the server's directory]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// The brokers' port.
    #[arg(long, default_value_t = 9092, value_parser = clap::value_parser!(u16).range(1..))]
    port: u16,
    /// The coordinators' port for brokers and other clients.
    #[arg(long, default_value_t = 2181, value_parser = clap::value_parser!(u16).range(1..))]
    coordinator_port: u16,
    /// The coordinators' port for each other.
    #[arg(long, default_value_t = 2888, value_parser = clap::value_parser!(u16).range(1..))]
    peer_port: u16,
    /// Keep the servers' secrets out of their config files, in broker.secrets and
    /// coordinator.secrets beside them.
    #[arg(long)]
    separate_secrets: bool,
}

struct Plan<'a> {
    arguments: &'a InitArguments,
    folder: SecureFolder,
    /// The hosts of the coordinator members.
    members: &'a [Host],
    addresses: Addresses,
    secrets: ClusterSecrets,
}

pub(crate) fn run(output: Output, arguments: &InitArguments) -> anyhow::Result<()> {
    let plan = Plan::new(arguments)?;
    let expires = plan.write()?;
    if output.json {
        return output.value(&json!({
            "dir": plan.folder.root(),
            "user": ADMIN,
            "password": plan.secrets.admin_password.expose(),
            "bootstrap_servers": plan.addresses.brokers,
            "coordinators": plan.addresses.coordinators,
            "certificates_expire": expires,
        }));
    }
    output.line(plan.instructions(&expires))
}

impl<'a> Plan<'a> {
    /// Checks all that can be checked before the first file is written.
    fn new(arguments: &'a InitArguments) -> anyhow::Result<Self> {
        let InitArguments { hosts, coordinator_hosts, install_dir, data_dir, .. } = arguments;
        for (flag, hosts) in [("--hosts", hosts), ("--coordinator-hosts", coordinator_hosts)] {
            let mut numbered = hosts.iter().enumerate();
            if let Some((_, host)) = numbered.find(|(index, host)| hosts[..*index].contains(host)) {
                return Err(misuse(format!("{flag} names {host} twice")));
            }
        }
        let count = arguments.members.map_or(if hosts.len() < 3 { 1 } else { 3 }, usize::from);
        let Some(first_hosts) = hosts.get(..count) else {
            return Err(misuse(format!("--members {count} needs at least as many --hosts")));
        };
        let members = if coordinator_hosts.is_empty() { first_hosts } else { coordinator_hosts };
        let ports = [arguments.port, arguments.coordinator_port, arguments.peer_port];
        if ports[0] == ports[1] || ports[..2].contains(&ports[2]) {
            return Err(misuse("--port, --coordinator-port and --peer-port must differ"));
        }
        let folder = SecureFolder::new(&arguments.common.dir)?;
        for path in [install_dir, data_dir].into_iter().flatten().map(PathBuf::as_path) {
            if !path.is_absolute() {
                return Err(misuse(format!("{} is not an absolute path", path.display())));
            }
            // Refuses a path that would need escaping in a properties file.
            path_value(path)?;
        }
        path_value(folder.root())?;
        for host in hosts.iter().chain(members).filter(|_| arguments.separate_secrets) {
            variable_path(&install_dir.clone().unwrap_or_else(|| folder.server(host.as_str())))?;
        }
        let is_empty = folder.root().read_dir().map_or(true, |mut files| files.next().is_none());
        ensure!(
            is_empty,
            "{} is not empty, and nothing is overwritten: choose another --dir (\"ottla secure \
             add-broker\" adds a broker, \"ottla secure renew\" renews the certificates)",
            folder.root().display()
        );
        let list = |hosts: &[Host], port| {
            hosts.iter().map(|host| host.address(port)).collect::<Vec<_>>().join(",")
        };
        let addresses = Addresses {
            brokers: list(hosts, arguments.port),
            coordinators: list(members, arguments.coordinator_port),
        };
        Ok(Self { arguments, folder, members, addresses, secrets: ClusterSecrets::generate()? })
    }

    /// Returns the day on which the servers' certificates expire.
    fn write(&self) -> anyhow::Result<String> {
        let Self { folder, secrets, addresses, .. } = self;
        let authority = folder.create_authority()?;
        let trusted = files::text(&folder.file(CA_CERTIFICATE))?;
        let mut expires = String::new();
        for host in self.servers() {
            let dir = folder.server(host.as_str());
            let names = [host.to_string()];
            let issued = authority.issue(Holder::Server(&names), self.arguments.common.days)?;
            create(&dir.join(SERVER_KEY_STORE), &issued.key_store)?;
            create_public(&dir.join(CA_CERTIFICATE), &trusted)?;
            expires = issued.expires.to_string();
        }
        for (id, host) in (1..).zip(&self.arguments.hosts) {
            self.write_config(host, BROKER_FILE, &self.broker(id, host)?)?;
        }
        for (id, host) in (1..).zip(self.members) {
            self.write_config(host, COORDINATOR_FILE, &self.coordinator(id, host)?)?;
        }
        create(&folder.file(CLIENT_PROPERTIES), &secrets.client(folder.root(), addresses)?)?;
        create(&folder.file(KCAT_PROPERTIES), &secrets.kcat(folder.root(), addresses)?)?;
        Ok(expires)
    }

    fn write_config(&self, host: &Host, name: &str, text: &str) -> anyhow::Result<()> {
        let file = self.folder.server(host.as_str()).join(name);
        if !self.arguments.separate_secrets {
            return create(&file, &format!("# This file holds secrets.\n{text}"));
        }
        let installed = self.installed(host).join(name).with_extension(SECRETS_EXTENSION);
        let Separated { config, secrets } = separate(text, &installed)?;
        create(&file.with_extension(SECRETS_EXTENSION), &secrets)?;
        create_public(&file, &config)
    }

    /// The hosts of brokers and of members, each once.
    fn servers(&self) -> impl Iterator<Item = &Host> {
        let brokers = &self.arguments.hosts;
        self.members.iter().filter(|member| !brokers.contains(member)).chain(brokers)
    }

    /// Where a server finds its files.
    fn installed(&self, host: &Host) -> PathBuf {
        self.arguments.install_dir.clone().unwrap_or_else(|| self.folder.server(host.as_str()))
    }

    fn data(&self, host: &Host, name: &str) -> anyhow::Result<String> {
        let data = self.arguments.data_dir.clone();
        path_value(&data.unwrap_or_else(|| self.installed(host).join("data")).join(name))
    }

    fn broker(&self, id: u32, host: &Host) -> anyhow::Result<String> {
        let port = self.arguments.port;
        let replication = match self.arguments.hosts.len() {
            ..3 => "",
            _ => "default.replication.factor=3\nmin.insync.replicas=2\n",
        };
        Ok(format!(
            "# The broker on {host}.\n\
             node.id={id}\n\
             log.dirs={}\n\
             listeners=SASL_SSL://{}\n\
             advertised.listeners=SASL_SSL://{}\n\
             coordinator.connect={}\n\
             {replication}\n{}",
            self.data(host, &format!("broker-{id}"))?,
            host.listen_address(port),
            host.address(port),
            self.addresses.coordinators,
            self.secrets.broker(&self.installed(host))?,
        ))
    }

    fn coordinator(&self, id: u32, host: &Host) -> anyhow::Result<String> {
        let InitArguments { coordinator_port, peer_port, .. } = *self.arguments;
        let members = (1..).zip(self.members).map(|(id, member): (u32, _)| {
            format!("{id}={};{}", member.address(peer_port), member.address(coordinator_port))
        });
        Ok(format!(
            "# The coordinator member on {host}.\n\
             id={id}\n\
             data.dir={}\n\
             members={}\n\
             peer.listen={}\n\
             tls.listen={}\n\n{}",
            self.data(host, &format!("coordinator-{id}"))?,
            members.collect::<Vec<_>>().join(","),
            host.listen_address(peer_port),
            host.listen_address(coordinator_port),
            self.secrets.coordinator(&self.installed(host))?,
        ))
    }

    fn instructions(&self, expires: &str) -> String {
        let Self { arguments, folder, .. } = self;
        let word = |dir: &Path, name: &str| shell_word(&dir.join(name));
        let mut lines = vec![format!(
            "Created a certificate authority, the files of {} and the administrator \"{ADMIN}\".\n\
             The servers' certificates expire on {expires} (\"ottla secure renew\").\n\
             Keep {} off the servers.",
            count_of(self.servers().count(), "server"),
            word(folder.root(), CA_KEY),
        )];
        for host in self.servers() {
            let (here, there) = (folder.server(host.as_str()), self.installed(host));
            let to = if here == there { "the same path".to_owned() } else { shell_word(&there) };
            lines.push(format!("\nCopy {} to {to} on {host}, and run there:", shell_word(&here)));
            if self.members.contains(host) {
                let file = word(&there, COORDINATOR_FILE);
                lines.push(format!("  ottla coordinator serve --config {file}"));
            }
            if arguments.hosts.contains(host) {
                lines.push(format!("  ottla broker --config {}", word(&there, BROKER_FILE)));
            }
        }
        lines.push(format!("\n{}", first_steps(folder)));
        lines.join("\n")
    }
}

/// Commands to paste. They name the files that hold the password, to keep it out of logs and the
/// shell's history.
pub(crate) fn first_steps(folder: &SecureFolder) -> String {
    format!(
        "Use the cluster as \"{ADMIN}\", whose password is in these files:\n  \
         export OTTLA_COMMAND_CONFIG={}\n  \
         ottla users set alice --generate\n  \
         ottla acls add alice --producer --consumer --topic greetings --group '*'\n  \
         kcat -F {} -L",
        shell_word(&folder.file(CLIENT_PROPERTIES)),
        shell_word(&folder.file(KCAT_PROPERTIES)),
    )
}
