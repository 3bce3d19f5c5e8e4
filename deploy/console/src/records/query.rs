//! The records that a URL asks for.

use ottla_client::cluster::Isolation;
use ottla_common::clock::wall_time_ms;
use ottla_operations::record_text::Encoding;
use ottla_operations::registry::Part;
use ottla_operations::search::{Filter, Order, Search, SearchOptions};
use tokio::sync::OwnedSemaphorePermit;

use crate::failure::{Failure, Outcome};
use crate::limits::COLUMNS_MAX;
use crate::visit::Visit;

/// The parameters that select records and say how to show them; `cursor` continues a selection.
pub(crate) const PARAMETERS: [&str; 6] = ["q", "order", "partition", "committed", "keys", "values"];

const SESSION_ENDED: &str = "the session has ended; sign in again";

pub(crate) const ORDERS: [(&str, &str, Order); 3] = [
    ("", "Newest", Order::NewestFirst),
    ("oldest", "Oldest", Order::OldestFirst),
    ("live", "Live", Order::Live),
];

pub(crate) fn order(visit: &Visit) -> Order {
    let found = ORDERS.iter().find(|(name, ..)| *name == visit.parameter("order"));
    found.map_or(Order::NewestFirst, |(.., order)| *order)
}

/// `None` shows a part by its schema, or else by its looks.
pub(crate) fn encoding(visit: &Visit, part: Part) -> Option<Encoding> {
    Encoding::from_name(visit.parameter(if part == Part::Key { "keys" } else { "values" }))
}

/// The fields to show as columns, without repeats.
pub(crate) fn columns(visit: &Visit) -> Vec<&str> {
    let mut columns = Vec::new();
    for name in visit.request.query.all("column").into_iter().map(str::trim) {
        if !name.is_empty() && !columns.contains(&name) && columns.len() < COLUMNS_MAX {
            columns.push(name);
        }
    }
    columns
}

pub(crate) fn options(visit: &Visit, topic: &str, limit: Option<u64>) -> Outcome<SearchOptions> {
    let parse = |text: &str| Filter::parse(text, wall_time_ms()).map_err(|it| it.to_string());
    let text = visit.parameter("q").trim();
    // First alone, so that a complaint is about what was typed.
    let mut filter = parse(text)?;
    if !visit.parameter("partition").is_empty() {
        let partition = visit.parameter("partition").parse::<u32>();
        let partition =
            partition.map_err(|_| Failure::invalid("the partition must be a number"))?;
        let rest = if text.is_empty() { String::new() } else { format!(" ({text})") };
        filter = parse(&format!("partition:{partition}{rest}"))?;
    }
    let cursor = Some(visit.parameter("cursor")).filter(|cursor| !cursor.is_empty());
    Ok(SearchOptions {
        topic: topic.to_owned(),
        filter,
        order: order(visit),
        limit,
        isolation: match visit.request.query.flag("committed") {
            true => Isolation::ReadCommitted,
            false => Isolation::ReadUncommitted,
        },
        cursor: cursor.map(str::parse).transpose()?,
        decoder: None,
    })
}

pub(crate) async fn start(visit: &Visit, mut options: SearchOptions) -> Outcome<Search> {
    visit.topic(&options.topic)?;
    let admin = visit.admin().await?;
    options.decoder = super::decoder(visit).await;
    Ok(Search::start(admin.cluster(), options).await?)
}

/// The right to run one stream, of the visitor's share and of the console's.
pub(crate) fn stream_permits(visit: &Visit) -> Outcome<[OwnedSemaphorePermit; 2]> {
    let own = visit.session.as_ref().map_or(&visit.viewer.streams, |session| &session.streams);
    let [own, shared] =
        [own, &visit.permits.streams].map(|permits| permits.clone().try_acquire_owned());
    match (own, shared) {
        (Ok(own), Ok(shared)) => Ok([own, shared]),
        _ => Err(Failure::unavailable(
            "too many searches, tails and exports are running; close one, or try again later",
        )),
    }
}

/// Fails once the visitor has signed out, which also ends their streams.
pub(crate) fn check_session(visit: &Visit) -> Outcome<()> {
    match visit.session.as_ref().is_some_and(|session| session.has_ended()) {
        true => Err(Failure::unavailable(SESSION_ENDED)),
        false => Ok(()),
    }
}

/// Completes with the same failure, for a stream that waits for records or for its reader.
pub(crate) async fn session_end(visit: &Visit) -> Failure {
    match &visit.session {
        Some(session) => session.ended().await,
        None => std::future::pending().await,
    }
    Failure::unavailable(SESSION_ENDED)
}

/// The URL of `path` with the same selection of records and columns, and further parameters.
pub(crate) fn url(visit: &Visit, path: &str, more: &[(&str, &str)]) -> String {
    let kept = PARAMETERS.into_iter().filter(|key| more.iter().all(|(other, _)| other != key));
    let mut parameters: Vec<(&str, &str)> = kept.map(|key| (key, visit.parameter(key))).collect();
    parameters.extend(columns(visit).into_iter().map(|name| ("column", name)));
    parameters.extend(more);
    crate::links::with(path, &parameters)
}
