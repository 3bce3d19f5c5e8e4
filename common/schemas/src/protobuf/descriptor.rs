//! Converts between a Protobuf source and a `FileDescriptorProto` in base64, the form in which
//! clients without a Protobuf parser send and fetch schemas.

use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_STANDARD_NO_PAD};
use prost_reflect::prost::Message;
use prost_reflect::prost_types::uninterpreted_option::NamePart;
use prost_reflect::prost_types::{FileDescriptorProto, UninterpretedOption};
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor, ReflectMessage, Value};

use super::linker::{self, OptionFilter};
use super::tokens::literal;
use super::{Files, Protobuf, normalizer, printer};
use crate::errors::{SchemaError, invalid, quoted};
use crate::limits::IMPORT_BYTES_MAX;

/// The name that Confluent's registry gives every file.
const FILE_NAME: &str = "default";

/// `None` for text, which has at least a semicolon or a brace.
pub(super) fn from_base64(text: &str) -> Option<Vec<u8>> {
    let text = text.trim().trim_end_matches('=').replace(['\r', '\n'], "");
    BASE64_STANDARD_NO_PAD.decode(text).ok()
}

/// Prints the descriptor and parses that, so that nothing reaches the linker that text cannot say.
pub(super) fn to_source(
    bytes: &[u8],
    imports: &Files<'_>,
) -> Result<FileDescriptorProto, SchemaError> {
    let standard = FileDescriptorProto::default().descriptor();
    let source = read(bytes, standard.clone())?;
    // Custom options can be read only once their declarations have been linked.
    let Ok(file) = linker::link_with_options(&source, imports, |_| false) else {
        return Ok(source);
    };
    match file.parent_pool().get_message_by_name(standard.full_name()) {
        Some(extended) if file.parent_pool().all_extensions().len() > 0 => read(bytes, extended),
        _ => Ok(source),
    }
}

fn read(bytes: &[u8], descriptor: MessageDescriptor) -> Result<FileDescriptorProto, SchemaError> {
    let decoded = DynamicMessage::decode(descriptor, bytes).and_then(|mut message| {
        message.clear_field_by_name("source_code_info");
        undo_compilation(&mut message)?;
        message.transcode_to::<FileDescriptorProto>()
    });
    let Ok(file) = decoded else {
        return invalid("neither Protobuf text nor a FileDescriptorProto in base64");
    };
    if !matches!(file.syntax(), "" | "proto2" | "proto3") {
        let syntax = quoted(file.syntax());
        return invalid(format!("the syntax {syntax} is not supported: use proto2 or proto3"));
    }
    let text = printer::print(&file, false)?;
    if text.len() > IMPORT_BYTES_MAX {
        return Err(SchemaError::TooLarge("the descriptor is too large as text".to_owned()));
    }
    linker::parse_source(&text).map_err(|error| error.within(format_args!("descriptor as text")))
}

/// Turns all options below a descriptor back into uninterpreted ones, and drops JSON names that
/// the compiler has added.
fn undo_compilation(message: &mut DynamicMessage) -> Result<(), prost_reflect::prost::DecodeError> {
    let text = |name| Some(message.get_field_by_name(name)?.as_str()?.to_owned());
    if let Some(json_name) = text("json_name")
        && text("name").is_some_and(|name| normalizer::json_name(&name) == json_name)
    {
        message.clear_field_by_name("json_name");
    }
    for (field, value) in message.fields_mut() {
        match value {
            Value::Message(options) if field.name() == "options" => uninterpret(options)?,
            Value::List(items) => {
                items
                    .iter_mut()
                    .filter_map(Value::as_message_mut)
                    .try_for_each(undo_compilation)?;
            }
            _ => {}
        }
    }
    Ok(())
}

fn uninterpret(options: &mut DynamicMessage) -> Result<(), prost_reflect::prost::DecodeError> {
    /// The number of `uninterpreted_option` in all messages of options.
    const TAG: u32 = 999;
    let mut encoded = Vec::new();
    for setting in settings(options).into_iter().filter(|setting| setting.number != TAG) {
        for text in texts(setting.value, &setting.kind) {
            let name =
                NamePart { name_part: setting.name.clone(), is_extension: setting.is_custom };
            // The printer writes an identifier as it is, and the parser then reads its meaning.
            let option = UninterpretedOption {
                name: vec![name],
                identifier_value: Some(text),
                ..UninterpretedOption::default()
            };
            prost_reflect::prost::encoding::message::encode(TAG, &option, &mut encoded);
        }
    }
    *options = DynamicMessage::decode(options.descriptor(), &encoded[..])?;
    Ok(())
}

/// A field or an extension that has a value.
struct Setting<'a> {
    name: String,
    number: u32,
    is_custom: bool,
    kind: Kind,
    value: &'a Value,
}

fn settings(message: &DynamicMessage) -> Vec<Setting<'_>> {
    let fields = message.fields().map(|(field, value)| {
        let (name, number) = (field.name().to_owned(), field.number());
        Setting { name, number, is_custom: false, kind: field.kind(), value }
    });
    let extensions = message.extensions().map(|(field, value)| {
        let (name, number) = (field.full_name().to_owned(), field.number());
        Setting { name, number, is_custom: true, kind: field.kind(), value }
    });
    fields.chain(extensions).collect()
}

/// The value in Protobuf's text format: one text, or one for each item.
fn texts(value: &Value, kind: &Kind) -> Vec<String> {
    let float = |text: String| text.replace("-inf", "-1e999").to_ascii_lowercase();
    vec![match value {
        Value::Bool(value) => value.to_string(),
        Value::I32(number) => number.to_string(),
        Value::I64(number) => number.to_string(),
        Value::U32(number) => number.to_string(),
        Value::U64(number) => number.to_string(),
        Value::F32(number) => float(format!("{number:?}")),
        Value::F64(number) => float(format!("{number:?}")),
        Value::String(text) => literal(text.as_bytes()),
        Value::Bytes(bytes) => literal(bytes),
        Value::EnumNumber(number) => (kind.as_enum().and_then(|e| e.get_value(*number)))
            .map_or_else(|| number.to_string(), |value| value.name().to_owned()),
        Value::Message(message) => {
            let entries = settings(message).into_iter().map(|setting| {
                let name =
                    if setting.is_custom { format!("[{}]", setting.name) } else { setting.name };
                let items = texts(setting.value, &setting.kind).join(" , ");
                match setting.value {
                    Value::List(_) | Value::Map(_) => format!("{name}: [{items}] "),
                    _ => format!("{name}: {items} "),
                }
            });
            format!("{{{}}}", entries.collect::<String>())
        }
        Value::List(items) => return items.iter().flat_map(|item| texts(item, kind)).collect(),
        Value::Map(map) => {
            let value_kind = kind.as_message().and_then(|e| e.get_field(2)).map(|f| f.kind());
            let entries = map.iter().map(|(key, value)| {
                let key = texts(&key.clone().into(), kind).concat();
                let value = texts(value, value_kind.as_ref().unwrap_or(kind)).concat();
                format!("{{key: {key} value: {value}}}")
            });
            let mut entries: Vec<String> = entries.collect();
            entries.sort_unstable();
            return entries;
        }
    }]
}

/// If an option is not declared or has a wrong value, the custom options are left out, or all.
pub(super) fn to_base64(schema: &Protobuf, imports: &Files<'_>) -> String {
    let filters: [OptionFilter; 2] = [|_| true, |o| o.name.iter().all(|part| !part.is_extension)];
    let link = |filter| linker::link_with_options(&schema.source, imports, filter).ok();
    let compiled = filters.into_iter().find_map(link);
    let bytes = compiled.map_or_else(|| schema.linked.encode_to_vec(), |file| file.encode_to_vec());
    // A dynamic message keeps custom options, as unknown fields. Decoded later, the head replaces
    // the name and supplies the imports.
    let head = FileDescriptorProto {
        name: Some(FILE_NAME.to_owned()),
        dependency: schema.source.dependency.clone(),
        public_dependency: schema.source.public_dependency.clone(),
        weak_dependency: schema.source.weak_dependency.clone(),
        ..FileDescriptorProto::default()
    };
    let file = DynamicMessage::decode(head.descriptor(), &bytes[..]).and_then(|mut file| {
        file.clear_field_by_name("dependency");
        file.transcode_from(&head)?;
        Ok(file.encode_to_vec())
    });
    BASE64_STANDARD.encode(file.unwrap_or(bytes))
}
