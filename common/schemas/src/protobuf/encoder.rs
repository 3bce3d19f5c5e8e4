//! Encodes JSON as a Protobuf payload. It accepts what the decoder prints, and also JSON names of
//! fields, numbers in strings, and `null` for a field that is not set.

use base64::Engine;
use base64::prelude::BASE64_STANDARD_NO_PAD;
use prost_reflect::prost::Message as _;
use prost_reflect::prost_types::{Duration, Timestamp};

use super::model::{Field, FieldType, Form, Label, Message, Model};
use super::wire::WireType;
use crate::binary::{to_zigzag, write_varint};
use crate::errors::PayloadError;
use crate::json::{ExactNumber, Json, read_float};
use crate::limits::PAYLOAD_NESTING_MAX;

pub(super) fn encode(
    model: &Model,
    message: usize,
    value: &Json,
    depth: usize,
) -> Result<Vec<u8>, PayloadError> {
    if depth >= PAYLOAD_NESTING_MAX {
        return Err(PayloadError::too_deep());
    }
    let message = &model.messages[message];
    let mut encoder = Encoder { model, out: Vec::new(), depth };
    match (message.form, value) {
        (Form::Timestamp | Form::Duration, Json::String(text)) => {
            return time(message.form, text).map_err(|what| PayloadError::expected(what, value));
        }
        (Form::Wrapper, _) => encoder.field(&message.fields[0], value)?,
        (Form::Value, _) => {
            // In the order of the fields of `google.protobuf.Value`.
            let index = match value {
                Json::Null => 0,
                Json::Number(_) => 1,
                Json::String(_) => 2,
                Json::Bool(_) => 3,
                Json::Object(_) => 4,
                Json::Array(_) => 5,
            };
            encoder.field(&message.fields[index], value)?;
        }
        (_, Json::Object(entries)) => encoder.fields(message, entries)?,
        _ => return Err(PayloadError::expected("an object", value)),
    }
    Ok(encoder.out)
}

/// The error says what was expected.
fn time(form: Form, text: &str) -> Result<Vec<u8>, &'static str> {
    let text = if text.is_ascii() { text } else { "" };
    if form == Form::Timestamp {
        let time = text.parse::<Timestamp>().map_err(|_| "a time such as 2030-01-31T12:00:00Z")?;
        return Ok(time.encode_to_vec());
    }
    Ok(text.parse::<Duration>().map_err(|_| "a duration such as 1.5s")?.encode_to_vec())
}

/// Encodes one message.
struct Encoder<'a> {
    model: &'a Model,
    out: Vec<u8>,
    depth: usize,
}

impl Encoder<'_> {
    fn fields(
        &mut self,
        message: &Message,
        entries: &[(String, Json)],
    ) -> Result<(), PayloadError> {
        let mut given = Vec::new();
        for (key, value) in entries {
            let Some(index) = message.indexes.get(key) else {
                return Err(PayloadError::new("the schema has no such field").in_field(key));
            };
            if *value != Json::Null || self.takes_null(&message.fields[*index]) {
                given.push((*index, value));
            }
        }
        given.sort_by_key(|(index, _)| *index);
        let mut chosen = vec![None; message.oneofs.len()];
        for (place, (index, value)) in given.iter().enumerate() {
            let field = &message.fields[*index];
            let rival = field.oneof.and_then(|oneof| chosen[oneof].replace(&field.name));
            let written = match rival {
                _ if place > 0 && given[place - 1].0 == *index => {
                    Err(PayloadError::new("given twice, by its name and by its JSON name"))
                }
                Some(rival) => Err(PayloadError::new(format!("{rival} of the same oneof is set"))),
                None => self.field(field, value),
            };
            written.map_err(|error| error.in_field(&field.name))?;
        }
        let is_missing = |(index, field): &(usize, &Field)| {
            field.label == Label::Required && given.binary_search_by_key(index, |g| g.0).is_err()
        };
        let checked = if message.required_count > 0 { &message.fields[..] } else { &[] };
        match checked.iter().enumerate().find(is_missing) {
            Some((_, field)) => {
                Err(PayloadError::new("required, but missing").in_field(&field.name))
            }
            None => Ok(()),
        }
    }

    fn takes_null(&self, field: &Field) -> bool {
        field.label != Label::Repeated
            && match field.ty {
                FieldType::Message(index) => self.model.messages[index].form == Form::Value,
                FieldType::Enum(index) => self.model.enums[index].is_null(),
                _ => false,
            }
    }

    fn field(&mut self, field: &Field, value: &Json) -> Result<(), PayloadError> {
        if let Some(entry) = self.model.map_entry(field) {
            let entries =
                value.as_object().ok_or_else(|| PayloadError::expected("an object", value))?;
            for (key, value) in entries {
                let bytes = self.entry(entry, key, value).map_err(|error| error.in_field(key))?;
                self.item(field.number, WireType::Bytes, &bytes);
            }
        } else if field.label == Label::Repeated {
            let items =
                value.as_array().ok_or_else(|| PayloadError::expected("an array", value))?;
            let mut packed = Vec::new();
            for (index, item) in items.iter().enumerate() {
                let bytes = self.value(field.ty, item).map_err(|error| error.in_item(index))?;
                if field.is_packed {
                    packed.extend(bytes);
                } else {
                    self.item(field.number, field.ty.wire_type(), &bytes);
                }
            }
            if !packed.is_empty() {
                self.item(field.number, WireType::Bytes, &packed);
            }
        } else {
            let (bytes, wire_type) = (self.value(field.ty, value)?, field.ty.wire_type());
            let is_zero = wire_type != WireType::Bytes && bytes.iter().all(|byte| *byte == 0);
            if field.has_presence || !(is_zero || bytes.is_empty()) {
                self.item(field.number, wire_type, &bytes);
            }
        }
        Ok(())
    }

    fn entry(&self, entry: &Message, key: &str, value: &Json) -> Result<Vec<u8>, PayloadError> {
        let mut encoder = Encoder { model: self.model, out: Vec::new(), depth: self.depth + 1 };
        if encoder.depth >= PAYLOAD_NESTING_MAX {
            return Err(PayloadError::too_deep());
        }
        let key = match (entry.fields[0].ty, key.parse()) {
            (FieldType::Bool, Ok(flag)) => Json::Bool(flag),
            _ => key.into(),
        };
        for (field, value) in entry.fields.iter().zip([&key, value]) {
            let bytes = encoder.value(field.ty, value)?;
            encoder.item(field.number, field.ty.wire_type(), &bytes);
        }
        Ok(encoder.out)
    }

    /// Without tag and length.
    fn value(&self, ty: FieldType, value: &Json) -> Result<Vec<u8>, PayloadError> {
        if let FieldType::Message(message) | FieldType::Group(message) = ty {
            return encode(self.model, message, value, self.depth + 1);
        }
        self.scalar(ty, value).ok_or_else(|| {
            let encoding = if ty == FieldType::Bytes { " in base64" } else { "" };
            let what = format!("a value of type {}{encoding}", self.model.type_name(ty));
            PayloadError::expected(&what, value)
        })
    }

    fn scalar(&self, ty: FieldType, value: &Json) -> Option<Vec<u8>> {
        let integer = || ExactNumber::parse(value.as_number().or(value.as_str())?)?.to_i128();
        let int32 = || i32::try_from(integer()?).ok().map(i64::from);
        let int64 = || i64::try_from(integer()?).ok();
        let float = |is_single| {
            let quoted = value.as_str().map(|text| Json::Number(text.to_owned()));
            read_float(value, is_single).or_else(|| read_float(&quoted?, is_single))
        };
        let bits = match ty {
            FieldType::Int32 | FieldType::Sfixed32 => int32()? as u64,
            FieldType::Int64 | FieldType::Sfixed64 => int64()? as u64,
            FieldType::Uint32 | FieldType::Fixed32 => u32::try_from(integer()?).ok()?.into(),
            FieldType::Uint64 | FieldType::Fixed64 => integer()?.try_into().ok()?,
            FieldType::Sint32 => to_zigzag(int32()?),
            FieldType::Sint64 => to_zigzag(int64()?),
            FieldType::Float => (float(true)? as f32).to_bits().into(),
            FieldType::Double => float(false)?.to_bits(),
            FieldType::Bool => value.as_bool()?.into(),
            FieldType::Enum(index) if self.model.enums[index].is_null() && *value == Json::Null => {
                0
            }
            FieldType::Enum(index) => {
                let named =
                    value.as_str().and_then(|name| self.model.enums[index].numbers.get(name));
                named.map(|number| i64::from(*number)).or_else(int32)? as u64
            }
            FieldType::String => return Some(value.as_str()?.into()),
            _ => {
                let text =
                    value.as_str()?.trim_end_matches('=').replace('-', "+").replace('_', "/");
                return BASE64_STANDARD_NO_PAD.decode(text).ok();
            }
        };
        let mut bytes = Vec::new();
        match ty.wire_type() {
            WireType::Fixed32 => bytes.extend((bits as u32).to_le_bytes()),
            WireType::Fixed64 => bytes.extend(bits.to_le_bytes()),
            _ => write_varint(&mut bytes, bits),
        }
        Some(bytes)
    }

    fn item(&mut self, number: u32, wire_type: WireType, bytes: &[u8]) {
        let tag = |wire_type: WireType| u64::from(number) << 3 | wire_type as u64;
        write_varint(&mut self.out, tag(wire_type));
        if wire_type == WireType::Bytes {
            write_varint(&mut self.out, bytes.len() as u64);
        }
        self.out.extend_from_slice(bytes);
        if wire_type == WireType::Group {
            write_varint(&mut self.out, tag(WireType::GroupEnd));
        }
    }
}
