//! Builds the nodes of a [`JsonSchema`] from its document, and checks the values of the keywords.
//! Only what the root uses is loaded.

use std::collections::{HashMap, HashSet};

use super::documents::{Documents, Place, is_meta_schema};
use super::{
    Additional, Array, Bounds, Combinator, JsonSchema, Kind, Node, Number, Object, Property,
    Remainder,
};
use crate::errors::{SchemaError, excerpt, invalid, quoted};
use crate::json::{ExactNumber, Json};
use crate::limits::STEPS_MAX;
use crate::{ImportText, Strictness};

/// A schema without `type` is taken for each type whose keywords it has.
const KEYWORDS: [(&str, &[&str]); 4] = [
    (
        "array",
        &[
            "items",
            "prefixItems",
            "additionalItems",
            "unevaluatedItems",
            "minItems",
            "maxItems",
            "uniqueItems",
            "contains",
        ],
    ),
    (
        "object",
        &[
            "properties",
            "required",
            "minProperties",
            "maxProperties",
            "dependencies",
            "dependentRequired",
            "dependentSchemas",
            "patternProperties",
            "additionalProperties",
            "unevaluatedProperties",
            "propertyNames",
        ],
    ),
    ("number", &["minimum", "maximum", "multipleOf", "exclusiveMinimum", "exclusiveMaximum"]),
    ("string", &["minLength", "maxLength", "pattern", "format"]),
];

type Loaded<T> = Result<T, SchemaError>;

impl JsonSchema {
    pub(crate) fn load(
        document: &Json,
        imports: &[ImportText<'_>],
        strictness: Strictness,
    ) -> Loaded<JsonSchema> {
        let parsed: Result<Vec<Json>, _> = imports.iter().map(|i| Json::parse(i.text)).collect();
        let parsed = parsed?;
        let mut loader = Loader { is_strict: strictness == Strictness::New, ..Loader::default() };
        let root = loader.documents.add("", document)?;
        for (import, json) in imports.iter().zip(&parsed) {
            loader.documents.add(import.name, json)?;
        }
        if !matches!(document, Json::Object(_) | Json::Bool(_)) {
            return invalid("a JSON Schema is an object, true or false");
        }
        let root = loader.node(root, "#");
        while let Some(Pending { index, place, name }) = loader.pending.pop() {
            let kind = loader.kind(&place).map_err(|e| e.within(format_args!("{}", excerpt(name))));
            loader.nodes[index].kind = kind?;
        }
        shorten_references(&mut loader.nodes);
        let title = document.get("title").and_then(Json::as_str).map(str::to_owned);
        Ok(JsonSchema {
            nodes: loader.nodes,
            root,
            title,
            #[cfg(feature = "json-payloads")]
            checker: Default::default(),
        })
    }
}

/// A node whose kind is not known yet. Loading does not recurse, as references can chain far.
struct Pending<'a> {
    index: usize,
    place: Place<'a>,
    /// The nearest key, for error messages.
    name: &'a str,
}

#[derive(Default)]
struct Loader<'a> {
    documents: Documents<'a>,
    nodes: Vec<Node>,
    /// By the address of their JSON.
    indexes: HashMap<*const Json, usize>,
    pending: Vec<Pending<'a>>,
    is_strict: bool,
}

impl<'a> Loader<'a> {
    fn node(&mut self, place: Place<'a>, name: &'a str) -> usize {
        if let Some(index) = self.indexes.get(&std::ptr::from_ref(place.json)) {
            return *index;
        }
        let index = self.add(Kind::Anything, &place);
        self.indexes.insert(place.json, index);
        self.pending.push(Pending { index, place, name });
        index
    }

    fn add(&mut self, kind: Kind, place: &Place<'_>) -> usize {
        let is_connect_bytes =
            place.json.get("connect.type").and_then(Json::as_str) == Some("bytes");
        self.nodes.push(Node { kind, is_connect_bytes });
        self.nodes.len() - 1
    }

    fn kind(&mut self, place: &Place<'a>) -> Loaded<Kind> {
        let json = place.json;
        match json {
            Json::Bool(false) => return Ok(Kind::Nothing),
            Json::Bool(true) | Json::Object(_) => {}
            _ if !self.is_strict => {}
            _ => return invalid(format!("{} is not a schema", excerpt(&json.to_string()))),
        }
        let mut parts = Vec::new();
        if let Some(reference) = self.keyword(json, "$ref", "a string", Json::as_str)? {
            let reference = self.reference(place, reference)?;
            // Before draft 2019-09, keywords next to a reference mean nothing.
            if place.draft < 2019 {
                return Ok(reference);
            }
            parts.push(reference);
        }
        if let Some(values) = self.keyword(json, "enum", "an array", Json::as_array)? {
            parts.push(Kind::Enum(values.iter().map(canonical).collect()));
        }
        for combinator in [Combinator::All, Combinator::Any, Combinator::One] {
            if let Some(branches) = self.schemas(place, combinator.keyword())? {
                parts.push(Kind::Combined(combinator, branches));
            }
        }
        parts.extend(self.schema(place, "not").map(Kind::Not));
        parts.extend(json.get("const").map(|value| Kind::Const(canonical(value))));
        self.types(place, &mut parts)?;
        if ["if", "then", "else"].map(|key| self.schema(place, key)) != [None; 3] {
            parts.push(Kind::Conditional);
        }
        Ok(match parts.len() {
            0 => Kind::Anything,
            1 => parts.remove(0),
            _ => self.combine(Combinator::All, parts, place),
        })
    }

    fn combine(&mut self, combinator: Combinator, parts: Vec<Kind>, place: &Place<'_>) -> Kind {
        Kind::Combined(combinator, parts.into_iter().map(|kind| self.add(kind, place)).collect())
    }

    fn reference(&mut self, place: &Place<'a>, reference: &'a str) -> Loaded<Kind> {
        let target = self.documents.resolve(place, reference);
        if self.documents.steps() > STEPS_MAX {
            return Err(SchemaError::TooLarge("the schema has too many references".to_owned()));
        }
        match target {
            Some(target) => Ok(Kind::Reference(self.node(target, reference))),
            None if is_meta_schema(reference) || !self.is_strict => {
                Ok(Kind::Foreign(reference.to_owned()))
            }
            None => invalid(format!(
                "the $ref {} is neither in the schema nor in a reference, and is never fetched",
                quoted(reference)
            )),
        }
    }

    fn types(&mut self, place: &Place<'a>, parts: &mut Vec<Kind>) -> Loaded<()> {
        let names = |value: &'a Json| match value {
            Json::Array(items) => items.iter().map(Json::as_str).collect(),
            _ => value.as_str().map(|name| vec![name]),
        };
        let declared = self.keyword(place.json, "type", "a string or an array of them", names)?;
        let mut names: Vec<&str> = declared.unwrap_or_default();
        names.sort_unstable();
        names.dedup();
        let kinds = names.iter().map(|name| self.typed(place, name));
        let kinds = kinds.collect::<Loaded<Vec<Kind>>>()?;
        if matches!(place.json.get("type"), Some(Json::Array(_))) {
            parts.push(self.combine(Combinator::Any, kinds, place));
        } else {
            parts.extend(kinds);
        }
        for (name, keywords) in KEYWORDS {
            let is_declared =
                names.contains(&name) || (name == "number" && names.contains(&"integer"));
            if !is_declared && keywords.iter().any(|key| place.json.get(key).is_some()) {
                parts.push(self.typed(place, name)?);
            }
        }
        Ok(())
    }

    fn typed(&mut self, place: &Place<'a>, name: &str) -> Loaded<Kind> {
        let json = place.json;
        Ok(match name {
            "null" => Kind::Null,
            "boolean" => Kind::Boolean,
            "string" => Kind::String {
                length: self.bounds(json, "minLength", "maxLength")?,
                pattern: self.keyword(json, "pattern", "a string", Json::as_str)?.map(Into::into),
            },
            "number" | "integer" => Kind::Number(self.number(json, name == "integer")?),
            "array" => Kind::Array(self.array(place)?),
            "object" => Kind::Object(self.object(place)?),
            _ => return invalid(format!("{} is not a type of JSON Schema", quoted(name))),
        })
    }

    fn number(&self, json: &Json, is_integer: bool) -> Loaded<Box<Number>> {
        // Draft 4 has flags where later drafts have numbers.
        let limit = |value: &Json| value.as_f64().map(Some).or(value.as_bool().map(|_| None));
        let exclusive =
            |key| Ok::<_, SchemaError>(self.keyword(json, key, "a number", limit)?.flatten());
        Ok(Box::new(Number {
            is_integer,
            inclusive: self.bounds(json, "minimum", "maximum")?,
            exclusive: Bounds {
                min: exclusive("exclusiveMinimum")?,
                max: exclusive("exclusiveMaximum")?,
            },
            multiple_of: self
                .keyword(json, "multipleOf", "a number", Json::as_number)?
                .map(Into::into),
        }))
    }

    fn array(&mut self, place: &Place<'a>) -> Loaded<Box<Array>> {
        let json = place.json;
        let (tuple, additional, items) = match json.get("items") {
            Some(Json::Array(_)) => (self.schemas(place, "items")?, "additionalItems", None),
            _ if place.draft >= 2020 && json.get("prefixItems").is_some() => {
                (self.schemas(place, "prefixItems")?, "items", None)
            }
            _ => (None, "additionalItems", self.schema(place, "items")),
        };
        self.schema(place, "contains");
        Ok(Box::new(Array {
            items,
            tuple: tuple.unwrap_or_default(),
            remainder: self.remainder(place, additional, "unevaluatedItems"),
            size: self.bounds(json, "minItems", "maxItems")?,
            contains: self.bounds(json, "minContains", "maxContains")?,
            is_unique: self.keyword(json, "uniqueItems", "a boolean", Json::as_bool)? == Some(true),
        }))
    }

    fn object(&mut self, place: &Place<'a>) -> Loaded<Box<Object>> {
        let required = self.keyword(place.json, "required", "an array of strings", names)?;
        let required = required.unwrap_or_default();
        self.schema(place, "propertyNames");
        let mut object = Box::new(Object {
            properties: Vec::new(),
            indexes: HashMap::new(),
            patterns: Vec::new(),
            remainder: self.remainder(place, "additionalProperties", "unevaluatedProperties"),
            size: self.bounds(place.json, "minProperties", "maxProperties")?,
            dependent_names: Vec::new(),
            dependent_schemas: Vec::new(),
        });
        for (name, json) in self.members(place, "properties")? {
            object.indexes.insert(name.clone(), object.properties.len());
            object.properties.push(Property {
                name: name.clone(),
                schema: self.node(place.child(json), name),
                is_required: required.contains(name),
                has_default: json.get("default").is_some(),
            });
        }
        for (pattern, json) in self.members(place, "patternProperties")? {
            object.patterns.push((pattern.clone(), self.node(place.child(json), pattern)));
        }
        for key in ["dependencies", "dependentRequired", "dependentSchemas"] {
            for (name, json) in self.members(place, key)? {
                if let Some(names) = names(json) {
                    object.dependent_names.push((name.clone(), names));
                } else {
                    object
                        .dependent_schemas
                        .push((name.clone(), self.node(place.child(json), name)));
                }
            }
        }
        object.dependent_names.sort_by(|a, b| a.0.cmp(&b.0));
        object.dependent_schemas.sort();
        Ok(object)
    }

    fn remainder(&mut self, place: &Place<'a>, additional: &'a str, rest: &'a str) -> Remainder {
        let additional = match place.json.get(additional) {
            None | Some(Json::Bool(true)) => Additional::Allowed,
            Some(Json::Bool(false)) => Additional::Forbidden,
            Some(json) => Additional::Schema(self.node(place.child(json), additional)),
        };
        let unevaluated = if place.draft >= 2019 { self.schema(place, rest) } else { None };
        Remainder { additional, unevaluated }
    }

    fn schema(&mut self, place: &Place<'a>, key: &'a str) -> Option<usize> {
        Some(self.node(place.child(place.json.get(key)?), key))
    }

    /// Equal branches of a combinator count once.
    fn schemas(&mut self, place: &Place<'a>, key: &'a str) -> Loaded<Option<Vec<usize>>> {
        let Some(items) = self.keyword(place.json, key, "an array", Json::as_array)? else {
            return Ok(None);
        };
        let mut seen = HashSet::new();
        let is_set = key.ends_with("Of") && items.len() > 1;
        let items = items.iter().filter(|json| !is_set || seen.insert(json.to_string()));
        Ok(Some(items.map(|json| self.node(place.child(json), key)).collect()))
    }

    fn members(&self, place: &Place<'a>, key: &str) -> Loaded<&'a [(String, Json)]> {
        Ok(self.keyword(place.json, key, "an object", Json::as_object)?.unwrap_or_default())
    }

    fn bounds(&self, json: &Json, min: &str, max: &str) -> Loaded<Bounds> {
        let number = |key| self.keyword(json, key, "a number", Json::as_f64);
        Ok(Bounds { min: number(min)?, max: number(max)? })
    }

    /// In a stored schema, a keyword with a wrong value counts as absent.
    fn keyword<'j, T>(
        &self,
        json: &'j Json,
        key: &str,
        expected: &str,
        read: fn(&'j Json) -> Option<T>,
    ) -> Loaded<Option<T>> {
        match json.get(key).map(read) {
            Some(None) if self.is_strict => invalid(format!("\"{key}\" must be {expected}")),
            value => Ok(value.flatten()),
        }
    }
}

fn names(json: &Json) -> Option<HashSet<String>> {
    json.as_array()?.iter().map(|name| name.as_str().map(str::to_owned)).collect()
}

/// A text that is the same for equal values.
fn canonical(value: &Json) -> String {
    let whole = value.as_number().and_then(ExactNumber::parse).and_then(|n| n.to_i128());
    whole.map_or_else(|| value.clone().sorted().to_string(), |number| number.to_string())
}

/// Points every reference at the end of its chain. A cycle of references allows anything.
fn shorten_references(nodes: &mut [Node]) {
    for start in 0..nodes.len() {
        let (mut chain, mut end) = (Vec::new(), start);
        while let Kind::Reference(next) = nodes[end].kind {
            nodes[end].kind = Kind::Anything;
            chain.push(end);
            end = next;
        }
        for index in chain.into_iter().filter(|index| *index != end) {
            nodes[index].kind = Kind::Reference(end);
        }
    }
}
