//! Reads a schema from a file, and finds out its type.

use std::path::{Path, PathBuf};

use clap::Args;
use ottla_operations::registry::{Reference, RegistryClient, Schema};
use serde_json::Value;

use crate::files;
use crate::output::misuse;

#[derive(Args, Debug)]
pub(super) struct SchemaFile {
    /// The subject, usually TOPIC-value or TOPIC-key.
    pub subject: String,
    /// The schema, or - for standard input.
    file: PathBuf,
    /// The type of the schema [default: by the file's name and content]
    #[arg(short = 't', long = "type", value_name = "TYPE", ignore_case = true)]
    #[arg(value_parser = ["avro", "protobuf", "json"])]
    schema_type: Option<String>,
    /// Where an Avro type, a Protobuf import or a $ref is registered; without a version, the
    /// latest. Can be repeated.
    #[arg(short, long, value_name = "NAME=SUBJECT[:VERSION]")]
    reference: Vec<String>,
}

impl SchemaFile {
    pub(super) async fn read(&self, registry: &RegistryClient) -> anyhow::Result<Schema> {
        let text = files::text_or_stdin(&self.file)?;
        let given = self.schema_type.as_deref().map(str::to_ascii_uppercase);
        let (found, mut schema) = match unwrapped(&text) {
            Some(schema) => (Some(schema.schema_type.clone()), schema),
            None => (
                type_of(&self.file, &text).map(str::to_owned),
                Schema { text, ..Schema::default() },
            ),
        };
        schema.schema_type = match given.or(found) {
            Some(schema_type) => schema_type,
            None => {
                let latest = registry.version(&self.subject, None).await;
                latest.map_or("AVRO".to_owned(), |latest| latest.schema.schema_type)
            }
        };
        for flag in &self.reference {
            let expected =
                || misuse(format!("--reference {flag}: expected NAME=SUBJECT[:VERSION]"));
            let (name, target) = flag.rsplit_once('=').ok_or_else(expected)?;
            let numbered = target.rsplit_once(':').and_then(|(it, n)| Some((it, n.parse().ok()?)));
            let (subject, version) = match numbered {
                Some(numbered) => numbered,
                None => (target, registry.version(target, None).await?.version),
            };
            schema.references.retain(|it| it.name != name);
            schema.references.push(Reference {
                name: name.to_owned(),
                subject: subject.to_owned(),
                version,
            });
        }
        Ok(schema)
    }
}

/// The schema in the output of `ottla schemas get --json`, or in a registry's response.
fn unwrapped(text: &str) -> Option<Schema> {
    let Ok(Value::Object(mut fields)) = serde_json::from_str(text) else { return None };
    // No schema has an ID or a subject beside a text that is called `schema`.
    if !["id", "subject"].iter().any(|key| fields.contains_key(*key)) {
        return None;
    }
    for (printed, sent) in [("type", "schemaType"), ("rule_set", "ruleSet")] {
        if let Some(value) = fields.remove(printed) {
            fields.insert(sent.to_owned(), value);
        }
    }
    let schema: Schema = serde_json::from_value(fields.into()).ok()?;
    ["AVRO", "PROTOBUF", "JSON"].contains(&schema.schema_type.as_str()).then_some(schema)
}

/// `None` for what both Avro and JSON Schema allow, such as `{"type":"string"}`.
fn type_of(file: &Path, text: &str) -> Option<&'static str> {
    let extension = file.extension().map(|it| it.to_string_lossy().to_ascii_lowercase());
    match extension.as_deref() {
        Some("avsc" | "avro") => return Some("AVRO"),
        Some("proto") => return Some("PROTOBUF"),
        _ if text.trim_start().starts_with(['[', '"']) => return Some("AVRO"),
        _ if !text.trim_start().starts_with('{') => return Some("PROTOBUF"),
        _ => {}
    }
    let json: Value = serde_json::from_str(text).ok()?;
    let of_json = ["$schema", "$id", "$ref", "properties", "oneOf", "anyOf", "allOf"];
    match json.get("type").and_then(Value::as_str) {
        Some("record" | "enum" | "fixed" | "map" | "int" | "long" | "bytes") => Some("AVRO"),
        Some("object" | "number" | "integer") => Some("JSON"),
        _ => of_json.iter().any(|key| json.get(key).is_some()).then_some("JSON"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_printed_version_stands_for_its_schema() {
        let printed = r#"{"id":1,"type":"JSON","references":[],"rule_set":null,"schema":"{}"}"#;
        let schema = unwrapped(printed).unwrap();
        assert_eq!((&*schema.schema_type, &*schema.text), ("JSON", "{}"));
        assert_eq!(unwrapped(r#"{"subject":"s","schema":"\"int\""}"#).unwrap().schema_type, "AVRO");
        for schema in [r#"{"id":"urn:a","type":"object","schema":"x"}"#, r#"{"id":"urn:a"}"#] {
            assert_eq!(unwrapped(schema), None, "{schema}");
        }
    }

    #[test]
    fn the_type_follows_from_the_name_or_the_content() {
        for (file, text, expected) in [
            ("a.AVSC", "{", Some("AVRO")),
            ("a.json", r#"{"type":"record"}"#, Some("AVRO")),
            ("-", " \"string\"", Some("AVRO")),
            ("-", "// Orders\nmessage Order {}", Some("PROTOBUF")),
            ("a.json", r#"{"type":"object"}"#, Some("JSON")),
            ("a.json", r#"{"$schema":"x","type":"string"}"#, Some("JSON")),
            ("a.json", r#"{"type":"string"}"#, None),
        ] {
            assert_eq!(type_of(Path::new(file), text), expected, "{text}");
        }
    }
}
