//! Rewrites a JSON Schema of any draft and its imports as one document of draft 2019-09, for the
//! `jsonschema` crate. References then mean what they mean to the compatibility check, and the
//! crate has nothing to fetch.
//!
//! The crate has no limits of its own, so each schema that can be costly becomes
//! `{"allOf": [{GUARD: cost}, schema]}`. A guard that fails ends the work.

use std::collections::HashMap;

use serde_json::{Map, Value, json};

use super::documents::{Documents, Place, is_meta_schema};
use super::unevaluated;
use crate::ImportText;
use crate::errors::{SchemaError, invalid, quoted};
use crate::json::Json;
use crate::limits::JSON_PARTS_MAX;

/// Its value is two costs: for the schema, and for each part of the value that it is applied to.
pub(super) const GUARD: &str = "x-guard";

/// Deeper schemas move to `$defs`, since the crate recurses between guards without asking.
const NESTING_MAX: usize = 8;

/// Also returns the number of patterns.
pub(super) fn bundle(
    text: &str,
    imports: &[ImportText<'_>],
) -> Result<(Value, usize), SchemaError> {
    let root = Json::parse(text)?;
    let parsed: Result<Vec<Json>, _> = imports.iter().map(|i| Json::parse(i.text)).collect();
    let parsed = parsed?;
    let mut bundler = Bundler::default();
    let root = bundler.documents.add("", &root)?;
    for (import, json) in imports.iter().zip(&parsed) {
        bundler.documents.add(import.name, json)?;
    }
    let mut bundle = bundler.reference(root);
    let mut definitions = Map::new();
    while let Some(place) = bundler.targets.get(definitions.len()).cloned() {
        definitions.insert(definitions.len().to_string(), bundler.schema(&place, 0)?);
        if bundler.targets.len() + bundler.patterns > JSON_PARTS_MAX {
            return invalid(format!("it has more than {JSON_PARTS_MAX} definitions and patterns"));
        }
    }
    if unevaluated::is_too_deep(&definitions) {
        return invalid("it is too complex for unevaluatedProperties or unevaluatedItems");
    }
    bundle["$defs"] = Value::Object(definitions);
    Ok((bundle, bundler.patterns))
}

#[derive(Default)]
struct Bundler<'a> {
    documents: Documents<'a>,
    /// What becomes `$defs`, in order.
    targets: Vec<Place<'a>>,
    /// Of the targets, by the address of their JSON.
    indexes: HashMap<*const Json, usize>,
    patterns: usize,
}

impl<'a> Bundler<'a> {
    fn reference(&mut self, place: Place<'a>) -> Value {
        let index = *self.indexes.entry(place.json).or_insert_with(|| {
            self.targets.push(place);
            self.targets.len() - 1
        });
        json!({ "$ref": format!("#/$defs/{index}") })
    }

    fn schema(&mut self, place: &Place<'a>, depth: usize) -> Result<Value, SchemaError> {
        let Json::Object(entries) = place.json else {
            return Ok(Value::Bool(*place.json != Json::Bool(false)));
        };
        if depth > NESTING_MAX {
            return Ok(self.reference(place.clone()));
        }
        let mut out = Map::new();
        // A dynamic reference is followed like a static one.
        let keys = ["$ref", "$recursiveRef", "$dynamicRef"];
        let reference = keys.iter().find_map(|key| place.json.get(key)?.as_str());
        if let Some(reference) = reference.filter(|reference| !is_meta_schema(reference)) {
            let Some(target) = self.documents.resolve(place, reference) else {
                return invalid(format!("its $ref {} is unknown", quoted(reference)));
            };
            out.insert("$ref".to_owned(), self.reference(target)["$ref"].take());
        }
        if reference.is_none() || place.draft >= 2019 {
            for (key, json) in entries {
                let Some(key) = modern_keyword(place, key) else { continue };
                if let Some(value) = self.keyword(place, key, json, depth + 1)? {
                    out.insert(key.to_owned(), value);
                }
            }
        }
        Ok(self.guarded(out))
    }

    /// `None` for a keyword that constrains nothing. That includes `format`.
    fn keyword(
        &mut self,
        place: &Place<'a>,
        key: &str,
        json: &'a Json,
        depth: usize,
    ) -> Result<Option<Value>, SchemaError> {
        let mut schema = |json: &'a Json| self.schema(&place.child(json), depth);
        Ok(Some(match (key, json) {
            ("allOf" | "items", Json::Array(items)) if !items.is_empty() => {
                Value::Array(items.iter().map(schema).collect::<Result<_, _>>()?)
            }
            // The crate analyses all that a branch refers to, unless that is under `then`.
            ("anyOf" | "oneOf", Json::Array(items)) if !items.is_empty() => {
                let hidden =
                    |branch| Map::from_iter([("if".into(), true.into()), ("then".into(), branch)]);
                let branches = items.iter().map(|json| schema(json).map(hidden).map(Value::Object));
                Value::Array(branches.collect::<Result<_, _>>()?)
            }
            (
                "properties" | "patternProperties" | "dependencies" | "dependentRequired"
                | "dependentSchemas",
                Json::Object(entries),
            ) => {
                let mut members = Map::new();
                for (name, json) in entries {
                    let value =
                        if json.as_array().is_some() { plain(json)? } else { schema(json)? };
                    let is_pattern = key == "patternProperties";
                    let mut name = if is_pattern { translated(name) } else { name.clone() };
                    // Two patterns may have become one text.
                    while is_pattern && members.contains_key(&name) {
                        name = format!("(?:{name})");
                    }
                    members.insert(name, value);
                }
                Value::Object(members)
            }
            (
                "items"
                | "additionalItems"
                | "unevaluatedItems"
                | "contains"
                | "additionalProperties"
                | "unevaluatedProperties"
                | "propertyNames"
                | "not"
                | "if"
                | "then"
                | "else",
                Json::Object(_) | Json::Bool(_),
            ) => schema(json)?,
            ("pattern", Json::String(pattern)) => Value::String(translated(pattern)),
            (
                "minimum" | "maximum" | "exclusiveMinimum" | "exclusiveMaximum" | "multipleOf"
                | "minLength" | "maxLength" | "minItems" | "maxItems" | "minContains"
                | "maxContains" | "minProperties" | "maxProperties",
                Json::Number(_),
            )
            | ("required" | "enum", Json::Array(_))
            | ("uniqueItems", Json::Bool(_))
            | ("type" | "const" | "pattern", _) => plain(json)?,
            _ => return Ok(None),
        }))
    }

    fn guarded(&mut self, schema: Map<String, Value>) -> Value {
        let (mut fixed, mut for_each_part) = (0, 0);
        for (key, value) in &schema {
            let count = size(value).max(1);
            match key.as_str() {
                "pattern" | "patternProperties" => {
                    let count = if key == "pattern" { 1 } else { count };
                    self.patterns += count;
                    for_each_part += count;
                }
                "enum" | "const" => fixed += value.to_string().len() / 128,
                "type" => {}
                _ if value.is_number() && !key.ends_with("Length") => {}
                "properties" => for_each_part += 1,
                "$ref" => fixed += 1,
                _ => (fixed, for_each_part) = (fixed + count, for_each_part.max(1)),
            }
        }
        if fixed + for_each_part == 0 {
            return Value::Object(schema);
        }
        let guard = json!({ GUARD: [fixed, for_each_part] });
        Value::Object(Map::from_iter([("allOf".to_owned(), vec![guard, schema.into()].into())]))
    }
}

/// The number of parts of a value, not counting what they contain.
pub(super) fn size(value: &Value) -> usize {
    match value {
        Value::String(text) => text.len() / 16,
        Value::Array(items) => items.len(),
        Value::Object(entries) => entries.len(),
        _ => 0,
    }
}

/// The name of a keyword in draft 2019-09. `None` if the schema's draft does not know it.
fn modern_keyword<'k>(place: &Place<'_>, key: &'k str) -> Option<&'k str> {
    let is_set = |flag| place.json.get(flag) == Some(&Json::Bool(true));
    let has_prefix = place.draft >= 2020 && place.json.get("prefixItems").is_some();
    Some(match key {
        "minimum" if is_set("exclusiveMinimum") => "exclusiveMinimum",
        "maximum" if is_set("exclusiveMaximum") => "exclusiveMaximum",
        "prefixItems" if has_prefix => "items",
        "items" if has_prefix => "additionalItems",
        "additionalItems" if has_prefix => return None,
        "unevaluatedItems" | "unevaluatedProperties" | "minContains" | "maxContains"
            if place.draft < 2019 =>
        {
            return None;
        }
        _ => key,
    })
}

/// Translates a pattern for `fancy-regex`. In JSON Schema, `\d` and `\w` cover only ASCII, `\s` has
/// its own list, and `\<` and `\>` are plain characters. The crate's own translation refuses
/// common classes such as `[\w-.]`.
fn translated(pattern: &str) -> String {
    const SPACES: &str = r"\t-\r\p{Zs}\x{2028}\x{2029}\x{feff}";
    let (mut out, mut characters) = (String::new(), pattern.chars());
    while let Some(character) = characters.next() {
        let escaped = if character == '\\' { characters.next() } else { None };
        match escaped {
            None => out.push(character),
            Some('d') => out.push_str("[0-9]"),
            Some('D') => out.push_str("[^0-9]"),
            Some('w') => out.push_str("[0-9A-Za-z_]"),
            Some('W') => out.push_str("[^0-9A-Za-z_]"),
            Some('s') => out.extend(["[", SPACES, "]"]),
            Some('S') => out.extend(["[^", SPACES, "]"]),
            Some('c') => match characters.next() {
                Some(letter) if letter.is_ascii_alphabetic() => {
                    out.push((letter as u8 % 32).into())
                }
                other => out.extend(['\\', 'c'].into_iter().chain(other)),
            },
            Some(plain @ ('<' | '>')) => out.push(plain),
            Some(other) => out.extend(['\\', other]),
        }
    }
    out
}

fn plain(json: &Json) -> Result<Value, SchemaError> {
    serde_json::from_str(&json.to_string()).map_err(|error| SchemaError::Invalid(error.to_string()))
}
