//! The client's side of a fetch session (KIP-227): a request names only the partitions whose
//! position has changed. No I/O.

use std::collections::BTreeMap;

use ottla_common::types::{TopicId, TopicPartition};
use ottla_metadata::limits::MIRROR_PARTITION_FETCH_SIZE_MAX;
use ottla_protocol::messages::fetch::FetchRequest;
use ottla_protocol::messages::fetch::request::{FetchPartition, FetchTopic, ForgottenTopic};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FetchPosition {
    pub source_id: TopicId,
    pub source_epoch: i32,
    pub offset: i64,
}

#[derive(Default)]
pub(super) struct Session {
    /// 0 while the source has granted none.
    id: i32,
    epoch: i32,
    version: i16,
    sent: BTreeMap<TopicPartition, FetchPosition>,
    /// Counts full requests. Each begins with another partition, since the first ones may fill the
    /// response, and a source whose cache is full grants no session.
    full_requests: usize,
}

impl Session {
    /// The request that makes the source's session hold exactly `wanted`.
    pub(super) fn request(
        &mut self,
        wanted: BTreeMap<TopicPartition, FetchPosition>,
        version: i16,
    ) -> FetchRequest {
        let has_new_id = |(name, sent): (&TopicPartition, &FetchPosition)| {
            wanted.get(name).is_some_and(|it| it.source_id != sent.source_id)
        };
        if version != self.version || self.id == 0 || self.sent.iter().any(has_new_id) {
            // Epoch 0 with the old ID closes that session, and opens another.
            (self.epoch, self.version) = (0, version);
            self.sent.clear();
        }
        let mut request =
            FetchRequest { session_id: self.id, session_epoch: self.epoch, ..Default::default() };
        let mut changed: Vec<_> =
            wanted.iter().filter(|(name, it)| self.sent.get(*name) != Some(*it)).collect();
        if self.epoch == 0 {
            let first = self.full_requests % changed.len().max(1);
            changed.rotate_left(first);
            self.full_requests = self.full_requests.wrapping_add(1);
        }
        for (name, position) in changed {
            if request.topics.last().is_none_or(|topic| topic.topic.as_str() != &*name.topic) {
                let (topic, topic_id) = ((&*name.topic).into(), position.source_id);
                request.topics.push(FetchTopic { topic, topic_id, ..FetchTopic::default() });
            }
            if let Some(topic) = request.topics.last_mut() {
                topic.partitions.push(FetchPartition {
                    partition: name.partition,
                    current_leader_epoch: position.source_epoch,
                    fetch_offset: position.offset,
                    partition_max_bytes: MIRROR_PARTITION_FETCH_SIZE_MAX,
                    ..FetchPartition::default()
                });
            }
        }
        for (name, position) in self.sent.iter().filter(|(name, _)| !wanted.contains_key(*name)) {
            request.forgotten_topics_data.push(ForgottenTopic {
                topic: (&*name.topic).into(),
                topic_id: position.source_id,
                partitions: vec![name.partition],
                ..ForgottenTopic::default()
            });
        }
        self.sent = wanted;
        request
    }

    /// Takes the session ID of a response without an error.
    pub(super) fn answered(&mut self, id: i32) {
        // A throttled response to an incremental request keeps its ID too.
        self.id = id;
        self.epoch = self.epoch.checked_add(1).unwrap_or(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_names_what_has_changed() {
        let wanted = |offsets: &[(i32, i64)]| {
            let at = |offset| FetchPosition { source_id: TopicId::ZERO, source_epoch: 0, offset };
            offsets
                .iter()
                .map(|(it, offset)| (TopicPartition::new("t", *it), at(*offset)))
                .collect()
        };
        let named = |request: &FetchRequest| -> Vec<i32> {
            request.topics.iter().flat_map(|it| &it.partitions).map(|it| it.partition).collect()
        };
        let mut session = Session::default();
        assert_eq!(named(&session.request(wanted(&[(0, 0), (1, 0), (2, 0)]), 12)), [0, 1, 2]);
        session.answered(0);
        assert_eq!(named(&session.request(wanted(&[(0, 0), (1, 0), (2, 0)]), 12)), [1, 2, 0]);
        session.answered(77);
        let next = session.request(wanted(&[(0, 0), (1, 5)]), 12);
        assert_eq!((next.session_id, next.session_epoch, named(&next)), (77, 1, vec![1]));
        assert_eq!(next.forgotten_topics_data[0].partitions, [2]);
    }
}
