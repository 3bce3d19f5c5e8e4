//! The state of tiered storage and of the backup, from the reports of all brokers.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_client::cluster::Cluster;
use ottla_common::bucket_report::{BucketReport, TopicTiers};
use ottla_protocol::additions::{BUCKET_TAG, json_of, tagged_field};
use ottla_protocol::messages::describe_cluster::DescribeClusterRequest;
use serde::Serialize;

/// A backup that is older than this counts as a problem.
const BACKUP_AGE_MAX_MS: u64 = 5 * 60_000;

/// Where the records of a topic are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Storage {
    Tiered,
    /// It is not tiered, but some replica has yet to fetch records from the bucket.
    Downloading,
    /// Every replica has all records on its disk.
    Local,
    /// It is not tiered, and a replica that has not answered may need the bucket.
    Unknown,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct BucketStatus {
    /// `None` if no broker that has answered has a bucket.
    pub url: Option<String>,
    pub backs_up: bool,
    /// The bucket has all that was committed so long ago, with the metadata. `None` if there is no
    /// such time, or a broker has not said.
    pub backup_age_ms: Option<u64>,
    /// Sentences without a capital or a full stop.
    pub problems: Vec<String>,
    /// Those without a report: they did not answer, are too old, or refuse this client.
    pub silent_brokers: Vec<i32>,
    /// They are left out of `topics`, and the bucket may lack their last records.
    pub leaderless_partitions: usize,
    pub topics: BTreeMap<String, TopicTiers>,
}

impl BucketStatus {
    /// Asks each broker of the cached metadata once.
    pub async fn read(cluster: &Cluster, time_limit: Duration) -> Self {
        let request = DescribeClusterRequest {
            unknown_tagged_fields: vec![tagged_field(BUCKET_TAG, &[])],
            ..DescribeClusterRequest::default()
        };
        let (metadata, mut asked) = (cluster.metadata(), Vec::new());
        for broker in metadata.brokers.keys() {
            asked.push(tokio::time::timeout(time_limit, cluster.send_to(*broker, &request)));
        }
        let answers = join_all(asked).await.into_iter().map(|answer| answer.ok()?.ok());
        let reports = answers.map(|answer| json_of(&answer?.unknown_tagged_fields, BUCKET_TAG));
        Self::of(metadata.brokers.keys().map(|broker| broker.0).zip(reports).collect())
    }

    /// A topic's bytes in the bucket; `None` unless the leaders of all its partitions have said.
    pub fn remote_bytes(&self, topic: &str, partitions: usize) -> Option<u64> {
        let tiers = self.topics.get(topic)?;
        (tiers.partitions as usize == partitions).then_some(tiers.remote_bytes)
    }

    pub fn storage(&self, tiers: &TopicTiers) -> Storage {
        match tiers {
            TopicTiers { is_tiered: true, .. } => Storage::Tiered,
            TopicTiers { evicted_replicas: 1.., .. } => Storage::Downloading,
            TopicTiers { unknown_replicas: 0, .. } if self.silent_brokers.is_empty() => {
                Storage::Local
            }
            _ => Storage::Unknown,
        }
    }

    fn of(reports: Vec<(i32, Option<BucketReport>)>) -> Self {
        let (mut status, mut ages) = (Self::default(), Vec::new());
        let mut metadata_age_ms = None;
        status.backs_up = reports.iter().any(|(_, it)| it.as_ref().is_some_and(|it| it.backs_up));
        for (id, report) in reports {
            let Some(report) = report else {
                status.silent_brokers.push(id);
                ages.push(None);
                continue;
            };
            if status.backs_up && !report.backs_up && report.url.is_some() {
                status.problems.push(format!(
                    "broker {id}: bucket.backup.enable is false, so the backup lacks its partitions"
                ));
            }
            status.url = status.url.or(report.url);
            status.leaderless_partitions =
                status.leaderless_partitions.max(report.leaderless_partitions);
            ages.push(report.backup_age_ms);
            metadata_age_ms = metadata_age_ms.or(report.metadata_age_ms);
            status.problems.extend(report.problems.iter().map(|it| format!("broker {id}: {it}")));
            let records_age_ms = report.backup_age_ms.unwrap_or(report.running_ms);
            let oldest = records_age_ms.max(report.metadata_age_ms.unwrap_or(0));
            if report.backs_up && oldest > BACKUP_AGE_MAX_MS && report.problems.is_empty() {
                status.problems.push(format!(
                    "broker {id}: its backup is at least {} minutes old; an open transaction, a \
                     backlog or remote.log.copy.disable holds it back",
                    oldest / 60_000
                ));
            }
            for (name, tiers) in report.topics {
                status.topics.entry(name).or_default().add(tiers);
            }
        }
        // Zeros would say that they are empty.
        status.topics.retain(|_, tiers| tiers.partitions > 0);
        let ages: Option<Vec<u64>> = ages.into_iter().chain([metadata_age_ms]).collect();
        let ages = ages.filter(|_| status.leaderless_partitions == 0);
        status.backup_age_ms = ages.and_then(|ages| ages.into_iter().max());
        status
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backup_is_as_old_as_its_oldest_part_and_unknown_if_one_is() {
        let report = |backup_age_ms, metadata_age_ms| {
            Some(BucketReport { backup_age_ms, metadata_age_ms, ..BucketReport::default() })
        };
        let age = |other| BucketStatus::of(vec![(1, report(Some(3), Some(5))), (2, other)]);
        assert_eq!(age(report(Some(9), None)).backup_age_ms, Some(9));
        assert_eq!(age(report(Some(1), None)).backup_age_ms, Some(5));
        assert_eq!(age(report(None, None)).backup_age_ms, None);
        assert_eq!((age(None).backup_age_ms, age(None).silent_brokers), (None, vec![2]));
    }

    fn healthy() -> BucketReport {
        let tiers = TopicTiers { partitions: 1, remote_bytes: 7, ..TopicTiers::default() };
        BucketReport {
            url: Some("/bucket".to_owned()),
            backs_up: true,
            backup_age_ms: Some(1),
            metadata_age_ms: Some(1),
            running_ms: 2 * BACKUP_AGE_MAX_MS,
            topics: BTreeMap::from([("orders".to_owned(), tiers)]),
            ..BucketReport::default()
        }
    }

    fn beside_a_healthy_one(other: BucketReport) -> BucketStatus {
        BucketStatus::of(vec![(1, Some(other)), (2, Some(healthy()))])
    }

    #[test]
    fn a_backup_that_never_completes_is_a_problem() {
        assert!(beside_a_healthy_one(healthy()).problems.is_empty());
        for backs_up in [true, false] {
            let other = BucketReport { backs_up, backup_age_ms: None, ..healthy() };
            assert_eq!(beside_a_healthy_one(other).problems.len(), 1);
        }
    }

    #[test]
    fn a_partition_without_a_leader_makes_the_age_and_the_size_unknown() {
        let status = beside_a_healthy_one(BucketReport { leaderless_partitions: 1, ..healthy() });
        assert_eq!((status.backup_age_ms, status.remote_bytes("orders", 3)), (None, None));
        assert_eq!(status.remote_bytes("orders", 2), Some(14));
    }
}
