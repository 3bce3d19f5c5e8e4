//! Tests of Avro. `tests/compat/avro` compares stored texts and verdicts with Java's at large.

use crate::limits::PAYLOAD_NESTING_MAX;
use crate::tests::{findings, import, on_small_stack, quote, refusal, schema};
use crate::{Format, Schema, Strictness};

fn avro(text: &str) -> Schema {
    schema(Format::Avro, &quote(text))
}

fn record(fields: &str) -> String {
    format!("{{'type':'record','name':'R','fields':[{fields}]}}")
}

fn encode(schema: &Schema, json: &str) -> Result<Vec<u8>, String> {
    schema.encode(&[], &quote(json)).map_err(|error| error.to_string())
}

#[test]
fn the_stored_text_is_javas() {
    assert_eq!(avro("{'type': 'string'}").text(), "\"string\"");
    let schema = avro(
        "{'aliases':['x.Old','a.Older'], 'z':1e2, 'fields':[ // a comment
            {'default':'1.50','type':'double','name':'d','order':'IGNORE'},
            {'name':'e','type':{'symbols':['A'],'name':'a.E','type':'enum'}},
            {'name':'f','type':['null','a.E',{'type':'fixed','name':'F','namespace':'','size':2}]}
         ], 'name':'a.R', 'doc':'é', 'type':'record'}",
    );
    let stored = "{'type':'record','name':'R','namespace':'a','doc':'é','fields':[\
        {'name':'d','type':'double','default':1.5,'order':'ignore'},\
        {'name':'e','type':{'type':'enum','name':'E','symbols':['A']}},\
        {'name':'f','type':['null','E',{'type':'fixed','name':'F','namespace':'','size':2}]}\
        ],'z':100.0,'aliases':['x.Old','Older']}";
    assert_eq!(schema.text(), quote(stored));
    assert_eq!(schema.record_name(&[]).as_deref(), Some("a.R"));
}

#[test]
fn normalizing_orders_properties_and_aliases() {
    let field = |rest: &str| avro(&record(&format!("{{'name':'f',{rest}}}")));
    let one = field("'type':'float','default':1,'b':{'y':1,'x':2},'a':0,'aliases':['q','p']");
    let other = field("'type':'float','default':1.0,'a':0,'b':{'x':2,'y':1},'aliases':['p','q']");
    assert_ne!(one.text(), other.text());
    assert_eq!(one.normalized(), other.normalized());
    let decimal = avro("{'type':'bytes','a':1,'scale':2,'precision':4,'logicalType':'decimal'}");
    let normalized = "{'type':'bytes','logicalType':'decimal','precision':4,'scale':2,'a':1}";
    assert_eq!(decimal.normalized(), quote(normalized));
}

#[test]
fn mistakes_are_named() {
    for (fields, message) in [
        ("{'name':'a','type':'Missing'}", "the type \"Missing\" is neither defined"),
        ("{'name':'a'}", "record R: field a: \"type\" is missing"),
        ("{'name':'a','type':'int'},{'name':'a','type':'int'}", "two fields are named \"a\""),
        ("{'name':'a','type':['int','int']}", "a union contains \"int\" twice"),
        ("{'name':'a','type':{'type':'fixed','name':'R','size':1}}", "two different definitions"),
        ("{'name':'a','type':'R','default':{}}", "field a: the default {} is not a valid R"),
    ] {
        let found = refusal(Format::Avro, &quote(&record(fields)));
        assert!(found.contains(message), "{found}");
    }
}

#[test]
fn only_new_schemas_need_valid_names_and_defaults() {
    for field in ["{'name':'a-b','type':'int'}", "{'name':'a','type':'string','default':null}"] {
        let text = quote(&record(field));
        assert!(Schema::parse(Format::Avro, &text, &[], Strictness::New).is_err());
        assert_eq!(
            Schema::parse(Format::Avro, &text, &[], Strictness::Stored).unwrap().text(),
            text
        );
    }
}

#[test]
fn a_name_means_an_enclosing_record_without_namespace_only_if_nothing_else() {
    let with = |more: &str| {
        let fields = format!("{{'name':'r','type':['null','R']}}{more}");
        let inner = format!("{{'type':'record','name':'n.I','fields':[{fields}]}}");
        avro(&record(&format!("{{'name':'i','type':{inner}}}")))
    };
    assert_eq!(with("").decode(&[], &[2, 0]).unwrap(), quote("{'i':{'r':{'i':{'r':null}}}}"));
    let later = with(",{'name':'e','type':{'type':'enum','name':'R','symbols':['A']}}");
    assert_eq!(later.decode(&[], &[2, 0, 0]).unwrap(), quote("{'i':{'r':'A','e':'A'}}"));
}

#[test]
fn referenced_types_stay_names_and_are_compared() {
    let with_id = |ty: &str| {
        let id = avro(&format!(
            "{{'type':'record','name':'b.Id','fields':[{{'name':'n','type':'{ty}'}}]}}"
        ));
        let text = quote(&record("{'name':'id','type':'b.Id'}"));
        let schema = Schema::parse(Format::Avro, &text, &[import("b.Id", id)], Strictness::New);
        assert_eq!(schema.as_ref().unwrap().text(), text);
        schema.unwrap()
    };
    assert_eq!(with_id("int").decode(&[], &[14]).unwrap(), quote("{'id':{'n':7}}"));
    assert_eq!(findings(&with_id("long"), &with_id("int")), [""; 0]);
    assert_eq!(findings(&with_id("int"), &with_id("long")), ["R.id.n TYPE_MISMATCH"]);
}

#[test]
fn incompatibilities_name_the_field_and_the_rule() {
    let inner = |name: &str, fields: &str| {
        format!("['null',{{'type':'record','name':{name},'fields':[{fields}]}}]")
    };
    let symbols = |rest: &str| format!("{{'type':'enum','name':'E','symbols':{rest}}}");
    let fixed = |size: u8| format!("{{'type':'fixed','name':'F','size':{size}}}");
    let new = "{'name':'n','type':'int'}";
    let cases: [(&str, &str, &str); 11] = [
        ("'double'", "['int','float']", ""),
        ("'bytes'", "'string'", ""),
        (
            "{'type':'array','items':'int'}",
            "{'type':'array','items':'long'}",
            "R.f[] TYPE_MISMATCH",
        ),
        ("['null','int']", "['null','string']", "R.f MISSING_UNION_BRANCH"),
        (&inner("'I'", new), &inner("'I'", ""), "R.f.n READER_FIELD_MISSING_DEFAULT_VALUE"),
        (&inner("'x.I'", ""), &inner("'y.I'", new), ""),
        (&inner("'J','aliases':['I']", ""), &inner("'I'", ""), ""),
        (&symbols("['A']"), &symbols("['A','B']"), "R.f MISSING_ENUM_SYMBOLS"),
        (&symbols("['A'],'default':'A'"), &symbols("['A','B']"), ""),
        (&fixed(1), &fixed(2), "R.f FIXED_SIZE_MISMATCH"),
        (&fixed(1), &fixed(1).replace("'F'", "'G'"), "R.f NAME_MISMATCH"),
    ];
    for (reader, writer, expected) in cases {
        let with = |ty| avro(&record(&format!("{{'name':'f','type':{ty}}}")));
        assert_eq!(
            findings(&with(reader), &with(writer)).join(", "),
            expected,
            "{reader} {writer}"
        );
    }
}

#[test]
fn values_are_decoded_as_they_were_encoded() {
    let decimal = "'logicalType':'decimal','precision':40,'scale':2";
    let cases: [(&str, &str, &[u8]); 15] = [
        ("'long'", "-9223372036854775808", &[255, 255, 255, 255, 255, 255, 255, 255, 255, 1]),
        ("'float'", "0.1", &0.1_f32.to_le_bytes()),
        ("'double'", "'-Infinity'", &f64::NEG_INFINITY.to_le_bytes()),
        ("'string'", "'é\\n'", &[6, 0xc3, 0xa9, 10]),
        ("'bytes'", "'a\\u00FF'", &[4, b'a', 255]),
        ("{'type':'map','values':'boolean'}", "{'k':true}", &[2, 2, b'k', 1, 0]),
        ("{'type':'array','items':['null','int']}", "[null,-1]", &[4, 0, 2, 1, 0]),
        ("['double','long']", "9007199254740993", &[2, 130, 128, 128, 128, 128, 128, 128, 32]),
        ("['float','double']", "0.1", &[&[2], &0.1_f64.to_le_bytes()[..]].concat()),
        ("['string',{'type':'enum','name':'E','symbols':['A','B']}]", "'B'", &[2, 2]),
        (&format!("{{'type':'bytes',{decimal}}}"), "1.28", &[4, 0, 128]),
        (&format!("{{'type':'bytes',{decimal}}}"), "-1.28", &[2, 128]),
        (&format!("{{'type':'bytes',{decimal}}}"), "0.00", &[2, 0]),
        (&format!("{{'type':'fixed','name':'F','size':3,{decimal}}}"), "-0.01", &[255; 3]),
        (&record("{'name':'next','type':['null','R']}"), "{'next':{'next':null}}", &[2, 0]),
    ];
    for (ty, json, bytes) in cases {
        let schema = avro(ty);
        assert_eq!(encode(&schema, json).as_deref(), Ok(bytes), "{ty}");
        assert_eq!(schema.validate(&[], bytes), Ok(()));
        assert_eq!(schema.decode(&[], bytes).unwrap(), quote(json));
    }
}

#[test]
fn the_encoder_takes_defaults_and_named_branches() {
    let schema = avro(&record(
        "{'name':'a','type':['null','int','long']},{'name':'b','type':'string','default':'x'}",
    ));
    assert_eq!(encode(&schema, "{'a':{'long':1}}").unwrap(), [4, 2, 2, b'x']);
    assert_eq!(encode(&schema, "{'b':'','a':1.0}").unwrap(), [2, 2, 0]);
}

#[test]
fn payload_errors_name_the_field() {
    let item = "{'type':'record','name':'I','fields':[{'name':'count','type':['null','int']}]}";
    let schema =
        avro(&record(&format!("{{'name':'items','type':{{'type':'array','items':{item}}}}}")));
    for (items, message) in [
        ("{'count':1},{'count':'2'}", "field items[1].count: expected null or int, found \"2\""),
        ("{'count':1e10}", "field items[0].count: expected an int (32 bits), found 1e10"),
        ("{}", "field items[0].count: missing, and the schema has no default"),
        ("{'count':1,'cost':2}", "field items[0].cost: the schema has no such field"),
    ] {
        assert_eq!(encode(&schema, &format!("{{'items':[{items}]}}")).unwrap_err(), message);
    }
    let cases: [(&[u8], &str); 4] = [
        (&[4, 0, 4], "field items[1].count: there is no union branch 2, only 2"),
        (&[2, 2], "field items[0].count: the data ends too early"),
        (&[1, 4, 0, 0], "field items: a block does not have the size that it states"),
        (&[0, 7, 7], "2 bytes are left after the value"),
    ];
    for (payload, message) in cases {
        assert_eq!(schema.validate(&[], payload).unwrap_err().to_string(), message);
    }
    assert_eq!(schema.decode(&[], &[1, 2, 0, 0]).unwrap(), quote("{'items':[{'count':null}]}"));
}

#[test]
fn a_small_payload_cannot_demand_much_work() {
    on_small_stack(|| {
        let nulls = avro("{'type':'array','items':'null'}");
        let error = nulls.validate(&[], &[254, 255, 255, 255, 255, 255, 255, 255, 127, 0]);
        assert_eq!(error.unwrap_err().message, "the payload has too many values for its size");

        let list = avro(&record("{'name':'next','type':['null','R']}"));
        let payload = |depth: usize| [vec![2; depth - 1], vec![0]].concat();
        let json = list.decode(&[], &payload(PAYLOAD_NESTING_MAX)).unwrap();
        assert_eq!(list.encode(&[], &json).unwrap(), payload(PAYLOAD_NESTING_MAX));
        assert!(list.validate(&[], &payload(PAYLOAD_NESTING_MAX + 1)).is_err());
    });
}

#[test]
fn a_union_of_like_records_keeps_its_branch_or_is_refused() {
    let event = |name: &str, more: &str| {
        format!("{{'type':'record','name':'{name}','fields':[{{'name':'n','type':'int'}}{more}]}}")
    };
    let noted = event("Noted", ",{'name':'note','type':'string','default':''}");
    let schema = avro(&format!("[{noted},{},{}]", event("Sent", ""), event("Lost", "")));
    let lost = [4, 14];
    let json = schema.decode_for_editing(&[], &lost).unwrap();
    assert_eq!(json, quote("{'Lost':{'n':7}}"));
    assert_eq!(schema.encode(&[], &json).unwrap(), lost);
    let error = encode(&schema, "{'n':7}").unwrap_err();
    assert!(error.contains("fits both Sent and Lost"), "{error}");
    let schema = avro(&format!("['null',{noted},{}]", event("Sent", "")));
    assert_eq!(encode(&schema, "{'n':7}"), Ok(vec![4, 14]), "the record without a default");
}

#[test]
fn a_comment_ends_at_a_lone_carriage_return() {
    assert_eq!(avro("{'type': // a number\r'int'}").text(), "\"int\"");
}
