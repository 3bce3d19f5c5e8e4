//! What a connection remembers of refused batches, for the batches that are pipelined behind them.
//!
//! **After a batch that the client will send again**, whole or in parts, the next one must not
//! overtake it. A log that knows the producer sees the gap in the sequence numbers. One that does
//! not accepts any number (KIP-360), and would then refuse the earlier batch for good. The client
//! would lose that one, or start a new epoch and store the later one twice. So the next batch gets
//! a retriable error, once: an outdated entry costs one retry.
//!
//! **After sequence numbers of an ended transaction**, the pipelined batches get the same error.
//! After another one, librdkafka would queue them for a retry that it never sends, and its commit
//! would wait for them.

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

/// The log's error for sequence numbers of an ended transaction.
pub(super) const REUSED: ErrorCode = ErrorCode::UnknownProducerId;

/// By [`Sequenced::stream`].
#[derive(Default)]
struct Refusals(Mutex<BTreeMap<u64, RefusedRun>>);

/// Consecutive batches that were refused.
#[derive(Clone, Copy)]
struct RefusedRun {
    batches: u8,
    next_sequence: i32,
    /// The answer to the next batch.
    error: ErrorCode,
}

/// The place of a batch among those of its producer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sequenced {
    /// A hash of the partition, the producer and its epoch. A client chooses the length of a name.
    pub stream: u64,
    producer_id: i64,
    pub base_sequence: i32,
    next_sequence: i32,
    pub crc: u32,
}

impl Sequenced {
    /// `None` unless the batch is from an idempotent producer.
    pub(super) fn of(topic: &str, topic_id: Uuid, data: &PartitionProduceData) -> Option<Self> {
        let Some(Records::Bytes(bytes)) = &data.records else { return None };
        let header = BatchHeader::parse(bytes).ok().filter(BatchHeader::has_producer_id)?;
        let BatchHeader { producer_id, producer_epoch, base_sequence, crc, .. } = header;
        let mut hasher = DefaultHasher::new();
        (topic, topic_id, data.index, producer_id, producer_epoch).hash(&mut hasher);
        let next_sequence = increment_sequence(header.last_sequence(), 1);
        Some(Self { stream: hasher.finish(), producer_id, base_sequence, next_sequence, crc })
    }

    /// Remembers that the batch was refused, if that matters for the next one.
    pub(super) fn note_refused(self, context: &Context, error: ErrorCode) {
        let Self { base_sequence, next_sequence, .. } = self;
        let has_parts = next_sequence != increment_sequence(base_sequence, 1);
        let error = match error {
            // Java's client splits it. Others give it up, and must not lose the next one too.
            ErrorCode::MessageTooLarge if has_parts => ErrorCode::NotEnoughReplicas,
            _ if error == REUSED || error.is_retriable() => error,
            _ => return,
        };
        let mut attachment = context.connection.attachment.lock();
        let attached = attachment.get_or_insert_with(|| Arc::new(Refusals::default()));
        // A follower's connection has another attachment, and does not produce.
        let Some(refusals) = attached.downcast_ref::<Refusals>() else { return };
        let mut refusals = refusals.0.lock();
        let before = refusals.get(&self.stream).filter(|run| run.next_sequence == base_sequence);
        let batches = before.map_or(0, |run| run.batches).saturating_add(1);
        refusals.insert(self.stream, RefusedRun { batches, next_sequence, error });
        if refusals.len() > REFUSALS_MAX {
            refusals.pop_first();
        }
    }

    /// The error for a batch that must wait for the refused one before it.
    pub(super) fn held_back(self, context: &Context, partition: &Partition) -> Option<ErrorCode> {
        let attached = context.connection.attachment.lock().clone()?;
        let mut refusals = attached.downcast_ref::<Refusals>()?.0.lock();
        let run = *refusals.get(&self.stream)?;
        let follows = run.next_sequence == self.base_sequence && run.batches < RUN_MAX;
        if follows && (run.error == REUSED || !partition.log().knows_producer(self.producer_id)) {
            return Some(run.error);
        }
        refusals.remove(&self.stream);
        None
    }
}
