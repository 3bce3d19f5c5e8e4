//! Learns the types of JSON values while it checks their syntax. It sees every record, so a field
//! that first appears in the last one gets its column too.

use std::fmt;

use ottla_schemas::Shape;
use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};

/// An object with more fields is rather a map, with IDs as its keys.
const FIELDS_MAX: usize = 1000;

/// Widens `shape` so that it holds this document.
pub(super) fn widen(shape: &mut Shape, json: &str) -> Result<(), serde_json::Error> {
    let mut reader = serde_json::Deserializer::from_str(json);
    Widening(shape).deserialize(&mut reader)?;
    reader.end()
}

struct Widening<'a>(&'a mut Shape);

impl Widening<'_> {
    fn to<E>(self, shape: Shape) -> Result<(), E> {
        self.0.merge(shape);
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for Widening<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        from.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Widening<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_bool<E>(self, _: bool) -> Result<(), E> {
        self.to(Shape::Boolean)
    }

    fn visit_i64<E>(self, _: i64) -> Result<(), E> {
        self.to(Shape::Integer)
    }

    fn visit_u64<E>(self, number: u64) -> Result<(), E> {
        self.to(if i64::try_from(number).is_ok() { Shape::Integer } else { Shape::WideInteger })
    }

    fn visit_f64<E>(self, _: f64) -> Result<(), E> {
        self.to(Shape::Float)
    }

    fn visit_str<E>(self, _: &str) -> Result<(), E> {
        self.to(Shape::Text)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        if !matches!(self.0, Shape::List(_)) {
            self.0.merge(Shape::List(Box::default()));
        }
        match self.0 {
            Shape::List(shape) => while items.next_element_seed(Widening(shape))?.is_some() {},
            _ => while items.next_element::<IgnoredAny>()?.is_some() {},
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        self.0.merge(Shape::Record(Vec::new()));
        let mut likely = 0;
        while let Shape::Record(fields) = &mut *self.0 {
            let Some(index) = entries.next_key_seed(FieldIndex { fields, likely })? else {
                return Ok(());
            };
            likely = index + 1;
            match fields.get_mut(index).filter(|_| index < FIELDS_MAX) {
                Some((_, shape)) => entries.next_value_seed(Widening(shape))?,
                None => {
                    entries.next_value::<IgnoredAny>()?;
                    *self.0 = Shape::Any;
                }
            }
        }
        while entries.next_entry::<IgnoredAny, IgnoredAny>()?.is_some() {}
        Ok(())
    }
}

/// Finds or adds the field of a name, without copying a name that is known.
struct FieldIndex<'a> {
    fields: &'a mut Vec<(String, Shape)>,
    /// Most documents have their fields in the same order.
    likely: usize,
}

impl<'de> DeserializeSeed<'de> for FieldIndex<'_> {
    type Value = usize;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<usize, D::Error> {
        from.deserialize_str(self)
    }
}

impl Visitor<'_> for FieldIndex<'_> {
    type Value = usize;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the name of a field")
    }

    fn visit_str<E>(self, name: &str) -> Result<usize, E> {
        if self.fields.get(self.likely).is_some_and(|(own, _)| own == name) {
            return Ok(self.likely);
        }
        let known = self.fields.iter().position(|(own, _)| own == name);
        Ok(known.unwrap_or_else(|| {
            self.fields.push((name.to_owned(), Shape::Null));
            self.fields.len() - 1
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_document_widens_the_shape() {
        let mut shape = Shape::Null;
        for json in [
            r#"{"n":1,"id":2,"tags":[],"odd":{"a":1}}"#,
            r#"{"odd":[1],"tags":["x"],"n":1.5,"id":18446744073709551615,"late":true}"#,
        ] {
            widen(&mut shape, json).unwrap();
        }
        let fields = [
            ("n", Shape::Float),
            ("id", Shape::WideInteger),
            ("tags", Shape::List(Box::new(Shape::Text))),
            ("odd", Shape::Any),
            ("late", Shape::Boolean),
        ];
        assert_eq!(shape, Shape::Record(fields.map(|(name, it)| (name.to_owned(), it)).to_vec()));
        assert!(widen(&mut shape, "{} {}").is_err());
        for id in 0..=FIELDS_MAX {
            widen(&mut shape, &format!(r#"{{"{id}":1,"n":2}}"#)).unwrap();
        }
        assert_eq!(shape, Shape::Any);
    }
}
