//! The types of a payload's fields, whatever its format, for the columns of a table.

/// Types in one shape. A schema can name a type many times, so its tree can be exponential.
const PARTS_MAX: usize = 10_000;
const DEPTH_MAX: usize = 32;

/// The digits of a decimal in 128 bits. A wider one is text.
pub(super) const DECIMAL_DIGITS_MAX: usize = 38;

/// Any value may also be null or missing. The comments say what it is in JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Shape {
    /// Nothing else is known so far.
    #[default]
    Null,
    Boolean,
    /// Of 64 bits, with a sign.
    Integer,
    /// It may need 64 bits without a sign.
    WideInteger,
    Float,
    /// A string, so that no reader rounds it.
    Decimal {
        precision: usize,
        scale: usize,
    },
    Text,
    /// A string with `\xNN` for all but letters and digits.
    Bytes,
    /// A string as in RFC 3339, like the next three.
    Date,
    Time,
    Instant,
    /// A date and a time without a zone.
    LocalDateTime,
    List(Box<Shape>),
    Map(Box<Shape>),
    Record(Vec<(String, Shape)>),
    /// Values of several types, or of one that contains itself.
    Any,
}

impl Shape {
    /// Widens it so that it also holds the values of `other`.
    pub fn merge(&mut self, other: Shape) {
        use Shape::{Any, Decimal, Float, Integer, List, Map, Null, Record, WideInteger};
        match (&mut *self, other) {
            (_, Null) | (Float, Integer | WideInteger) | (WideInteger, Integer) => {}
            (Null, other)
            | (Integer, other @ WideInteger)
            | (Integer | WideInteger, other @ Float) => {
                *self = other;
            }
            (Decimal { precision, scale }, Decimal { precision: digits, scale: fraction }) => {
                let (whole, scale) =
                    ((*precision - *scale).max(digits - fraction), fraction.max(*scale));
                *self = Shape::decimal(whole + scale, scale);
            }
            (List(own), List(other)) | (Map(own), Map(other)) => own.merge(*other),
            (Record(fields), Record(others)) => {
                for (name, other) in others {
                    match fields.iter_mut().find(|(own, _)| *own == name) {
                        Some((_, own)) => own.merge(other),
                        None => fields.push((name, other)),
                    }
                }
            }
            (own, other) if *own == other => {}
            _ => *self = Any,
        }
    }

    pub(super) fn decimal(precision: usize, scale: usize) -> Shape {
        match precision <= DECIMAL_DIGITS_MAX {
            true => Shape::Decimal { precision, scale },
            false => Shape::Text,
        }
    }

    pub(super) fn of_all(shapes: impl Iterator<Item = Shape>) -> Shape {
        shapes.fold(Shape::Null, |mut all, shape| {
            all.merge(shape);
            all
        })
    }
}

/// Bounds the walk through the types of a schema, which refer to each other by index.
#[derive(Default)]
pub(super) struct Walk {
    open: Vec<usize>,
    parts: usize,
}

impl Walk {
    pub(super) fn enter(&mut self, index: usize, inside: &dyn Fn(&mut Walk) -> Shape) -> Shape {
        self.parts += 1;
        if self.parts > PARTS_MAX || self.open.len() == DEPTH_MAX || self.open.contains(&index) {
            return Shape::Any;
        }
        self.open.push(index);
        let shape = inside(self);
        self.open.pop();
        shape
    }
}

#[cfg(test)]
mod tests {
    use super::Shape::{self, *};
    use crate::Format;
    use crate::tests::{quote, schema};

    fn record<const N: usize>(fields: [(&str, Shape); N]) -> Shape {
        Record(fields.map(|(name, shape)| (name.to_owned(), shape)).to_vec())
    }

    #[test]
    fn versions_of_a_record_have_all_fields_in_their_widest_types() {
        let money = |precision, scale| Decimal { precision, scale };
        let mut shape = record([("a", Integer), ("b", money(6, 2)), ("c", Text), ("d", Null)]);
        shape.merge(record([("e", Date), ("c", Integer), ("b", money(5, 3)), ("a", Float)]));
        let merged = [("a", Float), ("b", money(7, 3)), ("c", Any), ("d", Null), ("e", Date)];
        assert_eq!(shape, record(merged));
    }

    #[test]
    fn avros_logical_types_keep_their_meaning() {
        let text = "{'type':'record','name':'R','fields':[
            {'name':'at','type':{'type':'long','logicalType':'timestamp-millis'}},
            {'name':'day','type':['null',{'type':'int','logicalType':'date'}]},
            {'name':'time','type':{'type':'long','logicalType':'time-micros'}},
            {'name':'end','type':{'type':'long','logicalType':'local-timestamp-millis'}},
            {'name':'sum','type':{'type':'bytes','logicalType':'decimal','precision':20,'scale':2}},
            {'name':'raw','type':'bytes'}, {'name':'next','type':['null','R']}]}";
        let avro = schema(Format::Avro, &quote(text));
        let fields = [
            ("at", Instant),
            ("day", Date),
            ("time", Time),
            ("end", LocalDateTime),
            ("sum", Decimal { precision: 20, scale: 2 }),
            ("raw", Bytes),
            ("next", Any),
        ];
        assert_eq!(avro.shape(&[]), record(fields));
        let json = "{'at':-1,'day':1,'time':61000000,'end':9223372036854775807,
            'sum':123456789012345678.91,'raw':'a ','next':null}";
        let payload = avro.encode(&[], &quote(json)).unwrap();
        let expected = r"{'at':'1969-12-31T23:59:59.999Z','day':'1970-01-02','time':'00:01:01',
            'end':'infinity','sum':'123456789012345678.91','raw':'a\\x20','next':null}";
        let expected: String = quote(expected).split_whitespace().collect();
        assert_eq!(avro.decode_shaped(&[], &payload).unwrap(), expected);
    }

    #[test]
    fn protobuf_and_json_schema_have_shapes() {
        let text = "syntax = 'proto3'; import 'google/protobuf/timestamp.proto'; message A {}
            message B { uint64 n = 1; repeated string s = 2; map<int32, B> m = 3;
                google.protobuf.Timestamp at = 4; }";
        let (list, map) = (List(Box::new(Text)), Map(Box::new(Any)));
        let fields = [("n", WideInteger), ("s", list.clone()), ("m", map), ("at", Instant)];
        assert_eq!(schema(Format::Protobuf, text).shape(&[1]), record(fields));
        let text = "{'type':'object','properties':{'n':{'type':['null','integer']},
            's':{'type':'array','items':{'type':'string'}}}}";
        let shape = schema(Format::Json, &quote(text)).shape(&[]);
        assert_eq!(shape, record([("n", Integer), ("s", list)]));
    }
}
