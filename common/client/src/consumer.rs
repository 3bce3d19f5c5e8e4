//! A consumer of explicitly assigned partitions, without a group or commits ([`crate::membership`]
//! adds those).
//!
//! A background task prefetches from all leaders in parallel, with one request per broker at a
//! time, up to `prefetch_bytes`. [`Consumer::poll`] returns what has arrived: whole batches that
//! share the memory of the response, for the caller to count, copy or decode.

mod fetched;
mod fetcher;
mod session;
mod single_fetch;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use ottla_common::kafka_client::ClientError;
use ottla_common::tasks;
use ottla_common::types::TopicPartition;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::cluster::{Cluster, Isolation};

pub use fetched::FetchedPartition;
pub use fetched::{Visible, visible};
use fetcher::{Command, Fetcher, Outcome};
pub use session::{FetchPosition, FetchSession, LAST_VERSION_BY_NAME, fetch_topics};
pub use single_fetch::{raw_fetch, single_fetch};

/// The position at which to start reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Position {
    /// The first existing record.
    Earliest,
    /// The next record that will be appended.
    Latest,
    Offset(i64),
    /// The first record with this timestamp (milliseconds since 1970) or a later one; if there is
    /// none, like `Latest`.
    Timestamp(i64),
}

/// What to do when the position is out of range, for instance because its record was deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OffsetReset {
    /// Continue with the first existing record.
    Earliest,
    /// Continue with the next record that will be appended.
    Latest,
    /// Return an error.
    #[default]
    Fail,
}

/// The settings of a consumer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerOptions {
    /// Whether to return records of open and aborted transactions.
    pub isolation: Isolation,
    /// A broker responds as soon as it has this many bytes …
    pub fetch_min_bytes: i32,
    /// … or after this time, in milliseconds.
    pub fetch_max_wait_ms: i32,
    /// The maximum size of a response. If the first batch is larger, it is returned alone.
    pub fetch_max_bytes: i32,
    /// The maximum size of a partition's part of a response, with the same exception.
    pub partition_fetch_bytes: i32,
    /// Fetching pauses while this many fetched bytes wait for [`Consumer::poll`].
    pub prefetch_bytes: usize,
    /// Whether to check the CRC of each batch.
    pub check_crcs: bool,
    /// What to do when the position is out of range.
    pub reset: OffsetReset,
    /// The client's rack: if set, a replica in the same rack may serve the fetches.
    pub rack: String,
}

impl Default for ConsumerOptions {
    fn default() -> Self {
        Self {
            isolation: Isolation::ReadUncommitted,
            fetch_min_bytes: 1,
            fetch_max_wait_ms: 500,
            fetch_max_bytes: 50 << 20,
            partition_fetch_bytes: 1 << 20,
            prefetch_bytes: 64 << 20,
            check_crcs: true,
            reset: OffsetReset::Fail,
            rack: String::new(),
        }
    }
}

/// The state that a consumer and its fetcher share.
#[derive(Default)]
struct Buffered {
    /// Bytes that were fetched but not polled.
    bytes: AtomicUsize,
    /// Notifies the fetcher after a poll.
    polled: Notify,
    /// The offsets at which fetches have met a storage error, and found no record since.
    unreadable: Mutex<BTreeMap<TopicPartition, i64>>,
}

/// Dropping it stops the background task.
pub struct Consumer {
    commands: mpsc::UnboundedSender<Command>,
    outcomes: mpsc::UnboundedReceiver<Outcome>,
    buffered: Arc<Buffered>,
    assigned: BTreeMap<TopicPartition, Assigned>,
    /// The number of the last assignment or seek. Data that was fetched for an earlier one is
    /// discarded.
    last_generation: u64,
    /// Errors of single partitions, which [`Consumer::poll`] returns when it has no data.
    errors: VecDeque<ClientError>,
    _stop_on_drop: DropGuard,
}

#[derive(Clone, Copy)]
struct Assigned {
    generation: u64,
    /// The offset after the last polled record, or the assigned offset.
    position: Option<i64>,
}

impl Consumer {
    /// Starts a consumer without any partitions.
    pub fn new(cluster: Cluster, options: ConsumerOptions) -> Self {
        // One command per call of a method, so an unbounded channel stays short.
        let (commands, commands_receiver) = mpsc::unbounded_channel();
        // Bounded by `prefetch_bytes` plus one response per broker.
        let (outcomes_sender, outcomes) = mpsc::unbounded_channel();
        let buffered = Arc::new(Buffered::default());
        let stop = CancellationToken::new();
        let fetcher = Fetcher::new(cluster, options, Arc::clone(&buffered), outcomes_sender);
        tasks::spawn(fetcher.run(commands_receiver, stop.clone()));
        Self {
            commands,
            outcomes,
            buffered,
            assigned: BTreeMap::new(),
            last_generation: 0,
            errors: VecDeque::new(),
            _stop_on_drop: stop.drop_guard(),
        }
    }

    /// Starts reading a partition at `position`. If it is already assigned, seeks to it.
    pub fn assign(&mut self, partition: TopicPartition, position: Position) {
        self.last_generation += 1;
        let generation = self.last_generation;
        let offset = match position {
            Position::Offset(offset) => Some(offset),
            _ => None,
        };
        self.assigned.insert(partition.clone(), Assigned { generation, position: offset });
        // If the fetcher has stopped, `poll` returns an error.
        let _ = self.commands.send(Command::Read { partition, generation, position });
    }

    /// Changes the position in a partition. Fails with `NotAssigned` if it is not assigned.
    pub fn seek(
        &mut self,
        partition: &TopicPartition,
        position: Position,
    ) -> Result<(), ClientError> {
        if !self.assigned.contains_key(partition) {
            let TopicPartition { topic, partition } = partition;
            return Err(ClientError::NotAssigned {
                topic: topic.to_string(),
                partition: *partition,
            });
        }
        self.assign(partition.clone(), position);
        Ok(())
    }

    pub fn unassign(&mut self, partition: &TopicPartition) {
        self.assigned.remove(partition);
        let _ = self.commands.send(Command::Stop { partition: partition.clone() });
    }

    pub fn assignment(&self) -> impl Iterator<Item = &TopicPartition> {
        self.assigned.keys()
    }

    /// The offset of the next record that [`Consumer::poll`] returns. Known after the first poll,
    /// or if the partition was assigned at an offset.
    pub fn position(&self, partition: &TopicPartition) -> Option<i64> {
        self.assigned.get(partition)?.position
    }

    /// A partition whose broker cannot read at the position, from its disk or its bucket. The
    /// consumer keeps trying, so [`Consumer::poll`] does not tell that from a lack of records.
    pub fn unreadable(&self) -> Option<(TopicPartition, i64)> {
        let mut unreadable = self.buffered.unreadable.lock();
        unreadable.retain(|partition, _| self.assigned.contains_key(partition));
        let mut all = unreadable.iter();
        let (partition, offset) = all.find(|(name, at)| self.position(name) == Some(**at))?;
        Some((partition.clone(), *offset))
    }

    /// Returns everything that was fetched, after waiting at most `timeout` for the first data;
    /// empty if nothing arrived. Errors concern a single partition: it pauses until the next seek,
    /// while the others continue.
    pub async fn poll(&mut self, timeout: Duration) -> Result<Vec<FetchedPartition>, ClientError> {
        let deadline = Instant::now() + timeout;
        let mut fetched = Vec::new();
        loop {
            while let Ok(outcome) = self.outcomes.try_recv() {
                self.accept(outcome, &mut fetched);
            }
            // Even if there is no data: discarded outcomes have freed space too.
            self.buffered.polled.notify_one();
            if !fetched.is_empty() {
                return Ok(fetched);
            }
            if let Some(error) = self.errors.pop_front() {
                return Err(error);
            }
            match timeout_at(deadline, self.outcomes.recv()).await {
                Ok(Some(outcome)) => self.accept(outcome, &mut fetched),
                Ok(None) => return Err(ClientError::Closed),
                Err(_) => return Ok(fetched),
            }
        }
    }

    /// Collects an outcome's data or error, and discards it if it belongs to an earlier assignment.
    fn accept(&mut self, outcome: Outcome, fetched: &mut Vec<FetchedPartition>) {
        self.buffered.bytes.fetch_sub(outcome.bytes, Ordering::AcqRel);
        let Some(assigned) = self.assigned.get_mut(&outcome.partition) else {
            return;
        };
        if assigned.generation != outcome.generation {
            return;
        }
        match outcome.result {
            Ok(partition) => {
                assigned.position = Some(partition.next_offset);
                if !partition.batches.is_empty() {
                    fetched.push(partition);
                }
            }
            Err(error) => self.errors.push_back(error),
        }
    }
}
