//! What `retention.bytes` adds up to. It limits each partition, and is easily taken for the size of
//! the whole topic.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use ottla_client::admin::{Admin, ConfigEntry, ConfigResource};
use ottla_common::kafka_client::ClientError;
use ottla_common::quantities::{count_of, size_text};
use ottla_common::types::BrokerId;

use super::history::within;

pub const RETENTION_BYTES: &str = "retention.bytes";

const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// The most that topics with a size limit take, in bytes.
#[derive(Debug, Default)]
pub struct SizeLimit {
    topics: Vec<String>,
    partitions: usize,
    replicas: usize,
    on_disks: f64,
    /// Retention deletes whole segments, so each replica may have one more than its limit.
    in_extra_segments: f64,
    in_bucket: f64,
    /// With the extra segments.
    by_broker: BTreeMap<BrokerId, f64>,
    /// Of those brokers that report it.
    disk_sizes: BTreeMap<BrokerId, f64>,
}

impl SizeLimit {
    /// `None` if size limits none of these topics. `new_limit` replaces their `retention.bytes`.
    pub async fn read(
        admin: &Admin,
        topics: &[&str],
        new_limit: Option<i64>,
    ) -> Result<Option<Self>, ClientError> {
        let resources: Vec<_> = topics.iter().map(|name| ConfigResource::topic(*name)).collect();
        let describing = admin.describe_configs(&resources, None);
        let described = within(ANSWER_TIMEOUT, "DescribeConfigs", describing).await?;
        let metadata = within(ANSWER_TIMEOUT, "Metadata", admin.cluster().refresh(topics)).await?;
        let mut all = Self::default();
        for (ConfigResource { name, .. }, entries) in described {
            let Some(limits) = PartitionLimits::of(&entries?, new_limit) else { continue };
            let unknown = || ClientError::UnknownTopic { topic: name.clone() };
            for partition in &metadata.topic(&name).ok_or_else(unknown)?.partitions {
                all.add_partition(&limits, &partition.replicas);
            }
            all.topics.push(name);
        }
        let mut asking = Vec::new();
        for broker in all.by_broker.keys() {
            asking.push(disk_size(admin, *broker));
        }
        all.disk_sizes = join_all(asking).await.into_iter().flatten().collect();
        Ok((!all.topics.is_empty()).then_some(all))
    }

    fn add_partition(&mut self, limits: &PartitionLimits, replicas: &[BrokerId]) {
        self.partitions += 1;
        self.in_bucket += limits.in_bucket;
        for broker in replicas {
            self.replicas += 1;
            self.on_disks += limits.on_disk;
            self.in_extra_segments += limits.segment;
            *self.by_broker.entry(*broker).or_default() += limits.on_disk + limits.segment;
        }
    }

    /// The total, beside the size of the disks.
    pub fn summary(&self) -> String {
        let subject = match &self.topics[..] {
            [only] => format!("{only} keeps"),
            several => format!("{} keep", count_of(several.len(), "topic")),
        };
        let bucket = if self.in_bucket > 0.0 {
            format!(", and {} in the bucket", size_text(self.in_bucket))
        } else {
            String::new()
        };
        let disks = if self.disk_sizes.len() == self.by_broker.len() {
            size_text(self.disk_sizes.values().sum())
        } else {
            "an unknown size".to_owned()
        };
        format!(
            "{RETENTION_BYTES} limits each partition, so {subject} {} ({}, {}), or up to {} with \
             whole segments, on disks of {disks}{bucket}",
            size_text(self.on_disks),
            count_of(self.partitions, "partition"),
            count_of(self.replicas, "replica"),
            size_text(self.on_disks + self.in_extra_segments),
        )
    }

    /// Names a broker whose disks these topics alone can fill.
    pub fn warning(&self) -> Option<String> {
        self.disk_sizes.iter().find_map(|(broker, size)| {
            let share = self.by_broker.get(broker).filter(|share| *share > size)?;
            let (share, size) = (size_text(*share), size_text(*size));
            Some(format!("broker {broker} would store up to {share} of that, on disks of {size}"))
        })
    }
}

struct PartitionLimits {
    on_disk: f64,
    segment: f64,
    in_bucket: f64,
}

impl PartitionLimits {
    fn of(entries: &[ConfigEntry], new_limit: Option<i64>) -> Option<Self> {
        let value = |key: &str| entries.iter().find(|entry| entry.name == key)?.value.as_deref();
        let size = |key| value(key)?.trim().parse::<i64>().ok();
        let limit = new_limit.or_else(|| size(RETENTION_BYTES)).filter(|limit| *limit >= 0)?;
        value("cleanup.policy").filter(|policy| policy.contains("delete"))?;
        let is_tiered = value("remote.storage.enable") == Some("true");
        let local = size("local.retention.bytes").filter(|local| is_tiered && *local >= 0);
        Some(Self {
            on_disk: local.unwrap_or(limit) as f64,
            segment: size("segment.bytes")? as f64,
            in_bucket: if is_tiered { limit as f64 } else { 0.0 },
        })
    }
}

async fn disk_size(admin: &Admin, broker: BrokerId) -> Option<(BrokerId, f64)> {
    let asking = admin.describe_log_dirs(broker, Some(&[]));
    let dirs = within(ANSWER_TIMEOUT, "DescribeLogDirs", asking).await.ok()?;
    // Directories with the same figures are taken to share a volume.
    let volumes: BTreeSet<_> = dirs.iter().map(|dir| (dir.total_bytes, dir.usable_bytes)).collect();
    volumes.first().filter(|(smallest, _)| *smallest > 0)?;
    Some((broker, volumes.iter().map(|(total, _)| *total as f64).sum()))
}
