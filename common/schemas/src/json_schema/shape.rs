//! The [`Shape`] that a JSON Schema declares. Payloads may have further fields, and other types
//! where nobody has checked them.

use super::{JsonSchema, Kind};
use crate::shape::{Field, Shape, Walk};

impl JsonSchema {
    pub(crate) fn shape(&self) -> Shape {
        self.shape_of(self.root, &mut Walk::default())
    }

    fn shape_of(&self, index: usize, walk: &mut Walk) -> Shape {
        let index = self.resolve(index);
        match self.kind(index) {
            Kind::Boolean => Shape::Boolean,
            Kind::String { .. } => Shape::Text,
            Kind::Number(number) if number.is_integer => Shape::Integer,
            Kind::Number(_) => Shape::Float,
            Kind::Array(array) => walk.enter(index, &|walk| {
                Shape::List(array.items.map_or(Shape::Null, |it| self.shape_of(it, walk)).into())
            }),
            Kind::Object(object) => walk.enter(index, &|walk| {
                let properties = object.properties.iter();
                let fields =
                    properties.map(|it| Field::named(&it.name, self.shape_of(it.schema, walk)));
                Shape::Record(fields.collect())
            }),
            Kind::Combined(_, parts) => walk.enter(index, &|walk| {
                Shape::union(parts.iter().map(|it| self.shape_of(*it, walk)))
            }),
            _ => Shape::Null,
        }
    }
}
