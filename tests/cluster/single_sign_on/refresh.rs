//! Refreshing tokens: once at a time, through outages, and never after a refusal.

use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::Arc;

use futures_util::future::join_all;
use ottla_common::oidc::{IdentityProvider, OidcError, SignOn, TokenFile};
use serde_json::{Value, json};

use super::provider::{Provider, config};
use super::{assert_says, until};

/// A login in a file. Its tokens last an hour.
struct Stored {
    provider: Arc<Provider>,
    file: PathBuf,
    _folder: tempfile::TempDir,
}

impl Stored {
    async fn new() -> Self {
        let (provider, folder) = (Provider::start().await, tempfile::tempdir().unwrap());
        let file = folder.path().join("logins/tokens.json");
        let stored = Self { provider, file, _folder: folder };
        stored.open().log_in(stored.provider.log_in().await.unwrap()).await.unwrap();
        stored
    }

    /// As a new process would.
    fn open(&self) -> Arc<SignOn> {
        SignOn::in_file(self.provider.client(), TokenFile::new(self.file.clone()))
    }

    fn age(&self, minutes: i64) {
        let mut json: Value = serde_json::from_slice(&std::fs::read(&self.file).unwrap()).unwrap();
        for key in ["issued_at_ms", "expires_at_ms"] {
            json[key] = json!(json[key].as_i64().unwrap() - minutes * 60_000);
        }
        std::fs::write(&self.file, json.to_string()).unwrap();
    }

    fn refreshes(&self) -> usize {
        self.provider.state.lock().requests - 1
    }
}

#[tokio::test]
async fn many_connections_and_processes_refresh_a_rotating_token_once() {
    let stored = Stored::new().await;
    let first = stored.open().access_token().await.unwrap();
    assert_eq!(stored.refreshes(), 0);
    for round in 1..=2 {
        stored.age(31);
        let processes = [stored.open(), stored.open(), stored.open()];
        let callers = processes.iter().cycle().take(12).map(SignOn::prepare);
        assert!(join_all(callers).await.iter().all(Result::is_ok));
        assert_eq!(stored.refreshes(), round);
    }
    assert_ne!(stored.open().access_token().await.unwrap(), first);
    for (path, mode) in [(&*stored.file, 0o600), (stored.file.parent().unwrap(), 0o700)] {
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, mode);
    }
}

#[tokio::test]
async fn a_session_in_memory_refreshes_once_even_if_its_callers_give_up() {
    let provider = Provider::start().await;
    provider.state.lock().lifetime_s = 1;
    let sign_on = SignOn::in_memory(provider.client(), provider.log_in().await.unwrap());
    provider.state.lock().lifetime_s = 3600;
    until("the token expires", async || sign_on.is_expired()).await;
    let gate = provider.gate.lock().await;
    tokio::select! {
        _ = join_all((0..8).map(|_| sign_on.prepare())) => panic!("the provider has not answered"),
        () = until("the provider rotates", async || provider.state.lock().requests > 1) => {}
    }
    drop(gate);
    sign_on.prepare().await.unwrap();
    assert_eq!(provider.state.lock().requests, 2);

    let tokens = sign_on.log_out().await.unwrap().unwrap();
    assert!(sign_on.revoke(&tokens).await.unwrap() && provider.state.lock().live.is_empty());
    assert!(matches!(sign_on.access_token().await, Err(OidcError::LoggedOut(_))));
}

#[tokio::test]
async fn an_outage_is_no_refusal_and_the_token_serves_until_it_expires() {
    let stored = Stored::new().await;
    stored.age(31);
    stored.provider.state.lock().failure = Some((503, ""));
    stored.open().prepare().await.unwrap();
    assert_eq!(stored.refreshes(), 1);
    stored.age(30);
    let mut sign_on = stored.open();
    for failure in [
        (500, "invalid_grant"),
        (502, "echo"),
        (429, "invalid_request"),
        (400, "temporarily_unavailable"),
        (404, "echo"),
        (429, "slow_down"),
        (403, ""),
        (302, ""),
        (200, ""),
    ] {
        stored.provider.state.lock().failure = Some(failure);
        sign_on = stored.open();
        let error = sign_on.prepare().await.unwrap_err();
        assert!(matches!(error, OidcError::Unavailable(_)), "{failure:?}: {error:?}");
        stored.provider.assert_no_secret_in(&format!("{error} {sign_on:?}"));
    }
    stored.provider.state.lock().failure = None;
    until("the login works again", async || sign_on.access_token().await.is_ok()).await;
}

#[tokio::test]
async fn a_refusal_is_no_outage_and_ends_the_login_at_once() {
    let stored = Stored::new().await;
    stored.age(31);
    for failure in
        [(400, "invalid_grant"), (401, "invalid_client"), (400, "echo"), (200, "access_denied")]
    {
        stored.provider.state.lock().failure = Some(failure);
        let sign_on = stored.open();
        let error = sign_on.prepare().await.unwrap_err();
        assert!(matches!(error, OidcError::Refused(_)) && sign_on.has_ended(), "{error:?}");
        stored.provider.assert_no_secret_in(&error.to_string());
        stored.provider.state.lock().failure = None;
        assert_eq!(sign_on.access_token().await, Err(error));
    }
}

#[tokio::test]
async fn a_notice_of_maintenance_in_json_ends_no_login() {
    let stored = Stored::new().await;
    stored.age(31);
    stored.provider.state.lock().discovery = json!({"issuer": null});
    stored.open().prepare().await.unwrap();
    stored.provider.state.lock().discovery = Value::Null;
    stored.provider.state.lock().grant = json!({"access_token": null, "id_token": null});
    stored.open().prepare().await.unwrap();
}

#[tokio::test]
async fn a_refresh_is_repeated_without_a_scope_that_the_provider_refuses() {
    let stored = Stored::new().await;
    stored.age(61);
    stored.provider.state.lock().refuses_scopes = true;
    stored.open().prepare().await.unwrap();
    assert_eq!(stored.refreshes(), 2);
}

#[tokio::test]
async fn a_rotated_token_is_kept_although_the_keys_are_unavailable() {
    let stored = Stored::new().await;
    stored.age(61);
    stored.provider.state.lock().are_keys_down = true;
    assert!(matches!(stored.open().prepare().await, Err(OidcError::Unavailable(_))));
    stored.provider.state.lock().are_keys_down = false;
    stored.open().prepare().await.unwrap();
}

#[tokio::test]
async fn without_expires_in_the_token_states_its_own_lifetime() {
    let provider = Provider::start().await;
    provider.state.lock().lifetime_s = 2;
    provider.state.lock().grant = json!({"expires_in": null});
    let sign_on = SignOn::in_memory(provider.client(), provider.log_in().await.unwrap());
    until("the token expires", async || sign_on.is_expired()).await;
}

#[tokio::test]
async fn a_refresh_token_is_not_spent_while_its_successor_cannot_be_stored() {
    let stored = Stored::new().await;
    stored.age(61);
    let obstacle = stored.file.with_file_name("tokens.json.new");
    std::fs::create_dir(&obstacle).unwrap();
    assert_says(stored.open().prepare().await.unwrap_err(), "cannot write");
    assert_eq!(stored.refreshes(), 0);
    std::fs::remove_dir(&obstacle).unwrap();
    stored.open().prepare().await.unwrap();
}

#[tokio::test]
async fn a_logout_says_when_it_deletes_tokens_that_it_cannot_revoke() {
    let (stored, other) = (Stored::new().await, Provider::start().await);
    let sign_on = SignOn::in_file(other.client(), TokenFile::new(stored.file.clone()));
    assert_says(sign_on.log_out().await.unwrap_err(), "cannot revoke");
    assert!(!stored.file.exists());
    assert!(stored.open().log_out().await.unwrap().is_none());
}

#[tokio::test]
async fn a_refresh_cannot_change_the_person_and_needs_no_id_token() {
    let stored = Stored::new().await;
    stored.age(31);
    for claim in ["sub", "iss", "aud", "nonce"] {
        stored.provider.state.lock().id_claims = json!({ claim: "another" });
        assert_says(stored.open().prepare().await.unwrap_err(), &format!("claim {claim}"));
    }
    stored.provider.state.lock().grant = json!({"id_token": null, "expires_in": "60"});
    stored.open().prepare().await.unwrap();
}

#[tokio::test]
async fn a_running_command_notices_a_logout_and_takes_no_other_persons_login() {
    let stored = Stored::new().await;
    let running = stored.open();
    running.prepare().await.unwrap();
    stored.open().log_out().await.unwrap().unwrap();
    assert_says(running.access_token().await.unwrap_err(), "not signed in");
    stored.provider.state.lock().id_claims = json!({"sub": "id-2"});
    stored.open().log_in(stored.provider.log_in().await.unwrap()).await.unwrap();
    assert_says(running.access_token().await.unwrap_err(), "another user");
}

#[tokio::test]
async fn stored_tokens_go_only_to_their_own_provider() {
    let (stored, other) = (Stored::new().await, Provider::start().await);
    stored.age(61);
    let sign_on = SignOn::in_file(other.client(), TokenFile::new(stored.file.clone()));
    assert_says(sign_on.prepare().await.unwrap_err(), "another oidc.issuer");
    assert_eq!(other.state.lock().requests, 0);
    std::fs::write(&stored.file, r#"{"version": "hush"}"#).unwrap();
    let error = stored.open().prepare().await.unwrap_err().to_string();
    assert!(error.contains("damaged") && !error.contains("hush"), "{error}");
}

/// Its token is valid and cannot be refreshed, so no provider is asked.
#[tokio::test]
async fn the_released_token_file_opens() {
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/released/login-tokens.json");
    let config = config("oidc.issuer=https://login.invalid\noidc.client.id=ottla").unwrap();
    let provider = Arc::new(IdentityProvider::new(config));
    let sign_on = SignOn::in_file(provider, TokenFile::new(file.into()));
    assert_eq!(sign_on.access_token().await.unwrap().expose(), "made-up-access");
}
