//! One request while it is decided: reads its parameters, checks its rights, collects its records.

use serde_json::Value;

use super::{Allowance, Call, Caller, Decision, Right};
use crate::definition::Stored;
use crate::error::ApiError;
use crate::limits::{BODY_TREE_BYTES_MAX, CONTEXTS_MAX, REGISTRY_BYTES_MAX};
use crate::names::{self, DEFAULT_CONTEXT};
use crate::records::{self, Key, SchemaRecord};
use crate::resolver::Resolver;
use crate::settings::Mode;
use crate::state::{Registry, Version};
use ottla_schemas::{Format, Schema, SchemaId, Strictness, tree_bytes};

pub(super) struct Session<'a> {
    pub registry: &'a Registry,
    /// Its path is without the prefix `/contexts/{context}`.
    pub call: Call<'a>,
    pub caller: &'a dyn Caller,
    /// The context in that prefix.
    context: Option<String>,
    decision: Decision,
}

/// A version in a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Which {
    Latest,
    Number(i32),
}

impl<'a> Session<'a> {
    pub(super) fn new(
        registry: &'a Registry,
        call: Call<'a>,
        caller: &'a dyn Caller,
        context: Option<String>,
    ) -> Self {
        Self { registry, call, caller, context, decision: Decision::default() }
    }

    pub(super) fn segment(&self, index: usize) -> &'a str {
        self.call.path.get(index).copied().unwrap_or_default()
    }

    pub(super) fn parameters(&self, key: &'a str) -> impl Iterator<Item = &'a str> + use<'a> {
        let pairs = self.call.query.iter().filter(move |(own, _)| own == key);
        pairs.map(|(_, value)| value.as_str())
    }

    pub(super) fn parameter(&self, key: &'a str) -> Option<&'a str> {
        self.parameters(key).next()
    }

    pub(super) fn flag(&self, key: &'a str) -> bool {
        self.parameter(key).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    pub(super) fn body(&self) -> Result<Value, ApiError> {
        let body = self.call.body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(self.call.body);
        if tree_bytes(body) > BODY_TREE_BYTES_MAX {
            return Err(ApiError::too_large("The body has too many JSON values."));
        }
        match serde_json::from_slice(body) {
            Ok(object @ Value::Object(_)) => Ok(object),
            Ok(_) => Err(ApiError::new(422, "The body must be a JSON object.")),
            Err(_) if body.is_empty() => Err(ApiError::new(422, "The body is empty.")),
            Err(error) => Err(ApiError::new(400, format!("The body is not JSON: {error}."))),
        }
    }

    /// A subject or a context in its canonical spelling.
    pub(super) fn qualified(&self, name: &str) -> String {
        names::qualified(self.context.as_deref().unwrap_or(DEFAULT_CONTEXT), name)
    }

    /// The `subjectPrefix` of a listing. `default` applies if the request names no context either.
    pub(super) fn prefix(&self, default: &str) -> String {
        let given = self.parameter("subjectPrefix");
        match given.unwrap_or(if self.context.is_some() { "" } else { default }) {
            prefix if prefix.starts_with(names::ANY_CONTEXT) => prefix.to_owned(),
            prefix => self.qualified(prefix),
        }
    }

    /// The subject in a segment of the path, or the one that it is an alias of, if the caller has
    /// the right on it.
    pub(super) fn subject(&mut self, index: usize, right: Right) -> Result<String, ApiError> {
        let named = self.qualified(self.segment(index));
        self.require(right, Some(&named))?;
        let config = self.registry.own_config(&named).filter(|_| !names::is_context(&named));
        let Some(alias) = config.and_then(|config| config.alias()) else { return Ok(named) };
        let meant = names::qualified(names::context_of(&named), alias);
        self.require(right, Some(&meant))?;
        Ok(meant)
    }

    pub(super) fn require(&mut self, right: Right, subject: Option<&str>) -> Result<(), ApiError> {
        if !self.caller.may(right, subject) {
            let operation = match right {
                Right::Describe => "Describe",
                Right::Write => "Write",
                Right::Delete => "Delete",
                Right::Configure => "AlterConfigs",
            };
            let on = subject.map_or("the cluster".to_owned(), |name| format!("subject '{name}'"));
            return Err(ApiError::new(40301, format!("User is denied {operation} on {on}.")));
        }
        if right != Right::Describe {
            self.decision.change = Some((right, subject.map(str::to_owned)));
        }
        Ok(())
    }

    pub(super) fn which(&self, index: usize) -> Result<Which, ApiError> {
        let text = self.segment(index).trim();
        match text.parse() {
            Ok(number @ 1..) => Ok(Which::Number(number)),
            Ok(-1) => Ok(Which::Latest),
            _ if text.eq_ignore_ascii_case("latest") => Ok(Which::Latest),
            _ => Err(ApiError::new(
                42202,
                format!(
                    "The specified version '{text}' is not a valid version id. Use a number from \
                     1 to 2147483647, or latest."
                ),
            )),
        }
    }

    /// The versions of a subject, of which there must be one.
    pub(super) fn versions(
        &self,
        subject: &str,
        with_deleted: bool,
    ) -> Result<Vec<&'a Version>, ApiError> {
        let all = self.registry.versions(subject).iter();
        let versions: Vec<_> = all.filter(|version| with_deleted || !version.is_deleted).collect();
        if versions.is_empty() { Err(ApiError::no_subject(subject)) } else { Ok(versions) }
    }

    pub(super) fn version(
        &self,
        subject: &str,
        which: Which,
        with_deleted: bool,
    ) -> Result<&'a Version, ApiError> {
        let mut versions = self.versions(subject, with_deleted)?.into_iter();
        match which {
            Which::Latest => versions.next_back().ok_or_else(|| ApiError::no_version("latest")),
            Which::Number(number) => {
                versions.find(|it| it.number == number).ok_or_else(|| ApiError::no_version(number))
            }
        }
    }

    /// The part of a list that `offset` and `limit` select.
    pub(super) fn page<T>(&self, mut all: Vec<T>) -> Vec<T> {
        let number = |key| self.parameter(key).and_then(|text| text.parse::<usize>().ok());
        all.drain(..number("offset").unwrap_or(0).min(all.len()));
        all.truncate(number("limit").unwrap_or(usize::MAX));
        all
    }

    pub(super) fn list(&self, all: Vec<Value>) -> String {
        Value::Array(self.page(all)).to_string()
    }

    /// Runs `work` with a resolver that stops when the caller's time is up.
    pub(super) fn resolving<T>(&self, work: impl FnOnce(&mut Resolver<'_>) -> T) -> T {
        work(&mut Resolver::new(self.registry, &|| self.caller.is_out_of_time()))
    }

    /// Whether the query asks for `format=serialized`. Refuses the formats that we cannot print.
    fn wants_serialized(&self) -> Result<bool, ApiError> {
        let format = self.parameter("format").unwrap_or_default();
        match format.to_ascii_lowercase().as_str() {
            "" | "default" => Ok(false),
            "serialized" => Ok(true),
            _ => Err(ApiError::new(
                422,
                format!(
                    "The format {format:?} is not supported. Omit it to get the stored text, or \
                     use format=serialized for a Protobuf descriptor."
                ),
            )),
        }
    }

    /// The text of a schema in the requested `format`. As in Confluent's registry, the serialized
    /// form of Avro and JSON Schema is their text.
    pub(super) fn text(&self, subject: &str, stored: &Stored) -> Result<String, ApiError> {
        let definition = &stored.definition;
        if !self.wants_serialized()? || definition.format != Format::Protobuf {
            return Ok(definition.text.clone());
        }
        let schema: Schema =
            self.resolving(|it| it.parse(subject, definition, Strictness::Stored))?;
        Ok(schema.serialized().unwrap_or_default())
    }

    /// A version as responses show it.
    pub(super) fn shown(&self, subject: &str, version: &Version) -> Result<Value, ApiError> {
        let mut shown = version.schema.definition.to_json();
        shown["schema"] = self.text(subject, &version.schema)?.into();
        (shown["subject"], shown["version"]) = (subject.into(), version.number.into());
        (shown["id"], shown["deleted"]) = (version.id.into(), version.is_deleted.into());
        shown["guid"] = SchemaId::Guid(version.schema.guid).to_string().into();
        if version.timestamp_ms > 0 {
            shown["ts"] = version.timestamp_ms.into();
        }
        Ok(shown)
    }

    pub(super) fn settle(&mut self) {
        self.decision.is_settled = true;
    }

    pub(super) fn check_writable(&self, scope: &str) -> Result<(), ApiError> {
        if !matches!(self.registry.mode(scope), Mode::ReadOnly | Mode::ReadOnlyOverride) {
            return Ok(());
        }
        Err(ApiError::not_permitted(match scope {
            "" => "The registry is in read-only mode.".to_owned(),
            _ => format!("Subject '{scope}' is in read-only mode."),
        }))
    }

    /// Refuses to add to a registry that is full, or for a caller that has used up its allowance.
    pub(super) fn check_room(&self) -> Result<(), ApiError> {
        if let Some(Allowance { owner, bytes_max }) = self.caller.allowance() {
            let owned = self.registry.owners().bytes_of(&owner);
            if owned >= bytes_max / 2 {
                self.caller.note_shortage(owned, owned >= bytes_max);
            }
            if owned >= bytes_max {
                return Err(ApiError::too_large(format!(
                    "{owner} holds {owned} bytes of the registry, and may hold {bytes_max}. Delete \
                     unused subjects permanently, or raise schema.registry.user.bytes.max."
                )));
            }
        }
        match self.registry.size_bytes() < REGISTRY_BYTES_MAX {
            true => Ok(()),
            false => Err(ApiError::too_large(format!(
                "The registry holds its limit of {REGISTRY_BYTES_MAX} bytes. Delete subjects \
                 permanently to make room."
            ))),
        }
    }

    /// Writes a record that counts towards the caller's allowance.
    pub(super) fn write_owned(&mut self, record: SchemaRecord) {
        let owner = self.caller.allowance().map(|allowance| allowance.owner);
        self.decision.records.push(record.owned_by(owner.as_deref()));
    }

    /// Writes a record that keeps the owner of the one that it replaces.
    pub(super) fn write(&mut self, record: SchemaRecord) {
        let owner = self.registry.owners().of(&record.key);
        self.decision.records.push(record.owned_by(owner));
    }

    pub(super) fn erase(&mut self, key: &Key) {
        self.decision.records.extend(self.registry.tombstones(key));
    }

    /// Notes that the records use an id.
    pub(super) fn take_id(&mut self, context: &str, id: i32) -> Result<(), ApiError> {
        let known = self.registry.last_ids();
        if !known.contains_key(context) && known.len() >= CONTEXTS_MAX {
            return Err(ApiError::too_large(format!("There may be {CONTEXTS_MAX} contexts.")));
        }
        if !self.registry.has_context(context) {
            self.write(records::context(context));
        }
        if known.get(context).is_none_or(|last| *last < id) {
            self.decision.last_ids.insert(known.clone()).insert(context.to_owned(), id);
        }
        Ok(())
    }

    pub(super) fn finish(mut self, body: String) -> Decision {
        if self.decision.records.is_empty() {
            self.decision.change = None;
        } else {
            let last_ids = self.decision.last_ids.as_ref().unwrap_or(self.registry.last_ids());
            let seal = records::seal(last_ids);
            self.write(seal);
        }
        Decision { body, ..self.decision }
    }
}
