//! The console's logins and sessions, by plain HTTP requests.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use ottla_common::http::Parameters;
use ottla_common::http_client::encode_segment;
use serde_json::{Value, json};

use super::site::{Running, Site};
use super::{assert_says, until};

/// Starts a console with the default profile, and returns its address.
async fn start_console(site: &Site) -> (Running, String) {
    let mut console = site.spawn("console --listen 127.0.0.1:0");
    console.until_printed("(read-only)").await;
    let address = between(&console.output(), "console  http://", " ").to_owned();
    (console, address)
}

fn between<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
    let (_, rest) = text.split_once(start).unwrap_or_else(|| panic!("no {start:?} in: {text}"));
    rest.split_once(end).unwrap().0
}

fn status(response: &str) -> &str {
    between(response, " ", " ")
}

/// Keeps cookies, and checks that no response has a secret.
#[derive(Clone)]
struct Browser<'a> {
    site: &'a Site,
    address: &'a str,
    /// What a proxy would add.
    headers: &'static str,
    cookies: BTreeMap<String, String>,
}

impl<'a> Browser<'a> {
    fn new(site: &'a Site, address: &'a str) -> Self {
        Self { site, address, headers: "", cookies: BTreeMap::new() }
    }

    fn send(&self, target: &str, form: &str) -> BufReader<TcpStream> {
        let Self { address, headers, .. } = self;
        let method = if form.is_empty() { "GET" } else { "POST" };
        let cookies: Vec<String> = self.cookies.iter().map(|(k, v)| format!("{k}={v}")).collect();
        let (cookies, size) = (cookies.join("; "), form.len());
        let request = format!(
            "{method} {target} HTTP/1.1\r\nhost: {address}\r\norigin: http://{address}\r\n{headers}\
             cookie: {cookies}\r\nconnection: close\r\ncontent-length: {size}\r\n\r\n{form}"
        );
        let mut socket = TcpStream::connect(address).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(120))).unwrap();
        socket.write_all(request.as_bytes()).unwrap();
        BufReader::new(socket)
    }

    fn post(&mut self, target: &str, form: &str) -> String {
        let mut response = String::new();
        self.send(target, form).read_to_string(&mut response).unwrap();
        for cookie in response.lines().filter_map(|line| line.strip_prefix("set-cookie: ")) {
            let (name, value) = cookie.split(';').next().unwrap().split_once('=').unwrap();
            self.cookies.insert(name.to_owned(), value.to_owned());
        }
        self.cookies.retain(|_, value| !value.is_empty());
        self.site.provider.assert_no_secret_in(&response);
        response
    }

    fn get(&mut self, target: &str) -> String {
        self.post(target, "")
    }

    /// Submits a form of the page at `page`.
    fn submit(&mut self, page: &str, target: &str, fields: &str) -> String {
        let token = between(&self.get(page), "name=\"token\" value=\"", "\"").to_owned();
        self.post(target, &format!("token={token}&{fields}"))
    }

    /// Logs in at the provider, and returns the target of its redirect.
    fn authorize(&mut self, next: &str) -> String {
        let started = self.get(&format!("/login/start?next={}", encode_segment(next)));
        let response = self.site.provider.authorize(between(&started, "location: ", "\r"));
        let pairs = response.iter().map(|(key, value)| format!("{key}={}", encode_segment(value)));
        format!("/login/callback?{}", pairs.collect::<Vec<_>>().join("&"))
    }

    fn log_in(&mut self, next: &str) -> String {
        let callback = self.authorize(next);
        self.get(&callback)
    }

    fn has_session(&mut self) -> bool {
        status(&self.get("/topics")) == "200"
    }

    /// A live tail of a quiet topic that has begun.
    async fn tail(&mut self) -> BufReader<TcpStream> {
        until("the topic is shown", async || self.get("/topics").contains("/topics/orders")).await;
        let mut tail = self.send("/topics/orders/stream?order=live", "");
        assert!(tail.by_ref().lines().any(|line| line.unwrap() == "event: progress"));
        tail
    }
}

/// Waits for the end of a stream, and returns its last event.
fn end_of(tail: BufReader<TcpStream>) -> String {
    let began = std::time::Instant::now();
    let is_patient = |_: &String| began.elapsed() < Duration::from_secs(120);
    let mut lines = tail.lines().map(Result::unwrap).take_while(is_patient);
    assert!(lines.any(|line| line == "event: end"), "the stream did not end");
    lines.collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_response_counts_once_and_only_in_the_browser_that_began_the_login() {
    let site = Site::start().await;
    let (console, address) = start_console(&site).await;
    let browser = || Browser::new(&site, &address);
    let (mut alice, mut other) = (browser(), browser());
    let callback = alice.authorize("/topics?q=a");
    assert_eq!(status(&other.get(&callback)), "403");
    other.authorize("/");
    assert_eq!(status(&other.get(&callback)), "403");
    assert_eq!(status(&alice.get(&callback.replace("state=", "state=x"))), "403");
    let mut altered = alice.clone();
    altered.cookies.values_mut().for_each(|value| value.push('A'));
    assert_eq!(status(&altered.get(&callback)), "403");
    assert_eq!(status(&other.post("/login", "user=alice&password=x")), "405");
    assert!(site.provider.state.lock().requests == 0 && !other.has_session());

    // Logins that others begin displace none.
    for _ in 0..1_100 {
        assert_eq!(status(&other.get("/login/start")), "303");
    }
    let mut copy = alice.clone();
    assert_says(alice.get(&callback), "refresh: 0; url=/topics?q=a\r");
    assert!(alice.has_session());
    assert_says(copy.get(&callback), "was used before");
    assert!(site.provider.state.lock().requests == 1 && !copy.has_session());

    for elsewhere in ["https://a.invalid/", "//a.invalid", "/\\a.invalid"] {
        assert_says(browser().log_in(elsewhere), "refresh: 0; url=/\r");
    }
    let assert_fails = |expected: &str, reason: &str| {
        let mut browser = browser();
        let response = browser.log_in("/");
        assert_says(&response, reason);
        assert!(status(&response) == expected && !browser.has_session(), "{response}");
    };
    site.provider.state.lock().id_claims = json!({"nonce": "another"});
    assert_fails("403", "claim nonce");
    site.provider.state.lock().id_claims = Value::Null;
    site.provider.state.lock().access_claims = json!({"aud": "another"});
    assert_fails("403", "the brokers refuse");
    site.provider.state.lock().failure = Some((401, "invalid_client"));
    assert_fails("403", "oidc.client.secret");
    site.provider.state.lock().failure = Some((500, "echo"));
    assert_fails("503", "is unavailable");
    assert_says(console.output(), "a sign-in failed");
    site.provider.assert_no_secret_in(&console.output());
}

#[tokio::test(flavor = "multi_thread")]
async fn behind_a_proxy_the_addresses_and_cookies_have_its_path_and_scheme() {
    let site = Site::start().await;
    let (_console, address) = start_console(&site).await;
    let headers = "x-forwarded-prefix: /kafka\r\nx-forwarded-proto: https\r\n";
    let mut alice = Browser { headers, ..Browser::new(&site, &address) };
    let started = alice.get("/kafka/login/start");
    let query = Parameters::parse(between(&started, "/authorize?", "\r").as_bytes());
    let expected = format!("https://{address}/kafka/login/callback");
    assert_eq!(query.get("redirect_uri"), Some(expected.as_str()));
    assert_says(started, "; Path=/kafka; Max-Age=900; HttpOnly; SameSite=Lax; Secure");
    let finished = alice.log_in("/groups");
    assert_says(&finished, "refresh: 0; url=/kafka/groups\r");
    assert_says(&finished, "; Path=/kafka; HttpOnly; SameSite=Strict; Secure");
    assert_says(&finished, "=; Path=/kafka; Max-Age=0;");
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_session_outlives_an_outage_and_ends_with_its_tail_at_a_logout_or_a_refusal() {
    let site = Site::start().await;
    let (console, address) = start_console(&site).await;
    let mut alice = Browser::new(&site, &address);
    alice.log_in("/");
    let (tail, mut copy) = (alice.tail().await, alice.clone());
    assert!(!alice.get("/topics").contains("salaries"));
    assert_says(alice.submit("/topics", "/logout", ""), "location: /login?left=true");
    assert_says(end_of(tail), "session has ended");
    assert!(!copy.has_session());
    until("the token is revoked", async || site.provider.state.lock().live.is_empty()).await;

    site.provider.state.lock().lifetime_s = 4;
    alice.log_in("/");
    // The first page starts the polling, which refreshes the tokens.
    assert!(alice.has_session());
    site.until_asked(2).await;
    site.provider.state.lock().failure = Some((503, "echo"));
    until("the outage is shown", async || alice.get("/topics").contains("cannot be renewed")).await;
    site.provider.state.lock().failure = None;
    until("the cluster is back", async || alice.get("/topics").contains("Healthy")).await;

    let tail = alice.tail().await;
    site.provider.state.lock().failure = Some((400, "invalid_grant"));
    site.provider.assert_no_secret_in(&end_of(tail));
    assert!(!alice.has_session());
    site.provider.assert_no_secret_in(&console.output());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_password_ends_the_users_sessions_and_tails() {
    let site = Site::start().await;
    site.set_profile("sasl.mechanism=SCRAM-SHA-512");
    for user in ["alice", "bob"] {
        site.administer(&format!("users set {user} --password-stdin"), "the-old-password\n");
    }
    let (_console, address) = start_console(&site).await;
    let log_in = |user: &str, password: &str| {
        let mut browser = Browser::new(&site, &address);
        browser.submit("/login", "/login", &format!("user={user}&password={password}"));
        assert!(browser.has_session());
        browser
    };
    let [mut first, mut second, mut bob] =
        ["alice", "alice", "bob"].map(|user| log_in(user, "the-old-password"));
    let tail = first.tail().await;
    site.administer("users set alice --password-stdin", "the-new-password\n");
    assert_says(end_of(tail), "session has ended");
    assert!(!first.has_session() && !second.has_session() && bob.has_session());
    log_in("alice", "the-new-password");
}
