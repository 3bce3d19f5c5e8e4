//! The metadata and the rules of a schema. Clients run the rules; the registry stores them, merges
//! them with defaults, and counts them into a schema's identity.

use md5::{Digest, Md5};
use serde_json::{Map, Value};

use crate::error::ApiError;
use ottla_schemas::tree_bytes;

/// The metadata property that repeats a version which a client has chosen.
pub(crate) const VERSION_PROPERTY: &str = "confluent:version";

const RULE_LISTS: [&str; 3] = ["migrationRules", "domainRules", "encodingRules"];
const MIGRATION_MODES: [&str; 3] = ["UPGRADE", "DOWNGRADE", "UPDOWN"];
const OTHER_MODES: [&str; 3] = ["WRITE", "READ", "WRITEREAD"];

/// The fields of a rule in the order in which they are hashed.
const RULE_FIELDS: [&str; 11] = [
    "name",
    "doc",
    "kind",
    "mode",
    "type",
    "tags",
    "params",
    "expr",
    "onSuccess",
    "onFailure",
    "disabled",
];

/// Each part is a JSON object in canonical form, or null, so equal contracts compare equal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Contract {
    pub metadata: Value,
    pub rules: Value,
}

impl Contract {
    pub(crate) fn new(metadata: &Value, rules: &Value) -> Self {
        let (mut metadata, mut rules) = (without_empty(metadata), without_empty(rules));
        if let Some(tags) = metadata.get_mut("tags").and_then(Value::as_object_mut) {
            tags.values_mut().for_each(sort);
        }
        metadata.get_mut("sensitive").into_iter().for_each(sort);
        metadata.get_mut("properties").into_iter().for_each(quote);
        for list in RULE_LISTS {
            for rule in rules.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
                *rule = without_empty(rule);
                let Some(rule) = rule.as_object_mut() else { continue };
                rule.get_mut("tags").into_iter().for_each(sort);
                rule.get_mut("params").into_iter().for_each(quote);
                rule.entry("kind").or_insert("TRANSFORM".into());
                rule.entry("mode").or_insert("WRITEREAD".into());
                rule.entry("disabled").or_insert(false.into());
            }
        }
        Self { metadata, rules }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.metadata.is_null() && self.rules.is_null()
    }

    pub(crate) fn size_bytes(&self) -> usize {
        let size = |part: &Value| if part.is_null() { 0 } else { part.to_string().len() };
        size(&self.metadata) + size(&self.rules)
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        tree_bytes(format!("{}{}", self.metadata, self.rules).as_bytes())
    }

    /// Refuses what clients could not read back.
    pub(crate) fn check(&self) -> Result<(), ApiError> {
        let metadata = &self.metadata;
        let is_metadata = metadata.is_null()
            || (metadata.is_object()
                && is_map(&metadata["tags"], is_texts)
                && is_map(&metadata["properties"], Value::is_string)
                && is_texts(&metadata["sensitive"]));
        if !is_metadata {
            let expected = "an object with tags, properties and sensitive, all made of strings";
            return Err(ApiError::malformed("metadata", expected));
        }
        self.check_rules().map_err(|why| ApiError::new(42210, format!("Invalid ruleset: {why}.")))
    }

    fn check_rules(&self) -> Result<(), String> {
        let is_list = |list: &&str| self.rules[*list].is_null() || self.rules[*list].is_array();
        let has_lists = self.rules.is_object() && RULE_LISTS.iter().all(is_list);
        if !has_lists && !self.rules.is_null() {
            return Err("expected an object with lists of rules".to_owned());
        }
        let mut names = std::collections::HashSet::new();
        for list in RULE_LISTS {
            let modes = if list == "migrationRules" { MIGRATION_MODES } else { OTHER_MODES };
            for rule in items(&self.rules[list]) {
                let name = rule["name"].as_str().ok_or("a rule has no name")?;
                let fits = |field: &&str| match (*field, &rule[*field]) {
                    ("kind", kind) => kind == "TRANSFORM" || kind == "CONDITION",
                    ("mode", mode) => modes.iter().any(|known| mode == known),
                    ("tags", tags) => is_texts(tags),
                    ("params", params) => is_map(params, Value::is_string),
                    ("disabled", disabled) => disabled.is_boolean(),
                    (_, text) => text.is_null() || text.is_string(),
                };
                if let Some(field) = RULE_FIELDS.iter().find(|field| !fits(field)) {
                    let value = &rule[*field];
                    return Err(format!("the rule '{name}' in {list} cannot have {field} {value}"));
                }
                if !names.insert(name) {
                    return Err(format!("two rules are named '{name}'"));
                }
            }
        }
        Ok(())
    }

    /// This contract with the tags, properties and rules of `over`, which replace those of the same
    /// name.
    pub(crate) fn merged(&self, over: &Self) -> Self {
        let (metadata, rules) = (&over.metadata, &over.rules);
        Self::new(&merge(&self.metadata, metadata), &merge(&self.rules, rules))
    }

    /// Takes each part that this contract lacks from `other`.
    pub(crate) fn or(&self, other: &Self) -> Self {
        let pick = |own: &Value, other: &Value| if own.is_null() { other } else { own }.clone();
        Self {
            metadata: pick(&self.metadata, &other.metadata),
            rules: pick(&self.rules, &other.rules),
        }
    }

    pub(crate) fn property(&self, key: &str) -> Option<&str> {
        self.metadata["properties"][key].as_str()
    }

    pub(crate) fn with_version(&self, version: i32) -> Self {
        let metadata = serde_json::json!({"properties": {VERSION_PROPERTY: version.to_string()}});
        self.merged(&Self { metadata, rules: Value::Null })
    }

    /// Whether a client that sends this contract means `stored`. It need not repeat the version.
    pub(crate) fn means(&self, stored: &Self) -> bool {
        let version = stored.property(VERSION_PROPERTY).and_then(|text| text.parse().ok());
        match version.filter(|_| self.property(VERSION_PROPERTY).is_none()) {
            Some(version) => self.with_version(version) == *stored,
            None => self == stored,
        }
    }

    /// Continues the hash that makes a guid, as Confluent's registry does.
    pub(crate) fn hash(&self, hash: &mut Md5) {
        if !self.metadata.is_null() {
            hash.update([1]);
            for part in ["tags", "properties", "sensitive"] {
                hash_value(&self.metadata[part], hash);
            }
        }
        if !self.rules.is_null() {
            hash.update([1]);
            for rule in RULE_LISTS.iter().flat_map(|list| items(&self.rules[*list])) {
                RULE_FIELDS.iter().for_each(|field| hash_value(&rule[*field], hash));
            }
            hash_value(&self.rules["enableAt"], hash);
        }
    }
}

fn hash_value(value: &Value, hash: &mut Md5) {
    match value {
        Value::String(text) => hash.update(text),
        Value::Bool(true) => hash.update([1]),
        Value::Array(all) => all.iter().for_each(|item| hash_value(item, hash)),
        Value::Object(fields) => fields.iter().for_each(|(key, item)| {
            hash.update(key);
            hash_value(item, hash);
        }),
        _ => {}
    }
}

/// The items of an array; none for anything else.
pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn is_texts(value: &Value) -> bool {
    value.is_null() || value.as_array().is_some_and(|all| all.iter().all(Value::is_string))
}

fn is_map(value: &Value, fits: fn(&Value) -> bool) -> bool {
    value.is_null() || value.as_object().is_some_and(|fields| fields.values().all(fits))
}

/// An object without its fields that are null, `[]` or `{}`.
fn without_empty(value: &Value) -> Value {
    let Value::Object(fields) = value else { return value.clone() };
    let mut fields = fields.clone();
    fields.retain(|_, field| match field {
        Value::Null => false,
        Value::Array(all) => !all.is_empty(),
        Value::Object(all) => !all.is_empty(),
        _ => true,
    });
    Value::Object(fields)
}

/// Makes a set of a list of strings.
fn sort(list: &mut Value) {
    if let Value::Array(all) = list {
        all.sort_by(|one, other| one.as_str().cmp(&other.as_str()));
        all.dedup();
    }
}

/// Makes strings of the numbers and booleans in a map of strings.
fn quote(map: &mut Value) {
    for value in map.as_object_mut().into_iter().flat_map(Map::values_mut) {
        if value.is_number() || value.is_boolean() {
            *value = value.to_string().into();
        }
    }
}

/// Merges the fields of two objects: maps by key, lists of rules by name, sets as a union.
fn merge(base: &Value, over: &Value) -> Value {
    let (Value::Object(base), Value::Object(over)) = (base, over) else {
        return if over.is_null() { base } else { over }.clone();
    };
    let mut merged = base.clone();
    for (key, value) in over {
        match (merged.entry(key).or_insert(Value::Null), value) {
            (Value::Object(old), Value::Object(new)) => old.extend(new.clone()),
            (Value::Array(old), Value::Array(new)) => {
                let names: std::collections::HashSet<_> =
                    new.iter().filter_map(|rule| rule["name"].as_str()).collect();
                old.retain(|rule| rule["name"].as_str().is_none_or(|name| !names.contains(name)));
                old.extend(new.iter().cloned());
            }
            (old, new) => *old = new.clone(),
        }
    }
    Value::Object(merged)
}
