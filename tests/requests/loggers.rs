//! Log levels that change at runtime (KIP-412).

use ottla_client::admin::{Admin, ConfigChange, ConfigResource, ConfigResourceType, ConfigSource};
use ottla_client::cluster::{Cluster, ClusterOptions};
use ottla_common::logging;
use ottla_common::logging::LogFormat;
use ottla_protocol::ErrorCode;
use ottla_tests::node::Node;

/// The loggers of broker 1.
fn loggers() -> ConfigResource {
    ConfigResource { kind: ConfigResourceType::BrokerLogger, name: "1".to_owned() }
}

/// The level of a logger, or `None` if the logger does not exist.
async fn level(admin: &Admin, logger: &str) -> Option<String> {
    let mut results = admin.describe_configs(&[loggers()], Some(&[logger])).await.unwrap();
    let entry = results.pop().unwrap().1.unwrap().pop()?;
    assert_eq!((entry.source, entry.read_only), (ConfigSource::BrokerLogger, false));
    entry.value
}

async fn alter(admin: &Admin, change: ConfigChange) -> ErrorCode {
    let changes = [(loggers(), vec![change])];
    let results = admin.incremental_alter_configs(&changes, false).await.unwrap();
    results[0].1.as_ref().err().map_or(ErrorCode::None, |error| error.code().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn log_levels_can_be_changed_at_runtime() {
    // Log levels are global to the process, so no other test of this program may change them.
    logging::start(LogFormat::Text, "off").unwrap();
    let node = Node::start(&[]).await.unwrap();
    let address = node.address.to_string();
    let cluster = Cluster::connect(&[&address], ClusterOptions::default()).await.unwrap();
    let admin = Admin::new(cluster);
    let set = |logger: &str, level: &str| ConfigChange::set(logger, level);
    assert_eq!(alter(&admin, set("root", "ERROR")).await, ErrorCode::None);
    for (logger, expected) in [
        ("root", Some("ERROR")),
        ("ottla_broker.broker", Some("ERROR")),
        ("ottla_broker.nothing", None),
    ] {
        assert_eq!(level(&admin, logger).await.as_deref(), expected, "{logger}");
    }

    assert_eq!(alter(&admin, set("ottla_broker.broker", "FATAL")).await, ErrorCode::None);
    assert_eq!(level(&admin, "ottla_broker.broker").await.as_deref(), Some("FATAL"));
    assert_eq!(level(&admin, "ottla_broker").await.as_deref(), Some("ERROR"));
    let unset = ConfigChange::delete("ottla_broker.broker");
    assert_eq!(alter(&admin, unset).await, ErrorCode::None);
    assert_eq!(level(&admin, "ottla_broker.broker").await.as_deref(), Some("ERROR"));

    for (change, code) in [
        (set("ottla_broker.nothing", "INFO"), ErrorCode::InvalidConfig),
        (set("root", "loud"), ErrorCode::InvalidConfig),
        (ConfigChange::delete("root"), ErrorCode::InvalidRequest),
    ] {
        assert_eq!(alter(&admin, change).await, code);
    }
    node.stop().await;
}
