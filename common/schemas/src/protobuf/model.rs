//! The messages of a linked Protobuf file and those that they use, in the form that comparing,
//! checking, decoding and encoding need.

use std::collections::HashMap;

use prost_reflect::{
    Cardinality, EnumDescriptor, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor, Syntax,
};

use crate::errors::PayloadError;

/// Messages and enums refer to each other by their indexes here.
#[derive(Default)]
pub(super) struct Model {
    pub(super) package: String,
    /// The messages at the top of the file, in order.
    pub(super) top: Vec<usize>,
    pub(super) messages: Vec<Message>,
    pub(super) enums: Vec<Enum>,
}

pub(super) struct Message {
    pub(super) full_name: String,
    /// Where the name within the package begins.
    local_start: usize,
    pub(super) is_imported: bool,
    pub(super) form: Form,
    /// Sorted by number.
    pub(super) fields: Vec<Field>,
    /// Indexes of fields, by name and by JSON name.
    pub(super) indexes: HashMap<String, usize>,
    pub(super) required_count: usize,
    pub(super) oneofs: Vec<String>,
    pub(super) nested: Vec<usize>,
}

/// The role of a message, and how it looks in JSON.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Form {
    Plain,
    /// The key and the value of a map.
    MapEntry,
    Timestamp,
    Duration,
    /// Just its only field: the wrappers, `Struct` and `ListValue`.
    Wrapper,
    /// `google.protobuf.Value`: just the field that is set.
    Value,
}

pub(super) struct Field {
    pub(super) name: String,
    pub(super) number: u32,
    pub(super) ty: FieldType,
    pub(super) label: Label,
    pub(super) oneof: Option<usize>,
    pub(super) is_packed: bool,
    /// Whether a value that is not set differs from the default.
    pub(super) has_presence: bool,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Label {
    None,
    Optional,
    Required,
    Repeated,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum FieldType {
    Double,
    Float,
    Int32,
    Int64,
    Uint32,
    Uint64,
    Sint32,
    Sint64,
    Fixed32,
    Fixed64,
    Sfixed32,
    Sfixed64,
    Bool,
    String,
    Bytes,
    Enum(usize),
    Message(usize),
    Group(usize),
}

pub(super) struct Enum {
    pub(super) full_name: String,
    /// The first name of each number.
    pub(super) names: HashMap<i32, String>,
    pub(super) numbers: HashMap<String, i32>,
}

impl Model {
    pub(super) fn new(file: &FileDescriptor) -> Model {
        let mut builder = Builder::default();
        builder.model.package = file.package_name().to_owned();
        builder.model.top = file.messages().map(|message| builder.index(message)).collect();
        while let Some(next) = builder.found.get(builder.model.messages.len()).cloned() {
            let message = builder.message(&next, next.parent_file() != *file);
            builder.model.messages.push(message);
        }
        builder.model
    }

    pub(super) fn message_at(&self, path: &[u32]) -> Result<usize, PayloadError> {
        let path = if path.is_empty() { &[0] } else { path };
        let (mut siblings, mut found) = (&self.top, 0);
        for index in path {
            let Some(message) = siblings.get(*index as usize) else {
                return Err(PayloadError::new(format!("the schema has no message at {path:?}")));
            };
            (siblings, found) = (&self.messages[*message].nested, *message);
        }
        Ok(found)
    }

    /// A full name counts before a name within the package, and that before the last part of one.
    pub(super) fn path_of(&self, name: &str) -> Option<Vec<u32>> {
        let name = name.trim_start_matches('.');
        let names: [fn(&Message) -> &str; 3] =
            [|message| &message.full_name, Message::local_name, Message::short_name];
        names.into_iter().find_map(|name_of| self.search(&self.top, &|m| name_of(m) == name))
    }

    fn search(&self, siblings: &[usize], is_it: &dyn Fn(&Message) -> bool) -> Option<Vec<u32>> {
        let messages = || (0..).zip(siblings.iter().map(|index| &self.messages[*index]));
        let here = messages().find(|(_, message)| is_it(message)).map(|(index, _)| vec![index]);
        here.or_else(|| {
            messages().find_map(|(i, m)| Some([vec![i], self.search(&m.nested, is_it)?].concat()))
        })
    }

    /// The message of keys and values, if the field is a map.
    pub(super) fn map_entry(&self, field: &Field) -> Option<&Message> {
        let FieldType::Message(index) = field.ty else { return None };
        let entry = &self.messages[index];
        (entry.form == Form::MapEntry && field.label == Label::Repeated).then_some(entry)
    }

    pub(super) fn type_name(&self, ty: FieldType) -> &str {
        match ty {
            FieldType::Double => "double",
            FieldType::Float => "float",
            FieldType::Int32 => "int32",
            FieldType::Int64 => "int64",
            FieldType::Uint32 => "uint32",
            FieldType::Uint64 => "uint64",
            FieldType::Sint32 => "sint32",
            FieldType::Sint64 => "sint64",
            FieldType::Fixed32 => "fixed32",
            FieldType::Fixed64 => "fixed64",
            FieldType::Sfixed32 => "sfixed32",
            FieldType::Sfixed64 => "sfixed64",
            FieldType::Bool => "bool",
            FieldType::String => "string",
            FieldType::Bytes => "bytes",
            FieldType::Enum(index) => &self.enums[index].full_name,
            FieldType::Message(index) | FieldType::Group(index) => &self.messages[index].full_name,
        }
    }
}

impl Message {
    pub(super) fn local_name(&self) -> &str {
        &self.full_name[self.local_start..]
    }

    pub(super) fn short_name(&self) -> &str {
        self.full_name.rsplit('.').next().unwrap_or_default()
    }

    /// The index of the field with this number.
    #[inline]
    pub(super) fn index_of(&self, number: u32) -> Option<usize> {
        // Most messages number their fields from 1 without gaps.
        let guess = (number as usize).wrapping_sub(1);
        if self.fields.get(guess).is_some_and(|field| field.number == number) {
            return Some(guess);
        }
        self.fields.binary_search_by_key(&number, |field| field.number).ok()
    }
}

impl Enum {
    pub(super) fn is_null(&self) -> bool {
        self.full_name == "google.protobuf.NullValue"
    }
}

#[derive(Default)]
struct Builder {
    model: Model,
    /// The messages in the order of their indexes, built or not.
    found: Vec<MessageDescriptor>,
    /// Of messages and enums, by full name.
    indexes: HashMap<String, usize>,
}

impl Builder {
    fn index(&mut self, message: MessageDescriptor) -> usize {
        *self.indexes.entry(message.full_name().to_owned()).or_insert_with(|| {
            self.found.push(message);
            self.found.len() - 1
        })
    }

    fn message(&mut self, message: &MessageDescriptor, is_imported: bool) -> Message {
        let mut descriptors: Vec<FieldDescriptor> = message.fields().collect();
        descriptors.sort_by_key(FieldDescriptor::number);
        let mut indexes = HashMap::new();
        for (index, field) in descriptors.iter().enumerate() {
            indexes.entry(field.json_name().to_owned()).or_insert(index);
            indexes.insert(field.name().to_owned(), index);
        }
        let fields: Vec<Field> = descriptors.iter().map(|field| self.field(field)).collect();
        let package = message.package_name().len();
        Message {
            full_name: message.full_name().to_owned(),
            local_start: package + usize::from(package > 0),
            is_imported,
            form: form(message),
            required_count: fields.iter().filter(|field| field.label == Label::Required).count(),
            fields,
            indexes,
            oneofs: message.oneofs().map(|oneof| oneof.name().to_owned()).collect(),
            nested: message.child_messages().map(|nested| self.index(nested)).collect(),
        }
    }

    fn field(&mut self, field: &FieldDescriptor) -> Field {
        let proto = field.field_descriptor_proto();
        let oneof = proto.oneof_index.filter(|_| !proto.proto3_optional()).map(|i| i as usize);
        let is_proto2 = field.parent_file().syntax() == Syntax::Proto2;
        let label = match field.cardinality() {
            Cardinality::Repeated => Label::Repeated,
            Cardinality::Required => Label::Required,
            _ if proto.proto3_optional() || (is_proto2 && oneof.is_none()) => Label::Optional,
            _ => Label::None,
        };
        let ty = match field.kind() {
            Kind::Double => FieldType::Double,
            Kind::Float => FieldType::Float,
            Kind::Int32 => FieldType::Int32,
            Kind::Int64 => FieldType::Int64,
            Kind::Uint32 => FieldType::Uint32,
            Kind::Uint64 => FieldType::Uint64,
            Kind::Sint32 => FieldType::Sint32,
            Kind::Sint64 => FieldType::Sint64,
            Kind::Fixed32 => FieldType::Fixed32,
            Kind::Fixed64 => FieldType::Fixed64,
            Kind::Sfixed32 => FieldType::Sfixed32,
            Kind::Sfixed64 => FieldType::Sfixed64,
            Kind::Bool => FieldType::Bool,
            Kind::String => FieldType::String,
            Kind::Bytes => FieldType::Bytes,
            Kind::Enum(enumeration) => FieldType::Enum(self.enumeration(&enumeration)),
            Kind::Message(group) if field.is_group() => FieldType::Group(self.index(group)),
            Kind::Message(message) => FieldType::Message(self.index(message)),
        };
        let (is_packed, has_presence) = (field.is_packed(), field.supports_presence());
        let (name, number) = (field.name().to_owned(), field.number());
        Field { name, number, ty, label, oneof, is_packed, has_presence }
    }

    fn enumeration(&mut self, enumeration: &EnumDescriptor) -> usize {
        let full_name = enumeration.full_name().to_owned();
        *self.indexes.entry(full_name.clone()).or_insert_with(|| {
            let (mut names, mut numbers) = (HashMap::new(), HashMap::new());
            for value in &enumeration.enum_descriptor_proto().value {
                names.entry(value.number()).or_insert_with(|| value.name().to_owned());
                numbers.insert(value.name().to_owned(), value.number());
            }
            self.model.enums.push(Enum { full_name, names, numbers });
            self.model.enums.len() - 1
        })
    }
}

/// Decides by the file name, since the linker takes these files only from prost-reflect.
fn form(message: &MessageDescriptor) -> Form {
    match (message.parent_file().name(), message.name()) {
        _ if message.is_map_entry() => Form::MapEntry,
        ("google/protobuf/timestamp.proto", _) => Form::Timestamp,
        ("google/protobuf/duration.proto", _) => Form::Duration,
        ("google/protobuf/struct.proto", "Value") => Form::Value,
        ("google/protobuf/struct.proto" | "google/protobuf/wrappers.proto", _) => Form::Wrapper,
        _ => Form::Plain,
    }
}
