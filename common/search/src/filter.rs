//! A parsed filter, and what can be told from it before any record is read: which partitions,
//! offsets and times it allows, and whether the key index can answer it.

mod condition;
mod explanation;
mod matcher;
mod parser;
#[cfg(test)]
mod tests;

use std::ops::Range;

use crate::framing::Part;
use condition::{Axis, Condition, Place, Test};
pub use matcher::{Content, Contents, Matcher, Verdict};

const EVERYTHING: Range<i64> = i64::MIN..i64::MAX;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct FilterError {
    pub message: String,
    /// The byte of the text at which the mistake begins.
    pub position: usize,
}

/// The default matches every record.
#[derive(Clone, Debug)]
pub struct Filter {
    root: Condition,
    text: String,
    /// What the times in the text stood for, in their order.
    times: Vec<i64>,
    has_regex: bool,
}

impl Default for Filter {
    fn default() -> Self {
        let root = Condition::All(Vec::new());
        Self { root, text: String::new(), times: Vec::new(), has_regex: false }
    }
}

impl Filter {
    /// `time` turns the operand of `since:` or `until:` into milliseconds since 1970.
    pub fn parse(
        text: &str,
        time: &mut dyn FnMut(&str) -> Result<i64, String>,
    ) -> Result<Self, FilterError> {
        parser::parse(text, time)
    }

    pub fn is_empty(&self) -> bool {
        matches!(&self.root, Condition::All(all) if all.is_empty())
    }

    /// Whether a single record may take long.
    pub fn is_costly(&self) -> bool {
        self.has_regex
    }

    pub(crate) fn source(&self) -> (&str, &[i64]) {
        (&self.text, &self.times)
    }

    /// What the filter asks of a record, in words, to continue "records in which".
    pub fn explanation(&self) -> String {
        explanation::of(&self.root)
    }

    /// Whether a condition looks into keys in particular, and so misses one that is not decoded.
    pub fn looks_into_keys(&self) -> bool {
        looks_into_keys(&self.root)
    }

    /// The words to mark in a hit.
    pub fn highlights(&self) -> Vec<&str> {
        let mut words = Vec::new();
        collect_words(&self.root, &mut words);
        words
    }

    /// No record of the partition matches outside of these offsets. May be empty.
    pub fn offsets(&self, partition: i32) -> Range<i64> {
        bounds(&self.root, Axis::Offset, Some(partition))
    }

    /// No record matches outside of these timestamps.
    pub fn times(&self) -> Range<i64> {
        bounds(&self.root, Axis::Time, None)
    }

    /// Every record that matches has one of these among the [`hashes`](crate::keys::hashes) of its
    /// key. `None` if the filter does not demand certain keys.
    pub fn key_hashes(&self) -> Option<Vec<u64>> {
        let mut hashes = required_keys(&self.root)?;
        hashes.sort_unstable();
        hashes.dedup();
        Some(hashes)
    }
}

fn looks_into_keys(condition: &Condition) -> bool {
    match condition {
        Condition::All(parts) | Condition::Any(parts) => parts.iter().any(looks_into_keys),
        Condition::Not(inner) => looks_into_keys(inner),
        Condition::Key(forms) => forms.is_object(),
        Condition::Test(Place::Whole(part) | Place::Field(part, _), _) => *part == Part::Key,
        Condition::Test(..) | Condition::Within(..) => false,
    }
}

fn collect_words<'a>(condition: &'a Condition, words: &mut Vec<&'a str>) {
    match condition {
        Condition::All(parts) | Condition::Any(parts) => {
            parts.iter().for_each(|part| collect_words(part, words));
        }
        Condition::Test(_, Test::Contains(needle)) => words.push(needle.text()),
        Condition::Test(Place::Field(..) | Place::Header(_), Test::Equals(text))
        | Condition::Test(_, Test::Begins(text))
            if !text.is_empty() =>
        {
            words.push(text);
        }
        _ => {}
    }
}

fn bounds(condition: &Condition, axis: Axis, partition: Option<i32>) -> Range<i64> {
    let of = |part| bounds(part, axis, partition);
    if partition.is_some_and(|partition| by_partition(condition, partition) == Verdict::No) {
        return 0..0;
    }
    match condition {
        Condition::All(parts) => {
            let both = |a: Range<i64>, b: Range<i64>| a.start.max(b.start)..a.end.min(b.end);
            parts.iter().map(of).fold(EVERYTHING, both)
        }
        Condition::Any(parts) => {
            let either = |a: Range<i64>, b: Range<i64>| a.start.min(b.start)..a.end.max(b.end);
            parts.iter().map(of).filter(|range| !range.is_empty()).reduce(either).unwrap_or(0..0)
        }
        Condition::Within(own, range) if *own == axis => range.clone(),
        _ => EVERYTHING,
    }
}

/// The verdict on a record of which only the partition is known.
fn by_partition(condition: &Condition, partition: i32) -> Verdict {
    let of = |part| by_partition(part, partition);
    match condition {
        Condition::All(parts) => parts.iter().map(of).min().unwrap_or(Verdict::Yes),
        Condition::Any(parts) => parts.iter().map(of).max().unwrap_or(Verdict::No),
        Condition::Not(inner) => !of(inner),
        Condition::Within(Axis::Partition, range) => range.contains(&partition.into()).into(),
        _ => Verdict::Maybe,
    }
}

fn required_keys(condition: &Condition) -> Option<Vec<u64>> {
    match condition {
        Condition::All(parts) => parts.iter().find_map(required_keys),
        Condition::Any(parts) => {
            parts.iter().map(required_keys).collect::<Option<Vec<_>>>().map(|each| each.concat())
        }
        Condition::Key(forms) if !forms.is_object() => Some(forms.hashes().collect()),
        _ => None,
    }
}
