//! Applies a filter to records. The verdict has three values, so that a record is decoded only if
//! its bytes do not decide the matter.

use ottla_protocol::records::RecordView;

use super::Filter;
use super::condition::{Axis, Condition, Place, Test};
use crate::framing::{Part, payload};
use crate::json::{self, Found};
use crate::keys::KeyForms;

/// In this order, "and" is the minimum and "or" the maximum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    No,
    /// It depends on a part that is [`Content::Encoded`].
    Maybe,
    Yes,
}

impl From<bool> for Verdict {
    fn from(matches: bool) -> Self {
        if matches { Self::Yes } else { Self::No }
    }
}

impl std::ops::Not for Verdict {
    type Output = Self;

    fn not(self) -> Self {
        match self {
            Self::No => Self::Yes,
            Self::Maybe => Self::Maybe,
            Self::Yes => Self::No,
        }
    }
}

/// What is known of a key or a value besides its bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Content {
    /// There is nothing more.
    #[default]
    Bytes,
    /// It may have a schema, and was not decoded yet.
    Encoded,
    Json(String),
}

#[derive(Clone, Debug, Default)]
pub struct Contents {
    key: Content,
    value: Content,
}

impl Contents {
    /// Marks the parts that look framed, if anybody is going to decode them.
    pub fn of(record: &RecordView<'_>, has_decoder: bool) -> Self {
        let of = |part: Part| match has_decoder && part.is_framed(record) {
            true => Content::Encoded,
            false => Content::Bytes,
        };
        Self { key: of(Part::Key), value: of(Part::Value) }
    }

    fn get(&self, part: Part) -> &Content {
        match part {
            Part::Key => &self.key,
            Part::Value => &self.value,
        }
    }

    pub fn set(&mut self, part: Part, content: Content) {
        match part {
            Part::Key => self.key = content,
            Part::Value => self.value = content,
        }
    }
}

/// A filter at work on the records of one partition.
#[derive(Debug)]
pub struct Matcher<'a> {
    filter: &'a Filter,
    partition: i32,
    scratch: Vec<u8>,
    wanted: Part,
}

impl<'a> Matcher<'a> {
    pub fn new(filter: &'a Filter, partition: i32) -> Self {
        Self { filter, partition, scratch: Vec::new(), wanted: Part::Value }
    }

    pub fn verdict(&mut self, record: &RecordView<'_>, contents: &Contents) -> Verdict {
        let filter = self.filter;
        self.judge(&filter.root, record, contents)
    }

    /// After [`Verdict::Maybe`]: an encoded part that the filter has asked for.
    pub fn wanted(&self) -> Part {
        self.wanted
    }

    fn judge(
        &mut self,
        condition: &Condition,
        record: &RecordView<'_>,
        contents: &Contents,
    ) -> Verdict {
        match condition {
            Condition::All(parts) | Condition::Any(parts) => {
                let decisive = Verdict::from(matches!(condition, Condition::Any(_)));
                let mut verdict = !decisive;
                for part in parts {
                    match self.judge(part, record, contents) {
                        Verdict::Maybe => verdict = Verdict::Maybe,
                        judged if judged == decisive => return decisive,
                        _ => {}
                    }
                }
                verdict
            }
            Condition::Not(inner) => !self.judge(inner, record, contents),
            Condition::Within(axis, range) => Verdict::from(range.contains(&match axis {
                Axis::Partition => i64::from(self.partition),
                Axis::Offset => record.offset,
                Axis::Time => record.timestamp,
            })),
            Condition::Key(forms) => self.key(forms, record, contents),
            Condition::Test(place, test) => self.test(place, test, record, contents),
        }
    }

    fn key(&mut self, forms: &KeyForms, record: &RecordView<'_>, contents: &Contents) -> Verdict {
        let Some(key) = record.key else { return Verdict::No };
        if contents.key == Content::Bytes {
            let is_same_object =
                || forms.is_object() && forms.is_decoded(payload(key).unwrap_or(key));
            return (forms.matches(key) || is_same_object()).into();
        }
        // With its schema in a header, a key is all payload, and the byte "2" can be the number 25.
        let has_header = Part::Key.schema_header_of(record).is_some();
        let encoded = if has_header { key } else { payload(key).unwrap_or(key) };
        match &contents.key {
            _ if forms.is_bare(key) && !(has_header && forms.may_be(key)) => Verdict::Yes,
            _ if !forms.may_be(encoded) => Verdict::No,
            Content::Json(json) => forms.is_decoded(json.as_bytes()).into(),
            _ => {
                self.wanted = Part::Key;
                Verdict::Maybe
            }
        }
    }

    fn test(
        &mut self,
        place: &Place,
        test: &Test,
        record: &RecordView<'_>,
        contents: &Contents,
    ) -> Verdict {
        let scratch = &mut self.scratch;
        let mut passes =
            |bytes: Option<&[u8]>| test.passes(bytes.map_or(Found::Null, Found::Raw), scratch);
        // The place to look at in the decoded record, if the bytes do not match.
        let (part, path) = match place {
            Place::Header(wanted) => {
                let mut headers = record.headers.iter();
                return headers.any(|(name, it)| name == wanted.as_bytes() && passes(it)).into();
            }
            Place::Anywhere => {
                let mut headers = record.headers.iter();
                if passes(record.value)
                    || passes(record.key)
                    || headers.any(|(name, value)| passes(Some(name)) || passes(value))
                {
                    return Verdict::Yes;
                }
                let in_value = self.in_decoded(Part::Value, "", test, record, contents);
                if in_value != Verdict::No {
                    return in_value;
                }
                (Part::Key, "")
            }
            Place::Whole(part) => match passes(part.of(record)) {
                false if !matches!(test, Test::IsNull | Test::IsNotNull) => (*part, ""),
                passed => return passed.into(),
            },
            Place::Field(part, path) => (*part, path.as_str()),
        };
        self.in_decoded(part, path, test, record, contents)
    }

    fn in_decoded(
        &mut self,
        part: Part,
        path: &str,
        test: &Test,
        record: &RecordView<'_>,
        contents: &Contents,
    ) -> Verdict {
        let json = match (contents.get(part), part.of(record)) {
            (Content::Encoded, _) => {
                self.wanted = part;
                return Verdict::Maybe;
            }
            (Content::Json(json), _) => json.as_bytes(),
            // JSON behind a schema ID needs no decoder.
            (Content::Bytes, Some(bytes)) if !path.is_empty() => payload(bytes).unwrap_or(bytes),
            (Content::Bytes, _) => return Verdict::No,
        };
        json::any_at(json, path, &mut |found| test.passes(found, &mut self.scratch)).into()
    }
}
