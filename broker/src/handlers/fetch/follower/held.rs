//! Builds the response to a follower's oldest fetch: reads the partitions that are *due*, because
//! they may have something to send, or waits for them.

use std::sync::Arc;
use std::time::Duration;

use ottla_common::clock::monotonic_ms;
use ottla_protocol::ErrorCode;
use ottla_protocol::frame::EncodedFrame;
use ottla_protocol::messages::fetch::FetchResponse;
use ottla_protocol::messages::fetch::response::PartitionData;
use ottla_protocol::wire::Records;
use tokio::time::Instant;

use crate::handlers::fetch::Limits;
use crate::handlers::fetch::read::{failure, must_be_sent, success, topic_response};
use crate::handlers::shared::context::Context;
use crate::network::Close;
use crate::replication::catch_up::SentRecords;
use crate::replication::fetch_fields::{
    add_cleaned_offset, add_continuation, add_fetch_count, move_gain_field, set_answered_at,
};
use crate::replication::fetch_sessions::TopicKey;
use crate::replication::follower_session::{Committed, FollowerSession, Key, Position, Turn};
use crate::replication::partition::leading::Leading;
use crate::replication::partition::{
    Fetcher, Partition, PartitionRead, ReadPurpose, ReadRefused, ReadRequest, Reader,
};
use crate::replication::rules::pipeline::stream::Continuation;
use crate::replication::throttle::{Bandwidth, CopiedRecords};

pub(super) struct HeldFetch {
    context: Context,
    session: Arc<FollowerSession>,
    limits: Limits,
    response: FetchResponse,
    /// The total size of the records.
    size: usize,
    /// Whether the response must not wait for more records.
    is_urgent: bool,
}

impl HeldFetch {
    pub(super) fn new(context: Context, session: Arc<FollowerSession>, limits: Limits) -> Self {
        let response = FetchResponse { session_id: session.id(), ..FetchResponse::default() };
        Self { context, session, limits, response, size: 0, is_urgent: false }
    }

    /// The connection polls this once all earlier fetches are answered. So the wait begins then,
    /// and a quiet pipeline has one response in each wait, whatever its depth.
    pub(super) async fn respond(mut self) -> Result<EncodedFrame, Close> {
        let deadline = Instant::now() + self.limits.wait;
        let turn = self.turn();
        if turn.is_surplus || self.context.connection.is_closing() {
            return self.finish();
        }
        let interval_ms = turn.opens_at_ms.saturating_sub(monotonic_ms());
        if interval_ms > 0 {
            tokio::time::sleep(Duration::from_millis(interval_ms)).await;
        }
        loop {
            let mut throttled = Vec::new();
            self.read_due(&mut throttled).await;
            let paid_at = throttled.iter().map(|(_, wait)| Instant::now() + *wait).min();
            throttled.into_iter().for_each(|(key, _)| self.session.put_back(key));
            let turn = self.turn();
            let is_enough = self.is_urgent || self.size as u64 >= self.limits.min_bytes;
            if is_enough || turn.is_surplus || turn.has_awaited_commit || Instant::now() >= deadline
            {
                return self.finish();
            }
            let resumes_at = turn.room.and_then(|_| self.session.resumes_at());
            let wakes_at = resumes_at.into_iter().chain(paid_at).fold(deadline, Instant::min);
            tokio::select! {
                biased;
                _ = tokio::time::timeout_at(wakes_at, self.session.changed()) => {}
                () = self.context.connection.closing() => return self.finish(),
            }
        }
    }

    fn turn(&self) -> Turn {
        self.session.turn(self.limits.max_bytes)
    }

    /// Reads the partitions that are due, as far as there is room and their throttle allows.
    async fn read_due(&mut self, throttled: &mut Vec<(Key, Duration)>) {
        // Further fetches may arrive during a wait for the disk.
        while let Turn { is_surplus: false, room: Some(room), .. } = self.turn() {
            if self.size >= room.max(1) {
                self.is_urgent = true;
                return;
            }
            let Some((key, position, found)) = self.session.next_due() else { return };
            let partition = match found {
                Ok(partition) => partition,
                Err(code) => {
                    self.add(key, position, position.fetch_offset, failure(&code.into()));
                    continue;
                }
            };
            let follower = self.session.follower();
            let replica = &partition.replica().throttles().as_leader;
            let is_throttled = partition.is_throttled_for(follower);
            let wait = is_throttled.then(|| self.bandwidth().wait(replica, follower));
            if let Some(wait) = wait.filter(|wait| !wait.is_zero()) {
                throttled.push((key, wait));
                continue;
            }
            let read_began = Instant::now();
            let read = match partition.read(self.request(position, room)).await {
                Ok(read) => read,
                Err(refused) => {
                    self.add(key, position, position.fetch_offset, refusal(&refused, &partition));
                    continue;
                }
            };
            let has_more = read.next_offset < partition.log().log_end_offset();
            let mut gain = None;
            if !read.records.is_empty() {
                self.note_sent(key, position, &partition, &read, read_began);
                if is_throttled {
                    let sent = CopiedRecords { bytes: read.records.len() as u64, has_more };
                    gain = self.bandwidth().charge_sent(replica, follower, sent);
                }
                if has_more {
                    // Waiting for `min_bytes` would only delay the rest.
                    self.is_urgent = true;
                    self.session.postpone(key);
                }
            } else if read.diverging_epoch.is_none() {
                self.session.note_empty(key);
                if !has_more {
                    continue;
                }
                // Its next batch does not fit any more, so waiting would add nothing.
                self.is_urgent |= self.size > 0;
                return self.session.put_back(key);
            }
            let next_offset = read.next_offset;
            let mut data = with_cleaned_offset(success(read), &partition);
            data.unknown_tagged_fields.extend(gain.map(move_gain_field));
            self.add(key, position, next_offset, data);
        }
    }

    fn request(&self, position: Position, room: usize) -> ReadRequest {
        let left = room.saturating_sub(self.size);
        ReadRequest {
            offset: position.fetch_offset,
            end_offset: i64::MAX,
            max_bytes: usize::try_from(position.max_bytes).unwrap_or(0).min(left),
            min_one_batch: self.size == 0,
            reader: Reader::Follower,
            purpose: ReadPurpose::Fetch(Fetcher {
                follower_allowed: false,
                current_leader_epoch: position.current_leader_epoch,
                last_fetched_epoch: position.last_fetched_epoch,
            }),
        }
    }

    fn note_sent(
        &self,
        key: Key,
        position: Position,
        partition: &Partition,
        read: &PartitionRead,
        read_began: Instant,
    ) {
        let mut sent = SentRecords {
            fetch_offset: position.fetch_offset,
            next_offset: read.next_offset,
            high_watermark: read.high_watermark,
            bytes: read.records.len(),
            disk_pause: Duration::ZERO,
        };
        if sent.is_backlog() {
            sent.disk_pause = partition.log().pause_after_read(read, read_began.elapsed());
        }
        self.session.note_sent(key, position.stream, sent);
        let commits_without_it =
            |leading: Leading<'_>| leading.commits() && !leading.waits_for(self.session.follower());
        if sent.is_backlog() && !partition.leading().is_some_and(commits_without_it) {
            self.session.hurry(key);
        }
    }

    fn bandwidth(&self) -> &Bandwidth {
        &self.context.parts.replicas.throttles().leader
    }

    /// Adds a partition to the response. Its records lead from `position` to the offset `to`.
    fn add(&mut self, key: Key, position: Position, to: i64, mut data: PartitionData) {
        let (topic_id, index) = key;
        self.size += data.records.as_ref().map_or(0, Records::len);
        self.is_urgent |= must_be_sent(&data);
        data.partition_index = index;
        if let Some(stream) = position.stream {
            let named = Continuation { stream: stream.id, from: position.fetch_offset, to };
            add_continuation(&mut data.unknown_tagged_fields, named);
        }
        match self.response.responses.last_mut().filter(|topic| topic.topic_id == topic_id) {
            Some(topic) => topic.partitions.push(data),
            None => {
                let mut topic = topic_response(&TopicKey::Id(topic_id));
                topic.partitions.push(data);
                self.response.responses.push(topic);
            }
        }
    }

    /// Responds with what was read, and with new offsets of other partitions.
    fn finish(mut self) -> Result<EncodedFrame, Close> {
        for Committed { key, position, partition, high_watermark } in self.session.take_committed()
        {
            let data = PartitionData {
                high_watermark,
                last_stable_offset: partition.log().last_stable_offset(),
                log_start_offset: partition.log().log_start_offset(),
                records: Some(Records::default()),
                ..PartitionData::default()
            };
            self.add(key, position, position.fetch_offset, with_cleaned_offset(data, &partition));
        }
        self.context.parts.metrics.replicated_bytes.add(self.size as u64);
        let now_ms = monotonic_ms();
        // The follower echoes this time in its next fetch.
        set_answered_at(&mut self.response, now_ms);
        if let Some(depth) = self.session.answer(self.size, now_ms) {
            add_fetch_count(&mut self.response.unknown_tagged_fields, depth);
        }
        self.context.answer().encode(self.response)
    }
}

/// Tells a follower that needs evicted records where to start instead.
fn refusal(refused: &ReadRefused, partition: &Partition) -> PartitionData {
    let mut data = failure(refused);
    if refused.code == ErrorCode::OffsetMovedToTieredStorage {
        let start = ottla_common::tasks::block_in_place(|| partition.log().local_start());
        data.unknown_tagged_fields.extend(start.map(|start| start.field()));
    }
    data
}

/// Tells the follower how far all replicas are compacted.
fn with_cleaned_offset(mut data: PartitionData, partition: &Partition) -> PartitionData {
    add_cleaned_offset(&mut data.unknown_tagged_fields, partition.log().cleaned_everywhere());
    data
}
