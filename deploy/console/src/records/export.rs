//! Downloads of all records that a search finds, as JSON lines or CSV. They are streamed, and one
//! that fails breaks its connection, so that the browser reports the download as failed.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ottla_common::http::{BodySender, HttpResponse};
use ottla_common::tasks;
use ottla_operations::record_text::{RecordLine, is_formula};
use ottla_operations::registry::Part;
use ottla_operations::search::{Hit, Order, Search, SearchEvent};

use super::{Content, query};
use crate::failure::{Failure, Outcome};
use crate::text::utc;
use crate::visit::Visit;

const CHUNK_BYTES: usize = 64 << 10;
/// Starts the search's warning about records that it matched as bytes. None of them was skipped.
const UNDECODED: &str = "some records were searched undecoded";

/// The header that makes a response a download. Topic names need no escaping, but are not trusted.
pub(crate) fn attachment(response: HttpResponse, name: &str) -> HttpResponse {
    let name = name.replace(|c: char| !c.is_ascii_alphanumeric() && !"-_.".contains(c), "_");
    response.with_header("content-disposition", &format!("attachment; filename=\"{name}\""))
}

/// Gives the visit back with a failure, for the page that shows it.
pub(crate) async fn respond(
    visit: Visit,
    topic: String,
) -> Result<HttpResponse, Box<(Visit, Failure)>> {
    let started = async {
        let permits = query::stream_permits(&visit)?;
        let mut options = query::options(&visit, &topic, None)?;
        if options.order == Order::Live {
            options.order = Order::NewestFirst;
        }
        Ok((permits, query::start(&visit, options).await?))
    };
    let (permits, search) = match started.await {
        Ok(started) => started,
        Err(failure) => return Err(Box::new((visit, failure))),
    };
    let is_csv = visit.parameter("format") == "csv";
    let (content_type, extension) =
        if is_csv { ("text/csv; charset=utf-8", "csv") } else { ("application/x-ndjson", "jsonl") };
    let (response, sender) = HttpResponse::stream(content_type);
    let response = attachment(response, &format!("{topic}.{extension}"));
    tasks::spawn(async move {
        let _permits = permits;
        let written = tokio::select! {
            () = sender.closed() => return,
            failure = query::session_end(&visit) => Err(failure),
            written = write(&visit, &topic, search, is_csv, &sender) => written,
        };
        if let Err(Failure { message, .. }) = written {
            tracing::warn!(topic, reason = message, "an export was cut short");
            sender.abort().await;
        }
    });
    Ok(response)
}

async fn write(
    visit: &Visit,
    topic: &str,
    mut search: Search,
    is_csv: bool,
    sender: &BodySender,
) -> Outcome<()> {
    let decoder = super::decoder(visit).await;
    let head = if is_csv { "partition,offset,timestamp,key,value,headers\r\n" } else { "" };
    let mut chunk = head.to_owned();
    let mut last_warning: Option<Failure> = None;
    loop {
        let event = search.next().await?;
        query::check_session(visit)?;
        match &event {
            Some(SearchEvent::Hit(hit)) => {
                let key = Content::of(decoder.as_ref(), topic, &hit.record, Part::Key).await;
                let value = Content::of(decoder.as_ref(), topic, &hit.record, Part::Value).await;
                chunk += &if is_csv {
                    csv_line(hit, &key, &value)
                } else {
                    json_line(hit, &key, &value)?
                };
                if chunk.len() < CHUNK_BYTES {
                    continue;
                }
            }
            Some(SearchEvent::Warning(text)) if !text.starts_with(UNDECODED) => {
                last_warning = Some(Failure::unavailable(text));
            }
            Some(SearchEvent::Warning(_) | SearchEvent::Progress(_)) | None => {}
        }
        if !chunk.is_empty() && sender.send(std::mem::take(&mut chunk).into()).await.is_err() {
            return Ok(());
        }
        if event.is_none() {
            // A partition that failed for a while may have been searched after all.
            return last_warning.filter(|_| !search.progress().is_complete).map_or(Ok(()), Err);
        }
    }
}

fn line_of(hit: &Hit) -> RecordLine<'_> {
    let Hit { partition, record } = hit;
    RecordLine {
        partition: *partition,
        offset: record.offset,
        timestamp_ms: record.timestamp,
        key: record.key.as_deref(),
        value: record.value.as_deref(),
        headers: record.headers.iter().map(|it| (&*it.key, it.value.as_deref())).collect(),
        is_export: true,
        ..RecordLine::default()
    }
}

fn json_line(hit: &Hit, key: &Content, value: &Content) -> Outcome<String> {
    let decoded = [key, value].map(|content| match content {
        Content::Decoded(decoded) => Some(decoded),
        _ => None,
    });
    let mut line = Vec::new();
    let written = RecordLine { decoded, ..line_of(hit) }.write(&mut line);
    written.map_err(|error| Failure::unavailable(&error.to_string()))?;
    Ok(String::from_utf8_lossy(&line).into_owned())
}

fn csv_cell(text: &str) -> String {
    format!("\"{}{}\"", if is_formula(text) { "'" } else { "" }, text.replace('"', "\"\""))
}

fn csv_line(hit: &Hit, key: &Content, value: &Content) -> String {
    let cell = |content: &Content| match content {
        Content::Null => String::new(),
        Content::Binary(bytes) | Content::Undecodable(bytes, _) => {
            format!("base64:{}", STANDARD.encode(bytes))
        }
        _ => csv_cell(content.text().unwrap_or_default()),
    };
    let (partition, offset) = (hit.partition, hit.record.offset);
    let time = utc(hit.record.timestamp).filter(|_| hit.record.timestamp >= 0).unwrap_or_default();
    let (key, value, headers) = (cell(key), cell(value), csv_cell(&line_of(hit).headers_text()));
    format!("{partition},{offset},{time},{key},{value},{headers}\r\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_that_look_like_formulas_are_defused() {
        for text in ["=1+1", "+1", "-1", "@SUM(A1)", "\t=1", "\r=1", "  =1"] {
            assert_eq!(csv_cell(text), format!("\"'{text}\""));
        }
        assert_eq!(csv_cell("a\",=1"), "\"a\"\",=1\"");
    }
}
