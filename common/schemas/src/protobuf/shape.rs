//! The [`Shape`] of a Protobuf message, as the decoder prints it.

use super::model::{Field, FieldType, Form, Label, Model};
use crate::shape::{self, Shape, Walk};

pub(super) fn of_message(model: &Model, index: usize, walk: &mut Walk) -> Shape {
    let message = &model.messages[index];
    walk.enter(index, &|walk| match message.form {
        Form::Timestamp => Shape::Instant,
        Form::Duration => Shape::Text,
        Form::Value => Shape::Any,
        Form::Wrapper => Shape::union(message.fields.iter().map(|it| of_field(model, it, walk))),
        Form::Plain | Form::MapEntry => {
            let fields = message.fields.iter().map(|field| shape::Field {
                name: field.name.clone(),
                shape: of_field(model, field, walk),
                identities: vec![format!("{}={}", message.full_name, field.number)],
            });
            Shape::Record(fields.collect())
        }
    })
}

fn of_field(model: &Model, field: &Field, walk: &mut Walk) -> Shape {
    match model.map_entry(field) {
        Some(entry) => Shape::Map(of_type(model, entry.fields[1].ty, walk).into()),
        None if field.label == Label::Repeated => {
            Shape::List(of_type(model, field.ty, walk).into())
        }
        None => of_type(model, field.ty, walk),
    }
}

fn of_type(model: &Model, ty: FieldType, walk: &mut Walk) -> Shape {
    match ty {
        FieldType::Double | FieldType::Float => Shape::Float,
        FieldType::Uint64 | FieldType::Fixed64 => Shape::WideInteger,
        FieldType::Int32
        | FieldType::Int64
        | FieldType::Uint32
        | FieldType::Sint32
        | FieldType::Sint64
        | FieldType::Fixed32
        | FieldType::Sfixed32
        | FieldType::Sfixed64 => Shape::Integer,
        FieldType::Bool => Shape::Boolean,
        // Bytes are printed in base64.
        FieldType::String | FieldType::Bytes | FieldType::Enum(_) => Shape::Text,
        FieldType::Message(index) | FieldType::Group(index) => of_message(model, index, walk),
    }
}
