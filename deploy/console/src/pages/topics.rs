//! The lists of topics and of deleted topics.

use maud::{Html, html};
use ottla_common::clock::wall_time_ms;

use crate::failure::Outcome;
use crate::history::Metric;
use crate::snapshot::TopicRow;
use crate::ui::frame::Page;
use crate::ui::icons::Icon;
use crate::ui::listing::{Listing, digits, unlabelled, words};
use crate::ui::plot::Plotter;
use crate::ui::{self, Tone};
use crate::visit::Visit;
use crate::{links, text};

pub(super) fn none_yet(visit: &Visit) -> Html {
    let command = visit.command("topics create greetings --partitions 3").text();
    let hint = match visit.options.requires_login {
        true => "There is none, or you may not see any.",
        false => "Create one, and its records will show here.",
    };
    ui::empty(Icon::Topic, "No topics yet", hint, Some(&command))
}

pub(super) fn health(topic: &TopicRow) -> Html {
    match (topic.offline, topic.under_replicated) {
        (0, 0) => ui::status(Tone::Good, "In sync"),
        (0, count) => ui::status(Tone::Warning, &format!("{count} under-replicated")),
        (count, _) => ui::status(Tone::Bad, &format!("{count} offline")),
    }
}

pub(super) fn page(visit: &Visit) -> Outcome<Page> {
    super::check_snapshot(visit)?;
    let snapshot = visit.snapshot();
    let (topics, shows_internal) = (&snapshot.topics, visit.request.query.flag("internal"));
    let mut listing = Listing::new(visit, "name");
    let rate = |rate: Option<f64>| (rate.unwrap_or(0.0) * 100.0) as i64;
    let key: &dyn Fn(&TopicRow) -> i64 = match listing.sort {
        "health" => &|it| -(((it.offline << 24) + it.under_replicated) as i64),
        "partitions" => &|it| it.logs.len() as i64,
        "replicas" => &|it| it.replication_factor() as i64,
        "offsets" => &|it| it.offsets,
        "size" => &|it| it.size_bytes.unwrap_or(0),
        "rate" => &|it| rate(it.flow.records_in),
        "bytes" => &|it| rate(it.flow.bytes_in),
        "groups" => &|it| it.groups.len() as i64,
        _ => &|_| 0,
    };
    let filter = listing.filter();
    let selected = listing.select(topics.len(), &|index| {
        let topic = &topics[index];
        (topic.is_internal() == shows_internal && filter.matches(topic.name())).then(|| key(topic))
    });
    let plotter = Plotter::for_sparklines(visit);
    let rows = html! {
        @for topic in selected.into_iter().map(|index| &topics[index]) {
            tr data-key=(topic.name()) {
                td { (ui::link(&links::topic(topic.name()), topic.name())) }
                td { (health(topic)) }
                td.num { (text::count(topic.logs.len() as i64)) }
                td.num { (topic.replication_factor()) }
                td.num { (ui::number(Some(topic.groups.len() as i64))) }
                td.num { (ui::number(Some(topic.offsets))) }
                td.num { (ui::size(topic.size_bytes)) }
                @if snapshot.has_traffic {
                    td.num { (ui::amount(topic.flow.bytes_in, text::byte_rate)) }
                }
                td.num { (ui::amount(topic.flow.records_in, text::rate)) }
                td.trend { (plotter.sparkline(Metric::TopicRecordsIn, topic.name())) }
            }
        }
    };
    let mut columns = vec![
        words("Topic").by("name"),
        words("State").by("health"),
        digits("Partitions").by("partitions"),
        digits("Replicas").by("replicas"),
        digits("Groups").by("groups"),
        digits("Records (at most)").by("offsets"),
        digits("Size").by("size"),
    ];
    columns.extend(snapshot.has_traffic.then_some(digits("Bytes in").by("bytes")));
    columns.extend([digits("Records in").by("rate"), unlabelled("Trend")]);
    let view = |value| visit.url_with(&[("internal", value), ("page", "")]);
    let views = [("Topics", view("")), ("Internal", view("true"))];
    let views = ui::tabs("segments", "Kind of topics", &views, usize::from(shows_internal));
    let body = html! {
        (listing.toolbar("Filter topics", views))
        @if snapshot.totals.topics == 0 && !shows_internal {
            (none_yet(visit))
        } @else {
            (listing.table("Topics", &columns, rows))
        }
    };
    let actions = ui::action(visit, "button primary", "Create topic", "/change/create-topic");
    Ok(Page { actions, ..Page::new("Topics", body) })
}

pub(super) async fn deleted(visit: &Visit) -> Outcome<Page> {
    let mut topics = visit.admin().await?.deleted_topics(None).await?;
    topics.reverse();
    let mut listing = Listing::new(visit, "name");
    let selected = listing.select_named(topics.len(), &|index| topics[index].name.clone());
    let rows = html! {
        @for topic in selected.into_iter().map(|index| &topics[index]) {
            @let id = topic.id.to_string();
            tr data-key=(id) {
                td.name { (ui::name(&topic.name)) }
                td {
                    @match topic.incomplete.len() {
                        0 => (ui::status(Tone::Good, "Complete")),
                        count => (ui::status(Tone::Warning, &format!("{count} incomplete"))),
                    }
                }
                td.num { (topic.partitions) }
                td.num { (text::size(topic.size_bytes as f64)) }
                td { (ui::time(topic.deleted_at_ms, "date")) }
                td { (text::duration(topic.expires_at_ms.saturating_sub(wall_time_ms()))) }
                td.row-actions {
                    (ui::action(
                        visit,
                        "row-action",
                        "Restore",
                        &links::change("restore-topic", &[("id", &id)]),
                    ))
                    (ui::action(
                        visit,
                        "row-action",
                        "Purge",
                        &links::change("purge-topic", &[("id", &id)]),
                    ))
                }
            }
        }
    };
    let columns = [
        words("Topic"),
        words("Copy"),
        digits("Partitions"),
        digits("Size"),
        words("Deleted"),
        words("Expires in"),
        unlabelled("Actions"),
    ];
    let hint = "A deleted topic stays here for a while, and can be restored with its records.";
    let body = html! {
        @if topics.is_empty() {
            (ui::empty(Icon::Trash, "No deleted topics", hint, None))
        } @else {
            (listing.toolbar("Filter deleted topics", html! {}))
            (listing.table("Deleted topics", &columns, rows))
        }
    };
    Ok(Page::new("Deleted topics", body))
}
