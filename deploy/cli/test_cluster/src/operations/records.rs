//! Writes records for the application to read, and reads all that it has written.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use ottla_broker::replication::partition::Partition;
use ottla_client::admin::{NewTopic, TransactionFilter};
use ottla_client::cluster::{EARLIEST_TIMESTAMP, Isolation, LATEST_TIMESTAMP};
use ottla_client::consumer::single_fetch;
use ottla_client::producer::{Producer, ProducerOptions, ProducerRecord};
use ottla_common::kafka_client::ClientError;
use ottla_common::types::TopicPartition;
use ottla_protocol::records::{Record, RecordHeader, RecordLimits};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::waiting::{TimeoutMs, Wait};
use super::{API_TIMEOUT_MS, Operations};
use crate::error::ControlError;

/// The most that one call reads or writes. All of it is in memory, several times over.
pub(crate) const RECORDS_BYTES_MAX: usize = 64 << 20;

/// What a record counts towards that, besides its key, value and headers.
const RECORD_OVERHEAD_BYTES: usize = 64;

/// How long one look waits for replication, which takes a millisecond or needs another broker.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(1);

const FETCH_BYTES: i32 = 4 << 20;

/// A key or a value. In JSON it is a string if it is UTF-8, and otherwise `{"base64": "…"}`.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Payload(Bytes);

impl Serialize for Payload {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match str::from_utf8(&self.0) {
            Ok(text) => serializer.serialize_str(text),
            Err(_) => json!({ "base64": BASE64_STANDARD.encode(&self.0) }).serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for Payload {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes = match Value::deserialize(deserializer)? {
            Value::String(text) => Some(text.into_bytes()),
            Value::Object(fields) if fields.len() == 1 => fields
                .get("base64")
                .and_then(Value::as_str)
                .and_then(|text| BASE64_STANDARD.decode(text).ok()),
            _ => None,
        };
        let expected = "a key or value must be a string, null, or {\"base64\": \"…\"}";
        bytes.map(|bytes| Self(bytes.into())).ok_or_else(|| D::Error::custom(expected))
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Produce {
    topic: String,
    records: Vec<NewRecord>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewRecord {
    key: Option<Payload>,
    value: Option<Payload>,
    #[serde(default)]
    headers: Vec<(String, Option<Payload>)>,
    partition: Option<i32>,
    timestamp_ms: Option<i64>,
}

#[derive(Serialize)]
pub(crate) struct Written {
    partition: i32,
    offset: i64,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ReadRecords {
    topic: String,
    #[serde(default)]
    at_least: usize,
    /// Includes the records of open and aborted transactions.
    #[serde(default)]
    uncommitted: bool,
    #[serde(default)]
    timeout_ms: TimeoutMs,
}

#[derive(Serialize)]
pub(crate) struct StoredRecord {
    partition: i32,
    offset: i64,
    timestamp_ms: i64,
    key: Option<Payload>,
    value: Option<Payload>,
    headers: Vec<(String, Option<Payload>)>,
}

/// What was read of a topic so far.
#[derive(Default)]
struct Reading {
    positions: BTreeMap<TopicPartition, i64>,
    records: Vec<StoredRecord>,
    bytes: usize,
}

impl Reading {
    fn add(&mut self, partition: i32, record: Record) {
        let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
        let headers = record.headers.iter().map(|header| header.key.len() + length(&header.value));
        self.bytes += length(&record.key) + length(&record.value) + headers.sum::<usize>();
        self.bytes += RECORD_OVERHEAD_BYTES;
        let header = |header: RecordHeader| {
            (String::from_utf8_lossy(&header.key).into_owned(), header.value.map(Payload))
        };
        self.records.push(StoredRecord {
            partition,
            offset: record.offset,
            timestamp_ms: record.timestamp,
            key: record.key.map(Payload),
            value: record.value.map(Payload),
            headers: record.headers.into_iter().map(header).collect(),
        });
    }

    fn is_full(&self) -> bool {
        self.bytes > RECORDS_BYTES_MAX
    }
}

impl Operations {
    /// Creates the topic if it is missing. Returns once all in-sync replicas have the records.
    pub(crate) async fn produce(&self, wanted: Produce) -> Result<Vec<Written>, ControlError> {
        if wanted.records.is_empty() {
            return Err(ControlError::Invalid("give at least one record".to_owned()));
        }
        if wanted.records.iter().any(|record| record.timestamp_ms.is_some_and(|ms| ms < 0)) {
            return Err(ControlError::Invalid("timestamp_ms must not be negative".to_owned()));
        }
        let cluster = self.admin().await?.cluster();
        if let Err(ClientError::UnknownTopic { .. }) = self.partitions(&wanted.topic).await {
            ottla_operations::topics::ensure(cluster, &NewTopic::new(&wanted.topic, -1, -1))
                .await?;
        }
        let options = ProducerOptions {
            delivery_timeout_ms: API_TIMEOUT_MS,
            // The topic's limit decides.
            request_bytes_max: RECORDS_BYTES_MAX,
            buffer_bytes: RECORDS_BYTES_MAX,
            ..ProducerOptions::default()
        };
        let producer = Producer::new(cluster.clone(), options)?;
        let mut deliveries = Vec::new();
        for record in wanted.records {
            let header = |(key, value): (String, Option<Payload>)| RecordHeader {
                key: key.into(),
                value: value.map(|value| value.0),
            };
            let headers: Vec<_> = record.headers.into_iter().map(header).collect();
            let record = ProducerRecord {
                topic: &wanted.topic,
                partition: record.partition,
                key: record.key.as_ref().map(|key| &*key.0),
                value: record.value.as_ref().map(|value| &*value.0),
                headers: &headers,
                timestamp_ms: record.timestamp_ms,
            };
            deliveries.push(producer.send(record).await?);
        }
        producer.flush().await;
        let mut written = Vec::new();
        for delivery in deliveries {
            let delivered = delivery.await?;
            written.push(Written { partition: delivered.partition, offset: delivered.offset });
        }
        Ok(written)
    }

    /// All records of a topic, by partition and offset.
    pub(crate) async fn records(
        &self,
        wanted: ReadRecords,
    ) -> Result<Vec<StoredRecord>, ControlError> {
        let ReadRecords { topic, at_least, uncommitted, timeout_ms } = wanted;
        let isolation =
            if uncommitted { Isolation::ReadUncommitted } else { Isolation::ReadCommitted };
        let (wait, mut reading) = (Wait::new(timeout_ms), Reading::default());
        loop {
            self.settle(&topic, &wait).await?;
            match self.read_on(&topic, isolation, &mut reading).await {
                // More likely a typing error than an empty topic.
                Err(error @ ClientError::UnknownTopic { .. }) if at_least == 0 => {
                    return Err(error.into());
                }
                Err(error) => wait.pause_after(error).await?,
                Ok(()) if reading.is_full() => {
                    return Err(ControlError::Failed(format!(
                        "topic {topic:?} has more than {} MiB; read it with a consumer",
                        RECORDS_BYTES_MAX >> 20
                    )));
                }
                Ok(()) if reading.records.len() >= at_least => break,
                Ok(()) => {
                    let count = reading.records.len();
                    wait.pause(format!("topic {topic:?} has {count} of {at_least} records"))
                        .await?;
                }
            }
        }
        reading.records.sort_by_key(|record| (record.partition, record.offset));
        Ok(reading.records)
    }

    /// Waits until consumers can see what producers were told is written. An `acks=1` write is
    /// acknowledged before it is replicated, and a transaction before it has its markers.
    pub(super) async fn settle(&self, topic: &str, wait: &Wait) -> Result<(), ControlError> {
        while let Some(name) = self.unreplicated(topic).await {
            wait.pause(format!("{name} has records that too few replicas have")).await?;
        }
        let is_stable = |partition: &Arc<Partition>| {
            partition.log().last_stable_offset() >= partition.high_watermark()
        };
        let states = ["PrepareCommit", "PrepareAbort"].map(str::to_owned).to_vec();
        let filter = TransactionFilter { states, ..TransactionFilter::default() };
        // Not the caller's limit, which may be 0: this takes no action of the application.
        let wait = Wait::new(TimeoutMs::default());
        while !self.leaders_of(topic).iter().all(is_stable) {
            match self.admin().await?.list_transactions(&filter).await {
                Ok(ending) if ending.is_empty() => break,
                Ok(_) => wait.pause("a transaction that has ended still lacks its markers").await?,
                Err(error) => wait.pause_after(error).await?,
            }
        }
        Ok(())
    }

    fn leaders_of(&self, topic: &str) -> Vec<Arc<Partition>> {
        let replicas = self.brokers.serving().into_iter().flat_map(|parts| parts.replicas.all());
        let of_topic = replicas.filter(|replica| &*replica.topic_partition().topic == topic);
        of_topic.filter(|replica| replica.is_leader()).collect()
    }

    /// A partition whose present records are not committed soon, if there is one.
    async fn unreplicated(&self, topic: &str) -> Option<TopicPartition> {
        let deadline = Instant::now() + COMMIT_TIMEOUT;
        for partition in self.leaders_of(topic) {
            let unflushed = partition.uncommitted_end().map(|end| end.offset);
            let end = unflushed.unwrap_or_else(|| partition.log().log_end_offset());
            if partition.committed(end, partition.leader_epoch(), deadline).await.is_err() {
                return Some(partition.topic_partition().clone());
            }
        }
        None
    }

    /// Reads up to the present end of each partition, or until `reading` is full.
    async fn read_on(
        &self,
        topic: &str,
        isolation: Isolation,
        reading: &mut Reading,
    ) -> Result<(), ClientError> {
        let (admin, names) = (self.admin().await?, self.partitions(topic).await?);
        let at = |timestamp| names.iter().map(|name| (name.clone(), timestamp)).collect::<Vec<_>>();
        for (name, start) in admin.list_offsets(&at(EARLIEST_TIMESTAMP), isolation).await {
            let position = reading.positions.entry(name).or_default();
            *position = start?.offset.map_or(*position, |start| start.max(*position));
        }
        for (name, end) in admin.list_offsets(&at(LATEST_TIMESTAMP), isolation).await {
            let no_leader =
                || ClientError::NoLeader { topic: topic.to_owned(), partition: name.partition };
            let end = end?.offset.ok_or_else(no_leader)?;
            let mut position = reading.positions.get(&name).copied().unwrap_or(0);
            while position < end && !reading.is_full() {
                let leader = admin.cluster().leader(topic, name.partition).await?;
                let from = [(name.clone(), position)];
                let fetching = single_fetch(admin.cluster(), leader, &from, isolation, FETCH_BYTES);
                let fetched = fetching.await?.pop().ok_or_else(no_leader)??;
                if fetched.next_offset <= position {
                    // Compaction has removed the rest, unless a new leader does not show it yet.
                    let is_shown = fetched.last_stable_offset.min(fetched.high_watermark) >= end;
                    if is_shown { break } else { return Err(no_leader()) }
                }
                for record in fetched.records(RecordLimits::default()) {
                    let invalid = |error| ClientError::invalid_batch(topic, name.partition, &error);
                    reading.add(name.partition, record.map_err(invalid)?);
                }
                position = fetched.next_offset;
                reading.positions.insert(name.clone(), position);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn payloads_are_text_where_they_can_be() {
        for (bytes, text) in [(&b"caf\xc3\xa9"[..], "\"café\""), (b"\xff", r#"{"base64":"/w=="}"#)]
        {
            let payload = Payload(Bytes::copy_from_slice(bytes));
            assert_eq!(serde_json::to_string(&payload).unwrap(), text);
            assert_eq!(serde_json::from_str::<Payload>(text).unwrap(), payload);
        }
        for wrong in ["7", r#"{"id":1}"#, r#"{"base64":"?"}"#, r#"{"base64":"/w==","id":1}"#] {
            let error = serde_json::from_str::<Payload>(wrong).unwrap_err().to_string();
            assert!(error.contains("must be a string"), "{error}");
        }
    }
}
