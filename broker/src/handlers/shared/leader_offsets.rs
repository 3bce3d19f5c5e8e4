//! Asks the leaders of partitions, on this broker or others, where they start or end.

use std::collections::HashMap;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_common::types::{BrokerId, TopicId};
use ottla_protocol::messages::list_offsets::ListOffsetsRequest;
use ottla_protocol::messages::list_offsets::request::{ListOffsetsPartition, ListOffsetsTopic};

use super::context::Context;
use crate::peers::Purpose;
use crate::replication::partition::Isolation;

/// How long another broker may take. The callers can do without its answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// `timestamp` is that of ListOffsets, and `partitions` are sorted. Those whose leader does not
/// answer are left out.
pub(crate) async fn leader_offsets(
    context: &Context,
    timestamp: i64,
    partitions: &[(TopicId, i32)],
) -> HashMap<(TopicId, i32), i64> {
    let (parts, mut offsets) = (&context.parts, HashMap::new());
    let mut requests: HashMap<BrokerId, ListOffsetsRequest> = HashMap::new();
    for (id, partition_index) in partitions.iter().copied() {
        let Some(name) = context.image.topic_by_id(id).map(|topic| &*topic.name) else { continue };
        let Some((leader, _)) = context.leader_of(name, partition_index) else { continue };
        if leader == parts.broker_id {
            let held = parts.replicas.partition(name, partition_index);
            let found =
                held.and_then(|held| held.list_offset(timestamp, Isolation::ReadUncommitted));
            offsets.extend(found.ok().flatten().map(|found| ((id, partition_index), found.offset)));
            continue;
        }
        let new = || ListOffsetsRequest { replica_id: -1, ..ListOffsetsRequest::default() };
        let topics = &mut requests.entry(leader).or_insert_with(new).topics;
        let asked = ListOffsetsPartition { partition_index, timestamp, ..Default::default() };
        match topics.last_mut().filter(|topic| topic.name.as_str() == name) {
            Some(topic) => topic.partitions.push(asked),
            None => {
                let (name, partitions) = (name.into(), vec![asked]);
                topics.push(ListOffsetsTopic { name, partitions, ..Default::default() });
            }
        }
    }
    let peers = parts.peers.for_purpose(Purpose::Handlers);
    let mut asking = Vec::new();
    for (leader, request) in &requests {
        asking.push(tokio::time::timeout(ANSWER_TIMEOUT, peers.send(*leader, request)));
    }
    let responses = join_all(asking).await;
    for topic in responses.into_iter().flatten().flatten().flat_map(|response| response.topics) {
        let Some(id) = context.image.topic(&topic.name).map(|topic| topic.id) else { continue };
        let found = topic.partitions.iter().filter(|each| each.error_code == 0 && each.offset >= 0);
        offsets.extend(found.map(|each| ((id, each.partition_index), each.offset)));
    }
    offsets
}
