//! Searches and live tails as server-sent events. Each event holds markup: `rows`, `progress`,
//! `warning`, and at last `end`; `skipped` holds a number. Closing the page ends the search.

use std::time::{Duration, Instant};

use maud::{Html, html};
use ottla_common::http::{BodySender, HttpResponse};
use ottla_common::tasks;
use ottla_common::text::printable;
use ottla_operations::search::{Order, Progress, Search, SearchEvent};

use super::query;
use crate::failure::{Failure, Outcome};
use crate::limits::{PAGE_ROWS, TAIL_ROWS_MAX};
use crate::links;
use crate::prefix::Prefix;
use crate::text::{count, count_of, duration, size};
use crate::ui::{self, Tone};
use crate::visit::Visit;

const TAIL_WINDOW: Duration = Duration::from_millis(250);
const PROGRESS_EVERY: Duration = Duration::from_millis(100);

pub(crate) fn respond(visit: Visit, topic: String) -> HttpResponse {
    let (response, sender) = HttpResponse::stream("text/event-stream");
    tasks::spawn(async move {
        let end = tokio::select! {
            () = sender.closed() => return,
            failure = query::session_end(&visit) => Err(failure),
            end = run(&visit, &topic, &sender) => end,
        };
        let end = end.unwrap_or_else(|failure| ui::note(Tone::Bad, &failure.message));
        let _ = sender.event("end", &with_prefix(&visit, end)).await;
    });
    // Otherwise nginx holds the events back until its buffer is full.
    response.with_header("x-accel-buffering", "no")
}

/// The router has refused a request whose prefix is invalid.
fn with_prefix(visit: &Visit, markup: Html) -> String {
    Prefix::of(&visit.request).unwrap_or_default().add_to_markup(markup.into_string())
}

async fn send(sender: &BodySender, name: &str, data: &str) -> Outcome<()> {
    sender.event(name, data).await.map_err(|_| Failure::unavailable("the page was closed"))
}

/// Returns what stands below the rows.
async fn run(visit: &Visit, topic: &str, sender: &BodySender) -> Outcome<Html> {
    let _permits = query::stream_permits(visit)?;
    let (began, is_live) = (Instant::now(), query::order(visit) == Order::Live);
    let options = query::options(visit, topic, (!is_live).then_some(PAGE_ROWS as u64))?;
    let filter = options.filter.clone();
    let (words, decoder) = (filter.highlights(), super::decoder(visit).await);
    let mut search = query::start(visit, options).await?;
    let (mut window, mut sent, mut skipped) = (began, 0, 0);
    send(sender, "progress", &progress(search.progress(), is_live, None).into_string()).await?;
    while let Some(event) = search.next().await? {
        query::check_session(visit)?;
        match event {
            SearchEvent::Hit(_) if is_live && sent == TAIL_ROWS_MAX => skipped += 1_u64,
            SearchEvent::Hit(hit) => {
                let row = super::row(visit, decoder.as_ref(), topic, &hit, &words).await;
                send(sender, "rows", &with_prefix(visit, row)).await?;
                sent += 1;
            }
            SearchEvent::Warning(text) => {
                send(sender, "warning", &ui::note(Tone::Warning, &text).into_string()).await?;
            }
            SearchEvent::Progress(_) => {}
        }
        if window.elapsed() < if is_live { TAIL_WINDOW } else { PROGRESS_EVERY } {
            continue;
        }
        if skipped > 0 {
            send(sender, "skipped", &skipped.to_string()).await?;
        }
        // Also shows that the browser is still there.
        send(sender, "progress", &progress(search.progress(), is_live, None).into_string()).await?;
        (window, sent, skipped) = (Instant::now(), 0, 0);
    }
    let progress = progress(search.progress(), is_live, Some(began.elapsed()));
    send(sender, "progress", &progress.into_string()).await?;
    Ok(ending(visit, topic, &search))
}

fn progress(progress: Progress, is_live: bool, took: Option<Duration>) -> Html {
    let Progress { hits, offsets_searched, offsets_total, bytes_scanned, .. } = progress;
    if is_live {
        return html! {
            (ui::status(Tone::Good, "Live"))
            span { (count_of(hits as usize, "new record")) }
        };
    }
    let place = match (progress.used_index, progress.in_broker) {
        (true, _) => "with the key index",
        (_, true) => "in the brokers",
        _ => "in the console",
    };
    html! {
        @if took.is_none() {
            (ui::meter(offsets_searched as f64 / offsets_total.max(1) as f64, Tone::Neutral))
        }
        b { (count_of(hits as usize, "hit")) }
        span {
            (count(offsets_searched as i64)) " of " (count(offsets_total as i64))
            " offsets searched"
            @if bytes_scanned > 0 { " " (place) ", " (size(bytes_scanned as f64)) " read" }
            @if let Some(took) = took { ", " (duration(took.as_millis() as i64)) }
        }
    }
}

/// What stands below the rows of a search that has ended: the link to more, or that none matched.
pub(crate) fn ending(visit: &Visit, topic: &str, search: &Search) -> Html {
    let progress = search.progress();
    let covered = count_of(progress.offsets_searched as usize, "offset");
    let hint = match progress.is_complete {
        true => format!("The whole range was searched: {covered}."),
        false => format!("Only a part of the range could be searched: {covered}."),
    };
    let hint = match search.filter().explanation() {
        Some(explanation) => format!("{hint} {}.", printable(&explanation)),
        None => hint,
    };
    let label = if query::order(visit) == Order::OldestFirst { "Newer" } else { "Older" };
    html! {
        @if progress.hits == 0 {
            (ui::empty(ui::icons::Icon::Search, "No match", &hint, None))
        } @else if let Some(cursor) = search.cursor() {
            @let url = query::url(visit, &links::topic(topic), &[("cursor", &cursor.to_string())]);
            nav.pager aria-label="Pages" { a.button href=(url) { (label) " records" } }
        }
    }
}
