//! Answers requests: checks who asks and from where, then hands over to a page, a change or a
//! stream. The HTTP server has already refused foreign hosts and origins.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use maud::{Html, html};
use ottla_common::config::Secret;
use ottla_common::coordination::protocol::DigestCredential;
use ottla_common::http::{Handler, HttpRequest, HttpResponse, Method, Parameters, StatusCode};
use ottla_common::kafka_client::SaslLogin;
use ottla_common::mac::{hmac_sha256, secrets_equal};
use ottla_protocol::error_code::ErrorCode;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use crate::changes::{self, Step};
use crate::failure::{Failure, FailureKind, Outcome};
use crate::limits::{LOGINS_MAX, RECORD_READS_MAX, STREAMS_MAX};
use crate::links::{self, name_in};
use crate::options::ConsoleOptions;
use crate::pages;
use crate::prefix::Prefix;
use crate::records::{export, histogram, stream};
use crate::sessions::{Session, Sessions};
use crate::sign_on::{self, SignOnPages};
use crate::ui::frame::{self, Page};
use crate::ui::{self, Tone, assets};
use crate::viewer::Viewer;
use crate::visit::{Permits, Visit};

const POLICY: &str =
    "default-src 'self'; frame-ancestors 'none'; base-uri 'none'; form-action 'self'";
const HTML: &str = "text/html; charset=utf-8";

pub(crate) struct Router {
    options: Arc<ConsoleOptions>,
    poll_runtime: Handle,
    /// `None` if people log in.
    shared: Option<Arc<Viewer>>,
    sessions: Sessions,
    /// `None` unless people log in at an identity provider.
    sign_on: Option<SignOnPages>,
    permits: Arc<Permits>,
    logins: Semaphore,
    /// Cookies ignore ports, so the name has the port: two consoles on one host keep theirs apart.
    cookie: String,
    token_key: Vec<u8>,
}

impl Handler for Router {
    fn handle(self: Arc<Self>, mut request: HttpRequest) -> BoxFuture<'static, HttpResponse> {
        Box::pin(async move {
            let prefix = match Prefix::of(&request) {
                Ok(prefix) => prefix,
                Err(reason) => return self.refuse(StatusCode::BAD_REQUEST, reason),
            };
            prefix.strip(&mut request);
            secured(prefix.add_to_response(self.answer(request).await).await)
        })
    }

    fn refuse(&self, status: StatusCode, reason: &str) -> HttpResponse {
        let advice = match status {
            StatusCode::FORBIDDEN => "\n\"ottla console --host NAME\" adds a name for the console.",
            _ => "",
        };
        secured(HttpResponse::text(status, format!("{reason}{advice}\n")))
    }
}

fn secured(response: HttpResponse) -> HttpResponse {
    let response = match response.headers.contains_key("cache-control") {
        true => response,
        false => response.with_header("cache-control", "no-store"),
    };
    // With `no-referrer`, browsers would send our own forms with the origin `null`.
    response
        .with_header("content-security-policy", POLICY)
        .with_header("referrer-policy", "same-origin")
        .with_header("cross-origin-resource-policy", "same-origin")
}

fn redirect(target: &str) -> HttpResponse {
    HttpResponse::text(StatusCode::SEE_OTHER, "").with_header("location", links::own(target))
}

fn markup(status: StatusCode, markup: Html) -> HttpResponse {
    HttpResponse::new(status, HTML, markup.into_string())
}

/// A page that says that something else is unavailable is itself a success, and keeps refreshing.
fn page(visit: &Visit, page: Outcome<Page>) -> HttpResponse {
    let failure = match page {
        Ok(page) => return markup(StatusCode::OK, frame::render(visit, &page)),
        Err(failure) => failure,
    };
    let status = match failure.kind {
        FailureKind::NotFound => StatusCode::NOT_FOUND,
        FailureKind::Denied => StatusCode::FORBIDDEN,
        FailureKind::Invalid | FailureKind::Incomplete => StatusCode::BAD_REQUEST,
        FailureKind::Unavailable => StatusCode::OK,
    };
    let section = frame::SECTIONS.iter().rfind(|section| visit.path().starts_with(section.href));
    let title =
        section.filter(|it| it.href != "/" || visit.path() == "/").map_or("Console", |it| it.label);
    // Only pages are tried again: not a change, and not a download.
    let is_page = visit.request.method == Method::GET && !visit.path().ends_with("/export");
    let retries = status == StatusCode::OK && is_page;
    let body = html! { div data-retry[retries] { (ui::failure(&failure)) } };
    markup(status, frame::render(visit, &Page { is_still: true, ..Page::new(title, body) }))
}

impl Router {
    pub(crate) fn new(
        options: ConsoleOptions,
        poll_runtime: Handle,
        port: u16,
        token_key: Vec<u8>,
    ) -> Self {
        let options = Arc::new(options);
        let shared = (!options.requires_login).then(|| Viewer::new(&options, &poll_runtime, None));
        if let Some(viewer) = shared.as_ref().filter(|_| options.polls_always) {
            viewer.note_visit();
        }
        let streams = Arc::new(Semaphore::new(STREAMS_MAX));
        let sign_on = options.identity_provider.clone().map(|provider| {
            SignOnPages::new(provider, port, hmac_sha256(&token_key, &[b"sign on"]).to_vec())
        });
        Self {
            options,
            sign_on,
            poll_runtime,
            shared,
            sessions: Sessions::default(),
            permits: Arc::new(Permits { streams, record_reads: Semaphore::new(RECORD_READS_MAX) }),
            logins: Semaphore::new(LOGINS_MAX),
            cookie: format!("ottla-session-{port}"),
            token_key,
        }
    }

    /// Other sites cannot read our pages, so they cannot learn it.
    fn token(&self, session: Option<&Session>) -> String {
        let mac = hmac_sha256(&self.token_key, &[session.map_or("", |it| &it.id).as_bytes()]);
        mac.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    async fn answer(&self, request: HttpRequest) -> HttpResponse {
        let is_post = request.method == Method::POST;
        if !is_post && request.method != Method::GET && request.method != Method::HEAD {
            let response = HttpResponse::text(StatusCode::METHOD_NOT_ALLOWED, "use GET or POST\n");
            return response.with_header("allow", "GET, HEAD, POST");
        }
        // Another site may link to a page, but not make the browser load one in the background.
        let is_foreign =
            matches!(request.header("sec-fetch-site"), Some("cross-site" | "same-site"));
        if is_foreign && request.header("sec-fetch-dest") != Some("document") {
            return HttpResponse::text(StatusCode::FORBIDDEN, "other sites may only link here\n");
        }
        match request.path()[..] {
            ["assets", name] if !is_post => {
                return assets::response(name)
                    .unwrap_or(HttpResponse::text(StatusCode::NOT_FOUND, ""));
            }
            ["health"] if !is_post => return HttpResponse::text(StatusCode::OK, "ok\n"),
            _ => {}
        }
        let is_login = self.shared.is_none() && request.path() == ["login"];
        let session = request.cookie(&self.cookie).and_then(|id| self.sessions.find(id));
        if let Some(pages) = &self.sign_on
            && let ["login", step @ ..] = request.path().as_slice()
        {
            return self.sign_on(pages, &request, step, session.is_some()).await;
        }
        if let Some(session) = session.as_ref().filter(|_| request.path() != ["logout"]) {
            session.viewer.confirm_login().await;
        }
        let session = session.filter(|session| !session.has_ended());
        let viewer = self.shared.clone().or(session.as_ref().map(|it| Arc::clone(&it.viewer)));
        let token = self.token(session.as_deref().filter(|_| !is_login));
        if viewer.is_none() && !is_login {
            let next = if is_post { "" } else { &request.target };
            return redirect(&links::with("/login", &[("next", next)]));
        }
        let form = if is_post { request.form() } else { Parameters::default() };
        let has_token =
            secrets_equal(form.get("token").unwrap_or_default().as_bytes(), token.as_bytes());
        if is_post && !(has_token && request.header("origin").is_some()) {
            let reason = "nothing was changed: the form is outdated or not ours; reload its page\n";
            return HttpResponse::text(StatusCode::FORBIDDEN, reason);
        }
        let Some(viewer) = viewer.filter(|_| !is_login) else {
            return self.log_in(&request, &form, &token).await;
        };
        if is_post
            && let Some(session) = &session
            && let Some(done) = self.manage(&request, &form, session)
        {
            return done;
        }
        let observed = viewer.observe().await;
        let (options, permits) = (Arc::clone(&self.options), Arc::clone(&self.permits));
        route(Visit { request, options, permits, viewer, session, token, observed }).await
    }

    /// The forms that change the session itself.
    fn manage(
        &self,
        request: &HttpRequest,
        form: &Parameters,
        session: &Session,
    ) -> Option<HttpResponse> {
        let value = |key| form.get(key).unwrap_or_default();
        match request.path()[..] {
            ["logout"] => {
                self.sessions.close(session);
                let mut next = "/login";
                if let Some(sign_on) = session.viewer.sign_on() {
                    sign_on::revoke(Arc::clone(sign_on));
                    next = "/login?left=true";
                }
                let cookie = self.set_cookie(request, "; Max-Age=0");
                Some(redirect(next).with_header("set-cookie", &cookie))
            }
            ["coordinators", "login"] => {
                let digest =
                    DigestCredential(format!("{}:{}", value("user").trim(), value("password")));
                *session.coordinator_login.lock() = Some(digest);
                Some(redirect(value("next")))
            }
            _ => None,
        }
    }

    fn set_cookie(&self, request: &HttpRequest, value: &str) -> String {
        // A proxy in front may have ended the TLS connection.
        let is_secure = sign_on::is_https(request)
            || request.header("origin").is_some_and(|it| it.starts_with("https:"));
        let secure = if is_secure { "; Secure" } else { "" };
        format!("{}={value}; Path=/; HttpOnly; SameSite=Strict{secure}", self.cookie)
    }

    async fn open_session(&self, user: &str, password: &str) -> Outcome<Arc<Session>> {
        let template = self.options.cluster.client.security.sasl.clone();
        let template = template
            .ok_or_else(|| Failure::unavailable("the cluster does not use authentication"))?;
        let login = SaslLogin {
            user: user.to_owned(),
            password: Secret::new(password.to_owned()),
            ..template
        };
        let _permit = self.logins.acquire().await;
        self.admit(login, "the name or the password is wrong").await
    }

    /// Opens a session if the cluster accepts the login, and fails with `refusal` if it does not.
    async fn admit(&self, login: SaslLogin, refusal: &str) -> Outcome<Arc<Session>> {
        let viewer = Viewer::new(&self.options, &self.poll_runtime, Some(login));
        match viewer.admin().await {
            Ok(_) => self.sessions.open(viewer),
            Err(error) if error.code() == Some(ErrorCode::SaslAuthenticationFailed) => {
                Err(Failure::new(FailureKind::Denied, refusal))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Everything below `/login`, which then takes no password.
    async fn sign_on(
        &self,
        pages: &SignOnPages,
        request: &HttpRequest,
        step: &[&str],
        has_session: bool,
    ) -> HttpResponse {
        match step {
            _ if request.method != Method::GET => {
                HttpResponse::text(StatusCode::METHOD_NOT_ALLOWED, "use GET\n")
                    .with_header("allow", "GET")
            }
            // A link from another site has come without the session's cookie.
            ["start"] if has_session => redirect(request.query.get("next").unwrap_or_default()),
            ["start"] => pages.start(request).await,
            ["callback"] => {
                let opened = async {
                    let _permit = self.logins.acquire().await;
                    let login = pages.redeem(request).await?;
                    let subject = login.sign_on().and_then(|it| it.subject()).unwrap_or_default();
                    let (user, peer) = (login.user.clone(), request.peer);
                    let refusal = sign_on::token_refusal(&login).await;
                    let session = self.admit(login, &refusal).await?;
                    tracing::info!(user, subject, %peer, "signed in");
                    Outcome::Ok(self.set_cookie(request, &session.id))
                };
                pages.finish(request, opened.await)
            }
            _ => pages.offer(request),
        }
    }

    async fn log_in(&self, request: &HttpRequest, form: &Parameters, token: &str) -> HttpResponse {
        let (user, mut refusal) = (form.get("user").unwrap_or_default().trim(), None);
        if request.method == Method::POST {
            match self.open_session(user, form.get("password").unwrap_or_default()).await {
                Ok(session) => {
                    let response = redirect(request.query.get("next").unwrap_or_default());
                    return response
                        .with_header("set-cookie", &self.set_cookie(request, &session.id));
                }
                Err(Failure { message, .. }) => {
                    let (user, peer) = (ui::message(user), request.peer);
                    tracing::warn!(user, %peer, reason = message, "a sign-in failed");
                    refusal = Some(message);
                }
            }
        }
        let cluster = self.options.bootstrap_servers.first().map_or("", String::as_str);
        let body = html! {
            main.login {
                div.brand { (frame::brand()) }
                form.card method="post" action=(request.target) {
                    h1 { "Sign in" }
                    p.faint { "Use your credentials for the cluster at " (ui::name(cluster)) "." }
                    @if let Some(refusal) = &refusal {
                        div role="alert" { (ui::note(Tone::Bad, refusal)) }
                    }
                    input type="hidden" name="token" value=(token);
                    label.field {
                        span { "User" }
                        input name="user" value=(user) required autofocus autocomplete="username"
                            autocapitalize="none";
                    }
                    label.field {
                        span { "Password" }
                        input type="password" name="password" required
                            autocomplete="current-password";
                    }
                    button.button.primary { "Sign in" }
                }
            }
        };
        let status = if refusal.is_some() { StatusCode::FORBIDDEN } else { StatusCode::OK };
        markup(status, frame::document("Sign in", body))
    }
}

async fn route(mut visit: Visit) -> HttpResponse {
    let segments = visit.request.segments.clone();
    let path: Vec<&str> = segments.iter().map(String::as_str).collect();
    let is_new = match path[..] {
        ["topics", name, ..] => visit.snapshot().topic(name_in(name)).is_none(),
        ["groups", id, ..] => visit.snapshot().group(name_in(id)).is_none(),
        _ => false,
    };
    // It may have been created since the last snapshot.
    if is_new && visit.observed.outage.is_none() {
        visit.observed = visit.viewer.refresh().await;
    }
    match path[..] {
        ["change", kind] => match changes::step(&visit, kind).await {
            Ok(Step::Done(next)) => redirect(&next),
            Ok(Step::Form(form, true)) => {
                markup(StatusCode::UNPROCESSABLE_ENTITY, frame::render(&visit, &form))
            }
            Ok(Step::Form(form, false)) => page(&visit, Ok(form)),
            Err(failure) => page(&visit, Err(failure)),
        },
        _ if visit.request.method == Method::POST => {
            HttpResponse::text(StatusCode::METHOD_NOT_ALLOWED, "use GET\n")
                .with_header("allow", "GET, HEAD")
        }
        ["goto", "results"] => markup(StatusCode::OK, pages::goto_results(&visit)),
        // The page is whole without it, and says itself why records cannot be read.
        ["topics", name, "histogram"] => markup(
            StatusCode::OK,
            histogram::render(&visit, name_in(name)).await.unwrap_or_default(),
        ),
        ["topics", name, "stream"] => stream::respond(visit, name_in(name).to_owned()),
        ["topics", name, "export"] => {
            match export::respond(visit, name_in(name).to_owned()).await {
                Ok(response) => response,
                Err(failed) => no_download(&failed.0, failed.1),
            }
        }
        ["topics", name, partition, offset, part @ ("key" | "value")] => {
            let download = pages::download(&visit, name_in(name), [partition, offset, part]).await;
            download.unwrap_or_else(|failure| no_download(&visit, failure))
        }
        _ => {
            let rendered = pages::render(&visit, &path).await;
            page(&visit, rendered)
        }
    }
}

/// Never a success, so that no script saves the page as the data.
fn no_download(visit: &Visit, failure: Failure) -> HttpResponse {
    let mut response = page(visit, Err(failure));
    if response.status == StatusCode::OK {
        response.status = StatusCode::SERVICE_UNAVAILABLE;
    }
    response
}
