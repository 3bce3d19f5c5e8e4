//! `ottla mirror promote`, `failover` and `recopy`: the commands that decide about records.

use std::time::Duration;

use clap::Args;
use ottla_cli_records::waiting::announced;
use ottla_client::admin::Admin;
use ottla_client::units::duration_ms;
use ottla_common::mirror::requests::{MirrorReply, MirrorRequest, PromoteLimits};
use ottla_common::mirror::status::{MirrorPartitionStatus, OpenedTopic};
use ottla_common::quantities::{count_of, duration_text};
use ottla_common::shutdown::signalled;
use ottla_operations::mirror::{LinkComparison, NextStep, stop_sentences};
use serde_json::{Value, json};

use super::check::{PATIENCE, settled, summary};
use super::report::{
    advise, advise_to_watch, chosen, link, print_step, some_of, warn_of, without_lag,
};
use crate::context::Context;
use crate::output::{Interrupted, Output, confirm, printable};

/// A source that has answered within this time is probably still running.
const RECENT_MS: u64 = 5_000;

/// The least time that a promotion gets to see again that a ready mirror is close behind.
const READY_WAIT_MIN_MS: u32 = 2_000;

/// How long a failover that does not ask waits for the status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// Flags of `ottla mirror promote`.
#[derive(Args, Debug)]
pub(crate) struct PromoteArguments {
    /// The mirror.
    mirror: String,
    /// The topics, which are opened together or not at all [default: all]
    topics: Vec<String>,
    /// How long to wait for the mirror to catch up, and for the source's producers to stop.
    #[arg(long, value_name = "TIME", default_value = "15s", value_parser = limit_ms)]
    wait: u32,
    /// For how long no producer may have written to the source directly.
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = limit_ms)]
    quiet_for: u32,
    /// How long writes may be held; after that the promotion is rolled back.
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = limit_ms)]
    max_pause: u32,
    /// Do not ask for confirmation when groups, permissions, configs or old records differ from the
    /// source or cannot be compared.
    #[arg(short, long)]
    yes: bool,
}

/// Flags of `ottla mirror failover`.
#[derive(Args, Debug)]
pub(crate) struct FailoverArguments {
    /// The mirror.
    mirror: String,
    /// The topics [default: all]
    topics: Vec<String>,
    /// Only say what may be missing.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask.
    #[arg(short, long, conflicts_with = "dry_run")]
    yes: bool,
}

/// Flags of `ottla mirror recopy`.
#[derive(Args, Debug)]
pub(crate) struct RecopyArguments {
    /// The mirror.
    mirror: String,
    /// The topics [default: all that have stopped partitions]
    topics: Vec<String>,
    /// Delete the copies of the topics for good, and copy them from their start.
    #[arg(long, requires = "topics")]
    from_start: bool,
    /// Do not ask.
    #[arg(short, long)]
    yes: bool,
}

fn limit_ms(text: &str) -> Result<u32, String> {
    duration_ms(text)?.try_into().map_err(|_| "expected at most 49d".to_owned())
}

pub(super) async fn promote(context: &Context, arguments: PromoteArguments) -> anyhow::Result<()> {
    let PromoteArguments { mirror: name, topics, wait, quiet_for, max_pause, yes } = arguments;
    let (admin, output) = (context.admin().await?, context.output);
    let mut limits = PromoteLimits { wait_ms: wait, quiet_ms: quiet_for, pause_ms: max_pause };
    let subject = || "the mirror to catch up, and the source's producers to stop".to_owned();
    match announced(subject, admin.await_promotable(&name, &topics, limits)).await? {
        true => limits.wait_ms = wait.min(max_pause.max(READY_WAIT_MIN_MS)),
        false => {
            eprintln!("Warning: with brokers of this version, Ctrl-C does not cancel a promotion")
        }
    }
    if !yes {
        confirm_doubts(&admin, &name, &topics).await?;
    }
    let request = MirrorRequest::Promote { name: name.clone(), topics, limits };
    let reply = open(&admin, &name, &request).await?;
    if reply.opened.is_empty() && link(&admin, &name, false).await?.topics.is_empty() {
        anyhow::bail!("mirror {name} has no topics, so nothing was promoted");
    }
    if output.json {
        let (topics, paused_ms) = (reply.opened, reply.paused_ms);
        let result = json!({ "mirror": name, "topics": topics, "paused_ms": paused_ms });
        output.outcome(Some(!topics.is_empty()), result, "")?;
        return advise(context, &admin, &name).await;
    }
    if reply.opened.is_empty() {
        output.line("No topic is left to promote")?;
    } else {
        output.line(format_args!(
            "Promoted {}: {}\nWrites were held for {}, and now stay in this cluster.",
            count_of(reply.opened.len(), "topic"),
            some_of(reply.opened.iter().map(|topic| &topic.name)),
            duration_text(reply.paused_ms)
        ))?;
    }
    print_repairs(output, &reply.opened)?;
    advise(context, &admin, &name).await
}

/// Asks if anything differs or is unknown on which the users of these topics may depend.
async fn confirm_doubts(admin: &Admin, name: &str, topics: &[String]) -> anyhow::Result<()> {
    let copies = chosen(&link(admin, name, false).await?, topics)?.into_iter();
    let names: Vec<String> = copies.filter(|it| it.state.is_copying()).map(|it| it.name).collect();
    if names.is_empty() {
        return Ok(());
    }
    let link = settled(admin, name, PATIENCE, &|it| it.doubts_about(&names)).await?;
    let comparison = LinkComparison::of(&link);
    let doubts = comparison.doubts_about(&names);
    if doubts.is_empty() {
        return Ok(());
    }
    warn_of(&doubts);
    confirm(&format!("It is not safe to move: {}. Promote anyway?", summary(&doubts)))
}

/// Sends a request that opens topics. The brokers finish it whether or not this command waits.
async fn open(admin: &Admin, name: &str, request: &MirrorRequest) -> anyhow::Result<MirrorReply> {
    let subject = || "the topics to open".to_owned();
    tokio::select! {
        reply = announced(subject, admin.change_mirror(request)) => Ok(reply?),
        Ok(()) = signalled() => {
            eprintln!(
                "Warning: the brokers may have begun to open the topics, which cannot be \
                 cancelled; see \"ottla mirror status {name}\""
            );
            Err(Interrupted.into())
        }
    }
}

pub(super) async fn failover(
    context: &Context,
    arguments: FailoverArguments,
) -> anyhow::Result<()> {
    let FailoverArguments { mirror: name, topics, dry_run, yes } = arguments;
    let (admin, output) = (context.admin().await?, context.output);
    if yes {
        // The failover ends the comparison, and must not wait for it.
        if let Ok(Ok(link)) = tokio::time::timeout(STATUS_TIMEOUT, link(&admin, &name, false)).await
        {
            warn_of(&without_lag(&LinkComparison::of(&link)));
        }
    } else {
        let link = link(&admin, &name, true).await?;
        let comparison = LinkComparison::of(&link);
        let closed = chosen(&link, &topics)?.into_iter().filter(|topic| !topic.state.is_open());
        let closed: Vec<OpenedTopic> = closed
            .map(|it| OpenedTopic {
                name: it.name,
                partitions: it.partitions,
                ..Default::default()
            })
            .collect();
        if !output.json {
            print_losses(output, &closed)?;
        } else if dry_run {
            let mismatches = &comparison.mismatches;
            output.value(&json!({ "mirror": name, "topics": closed, "mismatches": mismatches }))?;
        }
        warn_of(&without_lag(&comparison));
        // A promotion refuses a topic that has stopped.
        let has_stopped = chosen(&link, &topics)?.iter().any(|it| !stop_sentences(it).is_empty());
        let is_alive = !link.is_paused && link.source_silence_ms < RECENT_MS;
        let can_promote = is_alive && !has_stopped && !closed.is_empty();
        if can_promote {
            eprintln!(
                "Warning: the source still answers, and \"ottla mirror promote\" loses nothing"
            );
        }
        if dry_run {
            let (verb, text) = match can_promote {
                true => ("promote", "Nothing was changed. Open the topics with all their records."),
                false => (
                    "failover",
                    "Nothing was changed. Keep applications away from the source, and fail over.",
                ),
            };
            let command = format!("mirror {verb} {name} {}", topics.join(" ")).trim().to_owned();
            return print_step(context, &NextStep { text, command });
        }
        let count = count_of(closed.len(), "topic");
        confirm(&format!("End copying of {count} for good, and abort their open transactions?"))?;
    }
    let request = MirrorRequest::Failover { name: name.clone(), topics };
    let opened = open(&admin, &name, &request).await?.opened;
    if output.json {
        let result = json!({ "mirror": name, "topics": opened });
        return output.outcome(Some(!opened.is_empty()), result, "");
    }
    if opened.is_empty() {
        output.line("No topic is left to fail over")?;
    } else {
        let names = some_of(opened.iter().map(|topic| &topic.name));
        output.line(format_args!("Failed over {}: {names}\n", count_of(opened.len(), "topic")))?;
        print_losses(output, &opened)?;
        print_repairs(output, &opened)?;
    }
    advise(context, &admin, &name).await
}

/// Every partition, since each may lack what the source took after its last answer.
fn print_losses(output: Output, topics: &[OpenedTopic]) -> anyhow::Result<()> {
    let all = || topics.iter().flat_map(|topic| topic.partitions.iter().map(move |it| (topic, it)));
    let row = |(topic, it): (&OpenedTopic, &MirrorPartitionStatus)| -> [Value; 5] {
        let known = |value: Option<Value>| value.unwrap_or_else(|| "unknown".into());
        [
            format!("{}-{}", topic.name, it.partition).into(),
            known(it.leader.map(|_| it.end_offset.into())),
            known(it.source_end_offset.map(Value::from)),
            known(it.source_age_ms.map(|ms| format!("{} ago", duration_text(ms)).into())),
            known(it.lag().map(|lag| lag.saturating_add(it.deleted_offsets).into())),
        ]
    };
    output.rows(["partition", "copy ends", "source ended", "seen", "missing"], all().map(row))?;
    let deleted: u64 = all().map(|(_, it)| it.deleted_offsets).sum();
    let missing = all().filter_map(|(_, it)| it.lag()).fold(deleted, u64::saturating_add);
    output.line(format_args!("\nKnown to be missing: {}.", count_of(missing, "offset")))?;
    if deleted > 0 {
        let deleted = count_of(deleted, "old offset");
        output.line(format_args!("Among them: {deleted} that the copy has deleted."))?;
    }
    let gap = |it: &MirrorPartitionStatus| {
        u64::try_from(it.source_start_offset?.saturating_sub(it.end_offset)).ok()
    };
    let gone = all().filter_map(|(_, it)| gap(it)).fold(0, u64::saturating_add);
    if gone > 0 {
        let gone = count_of(gone, "offset");
        output.line(format_args!("Also missing: {gone} that the source has deleted uncopied."))?;
    }
    if let Some(age_ms) = all().filter_map(|(_, it)| it.source_age_ms).max() {
        let age = duration_text(age_ms);
        output.line(format_args!(
            "Also missing: all that the source took since it was seen, up to {age} ago."
        ))?;
    }
    match all().filter(|(_, it)| it.lag().is_none()).count() {
        0 => Ok(()),
        unknown => output.line(format_args!(
            "For {} the source's end is unknown: anything after the copy's end may be missing.",
            count_of(unknown, "partition")
        )),
    }
}

fn print_repairs(output: Output, topics: &[OpenedTopic]) -> anyhow::Result<()> {
    for OpenedTopic { name, aborted, clamped, .. } in topics {
        for it in aborted {
            output.line(format_args!(
                "Aborted the open transaction of producer {} in {name}-{}, from offset {}.",
                it.producer_id, it.partition, it.first_offset
            ))?;
            if !it.ended_in.is_empty() {
                let others = some_of(&it.ended_in);
                output.line(format_args!(
                    "  If it was committed, only its part in {others} is visible."
                ))?;
            }
        }
        for it in clamped {
            output.line(format_args!(
                "Set group {} back from offset {} to {} in {name}-{}.",
                printable(&it.group),
                it.from,
                it.to,
                it.partition
            ))?;
        }
    }
    Ok(())
}

pub(super) async fn recopy(context: &Context, arguments: RecopyArguments) -> anyhow::Result<()> {
    let RecopyArguments { mirror: name, topics, from_start, yes } = arguments;
    let (admin, output) = (context.admin().await?, context.output);
    let found = chosen(&link(&admin, &name, false).await?, &topics)?;
    let stops: Vec<String> = found.iter().flat_map(stop_sentences).collect();
    anyhow::ensure!(
        from_start || !stops.is_empty(),
        "no partition has stopped; --from-start copies a topic again anyway"
    );
    if !yes {
        stops.iter().for_each(|sentence| eprintln!("{sentence}"));
        confirm(&match from_start {
            true => format!(
                "Delete the copies of {} for good, with the offsets that groups have committed \
                 here and all records that the source no longer has?",
                some_of(&topics)
            ),
            false => "Move the records that contradict the source to the trash?".to_owned(),
        })?;
    }
    let request = MirrorRequest::Recopy { name: name.clone(), topics, from_start };
    let topics = admin.change_mirror(&request).await?.topics;
    if output.json {
        let result = json!({ "mirror": name, "topics": topics });
        return output.outcome(Some(!topics.is_empty()), result, "");
    }
    output.line(format_args!(
        "Copying {} again: {}",
        count_of(topics.len(), "topic"),
        some_of(&topics)
    ))?;
    advise_to_watch(context, &name)
}
