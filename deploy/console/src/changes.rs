//! Everything that the console can change, each at `/change/KIND`.
//!
//! A change is one function. It declares the fields of its form, checks their values, and returns a
//! [`Plan`]: the effects, the same change as a command, and a future that makes it. The page shows
//! the plan while the visitor types; only a POST with `apply` awaits the future.

mod access;
mod connectors;
mod empty_topic;
mod form;
mod groups;
mod produce;
mod schemas;
mod topics;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use maud::{Html, html};
use ottla_common::http::Method;

use crate::failure::{Failure, FailureKind, Outcome};
use crate::limits::PAGE_ROWS;
use crate::links;
use crate::text::count_of;
use crate::ui::frame::Page;
use crate::ui::listing::{table, words};
use crate::ui::{self, Tone};
use crate::visit::Visit;
use form::{Form, Plan};

pub(crate) enum Step {
    /// The form, and whether an attempt to apply it has failed.
    Form(Page, bool),
    /// The change is made; the URL of the next page.
    Done(String),
}

fn plan<'a>(visit: &'a Visit, kind: &str, form: &'a mut Form) -> BoxFuture<'a, Outcome<Plan>> {
    match kind {
        "create-topic" => topics::create(visit, form).boxed(),
        "delete-topic" => topics::delete(visit, form).boxed(),
        "empty-topic" => empty_topic::empty(visit, form).boxed(),
        "add-partitions" => topics::add_partitions(visit, form).boxed(),
        "elect-leaders" => topics::elect_leaders(visit, form).boxed(),
        "restore-topic" => topics::restore(visit, form).boxed(),
        "purge-topic" => topics::purge(visit, form).boxed(),
        "set-config" => topics::set_config(visit, form).boxed(),
        "produce" => produce::produce(visit, form).boxed(),
        "resend" => produce::resend(visit, form).boxed(),
        "reset-offsets" => groups::reset_offsets(visit, form).boxed(),
        "delete-group" => groups::delete(visit, form).boxed(),
        "abort-transaction" => groups::abort_transaction(visit, form).boxed(),
        "register-schema" => schemas::register(visit, form).boxed(),
        "set-compatibility" => schemas::set_compatibility(visit, form).boxed(),
        "delete-subject" => schemas::delete(visit, form).boxed(),
        "create-connector" => connectors::create(visit, form).boxed(),
        "edit-connector" => connectors::edit(visit, form).boxed(),
        "pause-connector" => connectors::pause(visit, form).boxed(),
        "resume-connector" => connectors::resume(visit, form).boxed(),
        "restart-connector" => connectors::restart(visit, form).boxed(),
        "delete-connector" => connectors::delete(visit, form).boxed(),
        "set-user" => access::set_user(visit, form).boxed(),
        "delete-user" => access::delete_user(visit, form).boxed(),
        "add-acl" => access::add_acl(visit, form).boxed(),
        "remove-acl" => access::remove_acl(visit, form).boxed(),
        "set-quota" => access::set_quota(visit, form).boxed(),
        _ => std::future::ready(Err(Failure::not_found("the console has no such change"))).boxed(),
    }
}

/// The caller has checked the token and the origin of a POST.
pub(crate) async fn step(visit: &Visit, kind: &str) -> Outcome<Step> {
    if !visit.options.allows_changes {
        let reason = "this console is read-only; start it with --allow-changes to change anything";
        return Err(Failure::new(FailureKind::Denied, reason));
    }
    let posted = (visit.request.method == Method::POST).then(|| visit.request.form());
    let is_applied = posted.as_ref().is_some_and(|posted| posted.get("apply").is_some());
    let mut form = Form::new(posted.unwrap_or_else(|| visit.request.query.clone()));
    let plan = match plan(visit, kind, &mut form).await {
        Err(failure) if form.title.is_empty() => return Err(failure),
        plan => plan,
    };
    let preview = preview(plan.as_ref());
    let mut refusal = None;
    if is_applied {
        match apply(visit, &form, plan).await {
            Ok(next) => return Ok(Step::Done(next)),
            Err(failure) => refusal = Some(failure),
        }
    }
    let body = html! {
        form #change method="post" action=(visit.request.target) {
            input type="hidden" name="token" value=(visit.token);
            div.card {
                (ui::joined(&form.fields))
                @if let Some(failure) = &refusal {
                    div role="alert" { (ui::note(Tone::Bad, &failure.message)) }
                }
                div.actions {
                    @let class = if form.is_dangerous { "button danger" } else { "button primary" };
                    button class=(class) name="apply" value="true" { (form.verb) }
                    noscript { button.button formnovalidate { "Preview" } }
                    a.button href=(form.back) { "Cancel" }
                }
            }
            div #preview { (preview) }
        }
    };
    let page = Page { within: form.back.clone(), is_still: true, ..Page::new(&form.title, body) };
    Ok(Step::Form(page, refusal.is_some()))
}

async fn apply(visit: &Visit, form: &Form, plan: Outcome<Plan>) -> Outcome<String> {
    let plan = plan?;
    form.check_confirmation()?;
    // A task, so that closing the page does not stop a change halfway.
    let done = ottla_common::tasks::spawn(plan.run).await;
    let done = done.map_err(|error| Failure::unavailable(&error.to_string()))?;
    let user = visit.viewer.login.as_ref().map_or("", |login| &login.user);
    // A change that fails may have been made in part.
    let done = done.inspect_err(|failure| {
        let (change, reason) = (ui::message(&form.title), ui::message(&failure.message));
        tracing::warn!(user, peer = %visit.request.peer, change, reason, "a change failed");
    })?;
    tracing::info!(user, peer = %visit.request.peer, "{}", ui::message(&done.message));
    visit.viewer.refresh().await;
    let number = visit.viewer.add_notice(done.message).to_string();
    Ok(links::with(&done.next, &[("done", &number)]))
}

fn preview(plan: Result<&Plan, &Failure>) -> Html {
    let plan = match plan {
        Ok(plan) => plan,
        Err(failure) => {
            let is_incomplete = failure.kind == FailureKind::Incomplete;
            let tone = if is_incomplete { Tone::Neutral } else { Tone::Warning };
            return ui::section("What changes", html! {}, ui::note(tone, &failure.message));
        }
    };
    let cell = |text: &str| if text.is_empty() { ui::unknown() } else { ui::name(text) };
    let rows = html! {
        @for [what, before, after] in plan.effects.iter().take(PAGE_ROWS) {
            tr { td { (cell(what)) } td.faint { (cell(before)) } td.name { (cell(after)) } }
        }
        @if plan.effects.len() > PAGE_ROWS {
            tr {
                td.faint colspan="3" { "And " (count_of(plan.effects.len() - PAGE_ROWS, "other")) }
            }
        }
    };
    let effects = html! {
        (table("What changes", &[words("What"), words("Before"), words("After")], rows))
        @if let Some(warning) = &plan.warning { (ui::note(Tone::Warning, warning)) }
    };
    html! {
        (ui::section("What changes", html! {}, effects))
        (ui::section("The same in a terminal", html! {}, ui::command(&plan.command)))
    }
}
