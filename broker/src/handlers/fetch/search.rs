//! Serves a fetch that carries a filter (see [`ottla_search::fetch_fields`]): searches the
//! partitions in the order of the request for a short time, and says how far it got in each.
//!
//! It needs the same permission as any fetch. The bytes that it scans count towards the client's
//! fetch quota, and its time towards the request quota. It has no session, and does not wait for
//! records.

mod decoding;

use std::cell::Cell;
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use ottla_metadata::limits::{SEARCH_RESULT_BYTES_MAX, SEARCH_TIME_SLICE};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::fetch::request::{FetchPartition, FetchTopic};
use ottla_protocol::messages::fetch::response::{FetchableTopicResponse, PartitionData};
use ottla_protocol::messages::fetch::{FetchRequest, FetchResponse};
use ottla_protocol::records::RecordView;
use ottla_protocol::traffic::Traffic;
use ottla_search::fetch_fields::{self, Decoding, Query};
use ottla_search::framing::Part;
use ottla_search::keys::Candidates;
use ottla_search::scan::{Batches, Decode, LogMatches, LogSearch, SearchedLog};

use super::{Limits, TOPIC_IDS_FROM};
use crate::handlers::shared::authorization::{Operation, Resource};
use crate::handlers::shared::context::Context;
use crate::network::{Close, Reply};
use crate::replication::partition::{Isolation, Partition, ReadRequest, Reader};
use decoding::TopicDecoder;

pub(super) fn serve(context: Context, request: FetchRequest, limits: Limits) -> Reply {
    Reply::Later(Box::pin(async move {
        let answer = context.answer();
        if context.charge.as_ref().is_some_and(|charge| !charge.fetched(0)) {
            return answer.encode(FetchResponse::default());
        }
        let parts = Arc::clone(&context.parts);
        let searched = parts.searches.run(move |is_awaited| {
            let lacks_schema = Cell::new(false);
            (respond(&context, &request, limits, is_awaited, &lacks_schema), lacks_schema.get())
        });
        let failed = |error| Close::Refused(format!("cannot run a search: {error}"));
        let (response, lacks_schema) = searched.await.map_err(failed)?;
        if lacks_schema {
            parts.schemas.views.refresh();
        }
        answer.encode(response)
    }))
}

fn respond(
    context: &Context,
    request: &FetchRequest,
    limits: Limits,
    is_awaited: &dyn Fn() -> bool,
    lacks_schema: &Cell<bool>,
) -> FetchResponse {
    let started = Instant::now();
    let quota = context.charge.as_ref().and_then(|charge| charge.fetch_bytes_max());
    // Without memory for records, a search still returns its first match.
    let allowance = context.parts.unread.records_allowance().unwrap_or(1);
    let mut search = FetchSearch {
        context,
        // The client applies the filter anyway, so one that is not understood may pass everything.
        query: fetch_fields::query(request).unwrap_or_default(),
        isolation: limits.isolation,
        started,
        has_time: &|| started.elapsed() < SEARCH_TIME_SLICE && is_awaited(),
        result_bytes_left: limits.max_bytes.min(SEARCH_RESULT_BYTES_MAX).min(allowance),
        scanned_bytes_max: quota.unwrap_or(u64::MAX),
        scanned_bytes: 0,
        has_begun: false,
        lacks_schema,
    };
    let responses = request.topics.iter().map(|topic| search.topic(topic)).collect();
    if let Some(charge) = &context.charge {
        charge.searched(search.scanned_bytes, started.elapsed());
    }
    FetchResponse { responses, ..FetchResponse::default() }
}

struct FetchSearch<'a> {
    context: &'a Context,
    query: Query,
    isolation: Isolation,
    started: Instant,
    has_time: &'a dyn Fn() -> bool,
    result_bytes_left: usize,
    scanned_bytes_max: u64,
    scanned_bytes: u64,
    /// The first partition with records makes progress whatever the limits are.
    has_begun: bool,
    lacks_schema: &'a Cell<bool>,
}

impl FetchSearch<'_> {
    fn topic(&mut self, topic: &FetchTopic) -> FetchableTopicResponse {
        let context = self.context;
        let id = (context.version() >= TOPIC_IDS_FROM).then_some(topic.topic_id);
        let name: Option<&str> = match id {
            Some(id) => context.image.topic_by_id(id).map(|topic| &*topic.name),
            None => Some(topic.topic.as_str()),
        };
        let name = name.ok_or(ErrorCode::UnknownTopicId).and_then(|name| {
            let may_read = context.is_authorized(Operation::Read, Resource::Topic(name));
            may_read.then_some(name).ok_or(ErrorCode::TopicAuthorizationFailed)
        });
        let partitions = topic.partitions.iter().map(|wanted| {
            let data = name.and_then(|name| {
                let partition = context.parts.replicas.partition(name, wanted.partition)?;
                if id.is_some_and(|id| id != partition.topic_id()) {
                    return Err(ErrorCode::InconsistentTopicId);
                }
                self.partition(&partition, wanted)
            });
            let data = data.unwrap_or_else(|code| PartitionData {
                error_code: code.code(),
                high_watermark: -1,
                ..PartitionData::default()
            });
            PartitionData { partition_index: wanted.partition, aborted_transactions: None, ..data }
        });
        FetchableTopicResponse {
            topic: topic.topic.clone(),
            topic_id: topic.topic_id,
            partitions: partitions.collect(),
            ..FetchableTopicResponse::default()
        }
    }

    fn partition(
        &mut self,
        partition: &Arc<Partition>,
        wanted: &FetchPartition,
    ) -> Result<PartitionData, ErrorCode> {
        partition.check_serves(wanted.current_leader_epoch, false)?;
        // In this order: the last stable offset must not be above the high watermark.
        let last_stable_offset = partition.log().last_stable_offset();
        let high_watermark = partition.high_watermark();
        let end = match self.isolation {
            Isolation::ReadCommitted => last_stable_offset,
            Isolation::ReadUncommitted => high_watermark,
        };
        let end = end.min(fetch_fields::end_offset(wanted));
        let found = self.search(partition, wanted, end)?;
        self.has_begun |= found.searched.next_offset > wanted.fetch_offset;
        self.scanned_bytes += found.searched.scanned_bytes;
        self.result_bytes_left = self.result_bytes_left.saturating_sub(found.records.len());
        let Context { parts, header, .. } = self.context;
        if found.wants_index {
            parts.searches.want_index(partition.topic_partition());
        }
        if !found.records.is_empty() {
            let topic = &partition.topic_partition().topic;
            let traffic =
                Traffic { consumed_bytes: found.records.len() as u64, ..Traffic::default() };
            parts.metrics.count_traffic(topic, header.client_id.as_deref(), traffic);
        }
        let mut data = PartitionData {
            high_watermark,
            last_stable_offset,
            log_start_offset: partition.log().log_start_offset(),
            records: Some(Bytes::from(found.records).into()),
            ..PartitionData::default()
        };
        fetch_fields::set_searched(&mut data, found.searched);
        Ok(data)
    }

    fn search(
        &self,
        partition: &Arc<Partition>,
        wanted: &FetchPartition,
        end: i64,
    ) -> Result<LogMatches, ErrorCode> {
        let scanned_bytes_max = self.scanned_bytes_max.saturating_sub(self.scanned_bytes);
        let is_spent = self.result_bytes_left == 0 || scanned_bytes_max == 0 || !(self.has_time)();
        if self.has_begun && is_spent {
            return Ok(LogMatches::none(wanted.fetch_offset));
        }
        let (topic, is_shared) =
            (&partition.topic_partition().topic, self.query.decoding == Decoding::Shared);
        let decoder =
            TopicDecoder::new(&self.context.parts.schemas, topic, is_shared, self.lacks_schema);
        let decode = |part: Part, record: &RecordView<'_>| decoder.decode(part, record);
        let partition_max = usize::try_from(wanted.partition_max_bytes).unwrap_or(0);
        let search = LogSearch {
            filter: &self.query.filter,
            decode: (self.query.decoding != Decoding::None).then_some::<Decode<'_>>(&decode),
            offsets: wanted.fetch_offset..end,
            partition: wanted.partition,
            result_bytes_max: partition_max.min(self.result_bytes_left),
            scanned_bytes_max,
            has_time: self.has_time,
        };
        search.run(&Consumed { partition, isolation: self.isolation, started: self.started })
    }
}

/// A partition as a consumer with this isolation level sees it.
struct Consumed<'a> {
    partition: &'a Arc<Partition>,
    isolation: Isolation,
    /// When the request got its slot.
    started: Instant,
}

impl SearchedLog for Consumed<'_> {
    fn read(&self, offset: i64, max_bytes: usize) -> Result<Batches, ErrorCode> {
        let request = ReadRequest::new(Reader::Consumer(self.isolation), offset, max_bytes);
        let read =
            self.partition.read_in_slot(request, self.started).map_err(|refused| refused.code)?;
        Ok(Batches { bytes: read.bytes(), aborted: read.aborted.unwrap_or_default() })
    }

    fn look_up_keys(&self, hashes: &[u64], offsets: Range<i64>) -> Candidates {
        self.partition.log().look_up_keys(hashes, offsets)
    }
}
