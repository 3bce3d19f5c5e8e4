//! Fields of records as columns of the list. A column is named like a field in a search, such as
//! `value.total`, `key.id` or `header.trace`. Numbers keep their digits. Pure.

use maud::{Html, html};
use ottla_protocol::records::Record;
use ottla_schemas::Json;

use super::{Content, excerpt};
use crate::limits::{
    COLUMN_NAME_BYTES_MAX, COLUMN_VALUES_MAX, OFFERED_COLUMNS_MAX, SHOWN_BYTES_MAX,
};
use crate::ui;

/// The search removes these from a path, so no path can name a field that contains them.
const QUOTES: [char; 3] = ['"', '“', '”'];

/// The parts of one record that columns can show.
pub(super) struct Fields<'a> {
    record: &'a Record,
    key: Document,
    value: Document,
}

enum Document {
    Json(Json),
    TooLarge,
    NoJson,
}

impl Document {
    fn of(content: &Content) -> Self {
        match content.json() {
            Some(json) => Self::Json(json),
            None if content.text().is_some_and(|it| it.len() > SHOWN_BYTES_MAX) => Self::TooLarge,
            None => Self::NoJson,
        }
    }
}

impl<'a> Fields<'a> {
    pub(super) fn new(record: &'a Record, key: &Content, value: &Content) -> Self {
        Self { record, key: Document::of(key), value: Document::of(value) }
    }

    /// The columns that this record can fill, as a JSON array for the script.
    pub(super) fn names(&self) -> String {
        let mut names = Vec::new();
        for (part, document) in [("value", &self.value), ("key", &self.key)] {
            if let Document::Json(json) = document {
                add_leaves(json, part, &mut names);
            }
        }
        for header in self.record.headers.iter().take(OFFERED_COLUMNS_MAX) {
            if let Ok(name) = str::from_utf8(&header.key)
                && !name.contains(QUOTES)
            {
                add_name(&format!("header.{name}"), &mut names);
            }
        }
        Json::Array(names.into_iter().map(Json::String).collect()).to_string()
    }

    /// A name that begins with no part of a record is a field of the value.
    pub(super) fn cell(&self, column: &str, words: &[&str]) -> Html {
        let column = column.replace(QUOTES, "");
        let (head, path) = column.split_at(column.find(['.', '[']).unwrap_or(column.len()));
        let path = path.strip_prefix('.').unwrap_or(path);
        let (document, path) = match head.to_ascii_lowercase().as_str() {
            "header" | "headers" if !path.is_empty() => return self.header_cell(path, words),
            "key" if !path.is_empty() => (&self.key, path),
            "value" | "$" if !path.is_empty() => (&self.value, path),
            _ => (&self.value, column.as_str()),
        };
        let mut found = Vec::new();
        match document {
            Document::Json(json) => {
                let path = path.replace('[', ".").replace(']', "");
                find(json, path.trim_start_matches('.'), &mut found);
            }
            Document::TooLarge => return html! { td.column { i.faint { "too large" } } },
            Document::NoJson => {}
        }
        let is_numeric = found.iter().all(|json| is_numeric(json));
        cell(found.into_iter().map(|json| shown(json, words)), is_numeric)
    }

    fn header_cell(&self, name: &str, words: &[&str]) -> Html {
        let headers = self.record.headers.iter().filter(|header| header.key == name.as_bytes());
        cell(headers.map(|header| Content::plain(header.value.as_ref()).line(words)), false)
    }
}

/// The style sheet cuts long cells short, but not those with the class `whole`.
fn cell(mut values: impl Iterator<Item = Html>, is_whole: bool) -> Html {
    let first: Vec<Html> = values.by_ref().take(COLUMN_VALUES_MAX).collect();
    html! {
        td.data.column.whole[is_whole] {
            @if first.is_empty() { (ui::unknown()) }
            @for (index, value) in first.iter().enumerate() { @if index > 0 { ", " } (value) }
            @if values.next().is_some() { ", …" }
        }
    }
}

fn shown(json: &Json, words: &[&str]) -> Html {
    match json {
        Json::Null => html! { i.faint { "null" } },
        Json::String(text) if text.is_empty() => html! { i.faint { "empty" } },
        Json::String(text) => excerpt(text, false, words),
        _ => excerpt(&json.to_string(), true, words),
    }
}

/// Decoders write some decimals and 64-bit integers as strings.
fn is_numeric(json: &Json) -> bool {
    let is_digits = |text: &str| text.bytes().all(|it| it.is_ascii_digit() || b"-.".contains(&it));
    matches!(json, Json::Number(_)) || json.as_str().is_some_and(is_digits)
}

/// Follows a path as the search does: a name may contain dots, and an array without an index
/// stands for all its elements.
fn find<'a>(json: &'a Json, path: &str, found: &mut Vec<&'a Json>) {
    match json {
        _ if path.is_empty() => found.push(json),
        Json::Object(members) => {
            for (name, member) in members {
                let rest = path.strip_prefix(name.as_str());
                let rest = rest.and_then(|it| it.strip_prefix('.').or(it.is_empty().then_some("")));
                if let Some(rest) = rest {
                    find(member, rest, found);
                }
            }
        }
        Json::Array(items) => {
            let (head, rest) = path.split_once('.').unwrap_or((path, ""));
            match head.parse::<usize>() {
                Ok(index) => items.get(index).into_iter().for_each(|it| find(it, rest, found)),
                Err(_) => items.iter().for_each(|item| find(item, path, found)),
            }
        }
        _ => {}
    }
}

fn add_leaves(json: &Json, path: &str, names: &mut Vec<String>) {
    if path.len() > COLUMN_NAME_BYTES_MAX || names.len() >= OFFERED_COLUMNS_MAX {
        return;
    }
    match json {
        Json::Object(members) => {
            for (name, member) in members {
                if !name.is_empty() && !name.contains(QUOTES) && !name.contains(['[', ']']) {
                    add_leaves(member, &format!("{path}.{name}"), names);
                }
            }
        }
        Json::Array(items) => {
            items.iter().take(COLUMN_VALUES_MAX).for_each(|item| add_leaves(item, path, names));
        }
        _ if path.contains('.') => add_name(path, names),
        _ => {}
    }
}

fn add_name(name: &str, names: &mut Vec<String>) {
    let has_room = name.len() <= COLUMN_NAME_BYTES_MAX && names.len() < OFFERED_COLUMNS_MAX;
    if has_room && names.iter().all(|other| other != name) {
        names.push(name.to_owned());
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::records::RecordHeader;

    use super::*;

    const ORDER: &str = r#"{"id":9007199254740993,"total":0.10000000000000000010,"a.b":"<b>",
        "items":[{"sku":"A1"},{"sku":"B2"}],"note":null}"#;

    fn with_fields<T>(value: &str, read: impl Fn(&Fields<'_>) -> T) -> T {
        let record = Record {
            offset: 0,
            timestamp: 0,
            key: Some(r#"{"shop":7}"#.into()),
            value: Some(value.to_owned().into()),
            headers: vec![RecordHeader { key: "trace".into(), value: Some("abc".into()) }],
        };
        let [key, value] = [&record.key, &record.value].map(|part| Content::plain(part.as_ref()));
        read(&Fields::new(&record, &key, &value))
    }

    fn text_of(value: &str, column: &str) -> String {
        let markup = with_fields(value, |fields| fields.cell(column, &[]).into_string());
        markup.split('<').filter_map(|piece| Some(piece.split_once('>')?.1)).collect()
    }

    #[test]
    fn a_column_is_named_as_in_a_search_and_keeps_all_digits() {
        for (column, expected) in [
            ("value.id", "9007199254740993"),
            ("$.total", "0.10000000000000000010"),
            ("total", "0.10000000000000000010"),
            ("value.\"a.b\"", "&lt;b&gt;"),
            ("value.items.sku", "A1, B2"),
            ("value.items[1].sku", "B2"),
            ("value.items[2].sku", "–"),
            ("value.note", "null"),
            ("value.identity", "–"),
            ("key.shop", "7"),
            ("header.trace", "abc"),
        ] {
            assert_eq!(text_of(ORDER, column), expected, "{column}");
        }
    }

    #[test]
    fn a_record_offers_its_fields_and_headers() {
        let expected = "value.id value.total value.a.b value.items.sku value.note key.shop \
            header.trace";
        let expected = expected.split(' ').map(|name| Json::String(name.to_owned())).collect();
        assert_eq!(with_fields(ORDER, |fields| fields.names()), Json::Array(expected).to_string());
    }

    #[test]
    fn a_value_that_is_not_read_does_not_look_like_a_missing_field() {
        assert_eq!(text_of("plain text", "value.id"), "–");
        let large = format!(r#"{{"id":1,"pad":"{}"}}"#, "x".repeat(SHOWN_BYTES_MAX));
        assert_eq!(text_of(&large, "value.id"), "too large");
    }
}
