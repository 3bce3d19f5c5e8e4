//! A group coordinator's answer to the question where its groups stand.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_common::types::{BrokerId, TopicId};
use ottla_metadata::watcher::ImageHandle;
use ottla_retention::holds::Answer;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::on_thread;
use crate::groups::{Groups, partition_of};
use crate::internal_topics::{CONSUMER_OFFSETS, commit_delay};
use crate::replication::replica_manager::ReplicaManager;
use crate::share::state_client::StateClient;

/// Less than the asker waits, so that one group does not cost the others their answers.
const GROUP_TIMEOUT: Duration = Duration::from_millis(1500);

/// A shard is locked while it appends, so a disk that hangs can hold this many threads.
const THREADS_MAX: usize = 4;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Question {
    pub(super) group: String,
    pub(super) partitions: Vec<(TopicId, i32)>,
}

pub(crate) struct GroupOffsets {
    image: ImageHandle,
    replicas: Arc<ReplicaManager>,
    groups: Groups,
    share_state: StateClient,
    threads: Arc<Semaphore>,
}

impl GroupOffsets {
    pub(crate) fn new(
        image: ImageHandle,
        replicas: Arc<ReplicaManager>,
        groups: Groups,
        share_state: StateClient,
    ) -> Self {
        Self {
            image,
            replicas,
            groups,
            share_state,
            threads: Arc::new(Semaphore::new(THREADS_MAX)),
        }
    }

    /// The group's coordinator, or the answer if it has none.
    pub(super) fn coordinator_of(&self, group: &str) -> Result<BrokerId, Answer> {
        let image = self.image.load();
        let topic = image.topic(CONSUMER_OFFSETS).ok_or(Answer::NoOffset)?;
        let shard = partition_of(&self.groups, group).ok();
        shard.and_then(|shard| topic.partition(shard)?.leader).ok_or(Answer::Unavailable)
    }

    /// How much longer than usual an answer may take: it waits for the commits of its shard.
    pub(super) fn delay(&self) -> Duration {
        commit_delay(&self.image.load(), &self.replicas)
    }

    /// For each question an answer for each partition, or none if the group cannot be read.
    pub(crate) async fn answer(&self, questions: Vec<Question>) -> Vec<Vec<Answer>> {
        let limit = GROUP_TIMEOUT + self.delay();
        let mut reading = Vec::new();
        for question in questions {
            reading.push(timeout(limit, self.read(Arc::new(question))));
        }
        let all = join_all(reading).await;
        all.into_iter().map(|found| found.ok().flatten().unwrap_or_default()).collect()
    }

    async fn read(&self, question: Arc<Question>) -> Option<Vec<Answer>> {
        let shard = partition_of(&self.groups, &question.group).ok()?;
        let permit = self.threads.clone().acquire_owned().await.ok()?;
        let (groups, image, asked) = (self.groups.clone(), self.image.load(), question.clone());
        let found = on_thread(move || {
            let _permit = permit;
            groups
                .read(shard, |machine| machine.offsets_in(&asked.group, &asked.partitions, &image))
        });
        // A failover may undo a commit that the replicas lack.
        if let Some(offsets) = found.await?.ok()?.wait().await.ok()? {
            return Some(offsets.into_iter().map(answer_of).collect());
        }
        let summaries = self.share_state.summarize(&question.group, &question.partitions).await;
        let starts =
            summaries.into_iter().map(|found| found.map(|summary| Some(summary.start_offset)));
        Some(starts.map(|start| start.map_or(Answer::Unavailable, answer_of)).collect())
    }
}

fn answer_of(offset: Option<i64>) -> Answer {
    offset.filter(|offset| *offset >= 0).map_or(Answer::NoOffset, Answer::Offset)
}
