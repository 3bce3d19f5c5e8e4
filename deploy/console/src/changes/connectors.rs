//! Changes of Kafka Connect's connectors. No form is ever filled with a stored secret.

use futures_util::FutureExt;
use ottla_common::http_client::encode_segment;
use ottla_operations::connect::{
    ConnectClient, Connector, ConnectorDefinition, HIDDEN, RestartScope,
};

use super::form::{Done, Form, Plan, effect, field};
use crate::connect::ConnectAccess;
use crate::failure::{Failure, FailureKind, Outcome};
use crate::links;
use crate::pages::connect_worker;
use crate::text::{CommandLine, count_of};
use crate::visit::Visit;

fn command(client: &ConnectClient, verb: &str, argument: &str) -> CommandLine {
    let line = CommandLine::new(format!("ottla connectors {verb}"));
    line.argument(argument).flag("--connect", &client.url())
}

async fn chosen(visit: &Visit) -> Outcome<(ConnectClient, Connector)> {
    let client = connect_worker(visit, ConnectAccess::Change).await?;
    let connector = client.connector(visit.parameter("connector")).await?;
    Ok((client, connector))
}

fn done(verb: &str, name: &str) -> Done {
    Done { message: format!("{verb} connector {name}"), next: links::connector(name) }
}

pub(super) async fn create(visit: &Visit, form: &mut Form) -> Outcome<Plan> {
    let client = connect_worker(visit, ConnectAccess::Change).await?;
    form.begin("Create a connector", "Create", "/connectors");
    let hint = "JSON as for Connect’s REST API, or properties. Include the connector’s name.";
    let text = form.area(field("config", "Config").required().hint(hint), 16);
    form.complete()?;
    let definition = ConnectorDefinition::parse("config", &text, None)?;
    let state = definition.initial_state().unwrap_or("running").to_lowercase();
    let mut effects = vec![effect(definition.name(), "", &state)];
    let config = definition.shown_config();
    effects.extend(config.iter().filter(|it| it.0 != "name").map(|it| effect(it.0, "", it.1)));
    let warning = (!definition.warnings.is_empty()).then(|| definition.warnings.join(". "));
    // The config stays out of the command, and so out of a shell's history.
    let command = command(&client, "create", "FILE").text();
    let run = async move {
        client.create(&definition).await?;
        Ok(done("Created", definition.name()))
    };
    Ok(Plan { effects, warning, command, run: run.boxed() })
}

pub(super) async fn edit(visit: &Visit, form: &mut Form) -> Outcome<Plan> {
    let client = connect_worker(visit, ConnectAccess::Change).await?;
    let name = visit.parameter("connector").to_owned();
    let stored = client.stored_config(&name).await?;
    form.begin(&format!("Edit connector {name}"), "Save", &links::connector(&name));
    let masked = stored.masked_json();
    let is_outdated = form.is_outdated(stored.fingerprint());
    let hint = "Leave a value with [hidden] as it is to keep it, or replace the whole value.";
    let text =
        form.area(field("config", "Config").starting_with(&masked).required().hint(hint), 16);
    form.complete()?;
    let edited = stored.edit(&text)?;
    if edited.differences.is_empty() {
        return Err(Failure::new(FailureKind::Incomplete, "the config is unchanged"));
    }
    let effects = edited.differences.iter().map(|difference| {
        let before = difference.before.as_deref().unwrap_or_default();
        effect(&difference.key, before, difference.after.as_deref().unwrap_or("removed"))
    });
    let effects = effects.collect();
    let mut warnings = edited.warnings.clone();
    warnings.push("Saving restarts a running connector, so it may repeat records".to_owned());
    if text.contains(HIDDEN) {
        warnings.push(format!("For the command, FILE needs the real values in place of {HIDDEN}"));
    }
    // `ottla connectors` cannot change a config.
    let url = format!("{}/connectors/{}/config", client.url(), encode_segment(&name));
    let command = CommandLine::new("curl -X PUT --json @FILE".to_owned()).argument(&url).text();
    let run = async move {
        if is_outdated {
            return Err(Failure::invalid(
                "nothing was saved: the config was changed after you opened this form. Check the \
                 list of changes, then save again",
            ));
        }
        client.update(&edited).await?;
        Ok(done("Updated", &name))
    };
    Ok(Plan { effects, warning: Some(warnings.join(". ") + "."), command, run: run.boxed() })
}

pub(super) async fn pause(visit: &Visit, form: &mut Form) -> Outcome<Plan> {
    let (client, Connector { name, run, .. }) = chosen(visit).await?;
    form.begin(&format!("Pause connector {name}"), "Pause", &links::connector(&name));
    form.note("Its tasks stop copying, and keep their offsets.");
    let effects = vec![effect(&name, &run.state.to_lowercase(), "paused")];
    let command = command(&client, "pause", &name).text();
    let run = async move {
        client.pause(&name).await?;
        Ok(done("Pausing", &name))
    };
    Ok(Plan { effects, warning: None, command, run: run.boxed() })
}

pub(super) async fn resume(visit: &Visit, form: &mut Form) -> Outcome<Plan> {
    let (client, Connector { name, run, .. }) = chosen(visit).await?;
    form.begin(&format!("Resume connector {name}"), "Resume", &links::connector(&name));
    form.note("Its tasks continue where they were. A failed task needs a restart instead.");
    let effects = vec![effect(&name, &run.state.to_lowercase(), "running")];
    let command = command(&client, "resume", &name).text();
    let run = async move {
        client.resume(&name).await?;
        Ok(done("Resuming", &name))
    };
    Ok(Plan { effects, warning: None, command, run: run.boxed() })
}

pub(super) async fn restart(visit: &Visit, form: &mut Form) -> Outcome<Plan> {
    let (client, connector) = chosen(visit).await?;
    let name = connector.name.clone();
    form.begin(&format!("Restart connector {name}"), "Restart", &links::connector(&name));
    form.note("Tasks start again at their committed offsets, so they may repeat records.");
    let tasks: Vec<(String, String)> =
        connector.tasks.iter().map(|it| (it.id.to_string(), format!("Task {}", it.id))).collect();
    let mut scopes = vec![("all", "The connector and all tasks"), ("failed", "What has failed")];
    scopes.extend(tasks.iter().map(|(id, label)| (id.as_str(), label.as_str())));
    let usual = if connector.first_failure().is_some() { "failed" } else { "all" };
    let choice = form.choice(field("scope", "Restart").starting_with(usual), &scopes);
    let line = command(&client, "restart", &name);
    let (scope, line) = match (choice.as_str(), choice.parse()) {
        ("all", _) => (RestartScope::All, line),
        ("failed", _) => (RestartScope::Failed, line.switch("--failed", true)),
        (_, Ok(id)) => (RestartScope::Task(id), line.flag("--task", &choice)),
        _ => return Err(Failure::invalid("choose what to restart")),
    };
    let of_tasks = connector.tasks.iter().map(|task| (Some(task.id), &task.run));
    let mut effects = Vec::new();
    for (id, run) in [(None, &connector.run)].into_iter().chain(of_tasks) {
        let is_restarted = match scope {
            RestartScope::All => true,
            RestartScope::Failed => run.has_failed(),
            RestartScope::Task(chosen) => id == Some(chosen),
        };
        let what = id.map_or_else(|| name.clone(), |id| format!("Task {id}"));
        effects.extend(is_restarted.then(|| effect(&what, &run.state.to_lowercase(), "restarted")));
    }
    if effects.is_empty() {
        return Err(Failure::invalid("there is nothing of this kind to restart"));
    }
    let run = async move {
        let verb = match (client.restart(&name, scope).await?, scope) {
            (_, RestartScope::All) => "Restarting".to_owned(),
            (_, RestartScope::Task(id)) => format!("Restarted task {id} of"),
            (true, RestartScope::Failed) => "Restarting what has failed in".to_owned(),
            (false, RestartScope::Failed) => "Nothing has failed in".to_owned(),
        };
        Ok(done(&verb, &name))
    };
    Ok(Plan { effects, warning: None, command: line.text(), run: run.boxed() })
}

pub(super) async fn delete(visit: &Visit, form: &mut Form) -> Outcome<Plan> {
    let (client, Connector { name, tasks, .. }) = chosen(visit).await?;
    form.begin(&format!("Delete connector {name}"), "Delete connector", &links::connector(&name));
    form.note("Its config is lost. Its offsets stay, and a new one of this name starts at them.");
    form.confirm(&name);
    let effects = vec![effect(&name, &count_of(tasks.len(), "task"), "deleted")];
    let command = command(&client, "delete", &name).switch("--yes", true).text();
    let run = async move {
        client.delete(&name).await?;
        Ok(Done { next: "/connectors".to_owned(), ..done("Deleted", &name) })
    };
    Ok(Plan { effects, warning: None, command, run: run.boxed() })
}
