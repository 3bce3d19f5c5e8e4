//! Shows JSON and other text with colours, marked search words, and visible control characters.
//! Numbers keep their digits: they never pass through a float. Pure.

use maud::{Html, html};
use ottla_common::text::printable;
use ottla_schemas::Json;

use super::joined;
use crate::text::{count_of, is_unprintable};

/// Deeper values are shown on one line, which also bounds the recursion.
const FOLDED_DEPTH_MAX: usize = 16;

/// Text with `words` marked, in any ASCII case. `keeps_lines` leaves line feeds and tabs alone.
pub(crate) fn marked(text: &str, words: &[&str], keeps_lines: bool) -> Html {
    let mut found = Vec::new();
    if !words.is_empty() {
        let lower = text.to_ascii_lowercase();
        for word in words.iter().filter(|word| !word.is_empty()) {
            let word = word.to_ascii_lowercase();
            found.extend(lower.match_indices(&word).map(|(at, _)| (at, at + word.len())));
        }
        found.sort_unstable();
    }
    let (mut pieces, mut done) = (Vec::new(), 0);
    for (start, end) in found {
        if start >= done {
            let parts = [&text[done..start], &text[start..end]].map(|it| escaped(it, keeps_lines));
            pieces.push(html! { (parts[0]) mark { (parts[1]) } });
            done = end;
        }
    }
    pieces.push(escaped(&text[done..], keeps_lines));
    joined(&pieces)
}

fn escaped(text: &str, keeps_lines: bool) -> Html {
    if printable(text) == text {
        return html! { (text) };
    }
    let (mut pieces, mut done) = (Vec::new(), 0);
    for (at, c) in text.char_indices() {
        if is_unprintable(c) && !(keeps_lines && matches!(c, '\n' | '\t')) {
            let (before, end) = (&text[done..at], at + c.len_utf8());
            pieces.push(html! { (before) span.escape { (printable(&text[at..end])) } });
            done = end;
        }
    }
    pieces.push(html! { (text[done..]) });
    joined(&pieces)
}

/// Colours JSON by its tokens, so the text may be cut anywhere.
pub(crate) fn coloured(text: &str, words: &[&str]) -> Html {
    let (bytes, mut pieces, mut at) = (text.as_bytes(), Vec::new(), 0);
    let is_punctuation = |byte: u8| matches!(byte, b'{' | b'}' | b'[' | b']' | b',' | b':' | b' ');
    while at < bytes.len() {
        let (start, first) = (at, bytes[at]);
        at += 1;
        let class = if first == b'"' {
            while at < bytes.len() && bytes[at] != b'"' {
                at += if bytes[at] == b'\\' { 2 } else { 1 };
            }
            at = bytes.len().min(at + 1);
            if bytes.get(at) == Some(&b':') { "k" } else { "s" }
        } else {
            let kind = is_punctuation(first);
            while at < bytes.len() && bytes[at] != b'"' && is_punctuation(bytes[at]) == kind {
                at += 1;
            }
            if kind { "" } else { "n" }
        };
        let token = marked(&text[start..at], words, false);
        pieces.push(html! { @if class.is_empty() { (token) } @else { span.(class) { (token) } } });
    }
    joined(&pieces)
}

/// Indented, with objects and arrays that fold. An array of numbers stays on one line.
pub(crate) fn tree(json: &Json, words: &[&str]) -> Html {
    html! { div.json { (node(None, json, "", 0, words)) } }
}

fn node(key: Option<&str>, json: &Json, comma: &str, depth: usize, words: &[&str]) -> Html {
    let (open, close, noun, members): (_, _, _, Vec<(Option<&str>, &Json)>) = match json {
        Json::Object(all) => {
            ("{", "}", "field", all.iter().map(|it| (Some(&*it.0), &it.1)).collect())
        }
        Json::Array(all) => ("[", "]", "item", all.iter().map(|item| (None, item)).collect()),
        _ => ("", "", "", Vec::new()),
    };
    let key = key.map(|key| format!("{}: ", Json::String(key.to_owned()))).unwrap_or_default();
    let is_number = |member: &(Option<&str>, &Json)| matches!(member, (None, Json::Number(_)));
    if members.iter().all(is_number) || depth == FOLDED_DEPTH_MAX {
        return html! { div { (coloured(&format!("{key}{json}{comma}"), words)) } };
    }
    html! {
        details open {
            summary {
                (coloured(&key, words)) (open)
                span.folded { " " (count_of(members.len(), noun)) " " (close) (comma) }
            }
            div.members {
                @for (index, (key, value)) in members.iter().enumerate() {
                    @let comma = if index + 1 < members.len() { "," } else { "" };
                    (node(*key, value, comma, depth + 1, words))
                }
            }
            (close) (comma)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The text that a browser shows. Panics at a tag that is not one of ours.
    fn shown(markup: Html) -> String {
        let mut text = String::new();
        for (index, piece) in markup.into_string().split('<').enumerate() {
            let (tag, rest) =
                if index == 0 { ("mark", piece) } else { piece.split_once('>').unwrap() };
            let name = tag.trim_start_matches('/').split(' ').next().unwrap();
            assert!(["span", "mark"].contains(&name), "{tag}");
            text += rest;
        }
        text.replace("&lt;", "<").replace("&gt;", ">").replace("&quot;", "\"").replace("&amp;", "&")
    }

    #[test]
    fn any_text_stays_text_however_it_is_cut_and_marked() {
        let seed = ottla_testing::seed();
        let mut random = fastrand::Rng::with_seed(seed);
        let pieces =
            ["<img ", ">", "\"", "\\", "ä", "𝄞", "&lt;", ":", "{", " ", "1", "\n", "\u{202e}"];
        for _ in 0..2_000 {
            let mut some = |most| -> String {
                (0..random.usize(..most)).map(|_| pieces[random.usize(..pieces.len())]).collect()
            };
            let (text, words) = (some(12), [some(3), some(3)]);
            let words = [words[0].as_str(), words[1].as_str()];
            assert_eq!(shown(coloured(&text, &words)), printable(&text));
            assert_eq!(shown(marked(&text, &words, false)), printable(&text));
        }
    }

    #[test]
    fn numbers_keep_their_digits_and_words_are_marked_in_any_case() {
        let json = Json::parse(r#"{"id":9007199254740993,"at":[1.10,"Köln"]}"#).unwrap();
        let markup = tree(&json, &["KöL"]).into_string();
        for part in [">9007199254740993<", ">1.10<", "<mark>Köl</mark>n"] {
            assert!(markup.contains(part), "{markup}");
        }
    }
}
