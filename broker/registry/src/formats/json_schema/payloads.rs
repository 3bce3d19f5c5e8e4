//! Checks payloads against a JSON Schema.

use super::JsonSchema;
use crate::formats::ImportText;
use crate::formats::errors::PayloadError;

#[derive(Default)]
pub(super) struct Checker;

impl JsonSchema {
    pub(in crate::formats) fn validate<'a>(
        &self,
        _payload: &[u8],
        _text: &str,
        _imports: &dyn Fn() -> Vec<ImportText<'a>>,
    ) -> Result<(), PayloadError> {
        let Checker = self.payloads;
        Err(PayloadError::new(
            "this build cannot check payloads against a JSON Schema: use a released package, or \
             build with --features json-payloads",
        ))
    }
}
