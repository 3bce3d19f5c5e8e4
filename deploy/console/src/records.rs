//! Records for people: decoded, as rows of a list, as streams of rows, and as files.

mod columns;
pub(crate) mod export;
pub(crate) mod histogram;
pub(crate) mod query;
pub(crate) mod stream;

use bytes::Bytes;
use maud::{Html, html};
use ottla_operations::registry::{Decoded, Decoder, Part};
use ottla_operations::search::Hit;
use ottla_protocol::records::Record;
use ottla_schemas::Json;

use crate::limits::{ROW_CHARACTERS_MAX, SHOWN_BYTES_MAX};
use crate::ui::json::{coloured, marked};
use crate::visit::Visit;
use crate::{links, text, ui};
use columns::Fields;

const ROW_HEX_BYTES_MAX: usize = 24;
/// How much of a row stands before a hit that would otherwise be out of sight.
const BEFORE_HIT: usize = 40;

/// What a key or a value holds.
pub(crate) enum Content {
    Null,
    Text(Bytes),
    Binary(Bytes),
    Decoded(Decoded),
    /// It names a schema, but cannot be read with it.
    Undecodable(Bytes, String),
}

/// The visitor's decoder. Records are shown as they are if the registry is missing.
pub(crate) async fn decoder(visit: &Visit) -> Option<Decoder> {
    visit.registry().await.ok().flatten().map(|registry| registry.decoder)
}

impl Content {
    pub(crate) fn plain(bytes: Option<&Bytes>) -> Self {
        match bytes {
            None => Self::Null,
            // A zero byte is valid UTF-8, but begins numbers and schema ids rather than text.
            Some(bytes) if bytes.first() != Some(&0) && str::from_utf8(bytes).is_ok() => {
                Self::Text(bytes.clone())
            }
            Some(bytes) => Self::Binary(bytes.clone()),
        }
    }

    pub(crate) async fn of(
        decoder: Option<&Decoder>,
        topic: &str,
        record: &Record,
        part: Part,
    ) -> Self {
        let bytes = if matches!(part, Part::Key) { &record.key } else { &record.value };
        let Some(decoder) = decoder else { return Self::plain(bytes.as_ref()) };
        match decoder.decode(topic, record, part).await {
            None => Self::plain(bytes.as_ref()),
            Some(Ok(decoded)) => Self::Decoded(decoded),
            Some(Err(reason)) => Self::Undecodable(bytes.clone().unwrap_or_default(), reason),
        }
    }

    /// Like [`Self::of`], unless the visitor has chosen an encoding.
    pub(crate) async fn chosen(
        visit: &Visit,
        decoder: Option<&Decoder>,
        topic: &str,
        record: &Record,
        part: Part,
    ) -> Self {
        let bytes = if part == Part::Key { &record.key } else { &record.value };
        match query::encoding(visit, part).zip(bytes.as_ref()) {
            Some((encoding, bytes)) => {
                // One byte more than a page shows, so that it says that the text is cut.
                let shown = encoding.show(&bytes[..bytes.len().min(SHOWN_BYTES_MAX + 1)]);
                Self::Text(String::from_utf8_lossy(&shown).into_owned().into())
            }
            None => Self::of(decoder, topic, record, part).await,
        }
    }

    pub(crate) fn text(&self) -> Option<&str> {
        match self {
            Self::Text(bytes) => str::from_utf8(bytes).ok(),
            Self::Decoded(decoded) => Some(&decoded.json),
            _ => None,
        }
    }

    /// `None` unless it is an object or an array that a page can show whole.
    pub(crate) fn json(&self) -> Option<Json> {
        let text = self.text().filter(|text| text.len() <= SHOWN_BYTES_MAX)?;
        text.trim_start().starts_with(['{', '[']).then(|| Json::parse(text).ok()).flatten()
    }

    /// On one line, cut short.
    pub(crate) fn line(&self, words: &[&str]) -> Html {
        match self {
            Self::Null => html! { i.faint { "null" } },
            Self::Text(bytes) if bytes.is_empty() => html! { i.faint { "empty" } },
            Self::Binary(bytes) => html! { (ui::tag("binary")) " " (hex_line(bytes)) },
            Self::Undecodable(bytes, reason) => html! {
                span.tag.bad title=(ui::message(reason)) { "undecodable" } " " (hex_line(bytes))
            },
            Self::Decoded(decoded) => excerpt(&decoded.json, true, words),
            Self::Text(_) => match self.json() {
                Some(json) => excerpt(&json.to_string(), true, words),
                None => excerpt(self.text().unwrap_or_default(), false, words),
            },
        }
    }
}

/// At most `bytes` from the start of a text.
pub(crate) fn start_of(text: &str, bytes: usize) -> &str {
    let end = (0..=bytes.min(text.len())).rev().find(|at| text.is_char_boundary(*at));
    &text[..end.unwrap_or(0)]
}

/// The start of a text, or the part around the first hit if that lies further on.
fn excerpt(text: &str, is_json: bool, words: &[&str]) -> Html {
    let mut from = 0;
    if !words.is_empty() {
        let lower = start_of(text, SHOWN_BYTES_MAX).to_ascii_lowercase();
        let hit = words.iter().filter_map(|word| lower.find(&word.to_ascii_lowercase())).min();
        if let Some(hit) = hit.filter(|hit| *hit > 2 * BEFORE_HIT) {
            // JSON is cut before a key, so that its quotes still pair up.
            let key = if is_json { text[..hit].rfind(",\"") } else { None };
            let key = key.filter(|key| hit - key < 2 * BEFORE_HIT);
            from = key.unwrap_or(start_of(text, hit - BEFORE_HIT).len());
        }
    }
    let part = start_of(&text[from..], ROW_CHARACTERS_MAX);
    let is_coloured = is_json && (from == 0 || part.starts_with(",\""));
    html! {
        @if from > 0 { "…" }
        @if is_coloured { (coloured(part, words)) } @else { (marked(part, words, false)) }
        @if from + part.len() < text.len() { "…" }
    }
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(" ")
}

fn hex_line(bytes: &[u8]) -> Html {
    let shown = &bytes[..bytes.len().min(ROW_HEX_BYTES_MAX)];
    html! { span.faint { (hex(shown)) @if shown.len() < bytes.len() { " …" } } }
}

pub(crate) fn size_bytes(record: &Record) -> usize {
    let size = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
    let headers = record.headers.iter().map(|header| header.key.len() + size(&header.value));
    size(&record.key) + size(&record.value) + headers.sum::<usize>()
}

pub(crate) async fn row(
    visit: &Visit,
    decoder: Option<&Decoder>,
    topic: &str,
    hit: &Hit,
    words: &[&str],
) -> Html {
    let Hit { partition, record } = hit;
    let key = Content::chosen(visit, decoder, topic, record, Part::Key).await;
    let value = Content::chosen(visit, decoder, topic, record, Part::Value).await;
    let encodings = ["keys", "values"].map(|name| (name, visit.parameter(name)));
    let url = links::with(&links::record(topic, *partition, record.offset), &encodings);
    let fields = Fields::new(record, &key, &value);
    html! {
        tr data-fields=(fields.names()) {
            td { a href=(url) data-panel {
                @if record.timestamp < 0 { "no time" } @else {
                    (ui::time(record.timestamp, "exact"))
                }
            } }
            td.num { (partition) }
            td.num { (record.offset) }
            td.data.key { (key.line(words)) }
            @for column in query::columns(visit) { (fields.cell(column, words)) }
            td.data.value { (value.line(words)) }
            td.num.faint { (text::size(size_bytes(record) as f64)) }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(bytes: &[u8], words: &[&str]) -> String {
        Content::plain(Some(&Bytes::copy_from_slice(bytes))).line(words).into_string()
    }

    #[test]
    fn null_empty_and_binary_look_different() {
        assert!(Content::plain(None).line(&[]).into_string().contains("null"));
        assert!(line(b"", &[]).contains("empty"));
        assert!(line(&[0, 0, 0, 7], &[]).contains("00 00 00 07"));
    }

    #[test]
    fn a_row_is_short_and_shows_its_hit() {
        let text = format!("{}needle{}", "ä".repeat(5_000), "ä".repeat(5_000));
        let shown = line(text.as_bytes(), &["NEEDLE"]);
        assert!(shown.contains("<mark>needle</mark>") && shown.len() < 2 * ROW_CHARACTERS_MAX);
    }

    #[test]
    fn deep_nesting_does_not_overflow_the_stack() {
        let text = format!("{}{}", "[".repeat(100_000), "]".repeat(100_000));
        assert!(line(text.as_bytes(), &[]).len() < 2 * ROW_CHARACTERS_MAX);
    }
}
