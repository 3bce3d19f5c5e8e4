//! Brokers that check produced records against their schemas.

use ottla_broker::admin::TopicSpec;
use ottla_common::types::BrokerId;
use ottla_protocol::ErrorCode;
use ottla_protocol::compression::Compression;
use ottla_protocol::records::{BatchBuilder, BatchOptions, RecordHeader};

use super::*;
use crate::helpers::{only_partition, produce};

const VALUES: (&str, &str) = ("confluent.value.schema.validation", "true");

/// The number 1 in the field of [`schema`], after the id 1.
const FITTING: &[u8] = &[0, 0, 0, 0, 1, 2];
const CUT_SHORT: &[u8] = &[0, 0, 0, 0, 1];

/// Creates a topic that broker 1 leads.
async fn create(brokers: &Brokers, name: &str, configs: &[(&str, &str)]) {
    let configs = configs.iter().map(|(key, value)| ((*key).to_owned(), Some((*value).to_owned())));
    let spec = TopicSpec {
        name: name.to_owned(),
        partitions: -1,
        replication_factor: -1,
        assignments: [(0, vec![BrokerId(1)])].into(),
        configs: configs.collect(),
    };
    let parts = brokers.broker(1).parts();
    parts.admin.create_topic(spec, false).await.unwrap();
    let leads = async || parts.replicas.partition(name, 0).is_ok_and(|it| it.is_leader());
    until("the broker leads the topic", leads).await;
}

#[derive(Clone, Copy, Default)]
struct Sent<'a> {
    key: Option<&'a [u8]>,
    value: Option<&'a [u8]>,
    headers: &'a [RecordHeader],
}

fn value(value: &[u8]) -> Sent<'_> {
    Sent { value: Some(value), ..Sent::default() }
}

/// Produces one compressed batch. Returns the records that are refused, as `index reason`.
async fn refused(brokers: &Brokers, topic: &str, records: &[Sent<'_>]) -> Vec<String> {
    let options = BatchOptions { compression: Compression::Lz4, ..BatchOptions::default() };
    let mut batch = BatchBuilder::new(options);
    for Sent { key, value, headers } in records {
        batch.append(ottla_common::clock::wall_time_ms(), *key, *value, headers).unwrap();
    }
    let (request, began) = (produce(1, vec![(topic, 0, batch.build().unwrap())]), Instant::now());
    loop {
        let response = brokers.client(1).await.unwrap().call(9, &request).await.unwrap();
        let partition = only_partition(&response);
        let error = ErrorCode::from_code(partition.error_code);
        if error == ErrorCode::NotEnoughReplicas && began.elapsed() < TIMEOUT {
            tokio::time::sleep(Duration::from_millis(20)).await;
            continue;
        }
        let errors = &partition.record_errors;
        assert_eq!(
            error,
            if errors.is_empty() { ErrorCode::None } else { ErrorCode::InvalidRecord }
        );
        let shown = errors.iter().map(|it| {
            format!("{} {}", it.batch_index, it.batch_index_error_message.as_deref().unwrap())
        });
        return shown.collect();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_id_must_be_registered_under_the_topics_subject_through_whichever_broker() {
    let brokers = Brokers::start(2, &[LISTEN]).await.unwrap();
    create(&brokers, "t", &[VALUES]).await;
    let unknown = ["0 value: the schema 1 is not registered"];
    assert_eq!(refused(&brokers, "t", &[value(FITTING)]).await, unknown);

    let registry = Registry::of(&brokers, 2);
    assert_eq!(registry.register("t-value", &schema("A")).await, 1);
    assert_eq!(registry.register("other-value", &schema("B")).await, 2);
    let guid = registry.ask("GET /schemas/ids/1").await["guid"].as_str().unwrap().replace('-', "");
    let header = [&[1][..], &u128::from_str_radix(&guid, 16).unwrap().to_be_bytes()].concat();
    let headers = &[RecordHeader::new("__value_schema_id", header)];
    let null = Sent { key: Some(b"any key"), ..Sent::default() };
    let fine = [value(FITTING), value(CUT_SHORT), null, Sent { headers, ..value(&[2]) }];
    assert_eq!(refused(&brokers, "t", &fine).await, [""; 0]);

    let errors = refused(&brokers, "t", &[fine[0], value(&[0, 0, 0, 0, 2, 2]), value(b"{}")]).await;
    assert_eq!(errors[0], "1 value: the schema 2 is not registered under the subject t-value");
    assert!(errors[1].starts_with("2 value: no schema ID"), "{errors:?}");
    let partition = brokers.broker(1).parts().replicas.partition("t", 0).unwrap();
    assert_eq!(partition.log().log_end_offset(), 4, "nothing of a refused batch is written");

    registry.ask("DELETE /subjects/t-value").await;
    registry.ask("DELETE /subjects/t-value?permanent=true").await;
    let is_refused = async || refused(&brokers, "t", &[value(FITTING)]).await == unknown;
    until("the deleted schema is refused", is_refused).await;
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn payloads_keys_other_strategies_and_warnings() {
    let brokers = Brokers::start(1, &[LISTEN]).await.unwrap();
    let registry = Registry::of(&brokers, 1);
    for subject in ["whole-value", "keys-A"] {
        assert_eq!(registry.register(subject, &schema("A")).await, 1);
    }
    create(&brokers, "whole", &[VALUES, ("schema.validation.level", "payload")]).await;
    let errors = refused(&brokers, "whole", &[value(FITTING), value(CUT_SHORT)]).await;
    assert!(errors.len() == 1 && errors[0].starts_with("1 value: field a"), "{errors:?}");

    let strategy = "io.confluent.kafka.serializers.subject.TopicRecordNameStrategy";
    let keys = [
        ("confluent.key.schema.validation", "TRUE"),
        ("confluent.key.subject.name.strategy", strategy),
    ];
    let keyed = [Sent { key: Some(FITTING), ..value(b"any value") }];
    for (topic, count) in [("keys", 0), ("others", 1)] {
        create(&brokers, topic, &keys).await;
        assert_eq!(refused(&brokers, topic, &keyed).await.len(), count, "{topic}");
    }

    create(&brokers, "lenient", &[VALUES, ("schema.validation.warn.only", "true")]).await;
    let failures = || brokers.broker(1).parts().metrics.failed_schema_validations.get();
    let before = failures();
    assert_eq!(refused(&brokers, "lenient", &[value(b"{}")]).await, [""; 0]);
    assert_eq!(failures(), before + 1);
    brokers.stop().await;
}
