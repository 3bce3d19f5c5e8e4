//! Whether one JSON Schema accepts the data of another, as Confluent's registry judges it: keyword
//! by keyword, loosening passes and tightening fails. Objects and arrays are in `containers`.

use std::collections::HashMap;
use std::mem::discriminant;

use regex::bytes::Regex;

use super::matching::Matching;
use super::{Bounds, Combinator, JsonSchema, Kind, Number};
use crate::comparison::{Comparison, Incompatibility, Pair, Policy};
use crate::json::ExactNumber;

pub(crate) fn compare(
    reader: &JsonSchema,
    writer: &JsonSchema,
    policy: Policy,
) -> Vec<Incompatibility> {
    let (comparison, patterns) = (Comparison::default(), HashMap::new());
    let mut check = Check { reader, writer, is_swapped: false, policy, comparison, patterns };
    check.comparison.push("", "#");
    check.schemas(reader.root, writer.root);
    check.comparison.finish()
}

pub(super) struct Check<'a> {
    pub(super) reader: &'a JsonSchema,
    pub(super) writer: &'a JsonSchema,
    is_swapped: bool,
    pub(super) policy: Policy,
    pub(super) comparison: Comparison<'a>,
    /// `None` for a pattern that does not compile.
    pub(super) patterns: HashMap<&'a str, Option<Regex>>,
}

/// The keywords of a pair of bounds, and the rules for adding and for tightening each.
pub(super) struct BoundRules {
    pub(super) min: [&'static str; 3],
    pub(super) max: [&'static str; 3],
}

const LENGTH: BoundRules = BoundRules {
    min: ["minLength", "MIN_LENGTH_ADDED", "MIN_LENGTH_INCREASED"],
    max: ["maxLength", "MAX_LENGTH_ADDED", "MAX_LENGTH_DECREASED"],
};
const INCLUSIVE: BoundRules = BoundRules {
    min: ["minimum", "MINIMUM_ADDED", "MINIMUM_INCREASED"],
    max: ["maximum", "MAXIMUM_ADDED", "MAXIMUM_DECREASED"],
};
const EXCLUSIVE: BoundRules = BoundRules {
    min: ["exclusiveMinimum", "EXCLUSIVE_MINIMUM_ADDED", "EXCLUSIVE_MINIMUM_INCREASED"],
    max: ["exclusiveMaximum", "EXCLUSIVE_MAXIMUM_ADDED", "EXCLUSIVE_MAXIMUM_DECREASED"],
};

impl Check<'_> {
    pub(super) fn schemas(&mut self, reader: usize, writer: usize) {
        let (reader, writer) = (self.reader.resolve(reader), self.writer.resolve(writer));
        let pair = Pair { reader, writer, is_swapped: self.is_swapped };
        let Some(visit) = self.comparison.enter(pair) else { return };
        let (read, written) = (self.reader.kind(reader), self.writer.kind(writer));
        match (read, written) {
            (Kind::Anything, _) | (_, Kind::Nothing) => {}
            (Kind::Combined(read, readers), Kind::Combined(written, writers)) => {
                if self.combinators(*read, readers.len(), *written, writers.len()) {
                    self.branches(readers, writers);
                }
            }
            (Kind::Combined(combinator, branches), _)
                if *combinator != Combinator::All || branches.len() == 1 =>
            {
                self.any_of(branches.iter().map(|branch| [*branch, writer]).collect(), pair);
            }
            (_, Kind::Combined(combinator, branches))
                if *combinator == Combinator::All || branches.len() == 1 =>
            {
                self.any_of(branches.iter().map(|branch| [reader, *branch]).collect(), pair);
            }
            (Kind::Object(reader), Kind::Object(writer)) => self.objects(reader, writer),
            (Kind::Array(reader), Kind::Array(writer)) => self.arrays(reader, writer),
            (Kind::Not(reader), Kind::Not(writer)) => self.negations(*reader, *writer),
            _ if discriminant(read) == discriminant(written) => self.scalars(read, written),
            _ => self.other_type(reader, writer),
        }
        self.comparison.leave(visit);
    }

    pub(super) fn passes(&mut self, reader: usize, writer: usize) -> bool {
        let trial = self.comparison.begin_trial();
        self.schemas(reader, writer);
        self.comparison.end_trial(trial)
    }

    fn have_same_kind(&self, reader: usize, writer: usize) -> bool {
        discriminant(self.reader.kind(reader)) == discriminant(self.writer.kind(writer))
    }

    /// One of the candidates, each a reader and a writer, must pass.
    fn any_of(&mut self, candidates: Vec<[usize; 2]>, whole: Pair) {
        if !self.comparison.spend(candidates.len() / 16)
            || candidates.iter().any(|[reader, writer]| self.passes(*reader, *writer))
        {
            return;
        }
        // The reasons of a candidate with the right type say more than that none fits.
        match candidates.iter().find(|[reader, writer]| self.have_same_kind(*reader, *writer)) {
            Some([reader, writer]) => self.schemas(*reader, *writer),
            None => self.other_type(whole.reader, whole.writer),
        }
    }

    fn other_type(&mut self, reader: usize, writer: usize) {
        let (read, written) = (&self.reader.nodes[reader], &self.writer.nodes[writer]);
        if !(read.is_connect_bytes && written.is_connect_bytes) {
            self.type_changed(&read.kind, &written.kind);
        }
    }

    fn type_changed(&mut self, reader: &Kind, writer: &Kind) {
        let (read, written) = (reader.describe(), writer.describe());
        self.comparison.fail(
            "TYPE_CHANGED",
            format_args!("the reader's {read} does not accept the writer's {written}"),
        );
    }

    /// Whether the branches are worth comparing.
    fn combinators(
        &mut self,
        reader: Combinator,
        readers: usize,
        writer: Combinator,
        writers: usize,
    ) -> bool {
        let (read, written) = (reader.keyword(), writer.keyword());
        // With one branch, all combinators mean the same.
        let is_looser = reader == writer
            || reader == Combinator::Any
            || (writers == 1 && (readers == 1 || reader == Combinator::One))
            || (readers == 1 && writer == Combinator::All);
        let rule = match (reader, writer) {
            _ if !is_looser => "COMBINED_TYPE_CHANGED",
            (Combinator::All, _) if readers > writers => "PRODUCT_TYPE_EXTENDED",
            (_, Combinator::Any | Combinator::One) if readers < writers => "SUM_TYPE_NARROWED",
            _ => return true,
        };
        self.comparison.fail(
            rule,
            format_args!(
                "the reader's {read} of {readers} is stricter than the writer's {written} of \
                 {writers}"
            ),
        );
        false
    }

    /// Each branch of the shorter list needs a partner of its own in the other.
    fn branches(&mut self, readers: &[usize], writers: &[usize]) {
        let mut matching = Matching::new(writers.len(), readers.len());
        let mut unmatched = Vec::new();
        for (left, writer) in writers.iter().enumerate() {
            self.comparison.spend(readers.len() / 64);
            let mut has_edge = |left: usize, right: usize| {
                self.comparison.spend(0).then(|| self.passes(readers[right], writers[left]))
            };
            match matching.add(left, &mut has_edge) {
                Some(true) => {}
                Some(false) => unmatched.push(*writer),
                None => return,
            }
        }
        if writers.len() - unmatched.len() >= writers.len().min(readers.len()) {
            return;
        }
        self.comparison.fail(
            "COMBINED_TYPE_SUBSCHEMAS_CHANGED",
            format_args!("a branch of the writer has no branch of the reader that accepts it"),
        );
        let mut free = (0..readers.len()).filter(|right| matching.is_right_free(*right));
        if let Some(right) = free.find(|right| self.have_same_kind(readers[*right], unmatched[0])) {
            self.schemas(readers[right], unmatched[0]);
        }
    }

    /// The reader must exclude no more than the writer, so the two change roles.
    fn negations(&mut self, reader: usize, writer: usize) {
        self.swap();
        let passes = self.passes(writer, reader);
        self.swap();
        if !passes {
            let rule = "NOT_TYPE_EXTENDED";
            self.comparison.fail(rule, format_args!("the reader's \"not\" excludes more"));
        }
    }

    fn swap(&mut self) {
        std::mem::swap(&mut self.reader, &mut self.writer);
        self.is_swapped = !self.is_swapped;
    }

    fn scalars(&mut self, reader: &Kind, writer: &Kind) {
        match (reader, writer) {
            (Kind::Number(reader), Kind::Number(writer)) => self.numbers(reader, writer),
            (Kind::String { length, pattern }, Kind::String { length: limits, pattern: old }) => {
                self.bounds(*length, *limits, &LENGTH);
                if let Some(pattern) = pattern
                    && self.comparison.spend_on(pattern)
                    && Some(pattern) != old.as_ref()
                {
                    let rule = if old.is_some() { "PATTERN_CHANGED" } else { "PATTERN_ADDED" };
                    self.comparison.fail(rule, format_args!("only the reader has {pattern}"));
                }
            }
            (Kind::Enum(reader), Kind::Enum(writer)) => {
                let values = writer.iter().take_while(|value| self.comparison.spend_on(value));
                if let Some(value) = values.filter(|value| !reader.contains(*value)).min() {
                    let is_subset = reader.len() < writer.len() && reader.is_subset(writer);
                    let rule = if is_subset { "ENUM_ARRAY_NARROWED" } else { "ENUM_ARRAY_CHANGED" };
                    self.comparison.fail(rule, format_args!("the reader's enum lacks {value}"));
                }
            }
            (Kind::Const(read), Kind::Const(written))
                if self.comparison.spend_on(read) && read != written =>
            {
                self.comparison.fail(
                    "ENUM_ARRAY_CHANGED",
                    format_args!("the reader's const is {read}, the writer's {written}"),
                );
            }
            (Kind::Foreign(read), Kind::Foreign(written))
                if self.comparison.spend_on(read) && read != written =>
            {
                self.type_changed(reader, writer);
            }
            _ => {}
        }
    }

    fn numbers(&mut self, reader: &Number, writer: &Number) {
        if reader.is_integer && !writer.is_integer {
            let rule = "TYPE_NARROWED";
            self.comparison.fail(rule, format_args!("the reader accepts only integers"));
        }
        self.bounds(reader.inclusive, writer.inclusive, &INCLUSIVE);
        self.bounds(reader.exclusive, writer.exclusive, &EXCLUSIVE);
        let Some(read) = &reader.multiple_of else { return };
        self.comparison.spend_on(read);
        let rule = match &writer.multiple_of {
            None => "MULTIPLE_OF_ADDED",
            Some(written) if !self.comparison.spend_on(written) || divides(read, written) => return,
            Some(written) if divides(written, read) => "MULTIPLE_OF_EXPANDED",
            Some(_) => "MULTIPLE_OF_CHANGED",
        };
        self.comparison.fail(rule, format_args!("only the reader wants a multiple of {read}"));
    }

    pub(super) fn bounds(&mut self, reader: Bounds, writer: Bounds, rules: &BoundRules) {
        let sides =
            [(reader.min, writer.min, 1.0, rules.min), (reader.max, writer.max, -1.0, rules.max)];
        for (read, written, sign, [keyword, added, tightened]) in sides {
            match (read, written) {
                (Some(read), None) => {
                    self.comparison
                        .fail(added, format_args!("only the reader has {keyword} {read}"));
                }
                (Some(read), Some(written)) if read * sign > written * sign => {
                    self.comparison.fail(
                        tightened,
                        format_args!("the reader's {keyword} is {read}, the writer's {written}"),
                    )
                }
                _ => {}
            }
        }
    }
}

/// In exact decimal arithmetic: 0.1 divides 0.3.
fn divides(divisor: &str, number: &str) -> bool {
    let remainder = || {
        let (mut a, mut b) = (ExactNumber::parse(number)?, ExactNumber::parse(divisor)?);
        let least = a.exponent.min(b.exponent);
        (a.exponent, b.exponent) = (a.exponent - least, b.exponent - least);
        a.to_i128()?.checked_rem(b.to_i128()?)
    };
    divisor == number || remainder() == Some(0)
}
