//! `ottla why`: names the cause of a lag or an outage, with the evidence and the next step.

use std::time::Duration;

use clap::{Args, Subcommand};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use ottla_client::units::duration_ms;
use ottla_operations::why::{self, Answer, Finding, Subject, Verdict, WhyOptions};

use crate::context::Context;
use crate::output::{Color, Output, paint, printable};

/// Flags of `ottla why`.
#[derive(Args, Debug)]
pub(crate) struct WhyArguments {
    #[command(subcommand)]
    subject: WhySubject,
    /// How long a record may wait for its group before that counts as lag.
    #[arg(long, global = true, default_value = "1min", value_parser = duration_ms)]
    #[arg(value_name = "TIME")]
    patience: u64,
    /// How long to watch the offsets of a share group, or of any group if the brokers keep no
    /// history (Apache Kafka keeps none).
    #[arg(long, global = true, default_value = "6s", value_parser = duration_ms)]
    #[arg(value_name = "TIME")]
    watch: u64,
}

#[derive(Debug, Subcommand)]
enum WhySubject {
    /// Say why a group lags, or gets no tasks.
    Group {
        /// The group's ID.
        group: String,
    },
    /// Say why a topic cannot be written or read.
    Topic {
        /// The topic's name.
        topic: String,
    },
    /// Say why a client is refused or slow.
    Client {
        /// A client ID, a user or an IP address.
        client: String,
    },
    /// Say what is wrong with brokers, disks and partitions.
    Cluster,
}

pub(crate) async fn run(context: &Context, arguments: WhyArguments) -> anyhow::Result<()> {
    let subject = match arguments.subject {
        WhySubject::Group { group } => Subject::Group(group),
        WhySubject::Topic { topic } => Subject::Topic(topic),
        WhySubject::Client { client } => Subject::Client(client),
        WhySubject::Cluster => Subject::Cluster,
    };
    let options = WhyOptions {
        patience: Duration::from_millis(arguments.patience),
        watch: Duration::from_millis(arguments.watch),
        ..WhyOptions::default()
    };
    let admin = context.admin().await?;
    admin.cluster().await_lookups().await;
    let answer = why::explain(&admin, &subject, &options).await;
    if context.output.json { context.output.value(&answer) } else { print(context.output, &answer) }
}

fn print(output: Output, answer: &Answer) -> anyhow::Result<()> {
    let color = match answer.verdict {
        Verdict::Problem => Color::Red,
        Verdict::NothingWrong => Color::Green,
        Verdict::CannotTell => Color::Yellow,
    };
    output.line(paint(color, printable(&answer.finding.sentence)))?;
    print_details(output, &answer.finding, answer.at_ms)?;
    for finding in &answer.also {
        output
            .line(format_args!("\nAlso: {}", paint(Color::Bold, printable(&finding.sentence))))?;
        print_details(output, finding, answer.at_ms)?;
    }
    for (index, spot) in answer.blind_spots.iter().enumerate() {
        let gap = if index == 0 { "\n" } else { "" };
        output.line(format_args!("{gap}Note: {}", printable(spot)))?;
    }
    Ok(())
}

fn print_details(output: Output, finding: &Finding, now_ms: i64) -> anyhow::Result<()> {
    let times: Vec<String> =
        finding.evidence.iter().map(|it| time_text(it.at_ms, now_ms)).collect();
    let width = times.iter().map(String::len).max().unwrap_or(0);
    if !times.is_empty() {
        output.line("")?;
    }
    for (time, fact) in times.iter().zip(&finding.evidence) {
        let time = paint(Color::Dim, format!("{time:>width$}"));
        output.line(format_args!("  {time}  {}", printable(&fact.text)))?;
    }
    if let Some(next_step) = &finding.next_step {
        output.line(format_args!("\nNext: {}", printable(next_step)))?;
    }
    if let Some(command) = &finding.command {
        output.line(format_args!("  {}", printable(command)))?;
    }
    Ok(())
}

/// Local time, with the date unless it is today's.
fn time_text(at_ms: Option<i64>, now_ms: i64) -> String {
    let local =
        |ms| Some(Timestamp::from_millisecond(ms).ok()?.to_zoned_datetime(TimeZone::system()));
    match at_ms.and_then(local) {
        None => "now".to_owned(),
        Some(at) if local(now_ms).is_some_and(|now| now.date() == at.date()) => {
            at.strftime("%H:%M:%S").to_string()
        }
        Some(at) => at.strftime("%Y-%m-%d %H:%M:%S").to_string(),
    }
}
