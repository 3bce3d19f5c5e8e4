//! Two clusters, and what the tests do to either.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use ottla_client::admin::{Admin, ConfigChange, ConfigResource, NewTopic};
use ottla_client::cluster::{Cluster, ClusterOptions};
use ottla_client::producer::{Delivery, Producer, ProducerOptions, ProducerRecord};
use ottla_common::kafka_client::{ClientError, ClientOptions};
use ottla_common::mirror::LinkSettings;
use ottla_common::mirror::comparison::Mismatch;
use ottla_common::mirror::requests::{MirrorReply, MirrorRequest, PromoteLimits};
use ottla_common::mirror::status::{LinkStatus, MirrorTopicStatus};
use ottla_common::types::TopicPartition;
use ottla_operations::configs;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::fetch::FetchRequest;
use ottla_protocol::messages::fetch::request::{FetchPartition, FetchTopic};
use ottla_protocol::messages::fetch::response::PartitionData;
use ottla_protocol::record_batch::{RecordBatch, batches};
use ottla_protocol::records::RecordLimits;
use ottla_protocol::wire::Records;
use ottla_tests::brokers::Brokers;
use ottla_tests::polling::Polling;

pub(super) const LINK: &str = "move";
pub(super) const TOPIC: &str = "orders";
pub(super) const GROUP: &str = "billing";

/// Generous, since the machine may be busy.
pub(super) const LIMITS: PromoteLimits =
    PromoteLimits { wait_ms: 120_000, quiet_ms: 0, pause_ms: 60_000 };

/// Repeats `attempt` until it succeeds.
pub(super) async fn retry<T, E: std::fmt::Debug>(attempt: impl AsyncFnMut() -> Result<T, E>) -> T {
    Polling::every_ms(50, Duration::from_secs(120)).until("an attempt succeeds", attempt).await
}

/// Repeats `look` until it returns `expected`.
pub(super) async fn until<T: PartialEq + std::fmt::Debug>(
    expected: T,
    mut look: impl AsyncFnMut() -> T,
) {
    retry(async || Some(look().await).filter(|found| *found != expected).map_or(Ok(()), Err)).await;
}

pub(super) fn partition(number: i32) -> TopicPartition {
    TopicPartition::new(TOPIC, number)
}

pub(super) fn promote(limits: PromoteLimits) -> MirrorRequest {
    MirrorRequest::Promote { name: LINK.to_owned(), topics: Vec::new(), limits }
}

pub(super) fn pause() -> MirrorRequest {
    MirrorRequest::Pause { name: LINK.to_owned() }
}

pub(super) fn resume() -> MirrorRequest {
    MirrorRequest::Resume { name: LINK.to_owned() }
}

pub(super) struct Side {
    pub brokers: Brokers,
    pub admin: Admin,
    pub producer: Producer,
}

/// A source with the topic, and a cluster that mirrors it.
pub(super) async fn pair(brokers: i32, partitions: i32) -> (Side, Side) {
    let (source, mirror) = (Side::start(brokers).await, Side::start(brokers).await);
    source.create(TOPIC, partitions, &[]).await;
    mirror.link(source.settings()).await;
    mirror.until_copied(&source, TOPIC).await;
    (source, mirror)
}

impl Side {
    pub(super) async fn start(count: i32) -> Self {
        Self::start_with(count, &[], ClientOptions::default()).await
    }

    pub(super) async fn start_with(
        count: i32,
        more: &[(&str, &str)],
        client: ClientOptions,
    ) -> Self {
        let replicas = count.to_string();
        let properties = [
            ("coordinator.session.timeout.ms", "60000"),
            // A stopping broker hands nothing over, as if it were killed.
            ("controlled.shutdown.enable", "false"),
            ("default.replication.factor", &replicas),
            ("group.initial.rebalance.delay.ms", "0"),
            ("min.insync.replicas", "1"),
            ("offsets.topic.num.partitions", "2"),
            ("offsets.topic.replication.factor", &replicas),
            ("transaction.state.log.min.isr", "1"),
            ("transaction.state.log.num.partitions", "1"),
            ("transaction.state.log.replication.factor", &replicas),
        ];
        let brokers = Brokers::start(count, &[&properties, more].concat()).await.unwrap();
        let cluster = connect(&brokers, client).await;
        let producer = Producer::new(cluster.clone(), ProducerOptions::default()).unwrap();
        Self { brokers, admin: Admin::new(cluster), producer }
    }

    pub(super) async fn stop(self) {
        self.brokers.stop().await;
    }

    /// Of a link from this cluster.
    pub(super) fn settings(&self) -> LinkSettings {
        let bootstrap = self.brokers.bootstrap().split(',').map(str::to_owned).collect();
        LinkSettings { bootstrap, ..LinkSettings::default() }
    }

    pub(super) async fn link(&self, settings: LinkSettings) {
        self.change(MirrorRequest::Create { name: LINK.to_owned(), settings, reverse: false })
            .await;
    }

    pub(super) async fn change(&self, request: MirrorRequest) -> MirrorReply {
        self.admin.change_mirror(&request).await.unwrap()
    }

    /// The code and the message with which a request is refused.
    pub(super) async fn refusal(&self, request: MirrorRequest) -> (ErrorCode, String) {
        let error = self.admin.change_mirror(&request).await.unwrap_err();
        (error.code().unwrap(), error.to_string())
    }

    pub(super) async fn status(&self) -> LinkStatus {
        retry(async || self.admin.describe_mirrors(Some(LINK), true).await).await.remove(0)
    }

    /// The mismatches after a new comparison that has found none of a passing kind.
    pub(super) async fn compared(&self) -> Vec<Mismatch> {
        retry(async || {
            let link = retry(async || self.admin.check_mirror(LINK).await).await.remove(0);
            let all = link.mismatches.unwrap();
            if all.iter().any(|it| it.is_passing) { Err(all) } else { Ok(all) }
        })
        .await
    }

    pub(super) async fn until_equal(&self) {
        until(Vec::new(), async || self.compared().await).await;
    }

    /// Waits for a lasting mismatch whose reason has these words.
    pub(super) async fn mismatch(&self, words: &str) -> Mismatch {
        retry(async || {
            let all = self.compared().await;
            all.iter().find(|it| it.reason.contains(words)).cloned().ok_or(all)
        })
        .await
    }

    /// Waits until the topic's status is as wanted.
    pub(super) async fn topic_status(
        &self,
        name: &str,
        is_wanted: impl Fn(&MirrorTopicStatus) -> bool,
    ) -> MirrorTopicStatus {
        retry(async || {
            let status = self.status().await;
            let found = status.topics.iter().find(|topic| topic.name == name && is_wanted(topic));
            found.cloned().ok_or(status)
        })
        .await
    }

    pub(super) async fn create(&self, name: &str, partitions: i32, configs: &[(&str, &str)]) {
        let configs = configs.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect();
        let topic = NewTopic { configs, ..NewTopic::new(name, partitions, -1) };
        self.admin.create_topic(&topic).await.unwrap();
    }

    pub(super) async fn producer_with(&self, options: ProducerOptions) -> Producer {
        Producer::new(connect(&self.brokers, ClientOptions::default()).await, options).unwrap()
    }

    /// A producer in an open transaction.
    pub(super) async fn begin(&self, id: &str) -> Producer {
        let options = ProducerOptions {
            transactional_id: Some(id.to_owned()),
            transaction_timeout_ms: 600_000,
            ..ProducerOptions::default()
        };
        let producer = self.producer_with(options).await;
        producer.init_transactions().await.unwrap();
        producer.begin_transaction().await.unwrap();
        producer
    }

    /// Writes these values to a partition of the topic.
    pub(super) async fn write(&self, partition: i32, values: std::ops::Range<u32>) {
        let mut deliveries = Vec::new();
        for value in values {
            deliveries.push(send(&self.producer, partition, value).await);
        }
        for delivery in deliveries {
            delivery.await.unwrap();
        }
    }

    pub(super) async fn fetch(
        &self,
        name: &TopicPartition,
        fetch_offset: i64,
        isolation_level: i8,
    ) -> Result<PartitionData, ClientError> {
        let cluster = self.admin.cluster();
        cluster.refresh(&[&name.topic]).await?;
        let leader = cluster.leader(&name.topic, name.partition).await?;
        let asked = FetchPartition {
            partition: name.partition,
            fetch_offset,
            partition_max_bytes: 1 << 24,
            ..FetchPartition::default()
        };
        let topic = FetchTopic {
            topic: (*name.topic).into(),
            partitions: vec![asked],
            ..Default::default()
        };
        let request = FetchRequest { isolation_level, topics: vec![topic], ..Default::default() };
        let mut response = cluster.connection(leader).await?.dispatch(12, &request).await?.await?;
        Ok(response.responses.remove(0).partitions.remove(0))
    }

    /// The start of a partition, and its committed batches.
    pub(super) async fn read(&self, name: &TopicPartition) -> (i64, Vec<Bytes>) {
        retry(async || {
            let (mut offset, mut all) = (0, Vec::new());
            loop {
                let data = self.fetch(name, offset, 0).await.map_err(|error| error.to_string())?;
                match ErrorCode::from_code(data.error_code) {
                    ErrorCode::OffsetOutOfRange if offset < data.log_start_offset => {
                        offset = data.log_start_offset
                    }
                    ErrorCode::None if offset >= data.high_watermark => {
                        return Ok((data.log_start_offset, all));
                    }
                    ErrorCode::None => {
                        let Some(Records::Bytes(bytes)) = data.records else {
                            panic!("no records")
                        };
                        for batch in batches(bytes).map(Result::unwrap) {
                            offset = batch.header.next_offset();
                            all.push(batch.bytes);
                        }
                    }
                    code => return Err(code.to_string()),
                }
            }
        })
        .await
    }

    /// The values in a partition of the topic, also those of aborted transactions.
    pub(super) async fn values(&self, number: i32) -> Vec<u32> {
        let all = self.read(&partition(number)).await.1.into_iter();
        let all = all.map(|bytes| RecordBatch::parse_one(bytes).unwrap());
        let mut values = Vec::new();
        for batch in all.filter(|batch| !batch.header.is_control()) {
            for record in batch.records(RecordLimits::default()) {
                values.push(
                    str::from_utf8(&record.unwrap().value.unwrap()).unwrap().parse().unwrap(),
                );
            }
        }
        values
    }

    /// Waits until every partition has the source's start and bytes, and is being fetched.
    pub(super) async fn until_copied(&self, source: &Self, name: &str) {
        let at_source = retry(async || source.admin.cluster().refresh(&[name]).await).await;
        let count = at_source.topic(name).unwrap().partitions.len();
        self.topic_status(name, |it| it.partition_count == count && it.unknown_partitions == 0)
            .await;
        for number in (0..).take(count) {
            let name = TopicPartition::new(name, number);
            retry(async || {
                let (there, here) = (source.read(&name).await, self.read(&name).await);
                if there == here {
                    return Ok(());
                }
                Err((there.0, there.1.len(), here.0, here.1.len(), self.status().await))
            })
            .await;
        }
    }

    pub(super) async fn configure(&self, change: ConfigChange) {
        configs::alter(&self.admin, ConfigResource::topic(TOPIC), vec![change]).await.unwrap();
    }

    /// An override of the topic.
    pub(super) fn config(&self, key: &str) -> Option<String> {
        self.brokers.broker(1).parts().image.load().topic_overrides(TOPIC).get(key).cloned()
    }

    pub(super) async fn commit(&self, offset: i64) {
        self.commit_as(GROUP, offset).await;
    }

    pub(super) async fn commit_as(&self, group: &str, offset: i64) {
        let offsets = BTreeMap::from([(partition(0), offset)]);
        retry(async || self.admin.set_group_offsets(group, &offsets).await?.remove(0).1).await;
    }

    pub(super) async fn committed(&self) -> Option<i64> {
        self.committed_by(GROUP).await
    }

    pub(super) async fn committed_by(&self, group: &str) -> Option<i64> {
        let offsets = retry(async || self.admin.group_offsets(group).await).await;
        offsets.get(&partition(0)).map(|committed| committed.offset)
    }

    /// Starts a broker that was stopped, and waits until it is in all its ISRs.
    pub(super) async fn start_again(&mut self, id: i32) {
        self.brokers.start_broker(id).await.unwrap();
        let image = &self.brokers.broker(id).parts().image;
        until(true, async || {
            let topics = image.load().topics.clone();
            topics
                .values()
                .flat_map(|it| &it.partitions)
                .all(|it| it.isr.len() == it.replicas.len())
        })
        .await;
    }
}

pub(super) async fn connect(brokers: &Brokers, client: ClientOptions) -> Cluster {
    let bootstrap: Vec<String> = brokers.bootstrap().split(',').map(str::to_owned).collect();
    Cluster::connect(&bootstrap, ClusterOptions { client, ..Default::default() }).await.unwrap()
}

/// Every tenth value has the same key.
pub(super) async fn send(producer: &Producer, partition: i32, value: u32) -> Delivery {
    let (key, value) = ((value % 10).to_string(), value.to_string());
    let record = ProducerRecord {
        topic: TOPIC,
        partition: Some(partition),
        key: Some(key.as_bytes()),
        value: Some(value.as_bytes()),
        ..ProducerRecord::default()
    };
    producer.send(record).await.unwrap()
}
