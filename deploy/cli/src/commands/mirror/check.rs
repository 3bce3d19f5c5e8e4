//! `ottla mirror check`, and the same comparison for the commands that act on it.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use clap::Args;
use ottla_cli_records::waiting::announced;
use ottla_client::admin::Admin;
use ottla_client::units::duration_ms;
use ottla_common::mirror::comparison::{Aspect, MirrorVerdict, Mismatch};
use ottla_common::mirror::status::LinkStatus;
use ottla_operations::mirror::{LinkComparison, next_step};
use serde_json::{Value, json};

use super::report::{print_step, some_of};
use crate::context::Context;
use crate::output::{Color, Output, paint, printable};

/// How long a command waits for mismatches that may end by themselves, as after an election.
pub(super) const PATIENCE: Duration = Duration::from_secs(15);
const PAUSE: Duration = Duration::from_millis(300);

/// Flags of `ottla mirror check`.
#[derive(Args, Debug)]
pub(crate) struct CheckMirrorArguments {
    /// The mirror.
    mirror: String,
    /// How long to wait for what may end by itself, such as a lag.
    #[arg(long, value_name = "TIME", default_value = "15s", value_parser = duration_ms)]
    wait: u64,
}

pub(super) async fn run(context: &Context, arguments: &CheckMirrorArguments) -> anyhow::Result<()> {
    let (name, output, admin) = (&arguments.mirror, context.output, context.admin().await?);
    let patience = Duration::from_millis(arguments.wait);
    let link = settled(&admin, name, patience, &|it| it.mismatches.iter().collect()).await?;
    let comparison = LinkComparison::of(&link);
    if output.json {
        let mut object = serde_json::to_value(&comparison)?;
        object["mirror"] = json!(name);
        output.value(&object)?;
    } else {
        let source = some_of(&link.settings.bootstrap);
        output.line(format_args!("Mirror {name} of {source}, as far as its user can see:\n"))?;
        let rows = comparison.aspects.iter().map(|(aspect, verdict)| -> [Value; 2] {
            [aspect.word().into(), verdict.map_or("not copied", MirrorVerdict::word).into()]
        });
        output.rows(["what", "verdict"], rows)?;
        print_mismatches(output, &Vec::from_iter(&comparison.mismatches), usize::MAX)?;
    }
    print_step(context, &next_step(&link))?;
    anyhow::ensure!(!link.topics.is_empty(), "mirror {name} has no topics");
    let all = Vec::from_iter(&comparison.mismatches);
    anyhow::ensure!(all.is_empty(), "mirror {name} does not equal its source: {}", summary(&all));
    Ok(())
}

/// Chooses the mismatches that matter to a command.
type Concern<'a> = &'a (dyn for<'b> Fn(&'b LinkComparison) -> Vec<&'b Mismatch> + Sync);

/// The status after a new comparison. That is repeated while a mismatch of concern may yet end.
pub(super) async fn settled(
    admin: &Admin,
    name: &str,
    patience: Duration,
    concern: Concern<'_>,
) -> anyhow::Result<LinkStatus> {
    let (began, subject) = (Instant::now(), || "the comparison with the source".to_owned());
    announced(subject, async {
        loop {
            let link = admin.check_mirror(name).await?.into_iter().next();
            let link = link.with_context(|| format!("mirror {name} does not exist"))?;
            let may_change = concern(&LinkComparison::of(&link)).iter().any(|it| it.is_passing);
            if !may_change || began.elapsed() >= patience {
                return anyhow::Ok(link);
            }
            tokio::time::sleep(PAUSE).await;
        }
    })
    .await
}

/// `configs different, groups unknown`.
pub(super) fn summary(mismatches: &[&Mismatch]) -> String {
    let aspects = Aspect::CARRIED.into_iter().chain([Aspect::Link]);
    let words = aspects.filter_map(|aspect| {
        let verdict =
            mismatches.iter().filter(|it| it.aspect == aspect).map(|it| it.verdict).max()?;
        let what = if aspect == Aspect::Link { "the rest" } else { aspect.word() };
        Some(format!("{what} {}", verdict.word()))
    });
    words.collect::<Vec<_>>().join(", ")
}

/// Prints nothing without any.
pub(super) fn print_mismatches(
    output: Output,
    mismatches: &[&Mismatch],
    rows_max: usize,
) -> anyhow::Result<()> {
    for (index, it) in mismatches.iter().take(rows_max).enumerate() {
        let gap = if index == 0 { "\n" } else { "" };
        let (color, word) = match it.verdict {
            MirrorVerdict::Different => (Color::Red, "Different:"),
            _ => (Color::Yellow, "Unknown:"),
        };
        output.line(format_args!("{gap}{} {}", paint(color, word), printable(&it.reason)))?;
    }
    match mismatches.len().saturating_sub(rows_max) {
        0 => Ok(()),
        more => output.line(paint(Color::Dim, format_args!("and {more} more"))),
    }
}
