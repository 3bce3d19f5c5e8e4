//! Schemas as the registry's API sends and takes them.

use ottla_schemas::{Format, Json, Strictness};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Value, json};

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Schema {
    /// `AVRO`, `PROTOBUF` or `JSON`.
    #[serde(default = "avro", deserialize_with = "type_or_avro")]
    pub schema_type: String,
    #[serde(rename = "schema")]
    pub text: String,
    #[serde(default, deserialize_with = "list_or_empty")]
    pub references: Vec<Reference>,
    pub metadata: Option<Value>,
    pub rule_set: Option<Value>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Reference {
    /// An Avro full name, a Protobuf import, or a `$ref`.
    pub name: String,
    pub subject: String,
    pub version: i32,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct SchemaVersion {
    pub subject: String,
    pub version: i32,
    pub id: i32,
    pub guid: Option<String>,
    #[serde(flatten)]
    pub schema: Schema,
}

impl Schema {
    /// Indented, for people and for [`diff`](super::diff).
    pub fn pretty(&self) -> String {
        indent_json(&self.text).unwrap_or_else(|| self.text.trim_end().to_owned())
    }

    /// Like [`Self::pretty`], but as a registry would store it if it parses alone, so that a file
    /// and a version differ only in what matters.
    pub fn comparable(&self) -> String {
        let format = Format::from_name(&self.schema_type).filter(|_| self.references.is_empty());
        let parsed =
            format.map(|it| ottla_schemas::Schema::parse(it, &self.text, &[], Strictness::Stored));
        parsed.and_then(Result::ok).map_or_else(|| self.pretty(), |parsed| parsed.pretty())
    }

    /// The schema in a request, without empty fields, which some registries refuse.
    pub fn body(&self) -> Value {
        let optional = [
            ("schemaType", (!self.schema_type.is_empty()).then(|| json!(self.schema_type))),
            ("references", (!self.references.is_empty()).then(|| json!(self.references))),
            ("metadata", self.metadata.clone()),
            ("ruleSet", self.rule_set.clone()),
            ("schema", Some(json!(self.text))),
        ];
        optional.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
    }
}

/// Keeps the order of keys and the digits of numbers. `None` if the text is not JSON.
pub fn indent_json(json: &str) -> Option<String> {
    Json::parse(json).ok().map(|json| json.pretty())
}

/// The prefix of a subject that names its context, such as `:.test:`; empty for the default one.
pub(super) fn context_of(subject: &str) -> &str {
    let name = subject.strip_prefix(":.").and_then(|rest| rest.split_once(':'));
    name.and_then(|(context, _)| subject.get(..context.len() + 3)).unwrap_or_default()
}

impl Reference {
    /// The subject with the context of the schema that refers to it, unless it has its own.
    pub(super) fn subject_from(&self, referrer: &str) -> String {
        match context_of(&self.subject) {
            "" => format!("{}{}", context_of(referrer), self.subject),
            _ => self.subject.strip_prefix(":.:").unwrap_or(&self.subject).to_owned(),
        }
    }
}

fn avro() -> String {
    "AVRO".to_owned()
}

fn type_or_avro<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or_else(avro))
}

fn list_or_empty<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Reference>, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or_default())
}
