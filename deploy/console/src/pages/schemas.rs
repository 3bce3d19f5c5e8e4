//! The subjects of the schema registry, their versions, and the differences between those.

use futures_util::{StreamExt, stream};
use maud::{Html, html};
use ottla_operations::registry::{DiffLine, RegistryClient, SchemaVersion, diff};

use crate::failure::{Failure, Outcome};
use crate::limits::SHOWN_BYTES_MAX;
use crate::links;
use crate::records::start_of;
use crate::ui::frame::Page;
use crate::ui::icons::Icon;
use crate::ui::listing::{Listing, digits, words};
use crate::ui::{self, Tone, json};
use crate::visit::Visit;

const REQUESTS_IN_FLIGHT_MAX: usize = 4;
/// Lines take an element for each token, and browsers get slow beyond this.
const COLOURED_LINES_MAX: usize = 2_000;
const CONTEXT_LINES: usize = 8;

async fn client(visit: &Visit) -> Outcome<RegistryClient> {
    let missing = "the cluster has no schema registry. Ottla’s brokers serve one with \
        schema.registry.listen, and \"ottla console --registry URL\" uses another";
    Ok(visit.registry().await?.ok_or_else(|| Failure::unavailable(missing))?.client)
}

/// The topic whose keys or values a subject describes by its name.
fn topic_of<'a>(visit: &Visit, subject: &'a str) -> Option<&'a str> {
    let topic = subject.strip_suffix("-value").or(subject.strip_suffix("-key"))?;
    visit.snapshot().topic(topic).map(|_| topic)
}

async fn latest(client: RegistryClient, subject: String) -> (String, Option<SchemaVersion>) {
    let version = client.version(&subject, None).await.ok();
    (subject, version)
}

pub(super) async fn list(visit: &Visit) -> Outcome<Page> {
    let client = client(visit).await?;
    if let Ok(id) = visit.parameter("id").parse() {
        let usages = client.usages(id).await?;
        let unused = || Failure::not_found(&format!("no subject has the schema {id}"));
        let (subject, version) = usages.first().ok_or_else(unused)?;
        return subject_page(visit, &client, subject, Some(*version)).await;
    }
    let subjects = client.subjects(false).await?;
    let mut listing = Listing::new(visit, "name");
    let mut asked = Vec::new();
    for index in listing.select_named(subjects.len(), &|index| subjects[index].clone()) {
        asked.push(latest(client.clone(), subjects[index].clone()));
    }
    let shown: Vec<_> = stream::iter(asked).buffered(REQUESTS_IN_FLIGHT_MAX).collect().await;
    let rows = html! {
        @for (subject, latest) in &shown {
            tr {
                td { (ui::link(&links::subject(subject), subject)) }
                td { @if let Some(latest) = latest { (ui::tag(&latest.schema.schema_type)) } }
                td {
                    @match topic_of(visit, subject) {
                        Some(topic) => a href=(links::topic(topic)) { (ui::name(topic)) },
                        None => (ui::unknown()),
                    }
                }
                td.num { (ui::number(latest.as_ref().map(|it| it.version.into()))) }
                td.num { @if let Some(latest) = latest { (latest.id) } }
            }
        }
    };
    let columns = [
        words("Subject").by("name"),
        words("Format"),
        words("Topic"),
        digits("Version"),
        digits("ID"),
    ];
    let register = visit.command("schemas register orders-value order.avsc").text();
    let hint = "Serializers register them as they produce, or you do.";
    let body = html! {
        @if subjects.is_empty() {
            (ui::empty(Icon::Schema, "No schemas yet", hint, Some(&register)))
        } @else {
            (listing.toolbar("Filter subjects", html! {}))
            (listing.table("Subjects", &columns, rows))
        }
    };
    let actions = ui::action(visit, "button primary", "Register schema", "/change/register-schema");
    Ok(Page { actions, is_still: true, ..Page::new("Schemas", body) })
}

pub(super) async fn one(visit: &Visit, subject: &str) -> Outcome<Page> {
    let version = visit.parameter("version").parse().ok();
    subject_page(visit, &client(visit).await?, subject, version).await
}

async fn subject_page(
    visit: &Visit,
    client: &RegistryClient,
    subject: &str,
    version: Option<i32>,
) -> Outcome<Page> {
    let versions = client.versions(subject, false).await?;
    let shown = client.version(subject, version).await?;
    let compatibility = client.compatibility(Some(subject)).await.ok();
    let is_inherited = matches!(client.own_settings(subject).await, Ok(None));
    let previous = versions.iter().copied().filter(|it| *it < shown.version).max();
    let against = match visit.parameter("against") {
        "" => previous,
        other => other.parse().ok().filter(|it| *it != shown.version),
    };
    let text = shown.schema.pretty();
    let text = start_of(&text, SHOWN_BYTES_MAX);
    let lines = match against {
        Some(other) => {
            let other = client.version(subject, Some(other)).await?.schema.pretty();
            diff(start_of(&other, SHOWN_BYTES_MAX), text)
        }
        None => text.lines().map(|line| DiffLine::Same(line.to_owned())).collect(),
    };
    let body = html! {
        dl.figures {
            (ui::figure("Version", html! { (shown.version) }, &format!("of {}", versions.len())))
            (ui::figure("Schema ID", html! { (shown.id) }, ""))
            (ui::figure(
                "Compatibility",
                compatibility.as_deref().map_or_else(ui::unknown, ui::name),
                if is_inherited { "default" } else { "" },
            ))
            @if let Some(topic) = topic_of(visit, subject) {
                (ui::figure(
                    "Topic",
                    html! { a href=(links::topic(topic)) { (ui::name(topic)) } },
                    "",
                ))
            }
        }
        form.toolbar data-submit action=(links::subject(subject)) {
            select name="version" aria-label="Version" data-resets="against" {
                @for it in versions.iter().rev() {
                    option value=(it) selected[*it == shown.version] { "Version " (it) }
                }
            }
            select name="against" aria-label="Compared with" {
                option value="none" { "Not compared" }
                @for it in versions.iter().rev().filter(|it| **it != shown.version) {
                    option value=(it) selected[Some(*it) == against] {
                        "Compared with version " (it)
                    }
                }
            }
            noscript { button.button { "Show" } }
            span.spacer {}
            @for to in &shown.schema.references {
                @let url = format!("{}?version={}", links::subject(&to.subject), to.version);
                a.tag href=(url) { "Imports " (ui::name(&to.name)) }
            }
            (ui::copy_button("Copy the schema", text))
        }
        @if text.len() + 4 >= SHOWN_BYTES_MAX {
            (ui::note(Tone::Neutral, "This is only the start."))
        }
        (listed(&lines, shown.schema.schema_type != "PROTOBUF"))
    };
    let change = |kind| links::change(kind, &[("subject", subject)]);
    let actions = html! {
        (ui::action(visit, "button", "Delete", &change("delete-subject")))
        (ui::action(visit, "button", "Set compatibility", &change("set-compatibility")))
        (ui::action(visit, "button primary", "New version", &change("register-schema")))
    };
    let badges = ui::tag(&shown.schema.schema_type);
    Ok(Page { badges, actions, is_still: true, ..Page::new(subject, body) })
}

/// Unchanged lines that are far from any change are folded.
fn listed(lines: &[DiffLine], is_json: bool) -> Html {
    let shown = |line: &str| match is_json && lines.len() <= COLOURED_LINES_MAX {
        true => json::coloured(line, &[]),
        false => json::marked(line, &[], true),
    };
    let is_change = |line: &DiffLine| !matches!(line, DiffLine::Same(_));
    let (has_changes, mut number) = (lines.iter().any(is_change), 0_usize);
    let mut rows: Vec<(bool, Html)> = Vec::new();
    for (index, line) in lines.iter().enumerate() {
        number += usize::from(!matches!(line, DiffLine::Removed(_)));
        let row = match line {
            DiffLine::Same(line) => html! { div data-line=(number) { (shown(line)) } },
            DiffLine::Added(line) => html! { ins data-line=(number) { (shown(line)) } },
            DiffLine::Removed(line) => html! { del { (shown(line)) } },
        };
        let end = lines.len().min(index + CONTEXT_LINES + 1);
        let near = &lines[index.saturating_sub(CONTEXT_LINES)..end];
        rows.push((has_changes && !near.iter().any(is_change), row));
    }
    html! {
        div.code.lines {
            @for run in rows.chunk_by(|a, b| a.0 == b.0) {
                @let joined = html! { @for (_, row) in run { (row) } };
                @if run[0].0 && run.len() > CONTEXT_LINES {
                    details { summary { (run.len()) " unchanged lines" } (joined) }
                } @else {
                    (joined)
                }
            }
        }
    }
}
