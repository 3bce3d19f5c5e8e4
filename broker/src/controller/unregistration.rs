//! Removes the stored metadata of a broker that will not return, for UnregisterBroker.
//!
//! The tree is the coordinator's znode tree; the image is this broker's snapshot of it, which may
//! lag.

use ottla_common::cluster_tree::{BrokerDirectories, BrokerRegistration};
use ottla_common::coordination::protocol::CoordinationError;
use ottla_common::types::BrokerId;
use ottla_protocol::error_code::ErrorCode;
use tracing::info;

use super::admin::{AdminError, ClusterAdmin};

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

    /// Asks the coordinator, since the image may lag.
    async fn is_registered(&self, id: BrokerId) -> Result<bool, AdminError> {
        let found = async {
            self.client.sync().await?;
            self.client.exists(&BrokerRegistration::path(id)).await
        };
        found.await.map(|stat| stat.is_some()).map_err(|error| AdminError::from_client(&error))
    }
}
