//! What makes a schema's identity: its text, references, metadata and rules. Requests, responses
//! and the log spell them with the same JSON fields.

use std::sync::OnceLock;

use md5::{Digest, Md5};
use serde_json::{Value, json};

use crate::contract::{Contract, items};
use crate::error::ApiError;
use ottla_schemas::Format;

/// The MD5 of a definition, which names it in every registry.
pub(crate) type Guid = [u8; 16];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Definition {
    pub format: Format,
    pub text: String,
    pub references: Vec<Reference>,
    pub contract: Contract,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Reference {
    /// Avro's full name, Protobuf's import path, or JSON Schema's `$ref`.
    pub name: String,
    /// In the referrer's context, unless it names another.
    pub subject: String,
    pub version: i32,
}

/// A definition in the registry, shared by all versions that have it.
#[derive(Debug)]
pub(crate) struct Stored {
    pub definition: Definition,
    pub guid: Guid,
    /// Computed when a look-up first needs them: replay parses nothing.
    pub forms: OnceLock<Forms>,
}

/// Digests of a schema as our printer writes it. The stored text may come from another printer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Forms {
    pub printed: [u8; 16],
    pub normalized: [u8; 16],
}

pub(crate) fn digest(text: &str) -> [u8; 16] {
    Md5::digest(text).into()
}

/// A field that holds a number of 32 bits, or such a number as text. `None` if it is null.
pub(crate) fn number(object: &Value, field: &str) -> Result<Option<i32>, ApiError> {
    let parsed = match &object[field] {
        Value::Null => return Ok(None),
        Value::String(text) => text.parse().ok(),
        other => other.as_i64().and_then(|number| number.try_into().ok()),
    };
    parsed.map(Some).ok_or_else(|| ApiError::malformed(field, "a whole number of 32 bits"))
}

/// A field that holds text. `None` if it is null.
pub(crate) fn text<'a>(object: &'a Value, field: &str) -> Result<Option<&'a str>, ApiError> {
    match &object[field] {
        Value::Null => Ok(None),
        Value::String(text) => Ok(Some(text)),
        _ => Err(ApiError::malformed(field, "a string")),
    }
}

impl Definition {
    /// Reads the fields of a request or of a record. A missing text is empty.
    pub(crate) fn from_json(object: &Value) -> Result<Self, ApiError> {
        let format = match text(object, "schemaType")?.filter(|name| !name.is_empty()) {
            Some(name) => Format::from_name(name).ok_or_else(|| {
                ApiError::invalid_schema(format!("the type {name:?} is not AVRO, PROTOBUF or JSON"))
            })?,
            None => Format::Avro,
        };
        let listed = &object["references"];
        if !listed.is_null() && !listed.is_array() {
            return Err(ApiError::malformed("references", "a list"));
        }
        let mut references = Vec::new();
        for entry in items(listed) {
            let (Some(name), Some(subject), Some(version)) =
                (text(entry, "name")?, text(entry, "subject")?, number(entry, "version")?)
            else {
                let reason = "each reference needs a name, a subject and a version";
                return Err(ApiError::invalid_schema(reason));
            };
            references.push(Reference { name: name.into(), subject: subject.into(), version });
        }
        Ok(Self {
            format,
            text: text(object, "schema")?.unwrap_or_default().to_owned(),
            references,
            contract: Contract::new(&object["metadata"], &object["ruleSet"]),
        })
    }

    /// An object with the fields that are not empty.
    pub(crate) fn to_json(&self) -> Value {
        let mut object = json!({"schemaType": self.format.name(), "schema": self.text});
        if !self.references.is_empty() {
            let entry = |it: &Reference| {
                let Reference { name, subject, version } = it;
                json!({"name": name, "subject": subject, "version": version})
            };
            object["references"] = self.references.iter().map(entry).collect();
        }
        let Contract { metadata, rules } = &self.contract;
        for (field, part) in [("metadata", metadata), ("ruleSet", rules)] {
            if !part.is_null() {
                object[field] = part.clone();
            }
        }
        object
    }

    pub(crate) fn guid(&self) -> Guid {
        let mut hash = Md5::new();
        hash.update(&self.text);
        for Reference { name, subject, version } in &self.references {
            hash.update(name);
            hash.update(subject);
            hash.update(version.to_be_bytes());
        }
        self.contract.hash(&mut hash);
        hash.finalize().into()
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        let references = self.references.iter().map(|it| it.name.len() + it.subject.len() + 64);
        self.text.len() + references.sum::<usize>() + self.contract.memory_bytes()
    }
}

impl Stored {
    pub(crate) fn new(definition: Definition) -> Self {
        Self { guid: definition.guid(), definition, forms: OnceLock::new() }
    }
}
