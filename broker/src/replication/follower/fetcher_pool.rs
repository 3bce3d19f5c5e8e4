//! The fetchers of a broker, and which of them follows which partition.
//!
//! Each leader has up to `num.replica.fetchers` fetchers for each log directory, created on demand:
//! a fetcher that waits for one disk must not hold up the others. A partition is always assigned to
//! the same one of them, as long as their number and its directory do not change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use ottla_common::shutdown::Shutdown;
use ottla_common::types::{BrokerId, TopicPartition, Uuid};
use parking_lot::Mutex;

use super::fetcher::{Fetcher, Fetching};
use crate::replication::partition::Partition;

/// A leader, a log directory, and the index of one of their fetchers.
type Place = (BrokerId, Uuid, usize);

pub struct FetcherPool {
    fetching: Arc<Fetching>,
    fetchers_per_leader: AtomicUsize,
    state: Mutex<State>,
    shutdown: Shutdown,
}

#[derive(Default)]
struct State {
    fetchers: BTreeMap<Place, Arc<Fetcher>>,
    /// The fetcher that follows each partition.
    places: BTreeMap<TopicPartition, Place>,
}

impl FetcherPool {
    pub fn new(fetching: Fetching, fetchers_per_leader: usize, shutdown: Shutdown) -> Self {
        Self {
            fetching: Arc::new(fetching),
            fetchers_per_leader: AtomicUsize::new(fetchers_per_leader.max(1)),
            state: Mutex::default(),
            shutdown,
        }
    }

    /// Changes the number of fetchers for each leader. Returns whether it differs from before; if
    /// so, all partitions must be assigned again.
    pub(crate) fn set_fetchers_per_leader(&self, fetchers: usize) -> bool {
        let fetchers = fetchers.max(1);
        self.fetchers_per_leader.swap(fetchers, Ordering::AcqRel) != fetchers
    }

    /// The number of fetchers that follow at least one partition. Those that differ only in their
    /// log directory count once.
    pub fn count(&self) -> usize {
        let state = self.state.lock();
        let places: BTreeSet<_> = state.places.values().map(|(id, _, index)| (id, index)).collect();
        places.len()
    }

    /// Assigns the partition to a fetcher of its current leader, or removes it if it has none.
    pub fn assign(&self, partition: &Arc<Partition>) {
        let Some((leader, leader_epoch)) = partition.follows() else {
            self.leave(partition);
            return;
        };
        let name = partition.topic_partition();
        let place = (leader, partition.log().local().dir().id(), self.number_of(name));
        let mut state = self.state.lock();
        if let Some(before) = state.places.insert(name.clone(), place)
            && before != place
            && let Some(fetcher) = state.fetchers.get(&before)
        {
            fetcher.leave(partition);
        }
        let fetcher = state.fetchers.entry(place).or_insert_with(|| {
            let fetcher = Fetcher::new(leader, Arc::clone(&self.fetching));
            self.shutdown.spawn(Arc::clone(&fetcher).run(self.shutdown.clone()));
            fetcher
        });
        fetcher.follow(partition, leader_epoch);
    }

    pub fn leave(&self, partition: &Partition) {
        let mut state = self.state.lock();
        if let Some(place) = state.places.remove(partition.topic_partition())
            && let Some(fetcher) = state.fetchers.get(&place)
        {
            fetcher.leave(partition);
        }
    }

    /// The index of a partition's fetcher. Uses Kafka's hash, so that partitions are distributed as
    /// in Kafka.
    fn number_of(&self, name: &TopicPartition) -> usize {
        let hash = name
            .topic
            .bytes()
            .fold(0_u32, |hash, byte| hash.wrapping_mul(31).wrapping_add(u32::from(byte)));
        let number = hash.wrapping_mul(31).wrapping_add(name.partition.unsigned_abs());
        usize::try_from(number).unwrap_or(0) % self.fetchers_per_leader.load(Ordering::Acquire)
    }
}
