//! The records of `_schemas`, in the format of Confluent's registry: key and value are JSON.
//! Compaction compares the bytes of keys, so their fields keep Confluent's order.
//!
//! Each of our writes ends with a *seal*: a record of type NOOP, which other registries skip. Its
//! value has the last id of each context, so that an id stays used when compaction has removed all
//! records of its schema. It also tells our writes from those of others.

use std::collections::BTreeMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};

use crate::definition::{Definition, Stored, number, text};
use crate::error::ApiError;
use crate::names::OWNER_FIELD;
use crate::settings::{Config, Mode};

/// Equal to Confluent's NOOP as JSON but not as bytes, so that theirs do not compact it away.
const SEAL_KEY: &str = r#"{"magic":0,"keytype":"NOOP"}"#;

/// The highest id that was ever issued, by context.
pub type LastIds = BTreeMap<String, i32>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SchemaRecord {
    pub key: String,
    /// `None` is a tombstone.
    pub value: Option<String>,
}

impl SchemaRecord {
    pub(crate) fn owned_by(mut self, owner: Option<&str>) -> Self {
        if let Some((owner, text)) = owner.zip(self.value.as_deref())
            && let Ok(mut value @ Value::Object(_)) = serde_json::from_str::<Value>(text)
        {
            value[OWNER_FIELD] = owner.into();
            self.value = Some(value.to_string());
        }
        self
    }
}

/// What a record is about. A scope is a subject or a context; the default context's is empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Key {
    Schema {
        subject: String,
        version: i32,
    },
    Config(String),
    Mode(String),
    /// Soft-deletes the versions that precede it in the log, up to the one in its value.
    DeleteSubject(String),
    /// Forgets the soft-deleted versions in a scope.
    ClearSubject(String),
    Context(String),
    Seal,
    /// Another registry's NOOP.
    Nothing,
}

impl Key {
    /// `bytes` is the key as it stands in the log, `key` the same as JSON.
    pub(crate) fn read(bytes: &[u8], key: &Value) -> Result<Self, ApiError> {
        let subject = text(key, "subject")?.unwrap_or_default().to_owned();
        Ok(match text(key, "keytype")?.unwrap_or_default() {
            "SCHEMA" => {
                let version = number(key, "version")?;
                let version = version.ok_or_else(|| ApiError::malformed("version", "set"))?;
                Self::Schema { subject, version }
            }
            "CONFIG" => Self::Config(subject),
            "MODE" => Self::Mode(subject),
            "DELETE_SUBJECT" => Self::DeleteSubject(subject),
            "CLEAR_SUBJECT" => Self::ClearSubject(subject),
            "CONTEXT" => Self::Context(text(key, "context")?.unwrap_or_default().to_owned()),
            "NOOP" if bytes == SEAL_KEY.as_bytes() => Self::Seal,
            "NOOP" => Self::Nothing,
            other => return Err(ApiError::new(422, format!("The key type {other:?} is unknown."))),
        })
    }

    pub(crate) fn encode(&self) -> String {
        let of_scope = |kind: &str, scope: &str| {
            let subject = json!(Some(scope).filter(|scope| !scope.is_empty()));
            format!(r#"{{"keytype":"{kind}","subject":{subject},"magic":0}}"#)
        };
        match self {
            Self::Schema { subject, version } => {
                let subject = json!(subject);
                format!(
                    r#"{{"keytype":"SCHEMA","subject":{subject},"version":{version},"magic":1}}"#
                )
            }
            Self::Config(scope) => of_scope("CONFIG", scope),
            Self::Mode(scope) => of_scope("MODE", scope),
            Self::DeleteSubject(subject) => of_scope("DELETE_SUBJECT", subject),
            Self::ClearSubject(scope) => of_scope("CLEAR_SUBJECT", scope),
            Self::Context(name) => {
                let name = json!(name);
                format!(r#"{{"keytype":"CONTEXT","tenant":"default","context":{name},"magic":0}}"#)
            }
            Self::Seal => SEAL_KEY.to_owned(),
            Self::Nothing => r#"{"keytype":"NOOP","magic":0}"#.to_owned(),
        }
    }

    fn with(&self, value: &Value) -> SchemaRecord {
        SchemaRecord { key: self.encode(), value: Some(value.to_string()) }
    }
}

/// The value of a SCHEMA record.
pub(crate) struct SchemaValue<'a> {
    pub subject: &'a str,
    pub version: i32,
    pub id: i32,
    pub schema: &'a Stored,
    pub is_deleted: bool,
}

impl SchemaValue<'_> {
    pub(crate) fn record(&self) -> SchemaRecord {
        let Self { subject, version, id, schema, is_deleted } = *self;
        let mut value = schema.definition.to_json();
        (value["subject"], value["version"]) = (subject.into(), version.into());
        (value["id"], value["deleted"]) = (id.into(), is_deleted.into());
        if schema.guid != schema.definition.guid() {
            value["md5"] = BASE64_STANDARD.encode(schema.guid).into();
        }
        Key::Schema { subject: subject.to_owned(), version }.with(&value)
    }
}

/// The schema in the value of a SCHEMA record. A guid that the record names is kept.
pub(crate) fn stored_schema(value: &Value) -> Result<Stored, ApiError> {
    let mut stored = Stored::new(Definition::from_json(value)?);
    let named = text(value, "md5")?.and_then(|md5| BASE64_STANDARD.decode(md5).ok());
    stored.guid = named.and_then(|bytes| bytes.try_into().ok()).unwrap_or(stored.guid);
    Ok(stored)
}

pub(crate) fn config(scope: &str, config: &Config) -> SchemaRecord {
    Key::Config(scope.to_owned()).with(&in_scope(scope, config.to_json()))
}

pub(crate) fn mode(scope: &str, mode: Mode) -> SchemaRecord {
    Key::Mode(scope.to_owned()).with(&in_scope(scope, json!({"mode": mode.name()})))
}

pub(crate) fn subject_deletion(subject: &str, last_version: i32) -> SchemaRecord {
    let value = json!({"subject": subject, "version": last_version});
    Key::DeleteSubject(subject.to_owned()).with(&value)
}

pub(crate) fn context(name: &str) -> SchemaRecord {
    Key::Context(name.to_owned()).with(&json!({"tenant": "default", "context": name}))
}

pub(crate) fn seal(last_ids: &LastIds) -> SchemaRecord {
    Key::Seal.with(&json!({"lastIds": last_ids}))
}

pub(crate) fn sealed_ids(value: &Value) -> LastIds {
    let ids = value["lastIds"].as_object().into_iter().flatten();
    ids.filter_map(|(context, id)| Some((context.clone(), id.as_i64()?.try_into().ok()?))).collect()
}

fn in_scope(scope: &str, mut value: Value) -> Value {
    if !scope.is_empty() {
        value["subject"] = scope.into();
    }
    value
}
