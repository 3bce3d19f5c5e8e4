//! The links as the scripts of compose files call them.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use ottla_tests::process::{DevProcess, ottla_binary, printed, run};

#[test]
fn a_link_waits_for_a_broker_and_takes_options_with_one_dash() {
    let dir = ottla_testing::folder();
    let mut dev = DevProcess::start(dir.path(), &[]).unwrap();
    printed(&dev.ottla(&["kafka-links", dir.path().to_str().unwrap()], "").unwrap()).unwrap();
    let broker = dev.brokers[0].clone();
    let topics = |flags: &[&str]| {
        let mut tool = Command::new(dir.path().join("kafka-topics.sh"));
        tool.args(["-bootstrap-server", &broker]).args(flags);
        tool
    };
    dev.stop().unwrap();

    let config = dir.path().join("client.properties");
    std::fs::write(&config, "default.api.timeout.ms=200\n").unwrap();
    let ended = run(topics(&["-list", "-command-config", config.to_str().unwrap()]), "").unwrap();
    assert_eq!(ended.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&ended.stderr).contains("cannot connect to broker"));

    let mut create = topics(&["--create", "-topic", "early"]);
    let mut early = create.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let mut said = BufReader::new(early.stderr.take().unwrap()).lines();
    assert!(said.any(|line| line.unwrap().starts_with("Waiting for a broker")));
    dev.restart().unwrap();
    assert!(early.wait().unwrap().success());
    assert_eq!(printed(&run(topics(&["-list"]), "").unwrap()).unwrap(), "early\n");
}

#[test]
fn the_shell_reads_and_writes_znodes() {
    let dir = ottla_testing::folder();
    let dev = DevProcess::start(dir.path(), &[]).unwrap();
    printed(&dev.ottla(&["kafka-links", dir.path().to_str().unwrap()], "").unwrap()).unwrap();
    let shell = |root: &str, words: &[&str], input: &str| {
        let mut tool = Command::new(dir.path().join("zookeeper-shell.sh"));
        tool.arg(format!("{}{root}", dev.coordinator)).args(words);
        let output = run(tool, input).unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        let results = text(output.stdout).split_once('\n').unwrap().1.to_owned();
        (output.status.code().unwrap(), results, text(output.stderr))
    };
    assert_eq!(shell("", &["ls", "/brokers/ids"], "").1, "[1]\n");
    assert_eq!(shell("", &["create", "/app", "a b"], "").1, "Created /app\n");
    assert_eq!(shell("", &["ls", "-R", "/app"], "").1, "/app\n");

    let script = "\u{feff}create /x 'c d'\r\n\r\ncreate -e /x/y\r\nget /\r\nget /x\r\nls -R /\r\n\
        delete /x\r\nset -v 0 /x e\r\nquit\r\ndeleteall /x\r\n";
    let (code, results, errors) = shell("/app", &[], script);
    assert_eq!(results, "Created /x\nCreated /x/y\na b\nc d\n/\n/x\n/x/y\n");
    assert_eq!((code, errors.as_str()), (1, "Node not empty: /x\n"));

    let (_, results, _) = shell("", &["get", "-s", "/app/x"], "");
    assert!(results.starts_with("e\ncZxid = 0x"), "{results}");
    assert!(results.contains("dataVersion = 1\n") && results.ends_with("numChildren = 0\n"));
    assert_eq!(shell("", &["deleteall", "/app"], "").0, 0);
    let (code, _, errors) = shell("", &["get", "/app"], "");
    assert_eq!((code, errors.as_str()), (1, "Node does not exist: /app\n"));
}

#[test]
fn a_generated_id_is_not_that_of_a_broker_that_is_down() {
    let dir = ottla_testing::folder();
    let dev = DevProcess::start(dir.path(), &[]).unwrap();
    printed(&dev.ottla(&["kafka-links", dir.path().to_str().unwrap()], "").unwrap()).unwrap();
    // Broker 1001 has run before, and 1002 is only named by a topic, as after an adoption.
    let topic = r#"{"version":3,"topic_id":"AAAAAAAAAAAAAAAAAAAABw","partitions":{"0":[1002]}}"#;
    let script = format!("create /brokers/directories/1001\ncreate /brokers/topics/old {topic}\n");
    let mut shell = Command::new(dir.path().join("zookeeper-shell.sh"));
    shell.arg(&dev.coordinator);
    printed(&run(shell, &script).unwrap()).unwrap();

    let entry_point = dir.path().join("ottla-entrypoint");
    std::os::unix::fs::symlink(ottla_binary().unwrap(), &entry_point).unwrap();
    let mut command = Command::new(entry_point);
    command.env("KAFKA_ZOOKEEPER_CONNECT", &dev.coordinator);
    command.env("KAFKA_LISTENERS", "PLAINTEXT://127.0.0.1:0");
    command.env("KAFKA_LOG_DIRS", dir.path().join("new"));
    let mut broker = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let mut said = BufReader::new(broker.stderr.take().unwrap()).lines().map(Result::unwrap);
    let line = said.find(|line| line.contains("takes the new ID"));
    broker.kill().unwrap();
    broker.wait().unwrap();
    assert!(line.as_deref().is_some_and(|line| line.ends_with(" 1003")), "{line:?}");
}
