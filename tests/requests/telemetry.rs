//! Metrics that clients push to the broker (KIP-714).

use ottla_common::types::Uuid;
use ottla_protocol::messages::api_versions::ApiVersionsRequest;
use ottla_protocol::messages::describe_configs::request::DescribeConfigsResource;
use ottla_protocol::messages::describe_configs::{DescribeConfigsRequest, DescribeConfigsResponse};
use ottla_protocol::messages::get_telemetry_subscriptions::{
    GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse,
};
use ottla_protocol::messages::incremental_alter_configs::IncrementalAlterConfigsRequest;
use ottla_protocol::messages::incremental_alter_configs::request::{
    AlterConfigsResource, AlterableConfig,
};
use ottla_protocol::messages::list_config_resources::ListConfigResourcesRequest;
use ottla_protocol::messages::push_telemetry::PushTelemetryRequest;
use ottla_protocol::{ApiKey, ErrorCode};
use ottla_tests::node::Node;
use ottla_tests::raw::RawClient;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The resource type of metrics subscriptions.
const CLIENT_METRICS: i8 = 16;

/// The gauge `org.apache.kafka.producer.x` with the value 2.5 and the label `topic="t"`, in the
/// format of OpenTelemetry.
fn metrics() -> Vec<u8> {
    // A length-delimited protobuf field (wire type 2) of less than 128 bytes.
    let field = |number: u8, bytes: &[u8]| {
        let size = u8::try_from(bytes.len()).unwrap();
        [&[number << 3 | 2, size], bytes].concat()
    };
    let value = [&[4 << 3 | 1][..], &2.5_f64.to_le_bytes()].concat();
    let label = field(7, &[field(1, b"topic"), field(2, &field(1, b"t"))].concat());
    let gauge = field(5, &field(1, &[value, label].concat()));
    let metric = field(2, &[field(1, b"org.apache.kafka.producer.x"), gauge].concat());
    field(1, &field(2, &metric))
}

/// Sets or, without a value, deletes configs of the subscription `s`.
async fn alter(client: &mut RawClient, configs: &[(&str, Option<&str>)]) -> i16 {
    let configs = configs.iter().map(|(name, value)| AlterableConfig {
        name: (*name).into(),
        config_operation: i8::from(value.is_none()),
        value: value.map(Into::into),
        ..AlterableConfig::default()
    });
    let resource = AlterConfigsResource {
        resource_type: CLIENT_METRICS,
        resource_name: "s".into(),
        configs: configs.collect(),
        ..AlterConfigsResource::default()
    };
    let request =
        IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    client.call(1, &request).await.unwrap().responses[0].error_code
}

async fn subscription(client: &mut RawClient, id: Uuid) -> GetTelemetrySubscriptionsResponse {
    let request = GetTelemetrySubscriptionsRequest { client_instance_id: id, ..Default::default() };
    client.call(0, &request).await.unwrap()
}

/// The number of subscriptions that versions 0 and 1 of ListConfigResources return.
async fn listed(client: &mut RawClient) -> [usize; 2] {
    let mut counts = [0; 2];
    for (version, count) in [0, 1].into_iter().zip(&mut counts) {
        let mut request = ListConfigResourcesRequest::default();
        if version == 1 {
            request.resource_types = vec![CLIENT_METRICS];
        }
        *count = client.call(version, &request).await.unwrap().config_resources.len();
    }
    counts
}

async fn described(client: &mut RawClient) -> DescribeConfigsResponse {
    let resource = DescribeConfigsResource {
        resource_type: CLIENT_METRICS,
        resource_name: "s".into(),
        configuration_keys: None,
        ..Default::default()
    };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    client.call(4, &request).await.unwrap()
}

/// Whether ApiVersions lists the telemetry APIs in this version.
async fn offers_telemetry(client: &mut RawClient, version: i16) -> bool {
    let request = ApiVersionsRequest {
        client_software_name: "test".into(),
        client_software_version: "1".into(),
        ..ApiVersionsRequest::default()
    };
    let offered = client.call(version, &request).await.unwrap().api_keys;
    offered.iter().any(|api| api.api_key == ApiKey::GetTelemetrySubscriptions.code())
}

async fn scrape(node: &Node) -> String {
    let mut stream = TcpStream::connect(node.http_address().unwrap()).await.unwrap();
    stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    answer
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_can_push_the_metrics_of_a_subscription() {
    let node = Node::start(&[("http.listen", "127.0.0.1:0")]).await.unwrap();
    let mut client = node.client().await.unwrap();

    // There is no subscription yet.
    assert!(!offers_telemetry(&mut client, 4).await);
    assert!(offers_telemetry(&mut client, 0).await, "old versions list all APIs");
    let nothing = subscription(&mut client, Uuid::ZERO).await;
    assert_eq!(nothing.error_code, 0);
    assert!(nothing.requested_metrics.is_empty() && !nothing.client_instance_id.is_zero());
    let id = nothing.client_instance_id;
    let again = subscription(&mut client, id).await;
    assert_eq!(again.error_code, ErrorCode::ThrottlingQuotaExceeded.code());

    // An administrator creates a subscription.
    let bad = [("interval.ms", Some("5"))];
    assert_eq!(alter(&mut client, &bad).await, ErrorCode::InvalidRequest.code());
    let bad = [("match", Some("nobody=.*"))];
    assert_eq!(alter(&mut client, &bad).await, ErrorCode::InvalidConfig.code());
    assert_eq!(listed(&mut client).await, [0, 0]);
    let set = [
        ("metrics", Some("org.apache.kafka.producer.")),
        ("interval.ms", Some("100")),
        ("match", Some("client_source_address=127\\.0\\.0\\.1")),
    ];
    assert_eq!(alter(&mut client, &set).await, 0);
    assert_eq!(listed(&mut client).await, [1, 1]);
    assert!(offers_telemetry(&mut client, 4).await);
    let configs = described(&mut client).await.results.remove(0).configs;
    let shown = configs.iter().map(|config| (&*config.name, config.config_source));
    // Source 7 means that the value is set in the subscription.
    assert_eq!(shown.collect::<Vec<_>>(), [("interval.ms", 7), ("match", 7), ("metrics", 7)]);

    // The subscription has changed, so the client may ask again before its interval ends.
    let new = subscription(&mut client, id).await;
    assert_eq!((new.error_code, new.client_instance_id), (0, id));
    assert_eq!(new.requested_metrics[0], *"org.apache.kafka.producer.");
    assert_eq!((new.push_interval_ms, new.telemetry_max_bytes), (100, 1 << 20));
    assert!(!new.delta_temporality && new.accepted_compression_types.contains(&4));
    let push = PushTelemetryRequest {
        client_instance_id: id,
        subscription_id: new.subscription_id,
        metrics: metrics().into(),
        ..PushTelemetryRequest::default()
    };
    let stale = PushTelemetryRequest { subscription_id: nothing.subscription_id, ..push.clone() };
    let error = client.call(0, &stale).await.unwrap().error_code;
    assert_eq!(error, ErrorCode::UnknownSubscriptionId.code());
    assert_eq!(subscription(&mut client, id).await.error_code, 0, "not throttled after the error");
    let last = PushTelemetryRequest { terminating: true, ..push };
    assert_eq!(client.call(0, &last).await.unwrap().error_code, 0);
    let error = client.call(0, &last).await.unwrap().error_code;
    assert_eq!(error, ErrorCode::InvalidRequest.code(), "a push after the terminating one");

    let metrics = scrape(&node).await;
    let line = metrics.lines().find(|line| line.starts_with("ottla_broker_client_producer_x{"));
    let line = line.unwrap_or_else(|| panic!("the metric is missing in {metrics}"));
    assert!(line.contains(&format!("client_instance_id=\"{id}\"")) && line.ends_with(" 2.5"));
    assert!(line.contains("topic=\"t\""), "{line}");
    assert!(metrics.contains("ottla_broker_telemetry_clients_info{"), "{metrics}");

    // Deleting all of its configs deletes the subscription.
    let none = [("metrics", None), ("interval.ms", None), ("match", None)];
    assert_eq!(alter(&mut client, &none).await, 0);
    assert_eq!(listed(&mut client).await, [0, 0]);
    node.stop().await;
}
