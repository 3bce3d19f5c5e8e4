//! Finds the values at a path of a JSON document without building a tree, and keeps the digits of
//! numbers. It reads no more than it must, so it does not notice every syntax error.

use std::borrow::Cow;

use memchr::{memchr, memchr2};

use crate::limits::JSON_DEPTH_MAX;

/// What a condition is tested on.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Found<'a> {
    Null,
    /// A string without its quotes and escapes.
    Text(&'a [u8]),
    /// A number, `true` or `false`.
    Literal(&'a [u8]),
    /// Bytes that may contain JSON's escapes: an object, an array, or a whole key or value.
    Raw(&'a [u8]),
}

/// Whether a value at `path` passes `test`. The path has names and array indexes, separated by
/// dots. Without an index, every element of an array is tried.
pub(crate) fn any_at(json: &[u8], path: &str, test: &mut dyn FnMut(Found<'_>) -> bool) -> bool {
    let rest = json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(json);
    Walker { rest, test }.value(path.as_bytes(), 0).unwrap_or(false)
}

/// Whether two documents differ only in the white space between their tokens.
pub(crate) fn is_same(one: &[u8], other: &[u8]) -> bool {
    fn tokens(json: &[u8]) -> impl Iterator<Item = &u8> {
        let (mut is_in_string, mut is_escaped) = (false, false);
        json.iter().filter(move |byte| {
            is_in_string ^= **byte == b'"' && !is_escaped;
            is_escaped = **byte == b'\\' && !is_escaped;
            is_in_string || !byte.is_ascii_whitespace()
        })
    }
    tokens(one).eq(tokens(other))
}

/// The text of a string or a literal that is the whole document, or its only field.
pub(crate) fn sole_value(json: &[u8]) -> Option<Cow<'_, [u8]>> {
    let mut walker = Walker { rest: json, test: &mut |_| false };
    let is_object = walker.take(b'{');
    if is_object {
        walker.string()?;
        walker.take(b':').then_some(())?;
    }
    walker.peek()?;
    let start = walker.rest;
    walker.skip()?;
    let value = start.get(..start.len() - walker.rest.len())?;
    match value {
        _ if is_object && !walker.take(b'}') => None,
        [b'"', text @ .., b'"'] => Some(unescape(text)),
        [b'[' | b'{', ..] => None,
        literal => Some(Cow::Borrowed(literal)),
    }
}

struct Walker<'a, 'b> {
    rest: &'a [u8],
    test: &'b mut dyn FnMut(Found<'_>) -> bool,
}

/// The methods return `None` at a syntax error. They consume a value, unless they find a match.
impl<'a> Walker<'a, '_> {
    fn value(&mut self, path: &[u8], depth: usize) -> Option<bool> {
        let (first, start) = (self.peek()?, self.rest);
        let is_inside = match first {
            b'[' if depth < JSON_DEPTH_MAX => self.array(path, depth + 1)?,
            b'{' if depth < JSON_DEPTH_MAX && !path.is_empty() => self.object(path, depth + 1)?,
            _ => self.skip().map(|()| false)?,
        };
        if is_inside || !path.is_empty() {
            return Some(is_inside);
        }
        Some(match start.get(..start.len() - self.rest.len())? {
            [b'"', text @ .., b'"'] => (self.test)(Found::Text(&unescape(text))),
            raw @ [b'[' | b'{', ..] => (self.test)(Found::Raw(raw)),
            b"null" => (self.test)(Found::Null),
            literal => (self.test)(Found::Literal(literal)),
        })
    }

    fn object(&mut self, path: &[u8], depth: usize) -> Option<bool> {
        self.take(b'{');
        while !self.take(b'}') {
            let name = unescape(self.string()?);
            self.take(b':').then_some(())?;
            // A name may itself contain dots.
            match path.strip_prefix(&*name) {
                Some(inner @ [] | [b'.', inner @ ..]) => {
                    if self.value(inner, depth)? {
                        return Some(true);
                    }
                }
                _ => self.skip()?,
            }
            self.take(b',');
        }
        Some(false)
    }

    fn array(&mut self, path: &[u8], depth: usize) -> Option<bool> {
        let (head, after) = path.split_at(memchr(b'.', path).unwrap_or(path.len()));
        let wanted = str::from_utf8(head).ok().and_then(|head| head.parse::<usize>().ok());
        let path = if wanted.is_some() { after.get(1..).unwrap_or_default() } else { path };
        self.take(b'[');
        let mut index = 0;
        while !self.take(b']') {
            if wanted.is_some_and(|wanted| wanted != index) {
                self.skip()?;
            } else if self.value(path, depth)? {
                return Some(true);
            }
            self.take(b',');
            index += 1;
        }
        Some(false)
    }

    /// Does not recurse, so that no document is too deep.
    fn skip(&mut self) -> Option<()> {
        let mut depth = 0_usize;
        loop {
            let length = match self.peek()? {
                b'"' => self.string().map(|_| 0)?,
                b'[' | b'{' => {
                    depth += 1;
                    1
                }
                b']' | b'}' => {
                    depth = depth.checked_sub(1)?;
                    1
                }
                b',' | b':' => (depth > 0).then_some(1)?,
                _ => {
                    let ends = |byte: &u8| byte.is_ascii_whitespace() || b",:]}\"".contains(byte);
                    self.rest.iter().position(ends).unwrap_or(self.rest.len())
                }
            };
            self.rest = self.rest.get(length..)?;
            if depth == 0 {
                return Some(());
            }
        }
    }

    /// What stands between the quotes.
    fn string(&mut self) -> Option<&'a [u8]> {
        self.take(b'"').then_some(())?;
        let (text, mut end) = (self.rest, 0);
        loop {
            end += memchr2(b'"', b'\\', text.get(end..)?)?;
            if text.get(end) == Some(&b'"') {
                self.rest = text.get(end + 1..)?;
                return text.get(..end);
            }
            end += 2;
        }
    }

    fn peek(&mut self) -> Option<u8> {
        self.rest = self.rest.trim_ascii_start();
        self.rest.first().copied()
    }

    fn take(&mut self, byte: u8) -> bool {
        let is_next = self.peek() == Some(byte);
        if is_next {
            self.rest = self.rest.get(1..).unwrap_or_default();
        }
        is_next
    }
}

/// Replaces JSON's escapes. A backslash that begins none stays.
pub(crate) fn unescape(mut text: &[u8]) -> Cow<'_, [u8]> {
    if memchr(b'\\', text).is_none() {
        return Cow::Borrowed(text);
    }
    let mut plain = Vec::with_capacity(text.len());
    while let Some(at) = memchr(b'\\', text) {
        let (before, from) = text.split_at(at);
        plain.extend_from_slice(before);
        let (character, length) = escaped(from).unwrap_or(('\\', 1));
        plain.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        text = from.get(length..).unwrap_or_default();
    }
    plain.extend_from_slice(text);
    Cow::Owned(plain)
}

/// The character of the escape at the start of `text`, and the length of the escape.
fn escaped(text: &[u8]) -> Option<(char, usize)> {
    let unit = |at: usize| {
        let digits = text.get(at..at + 6)?.strip_prefix(b"\\u")?;
        u16::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()
    };
    let character = match *text.get(1)? {
        b'u' => {
            let character = char::decode_utf16([unit(0)?, unit(6).unwrap_or(0)]).next()?.ok()?;
            return Some((character, 6 * character.len_utf16()));
        }
        b'n' => '\n',
        b'r' => '\r',
        b't' => '\t',
        b'b' => '\u{8}',
        b'f' => '\u{c}',
        byte @ (b'"' | b'\\' | b'/') => char::from(byte),
        _ => return None,
    };
    Some((character, 2))
}
