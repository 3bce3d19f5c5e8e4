//! One disk's requests for room, and what has become of them. Each leader gets one at a time, so
//! that a silent one holds up no other.

use std::collections::HashMap;
use std::time::Duration;

use futures_util::FutureExt;
use ottla_common::types::BrokerId;
use ottla_common::{panics, tasks};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::early::{EarlyDeletion, Refused, ReliefRequest};
use super::id_of;
use crate::peers::Peers;
use crate::replication::partition::Partition;

/// How long a leader may take, before other logs have to make up for it.
const ANSWER_TIME: Duration = Duration::from_secs(2);

/// How long a refusal counts.
const REFUSAL_MEMORY: Duration = Duration::from_secs(3);

pub(super) struct Leaders {
    early: EarlyDeletion,
    peers: Peers,
    sent: HashMap<BrokerId, (Instant, AbortOnDropHandle<Option<Refused>>)>,
    /// `None` if the leader could not be asked.
    answers: HashMap<BrokerId, (Instant, Option<Refused>)>,
}

impl Leaders {
    pub(super) fn new(early: EarlyDeletion, peers: Peers) -> Self {
        Self { early, peers, sent: HashMap::new(), answers: HashMap::new() }
    }

    pub(super) fn ask(&mut self, leader: BrokerId, request: ReliefRequest) {
        self.sent.entry(leader).or_insert_with(|| {
            let asking = self.early.clone().request(self.peers.clone(), leader, request);
            (Instant::now(), AbortOnDropHandle::new(tasks::spawn(asking)))
        });
    }

    pub(super) fn take_answers(&mut self) {
        self.answers.retain(|_, (at, _)| at.elapsed() < REFUSAL_MEMORY);
        self.sent.retain(|leader, (_, task)| {
            let Some(answer) = task.now_or_never() else { return true };
            self.answers.insert(*leader, (Instant::now(), panics::propagate(answer).flatten()));
            false
        });
    }

    /// Whether the disk cannot count on room from this partition.
    pub(super) fn is_overdue(&self, leader: BrokerId, partition: &Partition) -> bool {
        let id = id_of(partition);
        let answer = self.answers.get(&leader).map(|(_, refused)| refused.as_ref());
        answer.is_some_and(|refused| refused.is_none_or(|ids| ids.contains(&id)))
            || self.sent.get(&leader).is_some_and(|(at, _)| at.elapsed() >= ANSWER_TIME)
    }
}
