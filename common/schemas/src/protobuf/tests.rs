//! Tests of Protobuf.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost_reflect::prost::Message;
use prost_reflect::prost_types::FileDescriptorProto;

use crate::limits::PAYLOAD_NESTING_MAX;
use crate::tests::{findings, import, on_small_stack, refusal, schema};
use crate::{Format, Import, Schema, SchemaError, Strictness};

fn proto3(declarations: &str) -> Schema {
    schema(Format::Protobuf, &format!("syntax = 'proto3'; {declarations}"))
}

fn with_imports(text: &str, imports: &[Import]) -> Schema {
    Schema::parse(Format::Protobuf, text, imports, Strictness::New).unwrap()
}

fn encode(schema: &Schema, json: &str) -> Result<Vec<u8>, String> {
    schema.encode(&[], &json.replace('\'', "\"")).map_err(|error| error.to_string())
}

const ORDER: &str = r#"syntax = "proto3";
package shop;

import "google/protobuf/timestamp.proto";
import "confluent/meta.proto";

option java_package = "com.shop";

message Order {
  reserved 9 to 11;

  map<string, Item> items = 2;
  optional string note = 1 [(confluent.field_meta) = {
    doc: "é",
    tags: [
      "PII",
      "X"
    ]
  }];
  google.protobuf.Timestamp at = 5 [
    deprecated = true,
    json_name = "time"
  ];

  oneof payer {
    int64 account = 3;
    State state = 4;
  }

  message Item {}
}
enum State {
  NEW = 0;
}

service Orders {
  rpc Watch (Order) returns (stream Order);
}
"#;

#[test]
fn the_stored_text_has_confluents_layout() {
    let written = proto3(
        "// A comment.\r\n package shop; option java_package = 'com.shop';
         import 'google/protobuf/timestamp.proto'; import 'confluent/meta.proto';
         service Orders { rpc Watch(Order) returns (stream Order) {} }
         enum State { NEW = 0; }
         message Order {
           oneof payer { int64 account = 3; State state = 4; }
           map<string,Item> items = 2; message Item {} reserved 9 to 11;
           optional string note = 1 [(confluent.field_meta) = {doc: 'é' tags: ['PII', 'X']}];
           google.protobuf.Timestamp at = 5 [json_name = 'time', deprecated = true];
         }",
    );
    assert_eq!(written.text(), ORDER);
    assert_eq!(schema(Format::Protobuf, ORDER).text(), ORDER);
}

#[test]
fn a_descriptor_is_the_same_schema_as_its_text() {
    let proto2 = "package p; import 'google/protobuf/descriptor.proto';
        extend google.protobuf.MessageOptions { repeated sint32 marks = 5000; }
        message M { option (p.marks) = -1; option (p.marks) = 2; extensions 100 to max;
          required bytes b = 1 [default = '\\001\"']; optional double d = 2 [default = 1e300];
          repeated group G = 3 { optional E e = 1 [default = B]; }
          repeated int32 n = 4 [packed = true];
          enum E { option allow_alias = true; B = 1; A = 0; C = 0; } }";
    for text in [ORDER, proto2] {
        let original = schema(Format::Protobuf, text);
        let copy = schema(Format::Protobuf, &original.serialized().unwrap());
        assert_eq!(copy.normalized(), original.normalized());
        assert_eq!(schema(Format::Protobuf, &copy.normalized()).text(), copy.normalized());
        assert_eq!(schema(Format::Protobuf, original.text()).text(), original.text());
        assert_eq!(findings(&copy, &original), [""; 0]);
    }
}

#[test]
fn normalizing_resolves_names_and_sorts_all_but_messages() {
    let schema = proto3(
        "package p; import 'confluent/meta.proto';
         message B { A a = 2 [(confluent.field_meta).tags = 'x']; map<int32, A> m = 1; }
         message A {}",
    );
    let expected = "syntax = \"proto3\";\npackage p;\n\nimport \"confluent/meta.proto\";\n\n\
        message B {\n  map<int32, .p.A> m = 1;\n  .p.A a = 2 [(confluent.field_meta) = {\n    \
        tags: \"x\"\n  }];\n}\nmessage A {}\n";
    assert_eq!(schema.normalized(), expected);
}

#[test]
fn normalizing_writes_the_names_of_options_in_full() {
    let with = |option: &str| {
        let text = format!(
            "package a.b; import 'google/protobuf/descriptor.proto';
             extend google.protobuf.FieldOptions {{ bool masked = 50001; }}
             message M {{ message N {{ string s = 1 [({option}) = true, (unknown) = 1]; }} }}"
        );
        proto3(&text).normalized()
    };
    let full = with("a.b.masked");
    assert!(full.contains("(a.b.masked) = true") && full.contains("(unknown) = 1"), "{full}");
    for option in ["masked", "b.masked", ".a.b.masked"] {
        assert_eq!(with(option), full, "{option}");
    }
}

#[test]
fn a_comment_ends_with_its_line_on_every_system() {
    let text = "message A {} // the first\nmessage B {}\n";
    for end in ["\r", "\r\n"] {
        assert_eq!(proto3(&text.replace('\n', end)).text(), proto3(text).text(), "{end:?}");
    }
}

#[test]
fn message_indexes_count_only_messages_that_the_text_shows() {
    let text = proto3(
        "package p; enum E { Z = 0; } message A {} message B { map<bool, A> m = 1; message C {} }",
    );
    assert_eq!(text.record_name(&[]).as_deref(), Some("p.A"));
    assert_eq!(text.record_name(&[1, 0]).as_deref(), Some("p.B.C"));
    assert_eq!(text.record_name(&[2]), None);
    for name in ["p.B.C", "B.C", "C"] {
        assert_eq!(text.message_path(name), Some(vec![1, 0]));
    }
    // A client that sends a descriptor counts the entries of maps, wherever its compiler put them.
    let bytes = BASE64_STANDARD.decode(text.serialized().unwrap()).unwrap();
    let mut file = FileDescriptorProto::decode(&bytes[..]).unwrap();
    file.message_type[1].nested_type.reverse();
    let sent = schema(Format::Protobuf, &BASE64_STANDARD.encode(file.encode_to_vec()));
    let stored = schema(Format::Protobuf, sent.text());
    assert_eq!(stored.record_name(&[1, 1]).as_deref(), Some("p.B.C"));
    assert_eq!(stored.decode(&[1], &[10, 2, 8, 1]).unwrap(), r#"{"m":{"true":{}}}"#);
}

#[test]
fn built_in_files_need_no_reference() {
    let types = "calendar_period color date datetime dayofweek decimal expr fraction interval \
        latlng localized_text money month phone_number postal_address quaternion timeofday";
    let imports: String =
        types.split(' ').map(|t| format!("import 'google/type/{t}.proto';")).collect();
    let schema = proto3(&format!(
        "{imports} import 'confluent/type/decimal.proto'; import 'confluent/type/variant.proto';
         message M {{ google.type.Date date = 1; confluent.type.Decimal amount = 2; }}"
    ));
    assert_eq!(
        encode(&schema, "{'date':{'day':3},'amount':{'scale':2}}").unwrap(),
        [10, 2, 24, 3, 18, 2, 24, 2]
    );
}

#[test]
fn redpandas_built_in_files_need_no_reference() {
    let schema = proto3(
        "import 'confluent/types/decimal.proto'; import 'buf/validate/validate.proto';
         message M { confluent.type.Decimal amount = 1 [(buf.validate.field).required = true]; }",
    );
    assert_eq!(encode(&schema, "{'amount':{'scale':2}}").unwrap(), [10, 2, 24, 2]);
    assert!(schema.text().contains("(buf.validate.field).required = true"));
    let own_rule = "syntax = 'proto2'; import 'buf/validate/validate.proto';
        extend buf.validate.StringRules { optional bool is_code = 1001; }
        message M { optional string code = 1; }";
    assert!(with_imports(own_rule, &[]).text().contains("is_code"));
}

#[test]
fn imports_are_linked_compared_and_kept_in_descriptors() {
    let with_id = |ty: &str| {
        let id = import("a/id.proto", proto3(&format!("package a; message Id {{ {ty} n = 1; }}")));
        let all = with_imports("syntax = 'proto3'; import public 'a/id.proto';", &[id]);
        let imports = [import("all.proto", all)];
        let text = "syntax = 'proto3'; import 'all.proto'; message M { a.Id id = 1; }";
        with_imports(&with_imports(text, &imports).serialized().unwrap(), &imports)
    };
    assert!(with_id("bool").text().contains("\nimport \"all.proto\";\n\nmessage M {\n  .a.Id id"));
    assert_eq!(findings(&with_id("int64"), &with_id("int32")), [""; 0]);
    assert_eq!(
        findings(&with_id("string"), &with_id("int32")),
        ["M.id.n FIELD_SCALAR_KIND_CHANGED"]
    );
}

#[test]
fn undeclared_options_are_kept_in_the_text() {
    let schema = proto3("option java_package = 'j'; message M { option (mine).x = -1.5; }");
    assert!(schema.text().contains("option (mine).x = -1.5;"));
    let bytes = BASE64_STANDARD.decode(schema.serialized().unwrap()).unwrap();
    let file = FileDescriptorProto::decode(&bytes[..]).unwrap();
    assert_eq!((file.name(), file.options.as_ref().unwrap().java_package()), ("default", "j"));
}

#[test]
fn mistakes_are_named() {
    for (text, message) in [
        ("syntax = 'proto3';\nmessage M { int32 a = ; }", "line 2:23: expected"),
        ("message M { optional Missing a = 1; }", "'Missing' is not defined"),
        ("import 'other.proto';", "the import \"other.proto\" has no reference"),
        ("edition = '2023';", "editions are not supported"),
        ("message M { option map_entry = true; }", "the map entry \"M\" needs"),
        ("message M { reserved 1 to 5, 5; }", "\"M\" has the number 5 in two ranges"),
        ("nonsense", "neither Protobuf text nor"),
    ] {
        let found = refusal(Format::Protobuf, text);
        assert!(found.contains(message), "{found}");
    }
}

#[test]
fn schemas_that_would_exhaust_the_libraries_are_refused() {
    on_small_stack(|| {
        let ranges: String = (2..100).map(|number| format!(", {number}")).collect();
        for text in [
            format!("option (a) = {{{} {}}};", "a {".repeat(5000), "}".repeat(5000)),
            format!("option (a){} = 1;", ".a".repeat(100)),
            format!("package {}a;", "a . ".repeat(1000)),
            format!("message M {{ extensions 1 {ranges} [(a) = 1]; }}"),
            ";".repeat(100_000),
        ] {
            let parsed = Schema::parse(Format::Protobuf, &text, &[], Strictness::Stored);
            assert!(matches!(parsed, Err(SchemaError::TooLarge(_))), "{parsed:?}");
        }
        let nested = proto3(&format!("{}{}", "message M {".repeat(31), "}".repeat(31)));
        assert_eq!(schema(Format::Protobuf, &nested.serialized().unwrap()).text(), nested.text());
        let own_options = "package google.protobuf; option java_package = 1;
            message FileOptions { optional int32 java_package = 1; }";
        assert!(schema(Format::Protobuf, own_options).serialized().is_some());
    });
}

#[test]
fn incompatibilities_name_the_field_and_the_rule() {
    let pair = "oneof o { int32 a = 1; int32 b = 2; }";
    for (reader, writer, expected) in [
        ("optional uint64 renamed = 1; optional bytes c = 3;", "optional bool a = 1;", ""),
        ("optional sint32 a = 1;", "optional int32 a = 1;", "M.a FIELD_SCALAR_KIND_CHANGED"),
        ("optional M a = 1;", "optional bytes a = 1;", "M.a FIELD_KIND_CHANGED"),
        ("map<bool, M> a = 1;", "repeated M a = 1;", "M.a FIELD_KIND_CHANGED"),
        ("map<bool, M> b = 1;", "map<int32, M> a = 1;", ""),
        ("optional N a = 1; message N {}", "optional M a = 1;", "M.a FIELD_NAMED_TYPE_CHANGED"),
        ("", "message N {} enum E { A = 0; }", "M.N MESSAGE_REMOVED"),
        ("repeated int32 a = 1;", "optional int32 a = 1;", "M.a FIELD_NUMERIC_LABEL_CHANGED"),
        ("repeated string a = 1;", "optional string a = 1;", ""),
        ("required int32 a = 1;", "", "M.a REQUIRED_FIELD_ADDED"),
        ("", "required int32 a = 1;", "M.a REQUIRED_FIELD_REMOVED"),
        ("oneof o { int32 a = 1; }", pair, "M.b ONEOF_FIELD_REMOVED"),
        ("", pair, ""),
        (pair, "optional int32 a = 1;", ""),
        (pair, "optional int32 a = 1; optional int32 b = 2;", "M.b MULTIPLE_FIELDS_MOVED_TO_ONEOF"),
        (
            pair,
            "oneof o { int32 a = 1; } optional int32 b = 2;",
            "M.b FIELD_MOVED_TO_EXISTING_ONEOF",
        ),
    ] {
        let with = |body| schema(Format::Protobuf, &format!("message M {{ {body} }}"));
        assert_eq!(
            findings(&with(reader), &with(writer)).join(", "),
            expected,
            "{reader} {writer}"
        );
    }
    assert_eq!(findings(&proto3("package a;"), &proto3("")), ["package PACKAGE_CHANGED"]);
}

#[test]
fn values_are_decoded_as_they_were_encoded() {
    let max = [8, 255, 255, 255, 255, 255, 255, 255, 255, 255, 1];
    let cases: [(&str, &str, &[u8]); 17] = [
        ("uint64", "18446744073709551615", &max),
        ("int32", "-1", &max),
        ("sint64", "-2", &[8, 3]),
        ("sfixed32", "-2", &[13, 254, 255, 255, 255]),
        ("float", "'NaN'", &[13, 0, 0, 192, 127]),
        ("string", "''", &[]),
        ("optional bool", "false", &[8, 0]),
        ("bytes", "'/w=='", &[10, 1, 255]),
        ("E", "'B'", &[8, 1]),
        ("E", "7", &[8, 7]),
        ("repeated int32", "[1,0]", &[10, 2, 1, 0]),
        ("repeated string", "['a','']", &[10, 1, b'a', 10, 0]),
        ("map<int32, E>", "{'5':'A'}", &[10, 4, 8, 5, 16, 0]),
        ("google.protobuf.Timestamp", "'1970-01-01T00:01:00Z'", &[10, 2, 8, 60]),
        ("google.protobuf.Duration", "'2s'", &[10, 2, 8, 2]),
        ("google.protobuf.Int64Value", "0", &[10, 0]),
        ("google.protobuf.Value", "[null,{}]", &[10, 10, 50, 8, 10, 2, 8, 0, 10, 2, 42, 0]),
    ];
    let files = ["timestamp", "duration", "wrappers", "struct"];
    let imports = files.map(|file| format!("import 'google/protobuf/{file}.proto';")).concat();
    for (ty, value, bytes) in cases {
        let schema =
            proto3(&format!("{imports} message M {{ {ty} f = 1; }} enum E {{ A = 0; B = 1; }}"));
        let json = format!("{{\"f\":{}}}", value.replace('\'', "\""));
        assert_eq!(encode(&schema, &json).as_deref(), Ok(bytes), "{ty}");
        assert_eq!(schema.decode(&[], bytes).unwrap(), json);
    }
}

#[test]
fn the_decoder_merges_as_protobuf_does() {
    let schema =
        proto3("message M { repeated int32 n = 1; M m = 2; oneof o { bool a = 3; bool b = 4; } }");
    let payload = [32, 1, 8, 1, 18, 2, 8, 5, 10, 1, 2, 18, 2, 8, 6, 24, 0, 72, 9];
    assert_eq!(schema.decode(&[], &payload).unwrap(), r#"{"n":[1,2],"m":{"n":[5,6]},"a":false}"#);
}

#[test]
fn payload_errors_name_the_field() {
    let schema = schema(
        Format::Protobuf,
        "message M { repeated group Item = 1 { required string sku_id = 1; }
         oneof o { uint32 a = 2; uint32 b = 3; } }",
    );
    assert_eq!(
        encode(&schema, "{'item':[{'skuId':'x'}],'a':'1'}").unwrap(),
        [11, 10, 1, b'x', 12, 16, 1]
    );
    for (json, message) in [
        ("{'item':[{}]}", "field item[0].sku_id: required, but missing"),
        ("{'a':-1}", "field a: expected a value of type uint32, found -1"),
        ("{'a':1,'b':2}", "field b: a of the same oneof is set"),
        ("{'c':1}", "field c: the schema has no such field"),
    ] {
        assert_eq!(encode(&schema, json).unwrap_err(), message);
    }
    let cases: [(&[u8], &str); 5] = [
        (&[11, 12], "field item.sku_id: required, but missing"),
        (&[11, 10, 1, 255, 12], "field item.sku_id: the text is not UTF-8"),
        (&[18, 0], "field a: the wire type is 2, but uint32 has 0"),
        (&[16], "field a: the data ends too early"),
        (&[0], "0 is not a valid Protobuf tag"),
    ];
    for (payload, message) in cases {
        assert_eq!(schema.validate(&[], payload).unwrap_err().to_string(), message);
    }
    assert_eq!(schema.validate(&[4], &[]).unwrap_err().message, "the schema has no message at [4]");
}

#[test]
fn the_nesting_of_payloads_is_limited() {
    on_small_stack(|| {
        let schema = proto3("message M { M m = 1; }");
        let json = |depth| format!("{}{{}}{}", "{\"m\":".repeat(depth), "}".repeat(depth));
        let deepest = encode(&schema, &json(PAYLOAD_NESTING_MAX - 1)).unwrap();
        assert_eq!(schema.decode(&[], &deepest).unwrap(), json(PAYLOAD_NESTING_MAX - 1));
        assert!(encode(&schema, &json(PAYLOAD_NESTING_MAX)).is_err());
        let mut deeper = vec![10];
        crate::binary::write_varint(&mut deeper, deepest.len() as u64);
        assert!(schema.validate(&[], &[deeper, deepest].concat()).is_err());
        assert!(schema.validate(&[], &[19; 100_000]).is_err());
    });
}
