//! Explains why a new share group does not deliver the records that its topics already have.

use std::time::Duration;

use ottla_client::admin::{Admin, ConfigResource};
use ottla_client::cluster::{Cluster, EARLIEST_TIMESTAMP, Isolation, LATEST_TIMESTAMP};
use ottla_common::types::TopicPartition;
use ottla_operations::configs::describe;
use tokio::time::timeout;

use super::QueueReading;

const RESET: &str = "share.auto.offset.reset";

/// The group's start waits for these requests, and must not hang for the sake of a note.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// `None` also if the cluster does not answer in time, or refuses this client.
pub(super) async fn for_new_group(cluster: &Cluster, reading: &QueueReading) -> Option<String> {
    let skips = timeout(LOOKUP_TIMEOUT, skips_records(cluster, reading)).await.ok()??;
    let group = &reading.group;
    skips.then(|| {
        format!(
            "share group {group} is new, so it starts at the end and skips the existing records. \
             To read them, stop its members and run \"ottla groups reset {group} --to earliest \
             --execute\". A group with {RESET}=earliest starts at the beginning"
        )
    })
}

async fn skips_records(cluster: &Cluster, reading: &QueueReading) -> Option<bool> {
    let admin = Admin::new(cluster.clone());
    if !has_records(cluster, &reading.topics).await?
        || admin.is_share_group(&reading.group).await.ok()?
    {
        return Some(false);
    }
    let configs = describe(&admin, ConfigResource::group(reading.group.as_str())).await.ok()?;
    let reset = configs.into_iter().find(|entry| entry.name == RESET)?.value?;
    Some(reset.eq_ignore_ascii_case("latest"))
}

async fn has_records(cluster: &Cluster, topics: &[String]) -> Option<bool> {
    let mut partitions = Vec::new();
    for topic in topics {
        let count = cluster.topic(topic).await.map_or(0, |found| found.partitions_count());
        partitions.extend((0..count).map(|number| TopicPartition::new(topic.as_str(), number)));
    }
    let sum = async |timestamp: i64| {
        let wanted: Vec<_> = partitions.iter().map(|name| (name.clone(), timestamp)).collect();
        let listed = cluster.list_offsets(&wanted, Isolation::ReadUncommitted).await;
        listed.into_iter().map(|(_, found)| found.ok()?.offset).sum::<Option<i64>>()
    };
    Some(sum(EARLIEST_TIMESTAMP).await? < sum(LATEST_TIMESTAMP).await?)
}
