//! One request with all that a page needs to answer it.

use std::sync::Arc;

use ottla_client::admin::Admin;
use ottla_common::http::HttpRequest;
use tokio::sync::Semaphore;

use crate::failure::{Failure, Outcome};
use crate::links;
use crate::options::ConsoleOptions;
use crate::problems::Problem;
use crate::sessions::Session;
use crate::snapshot::{Snapshot, TopicRow};
use crate::text::{CommandLine, shell_word};
use crate::viewer::{Observed, Registry, Viewer};

/// The header with which the script asks for the live parts of a page.
const REFRESH_HEADER: &str = "x-refresh";

/// What all visitors share, to bound the memory for records.
pub(crate) struct Permits {
    pub streams: Arc<Semaphore>,
    pub record_reads: Semaphore,
}

pub(crate) struct Visit {
    pub request: HttpRequest,
    pub options: Arc<ConsoleOptions>,
    pub permits: Arc<Permits>,
    pub viewer: Arc<Viewer>,
    pub session: Option<Arc<Session>>,
    /// Proves that a form comes from one of our pages.
    pub token: String,
    pub observed: Observed,
}

impl Visit {
    pub(crate) fn snapshot(&self) -> &Snapshot {
        &self.observed.snapshot
    }

    pub(crate) fn problems(&self) -> &[Problem] {
        &self.observed.problems
    }

    /// A parameter of the URL; empty if it is missing.
    pub(crate) fn parameter(&self, key: &str) -> &str {
        self.request.query.get(key).unwrap_or_default()
    }

    pub(crate) fn is_refresh(&self) -> bool {
        self.request.header(REFRESH_HEADER).is_some()
    }

    pub(crate) fn path(&self) -> &str {
        links::own(self.request.target.split('?').next().unwrap_or_default())
    }

    /// The URL of this page with other values of some parameters. An empty value removes one.
    pub(crate) fn url_with(&self, changes: &[(&str, &str)]) -> String {
        let mut parameters = Vec::new();
        for (key, value) in self.request.query.pairs() {
            if key != "done" && changes.iter().all(|(changed, _)| changed != key) {
                parameters.push((key.as_str(), value.as_str()));
            }
        }
        parameters.extend(changes);
        links::with(self.path(), &parameters)
    }

    /// Fails at once while the cluster is known to be gone, so that no page waits for it.
    pub(crate) fn check_reachable(&self) -> Outcome<()> {
        match self.observed.outage {
            Some(_) => Err(Failure::unavailable("this needs the cluster, which does not answer")),
            None => Ok(()),
        }
    }

    pub(crate) async fn admin(&self) -> Outcome<Admin> {
        self.check_reachable()?;
        Ok(self.viewer.admin().await?)
    }

    pub(crate) async fn registry(&self) -> Outcome<Option<Registry>> {
        if self.options.registry.is_none() {
            self.check_reachable()?;
        }
        self.viewer.registry().await
    }

    /// The failure for something that the snapshot lacks.
    pub(crate) fn missing(&self, kind: &str, name: &str) -> Failure {
        if self.snapshot().at_ms == 0 || self.observed.outage.is_some() {
            return Failure::unavailable("the cluster has not answered yet");
        }
        let rights = if self.options.requires_login { ", or you may not see it" } else { "" };
        Failure::not_found(&format!("there is no {kind} {name}{rights}"))
    }

    pub(crate) fn topic(&self, name: &str) -> Outcome<&TopicRow> {
        self.snapshot().topic(name).ok_or_else(|| self.missing("topic", name))
    }

    /// The start of a call of `ottla` for this cluster.
    pub(crate) fn command(&self, words: &str) -> CommandLine {
        CommandLine::new(match self.options.bootstrap_servers.first().map(String::as_str) {
            None | Some("127.0.0.1:9092") => format!("ottla {words}"),
            Some(address) => format!("ottla -b {} {words}", shell_word(address)),
        })
    }
}
