//! Servers that `ottla` and the links with the names of Kafka's scripts run.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};

use ottla_testing::free_ports;
use ottla_tests::process::{ottla_binary, spawn_logged};
use tempfile::TempDir;

fn ottla(arguments: &[&str]) -> Command {
    let mut command = Command::new(ottla_binary().unwrap());
    command.args(arguments);
    command
}

fn text(output: &Output) -> String {
    let both = [output.stdout.as_slice(), &output.stderr].concat();
    String::from_utf8_lossy(&both).into_owned()
}

fn done(mut command: Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", text(&output));
    text(&output)
}

/// A server that is killed at the end of its test.
struct Server {
    process: Child,
    /// `host:port`.
    address: String,
}

impl Server {
    fn start(arguments: &[&str]) -> Self {
        let mut process = spawn_logged(ottla(arguments).stdout(Stdio::piped())).unwrap();
        let mut line = String::new();
        BufReader::new(process.stdout.take().unwrap()).read_line(&mut line).unwrap();
        let address = line.trim().rsplit([' ', '/']).next().unwrap().to_owned();
        assert!(line.contains(" listens on "), "{arguments:?} did not start");
        Self { process, address }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}

#[test]
fn one_program_runs_coordinators_and_brokers() {
    let dir = ottla_testing::folder();
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let data = path("coordinator");
    let coordinator =
        Server::start(&["coordinator", "serve", "--dir", &data, "--listen", "127.0.0.1:0"]);
    let file = path("broker.properties");
    let properties = format!(
        "node.id=1\nlog.dirs={}\nlisteners=PLAINTEXT://127.0.0.1:0\ncoordinator.connect={}\n",
        path("broker-1"),
        coordinator.address
    );
    std::fs::write(&file, properties).unwrap();
    let first = Server::start(&["broker", "--config", &file]);
    let second = ["broker", "serve", "--config", &file, "--id", "2", "--dir", &path("broker-2")];
    let _second = Server::start(&second);
    // The first broker may not know the second one yet.
    let mut create = ottla(&["topics", "create", "t", "-r", "2", "-b", &first.address]);
    while !create.output().unwrap().status.success() {}
}

#[test]
fn ottla_dev_reads_variables_but_keeps_its_own_folder_and_ports() {
    let dir = ottla_testing::folder();
    let log = dir.path().join("log");
    let mut command = ottla(&["dev", "--json", "--port", "0", "--coordinator-port", "0"]);
    command.current_dir(dir.path()).stdout(Stdio::piped());
    command.stderr(std::fs::File::create(&log).unwrap()).envs([
        ("KAFKA_CFG_NUM_PARTITIONS", "3"),
        ("KAFKA_HEAP_OPTS", "-Xmx1g"),
        ("KAFKA_LOG_RETENTION_HOURS", "11"),
        ("OTTLA_BROKER_LOG_DIRS", "other"),
        ("OTTLA_BROKER_LOG_RETENTION_MS", "7777777"),
        ("OTTLA_BROKER_SERVICE_PORT", "9092"),
    ]);
    let mut dev = Server { process: command.spawn().unwrap(), address: String::new() };
    let mut line = String::new();
    BufReader::new(dev.process.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
    let ready: serde_json::Value = serde_json::from_str(&line).unwrap();
    let broker = ready["brokers"]["1"].as_str().unwrap();
    assert!(done(ottla(&["topics", "create", "t", "-b", broker])).contains("3 partitions"));
    assert!(done(ottla(&["configs", "describe", "broker", "1", "-b", broker])).contains("7777777"));
    assert!(!dir.path().join("other").exists());
    let log = std::fs::read_to_string(log).unwrap();
    for name in ["KAFKA_HEAP_OPTS", "KAFKA_LOG_RETENTION_HOURS", "OTTLA_BROKER_LOG_DIRS"] {
        assert!(log.lines().any(|line| line.contains(name) && line.contains("no effect")), "{log}");
    }
}

/// A Kafka folder, `bin` with links and `config` with files. Its servers are killed at the end.
struct Kafka(TempDir);

impl Kafka {
    fn new() -> Self {
        let dir = ottla_testing::folder();
        let bin = dir.path().join("bin");
        done(ottla(&["kafka-links", bin.to_str().unwrap()]));
        std::fs::create_dir(dir.path().join("config")).unwrap();
        Self(dir)
    }

    fn path(&self) -> &Path {
        self.0.path()
    }

    fn write(&self, name: &str, properties: &[String]) {
        std::fs::write(self.path().join("config").join(name), properties.join("\n")).unwrap();
    }

    /// Runs `bin/TOOL.sh` as books call it, in the folder of Kafka.
    fn tool(&self, tool: &str, arguments: &str) -> Command {
        let mut command = Command::new(format!("bin/{tool}.sh"));
        command.args(arguments.split_whitespace()).current_dir(self.path()).env_remove("LOG_DIR");
        command
    }
}

impl Drop for Kafka {
    fn drop(&mut self) {
        for tool in ["kafka-server-stop", "zookeeper-server-stop"] {
            let _ = self.tool(tool, "").env("SIGNAL", "KILL").output();
        }
    }
}

#[test]
fn the_quick_start_of_a_kafka_book_works_and_stops_its_own_servers_only() {
    let (kafka, other) = (Kafka::new(), Kafka::new());
    let port = free_ports(2);
    let settings = |name: &str, dir: &Path| format!("{name}={}", dir.display());
    for (folder, port) in [(&kafka, port), (&other, port + 1)] {
        let data = settings("dataDir", &folder.path().join("zookeeper"));
        let client = [format!("clientPort={port}"), "clientPortAddress=127.0.0.1".to_owned()];
        folder.write("zookeeper.properties", &[&[data][..], &client].concat());
        done(folder.tool("zookeeper-server-start", "-daemon config/zookeeper.properties"));
    }
    kafka.write(
        "server.properties",
        &[
            "broker.id=0".to_owned(),
            "listeners=PLAINTEXT://127.0.0.1:1".to_owned(),
            settings("log.dirs", &kafka.path().join("kafka-logs")),
            format!("coordinator.connect=127.0.0.1:{port}"),
        ],
    );
    let start = "-daemon config/server.properties --override listeners=PLAINTEXT://127.0.0.1:0";
    done(kafka.tool("kafka-server-start", start));
    let log = std::fs::read_to_string(kafka.path().join("logs/kafkaServer.out")).unwrap();
    let (_, address) = log.split_once(" listens on PLAINTEXT://").unwrap();
    let address = address.lines().next().unwrap();
    let create = format!("--create --topic t --bootstrap-server {address}");
    assert_eq!(done(kafka.tool("kafka-topics", &create)), "Created topic t.\n");

    done(kafka.tool("kafka-server-stop", ""));
    done(kafka.tool("zookeeper-server-stop", ""));
    let again = kafka.tool("kafka-server-stop", "").output().unwrap();
    assert_eq!(again.status.code(), Some(1));
    assert!(text(&again).starts_with("No kafka server to stop"), "{}", text(&again));
    let coordinator = format!("127.0.0.1:{}", port + 1);
    done(ottla(&["coordinator", "ls", "-c", &coordinator]));
}

#[test]
fn a_server_that_cannot_start_in_the_background_says_why() {
    let kafka = Kafka::new();
    kafka.write("server.properties", &["broker.id=0".to_owned(), "log.dirz=data".to_owned()]);
    let started = kafka.tool("kafka-server-start", "-daemon config/server.properties").output();
    let started = started.unwrap();
    assert_eq!(started.status.code(), Some(1));
    assert!(text(&started).contains("log.dirz"), "{}", text(&started));
}
