//! The pages of single sign-on: the login page, the way to the identity provider, and the way back.
//! The router opens a session with the tokens that result. They never leave the server.

mod attempts;

use std::sync::Arc;

use maud::{Html, html};
use ottla_common::clock::{monotonic_ms, wall_time_ms};
use ottla_common::http::{HttpRequest, HttpResponse, StatusCode};
use ottla_common::jwt;
use ottla_common::kafka_client::SaslLogin;
use ottla_common::oidc::{IdentityProvider, OidcError, SignOn};
use ottla_common::scram::random_nonce;
use ottla_common::tasks;
use ottla_common::text::printable;

use crate::failure::{Failure, FailureKind, Outcome};
use crate::limits::SIGN_ON_MS;
use crate::links;
use crate::prefix::Prefix;
use crate::ui::{self, Tone, frame};
use attempts::Attempts;

const HTML: &str = "text/html; charset=utf-8";
const TOKEN_REFUSED: &str = "the identity provider has signed you in, but the brokers refuse its \
    access token; their log names the reason";

pub(crate) struct SignOnPages {
    provider: Arc<IdentityProvider>,
    attempts: Attempts,
    cookie: String,
}

impl From<OidcError> for Failure {
    fn from(error: OidcError) -> Self {
        let is_outage = matches!(error, OidcError::Unavailable(_));
        let kind = if is_outage { FailureKind::Unavailable } else { FailureKind::Denied };
        Self::new(kind, &error.to_string())
    }
}

impl SignOnPages {
    pub(crate) fn new(provider: Arc<IdentityProvider>, port: u16, key: Vec<u8>) -> Self {
        Self { provider, attempts: Attempts::new(key), cookie: format!("ottla-login-{port}") }
    }

    /// `/login`.
    pub(crate) fn offer(&self, request: &HttpRequest) -> HttpResponse {
        let has_left = request.query.flag("left");
        let notes = html! {
            @if has_left {
                p {
                    "You have signed out of the console. "
                    @if let Some(url) = self.provider.logout_url() {
                        a href=(url) { "Sign out of the identity provider too" }
                    }
                }
            }
        };
        self.login_page(StatusCode::OK, request.query.get("next").unwrap_or_default(), notes)
    }

    /// `/login/start`: sends the browser to the provider.
    pub(crate) async fn start(&self, request: &HttpRequest) -> HttpResponse {
        let next = links::own(request.query.get("next").unwrap_or_default());
        let started = async {
            let random =
                random_nonce().map_err(|error| Failure::unavailable(&error.to_string()))?;
            let cookie = attempts::cookie(&random, next, monotonic_ms());
            let code_request = self.attempts.request(&cookie, redirect_uri(request));
            Outcome::Ok((self.provider.authorization_url(&code_request).await?, cookie))
        };
        match started.await {
            Ok((url, cookie)) => HttpResponse::text(StatusCode::SEE_OTHER, "")
                .with_header("location", &url)
                .with_header("set-cookie", &self.set_cookie(request, &cookie, SIGN_ON_MS / 1000)),
            Err(failure) => self.failed(request, next, &failure),
        }
    }

    /// `/login/callback`: exchanges the provider's code for the person's login.
    pub(crate) async fn redeem(&self, request: &HttpRequest) -> Outcome<SaslLogin> {
        let (cookie, response) = (request.cookie(&self.cookie), request.query.pairs());
        let attempt = cookie.map(|it| (it, self.attempts.request(it, redirect_uri(request))));
        let refused = |reason| Failure::new(FailureKind::Denied, reason);
        let Some((cookie, code_request)) = attempt.filter(|it| it.1.is_answered_by(response))
        else {
            return Err(refused(
                "this is not the latest sign-in that this browser began; try again",
            ));
        };
        if !self.attempts.spend(cookie, &code_request, monotonic_ms()) {
            return Err(refused("this sign-in has expired, or was used before; try again"));
        }
        let is_exchanged = response.iter().all(|(name, _)| name != "error");
        let tokens = self.provider.redeem(&code_request, response).await;
        let tokens = tokens
            .map_err(|error| if is_exchanged { without_quote(error) } else { error.into() })?;
        let name = printable(&tokens.name).into_owned();
        Ok(SaslLogin::of_person(SignOn::in_memory(Arc::clone(&self.provider), tokens), name))
    }

    /// Answers `/login/callback`. A success has the cookie of the new session.
    pub(crate) fn finish(&self, request: &HttpRequest, opened: Outcome<String>) -> HttpResponse {
        let next = attempts::return_path(request.cookie(&self.cookie).unwrap_or_default());
        let session_cookie = match opened {
            Ok(cookie) => cookie,
            Err(failure) => return self.failed(request, &next, &failure),
        };
        // A redirect would still count as coming from the provider's site, and the browser would
        // leave out the session's cookie.
        let prefix = Prefix::of(request).unwrap_or_default();
        let body = html! { h1 { "Signed in" } a.button.primary href=(next) { "Continue" } };
        card(StatusCode::OK, "Signed in", body)
            .with_header("refresh", &format!("0; url={}{next}", prefix.as_str()))
            .with_header("set-cookie", &session_cookie)
            .with_header("set-cookie", &self.set_cookie(request, "", 0))
    }

    fn failed(&self, request: &HttpRequest, next: &str, failure: &Failure) -> HttpResponse {
        tracing::warn!(peer = %request.peer, reason = failure.message, "a sign-in failed");
        let status = match failure.kind {
            FailureKind::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::FORBIDDEN,
        };
        let notes = html! { div role="alert" { (ui::note(Tone::Bad, &failure.message)) } };
        self.login_page(status, next, notes)
    }

    fn login_page(&self, status: StatusCode, next: &str, notes: Html) -> HttpResponse {
        let issuer = self.provider.issuer();
        let body = html! {
            h1 { "Sign in" }
            p.faint { "With your account at " (issuer.split('/').nth(2).unwrap_or(issuer)) "." }
            (notes)
            // A link, since the content security policy lets no form lead to another site.
            a.button.primary href=(links::with("/login/start", &[("next", next)])) { "Sign in" }
        };
        card(status, "Sign in", body)
    }

    /// `Lax`, because it must come along when the provider sends the browser back.
    fn set_cookie(&self, request: &HttpRequest, value: &str, age_s: u64) -> String {
        let secure = if is_https(request) { "; Secure" } else { "" };
        format!("{}={value}; Path=/; Max-Age={age_s}; HttpOnly; SameSite=Lax{secure}", self.cookie)
    }
}

/// Leaves the provider's text to the log. It may repeat the code, which the visitor has chosen, and
/// what is hidden in it would then confirm guesses at the client's secret.
fn without_quote(error: OidcError) -> Failure {
    let (kind, cause) = match &error {
        OidcError::Refused(quoted) => {
            (FailureKind::Denied, error.to_string().replace(&quoted.to_string(), quoted.code))
        }
        OidcError::Unavailable(_) => {
            (FailureKind::Unavailable, "the identity provider is unavailable".to_owned())
        }
        _ => return error.into(),
    };
    tracing::warn!("cannot exchange the code of a sign-in: {error}");
    Failure::new(kind, &format!("{cause}; the console's log has the details"))
}

/// The message in case that the brokers refuse this login. People cannot look at their token here.
pub(crate) async fn token_refusal(login: &SaslLogin) -> String {
    if let Some(sign_on) = login.sign_on()
        && let Ok(token) = sign_on.access_token().await
    {
        return format!(
            "{TOKEN_REFUSED}. Note that {}",
            jwt::summary(token.expose(), wall_time_ms())
        );
    }
    TOKEN_REFUSED.to_owned()
}

/// Withdraws the tokens of a session that its user has ended, without delaying the page.
pub(crate) fn revoke(sign_on: Arc<SignOn>) {
    tasks::spawn(async move {
        if let Ok(Some(tokens)) = sign_on.log_out().await
            && let Err(error) = sign_on.revoke(&tokens).await
        {
            tracing::warn!("cannot revoke the refresh token of an ended session: {error}");
        }
    });
}

/// Whether the browser uses TLS, which a proxy in front may have ended.
pub(crate) fn is_https(request: &HttpRequest) -> bool {
    let scheme = request.header("x-forwarded-proto").and_then(|list| list.split(',').next());
    request.is_tls || scheme.is_some_and(|scheme| scheme.trim().eq_ignore_ascii_case("https"))
}

/// The server has checked the host, and the provider accepts only addresses that it knows.
fn redirect_uri(request: &HttpRequest) -> String {
    let scheme = if is_https(request) { "https" } else { "http" };
    let host = request.header("host").unwrap_or_default();
    let prefix = Prefix::of(request).unwrap_or_default();
    format!("{scheme}://{host}{}/login/callback", prefix.as_str())
}

fn card(status: StatusCode, title: &str, content: Html) -> HttpResponse {
    let body = html! { main.login { div.brand { (frame::brand()) } div.card { (content) } } };
    HttpResponse::new(status, HTML, frame::document(title, body).into_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_visitor_does_not_learn_what_was_hidden_in_the_echo_of_a_code() {
        let shown = |echo: &str| without_quote(OidcError::Unavailable(echo.to_owned())).message;
        assert_eq!(shown("[hidden]"), shown("a wrong guess"));
    }
}
