//! `ottla adopt` on the folders of a real Kafka 4.4 with three brokers and a controller, which
//! `tests/released/adoption/record.sh` has archived. `tests/compat/adopt` runs Kafka itself.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_broker::broker::{Broker, RunningBroker};
use ottla_common::config::Settings;
use ottla_common::jaas::PLAIN_MODULE;
use ottla_common::shutdown::Shutdown;
use ottla_common::types::TopicPartition;
use ottla_coordinator::server::{Config, Server};
use ottla_metadata::config::BrokerConfig;
use ottla_tests::brokers::Brokers;
use ottla_tests::polling::Polling;
use ottla_tests::process::{ottla_binary, run};
use serde_json::{Value, json};
use tempfile::TempDir;

const BROKERS: [i32; 3] = [1, 2, 3];
const CONTROLLER: i32 = 9;
const NODES: [i32; 4] = [1, 2, 3, CONTROLLER];

/// Enough for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(120);

struct Site {
    data: PathBuf,
    coordinator: String,
    brokers: Vec<RunningBroker>,
    shutdown: Shutdown,
    _dir: TempDir,
}

impl Site {
    /// `stage` is `kafka`, or `adopted` for the same cluster after an earlier build's adoption.
    async fn unpack(stage: &str) -> Self {
        let (dir, shutdown) = (ottla_testing::folder(), Shutdown::new());
        let archive = format!("{}/released/adoption/{stage}.tar.zst", env!("CARGO_MANIFEST_DIR"));
        let archive = zstd::Decoder::new(fs::File::open(archive).unwrap()).unwrap();
        tar::Archive::new(archive).unpack(dir.path()).unwrap();
        let data = dir.path().join(stage);
        let config =
            Config { listen: "127.0.0.1:0".into(), ..Config::new(data.join("coordinator")) };
        let coordinator = Server::start(config, shutdown.clone()).await.unwrap().client_address;
        let coordinator = coordinator.to_string();
        let site = Self { data, coordinator, brokers: Vec::new(), shutdown, _dir: dir };
        NODES.into_iter().for_each(|node| site.write_file(node));
        site
    }

    fn file(&self, node: i32) -> PathBuf {
        self.data.join(format!("{node}.properties"))
    }

    fn write_file(&self, node: i32) {
        let (data, coordinator) = (self.data.display(), &self.coordinator);
        let role = if node == CONTROLLER { "controller" } else { "broker" };
        let dirs =
            if node == 2 { format!("{data}/2a,{data}/2b") } else { format!("{data}/{node}") };
        let text = format!(
            "process.roles={role}\nnode.id={node}\nlog.dirs={dirs}\n\
             listeners=PLAINTEXT://127.0.0.1:0\ncoordinator.connect={coordinator}\n\
             log.retention.check.interval.ms=100\nlog.journal.bytes=2097152\n"
        );
        fs::write(self.file(node), text).unwrap();
    }

    /// What the command printed: its output, or after a failure its errors too.
    async fn ottla(&self, line: &str, input: &'static str) -> Result<String, String> {
        self.run(Command::new(ottla_binary().unwrap()), line, input).await
    }

    async fn run(
        &self,
        mut command: Command,
        line: &str,
        input: &'static str,
    ) -> Result<String, String> {
        command.args(line.split(' ')).current_dir(&self.data);
        command.env("OTTLA_COORDINATORS", &self.coordinator);
        if let Some(address) = self.brokers.first().and_then(|it| it.addresses.values().next()) {
            command.env("OTTLA_BOOTSTRAP_SERVER", address.to_string());
        }
        let output =
            tokio::task::spawn_blocking(move || run(command, input)).await.unwrap().unwrap();
        let [out, errors] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
        if output.status.success() { Ok(out.into()) } else { Err(format!("{out}{errors}")) }
    }

    async fn adopt(&self, nodes: &[i32], flags: &str) -> Result<Value, String> {
        let files = nodes.iter().map(|node| format!(" --config {node}.properties"));
        let line = format!("adopt --json{} {flags}", files.collect::<String>());
        Ok(serde_json::from_str(&self.ottla(line.trim(), "").await?).unwrap())
    }

    async fn start_broker(&self, node: i32) -> Result<RunningBroker, String> {
        let mut settings = Settings::new();
        settings.add_file(&self.file(node)).unwrap();
        let started =
            Broker::start(BrokerConfig::from_settings(&settings).unwrap(), Shutdown::new());
        started.await.map_err(|error| error.to_string())
    }

    async fn start(&mut self, nodes: &[i32]) {
        let started = join_all(nodes.iter().map(|node| self.start_broker(*node))).await;
        self.brokers = started.into_iter().map(Result::unwrap).collect();
    }

    async fn expect_refusal(&self, node: i32, text: &str) {
        let refusal = self.start_broker(node).await.err().unwrap();
        assert!(refusal.contains(text), "{refusal}");
    }

    /// Repeats a command until it succeeds, as after a start.
    async fn eventually(&self, line: &str) -> String {
        let what = format!("ottla {line} succeeds");
        Polling::every_ms(200, TIMEOUT).until(&what, async || self.ottla(line, "").await).await
    }

    async fn until_in_sync(&self, topic: &str) {
        let deadline = tokio::time::Instant::now() + TIMEOUT;
        let count = |ids: &Value| ids.as_array().unwrap().len();
        loop {
            let printed = self.eventually(&format!("topics describe {topic} --json")).await;
            let described: Value = serde_json::from_str(&printed).unwrap();
            let mut partitions = described["partitions"].as_array().unwrap().iter();
            if partitions.all(|it| count(&it["isr"]) == count(&it["replicas"])) {
                return;
            }
            assert!(tokio::time::Instant::now() < deadline, "{printed}");
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    /// The values of a topic, sorted.
    async fn records(&self, topic: &str) -> Vec<String> {
        let line = format!("consume {topic} --from-beginning --exit-at-end");
        let mut values: Vec<_> = self.eventually(&line).await.lines().map(str::to_owned).collect();
        values.sort_unstable();
        values
    }

    /// Goes back and adopts again, so that the brokers serve what Kafka was given.
    async fn go_back_and_forth(&mut self) {
        self.stop_brokers().await;
        self.adopt(&NODES, "--back").await.unwrap();
        self.adopt(&NODES, "").await.unwrap();
        self.start(&BROKERS).await;
    }

    async fn stop_brokers(&mut self) {
        while let Some(broker) = self.brokers.pop() {
            broker.stop().await;
        }
    }

    async fn stop(mut self) {
        self.stop_brokers().await;
        self.shutdown.finish(TIMEOUT).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn machines_are_adopted_one_by_one_and_given_back() {
    let mut site = Site::unpack("kafka").await;
    site.expect_refusal(3, "holds logs of Apache Kafka").await;
    assert_eq!(site.adopt(&[3], "").await.unwrap()["awaited"], json!([1, 2, CONTROLLER]));
    site.expect_refusal(3, "is not complete").await;
    assert_eq!(site.adopt(&[3], "--back").await.unwrap()["returned"], json!([3]));
    site.expect_refusal(3, "holds logs of Apache Kafka").await;

    let machines = NODES.map(|node| [node]);
    for done in join_all(machines.iter().map(|nodes| site.adopt(nodes, "--wait"))).await {
        assert_eq!(done.unwrap()["phase"], "held");
    }
    site.start(&BROKERS).await;
    site.eventually("adopt verify").await;
    let topics = site.eventually("topics list --json").await;
    for topic in topics.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()) {
        site.eventually(&format!("topics scrub {}", topic["topic"].as_str().unwrap())).await;
    }
    site.eventually("cluster health").await;
    site.ottla("topics create later", "").await.unwrap();
    site.ottla("produce later", "written by Ottla\n").await.unwrap();
    assert!(site.adopt(&[1], "--back").await.unwrap_err().contains("is running"));
    site.stop_brokers().await;

    assert_eq!(site.adopt(&[1, 2], "--back").await.unwrap()["awaited"], json!([3, CONTROLLER]));
    site.expect_refusal(3, "was given back").await;
    assert!(site.adopt(&[1], "").await.unwrap_err().contains("on its way back"));
    assert_eq!(site.adopt(&NODES, "--back").await.unwrap()["returned"], json!([3, CONTROLLER]));
    assert_eq!(site.adopt(&NODES, "").await.unwrap()["summary"]["users"], 1);
    site.start(&BROKERS).await;
    site.eventually("adopt verify").await;
    let read = site.eventually("consume later --from-beginning --exit-at-end").await;
    assert_eq!(read, "written by Ottla\n");
    site.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn an_earlier_adoption_deletes_nothing_until_it_is_confirmed() {
    let mut site = Site::unpack("adopted").await;
    site.start(&BROKERS).await;
    site.eventually("configs set topic trimmed retention.ms=1").await;
    let log_of = |broker: &RunningBroker, topic: &str| {
        broker.parts().replicas.logs().any_log(&TopicPartition::new(topic, 0))
    };
    assert!(log_of(&site.brokers[0], "__cluster_metadata").is_none());
    let logs: Vec<_> = site.brokers.iter().map(|it| log_of(it, "trimmed").unwrap()).collect();
    let until = async |condition: &dyn Fn() -> bool| {
        let wait = async {
            while !condition() {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(TIMEOUT, wait).await.unwrap();
    };
    until(&|| logs.iter().all(|log| log.config().retention_ms == 1)).await;
    assert!(logs.iter().all(|log| !log.config().cleanup_delete && log.local_start_offset() == 37));

    let suspended = async {
        let reason = "no moves start while the znode";
        while !site.ottla("cluster status", "").await.unwrap_or_else(|all| all).contains(reason) {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, suspended).await.unwrap();

    site.eventually("adopt confirm").await;
    // The followers learn it from the leader, although nothing is written.
    until(&|| logs.iter().all(|log| log.local_start_offset() > 37)).await;
    let differences = site.ottla("adopt verify", "").await.unwrap_err();
    assert!(differences.contains("trimmed"), "{differences}");
    site.stop_brokers().await;
    assert_eq!(site.adopt(&NODES, "--back").await.unwrap()["phase"], "returned");
    site.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn what_could_lose_records_is_refused() {
    let site = Site::unpack("kafka").await;
    let (mark, properties) =
        (site.data.join("1/.kafka_cleanshutdown"), site.data.join("3/meta.properties"));
    let before = fs::read(&properties).unwrap();
    fs::remove_file(mark).unwrap();
    fs::create_dir(site.data.join("2b/plain-0.0123-future")).unwrap();
    let refusal = site.adopt(&NODES, "").await.unwrap_err();
    assert!(refusal.contains("cleanly") && refusal.contains("is moving"), "{refusal}");
    assert_eq!(fs::read(&properties).unwrap(), before);

    let refusal = site.adopt(&[3], "--without 1,2,9").await.unwrap_err();
    assert!(refusal.contains("metadata of a controller"), "{refusal}");
    site.adopt(&[3], "--back").await.unwrap();
    let refusal = site.adopt(&[CONTROLLER], "--without 1,2,3").await.unwrap_err();
    assert!(refusal.contains("--unclean"), "{refusal}");
    // Broker 3 was stopped last, so it has everything.
    assert_eq!(site.adopt(&[3], "--without 1,2").await.unwrap()["phase"], "held");
    assert_eq!(site.adopt(&[3, CONTROLLER], "--back").await.unwrap()["awaited"], json!([]));
    site.adopt(&[3, CONTROLLER], "--without 1,2").await.unwrap();
    site.ottla("coordinator delete /cluster/adoption", "").await.unwrap();
    site.expect_refusal(3, "no readable /cluster/adoption").await;
    site.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn kafka_is_given_nothing_outdated() {
    let mut site = Site::unpack("adopted").await;
    site.start(&[3]).await;
    site.stop_brokers().await;
    let expect_refusal = async |node: i32, flags: &str, text: &str| {
        let refusal = site.adopt(&[node], &format!("--back {flags}")).await.unwrap_err();
        assert!(refusal.contains(text), "{refusal}");
    };
    let file = site.data.join("3/directory-generation");
    let generation = fs::read(&file).unwrap();
    for (number, text) in [(0, "is an older copy"), (5000, "is newer than the coordinators")] {
        fs::write(&file, format!("version: 0\ngeneration: {number}\n")).unwrap();
        expect_refusal(3, "", text).await;
    }
    fs::write(&file, generation).unwrap();
    let evicted = site.data.join("3/plain-0/evicted");
    fs::write(&evicted, "").unwrap();
    expect_refusal(3, "", "only in the bucket").await;
    fs::remove_file(evicted).unwrap();
    for (path, text) in [
        ("/cluster/restored", "restored from a backup"),
        ("/brokers/topics/plain/configured", "are missing"),
    ] {
        site.ottla(&format!("coordinator create {path}"), "").await.unwrap();
        expect_refusal(3, "", text).await;
        site.ottla(&format!("coordinator delete {path}"), "").await.unwrap();
    }

    // The controller is given back, and adopted again with other coordinators.
    site.adopt(&[CONTROLLER], "--back").await.unwrap();
    let other = Site::unpack("kafka").await;
    let elsewhere = format!("--coordinators {}", other.coordinator);
    site.adopt(&[CONTROLLER], &elsewhere).await.unwrap();
    expect_refusal(CONTROLLER, "", "back already").await;
    expect_refusal(3, &elsewhere, "have not imported").await;

    // As after a crash.
    fs::remove_file(site.data.join("3/.kafka_cleanshutdown")).unwrap();
    assert_eq!(site.adopt(&[3], "--back").await.unwrap()["returned"], json!([3]));
    other.stop().await;
    site.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_would_not_start_is_found_before_kafka_is_locked_out() {
    let site = Site::unpack("kafka").await;
    let before = fs::read(site.data.join("3/meta.properties")).unwrap();
    let store = concat!(env!("CARGO_MANIFEST_DIR"), "/../common/src/tls/fixtures/server.p12");
    fs::copy(store, site.data.join("server.p12")).unwrap();
    let tls = "--config 3.properties \
               --override listeners=PLAINTEXT://127.0.0.1:0,SSL://127.0.0.1:0 \
               --override ssl.keystore.location=server.p12 --override ssl.keystore.type=PKCS12 \
               --override ssl.keystore.password=wrong";
    for command in ["adopt check", "adopt"] {
        let refusal = site.ottla(&format!("{command} {tls}"), "").await.unwrap_err();
        assert!(refusal.contains("would not start") && refusal.contains("SSL"), "{refusal}");
    }
    assert_eq!(fs::read(site.data.join("3/meta.properties")).unwrap(), before);

    let check_with = async |variable: &str, value: &str| {
        let mut command = Command::new(ottla_binary().unwrap());
        command.env(variable, value);
        let line = "adopt check --config 3.properties --override sasl.enabled.mechanisms=PLAIN \
                    --override listeners=PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0";
        site.run(command, line, "").await
    };
    let option = "-Djava.security.auth.login.config=jaas.conf";
    assert!(check_with("KAFKA_OPTS", option).await.unwrap_err().contains("jaas.conf"));
    let users = format!("KafkaServer {{ {PLAIN_MODULE} required user_a=\"b\"; }};");
    fs::write(site.data.join("jaas.conf"), users).unwrap();
    check_with("KAFKA_OPTS", option).await.unwrap();

    let mut command = Command::new(ottla_binary().unwrap());
    command.env("OTTLA_BROKER_LOG_DIRS", "elsewhere");
    let refusal = site.run(command, "adopt check --config 3.properties", "").await.unwrap_err();
    assert!(refusal.contains("not Kafka's directories"), "{refusal}");
    site.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn records_that_clients_have_deleted_are_told_from_lost_ones() {
    let mut site = Site::unpack("kafka").await;
    site.adopt(&NODES, "").await.unwrap();
    // Nobody has asked for the records from 37 to 49 to go.
    for dir in ["1", "2a", "2b", "3"] {
        let file = site.data.join(dir).join("log-start-offset-checkpoint");
        let Ok(text) = fs::read_to_string(&file) else { continue };
        fs::write(file, text.replace("trimmed 0 37", "trimmed 0 50")).unwrap();
    }
    site.start(&BROKERS).await;
    site.eventually("topics trim plain:0 --before end --yes").await;
    site.eventually("topics trim plain:1 --before 20 --yes").await;
    site.eventually("topics delete of-kafka --yes").await;
    site.eventually("consume trimmed --from-beginning --exit-at-end").await;
    let refusal = site.ottla("adopt confirm", "").await.unwrap_err();
    assert!(refusal.contains("starts at 50") && refusal.contains("in 1 of"), "{refusal}");

    site.eventually("topics trim trimmed --before 60 --yes").await;
    let printed = site.eventually("adopt confirm").await;
    assert!(printed.contains("deleted records of 5 partitions"), "{printed}");
    site.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn following_the_advice_loses_nothing() {
    let mut site = Site::unpack("kafka").await;
    let foreign = site.data.join("3/plain-0.backup");
    fs::create_dir(&foreign).unwrap();
    let refusal = site.adopt(&NODES, "").await.unwrap_err();
    assert!(refusal.contains("move it out of the log directory"), "{refusal}");
    fs::rename(&foreign, site.data.join("plain-0.backup")).unwrap();
    site.adopt(&NODES, "").await.unwrap();

    site.start(&BROKERS).await;
    site.eventually("configs set topic plain retention.ms=-1").await;
    site.eventually("coordinator get /brokers/topics/plain/configured").await;
    let records = site.records("plain").await;
    site.stop_brokers().await;
    site.ottla("coordinator delete /config/topics/plain", "").await.unwrap();
    let refusal = site.adopt(&NODES, "--back").await.unwrap_err();
    assert!(refusal.contains("Start the brokers and set the configs again"), "{refusal}");
    site.start(&BROKERS).await;
    site.eventually("configs set topic plain retention.ms=-1").await;
    site.go_back_and_forth().await;
    site.eventually("adopt confirm").await;
    assert!(site.eventually("coordinator get /config/topics/plain").await.contains("-1"));
    assert_eq!(records.len(), 3 * 53);
    assert_eq!(site.records("plain").await, records);
    site.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn the_advice_for_a_lost_directory_keeps_all_records() {
    let mut site = Site::unpack("adopted").await;
    site.start(&BROKERS).await;
    let records = site.records("plain").await;
    site.stop_brokers().await;
    let lost = site.data.join("2b");
    fs::remove_dir_all(&lost).unwrap();
    let text = fs::read_to_string(site.file(2)).unwrap();
    fs::write(site.file(2), text.replace(&format!(",{}", lost.display()), "")).unwrap();
    let refusal = site.adopt(&NODES, "--back").await.unwrap_err();
    assert!(refusal.contains("If it is lost, start all brokers"), "{refusal}");

    site.start(&BROKERS).await;
    site.until_in_sync("plain").await;
    site.go_back_and_forth().await;
    assert_eq!(records.len(), 3 * 53);
    assert_eq!(site.records("plain").await, records);
    site.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn the_advice_for_a_mirror_keeps_its_latest_records() {
    let (source, mut site) = (Brokers::start(1, &[]).await.unwrap(), Site::unpack("adopted").await);
    let from = source.bootstrap();
    site.start(&BROKERS).await;
    site.eventually(&format!("-b {from} topics create foreign --partitions 1")).await;
    site.ottla(&format!("-b {from} produce foreign"), "early\n").await.unwrap();
    site.eventually(&format!("mirror create old --from {from} --replication-factor 3")).await;
    site.eventually("mirror status old --wait").await;
    site.stop_brokers().await;
    let refusal = site.adopt(&NODES, "--back").await.unwrap_err();
    assert!(refusal.contains("promote the mirrors' topics, and then delete"), "{refusal}");
    site.ottla(&format!("-b {from} produce foreign"), "late\n").await.unwrap();

    site.start(&BROKERS).await;
    site.eventually("mirror promote old").await;
    site.eventually("mirror delete old").await;
    site.go_back_and_forth().await;
    assert_eq!(site.records("foreign").await, ["early", "late"]);
    site.stop().await;
    source.stop().await;
}
