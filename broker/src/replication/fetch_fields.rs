//! Tagged fields that Ottla's brokers add to Kafka's Fetch. Kafka does not use these tags, and
//! receivers that do not know them skip them. All values are big-endian.
//!
//! - 10000, in each partition of the request, 8 bytes: the follower's flushed offset. Everything
//!   before it is on the follower's disk.
//! - 10001, in the response and in the next request, 8 bytes: when the leader answered, by its own
//!   clock. The follower sends it back, which proves that it still followed this leader at that
//!   time. With that proof a leader can go on serving while the coordinators are unreachable (see
//!   [`super::rules::leadership::succession`]).
//! - 10002, in each forgotten topic of the request, two `i32` for each partition: the newer leader
//!   epoch that made the follower leave, and its leader; -1 if there is none. The old leader then
//!   steps aside, even if it cannot reach the coordinators.
//! - 10003, in each partition, 8 bytes. In the request: how far the follower's log is compacted. In
//!   the response: how far all replicas are. Tombstones and transaction markers from there on stay.
//!   Left out if it is 0, which is also what a broker without this field counts as.
//! - 10004, 1 byte, offers and accepts the [pipeline](super::rules::pipeline). In the request: the
//!   follower's earlier fetches that have no response yet. In the response: the pipeline's depth.
//! - 10005, in each partition. In the request: the stream's ID (`u64`), and a byte that is 1 if the
//!   follower throttles it. In the response: that ID, and the offsets (`i64`) at which the
//!   follower's log must end before and after the records.
//! - 10006, in a partition of the request, empty: the last records from this offset seemed damaged.
//!   The leader verifies them before it sends them again.
//! - 10007, in a partition of the response: how many of its bytes (`u64`) count against the
//!   [rate of a planned move](super::throttle), and a byte that is 1 if more are to come.

use bytes::{Buf as _, Bytes};
use ottla_common::types::BrokerId;
use ottla_protocol::additions::{
    ANSWERED_AT_TAG, CLEANED_OFFSET_TAG, DAMAGE_TAG, FLUSHED_OFFSET_TAG, LOCAL_START_TAG,
    MOVE_GAIN_TAG, PIPELINE_TAG, STREAM_TAG, SUCCESSORS_TAG, array_of, data_of, tagged_field,
};
use ottla_protocol::messages::fetch::request::{FetchPartition, ForgottenTopic};
use ottla_protocol::messages::fetch::{FetchRequest, FetchResponse};
use ottla_protocol::wire::UnknownTaggedField;

use super::rules::leadership::succession::Successor;
use super::rules::pipeline::stream::{Continuation, Stream};
use super::throttle::CopiedRecords;

pub(crate) fn set_flushed_offset(partition: &mut FetchPartition, flushed_offset: i64) {
    partition.unknown_tagged_fields =
        vec![tagged_field(FLUSHED_OFFSET_TAG, &flushed_offset.to_be_bytes())];
}

/// The follower's flushed offset; -1 if it is missing, so that nothing counts as flushed.
pub(crate) fn flushed_offset(partition: &FetchPartition) -> i64 {
    array_of(&partition.unknown_tagged_fields, FLUSHED_OFFSET_TAG).map_or(-1, i64::from_be_bytes)
}

/// Adds the field after those that a partition has.
pub(crate) fn add_cleaned_offset(fields: &mut Vec<UnknownTaggedField>, cleaned_offset: i64) {
    if cleaned_offset > 0 {
        fields.push(tagged_field(CLEANED_OFFSET_TAG, &cleaned_offset.to_be_bytes()));
    }
}

pub(crate) fn cleaned_offset(fields: &[UnknownTaggedField]) -> i64 {
    array_of(fields, CLEANED_OFFSET_TAG).map_or(0, i64::from_be_bytes)
}

fn time_field(time_ms: u64) -> Vec<UnknownTaggedField> {
    vec![tagged_field(ANSWERED_AT_TAG, &time_ms.to_be_bytes())]
}

pub(crate) fn set_answered_at(response: &mut FetchResponse, time_ms: u64) {
    response.unknown_tagged_fields = time_field(time_ms);
}

pub(crate) fn answered_at(response: &FetchResponse) -> Option<u64> {
    array_of(&response.unknown_tagged_fields, ANSWERED_AT_TAG).map(u64::from_be_bytes)
}

/// Sets the time of the last response that the follower received on this connection.
pub(crate) fn set_last_answer(request: &mut FetchRequest, time_ms: Option<u64>) {
    request.unknown_tagged_fields = time_ms.map(time_field).unwrap_or_default();
}

pub(crate) fn last_answer(request: &FetchRequest) -> Option<u64> {
    array_of(&request.unknown_tagged_fields, ANSWERED_AT_TAG).map(u64::from_be_bytes)
}

/// Adds the unanswered fetches to a request, or the depth to a response, after the time.
pub(crate) fn add_fetch_count(fields: &mut Vec<UnknownTaggedField>, count: usize) {
    fields.push(tagged_field(PIPELINE_TAG, &[u8::try_from(count).unwrap_or(u8::MAX)]));
}

/// `None` if the other broker does not know the pipeline.
pub(crate) fn fetch_count(fields: &[UnknownTaggedField]) -> Option<usize> {
    data_of(fields, PIPELINE_TAG)?.first().copied().map(usize::from)
}

/// Adds the field after those that a partition has.
pub(crate) fn add_stream(partition: &mut FetchPartition, stream: Stream) {
    let data = [&stream.id.to_be_bytes()[..], &[u8::from(stream.is_throttled)]].concat().into();
    partition.unknown_tagged_fields.push(UnknownTaggedField { tag: STREAM_TAG, data });
}

pub(crate) fn stream(partition: &FetchPartition) -> Option<Stream> {
    let mut data: &[u8] = data_of(&partition.unknown_tagged_fields, STREAM_TAG)?;
    Some(Stream { id: data.try_get_u64().ok()?, is_throttled: data.try_get_u8().ok()? == 1 })
}

/// Adds the field after those that a partition has.
pub(crate) fn add_damage(partition: &mut FetchPartition) {
    partition.unknown_tagged_fields.push(tagged_field(DAMAGE_TAG, &[]));
}

pub(crate) fn has_met_damage(partition: &FetchPartition) -> bool {
    data_of(&partition.unknown_tagged_fields, DAMAGE_TAG).is_some()
}

pub(crate) fn move_gain_field(gain: CopiedRecords) -> UnknownTaggedField {
    tagged_field(
        MOVE_GAIN_TAG,
        &[&gain.bytes.to_be_bytes()[..], &[u8::from(gain.has_more)]].concat(),
    )
}

pub(crate) fn move_gain(fields: &[UnknownTaggedField]) -> Option<CopiedRecords> {
    let mut data: &[u8] = data_of(fields, MOVE_GAIN_TAG)?;
    Some(CopiedRecords { bytes: data.try_get_u64().ok()?, has_more: data.try_get_u8().ok()? == 1 })
}

pub(crate) fn add_continuation(fields: &mut Vec<UnknownTaggedField>, named: Continuation) {
    let data = [named.stream.to_be_bytes(), named.from.to_be_bytes(), named.to.to_be_bytes()];
    let place = fields.partition_point(|field| field.tag < STREAM_TAG);
    fields.insert(place, tagged_field(STREAM_TAG, data.as_flattened()));
}

pub(crate) fn continuation(fields: &[UnknownTaggedField]) -> Option<Continuation> {
    let mut data: &[u8] = data_of(fields, STREAM_TAG)?;
    let stream = data.try_get_u64().ok()?;
    Some(Continuation { stream, from: data.try_get_i64().ok()?, to: data.try_get_i64().ok()? })
}

/// Adds a partition to the forgotten ones, with the election because of which the follower left it.
pub(crate) fn forget(topic: &mut ForgottenTopic, partition: i32, successor: Option<Successor>) {
    let leader_epoch = successor.map_or(-1, |successor| successor.leader_epoch);
    let leader = successor.and_then(|successor| successor.leader).map_or(-1, |leader| leader.0);
    let data = data_of(&topic.unknown_tagged_fields, SUCCESSORS_TAG).map_or(&[][..], |data| data);
    let data = [data, &leader_epoch.to_be_bytes(), &leader.to_be_bytes()].concat().into();
    topic.partitions.push(partition);
    topic.unknown_tagged_fields = vec![UnknownTaggedField { tag: SUCCESSORS_TAG, data }];
}

/// The forgotten partitions that the follower left because of a later leader epoch.
pub(crate) fn successors(topic: &ForgottenTopic) -> impl Iterator<Item = (i32, Successor)> {
    let data = data_of(&topic.unknown_tagged_fields, SUCCESSORS_TAG).map_or(&[][..], |data| data);
    let (pairs, _) = data.as_chunks::<8>();
    topic.partitions.iter().zip(pairs).filter_map(|(partition, pair)| {
        let [a, b, c, d, e, f, g, h] = *pair;
        let leader_epoch = i32::from_be_bytes([a, b, c, d]);
        let leader = i32::from_be_bytes([e, f, g, h]);
        let leader = (leader >= 0).then_some(BrokerId(leader));
        (leader_epoch >= 0).then_some((*partition, Successor { leader_epoch, leader }))
    })
}

/// Comes with OFFSET_MOVED_TO_TIERED_STORAGE, so that a follower needs nothing from the bucket.
#[derive(Clone, Debug)]
pub(crate) struct LocalStart {
    pub offset: i64,
    /// The leader epoch of the record there.
    pub leader_epoch: i32,
    /// A producer snapshot as of the offset.
    pub producers: Bytes,
}

impl LocalStart {
    /// The offset (i64), the epoch (i32), then the snapshot.
    pub(crate) fn field(&self) -> UnknownTaggedField {
        let (offset, epoch) = (self.offset.to_be_bytes(), self.leader_epoch.to_be_bytes());
        let data = [&offset[..], &epoch, &self.producers].concat().into();
        UnknownTaggedField { tag: LOCAL_START_TAG, data }
    }

    pub(crate) fn of(fields: &[UnknownTaggedField]) -> Option<Self> {
        let mut data = fields.iter().find(|field| field.tag == LOCAL_START_TAG)?.data.clone();
        let (offset, leader_epoch) = (data.try_get_i64().ok()?, data.try_get_i32().ok()?);
        (offset >= 0).then_some(Self { offset, leader_epoch, producers: data })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_field_is_read_as_it_was_written() {
        let mut partition = FetchPartition::default();
        assert_eq!(flushed_offset(&partition), -1);
        set_flushed_offset(&mut partition, 1234);
        assert_eq!(cleaned_offset(&partition.unknown_tagged_fields), 0);
        add_cleaned_offset(&mut partition.unknown_tagged_fields, 56);
        assert_eq!(cleaned_offset(&partition.unknown_tagged_fields), 56);
        assert_eq!(flushed_offset(&partition), 1234);
        partition.unknown_tagged_fields[0].data = bytes::Bytes::from_static(b"short");
        assert_eq!(flushed_offset(&partition), -1);
    }

    #[test]
    fn the_fields_of_the_pipeline_are_read_as_written_and_keep_the_tags_in_order() {
        let mut partition = FetchPartition::default();
        assert_eq!(stream(&partition), None);
        let throttled = Stream { id: 1 << 40, is_throttled: true };
        add_stream(&mut partition, throttled);
        assert_eq!(stream(&partition), Some(throttled));
        let mut fields = Vec::new();
        assert_eq!((fetch_count(&fields), continuation(&fields)), (None, None));
        add_fetch_count(&mut fields, 16);
        fields.push(tagged_field(LOCAL_START_TAG, &[]));
        let named = Continuation { stream: 1, from: 2, to: 3 };
        add_continuation(&mut fields, named);
        assert_eq!((fetch_count(&fields), continuation(&fields)), (Some(16), Some(named)));
        assert!(fields.is_sorted_by_key(|field| field.tag));
    }

    #[test]
    fn the_leaders_time_comes_back() {
        let (mut response, mut request) = (FetchResponse::default(), FetchRequest::default());
        assert_eq!((answered_at(&response), last_answer(&request)), (None, None));
        set_answered_at(&mut response, 77);
        set_last_answer(&mut request, answered_at(&response));
        assert_eq!(last_answer(&request), Some(77));
        set_last_answer(&mut request, None);
        assert_eq!(last_answer(&request), None);
    }

    #[test]
    fn a_follower_says_what_it_leaves_a_partition_for() {
        let mut topic = ForgottenTopic::default();
        let elected = Successor { leader_epoch: 7, leader: Some(BrokerId(2)) };
        let nobody = Successor { leader_epoch: 8, leader: None };
        for (partition, successor) in [(4, Some(elected)), (5, None), (6, Some(nobody))] {
            forget(&mut topic, partition, successor);
        }
        assert_eq!(topic.partitions, [4, 5, 6]);
        assert_eq!(successors(&topic).collect::<Vec<_>>(), [(4, elected), (6, nobody)]);
        topic.unknown_tagged_fields[0].data.truncate(9);
        assert_eq!(successors(&topic).collect::<Vec<_>>(), [(4, elected)], "cut short");
        topic.unknown_tagged_fields.clear();
        assert_eq!(successors(&topic).count(), 0, "of a broker that does not say");
    }
}
