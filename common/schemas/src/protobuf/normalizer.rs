//! Brings a Protobuf source into its normal form: full type names, maps as `map<K, V>`, and
//! everything in order except messages, whose order records depend on.

use std::collections::HashMap;

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
};

use super::linker::is_implied_entry;

pub(super) fn normalize(
    source: &FileDescriptorProto,
    linked: &FileDescriptorProto,
) -> FileDescriptorProto {
    let mut file = source.clone();
    file.syntax.take_if(|syntax| syntax == "proto2");
    fields(&mut file.extension, &linked.extension);
    file.enum_type.iter_mut().for_each(enumeration);
    let scope = file.package.as_ref().map_or(String::new(), |package| format!(".{package}"));
    for (own, linked) in file.message_type.iter_mut().zip(&linked.message_type) {
        message(own, linked, &scope);
    }
    let methods = file.service.iter_mut().flat_map(|service| &mut service.method);
    for (method, linked) in methods.zip(linked.service.iter().flat_map(|service| &service.method)) {
        method.input_type.clone_from(&linked.input_type);
        method.output_type.clone_from(&linked.output_type);
    }
    file
}

fn message(own: &mut DescriptorProto, linked: &DescriptorProto, scope: &str) {
    let scope = format!("{scope}.{}", own.name());
    fields(&mut own.field, &linked.field);
    fields(&mut own.extension, &linked.extension);
    own.enum_type.iter_mut().for_each(enumeration);
    own.reserved_range.sort_unstable_by_key(|range| range.start);
    own.reserved_name.sort_unstable();
    own.extension_range.sort_unstable_by_key(|range| range.start);
    // The fields that `map<K, V>` can stand for, by the name of the entry that it would imply.
    let mut maps = HashMap::new();
    for (index, field) in own.field.iter().enumerate() {
        let entry = entry_name(field.name());
        if field.label() == Label::Repeated && field.type_name() == format!("{scope}.{entry}") {
            maps.insert(entry, index);
        }
    }
    for (nested, linked) in own.nested_type.iter_mut().zip(&linked.nested_type) {
        message(nested, linked, &scope);
        let is_plain = linked.nested_type.is_empty() && linked.enum_type.is_empty();
        if let Some(index) =
            maps.get(nested.name()).filter(|_| is_implied_entry(linked) && is_plain)
            && own.field[*index].r#type() != Type::Group
        {
            nested.options.clone_from(&linked.options);
            own.field[*index].set_type(Type::Message);
        }
    }
}

fn fields(own: &mut [FieldDescriptorProto], linked: &[FieldDescriptorProto]) {
    for (field, linked) in own.iter_mut().zip(linked) {
        field.type_name.clone_from(&linked.type_name);
        field.extendee.clone_from(&linked.extendee);
        if field.json_name() == json_name(field.name()) {
            field.json_name = None;
        }
    }
    own.sort_by(|a, b| (&a.extendee, a.number).cmp(&(&b.extendee, b.number)));
}

fn enumeration(own: &mut EnumDescriptorProto) {
    // The first value is the default. It is 0 in proto3, and must stay first before negative ones.
    if let Some((_, others)) = own.value.split_first_mut() {
        others.sort_by(|a, b| (a.number, &a.name).cmp(&(b.number, &b.name)));
    }
    own.reserved_range.sort_unstable_by_key(|range| range.start);
    own.reserved_name.sort_unstable();
}

/// The JSON name that a field has without the option `json_name`.
pub(super) fn json_name(field: &str) -> String {
    let mut words = field.split('_');
    let first = words.next().unwrap_or_default().to_owned();
    words.fold(first, |name, word| name + &capitalized(word))
}

fn entry_name(field: &str) -> String {
    capitalized(&json_name(field)) + "Entry"
}

fn capitalized(word: &str) -> String {
    let mut chars = word.chars();
    chars.next().map(|first| first.to_ascii_uppercase()).into_iter().chain(chars).collect()
}
