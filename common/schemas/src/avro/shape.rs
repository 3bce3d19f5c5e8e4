//! The [`Shape`] of an Avro schema, and the text of its dates and times.

use prost_reflect::prost_types::Timestamp;

use super::{Avro, Kind, Type};
use crate::errors::PayloadError;
use crate::shape::{Shape, Walk};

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
        Kind::Union(branches) => Shape::of_all(branches.iter().map(|it| of(types, *it, walk))),
        Kind::Record(record) => walk.enter(index, &|walk| {
            let fields = record.fields.iter().map(|it| (it.name.clone(), of(types, it.ty, walk)));
            Shape::Record(fields.collect())
        }),
    }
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
