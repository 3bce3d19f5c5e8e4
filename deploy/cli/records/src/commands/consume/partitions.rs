//! The partitions that are being read. Each starts as soon as its offsets are known, so that one
//! without a leader does not hold up the others.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::bail;
use ottla_client::cluster::{Cluster, EARLIEST_TIMESTAMP, LATEST_TIMESTAMP};
use ottla_client::consumer::{Consumer, ConsumerOptions, FetchedPartition, Position};
use ottla_common::kafka_client::ClientError;
use ottla_common::quantities::count_of;
use ottla_common::types::TopicPartition;
use ottla_operations::record_offsets::{self, ANSWER_TIMEOUT};
use tokio::time::Instant;

use super::reading::{Reading, Reset, Start};
use crate::waiting::{Notices, SILENCE_MAX, announce};

/// Often enough to see that a partition without visible records is at its end.
const POLL_TIMEOUT: Duration = Duration::from_millis(100);
/// The pause between attempts to start partitions, and between looks for missing leaders.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// Its offsets must be asked for.
    Starting(Start),
    /// The same, after the broker has refused this offset.
    OutOfRange(i64),
    Fetching,
    AtEnd,
}

pub(super) struct Partitions<'a> {
    cluster: &'a Cluster,
    reading: &'a Reading,
    consumer: Consumer,
    stages: BTreeMap<TopicPartition, Stage>,
    /// Where reading stops. Kept for partitions that a group takes away and gives back.
    ends: BTreeMap<TopicPartition, i64>,
    /// Where `latest` was at first, kept likewise: records since then must not be skipped.
    first_latest: BTreeMap<TopicPartition, i64>,
    /// Where partitions have begun since [`Self::take_starts`].
    starts: BTreeMap<TopicPartition, i64>,
    next_attempt: Instant,
    /// Since when some partition cannot be read.
    failing_since: Option<Instant>,
    notices: Notices,
    /// About records that a broker cannot read.
    storage_notices: Notices,
    last_record: Instant,
    /// Whether a record or a notice has been printed.
    has_spoken: bool,
}

impl<'a> Partitions<'a> {
    pub(super) fn new(cluster: &'a Cluster, reading: &'a Reading) -> Self {
        let options = ConsumerOptions {
            isolation: reading.isolation,
            partition_fetch_bytes: reading.partition_fetch_bytes,
            ..ConsumerOptions::default()
        };
        Self {
            cluster,
            reading,
            consumer: Consumer::new(cluster.clone(), options),
            stages: BTreeMap::new(),
            ends: BTreeMap::new(),
            first_latest: BTreeMap::new(),
            starts: BTreeMap::new(),
            next_attempt: Instant::now(),
            failing_since: None,
            notices: Notices::default(),
            storage_notices: Notices::default(),
            last_record: Instant::now(),
            has_spoken: false,
        }
    }

    pub(super) fn add(&mut self, name: TopicPartition, start: Start) {
        self.stages.insert(name, Stage::Starting(start));
        self.next_attempt = Instant::now();
    }

    pub(super) fn remove(&mut self, name: &TopicPartition) {
        self.stages.remove(name);
        self.starts.remove(name);
        self.consumer.unassign(name);
    }

    pub(super) fn names(&self) -> Vec<TopicPartition> {
        self.stages.keys().cloned().collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.stages.is_empty()
    }

    pub(super) fn contains(&self, name: &TopicPartition) -> bool {
        self.stages.contains_key(name)
    }

    pub(super) fn end(&self, name: &TopicPartition) -> Option<i64> {
        self.ends.get(name).copied()
    }

    /// Whether there are partitions, and all were read up to their ends.
    pub(super) fn is_at_end(&self) -> bool {
        !self.is_empty() && self.stages.values().all(|stage| *stage == Stage::AtEnd)
    }

    pub(super) fn take_starts(&mut self) -> BTreeMap<TopicPartition, i64> {
        std::mem::take(&mut self.starts)
    }

    /// Makes the idle timeout begin now.
    pub(super) fn restart_timeout(&mut self) {
        self.last_record = Instant::now();
    }

    /// Waits briefly for records. `None` after the idle timeout.
    pub(super) async fn poll(&mut self) -> anyhow::Result<Option<Vec<FetchedPartition>>> {
        if Instant::now() >= self.next_attempt {
            let failures = self.start().await?;
            self.report(failures)?;
            self.next_attempt = Instant::now() + RETRY_PAUSE;
        }
        self.stop_at_ends();
        if self.is_at_end() {
            return Ok(Some(Vec::new()));
        }
        let idle_timeout = self.reading.idle_timeout.unwrap_or(Duration::MAX);
        let timeout = idle_timeout.saturating_sub(self.last_record.elapsed()).min(POLL_TIMEOUT);
        let mut fetched = match self.consumer.poll(timeout).await {
            Err(ClientError::OffsetOutOfRange { topic, partition, offset }) => {
                let name = TopicPartition::new(topic, partition);
                // The error may be older than the partition's removal or its next start.
                if self.consumer.position(&name) == Some(offset) {
                    self.consumer.unassign(&name);
                    self.stages.insert(name, Stage::OutOfRange(offset));
                    self.next_attempt = Instant::now();
                }
                return Ok(Some(Vec::new()));
            }
            fetched => fetched?,
        };
        fetched.retain(|it| self.end(&it.partition).is_none_or(|end| it.start_offset < end));
        let unreadable = self.consumer.unreadable().map(|(name, offset)| {
            let advice = format!("see \"ottla why topic {}\"", name.topic);
            format!("{name} at offset {offset}, which its broker cannot read ({advice})")
        });
        self.has_spoken |= unreadable.is_some();
        self.storage_notices.update(unreadable.clone());
        if !fetched.is_empty() {
            (self.last_record, self.has_spoken) = (Instant::now(), true);
        } else if self.last_record.elapsed() >= idle_timeout {
            if let Some(unreadable) = unreadable {
                bail!("gave up waiting for {unreadable}");
            }
            return Ok(None);
        } else if !self.has_spoken && !self.is_empty() && self.last_record.elapsed() >= SILENCE_MAX
        {
            self.has_spoken = true;
            announce(match self.reading.start {
                Start::At(Position::Latest) => "new records (--from-beginning reads older ones)",
                _ => "records",
            });
        }
        Ok(Some(fetched))
    }

    fn stop_at_ends(&mut self) {
        for (name, end) in &self.ends {
            if self.consumer.position(name).is_some_and(|position| position >= *end) {
                self.consumer.unassign(name);
                self.stages.insert(name.clone(), Stage::AtEnd);
            }
        }
    }

    /// Starts the partitions that can be started, and returns the errors of the others.
    async fn start(&mut self) -> anyhow::Result<Vec<ClientError>> {
        let is_due = |stage: &Stage| matches!(stage, Stage::Starting(_) | Stage::OutOfRange(_));
        let due = self.stages.iter().filter(|(_, stage)| is_due(stage));
        let mut lookup = Lookup {
            cluster: self.cluster,
            reading: self.reading,
            names: due.map(|(name, _)| name.clone()).collect(),
            failures: Vec::new(),
        };
        // Before the times: a record that arrives in between must not be skipped.
        let lasts = lookup.at(LATEST_TIMESTAMP).await;
        let firsts = lookup.at(EARLIEST_TIMESTAMP).await;
        let timed = match (self.reading.start, self.reading.reset) {
            (Start::At(Position::Timestamp(time)), _)
            | (_, Reset::To(Position::Timestamp(time))) => lookup.at(time).await,
            _ => BTreeMap::new(),
        };
        let ends = match self.reading.end {
            Some(time @ 0..) => lookup.at(time).await,
            _ => BTreeMap::new(),
        };
        for name in lookup.names {
            let last = lasts.get(&name).copied().unwrap_or(0);
            let of = |offsets: &BTreeMap<_, i64>| offsets.get(&name).copied().unwrap_or(last);
            let known = Known { first: of(&firsts), last, timed: of(&timed) };
            if self.reading.end.is_some() {
                self.ends.entry(name.clone()).or_insert(of(&ends).min(last));
            }
            let offset = self.start_offset(&name, known).await?;
            if (known.first..=known.last).contains(&offset) {
                self.starts.insert(name.clone(), offset);
            }
            self.consumer.assign(name.clone(), Position::Offset(offset));
            self.stages.insert(name, Stage::Fetching);
        }
        Ok(lookup.failures)
    }

    async fn start_offset(&mut self, name: &TopicPartition, known: Known) -> anyhow::Result<i64> {
        let Known { first, last, .. } = known;
        let refused = match self.stages.get(name).copied() {
            Some(Stage::Starting(Start::At(Position::Latest))) => {
                return Ok(*self.first_latest.entry(name.clone()).or_insert(last));
            }
            Some(Stage::Starting(Start::At(position))) => return Ok(known.offset(position)),
            Some(Stage::Starting(Start::Last(count))) => {
                let range = first..self.end(name).unwrap_or(last);
                let isolation = self.reading.isolation;
                let start =
                    record_offsets::start_of_last(self.cluster, name, range, count, isolation);
                return Ok(start.await?);
            }
            Some(Stage::OutOfRange(offset)) => offset,
            _ => bail!("{name} has no committed offset, and auto.offset.reset is none"),
        };
        let problem =
            format!("{name} has no offset {refused}: it starts at {first} and ends at {last}");
        let offset = match self.reading.reset {
            Reset::Nearest => refused.min(last).max(first),
            Reset::To(position) => known.offset(position),
            Reset::Fail => bail!("{problem}, and auto.offset.reset is none"),
        };
        let effect = match refused < first {
            true => format!("skips up to {}", count_of(offset - refused, "record")),
            false => format!("repeats up to {}", count_of(last - offset, "record")),
        };
        let effect = if refused >= first && offset == last { "is the end" } else { &effect };
        eprintln!("Warning: {problem}; continuing at {offset}, which {effect}");
        Ok(offset)
    }

    /// Names what keeps partitions from being read. Reading up to an end gives up after a while.
    fn report(&mut self, mut failures: Vec<ClientError>) -> anyhow::Result<()> {
        let metadata = self.cluster.metadata();
        failures.extend(self.consumer.assignment().filter_map(|name| {
            match metadata.topic(&name.topic) {
                Some(topic) => topic.leader(name.partition).err(),
                None => Some(ClientError::UnknownTopic { topic: name.topic.to_string() }),
            }
        }));
        // The broker that was asked may not know a new topic or partition yet.
        let may_pass = |error: &ClientError| {
            error.is_retriable()
                || matches!(
                    error,
                    ClientError::UnknownTopic { .. } | ClientError::UnknownPartition { .. }
                )
        };
        if let Some(error) = failures.iter().find(|error| !may_pass(error)) {
            return Err(error.clone().into());
        }
        let Some(error) = failures.first() else {
            self.failing_since = None;
            self.notices.update(None);
            return Ok(());
        };
        let lasted = self.failing_since.get_or_insert_with(Instant::now).elapsed();
        let limit = Duration::from_millis(self.cluster.options().api_timeout_ms);
        let unfinished = self.stages.values().filter(|stage| **stage != Stage::AtEnd).count();
        let what = format!("{} of {} partitions", failures.len(), self.stages.len());
        if self.reading.end.is_some() && lasted >= limit && unfinished <= failures.len() {
            bail!("cannot read {what}: {error}");
        }
        if lasted >= RETRY_PAUSE {
            self.has_spoken = true;
            self.notices.update(Some(format!("{what}: {error}")));
        }
        Ok(())
    }
}

/// Offsets of one partition.
#[derive(Clone, Copy)]
struct Known {
    first: i64,
    /// The end.
    last: i64,
    /// The offset for the time to start at or to reset to.
    timed: i64,
}

impl Known {
    fn offset(self, position: Position) -> i64 {
        match position {
            Position::Earliest => self.first,
            Position::Latest => self.last,
            Position::Timestamp(_) => self.timed,
            Position::Offset(offset) => offset,
        }
    }
}

/// Asks for offsets of the partitions that have not failed so far.
struct Lookup<'a> {
    cluster: &'a Cluster,
    reading: &'a Reading,
    names: Vec<TopicPartition>,
    failures: Vec<ClientError>,
}

impl Lookup<'_> {
    async fn at(&mut self, timestamp: i64) -> BTreeMap<TopicPartition, i64> {
        let (cluster, isolation) = (self.cluster, self.reading.isolation);
        let listing =
            record_offsets::list(cluster, &self.names, timestamp, isolation, ANSWER_TIMEOUT).await;
        let failed: BTreeMap<_, _> = listing.failures.into_iter().collect();
        self.names.retain(|name| !failed.contains_key(name));
        self.failures.extend(failed.into_values());
        listing.offsets
    }
}
