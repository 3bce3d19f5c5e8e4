//! One record. The script shows the same article as a panel beside the list.

use std::fmt::Write as _;

use bytes::Bytes;
use maud::{Html, html};
use ottla_common::http::{HttpResponse, StatusCode};
use ottla_operations::registry::Part;
use ottla_operations::search;
use ottla_protocol::records::Record;

use crate::failure::{Failure, Outcome};
use crate::limits::{HEX_BYTES_MAX, SHOWN_BYTES_MAX, SHOWN_HEADERS_MAX};
use crate::records::export::attachment;
use crate::records::{self, Content, start_of};
use crate::ui::frame::Page;
use crate::ui::icons::Icon;
use crate::ui::{self, Tone, json};
use crate::visit::Visit;
use crate::{links, text};

/// Each token of JSON becomes an element, and browsers get slow beyond this.
const TREE_BYTES_MAX: usize = 64 << 10;

/// Returns the partition's number too.
pub(crate) async fn find(
    visit: &Visit,
    topic: &str,
    partition: &str,
    offset: &str,
) -> Outcome<(i32, Record)> {
    let (Ok(partition @ 0..), Ok(offset @ 0..)) = (partition.parse::<i32>(), offset.parse::<i64>())
    else {
        return Err(super::no_page());
    };
    visit.topic(topic)?;
    let _permit = visit.permits.record_reads.acquire().await;
    let admin = visit.admin().await?;
    match search::record(admin.cluster(), topic, partition, offset).await? {
        Some(record) => Ok((partition, record)),
        None => Err(Failure::not_found(&format!(
            "partition {partition} of {topic} has no record at offset {offset}: it was deleted or \
             compacted, is the marker of a transaction, or is not written yet"
        ))),
    }
}

/// The bytes of a record's key or value. `place` is the partition, the offset and the part.
pub(crate) async fn download(
    visit: &Visit,
    topic: &str,
    place: [&str; 3],
) -> Outcome<HttpResponse> {
    let [partition, offset, part] = place;
    let (_, record) = find(visit, topic, partition, offset).await?;
    let bytes = if part == "key" { record.key } else { record.value };
    let bytes = bytes.ok_or_else(|| Failure::not_found(&format!("the {part} is null")))?;
    // A copy, so that a slow download does not hold on to the whole batch.
    let response = HttpResponse::new(StatusCode::OK, "application/octet-stream", bytes.to_vec());
    Ok(attachment(response, &format!("{topic}-{partition}-{offset}.{part}")))
}

pub(super) async fn page(
    visit: &Visit,
    topic: &str,
    partition: &str,
    offset: &str,
) -> Outcome<Page> {
    let (number, record) = find(visit, topic, partition, offset).await?;
    let decoder = records::decoder(visit).await;
    let key = Content::chosen(visit, decoder.as_ref(), topic, &record, Part::Key).await;
    let value = Content::chosen(visit, decoder.as_ref(), topic, &record, Part::Value).await;
    let filter = search::Filter::parse(visit.parameter("q"), 0).unwrap_or_default();
    let (url, words) = (links::record(topic, number, record.offset), filter.highlights());
    let source = [("topic", topic), ("from_partition", partition), ("from_offset", offset)];
    let around = [("partition", partition), ("q", &format!("offset<={}", record.offset))];
    let title = format!("Partition {number}, offset {}", record.offset);
    let body = html! {
        article #record aria-label="Record" {
            header {
                h2 { (title) }
                button #close .icon-button type="button" aria-label="Close" { (Icon::Close) }
            }
            div.actions {
                button.button type="button" data-copy-link=(url) { "Copy link" }
                a.button href=(links::with(&links::topic(topic), &around)) { "Show in partition" }
                (ui::action(visit, "button", "Resend", &links::change("resend", &source)))
                (ui::action(visit, "button", "Edit and resend", &links::change("produce", &source)))
            }
            dl.facts {
                (ui::fact("Time", ui::time(record.timestamp, "exact")))
                (ui::fact("Timestamp", html! { (record.timestamp) }))
                (ui::fact("Size", ui::size(Some(records::size_bytes(&record) as i64))))
            }
            (part("Key", &key, record.key.as_ref(), &format!("{url}/key"), &words))
            (part("Value", &value, record.value.as_ref(), &format!("{url}/value"), &words))
            @if !record.headers.is_empty() { (headers(&record, &words)) }
        }
    };
    let parent = Some((topic.to_owned(), links::topic(topic)));
    Ok(Page { parent, is_still: true, ..Page::new(&title, body) })
}

fn part(title: &str, content: &Content, bytes: Option<&Bytes>, url: &str, words: &[&str]) -> Html {
    let text = content.text();
    let is_cut = text.is_some_and(|text| text.len() > SHOWN_BYTES_MAX);
    let tree = text.filter(|text| text.len() <= TREE_BYTES_MAX).and_then(|_| content.json());
    let aside = html! {
        @if let Content::Decoded(decoded) = content {
            (ui::tag(&decoded.schema_type))
            @if let Some(id) = decoded.schema_id {
                a href={ "/schemas?id=" (id) } { "Schema " (id) }
            }
        }
        span.spacer {}
        @if let Some(bytes) = bytes {
            span.faint { (text::size(bytes.len() as f64)) }
            @if let Some(text) = text.filter(|_| !is_cut) {
                (ui::copy_button(&format!("Copy the {}", title.to_lowercase()), text))
            }
            @let label = format!("Download the {}", title.to_lowercase());
            a.icon-button href=(url) aria-label=(label) title=(label) { (Icon::Download) }
        }
    };
    let body = html! {
        @if let Content::Undecodable(_, reason) = content {
            (ui::note(Tone::Bad, &format!("It cannot be decoded: {reason}")))
        }
        @if is_cut { (ui::note(Tone::Neutral, "This is only the start. The download has all.")) }
        @match (&tree, text, bytes) {
            (Some(tree), ..) => div.code { (json::tree(tree, words)) },
            (_, Some(text), _) if !text.is_empty() => div.code {
                (json::marked(start_of(text, SHOWN_BYTES_MAX), words, true))
            },
            (_, None, Some(bytes)) => (hex_dump(bytes)),
            _ => div.code { (content.line(&[])) },
        }
        @if let Some(bytes) = bytes.filter(|bytes| text.is_some() && !bytes.is_empty()) {
            details.hex { summary { "Bytes" } (hex_dump(bytes)) }
        }
    };
    ui::section(title, aside, body)
}

fn headers(record: &Record, words: &[&str]) -> Html {
    let body = html! {
        dl.headers {
            @for header in record.headers.iter().take(SHOWN_HEADERS_MAX) {
                div {
                    dt { (Content::plain(Some(&header.key)).line(words)) }
                    dd { (header_value(header.value.as_ref(), words)) }
                }
            }
        }
    };
    let aside = html! {
        @if record.headers.len() > SHOWN_HEADERS_MAX {
            span.faint { "The first " (SHOWN_HEADERS_MAX) " of " (record.headers.len()) }
        }
    };
    ui::section("Headers", aside, body)
}

/// Text is shown at length: the headers of dead letters hold stack traces.
fn header_value(value: Option<&Bytes>, words: &[&str]) -> Html {
    let content = Content::plain(value);
    let Some(text) = content.text().filter(|text| !text.is_empty()) else {
        return content.line(words);
    };
    let shown = start_of(text, HEX_BYTES_MAX);
    html! { (json::marked(shown, words, true)) @if shown.len() < text.len() { "…" } }
}

pub(super) fn hex_dump(bytes: &[u8]) -> Html {
    let mut dump = String::new();
    for (index, line) in bytes[..bytes.len().min(HEX_BYTES_MAX)].chunks(16).enumerate() {
        let letter = |byte: &u8| if matches!(byte, b' '..=b'~') { char::from(*byte) } else { '.' };
        let letters: String = line.iter().map(letter).collect();
        let _ = writeln!(dump, "{:04x}  {:47}  {letters}", index * 16, records::hex(line));
    }
    if bytes.len() > HEX_BYTES_MAX {
        dump.push('…');
    }
    html! { pre.code tabindex="0" { (dump) } }
}
