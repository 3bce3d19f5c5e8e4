//! `ottla cluster drain`, `undrain` and `remove`.

use anyhow::ensure;
use ottla_cli_records::waiting::announced;
use ottla_client::admin::Admin;
use ottla_common::cluster_tree::Goal;
use ottla_common::coordination::client::Client;
use ottla_common::quantities::count_of;
use ottla_common::types::BrokerId;
use ottla_moves::requests::MoveRequest;
use ottla_operations::{drain, moves};
use serde_json::json;

use super::moves::{PlanWatch, until_reverted};
use crate::commands::coordinator;
use crate::context::Context;
use crate::output::{Interrupted, Output, printable};

/// Moves all replicas off a broker, and keeps new ones away.
pub(crate) async fn drain(
    context: &Context,
    broker: BrokerId,
    throttle: Option<u64>,
    waits: bool,
) -> anyhow::Result<()> {
    let admin = context.admin().await?;
    ensure_known(context, &admin, broker).await?;
    let had_cordon = ask_running(&admin, broker, drain::has_own_cordon(&admin, broker)).await?;
    let is_changed = match had_cordon {
        Some(false) => Some(true),
        Some(true) if !drain::has_replicas(&admin, broker).await? => Some(false),
        // A drain may be under way already.
        _ => None,
    };
    tokio::select! {
        left = move_replicas(context.output, &admin, broker, throttle, waits) => {
            let left = left?;
            let state = if left.is_some() { "draining" } else { "drained" };
            let replicas_left = left.unwrap_or(0);
            let row = json!({ "broker": broker.0, "state": state, "replicas_left": replicas_left });
            let message = format_args!("Nothing was changed: broker {broker} is drained already");
            match context.output.json || is_changed == Some(false) {
                true => context.output.outcome(is_changed, row, message),
                false => Ok(()),
            }
        }
        Ok(()) = tokio::signal::ctrl_c() => {
            eprintln!("The controller continues; \"ottla cluster undrain {broker}\" stops it");
            Err(Interrupted.into())
        }
    }
}

/// `None` if the broker is down, or does not answer the question.
async fn ask_running<E>(
    admin: &Admin,
    broker: BrokerId,
    question: impl Future<Output = Result<bool, E>>,
) -> anyhow::Result<Option<bool>> {
    Ok(if drain::is_up(admin, broker).await? { question.await.ok() } else { None })
}

/// Fails for an unknown broker: one that is not registered and has neither replicas nor configs.
async fn ensure_known(context: &Context, admin: &Admin, broker: BrokerId) -> anyhow::Result<()> {
    if drain::is_registered(admin, broker).await? || drain::has_replicas(admin, broker).await? {
        return Ok(());
    }
    let client = connect(context, admin).await?;
    let has_configs = drain::has_configs(&client, broker).await;
    client.close().await;
    ensure!(
        has_configs?,
        "broker {broker} does not exist (\"ottla cluster status\" lists the brokers)"
    );
    Ok(())
}

/// Returns how many replicas have yet to move, unless the broker is drained.
async fn move_replicas(
    output: Output,
    admin: &Admin,
    broker: BrokerId,
    bytes_per_second: Option<u64>,
    waits: bool,
) -> anyhow::Result<Option<usize>> {
    let reply = moves::ask(admin, MoveRequest::Drain { broker, bytes_per_second }).await?;
    if let Some(warning) = &reply.warning {
        eprintln!("Warning: {}", printable(warning));
    }
    if let Some(report) = reply.plan(Goal::Drain(broker)).filter(|report| report.plan.is_running())
    {
        let held = report.left().partitions;
        output.remark(format_args!("Moving {} off broker {broker}", count_of(held, "replica")))?;
        let subject = || format!("the replicas to leave broker {broker}");
        if !waits {
            return Ok(Some(held));
        }
        announced(subject, wait(output, admin, broker)).await?;
    } else {
        output.remark(format_args!("Broker {broker} has no replicas"))?;
    }
    Ok(None)
}

/// Allows new replicas on a broker again.
pub(crate) async fn undrain(context: &Context, broker: BrokerId) -> anyhow::Result<()> {
    let admin = context.admin().await?;
    ensure_known(context, &admin, broker).await?;
    let had_cordon = ask_running(&admin, broker, drain::has_cordon(&admin, broker)).await?;
    let reply = drain::undo(&admin, broker).await?;
    if reply.plan(Goal::Drain(broker)).is_some_and(|report| report.moving > 0) {
        until_reverted(&admin).await?;
    }
    let result = json!({ "broker": broker.0, "state": "undrained" });
    let message = match had_cordon {
        Some(false) => format!("Nothing was changed: broker {broker} is not drained"),
        Some(true) => format!("Broker {broker} accepts new replicas again"),
        None => format!("Broker {broker} may get new replicas"),
    };
    context.output.outcome(had_cordon, result, message)
}

/// Drains a broker and, once it is stopped, removes its registration and its configs.
pub(crate) async fn remove(context: &Context, broker: BrokerId) -> anyhow::Result<()> {
    let admin = context.admin().await?;
    move_replicas(context.output, &admin, broker, None, true).await?;
    let print_state = |state: &str, message: String| match context.output.json {
        true => context.output.value(&json!({ "broker": broker.0, "state": state })),
        false => context.output.line(message),
    };
    if drain::is_up(&admin, broker).await? {
        let next = "is drained; stop it, then run this command again to remove it";
        return print_state("drained", format!("Broker {broker} {next}"));
    }
    let client = connect(context, &admin).await?;
    let removed = drain::remove(&admin, &client, broker).await;
    client.close().await;
    removed?;
    print_state("forgotten", format!("Removed broker {broker}"))
}

async fn connect(context: &Context, admin: &Admin) -> anyhow::Result<Client> {
    context.check_same_as(admin.cluster()).await?;
    let subject = || format!("the coordinators at {}", context.coordinators.join(","));
    announced(subject, coordinator::connect(context)).await
}

async fn wait(output: Output, admin: &Admin, broker: BrokerId) -> anyhow::Result<()> {
    let (mut watch, mut printed) = (PlanWatch::new(admin, Goal::Drain(broker)), None);
    loop {
        let report = watch.next().await?;
        if !report.plan.is_running() {
            return output.remark(format_args!("Broker {broker} is drained"));
        }
        let held = report.progress.as_ref().map(|progress| progress.left.partitions);
        if let Some(held) = held.filter(|held| *held > 0 && printed != Some(*held)) {
            output.remark(format_args!("{} left on broker {broker}", count_of(held, "replica")))?;
            printed = Some(held);
        }
        watch.news(&report).iter().for_each(|line| eprintln!("{line}"));
    }
}
