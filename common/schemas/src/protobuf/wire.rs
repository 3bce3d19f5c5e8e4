//! Reads Protobuf's wire format, and checks a payload against a message.

use super::model::{Field, FieldType, Label, Message, Model};
use crate::binary::{Input, utf8};
use crate::errors::PayloadError;
use crate::limits::PAYLOAD_NESTING_MAX;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) enum WireType {
    #[default]
    Varint = 0,
    Fixed64 = 1,
    Bytes = 2,
    Group = 3,
    GroupEnd = 4,
    Fixed32 = 5,
}

/// One occurrence of a field. The default item holds the default value of every type.
#[derive(Clone, Copy, Default)]
pub(super) struct Item<'a> {
    pub(super) number: u32,
    pub(super) wire_type: WireType,
    /// The value of a varint or a fixed-size number.
    pub(super) bits: u64,
    /// The contents of the other wire types.
    pub(super) bytes: &'a [u8],
}

impl FieldType {
    #[inline]
    pub(super) fn wire_type(self) -> WireType {
        match self {
            FieldType::Double | FieldType::Fixed64 | FieldType::Sfixed64 => WireType::Fixed64,
            FieldType::Float | FieldType::Fixed32 | FieldType::Sfixed32 => WireType::Fixed32,
            FieldType::String | FieldType::Bytes | FieldType::Message(_) => WireType::Bytes,
            FieldType::Group(_) => WireType::Group,
            _ => WireType::Varint,
        }
    }
}

impl<'a> Item<'a> {
    #[inline]
    pub(super) fn read(input: &mut Input<'a>, depth: usize) -> Result<Item<'a>, PayloadError> {
        let tag = input.varint()?;
        let wire_type = match tag & 7 {
            0 => WireType::Varint,
            1 => WireType::Fixed64,
            2 => WireType::Bytes,
            3 => WireType::Group,
            4 => WireType::GroupEnd,
            5 => WireType::Fixed32,
            _ => return Err(invalid_tag(tag)),
        };
        let number = u32::try_from(tag).map_or(0, |tag| tag >> 3);
        if number == 0 {
            return Err(invalid_tag(tag));
        }
        Item { number, wire_type, ..Item::default() }.with_value(input, depth)
    }

    #[inline]
    fn with_value(mut self, input: &mut Input<'a>, depth: usize) -> Result<Item<'a>, PayloadError> {
        match self.wire_type {
            WireType::Varint => self.bits = input.varint()?,
            WireType::Fixed64 => self.bits = input.fixed(8)?,
            WireType::Fixed32 => self.bits = input.fixed(4)?,
            WireType::Bytes => {
                let length = input.varint()?;
                self.bytes = input.take(length)?;
            }
            WireType::Group => self.bytes = group(input, self.number, depth + 1)?,
            WireType::GroupEnd => {}
        }
        Ok(self)
    }

    /// Whether this item holds several numbers of a repeated field.
    #[inline]
    pub(super) fn is_packed(&self, field: &Field) -> bool {
        self.wire_type == WireType::Bytes
            && field.label == Label::Repeated
            && !matches!(field.ty.wire_type(), WireType::Bytes | WireType::Group)
    }

    pub(super) fn read_packed(input: &mut Input<'a>, ty: FieldType) -> Result<Self, PayloadError> {
        Item { wire_type: ty.wire_type(), ..Item::default() }.with_value(input, 0)
    }
}

/// The contents of a group whose start has been read.
fn group<'a>(input: &mut Input<'a>, number: u32, depth: usize) -> Result<&'a [u8], PayloadError> {
    if depth >= PAYLOAD_NESTING_MAX {
        return Err(PayloadError::too_deep());
    }
    let start = input.0;
    loop {
        let length = start.len() - input.0.len();
        let item = Item::read(input, depth)?;
        if item.wire_type == WireType::GroupEnd {
            return if item.number == number { Ok(&start[..length]) } else { Err(stray_end()) };
        }
    }
}

/// Unknown fields and unknown numbers of enums pass, as in every Protobuf library. A known field
/// with another wire type does not, since readers would lose it.
pub(super) fn validate(
    model: &Model,
    message: usize,
    payload: &[u8],
    depth: usize,
) -> Result<(), PayloadError> {
    if depth >= PAYLOAD_NESTING_MAX {
        return Err(PayloadError::too_deep());
    }
    let message = &model.messages[message];
    let mut input = Input(payload);
    let mut required = Vec::new();
    while !input.0.is_empty() {
        let before = input;
        let item = Item::read(&mut input, depth).map_err(|e| in_field_at(e, message, before))?;
        if item.wire_type == WireType::GroupEnd {
            return Err(stray_end());
        }
        let Some(index) = message.index_of(item.number) else { continue };
        let field = &message.fields[index];
        validate_item(model, field, &item, depth).map_err(|error| error.in_field(&field.name))?;
        if field.label == Label::Required {
            required.push(index);
            // A payload can repeat a field millions of times.
            if required.len() > 2 * message.required_count {
                required.sort_unstable();
                required.dedup();
            }
        }
    }
    if message.required_count > 0 { check_required(message, required) } else { Ok(()) }
}

#[inline]
fn validate_item(
    model: &Model,
    field: &Field,
    item: &Item<'_>,
    depth: usize,
) -> Result<(), PayloadError> {
    if item.is_packed(field) {
        let mut input = Input(item.bytes);
        while !input.0.is_empty() {
            Item::read_packed(&mut input, field.ty)?;
        }
        return Ok(());
    }
    match field.ty {
        ty if ty.wire_type() != item.wire_type => Err(PayloadError::new(format!(
            "the wire type is {}, but {} has {}",
            item.wire_type as u8,
            model.type_name(ty),
            ty.wire_type() as u8
        ))),
        FieldType::String => utf8(item.bytes).map(drop),
        FieldType::Message(message) | FieldType::Group(message) => {
            validate(model, message, item.bytes, depth + 1)
        }
        _ => Ok(()),
    }
}

fn check_required(message: &Message, mut present: Vec<usize>) -> Result<(), PayloadError> {
    present.sort_unstable();
    present.dedup();
    if present.len() == message.required_count {
        return Ok(());
    }
    let mut required =
        message.fields.iter().enumerate().filter(|(_, f)| f.label == Label::Required);
    let missing = required.find(|(index, _)| present.binary_search(index).is_err());
    Err(PayloadError::new("required, but missing").in_field(missing.map_or("", |(_, f)| &f.name)))
}

/// Names the field whose tag is next in the input, if the message has it.
#[cold]
fn in_field_at(error: PayloadError, message: &Message, mut input: Input<'_>) -> PayloadError {
    let number = input.varint().ok().and_then(|tag| u32::try_from(tag >> 3).ok());
    match number.and_then(|number| message.index_of(number)) {
        Some(index) => error.in_field(&message.fields[index].name),
        None => error,
    }
}

#[cold]
fn invalid_tag(tag: u64) -> PayloadError {
    PayloadError::new(format!("{tag} is not a valid Protobuf tag"))
}

#[cold]
fn stray_end() -> PayloadError {
    PayloadError::new("a group ends that has not begun")
}
