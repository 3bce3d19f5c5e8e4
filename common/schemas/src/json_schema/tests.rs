//! Tests of JSON Schema.

use crate::tests::{findings, import, quote, refusal, schema};
use crate::{Format, Import, JSON_PAYLOADS, Policy, Schema, Strictness};

fn json(text: &str) -> Schema {
    schema(Format::Json, &quote(text))
}

fn with_imports(text: &str, imports: &[Import]) -> Schema {
    Schema::parse(Format::Json, &quote(text), imports, Strictness::New).unwrap()
}

/// The first schema of each case cannot read the second, for the given reason, but the second can
/// read the first.
fn assert_tighter(cases: &[(&str, &str, &str)]) {
    for (tight, loose, expected) in cases {
        assert_eq!(findings(&json(tight), &json(loose)).join(", "), *expected, "{tight}");
        assert_eq!(findings(&json(loose), &json(tight)), [""; 0], "{loose}");
    }
}

#[test]
fn the_stored_text_is_compact_and_normalizing_sorts_it() {
    let schema =
        json("{ 'title': 'Order',\r\n 'properties': {'b': true, 'a': {'maximum': 1.50}} }");
    assert_eq!(
        schema.text(),
        quote("{'title':'Order','properties':{'b':true,'a':{'maximum':1.50}}}")
    );
    let sorted = "{'properties':{'a':{'maximum':1.50},'b':true},'title':'Order'}";
    assert_eq!(schema.normalized(), quote(sorted));
    assert_eq!(schema.record_name(&[]).as_deref(), Some("Order"));
}

#[test]
fn mistakes_are_named() {
    for (text, message) in [
        ("[]", "a JSON Schema is an object"),
        ("{'properties':{'id':{'type':'int'}}}", "id: \"int\" is not a type"),
        ("{'required':true}", "\"required\" must be an array of strings"),
        ("{'items':{'$ref':'#/definitions/gone'}}", "neither in the schema nor in a reference"),
        ("{'$ref':'https://schemas.invalid/a.json'}", "is never fetched"),
    ] {
        let found = refusal(Format::Json, &quote(text));
        assert!(found.contains(message), "{found}");
    }
    let remote = quote("{'$ref':'https://schemas.invalid/a.json'}");
    let stored = Schema::parse(Format::Json, &remote, &[], Strictness::Stored).unwrap();
    assert_eq!(findings(&stored, &stored), [""; 0]);
}

#[test]
fn loosening_passes_and_tightening_fails() {
    assert_tighter(&[
        ("{'type':'string'}", "{}", "# TYPE_CHANGED"),
        ("{'type':'integer'}", "{'type':'number'}", "# TYPE_NARROWED"),
        ("{'maxLength':1}", "{'maxLength':2}", "# MAX_LENGTH_DECREASED"),
        ("{'type':'string','pattern':'a'}", "{'type':'string'}", "# PATTERN_ADDED"),
        ("{'minimum':1,'maximum':5}", "{'maximum':5}", "# MINIMUM_ADDED"),
        ("{'multipleOf':0.3}", "{'multipleOf':0.10}", "# MULTIPLE_OF_EXPANDED"),
        ("{'enum':[1.0]}", "{'enum':['a',1]}", "# ENUM_ARRAY_NARROWED"),
        ("{'type':'string'}", "{'type':['null','string']}", "# TYPE_CHANGED"),
        ("{'type':['null','string']}", "{'type':['null','string','array']}", "# SUM_TYPE_NARROWED"),
        ("{'not':{'type':'number'}}", "{'not':{'type':'integer'}}", "# NOT_TYPE_EXTENDED"),
        ("{'items':{'type':'null'}}", "{'type':'array'}", "#/items SCHEMA_ADDED"),
        (
            "{'items':[{'type':'null'}]}",
            "{'items':[]}",
            "#/items/0 ITEM_ADDED_TO_OPEN_CONTENT_MODEL",
        ),
        ("{'uniqueItems':true}", "{'uniqueItems':false}", "# UNIQUE_ITEMS_ADDED"),
        (
            "{'dependencies':{'a':['b']}}",
            "{'required':[]}",
            "#/dependencies/a DEPENDENCY_ARRAY_ADDED",
        ),
    ]);
}

#[test]
fn properties_come_and_go_by_the_content_model() {
    let object = |properties: &str, rest: &str| format!("{{'properties':{{{properties}}}{rest}}}");
    let (a, closed) = ("'a':{'type':'integer'}", ",'additionalProperties':false");
    let added = "#/properties/a OPTIONAL_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL";
    let removed = "#/properties/a PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL";
    let numbers = ",'patternProperties':{'^a':{'type':'number'}}";
    assert_tighter(&[
        (&object(a, ""), &object("", ""), added),
        (&object("", closed), &object(a, closed), removed),
        (
            &object(a, ",'required':['a']"),
            &object(a, ""),
            "#/properties/a REQUIRED_ATTRIBUTE_ADDED",
        ),
        (&object(a, numbers), &object("", numbers), "#/properties/a TYPE_NARROWED"),
        (
            &object("", closed),
            &object("", ""),
            "#/additionalProperties ADDITIONAL_PROPERTIES_REMOVED",
        ),
    ]);
    let with_default = json(&object("'a':{'default':1}", &format!("{closed},'required':['a']")));
    assert_eq!(findings(&with_default, &json(&object("", closed))), [""; 0]);
    for (reader, writer) in
        [(object(a, ""), object("", "")), (object("", closed), object(a, closed))]
    {
        assert_eq!(json(&reader).incompatibilities(&json(&writer), Policy::Lenient), []);
    }
}

#[test]
fn branches_are_paired_one_to_one() {
    let reader = json("{'oneOf':[{'type':'number'},{'type':'integer'}]}");
    assert_eq!(
        findings(&reader, &json("{'oneOf':[{'type':'integer'},{'type':'number'}]}")),
        [""; 0]
    );
    let writer = json("{'oneOf':[{'minimum':1},{'maximum':0}]}");
    assert_eq!(
        findings(&reader, &writer),
        ["# COMBINED_TYPE_SUBSCHEMAS_CHANGED", "# TYPE_NARROWED"]
    );
}

#[test]
fn references_are_followed_into_imports() {
    for (id, reference, name) in [
        ("", "id.json#/definitions/a~1b", "id.json"),
        (
            "'$id':'https://shop.invalid/s/order.json',",
            "../id.json#short",
            "https://shop.invalid/id.json",
        ),
        (
            "'$id':'https://shop.invalid/s/order.json',",
            "./id.json#/definitions/a~1%62",
            "./id.json",
        ),
    ] {
        let with = |ty: &str| {
            let imported =
                json(&format!("{{'definitions':{{'a/b':{{'$id':'#short','type':'{ty}'}}}}}}"));
            let text = format!("{{{id}'properties':{{'id':{{'$ref':'{reference}'}}}}}}");
            with_imports(&text, &[import(name, imported)])
        };
        assert_eq!(findings(&with("integer"), &with("number")), ["#/properties/id TYPE_NARROWED"]);
        assert_eq!(with("integer").validate(&[], br#"{"id":1}"#).is_ok(), JSON_PAYLOADS, "{name}");
        assert!(with("integer").validate(&[], br#"{"id":1.5}"#).is_err());
    }
}

#[test]
fn a_pass_that_assumed_a_failing_pair_is_forgotten() {
    // In the trial of `a`, `b` passes only because `a` is assumed to.
    let with = |ty: &str, more: &str| {
        json(&format!(
            "{{'properties':{{'p':{{'anyOf':[{{'$ref':'#/$defs/a'}},{more}]}},
                             'q':{{'$ref':'#/$defs/b'}}}},
              '$defs':{{'a':{{'properties':{{'b':{{'$ref':'#/$defs/b'}},'n':{{'type':'{ty}'}}}}}},
                        'b':{{'items':{{'$ref':'#/$defs/a'}}}}}}}}"
        ))
    };
    let reader = with("integer", "{'type':'object'},{'type':'null'}");
    let found = findings(&reader, &with("number", "{'type':'null'}"));
    assert_eq!(found, ["#/properties/q/items/properties/n TYPE_NARROWED"]);
}

#[test]
fn circles_and_wide_choices_end() {
    let circle = json("{'$ref':'#/a','a':{'$ref':'#/b'},'b':{'$ref':'#/a'}}");
    assert_eq!(findings(&circle, &circle), [""; 0]);
    let choice = |start: usize| {
        let branches: Vec<String> =
            (start..start + 1000).map(|n| format!("{{'const':{n}}}")).collect();
        json(&format!("{{'oneOf':[{}]}}", branches.join(",")))
    };
    assert_eq!(findings(&choice(0), &choice(0)), [""; 0]);
    assert_eq!(findings(&choice(0), &choice(1000)), ["# TOO_COMPLEX"]);
}

#[test]
fn payloads_keep_their_numbers_and_are_checked_if_the_build_can() {
    let schema = json("{'properties':{'items':{'items':{'properties':{'n':{'type':'integer'}}}}}}");
    let (text, compact) =
        ("{ \"z\": 18446744073709551617, \"a\": 1.10 }", "{\"z\":18446744073709551617,\"a\":1.10}");
    assert_eq!(schema.decode(&[], text.as_bytes()).unwrap(), compact);
    assert_eq!(schema.encode(&[], text).unwrap(), compact.as_bytes());
    assert!(schema.decode(&[], b"{").is_err());
    let error = schema.validate(&[], br#"{"items":[{},{"n":"1"}]}"#).unwrap_err();
    if JSON_PAYLOADS {
        assert_eq!(error.to_string(), "field items[1].n: \"1\" is not of type \"integer\"");
    } else {
        assert!(error.message.starts_with("this build cannot check"), "{error}");
    }
}

#[cfg(feature = "json-payloads")]
#[test]
fn payloads_are_checked_by_the_draft_of_their_schema() {
    let draft = |name: &str, rest: &str| {
        format!("{{'$schema':'https://json-schema.org/{name}/schema',{rest}}}")
    };
    let closed = "'$ref':'#/$defs/a','$defs':{'a':{'properties':{'a':{'type':'null'}}}},
        'unevaluatedProperties':false";
    for (text, good, bad) in [
        (draft("draft-04", "'minimum':1,'exclusiveMinimum':true"), "2", "1"),
        (draft("draft-07", closed), "{'b':1}", "{'a':1}"),
        (draft("draft/2019-09", closed), "{'a':null}", "{'b':1}"),
        (draft("draft/2020-12", "'prefixItems':[{'const':1}],'items':false"), "[1]", "[1,1]"),
        (draft("draft-07", "'dependencies':{'a':['b']}"), "{'b':1}", "{'a':1}"),
        (draft("draft-07", "'pattern':'^(?!x)\\\\w+$','format':'email'"), "'a'", "'x'"),
        (draft("draft-07", "'if':{'required':['a']},'then':{'required':['b']}"), "{}", "{'a':1}"),
        (draft("draft-07", "'type':'array','items':{'$ref':'#'}"), "[[],[[]]]", "[[[1]]]"),
    ] {
        let schema = json(&text);
        assert_eq!(schema.validate(&[], quote(good).as_bytes()), Ok(()), "{text}");
        assert!(schema.encode(&[], &quote(bad)).is_err(), "{text}");
    }
}

#[cfg(feature = "json-payloads")]
#[test]
fn patterns_mean_what_they_mean_in_json_schema() {
    for (pattern, good, bad) in [
        (r"^\p{L}{1,50}$", "Zoë", "Zoë 2"),
        (r"^[\p{L} .-]{1,255}$", "李 Ann-Marie", "1"),
        (r"^(?=.*\d)\w{8,64}$", "password1", "password٣"),
        (r"^[\w-\.]+@\w+$", "a-b.c@d", "a,b@d"),
        (r"^\<\d+\>$", "<7>", "7"),
        (r"^[[:alpha:]]+$", "abc", "a1"),
        (r"^\s\S[\s,]\cJ$", r"\ufeff\u0085\u00a0\n", r"\u0085a \n"),
    ] {
        let schema = json(&format!("{{'pattern':'{}'}}", pattern.replace('\\', r"\\")));
        let check = |text: &str| schema.validate(&[], format!("\"{text}\"").as_bytes());
        assert_eq!(check(good), Ok(()), "{pattern}");
        assert!(check(bad).is_err(), "{pattern}");
    }
}

#[test]
fn a_build_says_whether_it_checks_what_it_encodes() {
    let schema = json("{'type':'object'}");
    assert_eq!(schema.unchecked().is_some(), schema.encode(&[], "[]").is_ok());
    assert_eq!(schema.unchecked().is_none(), JSON_PAYLOADS);
}

#[cfg(feature = "json-payloads")]
#[test]
fn no_schema_makes_a_payload_check_run_away() {
    crate::tests::on_small_stack(|| {
        let chain = |link: &str, length: usize| {
            let link = |i: usize| link.replace('@', &format!("{{'$ref':'#/$defs/{}'}}", i + 1));
            let links: String = (0..length).map(|i| format!("'{i}':{},", link(i))).collect();
            json(&format!(
                "{{'$schema':'https://json-schema.org/draft/2020-12/schema','$ref':'#/$defs/0',
                  '$defs':{{{links}'{length}':true}}}}"
            ))
        };
        let deep = format!("{}{}", "[".repeat(100), "]".repeat(100));
        let twice = "{'not':{'not':{'allOf':[{'items':{'$ref':'#'}},{'items':{'$ref':'#'}}]}}}";
        let names = Vec::from_iter((0..40_000).map(|i| format!("'{i}'"))).join(",");
        let branches = vec!["{'$ref':'#/$defs/a'}"; 10_000].join(",");
        let wide =
            format!("{{'$defs':{{'a':{{'required':[{names}]}}}},'anyOf':[{branches},true]}}");
        // The chain's links are compiled from its end, and then followed from its start.
        let links =
            (0..900).map(|i| format!("'{i}':{{'allOf':[{{'$ref':'#/$defs/{}'}}]}},", i + 1));
        let reversed = (0..900).rev().map(|i| format!("{{'$ref':'#/$defs/{i}'}}"));
        let long = |first: &str| {
            json(&format!(
                "{{'$schema':'https://json-schema.org/draft/2020-12/schema',
                  '$defs':{{{}'900':true}},
                  'allOf':[{{'properties':{{'b':{{'allOf':[{first}]}}}}}},
                           {{'$ref':'#/$defs/0','unevaluatedProperties':{{'type':'number'}}}}]}}",
                String::from_iter(links.clone())
            ))
        };
        for (schema, payload) in [
            (long("true"), "{\"a\":1}"),
            (long(&Vec::from_iter(reversed).join(",")), "{\"a\":1}"),
            (json(&wide), "1"),
            (chain("{'allOf':[@,@]}", 60), "1"),
            (chain("{'allOf':[@,@],'unevaluatedProperties':false}", 40), "{\"a\":1}"),
            (chain("{'allOf':[@,@],'unevaluatedProperties':false}", 60), "{\"a\":1}"),
            (chain("{'allOf':[@]}", 990), "1"),
            (json(twice), &deep),
        ] {
            // The payloads are valid, and the crate may find a shortcut.
            let Err(error) = schema.validate(&[], payload.as_bytes()) else { continue };
            assert!(error.message.contains(" too "), "{error}");
        }
        let inherited = chain("{'allOf':[@],'unevaluatedProperties':false}", 10);
        assert_eq!(inherited.validate(&[], b"{}"), Ok(()));
        assert!(!inherited.validate(&[], b"{\"a\":1}").unwrap_err().message.contains(" too "));
        let nested = json(&format!("{}false{}", "{'items':".repeat(199), "}".repeat(199)));
        assert!(nested.validate(&[], b"{").is_err());
    });
}
