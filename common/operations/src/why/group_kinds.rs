//! The evidence that only share groups and streams groups have.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_common::kafka_client::ClientError;
use ottla_protocol::delivery_time;
use ottla_protocol::records::Record;

use super::evidence::{QueueEvidence, TopologyEvidence};
use crate::configs;
use crate::history::within;
use ottla_client::admin::{Admin, ConfigResource, GroupDescription};

/// The configs of a share group that hold records back.
pub(super) async fn queue(
    admin: &Admin,
    group: &str,
    time_limit: Duration,
) -> Result<QueueEvidence, ClientError> {
    let describing = configs::describe(admin, ConfigResource::group(group));
    let entries = within(time_limit, "DescribeConfigs", describing).await?;
    let value = |key: &str| {
        let entry = entries.iter().find(|entry| entry.name == key)?;
        entry.value.clone().filter(|value| !value.is_empty())
    };
    let delay_header = value("share.delay.header");
    let is_ordered_by_key =
        value("share.delivery.order").is_some_and(|order| order.eq_ignore_ascii_case("key"));
    let backoff_ms = value("share.redelivery.backoff.ms").and_then(|ms| ms.parse::<u64>().ok());
    let backoff_ms = backoff_ms.filter(|ms| *ms > 0);
    let is_plain = delay_header.is_none() && backoff_ms.is_none() && !is_ordered_by_key;
    let locks = value("share.partition.max.record.locks").and_then(|it| it.parse::<i64>().ok());
    let window = locks.filter(|_| is_plain);
    Ok(QueueEvidence { delay_header, backoff_ms, is_ordered_by_key, window })
}

/// `None` unless the group is a streams group that is not ready.
pub(super) async fn not_ready(
    admin: &Admin,
    group: &GroupDescription,
    time_limit: Duration,
) -> Result<Option<TopologyEvidence>, ClientError> {
    let Some(topology) = group.topology.clone().filter(|_| group.state == "NotReady") else {
        return Ok(None);
    };
    let topics = &topology.source_topics() | &topology.internal_topics();
    let names: Vec<&str> = topics.iter().map(String::as_str).collect();
    let metadata = within(time_limit, "Metadata", admin.cluster().refresh(&names)).await?;
    let mut partition_counts = BTreeMap::new();
    for name in names {
        if let Some(topic) = metadata.topic(name) {
            partition_counts.insert(name.to_owned(), topic.partitions.len());
        }
    }
    Ok(Some(TopologyEvidence { topology, partition_counts }))
}

/// The time in a record's delay header, in milliseconds since 1970.
pub(super) fn due_at_ms(record: &Record, header: &str) -> Option<i64> {
    let found = record.headers.iter().rfind(|it| it.key == header.as_bytes())?;
    delivery_time::parse(found.value.as_deref()?)
}
