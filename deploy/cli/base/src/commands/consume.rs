//! `ottla consume`: prints the records of a topic.

mod format;
mod group;

use std::collections::BTreeMap;
use std::io::{BufWriter, Write};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use ottla_client::admin::Admin;
use ottla_client::cluster::{Cluster, Isolation};
use ottla_client::consumer::{Consumer, ConsumerOptions, FetchedPartition, OffsetReset, Position};
use ottla_client::membership::GroupProtocol;
use ottla_common::types::TopicPartition;
use ottla_protocol::record_batch::BatchHeader;
use ottla_protocol::records::{RecordLimits, RecordView};
use tokio::time::Instant;

use crate::context::Context;
use crate::output::misuse;

pub(crate) use format::Template;
pub(crate) use group::{GroupRole, read as read_as_member};

/// Flags of `ottla consume`.
#[derive(Args, Debug)]
pub struct ConsumeArguments {
    /// The topic.
    topic: String,
    /// Only this partition; can be repeated.
    #[arg(short, long)]
    partition: Vec<i32>,
    /// Start at the first record.
    #[arg(short, long, conflicts_with = "offset")]
    from_beginning: bool,
    /// Where to start: earliest, latest, an offset, -N for the last N records of each partition, or
    /// @MILLISECONDS since 1970 for a time.
    #[arg(short, long, default_value = "latest", allow_hyphen_values = true)]
    offset: Start,
    /// Stop after this many records.
    #[arg(short = 'n', long)]
    max_records: Option<u64>,
    /// Stop at the end of the records that exist at the start.
    #[arg(short, long)]
    exit_at_end: bool,
    /// Stop when no record has arrived for this time.
    #[arg(long, value_name = "MILLISECONDS")]
    timeout_ms: Option<u64>,
    /// Print the key before the value, with a tab between them.
    #[arg(short, long, conflicts_with = "format")]
    keys: bool,
    /// The format of a record: %t topic, %p partition, %o offset, %T timestamp, %k key, %s value,
    /// %h headers, %K key length, %S value length, %% percent sign, \n, \t.
    #[arg(long, value_name = "TEXT")]
    format: Option<String>,
    /// Join this consumer group, and commit the offsets of printed records. --from-beginning and
    /// --offset then apply to partitions without a committed offset only, and --exit-at-end to the
    /// partitions that this member is assigned.
    #[arg(short, long, conflicts_with = "partition")]
    group: Option<String>,
    /// The group protocol, classic or consumer [default: the newest that the broker offers]
    #[arg(long, requires = "group")]
    protocol: Option<GroupProtocol>,
    /// Read only committed transactions (isolation.level=read_committed).
    #[arg(long)]
    committed: bool,
}

/// Where to start in each partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Start {
    At(Position),
    /// This many records before the end.
    Last(i64),
}

impl std::str::FromStr for Start {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wanted = || "expected earliest, latest, an offset, -N or @MILLISECONDS".to_owned();
        let number = |text: &str| text.parse::<i64>().map_err(|_| wanted());
        match text {
            "earliest" | "beginning" => Ok(Self::At(Position::Earliest)),
            "latest" | "end" => Ok(Self::At(Position::Latest)),
            _ => match text.strip_prefix('@') {
                Some(time) => Ok(Self::At(Position::Timestamp(number(time)?))),
                None => match number(text)? {
                    last if last < 0 => Ok(Self::Last(last.saturating_neg())),
                    offset => Ok(Self::At(Position::Offset(offset))),
                },
            },
        }
    }
}

/// The default of Kafka's consumer.
pub(crate) const PARTITION_FETCH_BYTES: i32 = 1 << 20;

/// What to read and when to stop. Also used by the Kafka-compatible tools.
#[derive(Clone, Debug)]
pub(crate) struct Reading {
    pub topics: Vec<String>,
    /// Only these partitions; all if empty.
    pub partitions: Vec<i32>,
    pub start: Start,
    pub records_max: Option<u64>,
    /// Stop at the end of the records that exist at the start.
    pub exit_at_end: bool,
    /// Stop when no record has arrived for this time.
    pub idle_timeout: Option<Duration>,
    pub isolation: Isolation,
    /// The largest part of a partition in a fetch response.
    pub partition_fetch_bytes: i32,
}

impl Reading {
    fn consumer_options(&self) -> ConsumerOptions {
        ConsumerOptions {
            isolation: self.isolation,
            partition_fetch_bytes: self.partition_fetch_bytes,
            reset: OffsetReset::Earliest,
            ..ConsumerOptions::default()
        }
    }
}

/// How reading ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Finished {
    pub records: u64,
    /// Whether no record arrived in time.
    pub timed_out: bool,
    /// The time until the group had assigned partitions.
    pub join_time: Duration,
}

/// A record to print, with its partition and batch.
pub(crate) struct Shown<'a> {
    pub partition: &'a TopicPartition,
    pub batch: &'a BatchHeader,
    pub record: RecordView<'a>,
}

/// Runs `ottla consume`.
pub(crate) async fn run(context: &Context, arguments: &ConsumeArguments) -> anyhow::Result<()> {
    let template = match (&arguments.format, arguments.keys) {
        (Some(format), _) => Template::new(format).map_err(misuse)?,
        (None, true) => Template::new("%k\\t%s\\n").map_err(misuse)?,
        (None, false) => Template::values(),
    };
    let cluster = context.cluster().await?;
    let start =
        if arguments.from_beginning { Start::At(Position::Earliest) } else { arguments.offset };
    let reading = Reading {
        topics: vec![arguments.topic.clone()],
        partitions: arguments.partition.clone(),
        start,
        records_max: arguments.max_records,
        exit_at_end: arguments.exit_at_end,
        idle_timeout: arguments.timeout_ms.map(Duration::from_millis),
        isolation: if arguments.committed {
            Isolation::ReadCommitted
        } else {
            Isolation::ReadUncommitted
        },
        partition_fetch_bytes: PARTITION_FETCH_BYTES,
    };
    let write = |to: &mut dyn Write, shown: &Shown<'_>| match context.output.json {
        true => format::write_json(to, shown),
        false => template.write(to, shown),
    };
    match &arguments.group {
        Some(group) => {
            let role =
                GroupRole { group: group.clone(), protocol: arguments.protocol, instance_id: None };
            read_as_member(&cluster, &reading, role, write).await?;
        }
        None => {
            read(&cluster, &reading, write).await?;
        }
    }
    Ok(())
}

/// Reads records and prints each with `write`.
pub(crate) async fn read(
    cluster: &Cluster,
    reading: &Reading,
    mut write: impl FnMut(&mut dyn Write, &Shown<'_>) -> std::io::Result<()>,
) -> anyhow::Result<Finished> {
    let mut consumer = Consumer::new(cluster.clone(), reading.consumer_options());
    let partitions = partitions(cluster, reading).await?;
    let ends = begin(cluster, &mut consumer, reading, &partitions).await?;
    let mut to = BufWriter::with_capacity(1 << 20, std::io::stdout().lock());
    let mut finished = Finished::default();
    let left_max = reading.records_max.unwrap_or(u64::MAX);
    let mut last_record = Instant::now();
    while finished.records < left_max && !is_at_end(&consumer, &ends) {
        let fetched = consumer.poll(poll_timeout(reading, last_record)).await?;
        for partition in &fetched {
            let end = ends.get(&partition.partition).copied();
            let left = left_max - finished.records;
            finished.records += print(partition, end, left, &mut to, &mut write)?.0;
        }
        if !fetched.is_empty() {
            to.flush()?;
            last_record = Instant::now();
        } else if reading.idle_timeout.is_some_and(|limit| last_record.elapsed() >= limit) {
            finished.timed_out = true;
            break;
        }
    }
    to.flush()?;
    Ok(finished)
}

/// Prints the records of a partition before `end`, at most `left`. Returns their number and the
/// next offset.
fn print(
    fetched: &FetchedPartition,
    end: Option<i64>,
    left: u64,
    to: &mut dyn Write,
    write: &mut impl FnMut(&mut dyn Write, &Shown<'_>) -> std::io::Result<()>,
) -> anyhow::Result<(u64, i64)> {
    let mut printed = 0;
    let mut next = fetched.start_offset;
    for batch in &fetched.batches {
        let buffer = batch.record_buffer(RecordLimits::default())?;
        for record in buffer.views() {
            let record = record?;
            let is_past_end = end.is_some_and(|end| record.offset >= end);
            if record.offset < fetched.start_offset || is_past_end {
                continue;
            }
            if printed == left {
                return Ok((printed, next));
            }
            (printed, next) = (printed + 1, record.offset + 1);
            write(to, &Shown { partition: &fetched.partition, batch: &batch.header, record })?;
        }
    }
    Ok((printed, fetched.next_offset))
}

/// How long to wait for the next records.
fn poll_timeout(reading: &Reading, last_record: Instant) -> Duration {
    // Often enough to see that a partition without visible records is at its end.
    let usual = Duration::from_millis(100);
    match reading.idle_timeout {
        Some(limit) => limit.saturating_sub(last_record.elapsed()).min(usual),
        None => usual,
    }
}

async fn partitions(cluster: &Cluster, reading: &Reading) -> anyhow::Result<Vec<TopicPartition>> {
    let mut partitions = Vec::new();
    for name in &reading.topics {
        let topic = cluster.topic(name).await?;
        for &number in &reading.partitions {
            topic.partition(number)?;
        }
        let numbers = topic.partitions.iter().map(|partition| partition.partition);
        let wanted =
            numbers.filter(|n| reading.partitions.is_empty() || reading.partitions.contains(n));
        partitions
            .extend(wanted.map(|number| TopicPartition::new(Arc::clone(&topic.name), number)));
    }
    Ok(partitions)
}

/// Assigns the partitions. Returns their end offsets, if reading is to stop there.
async fn begin(
    cluster: &Cluster,
    consumer: &mut Consumer,
    reading: &Reading,
    partitions: &[TopicPartition],
) -> anyhow::Result<BTreeMap<TopicPartition, i64>> {
    if let (Start::At(position), false) = (reading.start, reading.exit_at_end) {
        for partition in partitions {
            consumer.assign(partition.clone(), position);
        }
        return Ok(BTreeMap::new());
    }
    let ends = offsets(cluster, partitions, LATEST, reading.isolation).await?;
    for (partition, offset) in starts(cluster, reading, partitions, &ends).await? {
        consumer.assign(partition, Position::Offset(offset));
    }
    Ok(if reading.exit_at_end { ends } else { BTreeMap::new() })
}

/// The offset at which reading starts in each partition. It must be known beforehand: an empty
/// partition is at its end although no fetch will ever return a record that says so.
async fn starts(
    cluster: &Cluster,
    reading: &Reading,
    partitions: &[TopicPartition],
    ends: &BTreeMap<TopicPartition, i64>,
) -> anyhow::Result<BTreeMap<TopicPartition, i64>> {
    let firsts = offsets(cluster, partitions, EARLIEST, reading.isolation).await?;
    let timed = match reading.start {
        Start::At(Position::Timestamp(time)) => {
            offsets(cluster, partitions, time, reading.isolation).await?
        }
        _ => BTreeMap::new(),
    };
    let start = |partition: &TopicPartition| {
        let at = |offsets: &BTreeMap<_, i64>| offsets.get(partition).copied();
        let (first, end) = (at(&firsts).unwrap_or(0), at(ends).unwrap_or(0));
        let offset = match reading.start {
            Start::At(Position::Earliest) => first,
            Start::At(Position::Latest) => end,
            Start::At(Position::Offset(offset)) => offset,
            Start::At(Position::Timestamp(_)) => at(&timed).unwrap_or(end),
            Start::Last(count) => end.saturating_sub(count),
        };
        (partition.clone(), offset.max(first))
    };
    Ok(partitions.iter().map(start).collect())
}

/// ListOffsets: the offset after the last record.
const LATEST: i64 = -1;
/// ListOffsets: the first offset.
const EARLIEST: i64 = -2;

/// The offsets that ListOffsets returns; a partition without records after `timestamp` has none.
pub(crate) async fn offsets(
    cluster: &Cluster,
    partitions: &[TopicPartition],
    timestamp: i64,
    isolation: Isolation,
) -> anyhow::Result<BTreeMap<TopicPartition, i64>> {
    let wanted: Vec<_> = partitions.iter().map(|each| (each.clone(), timestamp)).collect();
    let mut offsets = BTreeMap::new();
    let listed = Admin::new(cluster.clone()).list_offsets(&wanted, isolation).await;
    for (partition, listed) in listed {
        if let Some(offset) = listed?.offset {
            offsets.insert(partition, offset);
        }
    }
    Ok(offsets)
}

/// Whether every partition was read up to its end.
fn is_at_end(consumer: &Consumer, ends: &BTreeMap<TopicPartition, i64>) -> bool {
    let reached = |(partition, end): (&TopicPartition, &i64)| {
        consumer.position(partition).is_some_and(|position| position >= *end)
    };
    !ends.is_empty() && ends.iter().all(reached)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_is_a_word_an_offset_a_count_or_a_time() {
        let parse = |text: &str| text.parse::<Start>();
        assert_eq!(parse("beginning"), Ok(Start::At(Position::Earliest)));
        assert_eq!(parse("17"), Ok(Start::At(Position::Offset(17))));
        assert_eq!(parse("-5"), Ok(Start::Last(5)));
        assert_eq!(parse("@1700000000000"), Ok(Start::At(Position::Timestamp(1_700_000_000_000))));
        assert!(parse("soon").is_err());
    }
}
