//! Walks an Avro payload, to check it or to print it as JSON. Checking allocates nothing.
//!
//! The JSON is Avro's own encoding, but a union is just its value and a decimal is a number. As in
//! that encoding, bytes are a string of the characters U+0000 to U+00FF.

use std::fmt;

use super::shape::{Temporal, is_tagged};
use super::{Avro, Kind, Record, Type};
use crate::binary::{Input, utf8};
use crate::errors::PayloadError;
use crate::json::{fits_as_string, write_display, write_float, write_string};
use crate::limits::{PAYLOAD_NESTING_MAX, payload_values_max};
use crate::shape::Field;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Style {
    Plain,
    /// A union that has a choice besides null is printed as `{"type": value}`.
    NamedBranches,
    /// Unions, decimals, bytes, dates and times are printed as [`Shape`](crate::Shape) describes.
    Shaped,
}

pub(crate) fn validate(avro: &Avro, payload: &[u8]) -> Result<(), PayloadError> {
    walk(avro, payload, None, 0, Style::Plain)
}

pub(crate) fn decode(
    avro: &Avro,
    payload: &[u8],
    bytes_max: usize,
    style: Style,
) -> Result<String, PayloadError> {
    let mut out = String::new();
    walk(avro, payload, Some(&mut out), bytes_max, style)?;
    Ok(out)
}

fn walk(
    avro: &Avro,
    payload: &[u8],
    out: Option<&mut String>,
    bytes_max: usize,
    style: Style,
) -> Result<(), PayloadError> {
    let values_left = payload_values_max(payload.len());
    let mut decoder =
        Decoder { types: &avro.types, input: Input(payload), out, bytes_max, values_left, style };
    decoder.value(avro.root, 0)?;
    match decoder.input.0.len() {
        0 => Ok(()),
        left => Err(PayloadError::new(format!("{left} bytes are left after the value"))),
    }
}

struct Decoder<'a> {
    types: &'a [Type],
    input: Input<'a>,
    out: Option<&'a mut String>,
    /// The limit of `out`.
    bytes_max: usize,
    values_left: usize,
    style: Style,
}

impl<'a> Decoder<'a> {
    fn value(&mut self, index: usize, depth: usize) -> Result<(), PayloadError> {
        if self.values_left == 0 {
            return Err(PayloadError::new("the payload has too many values for its size"));
        }
        self.values_left -= 1;
        if self.out.as_ref().is_some_and(|out| out.len() > self.bytes_max) {
            return Err(PayloadError::too_large_to_decode(self.bytes_max));
        }
        let ty = &self.types[index];
        match &ty.kind {
            Kind::Null => self.print("null"),
            Kind::Boolean => match self.input.fixed(1)? {
                0 => self.print("false"),
                1 => self.print("true"),
                byte => return Err(problem(format_args!("the byte {byte} is not a boolean"))),
            },
            Kind::Int | Kind::Long => {
                let number = self.input.zigzag()?;
                if matches!(ty.kind, Kind::Int) && i32::try_from(number).is_err() {
                    return Err(problem(format_args!("{number} is out of range for an int")));
                }
                self.print_integer(ty, number)?;
            }
            Kind::Float => {
                let bits = self.input.fixed(4)?;
                if let Some(out) = &mut self.out {
                    write_float(out, f32::from_bits(bits as u32).into(), true);
                }
            }
            Kind::Double => {
                let bits = self.input.fixed(8)?;
                if let Some(out) = &mut self.out {
                    write_float(out, f64::from_bits(bits), false);
                }
            }
            Kind::String => {
                let text = self.text()?;
                self.print_string(text);
            }
            Kind::Bytes => {
                let bytes = self.bytes()?;
                self.print_bytes(ty, bytes)?;
            }
            Kind::Fixed(size) => {
                let bytes = self.input.take(*size as u64)?;
                self.print_bytes(ty, bytes)?;
            }
            Kind::Enum(enumeration) => {
                let index = self.index(enumeration.symbols.len(), "symbol")?;
                self.print_string(&enumeration.symbols[index]);
            }
            Kind::Union(branches) => {
                let index = self.index(branches.len(), "union branch")?;
                self.branch(branches, index, depth)?;
            }
            _ if depth == PAYLOAD_NESTING_MAX => return Err(PayloadError::too_deep()),
            Kind::Array(items) => self.blocks(*items, false, depth + 1)?,
            Kind::Map(values) => self.blocks(*values, true, depth + 1)?,
            Kind::Record(record) => self.record(record, depth + 1)?,
        }
        Ok(())
    }

    fn branch(
        &mut self,
        branches: &[usize],
        index: usize,
        depth: usize,
    ) -> Result<(), PayloadError> {
        let types = self.types;
        let is_value = |branch: &usize| !matches!(types[*branch].kind, Kind::Null);
        let is_named = self.style == Style::NamedBranches
            && is_value(&branches[index])
            && branches.iter().filter(|branch| is_value(branch)).count() > 1;
        if is_named {
            self.print("{");
            self.print_start(0, Some(types[branches[index]].label()));
        }
        self.value(branches[index], depth)?;
        if is_named {
            self.print("}");
        }
        if self.style == Style::Shaped
            && let Kind::Record(record) = &types[branches[index]].kind
            && is_tagged(types, branches)
        {
            // Opens the record again.
            self.out.as_mut().and_then(|out| out.pop());
            self.print_start(record.fields.len(), Some(Field::TYPE));
            self.print_string(types[branches[index]].label());
            self.print("}");
        }
        Ok(())
    }

    fn record(&mut self, record: &Record, depth: usize) -> Result<(), PayloadError> {
        self.print("{");
        for (index, field) in record.fields.iter().enumerate() {
            self.print_start(index, Some(&field.name));
            self.value(field.ty, depth).map_err(|error| error.in_field(&field.name))?;
        }
        self.print("}");
        Ok(())
    }

    /// Arrays and maps are blocks of items. A negative count is followed by the block's size.
    fn blocks(&mut self, ty: usize, is_map: bool, depth: usize) -> Result<(), PayloadError> {
        self.print(if is_map { "{" } else { "[" });
        let mut index = 0;
        loop {
            let count = self.input.zigzag()?;
            if count == 0 {
                self.print(if is_map { "}" } else { "]" });
                return Ok(());
            }
            let size = if count < 0 { Some(self.input.zigzag()?) } else { None };
            let before = self.input.0.len();
            for _ in 0..count.unsigned_abs() {
                let key = if is_map { Some(self.text()?) } else { None };
                self.print_start(index, key);
                self.value(ty, depth).map_err(|error| match key {
                    Some(key) => error.in_field(key),
                    None => error.in_item(index),
                })?;
                index += 1;
            }
            if size.is_some_and(|size| size != (before - self.input.0.len()) as i64) {
                return Err(PayloadError::new("a block does not have the size that it states"));
            }
        }
    }

    fn bytes(&mut self) -> Result<&'a [u8], PayloadError> {
        match self.input.zigzag()? {
            length @ 0.. => self.input.take(length as u64),
            length => Err(problem(format_args!("the length {length} is negative"))),
        }
    }

    fn text(&mut self) -> Result<&'a str, PayloadError> {
        let bytes = self.bytes()?;
        self.check_room(bytes, false)?;
        utf8(bytes)
    }

    /// A single string can be six times as large in JSON, so it is measured before it is printed.
    fn check_room(&self, text: &[u8], is_binary: bool) -> Result<(), PayloadError> {
        let room = self.out.as_ref().map(|out| self.bytes_max.saturating_sub(out.len()));
        match room.is_none_or(|room| fits_as_string(text, is_binary, room)) {
            true => Ok(()),
            false => Err(PayloadError::too_large_to_decode(self.bytes_max)),
        }
    }

    fn index(&mut self, count: usize, what: &str) -> Result<usize, PayloadError> {
        let index = self.input.zigzag()?;
        let valid = usize::try_from(index).ok().filter(|index| *index < count);
        valid.ok_or_else(|| problem(format_args!("there is no {what} {index}, only {count}")))
    }

    #[inline]
    fn print(&mut self, text: &str) {
        if let Some(out) = &mut self.out {
            out.push_str(text);
        }
    }

    #[inline]
    fn print_string(&mut self, text: &str) {
        if let Some(out) = &mut self.out {
            write_string(out, text);
        }
    }

    /// Prints what comes before an item or the value of a key.
    #[inline]
    fn print_start(&mut self, index: usize, key: Option<&str>) {
        let Some(out) = &mut self.out else { return };
        if index > 0 {
            out.push(',');
        }
        if let Some(key) = key {
            write_string(out, key);
            out.push(':');
        }
    }

    #[inline]
    fn print_integer(&mut self, ty: &Type, number: i64) -> Result<(), PayloadError> {
        let Some(out) = &mut self.out else { return Ok(()) };
        match (self.style == Style::Shaped).then(|| Temporal::of(ty)).flatten() {
            Some(temporal) => write_string(out, &temporal.text(number)?),
            None => write_display(out, format_args!("{number}")),
        }
        Ok(())
    }

    fn print_bytes(&mut self, ty: &Type, bytes: &[u8]) -> Result<(), PayloadError> {
        self.check_room(bytes, true)?;
        let Some(out) = &mut self.out else { return Ok(()) };
        let is_shaped = self.style == Style::Shaped;
        if let Some(decimal) = ty.decimal {
            let quote = if is_shaped { "\"" } else { "" };
            out.push_str(quote);
            decimal.write(out, bytes)?;
            out.push_str(quote);
            return Ok(());
        }
        out.push('"');
        for byte in bytes {
            match byte {
                _ if is_shaped && !byte.is_ascii_alphanumeric() => {
                    write_display(out, format_args!("\\\\x{byte:02X}"));
                }
                b'"' | b'\\' => out.extend(['\\', char::from(*byte)]),
                b' '..=b'~' => out.push(char::from(*byte)),
                _ => write_display(out, format_args!("\\u{byte:04X}")),
            }
        }
        out.push('"');
        Ok(())
    }
}

#[cold]
fn problem(message: fmt::Arguments<'_>) -> PayloadError {
    PayloadError::new(message.to_string())
}
