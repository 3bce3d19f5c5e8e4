//! Prints an Avro schema byte for byte as Java's `Schema.toString` does.

use super::{Avro, Field, Kind, Name, Named, Type};
use crate::errors::SchemaError;
use crate::json::Json;
use crate::limits::JSON_NESTING_MAX;

impl Avro {
    /// Normalizing sorts properties, aliases and the keys in their values, and writes the default
    /// of a float as a float.
    pub(crate) fn print(&self, normalizes: bool) -> Result<Json, SchemaError> {
        let mut is_known = vec![false; self.types.len()];
        for index in &self.imported {
            is_known[*index] = true;
        }
        let json = Printer { avro: self, is_known, normalizes }.schema(self.root, "", 0);
        // A type is defined where it is first used, which can be deeper than where it was written.
        json.filter(|json| json.depth() <= JSON_NESTING_MAX).ok_or_else(|| {
            SchemaError::TooLarge(format!("types are nested more than {JSON_NESTING_MAX} deep"))
        })
    }
}

struct Printer<'a> {
    avro: &'a Avro,
    /// By type: whether its name is enough.
    is_known: Vec<bool>,
    normalizes: bool,
}

type Entries = Vec<(String, Json)>;

impl Printer<'_> {
    /// `None` if the schema is too deep.
    fn schema(&mut self, index: usize, namespace: &str, depth: usize) -> Option<Json> {
        if depth > JSON_NESTING_MAX {
            return None;
        }
        let ty = &self.avro.types[index];
        let mut entries = vec![entry("type", ty.kind.keyword().into())];
        if let Some(named) = &ty.named {
            if std::mem::replace(&mut self.is_known[index], true) {
                return Some(relative(&named.name, namespace).into());
            }
            self.name(&mut entries, named, namespace);
        }
        match &ty.kind {
            Kind::Union(branches) => {
                let branches = branches.iter().map(|ty| self.schema(*ty, namespace, depth + 1));
                return branches.collect::<Option<_>>().map(Json::Array);
            }
            Kind::Array(ty) => {
                entries.push(entry("items", self.schema(*ty, namespace, depth + 1)?))
            }
            Kind::Map(ty) => entries.push(entry("values", self.schema(*ty, namespace, depth + 1)?)),
            Kind::Fixed(size) => entries.push(entry("size", Json::Number(size.to_string()))),
            Kind::Enum(enumeration) => {
                let symbols = enumeration.symbols.iter().map(|symbol| symbol.as_str().into());
                entries.push(entry("symbols", Json::Array(symbols.collect())));
                entries.extend(enumeration.default.as_deref().map(|s| entry("default", s.into())));
            }
            Kind::Record(record) => {
                if record.is_error && !self.normalizes {
                    entries[0].1 = "error".into();
                }
                let namespace = ty.name().map_or("", Name::namespace);
                let fields = record.fields.iter().map(|f| self.field(f, namespace, depth + 3));
                entries.push(entry("fields", Json::Array(fields.collect::<Option<_>>()?)));
            }
            _ if ty.properties.is_empty() => return Some(ty.kind.keyword().into()),
            _ => {}
        }
        self.properties(&mut entries, &ty.properties, leading_properties(ty));
        if let Some(named) = &ty.named {
            let mut aliases: Vec<&Name> = named.aliases.iter().collect();
            if self.normalizes {
                aliases.sort_unstable_by_key(|alias| &alias.0);
            }
            let aliases = aliases.iter().map(|a| relative(a, named.name.namespace()).into());
            push_aliases(&mut entries, aliases.collect());
        }
        Some(Json::Object(entries))
    }

    fn name(&self, entries: &mut Entries, named: &Named, namespace: &str) {
        entries.push(entry("name", named.name.short().into()));
        if named.name.namespace() != namespace {
            entries.push(entry("namespace", named.name.namespace().into()));
        }
        let doc = named.doc.as_deref().filter(|doc| !(self.normalizes && doc.is_empty()));
        entries.extend(doc.map(|doc| entry("doc", doc.into())));
    }

    fn field(&mut self, field: &Field, namespace: &str, depth: usize) -> Option<Json> {
        let ty = self.schema(field.ty, namespace, depth)?;
        let mut entries = vec![entry("name", field.name.as_str().into()), entry("type", ty)];
        entries.extend(field.doc.as_deref().map(|doc| entry("doc", doc.into())));
        if let Some(default) = &field.default {
            let is_float = matches!(self.avro.types[field.ty].kind, Kind::Float | Kind::Double);
            let number = default.as_f64().filter(|_| is_float && self.normalizes);
            entries.push(entry("default", number.map_or_else(|| self.value(default), java_double)));
        }
        entries.extend(field.order.map(|order| entry("order", order.into())));
        let mut aliases: Vec<&str> = field.aliases.iter().map(String::as_str).collect();
        if self.normalizes {
            aliases.sort_unstable();
        }
        push_aliases(&mut entries, aliases.into_iter().map(Json::from).collect());
        self.properties(&mut entries, &field.properties, &[]);
        Some(Json::Object(entries))
    }

    fn properties(&self, entries: &mut Entries, properties: &[(String, Json)], leading: &[&str]) {
        let start = entries.len();
        entries.extend(properties.iter().map(|(key, value)| entry(key, self.value(value))));
        if self.normalizes {
            let rank = |key: &str| leading.iter().position(|k| *k == key).unwrap_or(leading.len());
            entries[start..].sort_by(|a, b| (rank(&a.0), &a.0).cmp(&(rank(&b.0), &b.0)));
        }
    }

    fn value(&self, value: &Json) -> Json {
        let value = with_java_numbers(value);
        if self.normalizes { value.sorted() } else { value }
    }
}

fn entry(key: &str, value: Json) -> (String, Json) {
    (key.to_owned(), value)
}

fn push_aliases(entries: &mut Entries, aliases: Vec<Json>) {
    if !aliases.is_empty() {
        entries.push(entry("aliases", Json::Array(aliases)));
    }
}

fn relative<'a>(name: &'a Name, namespace: &str) -> &'a str {
    let short = name.short();
    let is_keyword = Kind::primitive(short).is_some()
        || ["record", "enum", "array", "map", "union", "fixed"].contains(&short);
    if name.namespace() == namespace && !is_keyword { short } else { &name.0 }
}

/// The normalized form begins with the properties of a logical type.
fn leading_properties(ty: &Type) -> &'static [&'static str] {
    let name = ty.property("logicalType").and_then(Json::as_str).unwrap_or_default();
    let is_known = match ty.kind {
        _ if ty.decimal.is_some() => return &["logicalType", "precision", "scale"],
        Kind::Int => matches!(name, "date" | "time-millis"),
        Kind::Long => {
            let unit = name.strip_prefix("local-").unwrap_or(name).strip_prefix("timestamp-");
            name == "time-micros" || matches!(unit, Some("millis" | "micros" | "nanos"))
        }
        Kind::String | Kind::Fixed(16) => name == "uuid",
        Kind::Fixed(12) => name == "duration",
        Kind::Bytes => name == "big-decimal",
        _ => false,
    };
    if is_known { &["logicalType"] } else { &[] }
}

/// Java reads every number with a fraction or an exponent as a double, and prints that.
fn with_java_numbers(value: &Json) -> Json {
    match value {
        Json::Number(text) if text == "-0" => Json::Number("0".to_owned()),
        Json::Number(text) if text.contains(['.', 'e', 'E']) => {
            value.as_f64().map_or_else(|| value.clone(), java_double)
        }
        Json::Array(items) => Json::Array(items.iter().map(with_java_numbers).collect()),
        Json::Object(entries) => {
            Json::Object(entries.iter().map(|(k, v)| entry(k, with_java_numbers(v))).collect())
        }
        _ => value.clone(),
    }
}

/// `Double.toString`.
fn java_double(number: f64) -> Json {
    if number.is_infinite() {
        return if number > 0.0 { "Infinity" } else { "-Infinity" }.into();
    }
    if number == 0.0 || (1e-3..1e7).contains(&number.abs()) {
        return Json::Number(format!("{number:?}"));
    }
    let text = format!("{number:E}");
    Json::Number(if text.contains('.') { text } else { text.replace('E', ".0E") })
}
