//! A client of a schema registry with Confluent's REST API: Ottla's own, or any other. [`Decoder`]
//! and [`Encoder`] turn framed records into JSON and back, and [`import`] copies a registry.

mod compile;
mod decoder;
mod diff;
mod encoder;
mod error;
pub mod import;
mod resolver;
mod schema;
mod transport;

use std::sync::Arc;

use futures_util::StreamExt;
use ottla_common::http::Method;
use ottla_common::http_client::encode_segment;
use ottla_common::tls::ConnectorOptions;
pub use ottla_search::framing::Part;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

pub use decoder::{Decoded, Decoder, Editable};
pub(crate) use decoder::{Shaped, TableKey};
pub use diff::{DiffLine, diff};
pub use encoder::Encoder;
pub use error::RegistryError;
use ottla_client::cluster::Cluster;
pub use schema::{Reference, Schema, SchemaVersion, indent_json};
pub use transport::Login;
pub(crate) use transport::{Server, server};
use transport::{Transport, broker_tls, single_identity_tls};

/// Requests at once, when many subjects are read.
const CONCURRENT_REQUESTS: usize = 4;

/// The most schemas that a registry lists in one response.
const PAGE_SIZE: usize = 1000;

#[derive(Clone, Debug, Deserialize)]
pub struct Compatibility {
    pub is_compatible: bool,
    #[serde(default)]
    pub messages: Vec<String>,
}

/// Clones share the connection.
#[derive(Clone, Debug)]
pub struct RegistryClient {
    transport: Arc<Transport>,
}

impl RegistryClient {
    /// `urls` are separated by commas, and may contain a user and a password. Does not connect yet.
    pub fn new(urls: &str, login: Login, tls: ConnectorOptions) -> Result<Self, RegistryError> {
        Ok(Self { transport: Arc::new(Transport::new(urls, login, tls)?) })
    }

    /// The registry that the cluster's brokers serve, with the cluster's login and TLS settings.
    /// A client with a SASL login presents no certificate, so that a console can act for a visitor.
    pub async fn discover(cluster: &Cluster) -> Result<Option<Self>, RegistryError> {
        let tls = single_identity_tls(&cluster.options().client.security);
        let transport = Transport::discover(cluster, Login::None, tls).await?;
        Ok(transport.map(|transport| Self { transport: Arc::new(transport) }))
    }

    /// Like [`Self::discover`], for a command whose user owns all its credentials: it presents the
    /// certificate, which a listener may require besides SASL. Any `login` but [`Login::None`]
    /// replaces the cluster's.
    pub async fn discover_as(
        cluster: &Cluster,
        login: Login,
    ) -> Result<Option<Self>, RegistryError> {
        let tls = broker_tls(&cluster.options().client.security);
        let transport = Transport::discover(cluster, login, tls).await?;
        Ok(transport.map(|transport| Self { transport: Arc::new(transport) }))
    }

    /// For messages: without secrets.
    pub fn url(&self) -> String {
        self.transport.url().to_owned()
    }

    /// Whether the brokers of the cluster have the same schemas.
    pub(crate) fn is_discovered(&self) -> bool {
        self.transport.is_discovered
    }

    async fn send<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Option<Value>,
    ) -> Result<T, RegistryError> {
        let answer = self.transport.send(method, path, body).await?;
        serde_json::from_slice(&answer).map_err(|error| RegistryError::Unexpected {
            url: self.url(),
            reason: error.to_string(),
        })
    }

    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, RegistryError> {
        self.send(Method::GET, path, None).await
    }

    /// The subjects of all contexts, sorted. With `deleted`, also the soft-deleted ones.
    pub async fn subjects(&self, deleted: bool) -> Result<Vec<String>, RegistryError> {
        let path = format!("/subjects?deleted={deleted}");
        let mut subjects: Vec<String> = self.get(&format!("{path}&subjectPrefix=:*:")).await?;
        // A registry without contexts may take that prefix literally.
        if subjects.is_empty() {
            subjects = self.get(&path).await?;
        }
        subjects.sort_unstable();
        Ok(subjects)
    }

    /// The latest version of each subject, sorted.
    pub async fn latest_versions(&self) -> Result<Vec<SchemaVersion>, RegistryError> {
        let subjects = self.subjects(false).await?;
        let mut found: Vec<SchemaVersion> = Vec::new();
        // Not every registry has this route, or pages it. What it leaves out is asked for singly.
        for offset in (0..subjects.len()).step_by(PAGE_SIZE) {
            let query =
                format!("latestOnly=true&subjectPrefix=:*:&offset={offset}&limit={PAGE_SIZE}");
            found
                .extend(self.get::<Vec<_>>(&format!("/schemas?{query}")).await.unwrap_or_default());
        }
        let sort = |found: &mut Vec<SchemaVersion>| {
            found.sort_by(|a, b| a.subject.cmp(&b.subject).then(b.version.cmp(&a.version)));
            found.dedup_by(|a, b| a.subject == b.subject);
        };
        sort(&mut found);
        let is_missing =
            |name: &&String| found.binary_search_by(|it| it.subject.cmp(name)).is_err();
        let requests: Vec<_> =
            subjects.iter().filter(is_missing).map(|subject| self.version(subject, None)).collect();
        let mut answers = futures_util::stream::iter(requests).buffered(CONCURRENT_REQUESTS);
        while let Some(answer) = answers.next().await {
            match answer {
                Err(error) if error.is_not_found() || error.is_denied() => {}
                answer => found.push(answer?),
            }
        }
        sort(&mut found);
        Ok(found)
    }

    pub async fn versions(&self, subject: &str, deleted: bool) -> Result<Vec<i32>, RegistryError> {
        self.get(&format!("{}/versions?deleted={deleted}", subject_path(subject))).await
    }

    /// `None` is the latest. A version that is named may be soft-deleted.
    pub async fn version(
        &self,
        subject: &str,
        version: Option<i32>,
    ) -> Result<SchemaVersion, RegistryError> {
        let version = version.map_or("latest".to_owned(), |it| format!("{it}?deleted=true"));
        self.get(&format!("{}/versions/{version}", subject_path(subject))).await
    }

    pub async fn schema(&self, id: i32) -> Result<Schema, RegistryError> {
        self.get(&format!("/schemas/ids/{id}")).await
    }

    /// The subjects and versions that have this schema.
    pub async fn usages(&self, id: i32) -> Result<Vec<(String, i32)>, RegistryError> {
        #[derive(Deserialize)]
        struct Usage {
            subject: String,
            version: i32,
        }
        let usages: Vec<Usage> = self.get(&format!("/schemas/ids/{id}/versions")).await?;
        Ok(usages.into_iter().map(|usage| (usage.subject, usage.version)).collect())
    }

    /// Returns the existing version if the subject has this schema.
    pub async fn register(
        &self,
        subject: &str,
        schema: &Schema,
        normalize: bool,
    ) -> Result<SchemaVersion, RegistryError> {
        // Without the flag, the subject's config decides.
        let query = if normalize { "?normalize=true" } else { "" };
        let (path, body) = (subject_path(subject), schema.body());
        let registered: Value =
            self.send(Method::POST, &format!("{path}/versions{query}"), Some(body.clone())).await?;
        match SchemaVersion::deserialize(&registered) {
            Ok(version) => Ok(version),
            // Older registries answer with the ID alone.
            Err(_) => self.send(Method::POST, &format!("{path}{query}"), Some(body)).await,
        }
    }

    /// Whether the schema could be registered, at the subject's compatibility level.
    pub async fn check(
        &self,
        subject: &str,
        schema: &Schema,
    ) -> Result<Compatibility, RegistryError> {
        let path = format!("/compatibility{}/versions?verbose=true", subject_path(subject));
        self.send(Method::POST, &path, Some(schema.body())).await
    }

    /// Deletes a version or all, and returns their numbers. A permanent deletion includes the soft
    /// one that must precede it.
    pub async fn delete(
        &self,
        subject: &str,
        version: Option<i32>,
        permanent: bool,
    ) -> Result<Vec<i32>, RegistryError> {
        let suffix = version.map(|version| format!("/versions/{version}")).unwrap_or_default();
        let path = subject_path(subject) + &suffix;
        let mut deleted = self.send::<Value>(Method::DELETE, &path, None).await;
        if permanent && deleted.as_ref().err().is_none_or(RegistryError::is_not_found) {
            deleted = self.send(Method::DELETE, &format!("{path}?permanent=true"), None).await;
        }
        let all = Vec::deserialize(deleted?).unwrap_or_default();
        Ok(version.map_or(all, |version| vec![version]))
    }

    /// The level in effect for a subject, or the default one.
    pub async fn compatibility(&self, subject: Option<&str>) -> Result<String, RegistryError> {
        let path = format!("{}?defaultToGlobal=true", config_path(subject));
        let config: Value = match self.get(&path).await {
            Err(error) if error.is_not_found() => self.get("/config").await?,
            config => config?,
        };
        let level = config.get("compatibilityLevel").and_then(Value::as_str);
        Ok(level.unwrap_or("BACKWARD").to_owned())
    }

    pub async fn set_compatibility(
        &self,
        subject: Option<&str>,
        level: &str,
    ) -> Result<(), RegistryError> {
        let body = json!({ "compatibility": level.to_ascii_uppercase().replace('-', "_") });
        self.send::<Value>(Method::PUT, &config_path(subject), Some(body)).await.map(drop)
    }

    /// The names of a subject's own settings besides its compatibility level. `None` if the subject
    /// has no config, and so inherits its level.
    pub async fn own_settings(&self, subject: &str) -> Result<Option<Vec<String>>, RegistryError> {
        let mut config: Map<String, Value> = match self.get(&config_path(Some(subject))).await {
            Err(error) if error.is_not_found() => return Ok(None),
            config => config?,
        };
        config.retain(|name, value| name != "compatibilityLevel" && !value.is_null());
        Ok(Some(config.keys().cloned().collect()))
    }

    /// Deletes a subject's whole config, so that the default level applies again.
    pub async fn delete_config(&self, subject: &str) -> Result<(), RegistryError> {
        self.transport.send(Method::DELETE, &config_path(Some(subject)), None).await.map(drop)
    }
}

fn subject_path(subject: &str) -> String {
    format!("/subjects/{}", encode_segment(subject))
}

fn config_path(subject: Option<&str>) -> String {
    subject.map_or("/config".to_owned(), |subject| format!("/config/{}", encode_segment(subject)))
}
