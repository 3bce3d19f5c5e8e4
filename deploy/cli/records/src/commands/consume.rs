//! `ottla consume`: prints the records of topics.

mod backlog;
mod format;
mod group;
mod group_coordinator;
mod partitions;
mod pipe;
mod printer;
mod queue;
mod queue_start;
mod reading;
mod subscription;

use std::io::{BufWriter, IsTerminal, Write};
use std::time::Duration;

use clap::Args;
use ottla_client::cluster::{Cluster, Isolation, LATEST_TIMESTAMP};
use ottla_client::consumer::{FetchedPartition, Position};
use ottla_client::membership::GroupProtocol;
use ottla_client::share_consumer::Acknowledgement;
use ottla_client::units::duration_ms;
use ottla_protocol::records::RecordLimits;

use super::decoding::Decoding;
pub(crate) use super::decoding::Shown;
use super::encoding::{Encoding, encodings};
use crate::context::Context;
use crate::flag_values::time;
use crate::output::{misuse, printable, refuse};
use crate::registry::RegistryArguments;
use partitions::Partitions;
use subscription::Subscription;

pub(crate) use format::{Template, write_json};
pub(crate) use group::{GroupRole, read as read_as_member};
pub(crate) use queue::{QueueReading, read as read_queue};
pub(crate) use reading::{Reading, Reset, Start, Topics};

/// Flags of `ottla consume`.
#[derive(Args, Debug)]
pub struct ConsumeArguments {
    /// The topics. One that does not exist yet is waited for.
    #[arg(required = true)]
    topics: Vec<String>,
    /// Take the topics as regular expressions, which also match topics that are created later.
    #[arg(short, long, conflicts_with = "partition")]
    regex: bool,
    /// Only this partition; can be repeated.
    #[arg(short, long)]
    partition: Vec<i32>,
    /// Start at the first record.
    #[arg(short, long, group = "start")]
    from_beginning: bool,
    /// Where to start: earliest, latest, an offset, -N for the last N records of each partition, or
    /// a time as in --from [default: latest]
    #[arg(short, long, group = "start", allow_hyphen_values = true)]
    offset: Option<Start>,
    /// Start at a time: 2h (ago), yesterday, 2026-01-31, '2026-01-31 12:00' (local time),
    /// 2026-01-31T12:00:00Z, or @ with a Unix time in seconds or milliseconds.
    #[arg(
        long,
        alias = "since",
        value_name = "TIME",
        group = "start",
        allow_hyphen_values = true,
        value_parser = time
    )]
    from: Option<i64>,
    /// Stop before the first record of this time or later, or else at the present end. Without
    /// another start, reads from the beginning.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = time)]
    until: Option<i64>,
    /// Stop after this many records.
    #[arg(short = 'n', long)]
    max_records: Option<u64>,
    /// Stop at the end of the records that exist at the start.
    #[arg(short, long)]
    exit_at_end: bool,
    /// Stop when no record has arrived for this time, such as 500 or 10s.
    #[arg(long, alias = "timeout", value_name = "DURATION", value_parser = duration_ms)]
    timeout_ms: Option<u64>,
    /// Print the key before the value, with a tab between them.
    #[arg(short, long, conflicts_with = "format")]
    keys: bool,
    /// The format of a record: %t topic, %p partition, %o offset, %T timestamp, %k key, %s value,
    /// %h headers, %K key length, %S value length, %d delivery count (with --share), %% percent
    /// sign, \n, \t.
    #[arg(long, value_name = "TEXT")]
    format: Option<String>,
    /// How to print keys [default: text]
    #[arg(long, value_name = "ENCODING", value_parser = encodings())]
    key_encoding: Option<Encoding>,
    /// How to print values [default: text]
    #[arg(long, value_name = "ENCODING", value_parser = encodings())]
    value_encoding: Option<Encoding>,
    /// Print keys and values that have a schema as JSON, unless they have an encoding [default: on
    /// a terminal, or with --registry]
    #[arg(short, long)]
    decode: bool,
    /// Print their bytes, also on a terminal.
    #[arg(long, conflicts_with_all = ["decode", "registry"])]
    raw: bool,
    #[command(flatten)]
    registry: RegistryArguments,
    /// What to print for the value of a tombstone, and for a missing key [default: nothing]
    #[arg(long, value_name = "TEXT")]
    null: Option<String>,
    /// Join this consumer group, and commit the offsets of printed records. The start then applies
    /// to partitions without a committed offset only, and --exit-at-end to the partitions that this
    /// member is assigned. A member whose output is blocked leaves the group until it is read:
    /// after 10 s if a rebalance waits, and else after 5 minutes.
    #[arg(short, long, conflicts_with = "partition")]
    group: Option<String>,
    /// The group protocol, classic or consumer [default: the newest that the broker offers]
    #[arg(long, requires = "group")]
    protocol: Option<GroupProtocol>,
    /// Join this share group, which reads the topics as a queue: each record goes to one member,
    /// and is acknowledged once it is printed. The group's configs say where it starts.
    #[arg(long, value_name = "GROUP", conflicts_with_all = ["group", "partition", "regex"])]
    share: Option<String>,
    /// What to tell the share group about a printed record: accept, reject, or release. A release
    /// uses up one of the record's deliveries [default: accept]
    #[arg(long, value_name = "HOW")]
    acknowledge: Option<Acknowledgement>,
    /// Read only committed transactions (isolation.level=read_committed).
    #[arg(long)]
    committed: bool,
}

impl ConsumeArguments {
    fn template(&self, is_json: bool) -> anyhow::Result<Template> {
        for (flag, is_given) in [
            ("--format", self.format.is_some()),
            ("--key-encoding", self.key_encoding.is_some()),
            ("--value-encoding", self.value_encoding.is_some()),
            ("--null", self.null.is_some()),
        ] {
            let advice = "--json prints all parts of a record, and binary ones in base64";
            refuse(flag, is_given && is_json, advice)?;
        }
        let usual = if self.keys { "%k\\t%s\\n" } else { "%s\\n" };
        let mut template =
            Template::new(self.format.as_deref().unwrap_or(usual)).map_err(misuse)?;
        let is_unused = self.key_encoding.is_some() && !template.has_key();
        refuse("--key-encoding", is_unused, "print keys with --keys, or %k in --format")?;
        let is_unused = self.value_encoding.is_some() && !template.has_value();
        refuse("--value-encoding", is_unused, "--format has no %s")?;
        let is_unused = template.has_delivery_count() && self.share.is_none();
        refuse("%d in --format", is_unused, "only --share counts deliveries")?;
        template.key_encoding = self.key_encoding.unwrap_or_default();
        template.value_encoding = self.value_encoding.unwrap_or_default();
        template.null = self.null.clone().unwrap_or_default();
        Ok(template)
    }

    /// In rpk and kcat, `-f` names the format. Here the format would be taken for a topic.
    fn check_topics(&self) -> anyhow::Result<()> {
        let may_be_format = self.from_beginning && !self.regex;
        match self.topics.iter().find(|topic| may_be_format && topic.contains('%')) {
            Some(text) => Err(misuse(format!(
                "-f means --from-beginning; to set the format, write --format '{}'",
                printable(text)
            ))),
            None => Ok(()),
        }
    }

    /// Scripts get the bytes of records unless they ask for more.
    async fn decoding(&self, context: &Context, cluster: &Cluster) -> anyhow::Result<Decoding> {
        let keeps_bytes = [self.key_encoding.is_some(), self.value_encoding.is_some()];
        let wants_bytes = self.raw || keeps_bytes == [true; 2];
        let is_named = self.registry.registry.is_some();
        for (flag, is_given) in [("--registry", is_named), ("--decode", self.decode)] {
            refuse(flag, is_given && wants_bytes, "both the key and the value have an encoding")?;
        }
        let registry = if self.decode || is_named {
            Some(self.registry.require(context, Some(cluster)).await?)
        } else if !wants_bytes && std::io::stdout().is_terminal() {
            self.registry.find(context, Some(cluster)).await?
        } else {
            None
        };
        let mut decoding = Decoding::new(registry, context.output.json);
        decoding.keeps_bytes = keeps_bytes;
        Ok(decoding)
    }

    /// `None` without `--share`.
    fn queue_reading(&self) -> anyhow::Result<Option<QueueReading>> {
        let Some(group) = &self.share else { return Ok(None) };
        let start = "a new share group starts where its share.auto.offset.reset says (\"ottla \
                     configs set group\"), and \"ottla groups reset --share\" moves it";
        let end = "a queue has no end; --timeout-ms stops when it has nothing to deliver";
        let isolation = "set share.isolation.level=read_committed for the group";
        for (flag, is_given, advice) in [
            ("--from-beginning", self.from_beginning, start),
            ("--offset", self.offset.is_some(), start),
            ("--from", self.from.is_some(), start),
            ("--until", self.until.is_some(), end),
            ("--exit-at-end", self.exit_at_end, end),
            ("--committed", self.committed, isolation),
            ("--protocol", self.protocol.is_some(), "share groups have one protocol"),
        ] {
            refuse(flag, is_given, advice)?;
        }
        Ok(Some(QueueReading {
            acknowledgement: self.acknowledge.unwrap_or(Acknowledgement::Accept),
            // Small portions would return a released record again and again.
            follows_pipe: self.acknowledge != Some(Acknowledgement::Release) && pipe::is_stdout(),
            records_max: self.max_records,
            idle_timeout: self.timeout_ms.map(Duration::from_millis),
            ..QueueReading::new(group, self.topics.clone())
        }))
    }

    fn reading(&self) -> anyhow::Result<Reading> {
        let has_no_queue = self.acknowledge.is_some() && self.share.is_none();
        refuse("--acknowledge", has_no_queue, "only --share acknowledges records")?;
        let start = match (self.offset, self.from) {
            (Some(start), _) => start,
            (_, Some(time)) => Start::At(Position::Timestamp(time)),
            _ if self.from_beginning || self.until.is_some() => Start::At(Position::Earliest),
            _ => Start::At(Position::Latest),
        };
        if let (Start::At(Position::Timestamp(from)), Some(until)) = (start, self.until)
            && from > until
        {
            return Err(misuse("the start is later than --until"));
        }
        let topics = match self.regex {
            true => Topics::matching(&self.topics.join("|"))?,
            false => Topics::Named(self.topics.clone()),
        };
        // A committed offset beyond the end refers to records that are gone, and the records
        // now in the partition are unread.
        let reset = match (start, &self.group) {
            (Start::At(position @ (Position::Earliest | Position::Timestamp(_))), Some(_)) => {
                Reset::To(position)
            }
            _ => Reset::Nearest,
        };
        Ok(Reading {
            reset,
            partitions: self.partition.clone(),
            records_max: self.max_records,
            end: self.until.or(self.exit_at_end.then_some(LATEST_TIMESTAMP)),
            idle_timeout: self.timeout_ms.map(Duration::from_millis),
            isolation: match self.committed {
                true => Isolation::ReadCommitted,
                false => Isolation::ReadUncommitted,
            },
            ..Reading::new(topics, start)
        })
    }
}

/// How reading ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Finished {
    pub records: u64,
    /// Whether no record arrived in time.
    pub timed_out: bool,
}

/// Runs `ottla consume`.
pub(crate) async fn run(context: &Context, arguments: &ConsumeArguments) -> anyhow::Result<()> {
    arguments.check_topics()?;
    let template = arguments.template(context.output.json)?;
    let (queue, reading) = (arguments.queue_reading()?, arguments.reading()?);
    let cluster = context.cluster().await?;
    let decoding = arguments.decoding(context, &cluster).await?;
    let write = |to: &mut dyn Write, shown: &Shown<'_>| match context.output.json {
        true => write_json(to, shown),
        false => template.write(to, shown),
    };
    let write = |to: &mut dyn Write, shown: &Shown<'_>| decoding.write(to, shown, &write);
    let finished = match (queue, &arguments.group) {
        (Some(mut queue), _) => {
            queue.note_if_empty = queue_start::note(&cluster, &queue).await;
            read_queue(&cluster, &queue, write).await?
        }
        (None, Some(group)) => {
            let role = GroupRole::new(group, arguments.protocol);
            let role = GroupRole { follows_pipe: pipe::is_stdout(), ..role };
            read_as_member(&cluster, &reading, role, write).await?
        }
        (None, None) => read(&cluster, &reading, write).await?,
    };
    if let (true, Topics::Named(names)) = (finished.timed_out, &reading.topics) {
        // Fails if a topic has not appeared in time.
        for name in names {
            cluster.topic(name).await?;
        }
    }
    Ok(())
}

/// Reads records and prints each with `write`.
pub(crate) async fn read(
    cluster: &Cluster,
    reading: &Reading,
    write: impl FnMut(&mut dyn Write, &Shown<'_>) -> std::io::Result<()>,
) -> anyhow::Result<Finished> {
    let subscription = Subscription::open(cluster, reading).await?;
    tokio::select! {
        finished = read_all(cluster, reading, subscription, write) => finished,
        never = subscription::refresh(cluster, reading) => match never {},
    }
}

async fn read_all(
    cluster: &Cluster,
    reading: &Reading,
    mut subscription: Subscription<'_>,
    mut write: impl FnMut(&mut dyn Write, &Shown<'_>) -> std::io::Result<()>,
) -> anyhow::Result<Finished> {
    let mut partitions = Partitions::new(cluster, reading);
    for name in subscription.partitions() {
        partitions.add(name.clone(), reading.start);
    }
    let mut to = BufWriter::with_capacity(1 << 20, std::io::stdout().lock());
    let mut finished = Finished::default();
    let left_max = reading.records_max.unwrap_or(u64::MAX);
    while finished.records < left_max && !partitions.is_at_end() {
        for added in subscription.update() {
            partitions.remove(&added.name);
            partitions.add(added.name, reading.start.for_new_partition());
        }
        let Some(fetched) = partitions.poll().await? else {
            finished.timed_out = true;
            break;
        };
        for partition in &fetched {
            let (end, left) = (partitions.end(&partition.partition), left_max - finished.records);
            finished.records += print(partition, end, left, &mut to, &mut write)?;
        }
        to.flush()?;
    }
    Ok(finished)
}

/// Prints the records of a partition before `end`, at most `left`. Returns their number.
fn print(
    fetched: &FetchedPartition,
    end: Option<i64>,
    left: u64,
    to: &mut dyn Write,
    write: &mut impl FnMut(&mut dyn Write, &Shown<'_>) -> std::io::Result<()>,
) -> anyhow::Result<u64> {
    let mut printed = 0;
    for batch in &fetched.batches {
        let buffer = batch.record_buffer(RecordLimits::default())?;
        for record in buffer.views() {
            let record = record?;
            let is_past_end = end.is_some_and(|end| record.offset >= end);
            if record.offset < fetched.start_offset || is_past_end {
                continue;
            }
            if printed == left {
                return Ok(printed);
            }
            printed += 1;
            let (partition, batch) = (&fetched.partition, &batch.header);
            write(to, &Shown { partition, batch, record, delivery_count: None })?;
        }
    }
    Ok(printed)
}
