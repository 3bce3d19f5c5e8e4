//! Sends clients to the new leaders while a stalled disk keeps this broker from applying images.
//!
//! Applying an image creates and deletes logs, so it can hang for as long as a disk does. The
//! controller moves the leaderships meanwhile. A broker that still named itself as their leader
//! would hold on to every client that asks it.

use std::sync::Arc;
use std::time::Duration;

use ottla_common::shutdown::Shutdown;
use ottla_common::types::BrokerId;
use ottla_common::{panics, tasks};
use ottla_metadata::image::MetadataImage;
use ottla_metadata::watcher::{ImageHandle, Newest};

use crate::replication::replica_manager::ReplicaManager;
use crate::replication::rules::leadership::succession::Successor;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);

pub(crate) struct Redirection {
    pub broker_id: BrokerId,
    pub newest: ImageHandle<Newest>,
    pub applied: ImageHandle,
    pub replicas: Arc<ReplicaManager>,
}

impl Redirection {
    pub(crate) async fn run(self, shutdown: Shutdown) {
        shutdown.run_until_stopped(self.keep_checking()).await;
    }

    async fn keep_checking(&self) {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if self.is_blocked() {
                let image = self.newest.load();
                self.applied.set_delayed(image.clone());
                let (replicas, broker_id) = (self.replicas.clone(), self.broker_id);
                let ending = move || end_lost_leaderships(&replicas, &image, broker_id);
                panics::propagate(tasks::spawn_blocking(ending).await);
            } else {
                self.applied.drop_outdated_delayed();
            }
        }
    }

    fn is_blocked(&self) -> bool {
        self.replicas.applying().age_ms() > 0
            && self.replicas.logs().dirs().iter().any(|dir| dir.health().is_stalled())
    }
}

/// A follower's last fetch usually reports the election too, but that fetch can be lost.
pub(in crate::replication) fn end_lost_leaderships(
    replicas: &ReplicaManager,
    image: &MetadataImage,
    broker_id: BrokerId,
) {
    for partition in replicas.all() {
        let topic = image.topic_by_id(partition.topic_id());
        let state = topic.and_then(|topic| topic.partition(partition.topic_partition().partition));
        if let Some(state) = state.filter(|state| state.leader != Some(broker_id)) {
            let successor = Successor { leader_epoch: state.leader_epoch, leader: state.leader };
            partition.try_step_aside(successor);
        }
    }
}
