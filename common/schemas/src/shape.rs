//! The types of a payload's fields, whatever its format, for the columns of a table.

/// Types in one shape. A schema can name a type many times, so its tree can be exponential.
const PARTS_MAX: usize = 10_000;
const DEPTH_MAX: usize = 32;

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
    Record(Vec<Field>),
    /// Values of any of these.
    Union(Vec<Shape>),
    /// Any JSON: the type is open, or contains itself.
    Any,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Field {
    pub name: String,
    pub shape: Shape,
    /// Fields of two versions that share one of these are the same, whatever their names. They are
    /// made of the record's name and Avro's aliases, or Protobuf's number.
    pub identities: Vec<String>,
}

impl Field {
    /// The field that names the branch in a union of several records.
    pub const TYPE: &str = "_type";

    /// A field that only its name identifies.
    pub(super) fn named(name: &str, shape: Shape) -> Field {
        Field { name: name.to_owned(), shape, identities: Vec::new() }
    }
}

impl Shape {
    pub(super) fn union(shapes: impl Iterator<Item = Shape>) -> Shape {
        let mut shapes: Vec<Shape> = shapes.filter(|shape| *shape != Shape::Null).collect();
        if shapes.len() > 1 { Shape::Union(shapes) } else { shapes.pop().unwrap_or_default() }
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

    fn fields(shape: Shape) -> Vec<(String, Shape)> {
        let Record(fields) = shape else { panic!("{shape:?} is no record") };
        fields.into_iter().map(|field| (field.name, field.shape)).collect()
    }

    fn named<const N: usize>(fields: [(&str, Shape); N]) -> Vec<(String, Shape)> {
        fields.map(|(name, shape)| (name.to_owned(), shape)).to_vec()
    }

    #[test]
    fn a_union_of_several_records_names_its_branch() {
        let text = "['null',{'type':'record','name':'a.Closed','fields':[]},
            {'type':'record','name':'Paid','fields':[{'name':'id','type':['null','long']}]}]";
        let avro = schema(Format::Avro, &quote(text));
        let Union(branches) = avro.shape(&[]) else { panic!("no union") };
        let branches: Vec<_> = branches.into_iter().map(fields).collect();
        assert_eq!(branches, [named([("_type", Text)]), named([("id", Integer), ("_type", Text)])]);
        for (payload, json) in
            [(&[2][..], "{'_type':'a.Closed'}"), (&[4, 2, 14], "{'id':7,'_type':'Paid'}")]
        {
            assert_eq!(avro.decode_shaped(&[], payload).unwrap(), quote(json));
        }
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
        let expected = [
            ("at", Instant),
            ("day", Date),
            ("time", Time),
            ("end", LocalDateTime),
            ("sum", Decimal { precision: 20, scale: 2 }),
            ("raw", Bytes),
            ("next", Any),
        ];
        assert_eq!(fields(avro.shape(&[])), named(expected));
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
        let expected = [("n", WideInteger), ("s", list.clone()), ("m", map), ("at", Instant)];
        assert_eq!(fields(schema(Format::Protobuf, text).shape(&[1])), named(expected));
        let text = "{'type':'object','properties':{'n':{'type':['null','integer']},
            's':{'type':'array','items':{'type':'string'}}}}";
        let shape = schema(Format::Json, &quote(text)).shape(&[]);
        assert_eq!(fields(shape), named([("n", Integer), ("s", list)]));
    }
}
