//! What surrounds every page: the sidebar, the bar with the cluster's health, and the title.

use maud::{DOCTYPE, Html, html};
use ottla_common::clock::wall_time_ms;

use super::icons::Icon;
use super::{Tone, assets};
use crate::text::{compact, count_of, duration, shortened};
use crate::visit::Visit;

/// An entry of the sidebar.
#[derive(Clone, Copy)]
pub(crate) struct Section {
    pub label: &'static str,
    pub href: &'static str,
    pub icon: Icon,
    /// The heading that begins above it.
    heading: &'static str,
}

const fn section(label: &'static str, href: &'static str, icon: Icon) -> Section {
    Section { label, href, icon, heading: "" }
}

pub(crate) const SECTIONS: [Section; 14] = [
    section("Overview", "/", Icon::Overview),
    section("Topics", "/topics", Icon::Topic),
    section("Groups", "/groups", Icon::Group),
    section("Schemas", "/schemas", Icon::Schema),
    section("Connectors", "/connectors", Icon::Connector),
    section("Transactions", "/transactions", Icon::Transaction),
    Section { heading: "Cluster", ..section("Brokers", "/brokers", Icon::Broker) },
    section("Coordinators", "/coordinators", Icon::Coordinator),
    section("Mirrors", "/mirrors", Icon::Mirror),
    section("Deleted topics", "/deleted-topics", Icon::Trash),
    Section { heading: "Access", ..section("Users", "/users", Icon::User) },
    section("Roles", "/roles", Icon::Group),
    section("ACLs", "/acls", Icon::Shield),
    section("Quotas", "/quotas", Icon::Gauge),
];

/// The sections that this cluster has a use for.
pub(crate) fn sections(visit: &Visit) -> impl Iterator<Item = Section> {
    let has_mirrors = !visit.snapshot().mirrors.is_empty();
    let has_connect = visit.options.connect.is_some();
    SECTIONS.into_iter().filter(move |section| match section.href {
        "/mirrors" => has_mirrors,
        "/connectors" => has_connect,
        _ => true,
    })
}

const KEYS: [(&str, &str); 7] = [
    ("Ctrl K", "Go to a topic, group or page"),
    ("/", "Filter or search"),
    ("j  k", "Next and previous row"),
    ("Enter", "Open the row"),
    ("↑  ↓", "Earlier searches, in the search box"),
    ("Esc", "Close"),
    ("?", "Show these keys"),
];

#[derive(Default)]
pub(crate) struct Page {
    pub title: String,
    /// A URL within the section that the page belongs to; empty for that of the request.
    pub within: String,
    /// The label and the URL of a page between the section and this one.
    pub parent: Option<(String, String)>,
    pub badges: Html,
    pub actions: Html,
    pub body: Html,
    /// Whether the script leaves the page alone. It still refreshes the parts with `data-live`.
    pub is_still: bool,
}

impl Page {
    pub(crate) fn new(title: &str, body: Html) -> Self {
        Self { title: title.to_owned(), body, ..Self::default() }
    }
}

pub(crate) fn document(title: &str, body: Html) -> Html {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (shortened(title, 80)) " · Ottla" }
                link rel="icon" href=(assets::url("logo.svg"));
                link rel="stylesheet" href=(assets::url("console.css"));
                script src=(assets::url("console.js")) {}
            }
            body { (body) }
        }
    }
}

pub(crate) fn brand() -> Html {
    html! { img src=(assets::url("logo.svg")) alt="" width="26" height="26"; "Ottla" }
}

pub(crate) fn render(visit: &Visit, page: &Page) -> Html {
    let within = if page.within.is_empty() { visit.path() } else { &page.within };
    let is_in =
        |it: &&Section| within == it.href || (it.href != "/" && within.starts_with(it.href));
    let current = SECTIONS.iter().find(is_in);
    let notice = visit.parameter("done").parse().ok().and_then(|it| visit.viewer.notice(it));
    let body = html! {
        a.skip href="#main" { "Skip to the content" }
        (sidebar(visit, current))
        div.shell {
            (bar(visit, page, current))
            main #main tabindex="-1" data-live[!page.is_still]
                .stale[visit.observed.outage.is_some()] {
                (outage(visit))
                div.title {
                    h1 { (super::name(&page.title)) }
                    @let has_badges = !page.badges.clone().into_string().is_empty();
                    div #badges .badges data-live[has_badges] { (page.badges) }
                    div.actions { (page.actions) }
                }
                (page.body)
            }
        }
        div #toast role="status" {
            @if let Some(notice) = notice { p { (Icon::Check) (super::message(&notice)) } }
        }
        (dialogs())
    };
    document(&page.title, body)
}

fn sidebar(visit: &Visit, current: Option<&Section>) -> Html {
    let snapshot = visit.snapshot();
    let count = |section: &Section| match section.href {
        _ if snapshot.at_ms == 0 => None,
        "/topics" => Some(snapshot.totals.topics),
        "/groups" => Some(snapshot.groups.len()),
        "/brokers" => Some(snapshot.brokers.len()),
        _ => None,
    };
    html! {
        aside #sidebar aria-label="Sidebar" {
            a.brand href="/" { (brand()) }
            a.goto href="/goto" data-open="goto" { (Icon::Search) "Go to…" kbd { "Ctrl K" } }
            nav #sections aria-label="Sections" data-live {
                @for section in sections(visit) {
                    @if !section.heading.is_empty() { p { (section.heading) } }
                    @let is_current = current.is_some_and(|it| it.href == section.href);
                    a href=(section.href) aria-current=[is_current.then_some("page")] {
                        (section.icon) (section.label)
                        @if let Some(count) = count(&section) { small { (compact(count as f64)) } }
                    }
                }
            }
            div.sidebar-foot {
                @if let Some(login) = &visit.viewer.login {
                    span.user { (super::name(&login.user)) }
                    form method="post" action="/logout" {
                        input type="hidden" name="token" value=(visit.token);
                        button.icon-button aria-label="Sign out" title="Sign out" { (Icon::Exit) }
                    }
                } @else {
                    span.user.faint { "Version " (env!("CARGO_PKG_VERSION")) }
                }
                button.icon-button type="button" data-open="keys" aria-label="Keys" title="Keys" {
                    (Icon::Why)
                }
                button #theme .icon-button type="button" aria-label="Light or dark"
                    title="Light or dark" { (Icon::Theme) }
            }
        }
    }
}

fn bar(visit: &Visit, page: &Page, current: Option<&Section>) -> Html {
    let problems = visit.problems();
    let health = match (&visit.observed.outage, problems.len()) {
        (Some(_), _) => super::status(Tone::Bad, "Unreachable"),
        _ if visit.snapshot().at_ms == 0 => super::status(Tone::Neutral, "Connecting"),
        (None, 0) => super::status(Tone::Good, "Healthy"),
        (None, count) => {
            let is_outage = problems.iter().any(|problem| problem.is_outage);
            let tone = if is_outage { Tone::Bad } else { Tone::Warning };
            super::status(tone, &count_of(count, "problem"))
        }
    };
    let cluster = visit.options.bootstrap_servers.first().map_or("", String::as_str);
    html! {
        header.bar {
            button #menu .icon-button type="button" aria-label="Menu" aria-expanded="false" {
                (Icon::Menu)
            }
            nav.crumbs aria-label="Breadcrumb" {
                @if let Some(section) = current.filter(|it| it.label != page.title) {
                    a href=(section.href) { (section.label) }
                }
                @if let Some((label, href)) = &page.parent {
                    a href=(href) { (super::name(label)) }
                }
                span { (super::name(&page.title)) }
            }
            span.cluster title={ "Cluster " (super::message(&visit.snapshot().cluster_id)) } {
                (super::name(cluster))
            }
            @if !visit.options.allows_changes {
                span.tag title="Start the console with --allow-changes to change anything" {
                    (Icon::Lock) "Read-only"
                }
            }
            a #health href="/" data-live { (health) }
        }
    }
}

fn outage(visit: &Visit) -> Html {
    html! {
        div #outage data-live {
            @if let Some(reason) = &visit.observed.outage {
                @let at_ms = visit.snapshot().at_ms;
                div.note.bad {
                    (Icon::Alert)
                    p {
                        @if visit.viewer.sign_on().is_some_and(|it| it.is_expired()) {
                            b { "Your session cannot be renewed right now. " }
                        } @else {
                            b { "The cluster does not answer. " }
                        }
                        @if at_ms > 0 {
                            "This data is " (duration(wall_time_ms() - at_ms)) " old. "
                        }
                        (super::message(&crate::text::sentence(reason)))
                    }
                }
            }
        }
    }
}

fn dialogs() -> Html {
    html! {
        dialog #goto aria-label="Go to" {
            form action="/goto" {
                (Icon::Search)
                input name="q" aria-label="Go to" placeholder="Topic, group, broker or page"
                    autocomplete="off" spellcheck="false";
                kbd { "Esc" }
            }
            div #found {}
        }
        dialog #keys aria-label="Keys" {
            h2 { "Keys" }
            dl {
                @for (keys, effect) in KEYS {
                    div { dt { (effect) } dd { @for key in keys.split("  ") { kbd { (key) } } } }
                }
            }
        }
    }
}
