//! What filters match, and which ones are refused.

use ottla_protocol::record_batch::RecordBatch;
use ottla_protocol::records::{BatchBuilder, BatchOptions, RecordHeader, RecordLimits};

use super::*;
use crate::framing::Part;

const ORDER: &str = r#"{"id": 9007199254740993, "total": 120.50, "paid": true, "note": null,
    "city": "M\u00fcnchen \ud83d\ude00", "url": "http:\/\/shop\/api/v1", "code": "007",
    "at": "2026-03-01", "geo.lat": -5, "count": "12",
    "items": [{"sku": "A1", "tags": ["new", "red"]}, {"sku": "B2", "tags": []}]}"#;

fn try_parse(text: &str) -> Result<Filter, FilterError> {
    Filter::parse(text, &mut |time| time.parse().map_err(|_| "not a time".to_owned()))
}

fn parse(text: &str) -> Filter {
    try_parse(text).unwrap_or_else(|error| panic!("{text}: {error}"))
}

/// The verdict on a record at offset 7 of partition 3, with timestamp 1000.
fn verdict(filter: &str, value: Option<&[u8]>, content: Content) -> Verdict {
    let headers = [RecordHeader::new("trace", "abc"), RecordHeader::new("x y", "5")];
    let mut contents = Contents::default();
    contents.set(Part::Value, content);
    judge(&parse(filter), b"user:42", value, &headers, &contents)
}

fn judge(
    filter: &Filter,
    key: &[u8],
    value: Option<&[u8]>,
    headers: &[RecordHeader],
    contents: &Contents,
) -> Verdict {
    let mut builder = BatchBuilder::new(BatchOptions { base_offset: 7, ..BatchOptions::default() });
    builder.append(1000, Some(key), value, headers).unwrap();
    let batch = RecordBatch::parse_one(builder.build().unwrap()).unwrap();
    let buffer = batch.record_buffer(RecordLimits::default()).unwrap();
    let record = buffer.views().next().unwrap().unwrap();
    Matcher::new(filter, 3).verdict(&record, contents)
}

fn matches(filter: &str, value: &str) -> bool {
    verdict(filter, Some(value.as_bytes()), Content::Bytes) == Verdict::Yes
}

#[test]
fn conditions_that_hold() {
    let filters = r#"
        a1 | "SKU": | “b2” | MÜNCHEN | 😀 | http://shop/api | /api/v1 | -5 | USER | abc | trace
        /[AB]\d/ | /n \xf0/ | key:user:42 | Key=user:42 | key:user* | key~ER:4 | key:/^u.*2$/
        key:* | value~red | value:* | header.trace:abc | header.trace:* | header."x y">4
        value.id:9007199254740993 | value.id>9007199254740992 | value.total:120.5 | value.total>100
        value.total<=120.5 | value.paid:true | value.note:null | value.city:"München 😀"
        value.code:007 | value.at>=2026-02 | value.geo.lat<0 | value.count>9 | value.items.sku:B2
        value.items[0].tags:red | value.items.1.sku:B2 | value.items~a1 | value.items.tags:*
        partition:3 | partition:1,3 | offset:7 | offset>=7 offset<8 | since:1000 until:1001
        -blue | NOT blue | value.paid!=false | blue OR red | a1 AND b2 | (blue OR red) -(a1 blue)
        blue a1 OR b2"#;
    for filter in filters.split(['|', '\n']) {
        assert!(matches(filter, ORDER), "{filter}");
    }
}

#[test]
fn conditions_that_do_not_hold() {
    let filters = r#"blue | a1 blue | -a1 | key:user | key:USER:42 | key:null | key:"user*"
        value:null | header.trace:ab | header.other:* | value.id:9007199254740992 | value.code:7
        value.total>120.5 | value.note:* | value.missing:null | value.sku:A1 | value.city>1
        value.items[1].sku:A1 | value.i:* | value.paid>a | key.id:42 | partition:2 | offset>7
        since:1001 | until:1000 | /a1/ | (blue OR red) green | not blue | red or
        red or blue"#;
    for filter in filters.split(['|', '\n']) {
        assert!(!matches(filter, ORDER), "{filter}");
    }
    assert_eq!(verdict("value:null", None, Content::Bytes), Verdict::Yes);
    assert!(matches("value:\"\"", "") && !matches("value:null", "null"));
}

#[test]
fn a_framed_value_is_judged_once_it_is_decoded() {
    let framed = Some(b"\0\0\0\0\x01\x04ab\x02".as_slice());
    for (filter, encoded, decoded) in [
        ("ab", Verdict::Yes, Verdict::Yes),
        ("shipped", Verdict::Maybe, Verdict::Yes),
        ("-shipped", Verdict::Maybe, Verdict::No),
        ("value.state:PAID", Verdict::Maybe, Verdict::No),
        ("value.state:SHIPPED key:other", Verdict::No, Verdict::No),
        ("value:null", Verdict::No, Verdict::No),
    ] {
        assert_eq!(verdict(filter, framed, Content::Encoded), encoded, "{filter}");
        let json = Content::Json(r#"{"name":"ab","state":"SHIPPED"}"#.to_owned());
        assert_eq!(verdict(filter, framed, json), decoded, "{filter}");
    }
    assert!(matches("value.a:1", "\0\0\0\0\x01{\"a\":1}"));
}

#[test]
fn broken_and_deep_documents_end_the_walk() {
    for end in (0..ORDER.len()).filter(|end| ORDER.is_char_boundary(*end)) {
        assert!(!matches("value.items.sku:C3 OR value.city~z OR zz", &ORDER[..end]));
    }
    let deep = "[".repeat(100_000) + &"]".repeat(100_000);
    assert!(matches("value.b:1", &format!("{{\"a\":{deep},\"b\":1}}")));
    for value in [deep.as_str(), "[}", "[:", "{,", "{\"b\"", "[\"\\"] {
        assert!(!matches("value.b:1", value));
    }
}

#[test]
fn a_mistake_is_named_with_its_place() {
    let (long, deep) = ("a".repeat(5000), "(".repeat(20) + "a");
    for (filter, position, message) in [
        ("a status:paid", 2, "write value.status"),
        ("a \"b", 2, "quote is not closed"),
        ("a (b c", 2, "parenthesis is not closed"),
        ("a OR", 4, "condition is missing"),
        ("()", 1, "condition is missing"),
        ("a key: ", 2, "a value must follow"),
        ("total>5", 0, "write value.total"),
        ("value.total>1,000", 0, "without commas"),
        ("offset>x", 0, "\"x\" is not a number"),
        ("since:soon", 0, "since:soon: not a time"),
        ("/(/", 0, "unclosed group"),
        ("/(a{1,99}){1,99}/", 0, "size limit"),
        ("/a/ /b/ /c/ /d/ /e/", 16, "at most 4 regular"),
        (&"a ".repeat(33), 64, "at most 32 conditions"),
        (&long, 0, "at most 4096 bytes"),
        (&deep, 9, "at most 8 deep"),
    ] {
        let error = try_parse(filter).unwrap_err();
        assert!(error.message.contains(message), "{filter}: {error}");
        assert_eq!(error.position, position, "{filter}");
    }
}

#[test]
fn a_filter_tells_where_to_look() {
    let filter = parse("(partition:1 offset>=10 offset<20) OR (partition:2 offset:5) OR offset:15");
    assert_eq!([0, 1, 2].map(|partition| filter.offsets(partition)), [15..16, 10..20, 5..16]);
    assert!(parse("-partition:1,2").offsets(2).is_empty());
    assert_eq!(parse("-offset:3").offsets(0), EVERYTHING);
    assert_eq!(parse("a since:5 until:9").times(), 5..9);
    assert_eq!(parse("a OR since:5").times(), EVERYTHING);
    for (filter, is_indexed) in
        [("a key:b", true), ("key:a OR key:b", true), ("key:a OR b", false), ("-key:a", false)]
    {
        assert_eq!(parse(filter).key_hashes().is_some(), is_indexed, "{filter}");
    }
    assert_eq!(parse("a -b value.c:d key~e").highlights(), ["a", "d", "e"]);
    assert!(parse(" \r\n").is_empty() && !parse("a").is_empty());
}

#[test]
fn filters_work_as_people_type_them() {
    for (holds, fails) in [
        ("value.total > 100", "value.total > 200"),
        ("value.total >100", "value.total< 100"),
        ("value.code == \"007\"", "value.code !== \"007\""),
        ("value.code:'007'", "value.code = ‘7’"),
        ("value.code<>7", "value.code<>007"),
        ("value.paid:false or value.count:12", "value.paid:true and value.count:1"),
        ("value.paid:false || red", "value.paid:true && blue"),
        ("not value.paid:false", "!value.paid:true"),
        ("value.paid:true and not blue", "red and not(a1)"),
        ("blue or not value.paid:false", "\"blue\" or \"green\""),
        ("value.code:(1 OR 007)", "value.code != (1 or 007)"),
        ("$.items[0].sku:A1", "$.total>200"),
        ("/SKU/i", "/SKU/"),
        ("key:/:42$/", "key:*:42"),
        ("offset >= 7 partition = 3", "offset > 7"),
    ] {
        assert!(matches(holds, ORDER), "{holds}");
        assert!(!matches(fails, ORDER), "{fails}");
    }
    assert!(matches("not found <b>", "<b>Not found") && matches("it's 'tis", "it's, 'tis"));
}

#[test]
fn pasted_text_stays_text() {
    for (filter, found, other) in [
        ("insert or update", "insert or update failed", "insert"),
        ("a || b", "a || b", "a"),
        ("error AND not found", "error: not found", "error"),
        ("retries = 3", "retries = 3", "retries: 3"),
        ("user 'bob'", "user 'bob'", "user bob"),
        (r#"{"id": 7}"#, r#"{"id":7}"#, r#"{"id":8}"#),
        ("value.a:(none)", r#"{"a":"(none)"}"#, r#"{"a":"none"}"#),
        ("value.a:*/5", r#"{"a":"*/5"}"#, r#"{"a":"1/5"}"#),
        ("value.a=~/x", r#"{"a":"~/x"}"#, r#"{"a":"/x"}"#),
    ] {
        assert!(matches(filter, found) && !matches(filter, other), "{filter}");
    }
    assert!(parse("key:*-1").explanation().contains("a wildcard only at the end"));
}

#[test]
fn a_date_is_compared_with_a_number_in_any_unit() {
    let time = |text: &str| match text {
        "2026-01-01" => Ok(1_767_225_600_000),
        _ => Err(String::new()),
    };
    let text = "value.at>2026-01-01 OR value.at>2026-x";
    let filter = Filter::parse(text, &mut |text| time(text)).unwrap();
    assert_eq!(filter.source().1.len(), 2, "a broker takes one time for each");
    for (later, earlier) in [
        ("20455", "20454"),
        ("1767225601", "1767225599.5"),
        ("1767225600001", "1767225600000"),
        ("1767225601000000", "1767225599000000"),
        ("1767225601000000000", "1767225599000000000"),
    ] {
        let verdicts = [later, earlier].map(|at| {
            let value = format!("{{\"at\":{at}}}");
            judge(&filter, b"", Some(value.as_bytes()), &[], &Contents::default())
        });
        assert_eq!(verdicts, [Verdict::Yes, Verdict::No], "{later}");
    }
}

#[test]
fn a_key_with_a_schema_is_found_by_what_it_means() {
    let header = [RecordHeader::new("__key_schema_id", "any")];
    let cases: [(&str, &[u8], &str, bool); 9] = [
        ("key:2", b"\x04", r#"{"id":2}"#, true),
        ("key:2", b"2", r#"{"id":25}"#, false),
        ("key:2", b"\x022", r#"{"a":1,"b":25}"#, false),
        ("key:2", b"\x02\x04", r#"{"id":2}"#, true),
        ("key:300", b"\0\x08\xac\x02", r#"{"id":300}"#, true),
        ("key:ab", b"\x04ab", r#""ab""#, true),
        (r#"key:{"a": 1, "b": "x y"}"#, b"\x02\x06x y", r#"{"a":1,"b":"x y"}"#, true),
        (r#"key:{"id":7}"#, b"\x10", r#"{"id":8}"#, false),
        ("77", b"\x9a\x01", r#"{"id":77}"#, true),
    ];
    for (text, payload, json, is_match) in cases {
        let (filter, prefixed) = (parse(text), [b"\0\0\0\0\x01", payload].concat());
        for (key, headers) in [(prefixed.as_slice(), &header[..0]), (payload, &header[..])] {
            let mut contents = Contents::default();
            contents.set(Part::Key, Content::Encoded);
            assert_eq!(judge(&filter, key, None, headers, &contents), Verdict::Maybe, "{text}");
            contents.set(Part::Key, Content::Json(json.to_owned()));
            let verdict = judge(&filter, key, None, headers, &contents);
            assert_eq!(verdict, Verdict::from(is_match), "{text} in {json}");
            let is_indexed = |all: Vec<u64>| crate::keys::hashes(key).any(|it| all.contains(&it));
            assert!(filter.key_hashes().is_none_or(is_indexed), "{text}");
        }
    }
}

#[test]
fn a_filter_says_how_it_was_understood() {
    assert_eq!(
        parse("value.state in (paid OR -open) offset<5").explanation(),
        "any part contains \"value.state\" AND any part contains \"in\" AND (any part contains \
         \"paid\" OR NOT (any part contains \"open\")) AND the offset is less than 5"
    );
}
