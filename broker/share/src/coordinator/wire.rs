//! The calls of the share coordinator as Kafka's requests 83 to 87, in both directions. All five
//! have one shape: a group, its topics, and a call or a result for each partition.

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::{
    delete_share_group_state as delete, initialize_share_group_state as initialize,
    read_share_group_state as read, read_share_group_state_summary as summary,
    write_share_group_state as write,
};
use ottla_protocol::request::ApiRequest;

use super::calls::{Delete, Initialize, StateRead, StateWrite, Summarize};
use super::{StateShard, StateTurn, UNREADABLE};
use crate::refusal::Refusal;
use crate::state::tags::{
    SEQUENCE_TAG, batches_to_wire, extension_field, number_field, number_in, progress_from_wire,
};
use crate::state::{PartitionId, ShareKey, StateSummary, StoredState, UNSET};

/// What happened to one partition of a request or a response.
type Each<T> = (PartitionId, Result<T, Refusal>);

/// A call of the share coordinator, which can be made in this process or sent to another broker.
pub trait StateCall: Sized + Send + Sync + 'static {
    type Request: ApiRequest + Sync;
    type Answer: Clone + Send + Sync + 'static;

    /// Runs the call on the coordinator. Each call needs a turn of its own.
    fn run(
        &self,
        shard: &mut StateShard,
        key: &ShareKey,
        turn: &mut StateTurn,
    ) -> Result<Self::Answer, Refusal>;

    fn request(group_id: &str, calls: &[(PartitionId, &Self)]) -> Self::Request;

    /// The group and the calls of a request.
    fn calls(request: &Self::Request) -> (&str, Vec<Each<Self>>);

    fn response(answers: &[Each<Self::Answer>]) -> <Self::Request as ApiRequest>::Response;

    fn answers(response: &<Self::Request as ApiRequest>::Response) -> Vec<Each<Self::Answer>>;
}

/// Implements [`StateCall`]. The closures convert the fields of one partition, but for its number
/// and its error.
macro_rules! state_call {
    (
        $call:ty => $answer:ty,
        $api:ident::{$request:ident, $response:ident, $data:ident, $result:ident},
        run: $run:expr,
        to_request: $to_request:expr,
        from_request: $from_request:expr,
        to_response: $to_response:expr,
        from_response: $from_response:expr,
    ) => {
        impl StateCall for $call {
            type Request = $api::$request;
            type Answer = $answer;

            fn run(
                &self,
                shard: &mut StateShard,
                key: &ShareKey,
                turn: &mut StateTurn,
            ) -> Result<$answer, Refusal> {
                let run: fn(&mut StateShard, &ShareKey, &Self, &mut StateTurn) -> _ = $run;
                run(shard, key, self, turn)
            }

            fn request(group_id: &str, calls: &[(PartitionId, &Self)]) -> Self::Request {
                use $api::request::{PartitionData, $data};
                let convert: fn(&Self) -> PartitionData = $to_request;
                let topics = by_topic(calls, |partition, call| {
                    let mut data = convert(call);
                    data.partition = partition;
                    data
                });
                let topics = topics.into_iter().map(|(topic_id, partitions)| $data {
                    topic_id,
                    partitions,
                    ..Default::default()
                });
                let (group_id, topics) = (group_id.into(), topics.collect());
                $api::$request { group_id, topics, ..Default::default() }
            }

            fn calls(request: &Self::Request) -> (&str, Vec<Each<Self>>) {
                let convert: fn(&$api::request::PartitionData) -> _ = $from_request;
                let calls = request.topics.iter().flat_map(|topic| {
                    topic.partitions.iter().map(move |data| {
                        let id =
                            PartitionId { topic_id: topic.topic_id, partition: data.partition };
                        (id, convert(data))
                    })
                });
                (&request.group_id, calls.collect())
            }

            fn response(answers: &[Each<$answer>]) -> $api::$response {
                use $api::response::{PartitionResult, $result};
                let convert: fn(&$answer) -> PartitionResult = $to_response;
                let topics = by_topic(answers, |partition, answer| {
                    let mut result = answer.as_ref().map(convert).unwrap_or_default();
                    result.partition = partition;
                    (result.error_code, result.error_message) = Refusal::fields(answer);
                    result
                });
                let results = topics.into_iter().map(|(topic_id, partitions)| $result {
                    topic_id,
                    partitions,
                    ..Default::default()
                });
                $api::$response { results: results.collect(), ..Default::default() }
            }

            fn answers(response: &$api::$response) -> Vec<Each<$answer>> {
                let convert: fn(&$api::response::PartitionResult) -> _ = $from_response;
                let answers = response.results.iter().flat_map(|topic| {
                    topic.partitions.iter().map(move |data| {
                        let id =
                            PartitionId { topic_id: topic.topic_id, partition: data.partition };
                        match ErrorCode::from_code(data.error_code) {
                            ErrorCode::None => (id, convert(data)),
                            code => (id, Err(code.into())),
                        }
                    })
                });
                answers.collect()
            }
        }
    };
}

/// Converts the items, and groups neighbors of one topic.
fn by_topic<T, U>(
    items: &[(PartitionId, T)],
    convert: impl Fn(i32, &T) -> U,
) -> Vec<(ottla_protocol::uuid::Uuid, Vec<U>)> {
    let topics = items.chunk_by(|one, next| one.0.topic_id == next.0.topic_id);
    let topics = topics.filter_map(|topic| {
        let partitions = topic.iter().map(|(id, item)| convert(id.partition, item));
        Some((topic.first()?.0.topic_id, partitions.collect()))
    });
    topics.collect()
}

state_call! {
    Initialize => (), initialize::{
        InitializeShareGroupStateRequest, InitializeShareGroupStateResponse,
        InitializeStateData, InitializeStateResult
    },
    run: StateShard::initialize,
    to_request: |call| initialize::request::PartitionData {
        state_epoch: call.state_epoch,
        start_offset: call.start_offset,
        ..Default::default()
    },
    from_request: |it| Ok(Self { state_epoch: it.state_epoch, start_offset: it.start_offset }),
    to_response: |()| Default::default(),
    from_response: |_| Ok(()),
}

state_call! {
    StateRead => StoredState, read::{
        ReadShareGroupStateRequest, ReadShareGroupStateResponse, ReadStateData, ReadStateResult
    },
    run: StateShard::read,
    to_request: |call| read::request::PartitionData {
        leader_epoch: call.leader_epoch,
        unknown_tagged_fields: Vec::from_iter(number_field(SEQUENCE_TAG, call.sequence)),
        ..Default::default()
    },
    from_request: |data| {
        let sequence = number_in(&data.unknown_tagged_fields, SEQUENCE_TAG);
        Ok(Self { leader_epoch: data.leader_epoch, sequence })
    },
    to_response: |StoredState { state_epoch, progress }| read::response::PartitionResult {
        state_epoch: *state_epoch,
        start_offset: progress.start_offset,
        state_batches: batches_to_wire!(progress, read::response::StateBatch),
        unknown_tagged_fields: progress.extension.iter().map(extension_field).collect(),
        ..Default::default()
    },
    from_response: |data| {
        let progress = progress_from_wire!(data, UNSET).map_err(|_| UNREADABLE)?;
        Ok(StoredState { state_epoch: data.state_epoch, progress })
    },
}

state_call! {
    StateWrite => (), write::{
        WriteShareGroupStateRequest, WriteShareGroupStateResponse, WriteStateData, WriteStateResult
    },
    run: StateShard::write,
    to_request: |call| {
        let extension = call.change.extension.iter().map(extension_field);
        let tagged = extension.chain(number_field(SEQUENCE_TAG, call.sequence));
        write::request::PartitionData {
            state_epoch: call.state_epoch,
            leader_epoch: call.leader_epoch,
            start_offset: call.change.start_offset,
            delivery_complete_count: call.change.delivery_complete_count,
            state_batches: batches_to_wire!(call.change, write::request::StateBatch),
            unknown_tagged_fields: tagged.collect(),
            ..Default::default()
        }
    },
    from_request: |data| {
        let change = progress_from_wire!(data, data.delivery_complete_count);
        Ok(Self {
            state_epoch: data.state_epoch,
            leader_epoch: data.leader_epoch,
            sequence: number_in(&data.unknown_tagged_fields, SEQUENCE_TAG),
            change: change.map_err(|_| ErrorCode::InvalidRequest)?,
        })
    },
    to_response: |()| Default::default(),
    from_response: |_| Ok(()),
}

state_call! {
    Delete => (), delete::{
        DeleteShareGroupStateRequest, DeleteShareGroupStateResponse,
        DeleteStateData, DeleteStateResult
    },
    run: |shard, key, _, turn| shard.delete(key, turn),
    to_request: |_| Default::default(),
    from_request: |_| Ok(Self),
    to_response: |()| Default::default(),
    from_response: |_| Ok(()),
}

state_call! {
    Summarize => StateSummary, summary::{
        ReadShareGroupStateSummaryRequest, ReadShareGroupStateSummaryResponse,
        ReadStateSummaryData, ReadStateSummaryResult
    },
    run: |shard, key, _, turn| shard.summarize(key, turn),
    to_request: |_| Default::default(),
    from_request: |_| Ok(Self),
    to_response: |answer| summary::response::PartitionResult {
        state_epoch: answer.state_epoch,
        leader_epoch: answer.leader_epoch,
        start_offset: answer.start_offset,
        delivery_complete_count: answer.delivery_complete_count,
        ..Default::default()
    },
    from_response: |data| Ok(StateSummary {
        state_epoch: data.state_epoch,
        leader_epoch: data.leader_epoch,
        start_offset: data.start_offset,
        delivery_complete_count: data.delivery_complete_count,
    }),
}
