//! Commands say what they have changed, and warn of what cannot take effect.

use ottla_tests::process::{DevProcess, printed};
use serde_json::Value;

struct Shell {
    dev: DevProcess,
    dir: tempfile::TempDir,
}

impl Shell {
    fn start() -> Self {
        let dir = ottla_testing::folder();
        Self { dev: DevProcess::start(&dir.path().join("data"), &[]).unwrap(), dir }
    }

    /// The exit code, and all that the command prints.
    fn run(&self, line: &str) -> (i32, String) {
        let output = self.dev.ottla(&Vec::from_iter(line.split(' ')), "").unwrap();
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        (output.status.code().unwrap(), said)
    }

    #[track_caller]
    fn says(&self, line: &str, code: i32, text: &str) {
        let (exit_code, said) = self.run(line);
        assert!(exit_code == code && said.contains(text), "{line}: {exit_code}: {said}");
    }

    #[track_caller]
    fn does_not_warn(&self, line: &str) {
        let (code, said) = self.run(line);
        assert!(code == 0 && !said.contains("Warning"), "{line}: {code}: {said}");
    }

    fn stdout(&self, line: &str) -> String {
        printed(&self.dev.ottla(&Vec::from_iter(line.split(' ')), "").unwrap()).unwrap()
    }

    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.stdout(&format!("{line} --json"))).unwrap()
    }

    fn file(&self, name: &str, content: &[u8]) -> String {
        let path = self.dir.path().join(name);
        std::fs::write(&path, content).unwrap();
        path.display().to_string()
    }
}

#[test]
fn a_repeated_command_says_that_it_has_changed_nothing() {
    let shell = Shell::start();
    for line in [
        "topics create t u --partitions 1 --if-not-exists",
        "topics delete u --if-exists",
        "configs set topic t retention.ms=1h cleanup.policy=compact,delete",
        "configs unset topic t retention.ms",
        "configs set topic t min.cleanable.dirty.ratio=0.40",
        "configs set topic t retention.bytes=1GB retention.groups=1.10",
        "configs set topic t retention.groups=1.1",
        "configs set broker all log.retention.ms=2d",
        "configs set broker all log.cleaner.io.max.bytes.per.second=1048576",
        "configs set broker all log.cleaner.io.buffer.load.factor=0.80",
        "quotas set --client-id <default> producer_byte_rate=1GB",
    ] {
        for is_changed in [true, false] {
            let printed = shell.stdout(&format!("{line} --json"));
            let last: Value = serde_json::from_str(printed.lines().last().unwrap()).unwrap();
            assert_eq!(last["changed"], is_changed, "{line}: {printed}");
        }
    }
    assert_eq!(shell.json("topics restore u")["partitions"], 1);
    assert_eq!(shell.json("quotas delete --client-id-default")["client_id"], "<default>");
    for line in ["cluster resume", "cluster undrain 1", "topics alter t --replication-factor 1"] {
        assert_eq!(shell.json(line)["changed"], false, "{line}");
    }
    assert_eq!(shell.json("cluster pause")["changed"], true);
    assert_eq!(shell.json("cluster resume")["changed"], true);
    let backup = shell.file("backup", b"");
    assert!(shell.json(&format!("coordinator backup {backup}"))["nodes"].as_u64() > Some(0));

    shell.says("configs unset topic t retention.ms", 0, "as log.retention.ms for all brokers");
    shell.says("configs unset topic t retension.ms", 1, "did you mean \"retention.ms\"?");
    shell.says("configs unset topic t log.retention.ms", 1, "did you mean \"retention.ms\"?");
    shell.says("configs set broker 1 retention.ms=1d", 1, "did you mean \"log.retention.ms\"?");
    shell.says("configs set topic t share.delay.header=due", 1, "it is a config of groups");
    shell.says("topics create v 3", 2, "--partitions 3");
    shell.says("topics trim t-0 --before end", 1, "write t:0");
}

#[test]
fn a_setting_without_effect_draws_a_warning_when_it_is_set_and_in_why() {
    let shell = Shell::start();
    shell.does_not_warn("topics create t --config retention.ms=1d");
    shell.does_not_warn("why topic t");
    let unused = "retention.ms has no effect without delete in cleanup.policy";
    shell.says("configs set topic t cleanup.policy=compact", 0, unused);
    shell.says("why topic t", 0, unused);
    shell.does_not_warn("configs set topic t segment.ms=1d");
    shell.says("topics create u --config min.insync.replicas=2", 0, "exceeds the replication");

    let ignored = "num.io.threads has no effect in Ottla: the broker sizes";
    shell.says("configs set broker all num.io.threads=9", 0, ignored);
    shell.says("why cluster", 0, ignored);
    shell.does_not_warn("configs set broker 1 log.retention.ms=1d");
    shell.says("configs set broker all log.retention.ms=2d", 0, "broker 1 keeps its own");
    shell.does_not_warn("configs set broker all cluster.healing=on");
    shell.does_not_warn("configs set broker 1 cluster.healing=off");

    shell.stdout("groups reset jobs --share --topic t --to earliest --execute");
    shell.says("configs set group jobs consumer.session.timeout.ms=50s", 0, "is a share group");
    let set = "configs set group jobs errors.deadletterqueue.topic.name=dlq.jobs";
    shell.says(set, 0, "dlq.jobs will receive no records, because it does not exist");
    assert_eq!(shell.json("why group jobs")["finding"]["cause"], "dead_letters");
    shell.stdout("topics create dlq.jobs");
    shell.says(set, 0, "it lacks errors.deadletterqueue.group.enable=true");
    shell.does_not_warn("configs set topic dlq.jobs errors.deadletterqueue.group.enable=true");
    shell.does_not_warn(set);
    assert_ne!(shell.json("why group jobs")["verdict"], "problem");
    let close = "configs unset topic dlq.jobs errors.deadletterqueue.group.enable";
    shell.says(close, 0, "is the dead-letter topic of group jobs");
    let delays = "share.redelivery.backoff.ms=5s share.redelivery.backoff.max.ms";
    shell.says(&format!("configs set group jobs {delays}=1s"), 0, "which is longer");
    shell.does_not_warn(&format!("configs set group jobs {delays}=9s"));
}

#[test]
fn commands_read_what_others_print_and_refuse_what_they_would_misread() {
    let shell = Shell::start();
    shell.stdout("topics create t --partitions 1");
    let (plain, packed) = (shell.file("plain", b"a\nb\nc\n"), shell.file("gz", b"\x1f\x8b\x08\n."));
    shell.says(&format!("produce t {plain} {packed}"), 1, "zcat, or write it as one record");
    shell.says(&format!("apply {packed}"), 1, "is compressed with gzip");
    shell.says(&format!("produce t {plain}"), 0, "Wrote 3 records");
    shell.says("consume t --group g --from-beginning --exit-at-end --format json", 2, "--json");
    assert_eq!(shell.stdout("consume t --from-beginning --exit-at-end"), "a\nb\nc\n");

    shell.stdout("groups reset g --topic t --to 2 --execute");
    let printers =
        ["groups offsets g", "groups offsets g --json", "lag g", "groups reset g --to 2"];
    for saved in printers.map(|line| shell.stdout(line)) {
        shell.stdout("groups reset g --to earliest --execute");
        let file = shell.file("saved", saved.as_bytes());
        shell.stdout(&format!("groups reset g --from-file {file} --execute"));
        assert_eq!(shell.json("groups offsets g")["offset"], 2, "{saved}");
    }
    shell.says("groups reset g --to 2 --execute", 0, "has these offsets already");
}
