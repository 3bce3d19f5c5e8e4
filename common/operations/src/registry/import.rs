//! Copies a registry into another one with its IDs, versions and configs, so that existing records
//! stay readable. Soft-deleted versions are copied too, since records may still name them.
//!
//! It finds all conflicts before it writes. It can be repeated, and then copies what is new.

use std::collections::{BTreeMap, BTreeSet};

use ottla_common::http::Method;
use ottla_common::http_client::encode_segment;
use serde_json::{Map, Value, json};

use super::schema::context_of;
use super::{RegistryClient, RegistryError, SchemaVersion, config_path, subject_path};

/// A subject and a version.
type Name = (String, i32);

#[derive(Clone, Debug)]
struct Stored {
    version: SchemaVersion,
    is_deleted: bool,
}

/// What an import is going to do.
#[derive(Clone, Debug, Default)]
pub struct ImportPlan {
    /// The versions that the destination lacks, each after those that it refers to.
    pub versions: Vec<SchemaVersion>,
    /// How many it has already.
    pub present: usize,
    /// Sentences. With any, nothing is imported.
    pub conflicts: Vec<String>,
    /// To be soft-deleted, each before those that it refers to.
    deletions: Vec<Name>,
    /// By subject; `None` is the default config.
    configs: Vec<(Option<String>, Value)>,
    /// The modes that the source's subjects have at the destination, before and after.
    modes: BTreeMap<String, Value>,
}

impl ImportPlan {
    /// Reads both registries, and changes nothing.
    pub async fn new(from: &RegistryClient, to: &RegistryClient) -> Result<Self, RegistryError> {
        let (source, target) = (read_all(from).await?, read_all(to).await?);
        let mut plan = Self { conflicts: conflicts(&source, &target), ..Self::default() };
        for name in in_order(&source) {
            let Some(stored) = source.get(name) else { continue };
            match target.get(name) {
                Some(_) => plan.present += 1,
                None => plan.versions.push(stored.version.clone()),
            }
            if stored.is_deleted && target.get(name).is_none_or(|copy| !copy.is_deleted) {
                plan.deletions.push(name.clone());
            }
        }
        plan.deletions.reverse();
        let subjects: BTreeSet<&String> = source.keys().map(|(subject, _)| subject).collect();
        // The default config would also apply to the destination's own subjects.
        let takes_default = target.keys().all(|(subject, _)| subjects.contains(subject));
        let scopes = subjects.iter().map(|subject| Some(subject.as_str()));
        for subject in scopes.chain(takes_default.then_some(None)) {
            if let Some(config) = optional(from.get(&config_path(subject)).await)? {
                plan.configs.push((subject.map(str::to_owned), writable(config)));
            }
        }
        for subject in subjects {
            let mode = optional(to.get::<Value>(&mode_path(subject)).await)?;
            let mode = mode.filter(|mode| mode.get("mode").is_some());
            plan.modes.extend(mode.map(|mode| (subject.clone(), mode)));
        }
        Ok(plan)
    }

    /// The subjects that get or lose versions.
    pub fn written(&self) -> BTreeSet<&str> {
        let added = self.versions.iter().map(|version| version.subject.as_str());
        added.chain(self.deletions.iter().map(|(subject, _)| subject.as_str())).collect()
    }

    /// The subjects that the destination has in the mode IMPORT. They keep it: an operator's choice
    /// looks the same as what an interrupted import has left.
    pub fn in_import_mode(&self) -> impl Iterator<Item = &str> {
        let is_import = |mode: &Value| mode.get("mode").is_some_and(|mode| mode == "IMPORT");
        self.modes.iter().filter(move |(_, mode)| is_import(mode)).map(|(it, _)| it.as_str())
    }

    pub async fn run(&self, to: &RegistryClient) -> Result<(), RegistryError> {
        if let Some(conflict) = self.conflicts.first() {
            return Err(RegistryError::Schema(conflict.clone()));
        }
        for versions in self.versions.chunk_by(|a, b| a.subject == b.subject) {
            let Some(first) = versions.first() else { continue };
            self.importing(to, &first.subject, add_versions(to, versions)).await?;
        }
        for (subject, version) in &self.deletions {
            self.importing(to, subject, to.delete(subject, Some(*version), false)).await?;
        }
        let written = self.written();
        for (subject, config) in &self.configs {
            let path = config_path(subject.as_deref());
            if optional(to.get(&path).await)?.map(writable).as_ref() != Some(config) {
                let setting = to.send::<Value>(Method::PUT, &path, Some(config.clone()));
                match subject.as_deref().filter(|subject| written.contains(subject)) {
                    Some(subject) => self.importing(to, subject, setting).await?,
                    None => setting.await?,
                };
            }
        }
        Ok(())
    }

    /// Puts a subject into the mode IMPORT for one change. That mode refuses applications, so an
    /// interrupted import must not leave it on many subjects.
    async fn importing<T>(
        &self,
        to: &RegistryClient,
        subject: &str,
        change: impl Future<Output = Result<T, RegistryError>>,
    ) -> Result<T, RegistryError> {
        let (path, body) = (mode_path(subject) + "?force=true", json!({ "mode": "IMPORT" }));
        let result = match to.send::<Value>(Method::PUT, &path, Some(body)).await {
            Ok(_) => change.await,
            Err(error) => Err(error),
        };
        let mode = self.modes.get(subject).cloned();
        let method = if mode.is_some() { Method::PUT } else { Method::DELETE };
        let restored = optional(to.send::<Value>(method, &mode_path(subject), mode).await);
        result.and_then(|value| restored.map(|_| value))
    }
}

async fn add_versions(
    to: &RegistryClient,
    versions: &[SchemaVersion],
) -> Result<(), RegistryError> {
    for SchemaVersion { subject, version, id, schema, .. } in versions {
        let mut body = schema.body();
        if let Some(body) = body.as_object_mut() {
            body.extend([("id".to_owned(), json!(id)), ("version".to_owned(), json!(version))]);
        }
        let path = subject_path(subject) + "/versions";
        to.send::<Value>(Method::POST, &path, Some(body)).await.map_err(|error| {
            RegistryError::Schema(format!("cannot import version {version} of {subject}: {error}"))
        })?;
    }
    Ok(())
}

async fn read_all(client: &RegistryClient) -> Result<BTreeMap<Name, Stored>, RegistryError> {
    let mut all = BTreeMap::new();
    for subject in client.subjects(true).await? {
        let live = optional(client.versions(&subject, false).await)?.unwrap_or_default();
        for number in optional(client.versions(&subject, true).await)?.unwrap_or_default() {
            let version = client.version(&subject, Some(number)).await?;
            let version = SchemaVersion { subject: subject.clone(), ..version };
            let is_deleted = !live.contains(&number);
            all.insert((subject.clone(), number), Stored { version, is_deleted });
        }
    }
    Ok(all)
}

fn conflicts(source: &BTreeMap<Name, Stored>, target: &BTreeMap<Name, Stored>) -> Vec<String> {
    let id_of = |version: &SchemaVersion| (context_of(&version.subject).to_owned(), version.id);
    let taken: BTreeMap<_, _> =
        target.values().map(|it| (id_of(&it.version), &it.version)).collect();
    let conflict = |(name, Stored { version: new, .. }): (&Name, &Stored)| {
        let (subject, number, id) = (&new.subject, new.version, new.id);
        if let Some(old) = target.get(name).filter(|old| old.version.id != id) {
            let old = old.version.id;
            return Some(format!("version {number} of {subject} has ID {id}, but {old} here"));
        }
        let old = taken.get(&id_of(new))?;
        let (is_same_text, is_same_imports) =
            (old.schema.text == new.schema.text, old.schema.references == new.schema.references);
        (!is_same_text || !is_same_imports)
            .then(|| format!("ID {id} of {subject} is another schema here, of {}", old.subject))
    };
    source.iter().filter_map(conflict).collect()
}

/// Each version after those that it refers to, and after the earlier ones of its subject.
fn in_order(source: &BTreeMap<Name, Stored>) -> Vec<&Name> {
    let (mut order, mut seen) = (Vec::new(), BTreeSet::new());
    // A name is on the stack twice: to add what it needs, and then to be added itself.
    let mut stack: Vec<_> = source.keys().rev().map(|name| (name, false)).collect();
    while let Some((name, is_ready)) = stack.pop() {
        if is_ready {
            order.push(name);
        } else if seen.insert(name) {
            stack.push((name, true));
            let references =
                source.get(name).into_iter().flat_map(|it| &it.version.schema.references);
            let referred = references.map(|it| (it.subject_from(&name.0), it.version));
            let referred = referred.filter_map(|name| source.get_key_value(&name));
            let earlier = source.range(..name.clone()).next_back().filter(|(it, _)| it.0 == name.0);
            stack.extend(referred.chain(earlier).map(|(name, _)| (name, false)));
        }
    }
    order
}

/// A registry takes the level under another name than it gives it.
fn writable(mut config: Map<String, Value>) -> Value {
    if let Some(level) = config.remove("compatibilityLevel") {
        config.insert("compatibility".to_owned(), level);
    }
    Value::Object(config)
}

fn mode_path(subject: &str) -> String {
    format!("/mode/{}", encode_segment(subject))
}

fn optional<T>(result: Result<T, RegistryError>) -> Result<Option<T>, RegistryError> {
    match result {
        Err(error) if error.is_not_found() => Ok(None),
        result => result.map(Some),
    }
}
