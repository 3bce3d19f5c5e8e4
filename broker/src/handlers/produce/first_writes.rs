//! Verifies the first write of a transaction to a partition with the transaction's coordinator
//! (KIP-890), for all partitions of a request in one question. Otherwise a late batch could open a
//! transaction that nobody ends.
//!
//! Older clients have added the partitions to the transaction themselves. For those from version 12
//! on, the question adds them.
//!
//! `produce` calls `find`, then `verify` if necessary, then `take` for each transactional batch. A
//! *guard* is a token that the partition issues before the question and checks at the append, so
//! that the append fails if the transaction has ended in between.

use std::collections::BTreeMap;

use ottla_common::types::TopicPartition;
use ottla_machine::Producer;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::produce::ProduceRequest;
use ottla_protocol::messages::produce::request::{PartitionProduceData, TopicProduceData};
use ottla_protocol::record_batch::BatchHeader;
use ottla_protocol::wire::Records;

use super::{BatchPlace, find_partition, writable_topic};
use crate::handlers::shared::authorization::{Operation, Resource};
use crate::handlers::shared::context::Context;
use crate::replication::partition::{AppendRefused, FirstWrite, Verification};
use crate::transactions::verification::{VerificationRequest, produce_error};

/// The first version whose partitions the broker adds to the transaction.
const ADDS_PARTITIONS_FROM: i16 = 12;

/// The transactional batches of a request.
#[derive(Debug, Default)]
pub(crate) struct FirstWrites {
    /// The error of all partitions of the request.
    refusal: Option<ErrorCode>,
    /// How each batch may be appended.
    batches: BTreeMap<BatchPlace, Result<Verification, AppendRefused>>,
    /// Of all transactional batches.
    producer: Option<Producer>,
    /// The batches that the coordinator has to confirm, with their partitions.
    unverified: Vec<(BatchPlace, TopicPartition)>,
}

impl FirstWrites {
    pub(crate) fn find(
        context: &Context,
        request: &ProduceRequest,
        transactional_id: &str,
    ) -> Self {
        let mut found = Self::default();
        let batches = request.topic_data.iter().enumerate().flat_map(|(place, topic)| {
            let partitions = topic.partition_data.iter().enumerate();
            partitions.filter_map(move |(partition, data)| {
                let header = transactional_header(data)?;
                let place = BatchPlace { topic: place, partition };
                Some(TransactionalBatch { place, topic, index: data.index, header })
            })
        });
        let batches: Vec<TransactionalBatch<'_>> = batches.collect();
        let Some(first) = batches.first() else { return found };
        if !context.is_authorized(Operation::Write, Resource::TransactionalId(transactional_id)) {
            found.refusal = Some(ErrorCode::TransactionalIdAuthorizationFailed);
            return found;
        }
        let producer = producer_of(&first.header);
        if batches.iter().any(|batch| producer_of(&batch.header) != producer) {
            found.refusal = Some(ErrorCode::InvalidProducerIdMapping);
            return found;
        }
        found.producer = Some(producer);
        let is_verified = context.verifies_transactions();
        for batch in &batches {
            found.add(context, request.acks, batch, is_verified);
        }
        found
    }

    /// For a request without a transactional ID. Its batches are judged by their own flags: there
    /// is no ID that could authorize a transactional one, so such a batch fails the whole request.
    pub(crate) fn without_id(context: &Context, request: &ProduceRequest) -> Self {
        let mut partitions = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
        let is_denied = context.parts.authorizer.is_some()
            && partitions.any(|data| transactional_header(data).is_some());
        let refusal = is_denied.then_some(ErrorCode::TransactionalIdAuthorizationFailed);
        Self { refusal, ..Self::default() }
    }

    /// Notes how a batch may be appended. `is_verified` says whether verification is enabled;
    /// without it, the coordinator is asked only to add partitions.
    fn add(
        &mut self,
        context: &Context,
        acks: i16,
        batch: &TransactionalBatch<'_>,
        is_verified: bool,
    ) {
        let adds_partitions = context.version() >= ADDS_PARTITIONS_FROM;
        let verification = if !is_verified && !adds_partitions {
            Ok(Verification::NotNeeded)
        } else {
            batch.first_write(context, acks).map(|(partition, first_write)| {
                let guard = match first_write {
                    FirstWrite::Open => None,
                    FirstWrite::Verify(guard) => {
                        self.unverified.push((batch.place, partition));
                        Some(guard)
                    }
                };
                if is_verified { Verification::Needed(guard) } else { Verification::NotNeeded }
            })
        };
        self.batches.insert(batch.place, verification);
    }

    /// The error of the whole request, if any.
    pub(crate) fn refusal(&self) -> Option<ErrorCode> {
        self.refusal
    }

    /// Whether there is nothing to ask the coordinator.
    pub(crate) fn are_verified(&self) -> bool {
        self.unverified.is_empty()
    }

    /// Asks the transaction's coordinator. Batches that it does not confirm are refused.
    pub(crate) async fn verify(&mut self, context: &Context, transactional_id: &str) {
        let Some(producer) = self.producer else { return };
        let unverified = std::mem::take(&mut self.unverified);
        let (places, partitions): (Vec<_>, Vec<_>) = unverified.into_iter().unzip();
        let question = VerificationRequest {
            transactional_id,
            producer,
            partitions: &partitions,
            adds: context.version() >= ADDS_PARTITIONS_FROM,
        };
        let codes = context.parts.verifier.verify(&question).await;
        self.apply(places, codes, context.version());
    }

    fn apply(&mut self, places: Vec<BatchPlace>, codes: Vec<ErrorCode>, version: i16) {
        let codes = codes.into_iter().chain(std::iter::repeat(ErrorCode::UnknownServerError));
        for (place, code) in places.into_iter().zip(codes).filter(|(_, code)| !code.is_none()) {
            let refused = AppendRefused::new(produce_error(code, version), -1);
            self.batches.insert(place, Err(refused));
        }
    }

    /// How a transactional batch may be appended. Without a transactional ID, it may not.
    pub(crate) fn take(&mut self, place: BatchPlace) -> Result<Verification, AppendRefused> {
        self.batches.remove(&place).unwrap_or_else(|| {
            Err(AppendRefused::new(ErrorCode::TransactionalIdAuthorizationFailed, -1))
        })
    }
}

struct TransactionalBatch<'a> {
    place: BatchPlace,
    topic: &'a TopicProduceData,
    index: i32,
    header: BatchHeader,
}

impl TransactionalBatch<'_> {
    fn first_write(
        &self,
        context: &Context,
        acks: i16,
    ) -> Result<(TopicPartition, FirstWrite), AppendRefused> {
        let topic = writable_topic(context, self.topic, acks);
        let topic = topic.map_err(|code| AppendRefused::new(code, -1))?;
        let partition = find_partition(context, topic, self.index)?;
        let supports_epoch_bump = context.version() >= ADDS_PARTITIONS_FROM;
        let first_write = partition.first_write(&self.header, supports_epoch_bump)?;
        Ok((partition.topic_partition().clone(), first_write))
    }
}

fn producer_of(header: &BatchHeader) -> Producer {
    Producer { id: header.producer_id, epoch: header.producer_epoch }
}

/// The header of a transactional batch. Whatever is wrong with other batches is found when they are
/// appended.
fn transactional_header(data: &PartitionProduceData) -> Option<BatchHeader> {
    let Some(Records::Bytes(bytes)) = &data.records else { return None };
    BatchHeader::parse(bytes).ok().filter(BatchHeader::is_transactional)
}

#[cfg(test)]
mod tests {
    use ottla_protocol::records::{BatchBuilder, BatchOptions};

    use super::*;

    fn data(transactional: bool) -> PartitionProduceData {
        let options = BatchOptions { transactional, producer_id: 7, ..BatchOptions::default() };
        let mut builder = BatchBuilder::new(options);
        builder.append(1, None, Some(b"v"), &[]).unwrap();
        let records = Some(Records::Bytes(builder.build().unwrap()));
        PartitionProduceData { records, ..PartitionProduceData::default() }
    }

    #[test]
    fn only_transactional_batches_are_verified() {
        let header = transactional_header(&data(true)).unwrap();
        assert_eq!(producer_of(&header).id, 7);
        assert!(transactional_header(&data(false)).is_none());
        assert!(transactional_header(&PartitionProduceData::default()).is_none());
    }

    #[test]
    fn the_coordinator_refuses_single_batches() {
        let mut writes = FirstWrites::default();
        let place = |partition| BatchPlace { topic: 0, partition };
        for partition in 0..3 {
            writes.batches.insert(place(partition), Ok(Verification::Needed(None)));
        }
        let codes = vec![ErrorCode::None, ErrorCode::ProducerFenced];
        writes.apply(vec![place(0), place(2)], codes, 12);
        assert_eq!(writes.take(place(0)).unwrap(), Verification::Needed(None));
        assert_eq!(writes.take(place(1)).unwrap(), Verification::Needed(None));
        assert_eq!(writes.take(place(2)).unwrap_err().code, ErrorCode::InvalidProducerEpoch);
    }

    #[test]
    fn a_transactional_batch_needs_a_transactional_id() {
        let refused =
            FirstWrites::default().take(BatchPlace { topic: 0, partition: 0 }).unwrap_err();
        assert_eq!(refused.code, ErrorCode::TransactionalIdAuthorizationFailed);
    }
}
