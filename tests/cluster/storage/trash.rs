//! Deleted topics come back: whole, on all brokers, with their configs and their groups' offsets.

mod producers;

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_client::admin::{Admin, ConfigChange, ConfigResource, NewTopic};
use ottla_client::cluster::{Cluster, ClusterOptions};
use ottla_client::producer::{Producer, ProducerOptions, ProducerRecord};
use ottla_common::acl::{
    AclBinding, AclEntry, AclOperation, HostPattern, Permission, ResourcePattern, ResourceType,
};
use ottla_common::cluster_tree::TrashedTopic;
use ottla_common::coordination::client::{Client, ClientConfig};
use ottla_common::trash_requests::RestoreOptions;
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_protocol::error_code::ErrorCode;
use ottla_tests::brokers::Brokers;
use ottla_tests::polling::Polling;

/// The timeout for everything that a test waits for.
const TIMEOUT: Duration = Duration::from_secs(60);

const TOPIC: &str = "orders";

async fn connect(brokers: &Brokers) -> Admin {
    let bootstrap = brokers.bootstrap();
    let servers: Vec<&str> = bootstrap.split(',').collect();
    Admin::new(Cluster::connect(&servers, ClusterOptions::default()).await.unwrap())
}

async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    Polling::every_ms(10, TIMEOUT).until_true(what, async || condition()).await;
}

fn first() -> TopicPartition {
    TopicPartition::new(TOPIC, 0)
}

/// Brokers with a topic of one partition, a config, the records 0 to 9, and a group at offset 7.
async fn cluster(count: i16) -> (Brokers, Admin) {
    let few =
        [("offsets.topic.num.partitions", "1"), ("transaction.state.log.num.partitions", "1")];
    let brokers = Brokers::start(count.into(), &few).await.unwrap();
    let admin = connect(&brokers).await;
    let configs = BTreeMap::from([("retention.ms".to_owned(), "-1".to_owned())]);
    admin.create_topic(&NewTopic { configs, ..NewTopic::new(TOPIC, 1, count) }).await.unwrap();
    produce(&Producer::new(admin.cluster().clone(), ProducerOptions::default()).unwrap(), 10).await;
    let committed = admin.set_group_offsets("g", &BTreeMap::from([(first(), 7)])).await.unwrap();
    assert!(committed[0].1.is_ok());
    (brokers, admin)
}

async fn produce(producer: &Producer, count: u8) {
    for number in 0..count {
        let value = Some(&[number][..]);
        let record =
            ProducerRecord { topic: TOPIC, partition: Some(0), value, ..ProducerRecord::default() };
        producer.send(record).await.unwrap().await.unwrap();
    }
}

async fn delete(admin: &Admin) {
    admin.delete_topics(&[TOPIC]).await.unwrap().remove(0).1.unwrap();
}

/// Restores the topic that was deleted first. Returns its incomplete partitions.
async fn restore(admin: &Admin, options: RestoreOptions) -> Result<Vec<i32>, Option<ErrorCode>> {
    let deleted = admin.deleted_topics(Some(TOPIC)).await.unwrap();
    admin.restore_topic(&deleted[0], options).await.map_err(|error| error.code())
}

async fn tree(brokers: &Brokers) -> Client {
    Client::connect(ClientConfig::new(vec![brokers.coordinator.to_string()], "test")).await.unwrap()
}

async fn group_offset(admin: &Admin) -> Option<i64> {
    admin.group_offsets("g").await.unwrap().get(&first()).map(|committed| committed.offset)
}

/// Waits until all running brokers are in sync, with the offsets from `start` to `end` committed.
async fn until_all_have(brokers: &Brokers, start: i64, end: i64) {
    for id in brokers.ids() {
        let parts = brokers.broker(id).parts();
        until(&format!("broker {id} has the offsets from {start} to {end}"), || {
            let image = parts.image.load();
            let in_sync = image.topic(TOPIC).map_or(0, |topic| topic.partitions[0].isr.len());
            let held = parts.replicas.partition(TOPIC, 0).ok();
            let ends =
                held.map(|held| (held.log().log_start_offset(), held.log().last_stable_offset()));
            in_sync == brokers.ids().count() && ends == Some((start, end))
        })
        .await;
    }
}

fn segment(brokers: &Brokers, id: i32) -> Vec<u8> {
    std::fs::read(brokers.folder(id).join("0/orders-0/00000000000000000000.log")).unwrap()
}

fn trash_bytes(brokers: &Brokers, id: i32) -> u64 {
    brokers.broker(id).parts().replicas.logs().dirs()[0].trash().size_bytes()
}

fn empty_trash(brokers: &Brokers, id: i32) {
    let dir = &brokers.broker(id).parts().replicas.logs().dirs()[0];
    std::fs::remove_dir_all(dir.trash().path()).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_deleted_topic_comes_back_whole_on_three_brokers_after_a_restart() {
    let (mut brokers, admin) = cluster(3).await;
    admin.delete_records(&[(first(), 2)]).await.remove(0).1.unwrap();
    let records = segment(&brokers, 1);
    let before = brokers.broker(1).parts().image.load().topic(TOPIC).unwrap().clone();
    delete(&admin).await;
    assert_eq!(group_offset(&admin).await, None);
    let listed = admin.deleted_topics(None).await.unwrap().remove(0);
    assert_eq!((listed.id, listed.size_bytes), (before.id, records.len() as u64));
    for id in 1..=3 {
        assert_eq!(trash_bytes(&brokers, id), records.len() as u64);
        brokers.stop_broker(id).await.unwrap();
    }
    for id in 1..=3 {
        brokers.start_broker(id).await.unwrap();
    }
    let admin = connect(&brokers).await;
    assert_eq!(restore(&admin, RestoreOptions::default()).await, Ok(vec![]));
    until_all_have(&brokers, 2, 10).await;
    assert!((1..=3).all(|id| segment(&brokers, id) == records && trash_bytes(&brokers, id) == 0));
    let image = brokers.broker(1).parts().image.load();
    assert_eq!(image.topic_overrides(TOPIC)["retention.ms"], "-1");
    let leader_epoch = image.topic_by_id(before.id).unwrap().partitions[0].leader_epoch;
    assert!(leader_epoch > before.partitions[0].leader_epoch);
    assert_eq!(group_offset(&admin).await, Some(7));
    assert!(admin.deleted_topics(None).await.unwrap().is_empty());
    produce(&Producer::new(admin.cluster().clone(), ProducerOptions::default()).unwrap(), 1).await;
    until_all_have(&brokers, 2, 11).await;
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn brokers_that_were_down_or_have_emptied_their_trash_copy_the_restored_topic() {
    let (mut brokers, admin) = cluster(3).await;
    let records = segment(&brokers, 1);
    brokers.stop_broker(3).await.unwrap();
    delete(&admin).await;
    admin.deleted_topics(None).await.unwrap();
    empty_trash(&brokers, 1);
    brokers.stop_broker(2).await.unwrap();
    let admin = connect(&brokers).await;
    let refused = restore(&admin, RestoreOptions::default()).await;
    assert_eq!(refused, Err(Some(ErrorCode::EligibleLeadersNotAvailable)));
    brokers.start_broker(2).await.unwrap();
    assert_eq!(restore(&admin, RestoreOptions::default()).await, Ok(vec![]));
    brokers.start_broker(3).await.unwrap();
    until_all_have(&brokers, 0, 10).await;
    assert!((1..=3).all(|id| segment(&brokers, id) == records));
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_has_taken_the_name_is_replaced_only_on_request() {
    let (brokers, admin) = cluster(1).await;
    delete(&admin).await;
    let other = admin.create_topic(&NewTopic::new(TOPIC, 2, 1)).await.unwrap();
    assert_eq!(group_offset(&admin).await, None);
    let refused = restore(&admin, RestoreOptions::default()).await;
    assert_eq!(refused, Err(Some(ErrorCode::TopicAlreadyExists)));
    let replace = RestoreOptions { replace: true, ..RestoreOptions::default() };
    assert_eq!(restore(&admin, replace).await, Ok(vec![]));
    until_all_have(&brokers, 0, 10).await;
    assert_eq!(group_offset(&admin).await, Some(7));
    assert_eq!(admin.deleted_topics(None).await.unwrap()[0].id, other.id);
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_without_a_complete_copy_is_restored_only_on_request() {
    let (brokers, admin) = cluster(1).await;
    delete(&admin).await;
    admin.deleted_topics(None).await.unwrap();
    empty_trash(&brokers, 1);
    assert_eq!(admin.deleted_topics(None).await.unwrap()[0].incomplete, [0]);
    let lossy = RestoreOptions { allow_loss: true, ..RestoreOptions::default() };
    assert_eq!(restore(&admin, lossy).await, Ok(vec![0]));
    until_all_have(&brokers, 0, 0).await;
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_that_was_open_when_an_older_version_deleted_its_topic_is_aborted() {
    let (brokers, admin) = cluster(1).await;
    let options = ProducerOptions { transactional_id: Some("x".into()), ..Default::default() };
    let producer = Producer::new(admin.cluster().clone(), options).unwrap();
    producer.init_transactions().await.unwrap();
    producer.begin_transaction().await.unwrap();
    produce(&producer, 2).await;
    delete(&admin).await;
    let image = &brokers.broker(1).parts().image;
    let (id, record) = image.load().trash.get_min().cloned().unwrap();
    let older = TrashedTopic { keeps_transactions: false, ..(*record.value).clone() };
    tree(&brokers).await.set(&TrashedTopic::path(id), older.encode(), None).await.unwrap();
    until("the broker has the record", || *image.load().trash[&id].value == older).await;
    assert_eq!(restore(&admin, RestoreOptions::default()).await, Ok(vec![]));
    until_all_have(&brokers, 0, 13).await;
    let dir = brokers.broker(1).parts().replicas.partition(TOPIC, 0).unwrap().log().figures().dir;
    assert!(dir.path().join(format!("{TOPIC}-0/00000000000000000000.txnindex")).exists());
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_replicas_of_an_unregistered_broker_are_restored_on_another() {
    let mut brokers = Brokers::start(3, &[]).await.unwrap();
    let admin = connect(&brokers).await;
    admin.create_topic(&NewTopic::new(TOPIC, 1, 2)).await.unwrap();
    produce(&Producer::new(admin.cluster().clone(), ProducerOptions::default()).unwrap(), 10).await;
    until("all brokers know the topic", || {
        brokers.ids().all(|id| brokers.broker(id).parts().image.load().topic(TOPIC).is_some())
    })
    .await;
    let topic = brokers.broker(1).parts().image.load().topic(TOPIC).unwrap().clone();
    let BrokerId(removed) = topic.partitions[0].replicas[1];
    delete(&admin).await;
    brokers.stop_broker(removed).await.unwrap();
    until("the others know that it has stopped", || {
        brokers.ids().all(|id| brokers.broker(id).parts().image.load().brokers.len() == 2)
    })
    .await;
    let admin = connect(&brokers).await;
    admin.unregister_broker(BrokerId(removed)).await.unwrap();
    assert_eq!(restore(&admin, RestoreOptions::default()).await, Ok(vec![]));
    until_all_have(&brokers, 0, 10).await;
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn purged_and_expired_topics_leave_nothing() {
    let (brokers, admin) = cluster(1).await;
    admin.purge_topics(&[TOPIC]).await.unwrap().remove(0).1.unwrap();
    assert!(admin.deleted_topics(None).await.unwrap().is_empty());
    assert_eq!(trash_bytes(&brokers, 1), 0);
    for expires in [false, true] {
        let admin = connect(&brokers).await;
        admin.create_topic(&NewTopic::new(TOPIC, 1, 1)).await.unwrap();
        let producer = Producer::new(admin.cluster().clone(), ProducerOptions::default());
        produce(&producer.unwrap(), 1).await;
        delete(&admin).await;
        let id = admin.deleted_topics(None).await.unwrap()[0].id;
        assert!(trash_bytes(&brokers, 1) > 0);
        if expires {
            let change = vec![ConfigChange::set("log.trash.retention.ms", "1")];
            let changes = [(ConfigResource::all_brokers(), change)];
            admin.incremental_alter_configs(&changes, false).await.unwrap().remove(0).1.unwrap();
        } else {
            admin.purge_deleted_topic(id).await.unwrap();
        }
        let image = &brokers.broker(1).parts().image;
        until("the trash is empty", || {
            trash_bytes(&brokers, 1) == 0 && image.load().trash.is_empty()
        })
        .await;
    }
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_needs_the_rights_to_create_and_to_delete() {
    let guarded = [
        ("authorizer.class.name", "kafka.security.authorizer.AclAuthorizer"),
        ("allow.everyone.if.no.acl.found", "true"),
    ];
    let brokers = Brokers::start(1, &guarded).await.unwrap();
    let admin = connect(&brokers).await;
    admin.create_topic(&NewTopic::new(TOPIC, 1, 1)).await.unwrap();
    delete(&admin).await;
    let deleted = admin.deleted_topics(None).await.unwrap().remove(0);
    let allow = |pattern, operation| {
        let (principal, host) = ("User:ANONYMOUS".to_owned(), HostPattern::any());
        let entry = AclEntry { principal, host, operation, permission: Permission::Allow };
        AclBinding { pattern, entry }
    };
    let on_topic =
        |operation| allow(ResourcePattern::literal(ResourceType::Topic, TOPIC), operation);
    let alter = allow(ResourcePattern::cluster(), AclOperation::Alter);
    admin.create_acls(&[alter, on_topic(AclOperation::Create)]).await.unwrap();
    assert!(admin.deleted_topics(None).await.unwrap().is_empty(), "it may not describe the name");
    let refused = admin.restore_topic(&deleted, RestoreOptions::default()).await.unwrap_err();
    assert_eq!(refused.code(), Some(ErrorCode::TopicAuthorizationFailed));
    admin.create_acls(&[on_topic(AclOperation::Delete)]).await.unwrap();
    assert_eq!(restore(&admin, RestoreOptions::default()).await, Ok(vec![]));
    brokers.stop().await;
}
