//! `ottla dev --test`: a throwaway cluster for the tests of an application. It adds a control port
//! to the servers of `ottla dev`, and injects faults into clients' requests.
//!
//! This is the only crate that implements the broker's `Interceptor`. It chooses the data directory
//! itself, so that no fault can reach data that is meant to last.

mod brokers;
mod control;
mod error;
mod faults;
mod folder;
mod operations;
mod settings;

use std::io;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use ottla_broker::serve::block_on;
use ottla_cli_records::output::misuse;
use ottla_cli_servers::{DevAddresses, DevOptions, DevRegistry, start_coordinators};
use ottla_common::logging::{self, LogFormat};
use ottla_common::process::open_files;
use ottla_common::shutdown::{Shutdown, signalled};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;

use brokers::supervisor::Supervisor;
use control::ControlPort;
use faults::Faults;
use faults::chaos::Chaos;
use faults::injector::Injector;
use folder::TestFolder;
use operations::Operations;

/// How long the coordinators may take to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// All start at once, and every pair of them connects.
const BROKERS_MAX: u16 = 12;

/// The flags of `ottla dev --test`, which describes them.
pub struct TestOptions {
    pub port: u16,
    pub coordinator_port: u16,
    pub http_port: u16,
    pub control_port: u16,
    /// `None` serves no schema registry.
    pub registry_port: Option<u16>,
    pub coordinators: u16,
    pub brokers: u16,
    pub config: Vec<String>,
    pub ends_with_stdin: bool,
    pub chaos: Option<ChaosOptions>,
}

pub struct ChaosOptions {
    pub seed: u32,
    /// A regular expression for the client IDs to strike.
    pub clients: Option<String>,
}

/// Where the running cluster is.
pub struct TestAddresses {
    pub servers: DevAddresses,
    /// The URL of the control port.
    pub control: String,
    pub dir: PathBuf,
}

/// Called once, when the cluster serves.
pub type OnTestReady<'a> = &'a dyn Fn(TestAddresses) -> anyhow::Result<()>;

/// Runs the cluster until a signal, the end of standard input or the failure of a server. Then
/// removes its data.
pub fn run(options: &TestOptions, on_ready: OnTestReady<'_>) -> anyhow::Result<()> {
    if options.brokers > BROKERS_MAX {
        return Err(misuse(format!("--test takes {BROKERS_MAX} brokers at most")));
    }
    settings::check_overrides(&options.config)?;
    let chaos = options.chaos.as_ref().map(Chaos::new).transpose()?;
    open_files::raise_limit();
    logging::start(LogFormat::Text, "warn")?;
    let mut folder = None;
    let outcome = block_on(Box::pin(async {
        // From here on, a signal lets the folder be removed.
        let ended = until_ended(options.ends_with_stdin)?;
        let dir = folder.insert(TestFolder::create()?).path();
        let shutdown = Shutdown::new();
        let outcome = serve(options, chaos, dir, &shutdown, ended, on_ready).await;
        shutdown.finish(STOP_TIMEOUT).await;
        outcome.and_then(|()| Ok(shutdown.panics().check()?))
    }));
    outcome.and(folder.map_or(Ok(()), TestFolder::remove))
}

/// `shutdown` is that of the coordinators and the control port.
async fn serve(
    options: &TestOptions,
    chaos: Option<Chaos>,
    dir: &Path,
    shutdown: &Shutdown,
    ended: impl Future<Output = ()>,
    on_ready: OnTestReady<'_>,
) -> anyhow::Result<()> {
    let port = ControlPort::bind(options.control_port).await?;
    let members = start_coordinators(&coordinator_options(options, dir), shutdown).await?;
    let coordinator: Vec<_> =
        members.iter().map(|member| member.client_address.to_string()).collect();
    let coordinator = coordinator.join(",");
    let (mut supervisor, brokers) = Supervisor::new(options, dir, &coordinator)?;
    let operations = Operations::new(brokers);
    let faults = Arc::new(Faults::new(chaos));
    let injector = |broker| Injector::boxed(broker, operations.clone(), faults.clone());
    let serving = async {
        supervisor.start_all(&injector).await?;
        let http_address = members.first().and_then(|member| member.http_address);
        let servers = DevAddresses {
            coordinator: coordinator.clone(),
            metrics: http_address.map(|address| format!("http://{address}/metrics")),
            ..supervisor.addresses()
        };
        let control = port.serve(operations.clone(), faults.clone(), shutdown)?;
        on_ready(TestAddresses { servers, control, dir: dir.to_owned() })?;
        supervisor.run(&injector).await
    };
    let outcome = tokio::select! {
        outcome = serving => outcome,
        () = pin!(ended) => Ok(()),
        () = shutdown.stopped() => Err(anyhow::anyhow!("the coordinator has failed; see the log")),
    };
    supervisor.end().await;
    outcome
}

fn coordinator_options(options: &TestOptions, dir: &Path) -> DevOptions {
    DevOptions {
        dir: dir.to_owned(),
        port: options.port,
        coordinator_port: options.coordinator_port,
        http_port: options.http_port,
        registry: DevRegistry::Off,
        coordinators: options.coordinators,
        brokers: options.brokers,
        config: Vec::new(),
        security: None,
        bucket: None,
        restores: false,
    }
}

/// Completes at SIGINT, SIGTERM or SIGHUP, and if asked for, at the end of standard input.
fn until_ended(ends_with_stdin: bool) -> io::Result<impl Future<Output = ()>> {
    let (signalled, mut hangup) = (signalled(), signal(SignalKind::hangup())?);
    let (closed, is_closed) = oneshot::channel();
    if ends_with_stdin {
        // Not a task: the runtime would wait for the read when it ends.
        std::thread::Builder::new().name("stdin".to_owned()).spawn(move || {
            let _ = io::copy(&mut io::stdin(), &mut io::sink());
            let _ = closed.send(());
        })?;
    }
    Ok(async move {
        tokio::select! {
            _ = signalled => {}
            _ = hangup.recv() => {}
            Ok(()) = is_closed => {}
        }
    })
}
