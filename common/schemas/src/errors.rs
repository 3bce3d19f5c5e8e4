//! What is wrong with a schema or a payload, in words for the person who wrote it.

use std::fmt;

use super::json::{Json, JsonError};
use super::limits::{NAME_BYTES_MAX, PAYLOAD_NESTING_MAX};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SchemaError {
    #[error("{0}")]
    Invalid(String),
    /// The schema exceeds one of the [`limits`](super::limits).
    #[error("{0}")]
    TooLarge(String),
}

impl SchemaError {
    /// Says where the mistake is.
    pub(super) fn within(self, place: fmt::Arguments<'_>) -> SchemaError {
        match self {
            SchemaError::Invalid(message) => SchemaError::Invalid(format!("{place}: {message}")),
            too_large => too_large,
        }
    }
}

impl From<JsonError> for SchemaError {
    fn from(error: JsonError) -> SchemaError {
        if error.is_too_deep() {
            SchemaError::TooLarge(error.to_string())
        } else {
            SchemaError::Invalid(format!("not JSON: {error}"))
        }
    }
}

pub(super) fn invalid<T>(message: impl Into<String>) -> Result<T, SchemaError> {
    Err(SchemaError::Invalid(message.into()))
}

pub(super) fn check_name_size(name: &str) -> Result<(), SchemaError> {
    if name.len() > NAME_BYTES_MAX {
        let name = quoted(name);
        return Err(SchemaError::TooLarge(format!(
            "the name {name} is longer than {NAME_BYTES_MAX} bytes"
        )));
    }
    Ok(())
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct PayloadError {
    /// Such as `items[2].price`. Empty if the mistake concerns the whole payload.
    pub field: String,
    pub message: String,
}

impl PayloadError {
    #[cold]
    pub(super) fn new(message: impl Into<String>) -> PayloadError {
        PayloadError { field: String::new(), message: message.into() }
    }

    #[cold]
    pub(super) fn expected(what: &str, found: &Json) -> PayloadError {
        PayloadError::new(format!("expected {what}, found {}", excerpt(&found.to_string())))
    }

    #[cold]
    pub(super) fn too_deep() -> PayloadError {
        PayloadError::new(format!("values are nested more than {PAYLOAD_NESTING_MAX} deep"))
    }

    #[cold]
    pub(super) fn too_large_to_decode(bytes_max: usize) -> PayloadError {
        PayloadError::new(format!("as JSON, the payload has more than {bytes_max} bytes"))
    }

    /// Prepends a field or a key to the path, while the error travels upwards.
    #[cold]
    pub(super) fn in_field(self, name: &str) -> PayloadError {
        self.below(excerpt(name))
    }

    #[cold]
    pub(super) fn in_item(self, index: usize) -> PayloadError {
        self.below(format!("[{index}]"))
    }

    fn below(mut self, mut parent: String) -> PayloadError {
        if !self.field.is_empty() && !self.field.starts_with('[') {
            parent.push('.');
        }
        self.field.insert_str(0, &parent);
        self
    }
}

impl fmt::Display for PayloadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.field.is_empty() {
            write!(f, "field {}: ", self.field)?;
        }
        f.write_str(&self.message)
    }
}

impl From<JsonError> for PayloadError {
    fn from(error: JsonError) -> PayloadError {
        PayloadError::new(format!("not JSON: {error}"))
    }
}

/// The beginning of a user's text, on one line and safe to print on a terminal.
pub(super) fn excerpt(text: &str) -> String {
    shortened(text, 100)
}

pub(super) fn shortened(text: &str, chars_max: usize) -> String {
    let mut start = String::new();
    let mut chars = text.chars();
    for c in chars.by_ref().take(chars_max) {
        if c.is_control() { start.extend(c.escape_default()) } else { start.push(c) }
    }
    if chars.next().is_some() {
        start.push_str("...");
    }
    start
}

pub(super) fn quoted(text: &str) -> String {
    format!("\"{}\"", excerpt(text))
}
