//! Causes in a group and its application, and a group without any.

use std::time::{Duration, Instant};

use ottla_client::admin::QuotaPart;
use ottla_client::cluster::Isolation;
use ottla_client::membership::GroupProtocol;
use ottla_operations::topic_clients::topic_clients;
use ottla_operations::why::{Cause, RecordAddress, Subject, Verdict, explain};
use ottla_protocol::messages::leave_group::LeaveGroupRequest;
use ottla_protocol::messages::leave_group::request::MemberIdentity;
use tokio::time::timeout;

use super::rig::{APP, GROUP, Rig, TOPIC, client, group, options, partition, retry, send, topic};

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_healthy_cluster_under_load_has_nothing_wrong() {
    let rig = Rig::start(2, 3).await;
    let (app, payments) = (rig.app().await, rig.transactional_producer("payments").await);
    let (began, mut ends, mut good_rounds) = (Instant::now(), [0; 3], 0);
    retry(async || {
        // The group stays one round behind, and a transaction is open during the questions.
        for (number, end) in (0..).zip(&mut ends) {
            app.fetch(number, *end).await;
            app.commit(number, *end).await;
            rig.produce(number, 50).await;
            *end = send(&rig.producer, number, b"{}").await.await.unwrap().offset;
        }
        payments.begin_transaction().await.unwrap();
        send(&payments, 0, b"{}").await.await.unwrap();
        let mut answers = Vec::new();
        for subject in [group(), topic(), client(APP), client("shop"), Subject::Cluster] {
            answers.push(explain(&rig.admin, &subject, &options(began)).await);
        }
        payments.commit_transaction().await.unwrap();
        answers.retain(|it| it.verdict != Verdict::NothingWrong || !it.blind_spots.is_empty());
        good_rounds = if answers.is_empty() { good_rounds + 1 } else { 0 };
        // By then the history is longer than the patience, so a standstill would show.
        let is_proven = good_rounds >= 3 && began.elapsed() > options(began).patience * 2;
        if is_proven { Ok(()) } else { Err(answers) }
    })
    .await;

    let clients = topic_clients(&rig.admin, TOPIC).await.unwrap().unwrap();
    let writers = clients.writers.iter().map(|it| (&*it.client_id, it.partitions.len()));
    assert_eq!(writers.collect::<Vec<_>>(), [("shop", 3), ("payments", 1)]);
    let readers: Vec<&str> = clients.readers.iter().map(|it| &*it.client_id).collect();
    assert_eq!(readers, [APP], "neither followers nor the questions count");
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_group_topic_or_client_gets_no_verdict() {
    let rig = Rig::start(1, 1).await;
    retry(async || rig.admin.group_offsets(GROUP).await).await;
    let unknown = [
        (group(), "because it does not exist"),
        (Subject::Topic("order".into()), "because it does not exist"),
        (client("nobody"), "because no broker has served it"),
    ];
    for (subject, words) in unknown {
        let answer = explain(&rig.admin, &subject, &options(Instant::now())).await;
        assert_eq!(answer.verdict, Verdict::CannotTell, "{answer:#?}");
        assert!(answer.finding.sentence.contains(words), "{answer:#?}");
    }
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_hangs_and_then_nobody_consumes() {
    let rig = Rig::start(1, 1).await;
    let mut app = rig.app().await;
    rig.produce(0, 20).await;
    app.fetch(0, 0).await;
    app.commit(0, 5).await;
    let heartbeat = async || drop(app.member.heartbeat().await);
    rig.until(group(), Cause::HungConsumer, "billing-app (127.0.0.1) hangs", heartbeat).await;

    app.member.leave().await.unwrap();
    let answer = rig.named(group(), Cause::NobodyConsumes, "15 offsets behind").await;
    let left = answer.finding.evidence.iter().find(|fact| fact.text.ends_with("left."));
    assert!(left.is_some_and(|fact| fact.at_ms.is_some()), "{answer:#?}");
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn consumers_are_too_slow_everywhere() {
    let rig = Rig::start(1, 2).await;
    let (app, mut position) = (rig.app().await, 0);
    let step = async || {
        position += 1;
        for number in 0..2 {
            rig.produce(number, 30).await;
            app.fetch(number, position).await;
            app.commit(number, position).await;
        }
    };
    let answer = rig.until(group(), Cause::TooSlow, "is too slow", step).await;
    assert!(answer.finding.next_step.unwrap().starts_with("Add consumers"));
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_key_makes_its_partition_hot() {
    let rig = Rig::start(1, 3).await;
    let (app, mut position) = (rig.app().await, 0);
    let mut step = async || {
        position += 1;
        for (number, count) in [(0, 1), (1, 2500), (2, 1)] {
            rig.produce(number, count).await;
            app.commit(number, position).await;
        }
    };
    rig.until(group(), Cause::HotPartition, "with the key customer-1", &mut step).await;
    rig.until(topic(), Cause::HotPartition, "Partition orders-1 gets", &mut step).await;
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_says_that_it_exceeds_its_poll_interval() {
    let rig = Rig::start(1, 1).await;
    let mut app = rig.app().await;
    let step = async || {
        let member = MemberIdentity {
            member_id: app.member.id().into(),
            reason: Some("consumer poll timeout has expired.".into()),
            ..MemberIdentity::default()
        };
        let (group_id, members) = (GROUP.into(), vec![member]);
        let request = LeaveGroupRequest { group_id, members, ..Default::default() };
        app.coordinator.send(&request).await.unwrap();
        retry(async || app.member.join().await).await;
    };
    rig.until(group(), Cause::PollInterval, "max.poll.interval.ms of 5 min", step).await;
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_of_the_consumer_protocol_exceeds_it_without_a_word() {
    let rig = Rig::start(1, 1).await;
    let mut app = rig
        .app_with(&|it| (it.protocol, it.rebalance_timeout_ms) = (GroupProtocol::Consumer, 200))
        .await;
    let step = async || {
        retry(async || app.member.join().await).await;
        // The application is busy for longer than it may be.
        tokio::time::sleep(Duration::from_millis(250)).await;
        app.member.leave().await.unwrap();
    };
    rig.until(group(), Cause::PollInterval, "max.poll.interval.ms of 200 ms", step).await;
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn members_that_crash_keep_the_group_rebalancing() {
    let rig = Rig::start(1, 1).await;
    let crash = async || {
        let mut app = rig.app_with(&|options| options.session_timeout_ms = 300).await;
        let _ = timeout(Duration::from_secs(5), app.member.join()).await;
    };
    rig.until(group(), Cause::Rebalances, "members stop sending heartbeats", crash).await;
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rebalance_waits_for_a_member_that_does_not_poll() {
    let rig = Rig::start(1, 1).await;
    let (_busy, mut second) = (rig.app().await, rig.app_with(&|_| {}).await);
    tokio::select! {
        joined = second.member.join() => panic!("the rebalance has ended: {joined:?}"),
        _ = rig.named(group(), Cause::Rebalances, "waits for client billing-app") => {}
    }
    drop(second);
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_poison_record_is_fetched_again_and_again() {
    let rig = Rig::start(1, 1).await;
    let app = rig.app().await;
    rig.produce(0, 7).await;
    send(&rig.producer, 0, b"<order/>").await.await.unwrap();
    rig.produce(0, 20).await;
    app.commit(0, 5).await;
    let step = async || app.fetch(0, 5).await;
    let answer = rig.until(group(), Cause::PoisonRecord, "at offset 7 is not JSON", step).await;
    let record = RecordAddress { topic: TOPIC.into(), partition: 0, offset: 7 };
    assert_eq!(answer.finding.record, Some(record));
    let look = "ottla consume orders --partition 0 --offset 7 --max-records 1";
    assert_eq!(answer.finding.command.as_deref(), Some(look), "a reset would skip 5 and 6");

    app.commit(0, 7).await;
    let step = async || app.fetch(0, 7).await;
    let answer = rig.until(group(), Cause::PoisonRecord, "that record is not JSON", step).await;
    let skip = "ottla groups reset billing --topic orders:0 --to 8";
    assert_eq!(answer.finding.command.as_deref(), Some(skip));

    // One that looks like all others, and makes each new process crash.
    app.commit(0, 10).await;
    let restart = async || rig.app_with(&|_| {}).await.fetch(0, 10).await;
    rig.until(group(), Cause::PoisonRecord, "offset 10 of orders-0: it has fetched", restart).await;
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lag_is_only_on_paper_without_commits_or_with_only_markers() {
    let rig = Rig::start(1, 1).await;
    let app = rig.app().await;
    rig.produce(0, 20).await;
    app.commit(0, 1).await;
    let step = async || app.fetch(0, 20).await;
    let answer = rig.until(group(), Cause::PaperLag, "but does not commit", step).await;
    assert_eq!(answer.verdict, Verdict::Problem);

    app.commit(0, 20).await;
    let payments = rig.transactional_producer("payments").await;
    payments.begin_transaction().await.unwrap();
    send(&payments, 0, b"{}").await.await.unwrap();
    payments.abort_transaction().await.unwrap();
    let answer = rig.named(group(), Cause::PaperLag, "markers and aborted records").await;
    assert_eq!(answer.verdict, Verdict::NothingWrong);
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_transaction_hides_later_records_and_offsets() {
    let rig = Rig::start(1, 1).await;
    let (mut app, payments) = (rig.app().await, rig.transactional_producer("payments").await);
    rig.produce(0, 3).await;
    payments.begin_transaction().await.unwrap();
    send(&payments, 0, b"{}").await.await.unwrap();
    rig.produce(0, 10).await;
    app.commit(0, 3).await;
    app.isolation = Isolation::ReadCommitted;
    for subject in [group(), topic(), client(APP), Subject::Cluster] {
        let step = async || app.fetch(0, 3).await;
        let answer = rig.until(subject, Cause::OpenTransaction, "Transaction payments", step).await;
        assert_eq!(answer.finding.record.unwrap().offset, 3);
    }

    payments.commit_transaction().await.unwrap();
    payments.begin_transaction().await.unwrap();
    let offsets = [(partition(0), 14)].into();
    payments.send_offsets(&app.member.group_metadata(), &offsets).await.unwrap();
    rig.named(group(), Cause::OpenTransaction, "UNSTABLE_OFFSET_COMMIT").await;
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quota_holds_a_consumer_back() {
    let rig = Rig::start(1, 1).await;
    let app = rig.app().await;
    send(&rig.producer, 0, &[b'x'; 500_000]).await.await.unwrap();
    app.commit(0, 0).await;
    let entity = [(QuotaPart::ClientId, Some(APP.to_owned()))].into();
    let quota = [("consumer_byte_rate".to_owned(), Some(1000.0))];
    rig.admin.alter_client_quotas(&entity, &quota, false).await.unwrap();
    for subject in [group(), client(APP), topic()] {
        // The broker reads nothing from a client that it throttles.
        let step = async || drop(timeout(Duration::from_millis(100), app.fetch(0, 0)).await);
        let words = "consumer_byte_rate of 1000 for client billing-app";
        rig.until(subject, Cause::Quota, words, step).await;
    }
    drop(app);
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_records_take_a_groups_position_with_them() {
    let rig = Rig::start(1, 1).await;
    let app = rig.app().await;
    rig.produce(0, 20).await;
    app.commit(0, 2).await;
    rig.admin.delete_records(&[(partition(0), 12)]).await.remove(0).1.unwrap();
    rig.named(group(), Cause::PositionLost, "deleted before group billing read them (10").await;

    // The consumer finds out, and continues at the end.
    app.fetch(0, 2).await;
    app.commit(0, 20).await;
    rig.named(group(), Cause::PositionLost, "lost its position in orders-0").await;

    app.commit(0, 99).await;
    rig.named(group(), Cause::PositionLost, "beyond the end of orders-0").await;

    rig.admin.purge_topics(&[TOPIC]).await.unwrap();
    rig.named(group(), Cause::PositionLost, "were deleted with their topic").await;
    rig.stop().await;
}
