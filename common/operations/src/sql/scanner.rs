//! Checks a JSON document, and finds its values without copying them. Unlike `serde_json` it keeps
//! the digits of numbers, which decide the type of a column, and takes `NaN` as DuckDB does. It
//! refuses all that DuckDB would fail on.

#![expect(clippy::indexing_slicing, reason = "it indexes only what it has scanned")]

use std::borrow::Cow;
use std::collections::HashSet;

/// Bounds the stack.
const DEPTH_MAX: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Null,
    Boolean,
    /// A number without a point and an exponent.
    Whole,
    Fraction,
    /// `NaN`, `Infinity` or `-Infinity`.
    NotFinite,
    String,
    /// A string with a backslash.
    Escaped,
    Array,
    Object,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ScanError {
    #[error("it is not JSON from byte {0} on")]
    Syntax(usize),
    #[error("it has the field {0:?} twice")]
    RepeatedField(String),
    #[error("it has half a surrogate pair at byte {0}")]
    Surrogate(usize),
    #[error("the number at byte {0} exceeds every type")]
    Overflow(usize),
    #[error("it is nested more than {DEPTH_MAX} deep")]
    TooDeep,
}

/// A value. Those inside an array follow it, and so do the names and values inside an object.
#[derive(Clone, Copy)]
struct Token {
    kind: Kind,
    start: usize,
    end: usize,
    /// How many tokens are inside.
    inside: usize,
}

/// Keeps its memory from one document to the next.
#[derive(Default)]
pub(super) struct Scanner {
    tokens: Vec<Token>,
    /// Of the names in the open objects.
    hashes: Vec<u64>,
}

#[derive(Clone, Copy)]
pub(super) struct Value<'a> {
    document: &'a str,
    token: Token,
    inside: &'a [Token],
}

impl Scanner {
    pub(super) fn scan<'a>(&'a mut self, document: &'a str) -> Result<Value<'a>, ScanError> {
        self.tokens.clear();
        self.hashes.clear();
        let mut scan = Scan { document, at: 0, tokens: &mut self.tokens, hashes: &mut self.hashes };
        scan.value(0)?;
        if scan.next().is_some() {
            return Err(ScanError::Syntax(scan.at));
        }
        Ok(Value::first(document, &self.tokens))
    }
}

impl<'a> Value<'a> {
    fn first(document: &'a str, tokens: &'a [Token]) -> Self {
        Self { document, token: tokens[0], inside: &tokens[1..=tokens[0].inside] }
    }

    pub(super) fn kind(self) -> Kind {
        self.token.kind
    }

    /// As it stands in the document.
    pub(super) fn json(self) -> &'a str {
        &self.document[self.token.start..self.token.end]
    }

    /// The text of a string.
    pub(super) fn text(self) -> Cow<'a, str> {
        match self.kind() {
            // The scan has checked the escapes.
            Kind::Escaped => Cow::Owned(serde_json::from_str(self.json()).unwrap_or_default()),
            _ => Cow::Borrowed(&self.document[self.token.start + 1..self.token.end - 1]),
        }
    }

    pub(super) fn items(self) -> impl Iterator<Item = Value<'a>> {
        let mut rest = self.inside;
        std::iter::from_fn(move || {
            let (item, after) = rest.split_at(rest.first()?.inside + 1);
            rest = after;
            Some(Value::first(self.document, item))
        })
    }

    /// The names and values of an object.
    pub(super) fn entries(self) -> impl Iterator<Item = (Value<'a>, Value<'a>)> {
        let mut items = self.items();
        std::iter::from_fn(move || items.next().zip(items.next()))
    }
}

struct Scan<'a> {
    document: &'a str,
    at: usize,
    tokens: &'a mut Vec<Token>,
    hashes: &'a mut Vec<u64>,
}

impl Scan<'_> {
    fn rest(&self) -> &[u8] {
        &self.document.as_bytes()[self.at..]
    }

    /// The next byte after white space.
    fn next(&mut self) -> Option<u8> {
        loop {
            match self.rest().first().copied() {
                Some(b' ' | b'\t' | b'\n' | b'\r') => self.at += 1,
                other => return other,
            }
        }
    }

    fn skip(&mut self, word: &str) -> bool {
        let is_next = self.rest().starts_with(word.as_bytes());
        self.at += if is_next { word.len() } else { 0 };
        is_next
    }

    fn skip_mark(&mut self, mark: u8) -> bool {
        let is_next = self.next() == Some(mark);
        self.at += usize::from(is_next);
        is_next
    }

    fn require(&self, holds: bool) -> Result<(), ScanError> {
        if holds { Ok(()) } else { Err(ScanError::Syntax(self.at)) }
    }

    fn value(&mut self, depth: usize) -> Result<(), ScanError> {
        let (first, start) = (self.next(), self.at);
        let kind = match first {
            Some(b'"') => self.string()?,
            Some(b'0'..=b'9') => self.number()?,
            Some(b'[' | b'{') if depth == DEPTH_MAX => return Err(ScanError::TooDeep),
            Some(b'[') => return self.container(Kind::Array, depth + 1),
            Some(b'{') => return self.container(Kind::Object, depth + 1),
            _ if self.skip("null") => Kind::Null,
            _ if self.skip("true") || self.skip("false") => Kind::Boolean,
            _ if self.skip("NaN") || self.skip("Infinity") || self.skip("-Infinity") => {
                Kind::NotFinite
            }
            _ => self.number()?,
        };
        self.tokens.push(Token { kind, start, end: self.at, inside: 0 });
        Ok(())
    }

    fn container(&mut self, kind: Kind, depth: usize) -> Result<(), ScanError> {
        let (index, start, outer_names) = (self.tokens.len(), self.at, self.hashes.len());
        self.tokens.push(Token { kind, start, end: start, inside: 0 });
        self.at += 1;
        while !self.skip_mark(if kind == Kind::Array { b']' } else { b'}' }) {
            let may_follow = self.tokens.len() == index + 1 || self.skip_mark(b',');
            self.require(may_follow)?;
            if kind == Kind::Object {
                self.name()?;
            }
            self.value(depth)?;
        }
        let inside = self.tokens.len() - index - 1;
        self.tokens[index] = Token { kind, start, end: self.at, inside };
        let hashes = &mut self.hashes[outer_names..];
        hashes.sort_unstable();
        if hashes.windows(2).any(|pair| pair[0] == pair[1]) {
            let mut seen = HashSet::new();
            let entries = Value::first(self.document, &self.tokens[index..]).entries();
            if let Some(name) = entries.map(|it| it.0.text()).find(|it| !seen.insert(it.clone())) {
                return Err(ScanError::RepeatedField(name.into_owned()));
            }
        }
        self.hashes.truncate(outer_names);
        Ok(())
    }

    fn name(&mut self) -> Result<(), ScanError> {
        let (first, start) = (self.next(), self.at);
        self.require(first == Some(b'"'))?;
        let token = Token { kind: self.string()?, start, end: self.at, inside: 0 };
        self.tokens.push(token);
        let name = Value { document: self.document, token, inside: &[] }.text();
        self.hashes.push(name.bytes().fold(0, |hash, byte| hash.rotate_left(7) ^ u64::from(byte)));
        let has_colon = self.skip_mark(b':');
        self.require(has_colon)
    }

    fn string(&mut self) -> Result<Kind, ScanError> {
        let mut kind = Kind::String;
        self.at += 1;
        loop {
            self.at += plain_length(self.rest());
            match self.rest() {
                [b'"', ..] => {
                    self.at += 1;
                    return Ok(kind);
                }
                [b'\\', b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't', ..] => self.at += 2,
                _ => self.escaped_character()?,
            }
            kind = Kind::Escaped;
        }
    }

    fn escaped_character(&mut self) -> Result<(), ScanError> {
        let start = self.at;
        match self.code_unit().ok_or(ScanError::Syntax(start))? {
            0xd800..0xdc00 if matches!(self.code_unit(), Some(0xdc00..0xe000)) => Ok(()),
            0xd800..0xe000 => Err(ScanError::Surrogate(start)),
            _ => Ok(()),
        }
    }

    fn code_unit(&mut self) -> Option<u32> {
        let mut digits = self.rest().strip_prefix(b"\\u")?.get(..4)?.iter();
        let unit =
            digits.try_fold(0, |unit, it| Some(unit * 16 + char::from(*it).to_digit(16)?))?;
        self.at += 6;
        Some(unit)
    }

    fn number(&mut self) -> Result<Kind, ScanError> {
        let start = self.at;
        self.skip("-");
        if !self.skip("0") {
            self.digits()?;
        }
        let whole_end = self.at;
        if self.skip(".") {
            self.digits()?;
        }
        let has_exponent = self.skip("e") || self.skip("E");
        if has_exponent {
            let _ = self.skip("+") || self.skip("-");
            self.digits()?;
        }
        let may_overflow = has_exponent || whole_end - start > f64::MAX_10_EXP as usize;
        if may_overflow && self.document[start..self.at].parse().is_ok_and(f64::is_infinite) {
            return Err(ScanError::Overflow(start));
        }
        Ok(if self.at == whole_end { Kind::Whole } else { Kind::Fraction })
    }

    fn digits(&mut self) -> Result<(), ScanError> {
        let count = self.rest().iter().take_while(|byte| byte.is_ascii_digit()).count();
        self.at += count;
        self.require(count > 0)
    }
}

/// The bytes before the first quote, backslash or control character. It tests eight at a time:
/// subtracting from each sets the high bit of the first one that is too small.
fn plain_length(bytes: &[u8]) -> usize {
    const ONES: u64 = u64::MAX / 0xff;
    let below = |word: u64, limit: u64| word.wrapping_sub(ONES * limit) & !word & (ONES << 7);
    let equal = |word: u64, byte: u8| below(word ^ (ONES * u64::from(byte)), 1);
    let mut length = 0;
    while let Some(chunk) = bytes[length..].first_chunk() {
        let word = u64::from_le_bytes(*chunk);
        let found = below(word, 0x20) | equal(word, b'"') | equal(word, b'\\');
        if found != 0 {
            return length + found.trailing_zeros() as usize / 8;
        }
        length += 8;
    }
    length + bytes[length..].iter().take_while(|it| !matches!(it, ..0x20 | b'"' | b'\\')).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scan(document: &str) -> Result<(), ScanError> {
        Scanner::default().scan(document).map(drop)
    }

    #[test]
    fn it_agrees_with_serde_on_damaged_documents() {
        const SEED: u64 = 63;
        println!("seed {SEED}");
        let mut random = fastrand::Rng::with_seed(SEED);
        let document = r#"{"name": "a long text with é, \n and \u00e4", "items": [1, -0.5e1, {}],
            "nested": {"truth": true, "nothing": null, "none": []}}"#;
        let marks: Vec<char> = "{}[]\",:\\-0.eu \n\u{1}".chars().collect();
        for _ in 0..20_000 {
            let mut damaged: Vec<char> = document.chars().collect();
            for _ in 0..random.usize(..3) {
                let (at, mark) =
                    (random.usize(..damaged.len()), marks[random.usize(..marks.len())]);
                damaged.splice(at..at + random.usize(..2), random.bool().then_some(mark));
            }
            let damaged = String::from_iter(damaged);
            let is_json = serde_json::from_str::<serde_json::Value>(&damaged).is_ok();
            assert_eq!(scan(&damaged).is_ok(), is_json, "{damaged}");
        }
    }

    #[test]
    fn what_duckdb_fails_on_is_named() {
        assert_eq!(scan(r#"{"a":[NaN,-Infinity,"\ud83d\ude00"],"b":{"a":1}}"#), Ok(()));
        let repeated = ScanError::RepeatedField("a".to_owned());
        assert_eq!(scan(r#"[{"a":1,"b":{},"\u0061":2}]"#), Err(repeated));
        assert_eq!(scan(r#""\ud83d!""#), Err(ScanError::Surrogate(1)));
        assert_eq!(scan("[1e400]"), Err(ScanError::Overflow(1)));
        assert_eq!(scan(&"[".repeat(DEPTH_MAX + 1)), Err(ScanError::TooDeep));
    }
}
