//! Builds an [`Avro`] from JSON text. A name may be used before its definition, so everything that
//! needs the named type is checked afterwards, in `validation`.

use std::collections::{HashMap, HashSet};

use super::{Avro, Decimal, Enum, Field, Kind, Name, Named, Record, Type, validation};
use crate::errors::{SchemaError, check_name_size, excerpt, invalid, quoted};
use crate::json::Json;
use crate::{ImportText, Strictness};

const TYPE_KEYS: [&str; 10] =
    ["type", "name", "namespace", "doc", "aliases", "fields", "symbols", "items", "values", "size"];
const FIELD_KEYS: [&str; 6] = ["name", "type", "doc", "default", "order", "aliases"];

impl Avro {
    pub(crate) fn parse(
        text: &str,
        imports: &[ImportText<'_>],
        strictness: Strictness,
    ) -> Result<Avro, SchemaError> {
        let parse = |parser| Avro::parse_with(parser, text, imports, strictness);
        parse(Parser::default())
            .or_else(|_| parse(Parser { falls_back_to_enclosing: true, ..Parser::default() }))
    }

    fn parse_with(
        mut parser: Parser,
        text: &str,
        imports: &[ImportText<'_>],
        strictness: Strictness,
    ) -> Result<Avro, SchemaError> {
        let mut imported = Vec::new();
        for import in imports {
            let root = parser.document(import.text);
            let name = quoted(import.name);
            imported.push(root.map_err(|error| error.within(format_args!("reference {name}")))?);
        }
        let first_own = parser.types.len();
        parser.checks_names = strictness == Strictness::New;
        let root = parser.document(text)?;
        let avro = Avro { types: parser.types, root, imported };
        validation::check_unions(&avro)?;
        for (first, second) in parser.redefinitions {
            validation::check_redefinition(&avro, first, second)?;
        }
        if strictness == Strictness::New {
            validation::check_defaults(&avro, first_own)?;
        }
        Ok(avro)
    }
}

#[derive(Default)]
struct Parser {
    types: Vec<Type>,
    names: HashMap<Name, usize>,
    /// The types that have been used but not defined so far.
    undefined: HashSet<usize>,
    /// The first and a later definition of one name.
    redefinitions: Vec<(usize, usize)>,
    checks_names: bool,
    /// The records that are being defined.
    enclosing: Vec<usize>,
    /// A name that its namespace lacks may mean a type outside all namespaces. Java's Avro 1.12
    /// excludes enclosing records from that; older versions do not, and all print such schemas.
    falls_back_to_enclosing: bool,
}

impl Parser {
    fn document(&mut self, text: &str) -> Result<usize, SchemaError> {
        let root = self.schema(&Json::parse_with_comments(text)?, "")?;
        match self.undefined.iter().min() {
            None => Ok(root),
            Some(index) => invalid(format!(
                "the type {} is neither defined nor in a reference",
                quoted(self.types[*index].label())
            )),
        }
    }

    fn schema(&mut self, json: &Json, namespace: &str) -> Result<usize, SchemaError> {
        match json {
            Json::String(name) => match Kind::primitive(name) {
                Some(kind) => Ok(self.add(Type::new(kind))),
                None => self.reference(name, namespace),
            },
            Json::Array(items) => {
                let mut branches = Vec::with_capacity(items.len());
                for item in items {
                    branches.push(self.schema(item, namespace)?);
                }
                Ok(self.add(Type::new(Kind::Union(branches))))
            }
            Json::Object(_) => self.object(json, namespace),
            _ => invalid(format!("{} is not a type", excerpt(&json.to_string()))),
        }
    }

    fn object(&mut self, json: &Json, namespace: &str) -> Result<usize, SchemaError> {
        let kind = match required_text(json, "type")? {
            keyword @ ("record" | "error" | "enum" | "fixed") => {
                return self.definition(json, keyword, namespace);
            }
            "array" => Kind::Array(self.schema(required(json, "items")?, namespace)?),
            "map" => Kind::Map(self.schema(required(json, "values")?, namespace)?),
            other => match Kind::primitive(other) {
                Some(kind) => kind,
                // Java's Avro allowed this until 1.11, and other libraries still do.
                None => return self.reference(other, namespace),
            },
        };
        Ok(self.add(with_properties(kind, json)))
    }

    fn reference(&mut self, name: &str, namespace: &str) -> Result<usize, SchemaError> {
        let full = Name::new(name, namespace);
        check_name_size(&full.0)?;
        let defined = |name: &Name| self.names.get(name).filter(|i| !self.undefined.contains(i));
        let is_visible = |i: &&usize| self.falls_back_to_enclosing || !self.enclosing.contains(i);
        let found = defined(&full).or_else(|| defined(&Name::new(name, "")).filter(is_visible));
        if let Some(index) = found.or_else(|| self.names.get(&full)) {
            return Ok(*index);
        }
        let index = self.placeholder(&full);
        self.names.insert(full, index);
        self.undefined.insert(index);
        Ok(index)
    }

    fn definition(
        &mut self,
        json: &Json,
        keyword: &str,
        namespace: &str,
    ) -> Result<usize, SchemaError> {
        let named = self.named(json, namespace)?;
        let first = match self.names.get(&named.name) {
            Some(index) => *index,
            None => self.placeholder(&named.name),
        };
        let is_new = self.names.insert(named.name.clone(), first).is_none();
        let is_first = is_new || self.undefined.remove(&first);
        self.enclosing.push(first);
        let kind = match keyword {
            "enum" => self.enumeration(json),
            "fixed" => fixed(json),
            _ => self.record(json, named.name.namespace()),
        };
        self.enclosing.pop();
        let kind =
            kind.map_err(|e| e.within(format_args!("{keyword} {}", excerpt(&named.name.0))))?;
        let ty = Type { named: Some(named), ..with_properties(kind, json) };
        if is_first {
            self.types[first] = ty;
        } else {
            let second = self.add(ty);
            self.redefinitions.push((first, second));
        }
        Ok(first)
    }

    fn named(&self, json: &Json, namespace: &str) -> Result<Box<Named>, SchemaError> {
        let namespace = text(json, "namespace").unwrap_or(namespace);
        let name = Name::new(required_text(json, "name")?, namespace);
        check_name_size(&name.0)?;
        name.0.split('.').try_for_each(|part| self.check_name(part))?;
        if Kind::primitive(&name.0).is_some() {
            return invalid(format!("a type cannot be named {}", quoted(&name.0)));
        }
        let mut seen = HashSet::new();
        let mut aliases = Vec::new();
        for alias in aliases_of(json)? {
            let alias = Name::new(&alias, name.namespace());
            check_name_size(&alias.0)?;
            self.check_name(alias.short())?;
            if seen.insert(alias.clone()) {
                aliases.push(alias);
            }
        }
        Ok(Box::new(Named { name, doc: text(json, "doc").map(str::to_owned), aliases }))
    }

    fn record(&mut self, json: &Json, namespace: &str) -> Result<Kind, SchemaError> {
        let is_error = text(json, "type") == Some("error");
        let mut record = Box::new(Record { fields: Vec::new(), indexes: HashMap::new(), is_error });
        for field in required_array(json, "fields")? {
            let name = required_text(field, "name")?;
            self.check_name(name)?;
            if record.indexes.insert(name.to_owned(), record.fields.len()).is_some() {
                return invalid(format!("two fields are named {}", quoted(name)));
            }
            let ty = required(field, "type").and_then(|ty| self.schema(ty, namespace));
            let field = ty.and_then(|ty| self.field(field, name, ty));
            record
                .fields
                .push(field.map_err(|e| e.within(format_args!("field {}", excerpt(name))))?);
        }
        Ok(Kind::Record(record))
    }

    fn field(&self, json: &Json, name: &str, ty: usize) -> Result<Field, SchemaError> {
        let order = json.get("order").map(|order| order.as_str().map(str::to_ascii_lowercase));
        let order = match order.as_ref().map(Option::as_deref) {
            None | Some(Some("ascending")) => None,
            Some(Some("descending")) => Some("descending"),
            Some(Some("ignore")) => Some("ignore"),
            _ => return invalid("\"order\" must be ascending, descending or ignore"),
        };
        let default = match (json.get("default"), &self.types[ty].kind) {
            (Some(Json::String(text)), Kind::Float | Kind::Double) => Some(float_from_text(text)?),
            (default, _) => default.cloned(),
        };
        Ok(Field {
            name: name.to_owned(),
            ty,
            doc: text(json, "doc").map(str::to_owned),
            default,
            order,
            aliases: aliases_of(json)?,
            properties: properties(json, &|key| FIELD_KEYS.contains(&key)),
        })
    }

    fn enumeration(&self, json: &Json) -> Result<Kind, SchemaError> {
        let (mut symbols, mut indexes) = (Vec::new(), HashMap::new());
        for symbol in required_array(json, "symbols")? {
            let Some(symbol) = symbol.as_str() else { return invalid("a symbol must be a string") };
            self.check_name(symbol)?;
            if indexes.insert(symbol.to_owned(), symbols.len()).is_some() {
                return invalid(format!("the symbol {} is there twice", quoted(symbol)));
            }
            symbols.push(symbol.to_owned());
        }
        let default = text(json, "default").map(str::to_owned);
        if let Some(default) = default.as_ref().filter(|symbol| !indexes.contains_key(*symbol)) {
            return invalid(format!("the default {} is not one of the symbols", quoted(default)));
        }
        Ok(Kind::Enum(Box::new(Enum { symbols, indexes, default })))
    }

    fn check_name(&self, name: &str) -> Result<(), SchemaError> {
        let is_valid = name.starts_with(|c: char| !c.is_ascii_digit())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        if self.checks_names && !is_valid {
            return invalid(format!(
                "{} is not a valid name: use A-Z, a-z, 0-9 and _, and no digit first",
                quoted(name)
            ));
        }
        Ok(())
    }

    fn placeholder(&mut self, name: &Name) -> usize {
        let named = Named { name: name.clone(), doc: None, aliases: Vec::new() };
        self.add(Type { named: Some(Box::new(named)), ..Type::new(Kind::Null) })
    }

    fn add(&mut self, ty: Type) -> usize {
        self.types.push(ty);
        self.types.len() - 1
    }
}

fn fixed(json: &Json) -> Result<Kind, SchemaError> {
    match required(json, "size")?.as_i64() {
        Some(size @ 0..=0x7fff_ffff) => Ok(Kind::Fixed(size as usize)),
        _ => invalid("\"size\" must be a number of bytes"),
    }
}

fn with_properties(kind: Kind, json: &Json) -> Type {
    let is_enum = matches!(kind, Kind::Enum(_));
    let is_reserved = |key: &str| TYPE_KEYS.contains(&key) || (is_enum && key == "default");
    let mut ty = Type { properties: properties(json, &is_reserved), ..Type::new(kind) };
    ty.decimal = Decimal::of(&ty);
    ty
}

fn properties(json: &Json, is_reserved: &dyn Fn(&str) -> bool) -> Vec<(String, Json)> {
    let entries = json.as_object().unwrap_or_default();
    entries.iter().filter(|(key, _)| !is_reserved(key)).cloned().collect()
}

/// The default of a float may be a string, which is the only way to write NaN and the infinities.
fn float_from_text(text: &str) -> Result<Json, SchemaError> {
    match (text, text.trim().parse::<f64>()) {
        ("NaN" | "Infinity" | "-Infinity", _) => Ok(text.into()),
        (_, Ok(number)) if number.is_finite() => Ok(Json::Number(format!("{number:?}"))),
        _ => invalid(format!("the default {} is not a number", quoted(text))),
    }
}

fn aliases_of(json: &Json) -> Result<Vec<String>, SchemaError> {
    let Some(aliases) = json.get("aliases") else { return Ok(Vec::new()) };
    let names: Option<Vec<&str>> =
        aliases.as_array().and_then(|items| items.iter().map(Json::as_str).collect());
    let Some(names) = names else { return invalid("\"aliases\" must be an array of strings") };
    let mut seen = HashSet::new();
    Ok(names.into_iter().filter(|name| seen.insert(*name)).map(str::to_owned).collect())
}

fn text<'a>(json: &'a Json, key: &str) -> Option<&'a str> {
    json.get(key)?.as_str()
}

fn required<'a>(json: &'a Json, key: &str) -> Result<&'a Json, SchemaError> {
    json.get(key).ok_or_else(|| {
        SchemaError::Invalid(format!("\"{key}\" is missing in {}", excerpt(&json.to_string())))
    })
}

fn required_text<'a>(json: &'a Json, key: &str) -> Result<&'a str, SchemaError> {
    let value = required(json, key)?;
    value.as_str().ok_or_else(|| {
        let found = excerpt(&value.to_string());
        SchemaError::Invalid(format!("\"{key}\" must be a string, not {found}"))
    })
}

fn required_array<'a>(json: &'a Json, key: &str) -> Result<&'a [Json], SchemaError> {
    let items = required(json, key)?.as_array();
    items.ok_or_else(|| SchemaError::Invalid(format!("\"{key}\" must be an array")))
}
