//! The partitions whose ISRs have to change before the next regular check. The replica manager
//! holds the queues, and the task in [`isr_changes`](super::background::isr_changes) empties them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_common::types::TopicPartition;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::partition::Partition;

/// Partitions with a replica that has caught up and may join the ISR, or with an ELR to clear.
#[derive(Default)]
pub(crate) struct Candidates {
    partitions: Mutex<BTreeMap<TopicPartition, Arc<Partition>>>,
    pub(super) added: Notify,
    is_closed: AtomicBool,
}

impl Candidates {
    /// Lets no further replica join an ISR of this broker's leaders.
    pub(crate) fn close(&self) {
        self.is_closed.store(true, Ordering::SeqCst);
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::SeqCst)
    }

    pub(crate) fn add(&self, partition: &Arc<Partition>) {
        let name = partition.topic_partition().clone();
        self.partitions.lock().insert(name, Arc::clone(partition));
        self.added.notify_one();
    }

    pub(super) fn take(&self) -> Vec<Arc<Partition>> {
        std::mem::take(&mut *self.partitions.lock()).into_values().collect()
    }
}

/// Partitions whose disk has failed, and whose ISRs this broker has to leave.
#[derive(Default)]
pub struct Failed {
    partitions: Mutex<BTreeSet<TopicPartition>>,
    pub(super) added: Notify,
}

impl Failed {
    pub fn add(&self, partitions: &[TopicPartition]) {
        self.partitions.lock().extend(partitions.iter().cloned());
        self.added.notify_one();
    }

    /// Adds partitions to the next attempt without starting one.
    pub(super) fn put_back(&self, partitions: Vec<TopicPartition>) {
        self.partitions.lock().extend(partitions);
    }

    pub(super) fn take(&self) -> BTreeSet<TopicPartition> {
        std::mem::take(&mut *self.partitions.lock())
    }
}
