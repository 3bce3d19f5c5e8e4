//! What schemas declare and records hold at one place of a value. It sees every record, so a field
//! that first appears in the last one gets its column too. [`super::types`] draws the conclusions.

#![expect(clippy::indexing_slicing, reason = "members are numbered here")]

use ottla_schemas::Shape;

use super::Place;
use super::numbers::{Digits, Numbers, Width};
use super::scanner::{Kind, Value};

/// An object with more fields is rather a map, with IDs as its keys.
pub(super) const FIELDS_MAX: usize = 1000;

/// Values of one family have a common type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Family {
    Boolean,
    Number,
    Text,
    Bytes,
    Date,
    Time,
    Instant,
    LocalDateTime,
    List,
    Map,
    Record,
    Any,
}

#[derive(Debug, Default)]
pub(super) struct Column {
    /// Each with the first record that has it, or whose schema declares it.
    pub families: Vec<(Family, Place)>,
    pub numbers: Numbers,
    /// Of lists and maps.
    pub items: Option<Box<Column>>,
    pub members: Vec<Member>,
    /// The record with which the fields exceeded [`FIELDS_MAX`].
    pub crowded: Option<Place>,
    /// The first record with a time that has nanoseconds.
    pub nanoseconds: Option<Place>,
    /// The first record with a time beyond the years 1 to 9999.
    pub endless: Option<Place>,
}

/// A field of a record.
#[derive(Debug, Default)]
pub(super) struct Member {
    pub name: String,
    /// In the table; it differs if a newer schema has renamed it.
    pub new_name: Option<String>,
    /// Those of [`ottla_schemas::Field::identities`], for each record of a union that has it.
    pub identities: Vec<Vec<String>>,
    pub column: Column,
}

impl Member {
    pub(super) fn newest_name(&self) -> &str {
        self.new_name.as_ref().unwrap_or(&self.name)
    }
}

impl Column {
    fn has(&self, family: Family) -> bool {
        self.families.iter().any(|(own, _)| *own == family)
    }

    fn add(&mut self, family: Family, place: Place) -> &mut Self {
        if !self.has(family) {
            self.families.push((family, place));
        }
        self
    }

    fn items(&mut self) -> &mut Column {
        self.items.get_or_insert_default()
    }

    /// Searches from `likely` on: most documents have their fields in the same order.
    pub(super) fn position(&self, name: &str, likely: usize) -> Option<usize> {
        let mut indexes = (likely..self.members.len()).chain(0..likely.min(self.members.len()));
        indexes.find(|index| self.members[*index].name == name)
    }

    fn member(&mut self, name: &str) -> &mut Member {
        let index = self.position(name, 0).unwrap_or_else(|| self.push_member(name));
        &mut self.members[index]
    }

    fn push_member(&mut self, name: &str) -> usize {
        self.members.push(Member { name: name.to_owned(), ..Member::default() });
        self.members.len() - 1
    }

    pub(super) fn declare(&mut self, shape: Shape, place: Place) {
        let family = match shape {
            Shape::Null => return,
            Shape::Union(shapes) => {
                return shapes.into_iter().for_each(|it| self.declare(it, place));
            }
            Shape::List(items) => {
                return self.add(Family::List, place).items().declare(*items, place);
            }
            Shape::Map(items) => {
                return self.add(Family::Map, place).items().declare(*items, place);
            }
            Shape::Record(fields) => {
                for field in fields {
                    let member = self.member(&field.name);
                    member.identities.push(field.identities);
                    member.column.declare(field.shape, place);
                }
                Family::Record
            }
            Shape::Integer => Family::Number,
            Shape::WideInteger => {
                self.numbers.width = self.numbers.width.max(Width::Unsigned64);
                Family::Number
            }
            Shape::Float => {
                self.numbers.has_float = true;
                Family::Number
            }
            Shape::Decimal { precision, scale } => {
                self.numbers.declare_decimal(Digits { whole: precision - scale, scale });
                Family::Number
            }
            Shape::Boolean => Family::Boolean,
            Shape::Text => Family::Text,
            Shape::Bytes => Family::Bytes,
            Shape::Date => Family::Date,
            Shape::Time => Family::Time,
            Shape::Instant => Family::Instant,
            Shape::LocalDateTime => Family::LocalDateTime,
            Shape::Any => Family::Any,
        };
        self.add(family, place);
    }

    /// All values must have the schema that was declared, or none: it says what a string means.
    pub(super) fn observe(&mut self, value: Value<'_>, place: Place) {
        match value.kind() {
            _ if self.has(Family::Any) => {}
            Kind::Null => {}
            Kind::String | Kind::Escaped if self.has(Family::Text) => {}
            Kind::String | Kind::Escaped => self.observe_string(&value.text(), place),
            Kind::Boolean => _ = self.add(Family::Boolean, place),
            Kind::Whole => self.add(Family::Number, place).numbers.add_whole(value.json(), place),
            Kind::Fraction => {
                self.add(Family::Number, place).numbers.add_fraction(value.json(), place);
            }
            Kind::NotFinite => {
                let numbers = &mut self.add(Family::Number, place).numbers;
                (numbers.has_float, numbers.has_not_finite) = (true, true);
            }
            Kind::Array => {
                let items = self.add(Family::List, place).items();
                value.items().for_each(|item| items.observe(item, place));
            }
            Kind::Object if self.has(Family::Map) => {
                let items = self.items();
                value.entries().for_each(|(_, item)| items.observe(item, place));
            }
            Kind::Object => self.add(Family::Record, place).observe_fields(value, place),
        }
    }

    fn observe_string(&mut self, text: &str, place: Place) {
        let is_time = [Family::Instant, Family::LocalDateTime, Family::Date, Family::Time];
        if is_time.into_iter().any(|family| self.has(family)) {
            let fraction = text.trim_end_matches(['Z', '0']).rsplit_once('.');
            if fraction.is_some_and(|(_, digits)| digits.len() > 6) {
                self.nanoseconds.get_or_insert(place);
            } else if text.ends_with("infinity") {
                self.endless.get_or_insert(place);
            }
        } else if self.numbers.has_float && matches!(text, "NaN" | "Infinity" | "-Infinity") {
            // JSON has no numbers for these, so most writers quote them.
            self.numbers.has_not_finite = true;
        } else if self.numbers.declared.is_some() {
            self.numbers.add_decimal(text, place);
        } else if !self.has(Family::Bytes) {
            self.add(Family::Text, place);
        }
    }

    fn observe_fields(&mut self, object: Value<'_>, place: Place) {
        let mut likely = 0;
        for (name, value) in object.entries() {
            if self.crowded.is_some() {
                return;
            }
            let name = name.text();
            let index = match self.position(&name, likely) {
                Some(index) => index,
                None if self.members.len() < FIELDS_MAX => self.push_member(&name),
                None => {
                    (self.crowded, self.members) = (Some(place), Vec::new());
                    return;
                }
            };
            self.members[index].column.observe(value, place);
            likely = index + 1;
        }
    }

    /// Adds what another schema and its records have, under the newest names.
    pub(super) fn merge(&mut self, other: &Column) {
        for (family, place) in &other.families {
            self.add(*family, *place);
        }
        self.numbers.merge(&other.numbers);
        self.crowded = self.crowded.or(other.crowded);
        self.nanoseconds = self.nanoseconds.or(other.nanoseconds);
        self.endless = self.endless.or(other.endless);
        if let Some(items) = &other.items {
            self.items().merge(items);
        }
        for member in &other.members {
            self.member(member.newest_name()).column.merge(&member.column);
        }
    }
}
