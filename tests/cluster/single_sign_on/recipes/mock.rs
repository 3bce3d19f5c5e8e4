//! A provider that behaves as a row of `providers.json` says. Each fact there has its source; the
//! descriptions in errors are ours. Unlike the real providers, it signs with Ed25519.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use ottla_common::clock::wall_time_ms;
use ottla_common::http::{Handler, HttpRequest, HttpResponse, ServerOptions, serve};
use ottla_common::net::{self, ConnectionLimits, LimitKeys, Listener};
use ottla_common::shutdown::Shutdown;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::single_sign_on::provider::{KEY_SEED, answer, changed, key_set, signed};

/// `ORIGIN` stands for the mock's address.
const TABLE: &str = include_str!("providers.json");

#[derive(Deserialize)]
pub(super) struct Facts {
    /// The heading of its recipe.
    pub section: String,
    /// Its address in the recipe.
    pub origin: String,
    issuer: String,
    keys_path: String,
    /// Those of the usual access token, which gives `user`.
    claims: Value,
    pub user: String,
    demands: Vec<Demand>,
    pub tokens: Vec<TokenCase>,
    pub errors: Vec<ErrorCase>,
}

/// A request gets this answer unless its parameter or header `name` contains `part`.
#[derive(Deserialize)]
struct Demand {
    /// `keys`, `device`, or a type of grant.
    request: String,
    name: String,
    part: String,
    status: u16,
    body: Value,
}

/// How a token differs from the usual one, and what a broker makes of it.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct TokenCase {
    header: Value,
    claims: Value,
    is_unverifiable: bool,
    /// The whole token.
    text: Option<String>,
    pub uses_fallback: bool,
    pub user: Option<String>,
    /// Parts of the reason in the audit log.
    pub refusal: Vec<String>,
}

/// An answer of the token endpoint, and what a client makes of it.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct ErrorCase {
    status: u16,
    body: Value,
    pub verdict: Verdict,
    pub says: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Verdict {
    Pending,
    Outage,
    Refusal,
}

pub(super) struct Mock {
    pub facts: Facts,
    pub origin: String,
    pub failure: Mutex<Option<ErrorCase>>,
}

impl Mock {
    /// `None` after the last row.
    pub(super) async fn start(row: usize) -> Option<Arc<Self>> {
        let bound = net::bind("127.0.0.1:0").await.unwrap();
        let listener = Listener::new(bound, ConnectionLimits::NONE, LimitKeys::NONE);
        let origin = format!("http://{}", listener.sockets().address());
        let table: Vec<Facts> = serde_json::from_str(&TABLE.replace("ORIGIN", &origin)).unwrap();
        let facts = table.into_iter().nth(row)?;
        let mock = Arc::new(Self { facts, origin, failure: Mutex::default() });
        tokio::spawn(serve(listener, mock.clone(), ServerOptions::default(), Shutdown::new()));
        Some(mock)
    }

    pub(super) fn token(&self, case: &TokenCase) -> String {
        let now_s = wall_time_ms() / 1000;
        let claims = json!({"iss": self.facts.issuer, "iat": now_s, "exp": now_s + 3600});
        let claims = changed(changed(claims, &self.facts.claims), &case.claims);
        let seed = KEY_SEED + u8::from(case.is_unverifiable);
        case.text.clone().unwrap_or_else(|| signed(seed, &case.header, claims))
    }

    fn grant(&self, lifetime_s: u32) -> Value {
        let id = TokenCase { claims: json!({"aud": "CLIENT_ID"}), ..TokenCase::default() };
        json!({
            "token_type": "Bearer", "expires_in": lifetime_s, "refresh_token": "hush-hush",
            "access_token": self.token(&TokenCase::default()), "id_token": self.token(&id),
        })
    }

    fn respond(&self, request: &HttpRequest) -> HttpResponse {
        let Facts { issuer, keys_path, demands, .. } = &self.facts;
        let form = request.form();
        let path = format!("/{}", request.path().join("/"));
        let url = |path: &str| format!("{}{path}", self.origin);
        let kind = if path == *keys_path { "keys" } else { &path[1..] };
        let kind = form.get("grant_type").unwrap_or(kind);
        for Demand { name, part, status, body, .. } in
            demands.iter().filter(|demand| demand.request == kind)
        {
            if !form.get(name).or(request.header(name)).is_some_and(|value| value.contains(part)) {
                return answer(*status, body);
            }
        }
        if let Some(failure) = self.failure.lock().as_ref().filter(|_| path == "/token") {
            return answer(failure.status, &failure.body);
        }
        let discovery =
            format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
        let body = match kind {
            "keys" => key_set(),
            "device" => json!({
                "device_code": "hush-code", "user_code": "WDJB", "expires_in": 900,
                "verification_uri": url("/confirm"),
            }),
            // So that a refresh is due soon.
            "urn:ietf:params:oauth:grant-type:device_code" => self.grant(1),
            "refresh_token" | "client_credentials" => self.grant(3600),
            _ if url(&path) == discovery => json!({
                "issuer": issuer, "jwks_uri": url(keys_path), "token_endpoint": url("/token"),
                "authorization_endpoint": url("/authorize"),
                "device_authorization_endpoint": url("/device"),
            }),
            _ => return answer(404, &Value::Null),
        };
        answer(200, &body)
    }
}

impl Handler for Mock {
    fn handle(self: Arc<Self>, request: HttpRequest) -> BoxFuture<'static, HttpResponse> {
        Box::pin(std::future::ready(self.respond(&request)))
    }
}
