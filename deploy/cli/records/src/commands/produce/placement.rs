//! Chooses the partition of a record in JSON that names one. A copy keeps it, which is right for a
//! topic like the original, and splits the records of a key in any other.

use anyhow::ensure;
use ottla_client::cluster::Cluster;
use ottla_client::partition_for_key;
use ottla_client::producer::ProducerRecord;
use ottla_common::quantities::count_of;

pub(super) struct Placement {
    cluster: Cluster,
    /// Whether to ignore the partitions in the input.
    is_by_key: bool,
    /// Of the topic; 0 until a record needs it.
    partitions: i32,
    has_warned: bool,
}

impl Placement {
    pub(super) fn new(cluster: &Cluster, is_by_key: bool) -> Self {
        Self { cluster: cluster.clone(), is_by_key, partitions: 0, has_warned: false }
    }

    /// `None` leaves the choice to the producer.
    pub(super) async fn of(&mut self, record: &ProducerRecord<'_>) -> anyhow::Result<Option<i32>> {
        let Some(named) = record.partition.filter(|_| !self.is_by_key) else { return Ok(None) };
        let topic = record.topic;
        if named >= self.partitions {
            // The topic may have grown.
            if self.partitions > 0 {
                self.cluster.refresh(&[topic]).await?;
            }
            self.partitions = self.cluster.topic(topic).await?.partitions_count();
        }
        ensure!(
            named < self.partitions,
            "the record names partition {named}, and {topic} has {}; --repartition chooses \
             partitions by key",
            count_of(self.partitions, "partition")
        );
        let by_key = record.key.map_or(named, |key| partition_for_key(key, self.partitions));
        if by_key != named && !std::mem::replace(&mut self.has_warned, true) {
            eprintln!(
                "Warning: records keep the partitions that they name, such as {named} for a key \
                 that Java's producers send to partition {by_key} of {topic}; --repartition \
                 chooses partitions by key"
            );
        }
        Ok(Some(named))
    }
}
