//! Builds Fetch requests, without I/O. In a fetch session (KIP-227) a request names only the
//! partitions whose position has changed, which keeps it small however many are idle.

use std::collections::BTreeMap;

use ottla_common::types::{TopicId, TopicPartition};
use ottla_protocol::messages::fetch::FetchRequest;
use ottla_protocol::messages::fetch::request::{FetchPartition, FetchTopic, ForgottenTopic};

/// The last version of Fetch with topic names; later ones have topic IDs.
pub const LAST_VERSION_BY_NAME: i16 = 12;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchPosition {
    /// Zero if it is unknown. The request must then name its topics.
    pub topic_id: TopicId,
    /// The leader refuses the fetch in any other epoch, unless this is -1.
    pub leader_epoch: i32,
    pub offset: i64,
    pub max_bytes: i32,
}

impl FetchPosition {
    /// For a request that names its topics, and accepts any leader epoch.
    pub fn by_name(offset: i64, max_bytes: i32) -> Self {
        Self { topic_id: TopicId::ZERO, leader_epoch: -1, offset, max_bytes }
    }
}

/// The topics of a request. The broker fills its response in this order.
pub fn fetch_topics<'a>(
    positions: impl IntoIterator<Item = (&'a TopicPartition, FetchPosition)>,
) -> Vec<FetchTopic> {
    let mut topics: Vec<FetchTopic> = Vec::new();
    for (name, position) in positions {
        let partition = FetchPartition {
            partition: name.partition,
            current_leader_epoch: position.leader_epoch,
            fetch_offset: position.offset,
            partition_max_bytes: position.max_bytes,
            ..FetchPartition::default()
        };
        match topics.last_mut().filter(|topic| *topic.topic == *name.topic) {
            Some(topic) => topic.partitions.push(partition),
            None => topics.push(FetchTopic {
                topic: (*name.topic).into(),
                topic_id: position.topic_id,
                partitions: vec![partition],
                ..FetchTopic::default()
            }),
        }
    }
    topics
}

/// The client's side of a session with one broker. Replace it with a new one after an error.
#[derive(Default)]
pub struct FetchSession {
    /// 0 while the broker has granted none.
    id: i32,
    epoch: i32,
    version: i16,
    sent: BTreeMap<TopicPartition, FetchPosition>,
    /// Counts full requests. Each begins with another partition, since the first ones may fill the
    /// response, and a broker whose cache is full grants no session.
    full_requests: usize,
}

impl FetchSession {
    /// The request that makes the broker's session hold exactly `wanted`.
    pub fn request(
        &mut self,
        wanted: BTreeMap<TopicPartition, FetchPosition>,
        version: i16,
    ) -> FetchRequest {
        let has_new_id = |(name, sent): (&TopicPartition, &FetchPosition)| {
            wanted.get(name).is_some_and(|position| position.topic_id != sent.topic_id)
        };
        if version != self.version || self.id == 0 || self.sent.iter().any(has_new_id) {
            // Epoch 0 with the old ID closes that session, and opens another.
            (self.epoch, self.version) = (0, version);
            self.sent.clear();
        }
        let mut request =
            FetchRequest { session_id: self.id, session_epoch: self.epoch, ..Default::default() };
        let mut changed: Vec<_> = wanted
            .iter()
            .filter(|(name, position)| self.sent.get(*name) != Some(*position))
            .collect();
        if self.epoch == 0 {
            let first = self.full_requests % changed.len().max(1);
            changed.rotate_left(first);
            self.full_requests = self.full_requests.wrapping_add(1);
        }
        request.topics =
            fetch_topics(changed.into_iter().map(|(name, position)| (name, *position)));
        for (name, position) in self.sent.iter().filter(|(name, _)| !wanted.contains_key(*name)) {
            request.forgotten_topics_data.push(ForgottenTopic {
                topic: (&*name.topic).into(),
                topic_id: position.topic_id,
                partitions: vec![name.partition],
                ..ForgottenTopic::default()
            });
        }
        self.sent = wanted;
        request
    }

    /// Takes the session ID of a response without an error.
    pub fn answered(&mut self, id: i32) {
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
            let at = |offset| FetchPosition::by_name(offset, 1);
            offsets
                .iter()
                .map(|(number, offset)| (TopicPartition::new("t", *number), at(*offset)))
                .collect()
        };
        let named = |request: &FetchRequest| -> Vec<i32> {
            let partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
            partitions.map(|asked| asked.partition).collect()
        };
        let mut session = FetchSession::default();
        assert_eq!(named(&session.request(wanted(&[(0, 0), (1, 0), (2, 0)]), 12)), [0, 1, 2]);
        session.answered(0);
        assert_eq!(named(&session.request(wanted(&[(0, 0), (1, 0), (2, 0)]), 12)), [1, 2, 0]);
        session.answered(77);
        let next = session.request(wanted(&[(0, 0), (1, 5)]), 12);
        assert_eq!((next.session_id, next.session_epoch, named(&next)), (77, 1, vec![1]));
        assert_eq!(next.forgotten_topics_data[0].partitions, [2]);
    }
}
