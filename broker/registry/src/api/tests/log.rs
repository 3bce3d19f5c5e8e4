//! The records in the log: their spelling, those of other registries, and compaction.

use super::*;
use crate::validation::{ParsedSchemas, Subject, Validator};

fn raw(key: &str, value: &Value) -> SchemaRecord {
    SchemaRecord { key: key.to_owned(), value: Some(value.to_string()) }
}

/// A version as Confluent's registry writes it.
pub(super) fn theirs(subject: &str, version: i32, id: i32, body: &Value) -> SchemaRecord {
    let key =
        format!(r#"{{"keytype":"SCHEMA","subject":"{subject}","version":{version},"magic":1}}"#);
    let numbers = json!({"subject": subject, "version": version, "id": id, "deleted": false});
    raw(&key, &with(body.clone(), numbers))
}

#[test]
fn keys_are_spelled_as_confluent_spells_them() {
    let mut server = Server::default();
    server.register(":.eu:s", &avro("\"int\""));
    server.set_level("", "NONE");
    server.send("PUT /mode/s", &json!({"mode": "READONLY"}));
    server.ask("DELETE /subjects/:.eu:s");
    let keys = server.log.iter().map(|record| &*record.key).filter(|key| !key.contains("NOOP"));
    let expected = [
        r#"{"keytype":"CONTEXT","tenant":"default","context":".eu","magic":0}"#,
        r#"{"keytype":"SCHEMA","subject":":.eu:s","version":1,"magic":1}"#,
        r#"{"keytype":"CONFIG","subject":null,"magic":0}"#,
        r#"{"keytype":"MODE","subject":"s","magic":0}"#,
        r#"{"keytype":"DELETE_SUBJECT","subject":":.eu:s","magic":0}"#,
    ];
    assert_eq!(keys.collect::<Vec<_>>(), expected);
    assert_eq!(server.registry.is_sealed(), Some(true));
    server.append(SchemaRecord { key: r#"{"keytype":"NOOP","magic":0}"#.to_owned(), value: None });
    assert_eq!(server.registry.is_sealed(), Some(false));
}

#[test]
fn a_guid_is_the_md5_of_the_stored_text_unless_the_record_names_one() {
    let named = with(avro("\"long\""), json!({"md5": "AAECAwQFBgcICQoLDA0ODw=="}));
    let mut server =
        Server::of(vec![theirs("s", 1, 1, &avro("\"string\"")), theirs("t", 1, 2, &named)]);
    assert_eq!(server.ask("GET /schemas/ids/1")["guid"], "095d71cf-1255-6b9d-5e33-0ad575b3df5d");
    server.ask("DELETE /subjects/t/versions/1");
    let found = server.compacted().ask("GET /schemas/guids/00010203-0405-0607-0809-0a0b0c0d0e0f");
    assert_eq!(found["schema"], "\"long\"");
}

#[test]
fn a_foreign_log_is_served_as_it_is_and_what_makes_no_sense_is_skipped() {
    let deletion = r#"{"keytype":"DELETE_SUBJECT","subject":"s","magic":0}"#;
    let mut server = Server::of(vec![
        theirs("s", 1, 5, &record(&["a"])),
        raw(deletion, &json!({"subject": "s", "version": 2})),
        theirs("s", 2, 6, &avro("no schema today")),
    ]);
    assert!(!server.append(theirs("t", 1, 5, &record(&["other"]))));
    assert!(!server.append(raw(r#"{"keytype":"ASSOC","magic":0}"#, &json!({}))));
    assert!(!server.append(raw("{", &json!({}))));
    assert!(!server.append(theirs("t", 1, 9, &json!({"schemaType": "XML", "schema": "<a/>"}))));
    assert_eq!(server.ask("GET /subjects/s/versions"), json!([2]));
    assert_eq!(server.send("POST /subjects/s", &avro("no schema today"))["id"], 6);
    server.append(raw(r#"{"keytype":"CLEAR_SUBJECT","subject":"s","magic":0}"#, &json!({})));
    assert_eq!(server.fails("GET /schemas/ids/5"), 40403);
    assert_eq!(server.register("u", &record(&[])), 10);
}

#[test]
fn a_subject_that_redpanda_has_deleted_stays_deleted() {
    let deletion = SchemaRecord {
        key: r#"{"keytype":"DELETE_SUBJECT","subject":"s","magic":0,"seq":1,"node":0}"#.to_owned(),
        value: Some(r#"{"subject":"s"}"#.to_owned()),
    };
    let mut server = Server::of(vec![theirs("s", 1, 1, &record(&[])), deletion]);
    assert_eq!(server.ask("GET /subjects"), json!([]));
    assert_eq!(server.ask("GET /subjects?deleted=true"), json!(["s"]));
}

#[test]
fn redpandas_keys_count_at_their_offset_and_get_their_own_tombstones() {
    let at = |seq: i32, id: i32| SchemaRecord {
        key: format!(
            r#"{{"keytype":"SCHEMA","subject":"s","version":1,"magic":1,"seq":{seq},"node":0}}"#
        ),
        ..theirs("s", 1, id, &record(&[]))
    };
    let mut server = Server::of(vec![at(0, 1), at(7, 2)]);
    assert_eq!(server.ask("GET /subjects/s/versions/1")["id"], 1);
    server.purge("s");
    assert_eq!(server.compacted().ask("GET /subjects?deleted=true"), json!([]));
}

#[test]
fn compaction_changes_no_answer_and_no_id_returns() {
    for seed in 0..15 {
        println!("seed {seed}");
        let (mut random, mut server) = (fastrand::Rng::with_seed(seed), Server::default());
        let mut issued = std::collections::HashMap::new();
        for _ in 0..60 {
            let subject = ["a", "b", ":.eu:a"][random.usize(..3)];
            let (version, permanent) = (random.i32(1..4), random.bool());
            match random.u8(..7) {
                0 => _ = server.ask(&format!("DELETE /subjects/{subject}?permanent={permanent}")),
                1 | 2 => {
                    server.ask(&format!(
                        "DELETE /subjects/{subject}/versions/{version}?permanent={permanent}"
                    ));
                }
                3 => {
                    let all = "GET /schemas?subjectPrefix=:*:&deleted=true";
                    let mut compacted = server.compacted();
                    assert_eq!(compacted.ask(all), server.ask(all));
                    server = compacted;
                }
                _ => {
                    let field = format!("f{}?", random.u8(..6));
                    let id =
                        (subject.starts_with(':'), server.register(subject, &record(&[&field])));
                    assert_eq!(*issued.entry(id).or_insert(field.clone()), field);
                }
            }
        }
    }
}

#[test]
fn validation_checks_the_subject_and_on_request_the_payload() {
    let mut server = Server::default();
    server.register("t-value", &record(&["a"]));
    server.register("R", &record(&["a", "b"]));
    let parsed = ParsedSchemas::default();
    let guid = server.registry.latest("t-value").unwrap().schema.guid;
    let header = [&[1][..], &guid].concat();
    let verdicts = |subject, checks_payload| {
        let mut validator = Validator::new(&server.registry, &parsed, subject, checks_payload);
        let records: [(Option<&[u8]>, &[u8]); 6] = [
            (None, &[0, 0, 0, 0, 1, 2]),
            (None, &[0, 0, 0, 0, 1]),
            (Some(&header), &[2]),
            (None, &[0, 0, 0, 0, 2, 2, 2]),
            (None, &[0, 0, 0, 0, 3, 2]),
            (None, b"{}"),
        ];
        records.map(|(header, data)| validator.check(header, data).is_ok())
    };
    assert_eq!(verdicts(Subject::Named("t-value"), false), [true, true, true, false, false, false]);
    assert_eq!(verdicts(Subject::Named("t-value"), true), [true, false, true, false, false, false]);
    assert_eq!(verdicts(Subject::ByRecord(""), true), [false, false, false, true, false, false]);
}
