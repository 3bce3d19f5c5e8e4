//! The batches of a benchmark, built before it starts so that it measures the broker. Only fields
//! that must differ from batch to batch are patched while it runs.

use std::sync::Arc;

use anyhow::Context;
use bytes::{Bytes, BytesMut};
use ottla_common::clock;
use ottla_protocol::compression::Compression;
use ottla_protocol::record_batch::{BATCH_HEADER_SIZE, BatchHeader, checksum, set_crc};
use ottla_protocol::records::{BatchBuilder, BatchOptions};

use super::payloads::Payloads;

/// The number of different batches, so that compression gets varied data.
const DISTINCT_BATCHES: usize = 8;

#[derive(Clone, Copy, Debug)]
pub(crate) struct LoadOptions {
    /// The size of a record's value.
    pub record_bytes: usize,
    /// The number of records in a batch.
    pub batch_records: usize,
    pub compression: Compression,
    /// The seed of the random values.
    pub seed: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct Load {
    batches: Vec<Bytes>,
    options: LoadOptions,
    /// With them, each batch is built when it is sent.
    payloads: Option<Arc<Payloads>>,
}

/// The identity of an idempotent producer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ProducerIdentity {
    pub id: i64,
    pub epoch: i16,
}

impl Load {
    pub(crate) fn build(
        options: LoadOptions,
        payloads: Option<Arc<Payloads>>,
    ) -> anyhow::Result<Self> {
        let mut random = fastrand::Rng::with_seed(options.seed);
        let build = |_| build_batch(options, options.batch_records, &mut letters(&mut random));
        let batches = (0..DISTINCT_BATCHES).map(build).collect::<anyhow::Result<_>>()?;
        Ok(Self { batches, options, payloads })
    }

    pub(crate) fn batch_records(&self) -> usize {
        self.options.batch_records
    }

    /// The batch for a sender's request number `turn`. Its bytes are shared, unless it is not full
    /// or needs an `identity`: a producer and the batch's base sequence.
    pub(crate) fn batch(
        &self,
        turn: usize,
        records: usize,
        identity: Option<(ProducerIdentity, i32)>,
    ) -> anyhow::Result<Bytes> {
        let batch = if let Some(payloads) = &self.payloads {
            build_batch(self.options, records, &mut |value| payloads.draw(value))?
        } else if records == self.options.batch_records {
            self.batches.get(turn % self.batches.len()).cloned().unwrap_or_default()
        } else {
            let mut random = fastrand::Rng::with_seed(self.options.seed);
            build_batch(self.options, records, &mut letters(&mut random))?
        };
        let Some((producer, sequence)) = identity else { return Ok(batch) };
        let mut header = BatchHeader::parse(&batch)?;
        (header.producer_id, header.producer_epoch) = (producer.id, producer.epoch);
        header.base_sequence = sequence;
        let mut patched = BytesMut::from(batch.as_ref());
        let start = patched.get_mut(..BATCH_HEADER_SIZE).context("a batch has a header")?;
        start.copy_from_slice(&header.to_bytes());
        let crc = checksum(&patched);
        set_crc(&mut patched, crc)?;
        Ok(patched.freeze())
    }
}

/// Capital letters, as Kafka's own tool sends: they compress to about 60 %.
fn letters(random: &mut fastrand::Rng) -> impl FnMut(&mut Vec<u8>) {
    |value| value.fill_with(|| random.u8(b'A'..=b'Z'))
}

fn build_batch(
    options: LoadOptions,
    records: usize,
    fill: &mut dyn FnMut(&mut Vec<u8>),
) -> anyhow::Result<Bytes> {
    let mut value = vec![0; options.record_bytes];
    let batch = BatchOptions { compression: options.compression, ..BatchOptions::default() };
    let mut builder = BatchBuilder::with_capacity(batch, records * (options.record_bytes + 16));
    let now = clock::wall_time_ms();
    for _ in 0..records {
        fill(&mut value);
        builder.append(now, None, Some(&value), &[]).context("cannot build a batch")?;
    }
    builder.build().context("cannot build a batch")
}

#[cfg(test)]
mod tests {
    use ottla_protocol::record_batch::RecordBatch;

    use super::*;

    #[test]
    fn batches_are_whole_and_carry_who_sends_them() {
        let options = LoadOptions {
            record_bytes: 100,
            batch_records: 7,
            compression: Compression::Lz4,
            seed: 1,
        };
        let load = Load::build(options, None).unwrap();
        let plain = RecordBatch::parse_one(load.batch(3, 7, None).unwrap()).unwrap();
        plain.validate().unwrap();
        assert_eq!((plain.header.records_count, plain.header.producer_id), (7, -1));
        let identity = ProducerIdentity { id: 5, epoch: 2 };
        let batch = load.batch(11, 5, Some((identity, 77))).unwrap();
        let batch = RecordBatch::parse_one(batch).unwrap();
        batch.validate().unwrap();
        let header = batch.header;
        assert_eq!((header.producer_id, header.producer_epoch, header.base_sequence), (5, 2, 77));
    }
}
