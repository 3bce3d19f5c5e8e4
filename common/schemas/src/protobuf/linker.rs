//! Parses a Protobuf file and resolves its names against its imports.

use std::collections::HashSet;

use prost_reflect::prost_types::field_descriptor_proto::Type;
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
    UninterpretedOption,
};
use prost_reflect::{DescriptorPool, FileDescriptor};

use super::{Files, builtin, tokens};
use crate::errors::{SchemaError, check_name_size, invalid, quoted, shortened};

/// The name of the schema itself among the files, as error messages show it.
const OWN_NAME: &str = "(this schema)";
const DESCRIPTOR_PROTO: &str = "google/protobuf/descriptor.proto";
/// The number of the field `syntax` in a `FileDescriptorProto`.
const SYNTAX_TAG: i32 = 12;

/// The paths that the linker holds: each file has those of all others.
const PATH_BYTES_MAX: usize = 64 << 20;

/// Chooses the options that the linker interprets.
pub(super) type OptionFilter = fn(&UninterpretedOption) -> bool;

pub(super) fn parse_source(text: &str) -> Result<FileDescriptorProto, SchemaError> {
    // Only a line feed ends a comment for the parser, so a lone CR would hide the rest of the file.
    let text = &text.replace("\r\n", "\n").replace('\r', "\n");
    tokens::check_limits(text)?;
    // Only the debug form of the error has the line and the column.
    let parsed = protox::file::File::from_source("", text).map_err(|error| {
        let message = shortened(&format!("{error:?}"), 400);
        SchemaError::Invalid(
            message.strip_prefix(':').map_or(message.clone(), |m| format!("line {m}")),
        )
    });
    let mut file = FileDescriptorProto::from(parsed?);
    let locations = file.source_code_info.take().unwrap_or_default().location;
    if file.syntax.is_none() && locations.iter().any(|place| place.path == [SYNTAX_TAG]) {
        file.syntax = Some("proto2".to_owned());
    }
    let package = file.package().to_owned();
    arrange(&package, &mut file.message_type, &[&file.extension])?;
    Ok(file)
}

/// Moves the messages that maps and groups imply behind the declared ones, since the message
/// indexes in records count only those. Checks what the linker takes for granted.
fn arrange(
    scope: &str,
    messages: &mut Vec<DescriptorProto>,
    fields: &[&[FieldDescriptorProto]],
) -> Result<(), SchemaError> {
    let groups = fields.iter().copied().flatten().filter(|field| field.r#type() == Type::Group);
    let groups: HashSet<&str> = groups.map(FieldDescriptorProto::type_name).collect();
    let (implied, declared) = std::mem::take(messages)
        .into_iter()
        .partition(|message| is_implied_entry(message) || groups.contains(message.name()));
    *messages = declared;
    messages.extend::<Vec<_>>(implied);
    for message in messages {
        let name = format!("{scope}.{}", message.name());
        check_name_size(&name)?;
        let reserved = message.reserved_range.iter().map(|range| [range.start(), range.end() - 1]);
        let extended = message.extension_range.iter().map(|range| [range.start(), range.end() - 1]);
        check_ranges(&name, reserved.chain(extended).collect())?;
        arrange(&name, &mut message.nested_type, &[&message.field, &message.extension])?;
    }
    Ok(())
}

/// The linker keeps an error for each pair of a number and a range that contains it.
fn check_ranges(name: &str, mut ranges: Vec<[i32; 2]>) -> Result<(), SchemaError> {
    ranges.sort_unstable();
    match ranges.windows(2).find(|pair| pair[1][0] <= pair[0][1]) {
        Some(pair) => invalid(format!(
            "{} has the number {} in two ranges",
            quoted(name.trim_start_matches('.')),
            pair[1][0]
        )),
        None => Ok(()),
    }
}

/// Whether a message of a source stands for a field `map<K, V>`, and is not written out.
pub(super) fn is_implied_entry(message: &DescriptorProto) -> bool {
    message.options.as_ref().is_some_and(|options| options.map_entry())
}

pub(super) fn link(
    source: &FileDescriptorProto,
    imports: &Files<'_>,
) -> Result<FileDescriptor, SchemaError> {
    link_file(prepare(source, |_| false)?, imports, Vec::new())
}

/// Also interprets options. Their depth must have been checked, as printing the source does.
pub(super) fn link_with_options(
    source: &FileDescriptorProto,
    imports: &Files<'_>,
    filter: OptionFilter,
) -> Result<FileDescriptor, SchemaError> {
    // The linker panics on options of other types than the real ones. With the real ones in the
    // pool, a file that declares its own fails to link.
    link_file(prepare(source, filter)?, imports, vec![DESCRIPTOR_PROTO.to_owned()])
}

/// The file with its own imports again.
pub(super) fn linked(file: &FileDescriptor, source: &FileDescriptorProto) -> FileDescriptorProto {
    let dependency = source.dependency.clone();
    FileDescriptorProto { dependency, ..file.file_descriptor_proto().clone() }
}

fn link_file(
    mut own: FileDescriptorProto,
    imports: &Files<'_>,
    mut wanted: Vec<String>,
) -> Result<FileDescriptor, SchemaError> {
    wanted.append(&mut own.dependency);
    own.name = Some(OWN_NAME.to_owned());
    let mut seen = HashSet::from([OWN_NAME.to_owned()]);
    let mut files = vec![own];
    while let Some(path) = wanted.pop() {
        if seen.insert(path.clone()) {
            let mut file = import(&path, imports)?;
            wanted.append(&mut file.dependency);
            file.name = Some(path);
            files.push(file);
        }
    }
    // As in Confluent's registry, a file sees what its imports import, whether publicly or not.
    let paths: Vec<String> = files[1..].iter().map(|file| file.name().to_owned()).collect();
    if paths.iter().map(String::len).sum::<usize>() * files.len() > PATH_BYTES_MAX {
        let reason = "the schema imports too many files with long paths";
        return Err(SchemaError::TooLarge(reason.to_owned()));
    }
    for file in &mut files {
        file.dependency.clone_from(&paths);
        file.public_dependency.clear();
        file.weak_dependency.clear();
    }
    files.reverse();
    let mut pool = DescriptorPool::new();
    pool.add_file_descriptor_protos(files)
        .map_err(|error| SchemaError::Invalid(shortened(&error.to_string(), 400)))?;
    pool.get_file_by_name(OWN_NAME).map_or_else(|| invalid("the schema cannot be linked"), Ok)
}

fn import(path: &str, imports: &Files<'_>) -> Result<FileDescriptorProto, SchemaError> {
    check_name_size(path)?;
    if let Some(file) = DescriptorPool::global().get_file_by_name(path) {
        let file = file.file_descriptor_proto().clone();
        return Ok(FileDescriptorProto { source_code_info: None, ..file });
    }
    match (imports.get(path), builtin::text(path)) {
        (Some(&imported), _) => Ok(imported.clone()),
        (None, Some(text)) => parse_source(&text),
        (None, None) => invalid(format!("the import {} has no reference", quoted(path))),
    }
}

/// Drops the options of an element that the filter refuses. The named flag is set in any case.
macro_rules! filter_options {
    ($element:expr, $filter:expr $(, $flag:ident)?) => {
        if let Some(options) = &mut $element.options {
            $(options.$flag = take_flag(&mut options.uninterpreted_option, stringify!($flag))
                .or(options.$flag);)?
            options.uninterpreted_option.retain($filter);
            $element.options.take_if(|options| *options == Default::default());
        }
    };
}

/// The source with the options that change the meaning of fields, and those that pass the filter.
fn prepare(
    source: &FileDescriptorProto,
    filter: OptionFilter,
) -> Result<FileDescriptorProto, SchemaError> {
    let mut file = source.clone();
    filter_options!(file, filter);
    for service in &mut file.service {
        filter_options!(service, filter);
        for method in &mut service.method {
            filter_options!(method, filter);
        }
    }
    prepare_fields(&mut file.extension, filter);
    prepare_types(&mut file.message_type, &mut file.enum_type, filter)?;
    Ok(file)
}

fn prepare_types(
    messages: &mut [DescriptorProto],
    enums: &mut [EnumDescriptorProto],
    filter: OptionFilter,
) -> Result<(), SchemaError> {
    for enumeration in enums {
        let reserved = enumeration.reserved_range.iter().map(|range| [range.start(), range.end()]);
        check_ranges(enumeration.name(), reserved.collect())?;
        filter_options!(enumeration, filter, allow_alias);
        for value in &mut enumeration.value {
            filter_options!(value, filter);
        }
    }
    for message in messages {
        filter_options!(message, filter, map_entry);
        for oneof in &mut message.oneof_decl {
            filter_options!(oneof, filter);
        }
        for range in &mut message.extension_range {
            filter_options!(range, filter);
        }
        prepare_fields(&mut message.field, filter);
        prepare_fields(&mut message.extension, filter);
        if is_implied_entry(message) {
            check_map_entry(message)?;
        }
        prepare_types(&mut message.nested_type, &mut message.enum_type, filter)?;
    }
    Ok(())
}

fn prepare_fields(fields: &mut [FieldDescriptorProto], filter: OptionFilter) {
    for field in fields {
        filter_options!(field, filter, packed);
    }
}

fn take_flag(options: &mut Vec<UninterpretedOption>, name: &str) -> Option<bool> {
    let index = options.iter().position(
        |option| matches!(&option.name[..], [part] if !part.is_extension && part.name_part == name),
    )?;
    options.remove(index).identifier_value().parse().ok()
}

fn check_map_entry(entry: &DescriptorProto) -> Result<(), SchemaError> {
    use Type::{Bytes, Double, Float, Group};
    use prost_reflect::prost_types::field_descriptor_proto::Label::Optional;
    if let [key, value] = &entry.field[..]
        && (key.number(), key.label(), value.number(), value.label()) == (1, Optional, 2, Optional)
        && key.type_name.is_none()
        && !matches!(key.r#type(), Bytes | Double | Float)
        && value.r#type() != Group
    {
        return Ok(());
    }
    let name = quoted(entry.name());
    invalid(format!("the map entry {name} needs exactly a valid key = 1 and a value = 2"))
}
