//! Writes feature levels to the tree, for UpdateFeatures.
//!
//! The tree is the coordinator's znode tree; the image is this broker's snapshot of it, which may
//! lag.

use ottla_common::cluster_tree::FinalizedFeatures;
use ottla_common::coordination::protocol::CreateMode;
use ottla_metadata::features::{FeatureUpdate, FinalizedLevels, check_update};
use ottla_protocol::error_code::ErrorCode;
use tracing::info;

use super::{AdminError, ClusterAdmin};
use crate::controller::writes::is_lost_race;

impl ClusterAdmin {
    /// Sets the levels of features, all or none.
    ///
    /// # Errors
    /// `INVALID_UPDATE_VERSION` for the first level that is not allowed.
    pub async fn update_features(
        &self,
        updates: &[FeatureUpdate],
        validate_only: bool,
    ) -> Result<(), AdminError> {
        let path = FinalizedFeatures::PATH;
        let unreadable = |error| AdminError::unreadable("feature levels", &error);
        loop {
            let found = self.client.get(path).await?;
            let set = match &found {
                Some((data, _)) => FinalizedFeatures::decode(data).map_err(unreadable)?.features,
                None => Default::default(),
            };
            let mut levels = FinalizedLevels { set: set.clone(), ..FinalizedLevels::default() };
            let controller = self.image.load().controller.unwrap_or(self.config.broker_id);
            for update in updates {
                let checked = check_update(&levels, update, controller.0);
                checked.map_err(|why| AdminError::new(ErrorCode::InvalidUpdateVersion, why))?;
                if levels.level(&update.name) != update.level {
                    levels.set.insert(update.name.clone(), update.level);
                }
            }
            if validate_only {
                return Ok(());
            }
            if levels.set == set {
                self.shown_as_found(found.as_ref().map(|(_, stat)| stat)).await;
                return Ok(());
            }
            let data = FinalizedFeatures::new(levels.set.clone()).encode();
            let written = match found {
                Some((_, stat)) => self.client.set(path, data, Some(stat.version)).await,
                None => self.client.create(path, data, CreateMode::Persistent).await.map(|c| c.1),
            };
            match written {
                Ok(stat) => {
                    info!(levels = ?levels.set, "changed feature levels");
                    self.shown_at(stat.mzxid).await;
                    return Ok(());
                }
                Err(error) if is_lost_race(&error) => {}
                Err(error) => return Err(AdminError::from_client(&error)),
            }
        }
    }
}
