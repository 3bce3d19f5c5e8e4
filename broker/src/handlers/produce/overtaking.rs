//! Keeps a pipelined batch from overtaking the one before it, which was refused and will be sent
//! again.
//!
//! A log that knows the producer sees the gap in the sequence numbers. One that does not accepts
//! any number (KIP-360), and would then refuse the earlier batch for good. The client would start
//! a new epoch and send both again, which stores the later one twice.
//!
//! The connection remembers the refusal, since there may have been no log yet. It holds back only
//! the very next batch, and that only once, so an outdated entry costs one retry. A client that
//! never repeats a batch gets through after more refusals than it can have had batches in flight.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use ottla_common::types::Uuid;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::produce::request::PartitionProduceData;
use ottla_protocol::record_batch::{BatchHeader, increment_sequence};
use ottla_protocol::wire::Records;
use parking_lot::Mutex;

use crate::handlers::shared::context::Context;
use crate::replication::partition::Partition;

/// The most refusals that a connection remembers, at about 30 bytes each.
const REFUSALS_MAX: usize = 1_024;

/// After this many consecutive batches were refused, the next one is not held back. An idempotent
/// producer has five in flight, and librdkafka may have queued some more.
const RUN_MAX: u8 = 10;

/// By [`Sequenced::stream`].
#[derive(Default)]
struct Refusals(Mutex<BTreeMap<u64, RefusedRun>>);

/// Consecutive batches that were refused.
struct RefusedRun {
    batches: u8,
    next_sequence: i32,
    /// For the batch that begins with `next_sequence`.
    error: ErrorCode,
}

/// The place of a batch among those of its producer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sequenced {
    /// A hash of the partition, the producer and its epoch. A client chooses the length of a name.
    stream: u64,
    producer_id: i64,
    base_sequence: i32,
    next_sequence: i32,
}

impl Sequenced {
    /// `None` unless the batch is from an idempotent producer.
    pub(super) fn of(topic: &str, topic_id: Uuid, data: &PartitionProduceData) -> Option<Self> {
        let Some(Records::Bytes(bytes)) = &data.records else { return None };
        let header = BatchHeader::parse(bytes).ok().filter(BatchHeader::has_producer_id)?;
        let BatchHeader { producer_id, producer_epoch, base_sequence, .. } = header;
        let mut hasher = DefaultHasher::new();
        (topic, topic_id, data.index, producer_id, producer_epoch).hash(&mut hasher);
        let next_sequence = increment_sequence(header.last_sequence(), 1);
        Some(Self { stream: hasher.finish(), producer_id, base_sequence, next_sequence })
    }

    /// Remembers that the batch was refused, if clients send it again after this error.
    pub(super) fn note_refused(self, context: &Context, error: ErrorCode) {
        let error = match error {
            // Java's client splits a batch that is too large, and keeps its sequence numbers.
            ErrorCode::MessageTooLarge | ErrorCode::OutOfOrderSequenceNumber => {
                ErrorCode::OutOfOrderSequenceNumber
            }
            error if error.is_retriable() => error,
            _ => return,
        };
        let mut attachment = context.connection.attachment.lock();
        let attached = attachment.get_or_insert_with(|| Arc::new(Refusals::default()));
        // A follower's connection has another attachment, and does not produce.
        let Some(refusals) = attached.downcast_ref::<Refusals>() else { return };
        let mut refusals = refusals.0.lock();
        let run = refusals.get(&self.stream).filter(|run| run.next_sequence == self.base_sequence);
        let batches = run.map_or(1, |run| run.batches.saturating_add(1));
        let next_sequence = self.next_sequence;
        refusals.insert(self.stream, RefusedRun { batches, next_sequence, error });
        if refusals.len() > REFUSALS_MAX {
            refusals.pop_first();
        }
    }

    /// The error for this batch, if appending it would overtake a refused one.
    pub(super) fn overtakes(self, context: &Context, partition: &Partition) -> Option<ErrorCode> {
        let attached = context.connection.attachment.lock().clone()?;
        let mut refusals = attached.downcast_ref::<Refusals>()?.0.lock();
        let run = refusals.get(&self.stream)?;
        let follows = run.next_sequence == self.base_sequence && run.batches < RUN_MAX;
        if follows && !partition.knows_producer(self.producer_id) {
            return Some(run.error);
        }
        refusals.remove(&self.stream);
        None
    }
}
