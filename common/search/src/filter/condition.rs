//! The tree of a filter, and the tests at its leaves.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::ops::Range;

use memchr::memmem::Finder;
use regex::bytes::Regex;

use crate::framing::Part;
use crate::json::{Found, unescape};
use crate::keys::KeyForms;
use crate::limits::REGEX_TEXT_BYTES_MAX;

#[derive(Clone, Debug)]
pub(super) enum Condition {
    All(Vec<Condition>),
    Any(Vec<Condition>),
    Not(Box<Condition>),
    Within(Axis, Range<i64>),
    /// `key:TEXT`, the one condition that the index knows.
    Key(KeyForms),
    Test(Place, Test),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Axis {
    Partition,
    Offset,
    Time,
}

#[derive(Clone, Debug)]
pub(super) enum Place {
    /// The key, the value, and the names and values of headers.
    Anywhere,
    Whole(Part),
    /// A path within JSON.
    Field(Part, String),
    Header(String),
}

#[derive(Clone, Debug)]
pub(super) enum Test {
    IsNull,
    IsNotNull,
    Equals(String),
    Begins(String),
    Contains(Box<Needle>),
    Matches(Regex),
    /// `time_ms` is what the operand means if it is a date.
    Compares {
        wanted: Ordering,
        or_equal: bool,
        operand: String,
        time_ms: Option<i64>,
    },
}

impl Test {
    /// `scratch` is only there to save allocations.
    pub(super) fn passes(&self, found: Found<'_>, scratch: &mut Vec<u8>) -> bool {
        let (Found::Text(bytes) | Found::Literal(bytes) | Found::Raw(bytes)) = found else {
            return matches!(self, Self::IsNull);
        };
        let in_text = |contains: &mut dyn FnMut(&[u8]) -> bool| {
            contains(bytes)
                || matches!(found, Found::Raw(_))
                    && matches!(unescape(bytes), Cow::Owned(plain) if contains(&plain))
        };
        match self {
            Self::IsNull => false,
            Self::IsNotNull => true,
            Self::Equals(text) => {
                bytes == text.as_bytes()
                    || matches!(found, Found::Literal(_))
                        && compare_numbers(bytes, text) == Some(Ordering::Equal)
            }
            Self::Begins(text) => bytes.starts_with(text.as_bytes()),
            Self::Contains(needle) => in_text(&mut |text| needle.is_in(text, scratch)),
            Self::Matches(regex) => in_text(&mut |text| {
                regex.is_match(text.get(..REGEX_TEXT_BYTES_MAX).unwrap_or(text))
            }),
            Self::Compares { wanted, or_equal, operand, time_ms } => {
                // Other operands are compared as text, and a date with a number as a time.
                let order = match float(operand) {
                    Some(_) => compare_numbers(bytes, operand),
                    None if matches!(found, Found::Literal(_)) => {
                        time_ms.and_then(|time_ms| compare_times(bytes, time_ms))
                    }
                    None => Some(bytes.cmp(operand.as_bytes())),
                };
                order.is_some_and(|order| order == *wanted || *or_equal && order.is_eq())
            }
        }
    }
}

/// The size of a number tells its unit: each range covers the years from 1973 on.
fn compare_times(found: &[u8], time_ms: i64) -> Option<Ordering> {
    let found = float(str::from_utf8(found).ok()?)?;
    let found_ms = match found.abs() {
        ..1e6 => found * 86_400_000.0,
        1e6..1e11 => found * 1e3,
        1e11..1e14 => found,
        1e14..1e17 => found / 1e3,
        _ => found / 1e6,
    };
    found_ms.partial_cmp(&(time_ms as f64))
}

/// Exact for whole numbers, which a float would round.
fn compare_numbers(found: &[u8], operand: &str) -> Option<Ordering> {
    let found = str::from_utf8(found).ok()?;
    match (found.parse::<i128>(), operand.parse::<i128>()) {
        (Ok(found), Ok(operand)) => Some(found.cmp(&operand)),
        _ => float(found)?.partial_cmp(&float(operand)?),
    }
}

fn float(text: &str) -> Option<f64> {
    text.parse().ok().filter(|number: &f64| number.is_finite())
}

/// Text that is looked for without regard to case.
#[derive(Clone, Debug)]
pub(super) struct Needle {
    text: String,
    lowercase: Finder<'static>,
    case: Case,
}

/// What must be converted to lowercase before a needle can be looked for.
#[derive(Clone, Copy, Debug)]
enum Case {
    None,
    Ascii,
    Unicode,
}

impl Needle {
    pub(super) fn new(text: String) -> Self {
        let has_case = |c: &char| c.is_lowercase() || c.is_uppercase();
        let case = match text.chars().filter(has_case).max() {
            None => Case::None,
            Some(letter) if letter.is_ascii() => Case::Ascii,
            Some(_) => Case::Unicode,
        };
        Self { lowercase: Finder::new(&lowercase(&text)).into_owned(), text, case }
    }

    pub(super) fn text(&self) -> &str {
        &self.text
    }

    fn is_in(&self, text: &[u8], scratch: &mut Vec<u8>) -> bool {
        let found = match self.case {
            Case::None => self.lowercase.find(text),
            Case::Unicode if !text.is_ascii() => {
                self.lowercase.find(lowercase(&String::from_utf8_lossy(text)).as_bytes())
            }
            Case::Ascii | Case::Unicode => {
                scratch.clear();
                scratch.extend(text.iter().map(u8::to_ascii_lowercase));
                self.lowercase.find(scratch)
            }
        };
        found.is_some()
    }
}

/// Letter by letter: `str::to_lowercase` lets a sigma depend on its place in the word.
fn lowercase(text: &str) -> String {
    text.chars().flat_map(char::to_lowercase).collect()
}
