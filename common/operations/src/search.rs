//! Finds records in a topic, newest or oldest first or as they arrive. An empty filter lists them.
//!
//! A search proceeds in rounds. Each sends a fetch with the filter to the leaders of the partitions
//! whose hits are needed next ([`round`]), and applies the filter to what comes back: Ottla returns
//! little else than matches, and Kafka everything. Hits are merged by timestamp, and keep their
//! order within a partition.

mod cursor;
mod filter;
mod lane;
mod locate;
mod matching;
mod round;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_common::kafka_client::{ClientError, Connection};
use ottla_common::types::BrokerId;
use ottla_protocol::records::Record;
pub use ottla_search::FilterError;
use tokio::time::Instant;

use crate::registry::Decoder;
pub use cursor::Cursor;
pub use filter::Filter;
use lane::{Capacity, Lane};
use ottla_client::cluster::{Cluster, Isolation};

/// The hits that wait for their turn, in all partitions. As much again may be taken by hits that
/// exceed their partition's part. Of further ones only the offset is kept, and they are read again.
const HELD_BYTES_MAX: usize = 16 << 20;

/// Each partition may hold a hit of this size in any case: reading it again would cost too much.
const KEPT_HIT_BYTES_MAX: usize = 64 << 10;

/// The pause after a round that found nothing new, and the longest one within [`Search::next`].
const PAUSE: Duration = Duration::from_millis(200);

/// How often a live search looks for new partitions.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

const WARNINGS_MAX: usize = 20;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Order {
    #[default]
    NewestFirst,
    OldestFirst,
    /// Oldest first, and waits for more. Begins at the end, unless the cursor or the filter names
    /// a start.
    Live,
}

#[derive(Clone, Debug, Default)]
pub struct SearchOptions {
    pub topic: String,
    pub filter: Filter,
    pub order: Order,
    /// The most hits to return.
    pub limit: Option<u64>,
    pub isolation: Isolation,
    pub cursor: Option<Cursor>,
    /// Lets the filter see the fields of records that have a schema.
    pub decoder: Option<Decoder>,
}

#[derive(Clone, Debug)]
pub struct Hit {
    pub partition: i32,
    pub record: Record,
}

#[derive(Clone, Debug)]
pub enum SearchEvent {
    Hit(Hit),
    Progress(Progress),
    /// Something could not be searched. The search continues.
    Warning(String),
}

/// Offsets that a search from the oldest record on was asked for, and cannot read.
#[derive(Clone, Debug)]
pub(crate) struct Missed {
    pub partition: i32,
    pub offsets: Range<i64>,
    pub cause: MissCause,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MissCause {
    /// It begins at the first of the offsets. The others may hold committed records.
    OpenTransaction,
    /// Since the search began.
    Deleted,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Progress {
    pub hits: u64,
    pub offsets_searched: u64,
    pub offsets_total: u64,
    /// What the brokers have read.
    pub bytes_scanned: u64,
    pub bytes_received: u64,
    /// Whether brokers have applied the filter.
    pub in_broker: bool,
    pub used_index: bool,
    /// Whether all hits were returned, and nothing was left out.
    pub is_complete: bool,
}

/// Has its own connections, so that it delays no other request. Dropping it closes them, which ends
/// the work in the brokers.
pub struct Search {
    cluster: Cluster,
    options: SearchOptions,
    /// One for each partition that is searched.
    lanes: Vec<Lane>,
    /// How many partitions the topic is known to have.
    partitions: i32,
    connections: HashMap<BrokerId, Connection>,
    events: VecDeque<SearchEvent>,
    /// Without what the lanes know.
    progress: Progress,
    rounds: u64,
    not_before: Instant,
    refreshed_at: Instant,
    warnings: Vec<String>,
    /// Whether records were skipped because they could not be read or decoded.
    has_gaps: bool,
    missed: Vec<Missed>,
}

impl Search {
    /// Runs the first round, so that a missing topic or permission fails here.
    pub async fn start(cluster: &Cluster, options: SearchOptions) -> Result<Self, ClientError> {
        match cluster.refresh(&[&options.topic]).await {
            // A broker has just stopped; the next attempt goes to another one.
            Err(ClientError::Disconnected { .. }) => cluster.refresh(&[&options.topic]).await?,
            refreshed => refreshed?,
        };
        let count = cluster.topic(&options.topic).await?.partitions_count();
        let mut search = Self {
            cluster: cluster.clone(),
            options,
            lanes: Vec::new(),
            partitions: 0,
            connections: HashMap::new(),
            events: VecDeque::new(),
            progress: Progress::default(),
            rounds: 0,
            not_before: Instant::now(),
            refreshed_at: Instant::now(),
            warnings: Vec::new(),
            has_gaps: false,
            missed: Vec::new(),
        };
        search.add_partitions(count);
        if search.lanes.is_empty() && search.options.cursor.is_none() {
            search
                .warn(format!("the filter excludes every offset of partitions 0 to {}", count - 1));
        }
        search.round().await?;
        Ok(search)
    }

    /// `None` at the end or the limit. Returns after each round, if only with the progress. If the
    /// future is dropped, the search must be too.
    pub async fn next(&mut self) -> Result<Option<SearchEvent>, ClientError> {
        if let Some(event) = self.events.pop_front() {
            return Ok(Some(event));
        }
        if self.options.limit.is_some_and(|limit| self.progress.hits >= limit) {
            return Ok(None);
        }
        if let Some(hit) = self.take_hit().await? {
            self.progress.hits += 1;
            return Ok(Some(SearchEvent::Hit(hit)));
        }
        if !self.lanes.iter().any(Lane::is_searching) {
            return Ok(None);
        }
        tokio::time::sleep_until(self.not_before.min(Instant::now() + PAUSE)).await;
        if self.not_before <= Instant::now() {
            self.round().await?;
        }
        Ok(Some(SearchEvent::Progress(self.progress())))
    }

    pub fn filter(&self) -> &Filter {
        &self.options.filter
    }

    pub(crate) fn missed(&self) -> &[Missed] {
        &self.missed
    }

    /// Whether another hit is known without searching further.
    pub fn has_hit(&self) -> bool {
        self.ready_lane().is_some()
    }

    pub fn progress(&self) -> Progress {
        let offsets_searched = self.lanes.iter().map(Lane::offsets_searched).sum();
        let offsets_total = self.lanes.iter().map(Lane::offsets_total).sum();
        let is_complete =
            !self.has_gaps && self.lanes.iter().all(|lane| lane.resumption().is_none());
        Progress { offsets_searched, offsets_total, is_complete, ..self.progress }
    }

    /// About the memory of the hits that wait for their turn.
    pub fn held_bytes(&self) -> usize {
        self.lanes.iter().map(Lane::held_bytes).sum()
    }

    /// Where another search continues after the last hit that this one has returned. `None` if
    /// nothing is left.
    pub fn cursor(&self) -> Option<Cursor> {
        Cursor::of(self.lanes.iter().filter_map(|lane| Some((lane.partition, lane.resumption()?))))
    }

    /// The lane whose first hit comes next, as far as is known, and that hit's timestamp.
    fn first_hit(&self) -> Option<(usize, i64)> {
        let hits = self.lanes.iter().enumerate();
        let hits = hits.filter_map(|(index, lane)| Some((index, lane.next_timestamp()?)));
        match self.options.order {
            Order::NewestFirst => hits.max_by_key(|(_, timestamp)| *timestamp),
            Order::OldestFirst | Order::Live => hits.min_by_key(|(_, timestamp)| *timestamp),
        }
    }

    /// The lane with the next hit, unless another one has to be searched further first.
    fn ready_lane(&self) -> Option<usize> {
        let (index, timestamp) = self.first_hit()?;
        (!self.lanes.iter().any(|lane| lane.may_precede(timestamp))).then_some(index)
    }

    async fn take_hit(&mut self) -> Result<Option<Hit>, ClientError> {
        while let Some(lane) = self.ready_lane().and_then(|index| self.lanes.get_mut(index))
            && let Some(held) = lane.take_hit()
        {
            let partition = lane.partition;
            let record = match lane.forget_stub(held.offset) {
                true => {
                    read_again(&self.cluster, &self.options.topic, partition, held.offset).await?
                }
                false => Some(held),
            };
            // Retention or compaction may have removed it meanwhile.
            if let Some(record) = record {
                return Ok(Some(Hit { partition, record }));
            }
        }
        Ok(None)
    }

    fn add_partitions(&mut self, count: i32) {
        let SearchOptions { filter, order, cursor, limit, .. } = &self.options;
        let is_first = self.partitions == 0;
        let capacity = Capacity {
            bytes: HELD_BYTES_MAX / usize::try_from(count).unwrap_or(1).max(4),
            hits: limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX).max(1),
        };
        for partition in self.partitions..count {
            let mut offsets = filter.0.offsets(partition);
            match (cursor.as_ref().map(|cursor| cursor.offset(partition)), order) {
                (Some(Some(end)), Order::NewestFirst) => offsets.end = offsets.end.min(end),
                (Some(Some(start)), _) => offsets.start = offsets.start.max(start),
                (Some(None), Order::NewestFirst | Order::OldestFirst) => continue,
                _ => {}
            }
            let has_start =
                cursor.is_some() || offsets.start > i64::MIN || filter.since().is_some();
            if *order == Order::Live && is_first && !has_start {
                // A start beyond the end becomes the end.
                offsets.start = offsets.end.saturating_sub(1);
            }
            if !offsets.is_empty() {
                self.lanes.push(Lane::new(partition, offsets, *order, capacity));
            }
        }
        self.partitions = self.partitions.max(count);
    }

    fn warn(&mut self, warning: String) {
        if self.warnings.len() < WARNINGS_MAX && !self.warnings.contains(&warning) {
            self.warnings.push(warning.clone());
            self.events.push_back(SearchEvent::Warning(warning));
        }
    }
}

/// [`record`] for a search. It ends the recursion: a search of one partition keeps all its hits.
fn read_again<'a>(
    cluster: &'a Cluster,
    topic: &'a str,
    partition: i32,
    offset: i64,
) -> BoxFuture<'a, Result<Option<Record>, ClientError>> {
    Box::pin(record(cluster, topic, partition, offset))
}

/// The record at an offset, if it exists.
pub async fn record(
    cluster: &Cluster,
    topic: &str,
    partition: i32,
    offset: i64,
) -> Result<Option<Record>, ClientError> {
    let invalid = |reason| ClientError::InvalidBatch { topic: topic.to_owned(), partition, reason };
    let filter = Filter::parse(&format!("partition:{partition} offset:{offset}"), 0);
    let filter = filter.map_err(|error| invalid(error.message))?;
    let options = SearchOptions { topic: topic.to_owned(), filter, ..SearchOptions::default() };
    let mut search = Search::start(cluster, options).await?;
    cluster.topic(topic).await?.partition(partition)?;
    while let Some(event) = search.next().await? {
        if let SearchEvent::Hit(hit) = event {
            return Ok(Some(hit.record));
        }
    }
    search.warnings.pop().filter(|_| search.has_gaps).map(invalid).map_or(Ok(None), Err)
}
