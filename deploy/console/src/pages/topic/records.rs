//! The records of a topic. Browsing is rendered with the page; the script streams searches and the
//! live tail into it.

use std::time::Duration;

use maud::{Html, html};
use ottla_operations::record_text::Encoding;
use ottla_operations::search::{Order, SearchEvent};

use crate::failure::{Failure, Outcome};
use crate::limits::{COLUMNS_MAX, PAGE_ROWS};
use crate::links;
use crate::records::{self, histogram, query, stream};
use crate::snapshot::TopicRow;
use crate::ui::icons::Icon;
use crate::ui::listing::boxed;
use crate::ui::{self, Tone};
use crate::visit::Visit;

const BROWSE_TIMEOUT: Duration = Duration::from_secs(30);
/// With more partitions a number is typed instead of chosen.
const PARTITION_CHOICES_MAX: usize = 200;

const EXAMPLES: [(&str, &str); 10] = [
    ("refund", "The word, in the key, the value or a header"),
    ("key:42", "Exactly this key"),
    ("value.total>100", "A field of JSON, or of a decoded record"),
    ("header.trace:abc", "A header; header.trace:* for any value"),
    ("since:1h", "From a time on; also since:2026-01-31T12:00Z"),
    ("until:10min", "Up to a time"),
    ("offset>=1200", "From an offset on; best with one partition"),
    ("value:null", "Tombstones"),
    ("/err(or)?\\d+/", "A regular expression"),
    ("eu OR us -test", "Either word, but not the last"),
];

pub(super) async fn tab(visit: &Visit, topic: &TopicRow) -> Html {
    // A refresh is only for the figures above.
    if visit.is_refresh() {
        return Html::default();
    }
    html! {
        (controls(visit, topic))
        @if histogram::is_offered(topic) && query::order(visit) != Order::Live {
            @let path = format!("{}/histogram", links::topic(topic.name()));
            div #histogram aria-hidden="true" data-url=(query::url(visit, &path, &[])) {}
        }
        @match results(visit, topic).await {
            Ok(results) => (results),
            Err(failure) => (ui::failure(&failure)),
        }
    }
}

fn controls(visit: &Visit, topic: &TopicRow) -> Html {
    let (path, chosen) = (links::topic(topic.name()), visit.parameter("partition"));
    let orders =
        query::ORDERS.map(|(name, label, _)| (label, query::url(visit, &path, &[("order", name)])));
    let current = query::ORDERS.iter().position(|it| it.2 == query::order(visit)).unwrap_or(0);
    let export = |format| query::url(visit, &format!("{path}/export"), &[("format", format)]);
    html! {
        form #query .toolbar role="search" action=(path) {
            div.search.wide {
                (Icon::Search)
                input type="search" name="q" value=(visit.parameter("q"))
                    aria-label="Search records"
                    placeholder="Search: text, key:42, value.total>100, since:1h"
                    autocomplete="off" spellcheck="false";
                kbd { "/" }
            }
            input type="hidden" name="order" value=(visit.parameter("order"));
            button.unlabelled tabindex="-1" { "Search" }
            (ui::tabs("segments", "Order", &orders, current))
            @if topic.logs.len() <= PARTITION_CHOICES_MAX {
                select name="partition" aria-label="Partition" {
                    option value="" { "All partitions" }
                    @for number in (0..topic.logs.len()).map(|number| number.to_string()) {
                        option value=(number) selected[number == chosen] { "Partition " (number) }
                    }
                }
            } @else {
                input.short name="partition" value=(chosen) aria-label="Partition"
                    placeholder="All partitions" inputmode="numeric";
            }
            label.check title="Leave out the records of open and aborted transactions" {
                input type="checkbox" name="committed" value="true"
                    checked[visit.request.query.flag("committed")];
                "Committed"
            }
            div.menus {
                (column_menu(visit))
                (decoders(visit))
                details.menu {
                    summary.button { "Syntax" }
                    dl.syntax {
                        @for (example, meaning) in EXAMPLES {
                            div {
                                dt { button type="button" data-insert=(example) { (example) } }
                                dd { (meaning) }
                            }
                        }
                    }
                }
                details.menu {
                    summary.button { (Icon::Download) "Export" }
                    div {
                        a href=(export("jsonl")) { "All matches as JSON lines" }
                        a href=(export("csv")) { "All matches as CSV" }
                    }
                }
            }
        }
    }
}

fn decoders(visit: &Visit) -> Html {
    html! {
        details.menu {
            summary.button { "Decode" }
            div.decoders {
                @for (name, label) in [("keys", "Keys as"), ("values", "Values as")] {
                    @let chosen = Encoding::from_name(visit.parameter(name));
                    label {
                        (label)
                        select name=(name) {
                            option value="" { "schema, or text" }
                            @for encoding in Encoding::ALL {
                                option value=(encoding.name()) selected[chosen == Some(encoding)] {
                                    (encoding.name())
                                }
                            }
                        }
                    }
                }
            }
        }
    }
}

/// The script adds the fields of the records that are shown.
fn column_menu(visit: &Visit) -> Html {
    html! {
        details #columns .menu {
            summary.button { "Columns" }
            div {
                p.faint { "Show up to " (COLUMNS_MAX) " fields as columns." }
                div #fields {
                    @for name in query::columns(visit) {
                        label.check {
                            input type="checkbox" name="column" value=(name) checked;
                            (ui::name(name))
                        }
                    }
                }
                div.actions {
                    input name="column" aria-label="Another field" autocomplete="off"
                        placeholder="Another field: value.a.b" spellcheck="false";
                    button.button.primary { "Apply" }
                }
            }
        }
    }
}

fn list(visit: &Visit, rows: Html, ending: Html) -> Html {
    let head = html! {
        th { "Time" }
        th.num { "Partition" }
        th.num { "Offset" }
        th { "Key" }
        @for name in query::columns(visit) { th.column { (ui::name(name)) } }
        th { "Value" }
        th.num { "Size" }
    };
    html! { div #records { (boxed("Records", head, rows)) } div #ending { (ending) } }
}

async fn results(visit: &Visit, topic: &TopicRow) -> Outcome<Html> {
    let options = query::options(visit, topic.name(), Some(PAGE_ROWS as u64))?;
    visit.check_reachable()?;
    let is_live = options.order == Order::Live;
    if is_live || !visit.parameter("q").trim().is_empty() {
        let path = format!("{}/stream", links::topic(topic.name()));
        let url = query::url(visit, &path, &[("cursor", visit.parameter("cursor"))]);
        return Ok(html! {
            div #stream data-url=(url) data-tail[is_live] {
                div #progress { "Starting…" }
                span #skipped .faint {}
                button #stop .button type="button" { @if is_live { "Pause" } @else { "Stop" } }
            }
            noscript { (ui::note(Tone::Warning, "Searches and the live tail need JavaScript.")) }
            div #warnings {}
            (list(visit, Html::default(), Html::default()))
        });
    }
    let browsing = async {
        let _permit = visit.permits.record_reads.acquire().await;
        let mut search = query::start(visit, options).await?;
        let decoder = records::decoder(visit).await;
        let (mut rows, mut warnings) = (Vec::new(), Vec::new());
        while let Some(event) = search.next().await? {
            match event {
                SearchEvent::Hit(hit) => {
                    rows.push(records::row(visit, decoder.as_ref(), topic.name(), &hit, &[]).await);
                }
                SearchEvent::Warning(text) => warnings.push(ui::note(Tone::Warning, &text)),
                SearchEvent::Progress(_) => {}
            }
        }
        let has_none = rows.is_empty() && warnings.is_empty();
        if has_none && visit.parameter("cursor").is_empty() {
            let produce = visit.command("produce").argument(topic.name());
            let produce = produce.flag("--partition", visit.parameter("partition")).text();
            let command = format!("echo 'hello, world' | {produce}");
            let hint = "Write one, or choose Live to wait for the first.";
            return Ok(ui::empty(Icon::Topic, "No records yet", hint, Some(&command)));
        }
        let ending = stream::ending(visit, topic.name(), &search);
        Ok(html! { (ui::joined(&warnings)) (list(visit, ui::joined(&rows), ending)) })
    };
    let timed_out = |_| Err(Failure::unavailable("the brokers did not send the records in time"));
    tokio::time::timeout(BROWSE_TIMEOUT, browsing).await.unwrap_or_else(timed_out)
}
