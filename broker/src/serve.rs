//! The `serve` command of `ottla-broker`: its flags, how they combine with a configuration file and
//! the environment, start and stop.

use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;

use futures_util::future::{BoxFuture, LocalBoxFuture};
use futures_util::stream::{FuturesUnordered, StreamExt};
use ottla_common::config::{ConfigError, Settings, Source};
use ottla_common::container::health::HealthSocket;
use ottla_common::container::{ServerKind, data_dirs};
use ottla_common::logging;
use ottla_common::logging::LogFormat;
use ottla_common::process::optimization::warn_if_unoptimized;
use ottla_common::process::{freed_memory, open_files};
use ottla_common::shutdown::{Shutdown, signalled};
use ottla_metadata::config::broker::{BrokerConfig, Variables, environment};

use crate::broker::{Broker, RunningBroker, preflight};

/// The flags of a broker.
#[derive(Debug, clap::Args)]
pub struct Serve {
    /// Broker ID, unique in the cluster (node.id)
    #[arg(long)]
    id: Option<i32>,
    /// Data directory (log.dirs)
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Address on which to listen for clients and brokers (listeners); port 0 takes a free one
    #[arg(long, value_name = "HOST:PORT")]
    listen: Option<String>,
    /// Addresses of the coordinators, separated by commas (coordinator.connect)
    #[arg(long, value_name = "ADDRESSES")]
    coordinators: Option<String>,
    /// Configuration file, such as Kafka's server.properties
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Set a property; overrides the file
    #[arg(long = "override", value_name = "KEY=VALUE")]
    overrides: Vec<String>,
}

impl Serve {
    /// Later sources win: Kafka's variables (`KAFKA_LOG_DIRS=…`), the file, our variables
    /// (`OTTLA_BROKER_LOG_DIRS=…`), `--override`, the other flags. The error lists the problems of
    /// all of them.
    fn config(&self) -> Result<BrokerConfig, ConfigError> {
        let mut settings = Settings::new();
        let mut errors = Vec::new();
        match self.config.as_ref().map(|path| settings.add_file(path)) {
            Some(Err(error @ ConfigError::Unreadable { .. })) => return Err(error),
            read => errors.extend(read.and_then(Result::err)),
        }
        if let Some(path) = &self.config
            && ["data.dir", "dataDir"].iter().any(|key| settings.get(key).is_some())
            && ["log.dir", "log.dirs"].iter().all(|key| settings.get(key).is_none())
            && ["id", "listen", "clientPort"].iter().any(|key| settings.get(key).is_some())
        {
            let reason = "this is a coordinator's file, for \"ottla coordinator serve\"".to_owned();
            return Err(ConfigError::Malformed { place: path.display().to_string(), reason });
        }
        errors.extend(settings.add_environment("OTTLA_BROKER_", std::env::vars_os()).err());
        for text in &self.overrides {
            errors.extend(settings.add_flag("--override", text).err());
        }
        let mut set = |flag: &str, key: &str, value: Option<String>| {
            if let Some(value) = value {
                settings.set(key.to_owned(), value, Source::Flag, flag.to_owned());
            }
        };
        set("--id", "node.id", self.id.map(|id| id.to_string()));
        set("--dir", "log.dirs", self.dir.as_ref().map(|dir| dir.display().to_string()));
        let listeners = self.listen.as_ref().map(|address| format!("PLAINTEXT://{address}"));
        set("--listen", "listeners", listeners);
        set("--coordinators", "coordinator.connect", self.coordinators.clone());
        ConfigError::after(errors, Variables::read(&environment()).below(&settings))
    }
}

/// The config of `ottla broker --config FILE --override …` in the environment of this process.
///
/// # Errors
/// All mistakes in the settings.
pub fn config_of(file: &Path, overrides: &[String]) -> Result<BrokerConfig, ConfigError> {
    let (config, overrides) = (Some(file.to_owned()), overrides.to_vec());
    Serve { id: None, dir: None, listen: None, coordinators: None, config, overrides }.config()
}

/// The same for a command that needs only some of a broker's configs, and perhaps has no file.
///
/// # Errors
/// All mistakes in the settings.
pub fn tool_config(
    file: Option<&Path>,
    overrides: Vec<String>,
) -> Result<BrokerConfig, ConfigError> {
    let config = file.map(Path::to_owned);
    let serve = Serve { id: None, dir: None, listen: None, coordinators: None, config, overrides };
    let own = file.map(|_| serve.config());
    // A broker may get these from its flags, or generate its ID.
    let filled = Serve { id: Some(0), dir: Some(PathBuf::from("unused")), ..serve };
    match own {
        Some(own) => own.or_else(|error| filled.config().map_err(|_| error)),
        None => filled.config(),
    }
}

/// Why a broker with this config would not start. Changes nothing.
// Boxed for the same reason as `Broker::start`.
#[inline(never)]
pub fn start_problems(config: &BrokerConfig) -> BoxFuture<'_, Vec<String>> {
    Box::pin(preflight::problems(config))
}

/// Runs a broker until SIGINT or SIGTERM, on a runtime of its own.
///
/// # Errors
/// The configuration is wrong, or the broker cannot start or continue.
pub fn run(serve: &Serve) -> anyhow::Result<()> {
    open_files::raise_limit();
    freed_memory::keep_returning();
    let health = HealthSocket::open(ServerKind::Broker);
    let config = serve.config()?;
    data_dirs::check(ServerKind::Broker, &config.log_dirs, "--dir or log.dirs", None)?;
    logging::start(LogFormat::Text, "info")?;
    warn_if_unoptimized();
    data_dirs::log(ServerKind::Broker, &config.log_dirs);
    block_on(Box::pin(async {
        let shutdown = Shutdown::new();
        let mut signalled = pin!(signalled());
        // The start waits for the coordinators without a limit, so a signal must end it.
        let broker = tokio::select! {
            started = Broker::start(config, shutdown.clone()) => started?,
            signal = &mut signalled => {
                // Nothing has been served, so no clean stop is needed: the runtime drops the tasks
                // that the start has spawned. This only keeps them from logging that as an error.
                shutdown.stop();
                return signal.map_err(Into::into);
            }
        };
        broker.report_health(&health);
        for (listener, address) in &broker.addresses {
            println!("broker {} listens on {listener}://{address}", broker.broker_id);
        }
        until_stopped(vec![broker], Box::pin(async { Ok(signalled.await?) })).await
    }))
}

/// Runs brokers until `stopped` completes or one of them fails, and then stops them in their order.
///
/// # Errors
/// That of `stopped`, or else the first failure of a broker, also during the stop.
pub async fn until_stopped(
    brokers: Vec<RunningBroker>,
    stopped: BoxFuture<'_, anyhow::Result<()>>,
) -> anyhow::Result<()> {
    let mut failures: FuturesUnordered<_> = brokers.iter().map(RunningBroker::failed).collect();
    let mut outcome = tokio::select! {
        outcome = stopped => outcome,
        Some(error) = failures.next() => Err(error.into()),
    };
    drop(failures);
    for broker in brokers {
        let panics = broker.panics().clone();
        broker.stop().await;
        outcome = outcome.and_then(|()| Ok(panics.check()?));
    }
    outcome
}

/// Runs servers on a runtime of their own. After a failure, does not wait long for its threads,
/// which may be waiting for one that has panicked.
///
/// # Errors
/// That of `servers`, or the runtime cannot start.
pub fn block_on(servers: LocalBoxFuture<'_, anyhow::Result<()>>) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(servers).inspect_err(|_| runtime.shutdown_timeout(Duration::from_secs(1)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tools_take_the_file_of_a_broker_that_gets_its_id_elsewhere() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("broker.properties");
        for own in ["", "broker.id=5\nlog.dirs=data\n"] {
            std::fs::write(&file, format!("{own}bucket.url=folder\n")).unwrap();
            assert!(tool_config(Some(&file), Vec::new()).unwrap().bucket.url.is_some());
        }
    }
}
