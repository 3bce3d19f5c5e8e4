//! Reads and prints the options of a Protobuf file, without knowing their declarations: Confluent's
//! registry accepts options that are declared nowhere.

use prost_reflect::prost_types::UninterpretedOption;

use super::tokens::{Token, Tokens, literal};
use crate::errors::{SchemaError, invalid};
use crate::limits::OPTION_NESTING_MAX;

enum Value {
    /// As it is printed.
    Scalar(String),
    List(Vec<Value>),
    Message(Vec<(String, Value)>),
}

/// Each option as `name = value`.
///
/// Normalizing writes `(a).b = 1` as `(a) = {b: 1}`, as it comes out of a descriptor, and sorts.
pub(super) fn print(
    options: &[UninterpretedOption],
    normalizes: bool,
) -> Result<Vec<String>, SchemaError> {
    let mut entries = Vec::new();
    for option in options {
        if option.name.len() > OPTION_NESTING_MAX {
            return too_deep();
        }
        let part = |index: usize, brackets: [char; 2]| match &option.name[index] {
            part if part.is_extension => {
                format!("{}{}{}", brackets[0], part.name_part, brackets[1])
            }
            part => part.name_part.clone(),
        };
        let in_name = if normalizes { option.name.len().min(1) } else { option.name.len() };
        let mut value = value_of(option)?;
        for index in (in_name..option.name.len()).rev() {
            value = Value::Message(vec![(part(index, ['[', ']']), value)]);
        }
        let name: Vec<String> = (0..in_name).map(|index| part(index, ['(', ')'])).collect();
        entries.push((name.join("."), value, in_name < option.name.len()));
    }
    if normalizes {
        entries.sort_by(|a, b| a.0.cmp(&b.0));
        entries.dedup_by(|next, first| match (&mut first.1, &mut next.1) {
            (Value::Message(all), Value::Message(more)) if first.0 == next.0 && next.2 => {
                all.append(more);
                true
            }
            _ => false,
        });
        entries.iter_mut().for_each(|(_, value, _)| value.normalize());
    }
    Ok(entries.iter().map(|(name, value, _)| format!("{name} = {}", value.print())).collect())
}

fn value_of(option: &UninterpretedOption) -> Result<Value, SchemaError> {
    if let Some(text) = &option.aggregate_value {
        let mut tokens = Tokens::new(text);
        let mut parser = Parser { next: tokens.next()?, tokens };
        return parser.message(None, option.name.len());
    }
    let scalar = (option.identifier_value.clone())
        .or_else(|| option.string_value.as_deref().map(literal))
        .or_else(|| option.positive_int_value.map(|number| number.to_string()))
        .or_else(|| option.negative_int_value.map(|number| number.to_string()))
        .or_else(|| option.double_value.map(float));
    scalar.map_or_else(|| invalid("an option has no value"), |text| Ok(Value::Scalar(text)))
}

fn float(number: f64) -> String {
    // The parser knows `-inf` only as the default of a field.
    format!("{number:?}").replace("-inf", "-1e999").to_ascii_lowercase()
}

impl Value {
    fn normalize(&mut self) {
        match self {
            Value::Scalar(_) => {}
            Value::List(items) => {
                items.iter_mut().for_each(Value::normalize);
                if items.len() == 1 {
                    *self = items.remove(0);
                }
            }
            Value::Message(entries) => {
                entries.retain(|(_, value)| !matches!(value, Value::List(l) if l.is_empty()));
                entries.sort_by(|a, b| a.0.cmp(&b.0));
                join_repeated(entries);
                entries.iter_mut().for_each(|(_, value)| value.normalize());
            }
        }
    }

    fn print(&self) -> String {
        match self {
            Value::Scalar(text) => text.clone(),
            Value::List(items) => {
                format!("[\n{}]", lines(&items.iter().map(Value::print).collect::<Vec<_>>()))
            }
            Value::Message(entries) => {
                let entries = entries.iter().map(|(key, v)| format!("{key}: {}", v.print()));
                format!("{{\n{}}}", lines(&entries.collect::<Vec<_>>()))
            }
        }
    }

    fn into_items(self) -> Vec<Value> {
        if let Value::List(items) = self { items } else { vec![self] }
    }
}

/// Writes `a: 1 a: 2` as `a: [1, 2]`. Scalars only: two messages may be parts of one.
fn join_repeated(entries: &mut Vec<(String, Value)>) {
    entries.dedup_by(|next, first| {
        let joins = first.0 == next.0 && !matches!(next.1, Value::Message(_));
        if joins {
            let take = |value: &mut Value| std::mem::replace(value, Value::List(Vec::new()));
            let mut items = take(&mut first.1).into_items();
            items.extend(take(&mut next.1).into_items());
            first.1 = Value::List(items);
        }
        joins
    });
}

/// One item on each line, indented, with commas between them.
pub(super) fn lines(items: &[String]) -> String {
    indented(&items.join(",\n"))
}

pub(super) fn indented(text: &str) -> String {
    text.split_terminator('\n').flat_map(|line| ["  ", line, "\n"]).collect()
}

fn too_deep<T>() -> Result<T, SchemaError> {
    Err(SchemaError::TooLarge(format!("an option is nested more than {OPTION_NESTING_MAX} deep")))
}

fn malformed<T>() -> Result<T, SchemaError> {
    invalid("the value of an option is not in Protobuf's text format")
}

/// Parses Protobuf's text format.
struct Parser<'a> {
    tokens: Tokens<'a>,
    next: Option<Token<'a>>,
}

impl<'a> Parser<'a> {
    fn message(&mut self, end: Option<u8>, depth: usize) -> Result<Value, SchemaError> {
        let mut entries = Vec::new();
        while self.next != end.map(Token::Mark) {
            let key = self.key()?;
            self.skip(b':')?;
            entries.push((key, self.value(depth + 1)?));
            let _ = self.skip(b',')? || self.skip(b';')?;
        }
        self.take()?;
        Ok(Value::Message(entries))
    }

    fn key(&mut self) -> Result<String, SchemaError> {
        match self.take()? {
            Some(Token::Word(word)) => return Ok(word.to_owned()),
            Some(Token::Mark(b'[')) => {}
            _ => return malformed(),
        }
        let mut key = String::from('[');
        loop {
            match self.take()? {
                Some(Token::Word(word)) => key.push_str(word),
                Some(Token::Mark(b'/')) if !key.ends_with('/') => key.push('/'),
                Some(Token::Mark(b']')) => return Ok(key + "]"),
                _ => return malformed(),
            }
        }
    }

    fn value(&mut self, depth: usize) -> Result<Value, SchemaError> {
        if depth > OPTION_NESTING_MAX {
            return too_deep();
        }
        let sign = if self.skip(b'-')? { "-" } else { "" };
        match self.take()? {
            Some(Token::Word(word)) => Ok(Value::Scalar(format!("{sign}{word}"))),
            _ if !sign.is_empty() => malformed(),
            Some(Token::Text(mut bytes)) => {
                while let Some(Token::Text(more)) = &self.next {
                    bytes.extend(more);
                    self.take()?;
                }
                Ok(Value::Scalar(literal(&bytes)))
            }
            Some(Token::Mark(b'{')) => self.message(Some(b'}'), depth),
            Some(Token::Mark(b'<')) => self.message(Some(b'>'), depth),
            Some(Token::Mark(b'[')) => {
                let mut items = Vec::new();
                while !self.skip(b']')? {
                    items.push(self.value(depth + 1)?);
                    self.skip(b',')?;
                }
                Ok(Value::List(items))
            }
            _ => malformed(),
        }
    }

    fn skip(&mut self, mark: u8) -> Result<bool, SchemaError> {
        let is_next = self.next == Some(Token::Mark(mark));
        if is_next {
            self.take()?;
        }
        Ok(is_next)
    }

    fn take(&mut self) -> Result<Option<Token<'a>>, SchemaError> {
        Ok(std::mem::replace(&mut self.next, self.tokens.next()?))
    }
}
