//! Owns the running brokers, and starts, stops, kills and freezes them on command. It runs on the
//! main task, because a broker's start cannot move between threads.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use ottla_broker::broker::{Broker, RunningBroker};
use ottla_broker::controller::internal_topics::InternalTopic;
use ottla_broker::handlers::interception::Interceptor;
use ottla_cli_servers::{DevAddresses, port_of, startup_error};
use ottla_common::shutdown::Shutdown;
use ottla_common::types::BrokerId;
use ottla_metadata::config::broker::BrokerConfig;
use ottla_metadata::image::MetadataImage;
use ottla_storage::disk::files::{FaultHook, FileOperation, FileSystem, Verdict};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};

use super::reserved_port::ReservedPort;
use super::{BrokerState, Brokers, Change, Command, TestBroker};
use crate::TestOptions;
use crate::error::ControlError;
use crate::settings::{BrokerPlace, broker_config};

/// How long a broker may take to learn of the others, or of a new topic.
const METADATA_TIMEOUT: Duration = Duration::from_secs(30);

/// Created at the start, since nearly every test needs one, and a client that finds it missing
/// backs off.
const EARLY_TOPICS: [InternalTopic; 2] = [InternalTopic::Offsets, InternalTopic::Transactions];

/// Makes the interceptor of a broker that is about to start.
pub(crate) type NewInterceptor<'a> = &'a dyn Fn(Arc<TestBroker>) -> Arc<dyn Interceptor>;

pub(crate) struct Supervisor {
    slots: BTreeMap<BrokerId, Slot>,
    commands: mpsc::Receiver<Command>,
}

struct Slot {
    broker: Arc<TestBroker>,
    config: BrokerConfig,
    ports: Vec<ReservedPort>,
    running: Option<RunningBroker>,
    /// These two are new for each start.
    shutdown: Shutdown,
    fence: Arc<Fence>,
}

/// Keeps what is left of a killed broker, such as work on a blocking thread, away from the files of
/// its successor.
#[derive(Debug, Default)]
struct Fence(AtomicBool);

impl FaultHook for Fence {
    fn before(&self, _: FileOperation, _: &Path, _: usize) -> Verdict {
        if self.0.load(Ordering::Acquire) {
            return Verdict::Fail(io::Error::other("the broker was killed"));
        }
        Verdict::Proceed
    }
}

impl Supervisor {
    /// Reserves the ports and checks the configs. Starts nothing yet.
    pub(crate) fn new(
        options: &TestOptions,
        dir: &Path,
        coordinator: &str,
    ) -> anyhow::Result<(Self, Brokers)> {
        let slots = (1..=options.brokers).map(|id| Slot::new(options, id, dir, coordinator));
        let slots = slots.map(|slot| slot.map(|slot| (slot.broker.id, slot)));
        let slots: BTreeMap<_, _> = slots.collect::<anyhow::Result<_>>()?;
        let all = slots.iter().map(|(id, slot)| (*id, slot.broker.clone())).collect();
        let (sender, commands) = mpsc::channel(1);
        Ok((Self { slots, commands }, Brokers { all: Arc::new(all), commands: sender }))
    }

    /// Returns once every broker knows the others, and the leaders of the internal topics.
    pub(crate) async fn start_all(
        &mut self,
        interceptor: NewInterceptor<'_>,
    ) -> anyhow::Result<()> {
        let started = join_all(self.slots.values_mut().map(|slot| slot.start(interceptor))).await;
        started.into_iter().collect::<anyhow::Result<()>>()?;
        let count = self.slots.len();
        self.until_shown("each other", |image| image.brokers.len() == count).await?;
        let admin = &self.running().next().context("there is no broker")?.parts().admin;
        for created in join_all(EARLY_TOPICS.map(|topic| admin.ensure_internal_topic(topic))).await
        {
            created.map_err(|error| anyhow::anyhow!("cannot create an internal topic: {error}"))?;
        }
        let has_leaders = |image: &MetadataImage| {
            EARLY_TOPICS.iter().all(|topic| image.topic(topic.name()).is_some())
                && super::partitions(image).all(|partition| partition.leader.is_some())
        };
        self.until_shown("the internal topics", has_leaders).await
    }

    async fn until_shown(
        &self,
        what: &str,
        holds: impl Fn(&MetadataImage) -> bool + Copy + Send + Sync,
    ) -> anyhow::Result<()> {
        for broker in self.running() {
            let shown = broker.parts().image.wait_until(METADATA_TIMEOUT, holds).await;
            shown.with_context(|| format!("the brokers have not learnt of {what}; see the log"))?;
        }
        Ok(())
    }

    fn running(&self) -> impl Iterator<Item = &RunningBroker> {
        self.slots.values().filter_map(|slot| slot.running.as_ref())
    }

    /// Without those of the coordinators.
    pub(crate) fn addresses(&self) -> DevAddresses {
        let metrics = self.running().filter_map(|broker| broker.http_address);
        DevAddresses {
            brokers: self
                .slots
                .iter()
                .map(|(id, slot)| (id.0, slot.broker.address.clone()))
                .collect(),
            broker_metrics: metrics.map(|address| format!("http://{address}/metrics")).collect(),
            registry: self.running().find_map(|broker| broker.registry_url.clone()),
            ..DevAddresses::default()
        }
    }

    /// Carries out commands until a broker fails.
    pub(crate) async fn run(&mut self, interceptor: NewInterceptor<'_>) -> anyhow::Result<()> {
        loop {
            let running = self.slots.values().filter_map(|slot| slot.running.as_ref());
            let mut failures: FuturesUnordered<_> = running.map(RunningBroker::failed).collect();
            let command = tokio::select! {
                command = self.commands.recv() => command,
                Some(error) = failures.next() => return Err(error.into()),
            };
            drop(failures);
            let Some(Command { broker, change, done }) = command else { return Ok(()) };
            if let Some(slot) = self.slots.get_mut(&broker) {
                let _ = done.send(slot.change(change, interceptor).await);
            }
        }
    }

    /// Kills all brokers, since nobody will read their logs again.
    pub(crate) async fn end(mut self) {
        self.slots.values().for_each(|slot| slot.shutdown.stop());
        join_all(self.slots.values_mut().map(Slot::kill)).await;
    }
}

impl Slot {
    fn new(options: &TestOptions, id: u16, dir: &Path, coordinator: &str) -> anyhow::Result<Self> {
        let reserve = |flag, port| {
            ReservedPort::new(port).map_err(|error| {
                let text = format!("cannot listen on 127.0.0.1:{port}: {error}");
                startup_error(&format!("broker {id}"), flag, io::Error::new(error.kind(), text))
            })
        };
        let port = reserve("--port", port_of("broker", id, "--port", options.port)?)?;
        let http_port = reserve("--port", 0)?;
        let registry_port = options.registry_port.filter(|_| id == 1);
        let registry_port =
            registry_port.map(|port| reserve("--registry-port", port)).transpose()?;
        let place = BrokerPlace {
            id: id.into(),
            dir: &dir.join(format!("broker-{id}")),
            coordinator,
            port: port.number,
            http_port: http_port.number,
            registry_port: registry_port.as_ref().map(|port| port.number),
        };
        let broker = TestBroker {
            id: BrokerId(id.into()),
            address: format!("127.0.0.1:{}", port.number),
            serves_registry: registry_port.is_some(),
            state: watch::Sender::new(BrokerState::Down),
            parts: Mutex::default(),
        };
        Ok(Self {
            broker: Arc::new(broker),
            config: broker_config(&place, options.brokers, &options.config)?,
            ports: [port, http_port].into_iter().chain(registry_port).collect(),
            running: None,
            shutdown: Shutdown::new(),
            fence: Arc::default(),
        })
    }

    async fn change(
        &mut self,
        change: Change,
        interceptor: NewInterceptor<'_>,
    ) -> Result<(), ControlError> {
        use BrokerState::{Down, Frozen, Running};
        let failed = |error: anyhow::Error| ControlError::Failed(error.to_string());
        match (change, self.broker.state()) {
            (Change::Stop, Running | Frozen) => self.stop().await,
            (Change::Kill, Running | Frozen) => self.kill().await,
            (Change::Start, Down) => self.start(interceptor).await.map_err(failed)?,
            (Change::Restart, Running) => {
                self.stop().await;
                self.start(interceptor).await.map_err(failed)?;
            }
            (Change::Freeze, Running) => self.set(Frozen),
            (Change::Thaw, Frozen) => self.set(Running),
            (_, state) => {
                let text = format!("cannot {change:?} broker {}: it is {state:?}", self.broker.id);
                return Err(ControlError::Failed(text.to_lowercase()));
            }
        }
        Ok(())
    }

    fn set(&self, state: BrokerState) {
        self.broker.state.send_replace(state);
        if matches!(state, BrokerState::Stopping | BrokerState::Down) {
            *self.broker.parts.lock() = None;
        }
    }

    async fn start(&mut self, interceptor: NewInterceptor<'_>) -> anyhow::Result<()> {
        (self.shutdown, self.fence) = (Shutdown::new(), Arc::default());
        self.ports.iter_mut().for_each(ReservedPort::lend);
        let disks = FileSystem::with_hook(self.fence.clone());
        let interceptor = Some(interceptor(self.broker.clone()));
        // Before the start, which ends by serving clients.
        self.set(BrokerState::Running);
        let config = self.config.clone();
        match Broker::start_on(config, disks, interceptor, self.shutdown.clone()).await {
            Ok(running) => {
                *self.broker.parts.lock() = Some(running.parts().clone());
                self.running = Some(running);
                Ok(())
            }
            Err(error) => {
                self.kill().await;
                Err(startup_error(&format!("broker {}", self.broker.id), "--port", error))
            }
        }
    }

    async fn stop(&mut self) {
        self.set(BrokerState::Stopping);
        if let Some(running) = self.running.take() {
            running.stop().await;
        }
        self.set(BrokerState::Down);
        self.ports.iter_mut().for_each(ReservedPort::take_back);
    }

    async fn kill(&mut self) {
        self.set(BrokerState::Down);
        if let Some(running) = self.running.take() {
            running.kill().await;
            self.fence.0.store(true, Ordering::Release);
        }
        self.ports.iter_mut().for_each(ReservedPort::take_back);
    }
}
