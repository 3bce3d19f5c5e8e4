//! One principal cannot fill the registry for the others.

use super::*;

const OWNED_BYTES_MAX: usize = 20_000;

fn large(number: usize) -> Value {
    record(&[&format!("f{number}_{}", "x".repeat(300))])
}

fn as_user(server: &mut Server, name: &str) {
    server.allowance = Some(Allowance { owner: name.to_owned(), bytes_max: OWNED_BYTES_MAX });
}

fn add(server: &mut Server, number: usize) -> u64 {
    server.code(&format!("POST /subjects/s{number}/versions"), &large(number))
}

#[test]
fn a_principal_is_refused_until_its_subjects_are_deleted_permanently() {
    let mut server = Server::default();
    as_user(&mut server, "User:alice");
    let count = (0..100).find(|number| add(&mut server, *number) != 0).unwrap();
    assert!(count > 5, "{count}");
    let refusal = server.send("POST /subjects/more/versions", &large(count));
    assert_eq!(refusal["error_code"], 42209);
    assert!(refusal["message"].as_str().unwrap().starts_with("User:alice holds"), "{refusal}");
    assert_eq!(add(&mut server, 0), 0, "serializers still find what is registered");

    as_user(&mut server, "User:bob");
    assert_eq!(add(&mut server, 200), 0);
    assert_eq!(server.fails("DELETE /subjects/s0/versions/1"), 0);
    let mut server = server.compacted();
    as_user(&mut server, "User:alice");
    assert_eq!(add(&mut server, 201), 42209, "a hidden version still takes memory");
    assert_eq!(server.fails("DELETE /subjects/s0/versions/1?permanent=true"), 0);
    server.purge("s1");
    assert_eq!(add(&mut server, 201), 0);
}

#[test]
fn configs_and_modes_count_too_and_do_not_show_their_owner() {
    for (route, body, shown) in [
        ("config", json!({"compatibility": "FULL"}), json!({"compatibilityLevel": "FULL"})),
        ("mode", json!({"mode": "READWRITE"}), json!({"mode": "READWRITE"})),
    ] {
        let mut server = Server::default();
        as_user(&mut server, "User:alice");
        let mut put = |number| server.code(&format!("PUT /{route}/s{number}"), &body);
        let count = (0..100).find(|number| put(*number) == 42209).unwrap();
        assert_eq!(server.ask(&format!("GET /{route}/s0")), shown);
        for number in 0..count {
            assert_eq!(server.fails(&format!("DELETE /{route}/s{number}")), 0);
        }
        assert_eq!(server.registry.owners().bytes_of("User:alice"), 0);
    }
}

#[test]
fn clients_without_a_login_own_nothing() {
    let mut server = Server::default();
    assert!((0..100).all(|number| add(&mut server, number) == 0));
    let mut values = server.log.iter().filter_map(|record| record.value.as_ref());
    assert!(!values.any(|value| value.contains(crate::names::OWNER_FIELD)));
}

#[test]
fn released_records_keep_their_owners() {
    let lines = include_str!("../../../../../tests/released/owned-schemas.tsv").lines();
    let records = lines.filter_map(|line| line.split_once('\t'));
    let record = |(key, value): (&str, &str)| SchemaRecord {
        key: key.to_owned(),
        value: Some(value.to_owned()),
    };
    let server = Server::of(records.map(record).collect());
    let owners = server.registry.owners();
    assert!(owners.bytes_of("User:alice") > 0 && owners.bytes_of("User:bob") > 0);
}
