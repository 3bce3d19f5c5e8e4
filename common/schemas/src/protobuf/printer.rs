//! Prints a Protobuf source in the layout that Confluent's registry stores: no comments, two
//! spaces, and the kinds of declarations in a fixed order with blank lines between them.

use std::collections::{HashMap, HashSet};

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
    ServiceDescriptorProto, UninterpretedOption,
};

use super::linker::is_implied_entry;
use super::options::{self, indented};
use super::tokens::literal;
use crate::errors::SchemaError;

const FIELD_NUMBER_MAX: i32 = (1 << 29) - 1;

type Printed = Result<String, SchemaError>;

macro_rules! options_of {
    ($element:expr) => {
        $element.options.as_ref().map_or(&[][..], |options| &options.uninterpreted_option)
    };
}

/// `normalizes` concerns imports and options; the normalizer does the rest.
pub(super) fn print(file: &FileDescriptorProto, normalizes: bool) -> Printed {
    let printer = Printer { is_proto3: file.syntax() == "proto3", normalizes };
    let mut out = String::new();
    out.extend(
        file.syntax.iter().filter(|s| !s.is_empty()).map(|s| format!("syntax = \"{s}\";\n")),
    );
    out.extend(file.package.iter().filter(|p| !p.is_empty()).map(|p| format!("package {p};\n")));
    let mut scope = Scope::new(&file.message_type);
    let extensions = printer.extensions(&file.extension, &mut scope)?;
    let services: Printed = file.service.iter().map(|service| printer.service(service)).collect();
    let sections = [
        printer.imports(file),
        printer.statements(options_of!(file))?,
        printer.types(&scope, &file.enum_type)?,
        extensions,
        services?,
    ];
    out.extend(sections.iter().filter(|text| !text.is_empty()).flat_map(|text| ["\n", text]));
    Ok(out)
}

/// The messages in a file or a message. Maps and groups print theirs as part of the field.
struct Scope<'a> {
    messages: &'a [DescriptorProto],
    unprinted: HashMap<&'a str, &'a DescriptorProto>,
}

impl<'a> Scope<'a> {
    fn new(messages: &'a [DescriptorProto]) -> Scope<'a> {
        Scope { messages, unprinted: messages.iter().map(|m| (m.name(), m)).collect() }
    }

    /// The message that a field implies, if it does.
    fn take(&mut self, field: &FieldDescriptorProto) -> Option<&'a DescriptorProto> {
        let name = field.type_name().rsplit('.').next()?;
        let is_map = field.r#type() == Type::Message && is_implied_entry(self.unprinted.get(name)?);
        if is_map || field.r#type() == Type::Group { self.unprinted.remove(name) } else { None }
    }
}

struct Printer {
    is_proto3: bool,
    normalizes: bool,
}

impl Printer {
    fn imports(&self, file: &FileDescriptorProto) -> String {
        let public: HashSet<&i32> = file.public_dependency.iter().collect();
        let mut imports: Vec<(bool, &String)> =
            (0..).zip(&file.dependency).map(|(i, path)| (public.contains(&i), path)).collect();
        imports.sort_by_key(|(is_public, path)| (*is_public, self.normalizes.then_some(*path)));
        let mut seen = HashSet::new();
        let lines =
            imports.iter().filter(|(_, path)| seen.insert(*path)).map(|(is_public, path)| {
                let public = if *is_public { "public " } else { "" };
                format!("import {public}{};\n", literal(path.as_bytes()))
            });
        lines.collect()
    }

    fn types(&self, scope: &Scope<'_>, enums: &[EnumDescriptorProto]) -> Printed {
        let mut out = String::new();
        for message in scope.messages.iter().filter(|m| scope.unprinted.contains_key(m.name())) {
            out += &self.message(&format!("message {}", message.name()), message)?;
        }
        for enumeration in enums {
            out += &self.enumeration(enumeration)?;
        }
        Ok(out)
    }

    fn message(&self, head: &str, message: &DescriptorProto) -> Printed {
        let mut scope = Scope::new(&message.nested_type);
        let (mut fields, mut groups) = (String::new(), String::new());
        // The fields of each oneof, and the oneofs in the order of their first fields.
        let mut members = vec![String::new(); message.oneof_decl.len()];
        let mut order = Vec::new();
        for field in &message.field {
            let oneof = field.oneof_index.filter(|_| !field.proto3_optional());
            let oneof = oneof.and_then(|i| usize::try_from(i).ok()).filter(|i| *i < members.len());
            let text = self.field(field, oneof.is_some(), &mut scope)?;
            order.extend(oneof.filter(|index| members[*index].is_empty()));
            match oneof {
                Some(index) => members[index] += &text,
                None if field.r#type() == Type::Group => groups += &text,
                None => fields += &text,
            }
        }
        let mut oneofs = String::new();
        for index in order {
            let oneof = &message.oneof_decl[index];
            let options = self.statements(options_of!(oneof))?;
            oneofs += &block(&format!("oneof {}", oneof.name()), &[&options, &members[index]]);
        }
        let mut ranges = String::new();
        for extended in &message.extension_range {
            let numbers =
                range(extended.start(), extended.end().saturating_sub(1), FIELD_NUMBER_MAX);
            ranges += &format!("extensions {numbers}{};\n", self.list(options_of!(extended))?);
        }
        let numbers = message.reserved_range.iter();
        let numbers =
            numbers.map(|r| range(r.start(), r.end().saturating_sub(1), FIELD_NUMBER_MAX));
        let reserved = reserved(numbers.collect(), &message.reserved_name);
        let options = self.statements(options_of!(message))?;
        let extensions = self.extensions(&message.extension, &mut scope)?;
        let types = self.types(&scope, &message.enum_type)?;
        let sections: [&str; 8] =
            [&reserved, &options, &fields, &oneofs, &groups, &ranges, &extensions, &types];
        Ok(block(head, &sections))
    }

    fn field(
        &self,
        field: &FieldDescriptorProto,
        in_oneof: bool,
        scope: &mut Scope<'_>,
    ) -> Printed {
        let label = match field.label() {
            Label::Repeated => "repeated ",
            Label::Required => "required ",
            Label::Optional if in_oneof || (self.is_proto3 && !field.proto3_optional()) => "",
            Label::Optional => "optional ",
        };
        let mut options = options::print(options_of!(field), self.normalizes)?;
        options
            .extend(field.default_value.as_ref().map(|_| format!("default = {}", default(field))));
        let json_name = field.json_name.as_ref().map(|name| literal(name.as_bytes()));
        options.extend(json_name.map(|name| format!("json_name = {name}")));
        let end = format!("{}{}", field.number(), bracketed(&options));
        let ty = match scope.take(field) {
            Some(group) if field.r#type() == Type::Group => {
                return self.message(&format!("{label}group {} = {end}", group.name()), group);
            }
            Some(entry) => {
                let types: Vec<String> = entry.field.iter().map(type_name).collect();
                format!("map<{}>", types.join(", "))
            }
            None => format!("{label}{}", type_name(field)),
        };
        Ok(format!("{ty} {} = {end};\n", field.name()))
    }

    fn extensions(&self, fields: &[FieldDescriptorProto], scope: &mut Scope<'_>) -> Printed {
        let mut out = String::new();
        for fields in fields.chunk_by(|a, b| a.extendee == b.extendee) {
            let body: Printed =
                fields.iter().map(|field| self.field(field, false, scope)).collect();
            out += &block(&format!("extend {}", fields[0].extendee()), &[&body?]);
        }
        Ok(out)
    }

    fn enumeration(&self, enumeration: &EnumDescriptorProto) -> Printed {
        let numbers =
            enumeration.reserved_range.iter().map(|r| range(r.start(), r.end(), i32::MAX));
        let mut body = reserved(numbers.collect(), &enumeration.reserved_name);
        body += &self.statements(options_of!(enumeration))?;
        for value in &enumeration.value {
            let options = self.list(options_of!(value))?;
            body += &format!("{} = {}{options};\n", value.name(), value.number());
        }
        Ok(block(&format!("enum {}", enumeration.name()), &[&body]))
    }

    fn service(&self, service: &ServiceDescriptorProto) -> Printed {
        let stream = |streams: bool| if streams { "stream " } else { "" };
        let mut methods = String::new();
        for method in &service.method {
            let input = [stream(method.client_streaming()), method.input_type()].concat();
            let output = [stream(method.server_streaming()), method.output_type()].concat();
            let head = format!("rpc {} ({input}) returns ({output})", method.name());
            let options = self.statements(options_of!(method))?;
            let text = if options.is_empty() { head } else { block(&head, &[&options]) };
            methods.extend([text.trim_end(), ";\n"]);
        }
        let options = self.statements(options_of!(service))?;
        Ok(block(&format!("service {}", service.name()), &[&options, &methods]))
    }

    fn statements(&self, options: &[UninterpretedOption]) -> Printed {
        let options = options::print(options, self.normalizes)?;
        Ok(options.iter().flat_map(|option| ["option ", option, ";\n"]).collect())
    }

    fn list(&self, options: &[UninterpretedOption]) -> Printed {
        Ok(bracketed(&options::print(options, self.normalizes)?))
    }
}

fn block(head: &str, sections: &[&str]) -> String {
    let sections = sections.iter().filter(|text| !text.is_empty());
    let body: String = sections.map(|text| format!("\n{}", indented(text))).collect();
    format!("{head} {{{body}}}\n")
}

fn bracketed(options: &[String]) -> String {
    match options {
        [] => String::new(),
        [option] => format!(" [{option}]"),
        _ => format!(" [\n{}]", options::lines(options)),
    }
}

fn reserved(mut ranges: Vec<String>, names: &[String]) -> String {
    ranges.extend(names.iter().map(|name| literal(name.as_bytes())));
    ranges.iter().flat_map(|item| ["reserved ", item, ";\n"]).collect()
}

fn range(first: i32, last: i32, max: i32) -> String {
    match last {
        _ if first == last => first.to_string(),
        _ if last >= max => format!("{first} to max"),
        _ => format!("{first} to {last}"),
    }
}

fn type_name(field: &FieldDescriptorProto) -> String {
    match field.type_name() {
        "" => field.r#type().as_str_name().trim_start_matches("TYPE_").to_ascii_lowercase(),
        name => name.to_owned(),
    }
}

fn default(field: &FieldDescriptorProto) -> String {
    let text = field.default_value();
    match (field.r#type(), text.parse::<f64>()) {
        _ if !field.type_name().is_empty() => text.to_owned(),
        (Type::String, _) => literal(text.as_bytes()),
        // A descriptor holds bytes with their escapes.
        (Type::Bytes, _) => format!("\"{text}\""),
        // Written out, a large float would be an integer that is out of range.
        (Type::Float | Type::Double, Ok(number)) if text.len() > 18 => format!("{number:?}"),
        _ => text.to_owned(),
    }
}
