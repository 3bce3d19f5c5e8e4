//! Prints a valid Protobuf payload as JSON, by Protobuf's own mapping with three exceptions: fields
//! have their names from the schema, 64-bit integers are numbers, and `Any` and `FieldMask` are
//! plain messages. Fields without presence are printed even if they have the default value.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost_reflect::prost_types::{Duration, Timestamp};

use super::model::{Field, FieldType, Form, Label, Message, Model};
use super::wire::Item;
use crate::binary::{Input, from_zigzag, utf8};
use crate::errors::PayloadError;
use crate::json::{fits_as_string, write_display, write_float, write_string};
use crate::limits::DECODING_MEMORY_FACTOR;

/// The years 1 to 9999.
const TIMESTAMP_SECONDS: std::ops::RangeInclusive<i64> = -62_135_596_800..=253_402_300_799;
/// 10,000 years.
const DURATION_SECONDS_MAX: u64 = 315_576_000_000;
const NANOS_MAX: u32 = 999_999_999;

pub(super) fn decode(
    model: &Model,
    message: usize,
    payload: &[u8],
    bytes_max: usize,
) -> Result<String, PayloadError> {
    // Sorting the items takes up to as much again.
    let items_left = bytes_max.saturating_mul(DECODING_MEMORY_FACTOR) / 2 / size_of::<Item<'_>>();
    let mut decoder =
        Decoder { model, out: String::new(), bytes_max, items_left, fields_visited: 0 };
    decoder.message(&model.messages[message], &[Item { bytes: payload, ..Item::default() }])?;
    Ok(decoder.out)
}

struct Decoder<'a> {
    model: &'a Model,
    out: String,
    /// The limit of `out`.
    bytes_max: usize,
    /// How many more items the open messages may hold. An item takes two bytes of a payload, and
    /// sixteen times as much memory.
    items_left: usize,
    /// Fields that are not set print nothing, but take time.
    fields_visited: usize,
}

/// The items of the known fields of a message, sorted by number.
struct Items<'a>(Vec<Item<'a>>);

impl<'a> Items<'a> {
    /// A message may come in several parts, which are merged. Of a oneof, the last field counts.
    fn read(
        message: &Message,
        parts: &[Item<'a>],
        count_max: usize,
    ) -> Result<Items<'a>, PayloadError> {
        let mut items = Vec::new();
        let mut chosen = vec![0; message.oneofs.len()];
        let field_of = |item: &Item<'_>| message.index_of(item.number).map(|i| &message.fields[i]);
        for part in parts {
            let mut input = Input(part.bytes);
            while !input.0.is_empty() {
                let item = Item::read(&mut input, 0)?;
                let Some(field) = field_of(&item) else { continue };
                if let Some(oneof) = field.oneof {
                    chosen[oneof] = item.number;
                }
                if items.len() == count_max {
                    return Err(PayloadError::new("the payload has too many values to be read"));
                }
                items.push(item);
            }
        }
        items.retain(|item| {
            field_of(item).and_then(|f| f.oneof).is_none_or(|oneof| chosen[oneof] == item.number)
        });
        if items.capacity() > 2 * items.len() + 8 {
            // The fields of a oneof that were dropped must not keep their memory.
            items.shrink_to_fit();
        }
        if !items.is_sorted_by_key(|item| item.number) {
            items.sort_by_key(|item| item.number);
        }
        Ok(Items(items))
    }

    fn of(&self, number: u32) -> &[Item<'a>] {
        let from = &self.0[self.0.partition_point(|item| item.number < number)..];
        &from[..from.partition_point(|item| item.number == number)]
    }

    fn bits(&self, number: u32) -> u64 {
        self.of(number).last().map_or(0, |item| item.bits)
    }
}

impl Decoder<'_> {
    fn message(&mut self, message: &Message, parts: &[Item<'_>]) -> Result<(), PayloadError> {
        self.fields_visited += message.fields.len();
        self.with_items(message, parts, Self::fields)
    }

    /// Reads the items of a message, which count as held while `print` runs.
    fn with_items(
        &mut self,
        message: &Message,
        parts: &[Item<'_>],
        print: fn(&mut Self, &Message, &Items<'_>) -> Result<(), PayloadError>,
    ) -> Result<(), PayloadError> {
        let items = Items::read(message, parts, self.items_left)?;
        let (before, held) = (self.items_left, items.0.len());
        self.items_left = before.saturating_sub(held);
        let printed = print(self, message, &items);
        self.items_left = before;
        printed
    }

    fn fields(&mut self, message: &Message, items: &Items<'_>) -> Result<(), PayloadError> {
        if let Some(text) = time(message.form, items.bits(1) as i64, items.bits(2) as i32) {
            write_string(&mut self.out, &text);
            return Ok(());
        }
        let mut fields = (message.fields.iter().map(|field| (field, items.of(field.number))))
            .filter(|(field, items)| !(items.is_empty() && field.has_presence));
        if matches!(message.form, Form::Wrapper | Form::Value) {
            match fields.next() {
                Some((field, items)) => return self.field(field, items),
                None => self.out.push_str("null"),
            }
            return Ok(());
        }
        self.out.push('{');
        for (field, items) in fields {
            self.separate();
            write_string(&mut self.out, &field.name);
            self.out.push(':');
            self.field(field, items)?;
        }
        self.out.push('}');
        Ok(())
    }

    fn field(&mut self, field: &Field, items: &[Item<'_>]) -> Result<(), PayloadError> {
        if field.label != Label::Repeated {
            return self.value(field.ty, items);
        }
        let entry = self.model.map_entry(field);
        self.out.push(if entry.is_some() { '{' } else { '[' });
        for item in items {
            if item.is_packed(field) {
                let mut input = Input(item.bytes);
                while !input.0.is_empty() {
                    self.separate();
                    self.value(field.ty, &[Item::read_packed(&mut input, field.ty)?])?;
                }
            } else {
                self.separate();
                match entry {
                    Some(entry) => self.with_items(entry, &[*item], Self::entry)?,
                    None => self.value(field.ty, &[*item])?,
                }
            }
        }
        self.out.push(if entry.is_some() { '}' } else { ']' });
        Ok(())
    }

    fn entry(&mut self, entry: &Message, items: &Items<'_>) -> Result<(), PayloadError> {
        let (key, value) = (entry.fields[0].ty, entry.fields[1].ty);
        let quote = if key == FieldType::String { "" } else { "\"" };
        self.out.push_str(quote);
        self.value(key, items.of(1))?;
        self.out.extend([quote, ":"]);
        self.value(value, items.of(2))
    }

    /// The last item counts, except for messages.
    fn value(&mut self, ty: FieldType, items: &[Item<'_>]) -> Result<(), PayloadError> {
        let item = items.last().copied().unwrap_or_default();
        let fits = |room| match ty {
            FieldType::String => fits_as_string(item.bytes, false, room),
            FieldType::Bytes => item.bytes.len() / 3 * 4 <= room,
            _ => true,
        };
        if !self.bytes_max.checked_sub(self.out.len() + self.fields_visited).is_some_and(fits) {
            return Err(PayloadError::too_large_to_decode(self.bytes_max));
        }
        if let FieldType::Message(index) | FieldType::Group(index) = ty {
            return self.message(&self.model.messages[index], items);
        }
        self.scalar(ty, &item)
    }

    fn scalar(&mut self, ty: FieldType, item: &Item<'_>) -> Result<(), PayloadError> {
        let (out, bits) = (&mut self.out, item.bits);
        let mut integer = |number: i128| write_display(out, format_args!("{number}"));
        match ty {
            FieldType::Int32 | FieldType::Sfixed32 => integer((bits as i32).into()),
            FieldType::Int64 | FieldType::Sfixed64 => integer((bits as i64).into()),
            FieldType::Uint32 | FieldType::Fixed32 => integer((bits as u32).into()),
            FieldType::Uint64 | FieldType::Fixed64 => integer(bits.into()),
            FieldType::Sint32 => integer(from_zigzag((bits as u32).into()).into()),
            FieldType::Sint64 => integer(from_zigzag(bits).into()),
            FieldType::Double => write_float(out, f64::from_bits(bits), false),
            FieldType::Float => write_float(out, f32::from_bits(bits as u32).into(), true),
            FieldType::Bool => out.push_str(if bits == 0 { "false" } else { "true" }),
            FieldType::String => write_string(out, utf8(item.bytes)?),
            FieldType::Enum(index) if self.model.enums[index].is_null() => out.push_str("null"),
            FieldType::Enum(index) => match self.model.enums[index].names.get(&(bits as i32)) {
                Some(name) => write_string(out, name),
                None => integer((bits as i32).into()),
            },
            _ => write_string(out, &BASE64_STANDARD.encode(item.bytes)),
        }
        Ok(())
    }

    fn separate(&mut self) {
        if !self.out.ends_with(['{', '[']) {
            self.out.push(',');
        }
    }
}

/// `None` also for values out of range, which are then printed as plain messages.
fn time(form: Form, seconds: i64, nanos: i32) -> Option<String> {
    match form {
        _ if nanos.unsigned_abs() > NANOS_MAX => None,
        Form::Timestamp if TIMESTAMP_SECONDS.contains(&seconds) && nanos >= 0 => {
            Some(Timestamp { seconds, nanos }.to_string())
        }
        Form::Duration
            if seconds.unsigned_abs() <= DURATION_SECONDS_MAX
                && seconds.signum() * i64::from(nanos) >= 0 =>
        {
            Some(Duration { seconds, nanos }.to_string())
        }
        _ => None,
    }
}
