//! `ottla mirror status` and `list`.

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use clap::Args;
use ottla_cli_records::flag_values::interval_ms;
use ottla_cli_records::waiting::announced;
use ottla_client::admin::Admin;
use ottla_client::units::duration_ms;
use ottla_common::mirror::NameFilter;
use ottla_common::mirror::comparison::MirrorVerdict;
use ottla_common::mirror::status::{LinkStatus, MirrorTopicStatus};
use ottla_common::quantities::{count_of, count_text, duration_text, size_text};
use ottla_operations::mirror::{LinkComparison, NextStep, Phase, Progress, next_step};
use serde_json::{Value, json};

use super::check::{PATIENCE, print_mismatches, settled, summary};
use super::report::{command_line, link, print_step, some_of, without_lag};
use crate::context::Context;
use crate::keyboard::until_quit;
use crate::output::{Color, Output, paint};

const BAR_WIDTH: usize = 30;
/// How many rows of each kind a screen of --watch has.
const WATCHED_ROWS_MAX: usize = 12;
const WAIT_PAUSE: Duration = Duration::from_millis(200);

/// Flags of `ottla mirror status`.
#[derive(Args, Debug)]
pub(crate) struct MirrorStatusArguments {
    /// The mirror [default: all]
    mirror: Option<String>,
    /// Also show the offsets of each partition on both sides.
    #[arg(long)]
    partitions: bool,
    /// Show it again and again, until q is typed.
    #[arg(short, long)]
    watch: bool,
    /// The interval of --watch.
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = interval_ms)]
    #[arg(requires = "watch")]
    interval: u64,
    /// First wait until the mirror has caught up. Fails if it cannot, or is not safe to move.
    #[arg(long, requires = "mirror", conflicts_with = "watch")]
    wait: bool,
    /// Fail if --wait takes longer than this [default: no limit]
    #[arg(long, value_name = "TIME", requires = "wait", value_parser = duration_ms)]
    timeout: Option<u64>,
}

pub(super) async fn list(context: &Context) -> anyhow::Result<()> {
    let links = context.admin().await?.describe_mirrors(None, false).await?;
    if links.is_empty() {
        return print_none(context);
    }
    let row = |link: &LinkStatus| -> [Value; 7] {
        let progress = Progress::of_link(link);
        let phase = progress.phase;
        [
            link.name.as_str().into(),
            link.settings.bootstrap.clone().into(),
            if context.output.json { json!(phase) } else { phase.word().into() },
            link.topics.len().into(),
            progress.partitions.into(),
            progress.lag.into(),
            progress.verdict.word().into(),
        ]
    };
    let head = ["mirror", "source", "state", "topics", "partitions", "lag", "verdict"];
    context.output.rows(head, links.iter().map(row))
}

fn print_none(context: &Context) -> anyhow::Result<()> {
    context.output.remark("This cluster has no mirrors")?;
    let command = "mirror create NAME --from HOST:PORT".to_owned();
    print_step(context, &NextStep { text: "Copy another cluster into this one.", command })
}

pub(super) async fn run(
    context: &Context,
    arguments: &MirrorStatusArguments,
) -> anyhow::Result<()> {
    let admin = context.admin().await?;
    if arguments.watch {
        return until_quit(watch(context, &admin, arguments)).await;
    }
    let mut waited = Ok(());
    if let Some(name) = arguments.mirror.as_deref().filter(|_| arguments.wait) {
        let waiting = wait(&admin, name, arguments.timeout);
        waited = match announced(|| format!("mirror {name} to catch up"), waiting).await {
            Ok(Phase::CaughtUp) => check_caught_up(&admin, name).await,
            ended => ended.map(drop),
        };
    }
    let links = admin.describe_mirrors(arguments.mirror.as_deref(), arguments.partitions).await?;
    print_all(context, &links, usize::MAX)?;
    waited
}

async fn check_caught_up(admin: &Admin, name: &str) -> anyhow::Result<()> {
    let link = settled(admin, name, PATIENCE, &|it| it.doubts().collect()).await?;
    let comparison = LinkComparison::of(&link);
    let doubts = Vec::from_iter(comparison.doubts());
    anyhow::ensure!(doubts.is_empty(), "mirror {name} is not safe to move: {}", summary(&doubts));
    Ok(())
}

async fn wait(admin: &Admin, name: &str, timeout_ms: Option<u64>) -> anyhow::Result<Phase> {
    let began = Instant::now();
    loop {
        let expired_ms = timeout_ms.filter(|ms| began.elapsed() >= Duration::from_millis(*ms));
        match Progress::of_link(&link(admin, name, false).await?).phase {
            phase @ (Phase::CaughtUp | Phase::Promoted | Phase::FailedOver) => return Ok(phase),
            phase @ (Phase::Stopped | Phase::Paused) => {
                anyhow::bail!("mirror {name} cannot catch up: it is {}", phase.word());
            }
            phase => match expired_ms.map(duration_text) {
                Some(time) => {
                    anyhow::bail!(
                        "mirror {name} has not caught up in {time}: it is {}",
                        phase.word()
                    );
                }
                None => tokio::time::sleep(WAIT_PAUSE).await,
            },
        }
    }
}

async fn watch(
    context: &Context,
    admin: &Admin,
    arguments: &MirrorStatusArguments,
) -> anyhow::Result<()> {
    let output = context.output;
    let clears = !output.json && std::io::stdout().is_terminal();
    loop {
        let links =
            admin.describe_mirrors(arguments.mirror.as_deref(), arguments.partitions).await?;
        // Moves the cursor to the top left and clears the screen.
        output.remark(if clears { "\x1b[H\x1b[J" } else { "" })?;
        print_all(context, &links, if clears { WATCHED_ROWS_MAX } else { usize::MAX })?;
        if clears {
            output.line(paint(Color::Dim, "\nq quits"))?;
        }
        tokio::time::sleep(Duration::from_millis(arguments.interval)).await;
    }
}

fn print_all(context: &Context, links: &[LinkStatus], rows_max: usize) -> anyhow::Result<()> {
    let output = context.output;
    if links.is_empty() {
        return print_none(context);
    }
    for (number, link) in links.iter().enumerate() {
        let comparison = LinkComparison::of(link);
        if output.json {
            let mut object = serde_json::to_value(link)?;
            object["progress"] = json!(Progress::of_link(link));
            object["verdicts"] = json!(comparison.aspects);
            let step = next_step(link);
            object["next_step"] =
                json!({ "text": step.text, "command": command_line(context, &step) });
            output.value(&object)?;
            continue;
        }
        if number > 0 {
            output.line("")?;
        }
        print_head(output, link)?;
        print_topics(output, link, rows_max)?;
        print_users(output, link, rows_max)?;
        print_mismatches(output, &without_lag(&comparison), rows_max)?;
        print_step(context, &next_step(link))?;
    }
    Ok(())
}

fn bar(progress: &Progress) -> String {
    let filled = (progress.percent() / 100.0 * BAR_WIDTH as f64) as usize;
    format!("[{}{}]", "#".repeat(filled), "-".repeat(BAR_WIDTH.saturating_sub(filled)))
}

fn rate(progress: &Progress) -> String {
    format!("{}/s", size_text(progress.bytes_per_second as f64))
}

fn print_head(output: Output, link: &LinkStatus) -> anyhow::Result<()> {
    let (progress, settings) = (Progress::of_link(link), &link.settings);
    let (name, source) = (paint(Color::Bold, &link.name), some_of(&settings.bootstrap));
    let is_doubtful = progress.phase == Phase::CaughtUp && progress.verdict != MirrorVerdict::Equal;
    let doubt = if is_doubtful { " is not safe to move yet; its records" } else { "" };
    output.line(format_args!("Mirror {name} of {source}{doubt}: {}", progress.phase.word()))?;
    let mut figures = vec![format!("lag {}", count_text(progress.lag)), rate(&progress)];
    figures.extend(progress.time_left_ms.map(|ms| format!("{} left", duration_text(ms.max(1000)))));
    if progress.unknown_partitions > 0 {
        figures.push(format!("{} unknown", count_of(progress.unknown_partitions, "partition")));
    }
    if progress.phase == Phase::Unreachable {
        figures.push(format!("no answer for {}", duration_text(link.source_silence_ms)));
    }
    if progress.missing > 0 {
        let missing = count_of(progress.missing, "offset");
        figures.push(paint(Color::Red, format_args!("open topics lack {missing} of the source")));
    }
    output.line(format_args!(
        "{} {}%  {}",
        bar(&progress),
        progress.percent(),
        figures.join(", ")
    ))?;
    let patterns = |what: &str, filter: &NameFilter| {
        let mut text = format!("{what} {}", some_of(&filter.include));
        if !filter.exclude.is_empty() {
            text += &format!(" without {}", some_of(&filter.exclude));
        }
        (*filter != NameFilter::all()).then_some(text)
    };
    let writes = match progress.phase {
        Phase::Promoted | Phase::FailedOver => "all topics take writes",
        _ if settings.forwards => "forwards writes",
        _ => "refuses writes",
    };
    let shown = [
        settings.is_standby.then(|| "standby".to_owned()),
        Some(writes.to_owned()),
        settings.throttle.map(|rate| format!("throttle {}/s", size_text(rate as f64))),
        patterns("topics", &settings.topics),
        patterns("groups", &settings.groups),
        (!settings.copies_acls).then(|| "no ACLs".to_owned()),
        (!settings.copies_quotas).then(|| "no quotas".to_owned()),
    ];
    let shown: Vec<String> = shown.into_iter().flatten().collect();
    output.line(paint(Color::Dim, format_args!("Settings: {}", shown.join("; "))))
}

/// Those that need attention first.
fn print_topics(output: Output, link: &LinkStatus, rows_max: usize) -> anyhow::Result<()> {
    let mut all: Vec<_> = link.topics.iter().map(|it| (it, Progress::of_topic(link, it))).collect();
    all.sort_by_key(|(_, progress)| progress.phase);
    let row = |(topic, progress): &(&MirrorTopicStatus, Progress)| -> [Value; 7] {
        [
            topic.name.as_str().into(),
            progress.phase.word().into(),
            progress.partitions.into(),
            format!("{}%", progress.percent()).into(),
            topic.lag.into(),
            rate(progress).into(),
            progress.time_left_ms.map(|ms| duration_text(ms.max(1000))).into(),
        ]
    };
    let head = ["topic", "state", "partitions", "copied", "lag", "rate", "left"];
    print_table(output, head, all.iter().map(row).collect(), rows_max)?;
    let mut rows = Vec::new();
    for (topic, _) in &all {
        rows.extend(topic.partitions.iter().map(|it| -> [Value; 8] {
            [
                format!("{}-{}", topic.name, it.partition).into(),
                it.leader.map(|leader| leader.0).into(),
                it.leader.map(|_| it.start_offset).into(),
                it.leader.map(|_| it.end_offset).into(),
                it.source_start_offset.into(),
                it.source_end_offset.into(),
                it.lag().into(),
                it.cut.map(|cut| format!("{}..{}", cut.first_offset, cut.end_offset)).into(),
            ]
        }));
    }
    let head = ["partition", "leader", "start", "end", "source start", "source end", "lag", "cut"];
    print_table(output, head, rows, rows_max)
}

/// The producers and the groups that still use the source.
fn print_users(output: Output, link: &LinkStatus, rows_max: usize) -> anyhow::Result<()> {
    let mut producers: Vec<_> = (link.topics.iter())
        .flat_map(|topic| topic.direct_producers.iter().map(move |it| (topic, it)))
        .collect();
    producers.sort_by_key(|(_, producer)| producer.idle_ms / 10_000);
    let rows = producers.into_iter().map(|(topic, it)| -> [Value; 4] {
        let producer = match (it.producer_id, it.is_transactional) {
            (..0, _) => "not idempotent".to_owned(),
            (id, true) => format!("ID {id}, transactional"),
            (id, false) => format!("ID {id}"),
        };
        let last = format!("{} ago", duration_text(it.idle_ms));
        [producer.into(), topic.name.as_str().into(), it.records.into(), last.into()]
    });
    let head = ["producer at the source", "topic", "records", "last write"];
    print_table(output, head, rows.collect(), rows_max)?;
    if link.groups.is_empty() {
        return Ok(());
    }
    let age = link.offsets_age_ms.map(|ms| format!(", last {} ago", duration_text(ms)));
    let groups = count_of(link.groups.len(), "group");
    output.line(format_args!("\nOffsets of {groups} are copied{}.", age.unwrap_or_default()))?;
    for (place, is_here) in [("at the source", false), ("here", true)] {
        let groups = link.groups.iter();
        let groups = groups
            .filter(|it| if is_here { it.has_members_here } else { it.has_members_at_source });
        let names = some_of(groups.map(|group| &group.name));
        if !names.is_empty() {
            output.line(format_args!("With members {place}: {names}"))?;
        }
    }
    Ok(())
}

/// Prints nothing without rows.
fn print_table<const N: usize>(
    output: Output,
    head: [&str; N],
    rows: Vec<[Value; N]>,
    rows_max: usize,
) -> anyhow::Result<()> {
    let more = rows.len().saturating_sub(rows_max);
    if !rows.is_empty() {
        output.line("")?;
        output.rows(head, rows.into_iter().take(rows_max))?;
    }
    if more > 0 { output.line(paint(Color::Dim, format_args!("and {more} more"))) } else { Ok(()) }
}
