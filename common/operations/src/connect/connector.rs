//! A connector and its tasks as they may be shown, made from the worker's answers. Pure.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Config;
use super::edit::StoredConfig;
use super::lag::Subscription;
use super::secrets::{Secrets, cut, shown_config};

const TRACE_CHARACTERS_MAX: usize = 32_000;
const ERROR_CHARACTERS_MAX: usize = 300;

const UNASSIGNED: &str = "UNASSIGNED";
const UNKNOWN: &str = "UNKNOWN";

/// What the worker says about one connector. It has the secrets.
#[derive(Default, Deserialize)]
pub(super) struct Expanded {
    pub info: Option<InfoAnswer>,
    pub status: Option<StatusAnswer>,
}

#[derive(Deserialize)]
pub(super) struct InfoAnswer {
    config: BTreeMap<String, Option<String>>,
    #[serde(rename = "type")]
    kind: Option<String>,
}

#[derive(Deserialize)]
pub(super) struct StatusAnswer {
    connector: StateAnswer,
    tasks: Vec<StateAnswer>,
}

#[derive(Deserialize)]
struct StateAnswer {
    /// Only tasks have one.
    #[serde(default)]
    id: u32,
    state: String,
    worker_id: Option<String>,
    trace: Option<String>,
}

#[derive(Clone, Debug)]
pub struct Connector {
    pub name: String,
    /// `source` or `sink`; `None` if the worker does not know.
    pub kind: Option<String>,
    pub run: RunState,
    /// Sorted by ID.
    pub tasks: Vec<ConnectorTask>,
    /// With [`super::HIDDEN`] in place of what may be secret.
    pub config: BTreeMap<String, String>,
    /// Why it is unknown whether the workers that are said to run it are alive.
    pub doubt: Option<String>,
    pub(super) subscription: Result<Subscription, &'static str>,
}

#[derive(Clone, Debug)]
pub struct ConnectorTask {
    pub id: u32,
    pub run: RunState,
}

/// How a connector or a task is doing.
#[derive(Clone, Debug, Serialize)]
pub struct RunState {
    /// Connect's word, such as `RUNNING`, or `UNKNOWN` if the worker has no status.
    pub state: String,
    pub worker: Option<String>,
    /// The innermost cause in `trace`, or why it has no worker.
    pub error: Option<String>,
    pub trace: Option<String>,
}

impl Expanded {
    fn config(&self) -> Option<Config> {
        let entries = self.info.as_ref()?.config.iter();
        Some(entries.map(|(key, value)| (key.clone(), value.clone().unwrap_or_default())).collect())
    }

    pub(super) fn stored_config(&self, name: &str) -> Option<StoredConfig> {
        let nulls = self.info.as_ref()?.config.iter().filter(|(_, value)| value.is_none());
        let nulls = nulls.map(|(key, _)| key.clone()).collect();
        Some(StoredConfig { name: name.to_owned(), config: self.config()?, nulls })
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.status.as_ref().is_some_and(|status| status.connector.state == "STOPPED")
    }

    pub(super) fn secrets(&self) -> Option<Secrets> {
        self.config().map(|config| Secrets::of(&config))
    }
}

impl StatusAnswer {
    pub(super) fn is_restarting(&self) -> bool {
        self.tasks.iter().chain([&self.connector]).any(|it| it.state == "RESTARTING")
    }
}

impl RunState {
    /// Without the config nobody can tell the secrets in a trace, so it is left out.
    fn new(answer: StateAnswer, config: Option<&Config>) -> Self {
        let trace = answer.trace.zip(config).map(|(it, config)| Secrets::of(config).scrub(&it));
        let error = trace.as_deref().and_then(|trace| {
            let cause = trace.lines().rev().find_map(|line| line.strip_prefix("Caused by: "));
            Some(cut(cause.or(trace.lines().next())?, ERROR_CHARACTERS_MAX))
        });
        let trace = trace.map(|trace| cut(&trace, TRACE_CHARACTERS_MAX));
        Self { state: answer.state, worker: answer.worker_id, error, trace }
    }

    /// Of a connector or task whose last worker has left the group.
    pub(super) fn abandoned(worker: Option<String>) -> Self {
        let error = format!(
            "worker {} has left; Connect assigns its work again after \
             scheduled.rebalance.max.delay.ms",
            worker.as_deref().unwrap_or("?")
        );
        Self { state: UNASSIGNED.to_owned(), worker: None, error: Some(error), trace: None }
    }

    pub(super) fn seems_to_work(&self) -> bool {
        self.is_running() || self.state == "RESTARTING"
    }

    pub fn has_failed(&self) -> bool {
        self.state == "FAILED"
    }

    pub fn is_running(&self) -> bool {
        self.state == "RUNNING"
    }
}

impl Connector {
    pub(super) fn new(name: String, expanded: Expanded) -> Self {
        let config = expanded.config();
        let kind = expanded.info.and_then(|info| info.kind).filter(|kind| kind != "unknown");
        let mut run =
            RunState { state: UNKNOWN.to_owned(), worker: None, error: None, trace: None };
        let mut tasks = Vec::new();
        if let Some(status) = expanded.status {
            run = RunState::new(status.connector, config.as_ref());
            for task in status.tasks {
                tasks
                    .push(ConnectorTask { id: task.id, run: RunState::new(task, config.as_ref()) });
            }
        }
        tasks.sort_by_key(|task| task.id);
        let config = config.unwrap_or_default();
        let subscription = Subscription::of(&name, &config);
        Self { name, kind, run, tasks, config: shown_config(&config), doubt: None, subscription }
    }

    pub fn is_sink(&self) -> bool {
        self.kind.as_deref() == Some("sink")
    }

    pub fn class(&self) -> Option<&str> {
        self.config.get("connector.class").map(String::as_str)
    }

    pub fn running_tasks(&self) -> usize {
        self.tasks.iter().filter(|task| task.run.is_running()).count()
    }

    pub fn failed_tasks(&self) -> usize {
        self.tasks.iter().filter(|task| task.run.has_failed()).count()
    }

    pub fn unassigned_tasks(&self) -> usize {
        self.tasks.iter().filter(|task| task.run.state == UNASSIGNED).count()
    }

    /// The state for people to read. A connector stays `RUNNING` while its tasks have no worker.
    pub fn shown_state(&self) -> &str {
        match self.run.is_running() && self.unassigned_tasks() > 0 {
            true => UNASSIGNED,
            false => self.run.state.as_str(),
        }
    }

    /// Its own state, and then those of its tasks.
    pub(super) fn runs(&self) -> impl Iterator<Item = &RunState> {
        [&self.run].into_iter().chain(self.tasks.iter().map(|task| &task.run))
    }

    /// The connector itself if it has failed, or else the first task that has. A connector stays
    /// `RUNNING` when all its tasks have failed.
    pub fn first_failure(&self) -> Option<&RunState> {
        self.runs().find(|run| run.has_failed())
    }

    /// Whether no worker is known to have the connector, or one of its tasks.
    pub fn lacks_worker(&self) -> bool {
        self.runs().any(|run| run.state == UNASSIGNED || run.state == UNKNOWN)
    }

    /// The cause of the first failure, or else why something has no worker.
    pub fn error(&self) -> Option<&str> {
        let run = self.first_failure().or_else(|| self.runs().find(|run| run.error.is_some()));
        run?.error.as_deref()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn failed_with(info: Value) -> Connector {
        let trace = "a.Outer: exiting\n\tat a.B.c(B.java:1)\nCaused by: a.Inner: wrong: hush-1\n";
        let tasks = json!([
            { "id": 1, "state": "FAILED", "trace": trace }, { "id": 0, "state": "RUNNING" },
        ]);
        let status = json!({ "connector": { "state": "RUNNING" }, "tasks": tasks });
        let expanded = serde_json::from_value(json!({ "info": info, "status": status })).unwrap();
        Connector::new("c".to_owned(), expanded)
    }

    #[test]
    fn a_failure_names_its_innermost_cause_without_secrets() {
        let connector = failed_with(json!({ "config": { "pin": "hush-1", "none": null } }));
        assert_eq!((connector.running_tasks(), connector.failed_tasks()), (1, 1));
        let error = connector.first_failure().unwrap().error.as_deref();
        assert_eq!(error, Some("a.Inner: wrong: [hidden]"));
        assert!(!format!("{connector:?}").contains("hush"));
    }

    #[test]
    fn one_task_without_a_worker_shows_in_the_state() {
        let with = |own: &str, second: &str| {
            let tasks = json!([{ "id": 0, "state": "RUNNING" }, { "id": 1, "state": second }]);
            let answer = json!({ "status": { "connector": { "state": own }, "tasks": tasks } });
            Connector::new("c".to_owned(), serde_json::from_value(answer).unwrap())
        };
        let partly = with("RUNNING", "UNASSIGNED");
        assert_eq!((partly.unassigned_tasks(), partly.shown_state()), (1, "UNASSIGNED"));
        assert_eq!(with("RUNNING", "RUNNING").shown_state(), "RUNNING");
        assert_eq!(with("FAILED", "UNASSIGNED").shown_state(), "FAILED");
    }

    #[test]
    fn a_trace_is_left_out_if_the_config_is_unknown() {
        assert_eq!(failed_with(Value::Null).first_failure().unwrap().trace, None);
        assert_eq!(Connector::new("c".to_owned(), Expanded::default()).run.state, "UNKNOWN");
    }
}
