//! Splits Protobuf text into tokens: to read the values of options, which protox leaves as text,
//! and to enforce limits before protox sees a file.

use crate::errors::{SchemaError, invalid};
use crate::json::write_display;
use crate::limits::{DECLARATIONS_MAX, NAME_BYTES_MAX};

/// protox copies the options of an `extensions` statement for each of its ranges.
const RANGES_WITH_OPTIONS_MAX: usize = 16;

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Token<'a> {
    /// A name or a number, with its dots.
    Word(&'a str),
    Text(Vec<u8>),
    Mark(u8),
}

pub(super) struct Tokens<'a> {
    text: &'a str,
    rest: &'a str,
}

impl<'a> Tokens<'a> {
    pub(super) fn new(text: &'a str) -> Tokens<'a> {
        Tokens { text, rest: text }
    }

    pub(super) fn next(&mut self) -> Result<Option<Token<'a>>, SchemaError> {
        self.skip_comments()?;
        let Some(first) = self.rest.chars().next() else { return Ok(None) };
        let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '.';
        if is_word(first) {
            let mut before = first;
            let end = self.rest.find(|c: char| {
                let is_exponent_sign = first.is_ascii_digit()
                    && matches!((std::mem::replace(&mut before, c), c), ('e' | 'E', '+' | '-'));
                !is_word(c) && !is_exponent_sign
            });
            let (word, rest) = self.rest.split_at(end.unwrap_or(self.rest.len()));
            self.rest = rest;
            return Ok(Some(Token::Word(word)));
        }
        if !first.is_ascii_punctuation() {
            return self.error(&format!("unexpected character {first:?}"));
        }
        self.rest = &self.rest[1..];
        if first != '"' && first != '\'' {
            return Ok(Some(Token::Mark(first as u8)));
        }
        match self.string(first) {
            Some(bytes) => Ok(Some(Token::Text(bytes))),
            None => self.error("a string has an invalid escape, or does not end on its line"),
        }
    }

    fn skip_comments(&mut self) -> Result<(), SchemaError> {
        loop {
            self.rest = self.rest.trim_start_matches([' ', '\t', '\n', '\r', '\x0b', '\x0c']);
            if self.rest.starts_with("//") || self.rest.starts_with('#') {
                self.rest = self.rest.trim_start_matches(|c| c != '\n');
            } else if let Some(comment) = self.rest.strip_prefix("/*") {
                match comment.find("*/") {
                    Some(end) if !comment[..=end].contains("/*") => self.rest = &comment[end + 2..],
                    _ => return self.error("a comment does not end, or contains /*"),
                }
            } else {
                return Ok(());
            }
        }
    }

    fn string(&mut self, quote: char) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        loop {
            let c = match self.character().filter(|c| !matches!(c, '\n' | '\0'))? {
                c if c == quote => return Some(bytes),
                '\\' if self.rest.starts_with(|c: char| c.is_digit(8)) => {
                    bytes.push(self.digits(8, 3)?.try_into().ok()?);
                    continue;
                }
                '\\' => match self.character()? {
                    'x' | 'X' => {
                        bytes.push(self.digits(16, 2)?.try_into().ok()?);
                        continue;
                    }
                    'u' => char::from_u32(self.digits(16, 4)?)?,
                    'U' => char::from_u32(self.digits(16, 8)?)?,
                    c @ ('\\' | '\'' | '"' | '?') => c,
                    c => char::from(7 + "abtnvfr".find(c)? as u8),
                },
                c => c,
            };
            bytes.extend(c.encode_utf8(&mut [0; 4]).bytes());
        }
    }

    fn character(&mut self) -> Option<char> {
        let c = self.rest.chars().next()?;
        self.rest = &self.rest[c.len_utf8()..];
        Some(c)
    }

    fn digits(&mut self, radix: u32, most: usize) -> Option<u32> {
        let count = self.rest.chars().take(most).take_while(|c| c.is_digit(radix)).count();
        let (digits, rest) = self.rest.split_at(count);
        self.rest = rest;
        u32::from_str_radix(digits, radix).ok()
    }

    fn error<T>(&self, message: &str) -> Result<T, SchemaError> {
        let line = self.text[..self.text.len() - self.rest.len()].split('\n').count();
        invalid(format!("line {line}: {message}"))
    }
}

/// Refuses a file for which the parser or the linker would need far more memory or time than its
/// size suggests.
pub(super) fn check_limits(text: &str) -> Result<(), SchemaError> {
    let mut tokens = Tokens::new(text);
    let (mut declarations, mut name_bytes, mut before) = (0, 0, "");
    // The number of ranges so far, within an `extensions` statement.
    let mut ranges = None;
    while let Some(token) = tokens.next()? {
        let word = if let Token::Word(word) = token { word } else { "" };
        let continues_name = before.ends_with('.') || word.starts_with('.');
        name_bytes = word.len() + if continues_name { name_bytes } else { 0 };
        match token {
            Token::Word(_) if before == "extensions" && word.starts_with(char::is_numeric) => {
                ranges = Some(1);
            }
            Token::Mark(b',') => ranges = ranges.map(|count| count + 1),
            Token::Mark(b';') => ranges = None,
            Token::Mark(b'[') if ranges.take() > Some(RANGES_WITH_OPTIONS_MAX) => {
                return too_large(
                    RANGES_WITH_OPTIONS_MAX,
                    "extension ranges with the same options",
                );
            }
            Token::Mark(b'=') if before == "edition" && declarations == 0 => {
                return invalid("Protobuf editions are not supported: use proto2 or proto3");
            }
            _ => {}
        }
        declarations += usize::from(matches!(token, Token::Mark(b',' | b';' | b'{')));
        if declarations > DECLARATIONS_MAX {
            return too_large(DECLARATIONS_MAX, "declarations");
        }
        if name_bytes > NAME_BYTES_MAX {
            return too_large(NAME_BYTES_MAX, "bytes in one name");
        }
        before = word;
    }
    Ok(())
}

fn too_large(limit: usize, what: &str) -> Result<(), SchemaError> {
    Err(SchemaError::TooLarge(format!("the schema has more than {limit} {what}")))
}

/// A string literal. Valid UTF-8 stays as it is.
pub(super) fn literal(bytes: &[u8]) -> String {
    let mut out = String::from('"');
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                '"' | '\'' | '\\' => out.extend(['\\', c]),
                '\x07'..='\r' => out.extend(['\\', char::from(b"abtnvfr"[c as usize - 7])]),
                '\0'..='\x1f' => write_display(&mut out, format_args!("\\{:03o}", c as u8)),
                _ => out.push(c),
            }
        }
        for byte in chunk.invalid() {
            write_display(&mut out, format_args!("\\{byte:03o}"));
        }
    }
    out + "\""
}
