//! Starts a broker phase by phase, and stops it in reverse order. Called by `serve` and by tests.
//!
//! | phase | module | what happens |
//! |---|---|---|
//! | bind | `listeners` | binds the ports, so that one in use is an immediate error |
//! | meet the cluster | `coordination` | checks the broker ID, agrees on the cluster ID |
//! | open the logs | `logs` | locks the log directories and recovers the logs |
//! | build the parts | `parts` | follows the metadata; replicas, groups, transactions, logins |
//! | join | `joining` | registers, campaigns for the controller, waits for elections |
//! | serve | `listeners` | accepts clients, which find a broker that knows the cluster |
//!
//! If a phase can fail because of a setting, `preflight` must try that step too.

mod adoption;
mod coordination;
mod deletions;
mod ensemble_members;
mod joining;
mod kerberos;
mod listeners;
mod live;
mod logins;
mod logs;
mod parts;
pub(crate) mod preflight;
#[cfg(test)]
mod tests;
mod waiting;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use futures_util::future::{BoxFuture, LocalBoxFuture};
use ottla_bucket::bucket::Bucket;
use ottla_common::container::health::HealthSocket;
use ottla_common::coordination::client::Client;
use ottla_common::panics::PanicAlarm;
use ottla_common::problems::Problems;
use ottla_common::shutdown::Shutdown;
use ottla_common::tasks;
use ottla_common::types::{BrokerEpoch, BrokerId};
use ottla_metadata::config::broker::BrokerConfig;
use ottla_metadata::contact;
use ottla_metadata::registration_lease::RegistrationLease;
use ottla_storage::disk::files::FileSystem;
use ottla_storage::flush::commit_driver;
use tokio::sync::watch;
use tracing::{error, info, warn};

use crate::error::Error;
use crate::handlers::interception::Interceptor;
use crate::handlers::shared::context::Parts;
use crate::monitoring::{self, BrokerPages, CoordinatorSurvey};
use crate::replication::background::directories::DirectoryRecord;
use crate::replication::background::housekeeping;
use crate::replication::background::impairment_watch::report_at_start;
use crate::replication::background::repairs::await_copies;
use crate::replication::background::resignation::KeptLogs;
use crate::schemas::http::RegistryPort;
use crate::tiering;
pub use coordination::tool_client;
use parts::{Built, Foundation};
use waiting::CoordinatorWait;

/// How long connections and background tasks may take to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// How long the controller may take to move leaders away from a stopping broker.
const CONTROLLED_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a stopping broker waits for the coordinator to record its last generation.
const RECORD_TIMEOUT: Duration = Duration::from_secs(1);

/// How long each step of a stop may take after a panic.
const ABORT_STEP_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct Broker;

pub struct RunningBroker {
    pub broker_id: BrokerId,
    /// By listener name.
    pub addresses: BTreeMap<String, SocketAddr>,
    /// The address of `http.listen`, if set.
    pub http_address: Option<SocketAddr>,
    /// The URL of the schema registry, if `schema.registry.listen` is set.
    pub registry_url: Option<String>,
    parts: Arc<Parts>,
    pages: Arc<BrokerPages>,
    client: Client,
    /// Keeps a counter (generation) for each log directory, in the directory and in the tree. A
    /// directory that is behind the tree at startup was replaced by an older copy.
    directories: DirectoryRecord,
    broker_epoch: watch::Receiver<Option<BrokerEpoch>>,
    /// Stops listeners and connections. Fires before `background`, whose tasks requests need.
    serving: Shutdown,
    background: Shutdown,
    is_leaving: Arc<AtomicBool>,
}

impl Broker {
    /// Starts a broker. Returns once it serves clients. It stops when `shutdown` fires or
    /// [`RunningBroker::stop`] is called.
    // The body of an `async fn` is compiled in each crate that awaits it, with that crate's
    // optimization level. Boxed and not inlined, the broker is compiled only here.
    #[inline(never)]
    pub fn start(
        config: BrokerConfig,
        shutdown: Shutdown,
    ) -> LocalBoxFuture<'static, Result<RunningBroker, Error>> {
        Self::start_on(config, FileSystem::real(), None, shutdown)
    }

    /// Like [`Broker::start`], for tests that make the broker's disks slow or full, or that inject
    /// faults into requests.
    #[inline(never)]
    pub fn start_on(
        config: BrokerConfig,
        disks: FileSystem,
        interceptor: Option<Arc<dyn Interceptor>>,
        shutdown: Shutdown,
    ) -> LocalBoxFuture<'static, Result<RunningBroker, Error>> {
        Box::pin(Self::try_start(config, disks, interceptor, shutdown))
    }

    async fn try_start(
        config: BrokerConfig,
        disks: FileSystem,
        interceptor: Option<Arc<dyn Interceptor>>,
        shutdown: Shutdown,
    ) -> Result<RunningBroker, Error> {
        for warning in &config.warnings {
            warn!("{warning}");
        }
        let background = shutdown.child();
        let starting =
            Self::start_with(Arc::new(config), disks, interceptor, &shutdown, background.clone());
        let started = tokio::select! {
            started = starting => started,
            panicked = shutdown.panics().raised() => Err(panicked.into()),
        };
        if started.is_err() {
            // Stop what was started before the failure.
            background.stop();
        }
        started
    }

    async fn start_with(
        config: Arc<BrokerConfig>,
        disks: FileSystem,
        interceptor: Option<Arc<dyn Interceptor>>,
        shutdown: &Shutdown,
        background: Shutdown,
    ) -> Result<RunningBroker, Error> {
        let problems = Problems::default();
        logs::refuse_foreign(&config)?;
        preflight::audit_problem(&config).map(Error::Config).map_or(Ok(()), Err)?;
        let store = tiering::open_store(&config.bucket).map_err(Error::Config)?;

        // Bind.
        let mut listeners = listeners::bind(&config).await?;
        let addresses: BTreeMap<String, SocketAddr> =
            listeners.iter().map(|bound| (bound.name.clone(), bound.sockets.address())).collect();
        let mut registry = RegistryPort::bind(&config).await?;

        if let Some(problem) = kerberos::problems(&config).await.into_iter().next() {
            return Err(Error::Config(problem));
        }

        // Meet the cluster.
        let client = coordination::client(&config)?;
        let coordinator = CoordinatorWait { client: &client, shutdown };
        let cluster = coordination::meet_cluster(&config, &coordinator).await?;
        let dialler = listeners::dialler(&config, &listeners)?;

        // Open the logs. Protected mode first, while a new log directory can still be told from an
        // existing one.
        let protected_mode = listeners::guard(&config, &mut listeners);
        if let Some(registry) = &mut registry {
            registry.guard(&config, &protected_mode);
        }
        let panics = shutdown.panics().clone();
        let logs =
            logs::open_logs(&cluster.stored_config, cluster.cluster_id, disks, panics).await?;
        coordination::end_previous_registration(&config, &coordinator).await?;
        ensemble_members::follow(&config, &logs, &client, &background);
        coordinator.until_answered(async || await_copies(&logs, &client).await).await?;
        // The next phase creates an empty log for each replica that has none.
        let kept = KeptLogs::of(&logs);
        commit_driver::start(logs.flusher(), &background);

        // Build the parts.
        let (registered, lease) = RegistrationLease::new(&client);
        let broker_epoch = lease.broker_epoch();
        let bucket = store.map(|store| Bucket::new(store, &cluster.cluster_id.to_string()));
        let endpoints = joining::advertised(&config, &addresses);
        let foundation = Foundation {
            config: &config,
            client: &client,
            endpoints,
            logs,
            dialler,
            lease,
            problems,
            bucket,
        };
        let Built { parts, limits, newest } = parts::build(foundation, &background).await?;
        logins::start(&parts, &background).await?;

        // Join.
        let directories = joining::give_up_lost(
            &parts,
            &kept,
            parts.endpoints.clone(),
            &broker_epoch,
            &coordinator,
            &background,
        )
        .await?;
        let (replicas, found) = (&parts.replicas, &parts.impairments);
        let report =
            async || report_at_start(&client, config.broker_id, &newest, replicas, found).await;
        coordinator.until_answered(report).await?;
        let pages = Arc::new(BrokerPages {
            parts: parts.clone(),
            broker_epoch: broker_epoch.clone(),
            connections: limits.broker_wide(),
            connection_limits: limits.connection_limits(),
            requests: limits.requests.clone(),
            role_check: Arc::default(),
            protected_mode: protected_mode.clone(),
            has_joined: AtomicBool::default(),
            coordinators: CoordinatorSurvey::default(),
        });
        let http_address = monitoring::start(&config, pages.clone(), &background).await?;
        let registrar = joining::registrar(&parts, &client, &newest, &addresses, &protected_mode);
        let is_leaving = registrar.is_leaving.clone();
        background.spawn(registrar.run(registered, background.clone()));
        background.spawn(contact::watch(client.clone(), background.clone()));
        joining::take_up_duties(&parts, &client, &newest, &broker_epoch, &background);
        housekeeping::start(&parts.replicas, &config.logs, &background);
        parts.tiering.start(&background);
        joining::until_ready(&config, &coordinator, &parts.image, &broker_epoch).await?;

        // Serve.
        let serving = shutdown.child();
        let registry_url = registry.map(|port| port.serve(parts::for_registry(&parts), &serving));
        listeners::serve_all(listeners, limits, &config, &parts, interceptor, &serving);
        info!(broker_id = %config.broker_id, ?addresses, registry_url, "broker started");
        let broker_id = config.broker_id;
        Ok(RunningBroker {
            broker_id,
            addresses,
            http_address,
            registry_url,
            parts,
            pages,
            client,
            directories,
            broker_epoch,
            serving,
            background,
            is_leaving,
        })
    }
}

impl RunningBroker {
    /// For tools and tests in the same process.
    pub fn parts(&self) -> &Arc<Parts> {
        &self.parts
    }

    /// Answers the container's health check while the broker serves.
    pub fn report_health(&self, socket: &HealthSocket) {
        let pages = self.pages.clone();
        socket.answer(&self.serving, move || Box::pin(pages.clone().container_health()));
    }

    /// Waits until the broker cannot continue. The caller must then [stop](Self::stop) it.
    pub async fn failed(&self) -> Error {
        let mut session = self.client.session();
        tokio::select! {
            () = self.parts.replicas.every_dir_failed() => Error::NoLogDir,
            panicked = self.panics().raised() => panicked.into(),
            // The channel closes with the task that keeps the session.
            _ = session.wait_for(|_| false) => {
                Error::Coordinator("the session's task has ended; the log says why".to_owned())
            }
        }
    }

    pub fn panics(&self) -> &PanicAlarm {
        self.background.panics()
    }

    /// Moves leaders to other brokers, stops serving, leaves the cluster, flushes the logs and
    /// marks them as cleanly closed. After a panic, only stops serving and leaves the cluster.
    // Boxed for the same reason as `Broker::start`.
    #[inline(never)]
    pub fn stop(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            tokio::select! {
                biased;
                _ = self.panics().raised() => self.abort().await,
                () = self.stop_parts() => {}
            }
        })
    }

    /// Ends the broker as a crash would, for a process that continues: no leader is handed over and
    /// no log is closed, but the log directories are unlocked. The session ends at once.
    // Boxed for the same reason as `Broker::start`.
    #[inline(never)]
    pub fn kill(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            self.background.stop();
            self.serving.finish(STOP_TIMEOUT).await;
            self.client.close().await;
            self.background.finish(STOP_TIMEOUT).await;
            let abandon = move || {
                self.parts.replicas.stop_moves();
                self.parts.replicas.logs().abandon();
            };
            if tasks::spawn_blocking(abandon).await.is_err() {
                warn!("unlocking the log directories failed");
            }
        })
    }

    /// Leaves the logs as a crash would. What is in memory may be wrong, and a clean stop could
    /// wait for the task that has panicked.
    async fn abort(self) {
        error!(broker_id = %self.broker_id, "a task has panicked: stopping the broker");
        self.background.stop();
        // Ending the session starts elections, which is safe only once no client is served here.
        if self.serving.finish(ABORT_STEP_TIMEOUT).await {
            let _ = tokio::time::timeout(ABORT_STEP_TIMEOUT, self.client.close()).await;
        }
        if let Some(audit) = &self.parts.audit {
            let _ = tokio::time::timeout(ABORT_STEP_TIMEOUT, audit.flush()).await;
        }
        // Dropping the logs waits for their threads.
        tasks::spawn_blocking(move || drop(self));
    }

    /// Returns whether all tasks have ended. One that waits for coordinators that are gone would do
    /// so until its request times out, unless the client is closed.
    async fn finish_background(&self) -> bool {
        let fail_requests = async {
            self.client.until_disconnected_for(RECORD_TIMEOUT).await;
            self.client.close().await;
            std::future::pending().await
        };
        tokio::select! {
            have_ended = self.background.finish(STOP_TIMEOUT) => have_ended,
            never = fail_requests => never,
        }
    }

    async fn stop_parts(&self) {
        self.parts.tiering.back_up_metadata().await;
        if self.parts.config.replication.controlled_shutdown_enable {
            let admin = &self.parts.admin;
            admin.controlled_shutdown(CONTROLLED_SHUTDOWN_TIMEOUT, &self.is_leaving).await;
        }
        if !self.serving.finish(STOP_TIMEOUT).await {
            warn!("connections did not close within {STOP_TIMEOUT:?}");
        }
        self.parts.tiering.finish_backup().await;
        if !self.finish_background().await {
            warn!("background tasks did not stop within {STOP_TIMEOUT:?}");
        }
        let broker_epoch = self.broker_epoch.borrow().unwrap_or(BrokerEpoch::NONE);
        // From here on, a copy of the log directories that was made while the broker ran is
        // outdated. The broker can also stop without a coordinator.
        let image = self.parts.image.load();
        let noted =
            tokio::time::timeout(RECORD_TIMEOUT, self.directories.record_stop(&image)).await;
        if !matches!(noted, Ok(Ok(()))) {
            warn!("cannot record the clean stop with the coordinator");
        }
        // Leave the cluster before the disk gets busy, since this broker does nothing for it any
        // more.
        self.client.close().await;
        let replicas = self.parts.replicas.clone();
        let close = move || {
            let _guard = replicas.logs().panics().guard();
            replicas.stop_moves();
            replicas.logs().close(broker_epoch.0);
        };
        if tasks::spawn_blocking(close).await.is_err() {
            warn!("closing the logs failed");
        }
        if let Some(audit) = &self.parts.audit {
            audit.flush().await;
        }
        info!(broker_id = %self.broker_id, "broker stopped");
    }
}
