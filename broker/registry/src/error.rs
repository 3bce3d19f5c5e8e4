//! The errors of the API. Clients match on their codes, and some on the wording of their messages.

use serde_json::json;

use ottla_schemas::SchemaError;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    /// Begins with the three digits of the HTTP status.
    pub code: u32,
    pub message: String,
}

impl ApiError {
    pub fn new(code: u32, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    pub fn status(&self) -> u16 {
        let status = if self.code > 999 { self.code / 100 } else { self.code };
        u16::try_from(status).unwrap_or(500)
    }

    /// The body of the response. Some clients fail on a third field.
    pub fn body(&self) -> String {
        json!({"error_code": self.code, "message": self.message}).to_string()
    }

    pub(crate) fn no_subject(subject: &str) -> Self {
        Self::new(40401, format!("Subject '{subject}' not found."))
    }

    pub(crate) fn no_version(version: impl std::fmt::Display) -> Self {
        Self::new(40402, format!("Version {version} not found."))
    }

    pub(crate) fn no_schema(which: impl std::fmt::Display) -> Self {
        Self::new(40403, format!("Schema {which} not found."))
    }

    pub(crate) fn invalid_schema(reason: impl std::fmt::Display) -> Self {
        Self::new(42201, format!("Invalid schema: {reason}"))
    }

    pub(crate) fn not_permitted(message: impl Into<String>) -> Self {
        Self::new(42205, message)
    }

    pub fn too_large(message: impl Into<String>) -> Self {
        Self::new(42209, message)
    }

    /// A body that is JSON, but has a field of the wrong type.
    pub(crate) fn malformed(field: &str, expected: &str) -> Self {
        Self::new(422, format!("The field '{field}' must be {expected}."))
    }
}

impl From<SchemaError> for ApiError {
    fn from(error: SchemaError) -> Self {
        match error {
            SchemaError::Invalid(reason) => Self::invalid_schema(reason),
            SchemaError::TooLarge(reason) => Self::too_large(format!("Schema too large: {reason}")),
        }
    }
}
