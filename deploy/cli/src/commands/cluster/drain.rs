//! `ottla cluster drain`, `undrain` and `remove`.

use anyhow::ensure;
use ottla_cli_records::waiting::announced;
use ottla_client::admin::Admin;
use ottla_common::coordination::client::Client;
use ottla_common::quantities::count_of;
use ottla_common::types::BrokerId;
use ottla_operations::drain;
use ottla_operations::reassignment::PROGRESS_PAUSE;
use serde_json::json;

use crate::commands::coordinator;
use crate::context::Context;
use crate::output::Output;

/// Moves all replicas off a broker, and keeps new ones away.
pub(crate) async fn drain(context: &Context, broker: BrokerId, waits: bool) -> anyhow::Result<()> {
    let admin = context.admin().await?;
    ensure_known(context, &admin, broker).await?;
    move_replicas(context.output, &admin, broker, waits).await
}

/// Fails for an unknown broker: one that is not running and has neither replicas nor configs.
async fn ensure_known(context: &Context, admin: &Admin, broker: BrokerId) -> anyhow::Result<()> {
    if drain::is_up(admin, broker).await? || drain::has_replicas(admin, broker).await? {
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

async fn move_replicas(
    output: Output,
    admin: &Admin,
    broker: BrokerId,
    waits: bool,
) -> anyhow::Result<()> {
    let held = drain::begin(admin, broker).await?;
    if held > 0 {
        output.done(format_args!("Moving {} off broker {broker}", count_of(held, "replica")))?;
        let subject = || format!("the replicas to leave broker {broker}");
        return if waits { announced(subject, wait(output, admin, broker)).await } else { Ok(()) };
    }
    output.done(format_args!("Broker {broker} has no replicas"))
}

/// Allows new replicas on a broker again.
pub(crate) async fn undrain(context: &Context, broker: BrokerId) -> anyhow::Result<()> {
    let admin = context.admin().await?;
    ensure_known(context, &admin, broker).await?;
    drain::undo(&admin, broker).await?;
    context.output.done(format_args!("Broker {broker} accepts new replicas again"))
}

/// Drains a broker and, once it is stopped, removes its registration and its configs.
pub(crate) async fn remove(context: &Context, broker: BrokerId) -> anyhow::Result<()> {
    let admin = context.admin().await?;
    move_replicas(context.output, &admin, broker, true).await?;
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

/// Waits until a broker has no replicas, whichever command started to move them.
async fn wait(output: Output, admin: &Admin, broker: BrokerId) -> anyhow::Result<()> {
    let mut printed = None;
    loop {
        let held = drain::replicas_left(admin, broker).await?;
        if held == 0 {
            return output.done(format_args!("Broker {broker} is drained"));
        }
        if printed != Some(held) {
            output.done(format_args!("{} left on broker {broker}", count_of(held, "replica")))?;
            printed = Some(held);
        }
        tokio::time::sleep(PROGRESS_PAUSE).await;
    }
}
