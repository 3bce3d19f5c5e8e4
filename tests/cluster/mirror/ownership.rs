//! What has passed to this cluster no longer follows the source, and all else does.

use ottla_client::admin::{ClientQuotaEntity, ConfigChange, QuotaPart};
use ottla_common::acl::AclFilter;
use ottla_common::cluster_tree::OwnedTopics;
use ottla_common::coordination::client::{Client, ClientConfig};
use ottla_common::kafka_client::ClientOptions;
use ottla_common::mirror::LinkSettings;
use ottla_common::mirror::comparison::{Aspect, MirrorVerdict};
use ottla_common::mirror::requests::MirrorRequest;

use super::pair::{GROUP, LIMITS, LINK, Side, TOPIC, pair, pause, promote, retry, until};
use super::rights::may_read;

async fn with_acls() -> Side {
    let properties = [
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("super.users", "User:ANONYMOUS"),
    ];
    Side::start_with(1, &properties, ClientOptions::default()).await
}

async fn readers(side: &Side) -> String {
    let acls = side.admin.describe_acls(&AclFilter::default()).await.unwrap();
    Vec::from_iter(acls.iter().map(|acl| &acl.entry.principal[5..])).join(" ")
}

fn reverse(settings: LinkSettings) -> MirrorRequest {
    MirrorRequest::Create { name: LINK.to_owned(), settings, reverse: true }
}

#[tokio::test(flavor = "multi_thread")]
async fn rights_pass_with_a_promotion_and_back_with_a_reversal() {
    let (old, new) = (with_acls().await, with_acls().await);
    old.create(TOPIC, 1, &[]).await;
    old.create("stays", 1, &[]).await;
    old.admin.create_acls(&[may_read("carol"), may_read("dave")]).await.unwrap();
    new.link(old.settings()).await;
    new.until_copied(&old, TOPIC).await;
    new.until_copied(&old, "stays").await;
    let topics = vec![TOPIC.to_owned()];
    new.change(MirrorRequest::Promote { name: LINK.to_owned(), topics, limits: LIMITS }).await;

    old.admin.delete_acls(&[may_read("carol").into()]).await.unwrap();
    new.until_equal().await;
    assert_eq!(readers(&new).await, "carol dave");

    new.change(promote(LIMITS)).await;
    new.admin.delete_acls(&[may_read("dave").into()]).await.unwrap();
    old.change(reverse(new.settings())).await;
    until("carol".to_owned(), async || readers(&old).await).await;
    new.stop().await;
    old.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn quotas_pass_with_the_first_topic_and_are_compared_until_the_last() {
    let (old, new) = pair(1, 1).await;
    let set_rate = async |rate: f64| {
        let till = ClientQuotaEntity::from([(QuotaPart::ClientId, Some("till".to_owned()))]);
        let change = [("producer_byte_rate".to_owned(), Some(rate))];
        old.admin.alter_client_quotas(&till, &change, false).await.unwrap();
    };
    let rates = async || {
        let all = new.admin.describe_client_quotas(&Default::default(), false).await.unwrap();
        Vec::from_iter(all.into_iter().flat_map(|it| it.values).map(|(_, rate)| rate))
    };
    set_rate(5000.0).await;
    old.create("stays", 1, &[]).await;
    new.until_copied(&old, "stays").await;
    until(vec![5000.0], async || rates().await).await;
    let topics = vec![TOPIC.to_owned()];
    new.change(MirrorRequest::Promote { name: LINK.to_owned(), topics, limits: LIMITS }).await;

    set_rate(1.0).await;
    assert_eq!(new.mismatch("is 1 at the source, and 5000 here").await.aspect, Aspect::Quotas);
    new.change(promote(LIMITS)).await;
    new.until_equal().await;
    assert_eq!(rates().await, [5000.0]);
    new.stop().await;
    old.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_that_copies_this_cluster_has_nothing_that_it_lacks() {
    let (old, new) = pair(1, 1).await;
    old.write(0, 0..5).await;
    new.change(promote(LIMITS)).await;
    old.change(reverse(new.settings())).await;
    new.write(0, 5..8).await;
    new.create("payments", 1, &[]).await;
    old.until_copied(&new, TOPIC).await;
    old.until_copied(&new, "payments").await;
    new.until_equal().await;
    assert_eq!(new.topic_status(TOPIC, |topic| topic.is_copied_back).await.lag, 0);
    new.stop().await;
    old.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copied_offset_follows_the_source_and_one_of_this_cluster_stays() {
    let (source, mut mirror) = pair(1, 1).await;
    let all = async |side: &Side| {
        let (replay, moved) = (side.committed_by("replay").await, side.committed_by("moved").await);
        [replay, moved, side.committed_by("deleted").await]
    };
    for group in ["replay", "moved", "deleted"] {
        source.commit_as(group, 40).await;
    }
    until([Some(40); 3], async || all(&mirror).await).await;
    mirror.commit_as("moved", 90).await;
    mirror.brokers.stop_broker(1).await.unwrap();
    source.commit_as("replay", 10).await;
    mirror.start_again(1).await;
    until(Some(10), async || mirror.committed_by("replay").await).await;

    source.commit_as("moved", 41).await;
    source.admin.delete_group("deleted").await.unwrap();
    until([Some(10), Some(90), None], async || all(&mirror).await).await;
    mirror.until_equal().await;
    assert_eq!(mirror.committed_by("moved").await, Some(90));
    mirror.stop().await;
    source.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn offsets_stay_when_the_source_deletes_their_topic() {
    let (source, mirror) = pair(1, 1).await;
    source.commit(5).await;
    until(Some(5), async || mirror.committed().await).await;
    source.admin.purge_topics(&[TOPIC]).await.unwrap().remove(0).1.unwrap();
    until(None, async || source.committed().await).await;
    for _ in 0..2 {
        retry(async || mirror.admin.check_mirror(LINK).await).await;
    }
    assert_eq!(mirror.committed().await, Some(5));
    mirror.stop().await;
    source.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_deleted_after_a_promotion_does_not_come_back() {
    let (source, mirror) = pair(1, 1).await;
    source.write(0, 0..10).await;
    source.commit(5).await;
    mirror.change(promote(LIMITS)).await;
    // As an earlier version leaves a promoted topic.
    let config = ClientConfig::new(vec![mirror.brokers.coordinator.to_string()], "test");
    let (tree, path) = (Client::connect(config).await.unwrap(), OwnedTopics::path(LINK));
    tree.delete(&path, None).await.unwrap();

    mirror.admin.delete_group(GROUP).await.unwrap();
    assert_eq!(mirror.mismatch("and none here").await.name.as_deref(), Some(GROUP));
    assert_eq!(mirror.committed().await, None);
    until(true, async || tree.get(&path).await.unwrap().is_some()).await;
    mirror.admin.purge_topics(&[TOPIC]).await.unwrap().remove(0).1.unwrap();
    mirror.mismatch("opened and then deleted here").await;
    assert_eq!(mirror.status().await.topics, []);

    source.admin.purge_topics(&[TOPIC]).await.unwrap().remove(0).1.unwrap();
    source.create(TOPIC, 2, &[]).await;
    mirror.until_copied(&source, TOPIC).await;
    mirror.stop().await;
    source.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_offset_stays_beyond_what_a_reversal_cuts_off() {
    let (old, new) = pair(1, 1).await;
    old.write(0, 0..10).await;
    new.until_copied(&old, TOPIC).await;
    new.change(pause()).await;
    new.change(MirrorRequest::Failover { name: LINK.to_owned(), topics: Vec::new() }).await;
    old.write(0, 10..15).await;
    old.commit(14).await;
    new.write(0, 100..120).await;
    old.change(reverse(new.settings())).await;
    until(Some(10), async || old.committed().await).await;
    new.stop().await;
    old.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_config_that_is_set_on_a_copy_stays_and_is_reported() {
    const KEY: &str = "max.message.bytes";
    let (source, mirror) = pair(1, 1).await;
    source.configure(ConfigChange::set(KEY, "5000")).await;
    mirror.until_equal().await;
    mirror.configure(ConfigChange::set(KEY, "7000")).await;
    let found = mirror.mismatch("7000 was set here").await;
    assert_eq!((found.aspect, found.verdict), (Aspect::Configs, MirrorVerdict::Different));
    assert_eq!(mirror.config(KEY).as_deref(), Some("7000"));
    mirror.configure(ConfigChange::delete(KEY)).await;
    until(Some("5000".to_owned()), async || mirror.config(KEY)).await;
    mirror.stop().await;
    source.stop().await;
}
