//! `ottla cluster health`: prints what is wrong with a cluster, and says so in the exit code.

use std::time::Duration;

use clap::Args;
use ottla_cli_records::waiting::announced;
use ottla_client::admin::Admin;
use ottla_client::units;
use ottla_common::net::await_lookups;
use ottla_common::quantities::count_of;
use ottla_common::text::with_causes;
use ottla_operations::health::{
    ANSWER_TIMEOUT, HealthProblem, HealthReport, bucket_warnings, coordinator_problems,
    group_warnings,
};
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use crate::context::Context;
use crate::output::{Color, Misuse, Output, client_error, paint, printable};

/// How many problems are printed for people.
const PRINTED_MAX: usize = 20;
const CHECK_PAUSE: Duration = Duration::from_secs(1);
const WAITING_BROKERS: &str = " (if brokers run but do not serve, \"ottla coordinator status\" may \
                               say what they wait for)";

#[derive(Args, Debug)]
pub(crate) struct HealthArguments {
    /// Wait until the cluster is healthy, also if no broker is running yet.
    #[arg(long)]
    wait: bool,
    /// With --wait: fail after this time.
    #[arg(long, value_name = "DURATION", default_value = "10m", requires = "wait")]
    #[arg(value_parser = units::duration_ms)]
    timeout: u64,
    /// Expect this many brokers. Without it, a stopped broker that has no replicas is not missed.
    #[arg(long, value_name = "COUNT")]
    brokers: Option<usize>,
    /// Expect all coordinators to work too, as before stopping one. Without it, a coordinator that
    /// is down is a warning.
    #[arg(long)]
    ensemble: bool,
}

pub(crate) async fn run(context: &Context, arguments: &HealthArguments) -> anyhow::Result<()> {
    let (began, limit) = (Instant::now(), Duration::from_millis(arguments.timeout));
    let (mut admin, mut awaited) = (None, String::new());
    loop {
        let check = check(context, &mut admin, arguments.brokers.unwrap_or(0));
        let mut report = announced(|| "all brokers to answer".to_owned(), check).await?;
        let is_last = !arguments.wait || began.elapsed() >= limit;
        let mut warnings = match &admin {
            Some(admin) if report.problems.is_empty() || is_last && report.brokers > 0 => {
                let asking = coordinator_problems(admin);
                announced(|| "the coordinators to answer".to_owned(), asking).await
            }
            _ if is_last => vec![HealthProblem::CoordinatorsUnknown],
            _ => Vec::new(),
        };
        if arguments.ensemble && report.brokers > 0 {
            report.problems.append(&mut warnings);
        }
        if let Some(admin) = &admin
            && (report.problems.is_empty() || is_last && report.brokers > 0)
        {
            let (of_groups, of_bucket) =
                tokio::join!(group_warnings(admin), bucket_warnings(admin));
            let is_of_bucket = |each: &_| matches!(each, HealthProblem::BucketUnreadable { .. });
            if !report.problems.iter().any(is_of_bucket) {
                warnings.extend(of_bucket);
            }
            warnings.extend(of_groups);
        }
        warnings.append(&mut report.warnings);
        let Some(first) = report.problems.first() else {
            return print(context.output, &report, &warnings);
        };
        if is_last {
            // A reader that has left, such as `head`, must not turn this into a success.
            let _ = print(context.output, &report, &warnings);
            let waited = format!(" after {} s", began.elapsed().as_secs());
            let waited = if arguments.wait { waited.as_str() } else { "" };
            let advice = if report.brokers == 0 { WAITING_BROKERS } else { "" };
            anyhow::bail!("the cluster is not healthy{waited}{advice}");
        }
        let waiting = match report.problems.len() - 1 {
            0 => first.to_string(),
            more => format!("{first}, and {}", count_of(more, "more problem")),
        };
        if waiting != awaited {
            eprintln!("Waiting: {}", printable(&waiting));
            awaited = waiting;
        }
        sleep(CHECK_PAUSE).await;
    }
}

/// Connects if `admin` is empty. Fails only for what waiting cannot cure, such as a wrong password.
async fn check(
    context: &Context,
    admin: &mut Option<Admin>,
    brokers: usize,
) -> anyhow::Result<HealthReport> {
    let is_final = |error: &anyhow::Error| {
        error.is::<Misuse>() || client_error(error).is_some_and(|error| !error.is_retriable())
    };
    if admin.is_none() {
        await_lookups(&context.bootstrap_servers).await;
    }
    let admin = match admin {
        Some(admin) => admin,
        None => match timeout(ANSWER_TIMEOUT, context.admin()).await {
            Ok(Ok(connected)) => admin.insert(connected),
            Ok(Err(error)) if is_final(&error) => return Err(error),
            Ok(Err(error)) => return Ok(HealthReport::unreachable(with_causes(&*error))),
            Err(_) => return Ok(HealthReport::unreachable("no broker answers".to_owned())),
        },
    };
    admin.cluster().await_lookups().await;
    Ok(HealthReport::read(admin, brokers).await)
}

fn print(output: Output, report: &HealthReport, warnings: &[HealthProblem]) -> anyhow::Result<()> {
    let HealthReport { brokers, partitions, problems, .. } = report;
    if output.json {
        let object =
            |each: &HealthProblem| json!({ "kind": each.kind(), "text": each.to_string() });
        return output.value(&json!({
            "healthy": problems.is_empty(),
            "brokers": brokers,
            "partitions": partitions,
            "problems": problems.iter().map(object).collect::<Vec<_>>(),
            "warnings": warnings.iter().map(object).collect::<Vec<_>>(),
        }));
    }
    // Unlike an empty list in JSON, the text claims nothing about the coordinators.
    let mut shown = warnings.iter().filter(|each| **each != HealthProblem::CoordinatorsUnknown);
    for warning in shown.by_ref().take(PRINTED_MAX) {
        let advice = match warning {
            HealthProblem::Retention(_)
            | HealthProblem::LossesUnknown
            | HealthProblem::Misplacement(_)
            | HealthProblem::Bucket(_) => "",
            _ => "; stop no other coordinator",
        };
        eprintln!("Warning: {}{advice}", printable(&warning.to_string()));
    }
    if let more @ 1.. = shown.count() {
        eprintln!("and {} (--json lists all)", count_of(more, "more warning"));
    }
    if problems.is_empty() {
        let (brokers, partitions) =
            (count_of(*brokers, "broker"), count_of(*partitions, "partition"));
        let healthy = paint(Color::Green, "Healthy");
        return output.line(format_args!("{healthy}: {brokers}, {partitions}, all in sync"));
    }
    for problem in problems.iter().take(PRINTED_MAX) {
        output.line(printable(&problem.to_string()))?;
    }
    match problems.len().saturating_sub(PRINTED_MAX) {
        0 => Ok(()),
        more => output.line(format_args!("and {more} more (--json lists all)")),
    }
}
