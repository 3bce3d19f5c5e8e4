//! The cases that are hard to make with real brokers, and those that must not be blamed.

use ottla_diagnostics::losses::{HoldCause, HoldWarning};
use ottla_diagnostics::report::{
    BacklogReport, ClientName, ClusterChange, ClusterEvent, CoordinatorReport, DirReport,
    GroupChange, GroupEvent, HistoryReport, IncidentReport, Point, ReplicaReport,
};

use super::*;
use crate::why::evidence::{BrokerEvidence, QueueEvidence, Sample, TopologyEvidence};
use ottla_client::admin::{Subtopology, Topology};

const MINUTE_MS: u64 = 60_000;

fn app() -> ClientName {
    ClientName { id: "app".into(), host: "10.0.0.7".into(), ..ClientName::default() }
}

fn points(course: &[(u64, i64)]) -> Vec<Point> {
    course.iter().map(|&(ago_ms, value)| Point { ago_ms, value }).collect()
}

/// One member that keeps up with a partition of 100 records a second.
fn healthy() -> Evidence {
    let history = HistoryReport { uptime_ms: 1 << 30, is_privileged: true, ..Default::default() };
    let flow = FlowReport {
        client: app(),
        is_connected: true,
        first_ago_ms: 10 * MINUTE_MS,
        offset: 60_000,
        repeated_offset: -1,
        ..FlowReport::default()
    };
    let partition = PartitionEvidence {
        topic: "orders".into(),
        leader: Some(1),
        replicas: vec![1],
        in_sync: vec![1],
        start: Some(0),
        last_stable: Some(60_000),
        ends: points(&[(10 * MINUTE_MS, 0), (2 * MINUTE_MS, 48_000), (0, 60_000)]),
        commits: points(&[(10 * MINUTE_MS, 0), (4000, 59_500)]),
        reports: [(1, ReplicaReport { readers: vec![flow], ..Default::default() })].into(),
        owner: Some(app()),
        ..PartitionEvidence::default()
    };
    let mut evidence = Evidence {
        subject: Subject::Group("billing".into()),
        patience_ms: MINUTE_MS,
        brokers: [(1, BrokerEvidence { history: Some(history), ..Default::default() })].into(),
        partitions: vec![partition],
        ..Evidence::default()
    };
    evidence.group.members = vec![app()];
    evidence
}

/// The member has neither fetched nor committed for five minutes.
fn stuck() -> Evidence {
    let mut evidence = healthy();
    evidence.partitions[0].commits = points(&[(5 * MINUTE_MS, 30_000)]);
    (reader(&mut evidence).offset, reader(&mut evidence).last_ago_ms) = (30_100, 5 * MINUTE_MS);
    evidence
}

fn reader(evidence: &mut Evidence) -> &mut FlowReport {
    &mut evidence.partitions[0].reports.get_mut(&1).unwrap().readers[0]
}

fn history(evidence: &mut Evidence) -> &mut HistoryReport {
    evidence.brokers.get_mut(&1).unwrap().history.as_mut().unwrap()
}

fn event(ago_s: u64, change: GroupChange, host: &str) -> GroupEvent {
    let client = ClientName { host: host.into(), ..app() };
    GroupEvent {
        ago_ms: ago_s * 1000,
        change,
        client,
        poll_interval_ms: 90_000,
        ..Default::default()
    }
}

fn causes(evidence: &Evidence) -> Vec<Cause> {
    let answer = diagnose(evidence);
    [answer.finding].iter().chain(&answer.also).filter_map(|finding| finding.cause).collect()
}

#[test]
fn lag_between_two_commits_and_a_rolling_deploy_are_no_problem() {
    let mut evidence = healthy();
    for (ago_s, host) in [(50, "10.0.0.5"), (30, "10.0.0.6"), (10, "10.0.0.7")] {
        let events =
            [event(ago_s, GroupChange::Left, host), event(ago_s - 5, GroupChange::Joined, host)];
        evidence.group.history.events.extend(events);
    }
    assert_eq!(diagnose(&evidence).verdict, Verdict::NothingWrong);
}

#[test]
fn old_timestamps_count_only_where_the_history_ends() {
    let mut evidence = healthy();
    let sample = Sample { from: 59_500, age_ms: Some(1 << 40), ..Sample::default() };
    evidence.partitions[0].sample = Some(sample);
    assert_eq!(diagnose(&evidence).verdict, Verdict::NothingWrong);
    evidence.partitions[0].ends = points(&[(6000, 59_900), (0, 60_000)]);
    assert_eq!(causes(&evidence), [Cause::TooSlow]);
}

#[test]
fn the_cluster_is_blamed_before_the_application() {
    let mut evidence = stuck();
    assert_eq!(causes(&evidence), [Cause::HungConsumer]);
    let (kind, client) = (IncidentKind::Throttled, app());
    let throttled = IncidentReport { kind, client, last_ago_ms: 200_000, ..Default::default() };
    evidence.incidents = vec![throttled];
    assert_eq!(causes(&evidence), [Cause::HungConsumer], "that delay is over");
    evidence.incidents[0].delay_ms = 300_000;
    assert_eq!(causes(&evidence), [Cause::Quota]);
    evidence.partitions[0].leader = None;
    assert_eq!(causes(&evidence), [Cause::Unavailable, Cause::Quota]);
}

#[test]
fn a_damaged_segment_is_blamed_before_the_application() {
    let mut evidence = stuck();
    let (kind, client) = (IncidentKind::Unreadable, app());
    evidence.incidents = vec![IncidentReport { kind, client, ..Default::default() }];
    assert_eq!(causes(&evidence), [Cause::Refused]);
}

#[test]
fn another_group_with_the_same_client_id_does_not_hide_a_hung_member() {
    let mut evidence = stuck();
    let other = FlowReport { offset: 60_000, last_ago_ms: 0, ..reader(&mut evidence).clone() };
    evidence.partitions[0].reports.get_mut(&1).unwrap().readers.push(other);
    assert_eq!(causes(&evidence), [Cause::HungConsumer]);
}

#[test]
fn commits_tell_a_stuck_application_whose_client_fetches_ahead_from_one_that_commits_rarely() {
    let mut evidence = healthy();
    evidence.partitions[0].commits = points(&[(305_000, 29_500), (300_000, 30_000)]);
    assert_eq!(causes(&evidence), [Cause::HungConsumer]);
    evidence.partitions[0].commits = points(&[(590_000, 500), (300_000, 30_000)]);
    assert_eq!(causes(&evidence), [Cause::PaperLag]);

    // It works through another partition first.
    let other = PartitionEvidence { partition: 1, ..healthy().partitions.remove(0) };
    evidence.partitions.push(other);
    assert_eq!(causes(&evidence), [Cause::TooSlow]);
}

#[test]
fn a_group_without_offsets_or_partitions_is_not_called_healthy() {
    let evidence = Evidence { partitions: Vec::new(), ..healthy() };
    assert_eq!(diagnose(&evidence).verdict, Verdict::CannotTell);
}

#[test]
fn without_fetch_positions_a_standstill_cannot_be_told_unless_the_record_is_odd() {
    for hide in [
        |evidence: &mut Evidence| evidence.brokers.get_mut(&1).unwrap().history = None,
        |evidence: &mut Evidence| history(evidence).is_privileged = false,
    ] {
        let mut evidence = stuck();
        evidence.partitions[0].reports.get_mut(&1).unwrap().readers.clear();
        hide(&mut evidence);
        let answer = diagnose(&evidence);
        assert_eq!((answer.verdict, answer.blind_spots.len()), (Verdict::CannotTell, 1));
        let odd = Some((30_000, "is not JSON".to_owned()));
        evidence.partitions[0].sample = Some(Sample { from: 30_000, odd, ..Sample::default() });
        assert_eq!(causes(&evidence), [Cause::PoisonRecord]);
    }
}

#[test]
fn only_the_next_record_of_a_group_is_offered_for_skipping() {
    let command = |first_offset, odd_offset| {
        let mut evidence = stuck();
        let (first_offset, odd) = (Some(first_offset), Some((odd_offset, "is odd".to_owned())));
        let sample = Sample { from: 30_000, first_offset, odd, ..Sample::default() };
        evidence.partitions[0].sample = Some(sample);
        diagnose(&evidence).finding.command.unwrap()
    };
    assert!(command(30_000, 30_000).ends_with("reset billing --topic orders:0 --to 30001"));
    assert!(command(30_001, 30_001).ends_with("--to 30002"), "after a marker");
    assert!(
        command(30_000, 30_390).starts_with("ottla consume orders --partition 0 --offset 30390")
    );
}

#[test]
fn a_member_that_gives_no_reason_is_recognized_by_its_period() {
    let mut evidence = stuck();
    let course = [(200, GroupChange::Joined), (108, GroupChange::Left)];
    let course = course.into_iter().chain([(100, GroupChange::Joined), (8, GroupChange::Left)]);
    evidence.group.history.events =
        course.map(|(ago_s, it)| event(ago_s, it, "10.0.0.7")).collect();
    assert_eq!(causes(&evidence), [Cause::PollInterval]);
    evidence.group.history.events[0].ago_ms = 900_000;
    assert_eq!(causes(&evidence), [Cause::HungConsumer], "once may be chance");
}

#[test]
fn a_group_that_commits_without_members_is_consumed() {
    let mut evidence = healthy();
    (evidence.group.members, evidence.partitions[0].owner) = (Vec::new(), None);
    assert_eq!(diagnose(&evidence).verdict, Verdict::NothingWrong);
    evidence.group.history.events = vec![event(2, GroupChange::Left, "10.0.0.7")];
    assert_eq!(causes(&evidence), [Cause::NobodyConsumes]);
}

#[test]
fn there_is_a_warning_before_retention_overtakes_a_group() {
    let mut evidence = stuck();
    let sample = Sample { from: 30_000, age_ms: Some(5 * MINUTE_MS), ..Sample::default() };
    evidence.partitions[0].sample = Some(sample);
    evidence.partitions[0].retention_ms = Some(6 * MINUTE_MS);
    assert_eq!(causes(&evidence), [Cause::HungConsumer, Cause::PositionLost]);
    evidence.partitions[0].waits_for_group = true;
    assert_eq!(causes(&evidence), [Cause::HungConsumer]);
}

#[test]
fn a_hold_concerns_its_group_its_topic_and_the_cluster() {
    let is_held = |subject| {
        let hold = HoldWarning {
            topic: "orders".into(),
            group: "audit".into(),
            partitions: 1,
            cause: HoldCause::NoOffset,
        };
        causes(&Evidence { subject, holds: vec![hold], ..healthy() })
            .contains(&Cause::RetentionHeld)
    };
    assert!(is_held(Subject::Cluster));
    assert!(is_held(Subject::Topic("orders".into())) && !is_held(Subject::Topic("other".into())));
    assert!(is_held(Subject::Group("audit".into())) && !is_held(Subject::Group("billing".into())));
}

#[test]
fn a_disk_that_a_floor_relieves_is_not_filling() {
    let fills = |dir: DirReport| {
        let mut evidence = healthy();
        evidence.brokers.get_mut(&1).unwrap().dirs = vec![dir];
        causes(&evidence).contains(&Cause::DiskFull)
    };
    let relieved = || DirReport {
        total_bytes: Some(100 << 30),
        usable_bytes: Some(16 << 30),
        expendable_bytes: 20 << 30,
        growth_bytes_per_second: 100 << 20,
        floor_growth_bytes_per_second: 100 << 20,
        growth_span_ms: 10 * MINUTE_MS,
        ..DirReport::default()
    };
    assert!(!fills(relieved()));
    assert!(fills(DirReport { expendable_bytes: 0, ..relieved() }));
    assert!(fills(DirReport { floor_growth_bytes_per_second: 0, ..relieved() }));
    assert!(fills(DirReport { usable_bytes: Some(5 << 30), ..relieved() }));
}

#[test]
fn the_cluster_warns_of_disks_certificates_coordinators_and_flapping() {
    type Change = fn(&mut Evidence);
    let cases: [(Change, &str); 5] = [
        (
            |evidence| {
                evidence.brokers.get_mut(&1).unwrap().dirs = vec![DirReport {
                    total_bytes: Some(1 << 40),
                    usable_bytes: Some(60 << 30),
                    growth_bytes_per_second: 100 << 20,
                    growth_span_ms: 10 * MINUTE_MS,
                    ..DirReport::default()
                }];
            },
            "will be full in about 10 min",
        ),
        (
            |evidence| {
                history(evidence).syncs = points(&[(MINUTE_MS, 0), (0, 20)]);
                history(evidence).sync_ms = points(&[(MINUTE_MS, 0), (0, 50_000)]);
            },
            "take 2.5 s for an fsync",
        ),
        (|evidence| history(evidence).certificate_left_ms = Some(-5000), "expired 5 s ago"),
        (
            |evidence| evidence.brokers.get_mut(&1).unwrap().isolated_ms = Some(9000),
            "coordinators are out of reach",
        ),
        (
            |evidence| {
                let (change, topic) = (ClusterChange::LeftIsr, "orders".to_owned());
                evidence.events =
                    vec![ClusterEvent { change, broker: 1, topic, ..Default::default() }; 3];
            },
            "keep falling out of sync",
        ),
    ];
    for (change, expected) in cases {
        let mut evidence = Evidence { subject: Subject::Cluster, ..healthy() };
        assert_eq!(diagnose(&evidence).verdict, Verdict::NothingWrong);
        change(&mut evidence);
        let sentence = diagnose(&evidence).finding.sentence;
        assert!(sentence.contains(expected), "{sentence}");
    }
}

#[test]
fn a_queue_is_judged_by_its_first_unfinished_record() {
    let mut evidence = stuck();
    evidence.group.queue = Some(QueueEvidence { window: Some(2000), ..Default::default() });
    evidence.partitions[0].unfinished = Some(28_001);
    assert_eq!(causes(&evidence), [Cause::UnfinishedRecord]);
    let facts = diagnose(&evidence).finding.evidence;
    assert!(facts.iter().any(|fact| fact.text.contains("stops 2,000 offsets")), "{facts:?}");

    evidence.partitions[0].commits = points(&[(6000, 29_000), (0, 30_000)]);
    assert_eq!(causes(&evidence), [Cause::TooSlow]);
}

#[test]
fn a_delayed_record_is_late_only_after_its_time() {
    let mut evidence = stuck();
    let delay_header = Some("due".to_owned());
    evidence.group.queue = Some(QueueEvidence { delay_header, ..Default::default() });
    assert_eq!(diagnose(&evidence).verdict, Verdict::CannotTell, "the header was not read");

    let due_at = |ms| Some(Sample { from: 30_000, due_at_ms: Some(ms), ..Sample::default() });
    evidence.partitions[0].sample = due_at(evidence.now_ms + 3_600_000);
    let answer = diagnose(&evidence);
    assert_eq!(answer.verdict, Verdict::NothingWrong);
    assert!(answer.finding.sentence.contains("wait for the time"), "{answer:?}");

    evidence.partitions[0].sample = due_at(evidence.now_ms - 120_000);
    assert_eq!(causes(&evidence), [Cause::UnfinishedRecord]);
}

#[test]
fn a_topology_that_is_not_ready_is_explained_by_its_topics() {
    let sentence = |counts: &[(&str, usize)]| {
        let part = Subtopology {
            source_topics: vec!["orders".to_owned()],
            changelog_topics: vec!["app-changelog".to_owned()],
            ..Subtopology::default()
        };
        let mut evidence = healthy();
        evidence.group.not_ready = Some(TopologyEvidence {
            topology: Topology { epoch: 0, subtopologies: vec![part] },
            partition_counts: counts.iter().map(|it| (it.0.to_owned(), it.1)).collect(),
        });
        assert_eq!(causes(&evidence), [Cause::TopologyNotReady]);
        diagnose(&evidence).finding.sentence
    };
    assert!(sentence(&[]).contains("it reads orders, which the cluster does not have"));
    assert!(sentence(&[("orders", 4)]).contains("has not created app-changelog"));
    let grown = sentence(&[("orders", 4), ("app-changelog", 2)]);
    assert!(grown.contains("app-changelog has 2 and orders has 4"), "{grown}");
}

#[test]
fn syncs_that_have_just_become_slow_are_named() {
    let mut evidence = healthy();
    history(&mut evidence).syncs = points(&[(MINUTE_MS, 0), (0, 5000)]);
    history(&mut evidence).sync_ms = points(&[(MINUTE_MS, 0), (0, 15_000)]);
    assert_eq!(causes(&evidence), []);
    let dir = DirReport { slow_sync_ms: Some(2000), ..DirReport::default() };
    evidence.brokers.get_mut(&1).unwrap().dirs = vec![dir];
    assert_eq!(causes(&evidence), [Cause::SlowReplica]);
    assert!(diagnose(&evidence).finding.sentence.contains("take 2.0 s for an fsync"));
}

#[test]
fn servers_that_are_down_come_before_a_refused_client() {
    let failure = Some("refused".to_owned());
    let coordinators =
        vec![CoordinatorReport { id: 2, address: "c:2181".into(), failure, is_missing: false }];
    let mut evidence = Evidence { subject: Subject::Cluster, coordinators, ..healthy() };
    let (kind, client) = (IncidentKind::LoginFailed, app());
    evidence.incidents = vec![IncidentReport { kind, client, count: 9, ..Default::default() }];
    evidence.partitions[0].replicas = vec![1, 2];
    assert_eq!(causes(&evidence), [Cause::Unavailable, Cause::Coordinator, Cause::Refused]);
}

#[test]
fn a_coordinator_that_is_down_or_stalled_is_named() {
    for (failure, words) in [(Some("refused".to_owned()), "2 is down"), (None, "2 is stalled")] {
        let coordinators =
            vec![CoordinatorReport { id: 2, address: "c:2181".into(), failure, is_missing: false }];
        let evidence = Evidence { subject: Subject::Cluster, coordinators, ..healthy() };
        assert_eq!(causes(&evidence), [Cause::Coordinator]);
        assert!(diagnose(&evidence).finding.sentence.contains(words));
    }
}

#[test]
fn a_follower_with_a_backlog_is_named_for_its_topic_only() {
    let mut evidence = Evidence { subject: Subject::Topic("orders".into()), ..healthy() };
    let backlog = |topic: &str| {
        vec![BacklogReport { topic: topic.into(), partition: 0, broker: 2, lag_ms: 10_000 }]
    };
    history(&mut evidence).backlogs = backlog("clicks");
    assert_eq!(causes(&evidence), []);
    history(&mut evidence).backlogs = backlog("orders");
    assert_eq!(causes(&evidence), [Cause::SlowReplica]);
    assert!(diagnose(&evidence).finding.sentence.contains("orders-0 on broker 2 is 10 s behind"));
}
