//! A client of Kafka Connect's REST API. What it returns has no secrets: configs, stack traces and
//! the worker's errors pass through `secrets` first. [`sink_lags`] asks the brokers for the lag,
//! and [`check_workers`] for the workers that are alive.

mod connector;
mod definition;
mod edit;
mod error;
mod lag;
mod secrets;
#[cfg(test)]
mod tests;
mod transport;
mod workers;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_common::http::Method;
use ottla_common::http_client::encode_segment;
use ottla_common::tls::ConnectorOptions;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::time::timeout;

use crate::registry::Login;
pub use connector::{Connector, ConnectorTask, RunState};
use connector::{Expanded, StatusAnswer};
pub use definition::ConnectorDefinition;
pub use edit::{ConfigDifference, EditedConfig, StoredConfig};
pub use error::ConnectError;
pub use lag::{SinkLag, sink_lags};
pub use secrets::HIDDEN;
use secrets::Secrets;
use transport::{NOT_FORWARDED, Transport};
pub use workers::check_workers;

type Config = BTreeMap<String, String>;

/// A request for one connector waits in the worker's queue, which stands still while the worker
/// waits for the brokers or for a connector. The list does not, so it is read after this time.
const QUEUE_WAIT: Duration = Duration::from_secs(2);

/// Workers put a name into the URLs of their requests to each other as it is. With one of these
/// characters, such a request fails, or reaches another connector: `a;b` becomes `a`.
const UNSAFE_IN_NAMES: [char; 6] = ['/', '\\', '%', ';', '{', '}'];

/// What a restart applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestartScope {
    /// The connector and all its tasks.
    All,
    /// Those of them that have failed.
    Failed,
    Task(u32),
}

/// Clones share the connection.
#[derive(Clone, Debug)]
pub struct ConnectClient {
    transport: Arc<Transport>,
}

fn path(name: &str, rest: &str) -> String {
    format!("/connectors/{}{rest}", encode_segment(name))
}

fn change_path(name: &str, rest: &str) -> String {
    let mut path = path(name, rest);
    if name.contains(UNSAFE_IN_NAMES) {
        path.push(if rest.contains('?') { '&' } else { '?' });
        path.push_str(NOT_FORWARDED);
    }
    path
}

impl ConnectClient {
    /// `urls` name workers of one Connect cluster. They are separated by commas, and may contain a
    /// user and a password. Does not connect yet.
    pub fn new(urls: &str, login: &Login, tls: ConnectorOptions) -> Result<Self, ConnectError> {
        Ok(Self { transport: Arc::new(Transport::new(urls, login, tls)?) })
    }

    /// For messages: without secrets.
    pub fn url(&self) -> String {
        self.transport.url().to_owned()
    }

    /// The parser's own error is dropped, since it quotes what it has found.
    fn parse<T: DeserializeOwned>(&self, body: &[u8]) -> Result<T, ConnectError> {
        serde_json::from_slice(body).map_err(|_| ConnectError::NoWorker { url: self.url() })
    }

    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ConnectError> {
        match self.transport.send(Method::GET, path, None, &Secrets::default()).await {
            Ok(answer) => self.parse(&answer.body),
            Err(error) if error.is_not_found() && !path.starts_with("/connectors/") => {
                Err(ConnectError::NoWorker { url: self.url() })
            }
            Err(error) => Err(error),
        }
    }

    /// The ID of the Kafka cluster that the worker uses.
    pub async fn cluster_id(&self) -> Result<String, ConnectError> {
        #[derive(Deserialize)]
        struct Root {
            kafka_cluster_id: String,
        }
        Ok(self.get::<Root>("/").await?.kafka_cluster_id)
    }

    async fn names(&self) -> Result<Vec<String>, ConnectError> {
        self.get("/connectors").await
    }

    async fn all(&self) -> Result<BTreeMap<String, Expanded>, ConnectError> {
        let mut found: BTreeMap<String, Expanded> =
            self.get("/connectors?expand=status&expand=info").await?;
        // That answer leaves out connectors that have no status yet.
        for name in self.names().await? {
            found.entry(name).or_default();
        }
        Ok(found)
    }

    /// All connectors, sorted by name.
    pub async fn connectors(&self) -> Result<Vec<Connector>, ConnectError> {
        let all = self.all().await?.into_iter();
        Ok(all.map(|(name, expanded)| Connector::new(name, expanded)).collect())
    }

    async fn by_name(&self, name: &str) -> Result<Expanded, ConnectError> {
        // The path without a name is that of the list.
        if name.is_empty() {
            return Err(ConnectError::UnknownConnector(String::new()));
        }
        let info = match self.get(&path(name, "")).await {
            Err(error) if error.is_not_found() => {
                // Whatever else serves this URL knows no such path either.
                self.names().await?;
                return Err(ConnectError::UnknownConnector(name.to_owned()));
            }
            info => Some(info?),
        };
        let status = match self.get(&path(name, "/status")).await {
            Err(error) if error.is_not_found() => None,
            status => Some(status?),
        };
        Ok(Expanded { info, status })
    }

    async fn one(&self, name: &str) -> Result<Expanded, ConnectError> {
        match timeout(QUEUE_WAIT, self.by_name(name)).await {
            Err(_) | Ok(Err(ConnectError::NameNotAddressable)) => {
                let found = self.all().await?.remove(name);
                found.ok_or_else(|| ConnectError::UnknownConnector(name.to_owned()))
            }
            Ok(expanded) => expanded,
        }
    }

    pub async fn connector(&self, name: &str) -> Result<Connector, ConnectError> {
        Ok(Connector::new(name.to_owned(), self.one(name).await?))
    }

    /// Fails if the name is taken. The secrets are sent only once a worker has answered.
    pub async fn create(&self, definition: &ConnectorDefinition) -> Result<(), ConnectError> {
        let name = definition.name();
        if self.names().await?.iter().any(|it| it == name) {
            return Err(ConnectError::Exists(name.to_owned()));
        }
        let mut body = json!({ "name": name, "config": definition.config });
        if let (Some(body), Some(state)) = (body.as_object_mut(), definition.initial_state()) {
            body.insert("initial_state".to_owned(), state.into());
        }
        let secrets = Secrets::of(&definition.config);
        self.transport.send(Method::POST, "/connectors", Some(body), &secrets).await.map(drop)
    }

    pub async fn stored_config(&self, name: &str) -> Result<StoredConfig, ConnectError> {
        let stored = self.one(name).await?.stored_config(name);
        stored.ok_or_else(|| ConnectError::UnknownConnector(name.to_owned()))
    }

    /// The worker validates the config, stores it, and restarts the connector.
    pub async fn update(&self, edited: &EditedConfig) -> Result<(), ConnectError> {
        let StoredConfig { name, config, nulls } = &edited.new;
        let entries = config.iter().map(|(key, it)| (key, (!nulls.contains(key)).then_some(it)));
        let body = json!(entries.collect::<BTreeMap<_, _>>());
        let path = change_path(name, "/config");
        self.transport.send(Method::PUT, &path, Some(body), &Secrets::of(config)).await.map(drop)
    }

    /// Reads the config first, to know which secrets an error may repeat.
    async fn change(&self, method: Method, name: &str, rest: &str) -> Result<Bytes, ConnectError> {
        self.change_found(&self.one(name).await?, method, name, rest).await
    }

    async fn change_found(
        &self,
        found: &Expanded,
        method: Method,
        name: &str,
        rest: &str,
    ) -> Result<Bytes, ConnectError> {
        let secrets = found.secrets().unwrap_or_default();
        Ok(self.transport.send(method, &change_path(name, rest), None, &secrets).await?.body)
    }

    /// Like the other changes, it returns when the worker has accepted it. The tasks follow.
    pub async fn pause(&self, name: &str) -> Result<(), ConnectError> {
        self.change(Method::PUT, name, "/pause").await.map(drop)
    }

    pub async fn resume(&self, name: &str) -> Result<(), ConnectError> {
        self.change(Method::PUT, name, "/resume").await.map(drop)
    }

    /// Returns whether there was anything to restart.
    pub async fn restart(&self, name: &str, scope: RestartScope) -> Result<bool, ConnectError> {
        let found = self.one(name).await?;
        if found.is_stopped() {
            return Err(ConnectError::Stopped(name.to_owned()));
        }
        if let RestartScope::Task(id) = scope {
            let rest = format!("/tasks/{id}/restart");
            return match self.change_found(&found, Method::POST, name, &rest).await {
                Err(ConnectError::Refused { status: 409, .. }) => {
                    Err(ConnectError::TaskWithoutWorker(id))
                }
                sent => sent.map(|_| true),
            };
        }
        let rest =
            format!("/restart?includeTasks=true&onlyFailed={}", scope == RestartScope::Failed);
        let body = self.change_found(&found, Method::POST, name, &rest).await?;
        if body.is_empty() {
            return Err(ConnectError::TasksNotRestarted);
        }
        Ok(self.parse::<StatusAnswer>(&body)?.is_restarting())
    }

    /// The connector's offsets stay.
    pub async fn delete(&self, name: &str) -> Result<(), ConnectError> {
        self.change(Method::DELETE, name, "").await.map(drop)
    }
}
