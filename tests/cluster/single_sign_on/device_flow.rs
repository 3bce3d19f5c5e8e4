//! How the client of the device flow answers each of the provider's responses (RFC 8628, 3.5).

use ottla_common::oidc::OidcError;
use serde_json::json;

use super::assert_says;
use super::provider::Provider;

#[tokio::test]
async fn polling_slows_down_when_asked_and_in_an_outage() {
    let provider = Provider::start().await;
    provider.state.lock().device = json!({"interval": null});
    let client = provider.client();
    let mut login = client.begin_device_login().await.unwrap();
    for (status, code, interval_s) in [
        (400, "authorization_pending", 5),
        (400, "slow_down", 10),
        (400, "authorization_pending", 10),
        (502, "", 20),
    ] {
        provider.state.lock().failure = Some((status, code));
        assert!(client.poll_device_login(&mut login).await.unwrap().is_none());
        assert_eq!(login.interval.as_secs(), interval_s);
    }
    provider.state.lock().failure = None;
    assert_eq!(client.poll_device_login(&mut login).await.unwrap().unwrap().name, "alice");
}

#[tokio::test]
async fn polling_stops_at_a_refusal_an_invalid_token_and_the_end_of_the_code() {
    let provider = Provider::start().await;
    let client = provider.client();
    let mut login = client.begin_device_login().await.unwrap();
    for (code, reason) in
        [("access_denied", "access_denied"), ("expired_token", "expired"), ("echo", "of its own")]
    {
        provider.state.lock().failure = Some((400, code));
        let error = client.poll_device_login(&mut login).await.unwrap_err();
        assert_says(&error, reason);
        provider.assert_no_secret_in(&format!("{error} {login:?}"));
    }
    provider.state.lock().failure = None;
    provider.state.lock().id_claims = json!({"aud": "another"});
    assert_says(client.poll_device_login(&mut login).await.unwrap_err(), "claim aud");

    provider.state.lock().device = json!({"expires_in": 5, "interval": 5});
    let login = client.begin_device_login().await.unwrap();
    assert!(matches!(client.finish_device_login(login).await, Err(OidcError::LoggedOut(_))));
}

#[tokio::test]
async fn a_code_that_was_spent_in_an_outage_fails_with_that_outage() {
    let provider = Provider::start().await;
    let client = provider.client();
    let mut login = client.begin_device_login().await.unwrap();
    provider.state.lock().are_keys_down = true;
    assert!(client.poll_device_login(&mut login).await.unwrap().is_none());
    provider.state.lock().failure = Some((400, "invalid_grant"));
    assert_says(client.poll_device_login(&mut login).await.unwrap_err(), "/keys is unavailable");
}

#[tokio::test]
async fn what_is_shown_to_the_person_must_be_a_plain_code_and_a_safe_url() {
    let provider = Provider::start().await;
    for (name, value) in [("user_code", "\u{1b}[2J"), ("verification_uri", "http://a.invalid/")] {
        provider.state.lock().device = json!({ name: value });
        assert_says(provider.client().begin_device_login().await.unwrap_err(), name);
    }
    provider.state.lock().discovery = json!({"device_authorization_endpoint": null});
    assert_says(provider.client().begin_device_login().await.unwrap_err(), "does not offer");
}
