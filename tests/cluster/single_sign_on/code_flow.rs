//! What a client of the code flow must refuse: in the provider's description, in the response that
//! comes through the browser, and in the tokens.

use ottla_common::clock::wall_time_ms;
use ottla_common::config::Secret;
use ottla_common::oidc::{CodeRequest, IdentityProvider, OidcError};
use serde_json::{Value, json};

use super::assert_says;
use super::provider::{CLIENT_SECRET, Provider, code_request, config};

async fn assert_invalid(provider: &Provider, reason: &str) {
    let error = provider.log_in().await.expect_err(reason);
    assert!(matches!(error, OidcError::Invalid(_)), "{error:?}");
    assert_says(&error, reason);
    provider.assert_no_secret_in(&error.to_string());
}

#[tokio::test]
async fn a_code_needs_its_verifier_and_address_and_works_once() {
    let provider = Provider::start().await;
    let (client, request) = (provider.client(), code_request());
    let url = client.authorization_url(&request).await.unwrap();
    assert_says(&url, "code_challenge=E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM&");
    assert_says(&url, "scope=openid+profile&");
    let response = provider.authorize(&url);
    let tokens = client.redeem(&request, &response).await.unwrap();
    assert_eq!((&*tokens.subject, &*tokens.name), ("id-1", "alice"));
    provider.assert_no_secret_in(&format!("{tokens:?} {client:?}"));

    let refused = Some("invalid_grant");
    assert_eq!(client.redeem(&request, &response).await.unwrap_err().code(), refused);
    for other in [
        CodeRequest { verifier: Secret::new("v".repeat(43)), ..code_request() },
        CodeRequest { redirect_uri: "http://localhost/other".to_owned(), ..code_request() },
    ] {
        assert_eq!(
            client.redeem(&other, &provider.authorize(&url)).await.unwrap_err().code(),
            refused
        );
    }
}

#[tokio::test]
async fn the_secret_goes_into_the_form_if_the_provider_takes_it_only_there() {
    let provider = Provider::start().await;
    let methods = json!({"token_endpoint_auth_methods_supported": ["client_secret_post"]});
    provider.state.lock().discovery = methods;
    provider.log_in().await.unwrap();
}

#[tokio::test]
async fn an_error_through_the_browser_confirms_no_guess_at_the_clients_secret() {
    let provider = Provider::start().await;
    let (client, request) = (provider.client(), code_request());
    let mut response = provider.authorize(&client.authorization_url(&request).await.unwrap());
    let guesses = format!("{CLIENT_SECRET} wrong-guess");
    response.push(("error".to_owned(), guesses.clone()));
    assert_says(client.redeem(&request, &response).await.unwrap_err(), &guesses);
}

#[test]
fn an_issuer_needs_tls_unless_it_is_on_this_machine() {
    let with = |issuer: &str| config(&format!("oidc.issuer={issuer}\noidc.client.id=ottla"));
    for right in ["https://a.invalid/realm", " https://a.invalid/ ", "http://[::1]:1"] {
        with(right).unwrap();
    }
    for wrong in
        ["http://a.invalid", "a.invalid", "https://u:hush@a.invalid", "https://a.invalid?q"]
    {
        let error = with(wrong).unwrap_err();
        assert!(error.contains("https://") && !error.contains("hush"), "{error}");
    }
    assert_says(config("oidc.issuer=https://a.invalid").unwrap_err(), "oidc.client.id");
    let missing = "oidc.issuer=https://a.invalid\noidc.client.id=a\noidc.ca.location=/missing.pem";
    assert_says(config(missing).unwrap_err(), "oidc.ca.location");
}

#[tokio::test]
async fn a_description_must_have_the_issuer_and_safe_endpoints() {
    let provider = Provider::start().await;
    for (change, reason) in [
        (json!({"issuer": format!("{}/", provider.issuer)}), "calls itself"),
        (json!({"authorization_endpoint": "javascript:alert(1)"}), "authorization_endpoint"),
        (json!({"end_session_endpoint": "http://a.invalid/"}), "end_session_endpoint"),
        (json!({"jwks_uri": "file:keys"}), "jwks_uri"),
        (json!({"token_endpoint": null}), "token_endpoint"),
        (json!({"code_challenge_methods_supported": ["plain"]}), "S256"),
    ] {
        provider.state.lock().discovery = change;
        assert_invalid(&provider, reason).await;
    }
    let page = "https://a.invalid/#/logout";
    provider.state.lock().discovery =
        json!({"revocation_endpoint": "", "end_session_endpoint": page});
    provider.log_in().await.unwrap();
}

#[tokio::test]
async fn a_response_with_a_wrong_state_or_issuer_never_reaches_the_token_endpoint() {
    let provider = Provider::start().await;
    let (client, request) = (provider.client(), code_request());
    let usual = provider.authorize(&client.authorization_url(&request).await.unwrap());
    let cases: [(&str, &[_], &str); 10] = [
        ("state", &[], "state"),
        ("state", &[("state", "another")], "state"),
        ("", &[("state", "the state")], "state"),
        ("iss", &[], "names no issuer"),
        ("iss", &[("iss", "https://a.invalid")], "another issuer"),
        ("iss", &[("iss", "https://a.invalid"), ("error", "access_denied")], "another issuer"),
        ("code", &[], "no code"),
        ("", &[("code", "another")], "repeats"),
        ("", &[("error", "access_denied"), ("error_description", "no")], "access_denied: \"no\""),
        ("", &[("error", "odd")], "code of its own"),
    ];
    for (removed, added, reason) in cases {
        let mut response = usual.clone();
        response.retain(|(key, _)| key != removed);
        response.extend(added.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
        let error = client.redeem(&request, &response).await.expect_err(reason);
        assert_says(&error, reason);
        provider.assert_no_secret_in(&error.to_string());
    }
    assert_eq!(provider.state.lock().requests, 0);

    // A provider that does not promise to name itself need not.
    let silent = json!({"authorization_response_iss_parameter_supported": null});
    provider.state.lock().discovery = silent;
    provider.client().redeem(&request, &usual[..2]).await.unwrap();
}

#[tokio::test]
async fn an_id_token_must_be_for_this_client_and_this_login() {
    let provider = Provider::start().await;
    let now_s = wall_time_ms() / 1000;
    for (change, reason) in [
        (json!({"iss": "https://a.invalid"}), "claim iss"),
        (json!({"iss": null}), "claim iss"),
        (json!({"aud": "another"}), "claim aud"),
        (json!({"aud": []}), "claim aud"),
        (json!({"aud": null}), "claim aud"),
        (json!({"aud": ["ottla", "another"], "azp": "ottla"}), "claim aud"),
        (json!({"azp": "another"}), "claim azp"),
        (json!({"nonce": "another"}), "claim nonce"),
        (json!({"nonce": null}), "claim nonce"),
        (json!({"sub": null}), "claim sub"),
        (json!({"iat": null}), "claim iat"),
        (json!({"exp": null}), "claim exp"),
        (json!({"exp": now_s - 61}), "has expired"),
        (json!({"nbf": now_s + 3000}), "not valid yet"),
    ] {
        provider.state.lock().id_claims = change;
        assert_invalid(&provider, reason).await;
    }
    provider.state.lock().id_claims = json!({"aud": ["ottla", "another"], "azp": "ottla"});
    let trusting = config(&format!("{}oidc.trusted.audiences=another", provider.properties()));
    let (client, request) = (IdentityProvider::new(trusting.unwrap()), code_request());
    let response = provider.authorize(&client.authorization_url(&request).await.unwrap());
    client.redeem(&request, &response).await.unwrap();
}

#[tokio::test]
async fn an_id_token_must_be_signed_with_a_key_of_the_provider() {
    let provider = Provider::start().await;
    for (header, reason) in [
        (json!({"alg": "none"}), "kid and alg"),
        (json!({"alg": "HS256"}), "shared secret"),
        (json!({"kid": "another"}), "kid and alg"),
    ] {
        provider.state.lock().id_header = header;
        assert_invalid(&provider, reason).await;
    }
    provider.state.lock().id_header = Value::Null;
    provider.state.lock().is_forging = true;
    assert_invalid(&provider, "signature is wrong").await;
}

#[tokio::test]
async fn a_grant_needs_an_id_token_and_a_plain_bearer_token() {
    let provider = Provider::start().await;
    for (change, reason) in [
        (json!({"id_token": null}), "no ID token"),
        (json!({"token_type": "DPoP"}), "not Bearer"),
        (json!({"access_token": null}), "no usable access token"),
        (json!({"access_token": "a\u{1}x=y"}), "no usable access token"),
    ] {
        provider.state.lock().grant = change;
        assert_invalid(&provider, reason).await;
    }
}
