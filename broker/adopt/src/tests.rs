//! The pure parts, and those that work on files. `tests/cluster/cli/adoption.rs` runs whole
//! adoptions on the folders of a real Kafka.

use std::fs;
use std::path::Path;

use bytes::Bytes;
use ottla_common::acl::{
    AclBinding, AclEntry, AclOperation, HostPattern, Permission, ResourcePattern, ResourceType,
};
use ottla_common::cluster_tree::{DelegationToken, RequestedStart, TrashedTopic};
use ottla_common::principal::Principal;
use ottla_common::types::{BrokerId, Uuid};
use ottla_protocol::records::{BatchBuilder, BatchOptions};

use crate::cluster::checks::refuse_escaped_acls;
use crate::cluster::{Cluster, Partition, Topic, Znodes};
use crate::comparison::{AdoptedLog, ServedLog, not_deleted};
use crate::findings::Findings;
use crate::folders::survey::{LastBatch, LogSurvey, Scan, Survey};
use crate::kraft::snapshot::Snapshot;
use crate::kraft::{self, Quorum, RaftPosition};
use crate::plan::plan;

mod advice;

const TOPIC_ID: Uuid = Uuid([7; 16]);
const CREDENTIAL: &str = "salt=AQ==,stored_key=Ag==,server_key=Aw==,iterations=4096";

fn brokers(ids: &[i32]) -> Vec<BrokerId> {
    ids.iter().copied().map(BrokerId).collect()
}

/// The topic `t`, with one partition on three brokers.
fn cluster(isr: &[i32], elr: &[i32]) -> Cluster {
    let (replicas, isr, elr) = (brokers(&[1, 2, 3]), brokers(isr), brokers(elr));
    let partition = Partition { replicas, isr, elr, leader_epoch: 4, ..Partition::default() };
    let topic = Topic { id: TOPIC_ID, partitions: [(0, partition)].into() };
    Cluster { topics: [("t".to_owned(), topic)].into(), ..Cluster::default() }
}

fn partition(cluster: &Cluster) -> &Partition {
    &cluster.topics["t"].partitions[&0]
}

fn full_cluster() -> Cluster {
    let mut cluster = Cluster { next_producer_id: 1 << 50, ..cluster(&[2], &[]) };
    cluster.features.insert("metadata.version".to_owned(), 21);
    for (path, key, value) in [
        ("topics/t", "retention.ms", "-1"),
        ("brokers/<default>", "min.insync.replicas", "2"),
        ("groups/a%2Fgroup", "consumer.session.timeout.ms", "50000"),
        ("users/al%20ice", "SCRAM-SHA-512", CREDENTIAL),
        ("users/al%20ice", "producer_byte_rate", "1000000"),
        ("users/al%20ice/clients/<default>", "request_percentage", "12.5"),
        ("ips/127.0.0.1", "connection_creation_rate", "10"),
    ] {
        cluster.configure(format!("/config/{path}"), key.to_owned(), Some(value.to_owned()));
    }
    let entry = AclEntry {
        principal: "User:bob".to_owned(),
        host: HostPattern::any(),
        operation: AclOperation::Read,
        permission: Permission::Deny,
    };
    let pattern = ResourcePattern::prefixed(ResourceType::Group, "a/b");
    cluster.acls.insert(AclBinding { pattern, entry });
    let [owner, requester, renewer] = ["a", "b", "c"].map(Principal::user);
    let (id, renewers) = ("id".to_owned(), vec![renewer]);
    let (issued_at_ms, expires_at_ms, max_at_ms) = (1, 2, 3);
    let token = DelegationToken {
        id,
        owner,
        requester,
        renewers,
        issued_at_ms,
        expires_at_ms,
        max_at_ms,
        has_no_groups: false,
    };
    cluster.tokens.insert(token.id.clone(), token);
    cluster
}

/// The snapshot ends at offset 1010.
fn install(cluster: &Cluster, folder: &Path) {
    let position = RaftPosition { epoch: 3, end_offset: 10 };
    let quorum = Quorum { position, features: cluster.features.clone(), ..Quorum::default() };
    Snapshot::of(cluster, &quorum, 0).unwrap().install(folder).unwrap();
}

fn batch(base_offset: i64, partition_leader_epoch: i32, values: &[Vec<u8>]) -> Bytes {
    let options = BatchOptions { base_offset, partition_leader_epoch, ..BatchOptions::default() };
    let mut builder = BatchBuilder::new(options);
    values.iter().for_each(|value| _ = builder.append(0, None, Some(value), &[]).unwrap());
    builder.build().unwrap()
}

/// Reads a snapshot of [`full_cluster`], and a log with these records behind it.
fn replayed(base_offset: i64, records: &[Vec<u8>]) -> anyhow::Result<Cluster> {
    let folder = tempfile::tempdir().unwrap();
    install(&full_cluster(), folder.path());
    fs::write(
        folder.path().join(format!("{base_offset:020}.log")),
        batch(base_offset, 1004, records),
    )?;
    kraft::read(folder.path()).map(|(cluster, _)| cluster)
}

fn change(tagged: &[u8]) -> Vec<u8> {
    [&[1, 5, 2, 0, 0, 0, 0][..], &TOPIC_ID.0, tagged].concat()
}

#[test]
fn everything_survives_a_snapshot_and_the_tree() {
    let (folder, written) = (tempfile::tempdir().unwrap(), full_cluster());
    fs::write(folder.path().join("quorum-state"), "old").unwrap();
    install(&written, folder.path());
    install(&written, folder.path());
    assert!(folder.path().join("before-1010/quorum-state").exists());
    let (read, quorum) = kraft::read(folder.path()).unwrap();
    assert_eq!(quorum.position, RaftPosition { epoch: 1003, end_offset: 1010 });
    assert!(read == written);
    let mut findings = Findings::default();
    assert!(Cluster::from_znodes(&written.to_znodes(), &mut findings) == written);
    assert_eq!(findings.problems, [""; 0]);
}

#[test]
fn only_a_change_that_names_a_leader_raises_the_epoch() {
    let empty_isr_and_elr = change(&[2, 0, 1, 1, 6, 5, 2, 0, 0, 0, 2]);
    let no_leader = change(&[1, 1, 4, 0xff, 0xff, 0xff, 0xff]);
    let read = replayed(1010, &[empty_isr_and_elr, no_leader]).unwrap();
    assert_eq!(
        *partition(&read),
        Partition { leader_epoch: 5, ..partition(&cluster(&[], &[2])).clone() }
    );
}

#[test]
fn only_ended_transactions_count() {
    let [begin, end, abort] = [23, 24, 25].map(|kind| vec![1, kind, 0, 0]);
    let remove = [&[1, 9, 0][..], &TOPIC_ID.0, &[0]].concat();
    let undone = [begin.clone(), remove.clone(), abort, begin.clone(), remove.clone()];
    assert!(replayed(1010, &undone).unwrap() == full_cluster());
    let removed = replayed(1010, &[begin, remove, end]).unwrap();
    assert!(removed.topics.is_empty() && !removed.configs.contains_key("/config/topics/t"));
}

#[test]
fn metadata_that_cannot_be_trusted_is_refused() {
    let refusal =
        |offset, record: &[u8]| format!("{:#}", replayed(offset, &[record.into()]).err().unwrap());
    assert!(refusal(1010, &[1, 99, 0, 0]).contains("type 99"));
    assert!(refusal(1010, &[1, 5, 3, 0]).contains("version 3"));
    assert!(refusal(1010, &[1, 21, 0, 1, 0]).contains("migrating"));
    assert!(refusal(1011, &[1, 20, 0, 0]).contains("from offset 1010 on are missing"));
}

#[test]
fn what_a_node_was_formatted_with_does_not_count() {
    let folder = tempfile::tempdir().unwrap();
    let position = RaftPosition { epoch: -1000, end_offset: -1000 };
    let quorum = Quorum { position, features: full_cluster().features, ..Quorum::default() };
    Snapshot::of(&full_cluster(), &quorum, 0).unwrap().install(folder.path()).unwrap();
    assert!(kraft::read(folder.path()).unwrap().0 == Cluster::default());
}

#[test]
fn an_old_kraft_gets_no_records_that_it_does_not_know() {
    let problems = |level| {
        let mut findings = Findings::default();
        full_cluster().refuse_newer_than(level, &mut findings);
        findings.problems
    };
    assert!(problems(8)[0].contains("SCRAM users: al ice"));
    assert_eq!([8, 11, 14].map(|level| problems(level).len()), [2, 1, 0]);
}

#[test]
fn what_would_silently_differ_is_named() {
    let (mut cluster, mut findings) = (full_cluster(), Findings::default());
    refuse_escaped_acls(&cluster.to_znodes(), &mut findings);
    assert!(findings.problems[0].contains("Group/a%2Fb"));
    let keys = ["listener.name.tls.ssl.keystore.location", "listeners", "log.retention.ms"];
    for key in keys {
        cluster.configure("/config/brokers/1".into(), key.into(), Some("-1".into()));
    }
    cluster.fit_to_ottla(&mut findings);
    let [warning] = &findings.warnings[..] else { panic!("{findings:?}") };
    assert_eq!(keys.map(|key| warning.contains(key)), [true, true, false]);
}

#[test]
fn a_zookeeper_tree_is_made_to_fit() {
    let gone = format!(r#"{{"version":3,"topic_id":"{TOPIC_ID}","partitions":{{"0":[1]}}}}"#);
    let configs = r#"{"message.format.version":"2.8"}"#;
    let configs = format!(r#"{{"version":1,"config":{configs}}}"#);
    let znodes = [
        ("/admin/delete_topics/gone", ""),
        ("/brokers/topics/gone", &gone),
        (
            "/brokers/topics/t",
            r#"{"version":2,"partitions":{"0":[1,2]},"adding_replicas":{"0":[2]}}"#,
        ),
        (
            "/config/brokers/1",
            r#"{"version":1,"config":{"ssl.key.password":"encryptedPassword:x"}}"#,
        ),
        ("/config/topics/t", &configs),
        ("/config/topics/tiered", r#"{"version":1,"config":{"remote.storage.enable":"true"}}"#),
        ("/config/users/broken", "salt=secret"),
    ];
    let znodes: Znodes = znodes.map(|(path, data)| (path.to_owned(), data.into())).into();
    let mut findings = Findings::default();
    let mut cluster = Cluster::from_znodes(&znodes, &mut findings);
    cluster.fit_to_ottla(&mut findings);
    let problems = findings.problems.join("\n");
    for expected in ["/config/users/broken", "reassigned: t-0", "encrypted", "tiered storage"] {
        assert!(problems.contains(expected) && !problems.contains("secret"), "{problems}");
    }
    assert!(!cluster.configs["/config/topics/t"].contains_key("message.format.version"));
    assert_eq!(cluster.deleted[&TOPIC_ID].name, "gone");
    assert_eq!(cluster.features["transaction.version"], 0);
}

#[test]
fn the_first_node_that_goes_back_leaves_the_directory_records_of_the_others() {
    let wanted = full_cluster().to_znodes();
    let mut tree = crate::tree::TreeCopy { znodes: wanted.clone(), state_version: None };
    tree.znodes.insert("/brokers/directories/2".to_owned(), b"{}".to_vec());
    assert_eq!(tree.changes_to(&wanted).len(), 1, "an import drops them");
    assert!(tree.changes_for_kafka(wanted).is_empty());
}

#[test]
fn kafka_gets_only_what_it_can_read() {
    let (mut cluster, path) = (cluster(&[], &[3]), "/config/users/a".to_owned());
    cluster.configure(path.clone(), "SCRAM-SHA-256".to_owned(), Some(format!("{CREDENTIAL},id=1")));
    cluster.configure("/config/topics/t".into(), "acks.all.durability".into(), Some("disk".into()));
    cluster.fit_to_kafka(&mut Findings::default());
    assert_eq!(cluster.configs[&path]["SCRAM-SHA-256"], CREDENTIAL);
    assert!(cluster.configs["/config/topics/t"].is_empty());
    assert_eq!((&partition(&cluster).isr, partition(&cluster).leader_epoch), (&brokers(&[3]), 5));
}

#[test]
fn groups_keep_their_features_and_the_configs_that_both_products_have() {
    let (mut cluster, mut findings) = (cluster(&[1], &[]), Findings::default());
    let path = "/config/groups/jobs";
    let set = |cluster: &mut Cluster, key: &str, value: &str| {
        cluster.configure(path.to_owned(), key.to_owned(), Some(value.to_owned()));
    };
    cluster.features.insert("share.version".to_owned(), 1);
    set(&mut cluster, "share.auto.offset.reset", "earliest");
    set(&mut cluster, "streams.num.warmup.replicas", "1");
    set(&mut cluster, "streams.assignor.name", "custom");
    cluster.fit_to_ottla(&mut findings);
    assert_eq!((cluster.features["share.version"], cluster.features["streams.version"]), (1, 0));
    set(&mut cluster, "share.delay.header", "at");
    set(&mut cluster, "share.delivery.order", "key");
    cluster.fit_to_kafka(&mut findings);
    assert_eq!(Vec::from_iter(cluster.configs[path].keys()), ["share.auto.offset.reset"]);
    let [to_ottla, to_kafka, delays] = &findings.warnings[..] else { panic!("{findings:?}") };
    assert!(to_ottla.contains("streams.assignor.name=custom of jobs"), "{to_ottla}");
    assert!(to_kafka.contains("share.delivery.order of jobs"), "{to_kafka}");
    assert!(delays.contains("delay records: jobs"), "{delays}");
}

/// Plans with logs that end in these epochs and at these offsets.
fn planned(mut cluster: Cluster, ends: &[(i32, i32, i64)], is_unclean: bool) -> Option<Partition> {
    let logs = ends.iter().map(|&(broker, leader_epoch, end)| {
        let last = Some(LastBatch { last_offset: end - 1, leader_epoch, crc: 0, size: 70 });
        let log = LogSurvey { topic_id: Some(TOPIC_ID), start: 0, end, last, leader_epoch };
        (BrokerId(broker), [("t-0".to_owned(), log)].into())
    });
    let mut findings = Findings::default();
    plan(&mut cluster, &logs.collect(), is_unclean, &mut findings).unwrap();
    findings.problems.is_empty().then(|| partition(&cluster).clone())
}

#[test]
fn the_replicas_that_equal_the_most_complete_member_are_in_sync() {
    let isr = |cluster, ends: &[_]| planned(cluster, ends, false).unwrap().isr;
    assert_eq!(isr(cluster(&[], &[1, 2]), &[(1, 4, 9), (2, 4, 10), (3, 4, 10)]), brokers(&[2, 3]));
    // A former leader's tail was never committed.
    assert_eq!(isr(cluster(&[2], &[]), &[(1, 3, 12), (2, 4, 10)]), brokers(&[2]));
    assert_eq!(isr(cluster(&[2], &[]), &[(1, 4, 12), (2, 4, 10)]), brokers(&[1]));
    assert_eq!(planned(cluster(&[1], &[]), &[(1, 8, 5)], false).unwrap().leader_epoch, 9);
}

#[test]
fn a_replica_without_epochs_must_not_be_able_to_diverge() {
    let is_adopted = |isr, ends: &[_]| planned(cluster(isr, &[]), ends, false).is_some();
    assert!(!is_adopted(&[2], &[(1, -1, 9), (2, -1, 10)]));
    assert!(!is_adopted(&[2], &[(1, -1, 12), (2, -1, 10)]));
    assert!(is_adopted(&[2], &[(1, -1, 10), (2, -1, 10)]));
    assert!(is_adopted(&[1, 2], &[(1, -1, 9), (2, -1, 10)]));
}

#[test]
fn a_replica_that_catches_up_may_start_later() {
    let logs = [(1, 5, 20), (2, 8, 15), (3, 0, 15)].map(|(broker, start, end)| {
        let log = LogSurvey { start, end, ..LogSurvey::default() };
        (BrokerId(broker), [("t-0".to_owned(), log)].into())
    });
    let adopted = plan(&mut cluster(&[1], &[]), &logs.into(), false, &mut Findings::default());
    assert_eq!(adopted.unwrap()[0].starts, [5, 8]);
}

#[test]
fn only_a_request_of_a_client_explains_missing_records() {
    // As the first release stored it.
    let stored = r#"{"topic":"t","partition":0,"starts":[5],"end":20,
        "last":{"last_offset":19,"leader_epoch":0,"crc":1,"size":70}}"#;
    let log: AdoptedLog = serde_json::from_str(stored).unwrap();
    let log = AdoptedLog { topic_id: Some(TOPIC_ID), ..log };
    let with = |path: String, data: Vec<u8>| {
        let tree = crate::tree::TreeCopy { znodes: [(path, data)].into(), state_version: None };
        not_deleted(vec![log.clone()], &tree).pop()
    };
    let requested = |offset| with(RequestedStart::path("t", 0), RequestedStart { offset }.encode());
    let is_equal = |log: &AdoptedLog, start, end| {
        log.difference(ServedLog { start, end, crc: Some(1) }).is_none()
    };
    let trimmed = requested(10).unwrap();
    assert_eq!(
        [4, 5, 10, 11].map(|start| is_equal(&trimmed, start, 20)),
        [false, true, true, false]
    );
    assert!(!is_equal(&trimmed, 10, 19) && !is_equal(&log, 10, 20));
    assert_eq!(requested(20), None);
    assert_eq!(with(RequestedStart::path("t", 0), b"damaged".to_vec()).as_ref(), Some(&log));
    assert_eq!(with(TrashedTopic::path(TOPIC_ID), Vec::new()), None);
    assert_eq!(with(TrashedTopic::path(Uuid([8; 16])), Vec::new()).as_ref(), Some(&log));
}

#[test]
fn a_partition_without_the_log_of_a_member_needs_consent() {
    let ends = [(1, 3, 7), (3, 3, 8)];
    assert_eq!(planned(cluster(&[2], &[]), &ends, false), None);
    let forced = planned(cluster(&[2], &[]), &ends, true).unwrap();
    assert_eq!((forced.isr, forced.unclean_epoch), (brokers(&[3]), Some(5)));
}

#[test]
fn old_messages_are_found_and_converted_in_place() {
    // Offset 1, format 0, no key, the value "v".
    let old = b"\0\0\0\0\0\0\0\x01\0\0\0\x0f\xd2\x0c\xbf\xf5\0\0\xff\xff\xff\xff\0\0\0\x01v";
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("t-0")).unwrap();
    let path = dir.path().join("t-0/00000000000000000000.log");
    fs::write(&path, [&batch(0, 0, &[vec![1]])[..], old].concat()).unwrap();
    let modified = fs::metadata(&path).unwrap().modified().unwrap();
    let survey = || {
        let (scan, mut findings) =
            (Scan { is_thorough: false, is_stopped: true }, Findings::default());
        (Survey::of(&[dir.path().to_owned()], scan, &mut findings), findings.problems)
    };
    let (before, _) = survey();
    assert_eq!(
        (before.logs["t-0"].end, &before.old_segments[..]),
        (2, std::slice::from_ref(&path))
    );
    crate::folders::conversion::convert(&path).unwrap();
    let (after, _) = survey();
    assert_eq!((after.logs, after.old_segments.len()), (before.logs, 0));
    assert_eq!(fs::metadata(&path).unwrap().modified().unwrap(), modified);

    let cut = fs::read(&path).unwrap()[..100].to_vec();
    fs::write(&path, &cut).unwrap();
    assert!(survey().1[0].contains("is damaged at byte 69"));
    assert!(crate::folders::conversion::convert(&path).is_err());
    assert_eq!(fs::read(&path).unwrap(), cut);
}
