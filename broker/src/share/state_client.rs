//! Calls the share coordinator of a share partition, on this broker or another one. Partition
//! leaders read and write state; the group coordinator initializes, summarizes and deletes it.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use ottla_common::backoff::Backoff;
use ottla_common::types::{BrokerId, SHARE_GROUP_STATE, TopicId};
use ottla_metadata::image::MetadataImage;
use ottla_metadata::limits::SLOW_COMMIT_TIME;
use ottla_metadata::watcher::ImageHandle;
use ottla_protocol::ErrorCode;
use ottla_share::coordinator::StateCall;
use ottla_share::coordinator::calls::{Delete, Initialize, Summarize};
use ottla_share::refusal::Refusal;
pub(crate) use ottla_share::state::StateSummary;
use ottla_share::state::{PartitionId, ShareKey};
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

use super::coordinator::Shards;
use crate::admin::ClusterAdmin;
use crate::controller::internal_topics::InternalTopic;
use crate::internal_topics::{UncommittedReply, partition_for};
use crate::peers::Peers;

/// No attempt begins later than this after the first.
const RETRY_TIME_MAX: Duration = Duration::from_secs(5);
const RETRY_DELAY_MIN_MS: u64 = 5;
const RETRY_DELAY_MAX_MS: u64 = 250;

/// How long another broker may take. After that, the metadata may name a new coordinator.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(7);

const NOT_AVAILABLE: Refusal =
    Refusal::new(ErrorCode::CoordinatorNotAvailable, "The share coordinator is not available.");

#[derive(Clone)]
pub(crate) struct StateClient {
    shards: Shards,
    image: ImageHandle,
    admin: Arc<ClusterAdmin>,
    peers: Peers,
    sequence: Arc<AtomicI64>,
}

/// A call that has run on this broker, and whose records may not be committed yet.
pub(crate) struct LocalAnswer<T>(Result<UncommittedReply<Result<T, Refusal>>, Refusal>);

impl<T> LocalAnswer<T> {
    pub(crate) fn refused(refusal: Refusal) -> Self {
        Self(Err(refusal))
    }

    pub(crate) async fn committed(self) -> Result<T, Refusal> {
        self.0?.wait().await?
    }
}

impl StateClient {
    pub(super) fn new(
        shards: Shards,
        image: ImageHandle,
        admin: Arc<ClusterAdmin>,
        peers: Peers,
    ) -> Self {
        Self { shards, image, admin, peers, sequence: Arc::new(AtomicI64::new(1)) }
    }

    /// Creates or replaces the state of partitions, each given with its start offset.
    pub(crate) async fn initialize(
        &self,
        group_id: &str,
        state_epoch: i32,
        partitions: &[(TopicId, i32, i64)],
    ) -> Vec<Result<(), ErrorCode>> {
        let calls = partitions.iter().map(|&(topic_id, partition, start_offset)| {
            (PartitionId { topic_id, partition }, Initialize { state_epoch, start_offset })
        });
        self.call_for_codes(group_id, calls.collect()).await
    }

    pub(crate) async fn summarize(
        &self,
        group_id: &str,
        partitions: &[(TopicId, i32)],
    ) -> Vec<Result<StateSummary, ErrorCode>> {
        self.call_for_codes(group_id, for_each(partitions, Summarize)).await
    }

    pub(crate) async fn delete(
        &self,
        group_id: &str,
        partitions: &[(TopicId, i32)],
    ) -> Vec<Result<(), ErrorCode>> {
        self.call_for_codes(group_id, for_each(partitions, Delete)).await
    }

    async fn call_for_codes<C: StateCall>(
        &self,
        group_id: &str,
        calls: Vec<(PartitionId, C)>,
    ) -> Vec<Result<C::Answer, ErrorCode>> {
        let answers = self.call(&group_id.into(), &calls).await;
        answers.into_iter().map(|answer| answer.map_err(|refusal| refusal.code)).collect()
    }

    /// The sequence number for a read or a new write.
    pub(super) fn next_sequence(&self) -> i64 {
        self.sequence.fetch_add(1, Ordering::Relaxed)
    }

    /// Makes calls, and repeats for some seconds those that may yet succeed. Returns an answer for
    /// each. After COORDINATOR_NOT_AVAILABLE the outcome is unknown.
    pub(super) async fn call<C: StateCall>(
        &self,
        group_id: &Arc<str>,
        calls: &[(PartitionId, C)],
    ) -> Vec<Result<C::Answer, Refusal>> {
        let mut answers: Vec<_> = calls.iter().map(|_| Err(NOT_AVAILABLE)).collect();
        let began = Instant::now();
        let mut backoff = Backoff::new(RETRY_DELAY_MIN_MS, RETRY_DELAY_MAX_MS);
        while !calls.is_empty() {
            let image = self.image_with_topic().await;
            let mut by_broker: BTreeMap<BrokerId, Vec<_>> = BTreeMap::new();
            for ((id, call), answer) in calls.iter().zip(&mut answers) {
                let key = ShareKey { group_id: group_id.clone(), id: *id };
                if let Some(broker) = coordinator_of(&image, &key).filter(|_| is_open(answer)) {
                    by_broker.entry(broker).or_default().push(Attempt { key, call, answer });
                }
            }
            let asked =
                by_broker.into_iter().map(|(broker, calls)| self.ask(&image, broker, calls));
            join_all(asked.collect::<Vec<_>>()).await;
            if !answers.iter().any(is_open) || began.elapsed() >= RETRY_TIME_MAX {
                break;
            }
            sleep(backoff.next_without_jitter()).await;
        }
        answers
    }

    async fn image_with_topic(&self) -> Arc<MetadataImage> {
        let image = self.image.load_for_routing();
        if image.topic(SHARE_GROUP_STATE).is_some() {
            return image;
        }
        let creating = self.admin.ensure_internal_topic(InternalTopic::ShareState);
        if let Ok(Err(error)) = timeout(RETRY_TIME_MAX, creating).await {
            debug!(%error, "cannot create {SHARE_GROUP_STATE}");
        }
        self.image.load_for_routing()
    }

    /// Makes calls on one broker, and stores the answers that are final.
    async fn ask<C: StateCall>(
        &self,
        image: &MetadataImage,
        broker: BrokerId,
        attempts: Vec<Attempt<'_, C>>,
    ) {
        let answers = match broker == self.peers.own_id() {
            true => self.ask_here(&attempts).await,
            false => self.ask_there(broker, &attempts).await,
        };
        for (attempt, answer) in attempts.into_iter().zip(answers) {
            let PartitionId { topic_id, partition } = attempt.key.id;
            let exists = || image.topic_by_id(topic_id).and_then(|it| it.partition(partition));
            match answer.as_ref().map_err(|refusal| refusal.code) {
                Err(ErrorCode::CoordinatorNotAvailable)
                | Err(ErrorCode::CoordinatorLoadInProgress | ErrorCode::NotCoordinator) => {}
                // The coordinator's metadata is behind this broker's, or ahead of it.
                Err(ErrorCode::UnknownTopicOrPartition) if exists().is_some() => {}
                _ => *attempt.answer = answer,
            }
        }
    }

    async fn ask_here<C: StateCall>(
        &self,
        attempts: &[Attempt<'_, C>],
    ) -> Vec<Result<C::Answer, Refusal>> {
        // All are appended before the first commit is awaited.
        let uncommitted: Vec<_> =
            attempts.iter().map(|it| self.run_here(&it.key, it.call)).collect();
        join_all(uncommitted.into_iter().map(LocalAnswer::committed).collect::<Vec<_>>()).await
    }

    /// Runs a call on this broker's coordinator.
    pub(crate) fn run_here<C: StateCall>(
        &self,
        key: &ShareKey,
        call: &C,
    ) -> LocalAnswer<C::Answer> {
        let run = || {
            let partitions = self.shards.partition_count().ok_or(ErrorCode::NotCoordinator)?;
            let number = partition_for(&key.to_string(), partitions);
            self.shards.write(number, |shard, turn| call.run(shard, key, turn))
        };
        LocalAnswer(run().map_err(Refusal::from))
    }

    /// Returns no answers if the broker gives none.
    async fn ask_there<C: StateCall>(
        &self,
        broker: BrokerId,
        attempts: &[Attempt<'_, C>],
    ) -> Vec<Result<C::Answer, Refusal>> {
        let Some(first) = attempts.first() else { return Vec::new() };
        let calls: Vec<_> = attempts.iter().map(|it| (it.key.id, it.call)).collect();
        let request = C::request(&first.key.group_id, &calls);
        let has_slow_disk = self.image.load().log_reports.has_slow_disk();
        let patience =
            ANSWER_TIMEOUT + if has_slow_disk { SLOW_COMMIT_TIME } else { Duration::ZERO };
        let response = match timeout(patience, self.peers.send(broker, &request)).await {
            Ok(Ok(response)) => response,
            Ok(Err(error)) => {
                debug!(%broker, %error, "cannot call a share coordinator");
                return Vec::new();
            }
            Err(_) => return Vec::new(),
        };
        let answers: HashMap<_, _> = C::answers(&response).into_iter().collect();
        let answer = |id| answers.get(id).cloned().unwrap_or(Err(NOT_AVAILABLE));
        calls.iter().map(|(id, _)| answer(id)).collect()
    }
}

/// One call, and the place for its answer.
struct Attempt<'a, C: StateCall> {
    key: ShareKey,
    call: &'a C,
    answer: &'a mut Result<C::Answer, Refusal>,
}

/// Whether a call has no final answer yet.
pub(super) fn is_open<T>(answer: &Result<T, Refusal>) -> bool {
    matches!(answer, Err(refusal) if *refusal == NOT_AVAILABLE)
}

fn for_each<C: Copy>(partitions: &[(TopicId, i32)], call: C) -> Vec<(PartitionId, C)> {
    let ids = partitions.iter().map(|&(topic_id, partition)| PartitionId { topic_id, partition });
    ids.map(|id| (id, call)).collect()
}

fn coordinator_of(image: &MetadataImage, key: &ShareKey) -> Option<BrokerId> {
    let topic = image.topic(SHARE_GROUP_STATE)?;
    let partitions = i32::try_from(topic.partitions.len()).ok()?;
    topic.partition(partition_for(&key.to_string(), partitions))?.leader
}
