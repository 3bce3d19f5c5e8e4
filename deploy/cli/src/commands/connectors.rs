//! `ottla connectors`: shows and manages the connectors of a Kafka Connect cluster.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use clap::{Args, Subcommand};
use ottla_cli_records::connect::{NamedWorker, WorkerArguments};
use ottla_client::admin::Admin;
use ottla_common::text::with_causes;
use ottla_operations::connect::{
    ConnectClient, Connector, ConnectorDefinition, RestartScope, SinkLag, check_workers, sink_lags,
};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::context::Context;
use crate::files;
use crate::output::{Output, confirm, misuse, printable};

/// For each question to the brokers: the states must show while the brokers are down.
const BROKERS_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Args, Debug)]
pub(crate) struct ConnectorsArguments {
    #[command(subcommand)]
    command: ConnectorsCommand,
    #[command(flatten)]
    worker: WorkerArguments,
}

#[derive(Debug, Subcommand)]
enum ConnectorsCommand {
    /// List the connectors with their state, tasks, lag and error.
    List,
    /// Show a connector's tasks, its config without secrets, and the stack traces of failures.
    Describe(ConnectorName),
    /// Create a connector.
    Create {
        /// Its config as JSON or properties; "-" is standard input.
        file: PathBuf,
        /// The connector's name [default: the one in the file]
        #[arg(long)]
        name: Option<String>,
    },
    /// Pause a connector and its tasks.
    Pause(ConnectorName),
    /// Resume a paused or stopped connector.
    Resume(ConnectorName),
    /// Restart a connector and its tasks.
    Restart {
        /// The connector.
        connector: String,
        /// Only what has failed.
        #[arg(long)]
        failed: bool,
        /// Only this task.
        #[arg(long, value_name = "ID", conflicts_with = "failed")]
        task: Option<u32>,
    },
    /// Delete a connector and its config. Its offsets and topics stay.
    Delete {
        /// The connector.
        connector: String,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
}

#[derive(Args, Debug)]
struct ConnectorName {
    /// The connector.
    connector: String,
}

/// Runs `ottla connectors`.
pub(crate) async fn run(context: &Context, arguments: ConnectorsArguments) -> anyhow::Result<()> {
    let worker = arguments.worker.require(context)?;
    let (output, client) = (context.output, &worker.client);
    let checked = match worker.is_borrowed {
        true => Some(check_borrowed(context, &worker).await?),
        false => None,
    };
    let report = |is_changed: bool, verb: &str, name: &str| {
        let message = format!("{verb} connector {}", printable(name));
        output.outcome(Some(is_changed), json!({ "name": name }), message)
    };
    let done = |verb: &str, name: &str| report(true, verb, name);
    match arguments.command {
        ConnectorsCommand::List => {
            let mut connectors = client.connectors().await?;
            let lags = ask_brokers(context, client, checked, &mut connectors).await;
            list(output, &connectors, &lags)
        }
        ConnectorsCommand::Describe(ConnectorName { connector }) => {
            let mut found = [client.connector(&connector).await?];
            let lag = ask_brokers(context, client, checked, &mut found).await.pop().flatten();
            describe(output, &found[0], lag.as_ref())
        }
        ConnectorsCommand::Create { file, name } => {
            let (origin, text) = (file.display().to_string(), files::text_or_stdin(&file)?);
            let origin = if origin == "-" { "standard input" } else { &origin };
            let definition =
                ConnectorDefinition::parse(origin, &text, name.as_deref()).map_err(misuse)?;
            for warning in &definition.warnings {
                eprintln!("Warning: {}", printable(warning));
            }
            client.create(&definition).await?;
            match output.json {
                true => output.value(
                    &json!({ "name": definition.name(), "config": definition.shown_config() }),
                ),
                false => done("Created", definition.name()),
            }
        }
        ConnectorsCommand::Pause(ConnectorName { connector }) => {
            let was_paused = is_in_state(client, &connector, "PAUSED").await;
            client.pause(&connector).await?;
            match was_paused {
                true => report(false, "Nothing is left to pause in", &connector),
                false => done("Pausing", &connector),
            }
        }
        ConnectorsCommand::Resume(ConnectorName { connector }) => {
            let was_running = is_in_state(client, &connector, "RUNNING").await;
            client.resume(&connector).await?;
            match was_running {
                true => report(false, "Nothing is paused in", &connector),
                false => done("Resuming", &connector),
            }
        }
        ConnectorsCommand::Restart { connector, failed, task } => {
            let whole = if failed { RestartScope::Failed } else { RestartScope::All };
            match (client.restart(&connector, task.map_or(whole, RestartScope::Task)).await?, task)
            {
                (_, Some(id)) => done(&format!("Restarted task {id} of"), &connector),
                (false, _) if failed => report(false, "Nothing has failed in", &connector),
                _ if failed => done("Restarting what has failed in", &connector),
                _ => done("Restarting", &connector),
            }
        }
        ConnectorsCommand::Delete { connector, yes } => {
            if !yes {
                let (name, url) = (printable(&connector), client.url());
                confirm(&format!("Delete connector {name} at {url}? Its config will be lost."))?;
            }
            client.delete(&connector).await?;
            done("Deleted", &connector)
        }
    }
}

/// Whether the connector and all of its tasks are known to be in this state.
async fn is_in_state(client: &ConnectClient, name: &str, state: &str) -> bool {
    client.connector(name).await.is_ok_and(|connector| {
        connector.run.state == state && connector.tasks.iter().all(|task| task.run.state == state)
    })
}

/// The brokers, if they are the worker's; or else why not. Fails if the worker does not answer.
async fn brokers_of(
    context: &Context,
    client: &ConnectClient,
) -> anyhow::Result<Result<Admin, String>> {
    let of_worker = client.cluster_id().await?;
    let connected = timeout(BROKERS_TIMEOUT, Box::pin(context.admin())).await;
    let admin = match connected.context("the brokers do not answer") {
        Ok(Ok(admin)) => admin,
        Ok(Err(error)) | Err(error) => return Ok(Err(with_causes(&*error))),
    };
    let of_brokers = admin.cluster().metadata().cluster_id.clone().unwrap_or_default();
    if of_brokers == of_worker {
        return Ok(Ok(admin));
    }
    Ok(Err(format!(
        "the worker belongs to cluster {}, and the brokers at {} to cluster {}",
        printable(&of_worker),
        context.bootstrap_servers.join(","),
        printable(&of_brokers)
    )))
}

async fn check_borrowed(context: &Context, worker: &NamedWorker) -> anyhow::Result<Admin> {
    brokers_of(context, &worker.client).await?.map_err(|reason| {
        misuse(format!(
            "the worker of {} is used only if it belongs to the chosen brokers: {reason}; name the \
             worker with --connect",
            worker.place
        ))
    })
}

/// Corrects the states, and returns the lags. Warns of what stays unknown.
async fn ask_brokers(
    context: &Context,
    client: &ConnectClient,
    checked: Option<Admin>,
    connectors: &mut [Connector],
) -> Vec<Option<SinkLag>> {
    if connectors.is_empty() {
        return Vec::new();
    }
    let admin = match checked {
        Some(admin) => Ok(admin),
        None => brokers_of(context, client).await.unwrap_or_else(|error| Err(error.to_string())),
    };
    let admin = match admin {
        Ok(admin) => admin,
        Err(reason) => {
            let shown = printable(&reason);
            eprintln!(
                "Warning: the lag is unknown, and so is whether all workers are alive: {shown}"
            );
            return connectors.iter().map(|it| SinkLag::unknown(it, &reason)).collect();
        }
    };
    check_workers(&admin, client, connectors, BROKERS_TIMEOUT).await;
    if let Some(reason) = connectors.iter().find_map(|it| it.doubt.as_deref()) {
        eprintln!("Warning: it is unknown whether all workers are alive: {}", printable(reason));
    }
    let lags = sink_lags(&admin, connectors, BROKERS_TIMEOUT).await;
    for (connector, lag) in connectors.iter().zip(&lags) {
        if let Some(SinkLag { total: Err(reason), .. }) = lag {
            let (name, reason) = (printable(&connector.name), printable(reason));
            eprintln!("Warning: the lag of {name} is unknown: {reason}");
        }
    }
    lags
}

fn total(lag: Option<&SinkLag>) -> Value {
    lag.and_then(|lag| lag.total.clone().ok()).into()
}

fn list(output: Output, connectors: &[Connector], lags: &[Option<SinkLag>]) -> anyhow::Result<()> {
    let rows = connectors.iter().zip(lags).map(|(connector, lag)| {
        [
            connector.name.clone().into(),
            connector.kind.clone().into(),
            if output.json { json!(connector.run.state) } else { json!(connector.shown_state()) },
            connector.tasks.len().into(),
            connector.running_tasks().into(),
            connector.failed_tasks().into(),
            total(lag.as_ref()),
            connector.error().into(),
        ]
    });
    output.rows(["name", "type", "state", "tasks", "running", "failed", "lag", "error"], rows)
}

fn describe(output: Output, connector: &Connector, lag: Option<&SinkLag>) -> anyhow::Result<()> {
    let Connector { name, kind, run, tasks, config, .. } = connector;
    let group = lag.and_then(|lag| lag.group.clone());
    let lag_of = |id: u32| Value::from(lag.and_then(|lag| lag.tasks.get(&id).copied()));
    if output.json {
        let mut described = json!(run);
        for (key, value) in [
            ("name", json!(name)),
            ("type", json!(kind)),
            ("group", json!(group)),
            ("lag", total(lag)),
            ("lag_error", json!(lag.and_then(|lag| lag.total.as_ref().err()))),
            ("config", json!(config)),
        ] {
            described[key] = value;
        }
        let tasks = tasks.iter().map(|task| {
            let mut described = json!(task.run);
            (described["id"], described["lag"]) = (task.id.into(), lag_of(task.id));
            described
        });
        described["tasks"] = tasks.collect();
        return output.value(&described);
    }
    let state = connector.shown_state();
    let row = [json!(name), json!(kind), json!(state), json!(run.worker), json!(group), total(lag)];
    output.rows(["name", "type", "state", "worker", "group", "lag"], [row])?;
    output.line("")?;
    let rows = tasks.iter().map(|task| {
        let run = &task.run;
        [json!(task.id), json!(run.state), json!(run.worker), lag_of(task.id), json!(run.error)]
    });
    output.rows(["task", "state", "worker", "lag", "error"], rows)?;
    output.line("")?;
    output.rows(["key", "value"], config.iter().map(|(key, value)| [json!(key), json!(value)]))?;
    let of_tasks = tasks.iter().map(|task| (format!("task {}", task.id), &task.run));
    for (whose, run) in [("the connector".to_owned(), run)].into_iter().chain(of_tasks) {
        let Some(trace) = &run.trace else { continue };
        output.line(format_args!("\nStack trace of {whose}:"))?;
        for line in trace.lines() {
            output.line(format_args!("  {}", printable(&line.replace('\t', "  "))))?;
        }
    }
    Ok(())
}
