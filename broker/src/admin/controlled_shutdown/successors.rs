//! Makes sure that whichever follower succeeds a stopping leader has all acknowledged records. The
//! controller does not know how far the followers are, so where only some of them have caught up,
//! the leader hands over to one of those by itadmin.

use std::collections::{BTreeMap, HashSet};

use ottla_common::types::BrokerId;
use ottla_metadata::image::{MetadataImage, TopicImage};
use tracing::warn;

use crate::admin::ClusterAdmin;
use crate::controller::election::PartitionElection;
use crate::controller::fitness::Presence;
use crate::controller::reassignment::state_op;
use crate::controller::writes::{TreeChange, broker_epoch_check, topic_check, write};
use crate::transfers::{ShutdownPause, Transfer};

/// A second round is for the leaderships that another stopping broker has passed on meanwhile.
const ROUNDS_MAX: usize = 2;

pub(super) async fn prepare(admin: &ClusterAdmin) -> Vec<ShutdownPause> {
    let (mut pauses, mut seen) = (Vec::new(), HashSet::new());
    for _ in 0..ROUNDS_MAX {
        let mut new = possible_transfers(&admin.image.load(), admin.config.broker_id);
        new.retain(|transfer| seen.insert(transfer.clone()));
        pauses.push(admin.transfers.pause_for_shutdown(new).await);
    }
    let image = admin.image.load();
    let mut followers: BTreeMap<_, (Vec<BrokerId>, bool)> = BTreeMap::new();
    for transfer in possible_transfers(&image, admin.config.broker_id) {
        let is_complete = pauses.iter().any(|pause| pause.complete.contains(&transfer));
        let (complete, has_laggard) =
            followers.entry((transfer.topic, transfer.partition)).or_default();
        complete.extend(is_complete.then_some(transfer.to));
        *has_laggard |= !is_complete;
    }
    let mut changes = Vec::new();
    for ((topic, partition), (complete, _)) in followers.iter().filter(|(_, it)| it.1) {
        match image.topic(topic).and_then(|topic| pass(&image, topic, *partition, complete)) {
            Some(change) => changes.push(change),
            None => warn!(
                topic,
                partition,
                "no follower has caught up: the acks=1 records that the next leader lacks will \
                     be lost"
            ),
        }
    }
    let guard = broker_epoch_check(&image, Some(admin.config.broker_id)).pop();
    if let Some(guard) = guard.filter(|_| !changes.is_empty())
        && !write(&admin.client, &guard, changes).await.is_ok_and(|it| it.lost.is_empty())
    {
        warn!("cannot hand over to the followers that have caught up: acks=1 records may be lost");
    }
    pauses
}

/// To each follower that the controller may elect in place of this broker.
fn possible_transfers(image: &MetadataImage, own: BrokerId) -> Vec<Transfer> {
    let mut transfers = Vec::new();
    for topic in image.topics.values() {
        for (number, state) in (0..).zip(&topic.partitions).filter(|(_, it)| it.leader == Some(own))
        {
            let followers = state.isr.iter().filter(|id| image.is_electable(**id));
            transfers.extend(followers.filter_map(|id| Transfer::of(topic, number, Some(*id))));
        }
    }
    transfers
}

fn pass(
    image: &MetadataImage,
    topic: &TopicImage,
    number: i32,
    candidates: &[BrokerId],
) -> Option<TreeChange> {
    let presence = |id| Presence::of(image, id, topic.id, number);
    let election =
        PartitionElection::new(topic.partition(number)?, image.controller_epoch.value, presence);
    let state = election.pass_to(candidates)?.state;
    let mut ops = vec![topic_check(topic)];
    ops.extend(broker_epoch_check(image, state.leader));
    ops.push(state_op(topic, number, &state));
    Some(TreeChange { topic: topic.name.clone(), partitions: vec![number], ops })
}
