//! A JSON value that keeps the order of keys and the text of numbers. Stored schemas depend on the
//! order, and payloads on exact numbers; `serde_json::Value` keeps neither.

mod parser;

use std::fmt::{self, Write};

pub use self::parser::JsonError;

#[derive(Clone, Debug, PartialEq)]
pub enum Json {
    Null,
    Bool(bool),
    /// The number as it was written.
    Number(String),
    String(String),
    Array(Vec<Json>),
    Object(Vec<(String, Json)>),
}

impl Json {
    /// A repeated key keeps its first place and its last value.
    pub fn parse(text: &str) -> Result<Json, JsonError> {
        parser::parse(text, false)
    }

    /// Also accepts `//` and `/* */` comments, as Java's Avro does.
    pub(super) fn parse_with_comments(text: &str) -> Result<Json, JsonError> {
        parser::parse(text, true)
    }

    pub fn get(&self, key: &str) -> Option<&Json> {
        self.as_object()?.iter().find(|(name, _)| name == key).map(|(_, value)| value)
    }

    pub fn as_str(&self) -> Option<&str> {
        if let Json::String(text) = self { Some(text) } else { None }
    }

    pub fn as_bool(&self) -> Option<bool> {
        if let Json::Bool(value) = self { Some(*value) } else { None }
    }

    /// Only for a number without a fraction and an exponent.
    pub fn as_i64(&self) -> Option<i64> {
        self.as_number()?.parse().ok()
    }

    pub fn as_f64(&self) -> Option<f64> {
        self.as_number()?.parse().ok()
    }

    pub fn as_array(&self) -> Option<&[Json]> {
        if let Json::Array(items) = self { Some(items) } else { None }
    }

    pub fn as_object(&self) -> Option<&[(String, Json)]> {
        if let Json::Object(entries) = self { Some(entries) } else { None }
    }

    pub(super) fn as_number(&self) -> Option<&str> {
        if let Json::Number(text) = self { Some(text) } else { None }
    }

    /// Indented by two spaces, without a final line break.
    pub fn pretty(&self) -> String {
        let mut out = String::new();
        self.write(&mut out, Some(0));
        out
    }

    /// With the keys of all objects in order.
    pub(super) fn sorted(mut self) -> Json {
        self.sort();
        self
    }

    fn sort(&mut self) {
        match self {
            Json::Array(items) => items.iter_mut().for_each(Json::sort),
            Json::Object(entries) => {
                entries.sort_by(|a, b| a.0.cmp(&b.0));
                entries.iter_mut().for_each(|(_, value)| value.sort());
            }
            _ => {}
        }
    }

    /// The number of nested arrays and objects.
    pub(super) fn depth(&self) -> usize {
        match self {
            Json::Array(items) => 1 + items.iter().map(Json::depth).max().unwrap_or(0),
            Json::Object(entries) => 1 + entries.iter().map(|e| e.1.depth()).max().unwrap_or(0),
            _ => 0,
        }
    }

    fn write(&self, out: &mut String, indent: Option<usize>) {
        let inner = indent.map(|level| level + 1);
        match self {
            Json::Null => out.push_str("null"),
            Json::Bool(value) => out.push_str(if *value { "true" } else { "false" }),
            Json::Number(text) => out.push_str(text),
            Json::String(text) => write_string(out, text),
            Json::Array(items) => {
                out.push('[');
                for (index, item) in items.iter().enumerate() {
                    out.push_str(if index == 0 { "" } else { "," });
                    break_line(out, inner);
                    item.write(out, inner);
                }
                break_line(out, indent.filter(|_| !items.is_empty()));
                out.push(']');
            }
            Json::Object(entries) => {
                out.push('{');
                for (index, (key, value)) in entries.iter().enumerate() {
                    out.push_str(if index == 0 { "" } else { "," });
                    break_line(out, inner);
                    write_string(out, key);
                    out.push_str(if indent.is_some() { ": " } else { ":" });
                    value.write(out, inner);
                }
                break_line(out, indent.filter(|_| !entries.is_empty()));
                out.push('}');
            }
        }
    }
}

impl From<&str> for Json {
    fn from(text: &str) -> Json {
        Json::String(text.to_owned())
    }
}

impl fmt::Display for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut out = String::new();
        self.write(&mut out, None);
        f.write_str(&out)
    }
}

/// About the memory of JSON text once it is parsed, which can be a hundred times its size.
pub fn tree_bytes(text: &[u8]) -> usize {
    let (mut total, mut is_in_string, mut is_escaped) = (text.len(), false, false);
    for byte in text {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'"' => is_in_string = !is_in_string,
            _ if is_in_string => is_escaped = *byte == b'\\',
            // The first node of a map has room for eleven entries.
            b'{' => total += 640,
            b'[' | b':' => total += 128,
            b',' => total += 64,
            _ => {}
        }
    }
    total
}

fn break_line(out: &mut String, indent: Option<usize>) {
    if let Some(level) = indent {
        out.push('\n');
        out.extend(std::iter::repeat_n("  ", level));
    }
}

/// Whether `text` fits into `room` bytes as a JSON string, where an escape takes up to six. With
/// `is_binary`, all bytes outside of ASCII are escaped too.
pub(super) fn fits_as_string(text: &[u8], is_binary: bool, room: usize) -> bool {
    let size = |byte: &u8| match byte {
        b'"' | b'\\' => 2,
        b'\n' | b'\r' | b'\t' if !is_binary => 2,
        ..b' ' => 6,
        0x7f.. if is_binary => 6,
        _ => 1,
    };
    text.len() <= room / 6 || text.iter().map(size).sum::<usize>() <= room
}

/// Escapes exactly what Jackson does, since the text of a schema decides its guid.
pub(super) fn write_string(out: &mut String, text: &str) {
    out.push('"');
    let mut written = 0;
    for (at, byte) in text.bytes().enumerate() {
        if byte >= 0x20 && byte != b'"' && byte != b'\\' {
            continue;
        }
        out.push_str(&text[written..at]);
        written = at + 1;
        match byte {
            b'"' => out.push_str("\\\""),
            b'\\' => out.push_str("\\\\"),
            b'\n' => out.push_str("\\n"),
            b'\r' => out.push_str("\\r"),
            b'\t' => out.push_str("\\t"),
            0x08 => out.push_str("\\b"),
            0x0c => out.push_str("\\f"),
            _ => write_display(out, format_args!("\\u{byte:04X}")),
        }
    }
    out.push_str(&text[written..]);
    out.push('"');
}

pub(super) fn write_display(out: &mut String, value: fmt::Arguments<'_>) {
    // Writing to a string cannot fail.
    let _ = out.write_fmt(value);
}

/// Writes the shortest text that reads back as the same number. JSON has no numbers for NaN and the
/// infinities, so they become strings.
pub(super) fn write_float(out: &mut String, value: f64, is_single: bool) {
    if value.is_nan() {
        out.push_str("\"NaN\"");
    } else if value.is_infinite() {
        out.push_str(if value > 0.0 { "\"Infinity\"" } else { "\"-Infinity\"" });
    } else if is_single {
        write_display(out, format_args!("{:?}", value as f32));
    } else {
        write_display(out, format_args!("{value:?}"));
    }
}

/// The reverse of [`write_float`]. `None` also for a number that is too large for the type.
pub(super) fn read_float(value: &Json, is_single: bool) -> Option<f64> {
    match value {
        Json::Number(text) => {
            let read = if is_single { text.parse::<f32>().map(f64::from) } else { text.parse() };
            read.ok().filter(|number| number.is_finite())
        }
        Json::String(text) => match text.as_str() {
            "NaN" => Some(f64::NAN),
            "Infinity" => Some(f64::INFINITY),
            "-Infinity" => Some(f64::NEG_INFINITY),
            _ => None,
        },
        _ => None,
    }
}

/// The exact value of a JSON number: `digits` times ten to the power of `exponent`.
#[derive(PartialEq)]
pub(super) struct ExactNumber {
    pub(super) is_negative: bool,
    /// Without leading and trailing zeros, so empty for zero.
    pub(super) digits: String,
    pub(super) exponent: i64,
}

impl ExactNumber {
    pub(super) fn parse(text: &str) -> Option<ExactNumber> {
        let unsigned = text.strip_prefix('-').unwrap_or(text);
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let all = [whole, fraction].concat();
        if all.is_empty() || !all.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let zeros = all.len() - all.trim_end_matches('0').len();
        let exponent = i64::from(exponent.parse::<i32>().ok()?);
        let digits = all.trim_matches('0').to_owned();
        Some(if digits.is_empty() {
            ExactNumber { is_negative: false, digits, exponent: 0 }
        } else {
            let exponent = exponent + zeros as i64 - fraction.len() as i64;
            ExactNumber { is_negative: unsigned.len() < text.len(), digits, exponent }
        })
    }

    /// For whole numbers in any notation, such as `1.0` and `1e3`.
    pub(super) fn to_i128(&self) -> Option<i128> {
        let digits: i128 = if self.digits.is_empty() { 0 } else { self.digits.parse().ok()? };
        let value = digits.checked_mul(10_i128.checked_pow(self.exponent.try_into().ok()?)?)?;
        Some(if self.is_negative { -value } else { value })
    }
}
