//! Makes sure that whichever follower succeeds a stopping leader has all acknowledged records. The
//! controller does not know how far the followers are, so where only some of them have caught up,
//! the leader hands over to one of those by itself.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use ottla_common::types::{BrokerId, Zxid};
use ottla_metadata::image::{MetadataImage, TopicImage};
use tokio::time::Instant;
use tracing::warn;

use crate::admin::ClusterAdmin;
use crate::controller::election::PartitionElection;
use crate::controller::fitness::Presence;
use crate::controller::reassignment::state_op;
use crate::controller::writes::{TreeChange, broker_epoch_check, topic_check, write};
use crate::transfers::{ShutdownPause, Transfer};

/// A second round is for the leaderships that another stopping broker has passed on meanwhile.
const ROUNDS_MAX: usize = 2;

/// A hand-over can lose a race with a change of the ISR.
const WRITES_MAX: usize = 3;

const IMAGE_TIMEOUT: Duration = Duration::from_millis(200);

pub(super) async fn prepare(admin: &ClusterAdmin) -> Vec<ShutdownPause> {
    let (mut pauses, mut seen, began) = (Vec::new(), HashSet::new(), Instant::now());
    let own = admin.config.broker_id;
    for _ in 0..ROUNDS_MAX {
        let mut new = possible_transfers(&admin.image.load(), own);
        new.retain(|transfer| seen.insert(transfer.clone()));
        pauses.push(admin.transfers.pause_for_shutdown(new, began).await);
    }
    for _ in 0..WRITES_MAX {
        let image = admin.image.load();
        let changes = at_risk(&image, own, &pauses)
            .into_iter()
            .filter_map(|(name, complete)| pass(&image, image.topic(&name.0)?, name.1, &complete));
        let changes: Vec<_> = changes.collect();
        let guard = broker_epoch_check(&image, Some(own)).pop();
        let Some(guard) = guard.filter(|_| !changes.is_empty()) else { break };
        let Ok(written) = write(&admin.client, &guard, changes).await else { break };
        admin.image.reached(written.zxid.max(Zxid(image.zxid.0 + 1)), IMAGE_TIMEOUT).await;
    }
    for (topic, partition) in at_risk(&admin.image.load(), own, &pauses).into_keys() {
        warn!(
            topic,
            partition,
            "the next leader may be a follower that has not caught up: the acks=1 records that it \
             lacks will be lost"
        );
    }
    pauses
}

/// The partitions with a follower that lags, each with those that have caught up.
fn at_risk(
    image: &MetadataImage,
    own: BrokerId,
    pauses: &[ShutdownPause],
) -> BTreeMap<(String, i32), Vec<BrokerId>> {
    let (complete, lagging): (Vec<_>, Vec<_>) = possible_transfers(image, own)
        .into_iter()
        .partition(|transfer| pauses.iter().any(|pause| pause.complete.contains(transfer)));
    let mut found: BTreeMap<_, _> =
        lagging.into_iter().map(|it| ((it.topic, it.partition), Vec::new())).collect();
    for Transfer { topic, partition, to, .. } in complete {
        found.entry((topic, partition)).and_modify(|followers| followers.push(to));
    }
    found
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
