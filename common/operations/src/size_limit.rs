//! What `retention.bytes` adds up to. It limits each partition, and is easily taken for the size of
//! the whole topic.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use ottla_client::admin::{Admin, ConfigEntry, ConfigResource};
use ottla_common::kafka_client::ClientError;
use ottla_common::quantities::{count_of, size_text};
use ottla_common::types::BrokerId;
use ottla_protocol::ErrorCode;

use super::history::within;

pub const RETENTION_BYTES: &str = "retention.bytes";

const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The most that topics with a size limit take, in bytes.
#[derive(Debug, Default)]
pub struct SizeLimit {
    topics: Vec<String>,
    partitions: usize,
    replicas: usize,
    on_disks: f64,
    in_bucket: f64,
    has_tiered_topic: bool,
    /// With one more segment for each replica, since retention deletes only whole ones.
    by_broker: BTreeMap<BrokerId, f64>,
    /// The size of each log directory's volume, for the brokers that report them.
    volumes: BTreeMap<BrokerId, Vec<i64>>,
}

impl SizeLimit {
    /// `None` if size limits none of these topics. `new_limit` replaces their `retention.bytes`.
    pub async fn read(
        admin: &Admin,
        topics: &[&str],
        new_limit: Option<i64>,
    ) -> Result<Option<Self>, ClientError> {
        // A new topic may not have reached the broker that answers.
        let reading = async {
            loop {
                match Self::of_topics(admin, topics, new_limit).await {
                    Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {}
                    Err(ClientError::UnknownTopic { .. }) => {}
                    read => return read,
                }
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        };
        let mut all = within(ANSWER_TIMEOUT, "DescribeConfigs", reading).await?;
        let mut asking = Vec::new();
        for broker in all.by_broker.keys() {
            asking.push(volumes(admin, *broker));
        }
        all.volumes = join_all(asking).await.into_iter().flatten().collect();
        Ok((!all.topics.is_empty()).then_some(all))
    }

    async fn of_topics(
        admin: &Admin,
        topics: &[&str],
        new_limit: Option<i64>,
    ) -> Result<Self, ClientError> {
        let resources: Vec<_> = topics.iter().map(|name| ConfigResource::topic(*name)).collect();
        let described = admin.describe_configs(&resources, None).await?;
        let metadata = admin.cluster().refresh(topics).await?;
        let mut all = Self::default();
        for (ConfigResource { name, .. }, entries) in described {
            let Some(limits) = PartitionLimits::of(&entries?, new_limit) else { continue };
            let unknown = || ClientError::UnknownTopic { topic: name.clone() };
            for partition in &metadata.topic(&name).ok_or_else(unknown)?.partitions {
                all.add_partition(&limits, &partition.replicas);
            }
            all.topics.push(name);
        }
        Ok(all)
    }

    fn add_partition(&mut self, limits: &PartitionLimits, replicas: &[BrokerId]) {
        self.partitions += 1;
        self.in_bucket += limits.in_bucket;
        self.has_tiered_topic |= limits.is_tiered;
        for broker in replicas {
            self.replicas += 1;
            self.on_disks += limits.on_disk;
            *self.by_broker.entry(*broker).or_default() += limits.on_disk + limits.segment;
        }
    }

    /// The total, beside the size of the disks.
    pub fn summary(&self) -> String {
        let subject = match &self.topics[..] {
            [only] => only.clone(),
            several => count_of(several.len(), "topic"),
        };
        let partitions = count_of(self.partitions, "partition");
        let mut disks = size_text(self.volumes.values().flatten().map(|size| *size as f64).sum());
        if self.volumes.len() < self.by_broker.len() {
            "an unknown size".clone_into(&mut disks);
        } else if self.volumes.values().any(|sizes| BTreeSet::from_iter(sizes).len() < sizes.len())
        {
            // Directories of one size may share a volume.
            disks.insert_str(0, "at most ");
        }
        let bucket = if self.in_bucket > 0.0 {
            format!(", and {} in the bucket", size_text(self.in_bucket))
        } else {
            String::new()
        };
        format!(
            "the limit applies to each partition, so {subject} can take {} ({partitions}, {}), or \
             {} with whole segments, on disks of {disks}{bucket}",
            size_text(self.on_disks),
            count_of(self.replicas, "replica"),
            size_text(self.by_broker.values().sum()),
        )
    }

    /// Names a broker whose disks these topics alone can fill.
    pub fn warning(&self) -> Option<String> {
        let hint = if self.has_tiered_topic {
            " (for tiered topics, lower only local.retention.bytes)"
        } else {
            ""
        };
        self.volumes.iter().find_map(|(broker, sizes)| {
            let size: f64 = sizes.iter().map(|size| *size as f64).sum();
            let share = self.by_broker.get(broker).filter(|share| **share > size)?;
            let (share, size) = (size_text(*share), size_text(size));
            Some(format!("broker {broker} would store up to {share}, on disks of {size}{hint}"))
        })
    }
}

struct PartitionLimits {
    is_tiered: bool,
    on_disk: f64,
    in_bucket: f64,
    segment: f64,
}

impl PartitionLimits {
    fn of(entries: &[ConfigEntry], new_limit: Option<i64>) -> Option<Self> {
        let value = |key: &str| entries.iter().find(|entry| entry.name == key)?.value.as_deref();
        let number = |key| value(key)?.trim().parse::<i64>().ok();
        let size = |bytes: Option<i64>| bytes.filter(|bytes| *bytes >= 0).map(|bytes| bytes as f64);
        value("cleanup.policy").filter(|policy| policy.contains("delete"))?;
        let limit = size(new_limit.or_else(|| number(RETENTION_BYTES)));
        let is_tiered = value("remote.storage.enable") == Some("true");
        let local_limit = size(number("local.retention.bytes")).filter(|_| is_tiered);
        Some(Self {
            is_tiered,
            on_disk: local_limit.or(limit)?,
            in_bucket: limit.filter(|_| is_tiered).unwrap_or(0.0),
            segment: size(number("segment.bytes"))?,
        })
    }
}

async fn volumes(admin: &Admin, broker: BrokerId) -> Option<(BrokerId, Vec<i64>)> {
    let asking = admin.describe_log_dirs(broker, Some(&[]));
    let dirs = within(ANSWER_TIMEOUT, "DescribeLogDirs", asking).await.ok()?;
    let sizes: Vec<i64> = dirs.iter().map(|dir| dir.total_bytes).collect();
    (sizes.iter().min() > Some(&0)).then_some((broker, sizes))
}
