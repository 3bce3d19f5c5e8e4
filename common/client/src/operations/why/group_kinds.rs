//! The evidence that only share groups and streams groups have.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_common::kafka_client::ClientError;
use ottla_protocol::records::Record;

use super::evidence::{QueueEvidence, TopologyEvidence};
use crate::admin::{Admin, ConfigResource, GroupDescription};
use crate::operations::configs;
use crate::operations::history::within;

/// A smaller number in a delay header counts seconds.
const MILLISECONDS_FROM: i64 = 100_000_000_000;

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

/// The time in a record's delay header, in milliseconds since 1970. It reads the forms that the
/// broker reads, but drops fractions of a number.
pub(super) fn due_at_ms(record: &Record, header: &str) -> Option<i64> {
    let found = record.headers.iter().rfind(|it| it.key == header.as_bytes())?;
    let value: &[u8] = found.value.as_deref()?;
    let number = match <[u8; 8]>::try_from(value) {
        // Text has no zero byte.
        Ok(bytes @ [0, ..]) => i64::from_be_bytes(bytes),
        _ => {
            let is_padding = |it: char| it.is_whitespace() || matches!(it, '"' | '\u{feff}');
            let text = std::str::from_utf8(value).ok()?.trim_matches(is_padding);
            if let Ok(time) = text.parse::<jiff::Timestamp>() {
                return Some(time.as_millisecond());
            }
            text.split('.').next()?.parse::<i64>().ok()?
        }
    };
    Some(if number < MILLISECONDS_FROM { number.saturating_mul(1000) } else { number })
}

#[cfg(test)]
mod tests {
    use ottla_protocol::records::RecordHeader;

    use super::*;

    #[test]
    fn a_delay_header_is_read_in_all_its_forms() {
        let due = |value: &[u8]| {
            let headers = vec![RecordHeader::new("due", value.to_vec())];
            due_at_ms(&Record { offset: 0, timestamp: 0, key: None, value: None, headers }, "due")
        };
        let expected = 1_800_000_000_000_i64;
        for text in ["1800000000000", "1800000000", "1800000000.25", "2027-01-15T08:00:00Z"] {
            assert_eq!(due(text.as_bytes()), Some(expected), "{text}");
        }
        assert_eq!(due(&expected.to_be_bytes()), Some(expected));
        assert_eq!(due(b"tomorrow"), None);
    }
}
