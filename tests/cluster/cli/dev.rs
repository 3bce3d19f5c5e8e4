//! `ottla dev` and the command line, as processes.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use ottla_tests::cli_reference;
use ottla_tests::process::{DevProcess, ottla_binary, printed, run};

/// The first steps of a new user, followed by SIGKILL.
#[test]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
fn records_survive_a_kill_and_a_restart() {
    let dir = ottla_testing::folder();
    let mut dev = DevProcess::start(dir.path(), &[]).unwrap();
    let ottla = |dev: &DevProcess, arguments: &[&str], input: &str| {
        printed(&dev.ottla(arguments, input).unwrap()).unwrap()
    };
    ottla(&dev, &["topics", "create", "fruit", "--partitions", "3"], "");
    ottla(&dev, &["produce", "fruit", "-K", ":"], "a:apple\nb:banana\nc:cherry\n");
    dev.kill().unwrap();
    dev.restart().unwrap();
    ottla(&dev, &["produce", "fruit", "--header", "from=tree"], "date\n");
    let all = ottla(&dev, &["consume", "fruit", "-f", "-e", "--format", "%k=%s;%h\\n"], "");
    let mut lines: Vec<&str> = all.lines().collect();
    lines.sort_unstable();
    assert_eq!(lines, ["=date;from=tree", "a=apple;", "b=banana;", "c=cherry;"]);

    let leaders = ottla(&dev, &["coordinator", "leaders", "--json"], "");
    assert_eq!(leaders.lines().count(), 3, "{leaders}");
    assert!(leaders.lines().all(|line| line.contains("\"leader\":1")), "{leaders}");
    assert_eq!(dev.stop().unwrap().code(), Some(0));
    dev.restart().unwrap();
    let count = ottla(&dev, &["consume", "fruit", "-f", "-e"], "").lines().count();
    assert_eq!(count, 4, "after a clean stop");

    ottla(&dev, &["produce", "fruit", "--whole", "--partition", "0"], "two\nlines");
    let last = ["consume", "fruit", "--partition", "0", "--offset", "-1", "-e", "--format", "%s"];
    assert_eq!(ottla(&dev, &last, ""), "two\nlines");
}

/// Consuming with `-e` ends at once if all records of the partition were deleted, for every start
/// offset.
#[test]
fn consuming_an_emptied_partition_ends_at_once() {
    let dir = ottla_testing::folder();
    let dev = DevProcess::start(dir.path(), &[]).unwrap();
    let ottla =
        |arguments: &[&str], input: &str| printed(&dev.ottla(arguments, input).unwrap()).unwrap();
    ottla(&["topics", "create", "gone", "-p", "1"], "");
    ottla(&["produce", "gone"], "1\n2\n3\n");
    let link = dir.path().join("kafka-delete-records.sh");
    ottla(&["kafka-links", dir.path().to_str().unwrap()], "");
    let offsets = dir.path().join("offsets.json");
    let all = r#"{"partitions":[{"topic":"gone","partition":0,"offset":-1}],"version":1}"#;
    std::fs::write(&offsets, all).unwrap();
    let mut delete = Command::new(link);
    delete.args(["--bootstrap-server", &dev.brokers[0], "--offset-json-file"]).arg(&offsets);
    let deleted = printed(&run(delete, "").unwrap()).unwrap();
    assert!(deleted.ends_with("partition: gone-0\tlow_watermark: 3\n"), "{deleted}");
    for start in ["earliest", "latest", "0", "-2", "@0", "@9999999999999"] {
        assert_eq!(ottla(&["consume", "gone", "-o", start, "-e"], ""), "", "{start}");
    }
    ottla(&["produce", "gone"], "4\n");
    assert_eq!(ottla(&["consume", "gone", "-o", "0", "-e"], ""), "4\n");
}

/// `ottla groups reset` fails while the group has members, and `ottla groups delete` fails if the
/// topic has no offsets, as with a typing mistake.
#[test]
fn offsets_of_a_group_cannot_be_reset_while_it_has_members() {
    let dir = ottla_testing::folder();
    let dev = DevProcess::start(dir.path(), &[]).unwrap();
    printed(&dev.ottla(&["topics", "create", "fruit", "-p", "1"], "").unwrap()).unwrap();
    printed(&dev.ottla(&["produce", "fruit"], "apple\n").unwrap()).unwrap();
    let mut reader = Command::new(ottla_binary().unwrap())
        .args(["consume", "fruit", "-f", "--group", "eaters", "-b", &dev.brokers[0]])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut read = String::new();
    // A consumer ends with the reader of its output.
    let mut output = BufReader::new(reader.stdout.take().unwrap());
    output.read_line(&mut read).unwrap();
    let refused = |arguments: &[&str], reason: &str| {
        let output = dev.ottla(arguments, "").unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(1) && stderr.contains(reason), "{stderr}");
    };
    let reset = ["groups", "reset", "eaters", "-t", "fruit", "--to", "earliest", "--execute"];
    refused(&reset, "stop its consumers");
    reader.kill().unwrap();
    reader.wait().unwrap();
    assert_eq!(read, "apple\n");
    refused(&["groups", "delete", "eaters", "-t", "typo"], "no offsets of topic typo");
}

/// `ottla produce --json` accepts the output of `ottla consume --json`.
#[test]
fn records_exported_as_json_can_be_imported() {
    let dir = ottla_testing::folder();
    let dev = DevProcess::start(dir.path(), &[]).unwrap();
    let input = concat!(
        r#"{"key":"k","value_base64":"/wA=","headers":[{"key":"h","value":"x"}],"timestamp_ms":7}"#,
        "\n",
        r#"{"value":null}"#,
        "\n",
        r#"{"value":"text"}"#,
        "\n",
    );
    printed(&dev.ottla(&["topics", "create", "one", "two", "-p", "1"], "").unwrap()).unwrap();
    let consumed = |topic: &str| {
        printed(&dev.ottla(&["consume", topic, "-f", "-e", "--json"], "").unwrap()).unwrap()
    };
    printed(&dev.ottla(&["produce", "one", "--json"], input).unwrap()).unwrap();
    let one = consumed("one");
    assert_eq!(one.lines().count(), 3, "{one}");
    printed(&dev.ottla(&["produce", "two", "--json"], &one).unwrap()).unwrap();
    assert_eq!(consumed("two").replace("\"two\"", "\"one\""), one);
}

/// `ottla produce --transactional-id` commits every two records here. A bad line aborts the rest.
#[test]
fn records_of_a_transaction_appear_together_or_not_at_all() {
    let dir = ottla_testing::folder();
    let dev = DevProcess::start(dir.path(), &[]).unwrap();
    let ottla = |arguments: &[&str], input: &str| dev.ottla(arguments, input).unwrap();
    printed(&ottla(&["topics", "create", "t", "-p", "1"], "")).unwrap();
    let produce = ["produce", "t", "--transactional-id", "writer", "--transaction-records", "2"];
    printed(&ottla(&produce, "1\n2\n3\n4\n")).unwrap();
    let input = "{\"value\":\"5\"}\n{\"value\":\"6\"}\n{\"value\":\"7\"}\nbad\n";
    let cut = ottla(&[&produce[..], &["--json"]].concat(), input);
    let said = String::from_utf8_lossy(&cut.stderr);
    assert_eq!(cut.status.code(), Some(1), "{said}");
    assert!(said.contains("line 4"), "{said}");
    assert!(said.contains("Aborted the open transaction (1 record)"), "{said}");

    // Without a transaction: it can be read once all transactions before it have ended.
    printed(&ottla(&["produce", "t"], "8\n")).unwrap();
    let consume = ["consume", "t", "-f", "-n", "7", "--committed", "--timeout-ms", "60000"];
    assert_eq!(printed(&ottla(&consume, "")).unwrap(), "1\n2\n3\n4\n5\n6\n8\n");
    let listed = printed(&ottla(&["transactions", "list", "--json"], "")).unwrap();
    assert!(listed.contains("\"transactional_id\":\"writer\""), "{listed}");
    let abort = ottla(&["transactions", "abort", "writer", "--yes"], "");
    let said = String::from_utf8_lossy(&abort.stderr);
    assert!(said.contains("writer has no open transaction"), "{said}");
}

/// The output has to be the same as that of Kafka's tools, since books and scripts rely on it.
#[test]
fn linked_kafka_tools_print_what_kafkas_tools_print() {
    let dir = ottla_testing::folder();
    let dev = DevProcess::start(&dir.path().join("data"), &[]).unwrap();
    let bin = dir.path().join("bin");
    printed(&dev.ottla(&["kafka-links", bin.to_str().unwrap()], "").unwrap()).unwrap();
    let tool = |name: &str, arguments: &[&str], input: &str| {
        let mut command = Command::new(bin.join(name));
        command.args(arguments).args(["--bootstrap-server", &dev.brokers[0]]);
        run(command, input).unwrap()
    };
    let create = ["--create", "--topic", "hello", "--partitions", "2", "--replication-factor", "1"];
    let created = tool("kafka-topics.sh", &create, "");
    assert_eq!(printed(&created).unwrap(), "Created topic hello.\n");
    let again = tool("kafka-topics.sh", &create, "");
    assert_eq!(again.status.code(), Some(1));
    let stderr = String::from_utf8_lossy(&again.stdout);
    let expect = "Error while executing topic command : Topic 'hello' already exists.\n";
    assert_eq!(stderr, expect);
    let described = tool("kafka-topics.sh", &["--describe", "--topic", "hello"], "");
    let described = printed(&described).unwrap();
    let lines: Vec<&str> = described.lines().collect();
    assert!(
        lines[0].ends_with("\tPartitionCount: 2\tReplicationFactor: 1\tConfigs: "),
        "{described}"
    );
    assert!(lines[2].starts_with("\tTopic: hello\tPartition: 1\tLeader: 1\tReplicas: 1\tIsr: 1"));

    let keyed = ["--topic", "hello", "--reader-property", "parse.key=true"];
    printed(&tool("kafka-console-producer.sh", &keyed, "k\tv\n")).unwrap();
    let reading = ["--topic", "hello", "--from-beginning", "--max-messages", "1"];
    let reading = [&reading[..], &["--formatter-property", "print.key=true"]].concat();
    let read = tool("kafka-console-consumer.sh", &reading, "");
    assert_eq!(printed(&read).unwrap(), "k\tv\n");
    assert!(read.stderr.ends_with(b"Processed a total of 1 messages\n"), "{read:?}");
}

#[test]
fn errors_name_what_does_not_exist() {
    let dir = ottla_testing::folder();
    let dev = DevProcess::start(dir.path(), &[]).unwrap();
    let cases: [(&[&str], &str); 5] = [
        (&["cluster", "drain", "9"], "broker 9 does not exist"),
        (&["cluster", "undrain", "9"], "broker 9 does not exist"),
        (&["lag", "nosuch"], "group nosuch does not exist"),
        (&["topics", "delete", "nosuch"], "topic nosuch does not exist"),
        (&["topics", "describe", "nosuch"], "nosuch"),
    ];
    for (arguments, reason) in cases {
        let output = dev.ottla(arguments, "").unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{arguments:?}: {stderr}");
        assert!(stderr.contains(reason), "{arguments:?}: {stderr}");
    }
}

#[test]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
fn ottla_dev_starts_all_brokers_of_an_existing_folder() {
    let dir = ottla_testing::folder();
    let mut dev = DevProcess::start(dir.path(), &["--brokers", "3"]).unwrap();
    let create = ["topics", "create", "spread", "-p", "3", "-r", "3"];
    printed(&dev.ottla(&create, "").unwrap()).unwrap();
    dev.stop().unwrap();
    drop(dev);
    let dev = DevProcess::start(dir.path(), &[]).unwrap();
    assert_eq!(dev.brokers.len(), 3);
}

#[test]
fn the_page_of_commands_is_current() {
    let page = cli_reference::page(&ottla_binary().unwrap()).unwrap();
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/cli.md");
    assert_eq!(std::fs::read_to_string(path).unwrap(), page, "`cargo dev docs` writes it");
}
