//! A replica as a list of batches with one record each. It remembers what it has evicted, so that
//! the invariants know what the bucket must return, but serves only what it has from its start on.

use bytes::Bytes;
use ottla_bucket::format::piece::{Chunk, EpochStart};
use ottla_protocol::records::{BatchBuilder, BatchOptions, EndTransactionMarker};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Plain,
    InTransaction(i64),
    Marker { producer_id: i64, is_aborted: bool },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Batch {
    pub epoch: i32,
    pub kind: Kind,
    pub bytes: Bytes,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Transaction {
    pub producer_id: i64,
    pub first_offset: i64,
    /// The marker's offset, and whether it aborts.
    pub end: Option<(i64, bool)>,
}

impl Transaction {
    /// A transaction has one outcome, whichever leader writes its marker.
    pub(crate) fn marker(&self) -> Kind {
        Kind::Marker { producer_id: self.producer_id, is_aborted: self.first_offset % 2 == 0 }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Replica {
    pub batches: Vec<Batch>,
    pub start: i64,
    pub high_watermark: i64,
    pub is_evicted: bool,
}

impl Replica {
    pub(crate) fn end(&self) -> i64 {
        self.batches.len() as i64
    }

    pub(crate) fn append(&mut self, epoch: i32, kind: Kind) {
        let offset = self.end();
        let mut options = BatchOptions {
            base_offset: offset,
            partition_leader_epoch: epoch,
            ..Default::default()
        };
        if let Kind::InTransaction(producer_id) | Kind::Marker { producer_id, .. } = kind {
            (options.producer_id, options.producer_epoch, options.transactional) =
                (producer_id, 0, true);
        }
        let bytes = if let Kind::Marker { is_aborted, .. } = kind {
            EndTransactionMarker { commit: !is_aborted, coordinator_epoch: 0 }
                .batch(options, offset)
        } else {
            let mut batch = BatchBuilder::new(options);
            batch
                .append(offset, None, Some(format!("{offset} of {epoch}").as_bytes()), &[])
                .unwrap();
            batch.build()
        };
        self.batches.push(Batch { epoch, kind, bytes: bytes.unwrap() });
    }

    pub(crate) fn transactions(&self) -> Vec<Transaction> {
        let mut all: Vec<Transaction> = Vec::new();
        for (offset, batch) in (0..).zip(&self.batches) {
            let (Kind::InTransaction(id) | Kind::Marker { producer_id: id, .. }) = batch.kind
            else {
                continue;
            };
            let open =
                all.iter_mut().rfind(|it| it.producer_id == id).filter(|it| it.end.is_none());
            match (batch.kind, open) {
                (Kind::Marker { is_aborted, .. }, Some(open)) => {
                    open.end = Some((offset, is_aborted))
                }
                (Kind::InTransaction(_), None) => {
                    all.push(Transaction { producer_id: id, first_offset: offset, end: None });
                }
                _ => {}
            }
        }
        all
    }

    pub(crate) fn stable_end(&self) -> i64 {
        let is_open = |it: &Transaction| it.end.is_none_or(|(at, _)| at >= self.high_watermark);
        let open = self.transactions().into_iter().filter(is_open);
        open.map(|it| it.first_offset).fold(self.high_watermark, i64::min).max(self.start)
    }

    /// As a log has them, from its start on.
    pub(crate) fn epochs(&self) -> Vec<EpochStart> {
        let mut epochs: Vec<EpochStart> = Vec::new();
        for (offset, Batch { epoch, .. }) in (0..).zip(&self.batches).skip(self.start as usize) {
            if epochs.last().is_none_or(|last| last.epoch < *epoch) {
                epochs.push(EpochStart { epoch: *epoch, offset });
            }
        }
        epochs
    }

    pub(crate) fn bytes_between(&self, from: i64, to: i64) -> u64 {
        let batches = self.batches.iter().take(to as usize).skip(from as usize);
        batches.map(|batch| batch.bytes.len() as u64).sum()
    }

    pub(crate) fn read(&self, from: i64, to: i64) -> Chunk {
        let batches = self.batches.iter().take(to as usize).skip(from as usize);
        let bytes: Vec<u8> = batches.flat_map(|batch| batch.bytes.to_vec()).collect();
        let is_listed = |it: &Transaction| {
            it.first_offset < to && it.end.is_some_and(|(at, is_aborted)| is_aborted && at >= from)
        };
        let aborted = self.transactions().into_iter().filter(is_listed);
        let aborted = aborted.map(|it| (it.producer_id, it.first_offset)).collect();
        Chunk { batches: bytes.into(), next_offset: to, aborted }
    }

    pub(crate) fn common_end(&self, other: &Self) -> i64 {
        self.batches.iter().zip(&other.batches).take_while(|(one, other)| one == other).count()
            as i64
    }
}
