//! `kafka-consumer-perf-test`.

use std::io::Write;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use clap::Parser;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use ottla_client::cluster::Cluster;
use ottla_client::consumer::Position;
use ottla_client::membership::GroupProtocol;
use ottla_client::units::duration_ms;

use super::{MEBIBYTE, METRICS_ADVICE, print};
use crate::commands::bench::{ConsumePlan, Counters, measurement, size, warn_if_unoptimized};
use crate::commands::consume::{GroupRole, Reading, Shown, Start, Topics, read, read_as_member};
use crate::kafka_tools::client_options::CommonArguments;
use crate::output::{misuse, refuse};
use crate::properties::Properties;
use crate::waiting::announced;

/// The patterns of Java's dates that are offered, each with its form for `strftime`.
const DATE_PATTERNS: [(&str, &str); 9] = [
    ("yyyy", "%Y"),
    ("yy", "%y"),
    ("MM", "%m"),
    ("dd", "%d"),
    ("HH", "%H"),
    ("mm", "%M"),
    ("ss", "%S"),
    ("SSS", "%3f"),
    ("Z", "%z"),
];

/// This tool is used to verify the consumer performance.
#[derive(Debug, Parser)]
#[command(name = "kafka-consumer-perf-test", version)]
pub(crate) struct ConsumerPerf {
    #[command(flatten)]
    common: CommonArguments,
    /// The topic to consume from.
    #[arg(long, required_unless_present = "include")]
    topic: Option<String>,
    /// Regular expression of the topics to consume from.
    #[arg(long, conflicts_with = "topic")]
    include: Option<String>,
    /// Start at the end, where the group has no committed offset.
    #[arg(long)]
    from_latest: bool,
    /// A property of the client, such as client.id.
    #[arg(long, value_name = "KEY=VALUE")]
    command_property: Vec<String>,
    /// Print a line for each reporting interval.
    #[arg(long)]
    show_detailed_stats: bool,
    /// The time between those lines, in milliseconds.
    #[arg(long, default_value_t = 5_000, value_parser = clap::value_parser!(u64).range(1..))]
    reporting_interval: u64,
    /// The format of times, as for Java's SimpleDateFormat.
    #[arg(long, default_value = "yyyy-MM-dd HH:mm:ss:SSS")]
    date_format: String,
    /// The number of records to consume.
    #[arg(long, required_unless_present = "messages")]
    num_records: Option<u64>,
    /// The old name of --num-records.
    #[arg(long, conflicts_with = "num_records")]
    messages: Option<u64>,
    /// The maximum amount of data to fetch from a single partition per request.
    #[arg(long, default_value_t = 1_048_576, value_parser = size)]
    fetch_size: usize,
    /// Skip printing the header for the stats.
    #[arg(long)]
    hide_header: bool,
    /// The maximum allowed time in milliseconds between returned records.
    #[arg(long, default_value_t = 10_000, value_parser = duration_ms)]
    timeout: u64,
    /// The group to consume in, from its committed offsets on. Without it all partitions are read
    /// from the beginning.
    #[arg(long)]
    group: Option<String>,
    /// Refused: the client has no metrics in Kafka's form.
    #[arg(long, hide = true)]
    print_metrics: bool,
}

/// What has been consumed at a time.
#[derive(Clone, Copy)]
struct Mark {
    at: Timestamp,
    records: u64,
    bytes: u64,
    join_time: Duration,
}

struct Measurement<'a> {
    arguments: &'a ConsumerPerf,
    counters: Arc<Counters>,
    join_time: Arc<OnceLock<Duration>>,
    date_format: String,
}

/// Runs `kafka-consumer-perf-test`.
pub(crate) async fn run(arguments: &ConsumerPerf) -> anyhow::Result<()> {
    refuse("--print-metrics", arguments.print_metrics, METRICS_ADVICE)?;
    let date_format = strftime_of(&arguments.date_format)?;
    warn_if_unoptimized();
    let file = arguments.common.command_config.as_deref();
    let properties = Properties::new(file, &arguments.command_property)?;
    let cluster = arguments.common.connect(&properties, &[]).await?;
    if !arguments.hide_header {
        let start =
            if arguments.show_detailed_stats { "time, threadId" } else { "start.time, end.time" };
        print(format_args!(
            "{start}, data.consumed.in.MB, MB.sec, data.consumed.in.nMsg, nMsg.sec, \
             rebalance.time.ms, fetch.time.ms, fetch.MB.sec, fetch.nMsg.sec"
        ))?;
    }
    let run =
        Measurement { arguments, counters: Arc::default(), join_time: Arc::default(), date_format };
    let wanted = arguments.num_records.or(arguments.messages).unwrap_or_default();
    let mut reported = run.mark();
    tokio::select! {
        done = run.consume(&cluster, wanted) => done?,
        failed = run.report(&mut reported), if arguments.show_detailed_stats => failed?,
    }
    let ended = run.mark();
    if ended.records < wanted {
        print(format_args!(
            "WARNING: Exiting before consuming the expected number of records: timeout ({} ms) \
             exceeded. You can use the --timeout option to increase the timeout.",
            arguments.timeout
        ))?;
    }
    run.print_line(reported, ended)
}

impl Measurement<'_> {
    fn mark(&self) -> Mark {
        Mark {
            at: Timestamp::now(),
            records: self.counters.records.load(Ordering::Relaxed),
            bytes: self.counters.bytes.load(Ordering::Relaxed),
            join_time: self.join_time.get().copied().unwrap_or_default(),
        }
    }

    async fn consume(&self, cluster: &Cluster, records: u64) -> anyhow::Result<()> {
        let ConsumerPerf { topic, include, group, from_latest, fetch_size, .. } = self.arguments;
        let idle_timeout = Duration::from_millis(self.arguments.timeout);
        if let (Some(topic), None, false) = (topic.clone(), group, from_latest) {
            let plan =
                ConsumePlan { topic, records, partition_fetch_bytes: *fetch_size, idle_timeout };
            return announced(measurement, plan.run(cluster, Arc::clone(&self.counters)))
                .await
                .map(drop);
        }
        let topics = match include {
            Some(pattern) => Topics::matching(pattern)?,
            None => Topics::Named(topic.iter().cloned().collect()),
        };
        let start = if *from_latest { Position::Latest } else { Position::Earliest };
        let reading = Reading {
            records_max: Some(records),
            idle_timeout: Some(idle_timeout),
            partition_fetch_bytes: i32::try_from(*fetch_size)?,
            ..Reading::new(topics, Start::At(start))
        };
        let count = |_: &mut dyn Write, shown: &Shown<'_>| {
            let size = |part: Option<&[u8]>| part.map_or(0, |part| part.len() as u64);
            self.counters.add(1, size(shown.record.key) + size(shown.record.value));
            Ok(())
        };
        let Some(group) = group else { return read(cluster, &reading, count).await.map(drop) };
        let role = GroupRole::new(group, Some(GroupProtocol::Classic));
        let role = GroupRole { join_time: Arc::clone(&self.join_time), ..role };
        read_as_member(cluster, &reading, role, count).await.map(drop)
    }

    /// Prints a line after each interval in which records have arrived, until that fails.
    async fn report(&self, reported: &mut Mark) -> anyhow::Result<()> {
        loop {
            tokio::time::sleep(Duration::from_millis(self.arguments.reporting_interval)).await;
            let mark = self.mark();
            if mark.records > reported.records {
                self.print_line(std::mem::replace(reported, mark), mark)?;
            }
        }
    }

    /// The totals at `to`, and the rates since `from`.
    fn print_line(&self, from: Mark, to: Mark) -> anyhow::Result<()> {
        let time = |at: Timestamp| {
            at.to_zoned_datetime(TimeZone::system()).strftime(&self.date_format).to_string()
        };
        let start = match self.arguments.show_detailed_stats {
            true => format!("{}, 0", time(to.at)),
            false => format!("{}, {}", time(from.at), time(to.at)),
        };
        let join_time = to.join_time - from.join_time;
        let seconds = to.at.duration_since(from.at).as_secs_f64().max(1e-3);
        let fetch_seconds = (seconds - join_time.as_secs_f64()).max(1e-3);
        let megabytes = (to.bytes - from.bytes) as f64 / MEBIBYTE;
        let count = (to.records - from.records) as f64;
        print(format_args!(
            "{start}, {:.4}, {:.4}, {}, {:.4}, {}, {:.0}, {:.4}, {:.4}",
            to.bytes as f64 / MEBIBYTE,
            megabytes / seconds,
            to.records,
            count / seconds,
            join_time.as_millis(),
            fetch_seconds * 1000.0,
            megabytes / fetch_seconds,
            count / fetch_seconds,
        ))
    }
}

/// Translates a pattern of Java's `SimpleDateFormat`.
fn strftime_of(pattern: &str) -> anyhow::Result<String> {
    let (mut format, mut is_quoted) = (String::new(), false);
    for run in Vec::from_iter(pattern.chars()).chunk_by(|a, b| a == b).map(String::from_iter) {
        if run.starts_with('\'') {
            is_quoted ^= run.len() % 2 == 1;
            format += &run[..run.len() / 2];
        } else if is_quoted || !run.starts_with(|c: char| c.is_ascii_alphabetic()) {
            format += &run.replace('%', "%%");
        } else {
            let offered = DATE_PATTERNS.map(|(java, _)| java).join(", ");
            let refusal = || misuse(format!("--date-format: {run} is not offered; {offered} are"));
            format += DATE_PATTERNS.iter().find(|(java, _)| *java == run).ok_or_else(refusal)?.1;
        }
    }
    Ok(format)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_date_format_is_translated_or_refused_by_name() {
        assert_eq!(
            strftime_of("yyyy-MM-dd'T'HH:mm:ss:SSS %''").unwrap(),
            "%Y-%m-%dT%H:%M:%S:%3f %%'"
        );
        assert!(strftime_of("EEE").unwrap_err().to_string().contains("EEE is not offered"));
    }
}
