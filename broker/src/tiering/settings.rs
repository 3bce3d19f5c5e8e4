//! After a restore, compares this broker's file with that of the lost one. It names the differences
//! until the operator has confirmed them, and notes in the tree when there are none.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ottla_bucket::error::BucketError;
use ottla_common::cluster_tree::RestoredSettings;
use ottla_metadata::config::restored::differences;

use super::service::Service;

const INTERVAL: Duration = Duration::from_millis(500);

pub(super) async fn watch(service: Arc<Service>) {
    let id = service.broker_id.0;
    loop {
        let restored = service.pointers.image.load().remote.restored_settings.clone();
        let mut problem = None;
        if let Some(restored) = restored.filter(|restored| !restored.settled.contains(&id)) {
            let found = differences(restored.files_for(id), service.dynamic.started_with());
            if found.is_empty() {
                // A lost race or connection is tried again.
                _ = settle(&service).await;
            } else {
                // No file agrees with settings that are unknown, or with two that differ.
                let lost: BTreeSet<_> = restored.files_for(id).map(|file| &file.settings).collect();
                let can_agree = lost.len() == 1 && !lost.contains(&None);
                let step = if can_agree {
                    "Correct this broker's file, or"
                } else {
                    "Check all brokers' files, then"
                };
                problem = Some(format!(
                    "the cluster was restored, and keeps all data that the lost brokers' settings \
                     would: {}. {step} let the new settings apply with \"ottla bucket \
                     confirm-settings\"",
                    found.join("; ")
                ));
            }
        }
        service.note("settings", problem);
        tokio::time::sleep(INTERVAL).await;
    }
}

async fn settle(service: &Service) -> Result<(), BucketError> {
    let client = &service.pointers.client;
    let Some((data, stat)) = client.get(RestoredSettings::PATH).await? else { return Ok(()) };
    let Ok(mut restored) = RestoredSettings::decode(&data) else { return Ok(()) };
    restored.settled.insert(service.broker_id.0);
    // A broker with a new ID is bound too.
    let image = service.pointers.image.load();
    if restored.is_settled() && image.brokers.keys().all(|id| restored.settled.contains(&id.0)) {
        client.delete(RestoredSettings::PATH, Some(stat.version)).await?;
    } else {
        client.set(RestoredSettings::PATH, restored.encode(), Some(stat.version)).await?;
    }
    Ok(())
}
