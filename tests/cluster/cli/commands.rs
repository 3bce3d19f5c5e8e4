//! The command line without a cluster: messages and exit codes.

use std::process::Command;

use ottla_protocol::records::{BatchBuilder, BatchOptions};
use ottla_tests::process::ottla_binary;

/// Nobody listens there.
const NOBODY: &str = "127.0.0.1:1";

/// Names the coordinators.
const COORDINATORS: &str = "OTTLA_COORDINATORS";

fn ottla(arguments: &[&str]) -> (i32, String, String) {
    let output = Command::new(ottla_binary().unwrap()).args(arguments).output().unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (output.status.code().unwrap(), text(&output.stdout), text(&output.stderr))
}

#[test]
fn a_mistake_ends_with_2_and_a_failure_with_1() {
    for mistake in [
        &["topics", "create"][..],
        &["no-such-command"],
        &["dev", "--demo", "--no-registry"],
        &["consume", "t", "--offset", "soon"],
        &["consume", "t", "--format", "%z", "-b", NOBODY],
        &["quotas", "set", "producer_byte_rate=1", "-b", NOBODY],
        &["quotas", "set", "--user", "u", "producer_byte_rate=much", "-b", NOBODY],
        &["quotas", "list", "--user", "u", "--ip-default", "-b", NOBODY],
        &["bench", "latency", "--rate", "0", "-b", NOBODY],
        &["bench", "groups", "--members", "1", "-b", NOBODY],
        &["bench", "produce", "--transactions", "0", "-b", NOBODY],
        &["produce", "t", "--transactional-id", "i", "--acks", "1", "-b", NOBODY],
        &["transactions", "abort", "-b", NOBODY],
    ] {
        let (code, _, said) = ottla(mistake);
        assert_eq!(code, 2, "{mistake:?}: {said}");
    }
    let (code, _, said) = ottla(&["topics", "list", "-b", NOBODY]);
    assert_eq!(code, 1);
    assert!(said.contains("--bootstrap-server names other brokers"), "{said}");
    let dir = ottla_testing::folder();
    let dir = dir.path().to_str().unwrap();
    let ports = ["--port", "0", "--coordinator-port", "0"];
    let dev = [&["dev", "--dir", dir, "--config", "log.retension.ms=1"], &ports[..]].concat();
    let (code, _, said) = ottla(&dev);
    assert_ne!(code, 0);
    assert!(said.contains("did you mean \"log.retention.ms\"?"), "{said}");
    // The global flag reads this variable; the flag of `dev` with the same name must not.
    let output =
        Command::new(ottla_binary().unwrap()).args(&dev).env(COORDINATORS, NOBODY).output();
    let said = String::from_utf8(output.unwrap().stderr).unwrap();
    assert!(said.contains("did you mean \"log.retention.ms\"?"), "{said}");
}

#[test]
fn the_coordinators_are_those_of_the_flag_or_of_the_environment() {
    for (arguments, address) in [(&[][..], "127.0.0.1:1"), (&["-c", "127.0.0.1:2"], "127.0.0.1:2")]
    {
        let mut command = Command::new(ottla_binary().unwrap());
        command.args(["coordinator", "status"]).args(arguments).env(COORDINATORS, NOBODY);
        let output = command.output().unwrap();
        let said = String::from_utf8(output.stderr).unwrap();
        assert!(said.contains(address), "{said}");
    }
}

#[test]
fn completions_know_the_commands() {
    for shell in ["bash", "zsh", "fish"] {
        let (code, script, _) = ottla(&["completions", shell]);
        assert_eq!(code, 0);
        assert!(script.contains("kafka-links") && script.contains("bootstrap-server"), "{shell}");
    }
}

#[test]
fn links_take_kafkas_flags() {
    let dir = ottla_testing::folder();
    let (code, made, _) = ottla(&["kafka-links", dir.path().to_str().unwrap()]);
    assert_eq!((code, made.lines().count()), (0, 30));
    let again = ottla(&["kafka-links", dir.path().to_str().unwrap()]);
    assert_eq!(again.0, 0, "older links are replaced");
    let tool = dir.path().join("kafka-topics.sh");
    let output = Command::new(&tool).args(["--bootstrap-server", NOBODY]).output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(said.contains("Command must include exactly one action: --list,"), "{said}");
}

#[test]
fn a_log_is_dumped_and_a_torn_tail_reported() {
    let dir = ottla_testing::folder();
    let file = dir.path().join("00000000000000000007.log");
    let mut builder = BatchBuilder::new(BatchOptions { base_offset: 7, ..BatchOptions::default() });
    builder.append(100, Some(b"key"), Some(b"value"), &[]).unwrap();
    let batch = builder.build().unwrap();
    std::fs::write(&file, &batch).unwrap();
    let (code, dumped, _) = ottla(&["log", "dump", "--records", file.to_str().unwrap()]);
    assert_eq!(code, 0);
    assert!(dumped.contains("Log starting offset: 7"), "{dumped}");
    assert!(
        dumped.contains("keySize: 3 valueSize: 5") && dumped.contains("key: key payload: value")
    );
    std::fs::write(&file, [&batch[..], &batch[..20]].concat()).unwrap();
    let (code, dumped, said) = ottla(&["log", "dump", file.to_str().unwrap()]);
    assert_eq!(code, 1, "{said}");
    assert!(dumped.contains("Found 20 invalid bytes at the end of"), "{dumped}");
    let (code, _, said) = ottla(&["log", "dump", "no-such-file.txt"]);
    assert_eq!(code, 2, "{said}");
}

#[test]
fn flags_without_an_effect_on_a_server_are_refused() {
    for (arguments, reason) in [
        (&["broker", "--bootstrap-server", NOBODY][..], "--coordinators"),
        (&["broker", "serve", "--json"], "a server writes a log"),
        (&["coordinator", "serve", "-c", NOBODY], "--members"),
    ] {
        let (code, _, said) = ottla(arguments);
        assert!(code == 2 && said.contains(reason), "{arguments:?}: {said}");
    }
}

/// A folder with links.
fn links() -> tempfile::TempDir {
    let dir = ottla_testing::folder();
    assert_eq!(ottla(&["kafka-links", dir.path().to_str().unwrap()]).0, 0);
    dir
}

#[test]
fn an_index_that_contradicts_its_log_is_reported() {
    let links = links();
    let tool = links.path().join("kafka-dump-log.sh");
    let log = links.path().join("00000000000000000007.log");
    let index = log.with_extension("index");
    let mut builder = BatchBuilder::new(BatchOptions { base_offset: 7, ..BatchOptions::default() });
    builder.append(100, None, Some(b"a"), &[]).unwrap();
    builder.append(101, None, Some(b"b"), &[]).unwrap();
    std::fs::write(&log, builder.build().unwrap()).unwrap();
    let dump = |relative_offset: u32, flag: &str| {
        std::fs::write(&index, [relative_offset.to_be_bytes(), [0; 4]].concat()).unwrap();
        let output = Command::new(&tool).arg(flag).arg("--files").arg(&index).output().unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        (output.status.code(), text(&output.stdout), text(&output.stderr))
    };
    let (code, dumped, _) = dump(1, "--verify-index-only");
    assert!(code == Some(0) && !dumped.contains("offset:"), "{dumped}");
    let (code, dumped, said) = dump(0, "--verify-index-only");
    assert!(code == Some(1) && !dumped.contains("position:"), "{dumped}");
    assert!(said.contains("index offset: 7, log offset: 8"), "{said}");
    let (code, dumped, _) = dump(0, "--index-sanity-check");
    assert!(code == Some(0) && dumped.contains("passed sanity check"), "{dumped}");
}

#[test]
fn formatting_storage_changes_nothing_and_says_so() {
    let links = links();
    let run = |arguments: &[&str]| {
        let mut tool = Command::new(links.path().join("kafka-storage.sh"));
        let output = tool.args(arguments).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    };
    let id = run(&["random-uuid"]);
    assert_eq!(id.trim().len(), 22);
    let (file, data) = (links.path().join("server.properties"), links.path().join("data"));
    std::fs::write(&file, format!("broker.id=1\nlog.dirs={}\n", data.display())).unwrap();
    let file = file.to_str().unwrap();
    let said = run(&["format", "--standalone", "-t", id.trim(), "-c", file]);
    assert!(said.starts_with("Nothing has to be formatted"), "{said}");
    assert!(said.contains("--standalone has no effect"), "{said}");
    assert!(!data.exists());
    assert!(run(&["info", "-c", file]).contains("The broker creates"));
}

#[test]
fn a_subscription_pattern_is_validated_as_the_broker_does() {
    let dir = ottla_testing::folder();
    assert_eq!(ottla(&["kafka-links", dir.path().to_str().unwrap()]).0, 0);
    let verdict = |pattern: &str| {
        let mut tool = Command::new(dir.path().join("kafka-consumer-groups.sh"));
        String::from_utf8(tool.args(["--validate-regex", pattern]).output().unwrap().stdout)
            .unwrap()
    };
    assert!(verdict(r"\Qa.b\E").contains("is valid"));
    assert!(verdict(&"a".repeat(5_000)).contains("is invalid: longer than"));
}
