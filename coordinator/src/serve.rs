//! The `serve` command of `ottla-coordinator`: its flags, how they combine with a configuration
//! file, startup and shutdown.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, anyhow};
use clap::Args;
use ottla_common::config::{Settings, Source, providers};
use ottla_common::container::health::HealthSocket;
use ottla_common::container::{ServerKind, data_dirs};
use ottla_common::logging;
use ottla_common::logging::LogFormat;
use ottla_common::platform::platform;
use ottla_common::process::optimization::warn_if_unoptimized;
use ottla_common::process::{freed_memory, open_files};
use ottla_common::shutdown::{self, Shutdown};

use crate::config::Config;
use crate::config::zookeeper::TlsOptions;
use crate::server::Server;
use crate::zoo_cfg::{self, ZooKeeperFolders};
use crate::zookeeper_data;

/// How long a member may take to shut down.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// The flags of a member.
#[derive(Debug, Args)]
pub struct Serve {
    /// Member ID, unique in the ensemble [default: 1]
    #[arg(long)]
    id: Option<u64>,
    /// Data directory
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Address on which to listen for clients; port 0 takes a free one [default: 127.0.0.1:2181]
    #[arg(long)]
    listen: Option<String>,
    /// All members of the ensemble, with their addresses for each other and for clients:
    /// "1=HOST:2888;HOST:2181,2=HOST:2888;HOST:2181,3=HOST:2888;HOST:2181"
    #[arg(long)]
    members: Option<String>,
    /// Configuration file; flags override it
    #[arg(long, value_name = "FILE", conflicts_with = "zoo_cfg")]
    config: Option<PathBuf>,
    /// ZooKeeper's zoo.cfg, in place of --config; flags override it
    #[arg(long, value_name = "FILE")]
    zoo_cfg: Option<PathBuf>,
    /// Java system properties of ZooKeeper's command line
    #[arg(
        value_name = "-Dname=value",
        requires = "zoo_cfg",
        allow_hyphen_values = true,
        trailing_var_arg = true
    )]
    properties: Vec<String>,
}

/// The settings of all sources, combined.
struct Configured {
    settings: Settings,
    /// Warnings, kept until logging is set up.
    warnings: Vec<String>,
    /// Where an earlier ZooKeeper may have left its data.
    zookeeper: Option<ZooKeeperFolders>,
}

impl Serve {
    fn configured(&self) -> anyhow::Result<Configured> {
        let (mut settings, mut warnings, mut zookeeper) = (Settings::new(), Vec::new(), None);
        if let Some(file) = &self.config {
            settings.add_file(file)?;
            warnings = settings.comment_warnings();
        }
        if let Some(file) = &self.zoo_cfg {
            let read = zoo_cfg::read(file, &self.properties)?;
            (settings, warnings, zookeeper) = (read.settings, read.warnings, Some(read.folders));
        }
        let id = self.id.map(|id| id.to_string());
        let dir = self.dir.as_ref().map(|dir| dir.display().to_string());
        for (flag, key, value) in [
            ("--id", "id", &id),
            ("--dir", "data.dir", &dir),
            ("--listen", "listen", &self.listen),
            ("--members", "members", &self.members),
        ] {
            if let Some(value) = value {
                settings.set(key.to_owned(), value.clone(), Source::Flag, flag.to_owned());
            }
        }
        providers::fill_in(&mut settings)?;
        warnings.extend(TlsOptions::unused(&settings));
        Ok(Configured { settings, warnings, zookeeper })
    }
}

/// Runs one member, on its own runtime, until SIGTERM, SIGINT or a fatal error.
pub fn run(serve: &Serve) -> anyhow::Result<()> {
    // The allocator enables transparent huge pages. Touching one allocates and clears 2 MiB while a
    // request waits. Without them a member needs less memory and has steadier latencies.
    platform().disable_huge_pages();
    open_files::raise_limit();
    freed_memory::keep_returning();
    let health = HealthSocket::open(ServerKind::Coordinator);
    let Configured { settings, warnings, zookeeper } = serve.configured()?;
    let config = Config::from_settings(&settings)
        .context("configure the coordinator (--dir sets data.dir)")?;
    let dirs = std::slice::from_ref(&config.data_dir);
    let zookeepers_data_dir = zookeeper.as_ref().and_then(|folders| folders.snapshots.parent());
    let setting = match zookeeper {
        Some(_) => "dataLogDir in zoo.cfg, or without that file ZOO_DATA_LOG_DIR,",
        None => "--dir or data.dir",
    };
    data_dirs::check(ServerKind::Coordinator, dirs, setting, zookeepers_data_dir)?;
    let format = settings.read("log.format", LogFormat::Text, str::parse)?;
    logging::start(format, &settings.text("log.filter", "info"))?;
    warn_if_unoptimized();
    data_dirs::log(ServerKind::Coordinator, dirs);
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    // On the first start with --zoo-cfg, imports the data of a standalone ZooKeeper. The warning
    // tells the operator that ZooKeeper's own files will not receive later changes.
    if let Some(folders) = zookeeper
        && let Some(warning) = zookeeper_data::take_over(&folders, &config)?
    {
        tracing::warn!("{warning}");
    }
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(connection_threads())
        .enable_all()
        .build()?;
    runtime.block_on(run_member(config, &health))
}

/// Number of threads that serve connections: half the cores, since the log and the state machine
/// have their own threads. More threads than cores would only add wakeups for work that a running
/// thread could have done.
fn connection_threads() -> usize {
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    cores.div_ceil(2)
}

async fn run_member(config: Config, health: &HealthSocket) -> anyhow::Result<()> {
    let shutdown = Shutdown::new();
    let member_id = config.member_id;
    let server = Server::start(config, shutdown.clone()).await.context("start the coordinator")?;
    let signalled = shutdown::signalled();
    server.report_health(health, &shutdown);
    println!("coordinator member {member_id} listens on {}", server.client_address);
    let failure = tokio::select! {
        signal = signalled => signal.map(|()| None)?,
        reason = server.ensemble().failed() => Some(reason),
    };
    tracing::info!("stopping the coordinator member");
    if !shutdown.finish(STOP_TIMEOUT).await {
        tracing::warn!("not everything stopped in time");
    }
    server.flush_audit_log().await;
    // Supervisors restart a process only if it exits, and many only if it exits with an error.
    failure.map_or(Ok(()), |reason| Err(anyhow!("the member failed: {reason}")))?;
    Ok(shutdown.panics().check()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn configured(text: &str) -> Configured {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();
        let serve = Serve {
            id: None,
            dir: None,
            listen: None,
            members: None,
            config: Some(file.path().to_owned()),
            zoo_cfg: None,
            properties: Vec::new(),
        };
        serve.configured().unwrap()
    }

    #[test]
    fn a_provider_fills_in_the_token() {
        let text = "data.dir=/d\nconfig.providers=env\nhttp.auth.token=${env:CARGO_PKG_NAME}\n\
            config.providers.env.param.allowlist.pattern=CARGO_.*";
        let config = Config::from_settings(&configured(text).settings).unwrap();
        assert_eq!(config.access.http_token.unwrap().expose(), env!("CARGO_PKG_NAME"));
    }

    #[test]
    fn stores_without_a_tls_port_get_a_warning() {
        let warning =
            "tls.key.store has no effect without tls.listen: clients connect in plaintext";
        assert_eq!(configured("tls.key.store=a.pem").warnings, [warning]);
        assert!(configured("tls.key.store=a.pem\ntls.listen=localhost:0").warnings.is_empty());
        assert!(configured("tls.key.store=a.pem\npeer.tls=true").warnings.is_empty());
    }
}
