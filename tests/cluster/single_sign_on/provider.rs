//! An identity provider on loopback. It checks the client's secret and PKCE, takes a code once,
//! rotates refresh tokens, and repeats each request in its errors.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures_util::future::BoxFuture;
use ottla_common::clock::wall_time_ms;
use ottla_common::config::{Secret, Settings};
use ottla_common::http::{
    Credentials, Handler, HttpRequest, HttpResponse, Parameters, ServerOptions, StatusCode, serve,
};
use ottla_common::net::{self, ConnectionLimits, LimitKeys, Listener};
use ottla_common::oidc::{CodeRequest, IdentityProvider, OidcConfig, OidcError, PersonTokens};
use ottla_common::shutdown::Shutdown;
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};

pub(crate) const CLIENT_SECRET: &str = "hush-hush:+secret";
pub(crate) const KEY_SEED: u8 = 1;

pub(crate) struct Provider {
    pub issuer: String,
    pub state: Mutex<State>,
    /// The token endpoint answers only while nobody holds this. It has decided by then.
    pub gate: tokio::sync::Mutex<()>,
}

/// Members of the JSON objects replace those of the usual answers, and null removes one.
#[derive(Default)]
pub(crate) struct State {
    pub discovery: Value,
    pub device: Value,
    pub grant: Value,
    pub id_header: Value,
    pub id_claims: Value,
    pub access_claims: Value,
    /// Signs ID tokens with a key that is not in the set.
    pub is_forging: bool,
    pub are_keys_down: bool,
    /// Refuses a refresh that names a scope.
    pub refuses_scopes: bool,
    /// The status and the error code of the token endpoint. Without a code the answer is a page.
    pub failure: Option<(u16, &'static str)>,
    pub lifetime_s: i64,
    /// The requests to the token endpoint.
    pub requests: usize,
    /// Every code and token that was issued.
    pub secrets: Vec<String>,
    /// The refresh tokens that still work.
    pub live: HashSet<String>,
    /// The authorization requests, by code.
    codes: HashMap<String, Parameters>,
}

pub(crate) fn changed(mut usual: Value, changes: &Value) -> Value {
    let members = usual.as_object_mut().unwrap();
    members.extend(changes.as_object().cloned().unwrap_or_default());
    members.retain(|_, value| !value.is_null());
    usual
}

fn key(seed: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap()
}

pub(crate) fn key_set() -> Value {
    let x = URL_SAFE_NO_PAD.encode(key(KEY_SEED).public_key());
    json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": "one", "x": x}]})
}

pub(crate) fn signed(seed: u8, header: &Value, claims: Value) -> String {
    let header = changed(json!({"alg": "EdDSA", "kid": "one"}), header);
    let text = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    format!("{text}.{}", URL_SAFE_NO_PAD.encode(key(seed).sign(text.as_bytes())))
}

pub(crate) fn answer(status: u16, json: &Value) -> HttpResponse {
    HttpResponse::new(StatusCode::from_u16(status).unwrap(), "application/json", json.to_string())
}

fn error(status: u16, code: &str, request: &HttpRequest) -> HttpResponse {
    let echo = format!("{CLIENT_SECRET} {}", String::from_utf8_lossy(&request.body));
    match code {
        "" => HttpResponse::text(StatusCode::from_u16(status).unwrap(), echo),
        "echo" => answer(status, &json!({"error": echo})),
        code => answer(status, &json!({"error": code, "error_description": echo})),
    }
}

pub(crate) fn code_request() -> CodeRequest {
    CodeRequest {
        redirect_uri: "http://localhost/login/callback".to_owned(),
        state: "the state".to_owned(),
        nonce: "the nonce".to_owned(),
        // That of RFC 7636, appendix B.
        verifier: Secret::new("dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk".to_owned()),
    }
}

pub(crate) fn config(properties: &str) -> Result<OidcConfig, String> {
    let mut settings = Settings::new();
    settings.add_properties("client.properties", properties).unwrap();
    OidcConfig::from_properties(&settings).map(Option::unwrap).map_err(|error| error.to_string())
}

impl State {
    fn issue(&mut self, kind: &str) -> String {
        let secret = format!("{kind}-number-{}-", self.secrets.len());
        self.secrets.push(secret.clone());
        secret
    }
}

impl Provider {
    pub(crate) async fn start() -> Arc<Self> {
        let bound = net::bind("127.0.0.1:0").await.unwrap();
        let listener = Listener::new(bound, ConnectionLimits::NONE, LimitKeys::NONE);
        let provider = Arc::new(Self {
            issuer: format!("http://{}", listener.sockets().address()),
            state: Mutex::new(State { lifetime_s: 3600, ..State::default() }),
            gate: tokio::sync::Mutex::default(),
        });
        tokio::spawn(serve(listener, provider.clone(), ServerOptions::default(), Shutdown::new()));
        provider
    }

    pub(crate) fn properties(&self) -> String {
        let issuer = &self.issuer;
        format!("oidc.issuer={issuer}\noidc.client.id=ottla\noidc.client.secret={CLIENT_SECRET}\n")
    }

    pub(crate) fn client(&self) -> Arc<IdentityProvider> {
        Arc::new(IdentityProvider::new(config(&self.properties()).unwrap()))
    }

    /// Logs Alice in at this URL, and returns the parameters of the redirect.
    pub(crate) fn authorize(&self, url: &str) -> Vec<(String, String)> {
        let query = url.strip_prefix(&format!("{}/authorize?", self.issuer)).unwrap();
        let (query, mut state) = (Parameters::parse(query.as_bytes()), self.state.lock());
        assert_eq!(query.get("response_type"), Some("code"));
        assert_eq!(query.get("code_challenge_method"), Some("S256"));
        let code = state.issue("code");
        state.codes.insert(code.clone(), query.clone());
        let response =
            [("code", &*code), ("state", query.get("state").unwrap()), ("iss", &self.issuer)];
        response.map(|(key, value)| (key.to_owned(), value.to_owned())).to_vec()
    }

    /// The whole code flow.
    pub(crate) async fn log_in(&self) -> Result<PersonTokens, OidcError> {
        let (client, request) = (self.client(), code_request());
        let response = self.authorize(&client.authorization_url(&request).await?);
        client.redeem(&request, &response).await
    }

    #[track_caller]
    pub(crate) fn assert_no_secret_in(&self, text: &str) {
        let secrets = self.state.lock().secrets.clone();
        // The start of the client secret, long enough not to occur in a random ID.
        for secret in secrets.iter().map(String::as_str).chain(["hush-hush"]) {
            assert!(!text.contains(secret), "{secret} is in: {text}");
        }
    }

    fn description(&self) -> Value {
        let url = |path| format!("{}/{path}", self.issuer);
        json!({
            "issuer": self.issuer,
            "authorization_endpoint": url("authorize"),
            "token_endpoint": url("token"),
            "jwks_uri": url("keys"),
            "device_authorization_endpoint": url("device"),
            "revocation_endpoint": url("revoke"),
            "end_session_endpoint": url("leave"),
            "authorization_response_iss_parameter_supported": true,
        })
    }

    fn tokens(&self, state: &mut State, nonce: Option<&str>) -> Value {
        let (now_s, refresh) = (wall_time_ms() / 1000, state.issue("refresh"));
        let claims = json!({
            "iss": self.issuer, "sub": "id-1", "preferred_username": "alice", "aud": "brokers",
            "iat": now_s, "exp": now_s + state.lifetime_s, "jti": state.secrets.len(),
        });
        let access = signed(KEY_SEED, &Value::Null, changed(claims.clone(), &state.access_claims));
        let claims = changed(claims, &json!({"aud": "ottla", "nonce": nonce}));
        let seed = KEY_SEED + u8::from(state.is_forging);
        let id = signed(seed, &state.id_header, changed(claims, &state.id_claims));
        state.secrets.extend([access.clone(), id.clone()]);
        state.live.insert(refresh.clone());
        let grant = json!({
            "token_type": "bearer", "expires_in": state.lifetime_s,
            "access_token": access, "id_token": id, "refresh_token": refresh,
        });
        changed(grant, &state.grant)
    }

    fn grant(&self, state: &mut State, request: &HttpRequest) -> HttpResponse {
        let form = request.form();
        let value = |key| form.get(key).unwrap_or_default();
        state.requests += 1;
        if let Some((status, code)) = state.failure {
            return error(status, code, request);
        }
        if state.refuses_scopes && form.get("scope").is_some() {
            return error(400, "invalid_scope", request);
        }
        let challenge = URL_SAFE_NO_PAD.encode(digest(&SHA256, value("code_verifier").as_bytes()));
        let asked = state.codes.remove(value("code")).filter(|asked| {
            asked.get("code_challenge") == Some(challenge.as_str())
                && asked.get("redirect_uri") == form.get("redirect_uri")
        });
        let is_granted = match value("grant_type") {
            "authorization_code" => asked.is_some(),
            "refresh_token" => state.live.remove(value("refresh_token")),
            "urn:ietf:params:oauth:grant-type:device_code" => {
                state.secrets.iter().any(|code| code == value("device_code"))
            }
            _ => false,
        };
        match is_granted {
            true => answer(200, &self.tokens(state, asked.as_ref().and_then(|it| it.get("nonce")))),
            false => error(400, "invalid_grant", request),
        }
    }

    fn respond(&self, request: &HttpRequest) -> HttpResponse {
        let state = &mut *self.state.lock();
        let password = Secret::new("hush-hush%3A%2Bsecret".to_owned());
        let form = request.form();
        let named = (form.get("client_id"), form.get("client_secret"));
        let is_client = match state.discovery.get("token_endpoint_auth_methods_supported") {
            Some(_) => named == (Some("ottla"), Some(CLIENT_SECRET)),
            None if named != (None, None) => false,
            None => {
                request.credentials() == Some(Credentials::Basic { user: "ottla".into(), password })
            }
        };
        match request.path()[..] {
            [".well-known", "openid-configuration"] => {
                answer(200, &changed(self.description(), &state.discovery))
            }
            ["keys"] if state.are_keys_down => error(503, "", request),
            ["keys"] => answer(200, &key_set()),
            _ if !is_client => error(401, "invalid_client", request),
            ["token"] => self.grant(state, request),
            ["revoke"] => {
                state.live.remove(form.get("token").unwrap());
                HttpResponse::text(StatusCode::OK, "")
            }
            ["device"] => {
                let usual = json!({
                    "device_code": state.issue("device"), "user_code": "WDJB-MJHT", "interval": 1,
                    "verification_uri": format!("{}/confirm", self.issuer), "expires_in": 600,
                });
                answer(200, &changed(usual, &state.device))
            }
            _ => error(404, "", request),
        }
    }
}

impl Handler for Provider {
    fn handle(self: Arc<Self>, request: HttpRequest) -> BoxFuture<'static, HttpResponse> {
        Box::pin(async move {
            let response = self.respond(&request);
            if request.path() == ["token"] {
                drop(self.gate.lock().await);
            }
            response
        })
    }
}
