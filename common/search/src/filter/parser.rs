//! Parses the text of a filter.
//!
//! ```text
//! any       = all {("OR" | "||") all}
//! all       = single {["AND" | "&&"] single}
//! single    = ("NOT" | "-") single | group | field operator (operand | group) | operand
//! group     = "(" any ")"
//! operand   = word | "\"" text "\"" | "/" regex "/" ["i"]
//! ```
//!
//! After a field, an operand may also be `'text'` or a JSON object.
//!
//! People paste lines of logs, so words stay text unless a field shows that more is meant: `and`,
//! `or`, `&&` and `||` do not count between two words, `not` counts only after them or before a
//! field or a group, and only the known fields may have a space before their operator.

use std::cmp::Ordering;

use regex::bytes::RegexBuilder;

use super::condition::{Axis, Condition, Needle, Place, Test};
use super::{Filter, FilterError};
use crate::framing::Part;
use crate::keys::KeyForms;
use crate::limits::{
    CONDITIONS_MAX, FILTER_BYTES_MAX, NESTING_MAX, REGEX_COMPILED_BYTES_MAX, REGEXES_MAX,
};

/// Word processors and phones replace the straight ones.
const QUOTES: [char; 3] = ['"', '“', '”'];
const SINGLE_QUOTES: [char; 3] = ['\'', '‘', '’'];

/// What a name can begin with. `$` is the value, as in JSONPath.
const FIELDS: [&str; 9] =
    ["key", "value", "$", "header", "headers", "partition", "offset", "since", "until"];

/// Stands among a filter's times for an operand that is not a date after all.
const NO_TIME: i64 = i64::MIN;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operator {
    Is,
    IsNot,
    Contains,
    Compares { wanted: Ordering, or_equal: bool },
}

/// An operator stands before those that are its beginning.
const OPERATORS: [(&str, Operator); 12] = [
    ("<>", Operator::IsNot),
    ("!==", Operator::IsNot),
    ("===", Operator::Is),
    (">=", Operator::Compares { wanted: Ordering::Greater, or_equal: true }),
    ("<=", Operator::Compares { wanted: Ordering::Less, or_equal: true }),
    (">", Operator::Compares { wanted: Ordering::Greater, or_equal: false }),
    ("<", Operator::Compares { wanted: Ordering::Less, or_equal: false }),
    ("!=", Operator::IsNot),
    ("==", Operator::Is),
    ("=", Operator::Is),
    (":", Operator::Is),
    ("~", Operator::Contains),
];

enum Operand<'a> {
    Word(&'a str),
    Quoted(String),
    Regex(String),
}

pub(super) fn parse(
    text: &str,
    time: &mut dyn FnMut(&str) -> Result<i64, String>,
) -> Result<Filter, FilterError> {
    if text.len() > FILTER_BYTES_MAX {
        let message = format!("a filter has at most {FILTER_BYTES_MAX} bytes");
        return Err(FilterError { message, position: 0 });
    }
    let rest = text.trim_start_matches('\u{feff}').trim_start();
    if rest.is_empty() {
        return Ok(Filter::default());
    }
    let (times, mark) = (Vec::new(), rest.len());
    let mut parser = Parser {
        rest,
        mark,
        time,
        times,
        group_of: None,
        follows_word: false,
        open: 0,
        conditions: 0,
        regexes: 0,
    };
    match parser.any(0) {
        Ok(root) => {
            let has_regex = parser.regexes > 0;
            Ok(Filter { root, text: text.to_owned(), times: parser.times, has_regex })
        }
        Err(message) => Err(FilterError { message, position: text.len() - parser.mark }),
    }
}

struct Parser<'a, 'b> {
    rest: &'a str,
    /// The length of `rest` at the start of the current condition, which errors point to.
    mark: usize,
    time: &'b mut dyn FnMut(&str) -> Result<i64, String>,
    times: Vec<i64>,
    /// The field and the operator before the open group, which apply to each operand in it.
    group_of: Option<(&'a str, Operator)>,
    /// Whether the last condition is a word without a field.
    follows_word: bool,
    /// Open parentheses. Outside of them, `)` is an ordinary character.
    open: usize,
    conditions: usize,
    regexes: usize,
}

impl<'a> Parser<'a, '_> {
    fn any(&mut self, depth: usize) -> Result<Condition, String> {
        let mut parts = vec![self.all(depth, false)?];
        while let Some(rest) = self.after_joiner("OR", "||") {
            let is_loose = self.after_keyword("OR").is_none();
            self.rest = rest;
            parts.push(self.all(depth, is_loose)?);
        }
        Ok(joined(parts, Condition::Any))
    }

    fn all(&mut self, depth: usize, follows_loose_joiner: bool) -> Result<Condition, String> {
        let mut parts = vec![self.single(depth, follows_loose_joiner)?];
        while !self.is_at_end() && self.after_joiner("OR", "||").is_none() {
            let after = self.after_joiner("AND", "&&");
            let is_loose = after.is_some() && self.after_keyword("AND").is_none();
            self.rest = after.unwrap_or(self.rest);
            parts.push(self.single(depth, is_loose)?);
        }
        Ok(joined(parts, Condition::All))
    }

    /// A loose joiner is one in lower case, or a sign.
    fn single(&mut self, depth: usize, follows_loose_joiner: bool) -> Result<Condition, String> {
        let is_missing = self.is_at_end()
            || ["AND", "OR"].iter().any(|keyword| self.after_keyword(keyword).is_some());
        self.mark = self.rest.len();
        if is_missing {
            return Err("a condition is missing".to_owned());
        }
        if depth > NESTING_MAX {
            return Err(format!("a filter nests at most {NESTING_MAX} deep"));
        }
        if let Some(rest) = self.after_negation(follows_loose_joiner) {
            self.rest = rest;
            return Ok(Condition::Not(Box::new(self.single(depth + 1, false)?)));
        }
        if let Some(rest) = self.rest.strip_prefix('(') {
            let mark = self.mark;
            (self.rest, self.open) = (rest, self.open + 1);
            let inner = self.any(depth + 1)?;
            (self.mark, self.open) = (mark, self.open - 1);
            self.rest = self.rest.strip_prefix(')').ok_or("this parenthesis is not closed")?;
            self.follows_word = false;
            return Ok(inner);
        }
        self.count()?;
        self.follows_word = false;
        if let Some((name, operator)) = self.group_of {
            return self.field(name, operator, depth);
        }
        if let Some((name, operator, rest)) = self.field_at(self.rest) {
            self.rest = rest.trim_start();
            return self.field(name, operator, depth);
        }
        let operand = self.take_operand()?;
        self.follows_word = matches!(operand, Operand::Word(_));
        Ok(Condition::Test(Place::Anywhere, self.test(Operator::Contains, operand)?))
    }

    fn after_negation(&self, follows_loose_joiner: bool) -> Option<&'a str> {
        // -5 and a lone dash are words.
        let is_word = |rest: &str| rest.starts_with(char::is_numeric) || self.is_boundary(rest);
        let is_structured = |rest: &&'a str| self.is_structured(rest);
        let in_any_case =
            self.after_word("NOT").filter(|rest| follows_loose_joiner || is_structured(rest));
        (self.rest.strip_prefix('-').filter(|rest| !is_word(rest)))
            .or(self.rest.strip_prefix('!').filter(is_structured))
            .or(self.after_keyword("NOT"))
            .or(in_any_case)
    }

    /// Whether a text begins with a group or a known field.
    fn is_structured(&self, text: &'a str) -> bool {
        text.starts_with('(') || self.field_at(text).is_some_and(|(name, ..)| is_field(name))
    }

    fn count(&mut self) -> Result<(), String> {
        self.conditions += 1;
        match self.conditions > CONDITIONS_MAX {
            true => Err(format!("a filter has at most {CONDITIONS_MAX} conditions")),
            false => Ok(()),
        }
    }

    fn field(
        &mut self,
        name: &'a str,
        operator: Operator,
        depth: usize,
    ) -> Result<Condition, String> {
        if operator == Operator::IsNot {
            return Ok(Condition::Not(Box::new(self.field(name, Operator::Is, depth)?)));
        }
        // `(none)` is a word.
        let first_word = self.rest.split(char::is_whitespace).next().unwrap_or_default();
        if first_word.starts_with('(') && !first_word.contains(')') {
            let outer = self.group_of.replace((name, operator));
            let group = self.single(depth, false);
            self.group_of = outer;
            return group;
        }
        let (head, path) = name.split_at(name.find(['.', '[']).unwrap_or(name.len()));
        let (head, path) = (head.to_ascii_lowercase(), path.strip_prefix('.').unwrap_or(path));
        let path = path.replace(QUOTES, "");
        let fields = || path.replace('[', ".").replace(']', "").trim_start_matches('.').to_owned();
        let place = match (head.as_str(), path.is_empty()) {
            ("partition", true) => return self.numbers(Axis::Partition, operator),
            ("offset", true) => return self.numbers(Axis::Offset, operator),
            ("since" | "until", true) => return self.time(&head, operator),
            ("key", true) => Place::Whole(Part::Key),
            ("value", true) => Place::Whole(Part::Value),
            ("key", false) => Place::Field(Part::Key, fields()),
            ("value" | "$", false) => Place::Field(Part::Value, fields()),
            ("header" | "headers", false) => Place::Header(path),
            ("header" | "headers", true) => return Err("name the header: header.NAME".to_owned()),
            _ => {
                return Err(format!(
                    "unknown field {name:?}: write value.{name} for a field of the value, or put \
                     text in quotes; the others are key, header.NAME, partition, offset, since and \
                     until"
                ));
            }
        };
        let operand = match self.take_literal(operator) {
            Some(text) => Operand::Quoted(text),
            None => self.take_operand()?,
        };
        Ok(match (place, self.test(operator, operand)?) {
            (Place::Whole(Part::Key), Test::Equals(text)) => Condition::Key(KeyForms::of(&text)),
            (place, test) => Condition::Test(place, test),
        })
    }

    fn test(&mut self, operator: Operator, operand: Operand<'_>) -> Result<Test, String> {
        let text = match (operator, operand) {
            (Operator::Compares { .. }, Operand::Regex(_)) => {
                return Err("a regular expression cannot be compared".to_owned());
            }
            (_, Operand::Regex(pattern)) => return self.regex(&pattern),
            (Operator::Is, Operand::Word("null")) => return Ok(Test::IsNull),
            (Operator::Is, Operand::Word("*")) => return Ok(Test::IsNotNull),
            (Operator::Is, Operand::Word(word)) if word.ends_with('*') => {
                return Ok(Test::Begins(word.trim_end_matches('*').to_owned()));
            }
            (Operator::Compares { .. }, Operand::Word(word)) if is_number_with_commas(word) => {
                return Err(format!("write {word} without commas, and a fraction with a point"));
            }
            (_, Operand::Word(word)) => word.to_owned(),
            (_, Operand::Quoted(text)) => text,
        };
        Ok(match operator {
            Operator::Is | Operator::IsNot => Test::Equals(text),
            Operator::Contains if text.is_empty() => return Err("the quotes are empty".to_owned()),
            Operator::Contains => Test::Contains(Box::new(Needle::new(text))),
            Operator::Compares { wanted, or_equal } => {
                Test::Compares { wanted, or_equal, time_ms: self.date(&text), operand: text }
            }
        })
    }

    /// The time of an operand that begins with a year. A broker gets the client's times in their
    /// order, so one that fails has its place among them too.
    fn date(&mut self, text: &str) -> Option<i64> {
        let (year, _) = text.split_once('-')?;
        if year.len() != 4 || !year.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let time = (self.time)(text).unwrap_or(NO_TIME);
        self.times.push(time);
        Some(time).filter(|time| *time != NO_TIME)
    }

    fn regex(&mut self, pattern: &str) -> Result<Test, String> {
        self.regexes += 1;
        if self.regexes > REGEXES_MAX {
            return Err(format!("a filter has at most {REGEXES_MAX} regular expressions"));
        }
        // With Unicode, \w alone would exceed the limit.
        let mut builder = RegexBuilder::new(pattern);
        let built = builder.unicode(false).size_limit(REGEX_COMPILED_BYTES_MAX).build();
        built.map(Test::Matches).map_err(|error| {
            let error = error.to_string();
            let reason = error.lines().last().unwrap_or_default().trim_start_matches("error: ");
            format!("invalid regular expression /{pattern}/: {reason}")
        })
    }

    fn numbers(&mut self, axis: Axis, operator: Operator) -> Result<Condition, String> {
        let (list, mut parts) = (self.take_text()?, Vec::new());
        for word in list.split(',') {
            let number: i64 = word.parse().map_err(|_| format!("{word:?} is not a number"))?;
            let after = number.saturating_add(1);
            let range = match operator {
                Operator::Is | Operator::IsNot => number..after,
                Operator::Contains => return Err("~ is for text; use :, < or >".to_owned()),
                Operator::Compares { .. } if list.contains(',') => {
                    return Err("compare with one number, without commas".to_owned());
                }
                Operator::Compares { wanted: Ordering::Less, or_equal } => {
                    i64::MIN..if or_equal { after } else { number }
                }
                Operator::Compares { or_equal, .. } => {
                    (if or_equal { number } else { after })..i64::MAX
                }
            };
            if !parts.is_empty() {
                self.count()?;
            }
            parts.push(Condition::Within(axis, range));
        }
        Ok(joined(parts, Condition::Any))
    }

    fn time(&mut self, name: &str, operator: Operator) -> Result<Condition, String> {
        if operator != Operator::Is {
            return Err(format!("write {name}:TIME, such as {name}:1h"));
        }
        let text = self.take_text()?;
        let time = (self.time)(&text).map_err(|reason| format!("{name}:{text}: {reason}"))?;
        self.times.push(time);
        let range = if name == "since" { time..i64::MAX } else { i64::MIN..time };
        Ok(Condition::Within(Axis::Time, range))
    }

    /// The name, the operator and what follows it, if a condition begins so.
    fn field_at(&self, text: &'a str) -> Option<(&'a str, Operator, &'a str)> {
        if !(text.starts_with(char::is_alphabetic) || text.starts_with("$.")) {
            return None;
        }
        let operator_at = |rest: &'a str| {
            OPERATORS
                .iter()
                .find_map(|(sign, operator)| Some((*operator, rest.strip_prefix(sign)?)))
        };
        let mut is_quoted = false;
        for (at, character) in text.char_indices() {
            is_quoted ^= QUOTES.contains(&character);
            if is_quoted {
                continue;
            }
            let (name, rest) = text.split_at(at);
            // A URL is a word.
            if rest.starts_with("://") {
                break;
            }
            if self.is_boundary(rest) {
                let (operator, rest) = operator_at(rest.trim_start())?;
                return is_field(name).then_some((name, operator, rest));
            }
            if let Some((operator, rest)) = operator_at(rest) {
                return Some((name, operator, rest));
            }
        }
        None
    }

    fn take_text(&mut self) -> Result<String, String> {
        match self.take_operand()? {
            Operand::Word(word) => Ok(word.to_owned()),
            Operand::Quoted(text) => Ok(text),
            Operand::Regex(_) => Err("a regular expression is for text".to_owned()),
        }
    }

    /// Takes text in single quotes, or the JSON object that a key or a value is to equal.
    fn take_literal(&mut self, operator: Operator) -> Option<String> {
        // One that is not closed is an apostrophe.
        let quoted = self.rest.strip_prefix(SINGLE_QUOTES).and_then(|it| up_to(it, &SINGLE_QUOTES));
        let object = json_object(self.rest).filter(|_| operator == Operator::Is);
        let (text, rest) = (quoted.map(|(text, rest)| (without_escapes(text), rest)))
            .or(object.map(|(text, rest)| (text.to_owned(), rest)))
            .filter(|(_, rest)| self.is_boundary(rest))?;
        self.rest = rest;
        Some(text)
    }

    fn take_operand(&mut self) -> Result<Operand<'a>, String> {
        let text = self.rest;
        if let Some(inner) = text.strip_prefix(QUOTES) {
            let (quoted, rest) = up_to(inner, &QUOTES).ok_or("this quote is not closed")?;
            // Otherwise it is a piece of JSON, such as "id":7.
            if self.is_boundary(rest) {
                self.rest = rest;
                return Ok(Operand::Quoted(without_escapes(quoted)));
            }
        }
        // A path, such as /api/users, is a word.
        if let Some((pattern, rest)) = text.strip_prefix('/').and_then(|it| up_to(it, &['/'])) {
            let (flags, rest) = rest.strip_prefix('i').map_or(("", rest), |rest| ("(?i)", rest));
            if self.is_boundary(rest) {
                self.rest = rest;
                return Ok(Operand::Regex(format!("{flags}{pattern}")));
            }
        }
        let end = text.char_indices().find(|(at, _)| self.is_boundary(text.split_at(*at).1));
        let (word, rest) = text.split_at(end.map_or(text.len(), |(at, _)| at));
        self.rest = rest;
        match word.is_empty() {
            true => Err("a value must follow the operator".to_owned()),
            false => Ok(Operand::Word(word)),
        }
    }

    /// Whether a word ends before `rest`.
    fn is_boundary(&self, rest: &str) -> bool {
        rest.chars().next().is_none_or(|next| next.is_whitespace() || next == ')' && self.open > 0)
    }

    /// Skips spaces, and tells whether the filter or the group ends.
    fn is_at_end(&mut self) -> bool {
        self.rest = self.rest.trim_start();
        self.is_boundary(self.rest)
    }

    fn after_keyword(&self, keyword: &str) -> Option<&'a str> {
        let rest = self.rest.trim_start().strip_prefix(keyword)?;
        (self.is_boundary(rest) || rest.starts_with('(')).then_some(rest)
    }

    /// The condition after a keyword in any case, if there is one.
    fn after_word(&self, keyword: &str) -> Option<&'a str> {
        let (word, rest) = self.rest.trim_start().split_at_checked(keyword.len())?;
        let is_apart = rest.starts_with(|next: char| next.is_whitespace() || next == '(');
        let has_more = !self.is_boundary(rest.trim_start());
        (word.eq_ignore_ascii_case(keyword) && is_apart && has_more).then_some(rest.trim_start())
    }

    fn after_joiner(&self, keyword: &str, sign: &str) -> Option<&'a str> {
        let after_sign = self.rest.trim_start().strip_prefix(sign).map(str::trim_start);
        let loose = after_sign.or(self.after_word(keyword)).filter(|&rest| {
            let (word, after) = rest.split_once(char::is_whitespace).unwrap_or((rest, ""));
            let next = if word.eq_ignore_ascii_case("NOT") { after.trim_start() } else { rest };
            let next = next.strip_prefix(['-', '!']).unwrap_or(next);
            !self.is_boundary(rest) && (!self.follows_word || self.is_structured(next))
        });
        self.after_keyword(keyword).or(loose)
    }
}

fn is_field(name: &str) -> bool {
    let head = name.split(['.', '[']).next().unwrap_or_default();
    FIELDS.iter().any(|field| field.eq_ignore_ascii_case(head))
}

/// Such as `1,000`, which is a thousand or one, by the country.
fn is_number_with_commas(word: &str) -> bool {
    word.contains(',') && word.replace([',', '.'], "").parse::<i128>().is_ok()
}

/// Splits after the object with which a text begins. It may contain spaces.
fn json_object(text: &str) -> Option<(&str, &str)> {
    let (mut rest, mut depth) = (text.strip_prefix('{')?, 1_usize);
    while depth > 0 {
        let (mark, after) = rest.split_at(rest.find(['{', '}', '"'])?).1.split_at(1);
        rest = after;
        match mark {
            "{" => depth += 1,
            "}" => depth -= 1,
            _ => rest = up_to(after, &['"'])?.1,
        }
    }
    Some(text.split_at(text.len() - rest.len()))
}

fn joined(parts: Vec<Condition>, join: fn(Vec<Condition>) -> Condition) -> Condition {
    <[Condition; 1]>::try_from(parts).map_or_else(join, |[only]| only)
}

/// Splits at the first of `ends` that no backslash escapes.
fn up_to<'a>(text: &'a str, ends: &[char]) -> Option<(&'a str, &'a str)> {
    let mut characters = text.char_indices();
    while let Some((at, character)) = characters.next() {
        if character == '\\' {
            characters.next();
        } else if ends.contains(&character) {
            return Some((text.get(..at)?, characters.as_str()));
        }
    }
    None
}

/// A backslash escapes only a quote or a backslash, so that `"C:\temp"` means what it says.
fn without_escapes(text: &str) -> String {
    let (mut plain, mut characters) = (String::new(), text.chars().peekable());
    while let Some(character) = characters.next() {
        let escapes = |next: &char| character == '\\' && (*next == '\\' || QUOTES.contains(next));
        plain.push(characters.next_if(escapes).unwrap_or(character));
    }
    plain
}
