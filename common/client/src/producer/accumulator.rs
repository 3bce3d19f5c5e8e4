//! The queues of records waiting to be sent: for each partition an open batch and full ones. Shared
//! by the callers of `send` and the sender task; no lock is held for long.
//!
//! The sender only looks at *listed* queues: the first record lists a queue, and the sender unlists
//! it when it has nothing left to send or in flight. A batch is *settled* once its cell holds the
//! result, which the futures of its records wait for.

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use ottla_common::kafka_client::ClientError;
use ottla_protocol::record_batch::BATCH_HEADER_SIZE;
use ottla_protocol::records::{BatchBuilder, BatchOptions};
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, Semaphore, mpsc};
use tokio::time::Instant;

use super::delivery::{BatchCell, Delivery, SettledOnDrop, WhenSettled};
use super::transactions::Transactions;
use super::{ProducerOptions, ProducerRecord};
use crate::cluster::TopicMetadata;
use crate::partitioner::{StickyPartition, partition_for_key};

/// The initial capacity of a batch in bytes, which doubles as needed.
const BATCH_CAPACITY: usize = 16 << 10;

/// All records that the sender has not taken yet.
pub(super) struct Accumulator {
    pub options: ProducerOptions,
    topics: RwLock<HashMap<Arc<str>, Arc<TopicQueues>>>,
    /// One permit per byte of `buffer_bytes`.
    memory: Semaphore,
    /// The number of callers waiting for memory. While there are any, batches do not linger.
    waiting_for_memory: AtomicUsize,
    /// The number of running flushes. While there are any, batches do not linger.
    flushing: AtomicUsize,
    /// Queues that have become non-empty, for the sender.
    listed: mpsc::UnboundedSender<Arc<PartitionQueue>>,
    /// Notifies the sender that a batch is full or must not linger.
    pub wake: Notify,
    /// The fatal error of the producer.
    failure: OnceLock<ClientError>,
    /// `None` unless the producer is transactional.
    pub transactions: Option<Arc<Transactions>>,
}

/// Why a record was not appended.
pub(super) enum Blocked {
    /// The topic's metadata is unknown.
    Topic,
    /// This number of bytes is not available.
    Memory(u32),
    /// A permanent error.
    Failed(ClientError),
}

struct TopicQueues {
    routes: ArcSwap<Routes>,
    sticky: Mutex<StickyPartition>,
}

struct Routes {
    topic: Arc<TopicMetadata>,
    /// Indexed by partition.
    queues: Vec<Arc<PartitionQueue>>,
    /// The partitions with a leader, or all if none has one.
    available: Vec<i32>,
}

pub(super) struct PartitionQueue {
    pub topic: Arc<str>,
    pub partition: i32,
    /// The index of the partition in the sender, assigned at first use.
    pub sender_index: OnceLock<usize>,
    state: Mutex<QueueState>,
}

#[derive(Default)]
struct QueueState {
    open: Option<Batch>,
    full: VecDeque<Batch>,
    /// The cells of all uncompleted batches, including those in flight, for `flush` to wait on.
    unsettled: VecDeque<Arc<BatchCell>>,
    /// Whether the queue is on the sender's list.
    is_listed: bool,
}

pub(super) struct Batch {
    pub builder: BatchBuilder,
    pub cell: SettledOnDrop,
    pub created: Instant,
    /// The bytes reserved in the producer's memory.
    pub reserved: usize,
}

impl Accumulator {
    pub(crate) fn new(
        options: ProducerOptions,
        transactions: Option<Arc<Transactions>>,
    ) -> (Self, mpsc::UnboundedReceiver<Arc<PartitionQueue>>) {
        // Bounded by the number of partitions: each is in the channel at most once.
        let (listed, receiver) = mpsc::unbounded_channel();
        let accumulator = Self {
            memory: Semaphore::new(options.buffer_bytes),
            options,
            topics: RwLock::default(),
            waiting_for_memory: AtomicUsize::new(0),
            flushing: AtomicUsize::new(0),
            listed,
            wake: Notify::new(),
            failure: OnceLock::new(),
            transactions,
        };
        (accumulator, receiver)
    }

    /// Appends a record to the batch of its partition.
    pub(crate) fn append(
        &self,
        record: &ProducerRecord<'_>,
        timestamp_ms: i64,
    ) -> Result<Delivery, Blocked> {
        if let Some(failure) = self.failure.get() {
            return Err(Blocked::Failed(failure.clone()));
        }
        let size = BatchBuilder::record_size_max(record.key, record.value, record.headers);
        let max = self.options.request_bytes_max;
        if size > max {
            return Err(Blocked::Failed(ClientError::RecordTooLarge { size, max }));
        }
        // The semaphore counts in `u32`.
        let permits = u32::try_from(size)
            .map_err(|_| Blocked::Failed(ClientError::RecordTooLarge { size, max }))?;
        let queue = self.queue(record, size)?;
        let memory = self.memory.try_acquire_many(permits).map_err(|_| Blocked::Memory(permits))?;
        let delivery = self.append_to(&queue, record, timestamp_ms, size)?;
        // `release` returns the permits when the batch is acknowledged or has failed.
        memory.forget();
        Ok(delivery)
    }

    /// The queue of the record's partition.
    fn queue(
        &self,
        record: &ProducerRecord<'_>,
        size: usize,
    ) -> Result<Arc<PartitionQueue>, Blocked> {
        let topics = self.topics.read();
        let topic = topics.get(record.topic).ok_or(Blocked::Topic)?;
        let routes = topic.routes.load();
        let count = routes.topic.partitions_count();
        let partition = match (record.partition, record.key) {
            (Some(partition), _) => partition,
            (None, Some(key)) => partition_for_key(key, count),
            (None, None) => {
                let mut sticky = topic.sticky.lock();
                let batch_bytes = self.options.batch_bytes;
                let next = sticky.next(&routes.available, size, batch_bytes, || fastrand::u64(..));
                next.ok_or(Blocked::Topic)?
            }
        };
        let queue = usize::try_from(partition).ok().and_then(|index| routes.queues.get(index));
        queue.map(Arc::clone).ok_or_else(|| {
            Blocked::Failed(ClientError::UnknownPartition {
                topic: record.topic.to_owned(),
                partition,
                count: routes.queues.len(),
            })
        })
    }

    /// Appends a record to the open batch, or to a new one if it does not fit.
    fn append_to(
        &self,
        queue: &Arc<PartitionQueue>,
        record: &ProducerRecord<'_>,
        timestamp_ms: i64,
        size: usize,
    ) -> Result<Delivery, Blocked> {
        let mut state = queue.state.lock();
        // Checked again under the lock: `fail` first sets the error, then clears the queues.
        if let Some(failure) = self.failure.get() {
            return Err(Blocked::Failed(failure.clone()));
        }
        // Likewise: the end of a transaction first closes it, then waits for the queues.
        if let Some(transactions) = &self.transactions {
            transactions.state().check_open().map_err(Blocked::Failed)?;
        }
        let QueueState { open, full, unsettled, is_listed } = &mut *state;
        let has_no_room = |batch: &mut Batch| {
            batch.builder.estimated_size().saturating_add(size) > self.options.batch_bytes
        };
        if let Some(batch) = open.take_if(has_no_room) {
            full.push_back(batch);
            self.wake.notify_one();
        }
        let batch = match open {
            Some(batch) => batch,
            None => {
                if !*is_listed {
                    // If the sender task has ended, the producer is closed.
                    let sent = self.listed.send(Arc::clone(queue));
                    sent.map_err(|_| Blocked::Failed(ClientError::Closed))?;
                    *is_listed = true;
                }
                let batch = self.new_batch(size);
                unsettled.push_back(Arc::clone(&batch.cell.0));
                open.insert(batch)
            }
        };
        let appended = batch.builder.append(timestamp_ms, record.key, record.value, record.headers);
        let index = appended.map_err(|error| {
            let error = ClientError::invalid_batch(&queue.topic, queue.partition, &error);
            Blocked::Failed(error)
        })?;
        batch.reserved += size;
        let cell = Arc::clone(&batch.cell.0);
        Ok(Delivery { cell, slot: None, partition: queue.partition, index, timestamp_ms })
    }

    fn new_batch(&self, first_record_size: usize) -> Batch {
        let options = BatchOptions {
            compression: self.options.compression,
            compression_level: self.options.compression_level,
            transactional: self.transactions.is_some(),
            ..BatchOptions::default()
        };
        let capacity = self.options.batch_bytes.min(BATCH_CAPACITY);
        let capacity = capacity.max(BATCH_HEADER_SIZE + first_record_size);
        Batch {
            builder: BatchBuilder::with_capacity(options, capacity),
            cell: SettledOnDrop::default(),
            created: Instant::now(),
            reserved: 0,
        }
    }

    /// Adds the queues of a topic, including those of new partitions, and updates which partitions
    /// have a leader.
    pub(crate) fn put_topic(&self, topic: Arc<TopicMetadata>) {
        let mut topics = self.topics.write();
        let known = topics.get(&topic.name);
        let mut queues = known.map_or_else(Vec::new, |known| known.routes.load().queues.clone());
        for partition in 0..topic.partitions_count() {
            if usize::try_from(partition).is_ok_and(|index| index >= queues.len()) {
                queues.push(Arc::new(PartitionQueue {
                    topic: Arc::clone(&topic.name),
                    partition,
                    sender_index: OnceLock::new(),
                    state: Mutex::default(),
                }));
            }
        }
        let led = topic.partitions.iter().filter(|partition| partition.leader.is_some());
        let mut available: Vec<i32> = led.map(|partition| partition.partition).collect();
        if available.is_empty() {
            available = (0..topic.partitions_count()).collect();
        }
        let routes = Arc::new(Routes { topic: Arc::clone(&topic), queues, available });
        match known {
            Some(known) => known.routes.store(routes),
            None => {
                let queues = TopicQueues { routes: ArcSwap::new(routes), sticky: Mutex::default() };
                topics.insert(Arc::clone(&topic.name), Arc::new(queues));
            }
        }
    }

    /// The topics that records were sent to.
    pub(crate) fn topics(&self) -> Vec<Arc<str>> {
        self.topics.read().keys().map(Arc::clone).collect()
    }

    /// Waits until `bytes` are available. Another caller may take them before this one does.
    pub(crate) async fn wait_for_memory(&self, bytes: u32) {
        let _waiting = CountGuard::new(&self.waiting_for_memory);
        // Lingering batches hold memory; the sender must send them now.
        self.wake.notify_one();
        // The semaphore is never closed.
        drop(self.memory.acquire_many(bytes).await);
    }

    /// Returns the memory of a settled batch (`Batch::reserved`).
    pub(crate) fn release(&self, bytes: usize) {
        self.memory.add_permits(bytes);
    }

    /// Fails a batch and releases its memory. Its transaction learns of it first: otherwise it
    /// could be committed without these records.
    pub(crate) fn discard(&self, cell: &SettledOnDrop, reserved: usize, error: ClientError) {
        if let Some(transactions) = &self.transactions {
            transactions.state().lost(&error);
        }
        cell.settle(Err(error));
        self.release(reserved);
    }

    /// Whether batches must be sent without lingering.
    pub(crate) fn skips_linger(&self) -> bool {
        self.flushing.load(Ordering::Acquire) > 0
            || self.waiting_for_memory.load(Ordering::Acquire) > 0
    }

    /// Waits until all existing batches are acknowledged or have failed.
    pub(crate) async fn flush(&self) {
        let _flushing = CountGuard::new(&self.flushing);
        let topics: Vec<_> = self.topics.read().values().map(Arc::clone).collect();
        let mut cells = Vec::new();
        for topic in topics {
            for queue in &topic.routes.load().queues {
                cells.extend(queue.state.lock().unsettled.iter().map(Arc::clone));
            }
        }
        self.wake.notify_one();
        for cell in cells {
            // Errors are reported to the callers of `send`.
            let _ = WhenSettled::new(cell).await;
        }
    }

    /// Fails all batches that the sender has not taken, and all later calls of `append`.
    pub(crate) fn fail(&self, error: &ClientError) {
        let _ = self.failure.set(error.clone());
        for topic in self.topics.read().values() {
            for queue in &topic.routes.load().queues {
                let mut state = queue.state.lock();
                let QueueState { open, full, .. } = &mut *state;
                for batch in full.drain(..).chain(open.take()) {
                    self.discard(&batch.cell, batch.reserved, error.clone());
                }
            }
        }
    }
}

impl PartitionQueue {
    /// Takes the next batch to send: a full one, or the open one if `open_too` allows it.
    pub(crate) fn take(&self, open_too: impl FnOnce(&Batch) -> bool) -> Option<Batch> {
        let mut state = self.state.lock();
        if let Some(batch) = state.full.pop_front() {
            return Some(batch);
        }
        if state.open.as_ref().is_some_and(open_too) { state.open.take() } else { None }
    }

    /// The creation time of the oldest batch, and whether it is full. `None` if there is none.
    pub(crate) fn oldest(&self) -> Option<(Instant, bool)> {
        self.state.lock().oldest()
    }

    /// Like [`PartitionQueue::oldest`], but removes an empty queue from the sender's list; the next
    /// record adds it again. Both happen under one lock: otherwise a record appended in between
    /// would stay unnoticed.
    pub(crate) fn oldest_or_unlist(&self) -> Option<(Instant, bool)> {
        let mut state = self.state.lock();
        let oldest = state.oldest();
        state.is_listed = oldest.is_some();
        oldest
    }

    /// Drops the cells of completed batches from the front.
    pub(crate) fn forget_settled(&self) {
        let mut state = self.state.lock();
        while state.unsettled.front().is_some_and(|cell| cell.is_settled()) {
            state.unsettled.pop_front();
        }
    }
}

impl QueueState {
    fn oldest(&self) -> Option<(Instant, bool)> {
        match self.full.front() {
            Some(full) => Some((full.created, true)),
            None => self.open.as_ref().map(|open| (open.created, false)),
        }
    }
}

/// Keeps a counter incremented until it is dropped.
struct CountGuard<'a>(&'a AtomicUsize);

impl<'a> CountGuard<'a> {
    fn new(counter: &'a AtomicUsize) -> Self {
        counter.fetch_add(1, Ordering::AcqRel);
        Self(counter)
    }
}

impl Drop for CountGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::PartitionMetadata;
    use ottla_common::types::TopicId;

    /// One thread appends records while the sender only looks at listed queues: no record is
    /// missed.
    #[test]
    fn a_record_appended_while_its_queue_is_unlisted_is_not_missed() {
        const RECORDS: usize = 100_000;
        let (accumulator, mut listed) = Accumulator::new(ProducerOptions::default(), None);
        let partition = PartitionMetadata {
            partition: 0,
            leader: None,
            leader_epoch: -1,
            replicas: Vec::new(),
            in_sync_replicas: Vec::new(),
            offline_replicas: Vec::new(),
        };
        accumulator.put_topic(Arc::new(TopicMetadata {
            name: "t".into(),
            id: TopicId::ZERO,
            is_internal: false,
            partitions: vec![partition],
        }));
        let record = ProducerRecord {
            topic: "t",
            partition: Some(0),
            value: Some(b"value"),
            ..ProducerRecord::default()
        };
        let mut seen = 0;
        std::thread::scope(|scope| {
            let sending = scope.spawn(|| {
                for _ in 0..RECORDS {
                    assert!(accumulator.append(&record, 0).is_ok());
                }
            });
            loop {
                // Checked before the list: a record that is not listed by then never will be.
                let is_over = sending.is_finished();
                let Ok(queue) = listed.try_recv() else {
                    if is_over {
                        break;
                    }
                    continue;
                };
                while queue.oldest_or_unlist().is_some() {
                    let batch = queue.take(|_| true).unwrap();
                    seen += usize::try_from(batch.builder.records_count()).unwrap();
                    accumulator.release(batch.reserved);
                }
            }
        });
        assert_eq!(seen, RECORDS);
    }
}
