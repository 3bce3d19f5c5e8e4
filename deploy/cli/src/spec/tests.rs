//! Files are read, refused, written and compared.

use super::changes::Changes;
use super::*;

/// In the form that `write` gives it.
const FILE: &str = r#"topics:
  "007":
    partitions: 1
  orders:
    partitions: 6
    replication-factor: 3
    configs:
      cleanup.policy: compact,delete
      retention.ms: 7d
      segment.bytes: 2MiB
brokers:
  all:
    log.retention.ms: 36h
groups:
  "a \"group\": #1\u000a":
    consumer.session.timeout.ms: 50s
roles:
  empty: []
  staff: ["Group:/eng/ops", "User:Role:x", "a,b", alice]
acls:
  - user: "Group:temps"
    operations: [Read]
    topic: pay
    deny: true
  - user: "Role:staff"
    operations: [Read]
    topic: pay
  - user: "*"
    operations: [Write]
    topic: "1.10"
    deny: true
    host: "10.0.0.0/8"
  - user: "User:User:x"
    operations: [Alter]
    cluster: true
  - user: alice
    operations: [Read, Describe]
    group: team-
    prefix: true
quotas:
  - user-default: true
    client-id: "no"
    producer_byte_rate: 1MiB
    request_percentage: 12.5"#;

fn rewritten(text: &str) -> String {
    write::text(&parse::spec(text).unwrap())
}

fn diff(file: &str, cluster: &str, prunes: bool) -> (Vec<String>, Changes) {
    let [file, cluster] = [file, cluster].map(|text| parse::spec(text).unwrap());
    let changes = Changes::between(&file, &cluster, prunes);
    let mut lines = Vec::new();
    for change in &changes.list {
        let settings = change.settings.iter().map(|setting| format!(" {}", setting.text()));
        lines.push(format!(
            "{} {}{}",
            change.verb(),
            change.subject(),
            String::from_iter(settings)
        ));
    }
    (lines, changes)
}

#[test]
fn what_is_written_is_read_again_with_any_line_ending() {
    for ending in ["\n", "\r\n", "\r"] {
        assert_eq!(rewritten(&FILE.replace('\n', ending)), FILE);
    }
    assert!(diff(FILE, FILE, true).0.is_empty());
}

#[test]
fn other_spellings_anchors_and_json_mean_the_same() {
    let plain =
        rewritten("topics: {007: {replication-factor: 2, configs: {cleanup.policy: 'a,b'}}}");
    assert!(plain.contains("\"007\":"), "{plain}");
    for text in [
        "---\nTopics:\n  007:\n    replicationFactor: '2'\n    config: {cleanup.policy: [a, b]}",
        r#"{"topics": {"007": {"replication_factor": 2, "configs": {"cleanup.policy": "a,b"}}}}"#,
        "topics:\n  007:\n    <<: {replication-factor: 1, configs: {cleanup.policy: 'a,b'}}\n    \
         replication-factor: 2\nacls:\n---\n",
    ] {
        assert_eq!(rewritten(text), plain, "{text}");
    }
    let shared = rewritten("topics: {a: &all {partitions: 2}, b: *all}");
    assert_eq!(shared, "topics:\n  a:\n    partitions: 2\n  b:\n    partitions: 2");
}

#[test]
fn a_mistake_is_refused_with_its_line_and_cause() {
    let acl = |rest: &str| format!("acls:\n- user: u\n  operations: Read\n  {rest}");
    let topic = |rest: &str| format!("topics:\n  t:\n    {rest}");
    for (text, line, cause) in [
        ("# nothing".to_owned(), 1, "the file is empty"),
        ("topics:\n  a:\n  a:".to_owned(), 3, "\"a\" is given twice"),
        ("topics:\n  - name: a".to_owned(), 2, "found a list"),
        ("topics:\n  a b:".to_owned(), 2, "a topic's name has"),
        ("topics:\n  a:\n---\nacls: []".to_owned(), 4, "a second document"),
        ("topics: !include more.yaml".to_owned(), 1, "tag !include"),
        ("\nusers: {}".to_owned(), 2, "unknown key \"users\"; expected topics,"),
        ("brokers:\n  first: {}".to_owned(), 2, "expected all, or a broker ID"),
        ("brokers:\n  1:\n    ssl.key.password: x".to_owned(), 3, "secrets"),
        ("[".repeat(40) + &"]".repeat(40), 1, "nested too deeply"),
        (topic("partitions: 1,000"), 3, "expected a whole number from 1"),
        (topic("partitions:\n    configs:"), 3, "the value is missing"),
        (topic("retention.ms: 1"), 3, "unknown key \"retention.ms\""),
        (topic("configs:\n      retention.ms: 2MB"), 4, "retention.ms: "),
        (topic("configs:\n      retention.ms=1"), 4, "expected lines of \"key: value\""),
        (topic("partitions:\u{a0}3"), 3, "a special space (U+00A0)"),
        (acl("group: “billing”"), 4, "a typographic quotation mark"),
        (acl("topic: *"), 4, "write * as \"*\""),
        (acl("topic: orders*"), 2, "would never apply"),
        (acl("topic: t\n  host: []"), 5, "the list is empty"),
        (acl("topic: t\n  deny: ture"), 5, "expected true or false"),
        (acl("cluster: true"), 2, "has no operation Read"),
        (acl("prefix: true"), 2, "the ACL needs a topic"),
        ("roles:\n  a: ['Role:b']".to_owned(), 2, "holds users and groups"),
        ("roles:\n  a b: []".to_owned(), 2, "a role's name has"),
        ("quotas:\n- user: u".to_owned(), 2, "needs a limit"),
        ("quotas:\n- user: '*'".to_owned(), 2, "user-default: true"),
        ("quotas:\n- user: u\n  request_percentage: 1,5".to_owned(), 3, "expected a number"),
    ] {
        let mistake = parse::spec(&text).unwrap_err();
        assert!(mistake.line == line && mistake.cause.contains(cause), "{text}\n{mistake:?}");
    }
}

#[test]
fn only_pruning_removes_and_only_within_what_the_file_names() {
    let cluster = "topics:\n  other: {configs: {retention.ms: 1}}\n  t:\n    partitions: 2\n    \
        configs: {retention.ms: 1d, segment.ms: 1h, min.cleanable.dirty.ratio: 0.5, \
        leader.replication.throttled.replicas: '0:1'}\n\
        acls: [{user: u, operations: Read, topic: t}]\n\
        quotas: [{user: u, request_percentage: 5}]";
    let file = "topics:\n  new:\n  t:\n    partitions: 3\n    \
        configs: {retention.ms: 48h, min.cleanable.dirty.ratio: 0.50}\nacls: []\nquotas:";
    let (lines, changes) = diff(file, cluster, false);
    let mut expected = vec![
        "create topic \"new\"",
        "change topic \"t\" ~ partitions: 2 -> 3",
        "change topic \"t\" ~ retention.ms: 1d -> 2d",
    ];
    assert_eq!(lines, expected);
    assert_eq!((changes.not_pruned, changes.other_topics), (2, vec!["other".to_owned()]));
    expected[2] = "change topic \"t\" ~ retention.ms: 1d -> 2d - segment.ms: 1h";
    expected.push("remove ACL: Allow User:u to Read Topic \"t\" from *");
    assert_eq!(diff(file, cluster, true).0, expected);
}

#[test]
fn pruning_keeps_the_acls_that_an_export_leaves_out() {
    let mut cluster = parse::spec("acls: [{user: u, operations: Read, topic: t}]").unwrap();
    let acls = cluster.acls.as_mut().unwrap();
    let mut flawed = acls.keys().next().unwrap().clone();
    flawed.pattern.name = "orders*".to_owned();
    acls.insert(flawed, 0);
    let exported = write::text(&cluster);
    assert!(exported.contains("# Left out: "), "{exported}");
    let changes = Changes::between(&parse::spec(&exported).unwrap(), &cluster, true);
    assert!(changes.list.is_empty(), "{changes:?}");
}

#[test]
fn what_a_cluster_cannot_do_is_placed_on_its_line() {
    let file = "topics:\n  t:\n    partitions: 1\n    configs:\n      \
        delete.retention.ms: 1\n      retention.ms: 2\nbrokers:\n  9: {}\n\
        acls:\n- {user: u, operations: Read, topic: t}";
    let (_, changes) = diff(file, "topics: {t: {partitions: 2}}", false);
    assert_eq!(changes.mistakes.iter().map(|mistake| mistake.line).collect::<Vec<_>>(), [3, 8, 10]);
    let line = |cause: &str| changes.list[0].refusal(cause.to_owned()).line;
    assert_eq!([line("bad delete.retention.ms"), line("bad retention.ms"), line("no")], [5, 6, 2]);
}

#[test]
fn a_role_is_created_before_its_acls_and_deleted_after_them() {
    let acl = |role: &str| format!("acls: [{{user: 'Role:{role}', operations: Read, topic: t}}]");
    let cluster = format!("roles: {{kept: [a, b], old: []}}\n{}", acl("old"));
    let file = format!("roles: {{kept: [b, c], new: 'Group:g'}}\n{}", acl("new"));
    let expected = [
        "create role \"new\" + member: Group:g",
        "change role \"kept\" + member: User:c",
        "create ACL: Allow Role:new to Read Topic \"t\" from *",
        "change role \"kept\" - member: User:a",
        "remove ACL: Allow Role:old to Read Topic \"t\" from *",
        "remove role \"old\"",
    ];
    assert_eq!(diff(&file, &cluster, true).0, expected);
    assert_eq!(diff(&file, &cluster, false).0, expected[..3]);

    for (file, cluster, cause) in [
        ("roles: {}", cluster.as_str(), "the file lacks the role old"),
        (
            acl("typo").as_str(),
            cluster.as_str(),
            "neither the file nor the cluster has the role typo",
        ),
        ("roles: {old: a}", acl("old").as_str(), "would put a stored ACL into effect"),
        ("roles: {new: a}", "topics: {}", "authorizer.class.name"),
    ] {
        let mistakes = diff(file, cluster, true).1.mistakes;
        assert!(mistakes.len() == 1 && mistakes[0].cause.contains(cause), "{mistakes:?}");
    }
    assert!(diff("acls: []", &acl("missing"), true).0.is_empty());
}

#[test]
fn nobody_holds_a_right_in_between_and_the_right_to_change_acls_ends_last() {
    let cluster = "roles: {a-ops: me, blocked: [old], payroll: [dave], readers: []}\nacls:\n\
        - {user: ['Role:a-ops', me], operations: Alter, cluster: true}\n\
        - {user: 'Role:readers', operations: Read, topic: [kept, lost]}\n\
        - {user: ['Role:blocked', eve], operations: Read, topic: kept, deny: true}";
    let file = "roles: {a-ops: [], blocked: [new], payroll: [], readers: [new]}\nacls:\n\
        - {user: 'Role:a-ops', operations: Alter, cluster: true}\n\
        - {user: ['Role:readers', 'Role:payroll'], operations: Read, topic: kept}\n\
        - {user: ['Role:blocked', paula], operations: Read, topic: kept, deny: true}";
    let expected = [
        "create ACL: Deny User:paula to Read Topic \"kept\" from *",
        "change role \"blocked\" + member: User:new",
        "change role \"payroll\" - member: User:dave",
        "create ACL: Allow Role:payroll to Read Topic \"kept\" from *",
        "remove ACL: Allow Role:readers to Read Topic \"lost\" from *",
        "change role \"readers\" + member: User:new",
        "change role \"blocked\" - member: User:old",
        "remove ACL: Deny User:eve to Read Topic \"kept\" from *",
        "remove ACL: Allow User:me to Alter Cluster \"kafka-cluster\" from *",
        "change role \"a-ops\" - member: User:me",
    ];
    assert_eq!(diff(file, cluster, true).0, expected);

    let alter =
        |user: &str| format!("acls: [{{user: '{user}', operations: Alter, cluster: true}}]");
    let cluster =
        format!("roles: {{former: [me], next: [], unused: []}}\n{}", alter("Role:former"));
    let file = format!("roles: {{former: [me, guest], next: [me]}}\n{}", alter("Role:next"));
    let expected = [
        "create ACL: Allow Role:next to Alter Cluster \"kafka-cluster\" from *",
        "change role \"next\" + member: User:me",
        "remove role \"unused\"",
        "remove ACL: Allow Role:former to Alter Cluster \"kafka-cluster\" from *",
        "change role \"former\" + member: User:guest",
    ];
    assert_eq!(diff(&file, &cluster, true).0, expected);
}

#[test]
fn a_file_cannot_shut_out_a_user_to_whom_both_states_give_the_cluster() {
    let acl = "acls: [{user: 'Role:ops', operations: Alter, cluster: true}]";
    let file = format!("roles: {{ops: [me]}}\n{acl}");
    let cluster = "roles: {ops: [dave]}\nacls: []";
    let expected = [
        "change role \"ops\" + member: User:me",
        "change role \"ops\" - member: User:dave",
        "create ACL: Allow Role:ops to Alter Cluster \"kafka-cluster\" from *",
    ];
    assert_eq!(diff(&file, cluster, true).0, expected);

    let denying = file.replace("true", "true, deny: true");
    for (file, cluster) in [(denying.as_str(), cluster), (cluster, denying.as_str())] {
        let mistakes = diff(file, cluster, true).1.mistakes;
        assert!(mistakes.len() == 1 && mistakes[0].cause.contains("shut you out"), "{mistakes:?}");
    }
}

#[test]
fn a_file_that_is_older_than_roles_still_names_users() {
    let acls = |users: &str| format!("acls: [{{user: [{users}], operations: Read, topic: t}}]\n");
    let file = acls("'Role:x', 'role:x', 'group:ops'");
    let cluster = acls("'User:Role:x', 'User:role:x', 'User:group:ops'");
    let changes = |file: &str, cluster: &str| {
        let [file, cluster] = [file, cluster].map(|text| parse::spec(text).unwrap());
        Changes::between(&file.read_for(&cluster), &cluster, true)
    };
    let same = changes(&file, &cluster);
    assert!(same.list.is_empty() && same.mistakes.is_empty(), "{same:?}");

    // Where roles are in use, a misspelled one must not become a user.
    let with_role = |text: &str| format!("{text}roles: {{y: []}}\n");
    assert_eq!(changes(&with_role(&file), &cluster).mistakes.len(), 1);
    assert_eq!(changes(&file, &with_role(&cluster)).mistakes.len(), 1);
}
