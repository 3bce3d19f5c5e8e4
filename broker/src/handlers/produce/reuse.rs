//! Lets a transactional producer use sequence numbers again that it has taken back.
//!
//! KafkaJS takes back the numbers of all partitions of a request if one of them fails, and keeps
//! its epoch. The log refuses numbers of an ended transaction, since the batch may be a late copy
//! from it, so that client would be refused for ever. But after a failed request, a batch with the
//! same first number is no late copy if it comes on the same connection, or with other contents on
//! one that was opened afterwards.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::refusals::Sequenced;
use crate::network::ConnectionInfo;

/// The most batches that a broker remembers, at about 65 bytes each. A client whose entry is lost
/// has one more transaction refused.
const BATCHES_MAX: usize = 16_384;

/// The transactional batches of failed requests, by [`Sequenced::stream`].
#[derive(Default)]
pub(crate) struct TakenBack(Mutex<BTreeMap<u64, Sent>>);

struct Sent {
    /// Its ID and when it was opened. Each listener numbers its own connections.
    connection: (u64, Instant),
    failed_at: Instant,
    base_sequence: i32,
    crc: u32,
}

impl TakenBack {
    /// Notes a batch of a request of which some part has failed.
    pub(super) fn note(&self, batch: Sequenced, connection: &ConnectionInfo) {
        let Sequenced { stream, base_sequence, crc, .. } = batch;
        let mut batches = self.0.lock();
        if batches.len() >= BATCHES_MAX {
            // The keys are hashes, so this is any entry, and not always a new one.
            let next = batches.range(stream..).next().or_else(|| batches.first_key_value());
            next.map(|(key, _)| *key).and_then(|key| batches.remove(&key));
        }
        let (connection, failed_at) = ((connection.id, connection.opened_at), Instant::now());
        batches.insert(stream, Sent { connection, failed_at, base_sequence, crc });
    }

    pub(super) fn allows(&self, batch: Sequenced, connection: &ConnectionInfo) -> bool {
        self.0.lock().get(&batch.stream).is_some_and(|sent| {
            let is_other = connection.opened_at > sent.failed_at && batch.crc != sent.crc;
            sent.base_sequence == batch.base_sequence
                && ((connection.id, connection.opened_at) == sent.connection || is_other)
        })
    }

    /// The producer has moved on in this partition.
    pub(super) fn forget(&self, batch: Sequenced) {
        self.0.lock().remove(&batch.stream);
    }
}
