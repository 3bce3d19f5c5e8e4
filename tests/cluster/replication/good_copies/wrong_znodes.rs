//! A znode that is lost or mistyped deletes no records, is reported, and can be mended while the
//! brokers run.

use ottla_common::cluster_tree::{ConfigKind, ConfigOverrides, TopicAssignment};
use ottla_common::coordination::client::{Client, ClientConfig};
use ottla_common::coordination::protocol::CreateMode;
use ottla_common::types::{BrokerId, TopicPartition, Uuid};

use super::*;

async fn tree(brokers: &Brokers) -> Client {
    let config = ClientConfig::new(vec![brokers.coordinator.to_string()], "an operator");
    Client::connect(config).await.unwrap()
}

async fn until_mended(brokers: &Brokers, in_sync_replicas: usize) {
    let is_mended = |id| {
        let has_warnings = !brokers.broker(id).parts().problems.sentences().is_empty();
        in_sync(brokers, id) == in_sync_replicas && !has_warnings
    };
    until(|| brokers.ids().all(is_mended), "all serve and none warns").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_is_suspended_while_the_configs_of_a_topic_are_lost() {
    let mut brokers = start(1, "1").await;
    let (admin, tree) = (Admin::new(connect(&brokers).await), tree(&brokers).await);
    let keep = [(ConfigResource::topic(TOPIC), vec![ConfigChange::set("retention.ms", "-1")])];
    admin.incremental_alter_configs(&keep, false).await.unwrap();
    let image = brokers.broker(1).parts().image.clone();
    until(|| image.load().flaws.unmarked_configs().count() == 0, "the configs are marked").await;
    let path = ConfigOverrides::path(ConfigKind::Topics, TOPIC);
    let right = tree.get(&path).await.unwrap().unwrap().0.to_vec();
    brokers.stop_broker(1).await.unwrap();
    tree.delete_recursive("/config", None).await.unwrap();
    brokers.start_broker(1).await.unwrap();
    until_warned(&brokers, 1, "/config/topics/orders is missing").await;
    let logs = brokers.broker(1).parts().replicas.logs().clone();
    let config = || logs.log(&TopicPartition::new(TOPIC, 0)).unwrap().config();
    assert!(!config().cleanup_delete);
    tree.create(&path, right, CreateMode::Persistent).await.unwrap();
    until_mended(&brokers, 1).await;
    assert_eq!((config().cleanup_delete, config().retention_ms), (true, -1));
    tree.close().await;
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn the_logs_of_a_topic_outlast_any_wrong_value_of_its_znode() {
    let mut brokers = start(2, "2").await;
    produce(&brokers, 5).await;
    let (tree, path) = (tree(&brokers).await, TopicAssignment::path(TOPIC));
    let right = TopicAssignment::decode(&tree.get(&path).await.unwrap().unwrap().0).unwrap();
    let mut elsewhere = right.clone();
    elsewhere.partitions[0].replicas = vec![BrokerId(11), BrokerId(12)];
    let other_id = TopicAssignment { topic_id: Uuid([7; 16]), ..right.clone() };
    for wrong in [elsewhere.encode(), other_id.encode(), b"oops".to_vec()] {
        let whole = bytes(&folder(&brokers, 1));
        tree.set(&path, wrong, None).await.unwrap();
        until_warned(&brokers, 1, TOPIC).await;
        brokers.stop_broker(2).await.unwrap();
        brokers.start_broker(2).await.unwrap();
        until_warned(&brokers, 2, TOPIC).await;
        assert!([1, 2].iter().all(|id| bytes(&folder(&brokers, *id)) == whole));
        tree.set(&path, right.encode(), None).await.unwrap();
        until_mended(&brokers, 2).await;
        produce(&brokers, 1).await;
        assert!(bytes(&folder(&brokers, 2)).starts_with(&whole));
    }
    tree.close().await;
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_whose_znode_was_removed_is_not_created_on_demand() {
    let mut brokers = start(1, "1").await;
    let tree = tree(&brokers).await;
    brokers.stop_broker(1).await.unwrap();
    tree.delete_recursive(&TopicAssignment::path(TOPIC), None).await.unwrap();
    brokers.start_broker(1).await.unwrap();
    until_warned(&brokers, 1, "kept but not served").await;
    let refusal = brokers.broker(1).parts().admin.auto_create_topic(TOPIC).await.unwrap_err();
    assert!(refusal.message.contains("was not deleted"), "{refusal}");
    let admin = Admin::new(connect(&brokers).await);
    admin.create_topic(&NewTopic::new(TOPIC, 1, 1)).await.unwrap();
    until_mended(&brokers, 1).await;
    tree.close().await;
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_trash_keeps_everything_while_the_configs_of_brokers_are_unreadable() {
    let brokers = Brokers::start(1, &[("log.trash.retention.ms", "0")]).await.unwrap();
    let (admin, tree) = (Admin::new(connect(&brokers).await), tree(&brokers).await);
    admin.create_topic(&NewTopic::new(TOPIC, 1, 1)).await.unwrap();
    produce(&brokers, 1).await;
    let path = ConfigOverrides::path(ConfigKind::Brokers, "1");
    tree.create(&path, b"oops".to_vec(), CreateMode::Persistent).await.unwrap();
    until_warned(&brokers, 1, "/config/brokers/1 is unreadable").await;
    admin.delete_topics(&[TOPIC]).await.unwrap().remove(0).1.unwrap();
    assert!(admin.deleted_topics(None).await.unwrap()[0].size_bytes > 0);
    tree.delete(&path, None).await.unwrap();
    let parts = brokers.broker(1).parts();
    let kept = || parts.replicas.logs().dirs()[0].trash().size_bytes();
    until(|| kept() == 0 && parts.image.load().trash.is_empty(), "the trash is empty").await;
    tree.close().await;
    brokers.stop().await;
}
