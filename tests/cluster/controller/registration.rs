//! Conflicts over a broker's registration: its id is in use, or its node was deleted.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use ottla_broker::broker::Broker;
use ottla_broker::error::Error;
use ottla_client::admin::{Admin, NewTopic};
use ottla_client::cluster::{Cluster, ClusterOptions};
use ottla_client::producer::{Producer, ProducerOptions, ProducerRecord};
use ottla_common::cluster_tree::{BrokerRegistration, ControllerRegistration, Endpoint};
use ottla_common::coordination::client::{Client, ClientConfig};
use ottla_common::coordination::protocol::CreateMode;
use ottla_common::shutdown::Shutdown;
use ottla_common::types::BrokerId;
use ottla_metadata::config::BrokerConfig;
use ottla_storage::dir::lock_files;
use ottla_testing::free_address;
use ottla_tests::brokers::Brokers;
use ottla_tests::process::broker_binary;

/// The timeout for everything that a test waits for.
const TIMEOUT: Duration = Duration::from_secs(120);

const ONE: BrokerId = BrokerId(1);

/// Keeps the waiting for the session of another process short.
const SHORT_SESSIONS: (&str, &str) = ("coordinator.session.timeout.ms", "1500");

async fn client_of(coordinator: &str) -> Client {
    let config = ClientConfig::new(vec![coordinator.to_owned()], "registration test");
    Client::connect(config).await.unwrap()
}

/// Broker 1 with its logs in `folder`.
fn config(folder: &Path, coordinator: &str) -> BrokerConfig {
    let properties = [
        ("node.id", "1"),
        ("log.dirs", folder.to_str().unwrap()),
        ("listeners", "PLAINTEXT://127.0.0.1:0"),
        ("coordinator.connect", coordinator),
        SHORT_SESSIONS,
    ];
    BrokerConfig::from_properties(properties).unwrap()
}

async fn produce(brokers: &Brokers, topic: &str) {
    let cluster = Cluster::connect(&[&brokers.bootstrap()], ClusterOptions::default()).await;
    let producer = Producer::new(cluster.unwrap(), ProducerOptions::default()).unwrap();
    let record = ProducerRecord { topic, value: Some(b"value"), ..ProducerRecord::default() };
    producer.send(record).await.unwrap().await.unwrap();
    producer.close(TIMEOUT).await;
}

fn copy_folder(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        match entry.file_type().unwrap().is_dir() {
            true => copy_folder(&entry.path(), &to.join(entry.file_name())),
            false => drop(std::fs::copy(entry.path(), to.join(entry.file_name())).unwrap()),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_a_running_brokers_folder_is_refused_with_the_address_of_that_broker() {
    let brokers = Brokers::start(1, &[SHORT_SESSIONS]).await.unwrap();
    let cluster = Cluster::connect(&[&brokers.bootstrap()], ClusterOptions::default()).await;
    Admin::new(cluster.unwrap()).create_topic(&NewTopic::new("t", 1, 1)).await.unwrap();
    produce(&brokers, "t").await;
    let image = &brokers.broker(1).parts().image;
    let before = image.load();
    let copy = ottla_testing::folder();
    copy_folder(&brokers.folder(1).join("0"), copy.path());
    let config = config(copy.path(), &brokers.coordinator.to_string());
    let starting = tokio::time::timeout(TIMEOUT, Broker::start(config, Shutdown::new()));
    let error = starting.await.expect("it gives up").err().expect("it is refused");
    assert!(matches!(error, Error::IdInUse(_)), "{error}");
    let address = brokers.broker(1).addresses.values().next().unwrap();
    let named = format!("broker ID 1 is registered by the process at {address} since 20");
    assert!(error.to_string().contains(&named), "{error}");
    let after = image.load();
    assert_eq!(after.brokers[&ONE], before.brokers[&ONE], "the registration is unchanged");
    assert_eq!(after.topics["t"], before.topics["t"], "the leaders are unchanged");
    produce(&brokers, "t").await;
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_broker_replaces_the_registration_of_its_earlier_process() {
    let brokers = Brokers::start(0, &[]).await.unwrap();
    let coordinator = brokers.coordinator.to_string();
    let folder = ottla_testing::folder();
    Broker::start(config(folder.path(), &coordinator), Shutdown::new()).await.unwrap().stop().await;
    // After a kill, the session of the old process lives for its timeout; this one never ends.
    let earlier = client_of(&coordinator).await;
    // A broker that holds the lock files named in a registration knows that its process has ended.
    let registration = BrokerRegistration {
        lock_files: lock_files::names(&[folder.path().to_owned()]),
        ..BrokerRegistration::default()
    };
    let path = BrokerRegistration::path(ONE);
    earlier.create(&path, registration.encode(), CreateMode::Ephemeral).await.unwrap();
    let starting = Broker::start(config(folder.path(), &coordinator), Shutdown::new());
    let started = tokio::time::timeout(TIMEOUT, starting).await.unwrap();
    let held = earlier.exists(&path).await.unwrap().unwrap();
    if registration.lock_files.is_empty() {
        // Without a boot ID, it cannot know.
        assert!(started.is_err() && Some(held.ephemeral_owner) == earlier.session_id());
        assert!(ottla_common::platform::is_portable());
    } else {
        assert_ne!(Some(held.ephemeral_owner), earlier.session_id());
        started.unwrap().stop().await;
    }
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_whose_registration_is_deleted_registers_again() {
    let brokers = Brokers::start(1, &[]).await.unwrap();
    let cluster = Cluster::connect(&[&brokers.bootstrap()], ClusterOptions::default()).await;
    Admin::new(cluster.unwrap()).create_topic(&NewTopic::new("t", 1, 1)).await.unwrap();
    let image = &brokers.broker(1).parts().image;
    let before = image.load().brokers[&ONE].broker_epoch.0;
    let client = client_of(&brokers.coordinator.to_string()).await;
    client.delete(&BrokerRegistration::path(ONE), None).await.unwrap();
    let is_back = |image: &_| is_registered_since(image, before + 1);
    assert!(image.wait_until(TIMEOUT, is_back).await.is_some(), "not registered again");
    produce(&brokers, "t").await;
    brokers.stop().await;
}

fn is_registered_since(image: &ottla_metadata::image::MetadataImage, epoch: i64) -> bool {
    image.brokers.get(&ONE).is_some_and(|own| own.broker_epoch.0 >= epoch)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_controller_whose_node_is_deleted_is_elected_again() {
    let brokers = Brokers::start(1, &[]).await.unwrap();
    let image = &brokers.broker(1).parts().image;
    let before = image.load().controller_epoch.value;
    let client = client_of(&brokers.coordinator.to_string()).await;
    client.delete(ControllerRegistration::PATH, None).await.unwrap();
    let elected = image.wait_until(TIMEOUT, |image| {
        image.controller == Some(ONE) && image.controller_epoch.value > before
    });
    assert!(elected.await.is_some());
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_corrects_its_overwritten_registration() {
    let brokers = Brokers::start(1, &[]).await.unwrap();
    let client = client_of(&brokers.coordinator.to_string()).await;
    let path = BrokerRegistration::path(ONE);
    let (right, _) = client.get(&path).await.unwrap().unwrap();
    let own = BrokerRegistration::decode(&right).unwrap();
    let mut elsewhere = own.clone();
    elsewhere.endpoints[0].port += 1;
    for wrong in [elsewhere, BrokerRegistration { shutting_down: true, ..own }] {
        client.set(&path, wrong.encode(), None).await.unwrap();
        let corrected = async { while client.get(&path).await.unwrap().unwrap().0 != right {} };
        tokio::time::timeout(TIMEOUT, corrected).await.expect("it was not corrected");
    }
    brokers.stop().await;
}

/// Starts `ottla-broker serve` and returns the first line of its log that contains `text`.
fn first_log_line(coordinator: &str, text: &str) -> String {
    let folder = ottla_testing::folder();
    let mut child = Command::new(broker_binary().unwrap())
        .args(["serve", "--id", "1", "--coordinators", coordinator])
        .args(["--listen", &free_address()])
        .arg("--dir")
        .arg(folder.path())
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let lines = BufReader::new(child.stderr.take().unwrap()).lines();
    let found = lines.map_while(Result::ok).find(|line| line.contains(text));
    child.kill().unwrap();
    child.wait().unwrap();
    found.expect("the process ended without this line")
}

#[test]
fn a_broker_logs_which_coordinator_it_cannot_reach_and_why() {
    let nobody = free_address();
    let line = first_log_line(&nobody, "waiting for the coordinator");
    assert!(line.contains("WARN") && line.contains(&nobody), "{line}");
    assert!(line.contains("refused") && line.contains("coordinator.connect"), "{line}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_waits_for_its_id_logs_which_broker_has_it() {
    let brokers = Brokers::start(0, &[]).await.unwrap();
    let coordinator = brokers.coordinator.to_string();
    let other = client_of(&coordinator).await;
    other.ensure("/brokers").await.unwrap();
    other.ensure(BrokerRegistration::PARENT).await.unwrap();
    let endpoint = Endpoint {
        listener: "PLAINTEXT".to_owned(),
        host: "b7.example".to_owned(),
        port: 9092,
        security_protocol: "PLAINTEXT".to_owned(),
    };
    let registration =
        BrokerRegistration { endpoints: vec![endpoint], ..BrokerRegistration::default() };
    let path = BrokerRegistration::path(ONE);
    other.create(&path, registration.encode(), CreateMode::Ephemeral).await.unwrap();
    let waiting = tokio::task::spawn_blocking(move || first_log_line(&coordinator, "broker ID 1"));
    let line = waiting.await.unwrap();
    assert!(line.contains("WARN") && line.contains("b7.example:9092"), "{line}");
    brokers.stop().await;
}
