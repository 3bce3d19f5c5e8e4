//! The records of `__transaction_state`, in Kafka's formats. A record has the whole state of a
//! transactional id; a tombstone deletes it.
//!
//! Two tagged fields are ours, and Kafka skips them:
//!
//! - 10004, 2 bytes: the epoch before the current one. Without it, a retried InitProducerId would
//!   be fenced after a change of coordinator.
//! - 10005: the [`owed`](super::owed) markers, if there are any.
//!
//! Value version 0 has no tagged fields, and Kafka before 3.5 cannot load a partition with any
//! other. So at `transaction.version` 0, a value that needs them is written twice: in version 0,
//! where Kafka stops reading, and behind that in version 1. `ottla adopt --back` relies on this.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use ottla_common::types::TopicPartition;
use ottla_machine::{Producer, Record};
use ottla_protocol::additions::{LAST_EPOCH_TAG, OWED_TAG, array_of, data_of, tagged_field};
use ottla_protocol::messages::records::transaction_log::{
    PartitionsSchema, TransactionLogKey, TransactionLogValue,
};
use ottla_protocol::wire::{Decode, KafkaString, Reader, UnknownTaggedField, WireError};

use super::owed::OwedMarkers;
use super::state::TransactionState;
use super::transaction::Transaction;

/// A decoded record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TransactionRecord {
    pub transactional_id: Arc<str>,
    /// `None` in a tombstone.
    pub transaction: Option<Transaction>,
}

impl TransactionRecord {
    /// Returns `None` for a record of an unknown type.
    ///
    /// # Errors
    /// Damaged bytes, or a later version.
    pub(crate) fn decode(record: &Record) -> Result<Option<Self>, WireError> {
        let mut key = Reader::new(record.key.clone());
        if key.i16()? != TransactionLogKey::TYPE {
            return Ok(None);
        }
        let key = TransactionLogKey::decode(&mut key, 0)?;
        let transaction = record.value.as_ref().map(decode_value).transpose()?;
        Ok(Some(Self { transactional_id: (&key.transactional_id).into(), transaction }))
    }
}

/// Encodes the state of a transactional id. `finalized_version` is the cluster's level of the
/// feature `transaction.version`. At level 0, the value always begins in version 0.
///
/// # Errors
/// A text that is too long, which requests cannot carry.
pub(crate) fn encode(
    transactional_id: &str,
    transaction: &Transaction,
    finalized_version: i16,
) -> Result<Record, WireError> {
    let has_tagged_fields = transaction.last_epoch.is_some()
        || transaction.previous_producer_id.is_some()
        || transaction.next_producer_id.is_some()
        || transaction.version != 0
        || !transaction.owed.is_empty();
    let key = key(transactional_id);
    let record = |version, value: TransactionLogValue| {
        Record::new(TransactionLogKey::TYPE, &key, version, &value)
    };
    if finalized_version >= 1 {
        return record(1, tagged_value(transaction));
    }
    let mut plain = record(0, plain_value(transaction))?;
    if has_tagged_fields {
        let tagged = record(1, tagged_value(transaction))?;
        let both = plain.value.iter().chain(&tagged.value).flat_map(|value| value.iter().copied());
        plain.value = Some(both.collect::<Vec<u8>>().into());
    }
    Ok(plain)
}

/// Encodes the record that deletes a transactional id.
///
/// # Errors
/// As for [`encode`].
pub(crate) fn tombstone(transactional_id: &str) -> Result<Record, WireError> {
    Record::tombstone(TransactionLogKey::TYPE, &key(transactional_id))
}

fn key(transactional_id: &str) -> TransactionLogKey {
    TransactionLogKey { transactional_id: transactional_id.into() }
}

fn tagged_value(transaction: &Transaction) -> TransactionLogValue {
    let last_epoch =
        transaction.last_epoch.map(|epoch| tagged_field(LAST_EPOCH_TAG, &epoch.to_be_bytes()));
    let owed = (!transaction.owed.is_empty())
        .then(|| UnknownTaggedField { tag: OWED_TAG, data: transaction.owed.encode() });
    TransactionLogValue {
        previous_producer_id: transaction.previous_producer_id.unwrap_or(-1),
        next_producer_id: transaction.next_producer_id.unwrap_or(-1),
        client_transaction_version: transaction.version,
        unknown_tagged_fields: last_epoch.into_iter().chain(owed).collect(),
        ..plain_value(transaction)
    }
}

/// The fields of version 0.
fn plain_value(transaction: &Transaction) -> TransactionLogValue {
    let is_empty = transaction.state == TransactionState::Empty;
    TransactionLogValue {
        producer_id: transaction.producer.id,
        producer_epoch: transaction.producer.epoch,
        transaction_timeout_ms: transaction.timeout_ms,
        transaction_status: transaction.state.id(),
        transaction_partitions: (!is_empty).then(|| by_topic(&transaction.partitions)),
        transaction_last_update_timestamp_ms: transaction.updated_at_ms,
        transaction_start_timestamp_ms: transaction.started_at_ms.unwrap_or(-1),
        ..TransactionLogValue::default()
    }
}

fn by_topic(partitions: &BTreeSet<TopicPartition>) -> Vec<PartitionsSchema> {
    let mut topics: Vec<PartitionsSchema> = Vec::new();
    for TopicPartition { topic, partition } in partitions {
        match topics.last_mut() {
            Some(last) if last.topic == **topic => last.partition_ids.push(*partition),
            _ => topics.push(PartitionsSchema {
                topic: KafkaString::from(&**topic),
                partition_ids: vec![*partition],
                ..PartitionsSchema::default()
            }),
        }
    }
    topics
}

fn decode_value(bytes: &Bytes) -> Result<Transaction, WireError> {
    let mut reader = Reader::new(bytes.clone());
    let version = reader.i16()?;
    let mut value = TransactionLogValue::decode(&mut reader, version)?;
    if version == 0 && reader.remaining() > 0 {
        let version = reader.i16()?;
        value = TransactionLogValue::decode(&mut reader, version)?;
    }
    let status = value.transaction_status;
    let state = TransactionState::from_id(status)
        .ok_or(WireError::UnsupportedVersion("state of a transaction", i16::from(status)))?;
    let mut partitions = BTreeSet::new();
    for topic in value.transaction_partitions.unwrap_or_default() {
        let name: Arc<str> = (&topic.topic).into();
        let numbers = topic.partition_ids.into_iter();
        partitions.extend(numbers.map(|number| TopicPartition::new(name.clone(), number)));
    }
    let known_id = |id: i64| (id != -1).then_some(id);
    let last_epoch = array_of(&value.unknown_tagged_fields, LAST_EPOCH_TAG);
    let owed = data_of(&value.unknown_tagged_fields, OWED_TAG);
    let owed = owed.cloned().map(OwedMarkers::decode).transpose()?;
    Ok(Transaction {
        state,
        producer: Producer { id: value.producer_id, epoch: value.producer_epoch },
        last_epoch: last_epoch.map(i16::from_be_bytes),
        previous_producer_id: known_id(value.previous_producer_id),
        next_producer_id: known_id(value.next_producer_id),
        timeout_ms: value.transaction_timeout_ms,
        partitions,
        started_at_ms: known_id(value.transaction_start_timestamp_ms),
        updated_at_ms: value.transaction_last_update_timestamp_ms,
        version: value.client_transaction_version,
        owed: owed.unwrap_or_default(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn transaction() -> Transaction {
        let partitions = [("a", 1), ("a", 2), ("b", 0)];
        Transaction {
            state: TransactionState::PrepareCommit,
            producer: Producer { id: 5, epoch: 3 },
            last_epoch: None,
            previous_producer_id: None,
            next_producer_id: None,
            timeout_ms: 60_000,
            partitions: partitions.map(|(topic, number)| TopicPartition::new(topic, number)).into(),
            started_at_ms: Some(7),
            updated_at_ms: 258,
            version: 0,
            owed: OwedMarkers::default(),
        }
    }

    fn decoded(record: &Record) -> Transaction {
        let record = TransactionRecord::decode(record).unwrap().unwrap();
        assert_eq!(&*record.transactional_id, "id");
        record.transaction.unwrap()
    }

    #[test]
    fn a_record_has_the_same_bytes_as_in_kafka() {
        let record = encode("id", &transaction(), 0).unwrap();
        assert_eq!(&*record.key, b"\0\0\0\x02id");
        let mut expected = b"\0\0\0\0\0\0\0\0\0\x05\0\x03\0\0\xea\x60\x02".to_vec();
        expected.extend(b"\0\0\0\x02\0\x01a\0\0\0\x02\0\0\0\x01\0\0\0\x02");
        expected.extend(b"\0\x01b\0\0\0\x01\0\0\0\0");
        expected.extend(b"\0\0\0\0\0\0\x01\x02\0\0\0\0\0\0\0\x07");
        assert_eq!(record.value.as_deref(), Some(&*expected));
        assert_eq!(decoded(&record), transaction());
    }

    #[test]
    fn the_second_version_is_written_from_transaction_version_1_on() {
        let record = encode("id", &transaction(), 1).unwrap();
        assert_eq!(record.value.as_deref().unwrap()[..2], [0, 1]);
        assert_eq!(decoded(&record), transaction());
    }

    #[test]
    fn fields_that_the_first_version_lacks_are_never_lost() {
        let plain = transaction();
        let changed = [
            Transaction { last_epoch: Some(i16::MAX - 1), ..plain.clone() },
            Transaction { previous_producer_id: Some(4), ..plain.clone() },
            Transaction { next_producer_id: Some(6), ..plain.clone() },
            Transaction { version: 2, ..plain },
        ];
        let for_kafka = encode("id", &transaction(), 0).unwrap().value.unwrap();
        for transaction in changed {
            let record = encode("id", &transaction, 0).unwrap();
            assert!(record.value.as_deref().unwrap().starts_with(&for_kafka));
            assert_eq!(decoded(&record), transaction);
        }
    }

    #[test]
    fn a_stored_value_in_both_versions_is_read() {
        let stored = include_bytes!("../../../tests/released/adoption/transaction-value");
        let value = Some(Bytes::from_static(stored));
        let record = Record { value, ..tombstone("id").unwrap() };
        assert_eq!(decoded(&record), Transaction { last_epoch: Some(2), ..transaction() });
    }

    #[test]
    fn an_empty_state_has_no_list_of_partitions() {
        let empty = Transaction {
            state: TransactionState::Empty,
            partitions: BTreeSet::new(),
            started_at_ms: None,
            ..transaction()
        };
        let record = encode("id", &empty, 0).unwrap();
        let value = record.value.as_deref().unwrap();
        // Version, producer, timeout and state, then the null list.
        assert_eq!(value[17..21], [255; 4]);
        assert_eq!(decoded(&record), empty);
        // After a transaction the list is empty, not null.
        let complete = Transaction { state: TransactionState::CompleteCommit, ..empty };
        let record = encode("id", &complete, 0).unwrap();
        assert_eq!(record.value.as_deref().unwrap()[17..21], [0; 4]);
        assert_eq!(decoded(&record), complete);
    }

    #[test]
    fn tombstones_unknown_types_and_damaged_records_are_told_apart() {
        let gone = TransactionRecord { transactional_id: "id".into(), transaction: None };
        assert_eq!(TransactionRecord::decode(&tombstone("id").unwrap()), Ok(Some(gone)));
        let other = Record { key: Bytes::from_static(b"\0\x63abc"), value: None };
        assert_eq!(TransactionRecord::decode(&other), Ok(None));
        let known = encode("id", &transaction(), 0).unwrap();
        let later = Record { value: Some(Bytes::from_static(b"\0\x09abc")), ..known.clone() };
        assert!(TransactionRecord::decode(&later).is_err());
        let unknown_state = Transaction { state: TransactionState::Dead, ..transaction() };
        let mut value = encode("id", &unknown_state, 0).unwrap().value.unwrap().to_vec();
        value[16] = 99;
        let damaged = Record { value: Some(value.into()), ..known };
        assert!(TransactionRecord::decode(&damaged).is_err());
    }
}
