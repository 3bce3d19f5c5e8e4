//! Reads the framing of a record, then checks, decodes and encodes its payload. What is encoded
//! must be valid, and what is decoded must be JSON that can be encoded.
//!
//! The first byte is the format: `a`, `p` or `j`. The second says what follows: `r` a record with a
//! prefix, `h` a header and a payload, `e` JSON and edits to its encoding. A line break separates
//! two parts.
#![no_main]

use std::sync::LazyLock;

use libfuzzer_sys::fuzz_target;
use ottla_schemas::{
    Format, Framed, Json, PayloadError, Schema, Strictness, write_frame,
};

const AVRO: &str = r#"{"type": "record", "name": "Node", "fields": [
    {"name": "next", "type": ["null", "Node", {"type": "map", "values": "Node"}], "default": null},
    {"name": "items", "default": [], "type": {"type": "array", "items": [
        "null", "boolean", "int", "long", "float", "double", "string", "bytes",
        {"type": "enum", "name": "Color", "symbols": ["RED", "GREEN"]},
        {"type": "fixed", "name": "Pair", "size": 2},
        {"type": "array", "items": "null"}]}},
    {"name": "price", "default": "\u0000",
     "type": {"type": "bytes", "logicalType": "decimal", "precision": 1000, "scale": 2}}]}"#;

const PROTOBUF: &str = r#"
    import "google/protobuf/duration.proto"; import "google/protobuf/struct.proto";
    import "google/protobuf/timestamp.proto"; import "google/protobuf/wrappers.proto";
    message Node {
        optional Node next = 1; repeated sint32 small = 2 [packed = true]; repeated fixed64 big = 3;
        map<int64, Node> nodes = 4; map<bool, Color> colors = 5; optional bytes raw = 6;
        oneof choice { string text = 7; float ratio = 8; double mass = 9; }
        repeated group Part = 10 { required uint64 id = 1; }
        optional google.protobuf.Timestamp at = 11; optional google.protobuf.Duration took = 12;
        optional google.protobuf.Value any = 13; optional google.protobuf.Int32Value count = 14;
        enum Color { RED = 0; GREEN = -1; }
    }"#;

const JSON: &str = r##"{"properties": {"next": {"$ref": "#"}, "n": {"type": "integer"}}}"##;

static SCHEMAS: LazyLock<[Schema; 3]> = LazyLock::new(|| {
    [(Format::Avro, AVRO), (Format::Protobuf, PROTOBUF), (Format::Json, JSON)]
        .map(|(format, text)| Schema::parse(format, text, &[], Strictness::New).expect("a schema"))
});

fn check_payload(schema: &Schema, path: &[u32], payload: &[u8]) {
    let is_valid = schema.validate(path, payload).is_ok();
    let Ok(json) = schema.decode(path, payload) else { return };
    Json::parse(&json).expect("a decoded payload is JSON");
    if schema.format() == Format::Json {
        return;
    }
    assert!(is_valid, "only a valid payload is decoded");
    let again = schema.encode(path, &json).and_then(|again| schema.validate(path, &again));
    if let Err(error) = again {
        assert!(is_limit(&error), "{error}\n{json}");
    }
}

/// Whether the error is about a limit that only one direction has, such as the precision of a
/// decimal, or one that depends on how a value is written.
fn is_limit(error: &PayloadError) -> bool {
    ["a decimal", "too many values", "too ambiguous", "nested more than"]
        .iter()
        .any(|words| error.message.contains(words))
}

fn check_record(schema: &Schema, header: Option<&[u8]>, data: &[u8]) {
    let Ok(framed) = Framed::read(header, data) else { return };
    let Ok(frame) = framed.split(schema.format()) else { return };
    let written = write_frame(framed.id, schema.format(), &frame.path);
    assert_eq!(Framed::read(Some(&written), &[]).expect("our own frame").id, framed.id);
    schema.record_name(&frame.path);
    check_payload(schema, &frame.path, frame.payload);
}

fuzz_target!(|data: &[u8]| {
    let [format, mode, data @ ..] = data else { return };
    let Some(index) = b"apj".iter().position(|letter| letter == format) else { return };
    let schema = &SCHEMAS[index];
    let mut parts = data.splitn(2, |byte| *byte == b'\n');
    let [first, second] = [(); 2].map(|()| parts.next().unwrap_or_default());
    match mode {
        b'r' => check_record(schema, None, data),
        b'h' => check_record(schema, Some(first), second),
        b'e' => {
            let Ok(mut payload) = schema.encode(&[], &String::from_utf8_lossy(first)) else {
                return;
            };
            if let Err(error) = schema.decode(&[], &payload) {
                assert!(is_limit(&error), "{error}");
            }
            for edit in second.chunks_exact(2) {
                if let Some(byte) = payload.get_mut(usize::from(edit[0])) {
                    *byte = edit[1];
                }
            }
            check_payload(schema, &[], &payload);
        }
        _ => {}
    }
});
