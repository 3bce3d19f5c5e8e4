//! Tests of the table of APIs.

use super::*;

#[test]
fn the_table_is_in_order_and_within_the_schema() {
    for pair in APIS.windows(2) {
        assert!(pair[0].key.code() < pair[1].key.code(), "{} is out of order", pair[1].key);
    }
    for api in APIS {
        assert!(api.key.has_version(api.min) && api.key.has_version(api.max), "{}", api.key);
        assert_eq!(api.min, api.key.min_version(), "{} could be served from lower on", api.key);
        assert!(api.advertised_min <= api.min);
    }
}

#[test]
fn only_versions_of_the_table_are_found() {
    assert!(find(ApiKey::Produce, 13).is_some());
    assert!(find(ApiKey::Produce, 2).is_none());
    assert!(find(ApiKey::Fetch, 19).is_none());
    // These versions are not final in Kafka.
    assert!(find(ApiKey::InitProducerId, 6).is_none());
    assert!(find(ApiKey::ShareFetch, 0).is_none());
}

#[test]
fn every_handler_of_the_folder_is_in_the_table() {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/src/handlers");
    let paths = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let texts = paths.filter_map(|path| std::fs::read_to_string(path).ok());
    let is_handler = |line: &str| line.starts_with("pub") && line.contains(" fn handle(");
    assert_eq!(texts.filter(|text| text.lines().any(is_handler)).count(), APIS.len());
}
