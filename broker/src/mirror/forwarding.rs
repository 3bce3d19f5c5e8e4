//! Passes the batches of producers on to a source, unchanged and with `acks=all`. They come back
//! as copies, with their producers' IDs and sequences, so a retry is recognized on either side of a
//! promotion.
//!
//! A promotion must copy every batch that a producer has seen acknowledged. It waits for the
//! [`Permit`]s of all registered brokers, and a broker that may no longer be registered
//! acknowledges nothing.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use ottla_client::cluster::by_topic;
use ottla_common::kafka_client::{ClientError, Pending};
use ottla_common::tasks;
use ottla_common::types::{BrokerId, TopicId, TopicPartition};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::produce::request::{PartitionProduceData, TopicProduceData};
use ottla_protocol::messages::produce::response::PartitionProduceResponse;
use ottla_protocol::messages::produce::{ProduceRequest, ProduceResponse};
use ottla_protocol::record_batch::BatchHeader;
use ottla_protocol::wire::Records;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::Mirrors;
use super::link::Link;
use super::source::Source;
use crate::replication::partition::leading::Leading;
use crate::replication::partition::{ACKS_ALL, Partition};

/// The last version of Produce that knows nothing of topic IDs and implicit transactions.
const VERSION_MAX: i16 = 11;

/// Below the timeout of the connection, which would fail the requests behind this one too.
const SOURCE_TIMEOUT_MS: i32 = 15_000;

pub(crate) struct Batch {
    pub partition: Arc<Partition>,
    pub records: Bytes,
}

/// How many requests may still be forwarding to each topic.
#[derive(Default)]
pub(super) struct Permits(Mutex<HashMap<TopicId, usize>>);

impl Permits {
    pub(super) fn any_for(&self, topics: &[TopicId]) -> bool {
        let held = self.0.lock();
        topics.iter().any(|id| held.contains_key(id))
    }
}

/// Held from before a request looks at its topics' states until the source has answered.
pub(crate) struct Permit {
    permits: Arc<Permits>,
    topics: Vec<TopicId>,
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut held = self.permits.0.lock();
        for id in &self.topics {
            match held.get_mut(id) {
                Some(count) if *count > 1 => *count -= 1,
                _ => drop(held.remove(id)),
            }
        }
    }
}

/// The answers to one request at the source, each with its caller's key.
pub(crate) struct Answers<K> {
    asked: Vec<(K, i32)>,
    receiver: oneshot::Receiver<Vec<PartitionProduceResponse>>,
}

impl<K> Answers<K> {
    pub(crate) async fn wait(self) -> Vec<(K, PartitionProduceResponse)> {
        let mut answers = self.receiver.await.unwrap_or_default().into_iter();
        let answered = self.asked.into_iter().map(|(key, index)| {
            let lost = || failure(ErrorCode::RequestTimedOut, "The source has not answered.");
            (key, PartitionProduceResponse { index, ..answers.next().unwrap_or_else(lost) })
        });
        answered.collect()
    }
}

impl Mirrors {
    pub(crate) fn permit(&self, topics: Vec<TopicId>) -> Arc<Permit> {
        let mut held = self.permits.0.lock();
        topics.iter().for_each(|id| *held.entry(*id).or_default() += 1);
        Arc::new(Permit { permits: Arc::clone(&self.permits), topics })
    }

    /// Sends batches to their leaders at the source. Calls with the same `lane` keep their order.
    pub(crate) async fn forward<K: Send>(
        self: &Arc<Self>,
        link: &str,
        batches: Vec<(K, Batch)>,
        lane: u16,
        permit: &Arc<Permit>,
    ) -> Vec<Answers<K>> {
        let link = self.link(link);
        let source = link.as_ref().and_then(|link| link.source().ok());
        let mut by_leader: BTreeMap<BrokerId, Vec<(K, Batch)>> = BTreeMap::new();
        if let Some(source) = &source {
            let names = batches.iter().map(|(_, batch)| &batch.partition.topic_partition().topic);
            let unknown: Vec<_> =
                names.filter(|name| source.topic(name).is_none()).cloned().collect();
            if !unknown.is_empty() {
                // Without metadata the batches fail below.
                let _ = source.refresh(&unknown).await;
            }
        }
        for (key, batch) in batches {
            let leader = source.as_ref().and_then(|source| self.leader_of(source, &batch));
            // No broker has this ID, so batches without a leader fail before they are sent.
            by_leader.entry(leader.unwrap_or(BrokerId(-1))).or_default().push((key, batch));
        }
        let mut all = Vec::new();
        for (leader, batches) in by_leader {
            let (sender, receiver) = oneshot::channel();
            let keyed = batches.into_iter();
            let (asked, batches): (Vec<_>, Vec<_>) = keyed
                .map(|(key, batch)| ((key, batch.partition.topic_partition().partition), batch))
                .unzip();
            all.push(Answers { asked, receiver });
            let (Some(link), Some(source)) = (link.clone(), &source) else { continue };
            let sent = send(&link, source, leader, lane, &batches).await;
            let permit = Arc::clone(permit);
            // A task, since the reply is not polled while earlier ones of its connection wait.
            tasks::spawn(async move {
                let answers = match sent {
                    Ok(pending) => answers(&link, &batches, pending.await),
                    Err(error) => {
                        // Producers retry after this code, and know that nothing was written.
                        link.leaders_changed.notify_one();
                        let text = format!("The mirror cannot reach its source: {error}");
                        vec![failure(ErrorCode::NotEnoughReplicas, &text); batches.len()]
                    }
                };
                drop(permit);
                let _ = sender.send(answers);
            });
        }
        all
    }

    fn leader_of(&self, source: &Source, batch: &Batch) -> Option<BrokerId> {
        let TopicPartition { topic, partition } = batch.partition.topic_partition();
        let id = self.local.image.load().mirrors.topic(topic)?.source_topic_id;
        let found = source.topic(topic).filter(|found| !found.replaces(id))?;
        found.partition(*partition).ok()?.leader
    }
}

async fn send(
    link: &Link,
    source: &Source,
    leader: BrokerId,
    lane: u16,
    batches: &[Batch],
) -> Result<Pending<ProduceRequest>, ClientError> {
    let connection = source.forwarding(lane).connection(leader).await?;
    let own = link.local.image.load().mirrors.producer_id_range;
    let topics = by_topic(batches.iter().map(|Batch { partition, records }| {
        if let Ok(header) = BatchHeader::parse(records) {
            link.progress(partition).forwarding(&header, own);
        }
        let data = PartitionProduceData {
            index: partition.topic_partition().partition,
            records: Some(Records::Bytes(records.clone())),
            ..PartitionProduceData::default()
        };
        (partition.topic_partition(), data)
    }));
    let topics = topics.map(|(name, partition_data)| TopicProduceData {
        name: name.into(),
        partition_data,
        ..TopicProduceData::default()
    });
    let request = ProduceRequest {
        acks: ACKS_ALL,
        timeout_ms: SOURCE_TIMEOUT_MS,
        topic_data: topics.collect(),
        ..ProduceRequest::default()
    };
    connection.dispatch(VERSION_MAX, &request).await
}

/// What the producers receive, in the order of `batches`.
fn answers(
    link: &Link,
    batches: &[Batch],
    response: Result<ProduceResponse, ClientError>,
) -> Vec<PartitionProduceResponse> {
    let mut found = HashMap::new();
    for topic in response.iter().flat_map(|response| &response.responses) {
        let answers = topic.partition_responses.iter();
        found.extend(answers.map(|answer| ((topic.name.as_str(), answer.index), answer)));
    }
    let answer = |Batch { partition, records }: &Batch| {
        let name = partition.topic_partition();
        let answer = found.get(&(&*name.topic, name.partition));
        let Some(answer) = answer.filter(|_| partition.leading().is_some_and(Leading::has_lease))
        else {
            link.leaders_changed.notify_one();
            return failure(ErrorCode::RequestTimedOut, "The source has not confirmed the write.");
        };
        let code = ErrorCode::from_code(answer.error_code);
        let text = format!("The mirror's source has answered {code}.");
        match code {
            ErrorCode::None => {
                let count = BatchHeader::parse(records).map_or(0, |header| header.records_count);
                link.forwarded_records.add(u64::try_from(count).unwrap_or(0));
            }
            // The producer would look for the fault in its own rights.
            ErrorCode::TopicAuthorizationFailed | ErrorCode::ClusterAuthorizationFailed => {
                let text = format!("{text} The mirror's user needs Write on the topic there.");
                return failure(ErrorCode::PolicyViolation, &text);
            }
            // These concern the source's leaders and metadata, not this cluster's.
            code if code.is_retriable() && code != ErrorCode::CorruptMessage => {
                link.leaders_changed.notify_one();
                return failure(ErrorCode::RequestTimedOut, &text);
            }
            _ => {}
        }
        PartitionProduceResponse {
            current_leader: Default::default(),
            unknown_tagged_fields: Vec::new(),
            ..PartitionProduceResponse::clone(answer)
        }
    };
    batches.iter().map(answer).collect()
}

fn failure(code: ErrorCode, text: &str) -> PartitionProduceResponse {
    PartitionProduceResponse {
        error_code: code.code(),
        base_offset: -1,
        error_message: Some(text.into()),
        ..PartitionProduceResponse::default()
    }
}
