//! The brokers of a test cluster as its other parts see them: their states and metadata, and a way
//! to ask the [`supervisor`] for a change.

mod reserved_port;
pub(crate) mod supervisor;

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_broker::handlers::shared::context::Parts;
use ottla_common::types::BrokerId;
use ottla_metadata::image::{MetadataImage, PartitionImage};
use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::{mpsc, oneshot, watch};

use crate::error::ControlError;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum BrokerState {
    Running,
    /// Replicates and keeps its leaders, but leaves clients waiting.
    Frozen,
    Stopping,
    Down,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Stop,
    Kill,
    Start,
    Restart,
    Freeze,
    Thaw,
}

struct Command {
    broker: BrokerId,
    change: Change,
    done: oneshot::Sender<Result<(), ControlError>>,
}

/// One broker through all its restarts. Only the supervisor changes it.
pub(crate) struct TestBroker {
    pub id: BrokerId,
    pub address: String,
    pub serves_registry: bool,
    state: watch::Sender<BrokerState>,
    /// `None` unless it serves.
    parts: Mutex<Option<Arc<Parts>>>,
}

impl TestBroker {
    pub(crate) fn state(&self) -> BrokerState {
        *self.state.borrow()
    }

    /// Returns the first state that is `wanted`, which may be the present one.
    pub(crate) async fn until(&self, wanted: impl Fn(BrokerState) -> bool) -> BrokerState {
        let mut states = self.state.subscribe();
        states.wait_for(|state| wanted(*state)).await.map_or(BrokerState::Down, |state| *state)
    }
}

#[derive(Clone)]
pub(crate) struct Brokers {
    all: Arc<BTreeMap<BrokerId, Arc<TestBroker>>>,
    commands: mpsc::Sender<Command>,
}

impl Brokers {
    pub(crate) fn all(&self) -> impl Iterator<Item = &Arc<TestBroker>> {
        self.all.values()
    }

    pub(crate) fn find(&self, id: i32) -> Result<BrokerId, ControlError> {
        self.all.get(&BrokerId(id)).map(|broker| broker.id).ok_or_else(|| {
            let known: Vec<_> = self.all.keys().map(ToString::to_string).collect();
            ControlError::Invalid(format!("there is no broker {id}; choose {}", known.join(", ")))
        })
    }

    /// Changes happen one at a time, and finish even if the caller stops waiting.
    pub(crate) async fn change(
        &self,
        broker: BrokerId,
        change: Change,
    ) -> Result<(), ControlError> {
        let (done, result) = oneshot::channel();
        let _ = self.commands.send(Command { broker, change, done }).await;
        result.await.unwrap_or_else(|_| Err(ControlError::Failed("the cluster ends".to_owned())))
    }

    /// The parts of the brokers that serve, frozen ones included.
    pub(crate) fn serving(&self) -> Vec<Arc<Parts>> {
        self.all().filter_map(|broker| broker.parts.lock().clone()).collect()
    }

    /// Whether `holds` for the metadata of every broker that serves.
    pub(crate) fn all_show(&self, holds: impl Fn(&MetadataImage) -> bool) -> bool {
        self.serving().iter().all(|parts| holds(&parts.image.load()))
    }

    /// Whether all brokers run, and all replicas are in sync.
    pub(crate) fn are_whole(&self) -> bool {
        self.all().all(|broker| broker.state() == BrokerState::Running)
            && self.all_show(|image| {
                partitions(image).all(|state| state.isr.len() == state.replicas.len())
            })
    }
}

pub(crate) fn partitions(image: &MetadataImage) -> impl Iterator<Item = &PartitionImage> {
    image.topics.values().flat_map(|topic| &topic.partitions)
}
