//! Where other registries have broken clients. The cases that concern HTTP itself, a trailing
//! slash, `%2F` in a subject and odd `Accept` headers, are in `tests/requests/schemas.rs`.

use super::*;

const ORDER: &str = "syntax = \"proto3\";\nmessage Order { string id = 1; }";

#[test]
fn an_unknown_route_gives_the_json_error_with_two_fields() {
    let mut server = Server::default();
    let expected = json!({"error_code": 404, "message": "HTTP 404 Not Found"});
    assert_eq!(server.ask("GET /exporters"), expected);
    assert_eq!(server.ask("GET /schemas/ids/one"), expected);
    assert_eq!(server.fails("PUT /subjects"), 405);
    assert_eq!(server.ask("GET /associations/resources/-/orders?associationType=value"), json!([]));
}

#[test]
fn null_and_empty_fields_mean_absent() {
    let mut server = Server::default();
    let id = server.register("s", &record(&["a"]));
    let empty = json!({"metadata": null, "ruleSet": null, "references": [], "schemaType": null,
        "id": -1, "version": 0, "unknown": 1});
    assert_eq!(server.register("s", &with(record(&["a"]), empty)), id);
}

#[test]
fn a_base64_descriptor_registers_and_comes_back_as_text() {
    let mut server = Server::default();
    let id = server.register("text", &protobuf(ORDER));
    let serialized = server.ask("GET /subjects/text/versions/1/schema?format=serialized");
    assert!(!serialized.as_str().unwrap().contains(' '));
    assert_eq!(server.register("binary", &protobuf(serialized.as_str().unwrap())), id);
    let text = server.ask("GET /subjects/binary/versions/1/schema");
    assert!(text.as_str().unwrap().contains("string id = 1;"), "{text}");
}

#[test]
fn the_serialized_format_works_by_version_and_by_id_with_references() {
    let mut server = Server::default();
    server.register("order", &protobuf(ORDER));
    let text = "syntax = \"proto3\";\nimport \"order.proto\";\nmessage Cart { Order order = 1; }";
    let cart = |text: &str| referring(protobuf(text), "order.proto", "order", 1);
    let id = server.register("cart", &cart(text));
    let by_id = server.ask(&format!("GET /schemas/ids/{id}?format=serialized"));
    let by_version = server.ask("GET /subjects/cart/versions/latest?format=serialized");
    assert_eq!(by_id["schema"], by_version["schema"]);
    assert_eq!(by_id["references"][0]["subject"], "order");
    let serialized = by_id["schema"].as_str().unwrap();
    assert!(!serialized.contains(' '));
    assert_eq!(server.send("POST /subjects/cart?format=serialized", &cart(serialized)), by_version);
}

#[test]
fn built_in_imports_need_no_reference() {
    let text = "syntax = \"proto3\";\nimport \"google/protobuf/timestamp.proto\";\n\
        import \"confluent/type/decimal.proto\";\nimport \"google/type/date.proto\";\n\
        message M { google.protobuf.Timestamp a = 1; confluent.type.Decimal b = 2; \
        google.type.Date c = 3; }";
    assert_eq!(Server::default().register("s", &protobuf(text)), 1);
}

#[test]
fn a_primitive_in_an_object_comes_back_bare() {
    let mut server = Server::default();
    server.register("s", &avro(r#"{"type": "string"}"#));
    assert_eq!(server.ask("GET /schemas/ids/1")["schema"], "\"string\"");
}

#[test]
fn a_look_up_ignores_spelling() {
    let mut server = Server::default();
    let inner = |namespace: &str| {
        format!(r#"[{{"name":"f","type":{{"type":"fixed","name":"F",{namespace}"size":1}}}}]"#)
    };
    let (plain, redundant) = (inner(""), inner(r#""namespace":"n","#));
    let registered = format!(r#"{{"type":"record","name":"R","namespace":"n","fields":{plain}}}"#);
    let id = server.register("s", &avro(&registered));
    for text in [
        format!(r#"{{"type":"record","name":"R","namespace":"n","fields":{redundant}}}"#),
        format!(r#"{{"type":"record","name":"n.R","fields":{plain}}}"#),
        format!(r#"{{ "fields":{plain}, "namespace":"n", "name":"R", "type":"record" }}"#),
    ] {
        assert_eq!(server.send("POST /subjects/s", &avro(&text))["id"], id, "{text}");
    }
    let json = |text: &str| json!({"schemaType": "JSON", "schema": text});
    let id = server.register("j", &json(r#"{"type":"object","title":"T"}"#));
    assert_eq!(
        server.send("POST /subjects/j", &json(r#"{"title":"T","type":"object"}"#))["id"],
        id
    );
}

#[test]
fn a_look_up_works_after_the_log_was_copied_from_another_printer() {
    let text = "syntax = \"proto3\";\n\n\nmessage Order {\n\tstring id=1;\n}\n";
    let mut server = Server::of(vec![log::theirs("s", 1, 7, &protobuf(text))]);
    assert_eq!(server.send("POST /subjects/s", &protobuf(ORDER))["id"], 7);
    assert_eq!(server.register("s", &protobuf(ORDER)), 7);
    assert_eq!(
        (server.ask("GET /schemas/ids/7")["schema"].as_str(), server.log.len()),
        (Some(text), 1)
    );
}

#[test]
fn registering_twice_makes_one_version() {
    let mut server = Server::default();
    for fields in [&["a"][..], &["a", "b?"], &["a"], &["a", "b?"]] {
        assert_eq!(server.register("s", &record(fields)), fields.len() as i64);
    }
    assert_eq!(server.ask("GET /subjects/s/versions"), json!([1, 2]));
}

#[test]
fn a_missing_subject_and_a_missing_schema_are_told_apart() {
    let mut server = Server::default();
    server.register("s", &record(&["a"]));
    assert_eq!(server.code("POST /subjects/other", &record(&["a"])), 40401);
    assert_eq!(server.code("POST /subjects/s", &record(&["b"])), 40403);
    assert_eq!(server.fails("GET /subjects/other/versions/1"), 40401);
    assert_eq!(server.fails("GET /subjects/s/versions/2"), 40402);
    assert_eq!(server.fails("GET /schemas/ids/2"), 40403);
}

#[test]
fn version_minus_one_is_the_latest() {
    let mut server = Server::default();
    server.register("s", &record(&["a"]));
    server.register("s", &record(&["a", "b?"]));
    assert_eq!(server.ask("GET /subjects/s/versions/-1")["version"], 2);
    for version in ["0", "-2", "2147483648", "first"] {
        assert_eq!(server.fails(&format!("GET /subjects/s/versions/{version}")), 42202);
    }
}

#[test]
fn a_subject_takes_a_config_before_it_exists() {
    let mut server = Server::default();
    assert_eq!(server.fails("GET /config/s"), 40408);
    server.set_level("s", "FULL");
    assert_eq!(server.ask("GET /config/s"), json!({"compatibilityLevel": "FULL"}));
}

#[test]
fn an_empty_registry_has_a_mode_and_a_config() {
    let mut server = Server::default();
    assert_eq!(server.ask("GET /mode"), json!({"mode": "READWRITE"}));
    assert_eq!(server.ask("GET /config"), json!({"compatibilityLevel": "BACKWARD"}));
}
