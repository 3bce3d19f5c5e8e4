//! `ottla topics scrub`: has all replicas of topics checked and repaired, and shows the progress.

use std::io::IsTerminal;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use ottla_client::admin::Admin;
use ottla_common::quantities::{count_of, size_text};
use ottla_common::text::printable;
use ottla_operations::scrub::{Scrub, ScrubStatus};
use tokio::time::{Instant, sleep};

use super::fail_if_any;
use crate::output::Output;

const POLL_PAUSE: Duration = Duration::from_millis(250);

/// The time between two lines of progress, where no bar can be drawn.
const LINE_PAUSE: Duration = Duration::from_secs(10);

pub(crate) async fn run(output: Output, admin: &Admin, topics: &[String]) -> anyhow::Result<()> {
    // A mistyped name must not show only after hours.
    for topic in topics {
        admin.cluster().topic(topic).await?;
    }
    let mut failures = Vec::new();
    for topic in topics {
        let status = follow(output, Scrub::of(admin.cluster(), topic).await?).await?;
        if output.json {
            output.value(&status)?;
        }
        output.remark(summary(&status))?;
        for problem in &status.problems {
            output.remark(format_args!("  {}", printable(problem)))?;
        }
        if !status.problems.is_empty() {
            failures.push(format!("{topic} has replicas that are damaged or unchecked"));
        }
    }
    fail_if_any(&failures)
}

async fn follow(output: Output, mut scrub: Scrub) -> anyhow::Result<ScrubStatus> {
    let has_bar = !output.json && std::io::stderr().is_terminal();
    let bar = if has_bar { ProgressBar::new(1) } else { ProgressBar::hidden() };
    bar.set_style(ProgressStyle::with_template("{bar:20} {msg}")?);
    let mut printed = Instant::now();
    loop {
        let status = scrub.poll().await;
        if status.is_finished {
            bar.finish_and_clear();
            return Ok(status);
        }
        let [checked, total] =
            [status.checked_bytes, status.total_bytes].map(|n| size_text(n as f64));
        let found = count_of(status.damaged_ranges, "damaged range");
        let text = format!("{}: {checked} of {total}, {found}", status.topic);
        if !has_bar && printed.elapsed() >= LINE_PAUSE {
            eprintln!("Scrubbing {text}");
            printed = Instant::now();
        }
        bar.set_length(status.total_bytes);
        bar.set_position(status.checked_bytes);
        bar.set_message(text);
        sleep(POLL_PAUSE).await;
    }
}

fn summary(status: &ScrubStatus) -> String {
    let mut results = Vec::new();
    if status.damaged_ranges > 0 {
        let verb = if status.problems.is_empty() { "repaired" } else { "found" };
        results.push(format!("{verb} {}", count_of(status.damaged_ranges, "damaged range")));
    }
    if status.rebuilt_indexes > 0 {
        let segments = count_of(status.rebuilt_indexes, "segment");
        results.push(format!("rebuilt the indexes of {segments}"));
    }
    results.push(match (status.problems.is_empty(), status.uncompared_bytes) {
        (false, _) => "problems remain".to_owned(),
        (true, 0) => "all replicas are intact".to_owned(),
        (true, bytes) => format!(
            "all checksums are right, but {} could not be compared with another replica",
            size_text(bytes as f64)
        ),
    });
    let checked = size_text(status.checked_bytes as f64);
    format!("Checked {checked} of {}: {}", status.topic, results.join("; "))
}
