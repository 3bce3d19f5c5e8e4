//! JSON Schema, drafts 4 to 2020-12. A schema is split into nodes of one kind each, because
//! Confluent's verdicts compare like with like: `{"type": "string", "enum": [..]}` is an `allOf` of
//! an enum and a string. A `$ref` is never fetched.

#[cfg(feature = "json-payloads")]
mod bundle;
mod compatibility;
mod containers;
mod documents;
mod loader;
mod matching;
#[cfg(feature = "json-payloads")]
mod payloads;
mod shape;
#[cfg(test)]
mod tests;
#[cfg(feature = "json-payloads")]
mod unevaluated;

use std::collections::{HashMap, HashSet};

pub(super) use self::compatibility::compare;
use super::json::Json;

/// Nodes refer to each other by their index in `nodes`.
pub(super) struct JsonSchema {
    nodes: Vec<Node>,
    root: usize,
    title: Option<String>,
    #[cfg(feature = "json-payloads")]
    checker: payloads::Checker,
}

struct Node {
    kind: Kind,
    /// Kafka Connect marks bytes, and has changed their JSON type between versions.
    is_connect_bytes: bool,
}

enum Kind {
    Anything,
    Nothing,
    Null,
    Boolean,
    String {
        length: Bounds,
        pattern: Option<String>,
    },
    Number(Box<Number>),
    Array(Box<Array>),
    Object(Box<Object>),
    /// The values as compact JSON with sorted keys, as in `Const`.
    Enum(HashSet<String>),
    Const(String),
    Combined(Combinator, Vec<usize>),
    Not(usize),
    /// `if`, `then` and `else`, whose contents are not compared.
    Conditional,
    /// Never leads to another `Reference` once the schema is loaded.
    Reference(usize),
    /// A `$ref` to a document that we do not have.
    Foreign(String),
}

#[derive(Clone, Copy, PartialEq)]
enum Combinator {
    All,
    Any,
    One,
}

#[derive(Clone, Copy)]
struct Bounds {
    min: Option<f64>,
    max: Option<f64>,
}

struct Number {
    is_integer: bool,
    inclusive: Bounds,
    exclusive: Bounds,
    multiple_of: Option<String>,
}

/// What an object allows beyond its listed properties, or an array beyond its listed items.
#[derive(Clone, Copy)]
struct Remainder {
    additional: Additional,
    unevaluated: Option<usize>,
}

#[derive(Clone, Copy, PartialEq)]
enum Additional {
    Allowed,
    Forbidden,
    Schema(usize),
}

struct Array {
    /// The schema of all items, if there is no list of them.
    items: Option<usize>,
    tuple: Vec<usize>,
    remainder: Remainder,
    size: Bounds,
    contains: Bounds,
    is_unique: bool,
}

struct Object {
    properties: Vec<Property>,
    indexes: HashMap<String, usize>,
    patterns: Vec<(String, usize)>,
    remainder: Remainder,
    size: Bounds,
    /// The properties that the presence of one requires, sorted by its name.
    dependent_names: Vec<(String, HashSet<String>)>,
    /// The schema that the presence of a property imposes, sorted by its name.
    dependent_schemas: Vec<(String, usize)>,
}

struct Property {
    name: String,
    schema: usize,
    is_required: bool,
    has_default: bool,
}

impl JsonSchema {
    pub(super) fn title(&self) -> Option<&str> {
        self.title.as_deref()
    }

    /// The index of the node itself, or of the one that it refers to.
    fn resolve(&self, index: usize) -> usize {
        if let Kind::Reference(target) = self.nodes[index].kind { target } else { index }
    }

    fn kind(&self, index: usize) -> &Kind {
        &self.nodes[self.resolve(index)].kind
    }
}

impl Kind {
    fn describe(&self) -> &str {
        match self {
            Kind::Anything => "empty schema",
            Kind::Nothing => "schema false",
            Kind::Null => "null",
            Kind::Boolean => "boolean",
            Kind::String { .. } => "string",
            Kind::Number(number) if number.is_integer => "integer",
            Kind::Number(_) => "number",
            Kind::Array(_) => "array",
            Kind::Object(_) => "object",
            Kind::Enum(_) => "enum",
            Kind::Const(_) => "const",
            Kind::Combined(combinator, _) => combinator.keyword(),
            Kind::Not(_) => "not",
            Kind::Conditional => "if",
            Kind::Reference(_) => "$ref",
            Kind::Foreign(uri) => uri,
        }
    }
}

impl Combinator {
    fn keyword(self) -> &'static str {
        match self {
            Combinator::All => "allOf",
            Combinator::Any => "anyOf",
            Combinator::One => "oneOf",
        }
    }
}

/// The draft that a document declares, as 4, 6, 7, 2019 or 2020. The default is 7.
fn draft_of(document: &Json) -> u32 {
    let uri = document.get("$schema").and_then(Json::as_str).unwrap_or_default();
    let drafts = [("draft-04", 4), ("draft-06", 6), ("2019-09", 2019), ("2020-12", 2020)];
    drafts.iter().find(|(mark, _)| uri.contains(mark)).map_or(7, |(_, draft)| *draft)
}
