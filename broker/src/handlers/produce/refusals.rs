//! What a connection remembers of refused batches, for the batches that follow them.
//!
//! **After a retriable error**, a pipelined batch must not overtake the refused one. A log that
//! knows the producer sees the gap in the sequence numbers. One that does not accepts any number
//! (KIP-360), and would then refuse the earlier batch for good. The client would start a new epoch
//! and send both again, which stores the later one twice. So the next batch gets the same error,
//! once: an outdated entry costs one retry.
//!
//! **After sequence numbers of an ended transaction**, the pipelined batches get the same error
//! too. librdkafka would queue them for a retry that it never sends, and its commit would wait for
//! them. A client that sends the refused numbers again has read the refusal and keeps its epoch, as
//! KafkaJS does. Its batch is no late copy from the ended transaction, so the log may store it.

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
const REUSED: ErrorCode = ErrorCode::UnknownProducerId;

/// By [`Sequenced::stream`].
#[derive(Default)]
struct Refusals(Mutex<BTreeMap<u64, Remembered>>);

enum Remembered {
    Run(RefusedRun),
    /// Stays for the epoch: KafkaJS takes back the numbers of all partitions of a request if one
    /// fails, so its partitions would otherwise be refused in turns.
    Reuses,
}

/// Consecutive batches that were refused with the same error.
#[derive(Clone, Copy)]
struct RefusedRun {
    batches: u8,
    first_sequence: i32,
    next_sequence: i32,
    error: ErrorCode,
}

/// What earlier refusals mean for a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Admission {
    Ordinary,
    MayReuseSequence,
    HeldBack(ErrorCode),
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

    /// Remembers that the batch was refused, if that matters for the next one.
    pub(super) fn note_refused(self, context: &Context, error: ErrorCode) {
        if error != REUSED && !error.is_retriable() {
            return;
        }
        let mut attachment = context.connection.attachment.lock();
        let attached = attachment.get_or_insert_with(|| Arc::new(Refusals::default()));
        // A follower's connection has another attachment, and does not produce.
        let Some(refusals) = attached.downcast_ref::<Refusals>() else { return };
        let mut refusals = refusals.0.lock();
        let Self { base_sequence, next_sequence, .. } = self;
        let run = match refusals.get(&self.stream) {
            Some(Remembered::Reuses) => return,
            Some(Remembered::Run(run)) if run.next_sequence == base_sequence => {
                RefusedRun { batches: run.batches.saturating_add(1), next_sequence, error, ..*run }
            }
            _ => RefusedRun { batches: 1, first_sequence: base_sequence, next_sequence, error },
        };
        refusals.insert(self.stream, Remembered::Run(run));
        if refusals.len() > REFUSALS_MAX {
            refusals.pop_first();
        }
    }

    pub(super) fn admission(self, context: &Context, partition: &Partition) -> Admission {
        let attached = context.connection.attachment.lock().clone();
        let Some(refusals) = attached.as_ref().and_then(|any| any.downcast_ref::<Refusals>())
        else {
            return Admission::Ordinary;
        };
        let mut refusals = refusals.0.lock();
        let run = match refusals.get(&self.stream) {
            None => return Admission::Ordinary,
            Some(Remembered::Reuses) => return Admission::MayReuseSequence,
            Some(Remembered::Run(run)) => *run,
        };
        if run.error == REUSED && run.first_sequence == self.base_sequence {
            refusals.insert(self.stream, Remembered::Reuses);
            return Admission::MayReuseSequence;
        }
        let follows = run.next_sequence == self.base_sequence && run.batches < RUN_MAX;
        if follows && (run.error == REUSED || !partition.knows_producer(self.producer_id)) {
            return Admission::HeldBack(run.error);
        }
        refusals.remove(&self.stream);
        Admission::Ordinary
    }
}
