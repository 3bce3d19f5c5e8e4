//! Waits for the brokers to create the topic that `ottla produce` has asked for.

use std::time::Duration;

use anyhow::anyhow;
use ottla_client::admin::{Admin, ConfigResource};
use ottla_client::cluster::Cluster;
use ottla_common::text::did_you_mean;
use ottla_operations::configs;

/// The brokers answer alike whether they are creating it or never will. After this time their
/// config is asked.
const PATIENCE: Duration = Duration::from_secs(1);

/// Returns the number of its partitions.
pub(super) async fn until_created(cluster: &Cluster, topic: &str) -> anyhow::Result<usize> {
    let refusal = async {
        tokio::time::sleep(PATIENCE).await;
        creates_none(cluster).await.filter(|creates_none| *creates_none)?;
        let all = cluster.refresh_all().await.ok().filter(|all| all.topic(topic).is_none())?;
        let hint = did_you_mean(topic, all.topics().map(|topic| &*topic.name)).unwrap_or_default();
        Some(anyhow!(
            "topic {topic:?} does not exist, and the brokers create none by themselves (\"ottla \
             topics create\" does){hint}"
        ))
    };
    tokio::select! {
        created = cluster.topic(topic) => Ok(created?.partitions.len()),
        Some(refusal) = refusal => Err(refusal),
    }
}

/// `None` if this user may not know.
async fn creates_none(cluster: &Cluster) -> Option<bool> {
    let broker = *cluster.metadata().brokers.keys().next()?;
    let admin = Admin::new(cluster.clone());
    let all = configs::describe(&admin, ConfigResource::broker(broker)).await.ok()?;
    let entry = all.into_iter().find(|entry| entry.name == "auto.create.topics.enable")?;
    Some(entry.value? == "false")
}
