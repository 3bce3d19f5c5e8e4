//! `ottla console`, and the console within `ottla dev`.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, anyhow};
use clap::Args;
use ottla_cli_records::connect::WorkerArguments;
use ottla_cli_records::properties::Properties;
use ottla_cli_records::registry::{self, RegistryArguments};
use ottla_client::cluster::ClusterOptions;
use ottla_common::coordination::login::CoordinatorLogin;
use ottla_common::kafka_client::ClientOptions;
use ottla_common::logging::{self, LogFormat};
use ottla_common::net::{self, SocketOptions};
use ottla_common::oidc::TOKEN_FILE_KEY;
use ottla_common::shutdown::signalled;
use ottla_common::tls::{Acceptor, AcceptorOptions, Store};
use ottla_console::{ConsoleOptions, RegistryFor, RunningConsole};
use ottla_operations::registry::{Login, RegistryClient};
use ottla_operations::why::CONSOLE_CLIENT_ID;

use crate::context::Context;
use crate::output::{misuse, refuse};

/// Not 8080, which the application under development is likely to want.
const PORT: u16 = 9080;

/// Flags of `ottla console`.
#[derive(Args, Debug)]
pub(crate) struct ConsoleArguments {
    /// The address to serve on. Port 0 chooses a free one.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:9080")]
    listen: String,
    /// Let people produce, create, change and delete. Without it the console only reads.
    #[arg(long)]
    allow_changes: bool,
    /// A name under which browsers reach the console, besides localhost and its addresses; can be
    /// repeated.
    #[arg(long = "host", value_name = "NAME")]
    hosts: Vec<String>,
    /// Serve HTTPS, with the private key and the certificate chain in this PEM file.
    #[arg(long, value_name = "FILE")]
    tls_key_store: Option<PathBuf>,
    /// Do not ask visitors to sign in: every visitor acts with the password, token or certificate
    /// in the client properties.
    #[arg(long)]
    shared_login: bool,
    /// Serve other machines even though visitors do not sign in.
    #[arg(long)]
    insecure: bool,
    #[command(flatten)]
    registry: RegistryArguments,
    #[command(flatten)]
    worker: WorkerArguments,
}

/// The console's flags of `ottla dev`.
#[derive(Args, Debug)]
pub(crate) struct DevConsoleArguments {
    /// The port of the web console. If it is taken or 0, a free one is chosen [default: 9080, or 0
    /// with --port 0]
    #[arg(long, value_name = "PORT")]
    console_port: Option<u16>,
    /// Serve no web console.
    #[arg(long, conflicts_with = "console_port")]
    no_console: bool,
}

/// The running cluster of `ottla dev`.
pub(crate) struct DevCluster<'a> {
    pub brokers: Vec<String>,
    pub coordinators: &'a str,
    /// The administrator's client properties, if the cluster is secure.
    pub command_config: Option<&'a Path>,
    pub has_fixed_ports: bool,
    pub is_demo: bool,
}

/// Runs the console until SIGINT or SIGTERM.
pub(crate) async fn run(context: &Context, arguments: ConsoleArguments) -> anyhow::Result<()> {
    let ConsoleArguments { listen, shared_login, insecure, .. } = &arguments;
    let (servers, coordinators) = (context.bootstrap_servers.clone(), context.known_coordinators());
    context.require_brokers()?;
    if !coordinators.is_empty() {
        context.check_pair().await?;
    }
    let mut options = options(&context.properties, servers, coordinators, *shared_login)?;
    context.properties.warn_of_unused(&[]);
    let url = arguments.registry.registry.clone();
    let url = url.or_else(|| context.properties.get("schema.registry.url"));
    let registry = |url: String| registry_for(&url, &context.properties, options.requires_login);
    options.registry = url.filter(|url| !url.trim().is_empty()).map(registry).transpose()?;
    options.connect = arguments.worker.find(context)?.map(|worker| worker.client);
    let acceptor = |file| Acceptor::new(&AcceptorOptions::new(Store::file(file)));
    options.tls = arguments.tls_key_store.as_ref().map(acceptor).transpose()?;
    (options.allows_changes, options.polls_always) = (arguments.allow_changes, true);
    options.hosts.clone_from(&arguments.hosts);

    logging::start(LogFormat::Text, "warn,ottla_console=info")?;
    let sockets = net::bind(listen).await;
    let sockets =
        sockets.map_err(|error| anyhow!("cannot {error} (--listen chooses another address)"))?;
    let is_local = sockets.is_loopback();
    refuse("--insecure", *insecure && options.requires_login, "visitors sign in")?;
    if !is_local && !options.requires_login && !insecure {
        return Err(misuse(format!(
            "on {listen} other machines could use the cluster without authentication; use a \
             cluster with passwords, or accept that with --insecure"
        )));
    }
    if !is_local && options.requires_login && options.tls.is_none() {
        let secrets = if options.identity_provider.is_some() { "sessions" } else { "passwords" };
        eprintln!(
            "Warning: without --tls-key-store or a proxy with TLS, {secrets} are unencrypted"
        );
    }
    if let Some(exposure) = options.cluster.client.security.exposure(&options.bootstrap_servers) {
        eprintln!("Warning: {exposure}");
    }
    let signalled = signalled();
    let console = ottla_console::start(sockets, options)?;
    let mode = if arguments.allow_changes { "changes allowed" } else { "read-only" };
    match context.output.json {
        true => context.output.value(&serde_json::json!({ "console": console.url }))?,
        false => context.output.line(format!("console  {} ({mode})", console.url))?,
    }
    Ok(signalled.await?)
}

/// A read-only console. With a password mechanism or an identity provider people log in, and every
/// identity in the properties is left out.
fn options(
    properties: &Properties,
    bootstrap_servers: Vec<String>,
    coordinators: Vec<String>,
    is_login_shared: bool,
) -> anyhow::Result<ConsoleOptions> {
    let upper = |key| properties.text(key, "").trim().to_ascii_uppercase();
    let has_sasl = upper("security.protocol").starts_with("SASL");
    let mechanisms = ["sasl.mechanism", "sasl.mechanisms"].map(upper);
    let has_tokens = mechanisms.iter().any(|it| matches!(&**it, "OAUTHBEARER" | "AWS_MSK_IAM"));
    // If no mechanism is named, the only login that can be valid is Kerberos.
    let has_tickets = match mechanisms.concat().as_str() {
        "" => properties.cluster_options(ClusterOptions::default()).is_ok(),
        names => names.contains("GSSAPI"),
    };
    let has_tokens = (has_tokens || has_tickets) && !properties.has_sign_on();
    let tls = ottla_common::tls::properties::SslProperties(&|key| properties.get(key));
    let has_certificate = upper("security.protocol") == "SSL" && tls.key_store()?.is_some();
    refuse(
        "--shared-login",
        is_login_shared && !has_sasl && !has_certificate,
        "there are no credentials to share",
    )?;
    if (has_certificate || (has_sasl && has_tokens)) && !is_login_shared {
        return Err(misuse(
            "people can sign in to the console only with PLAIN, SCRAM or oidc.issuer; \
             --shared-login lets every visitor act with the certificate, token or ticket of the \
             client properties",
        ));
    }
    let requires_login = has_sasl && !is_login_shared;
    let is_identity = |key: &str| {
        let own = ["user", "password", "ssl.keystore.", "ssl.key.", "ssl.certificate."];
        let of_coordinators = key.strip_prefix("coordinator.").unwrap_or_default();
        matches!(key, "sasl.jaas.config" | "sasl.username" | "sasl.password")
            || own.iter().any(|start| of_coordinators.starts_with(start))
    };
    let kept =
        properties.pairs().into_iter().filter(|(key, _)| !requires_login || !is_identity(key));
    let mut texts: Vec<String> = kept.map(|(key, value)| format!("{key}={value}")).collect();
    if requires_login && properties.has_sign_on() {
        // Each visitor has tokens of their own, in memory. This file is never read.
        texts.push(format!("{TOKEN_FILE_KEY}=/dev/null"));
    } else if requires_login {
        // Each login replaces these.
        texts.extend(["sasl.username=-".to_owned(), "sasl.password=-".to_owned()]);
    }
    let properties = Properties::new(None, &texts)?;
    let sign_on = properties.sign_on()?.filter(|_| requires_login);
    let client = ClientOptions::named(CONSOLE_CLIENT_ID);
    Ok(ConsoleOptions {
        bootstrap_servers,
        cluster: properties.cluster_options(ClusterOptions { client, ..Default::default() })?,
        requires_login,
        identity_provider: sign_on.map(|sign_on| Arc::clone(sign_on.provider())),
        allows_changes: false,
        hosts: Vec::new(),
        tls: None,
        coordinators,
        coordinator_login: CoordinatorLogin::from_properties(&|key| properties.get(key))
            .map_err(anyhow::Error::msg)?,
        registry: None,
        connect: None,
        polls_always: false,
    })
}

/// With logins the registry gets each visitor's password or token, and no identity of the
/// properties.
fn registry_for(
    url: &str,
    properties: &Properties,
    has_logins: bool,
) -> anyhow::Result<RegistryFor> {
    if has_logins && url.contains('@') {
        return Err(misuse(
            "visitors use their own credentials for the registry too: remove the user from its URL",
        ));
    }
    let (shared, mut tls) = (registry::named(url, properties)?, registry::tls(properties)?);
    // A registry may know its clients by their certificates.
    tls.key_store = None;
    let url = url.to_owned();
    Ok(Box::new(move |login| match login {
        Some(login) => RegistryClient::new(&url, Login::Sasl(login.clone()), tls.clone())
            .map_err(|error| error.to_string()),
        None => Ok(shared.clone()),
    }))
}

impl DevConsoleArguments {
    /// `None` with --no-console.
    pub(crate) fn start(&self, cluster: DevCluster<'_>) -> anyhow::Result<Option<RunningConsole>> {
        if self.no_console {
            return Ok(None);
        }
        let properties = Properties::new(cluster.command_config, [])?;
        let coordinators = cluster.coordinators.split(',').map(str::to_owned).collect();
        let mut options = options(&properties, cluster.brokers, coordinators, false)?;
        (options.allows_changes, options.polls_always) = (true, cluster.is_demo);
        let port = self.console_port.unwrap_or(if cluster.has_fixed_ports { PORT } else { 0 });
        let bind = |port| SocketOptions::default().listen_at(&[(Ipv4Addr::LOCALHOST, port).into()]);
        let sockets = bind(port).or_else(|_| bind(0)).context("cannot listen for the console")?;
        Ok(Some(ottla_console::start(sockets, options)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_iam_key_is_used_only_as_a_shared_login() {
        let texts = [
            "security.protocol=SASL_PLAINTEXT",
            "sasl.mechanism=aws_msk_iam",
            "sasl.aws.region=eu-west-1",
            "sasl.aws.access.key.id=FAKEKEYID",
            "sasl.aws.secret.access.key=fake",
        ];
        let properties = Properties::new(None, &texts.map(str::to_owned)).unwrap();
        let with = |is_shared| options(&properties, Vec::new(), Vec::new(), is_shared);
        assert!(with(false).err().unwrap().to_string().contains("--shared-login"));
        assert!(!with(true).unwrap().requires_login);
    }
}
