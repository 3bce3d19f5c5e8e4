//! The values of a table, learnt apart for each schema: it says what their strings mean, and a
//! newer one may rename their fields. Values without a schema are one more such variant.

use std::collections::{BTreeSet, HashMap};

use ottla_schemas::{SchemaId, Shape};

use super::Place;
use super::column::Column;
use super::renames::{Renames, rename};
use super::rewrite::rewrite;
use super::scanner::{ScanError, Scanner};
use super::types::{Decision, Type, decide};
use crate::registry::Shaped;

/// The number of the variant without a schema.
pub(super) const PLAIN: usize = 0;

#[derive(Default)]
struct Variant {
    /// Of the record or the message.
    name: Option<String>,
    /// The version in its subject and the ID, as far as they are known.
    age: (Option<i32>, Option<i32>),
    column: Column,
}

pub(super) struct Values {
    variants: Vec<Variant>,
    numbers: HashMap<(SchemaId, Vec<u32>), usize>,
    scanner: Scanner,
}

impl Values {
    pub(super) fn new() -> Self {
        let variants = vec![Variant::default()];
        Self { variants, numbers: HashMap::new(), scanner: Scanner::default() }
    }

    /// Returns the number of the value's variant. A value that fails leaves no trace.
    pub(super) fn add(
        &mut self,
        json: &str,
        shaped: Option<&Shaped>,
        place: Place,
    ) -> Result<usize, ScanError> {
        let value = self.scanner.scan(json)?;
        let number = match shaped.map(|shaped| (shaped, self.numbers.get(&shaped.kind))) {
            None => PLAIN,
            Some((_, Some(number))) => *number,
            Some((Shaped { schema, kind: kind @ (id, path), version, .. }, None)) => {
                let mut column = Column::default();
                column.declare(schema.shape(path), place);
                let age = (*version, if let SchemaId::Id(id) = id { Some(*id) } else { None });
                self.numbers.insert(kind.clone(), self.variants.len());
                self.variants.push(Variant { name: schema.record_name(path), age, column });
                self.variants.len() - 1
            }
        };
        if let Some(variant) = self.variants.get_mut(number) {
            variant.column.observe(value, place);
        }
        Ok(number)
    }

    /// Adds the latest schema of a topic.
    pub(super) fn declare(&mut self, shape: Shape, name: Option<String>) {
        let mut column = Column::default();
        column.declare(shape, Place::default());
        self.variants.push(Variant { name, age: (Some(i32::MAX), None), column });
    }

    /// The name of each variant's record.
    pub(super) fn names(&self) -> Vec<Option<&str>> {
        self.variants.iter().map(|variant| variant.name.as_deref()).collect()
    }

    pub(super) fn has_several_names(&self) -> bool {
        self.names().into_iter().flatten().collect::<BTreeSet<_>>().len() > 1
    }

    pub(super) fn decide(&mut self, topic: &str) -> Decision {
        let mut by_age: Vec<&mut Variant> = self.variants.iter_mut().collect();
        by_age.sort_by_key(|variant| variant.age);
        let Renames { has_any, mut warnings } =
            rename(topic, by_age.into_iter().rev().map(|variant| &mut variant.column));
        let mut all = Column::default();
        self.variants.iter().for_each(|variant| all.merge(&variant.column));
        let Decision { ty, warnings: of_types, needs_rewrite } = decide(topic, &all);
        warnings.extend(of_types);
        Decision { ty, warnings, needs_rewrite: needs_rewrite || has_any }
    }

    /// Writes a value that was added as `ty` needs it.
    pub(super) fn rewrite(
        &mut self,
        to: &mut Vec<u8>,
        json: &str,
        variant: usize,
        ty: &Type,
    ) -> Option<()> {
        let value = self.scanner.scan(json).ok()?;
        rewrite(to, value, &self.variants.get(variant)?.column, ty)
    }
}
