//! How far back topics really reach. With a floor (`retention.min.ms`) that depends on the disks,
//! so `ottla topics describe` shows it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_client::admin::ConfigEntry;
use ottla_client::cluster::{Cluster, EARLIEST_TIMESTAMP, Isolation};
use ottla_common::clock::wall_time_ms;
use ottla_common::types::TopicPartition;
use ottla_diagnostics::age_ms;

use crate::record_offsets::{self, Listing};

/// The age in milliseconds by topic; `None` if no record has a timestamp. A topic is absent unless
/// all its leaders have answered.
pub type RetainedAges = BTreeMap<Arc<str>, Option<u64>>;

/// The floor among a topic's configs, if it is on.
pub fn floor_ms(configs: &[ConfigEntry]) -> Option<u64> {
    let entry = configs.iter().find(|entry| entry.name == "retention.min.ms")?;
    entry.value.as_deref()?.trim().parse().ok()
}

/// `names` has all partitions of its topics. Sends nothing if it is empty.
pub async fn read(
    cluster: &Cluster,
    names: &[TopicPartition],
    time_limit: Duration,
) -> RetainedAges {
    let list = |timestamp| {
        record_offsets::list(cluster, names, timestamp, Isolation::ReadUncommitted, time_limit)
    };
    let (starts, oldest) = tokio::join!(list(EARLIEST_TIMESTAMP), list(0));
    ages(&starts, &oldest, wall_time_ms())
}

/// A topic is complete only as far back as all partitions that have deleted records reach. The
/// others lack nothing, however young their first record is.
fn ages(starts: &Listing, oldest: &Listing, now_ms: i64) -> RetainedAges {
    let mut topics = BTreeMap::<Arc<str>, Vec<(i64, u64)>>::new();
    for (name, start) in &starts.offsets {
        let log = oldest.timestamps_ms.get(name).map(|at_ms| (*start, age_ms(*at_ms, now_ms)));
        topics.entry(name.topic.clone()).or_default().extend(log);
    }
    for (name, _) in starts.failures.iter().chain(&oldest.failures) {
        topics.remove(&name.topic);
    }
    let ages = topics.into_iter().map(|(topic, logs)| {
        let shortened = logs.iter().filter(|(start, _)| *start > 0).map(|(_, age)| *age).min();
        (topic, shortened.or_else(|| logs.iter().map(|(_, age)| *age).max()))
    });
    ages.collect()
}

#[cfg(test)]
mod tests {
    use ottla_common::kafka_client::ClientError;

    use super::*;

    #[test]
    fn the_shortest_log_that_has_deleted_records_decides() {
        let name = |number| TopicPartition::new("t", number);
        let mut starts = Listing {
            offsets: (0..4).map(|number| (name(number), 0)).collect(),
            ..Listing::default()
        };
        let mut oldest = Listing::default();
        assert_eq!(ages(&starts, &oldest, 100).get("t"), Some(&None));
        oldest.timestamps_ms.extend([(name(0), 10), (name(1), 40), (name(2), 99)]);
        assert_eq!(ages(&starts, &oldest, 100).get("t"), Some(&Some(90)));
        starts.offsets.extend([(name(0), 5), (name(1), 5)]);
        assert_eq!(ages(&starts, &oldest, 100).get("t"), Some(&Some(60)));
        oldest.failures.push((name(3), ClientError::NoLeader { topic: "t".into(), partition: 3 }));
        assert!(ages(&starts, &oldest, 100).is_empty());
    }
}
