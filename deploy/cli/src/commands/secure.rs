//! `ottla secure`: creates the files of a secure cluster, and issues and renews certificates. It
//! only reads and writes files; no command here connects to a cluster.

mod add_broker;
mod authority;
mod folder;
mod host;
mod init;
mod local;
mod separate;
mod texts;

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use x509_parser::extensions::GeneralName;
use x509_parser::pem::Pem;

use self::authority::{Holder, Issued};
use self::folder::{
    CA_CERTIFICATE, SERVER_KEY_STORE, SecureFolder, create, create_public, replace,
};
use self::host::Host;
pub(crate) use self::local::LocalSecurity;
pub(crate) use self::texts::Addresses;
use crate::files;
use crate::output::Output;

const CERTIFICATE_DAYS: u16 = 365;

#[derive(Debug, Subcommand)]
pub(crate) enum SecureCommand {
    /// Create a certificate authority, certificates, an administrator and all config files.
    Init(init::InitArguments),
    /// Create the certificate and the config file of a further broker.
    AddBroker(add_broker::AddBrokerArguments),
    /// Issue a certificate for a further server, or for a client.
    Issue {
        #[command(flatten)]
        common: CommonFlags,
        /// All names and IP addresses of one server; the first names its directory.
        #[arg(long, value_delimiter = ',', value_name = "HOST,…")]
        #[arg(required_unless_present = "client", conflicts_with = "client")]
        host: Vec<Host>,
        /// A client that authenticates with its certificate, as User:CN=NAME.
        #[arg(long, value_name = "NAME", value_parser = client_name)]
        client: Option<String>,
        /// Replace an existing certificate.
        #[arg(long)]
        replace: bool,
    },
    /// Replace the keys and certificates of servers, for the same names.
    Renew {
        #[command(flatten)]
        common: CommonFlags,
        /// Only these servers; all by default.
        #[arg(value_name = "HOST")]
        hosts: Vec<Host>,
    },
}

#[derive(Args, Debug)]
pub(crate) struct CommonFlags {
    /// The directory with the certificate authority and the config files.
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// For how many days certificates are valid.
    #[arg(long, default_value_t = CERTIFICATE_DAYS)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=3650))]
    days: u16,
}

/// The name is also that of a file, and needs no escape in a principal.
fn client_name(text: &str) -> Result<String, String> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-@".contains(c);
    match (1..=64).contains(&text.len()) && text.chars().all(is_plain) {
        true => Ok(text.to_owned()),
        false => Err("expected up to 64 letters, digits and the characters . _ - @".to_owned()),
    }
}

/// Runs `ottla secure`.
pub(crate) fn run(output: Output, command: &SecureCommand) -> anyhow::Result<()> {
    let written = match command {
        SecureCommand::Init(arguments) => return init::run(output, arguments),
        SecureCommand::AddBroker(arguments) => return add_broker::run(output, arguments),
        SecureCommand::Issue { common, host, client, replace } => {
            let names: Vec<String> = host.iter().map(Host::to_string).collect();
            let holder = client.as_deref().map_or(Holder::Server(&names), Holder::Client);
            vec![issue(common, holder, *replace)?]
        }
        SecureCommand::Renew { common, hosts } => renew(common, hosts)?,
    };
    let rows = written.iter().map(|(path, issued)| {
        [path.display().to_string().into(), issued.expires.to_string().into()]
    });
    output.rows(["file", "expires"], rows)
}

fn issue(
    flags: &CommonFlags,
    holder: Holder<'_>,
    may_replace: bool,
) -> anyhow::Result<(PathBuf, Issued)> {
    let folder = SecureFolder::new(&flags.dir)?;
    let issued = folder.authority()?.issue(holder, flags.days)?;
    let path = match holder {
        Holder::Client(name) => folder.client(name),
        Holder::Server(names) => {
            let dir = folder.server(names.first().context("a server needs a name")?);
            if !dir.join(CA_CERTIFICATE).exists() {
                let trusted = files::text(&folder.file(CA_CERTIFICATE))?;
                create_public(&dir.join(CA_CERTIFICATE), &trusted)?;
            }
            dir.join(SERVER_KEY_STORE)
        }
    };
    if may_replace {
        replace(&path, &issued.key_store)?;
    } else {
        ensure!(!path.exists(), "{} exists; --replace replaces it", path.display());
        create(&path, &issued.key_store)?;
    }
    Ok((path, issued))
}

fn renew(flags: &CommonFlags, hosts: &[Host]) -> anyhow::Result<Vec<(PathBuf, Issued)>> {
    let folder = SecureFolder::new(&flags.dir)?;
    let authority = folder.authority()?;
    let mut dirs: Vec<PathBuf> = hosts.iter().map(|host| folder.server(host.as_str())).collect();
    if hosts.is_empty() {
        let servers = folder.servers();
        let entries = servers.read_dir();
        let entries = entries.with_context(|| format!("cannot read {}", servers.display()))?;
        dirs.extend(entries.flatten().map(|entry| entry.path()).filter(|path| path.is_dir()));
        // `read_dir` has no defined order, and the output lists the servers in this one.
        dirs.sort();
    }
    let mut renewed = Vec::new();
    for path in dirs.into_iter().map(|dir| dir.join(SERVER_KEY_STORE)) {
        let issued = authority.issue(Holder::Server(&server_names(&path)?), flags.days)?;
        renewed.push((path, issued));
    }
    // Only after all are issued, so that a key store that cannot be read changes nothing.
    renewed.iter().try_for_each(|(path, issued)| replace(path, &issued.key_store))?;
    Ok(renewed)
}

/// The subject alternative names of the certificate in a PEM key store.
fn server_names(path: &Path) -> anyhow::Result<Vec<String>> {
    let text = files::text(path)?;
    let mut blocks = Pem::iter_from_buffer(text.as_bytes()).map_while(Result::ok);
    let names = blocks.find(|block| block.label == "CERTIFICATE").and_then(|block| {
        let certificate = block.parse_x509().ok()?;
        let names = &certificate.subject_alternative_name().ok()??.value.general_names;
        names.iter().map(name_text).collect()
    });
    names.with_context(|| format!("{} holds no certificate of a server", path.display()))
}

fn name_text(name: &GeneralName<'_>) -> Option<String> {
    match *name {
        GeneralName::DNSName(name) => Some(name.to_owned()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            let address = v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
            Some(address.ok()?.to_string())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_issued_with_the_key_of_another_authority() {
        let dir = tempfile::tempdir().unwrap();
        let folder = SecureFolder::new(dir.path()).unwrap();
        folder.create_authority().unwrap();
        let other = authority::Authority::generate().unwrap();
        replace(&folder.file(folder::CA_KEY), &other.key_pem()).unwrap();
        let flags = CommonFlags { dir: dir.path().to_owned(), days: 30 };
        let error = renew(&flags, &[]).err().unwrap().to_string();
        assert!(error.contains("ca.key is not the key of"), "{error}");
    }

    #[test]
    fn a_renewed_certificate_keeps_its_names_and_gets_a_new_key() {
        let dir = tempfile::tempdir().unwrap();
        SecureFolder::new(dir.path()).unwrap().create_authority().unwrap();
        let flags = CommonFlags { dir: dir.path().to_owned(), days: 30 };
        let names = ["one.example", "192.0.2.1", "2001:db8::1"].map(str::to_owned);
        let (path, first) = issue(&flags, Holder::Server(&names), false).unwrap();
        assert!(issue(&flags, Holder::Server(&names), false).is_err());
        assert_eq!(files::text(&path).unwrap(), first.key_store);
        renew(&flags, &[]).unwrap();
        assert_ne!(files::text(&path).unwrap(), first.key_store);
        assert_eq!(server_names(&path).unwrap(), names);
    }
}
