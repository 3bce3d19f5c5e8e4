//! Explains why a share group delivers none of the records that a topic already had when the group
//! first read it. It needs no permission beyond those of a worker.

use std::time::Duration;

use ottla_client::admin::Admin;
use ottla_client::cluster::{Cluster, EARLIEST_TIMESTAMP, Isolation, LATEST_TIMESTAMP};
use ottla_common::types::TopicPartition;
use ottla_operations::why::command;
use ottla_protocol::ErrorCode;
use tokio::time::timeout;

use super::QueueReading;

/// The member's start waits for these requests, and must not hang for the sake of a note.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// To be called before the member joins. The note applies if the member then receives nothing.
pub(super) async fn note(cluster: &Cluster, reading: &QueueReading) -> Option<String> {
    let topic = timeout(LOOKUP_TIMEOUT, new_topic(cluster, reading)).await.ok()??;
    let group = &reading.group;
    let reset =
        command("groups reset {} --share --topic {} --to earliest --execute", &[group, topic])?;
    Some(format!(
        "share group {group} has not read {topic} before, so it starts at the end, unless its \
         share.auto.offset.reset says otherwise. To deliver the existing records, stop the group's \
         members and run: {reset}"
    ))
}

/// The first topic that has records, and no position of the group.
async fn new_topic<'a>(cluster: &Cluster, reading: &'a QueueReading) -> Option<&'a str> {
    let offsets = match Admin::new(cluster.clone()).share_group_offsets(&reading.group).await {
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => Default::default(),
        offsets => offsets.ok()?,
    };
    for topic in &reading.topics {
        let is_known =
            offsets.iter().any(|(name, offset)| *name.topic == **topic && offset.start.is_some());
        if !is_known && has_records(cluster, topic).await == Some(true) {
            return Some(topic);
        }
    }
    None
}

async fn has_records(cluster: &Cluster, topic: &str) -> Option<bool> {
    let count = cluster.topic(topic).await.ok()?.partitions_count();
    let sum = async |timestamp: i64| {
        let wanted: Vec<_> =
            (0..count).map(|number| (TopicPartition::new(topic, number), timestamp)).collect();
        let listed = cluster.list_offsets(&wanted, Isolation::ReadUncommitted).await;
        listed.into_iter().map(|(_, found)| found.ok()?.offset).sum::<Option<i64>>()
    };
    Some(sum(EARLIEST_TIMESTAMP).await? < sum(LATEST_TIMESTAMP).await?)
}
