//! Parses JSON text into a [`Json`], with a limit on nesting.

use std::collections::HashMap;
use std::fmt;

use super::Json;
use crate::limits::JSON_NESTING_MAX;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct JsonError {
    problem: Problem,
    line: usize,
    column: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Problem {
    Expected(&'static str),
    TooDeep,
}

impl JsonError {
    pub(crate) fn is_too_deep(&self) -> bool {
        self.problem == Problem::TooDeep
    }
}

impl fmt::Display for JsonError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.problem {
            Problem::Expected(what) => write!(f, "expected {what}")?,
            Problem::TooDeep => write!(f, "values are nested more than {JSON_NESTING_MAX} deep")?,
        }
        write!(f, " at line {}, column {}", self.line, self.column)
    }
}

pub(super) fn parse(text: &str, allows_comments: bool) -> Result<Json, JsonError> {
    let text = text.trim_start_matches('\u{feff}');
    let mut parser = Parser { text, at: 0, allows_comments };
    let parsed = parser.value(0).and_then(|value| match parser.next_token() {
        None => Ok(value),
        Some(_) => Err(Problem::Expected("the end of the text")),
    });
    parsed.map_err(|problem| {
        let before = &text[..parser.at];
        let line = before.rsplit('\n').next().unwrap_or_default();
        JsonError { problem, line: before.split('\n').count(), column: line.chars().count() + 1 }
    })
}

struct Parser<'a> {
    text: &'a str,
    /// Always at the start of a character.
    at: usize,
    allows_comments: bool,
}

impl Parser<'_> {
    fn value(&mut self, depth: usize) -> Result<Json, Problem> {
        match self.next_token() {
            Some(b'[' | b'{') if depth == JSON_NESTING_MAX => Err(Problem::TooDeep),
            Some(b'[') => self.array(depth + 1),
            Some(b'{') => self.object(depth + 1),
            Some(b'"') => self.string().map(Json::String),
            Some(b'-' | b'0'..=b'9') => self.number(),
            _ if self.skip("null") => Ok(Json::Null),
            _ if self.skip("true") => Ok(Json::Bool(true)),
            _ if self.skip("false") => Ok(Json::Bool(false)),
            _ => Err(Problem::Expected("a value")),
        }
    }

    fn array(&mut self, depth: usize) -> Result<Json, Problem> {
        self.at += 1;
        let mut items = Vec::new();
        while !self.skip_token(b']') {
            if !items.is_empty() && !self.skip_token(b',') {
                return Err(Problem::Expected("',' or ']'"));
            }
            items.push(self.value(depth)?);
        }
        Ok(Json::Array(items))
    }

    fn object(&mut self, depth: usize) -> Result<Json, Problem> {
        self.at += 1;
        let mut entries = Vec::new();
        while !self.skip_token(b'}') {
            if !entries.is_empty() && !self.skip_token(b',') {
                return Err(Problem::Expected("',' or '}'"));
            }
            if self.next_token() != Some(b'"') {
                return Err(Problem::Expected("a key in double quotes"));
            }
            let key = self.string()?;
            if !self.skip_token(b':') {
                return Err(Problem::Expected("':'"));
            }
            entries.push((key, self.value(depth)?));
        }
        Ok(Json::Object(without_repeated_keys(entries)))
    }

    fn string(&mut self) -> Result<String, Problem> {
        self.at += 1;
        let mut string = String::new();
        loop {
            let start = self.at;
            self.skip_while(|byte| byte >= 0x20 && byte != b'"' && byte != b'\\');
            string.push_str(&self.text[start..self.at]);
            if self.skip("\"") {
                return Ok(string);
            }
            if !self.skip("\\") {
                return Err(Problem::Expected("'\"', or an escaped control character"));
            }
            string.push(self.escape().ok_or(Problem::Expected("a valid escape"))?);
        }
    }

    fn escape(&mut self) -> Option<char> {
        if self.skip("u") {
            let first = self.code_unit()?;
            let is_pair = (0xd800..0xdc00).contains(&first) && self.skip("\\u");
            let second = if is_pair { Some(self.code_unit()?) } else { None };
            return char::decode_utf16([first].into_iter().chain(second)).next()?.ok();
        }
        let escaped = match self.peek()? {
            byte @ (b'"' | b'\\' | b'/') => char::from(byte),
            b'b' => '\u{8}',
            b'f' => '\u{c}',
            b'n' => '\n',
            b'r' => '\r',
            b't' => '\t',
            _ => return None,
        };
        self.at += 1;
        Some(escaped)
    }

    fn code_unit(&mut self) -> Option<u16> {
        let digits = self.text.get(self.at..self.at + 4).filter(|text| !text.starts_with('+'))?;
        let unit = u16::from_str_radix(digits, 16).ok()?;
        self.at += 4;
        Some(unit)
    }

    fn number(&mut self) -> Result<Json, Problem> {
        let start = self.at;
        self.skip("-");
        if !self.skip("0") {
            self.digits()?;
        }
        if self.skip(".") {
            self.digits()?;
        }
        if self.skip("e") || self.skip("E") {
            let _ = self.skip("+") || self.skip("-");
            self.digits()?;
        }
        Ok(Json::Number(self.text[start..self.at].to_owned()))
    }

    fn digits(&mut self) -> Result<(), Problem> {
        let start = self.at;
        self.skip_while(|byte| byte.is_ascii_digit());
        if self.at == start { Err(Problem::Expected("a digit")) } else { Ok(()) }
    }

    /// Skips white space and comments, and returns the next byte.
    fn next_token(&mut self) -> Option<u8> {
        loop {
            self.skip_while(|byte| matches!(byte, b' ' | b'\t' | b'\n' | b'\r'));
            if !self.allows_comments {
                return self.peek();
            }
            if self.skip("//") {
                self.skip_while(|byte| byte != b'\n' && byte != b'\r');
            } else if let Some(comment) = self.text[self.at..].strip_prefix("/*")
                && let Some(length) = comment.find("*/")
            {
                self.at += length + 4;
            } else {
                return self.peek();
            }
        }
    }

    fn skip_token(&mut self, byte: u8) -> bool {
        let is_next = self.next_token() == Some(byte);
        self.at += usize::from(is_next);
        is_next
    }

    fn skip(&mut self, word: &str) -> bool {
        let is_next = self.text[self.at..].starts_with(word);
        self.at += if is_next { word.len() } else { 0 };
        is_next
    }

    fn skip_while(&mut self, skips: impl Fn(u8) -> bool) {
        while self.peek().is_some_and(&skips) {
            self.at += 1;
        }
    }

    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.at).copied()
    }
}

fn without_repeated_keys(entries: Vec<(String, Json)>) -> Vec<(String, Json)> {
    let repeats = |index: usize| entries[..index].iter().any(|(key, _)| *key == entries[index].0);
    if entries.len() <= 32 && !(0..entries.len()).any(repeats) {
        return entries;
    }
    let mut places = HashMap::new();
    let mut unique: Vec<(String, Json)> = Vec::with_capacity(entries.len());
    for (key, value) in entries {
        let place = *places.entry(key.clone()).or_insert(unique.len());
        match unique.get_mut(place) {
            Some(entry) => entry.1 = value,
            None => unique.push((key, value)),
        }
    }
    unique
}
