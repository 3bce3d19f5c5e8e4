//! Buckets that are down, incomplete or not the cluster's, wrong pointers, and unclean elections.

use ottla_bucket::verify::verify;
use ottla_client::cluster::Isolation;
use ottla_client::consumer::single_fetch;
use ottla_common::cluster_tree::RemoteLog;
use ottla_common::types::BrokerId;
use ottla_operations::health::HealthReport;
use ottla_protocol::error_code::ErrorCode;

use super::rig::{Rig, TIERED, TOPIC, first, until};

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_that_is_down_costs_no_record_and_stops_no_start() {
    let mut rig = Rig::start(1, "").await;
    rig.create(TOPIC, TIERED).await.unwrap();
    rig.produce(20).await;
    rig.until_evicted().await;
    let away = rig.folder.path().join("away");
    std::fs::rename(rig.path(), &away).unwrap();
    rig.brokers.stop_broker(1).await.unwrap();
    rig.brokers.start_broker(1).await.unwrap();
    rig.reconnect().await;
    rig.produce(30).await;
    until!(rig.has_problem("no such directory").await);
    assert_eq!((rig.listed(TOPIC, -2).await, rig.local_start(1)), (Some(0), 20));
    assert_eq!(rig.status().await.backup_age_ms, None);
    std::fs::rename(&away, rig.path()).unwrap();
    rig.until_evicted().await;
    rig.assert_whole().await;
    until!(rig.status().await.backup_age_ms.is_some());
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_is_not_healthy_while_it_cannot_read_tiered_records() {
    let mut rig = Rig::start(1, "").await;
    rig.create(TOPIC, TIERED).await.unwrap();
    rig.produce(20).await;
    rig.until_evicted().await;
    let problems = async |rig: &Rig| {
        let found = HealthReport::read(&rig.admin, 1).await.problems;
        found.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
    };
    until!(problems(&rig).await.is_empty());

    let away = rig.folder.path().join("away");
    std::fs::rename(rig.path(), &away).unwrap();
    until!(problems(&rig).await.contains(": cannot use the bucket"));
    std::fs::rename(&away, rig.path()).unwrap();
    until!(problems(&rig).await.is_empty());

    rig.brokers.stop_broker(1).await.unwrap();
    rig.brokers.set_property("bucket.url", None);
    rig.brokers.start_broker(1).await.unwrap();
    rig.reconnect().await;
    let expected =
        format!("broker 1 cannot read the tiered records of {TOPIC}-0: it has no bucket.url");
    until!(problems(&rig).await == expected);
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_or_changed_object_is_an_error_and_never_a_skip() {
    let (rig, object) = Rig::with_cold_object().await;
    let content = std::fs::read(&object).unwrap();
    let mut changed = content.clone();
    *changed.last_mut().unwrap() ^= 1;
    for (wrong, words) in
        [(None, "is missing"), (Some(&content[..40]), "damaged"), (Some(&changed), "checksum")]
    {
        match wrong {
            Some(wrong) => std::fs::write(&object, wrong).unwrap(),
            None => std::fs::remove_file(&object).unwrap(),
        }
        until!({
            let at = [(first(), 0)];
            let fetched = single_fetch(
                rig.admin.cluster(),
                BrokerId(1),
                &at,
                Isolation::ReadUncommitted,
                1000,
            );
            match fetched.await.unwrap().remove(0) {
                Ok(fetched) => assert_eq!((fetched.next_offset, fetched.batches.len()), (0, 0)),
                Err(error) => assert_eq!(error.code(), Some(ErrorCode::KafkaStorageError)),
            }
            rig.has_problem(words).await
        });
        assert_eq!(verify(&*rig.bucket().await, &[], true, None).await.unwrap().problems.len(), 1);
    }
    std::fs::write(&object, content).unwrap();
    rig.assert_whole().await;
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_broker_without_the_bucket_prevents_tiering_and_one_with_another_evicts_nothing() {
    let mut rig = Rig::start(1, "").await;
    until!(rig.status().await.backup_age_ms.is_some());
    rig.brokers.set_property("bucket.url", None);
    rig.brokers.start_broker(2).await.unwrap();
    until!(rig.has_problem("broker 2 has no bucket").await);
    assert_eq!(rig.create(TOPIC, TIERED).await.unwrap_err().code(), Some(ErrorCode::InvalidConfig));

    let other = rig.folder.path().join("other");
    std::fs::create_dir(&other).unwrap();
    rig.brokers.stop_broker(2).await.unwrap();
    rig.brokers.set_property("bucket.url", other.to_str());
    rig.brokers.start_broker(2).await.unwrap();
    until!(rig.has_problem("not the bucket that the cluster uses").await);
    rig.reconnect().await;
    rig.create(TOPIC, TIERED).await.unwrap();
    rig.until_in_sync().await;
    if rig.leader_id() == Some(2) {
        rig.brokers.stop_broker(2).await.unwrap();
        rig.brokers.start_broker(2).await.unwrap();
        rig.until_in_sync().await;
    }
    rig.produce(20).await;
    until!(rig.local_start(1) == 20);
    rig.brokers.stop_broker(1).await.unwrap();
    rig.reconnect().await;
    assert_eq!(rig.local_start(2), 0);
    rig.assert_whole().await;
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edited_removed_or_old_pointer_is_written_again_and_deletes_nothing() {
    let mut rig = Rig::start(1, "").await;
    rig.create(TOPIC, TIERED).await.unwrap();
    rig.produce(10).await;
    rig.until_evicted().await;
    let old = rig.pointer(TOPIC).unwrap().encode();
    rig.produce(20).await;
    rig.until_evicted().await;
    let edited = String::from_utf8(rig.pointer(TOPIC).unwrap().encode()).unwrap();
    let edited = edited.replace(r#""start_offset":0"#, r#""start_offset":29"#).into_bytes();
    let (tree, path) = (rig.tree().await, RemoteLog::path(rig.leader().topic_id(), 0));
    for wrong in [Some(edited), None, Some(old)] {
        rig.brokers.stop_broker(1).await.unwrap();
        match wrong {
            Some(data) => drop(tree.set(&path, data, None).await.unwrap()),
            None => tree.delete(&path, None).await.unwrap(),
        }
        rig.brokers.start_broker(1).await.unwrap();
        rig.reconnect().await;
        rig.assert_whole().await;
        until!(rig.pointer(TOPIC).is_some_and(|it| (it.start_offset, it.end_offset) == (0, 30)));
    }
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unclean_leader_that_is_shorter_than_the_bucket_continues_behind_it() {
    let mut rig = Rig::start(2, "").await;
    rig.create(TOPIC, &format!("{TIERED} unclean.leader.election.enable=true")).await.unwrap();
    rig.produce(5).await;
    let (long, short) = (rig.leader_id().unwrap(), 3 - rig.leader_id().unwrap());
    rig.brokers.stop_broker(short).await.unwrap();
    rig.reconnect().await;
    rig.produce(20).await;
    rig.until_evicted().await;
    rig.brokers.stop_broker(long).await.unwrap();
    rig.brokers.start_broker(short).await.unwrap();
    until!(rig.leader_id() == Some(short));
    rig.reconnect().await;
    rig.produce(5).await;
    rig.assert_whole().await;
    rig.brokers.start_broker(long).await.unwrap();
    rig.until_in_sync().await;
    rig.until_evicted().await;
    rig.brokers.stop_broker(short).await.unwrap();
    rig.reconnect().await;
    rig.assert_whole().await;
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn uploads_continue_above_a_manifest_of_a_later_epoch() {
    let mut rig = Rig::start(1, "").await;
    rig.create(TOPIC, TIERED).await.unwrap();
    rig.produce(20).await;
    rig.until_evicted().await;
    let name = rig.pointer(TOPIC).unwrap().manifest.clone().unwrap();
    let manifest = rig.objects(&name).remove(0);
    // As after a restore of the coordinators from an older copy.
    std::fs::copy(&manifest, manifest.with_file_name(format!("0000000050{}", &name[10..])))
        .unwrap();
    rig.brokers.stop_broker(1).await.unwrap();
    rig.brokers.start_broker(1).await.unwrap();
    rig.reconnect().await;
    rig.produce(20).await;
    rig.until_evicted().await;
    assert!(rig.pointer(TOPIC).unwrap().manifest.as_ref().unwrap().starts_with("0000000051-"));
    rig.assert_whole().await;
    rig.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_clusters_share_a_bucket_and_a_purge_in_one_spares_the_other() {
    let (mut rig, mut other) = (Rig::start(1, "").await, Rig::start(1, "").await);
    other.brokers.stop_broker(1).await.unwrap();
    std::fs::remove_dir_all(other.brokers.folder(1)).unwrap();
    other.brokers.restart_coordinator(|it| Ok(std::fs::remove_dir_all(it)?)).await.unwrap();
    other.brokers.set_property("bucket.url", rig.path().to_str());
    other.brokers.start_broker(1).await.unwrap();
    other.reconnect().await;
    for each in [&mut rig, &mut other] {
        each.create(TOPIC, TIERED).await.unwrap();
        each.produce(20).await;
        each.until_evicted().await;
    }
    let purged = other.leader().topic_id();
    other.admin.delete_topics(&[TOPIC]).await.unwrap().remove(0).1.unwrap();
    other.admin.purge_deleted_topic(purged).await.unwrap();
    let is_purged =
        |path: &std::path::PathBuf| path.to_str().unwrap().contains(&purged.to_string());
    until!(!super::rig::files(&rig.path()).iter().any(is_purged));
    rig.assert_whole().await;
    rig.brokers.stop().await;
    other.brokers.stop().await;
}
