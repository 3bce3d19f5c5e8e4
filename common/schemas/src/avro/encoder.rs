//! Encodes JSON as an Avro payload. It accepts what the decoder prints, and also unions in Avro's
//! own JSON encoding, `{"type": value}`. A missing field takes its default.

use super::{Avro, Kind, Record, Type};
use crate::binary::write_zigzag;
use crate::errors::{PayloadError, shortened};
use crate::json::{ExactNumber, Json, read_float};
use crate::limits::{DECODED_BYTES_MAX, PAYLOAD_NESTING_MAX, STEPS_MAX};

pub(crate) fn encode(avro: &Avro, value: &Json) -> Result<Vec<u8>, PayloadError> {
    let mut encoder = Encoder { types: &avro.types, out: Vec::new(), steps: 0, in_default: false };
    encoder.value(avro.root, value, 0)?;
    Ok(encoder.out)
}

struct Encoder<'a> {
    types: &'a [Type],
    out: Vec<u8>,
    /// Counts the work that the size of the input does not bound: defaults, and failed branches.
    steps: usize,
    /// A default has decimals as bytes.
    in_default: bool,
}

impl Encoder<'_> {
    fn value(&mut self, index: usize, value: &Json, depth: usize) -> Result<(), PayloadError> {
        self.steps += usize::from(self.in_default);
        if self.is_exhausted() {
            return Err(PayloadError::new("the value is too large or too ambiguous to encode"));
        }
        let ty = &self.types[index];
        match (&ty.kind, value) {
            (Kind::Union(branches), _) => return self.union(branches, value, depth),
            (Kind::Array(_) | Kind::Map(_) | Kind::Record(_), _)
                if depth == PAYLOAD_NESTING_MAX =>
            {
                return Err(PayloadError::too_deep());
            }
            (Kind::Array(ty), Json::Array(items)) => {
                self.count(items.len());
                for (index, item) in items.iter().enumerate() {
                    self.value(*ty, item, depth + 1).map_err(|error| error.in_item(index))?;
                }
                self.out.push(0);
            }
            (Kind::Map(ty), Json::Object(entries)) => {
                self.count(entries.len());
                for (key, value) in entries {
                    self.bytes(key.as_bytes());
                    self.value(*ty, value, depth + 1).map_err(|error| error.in_field(key))?;
                }
                self.out.push(0);
            }
            (Kind::Record(record), Json::Object(entries)) => {
                self.record(record, entries, depth + 1)?;
            }
            (Kind::Bytes | Kind::Fixed(_), _) if ty.decimal.is_some() && !self.in_default => {
                let size = if let Kind::Fixed(size) = ty.kind { Some(size) } else { None };
                let bytes = ty.decimal.map_or(Ok(Vec::new()), |d| d.read(value, size))?;
                if size.is_some() { self.out.extend(bytes) } else { self.bytes(&bytes) }
            }
            _ => {
                self.scalar(ty, value).ok_or_else(|| PayloadError::expected(&wanted(ty), value))?;
            }
        }
        Ok(())
    }

    fn scalar(&mut self, ty: &Type, value: &Json) -> Option<()> {
        let integer = || ExactNumber::parse(value.as_number()?)?.to_i128();
        let latin1 = || -> Option<Vec<u8>> {
            value.as_str()?.chars().map(|c| u8::try_from(c).ok()).collect()
        };
        match &ty.kind {
            Kind::Null if *value == Json::Null => {}
            Kind::Boolean => self.out.push(value.as_bool()?.into()),
            Kind::Int => write_zigzag(&mut self.out, i32::try_from(integer()?).ok()?.into()),
            Kind::Long => write_zigzag(&mut self.out, integer()?.try_into().ok()?),
            Kind::Float => self.out.extend((read_float(value, true)? as f32).to_le_bytes()),
            Kind::Double => self.out.extend(read_float(value, false)?.to_le_bytes()),
            Kind::String => self.bytes(value.as_str()?.as_bytes()),
            Kind::Bytes => self.bytes(&latin1()?),
            Kind::Fixed(size) => self.out.extend(latin1().filter(|bytes| bytes.len() == *size)?),
            Kind::Enum(enumeration) => {
                write_zigzag(&mut self.out, *enumeration.indexes.get(value.as_str()?)? as i64);
            }
            _ => return None,
        }
        Some(())
    }

    fn record(
        &mut self,
        record: &Record,
        entries: &[(String, Json)],
        depth: usize,
    ) -> Result<(), PayloadError> {
        let mut values = vec![None; record.fields.len()];
        for (key, value) in entries {
            match record.indexes.get(key) {
                Some(index) => values[*index] = Some(value),
                None if self.in_default => {}
                None => return Err(PayloadError::new("the schema has no such field").in_field(key)),
            }
        }
        for (field, value) in record.fields.iter().zip(values) {
            let written = match (value, &field.default) {
                (Some(value), _) => self.value(field.ty, value, depth),
                (None, Some(default)) => {
                    let was_in_default = std::mem::replace(&mut self.in_default, true);
                    let written = self.value(field.ty, default, depth);
                    self.in_default = was_in_default;
                    written
                }
                (None, None) => Err(PayloadError::new("missing, and the schema has no default")),
            };
            written.map_err(|error| error.in_field(&field.name))?;
        }
        Ok(())
    }

    /// Takes the first branch that fits, trying those first that keep the value exactly. Between
    /// records that fit equally well it does not choose: they are different kinds of events.
    fn union(
        &mut self,
        branches: &[usize],
        value: &Json,
        depth: usize,
    ) -> Result<(), PayloadError> {
        let types = self.types;
        let branch = |index: usize| &types[branches[index]];
        let mut attempts: Vec<(usize, &Json)> = (0..RANKS)
            .flat_map(|wanted| (0..branches.len()).map(move |index| (wanted, index)))
            .filter(|(wanted, index)| rank(branch(*index), value) == Some(*wanted))
            .map(|(_, index)| (index, value))
            .collect();
        if let Some([(key, inner)]) = value.as_object() {
            let is_named =
                |ty: &Type| ty.label() == key || ty.name().is_some_and(|n| n.short() == key);
            attempts
                .extend((0..branches.len()).filter(|i| is_named(branch(*i))).map(|i| (i, inner)));
        }
        let start = self.out.len();
        let mut closest: Option<PayloadError> = None;
        for (attempt, (index, inner)) in attempts.iter().enumerate() {
            write_zigzag(&mut self.out, *index as i64);
            let Err(error) = self.value(branches[*index], inner, depth) else {
                return match std::ptr::eq(*inner, value) && !self.in_default {
                    true => self.check_rivals(&branches[*index..], value, depth),
                    false => Ok(()),
                };
            };
            if self.is_exhausted() {
                return Err(error);
            }
            if attempt + 1 < attempts.len() {
                self.steps += 1 + weight(inner);
            }
            self.out.truncate(start);
            // Prefers the error of a branch that the value names.
            if closest.is_none() || !std::ptr::eq(*inner, value) {
                closest = Some(error);
            }
        }
        Err(closest.unwrap_or_else(|| {
            let labels: Vec<&str> = (0..branches.len()).map(|i| branch(i).label()).collect();
            PayloadError::expected(&shortened(&labels.join(" or "), 200), value)
        }))
    }

    /// Fails if the first of `branches` is a record, and a later one takes the value as well.
    fn check_rivals(
        &mut self,
        branches: &[usize],
        value: &Json,
        depth: usize,
    ) -> Result<(), PayloadError> {
        let types = self.types;
        let (chosen, end) = (&types[branches[0]], self.out.len());
        for index in branches[1..].iter().filter(|_| matches!(chosen.kind, Kind::Record(_))) {
            let rival = &types[*index];
            if rank(rival, value) != rank(chosen, value) {
                continue;
            }
            let Kind::Record(record) = &rival.kind else { continue };
            let entries = value.as_object().unwrap_or_default();
            if !entries.iter().all(|(key, _)| record.indexes.contains_key(key)) {
                continue;
            }
            self.steps += weight(value);
            if self.value(*index, value, depth).is_ok() {
                let (one, other) = (chosen.label(), rival.label());
                return Err(PayloadError::new(format!(
                    "the value is too ambiguous: it fits both {one} and {other}; write \
                     {{\"{one}\": …}} or {{\"{other}\": …}}"
                )));
            }
            self.out.truncate(end);
        }
        Ok(())
    }

    fn is_exhausted(&self) -> bool {
        self.steps > STEPS_MAX || self.out.len() > DECODED_BYTES_MAX
    }

    fn count(&mut self, items: usize) {
        if items > 0 {
            write_zigzag(&mut self.out, items as i64);
        }
    }

    fn bytes(&mut self, bytes: &[u8]) {
        write_zigzag(&mut self.out, bytes.len() as i64);
        self.out.extend_from_slice(bytes);
    }
}

const RANKS: u8 = 3;

/// How well a branch suits a value, 0 being best. `None` if it cannot take that kind of value.
fn rank(ty: &Type, value: &Json) -> Option<u8> {
    Some(match (&ty.kind, value) {
        (Kind::Null, Json::Null)
        | (Kind::Boolean, Json::Bool(_))
        | (Kind::Array(_), Json::Array(_))
        | (Kind::Enum(_), Json::String(_)) => 0,
        // The decoder prints all fields, so a record that needs no default comes first.
        (Kind::Record(record), Json::Object(entries)) => {
            u8::from(record.fields.len() != entries.len())
        }
        (Kind::Int | Kind::Long, Json::Number(_)) => {
            if value.as_i64().is_some() {
                0
            } else {
                2
            }
        }
        (_, Json::Number(_)) if ty.decimal.is_some() => 0,
        (Kind::String, Json::String(_)) | (Kind::Double, Json::Number(_)) => 1,
        (Kind::Map(_), Json::Object(_))
        | (Kind::Float, Json::Number(_))
        | (Kind::Bytes | Kind::Fixed(_), Json::String(_)) => 2,
        (Kind::Float | Kind::Double, Json::String(_)) => read_float(value, false).map(|_| 2)?,
        _ => return None,
    })
}

/// About the steps that encoding a value once takes.
fn weight(value: &Json) -> usize {
    match value {
        Json::Number(text) | Json::String(text) => 1 + text.len() / 64,
        Json::Array(items) => 1 + items.iter().map(weight).sum::<usize>(),
        Json::Object(entries) => 1 + entries.iter().map(|(_, value)| weight(value)).sum::<usize>(),
        _ => 1,
    }
}

fn wanted(ty: &Type) -> String {
    match &ty.kind {
        Kind::Null => "null".to_owned(),
        Kind::Int => "an int (32 bits)".to_owned(),
        Kind::Long => "a long (64 bits)".to_owned(),
        Kind::Bytes => "bytes, as a string of characters up to U+00FF".to_owned(),
        Kind::Fixed(size) => format!("{size} bytes, as a string of characters up to U+00FF"),
        Kind::Enum(enumeration) => {
            let symbols: Vec<&str> =
                enumeration.symbols.iter().take(50).map(String::as_str).collect();
            format!("one of {}", shortened(&symbols.join(", "), 200))
        }
        Kind::Array(_) => "an array".to_owned(),
        Kind::Map(_) | Kind::Record(_) => "an object".to_owned(),
        other => format!("a {}", other.keyword()),
    }
}
