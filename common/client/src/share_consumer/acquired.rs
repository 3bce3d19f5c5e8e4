//! The records that a fetch has acquired, and the acknowledgements that cover them.

use ottla_common::kafka_client::ClientError;
use ottla_common::types::{BrokerId, TopicId, TopicPartition};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::share_acknowledge::request::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch,
};
use ottla_protocol::messages::share_fetch::ShareFetchResponse;
use ottla_protocol::messages::share_fetch::response::{AcquiredRecords, PartitionData};
use ottla_protocol::record_batch::{BatchError, BatchHeader, batches};
use ottla_protocol::records::{RecordBuffer, RecordLimits, RecordView};
use ottla_protocol::wire::Records;

use crate::cluster::ClusterMetadata;

/// The acknowledgement of an offset without a record: a marker, or a hole that compaction has left.
const GAP: i8 = 0;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acknowledgement {
    /// The record is finished.
    Accept,
    /// The broker delivers it again, unless this was its last delivery.
    Release,
    /// It is finished without success, and goes to the group's dead-letter topic if it has one.
    Reject,
}

impl Acknowledgement {
    fn wire(self) -> i8 {
        match self {
            Self::Accept => 1,
            Self::Release => 2,
            Self::Reject => 3,
        }
    }
}

impl std::str::FromStr for Acknowledgement {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.to_lowercase().as_str() {
            "accept" => Ok(Self::Accept),
            "release" => Ok(Self::Release),
            "reject" => Ok(Self::Reject),
            _ => Err("expected accept, release or reject".to_owned()),
        }
    }
}

/// What the member holds after one fetch. It may consist of gaps only, which must be acknowledged
/// too.
#[derive(Debug)]
pub struct Acquired {
    leader: BrokerId,
    partitions: Vec<AcquiredPartition>,
}

#[derive(Clone, Copy, Debug)]
pub struct AcquiredRecord<'a> {
    pub partition: &'a TopicPartition,
    pub batch: &'a BatchHeader,
    pub record: RecordView<'a>,
    /// 1 for the first delivery.
    pub delivery_count: i16,
}

#[derive(Debug)]
struct AcquiredPartition {
    name: TopicPartition,
    topic_id: TopicId,
    /// Ascending.
    ranges: Vec<AcquiredRecords>,
    /// Whole batches, which may also have records of other members. All their records decode.
    buffers: Vec<RecordBuffer>,
}

impl Acquired {
    /// Also returns the error of a partition that failed: a lasting one, if there is any.
    pub(super) fn of(
        leader: BrokerId,
        response: ShareFetchResponse,
        metadata: &ClusterMetadata,
    ) -> Result<(Self, Option<ClientError>), ClientError> {
        let (mut partitions, mut failures) = (Vec::new(), Vec::new());
        for topic in response.responses {
            // Without metadata the topic was deleted, and its records with it.
            let Some(known) = metadata.topic_by_id(topic.topic_id) else { continue };
            for data in topic.partitions {
                let name = TopicPartition::new(known.name.clone(), data.partition_index);
                let (subject, code) =
                    (|| format!("fetch of {name}"), ErrorCode::from_code(data.error_code));
                let checked = ClientError::check(subject, code, data.error_message.as_deref());
                failures.extend(checked.err());
                if !data.acquired_records.is_empty() {
                    let decoded = AcquiredPartition::of(name.clone(), topic.topic_id, data);
                    partitions.push(decoded.map_err(|error| {
                        ClientError::invalid_batch(&name.topic, name.partition, &error)
                    })?);
                }
            }
        }
        let failure = failures.into_iter().min_by_key(ClientError::is_retriable);
        Ok((Self { leader, partitions }, failure))
    }

    pub(super) fn leader(&self) -> BrokerId {
        self.leader
    }

    pub(super) fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }

    /// By partition and offset.
    pub fn records(&self) -> Vec<AcquiredRecord<'_>> {
        self.partitions.iter().flat_map(AcquiredPartition::records).collect()
    }

    /// Covers every acquired offset. Records without a decision are released.
    pub(super) fn acknowledgements(&self, decisions: &[Acknowledgement]) -> Vec<AcknowledgeTopic> {
        let mut decisions = decisions.iter().copied();
        let mut topics: Vec<AcknowledgeTopic> = Vec::new();
        for acquired in &self.partitions {
            let partition = AcknowledgePartition {
                partition_index: acquired.name.partition,
                acknowledgement_batches: acquired.acknowledgements(&mut decisions),
                ..Default::default()
            };
            match topics.iter_mut().find(|topic| topic.topic_id == acquired.topic_id) {
                Some(topic) => topic.partitions.push(partition),
                None => topics.push(AcknowledgeTopic {
                    topic_id: acquired.topic_id,
                    partitions: vec![partition],
                    ..Default::default()
                }),
            }
        }
        topics
    }
}

impl AcquiredPartition {
    fn of(
        name: TopicPartition,
        topic_id: TopicId,
        data: PartitionData,
    ) -> Result<Self, BatchError> {
        let mut ranges = data.acquired_records;
        ranges.sort_by_key(|range| range.first_offset);
        let bytes = match data.records {
            Some(Records::Bytes(bytes)) => bytes,
            _ => bytes::Bytes::new(),
        };
        let mut buffers = Vec::new();
        for batch in batches(bytes) {
            let batch = batch?;
            let (first, last) = (batch.header.base_offset, batch.header.last_offset());
            let is_ours =
                ranges.iter().any(|it| it.first_offset <= last && first <= it.last_offset);
            if is_ours && !batch.header.is_control() {
                batch.validate()?;
                let buffer = batch.record_buffer(RecordLimits::default())?;
                // Otherwise a damaged record would be acknowledged as a gap.
                buffer.views().try_for_each(|record| record.map(drop))?;
                buffers.push(buffer);
            }
        }
        Ok(Self { name, topic_id, ranges, buffers })
    }

    fn records(&self) -> Vec<AcquiredRecord<'_>> {
        let mut records = Vec::new();
        for buffer in &self.buffers {
            for record in buffer.views().flatten() {
                let index = self.ranges.partition_point(|it| it.last_offset < record.offset);
                let range = self.ranges.get(index).filter(|it| it.first_offset <= record.offset);
                records.extend(range.map(|range| AcquiredRecord {
                    partition: &self.name,
                    batch: buffer.header(),
                    record,
                    delivery_count: range.delivery_count,
                }));
            }
        }
        records
    }

    /// Takes one decision for each record.
    fn acknowledgements(
        &self,
        decisions: &mut impl Iterator<Item = Acknowledgement>,
    ) -> Vec<AcknowledgementBatch> {
        let mut offsets = self.records().into_iter().map(|it| it.record.offset).peekable();
        let mut runs = Vec::new();
        for range in &self.ranges {
            let mut next = range.first_offset;
            while let Some(offset) = offsets.next_if(|offset| *offset <= range.last_offset) {
                add_run(&mut runs, next, offset - 1, GAP);
                let decision = decisions.next().unwrap_or(Acknowledgement::Release);
                add_run(&mut runs, offset, offset, decision.wire());
                next = offset.saturating_add(1);
            }
            add_run(&mut runs, next, range.last_offset, GAP);
        }
        runs
    }
}

/// Appends offsets with one type of acknowledgement, if there are any.
fn add_run(runs: &mut Vec<AcknowledgementBatch>, first_offset: i64, last_offset: i64, kind: i8) {
    if first_offset > last_offset {
        return;
    }
    match runs.last_mut() {
        Some(run) if run.last_offset == first_offset - 1 && run.acknowledge_types == [kind] => {
            run.last_offset = last_offset;
        }
        _ => runs.push(AcknowledgementBatch {
            first_offset,
            last_offset,
            acknowledge_types: vec![kind],
            ..Default::default()
        }),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use ottla_protocol::records::{BatchBuilder, BatchOptions, EndTransactionMarker};

    use super::*;

    fn data(base_offset: i64, count: i64) -> Bytes {
        let mut builder = BatchBuilder::new(BatchOptions { base_offset, ..Default::default() });
        for number in 0..count {
            builder.append(number, None, Some(b"job"), &[]).unwrap();
        }
        builder.build().unwrap()
    }

    #[test]
    fn only_acquired_offsets_are_returned_and_all_of_them_are_acknowledged() {
        let options = BatchOptions { base_offset: 4, producer_id: 7, ..Default::default() };
        let marker = EndTransactionMarker { commit: true, coordinator_epoch: 0 };
        // Offset 4 is a marker, and compaction has removed 5 and 6.
        let log = [data(0, 4), marker.batch(options, 0).unwrap(), data(7, 3)];
        let range = |first_offset, last_offset, delivery_count| AcquiredRecords {
            first_offset,
            last_offset,
            delivery_count,
            ..Default::default()
        };
        let fetched = PartitionData {
            records: Some(Records::Bytes(Bytes::from(log.concat()))),
            acquired_records: vec![range(0, 0, 2), range(2, 8, 1)],
            ..Default::default()
        };
        let name = TopicPartition::new("jobs", 0);
        let acquired = AcquiredPartition::of(name, TopicId::ZERO, fetched).unwrap();
        let records = acquired.records();
        let seen: Vec<_> = records.iter().map(|it| (it.record.offset, it.delivery_count)).collect();
        assert_eq!(seen, [(0, 2), (2, 1), (3, 1), (7, 1), (8, 1)]);

        use Acknowledgement::{Accept, Reject};
        let runs = acquired.acknowledgements(&mut [Accept, Accept, Accept, Reject].into_iter());
        let runs: Vec<_> = runs
            .iter()
            .map(|it| (it.first_offset, it.last_offset, it.acknowledge_types[0]))
            .collect();
        assert_eq!(runs, [(0, 0, 1), (2, 3, 1), (4, 6, GAP), (7, 7, 3), (8, 8, 2)]);
    }
}
