//! The parsed schema, and facts that both the code generator and the wire tests derive from it.

use std::collections::BTreeSet;

/// An inclusive range of versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Versions {
    pub low: i16,
    pub high: i16,
}

impl Versions {
    pub(crate) const ALL: Self = Self { low: 0, high: i16::MAX };
    pub(crate) const NONE: Self = Self { low: 1, high: 0 };

    pub(crate) fn contains(self, version: i16) -> bool {
        self.low <= version && version <= self.high
    }

    pub(crate) fn is_empty(self) -> bool {
        self.low > self.high
    }

    pub(crate) fn intersect(self, other: Self) -> Self {
        let both = Self { low: self.low.max(other.low), high: self.high.min(other.high) };
        if both.is_empty() { Self::NONE } else { both }
    }

    pub(crate) fn covers(self, other: Self) -> bool {
        other.is_empty() || (self.low <= other.low && other.high <= self.high)
    }
}

/// The type of a field, without its nullability.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Type {
    Bool,
    I8,
    I16,
    U16,
    I32,
    U32,
    I64,
    F64,
    Uuid,
    String,
    Bytes,
    Records,
    Struct(String),
    Array(Box<Type>),
}

impl Type {
    /// The name of the struct that a value of this type, or an element of it, is.
    pub(crate) fn struct_name(&self) -> Option<&str> {
        match self {
            Self::Struct(name) => Some(name),
            Self::Array(element) => element.struct_name(),
            _ => None,
        }
    }
}

/// The number of a tagged field, and the versions in which it is tagged.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tag {
    pub number: u32,
    pub versions: Versions,
}

#[derive(Clone, Debug)]
pub(crate) struct Field {
    pub name: String,
    pub ty: Type,
    /// The versions in which the field exists, tagged or not.
    pub versions: Versions,
    /// The versions in which null is allowed.
    pub nullable: Versions,
    /// The text after `=`.
    pub default: Option<String>,
    /// Whether versions without the field drop its value silently, instead of failing to encode.
    pub ignorable: bool,
    pub tag: Option<Tag>,
    /// `flexible none`: never in the compact form.
    pub never_compact: bool,
}

impl Field {
    pub(crate) fn tagged_versions(&self) -> Versions {
        self.tag.map_or(Versions::NONE, |tag| tag.versions.intersect(self.versions))
    }

    /// Whether the field exists untagged in `version`.
    pub(crate) fn is_plain(&self, version: i16) -> bool {
        self.versions.contains(version) && !self.tagged_versions().contains(version)
    }

    pub(crate) fn is_option(&self) -> bool {
        !self.nullable.is_empty()
    }

    pub(crate) fn defaults_to_null(&self) -> bool {
        let null = self.default.as_deref() == Some("null");
        self.is_option() && (null || self.ty == Type::Records)
    }
}

/// A struct inside of a message.
#[derive(Clone, Debug)]
pub(crate) struct Struct {
    pub name: String,
    pub fields: Vec<Field>,
}

/// The request or response of an API, or a record.
#[derive(Clone, Debug)]
pub(crate) struct Message {
    pub name: String,
    pub versions: Versions,
    /// The first flexible version, if any.
    pub flexible_from: Option<i16>,
    pub latest_unstable: bool,
    /// Distinguishes the kinds of records in a topic.
    pub record_type: Option<i16>,
    pub fields: Vec<Field>,
    pub structs: Vec<Struct>,
}

impl Message {
    pub(crate) fn is_flexible(&self, version: i16) -> bool {
        self.flexible_from.is_some_and(|from| version >= from)
    }

    pub(crate) fn find(&self, name: &str) -> Option<&Struct> {
        self.structs.iter().find(|s| s.name == name)
    }

    /// The minimum size of `fields` in `version` in bytes, without tagged fields.
    pub(crate) fn min_size(&self, fields: &[Field], version: i16) -> usize {
        let plain: usize = fields
            .iter()
            .filter(|field| field.is_plain(version))
            .map(|field| {
                let nullable = field.nullable.contains(version);
                self.min_type_size(&field.ty, nullable, field.never_compact, version)
            })
            .sum();
        // Flexible versions end with the count of tagged fields.
        plain + usize::from(self.is_flexible(version))
    }

    fn min_type_size(&self, ty: &Type, nullable: bool, plain_form: bool, version: i16) -> usize {
        let compact = self.is_flexible(version) && !plain_form;
        match ty {
            Type::Bool | Type::I8 => 1,
            Type::I16 | Type::U16 => 2,
            Type::I32 | Type::U32 => 4,
            Type::I64 | Type::F64 => 8,
            Type::Uuid => 16,
            Type::String => 1 + usize::from(!compact),
            Type::Bytes | Type::Records | Type::Array(_) => 1 + 3 * usize::from(!compact),
            Type::Struct(_) if nullable => 1,
            Type::Struct(name) => self.find(name).map_or(0, |s| self.min_size(&s.fields, version)),
        }
    }

    /// The minimum size of an element of the array `field` in `version`, in bytes.
    pub(crate) fn min_element_size(&self, field: &Field, version: i16) -> usize {
        match &field.ty {
            Type::Array(element) => self.min_type_size(element, false, false, version),
            _ => 0,
        }
    }
}

/// The request and response of an API.
#[derive(Clone, Debug)]
pub(crate) struct Api {
    pub key: i16,
    pub name: String,
    /// The name of the generated module.
    pub module: String,
    pub request: Message,
    pub response: Message,
}

/// The messages in a file of `records/`.
#[derive(Clone, Debug)]
pub(crate) struct Records {
    pub module: String,
    pub messages: Vec<Message>,
}

/// A line of `errors.tsv`.
#[derive(Clone, Debug)]
pub(crate) struct ErrorRow {
    pub code: i16,
    pub name: String,
    pub retriable: bool,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Schema {
    pub apis: Vec<Api>,
    pub records: Vec<Records>,
    pub errors: Vec<ErrorRow>,
}

/// Checks what the parser does not: struct names resolve, structs are not recursive, tags are
/// unique and only used in flexible versions, and array elements are never empty.
pub(crate) fn check(message: &Message) -> Result<(), String> {
    let mut names = BTreeSet::new();
    for s in &message.structs {
        if !names.insert(&s.name) {
            return Err(format!("{}: duplicate struct {}", message.name, s.name));
        }
    }
    check_fields(message, &message.fields, &mut vec![message.name.as_str()])
}

fn check_fields<'a>(
    message: &'a Message,
    fields: &'a [Field],
    path: &mut Vec<&'a str>,
) -> Result<(), String> {
    let mut tags = BTreeSet::new();
    for field in fields {
        let here = format!("{}.{}", path.join("."), field.name);
        if let Some(tag) = field.tag {
            if !tags.insert(tag.number) {
                return Err(format!("{here}: duplicate tag {}", tag.number));
            }
            let tagged = field.tagged_versions().intersect(message.versions);
            if !tagged.is_empty() && !message.is_flexible(tagged.low) {
                return Err(format!("{here}: tagged in versions that are not flexible"));
            }
        }
        let Some(name) = field.ty.struct_name() else { continue };
        if path.contains(&name) {
            return Err(format!("{here}: struct {name} contains itself"));
        }
        let inner = message.find(name).ok_or(format!("{here}: unknown struct {name}"))?;
        path.push(name);
        check_fields(message, &inner.fields, path)?;
        path.pop();
        // The number of empty elements could not be checked against the remaining bytes.
        let present = field.versions.intersect(message.versions);
        let empty = |version| message.min_element_size(field, version) == 0;
        if matches!(field.ty, Type::Array(_)) && (present.low..=present.high).any(empty) {
            return Err(format!("{here}: array elements must not be empty"));
        }
    }
    Ok(())
}
