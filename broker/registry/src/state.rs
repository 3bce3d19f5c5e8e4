//! The state of a registry: subjects with their versions, ids, configs and modes. Only
//! [`Registry::replay`] changes it. Clones share almost everything, so that requests work on
//! snapshots and hold no lock.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;
use serde_json::Value;

use crate::definition::{Definition, Guid, Stored, number, text};
use crate::error::ApiError;
use crate::names::{self, ALL_CONTEXTS, DEFAULT_CONTEXT};
use crate::owners::Owners;
use crate::records::{self, Key, LastIds, SchemaRecord};
use crate::settings::{Config, Mode};

/// About the memory of an entry of a map, without its texts.
const ENTRY_BYTES: usize = 256;

#[derive(Clone, Debug, Default)]
pub struct Registry {
    /// The versions of each subject, in order. No list is empty.
    subjects: OrdMap<Arc<str>, Arc<Vec<Version>>>,
    contexts: BTreeMap<String, Context>,
    last_ids: LastIds,
    /// By scope.
    configs: Arc<BTreeMap<String, Arc<Config>>>,
    modes: Arc<BTreeMap<String, Mode>>,
    /// For our spelling of a key, those of other registries. Each needs a tombstone of its own.
    spellings: Arc<BTreeMap<String, Vec<String>>>,
    /// Whether the last record is a seal; `None` before the first.
    is_sealed: Option<bool>,
    size_bytes: usize,
    owners: Owners,
}

#[derive(Clone, Debug)]
pub(crate) struct Version {
    pub number: i32,
    pub id: i32,
    pub schema: Arc<Stored>,
    /// Soft-deleted: hidden from lists and checks, still served by its id.
    pub is_deleted: bool,
    pub timestamp_ms: i64,
}

/// Ids count within a context.
#[derive(Clone, Debug, Default)]
struct Context {
    ids: OrdMap<i32, Arc<Usage>>,
    guids: OrdMap<Guid, Vec<i32>>,
}

/// The schema of an id, and the subjects and versions that have it.
#[derive(Clone, Debug)]
pub(crate) struct Usage {
    pub schema: Arc<Stored>,
    pub versions: Vec<(Arc<str>, i32)>,
}

impl Usage {
    pub(crate) fn has_subject(&self, subject: &str) -> bool {
        self.versions.iter().any(|(own, _)| **own == *subject)
    }
}

impl Registry {
    /// Applies a record of the log. Parses no schema: old ones may be invalid today, and are served
    /// all the same. An error says why the record was skipped.
    pub fn replay(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
        offset: i64,
        timestamp_ms: i64,
    ) -> Result<(), ApiError> {
        self.is_sealed = Some(false);
        let json = |bytes: &[u8]| {
            let unreadable = |error| ApiError::new(400, format!("It is not JSON: {error}."));
            serde_json::from_slice::<Value>(bytes).map_err(unreadable)
        };
        let (fields, value) = (json(key)?, value.map(json).transpose()?);
        let (meant, value) = (Key::read(key, &fields)?, value.filter(|value| !value.is_null()));
        // Even the id of a record that is skipped may be in use.
        if let (Key::Schema { subject, .. }, Some(value)) = (&meant, &value) {
            self.raise_last_id(names::context_of(subject), number(value, "id")?.unwrap_or(0));
        }
        // Redpanda's writers name the offset that they expect; only the one that got it counts.
        if value.is_some() && fields["seq"].as_i64().is_some_and(|expected| expected != offset) {
            return Err(ApiError::new(409, "The 'seq' in its key is not its offset."));
        }
        self.note_spelling(&meant, key, value.is_some());
        self.apply(meant.clone(), value.as_ref(), timestamp_ms)?;
        match value.zip(self.size_of(&meant)) {
            Some((value, bytes)) => self.owners.charge(&meant, &value, bytes),
            None => self.owners.release(&meant),
        }
        Ok(())
    }

    /// The memory that a record keeps in use, even if it shares its schema with others.
    fn size_of(&self, key: &Key) -> Option<usize> {
        let (name, bytes) = match key {
            Key::Schema { subject, version } => {
                (subject, self.version(subject, *version)?.schema.definition.memory_bytes())
            }
            Key::Config(scope) => (scope, self.own_config(scope)?.memory_bytes()),
            Key::Mode(scope) => (scope, 0),
            _ => return None,
        };
        Some(name.len() + bytes + 2 * ENTRY_BYTES)
    }

    fn apply(&mut self, key: Key, value: Option<&Value>, time_ms: i64) -> Result<(), ApiError> {
        match (key, value) {
            (Key::Schema { subject, version }, Some(value)) => {
                let id = number(value, "id")?.ok_or_else(|| ApiError::malformed("id", "set"))?;
                let schema = Arc::new(records::stored_schema(value)?);
                let is_deleted = value["deleted"] == true;
                let timestamp_ms = value["ts"].as_i64().unwrap_or(time_ms);
                let version = Version { number: version, id, schema, is_deleted, timestamp_ms };
                self.insert(&subject, version)?;
            }
            (Key::Schema { subject, version }, None) => self.remove(&subject, version),
            (Key::Config(scope), value) => {
                let size = |config: &Config| scope.len() + config.memory_bytes() + ENTRY_BYTES;
                let configs = Arc::make_mut(&mut self.configs);
                self.size_bytes -= configs.remove(&scope).map_or(0, |old| size(&old));
                if let Some(config) = value.map(Config::from_record) {
                    self.size_bytes += size(&config);
                    configs.insert(scope, Arc::new(config));
                }
            }
            (Key::Mode(scope), value) => {
                let (modes, size) = (Arc::make_mut(&mut self.modes), scope.len() + ENTRY_BYTES);
                self.size_bytes -= modes.remove(&scope).map_or(0, |_| size);
                if let Some(value) = value {
                    // An unknown mode, such as FORWARD, counts as read-only.
                    let mode = text(value, "mode")?.and_then(Mode::from_name);
                    modes.insert(scope, mode.unwrap_or(Mode::ReadOnly));
                    self.size_bytes += size;
                }
            }
            (Key::DeleteSubject(subject), Some(value)) => {
                // Redpanda names no version, and means all.
                let last = number(value, "version")?.unwrap_or(i32::MAX);
                if let Some(versions) = self.subjects.get_mut(&*subject) {
                    let versions = Arc::make_mut(versions).iter_mut();
                    versions.filter(|it| it.number <= last).for_each(|it| it.is_deleted = true);
                }
            }
            (Key::ClearSubject(scope), Some(_)) => {
                for (subject, version) in self.clone().in_scope(&scope) {
                    if version.is_deleted {
                        self.remove(subject, version.number);
                    }
                }
            }
            (Key::Context(name), Some(_)) => drop(self.contexts.entry(name).or_default()),
            (Key::Context(name), None) => {
                self.contexts.retain(|own, context| *own != name || !context.ids.is_empty());
            }
            (Key::Seal, Some(value)) => {
                self.raise_last_ids(&records::sealed_ids(value));
                self.is_sealed = Some(true);
            }
            _ => {}
        }
        Ok(())
    }

    fn insert(&mut self, subject: &str, mut version: Version) -> Result<(), ApiError> {
        let (name, id) = (names::context_of(subject), version.id);
        if let Some(known) = self.usage(name, id).map(|usage| &usage.schema) {
            if known.definition.text != version.schema.definition.text {
                return Err(ApiError::new(409, format!("The ID {id} has another schema already.")));
            }
            version.schema = known.clone();
        }
        self.remove(subject, version.number);
        let subject: Arc<str> = match self.subjects.get_key_value(subject) {
            Some((shared, _)) => shared.clone(),
            None => subject.into(),
        };
        let context = self.contexts.entry(name.to_owned()).or_default();
        let usage = context.ids.entry(id).or_insert_with(|| {
            self.size_bytes += version.schema.definition.memory_bytes() + ENTRY_BYTES;
            context.guids.entry(version.schema.guid).or_default().push(id);
            Arc::new(Usage { schema: version.schema.clone(), versions: Vec::with_capacity(1) })
        });
        Arc::make_mut(usage).versions.push((subject.clone(), version.number));
        self.size_bytes += subject.len() + ENTRY_BYTES;
        let versions = Arc::make_mut(self.subjects.entry(subject).or_default());
        versions.insert(versions.partition_point(|it| it.number < version.number), version);
        Ok(())
    }

    /// Removes a version, and its id with the last version that has it.
    fn remove(&mut self, subject: &str, number: i32) {
        let Some(id) = self.version(subject, number).map(|version| version.id) else { return };
        self.size_bytes -= subject.len() + ENTRY_BYTES;
        self.owners.release(&Key::Schema { subject: subject.to_owned(), version: number });
        if let Some(versions) = self.subjects.get_mut(subject) {
            Arc::make_mut(versions).retain(|version| version.number != number);
            if versions.is_empty() {
                self.subjects.remove(subject);
            }
        }
        let Some(context) = self.contexts.get_mut(names::context_of(subject)) else { return };
        let Some(usage) = context.ids.get_mut(&id).map(Arc::make_mut) else { return };
        usage.versions.retain(|(own, version)| (&**own, *version) != (subject, number));
        if usage.versions.is_empty() {
            let guid = usage.schema.guid;
            self.size_bytes -= usage.schema.definition.memory_bytes() + ENTRY_BYTES;
            context.ids.remove(&id);
            let mut ids = context.guids.remove(&guid).unwrap_or_default();
            ids.retain(|other| *other != id);
            if !ids.is_empty() {
                context.guids.insert(guid, ids);
            }
        }
    }

    fn note_spelling(&mut self, key: &Key, bytes: &[u8], is_live: bool) {
        let (ours, theirs) = (key.encode(), String::from_utf8_lossy(bytes));
        if ours == theirs || *key == Key::Nothing {
            return;
        }
        let spellings = Arc::make_mut(&mut self.spellings);
        let mut others = spellings.remove(&ours).unwrap_or_default();
        others.retain(|other| *other != theirs);
        others.extend(is_live.then(|| theirs.into_owned()));
        if !others.is_empty() {
            spellings.insert(ours, others);
        }
    }

    /// The records that remove `key`, however the log spells it.
    pub(crate) fn tombstones(&self, key: &Key) -> Vec<SchemaRecord> {
        let ours = key.encode();
        let others = self.spellings.get(&ours).cloned().unwrap_or_default();
        others.into_iter().chain([ours]).map(|key| SchemaRecord { key, value: None }).collect()
    }

    fn raise_last_id(&mut self, context: &str, id: i32) {
        if self.last_ids.get(context).is_none_or(|last| *last < id) {
            self.last_ids.insert(context.to_owned(), id);
        }
    }

    /// Lets new ids begin above these, which the log may have lost.
    pub fn raise_last_ids(&mut self, last_ids: &LastIds) {
        last_ids.iter().for_each(|(context, id)| self.raise_last_id(context, *id));
    }

    pub fn last_ids(&self) -> &LastIds {
        &self.last_ids
    }

    /// Whether an Ottla broker wrote the last record; `None` if the log is empty.
    pub fn is_sealed(&self) -> Option<bool> {
        self.is_sealed
    }

    pub(crate) fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    pub(crate) fn owners(&self) -> &Owners {
        &self.owners
    }

    /// All subjects in the order of their names, also those whose versions are all soft-deleted.
    pub(crate) fn subjects(&self) -> impl Iterator<Item = (&str, &[Version])> {
        self.subjects.iter().map(|(subject, versions)| (&**subject, versions.as_slice()))
    }

    /// The versions of a subject, of a context's subjects, or of all.
    pub(crate) fn in_scope(&self, scope: &str) -> Vec<(&str, &Version)> {
        let (is_context, context) = (names::is_context(scope), names::context_of(scope));
        let subjects = self.subjects().filter(|(subject, _)| match is_context {
            true => scope == ALL_CONTEXTS || names::context_of(subject) == context,
            false => *subject == scope,
        });
        subjects.flat_map(|(subject, all)| all.iter().map(move |one| (subject, one))).collect()
    }

    /// In order, soft-deleted ones too.
    pub(crate) fn versions(&self, subject: &str) -> &[Version] {
        self.subjects.get(subject).map_or(&[], |versions| versions.as_slice())
    }

    pub(crate) fn version(&self, subject: &str, number: i32) -> Option<&Version> {
        let versions = self.versions(subject);
        versions.get(versions.binary_search_by_key(&number, |version| version.number).ok()?)
    }

    /// The newest version that is not deleted.
    pub(crate) fn latest(&self, subject: &str) -> Option<&Version> {
        self.versions(subject).iter().rfind(|version| !version.is_deleted)
    }

    pub(crate) fn has_context(&self, name: &str) -> bool {
        name == DEFAULT_CONTEXT || self.contexts.contains_key(name)
    }

    /// The default context first.
    pub(crate) fn contexts(&self) -> impl Iterator<Item = &str> {
        let named = self.contexts.keys().map(String::as_str);
        [DEFAULT_CONTEXT].into_iter().chain(named.filter(|name| *name != DEFAULT_CONTEXT))
    }

    pub(crate) fn usage(&self, context: &str, id: i32) -> Option<&Usage> {
        self.contexts.get(context)?.ids.get(&id).map(|usage| &**usage)
    }

    pub(crate) fn ids_of_guid(&self, context: &str, guid: &Guid) -> &[i32] {
        let ids = self.contexts.get(context).and_then(|context| context.guids.get(guid));
        ids.map_or(&[], Vec::as_slice)
    }

    /// The id that a context has given to this definition. Equal hashes prove nothing.
    pub(crate) fn id_of(&self, context: &str, definition: &Definition) -> Option<i32> {
        let is_equal = |id: &i32| {
            self.usage(context, *id).is_some_and(|it| it.schema.definition == *definition)
        };
        self.ids_of_guid(context, &definition.guid()).iter().copied().find(is_equal)
    }

    /// Every reference, as the subject and version that has it and the subject and version it
    /// names.
    pub(crate) fn references(&self) -> Vec<Link<'_>> {
        let mut links = Vec::new();
        for (subject, version) in self.in_scope(ALL_CONTEXTS) {
            for reference in &version.schema.definition.references {
                let target = names::qualified(names::context_of(subject), &reference.subject);
                links.push(Link { subject, version, target, target_version: reference.version });
            }
        }
        links
    }

    pub(crate) fn own_config(&self, scope: &str) -> Option<&Config> {
        self.configs.get(scope).map(|config| &**config)
    }

    pub(crate) fn own_mode(&self, scope: &str) -> Option<Mode> {
        self.modes.get(scope).copied()
    }

    /// The config in effect: each field comes from the narrowest scope that sets it.
    pub(crate) fn config(&self, scope: &str) -> Config {
        let scopes = enclosing(scope);
        let configs = scopes.iter().filter_map(|scope| self.own_config(scope));
        configs.fold(Config::standard(), Config::merged)
    }

    /// The mode in effect.
    pub(crate) fn mode(&self, scope: &str) -> Mode {
        let modes = enclosing(scope).into_iter().filter_map(|scope| self.own_mode(&scope));
        modes.fold(Mode::ReadWrite, |wider, own| match wider {
            Mode::ReadOnlyOverride => wider,
            _ => own,
        })
    }
}

/// A reference of a version to another.
pub(crate) struct Link<'a> {
    pub subject: &'a str,
    pub version: &'a Version,
    pub target: String,
    pub target_version: i32,
}

/// The scopes whose settings apply to `scope`, the widest first.
fn enclosing(scope: &str) -> [String; 3] {
    [ALL_CONTEXTS.to_owned(), names::qualified(names::context_of(scope), ""), scope.to_owned()]
}
