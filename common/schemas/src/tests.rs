//! Tests of what the formats share: JSON, framing, imports and limits. Also helpers for the tests
//! of each format.

use super::limits::{COMPARISON_DEPTH_MAX, JSON_NESTING_MAX};
use super::*;

/// Lets tests write JSON with single quotes.
pub(super) fn quote(text: &str) -> String {
    text.replace('\'', "\"")
}

pub(super) fn schema(format: Format, text: &str) -> Schema {
    Schema::parse(format, text, &[], Strictness::New).unwrap_or_else(|e| panic!("{text}: {e}"))
}

pub(super) fn refusal(format: Format, text: &str) -> String {
    Schema::parse(format, text, &[], Strictness::New).expect_err(text).to_string()
}

pub(super) fn import(name: &str, schema: Schema) -> Import {
    Import { name: name.to_owned(), source: schema.source() }
}

/// Each incompatibility as `path RULE`.
pub(super) fn findings(reader: &Schema, writer: &Schema) -> Vec<String> {
    let found = reader.incompatibilities(writer, Policy::Strict);
    found.iter().map(|found| format!("{} {}", found.path, found.rule)).collect()
}

/// Runs a test with the stack that the limits promise to be enough.
pub(super) fn on_small_stack(test: fn()) {
    std::thread::Builder::new().stack_size(2 << 20).spawn(test).unwrap().join().unwrap();
}

#[test]
fn json_keeps_the_order_of_keys_and_the_text_of_numbers() {
    let text = "\u{feff} {\"z\": 18446744073709551615, \"a\": [1.50, -0, 1E+400],\r\n\"z\": null}";
    let json = Json::parse(text).unwrap();
    assert_eq!(json.to_string(), r#"{"z":null,"a":[1.50,-0,1E+400]}"#);
    let nested = Json::parse(r#"{"a":[],"b":{"c":[1]}}"#).unwrap();
    assert_eq!(
        nested.pretty(),
        "{\n  \"a\": [],\n  \"b\": {\n    \"c\": [\n      1\n    ]\n  }\n}"
    );
}

#[test]
fn json_strings_are_unescaped_and_escaped() {
    let json = Json::parse(r#""\ud83d\ude00 \u00e9\/\u001f\n""#).unwrap();
    assert_eq!(json.as_str(), Some("😀 é/\u{1f}\n"));
    assert_eq!(json.to_string(), r#""😀 é/\u001F\n""#);
}

#[test]
fn bad_json_is_refused_with_its_place() {
    let error = Json::parse("{\n \"é\": tru}").unwrap_err();
    assert_eq!(error.to_string(), "expected a value at line 2, column 7");
    for text in
        ["", "[1,]", "{,}", "01", "1.", "\"\\ud83d\"", "\"\\u+123\"", "\"a\nb\"", "1 2", "//\n1"]
    {
        assert!(Json::parse(text).is_err(), "{text}");
    }
}

#[test]
fn frames_are_read_as_they_are_written() {
    let prefix = write_frame(SchemaId::Id(258), Format::Protobuf, &[1, 0]);
    assert_eq!(prefix, [0, 0, 0, 1, 2, 4, 2, 0]);
    let value = [&prefix[..], b"payload"].concat();
    let framed = Framed::read(None, &value).unwrap();
    let frame = framed.split(Format::Protobuf).unwrap();
    assert_eq!(
        (framed.id, frame.path, frame.payload),
        (SchemaId::Id(258), vec![1, 0], &b"payload"[..])
    );
    assert_eq!(framed.split(Format::Avro).unwrap().payload, &value[5..]);
    assert_eq!(write_frame(SchemaId::Id(1), Format::Protobuf, &[0]), [0, 0, 0, 0, 1, 0]);
    assert_eq!(write_frame(SchemaId::Id(1), Format::Json, &[3]), [0, 0, 0, 0, 1]);
}

#[test]
fn a_header_names_the_schema_of_a_bare_payload() {
    let guid = SchemaId::Guid(std::array::from_fn(|index| index as u8 * 17));
    assert_eq!(guid.to_string(), "00112233-4455-6677-8899-aabbccddeeff");
    let header = write_frame(guid, Format::Protobuf, &[2]);
    let framed = Framed::read(Some(&header), b"\0bare").unwrap();
    let frame = framed.split(Format::Protobuf).unwrap();
    assert_eq!((framed.id, frame.path, frame.payload), (guid, vec![2], &b"\0bare"[..]));
}

#[test]
fn bad_frames_are_refused() {
    let error = |header, data| Framed::read(header, data).unwrap_err().to_string();
    assert_eq!(error(None, b"{}"), "no schema ID: the data begins with the byte 0x7b, not 0 or 1");
    assert_eq!(error(None, b"\0\0\0"), "no schema ID: the data is too short");
    assert_eq!(error(Some(b""), b"\0\0\0\0\0"), "no schema ID: the schema header is empty");
    for path in [&[][..], &[1], &[2], &[2, 1], &[0xfe, 0xff, 0xff, 0xff, 0x0f]] {
        let value = [&[0, 0, 0, 0, 1], path].concat();
        assert!(Framed::read(None, &value).unwrap().split(Format::Protobuf).is_err(), "{path:?}");
    }
}

#[test]
fn formats_do_not_mix() {
    let (avro, json) = (schema(Format::Avro, "\"int\""), schema(Format::Json, "{}"));
    assert_eq!(findings(&json, &avro), ["schemaType SCHEMA_TYPE_CHANGED"]);
    let error = Schema::parse(Format::Json, "{}", &[import("a", avro)], Strictness::New);
    assert_eq!(error.unwrap_err().to_string(), "the reference \"a\" is AVRO, not JSON");
}

#[test]
fn size_and_chains_of_references_are_limited() {
    let large = format!("{{\"title\":\"{}\"}}", "x".repeat(SCHEMA_BYTES_MAX));
    let parse = |strictness| Schema::parse(Format::Json, &large, &[], strictness).map(drop);
    assert!(matches!(parse(Strictness::New), Err(SchemaError::TooLarge(_))));
    assert_eq!(parse(Strictness::Stored), Ok(()));

    let mut last = schema(Format::Json, "{}");
    for depth in 1..=IMPORT_DEPTH_MAX + 1 {
        let imports = ["a", "b"].map(|name| import(&format!("{name}{depth}"), last.clone()));
        match Schema::parse(Format::Json, "{}", &imports, Strictness::New) {
            Ok(next) => last = next,
            Err(error) => return assert_eq!(depth, IMPORT_DEPTH_MAX + 1, "{error}"),
        }
    }
    panic!("no limit");
}

#[test]
fn the_deepest_schemas_fit_the_stack() {
    on_small_stack(|| {
        for format in [Format::Avro, Format::Json] {
            let nested = |depth: usize| {
                let open = r#"{"type":"array","items":"#.repeat(depth - 1);
                format!("{open}{{\"type\":\"string\"}}{}", "}".repeat(depth - 1))
            };
            let deepest = schema(format, &nested(JSON_NESTING_MAX));
            assert_eq!(findings(&deepest, &deepest), [""; 0]);
            assert!(deepest.normalized().len() < deepest.pretty().len());
            let deeper = Schema::parse(format, &nested(JSON_NESTING_MAX + 1), &[], Strictness::New);
            assert!(matches!(deeper, Err(SchemaError::TooLarge(_))));
        }
    });
}

#[test]
fn a_comparison_stops_at_its_depth() {
    on_small_stack(|| {
        let chain = |length: usize| {
            let link = r##""d@":{"oneOf":[{"properties":{"p":{"$ref":"#/$defs/d^"}}},true]},"##;
            let link =
                |i: usize| link.replace('@', &i.to_string()).replace('^', &(i + 1).to_string());
            let links: String = (0..length).map(link).collect();
            let text = format!(r##"{{"$ref":"#/$defs/d0","$defs":{{{links}"d{length}":true}}}}"##);
            schema(Format::Json, &text)
        };
        let short = chain(COMPARISON_DEPTH_MAX / 2 - 1);
        assert_eq!(findings(&short, &short), [""; 0]);
        let long = chain(COMPARISON_DEPTH_MAX);
        assert_eq!(findings(&long, &long), ["# TOO_COMPLEX"]);
    });
}

#[test]
fn a_referrer_does_not_keep_the_parsed_form_of_its_imports() {
    let base = schema(Format::Avro, r#"{"type":"fixed","name":"F","size":1}"#);
    let parsed = Arc::downgrade(&base.0);
    let referrer = Schema::parse(Format::Avro, r#"["F"]"#, &[import("F", base)], Strictness::New);
    assert!(parsed.upgrade().is_none());
    assert_eq!(referrer.unwrap().decode(&[], b"\0a").unwrap(), r#""a""#);
}

#[test]
fn many_imports_with_long_paths_are_refused() {
    let empty = schema(Format::Protobuf, "syntax = \"proto3\";");
    let imports: Vec<_> = (0..400).map(|n| import(&format!("{n:0500}"), empty.clone())).collect();
    let lines: Vec<_> = imports.iter().map(|it| format!("import \"{}\";", it.name)).collect();
    let parsed = Schema::parse(Format::Protobuf, &lines.concat(), &imports, Strictness::New);
    assert!(parsed.unwrap_err().to_string().contains("long paths"));
}

#[test]
fn a_json_payload_that_would_fill_the_memory_is_not_parsed() {
    let objects = format!("[{}0]", "{},".repeat(400_000));
    let error = schema(Format::Json, "{}").decode(&[], objects.as_bytes()).unwrap_err();
    assert!(error.message.contains("too many JSON values"), "{error}");
    let text = br#""{[\":,\\""#;
    assert_eq!(tree_bytes(text), text.len());
}

#[test]
fn decoding_gives_up_before_it_takes_far_more_memory_than_its_limit() {
    let parse = |format, text| Schema::parse(format, text, &[], Strictness::New).unwrap();
    let protobuf = parse(Format::Protobuf, "message M { optional string s = 1; }");
    let (avro, json) = (parse(Format::Avro, r#""string""#), parse(Format::Json, "{}"));
    let zeros = |head: &[u8]| [head, &[0; 1024]].concat();
    for (schema, payload, reason) in [
        // Only the last value is printed, but all are held.
        (&protobuf, [10, 0].repeat(1000), "too many values"),
        (&protobuf, zeros(&[10, 0x80, 0x08]), "more than 4096 bytes"),
        (&avro, zeros(&[0x80, 0x10]), "more than 4096 bytes"),
        (&json, format!("[{}{{}}]", "{},".repeat(500)).into_bytes(), "too many JSON values"),
    ] {
        assert!(schema.decode(&[], &payload).is_ok());
        let error = schema.decode_within(&[], &payload, 4096).unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
}
