//! The checks of an Avro schema that need all named types: unions, repeated definitions, defaults.

use std::collections::HashSet;

use super::{Avro, Field, Kind, Type};
use crate::errors::{SchemaError, excerpt, invalid, quoted};
use crate::json::{Json, read_float};
use crate::limits::{JSON_NESTING_MAX, STEPS_MAX};

pub(super) fn check_unions(avro: &Avro) -> Result<(), SchemaError> {
    for ty in &avro.types {
        let Kind::Union(branches) = &ty.kind else { continue };
        let mut labels = HashSet::new();
        for branch in branches.iter().map(|index| &avro.types[*index]) {
            if matches!(branch.kind, Kind::Union(_)) {
                return invalid("a union cannot contain another union");
            }
            if !labels.insert(branch.label()) {
                return invalid(format!("a union contains {} twice", quoted(branch.label())));
            }
        }
    }
    Ok(())
}

/// A name may have several definitions if they agree, as when two references contain one type.
pub(super) fn check_redefinition(
    avro: &Avro,
    first: usize,
    second: usize,
) -> Result<(), SchemaError> {
    let (first, second) = (&avro.types[first], &avro.types[second]);
    if is_same_definition(avro, first, second) {
        return Ok(());
    }
    invalid(format!("the type {} has two different definitions", quoted(first.label())))
}

/// Ignores documentation and aliases.
fn is_same_definition(avro: &Avro, a: &Type, b: &Type) -> bool {
    let is_same = |a: usize, b: usize| {
        let are_unnamed = avro.types[a].named.is_none() && avro.types[b].named.is_none();
        a == b || (are_unnamed && is_same_definition(avro, &avro.types[a], &avro.types[b]))
    };
    let is_same_field = |a: &Field, b: &Field| {
        (&a.name, &a.default, a.order) == (&b.name, &b.default, b.order)
            && are_same_properties(&a.properties, &b.properties)
            && is_same(a.ty, b.ty)
    };
    are_same_properties(&a.properties, &b.properties)
        && match (&a.kind, &b.kind) {
            (Kind::Array(a), Kind::Array(b)) | (Kind::Map(a), Kind::Map(b)) => is_same(*a, *b),
            (Kind::Union(a), Kind::Union(b)) => {
                a.len() == b.len() && a.iter().zip(b).all(|(a, b)| is_same(*a, *b))
            }
            (Kind::Fixed(a), Kind::Fixed(b)) => a == b,
            (Kind::Enum(a), Kind::Enum(b)) => a.symbols == b.symbols,
            (Kind::Record(a), Kind::Record(b)) => {
                a.fields.len() == b.fields.len()
                    && a.fields.iter().zip(&b.fields).all(|(a, b)| is_same_field(a, b))
            }
            (a, b) => a.keyword() == b.keyword(),
        }
}

fn are_same_properties(a: &[(String, Json)], b: &[(String, Json)]) -> bool {
    a == b || Json::Object(a.to_vec()).sorted() == Json::Object(b.to_vec()).sorted()
}

/// Checks the records from index `first` on; those before it belong to imports.
pub(super) fn check_defaults(avro: &Avro, first: usize) -> Result<(), SchemaError> {
    let mut check = DefaultCheck { avro, steps: 0 };
    for ty in &avro.types[first..] {
        let Kind::Record(record) = &ty.kind else { continue };
        for field in &record.fields {
            let Some(default) = &field.default else { continue };
            if check.fits(field.ty, default, 0) {
                continue;
            }
            let place = format!("record {}: field {}", ty.label(), excerpt(&field.name));
            if check.steps > STEPS_MAX {
                return Err(SchemaError::TooLarge(format!("{place}: the default is too complex")));
            }
            let (default, label) = (excerpt(&default.to_string()), avro.types[field.ty].label());
            return invalid(format!("{place}: the default {default} is not a valid {label}"));
        }
    }
    Ok(())
}

struct DefaultCheck<'a> {
    avro: &'a Avro,
    steps: usize,
}

impl DefaultCheck<'_> {
    /// As lenient as Java: any string fits an enum or a fixed type, and any branch fits a union.
    fn fits(&mut self, ty: usize, value: &Json, depth: usize) -> bool {
        self.steps += 1 + value.as_number().map_or(0, |digits| digits.len() / 64);
        // The default of a record takes missing fields from their defaults, which may never end.
        if self.steps > STEPS_MAX || depth > JSON_NESTING_MAX {
            return false;
        }
        let depth = depth + 1;
        match (&self.avro.types[ty].kind, value) {
            (Kind::Null, Json::Null) | (Kind::Boolean, Json::Bool(_)) => true,
            (Kind::String | Kind::Bytes | Kind::Enum(_) | Kind::Fixed(_), Json::String(_)) => true,
            (Kind::Int, _) => value.as_i64().is_some_and(|number| i32::try_from(number).is_ok()),
            (Kind::Long, _) => value.as_i64().is_some(),
            (Kind::Float | Kind::Double, Json::Number(_)) => true,
            (Kind::Float | Kind::Double, _) => read_float(value, false).is_some(),
            (Kind::Array(ty), Json::Array(items)) => items.iter().all(|v| self.fits(*ty, v, depth)),
            (Kind::Map(ty), Json::Object(all)) => all.iter().all(|e| self.fits(*ty, &e.1, depth)),
            (Kind::Union(branches), _) => branches.iter().any(|ty| self.fits(*ty, value, depth)),
            (Kind::Record(record), Json::Object(entries)) => record.fields.iter().all(|field| {
                self.steps += entries.len() * (1 + field.name.len() / 64) / 16;
                let value = value.get(&field.name).or(field.default.as_ref());
                value.is_some_and(|value| self.fits(field.ty, value, depth))
            }),
            _ => false,
        }
    }
}
