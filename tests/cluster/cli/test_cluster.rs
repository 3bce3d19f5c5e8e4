//! `ottla dev --test` as a process, through its control port. `tests/compat/test_cluster/` tests
//! the faults with other clients.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use ottla_tests::process::{ottla_binary, printed, run, spawn_logged};
use serde_json::{Value, json};

struct TestCluster {
    child: Child,
    ready: Value,
}

fn ottla(dir: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(ottla_binary().unwrap());
    command.args(arguments).current_dir(dir).env("TMPDIR", dir);
    command
}

impl TestCluster {
    /// It ends when it is dropped, since that closes its standard input.
    fn start(dir: &Path, flags: &[&str]) -> Self {
        let mut command = ottla(dir, &["dev", "--test", "--until-stdin-closes"]);
        command.args(flags).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = spawn_logged(&mut command).unwrap();
        let line = BufReader::new(child.stdout.take().unwrap()).lines().next().unwrap().unwrap();
        Self { child, ready: serde_json::from_str(&line).unwrap() }
    }

    fn address(&self) -> &str {
        self.ready["control"].as_str().unwrap().strip_prefix("http://").unwrap()
    }

    fn send(&self, head: &str, body: &Value) -> (u16, Value) {
        let (mut socket, body) = (TcpStream::connect(self.address()).unwrap(), body.to_string());
        let length = body.len();
        write!(socket, "{head}\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}")
            .unwrap();
        let mut response = String::new();
        socket.read_to_string(&mut response).unwrap();
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        (head.split(' ').nth(1).unwrap().parse().unwrap(), serde_json::from_str(body).unwrap())
    }

    fn call(&self, operation: &str, arguments: Value) -> Value {
        let head = format!("POST /{operation} HTTP/1.1\r\nHost: {}", self.address());
        let (status, result) = self.send(&head, &arguments);
        assert_eq!(status, 200, "{operation}: {result}");
        result
    }

    fn values(&self, topic: &str) -> Vec<Value> {
        let records = self.call("records", json!({ "topic": topic }));
        records["records"]
            .as_array()
            .unwrap()
            .iter()
            .map(|record| record["value"].clone())
            .collect()
    }

    /// Writes a record as an application does: the command's own client ID is exempt from faults.
    fn produce(&self, dir: &Path, topic: &str, flags: &[&str]) {
        std::fs::write(dir.join("app.properties"), "client.id=app").unwrap();
        let servers = self.ready["bootstrap_servers"].as_str().unwrap();
        let mut command = ottla(dir, &["produce", topic, "-b", servers]);
        command.args(["--command-config", "app.properties"]).args(flags);
        printed(&run(command, "a\n").unwrap()).unwrap();
    }
}

#[test]
fn a_test_cluster_survives_a_kill_of_each_broker_and_leaves_nothing() {
    let dir = ottla_testing::folder();
    let mut cluster = TestCluster::start(dir.path(), &[]);
    assert!(Path::new(cluster.ready["dir"].as_str().unwrap()).starts_with(dir.path()));
    for broker in 1..=3 {
        let records = json!([{ "value": broker.to_string() }]);
        cluster.call("kill_broker", json!({ "broker": broker }));
        cluster.call("produce", json!({ "topic": "orders", "records": records }));
        cluster.call("start_broker", json!({ "broker": broker }));
    }
    assert_eq!(cluster.values("orders"), ["1", "2", "3"]);

    drop(cluster.child.stdin.take());
    assert!(cluster.child.wait().unwrap().success());
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[test]
fn chaos_loses_only_a_write_that_asks_for_no_replication() {
    let dir = ottla_testing::folder();
    let mut cluster = TestCluster::start(dir.path(), &["--chaos=1"]);
    cluster.call("create_topics", json!({ "topics": ["safe", "unsafe"] }));
    cluster.produce(dir.path(), "safe", &[]);
    cluster.produce(dir.path(), "unsafe", &["--acks", "1"]);
    assert_eq!((cluster.values("safe"), cluster.values("unsafe")), (vec![json!("a")], vec![]));
    let faults = cluster.call("status", json!({}))["chaos"]["faults"].to_string();
    assert!(faults.contains("for safe: handled it") && faults.contains("Use acks=all"), "{faults}");
    drop(cluster.child.stdin.take());
    assert!(cluster.child.wait().unwrap().success());
}

#[test]
fn the_control_port_refuses_web_pages_and_unknown_arguments() {
    let dir = ottla_testing::folder();
    let mut cluster = TestCluster::start(dir.path(), &["--brokers", "1"]);
    let own = format!("Host: {}", cluster.address());
    assert!(cluster.address().starts_with("127.0.0.1:"));
    let refused = [
        (format!("POST /kill_broker HTTP/1.1\r\n{own}\r\nOrigin: http://page.example"), 403),
        (format!("POST /kill_broker HTTP/1.1\r\n{own}\r\nOrigin: null"), 403),
        ("POST /kill_broker HTTP/1.1\r\nHost: page.example".to_owned(), 403),
        (format!("GET /kill_broker HTTP/1.1\r\n{own}"), 405),
        (format!("POST /kill HTTP/1.1\r\n{own}"), 404),
        (format!("POST /status HTTP/1.1\r\n{own}"), 400),
    ];
    for (head, expected) in refused {
        let (status, result) = cluster.send(&head, &json!({ "broker": 1 }));
        assert!(status == expected && result["error"].is_string(), "{head}: {status} {result}");
    }
    assert_eq!(cluster.call("status", json!({}))["brokers"][0]["state"], "running");
    drop(cluster.child.stdin.take());
    assert!(cluster.child.wait().unwrap().success());
}

#[test]
fn no_flag_brings_faults_and_lasting_data_together() {
    let dir = ottla_testing::folder();
    let refused: [&[&str]; 10] = [
        &["--test", "--dir", "kept"],
        &["--test", "--bucket", "kept"],
        &["--test", "--secure"],
        &["--test", "--config", "log.dirs=kept"],
        &["--test", "--config", "zookeeper.connect=127.0.0.1:0"],
        &["--test", "--brokers", "13"],
        &["--chaos"],
        &["--chaos", "--dir", "kept"],
        &["--control-port", "0", "--demo"],
        &["--until-stdin-closes", "--secure"],
    ];
    for flags in refused {
        let mut command = ottla(dir.path(), &["dev", "--port", "0", "--coordinator-port", "0"]);
        command.args(flags);
        let output = run(command, "").unwrap();
        let text = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(2) && text.contains("--test"), "{flags:?}: {text}");
    }
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
}
