//! What the routes do: levels, deletion, modes, contexts, references, contracts, rights and limits.

use super::*;

const REGISTER: &str = "POST /subjects/s/versions";

fn holder() -> Value {
    avro(r#"{"type":"record","name":"H","fields":[{"name":"r","type":"R"}]}"#)
}

#[test]
fn each_level_compares_in_its_direction_and_as_far_back_as_it_says() {
    // With `a` required, only version 1 is unreadable; without `b`, only version 1 cannot read it.
    let news: [&[&str]; 4] = [&["a", "b"], &["a?"], &["a?", "b?", "c"], &["b?", "d?"]];
    for (level, accepted) in [
        ("NONE", [true, true, true, true]),
        ("BACKWARD", [true, true, false, true]),
        ("BACKWARD_TRANSITIVE", [false, true, false, true]),
        ("FORWARD", [true, true, true, true]),
        ("FORWARD_TRANSITIVE", [true, false, true, true]),
        ("FULL", [true, true, false, true]),
        ("FULL_TRANSITIVE", [false, false, false, true]),
    ] {
        for (fields, is_accepted) in news.into_iter().zip(accepted) {
            let mut server = Server::default();
            server.register("s", &record(&["b"]));
            server.register("s", &record(&["a?", "b?"]));
            server.set_level("s", level);
            let tested = server.send("POST /compatibility/subjects/s/versions", &record(fields));
            assert_eq!(tested, json!({"is_compatible": is_accepted}), "{level} {fields:?}");
            let code = server.code(REGISTER, &record(fields));
            assert_eq!(code, if is_accepted { 0 } else { 409 }, "{level} {fields:?}");
        }
    }
}

#[test]
fn a_refusal_names_the_version_the_field_and_the_rule() {
    let mut server = Server::default();
    server.register("s", &record(&["a"]));
    let message = server.send(REGISTER, &record(&["a", "price"]))["message"].to_string();
    for part in ["BACKWARD", "version 1", "price", "READER_FIELD_MISSING_DEFAULT_VALUE"] {
        assert!(message.contains(part), "{message}");
    }
    assert_eq!(server.code("POST /subjects/s/versions?force=true", &record(&["price"])), 0);
    let test = "POST /compatibility/subjects/new/versions/latest";
    assert_eq!(server.send(test, &record(&["a"])), json!({"is_compatible": true}));
    assert_eq!(server.code(test, &avro("{")), 42201);
    assert_eq!(server.send(&format!("{test}?verbose=TRUE"), &avro("{"))["is_compatible"], false);
}

#[test]
fn deletion_is_first_soft_and_then_permanent() {
    let mut server = Server::default();
    server.register("s", &record(&["a"]));
    server.register("s", &record(&["a", "b?"]));
    server.set_level("s", "FULL");
    assert_eq!(server.fails("DELETE /subjects/s/versions/2?permanent=true"), 40407);
    assert_eq!(server.ask("DELETE /subjects/s/versions/latest"), 2);
    assert_eq!(server.fails("DELETE /subjects/s/versions/2"), 40406);
    assert_eq!(server.ask("GET /subjects/s/versions/latest")["version"], 1);
    assert_eq!(
        server.ask("GET /subjects/s/versions?deleted=true&deletedAsNegative=true"),
        json!([1, -2])
    );
    assert_eq!(server.fails("GET /schemas/ids/2"), 0);
    assert_eq!(server.fails("DELETE /subjects/s?permanent=true"), 40405);
    assert_eq!(server.ask("DELETE /subjects/s"), json!([1]));
    assert_eq!(server.fails("DELETE /subjects/s"), 40404);
    assert_eq!(server.ask("GET /subjects"), json!([]));
    assert_eq!(server.ask("GET /subjects?deletedOnly=true"), json!(["s"]));
    // The schema returns with its id, as a new version that replaces the old one.
    assert_eq!(server.register("s", &record(&["a"])), 1);
    assert_eq!(server.ask("GET /subjects/s/versions?deleted=true"), json!([2, 3]));
    server.purge("s");
    assert_eq!((server.fails("GET /schemas/ids/1"), server.fails("GET /config/s")), (40403, 40408));
    assert_eq!(server.registry.size_bytes(), 0);
}

#[test]
fn references_are_pinned_and_keep_their_target() {
    let mut server = Server::default();
    assert_eq!(server.code(REGISTER, &referring(holder(), "R", "r", 1)), 42201);
    server.register("r", &record(&["a"]));
    let id = server.register("s", &referring(holder(), "R", "r", -1));
    assert_eq!(server.ask("GET /subjects/s/versions/1")["references"][0]["version"], 1);
    assert_eq!(server.ask("GET /subjects/r/versions/1/referencedby"), json!([id]));
    assert_eq!(server.fails("DELETE /subjects/r"), 42206);
    assert_eq!((server.fails("DELETE /subjects/s"), server.fails("DELETE /subjects/r")), (0, 0));
    assert_eq!(server.fails("DELETE /subjects/r?permanent=true"), 42206);
    assert_eq!(server.code("POST /subjects/t/versions", &referring(holder(), "R", "r", 1)), 42201);
}

#[test]
fn an_import_keeps_ids_versions_and_text() {
    let mut server = Server::default();
    let numbered = |body, id: i32, version: i32| with(body, json!({"id": id, "version": version}));
    let (spaced, import) = (avro(r#"{ "type": "int" }"#), json!({"mode": "IMPORT"}));
    server.register("old", &record(&["a"]));
    assert_eq!(server.code(REGISTER, &numbered(spaced.clone(), 40, 7)), 42205);
    assert_eq!(server.code("PUT /mode", &import), 42205);
    server.ask("DELETE /subjects/old");
    assert_eq!(server.send("PUT /mode", &import), import);
    assert_eq!(server.ask("GET /subjects?deleted=true"), json!([]));
    assert_eq!(server.code(REGISTER, &spaced), 42205);
    for _ in 0..2 {
        assert_eq!(server.register("s", &numbered(spaced.clone(), 40, 7)), 40);
    }
    assert_eq!(server.register("s", &numbered(record(&["a"]), 30, 2)), 30);
    assert_eq!(server.code(REGISTER, &numbered(record(&["b"]), 40, 8)), 42205);
    assert_eq!(server.code(REGISTER, &numbered(record(&["b"]), 41, 7)), 42205);
    assert_eq!(server.ask("GET /subjects/s/versions/latest")["schema"], spaced["schema"]);
    server.ask("DELETE /mode");
    assert_eq!(server.register("new", &record(&["c"])), 41);
}

#[test]
fn read_only_modes_refuse_changes_but_find_what_exists() {
    let mut server = Server::default();
    server.register("s", &record(&["a"]));
    server.send("PUT /mode", &json!({"mode": "readonly"}));
    assert_eq!(server.register("s", &record(&["a"])), 1);
    assert_eq!(server.code(REGISTER, &record(&[])), 42205);
    assert_eq!(server.fails("DELETE /subjects/s"), 42205);
    assert_eq!(server.fails("GET /mode/s"), 40409);
    server.send("PUT /mode/s", &json!({"mode": "READWRITE"}));
    assert_eq!(server.register("s", &record(&[])), 2);
    server.send("PUT /mode", &json!({"mode": "READONLY_OVERRIDE"}));
    assert_eq!(server.fails("DELETE /subjects/s"), 42205);
    assert_eq!(server.code("PUT /mode", &json!({"mode": "FORWARD"})), 42204);
}

#[test]
fn contexts_have_their_own_ids_and_configs() {
    let mut server = Server::default();
    server.register("a", &record(&["a"]));
    server.send("POST /contexts/.eu/subjects/s/versions", &record(&["b"]));
    assert_eq!(server.ask("GET /subjects/:.eu:s/versions/1")["id"], 1);
    assert_eq!(server.ask("GET /contexts"), json!([".", ".eu"]));
    assert_eq!(server.ask("GET /subjects"), json!([":.eu:s", "a"]));
    assert_eq!(server.ask("GET /contexts/.eu/subjects"), json!([":.eu:s"]));
    for (query, subject) in [("", "a"), (":.eu:", ":.eu:s"), ("s", ":.eu:s"), ("other", "a")] {
        assert_eq!(server.ask(&format!("GET /schemas/ids/1?subject={query}"))["subject"], subject);
    }
    let guid = server.ask("GET /subjects/:.eu:s/versions/1")["guid"].as_str().unwrap().to_owned();
    assert_eq!(
        server.ask(&format!("GET /schemas/guids/{guid}/ids")),
        json!([{"context": ".eu", "id": 1}])
    );
    server.set_level("", "NONE");
    server.set_level(":.__GLOBAL:", "FULL");
    let level = |server: &mut Server, subject: &str| {
        server.ask(&format!("GET /config/{subject}?defaultToGlobal=true"))["compatibilityLevel"]
            .clone()
    };
    assert_eq!([level(&mut server, "a"), level(&mut server, ":.eu:s")], ["NONE", "FULL"]);
    assert_eq!(server.fails("DELETE /contexts/.eu"), 42211);
    server.purge(":.eu:s");
    server.ask("DELETE /contexts/.eu");
    assert_eq!(server.ask("GET /contexts"), json!(["."]));
    assert_eq!(server.compacted().register(":.eu:s", &record(&["c"])), 2);
}

#[test]
fn metadata_and_rules_are_stored_inherited_and_merged() {
    let mut server = Server::default();
    let properties = |properties: Value| json!({"metadata": {"properties": properties}});
    let rule = json!({"name": "r", "kind": "CONDITION", "mode": "WRITE", "type": "CEL",
        "expr": "true", "disabled": false});
    let rules = json!({"ruleSet": {"domainRules": [rule]}});
    server.register("s", &with(with(record(&["a"]), properties(json!({"v": "1"}))), rules.clone()));
    server.send("PUT /config/s", &json!({"defaultMetadata": {"properties": {"v": "0", "d": "x"}}}));
    server.register("s", &record(&["a", "b?"]));
    let latest = server.ask("GET /subjects/s/versions/2");
    assert_eq!(latest["metadata"], json!({"properties": {"v": "1", "d": "x"}}));
    assert_eq!(latest["ruleSet"], rules["ruleSet"]);
    assert_eq!(server.send("POST /subjects/s", &record(&["a", "b?"]))["version"], 2);
    // A request without a text changes the metadata of the latest one.
    assert_eq!(server.register("s", &properties(json!({"v": "2"}))), 3);
    assert_eq!(server.ask("GET /subjects/s/metadata?key=v&value=1")["version"], 2);
    server.send("PUT /config/s", &json!({"compatibilityGroup": "v"}));
    assert_eq!(server.code(REGISTER, &record(&["c"])), 409);
    assert_eq!(server.code(REGISTER, &with(record(&["c"]), properties(json!({"v": "3"})))), 0);
    let twice = json!({"ruleSet": {"domainRules": [rule, rule]}});
    assert_eq!(server.code(REGISTER, &with(record(&[]), twice)), 42210);
}

#[test]
fn a_chosen_version_must_be_the_next() {
    let mut server = Server::default();
    assert_eq!(server.code(REGISTER, &with(record(&["a"]), json!({"version": 2}))), 42201);
    let first = server.send(REGISTER, &with(record(&["a"]), json!({"version": 1})));
    assert_eq!(first["metadata"]["properties"]["confluent:version"], "1");
    assert_eq!(server.register("s", &record(&["a"])), 1);
    let second = server.send(REGISTER, &record(&[]));
    assert_eq!(second["metadata"]["properties"]["confluent:version"], "2");
    assert_eq!(server.register("s", &record(&[])), 2);
}

#[test]
fn configs_normalize_redirect_and_reserve_names() {
    let mut server = Server::default();
    let json = |text: &str| json!({"schemaType": "JSON", "schema": text});
    server.send("PUT /config", &json!({"normalize": true, "validateFields": true}));
    server.register("j", &json(r#"{"type":"object","title":"T"}"#));
    assert_eq!(server.register("k", &json(r#"{"title":"T","type":"object"}"#)), 1);
    server.send("PUT /config/other", &json!({"alias": "j"}));
    assert_eq!(server.ask("GET /subjects/other/versions/1")["subject"], "j");
    let reserving = json!({"metadata": {"properties": {"confluent:reserved": "x, y"}}});
    server.register("s", &with(record(&["a"]), reserving));
    assert_eq!(server.code(REGISTER, &record(&["a", "y?"])), 409);
    assert_eq!(server.code(REGISTER, &with(record(&[]), json!({"metadata": {}}))), 409);
}

#[test]
fn a_forbidden_subject_looks_like_a_missing_one_and_is_not_listed() {
    let mut server = Server::default();
    server.register("secret", &record(&["a"]));
    let guid = server.ask("GET /schemas/ids/1")["guid"].as_str().unwrap().to_owned();
    server.send("PUT /config/alias", &json!({"alias": "secret"}));
    server.forbidden = vec!["secret", "missing", ""];
    for subject in ["secret", "missing", ":.:secret", ":.::.:secret", "alias"] {
        assert_eq!(server.fails(&format!("GET /subjects/{subject}/versions/1")), 40301);
    }
    assert_eq!([server.ask("GET /subjects"), server.ask("GET /schemas")], [json!([]), json!([])]);
    assert_eq!(server.fails("GET /schemas/ids/1"), 40403);
    assert_eq!(server.fails(&format!("GET /schemas/guids/{guid}")), 40403);
    assert_eq!(server.code(REGISTER, &referring(holder(), "R", "secret", 1)), 40301);
    assert_eq!(server.code("PUT /config", &json!({"compatibility": "NONE"})), 40301);
    assert_eq!(server.code("PUT /mode/s", &json!({"mode": "IMPORT"})), 40301);
    server.register("s", &record(&["a"]));
    assert_eq!(server.ask("GET /schemas/ids/1/subjects"), json!(["s"]));
}

#[test]
fn sizes_cycles_and_time_are_bounded() {
    let cycle = log::theirs("r", 1, 1, &referring(record(&["a"]), "R", "r", 1));
    let mut server = Server::of(vec![cycle]);
    assert_eq!(server.code(REGISTER, &referring(holder(), "R", "r", 1)), 42209);
    assert_eq!(server.code(REGISTER, &avro(&"x".repeat((1 << 20) + 1))), 42209);
    for subject in ["a\nb", "__GLOBAL", ":.eu:", &"x".repeat(1025)] {
        assert_eq!(server.code(&format!("POST /subjects/{subject}/versions"), &record(&[])), 42208);
    }
    assert_eq!(server.code(REGISTER, &json!({"schema": {"type": "int"}})), 42201);
    server.is_out_of_time = true;
    assert_eq!(server.code(REGISTER, &record(&[])), 50002);
}

#[test]
fn an_unsupported_format_is_refused_and_registers_nothing() {
    let mut server = Server::default();
    server.register("s", &record(&["a"]));
    let written = server.log.len();
    for path in ["/schemas", "/schemas/ids/1", "/schemas/ids/1/schema", "/subjects/s/versions/1"] {
        for format in ["resolved", "ignore_extensions", "xml"] {
            let refusal = server.ask(&format!("GET {path}?format={format}"));
            assert_eq!(refusal["error_code"], 422, "{path} {format}");
            assert!(refusal["message"].as_str().unwrap().contains(format), "{refusal}");
        }
        let stored = server.ask(&format!("GET {path}"));
        for format in ["", "default", "serialized", "SERIALIZED"] {
            assert_eq!(server.ask(&format!("GET {path}?format={format}")), stored);
        }
    }
    assert_eq!(server.code(&format!("{REGISTER}?format=resolved"), &record(&[])), 422);
    assert_eq!(server.log.len(), written);
}

#[test]
fn lists_are_paged() {
    let mut server = Server::default();
    for subject in ["a1", "a2", "a3", "b"] {
        server.register(subject, &record(&[]));
    }
    assert_eq!(server.ask("GET /subjects?subjectPrefix=a&offset=1&limit=-1"), json!(["a2", "a3"]));
    assert_eq!(
        server.ask("GET /schemas/ids/1/versions?limit=1"),
        json!([{"subject": "a1", "version": 1}])
    );
    assert_eq!(server.ask("GET /schemas?offset=3&latestOnly=true")[0]["subject"], "b");
    assert_eq!(server.ask("GET /subjects?offset=9"), json!([]));
}

#[test]
fn bodies_listings_and_names_of_contexts_are_bounded() {
    let mut server = Server::default();
    let crowded = with(record(&[]), json!({"unknown": vec![json!({}); 30_000]}));
    assert_eq!(server.code(REGISTER, &crowded), 42209);
    let line = format!("POST /subjects/:.{}:s/versions", "c".repeat(255));
    assert_eq!(server.code(&line, &record(&[])), 42208);

    let large = avro(&"x".repeat(1 << 20));
    let mut server = Server::of((1..=33).map(|it| log::theirs("s", it, 1, &large)).collect());
    assert_eq!(server.fails("GET /schemas"), 42209);
    assert_eq!(server.ask("GET /schemas?limit=1")[0]["version"], 1);
}

#[test]
fn records_cannot_have_schemas_parsed_again_and_again() {
    use crate::validation::{ParsedSchemas, Subject, Validator};
    let large = avro(&format!("{}\"null\"", " ".repeat(3 << 20)));
    let server = Server::of([1, 2].map(|id| log::theirs("s", id, id, &large)).into());
    let parsed = ParsedSchemas::default();
    let mut validator = Validator::new(&server.registry, &parsed, Subject::Named("s"), true);
    let refusal = (0..10).find_map(|turn| validator.check(None, &[0, 0, 0, 0, 1 + turn % 2]).err());
    assert!(refusal.unwrap().reason.contains("too many large schemas"));
}
