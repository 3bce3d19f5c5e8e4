//! The connectors of Kafka Connect: their list, and one with its tasks, errors and config.

use maud::{Html, html};
use ottla_operations::connect::{ConnectClient, Connector, HIDDEN, RunState, SinkLag};

use crate::connect::{ConnectAccess, ConnectorRow, authorize, rows_of};
use crate::failure::{Failure, Outcome};
use crate::ui::frame::Page;
use crate::ui::icons::Icon;
use crate::ui::listing::{Listing, digits, table, unlabelled, words};
use crate::ui::{self, Tone};
use crate::visit::Visit;
use crate::{links, text};

/// The tasks of a connector tend to fail for one reason.
const TRACES_MAX: usize = 10;

/// The worker of the command line, if the visitor has permission. No request can name another.
pub(crate) async fn worker(visit: &Visit, access: ConnectAccess) -> Outcome<ConnectClient> {
    let missing = || Failure::not_found("this console was started without --connect");
    let client = visit.options.connect.clone().ok_or_else(missing)?;
    authorize(&visit.admin().await?, &client, access).await?;
    Ok(client)
}

fn state(run: &RunState) -> Html {
    match run.state.as_str() {
        "RUNNING" => ui::status(Tone::Good, "Running"),
        "FAILED" => ui::status(Tone::Bad, "Failed"),
        "PAUSED" => ui::status(Tone::Neutral, "Paused"),
        "STOPPED" => ui::status(Tone::Neutral, "Stopped"),
        "RESTARTING" => ui::status(Tone::Warning, "Restarting"),
        "UNASSIGNED" => ui::status(Tone::Warning, "Unassigned"),
        "UNKNOWN" => ui::status(Tone::Warning, "Unknown"),
        other => ui::status(Tone::Warning, other),
    }
}

/// Connect calls a connector running whatever its tasks do.
fn overall_state(connector: &Connector) -> Html {
    match connector.failed_tasks() {
        _ if connector.run.has_failed() => state(&connector.run),
        0 if connector.run.is_running() && connector.running_tasks() == 0 => {
            ui::status(Tone::Warning, "No task runs")
        }
        0 if connector.run.is_running() && connector.unassigned_tasks() > 0 => {
            let tasks = text::count_of(connector.unassigned_tasks(), "task");
            ui::status(Tone::Warning, &format!("{tasks} unassigned"))
        }
        0 => state(&connector.run),
        failed => ui::status(Tone::Bad, &format!("{} failed", text::count_of(failed, "task"))),
    }
}

fn total(lag: Option<&SinkLag>) -> Option<i64> {
    lag?.total.as_ref().ok().copied()
}

fn optional(name: Option<&str>) -> Html {
    name.map_or_else(ui::unknown, ui::name)
}

fn doubt<'a>(mut connectors: impl Iterator<Item = &'a Connector>) -> Html {
    html! {
        @if let Some(reason) = connectors.find_map(|it| it.doubt.as_deref()) {
            @let sentence = format!("It is unknown whether all workers are alive: {reason}.");
            (ui::note(Tone::Neutral, &sentence))
        }
    }
}

fn error_cell(error: Option<&str>) -> Html {
    let error = ui::message(error.unwrap_or_default());
    html! { td.fill.error title=(error) { (error) } }
}

/// Without its package.
fn class(connector: &Connector) -> Html {
    optional(connector.class().and_then(|class| class.rsplit('.').next()))
}

pub(super) fn list(visit: &Visit) -> Outcome<Page> {
    if visit.options.connect.is_none() {
        let hint = "Start the console with the URL of a Kafka Connect worker.";
        let command = visit.command("console --connect http://HOST:8083").text();
        let body = ui::empty(Icon::Connector, "No Connect worker", hint, Some(&command));
        return Ok(Page::new("Connectors", body));
    }
    let waiting = || match visit.snapshot().at_ms {
        0 => Failure::unavailable("the cluster has not answered yet"),
        _ => Failure::unavailable("the connectors are still being read"),
    };
    let all = match &**visit.snapshot().connect.as_ref().ok_or_else(waiting)? {
        Ok(all) => all,
        Err(failure) => return Err(failure.clone()),
    };
    let mut listing = Listing::new(visit, "state");
    let key: &dyn Fn(&ConnectorRow) -> i64 = match listing.sort {
        "state" => &|it| match it.connector.first_failure() {
            Some(_) => 0,
            None if it.connector.lacks_worker() => 1,
            None => 2,
        },
        "lag" => &|it| total(it.lag.as_ref()).unwrap_or(-1),
        _ => &|_| 0,
    };
    let filter = listing.filter();
    let selected = listing.select(all.len(), &|index| {
        filter.matches(&all[index].connector.name).then(|| key(&all[index]))
    });
    let rows = html! {
        @for row in selected.into_iter().map(|index| &all[index]) {
            @let connector = &row.connector;
            tr data-key=(connector.name) {
                td { (ui::link(&links::connector(&connector.name), &connector.name)) }
                td { (overall_state(connector)) }
                td.faint { (optional(connector.kind.as_deref())) }
                td.faint { (class(connector)) }
                td.num { (connector.running_tasks()) " of " (connector.tasks.len()) }
                td.num { (ui::number(total(row.lag.as_ref()))) }
                (error_cell(connector.error()))
            }
        }
    };
    let columns = [
        words("Connector").by("name"),
        words("State").by("state"),
        words("Type"),
        words("Class"),
        digits("Tasks running"),
        digits("Lag").by("lag"),
        words("Error"),
    ];
    let body = html! {
        @if all.is_empty() {
            (ui::empty(Icon::Connector, "No connectors yet", "The worker runs none.", None))
        } @else {
            (doubt(all.iter().map(|row| &row.connector)))
            (listing.toolbar("Filter connectors", html! {}))
            (listing.table("Connectors", &columns, rows))
        }
    };
    let create = links::change("create-connector", &[]);
    let actions = ui::action(visit, "button primary", "Create connector", &create);
    Ok(Page { actions, ..Page::new("Connectors", body) })
}

pub(super) async fn one(visit: &Visit, name: &str) -> Outcome<Page> {
    let client = worker(visit, ConnectAccess::See).await?;
    let found = vec![client.connector(name).await?];
    let rows = rows_of(&visit.admin().await?, &client, found).await;
    let (connector, lag) = (&rows[0].connector, rows[0].lag.as_ref());
    let of_all = format!("of {}", connector.tasks.len());
    let body = html! {
        dl.figures {
            (ui::figure("Type", optional(connector.kind.as_deref()), ""))
            (ui::figure("Tasks running", html! { (connector.running_tasks()) }, &of_all))
            @if connector.is_sink() { (ui::figure("Lag", ui::number(total(lag)), "")) }
        }
        dl.facts {
            (ui::fact("Class", class(connector)))
            (ui::fact("Worker", optional(connector.run.worker.as_deref())))
            @if let Some(group) = lag.and_then(|lag| lag.group.as_deref()) {
                @if visit.snapshot().group(group).is_some() {
                    (ui::fact("Group", ui::link(&links::group(group), group)))
                } @else { (ui::fact("Group", ui::name(group))) }
            }
        }
        @if let Some(SinkLag { total: Err(reason), .. }) = lag {
            (ui::note(Tone::Neutral, &format!("The lag is unknown: {reason}.")))
        }
        (doubt([connector].into_iter()))
        (tasks(visit, connector, lag))
        (errors(connector))
        (config(connector))
    };
    let change = |kind| links::change(kind, &[("connector", name)]);
    let actions = html! {
        (ui::action(visit, "button", "Delete", &change("delete-connector")))
        (ui::action(visit, "button", "Edit config", &change("edit-connector")))
        @if matches!(connector.run.state.as_str(), "PAUSED" | "STOPPED") {
            (ui::action(visit, "button", "Resume", &change("resume-connector")))
        } @else { (ui::action(visit, "button", "Pause", &change("pause-connector"))) }
        (ui::action(visit, "button primary", "Restart", &change("restart-connector")))
    };
    Ok(Page { badges: overall_state(connector), actions, ..Page::new(name, body) })
}

fn tasks(visit: &Visit, connector: &Connector, lag: Option<&SinkLag>) -> Html {
    let rows = html! {
        @for task in &connector.tasks {
            @let id = task.id.to_string();
            @let restart = links::change(
                "restart-connector", &[("connector", &connector.name), ("scope", &id)]);
            tr data-key=(id) {
                td { (id) }
                td { (state(&task.run)) }
                td { (optional(task.run.worker.as_deref())) }
                td.num { (ui::number(lag.and_then(|lag| lag.tasks.get(&task.id).copied()))) }
                (error_cell(task.run.error.as_deref()))
                td.row-actions { (ui::action(visit, "row-action", "Restart task", &restart)) }
            }
        }
        @if connector.tasks.is_empty() { tr { td.faint colspan="6" { "It has no tasks." } } }
    };
    let columns = [
        words("Task"),
        words("State"),
        words("Worker"),
        digits("Lag"),
        words("Error"),
        unlabelled("Actions"),
    ];
    ui::section("Tasks", html! {}, table("Tasks", &columns, rows))
}

fn errors(connector: &Connector) -> Html {
    let of_tasks = connector.tasks.iter().map(|task| (format!("Task {}", task.id), &task.run));
    let all = [("The connector".to_owned(), &connector.run)].into_iter().chain(of_tasks);
    let failed: Vec<_> = all.filter(|(_, run)| run.has_failed()).take(TRACES_MAX).collect();
    let body = html! {
        @for (whose, run) in &failed {
            @let error = run.error.as_deref().unwrap_or("The worker names no cause.");
            (ui::note(Tone::Bad, &format!("{whose} has failed. {error}")))
            @if let Some(trace) = &run.trace {
                details.hex {
                    summary { "Stack trace" }
                    div.code {
                        @for line in trace.lines() { (ui::message(&line.replace('\t', "  "))) "\n" }
                    }
                }
            }
        }
    };
    html! { @if !failed.is_empty() { (ui::section("Errors", html! {}, body)) } }
}

fn config(connector: &Connector) -> Html {
    let rows = html! {
        @for (key, value) in &connector.config {
            div {
                dt { (ui::message(key)) }
                dd { @if value == HIDDEN { i.faint { "hidden" } } @else { (ui::message(value)) } }
            }
        }
    };
    let aside = html! { span.faint { "Values that may be secret are hidden." } };
    ui::section("Config", aside, html! { dl.headers { (rows) } })
}
