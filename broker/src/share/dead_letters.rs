//! Writes the dead letters of a share partition (KIP-1191), and then archives their records. As in
//! Kafka, a record is archived even if its letter cannot be written; `/health` then warns.

use std::convert::Infallible;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_common::types::BrokerId;
use ottla_common::verification::Verification;
use ottla_metadata::image::{MetadataImage, TopicImage};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::produce::ProduceRequest;
use ottla_protocol::messages::produce::request::{PartitionProduceData, TopicProduceData};
use ottla_share::dead_letters::{self, DeadLetters, Origin};
use ottla_share::partition::{RecordSource, Undeliverable};
use ottla_share::refusal::Refusal;
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::leader::{ShareLeader, Surroundings};
use super::log_source::LogSource;
use crate::admin::TopicSpec;
use crate::replication::partition::{ACKS_ALL, AppendRequest, Route};

/// The pauses between the attempts to write one batch, in seconds.
const RETRY_DELAYS_S: [u64; 4] = [1, 3, 9, 27];

/// How long one attempt waits for the replicas.
const PRODUCE_TIMEOUT_MS: u16 = 10_000;

/// The ranges of offsets that one round looks at. It writes one batch.
const SPANS_PER_ROUND_MAX: usize = 1024;

const ENABLE_KEY: &str = "errors.deadletterqueue.group.enable";

enum Failure {
    /// Another attempt may succeed.
    Retriable(String),
    /// A config has to change first.
    Permanent(String),
}

pub(super) async fn keep_writing(leader: &ShareLeader) -> Result<Infallible, Refusal> {
    loop {
        let first =
            leader.update(|records, _| records.undeliverable().take(SPANS_PER_ROUND_MAX).collect());
        let records: Vec<Undeliverable> = first?.unwrap_or_default();
        if records.is_empty() {
            leader.has_dead_letters.notified().await;
            continue;
        }
        let finished = write(leader, &records).await;
        leader
            .update(|records, _| finished.into_iter().for_each(|range| records.archive(range)))?;
        tokio::task::yield_now().await;
    }
}

/// The key of the group's warning in `/health`.
fn problem_key(leader: &ShareLeader) -> String {
    format!("share/dead-letters/{}", leader.key.group_id)
}

/// Also called when the group has left this broker, after which no letter would end the warning.
pub(super) fn end_warning(leader: &ShareLeader) {
    leader.surroundings.problems.clear(&problem_key(leader));
}

/// Writes letters for the first of the records. Returns the offsets that can be archived.
async fn write(leader: &ShareLeader, records: &[Undeliverable]) -> Vec<RangeInclusive<i64>> {
    let Surroundings { problems, counters, image, .. } = &*leader.surroundings;
    let all = || records.iter().map(|span| span.offsets.clone()).collect::<Vec<_>>();
    let count =
        |all: &[RangeInclusive<i64>]| all.iter().map(|range| range.clone().count() as u64).sum();
    let group = &leader.key.group_id;
    let mut delays = RETRY_DELAYS_S.into_iter();
    let (name, reason) = loop {
        let config = leader.config(&image.load());
        let Some(name) = config.dead_letter_topic else {
            end_warning(leader);
            return all();
        };
        match (attempt(leader, &name, config.dead_letter_copy_record, records).await, delays.next())
        {
            (Ok(written), _) => {
                end_warning(leader);
                counters.dead_letters.add(count(&written));
                return written;
            }
            (Err(Failure::Retriable(_)), Some(delay_s)) => {
                sleep(Duration::from_secs(delay_s)).await
            }
            (Err(Failure::Retriable(reason) | Failure::Permanent(reason)), _) => {
                break (name, reason);
            }
        }
    };
    let sentence = format!(
        "share group {group:?} has archived records without dead letters in {name:?}: {reason}"
    );
    if problems.set(&problem_key(leader), sentence.as_str()) {
        warn!("{sentence}");
    }
    let given_up = all();
    counters.failed_dead_letters.add(count(&given_up));
    given_up
}

async fn attempt(
    leader: &ShareLeader,
    name: &str,
    copies_records: bool,
    records: &[Undeliverable],
) -> Result<Vec<RangeInclusive<i64>>, Failure> {
    let surroundings = &*leader.surroundings;
    let (image, topic) = find_topic(surroundings, name).await?;
    let config = surroundings.dynamic.topic(&image, name);
    if !config.errors_deadletterqueue_group_enable {
        return Err(Failure::Permanent(format!("the topic lacks {ENABLE_KEY}=true")));
    }
    let source = leader.partition.topic_partition();
    let built = loop {
        let (built, missed) = {
            let log = LogSource::new(&leader.partition);
            let origin = Origin {
                group_id: &leader.key.group_id,
                topic: &source.topic,
                partition: source.partition,
                log: copies_records.then_some::<&dyn RecordSource>(&log),
                size_max: usize::try_from(config.max_message_bytes).unwrap_or(usize::MAX),
                now_ms: leader.partition.replica().clock().time_ms(),
            };
            (dead_letters::build(origin, records), log.missed.get())
        };
        let Some(missed) = missed else { break built };
        if let Err(refused) = leader.partition.read(missed).await
            && refused.code != ErrorCode::OffsetOutOfRange
        {
            break Err(refused.code);
        }
    };
    let DeadLetters { batch, offsets } =
        built.map_err(|code| Failure::new(code, format!("cannot copy the records: {code}")))?;
    let partitions = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
    produce(surroundings, &image, &topic, source.partition % partitions.max(1), batch).await?;
    Ok(offsets)
}

/// Checks the name, and creates the topic if it is missing and the cluster allows that.
async fn find_topic(
    surroundings: &Surroundings,
    name: &str,
) -> Result<(Arc<MetadataImage>, Arc<TopicImage>), Failure> {
    let mut image = surroundings.image.load();
    let effective = surroundings.dynamic.at(&image);
    let (config, permanent) =
        (&effective.config.share, |text: String| Err(Failure::Permanent(text)));
    let prefix = &config.dead_letter_topic_prefix;
    if name.starts_with("__") {
        return permanent("the name must not begin with two underscores".to_owned());
    }
    if !name.starts_with(prefix) {
        return permanent(format!(
            "the name lacks errors.deadletterqueue.topic.name.prefix {prefix:?}"
        ));
    }
    if image.topic(name).is_none() {
        if !config.dead_letter_auto_create {
            return permanent(format!(
                "the topic does not exist; create it with {ENABLE_KEY}=true"
            ));
        }
        let spec = TopicSpec {
            name: name.to_owned(),
            partitions: -1,
            replication_factor: -1,
            configs: vec![(ENABLE_KEY.to_owned(), Some("true".to_owned()))],
            ..TopicSpec::default()
        };
        match surroundings.admin.create_topic(spec, false).await {
            Err(error) if error.code != ErrorCode::TopicAlreadyExists => {
                return Err(Failure::Retriable(format!("cannot create the topic: {error}")));
            }
            Ok(_) | Err(_) => image = surroundings.image.load(),
        }
    }
    let topic = image.topic(name).cloned().ok_or(ErrorCode::UnknownTopicOrPartition)?;
    Ok((image, topic))
}

impl Failure {
    fn new(code: ErrorCode, reason: String) -> Self {
        if code.is_retriable() { Self::Retriable(reason) } else { Self::Permanent(reason) }
    }
}

impl From<ErrorCode> for Failure {
    fn from(code: ErrorCode) -> Self {
        Self::new(code, code.to_string())
    }
}

/// Appends with `acks=all`, here or on the partition's leader.
async fn produce(
    surroundings: &Surroundings,
    image: &MetadataImage,
    topic: &TopicImage,
    number: i32,
    records: Bytes,
) -> Result<(), Failure> {
    let broker: Option<BrokerId> = topic.partition(number).and_then(|partition| partition.leader);
    let broker = broker.ok_or(ErrorCode::LeaderNotAvailable)?;
    let peers = &surroundings.dead_letter_peers;
    // All other routes are a Produce request's, which also waits for the promotion of a mirror.
    if broker == peers.own_id()
        && let partition = surroundings.replicas.partition(&topic.name, number)?
        && Route::of(&partition, image, false) == Route::Append
    {
        let request = AppendRequest {
            records,
            acks: ACKS_ALL,
            verification: Verification::NotNeeded,
            may_reuse_sequence: false,
        };
        let appended = partition.append(request).map_err(|refused| refused.code)?;
        let deadline = Instant::now() + Duration::from_millis(PRODUCE_TIMEOUT_MS.into());
        return Ok(partition
            .committed(appended.last_offset + 1, appended.leader_epoch, deadline)
            .await?);
    }
    let data =
        PartitionProduceData { index: number, records: Some(records.into()), ..Default::default() };
    let data = TopicProduceData {
        name: topic.name.clone().into(),
        topic_id: topic.id,
        partition_data: vec![data],
        ..TopicProduceData::default()
    };
    let (acks, timeout_ms, topic_data) = (ACKS_ALL, PRODUCE_TIMEOUT_MS.into(), vec![data]);
    let request = ProduceRequest { acks, timeout_ms, topic_data, ..ProduceRequest::default() };
    let response = peers.send(broker, &request).await;
    let response = response.map_err(|error| Failure::Retriable(error.to_string()))?;
    let result = response.responses.first().and_then(|topic| topic.partition_responses.first());
    let result = result.ok_or(ErrorCode::UnknownServerError)?;
    match (ErrorCode::from_code(result.error_code), &result.error_message) {
        (ErrorCode::None, _) => Ok(()),
        (code, Some(message)) => Err(Failure::new(code, message.to_string())),
        (code, None) => Err(code.into()),
    }
}
