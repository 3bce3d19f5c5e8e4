//! The [`Shape`] of an Avro schema, and the text of its dates and times.

use prost_reflect::prost_types::Timestamp;

use super::{Avro, Kind, Type};
use crate::errors::PayloadError;
use crate::shape::{Field, Shape, Walk};

/// Of a record, and of a field. Their product bounds the identities of a field.
const ALIASES_MAX: usize = 16;
const NANOS_PER_SECOND: i64 = 1_000_000_000;
const SECONDS_PER_DAY: i64 = 86_400;
/// The years 1 to 9999. Numbers beyond them usually stand for "never".
const SECONDS: std::ops::RangeInclusive<i64> = -62_135_596_800..=253_402_300_799;

pub(crate) fn shape(avro: &Avro) -> Shape {
    of(&avro.types, avro.root, &mut Walk::default())
}

fn of(types: &[Type], index: usize, walk: &mut Walk) -> Shape {
    let ty = &types[index];
    if let Some(decimal) = ty.decimal {
        return decimal.shape();
    }
    match &ty.kind {
        Kind::Null => Shape::Null,
        Kind::Boolean => Shape::Boolean,
        Kind::Int | Kind::Long => Temporal::of(ty).map_or(Shape::Integer, |it| it.shape),
        Kind::Float | Kind::Double => Shape::Float,
        Kind::Bytes | Kind::Fixed(_) => Shape::Bytes,
        Kind::String | Kind::Enum(_) => Shape::Text,
        Kind::Array(items) => {
            walk.enter(index, &|walk| Shape::List(of(types, *items, walk).into()))
        }
        Kind::Map(values) => walk.enter(index, &|walk| Shape::Map(of(types, *values, walk).into())),
        Kind::Union(branches) => {
            let is_tagged = is_tagged(types, branches);
            Shape::union(branches.iter().map(|branch| {
                let mut shape = of(types, *branch, walk);
                if let (true, Shape::Record(fields)) = (is_tagged, &mut shape) {
                    fields.push(Field::named(Field::TYPE, Shape::Text));
                }
                shape
            }))
        }
        Kind::Record(record) => walk.enter(index, &|walk| {
            let fields = record.fields.iter().map(|field| Field {
                identities: identities(ty, field),
                ..Field::named(&field.name, of(types, field.ty, walk))
            });
            Shape::Record(fields.collect())
        }),
    }
}

/// Avro matches records by their names without the namespace, so those follow the full ones.
fn identities(record: &Type, field: &super::Field) -> Vec<String> {
    let named = record.named.iter();
    let owners = named.flat_map(|it| [&it.name].into_iter().chain(&it.aliases).take(ALIASES_MAX));
    let full = owners.clone().map(|owner| format!(".{}", owner.0));
    let owners = full.chain(owners.map(|owner| owner.short().to_owned()));
    let names = || [&field.name].into_iter().chain(&field.aliases).take(ALIASES_MAX);
    owners.flat_map(|owner| names().map(move |name| format!("{owner}.{name}"))).collect()
}

/// Whether the records of this union get the field [`Field::TYPE`]: there are several, and none has
/// such a field itself.
pub(super) fn is_tagged(types: &[Type], branches: &[usize]) -> bool {
    let mut records = branches.iter().filter_map(|branch| match &types[*branch].kind {
        Kind::Record(record) => Some(record),
        _ => None,
    });
    records.clone().count() > 1 && !records.any(|record| record.indexes.contains_key(Field::TYPE))
}

/// A logical type that counts time.
pub(super) struct Temporal {
    shape: Shape,
    unit_nanos: i64,
}

impl Temporal {
    pub(super) fn of(ty: &Type) -> Option<Temporal> {
        let (shape, unit) = match (&ty.kind, ty.property("logicalType")?.as_str()?) {
            (Kind::Int, "date") => (Shape::Date, "days"),
            (Kind::Int, "time-millis") => (Shape::Time, "millis"),
            (Kind::Long, "time-micros") => (Shape::Time, "micros"),
            (Kind::Long, name) => match name.strip_prefix("local-timestamp-") {
                Some(unit) => (Shape::LocalDateTime, unit),
                None => (Shape::Instant, name.strip_prefix("timestamp-")?),
            },
            _ => return None,
        };
        let unit_nanos = match unit {
            "days" if shape == Shape::Date => SECONDS_PER_DAY * NANOS_PER_SECOND,
            "millis" => 1_000_000,
            "micros" => 1000,
            "nanos" => 1,
            _ => return None,
        };
        Some(Temporal { shape, unit_nanos })
    }

    pub(super) fn text(&self, number: i64) -> Result<String, PayloadError> {
        let (all, second) =
            (i128::from(number) * i128::from(self.unit_nanos), NANOS_PER_SECOND.into());
        let (seconds, nanos) = (all.div_euclid(second) as i64, all.rem_euclid(second) as i32);
        if self.shape == Shape::Time && !(0..SECONDS_PER_DAY).contains(&seconds) {
            return Err(PayloadError::new(format!("{number} is not a time of the day")));
        }
        if !SECONDS.contains(&seconds) {
            return Ok(if seconds < 0 { "-infinity" } else { "infinity" }.to_owned());
        }
        let text = Timestamp { seconds, nanos }.to_string();
        let local = text.trim_end_matches('Z');
        let (date, time) = local.split_once('T').unwrap_or_default();
        Ok(match self.shape {
            Shape::Date => date.to_owned(),
            Shape::Time => time.to_owned(),
            Shape::LocalDateTime => local.to_owned(),
            _ => text,
        })
    }
}
