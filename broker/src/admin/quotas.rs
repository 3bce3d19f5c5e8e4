//! Writes client quotas to the tree, for AlterClientQuotas.
//!
//! The tree is the coordinator's znode tree; the image is this broker's snapshot of it, which may
//! lag.

use ottla_common::cluster_tree::{ConfigOverrides, QuotaEntity};
use ottla_common::coordination::client::CoordinationClientError;
use ottla_common::coordination::protocol::{CoordinationError, CreateMode, Stat};
use ottla_metadata::config::Overrides;
use ottla_metadata::config::quotas::{QuotaOp, alter};
use ottla_protocol::error_code::ErrorCode;
use tracing::info;

use super::{AdminError, ClusterAdmin};
use crate::controller::writes::is_lost_race;

impl ClusterAdmin {
    /// Changes the quotas of one entity, all or none, and waits until the image shows them. Other
    /// configs of the entity stay.
    ///
    /// # Errors
    /// `INVALID_REQUEST` if a change is invalid.
    pub(crate) async fn alter_quotas(
        &self,
        entity: &QuotaEntity,
        ops: &[QuotaOp],
        validate_only: bool,
    ) -> Result<(), AdminError> {
        let unreadable = |error| AdminError::unreadable("quotas", &error);
        loop {
            let found = self.client.get(&entity.path()).await?;
            let current = match &found {
                Some((data, _)) => ConfigOverrides::decode(data).map_err(unreadable)?,
                None => ConfigOverrides::default(),
            };
            let next = alter(entity, &current.config, ops);
            let next = next.map_err(|text| AdminError::new(ErrorCode::InvalidRequest, text))?;
            if validate_only {
                return Ok(());
            }
            if next == current.config {
                self.shown_as_found(found.as_ref().map(|(_, stat)| stat)).await;
                return Ok(());
            }
            match self.write_quotas(entity, next, found.map(|(_, stat)| stat.version)).await {
                Ok(stat) => {
                    info!(path = entity.path(), "changed quotas");
                    self.shown_at(stat.mzxid).await;
                    return Ok(());
                }
                Err(error) if is_lost_race(&error) => {}
                Err(error) => return Err(AdminError::from_client(&error)),
            }
        }
    }

    async fn write_quotas(
        &self,
        entity: &QuotaEntity,
        next: Overrides,
        version: Option<i32>,
    ) -> Result<Stat, CoordinationClientError> {
        let (path, data) = (entity.path(), ConfigOverrides::new(next).encode());
        if version.is_some() {
            return self.client.set(&path, data, version).await;
        }
        // The node of a user and client ID lies below the user's own config node.
        if let Some([user, clients]) = entity.parents() {
            let none = ConfigOverrides::new(Overrides::new()).encode();
            match self.client.create(&user, none, CreateMode::Persistent).await {
                Ok(_)
                | Err(CoordinationClientError::Refused(CoordinationError::NodeExists { .. })) => {}
                Err(error) => return Err(error),
            }
            self.client.ensure(&clients).await?;
        }
        Ok(self.client.create(&path, data, CreateMode::Persistent).await?.1)
    }
}
