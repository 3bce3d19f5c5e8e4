//! Controlled shutdown. A stopping broker lets the next leaders catch up, marks its registration as
//! shutting down, and continues to serve until the controller has moved its leaders and removed it
//! from all ISRs that can do without it, so that no `acks=all` write waits for it.
//!
//! The broker applies the controller's own election rules to see whether there is anything to move:
//! a single broker, or one whose partitions have no other replicas in sync, stops immediately.

mod successors;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ottla_common::coordination::client::Client;
use ottla_common::types::BrokerId;
use ottla_metadata::config::BrokerConfig;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::registration::announce_shutdown;
use tracing::{info, warn};

use super::ClusterAdmin;
use crate::controller::leaders::{Election, PartitionScan, rules_of};

/// How long a stopping broker waits without a connection if all coordinators refuse it. This
/// outlasts an election among them.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// From this time into the handover, it does not wait for any reconnect. This outlasts an attempt
/// to connect to a silent coordinator, and leaves time to close the logs: Docker kills after 10 s.
const LAST_RECONNECT: Duration = Duration::from_secs(6);

impl ClusterAdmin {
    /// Announces the shutdown and waits up to `timeout` for the controller to move leaders and ISR
    /// places. Without the coordinators nothing can move, so it gives up earlier. `is_leaving` has
    /// the registrar announce it too, if it registers again.
    pub(crate) async fn controlled_shutdown(&self, timeout: Duration, is_leaving: &AtomicBool) {
        let broker_id = self.config.broker_id;
        self.transfers.freeze_successors().await;
        let image = self.image.load();
        let has_work = can_move_anything(&image, &self.config);
        let Some(registered) = image.brokers.get(&broker_id).filter(|_| has_work) else {
            return is_leaving.store(true, Ordering::Release);
        };
        info!(%broker_id, "controlled shutdown: moving leaders to other brokers");
        let moved = async {
            let _pauses = successors::prepare(self).await;
            is_leaving.store(true, Ordering::Release);
            announce_shutdown(&self.client, broker_id, registered.broker_epoch).await?;
            let is_done = |image: &MetadataImage| !can_move_anything(image, &self.config);
            self.image.wait_until(timeout, is_done).await;
            Ok::<_, ottla_common::coordination::client::CoordinationClientError>(())
        };
        let moved = tokio::select! {
            moved = tokio::time::timeout(timeout, moved) => moved,
            () = until_coordinators_are_gone(&self.client) => {
                return warn!("cannot reach the coordinators to move leaders; stopping anyway");
            }
        };
        match moved {
            Ok(Ok(())) if !can_move_anything(&self.image.load(), &self.config) => {}
            Ok(Err(error)) => {
                warn!(%error, "cannot announce the controlled shutdown; stopping anyway")
            }
            _ => {
                warn!("controlled shutdown timed out before all leaders had moved; stopping anyway")
            }
        }
    }
}

async fn until_coordinators_are_gone(client: &Client) {
    let all_have_failed = async {
        loop {
            client.until_disconnected_for(RECONNECT_TIMEOUT).await;
            if client.connect_errors().is_some() || client.is_closed() {
                break;
            }
        }
    };
    let is_too_late = async {
        tokio::time::sleep(LAST_RECONNECT).await;
        client.until_disconnected_for(Duration::ZERO).await;
    };
    tokio::select! {
        () = all_have_failed => {}
        () = is_too_late => {}
    }
}

/// Whether the controller would write any new partition state if this broker shut down.
fn can_move_anything(image: &MetadataImage, config: &BrokerConfig) -> bool {
    let broker_id = config.broker_id;
    let Some(registered) = image.brokers.get(&broker_id) else { return false };
    // A copy of the metadata as it will be once the shutdown is announced.
    let mut leaving = image.clone();
    let mut broker = (**registered).clone();
    broker.shutting_down = true;
    leaving.brokers.insert(broker_id, Arc::new(broker));
    let scan = PartitionScan {
        image: &leaving,
        previous: None,
        retry: &BTreeSet::new(),
        rules: &|topic| rules_of(config, image, topic),
        controller_epoch: image.controller_epoch.value,
    };
    scan.elections().iter().any(|election| takes_from(image, election, broker_id))
}

/// Whether a new state removes a broker as leader or from the ISR.
fn takes_from(image: &MetadataImage, election: &Election, broker: BrokerId) -> bool {
    let topic = image.topic(&election.topic);
    let Some(present) = topic.and_then(|topic| topic.partition(election.partition)) else {
        return false;
    };
    let next = &election.state;
    let leads_no_more = present.leader == Some(broker) && next.leader != Some(broker);
    leads_no_more || (present.isr.contains(&broker) && !next.isr.contains(&broker))
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_common::types::{BrokerEpoch, Uuid, Zxid};
    use ottla_metadata::image::{BrokerImage, PartitionImage, TopicImage};

    fn needs_it(live: &[i32], replicas: &[i32], isr: &[i32]) -> bool {
        let ids = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect::<Vec<_>>();
        let mut image = MetadataImage::default();
        for id in ids(live) {
            let broker = BrokerImage {
                id,
                broker_epoch: BrokerEpoch(1),
                listeners: Vec::new(),
                rack: None,
                shutting_down: false,
                awaits_keys: false,
                open_listeners: Vec::new(),
                log_dirs: Default::default(),
            };
            image.brokers.insert(id, Arc::new(broker));
        }
        let partition = PartitionImage {
            replicas: ids(replicas),
            isr: ids(isr),
            leader: ids(isr).first().copied(),
            state_mzxid: Zxid(5),
            ..PartitionImage::default()
        };
        let name: Arc<str> = "orders".into();
        let topic = TopicImage {
            name: name.clone(),
            id: Uuid([1; 16]),
            partitions: vec![partition],
            node_version: 0,
            czxid: Zxid(1),
        };
        image.topics.insert(name, Arc::new(topic));
        let needed = [("node.id", "1"), ("log.dirs", "unused")];
        can_move_anything(&image, &BrokerConfig::from_properties(needed).unwrap())
    }

    #[test]
    fn a_broker_without_others_stops_at_once() {
        assert!(!needs_it(&[1], &[1], &[1]));
        assert!(!needs_it(&[1, 2], &[1], &[1]));
        assert!(!needs_it(&[1], &[1, 2], &[1, 2]), "the other is gone");
        assert!(!needs_it(&[1, 2], &[1, 2], &[1]), "the other is not in sync");
        assert!(!needs_it(&[1, 2], &[1, 2], &[2]), "it has left already");
    }

    #[test]
    fn a_leader_or_an_in_sync_replica_is_waited_for() {
        assert!(needs_it(&[1, 2], &[1, 2], &[1, 2]));
        assert!(needs_it(&[1, 2], &[1, 2], &[2, 1]));
    }
}
