//! Transactional ids and their latest transactions.

use futures_util::future::join_all;
use maud::{Html, html};
use ottla_client::admin::{TransactionDescription, TransactionFilter};
use ottla_common::clock::wall_time_ms;

use crate::failure::Outcome;
use crate::ui::frame::Page;
use crate::ui::icons::Icon;
use crate::ui::listing::{Listing, digits, words};
use crate::ui::{self, Tone};
use crate::visit::Visit;
use crate::{links, text};

fn state(state: &str) -> Html {
    match state {
        "Ongoing" => ui::status(Tone::Good, "Open"),
        "CompleteCommit" => ui::status(Tone::Neutral, "Committed"),
        "CompleteAbort" => ui::status(Tone::Neutral, "Aborted"),
        "PrepareCommit" => ui::status(Tone::Good, "Committing"),
        "PrepareAbort" | "PrepareEpochFence" => ui::status(Tone::Warning, "Aborting"),
        state => ui::status(Tone::Neutral, state),
    }
}

fn open_for(described: &TransactionDescription) -> Html {
    let started_ms = described.started_at_ms.filter(|_| described.state == "Ongoing");
    started_ms.map_or_else(ui::unknown, |at| html! { (text::duration(wall_time_ms() - at)) })
}

pub(super) async fn list(visit: &Visit) -> Outcome<Page> {
    let admin = visit.admin().await?;
    let all = admin.list_transactions(&TransactionFilter::default()).await?;
    let mut listing = Listing::new(visit, "state");
    let (filter, is_by_state) = (listing.filter(), listing.sort == "state");
    let selected = listing.select(all.len(), &|index| {
        let rank = i64::from(is_by_state && all[index].state != "Ongoing");
        filter.matches(&all[index].transactional_id).then_some(rank)
    });
    let mut asked = Vec::new();
    for index in selected.iter().filter(|index| all[**index].state == "Ongoing") {
        asked.push(admin.describe_transaction(&all[*index].transactional_id));
    }
    let open: Vec<TransactionDescription> = join_all(asked).await.into_iter().flatten().collect();
    let rows = html! {
        @for listed in selected.into_iter().map(|index| &all[index]) {
            @let id = &listed.transactional_id;
            @let described = open.iter().find(|it| it.transactional_id == *id);
            tr data-key=(id) {
                td { (ui::link(&links::transaction(id), id)) }
                td { (state(described.map_or(&listed.state, |it| &it.state))) }
                td.num { (described.map_or_else(ui::unknown, open_for)) }
                td.num { (ui::number(described.map(|it| it.partitions.len() as i64))) }
                td.num { (listed.producer_id) }
                td.num {
                    a href=(links::broker(listed.coordinator.0)) {
                        "Broker " (listed.coordinator.0)
                    }
                }
            }
        }
    };
    let columns = [
        words("Transactional ID").by("name"),
        words("State").by("state"),
        digits("Open for"),
        digits("Partitions"),
        digits("Producer ID"),
        digits("Coordinator"),
    ];
    let produce = visit.command("produce greetings --transactional-id my-app").text();
    let produce = format!("echo 'hello, world' | {produce}");
    let hint = "Producers with a transactional ID show here.";
    let body = html! {
        @if all.is_empty() {
            (ui::empty(Icon::Transaction, "No transactions yet", hint, Some(&produce)))
        } @else {
            (listing.toolbar("Filter transactions", html! {}))
            (listing.table("Transactions", &columns, rows))
        }
    };
    Ok(Page::new("Transactions", body))
}

pub(super) async fn one(visit: &Visit, id: &str) -> Outcome<Page> {
    let described = visit.admin().await?.describe_transaction(id).await?;
    let partitions: Vec<_> = described.partitions.iter().collect();
    let mut listing = Listing::new(visit, "name");
    let rows = html! {
        @for at in listing.select(partitions.len(), &|_| Some(0))
            .into_iter().map(|at| partitions[at]) {
            tr { td { (ui::link(&links::topic(&at.topic), &at.topic)) } td.num { (at.partition) } }
        }
    };
    let epoch = format!("epoch {}", described.producer_epoch);
    let hint = "The producer’s next transaction will show its partitions here.";
    let body = html! {
        dl.figures {
            (ui::figure("Open for", open_for(&described), ""))
            (ui::figure("Timeout", html! { (text::duration(described.timeout_ms.into())) }, ""))
            (ui::figure("Producer ID", html! { (described.producer_id) }, &epoch))
            (ui::figure("Coordinator", html! { "Broker " (described.coordinator.0) }, ""))
        }
        @if partitions.is_empty() {
            (ui::empty(Icon::Transaction, "No open transaction", hint, None))
        } @else {
            (listing.table("Partitions", &[words("Topic"), digits("Partition")], rows))
        }
    };
    let abort = links::change("abort-transaction", &[("id", id)]);
    let actions = html! {
        @if described.state == "Ongoing" { (ui::action(visit, "button", "Abort", &abort)) }
    };
    Ok(Page { badges: state(&described.state), actions, ..Page::new(id, body) })
}
