//! Data folders of earlier builds open without losses. `tests/released/record.sh` creates them.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use ottla_common::http::Method;
use ottla_common::http_client::HttpClient;
use ottla_common::tls::ConnectorOptions;
use ottla_tests::process::{DevProcess, ottla_binary, printed, run};
use serde_json::Value;

/// A cluster with the data of an earlier build.
struct Opened {
    cluster: DevProcess,
}

impl Opened {
    fn ottla(&self, arguments: &[&str]) -> String {
        let mut command = Command::new(ottla_binary().unwrap());
        command.args(arguments).env("OTTLA_BOOTSTRAP_SERVER", &self.cluster.brokers[0]);
        command.env("OTTLA_COORDINATORS", &self.cluster.coordinator);
        printed(&run(command, "").unwrap()).unwrap()
    }

    fn records(&self, topic: &str) -> Vec<(String, String)> {
        let format = ["--format", "%k|%s%h\\n"];
        let read = ["consume", topic, "--from-beginning", "--exit-at-end"];
        let read = self.ottla(&[&read[..], &format].concat());
        let pair = |line: &str| line.split_once('|').map(|(key, rest)| (key.into(), rest.into()));
        read.lines().map(|line| pair(line).unwrap()).collect()
    }

    /// Sends a request to the schema registry until it has loaded.
    #[tokio::main(flavor = "current_thread")]
    async fn registry(&self, method: Method, path: &str, body: &'static str) -> Value {
        let client = HttpClient::new(ConnectorOptions::default(), 1 << 20);
        let url = format!("{}{path}", self.cluster.registry);
        for _ in 0..10 {
            let answer = client.send(method.clone(), &url, &[], body.into()).await.unwrap();
            if !answer.status.is_server_error() {
                return serde_json::from_slice(&answer.body).unwrap();
            }
        }
        panic!("the registry does not answer");
    }

    /// The sum of the offsets that a group has committed.
    fn committed(&self, group: &str) -> i64 {
        let offsets = self.ottla(&["groups", "offsets", group, "--json"]);
        let rows = offsets.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        rows.filter_map(|row| row["offset"].as_i64()).sum()
    }
}

/// Opens an archive and expects the data that `record.sh` wrote.
fn check(archive: &Path) {
    let dir = ottla_testing::folder();
    let file = std::fs::File::open(archive).unwrap();
    tar::Archive::new(zstd::Decoder::new(file).unwrap()).unpack(dir.path()).unwrap();
    let has_schemas = dir.path().join("data/broker-1/_schemas-0").exists();
    let has_trimmed = dir.path().join("data/broker-1/trimmed-0").exists();
    let cluster = DevProcess::start(&dir.path().join("data"), &[]).unwrap();
    let opened = Opened { cluster };

    let mut sales = opened.records("sales");
    let mut expected = Vec::new();
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
        let sale = |n| (format!("shop-{}", n % 7), format!("{codec} sale {n}codec={codec}"));
        expected.extend((1..=40).map(sale));
    }
    sales.sort_unstable();
    expected.sort_unstable();
    assert_eq!(sales, expected);
    let prices: BTreeMap<_, _> = opened.records("prices").into_iter().collect();
    let newest = (91..=100).map(|n| (format!("item-{}", n % 10), n.to_string()));
    assert_eq!(prices, newest.collect());

    assert_eq!((opened.committed("accounts"), opened.committed("reports")), (50, 70));
    assert!(opened.ottla(&["quotas", "list", "--json"]).contains("1000000"));
    let config = opened.ottla(&["configs", "describe", "topic", "sales"]);
    assert!(config.contains("retention.ms") && config.contains("-1"), "{config}");
    assert_eq!(opened.ottla(&["coordinator", "get", "/shop"]).trim(), "open");

    if has_trimmed {
        assert_eq!(opened.records("trimmed"), [(String::new(), "kept".to_owned())]);
    }
    for log in std::fs::read_dir(dir.path().join("data/broker-1")).unwrap() {
        let missing = log.unwrap().path().join("missing-offsets");
        assert!(!missing.exists(), "{}", missing.display());
    }

    opened.ottla(&["cluster", "health", "--wait", "--timeout", "60s"]);

    if has_schemas {
        let get = |path| opened.registry(Method::GET, path, "");
        assert_eq!(get("/subjects?deleted=true"), serde_json::json!(["sales-value"]));
        assert_eq!(get("/schemas/ids/1")["schema"], "\"string\"");
        assert_eq!(get("/config/sales-value")["compatibilityLevel"], "FULL");
        // The id 2 was deleted permanently.
        let new =
            opened.registry(Method::POST, "/subjects/new/versions", r#"{"schema": "\"long\""}"#);
        assert_eq!(new["id"], 3);
        assert!(opened.ottla(&["coordinator", "get", "/cluster/schema_ids"]).contains('3'));
    }
}

#[test]
fn data_of_earlier_builds_can_be_read() {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/released");
    let files = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let archives: Vec<_> =
        files.filter(|path| path.extension().is_some_and(|e| e == "zst")).collect();
    assert!(!archives.is_empty());
    // Side by side, since each mostly waits.
    std::thread::scope(|scope| {
        for archive in &archives {
            let thread = std::thread::Builder::new().name(archive.display().to_string());
            thread.spawn_scoped(scope, || check(archive)).unwrap();
        }
    });
}
