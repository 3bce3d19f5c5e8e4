//! Writes the names of custom options in full, as serializers send them and as Confluent's registry
//! normalizes them. An option that is declared nowhere keeps its name.

use std::collections::HashSet;

use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FileDescriptorProto, UninterpretedOption,
};

/// Each kind of element has its own type of options.
macro_rules! qualify_options {
    ($element:expr, $scope:expr, $extensions:expr) => {
        if let Some(options) = &mut $element.options {
            qualify_names(&mut options.uninterpreted_option, $scope, $extensions);
        }
    };
}

pub(super) fn qualify(file: &mut FileDescriptorProto, extensions: &HashSet<String>) {
    let package = file.package().to_owned();
    qualify_options!(file, &package, extensions);
    for field in &mut file.extension {
        qualify_options!(field, &package, extensions);
    }
    for service in &mut file.service {
        qualify_options!(service, &package, extensions);
        for method in &mut service.method {
            qualify_options!(method, &package, extensions);
        }
    }
    qualify_types(&mut file.message_type, &mut file.enum_type, &package, extensions);
}

fn qualify_types(
    messages: &mut [DescriptorProto],
    enums: &mut [EnumDescriptorProto],
    scope: &str,
    extensions: &HashSet<String>,
) {
    for enumeration in enums {
        qualify_options!(enumeration, scope, extensions);
        for value in &mut enumeration.value {
            qualify_options!(value, scope, extensions);
        }
    }
    for message in messages {
        qualify_options!(message, scope, extensions);
        let inner = joined(scope, message.name());
        for field in message.field.iter_mut().chain(&mut message.extension) {
            qualify_options!(field, &inner, extensions);
        }
        for oneof in &mut message.oneof_decl {
            qualify_options!(oneof, &inner, extensions);
        }
        for range in &mut message.extension_range {
            qualify_options!(range, &inner, extensions);
        }
        qualify_types(&mut message.nested_type, &mut message.enum_type, &inner, extensions);
    }
}

/// The innermost scope that has an extension of the name wins.
fn qualify_names(options: &mut [UninterpretedOption], scope: &str, extensions: &HashSet<String>) {
    let parts = options.iter_mut().flat_map(|option| &mut option.name);
    for part in parts.filter(|part| part.is_extension) {
        let (innermost, name) = match part.name_part.strip_prefix('.') {
            Some(name) => ("", name),
            None => (scope, part.name_part.as_str()),
        };
        let outer = innermost.rmatch_indices('.').map(|(at, _)| &innermost[..at]);
        let scopes = [innermost].into_iter().chain(outer).chain([""]);
        let found = scopes.map(|scope| joined(scope, name)).find(|it| extensions.contains(it));
        if let Some(full_name) = found {
            part.name_part = full_name;
        }
    }
}

fn joined(scope: &str, name: &str) -> String {
    if scope.is_empty() { name.to_owned() } else { format!("{scope}.{name}") }
}
