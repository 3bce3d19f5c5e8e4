//! Encodes the records of a turn as record batches.
//!
//! A turn is one call of a state machine; `shard` appends its records as one write.

use bytes::{Bytes, BytesMut};
use ottla_machine::{Producer, Record};
use ottla_protocol::record_batch::BatchError;
use ottla_protocol::records::{BatchBuilder, BatchOptions};

/// The options of a batch whose records belong to the transaction of `producer`, if there is one.
/// The broker's own batches have no sequence number.
pub(crate) fn options_for(producer: Option<Producer>, options: BatchOptions) -> BatchOptions {
    match producer {
        Some(Producer { id, epoch }) => BatchOptions {
            producer_id: id,
            producer_epoch: epoch,
            base_sequence: -1,
            transactional: true,
            ..options
        },
        None => options,
    }
}

/// Encodes records as concatenated batches of at most `size_max` bytes each. A single record that
/// is larger gets its own batch, which the log refuses.
pub(crate) fn encode(
    records: &[Record],
    options: BatchOptions,
    timestamp_ms: i64,
    size_max: usize,
) -> Result<Bytes, BatchError> {
    let mut batches = Vec::with_capacity(1);
    let mut builder = BatchBuilder::new(options);
    for record in records {
        let (key, value) = (Some(&*record.key), record.value.as_deref());
        let added_size = BatchBuilder::record_size_max(key, value, &[]);
        if !builder.is_empty() && builder.estimated_size() + added_size > size_max {
            let full = std::mem::replace(&mut builder, BatchBuilder::new(options));
            batches.push(full.build()?);
        }
        builder.append(timestamp_ms, key, value, &[])?;
    }
    let last = builder.build()?;
    if batches.is_empty() {
        return Ok(last);
    }
    batches.push(last);
    let mut all = BytesMut::with_capacity(batches.iter().map(Bytes::len).sum());
    batches.iter().for_each(|batch| all.extend_from_slice(batch));
    Ok(all.freeze())
}

#[cfg(test)]
mod tests {
    use ottla_protocol::record_batch::batches;

    use super::*;

    #[test]
    fn batches_of_a_transaction_name_its_producer() {
        let record = Record { key: vec![1].into(), value: None };
        let header = |producer| {
            let options = options_for(producer, BatchOptions::default());
            let bytes = encode(std::slice::from_ref(&record), options, 5, 200).unwrap();
            batches(bytes).next().unwrap().unwrap().header
        };
        let own = header(Some(Producer { id: 7, epoch: 3 }));
        assert_eq!((own.producer_id, own.producer_epoch, own.base_sequence), (7, 3, -1));
        assert!(own.is_transactional() && !own.is_control());
        let plain = header(None);
        assert!(!plain.has_producer_id() && !plain.is_transactional());
    }

    #[test]
    fn records_that_do_not_fit_into_one_batch_go_into_several_in_order() {
        let record = |number: u8| Record { key: vec![number; 40].into(), value: None };
        let records: Vec<Record> = (0..10).map(record).collect();
        let bytes = encode(&records, BatchOptions::default(), 5, 200).unwrap();
        let split: Vec<_> = batches(bytes).map(Result::unwrap).collect();
        assert!(split.len() > 1 && split.iter().all(|batch| batch.bytes.len() <= 200));
        let keys = split.iter().flat_map(|batch| batch.records(Default::default()));
        let keys: Vec<u8> = keys.map(|record| record.unwrap().key.unwrap()[0]).collect();
        assert_eq!(keys, (0..10).collect::<Vec<u8>>());
    }
}
