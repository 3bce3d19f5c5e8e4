//! Avro schemas. Parser, printer and compatibility check follow Java's Avro 1.12, which Confluent's
//! registry uses.

mod compatibility;
mod decimal;
mod decoder;
mod encoder;
mod parser;
mod printer;
mod shape;
#[cfg(test)]
mod tests;
mod validation;

use std::collections::HashMap;

pub(super) use self::compatibility::compare;
use self::decimal::Decimal;
pub(super) use self::decoder::{Style, decode, validate};
pub(super) use self::encoder::encode;
pub(super) use self::shape::shape;
use super::json::Json;

/// Types refer to each other by their index in `types`, so they can be recursive.
pub(super) struct Avro {
    types: Vec<Type>,
    root: usize,
    /// The top-level types of the imports. The stored text has only their names.
    imported: Vec<usize>,
}

struct Type {
    kind: Kind,
    /// For records, enums and fixed types.
    named: Option<Box<Named>>,
    /// The attributes that Avro does not define itself, and those of logical types.
    properties: Vec<(String, Json)>,
    decimal: Option<Decimal>,
}

enum Kind {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
    Array(usize),
    Map(usize),
    Union(Vec<usize>),
    Fixed(usize),
    Enum(Box<Enum>),
    Record(Box<Record>),
}

struct Named {
    name: Name,
    doc: Option<String>,
    aliases: Vec<Name>,
}

/// A full name.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Name(String);

struct Enum {
    symbols: Vec<String>,
    indexes: HashMap<String, usize>,
    default: Option<String>,
}

struct Record {
    fields: Vec<Field>,
    indexes: HashMap<String, usize>,
    is_error: bool,
}

struct Field {
    name: String,
    ty: usize,
    doc: Option<String>,
    default: Option<Json>,
    /// `None` is ascending.
    order: Option<&'static str>,
    aliases: Vec<String>,
    properties: Vec<(String, Json)>,
}

impl Avro {
    pub(super) fn full_name(&self) -> Option<&str> {
        self.types[self.root].name().map(|name| name.0.as_str())
    }
}

impl Type {
    fn new(kind: Kind) -> Type {
        Type { kind, named: None, properties: Vec::new(), decimal: None }
    }

    fn name(&self) -> Option<&Name> {
        self.named.as_ref().map(|named| &named.name)
    }

    /// The full name, or else the keyword. No two branches of a union have the same label.
    fn label(&self) -> &str {
        self.name().map_or(self.kind.keyword(), |name| &name.0)
    }

    fn property(&self, key: &str) -> Option<&Json> {
        self.properties.iter().find(|(name, _)| name == key).map(|(_, value)| value)
    }
}

impl Kind {
    fn primitive(keyword: &str) -> Option<Kind> {
        use Kind::{Boolean, Bytes, Double, Float, Int, Long, Null, String};
        let primitives = [Null, Boolean, Int, Long, Float, Double, Bytes, String];
        primitives.into_iter().find(|kind| kind.keyword() == keyword)
    }

    fn keyword(&self) -> &'static str {
        match self {
            Kind::Null => "null",
            Kind::Boolean => "boolean",
            Kind::Int => "int",
            Kind::Long => "long",
            Kind::Float => "float",
            Kind::Double => "double",
            Kind::Bytes => "bytes",
            Kind::String => "string",
            Kind::Array(_) => "array",
            Kind::Map(_) => "map",
            Kind::Union(_) => "union",
            Kind::Fixed(_) => "fixed",
            Kind::Enum(_) => "enum",
            Kind::Record(_) => "record",
        }
    }
}

impl Name {
    /// A name with a dot brings its own namespace. An empty namespace is none.
    fn new(name: &str, namespace: &str) -> Name {
        let (namespace, short) = name.rsplit_once('.').unwrap_or((namespace, name));
        Name(if namespace.is_empty() { short.to_owned() } else { format!("{namespace}.{short}") })
    }

    fn short(&self) -> &str {
        self.0.rsplit_once('.').map_or(&self.0, |(_, short)| short)
    }

    fn namespace(&self) -> &str {
        self.0.rsplit_once('.').map_or("", |(namespace, _)| namespace)
    }
}
