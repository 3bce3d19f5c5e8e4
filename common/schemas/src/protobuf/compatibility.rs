//! Whether one Protobuf file can read the data of another. Messages are paired by name, and their
//! fields by number.

use std::collections::{HashMap, HashSet};

use super::Protobuf;
use super::model::{Field, FieldType, Form, Label, Message, Model};
use crate::comparison::{Comparison, Incompatibility, Pair};

pub(crate) fn compare(reader: &Protobuf, writer: &Protobuf) -> Vec<Incompatibility> {
    let (reader, writer) = (&reader.model, &writer.model);
    let mut check = Check { reader, writer, comparison: Comparison::default() };
    if reader.package != writer.package {
        let (read, written) = (&reader.package, &writer.package);
        check.comparison.push("", "package");
        check.comparison.fail(
            "PACKAGE_CHANGED",
            format_args!("the reader's package is \"{read}\", the writer's \"{written}\""),
        );
        check.comparison.pop();
    }
    check.declarations("", &reader.top, writer.top.clone());
    check.comparison.finish()
}

struct Check<'a> {
    reader: &'a Model,
    writer: &'a Model,
    comparison: Comparison<'a>,
}

/// What a field holds, as far as the wire format tells it apart.
#[derive(PartialEq)]
enum Encoding {
    Varint,
    Zigzag,
    Fixed32,
    Fixed64,
    Float,
    Double,
    Bytes,
}

fn encoding(ty: FieldType) -> Option<Encoding> {
    Some(match ty {
        FieldType::Sint32 | FieldType::Sint64 => Encoding::Zigzag,
        FieldType::Fixed32 | FieldType::Sfixed32 => Encoding::Fixed32,
        FieldType::Fixed64 | FieldType::Sfixed64 => Encoding::Fixed64,
        FieldType::Float => Encoding::Float,
        FieldType::Double => Encoding::Double,
        FieldType::String | FieldType::Bytes => Encoding::Bytes,
        FieldType::Message(_) | FieldType::Group(_) => return None,
        _ => Encoding::Varint,
    })
}

impl<'a> Check<'a> {
    /// Records name their message, so the reader must declare all that the writer does.
    fn declarations(&mut self, separator: &'static str, reader: &[usize], writer: Vec<usize>) {
        let by_name: HashMap<&str, usize> = reader
            .iter()
            .map(|index| (self.reader.messages[*index].short_name(), *index))
            .collect();
        for index in writer {
            let message = &self.writer.messages[index];
            if message.form == Form::MapEntry {
                continue;
            }
            self.comparison.push(separator, message.short_name());
            match by_name.get(message.short_name()) {
                Some(reader) => self.messages(*reader, index),
                None => self.comparison.fail(
                    "MESSAGE_REMOVED",
                    format_args!("the reader lacks this message of the writer"),
                ),
            }
            self.comparison.pop();
        }
    }

    fn messages(&mut self, reader: usize, writer: usize) {
        let Some(visit) = self.comparison.enter(Pair { reader, writer, is_swapped: false }) else {
            return;
        };
        let (reader, writer) = (&self.reader.messages[reader], &self.writer.messages[writer]);
        let size = |message: &Message| message.fields.len() + message.nested.len();
        if self.comparison.spend(size(reader) + size(writer)) {
            self.fields(reader, writer);
            self.oneofs(reader, writer);
            // A group is compared with its field.
            let group = |f: &Field| if let FieldType::Group(i) = f.ty { Some(i) } else { None };
            let groups: HashSet<usize> = writer.fields.iter().filter_map(group).collect();
            let declared = writer.nested.iter().copied().filter(|index| !groups.contains(index));
            self.declarations(".", &reader.nested, declared.collect());
        }
        self.comparison.leave(visit);
    }

    fn fields(&mut self, reader: &'a Message, writer: &'a Message) {
        for field in &reader.fields {
            self.comparison.push(".", field.name.as_str());
            match writer.index_of(field.number) {
                Some(index) => self.field(field, &writer.fields[index]),
                None if field.label == Label::Required => self.comparison.fail(
                    "REQUIRED_FIELD_ADDED",
                    format_args!(
                        "the reader requires field {}, which the writer lacks",
                        field.number
                    ),
                ),
                None => {}
            }
            self.comparison.pop();
        }
        // A oneof may be removed as a whole, but not field by field.
        let names: HashSet<&String> = reader.oneofs.iter().collect();
        let mut stays: Vec<bool> = writer.oneofs.iter().map(|name| names.contains(name)).collect();
        let is_kept = |field: &&Field| reader.index_of(field.number).is_some();
        for oneof in writer.fields.iter().filter(is_kept).filter_map(|field| field.oneof) {
            stays[oneof] = true;
        }
        for field in writer.fields.iter().filter(|field| !is_kept(field)) {
            let number = field.number;
            self.comparison.push(".", field.name.as_str());
            match field.oneof {
                Some(oneof) if stays[oneof] => self.comparison.fail(
                    "ONEOF_FIELD_REMOVED",
                    format_args!(
                        "the reader lacks field {number} of oneof {}",
                        writer.oneofs[oneof]
                    ),
                ),
                None if field.label == Label::Required => self.comparison.fail(
                    "REQUIRED_FIELD_REMOVED",
                    format_args!("the reader lacks field {number}, which the writer requires"),
                ),
                _ => {}
            }
            self.comparison.pop();
        }
    }

    /// Fields that the writer can set together must not exclude each other for the reader.
    fn oneofs(&mut self, reader: &'a Message, writer: &'a Message) {
        let mut first: Vec<Option<&Field>> = vec![None; reader.oneofs.len()];
        for field in &reader.fields {
            let Some((oneof, index)) = field.oneof.zip(writer.index_of(field.number)) else {
                continue;
            };
            let written = &writer.fields[index];
            let other = *first[oneof].get_or_insert(written);
            let rule = match (other.oneof, written.oneof) {
                _ if other.number == written.number => continue,
                (None, None) => "MULTIPLE_FIELDS_MOVED_TO_ONEOF",
                (a, b) if a != b => "FIELD_MOVED_TO_EXISTING_ONEOF",
                _ => continue,
            };
            let (oneof, other) = (&reader.oneofs[oneof], &other.name);
            self.comparison.push(".", field.name.as_str());
            self.comparison.fail(
                rule,
                format_args!("the writer can set it with {other}; the reader has both in {oneof}"),
            );
            self.comparison.pop();
        }
    }

    fn field(&mut self, reader: &Field, writer: &Field) {
        match (self.reader.map_entry(reader), self.writer.map_entry(writer)) {
            (Some(reader), Some(writer)) => {
                for (reader, writer) in reader.fields.iter().zip(&writer.fields) {
                    self.types(reader.ty, writer.ty);
                }
            }
            (None, None) => self.types(reader.ty, writer.ty),
            (entry, _) => {
                let side = if entry.is_some() { "reader" } else { "writer" };
                let rule = "FIELD_KIND_CHANGED";
                self.comparison.fail(rule, format_args!("only the {side} has a map here"));
            }
        }
        let is_number = |field: &Field| encoding(field.ty).is_some_and(|e| e != Encoding::Bytes);
        let label = |field: &Field| match field.label {
            Label::None => None,
            Label::Optional => Some("optional"),
            Label::Required => Some("required"),
            Label::Repeated => Some("repeated"),
        };
        if let Some((read, written)) = label(reader).zip(label(writer))
            && read != written
            && is_number(reader)
            && is_number(writer)
        {
            self.comparison.fail(
                "FIELD_NUMERIC_LABEL_CHANGED",
                format_args!("the number is {read} for the reader, and {written} for the writer"),
            );
        }
    }

    fn types(&mut self, reader: FieldType, writer: FieldType) {
        let rule = match (reader, writer) {
            (FieldType::Group(reader), FieldType::Group(writer)) => {
                return self.messages(reader, writer);
            }
            (FieldType::Message(reader), FieldType::Message(writer)) => {
                let (read, written) =
                    (&self.reader.messages[reader], &self.writer.messages[writer]);
                if read.local_name() == written.local_name() {
                    // The files' own messages are compared where they are declared.
                    if read.is_imported || written.is_imported {
                        self.messages(reader, writer);
                    }
                    return;
                }
                "FIELD_NAMED_TYPE_CHANGED"
            }
            _ => match encoding(reader).zip(encoding(writer)) {
                Some((read, written)) if read == written => return,
                Some(_) => "FIELD_SCALAR_KIND_CHANGED",
                None => "FIELD_KIND_CHANGED",
            },
        };
        let (read, written) = (self.reader.type_name(reader), self.writer.type_name(writer));
        self.comparison
            .fail(rule, format_args!("the reader's {read} cannot read the writer's {written}"));
    }
}
