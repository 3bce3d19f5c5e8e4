//! The writes of mirroring to the coordinators' tree. Each is decided on this broker's image,
//! guarded by the versions that it shows, and decided again if another writer came first.

use std::sync::Arc;
use std::time::Duration;

use ottla_common::cluster_tree::{MirrorLink, MirroredTopic, TopicAssignment};
use ottla_common::coordination::protocol::{Op, Request};
use ottla_metadata::image::{MetadataImage, TopicImage};
use ottla_protocol::ErrorCode;
use tokio::time::{Instant, timeout};

use super::link::LocalBroker;
use super::rules;
use crate::admin::AdminError;
use crate::controller::reassignment::state_op;
use crate::controller::writes::{
    self, TreeChange, broker_epoch_check, create_node, is_lost_race, topic_check,
};

/// For how long a write that keeps losing races is repeated, and its result awaited in the image.
const WRITE_TIMEOUT: Duration = Duration::from_secs(20);

/// How long a lost write waits for the change that has beaten it.
const NEWER_IMAGE_TIMEOUT: Duration = Duration::from_millis(200);

/// The change of one topic, which is applied completely or not at all.
pub(super) struct TopicEdit<'a> {
    image: &'a MetadataImage,
    pub topic: &'a TopicImage,
    /// `None` removes the node.
    pub mirror: Option<MirroredTopic>,
    ops: Vec<Op>,
}

impl TopicEdit<'_> {
    /// The topic's state, if it belongs to this link.
    pub(super) fn of(&mut self, link: &str) -> Option<&mut MirroredTopic> {
        self.mirror.as_mut().filter(|mirror| mirror.link == link)
    }

    /// See [`rules::raised_state`].
    pub(super) fn raise(&mut self, number: i32, leader_epoch: i32, cuts: bool) {
        let Some(partition) = self.topic.partition(number) else { return };
        let leader = partition.leader.and_then(|id| self.image.brokers.get(&id));
        let is_settled =
            leader.is_some_and(|broker| broker.broker_epoch.began_by(partition.state_mzxid));
        let state = rules::raised_state(partition, leader_epoch, is_settled, cuts);
        self.ops.extend(broker_epoch_check(self.image, state.leader));
        self.ops.push(state_op(self.topic, number, &state));
    }

    /// Gives all partitions the same new leader epoch, from the highest of their own. Returns it.
    pub(super) fn raise_all(&mut self, next: fn(i32) -> i32) -> i32 {
        let epochs = self.topic.partitions.iter().map(|partition| partition.leader_epoch);
        let leader_epoch = next(epochs.max().unwrap_or(0));
        // A partition that is added meanwhile would be left out.
        let path = TopicAssignment::path(&self.topic.name);
        self.ops.push(Op::Check { path, version: Some(self.topic.node_version), czxid: None });
        for number in (0_i32..).take(self.topic.partitions.len()) {
            self.raise(number, leader_epoch, false);
        }
        leader_epoch
    }

    fn finish(self) -> Option<TreeChange> {
        let Self { image, topic, mirror, ops } = self;
        let (path, held) =
            (MirroredTopic::path(&topic.name), image.mirrors.topics.get(&topic.name));
        let version = held.map(|held| held.node_version);
        let is_same = mirror.as_ref() == held.map(|held| &*held.value);
        let node = match mirror {
            _ if is_same && ops.is_empty() => return None,
            _ if is_same => Op::Check { path, version, czxid: None },
            Some(mirror) if held.is_none() => create_node(path, mirror.encode()),
            Some(mirror) => Op::SetData { path, data: mirror.encode(), version },
            None => Op::Delete { path, version },
        };
        let ops = [topic_check(topic), node].into_iter().chain(ops).collect();
        Some(TreeChange { topic: Arc::clone(&topic.name), partitions: Vec::new(), ops })
    }
}

impl LocalBroker {
    /// Applies `edit` to those of the topics that exist, and waits until the image shows the
    /// result. After an error, some topics may have been changed.
    pub(super) async fn edit_topics(
        &self,
        names: &[Arc<str>],
        edit: &(dyn Fn(&mut TopicEdit<'_>) + Sync),
    ) -> Result<(), AdminError> {
        let deadline = Instant::now() + WRITE_TIMEOUT;
        let guard = Op::Check { path: MirrorLink::PARENT.to_owned(), version: None, czxid: None };
        let mut names = names.to_vec();
        loop {
            let mut newer = self.image.changed();
            let changes = changes_of(&self.image.load(), &names, edit);
            if changes.is_empty() {
                return Ok(());
            }
            let failure = match writes::write(&self.client, &guard, changes).await {
                Ok(written) => {
                    self.image.reached(written.zxid, WRITE_TIMEOUT).await;
                    names = written.lost.into_iter().map(|change| change.topic).collect();
                    if names.is_empty() {
                        return Ok(());
                    }
                    None
                }
                Err(error) => Some(error),
            };
            if Instant::now() >= deadline {
                let text = "The topics keep changing. Try again.";
                let busy = || AdminError::new(ErrorCode::RequestTimedOut, text);
                return Err(failure.as_ref().map_or_else(busy, AdminError::from_client));
            }
            let _ = timeout(NEWER_IMAGE_TIMEOUT, newer.changed()).await;
        }
    }

    /// Applies operations in one transaction, and waits until the image shows them. Returns
    /// `false` if a node was not as they expect, after a moment for the image to show why.
    pub(super) async fn write(&self, ops: Vec<Op>) -> Result<bool, AdminError> {
        match self.client.request_with_zxid(Request::Multi(ops)).await {
            Ok((zxid, _)) => {
                self.image.reached(zxid, WRITE_TIMEOUT).await;
                Ok(true)
            }
            Err(error) if error.refusal().is_some() && is_lost_race(&error) => {
                let _ = timeout(NEWER_IMAGE_TIMEOUT, self.image.changed().changed()).await;
                Ok(false)
            }
            Err(error) => Err(AdminError::from_client(&error)),
        }
    }
}

fn changes_of(
    image: &MetadataImage,
    names: &[Arc<str>],
    edit: &(dyn Fn(&mut TopicEdit<'_>) + Sync),
) -> Vec<TreeChange> {
    let changes = names.iter().filter_map(|name| {
        let mirror = image.mirrors.topic(name).map(|mirror| MirroredTopic::clone(mirror));
        let mut change = TopicEdit { image, topic: image.topic(name)?, mirror, ops: Vec::new() };
        edit(&mut change);
        change.finish()
    });
    changes.collect()
}
