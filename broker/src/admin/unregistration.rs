//! Removes the stored metadata of a broker that will not return, for UnregisterBroker, and
//! keeps deleted topics from waiting for such a broker.
//!
//! The tree is the coordinator's znode tree; the image is this broker's snapshot of it, which may
//! lag.

use std::collections::BTreeSet;

use ottla_common::cluster_tree::{BrokerDirectories, BrokerRegistration};
use ottla_common::coordination::protocol::CoordinationError;
use ottla_common::types::BrokerId;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::error_code::ErrorCode;
use tracing::info;

use super::{AdminError, ClusterAdmin};

impl ClusterAdmin {
    /// Deletes the znode that lists a broker's log directories. The broker's registration has
    /// already ended with its session.
    ///
    /// # Errors
    /// `BROKER_ID_NOT_REGISTERED` if there is no such znode; `INVALID_REQUEST` if the broker is
    /// alive, or if it is in the ISR or ELR of a partition: it may have the only copy of records.
    pub async fn unregister_broker(&self, id: BrokerId) -> Result<(), AdminError> {
        let refused = |text: String| Err(AdminError::new(ErrorCode::InvalidRequest, text));
        let is_registered = self.is_registered(id).await?;
        let image = self.image.load();
        if is_registered || image.brokers.contains_key(&id) {
            return refused(format!("Broker {id} is alive. Stop it before unregistering it."));
        }
        let counts_on = |isr: &[BrokerId], elr: &[BrokerId]| isr.contains(&id) || elr.contains(&id);
        let partitions = image.topics.values().flat_map(|topic| &topic.partitions);
        let count = partitions.filter(|known| counts_on(&known.isr, &known.elr)).count();
        if count > 0 {
            return refused(format!(
                "{count} partitions have broker {id} in their ISR or ELR. Reassign them, or elect \
                 other leaders, before unregistering it."
            ));
        }
        match self.client.delete(&BrokerDirectories::path(id), None).await {
            Ok(()) => {
                info!(broker_id = %id, "unregistered broker");
                Ok(())
            }
            Err(error) => match error.refusal() {
                Some(CoordinationError::NoNode { .. }) => {
                    let text = format!("Broker ID {id} is not currently registered");
                    Err(AdminError::new(ErrorCode::BrokerIdNotRegistered, text))
                }
                _ => Err(AdminError::from_client(&error)),
            },
        }
    }

    /// The records of the brokers that are down, but not unregistered. One that cannot be decoded
    /// is empty.
    pub(crate) async fn stopped_brokers(
        &self,
        image: &MetadataImage,
    ) -> Result<Vec<(BrokerId, BrokerDirectories)>, AdminError> {
        let names = self.client.children(BrokerDirectories::PARENT).await?;
        let known = names.iter().filter_map(|name| name.parse().ok().map(BrokerId));
        let down: Vec<BrokerId> = known.filter(|id| !image.brokers.contains_key(id)).collect();
        let mut stopped = Vec::new();
        for id in down {
            if let Some((data, _)) = self.client.get(&BrokerDirectories::path(id)).await? {
                stopped.push((id, BrokerDirectories::decode(&data).unwrap_or_default()));
            }
        }
        Ok(stopped)
    }

    /// Those of `brokers` that were unregistered. A broker that is merely down still has the znode
    /// of its log directories.
    pub(super) async fn removed_among(
        &self,
        mut brokers: BTreeSet<BrokerId>,
        image: &MetadataImage,
    ) -> Result<BTreeSet<BrokerId>, AdminError> {
        // A restored or adopted tree lacks the znodes of brokers that have not started since.
        brokers.retain(|id| !image.brokers.contains_key(id) && !image.flaws.affect_all());
        if !brokers.is_empty() {
            let known = self.client.children(BrokerDirectories::PARENT).await?;
            brokers.retain(|id| !known.contains(&id.to_string()));
        }
        Ok(brokers)
    }

    /// Takes unregistered brokers out of the tombstones of deleted topics. They never confirm, and
    /// a mirror cannot use a topic's ID again while its tombstone stands.
    pub(crate) async fn release_tombstones(&self) -> Result<(), AdminError> {
        let image = self.image.load();
        let tombstones = image.deleted_topics.values();
        let pending = tombstones.flat_map(|it| it.value.pending.iter().copied()).collect();
        let removed = self.removed_among(pending, &image).await?;
        for (id, tombstone) in &image.deleted_topics {
            for broker in tombstone.value.pending.intersection(&removed) {
                self.confirm_dropped(*id, *broker).await?;
            }
        }
        Ok(())
    }

    /// Asks the coordinator, since the image may lag.
    async fn is_registered(&self, id: BrokerId) -> Result<bool, AdminError> {
        self.client.sync().await?;
        Ok(self.client.exists(&BrokerRegistration::path(id)).await?.is_some())
    }
}
