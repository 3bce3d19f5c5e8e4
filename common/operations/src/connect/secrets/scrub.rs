//! Takes secrets out of stack traces and error messages: the hidden values of a config and their
//! parts, and whatever is written like a password, since config providers fill in others.

use std::collections::BTreeSet;
use std::ops::Range;

use ottla_common::http_client::encode_segment;
use percent_encoding::percent_decode_str;

use super::{Config, HIDDEN, has_secret_word, is_boolean, shown_value};

/// Shorter secrets count only as whole words.
const ANYWHERE_BYTES_MIN: usize = 8;
/// Shorter words of a value say nothing about it, and stand in any text.
const WORD_BYTES_MIN: usize = 4;
/// The time to scrub a line can grow with the square of its length, and traces quote records.
const LINE_CHARACTERS_MAX: usize = 4_000;
/// What a login module or a header has besides its secret.
const SYNTAX: [&str; 4] = ["required", "Basic", "Bearer", "jdbc"];

/// The texts that must not be shown.
#[derive(Default)]
pub(in crate::connect) struct Secrets(BTreeSet<String>);

impl Secrets {
    pub(in crate::connect) fn of(config: &Config) -> Self {
        let mut secrets = Self::default();
        for (key, value) in config {
            let shown = shown_value(key, value);
            if shown.trim() != value.trim() {
                value.lines().for_each(|line| secrets.add_line(line, &shown));
            }
        }
        secrets
    }

    fn add(&mut self, secret: &str) {
        let secret = secret.trim();
        if !secret.contains(char::is_alphanumeric) && secret.len() < WORD_BYTES_MIN {
            return;
        }
        let json = serde_json::Value::from(secret).to_string();
        let escaped = json.strip_prefix('"').and_then(|it| it.strip_suffix('"'));
        self.0.extend([
            secret.to_owned(),
            escaped.unwrap_or(secret).to_owned(),
            secret.replace("\\\"", "\"").replace("\\\\", "\\"),
            encode_segment(secret),
            percent_decode_str(secret).decode_utf8_lossy().into_owned(),
        ]);
    }

    /// Adds a line of a value, and the parts into which a parser may take it.
    fn add_line(&mut self, line: &str, shown: &str) {
        self.add(line);
        if let Some(login) = login_in(line).and_then(|range| line.get(range)) {
            self.add(login.split_once(':').map_or(login, |(_, password)| password));
        }
        for range in assigned_secrets(line) {
            self.add(line.get(range).unwrap_or_default());
        }
        let is_separator = |c: char| c.is_whitespace() || "=&;,?\"'{}()/:@\\".contains(c);
        // A key within JSON has its line ends escaped.
        let unescaped = line.replace("\\n", " ");
        let mut rest = unescaped.as_str();
        while !rest.is_empty() {
            let (word, after) = rest.split_at(rest.find(is_separator).unwrap_or(rest.len()));
            // Base64 ends in `=` too, but is longer than the name of a parameter.
            let is_name = word.len() < 16 && after.starts_with('=') && after.len() > 2;
            let is_known = is_name
                || after.starts_with("\":")
                || is_boolean(word)
                || SYNTAX.contains(&word)
                || word.ends_with("LoginModule")
                || shown.split(is_separator).any(|other| other == word);
            if word.len() >= WORD_BYTES_MIN && !is_known {
                self.add(word);
            }
            rest = after.strip_prefix(is_separator).unwrap_or(after);
        }
    }

    pub(in crate::connect) fn scrub(&self, text: &str) -> String {
        text.lines().map(|line| self.scrub_line(line)).collect::<Vec<_>>().join("\n")
    }

    fn scrub_line(&self, line: &str) -> String {
        if let Some((end, _)) = line.char_indices().nth(LINE_CHARACTERS_MAX) {
            // At a space, since the start of a secret would not be recognized.
            let head = line.split_at(end).0.rsplit_once(' ').map_or("", |(head, _)| head);
            return format!("{} …", self.scrub_line(head.trim_end()));
        }
        // A frame names only code. A gap in the name of a class would give the secret away.
        if line.starts_with("\tat ") && line.ends_with(')') {
            return line.to_owned();
        }
        let mut ranges = assigned_secrets(line);
        let mut start = 0;
        for word in line.split_inclusive(' ') {
            ranges.extend(login_in(word).map(|range| start + range.start..start + range.end));
            start += word.len();
        }
        for secret in self.0.iter().filter(|it| !it.is_empty()) {
            for (start, _) in line.match_indices(secret.as_str()) {
                let end = start + secret.len();
                let is_in_word = line.split_at(start).0.ends_with(char::is_alphanumeric)
                    || line.split_at(end).1.starts_with(char::is_alphanumeric);
                if secret.len() >= ANYWHERE_BYTES_MIN || !is_in_word {
                    ranges.push(start..end);
                }
            }
        }
        ranges.sort_by_key(|range| range.start);
        let (mut scrubbed, mut done) = (String::new(), 0);
        for range in ranges {
            if range.start > done || scrubbed.is_empty() {
                scrubbed += line.get(done..range.start).unwrap_or_default();
                scrubbed += HIDDEN;
            }
            done = done.max(range.end);
        }
        scrubbed + line.get(done..).unwrap_or_default()
    }
}

/// The place of `USER:PASSWORD` in a URL, or of Oracle's `USER/PASSWORD`.
fn login_in(url: &str) -> Option<Range<usize>> {
    let after = |mark: &str| url.find(mark).map(|at| at + mark.len());
    let (start, end) = (after("://").or_else(|| after("jdbc:oracle:"))?, url.rfind('@')?);
    (start < end).then_some(start..end)
}

/// The places of the values in `password=…`, `"token": "…"`, `Bearer …` and the like.
fn assigned_secrets(line: &str) -> Vec<Range<usize>> {
    let mut ranges = Vec::new();
    for (at, mark) in line.match_indices(['=', ':', ' ']) {
        let (before, after) = (line.split_at(at).0, line.split_at(at + 1).1);
        let is_in_name = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
        let is_secret = || {
            let name = before.trim_end_matches([' ', '"', '\'']).rsplit(|c| !is_in_name(c)).next();
            let name = name.unwrap_or_default().to_ascii_lowercase();
            has_secret_word(&name) || name.ends_with("key") || name == "sig"
        };
        let is_assigned = match mark {
            "=" => is_secret(),
            // Without quotes it is the colon after an exception or a key in a sentence.
            ":" => before.ends_with('"') && is_secret(),
            _ => before.ends_with("Bearer") || before.ends_with(": Basic"),
        };
        if !is_assigned {
            continue;
        }
        let value = after.trim_start_matches(' ');
        let start = line.len() - value.len();
        let range = match value.chars().next() {
            Some(open @ ('"' | '\'' | '{')) => {
                let (close, inner) = (if open == '{' { '}' } else { open }, value.split_at(1).1);
                let is_end = |at: &usize| !inner.split_at(*at).0.ends_with('\\');
                let end = inner.match_indices(close).map(|(at, _)| at).find(is_end);
                start + 1..start + 1 + end.unwrap_or(inner.len())
            }
            _ => start..start + value.find([' ', '&', ';']).unwrap_or(value.len()),
        };
        if line.get(range.clone()).is_some_and(|value| !value.is_empty() && !is_boolean(value)) {
            ranges.push(range);
        }
    }
    ranges
}
