//! The schema registry of running brokers, over HTTP.

mod log;
mod security;
mod validation;

use std::time::{Duration, Instant};

use ottla_common::http::Method;
use ottla_common::http_client::HttpClient;
use ottla_common::kafka_client::{ClientOptions, Connection};
use ottla_common::tls::ConnectorOptions;
use ottla_tests::brokers::Brokers;
use ottla_tests::polling::Polling;
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(90);

const LISTEN: (&str, &str) = ("schema.registry.listen", "127.0.0.1:0");

/// A client of one broker's registry.
struct Registry {
    url: String,
    client: HttpClient,
    headers: Vec<(&'static str, String)>,
}

impl Registry {
    fn of(brokers: &Brokers, id: i32) -> Self {
        Self::with_tls(brokers, id, ConnectorOptions::default())
    }

    fn with_tls(brokers: &Brokers, id: i32, tls: ConnectorOptions) -> Self {
        let url = brokers.broker(id).registry_url.clone().unwrap();
        Self { url, client: HttpClient::new(tls, 1 << 20), headers: Vec::new() }
    }

    fn with(mut self, header: &'static str, value: &str) -> Self {
        self.headers.push((header, value.to_owned()));
        self
    }

    /// Takes a line such as `GET /subjects`, and returns the body. Tries again after a status 5xx,
    /// as clients do.
    async fn send(&self, line: &str, body: &Value) -> Value {
        let (method, target) = line.split_once(' ').unwrap();
        let (method, url) = (method.parse::<Method>().unwrap(), format!("{}{target}", self.url));
        let headers: Vec<_> = self.headers.iter().map(|(name, value)| (*name, &**value)).collect();
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let began = Instant::now();
        loop {
            let sending = self.client.send(method.clone(), &url, &headers, body.clone().into());
            let answer = sending.await.unwrap();
            assert_eq!(answer.headers["content-type"], "application/vnd.schemaregistry.v1+json");
            let body: Value = serde_json::from_slice(&answer.body).unwrap();
            let code = body["error_code"].as_u64().unwrap_or(200).to_string();
            assert!(code.starts_with(answer.status.as_str()), "{line}: {body}");
            if !answer.status.is_server_error() {
                return body;
            }
            assert!(began.elapsed() < TIMEOUT, "{line}: {body}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn ask(&self, line: &str) -> Value {
        self.send(line, &Value::Null).await
    }

    /// Returns the id, or the error code as a negative number.
    async fn register(&self, subject: &str, schema: &Value) -> i64 {
        let body = self.send(&format!("POST /subjects/{subject}/versions"), schema).await;
        body["id"].as_i64().unwrap_or_else(|| -body["error_code"].as_i64().unwrap())
    }
}

/// An Avro record with one field of type int.
fn schema(name: &str) -> Value {
    let text =
        format!(r#"{{"type":"record","name":"{name}","fields":[{{"name":"a","type":"int"}}]}}"#);
    json!({"schema": text})
}

async fn until(what: &str, condition: impl AsyncFn() -> bool) {
    Polling::every_ms(20, TIMEOUT).until_true(what, condition).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_are_served_as_clients_spell_them_and_web_pages_are_refused() {
    let hosts = ("schema.registry.hosts", "schemas.example");
    let brokers = Brokers::start(1, &[LISTEN, hosts]).await.unwrap();
    let accept = "text/html, image/gif, image/jpeg, *; q=.2, */*; q=.2";
    let registry = Registry::of(&brokers, 1).with("accept", accept);
    assert_eq!(registry.ask("GET /config/").await, json!({"compatibilityLevel": "BACKWARD"}));
    assert_eq!(registry.ask("GET /mode").await, json!({"mode": "READWRITE"}));
    let unknown = json!({"error_code": 404, "message": "HTTP 404 Not Found"});
    assert_eq!(registry.ask("GET /dek-registry/v1/keks").await, unknown);
    assert!(
        brokers.broker(1).parts().image.load().topic("_schemas").is_none(),
        "only reads so far"
    );

    assert_eq!(registry.register("shop%2Forder.proto", &schema("A")).await, 1);
    assert_eq!(registry.ask("GET /subjects").await, json!(["shop/order.proto"]));
    assert_eq!(registry.ask("GET /subjects/shop%2Forder.proto/versions").await, json!([1]));

    let page = Registry::of(&brokers, 1).with("origin", "http://localhost:1");
    assert_eq!(page.register("s", &schema("B")).await, -403);
    for (host, status) in [("schemas.example:8081", "200"), ("other.example:8081", "403")] {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        let address = registry.url.strip_prefix("http://").unwrap();
        let mut socket = tokio::net::TcpStream::connect(address).await.unwrap();
        let request =
            format!("GET /subjects HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n");
        socket.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        socket.read_to_string(&mut response).await.unwrap();
        assert_eq!(&response[9..12], status, "{response}");
    }

    let connection = Connection::connect(&brokers.bootstrap(), &ClientOptions::default()).await;
    assert_eq!(connection.unwrap().registry_url(), Some(&*registry.url));
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_broker_answers_and_all_agree_on_ids_also_after_a_failover() {
    let mut brokers = Brokers::start(3, &[LISTEN]).await.unwrap();
    let registries = [1, 2, 3].map(|id| Registry::of(&brokers, id));
    let write = async |own: usize| {
        let mut ids = Vec::new();
        for number in 0..8 {
            let name = format!("R{own}_{number}");
            let id = registries[own].register(&name, &schema(&name)).await;
            let read = registries[(own + 1) % 3].ask(&format!("GET /schemas/ids/{id}")).await;
            assert_eq!(read["schema"], schema(&name)["schema"]);
            ids.push(id);
        }
        ids
    };
    let mut ids = futures_util::future::join_all([0, 1, 2].map(write)).await.concat();
    ids.sort_unstable();
    assert_eq!(ids, (1..=24).collect::<Vec<i64>>());

    let image = brokers.broker(1).parts().image.load();
    let partition = &image.topic("_schemas").unwrap().partitions[0];
    assert_eq!(partition.replicas.len(), 3);
    brokers.stop_broker(partition.leader.unwrap().0).await.unwrap();
    for (id, broker) in (25..).zip(brokers.ids()) {
        let (registry, name) = (Registry::of(&brokers, broker), format!("After{broker}"));
        assert_eq!(registry.register(&name, &schema(&name)).await, id);
        assert_eq!(registry.ask("GET /subjects").await.as_array().unwrap().len() as i64, id);
    }
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ottla_dev_serves_the_registry_although_the_usual_port_is_taken() {
    // If this fails, something else has taken it.
    let taken = std::net::TcpListener::bind("127.0.0.1:8081");
    let dir = ottla_testing::folder();
    let dev = ottla_tests::process::DevProcess::start(dir.path(), &[]).unwrap();
    assert!(taken.is_err() || !dev.registry.ends_with(":8081"));
    let client = HttpClient::new(ConnectorOptions::default(), 1 << 20);
    let registry = Registry { url: dev.registry.clone(), client, headers: Vec::new() };
    assert_eq!(registry.register("s", &schema("A")).await, 1);
}
