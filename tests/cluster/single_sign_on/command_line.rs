//! `ottla login`, the commands that use its tokens, and `ottla logout`.

use ottla_tests::process::printed;
use serde_json::{Value, json};

use super::provider::Provider;
use super::site::Site;
use super::{assert_says, until};

/// The output of a command, or its error.
fn outcome(site: &Site, line: &str) -> Result<String, String> {
    let output = site.ottla(line).output().unwrap();
    site.provider.assert_no_secret_in(&String::from_utf8_lossy(&output.stdout));
    site.provider.assert_no_secret_in(&String::from_utf8_lossy(&output.stderr));
    printed(&output).map_err(|error| error.to_string())
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_act_as_the_person_from_login_to_logout() {
    let site = Site::start().await;
    assert_says(outcome(&site, "topics list").unwrap_err(), "run \"ottla login\"");
    let said = outcome(&site, "login").unwrap();
    assert!(said.contains("WDJB-MJHT") && said.ends_with("Signed in as alice\n"), "{said}");
    let topics = outcome(&site, "topics list").unwrap();
    assert!(topics.contains("orders") && !topics.contains("salaries"), "{topics}");
    assert_eq!(outcome(&site, "logout").unwrap(), "Signed out alice\n");
    assert!(site.provider.state.lock().live.is_empty());
    assert_says(outcome(&site, "topics list").unwrap_err(), "not signed in");
    assert_eq!(outcome(&site, "logout").unwrap(), "Not signed in\n");

    site.set_profile(&format!("{}sasl.username=bob", site.provider.properties()));
    assert_says(
        outcome(&site, "login").unwrap_err(),
        "sasl.username belongs to another authentication method",
    );
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_consumer_outlives_its_tokens_and_an_outage_but_not_a_refusal() {
    let site = Site::start().await;
    site.provider.state.lock().lifetime_s = 4;
    outcome(&site, "login").unwrap();
    site.administer("produce orders", "first\n");
    let mut consumer = site.spawn("consume orders --from-beginning");
    consumer.until_printed("first").await;
    site.until_asked(2).await;
    site.administer("produce orders", "second\n");
    consumer.until_printed("second").await;

    site.provider.state.lock().failure = Some((503, ""));
    until("the token expires", async || outcome(&site, "topics list").is_err()).await;
    let error = outcome(&site, "topics list").unwrap_err();
    assert!(error.contains("is unavailable") && !error.contains("ottla login"), "{error}");
    site.until_asked(3).await;
    site.provider.state.lock().failure = None;
    site.administer("produce orders", "third\n");
    consumer.until_printed("third").await;

    site.provider.state.lock().failure = Some((400, "invalid_grant"));
    until("the consumer ends", async || consumer.child.try_wait().unwrap().is_some()).await;
    assert!(!consumer.child.wait().unwrap().success());
    assert_says(consumer.output(), "invalid_grant");
    site.provider.assert_no_secret_in(&consumer.output());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_started_in_an_outage_serves_others_but_is_not_healthy() {
    let provider = Provider::start().await;
    provider.state.lock().are_keys_down = true;
    let site = Site::trusting(provider);
    let mut health = site.ottla(&format!("cluster health -b {}", site.open_address));
    let output = health.env("OTTLA_COMMAND_CONFIG", "").output().unwrap();
    assert_says(String::from_utf8_lossy(&output.stdout), "lacks the OAuth provider's keys");
    site.provider.state.lock().are_keys_down = false;
    site.administer("cluster health --wait", "");
    outcome(&site, "login").unwrap();
}

/// With a login whose token is past half of its life.
async fn site_with_old_token() -> Site {
    let site = Site::start().await;
    let (usual, file) = (site.provider.properties(), site.folder.path().join("tokens.json"));
    site.set_profile(&format!("{usual}oidc.token.location={}", file.display()));
    outcome(&site, "login").unwrap();
    let mut tokens: Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
    tokens["issued_at_ms"] = json!(0);
    std::fs::write(&file, tokens.to_string()).unwrap();
    site
}

#[tokio::test(flavor = "multi_thread")]
async fn a_completion_that_gives_up_does_not_lose_the_login() {
    let site = site_with_old_token().await;
    let gate = site.provider.gate.lock().await;
    let asked = site.provider.state.lock().requests;
    let mut completion = site.ottla("completions --names");
    assert!(completion.arg("ottla topics describe ").output().unwrap().stdout.is_empty());
    until("the provider rotates", async || site.provider.state.lock().requests > asked).await;
    drop(gate);
    assert_says(outcome(&site, "topics list").unwrap(), "orders");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_says_that_it_waits_for_a_slow_provider() {
    let site = site_with_old_token().await;
    let gate = site.provider.gate.lock().await;
    let mut command = site.spawn("topics list");
    command.until_printed("Waiting for the identity provider").await;
    // Another one uses the token that is still valid.
    assert_says(outcome(&site, "topics list").unwrap(), "orders");
    drop(gate);
    command.until_printed("orders").await;
}
