//! Allocates producer IDs for InitProducerId, unique in the cluster: takes blocks from the
//! coordinator's znode tree and hands out single IDs.
//!
//! The node `/latest_producer_id_block` names the last block and the broker that took it; a
//! compare-and-set of that node takes the next block. The rest of a block is lost when its broker
//! stops, which is harmless: there are 2^63 IDs.
//!
//! An ID that is issued twice makes partitions drop the new producer's records as duplicates. The
//! node alone cannot prevent that, since it may be restored from a backup, and neither can this
//! broker's logs, since they do not hold every ID. So a block also never begins below the clock.
//!
//! A mirror's logs hold the IDs of another cluster. So a cluster with a link takes its blocks from
//! a random range of its own, and does not continue above IDs of other ranges.

use std::sync::atomic::{AtomicI64, Ordering};

use ottla_common::clock::wall_time_ms;
use ottla_common::cluster_tree::{ProducerIdBlock, ProducerIdRange};
use ottla_common::coordination::client::Client;
use ottla_common::coordination::protocol::{CoordinationError, CreateMode};
use ottla_common::types::{BrokerId, ProducerId};
use ottla_metadata::watcher::ImageHandle;
use ottla_protocol::error_code::ErrorCode;
use tokio::sync::Mutex;
use tracing::warn;

/// The size of a block, as in Kafka.
const BLOCK_SIZE: i64 = 1000;

/// A client can write any producer ID into a log. Those from here on were not issued by a broker,
/// and continuing above them could use up the IDs.
const ISSUED_ID_MAX: i64 = 1 << 62;

#[derive(Debug)]
pub struct ProducerIds {
    client: Client,
    broker_id: BrokerId,
    /// Remembers blocks that a tree restored from an older copy no longer shows.
    image: ImageHandle,
    /// The highest ID that this broker's logs held at the start.
    last_in_logs: AtomicI64,
    /// What is left of the current block. This async lock is held while the next block is fetched,
    /// so that concurrent requests share one fetch.
    left: Mutex<std::ops::Range<i64>>,
}

impl ProducerIds {
    pub fn new(client: Client, broker_id: BrokerId, image: ImageHandle) -> Self {
        let last_in_logs = AtomicI64::new(-1);
        Self { client, broker_id, image, last_in_logs, left: Mutex::new(0..0) }
    }

    /// Has all further blocks begin above these IDs.
    pub(crate) fn continue_above(&self, used: impl Iterator<Item = i64>) {
        let range = self.range();
        let last = used
            .filter(|id| *id < ISSUED_ID_MAX && ProducerIdRange::of(*id) == range)
            .max()
            .unwrap_or(-1);
        self.last_in_logs.fetch_max(last, Ordering::Relaxed);
    }

    /// Returns a new producer ID, or [`ErrorCode::CoordinatorLoadInProgress`] if no block is
    /// available: producers retry on that. Most other errors would make them look for a transaction
    /// coordinator, which an idempotent producer does not have.
    pub async fn next(&self) -> Result<ProducerId, ErrorCode> {
        let mut left = self.left.lock().await;
        self.refill(&mut left).await?;
        left.next().map(ProducerId).ok_or(ErrorCode::CoordinatorLoadInProgress)
    }

    /// Takes a block at startup, so that producers can start even while the coordinators are
    /// unreachable.
    pub async fn prepare(&self) {
        // After a failure the first producer's request tries again.
        let _ = self.refill(&mut *self.left.lock().await).await;
    }

    fn range(&self) -> Option<ProducerIdRange> {
        self.image.load().mirrors.producer_id_range
    }

    async fn refill(&self, left: &mut std::ops::Range<i64>) -> Result<(), ErrorCode> {
        if self.range().is_some_and(|range| !range.ids().contains(&left.start)) {
            *left = 0..0;
        }
        while left.is_empty() {
            match self.take_block().await {
                Ok(Some(block)) => *left = block,
                Ok(None) => {}
                Err(error) => {
                    warn!(%error, "cannot allocate a block of producer IDs");
                    return Err(ErrorCode::CoordinatorLoadInProgress);
                }
            }
        }
        Ok(())
    }

    /// Takes the block after the last one. Returns `None` if another broker took it first: try
    /// again.
    async fn take_block(
        &self,
    ) -> Result<Option<std::ops::Range<i64>>, Box<dyn std::error::Error + Send + Sync>> {
        let found = self.client.get(ProducerIdBlock::PATH).await?;
        // An unreadable value is replaced.
        let held = found.as_ref().and_then(|(data, _)| ProducerIdBlock::decode(data).ok());
        let known = self.image.load().producer_ids.as_ref().map(|block| block.value.last);
        // The image may not show a new range yet, and a block outside it would hide those in it.
        let range = self.range().or_else(|| ProducerIdRange::of(held?.last));
        let used =
            [held.map(|block| block.last), known, Some(self.last_in_logs.load(Ordering::Relaxed))];
        let first = first_of_block(used.into_iter().flatten(), range, wall_time_ms());
        let end = first.checked_add(BLOCK_SIZE).ok_or("all producer IDs are used up")?;
        let block = ProducerIdBlock { broker_id: self.broker_id, first, last: end - 1 };
        let path = ProducerIdBlock::PATH;
        let written = match found {
            Some((_, stat)) => {
                self.client.set(path, block.encode(), Some(stat.version)).await.map(drop)
            }
            None => {
                self.client.create(path, block.encode(), CreateMode::Persistent).await.map(drop)
            }
        };
        match written {
            Ok(()) => Ok(Some(first..end)),
            Err(error) => match error.refusal() {
                Some(
                    CoordinationError::BadVersion { .. } | CoordinationError::NodeExists { .. },
                ) => Ok(None),
                _ => Err(error.into()),
            },
        }
    }
}

/// Where the next block begins: above the IDs that were `used`, and not below the clock.
fn first_of_block(
    used: impl Iterator<Item = i64>,
    range: Option<ProducerIdRange>,
    now_ms: i64,
) -> i64 {
    let floor = match range {
        // One block per millisecond is far more than a cluster takes.
        None => now_ms.saturating_mul(BLOCK_SIZE),
        // A range has room for one per second. The clock takes the lower half, in 17 years.
        Some(range) => range.first + (now_ms / 1000).rem_euclid(1 << 29) * BLOCK_SIZE,
    };
    let own = used.filter(|id| range.is_none_or(|range| range.ids().contains(id)));
    own.map(|id| id.saturating_add(1)).fold(floor, i64::max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_with_a_range_stays_in_it() {
        let (own, other) = (ProducerIdRange::numbered(7), ProducerIdRange::numbered(9));
        let first = |used: &[i64], range| first_of_block(used.iter().copied(), range, 5_000);
        assert_eq!(first(&[999], None), 5_000_000);
        assert_eq!(first(&[999, other.first], Some(own)), own.first + 5_000);
        assert_eq!(first(&[own.first + 8_999], Some(own)), own.first + 9_000);
    }
}
