//! `ottla apply` and `ottla export`.

use std::time::Duration;

use ottla_tests::brokers::Brokers;

use super::{CommandResult, Operator, TIMEOUT};

const GUARDED: [(&str, &str); 2] = [
    ("authorizer.class.name", "kafka.security.authorizer.AclAuthorizer"),
    ("allow.everyone.if.no.acl.found", "true"),
];

/// In the form that `export` gives it.
const FILE: &str = "topics:
  orders:
    partitions: 2
    replication-factor: 1
    configs:
      cleanup.policy: compact,delete
      retention.ms: 7d
brokers:
  all:
    log.retention.ms: 36h
  2:
    log.segment.bytes: 512MiB
groups:
  billing:
    consumer.session.timeout.ms: 50s
acls:
  - user: alice
    operations: [Read, Describe]
    group: team-
    prefix: true
quotas:
  - user: alice
    producer_byte_rate: 1MiB
";

async fn apply(brokers: &Brokers, text: &str, flags: &[&str]) -> CommandResult {
    let folder = ottla_testing::folder();
    let file = folder.path().join("cluster.yaml");
    std::fs::write(&file, text).unwrap();
    Operator::new().await.run(brokers, &[&["apply", file.to_str().unwrap()], flags].concat()).await
}

/// Waits until an export through each broker gives this text.
async fn until_exported(brokers: &Brokers, expected: &str) {
    let (operator, began) = (Operator::new().await, tokio::time::Instant::now());
    for address in brokers.bootstrap().split(',') {
        loop {
            let mut export = tokio::process::Command::new(&operator.ottla);
            let output = export.args(["export", "-b", address]).output().await.unwrap();
            if output.stdout == expected.as_bytes() {
                break;
            }
            assert!(began.elapsed() < TIMEOUT, "{output:?}");
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_with_the_name_of_a_role_draws_a_warning() {
    let brokers = Brokers::start(1, &GUARDED).await.unwrap();
    for (user, warns) in [("temps", true), ("Role:temps", false), ("carol", false)] {
        let acl = format!("{{user: '{user}', operations: Read, topic: pay, deny: true}}");
        let applied =
            apply(&brokers, &format!("roles: {{temps: [carol]}}\nacls: [{acl}]"), &[]).await;
        assert_eq!(
            (applied.code, applied.stderr.contains("write Role:temps")),
            (0, warns),
            "{applied:?}"
        );
    }
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_config_that_a_broker_ignores_is_named_and_exported_but_not_described() {
    const KEY: &str = "group.consumer.assignment.interval.ms";
    let mut brokers = Brokers::start(1, &[]).await.unwrap();
    let file = format!("brokers:\n  1:\n    {KEY}: 6s\n");
    assert_eq!(apply(&brokers, &file, &[]).await.code, 0);
    brokers.stop_broker(1).await.unwrap();
    brokers.set_property("group.consumer.max.assignment.interval.ms", Some("2000"));
    brokers.start_broker(1).await.unwrap();

    let operator = Operator::new().await;
    let described = operator.run(&brokers, &["configs", "describe", "broker", "1"]).await;
    assert!(!described.stdout.contains(KEY), "{described:?}");
    assert!(described.stderr.contains(&format!("ignores {KEY}=6000")), "{described:?}");
    let exported = operator.run(&brokers, &["export"]).await;
    assert!(exported.stdout.contains(&file), "{exported:?}");
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_file_is_previewed_applied_exported_and_pruned() {
    let brokers = Brokers::start(2, &GUARDED).await.unwrap();
    let preview = apply(&brokers, FILE, &["--dry-run"]).await;
    assert!(preview.stdout.starts_with("+ topic \"orders\"\n    + partitions: 2\n"), "{preview:?}");
    assert!(preview.stdout.contains("Would make 7 changes"), "{preview:?}");
    let applied = apply(&brokers, FILE, &[]).await;
    assert!(applied.code == 0 && applied.stdout.contains("Made 7 changes"), "{applied:?}");
    until_exported(&brokers, FILE).await;
    let again = apply(&brokers, FILE, &["--prune"]).await;
    assert!(again.stdout.starts_with("No changes"), "{again:?}");

    let grown = FILE.replace("partitions: 2", "partitions: 3").replace("factor: 1", "factor: 2");
    let less = grown.replace("      retention.ms: 7d\n", "").replace("Read, Describe", "Read");
    let less = less.replace("user: alice\n    producer", "client-id: app\n    producer");
    let kept = apply(&brokers, &less, &["--dry-run"]).await;
    assert!(kept.stderr.contains("kept 3 settings") && !kept.stdout.contains(" - "), "{kept:?}");
    let pruned = apply(&brokers, &less, &["--prune"]).await;
    assert!(pruned.code == 0 && pruned.stdout.contains("    - retention.ms: 7d\n"), "{pruned:?}");
    until_exported(&brokers, &less).await;
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_that_the_cluster_refuses_changes_nothing() {
    let brokers = Brokers::start(1, &[]).await.unwrap();
    let text = "topics:\n  good:\n  typo:\n    configs:\n      retension.ms: 1\n  wide:\n    \
        partitions: 1\n    replication-factor: 2\nacls:\n- {user: u, operations: Read, topic: t}";
    let refused = apply(&brokers, text, &[]).await;
    assert_eq!((refused.code, refused.stdout.as_str()), (1, ""), "{refused:?}");
    for (line, cause) in [(5, "retension.ms"), (8, "eplication factor"), (10, "authorizer")] {
        let place = format!("cluster.yaml:{line}: ");
        let says = |said: &str| said.contains(&place) && said.contains(cause);
        assert!(refused.stderr.lines().any(says), "line {line}: {refused:?}");
    }
    until_exported(&brokers, "topics:\nquotas: []\n").await;
    let unread = apply(&brokers, "topics:\n  t:\n    partitions: many", &[]).await;
    assert!(unread.code == 2 && unread.stderr.contains("cluster.yaml:3: partitions"), "{unread:?}");
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_topic_of_the_schema_registry_is_not_exported_whatever_its_name() {
    let brokers = Brokers::start(1, &[("schema.registry.topic", "shapes")]).await.unwrap();
    let text = "topics:\n  squares:\n    partitions: 1\n    replication-factor: 1\nquotas: []\n";
    for text in [text.replace("squares", "shapes").as_str(), text] {
        let applied = apply(&brokers, text, &[]).await;
        assert_eq!(applied.code, 0, "{applied:?}");
    }
    until_exported(&brokers, text).await;
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn internal_topics_keep_their_partitions_and_their_records() {
    let (brokers, operator) = (Brokers::start(1, &[]).await.unwrap(), Operator::new().await);
    let run =
        async |line: String| operator.run(&brokers, &line.split(' ').collect::<Vec<_>>()).await;
    for topic in ["_schemas", "__consumer_offsets"] {
        let configs = "cleanup.policy: compact, max.message.bytes: 8000000";
        let file = |configs: &str| {
            let lines: Vec<_> = configs.split(", ").collect();
            format!("topics:\n  {topic}:\n    configs:\n      {}\n", lines.join("\n      "))
        };
        let created = apply(&brokers, &file(configs), &[]).await;
        assert_eq!(created.code, 0, "{created:?}");
        let pruned = apply(&brokers, &file("min.insync.replicas: 1"), &["--prune"]).await;
        assert_eq!(pruned.code, 0, "{pruned:?}");
        assert_eq!(brokers.broker(1).parts().image.load().topic_overrides(topic).len(), 3);
        for refused in [
            apply(&brokers, &file("cleanup.policy: compact,delete"), &[]).await,
            run(format!("topics alter {topic} --partitions 3")).await,
        ] {
            assert!(refused.code != 0 && refused.stderr.contains("internal topic"), "{refused:?}");
        }
        let warned = run(format!("topics delete {topic}")).await;
        assert!(warned.stderr.contains("is an internal topic"), "{warned:?}");
    }
    brokers.stop().await;
}
