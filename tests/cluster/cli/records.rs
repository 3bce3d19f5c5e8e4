//! `ottla produce` and `ottla consume`: files in different encodings, invalid input, and groups.

use std::io::{Read, Write};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use ottla_tests::process::{DevProcess, ottla_binary, printed};

struct Fixture {
    dir: tempfile::TempDir,
    dev: DevProcess,
}

impl Fixture {
    fn start() -> Self {
        let dir = ottla_testing::folder();
        let dev = DevProcess::start(&dir.path().join("data"), &[]).unwrap();
        Self { dir, dev }
    }

    fn file(&self, name: &str, bytes: &[u8]) -> String {
        let path = self.dir.path().join(name);
        std::fs::write(&path, bytes).unwrap();
        path.to_str().unwrap().to_owned()
    }

    fn run(&self, arguments: &[&str]) -> Output {
        self.dev.ottla(arguments, "").unwrap()
    }

    fn run_ok(&self, arguments: &[&str]) -> String {
        printed(&self.run(arguments)).unwrap()
    }

    /// Runs a command that must fail with exit code 1. Returns its stderr.
    fn run_failing(&self, arguments: &[&str]) -> String {
        let output = self.run(arguments);
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(1), "{arguments:?}: {stderr}");
        stderr
    }

    /// All records of a topic, each as `key<tab>value`.
    fn records(&self, topic: &str) -> Vec<String> {
        let all = self.run_ok(&["consume", topic, "--from-beginning", "--exit-at-end", "--keys"]);
        all.lines().map(str::to_owned).collect()
    }
}

#[test]
fn files_are_read_in_all_common_encodings() {
    const BYTE_ORDER_MARK: u16 = 0xfeff;
    let fixture = Fixture::start();
    let text = "k1\tÄpfel\nk2\tBirnen\n";
    let windows = text.replace('\n', "\r\n");
    let utf16: Vec<u8> = std::iter::once(BYTE_ORDER_MARK)
        .chain(windows.encode_utf16())
        .flat_map(|unit: u16| unit.to_le_bytes())
        .collect();
    let encodings: [(&str, &[u8]); 4] = [
        ("unix", text.as_bytes()),
        ("windows", windows.as_bytes()),
        ("windows-utf8-mark", &[b"\xef\xbb\xbf", windows.as_bytes()].concat()),
        ("windows-utf16", &utf16),
    ];
    for (name, bytes) in encodings {
        let file = fixture.file(name, bytes);
        fixture.run_ok(&["produce", name, "--key-separator", "\\t", &file]);
        assert_eq!(fixture.records(name), ["k1\tÄpfel", "k2\tBirnen"], "{name}");
    }
}

#[test]
fn records_before_an_error_are_written_and_the_error_names_the_line() {
    let fixture = Fixture::start();
    let good = fixture.file("good", b"1\n2\n");
    let missing = fixture.dir.path().join("missing");
    let stderr = fixture.run_failing(&["produce", "files", &good, missing.to_str().unwrap()]);
    assert!(stderr.contains("Created topic files (1 partition)"), "{stderr}");
    assert!(stderr.contains("Wrote 2 records to files") && stderr.contains("missing"), "{stderr}");
    assert_eq!(fixture.records("files").len(), 2);

    let lines = "{\"value\":\"1\"}\n\n{\"key\":\"u1\",\"name\":\"Ann\"}\n{\"value\":\"never\"}\n";
    let json = fixture.file("json", lines.as_bytes());
    let stderr = fixture.run_failing(&["produce", "json", "--json", &json]);
    let place = format!("{json} line 3: unknown field `name`");
    assert!(stderr.contains(&place), "{stderr}");
    assert_eq!(fixture.records("json").len(), 1, "no tombstone and nothing after the error");

    // Larger than a whole batch may be.
    let long = fixture.file("long", &[b"1\n", &[b'x'; 1_100_000][..]].concat());
    let stderr = fixture.run_failing(&["produce", "long", &long]);
    assert!(stderr.contains("line 2: a record of") && stderr.contains("--batch-size"), "{stderr}");
    assert_eq!(fixture.records("long").len(), 1);
}

#[test]
fn formatted_json_is_refused_unless_its_lines_are_asked_for() {
    let fixture = Fixture::start();
    let file = fixture.file("array", b"[\r\n  {\r\n    \"a\": 1\r\n  }\r\n]\r\n");
    let stderr = fixture.run_failing(&["produce", "array", &file]);
    assert!(stderr.contains("jq -c '.[]'"), "{stderr}");
    fixture.run_ok(&["produce", "array", "--input-format", "lines", &file]);
    assert_eq!(fixture.records("array").len(), 5);

    let slip = fixture.run(&["consume", "array", "-f", "%v\\n"]);
    assert!(String::from_utf8_lossy(&slip.stderr).contains(r"--format '%v\n'"), "{slip:?}");
}

#[test]
fn a_group_reads_all_records_and_ends() {
    let fixture = Fixture::start();
    fixture.run_ok(&["topics", "create", "fruit", "-p", "3"]);
    let file = fixture.file("fruit", b"a:apple\nb:banana\nc:cherry\nd:date\n");
    let output = fixture.run(&["produce", "fruit", "-K", ":", &file]);
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(stderr.contains("Wrote 4 records to fruit (partition "), "{stderr}");
    for protocol in ["classic", "consumer"] {
        let group = format!("of-{protocol}");
        let read = ["consume", "fruit", "-f", "-e", "--group", &group, "--protocol", protocol];
        assert_eq!(fixture.run_ok(&read).lines().count(), 4, "{protocol}");
        assert_eq!(fixture.run_ok(&read), "", "{protocol}: all offsets are committed");
    }
}

#[test]
fn lines_without_the_key_separator_are_reported() {
    let fixture = Fixture::start();
    let file = fixture.file("fruit", b"a:apple\nbanana\ncherry\n\n");
    let output = fixture.run(&["produce", "fruit", "-K", ":", &file]);
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    let warning = format!(
        "2 lines without the key separator became records without a key (first: {file} line 2)"
    );
    assert!(stderr.contains(&warning), "{stderr}");
}

#[test]
fn a_lost_record_is_reported_while_the_input_continues() {
    let fixture = Fixture::start();
    fixture.run_ok(&["topics", "create", "small", "--config", "max.message.bytes=200"]);
    let log = fixture.file("log", b"");
    let mut command = Command::new(ottla_binary().unwrap());
    command.args(["produce", "small", "-b", &fixture.dev.brokers[0]]).stdin(Stdio::piped());
    let mut producer = command.stderr(std::fs::File::create(&log).unwrap()).spawn().unwrap();
    let mut input = producer.stdin.take().unwrap();
    let is_reported = (0..600).any(|_| {
        writeln!(input, "{}", "x".repeat(300)).unwrap();
        std::thread::sleep(Duration::from_millis(100));
        std::fs::read_to_string(&log).unwrap().contains("a record was not delivered")
    });
    drop(input);
    assert!(!producer.wait().unwrap().success() && is_reported);
}

#[test]
fn a_group_ends_and_commits_although_its_output_is_read_only_afterwards() {
    let fixture = Fixture::start();
    fixture.run_ok(&["produce", "orders", &fixture.file("orders", b"order\n")]);
    let read = ["consume", "orders", "-f", "-e", "--group", "late"];
    let mut command = Command::new(ottla_binary().unwrap());
    command.args(read).args(["-b", &fixture.dev.brokers[0]]).stdout(Stdio::piped());
    let mut consumer = command.spawn().unwrap();
    assert!(consumer.wait().unwrap().success());
    assert_eq!(std::io::read_to_string(consumer.stdout.take().unwrap()).unwrap(), "order\n");
    assert_eq!(fixture.run_ok(&read), "");
}

#[test]
#[cfg(target_os = "linux")]
fn a_group_commits_nothing_to_a_full_disk() {
    let fixture = Fixture::start();
    fixture.run_ok(&["produce", "orders", &fixture.file("orders", b"order\n")]);
    let read = ["consume", "orders", "-f", "-e", "--group", "full"];
    let full = std::fs::File::options().write(true).open("/dev/full").unwrap();
    let mut command = Command::new(ottla_binary().unwrap());
    command.args(read).args(["-b", &fixture.dev.brokers[0]]).stdout(full);
    assert!(!command.output().unwrap().status.success());
    assert_eq!(fixture.run_ok(&read).trim(), "order");
}

#[test]
fn a_group_commits_nothing_that_its_output_has_lost() {
    let fixture = Fixture::start();
    let file = fixture.file("orders", "order\n".repeat(100).as_bytes());
    fixture.run_ok(&["produce", "orders", &file]);
    // The pipe closes before the first write, or while it holds all but one byte.
    for (group, bytes_read) in [("closed", 0), ("abandoned", 1)] {
        let read = ["consume", "orders", "-f", "-e", "--group", group];
        let mut command = Command::new(ottla_binary().unwrap());
        command.args(read).args(["-b", &fixture.dev.brokers[0]]).stdout(Stdio::piped());
        let mut consumer = command.spawn().unwrap();
        consumer.stdout.take().unwrap().read_exact(&mut vec![0; bytes_read]).unwrap();
        consumer.wait().unwrap();
        assert_eq!(fixture.run_ok(&read).lines().count(), 100, "{group}");
    }
}

#[test]
fn a_reset_understands_unix_times_and_says_what_it_skips_or_repeats() {
    let fixture = Fixture::start();
    let file = fixture.file("five", b"1\n2\n3\n4\n5\n");
    let hour_ago_s = ottla_common::clock::wall_time_ms() / 1000 - 3600;
    for time_s in [hour_ago_s - 60, hour_ago_s + 60] {
        fixture.run_ok(&["produce", "orders", "--timestamp-ms", &format!("{time_s}000"), &file]);
    }
    for (to, code, words) in [
        (format!("@{hour_ago_s}"), 0, "the group skips up to 5 records"),
        (hour_ago_s.to_string(), 2, "for a Unix time"),
        ("-2".to_owned(), 0, "the group repeats up to 2 records"),
        ("99".to_owned(), 0, "Warning: orders-0 has no offset 99, so it gets its end, 10"),
    ] {
        let reset = ["groups", "reset", "g", "--topic", "orders", "--execute", "--to", &to];
        let output = fixture.run(&reset);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(code) && stderr.contains(words), "{to}: {stderr}");
    }
}

#[test]
fn a_copy_says_that_it_keeps_partitions_unless_it_places_by_key() {
    let fixture = Fixture::start();
    let lines: String = (0..12).map(|number| format!("k{number}:v\n")).collect();
    let file = fixture.file("keyed", lines.as_bytes());
    for (topic, count) in [("narrow", "1"), ("source", "2"), ("wide", "5"), ("model", "5")] {
        fixture.run_ok(&["topics", "create", topic, "-p", count]);
    }
    for topic in ["source", "model"] {
        fixture.run_ok(&["produce", topic, "-K", ":", &file]);
    }
    let dump = fixture.run_ok(&["consume", "source", "-f", "-e", "--json"]);
    let dump = fixture.file("dump", dump.as_bytes());
    let copy = |topic: &'static str| ["produce", topic, "--input-format", "json", dump.as_str()];
    assert!(fixture.run_failing(&copy("narrow")).contains("--repartition"));

    fixture.run_ok(&[&copy("wide")[..], &["--repartition"]].concat());
    let places = |topic: &str| {
        let all = fixture.run_ok(&["consume", topic, "-f", "-e", "--format", "%k %p\\n"]);
        all.lines().map(str::to_owned).collect::<std::collections::BTreeSet<_>>()
    };
    assert_eq!(places("wide"), places("model"));
    let stderr = String::from_utf8(fixture.run(&copy("wide")).stderr).unwrap();
    assert!(
        stderr.contains("Warning: records keep") && stderr.contains("--repartition"),
        "{stderr}"
    );
}
