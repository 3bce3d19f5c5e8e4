//! The shop's topics and schemas.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::Context as _;
use ottla_client::admin::{Admin, ConfigResource, NewTopic};
use ottla_client::cluster::Cluster;
use ottla_operations::configs;
use ottla_operations::registry::{Encoder, RegistryClient, Schema};
use ottla_operations::topics::ensure;

pub(super) const ORDERS: &str = "orders";
pub(super) const DEAD_LETTERS: &str = "orders.dead-letters";
pub(super) const PAYMENTS: &str = "payments";
pub(super) const SHIPMENTS: &str = "shipments";
pub(super) const PAGE_VIEWS: &str = "page-views";
pub(super) const CUSTOMERS: &str = "customers";
pub(super) const INVENTORY: &str = "inventory";

pub(super) const COUNT: usize = 7;

/// Each with its partitions, and whether it is compacted.
const TOPICS: [(&str, i32, bool); COUNT] = [
    (ORDERS, 6, false),
    (DEAD_LETTERS, 1, false),
    (PAYMENTS, 3, false),
    (SHIPMENTS, 3, false),
    (PAGE_VIEWS, 6, false),
    (CUSTOMERS, 3, true),
    (INVENTORY, 1, true),
];

/// The logs stay below 200 MB on each broker, however long the demo runs.
const SEGMENT_BYTES: &str = "2097152";
const RETENTION_BYTES: &str = "6291456";

/// `MORE` stands for the fields of the second version.
const ORDER: &str = r#"{"type":"record","name":"Order","namespace":"shop","fields":[
{"name":"id","type":"long"},
{"name":"customer","type":"string"},
{"name":"country","type":"string"},
{"name":"items","type":{"type":"array","items":{"type":"record","name":"Item","fields":[
{"name":"sku","type":"string"},{"name":"quantity","type":"int"},
{"name":"price","type":"double"}]}}},
{"name":"total","type":"double"}MORE]}"#;

const ORDER_ADDITIONS: &str = r#",
{"name":"channel","type":{"type":"enum","name":"Channel","symbols":["WEB","IOS","ANDROID"]},
"default":"WEB"},
{"name":"coupon","type":["null","string"],"default":null}"#;

const PAYMENT: &str = r#"syntax = "proto3";
package shop;

message Payment {
  uint64 id = 1;
  int64 order = 2;
  int64 cents = 3;
  string currency = 4;
  Method method = 5;

  enum Method {
    UNKNOWN = 0;
    CARD = 1;
    WALLET = 2;
    INVOICE = 3;
  }
}
"#;

const SHIPMENT: &str = r#"{"title":"Shipment","type":"object","properties":{
"order":{"type":"integer"},"carrier":{"type":"string"},"tracking":{"type":"string"},
"status":{"enum":["packed","shipped","delivered"]}},"required":["order","status"]}"#;

pub(super) struct Encoders {
    pub order: Encoder,
    pub payment: Encoder,
    pub shipment: Encoder,
}

/// The shop's names among the topics of a data folder, whose brokers need not run.
pub(super) fn names_in(dir: &Path) -> BTreeSet<&'static str> {
    let entries = |dir: &Path| std::fs::read_dir(dir).into_iter().flatten().flatten();
    let mut names = BTreeSet::new();
    for partition in entries(dir).flat_map(|broker| entries(&broker.path())) {
        let folder = partition.file_name();
        let topic = folder.to_str().and_then(|it| it.rsplit_once('-')).map(|(topic, _)| topic);
        names.extend(TOPICS.into_iter().map(|(name, ..)| name).find(|name| topic == Some(*name)));
    }
    names
}

/// Fails if one of the names belongs to another topic. The shop's have an unusual segment size.
pub(super) async fn check_names(admin: &Admin) -> anyhow::Result<()> {
    let metadata = admin.cluster().refresh_all().await?;
    for (name, ..) in TOPICS.into_iter().filter(|(name, ..)| metadata.topic(name).is_some()) {
        let entries = configs::describe(admin, ConfigResource::topic(name)).await?;
        let size = entries.iter().find(|entry| entry.name == "segment.bytes");
        anyhow::ensure!(
            size.and_then(|entry| entry.value.as_deref()) == Some(SEGMENT_BYTES),
            "it would write to your topic {name}; give it a data directory of its own with --dir"
        );
    }
    Ok(())
}

/// Creates the topics that are missing. Returns whether the shop is new.
pub(super) async fn create(admin: &Admin) -> anyhow::Result<bool> {
    let metadata = admin.cluster().refresh_all().await?;
    let replicas = i16::try_from(metadata.brokers.len().min(3))?;
    for (name, partitions, is_compacted) in TOPICS {
        let mut topic = NewTopic::new(name, partitions, replicas);
        let limit = match is_compacted {
            true => ("cleanup.policy", "compact"),
            false => ("retention.bytes", RETENTION_BYTES),
        };
        let configs = [("segment.bytes", SEGMENT_BYTES), limit];
        topic.configs = configs.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        ensure(admin.cluster(), &topic).await?;
    }
    Ok(metadata.topic(ORDERS).is_none())
}

/// Registering a schema again changes nothing.
pub(super) async fn register(cluster: &Cluster) -> anyhow::Result<Encoders> {
    let registry = RegistryClient::discover(cluster).await?;
    let registry = registry.context("the brokers serve no schema registry")?;
    let encoder = async |topic: &str, schema_type: &str, text: String| {
        let subject = format!("{topic}-value");
        let schema = Schema { schema_type: schema_type.to_owned(), text, ..Schema::default() };
        let version = registry.register(&subject, &schema, false).await?.version;
        anyhow::Ok(Encoder::new(&registry, &subject, Some(version), None).await?)
    };
    encoder(ORDERS, "AVRO", ORDER.replace("MORE", "")).await?;
    Ok(Encoders {
        order: encoder(ORDERS, "AVRO", ORDER.replace("MORE", ORDER_ADDITIONS)).await?,
        payment: encoder(PAYMENTS, "PROTOBUF", PAYMENT.to_owned()).await?,
        shipment: encoder(SHIPMENTS, "JSON", SHIPMENT.to_owned()).await?,
    })
}
