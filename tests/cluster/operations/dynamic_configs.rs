//! Dynamic broker configuration (KIP-226): a change takes effect before the response, is described
//! with its source and survives a restart.

use std::time::Duration;

use ottla_broker::admin::TopicSpec;
use ottla_client::admin::{
    Admin, ConfigChange, ConfigEntry, ConfigResource, ConfigSource, NewTopic,
};
use ottla_client::cluster::{Cluster, ClusterOptions};
use ottla_client::producer::{Producer, ProducerOptions, ProducerRecord};
use ottla_common::types::BrokerId;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::api_versions::ApiVersionsRequest;
use ottla_protocol::messages::incremental_alter_configs::IncrementalAlterConfigsRequest;
use ottla_protocol::messages::incremental_alter_configs::request::{
    AlterConfigsResource, AlterableConfig,
};
use ottla_tests::brokers::Brokers;
use ottla_tests::polling::Polling;
use ottla_tests::raw::RawClient;

/// The timeout for everything that a test waits for.
const TIMEOUT: Duration = Duration::from_secs(60);

async fn connect(brokers: &Brokers) -> Cluster {
    let bootstrap = brokers.bootstrap();
    let servers: Vec<&str> = bootstrap.split(',').collect();
    Cluster::connect(&servers, ClusterOptions::default()).await.unwrap()
}

async fn alter(admin: &Admin, resource: ConfigResource, changes: Vec<ConfigChange>) -> ErrorCode {
    let results = admin.incremental_alter_configs(&[(resource, changes)], false).await.unwrap();
    match &results[0].1 {
        Ok(()) => ErrorCode::None,
        Err(error) => error.code().unwrap(),
    }
}

async fn described(admin: &Admin, resource: ConfigResource, key: &str) -> ConfigEntry {
    let mut results = admin.describe_configs(&[resource], Some(&[key])).await.unwrap();
    let mut entries = results.pop().unwrap().1.unwrap();
    assert_eq!(entries.len(), 1, "{key}");
    entries.pop().unwrap()
}

/// Produces a record of `size` bytes.
async fn write(cluster: &Cluster, partition: i32, size: usize) -> ErrorCode {
    let producer = Producer::new(cluster.clone(), ProducerOptions::default()).unwrap();
    let value = vec![b'x'; size];
    let record = ProducerRecord {
        topic: "t",
        partition: Some(partition),
        value: Some(&value),
        ..ProducerRecord::default()
    };
    match producer.send(record).await.unwrap().await {
        Ok(_) => ErrorCode::None,
        Err(error) => error.code().unwrap(),
    }
}

/// Waits until a broker applied a change that another broker accepted.
async fn until(what: &str, condition: impl Fn() -> bool) {
    Polling::every_ms(10, TIMEOUT).until_true(what, async || condition()).await;
}

/// Opens a connection. Returns it if the broker answers a request.
async fn connect_raw(brokers: &Brokers, id: i32) -> Option<RawClient> {
    let mut client = brokers.client(id).await.unwrap();
    let response = client.call(0, &ApiVersionsRequest::default()).await;
    response.is_ok().then_some(client)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_can_configure_topics_that_another_broker_has_just_created() {
    let brokers = Brokers::start(2, &[]).await.unwrap();
    let mut client = brokers.client(2).await.unwrap();
    for number in 0..20 {
        let (name, partitions) = (format!("t-{number}"), 1);
        let spec = TopicSpec { name, partitions, replication_factor: 1, ..TopicSpec::default() };
        let name = spec.name.as_str().into();
        brokers.broker(1).parts().admin.create_topic(spec, false).await.unwrap();
        let resource = AlterConfigsResource {
            // A topic.
            resource_type: 2,
            resource_name: name,
            ..AlterConfigsResource::default()
        };
        let resources = vec![resource];
        let request = IncrementalAlterConfigsRequest {
            resources,
            ..IncrementalAlterConfigsRequest::default()
        };
        let response = client.call(1, &request).await.unwrap();
        assert_eq!(response.responses[0].error_code, 0, "{:?}", response.responses);
    }
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resource_that_occurs_twice_in_a_request_is_not_changed() {
    let brokers = Brokers::start(1, &[]).await.unwrap();
    let setting = |value: &str| AlterConfigsResource {
        // A group.
        resource_type: 32,
        resource_name: "group".into(),
        configs: vec![AlterableConfig {
            name: "consumer.session.timeout.ms".into(),
            value: Some(value.into()),
            ..AlterableConfig::default()
        }],
        ..AlterConfigsResource::default()
    };
    let resources = vec![setting("50000"), setting("55000")];
    let request =
        IncrementalAlterConfigsRequest { resources, ..IncrementalAlterConfigsRequest::default() };
    let response = brokers.client(1).await.unwrap().call(1, &request).await.unwrap();
    let codes: Vec<i16> = response.responses.iter().map(|response| response.error_code).collect();
    assert_eq!(codes, [ErrorCode::InvalidRequest.code(); 2]);
    assert!(brokers.broker(1).parts().image.load().group_overrides("group").is_empty());
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_takes_effect_at_once_and_survives_a_restart() {
    let mut brokers = Brokers::start(2, &[]).await.unwrap();
    let cluster = connect(&brokers).await;
    let admin = Admin::new(cluster.clone());
    // Broker 1 follows in partitions 0 and 1 and leads partitions 2 and 3.
    let leaders = [(0, [2, 1]), (1, [2, 1]), (2, [1, 2]), (3, [1, 2])];
    let assignments = leaders.map(|(partition, brokers)| (partition, brokers.map(BrokerId).into()));
    let topic = NewTopic { assignments: assignments.into(), ..NewTopic::new("t", -1, -1) };
    admin.create_topic(&topic).await.unwrap();
    let (one, all) = (ConfigResource::broker(BrokerId(1)), ConfigResource::all_brokers());

    // The default for all brokers.
    assert_eq!(write(&cluster, 0, 5000).await, ErrorCode::None);
    let small = vec![ConfigChange::set("message.max.bytes", "1000")];
    assert_eq!(alter(&admin, all.clone(), small).await, ErrorCode::None);
    let is_small = |id: i32| {
        let parts = brokers.broker(id).parts();
        let partition = parts.replicas.partition("t", 0).unwrap();
        partition.log().config().max_message_bytes == 1000
    };
    until("both brokers use the new limit", || is_small(1) && is_small(2)).await;
    assert_eq!(write(&cluster, 0, 5000).await, ErrorCode::MessageTooLarge);
    let entry = described(&admin, one.clone(), "message.max.bytes").await;
    assert_eq!(entry.source, ConfigSource::DynamicDefaultBroker);
    let sources: Vec<_> = entry.synonyms.iter().map(|(source, ..)| *source).collect();
    assert_eq!(sources, [ConfigSource::DynamicDefaultBroker, ConfigSource::Default]);

    // The configuration of one broker, which overrides the default.
    let large = vec![
        ConfigChange::set("message.max.bytes", "1000000"),
        ConfigChange::set("num.replica.fetchers", "2"),
        ConfigChange::set("log.cleaner.threads", "2"),
    ];
    assert_eq!(alter(&admin, one.clone(), large).await, ErrorCode::None);
    let entry = described(&admin, one.clone(), "message.max.bytes").await;
    assert_eq!((entry.source, entry.value.as_deref()), {
        (ConfigSource::DynamicBroker, Some("1000000"))
    });
    assert_eq!(brokers.broker(1).parts().replicas.logs().cleaner_threads(), 2);
    assert_eq!(brokers.broker(1).parts().replicas.fetcher_count(), 2);
    assert_eq!(brokers.broker(2).parts().replicas.fetcher_count(), 1);
    for partition in 0..4 {
        assert_eq!(write(&cluster, partition, 10).await, ErrorCode::None, "still replicated");
    }

    // If one change of a request is invalid, none takes effect.
    let refused = vec![
        ConfigChange::set("log.retention.ms", "5"),
        ConfigChange::set("num.replica.fetchers", "7"),
    ];
    assert_eq!(alter(&admin, one.clone(), refused).await, ErrorCode::InvalidRequest);
    let refused = vec![ConfigChange::set("listeners", "PLAINTEXT://127.0.0.1:1")];
    assert_eq!(alter(&admin, one.clone(), refused).await, ErrorCode::InvalidRequest);
    let entry = described(&admin, one.clone(), "log.retention.ms").await;
    assert_eq!(entry.source, ConfigSource::Default);

    // The configuration is stored in the coordinator.
    brokers.stop_broker(1).await.unwrap();
    brokers.start_broker(1).await.unwrap();
    let admin = Admin::new(connect(&brokers).await);
    let entry = described(&admin, one.clone(), "message.max.bytes").await;
    assert_eq!((entry.source, entry.value.as_deref()), {
        (ConfigSource::DynamicBroker, Some("1000000"))
    });
    assert_eq!(brokers.broker(1).parts().replicas.logs().cleaner_threads(), 2);
    let back = vec![ConfigChange::delete("message.max.bytes")];
    assert_eq!(alter(&admin, one.clone(), back).await, ErrorCode::None);
    let entry = described(&admin, one, "message.max.bytes").await;
    assert_eq!(entry.source, ConfigSource::DynamicDefaultBroker);
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn connection_limits_can_be_changed_at_runtime() {
    let brokers = Brokers::start(1, &[]).await.unwrap();
    let admin = Admin::new(connect(&brokers).await);
    let one = ConfigResource::broker(BrokerId(1));
    let first = connect_raw(&brokers, 1).await.expect("no limit yet");
    let tight = vec![ConfigChange::set("max.connections.per.ip", "1")];
    assert_eq!(alter(&admin, one.clone(), tight).await, ErrorCode::None);
    assert!(connect_raw(&brokers, 1).await.is_none(), "the limit is exceeded");
    // Open connections stay, so the administrator can raise the limit again.
    let wide = vec![ConfigChange::set("max.connections.per.ip.overrides", "127.0.0.1:500")];
    assert_eq!(alter(&admin, one.clone(), wide).await, ErrorCode::None);
    let second = connect_raw(&brokers, 1).await.expect("the address has its own limit");
    // The new list replaces the old one, so the limit of 1 applies to 127.0.0.1 again.
    let named = vec![ConfigChange::set("max.connections.per.ip.overrides", "192.0.2.1:5")];
    assert_eq!(alter(&admin, one.clone(), named).await, ErrorCode::None);
    assert!(connect_raw(&brokers, 1).await.is_none());
    let none = vec![
        ConfigChange::delete("max.connections.per.ip"),
        ConfigChange::delete("max.connections.per.ip.overrides"),
    ];
    assert_eq!(alter(&admin, one, none).await, ErrorCode::None);
    assert!(connect_raw(&brokers, 1).await.is_some());
    drop((first, second));
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_default_must_fit_the_configs_of_every_broker() {
    let brokers = Brokers::start(2, &[]).await.unwrap();
    let admin = Admin::new(connect(&brokers).await);
    let threads = vec![ConfigChange::set("log.cleaner.threads", "2")];
    assert_eq!(alter(&admin, ConfigResource::broker(BrokerId(2)), threads).await, ErrorCode::None);
    let resource = AlterConfigsResource {
        // All brokers.
        resource_type: 4,
        configs: vec![AlterableConfig {
            name: "log.cleaner.dedupe.buffer.size".into(),
            value: Some("2000000".into()),
            ..AlterableConfig::default()
        }],
        ..AlterConfigsResource::default()
    };
    let request =
        IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    let response = brokers.client(1).await.unwrap().call(1, &request).await.unwrap();
    let message = response.responses[0].error_message.as_deref().unwrap_or_default();
    assert!(message.starts_with("On broker 2: log.cleaner.dedupe.buffer.size"), "{message}");
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_of_another_listener_cannot_keep_brokers_out() {
    let listeners = "PLAINTEXT://127.0.0.1:0,OUTSIDE://127.0.0.1:0";
    let protocols = "PLAINTEXT:PLAINTEXT,OUTSIDE:PLAINTEXT";
    let properties = [
        ("listeners", listeners),
        ("listener.security.protocol.map", protocols),
        ("max.connections", "10"),
    ];
    let brokers = Brokers::start(1, &properties).await.unwrap();
    let mut crowd = Vec::new();
    loop {
        let mut client = RawClient::connect(brokers.broker(1).addresses["OUTSIDE"]).await.unwrap();
        if client.call(0, &ApiVersionsRequest::default()).await.is_err() {
            break;
        }
        crowd.push(client);
    }
    let mut peer = RawClient::connect(brokers.broker(1).addresses["PLAINTEXT"]).await.unwrap();
    assert!(peer.call(0, &ApiVersionsRequest::default()).await.is_ok(), "{}", crowd.len());
    brokers.stop().await;
}
