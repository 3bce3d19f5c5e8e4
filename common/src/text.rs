//! Reads text files as people save them: UTF-8 with or without a byte order mark, UTF-16 with one
//! (as Windows tools write it), and Latin-1 (as Java reads `.properties` files). All code that
//! reads a user's text file goes through this module.
//!
//! [`printable`] makes others' text safe to show.

use std::borrow::Cow;
use std::io::{self, Read};
use std::path::Path;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

const UTF8_MARK: &[u8] = &[0xef, 0xbb, 0xbf];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ByteOrder {
    Little,
    Big,
}

impl ByteOrder {
    fn marked(bytes: &[u8]) -> Option<Self> {
        match bytes {
            [0xff, 0xfe, ..] => Some(Self::Little),
            [0xfe, 0xff, ..] => Some(Self::Big),
            _ => None,
        }
    }

    fn unit(self, pair: [u8; 2]) -> u16 {
        match self {
            Self::Little => u16::from_le_bytes(pair),
            Self::Big => u16::from_be_bytes(pair),
        }
    }
}

/// Reads a whole text file and decodes it.
pub fn read_text(path: impl AsRef<Path>) -> io::Result<String> {
    std::fs::read(path).map(decode)
}

/// Decodes a text and drops its byte order mark. Bytes that are not UTF-8 are read as Latin-1.
pub fn decode(bytes: Vec<u8>) -> String {
    if let Some(order) = ByteOrder::marked(&bytes) {
        let pairs = bytes.as_chunks().0.iter().skip(1);
        let units = pairs.map(|pair| order.unit(*pair));
        let chars = char::decode_utf16(units);
        return chars.map(|c| c.unwrap_or(char::REPLACEMENT_CHARACTER)).collect();
    }
    let bytes = match bytes.strip_prefix(UTF8_MARK) {
        Some(rest) => rest.to_vec(),
        None => bytes,
    };
    String::from_utf8(bytes)
        .unwrap_or_else(|error| error.into_bytes().into_iter().map(char::from).collect())
}

/// The lines of a text, terminated as in Java: by `\n`, `\r\n` or `\r`.
pub fn lines(text: &str) -> impl Iterator<Item = &str> {
    let mut rest = text;
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        let end = rest.find(['\n', '\r']).unwrap_or(rest.len());
        let (line, ending) = rest.split_at(end);
        let behind = ending.strip_prefix("\r\n").or_else(|| ending.get(1..));
        rest = behind.unwrap_or_default();
        Some(line)
    })
}

/// Removes a byte order mark from a stream and converts UTF-16 to UTF-8. All other bytes pass
/// unchanged, since a record may hold anything.
pub struct TextStream<R> {
    input: R,
    state: State,
    /// Bytes that were read but not returned yet.
    waiting: Vec<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Start,
    Plain,
    Utf16(ByteOrder),
}

impl<R: Read> TextStream<R> {
    pub fn new(input: R) -> Self {
        Self { input, state: State::Start, waiting: Vec::new() }
    }

    /// Reads until it is clear whether the stream begins with a byte order mark. A first byte that
    /// cannot begin one decides it, so that a single typed letter is not held back.
    fn begin(&mut self) -> io::Result<()> {
        let mut start = [0; 3];
        let mut count = 0;
        while count < start.len() && might_be_mark(&start[..count]) {
            match self.input.read(&mut start[count..]) {
                Ok(0) => break,
                Ok(more) => count += more,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        let start = &start[..count];
        let (state, mark_size) = match ByteOrder::marked(start) {
            Some(order) => (State::Utf16(order), 2),
            None if start == UTF8_MARK => (State::Plain, 3),
            None => (State::Plain, 0),
        };
        self.state = state;
        self.waiting = start[mark_size..].to_vec();
        Ok(())
    }

    /// Decodes the next part of a UTF-16 text into `to`, as UTF-8. The bytes of an incomplete
    /// character stay in `waiting`.
    fn read_utf16(&mut self, order: ByteOrder, to: &mut [u8]) -> io::Result<usize> {
        let mut encoded = std::mem::take(&mut self.waiting);
        loop {
            let known = encoded.len();
            // Reads only what is sure to fit in `to`: a unit of two bytes becomes at most three.
            encoded.resize(known + (to.len() / 3).clamp(4, 1 << 20), 0);
            let read = self.input.read(&mut encoded[known..]);
            // The caller may try again, as after an interruption.
            let count = read.inspect_err(|_| self.waiting = encoded[..known].to_vec())?;
            encoded.truncate(known + count);
            let whole = if count == 0 { encoded.len() } else { whole_units(order, &encoded) };
            if whole == 0 && count > 0 {
                continue;
            }
            let units = encoded[..whole].as_chunks().0.iter().map(|pair| order.unit(*pair));
            let chars = char::decode_utf16(units);
            let text: String = chars.map(|c| c.unwrap_or(char::REPLACEMENT_CHARACTER)).collect();
            self.waiting = encoded.split_off(whole);
            to[..text.len()].copy_from_slice(text.as_bytes());
            return Ok(text.len());
        }
    }
}

fn might_be_mark(start: &[u8]) -> bool {
    UTF8_MARK.starts_with(start) || matches!(start, [0xff | 0xfe])
}

/// The length of the complete characters: without an odd last byte or the first half of a surrogate
/// pair.
fn whole_units(order: ByteOrder, bytes: &[u8]) -> usize {
    let whole = bytes.len() & !1;
    match bytes[..whole].last_chunk::<2>() {
        Some(last) if (0xd800..0xdc00).contains(&order.unit(*last)) => whole - 2,
        _ => whole,
    }
}

impl<R: Read> Read for TextStream<R> {
    /// `to` should have room for at least 16 bytes.
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        if self.state == State::Start {
            self.begin()?;
        }
        if let State::Utf16(order) = self.state {
            return self.read_utf16(order, to);
        }
        if self.waiting.is_empty() {
            return self.input.read(to);
        }
        let count = self.waiting.len().min(to.len());
        to[..count].copy_from_slice(&self.waiting[..count]);
        self.waiting.drain(..count);
        Ok(count)
    }
}

/// Whether a character can end a line, command a terminal, or reorder the text around it.
pub fn is_unprintable(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes what [`is_unprintable`], so that a name cannot forge lines or command the terminal.
pub fn printable(text: &str) -> Cow<'_, str> {
    if !text.contains(is_unprintable) {
        return text.into();
    }
    let escaped = |c: char| if is_unprintable(c) { c.escape_debug().to_string() } else { c.into() };
    text.chars().map(escaped).collect()
}

/// Does for JSON what [`printable`] does for text: JSON itself escapes only the characters below
/// the blank.
pub(crate) fn printable_json(json: &str) -> Cow<'_, str> {
    let needs_escape = |c: char| c > ' ' && is_unprintable(c);
    if !json.contains(needs_escape) {
        return json.into();
    }
    let escaped = |c: char| match needs_escape(c) {
        true => format!("\\u{:04x}", u32::from(c)),
        false => c.into(),
    };
    json.chars().map(escaped).collect()
}

/// An error and its causes in one line. Leaves out a cause that the text before it already shows.
pub fn with_causes(error: &(dyn std::error::Error + 'static)) -> String {
    let mut line = error.to_string();
    for cause in std::iter::successors(error.source(), |cause| cause.source()) {
        let cause = cause.to_string();
        if !line.ends_with(&cause) {
            line = format!("{line}: {cause}");
        }
    }
    line
}

/// `; did you mean …?` with the most similar of the known names, if one is similar enough.
pub fn did_you_mean<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Option<String> {
    let distance_max = 3.min(name.len() / 3);
    // This also bounds the work for a long name.
    let candidates = known.into_iter().filter(|it| it.len().abs_diff(name.len()) <= distance_max);
    let (distance, nearest) = candidates.map(|it| (edit_distance(name, it), it)).min()?;
    (distance <= distance_max).then(|| format!("; did you mean {nearest:?}?"))
}

/// The Levenshtein distance.
fn edit_distance(left: &str, right: &str) -> usize {
    let right: Vec<char> = right.chars().collect();
    let mut row: Vec<usize> = (0..=right.len()).collect();
    for (index, left_char) in left.chars().enumerate() {
        let mut diagonal = index;
        let mut before = index + 1;
        let mut next = Vec::with_capacity(row.len());
        next.push(before);
        for (above, right_char) in row.iter().skip(1).zip(&right) {
            let replaced = diagonal + usize::from(left_char != *right_char);
            before = replaced.min(above + 1).min(before + 1);
            diagonal = *above;
            next.push(before);
        }
        row = next;
    }
    row.last().copied().unwrap_or_default()
}

/// Percent-encodes everything but ASCII letters, digits, `-`, `.` and `_`.
pub(crate) fn percent_encoded(text: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');
    utf8_percent_encode(text, ESCAPED).to_string()
}

/// Splits Java's options, as in `KAFKA_OPTS`, and removes their quotes. A word that begins with no
/// dash continues the option before it, since it can only be the rest of a path with a space.
pub fn java_options(text: &str) -> Vec<String> {
    let mut options: Vec<String> = Vec::new();
    let mut quote = None;
    for word in text.split_whitespace() {
        let bare = word.replace(['"', '\''], "");
        match options.last_mut() {
            Some(last) if quote.is_some() || !bare.starts_with('-') => *last += &format!(" {bare}"),
            _ => options.push(bare),
        }
        for mark in word.chars().filter(|c| matches!(c, '"' | '\'')) {
            quote = if quote == Some(mark) { None } else { quote.or(Some(mark)) };
        }
    }
    options
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cause_of_an_error_is_shown_once() {
        #[derive(Debug, thiserror::Error)]
        #[error("{0}")]
        struct Failed(&'static str, #[source] std::io::Error);

        let line = |text| with_causes(&Failed(text, std::io::Error::other("denied")));
        assert_eq!(line("cannot open"), "cannot open: denied");
        assert_eq!(line("cannot open: denied"), "cannot open: denied");
    }

    fn utf16(text: &str, order: ByteOrder) -> Vec<u8> {
        let bytes = |unit: u16| match order {
            ByteOrder::Little => unit.to_le_bytes(),
            ByteOrder::Big => unit.to_be_bytes(),
        };
        std::iter::once(0xfeff).chain(text.encode_utf16()).flat_map(bytes).collect()
    }

    /// Returns a few bytes at a time, like a slow pipe.
    struct ChunkedReader<'a>(&'a [u8], usize);

    impl Read for ChunkedReader<'_> {
        fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
            let count = self.1.min(to.len()).min(self.0.len());
            let (now, rest) = self.0.split_at(count);
            to[..count].copy_from_slice(now);
            self.0 = rest;
            Ok(count)
        }
    }

    fn streamed(bytes: &[u8], step: usize) -> Vec<u8> {
        let mut stream = TextStream::new(ChunkedReader(bytes, step));
        let (mut all, mut buffer) = (Vec::new(), [0; 16]);
        loop {
            match stream.read(&mut buffer).unwrap() {
                0 => return all,
                count => all.extend_from_slice(&buffer[..count]),
            }
        }
    }

    #[test]
    fn the_same_text_in_every_encoding_reads_the_same() {
        let text = "schlüssel\t€ 🦀 wert\r\nzwei";
        let marked = [UTF8_MARK, text.as_bytes()].concat();
        let (little, big) = (utf16(text, ByteOrder::Little), utf16(text, ByteOrder::Big));
        for bytes in [text.as_bytes(), &marked, &little, &big] {
            assert_eq!(decode(bytes.to_vec()), text);
            for step in 1..9 {
                assert_eq!(String::from_utf8(streamed(bytes, step)).unwrap(), text, "by {step}");
            }
        }
    }

    #[test]
    fn a_path_in_javas_options_may_have_spaces() {
        for text in ["-Da=/my files/x -Db", "-Da=\"/my files/x\"\n-Db", " '-Da=/my files/x' -Db "] {
            assert_eq!(java_options(text), ["-Da=/my files/x", "-Db"], "{text}");
        }
        assert_eq!(java_options("-Da='x - y' -Db"), ["-Da=x - y", "-Db"]);
    }

    #[test]
    fn lines_end_as_on_every_system() {
        let found: Vec<&str> = lines("a\nb\r\n\rc\n\nd").collect();
        assert_eq!(found, ["a", "b", "", "c", "", "d"]);
        assert_eq!(lines("a\r\n").count(), 1);
    }

    #[test]
    fn a_file_that_is_not_utf8_is_latin1() {
        assert_eq!(decode(b"name=M\xfcller".to_vec()), "name=Müller");
    }

    #[test]
    fn a_stream_keeps_binary_data() {
        for bytes in [&[0xef, 0xbb, 1, 2][..], &[0xff, 0, 7], &[0xff], &[0, 0xfe, 0xff], &[]] {
            assert_eq!(streamed(bytes, 2), bytes);
        }
    }
}
